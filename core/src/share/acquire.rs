//! Acquisition: selects the available records of a [`SharePartition`] and locks them for a fetching member.

use super::partition::{SharePartition, offset_count};
use super::runs::{HolderId, RecordRun, RecordState, StateRevision};
use crate::ids::Offset;
use crate::time::{Instant, Now};

/// The limits on how many records a member acquires with one fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AcquireLimits {
    /// The number of records that the member requests.
    pub records_max: usize,
    /// Whether `records_max` is a hard limit (KIP-1206). If not, the member also acquires the rest of the
    /// record batch in which the limit is reached, as far as the group's limit on record locks allows.
    pub is_strict: bool,
}

/// A range of consecutive records that a member has just acquired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AcquiredRange {
    pub first: Offset,
    pub last: Offset,
    /// The delivery count of each record, including this delivery.
    pub deliveries: u16,
}

impl SharePartition {
    /// Returns the offset at which the broker should read the log for a fetching share group member: the first
    /// acquirable record, or else the first offset that the share partition does not track yet.
    ///
    /// Returns `None` while the group is at its lock limit or paused, or until its start offset is persisted.
    pub fn next_read(&self, now: Now) -> Option<Offset> {
        if self.acquired_count() >= self.settings.locks_max
            || self.is_paused(now)
            || !self.is_start_persisted()
        {
            return None;
        }
        let acquirable = self.runs.iter().find(|(_, run)| self.is_acquirable(now, run));
        Some(acquirable.map_or(self.runs.end(), |(offset, _)| offset))
    }

    /// Whether a member can acquire any record now, among those whose delivery state the share partition holds.
    /// Ignores records that have not been read from the log yet.
    pub(super) fn has_acquirable(&self, now: Now) -> bool {
        self.runs.iter().any(|(_, run)| self.is_acquirable(now, run))
    }

    /// Locks acquirable records of `batches` (the first and last offset of each) for member `holder`, within
    /// `limits` and the group's lock limit, and returns the locked ranges. A record on its final delivery
    /// attempt is acquired alone.
    pub(super) fn acquire(
        &mut self,
        now: Now,
        holder: HolderId,
        batches: &[(Offset, Offset)],
        limits: AcquireLimits,
    ) -> Vec<AcquiredRange> {
        let mut free_locks = self.settings.locks_max.saturating_sub(self.acquired_count());
        let mut records_remaining = limits.records_max;
        let mut acquired: Vec<AcquiredRange> = Vec::new();
        let start = self.runs.start();
        for (first, last) in batches.iter().filter(|(_, last)| *last >= start).copied() {
            if records_remaining == 0 || free_locks == 0 {
                break;
            }
            let first = first.max(start);
            self.track_range(first, last);
            let records_max = if limits.is_strict { records_remaining.min(free_locks) } else { free_locks };
            let ranges = self.acquire_range(now, holder, (first, last), records_max, acquired.is_empty());
            let records = ranges.iter().map(|run| offset_count(run.first, run.last)).sum();
            (records_remaining, free_locks) =
                (records_remaining.saturating_sub(records), free_locks.saturating_sub(records));
            let has_final_delivery = ranges.iter().any(|run| self.is_last_delivery(run.deliveries));
            acquired.extend(ranges);
            if has_final_delivery {
                break;
            }
        }
        acquired
    }

    /// Adds delivery state for the offsets from `first` to `last` and marks them as available, so that members
    /// can acquire them. Offsets that already have a state keep it. Offsets before `first` that have no state
    /// are a gap in the log, and are marked as done.
    fn track_range(&mut self, first: Offset, last: Offset) {
        let run = |state| RecordRun {
            last: Offset::ZERO,
            state,
            deliveries: 0,
            revision: StateRevision::default(),
        };
        if self.runs.end() < first {
            self.runs.push(first.plus(-1), run(RecordState::Done));
        }
        if self.runs.end() <= last {
            self.runs.push(last, run(RecordState::Available { from: Instant::ZERO }));
        }
    }

    /// Marks the available offsets from `first` to `last` as done, because the log contains no deliverable
    /// records there.
    pub(super) fn mark_missing(&mut self, first: Offset, last: Offset) {
        let first = first.max(self.runs.start());
        if first > last {
            return;
        }
        // The log may contain untracked records before `first`, and these must stay available.
        self.track_range(self.runs.end(), last);
        let acquirable = self
            .runs
            .within(first, last)
            .filter(|(_, run)| matches!(run.state, RecordState::Available { .. }));
        for (first, run) in acquirable.collect::<Vec<_>>() {
            self.transition(first, run.last, |_| RecordState::Done);
        }
    }

    /// Locks at most `remaining` acquirable records from `first` to `last` for the member `holder`, and returns
    /// the locked ranges.
    ///
    /// A record on its final delivery attempt is delivered alone: if that record crashes consumers, it wastes
    /// no attempts of other records. `is_first_range` is true if this fetch has acquired nothing yet.
    fn acquire_range(
        &mut self,
        now: Now,
        holder: HolderId,
        (first, last): (Offset, Offset),
        mut remaining: usize,
        is_first_range: bool,
    ) -> Vec<AcquiredRange> {
        let mut ranges: Vec<AcquiredRange> = Vec::new();
        for (first, run) in self.runs.within(first, last).filter(|(_, run)| self.is_acquirable(now, run)) {
            let deliveries = run.deliveries + 1;
            let is_final_delivery = self.is_last_delivery(deliveries);
            if remaining == 0 || (is_final_delivery && !(is_first_range && ranges.is_empty())) {
                break;
            }
            let records = if is_final_delivery { 1 } else { remaining.min(offset_count(first, run.last)) };
            remaining -= records;
            ranges.push(AcquiredRange { first, last: first.plus(records as i64 - 1), deliveries });
            if is_final_delivery {
                break;
            }
        }
        let until = now.mono + self.settings.lock_duration;
        for AcquiredRange { first, last, deliveries } in &ranges {
            let state = RecordState::Acquired { holder, since: now.mono, until };
            self.runs.update(*first, *last, |run| RecordRun { state, deliveries: *deliveries, ..*run });
        }
        ranges
    }

    /// Whether delivery number `deliveries` is a record's final attempt, which is delivered alone. Always
    /// `false` if the group allows only one attempt, so that such a group still receives batches.
    const fn is_last_delivery(&self, deliveries: u16) -> bool {
        self.settings.deliveries_max > 1 && deliveries >= self.settings.deliveries_max
    }
}
