//! Groups that stand still after a fault or an assignment, although they have work left.

use super::scope::Scope;
use super::{examine, finding};
use crate::timeline::journal::{Entry, Event};
use crate::timeline::mishap::Answer;
use crate::timeline::ways::Trace;
use crate::timeline::{Fact, Finding, Place};
use highwater_core::sorted::{SortedMap, SortedSet};

/// Longer than a fault and the usual interval of automatic commits together.
const STALL_MS_MIN: u64 = 8000;

pub(super) fn of_groups(scope: &Scope<'_>) -> Vec<Finding> {
    if !scope.part.is_whole {
        return Vec::new();
    }
    let mut groups = SortedMap::<&String, Vec<&Entry>>::new();
    for entry in scope.entries {
        if let Some(group) = entry.group.as_ref().or(scope.evidence.clients.group_at(entry.step.number)) {
            groups.entry(group).or_default().push(entry);
        }
    }
    examine(groups.into_iter(), |(group, entries)| stall(scope, group, &entries))
}

fn stall(scope: &Scope<'_>, group: &str, entries: &[&Entry]) -> Option<Finding> {
    let last = entries.last()?;
    let at = last.step.number;
    let has_died =
        last.is_service && scope.disturbances.iter().any(|it| it.event == Some(Event::ServiceDied));
    let is_disturbed = has_died || entries.iter().any(|it| it.answer() == Answer::Missing);
    // A test's consumer may leave once it has seen enough.
    let is_done = !last.is_service && last.facts.contains(&Fact::Left);
    let never_begins = last.facts.iter().any(|fact| matches!(fact, Fact::Assigned(_)));
    if !(is_disturbed || never_begins) || is_done {
        return None;
    }
    let left = first_left(scope, entries)?;
    let since_ms = last.step.ms.max(scope.entry(left.way.written.step).step.ms);
    let silence_ms = scope.part.end_ms.saturating_sub(since_ms);
    if silence_ms < STALL_MS_MIN {
        return None;
    }
    let text = format!(
        "After step {at}, group {group} neither fetches nor commits for {} s, although {} is left.",
        silence_ms / 1000,
        left.way.name
    );
    let who = scope.name(at);
    let hint = if entries.iter().rfind(|it| it.group.is_some()).is_some_and(|it| it.rejoin.is_some()) {
        format!(
            "{who} joins again, and the group waits for another member. Lower the session timeout, or let the test wait longer."
        )
    } else {
        format!(
            "It seems that {who} hangs or has ended. After an error, go on polling, or start the consumer again."
        )
    };
    Some(finding(text, hint, [at]))
}

/// A record of the group's partitions for which it has neither written a result nor tried to commit.
fn first_left<'a>(scope: &Scope<'a>, entries: &[&Entry]) -> Option<&'a Trace<'a>> {
    let mut assigned = SortedSet::<&Place>::new();
    let mut positions = SortedMap::new();
    for fact in entries.iter().flat_map(|entry| &entry.facts) {
        match fact {
            Fact::Assigned(places) => assigned.extend(places.iter()),
            Fact::Committed { place, next, .. } => {
                positions.insert(place, *next);
            }
            _ => {}
        }
    }
    let stored = scope.attempts.iter().filter_map(|attempt| attempt.trace);
    stored.filter(|it| assigned.contains(&it.place) && !it.way.is_uncommitted).find(|trace| {
        let Some(delivered) = trace.way.delivered.first() else { return true };
        // Without commits, a fetch is all that shows of the work. Some services also commit one too little.
        let is_ahead = positions.get(&trace.place).is_some_and(|next| trace.offset > *next);
        is_ahead && scope.result(trace, delivered.step).is_none()
    })
}
