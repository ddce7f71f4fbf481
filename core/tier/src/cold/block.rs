//! A cached block of record batches, with a sparse index that keeps searches under the lock of `ColdReads`
//! short.

use super::{Batches, Wanted};
use crate::piece::Block;
use crate::sealed::FormatError;
use bytes::Bytes;
use highwater_core::batch::BatchHeader;
use highwater_core::ids::Offset;
use highwater_core::replica::{Aborted, Isolation};
use highwater_core::time::Timestamp;
use std::ops::Range;
use std::sync::Arc;

/// The minimum distance in bytes between two entries of a block's sparse index.
const MARK_DISTANCE_BYTES: usize = 4096;

/// A reference count on the memory of a cache entry. The memory counts against the limit while any clone
/// exists.
pub(super) type Lease = Arc<()>;

/// An entry of a block's sparse index. It locates a batch at which a search can start.
#[derive(Clone, Copy, Debug)]
struct Mark {
    position: usize,
    base_offset: Offset,
    /// The largest timestamp of the batches from this index entry up to the next.
    max_timestamp: Timestamp,
}

/// A block of record batches whose checksum and batch headers have been validated.
#[derive(Debug)]
pub(super) struct CheckedBlock {
    bytes: Bytes,
    marks: Vec<Mark>,
    aborted: Vec<Aborted>,
}

/// A slice of a cached block that is handed to a reader. Its lease keeps the block's memory accounted for.
struct Leased {
    bytes: Bytes,
    _lease: Lease,
}

impl AsRef<[u8]> for Leased {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl CheckedBlock {
    /// Validates `bytes` from the store against the block's entry in the chunk footer, and indexes the batches.
    pub(super) fn new(bytes: Bytes, block: &Block, aborted: Vec<Aborted>) -> Result<Self, FormatError> {
        block.check(&bytes)?;
        Self::of_intact(bytes, block.first..block.end, aborted)
    }

    /// Builds a block from bytes whose checksums have already been verified. Fails unless the batches are well
    /// formed, in order and within `offsets`, and end at `offsets.end`.
    pub(super) fn of_intact(
        bytes: Bytes,
        offsets: Range<Offset>,
        aborted: Vec<Aborted>,
    ) -> Result<Self, FormatError> {
        const MALFORMED: FormatError =
            FormatError::Malformed("its batches are not those that the footer names");
        let mut marks: Vec<Mark> = Vec::new();
        let mut position = 0;
        let mut next_offset = offsets.start;
        while position < bytes.len() {
            let header = BatchHeader::parse(&bytes[position..]).map_err(|_| MALFORMED)?;
            let BatchHeader { base_offset, max_timestamp, .. } = header;
            if base_offset < next_offset || base_offset >= offsets.end || header.next_offset() <= base_offset
            {
                return Err(MALFORMED);
            }
            match marks.last_mut().filter(|mark| position - mark.position < MARK_DISTANCE_BYTES) {
                Some(mark) => mark.max_timestamp = mark.max_timestamp.max(max_timestamp),
                None => marks.push(Mark { position, base_offset, max_timestamp }),
            }
            position += header.size_bytes();
            next_offset = header.next_offset();
        }
        if position != bytes.len() || next_offset != offsets.end {
            return Err(MALFORMED);
        }
        Ok(Self { bytes, marks, aborted })
    }

    /// Iterates over the batch headers from byte `position` onwards, each with its byte position.
    fn batches(&self, mut position: usize) -> impl Iterator<Item = (usize, BatchHeader)> {
        std::iter::from_fn(move || {
            let header = BatchHeader::parse(&self.bytes[position..]).ok()?;
            let at = position;
            position += header.size_bytes();
            Some((at, header))
        })
    }

    /// Returns the tail of the index, starting at the last entry whose base offset is at or before `offset`.
    fn marks_from(&self, offset: Offset) -> &[Mark] {
        &self.marks[self.marks.partition_point(|mark| mark.base_offset <= offset).saturating_sub(1)..]
    }

