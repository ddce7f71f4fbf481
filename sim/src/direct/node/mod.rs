//! A simulated node of the direct driver: a disk, and the broker process that runs on that disk while the node
//! is up.
//!
//! The event loop starts, steps and terminates each [`Node`]. The submodules supply the clock, disk and network
//! to the production state machines, and carry out their effects.

pub(super) mod administration;
pub(super) mod broker;
pub(super) mod cell;
pub(super) mod config;
pub(super) mod fetching;
pub(super) mod groups;
pub(super) mod healing;
pub(super) mod log_dir;
pub(super) mod meta;
pub(super) mod meta_disk;
pub(super) mod process;
pub(super) mod replica_updates;
pub(super) mod replication;
pub(super) mod schemas;
pub(super) mod segments;
pub(super) mod sharing;
pub(super) mod sim_log;
pub(super) mod step_context;
pub(super) mod storage;
pub(super) mod tiering;
pub(crate) mod transacting;

use crate::direct::env::SimEnv;
use crate::direct::fault_budget::DataLossTimes;
use crate::direct::message::{CellTimer, NodeTimer, SimMessage};
use crate::direct::network::EndpointId;
use crate::direct::queue::MILLI;
use cell::SimPartitionCell;
use config::NodeConfig;
use highwater_core::batch::StampedBatch;
use highwater_core::ids::{DirectoryId, Offset, TopicPartition};
use highwater_core::metadata::MetadataImage;
use highwater_core::registration::LifecycleInput;
use log_dir::LogDir;
use meta::MetadataReplica;
use meta_disk::MetaDisk;
use process::SimProcess;
use sim_log::SimLog;
use std::sync::Arc;
use step_context::{CurrentNode, broker_of};

/// The state of a node's process: running, paused or down.
///
/// A node is created `Down`, and `Node::start` moves it to `Up`. Injected faults move it between `Up` and
/// `Paused`. `Node::terminate` moves it from any state to `Down`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NodeRunState {
    Up,
    /// The node's process is suspended, as by a signal or a long garbage collection. Its events wait until it
    /// resumes.
    Paused,
    Down,
}

/// A simulated broker node: its disk and, while the node is up or paused, its process.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) index: usize,
    /// The number of times that a process has started on this node.
    pub(crate) incarnation: u32,
    pub(crate) run_state: NodeRunState,
    process: Option<Box<SimProcess>>,
    /// The node's disk while no process is running. A running process owns the disk, and this field is then
    /// `None`.
    disk: Option<(MetaDisk, LogDir)>,
    config: Arc<NodeConfig>,
    /// Whether the node also loses power when its process crashes at the disk operation that fault injection
    /// has chosen.
    pub(crate) loses_power_on_crash: bool,
    pub(crate) losses: DataLossTimes,
}

/// Returns the id of the log directory that the node with this index has at the start of a run.
pub(crate) const fn initial_directory_id(index: usize) -> DirectoryId {
    DirectoryId([index as u8 + 1; 16])
}

/// Returns the directory id of the empty disk that replaces the node's initial disk after a disk loss.
const fn replacement_directory_id(index: usize) -> DirectoryId {
    DirectoryId([index as u8 + 0x81; 16])
}

impl Node {
    pub(crate) fn new(index: usize, config: Arc<NodeConfig>) -> Self {
        Self {
            index,
            incarnation: 0,
            run_state: NodeRunState::Down,
            process: None,
            disk: Some((MetaDisk::new(initial_directory_id(index), config.clone()), LogDir::default())),
            config,
            loses_power_on_crash: false,
            losses: DataLossTimes::default(),
        }
    }

    /// Whether a produce request with acks=all is acknowledged only after its records are flushed to disk.
    pub(crate) fn is_durable(&self) -> bool {
        self.config.is_durable
    }

    /// Returns the partition replicas that the node's process has open, or none if the node is down.
    pub(crate) fn cells(&self) -> impl Iterator<Item = &SimPartitionCell> {
        self.process.iter().flat_map(|process| process.partitions.cells.values())
    }

    pub(crate) fn cell(&self, id: TopicPartition) -> Option<&SimPartitionCell> {
        self.process.as_deref()?.partitions.cells.get(&id)
    }

    /// Returns the running process's replica of the metadata log, or `None` if the node is down.
    pub(crate) fn meta(&self) -> Option<&MetadataReplica> {
        self.process.as_deref().map(|process| &process.meta)
    }

