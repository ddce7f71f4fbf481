//! The partition log, modelled on Kafka's: a directory for each partition, segments that store record batches
//! as the client sent them, and a sparse index next to each segment.
//!
//! The log knows nothing about the high watermark, producers or replicas, and makes no decisions. The replica's
//! state machine (`highwater_core::replica`) decides, and the partition calls the log under the partition's
//! lock.
//!
//! | task | call |
//! | --- | --- |
//! | open or create | [`DataDir::open_log`] |
//! | write | [`Log::append`] or [`Log::append_together`], and [`Log::complete_append`] if the result was `Pending` |
//! | read | [`Log::read`], [`Log::batches_from`], [`LogAccess::find_timestamp`], [`LogAccess::find_max_timestamp`] |
//! | make durable | [`Log::flush_job`] under the lock, [`FlushJob::run`] without it, [`Log::complete_flush`] under the lock |
//! | make a small append durable | [`Log::flush_to_journal`], and [`Log::complete_flush`] with the journal's result |
//! | remove records | [`Log::truncate_to`], [`Log::advance_log_start`], [`Log::retention_log_start`] |
//! | verify before sending | [`ReadPlan::check`] without the lock, [`Log::confirm_damage`] under it if the check fails |
//! | scrub sealed segments | [`Log::scrub`], [`SegmentScrub::step`] without the lock |
//! | compact | [`Log::plan_cleaning`], [`CleaningPass::step`] without the lock, [`Log::swap_cleaned`] |
//!
//! Submodules:
//!
//! - One segment: [`append`], [`segment`], [`blocks`], [`index`], [`scan`] (iterating over batches) and
//!   [`file`] (descriptors).
//! - Durability: [`flush`], [`journal`], [`checkpoint`] (recovery points), [`log_ends`] and [`recovery`] (opening
//!   a log).
//! - Compaction: [`cleaner`] and [`offset_map`].
//! - The data directory: [`data_dir`], [`owner`] (`meta.properties`) and [`removal`] (deleted and damaged
//!   logs).
//! - Integrity: [`verification`] (verification before a read) and [`damage`] (handling of corrupt ranges).
//! - Transactions and producers: [`aborted`], [`markers`] and [`snapshots`] (producer state before an offset).
//! - Tiered storage: [`tier`] (uploads).
//!
//! **Invariant.** After a write or sync error, the log accepts no more appends ([`LogError::Poisoned`]). Data
//! below the recovery point is never truncated just because it does not parse (ST-01, ST-05, ST-06).

mod aborted;
mod append;
mod blocks;
mod checkpoint;
mod cleaner;
mod config;
mod damage;
mod data_dir;
mod error;
mod file;
mod flush;
mod gaps;
mod generation;
mod header_reader;
mod identity;
mod index;
mod journal;
mod loaded_ranges;
mod log_ends;
mod markers;
mod merged_segments;
mod offset_map;
mod owner;
mod owner_copy;
mod prefetch;
mod read;
mod rebuilding;
mod recovery;
mod regions;
mod removal;
mod rewrite;
mod salvage;
mod scan;
mod scrub;
mod search;
mod segment;
mod snapshots;
mod strays;
mod sync_status;
mod tail_copies;
mod tier;
mod time_search;
mod verification;

pub use aborted::TxnIndexChecksum;
pub use append::AppendInfo;
pub(crate) use checkpoint::RECOVERY_POINTS_FILE;
pub use checkpoint::{LastRun, RecoveryPoint, RecoveryPoints};
pub use cleaner::{CleaningPass, CleaningRules, CleaningStats, CleaningStep};
pub use config::LogConfig;
pub use damage::LogDamage;
pub use data_dir::{DataDir, DataDirConfig, DataDirError, LogDirEntry};
pub use error::{Corruption, LogError};
pub use file::{FileRegion, OpenFiles, SegmentFile};
pub use flush::{FlushJob, FlushScope, FlushTicket, LogStartTicket, SyncTarget};
pub use gaps::SegmentLoss;
pub(crate) use header_reader::BatchHeaderReader;
pub use journal::{
    JOURNAL_STATE_FILE, Journal, JournalCheckpointer, JournalConfig, JournaledLog, ReplayError,
    verify_journal,
};
pub(crate) use markers::CleanerTransactionState;
// This export is for the command line, which is not part of a simulated node.
pub use index::{IndexFile, IndexFileMatch};

