//! Reconstructs each record's history from the journal.

use super::clients::Clients;
use super::journal::{Entry, Event};
use super::{Excerpt, Fact, Identity, PartitionName, RecordEvent, RecordHistory, Stored, Write};
use highwater_core::sorted::SortedMap;
use std::ops::{Range, RangeInclusive};

/// How many deliveries and commits of one record are listed.
pub(super) const RECORD_EVENTS_MAX: usize = 16;

/// The state of a record's transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Transaction {
    None,
    Open,
    /// The producer requested a commit, and the proxy saw no successful response.
    InDoubt,
    Committed,
    Aborted {
        step: usize,
    },
}

/// A stored record.
pub(super) struct Trace<'a> {
    pub(super) history: RecordHistory,
    pub(super) partition: &'a PartitionName,
    /// How often the topic had been recreated before this write.
    pub(super) incarnation: usize,
    pub(super) offset: i64,
    pub(super) record: &'a Excerpt,
    pub(super) transaction: Transaction,
    /// The step at which the broker assigned this offset to a different record.
    pub(super) replaced_at: Option<usize>,
}

impl Trace<'_> {
    /// False if the record was replaced, or its transaction did not commit.
    pub(super) const fn is_stored(&self) -> bool {
        !self.history.is_uncommitted && self.replaced_at.is_none()
    }
}

/// One record in one fetch response.
pub(super) struct Delivery {
    pub(super) step: usize,
    /// An index into [`Traces::all`].
    pub(super) trace: usize,
    /// See [`Fact::Read`].
    pub(super) includes_aborted: Option<bool>,
}

#[derive(Default)]
pub(super) struct Traces<'a> {
    /// In the order of their writes.
    pub(super) all: Vec<Trace<'a>>,
    /// In the order of their steps.
    pub(super) deliveries: Vec<Delivery>,
    /// The steps at which each topic was recreated.
    recreations: SortedMap<&'a str, Vec<usize>>,
}

impl Traces<'_> {
    /// How often the topic had been recreated before this step.
    pub(super) fn incarnation_at(&self, topic: &str, step: usize) -> usize {
        self.recreations.get(topic).map_or(0, |steps| steps.partition_point(|it| *it < step))
    }

    /// With `read_committed`, the client drops the aborted records in a fetch. This runs after the last step,
    /// because the fetch can be reported before the end of the transaction.
    fn remove_dropped_deliveries(&mut self) {
        self.deliveries.retain(|delivery| {
            let trace = &mut self.all[delivery.trace];
            let is_aborted = matches!(trace.transaction, Transaction::Aborted { .. } | Transaction::Open);
            let is_dropped = is_aborted && delivery.includes_aborted == Some(false);
            if is_dropped {
                trace.history.delivered.retain(|event| event.step != delivery.step);
            }
            !is_dropped
        });
    }

    pub(super) fn into_records(mut self) -> Vec<RecordHistory> {
        self.all.sort_by_key(|trace| trace.partition);
        self.all.into_iter().map(|trace| trace.history).collect()
    }
}

/// The writes and offset commits that take effect when a transaction commits.
#[derive(Default)]
struct OpenTransaction<'a> {
    traces: Vec<Range<usize>>,
    commits: Vec<(&'a Entry, &'a PartitionName, i64)>,
}

struct Tracer<'a, 'c> {
    entries: &'a [Entry],
    clients: &'c Clients,
    traces: Traces<'a>,
    /// The traces of the topics that exist now.
    current: SortedMap<(&'a PartitionName, i64), usize>,
    committed: SortedMap<(&'a PartitionName, &'a Option<String>), i64>,
    /// By producer id.
    open: SortedMap<i64, OpenTransaction<'a>>,
}

pub(super) fn of<'a>(entries: &'a [Entry], clients: &Clients) -> Traces<'a> {
    let mut tracer = Tracer {
        entries,
        clients,
        traces: Traces::default(),
        current: SortedMap::new(),
        committed: SortedMap::new(),
        open: SortedMap::new(),
    };
    for entry in entries {
        if let Some(Event::TopicRecreated(topic)) = &entry.event {
            tracer.traces.recreations.entry(topic).or_default().push(entry.step.number);
            tracer.current.retain(|(partition, _), _| partition.topic != *topic);
            tracer.committed.retain(|(partition, _), _| partition.topic != *topic);
        }
        entry.facts.iter().for_each(|fact| tracer.observe(entry, fact));
    }
    tracer.traces.remove_dropped_deliveries();
    tracer.traces
}

