//! A fetcher's cell: the [`Fetcher`] of one leader, its task, and the delivery of what the leader answers.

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

/// How much longer than its longest wait a leader may take to reply, before the session is opened anew. A pause of the
/// leader's process must not be taken for its end too lightly: a new session names every partition.
const RESPONSE_SLACK: Duration = Duration::from_secs(3);

/// How much later than the others a throttled partition is asked for that was just given something: all have their turn.
const FED_PAUSE: Duration = Duration::from_millis(5);

struct Inner {
    cell: cell::FetcherCell<Bytes>,
    /// Until when the task sleeps.
    sleeps_until: Option<Instant>,
    /// Until when every throttled partition rests.
    throttled_until: Instant,
}

/// All that is copied from one leader.
pub(super) struct FetcherCell {
    hub: Weak<Replication>,
    leader: BrokerId,
    cell: CellLock<Inner>,
    /// What other cells told since the task last ran: many changes make one fetch.
    told: Mutex<Vec<PartitionChange>>,
    bell: Notify,
}

/// How long a follower waits for its leader's answer, and after a failure.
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

    /// How many partitions are followed here.
    pub(super) fn partitions(&self) -> usize {
        self.cell.lock().map_or(0, |inner| inner.cell.fetcher().partitions())
    }

    /// Takes note of a change; the task hands it in.
    pub(super) fn tell(&self, change: PartitionChange) {
        self.told.lock().push(change);
        self.bell.notify_one();
    }

    /// The broker's registration may be another.
    pub(super) fn registered(&self) {
        let Some(hub) = self.hub.upgrade() else { return };
        let Some(view) = hub.view() else { return };
        self.input(&hub, FetcherInput::Registered(view.broker_epoch()));
        self.wake_early();
    }

    /// The throttle is another.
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

    /// Hands changes and deadlines in, as long as the node runs.
    pub(super) async fn run(&self) {
        loop {
            let Some(hub) = self.hub.upgrade() else { return };
            let next = self.turn(&hub);
            let clock = hub.clock.clone();
            drop(hub);
            clock.before(next, self.bell.notified()).await;
        }
    }

    /// Hands in what was told and what time has brought; the next deadline.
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

    /// Wakes the task if a deadline has become earlier than it knows.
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

    /// Hands an input in, with the batches that belong to it. What the machine asks for then is noted in the same step, so
    /// that whoever carries it out has them, too.
    fn hand_in(&self, hub: &Replication, input: FetcherInput, payload: &[Bytes]) {
        if let Ok(mut inner) = self.cell.lock() {
            inner.cell.input(hub.clock.now(), input, payload);
        }
    }

    /// Takes a reply of the leader, on its connection's task.
    pub(super) fn received(&self, frame: &Frame) {
        let Some(hub) = self.hub.upgrade() else { return };
        let Ok(reply) = ReplicaFetchReply::decode(frame.version, &frame.header) else {
            tracing::warn!(
                leader = self.leader.0,
                "a leader's reply cannot be read; is it of a newer release?"
            );
            return;
        };
        self.hand_in(&hub, FetcherInput::Reply(reply), &frame.payload);
        self.carry_out(&hub);
        self.wake_early();
    }

    /// Sends and delivers until nothing is left to do, or leaves it to the thread that is at it. No lock is held while
    /// partitions step.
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

    /// Counts what a throttled partition was given, in sync or not: the sum is to keep to the limit.
    fn count_throttled(&self, hub: &Replication, partition: TopicPartition, bytes: usize) {
        if hub.throttles.following.is_limited()
            && hub.view().is_some_and(|view| throttle::is_follower_listed(&view, partition))
        {
            hub.throttles.following.record(hub.clock.mono(), bytes);
        }
    }

    /// Lets throttled partitions that are out of sync rest once the quota is used up (KIP-73).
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

    /// Hands an answer to its partition; what the fetcher is to know of it.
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
        // Records would use up the room that is kept for those that must be written. They are asked for again.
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
            "what the leader sent cannot be appended; it is asked for again"
        );
    }
}

/// The batches of an answer, checked before any lock is taken.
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

/// The right to carry tasks out, which one thread has at a time.
struct TaskPermit<'a> {
    cell: &'a CellLock<Inner>,
    is_mine: bool,
}

impl TaskPermit<'_> {
    /// What is to be done next; none if nothing is, or if it is another thread's turn.
    fn next(&mut self) -> Option<VecDeque<FetcherTask<Bytes>>> {
        self.cell.lock().ok()?.cell.take_tasks(&mut self.is_mine)
    }
}

impl Drop for TaskPermit<'_> {
    /// A partition's step has panicked: the others go on.
    fn drop(&mut self) {
        if self.is_mine
            && let Ok(mut inner) = self.cell.lock()
        {
            inner.cell.end_turn();
        }
    }
}
