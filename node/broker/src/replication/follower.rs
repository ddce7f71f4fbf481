//! The follower side of replication: the cell and task that run one leader's [`ReplicaFetcher`] and deliver its
//! replies to the partitions.

use super::Replication;
use super::catch_up::CatchUpPause;
use super::throttle;
use crate::runtime::cell::CellLock;
use crate::view::NodeView;
use bytes::Bytes;
use highwater_core::batch::{self, StampedBatch};
use highwater_core::cell::{self, FetcherTask, ReplicateOutcome};
use highwater_core::config::BrokerConfig;
use highwater_core::ids::{BrokerId, TopicPartition};
use highwater_core::machine::Machine;
use highwater_core::replica::{
    FetchPartitionChange, FetcherConfig, FetcherInput, PartitionFetchReply, REPLICATION_VERSION,
    ReplicaFetch, ReplicaFetchReply, ReplicaFetcher,
};
use highwater_core::sorted::SortedSet;
use highwater_core::time::Instant;
use highwater_core::time::from_millis;
use highwater_core::transport::{Frame, FrameKind, LinkEvent, TrafficClass};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::Notify;

/// How long the fetcher waits for a reply beyond the leader's maximum fetch wait, before it opens a new
/// session. The slack is generous so that a paused leader is not mistaken for a dead one: a new session must
/// list every partition again.
const RESPONSE_SLACK: Duration = Duration::from_secs(3);

/// The extra delay before the next fetch of a throttled partition that has just received data, so that the
/// other throttled partitions get their share.
const FAIRNESS_DELAY: Duration = Duration::from_millis(5);

/// The state under a [`FetcherCell`]'s lock.
struct FetcherCellState {
    cell: cell::FetcherCell<Bytes>,
    /// The deadline at which the fetcher's task wakes up, or `None` if it sleeps until notified.
    wake_at: Option<Instant>,
    /// The instant until which all throttled partitions are paused.
    throttled_until: Instant,
}

/// Fetches all partitions that this broker replicates from one leader.
pub(super) struct FetcherCell {
    replication: Weak<Replication>,
    leader: BrokerId,
    cell: CellLock<FetcherCellState>,
    /// The changes to the set of fetched partitions that local replicas have reported since the fetcher's task
    /// last ran. They are batched, so many changes cause one fetch.
    pending_changes: Mutex<Vec<FetchPartitionChange>>,
    notifier: Notify,
}

/// Derives a fetcher's reply timeout and maximum retry backoff from the broker configuration.
pub fn fetcher_config(settings: &BrokerConfig) -> FetcherConfig {
    FetcherConfig {
        response_timeout: from_millis(settings.replica_fetch_wait_ms_max) + RESPONSE_SLACK,
        backoff_max: from_millis(settings.replica_fetch_backoff_ms),
    }
}

impl FetcherCell {
    pub(super) fn new(replication: Weak<Replication>, leader: BrokerId, view: &NodeView) -> Arc<Self> {
        let machine = ReplicaFetcher::new(fetcher_config(&view.broker_config()), view.broker_epoch(), 0);
        let cell = cell::FetcherCell::new(machine);
        let state = FetcherCellState { cell, wake_at: None, throttled_until: Instant::ZERO };
        Arc::new(Self {
            replication,
            leader,
            cell: CellLock::new(state),
            pending_changes: Mutex::default(),
            notifier: Notify::new(),
        })
    }

    /// Returns the number of partitions that this fetcher replicates.
    pub(super) fn partition_count(&self) -> usize {
        self.cell.lock().map_or(0, |state| state.cell.fetcher().partition_count())
    }

    /// Queues a change to the set of fetched partitions, and wakes the fetcher's task, which passes it to the
    /// [`ReplicaFetcher`] state machine.
    pub(super) fn enqueue_change(&self, change: FetchPartitionChange) {
        self.pending_changes.lock().push(change);
        self.notifier.notify_one();
    }

    /// Makes the [`ReplicaFetcher`] state machine open a new fetch session with the current broker epoch, which
    /// sends all fetched partitions to the leader again. Called after this broker has registered again or was
    /// unfenced.
    pub(super) fn handle_registration(&self) {
        let Some(replication) = self.replication.upgrade() else { return };
        let Some(view) = replication.view() else { return };
        self.handle_input(&replication, FetcherInput::Registered(view.broker_epoch()));
        self.wake_if_deadline_earlier();
    }

