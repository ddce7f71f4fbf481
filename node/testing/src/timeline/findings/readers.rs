//! Consumers that read what they should not or leave records unread, and clients that stop.

use super::order::adds_partitions;
use super::scope::Scope;
use super::{examine, finding, records};
use crate::Request;
use crate::timeline::journal::Entry;
use crate::timeline::mishap::Answer;
use crate::timeline::ways::{Trace, Transaction};
use crate::timeline::{Fact, Finding, Place};
use highwater_core::sorted::{SortedMap, SortedSet};

/// Client libraries try a request again sooner than this.
pub(super) const RETRY_MS_MAX: u64 = 5000;

/// A consumer with `read_uncommitted` gets records of a transaction that is not committed.
pub(super) fn dirty_reads(scope: &Scope<'_>) -> Vec<Finding> {
    let mut readers = SortedSet::new();
    let dirty = scope.deliveries.iter().filter(|delivery| delivery.takes_aborted == Some(true)).filter_map(
        |delivery| {
            let trace = scope.trace(delivery.trace);
            let abort = match trace.transaction {
                Transaction::Aborted { step } => Some(step),
                Transaction::Open if scope.part.is_whole => None,
                _ => return None,
            };
            readers.insert(scope.evidence.clients.at(delivery.step)).then_some((delivery.step, trace, abort))
        },
    );
    examine(dirty, |(step, trace, abort)| {
        let who = scope.name(step);
        let end =
            abort.map_or("is never committed".to_owned(), |abort| format!("is aborted at step {abort}"));
        let text = format!(
            "{who} reads {} ({}) at step {step}, although its transaction {end}.",
            trace.way.name, trace.record
        );
        let hint = format!(
            "{who} fetches with read_uncommitted, so it gets aborted records. Set isolation.level=read_committed."
        );
        Some(finding(text, hint, [trace.way.written.step, step].into_iter().chain(abort)))
    })
}

/// The records that a test has stored in a topic, by partition.
type Partitions<'a> = SortedMap<&'a Place, Vec<&'a Trace<'a>>>;

/// Partitions with records that nobody reads, while a consumer that chooses its own partitions reads the topic.
pub(super) fn unread_partitions(scope: &Scope<'_>) -> Vec<Finding> {
    if !scope.part.is_whole {
        return Vec::new();
    }
    let mut topics = SortedMap::<&str, Partitions<'_>>::new();
    for attempt in &scope.attempts {
        let is_new =
            |trace: &&Trace<'_>| trace.way.written.step == attempt.step() && !trace.way.is_uncommitted;
        if let Some(trace) = attempt.trace.filter(is_new) {
            topics.entry(attempt.topic()).or_default().entry(trace.place).or_default().push(trace);
        }
    }
    examine(topics.into_iter(), |(topic, partitions)| unread_in(scope, topic, &partitions))
}

fn unread_in(scope: &Scope<'_>, topic: &str, partitions: &Partitions<'_>) -> Option<Finding> {
    let is_unread = |traces: &&Vec<&Trace<'_>>| traces.iter().all(|trace| trace.way.delivered.is_empty());
    let unread: Vec<_> = partitions.values().filter(is_unread).collect();
    let written = unread.first()?[0].way.written.step;
    let places = unread.iter().map(|traces| traces[0].place.to_string()).collect::<Vec<_>>().join(", ");
    let count = records(unread.iter().map(|traces| traces.len()).sum());
    let text = format!("Nobody reads {places}, with {count}.");
    let remedy = "Subscribe to the topic, or ask the broker for its partitions.";
    let reads = partitions
        .values()
        .flatten()
        .flat_map(|trace| trace.way.delivered.iter().map(|it| (it.step, trace.place)));
    let Some((step, place)) = reads.max() else {
        // A consumer of an empty partition 0 takes no step.
        let is_cause = |it: &&&Entry| {
            adds_partitions(it) && it.facts.iter().filter_map(Fact::place).any(|it| *it.topic == *topic)
        };
        let cause = scope.disturbances.iter().find(is_cause)?;
        let hint = format!("If a consumer reads only partition 0 of {topic}, it misses them. {remedy}");
        let is_first_empty = partitions.keys().all(|place| place.partition != 0);
        return is_first_empty.then(|| finding(text, hint, [cause.step.number, written]));
    };
    if step < written || scope.evidence.clients.is_member_at(step) {
        return None;
    }
    let who = scope.name(step);
    let text = format!("{text} {who} chooses its partitions itself, and reads {place} at step {step}.");
    // A trouble of a fetch can keep a partition from a consumer that has asked for it.
    let is_fetch_troubled = scope.disturbances.iter().any(|it| it.step.request == Some(Request::Fetch));
    let hint = if is_fetch_troubled {
        format!(
            "Either {who} takes a part of the partitions for the whole topic, or it does not wait for slow ones. {remedy}"
        )
    } else {
        format!("It seems that {who} takes a part of the partitions for the whole topic. {remedy}")
    };
    Some(finding(text, hint, [written, step]))
}