pub(crate) use identity::parse_topic_id;
pub use identity::{METADATA_FILE, decode as decode_partition_metadata, dir_name, parse_dir_name};
pub(crate) use offset_map::KEY_BYTES;
pub use owner::{StoredOwner, read_owner};
pub use read::{BatchesFrom, ReadPlan, TimestampOffset};
pub use recovery::{RecoveryReport, TruncatedTail};
pub(crate) use regions::{ReadPriority, find_corruption, read_regions};
pub use removal::DeletedLog;
pub use scan::{BatchFault, HeaderIter, LocatedBatch};
pub(crate) use scrub::SegmentScrub;
pub use search::{BatchSearch, BatchSearchResult};
pub use segment::{LOG_EXTENSION, LogContext, SegmentStats, parse_file_name, parse_swap_name};
pub use tail_copies::{CommittedTruncations, TailCopy};
pub use time_search::LogAccess;

use crate::storage::disk::OpId;
use append::PendingAppend;
use highwater_core::ids::{LeaderEpoch, Offset, TopicPartition};
use highwater_core::journal::LogPosition;
use highwater_core::retention::{RetentionLimits, SegmentSummary, plan_retention};
use highwater_core::time::Timestamp;
use segment::Segment;
use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The on-disk log of one partition.
#[derive(Debug)]
pub struct Log {
    tp: TopicPartition,
    dir: PathBuf,
    context: LogContext,
    recovery_points: Arc<RecoveryPoints>,
    journal: Arc<Journal>,
    config: LogConfig,
    /// The segments in offset order. The last one is the active segment. Never empty.
    segments: Vec<Segment>,
    log_start: Offset,
    /// The offset below which the log is compacted, so that only the newest record of each key remains.
    cleaned_through: Offset,
    /// The leader epoch of the last batch.
    epoch: LeaderEpoch,
    flush: flush::FlushState,
    recent_batches: VecDeque<LocatedBatch>,
    /// The offset from which records were appended since the last [`Log::expire_cached_tail`].
    cached_tail_start: Offset,
    pending: Option<PendingAppend>,
    poison_cause: Option<String>,
    /// Whether the I/O error after which the log rejects all writes was a full disk.
    is_poisoned_by_full_disk: bool,
    /// Whether the log was deleted or otherwise taken out of service. In-flight syncs may then find their files
    /// missing, and their results are ignored.
    is_deleted: bool,
    /// The segments that were removed from the log, and whose files are deleted after `file.delete.delay.ms`.
    segments_to_delete: VecDeque<RemovedSegment>,
    tail_copies: Vec<TailCopy>,
    generation: u64,
    /// The number of times that compaction has replaced segments since the log was opened.
    swap_count: u64,
}

/// A segment that is no longer part of the log, and the time at which its files may be deleted.
#[derive(Debug)]
struct RemovedSegment {
    segment: Segment,
    delete_at: Timestamp,
}

impl Log {
    /// Returns the topic id and partition of this log.
    pub(crate) const fn topic_partition(&self) -> TopicPartition {
        self.tp
    }

    /// Returns the log's directory.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the log's current settings.
    pub const fn config(&self) -> &LogConfig {
        &self.config
    }

    /// Replaces the log's settings. The new settings apply from the next append.
    pub fn reconfigure(&mut self, config: LogConfig) {
        self.config = config;
    }

    /// Returns the first offset that can be read from the local disk. A tiered log may have earlier offsets in
    /// the object store.
    pub const fn log_start(&self) -> Offset {
        self.log_start
    }

