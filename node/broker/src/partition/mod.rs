//! A partition replica on this node: its replica machine, its log and, for internal topics, its coordinators,
//! all under one short lock.
//!
//! Every operation on the partition is a method of [`Partition`]. The method acquires the lock and passes
//! inputs to the cell from [`highwater_core::cell`], which accesses the log inline ([`storage`]). It delivers
//! replies and wake-ups only after it has released the lock. All decisions are made by the cell, not by this
//! module.

mod cut;
mod damage;
mod grown;
mod open;
mod read;
mod replicate;
mod rolled;
pub mod settings;
mod state;
mod storage;
mod tier;
mod transactions;
mod waiter;

pub use grown::Grown;
pub(crate) use grown::Growth;
pub use highwater_core::cell::{FollowChange, IsrProposal};
pub(crate) use open::{OpenError, Opened, Opening};
pub use open::{Snapshot, Tail};
pub(crate) use read::Unlisted;
pub use read::{Fetched, Listed};
pub use replicate::LeaderView;
pub use rolled::Rolled;
pub use tier::Backlog;
pub(crate) use tier::Surroundings;
pub use transactions::TransactionPost;
pub use waiter::{Waiter, Woken};

use crate::peers::Peers;
use crate::runtime::background::Workers;
use crate::runtime::cell::{CellBroken, CellLock};
use crate::runtime::clock::Clock;
use crate::runtime::jobs::Jobs;
use crate::runtime::timers::{Timed, Timers};
use crate::runtime::traffic::{Traffic, TrafficByTopic};
use crate::runtime::turns::Turns;
use crate::storage::disk::{OpId, SpareRoom};
use crate::storage::flusher::{Flush, Flusher};
use crate::storage::integrity::Integrity;
use crate::storage::log::{FlushJob, FlushNote, Log, LogAccess, StartNote};
use crate::tiering::UploadTurns;
use highwater_core::batch::ValidBatch;
use highwater_core::cell::Cell;
use highwater_core::config::{BrokerConfig, TopicConfig};
use highwater_core::coordinator::group::GroupCoordinator;
use highwater_core::coordinator::hosted::records_of;
use highwater_core::coordinator::{Coordinator, CoordinatorShard, Coordinators, Question, Reading};
use highwater_core::ids::{BrokerId, LeaderEpoch, Offset, Token, TopicPartition};
use highwater_core::metadata::{MetadataImage, PartitionState};
use highwater_core::notices::Notices;
use highwater_core::planted;
use highwater_core::replica::{
    Acks, ActiveProducer, EpochEnd, Input, ProduceError, Produced, Replica, Reply,
};
use highwater_core::sync::{Mutex, RwLock};
use highwater_core::time::{Instant, Now, Timestamp};
use highwater_protocol::ErrorCode;
use state::State;
use std::fmt;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use waiter::Deliveries;

/// Receives the events of this node's partitions that concern replication with other brokers. The methods are
/// called while no cell is locked.
pub trait ReplicaWatcher: fmt::Debug + Send + Sync {
    /// Reports that the log of a local replica has failed.
    fn log_failed(&self, partition: TopicPartition);

    /// Reports that a local log has damaged records that another replica still has, so the log must be fetched
    /// again from the leader.
    fn log_damaged(&self, partition: &Arc<Partition>, why: &str);

    /// Reports that a local replica follows a different leader, or that its fetch position has changed.
    fn follows(&self, partition: TopicPartition, change: FollowChange);

    /// Reports that a local leader proposes a new ISR.
    fn propose(&self, partition: TopicPartition, proposal: IsrProposal);
}

