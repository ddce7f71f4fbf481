//! Queues for the requests that a broker sends to the controller on behalf of its partitions and producers.
//! Each queue has at most one request in flight, and retries after a timeout or a rejection.

use crate::ids::TopicPartition;
use crate::metadata::peer::{AlterPartition, LogEndReport, ReplicaHealth};
use crate::sorted::{SortedMap, SortedSet};
use crate::tier::PointerProposal;
use crate::time::Instant;

/// The maximum number of proposals or health reports in one request to the controller.
const BATCH_MAX: usize = 1000;

/// A request to the controller that awaits its reply.
#[derive(Clone, Copy, Debug)]
struct InFlightControllerRequest {
    correlation: u64,
    /// The time at which the request times out and may be sent again.
    deadline: Instant,
}

/// An item that a replica sends to the controller: a new ISR, a new tiered storage manifest for the metadata to
/// point to, or the end of its log.
pub(super) trait PartitionProposal: PartialEq {
    fn partition(&self) -> TopicPartition;
}

impl PartitionProposal for AlterPartition {
    fn partition(&self) -> TopicPartition {
        self.partition
    }
}

impl PartitionProposal for LogEndReport {
    fn partition(&self) -> TopicPartition {
        self.partition
    }
}

impl PartitionProposal for PointerProposal {
    fn partition(&self) -> TopicPartition {
        self.partition
    }
}

/// A queue of partition leaders' proposals to the controller, such as ISR changes. At most one proposal per
/// partition is pending, and at most one batch is in flight.
#[derive(Debug)]
pub(super) struct ProposalQueue<T> {
    pending: SortedMap<TopicPartition, T>,
    in_flight: Option<(InFlightControllerRequest, Vec<T>)>,
    /// The end of the retry backoff, before which no batch is sent.
    not_before: Option<Instant>,
}

impl<T> Default for ProposalQueue<T> {
    fn default() -> Self {
        Self { pending: SortedMap::new(), in_flight: None, not_before: None }
    }
}

impl<T: PartitionProposal> ProposalQueue<T> {
    /// Queues a proposal, replacing the partition's pending one. Does nothing if an identical proposal is in
    /// flight.
    pub(super) fn enqueue(&mut self, item: T) {
        let is_in_flight = self.in_flight.as_ref().is_some_and(|(_, items)| items.contains(&item));
        if !is_in_flight {
            self.pending.insert(item.partition(), item);
        }
    }

    /// Removes and returns the next batch of proposals to send. Returns `None` if a batch is in flight, nothing
    /// is pending, or the backoff has not ended.
    pub(super) fn next_batch(&mut self, now: Instant) -> Option<Vec<T>> {
        if self.in_flight.is_some() || self.pending.is_empty() || self.not_before.is_some_and(|at| now < at) {
            return None;
        }
        self.not_before = None;
        let keys: Vec<_> = self.pending.keys().take(BATCH_MAX).copied().collect();
        Some(keys.iter().filter_map(|key| self.pending.remove(key)).collect())
    }

    pub(super) fn mark_sent(&mut self, correlation: u64, items: Vec<T>, deadline: Instant) {
        self.in_flight = Some((InFlightControllerRequest { correlation, deadline }, items));
    }

    pub(super) fn is_in_flight(&self, correlation: u64) -> bool {
        self.in_flight.as_ref().is_some_and(|(in_flight, _)| in_flight.correlation == correlation)
    }

    /// Completes the request in flight and returns its proposals.
    pub(super) fn take_in_flight(&mut self) -> Vec<T> {
        self.in_flight.take().map(|(_, items)| items).unwrap_or_default()
    }

    /// Moves the proposals in flight back to the queue, except where the partition has a newer pending
    /// proposal. Also clears the backoff.
    pub(super) fn requeue(&mut self) {
        for item in self.take_in_flight() {
            self.pending.entry(item.partition()).or_insert(item);
        }
        self.not_before = None;
    }

    /// Requeues the proposals in flight and sends nothing before `until`.
    pub(super) fn back_off(&mut self, until: Instant) {
        self.requeue();
        self.not_before = Some(until);
    }

    /// Requeues the proposals in flight if their request has timed out.
    pub(super) fn expire_in_flight(&mut self, now: Instant) {
        if self.in_flight.as_ref().is_some_and(|(in_flight, _)| in_flight.deadline <= now) {
            self.requeue();
        }
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        let retry_at = self.not_before.filter(|_| !self.pending.is_empty());
        self.in_flight.as_ref().map(|(in_flight, _)| in_flight.deadline).or(retry_at)
    }

    pub(super) fn assert_invariants(&self) {
        assert!(self.pending.iter().all(|(partition, item)| *partition == item.partition()));
        assert!(
            self.in_flight.as_ref().is_none_or(|(_, items)| !items.is_empty() && items.len() <= BATCH_MAX)
        );
    }
}

/// A broker's reports to the controller that a local replica's log has failed or was recreated after a failure.
/// Each report stays queued until the controller confirms it.
#[derive(Debug, Default)]
pub(super) struct HealthReports {
    /// The latest report for each local replica whose log has failed or was recreated after a failure.
    latest: SortedMap<TopicPartition, ReplicaHealth>,
    unconfirmed: SortedSet<TopicPartition>,
    in_flight: Option<(InFlightControllerRequest, Vec<ReplicaHealth>)>,
    /// The end of the retry backoff, before which no report is sent.
    not_before: Option<Instant>,
    /// Whether the cluster's metadata format can record failed logs. No report of a log's failure or recreation
    /// is sent until it can.
    is_enabled: bool,
}

