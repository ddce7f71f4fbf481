//! The stored forms of the journal's blocks, entries and state.
//!
//! Every block starts with its own header, so a client's record can never be mistaken for the start of a frame.
//!
//! Every sector of a block ends with a *stamp*, which names the lap of the ring in which it was written. A device
//! writes a sector entirely or not at all, so a torn block has a sector of an earlier lap, and a damaged block
//! does not.

use super::LogPosition;
use crate::batch::crc32c;
use crate::ids::TopicPartition;
use crate::sorted::SortedMap;
use bytes::{Buf, BufMut};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::ops::Range;

/// The size of a block. Frames never share a block, so a torn write cannot harm an acknowledged frame.
pub const BLOCK_BYTES: usize = 4096;

const CHECKSUM_BYTES: usize = 4;
/// The checksum, the block's number, the frame's first and end blocks, and the length of the payload.
const BLOCK_HEADER_BYTES: usize = CHECKSUM_BYTES + 3 * 8 + 2;
pub(super) const BLOCK_PAYLOAD_BYTES: usize = BLOCK_BODY_BYTES - BLOCK_HEADER_BYTES;

pub(super) const SECTOR_BYTES: usize = 512;
/// The start of a stamp. The lap follows as a single byte, which even a failed write cannot split.
const STAMP_PREFIX: &[u8] = b"lap";
const SECTOR_BODY_BYTES: usize = SECTOR_BYTES - STAMP_PREFIX.len() - 1;
/// The size of a block without its stamps.
const BLOCK_BODY_BYTES: usize = BLOCK_BYTES / SECTOR_BYTES * SECTOR_BODY_BYTES;

/// The last byte of a stamp.
#[derive(Clone, Copy, Debug)]
pub(super) struct Lap(u8);

impl Lap {
    const UNUSED: Self = Self(u8::MAX);

    pub(super) const fn of_block(number: u64, ring_block_count: u64) -> Self {
        Self((number / ring_block_count % Self::UNUSED.0 as u64) as u8)
    }

    /// Appends the sectors of the block with this `body` to `out`.
    fn stamp(self, body: &[u8; BLOCK_BODY_BYTES], out: &mut Vec<u8>) {
        for sector in body.chunks(SECTOR_BODY_BYTES) {
            out.put_slice(sector);
            out.put_slice(STAMP_PREFIX);
            out.put_u8(self.0);
        }
    }

    /// Whether `block` has a sector that this lap has provably not written.
    pub(super) fn has_unwritten_sector(self, block: &[u8; BLOCK_BYTES]) -> bool {
        let mut laps =
            block.chunks(SECTOR_BYTES).map(|sector| sector[SECTOR_BODY_BYTES..].strip_prefix(STAMP_PREFIX));
        laps.any(|lap| lap.is_some_and(|lap| lap != [self.0]))
    }
}

/// Returns the content with which each block of a new ring must be filled.
pub fn unused_block() -> Vec<u8> {
    let mut block = Vec::with_capacity(BLOCK_BYTES);
    Lap::UNUSED.stamp(&[0; BLOCK_BODY_BYTES], &mut block);
    block
}

/// One block of a frame.
#[derive(Debug)]
pub(super) struct Block<'a> {
    /// The number of blocks that the journal has written before this one. It does not wrap with the ring.
    pub(super) number: u64,
    /// The numbers of all blocks of this block's frame.
    pub(super) frame: Range<u64>,
    pub(super) payload: Cow<'a, [u8]>,
}

