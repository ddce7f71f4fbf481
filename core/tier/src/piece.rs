//! A piece: a run of whole batches, exactly as the log has them, and a footer behind them.
//!
//! ```text
//!  | block | block | block | footer |
//!  0                       bytes    bytes + footer bytes        (both are in the list's entry)
//! ```
//!
//! A block is what one request reads. It ends with a batch, and has a checksum of its own, because that of a batch does not
//! cover its offset and epoch. A piece can be read alone: all its transactions were decided when it was made.

use crate::list::Entry;
use crate::sealed::{self, FormatError, Tag};
use bytes::Bytes;
use highwater_core::batch::{BatchHeader, crc32c, whole_batches};
use highwater_core::ids::{Offset, ProducerId};
use highwater_core::replica::Aborted;
use highwater_core::tier::ObjectId;
use highwater_core::time::Timestamp;
use serde::{Deserialize, Serialize};
use std::ops::Range;

const FOOTER_TAG: Tag = *b"HWft";

/// Whole batches of a piece that are read together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Block {
    /// Where it begins in the object.
    pub position: u64,
    /// Its size.
    pub bytes: u32,
    /// The base offset of its first batch. That may lie before the piece's start, if the log began inside of the batch.
    pub first: Offset,
    /// The offset behind its last batch.
    pub end: Offset,
    /// The largest timestamp of its batches.
    pub max_timestamp: Timestamp,
    /// The CRC-32C of its bytes.
    pub crc: u32,
}

impl Block {
    /// Where it lies in the object.
    pub const fn range(&self) -> Range<u64> {
        self.position..self.position + self.bytes as u64
    }

    /// Checks that these bytes are the block.
    pub fn check(&self, bytes: &[u8]) -> Result<(), FormatError> {
        let is_intact = bytes.len() == self.bytes as usize && crc32c(bytes) == self.crc;
        if is_intact { Ok(()) } else { Err(FormatError::Checksum) }
    }
}

/// An aborted transaction with records in a piece. Its marker may lie in a later one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AbortedRange {
    pub producer_id: ProducerId,
    /// The offset of its first record, or of the first that the uploading replica had.
    pub first_offset: Offset,
    /// The offset of its marker.
    pub last_offset: Offset,
}

/// What a reader has to know of a piece.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Footer {
    /// The first offset that the piece stands for.
    pub start: Offset,
    /// The offset behind the last.
    pub end: Offset,
    /// Its blocks, in order. There are none if the records were [lost](Footer::is_lost).
    pub blocks: Vec<Block>,
    /// The aborted transactions that touch it, in the order of their markers.
    pub aborted: Vec<AbortedRange>,
}

impl Footer {
    /// Reads the footer of the piece that a list's entry names.
    pub fn decode(bytes: &[u8], entry: &Entry) -> Result<Self, FormatError> {
        let footer: Self = sealed::open(FOOTER_TAG, bytes)?;
        let mut position = 0;
        for block in &footer.blocks {
            if block.position != position || block.bytes == 0 || block.first >= block.end {
                return Err(FormatError::Malformed("its blocks do not follow each other"));
            }
            position = block.range().end;
        }
        let ends_rise = footer.blocks.is_sorted_by(|a, b| a.end <= b.first);
        let reaches_end = footer.blocks.last().is_none_or(|last| last.end == footer.end);
        let is_of_entry = (footer.start, footer.end, position) == (entry.start, entry.end, entry.bytes);
        if !ends_rise || !reaches_end || !is_of_entry {
            return Err(FormatError::Malformed("it is not the chunk that the manifest names"));
        }
        Ok(footer)
    }

    /// Whether the piece stands for records that were damaged on the only replica before they were uploaded.
    pub const fn is_lost(&self) -> bool {
        self.blocks.is_empty()
    }

    /// The number of the first block that has a record at or behind `offset`.
    pub fn block_at(&self, offset: Offset) -> Option<usize> {
        let number = self.blocks.partition_point(|block| block.end <= offset);
        (number < self.blocks.len()).then_some(number)
    }

