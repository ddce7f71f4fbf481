//! Whether the source still has what was copied, and from where on it has not.
//!
//! Our batches have our leader epochs, so the logs are compared by their batches. Two logs of one partition that have the same
//! batch at an offset are taken for equal up to there. So the last batch decides, and a bisection finds the first difference.

use highwater_core::batch::BatchHeader;
use highwater_core::ids::Offset;

/// A comparison that waits for one batch of the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Probe {
    /// Our batch.
    pub(super) ours: BatchHeader,
    /// Before it, the logs agree or cannot be compared.
    pub(super) agreed: Offset,
    /// From it on, they differ. `None` while the last batch is compared.
    pub(super) differs: Option<Offset>,
}

/// How far a comparison is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The source has all of the copy.
    Agrees,
    /// The first offset at which it has not.
    Diverged(Offset),
    /// Another batch is needed.
    Ask(Probe),
}

/// Goes on looking for the first difference, which lies between `agreed` and `differs`.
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
    /// Takes the source's first batch from our batch's offset on.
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

/// Whether `theirs`, the source's first batch from the offset of `ours` on, shows that the source has or had `ours`.
pub(super) fn is_same(ours: &BatchHeader, theirs: &BatchHeader, is_compacted: bool) -> bool {
    if is_compacted && theirs.base_offset >= ours.next_offset() {
        // The source's cleaner has removed it, and nothing is left to compare.
        return true;
    }
    // A cleaner keeps these, whichever records it removes.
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

/// Whether a cleaner has written the batch anew.
fn is_cleaned(batch: &BatchHeader) -> bool {
    lacks_records(batch) || batch.attributes.has_delete_horizon()
}

/// Whether a cleaner has removed records from the batch.
pub(super) const fn lacks_records(batch: &BatchHeader) -> bool {
    batch.record_count <= batch.last_offset_delta
}
