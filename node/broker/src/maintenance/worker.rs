//! The worker for background log maintenance: retention, removal of deleted files, checkpoints, compaction and
//! disk space.
//!
//! A single worker does all of it, off the request path. As in Kafka, retention visits all partitions only once
//! per `log.retention.check.interval.ms` (five minutes by default). In between, the worker handles the
//! partitions that have work pending.

use crate::maintenance::cleaning::LogCleaner;
use crate::maintenance::clock_jumps::{ClockJumpMonitor, store_time};
use crate::maintenance::recovery_points::RecoveryPointAdvancer;
use crate::maintenance::retention::RetentionRounds;
use crate::partition::checkpoints::Checkpoints;
use crate::partition::{Partition, PartitionShell};
use crate::registration::{BrokerMembership, session_limits};
use crate::runtime::background::BackgroundWorker;
use crate::share::ShareService;
use crate::storage::log::{DataDir, DeletedLog, Log};
use crate::view::NodeView;
use highwater_core::config::BrokerConfig;
use highwater_core::time::Instant;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The upper limit for `log.flush.offset.checkpoint.interval.ms`, the interval at which the worker stores the
/// logs' recovery points and the checkpoints of their producer state and leader epochs.
const CHECKPOINT_INTERVAL_MAX: Duration = Duration::from_secs(3600);

/// The maximum number of deleted log directories that one run of the worker removes, because a stopping node
/// must wait for the run.
const DIR_REMOVALS_MAX: usize = 500;

/// The interval at which the worker checks whether a starting single node has opened all logs.
const OPENING_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The parts of a node that background maintenance operates on.
#[derive(Debug)]
pub struct MaintenanceContext {
    /// The clock, workers and queues that all partitions of the node share.
    pub shell: Arc<PartitionShell>,
    /// The node's view of the metadata, settings and partitions.
    pub view: Arc<NodeView>,
    /// The node's registration with the controller.
    pub membership: Arc<BrokerMembership>,
    /// The node's data directory.
    pub data_dir: Arc<DataDir>,
    /// The stored checkpoints of each partition's producer state and leader epochs, which shorten the next
    /// start.
    pub checkpoints: Checkpoints,
    /// The node's share groups, whose client reaches the other brokers' coordinators.
    pub shares: Arc<ShareService>,
}

/// The background worker that runs retention, compaction, checkpoints and file removal for all logs of a node.
#[derive(Debug)]
pub(crate) struct MaintenanceWorker {
    context: MaintenanceContext,
    state: Mutex<MaintenanceState>,
}

/// The deadlines and pending work of the maintenance worker.
#[derive(Debug, Default)]
struct MaintenanceState {
    retention_at: Option<Instant>,
    retention: RetentionRounds,
    cleaning_at: Option<Instant>,
    checkpoint_at: Option<Instant>,
    /// The earliest time at which the worker next stores the producer state and leader epochs of partitions
    /// that have rolled a segment. It limits how often those checkpoints are written.
    rolled_checkpoint_at: Instant,
    recovery_points: RecoveryPointAdvancer,
    deleted_logs: DeletedLogQueue,
    expired_segments: ExpiredSegments,
    cleaner: LogCleaner,
    clock_jumps: ClockJumpMonitor,
    is_disk_low: bool,
    /// Whether the worker's notifier has been registered to fire when the disk becomes full.
    is_notifier_registered: bool,
    /// The next time at which to check whether a full disk has free space again.
    restore_at: Instant,
    /// The earliest time at which to check again whether the logs of former replicas can be deleted.
    stray_check_at: Instant,
}

impl MaintenanceWorker {
    /// Creates the maintenance worker for the node that `context` describes.
    pub(crate) fn new(context: MaintenanceContext) -> Self {
        Self { context, state: Mutex::default() }
    }
}

impl BackgroundWorker for MaintenanceWorker {
    fn run_once(&self) -> Option<Duration> {
        // A round would miss the unopened logs, and the next one can be hours later.
        if self.context.view.partition_table().opening().is_active() {
            return Some(OPENING_POLL_INTERVAL);
        }
        let mut state = self.state.lock();
        Some(state.run_due_tasks(&self.context))
    }
}

