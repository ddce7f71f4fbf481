//! The follower side of replication: the cell and task that run one leader's [`Fetcher`] and deliver its
//! replies to the partitions.

use super::Replication;
use super::throttle;
use crate::runtime::cell::CellLock;
use crate::view::View;
use bytes::Bytes;
use highwater_core::batch::{self, StampedBatch};
use highwater_core::cell::{self, Delivered, FetcherTask};
use highwater_core::config::BrokerConfig;
use highwater_core::ids::{BrokerId, TopicPartition};
use highwater_core::machine::Machine;
use highwater_core::replica::{
    Fetcher, FetcherConfig, FetcherInput, PartitionAnswer, PartitionChange, REPLICATION_VERSION,
    ReplicaFetch, ReplicaFetchReply,
};
use highwater_core::sorted::SortedSet;
use highwater_core::sync::Mutex;
use highwater_core::time::Instant;
use highwater_core::time::from_millis;
use highwater_core::transport::{Class, Frame, FrameKind, LinkEvent};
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
const FED_PAUSE: Duration = Duration::from_millis(5);

/// The state under a [`FetcherCell`]'s lock.
struct Inner {
    cell: cell::FetcherCell<Bytes>,
    /// The deadline at which the fetcher's task wakes up, or `None` if it sleeps until notified.
    sleeps_until: Option<Instant>,
    /// The instant until which all throttled partitions are paused.
    throttled_until: Instant,
}

/// Fetches all partitions that this broker replicates from one leader.
pub(super) struct FetcherCell {
    hub: Weak<Replication>,
    leader: BrokerId,
    cell: CellLock<Inner>,
    /// The changes that other cells have reported since the task last ran. They are batched, so many changes
    /// cause one fetch.
    told: Mutex<Vec<PartitionChange>>,
    bell: Notify,
}

/// Derives a fetcher's reply timeout and maximum retry backoff from the broker configuration.
pub fn fetcher_config(settings: &BrokerConfig) -> FetcherConfig {
    FetcherConfig {
        response_max: from_millis(settings.replica_fetch_wait_ms_max) + RESPONSE_SLACK,
        backoff_max: from_millis(settings.replica_fetch_backoff_ms),
    }
}

impl FetcherCell {
    pub(super) fn new(hub: Weak<Replication>, leader: BrokerId, view: &View) -> Arc<Self> {
        let machine = Fetcher::new(fetcher_config(&view.broker_config()), view.broker_epoch(), 0);
        let cell = cell::FetcherCell::new(machine);
        let inner = Inner { cell, sleeps_until: None, throttled_until: Instant::ZERO };
        Arc::new(Self {
            hub,
            leader,
            cell: CellLock::new(inner),
            told: Mutex::default(),
            bell: Notify::new(),
        })
    }

    /// Returns the number of partitions that this fetcher replicates.
    pub(super) fn partitions(&self) -> usize {
        self.cell.lock().map_or(0, |inner| inner.cell.fetcher().partitions())
    }

    /// Queues a change and wakes the fetcher's task, which passes it to the machine.
    pub(super) fn tell(&self, change: PartitionChange) {
        self.told.lock().push(change);
        self.bell.notify_one();
    }

    /// Passes the current broker epoch to the machine, after this broker has registered again or was unfenced.
    pub(super) fn registered(&self) {
        let Some(hub) = self.hub.upgrade() else { return };
        let Some(view) = hub.view() else { return };
        self.input(&hub, FetcherInput::Registered(view.broker_epoch()));
        self.wake_early();
    }

    /// Resumes the throttled partitions after the throttle's configuration has changed.
    pub(super) fn resume(&self) {
        let Some(hub) = self.hub.upgrade() else { return };
        if let Ok(mut inner) = self.cell.lock() {
            inner.throttled_until = Instant::ZERO;
        }
        self.input(&hub, FetcherInput::Resume);
        self.wake_early();
    }

    pub(super) fn link(&self, link: LinkEvent) {
        let Some(hub) = self.hub.upgrade() else { return };
        match link {
            LinkEvent::Up => self.input(&hub, FetcherInput::LinkUp),
            LinkEvent::Reset => self.input(&hub, FetcherInput::LinkReset),
            LinkEvent::Refused => {}
        }
        self.wake_early();
    }

