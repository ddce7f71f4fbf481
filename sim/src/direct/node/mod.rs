//! A simulated node: a process that runs over its disk, or the disk alone.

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

/// Whether a node's process runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    Up,
    /// Stopped by a signal, or in a long collection: what reaches it waits.
    Paused,
    Down,
}

/// One node.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) index: usize,
    pub(crate) life: u32,
    pub(crate) standing: Standing,
    process: Option<Box<Process>>,
    /// While no process has it.
    disk: Option<(MetaDisk, LogDir)>,
    config: Arc<NodeConfig>,
    /// How its process is to die once its disk's fuse has burned down.
    pub(crate) dies_without_power: bool,
    pub(crate) losses: Losses,
}

/// The directory that the node in this place begins with.
pub(crate) const fn directory_of(index: usize) -> DirectoryId {
    DirectoryId([index as u8 + 1; 16])
}

/// The directory that it has once it has lost that one.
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

    /// Whether acks=all waits for the disk.
    pub(crate) fn is_durable(&self) -> bool {
        self.config.is_durable
    }

    /// The partitions of the running process.
    pub(crate) fn cells(&self) -> impl Iterator<Item = &Cell> {
        self.process.iter().flat_map(|process| process.partitions.cells.values())
    }

    pub(crate) fn cell(&self, id: TopicPartition) -> Option<&Cell> {
        self.process.as_deref()?.partitions.cells.get(&id)
    }

    /// The metadata replica of the running process.
    pub(crate) fn meta(&self) -> Option<&Meta> {
        self.process.as_deref().map(|process| &process.meta)
    }

    fn disk(&self) -> (&MetaDisk, &LogDir) {
        match (self.process.as_deref(), &self.disk) {
            (Some(process), _) => (&process.meta.disk, &process.log_dir),
            (None, Some((meta, log_dir))) => (meta, log_dir),
            (None, None) => unreachable!("the disk is the process's or nobody's"),
        }
    }

    /// The metadata on the disk, whether or not a process runs.
    pub(crate) fn meta_disk(&self) -> &MetaDisk {
        self.disk().0
    }

    /// A partition's log, whether or not it is open.
    pub(crate) fn log(&self, id: TopicPartition) -> Option<&SimLog<StampedBatch>> {
        self.cell(id).map(Cell::log).or_else(|| self.disk().1.log(id))
    }

    /// Whether `image` knows this life of the broker.
    pub(crate) fn is_registered(&self, image: &MetadataImage) -> bool {
        let epoch = self.process.as_deref().and_then(|process| process.broker.epoch());
        epoch.is_some() && image.broker(broker_of(self.index)).map(|known| known.epoch) == epoch
    }

    /// Holds the process against the newest metadata: its lease (O48), and its disk if it was let in (O44).
    pub(crate) fn judge_registration(&self, env: &mut Env) {
        let Some(process) = self.process.as_deref() else { return };
        let id = broker_of(self.index);
        process.broker.judge_lease(env, id);
        let image = &env.truth.image;
        let is_let_in = self.is_registered(image) && image.broker(id).is_some_and(|known| known.is_active());
        if is_let_in && process.log_dir.remembered != process.broker.epoch() {
            env.truth.complain(
                "O44",
                format_args!("broker {id} is let in, and its disk does not know of its registration"),
            );
        }
    }

    /// Whether a replica here serves nothing because its log failed, or is corrupt.
    pub(crate) fn lacks_a_log(&self) -> bool {
        !self.disk().1.corrupt.is_empty() || self.has_failed_log()
    }

    /// Whether a log is damaged and that was not dealt with yet.
    pub(crate) fn has_damage(&self) -> bool {
        let is_damaged = |cell: &Cell| cell.log().damage_from(Offset::ZERO).is_some();
        self.cells().any(is_damaged) || self.disk().1.has_hidden_damage()
    }

    /// Damages a batch of a partition's log while the process runs. It is found by whoever reads it first, or later in the
    /// background.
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

    /// Whether a log has failed in this life.
    pub(crate) fn has_failed_log(&self) -> bool {
        self.cells().any(|cell| cell.core().has_failed())
    }

    /// Up to where the share group has finished with a partition that this node leads.
    pub(crate) fn finished_by_group(&self, partition: TopicPartition) -> Option<Offset> {
        self.process.as_deref()?.shares.finished(partition)
    }

    /// The process begins a new life over what the disk keeps.
    pub(crate) fn start(&mut self, env: &mut Env) {
        assert_eq!(self.standing, Standing::Down, "only a node that is down starts");
        self.life += 1;
        self.standing = Standing::Up;
        let mood = &mut env.disks[self.index];
        (mood.fuse, mood.flush_fails, mood.log_fails) = (None, false, false);
        env.here = Here { node: self.index, life: self.life, holds_lease: false };
        let (meta, log_dir) = self.disk.take().expect("no process has the disk");
        self.process = Some(Box::new(Process::start(env, meta, log_dir)));
        self.step(env, |_, _| {});
    }

    /// Lets the process take a step, and then do what that leaves to do.
    pub(crate) fn step(&mut self, env: &mut Env, step: impl FnOnce(&mut Process, &mut Env)) {
        let Some(process) = self.process.as_deref_mut() else { return };
        let holds_lease = process.broker.holds_lease(env.clock());
        env.here = Here { node: self.index, life: self.life, holds_lease };
        step(process, env);
        process.settle(env);
    }

    /// A message arrives.
    pub(crate) fn receive(&mut self, env: &mut Env, from: Place, message: Message) {
        self.step(env, |process, env| process.receive(env, from, message));
    }

    /// Something is due.
    pub(crate) fn due(&mut self, env: &mut Env, due: Due) {
        self.step(env, |process, env| process.due(env, due));
    }

    /// The process is asked to stop in good order.
    pub(crate) fn shut_down(&mut self, env: &mut Env) {
        self.step(env, |process, env| process.broker_input(env, Input::Shutdown));
    }

    /// The process ends here and now; the page cache may go with it.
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

    /// One of its logs is not what was written, while no process runs.
    pub(crate) fn corrupt_log(&mut self, env: &Env, id: TopicPartition) {
        let (_, log_dir) = self.disk.as_mut().expect("a process would have the disk");
        log_dir.corrupt.insert(id);
        (self.losses.corrupted_at, self.losses.lost_power_at) = (Some(env.now), Some(env.now));
    }

    /// Whether it has the disk that it began with: no run takes more than one away.
    pub(crate) fn has_first_disk(&self) -> bool {
        self.meta_disk().directory_id() == directory_of(self.index)
    }

    /// Its disk is lost while no process runs, and another, empty one takes its place. It is told who voted at the
    /// beginning, as its configuration names them.
    pub(crate) fn lose_disk(&mut self, env: &Env) {
        assert_eq!(self.standing, Standing::Down, "a process would have the disk");
        let formatted = MetaDisk::new(next_directory_of(self.index), self.config.clone());
        self.disk = Some((formatted, LogDir::default()));
        let now = Some(env.now);
        self.losses = Losses { ended_at: now, corrupted_at: now, lost_power_at: now };
    }
}
