//! The log's side of group commit: collects the required syncs under the partition's lock, so that the flusher
//! can run them without the lock.
//!
//! | lock | call | effect |
//! | --- | --- | --- |
//! | held | [`Log::flush_job`] | collects the unsynced files and the end offset |
//! | released | [`FlushJob::run`] | runs fdatasync on segments and fsync on directories |
//! | held | [`Log::complete_flush`] | advances the flushed offset, or poisons the log after an error |
//!
//! [`Log::flush_to_journal`] replaces the first two steps for a small append. Such records are *durable* at once,
//! but *flushed* only when a checkpoint has synced their segment. The recovery point follows the flushed offset.

use super::checkpoint::RecoveryPoint;
use super::error::LogError;
use super::file::{FileRegion, SegmentFile};
use super::journal::{JournaledLog, JournaledSegment};
use super::{Log, identity};
use crate::storage::disk::{Disk, Submitted};
use highwater_core::ids::Offset;
use highwater_core::journal::{JournalEntry, JournalTail, LogPosition};
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Weak};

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
            Self::File(file) => file.sync(),
            Self::Dir(path) => disk.sync_dir(path),
        }
    }

    /// Records the result of a [`SyncTarget::sync`] that returned `Pending`.
    pub(crate) fn complete_pending_sync(&self, result: &io::Result<()>) {
        if let Self::File(file) = self {
            file.sync_status.complete_pending(result);
        }
    }

    /// Like [`SyncTarget::sync`], but blocks until the result is known.
    pub(crate) fn sync_now(&self, disk: &dyn Disk) -> io::Result<()> {
        match self {
            Self::File(file) => file.sync_now(),
            Self::Dir(path) => disk.sync_dir(path).now(),
        }
    }
}

/// Describes what a flush job makes durable. The caller passes it to [`Log::complete_flush`] with the job's
/// result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FlushTicket {
    /// The offset below which the log is durable once the job succeeds.
    pub through: Offset,
    position: LogPosition,
    dir_version: u64,
    truncation_count: u64,
    medium: FlushMedium,
}

/// The files in which a flush makes records durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FlushMedium {
    Segments,
    Journal,
}

impl FlushTicket {
    /// Whether the ticket belongs to a sync of the journal, which advances no recovery point.
    pub(crate) fn is_for_journal(&self) -> bool {
        self.medium == FlushMedium::Journal
    }

    /// Converts the ticket of a journal entry into the ticket for a later sync of the entry's segment.
    pub(super) const fn for_segments(self) -> Self {
        Self { medium: FlushMedium::Segments, ..self }
    }
}

/// A log start offset that is being persisted in the recovery points file, with the number of times that the
/// log had been truncated. A later truncation makes the offset stale.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogStartTicket {
    pub start: Offset,
    truncation_count: u64,
}

/// The syncs that make a log durable up to an offset that was fixed when the job was created. That offset is
/// the log end offset, or the active segment's base offset for `FlushScope::Sealed`.
#[derive(Clone, Debug)]
pub struct FlushJob {
    /// Records the offset and position up to which this flush job makes the log durable. Pass it to
    /// [`Log::complete_flush`] after the syncs.
    pub ticket: FlushTicket,
    /// The targets to sync, in order: files first, then directories.
    pub targets: Vec<SyncTarget>,
    /// Whether the job includes sealed segments. If so, the recovery points should be written afterwards, or
    /// the next start would scan those segments again.
    pub has_sealed_segments: bool,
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
    /// The offset below which the segment files are synced.
    through: Offset,
    /// The offset below which each record is synced in its segment or in the journal.
    durable_through: Offset,
    pub(super) journal_tail: JournalTail,
    /// The segment and byte position below which the log is known to be durable. A truncation may lower it to
    /// the start of a segment, before the flushed offset `through`.
    position: LogPosition,
    dir_version: u64,
    synced_dir_version: u64,
    /// The number of truncations. A flush job from before a truncation proves nothing about data appended after
    /// it.
    truncation_count: u64,
    /// Whether the log's directory and its `partition.metadata` file may not be durable yet.
    is_new: bool,
}