impl HealthReports {
    pub(super) const fn set_enabled(&mut self, is_enabled: bool) {
        self.is_enabled = is_enabled;
    }

    /// Records whether a replica's log has failed, and queues a report to the controller unless the previous
    /// record has the same value.
    pub(super) fn record(&mut self, partition: TopicPartition, is_failed: bool) {
        let before = self.latest.get(&partition);
        if before.is_none_or(|before| before.is_failed != is_failed) {
            let sequence = before.map_or(0, |before| before.sequence) + 1;
            self.latest.insert(partition, ReplicaHealth { partition, is_failed, sequence });
            self.unconfirmed.insert(partition);
        }
    }

    /// Stops reporting the failure or recreation of a replica's log to the controller, because the replica is
    /// no longer on this broker.
    pub(super) fn remove(&mut self, partition: TopicPartition) {
        self.latest.remove(&partition);
        self.unconfirmed.remove(&partition);
    }

    /// Queues the reports of all failed replicas again after the broker has registered, because the new
    /// registration may lack them. A replica whose recreation was confirmed needs no report.
    pub(super) fn reset_for_registration(&mut self) {
        self.requeue();
        let failed = self.latest.values().filter(|report| report.is_failed);
        self.unconfirmed.extend(failed.map(|report| report.partition));
    }

    /// Returns the next batch of unconfirmed health reports. Returns `None` if reports are disabled, a batch is
    /// in flight, nothing is unconfirmed, or the backoff has not ended.
    pub(super) fn next_batch(&self, now: Instant) -> Option<Vec<ReplicaHealth>> {
        let is_backoff_over = self.not_before.is_none_or(|at| at <= now);
        if !self.is_enabled || self.in_flight.is_some() || self.unconfirmed.is_empty() || !is_backoff_over {
            return None;
        }
        let items = self.unconfirmed.iter().filter_map(|partition| self.latest.get(partition).copied());
        Some(items.take(BATCH_MAX).collect())
    }

    pub(super) fn mark_sent(&mut self, correlation: u64, items: Vec<ReplicaHealth>, deadline: Instant) {
        self.not_before = None;
        self.in_flight = Some((InFlightControllerRequest { correlation, deadline }, items));
    }

    pub(super) fn is_in_flight(&self, correlation: u64) -> bool {
        self.in_flight.as_ref().is_some_and(|(in_flight, _)| in_flight.correlation == correlation)
    }

    /// Marks the reports in flight as committed by the controller. A replica whose health has changed since
    /// they were sent stays unconfirmed.
    pub(super) fn confirm_in_flight(&mut self) {
        let Some((_, items)) = self.in_flight.take() else { return };
        for item in items {
            if self.latest.get(&item.partition) == Some(&item) {
                self.unconfirmed.remove(&item.partition);
            }
        }
    }

    pub(super) fn requeue(&mut self) {
        (self.in_flight, self.not_before) = (None, None);
    }

    pub(super) fn back_off(&mut self, until: Instant) {
        (self.in_flight, self.not_before) = (None, Some(until));
    }

    pub(super) fn expire_in_flight(&mut self, now: Instant) {
        if self.in_flight.as_ref().is_some_and(|(in_flight, _)| in_flight.deadline <= now) {
            self.in_flight = None;
        }
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        let retry_at = self.not_before.filter(|_| self.is_enabled && !self.unconfirmed.is_empty());
        self.in_flight.as_ref().map(|(in_flight, _)| in_flight.deadline).or(retry_at)
    }

    pub(super) fn assert_invariants(&self) {
        assert!(self.unconfirmed.iter().all(|partition| self.latest.contains_key(partition)));
    }
}

/// The state of a broker's request to the controller for a block of producer ids: whether it is needed, in
/// flight or backing off. At most one such request is in flight.
#[derive(Debug, Default)]
pub(super) struct ProducerIdRequestState {
    is_needed: bool,
    in_flight: Option<InFlightControllerRequest>,
    not_before: Option<Instant>,
}

impl ProducerIdRequestState {
    pub(super) fn request(&mut self) {
        self.is_needed = true;
    }

    /// Returns whether the request should be sent now: it is needed, not in flight, and not backing off.
    pub(super) fn is_due(&self, now: Instant) -> bool {
        self.is_needed && self.in_flight.is_none() && self.not_before.is_none_or(|at| at <= now)
    }

    pub(super) fn mark_sent(&mut self, correlation: u64, deadline: Instant) {
        self.in_flight = Some(InFlightControllerRequest { correlation, deadline });
    }

    pub(super) fn is_in_flight(&self, correlation: u64) -> bool {
        self.in_flight.is_some_and(|in_flight| in_flight.correlation == correlation)
    }

    pub(super) fn requeue(&mut self) {
        (self.in_flight, self.not_before) = (None, None);
    }

    pub(super) fn back_off(&mut self, until: Instant) {
        (self.in_flight, self.not_before) = (None, Some(until));
    }

    pub(super) fn expire_in_flight(&mut self, now: Instant) {
        if self.in_flight.is_some_and(|in_flight| in_flight.deadline <= now) {
            self.in_flight = None;
        }
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        let retry_at = self.not_before.filter(|_| self.is_needed);
        self.in_flight.map(|in_flight| in_flight.deadline).or(retry_at)
    }
}
