//! Queues for the requests that a broker sends to the controller on behalf of its partitions and producers.
//! Each queue has at most one request in flight, and retries after a timeout or a rejection.

use crate::ids::TopicPartition;
use crate::metadata::peer::{AlterPartition, ReplicaHealth};
use crate::sorted::{SortedMap, SortedSet};
use crate::tier::PointerProposal;
use crate::time::Instant;

/// The maximum number of proposals or health reports in one request to the controller.
const BATCH_MAX: usize = 1000;

/// A request to the controller that awaits its reply.
#[derive(Clone, Copy, Debug)]
struct Out {
    correlation: u64,
    /// The time at which the request times out and may be sent again.
    until: Instant,
}

/// A change that a partition leader proposes to the controller: a new ISR or a new manifest pointer.
pub(super) trait Alteration: PartialEq {
    fn partition(&self) -> TopicPartition;
}

impl Alteration for AlterPartition {
    fn partition(&self) -> TopicPartition {
        self.partition
    }
}

impl Alteration for PointerProposal {
    fn partition(&self) -> TopicPartition {
        self.partition
    }
}

/// A queue of partition leaders' proposals to the controller. At most one proposal per partition is pending,
/// and at most one batch is in flight.
#[derive(Debug)]
pub(super) struct Alterations<T> {
    waiting: SortedMap<TopicPartition, T>,
    out: Option<(Out, Vec<T>)>,
    /// The end of the retry backoff, before which no batch is sent.
    not_before: Option<Instant>,
}

impl<T> Default for Alterations<T> {
    fn default() -> Self {
        Self { waiting: SortedMap::new(), out: None, not_before: None }
    }
}

impl<T: Alteration> Alterations<T> {
    /// Queues a proposal, replacing the partition's pending one. Does nothing if an identical proposal is in
    /// flight.
    pub(super) fn want(&mut self, item: T) {
        let is_out = self.out.as_ref().is_some_and(|(_, items)| items.contains(&item));
        if !is_out {
            self.waiting.insert(item.partition(), item);
        }
    }

    /// Removes and returns the next batch of proposals to send. Returns `None` if a batch is in flight, nothing
    /// is pending, or the backoff has not ended.
    pub(super) fn next_batch(&mut self, now: Instant) -> Option<Vec<T>> {
        if self.out.is_some() || self.waiting.is_empty() || self.not_before.is_some_and(|at| now < at) {
            return None;
        }
        self.not_before = None;
        let keys: Vec<_> = self.waiting.keys().take(BATCH_MAX).copied().collect();
        Some(keys.iter().filter_map(|key| self.waiting.remove(key)).collect())
    }

    pub(super) fn sent(&mut self, correlation: u64, items: Vec<T>, until: Instant) {
        self.out = Some((Out { correlation, until }, items));
    }

    pub(super) fn is_out(&self, correlation: u64) -> bool {
        self.out.as_ref().is_some_and(|(out, _)| out.correlation == correlation)
    }

    /// Completes the request in flight and returns its proposals.
    pub(super) fn answered(&mut self) -> Vec<T> {
        self.out.take().map(|(_, items)| items).unwrap_or_default()
    }

    /// Moves the proposals in flight back to the queue, except where the partition has a newer pending
    /// proposal. Also clears the backoff.
    pub(super) fn take_back(&mut self) {
        for item in self.answered() {
            self.waiting.entry(item.partition()).or_insert(item);
        }
        self.not_before = None;
    }

    /// Requeues the proposals in flight and sends nothing before `until`.
    pub(super) fn pause(&mut self, until: Instant) {
        self.take_back();
        self.not_before = Some(until);
    }

    /// Requeues the proposals in flight if their request has timed out.
    pub(super) fn give_up(&mut self, now: Instant) {
        if self.out.as_ref().is_some_and(|(out, _)| out.until <= now) {
            self.take_back();
        }
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        let waits = self.not_before.filter(|_| !self.waiting.is_empty());
        self.out.as_ref().map(|(out, _)| out.until).or(waits)
    }

    pub(super) fn assert_invariants(&self) {
        assert!(self.waiting.iter().all(|(partition, item)| *partition == item.partition()));
        assert!(self.out.as_ref().is_none_or(|(_, items)| !items.is_empty() && items.len() <= BATCH_MAX));
    }
}

/// Tracks which local replicas have failed or were recreated after a failure, and which of these reports the
/// controller has not confirmed yet.
#[derive(Debug, Default)]
pub(super) struct HealthReports {
    /// The latest health of each replica that has had a health change to report.
    known: SortedMap<TopicPartition, ReplicaHealth>,
    unconfirmed: SortedSet<TopicPartition>,
    out: Option<(Out, Vec<ReplicaHealth>)>,
    /// The end of the retry backoff, before which no report is sent.
    not_before: Option<Instant>,
    /// Whether the cluster's metadata format supports health reports. No report is sent until it does.
    is_taken: bool,
}

