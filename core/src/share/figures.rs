//! What operators want to know of a share partition: who has records and for how long, and what went wrong how often.

use std::time::Duration;

use super::partition::{SharePartition, count};
use super::runs::{Fate, Runs};
use super::store::StoredState;
use crate::sorted::SortedMap;
use crate::time::{Instant, Now};

/// How a share partition is at one moment. Records that are done are in no figure.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShareFigures {
    /// Records that members have.
    pub held: usize,
    /// For how long one of them has been held at most; `None` if nobody has any.
    pub held_longest: Option<Duration>,
    /// Records that pause before their next attempt.
    pub pausing: usize,
    /// When the first of these pauses ends.
    pub next_retry: Option<Duration>,
    /// Records that are given up, and whose dead letters are not stored yet.
    pub dying: usize,
    /// How long nobody gets records here, because too many were given up.
    pub paused: Option<Duration>,
    /// How many records were delivered once, how many twice, and so on. Those that nobody has had are not here.
    pub deliveries: SortedMap<u16, usize>,
}

impl ShareFigures {
    fn of(runs: &Runs, now: Instant) -> Self {
        let mut figures = Self::default();
        for (first, run) in runs.iter() {
            let records = count(first, run.last);
            match run.fate {
                Fate::Acquired { since, .. } => {
                    figures.held += records;
                    figures.held_longest = figures.held_longest.max(Some(now.since(since)));
                }
                Fate::Available { from } if from > now => {
                    figures.pausing += records;
                    figures.next_retry = soonest(figures.next_retry, Some(from.since(now)));
                }
                Fate::Available { .. } => {}
                Fate::Dying { .. } => figures.dying += records,
                Fate::Done => continue,
            }
            if run.deliveries > 0 {
                *figures.deliveries.entry(run.deliveries).or_default() += records;
            }
        }
        figures
    }

    /// Of two partitions together.
    #[must_use]
    pub fn and(mut self, other: &Self) -> Self {
        self.held += other.held;
        self.held_longest = self.held_longest.max(other.held_longest);
        self.pausing += other.pausing;
        self.next_retry = soonest(self.next_retry, other.next_retry);
        self.dying += other.dying;
        self.paused = self.paused.max(other.paused);
        for (deliveries, records) in &other.deliveries {
            *self.deliveries.entry(*deliveries).or_default() += records;
        }
        self
    }
}

fn soonest(one: Option<Duration>, other: Option<Duration>) -> Option<Duration> {
    one.into_iter().chain(other).min()
}

impl SharePartition {
    /// How it is now.
    pub fn figures(&self, now: Now) -> ShareFigures {
        ShareFigures { paused: self.pause_left(now), ..ShareFigures::of(self.runs(), now.mono) }
    }
}

impl StoredState {
    /// What is known of a partition that nobody reads: which records wait for another attempt, or for a dead letter.
    pub fn figures(&self) -> ShareFigures {
        ShareFigures::of(&self.runs(), Instant::ZERO)
    }
}
