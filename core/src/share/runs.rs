//! What has become of the records that a share group has seen, in runs of equal fate.
//!
//! Every offset from [`Runs::start`] up to [`Runs::end`] is in exactly one run. There is no second form for single
//! offsets: a change of some offsets splits the runs at its borders, and equal neighbours become one run again.

use serde::{Deserialize, Serialize};

use crate::ids::Offset;
use crate::sorted::SortedMap;
use crate::time::Instant;

/// A member of the group that holds records here, named by the shell for as long as its session lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Holder(pub u64);

/// What has become of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// Somebody may have it, from this moment on.
    Available {
        /// The end of its pause after the last delivery.
        from: Instant,
    },
    /// A member has it.
    Acquired {
        /// Who.
        by: Holder,
        /// Since when. A renewed lock is as old as its first.
        since: Instant,
        /// When the lock ends.
        until: Instant,
    },
    /// Nobody gets it any more, and its dead letter is not stored yet.
    Dying {
        /// Why.
        of: Death,
        /// Whether its dead letter is being written.
        is_asked: bool,
    },
    /// Nothing is left to do.
    Done,
}

/// Why a record is given up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Death {
    /// A member rejected it.
    Rejected,
    /// It was delivered as often as the group allows.
    DeliveredTooOften,
}

/// Neighbouring records with the same fate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Run {
    /// Its last offset.
    pub last: Offset,
    /// What has become of its records.
    pub fate: Fate,
    /// How often each was delivered.
    pub deliveries: u16,
    /// The revision of the group's state that tells of this fate. Nobody acts on it before that is stored.
    pub told_in: Revision,
}

/// Counts what is stored of a partition's state: each write is one revision.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Revision(pub u64);

impl Revision {
    /// The one after this.
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

/// The runs of one partition. See the [module](self).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Runs {
    start: Offset,
    runs: SortedMap<Offset, Run>,
}

impl Runs {
    /// Nothing seen yet, beginning at `start`.
    pub(crate) const fn from_start(start: Offset) -> Self {
        Self { start, runs: SortedMap::new() }
    }

    /// Everything below is done, or is no matter of this group.
    pub const fn start(&self) -> Offset {
        self.start
    }

    /// The first offset that nobody has had yet.
    pub fn end(&self) -> Offset {
        self.runs.last_key_value().map_or(self.start, |(_, run)| run.last.plus(1))
    }

    /// Adds records behind the end.
    pub fn push(&mut self, last: Offset, run: Run) {
        let first = self.end();
        assert!(first <= last, "a run has records");
        self.runs.insert(first, Run { last, ..run });
        self.join(first);
    }

    /// The runs from `first` to `last`, cut to these borders, in order.
    pub fn within(&self, first: Offset, last: Offset) -> impl Iterator<Item = (Offset, Run)> + '_ {
        let from = self.runs.range(..=first).next_back().map_or(first, |(at, _)| *at);
        self.runs.range(from..=last.max(from)).filter(move |(_, run)| run.last >= first).filter_map(
            move |(at, run)| {
                let (from, to) = ((*at).max(first), run.last.min(last));
                (from <= to).then_some((from, Run { last: to, ..*run }))
            },
        )
    }

    /// All runs in order.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (Offset, &Run)> + '_ {
        self.runs.iter().map(|(at, run)| (*at, run))
    }

    /// Gives the records from `first` to `last`, all of which have been seen, another fate each.
    pub fn change(&mut self, first: Offset, last: Offset, to: impl Fn(&Run) -> Run) {
        assert!(self.start <= first && last < self.end(), "only what was seen can change");
        self.split(first);
        self.split(last.plus(1));
        for (_, run) in self.runs.range_mut(first..=last) {
            *run = Run { last: run.last, ..to(run) };
        }
        let changed: Vec<Offset> = self.runs.range(first..=last).map(|(at, _)| *at).collect();
        changed.into_iter().for_each(|at| self.join(at));
        self.join(last.plus(1));
    }

    /// Forgets what lies below `to`.
    pub fn advance(&mut self, to: Offset) {
        if to <= self.start {
            return;
        }
        if to < self.end() {
            self.split(to);
            self.runs = self.runs.split_off(&to);
        } else {
            self.runs.clear();
        }
        self.start = to;
    }

    /// Makes `at` the beginning of a run, if it has been seen.
    fn split(&mut self, at: Offset) {
        let Some((_, run)) = self.runs.range_mut(..at).next_back() else { return };
        if run.last < at {
            return;
        }
        let rest = *run;
        run.last = at.plus(-1);
        self.runs.insert(at, rest);
    }

    /// Makes one run of the one that begins at `at` and the one before it, if they are alike.
    fn join(&mut self, at: Offset) {
        let Some(run) = self.runs.get(&at).copied() else { return };
        if let Some((_, before)) = self.runs.range_mut(..at).next_back()
            && (Run { last: run.last, ..*before }) == run
        {
            before.last = run.last;
            self.runs.remove(&at);
        }
    }

    /// Panics if an offset is in no run, or in two.
    pub fn assert_invariants(&self) {
        let mut next = self.start;
        for (at, run) in &self.runs {
            assert_eq!(*at, next, "runs follow each other without a gap");
            assert!(run.last >= *at, "a run has records");
            next = run.last.plus(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(deliveries: u16) -> Run {
        Run { last: Offset(0), fate: Fate::Done, deliveries, told_in: Revision(0) }
    }

    fn shown(runs: &Runs) -> String {
        runs.assert_invariants();
        let shown = runs.iter().map(|(at, run)| format!("{at}-{}:{}", run.last, run.deliveries));
        shown.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_change_splits_and_equal_neighbours_join() {
        let mut runs = Runs::from_start(Offset(10));
        runs.push(Offset(19), run(1));
        runs.push(Offset(29), run(1));
        assert_eq!(shown(&runs), "10-29:1");
        runs.change(Offset(12), Offset(14), |_| run(2));
        assert_eq!(shown(&runs), "10-11:1 12-14:2 15-29:1");
        runs.change(Offset(14), Offset(20), |run| Run { deliveries: run.deliveries + 1, ..*run });
        assert_eq!(shown(&runs), "10-11:1 12-13:2 14-14:3 15-20:2 21-29:1");
        runs.change(Offset(10), Offset(29), |_| run(7));
        assert_eq!(shown(&runs), "10-29:7");
    }

    #[test]
    fn what_is_done_goes_from_the_start() {
        let mut runs = Runs::from_start(Offset(0));
        runs.push(Offset(9), run(1));
        runs.change(Offset(5), Offset(9), |_| run(2));
        runs.advance(Offset(3));
        assert_eq!(shown(&runs), "3-4:1 5-9:2");
        runs.advance(Offset(2));
        assert_eq!(runs.start(), Offset(3), "the start never falls");
        runs.advance(Offset(100));
        assert_eq!((runs.start(), runs.end(), runs.runs.len()), (Offset(100), Offset(100), 0));
    }

    #[test]
    fn a_range_sees_its_part_of_each_run() {
        let mut runs = Runs::from_start(Offset(0));
        runs.push(Offset(9), run(1));
        runs.push(Offset(19), run(2));
        let seen = |first, last| {
            let within = runs.within(Offset(first), Offset(last));
            within.map(|(at, run)| (at.0, run.last.0, run.deliveries)).collect::<Vec<_>>()
        };
        assert_eq!(seen(3, 12), [(3, 9, 1), (10, 12, 2)]);
        assert_eq!(seen(10, 10), [(10, 10, 2)]);
        assert_eq!(seen(18, 40), [(18, 19, 2)]);
        assert_eq!(seen(20, 40), []);
    }
}