/// The node-wide services that all cells of a node share: clocks, timers, workers, peer connections and
/// storage.
#[derive(Debug)]
pub struct Shell {
    /// The node's clocks.
    pub clock: Clock,
    /// The threads or tasks that run background work.
    pub workers: Workers,
    /// The timers on the main runtime.
    pub timers: Arc<Timers>,
    /// The timers of the metadata quorum, heartbeats and registration, which run on the control runtime.
    pub control_timers: Arc<Timers>,
    /// The transport to other nodes.
    pub peers: Arc<Peers>,
    /// Receives the events of local replicas and passes them on to other brokers.
    pub replication: Arc<dyn ReplicaWatcher>,
    /// Routes messages between transaction coordinators and partitions.
    pub transactions: Arc<TransactionPost>,
    /// Syncs the node's logs to disk in groups (group commit).
    pub flusher: Arc<Flusher>,
    /// The queue for jobs that may block.
    pub jobs: Arc<Jobs>,
    /// The worker pool that matches regular expressions from clients.
    pub patterns: Turns,
    /// The worker pool for client reads that must wait for the disk.
    pub reads: Turns,
    /// The partitions that rolled a segment and need a checkpoint from the maintenance worker.
    pub rolled: Rolled,
    /// The partitions whose recovery point the maintenance worker should advance.
    pub grown: Grown,
    /// The object store.
    pub bucket: Arc<crate::tiering::Bucket>,
    /// The partitions whose uploader is waiting to run.
    pub upload_turns: UploadTurns,
    /// Reads records that exist only in the object store.
    pub cold: Arc<crate::tiering::ColdReader>,
    /// The bytes that clients have produced to and fetched from each topic.
    pub traffic: TrafficByTopic,
    /// The node's record of damaged and lost records.
    pub integrity: Integrity,
    /// Limits the rate of log messages about client requests that fail repeatedly.
    pub notices: Mutex<Notices<String>>,
}

impl Shell {
    /// Returns the clock of the metadata quorum, heartbeats and registration.
    pub(crate) fn control_clock(&self) -> &Clock {
        self.control_timers.clock()
    }

    /// Rate-limits log messages about repeatedly failing client requests. If a message about `subject` should
    /// be logged now, returns the number of messages suppressed since the last one; otherwise returns `None`.
    pub(crate) fn notice_is_due(&self, subject: String) -> Option<u64> {
        let mut notices = self.notices.lock();
        notices.are_due(self.clock.mono(), subject)
    }
}

/// A partition replica that this node hosts.
#[derive(Debug)]
pub struct Partition {
    id: TopicPartition,
    topic: Arc<str>,
    shell: Arc<Shell>,
    me: Weak<Partition>,
    /// Tracks the free space of the data directory that holds the log.
    room: Arc<SpareRoom>,
    /// The topic's effective settings, stored outside the cell so that batch validation does not need the
    /// cell's lock.
    config: RwLock<Arc<TopicConfig>>,
    cell: CellLock<State>,
    /// Set once a panic in one of the cell's steps has been reported, so that it is reported only once.
    /// `remove` also sets it, to suppress the report.
    is_break_told: AtomicBool,
    /// The topic's traffic counters, shared with its other replicas on this node.
    traffic: Arc<Traffic>,
}

/// The error code that a partition returns after its cell has panicked or its disk has failed.
const OFFLINE: ErrorCode = ErrorCode::KafkaStorageError;

impl From<CellBroken> for ErrorCode {
    fn from(_: CellBroken) -> Self {
        OFFLINE
    }
}

/// Converts the replica's reply to a produce request into the produce result.
fn produced(reply: Result<Reply, CellBroken>) -> Result<Produced, ProduceError> {
    match reply {
        Ok(Reply::Produced(result)) => result,
        Ok(Reply::RecordsDeleted(_)) => panic!("a produce request got the reply of a deletion"),
        Err(CellBroken) => Err(OFFLINE.into()),
    }
}

impl Partition {
    /// Returns the topic id and partition index.
    pub const fn id(&self) -> TopicPartition {
        self.id
    }

    /// Returns the topic's name.
    pub fn topic(&self) -> &Arc<str> {
        &self.topic
    }

    /// Returns the topic's effective settings.
    pub fn config(&self) -> Arc<TopicConfig> {
        self.config.read().clone()
    }

    /// Returns the counters of the bytes that clients have produced to and fetched from the partition's topic
    /// on this node.
    pub const fn traffic(&self) -> &Arc<Traffic> {
        &self.traffic
    }

    /// Whether the log's data directory has enough free space to accept produced records. Does not acquire the
    /// lock.
    pub fn has_room(&self) -> bool {
        self.room.has_room()
    }

    /// Calls `step` and runs the cell under the lock, then releases the lock and delivers the results.
    fn step<R>(&self, step: impl FnOnce(&mut State, Now) -> R) -> Result<R, CellBroken> {
        self.under_lock(|state, now, deliveries| {
            let result = step(state, now);
            state.run(now, deliveries);
            result
        })
    }

