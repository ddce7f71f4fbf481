//! Tests of fetches and fetch sessions against a mock broker whose records are one byte each.

use super::*;
use crate::fetch::{SessionRequest, Sessions, SessionsLimits, TopicKey};
use crate::ids::PartitionIndex;
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

type Place = (Slot, WatchNumber);
type Fetch = FetchCell<Session, ()>;
/// A reply reduced to each partition's index and its byte count or error, or the error of the entire fetch.
type Told = Result<Vec<(i32, Result<usize, ErrorCode>)>, ErrorCode>;

const NO_SESSION: i32 = -1;

fn at(seconds: u64) -> Instant {
    Instant::ZERO + Duration::from_secs(seconds)
}

#[derive(Clone, Debug)]
struct Session(Rc<RefCell<FetchSessionCell<Self>>>);

impl SessionLock for Session {
    type Watch = i32;
    type Fetch = ();

    fn new(cell: FetchSessionCell<Self>) -> Self {
        Self(Rc::new(RefCell::new(cell)))
    }

    fn with<T>(&self, step: impl FnOnce(&mut FetchSessionCell<Self>) -> T) -> T {
        step(&mut self.0.borrow_mut())
    }
}

/// A mock broker with partitions 0 and 1, which serves a single client.
struct Broker {
    sessions: Sessions<Session>,
    /// How often a fetch has locked the session table.
    locks: usize,
    session_id: i32,
    ends: SortedMap<i32, i64>,
    /// The offset at which lost records start, and at which reads therefore stop.
    gap: Option<Offset>,
    watches: SortedMap<i32, Place>,
    reads: Vec<i32>,
    preferred: Option<BrokerId>,
    /// The record source of each partition. Partitions without an entry are read from disk.
    origins: SortedMap<i32, Origin>,
    /// A partition to append to during the next read, and the session to notify. Simulates another thread.
    meanwhile: Option<(i32, Session)>,
}

impl Readable for Broker {
    type Partition = i32;
    type Records = ();

    fn now(&self) -> Instant {
        Instant::ZERO
    }

    fn find(&self, wanted: &FetchPartition) -> Result<i32, ErrorCode> {
        Some(wanted.partition.0)
            .filter(|index| self.ends.contains_key(index))
            .ok_or(ErrorCode::UnknownTopicId)
    }

    fn preferred(&self, _: &i32, _: Offset) -> Option<BrokerId> {
        self.preferred
    }

    fn read(&mut self, index: &i32, from: FetchFrom, limit: ReadLimit) -> ReadResult<()> {
        if let Some((other, session)) = self.meanwhile.take() {
            let place = self.append(other, 1);
            assert_eq!(
                session.with(|cell| cell.fired(place)),
                None,
                "a fetch that is reading is not woken"
            );
        }
        self.reads.push(*index);
        let end = Offset(self.ends[index]);
        let bounds = FetchBounds {
            end: self.gap.unwrap_or(end),
            high_watermark: end,
            last_stable_offset: end,
            log_start: Offset::ZERO,
            diverging: None,
        };
        let origin = self.origins.get(index).copied().unwrap_or_default();
        let bytes = match origin {
            Origin::Disk | Origin::Store => limit.bytes_max.min((bounds.end.0 - from.offset.0) as usize),
            Origin::Later | Origin::StoreFails => 0,
        };
        Ok(PartitionRead { bounds, records: (), bytes, bytes_there: bytes, preferred: None, origin })
    }
}

impl Broker {
    fn new() -> Self {
        Self {
            sessions: Sessions::new(SessionsLimits::default(), 1),
            locks: 0,
            session_id: 0,
            ends: SortedMap::from([(0, 0), (1, 0)]),
            gap: None,
            watches: SortedMap::new(),
            reads: Vec::new(),
            preferred: None,
            origins: SortedMap::new(),
            meanwhile: None,
        }
    }

    /// Creates a broker whose client has a session with both partitions. The session's first fetch returned no
    /// records.
    fn with_session() -> Self {
        let mut broker = Self::new();
        let mut first = broker.begin(0, &[0, 1], &[], 0);
        assert_eq!(broker.advance(&mut first), Some(Ok(vec![(0, Ok(0)), (1, Ok(0))])));
        (broker.locks, broker.reads) = (0, Vec::new());
        broker
    }