    /// Runs the fetcher's task, which processes queued changes and timeouts until the node stops.
    pub(super) async fn run(&self) {
        loop {
            let Some(hub) = self.hub.upgrade() else { return };
            let next = self.turn(&hub);
            let clock = hub.clock.clone();
            drop(hub);
            clock.before(next, self.bell.notified()).await;
        }
    }

    /// Passes the queued changes and any expired timeout to the machine. Returns the next deadline.
    fn turn(&self, hub: &Replication) -> Option<Instant> {
        let mut told = std::mem::take(&mut *self.told.lock());
        self.throttle(hub, &mut told);
        if !told.is_empty() {
            self.input(hub, FetcherInput::Changed(told));
        }
        let now = hub.clock.now();
        let is_due = {
            let mut inner = self.cell.lock().ok()?;
            inner.cell.due(now)
        };
        if is_due {
            self.carry_out(hub);
        }
        let mut inner = self.cell.lock().ok()?;
        inner.sleeps_until = inner.cell.fetcher().next_timeout();
        inner.sleeps_until
    }

    /// Wakes the task if the machine's next deadline is earlier than the one that the task sleeps until.
    fn wake_early(&self) {
        let Ok(inner) = self.cell.lock() else { return };
        if let Some(next) = inner.cell.fetcher().next_timeout()
            && inner.sleeps_until.is_none_or(|at| next < at)
        {
            self.bell.notify_one();
        }
    }

    fn input(&self, hub: &Replication, input: FetcherInput) {
        self.hand_in(hub, input, &[]);
        self.carry_out(hub);
    }

    /// Passes an input and its batches to the machine. The resulting tasks are queued under the same lock,
    /// together with the batches, so that any thread can run them.
    fn hand_in(&self, hub: &Replication, input: FetcherInput, payload: &[Bytes]) {
        if let Ok(mut inner) = self.cell.lock() {
            inner.cell.input(hub.clock.now(), input, payload);
        }
    }

    /// Handles a fetch reply from the leader. Runs on the task of the leader's connection.
    pub(super) fn received(&self, frame: &Frame) {
        let Some(hub) = self.hub.upgrade() else { return };
        let Ok(reply) = ReplicaFetchReply::decode(frame.version, &frame.header) else {
            tracing::warn!(
                leader = self.leader.0,
                "cannot decode a leader's reply; does the leader run a newer release?"
            );
            return;
        };
        self.hand_in(&hub, FetcherInput::Reply(reply), &frame.payload);
        self.carry_out(&hub);
        self.wake_early();
    }

    /// Runs the queued tasks (sending fetches, delivering replies) until none remain. Returns at once if
    /// another thread is already running them. The fetcher's lock is not held while a partition steps.
    fn carry_out(&self, hub: &Replication) {
        let mut turn = TaskPermit { cell: &self.cell, is_mine: false };
        while let Some(tasks) = turn.next() {
            let mut outcomes = Vec::new();
            let mut has_delivered = false;
            for task in tasks {
                match task {
                    FetcherTask::Send(fetch) => self.send(hub, &fetch),
                    FetcherTask::Deliver(answer, bytes) => {
                        has_delivered = true;
                        outcomes.extend(self.deliver(hub, &answer, bytes));
                    }
                }
            }
            if has_delivered {
                self.throttle(hub, &mut outcomes);
                self.hand_in(hub, FetcherInput::Changed(outcomes), &[]);
            }
        }
    }

    /// Counts the received bytes against the follower throttle if the partition is in the throttled list.
    /// In-sync replicas count too, because the limit applies to the total.
    fn count_throttled(&self, hub: &Replication, partition: TopicPartition, bytes: usize) {
        if hub.throttles.following.is_limited()
            && hub.view().is_some_and(|view| throttle::is_follower_listed(&view, partition))
        {
            hub.throttles.following.record(hub.clock.mono(), bytes);
        }
    }

    /// If the follower quota is exhausted, appends changes that pause the throttled partitions that are out of
    /// sync (KIP-73).
    fn throttle(&self, hub: &Replication, changes: &mut Vec<PartitionChange>) {
        let following = &hub.throttles.following;
        if !following.is_limited() {
            return;
        }
        let now = hub.clock.mono();
        let (Err(until), Some(view)) = (following.admit(now, 0), hub.view()) else { return };
        let changed: SortedSet<_> = changes.iter().map(PartitionChange::partition).collect();
        let mut followed = SortedSet::new();
        if let Ok(mut inner) = self.cell.lock()
            && inner.throttled_until <= now
        {
            inner.throttled_until = until;
            followed.extend(inner.cell.fetcher().followed());
        }
        followed.extend(&changed);
        for partition in followed {
            if throttle::is_follower_listed(&view, partition)
                && !throttle::is_in_sync(&view, partition, view.id())
            {
                let until = if changed.contains(&partition) { until + FED_PAUSE } else { until };
                changes.push(PartitionChange::Throttled { partition, until });
            }
        }
    }

