//! Finds a record by its timestamp. Only the choice of the segment happens under the log's lock: the index,
//! headers and records are read after the lock is released.

use super::Log;
use super::error::LogError;
use super::file::SegmentFile;
use super::index::ScanStart;
use super::read::TimestampOffset;
use super::scan::{BatchReadError, HeaderIter, LocatedBatch};
use super::segment::Segment;
use bytes::Bytes;
use highwater_core::batch::{BatchError, Record, records};
use highwater_core::ids::Offset;
use highwater_core::time::Timestamp;
use std::sync::Arc;

/// Access to a log, either directly or through a lock, with searches by timestamp. The searches hold the lock
/// only to choose a segment.
pub trait LogAccess {
    /// Runs a short closure on the log and the log start offset that searches must respect. That offset exceeds
    /// [`Log::log_start`] while the log has yet to apply a deletion. Returns `None` if the log is no longer
    /// available.
    fn inspect_log<R>(&self, inspect: impl FnOnce(&Log, Offset) -> R) -> Option<R>;

    /// Finds the first record at or above the log start whose timestamp is at least `target`. Decodes the
    /// records of batches, including compressed ones. Returns `None` if there is no such record, or the log is
    /// no longer available.
    fn find_timestamp(&self, target: Timestamp) -> Result<Option<TimestampOffset>, LogError> {
        let mut from = Offset::ZERO;
        while let Some(range) =
            self.inspect_log(|log, start| log.first_range_reaching(target, from.max(start))).flatten()
        {
            if let found @ Some(_) = range.find(target)? {
                return Ok(found);
            }
            from = range.end;
        }
        Ok(None)
    }

    /// Finds the first record with the largest timestamp at or above the log start (KIP-734).
    fn find_max_timestamp(&self) -> Result<Option<TimestampOffset>, LogError> {
        let Some((mut largest, first)) = self.inspect_log(Log::max_indexed_timestamp) else {
            return Ok(None);
        };
        if let Some(first) = first {
            for batch in first.batches(None)? {
                largest = largest.max(first.max_timestamp_in_batch(&batch?)?);
            }
        }
        if largest == Timestamp::NONE { Ok(None) } else { self.find_timestamp(largest) }
    }
}

impl LogAccess for Log {
    fn inspect_log<R>(&self, inspect: impl FnOnce(&Log, Offset) -> R) -> Option<R> {
        Some(inspect(self, self.log_start))
    }
}

impl Log {
    /// Returns the first segment that ends after `from` and contains a timestamp of at least `target`. Does no
    /// I/O.
    fn first_range_reaching(&self, target: Timestamp, from: Offset) -> Option<SegmentRange> {
        let reaches = |segment: &&Segment| segment.end > from && segment.index.max_timestamp() >= target;
        self.segments.iter().find(reaches).map(|segment| SegmentRange::new(segment, from))
    }

    /// Returns the largest timestamp of the segments that start at or above the log start offset `start`, and
    /// the segment that straddles `start`, if any. The caller must scan that segment, because its index also
    /// covers deleted records. Does no I/O.
    fn max_indexed_timestamp(&self, start: Offset) -> (Timestamp, Option<SegmentRange>) {
        let live_segments = self.segments.iter().filter(|segment| segment.base >= start);
        let largest =
            live_segments.map(|segment| segment.index.max_timestamp()).max().unwrap_or(Timestamp::NONE);
        let first = self.segments.iter().find(|candidate| candidate.base < start && start < candidate.end);
        (largest, first.map(|segment| SegmentRange::new(segment, start)))
    }
}

/// A snapshot of the part of a segment that starts at the offset `from`, which can be searched without the
/// log's lock.
struct SegmentRange {
    file: Arc<SegmentFile>,
    size: u64,
    base: Offset,
    from: Offset,
    end: Offset,
    index_lookup: ScanStart,
}

impl SegmentRange {
    fn new(segment: &Segment, from: Offset) -> Self {
        let Segment { size, base, end, .. } = *segment;
        Self {
            file: segment.file.clone(),
            size,
            base,
            from,
            end,
            index_lookup: segment.index.scan_start_of_offset(from),
        }
    }

    /// Iterates over the batch headers of this part of a segment. With a `target` timestamp, skips the leading
    /// batches that the index shows to be older.
    fn batches(
        &self,
        target: Option<Timestamp>,
    ) -> Result<impl Iterator<Item = Result<LocatedBatch, LogError>>, LogError> {
        let position = match &self.index_lookup {
            ScanStart::Position(position) => *position,
            ScanStart::Saved(index) => {
                let by_time = target.map_or(0, |target| index.position_of_timestamp(target));
                by_time.max(index.position_of_offset(self.from))
            }
        };
        let headers =
            HeaderIter::new(&self.file, position, self.size).map_err(|error| self.read_error(error))?;
        let batches = headers.map(|batch| batch.map_err(|error| self.read_error(error)));
        Ok(batches.filter(|batch| !batch.as_ref().is_ok_and(|batch| batch.header.last_offset() < self.from)))
    }

    fn find(&self, target: Timestamp) -> Result<Option<TimestampOffset>, LogError> {
        for batch in self.batches(Some(target))? {
            let batch = batch?;
            if batch.header.max_timestamp >= target
                && let found @ Some(_) = self.find_in_batch(&batch, target)?
            {
                return Ok(found);
            }
        }
        Ok(None)
    }

    fn find_in_batch(
        &self,
        batch: &LocatedBatch,
        target: Timestamp,
    ) -> Result<Option<TimestampOffset>, LogError> {
        for record in self.read_records(batch)? {
            let Record { offset, timestamp, .. } = record?;
            if offset >= self.from && timestamp >= target {
                return Ok(Some(TimestampOffset { offset, timestamp, epoch: batch.header.leader_epoch }));
            }
        }
        Ok(None)
    }

    /// Returns the largest timestamp of the batch's records at or after `from`. Decodes the batch only if it
    /// straddles `from`, because the timestamp in its header may then belong to a deleted record.
    fn max_timestamp_in_batch(&self, batch: &LocatedBatch) -> Result<Timestamp, LogError> {
        if batch.header.base_offset >= self.from {
            return Ok(batch.header.max_timestamp);
        }
        let mut largest = Timestamp::NONE;
        for record in self.read_records(batch)? {
            let record = record?;
            if record.offset >= self.from {
                largest = largest.max(record.timestamp);
            }
        }
        Ok(largest)
    }

    /// Verifies and reads a batch, and iterates over all of its records.
    fn read_records(
        &self,
        batch: &LocatedBatch,
    ) -> Result<impl Iterator<Item = Result<Record, LogError>>, LogError> {
        self.file.check(&(batch.position..batch.end()))?;
        let mut bytes = vec![0; batch.header.size_bytes()];
        self.file.read_exact_at(&mut bytes, batch.position).map_err(|error| self.read_error(error))?;
        let corrupt = move |error: BatchError| {
            LogError::corrupt(&self.file.path(), batch.position, batch.header.base_offset, error.to_string())
        };
        let decoded = records(&Bytes::from(bytes)).map_err(corrupt)?;
        Ok(decoded.map(move |record| record.map_err(corrupt)))
    }

    fn read_error(&self, error: impl Into<BatchReadError>) -> LogError {
        let BatchReadError { position, source } = error.into();
        LogError::unreadable(&self.file.path(), position, self.base, source)
    }
}
