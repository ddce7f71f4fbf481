//! A cached block of record batches, with a sparse index that keeps searches under the lock of `ColdReads`
//! short.

use super::{ColdBatches, ColdReadRange};
use crate::chunk::ChunkBlock;
use crate::sealed::FormatError;
use bytes::Bytes;
use highwater_core::batch::BatchHeader;
use highwater_core::ids::Offset;
use highwater_core::replica::{AbortedTxn, Isolation};
use highwater_core::time::Timestamp;
use std::ops::Range;
use std::sync::Arc;

/// The minimum distance in bytes between two entries of a block's sparse index.
const INDEX_INTERVAL_BYTES: usize = 4096;

/// A reference-counted token for the memory of one read cache entry. The memory counts against the cache's
/// limit until the last clone is dropped, even if the entry has been removed.
pub(super) type MemoryLease = Arc<()>;

/// An entry of a block's sparse index. It locates a batch at which a search can start.
#[derive(Clone, Copy, Debug)]
struct BlockIndexEntry {
    position: usize,
    base_offset: Offset,
    /// The largest timestamp of the batches from this index entry up to the next.
    max_timestamp: Timestamp,
}

/// A block of record batches whose checksum and batch headers have been validated.
#[derive(Debug)]
pub(super) struct CheckedBlock {
    bytes: Bytes,
    index: Vec<BlockIndexEntry>,
    aborted: Vec<AbortedTxn>,
}

/// A slice of a cached block of record batches that is handed to a reader. While the slice exists, the block's
/// memory counts against the cache's limit, even if the block has been evicted.
struct LeasedBytes {
    bytes: Bytes,
    _lease: MemoryLease,
}

impl AsRef<[u8]> for LeasedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl CheckedBlock {
    /// Validates `bytes` from the store against the block's entry in the chunk footer, and indexes the batches.
    /// `aborted` holds the aborted transactions to report to `read_committed` readers, ordered by the offset of
    /// their abort markers.
    pub(super) fn new(
        bytes: Bytes,
        block: &ChunkBlock,
        aborted: Vec<AbortedTxn>,
    ) -> Result<Self, FormatError> {
        block.check(&bytes)?;
        Self::from_verified(bytes, block.base_offset..block.end, aborted)
    }

    /// Builds a block from bytes whose checksums have already been verified. Fails unless the batches are well
    /// formed, in order and within `offsets`, and end at `offsets.end`.
    pub(super) fn from_verified(
        bytes: Bytes,
        offsets: Range<Offset>,
        aborted: Vec<AbortedTxn>,
    ) -> Result<Self, FormatError> {
        const MALFORMED: FormatError =
            FormatError::Malformed("its batches are not those that the footer names");
        let mut index: Vec<BlockIndexEntry> = Vec::new();
        let mut position = 0;
        let mut next_offset = offsets.start;
        while position < bytes.len() {
            let header = BatchHeader::parse(&bytes[position..]).map_err(|_| MALFORMED)?;
            let BatchHeader { base_offset, max_timestamp, .. } = header;
            if base_offset < next_offset || base_offset >= offsets.end || header.next_offset() <= base_offset
            {
                return Err(MALFORMED);
            }
            match index.last_mut().filter(|entry| position - entry.position < INDEX_INTERVAL_BYTES) {
                Some(entry) => entry.max_timestamp = entry.max_timestamp.max(max_timestamp),
                None => index.push(BlockIndexEntry { position, base_offset, max_timestamp }),
            }
            position += header.size_bytes();
            next_offset = header.next_offset();
        }
        if position != bytes.len() || next_offset != offsets.end {
            return Err(MALFORMED);
        }
        Ok(Self { bytes, index, aborted })
    }

    /// Iterates over the batch headers from byte `position` onwards, each with its byte position.
    fn batches(&self, mut position: usize) -> impl Iterator<Item = (usize, BatchHeader)> {
        std::iter::from_fn(move || {
            let header = BatchHeader::parse(&self.bytes[position..]).ok()?;
            let batch_position = position;
            position += header.size_bytes();
            Some((batch_position, header))
        })
    }

    /// Returns the tail of the block's sparse index, starting at the last entry whose base offset is at or
    /// before `offset`. Returns the entire index if there is no such entry.
    fn index_from(&self, offset: Offset) -> &[BlockIndexEntry] {
        &self.index[self.index.partition_point(|entry| entry.base_offset <= offset).saturating_sub(1)..]
    }