    /// The skeleton of every step: acquires the lock, calls `work`, schedules timers and background work,
    /// releases the lock, and delivers the results. `work` must run the cell itself.
    fn under_lock<R>(
        &self,
        work: impl FnOnce(&mut State, Now, &mut Deliveries) -> R,
    ) -> Result<R, CellBroken> {
        let mut deliveries = Deliveries::default();
        let mut state = self.cell.lock().inspect_err(|_| self.tell_broken())?;
        let result = work(&mut state, self.shell.clock.now(), &mut deliveries);
        deliveries.is_damaged |= state.storage.take_damage();
        self.after(&mut state);
        drop(state);
        self.deliver(deliveries);
        Ok(result)
    }

    /// Submits a request to the replica and returns the reply if the same step produces it. Otherwise creates
    /// and registers a waiter, and returns `None`.
    fn request(
        &self,
        hand_in: impl FnOnce(&mut Cell<Waiter, ()>, Now, Token),
        waiter: impl FnOnce() -> Waiter,
    ) -> Option<Result<Reply, CellBroken>> {
        let reply = self.under_lock(|state, now, deliveries| {
            let token = state.cell.token();
            hand_in(&mut state.cell, now, token);
            state.run(now, deliveries);
            let reply = deliveries.take_direct(token);
            if reply.is_none() {
                state.cell.wait(token, waiter());
            }
            reply
        });
        reply.transpose()
    }

    /// Reports that a step has panicked, which leaves the partition offline. The first call logs the error and
    /// reports the log as failed to the controller.
    fn tell_broken(&self) {
        if !self.is_break_told.swap(true, Ordering::Relaxed) {
            let (topic, partition) = (&self.topic, self.id.partition.0);
            tracing::error!(%topic, partition, error = %CellBroken, "the partition is offline");
            self.shell.replication.log_failed(self.id);
        }
    }

    /// Delivers the replies, wake-ups and replication events of a step. Must be called without the lock.
    fn deliver(&self, deliveries: Deliveries) {
        if deliveries.is_damaged
            && let Some(me) = self.me.upgrade()
        {
            self.shell.replication.log_damaged(&me, &self.damage_told());
        }
        if deliveries.has_failed {
            self.shell.replication.log_failed(self.id);
        }
        if let Some(change) = deliveries.following {
            self.shell.replication.follows(self.id, change);
        }
        if let Some(proposal) = deliveries.isr {
            self.shell.replication.propose(self.id, proposal);
        }
        for delivery in deliveries.ready {
            waiter::deliver(delivery, self);
        }
    }

    /// Schedules the work that a step has requested: arms the timer, enqueues the partition for the flusher,
    /// the maintenance worker and the uploader, starts a coordinator load, and waits for a pending append.
    fn after(&self, state: &mut State) {
        if let Some(at) = state.cell.deadline_to_arm() {
            let me: Weak<dyn Timed> = self.me.clone();
            self.shell.timers.arm(at, me);
        }
        if state.storage.take_flush_request()
            && let Some(me) = self.me.upgrade()
        {
            self.shell.flusher.request(me);
        }
        if state.storage.take_start_request()
            && let Some(me) = self.me.upgrade()
        {
            self.shell.flusher.keep_start(me);
        }
        if state.storage.take_roll() {
            self.shell.rolled.push(self.me.clone());
        }
        if state.storage.take_growth(self.shell.grown.bytes_min()) {
            self.shell.grown.push(self.me.clone());
        }
        if state.storage.tier.take_request(state.cell.replica(), || self.shell.upload_turns.has_store()) {
            self.shell.upload_turns.list(self.me.clone());
        }
        if let Some(reading) = state.cell.coordinators_mut().begin_reading()
            && let Some(me) = self.me.upgrade()
        {
            self.shell.jobs.submit(move || me.load(reading));
        }
        if state.cell.is_damaged() && !state.storage.log.is_deleted() {
            self.gives_way(&mut state.storage.log);
        }
        if let Some(lost) = state.take_lost() {
            self.shell.integrity.lost_are(self.id, lost);
        }
        if let Some(id) = state.storage.take_owed()
            && let Some(me) = self.me.upgrade()
        {
            self.shell.flusher.expect(id, me);
        }
    }

