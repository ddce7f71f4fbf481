//! The log's side of group commit: collects the required syncs under the cell's lock, so that the flusher can
//! run them without the lock.
//!
//! ```text
//! cell lock:   job = log.flush_job(All)                 collects the unsynced files and the end offset
//! no lock:     job.run(disk)                            fdatasync of segments, fsync of directories
//! cell lock:   log.complete_flush(&job.ticket, result)  advances the flushed offset, or poisons the log
//! ```

use super::checkpoint::{RecoveryPlace, RecoveryPoint};
use super::error::LogError;
use super::file::{FileRegion, SegmentFile};
use super::{Log, identity};
use crate::storage::disk::{Disk, Submitted};
use highwater_core::ids::Offset;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

/// The part of a log that a flush covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FlushScope {
    /// All appended data, including the active segment.
    All,
    /// Only sealed segments, as Kafka flushes after a roll.
    Sealed,
}

/// A file or directory that a flush job must sync.
#[derive(Clone, Debug)]
pub enum SyncTarget {
    /// A file whose content must be synced.
    File(Arc<SegmentFile>),
    /// A directory whose entries must be synced.
    Dir(PathBuf),
}

impl SyncTarget {
    /// Syncs the file or directory. Skips a file that its log has deleted.
    pub fn sync(&self, disk: &dyn Disk) -> Submitted<()> {
        match self {
            Self::File(file) => match file.to_sync() {
                Ok(Some(handle)) => handle.sync(),
                Ok(None) => Submitted::Done(Ok(())),
                Err(error) => Submitted::Done(Err(error)),
            },
            Self::Dir(path) => disk.sync_dir(path),
        }
    }

    /// Like [`SyncTarget::sync`], but blocks until the result is known.
    pub(crate) fn sync_now(&self, disk: &dyn Disk) -> io::Result<()> {
        match self {
            Self::File(file) => file.to_sync()?.map_or(Ok(()), |handle| handle.sync_now()),
            Self::Dir(path) => disk.sync_dir(path).now(),
        }
    }
}

/// Describes what a flush job makes durable. The caller passes it to [`Log::complete_flush`] with the job's
/// result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FlushNote {
    /// The offset below which the log is durable once the job succeeds.
    pub through: Offset,
    place: RecoveryPlace,
    names_version: u64,
    cuts: u64,
}

/// A log start offset that is being persisted in the recovery points, with the truncation count that shows
/// whether it is still current.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StartNote {
    pub start: Offset,
    cuts: u64,
}

/// The syncs that make a log durable up to the end offset that it had when the job was created.
#[derive(Clone, Debug)]
pub struct FlushJob {
    /// The ticket to pass to [`Log::complete_flush`] after the syncs.
    pub note: FlushNote,
    /// The targets to sync, in order: files first, then directories.
    pub targets: Vec<SyncTarget>,
    /// Whether the job includes sealed segments. If so, the recovery points should be written afterwards, or
    /// the next start would scan those segments again.
    pub seals: bool,
}

impl FlushJob {
    /// Syncs all targets in order, blocking the caller. Stops at the first error.
    pub fn run(&self, disk: &dyn Disk) -> io::Result<()> {
        self.targets.iter().try_for_each(|target| target.sync_now(disk))
    }
}

/// Tracks how much of a log's data and directory is durable.
#[derive(Debug)]
pub(super) struct FlushState {
    through: Offset,
    /// The segment and byte position that correspond to the flushed offset `through`.
    place: RecoveryPlace,
    names_version: u64,
    names_synced: u64,
    /// The number of truncations. A flush job from before a truncation proves nothing about data appended after
    /// it.
    cuts: u64,
    /// Whether the log's directory and its `partition.metadata` file may not be durable yet.
    is_new: bool,
}

impl FlushState {
    pub(super) const fn new(through: Offset, place: RecoveryPlace, is_new: bool) -> Self {
        Self { through, place, names_version: 1, names_synced: if is_new { 0 } else { 1 }, cuts: 0, is_new }
    }

    /// Returns the offset below which the log is durable.
    pub(super) const fn through(&self) -> Offset {
        self.through
    }

