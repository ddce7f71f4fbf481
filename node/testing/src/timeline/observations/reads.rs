//! Rows about deliveries and commits.
//!
//! A fetch does not name its group. Where the group is ambiguous, a delivery counts for every group that may have
//! received it, so that no row wrongly reports a record as undelivered.

use super::progress::last_group_request;
use super::row::{Actor, Example, RowKind};
use super::window::{Window, assigned, within};
use crate::timeline::activity::SessionKind;
use crate::timeline::journal::Event;
use crate::timeline::traces::{RECORD_EVENTS_MAX, Trace, Transaction};
use crate::timeline::{Fact, PartitionName, RecordEvent};
use highwater_core::sorted::{SortedMap, SortedSet};
use std::ops::Range;

/// The commits and acknowledgements that each group sent for each partition, including those that failed.
struct CommitAttempts<'a>(SortedMap<(Actor, &'a PartitionName), Vec<CommitAttempt>>);

struct CommitAttempt {
    step: usize,
    /// The highest offset that this or an earlier attempt covers.
    highest_offset: i64,
}

pub(super) fn observe(window: &mut Window<'_>) {
    let attempts = CommitAttempts::of(window);
    count_redelivered(window, &attempts);
    count_irregular_deliveries(window);
    if window.is_complete {
        count_skipped(window, &attempts);
        count_undelivered(window);
        count_uncommitted(window, &attempts);
    }
}

fn count_redelivered<'a>(window: &mut Window<'a>, attempts: &CommitAttempts<'a>) {
    let deaths: Vec<_> = window.entries.iter().filter(|it| it.event == Some(Event::ServiceDied)).collect();
    let mut first_steps = SortedMap::new();
    let mut counted = SortedSet::new();
    for delivery in window.deliveries {
        let trace = &window.evidence.traces.all[delivery.trace];
        let reader = reader_at(window, delivery.step);
        // Separate consumers without a group each read the topic in their own right.
        let instance = matches!(reader, Actor::Client(_)).then(|| window.evidence.clients.at(delivery.step));
        let first = *first_steps.entry((delivery.trace, reader.clone(), instance)).or_insert(delivery.step);
        if first == delivery.step || !counted.insert((delivery.trace, reader.clone())) {
            continue;
        }
        let death = within(&deaths, &(first..delivery.step), |entry| entry.step.number).first();
        let attempt = attempts.first_covering(&reader, trace).filter(|step| *step < delivery.step);
        let kind =
            if death.is_some() && attempt.is_none() { RowKind::Refetched } else { RowKind::DeliveredTwice };
        window.count(kind, Some(&trace.partition.topic), Some(reader), |window| {
            let context = match (attempt, death) {
                (Some(step), _) => window.describe(step),
                (None, Some(death)) => {
                    format!("The service dies at step {}, perhaps before processing it.", death.step.number)
                }
                (None, None) => "Clients fetch ahead, so it may have been processed only once.".to_owned(),
            };
            let text =
                format!("{trace} is fetched at step {first} and again at step {}. {context}", delivery.step);
            window.example(text, &[delivery.step, first])
        });
    }
}

/// Counts aborted records, and late records from the partitions that a fault hit.
fn count_irregular_deliveries(window: &mut Window<'_>) {
    let faulted: SortedSet<_> = window.entries.iter().flat_map(|it| &it.disruption.partitions).collect();
    let mut known = SortedSet::new();
    let mut newest = SortedMap::new();
    for delivery in window.deliveries {
        let trace = &window.evidence.traces.all[delivery.trace];
        let step = delivery.step;
        let reader = reader_at(window, step);
        if !known.insert((delivery.trace, reader.clone())) {
            continue;
        }
        if let (Transaction::Aborted { step: abort }, Some(true)) =
            (trace.transaction, delivery.includes_aborted)
        {
            window.count(RowKind::AbortedRead, Some(&trace.partition.topic), Some(reader.clone()), |window| {
                let text = format!("{trace} is fetched with read_uncommitted at step {step}, and aborted at step {abort}.");
                window.example(text, &[step, abort])
            });
        }
        let (other_step, other) = *newest.entry(reader.clone()).or_insert((step, trace));
        if trace.history.written.step >= other.history.written.step {
            newest.insert(reader, (step, trace));
        } else if other_step < step
            && other.partition != trace.partition
            && faulted.contains(&trace.partition)
        {
            window.count(
                RowKind::DeliveredOutOfOrder,
                Some(&trace.partition.topic),
                Some(reader),
                |window| {
                    let text =
                        format!("{trace} is written before {other}, but fetched after it, at step {step}.");
                    window.example(text, &[step, other_step])
                },
            );
        }
    }
}

