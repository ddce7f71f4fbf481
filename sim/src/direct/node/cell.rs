//! A partition replica on a simulated node: the production partition cell on a simulated log, and the clients
//! that wait on that cell.

use super::fetching::Watcher;
use super::storage::{Disk, Storage};
use super::store::{SimLog, StoredBatch, fitting, within};
use super::tiering::CellTier;
use crate::direct::env::{Env, Hook, Local};
use crate::direct::message::{Caller, CellDue, Due, Fetched, Response};
use crate::direct::oracles::check;
use highwater_core::batch::{StampedBatch, ValidBatch};
use highwater_core::cell::{self, Ask, Delivered, Deliveries, Delivery, LogResult, Served};
use highwater_core::coordinator::{Coordinator, CoordinatorConfig, Reading, coordinators_of};
use highwater_core::error_code::ErrorCode;
use highwater_core::fetch::{ReadLimit, Slot, WatchNumber};
use highwater_core::guard;
use highwater_core::ids::{BrokerId, LeaderEpoch, Offset, Sequence, Token, TopicPartition};
use highwater_core::metadata::{MetadataImage, PartitionState};
use highwater_core::replica::{
    Aborted, Acks, FetchFrom, Input, Isolation, ListedOffset, PartitionAnswer, PartitionChange, Recovery,
    Replica, Reply, Settings,
};
use highwater_core::sorted::SortedMap;
use highwater_core::time::Now;

/// The maximum number of batches that one read of a partition returns to a fetch.
const FETCH_BATCHES_MAX: usize = 50;

/// The cells of all partition replicas that a node has open.
pub(crate) type Cells = SortedMap<TopicPartition, Cell>;

/// A requester that waits at a partition cell, registered under a token.
#[derive(Debug)]
pub(crate) enum Waiter {
    /// A producer that waits for the acknowledgement of a batch; `records` is the batch's record count.
    Producer { caller: Caller, acks: Acks, records: i64 },
    /// A producer to the mirrored topic that waits for the acknowledgement of its batch with this sequence
    /// number.
    MirrorWriter { writer: usize, sequence: Sequence },
    /// A consumer's fetch or fetch session that waits for the partition to have more to read.
    Fetch { watcher: Watcher, place: (Slot, WatchNumber) },
    /// The share group, waiting for the partition to have more to read.
    Group { watch: u64 },
    /// The share group, waiting for a read from the object store to complete.
    GroupAtStore,
    /// An operator that waits for the deletion of the records before the offset `before`.
    Deleter { caller: Caller, before: Offset },
    /// A follower's fetch session that waits for an update of this partition.
    Follower { broker: BrokerId, place: (Slot, WatchNumber) },
}

/// One replica of a partition on a simulated node: the production cell, its simulated log, and bookkeeping for
/// the oracles.
#[derive(Debug)]
pub(crate) struct Cell {
    core: cell::Cell<Waiter, Env>,
    /// Distinguishes this cell from earlier cells of the same partition, which issued the same tokens.
    pub(crate) number: u64,
    pub(crate) storage: Storage,
    /// The high watermark that the oracles saw after the cell's previous step.
    pub(crate) seen_high_watermark: Offset,
    /// The log end offset at the last audit of this cell's coordinators (O24).
    pub(crate) audited_end: Offset,
    /// The leader epoch that the oracles saw at their last check, or `None` if the replica was not the leader
    /// then.
    seen_epoch: Option<LeaderEpoch>,
    /// The replica's tiered-storage state, or `None` if the run has no object store.
    pub(crate) tier: Option<CellTier>,
}

impl Cell {
    /// Opens a replica by recovering its state from `log`. The checkpointed `high_watermark` may lag by any
    /// amount.
    pub(crate) fn open(
        number: u64,
        (id, topic): (TopicPartition, &str),
        broker: BrokerId,
        (settings, of_coordinators): (Settings, impl FnOnce() -> CoordinatorConfig),
        (log, high_watermark): (SimLog<StampedBatch>, Offset),
    ) -> Self {
        let mut recovery = Recovery::from_log_start(log.start());
        for batch in log.batches() {
            recovery
                .observe(batch.header(), batch.batch.content)
                .expect("the simulated log holds complete batches in order");
        }
        let recovered = recovery.finish(log.flushed(), high_watermark);
        let replica = Replica::new(id, broker, settings, recovered);
        let core = cell::Cell::new(replica, coordinators_of(topic, of_coordinators));
        Self {
            core,
            number,
            storage: Storage::new(id, number, log),
            seen_high_watermark: Offset::ZERO,
            audited_end: Offset::ZERO,
            seen_epoch: None,
            tier: None,
        }
    }

