//! What a batch is to a transaction: records, or the marker that ends it (KIP-98).
//!
//! The header says only that a batch is a control batch. Whether it commits or aborts stands in the key of its record:
//! a version and a type, two big-endian `i16`. Its value has a version and the epoch of the coordinator.

use super::{BatchHeader, Builder, Codec, ValidBatch, records};
use crate::ids::{LeaderEpoch, ProducerEpoch, ProducerId, Sequence};
use crate::time::Timestamp;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Kafka's type numbers (`ControlRecordType`).
const ABORT: i16 = 0;
const COMMIT: i16 = 1;

/// How a transaction ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Marker {
    /// Its records do not count.
    Abort,
    /// Its records count.
    Commit,
}

impl Marker {
    /// The control batch that ends a producer's transaction.
    pub fn batch(
        self,
        (id, epoch): (ProducerId, ProducerEpoch),
        transaction_number: TransactionNumber,
        now: Timestamp,
    ) -> ValidBatch {
        let [high, low] = if self == Self::Commit { COMMIT } else { ABORT }.to_be_bytes();
        let mut value = [0; 6];
        value[2..].copy_from_slice(&transaction_number.coordinator_epoch.0.to_be_bytes());
        let mut builder = Builder::new(Codec::None)
            .idempotent(id, epoch, transaction_number.number)
            .transactional()
            .control();
        builder.push(now, Some(&[0, 0, high, low]), Some(&value), &[]);
        builder.build()
    }
}

/// Orders what coordinators say about the transactions of one producer id.
///
/// Older clients keep their epoch from one transaction to the next, so the epoch cannot tell a late marker from a new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransactionNumber {
    /// The leader epoch of the coordinator's partition.
    pub coordinator_epoch: LeaderEpoch,
    /// The number of the transaction. A marker has it in the place of the sequence, which clients do not read there.
    pub number: Sequence,
}

impl TransactionNumber {
    /// The number in a marker of an operator, who ends whatever is open.
    pub const UNNUMBERED: Sequence = Sequence(-1);

    /// Whether this is of a later coordinator, or of a later transaction. Numbers wrap as sequences do.
    pub fn follows(self, earlier: Self) -> bool {
        if self.coordinator_epoch != earlier.coordinator_epoch {
            return self.coordinator_epoch > earlier.coordinator_epoch;
        }
        let distance = self.number.0.wrapping_sub(earlier.number.0) & i32::MAX;
        [self.number, earlier.number].contains(&Self::UNNUMBERED) || (1..i32::MAX / 2).contains(&distance)
    }
}

/// What a batch holds. Its header names the producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Content {
    /// Records for consumers.
    Records,
    /// The end of its producer's transaction, with the epoch of the coordinator that says so.
    Marker(Marker, LeaderEpoch),
    /// A control batch without a readable marker: one of the quorum, or one that compaction has emptied.
    OtherControl,
}

impl Content {
    /// The content of a whole batch with this header. Only a control batch is read.
    pub fn of(header: &BatchHeader, batch: &Bytes) -> Self {
        match header.attributes.is_control() {
            true => marker(batch).unwrap_or(Self::OtherControl),
            false => Self::Records,
        }
    }
}

/// Later versions of the key keep the type in its place, so the version does not matter.
fn marker(batch: &Bytes) -> Option<Content> {
    let record = records(batch).ok()?.next()?.ok()?;
    let [_, _, high, low] = *record.key?.first_chunk()?;
    let epoch = record.value.and_then(|value| value.get(2..)?.first_chunk().copied());
    let epoch = epoch.map_or(LeaderEpoch::NONE, |bytes| LeaderEpoch(i32::from_be_bytes(bytes)));
    match i16::from_be_bytes([high, low]) {
        ABORT => Some(Content::Marker(Marker::Abort, epoch)),
        COMMIT => Some(Content::Marker(Marker::Commit, epoch)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::Offset;
    use crate::{replicated, stamp};

    #[test]
    fn serials_are_ordered_by_coordinator_and_then_across_the_wrap() {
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
                later.follows(earlier) && !earlier.follows(later) && !later.follows(later),
                "{earlier:?} {later:?}"
            );
        }
    }

    #[test]
    fn leader_and_follower_read_the_marker_from_the_key() {
        let control = || Builder::new(Codec::None).control();
        for (mut builder, key, content) in [
            (control(), &[0, 0, 0, 0][..], Content::Marker(Marker::Abort, LeaderEpoch(0))),
            (control(), &[0, 0, 0, 1], Content::Marker(Marker::Commit, LeaderEpoch(0))),
            (control(), &[0, 1, 0, 1, 9], Content::Marker(Marker::Commit, LeaderEpoch(0))),
            (control(), &[0, 0, 0, 2], Content::OtherControl),
            (control(), &[0, 0, 0], Content::OtherControl),
            (Builder::new(Codec::None), &[0, 0, 0, 1], Content::Records),
        ] {
            builder.push(Timestamp(1), Some(key), Some(&[0; 6]), &[]);
            let led = stamp(&builder.build(), Offset(5), LeaderEpoch(1), None);
            let followed = replicated(&[led.head(), led.rest()].concat().into()).unwrap();
            assert_eq!((led.content, followed[0].content), (content, content), "{key:?}");
        }
    }
}