impl Block<'_> {
    pub(super) fn encode(&self, lap: Lap, out: &mut Vec<u8>) {
        assert!(self.payload.len() <= BLOCK_PAYLOAD_BYTES, "the caller splits a frame into blocks");
        let mut body = [0; BLOCK_BODY_BYTES];
        let mut rest = &mut body[CHECKSUM_BYTES..];
        rest.put_u64(self.number);
        rest.put_u64(self.frame.start);
        rest.put_u64(self.frame.end);
        rest.put_u16(self.payload.len() as u16);
        rest.put_slice(&self.payload);
        let checksum = crc32c(&body[CHECKSUM_BYTES..BLOCK_HEADER_BYTES + self.payload.len()]);
        body[..CHECKSUM_BYTES].copy_from_slice(&checksum.to_be_bytes());
        lap.stamp(&body, out);
    }

    /// Returns `None` if the block was never written, or is torn or damaged.
    pub(super) fn decode(block: &[u8; BLOCK_BYTES]) -> Option<Self> {
        let mut bytes = Vec::with_capacity(BLOCK_BODY_BYTES);
        block.chunks(SECTOR_BYTES).for_each(|sector| bytes.put_slice(&sector[..SECTOR_BODY_BYTES]));
        let mut rest = &bytes[..];
        let checksum = rest.get_u32();
        let number = rest.get_u64();
        let frame = rest.get_u64()..rest.get_u64();
        let len = usize::from(rest.get_u16());
        let payload = rest.get(..len)?;
        let is_intact = checksum == crc32c(&bytes[CHECKSUM_BYTES..BLOCK_HEADER_BYTES + len]);
        (is_intact && frame.contains(&number)).then(|| Self {
            number,
            frame,
            payload: payload.to_vec().into(),
        })
    }
}

/// Bytes that a log has appended to one of its segment files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JournalEntry<'a> {
    pub partition: TopicPartition,
    /// The name of the log's directory, which saves a replay from searching all directories for the topic id.
    pub directory: &'a str,
    pub start: LogPosition,
    pub bytes: &'a [u8],
}

impl<'a> JournalEntry<'a> {
    pub(super) const fn range(&self) -> Range<LogPosition> {
        self.start..self.start.plus(self.bytes.len())
    }

    pub(super) fn encode(&self, sequence: u64, out: &mut Vec<u8>) {
        let header = (sequence, self.partition, self.directory, self.start, self.bytes.len());
        postcard::to_extend(&header, out).expect("numbers and strings always encode");
        out.put_slice(self.bytes);
    }

    /// Removes the first entry from `payload`, and returns it with its sequence number.
    pub(super) fn decode(payload: &mut &'a [u8]) -> Option<(u64, Self)> {
        let ((sequence, partition, directory, start, len), rest) = postcard::take_from_bytes(payload).ok()?;
        let (bytes, rest) = rest.split_at_checked(len)?;
        *payload = rest;
        Some((sequence, Self { partition, directory, start, bytes }))
    }
}

/// Forbids the replay of a log's older entries into a range that the log has since removed or rewritten.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Revocation {
    /// The sequence number of the first entry to which the revocation does not apply.
    pub(super) before_sequence: u64,
    pub(super) range: Range<LogPosition>,
}

/// Everything that a replay needs besides the blocks. It is stored outside the ring, so that a log can revoke
/// its entries while the ring is full or cannot be written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JournalState {
    pub(super) block_count: u64,
    /// The number of the first block that no checkpoint has covered.
    pub(super) start: u64,
    pub(super) revocations: SortedMap<TopicPartition, Vec<Revocation>>,
}

impl JournalState {
    /// Returns the size of the ring's file.
    pub const fn ring_bytes(&self) -> u64 {
        self.block_count * BLOCK_BYTES as u64
    }

    /// Encodes the state with a checksum. The data directory's format number is its version.
    pub fn encode(&self) -> Vec<u8> {
        let body = postcard::to_vec(self).expect("maps and numbers always encode");
        [&crc32c(&body).to_be_bytes()[..], &body].concat()
    }

    /// Returns `None` if `bytes` are damaged.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (checksum, body) = bytes.split_first_chunk()?;
        if u32::from_be_bytes(*checksum) != crc32c(body) {
            return None;
        }
        postcard::from_bytes(body).ok()
    }

    pub(super) fn revocations_of(&self, partition: TopicPartition) -> &[Revocation] {
        self.revocations.get(&partition).map_or(&[], Vec::as_slice)
    }
}

/// Returns the positions that both ranges contain. The result is empty if they are disjoint.
pub(super) fn intersection(first: &Range<LogPosition>, second: &Range<LogPosition>) -> Range<LogPosition> {
    first.start.max(second.start)..first.end.min(second.end)
}
