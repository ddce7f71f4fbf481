//! Checks that the batches which a follower fetched from its leader are intact. The follower appends them
//! unchanged.

use super::{BatchHeader, HEADER_BYTES, StampedBatch, is_crc_valid};
use crate::ids::Offset;
use bytes::Bytes;
use std::fmt;

/// The error for bytes that a follower fetched from its leader and that are not a sequence of intact record
/// batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicatedBatchError {
    /// The index of the invalid batch's first byte.
    pub position: usize,
    /// The base offset in the invalid batch's header, or `None` if the header cannot be parsed.
    pub base_offset: Option<Offset>,
    /// A description of the defect in the batch.
    pub reason: &'static str,
}

impl fmt::Display for ReplicatedBatchError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.base_offset {
            Some(offset) => write!(f, "batch at offset {offset}: {}", self.reason),
            None => f.write_str(self.reason),
        }
    }
}

impl std::error::Error for ReplicatedBatchError {}

/// Parses the complete batches at the start of `bytes`, which a follower fetched from its leader. The batches
/// share the memory of `bytes`. A truncated last batch is left for the next fetch, but a truncated first batch
/// is an error, because the follower would never make progress.
///
/// Checks only headers and CRCs, because the leader has validated the records. Any invalid batch fails the
/// entire call. The follower's replica checks later whether the batches continue its log.
pub fn parse_replicated_batches(bytes: &Bytes) -> Result<Vec<StampedBatch>, ReplicatedBatchError> {
    let mut batches = Vec::new();
    let mut rest = bytes.clone();
    while !rest.is_empty() {
        let is_first = batches.is_empty();
        let position = bytes.len() - rest.len();
        let header = match BatchHeader::parse(&rest) {
            Ok(header) => header,
            Err(_) if !is_first && rest.len() < HEADER_BYTES => break,
            Err(_) => {
                return Err(ReplicatedBatchError {
                    position,
                    base_offset: None,
                    reason: "the batch header is invalid",
                });
            }
        };
        let size = header.size_bytes();
        let error = |reason| ReplicatedBatchError { position, base_offset: Some(header.base_offset), reason };
        if size > rest.len() {
            if is_first {
                return Err(error("the batch is truncated"));
            }
            break;
        }
        let batch = rest.split_to(size);
        if !is_crc_valid(&batch) {
            return Err(error("the batch does not match its checksum"));
        }
        if header.last_offset_delta < 0 || header.base_offset < Offset::ZERO {
            return Err(error("the batch has invalid offsets"));
        }
        batches.push(StampedBatch::from_stored(header, batch));
    }
    Ok(batches)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::LeaderEpoch;
    use crate::time::Timestamp;
    use crate::{BatchBuilder, Codec, stamp};

    fn stored_batch(base: i64, records: usize) -> Vec<u8> {
        let mut builder = BatchBuilder::new(Codec::None);
        (0..records).for_each(|_| builder.push(Timestamp(1), None, Some(b"value"), &[]));
        let stamped = stamp(&builder.build(), Offset(base), LeaderEpoch(3), None);
        [stamped.head(), stamped.rest()].concat()
    }

    #[test]
    fn batches_are_returned_unchanged() {
        let bytes = Bytes::from([stored_batch(5, 2), stored_batch(7, 1)].concat());
        let batches = parse_replicated_batches(&bytes).unwrap();
        let copied: Vec<u8> = batches.iter().flat_map(|b| [b.head(), b.rest()].concat()).collect();
        assert_eq!(copied, bytes);
        assert_eq!(batches.iter().map(|b| b.header.base_offset.0).collect::<Vec<_>>(), [5, 7]);
    }

    #[test]
    fn a_truncated_batch_is_skipped_unless_it_is_the_first() {
        let two = [stored_batch(5, 2), stored_batch(7, 1)].concat();
        let first = stored_batch(5, 2).len();
        for len in 0..two.len() {
            let result = parse_replicated_batches(&Bytes::from(two[..len].to_vec()));
            match result {
                Ok(batches) => assert_eq!(batches.len(), usize::from(len >= first), "{len} bytes"),
                Err(_) => assert!(len > 0 && len < first, "{len} bytes"),
            }
        }
    }

    #[test]
    fn a_flipped_bit_is_detected() {
        let mut bytes = stored_batch(5, 2);
        *bytes.last_mut().unwrap() ^= 1;
        let error = parse_replicated_batches(&Bytes::from(bytes)).unwrap_err();
        assert_eq!(error.base_offset, Some(Offset(5)));
    }

    #[test]
    fn the_error_locates_the_first_damaged_record_or_header() {
        const MAGIC_INDEX: usize = 16;
        let size = stored_batch(5, 1).len();
        let mut bytes = stored_batch(5, 1).repeat(3);
        let position = |bytes: &[u8]| parse_replicated_batches(&bytes.to_vec().into()).unwrap_err().position;
        bytes[3 * size - 1] ^= 1;
        assert_eq!(position(&bytes), 2 * size);
        bytes[size + MAGIC_INDEX] ^= 1;
        assert_eq!(position(&bytes), size);
    }
}