    /// Returns the byte position and header of the first batch that has a record at or after `from` and a
    /// timestamp of at least `time`.
    pub(super) fn find(&self, from: Offset, time: Timestamp) -> Option<(usize, BatchHeader)> {
        let mark = self.marks_from(from).iter().find(|mark| mark.max_timestamp >= time)?;
        self.batches(mark.position)
            .find(|(_, batch)| batch.next_offset() > from && batch.max_timestamp >= time)
    }

    /// Returns the largest timestamp of the batches that have a record at or after `from`.
    pub(super) fn largest_time(&self, from: Offset) -> Option<Timestamp> {
        let (first, rest) = self.marks_from(from).split_first()?;
        let end = rest.first().map_or(self.bytes.len(), |mark| mark.position);
        let near = self.batches(first.position).take_while(|(position, _)| *position < end);
        let near = near.filter(|(_, batch)| batch.next_offset() > from).map(|(_, batch)| batch.max_timestamp);
        near.chain(rest.iter().map(|mark| mark.max_timestamp)).max()
    }

    /// Returns the header of the batch at `position`, which must come from [`CheckedBlock::find`].
    fn header_at(&self, position: usize) -> BatchHeader {
        BatchHeader::parse(&self.bytes[position..]).expect("every header of the block was checked")
    }

    /// Returns the single batch at byte `position`, tied to `lease`.
    pub(super) fn batch(&self, position: usize, lease: &Lease) -> Bytes {
        self.lend(position..position + self.header_at(position).size_bytes(), lease)
    }

    /// Returns the batches from byte `position` onwards that `range` allows, and whether they reach the end of
    /// the block.
    pub(super) fn read(&self, position: usize, wanted: &Wanted, lease: &Lease) -> (Batches, bool) {
        let first = self.header_at(position);
        let fits = first.size_bytes() <= wanted.limit.bytes_max || wanted.limit.at_least_one_batch;
        if !fits || first.base_offset >= wanted.until {
            return (Batches::default(), false);
        }
        let offsets_max = i64::try_from(wanted.offsets_max).unwrap_or(i64::MAX).max(1);
        let until =
            Offset(first.base_offset.max(wanted.offset).0.saturating_add(offsets_max)).min(wanted.until);
        let end_max = position.saturating_add(wanted.limit.bytes_max.max(first.size_bytes()));
        // All batches before the last index entry in range are included. The batch at that entry may be too
        // large, so the scan starts one entry earlier.
        let taken = self.marks.partition_point(|mark| mark.position < end_max && mark.base_offset < until);
        let skipped = self.marks[taken.saturating_sub(2)].position.max(position);
        let is_taken = |(at, batch): &(usize, BatchHeader)| {
            batch.base_offset < until && at + batch.size_bytes() <= end_max
        };
        let (at, last) = self.batches(skipped).take_while(is_taken).last().unwrap_or((position, first));
        let end = at + last.size_bytes();
        let aborted = match wanted.isolation {
            Isolation::ReadUncommitted => Vec::new(),
            Isolation::ReadCommitted => self.aborted_within(wanted.offset, last.next_offset()),
        };
        let batches =
            Batches { bytes: self.lend(position..end, lease), block_bytes: self.bytes.len(), aborted };
        (batches, end == self.bytes.len())
    }

    fn aborted_within(&self, from: Offset, until: Offset) -> Vec<Aborted> {
        let later = &self.aborted[self.aborted.partition_point(|aborted| aborted.last_offset < from)..];
        later.iter().filter(|aborted| aborted.first_offset < until).copied().collect()
    }

    /// Returns a slice of the block that holds a clone of `lease`. The store client may share its buffers, so
    /// their own reference count does not show whether the block is in use.
    fn lend(&self, range: Range<usize>, lease: &Lease) -> Bytes {
        Bytes::from_owner(Leased { bytes: self.bytes.slice(range), _lease: lease.clone() })
    }
}
