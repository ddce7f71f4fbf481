//! The delivery states of the records that a share group tracks, stored as runs of consecutive offsets with
//! equal state.
//!
//! Every offset from [`RecordRuns::start`] up to [`RecordRuns::end`] is in exactly one run. Single offsets have
//! no separate representation: an update splits the runs at the ends of its range, and equal neighbours merge
//! again.

use serde::{Deserialize, Serialize};

use crate::ids::Offset;
use crate::sorted::SortedMap;
use crate::time::Instant;

/// Identifies a group member as the holder of record locks. The id is valid for the duration of the member's
/// share session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HolderId(pub u64);

/// The delivery state of a record in a share group.
///
/// | from | to | when |
/// | --- | --- | --- |
/// | `Available` | `Acquired` | a member acquires the record |
/// | `Available` | `Done` | the log has no record at the offset |
/// | `Acquired` | `Available` | the member releases or returns the record, its lock expires, or its session ends |
/// | `Acquired` | `Done` | the member accepts the record or reports a gap |
/// | `Acquired`, `Available` | `DeadLettering` | the member rejects the record, or its delivery attempts are exhausted |
/// | `DeadLettering` | `Done` | the dead letter is written |
///
/// A group without a dead-letter topic moves records to `Done` instead of `DeadLettering`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordState {
    /// A member can acquire the record once its backoff has ended.
    Available {
        /// The end of the retry backoff that follows the record's last delivery. It is not in the future if no
        /// backoff applies, as for a record that was never delivered.
        from: Instant,
    },
    /// A member holds a lock on the record.
    Acquired {
        /// The member that holds the lock.
        holder: HolderId,
        /// The time at which the member acquired the record. Renewing the lock does not change it.
        since: Instant,
        /// The time at which the lock expires.
        until: Instant,
    },
    /// The group has given the record up, and its dead letter is not written yet.
    DeadLettering {
        /// The reason why the group gave the record up.
        cause: DeadLetterCause,
        /// Whether a request to write the dead letter is in flight.
        is_requested: bool,
    },
    /// The record is finished and will not be delivered again.
    Done,
}

/// The reason why a share group gives a record up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeadLetterCause {
    /// A member rejected the record.
    Rejected,
    /// The record reached the group's delivery count limit.
    DeliveryLimitReached,
}

/// A range of consecutive records with the same state and delivery count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordRun {
    /// The last offset of the run, inclusive.
    pub last: Offset,
    /// The delivery state of all records in the run.
    pub state: RecordState,
    /// The delivery count of each record in the run.
    pub deliveries: u16,
    /// The revision of the share partition's persisted state that these records wait for: the first that
    /// includes their last state change. Acquiring a record needs no write and does not count as a change.
    ///
    /// The records are neither delivered nor dead-lettered until that revision is stored. The field is then
    /// reset to 0, so that neighbouring runs can merge.
    pub revision: StateRevision,
}

/// The sequence number of a share partition's persisted state. Each write increments it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StateRevision(pub u64);

impl StateRevision {
    /// Returns the following revision.
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

/// The delivery states of all tracked records of one share partition, stored as runs of consecutive offsets
/// with equal state. See the [module](self).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordRuns {
    start: Offset,
    runs: SortedMap<Offset, RecordRun>,
}

impl RecordRuns {
    /// Creates the record states of a share partition whose start offset is `start` and that has seen no
    /// records yet.
    pub(crate) const fn from_start(start: Offset) -> Self {
        Self { start, runs: SortedMap::new() }
    }

    /// Returns the share partition's start offset. All earlier records are done, were deleted, or precede the
    /// offset at which the group started.
    pub const fn start(&self) -> Offset {
        self.start
    }

    /// Returns the offset after the last record whose delivery state is held here, or the start offset if there
    /// is no such record.
    pub fn end(&self) -> Offset {
        self.runs.last_key_value().map_or(self.start, |(_, run)| run.last.plus(1))
    }

    /// Appends the offsets from `self.end()` to `last` inclusive, with the delivery state, delivery count and
    /// revision of `run`. Ignores `run.last`. Panics if `last` is below `self.end()`.
    pub fn push(&mut self, last: Offset, run: RecordRun) {
        let first = self.end();
        assert!(first <= last, "a run is not empty");
        self.runs.insert(first, RecordRun { last, ..run });
        self.merge_with_previous(first);
    }

