//! Reads the file regions of a [`ReadPlan`](super::ReadPlan) into memory, and verifies the batches there.

use super::error::Corruption;
use super::file::FileRegion;
use super::scan::BatchFault;
use bytes::{Bytes, BytesMut};
use highwater_core::batch::{BatchHeader, HEADER_BYTES, is_crc_valid};
use highwater_core::ids::Offset;
use std::io;

/// Reads `regions` into one buffer, without verifying them. May block on disk I/O. A region whose data is lost
/// becomes unverified, so that its next reader reports the damage.
pub(crate) fn read_regions(regions: &[FileRegion]) -> io::Result<Bytes> {
    let mut bytes = BytesMut::zeroed(regions.iter().map(|region| region.len).sum());
    let mut filled = 0;
    for region in regions {
        region
            .read_into(&mut bytes[filled..filled + region.len])
            .inspect_err(|error| region.report_read_error(error))?;
        filled += region.len;
    }
    Ok(bytes.freeze())
}

/// Returns the location of the first corrupt batch in `bytes`, which [`read_regions`] has read from `regions`.
/// The result is only a suspicion until [`Log::confirm_damage`](super::Log::confirm_damage) confirms it and
/// determines the lost offsets.
pub(crate) fn find_corruption(regions: &[FileRegion], bytes: &[u8]) -> Option<Corruption> {
    let (mut index, fault) = first_fault(bytes)?;
    for region in regions {
        if index < region.len {
            return Some(Corruption {
                path: region.file.path(),
                position: region.from + index as u64,
                offset: Offset(-1),
                cause: fault.to_string(),
            });
        }
        index -= region.len;
    }
    unreachable!("the regions cover all bytes that were read from them")
}

/// Returns the index in `bytes` of the first corrupt batch, and its fault. A read's size limit may cut off the
/// last batch, but never the first.
fn first_fault(bytes: &[u8]) -> Option<(usize, BatchFault)> {
    let mut index = 0;
    while bytes.len() - index >= HEADER_BYTES {
        let header = match BatchHeader::parse(&bytes[index..]) {
            Ok(header) => header,
            Err(error) => return Some((index, BatchFault::Header(error))),
        };
        let Some(batch) = bytes.get(index..index + header.size_bytes()) else {
            return (index == 0).then_some((index, BatchFault::Truncated));
        };
        if !is_crc_valid(batch) {
            return Some((index, BatchFault::Crc));
        }
        index += batch.len();
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use highwater_core::batch::{BatchBuilder, Codec};
    use highwater_core::time::Timestamp;

    /// Returns three equal batches, and the size of one.
    fn three_batches() -> (Vec<u8>, usize) {
        let mut builder = BatchBuilder::new(Codec::None);
        builder.push(Timestamp(1), None, Some(b"value"), &[]);
        let batch = builder.build().bytes().to_vec();
        (batch.repeat(3), batch.len())
    }

    #[test]
    fn only_the_first_batch_must_be_complete() {
        let (bytes, size) = three_batches();
        for len in size..=bytes.len() {
            assert_eq!(first_fault(&bytes[..len]), None, "{len} bytes");
        }
        assert_eq!(first_fault(&bytes[..size - 1]), Some((0, BatchFault::Truncated)));
    }

    #[test]
    fn a_damaged_record_or_header_is_located() {
        const MAGIC_INDEX: usize = 16;
        let (mut bytes, size) = three_batches();
        bytes[3 * size - 1] ^= 1;
        assert_eq!(first_fault(&bytes), Some((2 * size, BatchFault::Crc)));
        bytes[size + MAGIC_INDEX] ^= 1;
        assert!(matches!(first_fault(&bytes), Some((index, BatchFault::Header(_))) if index == size));
    }
}
