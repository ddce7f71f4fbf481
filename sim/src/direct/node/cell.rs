//! A partition replica on a simulated node: the cell of the node, over a simulated log, and the clients who wait for it.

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

/// The most batches in an answer.
const FETCH_BATCHES_MAX: usize = 50;

/// The partitions of a node.
pub(crate) type Cells = SortedMap<TopicPartition, Cell>;

/// Who waits under a token.
#[derive(Debug)]
pub(crate) enum Waiter {
    /// A producer, for so many records to be stored.
    Producer { caller: Caller, acks: Acks, records: i64 },
    /// A producer to the mirror's topic, for its batch with this sequence.
    MirrorWriter { writer: usize, sequence: Sequence },
    /// A client's fetch or its session, for news.
    Fetch { watcher: Watcher, place: (Slot, WatchNumber) },
    /// The share group, for news.
    Group { watch: u64 },
    /// The share group, for the object store.
    GroupAtStore,
    /// An operator, for the records before an offset to be deleted.
    Deleter { caller: Caller, before: Offset },
    /// A follower, whose session is to be looked at again.
    Follower { broker: BrokerId, place: (Slot, WatchNumber) },
}

/// One partition on one node.
#[derive(Debug)]
pub(crate) struct Cell {
    core: cell::Cell<Waiter, Env>,
    /// Tells it from earlier cells of the partition, which gave out the same tokens.
    pub(crate) number: u64,
    pub(crate) storage: Storage,
    /// What the oracles have seen of it.
    pub(crate) seen_high_watermark: Offset,
    /// Where the log ended when its coordinators were last compared with a reload.
    pub(crate) audited_end: Offset,
    /// The epoch in which the oracles last saw it lead.
    seen_epoch: Option<LeaderEpoch>,
    /// Its part in the object store, if the run has one.
    pub(crate) tier: Option<CellTier>,
}

impl Cell {
    /// Opens a replica over what its log holds; its high-watermark checkpoint may lag as far as it likes.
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
                .expect("the simulated log keeps whole batches in order");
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

    /// The machines that decide for it.
    pub(crate) const fn core(&self) -> &cell::Cell<Waiter, Env> {
        &self.core
    }

    pub(crate) const fn replica(&self) -> &Replica {
        self.core.replica()
    }

    pub(crate) const fn log(&self) -> &SimLog<StampedBatch> {
        &self.storage.log
    }

    /// Its part in the object store, beside what that looks at.
    pub(super) fn with_tier(&mut self) -> Option<(&Replica, &SimLog<StampedBatch>, &mut CellTier)> {
        Some((self.core.replica(), &self.storage.log, self.tier.as_mut()?))
    }

    /// Takes the role that the metadata give it, or a change of its ISR.
    pub(crate) fn take_role(&mut self, env: &mut Env, state: &PartitionState, image: &MetadataImage) {
        let inactive = || image.inactive_replicas(self.storage.id, state);
        self.core.take_role(env.clock(), env.here.broker(), state, inactive);
        self.note_leadership(env);
        self.run(env);
    }

    /// Tells the oracles if it has begun to lead. A replica that was elected may have waited for the object store.
    fn note_leadership(&mut self, env: &mut Env) {
        let leads_in = self.replica().leader_epoch();
        if std::mem::replace(&mut self.seen_epoch, leads_in) != leads_in && leads_in.is_some() {
            env.hooks.push(Hook::Led { node: env.here.node, partition: self.id() });
        }
    }

    /// Hands one input in and carries out what follows.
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

    /// A client's produce request.
    pub(crate) fn produce(&mut self, env: &mut Env, caller: Caller, batch: ValidBatch, acks: Acks) {
        let records = i64::from(batch.header().record_count);
        let token = self.wait(Waiter::Producer { caller, acks, records });
        self.input(env, Input::Produce { token, batch, acks, leader_epoch: None });
    }

    /// A batch with acks=all, of a producer that is no client on the network.
    pub(crate) fn produce_for(&mut self, env: &mut Env, waiter: Waiter, batch: ValidBatch) {
        let token = self.wait(waiter);
        self.input(env, Input::Produce { token, batch, acks: Acks::All, leader_epoch: None });
    }

