//! A ledger of what each consumer fetched and committed, and the rows that follow from it.
//!
//! A fetch does not name its group. Where the group is ambiguous, a delivery counts for every group that may have
//! received it, so that no row wrongly reports a record as undelivered. The report then says that losses are unknown.

use super::progress::last_group_request;
use super::row::{Actor, Example, RowKind, Tally};
use super::window::{Window, partitions, within};
use crate::nodes::ClientRole;
use crate::timeline::activity::SessionKind;
use crate::timeline::journal::{Entry, Event};
use crate::timeline::traces::{Delivery, RECORD_EVENTS_MAX, Trace, Transaction};
use crate::timeline::{Fact, RecordEvent};
use highwater_core::sorted::{SortedMap, SortedSet};
use std::ops::Range;

/// The consumers of each topic that were active in the window, with the partitions that they used.
type ReadLedger<'a> = SortedMap<&'a str, SortedMap<Actor, SortedMap<i32, PartitionReads>>>;

/// What one consumer did in one partition. Commits and acknowledgements include those that failed.
#[derive(Default)]
struct PartitionReads {
    /// The step of each commit that went further than all earlier ones, by the offset after its last record.
    commits: SortedMap<i64, usize>,
    /// The step of each offset's first acknowledgement. Unlike commits, acknowledgements are not cumulative.
    acknowledgements: SortedMap<i64, usize>,
    /// The offsets that a share group has successfully accepted or rejected.
    settled: SortedSet<i64>,
    start: Option<LatestStart>,
}

/// A consumer's last start at the latest offset.
struct LatestStart {
    step: usize,
    /// The offsets before the start that the consumer had not tried to commit.
    skipped: Range<i64>,
    assigned_at: usize,
}

/// One record as one consumer saw it.
struct Consumption<'a> {
    window: &'a Window<'a>,
    trace: &'a Trace<'a>,
    reader: &'a Actor,
}

/// Whether a consumer received a record.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Receipt {
    None,
    Possible,
    Certain,
}

pub(super) fn observe(window: &Window<'_>, tally: &mut Tally) {
    let ledger = ledger(window);
    count_delivered(window, &ledger, tally);
    if window.is_complete {
        count_undelivered(window, &ledger, tally);
    }
}

fn ledger<'a>(window: &Window<'a>) -> ReadLedger<'a> {
    let traces = window.deliveries.iter().map(|it| &window.evidence.traces.all[it.trace]);
    let delivered: SortedSet<_> = traces.map(|trace| (trace.partition, trace.offset)).collect();
    let mut ledger = ReadLedger::new();
    let mut assignments = SortedMap::new();
    for (entry, fact) in window.facts().filter(|(_, fact)| !matches!(fact, Fact::Wrote(_))) {
        let step = entry.step.number;
        let assigned_at = assignments.entry(window.evidence.clients.at(step)).or_insert(0);
        for partition in partitions(fact) {
            let reader = ledger.entry(&partition.topic).or_default().entry(window.reader_at(step));
            let reads = reader.or_default().entry(partition.index).or_default();
            let committed = reads.commits.last_key_value().map_or(i64::MIN, |(next, _)| *next);
            match fact {
                Fact::Assigned(_) => *assigned_at = step,
                Fact::StartedAtEnd { offset, .. } => {
                    reads.start =
                        Some(LatestStart { step, skipped: committed..*offset, assigned_at: *assigned_at });
                }
                Fact::Committed { next, .. } if *next > committed => {
                    reads.commits.insert(*next, step);
                }
                Fact::Acknowledged { offsets, .. } if !offsets.is_empty() => {
                    for &(_, offset) in
                        delivered.range((partition, *offsets.start())..=(partition, *offsets.end()))
                    {
                        reads.acknowledgements.entry(offset).or_insert(step);
                        if fact.is_final_acknowledgement() && entry.disruption.failure.is_none() {
                            reads.settled.insert(offset);
                        }
                    }
                }
                _ => {}
            }
        }
    }
    // A member that joined before the test may have sent only heartbeats since.
    let active: SortedSet<_> = window.activity.last_requests.keys().map(|session| &session.kind).collect();
    for topic in window.stored().map(|trace| &*trace.partition.topic).collect::<SortedSet<_>>() {
        for group in window.evidence.members.get(topic).into_iter().flat_map(SortedMap::keys) {
            if active.contains(&SessionKind::Group(group.to_string())) {
                ledger.entry(topic).or_default().entry(Actor::Group(group.to_string())).or_default();
            }
        }
    }
    ledger
}