/// Ignores the records of earlier tests: skipping those is the usual reason to start at the latest offset.
fn count_skipped<'a>(window: &mut Window<'a>, attempts: &CommitAttempts<'a>) {
    let mut assignments = SortedMap::new();
    let mut starts = SortedMap::<_, SortedMap<_, _>>::new();
    for (entry, fact) in window.facts() {
        let step = entry.step.number;
        if !assigned(fact).is_empty() {
            assignments.insert(window.evidence.clients.at(step), step);
        } else if let Fact::StartedAtEnd { partition, offset } = fact {
            let assigned_at = assignments.get(&window.evidence.clients.at(step)).copied().unwrap_or(0);
            starts
                .entry(partition)
                .or_default()
                .insert(reader_at(window, step), (step, *offset, assigned_at));
        }
    }
    for trace in window.stored() {
        for (reader, &(step, offset, assigned_at)) in starts.get(&trace.partition).into_iter().flatten() {
            let is_passed = trace.offset < offset && trace.history.written.step < step;
            let is_committed = attempts.first_covering(reader, trace).is_some_and(|commit| commit < step);
            // A member discards prefetched records with its assignment, so earlier deliveries do not count.
            if !is_passed || is_committed || may_be_delivered(window, trace, reader, assigned_at..usize::MAX)
            {
                continue;
            }
            window.count(RowKind::Skipped, Some(&trace.partition.topic), Some(reader.clone()), |window| {
                let client = window.evidence.clients.name_at(step);
                let mut text =
                    format!("{client} fetches from the latest offset at step {step}, past {trace}.");
                if may_be_delivered(window, trace, reader, 0..assigned_at) {
                    text += " The record was fetched before the last assignment, but not committed.";
                }
                window.example(text, &[step, trace.history.written.step])
            });
        }
    }
}

fn count_undelivered(window: &mut Window<'_>) {
    let readers = readers_by_topic(window);
    let fetches = window.entries.iter().filter(|it| it.step.request == Some(crate::Request::Fetch));
    let faulted: SortedSet<_> = fetches.flat_map(|it| &it.disruption.partitions).collect();
    for trace in window.stored() {
        let topic = &*trace.partition.topic;
        let written = trace.history.written.step;
        let describe =
            |window: &Window<'_>| format!("{trace} is stored {}.", window.time_before_end(written));
        let Some(readers) = readers.get(topic) else {
            if trace.history.delivered.iter().all(|event| event.step >= horizon(window)) {
                window.count(RowKind::Undelivered, Some(topic), None, |it| {
                    it.example(describe(it), &[written])
                });
            }
            continue;
        };
        for (reader, partitions) in readers {
            if may_be_delivered(window, trace, reader, 0..horizon(window)) {
                continue;
            }
            let commit = commit_by(trace, reader).filter(|commit| window.steps.contains(&commit.step));
            if let Some(commit) = commit
                && !may_be_delivered(window, trace, reader, 0..usize::MAX)
            {
                window.count(RowKind::CommittedUndelivered, Some(topic), Some(reader.clone()), |window| {
                    let text = format!("{} commits past {trace} at step {}.", commit.client, commit.step);
                    window.example(text, &[commit.step, written])
                });
                continue;
            }
            let is_unread = !partitions.contains(&trace.partition) && !faulted.contains(&trace.partition);
            let kind = if is_unread && !is_subscriber(window, topic, reader) {
                RowKind::UnreadPartition
            } else {
                RowKind::Undelivered
            };
            window.count(kind, Some(topic), Some(reader.clone()), |window| {
                let example =
                    window.example(describe(window) + &last_group_request(window, reader), &[written]);
                Example { client: None, ..example }
            });
        }
    }
}

fn count_uncommitted<'a>(window: &mut Window<'a>, attempts: &CommitAttempts<'a>) {
    let mut known = SortedSet::new();
    for delivery in window.deliveries {
        let trace = &window.evidence.traces.all[delivery.trace];
        let reader @ Actor::Group(_) = reader_at(window, delivery.step) else { continue };
        // Only a share fetch names its group. Traces omit rejections and mixed acknowledgements.
        let is_acknowledged =
            window.entry(delivery.step).group.is_some() && attempts.first_covering(&reader, trace).is_some();
        let may_be_committed = commit_by(trace, &reader).is_some_and(|commit| commit.step < horizon(window))
            || trace.history.committed.len() >= RECORD_EVENTS_MAX;
        if !is_acknowledged && !may_be_committed && known.insert((delivery.trace, reader.clone())) {
            window.count(
                RowKind::Uncommitted,
                Some(&trace.partition.topic),
                Some(reader.clone()),
                |window| {
                    let text = format!("{trace} is fetched {}.", window.time_before_end(delivery.step));
                    window.example(text + &last_group_request(window, &reader), &[delivery.step])
                },
            );
        }
    }
}

