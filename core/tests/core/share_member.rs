//! Tests the client's share group member against simulated brokers that lock records, lose responses and fail.

use bytes::Bytes;
use highwater_core::batch::{Builder, Codec};
use highwater_core::client::share::{
    AcknowledgeType, Effect, FoundTopic, Input, LostAcknowledgement, Member, Settings, SharedRecord,
};
use highwater_core::ids::{BrokerId, PartitionIndex, Token, TopicId};
use highwater_core::machine::{Machine, Outbox};
use highwater_core::random::SplitMix64;
use highwater_core::share::FailureReason;
use highwater_core::sorted::SortedMap;
use highwater_core::time::{Instant, Now, Timestamp};
use highwater_protocol::messages::*;
use highwater_protocol::{ErrorCode, Uuid};
use std::time::Duration;

const TOPIC: Uuid = Uuid([7; 16]);
const LOCK: Duration = Duration::from_secs(10);

fn settings() -> Settings {
    Settings {
        group_id: "g".to_owned(),
        member_id: "m".to_owned(),
        topics: vec!["t".to_owned()],
        fetch_wait_max: Duration::from_millis(500),
        fetch_bytes_max: 1 << 20,
        renews_locks: false,
        retry_backoff: Duration::from_millis(100),
    }
}

/// The state of a record in a simulated broker: available, locked until the given instant, or finished.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Free,
    Locked(Instant),
    Done,
}

/// A partition in the simulated cluster: its leader, the state of each record, and the encoded batch that
/// fetches return.
#[derive(Debug)]
struct Partition {
    leader: i32,
    records: Vec<Fate>,
    log: Bytes,
}

/// The member's share session at one simulated broker: the next expected epoch and the indexes of the
/// partitions to fetch.
#[derive(Debug, Default)]
struct Session {
    epoch: i32,
    reads: Vec<i32>,
}

/// The share group member under test together with its simulated brokers. Tests advance it one input or
/// response at a time.
struct Story {
    now: Instant,
    member: Member,
    outbox: Outbox<Effect>,
    partitions: Vec<Partition>,
    sessions: SortedMap<i32, Session>,
    /// The member's requests that have no response yet, oldest first.
    sent: Vec<Effect>,
    records: Vec<SharedRecord>,
    lost: Vec<LostAcknowledgement>,
    committed: Vec<Token>,
    is_closed: bool,
    has_left: bool,
}

impl Story {
    /// Creates a member and a cluster. Each pair in `partitions` gives one partition's leader id and record
    /// count.
    fn new(settings: Settings, partitions: &[(i32, usize)]) -> Self {
        let partition = |(leader, records): &(i32, usize)| Partition {
            leader: *leader,
            records: vec![Fate::Free; *records],
            log: log(*records),
        };
        let mut story = Self {
            now: Instant::from_nanos(1),
            member: Member::new(settings),
            outbox: Outbox::new(),
            partitions: partitions.iter().map(partition).collect(),
            sessions: SortedMap::new(),
            sent: Vec::new(),
            records: Vec::new(),
            lost: Vec::new(),
            committed: Vec::new(),
            is_closed: false,
            has_left: false,
        };
        story.pass(Duration::ZERO);
        story
    }

    fn pass(&mut self, time: Duration) {
        self.now = self.now + time;
        let now = Now { mono: self.now, wall: Timestamp(0) };
        self.member.handle_timeout(now, &mut self.outbox);
        self.gather();
    }

    fn tell(&mut self, input: Input) {
        self.member.handle(Now { mono: self.now, wall: Timestamp(0) }, input, &mut self.outbox);
        self.gather();
    }

    fn gather(&mut self) {
        self.member.assert_invariants();
        for effect in self.outbox.drain() {
            match effect {
                Effect::Records(records) => self.records.extend(records),
                Effect::Lost(lost) => self.lost.extend(lost),
                Effect::Committed(token) => self.committed.push(token),
                Effect::Closed => self.is_closed = true,
                Effect::Failed(code, why) => panic!("{code}: {why:?}"),
                Effect::Disconnect(broker) => {
                    self.sent.retain(|sent| broker_of(sent) != Some(broker));
                    self.sessions.remove(&broker.0);
                    release(&mut self.partitions, broker.0);
                }
                request => self.sent.push(request),
            }
        }
    }

