//! Detects a reader that does not advance past the batches that it was sent.
//!
//! A broker sends stored batches without reading them, so it does not see damage that occurs after it has
//! written or verified a batch. The reader sees that the checksum fails, but Kafka's protocol has no way to
//! report this to the broker. The reader's behaviour is the only signal:
//!
//! - Followers and our own consumer fetch the same offset again and again.
//! - The Java consumer throws an exception, and does not fetch that partition again. Its application
//!   continues with the other partitions, disconnects, or seeks past the record.
//! - librdkafka may jump to an offset outside the log.
//!
//! No such behaviour proves damage, because a reader may also seek, pause or finish. It only makes the broker
//! verify the batches that it has sent.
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
    /// The location of the batches in the log's segment files, or `None` if the reader never seeks.
    pub positions: Option<FilePositions>,
}

/// The byte positions of a response's batches within their segment files. The broker does not parse the batches
/// that it sends, so it knows where a response ends in the file, but not at which offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FilePositions {
    /// The start of the first batch.
    pub start: u64,
    /// The end of the first batch (exclusive).
    pub first_batch_end: u64,
    /// The end of the response (exclusive), in the file of its last batch. The size limit may cut that batch off.
    pub end: u64,
}

impl FilePositions {
    /// Whether these batches directly follow the complete batches of the `previous` response. They do if they
    /// start a segment, or if `previous` ended at or inside the first of them.
    fn continues(&self, previous: &Self) -> bool {
        self.start == 0 || (self.start..self.first_batch_end).contains(&previous.end)
    }
}

/// The behaviour of a reader that makes the batches which it was sent suspect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecheckCause {
    /// The reader has fetched the batches several times, and is waiting for a repair.
    RepeatedFetch,
    /// The reader has stopped fetching the partition, has disconnected, or has continued elsewhere than after the
    /// batches.
    AbandonedResponse,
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
    /// Records that a response contains `batches` of `partition`. Returns the batches that the broker should
    /// verify again, if any: these if the reader has fetched them often, or the previous ones if these do not
    /// follow them.
    #[must_use]
    pub fn record_response(
        &mut self,
        partition: K,
        batches: SentBatches,
    ) -> Option<(SentBatches, RecheckCause)> {
        if self.latest.len() > TRACKED_PARTITIONS_MAX {
            self.latest.clear();
        }
        let first = LatestResponse { batches, responses: 0, state: ResponseState::Recent };
        let latest = self.latest.entry(partition).or_insert(first);
        let previous = std::mem::replace(latest, LatestResponse { responses: 1, ..first });
        if previous.batches.offset != batches.offset {
            let has_jumped = !batches.positions?.continues(&previous.batches.positions?);
            return has_jumped.then_some((previous.batches, RecheckCause::AbandonedResponse));
        }
        latest.responses = previous.responses.saturating_add(1);
        let is_stuck = latest.responses >= RESPONSES_MIN && latest.responses.is_power_of_two();
        is_stuck.then_some((batches, RecheckCause::RepeatedFetch))
    }

    /// Records that the reader has requested an offset outside the log of `partition`. Returns the batches that it
    /// was sent last, which the broker should verify again.
    #[must_use]
    pub fn record_out_of_range(&mut self, partition: &K) -> Option<SentBatches> {
        self.latest.remove(partition).map(|latest| latest.batches)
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
        SentBatches { offset: Offset(offset), bytes: 100, positions: None }
    }

    #[test]
    fn a_stuck_partition_is_verified_at_doubling_intervals_and_an_advancing_one_never() {
        let mut progress = ReaderProgress::default();
        let mut verified_at = Vec::new();
        for response in 1..=20 {
            assert_eq!(progress.record_response("advancing", batches_at(response)), None);
            if progress.record_response("stuck", batches_at(7)).is_some() {
                verified_at.push(response);
            }
        }
        assert_eq!(verified_at, [4, 8, 16]);
    }

    #[test]
    fn a_new_offset_restarts_the_count() {
        let mut progress = ReaderProgress::default();
        let results =
            [1, 1, 1, 2, 2, 2, 2].map(|offset| progress.record_response((), batches_at(offset)).is_some());
        assert_eq!(results, [false, false, false, false, false, false, true]);
    }

    #[test]
    fn a_response_is_suspect_unless_the_next_one_follows_its_complete_batches() {
        // Each batch has one record and 100 bytes. The first response contains three, or two and a half.
        let response = |offset: u64, end| {
            let start = offset * 100;
            let positions = Some(FilePositions { start, first_batch_end: start + 100, end });
            SentBatches { positions, ..batches_at(offset as i64) }
        };
        for (end, next_offset, is_suspect) in
            [(300, 3, false), (300, 2, true), (300, 4, true), (250, 2, false), (250, 1, true)]
        {
            let mut progress = ReaderProgress::default();
            assert_eq!(progress.record_response((), response(0, end)), None);
            let expected = is_suspect.then_some((response(0, end), RecheckCause::AbandonedResponse));
            assert_eq!(
                progress.record_response((), response(next_offset, 900)),
                expected,
                "{end}, {next_offset}"
            );
        }
    }

    #[test]
    fn a_fetch_outside_the_log_reports_the_last_response_once() {
        let mut progress = ReaderProgress::default();
        assert_eq!(progress.record_response((), batches_at(7)), None);
        progress.record_request(&(), Offset(1000));
        assert_eq!(progress.record_out_of_range(&()), Some(batches_at(7)));
        assert_eq!(progress.record_out_of_range(&()), None);
    }

    #[test]
    fn the_second_sweep_reports_a_stalled_partition_once() {
        let mut progress = ReaderProgress::default();
        for partition in ["advancing", "repeating", "silent"] {
            assert_eq!(progress.record_response(partition, batches_at(7)), None);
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
            assert_eq!(progress.record_response(partition, batches_at(7)), None);
        }
        progress.record_request(&"advancing", Offset(9));
        assert_eq!(progress.finish(), [("silent", batches_at(7))]);
    }

    #[test]
    fn the_number_of_tracked_partitions_is_bounded() {
        let mut progress = ReaderProgress::default();
        for partition in 0..2 * TRACKED_PARTITIONS_MAX {
            assert_eq!(progress.record_response(partition, batches_at(0)), None);
        }
        assert!(progress.latest.len() <= TRACKED_PARTITIONS_MAX + 1);
    }
}
