//! The journal of a data directory, with which the small durable appends of all logs share one sync.
//!
//! [`highwater_core::journal`] makes the decisions, and this module performs the I/O:
//!
//! - A log stages an entry under its partition's lock ([`Log::flush_to_journal`](super::Log::flush_to_journal)).
//! - The [`Journal`] is the worker that writes and syncs the staged entries, and reports the result to the logs.
//! - The [`JournalCheckpointer`] creates the [`files`] on first use, and later syncs the segments.
//! - A start [replays](replay) the journal and removes it before it opens any log.
//! - A clean stop syncs the segments and removes the journal.

mod checkpoint;
mod files;
mod replay;

pub use checkpoint::{JournalCheckpointer, JournalConfig};
pub use files::STATE_FILE as JOURNAL_STATE_FILE;
pub use replay::{ReplayError, verify_journal};

use super::{FlushTicket, LogContext, LogError, RecoveryPoints, SegmentFile};
use crate::runtime::background::{BackgroundWorker, WorkerNotifier};
use crate::storage::disk::DiskFile;
use files::JournalFiles;
use highwater_core::ids::TopicPartition;
use highwater_core::journal::{JournalEntry, JournalFrame, JournalRing, JournalState, LogPosition};
use highwater_core::sorted::SortedMap;
use parking_lot::Mutex;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The journal's interface to the owner of a log, such as a partition.
pub trait JournaledLog: Send + Sync {
    /// Receives the result of a sync of the journal, or of a checkpoint's sync of a segment. The owner passes
    /// both arguments to [`Log::complete_flush`](super::Log::complete_flush).
    fn on_synced(&self, ticket: &FlushTicket, result: io::Result<()>);
}

/// A segment file that has entries in the journal.
#[derive(Clone, Debug)]
pub(super) struct JournaledSegment {
    pub(super) partition: TopicPartition,
    pub(super) file: Arc<SegmentFile>,
    /// The ticket of the segment's last entry.
    pub(super) ticket: FlushTicket,
    pub(super) owner: Weak<dyn JournaledLog>,
}

impl JournaledSegment {
    fn report(&self, ticket: &FlushTicket, result: &io::Result<()>) {
        if let Some(owner) = self.owner.upgrade() {
            let copy_error = |error: &io::Error| io::Error::new(error.kind(), error.to_string());
            owner.on_synced(ticket, result.as_ref().copied().map_err(copy_error));
        }
    }
}

/// A set of segment files, each with the ticket of its last entry.
#[derive(Debug, Default)]
struct SegmentSet(SortedMap<TopicPartition, Vec<JournaledSegment>>);

impl SegmentSet {
    fn insert(&mut self, segment: JournaledSegment) {
        let segments = self.0.entry(segment.partition).or_default();
        segments.retain(|known| !Arc::ptr_eq(&known.file, &segment.file));
        segments.push(segment);
    }

    fn extend(&mut self, newer: &Self) {
        newer.0.values().flatten().for_each(|segment| self.insert(segment.clone()));
    }

    fn into_segments(self) -> impl Iterator<Item = JournaledSegment> {
        self.0.into_values().flatten()
    }
}

/// A journal whose files exist.
#[derive(Debug)]
struct ActiveJournal {
    ring: JournalRing,
    file: Arc<dyn DiskFile>,
    /// The segments with entries in the open frame.
    staged: SegmentSet,
    /// The segments with durable entries that no checkpoint has taken yet.
    committed: SegmentSet,
    /// The segments that the running checkpoint has yet to sync.
    checkpointing: Vec<JournaledSegment>,
}

/// The journal is `Unused` until a log wants to stage an entry, and then `Requested` until its files exist.
#[derive(Debug)]
enum JournalPhase {
    Unused,
    Requested,
    Active(Box<ActiveJournal>),
}

/// See the [module](self).
#[derive(Debug)]
pub struct Journal {
    files: JournalFiles,
    recovery_points: Arc<RecoveryPoints>,
    /// Producers acquire this lock under a partition's lock, so no thread performs I/O while it holds it.
    phase: Mutex<JournalPhase>,
    /// The state that is known to be in the state file. A writer of that file acquires this lock before `phase`,
    /// and holds it during the write, so that older content never replaces newer content.
    stored_state: Mutex<Option<JournalState>>,
    was_discarded: AtomicBool,
    writer_notifier: WorkerNotifier,
    checkpoint_notifier: WorkerNotifier,
}

impl Journal {
    pub(super) fn new(context: LogContext, dir: &Path, recovery_points: Arc<RecoveryPoints>) -> Arc<Self> {
        Arc::new(Self {
            files: JournalFiles { context, dir: dir.to_owned() },
            recovery_points,
            phase: Mutex::new(JournalPhase::Unused),
            stored_state: Mutex::default(),
            was_discarded: AtomicBool::new(false),
            writer_notifier: WorkerNotifier::new(),
            checkpoint_notifier: WorkerNotifier::new(),
        })
    }