impl<'a> Tracer<'a, '_> {
    fn observe(&mut self, entry: &'a Entry, fact: &'a Fact) {
        let step = entry.step.number;
        match fact {
            Fact::Wrote(write @ Write { stored: Stored::At(first), .. }) => self.store(entry, write, *first),
            Fact::Read { partition, offsets, includes_aborted } => {
                self.deliver(entry, partition, offsets, *includes_aborted);
            }
            Fact::Acknowledged { partition, offsets, is_accepted: true, .. }
                if entry.step.mishap.is_none() =>
            {
                self.mark_committed(partition, offsets, &self.event(entry));
            }
            Fact::Committed { partition, next, is_stored: true, sender: Some(Identity::Producer(id)) } => {
                self.open.entry(*id).or_default().commits.push((entry, partition, *next));
            }
            Fact::Committed { partition, next, is_stored: true, .. } => {
                self.commit(entry, partition, *next, step);
            }
            Fact::TransactionEnded { producer_id, is_commit: true, is_stored: true } => {
                self.end_transaction(*producer_id, Transaction::Committed);
                for (earlier, partition, next) in self.open.remove(producer_id).unwrap_or_default().commits {
                    self.commit(earlier, partition, next, step);
                }
            }
            // Only a broker error leaves the outcome in doubt. After an injected fault, `is_stored` is accurate.
            Fact::TransactionEnded { producer_id, is_commit: true, is_stored: false }
                if entry.fault().is_none() =>
            {
                let is_final = entry.error().is_some_and(|code| !code.is_retriable());
                if !is_final {
                    self.end_transaction(*producer_id, Transaction::InDoubt);
                }
            }
            Fact::TransactionEnded { producer_id, is_stored: true, .. }
            | Fact::ProducerInitialized { producer_id, is_stored: true } => {
                self.end_transaction(*producer_id, Transaction::Aborted { step });
                self.open.remove(producer_id);
            }
            _ => {}
        }
    }

    fn event(&self, entry: &Entry) -> RecordEvent {
        let step = entry.step.number;
        RecordEvent { step, client: entry.step.lane.to_string(), group: entry.group.clone() }
    }

    /// An idempotent producer's retry returns the original offsets, and adds no trace.
    fn store(&mut self, entry: &Entry, write: &'a Write, first: i64) {
        let partition = &write.partition;
        let first_new = self.traces.all.len();
        for (offset, record) in (first..).zip(&write.records) {
            if let Some(index) = self.current.get(&(partition, offset)) {
                let known = &mut self.traces.all[*index];
                if known.record.hash == record.hash {
                    continue;
                }
                // A missing step may have recreated the topic.
                if entry.is_contiguous_with(&self.entries[known.history.written.step - 1]) {
                    known.replaced_at = Some(entry.step.number);
                }
            }
            self.add_trace(entry, write, offset, record);
        }
        if write.is_transactional {
            self.open.entry(write.producer_id).or_default().traces.push(first_new..self.traces.all.len());
        }
    }

    fn add_trace(&mut self, entry: &Entry, write: &'a Write, offset: i64, record: &'a Excerpt) {
        let partition = &write.partition;
        let index = self.traces.all.len();
        let history = RecordHistory {
            name: format!("{partition}@{offset}"),
            key: record.key.clone(),
            value: record.value.clone(),
            written: self.event(entry),
            is_uncommitted: write.is_transactional,
            delivered: Vec::new(),
            committed: Vec::new(),
        };
        let transaction = if write.is_transactional { Transaction::Open } else { Transaction::None };
        let incarnation = self.traces.incarnation_at(&partition.topic, entry.step.number);
        self.traces.all.push(Trace {
            history,
            partition,
            incarnation,
            offset,
            record,
            transaction,
            replaced_at: None,
        });
        self.current.insert((partition, offset), index);
    }

    fn deliver(
        &mut self,
        entry: &Entry,
        partition: &'a PartitionName,
        offsets: &RangeInclusive<i64>,
        includes_aborted: Option<bool>,
    ) {
        let step = entry.step.number;
        let group = entry.group.as_ref().or_else(|| self.clients.group_at(step)).cloned();
        let event = RecordEvent { group, ..self.event(entry) };
        for index in self.within(partition, offsets) {
            let trace = &mut self.traces.all[index];
            if trace.history.delivered.len() < RECORD_EVENTS_MAX {
                trace.history.delivered.push(event.clone());
                self.traces.deliveries.push(Delivery { step, trace: index, includes_aborted });
            }
        }
    }

    /// The commit of `entry` takes effect at `step`.
    fn commit(&mut self, entry: &'a Entry, partition: &'a PartitionName, next: i64, step: usize) {
        let before = self.committed.insert((partition, &entry.group), next).unwrap_or(0);
        self.mark_committed(
            partition,
            &(before..=next.saturating_sub(1)),
            &RecordEvent { step, ..self.event(entry) },
        );
    }

    fn mark_committed(
        &mut self,
        partition: &'a PartitionName,
        offsets: &RangeInclusive<i64>,
        event: &RecordEvent,
    ) {
        for index in self.within(partition, offsets) {
            let committed = &mut self.traces.all[index].history.committed;
            if committed.len() < RECORD_EVENTS_MAX {
                committed.push(event.clone());
            }
        }
    }

    fn end_transaction(&mut self, producer_id: i64, end: Transaction) {
        let Some(pending) = self.open.get(&producer_id) else { return };
        for index in pending.traces.iter().cloned().flatten() {
            let trace = &mut self.traces.all[index];
            // The coordinator may have committed before the next producer came.
            if trace.transaction == Transaction::Open || end == Transaction::Committed {
                trace.transaction = end;
                trace.history.is_uncommitted = end != Transaction::Committed;
            }
        }
    }

    fn within(&self, partition: &'a PartitionName, offsets: &RangeInclusive<i64>) -> Vec<usize> {
        if offsets.is_empty() {
            return Vec::new();
        }
        let range = (partition, *offsets.start())..=(partition, *offsets.end());
        self.current.range(range).map(|(_, index)| *index).collect()
    }
}

impl std::fmt::Display for Trace<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} ({})", self.history.name, self.record)
    }
}
