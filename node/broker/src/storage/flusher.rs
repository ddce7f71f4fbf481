//! Group commit: one flusher for each data directory syncs everything that was appended since its previous run.
//!
//! A cell with unsynced bytes enqueues itself once. The flusher records each log's end offset under the cell's
//! lock, releases the lock, syncs, and then reports the flushed offset to the cell. Appends continue meanwhile,
//! and all appends that arrive during one sync share the next sync.
//!
//! A slow disk may complete a sync or an append asynchronously ([`Submitted::Pending`]). The flusher polls the
//! disk while any operation is pending, and delivers the results to their cells. Operations on real files are
//! never pending.

use crate::runtime::background::{Bell, Worker};
use crate::storage::disk::{Completion, Disk, OpId, Submitted};
use crate::storage::log::{FlushJob, FlushNote, RecoveryPoints, StartNote};
use highwater_core::sorted::SortedMap;
use highwater_core::sync::{Mutex, MutexGuard};
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// The interval at which the flusher polls the disk for completions while an operation is pending.
const OWED_INTERVAL: Duration = Duration::from_millis(1);

/// The delay before the flusher retries after it failed to persist log start offsets.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The flusher's interface to a cell that owns a log: provides the work to sync, and receives the results.
pub trait Flush: Send + Sync {
    /// Returns the syncs that the log needs, or `None` if it needs none. After this call, the next append
    /// enqueues the cell again.
    fn flush_job(&self) -> Option<FlushJob>;

    /// Receives the result of the flush job that `ticket` belongs to.
    fn flushed(&self, note: &FlushNote, result: io::Result<()>);

    /// Returns the log start offset to persist in the recovery points, or `None` if that is no longer needed.
    fn start_note(&self) -> Option<StartNote> {
        None
    }

    /// Called after the log start offset in `ticket` has been persisted in the recovery points.
    fn start_kept(&self, note: &StartNote) {
        let _ = note;
    }

    /// Receives the result of a pending append. Called only for appends that were registered with
    /// [`Flusher::track_pending_append`].
    fn appended(&self, id: OpId, result: io::Result<()>) {
        let _ = (id, result);
    }
}

/// The background worker that syncs the logs of one data directory, with its queues of cells that wait for a
/// sync.
#[derive(Debug)]
pub struct Flusher {
    disk: Arc<dyn Disk>,
    points: Arc<RecoveryPoints>,
    waiting: Mutex<Waiting>,
    /// The cells whose log start offset has advanced and must be persisted to survive a crash.
    starts: Mutex<Waiting>,
    owed: Mutex<Owed>,
    bell: Bell,
}

/// The cells that wait for the flusher, in order of arrival.
#[derive(Default)]
struct Waiting(Vec<Arc<dyn Flush>>);

/// The appends and syncs that the disk has not completed yet, each with the cell that waits for the result.
#[derive(Default)]
struct Owed {
    appends: SortedMap<OpId, Arc<dyn Flush>>,
    syncs: SortedMap<OpId, UnderWay>,
}

/// A flush job that waits for one pending sync. It resumes at `next_target` when that sync completes.
struct UnderWay {
    cell: Arc<dyn Flush>,
    job: FlushJob,
    next: usize,
}

impl std::fmt::Debug for Owed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Owed({} appends, {} syncs)", self.appends.len(), self.syncs.len())
    }
}

impl std::fmt::Debug for Waiting {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Waiting({})", self.0.len())
    }
}

impl Flusher {
    /// Creates a flusher with empty queues. The caller must start its [`Worker`] with [`Flusher::notifier`].
    pub fn new(disk: Arc<dyn Disk>, points: Arc<RecoveryPoints>) -> Self {
        Self {
            disk,
            points,
            waiting: Mutex::default(),
            starts: Mutex::default(),
            owed: Mutex::default(),
            bell: Bell::new(),
        }
    }

    /// Returns the notifier that wakes the flusher.
    pub(crate) const fn bell(&self) -> &Bell {
        &self.bell
    }

    /// Enqueues a cell for a sync. The cell must ensure that it is in the queue at most once.
    pub fn request(&self, cell: Arc<dyn Flush>) {
        let mut waiting = self.waiting.lock();
        let was_empty = waiting.0.is_empty();
        waiting.0.push(cell);
        drop(waiting);
        if was_empty {
            self.bell.ring();
        }
    }

