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
    /// The largest timestamp of the records that exist only in the object store, with the start and end offsets
    /// for which it was computed.
    cached_max_timestamp: Option<((Offset, Offset), Timestamp)>,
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
        let largest = match self.cached_max_timestamp {
            Some((cached_bounds, largest)) if cached_bounds == bounds => largest,
            _ => {
                let ColdFindResult::Time(largest) = find(ColdReadGoal::MaxTimestamp(log.start, log.end))?
                else {
                    unreachable!("a search for the largest timestamp finds a timestamp")
                };
                *self = Self { from: log.start, cached_max_timestamp: Some((bounds, largest)) };
                largest
            }
        };
        if largest < local_max_timestamp || largest == Timestamp::NONE {
            return Ok(None);
        }
        self.first_at_or_after(log, largest, find)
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
