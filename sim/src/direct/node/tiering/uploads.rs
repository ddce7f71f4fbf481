//! Runs the production uploader of each replica on a simulated node, and carries out the uploader's tasks.

use super::{SharedColdReads, StoreTaskOutcome, TieringTimer};
use crate::direct::env::SimEnv;
use crate::direct::message::NodeTimer;
use crate::direct::node::cell::SimPartitionCell;
use crate::direct::node::process::SimProcess;
use crate::direct::node::sim_log::{SimLog, batch_bytes};
use crate::direct::queue::{MICRO, SimTime};
use bytes::Bytes;
use highwater_core::batch::StampedBatch;
use highwater_core::ids::{LeaderEpoch, Offset, TopicPartition};
use highwater_core::registration;
use highwater_core::replica::{Replica, RequiredDownload};
use highwater_core::retention::SegmentSummary;
use highwater_core::tier::ProducerSnapshot;
use highwater_tier::names::ObjectKind;
use highwater_tier::upload::{
    LocalLog, Uploader, UploaderContext, UploaderError, UploaderSettings, UploaderTask, UploaderWakeup,
};
use std::future::ready;
use std::sync::Arc;

/// The simulated delay between waking an uploader and its run, which on a real node happens on another thread.
const WAKE_DELAY: SimTime = 100 * MICRO;

/// The maximum number of tasks in one run of an uploader. A run that reaches it without waiting or becoming
/// idle is reported as a livelock (L12).
const TASKS_MAX: usize = 100;

/// The result of asynchronous work for which an uploader was waiting.
#[derive(Debug)]
pub(super) enum UploadOutcome {
    Done(Result<Bytes, UploaderError>),
    /// The simulated disk delay for writing this producer snapshot has elapsed, so the node must now store the
    /// snapshot.
    ProducerSnapshot(Arc<ProducerSnapshot>),
    /// An injected stall of the uploader has ended, so the node must now carry out this delayed task.
    Stalled(Box<UploaderTask>),
}

/// The replica and log state whose change wakes an idle uploader; see [`UploaderWakeup`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct UploaderTriggers {
    version: u64,
    leader_epoch: Option<LeaderEpoch>,
    log_start: Offset,
    active_segment: Offset,
    required_download: Option<RequiredDownload>,
}

impl UploaderTriggers {
    fn capture(replica: &Replica, log: &SimLog<StampedBatch>) -> Self {
        Self {
            version: replica.pointer().version,
            leader_epoch: replica.leader_epoch(),
            log_start: replica.log_start(),
            active_segment: log.segments.active().base_offset,
            required_download: replica.required_download(),
        }
    }
}

/// The tiered-storage state of one replica: its uploader, the uploader's schedule, and a handle to the node's
/// reads from the object store.
#[derive(Debug)]
pub(crate) struct ReplicaTiering {
    pub(crate) settings: UploaderSettings,
    pub(crate) cold: SharedColdReads,
    uploader: Uploader,
    /// Whether the uploader is waiting for one of its tasks to complete.
    is_busy: bool,
    /// The replica and log state at the time when the uploader last became idle, or `None` before that. Any
    /// change of this state wakes the uploader.
    triggers: Option<UploaderTriggers>,
    /// The value of the log's `appended_bytes` at which the idle uploader must run again, or `None` if log
    /// growth does not wake it.
    run_at_bytes: Option<u64>,
    run_at: Option<SimTime>,
}

impl ReplicaTiering {
    pub(crate) fn new(
        partition: TopicPartition,
        seed: u64,
        settings: UploaderSettings,
        cold: SharedColdReads,
    ) -> Self {
        let uploader = Uploader::new(partition, seed);
        Self { settings, cold, uploader, is_busy: false, triggers: None, run_at_bytes: None, run_at: None }
    }

    /// Schedules a run of the uploader at time `at`, unless the uploader is busy or a run is already scheduled
    /// by then.
    fn schedule_run(&mut self, env: &mut SimEnv, partition: TopicPartition, at: SimTime) {
        if !self.is_busy && self.run_at.is_none_or(|scheduled| at < scheduled) {
            self.run_at = Some(at);
            env.schedule(at, NodeTimer::Tier(TieringTimer::UploaderRun(partition)));
        }
    }

    /// Schedules a run of the uploader after `WAKE_DELAY`.
    pub(crate) fn wake(&mut self, env: &mut SimEnv, partition: TopicPartition) {
        self.schedule_run(env, partition, env.now + WAKE_DELAY);
    }