    /// Makes the replica leader or follower as the metadata in `state` prescribe, or applies a change of its
    /// ISR.
    pub fn take_role(
        &self,
        broker: BrokerId,
        state: &PartitionState,
        image: &MetadataImage,
    ) -> Result<(), CellBroken> {
        let inactive = || image.inactive_replicas(self.id, state);
        self.step(|cell, now| {
            cell.cell.take_role(now, broker, state, inactive);
            cell.storage.tier.wake();
        })
    }

    /// Applies new topic and broker settings to the log, the replica and the coordinators.
    pub fn configure(&self, config: Arc<TopicConfig>, broker: &BrokerConfig) -> Result<(), CellBroken> {
        *self.config.write() = config.clone();
        self.step(|state, now| {
            state.storage.log.reconfigure(crate::partition::settings::log_config(&config, broker, self.id));
            let settings = crate::partition::settings::replica_settings(&config, broker);
            state.cell.input(now, Input::Configure(settings));
            let of_coordinators = || crate::partition::settings::coordinator_config(broker, &config);
            state.cell.coordinators_mut().follow_retention(of_coordinators);
            state.storage.tier.wake();
        })
    }

    /// Appends a batch. Returns the result if it is available immediately. Otherwise returns `None`, and the
    /// waiter that `waiter` creates receives the result later, exactly once.
    pub fn produce(
        &self,
        batch: ValidBatch,
        acks: Acks,
        waiter: impl FnOnce() -> Waiter,
    ) -> Option<Result<Produced, ProduceError>> {
        let input = |token| Input::Produce { token, batch, acks, leader_epoch: None };
        self.append(|cell, now, token| cell.input(now, input(token)), waiter)
    }

    /// Like [`Partition::produce`], but appends several batches to the log in one write. `waiter` is called
    /// with the index in `batches` of each batch whose result is not available yet.
    pub(crate) fn produce_together(
        &self,
        batches: Vec<(ValidBatch, Acks)>,
        mut waiter: impl FnMut(usize) -> Waiter,
    ) -> Vec<Option<Result<Produced, ProduceError>>> {
        let count = batches.len();
        let replies = self.under_lock(|state, now, deliveries| {
            let mut tokens = Vec::with_capacity(count);
            for (batch, acks) in batches {
                let token = state.cell.token();
                state.cell.input(now, Input::Produce { token, batch, acks, leader_epoch: None });
                tokens.push(token);
            }
            state.run(now, deliveries);
            let reply_or_wait = |(index, token)| {
                let reply = deliveries.take_direct(token);
                if reply.is_none() {
                    state.cell.wait(token, waiter(index));
                }
                reply.map(|reply| produced(Ok(reply)))
            };
            tokens.into_iter().enumerate().map(reply_or_wait).collect()
        });
        replies.unwrap_or_else(|broken| vec![Some(produced(Err(broken))); count])
    }

    /// Submits a request to the replica whose reply is a produce result. Returns `None` if the waiter will
    /// receive the result later.
    fn append(
        &self,
        hand_in: impl FnOnce(&mut Cell<Waiter, ()>, Now, Token),
        waiter: impl FnOnce() -> Waiter,
    ) -> Option<Result<Produced, ProduceError>> {
        self.request(hand_in, waiter).map(produced)
    }

    /// Deletes the records before the offset `before`, or all records for −1 (KIP-107). The result is returned
    /// or passed to the waiter as in [`Partition::produce`].
    pub fn delete_records(
        &self,
        before: Offset,
        waiter: impl FnOnce() -> Waiter,
    ) -> Option<Result<Offset, ErrorCode>> {
        let input = |token| Input::DeleteRecords { token, before };
        self.request(|cell, now, token| cell.input(now, input(token)), waiter).map(|reply| match reply {
            Ok(Reply::RecordsDeleted(result)) => result,
            Ok(Reply::Produced(_)) => panic!("a deletion got the reply of a produce request"),
            Err(CellBroken) => Err(OFFLINE),
        })
    }