impl FlushState {
    pub(super) fn new(through: Offset, position: LogPosition, is_new: bool) -> Self {
        Self {
            through,
            durable_through: through,
            journal_tail: JournalTail::default(),
            position,
            dir_version: 1,
            synced_dir_version: if is_new { 0 } else { 1 },
            truncation_count: 0,
            is_new,
        }
    }

    /// Returns the offset below which the segment files are synced.
    pub(super) const fn through(&self) -> Offset {
        self.through
    }

    const fn is_dir_synced(&self) -> bool {
        self.synced_dir_version == self.dir_version
    }

    const fn ticket(&self, through: Offset, position: LogPosition, medium: FlushMedium) -> FlushTicket {
        FlushTicket {
            through,
            position,
            dir_version: self.dir_version,
            truncation_count: self.truncation_count,
            medium,
        }
    }

    /// Records that a file was created, renamed or deleted in the log's directory, so that the next flush syncs
    /// the directory.
    pub(super) const fn mark_dir_changed(&mut self) {
        self.dir_version += 1;
    }

    /// Records that the log was truncated to `end`, which is in the segment with base offset `base`.
    pub(super) fn on_truncated(&mut self, end: Offset, base: Offset) {
        self.through = self.through.min(end);
        self.durable_through = self.durable_through.min(end);
        self.journal_tail = JournalTail::default();
        self.position = self.position.min(LogPosition::start_of(base.min(end)));
        self.truncation_count += 1;
    }

    /// Records that the log was emptied and restarts at `offset`.
    pub(super) fn on_reset(&mut self, offset: Offset) {
        self.through = offset;
        self.durable_through = offset;
        self.journal_tail = JournalTail::default();
        self.position = LogPosition::start_of(offset);
        self.truncation_count += 1;
    }
}

impl Log {
    /// Returns the offset below which the log survives a power loss, in its segments or in the journal.
    pub const fn durable_through(&self) -> Offset {
        self.flush.durable_through
    }

    /// Returns the offset below which the segment files are synced.
    pub const fn flushed_through(&self) -> Offset {
        self.flush.through()
    }

    /// Returns whether the log has unflushed records within `scope`. Always `false` once the log rejects
    /// writes, for example after an I/O error or its deletion.
    pub fn is_dirty(&self, scope: FlushScope) -> bool {
        self.poison_cause.is_none() && self.flush.through < self.flush_end(scope)
    }

    fn flush_end(&self, scope: FlushScope) -> Offset {
        match scope {
            FlushScope::All => self.end(),
            FlushScope::Sealed => self.active().base,
        }
    }

    /// Returns the regions of the segment files that are not known to be durable.
    pub(crate) fn unflushed_regions(&self) -> Vec<FileRegion> {
        let FlushState { through, position, .. } = self.flush;
        let unflushed = self.segments.iter().filter(|segment| segment.end > through);
        let region = |segment: &super::Segment| {
            let from = if segment.base == position.segment { position.position.min(segment.size) } else { 0 };
            FileRegion::new(segment.file.clone(), from, (segment.size - from) as usize)
        };
        unflushed.map(region).filter(|region| region.len > 0).collect()
    }

    /// Returns the total length of [`Log::unflushed_regions`].
    pub(crate) fn unflushed_bytes(&self) -> u64 {
        self.unflushed_regions().iter().map(|region| region.len as u64).sum()
    }

    /// Writes the unsaved entries of the active segment's index, because recovery scans the segment from the
    /// last saved entry. Skips the write without an error if the log is deleted, an append is pending or the
    /// disk is full.
    pub(crate) fn save_index(&mut self) -> Result<(), LogError> {
        if self.is_deleted || self.pending.is_some() {
            // A deleted log's paths may belong to another log by now, and the last entry of a pending append
            // may become invalid.
            return Ok(());
        }
        self.active_mut().index.save_unless_disk_full()
    }

