//! A partition replica on a simulated node. `SimPartitionCell` runs the production `PartitionCell`, which holds
//! the replica's state machine and its coordinators, on a simulated log. It delivers the results to the waiting
//! clients, and runs the oracles after each step.

use super::fetching::FetchWatcher;
use super::sim_log::{SimLog, StoredBatch, count_within_limit, take_within_limit};
use super::storage::{PartitionLogIo, SimPartitionStorage};
use super::tiering::{ColdReader, ReplicaTiering};
use crate::direct::env::{LocalTask, OracleHook, SimEnv};
use crate::direct::message::{CellTimer, ClientRequestId, FetchedPartition, NodeTimer, SimResponse};
use crate::direct::oracles::check;
use highwater_core::batch::{StampedBatch, ValidBatch};
use highwater_core::cell::{
    self, CellDeliveries, CellDelivery, FollowerRead, LogResult, ReplicateOutcome, SessionPartitionRequest,
};
use highwater_core::coordinator::{Coordinator, CoordinatorConfig, LogLoadId, create_coordinators};
use highwater_core::fetch::{FetchSlot, ReadLimit, WatchNumber};
use highwater_core::guard;
use highwater_core::ids::{BrokerId, LeaderEpoch, Offset, Sequence, Token, TopicPartition};
use highwater_core::metadata::{MetadataImage, PartitionState};
use highwater_core::replica::{
    AbortedTxn, Acks, ConsumerFetchParams, FetchPartitionChange, Isolation, ListedOffset,
    PartitionFetchReply, Replica, ReplicaInput, ReplicaRecovery, ReplicaReply, ReplicaSettings,
};
use highwater_core::sorted::SortedMap;
use highwater_core::time::Now;
use highwater_protocol::ErrorCode;

/// The maximum number of batches that one read of a partition returns to a fetch.
const FETCH_BATCHES_MAX: usize = 50;

/// All partition replicas that a simulated node has open, by partition.
pub(crate) type PartitionCells = SortedMap<TopicPartition, SimPartitionCell>;

/// A requester that waits for a result or for new records from a simulated partition replica. It is registered
/// under a token.
#[derive(Debug)]
pub(crate) enum SimPartitionWaiter {
    /// A producer that waits for the acknowledgement of a batch; `records` is the batch's record count.
    Producer { caller: ClientRequestId, acks: Acks, records: i64 },
    /// A producer to the mirrored topic that waits for the acknowledgement of its batch with this sequence
    /// number. `writer` is the index of its pair of producer and partition in `TargetWriters`.
    MirrorWriter { writer: usize, sequence: Sequence },
    /// A consumer's fetch that waits for the partition to have more to read. `watcher` is the fetch session or
    /// sessionless fetch to wake. `watch_key` holds the partition's index in it, and a number that
    /// distinguishes this wait from earlier ones.
    Fetch { watcher: FetchWatcher, watch_key: (FetchSlot, WatchNumber) },
    /// The share group, waiting for the partition to have more to read. `watch` identifies this registration
    /// when the group is woken.
    ShareGroup { watch: u64 },
    /// The share group, waiting for a read from the object store to complete.
    ShareColdRead,
    /// The simulated admin client, waiting for the deletion of the records before the offset `before`.
    DeleteRecords { caller: ClientRequestId, before: Offset },
    /// The fetch session of the follower on `broker`, which waits for an update of this partition. `watch_key`
    /// holds the partition's index in that session, and a number that distinguishes this wait from earlier
    /// ones.
    Follower { broker: BrokerId, watch_key: (FetchSlot, WatchNumber) },
}

/// One replica of a partition on a simulated node: the production `PartitionCell` with the replica's state
/// machine and coordinators, a simulated log, and bookkeeping for the oracles.
#[derive(Debug)]
pub(crate) struct SimPartitionCell {
    core: cell::PartitionCell<SimPartitionWaiter, SimEnv>,
    /// Distinguishes this open replica from earlier replicas of the same partition on this node, so that their
    /// timers and waiter tokens, which may have the same values, are ignored.
    pub(crate) instance_id: u64,
    pub(crate) storage: SimPartitionStorage,
    /// The replica's high watermark after its previous step, from which the oracles detect that it has moved.
    pub(crate) seen_high_watermark: Offset,
    /// The log end offset at the last consistency check of the coordinators on this partition (O24). The check
    /// runs again only when the log end changes.
    pub(crate) audited_end: Offset,
    /// The replica's leader epoch after its previous step, or `None` if it was not the leader then. A change
    /// shows that the oracles must be notified of a new leader.
    seen_leader_epoch: Option<LeaderEpoch>,
    /// The replica's tiered-storage state, or `None` if the run has no object store.
    pub(crate) tier: Option<ReplicaTiering>,
}

