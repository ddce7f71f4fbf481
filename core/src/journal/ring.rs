//! Allocates the blocks of the journal's ring, and tracks the entries that a replay would still apply.
//!
//! ```text
//!  state.start         committed           head
//!      │ synced frames     │ frame in flight │ open frame │ free ...
//! ```
//!
//! At most one frame is in flight, so a crash can tear only the last frame.

use super::LogPosition;
use super::format::{
    BLOCK_BYTES, BLOCK_PAYLOAD_BYTES, Block, JournalEntry, JournalState, Lap, Revocation, intersection,
};
use crate::guard;
use crate::ids::TopicPartition;
use crate::sorted::SortedMap;
use std::ops::Range;

/// The maximum size of a frame in blocks, which bounds its memory and the time that its sync takes.
const FRAME_BLOCKS_MAX: u64 = 1024;

/// A boundary between two frames.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct JournalMark {
    /// The number of the first block after the boundary.
    block: u64,
    /// The sequence number of the first entry after the boundary.
    sequence: u64,
}

/// A summary of one log's entries in the ring.
#[derive(Debug)]
struct LiveEntries {
    /// A range that contains all of the entries.
    range: Range<LogPosition>,
    last_sequence: u64,
}

/// The entries that share one sync, with the blocks that were allocated for them.
#[derive(Debug)]
pub struct JournalFrame {
    blocks: Range<u64>,
    ring_block_count: u64,
    payload: Vec<u8>,
}

impl JournalFrame {
    /// Encodes the frame, and passes the bytes to `write` with their position in the ring's file. Calls `write`
    /// twice if the frame wraps around the end of the file.
    pub fn write_with<E>(&self, mut write: impl FnMut(u64, &[u8]) -> Result<(), E>) -> Result<(), E> {
        let mut bytes = Vec::with_capacity((self.blocks.end - self.blocks.start) as usize * BLOCK_BYTES);
        for (number, payload) in self.blocks.clone().zip(self.payload.chunks(BLOCK_PAYLOAD_BYTES)) {
            let block = Block { number, frame: self.blocks.clone(), payload: payload.into() };
            block.encode(Lap::of_block(number, self.ring_block_count), &mut bytes);
        }
        let slot = self.blocks.start % self.ring_block_count;
        let bytes_until_end = (self.ring_block_count - slot) as usize * BLOCK_BYTES;
        let (first, wrapped) = bytes.split_at(bytes_until_end.min(bytes.len()));
        write(slot * BLOCK_BYTES as u64, first)?;
        if wrapped.is_empty() { Ok(()) } else { write(0, wrapped) }
    }
}

/// The writer's view of the journal. See the [module](self).
#[derive(Debug)]
pub struct JournalRing {
    state: JournalState,
    committed: JournalMark,
    head: JournalMark,
    open_frame: Vec<u8>,
    next_sequence: u64,
    /// The end of the last frame that failed. Until a checkpoint has passed it the ring accepts no entry,
    /// because a replay would take the failed frame for damage if an intact one followed.
    failed_until: u64,
    live: SortedMap<TopicPartition, LiveEntries>,
}

impl JournalRing {
    /// Creates an empty ring for a file of `block_count` [unused](super::unused_block) blocks.
    pub fn new(block_count: u64) -> Self {
        assert!(block_count > 0, "a ring needs a block");
        Self {
            state: JournalState { block_count, start: 0, revocations: SortedMap::new() },
            committed: JournalMark::default(),
            head: JournalMark::default(),
            open_frame: Vec::new(),
            next_sequence: 0,
            failed_until: 0,
            live: SortedMap::new(),
        }
    }

    /// Returns the state that a replay needs now.
    pub const fn state(&self) -> &JournalState {
        &self.state
    }

    /// Returns how much of the ring waits for a checkpoint. It is 0 only if no block does.
    pub const fn used_percent(&self) -> u64 {
        ((self.committed.block - self.state.start) * 100).div_ceil(self.state.block_count)
    }

