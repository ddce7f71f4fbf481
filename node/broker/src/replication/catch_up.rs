//! Pauses replicas that are catching up while the local disk cannot keep up.
//!
//! Leaders can send old records faster than this node writes them. The kernel would then block all appends,
//! including those of in-sync replicas, for which producers wait.

use highwater_core::ids::TopicPartition;
use highwater_core::replica::FetchPartitionChange;
use highwater_core::time::Instant;
use std::time::Duration;

/// Shorter pauses are skipped, so that a replica that has nearly caught up can reach the log end.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The number of producers whose share of the disk one leader's replicas get, because they restore redundancy.
const PRODUCER_SHARES: u32 = 4;

/// Collects the write cost of the out-of-sync partitions in one reply from a leader.
#[derive(Debug, Default)]
pub(super) struct CatchUpPause {
    partitions: Vec<TopicPartition>,
    write_time: Duration,
}

impl CatchUpPause {
    /// Charges a partition the time that a producer would have to take for the same bytes.
    pub(super) fn charge(
        &mut self,
        partition: TopicPartition,
        write_time: Duration,
        is_in_sync: impl FnOnce() -> bool,
    ) {
        if write_time >= PAUSE_MIN && !is_in_sync() {
            self.partitions.push(partition);
            self.write_time += write_time;
        }
    }

    /// Returns the changes that pause all charged partitions in proportion to their total write time.
    pub(super) fn into_changes(self, now: Instant) -> impl Iterator<Item = FetchPartitionChange> {
        let until = now + (self.write_time / PRODUCER_SHARES).min(PAUSE_MAX);
        self.partitions.into_iter().map(move |partition| FetchPartitionChange::Throttled { partition, until })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use highwater_core::ids::PartitionIndex;

    #[test]
    fn only_large_writes_of_out_of_sync_replicas_cause_a_pause() {
        let id = |index| TopicPartition { partition: PartitionIndex(index), ..TopicPartition::default() };
        let mut pause = CatchUpPause::default();
        for (index, micros, is_in_sync) in
            [(0, 8000, false), (1, 8000, true), (2, 10, false), (3, 4000, false)]
        {
            pause.charge(id(index), Duration::from_micros(micros), || is_in_sync);
        }
        let until = Instant::ZERO + Duration::from_millis(3);
        let expected = [0, 3].map(|index| FetchPartitionChange::Throttled { partition: id(index), until });
        assert!(pause.into_changes(Instant::ZERO).eq(expected));
    }
}