impl SimPartitionCell {
    /// Opens a replica by recovering its state from `log`. The checkpointed `high_watermark` may lag by any
    /// amount.
    pub(crate) fn open(
        instance_id: u64,
        (id, topic): (TopicPartition, &str),
        broker: BrokerId,
        (settings, coordinator_config): (ReplicaSettings, impl FnOnce() -> CoordinatorConfig),
        (log, high_watermark): (SimLog<StampedBatch>, Offset),
    ) -> Self {
        let mut recovery = ReplicaRecovery::from_log_start(log.start());
        for batch in log.batches() {
            recovery
                .observe(batch.header(), batch.batch.content)
                .expect("the simulated log holds complete batches in order");
        }
        let recovered = recovery.finish(log.flushed(), high_watermark);
        let replica = Replica::new(id, broker, settings, recovered);
        let core = cell::PartitionCell::new(replica, create_coordinators(topic, coordinator_config));
        Self {
            core,
            instance_id,
            storage: SimPartitionStorage::new(id, instance_id, log),
            seen_high_watermark: Offset::ZERO,
            audited_end: Offset::ZERO,
            seen_leader_epoch: None,
            tier: None,
        }
    }

    pub(crate) const fn id(&self) -> TopicPartition {
        self.storage.id
    }

    /// Returns the production `PartitionCell`, which holds the state machines of the replica and its
    /// coordinators.
    pub(crate) const fn core(&self) -> &cell::PartitionCell<SimPartitionWaiter, SimEnv> {
        &self.core
    }

    pub(crate) const fn replica(&self) -> &Replica {
        self.core.replica()
    }

    pub(crate) const fn log(&self) -> &SimLog<StampedBatch> {
        &self.storage.log
    }

    /// Borrows the replica, its log and its mutable tiered-storage state together. Returns `None` if the run
    /// has no object store.
    pub(super) fn with_tier(&mut self) -> Option<(&Replica, &SimLog<StampedBatch>, &mut ReplicaTiering)> {
        Some((self.core.replica(), &self.storage.log, self.tier.as_mut()?))
    }

    /// Applies the partition's state from the metadata: a new role as leader or follower, or a change of the
    /// ISR.
    pub(crate) fn apply_partition_state(
        &mut self,
        env: &mut SimEnv,
        state: &PartitionState,
        image: &MetadataImage,
    ) {
        let inactive = || image.inactive_replicas(self.storage.id, state);
        self.core.apply_partition_state(env.clock(), env.current_node.broker(), state, inactive);
        self.report_new_leadership(env);
        self.run(env);
    }

    /// Notifies the oracles if the replica has started to lead in a new epoch. That can be later than its
    /// election, because a new leader may first wait for the object store.
    fn report_new_leadership(&mut self, env: &mut SimEnv) {
        let leader_epoch = self.replica().leader_epoch();
        if std::mem::replace(&mut self.seen_leader_epoch, leader_epoch) != leader_epoch
            && leader_epoch.is_some()
        {
            env.hooks.push(OracleHook::BecameLeader { node: env.current_node.node, partition: self.id() });
        }
    }

    /// Passes one input to the replica and carries out the resulting effects.
    pub(crate) fn input(&mut self, env: &mut SimEnv, input: ReplicaInput) {
        let leaves_store = match &input {
            ReplicaInput::Pointer(pointer) => !pointer.is_tiered(),
            input => matches!(input, ReplicaInput::Delete),
        };
        if let Some(tier) = self.tier.as_ref().filter(|_| leaves_store) {
            tier.cold.borrow_mut().remove_partition(env.clock().mono, self.id());
        }
        self.core.handle_input(env.clock(), input);
        self.run(env);
    }

