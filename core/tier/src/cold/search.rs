//! Timestamp searches in the cold range of a log. A search decompresses batches, so it runs outside the lock of
//! `ColdReads`.

use super::{ColdLog, ColdReadError, ColdReadGoal};
use bytes::Bytes;
use highwater_core::batch::{BatchHeader, records};
use highwater_core::ids::{LeaderEpoch, Offset};
use highwater_core::time::Timestamp;

/// The batch or timestamp that [`ColdReads::find`](super::ColdReads::find) found among the records in the
/// object store, or the offset before which nothing matches.
#[derive(Clone, Debug)]
pub enum ColdFindResult {
    /// The batch that matches [`ColdReadGoal::Offset`] or [`ColdReadGoal::Time`].
    Batch(Bytes),
    /// No batch before this offset matches [`ColdReadGoal::Time`].
    NoMatchBefore(Offset),
    /// The timestamp for [`ColdReadGoal::MaxTimestamp`] or [`ColdReadGoal::WrittenAt`]; −1 if there is none.
    Time(Timestamp),
}

/// The offset and timestamp of a record that a timestamp search found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimedRecord {
    pub offset: Offset,
    pub timestamp: Timestamp,
    /// The leader epoch of the record's batch.
    pub leader_epoch: LeaderEpoch,
}

/// The progress of one timestamp search in the records that exist only in the object store. The caller retains
/// it while a read is pending, so that a retry does not download the same block again.
///
/// Each method takes a closure `find`, which must call [`ColdReads::find`](super::ColdReads::find) for the same
/// log.
#[derive(Clone, Copy, Debug, Default)]
pub struct TimeSearch {
    /// The offset at which the search resumes. No earlier record matches.
    from: Offset,
    /// The start and end offsets for which `cached_max_timestamp` and `first_batch` were computed.
    bounds: (Offset, Offset),
    /// The largest timestamp of the records that exist only in the object store.
    cached_max_timestamp: Option<Timestamp>,
    /// Set once the search has found that the largest timestamp in the first batch's header belongs to a
    /// deleted record.
    first_batch: Option<RetainedBatchPart>,
}

/// The records at and after the log start offset in a batch that straddles that offset.
#[derive(Clone, Copy, Debug)]
struct RetainedBatchPart {
    /// The offset after the batch.
    end: Offset,
    max_timestamp: Timestamp,
}

impl RetainedBatchPart {
    /// Decodes the records of `batch`. Returns `None` unless the batch begins before `log_start`.
    fn decode(batch: &Bytes, log_start: Offset) -> Result<Option<Self>, ColdReadError> {
        let header = BatchHeader::parse(batch).expect("the headers of a block were checked");
        if header.base_offset >= log_start {
            return Ok(None);
        }
        let end = header.next_offset();
        let damaged = ColdReadError::Damaged { next: end };
        let mut max_timestamp = Timestamp::NONE;
        for record in records(batch).map_err(|_| damaged)? {
            let record = record.map_err(|_| damaged)?;
            if record.offset >= log_start {
                max_timestamp = max_timestamp.max(record.timestamp);
            }
        }
        Ok(Some(Self { end, max_timestamp }))
    }
}

impl TimeSearch {
    /// Searches the part of the log that exists only in the object store for the first record whose timestamp
    /// is at least `time`. On `None`, the caller continues the search in the local log.
    pub fn first_at_or_after(
        &mut self,
        log: &ColdLog,
        time: Timestamp,
        mut find: impl FnMut(ColdReadGoal) -> Result<ColdFindResult, ColdReadError>,
    ) -> Result<Option<TimedRecord>, ColdReadError> {
        self.from = self.from.max(log.start);
        while self.from < log.end && time <= log.pointer.max_timestamp {
            self.from = match find(ColdReadGoal::Time(self.from, time))? {
                ColdFindResult::NoMatchBefore(next) => next,
                ColdFindResult::Batch(batch) => {
                    let header = BatchHeader::parse(&batch).expect("the headers of a block were checked");
                    if let matched @ Some(_) = self.find_record_in_batch(&header, &batch, time)? {
                        return Ok(matched);
                    }
                    header.next_offset()
                }
                ColdFindResult::Time(_) => unreachable!("a timestamp search returns a batch or no match"),
            };
        }
        Ok(None)
    }

    /// Returns the first record with the largest timestamp of the entire log (KIP-734). Returns `None` if the
    /// search finds no such record in the object store; the caller then searches the local log, whose largest
    /// timestamp is `local_max_timestamp`.
    pub fn max_timestamp_record(
        &mut self,
        log: &ColdLog,
        local_max_timestamp: Timestamp,
        mut find: impl FnMut(ColdReadGoal) -> Result<ColdFindResult, ColdReadError>,
    ) -> Result<Option<TimedRecord>, ColdReadError> {
        if log.pointer.max_timestamp < local_max_timestamp {
            return Ok(None);
        }
        let bounds = (log.start, log.end);
        if self.bounds != bounds {
            *self = Self { bounds, ..Self::default() };
        }
        loop {
            let largest = self.max_timestamp(log, &mut find)?;
            if largest < local_max_timestamp || largest == Timestamp::NONE {
                return Ok(None);
            }
            let found = self.first_at_or_after(log, largest, &mut find)?;
            if found.is_some() || largest == local_max_timestamp || self.first_batch.is_some() {
                return Ok(found);
            }
            // Only a deleted record has this timestamp. Search again without the header that reported it.
            self.first_batch = match find(ColdReadGoal::Time(log.start, largest))? {
                ColdFindResult::Batch(batch) => RetainedBatchPart::decode(&batch, log.start)?,
                ColdFindResult::NoMatchBefore(_) | ColdFindResult::Time(_) => None,
            };
            if self.first_batch.is_none() {
                return Ok(None);
            }
            self.cached_max_timestamp = None;
        }
    }

    /// Returns the largest timestamp from the log start on, and restarts the search whenever it computes that
    /// timestamp. Until `first_batch` is set, the result can belong to a deleted record of the first batch.
    fn max_timestamp(
        &mut self,
        log: &ColdLog,
        mut find: impl FnMut(ColdReadGoal) -> Result<ColdFindResult, ColdReadError>,
    ) -> Result<Timestamp, ColdReadError> {
        if let Some(largest) = self.cached_max_timestamp {
            return Ok(largest);
        }
        let from = self.first_batch.map_or(log.start, |first| first.end);
        let ColdFindResult::Time(later) = find(ColdReadGoal::MaxTimestamp(from, log.end))? else {
            unreachable!("a search for the largest timestamp finds a timestamp")
        };
        let largest = self.first_batch.map_or(later, |first| first.max_timestamp.max(later));
        self.from = log.start;
        self.cached_max_timestamp = Some(largest);
        Ok(largest)
    }

    fn find_record_in_batch(
        &self,
        header: &BatchHeader,
        batch: &Bytes,
        time: Timestamp,
    ) -> Result<Option<TimedRecord>, ColdReadError> {
        let damaged = ColdReadError::Damaged { next: header.next_offset() };
        for record in records(batch).map_err(|_| damaged)? {
            let record = record.map_err(|_| damaged)?;
            if record.offset >= self.from && record.timestamp >= time {
                let leader_epoch = header.leader_epoch;
                return Ok(Some(TimedRecord {
                    offset: record.offset,
                    timestamp: record.timestamp,
                    leader_epoch,
                }));
            }
        }
        Ok(None)
    }
}