    /// Iterates in order over the runs that overlap `first..=last`, clipped to that range and each with its
    /// first offset.
    pub fn within(&self, first: Offset, last: Offset) -> impl Iterator<Item = (Offset, RecordRun)> + '_ {
        let from = self.runs.range(..=first).next_back().map_or(first, |(offset, _)| *offset);
        self.runs.range(from..=last.max(from)).filter(move |(_, run)| run.last >= first).filter_map(
            move |(offset, run)| {
                let (from, to) = ((*offset).max(first), run.last.min(last));
                (from <= to).then_some((from, RecordRun { last: to, ..*run }))
            },
        )
    }

    /// Iterates over all runs in order, each with its first offset.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (Offset, &RecordRun)> + '_ {
        self.runs.iter().map(|(offset, run)| (*offset, run))
    }

    /// Applies `transform` to the runs of the offsets from `first` to `last`, splitting and merging runs as
    /// needed. Panics unless all these offsets are tracked.
    pub fn update(&mut self, first: Offset, last: Offset, transform: impl Fn(&RecordRun) -> RecordRun) {
        assert!(self.start <= first && last < self.end(), "only tracked offsets can be updated");
        self.split(first);
        self.split(last.plus(1));
        for (_, run) in self.runs.range_mut(first..=last) {
            *run = RecordRun { last: run.last, ..transform(run) };
        }
        let changed: Vec<Offset> = self.runs.range(first..=last).map(|(offset, _)| *offset).collect();
        changed.into_iter().for_each(|offset| self.merge_with_previous(offset));
        self.merge_with_previous(last.plus(1));
    }

    /// Advances the start offset to `new_start` and drops the state of earlier records. The start never moves
    /// backwards.
    pub fn advance(&mut self, new_start: Offset) {
        if new_start <= self.start {
            return;
        }
        if new_start < self.end() {
            self.split(new_start);
            self.runs = self.runs.split_off(&new_start);
        } else {
            self.runs.clear();
        }
        self.start = new_start;
    }

    /// Makes `offset` the first offset of a run (a range of records with equal state), by splitting the run
    /// that contains it. Does nothing if no run contains `offset`.
    fn split(&mut self, offset: Offset) {
        let Some((_, run)) = self.runs.range_mut(..offset).next_back() else { return };
        if run.last < offset {
            return;
        }
        let rest = *run;
        run.last = offset.plus(-1);
        self.runs.insert(offset, rest);
    }

    /// Merges the run that starts at `offset` into the previous run if both have the same state, delivery count
    /// and revision.
    fn merge_with_previous(&mut self, offset: Offset) {
        let Some(run) = self.runs.get(&offset).copied() else { return };
        if let Some((_, previous)) = self.runs.range_mut(..offset).next_back()
            && (RecordRun { last: run.last, ..*previous }) == run
        {
            previous.last = run.last;
            self.runs.remove(&offset);
        }
    }

    /// Panics if the runs have a gap or overlap.
    pub fn assert_invariants(&self) {
        let mut next = self.start;
        for (offset, run) in &self.runs {
            assert_eq!(*offset, next, "runs follow each other without a gap");
            assert!(run.last >= *offset, "a run is not empty");
            next = run.last.plus(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(deliveries: u16) -> RecordRun {
        RecordRun { last: Offset(0), state: RecordState::Done, deliveries, revision: StateRevision(0) }
    }

    fn render(runs: &RecordRuns) -> String {
        runs.assert_invariants();
        let parts = runs.iter().map(|(offset, run)| format!("{offset}-{}:{}", run.last, run.deliveries));
        parts.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn update_splits_runs_and_merges_equal_neighbours() {
        let mut runs = RecordRuns::from_start(Offset(10));
        runs.push(Offset(19), run(1));
        runs.push(Offset(29), run(1));
        assert_eq!(render(&runs), "10-29:1");
        runs.update(Offset(12), Offset(14), |_| run(2));
        assert_eq!(render(&runs), "10-11:1 12-14:2 15-29:1");
        runs.update(Offset(14), Offset(20), |run| RecordRun { deliveries: run.deliveries + 1, ..*run });
        assert_eq!(render(&runs), "10-11:1 12-13:2 14-14:3 15-20:2 21-29:1");
        runs.update(Offset(10), Offset(29), |_| run(7));
        assert_eq!(render(&runs), "10-29:7");
    }

    #[test]
    fn advance_drops_runs_below_the_new_start() {
        let mut runs = RecordRuns::from_start(Offset(0));
        runs.push(Offset(9), run(1));
        runs.update(Offset(5), Offset(9), |_| run(2));
        runs.advance(Offset(3));
        assert_eq!(render(&runs), "3-4:1 5-9:2");
        runs.advance(Offset(2));
        assert_eq!(runs.start(), Offset(3), "the start never decreases");
        runs.advance(Offset(100));
        assert_eq!((runs.start(), runs.end(), runs.runs.len()), (Offset(100), Offset(100), 0));
    }

    #[test]
    fn within_clips_runs_to_the_range() {
        let mut runs = RecordRuns::from_start(Offset(0));
        runs.push(Offset(9), run(1));
        runs.push(Offset(19), run(2));
        let ranges = |first, last| {
            let within = runs.within(Offset(first), Offset(last));
            within.map(|(offset, run)| (offset.0, run.last.0, run.deliveries)).collect::<Vec<_>>()
        };
        assert_eq!(ranges(3, 12), [(3, 9, 1), (10, 12, 2)]);
        assert_eq!(ranges(10, 10), [(10, 10, 2)]);
        assert_eq!(ranges(18, 40), [(18, 19, 2)]);
        assert_eq!(ranges(20, 40), []);
    }
}
