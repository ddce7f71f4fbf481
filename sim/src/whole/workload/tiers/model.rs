//! O70: a model of the responses that a log without an object store would give.
//!
//! A replica's start and end offsets move while a request is in flight. Each check therefore uses the bounds
//! from before and after the request, and accepts any response that was correct at some moment in between.

use crate::whole::store::committed::CommittedLog;
use crate::whole::workload::commons::committed_records;
use crate::whole::workload::reading::{
    EARLIEST, EARLIEST_LOCAL, EARLIEST_PENDING, LATEST_TIERED, MAX_TIMESTAMP,
};
use highwater_core::batch;
use highwater_core::replica::Replica;
use highwater_core::tier::Pointer;
use highwater_protocol::{ErrorCode, messages as wire};
use std::ops::Range;

/// A snapshot of a replica's start offsets, readable end offset and manifest pointer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bounds {
    pub(super) start: i64,
    pub(super) local_start: i64,
    /// The high watermark, or the last stable offset for a `read_committed` reader.
    pub(super) end: i64,
    pointer: Pointer,
}

impl Bounds {
    pub(super) fn of(replica: &Replica, reads_committed: bool) -> Self {
        let end = if reads_committed { replica.last_stable_offset() } else { replica.high_watermark() };
        Self {
            start: replica.log_start().0,
            local_start: replica.local_start().0,
            end: end.0,
            pointer: *replica.pointer(),
        }
    }
}

/// The data against which one response of one replica is checked: the committed log, and the replica's bounds
/// before and after the request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Model<'a> {
    pub(super) log: &'a CommittedLog,
    pub(super) before: Bounds,
    pub(super) after: Bounds,
    pub(super) reads_committed: bool,
}

impl Model<'_> {
    /// Returns the offsets that were readable for the entire duration of the request.
    fn readable(&self) -> Range<i64> {
        self.log.start_max.max(self.log.whole_from)..self.before.end.min(self.after.end).min(self.log.end)
    }

    pub(super) fn fetch(&self, offset: i64, data: &wire::PartitionData) -> Result<(), String> {
        if data.error_code == ErrorCode::OffsetOutOfRange && self.readable().contains(&offset) {
            return Err(format!("offset {offset} is out of range"));
        }
        let mut next = offset;
        for (header, bytes) in batch::whole_batches(data.records.clone().unwrap_or_default()) {
            if self.log.at(next).is_some_and(|committed| committed.bytes != bytes) {
                return Err(format!("offset {next} is read as {header:?}, which is not what was committed"));
            }
            next = header.next_offset().0;
        }
        let end = if self.reads_committed { data.last_stable_offset } else { data.high_watermark };
        if next > offset.max(end) {
            return Err(format!("a fetch at {offset} reads to {next}, beyond {end}"));
        }
        if !self.reads_committed {
            return Ok(());
        }
        let (seen, _) = committed_records(data, offset);
        for batch in self.log.within(offset..next) {
            let (last, is_visible) = (batch.header.last_offset().0, self.log.is_visible(batch));
            if is_visible.is_some_and(|is_visible| is_visible != seen.contains_key(&last)) {
                let aborted = &data.aborted_transactions;
                return Err(format!(
                    "offset {last} is visible: {is_visible:?}, but not so for a fetch at {offset} with {aborted:?}"
                ));
            }
        }
        Ok(())
    }

    pub(super) fn list_offset(
        &self,
        asked: i64,
        told: &wire::ListOffsetsPartitionResponse,
    ) -> Result<(), String> {
        let (before, after) = (&self.before, &self.after);
        let is_between = |one: i64, other: i64| (one.min(other)..=one.max(other)).contains(&told.offset);
        // The tiered offsets do not exist without uploaded records, and the end offset of a backup can also
        // decrease.
        let stays_uploaded = |pointer: &Pointer| pointer.is_tiered() && pointer.end.0 > after.start;
        let is_uploaded = stays_uploaded(&before.pointer) && stays_uploaded(&after.pointer);
        let holds = match asked {
            EARLIEST => is_between(before.start, after.start),
            EARLIEST_LOCAL => is_between(before.local_start, after.local_start),
            LATEST_TIERED => !is_uploaded || is_between(before.pointer.end.0 - 1, after.pointer.end.0 - 1),
            EARLIEST_PENDING => !is_uploaded || is_between(before.pointer.end.0, after.pointer.end.0),
            MAX_TIMESTAMP => self.has_largest_time(told),
            _ => self.is_first_from(asked, told),
        };
        let epoch = self.log.at(told.offset).map(|batch| batch.header.leader_epoch.0);
        let has_right_epoch = !self.readable().contains(&told.offset) || epoch == Some(told.leader_epoch);
        if holds && has_right_epoch {
            return Ok(());
        }
        Err(format!("the offset of timestamp {asked} is {told:?}; its batch has epoch {epoch:?}"))
    }

    /// Returns whether the response identifies the first record whose timestamp is at least `time`.
    fn is_first_from(&self, time: i64, told: &wire::ListOffsetsPartitionResponse) -> bool {
        let readable = self.readable();
        let passed = if told.offset < 0 { readable } else { readable.start..told.offset.min(readable.end) };
        let candidates =
            self.log.within(passed.clone()).iter().filter(|batch| batch.header.max_timestamp.0 >= time);
        let mut records = candidates.flat_map(|batch| crate::whole::store::committed::records_of(batch));
        if records.any(|record| passed.contains(&record.offset.0) && record.timestamp.0 >= time) {
            return false;
        }
        let found = self.log.records(told.offset..told.offset + 1).next();
        let is_that_record = found.is_none_or(|record| record.timestamp.0 == told.timestamp);
        let is_in_log = told.offset >= self.before.start.min(self.after.start);
        told.offset < 0 || (is_that_record && is_in_log && told.timestamp >= time)
    }

    /// Returns whether the response identifies the record with the largest timestamp. A response without a
    /// record also passes, because a leader returns none while that record is uncommitted.
    fn has_largest_time(&self, told: &wire::ListOffsetsPartitionResponse) -> bool {
        let is_later = |record: batch::Record| record.timestamp.0 > told.timestamp;
        told.offset < 0
            || (self.is_first_from(told.timestamp, told) && !self.log.records(self.readable()).any(is_later))
    }

    /// Checks an OffsetForLeaderEpoch response for `leader_epoch`, which is the epoch of the batch at `offset`.
    pub(super) fn epoch_end(
        &self,
        offset: i64,
        asked: i32,
        told: &wire::EpochEndOffset,
    ) -> Result<(), String> {
        let readable = self.readable();
        if !readable.contains(&offset) {
            return Ok(());
        }
        let later = self.log.within(offset..readable.end);
        let next = later.iter().find(|batch| batch.header.leader_epoch.0 > asked);
        let holds = match next {
            Some(next) => told.end_offset == next.header.base_offset.0,
            None => told.end_offset >= readable.end,
        };
        if holds && told.leader_epoch == asked {
            return Ok(());
        }
        let next = next.map(|batch| batch.header.base_offset);
        Err(format!(
            "epoch {asked} has offset {offset}, the next epoch starts at {next:?}, but a reader received {told:?}"
        ))
    }
}
