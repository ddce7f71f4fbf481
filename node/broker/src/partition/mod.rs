//! A partition replica on this node: its replica state machine, its log and, for internal topics, its
//! coordinators, all under one short lock.
//!
//! Every operation on the partition is a method of [`Partition`]. The method acquires the lock and passes
//! inputs to the cell from [`highwater_core::cell`], which combines the replica and the coordinators and
//! accesses the log inline ([`storage`]). The method delivers replies and wake-ups only after it has released
//! the lock. The cell makes all decisions, not this module.

pub(crate) mod awaited_offsets;
pub mod checkpoints;
mod cold_reader;
mod cold_responses;
mod damage;
mod grown;
mod open;
mod read;
mod recheck;
mod replay;
mod replicate;
mod rolled;
pub mod settings;
mod state;
mod storage;
mod tier;
mod transactions;
mod truncation;
mod upload_queue;
mod waiter;

pub use cold_reader::ColdReader;
pub use grown::GrownPartitions;
pub(crate) use grown::LogGrowth;
pub use highwater_core::cell::{FollowChange, IsrProposal};
pub use open::{BatchFingerprint, ReplicaCheckpoint};
pub(crate) use open::{OpenedPartition, PartitionOpenError, PartitionOpener};
pub(crate) use read::ListOffsetError;
pub use read::{ListOffsetResult, PlannedFetch};
pub use recheck::RecheckWorker;
pub use replicate::ReplicationStats;
pub use rolled::RolledPartitions;
pub use tier::UploadBacklog;
pub(crate) use tier::UploaderEnvironment;
pub(crate) use transactions::PartitionLocator;
pub use transactions::TransactionRouter;
pub use upload_queue::UploadQueue;
pub use waiter::{PartitionWaiter, WakeTarget};

use crate::peers::Peers;
use crate::runtime::background::Workers;
use crate::runtime::cell::{CellLock, CellPoisoned};
use crate::runtime::clock::Clock;
use crate::runtime::jobs::JobQueue;
use crate::runtime::time_slicing::TimeSlicedPool;
use crate::runtime::timers::{DeadlineHandler, Timers};
use crate::runtime::traffic::{TopicTraffic, TrafficByTopic};
use crate::storage::disk::{OpId, SpareSpace};
use crate::storage::flusher::{FlushableLog, Flusher};
use crate::storage::integrity::IntegrityStats;
use crate::storage::log::{FileRegion, FlushJob, FlushTicket, JournaledLog, Log, LogAccess, LogStartTicket};
use highwater_core::batch::ValidBatch;
use highwater_core::batch::complete_batches;
use highwater_core::cell::PartitionCell;
use highwater_core::config::{BrokerConfig, TopicConfig};
use highwater_core::coordinator::group::GroupCoordinator;
use highwater_core::coordinator::hosted::decode_log_entries;
use highwater_core::coordinator::internal_topics::OFFSETS_TOPIC;
use highwater_core::coordinator::lost_markers::LoadingTransactions;
use highwater_core::coordinator::{
    Coordinator, CoordinatorRequest, CoordinatorShard, Coordinators, LogLoadId,
};
use highwater_core::ids::{BrokerId, LeaderEpoch, Offset, Token, TopicPartition};
use highwater_core::log_limiter::LogRateLimiter;
use highwater_core::metadata::{MetadataImage, PartitionState};
use highwater_core::planted;
use highwater_core::replica::{
    Acks, ActiveProducer, EpochEnd, ProduceError, ProduceResult, Replica, ReplicaInput, ReplicaReply,
};
use highwater_core::time::{Instant, Now, Timestamp};
use highwater_protocol::ErrorCode;
use parking_lot::{Mutex, RwLock};
use state::LockedPartitionState;
use std::fmt;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use waiter::PartitionDeliveries;

