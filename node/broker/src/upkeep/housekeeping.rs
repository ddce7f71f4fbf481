//! The worker for background log maintenance: retention, removal of deleted files, checkpoints, compaction and
//! disk space.
//!
//! A single worker does all of it, off the request path. As in Kafka, retention visits all partitions only once
//! per `log.retention.check.interval.ms` (five minutes by default). In between, the worker handles the
//! partitions that have work pending.

use crate::partition::{Partition, Shell};
use crate::registration::Membership;
use crate::runtime::background::Worker;
use crate::storage::log::{DataDir, DeletedLog};
use crate::upkeep::checkpoints::Checkpoints;
use crate::upkeep::cleaning::Cleaner;
use crate::upkeep::clock_jumps::{ClockJumps, note_time};
use crate::upkeep::recovery_points::MovingPoints;
use crate::view::View;
use highwater_core::sync::Mutex;
use highwater_core::time::Instant;
use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The longest time between two writes of recovery points and checkpoints, regardless of
/// `log.flush.offset.checkpoint.interval.ms`.
const CHECKPOINT_INTERVAL_MAX: Duration = Duration::from_secs(3600);

/// The maximum number of deleted log directories that one run of the worker removes, because a stopping node
/// must wait for the run.
const REMOVED_MAX: usize = 500;

/// The parts of a node that background maintenance operates on.
#[derive(Debug)]
pub struct House {
    /// The clock, workers and queues that the node's partition cells share.
    pub shell: Arc<Shell>,
    /// The node's view of the metadata, settings and partitions.
    pub view: Arc<View>,
    /// The node's registration with the controller.
    pub membership: Arc<Membership>,
    /// The node's data directory.
    pub data_dir: Arc<DataDir>,
    /// The checkpoints of the node's partitions.
    pub checkpoints: Checkpoints,
}

/// The background worker that runs retention, compaction, checkpoints and file removal for all logs of a node.
#[derive(Debug)]
pub(crate) struct Housekeeper {
    house: House,
    state: Mutex<State>,
}

/// The deadlines and pending work of the maintenance worker.
#[derive(Debug, Default)]
struct State {
    retention_at: Option<Instant>,
    cleaning_at: Option<Instant>,
    checkpoint_at: Option<Instant>,
    /// The earliest time for the next checkpoint of partitions that have rolled a segment.
    rolled_at: Instant,
    moving_points: MovingPoints,
    deleted: Deleted,
    outdated: Outdated,
    cleaner: Cleaner,
    clock_jumps: ClockJumps,
    is_disk_low: bool,
    /// Whether the worker's notifier has been registered to fire when the disk becomes full.
    is_room_kept: bool,
    /// The next time at which to check whether a full disk has free space again.
    restore_at: Instant,
}

impl Housekeeper {
    /// Creates the maintenance worker for the node that `context` describes.
    pub(crate) fn new(house: House) -> Self {
        Self { house, state: Mutex::default() }
    }
}

impl Worker for Housekeeper {
    fn turn(&self) -> Option<Duration> {
        let mut state = self.state.lock();
        Some(state.turn(&self.house))
    }
}

impl State {
    fn turn(&mut self, house: &House) -> Duration {
        let config = house.view.broker_config();
        let now = house.shell.clock.mono();
        let checkpoint_interval = interval(i64::from(config.log_flush_checkpoint_interval_ms));
        let checkpoint_interval = checkpoint_interval.min(CHECKPOINT_INTERVAL_MAX);
        self.clock_jumps.look(house, checkpoint_interval);
        let initial = interval(config.log_initial_task_delay_ms);
        let retention_interval = interval(config.log_retention_check_interval_ms);
        if *self.retention_at.get_or_insert(now + initial) <= now {
            let partitions = house.view.partition_table().all();
            self.outdated.retain(house, &partitions, now);
            self.clock_jumps.tell_of_hold(house, &partitions);
            self.watch_disk(house);
            self.retention_at = Some(now + retention_interval);
        }
        let backoff = interval(config.log_cleaner_backoff_ms);
        if *self.cleaning_at.get_or_insert(now + initial) <= now {
            let goes_on = config.log_cleaner && self.cleaner.clean(house);
            let rest = if goes_on { Duration::ZERO } else { backoff };
            self.cleaning_at = Some(house.shell.clock.mono() + rest);
        }
        if *self.checkpoint_at.get_or_insert(now + checkpoint_interval) <= now {
            write_points(house);
            note_time(house);
            checkpoint(house, &house.view.partition_table().all());
            self.checkpoint_at = Some(now + checkpoint_interval);
        }
        let has_rolled = !house.shell.rolled.is_empty();
        if has_rolled && self.rolled_at <= now {
            let partitions: Vec<_> = house.shell.rolled.take().iter().filter_map(Weak::upgrade).collect();
            checkpoint(house, &partitions);
            self.rolled_at = now + config.upkeep.rolled_interval;
        }
        let flushed = self.moving_points.turn(house, now);
        if !flushed.is_empty() {
            write_points(house);
            checkpoint(house, &flushed);
        }
        self.deleted.remove_due(house, now);
        self.outdated.remove_due(house, now);
        let restore_at = self.restore_room(house, now);
        let next = [self.retention_at, self.cleaning_at, self.checkpoint_at].into_iter().flatten();
        let next = next
            .chain(self.deleted.next())
            .chain(self.outdated.at)
            .chain(restore_at)
            .chain(self.moving_points.next(now))
            .chain(has_rolled.then_some(self.rolled_at));
        next.min()
            .map_or(checkpoint_interval, |at| at.since(house.shell.clock.mono()))
            .max(Duration::from_millis(1))
    }

