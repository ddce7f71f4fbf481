//! Rows about deliveries and commits.
//!
//! A fetch does not name its group. Where the group is ambiguous, a delivery counts for every group that may have
//! received it, so that no row wrongly reports a record as undelivered. The report then says that losses are unknown.

use super::progress::last_group_request;
use super::row::{Actor, Example, RowKind};
use super::window::{Window, assigned, is_response_pending, within};
use crate::FaultEffect;
use crate::nodes::ClientRole;
use crate::timeline::activity::SessionKind;
use crate::timeline::journal::Event;
use crate::timeline::traces::{RECORD_EVENTS_MAX, Trace, Transaction};
use crate::timeline::{Fact, PartitionName, RecordEvent};
use highwater_core::sorted::{SortedMap, SortedSet};

/// The commits and acknowledgements that each group sent for each partition, including those that failed.
#[derive(Default)]
struct CommitAttempts<'a> {
    commits: SortedMap<(Actor, &'a PartitionName), Vec<CommitAttempt>>,
    /// The step of each offset's first acknowledgement. Unlike commits, acknowledgements are not cumulative.
    acknowledgements: SortedMap<(Actor, &'a PartitionName, i64), usize>,
    /// The offsets that a share group has successfully accepted or rejected.
    settled: SortedSet<(Actor, &'a PartitionName, i64)>,
}

struct CommitAttempt {
    step: usize,
    /// The highest offset that this or an earlier attempt covers.
    highest_offset: i64,
}

/// Whether a consumer received a record.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Receipt {
    None,
    Possible,
    Certain,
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
    for delivery in window.deliveries.clone() {
        let trace = &window.evidence.traces.all[delivery.trace];
        let reader = reader_at(window, delivery.step);
        // Separate consumers without a group each read the topic in their own right.
        let instance = matches!(reader, Actor::Client(_)).then(|| window.evidence.clients.at(delivery.step));
        let first = *first_steps.entry((delivery.trace, reader.clone(), instance)).or_insert(delivery.step);
        if first == delivery.step || !counted.insert((delivery.trace, reader.clone())) {
            continue;
        }
        let death = match window.entry(first).role {
            ClientRole::Service => {
                within(&deaths, &(first..delivery.step), |entry| entry.step.number).first()
            }
            _ => None,
        };
        let attempt = attempts.first_covering(&reader, trace).filter(|step| *step < delivery.step);
        let kind =
            if death.is_some() && attempt.is_none() { RowKind::Refetched } else { RowKind::DeliveredTwice };
        window.count(kind, Some(&trace.partition.topic), Some(reader), |window| {
            let context = match (attempt, death) {
                (Some(step), _) => window.describe(step),
                (None, Some(death)) => {
                    format!(
                        "A service dies at step {}, so it may have been processed only once.",
                        death.step.number
                    )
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
    for delivery in window.deliveries.clone() {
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
        // A delayed response can reach the client after those of later steps.
        let is_other_delayed =
            window.entry(other_step).fault().is_some_and(|it| it.effect == FaultEffect::Delay);
        if trace.history.written.step >= other.history.written.step {
            newest.insert(reader, (step, trace));
        } else if other_step < step
            && !is_other_delayed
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
    for trace in window.stored().chain(window.setup.clone()) {
        for (reader, &(step, offset, assigned_at)) in starts.get(&trace.partition).into_iter().flatten() {
            let is_passed = trace.offset < offset
                && trace.history.written.step < step
                && trace.incarnation == window.evidence.incarnation_at(&trace.partition.topic, step);
            let commit = commit_by(trace, reader).map(|commit| commit.step);
            if !is_passed
                || commit.into_iter().chain(attempts.first_covering(reader, trace)).any(|it| it < step)
            {
                continue;
            }
            // A member discards prefetched records with its assignment, so earlier deliveries do not count.
            let role = window.entry(step).role;
            let received =
                receipt(window, trace, reader, |it| it >= assigned_at && window.entry(it).role == role);
            window.has_ambiguous_deliveries |= received == Receipt::Possible;
            if received != Receipt::None {
                continue;
            }
            window.count(RowKind::Skipped, Some(&trace.partition.topic), Some(reader.clone()), |window| {
                let client = window.evidence.clients.name_at(step);
                let mut text =
                    format!("{client} fetches from the latest offset at step {step}, past {trace}.");
                if receipt(window, trace, reader, |it| it < assigned_at) == Receipt::Certain {
                    text += " The record was fetched before the last assignment, but not committed.";
                }
                window.example(text, &[step, trace.history.written.step])
            });
        }
    }
}

fn count_undelivered(window: &mut Window<'_>) {
    let readers = readers_by_topic(window);
    for trace in window.setup.clone() {
        for reader in readers.get(&*trace.partition.topic).into_iter().flat_map(SortedMap::keys) {
            count_committed_past(window, trace, reader);
        }
    }
    let fetches = window.entries.iter().filter(|it| it.step.request == Some(crate::Request::Fetch));
    let faulted: SortedSet<_> = fetches.flat_map(|it| &it.disruption.partitions).collect();
    for trace in window.stored() {
        let topic = &*trace.partition.topic;
        let written = trace.history.written.step;
        let describe =
            |window: &Window<'_>| format!("{trace} is stored {}.", window.time_before_end(written));
        let Some(readers) = readers.get(topic) else {
            if trace.history.delivered.iter().all(|event| !is_received_in_time(window, event.step)) {
                window.count(RowKind::Undelivered, Some(topic), None, |it| {
                    it.example(describe(it), &[written])
                });
            }
            continue;
        };
        for (reader, partitions) in readers {
            if count_committed_past(window, trace, reader)
                || receipt(window, trace, reader, |step| is_received_in_time(window, step)) != Receipt::None
            {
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

/// Returns whether the reader committed past the record without ever receiving it.
fn count_committed_past<'a>(window: &mut Window<'a>, trace: &'a Trace<'a>, reader: &Actor) -> bool {
    let Some(commit) = commit_by(trace, reader).filter(|commit| window.steps.contains(&commit.step)) else {
        return false;
    };
    let received = receipt(window, trace, reader, |_| true);
    window.has_ambiguous_deliveries |= received == Receipt::Possible;
    if received == Receipt::None {
        window.count(
            RowKind::CommittedUndelivered,
            Some(&trace.partition.topic),
            Some(reader.clone()),
            |window| {
                let text = format!("{} commits past {trace} at step {}.", commit.client, commit.step);
                window.example(text, &[commit.step, trace.history.written.step])
            },
        );
    }
    received == Receipt::None
}

/// Ignores groups that sent no commit at all, as is common for a test's own consumer.
fn count_uncommitted<'a>(window: &mut Window<'a>, attempts: &CommitAttempts<'a>) {
    let mut committers: SortedSet<_> = attempts.commits.keys().map(|(group, _)| group.clone()).collect();
    committers.extend(attempts.acknowledgements.keys().map(|(group, ..)| group.clone()));
    let mut known = SortedSet::new();
    for delivery in window.deliveries.clone() {
        let trace = &window.evidence.traces.all[delivery.trace];
        let reader = reader_at(window, delivery.step);
        if !committers.contains(&reader) {
            continue;
        }
        let is_acknowledged = attempts.settled.contains(&(reader.clone(), trace.partition, trace.offset));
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

fn is_received_in_time(window: &Window<'_>, fetch_step: usize) -> bool {
    window.has_concurrent_tests
        || (fetch_step < window.steps.end && !is_response_pending(window.entry(fetch_step), window.activity))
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
        Actor::Client(id) => {
            groups.values().flat_map(|it| it.ids.iter()).any(|(lane, _)| lane.to_string() == *id)
        }
    })
}

/// Whether the reader received the record at one of the steps that `is_selected` accepts.
fn receipt(
    window: &Window<'_>,
    trace: &Trace<'_>,
    reader: &Actor,
    is_selected: impl Fn(usize) -> bool,
) -> Receipt {
    let classify = |event: &RecordEvent| match reader {
        Actor::Client(id) if event.client == *id => Receipt::Certain,
        Actor::Group(group) if event.group.as_ref() == Some(group) => Receipt::Certain,
        Actor::Group(group) if may_be_member(window, &trace.partition.topic, group, event) => {
            Receipt::Possible
        }
        _ => Receipt::None,
    };
    let events = &trace.history.delivered;
    let unlisted = if events.len() >= RECORD_EVENTS_MAX { Receipt::Possible } else { Receipt::None };
    events.iter().filter(|event| is_selected(event.step)).map(classify).fold(unlisted, Receipt::max)
}

fn may_be_member(window: &Window<'_>, topic: &str, group: &str, fetch: &RecordEvent) -> bool {
    let Some(members) = window.evidence.members.get(topic).and_then(|groups| groups.get(group)) else {
        return fetch.group.is_none();
    };
    let entry = window.entry(fetch.step);
    // One client can serve several groups over the same connections.
    members.instances.contains(&window.evidence.clients.at(fetch.step))
        || (fetch.group.is_none() && members.ids.contains(&(&entry.step.lane, entry.role)))
}

fn commit_by<'a>(trace: &'a Trace<'_>, reader: &Actor) -> Option<&'a RecordEvent> {
    let Actor::Group(group) = reader else { return None };
    trace.history.committed.iter().find(|event| event.group.as_ref() == Some(group))
}

impl<'a> CommitAttempts<'a> {
    fn of(window: &Window<'a>) -> Self {
        let traces = window.deliveries.iter().map(|it| &window.evidence.traces.all[it.trace]);
        let delivered: SortedMap<_, _> =
            traces.map(|trace| ((trace.partition, trace.offset), trace)).collect();
        let mut all = Self::default();
        for (entry, fact) in window.facts() {
            let step = entry.step.number;
            match fact {
                Fact::Committed { partition, next, .. } => {
                    let highest_offset = next.saturating_sub(1);
                    let attempts = all.commits.entry((reader_at(window, step), partition)).or_default();
                    if attempts.last().is_none_or(|last| last.highest_offset < highest_offset) {
                        attempts.push(CommitAttempt { step, highest_offset });
                    }
                }
                Fact::Acknowledged { partition, offsets, .. } if !offsets.is_empty() => {
                    for (_, trace) in
                        delivered.range((partition, *offsets.start())..=(partition, *offsets.end()))
                    {
                        let key = (reader_at(window, step), partition, trace.offset);
                        if fact.is_final_acknowledgement() && entry.disruption.failure.is_none() {
                            all.settled.insert(key.clone());
                        }
                        all.acknowledgements.entry(key).or_insert(step);
                    }
                }
                _ => {}
            }
        }
        all
    }

    /// The step of the reader's first attempt that covers the record.
    fn first_covering(&self, reader: &Actor, trace: &Trace<'a>) -> Option<usize> {
        let Some(attempts) = self.commits.get(&(reader.clone(), trace.partition)) else {
            return self.acknowledgements.get(&(reader.clone(), trace.partition, trace.offset)).copied();
        };
        attempts.get(attempts.partition_point(|it| it.highest_offset < trace.offset)).map(|it| it.step)
    }
}