    /// Whether this start has discarded the journal after a power loss, so that durable logs may lack records.
    pub(crate) fn was_discarded(&self) -> bool {
        self.was_discarded.load(Relaxed)
    }

    /// Returns the notifier that wakes the worker which writes the journal.
    pub(crate) const fn writer_notifier(&self) -> &WorkerNotifier {
        &self.writer_notifier
    }

    /// Returns the notifier that wakes the worker which runs the [`JournalCheckpointer`].
    pub(crate) const fn checkpoint_notifier(&self) -> &WorkerNotifier {
        &self.checkpoint_notifier
    }

    /// Returns how much of the journal waits for a checkpoint. A journal that is needed but could not be created
    /// yet counts as full, because the logs bypass it in the same way.
    pub fn used_percent(&self) -> u64 {
        match &*self.phase.lock() {
            JournalPhase::Unused => 0,
            JournalPhase::Requested => 100,
            JournalPhase::Active(active) => active.ring.used_percent(),
        }
    }

    fn with_active<R>(&self, work: impl FnOnce(&mut ActiveJournal) -> R) -> Option<R> {
        match &mut *self.phase.lock() {
            JournalPhase::Active(active) => Some(work(active)),
            JournalPhase::Unused | JournalPhase::Requested => None,
        }
    }

    /// Has the journal's files created in the background, unless they exist.
    pub(super) fn request(&self) {
        let mut phase = self.phase.lock();
        if matches!(*phase, JournalPhase::Unused) {
            *phase = JournalPhase::Requested;
            self.checkpoint_notifier.notify();
        }
    }

    /// Adds an entry to the next frame. Returns `false` if the journal does not exist or cannot take the entry.
    pub(super) fn stage(&self, entry: &JournalEntry<'_>, segment: JournaledSegment) -> bool {
        let staged =
            self.with_active(|active| active.ring.stage(entry).then(|| active.staged.insert(segment)));
        let is_staged = staged.flatten().is_some();
        if is_staged {
            self.writer_notifier.notify();
        }
        is_staged
    }

    /// Durably forbids the replay of a log's entries so far into `range`. A log must call this before it removes
    /// or rewrites that range, because a replay would otherwise restore the old bytes. Performs no I/O if the
    /// journal has no such entry.
    pub(super) fn revoke(
        &self,
        partition: TopicPartition,
        range: Range<LogPosition>,
    ) -> Result<(), LogError> {
        if self.with_active(|active| active.ring.has_entries_in(partition, &range)) != Some(true) {
            return Ok(());
        }
        let mut stored_state = self.stored_state.lock();
        let state = self.with_active(|active| {
            active.ring.revoke(partition, &range);
            active.ring.state().clone()
        });
        state.map_or(Ok(()), |state| self.store_state(&mut stored_state, state))
    }

    /// Like [`Journal::revoke`], for the entire log.
    pub(super) fn revoke_all(&self, partition: TopicPartition) -> Result<(), LogError> {
        self.revoke(partition, LogPosition::MIN..LogPosition::MAX)
    }

    fn store_state(&self, stored: &mut Option<JournalState>, state: JournalState) -> Result<(), LogError> {
        // After a failed write the file's content is unknown, so `stored` stays empty.
        if stored.take().as_ref() != Some(&state) {
            self.files.write_state(&state)?;
        }
        *stored = Some(state);
        Ok(())
    }

    /// Writes and syncs one frame, and reports the result to the logs of `segments`.
    fn commit(&self, file: &dyn DiskFile, frame: &JournalFrame, mut segments: SegmentSet) {
        let result = frame
            .write_with(|position, bytes| file.write_now(position, bytes))
            .and_then(|()| file.sync_now());
        if let Err(error) = &result {
            tracing::error!(dir = %self.files.dir.display(), %error, "failed to write the journal; the logs that waited for it go offline");
        }
        self.with_active(|active| {
            let used_before = active.ring.used_percent();
            if result.is_ok() {
                active.ring.commit_frame();
                active.committed.extend(&segments);
            } else {
                active.ring.fail_frame();
                segments.extend(&std::mem::take(&mut active.staged));
            }
            if checkpoint::changes_schedule(used_before, active.ring.used_percent()) {
                self.checkpoint_notifier.notify();
            }
        });
        segments.into_segments().for_each(|segment| segment.report(&segment.ticket, &result));
    }
}

impl BackgroundWorker for Journal {
    /// Commits one frame. Each entry that is staged meanwhile notifies the worker again.
    fn run_once(&self) -> Option<Duration> {
        let (file, frame, segments) = self.with_active(|active| {
            Some((active.file.clone(), active.ring.take_frame()?, std::mem::take(&mut active.staged)))
        })??;
        self.commit(&*file, &frame, segments);
        None
    }
}