    /// The aborted transactions that may have records at or behind `from`, and before `until`.
    pub fn aborted_within(&self, from: Offset, until: Offset) -> Vec<Aborted> {
        let later = &self.aborted[self.aborted.partition_point(|range| range.last_offset < from)..];
        let touching = later.iter().filter(|range| range.first_offset < until);
        let aborted = touching.map(|&AbortedRange { producer_id, first_offset, last_offset }| Aborted {
            producer_id,
            first_offset,
            last_offset,
            // Only a search in a replica's index needs it.
            stable_offset: first_offset,
        });
        aborted.collect()
    }
}

/// A piece that is ready to be uploaded.
#[derive(Clone, Debug)]
pub struct Piece {
    pub batches: Bytes,
    /// What describes them.
    pub footer: Footer,
}

impl Piece {
    /// A piece from `start` on, of the whole batches that `read` begins with. `None` if there is no such batch.
    ///
    /// `observe` sees each batch once. The caller adds the aborted transactions with [`Piece::set_aborted`].
    pub fn of(
        start: Offset,
        read: &Bytes,
        block_bytes: usize,
        mut observe: impl FnMut(&BatchHeader, &Bytes),
    ) -> Option<Self> {
        let mut blocks: Vec<Block> = Vec::new();
        let mut position = 0;
        for (header, batch) in whole_batches(read.clone()) {
            observe(&header, &batch);
            let bytes = u32::try_from(batch.len()).expect("the length of a batch is an i32");
            let (first, end, max_timestamp) =
                (header.base_offset, header.next_offset(), header.max_timestamp);
            match blocks.last_mut().filter(|block| block.bytes as usize + batch.len() <= block_bytes) {
                Some(block) => {
                    block.bytes += bytes;
                    block.end = end;
                    block.max_timestamp = block.max_timestamp.max(max_timestamp);
                }
                None => {
                    blocks.push(Block {
                        position: position as u64,
                        bytes,
                        first,
                        end,
                        max_timestamp,
                        crc: 0,
                    });
                }
            }
            position += batch.len();
        }
        for block in &mut blocks {
            block.crc = crc32c(&read[block.position as usize..][..block.bytes as usize]);
        }
        let end = blocks.last()?.end;
        Some(Self {
            batches: read.slice(..position),
            footer: Footer { start, end, blocks, aborted: Vec::new() },
        })
    }

    /// A piece that stands for lost records.
    pub const fn lost(start: Offset, end: Offset) -> Self {
        Self { batches: Bytes::new(), footer: Footer { start, end, blocks: Vec::new(), aborted: Vec::new() } }
    }

    /// Notes the aborted transactions that touch it.
    pub fn set_aborted(&mut self, aborted: &[Aborted]) {
        let range = |&Aborted { producer_id, first_offset, last_offset, .. }| AbortedRange {
            producer_id,
            first_offset,
            last_offset,
        };
        self.footer.aborted = aborted.iter().map(range).collect();
    }

    /// Its entry for the list, and the parts of its object. Records without a timestamp age from `now` on.
    pub fn seal(self, id: ObjectId, now: Timestamp) -> (Entry, Vec<Bytes>) {
        let footer = sealed::seal(FOOTER_TAG, &self.footer);
        let timestamps = self.footer.blocks.iter().map(|block| block.max_timestamp);
        let max_timestamp = timestamps.max().unwrap_or(Timestamp::NONE);
        let entry = Entry {
            id,
            height: 0,
            start: self.footer.start,
            end: self.footer.end,
            bytes: self.batches.len() as u64,
            footer_bytes: footer.len() as u64,
            pieces: 1,
            max_timestamp,
            ages_from: if max_timestamp.0 < 0 { now } else { max_timestamp },
        };
        (entry, vec![self.batches, footer])
    }
}
