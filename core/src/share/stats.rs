//! Statistics of a share partition for operators: locked records, lock ages, pending retries and delivery
//! counts.

use std::time::Duration;

use super::partition::{SharePartition, offset_count};
use super::runs::{RecordRuns, RecordState};
use super::store::StoredSharePartition;
use crate::sorted::SortedMap;
use crate::time::{Instant, Now};

/// A snapshot of a share partition's statistics. Finished records are not counted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShareStats {
    /// The number of records that members have acquired.
    pub acquired: usize,
    /// The age of the oldest record lock, or `None` if no record is acquired.
    pub oldest_lock_age: Option<Duration>,
    /// The number of records that wait for their retry backoff to end.
    pub backing_off: usize,
    /// The time until the earliest retry backoff ends, or `None` if no record is backing off.
    pub next_retry: Option<Duration>,
    /// The number of records that the group has given up and whose dead letters are not written yet.
    pub dead_lettering: usize,
    /// The time until the circuit breaker resumes delivery, or `None` if delivery is not paused.
    pub pause_remaining: Option<Duration>,
    /// Maps each delivery count to the number of unfinished records with that count. Excludes records that were
    /// never delivered.
    pub deliveries: SortedMap<u16, usize>,
}

impl ShareStats {
    fn from_runs(runs: &RecordRuns, now: Instant) -> Self {
        let mut stats = Self::default();
        for (first, run) in runs.iter() {
            let records = offset_count(first, run.last);
            match run.state {
                RecordState::Acquired { since, .. } => {
                    stats.acquired += records;
                    stats.oldest_lock_age = stats.oldest_lock_age.max(Some(now.since(since)));
                }
                RecordState::Available { from } if from > now => {
                    stats.backing_off += records;
                    stats.next_retry = soonest(stats.next_retry, Some(from.since(now)));
                }
                RecordState::Available { .. } => {}
                RecordState::DeadLettering { .. } => stats.dead_lettering += records,
                RecordState::Done => continue,
            }
            if run.deliveries > 0 {
                *stats.deliveries.entry(run.deliveries).or_default() += records;
            }
        }
        stats
    }

    /// Combines these statistics with those of another partition.
    #[must_use]
    pub fn merge(mut self, other: &Self) -> Self {
        self.acquired += other.acquired;
        self.oldest_lock_age = self.oldest_lock_age.max(other.oldest_lock_age);
        self.backing_off += other.backing_off;
        self.next_retry = soonest(self.next_retry, other.next_retry);
        self.dead_lettering += other.dead_lettering;
        self.pause_remaining = self.pause_remaining.max(other.pause_remaining);
        for (deliveries, records) in &other.deliveries {
            *self.deliveries.entry(*deliveries).or_default() += records;
        }
        self
    }
}

fn soonest(first: Option<Duration>, other: Option<Duration>) -> Option<Duration> {
    first.into_iter().chain(other).min()
}

impl SharePartition {
    /// Returns the share partition's current statistics.
    pub fn stats(&self, now: Now) -> ShareStats {
        ShareStats {
            pause_remaining: self.pause_remaining(now),
            ..ShareStats::from_runs(self.runs(), now.mono)
        }
    }
}

impl StoredSharePartition {
    /// Returns statistics from the persisted state, for a partition that no member reads. They cover only
    /// records that await another delivery or a dead letter.
    pub fn stats(&self) -> ShareStats {
        ShareStats::from_runs(&self.runs(), Instant::ZERO)
    }
}