    /// Passes one batch of a client's produce request to the replica. The response goes to `caller` when the
    /// replica replies.
    pub(crate) fn produce(
        &mut self,
        env: &mut SimEnv,
        caller: ClientRequestId,
        batch: ValidBatch,
        acks: Acks,
    ) {
        let records = i64::from(batch.header().record_count);
        let token = self.add_waiter(SimPartitionWaiter::Producer { caller, acks, records });
        self.input(env, ReplicaInput::Produce { token, batch, acks, leader_epoch: None });
    }

    /// Produces a batch with acks=all for a producer that is not a client on the simulated network.
    pub(crate) fn produce_for(&mut self, env: &mut SimEnv, waiter: SimPartitionWaiter, batch: ValidBatch) {
        let token = self.add_waiter(waiter);
        self.input(env, ReplicaInput::Produce { token, batch, acks: Acks::All, leader_epoch: None });
    }

    /// Starts deleting the oldest `permille` thousandths of the committed records, at the request of the
    /// simulated admin client. On a leader, also records for the oracles that those records may now disappear.
    pub(crate) fn delete_records(&mut self, env: &mut SimEnv, caller: ClientRequestId, permille: i64) {
        let replica = self.replica();
        let before =
            replica.log_start().plus((replica.high_watermark().0 - replica.log_start().0) * permille / 1000);
        if let Some(partition_model) =
            env.oracle_state.partitions.get_mut(&self.id()).filter(|_| replica.leader_epoch().is_some())
        {
            partition_model.log_start = partition_model.log_start.max(before);
        }
        env.record_key_event(format_args!(
            "receives a request to delete {} before {before}",
            env.oracle_state.name_of(self.id())
        ));
        let token = self.add_waiter(SimPartitionWaiter::DeleteRecords { caller, before });
        self.input(env, ReplicaInput::DeleteRecords { token, before });
    }

    /// Like [`SimPartitionCell::fetch`], but also returns the aborted transactions that the consumer must skip.
    pub(crate) fn fetch_with_aborted(
        &mut self,
        env: &mut SimEnv,
        reader: ColdReader,
        from: ConsumerFetchParams,
        limit: ReadLimit,
    ) -> Result<(FetchedPartition, Vec<AbortedTxn>), ErrorCode> {
        if let Some(cold) = self.fetch_cold(env, reader, from, limit) {
            return cold;
        }
        let fetched = self.fetch(env, reader, from, limit)?;
        let (_, aborted) = self.replica().read_end_and_aborted(from, &fetched.bounds);
        Ok((fetched, aborted))
    }

    /// Reads batches for a consumer, up to `limit`, from the object store or the local log. Reports any damaged
    /// batch to the replica.
    pub(crate) fn fetch(
        &mut self,
        env: &mut SimEnv,
        reader: ColdReader,
        from: ConsumerFetchParams,
        limit: ReadLimit,
    ) -> Result<FetchedPartition, ErrorCode> {
        if let Some(cold) = self.fetch_cold(env, reader, from, limit) {
            return cold.map(|(fetched, _)| fetched);
        }
        match self.read(from, limit) {
            Err(ErrorCode::KafkaStorageError) => {
                // As on a real node, let the replica handle the damage, then retry the read once.
                self.check_for_damage(env, from.offset);
                self.read(from, limit)
            }
            read => read,
        }
    }

    /// Reads batches for a consumer from the local log only. A damaged batch gives `KafkaStorageError`, but is
    /// not reported to the replica.
    pub(crate) fn read(
        &self,
        from: ConsumerFetchParams,
        limit: ReadLimit,
    ) -> Result<FetchedPartition, ErrorCode> {
        let bounds = self.replica().fetch_bounds(from)?;
        let mut records = match bounds.diverging {
            Some(_) => Vec::new(),
            None => self.log().read(from.offset, bounds.end, FETCH_BATCHES_MAX),
        };
        let (count, bytes) = count_within_limit(limit, &records);
        let available_bytes = if count < records.len() { bytes.max(limit.bytes_max) } else { bytes };
        records.truncate(count);
        if !are_intact(&records) {
            return Err(ErrorCode::KafkaStorageError);
        }
        Ok(FetchedPartition {
            bounds,
            records,
            bytes,
            bytes_available: available_bytes,
            preferred_replica: None,
            source: cell::RecordSource::Disk,
        })
    }

