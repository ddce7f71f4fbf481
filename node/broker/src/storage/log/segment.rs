//! A log segment: a file of record batches, its index, and the metadata that the log caches about both.

use super::append::NewBatch;
use super::blocks::SegmentAllocation;
use super::error::{Corruption, LogError};
use super::file::{OpenFiles, SegmentFile};
use super::index::{IndexIdentity, SegmentIndex, SpanCheck};
use super::scan::{BatchReadError, HeaderIter, LocatedBatch};
use super::{CommittedTruncations, LogConfig, TxnIndexChecksum};
use crate::runtime::background::Workers;
use crate::storage::disk::{Disk, OpId, Submitted, WritebackWorker};
use highwater_core::batch::BatchHeader;
use highwater_core::ids::{Offset, TopicPartition};
use highwater_core::time::Timestamp;
use parking_lot::Mutex;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The file extension of a segment's record batches.
pub const LOG_EXTENSION: &str = "log";
/// Extension of a segment's index.
pub(super) const INDEX_EXTENSION: &str = "index";

/// Extension of a segment's index of aborted transactions.
pub(super) const ABORTED_EXTENSION: &str = "txnindex";
/// The file extension of compaction output that has not been committed yet.
pub(super) const CLEANED_EXTENSION: &str = "cleaned";
/// The file extension of a compacted file that will replace the segments in the offset range that its name
/// states.
const SWAP_EXTENSION: &str = "swap";

/// Returns a segment file name in Kafka's format, such as `00000000000000000042.log`.
pub(super) fn file_name(base: Offset, extension: &str) -> String {
    format!("{:020}.{extension}", base.0)
}

/// Parses the base offset from a segment file name. Returns `None` if the name has another format or extension.
pub fn parse_file_name(name: &str, extension: &str) -> Option<Offset> {
    let digits = name.strip_suffix(extension)?.strip_suffix('.')?;
    if digits.len() != 20 || !digits.bytes().all(|b| b.is_ascii_digit()) {
        return None;
    }
    digits.parse().ok().map(Offset)
}

/// Returns the name of the swap file, the compaction output that replaces the segments from `base` to `end`.
pub(super) fn swap_name(base: Offset, end: Offset) -> String {
    format!("{:020}-{:020}.{SWAP_EXTENSION}", base.0, end.0)
}

/// Parses the base and end offsets from the name of a compaction swap file.
pub fn parse_swap_name(name: &str) -> Option<(Offset, Offset)> {
    let (base, end) = name.strip_suffix(SWAP_EXTENSION)?.strip_suffix('.')?.split_once('-')?;
    Some((Offset(base.parse().ok()?), Offset(end.parse().ok()?)))
}

/// The disk and I/O resources that all logs of a node share.
#[derive(Clone, Debug)]
pub struct LogContext {
    pub disk: Arc<dyn Disk>,
    /// The cache of open segment files, which limits their number.
    pub files: Arc<OpenFiles>,
    /// The component that starts writing appended bytes to the device early, so that the next sync has less to
    /// do.
    pub writeback: Arc<WritebackWorker>,
    /// Whether work on many files may use threads. By default it runs on the caller's thread.
    pub workers: Workers,
    pub(crate) committed_truncations: Arc<Mutex<CommittedTruncations>>,
}

impl LogContext {
    /// Creates a context for logs on `disk` that keeps at most about `open_files_max` files open.
    pub fn new(disk: Arc<dyn Disk>, open_files_max: usize) -> Self {
        Self {
            files: OpenFiles::new(open_files_max),
            writeback: WritebackWorker::new(disk.clone()),
            disk,
            workers: Workers::Tasks,
            committed_truncations: Arc::default(),
        }
    }

    /// Returns a copy of this context that does its I/O through `disk`, another handle to the same disk.
    #[must_use]
    pub fn with_disk(&self, disk: Arc<dyn Disk>) -> Self {
        Self { disk, ..self.clone() }
    }
}

