//! Detects a reader that does not advance past the batches that it was sent.
//!
//! A broker sends stored batches without reading them, so it does not see damage that occurs after it has
//! written or verified a batch. The reader sees that the checksum fails, but Kafka's protocol has no way to
//! report this to the broker. The reader's behaviour is the only signal:
//!
//! - Followers and librdkafka fetch the same offset again and again.
//! - The Java consumer throws an exception, and does not fetch that partition again. Its application either
//!   continues with the other partitions or disconnects.
//!
//! Neither behaviour proves damage, because a reader may also seek back, pause or finish. It only makes the
//! broker verify the batches that it has sent.
//!
//! ```text
//!  response ──▶ Recent ── sweep ──▶ Overdue ── sweep: reported as stalled ──▶ Settled
//!                 └───────────────────┴─────── fetch from another offset ───▶ Settled
//! ```

use crate::ids::Offset;
use crate::sorted::SortedMap;
use std::time::Duration;

/// The interval at which the host calls [`ReaderProgress::sweep`]. A reader counts as stalled after one to two
/// intervals.
pub const STALL_SWEEP_INTERVAL: Duration = Duration::from_secs(3);

/// The number of consecutive responses from one offset that triggers the first verification. Each further
/// verification needs twice as many, so a reader causes far less verification than it causes reading.
const RESPONSES_MIN: u32 = 4;

/// The maximum number of tracked partitions. Beyond it, tracking starts again, so that a long-lived reader
/// does not accumulate deleted partitions.
const TRACKED_PARTITIONS_MAX: usize = 32_768;

/// The batches of one partition in a fetch response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SentBatches {
    /// The fetch offset that the reader requested.
    pub offset: Offset,
    /// The total size of the batches.
    pub bytes: usize,
}

/// Tracks, for one reader, the latest batches that it was sent from each partition. `K` identifies a partition.
#[derive(Debug)]
pub struct ReaderProgress<K> {
    latest: SortedMap<K, LatestResponse>,
}

#[derive(Clone, Copy, Debug)]
struct LatestResponse {
    batches: SentBatches,
    /// The number of consecutive responses that contained batches from this fetch offset.
    responses: u32,
    state: ResponseState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ResponseState {
    /// The response was sent after the last sweep.
    Recent,
    /// The response was sent before the last sweep, and the reader has not advanced.
    Overdue,
    /// The reader has advanced, or was reported as stalled.
    Settled,
}

impl<K> Default for ReaderProgress<K> {
    fn default() -> Self {
        Self { latest: SortedMap::new() }
    }
}

impl<K: Ord + Clone> ReaderProgress<K> {
    /// Records that a response contains `batches` of `partition`. Returns whether the reader has fetched them so
    /// often that the broker should verify them again.
    #[must_use]
    pub fn record_response(&mut self, partition: K, batches: SentBatches) -> bool {
        if self.latest.len() > TRACKED_PARTITIONS_MAX {
            self.latest.clear();
        }
        let first = LatestResponse { batches, responses: 0, state: ResponseState::Recent };
        let latest = self.latest.entry(partition).or_insert(first);
        let earlier_responses = if latest.batches.offset == batches.offset { latest.responses } else { 0 };
        *latest = LatestResponse { responses: earlier_responses.saturating_add(1), ..first };
        latest.responses >= RESPONSES_MIN && latest.responses.is_power_of_two()
    }

    /// Records that the reader requests `partition` from `offset`. A new offset shows that it is not stalled.
    pub fn record_request(&mut self, partition: &K, offset: Offset) {
        if let Some(latest) = self.latest.get_mut(partition)
            && latest.batches.offset != offset
        {
            latest.state = ResponseState::Settled;
        }
    }

    /// Returns the batches that were sent before the previous sweep, and that the reader has still not advanced
    /// past. Returns each response at most once.
    pub fn sweep(&mut self) -> Vec<(K, SentBatches)> {
        let mut stalled = Vec::new();
        for (partition, latest) in &mut self.latest {
            match latest.state {
                ResponseState::Recent => latest.state = ResponseState::Overdue,
                ResponseState::Overdue => {
                    latest.state = ResponseState::Settled;
                    stalled.push((partition.clone(), latest.batches));
                }
                ResponseState::Settled => {}
            }
        }
        stalled
    }

    /// Whether a later [`Self::sweep`] could return anything without a further response.
    pub fn needs_sweep(&self) -> bool {
        self.latest.values().any(|latest| latest.state != ResponseState::Settled)
    }

    /// Ends the tracking when the reader disconnects. Returns the batches that it has not advanced past, except
    /// those that a sweep has already returned.
    pub fn finish(&mut self) -> Vec<(K, SentBatches)> {
        let responses = std::mem::take(&mut self.latest).into_iter();
        let unsettled = responses.filter(|(_, latest)| latest.state != ResponseState::Settled);
        unsettled.map(|(partition, latest)| (partition, latest.batches)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batches_at(offset: i64) -> SentBatches {
        SentBatches { offset: Offset(offset), bytes: 100 }
    }

    #[test]
    fn a_stuck_partition_is_verified_at_doubling_intervals_and_an_advancing_one_never() {
        let mut progress = ReaderProgress::default();
        let mut verified_at = Vec::new();
        for response in 1..=20 {
            assert!(!progress.record_response("advancing", batches_at(response)));
            if progress.record_response("stuck", batches_at(7)) {
                verified_at.push(response);
            }
        }
        assert_eq!(verified_at, [4, 8, 16]);
    }

    #[test]
    fn a_new_offset_restarts_the_count() {
        let mut progress = ReaderProgress::default();
        let results = [1, 1, 1, 2, 2, 2, 2].map(|offset| progress.record_response((), batches_at(offset)));
        assert_eq!(results, [false, false, false, false, false, false, true]);
    }

    #[test]
    fn the_second_sweep_reports_a_stalled_partition_once() {
        let mut progress = ReaderProgress::default();
        for partition in ["advancing", "repeating", "silent"] {
            assert!(!progress.record_response(partition, batches_at(7)));
        }
        assert_eq!(progress.sweep(), []);
        progress.record_request(&"advancing", Offset(9));
        progress.record_request(&"repeating", Offset(7));
        assert!(progress.needs_sweep());
        assert_eq!(progress.sweep(), [("repeating", batches_at(7)), ("silent", batches_at(7))]);
        assert!(!progress.needs_sweep());
        assert_eq!(progress.sweep(), []);
        assert_eq!(progress.finish(), []);
    }

    #[test]
    fn a_disconnect_reports_only_the_batches_that_the_reader_has_not_passed() {
        let mut progress = ReaderProgress::default();
        for partition in ["advancing", "silent"] {
            assert!(!progress.record_response(partition, batches_at(7)));
        }
        progress.record_request(&"advancing", Offset(9));
        assert_eq!(progress.finish(), [("silent", batches_at(7))]);
    }

    #[test]
    fn the_number_of_tracked_partitions_is_bounded() {
        let mut progress = ReaderProgress::default();
        for partition in 0..2 * TRACKED_PARTITIONS_MAX {
            assert!(!progress.record_response(partition, batches_at(0)));
        }
        assert!(progress.latest.len() <= TRACKED_PARTITIONS_MAX + 1);
    }
}
