//! Plans the replay of a journal after a crash, and distinguishes a torn last frame from damage.
//!
//! A replay writes bytes to the positions at which a log had already written them, so it is idempotent.

use super::format::{BLOCK_BYTES, Block, JournalEntry, JournalState, Lap, intersection};
use crate::guard;
use crate::ids::{Offset, TopicPartition};
use crate::sorted::SortedMap;
use std::borrow::Cow;

/// Identifies the segment file to which journal entries belong.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SegmentName {
    pub partition: TopicPartition,
    pub directory: String,
    pub base: Offset,
}

/// The bytes of consecutive entries, and their position in the segment file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentWrite {
    pub position: u64,
    pub bytes: Vec<u8>,
}

/// The result of reading the journal's ring.
#[derive(Debug, Default)]
pub struct JournalScan {
    /// The writes of all intact frames, in their original order and without the revoked bytes.
    pub writes: SortedMap<SegmentName, Vec<SegmentWrite>>,
    /// The file position of the first frame that was synced and is no longer intact.
    pub damaged_position: Option<u64>,
}

impl JournalScan {
    /// Reads `ring`, the content of the file that `state` describes.
    pub fn new(state: &JournalState, ring: &[u8]) -> Self {
        let reader = RingReader { blocks: ring.as_chunks().0, block_count: state.block_count };
        let mut scan = Self::default();
        if (ring.len() as u64) < state.ring_bytes() {
            scan.damaged_position = Some(ring.len() as u64);
        }
        let mut first_incomplete = None;
        let mut number = state.start;
        while number < state.start + state.block_count {
            // The writer starts a frame only after it has synced the previous one. Any block of a later frame
            // therefore proves that the incomplete frame was once durable.
            if let Some(incomplete) = first_incomplete
                && reader.block(number).is_some_and(|block| block.frame.start > incomplete)
            {
                scan.damaged_position.get_or_insert(reader.position(incomplete));
            }
            let Some(payloads) = reader.frame(number) else {
                first_incomplete.get_or_insert(number);
                number += 1;
                continue;
            };
            if scan.add_frame(state, &payloads.concat()).is_none() {
                scan.damaged_position.get_or_insert(reader.position(number));
            }
            number += payloads.len() as u64;
        }
        if let Some(incomplete) = first_incomplete.filter(|first| !reader.is_torn(*first)) {
            scan.damaged_position.get_or_insert(reader.position(incomplete));
        }
        scan
    }

    /// Adds the entries of a frame. Returns `None` if they do not parse.
    fn add_frame(&mut self, state: &JournalState, mut payload: &[u8]) -> Option<()> {
        while !payload.is_empty() {
            let (sequence, mut entry) = JournalEntry::decode(&mut payload)?;
            for revocation in state.revocations_of(entry.partition) {
                let overlap = intersection(&entry.range(), &revocation.range);
                if !guard!(
                    JournalEntryNotRevoked,
                    sequence >= revocation.before_sequence || overlap.is_empty()
                ) {
                    entry.bytes = &entry.bytes[..overlap.start.segment_bytes_since(entry.start) as usize];
                }
            }
            if !entry.bytes.is_empty() {
                self.add_entry(&entry);
            }
        }
        Some(())
    }

    fn add_entry(&mut self, &JournalEntry { partition, directory, start, bytes }: &JournalEntry<'_>) {
        let segment = SegmentName { partition, directory: directory.to_owned(), base: start.segment };
        let writes = self.writes.entry(segment).or_default();
        match writes.last_mut() {
            Some(last) if last.position + last.bytes.len() as u64 == start.position => {
                last.bytes.extend_from_slice(bytes);
            }
            _ => writes.push(SegmentWrite { position: start.position, bytes: bytes.to_vec() }),
        }
    }
}

/// Looks up the blocks of a ring by their numbers.
struct RingReader<'a> {
    blocks: &'a [[u8; BLOCK_BYTES]],
    block_count: u64,
}

impl<'a> RingReader<'a> {
    const fn position(&self, number: u64) -> u64 {
        number % self.block_count * BLOCK_BYTES as u64
    }

    fn slot(&self, number: u64) -> Option<&'a [u8; BLOCK_BYTES]> {
        self.blocks.get((number % self.block_count) as usize)
    }

    /// Whether the incomplete frame at block `first` was never written completely, so that no producer has
    /// received an acknowledgement for it.
    fn is_torn(&self, first: u64) -> bool {
        let missing = (first..first + self.block_count).find(|number| self.block(*number).is_none());
        missing.is_some_and(|number| {
            self.slot(number)
                .is_some_and(|slot| Lap::of_block(number, self.block_count).has_unwritten_sector(slot))
        })
    }

    /// Returns the block `number`, unless its slot is invalid or still has a block of an earlier lap.
    fn block(&self, number: u64) -> Option<Block<'a>> {
        let block = Block::decode(self.slot(number)?)?;
        guard!(JournalBlockOfThisLap, block.number == number).then_some(block)
    }

    /// Returns the payload of each block of the frame that starts at block `first`, if all of them are intact.
    fn frame(&self, first: u64) -> Option<Vec<Cow<'a, [u8]>>> {
        let frame = self.block(first).filter(|block| block.number == block.frame.start)?.frame;
        frame.map(|number| Some(self.block(number)?.payload)).collect()
    }
}
