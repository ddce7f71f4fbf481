//! The journal's background work: creates it on first use, and frees its blocks by syncing the segments.
//!
//! A checkpoint syncs files, not logs. It therefore also covers a log that has failed or was set aside, and a
//! segment that retention has removed from its log but that a crash could bring back.

use super::{ActiveJournal, Journal, JournalPhase, JournaledSegment, SegmentSet};
use crate::storage::log::LogError;
use highwater_core::journal::{BLOCK_BYTES, JournalMark, JournalRing};
use highwater_core::planted;
use highwater_core::time::Instant;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// The use of the ring at which a checkpoint starts before its interval has passed.
const START_PERCENT: u64 = 50;
/// The use of the ring above which a checkpoint syncs `URGENT_SYNCS` files at once.
const URGENT_PERCENT: u64 = 75;

/// The number of files that a checkpoint normally syncs at once. The journal's own syncs queue behind them.
const NORMAL_SYNCS: usize = 4;
const URGENT_SYNCS: usize = 32;

/// A new journal takes at most the disk's free space divided by this number.
const FREE_SPACE_DIVISOR: u64 = 32;

/// Whether the checkpointer must run because the use of the ring has grown from `before` to `after` percent.
pub(super) const fn changes_schedule(before: u64, after: u64) -> bool {
    before == 0 || (before < START_PERCENT && after >= START_PERCENT)
}

/// The settings of a data directory's journal.
#[derive(Clone, Copy, Debug)]
pub struct JournalConfig {
    /// `highwater.journal.bytes`
    pub bytes_max: u64,
    /// `highwater.journal.checkpoint.interval.ms`, which is also the delay before a failed step is repeated.
    pub checkpoint_interval: Duration,
}

/// Performs the journal's background work in short steps. See the [module](self).
#[derive(Debug)]
pub struct JournalCheckpointer {
    journal: Arc<Journal>,
    config: JournalConfig,
    /// The time at which the next checkpoint starts, or `None` if no entry waits for it.
    due_at: Option<Instant>,
    /// The mark up to which the running checkpoint frees the ring.
    running: Option<JournalMark>,
    retry_at: Instant,
}

impl JournalCheckpointer {
    /// Creates the checkpointer of `journal`. A journal must not have more than one.
    pub const fn new(journal: Arc<Journal>, config: JournalConfig) -> Self {
        Self { journal, config, due_at: None, running: None, retry_at: Instant::ZERO }
    }

    /// Runs one step, which may block on the disk. Returns the time of the next step, or `None` if it can wait
    /// for a notification.
    pub fn step(&mut self, now: Instant) -> Option<Instant> {
        if now < self.retry_at {
            return Some(self.retry_at);
        }
        self.try_step(now).unwrap_or_else(|error| {
            tracing::warn!(
                %error,
                "failed to create or recycle the journal; durable writes may be slower until a retry succeeds. If the \
                 disk is full, free space. After any other failed sync, repair the disk and restart the node"
            );
            self.journal.with_active(ActiveJournal::release_removed_files);
            self.retry_at = now + self.config.checkpoint_interval;
            Some(self.retry_at)
        })
    }

    fn try_step(&mut self, now: Instant) -> Result<Option<Instant>, LogError> {
        if matches!(*self.journal.phase.lock(), JournalPhase::Requested) {
            self.journal.activate(self.config.bytes_max)?;
        }
        let Some(used_percent @ 1..) = self.journal.with_active(|active| active.ring.used_percent()) else {
            return Ok(None);
        };
        if self.running.is_none() {
            let due_at = *self.due_at.get_or_insert(now + self.config.checkpoint_interval);
            if now < due_at && used_percent < START_PERCENT {
                return Ok(Some(due_at));
            }
            self.due_at = None;
            self.running = self.journal.with_active(ActiveJournal::start_checkpoint);
        }
        let count = if used_percent > URGENT_PERCENT { URGENT_SYNCS } else { NORMAL_SYNCS };
        let remaining = self.journal.sync_segments(count)?;
        if remaining == 0
            && let Some(mark) = self.running
        {
            self.journal.complete_checkpoint(mark)?;
            self.running = None;
        }
        Ok(Some(now))
    }
}

impl ActiveJournal {
    /// Closes the deleted segments, whose disk space would otherwise stay in use while no checkpoint completes.
    fn release_removed_files(&mut self) {
        for segments in self.committed.0.values_mut().chain([&mut self.checkpointing]) {
            segments.retain(|segment| !segment.file.is_removed());
        }
    }