    /// Resumes the throttled partitions after the throttle's configuration has changed.
    pub(super) fn resume_throttled(&self) {
        let Some(replication) = self.replication.upgrade() else { return };
        if let Ok(mut state) = self.cell.lock() {
            state.throttled_until = Instant::ZERO;
        }
        self.handle_input(&replication, FetcherInput::Resume);
        self.wake_if_deadline_earlier();
    }

    pub(super) fn handle_link_event(&self, link: LinkEvent) {
        let Some(replication) = self.replication.upgrade() else { return };
        match link {
            LinkEvent::Up => self.handle_input(&replication, FetcherInput::LinkUp),
            LinkEvent::Reset => self.handle_input(&replication, FetcherInput::LinkReset),
            LinkEvent::Refused => {}
        }
        self.wake_if_deadline_earlier();
    }

    /// Runs the fetcher's task, which processes queued changes and timeouts until the node stops.
    pub(super) async fn run(&self) {
        loop {
            let Some(replication) = self.replication.upgrade() else { return };
            let deadline = self.poll(&replication);
            let clock = replication.clock.clone();
            drop(replication);
            clock.before(deadline, self.notifier.notified()).await;
        }
    }

    /// Passes the queued partition changes and any expired timeout to the [`ReplicaFetcher`] state machine, and
    /// sends the resulting fetches. Returns its next deadline, or `None` if it has none or has panicked.
    fn poll(&self, replication: &Replication) -> Option<Instant> {
        let mut pending_changes = std::mem::take(&mut *self.pending_changes.lock());
        self.pause_throttled_partitions(replication, &mut pending_changes);
        if !pending_changes.is_empty() {
            self.handle_input(replication, FetcherInput::Changed(pending_changes));
        }
        let now = replication.clock.now();
        let is_due = {
            let mut state = self.cell.lock().ok()?;
            state.cell.handle_timeout(now)
        };
        if is_due {
            self.run_tasks(replication);
        }
        let mut state = self.cell.lock().ok()?;
        state.wake_at = state.cell.fetcher().next_timeout();
        state.wake_at
    }

    /// Wakes the fetcher's task if the next timeout of the [`ReplicaFetcher`] is earlier than the deadline
    /// until which the task sleeps, so that the task does not miss it.
    fn wake_if_deadline_earlier(&self) {
        let Ok(state) = self.cell.lock() else { return };
        if let Some(next) = state.cell.fetcher().next_timeout()
            && state.wake_at.is_none_or(|at| next < at)
        {
            self.notifier.notify_one();
        }
    }

    fn handle_input(&self, replication: &Replication, input: FetcherInput) {
        self.step(replication, input, &[]);
        self.run_tasks(replication);
    }

    /// Passes `input` to the [`ReplicaFetcher`] state machine; `payload` holds the record batches of a leader's
    /// reply. The resulting sends and deliveries are only queued, under the same lock and with their batches,
    /// so that any thread can run them with `run_tasks`.
    fn step(&self, replication: &Replication, input: FetcherInput, payload: &[Bytes]) {
        if let Ok(mut state) = self.cell.lock() {
            state.cell.handle_input(replication.clock.now(), input, payload);
        }
    }

    /// Decodes a fetch reply from the leader, delivers its batches to the local replicas, and sends the next
    /// fetch. Logs and drops a reply that cannot be decoded. Runs on the task of the leader's connection.
    pub(super) fn handle_reply(&self, frame: &Frame) {
        let Some(replication) = self.replication.upgrade() else { return };
        let Ok(reply) = ReplicaFetchReply::decode(frame.version, &frame.header) else {
            tracing::warn!(
                leader = self.leader.0,
                "cannot decode a leader's reply; does the leader run a newer release?"
            );
            return;
        };
        self.step(&replication, FetcherInput::Reply(reply), &frame.payload);
        self.run_tasks(&replication);
        self.wake_if_deadline_earlier();
    }

