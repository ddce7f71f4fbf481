//! Handles records that are corrupt or unreadable in a replica's log. After the shell reports a damaged range:
//!
//! - If another replica can take over, this replica becomes `Offline(Damaged)`. The failure is reported, and
//!   the log is replicated again.
//! - Otherwise the replica stays online, and reads inside the damaged range fail with `CORRUPT_MESSAGE`.
//!   Consumers of a tiered log read the uploaded part of that range from the object store.
//!
//! The last complete replica stays online because its log may hold the only remaining copy. It serves the
//! records before and after the damage, and accepts new records. It goes offline as soon as another replica is
//! in sync.
//!
//! A damaged range may contain a transaction's marker. Unless a checkpoint has recorded the outcome, the batches of a
//! transaction that was open at the damage are *undecided*: they count as lost for readers of committed records only.
//!
//! The shell detects the damaged bytes when it reads them. This module deals only in offsets.

use super::{FetchBounds, Isolation, OfflineReason, Replica, ReplicaEffect, ReplicaRole};
use crate::ids::Offset;
use crate::machine::Outbox;
use highwater_protocol::ErrorCode;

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
        self.first_range_from(offset).filter(|range| range.first <= offset)
    }

    /// Returns the range that contains `offset`, or else the next range after it.
    pub fn first_range_from(&self, offset: Offset) -> Option<LostRange> {
        self.0.get(self.0.partition_point(|range| range.next <= offset)).copied()
    }

    /// Adds a range of damaged offsets, merging it with all overlapping and adjacent ranges. Ignores an empty range.
    pub fn add(&mut self, range: LostRange) {
        if range.first >= range.next {
            return;
        }
        let touching = self.0.partition_point(|existing| existing.next < range.first)
            ..self.0.partition_point(|existing| existing.first <= range.next);
        let merged = self.0[touching.clone()].iter().fold(range, |merged, existing| LostRange {
            first: merged.first.min(existing.first),
            next: merged.next.max(existing.next),
        });
        self.0.splice(touching, [merged]);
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

    /// Returns the first range at or after `offset` that a reader with `isolation` cannot read from this log. For
    /// `ReadCommitted`, that includes the batches of undecided transactions.
    pub fn first_unreadable_range(&self, offset: Offset, isolation: Isolation) -> Option<LostRange> {
        let damaged = self.lost.first_range_from(offset);
        if isolation == Isolation::ReadUncommitted {
            return damaged;
        }
        // The object store has its own record of the outcomes below the local start.
        let undecided = self.producers.undecided().first_range_from(offset.max(self.log.local_start));
        damaged.into_iter().chain(undecided).min_by_key(|range| range.first)
    }

    /// Returns the range that contains `offset`, if a reader with `isolation` cannot read that offset.
    pub fn unreadable_range_at(&self, offset: Offset, isolation: Isolation) -> Option<LostRange> {
        self.first_unreadable_range(offset, isolation).filter(|range| range.first <= offset)
    }

    /// Whether another replica may have the unreadable record at `offset`. That is the case unless this replica
    /// leads, and every follower has reported in this leader epoch that its log ends at or before `offset`. A
    /// follower cannot copy a damaged record, so a wait for such a follower would never end.
    pub fn may_have_other_copy(&self, offset: Offset) -> bool {
        let ReplicaRole::Leader(leader) = &self.role else { return true };
        // A copy of an undecided batch helps only if it includes the damaged range that follows.
        let offset = self.lost.first_range_from(offset).map_or(offset, |lost| lost.first.max(offset));
        leader.followers_without_fetch().next().is_some()
            || leader.follower_ends().any(|(_, end)| end > offset)
    }

    /// If `offset` is unreadable on the disk, but this log is tiered and has uploaded it, returns the offset up to
    /// which a consumer reads from the object store instead.
    pub fn store_fallback_end(&self, offset: Offset, isolation: Isolation) -> Option<Offset> {
        let range = self.unreadable_range_at(offset, isolation)?;
        let pointer = self.pointer();
        let is_uploaded = pointer.is_tiered() && (pointer.start..pointer.end).contains(&offset);
        is_uploaded.then(|| range.next.min(pointer.end))
    }

    /// Returns the end of the last damaged range of a tiered log, as far as it is uploaded. A search by time must use
    /// the object store up to that offset.
    pub fn uploaded_damage_end(&self) -> Option<Offset> {
        let pointer = self.pointer();
        let last =
            self.lost.ranges().iter().rfind(|range| pointer.is_tiered() && range.first < pointer.end)?;
        Some(last.next.min(pointer.end))
    }

    /// Returns the offset that a search by time reports, if the first match on the disk is at `found`. Lost records
    /// directly before that offset may match too, so the result is then their start. A consumer that seeks there
    /// gets an error, instead of skipping them unnoticed.
    pub fn search_result_for(&self, found: Offset) -> Offset {
        let unsearched_from = self.uploaded_damage_end().unwrap_or(self.log.start).max(self.log.start);
        let lost = self.lost.range_containing(found.plus(-1));
        lost.map_or(found, |lost| lost.first.max(unsearched_from).min(found))
    }

    /// Records a range of damaged offsets, unless the range is empty or the replica is permanently offline.
    /// [`Replica::go_offline_if_replaceable`], which runs after every input, decides whether the replica stays
    /// online.
    pub(super) fn record_damage(&mut self, range: LostRange) {
        if !self.is_terminated() {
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

    /// Limits the `bounds` of a read from `offset` so that the read stops before the next unreadable range. Fails
    /// with `CorruptMessage` if `offset` itself is unreadable.
    pub(super) fn limit_to_intact_records(
        &self,
        offset: Offset,
        isolation: Isolation,
        bounds: FetchBounds,
    ) -> Result<FetchBounds, ErrorCode> {
        match self.first_unreadable_range(offset, isolation) {
            None => Ok(bounds),
            Some(range) if range.first <= offset => Err(ErrorCode::CorruptMessage),
            Some(range) => Ok(FetchBounds { end: range.first.min(bounds.end), ..bounds }),
        }
    }

    pub(super) fn assert_lost_invariants(&self) {
        self.lost.assert_invariants();
    }
}