    /// An operator deletes so many thousandths of the committed records.
    pub(crate) fn delete_records(&mut self, env: &mut Env, caller: Caller, permille: i64) {
        let replica = self.replica();
        let before =
            replica.log_start().plus((replica.high_watermark().0 - replica.log_start().0) * permille / 1000);
        if let Some(known) =
            env.truth.partitions.get_mut(&self.id()).filter(|_| replica.leader_epoch().is_some())
        {
            known.log_start = known.log_start.max(before);
        }
        env.tell(format_args!("is asked to delete {} before {before}", env.truth.name_of(self.id())));
        let token = self.wait(Waiter::Deleter { caller, before });
        self.input(env, Input::DeleteRecords { token, before });
    }

    /// As [`Cell::fetch`], with the aborted transactions that the reader has to skip.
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

    /// What a client may read, within a limit.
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
                // The replica decides; then it is read once more, as the node does.
                self.examine(env, from.offset);
                self.read(from, limit)
            }
            read => read,
        }
    }

    /// The same from the disk alone, and damage is left as it is.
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

    /// Somebody reads from `offset` on, or has come upon a damaged batch there. The replica decides what to do about it.
    pub(super) fn examine(&mut self, env: &mut Env, offset: Offset) {
        if let Some(range) = self.log().damage_from(offset).filter(|_| !self.core.has_failed()) {
            let name = env.truth.name_of(self.id());
            env.tell(format_args!("records {} to {} of {name} are damaged", range.first, range.next));
            self.input(env, Input::Damaged(range));
        }
    }

    /// The latest offset, once it can be told (KIP-207).
    pub(crate) fn latest(&self, asked: Option<LeaderEpoch>) -> Result<(Offset, LeaderEpoch), ErrorCode> {
        const LATEST: i64 = -1;
        match self.replica().list_offset(LATEST, Isolation::ReadUncommitted, asked)? {
            ListedOffset::Found { offset, leader_epoch, .. } => Ok((offset, leader_epoch)),
            ListedOffset::Lookup { .. } | ListedOffset::LookupMaxTimestamp { .. } => {
                unreachable!("the latest offset needs no look into the log")
            }
        }
    }

    /// Serves a follower's session.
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

    /// A leader's answer. What its fetcher is to know of it comes back.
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
            env.tell(format_args!("misfit: {why}"));
        }
        delivered.change(self.id(), leader)
    }

    /// Has a waiter hear of records beyond an offset.
    pub(crate) fn watch(&mut self, env: &mut Env, waiter: Waiter, beyond: Offset) -> Token {
        let token = self.wait(waiter);
        self.input(env, Input::Watch { token, beyond, isolation: Isolation::ReadUncommitted });
        token
    }

    /// Hands something to the machines and carries out what follows.
    pub(super) fn step(&mut self, env: &mut Env, step: impl FnOnce(&mut cell::Cell<Waiter, Env>, Now)) {
        step(&mut self.core, env.clock());
        self.run(env);
    }

    pub(super) fn wait(&mut self, waiter: Waiter) -> Token {
        let token = self.core.token();
        self.core.wait(token, waiter);
        token
    }

    /// Whoever waits under this token has gone.
    pub(crate) fn forget(&mut self, env: &mut Env, token: Token) {
        self.core.forget(env.clock(), token);
        self.run(env);
    }

    /// Something is due.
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
            // The replica was removed meanwhile, and this is the one in its place.
            CellDue::Appended { cell_number } if cell_number != self.number => return,
            CellDue::Appended { .. } => self.core.appended(now, disk.append_comes_back()),
            CellDue::Loaded(reading) => return self.loaded(env, reading),
            CellDue::Scrubbed => return self.examine(env, Offset::ZERO),
        }
        self.run(env);
    }

    /// The coordinators' log has been read: to its end, and at one moment.
    fn loaded(&mut self, env: &mut Env, reading: Reading) {
        let (now, records, end) = (env.clock(), self.log().records(), self.log().end());
        self.core.coordinators_mut().load(now, reading, records);
        self.core.coordinators_mut().load_finished(now, reading, end);
        self.run(env);
        env.hooks.push(Hook::Loaded { node: env.here.node, partition: self.id() });
    }

    /// Carries out what follows from the inputs so far, and tells everyone.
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
                    env.truth.complain("O24", format_args!("a record of a coordinator's log: {error:?}"));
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

/// Whether these batches may be served: each was checked, and is what was written.
fn are_good(batches: &[StoredBatch]) -> bool {
    guard!(RecordsChecked, batches.iter().all(|stored| !stored.is_damaged))
}

/// Asks the coordinator that lives on a partition, if that is here.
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