    /// Processes the oldest in-flight request, if any, and passes the response to the member. If `is_lost`, the
    /// broker still processes the request, but the member sees a failure.
    fn answer(&mut self, is_lost: bool) {
        if self.sent.is_empty() {
            return;
        }
        let input = match self.sent.remove(0) {
            Effect::Heartbeat(request) => {
                self.has_left = request.member_epoch == -1 && !is_lost;
                let partitions = (0..).take(self.partitions.len()).collect();
                let topic_partitions = vec![TopicPartitions { topic_id: TOPIC, partitions }];
                let answer = ShareGroupHeartbeatResponse {
                    member_epoch: if request.member_epoch == -1 { -1 } else { 1 },
                    heartbeat_interval_ms: 5000,
                    assignment: Some(Assignment { topic_partitions }),
                    ..Default::default()
                };
                Input::Heartbeat((!is_lost).then_some(answer))
            }
            Effect::FindLeaders => {
                let led = self.partitions.iter().map(|partition| BrokerId(partition.leader));
                let leaders = (0..).map(PartitionIndex).zip(led).collect();
                let found = FoundTopic { name: "t".into(), id: TopicId(TOPIC.0), leaders };
                Input::Found(if is_lost { Vec::new() } else { vec![found] })
            }
            Effect::Fetch(broker, request) => {
                let answer = self.fetch(broker.0, &request);
                Input::Fetched(broker, (!is_lost).then_some(answer))
            }
            Effect::Acknowledge(broker, request) => {
                let answer = self.acknowledge(broker.0, &request);
                Input::Acknowledged(broker, (!is_lost).then_some(answer))
            }
            other => panic!("not a request: {other:?}"),
        };
        self.tell(input);
    }

    /// Responds to all in-flight requests and to the requests that follow from them, up to 50 in total, without
    /// advancing the clock.
    fn answer_all(&mut self) {
        for _ in 0..50 {
            self.answer(false);
        }
    }

    fn session(&mut self, broker: i32, epoch: i32) -> Result<&mut Session, ErrorCode> {
        if epoch == 0 {
            self.sessions.insert(broker, Session::default());
        }
        let session = self.sessions.get_mut(&broker).ok_or(ErrorCode::ShareSessionNotFound)?;
        if epoch != -1 && epoch != session.epoch {
            return Err(ErrorCode::InvalidShareSessionEpoch);
        }
        session.epoch += 1;
        Ok(session)
    }

    fn fetch(&mut self, broker: i32, request: &ShareFetchRequest) -> ShareFetchResponse {
        let named = request.topics.iter().flat_map(|topic| &topic.partitions);
        let session = match self.session(broker, request.share_session_epoch) {
            Ok(session) => session,
            Err(error_code) => return ShareFetchResponse { error_code, ..Default::default() },
        };
        for partition in named.clone() {
            if !session.reads.contains(&partition.partition_index) {
                session.reads.push(partition.partition_index);
            }
        }
        for forgotten in request.forgotten_topics_data.iter().flat_map(|topic| &topic.partitions) {
            session.reads.retain(|read| read != forgotten);
        }
        let reads = session.reads.clone();
        let mut data: SortedMap<i32, ShareFetchResponsePartitionData> = SortedMap::new();
        for named in named.filter(|partition| !partition.acknowledgement_batches.is_empty()) {
            let index = named.partition_index;
            let acknowledge_error_code = self.take_words(broker, index, &named.acknowledgement_batches);
            data.entry(index).or_default().acknowledge_error_code = acknowledge_error_code;
        }
        let mut left = request.max_records;
        for index in reads {
            let data = data.entry(index).or_default();
            data.partition_index = index;
            let partition = &mut self.partitions[index as usize];
            if partition.leader != broker {
                data.error_code = ErrorCode::NotLeaderOrFollower;
                continue;
            }
            for (offset, fate) in (0..).zip(&mut partition.records) {
                let is_free = match *fate {
                    Fate::Free => true,
                    Fate::Locked(until) => until <= self.now,
                    Fate::Done => false,
                };
                if is_free && left > 0 {
                    left -= 1;
                    *fate = Fate::Locked(self.now + LOCK);
                    data.acquired_records.push(AcquiredRecords {
                        first_offset: offset,
                        last_offset: offset,
                        delivery_count: 1,
                    });
                }
            }
            data.records = partition.log.clone();
        }
        let topic = ShareFetchableTopicResponse { topic_id: TOPIC, partitions: data.into_values().collect() };
        ShareFetchResponse {
            acquisition_lock_timeout_ms: LOCK.as_millis() as i32,
            responses: vec![topic],
            ..Default::default()
        }
    }

