//! The troubles that a sweep draws from. Each is something that a real cluster, or a real machine, does to a correct client.

use super::survey::Target;
use crate::FaultEffect::{
    Delay, Duplicate, Hold, KillNode, KillService, KillServiceAfter, LoseAnswer, LoseRequest, MorePartitions,
    Rebalance, Refuse, RefuseLate, TimeOut,
};
use crate::trouble::fault::REFUSE_FOR_GOOD;
use crate::trouble::library::{Library, SARAMA_RETRY_MS};
use crate::{FaultEffect, Request};
use highwater_core::sorted::SortedSet;

/// Longer than the time-outs that services tend to set themselves, and shorter than those of client libraries.
const LONG_MS: u32 = 3000;
/// Long enough to meet the requests that are already on their way, as a real refusal would.
const SHORT_MS: u32 = 100;
/// Long enough for a producer to send its next batches.
const OVERTAKING_MS: u32 = 300;
/// Long enough for a reader to finish with its other partitions.
pub(super) const HOLD_MS: u32 = 1500;

/// One thing that can happen to a request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Choice {
    pub(super) effect: FaultEffect,
    pub(super) ms: Option<u32>,
    /// In the place of the usual one for the request.
    pub(super) error: Option<&'static str>,
    /// Whether clients do not try again after that error.
    pub(super) is_final: bool,
}

const fn just(effect: FaultEffect) -> Choice {
    Choice { effect, ms: None, error: None, is_final: false }
}

const fn lasting(effect: FaultEffect, ms: u32) -> Choice {
    Choice { ms: Some(ms), ..just(effect) }
}

const fn for_good(error: &'static str) -> Choice {
    Choice { error: Some(error), is_final: true, ..just(Refuse) }
}

// An entry that stands twice is twice as likely.
const OF_WRITES: &[Choice] = &[
    just(LoseAnswer),
    just(LoseRequest),
    just(TimeOut),
    just(Duplicate),
    just(KillNode),
    lasting(Refuse, SHORT_MS),
    lasting(Refuse, LONG_MS),
    lasting(Delay, LONG_MS),
    lasting(Delay, LONG_MS),
    lasting(RefuseLate, OVERTAKING_MS),
    lasting(RefuseLate, OVERTAKING_MS),
    for_good("UNKNOWN_SERVER_ERROR"),
    for_good("UNKNOWN_SERVER_ERROR"),
    for_good("TOPIC_AUTHORIZATION_FAILED"),
    just(KillService),
    just(KillServiceAfter),
];
const OF_FETCHES: &[Choice] = &[
    just(LoseAnswer),
    just(Delay),
    just(KillNode),
    lasting(Hold, HOLD_MS),
    lasting(Hold, HOLD_MS),
    just(Rebalance),
    just(KillService),
];
const OF_COMMITS: &[Choice] = &[
    just(LoseAnswer),
    just(LoseRequest),
    just(Refuse),
    just(Rebalance),
    just(Rebalance),
    just(Rebalance),
    lasting(Delay, LONG_MS),
    just(KillNode),
    just(KillService),
    just(KillServiceAfter),
];
const OF_ENDS: &[Choice] = &[
    just(LoseAnswer),
    just(LoseRequest),
    just(Refuse),
    lasting(Delay, LONG_MS),
    just(KillNode),
    just(KillService),
    just(KillServiceAfter),
];
const OF_SHARE_FETCHES: &[Choice] = &[just(LoseAnswer), just(Delay), just(KillNode)];
const OF_STARTS: &[Choice] = &[just(LoseAnswer), just(Refuse)];
/// A producer without a transactional id has no coordinator, so the usual error for one would mislead it.
const OF_PRODUCER_IDS: &[Choice] =
    &[just(LoseAnswer), Choice { error: Some("COORDINATOR_LOAD_IN_PROGRESS"), ..just(Refuse) }];
const OF_JOINS: &[Choice] = &[just(Refuse), just(Delay)];

pub(super) const fn of(request: Request) -> &'static [Choice] {
    match request {
        Request::Produce => OF_WRITES,
        Request::Fetch => OF_FETCHES,
        Request::OffsetCommit | Request::TxnOffsetCommit => OF_COMMITS,
        Request::EndTxn | Request::ShareAcknowledge => OF_ENDS,
        Request::ShareFetch => OF_SHARE_FETCHES,
        Request::OffsetFetch | Request::SyncGroup => OF_STARTS,
        Request::InitProducerId => OF_PRODUCER_IDS,
        Request::JoinGroup => OF_JOINS,
        // Heartbeats follow the clock, and a lost farewell only makes the next test wait for a session's end.
        Request::Heartbeat | Request::LeaveGroup => &[],
    }
}

/// How likely a request is to get a further trouble. Client libraries cope alone with those of joining and starting.
pub(super) const fn weight(request: Request) -> usize {
    match request {
        Request::OffsetFetch | Request::SyncGroup | Request::JoinGroup | Request::InitProducerId => 1,
        _ => 4,
    }
}

/// The kinds of trouble that seeds draw, as [`crate::Fault::kind`] names them.
pub fn kinds() -> Vec<&'static str> {
    let all =
        [OF_WRITES, OF_FETCHES, OF_COMMITS, OF_ENDS, OF_SHARE_FETCHES, OF_STARTS, OF_PRODUCER_IDS, OF_JOINS];
    let kinds = all.into_iter().flatten().map(Choice::kind).chain([MorePartitions.name()]);
    kinds.collect::<SortedSet<_>>().into_iter().collect()
}

impl Choice {
    pub(super) const fn kind(&self) -> &'static str {
        if self.is_final { REFUSE_FOR_GOOD } else { self.effect.name() }
    }

    /// Whether a library that sends these requests does not survive it with its default settings.
    pub(super) fn exceeds_limits(&self, target: &Target) -> bool {
        target.counts.libraries.iter().any(|library| match (library, target.request()) {
            (Library::Sarama, Request::Produce) => self.effect == Refuse && self.ms >= Some(SARAMA_RETRY_MS),
            (Library::KafkaJs, Request::SyncGroup) => true,
            _ => false,
        })
    }

    /// Whether it can happen to some of these requests.
    pub(super) fn suits(&self, target: &Target) -> bool {
        let counts = &target.counts;
        match self.effect {
            _ if self.exceeds_limits(target) => false,
            // A service can read its input again. A test that only feeds records has no way to mend a lost write.
            _ if self.is_final => counts.results.values().any(|results| results.is_some_and(|it| it > 0)),
            KillService | KillServiceAfter => counts.of_services > 0,
            Rebalance => counts.has_member,
            RefuseLate => counts.all > 1,
            _ => counts.all > 0,
        }
    }
}
