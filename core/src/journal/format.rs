//! The stored forms of the journal's blocks, entries and state.
//!
//! Every block starts with its own header, so a client's record can never be mistaken for the start of a frame.

use super::LogPosition;
use crate::batch::crc32c;
use crate::ids::TopicPartition;
use crate::sorted::SortedMap;
use bytes::{Buf, BufMut};
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// The size of a block. Frames never share a block, so a torn write cannot harm an acknowledged frame.
pub const BLOCK_BYTES: usize = 4096;

const CHECKSUM_BYTES: usize = 4;
/// The checksum, the block's number, the frame's first and end blocks, and the length of the payload.
const BLOCK_HEADER_BYTES: usize = CHECKSUM_BYTES + 3 * 8 + 2;
pub(super) const BLOCK_PAYLOAD_BYTES: usize = BLOCK_BYTES - BLOCK_HEADER_BYTES;

/// One block of a frame.
#[derive(Debug)]
pub(super) struct Block<'a> {
    /// The number of blocks that the journal has written before this one. It does not wrap with the ring.
    pub(super) number: u64,
    /// The numbers of all blocks of this block's frame.
    pub(super) frame: Range<u64>,
    pub(super) payload: &'a [u8],
}

impl<'a> Block<'a> {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        assert!(self.payload.len() <= BLOCK_PAYLOAD_BYTES, "the caller splits a frame into blocks");
        let start = out.len();
        out.put_u32(0);
        out.put_u64(self.number);
        out.put_u64(self.frame.start);
        out.put_u64(self.frame.end);
        out.put_u16(self.payload.len() as u16);
        out.put_slice(self.payload);
        let (checksum, checked) = out[start..].split_at_mut(CHECKSUM_BYTES);
        checksum.copy_from_slice(&crc32c(checked).to_be_bytes());
        out.resize(start + BLOCK_BYTES, 0);
    }

    /// Returns `None` if the block was never written, or is torn or damaged.
    pub(super) fn decode(bytes: &'a [u8; BLOCK_BYTES]) -> Option<Self> {
        let mut rest = &bytes[..];
        let checksum = rest.get_u32();
        let number = rest.get_u64();
        let frame = rest.get_u64()..rest.get_u64();
        let len = usize::from(rest.get_u16());
        let payload = rest.get(..len)?;
        let is_intact = checksum == crc32c(&bytes[CHECKSUM_BYTES..BLOCK_HEADER_BYTES + len]);
        (is_intact && frame.contains(&number)).then_some(Self { number, frame, payload })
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
        *out = postcard::to_extend(&header, std::mem::take(out)).expect("numbers and strings always encode");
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
        let body = postcard::to_allocvec(self).expect("maps and numbers always encode");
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