    /// Starts a fetch from offset 0 whose reply is limited to ten bytes.
    fn begin(&mut self, epoch: i32, named: &[i32], forgotten: &[i32], bytes_min: i32) -> Fetch {
        let topic = TopicKey::Name("t".into());
        let named = named.iter().map(|index| FetchPartition {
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
        let Self { locks, sessions, .. } = self;
        let sessions = || {
            *locks += 1;
            sessions
        };
        let home =
            FetchHome::begin(sessions, Instant::ZERO, request, named.collect(), &forgotten, &mut released);
        self.watches.retain(|index, _| !released.contains(index));
        let wanted = FetchWanted {
            isolation: Isolation::ReadUncommitted,
            from_follower: false,
            bytes_min,
            request_bytes_max: 100,
            broker_bytes_max: 10,
            deadline: at(1),
            store_deadline: at(2),
        };
        Fetch::new(home.unwrap(), wanted)
    }

    fn advance(&mut self, fetch: &mut Fetch) -> Option<Told> {
        let step = fetch.advance(self, ());
        self.carry_out(fetch, step)
    }

    fn expire(&mut self, fetch: &mut Fetch) -> Option<Told> {
        let step = fetch.expire(at(1));
        self.carry_out(fetch, step)
    }

    fn carry_out(&mut self, fetch: &mut Fetch, step: FetchStep<i32, (), i32>) -> Option<Told> {
        self.watches.retain(|index, _| !step.unwatch.contains(index));
        for ToWatch { partition, place, .. } in step.watch {
            assert_eq!(self.watches.insert(partition, place), None, "at most one watch per partition");
            assert_eq!(fetch.watched(place, partition), None);
        }
        Some(step.reply?.map(|reply| {
            self.session_id = reply.session_id;
            reply
                .answers
                .into_iter()
                .map(|(of, read)| (of.partition.0, read.map(|read| read.bytes)))
                .collect()
        }))
    }

    fn append(&mut self, index: i32, records: i64) -> Place {
        *self.ends.get_mut(&index).unwrap() += records;
        self.watches.remove(&index).expect("the partition is watched")
    }

    fn produce(&mut self, fetch: &mut Fetch, index: i32, records: i64) -> Option<Told> {
        fetch.fired(self.append(index, records)).expect("the fetch waits");
        self.advance(fetch)
    }
}

#[test]
fn a_fetch_waits_for_its_least_bytes_and_takes_its_watches_away() {
    let mut broker = Broker::new();
    let mut fetch = broker.begin(NO_SESSION, &[0, 1], &[], 5);
    assert_eq!(broker.advance(&mut fetch), None);
    assert_eq!(broker.produce(&mut fetch, 0, 4), None);
    assert_eq!(broker.produce(&mut fetch, 1, 1), Some(Ok(vec![(0, Ok(4)), (1, Ok(1))])));
    assert_eq!(broker.expire(&mut fetch), None, "the fetch replies only once");
    assert_eq!((broker.watches.len(), broker.locks), (0, 0));
}

#[test]
fn a_full_reply_is_enough() {
    let mut broker = Broker::new();
    let mut fetch = broker.begin(NO_SESSION, &[0, 1], &[], 50);
    assert_eq!(broker.advance(&mut fetch), None);
    assert_eq!(broker.produce(&mut fetch, 0, 7), None);
    assert_eq!(broker.produce(&mut fetch, 1, 7), Some(Ok(vec![(0, Ok(7)), (1, Ok(3))])));
}

#[test]
fn a_session_reads_only_news_and_tells_them_at_the_deadline() {
    let mut broker = Broker::with_session();
    let mut fetch = broker.begin(1, &[], &[], 5);
    assert_eq!(broker.advance(&mut fetch), None);
    assert_eq!(broker.produce(&mut fetch, 1, 2), None);
    assert_eq!(broker.expire(&mut fetch), Some(Ok(vec![(1, Ok(2))])));
    assert_eq!((broker.reads, broker.watches.len(), broker.locks), (vec![1], 2, 1));
}

#[test]
fn records_that_arrive_while_another_partition_is_read_do_not_wait_for_the_deadline() {
    let mut broker = Broker::with_session();
    let mut fetch = broker.begin(1, &[0], &[], 1);
    broker.meanwhile = Some((1, fetch.home.session().unwrap().clone()));
    assert_eq!(broker.advance(&mut fetch), Some(Ok(vec![(1, Ok(1))])));
}

#[test]
fn a_later_fetch_fences_the_one_that_waits_and_takes_watches_away() {
    let mut broker = Broker::with_session();
    let mut first = broker.begin(1, &[], &[], 1);
    assert_eq!(broker.advance(&mut first), None);
    let of_forgotten = broker.watches[&0];
    let mut second = broker.begin(2, &[], &[0], 5);
    assert_eq!(broker.advance(&mut second), None);
    assert_eq!((broker.watches.len(), second.fired(of_forgotten)), (1, None));
    assert_eq!(broker.expire(&mut first), Some(Err(ErrorCode::InvalidFetchSessionEpoch)));
    assert_eq!(broker.produce(&mut second, 1, 1), None, "the second fetch is still woken");
    broker.begin(NO_SESSION, &[], &[], 1);
    assert!(broker.watches.is_empty());
    assert_eq!(broker.expire(&mut second), Some(Err(ErrorCode::FetchSessionIdNotFound)));
}

#[test]
fn a_watch_that_is_set_after_the_client_has_gone_comes_back() {
    let mut broker = Broker::new();
    let mut fetch = broker.begin(NO_SESSION, &[0, 1], &[], 1);
    let watch = fetch.advance(&mut broker, ()).watch;
    assert_eq!(fetch.watched(watch[0].place, 0), None);
    assert_eq!(fetch.end(), [0]);
    assert_eq!(fetch.watched(watch[1].place, 1), Some(1));
}

#[test]
fn an_unknown_partition_ends_the_wait_if_it_is_alone_or_was_there_before() {
    let (mut broker, unknown) = (Broker::new(), Err(ErrorCode::UnknownTopicId));
    let mut alone = broker.begin(NO_SESSION, &[7], &[], 1);
    assert_eq!(broker.advance(&mut alone), Some(Ok(vec![(7, unknown)])));
    let mut beside = broker.begin(NO_SESSION, &[0, 7], &[], 1);
    assert_eq!(broker.advance(&mut beside), None);
    broker.ends.remove(&0);
    beside.fired(broker.watches[&0]);
    assert_eq!(broker.advance(&mut beside), Some(Ok(vec![(0, unknown), (7, unknown)])));
}

#[test]
fn a_client_is_sent_to_a_nearer_replica_at_once_and_without_records() {
    let mut broker =
        Broker { preferred: Some(BrokerId(2)), ends: SortedMap::from([(0, 5)]), ..Broker::new() };
    let mut fetch = broker.begin(0, &[0], &[], 9);
    assert_eq!(broker.advance(&mut fetch), Some(Ok(vec![(0, Ok(0))])));
    assert!(broker.watches.is_empty());
}

#[test]
fn a_fetch_that_stops_before_lost_records_does_not_wake_itself() {
    let mut broker = Broker { ends: SortedMap::from([(0, 9)]), gap: Some(Offset(2)), ..Broker::new() };
    let mut fetch = broker.begin(NO_SESSION, &[0], &[], 5);
    let step = fetch.advance(&mut broker, ());
    assert_eq!(
        step.watch[0].awaited,
        Awaited::Records(Offset(9)),
        "a watch below the high watermark fires at once"
    );
    assert_eq!(broker.carry_out(&mut fetch, step), None);
    assert_eq!(broker.expire(&mut fetch), Some(Ok(vec![(0, Ok(2))])));
}

/// Gives partition 0 five records in the object store, with the state `source`. Partition 1 stays empty.
fn with_cold_records(mut broker: Broker, origin: Origin) -> Broker {
    broker.ends.insert(0, 5);
    broker.origins.insert(0, origin);
    broker
}

#[test]
fn records_from_the_store_wake_the_fetch_and_leave_at_once() {
    let mut broker = with_cold_records(Broker::new(), Origin::Later);
    let mut fetch = broker.begin(NO_SESSION, &[0], &[], 9);
    let step = fetch.advance(&mut broker, ());
    assert_eq!((step.watch[0].awaited, step.expire_at), (Awaited::Store(Offset::ZERO), Some(at(2))));
    assert_eq!(broker.carry_out(&mut fetch, step), None);
    broker.origins.insert(0, Origin::Store);
    assert_eq!(
        broker.produce(&mut fetch, 0, 0),
        Some(Ok(vec![(0, Ok(5))])),
        "the fetch replies below its minimum size"
    );
}

#[test]
fn records_on_the_disk_do_not_wait_for_the_store() {
    let mut broker = with_cold_records(Broker::new(), Origin::Later);
    let mut fetch = broker.begin(NO_SESSION, &[0, 1], &[], 1);
    assert_eq!(broker.advance(&mut fetch), None);
    assert_eq!(broker.produce(&mut fetch, 1, 2), Some(Ok(vec![(0, Ok(0)), (1, Ok(2))])));
}

#[test]
fn a_fetch_that_would_not_wait_waits_for_a_store_that_is_slow_or_fails() {
    for (origin, told) in [(Origin::Later, Ok(0)), (Origin::StoreFails, Err(ErrorCode::KafkaStorageError))] {
        let mut broker = with_cold_records(Broker::new(), origin);
        let mut fetch = broker.begin(NO_SESSION, &[0], &[], 0);
        assert_eq!(broker.advance(&mut fetch), None);
        assert_eq!(broker.expire(&mut fetch), None);
        let step = fetch.expire(at(2));
        assert_eq!(broker.carry_out(&mut fetch, step), Some(Ok(vec![(0, told)])));
    }
}

#[test]
fn a_session_that_moves_between_the_end_and_the_store_gets_the_other_watch() {
    let mut broker = Broker::with_session();
    let moves =
        [(Origin::Later, Awaited::Store(Offset::ZERO)), (Origin::Disk, Awaited::Records(Offset::ZERO))];
    for (epoch, (origin, awaited)) in (1..).zip(moves) {
        broker.origins.insert(0, origin);
        let before = broker.watches[&0];
        let mut fetch = broker.begin(epoch, &[0], &[], 1);
        let step = fetch.advance(&mut broker, ());
        assert_eq!((&step.unwatch[..], step.watch[0].awaited), (&[0][..], awaited));
        assert_eq!(broker.carry_out(&mut fetch, step), None);
        assert_eq!(fetch.fired(before), None, "the replaced watch wakes no fetch");
    }
}