    /// Records that a file was created, renamed or deleted in the log's directory, so that the next flush syncs
    /// the directory.
    pub(super) const fn names_changed(&mut self) {
        self.names_version += 1;
    }

    /// Records that the log was truncated to `end`, which is in the segment with base offset `base`.
    pub(super) fn truncated(&mut self, end: Offset, base: Offset) {
        self.through = self.through.min(end);
        self.place = self.place.min(RecoveryPlace { segment: base.min(end), position: 0 });
        self.cuts += 1;
    }

    /// Records that the log was emptied and restarts at `offset`.
    pub(super) const fn restarted(&mut self, offset: Offset) {
        self.through = offset;
        self.place = RecoveryPlace { segment: offset, position: 0 };
        self.cuts += 1;
    }
}

impl Log {
    /// Returns the offset below which the log is durable.
    pub const fn flushed_through(&self) -> Offset {
        self.flush.through()
    }

    /// Returns whether the log has unflushed records within `scope`. Always `false` for a poisoned log.
    pub fn is_dirty(&self, scope: FlushScope) -> bool {
        self.poisoned.is_none() && self.flush.through < self.flush_end(scope)
    }

    fn flush_end(&self, scope: FlushScope) -> Offset {
        match scope {
            FlushScope::All => self.end(),
            FlushScope::Sealed => self.active().base,
        }
    }

    /// Returns the regions of the segment files that are not known to be durable.
    pub(crate) fn unflushed(&self) -> Vec<FileRegion> {
        let FlushState { through, place, .. } = self.flush;
        let unflushed = self.segments.iter().filter(|segment| segment.end > through);
        let region = |segment: &super::Segment| {
            let from = if segment.base == place.segment { place.position.min(segment.size) } else { 0 };
            FileRegion { file: segment.file.clone(), from, len: (segment.size - from) as usize }
        };
        unflushed.map(region).filter(|region| region.len > 0).collect()
    }

    /// Writes the unsaved entries of the active segment's index. Recovery scans the segment from the last saved
    /// entry.
    pub(crate) fn save_index(&mut self) -> Result<(), LogError> {
        if self.is_deleted || self.pending.is_some() {
            // A deleted log's paths may belong to another log by now, and the last entry of a pending append
            // may become invalid.
            return Ok(());
        }
        self.active_mut().index.save_if_there_is_room()
    }

    /// Returns the syncs that make the log durable within `scope`, or `None` if it is already durable or is
    /// poisoned.
    pub fn flush_job(&mut self, scope: FlushScope) -> Option<FlushJob> {
        let through = self.flush_end(scope);
        let are_names_synced = self.flush.names_synced == self.flush.names_version;
        if self.poisoned.is_some() || (self.flush.through >= through && are_names_synced) {
            return None;
        }
        let unsynced = |s: &&super::Segment| s.end > self.flush.through && s.base < through && s.size > 0;
        let mut targets: Vec<SyncTarget> =
            self.segments.iter().filter(unsynced).map(|s| SyncTarget::File(s.file.clone())).collect();
        // Sync a sealed segment's index with the segment, so that the next start need not scan all its batches.
        let flushed = self.flush.through;
        let (_, sealed) = self.segments.split_last_mut().expect("a log has at least one segment");
        let sealed = sealed.iter_mut().filter(|s| s.end > flushed && s.base < through && s.size > 0);
        let indexes: Vec<_> = sealed.map(|s| s.index.take_unsynced()).collect();
        let seals = !indexes.is_empty();
        targets.extend(indexes.into_iter().flatten().map(SyncTarget::File));
        if self.flush.is_new {
            let path = self.dir.join(identity::METADATA_FILE);
            let (disk, files) = (self.context.disk.clone(), self.context.files.clone());
            targets.push(SyncTarget::File(SegmentFile::existing(disk, files, path)));
        }
        if !are_names_synced {
            targets.push(SyncTarget::Dir(self.dir.clone()));
        }
        if let (true, Some(parent)) = (self.flush.is_new, self.dir.parent()) {
            targets.push(SyncTarget::Dir(parent.to_owned()));
        }
        let position =
            if through < self.end() || scope == FlushScope::Sealed { 0 } else { self.active().size };
        let place = RecoveryPlace { segment: self.active().base, position };
        let note =
            FlushNote { through, place, names_version: self.flush.names_version, cuts: self.flush.cuts };
        Some(FlushJob { note, targets, seals })
    }

