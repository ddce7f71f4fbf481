//! Group commit: one flusher for each data directory syncs everything that was appended since its previous run.
//!
//! A log with unsynced bytes enqueues itself once, as a [`FlushableLog`]. The flusher records each log's end
//! offset under the lock of the log's owner, releases the lock, syncs, and then reports the flushed offset to
//! the owner. Appends continue during the sync, and all of them share the next sync.
//!
//! The flusher runs on [`FLUSHER_THREADS`] threads, and syncs one log on each. Small durable appends bypass it
//! through the [`Journal`](crate::storage::log::Journal). Large ones first pass through [`BulkFlushes`].
//!
//! A slow disk may complete a sync or an append asynchronously ([`Submitted::Pending`]). The flusher polls the
//! disk while any operation is pending, and delivers the results to the logs' owners. Operations on real files
//! are never pending.

use crate::runtime::background::{BackgroundWorker, WorkerNotifier};
use crate::runtime::clock::Clock;
use crate::storage::bulk_flushes::{BulkFlush, BulkFlushes};
use crate::storage::disk::{Completion, Disk, OpId, Submitted, WritebackWorker};
use crate::storage::log::{DataDir, FileRegion, FlushJob, FlushTicket, LogStartTicket, RecoveryPoints};
use highwater_core::sorted::SortedMap;
use parking_lot::{Mutex, MutexGuard, RwLock};
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

/// The number of logs that the flusher syncs at once. Concurrent syncs share the file system's commits, and a
/// long one does not delay the others.
pub(crate) const FLUSHER_THREADS: usize = 16;

/// The interval at which the flusher polls the disk while an operation or a bulk flush is pending.
const COMPLETION_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The delay before the flusher retries after it failed to persist log start offsets.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The flusher's interface to the owner of a log, such as a partition: provides the work to sync, and receives
/// the results.
pub trait FlushableLog: Send + Sync {
    /// Returns the unsynced part of the active segment, if the replica has requested the next sync. Maintenance
    /// paces the writeback of its own requests.
    fn awaited_region(&self) -> Option<FileRegion> {
        None
    }

    /// Returns the syncs that the log needs, or `None` if it needs none. A log that returns a job must
    /// not enqueue itself again before [`FlushableLog::on_flushed`], so that it occupies only one thread.
    fn flush_job(&self) -> Option<FlushJob>;

    /// Receives the result of syncing the log. `ticket` comes from the [`FlushJob`] and holds the offset up to
    /// which the log was synced.
    fn on_flushed(&self, ticket: &FlushTicket, result: io::Result<()>);

    /// Returns the log start offset to persist in the recovery points file, or `None` if that is no longer
    /// needed.
    fn log_start_ticket(&self) -> Option<LogStartTicket> {
        None
    }

    /// Called after the log start offset in `ticket` has been persisted in the recovery points file.
    fn on_log_start_persisted(&self, ticket: &LogStartTicket) {
        let _ = ticket;
    }

    /// Receives the result of a pending append. Called only for appends that were registered with
    /// [`Flusher::track_pending_append`].
    fn on_append_completed(&self, id: OpId, result: io::Result<()>) {
        let _ = (id, result);
    }
}

/// The background worker that syncs the logs of one data directory, with its queues of logs that wait for a
/// sync.
#[derive(Debug)]
pub struct Flusher {
    disk: Arc<dyn Disk>,
    recovery_points: Arc<RecoveryPoints>,
    writeback: Arc<WritebackWorker>,
    clock: Clock,
    sync_queue: Mutex<FlushQueue<FlushTask>>,
    bulk_flushes: Mutex<BulkFlushes>,
    /// The logs whose start offset has advanced and must be persisted to survive a crash.
    log_start_queue: Mutex<FlushQueue<Arc<dyn FlushableLog>>>,
    pending_ops: Mutex<PendingDiskOps>,
    /// Shared by the threads that submit syncs, and exclusive while one polls the disk, so that no completion
    /// arrives before its sync is in `pending_ops`.
    submission_lock: RwLock<()>,
    /// Whether sealed segments were synced since the flusher last wrote the recovery points.
    has_synced_sealed: AtomicBool,
    /// Held by the thread that writes the recovery points, so that the others stay available for syncs.
    recovery_points_lock: Mutex<()>,
    notifier: WorkerNotifier,
}

/// The work that waits for the flusher.
struct FlushQueue<T>(VecDeque<T>);

impl<T> Default for FlushQueue<T> {
    fn default() -> Self {
        Self(VecDeque::new())
    }
}