    /// Reports the first damaged batch at or after `offset`, if there is one, to the replica, which decides how
    /// to handle it.
    pub(super) fn check_for_damage(&mut self, env: &mut SimEnv, offset: Offset) {
        if let Some(range) = self.log().first_damage_from(offset).filter(|_| !self.core.has_failed()) {
            let name = env.oracle_state.name_of(self.id());
            env.record_key_event(format_args!(
                "records {} to {} of {name} are damaged",
                range.first, range.next
            ));
            self.input(env, ReplicaInput::Damaged(range));
        }
    }

    /// Returns the latest offset and its leader epoch, as `ListOffsets` does. Fails while a new leader cannot
    /// report the offset safely yet (KIP-207).
    pub(crate) fn latest_offset(
        &self,
        current_leader_epoch: Option<LeaderEpoch>,
    ) -> Result<(Offset, LeaderEpoch), ErrorCode> {
        const LATEST: i64 = -1;
        match self.replica().list_offset(LATEST, Isolation::ReadUncommitted, current_leader_epoch)? {
            ListedOffset::Found { offset, leader_epoch, .. } => Ok((offset, leader_epoch)),
            ListedOffset::Lookup { .. } | ListedOffset::LookupMaxTimestamp { .. } => {
                unreachable!("the latest offset needs no lookup in the log")
            }
        }
    }

    /// Reads this partition for a follower's fetch session, and registers the session's watch for updates if
    /// the request has one. Reports damaged batches to the replica. Checks that the reply truncates no valid
    /// records (O7) and contains no damaged batch (O41).
    pub(crate) fn serve_follower(
        &mut self,
        env: &mut SimEnv,
        request: &SessionPartitionRequest,
    ) -> FollowerRead<Vec<StampedBatch>> {
        let SessionPartitionRequest { fetch, is_new, limit, watch, .. } = *request;
        let watch = watch.map(|watch_key| SimPartitionWaiter::Follower { broker: fetch.broker, watch_key });
        let log = &self.storage.log;
        let (mut is_damaged, mut is_served_damaged) = (false, false);
        let served = self.core.serve_follower(env.clock(), &fetch, is_new, watch, |from, end| {
            let read = log.read(from, end, FETCH_BATCHES_MAX);
            is_damaged = !are_intact(&read);
            if is_damaged {
                return Err(ErrorCode::KafkaStorageError);
            }
            is_served_damaged = read.iter().any(|stored| stored.is_damaged);
            let (batches, bytes) = take_within_limit(limit, read);
            Ok((batches, bytes as u32))
        });
        env.oracle_state
            .check("O7", check::truncation_is_justified(self, fetch.position.offset, &served.outcome));
        if is_served_damaged {
            env.oracle_state
                .report_violation("O41", format_args!("{:?} copies a damaged batch", fetch.broker));
        }
        self.run(env);
        if is_damaged {
            self.check_for_damage(env, fetch.position.offset);
        }
        served
    }

    /// Applies a leader's fetch reply to this follower. Returns the change that the replica fetcher must apply
    /// to the partition.
    pub(crate) fn replicate(
        &mut self,
        env: &mut SimEnv,
        leader: BrokerId,
        reply: &PartitionFetchReply,
        batches: Vec<StampedBatch>,
    ) -> FetchPartitionChange {
        let (now, mut deliveries) = (env.clock(), CellDeliveries::default());
        let mut disk = PartitionLogIo { storage: &mut self.storage, env };
        let replicated = cell::to_replicated(leader, reply, batches);
        let outcome = self.core.replicate(now, replicated, &mut disk, &mut deliveries);
        self.deliver(env, deliveries);
        if let ReplicateOutcome::InvalidBatches(reason) = outcome {
            env.record_key_event(format_args!("replicated batches do not fit the log: {reason}"));
        }
        outcome.to_partition_change(self.id(), leader)
    }

    /// Registers a watch that wakes `waiter` when the partition has records beyond the offset `beyond`. Returns
    /// the watch's token.
    pub(crate) fn watch(&mut self, env: &mut SimEnv, waiter: SimPartitionWaiter, beyond: Offset) -> Token {
        let token = self.add_waiter(waiter);
        self.input(env, ReplicaInput::Watch { token, beyond, isolation: Isolation::ReadUncommitted });
        token
    }

    /// Runs `step` on the production `PartitionCell` (the replica and its coordinators), and carries out the
    /// resulting effects.
    pub(super) fn step(
        &mut self,
        env: &mut SimEnv,
        step: impl FnOnce(&mut cell::PartitionCell<SimPartitionWaiter, SimEnv>, Now),
    ) {
        step(&mut self.core, env.clock());
        self.run(env);
    }