/// Receives the events of this node's partitions that concern replication with other brokers. The methods are
/// called while no partition's lock is held.
pub trait ReplicaWatcher: fmt::Debug + Send + Sync {
    /// Reports that the log of a local replica has failed.
    fn log_failed(&self, partition: TopicPartition);

    /// Reports that a local log has damaged records that another replica still has, so the log must be fetched
    /// again from the leader.
    fn log_damaged(&self, partition: &Arc<Partition>, reason: &str);

    /// Reports that a local replica follows a different leader, or that its fetch position has changed.
    fn following_changed(&self, partition: TopicPartition, change: FollowChange);

    /// Reports that a local leader proposes a new ISR.
    fn propose_isr(&self, partition: TopicPartition, proposal: IsrProposal);
}

/// The node-wide services that all partitions and other components of a node share: clocks, timers, workers,
/// peer connections and storage.
#[derive(Debug)]
pub struct PartitionShell {
    /// The node's clocks.
    pub clock: Clock,
    /// The threads or tasks that run background work.
    pub workers: Workers,
    /// The timers on the main runtime.
    pub timers: Arc<Timers>,
    /// The timers of the metadata quorum, heartbeats and registration. They run on a separate Tokio runtime, so
    /// that an append that blocks on the disk cannot delay them.
    pub control_timers: Arc<Timers>,
    /// The transport to other nodes.
    pub peers: Arc<Peers>,
    /// Receives the events of local replicas and passes them on to other brokers.
    pub replication: Arc<dyn ReplicaWatcher>,
    /// Routes messages between transaction coordinators and partitions.
    pub transactions: Arc<TransactionRouter>,
    /// Syncs the node's logs to disk in groups (group commit).
    pub flusher: Arc<Flusher>,
    /// The queue for jobs that may block.
    pub jobs: Arc<JobQueue>,
    /// The worker pool that matches regular expressions from clients.
    pub pattern_pool: TimeSlicedPool,
    /// The worker pool for client reads that must wait for the disk.
    pub read_pool: TimeSlicedPool,
    /// The partitions that have rolled a segment, so that the maintenance worker should store a checkpoint of
    /// their producer state and leader epochs.
    pub rolled: RolledPartitions,
    /// The partitions whose recovery point the maintenance worker should advance.
    pub grown: GrownPartitions,
    /// The partitions that wait for their turn to upload records to the object store.
    pub upload_queue: UploadQueue,
    /// Reads records that exist only in the object store.
    pub cold: Arc<ColdReader>,
    /// The bytes that clients have produced to and fetched from each topic.
    pub traffic: TrafficByTopic,
    /// The node's record of damaged and lost records.
    pub integrity: IntegrityStats,
    /// Verifies the batches that readers do not advance past.
    pub rechecks: Arc<RecheckWorker>,
    /// Limits the rate of log messages about client requests that fail repeatedly.
    pub log_limiter: Mutex<LogRateLimiter<String>>,
    /// What retention has learned about groups.
    pub retention: Mutex<crate::maintenance::retention::RetentionStatus>,
}

impl PartitionShell {
    /// Returns the clock of the metadata quorum, heartbeats and registration.
    pub(crate) fn control_clock(&self) -> &Clock {
        self.control_timers.clock()
    }

    /// Rate-limits log messages about repeatedly failing client requests. If a message about `subject` should
    /// be logged now, returns the number of messages suppressed since the last one; otherwise returns `None`.
    pub(crate) fn should_log(&self, subject: String) -> Option<u64> {
        let mut log_limiter = self.log_limiter.lock();
        log_limiter.try_log(self.clock.mono(), subject)
    }
}