    fn send(&self, hub: &Replication, fetch: &ReplicaFetch) {
        let frame = Frame::new(FrameKind::ReplicaFetch, REPLICATION_VERSION, fetch.encode());
        if hub.peers.send(self.leader, Class::Bulk, frame).is_err() {
            self.hand_in(hub, FetcherInput::SendFailed, &[]);
            self.wake_early();
        }
    }

    /// Delivers one partition's reply to its local replica. Returns the resulting change for the fetcher
    /// machine.
    fn deliver(
        &self,
        hub: &Replication,
        answer: &PartitionAnswer,
        bytes: Option<Option<Bytes>>,
    ) -> Option<PartitionChange> {
        let partition = answer.partition;
        let Some(replica) = hub.view().and_then(|view| view.partition_table().get(partition)) else {
            return Some(PartitionChange::Unfollow { partition });
        };
        // On a nearly full disk, the remaining space is reserved for writes that are required. An out-of-sync
        // replica drops the records and fetches them again later.
        let is_needed = || hub.view().is_some_and(|view| throttle::is_in_sync(&view, partition, view.id()));
        if bytes.is_some() && !replica.has_room() && !is_needed() {
            return Some(PartitionChange::Failed { partition });
        }
        let batches = match batches_of(answer, bytes) {
            Ok(batches) => batches,
            Err(fault) => {
                self.tell_fault(partition, &fault);
                return Some(PartitionChange::Failed { partition });
            }
        };
        let bytes: usize = batches.iter().map(batch::StampedBatch::size_bytes).sum();
        hub.counters.bytes_in.fetch_add(bytes as u64, Relaxed);
        self.count_throttled(hub, partition, bytes);
        let Ok(delivered) = replica.replicate(cell::replicated(self.leader, answer, batches)) else {
            return Some(PartitionChange::Unfollow { partition });
        };
        if let Delivered::Misfit(fault) = delivered {
            self.tell_fault(partition, &fault);
        }
        Some(delivered.change(partition, self.leader))
    }

    fn tell_fault(&self, partition: TopicPartition, fault: &dyn std::fmt::Display) {
        tracing::error!(
            topic_id = %partition.topic_id, partition = partition.partition.0, leader = self.leader.0, %fault,
            "cannot append the batches from the leader; fetching them again"
        );
    }
}

/// Parses and validates the batches of a partition's reply, before any lock is taken. `bytes` is `None` if the
/// reply announces no batches, and `Some(None)` if the announced batches are missing.
fn batches_of(
    answer: &PartitionAnswer,
    bytes: Option<Option<Bytes>>,
) -> Result<Vec<StampedBatch>, batch::ReplicatedError> {
    match bytes {
        None => Ok(Vec::new()),
        Some(Some(bytes)) if bytes.len() == answer.outcome.payload_bytes() => batch::replicated(&bytes),
        Some(_) => {
            let fault = "the batches that the reply promises are not there";
            Err(batch::ReplicatedError { base_offset: None, fault })
        }
    }
}

/// The permit to run the fetcher's queued tasks. At most one thread holds it at a time.
struct TaskPermit<'a> {
    cell: &'a CellLock<Inner>,
    is_mine: bool,
}

impl TaskPermit<'_> {
    /// Acquires the permit if needed and returns the next tasks. Returns `None` if there are none, or if
    /// another thread holds the permit.
    fn next(&mut self) -> Option<VecDeque<FetcherTask<Bytes>>> {
        self.cell.lock().ok()?.cell.take_tasks(&mut self.is_mine)
    }
}

impl Drop for TaskPermit<'_> {
    /// Releases the permit if a partition's step panicked, so that the other partitions continue to replicate.
    fn drop(&mut self) {
        if self.is_mine
            && let Ok(mut inner) = self.cell.lock()
        {
            inner.cell.end_turn();
        }
    }
}
