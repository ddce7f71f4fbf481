//! Detects a follower whose compacted log is too old to be continued.
//!
//! Compaction removes tombstones and transaction markers only while all replicas are in sync, and so have them.
//! A data directory that is rolled back loses them again. If its replica then fetched only the rest of the log,
//! it would retain deleted keys for ever. A rollback leaves no trace, so the follower discards its log whenever
//! the leader may have removed a tombstone that the follower lacks.

use super::Replica;
use crate::batch::StampedBatch;
use crate::ids::Offset;
use crate::time::Timestamp;

impl Replica {
    /// Whether compaction has removed committed records from the fetched `batches` that may be older than
    /// `delete.retention.ms`. Always `false` once this process has caught up or has reset the log.
    ///
    /// A replica that lacks committed records is not complete, so no acknowledged record depends on its log.
    pub(super) fn may_miss_tombstones(
        &self,
        now: Timestamp,
        batches: &[StampedBatch],
        leader_high_watermark: Offset,
    ) -> bool {
        let Some(retention_ms) = self.settings.tombstone_retention_ms else { return false };
        let Some(mut preceding_timestamp) = self.recovered_tail_timestamp else { return false };
        let mut next = self.log.end;
        for StampedBatch { header, .. } in batches {
            let is_compacted = header.next_offset().0 - next.0 > i64::from(header.record_count);
            let is_expired = now.0.saturating_sub(preceding_timestamp.0) >= retention_ms;
            if is_compacted && is_expired && next < leader_high_watermark {
                return true;
            }
            next = header.next_offset();
            preceding_timestamp = preceding_timestamp.max(header.max_timestamp);
        }
        false
    }

    /// Updates `recovered_tail_timestamp` before the follower appends the fetched `batches`.
    pub(super) fn track_recovered_tail(&mut self, batches: &[StampedBatch], leader_high_watermark: Offset) {
        let Some(timestamp) = self.recovered_tail_timestamp else { return };
        // A new leader's high watermark may lag, so it alone does not show that nothing is left to fetch.
        let is_caught_up = batches.is_empty() && self.log.end >= leader_high_watermark;
        let newest = batches.iter().map(|batch| batch.header.max_timestamp).fold(timestamp, Ord::max);
        self.recovered_tail_timestamp = (!is_caught_up).then_some(newest);
    }
}
