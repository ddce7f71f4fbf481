//! Tests of fetches and fetch sessions against a mock broker whose records are one byte each.

use super::*;
use crate::fetch::{FetchSessionCache, FetchSessionLimits, SessionRequest, TopicKey};
use crate::ids::PartitionIndex;
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

type WatchKey = (FetchSlot, WatchNumber);
type TestFetch = FetchCell<TestSession, ()>;
/// A reply reduced to each partition's index and its byte count or error, or the error of the entire fetch.
type ReplySummary = Result<Vec<(i32, Result<usize, ErrorCode>)>, ErrorCode>;

const NO_SESSION: i32 = -1;

fn at(seconds: u64) -> Instant {
    Instant::ZERO + Duration::from_secs(seconds)
}

#[derive(Clone, Debug)]
struct TestSession(Rc<RefCell<FetchSessionCell<Self>>>);

impl SessionLock for TestSession {
    type Watch = i32;
    type Fetch = ();

    fn new(cell: FetchSessionCell<Self>) -> Self {
        Self(Rc::new(RefCell::new(cell)))
    }

    fn with_cell<T>(&self, step: impl FnOnce(&mut FetchSessionCell<Self>) -> T) -> T {
        step(&mut self.0.borrow_mut())
    }
}

/// A mock broker with partitions 0 and 1, which serves a single client.
struct MockBroker {
    sessions: FetchSessionCache<TestSession>,
    /// How often a fetch has locked the session table.
    table_locks: usize,
    session_id: i32,
    end_offsets: SortedMap<i32, i64>,
    /// The offset at which lost records start, and at which reads therefore stop.
    gap: Option<Offset>,
    watches: SortedMap<i32, WatchKey>,
    reads: Vec<i32>,
    preferred: Option<BrokerId>,
    /// The record source of each partition. Partitions without an entry are read from disk.
    sources: SortedMap<i32, RecordSource>,
    /// A partition to append to during the next read, and the session to notify. Simulates another thread.
    concurrent_append: Option<(i32, TestSession)>,
}

impl FetchHost for MockBroker {
    type Partition = i32;
    type Records = ();

    fn now(&self) -> Instant {
        Instant::ZERO
    }

    fn find(&self, requested: &FetchPartition) -> Result<i32, ErrorCode> {
        Some(requested.partition.0)
            .filter(|index| self.end_offsets.contains_key(index))
            .ok_or(ErrorCode::UnknownTopicId)
    }

    fn preferred_replica(&self, _: &i32, _: Offset) -> Option<BrokerId> {
        self.preferred
    }

    fn read(&mut self, index: &i32, from: ConsumerFetchParams, limit: ReadLimit) -> ReadResult<()> {
        if let Some((other, session)) = self.concurrent_append.take() {
            let watch_key = self.append(other, 1);
            assert_eq!(
                session.with_cell(|cell| cell.handle_watch_fired(watch_key)),
                None,
                "a fetch that is reading is not woken"
            );
        }
        self.reads.push(*index);
        let end = Offset(self.end_offsets[index]);
        let bounds = FetchBounds {
            end: self.gap.unwrap_or(end),
            high_watermark: end,
            last_stable_offset: end,
            log_start: Offset::ZERO,
            diverging: None,
        };
        let source = self.sources.get(index).copied().unwrap_or_default();
        let bytes = match source {
            RecordSource::Disk | RecordSource::Store => {
                limit.bytes_max.min((bounds.end.0 - from.offset.0) as usize)
            }
            RecordSource::StorePending | RecordSource::StoreFailed => 0,
        };
        Ok(PartitionRead {
            bounds,
            records: (),
            bytes,
            bytes_available: bytes,
            preferred_replica: None,
            source,
        })
    }
}

impl MockBroker {
    fn new() -> Self {
        Self {
            sessions: FetchSessionCache::new(FetchSessionLimits::default(), 1),
            table_locks: 0,
            session_id: 0,
            end_offsets: SortedMap::from([(0, 0), (1, 0)]),
            gap: None,
            watches: SortedMap::new(),
            reads: Vec::new(),
            preferred: None,
            sources: SortedMap::new(),
            concurrent_append: None,
        }
    }