    /// Enqueues a cell whose log start offset must be persisted. The flusher calls
    /// [`Flush::on_log_start_persisted`] afterwards.
    pub(crate) fn keep_start(&self, cell: Arc<dyn Flush>) {
        self.starts.lock().0.push(cell);
        self.bell.ring();
    }

    /// Writes the recovery points if any queued cell has a log start offset to persist. Returns `true` if the
    /// write failed and must be retried.
    fn keep_starts(&self) -> bool {
        let cells = std::mem::take(&mut self.starts.lock().0);
        let noted: Vec<_> =
            cells.into_iter().filter_map(|cell| cell.start_note().map(|note| (cell, note))).collect();
        if noted.is_empty() {
            return false;
        }
        if let Err(error) = self.points.write() {
            tracing::error!(%error, "failed to persist log start offsets; will retry");
            let mut starts = self.starts.lock();
            starts.0.extend(noted.into_iter().map(|(cell, _)| cell));
            return true;
        }
        noted.iter().for_each(|(cell, note)| cell.start_kept(note));
        false
    }

    /// Registers the pending append `id`, so that the flusher delivers its result to `cell`.
    pub fn expect(&self, id: OpId, cell: Arc<dyn Flush>) {
        self.owed().appends.insert(id, cell);
        self.bell.ring();
    }

    /// Returns whether the disk has completed every append and sync that the flusher tracks.
    pub fn is_settled(&self) -> bool {
        let owed = self.owed();
        owed.appends.is_empty() && owed.syncs.is_empty()
    }

    fn owed(&self) -> MutexGuard<'_, Owed> {
        self.owed.lock()
    }

    /// Polls the disk for completed operations, delivers their results and resumes the flush jobs that waited.
    /// Returns whether sealed segments were synced.
    fn settle(&self) -> bool {
        if self.is_settled() {
            return false;
        }
        let mut outcomes = Vec::new();
        self.disk.completions(&mut outcomes);
        let mut seals = false;
        for Completion { id, result } in outcomes {
            let append = self.owed().appends.remove(&id);
            if let Some(cell) = append {
                cell.appended(id, result);
                continue;
            }
            let sync = self.owed().syncs.remove(&id);
            match (sync, result) {
                (Some(UnderWay { cell, job, next }), Ok(())) => seals |= self.sync(cell, job, next),
                (Some(UnderWay { cell, job, .. }), Err(error)) => cell.flushed(&job.note, Err(error)),
                // No cell waits for this operation.
                (None, _) => {}
            }
        }
        seals
    }

    /// Syncs the job's targets from index `next_target` on, and reports the result to the cell. If a sync is
    /// pending, saves the job to resume later. Returns whether the job completed and included sealed segments.
    fn sync(&self, cell: Arc<dyn Flush>, job: FlushJob, next: usize) -> bool {
        for (at, target) in job.targets.iter().enumerate().skip(next) {
            match target.sync(&*self.disk) {
                Submitted::Done(Ok(())) => {}
                Submitted::Done(Err(error)) => {
                    cell.flushed(&job.note, Err(error));
                    return false;
                }
                Submitted::Pending(id) => {
                    self.owed().syncs.insert(id, UnderWay { cell, job, next: at + 1 });
                    return false;
                }
            }
        }
        cell.flushed(&job.note, Ok(()));
        job.seals
    }
}

impl Worker for Flusher {
    fn turn(&self) -> Option<Duration> {
        let mut seals = self.settle();
        loop {
            let cells = std::mem::take(&mut self.waiting.lock().0);
            if cells.is_empty() {
                break;
            }
            for cell in cells {
                if let Some(job) = cell.flush_job() {
                    seals |= self.sync(cell, job, 0);
                }
            }
        }
        // Segments are sealed rarely, and the cells that waited for a sync have already been notified.
        if seals && let Err(error) = self.points.write() {
            tracing::error!(%error, "failed to write the recovery points; the next start will read more of the logs");
        }
        let is_start_owed = self.keep_starts();
        match self.is_settled() {
            false => Some(OWED_INTERVAL),
            true => is_start_owed.then_some(RETRY_INTERVAL),
        }
    }
}