    /// Returns the status of the last healing round, if the node is the active controller.
    pub(crate) fn healing_status(&self) -> Option<Arc<highwater_core::healing::HealingStatus>> {
        self.process.as_deref()?.healing.status.clone()
    }

    fn disk(&self) -> (&MetaDisk, &LogDir) {
        match (self.process.as_deref(), &self.disk) {
            (Some(process), _) => (&process.meta.disk, &process.log_dir),
            (None, Some((meta, log_dir))) => (meta, log_dir),
            (None, None) => unreachable!("either the process or the node owns the disk"),
        }
    }

    /// Returns the metadata state on the node's disk, whether or not a process is running.
    pub(crate) fn meta_disk(&self) -> &MetaDisk {
        self.disk().0
    }

    /// Returns this node's log of a partition, whether or not a process has the log open.
    pub(crate) fn log(&self, id: TopicPartition) -> Option<&SimLog<StampedBatch>> {
        self.cell(id).map(SimPartitionCell::log).or_else(|| self.disk().1.log(id))
    }

    /// Whether `image` contains the registration of the broker's current incarnation.
    pub(crate) fn is_registered(&self, image: &MetadataImage) -> bool {
        let epoch = self.process.as_deref().and_then(|process| process.broker.epoch());
        epoch.is_some() && image.broker(broker_of(self.index)).map(|registration| registration.epoch) == epoch
    }

    /// Checks the running broker against the newest committed metadata. The broker must not hold a lease at a
    /// time when a controller may fence it (O48), and an active broker must have persisted its broker epoch
    /// (O44). Does nothing if the node is down.
    pub(crate) fn check_registration(&self, env: &mut SimEnv) {
        let Some(process) = self.process.as_deref() else { return };
        let id = broker_of(self.index);
        process.broker.check_lease(env, id);
        let image = &env.oracle_state.image;
        let is_active = self.is_registered(image)
            && image.broker(id).is_some_and(|registration| registration.is_active());
        if is_active && process.log_dir.persisted_broker_epoch != process.broker.epoch() {
            env.oracle_state.report_violation(
                "O44",
                format_args!("broker {id} is active, but has not persisted its registration"),
            );
        }
    }

    /// Whether a replica on this node cannot serve requests because its log has failed or is corrupt.
    pub(crate) fn has_offline_replica(&self) -> bool {
        !self.disk().1.corrupt.is_empty() || self.has_failed_log()
    }

    /// Whether a log on this node contains a damaged batch that has not been repaired yet.
    pub(crate) fn has_damage(&self) -> bool {
        let is_damaged = |cell: &SimPartitionCell| cell.log().first_damage_from(Offset::ZERO).is_some();
        self.cells().any(is_damaged) || self.disk().1.has_undetected_damage()
    }

    /// Damages a committed, flushed batch of a partition's log; `selector` chooses the batch. The first read of
    /// the batch detects the damage, or else a later background scrub does. Does nothing if the replica is not
    /// open or has no such batch.
    pub(crate) fn damage_log(&mut self, env: &mut SimEnv, id: TopicPartition, selector: usize) {
        let Some(process) = self.process.as_deref_mut() else { return };
        let Some(cell) = process.partitions.cells.get_mut(&id) else { return };
        let committed = cell.replica().high_watermark();
        if cell.storage.log.damage(selector, committed) {
            (self.losses.corrupted_at, self.losses.lost_power_at) = (Some(env.now), Some(env.now));
            env.current_node =
                CurrentNode { node: self.index, incarnation: self.incarnation, holds_lease: false };
            let scrub_at = env.now + env.disk_rng().within(100 * MILLI, 3000 * MILLI);
            env.schedule(scrub_at, NodeTimer::Cell(id, CellTimer::Scrubbed));
        }
    }

    /// Whether a partition's log has failed in the current incarnation.
    pub(crate) fn has_failed_log(&self) -> bool {
        self.cells().any(|cell| cell.core().has_failed())
    }

    /// Returns the offset before which the share group has finished all records of `partition`, or `None` if
    /// this node does not serve that share partition.
    pub(crate) fn share_start_offset(&self, partition: TopicPartition) -> Option<Offset> {
        self.process.as_deref()?.shares.start_offset(partition)
    }

