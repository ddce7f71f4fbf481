//! What a group has left to do in a partition. Every lag is reckoned from this: that of consumer groups, which are done with
//! everything below an offset, and that of share groups, which may be done with more.

use serde::{Deserialize, Serialize};

use super::runs::{Fate, Runs};
use super::store::StoredState;
use crate::ids::Offset;
use crate::time::Timestamp;

/// The offsets that a group is not done with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Undone {
    /// First and last offsets of stretches with something done behind them, in order.
    stretches: Vec<(Offset, Offset)>,
    /// Everything from here on.
    rest: Offset,
}

/// What a partition has of that.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Left {
    /// How far the partition can be read.
    pub end: Offset,
    /// How many records a reader would still get.
    pub records: i64,
    /// When the first of them was written, if there is one and that is known.
    pub written: Option<Timestamp>,
}

impl Undone {
    /// Everything from an offset on: it is what a consumer group has committed.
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

    /// The first of them.
    pub fn first(&self) -> Offset {
        self.stretches.first().map_or(self.rest, |(first, _)| *first)
    }

    /// Those that can be read in a partition that begins at `log_start` and can be read up to `end`, as stretches with their
    /// first and last offsets.
    pub fn within(&self, log_start: Offset, end: Offset) -> impl Iterator<Item = (Offset, Offset)> + '_ {
        let rest = (self.rest, Offset(i64::MAX));
        let all = self.stretches.iter().copied().chain([rest]);
        let readable = all.map(move |(first, last)| (first.max(log_start), last.min(end.plus(-1))));
        readable.filter(|(first, last)| first <= last)
    }

    /// How many they are there. Compaction may have left fewer records.
    pub fn offsets(&self, log_start: Offset, end: Offset) -> i64 {
        self.within(log_start, end).map(|(first, last)| last.0 - first.0 + 1).sum()
    }
}

impl StoredState {
    /// What is not done yet.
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

    /// A window is written when something in it changes, not when the start moves on.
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
        assert_eq!(left(92, 0, 140), 3 + 40, "an operator has moved it");
        assert_eq!(left(100, 0, 140), 40);
        assert_eq!(left(90, 93, 140), 2 + 40, "the first three were deleted");
        assert_eq!(left(90, 140, 140), 0);
        assert_eq!(left(200, 0, 140), 0, "the log was cut");
        assert_eq!(state(90).undone().first(), Offset(90));
        assert_eq!(Undone::from(Offset(7)).offsets(Offset(0), Offset(10)), 3);
    }
}
