//! From steps to the way of each record.

use super::clients::Clients;
use super::journal::{Entry, Event};
use super::{Excerpt, Fact, Identity, Place, Stored, Visit, Way, Write};
use highwater_core::sorted::SortedMap;
use std::ops::{Range, RangeInclusive};

/// How many deliveries and commits of one record are listed.
pub(super) const VISITS_MAX: usize = 16;

/// What has become of a record's transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Transaction {
    None,
    Open,
    /// The producer has asked to commit, and no good answer was seen.
    InDoubt,
    Committed,
    Aborted {
        step: usize,
    },
}

/// A stored record.
pub(super) struct Trace<'a> {
    pub(super) way: Way,
    pub(super) place: &'a Place,
    pub(super) offset: i64,
    pub(super) record: &'a Excerpt,
    pub(super) transaction: Transaction,
    /// The indexes of its neighbours in the partition.
    pub(super) previous: Option<usize>,
    pub(super) next: Option<usize>,
}

/// A record reaches a consumer.
pub(super) struct Delivery {
    pub(super) step: usize,
    /// An index into [`Ways::traces`].
    pub(super) trace: usize,
    /// See [`Fact::Read`].
    pub(super) takes_aborted: Option<bool>,
}

#[derive(Default)]
pub(super) struct Ways<'a> {
    /// In the order of their writes.
    pub(super) traces: Vec<Trace<'a>>,
    /// In the order of their steps.
    pub(super) deliveries: Vec<Delivery>,
    /// The trace of the record that a step has stored, or has found stored, at this offset.
    pub(super) stored: SortedMap<(usize, &'a Place, i64), usize>,
}

impl Ways<'_> {
    /// With `read_committed`, the client drops the aborted records that a fetch brings. This waits for the end of all steps,
    /// because the fetch can be reported before the end of the transaction.
    fn remove_dropped_deliveries(&mut self) {
        self.deliveries.retain(|delivery| {
            let trace = &mut self.traces[delivery.trace];
            let is_aborted = matches!(trace.transaction, Transaction::Aborted { .. } | Transaction::Open);
            let is_dropped = is_aborted && delivery.takes_aborted == Some(false);
            if is_dropped {
                trace.way.delivered.retain(|visit| visit.step != delivery.step);
            }
            !is_dropped
        });
    }

    pub(super) fn into_records(mut self) -> Vec<Way> {
        self.traces.sort_by_key(|trace| trace.place);
        self.traces.into_iter().map(|trace| trace.way).collect()
    }
}

/// What an open transaction has done.
#[derive(Default)]
struct Pending<'a> {
    traces: Vec<Range<usize>>,
    commits: Vec<(&'a Entry, &'a Place, i64)>,
}

struct Tracer<'a, 'c> {
    clients: &'c Clients,
    ways: Ways<'a>,
    /// The traces of the topics that exist now.
    current: SortedMap<(&'a Place, i64), usize>,
    committed: SortedMap<(&'a Place, &'a Option<String>), i64>,
    /// By producer id.
    open: SortedMap<i64, Pending<'a>>,
}

pub(super) fn of<'a>(entries: &'a [Entry], clients: &Clients) -> Ways<'a> {
    let mut tracer = Tracer {
        clients,
        ways: Ways::default(),
        current: SortedMap::new(),
        committed: SortedMap::new(),
        open: SortedMap::new(),
    };
    for entry in entries {
        if let Some(Event::TopicRecreated(topic)) = &entry.event {
            tracer.current.retain(|(place, _), _| place.topic != *topic);
            tracer.committed.retain(|(place, _), _| place.topic != *topic);
        }
        entry.facts.iter().for_each(|fact| tracer.see(entry, fact));
    }
    tracer.ways.remove_dropped_deliveries();
    tracer.ways
}

