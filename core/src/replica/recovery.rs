//! Rebuilds a replica's log end offset, epoch index and producer state from the batch headers in its log.

use super::durable_end::DurableBatchEnds;
use super::epochs::LeaderEpochIndex;
use super::producers::Producers;
use crate::batch::{BatchContent, BatchHeader};
use crate::ids::Offset;
use crate::planted;
use crate::time::Timestamp;

/// The error for a batch whose offsets or leader epoch are invalid at its position in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("batch at offset {base_offset}: {fault}")]
pub struct CorruptLog {
    /// The base offset of the invalid batch.
    pub base_offset: Offset,
    /// A description of how the batch's offsets or leader epoch are inconsistent with the log.
    pub fault: &'static str,
}

/// The offsets, epoch index and producer state recovered from a log, from which a replica is created.
#[derive(Clone, Debug, Default)]
pub struct RecoveredLog {
    /// The log start offset: the first retained offset.
    pub log_start: Offset,
    /// The log end offset: the offset after the last batch.
    pub log_end: Offset,
    /// The offset up to which the log is known to be flushed.
    pub flushed: Offset,
    /// The last checkpointed high watermark. It may be outdated, so it is only a lower bound.
    pub high_watermark: Offset,
    /// The leader epoch index of the entire log.
    pub epochs: LeaderEpochIndex,
    /// The producer state as of the log end.
    pub producers: Producers,
    /// The timestamp of the last batch of a compacted log. `None` for an empty log or another cleanup policy.
    pub tail_timestamp: Option<Timestamp>,
    /// The last durable batches. A killed process may have left them in the page cache.
    pub durable_batches: DurableBatchEnds,
}

/// Rebuilds a replica's state from the batches of its log, which the caller passes in order.
///
/// The epoch index needs every batch after its checkpoint, and the producer state needs every batch after its
/// snapshot. Passing earlier batches as well is harmless.
#[derive(Clone, Debug, Default)]
pub struct ReplicaRecovery {
    log_start: Offset,
    log_end: Offset,
    epochs: LeaderEpochIndex,
    producers: Producers,
    producers_end: Offset,
    durable_batches: DurableBatchEnds,
}

impl ReplicaRecovery {
    /// Starts a recovery at the log start offset, without a checkpoint.
    pub fn from_log_start(log_start: Offset) -> Self {
        Self { log_start, log_end: log_start, producers_end: log_start, ..Self::default() }
    }

    /// Starts a recovery from a checkpoint, whose epoch index covers the log before `checkpoint_end`.
    ///
    /// `producers` is the producer state and the offset up to which it is valid. If that offset is below
    /// `checkpoint_end`, the caller must also pass the batches in between.
    pub fn from_checkpoint(
        log_start: Offset,
        checkpoint_end: Offset,
        epochs: LeaderEpochIndex,
        producers: (Producers, Offset),
    ) -> Self {
        let (producers, producers_end) = producers;
        let log_end = checkpoint_end.max(log_start);
        Self { log_start, log_end, epochs, producers, producers_end, ..Self::default() }
    }

    /// Adds the ends of the durable batches that the checkpoint covers.
    #[must_use]
    pub fn with_durable_batches(self, durable_batches: DurableBatchEnds) -> Self {
        Self { durable_batches, ..self }
    }

    /// Applies the next batch of the log. Fails if its offsets or leader epoch are inconsistent with the
    /// preceding batches.
    pub fn observe(&mut self, batch: &BatchHeader, content: BatchContent) -> Result<(), CorruptLog> {
        let corrupt = |fault| Err(CorruptLog { base_offset: batch.base_offset, fault });
        if batch.last_offset_delta < 0 {
            return corrupt("its last offset lies before its first");
        }
        // Records may have been deleted up to the middle of the first batch (KIP-107).
        let straddles_log_start = batch.base_offset < self.log_start && self.log_end == self.log_start;
        let straddles_log_start = planted!(LogStartInsideBatch, false, straddles_log_start);
        if batch.base_offset >= self.log_end || straddles_log_start {
            self.log_end = self.log_end.max(batch.next_offset());
        } else if batch.next_offset() > self.log_end {
            return corrupt("it overlaps the batch before");
        }
        // The checkpointed epoch index may already cover this batch, which is not an inconsistency.
        let is_indexed = self.epochs.epoch_of(batch.base_offset) == Some(batch.leader_epoch);
        if !is_indexed && !self.epochs.assign(batch.leader_epoch, batch.base_offset.max(self.log_start)) {
            return corrupt("its leader epoch is older than that of the batch before");
        }
        if batch.next_offset() > self.producers_end {
            self.producers.observe(batch, content);
            self.producers_end = batch.next_offset();
        }
        self.durable_batches.observe(batch);
        Ok(())
    }