    /// Returns the log end offset, which is the offset of the next record to be appended.
    pub fn end(&self) -> Offset {
        self.active().end
    }

    /// Returns the leader epoch of the last appended batch, or [`LeaderEpoch::NONE`] if the log was opened,
    /// truncated or reset with no batches left and nothing was appended since.
    pub const fn epoch_last(&self) -> LeaderEpoch {
        self.epoch
    }

    /// Returns the total size of the log's segment files in bytes.
    pub fn size_bytes(&self) -> u64 {
        self.segments.iter().map(|s| s.size).sum()
    }

    /// Returns the stats of each segment, oldest first.
    pub fn segments(&self) -> impl DoubleEndedIterator<Item = SegmentStats> + ExactSizeIterator + '_ {
        let active = self.segments.len() - 1;
        self.segments.iter().enumerate().map(move |(i, s)| s.stats(i == active))
    }

    /// Returns the reason why the log rejects writes, or `None` if it is writable.
    pub fn poison_cause(&self) -> Option<&str> {
        self.poison_cause.as_deref()
    }

    /// Returns whether the log failed because the disk was full. Such a log can be reopened once space is free.
    pub(crate) const fn is_poisoned_by_full_disk(&self) -> bool {
        self.is_poisoned_by_full_disk
    }

    /// Returns whether the log was deleted or otherwise taken out of service. Only reads that had already
    /// started continue.
    pub(crate) const fn is_deleted(&self) -> bool {
        self.is_deleted
    }

    /// Returns the id of the append that the disk has not completed yet, if any.
    pub const fn pending_append_id(&self) -> Option<OpId> {
        match self.pending {
            Some(PendingAppend { id, .. }) => Some(id),
            None => None,
        }
    }

    /// Returns the end offset of all appends that are known to have succeeded, which excludes a pending append.
    pub fn confirmed_end(&self) -> Offset {
        self.pending.map_or_else(|| self.end(), |pending| pending.appended.base_offset)
    }

    /// Returns the paths of the oldest and the newest segment that have records. A deleted log has none.
    pub(crate) fn outer_segment_paths(&self) -> Vec<PathBuf> {
        let mut segments = self.segments.iter().filter(|segment| segment.size > 0 && !self.is_deleted);
        let outer = [segments.next(), segments.next_back()];
        outer.into_iter().flatten().map(|segment| segment.file.path()).collect()
    }

    fn active(&self) -> &Segment {
        self.segments.last().expect("a log has at least one segment")
    }

    /// Returns the position after the log's last byte.
    fn end_position(&self) -> LogPosition {
        LogPosition { segment: self.active().base, position: self.active().size }
    }

    fn active_mut(&mut self) -> &mut Segment {
        self.segments.last_mut().expect("a log has at least one segment")
    }

    /// Seals the active segment and starts a new one, unless the active segment is empty. Retention and
    /// compaction process only sealed segments.
    pub fn roll(&mut self, now: Timestamp) -> Result<(), LogError> {
        self.check_writable()?;
        if self.active().size == 0 {
            return Ok(());
        }
        self.roll_to(self.end(), now)
    }

    /// Starts a new active segment at `base`, which must be at or after the log end offset. After a failure,
    /// the log rejects all writes.
    fn roll_to(&mut self, base: Offset, now: Timestamp) -> Result<(), LogError> {
        let rolled = self.roll_files(base, now);
        self.poison_on_error(rolled)
    }

    fn roll_files(&mut self, base: Offset, now: Timestamp) -> Result<(), LogError> {
        self.recent_batches.clear();
        if self.active().size == 0 {
            return self.replace_segments(self.segments.len() - 1, base, now);
        }
        self.active_mut().seal(base)?;
        self.add_segment(base, now)
    }

    /// Deletes the files of the segments from `first_index` on, newest first, so that a crash leaves a prefix
    /// of the log. The segments stay in `segments`, so that the list is never empty even after a disk error.
    fn remove_segments(&mut self, first_index: usize) -> Result<(), LogError> {
        for index in (first_index..self.segments.len()).rev() {
            // Keep the file open for current readers, because its name may be reused immediately.
            let _ = self.segments[index].file.pin();
            let paths = self.segments[index].prepare_removal(&self.dir);
            self.remove_paths(&paths)?;
        }
        Ok(())
    }

    /// Deletes the segments from `first_index` on, and replaces them with one empty segment that starts at
    /// `base`.
    fn replace_segments(&mut self, first_index: usize, base: Offset, now: Timestamp) -> Result<(), LogError> {
        self.remove_segments(first_index)?;
        self.substitute_empty_segment(first_index, base, now)
    }

    /// Replaces the segments from `first_index` on, whose files are already deleted, with one empty segment
    /// that starts at `base`.
    fn substitute_empty_segment(
        &mut self,
        first_index: usize,
        base: Offset,
        now: Timestamp,
    ) -> Result<(), LogError> {
        let end = self.segments.len();
        self.add_segment(base, now)?;
        self.segments.drain(first_index..end);
        Ok(())
    }

    fn add_segment(&mut self, base: Offset, now: Timestamp) -> Result<(), LogError> {
        self.generation += 1;
        let identity = Segment::identity(self.tp, base, self.generation);
        let segment = Segment::create(&self.context, &self.dir, identity, &self.config, now)?;
        self.segments.push(segment);
        self.flush.mark_dir_changed();
        Ok(())
    }

    fn remove_files(&mut self, segment: &Segment) -> Result<(), LogError> {
        let paths = segment.prepare_removal(&self.dir);
        self.remove_paths(&paths)
    }

    fn remove_paths(&mut self, paths: &[PathBuf]) -> Result<(), LogError> {
        for path in paths {
            match self.context.disk.remove(path) {
                Ok(()) => {}
                Err(e) if e.kind() == io::ErrorKind::NotFound => {}
                Err(e) => return Err(LogError::io("remove", path)(e)),
            }
        }
        self.flush.mark_dir_changed();
        Ok(())
    }

    fn check_writable(&self) -> Result<(), LogError> {
        match &self.poison_cause {
            Some(cause) => Err(LogError::Poisoned { cause: cause.clone() }),
            None => Ok(()),
        }
    }

    /// If `result` is an error, poisons the log so that it rejects all further writes. Returns `result`. This
    /// happens synchronously, because the next call must find the log poisoned (ST-05).
    fn poison_on_error<T>(&mut self, result: Result<T, LogError>) -> Result<T, LogError> {
        if let Err(error) = &result
            && self.poison_cause.is_none()
        {
            self.poison_cause = Some(error.to_string());
            self.is_poisoned_by_full_disk = error.is_disk_full();
        }
        result
    }

    /// Truncates the log so that it ends at `offset`, or at the start of the batch that contains `offset`. Does
    /// nothing if the log ends at or before `offset`. Returns the new log end offset.
    ///
    /// The truncation is durable on return, so that truncated records cannot reappear after new ones. A
    /// truncation below the recovery point first lowers that point.
    ///
    /// # Panics
    /// If an append is pending.
    pub fn truncate_to(&mut self, offset: Offset, now: Timestamp) -> Result<Offset, LogError> {
        self.check_writable()?;
        assert!(self.pending.is_none(), "the caller must queue a truncation while an append is pending");
        if offset >= self.end() {
            return Ok(self.end());
        }
        let truncated = self.truncate_files(offset.max(Offset::ZERO), now);
        self.poison_on_error(truncated)?;
        Ok(self.end())
    }

    fn truncate_files(&mut self, offset: Offset, now: Timestamp) -> Result<(), LogError> {
        let segment_index = self.segments.iter().rposition(|s| s.base <= offset).unwrap_or(0);
        let located = self.segments[segment_index].locate(offset)?;
        let end = match located {
            Some(batch) => offset.min(batch.header.base_offset),
            None => offset,
        };
        let Segment { base, size, .. } = self.segments[segment_index];
        let position = located.map_or(size, |batch| batch.position);
        // Revoke first, because a replay would raise the lowered recovery point again.
        if end < base {
            self.journal.revoke_all(self.tp)?;
        } else {
            self.journal.revoke(self.tp, LogPosition { segment: base, position }..LogPosition::MAX)?;
        }
        // Recovery relies on the recovery point being at a batch boundary or at the start of a segment.
        self.recovery_points.lower(self.tp, end.min(base), end)?;
        self.recovery_points.log_ends.lower(self.tp, end);
        self.flush.on_truncated(end, base);
        self.recent_batches.clear();
        self.remove_segments(segment_index + 1)?;
        self.segments.truncate(segment_index + 1);
        let segment = self.active_mut();
        if end < segment.base {
            // The entire log is truncated: the replica restarts below its first segment.
            self.replace_segments(0, end, now)?;
        } else {
            let covered = segment.truncate(position, end)?;
            let path = segment.file.path();
            segment.file.sync_now().map_err(LogError::io("sync", &path))?;
            self.flush.on_truncated(covered, base);
        }
        self.context.disk.sync_dir(&self.dir).now().map_err(LogError::io("sync", &self.dir))?;
        self.log_start = self.log_start.min(end);
        self.cleaned_through = self.cleaned_through.min(end);
        self.epoch = self.last_epoch()?;
        Ok(())
    }

    /// Returns the leader epoch of the last batch in the newest non-empty segment, or `LeaderEpoch::NONE` if
    /// the log is empty.
    fn last_epoch(&self) -> Result<LeaderEpoch, LogError> {
        let newest = self.segments.iter().rev().find(|s| s.size > 0);
        Ok(newest.map_or(LeaderEpoch::NONE, |segment| segment.index.epoch()))
    }

    /// Deletes all records and restarts the log at `offset`. A follower does this when the leader's log starts
    /// after the follower's log ends.
    pub fn reset_to(&mut self, offset: Offset, now: Timestamp) -> Result<(), LogError> {
        self.check_writable()?;
        let reset = self.reset_files(offset, now);
        self.poison_on_error(reset)
    }

    fn reset_files(&mut self, offset: Offset, now: Timestamp) -> Result<(), LogError> {
        self.journal.revoke_all(self.tp)?;
        let start = self.log_start.min(offset);
        // The log start may lie inside a segment or a gap, where recovery cannot accept a recovery point.
        self.recovery_points.lower(self.tp, start.min(self.segments[0].base), start)?;
        self.recovery_points.log_ends.remove(self.tp);
        self.recent_batches.clear();
        self.remove_segments(0)?;
        // The removal of the old files must be durable before the recovery point records the new log start.
        self.context.disk.sync_dir(&self.dir).now().map_err(LogError::io("sync", &self.dir))?;
        let position = LogPosition::start_of(offset);
        let point = RecoveryPoint { log_start: offset, flushed: offset, position, cleaned: offset };
        self.recovery_points.set_durably(self.tp, point)?;
        self.substitute_empty_segment(0, offset, now)?;
        self.flush.on_reset(offset);
        self.log_start = offset;
        self.cleaned_through = offset;
        self.epoch = LeaderEpoch::NONE;
        Ok(())
    }

    /// Advances the log start offset (for DeleteRecords or retention), and removes the segments below it from
    /// the log. Never lowers the offset, and fails if `to` is after the log end offset.
    /// [`Log::delete_due_segments`] deletes the files later. The new start survives a crash once
    /// [`RecoveryPoints::write`] has returned.
    pub fn advance_log_start(&mut self, to: Offset, now: Timestamp) -> Result<(), LogError> {
        if to > self.end() {
            return Err(LogError::OutOfRange { offset: to, start: self.log_start, end: self.end() });
        }
        if to <= self.log_start {
            return Ok(());
        }
        if self.active().size > 0 && to == self.end() {
            self.roll(now)?;
        }
        self.log_start = to;
        self.update_recovery_point();
        let delete_at = Timestamp(now.0.saturating_add(self.config.file_delete_delay_ms));
        let below = self.segments[..self.segments.len() - 1].iter().take_while(|s| s.end <= to).count();
        for segment in self.segments.drain(..below) {
            self.segments_to_delete.push_back(RemovedSegment { segment, delete_at });
        }
        Ok(())
    }

    /// Returns whether any segments were removed from the log but still have files on disk.
    pub(crate) fn has_segments_to_delete(&self) -> bool {
        !self.segments_to_delete.is_empty()
    }

    /// Deletes the files of removed segments whose delay has expired, oldest first. Returns the time at which
    /// the next segment is due, or `None` if none remains.
    ///
    /// The caller must have written the recovery points since the segments were removed. Otherwise a crash
    /// could restore some of the segments without those between them.
    pub fn delete_due_segments(&mut self, now: Timestamp) -> Result<Option<Timestamp>, LogError> {
        // If the clock was ahead when the segments were removed, do not retain the files for that extra time.
        let latest = Timestamp(now.0.saturating_add(self.config.file_delete_delay_ms));
        self.segments_to_delete
            .iter_mut()
            .for_each(|removed| removed.delete_at = removed.delete_at.min(latest));
        while let Some(removed) = self.segments_to_delete.front() {
            if removed.delete_at > now {
                return Ok(Some(removed.delete_at));
            }
            let removed = self.segments_to_delete.pop_front().expect("the queue is not empty");
            self.remove_files(&removed.segment)?;
        }
        Ok(None)
    }

    /// Returns the offset to which retention may advance the log start, or `None` if nothing has to be deleted.
    /// Only offsets below `bound` (the high watermark) may be deleted. Pass the result to
    /// [`Log::advance_log_start`].
    pub fn retention_log_start(&self, bound: Offset, now: Timestamp) -> Option<Offset> {
        self.log_start_within(self.retention_limits(), bound, now)
    }

    /// Returns the limits of the log's own settings.
    pub(crate) fn retention_limits(&self) -> RetentionLimits {
        let LogConfig { is_delete_policy, retention_ms, retention_bytes, .. } = self.config;
        RetentionLimits::new(is_delete_policy, retention_ms, retention_bytes)
    }

    /// Like [`Log::retention_log_start`], but applies `limits` instead of the log's own settings.
    pub fn log_start_within(&self, limits: RetentionLimits, bound: Offset, now: Timestamp) -> Option<Offset> {
        let retention = plan_retention(&self.retention_summaries(), self.log_start, bound, now, limits)?;
        Some(retention.log_start).filter(|new_start| *new_start > self.log_start)
    }

    /// Like [`Log::summaries`], with the times from which `retention.ms` counts.
    pub(crate) fn retention_summaries(&self) -> Vec<SegmentSummary> {
        let mut summaries = self.summaries();
        if self.config.is_retention_default {
            for (summary, segment) in summaries.iter_mut().zip(&self.segments) {
                summary.max_timestamp = summary.max_timestamp.max(segment.written);
            }
        }
        summaries
    }

    /// Returns the summary of each segment that the retention policy needs.
    fn summaries(&self) -> Vec<SegmentSummary> {
        let summary = |segment: SegmentStats| SegmentSummary {
            base_offset: segment.base,
            next_offset: segment.end,
            size_bytes: segment.bytes,
            max_timestamp: segment.max_timestamp,
        };
        self.segments().map(summary).collect()
    }

    /// Updates this log's recovery point in memory. The next write of the recovery points persists it.
    fn update_recovery_point(&self) {
        self.recovery_points.set(self.tp, self.recovery_point());
    }
}