impl<'a> Tracer<'a, '_> {
    fn see(&mut self, entry: &'a Entry, fact: &'a Fact) {
        let step = entry.step.number;
        match fact {
            Fact::Wrote(write @ Write { stored: Stored::At(first), .. }) => self.store(entry, write, *first),
            Fact::Read { place, offsets, takes_aborted } => {
                self.deliver(entry, place, offsets, *takes_aborted);
            }
            Fact::Acknowledged { place, offsets, is_accepted: true, .. } if entry.step.mishap.is_none() => {
                self.mark_committed(place, offsets, &self.visit(entry));
            }
            Fact::Committed { place, next, is_stored: true, sender: Some(Identity::Producer(id)) } => {
                self.open.entry(*id).or_default().commits.push((entry, place, *next));
            }
            Fact::Committed { place, next, is_stored: true, .. } => self.commit(entry, place, *next, step),
            Fact::Ended { producer_id, commits: true, is_stored: true } => {
                self.settle(*producer_id, Transaction::Committed);
                for (earlier, place, next) in self.open.remove(producer_id).unwrap_or_default().commits {
                    self.commit(earlier, place, next, step);
                }
            }
            // Only the broker's own error leaves a doubt: after a trouble, `is_stored` is what really happened.
            Fact::Ended { producer_id, commits: true, is_stored: false } if entry.trouble().is_none() => {
                let is_final = entry.error().is_some_and(|code| !code.is_retriable());
                if !is_final {
                    self.settle(*producer_id, Transaction::InDoubt);
                }
            }
            Fact::Ended { producer_id, is_stored: true, .. }
            | Fact::Began { producer_id, is_stored: true } => {
                self.settle(*producer_id, Transaction::Aborted { step });
                self.open.remove(producer_id);
            }
            _ => {}
        }
    }

    fn visit(&self, entry: &Entry) -> Visit {
        let step = entry.step.number;
        Visit { step, client: entry.step.lane.to_string(), group: entry.group.clone() }
    }

    /// A batch that an idempotent producer repeats gets its first offset again.
    fn store(&mut self, entry: &Entry, write: &'a Write, first: i64) {
        let place = &write.place;
        let first_new = self.ways.traces.len();
        for (offset, record) in (first..).zip(&write.records) {
            let index = self.current.get(&(place, offset)).copied();
            let index = index.unwrap_or_else(|| self.add_trace(entry, write, offset, record));
            self.ways.stored.insert((entry.step.number, place, offset), index);
        }
        if write.is_transactional {
            self.open.entry(write.producer_id).or_default().traces.push(first_new..self.ways.traces.len());
        }
    }

    fn add_trace(&mut self, entry: &Entry, write: &'a Write, offset: i64, record: &'a Excerpt) -> usize {
        let place = &write.place;
        let index = self.ways.traces.len();
        let previous = self.current.range((place, i64::MIN)..(place, offset)).next_back().map(|(_, it)| *it);
        // Two connections can report their writes in another order than the log has them.
        let next = self.current.range((place, offset)..=(place, i64::MAX)).next().map(|(_, it)| *it);
        if let Some(previous) = previous {
            self.ways.traces[previous].next = Some(index);
        }
        if let Some(next) = next {
            self.ways.traces[next].previous = Some(index);
        }
        let way = Way {
            name: format!("{place}@{offset}"),
            key: record.key.clone(),
            value: record.value.clone(),
            written: self.visit(entry),
            is_uncommitted: write.is_transactional,
            delivered: Vec::new(),
            committed: Vec::new(),
        };
        let transaction = if write.is_transactional { Transaction::Open } else { Transaction::None };
        self.ways.traces.push(Trace { way, place, offset, record, transaction, previous, next });
        self.current.insert((place, offset), index);
        index
    }

    fn deliver(
        &mut self,
        entry: &Entry,
        place: &'a Place,
        offsets: &RangeInclusive<i64>,
        takes_aborted: Option<bool>,
    ) {
        let step = entry.step.number;
        let group = entry.group.as_ref().or_else(|| self.clients.group_at(step)).cloned();
        let visit = Visit { group, ..self.visit(entry) };
        for index in self.within(place, offsets) {
            let trace = &mut self.ways.traces[index];
            if trace.way.delivered.len() < VISITS_MAX {
                trace.way.delivered.push(visit.clone());
                self.ways.deliveries.push(Delivery { step, trace: index, takes_aborted });
            }
        }
    }

    /// The commit of `entry` takes effect at `step`.
    fn commit(&mut self, entry: &'a Entry, place: &'a Place, next: i64, step: usize) {
        let before = self.committed.insert((place, &entry.group), next).unwrap_or(0);
        self.mark_committed(place, &(before..=next.saturating_sub(1)), &Visit { step, ..self.visit(entry) });
    }

    fn mark_committed(&mut self, place: &'a Place, offsets: &RangeInclusive<i64>, visit: &Visit) {
        for index in self.within(place, offsets) {
            let committed = &mut self.ways.traces[index].way.committed;
            if committed.len() < VISITS_MAX {
                committed.push(visit.clone());
            }
        }
    }

    fn settle(&mut self, producer_id: i64, end: Transaction) {
        let Some(pending) = self.open.get(&producer_id) else { return };
        for index in pending.traces.iter().cloned().flatten() {
            let trace = &mut self.ways.traces[index];
            // The coordinator may have committed before the next producer came.
            if trace.transaction == Transaction::Open || end == Transaction::Committed {
                trace.transaction = end;
                trace.way.is_uncommitted = end != Transaction::Committed;
            }
        }
    }

    fn within(&self, place: &'a Place, offsets: &RangeInclusive<i64>) -> Vec<usize> {
        if offsets.is_empty() {
            return Vec::new();
        }
        let range = (place, *offsets.start())..=(place, *offsets.end());
        self.current.range(range).map(|(_, index)| *index).collect()
    }
}