    /// Returns the syncs that make the log durable within `scope`. Returns `None` if it is already durable, or
    /// if it rejects writes, for example after an I/O error or its deletion.
    pub fn flush_job(&mut self, scope: FlushScope) -> Option<FlushJob> {
        let through = self.flush_end(scope);
        let is_dir_synced = self.flush.is_dir_synced();
        if self.poison_cause.is_some() || (self.flush.through >= through && is_dir_synced) {
            return None;
        }
        let unsynced = |s: &&super::Segment| s.end > self.flush.through && s.base < through && s.size > 0;
        let mut targets: Vec<SyncTarget> =
            self.segments.iter().filter(unsynced).map(|s| SyncTarget::File(s.file.clone())).collect();
        // Sync a sealed segment's index with the segment, so that the next start need not scan all its batches.
        // A durable log has usually synced the segment's records before the roll.
        let FlushState { through: flushed, position, .. } = self.flush;
        let (_, sealed) = self.segments.split_last_mut().expect("a log has at least one segment");
        let sealed = sealed
            .iter_mut()
            .filter(|s| (s.end > flushed || s.base == position.segment) && s.base < through && s.size > 0);
        let indexes: Vec<_> = sealed.map(|s| s.index.take_unsynced()).collect();
        let has_sealed_segments = !indexes.is_empty();
        targets.extend(indexes.into_iter().flatten().map(SyncTarget::File));
        if self.flush.is_new {
            let path = self.dir.join(identity::METADATA_FILE);
            let (disk, files) = (self.context.disk.clone(), self.context.files.clone());
            targets.push(SyncTarget::File(SegmentFile::existing(disk, files, path)));
        }
        if !is_dir_synced {
            targets.push(SyncTarget::Dir(self.dir.clone()));
        }
        if let (true, Some(parent)) = (self.flush.is_new, self.dir.parent()) {
            targets.push(SyncTarget::Dir(parent.to_owned()));
        }
        let file_position =
            if through < self.end() || scope == FlushScope::Sealed { 0 } else { self.active().size };
        let position = LogPosition { segment: self.active().base, position: file_position };
        let ticket = self.flush.ticket(through, position, FlushMedium::Segments);
        Some(FlushJob { ticket, targets, has_sealed_segments })
    }

    /// Stages the log's newest bytes in the journal, which later reports to `owner` that the entire log is
    /// durable. Performs no I/O. Returns `false` if the caller must run a [`Log::flush_job`] instead.
    #[must_use]
    pub fn flush_to_journal(&mut self, owner: Weak<dyn JournaledLog>) -> bool {
        let Some(bytes_max) = self.config.journal_append_bytes_max else { return false };
        self.journal.request();
        // A replay creates no files, so their names must be durable.
        if self.poison_cause.is_some() || self.pending.is_some() || !self.flush.is_dir_synced() {
            return false;
        }
        let Some((start, bytes)) = self.flush.journal_tail.next_entry(self.end_position(), bytes_max) else {
            return false;
        };
        let directory = self.dir.file_name().and_then(|name| name.to_str()).expect("topic names are ASCII");
        let entry = JournalEntry { partition: self.tp, directory, start, bytes };
        let ticket = self.flush.ticket(self.end(), self.end_position(), FlushMedium::Journal);
        let is_staged = self.journal.stage(
            &entry,
            JournaledSegment { partition: self.tp, file: self.active().file.clone(), ticket, owner },
        );
        if is_staged {
            self.flush.journal_tail.mark_staged();
        }
        is_staged
    }

