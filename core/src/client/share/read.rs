//! The records of a ShareFetch's answer, and the offsets for which there are none.

use highwater_protocol::messages::ShareFetchResponsePartitionData;

use crate::batch::{self, BatchError, Record};
use crate::ids::Offset;
use crate::sorted::SortedMap;

/// What an answer has of one partition.
#[derive(Debug, Default)]
pub(super) struct Acquired {
    /// Records with the number of their deliveries, in order.
    pub(super) records: Vec<(Record, u16)>,
    /// Offsets from the first to the last that have no record: they were compacted, or belong to the log itself.
    pub(super) gaps: Vec<(Offset, Offset)>,
    /// Offsets whose records cannot be read here.
    pub(super) unreadable: Vec<(Offset, Offset)>,
}

/// Reads what was acquired. The batches may have more: records of others.
pub(super) fn acquired(data: &ShareFetchResponsePartitionData) -> Acquired {
    let mut records = SortedMap::new();
    let mut end = Offset(-1);
    for (header, batch) in batch::whole_batches(data.records.clone()) {
        let read = records_of(&batch, header.attributes.is_control(), header.crc);
        let Ok(read) = read else { break };
        records.extend(read.into_iter().map(|record| (record.offset, record)));
        end = header.next_offset();
    }
    let mut acquired = Acquired::default();
    for run in &data.acquired_records {
        let (mut next, last) = (Offset(run.first_offset), Offset(run.last_offset));
        if next < Offset::ZERO || next > last || last.0 == i64::MAX {
            continue; // no log has them
        }
        while let Some((&offset, _)) = records.range(next..=last).next() {
            let record = records.remove(&offset).expect("it was just found");
            if next < offset {
                acquired.gaps.push((next, offset.plus(-1)));
            }
            next = offset.plus(1);
            acquired.records.push((record, u16::try_from(run.delivery_count).unwrap_or_default()));
        }
        let read_to = last.min(end.plus(-1));
        if next <= read_to {
            acquired.gaps.push((next, read_to));
            next = read_to.plus(1);
        }
        if next <= last {
            acquired.unreadable.push((next, last));
        }
    }
    acquired
}

/// All records of a batch, or none.
fn records_of(batch: &bytes::Bytes, is_control: bool, stated: u32) -> Result<Vec<Record>, BatchError> {
    if !batch::crc_holds(batch) {
        return Err(BatchError::Crc { stated });
    }
    if is_control {
        return Ok(Vec::new());
    }
    batch::records(batch)?.collect()
}
