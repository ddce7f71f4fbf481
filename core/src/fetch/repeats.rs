//! Detects a reader that fetches the same records again and again.
//!
//! A broker sends stored batches without reading them, so it does not see damage that occurs after it has
//! written or verified a batch. The reader sees it: the checksum fails, and the reader fetches the same offset
//! again. Kafka's protocol has no way to report this to the broker, so the repetition is the only signal.
//!
//! A repetition proves nothing, because a reader may also seek back or lose a response. It only makes the
//! broker verify the batches that it has sent.

use crate::ids::Offset;
use crate::sorted::SortedMap;

/// The number of consecutive responses from one offset that triggers the first verification. Each further
/// verification needs twice as many, so a reader causes far less verification than it causes reading.
const RESPONSES_MIN: u32 = 4;

/// The maximum number of tracked partitions. Beyond it, tracking starts again, so that a long-lived reader
/// does not accumulate deleted partitions.
const TRACKED_PARTITIONS_MAX: usize = 32_768;

/// Counts, for one reader, how often each partition has returned batches from the same offset. `K` identifies
/// a partition.
#[derive(Debug)]
pub struct RepeatedFetches<K> {
    latest: SortedMap<K, ResponseRun>,
}

/// Consecutive responses that contained batches from the same fetch offset.
#[derive(Clone, Copy, Debug)]
struct ResponseRun {
    offset: Offset,
    responses: u32,
}

impl<K> Default for RepeatedFetches<K> {
    fn default() -> Self {
        Self { latest: SortedMap::new() }
    }
}

impl<K: Ord> RepeatedFetches<K> {
    /// Records that a response contains batches of `partition` from the fetch offset `offset`. Returns whether
    /// the broker should verify those batches again.
    #[must_use]
    pub fn record_response(&mut self, partition: K, offset: Offset) -> bool {
        if self.latest.len() > TRACKED_PARTITIONS_MAX {
            self.latest.clear();
        }
        let new_run = ResponseRun { offset, responses: 0 };
        let run = self.latest.entry(partition).or_insert(new_run);
        if run.offset != offset {
            *run = new_run;
        }
        run.responses = run.responses.saturating_add(1);
        run.responses >= RESPONSES_MIN && run.responses.is_power_of_two()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stuck_partition_is_verified_at_doubling_intervals_and_an_advancing_one_never() {
        let mut repeats = RepeatedFetches::default();
        let mut verified_at = Vec::new();
        for response in 1..=20 {
            assert!(!repeats.record_response("advancing", Offset(response)));
            if repeats.record_response("stuck", Offset(7)) {
                verified_at.push(response);
            }
        }
        assert_eq!(verified_at, [4, 8, 16]);
    }

    #[test]
    fn a_new_offset_restarts_the_count() {
        let mut repeats = RepeatedFetches::default();
        let results = [1, 1, 1, 2, 2, 2, 2].map(|offset| repeats.record_response((), Offset(offset)));
        assert_eq!(results, [false, false, false, false, false, false, true]);
    }

    #[test]
    fn the_number_of_tracked_partitions_is_bounded() {
        let mut repeats = RepeatedFetches::default();
        for partition in 0..2 * TRACKED_PARTITIONS_MAX {
            assert!(!repeats.record_response(partition, Offset::ZERO));
        }
        assert!(repeats.latest.len() <= TRACKED_PARTITIONS_MAX + 1);
    }
}
