//! Handles records that are corrupt or unreadable in a replica's log. After the shell reports a damaged range:
//!
//! - If another replica can take over, this replica becomes `Offline(Damaged)`. The failure is reported, and
//!   the log is replicated again.
//! - Otherwise the replica stays online, and reads inside the damaged range fail with `CORRUPT_MESSAGE`.
//!
//! The last complete replica stays online because its log may hold the only remaining copy. It serves the
//! records before and after the damage, and accepts new records. It goes offline as soon as another replica is
//! in sync.
//!
//! The shell detects the damaged bytes when it reads them. This module deals only in offsets.

use super::{FetchBounds, OfflineReason, Replica, ReplicaEffect, ReplicaRole};
use crate::error_code::ErrorCode;
use crate::ids::Offset;
use crate::machine::Outbox;

/// The offset ranges of a log whose records are damaged. The ranges are sorted, and neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LostOffsets(Vec<LostRange>);

/// A range of offsets whose records are corrupt or unreadable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LostRange {
    /// The offset of the first damaged record.
    pub first: Offset,
    /// The offset after the last damaged record.
    pub next: Offset,
}

impl LostOffsets {
    /// Returns whether the log has no damaged offsets.
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the ranges of damaged offsets in ascending order.
    pub fn ranges(&self) -> &[LostRange] {
        &self.0
    }

    /// Returns the range of damaged offsets that contains `offset`, if any.
    pub fn range_containing(&self, offset: Offset) -> Option<LostRange> {
        self.0.iter().copied().find(|range| range.first <= offset && offset < range.next)
    }

    /// Returns the first offset of the next damaged range that starts after `offset`, if any.
    fn next_range_start(&self, offset: Offset) -> Option<Offset> {
        self.0.iter().map(|range| range.first).find(|first| *first > offset)
    }

    /// Adds a range of damaged offsets, merging it with all overlapping and adjacent ranges.
    fn add(&mut self, LostRange { mut first, mut next }: LostRange) {
        self.0.retain(|existing| {
            let is_separate = existing.next < first || existing.first > next;
            if !is_separate {
                (first, next) = (first.min(existing.first), next.max(existing.next));
            }
            is_separate
        });
        let index = self.0.partition_point(|existing| existing.first < first);
        self.0.insert(index, LostRange { first, next });
    }

    /// Drops the damaged ranges that are entirely outside the log's current offsets, `start..end`.
    fn retain_within(&mut self, start: Offset, end: Offset) {
        self.0.retain(|range| range.next > start && range.first < end);
    }

    fn assert_invariants(&self) {
        assert!(self.0.iter().all(|range| range.first < range.next), "a lost range is not empty");
        assert!(self.0.is_sorted_by(|a, b| a.next < b.first), "lost ranges are sorted and not adjacent");
    }
}

impl Replica {
    /// Returns the offsets whose records are damaged in this log and have not been restored from another
    /// replica.
    pub const fn lost_offsets(&self) -> &LostOffsets {
        &self.lost
    }

    /// Records a range of damaged offsets, unless the range is empty or the replica is permanently offline.
    /// [`Replica::go_offline_if_replaceable`], which runs after every input, decides whether the replica stays
    /// online.
    pub(super) fn record_damage(&mut self, range: LostRange) {
        if !self.is_terminated() && range.first < range.next {
            self.lost.add(range);
        }
    }

    /// Takes this replica offline if its log has damaged records and another replica can replace it. A leader
    /// needs another ISR member that is neither fenced nor shutting down. A follower only needs the partition
    /// to have a leader.
    pub(super) fn go_offline_if_replaceable(&mut self, out: &mut Outbox<ReplicaEffect>) {
        self.lost.retain_within(self.log.local_start, self.log.end);
        if self.lost.is_empty() {
            return;
        }
        let can_be_replaced = match &self.role {
            ReplicaRole::Leader(leader) => leader.isr.has_successor(),
            ReplicaRole::Follower(follower) => follower.leader.is_some(),
            ReplicaRole::Offline(_) => false,
        };
        if can_be_replaced {
            self.go_offline(OfflineReason::Damaged, out);
        }
    }

    /// Limits the `bounds` of a read from `offset` so that the read stops before the next damaged range. Fails
    /// with `CorruptMessage` if `offset` itself is damaged.
    pub(super) fn limit_to_intact_records(
        &self,
        offset: Offset,
        bounds: FetchBounds,
    ) -> Result<FetchBounds, ErrorCode> {
        if self.lost.range_containing(offset).is_some() {
            return Err(ErrorCode::CorruptMessage);
        }
        let end = self.lost.next_range_start(offset).map_or(bounds.end, |gap| gap.min(bounds.end));
        Ok(FetchBounds { end, ..bounds })
    }

    pub(super) fn assert_lost_invariants(&self) {
        self.lost.assert_invariants();
    }
}