    /// Starts a new process on the node, which recovers from the node's disk, and clears the disk faults that
    /// were armed for the previous process. Panics unless the node is down.
    pub(crate) fn start(&mut self, env: &mut SimEnv) {
        assert_eq!(self.run_state, NodeRunState::Down, "only a node that is down can start");
        self.incarnation += 1;
        self.run_state = NodeRunState::Up;
        let disk_faults = &mut env.disks[self.index];
        (disk_faults.operations_until_crash, disk_faults.fail_next_flush, disk_faults.fail_next_log_write) =
            (None, false, false);
        env.current_node =
            CurrentNode { node: self.index, incarnation: self.incarnation, holds_lease: false };
        let (meta, log_dir) = self.disk.take().expect("a node that is down owns its disk");
        self.process = Some(Box::new(SimProcess::start(env, meta, log_dir)));
        self.step(env, |_, env| env.schedule(env.now + MILLI, NodeTimer::Healing));
    }

    /// Runs `step` on the node's process, then runs the work that `step` has queued inside the process until
    /// none remains. Does nothing if the node is down.
    pub(crate) fn step(&mut self, env: &mut SimEnv, step: impl FnOnce(&mut SimProcess, &mut SimEnv)) {
        let Some(process) = self.process.as_deref_mut() else { return };
        let holds_lease = process.broker.holds_lease(env.clock());
        env.current_node = CurrentNode { node: self.index, incarnation: self.incarnation, holds_lease };
        step(process, env);
        process.run_until_idle(env);
    }

    /// Delivers a network message to the process.
    pub(crate) fn receive(&mut self, env: &mut SimEnv, from: EndpointId, message: SimMessage) {
        self.step(env, |process, env| process.receive(env, from, message));
    }

    /// Delivers an expired timer or a completed background operation to the process.
    pub(crate) fn handle_timer(&mut self, env: &mut SimEnv, due: NodeTimer) {
        self.step(env, |process, env| process.handle_timer(env, due));
    }

    /// Starts a controlled shutdown of the process.
    pub(crate) fn shut_down(&mut self, env: &mut SimEnv) {
        self.step(env, |process, env| process.broker_input(env, LifecycleInput::Shutdown));
    }

    /// Terminates the process immediately. With `loses_power`, the logs may also lose their unflushed batches.
    pub(crate) fn terminate(&mut self, env: &mut SimEnv, loses_power: bool) {
        self.run_state = NodeRunState::Down;
        let Some(process) = self.process.take() else { return };
        let SimProcess { meta, mut log_dir, partitions, .. } = *process;
        let mut meta_disk = meta.disk;
        if log_dir.clean_shutdown_epoch.is_none() {
            self.losses.crashed_at = Some(env.now);
        }
        log_dir.close_logs(env, partitions.cells);
        if loses_power {
            self.losses.lost_power_at = Some(env.now);
            meta_disk.lose_power(env);
            log_dir.lose_power(env);
        }
        self.disk = Some((meta_disk, log_dir));
    }

    /// Marks a partition's log as corrupt on disk. The node must be down; the next process detects the
    /// corruption when it opens the log.
    pub(crate) fn corrupt_log(&mut self, env: &SimEnv, id: TopicPartition) {
        let (_, log_dir) = self.disk.as_mut().expect("the node must be down");
        log_dir.corrupt.insert(id);
        (self.losses.corrupted_at, self.losses.lost_power_at) = (Some(env.now), Some(env.now));
    }

    /// Gives the node a disk with this metadata log and no partitions. The node must be down.
    pub(crate) fn attach_disk(&mut self, meta: MetaDisk) {
        assert_eq!(self.run_state, NodeRunState::Down, "the node must be down");
        self.disk = Some((meta, LogDir::default()));
    }

    /// Whether the node still has the disk with which it started the run. A run loses at most one disk.
    pub(crate) fn has_initial_disk(&self) -> bool {
        self.meta_disk().directory_id() == initial_directory_id(self.index)
    }

    /// Replaces the node's disk with an empty one. The node must be down. The new disk learns the initial
    /// voters from the node's configuration.
    pub(crate) fn lose_disk(&mut self, env: &SimEnv) {
        assert_eq!(self.run_state, NodeRunState::Down, "the node must be down");
        let formatted = MetaDisk::new(replacement_directory_id(self.index), self.config.clone());
        self.disk = Some((formatted, LogDir::default()));
        let now = Some(env.now);
        self.losses = DataLossTimes { crashed_at: now, corrupted_at: now, lost_power_at: now };
    }
}
