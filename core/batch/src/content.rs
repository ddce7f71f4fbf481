//! Classifies a batch as data records or as the marker that ends a transaction (KIP-98), and builds such
//! markers.
//!
//! The batch header shows only that a batch is a control batch. The key of its record distinguishes commit from
//! abort: it holds a version and a type, as two big-endian `i16`. The record's value holds a version and the
//! coordinator epoch.

use super::{BatchBuilder, BatchHeader, Codec, ValidBatch, records};
use crate::ids::{LeaderEpoch, ProducerEpoch, ProducerId, Sequence};
use crate::time::Timestamp;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The control record type of an abort marker, as in Kafka's `ControlRecordType`.
const ABORT: i16 = 0;
const COMMIT: i16 = 1;

/// The type of the marker that ends a transaction: abort or commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransactionMarker {
    /// The transaction was aborted, so `read_committed` consumers skip its records.
    Abort,
    /// The transaction was committed, so `read_committed` consumers receive its records.
    Commit,
}

impl TransactionMarker {
    /// Builds the control batch that commits or aborts a producer's transaction, according to `self`.
    /// `transaction_number` identifies the transaction among those of the producer `id`. Its coordinator epoch
    /// is stored in the record's value, and its `number` in the batch's base sequence.
    pub fn batch(
        self,
        (id, epoch): (ProducerId, ProducerEpoch),
        transaction_number: TransactionNumber,
        now: Timestamp,
    ) -> ValidBatch {
        let [high, low] = if self == Self::Commit { COMMIT } else { ABORT }.to_be_bytes();
        let mut value = [0; 6];
        value[2..].copy_from_slice(&transaction_number.coordinator_epoch.0.to_be_bytes());
        let mut builder = BatchBuilder::new(Codec::None)
            .idempotent(id, epoch, transaction_number.number)
            .transactional()
            .control();
        builder.push(now, Some(&[0, 0, high, low]), Some(&value), &[]);
        builder.build()
    }
}

/// The coordinator epoch and serial number of a transaction, which order the transactions of one producer id. A
/// partition compares them with its last commit or abort marker to detect a stale or duplicate message from a
/// coordinator.
///
/// The producer epoch cannot distinguish a delayed marker from a current one, because older clients reuse it
/// across transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransactionNumber {
    /// The epoch of the transaction coordinator, which is the leader epoch of its partition of the transaction
    /// state topic.
    pub coordinator_epoch: LeaderEpoch,
    /// The serial number of the transaction among those of its producer id, or [`Self::UNNUMBERED`]. A commit
    /// or abort marker stores it in the batch's base sequence field, which clients ignore in control batches.
    pub number: Sequence,
}

impl TransactionNumber {
    /// The placeholder (−1) for a transaction's serial number in a marker that ends whichever transaction the
    /// producer has open, such as an operator's abort.
    pub const UNNUMBERED: Sequence = Sequence(-1);

    /// Returns whether the transaction `self` has a later coordinator epoch than `earlier`, or the same epoch
    /// and a later serial number. Serial numbers wrap like producer sequence numbers. Within one epoch, the
    /// result is true if either number is [`Self::UNNUMBERED`].
    pub fn is_after(self, earlier: Self) -> bool {
        if self.coordinator_epoch != earlier.coordinator_epoch {
            return self.coordinator_epoch > earlier.coordinator_epoch;
        }
        let distance = self.number.0.wrapping_sub(earlier.number.0) & i32::MAX;
        [self.number, earlier.number].contains(&Self::UNNUMBERED) || (1..i32::MAX / 2).contains(&distance)
    }
}

/// The kind of content in a batch: data records, a transaction marker or another control record. The batch
/// header identifies the producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BatchContent {
    /// Data records, which consumers receive.
    Records,
    /// A marker that ends the producer's transaction, with the epoch of the coordinator that wrote the marker.
    Marker(TransactionMarker, LeaderEpoch),
    /// A control batch without a readable transaction marker: a control batch of the metadata quorum, or a
    /// marker batch that compaction has emptied.
    OtherControl,
}

impl BatchContent {
    /// Classifies the complete batch `batch`, whose parsed header is `header`. Reads a record only from a
    /// control batch.
    pub fn from_batch(header: &BatchHeader, batch: &Bytes) -> Self {
        match header.attributes.is_control() {
            true => parse_marker(batch).unwrap_or(Self::OtherControl),
            false => Self::Records,
        }
    }
}

/// Parses the transaction marker in a control batch, or returns `None` if there is none. Ignores the key's
/// version, because later versions keep the type at the same position.
fn parse_marker(batch: &Bytes) -> Option<BatchContent> {
    let record = records(batch).ok()?.next()?.ok()?;
    let [_, _, high, low] = *record.key?.first_chunk()?;
    let epoch = record.value.and_then(|value| value.get(2..)?.first_chunk().copied());
    let epoch = epoch.map_or(LeaderEpoch::NONE, |bytes| LeaderEpoch(i32::from_be_bytes(bytes)));
    match i16::from_be_bytes([high, low]) {
        ABORT => Some(BatchContent::Marker(TransactionMarker::Abort, epoch)),
        COMMIT => Some(BatchContent::Marker(TransactionMarker::Commit, epoch)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::Offset;
    use crate::{parse_replicated_batches, stamp};

    #[test]
    fn transaction_numbers_order_by_coordinator_epoch_then_by_wrapping_number() {
        let transaction_number = |epoch, number| TransactionNumber {
            coordinator_epoch: LeaderEpoch(epoch),
            number: Sequence(number),
        };
        for (earlier, later) in [
            (transaction_number(1, 4), transaction_number(1, 5)),
            (transaction_number(1, 9), transaction_number(2, 3)),
            (transaction_number(1, i32::MAX), transaction_number(1, 0)),
        ] {
            assert!(
                later.is_after(earlier) && !earlier.is_after(later) && !later.is_after(later),
                "{earlier:?} {later:?}"
            );
        }
    }

    #[test]
    fn leader_and_follower_read_the_marker_from_the_key() {
        let control = || BatchBuilder::new(Codec::None).control();
        for (mut builder, key, content) in [
            (control(), &[0, 0, 0, 0][..], BatchContent::Marker(TransactionMarker::Abort, LeaderEpoch(0))),
            (control(), &[0, 0, 0, 1], BatchContent::Marker(TransactionMarker::Commit, LeaderEpoch(0))),
            (control(), &[0, 1, 0, 1, 9], BatchContent::Marker(TransactionMarker::Commit, LeaderEpoch(0))),
            (control(), &[0, 0, 0, 2], BatchContent::OtherControl),
            (control(), &[0, 0, 0], BatchContent::OtherControl),
            (BatchBuilder::new(Codec::None), &[0, 0, 0, 1], BatchContent::Records),
        ] {
            builder.push(Timestamp(1), Some(key), Some(&[0; 6]), &[]);
            let at_leader = stamp(&builder.build(), Offset(5), LeaderEpoch(1), None);
            let at_follower =
                parse_replicated_batches(&[at_leader.head(), at_leader.rest()].concat().into()).unwrap();
            assert_eq!((at_leader.content, at_follower[0].content), (content, content), "{key:?}");
        }
    }
}