/// Statistics of one segment, for retention and reporting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentStats {
    /// The segment's base offset, which is also its file name.
    pub base: Offset,
    /// The offset after the segment's last offset.
    pub end: Offset,
    /// The total size of the segment's batches, in bytes.
    pub bytes: u64,
    /// The largest timestamp of the segment's batches, or the segment's creation time if no batch has a
    /// timestamp.
    pub max_timestamp: Timestamp,
    /// Whether this is the active segment, to which the log appends.
    pub is_active: bool,
}

/// One segment of a log: its file of batches, its index and its offset range.
#[derive(Debug)]
pub(super) struct Segment {
    pub(super) base: Offset,
    pub(super) end: Offset,
    /// The offset after the active segment's last batch. It is below `end` after a truncation into a gap.
    pub(super) batches_end: Offset,
    pub(super) size: u64,
    pub(super) file: Arc<SegmentFile>,
    pub(super) index: SegmentIndex,
    pub(super) created: Timestamp,
    /// The time of the last append. After a restart, the file's modification time stands in for it.
    pub(super) written: Timestamp,
    /// The largest timestamp of the segment's first batch, from which `segment.ms` counts. `None` if the
    /// segment is empty or the timestamp has not been loaded.
    pub(super) first_timestamp: Option<Timestamp>,
    /// The entry count and checksum of the segment's aborted transaction index (`.txnindex`) file, or `None` if
    /// they are unknown.
    pub(super) aborted: Option<TxnIndexChecksum>,
    /// The state of the segment file's block preallocation and early writeback.
    blocks: SegmentAllocation,
}

/// The size, index entry count and first timestamp of a segment just before a batch is appended. They determine
/// whether that batch needs a new segment.
#[derive(Clone, Copy)]
struct SegmentFill {
    size: u64,
    entries: usize,
    first_timestamp: Option<Timestamp>,
}

impl Segment {
    /// Creates a new, empty segment and its `.log` file in `dir`. `identity` supplies the base offset. The
    /// index file is not written yet.
    pub(super) fn create(
        context: &LogContext,
        dir: &Path,
        identity: IndexIdentity,
        config: &LogConfig,
        now: Timestamp,
    ) -> Result<Self, LogError> {
        let path = dir.join(file_name(identity.base, LOG_EXTENSION));
        let file = SegmentFile::create(context.disk.clone(), context.files.clone(), path.clone())
            .map_err(LogError::io("create", &path))?;
        let index_path = dir.join(file_name(identity.base, INDEX_EXTENSION));
        let index = SegmentIndex::new(
            context.disk.clone(),
            context.files.clone(),
            index_path,
            identity,
            config.index_interval_bytes,
        );
        Ok(Self::with_files(identity.base, identity.base, 0, file, index, now))
    }

    pub(super) fn with_files(
        base: Offset,
        end: Offset,
        size: u64,
        file: Arc<SegmentFile>,
        index: SegmentIndex,
        created: Timestamp,
    ) -> Self {
        Self {
            base,
            end,
            batches_end: end,
            size,
            file,
            index,
            created,
            written: created,
            first_timestamp: None,
            aborted: None,
            blocks: SegmentAllocation::new(size),
        }
    }

    /// Whether the log must roll a new segment before it appends this batch (Kafka's `LogSegment.shouldRoll`).
    pub(super) fn should_roll(&self, header: &BatchHeader, config: &LogConfig, now: Timestamp) -> bool {
        if self.size == 0 {
            // An empty segment rolls only if the relative offset would overflow.
            return header.last_offset().0 - self.base.0 > i64::from(i32::MAX);
        }
        let fill =
            SegmentFill { size: self.size, entries: self.index.len(), first_timestamp: self.first_timestamp };
        self.is_full_for(header, fill, config, now)
    }

