//! Log recovery: opens a log, truncates damage that a crash can explain, and reports all other damage as
//! corruption.
//!
//! Everything below the recovery point is durable, so missing or unparsable data there is corruption: the log
//! stays closed and is not truncated (ST-06). Above the point, recovery scans each batch and checks its header,
//! its CRC, and the continuity of offsets and epochs. The handling of the first invalid batch depends on the
//! kind of crash:
//!
//! - Only the process crashed: the page cache was written in order, so only the very last write can be torn. A
//!   valid batch after an invalid one means corruption.
//! - The machine crashed: unsynced blocks reach the device in any order, so a power loss can leave a hole. The
//!   log is truncated at the hole, and the report says how much was removed.
//!
//! Recovery reads only the bytes above the recovery point, and reads them once. After an unclean shutdown it
//! also [rewrites them](super::rewrite).
//!
//! The caller can choose to open a corrupt log anyway if no other copy exists. Recovery then skips the damaged
//! ranges, and the report lists the lost offsets ([`salvage`](super::salvage)).

use super::blocks;
use super::checkpoint::{LastRun, RecoveryPoint, RecoveryPoints};
use super::error::{Corruption, LogError};
use super::file::SegmentFile;
use super::flush::FlushState;
use super::gaps::SegmentLoss;
use super::index::{HEADER_BYTES, IndexFile, IndexFileMatch, SegmentIndex};
use super::rewrite::BatchRewriter;
use super::scan::{BatchFault, BatchScanner, HeaderIter, ScannedBatch, find_next_intact_batch};
use super::segment::{
    ABORTED_EXTENSION, CLEANED_EXTENSION, INDEX_EXTENSION, LOG_EXTENSION, LogContext, Segment, file_name,
    parse_file_name, parse_swap_name,
};
use super::verification::hole_at;
use super::{Journal, Log, LogConfig, LogDamage, salvage};
use crate::storage::disk::DirEntry;
use highwater_core::batch::BatchHeader;
use highwater_core::ids::{LeaderEpoch, Offset, TopicPartition};
use highwater_core::journal::LogPosition;
use highwater_core::sorted::SortedMap;
use highwater_core::time::Timestamp;
use highwater_core::{guard, planted};
use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A summary of the work that recovery did when it opened a log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecoveryReport {
    /// The number of bytes of batches that recovery read and verified.
    pub bytes_read: u64,
    /// The number of damaged or missing indexes that were rebuilt from their segments. A small active segment
    /// that never had an index file does not count.
    pub indexes_rebuilt: usize,
    /// The torn tail (an incomplete write at the log's end) that recovery truncated, if any.
    pub truncated_tail: Option<TruncatedTail>,
    /// The damaged ranges that recovery skipped. Empty unless the caller chose to open a corrupt log.
    pub lost: Vec<LogDamage>,
}

/// A torn tail, an incomplete write at a log's end, that recovery truncated. It lay entirely above the recovery
/// point, the offset below which the log is known to be durable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TruncatedTail {
    /// The segment file in which the log ends after its torn tail was truncated.
    pub path: PathBuf,
    /// The byte position at which recovery truncated the log's last remaining segment file.
    pub position: u64,
    /// The log end offset after recovery truncated the torn tail.
    pub end: Offset,
    /// The number of bytes that recovery truncated from the log, including those of the later segments that it
    /// deleted.
    pub bytes: u64,
    /// The defect that recovery found at the truncation point.
    pub fault: BatchFault,
}

impl std::fmt::Display for TruncatedTail {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { path, position, end, bytes, fault } = self;
        write!(
            f,
            "cut {bytes} unflushed bytes from {} at byte {position} (offset {end}): {fault}",
            path.display()
        )
    }
}

/// The inputs for opening and recovering one log. [`LogRecovery::open`] runs the recovery.
#[derive(Debug)]
pub(super) struct LogRecovery<'a> {
    pub(super) context: &'a LogContext,
    pub(super) dir: PathBuf,
    pub(super) tp: TopicPartition,
    pub(super) config: LogConfig,
    pub(super) recovery_points: &'a Arc<RecoveryPoints>,
    pub(super) journal: &'a Arc<Journal>,
    pub(super) last_run: &'a LastRun,
    /// Whether the log's directory has just been created.
    pub(super) is_new: bool,
    /// Whether recovery skips damaged ranges instead of failing, because no other copy of the log exists.
    pub(super) should_skip_damage: bool,
    pub(super) now: Timestamp,
}

