//! Runs the production uploader of each replica on a simulated node, and carries out the uploader's tasks.

use super::{Outcome, SharedCold, TierDue};
use crate::direct::env::Env;
use crate::direct::message::Due;
use crate::direct::node::cell::Cell;
use crate::direct::node::process::Process;
use crate::direct::node::store::{SimLog, whole};
use crate::direct::queue::{MICRO, Time};
use bytes::Bytes;
use highwater_core::batch::StampedBatch;
use highwater_core::ids::{LeaderEpoch, Offset, TopicPartition};
use highwater_core::registration;
use highwater_core::replica::{Replica, TierNeed};
use highwater_core::retention::SegmentSummary;
use highwater_core::tier::Border;
use highwater_tier::names::ObjectKind;
use highwater_tier::upload::{Failure, Local, LocalLog, Rest, Rules, Task, Uploader};
use std::future::ready;
use std::sync::Arc;

/// The simulated delay between waking an uploader and its run, which on a real node happens on another thread.
const HAND_OVER: Time = 100 * MICRO;

/// The maximum number of tasks in one run of an uploader. A run with more tasks, none of which takes time, is
/// reported as a livelock (L12).
const TASKS_MAX: usize = 100;

/// The result of asynchronous work for which an uploader was waiting.
#[derive(Debug)]
pub(super) enum UploadOutcome {
    Done(Result<Bytes, Failure>),
    /// The delay of writing this producer snapshot has elapsed; the snapshot is now to be stored on disk.
    Border(Arc<Border>),
    /// An injected stall has ended, and the delayed task is now to be carried out.
    Stalled(Box<Task>),
}

/// The replica and log state whose change wakes an idle uploader; see [`Rest`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Watched {
    version: u64,
    leader_epoch: Option<LeaderEpoch>,
    log_start: Offset,
    active_segment: Offset,
    need: Option<TierNeed>,
}

impl Watched {
    fn of(replica: &Replica, log: &SimLog<StampedBatch>) -> Self {
        Self {
            version: replica.pointer().version,
            leader_epoch: replica.leader_epoch(),
            log_start: replica.log_start(),
            active_segment: log.segments.active().base_offset,
            need: replica.tier_need(),
        }
    }
}

/// The tiered-storage state of one replica: its uploader, the uploader's schedule, and a handle to the node's
/// cold reads.
#[derive(Debug)]
pub(crate) struct CellTier {
    pub(crate) rules: Rules,
    pub(crate) cold: SharedCold,
    uploader: Uploader,
    /// Whether the uploader is waiting for one of its tasks to complete.
    is_busy: bool,
    /// The replica and log state at the time when the uploader last became idle.
    watched: Option<Watched>,
    /// The log's total of appended bytes at which the uploader must run again.
    turn_at_bytes: Option<u64>,
    turn_at: Option<Time>,
}

impl CellTier {
    pub(crate) const fn new(partition: TopicPartition, seed: u64, rules: Rules, cold: SharedCold) -> Self {
        let uploader = Uploader::new(partition, seed);
        Self { rules, cold, uploader, is_busy: false, watched: None, turn_at_bytes: None, turn_at: None }
    }

    /// Schedules a run of the uploader at time `at`, unless the uploader is busy or a run is already scheduled
    /// by then.
    fn plan_turn(&mut self, env: &mut Env, partition: TopicPartition, at: Time) {
        if !self.is_busy && self.turn_at.is_none_or(|planned| at < planned) {
            self.turn_at = Some(at);
            env.plan(at, Due::Tier(TierDue::Turn(partition)));
        }
    }

    /// Schedules a run of the uploader after `WAKE_DELAY`.
    pub(crate) fn wake(&mut self, env: &mut Env, partition: TopicPartition) {
        self.plan_turn(env, partition, env.now + HAND_OVER);
    }

    /// Wakes the uploader if the replica's last step has changed the trigger state or has appended enough
    /// bytes.
    pub(crate) fn after_step(&mut self, env: &mut Env, replica: &Replica, log: &SimLog<StampedBatch>) {
        let has_grown = self.turn_at_bytes.is_some_and(|bytes| log.appended_bytes() >= bytes);
        if has_grown || self.watched != Some(Watched::of(replica, log)) {
            self.wake(env, replica.partition());
        }
    }
}

impl LocalLog for SimLog<StampedBatch> {
    fn segments(&self) -> Vec<SegmentSummary> {
        self.segments.all().to_vec()
    }

