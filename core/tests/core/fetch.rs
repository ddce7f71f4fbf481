//! Property test: a consumer with a fetch session eventually receives every record, even if responses are lost
//! or truncated, or a fetch registers no watch (a one-time notification that a partition has new records).

use highwater_core::fetch::{
    FetchBudget, FetchPartition, FetchSessionCache, FetchSessionLimits, PartitionFetchResult,
    PartitionWatches, SessionId, SessionRequest, StartedFetch, TopicKey,
};
use highwater_core::ids::{Offset, PartitionIndex, Token};
use highwater_core::replica::Isolation;
use highwater_core::time::Instant;
use proptest::prelude::*;

const PARTITIONS: usize = 5;

#[derive(Clone, Copy, Debug)]
enum FetchTestStep {
    /// Appends one record to the partition with this index.
    Append(usize),
    /// The consumer sends a fetch. Each record counts as one byte, so `bytes_max` also limits the number of
    /// records. If `should_watch`, the broker registers to be notified of new records in each partition that it
    /// reads. If `is_response_lost`, the consumer never gets the response.
    Fetch { bytes_max: i32, should_watch: bool, is_response_lost: bool },
}

fn steps() -> impl Strategy<Value = Vec<FetchTestStep>> {
    let step = prop_oneof![
        2 => (0..PARTITIONS).prop_map(FetchTestStep::Append),
        1 => (0..4, any::<bool>(), prop::bool::weighted(0.2))
            .prop_map(|(bytes_max, should_watch, is_response_lost)| FetchTestStep::Fetch { bytes_max, should_watch, is_response_lost }),
    ];
    proptest::collection::vec(step, 1..60)
}

/// A broker's fetch session cache with a model of its partitions and of one consumer.
struct FetchSessionHarness {
    sessions: FetchSessionCache,
    ends: [i64; PARTITIONS],
    watches: [PartitionWatches; PARTITIONS],
    /// The consumer's next offset to fetch in each partition. `sent_positions` holds the offsets that it last
    /// sent to the broker.
    positions: [i64; PARTITIONS],
    sent_positions: [i64; PARTITIONS],
    session: Option<(SessionId, i32)>,
}

impl FetchSessionHarness {
    fn new() -> Self {
        Self {
            sessions: FetchSessionCache::new(FetchSessionLimits::default(), 1),
            ends: [0; PARTITIONS],
            watches: Default::default(),
            positions: [0; PARTITIONS],
            sent_positions: [-1; PARTITIONS],
            session: None,
        }
    }

    fn append(&mut self, partition: usize) {
        self.ends[partition] += 1;
        let end = Offset(self.ends[partition]);
        let mut woken = Vec::new();
        self.watches[partition].advance(end, end, |token| woken.push(token));
        if let Some((id, _)) = self.session {
            // This test uses the slot number as the watch token.
            woken
                .iter()
                .for_each(|token| self.sessions.wake(id, highwater_core::fetch::FetchSlot(token.0 as u32)));
        }
    }

    fn take_changed_partitions(&mut self) -> Vec<FetchPartition> {
        let moved: Vec<_> =
            (0..PARTITIONS).filter(|p| self.positions[*p] != self.sent_positions[*p]).collect();
        self.sent_positions = self.positions;
        moved
            .into_iter()
            .map(|p| FetchPartition {
                topic: TopicKey::Name("t".into()),
                partition: PartitionIndex(p as i32),
                fetch_offset: Offset(self.positions[p]),
                current_leader_epoch: None,
                last_fetched_epoch: None,
                log_start_offset: Offset(-1),
                partition_bytes_max: 100,
            })
            .collect()
    }

    /// Runs one fetch of the simulated consumer, and returns the number of partitions that the broker read.
    /// Each record counts as one byte against `bytes_max`. If `should_watch`, the broker registers to be
    /// notified of new records in those partitions. If `is_response_lost`, the consumer's positions do not
    /// advance.
    fn fetch(&mut self, bytes_max: i32, should_watch: bool, is_response_lost: bool) -> usize {
        let requested = self.take_changed_partitions();
        let (session_id, epoch) = self.session.map_or((0, 0), |(id, epoch)| (id.0, epoch));
        let request = SessionRequest { session_id, epoch, uses_topic_ids: false };
        let started =
            self.sessions.start_fetch(Instant::ZERO, request, requested, &[], &mut Vec::new()).unwrap();
        let StartedFetch::Session { id, epoch, .. } = started else {
            panic!("the cache has capacity for a session")
        };
        self.session = Some((id, epoch));
        let set = self.sessions.set_mut(id, epoch).unwrap();
        let dirty = set.take_dirty();
        let mut budget = FetchBudget::new(bytes_max, 100);
        for (slot, requested) in &dirty {
            let p = requested.partition.0 as usize;
            let available = (self.ends[p] - requested.fetch_offset.0) as usize;
            let limit = budget.limit(requested.partition_bytes_max);
            let bytes = available.min(limit.bytes_max.max(usize::from(limit.at_least_one_batch)));
            budget.spend(bytes);
            if should_watch && set.arm(*slot) {
                self.watches[p].add(
                    Token(u64::from(slot.0)),
                    Offset(self.ends[p]),
                    Isolation::ReadUncommitted,
                );
            }
            if is_response_lost {
                continue;
            }
            let result = PartitionFetchResult {
                bytes,
                has_omitted_records: available > bytes,
                is_urgent: false,
                high_watermark: Offset(self.ends[p]),
                log_start: Offset::ZERO,
            };
            if set.record_result(*slot, result) && bytes > 0 {
                self.positions[p] = requested.fetch_offset.0 + bytes as i64;
            }
        }
        self.sessions.assert_invariants();
        dirty.len()
    }
}

proptest! {
    #[test]
    fn all_records_arrive_and_an_idle_session_reads_nothing(steps in steps()) {
        let mut harness = FetchSessionHarness::new();
        for step in steps {
            match step {
                FetchTestStep::Append(partition) => harness.append(partition),
                FetchTestStep::Fetch { bytes_max, should_watch, is_response_lost } => {
                    harness.fetch(bytes_max, should_watch, is_response_lost);
                }
            }
        }
        // Each fetch returns one record, so this number of fetches delivers all records only if the session is
        // fair to its partitions.
        let remaining: i64 = (0..PARTITIONS).map(|p| harness.ends[p] - harness.positions[p]).sum();
        for _ in 0..remaining + 2 {
            harness.fetch(1, true, false);
        }
        prop_assert_eq!(harness.positions, harness.ends);
        prop_assert_eq!(harness.fetch(100, true, false), 0, "an idle session reads nothing");
        harness.append(3);
        prop_assert_eq!(harness.fetch(100, true, false), 1, "only the partition with a new record is read");
        prop_assert_eq!(harness.positions, harness.ends);
    }
}