    /// While the disk is full, periodically tries to restore the spare space. Returns the time of the next
    /// attempt, or `None` if the disk is not full.
    fn restore_room(&mut self, house: &House, now: Instant) -> Option<Instant> {
        let room = house.data_dir.spare_room();
        if !std::mem::replace(&mut self.is_room_kept, true) {
            room.tell(house.shell.rolled.bell());
        }
        if !room.has_room() && self.restore_at <= now {
            room.restore();
            self.restore_at = now + house.view.broker_config().upkeep.full_disk_check_interval;
        }
        (!room.has_room()).then_some(self.restore_at)
    }

    /// Logs once when the free space falls below the low-water mark, and once when it rises above the mark
    /// again.
    fn watch_disk(&mut self, house: &House) {
        match house.data_dir.is_low() {
            // A full disk has already been reported more prominently.
            Ok(true) if !self.is_disk_low && house.data_dir.spare_room().has_room() => {
                let available = house.data_dir.space().map_or(0, |space| space.available);
                tracing::warn!(dir = %house.data_dir.path().display(), available, "the disk is nearly full: free space, or lower retention");
                self.is_disk_low = true;
            }
            Ok(false) if self.is_disk_low => {
                tracing::info!(dir = %house.data_dir.path().display(), "the disk is no longer nearly full");
                self.is_disk_low = false;
            }
            Ok(_) => {}
            Err(error) => tracing::warn!(%error, "cannot determine the disk's free space"),
        }
    }
}

/// Tracks the segments that retention has removed from their logs, whose files remain for a delay so that
/// readers can finish.
#[derive(Debug, Default)]
struct Outdated {
    /// The partitions that have expired segments awaiting file removal.
    partitions: Vec<Arc<Partition>>,
    /// The time at which the next files are due for removal, or `None` if there are none.
    at: Option<Instant>,
}

impl Outdated {
    /// Advances the log start of each partition as retention requires, and schedules the removal of the expired
    /// segments' files.
    fn retain(&mut self, house: &House, partitions: &[Arc<Partition>], now: Instant) {
        let time = house.shell.clock.ageing_time();
        let mut has_cut = false;
        for partition in partitions {
            // A failed cell retains its files.
            has_cut |= partition.retain(time).unwrap_or(false);
        }
        let has_doomed = |p: &&Arc<Partition>| p.with_log(|log| log.has_doomed()).unwrap_or(false);
        let outdated: Vec<_> = partitions.iter().filter(has_doomed).cloned().collect();
        // Persist the new log starts first. Otherwise a crash could resurrect some of the segments but not
        // others.
        if (has_cut || !outdated.is_empty()) && write_points(house) {
            (self.partitions, self.at) = (outdated, Some(now));
        }
    }

    /// Removes the files of expired segments once the topic's `file.delete.delay.ms` has passed.
    fn remove_due(&mut self, house: &House, now: Instant) {
        if self.at.is_none_or(|at| at > now) {
            return;
        }
        let wall = house.shell.clock.now().wall;
        let mut next = None;
        self.partitions.retain(|partition| match partition.with_log(|log| log.remove_doomed(wall)) {
            Ok(Ok(Some(due))) => {
                let at = now + interval(due.ms_since(wall));
                next = Some(next.map_or(at, |next: Instant| next.min(at)));
                true
            }
            Ok(Err(error)) => {
                tracing::warn!(topic = %partition.topic(), %error, "failed to remove the files of deleted segments");
                false
            }
            // No expired segment remains, or the cell has failed.
            Ok(Ok(None)) | Err(_) => false,
        });
        self.at = next;
    }
}

/// The directories of deleted logs that await removal after their delay.
#[derive(Debug, Default)]
struct Deleted {
    /// The directories to remove, in the order in which they were queued.
    waiting: VecDeque<Waiting>,
}

#[derive(Debug)]
struct Waiting {
    /// The time at which the directory is due for removal.
    at: Instant,
    dir: PathBuf,
    has_failed: bool,
}

impl Deleted {
    /// Queues newly deleted logs, and removes the directories whose delay has passed. The delay lets current
    /// readers finish. As in Kafka it is the broker's `log.segment.delete.delay.ms`, because the topic's own
    /// setting may no longer exist.
    fn remove_due(&mut self, house: &House, now: Instant) {
        let later = now + interval(house.view.broker_config().log_delete_delay_ms);
        for DeletedLog { dir, is_read } in house.data_dir.take_deleted() {
            self.waiting.push_back(Waiting { at: if is_read { later } else { now }, dir, has_failed: false });
        }
        for _ in 0..REMOVED_MAX {
            let Some(log) = self.waiting.pop_front_if(|log| log.at <= now) else { break };
            if let Err(error) = house.data_dir.remove_deleted(&log.dir) {
                if !log.has_failed {
                    tracing::warn!(dir = %log.dir.display(), %error, "failed to remove the files of a deleted topic; will retry");
                }
                self.waiting.push_back(Waiting { at: later, has_failed: true, ..log });
            }
        }
    }

    /// Returns the time at which the first queued directory is due for removal.
    fn next(&self) -> Option<Instant> {
        self.waiting.front().map(|log| log.at)
    }
}

fn interval(ms: i64) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or(0).max(1))
}

fn write_points(house: &House) -> bool {
    match house.data_dir.recovery_points().write() {
        Ok(()) => true,
        Err(error) => {
            tracing::error!(%error, "recovery points were not written");
            false
        }
    }
}

/// Stores and flushes the checkpoints that are due, which bounds how much the next start must read after a
/// crash.
fn checkpoint(house: &House, partitions: &[Arc<Partition>]) {
    house.checkpoints.put(partitions.iter().filter(|partition| partition.take_snapshot_due()));
    house.checkpoints.flush();
}