    fn acknowledge(&mut self, broker: i32, request: &ShareAcknowledgeRequest) -> ShareAcknowledgeResponse {
        if let Err(error_code) = self.session(broker, request.share_session_epoch) {
            return ShareAcknowledgeResponse { error_code, ..Default::default() };
        }
        let mut partitions = Vec::new();
        for partition in request.topics.iter().flat_map(|topic| &topic.partitions) {
            let partition_index = partition.partition_index;
            let error_code = self.take_words(broker, partition_index, &partition.acknowledgement_batches);
            partitions.push(ShareAcknowledgeResponsePartitionData {
                partition_index,
                error_code,
                ..Default::default()
            });
        }
        if request.share_session_epoch == -1 {
            self.sessions.remove(&broker);
            release(&mut self.partitions, broker);
        }
        let responses = vec![ShareAcknowledgeTopicResponse { topic_id: TOPIC, partitions }];
        let acquisition_lock_timeout_ms = LOCK.as_millis() as i32;
        ShareAcknowledgeResponse { acquisition_lock_timeout_ms, responses, ..Default::default() }
    }

    fn take_words(&mut self, broker: i32, index: i32, batches: &[AcknowledgementBatch]) -> ErrorCode {
        let partition = &mut self.partitions[index as usize];
        if partition.leader != broker {
            return ErrorCode::NotLeaderOrFollower;
        }
        let (now, mut fates) = (self.now, partition.records.clone());
        for batch in batches {
            for fate in &mut fates[batch.first_offset as usize..=batch.last_offset as usize] {
                if !matches!(fate, Fate::Locked(until) if *until > now) {
                    return ErrorCode::InvalidRecordState;
                }
                *fate = match batch.acknowledge_types[..] {
                    [2] => Fate::Free,
                    [4] => Fate::Locked(now + LOCK),
                    _ => Fate::Done,
                };
            }
        }
        partition.records = fates;
        ErrorCode::None
    }

    fn done(&self) -> usize {
        let all = self.partitions.iter().flat_map(|partition| &partition.records);
        all.filter(|fate| **fate == Fate::Done).count()
    }
}

fn broker_of(sent: &Effect) -> Option<BrokerId> {
    match sent {
        Effect::Fetch(broker, _) | Effect::Acknowledge(broker, _) => Some(*broker),
        _ => None,
    }
}

/// Releases the member's locks in all of `partitions` that `broker` leads.
fn release(partitions: &mut [Partition], broker: i32) {
    let led = partitions.iter_mut().filter(|partition| partition.leader == broker);
    for fate in led.flat_map(|partition| &mut partition.records) {
        if matches!(fate, Fate::Locked(_)) {
            *fate = Fate::Free;
        }
    }
}

fn log(records: usize) -> Bytes {
    if records == 0 {
        return Bytes::new();
    }
    let mut builder = Builder::new(Codec::None);
    (0..records)
        .for_each(|record| builder.push(Timestamp(1), None, Some(record.to_string().as_bytes()), &[]));
    builder.build().bytes().clone()
}