    /// Creates a broker whose client has a session with both partitions. The session's first fetch returned no
    /// records.
    fn with_session() -> Self {
        let mut broker = Self::new();
        let mut first = broker.start_fetch(0, &[0, 1], &[], 0);
        assert_eq!(broker.advance(&mut first), Some(Ok(vec![(0, Ok(0)), (1, Ok(0))])));
        (broker.table_locks, broker.reads) = (0, Vec::new());
        broker
    }

    /// Starts a fetch with session epoch `epoch` that reads from offset 0, and whose reply is limited to ten
    /// bytes. `requested` holds the indexes of the partitions to read, and `forgotten` those to remove from the
    /// session.
    fn start_fetch(&mut self, epoch: i32, requested: &[i32], forgotten: &[i32], bytes_min: i32) -> TestFetch {
        let topic = TopicKey::Name("t".into());
        let requested = requested.iter().map(|index| FetchPartition {
            topic: topic.clone(),
            partition: PartitionIndex(*index),
            fetch_offset: Offset::ZERO,
            current_leader_epoch: None,
            last_fetched_epoch: None,
            log_start_offset: Offset(-1),
            partition_bytes_max: 100,
        });
        let forgotten: Vec<_> =
            forgotten.iter().map(|index| (topic.clone(), PartitionIndex(*index))).collect();
        let request = SessionRequest { session_id: self.session_id, epoch, uses_topic_ids: false };
        let mut released = Vec::new();
        let Self { table_locks, sessions, .. } = self;
        let sessions = || {
            *table_locks += 1;
            sessions
        };
        let scope = FetchScope::start(
            sessions,
            Instant::ZERO,
            request,
            requested.collect(),
            &forgotten,
            &mut released,
        );
        self.watches.retain(|index, _| !released.contains(index));
        let params = FetchParams {
            isolation: Isolation::ReadUncommitted,
            allow_follower: false,
            bytes_min,
            request_bytes_max: 100,
            broker_bytes_max: 10,
            deadline: at(1),
            store_deadline: at(2),
        };
        TestFetch::new(scope.unwrap(), params)
    }

    fn advance(&mut self, fetch: &mut TestFetch) -> Option<ReplySummary> {
        let step = fetch.advance(self, ());
        self.apply_output(fetch, step)
    }

    fn expire(&mut self, fetch: &mut TestFetch) -> Option<ReplySummary> {
        let step = fetch.expire(at(1));
        self.apply_output(fetch, step)
    }

    fn apply_output(
        &mut self,
        fetch: &mut TestFetch,
        step: FetchStepOutput<i32, (), i32>,
    ) -> Option<ReplySummary> {
        self.watches.retain(|index, _| !step.unwatch.contains(index));
        for WatchRequest { partition, watch_key, .. } in step.watch {
            assert_eq!(self.watches.insert(partition, watch_key), None, "at most one watch per partition");
            assert_eq!(fetch.register_watch(watch_key, partition), None);
        }
        Some(step.reply?.map(|reply| {
            self.session_id = reply.session_id;
            reply
                .results
                .into_iter()
                .map(|(requested, read)| (requested.partition.0, read.map(|read| read.bytes)))
                .collect()
        }))
    }

    fn append(&mut self, index: i32, records: i64) -> WatchKey {
        *self.end_offsets.get_mut(&index).unwrap() += records;
        self.watches.remove(&index).expect("the partition is watched")
    }

    fn produce(&mut self, fetch: &mut TestFetch, index: i32, records: i64) -> Option<ReplySummary> {
        fetch.handle_watch_fired(self.append(index, records)).expect("the fetch waits");
        self.advance(fetch)
    }
}

#[test]
fn fetch_waits_for_min_bytes_and_removes_its_watches() {
    let mut broker = MockBroker::new();
    let mut fetch = broker.start_fetch(NO_SESSION, &[0, 1], &[], 5);
    assert_eq!(broker.advance(&mut fetch), None);
    assert_eq!(broker.produce(&mut fetch, 0, 4), None);
    assert_eq!(broker.produce(&mut fetch, 1, 1), Some(Ok(vec![(0, Ok(4)), (1, Ok(1))])));
    assert_eq!(broker.expire(&mut fetch), None, "the fetch replies only once");
    assert_eq!((broker.watches.len(), broker.table_locks), (0, 0));
}