    /// Wakes the uploader if the replica's `UploaderTriggers`, such as its leader epoch or active segment, have
    /// changed since the uploader became idle, or if the log has grown by the number of bytes that the uploader
    /// waits for.
    pub(crate) fn after_step(&mut self, env: &mut SimEnv, replica: &Replica, log: &SimLog<StampedBatch>) {
        let has_grown = self.run_at_bytes.is_some_and(|bytes| log.appended_bytes() >= bytes);
        if has_grown || self.triggers != Some(UploaderTriggers::capture(replica, log)) {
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

    /// Reports that the log cleaner has never compacted this log. Only simulations that run production brokers
    /// compact logs.
    fn was_cleaned(&self) -> bool {
        false
    }

    fn compaction_count(&self) -> u64 {
        0
    }
}

/// Whether the disk of the node that executes the current step is low on free space.
fn is_disk_low(env: &SimEnv) -> bool {
    env.bucket.as_ref().is_some_and(|bucket| bucket.low_disks.contains(&env.current_node.node))
}

impl SimPartitionCell {
    /// Returns the next task of the replica's uploader, or `None` if the uploader is busy, becomes idle or does
    /// not exist. Records when an idle uploader must run again.
    fn next_task(
        &mut self,
        env: &mut SimEnv,
        generation: Option<u32>,
        metadata_offset: Offset,
    ) -> Option<UploaderTask> {
        let (replica, log, tier) = self.with_tier()?;
        if tier.is_busy {
            return None;
        }
        let ageing_time = env.ageing_time();
        let settings = &tier.settings;
        let is_disk_nearly_full = is_disk_low(env);
        let local = UploaderContext {
            replica,
            log,
            settings,
            generation,
            metadata_offset,
            ageing_time,
            is_disk_nearly_full,
        };
        let task = tier.uploader.next_task(env.clock(), &local);
        match &task {
            UploaderTask::Sleep(UploaderWakeup { until, after_bytes }) => {
                tier.triggers = Some(UploaderTriggers::capture(replica, log));
                tier.run_at_bytes = after_bytes.map(|bytes| log.appended_bytes() + bytes);
                if let Some(until) = until {
                    tier.schedule_run(env, replica.partition(), until.as_nanos().max(env.now + 1));
                }
                return None;
            }
            UploaderTask::Propose(proposal) => {
                // The node's clock may have been set back since the uploader decided on this proposal.
                let ageing_time = ageing_time.max(env.true_clock().wall);
                env.oracle_state
                    .check_pointer_proposal(&UploaderContext { ageing_time, ..local }, &proposal.pointer);
            }
            _ => {}
        }
        Some(task)
    }

    /// Reads the local log's batches from `from` to `until` for an upload to the object store. The last batch
    /// may be truncated at `bytes_max`, unless it is also the first. If a batch is damaged, reports that to the
    /// replica and fails.
    fn read_for_upload(
        &mut self,
        env: &mut SimEnv,
        from: Offset,
        until: Offset,
        bytes_max: usize,
    ) -> Result<Bytes, UploaderError> {
        let mut bytes = Vec::new();
        let mut is_damaged = false;
        let batches = self.log().batches().skip(self.log().position(from));
        for stored in batches.take_while(|stored| stored.header().base_offset < until) {
            is_damaged |= stored.is_damaged;
            let is_first = bytes.is_empty();
            bytes.extend_from_slice(&batch_bytes(&stored.batch));
            if bytes.len() >= bytes_max {
                bytes.truncate(if is_first { bytes.len() } else { bytes_max });
                break;
            }
        }
        if is_damaged {
            self.check_for_damage(env, from);
            return Err(UploaderError::Disk("a batch is damaged".to_owned()));
        }
        Ok(bytes.into())
    }
}

impl SimProcess {
    /// Wakes the uploaders of all replicas on this node.
    pub(super) fn wake_uploaders(&mut self, env: &mut SimEnv) {
        for (partition, cell) in &mut self.partitions.cells {
            if let Some(tier) = &mut cell.tier {
                tier.wake(env, *partition);
            }
        }
    }

    pub(super) fn handle_uploader_timer(&mut self, env: &mut SimEnv, partition: TopicPartition) {
        let tier = self.partitions.cells.get_mut(&partition).and_then(|cell| cell.tier.as_mut());
        if tier.is_some_and(|tier| tier.run_at.take_if(|at| *at <= env.now).is_some()) {
            self.run_uploader(env, partition);
        }
    }

    /// Carries out the tasks of a partition's uploader until the uploader waits for a result or becomes idle.
    fn run_uploader(&mut self, env: &mut SimEnv, partition: TopicPartition) {
        let generation = self.tiering().maintenance.marker.as_ref().map(|marker| marker.generation);
        for _ in 0..TASKS_MAX {
            let cell = self.partitions.cells.get_mut(&partition).filter(|_| !env.has_died());
            let Some(task) = cell.and_then(|cell| cell.next_task(env, generation, self.applied)) else {
                return;
            };
            let may_stall = matches!(task, UploaderTask::Propose(_) | UploaderTask::Input(_));
            match may_stall.then(|| env.bucket().draw_stall()).flatten() {
                Some(stall) => {
                    self.spawn_upload_work(
                        env,
                        partition,
                        stall,
                        ready(UploadOutcome::Stalled(Box::new(task))),
                    );
                }
                None => self.execute_uploader_task(env, partition, task),
            }
        }
        let name = env.oracle_state.name_of(partition);
        env.oracle_state
            .report_violation("L12", format_args!("the uploader of {name} never runs out of tasks"));
    }

    fn execute_uploader_task(&mut self, env: &mut SimEnv, partition: TopicPartition, task: UploaderTask) {
        let store = self.tiering().store.clone();
        let cell = self.partitions.cells.get_mut(&partition).expect("the cell that issued the task exists");
        match task {
            UploaderTask::Get { name, range, offsets } => {
                self.spawn_upload_work(env, partition, 0, async move {
                    let body = store.get(&name.to_string(), range).await;
                    UploadOutcome::Done(
                        body.map_err(|error| UploaderError::from_get_error(error, name, offsets)),
                    )
                });
            }
            UploaderTask::Put { name, parts } => {
                env.totals.tier.chunks_uploaded += u64::from(name.kind == ObjectKind::Chunk);
                self.spawn_upload_work(env, partition, 0, async move {
                    let put = store.put(&name.to_string(), parts).await;
                    UploadOutcome::Done(put.map(|()| Bytes::new()).map_err(UploaderError::Store))
                });
            }
            UploaderTask::ReadLog { from, until, bytes_max } => {
                let read = cell.read_for_upload(env, from, until, bytes_max);
                let delay = env.flush_delay();
                self.spawn_upload_work(env, partition, delay, ready(UploadOutcome::Done(read)));
            }
            UploaderTask::PersistProducerSnapshot(snapshot) => {
                let delay = env.flush_delay();
                self.spawn_upload_work(
                    env,
                    partition,
                    delay,
                    ready(UploadOutcome::ProducerSnapshot(snapshot)),
                );
            }
            UploaderTask::Propose(proposal) => {
                let (name, pointer) = (env.oracle_state.name_of(partition), proposal.pointer);
                let (version, kind, offsets) =
                    (pointer.version, pointer.kind, pointer.start.0..pointer.end.0);
                env.record_key_event(format_args!(
                    "proposes pointer {version} of {name}: {kind:?}, {offsets:?}"
                ));
                self.broker_input(env, registration::LifecycleInput::ProposePointer(proposal));
            }
            UploaderTask::Input(input) => {
                let before = cell.replica().local_start();
                cell.input(env, input);
                let is_local = cell.replica().log_start() < cell.replica().local_start();
                let has_deleted = is_local && cell.replica().local_start() > before;
                env.totals.tier.local_deletions += u64::from(has_deleted);
                env.totals.tier.low_disk_deletions += u64::from(has_deleted && is_disk_low(env));
            }
            UploaderTask::Report(failure) => env.record_key_event(failure),
            UploaderTask::Sleep(_) => unreachable!("the cell schedules the uploader's next run itself"),
        }
    }

    /// Spawns `work` after `delay`, and marks the partition's uploader as busy until the work completes.
    fn spawn_upload_work(
        &mut self,
        env: &mut SimEnv,
        partition: TopicPartition,
        delay: SimTime,
        work: impl Future<Output = UploadOutcome> + 'static,
    ) {
        let cell = self.partitions.cells.get_mut(&partition).expect("the cell that issued the task exists");
        cell.tier.as_mut().expect("the cell has an uploader").is_busy = true;
        let instance_id = cell.instance_id;
        self.tiering()
            .tasks
            .spawn(env, delay, async move { StoreTaskOutcome::Upload(partition, instance_id, work.await) });
    }

    pub(super) fn finish_upload_work(
        &mut self,
        env: &mut SimEnv,
        partition: TopicPartition,
        instance_id: u64,
        outcome: UploadOutcome,
    ) {
        let cell = self.partitions.cells.get_mut(&partition).filter(|cell| cell.instance_id == instance_id);
        let Some(tier) = cell.and_then(|cell| cell.tier.as_mut()) else { return };
        tier.is_busy = false;
        let result = match outcome {
            UploadOutcome::Done(result) => tier.uploader.complete_task(result),
            UploadOutcome::ProducerSnapshot(_) if !env.try_disk_operation() => return,
            UploadOutcome::ProducerSnapshot(snapshot) => {
                env.record_key_event(format_args!(
                    "persists the producer snapshot of {} at {}",
                    env.oracle_state.name_of(partition),
                    snapshot.end
                ));
                self.log_dir.producer_snapshots.insert(partition, snapshot);
                tier.uploader.complete_task(Ok(Bytes::new()))
            }
            UploadOutcome::Stalled(task) => {
                self.execute_uploader_task(env, partition, *task);
                Ok(())
            }
        };
        if let Err(failure) = result {
            env.record_key_event(format_args!(
                "the uploader of {} fails: {failure}",
                env.oracle_state.name_of(partition)
            ));
        }
        self.run_uploader(env, partition);
    }
}