    /// Adds `entry` to the open frame. Returns `false` if the ring cannot take it, in which case the log must
    /// sync its own files.
    #[must_use]
    pub fn stage(&mut self, entry: &JournalEntry<'_>) -> bool {
        if self.state.start < self.failed_until {
            return false;
        }
        let previous_len = self.open_frame.len();
        entry.encode(self.next_sequence, &mut self.open_frame);
        let blocks = self.open_frame_blocks();
        let used_blocks = self.head.block + blocks - self.state.start;
        if blocks > FRAME_BLOCKS_MAX || !guard!(JournalBlocksFree, used_blocks <= self.state.block_count) {
            self.open_frame.truncate(previous_len);
            return false;
        }
        let mut range = entry.range();
        if let Some(earlier) = self.live.get(&entry.partition) {
            range = range.start.min(earlier.range.start)..range.end.max(earlier.range.end);
        }
        self.live.insert(entry.partition, LiveEntries { range, last_sequence: self.next_sequence });
        self.next_sequence += 1;
        true
    }

    const fn open_frame_blocks(&self) -> u64 {
        self.open_frame.len().div_ceil(BLOCK_PAYLOAD_BYTES) as u64
    }

    /// Closes the open frame and returns it, unless it is empty. The caller writes and syncs it, and then calls
    /// [`Self::commit_frame`] or [`Self::fail_frame`].
    pub fn take_frame(&mut self) -> Option<JournalFrame> {
        assert_eq!(self.committed, self.head, "at most one frame is in flight");
        if self.open_frame.is_empty() {
            return None;
        }
        let blocks = self.head.block..self.head.block + self.open_frame_blocks();
        self.head = JournalMark { block: blocks.end, sequence: self.next_sequence };
        let payload = std::mem::take(&mut self.open_frame);
        Some(JournalFrame { blocks, ring_block_count: self.state.block_count, payload })
    }

    /// Records that the frame in flight is durable.
    pub fn commit_frame(&mut self) {
        assert_ne!(self.committed, self.head, "a frame is in flight");
        self.committed = self.head;
    }

    /// Records that the frame in flight has failed. The open frame fails with it, because its entries may
    /// continue the failed ones.
    pub fn fail_frame(&mut self) {
        assert_ne!(self.committed, self.head, "a frame is in flight");
        self.open_frame.clear();
        self.head.sequence = self.next_sequence;
        self.committed = self.head;
        self.failed_until = self.head.block;
    }

    /// Whether a replay may find an entry of `partition` within `range`, revoked or not.
    pub fn has_entries_in(&self, partition: TopicPartition, range: &Range<LogPosition>) -> bool {
        self.live.get(&partition).is_some_and(|live| !intersection(&live.range, range).is_empty())
    }

    /// Forbids the replay of the entries of `partition` so far into `range`. The caller must store
    /// [`Self::state`] durably before it changes that range of the log.
    pub fn revoke(&mut self, partition: TopicPartition, range: &Range<LogPosition>) {
        assert_eq!(range.end.position, 0, "a replay keeps only the part of an entry before a revoked range");
        let Some(live) = self.live.get(&partition) else { return };
        let range = intersection(&live.range, range);
        let covers_range = |earlier: &Revocation| {
            earlier.before_sequence > live.last_sequence && intersection(&earlier.range, &range) == range
        };
        if !range.is_empty() && !self.state.revocations_of(partition).iter().any(covers_range) {
            let revocation = Revocation { before_sequence: live.last_sequence + 1, range };
            self.state.revocations.entry(partition).or_default().push(revocation);
        }
    }

    /// Returns the end of the completed frames, up to which a checkpoint that starts now frees the ring.
    pub const fn checkpoint_mark(&self) -> JournalMark {
        self.committed
    }

    /// Returns the state to store once the segments of all entries before `mark` are synced.
    pub fn state_after_checkpoint(&self, mark: JournalMark) -> JournalState {
        assert!(self.state.start <= mark.block, "checkpoints complete in order");
        assert!(mark.block <= self.committed.block, "a checkpoint covers only completed frames");
        let mut state = JournalState { start: mark.block, ..self.state.clone() };
        state.revocations.retain(|_, revocations| {
            revocations.retain(|revocation| revocation.before_sequence > mark.sequence);
            !revocations.is_empty()
        });
        state
    }

    /// Frees the blocks before `mark`, after [`Self::state_after_checkpoint`] has become durable.
    pub fn complete_checkpoint(&mut self, mark: JournalMark) {
        self.state = self.state_after_checkpoint(mark);
        self.live.retain(|_, live| live.last_sequence >= mark.sequence);
    }
}