fn fetches(story: &Story) -> Vec<(i32, i32, u64)> {
    let fetch = |sent: &Effect| match sent {
        Effect::Fetch(broker, request) => {
            Some((broker.0, request.max_records, request.max_wait_ms.unsigned_abs().into()))
        }
        _ => None,
    };
    story.sent.iter().filter_map(fetch).collect()
}

#[test]
fn acknowledgements_of_neighbours_leave_together_with_the_next_fetch() {
    let mut story = Story::new(settings(), &[(1, 6)]);
    story.answer_all();
    assert_eq!(story.records.len(), 0, "no record is fetched before the application requests one");
    story.tell(Input::Want(5));
    story.answer_all();
    let records = std::mem::take(&mut story.records);
    assert_eq!(records.iter().map(|record| record.offset.0).collect::<Vec<_>>(), [0, 1, 2, 3, 4]);
    assert_eq!((records[3].value.as_deref(), &*records[3].lane.topic), (Some(&b"3"[..]), "t"));
    for (record, kind) in records.iter().zip([1, 1, 2, 1, 1]) {
        let kind = if kind == 1 { AcknowledgeType::Accept } else { AcknowledgeType::Release };
        story.tell(Input::Acknowledge(record.delivery, kind));
    }
    assert_eq!(story.sent, [], "the acknowledgements wait for the next fetch");
    story.tell(Input::Want(7));
    let Some(Effect::Fetch(_, request)) = story.sent.first() else { panic!("{:?}", story.sent) };
    let batches = &request.topics[0].partitions[0].acknowledgement_batches;
    let shown: Vec<_> =
        batches.iter().map(|b| (b.first_offset, b.last_offset, &b.acknowledge_types[..])).collect();
    assert_eq!(shown, [(0, 1, &[1][..]), (2, 2, &[2]), (3, 4, &[1])]);
    story.answer_all();
    assert_eq!(story.records.iter().map(|record| record.offset.0).collect::<Vec<_>>(), [2, 5]);
    assert_eq!(story.lost, []);
}

#[test]
fn neighbours_that_failed_for_different_reasons_are_told_apart() {
    let mut story = Story::new(settings(), &[(1, 4)]);
    story.answer_all();
    story.tell(Input::Want(4));
    story.answer_all();
    for (record, text) in
        std::mem::take(&mut story.records).iter().zip(["", "no price", "no price", "no till"])
    {
        let reason = FailureReason::new(Some(3).filter(|_| !text.is_empty()), text);
        story.tell(Input::Fail(record.delivery, AcknowledgeType::Reject, reason));
    }
    story.tell(Input::Want(5));
    let Some(Effect::Fetch(_, request)) = story.sent.first() else { panic!("{:?}", story.sent) };
    let batches = &request.topics[0].partitions[0].acknowledgement_batches;
    let shown = batches.iter().map(|b| (b.first_offset, b.last_offset, b.reason.exit_code, &*b.reason.text));
    let expected = [(0, 0, -1, ""), (1, 2, 3, "no price"), (3, 3, 3, "no till")];
    assert_eq!(shown.collect::<Vec<_>>(), expected);
    let plain = AcknowledgementBatch { acknowledge_types: vec![3], ..Default::default() };
    assert_eq!(batches[0], plain, "without a reason, the batch is standard Kafka");
}

#[test]
fn a_member_without_partitions_asks_for_them_soon() {
    let mut story = Story::new(settings(), &[]);
    story.answer_all();
    story.pass(Duration::from_secs(1));
    assert!(matches!(story.sent[..], [Effect::Heartbeat(_)]), "{:?}", story.sent);
    story.partitions.push(Partition { leader: 1, records: Vec::new(), log: Bytes::new() });
    story.answer_all();
    story.pass(Duration::from_secs(1));
    assert_eq!(story.sent, [], "the group's own interval is longer");
}