    /// Returns the end offset of the `requested` leader epoch, for OffsetForLeaderEpoch (KIP-320).
    pub(crate) fn epoch_end(
        &self,
        asked: LeaderEpoch,
        current: Option<LeaderEpoch>,
    ) -> Result<EpochEnd, ErrorCode> {
        self.cell.lock()?.cell.replica().epoch_end(asked, current)
    }

    /// Returns the partition's active producers, for DescribeProducers (KIP-664).
    pub(crate) fn active_producers(&self) -> Result<Vec<ActiveProducer>, ErrorCode> {
        self.cell.lock()?.cell.replica().active_producers()
    }

    /// Returns the size of the log on disk.
    pub fn size_bytes(&self) -> Result<u64, ErrorCode> {
        Ok(self.cell.lock()?.storage.log.size_bytes())
    }

    /// Returns the high watermark and the log start offset.
    pub fn watermarks(&self) -> Result<(Offset, Offset), ErrorCode> {
        let state = self.cell.lock()?;
        Ok((state.cell.replica().high_watermark(), state.cell.replica().log_start()))
    }

    /// Advances the log start offset as far as retention allows. Returns whether the offset advanced.
    pub fn retain(&self, now: Timestamp) -> Result<bool, CellBroken> {
        self.step(|state, step_now| {
            let before = state.cell.replica().log_start();
            if before < state.cell.replica().local_start() {
                // The oldest records are in the object store, and the uploader must expire those first.
                return false;
            }
            let cut = state.storage.log.retention_cut(state.cell.replica().high_watermark(), now);
            if let Some(log_start) = cut {
                state.cell.input(step_now, Input::Retain { log_start });
            }
            state.cell.replica().log_start() > before
        })
    }

    /// Calls `use_log` with the log under the cell's lock. Intended for maintenance that changes no records.
    pub(crate) fn with_log<R>(&self, use_log: impl FnOnce(&mut Log) -> R) -> Result<R, CellBroken> {
        let mut state = self.cell.lock()?;
        Ok(use_log(&mut state.storage.log))
    }

    /// Calls a closure with the replica and the log under the cell's lock. Intended for maintenance that
    /// changes no records.
    pub(crate) fn with_machines<R>(
        &self,
        use_both: impl FnOnce(&Replica, &mut Log) -> R,
    ) -> Result<R, CellBroken> {
        let mut state = self.cell.lock()?;
        let State { cell, storage, .. } = &mut *state;
        Ok(use_both(cell.replica(), &mut storage.log))
    }

    /// Builds a checkpoint of the producer state and leader epochs at the log end offset. Returns `None` while
    /// an append is in flight, or if the checkpoint cannot be built.
    pub fn snapshot(&self) -> Result<Option<Snapshot>, CellBroken> {
        Ok(self.cell.lock()?.snapshot())
    }

    /// Returns whether the log end offset has changed since the last call, in which case a new checkpoint is
    /// worth writing.
    pub(crate) fn take_snapshot_due(&self) -> bool {
        let Ok(mut state) = self.cell.lock() else { return false };
        state.take_snapshot_due()
    }

    /// Takes the replica out of service. All waiters receive an error.
    pub(crate) fn resign(&self) {
        let _ = self.step(|state, now| state.cell.resign(now));
    }

    /// Removes the replica permanently, because its topic was deleted or the replica was reassigned. A new
    /// replica may later have the same id, so late failures of this replica, such as those of pending disk
    /// operations, must not be reported against it.
    pub fn remove(&self) {
        self.is_break_told.store(true, Ordering::Relaxed);
        let _ = self.step(|state, now| {
            state.cell.resign(now);
            state.cell.input(now, Input::Delete);
        });
        self.forget_cold();
    }

    /// Sends a request to a coordinator that this partition hosts. `on_reply` receives the reply exactly once,
    /// immediately or later.
    pub fn ask<Q: Question>(&self, question: Q, then: impl FnOnce(Q::Answer) + Send + 'static) {
        self.coordinate::<Q::Coordinator>(question.into_request(), |reply| then(Q::answer(reply)));
    }

    /// Like [`Partition::request_coordinator`], but takes the coordinator's general request type, for example a
    /// request that another broker sent.
    pub(crate) fn coordinate<C: Coordinator>(
        &self,
        request: C::Request,
        then: impl FnOnce(C::Reply) + Send + 'static,
    ) {
        let mut asked = Some((request, then));
        // If the cell has panicked, the closure does not run and the request stays in `pending`.
        let _ = self.step(|state, now| {
            let Some((request, then)) = asked.take() else { return };
            state.cell.coordinators_mut().request::<C>(now, request, |(), reply| then(reply));
        });
        if let Some((request, then)) = asked {
            then(C::refuse(request, ErrorCode::NotCoordinator));
        }
    }

