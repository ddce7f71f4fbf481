//! Chunks: objects that hold consecutive record batches, byte for byte as in the log, followed by a footer.
//!
//! ```text
//!  | block | block | block | footer |
//!  0                       bytes    bytes + footer bytes        (both are in the manifest entry)
//! ```
//!
//! A block is the unit that one request reads. It ends at a batch boundary and has its own checksum, because a
//! batch's checksum does not cover its offset and leader epoch. A chunk can be read without other chunks,
//! because all of its transactions were committed or aborted before it was built.

use crate::manifest::ManifestEntry;
use crate::sealed::{self, EnvelopeTag, FormatError};
use bytes::Bytes;
use highwater_core::batch::{BatchHeader, complete_batches, crc32c};
use highwater_core::ids::{Offset, ProducerId};
use highwater_core::replica::AbortedTxn;
use highwater_core::tier::ObjectId;
use highwater_core::time::Timestamp;
use serde::{Deserialize, Serialize};
use std::ops::Range;

const FOOTER_TAG: EnvelopeTag = *b"HWft";

/// A checksummed run of complete record batches within an uploaded chunk object. One request to the object
/// store reads one block.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChunkBlock {
    /// The byte position of the block in the chunk object.
    pub position: u64,
    /// The size of the block in bytes.
    pub bytes: u32,
    /// The base offset of the block's first batch. It can precede the chunk's start offset if the log started
    /// in the middle of that batch.
    pub base_offset: Offset,
    /// The offset after the block's last batch.
    pub end: Offset,
    /// The largest timestamp of the block's batches.
    pub max_timestamp: Timestamp,
    /// The CRC-32C of the block's bytes.
    pub crc: u32,
}

impl ChunkBlock {
    /// Returns the block's byte range in the chunk object.
    pub const fn range(&self) -> Range<u64> {
        self.position..self.position + self.bytes as u64
    }

    /// Verifies that `bytes` match the block's length and checksum.
    pub fn check(&self, bytes: &[u8]) -> Result<(), FormatError> {
        let is_intact = bytes.len() == self.bytes as usize && crc32c(bytes) == self.crc;
        if is_intact { Ok(()) } else { Err(FormatError::Checksum) }
    }
}

/// An aborted transaction that has records in a chunk. Its abort marker may be in a later chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AbortedRange {
    pub producer_id: ProducerId,
    /// The offset of the transaction's first record, or of the first one that the uploading replica had.
    pub first_offset: Offset,
    /// The offset of the transaction's abort marker.
    pub last_offset: Offset,
}

/// The index at the end of a chunk object: the chunk's offset range, blocks and aborted transactions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChunkFooter {
    /// The first offset that the chunk covers.
    pub start: Offset,
    /// The end offset of the chunk (exclusive).
    pub end: Offset,
    /// The chunk's blocks (checksummed runs of batches), in order. Empty if the chunk's records were
    /// [lost](ChunkFooter::is_lost).
    pub blocks: Vec<ChunkBlock>,
    /// The aborted transactions that overlap the chunk, ordered by the offset of their abort markers.
    pub aborted: Vec<AbortedRange>,
}

impl ChunkFooter {
    /// Decodes the index at the end of a chunk object, and validates it against `entry`, the chunk's entry in
    /// the partition's manifest.
    pub fn decode(bytes: &[u8], entry: &ManifestEntry) -> Result<Self, FormatError> {
        let footer: Self = sealed::open(FOOTER_TAG, bytes)?;
        let mut position = 0;
        for block in &footer.blocks {
            if block.position != position || block.bytes == 0 || block.base_offset >= block.end {
                return Err(FormatError::Malformed("its blocks do not follow each other"));
            }
            position = block.range().end;
        }
        let are_blocks_ordered = footer.blocks.is_sorted_by(|a, b| a.end <= b.base_offset);
        let reaches_end = footer.blocks.last().is_none_or(|last| last.end == footer.end);
        let matches_entry = (footer.start, footer.end, position) == (entry.start, entry.end, entry.bytes);
        if !are_blocks_ordered || !reaches_end || !matches_entry {
            return Err(FormatError::Malformed("it is not the chunk that the manifest names"));
        }
        Ok(footer)
    }

    /// Whether the chunk is an empty placeholder for lost records. Either they were corrupted on the only
    /// replica before they were uploaded, or a restore could not read them from the store.
    pub const fn is_lost(&self) -> bool {
        self.blocks.is_empty()
    }

    /// Returns the index of the chunk's first block (run of batches) that ends after `offset`, or `None` if
    /// there is no such block.
    pub fn block_at(&self, offset: Offset) -> Option<usize> {
        let index = self.blocks.partition_point(|block| block.end <= offset);
        (index < self.blocks.len()).then_some(index)
    }