impl HealthReports {
    pub(super) const fn set_taken(&mut self, is_taken: bool) {
        self.is_taken = is_taken;
    }

    /// Records a replica's current health, and queues a report if the health has changed.
    pub(super) fn note(&mut self, partition: TopicPartition, is_failed: bool) {
        let before = self.known.get(&partition);
        if before.is_none_or(|before| before.is_failed != is_failed) {
            let change = before.map_or(0, |before| before.change) + 1;
            self.known.insert(partition, ReplicaHealth { partition, is_failed, change });
            self.unconfirmed.insert(partition);
        }
    }

    /// Drops the health record of a replica that is no longer on this broker.
    pub(super) fn forget(&mut self, partition: TopicPartition) {
        self.known.remove(&partition);
        self.unconfirmed.remove(&partition);
    }

    /// Queues all failed replicas again after the broker has registered, because the new registration may lack
    /// them. A replica whose recreation was confirmed needs no report.
    pub(super) fn begin(&mut self) {
        self.take_back();
        let failed = self.known.values().filter(|known| known.is_failed);
        self.unconfirmed.extend(failed.map(|known| known.partition));
    }

    /// Returns the next batch of unconfirmed health reports. Returns `None` if reports are disabled, a batch is
    /// in flight, nothing is unconfirmed, or the backoff has not ended.
    pub(super) fn next_batch(&self, now: Instant) -> Option<Vec<ReplicaHealth>> {
        let is_over = self.not_before.is_none_or(|at| at <= now);
        if !self.is_taken || self.out.is_some() || self.unconfirmed.is_empty() || !is_over {
            return None;
        }
        let items = self.unconfirmed.iter().filter_map(|partition| self.known.get(partition).copied());
        Some(items.take(BATCH_MAX).collect())
    }

    pub(super) fn sent(&mut self, correlation: u64, items: Vec<ReplicaHealth>, until: Instant) {
        self.not_before = None;
        self.out = Some((Out { correlation, until }, items));
    }

    pub(super) fn is_out(&self, correlation: u64) -> bool {
        self.out.as_ref().is_some_and(|(out, _)| out.correlation == correlation)
    }

    /// Marks the reports in flight as committed by the controller. A replica whose health has changed since
    /// they were sent stays unconfirmed.
    pub(super) fn confirmed(&mut self) {
        let Some((_, items)) = self.out.take() else { return };
        for item in items {
            if self.known.get(&item.partition) == Some(&item) {
                self.unconfirmed.remove(&item.partition);
            }
        }
    }

    pub(super) fn take_back(&mut self) {
        (self.out, self.not_before) = (None, None);
    }

    pub(super) fn pause(&mut self, until: Instant) {
        (self.out, self.not_before) = (None, Some(until));
    }

    pub(super) fn give_up(&mut self, now: Instant) {
        if self.out.as_ref().is_some_and(|(out, _)| out.until <= now) {
            self.out = None;
        }
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        let waits = self.not_before.filter(|_| self.is_taken && !self.unconfirmed.is_empty());
        self.out.as_ref().map(|(out, _)| out.until).or(waits)
    }

    pub(super) fn assert_invariants(&self) {
        assert!(self.unconfirmed.iter().all(|partition| self.known.contains_key(partition)));
    }
}

/// The state of a controller request that has no items, such as a producer id allocation. At most one such
/// request is in flight.
#[derive(Debug, Default)]
pub(super) struct Wanted {
    is_wanted: bool,
    out: Option<Out>,
    not_before: Option<Instant>,
}

impl Wanted {
    pub(super) fn want(&mut self) {
        self.is_wanted = true;
    }

    /// Returns whether the request should be sent now: it is needed, not in flight, and not backing off.
    pub(super) fn is_due(&self, now: Instant) -> bool {
        self.is_wanted && self.out.is_none() && self.not_before.is_none_or(|at| at <= now)
    }

    pub(super) fn sent(&mut self, correlation: u64, until: Instant) {
        self.out = Some(Out { correlation, until });
    }

    pub(super) fn is_out(&self, correlation: u64) -> bool {
        self.out.is_some_and(|out| out.correlation == correlation)
    }

    pub(super) fn take_back(&mut self) {
        (self.out, self.not_before) = (None, None);
    }

    pub(super) fn pause(&mut self, until: Instant) {
        (self.out, self.not_before) = (None, Some(until));
    }

    pub(super) fn give_up(&mut self, now: Instant) {
        if self.out.is_some_and(|out| out.until <= now) {
            self.out = None;
        }
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        let waits = self.not_before.filter(|_| self.is_wanted);
        self.out.map(|out| out.until).or(waits)
    }
}
