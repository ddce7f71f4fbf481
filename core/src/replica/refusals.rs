//! Remembers the batches of idempotent producers that a leader has refused with `NOT_ENOUGH_REPLICAS`.
//!
//! The producer retries such a batch, but its later batches may already be in flight. They get the same error.
//! `OUT_OF_ORDER_SEQUENCE_NUMBER` would make librdkafka start a new epoch, in which it sends the pending batches of
//! other partitions again. If the log does not know the producer yet, a later batch would even be appended first.

use super::producers::RETAINED_BATCHES_MAX;
use crate::batch::BatchHeader;
use crate::ids::{ProducerEpoch, ProducerId, Sequence};
use crate::sorted::SortedMap;

/// The maximum number of producers whose refused batch a partition remembers.
const PRODUCERS_MAX: usize = 1000;

#[derive(Debug)]
struct Refusal {
    /// The lowest base sequence of the producer's refused batches.
    first: Sequence,
    /// How many more batches can have been in flight. A producer that sends more has given the refused one up.
    repeats_left: usize,
}

/// See the [module](self).
#[derive(Debug, Default)]
pub(super) struct RefusedBatches(SortedMap<(ProducerId, ProducerEpoch), Refusal>);

impl RefusedBatches {
    pub(super) fn record(&mut self, batch: &BatchHeader) {
        if !batch.has_producer_id() || batch.attributes.is_control() || batch.base_sequence < Sequence(0) {
            return;
        }
        if self.0.len() >= PRODUCERS_MAX {
            self.0.pop_first();
        }
        let producer = (batch.producer_id, batch.producer_epoch);
        let first =
            self.0.get(&producer).map_or(batch.base_sequence, |known| known.first.min(batch.base_sequence));
        self.0.insert(producer, Refusal { first, repeats_left: RETAINED_BATCHES_MAX });
    }

    /// Whether `batch`, which is not known to continue its producer's sequence, must wait for a refused batch.
    pub(super) fn should_repeat(&mut self, batch: &BatchHeader) -> bool {
        match self.0.get_mut(&(batch.producer_id, batch.producer_epoch)) {
            Some(refusal) if refusal.first < batch.base_sequence && refusal.repeats_left > 0 => {
                refusal.repeats_left -= 1;
                !batch.attributes.is_control()
            }
            _ => false,
        }
    }

    /// Forgets the refusals of the producer whose `batch` the leader appends.
    pub(super) fn forget(&mut self, batch: &BatchHeader) {
        self.0.remove(&(batch.producer_id, batch.producer_epoch));
    }
}