/// Returns the interval at which the worker stores recovery points, checkpoints and the current time.
pub(super) fn checkpoint_interval(config: &BrokerConfig) -> Duration {
    positive_duration(i64::from(config.log_flush_checkpoint_interval_ms)).min(CHECKPOINT_INTERVAL_MAX)
}

/// Deletes the expired copies of truncated records, of both current and former replicas.
fn delete_expired_tail_copies(context: &MaintenanceContext, partitions: &[Arc<Partition>]) {
    let now = context.shell.clock.ageing_time();
    for partition in partitions {
        // A partition that has panicked keeps its files.
        let _ = partition.with_log(|log| log.delete_expired_tail_copies(now));
    }
    let image = context.view.image();
    let retention_ms = |topic_id| context.view.topic_config(&image, topic_id).retention_ms;
    if let Err(error) = context.data_dir.delete_expired_tail_copies(now, retention_ms) {
        tracing::warn!(%error, "failed to delete the expired copies of truncated records");
    }
    if let Err(error) = context.data_dir.forget_removed_copies() {
        tracing::warn!(%error, "failed to list the copies of truncated records");
    }
}

impl MaintenanceState {
    fn run_due_tasks(&mut self, context: &MaintenanceContext) -> Duration {
        let config = context.view.broker_config();
        let now = context.shell.clock.mono();
        let checkpoint_interval = checkpoint_interval(&config);
        self.clock_jumps.poll(context);
        let initial = positive_duration(config.log_initial_task_delay_ms);
        let retention_interval = positive_duration(config.log_retention_check_interval_ms);
        if *self.retention_at.get_or_insert(now + initial) <= now {
            if self.retention.pending.is_some() {
                self.expired_segments.schedule_removal(
                    context,
                    &context.view.partition_table().all(),
                    false,
                    now,
                );
            }
            self.retention.is_due = true;
            self.retention_at = Some(now + retention_interval);
        }
        while let Some(round) = self.retention.poll(context) {
            let partitions = context.view.partition_table().all();
            let delete = || self.expired_segments.apply_retention(context, &partitions, now);
            self.retention.run(context, &partitions, round, delete);
            delete_expired_tail_copies(context, &partitions);
            self.clock_jumps.warn_if_retention_delayed(context, &partitions);
            self.check_free_space(context);
        }
        let backoff = positive_duration(config.log_cleaner_backoff_ms);
        if *self.cleaning_at.get_or_insert(now + initial) <= now {
            let has_more = config.log_cleaner && self.cleaner.clean(context);
            let delay = if has_more { Duration::ZERO } else { backoff };
            self.cleaning_at = Some(context.shell.clock.mono() + delay);
        }
        if *self.checkpoint_at.get_or_insert(now + checkpoint_interval) <= now {
            write_recovery_points(context);
            store_time(context);
            let partitions = context.view.partition_table().all();
            write_due_checkpoints(context, &partitions);
            for partition in &partitions {
                // A partition that has panicked serves no reads.
                let _ = partition.with_log(Log::expire_cached_tail);
            }
            self.checkpoint_at = Some(now + checkpoint_interval);
        }
        let has_rolled = !context.shell.rolled.is_empty();
        if has_rolled && self.rolled_checkpoint_at <= now {
            let partitions: Vec<_> = context.shell.rolled.take().iter().filter_map(Weak::upgrade).collect();
            write_due_checkpoints(context, &partitions);
            self.rolled_checkpoint_at = now + config.maintenance.checkpoint_interval_min;
        }
        let flushed = self.recovery_points.run_due_work(context, now);
        if !flushed.is_empty() {
            write_recovery_points(context);
            write_due_checkpoints(context, &flushed);
        }
        let stray_check_at = self.check_redundant_strays(context, now);
        self.deleted_logs.remove_due(context, now);
        self.expired_segments.remove_due(context, now);
        let restore_at = self.restore_spare_space(context, now);
        let next = [self.retention_at, self.cleaning_at, self.checkpoint_at].into_iter().flatten();
        let next = next
            .chain(self.deleted_logs.next_deadline())
            .chain(self.expired_segments.remove_at)
            .chain(restore_at)
            .chain(stray_check_at)
            .chain(self.recovery_points.next_deadline(now))
            .chain(has_rolled.then_some(self.rolled_checkpoint_at));
        next.min()
            .map_or(checkpoint_interval, |at| at.since(context.shell.clock.mono()))
            .max(Duration::from_millis(1))
    }