enum FlushTask {
    /// Becomes a [`BulkFlush`] or a sync, depending on the log's unsynced bytes.
    Flush(Arc<dyn FlushableLog>),
    Sync(Arc<dyn FlushableLog>),
    /// See [`Flusher::defer_report`].
    Report(Box<dyn FnOnce() + Send>),
}

/// The appends and syncs that the disk has not completed yet, each with the log that waits for the result.
#[derive(Default)]
struct PendingDiskOps {
    appends: SortedMap<OpId, Arc<dyn FlushableLog>>,
    syncs: SortedMap<OpId, InFlightFlush>,
}

/// A job that syncs a log's files and directories one by one, suspended until the disk completes the current
/// sync. `next_target` is the index of the file or directory with which the job then continues.
struct InFlightFlush {
    log: Arc<dyn FlushableLog>,
    job: FlushJob,
    next_target: usize,
}

impl std::fmt::Debug for PendingDiskOps {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "PendingDiskOps({} appends, {} syncs)", self.appends.len(), self.syncs.len())
    }
}

impl<T> std::fmt::Debug for FlushQueue<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "FlushQueue({})", self.0.len())
    }
}

impl Flusher {
    /// Creates a flusher with empty queues. The caller must start its [`BackgroundWorker`] with [`Flusher::notifier`].
    pub fn new(disk: Arc<dyn Disk>, data_dir: &DataDir, clock: Clock) -> Self {
        Self {
            disk,
            recovery_points: data_dir.recovery_points().clone(),
            writeback: data_dir.context().writeback.clone(),
            clock,
            sync_queue: Mutex::default(),
            bulk_flushes: Mutex::default(),
            log_start_queue: Mutex::default(),
            pending_ops: Mutex::default(),
            submission_lock: RwLock::new(()),
            has_synced_sealed: AtomicBool::new(false),
            recovery_points_lock: Mutex::default(),
            notifier: WorkerNotifier::new(),
        }
    }

    /// Returns the notifier that wakes the flusher.
    pub(crate) const fn notifier(&self) -> &WorkerNotifier {
        &self.notifier
    }

    /// Enqueues a log for a sync. The caller must ensure that the log is in the queue at most once.
    pub fn request_flush(&self, log: Arc<dyn FlushableLog>) {
        let mut sync_queue = self.sync_queue.lock();
        let was_empty = sync_queue.0.is_empty();
        sync_queue.0.push_back(FlushTask::Flush(log));
        drop(sync_queue);
        if was_empty {
            self.notifier.notify();
        }
    }

    /// Has the next free thread run `report`, which delivers a result of the journal to a log that is locked now.
    pub(crate) fn defer_report(&self, report: impl FnOnce() + Send + 'static) {
        self.sync_queue.lock().0.push_front(FlushTask::Report(Box::new(report)));
        self.notifier.notify();
    }

    /// Enqueues a log whose start offset must be persisted. The flusher calls
    /// [`FlushableLog::on_log_start_persisted`] afterwards, unless the log reports in the meantime that it no
    /// longer needs the write.
    pub(crate) fn request_log_start_persist(&self, log: Arc<dyn FlushableLog>) {
        self.log_start_queue.lock().0.push_back(log);
        self.notifier.notify();
    }

    /// Persists the log start offsets that logs have requested, by writing the data directory's recovery points
    /// file, which stores them. Does nothing if no log needs it. Returns `true` if the write failed and must be
    /// retried.
    fn persist_log_starts(&self) -> bool {
        let logs = std::mem::take(&mut self.log_start_queue.lock().0);
        let tickets: Vec<_> =
            logs.into_iter().filter_map(|log| log.log_start_ticket().map(|ticket| (log, ticket))).collect();
        if tickets.is_empty() {
            return false;
        }
        if let Err(error) = self.recovery_points.write() {
            tracing::error!(%error, "failed to persist log start offsets; will retry");
            let mut log_start_queue = self.log_start_queue.lock();
            log_start_queue.0.extend(tickets.into_iter().map(|(log, _)| log));
            return true;
        }
        tickets.iter().for_each(|(log, ticket)| log.on_log_start_persisted(ticket));
        false
    }

    /// Registers the pending append `id`, so that the flusher delivers its result to `log`.
    pub fn track_pending_append(&self, id: OpId, log: Arc<dyn FlushableLog>) {
        self.pending_ops().appends.insert(id, log);
        self.notifier.notify();
    }

    /// Returns whether the disk has completed every append and sync that the flusher tracks.
    pub fn has_no_pending_ops(&self) -> bool {
        let pending_ops = self.pending_ops();
        pending_ops.appends.is_empty() && pending_ops.syncs.is_empty()
    }