    /// Returns the aborted transactions that may have records in the offset range `from..until`.
    pub fn aborted_within(&self, from: Offset, until: Offset) -> Vec<AbortedTxn> {
        let later = &self.aborted[self.aborted.partition_point(|range| range.last_offset < from)..];
        let overlapping = later.iter().filter(|range| range.first_offset < until);
        let aborted =
            overlapping.map(|&AbortedRange { producer_id, first_offset, last_offset }| AbortedTxn {
                producer_id,
                first_offset,
                last_offset,
                // Only lookups in a replica's transaction index use this field.
                stable_offset: first_offset,
            });
        aborted.collect()
    }
}

/// A run of consecutive record batches in memory, ready to be uploaded as one object.
#[derive(Clone, Debug)]
pub struct Chunk {
    pub batches: Bytes,
    /// The footer that indexes the chunk's batches.
    pub footer: ChunkFooter,
}

impl Chunk {
    /// Builds a chunk that starts at offset `start` from the complete batches at the start of `data`. Returns
    /// `None` if there is no complete batch.
    ///
    /// Groups the batches into checksummed blocks of at most `block_bytes`; a larger batch gets a block of its
    /// own. Calls `observe` once for each batch. The caller adds the aborted transactions with
    /// [`Chunk::set_aborted`].
    pub fn from_batches(
        start: Offset,
        data: &Bytes,
        block_bytes: usize,
        mut observe: impl FnMut(&BatchHeader, &Bytes),
    ) -> Option<Self> {
        let mut blocks: Vec<ChunkBlock> = Vec::new();
        let mut position = 0;
        for (header, batch) in complete_batches(data.clone()) {
            observe(&header, &batch);
            let bytes = u32::try_from(batch.len()).expect("the length of a batch is an i32");
            let (base_offset, end, max_timestamp) =
                (header.base_offset, header.next_offset(), header.max_timestamp);
            match blocks.last_mut().filter(|block| block.bytes as usize + batch.len() <= block_bytes) {
                Some(block) => {
                    block.bytes += bytes;
                    block.end = end;
                    block.max_timestamp = block.max_timestamp.max(max_timestamp);
                }
                None => {
                    blocks.push(ChunkBlock {
                        position: position as u64,
                        bytes,
                        base_offset,
                        end,
                        max_timestamp,
                        crc: 0,
                    });
                }
            }
            position += batch.len();
        }
        for block in &mut blocks {
            block.crc = crc32c(&data[block.position as usize..][..block.bytes as usize]);
        }
        let end = blocks.last()?.end;
        Some(Self {
            batches: data.slice(..position),
            footer: ChunkFooter { start, end, blocks, aborted: Vec::new() },
        })
    }

    /// Creates an empty placeholder chunk for the lost records in `start..end`.
    pub const fn lost(start: Offset, end: Offset) -> Self {
        Self {
            batches: Bytes::new(),
            footer: ChunkFooter { start, end, blocks: Vec::new(), aborted: Vec::new() },
        }
    }

    /// Stores `aborted` in the chunk's footer. The caller passes the aborted transactions that overlap the
    /// chunk, ordered by the offset of their abort markers.
    pub fn set_aborted(&mut self, aborted: &[AbortedTxn]) {
        let range = |&AbortedTxn { producer_id, first_offset, last_offset, .. }| AbortedRange {
            producer_id,
            first_offset,
            last_offset,
        };
        self.footer.aborted = aborted.iter().map(range).collect();
    }

    /// Encodes the chunk for upload as object `id`. Returns its entry for the partition's manifest, and the
    /// parts of the object: the batches and the footer. If the records have no timestamp, retention is measured
    /// from `now`.
    pub fn seal(self, id: ObjectId, now: Timestamp) -> (ManifestEntry, Vec<Bytes>) {
        let footer = sealed::seal(FOOTER_TAG, &self.footer);
        let timestamps = self.footer.blocks.iter().map(|block| block.max_timestamp);
        let max_timestamp = timestamps.max().unwrap_or(Timestamp::NONE);
        let entry = ManifestEntry {
            id,
            height: 0,
            start: self.footer.start,
            end: self.footer.end,
            bytes: self.batches.len() as u64,
            footer_bytes: footer.len() as u64,
            chunks: 1,
            max_timestamp,
            retention_timestamp: if max_timestamp.0 < 0 { now } else { max_timestamp },
        };
        (entry, vec![self.batches, footer])
    }

    /// Like [`Chunk::seal`], but retention is measured from `since` even if the records have earlier timestamps.
    pub(crate) fn seal_aged_from(self, id: ObjectId, since: Timestamp) -> (ManifestEntry, Vec<Bytes>) {
        let (entry, parts) = self.seal(id, since);
        (ManifestEntry { retention_timestamp: entry.retention_timestamp.max(since), ..entry }, parts)
    }
}