/// Counts the rows about the records that a consumer received.
fn count_delivered(window: &Window<'_>, ledger: &ReadLedger<'_>, tally: &mut Tally) {
    let deaths: Vec<_> = window.entries.iter().filter(|it| it.event == Some(Event::ServiceDied)).collect();
    let faulted: SortedSet<_> = window.entries.iter().flat_map(|it| &it.disruption.partitions).collect();
    // A group that sends no commit at all, as is common for a test's own consumer, leaves nothing uncommitted.
    let has_commits = |it: &PartitionReads| !it.commits.is_empty() || !it.acknowledgements.is_empty();
    let committers = ledger.values().flatten().filter(|(_, reads)| reads.values().any(has_commits));
    let committers: SortedSet<_> = committers.map(|(reader, _)| reader).collect();
    let mut first_fetches = SortedMap::<_, SortedMap<_, usize>>::new();
    let mut redelivered = SortedSet::new();
    let mut newest = SortedMap::new();
    for delivery in window.deliveries.iter().filter(|it| window.has_response(it.step)) {
        let step = delivery.step;
        let trace = &window.evidence.traces.all[delivery.trace];
        let reader = window.reader_at(step);
        let reads = &ledger[&*trace.partition.topic][&reader][&trace.partition.index];
        let record = Consumption { window, trace, reader: &reader };
        let fetches = first_fetches.entry((delivery.trace, reader.clone())).or_default();
        if fetches.is_empty() {
            record.count_aborted(tally, delivery);
            let (other_step, other) = *newest.entry(reader.clone()).or_insert((step, trace));
            if trace.history.written.step >= other.history.written.step {
                newest.insert(reader.clone(), (step, trace));
            } else if faulted.contains(&trace.partition) {
                record.count_overtaken(tally, step, other, other_step);
            }
            if window.is_complete && committers.contains(&reader) && !reads.settled.contains(&trace.offset) {
                record.count_uncommitted(tally, step);
            }
        }
        // Separate consumers without a group each read the topic in their own right.
        let instance = matches!(reader, Actor::Client(_)).then(|| window.evidence.clients.at(step));
        let first = *fetches.entry(instance).or_insert(step);
        if first < step && redelivered.insert((delivery.trace, reader.clone())) {
            record.count_redelivered(tally, reads, &deaths, [first, step]);
        }
    }
}

/// Ignores the records of earlier tests: skipping those is the usual reason to start at the latest offset.
fn count_undelivered<'a>(window: &Window<'a>, ledger: &ReadLedger<'a>, tally: &mut Tally) {
    let fetches = window.entries.iter().filter(|it| it.step.request == Some(crate::Request::Fetch));
    let faulted: SortedSet<_> = fetches.flat_map(|it| &it.disruption.partitions).collect();
    // A delivery that a concurrent test finishes later is not reported.
    let is_in_time = |step: usize| window.has_concurrent_tests || window.has_response(step);
    for trace in window.stored().chain(window.setup.iter().copied()) {
        let topic = &*trace.partition.topic;
        let written = trace.history.written.step;
        let is_setup = written < window.steps.start;
        let describe = || format!("{trace} is stored {}.", window.time_before_end(written));
        let Some(readers) = ledger.get(topic) else {
            if !is_setup && !trace.history.delivered.iter().any(|event| is_in_time(event.step)) {
                tally.count(RowKind::Undelivered, Some(topic), None, || Example::new(describe(), &[written]));
            }
            continue;
        };
        for (reader, partitions) in readers {
            let record = Consumption { window, trace, reader };
            let reads = partitions.get(&trace.partition.index);
            if let Some(start) = reads.and_then(|it| it.start.as_ref()) {
                record.count_skipped(tally, start);
            }
            if let Some(commit) = record.commit().filter(|it| window.steps.contains(&it.step))
                && record.confirm_loss(tally, |_| true)
            {
                record.count(tally, RowKind::CommittedUndelivered, &[commit.step, written], || {
                    format!("{} commits past {trace} at step {}.", commit.client, commit.step)
                });
            } else if !is_setup && record.receipt(is_in_time) == Receipt::None {
                let is_unread = reads.is_none()
                    && !faulted.contains(&trace.partition)
                    && !is_subscriber(window, topic, reader);
                let kind = if is_unread { RowKind::UnreadPartition } else { RowKind::Undelivered };
                record.count(tally, kind, &[written], || describe() + &last_group_request(window, reader));
            }
        }
    }
}