    /// Runs the fetcher's queued tasks (sending fetches, delivering replies to local replicas) until none
    /// remain. Returns at once if another thread is already running them. The fetcher's lock is not held while
    /// a replica handles a reply.
    fn run_tasks(&self, replication: &Replication) {
        let mut permit = TaskPermit { cell: &self.cell, is_acquired: false };
        while let Some(tasks) = permit.next() {
            let mut outcomes = Vec::new();
            let mut has_delivered = false;
            let mut pause = CatchUpPause::default();
            for task in tasks {
                match task {
                    FetcherTask::Send(fetch) => self.send(replication, &fetch),
                    FetcherTask::Deliver(reply, bytes) => {
                        has_delivered = true;
                        outcomes.extend(self.deliver(replication, &reply, bytes, &mut pause));
                    }
                }
            }
            if has_delivered {
                outcomes.extend(pause.into_changes(replication.clock.mono()));
                self.pause_throttled_partitions(replication, &mut outcomes);
                self.step(replication, FetcherInput::Changed(outcomes), &[]);
            }
        }
    }

    /// Counts the received bytes against the follower throttle if a rate is configured and the partition is in
    /// the topic's list of throttled followers. In-sync replicas count too, because the limit applies to the
    /// total. The bytes of a healing move count against the healing quota instead.
    fn count_throttled(&self, replication: &Replication, reply: &PartitionFetchReply, bytes: usize) {
        let follower_throttle = &replication.throttles.follower;
        if !follower_throttle.is_limited() && !follower_throttle.has_healing_moves() {
            return;
        }
        let Some(view) = replication.view() else { return };
        if let Some(quota) = follower_throttle.healing_quota(reply.partition, view.id()) {
            quota.lock().record(replication.clock.mono(), view.id(), reply);
        } else if follower_throttle.is_limited() && throttle::is_follower_listed(&view, reply.partition) {
            follower_throttle.record(replication.clock.mono(), bytes);
        }
    }

    /// If the healing quota is exhausted, appends changes that pause the healing moves among `changes`.
    fn pause_healing_moves(replication: &Replication, changes: &mut Vec<FetchPartitionChange>) {
        let Some(view) = replication.view() else { return };
        let pauses = changes.iter().map(FetchPartitionChange::partition).filter_map(|partition| {
            let quota = replication.throttles.follower.healing_quota(partition, view.id())?;
            let until = quota.lock().throttled_until(replication.clock.mono(), partition, view.id())?;
            Some(FetchPartitionChange::Throttled { partition, until })
        });
        let pauses: Vec<_> = pauses.collect();
        changes.extend(pauses);
    }

    /// If the follower quota is exhausted, appends changes that pause the throttled partitions that are out of
    /// sync (KIP-73).
    fn pause_throttled_partitions(&self, replication: &Replication, changes: &mut Vec<FetchPartitionChange>) {
        let follower_throttle = &replication.throttles.follower;
        if follower_throttle.has_healing_moves() {
            Self::pause_healing_moves(replication, changes);
        }
        if !follower_throttle.is_limited() {
            return;
        }
        let now = replication.clock.mono();
        let (Err(until), Some(view)) = (follower_throttle.admit(now, 0), replication.view()) else { return };
        let changed: SortedSet<_> = changes.iter().map(FetchPartitionChange::partition).collect();
        let mut followed = SortedSet::new();
        if let Ok(mut state) = self.cell.lock()
            && state.throttled_until <= now
        {
            state.throttled_until = until;
            followed.extend(state.cell.fetcher().followed_partitions());
        }
        followed.extend(&changed);
        for partition in followed {
            if throttle::is_follower_listed(&view, partition)
                && !throttle::is_in_sync(&view, partition, view.id())
                && follower_throttle.healing_quota(partition, view.id()).is_none()
            {
                let until = if changed.contains(&partition) { until + FAIRNESS_DELAY } else { until };
                changes.push(FetchPartitionChange::Throttled { partition, until });
            }
        }
    }

    fn send(&self, replication: &Replication, fetch: &ReplicaFetch) {
        let frame = Frame::new(FrameKind::ReplicaFetch, REPLICATION_VERSION, fetch.encode());
        if replication.peers.send(self.leader, TrafficClass::Bulk, frame).is_err() {
            self.step(replication, FetcherInput::SendFailed, &[]);
            self.wake_if_deadline_earlier();
        }
    }

