//! O70: a model of the responses that a log without an object store would give.
//!
//! A replica's start and end offsets move while a request is in flight. Each check therefore uses the bounds
//! from before and after the request, and accepts any response that was correct at some moment in between.

use crate::whole::store::committed::CommittedLog;
use crate::whole::workload::mixed_topic::committed_records;
use crate::whole::workload::reading::{
    EARLIEST, EARLIEST_LOCAL, EARLIEST_PENDING, LATEST_TIERED, MAX_TIMESTAMP,
};
use highwater_core::batch;
use highwater_core::replica::Replica;
use highwater_core::tier::ManifestPointer;
use highwater_protocol::{ErrorCode, messages as wire};
use std::ops::Range;

/// A snapshot of a replica's log start offset, local log start offset, readable end offset, and manifest
/// pointer (the metadata entry that records how far the log is uploaded).
#[derive(Clone, Copy, Debug)]
pub(super) struct ReplicaBounds {
    pub(super) start: i64,
    pub(super) local_start: i64,
    /// The offset at which the reader must stop: the high watermark, or the last stable offset for a
    /// `read_committed` reader.
    pub(super) end: i64,
    pointer: ManifestPointer,
}

impl ReplicaBounds {
    pub(super) fn from_replica(replica: &Replica, is_read_committed: bool) -> Self {
        let end = if is_read_committed { replica.last_stable_offset() } else { replica.high_watermark() };
        Self {
            start: replica.log_start().0,
            local_start: replica.local_start().0,
            end: end.0,
            pointer: *replica.pointer(),
        }
    }
}

/// The data against which one response of one replica is checked: the simulator's copy of the committed log,
/// and the replica's start and end offsets from before and after the request.
#[derive(Clone, Copy, Debug)]
pub(super) struct LogModel<'a> {
    pub(super) log: &'a CommittedLog,
    pub(super) before: ReplicaBounds,
    pub(super) after: ReplicaBounds,
    pub(super) is_read_committed: bool,
}