#[test]
fn a_commit_waits_for_what_was_said_and_nothing_else() {
    let mut story = Story::new(settings(), &[(1, 2), (2, 0)]);
    story.answer_all();
    story.tell(Input::Commit(Token(1)));
    assert_eq!(story.committed, [Token(1)], "no acknowledgement was pending");
    story.tell(Input::Want(4));
    story.answer_all();
    let delivery = story.records[0].delivery;
    story.tell(Input::Want(0));
    story.tell(Input::Acknowledge(delivery, AcknowledgeType::Accept));
    story.tell(Input::Commit(Token(2)));
    assert_eq!(story.committed, [Token(1)]);
    story.answer_all();
    assert_eq!((story.committed.last(), story.done()), (Some(&Token(2)), 1));
    story.tell(Input::Acknowledge(delivery, AcknowledgeType::Accept));
    assert_eq!(story.lost.pop().map(|lost| lost.error), Some(ErrorCode::InvalidRecordState), "acknowledged twice");
}

#[test]
fn a_commit_ends_although_its_record_comes_again_before_it_is_said() {
    let mut story = Story::new(settings(), &[(1, 1)]);
    story.answer_all();
    story.tell(Input::Want(2));
    story.answer(false);
    assert_eq!(fetches(&story).len(), 1, "one more record is requested");
    story.tell(Input::Acknowledge(story.records[0].delivery, AcknowledgeType::Accept));
    story.tell(Input::Commit(Token(1)));
    // The leader has restarted and lost its locks.
    story.partitions[0].records[0] = Fate::Free;
    story.answer(false);
    assert_eq!((story.records.len(), story.lost.len(), &story.committed[..]), (2, 1, &[Token(1)][..]));
}

#[test]
fn a_broker_with_records_is_asked_for_most() {
    let mut story = Story::new(settings(), &[(1, 100), (2, 0), (3, 0)]);
    story.answer_all();
    story.tell(Input::Want(9));
    assert_eq!(fetches(&story), [(1, 3, 500), (2, 3, 500), (3, 3, 500)], "the demand is split evenly at first");
    story.answer(false);
    story.tell(Input::Want(12));
    assert_eq!(fetches(&story).last(), Some(&(1, 3, 100)), "the other brokers may still return records");
    story.tell(Input::Want(0));
    story.answer_all();
    story.tell(Input::Want(24));
    assert_eq!(fetches(&story), [(1, 18, 100)]);
    story.answer(false);
    story.pass(Duration::from_millis(100));
    story.tell(Input::Want(34));
    assert_eq!(fetches(&story), [(2, 3, 0), (3, 2, 0), (1, 5, 100)], "the empty brokers are polled periodically");
}

#[test]
fn with_a_broker_goes_what_the_member_had_there() {
    let mut story = Story::new(settings(), &[(1, 2), (2, 1)]);
    story.answer_all();
    story.tell(Input::Want(3));
    story.answer_all();
    let records = std::mem::take(&mut story.records);
    let gone = records.iter().find(|record| record.lane.partition.0 == 0).expect("partition 0 was fetched");
    story.tell(Input::Acknowledge(gone.delivery, AcknowledgeType::Accept));
    story.tell(Input::Commit(Token(1)));
    story.partitions[0].leader = 2;
    story.partitions[0].records = vec![Fate::Free; 2];
    story.answer(true);
    assert_eq!(
        story.lost.pop().map(|lost| (lost.first, lost.error)),
        Some((gone.offset, ErrorCode::NetworkException))
    );
    assert_eq!(story.committed, [Token(1)]);
    story.tell(Input::Want(10));
    story.pass(Duration::from_secs(1));
    story.answer_all();
    let again: Vec<_> =
        story.records.iter().map(|record| (record.lane.partition.0, record.offset.0)).collect();
    assert_eq!(again, [(0, 0), (0, 1)], "from the next leader");
}

