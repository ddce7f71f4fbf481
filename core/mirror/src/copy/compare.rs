//! Detects whether a copied log has diverged from the source's log, and finds the first diverging offset.
//!
//! Copied batches carry the target's leader epochs, so the logs are compared by their batches instead of their
//! epochs. Two logs of one partition that have the same batch at an offset are assumed to be equal up to that
//! offset. Comparing the last batch therefore detects a divergence, and a binary search finds its first offset.

use highwater_core::batch::BatchHeader;
use highwater_core::ids::Offset;
use serde::{Deserialize, Serialize};

/// One step of a log comparison: a target batch that waits to be compared with the source's batch at the same
/// offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BatchProbe {
    /// The header of the target's batch to compare.
    pub(super) target_batch: BatchHeader,
    /// The lower bound of the binary search for the first offset at which the source's and the target's logs
    /// diverge. Before this offset, the logs match or cannot be compared.
    pub(super) matches_before: Offset,
    /// The upper bound of the binary search for the first offset at which the source's and the target's logs
    /// diverge. From this offset on, the logs differ. `None` while the target's last batch is being compared,
    /// when no difference is known yet.
    pub(super) differs_from: Option<Offset>,
}

/// The result of one step in comparing a copied log with the source's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LogComparison {
    /// The target's last batch matches the source's, so the source's log is taken to contain all copied
    /// batches.
    Matches,
    /// The copied log and the source's log differ, starting at this offset.
    Diverged(Offset),
    /// The log comparison can continue only after the source's counterpart of this target batch has been
    /// fetched.
    NeedsBatch(BatchProbe),
}

/// Continues the binary search for the first offset at which the copied log differs from the source's log,
/// between `matches_before` and `differs_from`. Returns that offset, or the next batch to compare with the
/// source.
///
/// `batch_from` returns the target's first batch at or after an offset. A batch that extends beyond
/// `source_end` counts as different.
pub(super) fn bisect(
    matches_before: Offset,
    mut differs_from: Offset,
    source_end: Offset,
    batch_from: &dyn Fn(Offset) -> Option<BatchHeader>,
) -> LogComparison {
    while matches_before < differs_from {
        let middle = matches_before.plus((differs_from.0 - matches_before.0) / 2);
        match batch_from(middle).filter(|target_batch| target_batch.base_offset < differs_from) {
            None => differs_from = middle,
            Some(target_batch) if target_batch.next_offset() > source_end => {
                differs_from = target_batch.base_offset;
            }
            Some(target_batch) => {
                return LogComparison::NeedsBatch(BatchProbe {
                    target_batch,
                    matches_before,
                    differs_from: Some(differs_from),
                });
            }
        }
    }
    LogComparison::Diverged(differs_from)
}

impl BatchProbe {
    /// Continues the comparison of the copied log with the source's log once the source's batch has arrived,
    /// and returns the result or the next batch to compare. `is_same` indicates whether the source's batch
    /// matches `self.target_batch`.
    pub(super) fn advance(
        self,
        is_same: bool,
        source_end: Offset,
        batch_from: &dyn Fn(Offset) -> Option<BatchHeader>,
    ) -> LogComparison {
        assert!(
            self.differs_from.is_none_or(|bound| self.target_batch.base_offset < bound),
            "a mismatch must lower the upper bound of the search"
        );
        match (is_same, self.differs_from) {
            (true, None) => LogComparison::Matches,
            (true, Some(differs_from)) => {
                bisect(self.target_batch.next_offset(), differs_from, source_end, batch_from)
            }
            (false, _) => bisect(self.matches_before, self.target_batch.base_offset, source_end, batch_from),
        }
    }
}

/// The header fields by which a copied batch is recognized at the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BatchFingerprint {
    /// The batch's first offset.
    pub base_offset: Offset,
    /// The batch's size, including its offset and length fields.
    pub bytes: i32,
    next_offset: Offset,
    /// The producer's id, epoch and sequence.
    producer: (i64, i16, i32),
    is_control: bool,
    crc: u32,
    is_cleaned: bool,
}

impl BatchFingerprint {
    /// Returns the fingerprint of `batch`.
    pub fn of(batch: &BatchHeader) -> Self {
        Self {
            base_offset: batch.base_offset,
            bytes: batch.batch_length.saturating_add(12),
            next_offset: batch.next_offset(),
            producer: (batch.producer_id.0, batch.producer_epoch.0, batch.base_sequence.0),
            is_control: batch.attributes.is_control(),
            crc: batch.crc,
            is_cleaned: is_cleaned(batch),
        }
    }

    /// Whether the source has or had this batch, given its first batch at or after the same offset.
    pub fn matches(&self, source_batch: &BatchHeader, is_compacted: bool) -> bool {
        if is_compacted && source_batch.base_offset >= self.next_offset {
            // The source's cleaner has removed the batch, so nothing is left to compare.
            return true;
        }
        let source = Self::of(source_batch);
        // Compaction preserves these header fields, whichever records it removes.
        let identity = |it: &Self| (it.base_offset, it.next_offset, it.producer, it.is_control);
        let was_cleaned = is_compacted && (self.is_cleaned || source.is_cleaned);
        identity(self) == identity(&source) && (self.crc == source.crc || was_cleaned)
    }
}

/// Whether a log cleaner has rewritten the batch.
fn is_cleaned(batch: &BatchHeader) -> bool {
    has_removed_records(batch) || batch.attributes.has_delete_horizon()
}

/// Whether a log cleaner has removed records from the batch.
pub(super) const fn has_removed_records(batch: &BatchHeader) -> bool {
    batch.record_count <= batch.last_offset_delta
}
