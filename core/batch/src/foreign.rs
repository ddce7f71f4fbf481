//! Parses the batches in a Fetch response from another cluster, so that a mirror can append them to a local
//! log.

use crate::ids::{LeaderEpoch, Offset};
use crate::{BatchHeader, StampedBatch, crc_holds};
use bytes::Bytes;

/// The position at which a batch's length field ends. Every record format starts with an offset and a length.
const LENGTH_END: usize = 12;
/// The position of the magic byte, which is the same in every record format.
const MAGIC_AT: usize = 16;

/// The exclusive upper limit for a source batch's base offset. It leaves headroom so that later offsets cannot
/// overflow.
const OFFSET_MAX: i64 = i64::MAX / 2;

/// The reason why a mirror cannot copy a batch from its source cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ForeignFault {
    /// The batch has this record format (magic byte), which predates Kafka 0.11.
    #[error("it has record format {0}, from before Kafka 0.11")]
    OldFormat(u8),
    /// The batch exceeds the size limit. The value is the batch's size in bytes.
    #[error("it has {0} bytes, which is too large to replicate")]
    TooLarge(usize),
    /// The batch's CRC does not match, or its header is invalid.
    #[error("it is damaged")]
    Damaged,
}

/// The complete, valid batches at the start of a partition's records in a Fetch response from a mirror's
/// source.
#[derive(Debug)]
pub struct Foreign {
    /// The batches, stamped with the local leader epoch. They share the response's memory.
    pub batches: Vec<StampedBatch>,
    /// The leader epoch that the last of `batches` had at the source, or `LeaderEpoch::NONE` if there are no
    /// batches.
    pub last_epoch: LeaderEpoch,
    /// The error in the first batch after `batches`, if any. A batch that is merely truncated is not an error:
    /// the next fetch returns it.
    pub fault: Option<ForeignFault>,
}

/// Parses the batches in `bytes`, and checks their headers and CRCs as a follower does. Replaces each batch's
/// leader epoch, which the CRC does not cover, with `leader_epoch`.
pub fn foreign(bytes: &Bytes, leader_epoch: LeaderEpoch, batch_bytes_max: usize) -> Foreign {
    let mut found = Foreign { batches: Vec::new(), last_epoch: LeaderEpoch::NONE, fault: None };
    let mut rest = bytes.clone();
    loop {
        match whole_batch(&rest, batch_bytes_max) {
            Ok(Some(header)) => {
                found.last_epoch = header.leader_epoch;
                let batch = rest.split_to(header.size_bytes());
                found.batches.push(StampedBatch::with_epoch(header, &batch, leader_epoch));
            }
            Ok(None) => return found,
            Err(fault) => return Foreign { fault: Some(fault), ..found },
        }
    }
}

/// Checks the first batch in `bytes` and returns its header, or `None` if the batch is incomplete.
fn whole_batch(bytes: &[u8], batch_bytes_max: usize) -> Result<Option<BatchHeader>, ForeignFault> {
    let Some(&[.., a, b, c, d, _, _, _, _, magic]) = bytes.get(..=MAGIC_AT) else { return Ok(None) };
    if magic < 2 {
        return Err(ForeignFault::OldFormat(magic));
    }
    let length = usize::try_from(i32::from_be_bytes([a, b, c, d])).map_err(|_| ForeignFault::Damaged)?;
    let size = LENGTH_END + length;
    if size > batch_bytes_max {
        return Err(ForeignFault::TooLarge(size));
    }
    let Some(batch) = bytes.get(..size) else { return Ok(None) };
    let header = BatchHeader::parse(batch).map_err(|_| ForeignFault::Damaged)?;
    let has_offsets =
        (Offset::ZERO..Offset(OFFSET_MAX)).contains(&header.base_offset) && header.last_offset_delta >= 0;
    if has_offsets && crc_holds(batch) { Ok(Some(header)) } else { Err(ForeignFault::Damaged) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::Timestamp;
    use crate::{Builder, Codec, stamp};

    fn stored(base: i64, epoch: i32) -> Vec<u8> {
        let mut builder = Builder::new(Codec::None);
        builder.push(Timestamp(1), None, Some(b"value"), &[]);
        let stamped = stamp(&builder.build(), Offset(base), LeaderEpoch(epoch), None);
        [stamped.head(), stamped.rest()].concat()
    }

    fn read(bytes: &[u8]) -> Foreign {
        foreign(&Bytes::copy_from_slice(bytes), LeaderEpoch(1), 1000)
    }

    #[test]
    fn only_the_epoch_changes() {
        let found = read(&[stored(5, 7), stored(9, 8)].concat());
        let kept = Vec::from_iter(found.batches.iter().flat_map(|it| [it.head(), it.rest()].concat()));
        assert_eq!(kept, [stored(5, 1), stored(9, 1)].concat());
        assert_eq!((found.last_epoch, found.fault), (LeaderEpoch(8), None));
    }

    #[test]
    fn a_batch_that_is_cut_off_is_no_fault() {
        let two = [stored(5, 7), stored(9, 8)].concat();
        for len in 0..two.len() {
            let found = read(&two[..len]);
            assert_eq!((found.batches.len(), found.fault), (len * 2 / two.len(), None), "{len} bytes");
        }
    }

    #[test]
    fn the_batches_before_a_fault_are_kept() {
        let size = stored(9, 8).len();
        for (at, byte, fault) in [
            (MAGIC_AT, 1, ForeignFault::OldFormat(1)),
            (MAGIC_AT, 3, ForeignFault::Damaged),
            (9, 1, ForeignFault::TooLarge(size + (1 << 16))),
            (8, 0x80, ForeignFault::Damaged),
            (11, 9, ForeignFault::Damaged),
            (0, 0x7f, ForeignFault::Damaged),
            (size - 2, 0, ForeignFault::Damaged),
        ] {
            let mut second = stored(9, 8);
            second[at] = byte;
            let found = read(&[stored(5, 7), second].concat());
            assert_eq!((found.batches.len(), found.last_epoch), (1, LeaderEpoch(7)), "byte {at}");
            assert_eq!(found.fault, Some(fault), "byte {at}");
        }
    }
}