    /// Validates one partition's part of a fetch reply and delivers it to the local replica. Returns how the
    /// fetcher must continue with that partition, for example at a new position, after a backoff, or not at
    /// all. The result is always `Some`.
    fn deliver(
        &self,
        replication: &Replication,
        reply: &PartitionFetchReply,
        bytes: Option<Option<Bytes>>,
        pause: &mut CatchUpPause,
    ) -> Option<FetchPartitionChange> {
        let partition = reply.partition;
        let Some(replica) = replication.view().and_then(|view| view.partition_table().get(partition)) else {
            return Some(FetchPartitionChange::Unfollow { partition });
        };
        // On a nearly full disk, the remaining space is reserved for writes that are required. An out-of-sync
        // replica drops the records and fetches them again later.
        let is_in_isr =
            || replication.view().is_some_and(|view| throttle::is_in_sync(&view, partition, view.id()));
        if bytes.is_some() && !replica.has_free_space() && !is_in_isr() {
            return Some(FetchPartitionChange::Failed { partition });
        }
        let batches = match validate_batches(reply, bytes) {
            Ok(batches) => batches,
            Err(fault) => {
                self.log_append_error(partition, &fault);
                return Some(FetchPartitionChange::Failed { partition });
            }
        };
        let bytes: usize = batches.iter().map(batch::StampedBatch::size_bytes).sum();
        replication.counters.bytes_in.fetch_add(bytes as u64, Relaxed);
        self.count_throttled(replication, reply, bytes);
        pause.charge(partition, replication.writeback.throttle_time(bytes as u64), is_in_isr);
        let Ok(outcome) = replica.replicate(cell::to_replicated(self.leader, reply, batches)) else {
            return Some(FetchPartitionChange::Unfollow { partition });
        };
        if let ReplicateOutcome::InvalidBatches(fault) = outcome {
            self.log_append_error(partition, &fault);
        }
        Some(outcome.to_partition_change(partition, self.leader))
    }

    fn log_append_error(&self, partition: TopicPartition, fault: &dyn std::fmt::Display) {
        tracing::error!(
            topic_id = %partition.topic_id, partition = partition.partition.0, leader = self.leader.0, %fault,
            "cannot append the batches from the leader; fetching them again"
        );
    }
}

/// Parses and validates the batches of a partition's reply, before any lock is taken. `bytes` is `None` if the
/// reply announces no batches, and `Some(None)` if the announced batches are missing.
fn validate_batches(
    reply: &PartitionFetchReply,
    bytes: Option<Option<Bytes>>,
) -> Result<Vec<StampedBatch>, batch::ReplicatedBatchError> {
    match bytes {
        None => Ok(Vec::new()),
        Some(Some(bytes)) if bytes.len() == reply.outcome.payload_bytes() => {
            batch::parse_replicated_batches(&bytes)
        }
        Some(_) => {
            let reason = "the batches that the reply announces are missing";
            Err(batch::ReplicatedBatchError { position: 0, base_offset: None, reason })
        }
    }
}

/// The permit to run the fetcher's queued tasks. At most one thread holds it at a time.
struct TaskPermit<'a> {
    cell: &'a CellLock<FetcherCellState>,
    is_acquired: bool,
}

impl TaskPermit<'_> {
    /// Returns the fetcher's next queued tasks, after acquiring the exclusive right to run them if this thread
    /// does not hold it yet. Returns `None` if no task is queued, if another thread holds that right, or if the
    /// fetcher has panicked.
    fn next(&mut self) -> Option<VecDeque<FetcherTask<Bytes>>> {
        self.cell.lock().ok()?.cell.take_tasks(&mut self.is_acquired)
    }
}

impl Drop for TaskPermit<'_> {
    /// Releases the right to run the fetcher's tasks if a replica panicked while it handled a reply, so that
    /// the other partitions continue to replicate.
    fn drop(&mut self) {
        if self.is_acquired
            && let Ok(mut state) = self.cell.lock()
        {
            state.cell.stop_draining();
        }
    }
}
