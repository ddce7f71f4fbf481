//! Detects whether a copied log has diverged from the source's log, and finds the first diverging offset.
//!
//! Copied batches carry the target's leader epochs, so the logs are compared by their batches instead of their
//! epochs. Two logs of one partition that have the same batch at an offset are assumed to be equal up to that
//! offset. Comparing the last batch therefore detects a divergence, and a binary search finds its first offset.

use highwater_core::batch::BatchHeader;
use highwater_core::ids::Offset;

/// One step of a log comparison: a target batch that waits to be compared with the source's batch at the same
/// offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Probe {
    /// The header of the target's batch to compare.
    pub(super) ours: BatchHeader,
    /// The lower bound of the search: before this offset, the logs match or cannot be compared.
    pub(super) agreed: Offset,
    /// The upper bound of the search: from this offset on, the logs differ. `None` while the target's last
    /// batch is being compared.
    pub(super) differs: Option<Offset>,
}

/// The result of one step in comparing a copied log with the source's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The source's log contains all copied batches.
    Agrees,
    /// The logs differ, starting at this offset.
    Diverged(Offset),
    /// The comparison needs another batch from the source.
    Ask(Probe),
}

/// Continues the binary search for the first diverging offset, which lies between `matches_before` and
/// `differs_from`.
pub(super) fn bisect(
    agreed: Offset,
    mut differs: Offset,
    source_end: Offset,
    batch_from: &dyn Fn(Offset) -> Option<BatchHeader>,
) -> Verdict {
    while agreed < differs {
        let middle = agreed.plus((differs.0 - agreed.0) / 2);
        match batch_from(middle).filter(|ours| ours.base_offset < differs) {
            None => differs = middle,
            Some(ours) if ours.next_offset() > source_end => differs = ours.base_offset,
            Some(ours) => return Verdict::Ask(Probe { ours, agreed, differs: Some(differs) }),
        }
    }
    Verdict::Diverged(differs)
}

impl Probe {
    /// Continues the comparison once the source's batch has arrived. `is_same` indicates whether that batch
    /// matches the probed target batch.
    pub(super) fn answered(
        self,
        is_same: bool,
        source_end: Offset,
        batch_from: &dyn Fn(Offset) -> Option<BatchHeader>,
    ) -> Verdict {
        match (is_same, self.differs) {
            (true, None) => Verdict::Agrees,
            (true, Some(differs)) => bisect(self.ours.next_offset(), differs, source_end, batch_from),
            (false, _) => bisect(self.agreed, self.ours.base_offset, source_end, batch_from),
        }
    }
}

/// Whether the source has, or had before compaction, the batch `target_batch`. `source_batch` is the source's
/// first batch at or after the same offset.
pub(super) fn is_same(ours: &BatchHeader, theirs: &BatchHeader, is_compacted: bool) -> bool {
    if is_compacted && theirs.base_offset >= ours.next_offset() {
        // The source's cleaner has removed the batch, so nothing is left to compare.
        return true;
    }
    // Compaction preserves these header fields, whichever records it removes.
    let identity = |it: &BatchHeader| {
        (
            it.base_offset,
            it.last_offset_delta,
            it.producer_id,
            it.producer_epoch,
            it.base_sequence,
            it.attributes.is_control(),
        )
    };
    let was_cleaned = is_compacted && (is_cleaned(ours) || is_cleaned(theirs));
    identity(ours) == identity(theirs) && (ours.crc == theirs.crc || was_cleaned)
}

/// Whether a log cleaner has rewritten the batch.
fn is_cleaned(batch: &BatchHeader) -> bool {
    lacks_records(batch) || batch.attributes.has_delete_horizon()
}

/// Whether a log cleaner has removed records from the batch.
pub(super) const fn lacks_records(batch: &BatchHeader) -> bool {
    batch.record_count <= batch.last_offset_delta
}
