//! Parses the batches in a Fetch response from another cluster, so that a mirror can append them to a local
//! log.

use crate::ids::{LeaderEpoch, Offset};
use crate::{BatchHeader, StampedBatch, is_crc_valid};
use bytes::Bytes;

/// The position at which a batch's length field ends. Every record format starts with an offset and a length.
const LENGTH_END: usize = 12;
/// The position of the magic byte, which is the same in every record format.
const MAGIC_POSITION: usize = 16;

/// The exclusive upper limit for the base offset of a batch that a mirror copies from another cluster. It
/// leaves headroom so that later offsets cannot overflow.
const OFFSET_MAX: i64 = i64::MAX / 2;

/// The reason why a mirror cannot copy a batch from its source cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ForeignBatchError {
    /// The batch has this record format (magic byte), which predates Kafka 0.11.
    #[error("it has record format {0}, from before Kafka 0.11")]
    OldFormat(u8),
    /// A batch from a mirror's source cluster is too large to replicate. The value is the batch's size in
    /// bytes.
    #[error("it has {0} bytes, which is too large to replicate")]
    TooLarge(usize),
    /// The batch's CRC does not match, or its header is invalid.
    #[error("it is damaged")]
    Damaged,
}

/// The complete, valid batches at the start of a partition's records in a Fetch response from a mirror's
/// source.
#[derive(Debug)]
pub struct ForeignBatches {
    /// The batches from the mirror's source cluster, with their leader epoch replaced by that of the local
    /// partition. They share the Fetch response's memory.
    pub batches: Vec<StampedBatch>,
    /// The leader epoch that the last parsed batch had in the mirror's source cluster, before the local epoch
    /// replaced it. `LeaderEpoch::NONE` if no batch was parsed.
    pub last_epoch: LeaderEpoch,
    /// The reason why parsing stopped at a batch that the mirror cannot copy, or `None` if there is no such
    /// batch. A truncated last batch is not an error, because the next fetch returns it.
    pub error: Option<ForeignBatchError>,
}

/// Parses the batches that a mirror fetched from another cluster, and checks their headers and CRCs. Replaces
/// each batch's leader epoch, which the CRC does not cover, with the local partition's `leader_epoch`. Stops at
/// the first batch that is truncated, invalid or larger than `batch_bytes_max`, and returns the batches before
/// it.
pub fn parse_foreign_batches(
    bytes: &Bytes,
    leader_epoch: LeaderEpoch,
    batch_bytes_max: usize,
) -> ForeignBatches {
    let mut parsed = ForeignBatches { batches: Vec::new(), last_epoch: LeaderEpoch::NONE, error: None };
    let mut rest = bytes.clone();
    loop {
        match parse_complete_batch(&rest, batch_bytes_max) {
            Ok(Some(header)) => {
                parsed.last_epoch = header.leader_epoch;
                let batch = rest.split_to(header.size_bytes());
                parsed.batches.push(StampedBatch::with_epoch(header, &batch, leader_epoch));
            }
            Ok(None) => return parsed,
            Err(error) => return ForeignBatches { error: Some(error), ..parsed },
        }
    }
}

/// Checks the record format, size, offsets and CRC of the first batch in `bytes`, and returns its header.
/// Returns `None` if the batch is incomplete. An old format or a size above `batch_bytes_max` is an error even
/// for an incomplete batch.
fn parse_complete_batch(
    bytes: &[u8],
    batch_bytes_max: usize,
) -> Result<Option<BatchHeader>, ForeignBatchError> {
    let Some(&[.., a, b, c, d, _, _, _, _, magic]) = bytes.get(..=MAGIC_POSITION) else { return Ok(None) };
    if magic < 2 {
        return Err(ForeignBatchError::OldFormat(magic));
    }
    let length = usize::try_from(i32::from_be_bytes([a, b, c, d])).map_err(|_| ForeignBatchError::Damaged)?;
    let size = LENGTH_END + length;
    if size > batch_bytes_max {
        return Err(ForeignBatchError::TooLarge(size));
    }
    let Some(batch) = bytes.get(..size) else { return Ok(None) };
    let header = BatchHeader::parse(batch).map_err(|_| ForeignBatchError::Damaged)?;
    let has_valid_offsets =
        (Offset::ZERO..Offset(OFFSET_MAX)).contains(&header.base_offset) && header.last_offset_delta >= 0;
    if has_valid_offsets && is_crc_valid(batch) { Ok(Some(header)) } else { Err(ForeignBatchError::Damaged) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::Timestamp;
    use crate::{BatchBuilder, Codec, stamp};

    fn stored_batch(base: i64, epoch: i32) -> Vec<u8> {
        let mut builder = BatchBuilder::new(Codec::None);
        builder.push(Timestamp(1), None, Some(b"value"), &[]);
        let stamped = stamp(&builder.build(), Offset(base), LeaderEpoch(epoch), None);
        [stamped.head(), stamped.rest()].concat()
    }

    fn read(bytes: &[u8]) -> ForeignBatches {
        parse_foreign_batches(&Bytes::copy_from_slice(bytes), LeaderEpoch(1), 1000)
    }

    #[test]
    fn only_the_leader_epoch_changes() {
        let parsed = read(&[stored_batch(5, 7), stored_batch(9, 8)].concat());
        let copied = Vec::from_iter(parsed.batches.iter().flat_map(|it| [it.head(), it.rest()].concat()));
        assert_eq!(copied, [stored_batch(5, 1), stored_batch(9, 1)].concat());
        assert_eq!((parsed.last_epoch, parsed.error), (LeaderEpoch(8), None));
    }

    #[test]
    fn a_truncated_batch_is_not_an_error() {
        let two = [stored_batch(5, 7), stored_batch(9, 8)].concat();
        for len in 0..two.len() {
            let parsed = read(&two[..len]);
            assert_eq!((parsed.batches.len(), parsed.error), (len * 2 / two.len(), None), "{len} bytes");
        }
    }

    #[test]
    fn batches_before_an_invalid_batch_are_returned() {
        let size = stored_batch(9, 8).len();
        for (position, byte, error) in [
            (MAGIC_POSITION, 1, ForeignBatchError::OldFormat(1)),
            (MAGIC_POSITION, 3, ForeignBatchError::Damaged),
            (9, 1, ForeignBatchError::TooLarge(size + (1 << 16))),
            (8, 0x80, ForeignBatchError::Damaged),
            (11, 9, ForeignBatchError::Damaged),
            (0, 0x7f, ForeignBatchError::Damaged),
            (size - 2, 0, ForeignBatchError::Damaged),
        ] {
            let mut second = stored_batch(9, 8);
            second[position] = byte;
            let parsed = read(&[stored_batch(5, 7), second].concat());
            assert_eq!((parsed.batches.len(), parsed.last_epoch), (1, LeaderEpoch(7)), "byte {position}");
            assert_eq!(parsed.error, Some(error), "byte {position}");
        }
    }
}