    pub(crate) const fn id(&self) -> TopicPartition {
        self.storage.id
    }

    /// Returns the production cell, which holds the replica's and the coordinators' state machines.
    pub(crate) const fn core(&self) -> &cell::Cell<Waiter, Env> {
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
    pub(super) fn with_tier(&mut self) -> Option<(&Replica, &SimLog<StampedBatch>, &mut CellTier)> {
        Some((self.core.replica(), &self.storage.log, self.tier.as_mut()?))
    }

    /// Applies the partition's state from the metadata: a new role as leader or follower, or a change of the
    /// ISR.
    pub(crate) fn take_role(&mut self, env: &mut Env, state: &PartitionState, image: &MetadataImage) {
        let inactive = || image.inactive_replicas(self.storage.id, state);
        self.core.take_role(env.clock(), env.here.broker(), state, inactive);
        self.note_leadership(env);
        self.run(env);
    }

    /// Notifies the oracles if the replica has started to lead in a new epoch. That can be later than its
    /// election, because a new leader may first wait for the object store.
    fn note_leadership(&mut self, env: &mut Env) {
        let leads_in = self.replica().leader_epoch();
        if std::mem::replace(&mut self.seen_epoch, leads_in) != leads_in && leads_in.is_some() {
            env.hooks.push(Hook::Led { node: env.here.node, partition: self.id() });
        }
    }

    /// Passes one input to the replica and carries out the resulting effects.
    pub(crate) fn input(&mut self, env: &mut Env, input: Input) {
        let leaves_store = match &input {
            Input::Pointer(pointer) => !pointer.is_tiered(),
            input => matches!(input, Input::Delete),
        };
        if let Some(tier) = self.tier.as_ref().filter(|_| leaves_store) {
            tier.cold.borrow_mut().forget(env.clock().mono, self.id());
        }
        self.core.input(env.clock(), input);
        self.run(env);
    }

    /// Handles a client's produce request for one batch.
    pub(crate) fn produce(&mut self, env: &mut Env, caller: Caller, batch: ValidBatch, acks: Acks) {
        let records = i64::from(batch.header().record_count);
        let token = self.wait(Waiter::Producer { caller, acks, records });
        self.input(env, Input::Produce { token, batch, acks, leader_epoch: None });
    }

    /// Produces a batch with acks=all for a producer that is not a client on the simulated network.
    pub(crate) fn produce_for(&mut self, env: &mut Env, waiter: Waiter, batch: ValidBatch) {
        let token = self.wait(waiter);
        self.input(env, Input::Produce { token, batch, acks: Acks::All, leader_epoch: None });
    }

    /// Handles an operator's request to delete the oldest `permille` thousandths of the committed records.
    pub(crate) fn delete_records(&mut self, env: &mut Env, caller: Caller, permille: i64) {
        let replica = self.replica();
        let before =
            replica.log_start().plus((replica.high_watermark().0 - replica.log_start().0) * permille / 1000);
        if let Some(known) =
            env.truth.partitions.get_mut(&self.id()).filter(|_| replica.leader_epoch().is_some())
        {
            known.log_start = known.log_start.max(before);
        }
        env.tell(format_args!("receives a request to delete {} before {before}", env.truth.name_of(self.id())));
        let token = self.wait(Waiter::Deleter { caller, before });
        self.input(env, Input::DeleteRecords { token, before });
    }

    /// Like [`SimPartitionCell::fetch`], but also returns the aborted transactions that the consumer must skip.
    pub(crate) fn fetch_with_aborted(
        &mut self,
        env: &mut Env,
        from: FetchFrom,
        limit: ReadLimit,
    ) -> Result<(Fetched, Vec<Aborted>), ErrorCode> {
        if let Some(cold) = self.fetch_cold(env, from, limit) {
            return cold;
        }
        let fetched = self.fetch(env, from, limit)?;
        let (_, aborted) = self.replica().aborted_for(from, &fetched.bounds);
        Ok((fetched, aborted))
    }

    /// Reads batches for a consumer, up to `limit`, from the object store or the local log. Reports any damaged
    /// batch to the replica.
    pub(crate) fn fetch(
        &mut self,
        env: &mut Env,
        from: FetchFrom,
        limit: ReadLimit,
    ) -> Result<Fetched, ErrorCode> {
        if let Some(cold) = self.fetch_cold(env, from, limit) {
            return cold.map(|(fetched, _)| fetched);
        }
        match self.read(from, limit) {
            Err(ErrorCode::KafkaStorageError) => {
                // As on a real node, let the replica handle the damage, then retry the read once.
                self.examine(env, from.offset);
                self.read(from, limit)
            }
            read => read,
        }
    }

    /// Reads batches for a consumer from the local log only. A damaged batch gives `KafkaStorageError`, but is
    /// not reported to the replica.
    pub(crate) fn read(&self, from: FetchFrom, limit: ReadLimit) -> Result<Fetched, ErrorCode> {
        let bounds = self.replica().fetch_bounds(from)?;
        let mut records = match bounds.diverging {
            Some(_) => Vec::new(),
            None => self.log().read(from.offset, bounds.end, FETCH_BATCHES_MAX),
        };
        let (count, bytes) = fitting(limit, &records);
        let bytes_there = if count < records.len() { bytes.max(limit.bytes_max) } else { bytes };
        records.truncate(count);
        if !are_good(&records) {
            return Err(ErrorCode::KafkaStorageError);
        }
        Ok(Fetched { bounds, records, bytes, bytes_there, preferred: None, origin: cell::Origin::Disk })
    }

    /// Reports the first damaged batch at or after `offset`, if there is one, to the replica, which decides how
    /// to handle it.
    pub(super) fn examine(&mut self, env: &mut Env, offset: Offset) {
        if let Some(range) = self.log().damage_from(offset).filter(|_| !self.core.has_failed()) {
            let name = env.truth.name_of(self.id());
            env.tell(format_args!("records {} to {} of {name} are damaged", range.first, range.next));
            self.input(env, Input::Damaged(range));
        }
    }

    /// Returns the latest offset and its leader epoch, as `ListOffsets` does. Fails while a new leader cannot
    /// report the offset safely yet (KIP-207).
    pub(crate) fn latest(&self, asked: Option<LeaderEpoch>) -> Result<(Offset, LeaderEpoch), ErrorCode> {
        const LATEST: i64 = -1;
        match self.replica().list_offset(LATEST, Isolation::ReadUncommitted, asked)? {
            ListedOffset::Found { offset, leader_epoch, .. } => Ok((offset, leader_epoch)),
            ListedOffset::Lookup { .. } | ListedOffset::LookupMaxTimestamp { .. } => {
                unreachable!("the latest offset needs no lookup in the log")
            }
        }
    }

    /// Serves this partition's part of a follower's fetch session.
    pub(crate) fn serve_follower(&mut self, env: &mut Env, ask: &Ask) -> Served<Vec<StampedBatch>> {
        let Ask { fetch, is_new, limit, watch, .. } = *ask;
        let watch = watch.map(|place| Waiter::Follower { broker: fetch.broker, place });
        let log = &self.storage.log;
        let (mut is_damaged, mut is_served_damaged) = (false, false);
        let served = self.core.serve_follower(env.clock(), &fetch, is_new, watch, |from, end| {
            let read = log.read(from, end, FETCH_BATCHES_MAX);
            is_damaged = !are_good(&read);
            if is_damaged {
                return Err(ErrorCode::KafkaStorageError);
            }
            is_served_damaged = read.iter().any(|stored| stored.is_damaged);
            let (batches, bytes) = within(limit, read);
            Ok((batches, bytes as u32))
        });
        env.truth.judge("O7", check::cut_is_needed(self, fetch.position.offset, &served.outcome));
        if is_served_damaged {
            env.truth.complain("O41", format_args!("{:?} copies a damaged batch", fetch.broker));
        }
        self.run(env);
        if is_damaged {
            self.examine(env, fetch.position.offset);
        }
        served
    }

    /// Applies a leader's fetch reply to this follower. Returns the change that the replica fetcher must apply
    /// to the partition.
    pub(crate) fn replicate(
        &mut self,
        env: &mut Env,
        leader: BrokerId,
        answer: &PartitionAnswer,
        batches: Vec<StampedBatch>,
    ) -> PartitionChange {
        let (now, mut deliveries) = (env.clock(), Deliveries::default());
        let mut disk = Disk { storage: &mut self.storage, env };
        let replicated = cell::replicated(leader, answer, batches);
        let delivered = self.core.replicate(now, replicated, &mut disk, &mut deliveries);
        self.deliver(env, deliveries);
        if let Delivered::Misfit(why) = delivered {
            env.tell(format_args!("replicated batches do not fit the log: {why}"));
        }
        delivered.change(self.id(), leader)
    }

    /// Registers a watch that wakes `waiter` when the partition has records beyond the offset `beyond`. Returns
    /// the watch's token.
    pub(crate) fn watch(&mut self, env: &mut Env, waiter: Waiter, beyond: Offset) -> Token {
        let token = self.wait(waiter);
        self.input(env, Input::Watch { token, beyond, isolation: Isolation::ReadUncommitted });
        token
    }

    /// Runs `step` on the production cell and carries out the resulting effects.
    pub(super) fn step(&mut self, env: &mut Env, step: impl FnOnce(&mut cell::Cell<Waiter, Env>, Now)) {
        step(&mut self.core, env.clock());
        self.run(env);
    }

    pub(super) fn wait(&mut self, waiter: Waiter) -> Token {
        let token = self.core.token();
        self.core.wait(token, waiter);
        token
    }

    /// Cancels the waiter or watch that is registered under `token`.
    pub(crate) fn forget(&mut self, env: &mut Env, token: Token) {
        self.core.forget(env.clock(), token);
        self.run(env);
    }

    /// Handles an expired timer of the cell, or the completion of a flush, append, coordinator load or scrub.
    pub(crate) fn due(&mut self, env: &mut Env, due: CellDue) {
        let (now, ageing_time) = (env.clock(), env.ageing_time());
        let mut disk = Disk { storage: &mut self.storage, env };
        match due {
            CellDue::Deadline => self.core.due(now, ageing_time, now.mono),
            CellDue::Flushed { through, cell_number, truncations } => {
                match disk.flushed(through, cell_number, truncations) {
                    LogResult::Done(through) => self.core.input(now, Input::Flushed { through }),
                    LogResult::Failed => self.core.input(now, Input::FlushFailed),
                    LogResult::Owed => return,
                }
            }
            // The append belongs to an earlier cell of this partition, which was removed in the meantime.
            CellDue::Appended { cell_number } if cell_number != self.number => return,
            CellDue::Appended { .. } => self.core.appended(now, disk.append_comes_back()),
            CellDue::Loaded(reading) => return self.loaded(env, reading),
            CellDue::Scrubbed => return self.examine(env, Offset::ZERO),
        }
        self.run(env);
    }

    /// Completes the coordinators' load by replaying the entire log in a single step.
    fn loaded(&mut self, env: &mut Env, reading: Reading) {
        let (now, records, end) = (env.clock(), self.log().records(), self.log().end());
        self.core.coordinators_mut().load(now, reading, records);
        self.core.coordinators_mut().load_finished(now, reading, end);
        self.run(env);
        env.hooks.push(Hook::Loaded { node: env.here.node, partition: self.id() });
    }

    /// Carries out the cell's pending effects on the simulated disk, then delivers the results to the waiters
    /// and the node.
    fn run(&mut self, env: &mut Env) {
        let (now, mut deliveries) = (env.clock(), Deliveries::default());
        self.core.run(now, &mut Disk { storage: &mut self.storage, env }, &mut deliveries);
        self.deliver(env, deliveries);
    }

    fn deliver(&mut self, env: &mut Env, deliveries: Deliveries<Waiter, Env>) {
        let partition = self.id();
        let Deliveries { ready, isr, following, has_failed, .. } = deliveries;
        env.local.extend(has_failed.then_some(Local::LogFailed { partition }));
        env.local.extend(following.map(|change| Local::Moved { partition, change }));
        env.local.extend(isr.map(|proposal| Local::Propose { partition, proposal }));
        for delivery in ready {
            match delivery {
                Delivery::Replied(waiter, reply) => self.reply(env, &waiter, reply),
                Delivery::Woken(waiter) => self.wake(env, waiter),
                Delivery::Coordinated(answer) => answer(env),
                Delivery::Transaction(message) => env.local.push_back(Local::Transaction(message)),
                Delivery::Event(event) => env.tell(event),
                Delivery::ReplayFailed(error) => {
                    env.truth.complain("O24", format_args!("cannot replay a record of a coordinator's log: {error:?}"));
                }
            }
        }
        if let Some(reading) = self.core.coordinators_mut().begin_reading() {
            let at = env.now + env.load_delay();
            env.plan(at, Due::Cell(partition, CellDue::Loaded(reading)));
        }
        if let Some(next) = self.core.deadline_to_arm() {
            env.wake(next, Due::Cell(partition, CellDue::Deadline));
        }
        self.note_leadership(env);
        if let Some((replica, log, tier)) = self.with_tier() {
            tier.after_step(env, replica, log);
        }
        check::after_step(env, self);
    }

    fn wake(&self, env: &mut Env, waiter: Waiter) {
        match waiter {
            Waiter::Fetch { watcher, place } => env.local.push_back(Local::FetchNews { watcher, place }),
            Waiter::Group { watch } => {
                env.local.push_back(Local::ShareNews { partition: self.id(), watch });
            }
            Waiter::Follower { broker, place } => env.local.push_back(Local::Woken { broker, place }),
            Waiter::GroupAtStore => env.local.push_back(Local::ShareStoreNews { partition: self.id() }),
            Waiter::Producer { .. } | Waiter::MirrorWriter { .. } | Waiter::Deleter { .. } => {}
        }
    }

    fn reply(&self, env: &mut Env, waiter: &Waiter, reply: Reply) {
        if let Waiter::Deleter { caller, before } = *waiter {
            if matches!(reply, Reply::RecordsDeleted(Ok(_))) && !env.has_died() {
                env.tell(format_args!("has deleted {} before {before}", env.truth.name_of(self.id())));
                env.hooks.push(Hook::Deleted { partition: self.id(), before });
                env.totals.tier.record_deletions += 1;
            }
            return env.respond(caller, Response::RecordsDeleted);
        }
        if let (&Waiter::MirrorWriter { writer, sequence }, Reply::Produced(Ok(produced))) = (waiter, &reply)
        {
            if !env.has_died() {
                env.hooks.push(Hook::MirrorAcked { writer, sequence, offset: produced.base_offset });
            }
            return;
        }
        let (Waiter::Producer { caller, acks, records }, Reply::Produced(result)) = (waiter, reply) else {
            return;
        };
        if let (Ok(produced), Acks::All) = (&result, acks) {
            let end = produced.base_offset.plus(*records);
            env.hooks.push(Hook::Acked { partition: self.id(), end });
        }
        let told = result
            .and_then(|produced| produced.told(|| env.here.holds_lease))
            .map_err(|error| error.told(|| env.here.holds_lease));
        if told.as_ref().is_err_and(|error| error.code == ErrorCode::OutOfOrderSequenceNumber) {
            env.truth.judge("O3", check::may_judge_sequences(&env.truth.image, env.here.broker()));
        }
        env.respond(*caller, Response::Produce(told));
    }
}

/// Whether none of the batches is damaged, so that they may be served. Always `true` if the guard
/// `RecordsChecked` is switched off.
fn are_good(batches: &[StoredBatch]) -> bool {
    guard!(RecordsChecked, batches.iter().all(|stored| !stored.is_damaged))
}

/// Submits a request to the coordinator in `cell`, and calls `on_reply` with the reply. Rejects the request
/// with `NotCoordinator` if `cell` is `None`.
pub(crate) fn coordinate<C: Coordinator>(
    env: &mut Env,
    cell: Option<&mut Cell>,
    request: C::Request,
    then: impl FnOnce(&mut Env, C::Reply) + Send + 'static,
) {
    let Some(cell) = cell else { return then(env, C::refuse(request, ErrorCode::NotCoordinator)) };
    cell.core.coordinators_mut().request::<C>(env.clock(), request, then);
    cell.run(env);
}
