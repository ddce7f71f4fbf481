//! Acquisition: selects the available records of a [`SharePartition`] and locks them for a fetching member.

use super::partition::{SharePartition, count};
use super::runs::{Fate, Holder, Revision, Run};
use crate::ids::Offset;
use crate::time::{Instant, Now};

/// The limits on how many records a member acquires with one fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AcquireLimits {
    /// The number of records that the member requests.
    pub records_max: usize,
    /// Whether `records_max` is a hard limit (KIP-1206). If not, the member also acquires the rest of the
    /// record batch in which the limit is reached.
    pub is_strict: bool,
}

/// A range of consecutive records that a member has just acquired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Acquired {
    pub first: Offset,
    pub last: Offset,
    /// The delivery count of each record, including this delivery.
    pub deliveries: u16,
}

impl SharePartition {
    /// Returns the offset at which the shell should read the log for a fetching member: the first acquirable
    /// record, or else the first offset that is not tracked yet.
    ///
    /// Returns `None` while the group is at its lock limit or paused, or until its start offset is persisted.
    pub fn next_read(&self, now: Now) -> Option<Offset> {
        if self.held() >= self.settings.locks_max || self.is_paused(now) || !self.has_begun() {
            return None;
        }
        let free = self.runs.iter().find(|(_, run)| self.is_free(now, run));
        Some(free.map_or(self.runs.end(), |(offset, _)| offset))
    }

    /// Whether any tracked record can be acquired now. Ignores records that have not been read from the log
    /// yet.
    pub(super) fn has_free(&self, now: Now) -> bool {
        self.runs.iter().any(|(_, run)| self.is_free(now, run))
    }

    /// Locks acquirable records of `batches` (the first and last offset of each) for `holder`, within `limits`
    /// and the group's lock limit.
    pub(super) fn acquire(
        &mut self,
        now: Now,
        by: Holder,
        batches: &[(Offset, Offset)],
        limits: AcquireLimits,
    ) -> Vec<Acquired> {
        let mut room = self.settings.locks_max.saturating_sub(self.held());
        let mut wanted = limits.records_max;
        let mut acquired: Vec<Acquired> = Vec::new();
        let start = self.runs.start();
        for (first, last) in batches.iter().filter(|(_, last)| *last >= start).copied() {
            if wanted == 0 || room == 0 {
                break;
            }
            let first = first.max(start);
            self.see(first, last);
            let left = if limits.is_strict { wanted.min(room) } else { room };
            let taken = self.take(now, by, (first, last), left, acquired.is_empty());
            let records = taken.iter().map(|run| count(run.first, run.last)).sum();
            (wanted, room) = (wanted.saturating_sub(records), room.saturating_sub(records));
            let is_alone = taken.iter().any(|run| self.is_last_delivery(run.deliveries));
            acquired.extend(taken);
            if is_alone {
                break;
            }
        }
        acquired
    }

    /// Starts tracking the new records from `first` to `last` as available. Untracked offsets before `first`
    /// are a gap in the log and become done.
    fn see(&mut self, first: Offset, last: Offset) {
        let run = |fate| Run { last: Offset::ZERO, fate, deliveries: 0, told_in: Revision::default() };
        if self.runs.end() < first {
            self.runs.push(first.plus(-1), run(Fate::Done));
        }
        if self.runs.end() <= last {
            self.runs.push(last, run(Fate::Available { from: Instant::ZERO }));
        }
    }

    /// Marks the available offsets from `first` to `last` as done, because the log contains no deliverable
    /// records there.
    pub(super) fn miss(&mut self, first: Offset, last: Offset) {
        let first = first.max(self.runs.start());
        if first > last {
            return;
        }
        // The log may contain untracked records before `first`, and these must stay available.
        self.see(self.runs.end(), last);
        let free =
            self.runs.within(first, last).filter(|(_, run)| matches!(run.fate, Fate::Available { .. }));
        for (first, run) in free.collect::<Vec<_>>() {
            self.decide(first, run.last, |_| Fate::Done);
        }
    }

    /// Locks up to `remaining` acquirable records from `first` to `last` for `holder`.
    ///
    /// A record on its final delivery attempt is delivered alone: if that record crashes consumers, it wastes
    /// no attempts of other records. `is_first_range` is true if this fetch has acquired nothing yet.
    fn take(
        &mut self,
        now: Now,
        by: Holder,
        (first, last): (Offset, Offset),
        mut left: usize,
        is_first: bool,
    ) -> Vec<Acquired> {
        let mut taken: Vec<Acquired> = Vec::new();
        for (first, run) in self.runs.within(first, last).filter(|(_, run)| self.is_free(now, run)) {
            let deliveries = run.deliveries + 1;
            let is_last = self.is_last_delivery(deliveries);
            if left == 0 || (is_last && !(is_first && taken.is_empty())) {
                break;
            }
            let records = if is_last { 1 } else { left.min(count(first, run.last)) };
            left -= records;
            taken.push(Acquired { first, last: first.plus(records as i64 - 1), deliveries });
            if is_last {
                break;
            }
        }
        let until = now.mono + self.settings.lock_duration;
        for Acquired { first, last, deliveries } in &taken {
            let fate = Fate::Acquired { by, since: now.mono, until };
            self.runs.change(*first, *last, |run| Run { fate, deliveries: *deliveries, ..*run });
        }
        taken
    }

    const fn is_last_delivery(&self, deliveries: u16) -> bool {
        self.settings.deliveries_max > 1 && deliveries >= self.settings.deliveries_max
    }
}