#[test]
fn fetch_completes_at_max_bytes_even_below_min_bytes() {
    let mut broker = MockBroker::new();
    let mut fetch = broker.start_fetch(NO_SESSION, &[0, 1], &[], 50);
    assert_eq!(broker.advance(&mut fetch), None);
    assert_eq!(broker.produce(&mut fetch, 0, 7), None);
    assert_eq!(broker.produce(&mut fetch, 1, 7), Some(Ok(vec![(0, Ok(7)), (1, Ok(3))])));
}

#[test]
fn session_reads_only_changed_partitions_and_replies_at_the_deadline() {
    let mut broker = MockBroker::with_session();
    let mut fetch = broker.start_fetch(1, &[], &[], 5);
    assert_eq!(broker.advance(&mut fetch), None);
    assert_eq!(broker.produce(&mut fetch, 1, 2), None);
    assert_eq!(broker.expire(&mut fetch), Some(Ok(vec![(1, Ok(2))])));
    assert_eq!((broker.reads, broker.watches.len(), broker.table_locks), (vec![1], 2, 1));
}

#[test]
fn records_that_arrive_while_another_partition_is_read_do_not_wait_for_the_deadline() {
    let mut broker = MockBroker::with_session();
    let mut fetch = broker.start_fetch(1, &[0], &[], 1);
    broker.concurrent_append = Some((1, fetch.scope.session().unwrap().clone()));
    assert_eq!(broker.advance(&mut fetch), Some(Ok(vec![(1, Ok(1))])));
}

#[test]
fn later_fetch_fences_the_waiting_fetch_and_removes_forgotten_watches() {
    let mut broker = MockBroker::with_session();
    let mut first = broker.start_fetch(1, &[], &[], 1);
    assert_eq!(broker.advance(&mut first), None);
    let forgotten_watch = broker.watches[&0];
    let mut second = broker.start_fetch(2, &[], &[0], 5);
    assert_eq!(broker.advance(&mut second), None);
    assert_eq!((broker.watches.len(), second.handle_watch_fired(forgotten_watch)), (1, None));
    assert_eq!(broker.expire(&mut first), Some(Err(ErrorCode::InvalidFetchSessionEpoch)));
    assert_eq!(broker.produce(&mut second, 1, 1), None, "the second fetch is still woken");
    broker.start_fetch(NO_SESSION, &[], &[], 1);
    assert!(broker.watches.is_empty());
    assert_eq!(broker.expire(&mut second), Some(Err(ErrorCode::FetchSessionIdNotFound)));
}

#[test]
fn watch_registered_after_cancellation_is_returned_for_removal() {
    let mut broker = MockBroker::new();
    let mut fetch = broker.start_fetch(NO_SESSION, &[0, 1], &[], 1);
    let watch = fetch.advance(&mut broker, ()).watch;
    assert_eq!(fetch.register_watch(watch[0].watch_key, 0), None);
    assert_eq!(fetch.finish(), [0]);
    assert_eq!(fetch.register_watch(watch[1].watch_key, 1), Some(1));
}

#[test]
fn unknown_partition_ends_the_wait_if_it_is_the_only_one_or_existed_before() {
    let (mut broker, unknown) = (MockBroker::new(), Err(ErrorCode::UnknownTopicId));
    let mut alone = broker.start_fetch(NO_SESSION, &[7], &[], 1);
    assert_eq!(broker.advance(&mut alone), Some(Ok(vec![(7, unknown)])));
    let mut mixed = broker.start_fetch(NO_SESSION, &[0, 7], &[], 1);
    assert_eq!(broker.advance(&mut mixed), None);
    broker.end_offsets.remove(&0);
    mixed.handle_watch_fired(broker.watches[&0]);
    assert_eq!(broker.advance(&mut mixed), Some(Ok(vec![(0, unknown), (7, unknown)])));
}

