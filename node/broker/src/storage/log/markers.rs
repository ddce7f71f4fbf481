//! What compaction does with transactions: aborted records go at once, a marker only long after its last record.
//!
//! Without its marker a transaction would be open for ever, or end as its producer's next one does. So a pass that meets no batch
//! of a transaction gives the marker a delete horizon, as it does a tombstone, and a pass behind that horizon drops it.

use highwater_core::batch::BatchHeader;
use highwater_core::guard;
use highwater_core::ids::{Offset, ProducerId};
use highwater_core::replica::{Aborted, AbortedBatches};
use highwater_core::sorted::SortedSet;

/// What one pass knows of the log's transactions.
#[derive(Debug, Default)]
pub(crate) struct CleanedTransactions {
    pub(super) aborted: AbortedBatches,
    drops_markers: bool,
    /// Producers of which the pass has met a batch since their last marker.
    open: SortedSet<ProducerId>,
    /// Markers without a batch, since the replica was last told.
    pub(super) emptied: SortedSet<Offset>,
}

impl CleanedTransactions {
    /// `drops_markers` only while all replicas are in sync: another one may have the records, and still need their marker.
    pub(crate) fn new(aborted: &[Aborted], drops_markers: bool) -> Self {
        Self { aborted: AbortedBatches::of(aborted), drops_markers, ..Self::default() }
    }

    /// Takes the next batch of the log. Whether it is a marker that nobody needs.
    pub(super) fn observe(&mut self, batch: &BatchHeader) -> bool {
        if !batch.attributes.is_transactional() {
            return false;
        }
        if !batch.attributes.is_control() {
            self.open.insert(batch.producer_id);
            return false;
        }
        let is_needless =
            guard!(MarkerOutlivesRecords, !self.open.remove(&batch.producer_id)) && self.drops_markers;
        self.emptied.extend(is_needless.then_some(batch.base_offset));
        is_needless
    }
}