    fn is_full_for(
        &self,
        header: &BatchHeader,
        fill: SegmentFill,
        config: &LogConfig,
        now: Timestamp,
    ) -> bool {
        let age_ms = match fill.first_timestamp {
            Some(first) if first.0 >= 0 && header.max_timestamp.0 >= 0 => {
                header.max_timestamp.ms_since(first)
            }
            _ => now.ms_since(self.created),
        };
        fill.size + header.size_bytes() as u64 > u64::from(config.segment_bytes)
            || age_ms > config.segment_ms
            || fill.entries >= config.index_entries_max()
            || header.last_offset().0 - self.base.0 > i64::from(i32::MAX)
    }

    /// Returns how many of `batches` can be appended without rolling a new segment. The first batch always
    /// counts. Panics if `batches` is empty.
    pub(super) fn count_fitting(
        &self,
        batches: &[NewBatch<'_>],
        config: &LogConfig,
        now: Timestamp,
    ) -> usize {
        let first_timestamp = self.first_timestamp.or(Some(batches[0].header.max_timestamp));
        let mut fill = SegmentFill { size: self.size, entries: self.index.len(), first_timestamp };
        for (index, batch) in batches.iter().enumerate() {
            if index > 0 && self.is_full_for(batch.header, fill, config, now) {
                return index;
            }
            fill.size += batch.header.size_bytes() as u64;
            // An upper bound on the index entries. If it is too high, the next write calls `should_roll`, which
            // has the exact count.
            fill.entries += 1;
        }
        batches.len()
    }

    /// Appends `batches` to the segment file in one write. Returns the operation's id if the write completes
    /// asynchronously.
    pub(super) fn append(
        &mut self,
        batches: &[NewBatch<'_>],
        config: &LogConfig,
        writeback: &WritebackWorker,
    ) -> Result<Option<OpId>, LogError> {
        let file = self.file.clone();
        let path = || file.path();
        let handle = file.handle().map_err(|e| LogError::io("open", &path())(e))?;
        let bytes = batches.iter().map(|batch| batch.header.size_bytes() as u64).sum();
        self.blocks.before_append(&*handle, self.size, bytes, config);
        let submitted = match batches {
            [only] => handle.append(self.size, &only.slices()),
            _ => handle.append(self.size, &Vec::from_iter(batches.iter().flat_map(NewBatch::slices))),
        };
        let pending = match submitted {
            Submitted::Done(result) => {
                result.map_err(|e| LogError::io("append to", &path())(e))?;
                None
            }
            Submitted::Pending(id) => Some(id),
        };
        for NewBatch { header, .. } in batches {
            self.index.observe(self.size, header);
            self.size += header.size_bytes() as u64;
            self.end = header.next_offset();
            self.batches_end = self.end;
            self.first_timestamp.get_or_insert(header.max_timestamp);
        }
        writeback.record_append(bytes);
        if let Some((from, len)) = self.blocks.take_writeback_range(self.size, writeback.range_bytes()) {
            writeback.enqueue_range(&handle, from, len);
        }
        if self.index.should_save() {
            self.index.save_unless_disk_full()?;
        }
        Ok(pending)
    }

    /// Undoes the last append after its write has failed: the segment ends at `position` and the offset `end`
    /// again.
    pub(super) fn roll_back_append(&mut self, position: u64, end: Offset) {
        self.index.truncate(position);
        self.size = position;
        self.end = end;
    }

    /// Seals the segment at the offset `end`: completes its index and releases its preallocated blocks. No
    /// further batch is appended.
    pub(super) fn seal(&mut self, end: Offset) -> Result<(), LogError> {
        self.end = end;
        self.index.seal(self.size, end);
        self.index.save_unless_disk_full()?;
        self.release_preallocated()
    }

    /// Releases the disk blocks that are preallocated beyond the segment's end.
    pub(super) fn release_preallocated(&mut self) -> Result<(), LogError> {
        if !self.blocks.has_reservation() {
            return Ok(());
        }
        let released = self.file.handle().and_then(|file| self.blocks.release_reserved(&*file, self.size));
        released.map_err(|e| LogError::io("cut", &self.file.path())(e))
    }

    /// Records that appends have paused, and releases the disk blocks that were preallocated while the log was
    /// busy. Releases nothing if the log's configuration requests preallocation or spare space.
    pub(super) fn on_idle(&mut self, config: &LogConfig) -> Result<(), LogError> {
        self.blocks.mark_idle(self.size);
        let is_preallocation_configured = config.preallocate_bytes > 0 || config.spare_bytes > 0;
        if is_preallocation_configured { Ok(()) } else { self.release_preallocated() }
    }

    /// Returns an iterator over the batch headers from the batch boundary `from` to the segment's end.
    pub(super) fn headers(&self, from: u64) -> Result<HeaderIter, LogError> {
        HeaderIter::new(&self.file, from, self.size).map_err(|e| self.read_error(e))
    }

    /// Finds the segment's first batch whose last offset is at least `offset`, or returns `None` if there is
    /// none. Fails if the batch headers around it do not match the checksum in the index.
    pub(super) fn locate(&self, offset: Offset) -> Result<Option<LocatedBatch>, LogError> {
        let (from, check) = self.index.span_of_offset(offset);
        // The index's checksum covers a span (the batches between two entries) as a unit, so it cannot verify
        // the rest of a partly damaged span.
        let is_intact = |check: &SpanCheck| {
            let mut holes = self.file.verification().holes().into_iter();
            !holes.any(|hole| hole.from < check.until() && hole.to > check.from())
        };
        let check = check.filter(is_intact);
        let is_match = |batch: &LocatedBatch| batch.header.last_offset() >= offset;
        let Some(mut check) = check else { return self.find(from, is_match) };
        // Verify the span, because its other headers are in the read-ahead buffer anyway.
        let mut found = None;
        for batch in self.headers(from)? {
            let batch = batch.map_err(|e| self.read_error(e))?;
            if !check.covers(batch.position) {
                found = found.or_else(|| is_match(&batch).then_some(batch));
                self.check_span(&check, offset)?;
                return match found {
                    Some(_) => Ok(found),
                    None => self.find(batch.end(), is_match),
                };
            }
            check.add(&batch.header);
            found = found.or_else(|| is_match(&batch).then_some(batch));
            if found.is_some() && !check.covers(batch.end()) {
                // A large batch forms a span of its own. The next header is far away and not needed.
                break;
            }
        }
        self.check_span(&check, offset)?;
        Ok(found)
    }

    /// Returns a corruption error if the batches between two index entries differ from those that were appended
    /// there, as after a misdirected write. The caller must have added their headers to `check`. `offset` is
    /// only reported in the error.
    pub(super) fn check_span(&self, check: &SpanCheck, offset: Offset) -> Result<(), LogError> {
        if check.is_valid() {
            return Ok(());
        }
        Err(LogError::Corrupt(Corruption {
            path: self.file.path(),
            position: check.from(),
            offset,
            cause: "the batches from here on are not those that were appended here".to_owned(),
        }))
    }

    fn find(
        &self,
        from: u64,
        predicate: impl Fn(&LocatedBatch) -> bool,
    ) -> Result<Option<LocatedBatch>, LogError> {
        for batch in self.headers(from)? {
            let batch = batch.map_err(|e| self.read_error(e))?;
            if predicate(&batch) {
                return Ok(Some(batch));
            }
        }
        Ok(None)
    }

    /// Verifies one batch, unless this process has done so already, and returns its bytes.
    pub(super) fn read_batch(&self, batch: &LocatedBatch) -> Result<Vec<u8>, LogError> {
        self.file.check(&(batch.position..batch.end()))?;
        let mut bytes = vec![0; batch.header.size_bytes()];
        self.file.read_exact_at(&mut bytes, batch.position).map_err(|e| self.read_error(e))?;
        Ok(bytes)
    }

    /// Truncates the segment at the batch boundary `position`, and sets its end offset to `end`. Returns the
    /// offset after the last remaining batch, which can be below `end` in a compacted log.
    pub(super) fn truncate(&mut self, position: u64, end: Offset) -> Result<Offset, LogError> {
        assert!(position <= self.size, "the truncation point must be within the segment");
        let path = self.file.path();
        self.file.record_truncation();
        self.file.verification().truncate(position);
        self.index.truncate(position);
        self.index.truncate_file()?;
        self.file.handle().and_then(|f| f.truncate(position)).map_err(LogError::io("cut", &path))?;
        self.size = position;
        self.end = end;
        self.blocks.on_truncated(position);
        self.aborted = None;
        if position == 0 {
            self.first_timestamp = None;
        }
        self.batches_end = self.reindex()?;
        Ok(self.batches_end)
    }

    /// Adds the batches after the last index entry to the index again, after a truncation. Returns the offset
    /// after the segment's last batch.
    fn reindex(&mut self) -> Result<Offset, LogError> {
        let mut end = self.base;
        for batch in self.headers(self.index.resume_position())? {
            let batch = batch.map_err(|e| self.read_error(e))?;
            self.index.observe(batch.position, &batch.header);
            end = batch.header.next_offset();
        }
        Ok(end)
    }

    /// Reads the time of the last append from the file, after a restart at `now`.
    pub(super) fn load_write_time(&mut self, disk: &dyn Disk, now: Timestamp) {
        if self.size > 0 {
            self.written = disk.modified_ms(&self.file.path()).map_or(Timestamp::NONE, Timestamp).min(now);
        }
    }

    /// Reads the first batch's timestamp, from which `segment.ms` counts.
    pub(super) fn load_first_timestamp(&mut self) -> Result<(), LogError> {
        let first = self.headers(0)?.next().transpose().map_err(|e| self.read_error(e))?;
        self.first_timestamp = first.map(|batch| batch.header.max_timestamp);
        Ok(())
    }

    pub(super) fn stats(&self, is_active: bool) -> SegmentStats {
        let largest = self.index.max_timestamp();
        SegmentStats {
            base: self.base,
            end: self.end,
            bytes: self.size,
            max_timestamp: if largest == Timestamp::NONE { self.created } else { largest },
            is_active,
        }
    }

    /// Converts a failed read of this segment into a `LogError` with the file's path and the position.
    pub(super) fn read_error(&self, error: impl Into<BatchReadError>) -> LogError {
        let BatchReadError { position, source } = error.into();
        LogError::unreadable(&self.file.path(), position, self.base, source)
    }

    /// Marks the segment's files as being removed, and returns their paths. The caller must remove them
    /// immediately and in this order, because an index must not outlive its segment.
    pub(super) fn prepare_removal(&self, dir: &Path) -> [PathBuf; 3] {
        self.file.mark_removed();
        self.index.file().into_iter().for_each(|file| file.mark_removed());
        [ABORTED_EXTENSION, INDEX_EXTENSION, LOG_EXTENSION]
            .map(|extension| dir.join(file_name(self.base, extension)))
    }

    /// Returns the identity for the header of a segment's index file: the partition, the base offset, and
    /// `generation`, the sequence number of the segment file within its log.
    pub(super) const fn identity(partition: TopicPartition, base: Offset, generation: u64) -> IndexIdentity {
        IndexIdentity { partition, base, generation }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_names_match_kafka() {
        assert_eq!(file_name(Offset(42), LOG_EXTENSION), "00000000000000000042.log");
        assert_eq!(parse_file_name("00000000000000000042.log", "log"), Some(Offset(42)));
        for other in [
            "42.log",
            "00000000000000000042.index",
            "0000000000000000004x.log",
            "00000000000000000042.log.swap",
        ] {
            assert_eq!(parse_file_name(other, "log"), None, "{other}");
        }
    }
}