    /// Lets the jobs worker delete the logs of former replicas whose leaders are known to be alive. Returns the
    /// time of the next check, or `None` if no log awaits one.
    fn check_redundant_strays(&mut self, context: &MaintenanceContext, now: Instant) -> Option<Instant> {
        if context.data_dir.redundant_strays().is_empty() {
            return None;
        }
        if self.stray_check_at <= now {
            let limits = session_limits(&context.view.broker_config());
            let epoch = context.membership.controller_epoch();
            let data_dir = Arc::downgrade(&context.data_dir);
            context.shell.jobs.submit(move || {
                let Some(data_dir) = data_dir.upgrade() else { return };
                data_dir.delete_redundant_strays(|watch| watch.poll(now, epoch, limits.session_timeout));
            });
            self.stray_check_at = now + limits.heartbeat_interval;
        }
        Some(self.stray_check_at)
    }

    /// While the disk is full, periodically tries to recreate the spare space: a reserve file that was removed
    /// so that in-flight writes could complete. Returns the time of the next attempt, or `None` if the disk is
    /// not full.
    fn restore_spare_space(&mut self, context: &MaintenanceContext, now: Instant) -> Option<Instant> {
        let spare_space = context.data_dir.spare_space();
        if !std::mem::replace(&mut self.is_notifier_registered, true) {
            spare_space.set_restore_notifier(context.shell.rolled.notifier());
        }
        if !spare_space.has_free_space() && self.restore_at <= now {
            spare_space.restore();
            self.restore_at = now + context.view.broker_config().maintenance.full_disk_check_interval;
        }
        (!spare_space.has_free_space()).then_some(self.restore_at)
    }