/// A partition replica that this node hosts.
#[derive(Debug)]
pub struct Partition {
    id: TopicPartition,
    topic: Arc<str>,
    shell: Arc<PartitionShell>,
    me: Weak<Partition>,
    /// Tracks the free space of the data directory that holds the log.
    spare_space: Arc<SpareSpace>,
    /// The topic's effective settings. They have their own lock, so that batch validation does not need the
    /// lock of the replica and its log.
    config: RwLock<Arc<TopicConfig>>,
    cell: CellLock<LockedPartitionState>,
    /// Set once a panic under the partition's lock has been reported, so that it is reported only once.
    /// `remove` also sets it, to suppress the report.
    is_panic_reported: AtomicBool,
    /// Set once the log has failed. Probes read it without the cell's lock, which a stalled disk may hold.
    has_failed: AtomicBool,
    /// The topic's traffic counters, shared with its other replicas on this node.
    traffic: Arc<TopicTraffic>,
}

/// The error code that a partition returns after a panic under its lock or a failure of its disk.
const OFFLINE: ErrorCode = ErrorCode::KafkaStorageError;

impl From<CellPoisoned> for ErrorCode {
    fn from(_: CellPoisoned) -> Self {
        OFFLINE
    }
}

/// Converts the replica's reply to a produce request into the produce result. Panics if the reply belongs to a
/// DeleteRecords request.
fn into_produce_result(reply: Result<ReplicaReply, CellPoisoned>) -> Result<ProduceResult, ProduceError> {
    match reply {
        Ok(ReplicaReply::Produced(result)) => result,
        Ok(ReplicaReply::RecordsDeleted(_)) => panic!("a produce request got the reply of a deletion"),
        Err(CellPoisoned) => Err(OFFLINE.into()),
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
    pub const fn traffic(&self) -> &Arc<TopicTraffic> {
        &self.traffic
    }

    /// Whether the log's data directory has enough free space to accept produced records. Does not acquire the
    /// lock.
    pub fn has_free_space(&self) -> bool {
        self.spare_space.has_free_space()
    }

    /// Runs one operation on the partition. Under the partition's lock, the closure `step` passes inputs to the
    /// replica and the coordinators; this method then executes the actions that they request, such as log
    /// appends. After it has released the lock, it delivers the resulting replies and wakes waiting fetches.
    /// Fails if an earlier panic has poisoned the lock.
    fn step<R>(&self, step: impl FnOnce(&mut LockedPartitionState, Now) -> R) -> Result<R, CellPoisoned> {
        self.under_lock(|state, now, deliveries| {
            let result = step(state, now);
            state.run(now, deliveries);
            result
        })
    }

    /// Calls `work` under the partition's lock, and schedules the timers and background work that it made
    /// necessary. After releasing the lock, delivers the replies and wake-ups that `work` collected. `work`
    /// itself must execute the actions that the replica and the coordinators request, for example with
    /// `LockedPartitionState::run`; `Partition::step` does that for its caller.
    fn under_lock<R>(
        &self,
        work: impl FnOnce(&mut LockedPartitionState, Now, &mut PartitionDeliveries) -> R,
    ) -> Result<R, CellPoisoned> {
        let mut deliveries = PartitionDeliveries::default();
        let mut state = self.cell.lock().inspect_err(|_| self.report_panic())?;
        let clock = &self.shell.clock;
        let now = if &*self.topic == OFFSETS_TOPIC { clock.now_for_commits() } else { clock.now() };
        let result = work(&mut state, now, &mut deliveries);
        deliveries.is_damaged |= state.storage.take_damage();
        self.schedule_background_work(&mut state);
        drop(state);
        self.deliver(deliveries);
        Ok(result)
    }

    /// Submits a request to the replica with `submit`, and returns the reply if it is available immediately.
    /// Otherwise returns `None`, and calls `waiter` to create the callback that receives the reply later.
    fn request_replica(
        &self,
        submit: impl FnOnce(&mut PartitionCell<PartitionWaiter, ()>, Now, Token),
        waiter: impl FnOnce() -> PartitionWaiter,
    ) -> Option<Result<ReplicaReply, CellPoisoned>> {
        let reply = self.under_lock(|state, now, deliveries| {
            let token = state.cell.next_token();
            submit(&mut state.cell, now, token);
            state.run(now, deliveries);
            let reply = deliveries.take_immediate_reply(token);
            if reply.is_none() {
                state.cell.add_waiter(token, waiter());
            }
            reply
        });
        reply.transpose()
    }

    /// Whether an I/O error, damage or a panic has taken this replica offline.
    pub(crate) fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed)
    }

    fn report_failure(&self) {
        self.has_failed.store(true, Ordering::Relaxed);
        self.shell.replication.log_failed(self.id);
    }

    /// Reports that an operation has panicked under the partition's lock, which leaves the partition offline.
    /// The first call logs the error and reports the log as failed to the controller.
    fn report_panic(&self) {
        if !self.is_panic_reported.swap(true, Ordering::Relaxed) {
            let (topic, partition) = (&self.topic, self.id.partition.0);
            tracing::error!(%topic, partition, error = %CellPoisoned, "the partition is offline");
            self.report_failure();
        }
    }

    /// Delivers the replies, wake-ups and replication events that an operation collected under the partition's
    /// lock. Must be called after the lock is released.
    fn deliver(&self, deliveries: PartitionDeliveries) {
        if deliveries.is_damaged
            && let Some(me) = self.me.upgrade()
        {
            self.shell.replication.log_damaged(&me, &self.damage_reason());
        }
        if deliveries.has_failed {
            self.report_failure();
        }
        if let Some(change) = deliveries.follow_change {
            self.shell.replication.following_changed(self.id, change);
        }
        if let Some(proposal) = deliveries.isr_proposal {
            self.shell.replication.propose_isr(self.id, proposal);
        }
        for delivery in deliveries.ready {
            waiter::deliver(delivery, self);
        }
    }

    /// Schedules the work that an operation on the partition has made necessary: a timer, a sync, a checkpoint,
    /// an upload, the loading of coordinators, and the wait for an asynchronous append. Also takes a damaged
    /// log out of service, and reports changes of the lost offsets to the node.
    fn schedule_background_work(&self, state: &mut LockedPartitionState) {
        if let Some(at) = state.cell.deadline_to_arm() {
            let me: Weak<dyn DeadlineHandler> = self.me.clone();
            self.shell.timers.arm(at, me);
        }
        state.storage.route_durability_request(&self.me);
        if state.storage.take_flush_request()
            && let Some(me) = self.me.upgrade()
        {
            self.shell.flusher.request_flush(me);
        }
        if state.storage.take_log_start_request()
            && let Some(me) = self.me.upgrade()
        {
            self.shell.flusher.request_log_start_persist(me);
        }
        if state.storage.take_roll() {
            self.shell.rolled.push(self.me.clone());
        }
        if state.storage.take_growth(self.shell.grown.bytes_min()) {
            self.shell.grown.push(self.me.clone());
        }
        if state.storage.tier.take_run_request(state.cell.replica(), || self.shell.upload_queue.has_store()) {
            self.shell.upload_queue.enqueue(self.me.clone());
        }
        if let Some(load_id) = state.cell.coordinators_mut().start_load()
            && let Some(me) = self.me.upgrade()
        {
            self.shell.jobs.submit(move || me.load(load_id));
        }
        if state.cell.is_damaged() && !state.storage.log.is_deleted() {
            self.retire_damaged_log(&mut state.storage.log);
        }
        if let Some(lost) = state.take_lost_ranges() {
            self.shell.integrity.set_lost_ranges(self.id, lost);
        }
        if let Some(id) = state.storage.take_pending_append()
            && let Some(me) = self.me.upgrade()
        {
            self.shell.flusher.track_pending_append(id, me);
        }
    }

    /// Makes the replica leader or follower as the metadata in `state` prescribe, or applies a change of its
    /// ISR.
    pub fn assume_role(
        &self,
        broker: BrokerId,
        state: &PartitionState,
        image: &MetadataImage,
    ) -> Result<(), CellPoisoned> {
        let inactive = || image.inactive_replicas(self.id, state);
        self.step(|locked, now| {
            if let Some(epoch) = image.unclean_epoch(self.id) {
                locked.cell.handle_input(now, ReplicaInput::UncleanElection(epoch));
            }
            locked.cell.apply_partition_state(now, broker, state, inactive);
            locked.storage.tier.request_run();
        })
    }

    /// Applies new topic and broker settings to the log, the replica and the coordinators.
    pub fn configure(&self, config: Arc<TopicConfig>, broker: &BrokerConfig) -> Result<(), CellPoisoned> {
        *self.config.write() = config.clone();
        self.step(|state, now| {
            state.storage.log.reconfigure(crate::partition::settings::log_config(&config, broker, self.id));
            let settings = crate::partition::settings::replica_settings(&config, broker);
            state.cell.handle_input(now, ReplicaInput::Configure(settings));
            let coordinator_config = || crate::partition::settings::coordinator_config(broker, &config);
            state.cell.coordinators_mut().update_retention(coordinator_config);
            state.storage.tier.request_run();
        })
    }

    /// Appends a produced batch to the log, and returns the result if it is available immediately. Otherwise
    /// returns `None`, and calls `waiter` to create a callback. That callback receives the result later,
    /// exactly once.
    pub fn produce(
        &self,
        batch: ValidBatch,
        acks: Acks,
        waiter: impl FnOnce() -> PartitionWaiter,
    ) -> Option<Result<ProduceResult, ProduceError>> {
        let input = |token| ReplicaInput::Produce { token, batch, acks, leader_epoch: None };
        self.append(|cell, now, token| cell.handle_input(now, input(token)), waiter)
    }

    /// Appends several produced batches to the log in one write, and returns one entry per batch. As in
    /// [`Partition::produce`], an entry is `None` if the result is not available yet. For each such batch,
    /// `waiter` is called with its index in `batches`, and creates the callback that receives the result later.
    pub(crate) fn produce_batches(
        &self,
        batches: Vec<(ValidBatch, Acks)>,
        mut waiter: impl FnMut(usize) -> PartitionWaiter,
    ) -> Vec<Option<Result<ProduceResult, ProduceError>>> {
        let count = batches.len();
        let replies = self.under_lock(|state, now, deliveries| {
            let mut tokens = Vec::with_capacity(count);
            for (batch, acks) in batches {
                let token = state.cell.next_token();
                state
                    .cell
                    .handle_input(now, ReplicaInput::Produce { token, batch, acks, leader_epoch: None });
                tokens.push(token);
            }
            state.run(now, deliveries);
            let reply_or_wait = |(index, token)| {
                let reply = deliveries.take_immediate_reply(token);
                if reply.is_none() {
                    state.cell.add_waiter(token, waiter(index));
                }
                reply.map(|reply| into_produce_result(Ok(reply)))
            };
            tokens.into_iter().enumerate().map(reply_or_wait).collect()
        });
        replies.unwrap_or_else(|poisoned| vec![Some(into_produce_result(Err(poisoned))); count])
    }

    /// Submits a request whose reply is a produce result to the replica, and returns the result. Returns `None`
    /// if the result is not available yet; the callback that `waiter` creates then receives it later.
    fn append(
        &self,
        submit: impl FnOnce(&mut PartitionCell<PartitionWaiter, ()>, Now, Token),
        waiter: impl FnOnce() -> PartitionWaiter,
    ) -> Option<Result<ProduceResult, ProduceError>> {
        self.request_replica(submit, waiter).map(into_produce_result)
    }

    /// Deletes the records before the offset `before`, or all records for −1 (KIP-107). As in
    /// [`Partition::produce`], returns `None` if the result is not available yet; the callback that `waiter`
    /// creates then receives it later.
    pub fn delete_records(
        &self,
        before: Offset,
        waiter: impl FnOnce() -> PartitionWaiter,
    ) -> Option<Result<Offset, ErrorCode>> {
        let input = |token| ReplicaInput::DeleteRecords { token, before };
        self.request_replica(|cell, now, token| cell.handle_input(now, input(token)), waiter).map(|reply| {
            match reply {
                Ok(ReplicaReply::RecordsDeleted(result)) => result,
                Ok(ReplicaReply::Produced(_)) => panic!("a deletion got the reply of a produce request"),
                Err(CellPoisoned) => Err(OFFLINE),
            }
        })
    }

    /// Returns the end offset of the `requested` leader epoch, for OffsetForLeaderEpoch (KIP-320). `current` is
    /// the requester's current leader epoch, if it sent one. Fails if this replica is not the leader, or leads
    /// in a different epoch.
    pub(crate) fn epoch_end(
        &self,
        requested: LeaderEpoch,
        current: Option<LeaderEpoch>,
    ) -> Result<EpochEnd, ErrorCode> {
        self.cell.lock()?.cell.replica().epoch_end(requested, current)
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

    /// Returns the offset from which no record may expire by age now, if there is one.
    pub(crate) fn held_from(&self) -> Option<Offset> {
        let is_default = self.config().is_retention_default;
        is_default.then(|| self.shell.retention.lock().held_from(self.id, self.shell.clock.mono()))?
    }

    /// Advances the log start offset as far as retention allows at `now`. Returns whether the offset advanced.
    /// Does nothing if the oldest records are only in the object store, because they must expire there first.
    pub(crate) fn apply_retention(&self, now: Timestamp) -> Result<bool, CellPoisoned> {
        let held_from = self.held_from();
        self.step(|state, step_now| {
            let old_start = state.cell.replica().log_start();
            if old_start < state.cell.replica().local_start() {
                // The oldest records are in the object store, and the uploader must expire those first.
                return false;
            }
            let mut limits = state.storage.log.retention_limits();
            limits.held_from = held_from;
            let new_start =
                state.storage.log.log_start_within(limits, state.cell.replica().high_watermark(), now);
            if let Some(log_start) = new_start {
                state.cell.handle_input(step_now, ReplicaInput::Retain { log_start });
            }
            state.cell.replica().log_start() > old_start
        })
    }

    /// Calls `use_log` with the log under the partition's lock. Intended for maintenance that changes no
    /// records.
    pub(crate) fn with_log<R>(&self, use_log: impl FnOnce(&mut Log) -> R) -> Result<R, CellPoisoned> {
        self.with_replica_and_log(|_, log| use_log(log))
    }

    /// Calls a closure with the replica and the log under the partition's lock. Intended for maintenance that
    /// changes no records.
    pub(crate) fn with_replica_and_log<R>(
        &self,
        use_replica_and_log: impl FnOnce(&Replica, &mut Log) -> R,
    ) -> Result<R, CellPoisoned> {
        let mut state = self.cell.lock()?;
        let LockedPartitionState { cell, storage, .. } = &mut *state;
        Ok(use_replica_and_log(cell.replica(), &mut storage.log))
    }

    /// Builds a checkpoint of the producer state and leader epochs at the log end offset. Returns `None` while
    /// an append is in flight, or if the checkpoint cannot be built.
    pub fn checkpoint(&self) -> Result<Option<ReplicaCheckpoint>, CellPoisoned> {
        Ok(self.cell.lock()?.checkpoint())
    }

    /// Returns whether the stored checkpoint of the producer state and leader epochs should be rewritten, and
    /// resets that condition. It holds on the first call, and if the log end offset has changed or the
    /// checkpoint was invalidated since the last call. Returns `false` if the partition has panicked.
    pub(crate) fn take_checkpoint_due(&self) -> bool {
        let Ok(mut state) = self.cell.lock() else { return false };
        state.take_checkpoint_due()
    }

    /// Makes the replica give up leadership, if it is the leader, because the node is stopping. Requests that
    /// wait for the leader then receive an error.
    pub(crate) fn resign(&self) {
        let _ = self.step(|state, now| state.cell.resign(now));
    }

    /// Removes the replica permanently, because its topic was deleted or the replica was reassigned. A new
    /// replica may later have the same id, so late failures of this replica, such as those of pending disk
    /// operations, must not be reported against it.
    pub fn remove(&self) {
        self.is_panic_reported.store(true, Ordering::Relaxed);
        let _ = self.step(|state, now| {
            state.cell.resign(now);
            state.cell.handle_input(now, ReplicaInput::Delete);
        });
        self.evict_cold_cache();
    }

    /// Sends a request to a coordinator that this partition hosts. `on_reply` receives the reply exactly once,
    /// immediately or later.
    pub fn request_coordinator<Q: CoordinatorRequest>(
        &self,
        request: Q,
        on_reply: impl FnOnce(Q::Reply) + Send + 'static,
    ) {
        let on_reply = |reply| on_reply(Q::from_reply(reply));
        self.request_coordinator_raw::<Q::Coordinator>(request.into_request(), on_reply);
    }

    /// Like [`Partition::request_coordinator`], but takes the coordinator's general request type, for example a
    /// request that another broker sent.
    pub(crate) fn request_coordinator_raw<C: Coordinator>(
        &self,
        request: C::Request,
        on_reply: impl FnOnce(C::Reply) + Send + 'static,
    ) {
        let mut pending = Some((request, on_reply));
        // If the partition has panicked, the closure does not run and the request stays in `pending`.
        let _ = self.step(|state, now| {
            let Some((request, on_reply)) = pending.take() else { return };
            state.cell.coordinators_mut().request::<C>(now, request, |(), reply| on_reply(reply));
        });
        if let Some((request, on_reply)) = pending {
            on_reply(C::reject(request, ErrorCode::NotCoordinator));
        }
    }

    /// Replays the log into the coordinators that wait for the load `load_id`, which `Coordinators::start_load`
    /// has issued. Blocks on disk reads. If the log cannot be read, logs the error and reports it to those
    /// coordinators.
    pub fn load(&self, load_id: LogLoadId) {
        if let Err(error) = self.read_for_load(load_id) {
            tracing::error!(topic = %self.topic, partition = self.id.partition.0, %error, "loading the coordinators from the log failed");
            let _ = self.step(|state, now| state.cell.coordinators_mut().load_failed(now, load_id));
        }
    }

    fn read_for_load(&self, load_id: LogLoadId) -> Result<(), Box<dyn std::error::Error>> {
        let (mut offset, end) = self.with_log(|log| (log.log_start(), log.end()))?;
        let mut transactions = LoadingTransactions::default();
        while offset < end {
            let Some(plan) = self.plan_load(&mut offset, end)? else {
                self.step(|state, now| {
                    let markers = transactions.take_markers(state.cell.replica().producers());
                    state.cell.coordinators_mut().load(now, load_id, markers);
                })?;
                continue;
            };
            let batches = self.read_verified(&plan.regions)?;
            complete_batches(batches.clone()).for_each(|(header, _)| transactions.observe(&header));
            let (records, next) = decode_log_entries(&batches, offset)?;
            if next <= offset {
                // A coordinator that served from a partly loaded log would report to consumers that they have
                // no committed offsets (OF-04).
                return Err(format!("nothing can be read at offset {offset}, before the end {end}").into());
            }
            offset = planted!(LoadTakesEveryStep, end, next);
            self.step(|state, now| state.cell.coordinators_mut().load(now, load_id, records))?;
        }
        self.step(|state, now| state.cell.coordinators_mut().load_finished(now, load_id, end))?;
        Ok(())
    }

    /// Calls `read` with the replica and the log under the partition's lock. The simulator uses this, for
    /// example, to check that the producer state matches a replay of the log (O15), and that flushed records
    /// survive a crash (O40).
    pub fn inspect<R>(&self, read: impl FnOnce(&Replica, &Log) -> R) -> Result<R, CellPoisoned> {
        let state = self.cell.lock()?;
        Ok(read(state.cell.replica(), &state.storage.log))
    }

    /// Calls `read` with the partition's group coordinator and its log. Returns `None` if the partition hosts
    /// no group coordinator or has panicked.
    pub fn inspect_coordinator<R>(
        &self,
        read: impl FnOnce(&CoordinatorShard<GroupCoordinator>, &Log) -> R,
    ) -> Option<R> {
        let state = self.cell.lock().ok()?;
        state.cell.coordinators().get::<GroupCoordinator>().map(|shard| read(shard, &state.storage.log))
    }

    /// Calls `read` with the coordinators that this partition hosts and their log. The simulator uses this to
    /// check that a coordinator's state matches a replay of its log (O24).
    pub fn inspect_coordinators<R>(
        &self,
        read: impl FnOnce(&Coordinators<()>, &Log) -> R,
    ) -> Result<R, CellPoisoned> {
        let state = self.cell.lock()?;
        Ok(read(state.cell.coordinators(), &state.storage.log))
    }

    /// Returns two counts: the requests that wait for a reply, and the registrations for a wake-up on new
    /// records. Fetches and follower sessions hold such registrations; a follower's session always has one. The
    /// simulator uses the counts to detect leaked requests in an idle cluster (O43).
    pub fn waiter_counts(&self) -> (usize, usize) {
        self.cell.lock().map_or((0, 0), |state| state.waiter_counts())
    }
}

