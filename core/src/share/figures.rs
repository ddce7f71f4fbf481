//! Statistics of a share partition for operators: locked records, lock ages, pending retries and delivery
//! counts.

use std::time::Duration;

use super::partition::{SharePartition, count};
use super::runs::{Fate, Runs};
use super::store::StoredState;
use crate::sorted::SortedMap;
use crate::time::{Instant, Now};

/// A snapshot of a share partition's statistics. Finished records are not counted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShareFigures {
    /// The number of records that members have acquired.
    pub held: usize,
    /// The age of the oldest record lock, or `None` if no record is acquired.
    pub held_longest: Option<Duration>,
    /// The number of records that wait for their retry backoff to end.
    pub pausing: usize,
    /// The time until the earliest retry backoff ends, or `None` if no record is backing off.
    pub next_retry: Option<Duration>,
    /// The number of records that the group has given up and whose dead letters are not written yet.
    pub dying: usize,
    /// The time until the circuit breaker resumes delivery, or `None` if delivery is not paused.
    pub paused: Option<Duration>,
    /// The number of records for each delivery count. Excludes records that were never delivered.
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

    /// Combines these statistics with those of another partition.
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
    /// Returns the share partition's current statistics.
    pub fn figures(&self, now: Now) -> ShareFigures {
        ShareFigures { paused: self.pause_left(now), ..ShareFigures::of(self.runs(), now.mono) }
    }
}

impl StoredState {
    /// Returns statistics from the persisted state, for a partition that no member reads. They cover only
    /// records that await another delivery or a dead letter.
    pub fn figures(&self) -> ShareFigures {
        ShareFigures::of(&self.runs(), Instant::ZERO)
    }
}