/// The consumers of each topic that were active in the window, with the partitions that they used.
fn readers_by_topic<'a>(
    window: &Window<'a>,
) -> SortedMap<&'a str, SortedMap<Actor, SortedSet<&'a PartitionName>>> {
    let mut readers = SortedMap::<&str, SortedMap<_, SortedSet<_>>>::new();
    for (entry, fact) in window.facts().filter(|(_, fact)| !matches!(fact, Fact::Wrote(_))) {
        for partition in assigned(fact).iter().chain(fact.partition()) {
            let reader = reader_at(window, entry.step.number);
            readers.entry(&partition.topic).or_default().entry(reader).or_default().insert(partition);
        }
    }
    // A member that joined before the test may have sent only heartbeats since.
    let active: SortedSet<_> = window.activity.last_requests.keys().map(|session| &session.kind).collect();
    for topic in window.stored().map(|trace| &*trace.partition.topic).collect::<SortedSet<_>>() {
        for group in window.evidence.members.get(topic).into_iter().flat_map(SortedMap::keys) {
            if active.contains(&SessionKind::Group(group.to_string())) {
                readers.entry(topic).or_default().entry(Actor::Group(group.to_string())).or_default();
            }
        }
    }
    readers
}

/// The step by which pending work must be done. Work that a concurrent test finishes later is not reported.
const fn horizon(window: &Window<'_>) -> usize {
    if window.has_concurrent_tests { usize::MAX } else { window.steps.end }
}

fn reader_at(window: &Window<'_>, step: usize) -> Actor {
    let entry = window.entry(step);
    let group = entry.group.as_ref().or_else(|| window.evidence.clients.group_at(step));
    group.map_or_else(|| Actor::Client(entry.step.lane.to_string()), |group| Actor::Group(group.clone()))
}

/// Whether a group coordinator chooses the reader's partitions of this topic.
fn is_subscriber(window: &Window<'_>, topic: &str, reader: &Actor) -> bool {
    window.evidence.members.get(topic).is_some_and(|groups| match reader {
        Actor::Group(group) => groups.contains_key(&**group),
        Actor::Client(id) => groups.values().any(|ids| ids.contains(id)),
    })
}

fn may_be_delivered(window: &Window<'_>, trace: &Trace<'_>, reader: &Actor, steps: Range<usize>) -> bool {
    let may_be_reader = |event: &RecordEvent| match reader {
        Actor::Client(id) => event.client == *id,
        Actor::Group(group) => {
            let members =
                window.evidence.members.get(&*trace.partition.topic).and_then(|it| it.get(&**group));
            event.group.as_ref() == Some(group)
                || members.map_or(event.group.is_none(), |ids| ids.contains(&event.client))
        }
    };
    let events = &trace.history.delivered;
    events.len() >= RECORD_EVENTS_MAX
        || events.iter().any(|event| steps.contains(&event.step) && may_be_reader(event))
}

fn commit_by<'a>(trace: &'a Trace<'_>, reader: &Actor) -> Option<&'a RecordEvent> {
    let Actor::Group(group) = reader else { return None };
    trace.history.committed.iter().find(|event| event.group.as_ref() == Some(group))
}

impl<'a> CommitAttempts<'a> {
    fn of(window: &Window<'a>) -> Self {
        let mut all = SortedMap::<_, Vec<CommitAttempt>>::new();
        for (entry, fact) in window.facts() {
            let (partition, highest_offset) = match fact {
                Fact::Committed { partition, next, .. } => (partition, next.saturating_sub(1)),
                Fact::Acknowledged { partition, offsets, .. } => (partition, *offsets.end()),
                _ => continue,
            };
            let attempts = all.entry((reader_at(window, entry.step.number), partition)).or_default();
            if attempts.last().is_none_or(|last| last.highest_offset < highest_offset) {
                attempts.push(CommitAttempt { step: entry.step.number, highest_offset });
            }
        }
        Self(all)
    }

    /// The step of the reader's first attempt that reaches the record's offset.
    fn first_covering(&self, reader: &Actor, trace: &Trace<'a>) -> Option<usize> {
        let attempts = self.0.get(&(reader.clone(), trace.partition))?;
        attempts.get(attempts.partition_point(|it| it.highest_offset < trace.offset)).map(|it| it.step)
    }
}
