//! Records that a consumer skips, because it starts at the end of their partition.

use super::scope::Scope;
use super::{examine, finding, records};
use crate::timeline::details::TestOutcome;
use crate::timeline::journal::Entry;
use crate::timeline::ways::Trace;
use crate::timeline::{Fact, Finding, Place, Visit};
use highwater_core::sorted::SortedMap;

/// A group is meant to get every record.
pub(super) fn of_members(scope: &Scope<'_>) -> Vec<Finding> {
    starts(scope, |step| scope.evidence.clients.is_member_at(step))
}

/// A consumer that chooses its own partitions often means to start at the end.
pub(super) fn of_others(scope: &Scope<'_>) -> Vec<Finding> {
    starts(scope, |step| !scope.evidence.clients.is_member_at(step))
}

fn starts(scope: &Scope<'_>, is_suspect: impl Fn(usize) -> bool) -> Vec<Finding> {
    if !scope.part.is_whole || scope.part.outcome == TestOutcome::Passed {
        return Vec::new();
    }
    let entries = scope.entries.iter().filter(|entry| is_suspect(entry.step.number));
    let starts = entries.flat_map(|entry| {
        entry.facts.iter().filter_map(move |fact| match fact {
            Fact::StartedAtEnd { place, offset } => Some((entry, place, *offset)),
            _ => None,
        })
    });
    examine(starts, |(start, place, offset)| skipped_at(scope, start, place, offset))
}

/// Records of earlier tests do not count: skipping them is the usual reason to start at the end.
fn skipped_at(scope: &Scope<'_>, start: &Entry, place: &Place, offset: i64) -> Option<Finding> {
    let at = start.step.number;
    let assigned = scope.entries.iter().rfind(|entry| {
        let is_assignment = entry.facts.iter().any(|fact| matches!(fact, Fact::Assigned(_)));
        is_assignment && entry.step.number < at && scope.is_same_client(entry.step.number, at)
    });
    let assigned_at = assigned.map_or(0, |entry| entry.step.number);
    let done_before = tried_to_commit(scope, place, at).unwrap_or(0);
    let stored = scope.attempts.iter().filter_map(|attempt| attempt.trace);
    let passed_over = stored.filter(|it| it.place == place && it.offset < offset && !it.way.is_uncommitted);
    let skipped: SortedMap<_, _> = passed_over
        .filter(|it| it.offset >= done_before && !is_handled(scope, it, start, assigned_at))
        .map(|it| (it.offset, it))
        .collect();
    let first = skipped.values().next()?;
    let who = scope.name(at);
    let text = format!(
        "{who} starts at the end of {place} at step {at}, and skips {}, beginning with {} ({}).",
        records(skipped.len()),
        first.way.name,
        first.record
    );
    let hint = format!(
        "Without a committed offset, most clients start at the latest one. Unless {who} seeks to the end on purpose, set \
         auto.offset.reset=earliest (KafkaJS: fromBeginning; Sarama: Consumer.Offsets.Initial)."
    );
    Some(finding(text, hint, [first.way.written.step, at]))
}

/// The offset of the group's last commit before a step. Even one that fails shows how far the member has come.
fn tried_to_commit(scope: &Scope<'_>, partition: &Place, step: usize) -> Option<i64> {
    let group = scope.evidence.clients.group_at(step);
    let earlier = scope.entries.iter().filter(|it| it.step.number < step && it.group.as_ref() == group);
    earlier.rev().flat_map(|it| &it.facts).find_map(|fact| match fact {
        Fact::Committed { place, next, .. } if place == partition => Some(*next),
        _ => None,
    })
}

fn is_handled(scope: &Scope<'_>, trace: &Trace<'_>, start: &Entry, assigned_at: usize) -> bool {
    let at = start.step.number;
    let group = scope.evidence.clients.group_at(at);
    let is_own = |visit: &&Visit| match (group, &visit.group) {
        (Some(group), Some(other)) => group == other,
        _ => scope.entry(visit.step).step.lane == start.step.lane,
    };
    // A member drops what it has fetched ahead when it dies or loses the partition.
    let is_kept = |visit: &Visit| {
        let is_interrupted = !scope.disturbances_in(visit.step, assigned_at).is_empty();
        !is_interrupted || scope.result(trace, visit.step).is_some_and(|it| !it.has_failed())
    };
    trace.way.committed.iter().filter(is_own).any(|visit| visit.step < at)
        || trace.way.delivered.iter().filter(is_own).any(is_kept)
}