    /// Replays the log into the coordinators that this partition hosts. Blocks on disk reads.
    pub fn load(&self, reading: Reading) {
        if let Err(error) = self.read_for_load(reading) {
            tracing::error!(topic = %self.topic, partition = self.id.partition.0, %error, "loading the coordinators from the log failed");
            let _ = self.step(|state, now| state.cell.coordinators_mut().load_failed(now, reading));
        }
    }

    fn read_for_load(&self, reading: Reading) -> Result<(), Box<dyn std::error::Error>> {
        let (mut at, end) = self.with_log(|log| (log.log_start(), log.end()))?;
        while at < end {
            let Some(plan) = self.plan_load(&mut at, end)? else { continue };
            let (records, next) = records_of(&plan.read()?, at)?;
            if next <= at {
                // A coordinator that served from a partly loaded log would tell consumers that they have no
                // committed offsets (OF-04).
                return Err(format!("nothing can be read at offset {at}, before the end {end}").into());
            }
            at = planted!(LoadTakesEveryStep, end, next);
            self.step(|state, now| state.cell.coordinators_mut().load(now, reading, records))?;
        }
        self.step(|state, now| state.cell.coordinators_mut().load_finished(now, reading, end))?;
        Ok(())
    }

    /// Calls `read` with the replica and the log under the lock, for example for oracles that compare them
    /// (O15, O40).
    pub fn inspect<R>(&self, look: impl FnOnce(&Replica, &Log) -> R) -> Result<R, CellBroken> {
        let state = self.cell.lock()?;
        Ok(look(state.cell.replica(), &state.storage.log))
    }

    /// Calls `read` with the partition's group coordinator and its log. Returns `None` if the partition hosts
    /// no group coordinator.
    pub fn inspect_coordinator<R>(
        &self,
        look: impl FnOnce(&CoordinatorShard<GroupCoordinator>, &Log) -> R,
    ) -> Option<R> {
        let state = self.cell.lock().ok()?;
        state.cell.coordinators().get::<GroupCoordinator>().map(|shard| look(shard, &state.storage.log))
    }

    /// Calls `read` with the coordinators that this partition hosts and their log (O24).
    pub fn inspect_coordinators<R>(
        &self,
        look: impl FnOnce(&Coordinators<()>, &Log) -> R,
    ) -> Result<R, CellBroken> {
        let state = self.cell.lock()?;
        Ok(look(state.cell.coordinators(), &state.storage.log))
    }

    /// Returns the number of waiters for a reply, and the number of watches for new records. Watches belong to
    /// fetches and to follower sessions; a follower's session always has one (O43).
    pub fn waiting(&self) -> (usize, usize) {
        self.cell.lock().map_or((0, 0), |state| state.waiting())
    }
}

impl LogAccess for Partition {
    fn look<R>(&self, look: impl FnOnce(&Log) -> R) -> Option<R> {
        self.inspect(|_, log| look(log)).ok()
    }
}

impl Timed for Partition {
    fn due(&self, at: Instant) {
        // A cell that has panicked has no deadlines.
        let _ = self.step(|state, now| state.cell.due(now, self.shell.clock.ageing_time(), at));
    }
}

impl Flush for Partition {
    fn flush_job(&self) -> Option<FlushJob> {
        let mut state = self.cell.lock().ok()?;
        state.storage.flush_begins()
    }

    fn flushed(&self, note: &FlushNote, result: io::Result<()>) {
        let _ = self.step(|state, now| state.flushed(now, note, result));
    }

    fn start_note(&self) -> Option<StartNote> {
        self.cell.lock().ok().map(|mut state| state.storage.start_note())
    }

    fn start_kept(&self, note: &StartNote) {
        let _ = self.step(|state, now| state.start_kept(now, note));
    }

    fn appended(&self, id: OpId, result: io::Result<()>) {
        let _ = self.step(|state, now| state.appended(now, id, result));
    }
}