    fn bytes_from(&self, offset: Offset) -> u64 {
        let later = self.batches().rev().take_while(|stored| stored.header().next_offset() > offset);
        later.map(|stored| stored.batch.size_bytes() as u64).sum()
    }

    /// Always returns `false`: only the full-node driver compacts logs.
    fn was_cleaned(&self) -> bool {
        false
    }

    fn cleanings(&self) -> u64 {
        0
    }
}

/// Whether the disk of the node that executes the current step is low on free space.
fn is_disk_low(env: &Env) -> bool {
    env.bucket.as_ref().is_some_and(|bucket| bucket.low_disks.contains(&env.here.node))
}

impl Cell {
    /// Returns the uploader's next task, or `None` if the uploader is busy or becomes idle. Records when an
    /// idle uploader must run again.
    fn next_task(&mut self, env: &mut Env, generation: Option<u32>, metadata_offset: Offset) -> Option<Task> {
        let (replica, log, tier) = self.with_tier()?;
        if tier.is_busy {
            return None;
        }
        let ageing_time = env.ageing_time();
        let rules = &tier.rules;
        let is_disk_short = is_disk_low(env);
        let local = Local { replica, log, rules, generation, metadata_offset, ageing_time, is_disk_short };
        let task = tier.uploader.next(env.clock(), &local);
        match &task {
            Task::Rest(Rest { until, after_bytes }) => {
                tier.watched = Some(Watched::of(replica, log));
                tier.turn_at_bytes = after_bytes.map(|bytes| log.appended_bytes() + bytes);
                if let Some(until) = until {
                    tier.plan_turn(env, replica.partition(), until.as_nanos().max(env.now + 1));
                }
                return None;
            }
            Task::Propose(proposal) => {
                // The node's clock may have been set back since the uploader decided on this proposal.
                let ageing_time = ageing_time.max(env.right_clock().wall);
                env.truth.proposes(&Local { ageing_time, ..local }, &proposal.pointer);
            }
            _ => {}
        }
        Some(task)
    }

    /// Reads batches from the local log for a chunk, and fails if one is damaged. The last batch may be cut off
    /// at `bytes_max`, unless it is also the first.
    fn read_for_upload(
        &mut self,
        env: &mut Env,
        from: Offset,
        until: Offset,
        bytes_max: usize,
    ) -> Result<Bytes, Failure> {
        let mut bytes = Vec::new();
        let mut is_damaged = false;
        let wanted = self.log().batches().skip(self.log().position(from));
        for stored in wanted.take_while(|stored| stored.header().base_offset < until) {
            is_damaged |= stored.is_damaged;
            let is_first = bytes.is_empty();
            bytes.extend_from_slice(&whole(&stored.batch));
            if bytes.len() >= bytes_max {
                bytes.truncate(if is_first { bytes.len() } else { bytes_max });
                break;
            }
        }
        if is_damaged {
            self.examine(env, from);
            return Err(Failure::Disk("a batch is damaged".to_owned()));
        }
        Ok(bytes.into())
    }
}

impl Process {
    /// Wakes the uploaders of all replicas on this node.
    pub(super) fn wake_uploaders(&mut self, env: &mut Env) {
        for (partition, cell) in &mut self.partitions.cells {
            if let Some(tier) = &mut cell.tier {
                tier.wake(env, *partition);
            }
        }
    }

    pub(super) fn turn_due(&mut self, env: &mut Env, partition: TopicPartition) {
        let tier = self.partitions.cells.get_mut(&partition).and_then(|cell| cell.tier.as_mut());
        if tier.is_some_and(|tier| tier.turn_at.take_if(|at| *at <= env.now).is_some()) {
            self.take_turn(env, partition);
        }
    }

    /// Carries out the tasks of a partition's uploader until the uploader waits for a result or becomes idle.
    fn take_turn(&mut self, env: &mut Env, partition: TopicPartition) {
        let generation = self.tiering().duties.claim.as_ref().map(|claim| claim.generation);
        for _ in 0..TASKS_MAX {
            let cell = self.partitions.cells.get_mut(&partition).filter(|_| !env.has_died());
            let Some(task) = cell.and_then(|cell| cell.next_task(env, generation, self.applied)) else {
                return;
            };
            let may_stall = matches!(task, Task::Propose(_) | Task::Input(_));
            match may_stall.then(|| env.bucket().stall()).flatten() {
                Some(stall) => {
                    self.wait_for(env, partition, stall, ready(UploadOutcome::Stalled(Box::new(task))));
                }
                None => self.carry_out(env, partition, task),
            }
        }
        let name = env.truth.name_of(partition);
        env.truth.complain("L12", format_args!("the uploader of {name} never runs out of tasks"));
    }