impl LogModel<'_> {
    /// Returns the offsets that were readable for the entire duration of the request.
    fn readable(&self) -> Range<i64> {
        self.log.log_start_max.max(self.log.contiguous_from)
            ..self.before.end.min(self.after.end).min(self.log.end)
    }

    pub(super) fn check_fetch(&self, offset: i64, data: &wire::PartitionData) -> Result<(), String> {
        if data.error_code == ErrorCode::OffsetOutOfRange && self.readable().contains(&offset) {
            return Err(format!("offset {offset} is out of range"));
        }
        let mut next = offset;
        for (header, bytes) in batch::complete_batches(data.records.clone().unwrap_or_default()) {
            if self.log.batch_at(next).is_some_and(|committed| committed.bytes != bytes) {
                return Err(format!("offset {next} is read as {header:?}, which is not what was committed"));
            }
            next = header.next_offset().0;
        }
        let end = if self.is_read_committed { data.last_stable_offset } else { data.high_watermark };
        if next > offset.max(end) {
            return Err(format!("a fetch at {offset} reads to {next}, beyond {end}"));
        }
        if !self.is_read_committed {
            return Ok(());
        }
        let (visible, _) = committed_records(data, offset);
        for batch in self.log.batches_within(offset..next) {
            let (last, is_visible) = (batch.header.last_offset().0, self.log.is_visible(batch));
            if is_visible.is_some_and(|is_visible| is_visible != visible.contains_key(&last)) {
                let aborted = &data.aborted_transactions;
                return Err(format!(
                    "offset {last} is visible: {is_visible:?}, but not so for a fetch at {offset} with {aborted:?}"
                ));
            }
        }
        Ok(())
    }

    pub(super) fn check_list_offset(
        &self,
        timestamp: i64,
        response: &wire::ListOffsetsPartitionResponse,
    ) -> Result<(), String> {
        let (before, after) = (&self.before, &self.after);
        let is_between = |one: i64, other: i64| (one.min(other)..=one.max(other)).contains(&response.offset);
        // The tiered offsets do not exist without uploaded records, and the end offset of a backup can also
        // decrease.
        let has_uploaded_records = |pointer: &ManifestPointer| {
            pointer.is_tiered() && pointer.has_records() && pointer.end.0 > after.start
        };
        let is_uploaded = has_uploaded_records(&before.pointer) && has_uploaded_records(&after.pointer);
        let is_store_empty = before.pointer == after.pointer && !after.pointer.has_records();
        let is_correct = match timestamp {
            EARLIEST => is_between(before.start, after.start),
            EARLIEST_LOCAL => is_between(before.local_start, after.local_start),
            LATEST_TIERED if is_store_empty => response.offset == -1,
            LATEST_TIERED => !is_uploaded || is_between(before.pointer.end.0 - 1, after.pointer.end.0 - 1),
            EARLIEST_PENDING => !is_uploaded || is_between(before.pointer.end.0, after.pointer.end.0),
            MAX_TIMESTAMP => self.has_max_timestamp(response),
            _ => self.is_first_at_or_after(timestamp, response),
        };
        let epoch = self.log.batch_at(response.offset).map(|batch| batch.header.leader_epoch.0);
        let has_right_epoch =
            !self.readable().contains(&response.offset) || epoch == Some(response.leader_epoch);
        if is_correct && has_right_epoch {
            return Ok(());
        }
        Err(format!("the offset of timestamp {timestamp} is {response:?}; its batch has epoch {epoch:?}"))
    }

    /// Returns whether `response` identifies the first readable record whose timestamp is at least `time`. A
    /// response without a record passes if no readable record has such a timestamp.
    fn is_first_at_or_after(&self, time: i64, response: &wire::ListOffsetsPartitionResponse) -> bool {
        let readable = self.readable();
        let skipped =
            if response.offset < 0 { readable } else { readable.start..response.offset.min(readable.end) };
        let candidates = self
            .log
            .batches_within(skipped.clone())
            .iter()
            .filter(|batch| batch.header.max_timestamp.0 >= time);
        let mut records = candidates.flat_map(|batch| crate::whole::store::committed::records_of(batch));
        if records.any(|record| skipped.contains(&record.offset.0) && record.timestamp.0 >= time) {
            return false;
        }
        let found = self.log.records(response.offset..response.offset + 1).next();
        let has_matching_timestamp = found.is_none_or(|record| record.timestamp.0 == response.timestamp);
        let is_in_log = response.offset >= self.before.start.min(self.after.start);
        response.offset < 0 || (has_matching_timestamp && is_in_log && response.timestamp >= time)
    }

    /// Returns whether the response identifies the record with the largest timestamp. A response without a
    /// record also passes, because a leader returns none while that record is uncommitted.
    fn has_max_timestamp(&self, response: &wire::ListOffsetsPartitionResponse) -> bool {
        let is_later = |record: batch::Record| record.timestamp.0 > response.timestamp;
        response.offset < 0
            || (self.is_first_at_or_after(response.timestamp, response)
                && !self.log.records(self.readable()).any(is_later))
    }

    /// Checks an OffsetForLeaderEpoch response for `leader_epoch`, the epoch of the batch at `offset`. The
    /// response must return that epoch, and as its end the first offset of the next epoch in the committed log.
    /// If no later epoch is readable, any end at or beyond the readable end passes. Accepts any response if
    /// `offset` was not readable throughout the request.
    pub(super) fn check_epoch_end(
        &self,
        offset: i64,
        leader_epoch: i32,
        response: &wire::EpochEndOffset,
    ) -> Result<(), String> {
        let readable = self.readable();
        if !readable.contains(&offset) {
            return Ok(());
        }
        let later_batches = self.log.batches_within(offset..readable.end);
        let next = later_batches.iter().find(|batch| batch.header.leader_epoch.0 > leader_epoch);
        let is_correct = match next {
            Some(next) => response.end_offset == next.header.base_offset.0,
            None => response.end_offset >= readable.end,
        };
        if is_correct && response.leader_epoch == leader_epoch {
            return Ok(());
        }
        let next = next.map(|batch| batch.header.base_offset);
        Err(format!(
            "epoch {leader_epoch} has offset {offset}, the next epoch starts at {next:?}, but a reader received {response:?}"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use highwater_core::ids::Offset;
    use highwater_core::tier::PointerKind;

    /// A replica's log start offset follows the pointer only as far as its high watermark has advanced.
    #[test]
    fn an_emptied_store_has_no_last_tiered_offset_even_if_the_log_start_lags() {
        let pointer = ManifestPointer::empty(3, PointerKind::Tiered, Offset(10));
        let bounds = ReplicaBounds { start: 0, local_start: 0, end: 0, pointer };
        let log = CommittedLog::default();
        let model = LogModel { log: &log, before: bounds, after: bounds, is_read_committed: false };
        let accepts = |offset| {
            let response = wire::ListOffsetsPartitionResponse { offset, ..Default::default() };
            model.check_list_offset(LATEST_TIERED, &response).is_ok()
        };
        assert_eq!([-1, 9].map(accepts), [true, false]);
    }
}