#[test]
fn preferred_replica_is_returned_immediately_without_records() {
    let mut broker = MockBroker {
        preferred: Some(BrokerId(2)),
        end_offsets: SortedMap::from([(0, 5)]),
        ..MockBroker::new()
    };
    let mut fetch = broker.start_fetch(0, &[0], &[], 9);
    assert_eq!(broker.advance(&mut fetch), Some(Ok(vec![(0, Ok(0))])));
    assert!(broker.watches.is_empty());
}

#[test]
fn a_fetch_that_stops_before_lost_records_does_not_wake_itself() {
    let mut broker =
        MockBroker { end_offsets: SortedMap::from([(0, 9)]), gap: Some(Offset(2)), ..MockBroker::new() };
    let mut fetch = broker.start_fetch(NO_SESSION, &[0], &[], 5);
    let step = fetch.advance(&mut broker, ());
    assert_eq!(
        step.watch[0].condition,
        WatchCondition::Records(Offset(9)),
        "a watch below the high watermark fires at once"
    );
    assert_eq!(broker.apply_output(&mut fetch, step), None);
    assert_eq!(broker.expire(&mut fetch), Some(Ok(vec![(0, Ok(2))])));
}

/// Gives partition 0 five records in the object store, whose read has the status `source`. Partition 1 stays
/// empty.
fn with_store_records(mut broker: MockBroker, source: RecordSource) -> MockBroker {
    broker.end_offsets.insert(0, 5);
    broker.sources.insert(0, source);
    broker
}

#[test]
fn records_from_the_store_wake_the_fetch_and_are_sent_immediately() {
    let mut broker = with_store_records(MockBroker::new(), RecordSource::StorePending);
    let mut fetch = broker.start_fetch(NO_SESSION, &[0], &[], 9);
    let step = fetch.advance(&mut broker, ());
    assert_eq!((step.watch[0].condition, step.expire_at), (WatchCondition::Store(Offset::ZERO), Some(at(2))));
    assert_eq!(broker.apply_output(&mut fetch, step), None);
    broker.sources.insert(0, RecordSource::Store);
    assert_eq!(
        broker.produce(&mut fetch, 0, 0),
        Some(Ok(vec![(0, Ok(5))])),
        "the fetch replies below its minimum size"
    );
}

#[test]
fn records_on_the_disk_do_not_wait_for_the_store() {
    let mut broker = with_store_records(MockBroker::new(), RecordSource::StorePending);
    let mut fetch = broker.start_fetch(NO_SESSION, &[0, 1], &[], 1);
    assert_eq!(broker.advance(&mut fetch), None);
    assert_eq!(broker.produce(&mut fetch, 1, 2), Some(Ok(vec![(0, Ok(0)), (1, Ok(2))])));
}

#[test]
fn fetch_with_zero_min_bytes_waits_for_a_slow_or_failing_store() {
    for (source, expected) in
        [(RecordSource::StorePending, Ok(0)), (RecordSource::StoreFailed, Err(ErrorCode::KafkaStorageError))]
    {
        let mut broker = with_store_records(MockBroker::new(), source);
        let mut fetch = broker.start_fetch(NO_SESSION, &[0], &[], 0);
        assert_eq!(broker.advance(&mut fetch), None);
        assert_eq!(broker.expire(&mut fetch), None);
        let step = fetch.expire(at(2));
        assert_eq!(broker.apply_output(&mut fetch, step), Some(Ok(vec![(0, expected)])));
    }
}

#[test]
fn session_replaces_its_watch_when_it_seeks_between_disk_and_store() {
    let mut broker = MockBroker::with_session();
    let moves = [
        (RecordSource::StorePending, WatchCondition::Store(Offset::ZERO)),
        (RecordSource::Disk, WatchCondition::Records(Offset::ZERO)),
    ];
    for (epoch, (source, condition)) in (1..).zip(moves) {
        broker.sources.insert(0, source);
        let before = broker.watches[&0];
        let mut fetch = broker.start_fetch(epoch, &[0], &[], 1);
        let step = fetch.advance(&mut broker, ());
        assert_eq!((&step.unwatch[..], step.watch[0].condition), (&[0][..], condition));
        assert_eq!(broker.apply_output(&mut fetch, step), None);
        assert_eq!(fetch.handle_watch_fired(before), None, "the replaced watch wakes no fetch");
    }
}