/// The index bookkeeping for one segment scan: whether the segment should have an index file, and the count of
/// rebuilt indexes.
struct IndexRebuildTracker<'a> {
    /// Whether the segment being scanned should have an index file, which is the case for a sealed segment.
    is_expected: bool,
    /// The counter of rebuilt indexes in the recovery report.
    rebuilt: &'a mut usize,
}

/// The length of a segment file, the base offset of the next segment, and the total size of all later segments.
struct SegmentExtent {
    len: u64,
    next_base: Option<Offset>,
    later_bytes: u64,
    /// The suspected loss before the next segment, which the scan has yet to confirm.
    loss: Option<SegmentLoss>,
}

/// The result of scanning a segment's batches: the position, offset and epoch at which the scan stopped, and
/// the defect that stopped it, if any.
pub(super) struct SegmentScan {
    base: Offset,
    index: SegmentIndex,
    pub(super) position: u64,
    pub(super) end: Offset,
    pub(super) epoch: LeaderEpoch,
    fault: Option<BatchFault>,
    bytes_read: u64,
}

impl LogRecovery<'_> {
    /// Opens the log, and repairs any damage that a crash can have caused. Other damage fails with
    /// [`LogError::Corrupt`], unless `should_skip_damage` is set and recovery can skip it.
    pub(super) fn open(self) -> Result<(Log, RecoveryReport), LogError> {
        let entries = self.context.disk.list(&self.dir).map_err(LogError::io("list", &self.dir))?;
        let mut files = self.list_segments(&entries)?;
        self.finish_swaps(&entries, &mut files)?;
        let stored_point = self.recovery_points.point(self.tp);
        self.remove_below_start(&mut files, stored_point)?;
        let mut report = RecoveryReport::default();
        let point = match self.validate_log_start(&mut files, stored_point) {
            Err(LogError::Corrupt(corruption)) if self.should_skip_damage => {
                let point = stored_point.unwrap_or_default();
                let next_offset = files.keys().next().copied().unwrap_or(point.flushed);
                report.lost.push(LogDamage { corruption, next_offset });
                point
            }
            validated => validated?,
        };
        let is_nothing_flushed = !point.has_flushed_records();
        let mut segments = match self.open_current_segments(&mut files, point, &mut report) {
            // A power loss can restore deleted segments and lose new ones. Nothing in this log was flushed, so
            // start empty.
            Err(LogError::Corrupt(_)) if is_nothing_flushed && !self.last_run.is_page_cache_intact => {
                Vec::new()
            }
            segments => segments?,
        };
        if is_nothing_flushed && segments.last().is_none_or(|active| active.end < point.log_start) {
            // All records had been deleted, and the segment that followed them was not flushed.
            segments.clear();
            self.remove_all(&mut files)?;
        }
        if segments.is_empty() {
            let base =
                if self.should_skip_damage { point.flushed.max(point.log_start) } else { point.log_start };
            self.check_recorded_end(base, |cause| Corruption {
                path: self.dir.clone(),
                position: 0,
                offset: base,
                cause,
            })?;
            segments.push(self.create_first_segment(base)?);
        }
        segments.iter_mut().for_each(|segment| segment.load_write_time(&*self.context.disk, self.now));
        let active = segments.last_mut().expect("a segment was just created if there was none");
        active.load_first_timestamp()?;
        if active.end < point.flushed {
            let cause =
                format!("the log ends here, but everything up to {} was on the device", point.flushed);
            // Fail even when skipping damage: after the log has grown again, nothing in the files would reveal
            // the gap.
            return Err(LogError::Corrupt(self.corruption_at(&active.file, active.size, active.end, cause)));
        }
        self.check_recorded_end(active.end, |cause| {
            self.corruption_at(&active.file, active.size, active.end, cause)
        })?;
        let end = active.end;
        if end > point.flushed {
            // A power loss has emptied `log-ends`, and an idle log has no append that would record its end again.
            self.recovery_points.log_ends.record(self.tp, end);
        }
        let epoch = segments.iter().rev().find(|s| s.size > 0).map_or(LeaderEpoch::NONE, |s| s.index.epoch());
        let generation = segments.iter().map(|s| s.index.generation()).max().unwrap_or(0);
        // Directory entries that a killed process created may never have been synced, however old they are.
        // Those of a log that never had a record are not synced at a clean shutdown either.
        let has_had_records = guard!(LogNamesOnceSynced, end > Offset::ZERO);
        let is_dir_synced =
            stored_point.is_some() && !self.is_new && has_had_records && self.last_run.was_clean;
        let log = Log {
            tp: self.tp,
            dir: self.dir,
            context: self.context.clone(),
            recovery_points: self.recovery_points.clone(),
            journal: self.journal.clone(),
            config: self.config,
            segments,
            log_start: point.log_start.min(end),
            cleaned_through: point.cleaned.min(end),
            epoch,
            flush: FlushState::new(point.flushed.min(end), point.position, !is_dir_synced),
            recent_batches: VecDeque::new(),
            cached_tail_start: end,
            pending: None,
            poison_cause: None,
            is_poisoned_by_full_disk: false,
            is_deleted: false,
            segments_to_delete: VecDeque::new(),
            tail_copies: entries.iter().filter_map(|entry| super::TailCopy::parse(&entry.name)).collect(),
            generation,
            swap_count: 0,
        };
        // If this process has had the log open before, recovery may have truncated journaled bytes.
        log.journal.revoke(log.tp, log.end_position()..LogPosition::MAX)?;
        log.update_recovery_point();
        Ok((log, report))
    }

    /// Checks that `end` reaches the end offset that the previous process [recorded](super::log_ends) before it was
    /// killed. Fails even for the last copy of a log, because new records would reuse the missing offsets.
    fn check_recorded_end(
        &self,
        end: Offset,
        locate: impl FnOnce(String) -> Corruption,
    ) -> Result<(), LogError> {
        match self.recovery_points.log_ends.recorded_end(self.tp) {
            Some(recorded_end) if !guard!(RecordedEndReached, recorded_end <= end) => {
                Err(LogError::Corrupt(locate(format!(
                    "the log ends here, but it had reached offset {recorded_end}: files were removed or shortened"
                ))))
            }
            _ => Ok(()),
        }
    }

    /// Returns the length of each segment file by base offset. Also deletes the files of an unfinished
    /// compaction, and releases leftover preallocated space.
    fn list_segments(&self, entries: &[DirEntry]) -> Result<SortedMap<Offset, u64>, LogError> {
        let mut files = SortedMap::new();
        for entry in entries {
            let path = || self.dir.join(&entry.name);
            if let Some(base) = parse_file_name(&entry.name, LOG_EXTENSION) {
                if blocks::has_excess_allocation(entry, self.config.spare_bytes) {
                    // The space was left by a killed process, or by a release that preallocated for every log.
                    blocks::release_leftover_reservation(&*self.context.disk, &path(), entry.len);
                }
                files.insert(base, entry.len);
            } else if entry.name.ends_with(CLEANED_EXTENSION) {
                self.remove(&path())?;
            }
        }
        Ok(files)
    }

    /// Completes each interrupted replacement of old segments by their compacted version. This is safe because
    /// a compacted file is complete and durable before it gets its `.swap` name.
    fn finish_swaps(&self, entries: &[DirEntry], files: &mut SortedMap<Offset, u64>) -> Result<(), LogError> {
        for DirEntry { name, len, .. } in entries {
            let Some((base, end)) = parse_swap_name(name) else { continue };
            // The crash may have happened after only some of an old segment's files were deleted.
            self.remove_indexes(base)?;
            let replaced: Vec<Offset> = files.range(base..end).map(|(b, _)| *b).collect();
            for old in replaced {
                self.remove_indexes(old)?;
                self.remove(&self.dir.join(file_name(old, LOG_EXTENSION)))?;
                files.remove(&old);
            }
            self.sync_dir()?;
            let to = self.dir.join(file_name(base, LOG_EXTENSION));
            self.context.disk.rename(&self.dir.join(name), &to).map_err(LogError::io("rename to", &to))?;
            files.insert(base, *len);
            self.sync_dir()?;
        }
        Ok(())
    }

    /// Deletes the segments that are entirely below the log start offset, which completes an interrupted
    /// retention or DeleteRecords.
    fn remove_below_start(
        &self,
        files: &mut SortedMap<Offset, u64>,
        stored_point: Option<RecoveryPoint>,
    ) -> Result<(), LogError> {
        let Some(point) = stored_point else { return Ok(()) };
        let bases: Vec<Offset> = files.keys().copied().collect();
        for pair in bases.windows(2) {
            if pair[1] <= point.log_start {
                self.remove(&self.dir.join(file_name(pair[0], LOG_EXTENSION)))?;
                self.remove_indexes(pair[0])?;
                files.remove(&pair[0]);
            }
        }
        Ok(())
    }

    /// Checks that the segment `files` cover the log start offset, and returns the recovery point to use:
    /// `stored_point`, or one at offset 0 if none is stored.
    ///
    /// A missing first segment is corruption, unless a power loss explains it: no retained record was flushed,
    /// and the page cache was lost. In that case this deletes the remaining segments and succeeds.
    fn validate_log_start(
        &self,
        files: &mut SortedMap<Offset, u64>,
        stored_point: Option<RecoveryPoint>,
    ) -> Result<RecoveryPoint, LogError> {
        // A log that starts above offset 0 always has a stored recovery point.
        let point = stored_point.unwrap_or_default();
        let is_start_present = match files.keys().next() {
            Some(first) => *first <= point.log_start,
            None => !point.has_flushed_records(),
        };
        if is_start_present {
            return Ok(point);
        }
        if !point.has_flushed_records() && !self.last_run.is_page_cache_intact {
            self.remove_all(files)?;
            return Ok(point);
        }
        let first = files.keys().next().map_or("no segment".to_owned(), |first| first.to_string());
        Err(LogError::Corrupt(Corruption {
            path: self.dir.clone(),
            position: 0,
            offset: point.log_start,
            cause: format!("the log must begin at {}, but its files begin at {first}", point.log_start),
        }))
    }

    fn remove_all(&self, files: &mut SortedMap<Offset, u64>) -> Result<(), LogError> {
        while let Some((base, _)) = files.pop_last() {
            self.remove(&self.dir.join(file_name(base, LOG_EXTENSION)))?;
            self.remove_indexes(base)?;
        }
        Ok(())
    }

    fn create_first_segment(&self, base: Offset) -> Result<Segment, LogError> {
        let identity = Segment::identity(self.tp, base, 1);
        Segment::create(self.context, &self.dir, identity, &self.config, self.now)
    }

    /// Opens the segment `files`, except those that compaction has [replaced](super::merged_segments).
    fn open_current_segments(
        &self,
        files: &mut SortedMap<Offset, u64>,
        point: RecoveryPoint,
        report: &mut RecoveryReport,
    ) -> Result<Vec<Segment>, LogError> {
        let lost_count = report.lost.len();
        loop {
            match self.open_segments(files, point, report) {
                Err(LogError::Corrupt(corruption)) if self.set_aside_merged(files, &corruption)? => {
                    // The next attempt reports the same damage again.
                    report.lost.truncate(lost_count);
                }
                opened => return opened,
            }
        }
    }

    fn open_segments(
        &self,
        files: &SortedMap<Offset, u64>,
        point: RecoveryPoint,
        report: &mut RecoveryReport,
    ) -> Result<Vec<Segment>, LogError> {
        let mut segments: Vec<Segment> = Vec::with_capacity(files.len());
        let mut later = files.iter().peekable();
        let mut epoch = LeaderEpoch::NONE;
        while let Some((&base, &len)) = later.next() {
            let next_base = later.peek().map(|(next, _)| **next);
            let file = self.file(base, LOG_EXTENSION);
            if let Some(segment) = self.open_trusted(base, len, next_base, point, &file) {
                epoch = epoch.max(segment.index.epoch());
                segments.push(segment);
                continue;
            }
            let preserved_end = next_base.filter(|next| self.is_preserved_below(*next, point));
            let loss = preserved_end.and_then(|next| self.find_loss((base, len), next));
            let later_bytes: u64 = later.clone().map(|(_, len)| *len).sum();
            let extent = SegmentExtent { len, next_base, later_bytes, loss };
            let (scan, fault) = self.scan_and_classify(base, &extent, point, epoch, &file, report)?;
            epoch = scan.epoch;
            match fault {
                None => {
                    let end = next_base.map_or(scan.end, |next| next.max(scan.end));
                    segments.push(self.build_segment(
                        base,
                        end,
                        scan.position,
                        file,
                        scan.index,
                        next_base.is_some(),
                    )?);
                }
                Some(fault) => {
                    // A log that stays closed must keep its files as they are.
                    self.check_recorded_end(scan.end, |cause| {
                        self.corruption_at(&file, scan.position, scan.end, cause)
                    })?;
                    let tail_start = (scan.position, scan.end);
                    let mut segment =
                        self.build_segment(base, scan.end, scan.position, file, scan.index, false)?;
                    self.truncate_tail(&mut segment, later.map(|(base, _)| *base).collect())?;
                    let bytes = len - tail_start.0 + later_bytes;
                    let path = segment.file.path();
                    report.truncated_tail =
                        Some(TruncatedTail { path, position: tail_start.0, end: tail_start.1, bytes, fault });
                    segments.push(segment);
                    break;
                }
            }
        }
        Ok(segments)
    }

    /// Validates the batches of the segment that starts at offset `base`, and distinguishes a torn tail from
    /// corruption. `epoch` is the lowest leader epoch that its batches may have.
    ///
    /// Returns how far the valid batches reach, and the defect at that point if it is a torn tail that a crash
    /// can explain. Any other damage is an error. If the caller chose to open a corrupt log
    /// (`should_skip_damage`), damaged ranges within the file are skipped and added to `report` instead.
    fn scan_and_classify(
        &self,
        base: Offset,
        extent: &SegmentExtent,
        point: RecoveryPoint,
        epoch: LeaderEpoch,
        file: &Arc<SegmentFile>,
        report: &mut RecoveryReport,
    ) -> Result<(SegmentScan, Option<BatchFault>), LogError> {
        let SegmentExtent { len, next_base, later_bytes, loss } = *extent;
        loop {
            let index_tracker = IndexRebuildTracker {
                is_expected: next_base.is_some(),
                rebuilt: &mut report.indexes_rebuilt,
            };
            let mut scan = match loss {
                // The index file is the evidence of the loss, so this scan must not modify it.
                Some(SegmentLoss::Shortened | SegmentLoss::Removed) => {
                    self.scan_from_index(base, len, point.flushed, epoch, file, self.new_index(base))?
                }
                Some(SegmentLoss::Unindexed) | None => {
                    self.scan_segment(base, extent, point.flushed, epoch, file, index_tracker)?
                }
            };
            report.bytes_read += scan.bytes_read;
            let Some(fault) = scan.fault.clone().or_else(|| self.check_gap(&scan, next_base, point)) else {
                if let Some((loss, next_base)) = loss.zip(next_base) {
                    self.confirm_loss(loss, next_base, file, &mut scan, report)?;
                }
                return Ok((scan, None));
            };
            match self.check_torn_tail(&scan, &fault, len, later_bytes, point, file) {
                Ok(()) => return Ok((scan, Some(fault))),
                Err(LogError::Corrupt(corruption)) if self.should_skip_damage && scan.position < len => {
                    let next = next_base.unwrap_or(point.flushed);
                    report.lost.push(salvage::skip_damage(file, &scan, corruption, len, next)?);
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Opens a sealed segment without reading its batches, if it is entirely below the recovery point and its
    /// index is complete. Otherwise returns `None`.
    fn open_trusted(
        &self,
        base: Offset,
        len: u64,
        next_base: Option<Offset>,
        point: RecoveryPoint,
        file: &Arc<SegmentFile>,
    ) -> Option<Segment> {
        let end = next_base.filter(|next| *next <= point.flushed)?;
        let index = self.load_index(base, len)?;
        let seal = index.last()?;
        let is_index_complete = u64::from(seal.position) == len && seal.base_offset == end;
        is_index_complete.then(|| {
            file.verification().mark_unverified_before(len, base, index.saved_spans());
            Segment::with_files(base, end, len, file.clone(), index, self.now)
        })
    }

    /// Scans a segment's batches, starting near the recovery point if the segment has a usable index. If that
    /// scan ends before the recovery point and the next segment, rescans from the segment's start and rebuilds the index.
    fn scan_segment(
        &self,
        base: Offset,
        &SegmentExtent { len, next_base, .. }: &SegmentExtent,
        flushed: Offset,
        epoch: LeaderEpoch,
        file: &Arc<SegmentFile>,
        index_tracker: IndexRebuildTracker<'_>,
    ) -> Result<SegmentScan, LogError> {
        let required_end = next_base.map_or(flushed, |next| next.min(flushed));
        // An index that an earlier release rebuilt while the next segment was missing extends over that segment.
        let fits = |index: &SegmentIndex| {
            index.last().zip(next_base).is_none_or(|(last, next)| last.base_offset <= next)
        };
        if let Some(mut index) = self.load_index(base, len).filter(fits) {
            // Index entries above the recovery point may be stale.
            let position = index.position_of_offset(Offset(flushed.0 - 1));
            index.truncate(position + 1);
            self.check_last_span(&index, len, file)?;
            if !self.last_run.are_writes_intact() && index.has_stale_entries() {
                // The stale entries describe batches lost in the power loss. New batches will be written at the
                // same positions.
                index.truncate_file()?;
            }
            let scan = self.scan_from_index(base, len, flushed, epoch, file, index)?;
            if scan.end >= required_end {
                return Ok(scan);
            }
            // Either the index or the segment is wrong. Only a full scan can determine which.
        }
        self.check_index_owner(base)?;
        let had_index = index_tracker.is_expected || self.file(base, INDEX_EXTENSION).handle().is_ok();
        *index_tracker.rebuilt += usize::from(len > 0 && had_index);
        self.scan_from_index(base, len, flushed, epoch, file, self.new_index(base))
    }

    /// Returns an empty index for the segment that starts at `base`. It replaces the index file when it is saved.
    fn new_index(&self, base: Offset) -> SegmentIndex {
        SegmentIndex::new(
            self.context.disk.clone(),
            self.context.files.clone(),
            self.dir.join(file_name(base, INDEX_EXTENSION)),
            Segment::identity(self.tp, base, 0),
            self.config.index_interval_bytes,
        )
    }

    /// Verifies the batches between the last two index entries against the index's checksum. They lie just
    /// before the position at which recovery starts to scan.
    ///
    /// This detects a write that the disk stored at the wrong location, which leaves every batch with a valid
    /// CRC, so that the broker never serves a misplaced record (O41). A mismatch is no error after a power
    /// loss, or if the caller chose to open a corrupt log (`should_skip_damage`).
    fn check_last_span(
        &self,
        index: &SegmentIndex,
        len: u64,
        file: &Arc<SegmentFile>,
    ) -> Result<(), LogError> {
        let Some(mut check) = index.last_span().filter(|_| self.last_run.are_writes_intact()) else {
            return Ok(());
        };
        let from = check.from();
        let headers = HeaderIter::new(file, from, len).map_err(LogError::io("read", &file.path()))?;
        for batch in headers {
            // The scan reports data that does not parse as a batch.
            let Ok(batch) = batch else { return Ok(()) };
            if !check.covers(batch.position) {
                break;
            }
            check.add(&batch.header);
        }
        // When skipping damage, data before the scan's start is verified when it is read.
        if check.is_valid() || self.should_skip_damage {
            return Ok(());
        }
        let cause = "the batches from here on are not those that were appended here".to_owned();
        Err(LogError::Corrupt(self.corruption_at(file, from, index.base(), cause)))
    }

    /// Fails if the segment's index file belongs to another partition or segment, which means that the index,
    /// and perhaps the segment, is misplaced. Skips the check after a power loss.
    fn check_index_owner(&self, base: Offset) -> Result<(), LogError> {
        let file = self.file(base, INDEX_EXTENSION);
        let mut header = [0; HEADER_BYTES];
        if !self.last_run.are_writes_intact() || file.read_exact_at(&mut header, 0).is_err() {
            return Ok(());
        }
        let IndexFileMatch::Foreign(other) = IndexFile::parse(&header, self.tp, base) else { return Ok(()) };
        let (topic_id, partition) = (other.topic_id, other.partition);
        let cause =
            format!("this is the index of partition {partition} of topic {topic_id}, not of this log");
        Err(LogError::Corrupt(self.corruption_at(&file, 0, base, cause)))
    }

    fn scan_from_index(
        &self,
        base: Offset,
        len: u64,
        flushed: Offset,
        epoch: LeaderEpoch,
        file: &Arc<SegmentFile>,
        mut index: SegmentIndex,
    ) -> Result<SegmentScan, LogError> {
        let from = index.resume_position();
        // The process that wrote the earlier bytes verified them, and recovery does not read them now.
        file.verification().mark_unverified_before(from, base, index.saved_spans());
        let mut offset = index.last().map_or(base, |entry| entry.base_offset);
        let epoch = epoch.max(index.epoch());
        let first = offset;
        let read_error = |e| LogError::unreadable(&file.path(), from, first, e);
        let handle = file.handle().map_err(read_error)?;
        let mut batches =
            BatchScanner::with_read_size(handle, from, len, (offset, epoch), self.config.step_bytes);
        let holes = file.verification().holes();
        let mut is_after_hole = false;
        let should_rewrite_tail = !self.last_run.was_clean && planted!(TailRenewed, false, true);
        let mut rewriter = BatchRewriter::new(file, self.config.rewrite_buffer_bytes());
        let fault = loop {
            if let Some(hole) = hole_at(&holes, batches.position) {
                index.split_span(hole.from, offset);
                batches.skip_to(hole.to);
                is_after_hole = true;
            }
            match batches.next().map_err(read_error)? {
                ScannedBatch::Batch(batch, _)
                    if !is_after_hole && is_offset_jump(&batch.header, base, offset, flushed) =>
                {
                    let (base_offset, epoch) = (batch.header.base_offset, batch.header.leader_epoch);
                    batches.rewind_to(&batch, offset);
                    break Some(BatchFault::Discontinuous { base_offset, epoch });
                }
                ScannedBatch::Batch(batch, bytes) => {
                    if should_rewrite_tail && batch.header.next_offset() > flushed {
                        rewriter.add(batch.position, bytes)?;
                    }
                    if is_after_hole {
                        index.split_span(batch.position, batch.header.base_offset);
                    }
                    index.observe(batch.position, &batch.header);
                    offset = batch.header.next_offset();
                    is_after_hole = false;
                }
                ScannedBatch::Invalid(fault) => break Some(fault),
                ScannedBatch::End => break None,
            }
        };
        rewriter.flush()?;
        let end = offset;
        let bytes_read = batches.position - from;
        Ok(SegmentScan {
            base,
            epoch: batches.epoch,
            position: batches.position,
            end,
            index,
            fault,
            bytes_read,
        })
    }

    /// Checks that the next segment starts where the valid batches of the scanned segment end, and returns the
    /// defect if it does not. Compaction can leave a gap between segments. A gap is therefore accepted if a
    /// crash cannot have caused it: it lies below the recovery point, or the page cache is intact.
    /// The module [`gaps`](super::gaps) finds the losses among the accepted gaps.
    fn check_gap(
        &self,
        scan: &SegmentScan,
        next_base: Option<Offset>,
        point: RecoveryPoint,
    ) -> Option<BatchFault> {
        let next = next_base?;
        let is_contiguous = next == scan.end || (next > scan.end && self.is_preserved_below(next, point));
        (!is_contiguous).then_some(BatchFault::Discontinuous { base_offset: next, epoch: LeaderEpoch::NONE })
    }

    /// Whether everything below the segment that starts at `next_base` has survived the last stop, so that a crash
    /// cannot explain a gap before that segment.
    fn is_preserved_below(&self, next_base: Offset, point: RecoveryPoint) -> bool {
        next_base <= point.flushed || self.last_run.is_page_cache_intact
    }

    /// Checks that a crash can explain `fault`, so that the log may be truncated there. Otherwise returns a
    /// corruption error.
    fn check_torn_tail(
        &self,
        scan: &SegmentScan,
        fault: &BatchFault,
        len: u64,
        later_bytes: u64,
        point: RecoveryPoint,
        file: &Arc<SegmentFile>,
    ) -> Result<(), LogError> {
        let position = LogPosition { segment: scan.base, position: scan.position };
        if scan.end < point.flushed || position < point.position {
            let cause = format!("{fault}; everything up to {} was on the device", point.flushed);
            return Err(LogError::Corrupt(self.corruption_at(file, scan.position, scan.end, cause)));
        }
        if self.last_run.was_clean || self.last_run.is_page_cache_intact {
            // An intact batch with the wrong offset or epoch is not a torn write either.
            let is_intact_batch = matches!(fault, BatchFault::Discontinuous { .. });
            let next = find_next_intact_batch(file, scan.position + 1, len, scan.end, scan.epoch)
                .map_err(LogError::io("read", &file.path()))?;
            if is_intact_batch || next.is_some() || later_bytes > 0 {
                let cause = format!("{fault}; good batches follow, so this is no torn tail");
                return Err(LogError::Corrupt(self.corruption_at(file, scan.position, scan.end, cause)));
            }
        }
        Ok(())
    }

    fn truncate_tail(&self, segment: &mut Segment, later: Vec<Offset>) -> Result<(), LogError> {
        // Delete the newest first, so that another crash still leaves a prefix with a torn tail.
        for base in later.into_iter().rev() {
            self.remove(&self.dir.join(file_name(base, LOG_EXTENSION)))?;
            self.remove_indexes(base)?;
        }
        segment.truncate(segment.size, segment.end)?;
        // Sync, so that the truncated data cannot reappear after the next append.
        let path = segment.file.path();
        segment.file.sync_now().map_err(LogError::io("sync", &path))?;
        self.sync_dir()
    }

    fn build_segment(
        &self,
        base: Offset,
        end: Offset,
        size: u64,
        file: Arc<SegmentFile>,
        index: SegmentIndex,
        is_sealed: bool,
    ) -> Result<Segment, LogError> {
        let mut segment = Segment::with_files(base, end, size, file, index, self.now);
        if is_sealed {
            if !segment.file.verification().holes().is_empty() {
                // The old index still fits the intact file, which an operator may put back.
                segment.index.keep_in_memory();
            }
            segment.seal(end)?;
        }
        Ok(segment)
    }

    pub(super) fn load_index(&self, base: Offset, len: u64) -> Option<SegmentIndex> {
        let (disk, files) = (self.context.disk.clone(), self.context.files.clone());
        let path = self.dir.join(file_name(base, INDEX_EXTENSION));
        SegmentIndex::load(disk, files, path, self.tp, base, self.config.index_interval_bytes, len)
    }

    fn file(&self, base: Offset, extension: &str) -> Arc<SegmentFile> {
        let path = self.dir.join(file_name(base, extension));
        SegmentFile::existing(self.context.disk.clone(), self.context.files.clone(), path)
    }

    pub(super) fn remove_indexes(&self, base: Offset) -> Result<(), LogError> {
        self.remove(&self.dir.join(file_name(base, ABORTED_EXTENSION)))?;
        self.remove(&self.dir.join(file_name(base, INDEX_EXTENSION)))
    }

    fn remove(&self, path: &Path) -> Result<(), LogError> {
        match self.context.disk.remove(path) {
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => Ok(()),
            result => result.map_err(LogError::io("remove", path)),
        }
    }

    pub(super) fn sync_dir(&self) -> Result<(), LogError> {
        self.context.disk.sync_dir(&self.dir).now().map_err(LogError::io("sync", &self.dir))
    }

    fn corruption_at(&self, file: &SegmentFile, position: u64, offset: Offset, cause: String) -> Corruption {
        Corruption { path: file.path(), position, offset, cause }
    }
}

/// Returns whether a batch's base offset is impossible, and so must be corrupt. The CRC does not cover that
/// field. The offset is impossible in two cases:
///
/// - The batch ends further from the segment's base offset `base` than one segment can span.
/// - The previous batch ended at `expected`, below the recovery point `flushed`, and this one starts at or
///   after `flushed`. That would skip the batch that must end at the recovery point.
fn is_offset_jump(header: &BatchHeader, base: Offset, expected: Offset, flushed: Offset) -> bool {
    let skips_recovery_point = expected < flushed && header.base_offset >= flushed;
    skips_recovery_point || header.last_offset().0 - base.0 > i64::from(i32::MAX)
}