    /// Applies the result of a flush, and returns the durable offset. The offset does not advance if the
    /// log was truncated or deleted since the job was created. After an error, the log rejects all further
    /// writes, because the kernel has dropped the dirty bytes and a second sync would falsely succeed (ST-01).
    pub fn complete_flush(
        &mut self,
        ticket: &FlushTicket,
        result: io::Result<()>,
    ) -> Result<Offset, LogError> {
        if self.is_deleted {
            return Ok(self.flush.durable_through);
        }
        let synced = result.map_err(LogError::io("sync", &self.dir));
        self.poison_on_error(synced)?;
        self.check_writable()?;
        if ticket.truncation_count != self.flush.truncation_count {
            return Ok(self.flush.durable_through);
        }
        self.flush.durable_through = self.flush.durable_through.max(ticket.through);
        self.flush.journal_tail.mark_durable(ticket.position);
        if ticket.medium == FlushMedium::Segments {
            self.flush.through = self.flush.through.max(ticket.through);
            self.flush.position = self.flush.position.max(ticket.position);
            self.flush.synced_dir_version = self.flush.synced_dir_version.max(ticket.dir_version);
            self.flush.is_new = false;
            self.update_recovery_point();
        }
        Ok(self.flush.durable_through)
    }

    /// Flushes all data and writes the indexes, blocking the caller. Fails if an append is pending, and syncs
    /// nothing for a log that never had records.
    ///
    /// This is the log's last operation in a clean shutdown, after which [`super::DataDir::close`] may mark the
    /// directory as clean. The name of the log's directory becomes durable only with
    /// [`super::DataDir::sync_dir`], which is called once for all logs.
    pub fn close(&mut self) -> Result<(), LogError> {
        self.check_writable()?;
        if self.pending.is_some() {
            // The shutdown is not clean: recovery must determine the result of the pending append.
            let cause = "the disk still owes the outcome of an append".to_owned();
            return Err(LogError::Poisoned { cause });
        }
        if self.has_never_had_records() {
            // An empty log needs no sync. If its files are lost, the next start recreates them.
            self.update_recovery_point();
            return Ok(());
        }
        if self.config.spare_bytes == 0 {
            self.active_mut().release_preallocated()?;
        }
        for segment in &mut self.segments {
            segment.index.save_unless_disk_full()?;
        }
        if let Some(mut job) = self.flush_job(FlushScope::All) {
            job.targets.retain(|target| !matches!(target, SyncTarget::Dir(dir) if *dir != self.dir));
            let result = job.run(&*self.context.disk);
            self.complete_flush(&job.ticket, result)?;
        }
        // Recovery would scan all of a sealed segment that has no index. It adds missing entries to the active
        // segment's index anyway.
        let (_, sealed) = self.segments.split_last_mut().expect("a log has at least one segment");
        for file in sealed.iter_mut().filter_map(|segment| segment.index.take_unsynced()) {
            SyncTarget::File(file.clone())
                .sync_now(&*self.context.disk)
                .map_err(LogError::io("sync", &file.path()))?;
        }
        self.update_recovery_point();
        Ok(())
    }

    /// Returns whether the log consists of one empty segment at offset 0.
    fn has_never_had_records(&self) -> bool {
        matches!(self.segments.as_slice(), [only] if only.base == Offset::ZERO && only.end == Offset::ZERO)
    }

    /// Returns the log start offset that the next write of the recovery points persists, in a form with which
    /// [`Log::is_log_start_ticket_valid`] can later check that it is still current.
    pub(crate) const fn log_start_ticket(&self) -> LogStartTicket {
        LogStartTicket { start: self.log_start, truncation_count: self.flush.truncation_count }
    }

    /// Returns whether the persisted log start in `ticket` still applies: the log was neither deleted nor
    /// truncated since. A truncation may lower the log start.
    pub(crate) const fn is_log_start_ticket_valid(&self, ticket: &LogStartTicket) -> bool {
        ticket.truncation_count == self.flush.truncation_count && !self.is_deleted
    }

    /// Returns this log's current recovery point, which the next write of the recovery points persists.
    pub(crate) const fn recovery_point(&self) -> RecoveryPoint {
        RecoveryPoint {
            log_start: self.log_start,
            flushed: self.flush.through,
            position: self.flush.position,
            cleaned: self.cleaned_through,
        }
    }
}
