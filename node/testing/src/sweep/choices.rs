//! The faults that a sweep draws from. A real cluster or machine can cause each of them. That excludes `duplicate`:
//! only a client's own retry repeats a write, and a lost response or a timeout provokes that retry.

use super::survey::Target;
use crate::FaultEffect::{
    Delay, Duplicate, Hold, KillNode, KillService, KillServiceAfter, LoseAnswer, LoseRequest, MorePartitions,
    Rebalance, Refuse, RefuseLate, TimeOut,
};
use crate::faults::fault::REFUSE_NON_RETRIABLE;
use crate::faults::library::{Library, SARAMA_RETRY_MS};
use crate::faults::usage::RequestCounts;
use crate::{FaultEffect, Request};
use highwater_core::sorted::SortedSet;

/// Longer than the time-outs that services tend to set themselves, and shorter than those of client libraries.
const LONG_MS: u32 = 3000;
/// Long enough to hit the requests that are already in flight, as a real refusal would.
const SHORT_MS: u32 = 100;
/// Long enough for a producer to send its next batches.
const OVERTAKING_MS: u32 = 300;
/// Long enough for a reader to finish with its other partitions.
pub(super) const HOLD_MS: u32 = 1500;

/// An effect with its parameters, not yet assigned to a request.
#[derive(Clone, Copy, Debug)]
pub(super) struct FaultChoice {
    pub(super) effect: FaultEffect,
    pub(super) ms: Option<u32>,
    /// Overrides the default error for the request type.
    error: Option<&'static str>,
    pub(super) is_non_retriable: bool,
}

const fn simple(effect: FaultEffect) -> FaultChoice {
    FaultChoice { effect, ms: None, error: None, is_non_retriable: false }
}

const fn lasting(effect: FaultEffect, ms: u32) -> FaultChoice {
    FaultChoice { ms: Some(ms), ..simple(effect) }
}

const fn non_retriable(error: &'static str) -> FaultChoice {
    FaultChoice { error: Some(error), is_non_retriable: true, ..simple(Refuse) }
}

// An entry that is listed twice is twice as likely.
const PRODUCE_FAULTS: &[FaultChoice] = &[
    simple(LoseAnswer),
    simple(LoseRequest),
    simple(TimeOut),
    simple(LoseAnswer),
    simple(KillNode),
    lasting(Refuse, SHORT_MS),
    lasting(Refuse, LONG_MS),
    lasting(Delay, LONG_MS),
    lasting(Delay, LONG_MS),
    lasting(RefuseLate, OVERTAKING_MS),
    lasting(RefuseLate, OVERTAKING_MS),
    non_retriable("UNKNOWN_SERVER_ERROR"),
    non_retriable("UNKNOWN_SERVER_ERROR"),
    non_retriable("TOPIC_AUTHORIZATION_FAILED"),
    simple(KillService),
    simple(KillServiceAfter),
];
const FETCH_FAULTS: &[FaultChoice] = &[
    simple(LoseAnswer),
    simple(Delay),
    simple(KillNode),
    lasting(Hold, HOLD_MS),
    lasting(Hold, HOLD_MS),
    simple(Rebalance),
    simple(KillService),
];
const COMMIT_FAULTS: &[FaultChoice] = &[
    simple(LoseAnswer),
    simple(LoseRequest),
    simple(Refuse),
    simple(Rebalance),
    simple(Rebalance),
    simple(Rebalance),
    lasting(Delay, LONG_MS),
    simple(KillNode),
    simple(KillService),
    simple(KillServiceAfter),
];
const COMPLETION_FAULTS: &[FaultChoice] = &[
    simple(LoseAnswer),
    simple(LoseRequest),
    simple(Refuse),
    lasting(Delay, LONG_MS),
    simple(KillNode),
    simple(KillService),
    simple(KillServiceAfter),
];
const SHARE_FETCH_FAULTS: &[FaultChoice] = &[simple(LoseAnswer), simple(Delay), simple(KillNode)];
const STARTUP_FAULTS: &[FaultChoice] = &[simple(LoseAnswer), simple(Refuse)];
/// A producer without a transactional id has no coordinator, so the usual error for one would mislead it.
const PRODUCER_ID_FAULTS: &[FaultChoice] =
    &[simple(LoseAnswer), FaultChoice { error: Some("COORDINATOR_LOAD_IN_PROGRESS"), ..simple(Refuse) }];
const JOIN_FAULTS: &[FaultChoice] = &[simple(Refuse), simple(Delay)];