/// A request of a group fails, and the group never goes on, although records are left.
pub(super) fn stopped(scope: &Scope<'_>) -> Vec<Finding> {
    let is_suspect = |entry: &&&Entry| {
        let is_late = matches!(entry.answer(), Answer::Good { late_ms: 1.. });
        scope.part.is_whole
            && entry.group.is_some()
            && entry.step.request != Some(Request::LeaveGroup)
            && !is_late
    };
    examine(scope.disturbances.iter().rev().filter(is_suspect), |failed| {
        let at = failed.step.number;
        let group = failed.group.as_ref()?;
        let goes_on = scope.after(at).iter().any(|entry| {
            let group_of_step =
                entry.group.as_ref().or_else(|| scope.evidence.clients.group_at(entry.step.number));
            let works = entry.facts.iter().any(|fact| fact.place().is_some());
            group_of_step == Some(group) && works && entry.step.mishap.is_none()
        });
        if goes_on {
            return None;
        }
        let left = failed.facts.iter().find_map(|fact| match fact {
            Fact::Committed { place, next, .. } => {
                let mut stored = scope.attempts.iter().filter_map(|attempt| attempt.trace);
                stored
                    .find(|trace| trace.place == place && trace.offset >= *next && !trace.way.is_uncommitted)
            }
            _ => None,
        })?;
        // Its result shows that the service has gone on without committing.
        let delivered = left.way.delivered.first();
        if delivered.is_some_and(|visit| scope.result(left, visit.step).is_some()) {
            return None;
        }
        let who = scope.name(at);
        let text = format!(
            "The commit of {who} at step {at} {}. After it, group {group} neither fetches nor commits, although {} is left.",
            failed.mishap(),
            left.way.name
        );
        let hint = format!(
            "It seems that {who} stops for good at this error, or that the test does not wait for it. A commit can fail at any \
             time: go on polling, or start the consumer again."
        );
        Some(finding(text, hint, [at]))
    })
}

/// A request with which a client starts gets an error that passes, and the client never asks again.
pub(super) fn never_started(scope: &Scope<'_>) -> Vec<Finding> {
    use Request::{InitProducerId, JoinGroup, SyncGroup};
    let is_suspect = |entry: &&&Entry| {
        let is_start = matches!(entry.step.request, Some(InitProducerId | JoinGroup | SyncGroup));
        let can_pass = entry.error().is_none_or(|code| code.is_retriable());
        scope.part.is_whole && is_start && can_pass && entry.answer() == Answer::Missing
    };
    examine(scope.disturbances.iter().rev().filter(is_suspect), |failed| {
        let at = failed.step.number;
        let silence_ms = scope.part.end_ms.saturating_sub(failed.step.ms);
        let goes_on = scope.after(at).iter().any(|entry| entry.step.lane == failed.step.lane);
        if goes_on || failed.rejoin.is_some() || failed.step.times > 1 || silence_ms < RETRY_MS_MAX {
            return None;
        }
        let who = scope.name(at);
        let text = format!(
            "The {:?} of {who} at step {at} {}. The client takes no further step in the remaining {} s.",
            failed.step.request?,
            failed.mishap(),
            silence_ms / 1000
        );
        let hint = format!(
            "A second try would succeed. It seems that {who}, or its client library, stops for good at this error."
        );
        Some(finding(text, hint, [at]))
    })
}