#[test]
fn a_lock_is_renewed_for_whoever_wants_that_and_ends_for_others() {
    for renews_locks in [true, false] {
        let mut story = Story::new(Settings { renews_locks, ..settings() }, &[(1, 1)]);
        story.answer_all();
        story.tell(Input::Want(1));
        story.answer_all();
        for _ in 0..30 {
            story.pass(Duration::from_secs(1));
            story.answer_all();
        }
        let delivery = story.records[0].delivery;
        story.tell(Input::Acknowledge(delivery, AcknowledgeType::Accept));
        story.tell(Input::Commit(Token(1)));
        story.answer_all();
        assert_eq!((story.done(), story.lost.len()), if renews_locks { (1, 0) } else { (0, 1) });
    }
}

#[test]
fn who_closes_says_the_last_word_gives_the_rest_back_and_leaves() {
    let mut story = Story::new(settings(), &[(1, 2), (2, 2)]);
    story.answer_all();
    story.tell(Input::Want(4));
    story.answer_all();
    story.tell(Input::Acknowledge(story.records[0].delivery, AcknowledgeType::Accept));
    story.tell(Input::Close);
    assert!(!story.is_closed);
    story.answer_all();
    assert!(story.is_closed && story.has_left);
    let free = story.partitions.iter().flat_map(|partition| &partition.records).filter(|f| **f == Fate::Free);
    assert_eq!((story.done(), free.count(), story.lost.len()), (1, 3, 0));
}

#[test]
fn who_leaves_while_the_coordinator_changes_says_so_to_the_next_one() {
    for (lost, has_left) in [(3, true), (1000, false)] {
        let mut story = Story::new(settings(), &[(1, 1)]);
        story.answer_all();
        story.tell(Input::Close);
        for _ in 0..lost {
            while !story.sent.is_empty() {
                story.answer(true);
            }
            story.pass(Duration::from_millis(100));
        }
        story.answer_all();
        assert_eq!((story.is_closed, story.has_left), (true, has_left), "{lost} responses are lost");
    }
}

/// Randomized test: despite lost responses and leader changes, every record is eventually finished, and the
/// member never delivers more records than the application requested.
#[test]
fn everything_gets_done_whatever_is_lost() {
    for seed in 0..50 {
        let mut random = SplitMix64::new(seed);
        let mut below = |n: u64| random.next_u64() % n;
        let mut story = Story::new(
            Settings { renews_locks: below(2) == 0, ..settings() },
            &[(1, below(40) as usize), (2, below(40) as usize), (1 + below(3) as i32, 5)],
        );
        let all: usize = story.partitions.iter().map(|partition| partition.records.len()).sum();
        let (mut taken, mut wanted_most, mut has_trouble) = (0_u64, 0, true);
        for step in 0..20_000 {
            has_trouble &= step < 2_000;
            match below(10) {
                0 => {
                    let wanted = taken + below(12);
                    wanted_most = wanted_most.max(wanted);
                    story.tell(Input::Want(wanted));
                }
                1 if has_trouble && below(20) == 0 => {
                    let partition = below(3) as usize;
                    let from = story.partitions[partition].leader;
                    release(&mut story.partitions[partition..=partition], from);
                    story.partitions[partition].leader = 1 + below(3) as i32;
                }
                2 | 3 => {
                    for record in std::mem::take(&mut story.records) {
                        taken += 1;
                        let kind =
                            if below(5) == 0 { AcknowledgeType::Release } else { AcknowledgeType::Accept };
                        story.tell(Input::Acknowledge(record.delivery, kind));
                    }
                }
                4 => story.pass(Duration::from_millis(below(200))),
                _ => story.answer(has_trouble && below(30) == 0),
            }
            assert!(taken + story.records.len() as u64 <= wanted_most, "seed {seed}: more records than requested");
            if story.done() == all && !has_trouble {
                break;
            }
        }
        assert_eq!(story.done(), all, "seed {seed}: {:?}", story.partitions);
        story.tell(Input::Close);
        story.answer_all();
        assert!(story.is_closed, "seed {seed}");
    }
}