    pub(super) fn add_waiter(&mut self, waiter: SimPartitionWaiter) -> Token {
        let token = self.core.next_token();
        self.core.add_waiter(token, waiter);
        token
    }

    /// Removes the requester that waits under `token` for a result or for new records, so that the replica no
    /// longer replies to it or wakes it.
    pub(crate) fn cancel_waiter(&mut self, env: &mut SimEnv, token: Token) {
        self.core.remove_waiter(env.clock(), token);
        self.run(env);
    }

    /// Passes a timer event to the replica or its coordinators, and carries out the resulting effects. The
    /// event is an expired deadline, a completed flush, append or coordinator load, or a background scan for
    /// damaged batches.
    pub(crate) fn handle_timer(&mut self, env: &mut SimEnv, timer: CellTimer) {
        let (now, ageing_time) = (env.clock(), env.ageing_time());
        let mut disk = PartitionLogIo { storage: &mut self.storage, env };
        match timer {
            CellTimer::Deadline => self.core.handle_timeout(now, ageing_time, now.mono),
            CellTimer::Flushed { through, cell_number, truncations } => {
                match disk.complete_flush(through, cell_number, truncations) {
                    LogResult::Done(through) => {
                        self.core.handle_input(now, ReplicaInput::Flushed { through });
                    }
                    LogResult::Failed => self.core.handle_input(now, ReplicaInput::FlushFailed),
                    LogResult::Pending => return,
                }
            }
            // The append belongs to an earlier cell of this partition, which was removed in the meantime.
            CellTimer::Appended { cell_number } if cell_number != self.instance_id => return,
            CellTimer::Appended { .. } => self.core.handle_append_result(now, disk.complete_pending_append()),
            CellTimer::Loaded(load_id) => return self.finish_coordinator_load(env, load_id),
            CellTimer::Scrubbed => return self.check_for_damage(env, Offset::ZERO),
        }
        self.run(env);
    }

    /// Loads the state of the coordinators on this partition by replaying the entire log in a single step, and
    /// notifies the oracles.
    fn finish_coordinator_load(&mut self, env: &mut SimEnv, load_id: LogLoadId) {
        let (now, records, end) = (env.clock(), self.log().records(), self.log().end());
        self.core.coordinators_mut().load(now, load_id, records);
        self.core.coordinators_mut().load_finished(now, load_id, end);
        self.run(env);
        env.hooks.push(OracleHook::CoordinatorLoaded { node: env.current_node.node, partition: self.id() });
    }

    /// Carries out the pending effects of the replica and its coordinators on the simulated disk, then delivers
    /// the results to the waiting requesters and the node.
    fn run(&mut self, env: &mut SimEnv) {
        let (now, mut deliveries) = (env.clock(), CellDeliveries::default());
        self.core.run(now, &mut PartitionLogIo { storage: &mut self.storage, env }, &mut deliveries);
        self.deliver(env, deliveries);
    }

    fn deliver(&mut self, env: &mut SimEnv, deliveries: CellDeliveries<SimPartitionWaiter, SimEnv>) {
        let partition = self.id();
        let CellDeliveries { ready, isr_proposal, follow_change, has_failed, .. } = deliveries;
        env.local_tasks.extend(has_failed.then_some(LocalTask::LogFailed { partition }));
        env.local_tasks.extend(follow_change.map(|change| LocalTask::FollowChanged { partition, change }));
        env.local_tasks.extend(isr_proposal.map(|proposal| LocalTask::ProposeIsr { partition, proposal }));
        for delivery in ready {
            match delivery {
                CellDelivery::Reply(waiter, reply) => self.reply(env, &waiter, reply),
                CellDelivery::Wake(waiter) => self.wake(env, waiter),
                CellDelivery::CoordinatorReply(callback) => callback(env),
                CellDelivery::Transaction(message) => {
                    env.local_tasks.push_back(LocalTask::Transaction(message));
                }
                CellDelivery::Event(event) => env.record_key_event(event),
                CellDelivery::ReplayFailed(error) => {
                    env.oracle_state.report_violation(
                        "O24",
                        format_args!("cannot replay a record of a coordinator's log: {error:?}"),
                    );
                }
            }
        }
        if let Some(load_id) = self.core.coordinators_mut().start_load() {
            let at = env.now + env.load_delay();
            env.schedule(at, NodeTimer::Cell(partition, CellTimer::Loaded(load_id)));
        }
        if let Some(next) = self.core.deadline_to_arm() {
            env.schedule_wakeup(next, NodeTimer::Cell(partition, CellTimer::Deadline));
        }
        self.report_new_leadership(env);
        if let Some((replica, log, tier)) = self.with_tier() {
            tier.after_step(env, replica, log);
        }
        check::after_step(env, self);
    }

