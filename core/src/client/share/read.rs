//! Decodes the acquired records of a ShareFetch response, and finds the acquired offsets that have no readable
//! record.

use highwater_protocol::messages::ShareFetchResponsePartitionData;

use crate::batch::{self, BatchError, Record};
use crate::ids::Offset;
use crate::sorted::SortedMap;

/// The acquired offsets of one partition in a ShareFetch response, split into records, gaps and unreadable
/// ranges.
#[derive(Debug, Default)]
pub(super) struct DecodedAcquisition {
    /// The acquired records with their delivery counts, in offset order.
    pub(super) records: Vec<(Record, u16)>,
    /// The inclusive offset ranges that contain no data record, because of compaction or control batches.
    pub(super) gaps: Vec<(Offset, Offset)>,
    /// The inclusive ranges of acquired offsets whose batches are corrupt, undecodable or missing from the
    /// response. Decoding stops at the first bad batch, so later offsets are included.
    pub(super) unreadable: Vec<(Offset, Offset)>,
}

/// Decodes the records that the member acquired in one partition. The batches can also contain records that the
/// member did not acquire, which are skipped.
pub(super) fn decode_acquired(data: &ShareFetchResponsePartitionData) -> DecodedAcquisition {
    let mut records = SortedMap::new();
    let mut end = Offset(-1);
    for (header, batch) in batch::complete_batches(data.records.clone()) {
        let read = decode_batch(&batch, header.attributes.is_control(), header.crc);
        let Ok(read) = read else { break };
        records.extend(read.into_iter().map(|record| (record.offset, record)));
        end = header.next_offset();
    }
    let mut decoded = DecodedAcquisition::default();
    for range in &data.acquired_records {
        let (mut next, last) = (Offset(range.first_offset), Offset(range.last_offset));
        if next < Offset::ZERO || next > last || last.0 == i64::MAX {
            continue; // invalid offset range
        }
        while let Some((&offset, _)) = records.range(next..=last).next() {
            let record = records.remove(&offset).expect("the offset was just found");
            if next < offset {
                decoded.gaps.push((next, offset.plus(-1)));
            }
            next = offset.plus(1);
            decoded.records.push((record, u16::try_from(range.delivery_count).unwrap_or_default()));
        }
        let last_decoded = last.min(end.plus(-1));
        if next <= last_decoded {
            decoded.gaps.push((next, last_decoded));
            next = last_decoded.plus(1);
        }
        if next <= last {
            decoded.unreadable.push((next, last));
        }
    }
    decoded
}

/// Decodes all records of a batch, and fails if any part is corrupt. Returns no records for a control batch.
/// `stated_crc` is the checksum from the batch header, which the error reports if the checksum does not match.
fn decode_batch(batch: &bytes::Bytes, is_control: bool, stated_crc: u32) -> Result<Vec<Record>, BatchError> {
    if !batch::is_crc_valid(batch) {
        return Err(BatchError::Crc { stated: stated_crc });
    }
    if is_control {
        return Ok(Vec::new());
    }
    batch::records(batch)?.collect()
}