    fn carry_out(&mut self, env: &mut Env, partition: TopicPartition, task: Task) {
        let store = self.tiering().store.clone();
        let cell = self.partitions.cells.get_mut(&partition).expect("the cell that issued the task exists");
        match task {
            Task::Get { name, range, offsets } => self.wait_for(env, partition, 0, async move {
                let body = store.get(&name.to_string(), range).await;
                UploadOutcome::Done(body.map_err(|error| Failure::of_get(error, name, offsets)))
            }),
            Task::Put { name, parts } => {
                env.totals.tier.pieces += u64::from(name.kind == ObjectKind::Piece);
                self.wait_for(env, partition, 0, async move {
                    let put = store.put(&name.to_string(), parts).await;
                    UploadOutcome::Done(put.map(|()| Bytes::new()).map_err(Failure::Store))
                });
            }
            Task::ReadLog { from, until, bytes_max } => {
                let read = cell.read_for_upload(env, from, until, bytes_max);
                let delay = env.flush_delay();
                self.wait_for(env, partition, delay, ready(UploadOutcome::Done(read)));
            }
            Task::KeepBorder(border) => {
                let delay = env.flush_delay();
                self.wait_for(env, partition, delay, ready(UploadOutcome::Border(border)));
            }
            Task::Propose(proposal) => {
                let (name, pointer) = (env.truth.name_of(partition), proposal.pointer);
                let (version, kind, offsets) =
                    (pointer.version, pointer.kind, pointer.start.0..pointer.end.0);
                env.tell(format_args!("proposes pointer {version} of {name}: {kind:?}, {offsets:?}"));
                self.broker_input(env, registration::Input::ProposePointer(proposal));
            }
            Task::Input(input) => {
                let before = cell.replica().local_start();
                cell.input(env, input);
                let is_local = cell.replica().log_start() < cell.replica().local_start();
                let has_deleted = is_local && cell.replica().local_start() > before;
                env.totals.tier.local_deletions += u64::from(has_deleted);
                env.totals.tier.low_disk_deletions += u64::from(has_deleted && is_disk_low(env));
            }
            Task::Report(failure) => env.tell(failure),
            Task::Rest(_) => unreachable!("the cell schedules the uploader's next run itself"),
        }
    }

    /// Spawns `work` after `delay`, and marks the partition's uploader as busy until the work completes.
    fn wait_for(
        &mut self,
        env: &mut Env,
        partition: TopicPartition,
        after: Time,
        work: impl Future<Output = UploadOutcome> + 'static,
    ) {
        let cell = self.partitions.cells.get_mut(&partition).expect("the cell that issued the task exists");
        cell.tier.as_mut().expect("the cell has an uploader").is_busy = true;
        let number = cell.number;
        self.tiering().tasks.spawn(env, after, async move { Outcome::Upload(partition, number, work.await) });
    }

    pub(super) fn upload_done(
        &mut self,
        env: &mut Env,
        partition: TopicPartition,
        number: u64,
        outcome: UploadOutcome,
    ) {
        let cell = self.partitions.cells.get_mut(&partition).filter(|cell| cell.number == number);
        let Some(tier) = cell.and_then(|cell| cell.tier.as_mut()) else { return };
        tier.is_busy = false;
        let result = match outcome {
            UploadOutcome::Done(result) => tier.uploader.done(result),
            UploadOutcome::Border(_) if !env.disk_operation() => return,
            UploadOutcome::Border(border) => {
                env.tell(format_args!(
                    "persists the producer snapshot of {} at {}",
                    env.truth.name_of(partition),
                    border.end
                ));
                self.log_dir.borders.insert(partition, border);
                tier.uploader.done(Ok(Bytes::new()))
            }
            UploadOutcome::Stalled(task) => {
                self.carry_out(env, partition, *task);
                Ok(())
            }
        };
        if let Err(failure) = result {
            env.tell(format_args!("the uploader of {} fails: {failure}", env.truth.name_of(partition)));
        }
        self.take_turn(env, partition);
    }
}