    /// Logs once when the disk becomes nearly full, and once when it has enough free space again.
    fn check_free_space(&mut self, context: &MaintenanceContext) {
        match context.data_dir.is_low_on_space() {
            // A full disk has already been reported more prominently.
            Ok(true) if !self.is_disk_low && context.data_dir.spare_space().has_free_space() => {
                let available = context.data_dir.space().map_or(0, |space| space.available);
                tracing::warn!(dir = %context.data_dir.path().display(), available, "the disk is nearly full: free space, or lower retention");
                self.is_disk_low = true;
            }
            Ok(false) if self.is_disk_low => {
                tracing::info!(dir = %context.data_dir.path().display(), "the disk is no longer nearly full");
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
struct ExpiredSegments {
    /// The partitions that have expired segments awaiting file removal.
    partitions: Vec<Arc<Partition>>,
    /// The time at which the next files are due for removal, or `None` if there are none.
    remove_at: Option<Instant>,
}

impl ExpiredSegments {
    /// Advances the log start of each partition as retention requires, and schedules the removal of the expired
    /// segments' files.
    fn apply_retention(&mut self, context: &MaintenanceContext, partitions: &[Arc<Partition>], now: Instant) {
        let time = context.shell.clock.ageing_time();
        let mut has_advanced = false;
        for partition in partitions {
            // A partition that has panicked retains its files.
            has_advanced |= partition.apply_retention(time).unwrap_or(false);
        }
        self.schedule_removal(context, partitions, has_advanced, now);
    }

    /// Schedules the removal of the files of segments that have left their logs. `has_advanced` is whether retention has
    /// just moved a log start.
    fn schedule_removal(
        &mut self,
        context: &MaintenanceContext,
        partitions: &[Arc<Partition>],
        has_advanced: bool,
        now: Instant,
    ) {
        let has_expired =
            |p: &&Arc<Partition>| p.with_log(|log| log.has_segments_to_delete()).unwrap_or(false);
        let with_expired: Vec<_> = partitions.iter().filter(has_expired).cloned().collect();
        // Persist the new log starts first. Otherwise a crash could resurrect some of the segments but not
        // others.
        if (has_advanced || !with_expired.is_empty()) && write_recovery_points(context) {
            (self.partitions, self.remove_at) = (with_expired, Some(now));
        }
    }

    /// Removes the files of expired segments once the topic's `file.delete.delay.ms` has passed.
    fn remove_due(&mut self, context: &MaintenanceContext, now: Instant) {
        if self.remove_at.is_none_or(|at| at > now) {
            return;
        }
        let wall = context.shell.clock.now().wall;
        let mut next = None;
        let delete_due = |partition: &Partition| {
            let _freed_after_unlock = partition.with_log(|log| log.open_large_expired_files());
            partition.with_log(|log| log.delete_due_segments(wall))
        };
        self.partitions.retain(|partition| match delete_due(partition) {
            Ok(Ok(Some(due))) => {
                let at = now + positive_duration(due.ms_since(wall));
                next = Some(next.map_or(at, |next: Instant| next.min(at)));
                true
            }
            Ok(Err(error)) => {
                tracing::warn!(topic = %partition.topic(), %error, "failed to remove the files of deleted segments");
                false
            }
            // No expired segment remains, or the partition has panicked.
            Ok(Ok(None)) | Err(_) => false,
        });
        self.remove_at = next;
    }
}

/// The directories of deleted logs that await removal after their delay.
#[derive(Debug, Default)]
struct DeletedLogQueue {
    /// The directories to remove, in the order in which they were queued.
    pending: VecDeque<PendingRemoval>,
}

#[derive(Debug)]
struct PendingRemoval {
    /// The time at which the directory is due for removal.
    remove_at: Instant,
    dir: PathBuf,
    has_failed: bool,
}

impl DeletedLogQueue {
    /// Queues newly deleted logs, and removes up to `DIR_REMOVALS_MAX` directories that are due, in queue
    /// order. A log that may have readers is due only after a delay, which lets them finish. As in Kafka the
    /// delay is the broker's `log.segment.delete.delay.ms`, because the topic's own setting may no longer
    /// exist. A failed removal is retried after the same delay.
    fn remove_due(&mut self, context: &MaintenanceContext, now: Instant) {
        let delayed_until = now + positive_duration(context.view.broker_config().log_delete_delay_ms);
        for DeletedLog { dir, may_have_readers } in context.data_dir.take_deleted() {
            self.pending.push_back(PendingRemoval {
                remove_at: if may_have_readers { delayed_until } else { now },
                dir,
                has_failed: false,
            });
        }
        for _ in 0..DIR_REMOVALS_MAX {
            let Some(log) = self.pending.pop_front_if(|log| log.remove_at <= now) else { break };
            if let Err(error) = context.data_dir.remove_deleted(&log.dir) {
                if !log.has_failed {
                    tracing::warn!(dir = %log.dir.display(), %error, "failed to remove the files of a deleted topic; will retry");
                }
                self.pending.push_back(PendingRemoval { remove_at: delayed_until, has_failed: true, ..log });
            }
        }
    }

    /// Returns the time at which the first queued directory is due for removal.
    fn next_deadline(&self) -> Option<Instant> {
        self.pending.front().map(|log| log.remove_at)
    }
}

/// Converts a setting in milliseconds into a duration of at least 1 ms.
pub(super) fn positive_duration(ms: i64) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or(0).max(1))
}

/// Writes the recovery points and log start offsets of all logs to disk. Logs a failure and returns `false`.
fn write_recovery_points(context: &MaintenanceContext) -> bool {
    match context.data_dir.recovery_points().write() {
        Ok(()) => true,
        Err(error) => {
            tracing::error!(%error, "recovery points were not written");
            false
        }
    }
}

/// Stores and flushes a checkpoint of the producer state and leader epochs for those `partitions` that have
/// changed since their last one. This bounds how much the next start must read after a crash.
fn write_due_checkpoints(context: &MaintenanceContext, partitions: &[Arc<Partition>]) {
    context.checkpoints.put(partitions.iter().filter(|partition| partition.take_checkpoint_due()));
    context.checkpoints.flush();
}
