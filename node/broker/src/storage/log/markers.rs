//! Compaction of transactional data: aborted records are removed immediately, but a transaction marker only
//! long after its transaction's last record.
//!
//! Without its marker, a transaction would stay open forever, or take the outcome of its producer's next
//! transaction. A pass that finds no remaining batch of a transaction therefore gives the marker a delete
//! horizon, as for a tombstone, and a pass after that horizon removes the marker.

use highwater_core::batch::BatchHeader;
use highwater_core::guard;
use highwater_core::ids::{Offset, ProducerId};
use highwater_core::replica::{AbortedBatches, AbortedTxn};
use highwater_core::sorted::SortedSet;

/// The state from which one compaction pass decides which transactional batches it may remove: those of aborted
/// transactions, and the commit or abort markers of transactions that have no batches left.
#[derive(Debug, Default)]
pub(crate) struct CleanerTransactionState {
    pub(super) aborted: AbortedBatches,
    should_drop_markers: bool,
    /// The producers for which compaction has read a transactional batch since their last commit or abort
    /// marker. Their next marker must stay in the log.
    open_producers: SortedSet<ProducerId>,
    /// The offsets of the commit or abort markers that compaction may remove, because their transactions have
    /// no batches left. The caller takes them out of this set, and makes the replica forget those transactions
    /// before the compacted segments replace the old ones.
    pub(super) removable_markers: SortedSet<Offset>,
}

impl CleanerTransactionState {
    /// Creates the transaction state for a compaction pass. `aborted` lists the transactions whose records the
    /// pass removes.
    ///
    /// `should_drop_markers` allows the pass to remove the commit or abort markers of transactions that have no
    /// batches left. Set it only while all replicas are in sync, because a lagging replica may still have the
    /// records and need their marker.
    pub(crate) fn new(aborted: &[AbortedTxn], should_drop_markers: bool) -> Self {
        Self { aborted: AbortedBatches::from_transactions(aborted), should_drop_markers, ..Self::default() }
    }

    /// Returns whether `batch` is a commit or abort marker that compaction may remove: no batch of its
    /// transaction remains, and this pass is allowed to drop markers. Call this for every batch in log order,
    /// because it also records which producers have an open transaction.
    pub(super) fn observe(&mut self, batch: &BatchHeader) -> bool {
        if !batch.attributes.is_transactional() {
            return false;
        }
        if !batch.attributes.is_control() {
            self.open_producers.insert(batch.producer_id);
            return false;
        }
        let is_obsolete = guard!(MarkerOutlivesRecords, !self.open_producers.remove(&batch.producer_id))
            && self.should_drop_markers;
        self.removable_markers.extend(is_obsolete.then_some(batch.base_offset));
        is_obsolete
    }
}
