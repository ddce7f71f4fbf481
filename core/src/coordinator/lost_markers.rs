//! Replaces the transaction markers that a coordinator cannot load, because they are among lost records.
//!
//! Without its marker, a transaction's offsets would stay pending, and take the outcome of their producer's next
//! transaction. The replica's producer state still knows the real outcome. If it does not, the replica marks the
//! transaction's batches as unreadable, so they are never loaded.

use super::{CoordinatorLogEntry, ProducerIdAndEpoch};
use crate::batch::{BatchHeader, TransactionMarker};
use crate::ids::ProducerId;
use crate::replica::{AbortedBatches, Producers};
use crate::sorted::SortedMap;

/// The transactions of which a load has read records, but no marker yet. Maps each producer to the first such batch.
#[derive(Debug, Default)]
pub struct LoadingTransactions(SortedMap<ProducerId, BatchHeader>);

impl LoadingTransactions {
    /// Records the next batch that the load has read.
    pub fn observe(&mut self, batch: &BatchHeader) {
        if batch.attributes.is_control() {
            self.0.remove(&batch.producer_id);
        } else if batch.attributes.is_transactional() {
            self.0.entry(batch.producer_id).or_insert(*batch);
        }
    }

    /// Returns a marker for each of the transactions that has ended according to `producers`, the state at the log's
    /// end. The caller replays them in place of a range of lost records. The real marker may follow that range, which
    /// is harmless, because it has the same outcome.
    pub fn take_markers(&mut self, producers: &Producers) -> Vec<CoordinatorLogEntry> {
        let mut markers = Vec::new();
        self.0.retain(|id, batch| {
            let is_open = producers.is_in_open_transaction(batch);
            if !is_open {
                let aborted = producers.aborted().overlapping(batch.base_offset, batch.next_offset());
                let outcome = if AbortedBatches::from_transactions(&aborted).contains(batch) {
                    TransactionMarker::Abort
                } else {
                    TransactionMarker::Commit
                };
                let producer = ProducerIdAndEpoch { id: *id, epoch: batch.producer_epoch };
                markers.push(CoordinatorLogEntry::Marker(outcome, producer));
            }
            is_open
        });
        markers
    }
}
