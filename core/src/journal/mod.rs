//! The decisions of the journal, which makes small appends to any number of logs durable with one sync.
//!
//! The journal is a redo log in a ring of prewritten blocks. An *entry* repeats bytes that a log has already
//! written to a segment file, and a *frame* holds the entries that share one sync. A *checkpoint* later syncs
//! the segment files, and so frees the blocks. Only a start after a crash reads the journal.
//!
//! ```text
//!  append ─▶ JournalTail ─▶ JournalRing::stage ─▶ take_frame ─▶ write and sync ─▶ acknowledge
//!                 └─ large, or after bytes that are not durable ─▶ sync the segment ──┘
//! ```
//!
//! | type | what it decides |
//! | --- | --- |
//! | [`JournalTail`] | whether the newest bytes of one log may use the journal |
//! | [`JournalRing`] | whether an entry fits, when blocks are free, and which entries are revoked |
//! | [`JournalScan`] | which bytes a start writes back, and whether the journal is torn or damaged |
//!
//! `docs/internals/journal.md` describes the files and the reasons for this design.

mod format;
mod replay;
mod ring;
mod tail;
#[cfg(test)]
mod tests;

pub use format::{BLOCK_BYTES, JournalEntry, JournalState, unused_block};
pub use replay::{JournalScan, SegmentName, SegmentWrite};
pub use ring::{JournalFrame, JournalMark, JournalRing};
pub use tail::JournalTail;

use crate::ids::Offset;
use serde::{Deserialize, Serialize};

/// A byte position in a log: a segment, and a position in that segment's file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogPosition {
    /// The base offset of the segment.
    pub segment: Offset,
    /// The byte position in the segment's file.
    pub position: u64,
}

impl LogPosition {
    /// The first position of any log.
    pub const MIN: Self = Self::start_of(Offset::ZERO);
    /// A position after the end of any log.
    pub const MAX: Self = Self::start_of(Offset(i64::MAX));

    /// Returns the position of the first byte of the segment with the base offset `segment`.
    pub const fn start_of(segment: Offset) -> Self {
        Self { segment, position: 0 }
    }

    const fn plus(self, bytes: usize) -> Self {
        Self { position: self.position + bytes as u64, ..self }
    }

    /// Returns the number of bytes of this position's segment that lie between `earlier` and this position.
    fn segment_bytes_since(self, earlier: Self) -> u64 {
        let from = earlier.clamp(Self::start_of(self.segment), self);
        self.position - from.position
    }
}
