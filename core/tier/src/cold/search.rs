//! A search by time in the cold part of a log. It decompresses batches, so it runs outside of the machine's lock.

use super::{ColdLog, Goal, Unread};
use bytes::Bytes;
use highwater_core::batch::{BatchHeader, records};
use highwater_core::ids::{LeaderEpoch, Offset};
use highwater_core::time::Timestamp;

/// The answer of [`ColdReads::find`](super::ColdReads::find).
#[derive(Clone, Debug)]
pub enum Found {
    /// The batch of [`Goal::Offset`] or [`Goal::Time`].
    Batch(Bytes),
    /// No batch before this offset has the time of [`Goal::Time`].
    NoneBefore(Offset),
    /// The timestamp of [`Goal::LargestTime`] or [`Goal::WrittenAt`]; −1 if there is none.
    Time(Timestamp),
}

/// A record that a search has found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimedRecord {
    pub offset: Offset,
    pub timestamp: Timestamp,
    /// The epoch of its batch.
    pub leader_epoch: LeaderEpoch,
}

/// How far one search has come. Its owner keeps it while the store is asked, so that no block is needed twice.
///
/// The methods take `find`, which calls [`ColdReads::find`](super::ColdReads::find) for the same log.
#[derive(Clone, Copy, Debug, Default)]
pub struct TimeSearch {
    /// No record before it has the time.
    from: Offset,
    /// The largest timestamp of a cold log with this start and this end.
    largest: Option<((Offset, Offset), Timestamp)>,
}

impl TimeSearch {
    /// The first record whose timestamp is at least `time`. After `None` the search goes on in the local log.
    pub fn first_at(
        &mut self,
        log: &ColdLog,
        time: Timestamp,
        mut find: impl FnMut(Goal) -> Result<Found, Unread>,
    ) -> Result<Option<TimedRecord>, Unread> {
        self.from = self.from.max(log.start);
        while self.from < log.end && time <= log.pointer.max_timestamp {
            self.from = match find(Goal::Time(self.from, time))? {
                Found::NoneBefore(next) => next,
                Found::Batch(batch) => {
                    let header = BatchHeader::parse(&batch).expect("the headers of a block were checked");
                    if let found @ Some(_) = self.record_in(&header, &batch, time)? {
                        return Ok(found);
                    }
                    header.next_offset()
                }
                Found::Time(_) => unreachable!("a search for a time finds a batch or none"),
            };
        }
        Ok(None)
    }

    /// The first record with the largest timestamp of the whole log (KIP-734). `None` if that is not a cold one.
    /// `of_disk` is the largest timestamp of the local log.
    pub fn largest(
        &mut self,
        log: &ColdLog,
        of_disk: Timestamp,
        mut find: impl FnMut(Goal) -> Result<Found, Unread>,
    ) -> Result<Option<TimedRecord>, Unread> {
        if log.pointer.max_timestamp < of_disk {
            return Ok(None);
        }
        let ends = (log.start, log.end);
        let largest = match self.largest {
            Some((known, largest)) if known == ends => largest,
            _ => {
                let Found::Time(largest) = find(Goal::LargestTime(log.start, log.end))? else {
                    unreachable!("a search for the largest timestamp finds a timestamp")
                };
                *self = Self { from: log.start, largest: Some((ends, largest)) };
                largest
            }
        };
        if largest < of_disk || largest == Timestamp::NONE {
            return Ok(None);
        }
        self.first_at(log, largest, find)
    }

    fn record_in(
        &self,
        header: &BatchHeader,
        batch: &Bytes,
        time: Timestamp,
    ) -> Result<Option<TimedRecord>, Unread> {
        let damaged = Unread::Damaged { next: header.next_offset() };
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
