//! A simulated node of the direct driver: a disk, and the broker process that runs on that disk while the node
//! is up.
//!
//! The event loop starts, steps and terminates each [`Node`]. The submodules are the shell around the
//! production state machines.

pub(super) mod administration;
pub(super) mod broker;
pub(super) mod cell;
pub(super) mod config;
pub(super) mod fetching;
pub(super) mod following;
pub(super) mod groups;
pub(super) mod here;
pub(super) mod log_dir;
pub(super) mod meta;
pub(super) mod meta_disk;
pub(super) mod process;
pub(super) mod replication;
pub(super) mod schemas;
pub(super) mod segments;
pub(super) mod sharing;
pub(super) mod storage;
pub(super) mod store;
pub(super) mod tiering;
pub(crate) mod transacting;

use crate::direct::budget::Losses;
use crate::direct::env::Env;
use crate::direct::message::{CellDue, Due, Message};
use crate::direct::network::Place;
use crate::direct::queue::MILLI;
use cell::Cell;
use config::NodeConfig;
use here::{Here, broker_of};
use highwater_core::batch::StampedBatch;
use highwater_core::ids::{DirectoryId, Offset, TopicPartition};
use highwater_core::metadata::MetadataImage;
use highwater_core::registration::Input;
use log_dir::LogDir;
use meta::Meta;
use meta_disk::MetaDisk;
use process::Process;
use std::sync::Arc;
use store::SimLog;

/// Whether a node's process is running, paused or down.
///
/// A node is created `Down`, and `Node::start` moves it to `Up`. Injected faults move it between `Up` and
/// `Paused`. `Node::terminate` moves it from any state to `Down`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    Up,
    /// The process is suspended, as by a signal or a long garbage collection. Its events wait until it resumes.
    Paused,
    Down,
}

/// A simulated broker node: its disk and, while the node is up or paused, its process.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) index: usize,
    /// The number of times that a process has started on this node.
    pub(crate) life: u32,
    pub(crate) standing: Standing,
    process: Option<Box<Process>>,
    /// The node's disk while no process is running. A running process owns the disk, and this field is then
    /// `None`.
    disk: Option<(MetaDisk, LogDir)>,
    config: Arc<NodeConfig>,
    /// Whether the node also loses power when its process crashes at the disk operation that fault injection
    /// has chosen.
    pub(crate) dies_without_power: bool,
    pub(crate) losses: Losses,
}

/// Returns the id of the log directory that the node with this index has at the start of a run.
pub(crate) const fn directory_of(index: usize) -> DirectoryId {
    DirectoryId([index as u8 + 1; 16])
}

/// Returns the directory id of the empty disk that replaces the node's initial disk after a disk loss.
const fn next_directory_of(index: usize) -> DirectoryId {
    DirectoryId([index as u8 + 0x81; 16])
}

impl Node {
    pub(crate) fn new(index: usize, config: Arc<NodeConfig>) -> Self {
        Self {
            index,
            life: 0,
            standing: Standing::Down,
            process: None,
            disk: Some((MetaDisk::new(directory_of(index), config.clone()), LogDir::default())),
            config,
            dies_without_power: false,
            losses: Losses::default(),
        }
    }

    /// Whether a produce request with acks=all is acknowledged only after its records are flushed to disk.
    pub(crate) fn is_durable(&self) -> bool {
        self.config.is_durable
    }

    /// Returns the partition cells of the running process, or no cells if the node is down.
    pub(crate) fn cells(&self) -> impl Iterator<Item = &Cell> {
        self.process.iter().flat_map(|process| process.partitions.cells.values())
    }

    pub(crate) fn cell(&self, id: TopicPartition) -> Option<&Cell> {
        self.process.as_deref()?.partitions.cells.get(&id)
    }

    /// Returns the running process's replica of the metadata log, or `None` if the node is down.
    pub(crate) fn meta(&self) -> Option<&Meta> {
        self.process.as_deref().map(|process| &process.meta)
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
        self.cell(id).map(Cell::log).or_else(|| self.disk().1.log(id))
    }

    /// Whether `image` contains the registration of the broker's current incarnation.
    pub(crate) fn is_registered(&self, image: &MetadataImage) -> bool {
        let epoch = self.process.as_deref().and_then(|process| process.broker.epoch());
        epoch.is_some() && image.broker(broker_of(self.index)).map(|known| known.epoch) == epoch
    }

    /// Checks the running broker against the newest metadata: its lease must be valid (O48), and if the broker
    /// is active, its disk must hold its broker epoch (O44).
    pub(crate) fn judge_registration(&self, env: &mut Env) {
        let Some(process) = self.process.as_deref() else { return };
        let id = broker_of(self.index);
        process.broker.judge_lease(env, id);
        let image = &env.truth.image;
        let is_let_in = self.is_registered(image) && image.broker(id).is_some_and(|known| known.is_active());
        if is_let_in && process.log_dir.remembered != process.broker.epoch() {
            env.truth.complain(
                "O44",
                format_args!("broker {id} is active, but has not persisted its registration"),
            );
        }
    }

    /// Whether a replica on this node cannot serve requests because its log has failed or is corrupt.
    pub(crate) fn lacks_a_log(&self) -> bool {
        !self.disk().1.corrupt.is_empty() || self.has_failed_log()
    }