impl LogAccess for Partition {
    fn inspect_log<R>(&self, inspect: impl FnOnce(&Log, Offset) -> R) -> Option<R> {
        self.inspect(|replica, log| inspect(log, replica.search_start(log.log_start()))).ok()
    }
}

impl DeadlineHandler for Partition {
    fn on_deadline(&self, at: Instant) {
        // A partition that has panicked has no deadlines.
        let _ = self.step(|state, now| state.cell.handle_timeout(now, self.shell.clock.ageing_time(), at));
    }
}

impl JournaledLog for Partition {
    fn on_synced(&self, ticket: &FlushTicket, result: io::Result<()>) {
        // Compaction or a truncation can hold the lock during several syncs, and all other partitions wait for
        // the journal's thread. A failure is never deferred, so that no later success can overtake it. Nor is
        // a checkpoint's result, because the checkpoint stores the recovery point next.
        if result.is_ok()
            && ticket.is_for_journal()
            && self.cell.is_busy()
            && let Some(me) = self.me.upgrade()
        {
            let ticket = *ticket;
            return self.shell.flusher.defer_report(move || {
                let _ = me.step(|state, now| state.handle_flush_result(now, &ticket, Ok(())));
            });
        }
        let _ = self.step(|state, now| state.handle_flush_result(now, ticket, result));
    }
}

impl FlushableLog for Partition {
    fn awaited_region(&self) -> Option<FileRegion> {
        self.cell.lock().ok()?.storage.awaited_region()
    }

    fn flush_job(&self) -> Option<FlushJob> {
        let mut state = self.cell.lock().ok()?;
        state.storage.start_flush()
    }

    fn on_flushed(&self, ticket: &FlushTicket, result: io::Result<()>) {
        let _ = self.step(|state, now| {
            state.storage.is_flush_in_flight = false;
            state.handle_flush_result(now, ticket, result);
        });
    }

    fn log_start_ticket(&self) -> Option<LogStartTicket> {
        self.cell.lock().ok().map(|mut state| state.storage.take_log_start_to_persist())
    }

    fn on_log_start_persisted(&self, ticket: &LogStartTicket) {
        let _ = self.step(|state, now| state.handle_log_start_persisted(now, ticket));
    }

    fn on_append_completed(&self, id: OpId, result: io::Result<()>) {
        let _ = self.step(|state, now| state.handle_append_result(now, id, result));
    }
}