    /// Applies the result of a flush job, and returns the flushed offset. An error poisons the log, because the
    /// kernel has dropped the dirty bytes and a second sync would falsely succeed (ST-01).
    pub fn flushed(&mut self, note: &FlushNote, result: io::Result<()>) -> Result<Offset, LogError> {
        if self.is_deleted {
            return Ok(self.flush.through);
        }
        let synced = result.map_err(LogError::io("sync", &self.dir));
        self.poison_on_error(synced)?;
        self.check_writable()?;
        if note.cuts == self.flush.cuts {
            self.flush.through = self.flush.through.max(note.through);
            self.flush.place = self.flush.place.max(note.place);
            self.flush.names_synced = self.flush.names_synced.max(note.names_version);
            self.flush.is_new = false;
            self.note_point();
        }
        Ok(self.flush.through)
    }

    /// Flushes all data and writes the indexes, blocking the caller. This is the log's last operation in a
    /// clean shutdown, after which [`super::DataDir::close`] may mark the directory as clean. The name of the
    /// log's directory becomes durable only with [`super::DataDir::sync_dir`], which is called once for all
    /// logs.
    pub fn close(&mut self) -> Result<(), LogError> {
        self.check_writable()?;
        if self.pending.is_some() {
            // The shutdown is not clean: recovery must determine the result of the pending append.
            let cause = "the disk still owes the outcome of an append".to_owned();
            return Err(LogError::Poisoned { cause });
        }
        if self.is_blank() {
            // An empty log needs no sync. If its files are lost, the next start recreates them.
            self.note_point();
            return Ok(());
        }
        if self.config.spare_bytes == 0 {
            self.active_mut().give_back_blocks()?;
        }
        for segment in &mut self.segments {
            segment.index.save_if_there_is_room()?;
        }
        if let Some(mut job) = self.flush_job(FlushScope::All) {
            job.targets.retain(|target| !matches!(target, SyncTarget::Dir(dir) if *dir != self.dir));
            let result = job.run(&*self.context.disk);
            self.flushed(&job.note, result)?;
        }
        // Recovery would scan all of a sealed segment that has no index. It adds missing entries to the active
        // segment's index anyway.
        let (_, finished) = self.segments.split_last_mut().expect("a log has at least one segment");
        for file in finished.iter_mut().filter_map(|segment| segment.index.take_unsynced()) {
            SyncTarget::File(file.clone())
                .sync_now(&*self.context.disk)
                .map_err(LogError::io("sync", &file.path()))?;
        }
        self.note_point();
        Ok(())
    }

    /// Returns whether the log consists of one empty segment at offset 0.
    fn is_blank(&self) -> bool {
        matches!(self.segments.as_slice(), [only] if only.base == Offset::ZERO && only.end == Offset::ZERO)
    }

    /// Returns a ticket for the log start offset that the next write of the recovery points persists. See
    /// [`Log::is_log_start_ticket_valid`].
    pub(crate) const fn start_note(&self) -> StartNote {
        StartNote { start: self.log_start, cuts: self.flush.cuts }
    }

    /// Returns whether the persisted log start in `ticket` still applies: the log was neither deleted nor
    /// truncated since. A truncation may lower the log start.
    pub(crate) const fn is_start_kept(&self, note: &StartNote) -> bool {
        note.cuts == self.flush.cuts && !self.is_deleted
    }

    /// Returns this log's current recovery point, which the next write of the recovery points persists.
    pub(crate) const fn recovery_point(&self) -> RecoveryPoint {
        RecoveryPoint {
            log_start: self.log_start,
            flushed: self.flush.through,
            place: self.flush.place,
            cleaned: self.cleaned,
        }
    }
}