    /// Returns the first offset of the oldest transaction that is open after the batches observed so far.
    pub fn first_open_offset(&self) -> Option<Offset> {
        self.producers.first_unstable_offset()
    }

    /// Applies a range of lost offsets that follows the batches observed so far. The range may have contained the
    /// marker of any open transaction, so their batches become undecided. `earlier_batches` must yield the log's
    /// batches from [`Self::first_open_offset`] up to the loss.
    ///
    /// # Errors
    /// Returns the first error of `earlier_batches`.
    pub fn observe_loss<E>(
        &mut self,
        earlier_batches: impl Iterator<Item = Result<BatchHeader, E>>,
    ) -> Result<(), E> {
        for batch in earlier_batches {
            self.producers.mark_undecided_if_open(&batch?);
        }
        self.producers.abandon_open_transactions();
        Ok(())
    }

    /// Returns the log end offset according to the checkpoint and the batches observed so far.
    pub const fn log_end(&self) -> Offset {
        self.log_end
    }

    /// Completes the recovery and returns the state from which a replica starts. `flushed` is the offset up to
    /// which the log is known to be durable, and `high_watermark` is the checkpointed value.
    pub fn finish(self, flushed: Offset, high_watermark: Offset) -> RecoveredLog {
        let Self { log_start, log_end, mut epochs, mut producers, durable_batches, .. } = self;
        producers.aborted_mut().truncate_start(log_start);
        epochs.truncate_start(log_start);
        RecoveredLog {
            log_start,
            log_end,
            flushed: flushed.min(log_end),
            high_watermark,
            epochs,
            producers,
            tail_timestamp: None,
            durable_batches,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::{BatchBuilder, Codec};
    use crate::ids::{LeaderEpoch, ProducerEpoch, ProducerId, Sequence};
    use crate::time::Timestamp;

    fn batch(base_offset: i64, sequence: i32, records: i32) -> BatchHeader {
        let mut builder =
            BatchBuilder::new(Codec::None).idempotent(ProducerId(7), ProducerEpoch(0), Sequence(sequence));
        (0..records).for_each(|_| builder.push(Timestamp(1), None, Some(b"value"), &[]));
        let header = *builder.build().header();
        BatchHeader { base_offset: Offset(base_offset), leader_epoch: LeaderEpoch(1), ..header }
    }

    #[test]
    fn log_that_starts_inside_a_batch_is_valid() {
        let mut recovery = ReplicaRecovery::from_log_start(Offset(2));
        recovery.observe(&batch(0, 0, 5), BatchContent::Records).unwrap();
        recovery.observe(&batch(5, 5, 1), BatchContent::Records).unwrap();
        let recovered = recovery.finish(Offset(0), Offset(2));
        assert_eq!((recovered.log_start, recovered.log_end), (Offset(2), Offset(6)));
        let (_, producer) = recovered.producers.iter().next().expect("the producer is known");
        assert_eq!(producer.batches.len(), 2, "the partly deleted batch may also be retried");
    }

    #[test]
    fn overlapping_batch_is_reported_as_corruption() {
        let mut recovery = ReplicaRecovery::from_log_start(Offset(0));
        recovery.observe(&batch(0, 0, 5), BatchContent::Records).unwrap();
        assert!(recovery.observe(&batch(3, 5, 5), BatchContent::Records).is_err());
    }
}