    fn pending_ops(&self) -> MutexGuard<'_, PendingDiskOps> {
        self.pending_ops.lock()
    }

    /// Polls the disk for completed operations, delivers their results and resumes the flush jobs that waited.
    fn deliver_completions(&self) {
        if self.has_no_pending_ops() {
            return;
        }
        let mut completions = Vec::new();
        let exclusive = self.submission_lock.write();
        self.disk.completions(&mut completions);
        drop(exclusive);
        for Completion { id, result } in completions {
            let append = self.pending_ops().appends.remove(&id);
            if let Some(log) = append {
                log.on_append_completed(id, result);
                continue;
            }
            let Some(InFlightFlush { log, job, next_target }) = self.pending_ops().syncs.remove(&id) else {
                // No log waits for this operation.
                continue;
            };
            job.targets[next_target - 1].complete_pending_sync(&result);
            match result {
                Ok(()) => self.sync(log, job, next_target),
                Err(error) => log.on_flushed(&job.ticket, Err(error)),
            }
        }
    }

    /// Syncs the job's files and directories from index `next_target` on, and reports the result to `log`. If a
    /// sync is pending, saves the job to resume later.
    fn sync(&self, log: Arc<dyn FlushableLog>, job: FlushJob, next_target: usize) {
        for (index, target) in job.targets.iter().enumerate().skip(next_target) {
            let _submitting = self.submission_lock.read();
            match target.sync(&*self.disk) {
                Submitted::Done(Ok(())) => {}
                Submitted::Done(Err(error)) => return log.on_flushed(&job.ticket, Err(error)),
                Submitted::Pending(id) => {
                    self.pending_ops().syncs.insert(id, InFlightFlush { log, job, next_target: index + 1 });
                    return;
                }
            }
        }
        log.on_flushed(&job.ticket, Ok(()));
        self.has_synced_sealed.fetch_or(job.has_sealed_segments, SeqCst);
    }

    /// Dequeues the next task, and wakes another thread if more are waiting.
    fn next_task(&self) -> Option<FlushTask> {
        let written = self
            .bulk_flushes
            .try_lock()
            .and_then(|mut flushes| flushes.poll(&self.writeback, self.clock.mono()));
        let has_bulk_flushes = self.has_bulk_flushes();
        let mut sync_queue = self.sync_queue.lock();
        let task = written.map(FlushTask::Sync).or_else(|| sync_queue.0.pop_front());
        // This thread cannot poll the bulk flushes while it runs the task.
        if !sync_queue.0.is_empty() || (task.is_some() && has_bulk_flushes) {
            self.notifier.notify();
        }
        task
    }

    /// Whether the caller must see to it that the bulk flushes are polled. A thread that holds their lock takes on
    /// that duty, because it calls this function afterwards.
    fn has_bulk_flushes(&self) -> bool {
        self.bulk_flushes.try_lock().is_some_and(|flushes| !flushes.is_empty())
    }

    fn run_task(&self, task: FlushTask) {
        match task {
            FlushTask::Flush(log) => match BulkFlush::start(&log, self.clock.mono()) {
                Some(flush) => self.bulk_flushes.lock().push(flush),
                None => self.run_task(FlushTask::Sync(log)),
            },
            FlushTask::Sync(log) => {
                if let Some(job) = log.flush_job() {
                    self.sync(log, job, 0);
                }
            }
            FlushTask::Report(report) => report(),
        }
    }

    /// Writes the recovery points if sealed segments or log start offsets require it. Returns the delay after
    /// which the caller must try again, if any.
    fn write_recovery_points(&self) -> Option<Duration> {
        if !self.has_synced_sealed.load(SeqCst) && self.log_start_queue.lock().0.is_empty() {
            return None;
        }
        let Some(_writing) = self.recovery_points_lock.try_lock() else {
            return Some(COMPLETION_POLL_INTERVAL);
        };
        if self.has_synced_sealed.swap(false, SeqCst)
            && let Err(error) = self.recovery_points.write()
        {
            tracing::error!(%error, "failed to write the recovery points; the next start will read more of the logs");
        }
        self.persist_log_starts().then_some(RETRY_INTERVAL)
    }
}

impl BackgroundWorker for Flusher {
    fn run_once(&self) -> Option<Duration> {
        self.deliver_completions();
        while let Some(task) = self.next_task() {
            self.run_task(task);
            // Under a steady load the queue is never empty, and DeleteRecords waits for this write.
            self.write_recovery_points();
        }
        let retry_delay = self.write_recovery_points();
        let is_idle = self.has_no_pending_ops() && !self.has_bulk_flushes();
        if is_idle { retry_delay } else { Some(COMPLETION_POLL_INTERVAL) }
    }
}