impl Consumption<'_> {
    fn count(&self, tally: &mut Tally, kind: RowKind, steps: &[usize], text: impl FnOnce() -> String) {
        tally.count(kind, Some(&self.trace.partition.topic), Some(self.reader), || {
            Example::new(text(), steps)
        });
    }

    fn count_aborted(&self, tally: &mut Tally, delivery: &Delivery) {
        let trace = self.trace;
        let step = delivery.step;
        if let (Transaction::Aborted { step: abort }, Some(true)) =
            (trace.transaction, delivery.includes_aborted)
        {
            self.count(tally, RowKind::AbortedRead, &[step, abort], || {
                format!(
                    "{trace} is fetched with read_uncommitted at step {step}, and aborted at step {abort}."
                )
            });
        }
    }

    fn count_overtaken(&self, tally: &mut Tally, step: usize, newer: &Trace<'_>, newer_step: usize) {
        // A delayed response can reach the client after those of later steps.
        if newer_step < step && !self.window.is_delayed(newer_step) && newer.partition != self.trace.partition
        {
            self.count(tally, RowKind::DeliveredOutOfOrder, &[step, newer_step], || {
                format!("{} is written before {newer}, but fetched after it, at step {step}.", self.trace)
            });
        }
    }

    fn count_uncommitted(&self, tally: &mut Tally, step: usize) {
        let Self { window, trace, reader } = *self;
        let is_in_time = |commit: &RecordEvent| window.has_concurrent_tests || commit.step < window.steps.end;
        if !self.commit().is_some_and(is_in_time) && trace.history.committed.len() < RECORD_EVENTS_MAX {
            self.count(tally, RowKind::Uncommitted, &[step], || {
                let last_request = last_group_request(window, reader);
                format!("{trace} is fetched {}.{last_request}", window.time_before_end(step))
            });
        }
    }

    fn count_redelivered(
        &self,
        tally: &mut Tally,
        reads: &PartitionReads,
        deaths: &[&Entry],
        steps: [usize; 2],
    ) {
        let Self { window, trace, .. } = *self;
        let [first, second] = steps;
        let deaths = if window.entry(first).role == ClientRole::Service { deaths } else { &[] };
        let death = within(deaths, &(first..second), |it| it.step.number).first().map(|it| it.step.number);
        let commit = reads.commits.range(trace.offset + 1..).next().map(|(_, step)| step);
        let attempt = commit.or_else(|| reads.acknowledgements.get(&trace.offset)).filter(|it| **it < second);
        let kind =
            if death.is_some() && attempt.is_none() { RowKind::Refetched } else { RowKind::DeliveredTwice };
        self.count(tally, kind, &[second, first], || {
            let context = match (attempt, death) {
                (Some(step), _) => window.describe(*step),
                (None, Some(step)) => {
                    format!("A service dies at step {step}, so it may have been processed only once.")
                }
                (None, None) => "Clients fetch ahead, so it may have been processed only once.".to_owned(),
            };
            format!("{trace} is fetched at step {first} and again at step {second}. {context}")
        });
    }

    fn count_skipped(&self, tally: &mut Tally, start: &LatestStart) {
        let Self { window, trace, .. } = *self;
        let LatestStart { step, assigned_at, .. } = *start;
        let is_passed = start.skipped.contains(&trace.offset)
            && trace.history.written.step < step
            && trace.incarnation == window.evidence.traces.incarnation_at(&trace.partition.topic, step)
            && self.commit().is_none_or(|commit| commit.step >= step);
        // A member discards prefetched records with its assignment, so earlier deliveries do not count.
        let is_retained = |it: usize| it >= assigned_at && window.entry(it).role == window.entry(step).role;
        if is_passed && self.confirm_loss(tally, is_retained) {
            self.count(tally, RowKind::Skipped, &[step, trace.history.written.step], || {
                let client = window.evidence.clients.name_at(step);
                let mut text =
                    format!("{client} fetches from the latest offset at step {step}, past {trace}.");
                if self.receipt(|it| it < assigned_at) == Receipt::Certain {
                    text += " The record was fetched before the last assignment, but not committed.";
                }
                text
            });
        }
    }

    /// Returns whether the reader certainly missed the record. If that is ambiguous, marks losses as unknown.
    fn confirm_loss(&self, tally: &mut Tally, is_selected: impl Fn(usize) -> bool) -> bool {
        let receipt = self.receipt(is_selected);
        tally.has_ambiguous_deliveries |= receipt == Receipt::Possible;
        receipt == Receipt::None
    }

    /// Whether the reader received the record at one of the steps that `is_selected` accepts.
    fn receipt(&self, is_selected: impl Fn(usize) -> bool) -> Receipt {
        let topic = &self.trace.partition.topic;
        let classify = |event: &RecordEvent| match self.reader {
            Actor::Client(id) if event.client == *id => Receipt::Certain,
            Actor::Group(group) if event.group.as_ref() == Some(group) => Receipt::Certain,
            Actor::Group(group) if may_be_member(self.window, topic, group, event) => Receipt::Possible,
            _ => Receipt::None,
        };
        let events = &self.trace.history.delivered;
        let unlisted = if events.len() >= RECORD_EVENTS_MAX { Receipt::Possible } else { Receipt::None };
        events.iter().filter(|event| is_selected(event.step)).map(classify).fold(unlisted, Receipt::max)
    }

    /// The reader's first successful commit of the record.
    fn commit(&self) -> Option<&RecordEvent> {
        let Actor::Group(group) = self.reader else { return None };
        self.trace.history.committed.iter().find(|event| event.group.as_ref() == Some(group))
    }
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

fn may_be_member(window: &Window<'_>, topic: &str, group: &str, fetch: &RecordEvent) -> bool {
    let Some(members) = window.evidence.members.get(topic).and_then(|groups| groups.get(group)) else {
        return fetch.group.is_none();
    };
    let entry = window.entry(fetch.step);
    // One client can serve several groups over the same connections.
    members.instances.contains(&window.evidence.clients.at(fetch.step))
        || (fetch.group.is_none() && members.ids.contains(&(&entry.step.lane, entry.role)))
}