    fn start_checkpoint(&mut self) -> JournalMark {
        self.checkpointing.extend(std::mem::take(&mut self.committed).into_segments());
        self.ring.checkpoint_mark()
    }
}

impl JournaledSegment {
    /// Makes the journaled bytes durable in the segment file, and reports that to the log, whose recovery point
    /// then advances.
    fn sync(&self) -> Result<(), LogError> {
        if self.file.is_removed() {
            return Ok(());
        }
        let synced = match planted!(JournalCheckpointSyncs, Ok(()), self.file.sync_now()) {
            // The log was deleted, so a replay would skip its entries.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Ok(()) if !self.file.sync_status.have_all_succeeded() => {
                Err(io::Error::other("the result of an earlier sync is still unknown"))
            }
            synced => {
                self.report(&self.ticket.for_segments(), &synced);
                synced
            }
        };
        synced.map_err(LogError::io("sync", &self.file.path()))
    }
}

impl Journal {
    fn activate(&self, bytes_max: u64) -> Result<(), LogError> {
        let dir = &self.files.dir;
        let space = self.files.context.disk.space(dir).map_err(LogError::io("measure", dir))?;
        let block_count = bytes_max.min(space.available / FREE_SPACE_DIVISOR) / BLOCK_BYTES as u64;
        if block_count == 0 {
            return Err(LogError::io("create a journal in", dir)(io::ErrorKind::StorageFull.into()));
        }
        let ring = JournalRing::new(block_count);
        let file = self.files.create(ring.state()).inspect_err(|_| {
            // If the removal fails too, the next attempt or the next start repeats it.
            let _ = self.files.remove();
        })?;
        let bytes = ring.state().ring_bytes();
        *self.phase.lock() = JournalPhase::Active(Box::new(ActiveJournal {
            ring,
            file,
            staged: SegmentSet::default(),
            committed: SegmentSet::default(),
            checkpointing: Vec::new(),
        }));
        tracing::info!(bytes, "created the journal for durable acknowledgements");
        Ok(())
    }

    /// Syncs up to `count` segments of the running checkpoint at once, and returns how many remain.
    ///
    /// A segment whose sync fails stays in the checkpoint, which therefore cannot complete: the journal may have
    /// the only durable copy of acknowledged records, and the next start needs it.
    fn sync_segments(&self, count: usize) -> Result<usize, LogError> {
        let take_next = |active: &mut ActiveJournal| {
            active.checkpointing.split_off(active.checkpointing.len().saturating_sub(count))
        };
        let segments = self.with_active(take_next).unwrap_or_default();
        let mut results = self.files.context.workers.map(&segments, JournaledSegment::sync);
        for (segment, result) in segments.iter().zip(&mut results) {
            if result.as_ref().is_err_and(LogError::is_disk_full) && self.rewrite(segment).is_ok() {
                *result = Ok(());
            }
        }
        let remaining = self.with_active(|active| {
            let failed = segments.iter().zip(&results).filter(|(_, result)| result.is_err());
            active.checkpointing.splice(..0, failed.map(|(segment, _)| segment.clone()));
            active.checkpointing.len()
        });
        results.into_iter().collect::<Result<(), _>>()?;
        Ok(remaining.unwrap_or(0))
    }

    /// Stores the recovery points before the journal forgets the entries that they cover. Recovery would
    /// otherwise take damage to those records for a torn tail, and truncate the log there. A failure is no error,
    /// because the journal must work on a full disk.
    pub(super) fn store_recovery_points(&self) {
        if let Err(error) = self.recovery_points.write() {
            tracing::warn!(%error, "failed to store the recovery points of journaled logs");
        }
    }

    fn complete_checkpoint(&self, mark: JournalMark) -> Result<(), LogError> {
        self.store_recovery_points();
        let mut stored_state = self.stored_state.lock();
        if let Some(state) = self.with_active(|active| active.ring.state_after_checkpoint(mark)) {
            self.store_state(&mut stored_state, state)?;
            self.with_active(|active| active.ring.complete_checkpoint(mark));
        }
        Ok(())
    }

    /// Syncs the journaled segments and removes the journal, as part of a shutdown. The journal's workers must
    /// have stopped. After an error the journal stays for the next start.
    pub(crate) fn close(&self) -> Result<(), LogError> {
        self.with_active(ActiveJournal::start_checkpoint);
        self.sync_segments(usize::MAX)?;
        self.files.remove()?;
        *self.phase.lock() = JournalPhase::Unused;
        Ok(())
    }
}