    fn wake(&self, env: &mut SimEnv, waiter: SimPartitionWaiter) {
        match waiter {
            SimPartitionWaiter::Fetch { watcher, watch_key } => {
                env.local_tasks.push_back(LocalTask::FetchUpdate { watcher, watch: watch_key });
            }
            SimPartitionWaiter::ShareGroup { watch } => {
                env.local_tasks.push_back(LocalTask::ShareUpdate { partition: self.id(), watch });
            }
            SimPartitionWaiter::Follower { broker, watch_key } => {
                env.local_tasks.push_back(LocalTask::FollowerUpdate { broker, watch: watch_key });
            }
            SimPartitionWaiter::ShareColdRead => {
                env.local_tasks.push_back(LocalTask::ShareStoreReadDone { partition: self.id() });
            }
            SimPartitionWaiter::Producer { .. }
            | SimPartitionWaiter::MirrorWriter { .. }
            | SimPartitionWaiter::DeleteRecords { .. } => {}
        }
    }

    fn reply(&self, env: &mut SimEnv, waiter: &SimPartitionWaiter, reply: ReplicaReply) {
        if let SimPartitionWaiter::DeleteRecords { caller, before } = *waiter {
            if matches!(reply, ReplicaReply::RecordsDeleted(Ok(_))) && !env.has_died() {
                env.record_key_event(format_args!(
                    "has deleted {} before {before}",
                    env.oracle_state.name_of(self.id())
                ));
                env.hooks.push(OracleHook::RecordsDeleted { partition: self.id(), before });
                env.totals.tier.record_deletions += 1;
            }
            return env.respond(caller, SimResponse::RecordsDeleted);
        }
        if let (
            &SimPartitionWaiter::MirrorWriter { writer, sequence },
            ReplicaReply::Produced(Ok(produced)),
        ) = (waiter, &reply)
        {
            if !env.has_died() {
                env.hooks.push(OracleHook::MirrorAcked { writer, sequence, offset: produced.base_offset });
            }
            return;
        }
        let (SimPartitionWaiter::Producer { caller, acks, records }, ReplicaReply::Produced(result)) =
            (waiter, reply)
        else {
            return;
        };
        if let (Ok(produced), Acks::All) = (&result, acks) {
            let end = produced.base_offset.plus(*records);
            env.hooks.push(OracleHook::Acked { partition: self.id(), end });
        }
        let response = result
            .and_then(|produced| produced.check_lease(|| env.current_node.holds_lease))
            .map_err(|error| error.check_lease(|| env.current_node.holds_lease));
        if response.as_ref().is_err_and(|error| error.code == ErrorCode::OutOfOrderSequenceNumber) {
            env.oracle_state
                .check("O3", check::may_reject_sequences(&env.oracle_state.image, env.current_node.broker()));
        }
        env.respond(*caller, SimResponse::Produce(response));
    }
}

/// Whether none of the batches is damaged, so that they may be served. Always `true` if the run disables the
/// safety check `RecordsChecked` to test the oracles.
fn are_intact(batches: &[StoredBatch]) -> bool {
    guard!(RecordsChecked, batches.iter().all(|stored| !stored.is_damaged))
}

/// Submits a request to the coordinator of type `C` on the partition replica `cell`, and calls `on_reply` with
/// the reply. Rejects the request with `NotCoordinator` if `cell` is `None`.
pub(crate) fn coordinate<C: Coordinator>(
    env: &mut SimEnv,
    cell: Option<&mut SimPartitionCell>,
    request: C::Request,
    on_reply: impl FnOnce(&mut SimEnv, C::Reply) + Send + 'static,
) {
    let Some(cell) = cell else { return on_reply(env, C::reject(request, ErrorCode::NotCoordinator)) };
    cell.core.coordinators_mut().request::<C>(env.clock(), request, on_reply);
    cell.run(env);
}
