//! Compares the offsets of a copy with those of a live topic.

use crate::history::CopiedPartition;
use crate::restore::{CutReason, RestorePlan};
use highwater_core::ids::Offset;
use std::ops::Range;

/// Consecutive offsets in one partition of a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionRange {
    /// The partition's index.
    pub index: usize,
    pub offsets: Range<Offset>,
}

/// The reason why the offsets of a live topic are unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogQueryError {
    /// The cluster has not reported the topic's status, usually because the user may not describe the topic.
    StatusUnavailable,
    /// A partition has no leader that responds.
    LeaderUnavailable,
}

impl PartitionRange {
    fn non_empty(index: usize, offsets: Range<Offset>) -> Option<Self> {
        (!offsets.is_empty()).then_some(Self { index, offsets })
    }

    /// Returns the part of the range from `start` on, if there is any.
    pub(super) fn tail(&self, start: Offset) -> Option<Self> {
        Self::non_empty(self.index, start.max(self.offsets.start)..self.offsets.end)
    }
}

/// Returns the offsets of the `original` that follow the ends of `plan`, except where the requested time ends a log.
pub(super) fn uncopied(plan: &RestorePlan, original: &[PartitionRange]) -> Vec<PartitionRange> {
    let has_time = plan.partitions.iter().any(|end| end.cut.is_some());
    Vec::from_iter(original.iter().filter_map(|log| {
        let end = plan.partitions.get(log.index);
        let is_later_than_time = match end {
            Some(end) => end.cut.as_ref().is_some_and(|cut| cut.reason != CutReason::EndOfStore),
            // After a complete upload, the plan omits only partitions without a record from before the time.
            None => has_time && !plan.may_lack_latest_records,
        };
        if is_later_than_time {
            return None;
        }
        log.tail(end.and_then(|end| end.saved).map_or(Offset::ZERO, |pointer| pointer.end))
    }))
}

/// Returns the `copied` offsets that the `current` logs of the copy no longer have.
pub(super) fn trimmed(copied: &[CopiedPartition], current: &[PartitionRange]) -> Vec<PartitionRange> {
    Vec::from_iter(current.iter().filter_map(|log| {
        let copy = copied.get(log.index)?;
        PartitionRange::non_empty(log.index, copy.pointer?.start..log.offsets.start.min(copy.original_end))
    }))
}