    /// Whether a log on this node contains a damaged batch that has not been repaired yet.
    pub(crate) fn has_damage(&self) -> bool {
        let is_damaged = |cell: &Cell| cell.log().damage_from(Offset::ZERO).is_some();
        self.cells().any(is_damaged) || self.disk().1.has_hidden_damage()
    }

    /// Damages a committed batch of a partition's log while the process is running; `selector` chooses the
    /// batch. The first read of the batch detects the damage, or else a later background scrub does.
    pub(crate) fn damage_log(&mut self, env: &mut Env, id: TopicPartition, pick: usize) {
        let Some(process) = self.process.as_deref_mut() else { return };
        let Some(cell) = process.partitions.cells.get_mut(&id) else { return };
        let committed = cell.replica().high_watermark();
        if cell.storage.log.damage(pick, committed) {
            (self.losses.corrupted_at, self.losses.lost_power_at) = (Some(env.now), Some(env.now));
            env.here = Here { node: self.index, life: self.life, holds_lease: false };
            let at = env.now + env.disk_rng().within(100 * MILLI, 3000 * MILLI);
            env.plan(at, Due::Cell(id, CellDue::Scrubbed));
        }
    }

    /// Whether a partition's log has failed in the current incarnation.
    pub(crate) fn has_failed_log(&self) -> bool {
        self.cells().any(|cell| cell.core().has_failed())
    }

    /// Returns the offset before which the share group has finished all records of `partition`, or `None` if
    /// this node does not serve that share partition.
    pub(crate) fn finished_by_group(&self, partition: TopicPartition) -> Option<Offset> {
        self.process.as_deref()?.shares.finished(partition)
    }

    /// Starts a new incarnation of the process, which recovers from the node's disk.
    pub(crate) fn start(&mut self, env: &mut Env) {
        assert_eq!(self.standing, Standing::Down, "only a node that is down can start");
        self.life += 1;
        self.standing = Standing::Up;
        let mood = &mut env.disks[self.index];
        (mood.fuse, mood.flush_fails, mood.log_fails) = (None, false, false);
        env.here = Here { node: self.index, life: self.life, holds_lease: false };
        let (meta, log_dir) = self.disk.take().expect("a node that is down owns its disk");
        self.process = Some(Box::new(Process::start(env, meta, log_dir)));
        self.step(env, |_, _| {});
    }

    /// Runs `step` on the process, then runs all follow-up work of that step. Does nothing if the node is down.
    pub(crate) fn step(&mut self, env: &mut Env, step: impl FnOnce(&mut Process, &mut Env)) {
        let Some(process) = self.process.as_deref_mut() else { return };
        let holds_lease = process.broker.holds_lease(env.clock());
        env.here = Here { node: self.index, life: self.life, holds_lease };
        step(process, env);
        process.settle(env);
    }

    /// Delivers a network message to the process.
    pub(crate) fn receive(&mut self, env: &mut Env, from: Place, message: Message) {
        self.step(env, |process, env| process.receive(env, from, message));
    }

    /// Delivers an expired timer or a completed background operation to the process.
    pub(crate) fn due(&mut self, env: &mut Env, due: Due) {
        self.step(env, |process, env| process.due(env, due));
    }

    /// Starts a controlled shutdown of the process.
    pub(crate) fn shut_down(&mut self, env: &mut Env) {
        self.step(env, |process, env| process.broker_input(env, Input::Shutdown));
    }

    /// Terminates the process immediately. With `loses_power`, the logs may also lose their unflushed batches.
    pub(crate) fn end(&mut self, env: &mut Env, loses_power: bool) {
        self.standing = Standing::Down;
        let Some(process) = self.process.take() else { return };
        let Process { meta, mut log_dir, partitions, .. } = *process;
        let mut meta_disk = meta.disk;
        if log_dir.clean_stop_of.is_none() {
            self.losses.ended_at = Some(env.now);
        }
        log_dir.take_back(env, partitions.cells);
        if loses_power {
            self.losses.lost_power_at = Some(env.now);
            meta_disk.lose_power(env);
            log_dir.lose_power(env);
        }
        self.disk = Some((meta_disk, log_dir));
    }

    /// Marks a partition's log as corrupt on disk. The node must be down; the next process detects the
    /// corruption when it opens the log.
    pub(crate) fn corrupt_log(&mut self, env: &Env, id: TopicPartition) {
        let (_, log_dir) = self.disk.as_mut().expect("the node must be down");
        log_dir.corrupt.insert(id);
        (self.losses.corrupted_at, self.losses.lost_power_at) = (Some(env.now), Some(env.now));
    }

    /// Whether the node still has the disk with which it started the run. A run loses at most one disk.
    pub(crate) fn has_first_disk(&self) -> bool {
        self.meta_disk().directory_id() == directory_of(self.index)
    }

    /// Replaces the node's disk with an empty one. The node must be down. The new disk learns the initial
    /// voters from the node's configuration.
    pub(crate) fn lose_disk(&mut self, env: &Env) {
        assert_eq!(self.standing, Standing::Down, "the node must be down");
        let formatted = MetaDisk::new(next_directory_of(self.index), self.config.clone());
        self.disk = Some((formatted, LogDir::default()));
        let now = Some(env.now);
        self.losses = Losses { ended_at: now, corrupted_at: now, lost_power_at: now };
    }
}
