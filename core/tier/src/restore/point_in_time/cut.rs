//! Cuts record batches at a point in time. These functions perform no I/O.

use crate::chunk::{AbortedRange, Chunk};
use crate::manifest::ManifestEntry;
use crate::restore::partition::BLOCK_BYTES;
use bytes::{Bytes, BytesMut};
use highwater_core::batch::{BatchBuilder, BatchHeader, complete_batches, records};
use highwater_core::ids::Offset;
use highwater_core::time::Timestamp;
use std::ops::Range;

/// Returns the offset before which a log must end to exclude the first record from `from` on that is stamped after `at`,
/// and that record's batch. Returns `None` if `batches` have no such record.
pub(in crate::restore) fn find_cut(
    batches: &Bytes,
    from: Offset,
    at: Timestamp,
) -> Option<(Offset, BatchHeader)> {
    let (header, batch) = complete_batches(batches.clone())
        .find(|(header, _)| header.next_offset() > from && header.max_timestamp > at)?;
    let readable = records(&batch).into_iter().flatten().map_while(Result::ok);
    let last_kept = readable.take_while(|record| record.offset < from || record.timestamp <= at).last();
    Some((last_kept.map_or(header.base_offset, |record| record.offset.plus(1)).max(from), header))
}

/// Whether a record from the offset `cut` on is stamped at or before `at`. A batch's header has only its latest
/// timestamp, so this reads the records.
pub(super) fn has_earlier_record(batches: &Bytes, cut: Offset, at: Timestamp) -> bool {
    complete_batches(batches.clone()).filter(|(header, _)| header.next_offset() > cut).any(|(_, batch)| {
        let mut readable = records(&batch).into_iter().flatten().map_while(Result::ok);
        readable.any(|record| record.offset >= cut && record.timestamp <= at)
    })
}

/// Returns the batches that overlap `offsets`. A batch that extends beyond them is rebuilt without its later records.
pub(in crate::restore) fn slice_batches(batches: &Bytes, offsets: &Range<Offset>) -> Bytes {
    let mut sliced = BytesMut::new();
    for (header, batch) in complete_batches(batches.clone()) {
        if header.base_offset.max(offsets.start) >= header.next_offset().min(offsets.end) {
            continue;
        }
        if header.next_offset() <= offsets.end {
            sliced.extend_from_slice(&batch);
            continue;
        }
        let last_offset_delta =
            i32::try_from(offsets.end.0 - 1 - header.base_offset.0).expect("the cut is inside the batch");
        let mut builder = BatchBuilder::retaining(&BatchHeader { last_offset_delta, ..header });
        let readable = records(&batch).into_iter().flatten().map_while(Result::ok);
        readable.take_while(|record| record.offset < offsets.end).for_each(|record| builder.retain(&record));
        sliced.extend_from_slice(builder.build().bytes());
    }
    sliced.freeze()
}

/// The recipe for a chunk that is derived from a stored one. A plan holds recipes instead of chunks, because one chunk
/// for each partition may not fit into memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChunkExcerpt {
    pub(in crate::restore) source: ManifestEntry,
    /// The offsets to keep. They end with a record.
    pub(in crate::restore) offsets: Range<Offset>,
    /// The transactions that the restore aborts, whatever their outcome was in the source.
    pub(in crate::restore) aborted: Vec<AbortedRange>,
}

impl ChunkExcerpt {
    pub(super) const fn entire(source: ManifestEntry) -> Self {
        Self { source, offsets: source.start..source.end, aborted: Vec::new() }
    }

    /// Builds the chunk from `source`, the contents of the stored chunk.
    pub(in crate::restore) fn build(&self, source: &Chunk) -> Chunk {
        let Range { start, end } = self.offsets;
        let batches = slice_batches(&source.batches, &self.offsets);
        let Some(mut chunk) = Chunk::from_batches(start, &batches, BLOCK_BYTES, |_, _| {}) else {
            return Chunk::lost(start, end);
        };
        assert_eq!(chunk.footer.end, end, "an excerpt ends with a batch");
        let is_replaced = |range: &AbortedRange| {
            self.aborted
                .iter()
                .any(|new| new.producer_id == range.producer_id && range.last_offset >= new.last_offset)
        };
        let aborted = &mut chunk.footer.aborted;
        aborted.extend(source.footer.aborted.iter().filter(|range| !is_replaced(range)).chain(&self.aborted));
        aborted.retain(|range| range.first_offset < end && range.last_offset >= start);
        aborted.sort_by_key(|range| range.last_offset);
        chunk
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use highwater_core::batch::Codec;

    #[test]
    fn an_earlier_record_is_found_in_the_batch_of_the_cut() {
        let at = Timestamp(5);
        for (times, expected) in [([1, 9, 5], true), ([9, 1, 9], true), ([1, 9, 6], false)] {
            let mut builder = BatchBuilder::new(Codec::Lz4);
            for time in times {
                builder.push(Timestamp(time), None, Some(b"value"), &[]);
            }
            let batches = Bytes::copy_from_slice(builder.build().bytes());
            let (cut, _) = find_cut(&batches, Offset::ZERO, at).unwrap();
            assert_eq!(has_earlier_record(&batches, cut, at), expected, "{times:?}");
        }
    }
}