    /// Returns the byte position and header of the first batch that has a record at or after `from` and a
    /// timestamp of at least `time`.
    pub(super) fn find(&self, from: Offset, time: Timestamp) -> Option<(usize, BatchHeader)> {
        let entry = self.index_from(from).iter().find(|entry| entry.max_timestamp >= time)?;
        self.batches(entry.position)
            .find(|(_, batch)| batch.next_offset() > from && batch.max_timestamp >= time)
    }

    /// Returns the largest timestamp of the batches that have a record at or after `from`.
    pub(super) fn max_timestamp_from(&self, from: Offset) -> Option<Timestamp> {
        let (first, rest) = self.index_from(from).split_first()?;
        let end = rest.first().map_or(self.bytes.len(), |entry| entry.position);
        let first_interval = self.batches(first.position).take_while(|(position, _)| *position < end);
        let first_interval = first_interval
            .filter(|(_, batch)| batch.next_offset() > from)
            .map(|(_, batch)| batch.max_timestamp);
        first_interval.chain(rest.iter().map(|entry| entry.max_timestamp)).max()
    }

    /// Returns the header of the batch at `position`, which must come from [`CheckedBlock::find`].
    fn header_at(&self, position: usize) -> BatchHeader {
        BatchHeader::parse(&self.bytes[position..]).expect("every header of the block was checked")
    }

    /// Returns the single batch at byte `position`. The returned bytes hold a clone of `lease`, so the block's
    /// memory counts as used until they are dropped.
    pub(super) fn batch(&self, position: usize, lease: &MemoryLease) -> Bytes {
        self.leased_slice(position..position + self.header_at(position).size_bytes(), lease)
    }

    /// Returns the batches from byte `position` onwards that are within the offset and size limits of `range`,
    /// and whether they reach the end of the block. The batches hold a clone of `lease`, so the block's memory
    /// counts as used until they are dropped.
    pub(super) fn read(
        &self,
        position: usize,
        range: &ColdReadRange,
        lease: &MemoryLease,
    ) -> (ColdBatches, bool) {
        let first = self.header_at(position);
        let fits = first.size_bytes() <= range.limit.bytes_max || range.limit.at_least_one_batch;
        if !fits || first.base_offset >= range.until {
            return (ColdBatches::default(), false);
        }
        let offsets_max = i64::try_from(range.offsets_max).unwrap_or(i64::MAX).max(1);
        let until =
            Offset(first.base_offset.max(range.offset).0.saturating_add(offsets_max)).min(range.until);
        let end_max = position.saturating_add(range.limit.bytes_max.max(first.size_bytes()));
        // All batches before the last index entry in range are included. The batch at that entry may be too
        // large, so the scan starts one entry earlier.
        let entries_in_range =
            self.index.partition_point(|entry| entry.position < end_max && entry.base_offset < until);
        let scan_start = self.index[entries_in_range.saturating_sub(2)].position.max(position);
        let is_included = |(batch_position, batch): &(usize, BatchHeader)| {
            batch.base_offset < until && batch_position + batch.size_bytes() <= end_max
        };
        let (batch_position, last) =
            self.batches(scan_start).take_while(is_included).last().unwrap_or((position, first));
        let end = batch_position + last.size_bytes();
        let aborted = match range.isolation {
            Isolation::ReadUncommitted => Vec::new(),
            Isolation::ReadCommitted => self.aborted_within(range.offset, last.next_offset()),
        };
        let batches = ColdBatches {
            bytes: self.leased_slice(position..end, lease),
            block_bytes: self.bytes.len(),
            aborted,
        };
        (batches, end == self.bytes.len())
    }

    fn aborted_within(&self, from: Offset, until: Offset) -> Vec<AbortedTxn> {
        let candidates = &self.aborted[self.aborted.partition_point(|aborted| aborted.last_offset < from)..];
        candidates.iter().filter(|aborted| aborted.first_offset < until).copied().collect()
    }

    /// Returns the bytes of the block in `range`. They hold a clone of `lease`, so the cache counts the block's
    /// memory as used until they are dropped. The buffer's own reference count cannot show that, because the
    /// store client may share its buffers.
    fn leased_slice(&self, range: Range<usize>, lease: &MemoryLease) -> Bytes {
        Bytes::from_owner(LeasedBytes { bytes: self.bytes.slice(range), _lease: lease.clone() })
    }
}