pub(super) const fn of(request: Request) -> &'static [FaultChoice] {
    match request {
        Request::Produce => PRODUCE_FAULTS,
        Request::Fetch => FETCH_FAULTS,
        Request::OffsetCommit | Request::TxnOffsetCommit => COMMIT_FAULTS,
        Request::EndTxn | Request::ShareAcknowledge => COMPLETION_FAULTS,
        Request::ShareFetch => SHARE_FETCH_FAULTS,
        Request::OffsetFetch | Request::SyncGroup => STARTUP_FAULTS,
        Request::InitProducerId => PRODUCER_ID_FAULTS,
        Request::JoinGroup => JOIN_FAULTS,
        // Heartbeats depend on timing, and a lost LeaveGroup only makes the next test wait for a session timeout.
        Request::Heartbeat | Request::LeaveGroup => &[],
    }
}

/// The relative probability that a request type gets an additional fault. Client libraries handle failures during
/// startup themselves, so those get fewer.
pub(super) const fn weight(request: Request) -> usize {
    match request {
        Request::OffsetFetch | Request::SyncGroup | Request::JoinGroup | Request::InitProducerId => 1,
        _ => 4,
    }
}

/// The released names of fault kinds, each with the name that is now preferred.
const RENAMED_KINDS: [(&str, &str); 3] = [
    (LoseAnswer.name(), "lose-response"),
    (TimeOut.name(), "timeout"),
    (REFUSE_NON_RETRIABLE, "refuse-non-retriable"),
];

/// Returns the preferred names of the fault kinds that seeds draw.
pub fn kinds() -> Vec<&'static str> {
    drawn_kinds().into_iter().map(preferred_name).collect()
}

/// Converts a kind's preferred or released name to the one that [`crate::Fault::kind`] returns. Accepts `duplicate`,
/// which earlier releases drew.
pub fn parse_kind(name: &str) -> Option<&'static str> {
    drawn_kinds()
        .into_iter()
        .chain([Duplicate.name()])
        .find(|kind| *kind == name || preferred_name(kind) == name)
}

fn preferred_name(kind: &str) -> &str {
    RENAMED_KINDS.iter().find(|(released, _)| *released == kind).map_or(kind, |(_, preferred)| preferred)
}

fn drawn_kinds() -> SortedSet<&'static str> {
    let all = [
        PRODUCE_FAULTS,
        FETCH_FAULTS,
        COMMIT_FAULTS,
        COMPLETION_FAULTS,
        SHARE_FETCH_FAULTS,
        STARTUP_FAULTS,
        PRODUCER_ID_FAULTS,
        JOIN_FAULTS,
    ];
    all.into_iter().flatten().map(FaultChoice::kind).chain([MorePartitions.name()]).collect()
}

impl FaultChoice {
    /// Returns the error to inject, or `None` for the default of the request type.
    pub(super) fn error_for(&self, counts: &RequestCounts) -> Option<&'static str> {
        // A broker returns the default, NOT_ENOUGH_REPLICAS, only with `acks=all`.
        self.error.or((counts.has_weak_acks && self.effect.has_error()).then_some("NOT_LEADER_OR_FOLLOWER"))
    }

    pub(super) const fn kind(&self) -> &'static str {
        if self.is_non_retriable { REFUSE_NON_RETRIABLE } else { self.effect.name() }
    }

    /// Whether a library that sends the target's requests fails under this fault with its default settings.
    pub(super) fn exceeds_limits(&self, target: &Target) -> bool {
        target.counts.libraries.iter().any(|library| match (library, target.request()) {
            (Library::Sarama, Request::Produce) => self.effect == Refuse && self.ms >= Some(SARAMA_RETRY_MS),
            (Library::KafkaJs, Request::SyncGroup) => true,
            _ => false,
        })
    }

    /// Whether this fault can hit some of the target's requests.
    pub(super) fn is_applicable_to(&self, target: &Target) -> bool {
        let counts = &target.counts;
        match self.effect {
            _ if self.exceeds_limits(target) => false,
            // Only an application that can consume its input again is able to recover from such an error.
            _ if self.is_non_retriable => counts.has_output_writes(),
            KillService | KillServiceAfter => counts.from_services > 0,
            // A broker waits for its followers only with `acks=all`.
            TimeOut if counts.has_weak_acks => false,
            Rebalance => counts.has_member,
            RefuseLate => counts.all > 1,
            _ => counts.all > 0,
        }
    }
}
