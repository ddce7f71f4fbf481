//! The backlog of a group in a partition, from which all lag is computed. A consumer group has finished every
//! record below one offset; a share group may also have finished ranges above it.

use serde::{Deserialize, Serialize};

use super::runs::{Fate, Runs};
use super::store::StoredState;
use crate::ids::Offset;
use crate::time::Timestamp;

/// The set of offsets in a partition that a group has not finished.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Undone {
    /// The first and last offset of each unfinished range that precedes a finished record, in offset order.
    stretches: Vec<(Offset, Offset)>,
    /// The offset from which all records are unfinished.
    rest: Offset,
}

/// The size and age of a group's backlog, measured against the partition's log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Left {
    /// The offset up to which consumers can read the partition.
    pub end: Offset,
    /// The number of records that the group has yet to consume.
    pub records: i64,
    /// The time at which the oldest unfinished record was written. `None` if the backlog is empty or the time
    /// is unknown.
    pub written: Option<Timestamp>,
}

impl Undone {
    /// Creates the backlog of all offsets from `offset` on, as for a consumer group that has committed
    /// `offset`.
    pub const fn from(offset: Offset) -> Self {
        Self { stretches: Vec::new(), rest: offset }
    }

    fn of(runs: &Runs) -> Self {
        let mut undone = Self::from(runs.start());
        for (first, run) in runs.iter().filter(|(_, run)| run.fate == Fate::Done) {
            if undone.rest < first {
                undone.stretches.push((undone.rest, first.plus(-1)));
            }
            undone.rest = run.last.plus(1);
        }
        undone
    }

    /// Returns the lowest unfinished offset.
    pub fn first(&self) -> Offset {
        self.stretches.first().map_or(self.rest, |(first, _)| *first)
    }

    /// Iterates over the unfinished ranges, as first and last offsets, clipped to the readable part of the log:
    /// `log_start..end`.
    pub fn within(&self, log_start: Offset, end: Offset) -> impl Iterator<Item = (Offset, Offset)> + '_ {
        let rest = (self.rest, Offset(i64::MAX));
        let all = self.stretches.iter().copied().chain([rest]);
        let readable = all.map(move |(first, last)| (first.max(log_start), last.min(end.plus(-1))));
        readable.filter(|(first, last)| first <= last)
    }

    /// Returns the number of unfinished offsets in `log_start..end`. A compacted log may contain fewer records
    /// than that.
    pub fn offsets(&self, log_start: Offset, end: Offset) -> i64 {
        self.within(log_start, end).map(|(first, last)| last.0 - first.0 + 1).sum()
    }
}

impl StoredState {
    /// Returns the offsets that the share group has not finished.
    pub fn undone(&self) -> Undone {
        Undone::of(&self.runs())
    }
}

#[cfg(test)]
mod tests {
    use super::super::runs::Revision;
    use super::super::store::{StoredFate, StoredRun, Window};
    use super::*;

    fn run(records: u16, fate: StoredFate) -> StoredRun {
        StoredRun { records, fate, deliveries: 1 }
    }

    /// A window is rewritten only when its records change, so it can still describe offsets below a start that
    /// has advanced.
    #[test]
    fn what_an_older_write_says_of_offsets_below_the_start_does_not_count() {
        let (done, open) = (StoredFate::Done, StoredFate::Available);
        let window = Window { index: 0, skipped: 10, runs: vec![run(80, done), run(5, open), run(5, done)] };
        let state = |start| StoredState {
            revision: Revision(3),
            start: Offset(start),
            windows: vec![window.clone()],
        };
        let left = |start, log_start, end| state(start).undone().offsets(Offset(log_start), Offset(end));
        assert_eq!(left(90, 0, 140), 5 + 40);
        assert_eq!(left(90, 0, 100), 5);
        assert_eq!(left(92, 0, 140), 3 + 40, "an operator has moved the start");
        assert_eq!(left(100, 0, 140), 40);
        assert_eq!(left(90, 93, 140), 2 + 40, "the first three were deleted");
        assert_eq!(left(90, 140, 140), 0);
        assert_eq!(left(200, 0, 140), 0, "the log was truncated");
        assert_eq!(state(90).undone().first(), Offset(90));
        assert_eq!(Undone::from(Offset(7)).offsets(Offset(0), Offset(10)), 3);
    }
}
