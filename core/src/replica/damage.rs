//! Damaged records: what a replica does whose log no longer holds what was written to it.
//!
//! ```text
//!  Damaged{first, next} ──▶ another replica can take over? ── yes ──▶ Offline(Damaged): it is reported and fetched anew
//!                                      └── no ──▶ the replica goes on; whoever reads in the gap is told so
//! ```
//!
//! The last complete replica stays, because its log may hold all that is left. It serves the records before and behind
//! the damage and takes new ones. It gives way as soon as another replica is in sync.
//!
//! Which bytes are damaged the shell finds out when it reads them: here are offsets only.

use super::{Effect, FetchBounds, Offline, Replica, Role};
use crate::error_code::ErrorCode;
use crate::ids::Offset;
use crate::machine::Outbox;

/// Offsets whose records are damaged. Sorted; none touches another.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LostOffsets(Vec<LostRange>);

/// A stretch of offsets whose records cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LostRange {
    /// The first lost offset.
    pub first: Offset,
    /// The offset behind the last lost one.
    pub next: Offset,
}

impl LostOffsets {
    /// Whether nothing is lost.
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The ranges, in order.
    pub fn ranges(&self) -> &[LostRange] {
        &self.0
    }

    /// The range that holds an offset.
    pub fn range_with(&self, offset: Offset) -> Option<LostRange> {
        self.0.iter().copied().find(|range| range.first <= offset && offset < range.next)
    }

    /// Where the first range behind `offset` begins.
    fn begins_behind(&self, offset: Offset) -> Option<Offset> {
        self.0.iter().map(|range| range.first).find(|first| *first > offset)
    }

    /// Adds a range; what it touches becomes one with it.
    fn add(&mut self, LostRange { mut first, mut next }: LostRange) {
        self.0.retain(|known| {
            let is_apart = known.next < first || known.first > next;
            if !is_apart {
                (first, next) = (first.min(known.first), next.max(known.next));
            }
            is_apart
        });
        let at = self.0.partition_point(|known| known.first < first);
        self.0.insert(at, LostRange { first, next });
    }

    /// The log lies between these ends now.
    fn keep(&mut self, start: Offset, end: Offset) {
        self.0.retain(|range| range.next > start && range.first < end);
    }

    fn assert_invariants(&self) {
        assert!(self.0.iter().all(|range| range.first < range.next), "a lost range has offsets");
        assert!(self.0.is_sorted_by(|a, b| a.next < b.first), "lost ranges are in order and apart");
    }
}

impl Replica {
    /// The offsets whose records are lost here, and that no other replica could bring back so far.
    pub const fn lost(&self) -> &LostOffsets {
        &self.lost
    }

    /// Takes note of damaged records. What to do about them is decided behind every input: see [`Replica::give_way`].
    pub(super) fn damaged(&mut self, range: LostRange) {
        if !self.has_ended() && range.first < range.next {
            self.lost.add(range);
        }
    }

    /// Ends this replica if its records are damaged and another one has them all.
    pub(super) fn give_way(&mut self, out: &mut Outbox<Effect>) {
        self.lost.keep(self.log.local_start, self.log.end);
        if self.lost.is_empty() {
            return;
        }
        let can_be_replaced = match &self.role {
            Role::Leader(leader) => leader.isr.has_successor(),
            Role::Follower(follower) => follower.leader.is_some(),
            Role::Offline(_) => false,
        };
        if can_be_replaced {
            self.end(Offline::Damaged, out);
        }
    }

    /// What of these bounds can be read from `offset` on: nothing in a gap, and nothing beyond the next one.
    pub(super) fn around_damage(
        &self,
        offset: Offset,
        bounds: FetchBounds,
    ) -> Result<FetchBounds, ErrorCode> {
        if self.lost.range_with(offset).is_some() {
            return Err(ErrorCode::CorruptMessage);
        }
        let end = self.lost.begins_behind(offset).map_or(bounds.end, |gap| gap.min(bounds.end));
        Ok(FetchBounds { end, ..bounds })
    }

    pub(super) fn assert_lost_invariants(&self) {
        self.lost.assert_invariants();
    }
}
