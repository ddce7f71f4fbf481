//! Tests the client's share group member against simulated brokers that lock records, lose responses and fail.

use bytes::Bytes;
use highwater_core::batch::{BatchBuilder, Codec};
use highwater_core::client::share::{
    AcknowledgeType, ClientShareMember, LostAcknowledgement, ShareMemberEffect, ShareMemberInput,
    ShareMemberSettings, SharedRecord, TopicLeaders,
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

fn settings() -> ShareMemberSettings {
    ShareMemberSettings {
        group_id: "g".to_owned(),
        member_id: "m".to_owned(),
        topics: vec!["t".to_owned()],
        fetch_wait_max: Duration::from_millis(500),
        fetch_bytes_max: 1 << 20,
        renew_locks: false,
        retry_backoff: Duration::from_millis(100),
    }
}

/// The state of a record in a simulated broker: available, locked until the given instant, or finished.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ModelRecordState {
    Available,
    Locked(Instant),
    Done,
}

/// A partition in the simulated cluster: its leader, the state of each record, and the encoded batch that
/// fetches return.
#[derive(Debug)]
struct ModelPartition {
    leader: i32,
    records: Vec<ModelRecordState>,
    log: Bytes,
}

/// The member's share session at one simulated broker: the next expected epoch and the indexes of the
/// partitions to fetch.
#[derive(Debug, Default)]
struct ModelShareSession {
    epoch: i32,
    fetched_partitions: Vec<i32>,
}

/// The share group member under test together with its simulated brokers. Tests advance it one input or
/// response at a time.
struct ShareMemberHarness {
    now: Instant,
    member: ClientShareMember,
    outbox: Outbox<ShareMemberEffect>,
    partitions: Vec<ModelPartition>,
    sessions: SortedMap<i32, ModelShareSession>,
    /// The member's requests that have no response yet, oldest first.
    in_flight: Vec<ShareMemberEffect>,
    records: Vec<SharedRecord>,
    lost: Vec<LostAcknowledgement>,
    committed: Vec<Token>,
    is_closed: bool,
    has_left: bool,
}

impl ShareMemberHarness {
    /// Creates a member and a cluster. Each pair in `partitions` gives one partition's leader id and record
    /// count.
    fn new(settings: ShareMemberSettings, partitions: &[(i32, usize)]) -> Self {
        let partition = |(leader, records): &(i32, usize)| ModelPartition {
            leader: *leader,
            records: vec![ModelRecordState::Available; *records],
            log: log(*records),
        };
        let mut harness = Self {
            now: Instant::from_nanos(1),
            member: ClientShareMember::new(settings),
            outbox: Outbox::new(),
            partitions: partitions.iter().map(partition).collect(),
            sessions: SortedMap::new(),
            in_flight: Vec::new(),
            records: Vec::new(),
            lost: Vec::new(),
            committed: Vec::new(),
            is_closed: false,
            has_left: false,
        };
        harness.advance(Duration::ZERO);
        harness
    }

    fn advance(&mut self, time: Duration) {
        self.now = self.now + time;
        let now = Now { mono: self.now, wall: Timestamp(0) };
        self.member.handle_timeout(now, &mut self.outbox);
        self.apply_effects();
    }

    fn handle(&mut self, input: ShareMemberInput) {
        self.member.handle(Now { mono: self.now, wall: Timestamp(0) }, input, &mut self.outbox);
        self.apply_effects();
    }

    fn apply_effects(&mut self) {
        self.member.assert_invariants();
        for effect in self.outbox.drain() {
            match effect {
                ShareMemberEffect::Records(records) => self.records.extend(records),
                ShareMemberEffect::AcknowledgementsLost(lost) => self.lost.extend(lost),
                ShareMemberEffect::Committed(token) => self.committed.push(token),
                ShareMemberEffect::Closed => self.is_closed = true,
                ShareMemberEffect::Failed(code, message) => panic!("{code}: {message:?}"),
                ShareMemberEffect::Disconnect(broker) => {
                    self.in_flight.retain(|sent| broker_of(sent) != Some(broker));
                    self.sessions.remove(&broker.0);
                    release(&mut self.partitions, broker.0);
                }
                request => self.in_flight.push(request),
            }
        }
    }

    /// Processes the oldest in-flight request, if any, and passes the response to the member. If `is_lost`, the
    /// broker still processes the request, but the member sees a failure.
    fn respond(&mut self, is_lost: bool) {
        if self.in_flight.is_empty() {
            return;
        }
        let input = match self.in_flight.remove(0) {
            ShareMemberEffect::Heartbeat(request) => {
                self.has_left = request.member_epoch == -1 && !is_lost;
                let partitions = (0..).take(self.partitions.len()).collect();
                let topic_partitions = vec![TopicPartitions { topic_id: TOPIC, partitions }];
                let response = ShareGroupHeartbeatResponse {
                    member_epoch: if request.member_epoch == -1 { -1 } else { 1 },
                    heartbeat_interval_ms: 5000,
                    assignment: Some(Assignment { topic_partitions }),
                    ..Default::default()
                };
                ShareMemberInput::Heartbeat((!is_lost).then_some(response))
            }
            ShareMemberEffect::FindLeaders => {
                let leader_ids = self.partitions.iter().map(|partition| BrokerId(partition.leader));
                let leaders = (0..).map(PartitionIndex).zip(leader_ids).collect();
                let found = TopicLeaders { name: "t".into(), id: TopicId(TOPIC.0), leaders };
                ShareMemberInput::LeadersFound(if is_lost { Vec::new() } else { vec![found] })
            }
            ShareMemberEffect::Fetch(broker, request) => {
                let response = self.fetch(broker.0, &request);
                ShareMemberInput::Fetched(broker, (!is_lost).then_some(response))
            }
            ShareMemberEffect::Acknowledge(broker, request) => {
                let response = self.acknowledge(broker.0, &request);
                ShareMemberInput::Acknowledged(broker, (!is_lost).then_some(response))
            }
            other => panic!("not a request: {other:?}"),
        };
        self.handle(input);
    }

    /// Responds to all in-flight requests and to the requests that follow from them, up to 50 in total, without
    /// advancing the clock.
    fn respond_to_all(&mut self) {
        for _ in 0..50 {
            self.respond(false);
        }
    }

    fn session(&mut self, broker: i32, epoch: i32) -> Result<&mut ModelShareSession, ErrorCode> {
        if epoch == 0 {
            self.sessions.insert(broker, ModelShareSession::default());
        }
        let session = self.sessions.get_mut(&broker).ok_or(ErrorCode::ShareSessionNotFound)?;
        if epoch != -1 && epoch != session.epoch {
            return Err(ErrorCode::InvalidShareSessionEpoch);
        }
        session.epoch += 1;
        Ok(session)
    }

    fn fetch(&mut self, broker: i32, request: &ShareFetchRequest) -> ShareFetchResponse {
        let requested = request.topics.iter().flat_map(|topic| &topic.partitions);
        let session = match self.session(broker, request.share_session_epoch) {
            Ok(session) => session,
            Err(error_code) => return ShareFetchResponse { error_code, ..Default::default() },
        };
        for partition in requested.clone() {
            if !session.fetched_partitions.contains(&partition.partition_index) {
                session.fetched_partitions.push(partition.partition_index);
            }
        }
        for forgotten in request.forgotten_topics_data.iter().flat_map(|topic| &topic.partitions) {
            session.fetched_partitions.retain(|read| read != forgotten);
        }
        let fetched_partitions = session.fetched_partitions.clone();
        let mut data: SortedMap<i32, ShareFetchResponsePartitionData> = SortedMap::new();
        for requested in requested.filter(|partition| !partition.acknowledgement_batches.is_empty()) {
            let index = requested.partition_index;
            let acknowledge_error_code =
                self.apply_acknowledgements(broker, index, &requested.acknowledgement_batches);
            data.entry(index).or_default().acknowledge_error_code = acknowledge_error_code;
        }
        let mut records_remaining = request.max_records;
        for index in fetched_partitions {
            let data = data.entry(index).or_default();
            data.partition_index = index;
            let partition = &mut self.partitions[index as usize];
            if partition.leader != broker {
                data.error_code = ErrorCode::NotLeaderOrFollower;
                continue;
            }
            for (offset, state) in (0..).zip(&mut partition.records) {
                let is_available = match *state {
                    ModelRecordState::Available => true,
                    ModelRecordState::Locked(until) => until <= self.now,
                    ModelRecordState::Done => false,
                };
                if is_available && records_remaining > 0 {
                    records_remaining -= 1;
                    *state = ModelRecordState::Locked(self.now + LOCK);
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
            let error_code =
                self.apply_acknowledgements(broker, partition_index, &partition.acknowledgement_batches);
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

    fn apply_acknowledgements(
        &mut self,
        broker: i32,
        index: i32,
        batches: &[AcknowledgementBatch],
    ) -> ErrorCode {
        let partition = &mut self.partitions[index as usize];
        if partition.leader != broker {
            return ErrorCode::NotLeaderOrFollower;
        }
        let (now, mut states) = (self.now, partition.records.clone());
        for batch in batches {
            for state in &mut states[batch.first_offset as usize..=batch.last_offset as usize] {
                if !matches!(state, ModelRecordState::Locked(until) if *until > now) {
                    return ErrorCode::InvalidRecordState;
                }
                *state = match batch.acknowledge_types[..] {
                    [2] => ModelRecordState::Available,
                    [4] => ModelRecordState::Locked(now + LOCK),
                    _ => ModelRecordState::Done,
                };
            }
        }
        partition.records = states;
        ErrorCode::None
    }

    fn finished_count(&self) -> usize {
        let states = self.partitions.iter().flat_map(|partition| &partition.records);
        states.filter(|state| **state == ModelRecordState::Done).count()
    }
}

fn broker_of(sent: &ShareMemberEffect) -> Option<BrokerId> {
    match sent {
        ShareMemberEffect::Fetch(broker, _) | ShareMemberEffect::Acknowledge(broker, _) => Some(*broker),
        _ => None,
    }
}

/// Makes the locked records available again in each of `partitions` that `broker` leads.
fn release(partitions: &mut [ModelPartition], broker: i32) {
    let led_partitions = partitions.iter_mut().filter(|partition| partition.leader == broker);
    for state in led_partitions.flat_map(|partition| &mut partition.records) {
        if matches!(state, ModelRecordState::Locked(_)) {
            *state = ModelRecordState::Available;
        }
    }
}

fn log(records: usize) -> Bytes {
    if records == 0 {
        return Bytes::new();
    }
    let mut builder = BatchBuilder::new(Codec::None);
    (0..records)
        .for_each(|record| builder.push(Timestamp(1), None, Some(record.to_string().as_bytes()), &[]));
    builder.build().bytes().clone()
}

fn fetches(harness: &ShareMemberHarness) -> Vec<(i32, i32, u64)> {
    let fetch = |sent: &ShareMemberEffect| match sent {
        ShareMemberEffect::Fetch(broker, request) => {
            Some((broker.0, request.max_records, request.max_wait_ms.unsigned_abs().into()))
        }
        _ => None,
    };
    harness.in_flight.iter().filter_map(fetch).collect()
}

#[test]
fn adjacent_acknowledgements_are_merged_and_sent_with_the_next_fetch() {
    let mut harness = ShareMemberHarness::new(settings(), &[(1, 6)]);
    harness.respond_to_all();
    assert_eq!(harness.records.len(), 0, "no record is fetched before the application requests one");
    harness.handle(ShareMemberInput::Demand(5));
    harness.respond_to_all();
    let records = std::mem::take(&mut harness.records);
    assert_eq!(records.iter().map(|record| record.offset.0).collect::<Vec<_>>(), [0, 1, 2, 3, 4]);
    assert_eq!((records[3].value.as_deref(), &*records[3].lane.topic), (Some(&b"3"[..]), "t"));
    for (record, kind) in records.iter().zip([1, 1, 2, 1, 1]) {
        let kind = if kind == 1 { AcknowledgeType::Accept } else { AcknowledgeType::Release };
        harness.handle(ShareMemberInput::Acknowledge(record.delivery, kind));
    }
    assert_eq!(harness.in_flight, [], "the acknowledgements wait for the next fetch");
    harness.handle(ShareMemberInput::Demand(7));
    let Some(ShareMemberEffect::Fetch(_, request)) = harness.in_flight.first() else {
        panic!("{:?}", harness.in_flight)
    };
    let batches = &request.topics[0].partitions[0].acknowledgement_batches;
    let ranges: Vec<_> =
        batches.iter().map(|b| (b.first_offset, b.last_offset, &b.acknowledge_types[..])).collect();
    assert_eq!(ranges, [(0, 1, &[1][..]), (2, 2, &[2]), (3, 4, &[1])]);
    harness.respond_to_all();
    assert_eq!(harness.records.iter().map(|record| record.offset.0).collect::<Vec<_>>(), [2, 5]);
    assert_eq!(harness.lost, []);
}

#[test]
fn adjacent_failures_with_different_reasons_are_not_merged() {
    let mut harness = ShareMemberHarness::new(settings(), &[(1, 4)]);
    harness.respond_to_all();
    harness.handle(ShareMemberInput::Demand(4));
    harness.respond_to_all();
    for (record, text) in
        std::mem::take(&mut harness.records).iter().zip(["", "no price", "no price", "no till"])
    {
        let reason = FailureReason::new((!text.is_empty()).then_some(3), text);
        harness.handle(ShareMemberInput::Fail(record.delivery, AcknowledgeType::Reject, reason));
    }
    harness.handle(ShareMemberInput::Demand(5));
    let Some(ShareMemberEffect::Fetch(_, request)) = harness.in_flight.first() else {
        panic!("{:?}", harness.in_flight)
    };
    let batches = &request.topics[0].partitions[0].acknowledgement_batches;
    let ranges = batches.iter().map(|b| (b.first_offset, b.last_offset, b.reason.exit_code, &*b.reason.text));
    let expected = [(0, 0, -1, ""), (1, 2, 3, "no price"), (3, 3, 3, "no till")];
    assert_eq!(ranges.collect::<Vec<_>>(), expected);
    let plain = AcknowledgementBatch { acknowledge_types: vec![3], ..Default::default() };
    assert_eq!(batches[0], plain, "without a reason, the batch is standard Kafka");
}

#[test]
fn a_member_without_partitions_heartbeats_early() {
    let mut harness = ShareMemberHarness::new(settings(), &[]);
    harness.respond_to_all();
    harness.advance(Duration::from_secs(1));
    assert!(matches!(harness.in_flight[..], [ShareMemberEffect::Heartbeat(_)]), "{:?}", harness.in_flight);
    harness.partitions.push(ModelPartition { leader: 1, records: Vec::new(), log: Bytes::new() });
    harness.respond_to_all();
    harness.advance(Duration::from_secs(1));
    assert_eq!(harness.in_flight, [], "the group's own interval is longer");
}

#[test]
fn a_commit_waits_only_for_pending_acknowledgements() {
    let mut harness = ShareMemberHarness::new(settings(), &[(1, 2), (2, 0)]);
    harness.respond_to_all();
    harness.handle(ShareMemberInput::Commit(Token(1)));
    assert_eq!(harness.committed, [Token(1)], "no acknowledgement was pending");
    harness.handle(ShareMemberInput::Demand(4));
    harness.respond_to_all();
    let delivery = harness.records[0].delivery;
    harness.handle(ShareMemberInput::Demand(0));
    harness.handle(ShareMemberInput::Acknowledge(delivery, AcknowledgeType::Accept));
    harness.handle(ShareMemberInput::Commit(Token(2)));
    assert_eq!(harness.committed, [Token(1)]);
    harness.respond_to_all();
    assert_eq!((harness.committed.last(), harness.finished_count()), (Some(&Token(2)), 1));
    harness.handle(ShareMemberInput::Acknowledge(delivery, AcknowledgeType::Accept));
    assert_eq!(
        harness.lost.pop().map(|lost| lost.error),
        Some(ErrorCode::InvalidRecordState),
        "acknowledged twice"
    );
}

#[test]
fn a_commit_completes_if_its_record_is_redelivered_before_the_acknowledgement_is_sent() {
    let mut harness = ShareMemberHarness::new(settings(), &[(1, 1)]);
    harness.respond_to_all();
    harness.handle(ShareMemberInput::Demand(2));
    harness.respond(false);
    assert_eq!(fetches(&harness).len(), 1, "one more record is requested");
    harness.handle(ShareMemberInput::Acknowledge(harness.records[0].delivery, AcknowledgeType::Accept));
    harness.handle(ShareMemberInput::Commit(Token(1)));
    // The leader has restarted and lost its locks.
    harness.partitions[0].records[0] = ModelRecordState::Available;
    harness.respond(false);
    assert_eq!((harness.records.len(), harness.lost.len(), &harness.committed[..]), (2, 1, &[Token(1)][..]));
}

#[test]
fn a_broker_with_records_gets_most_of_the_demand() {
    let mut harness = ShareMemberHarness::new(settings(), &[(1, 100), (2, 0), (3, 0)]);
    harness.respond_to_all();
    harness.handle(ShareMemberInput::Demand(9));
    assert_eq!(
        fetches(&harness),
        [(1, 3, 500), (2, 3, 500), (3, 3, 500)],
        "the demand is split evenly at first"
    );
    harness.respond(false);
    harness.handle(ShareMemberInput::Demand(12));
    assert_eq!(fetches(&harness).last(), Some(&(1, 3, 100)), "the other brokers may still return records");
    harness.handle(ShareMemberInput::Demand(0));
    harness.respond_to_all();
    harness.handle(ShareMemberInput::Demand(24));
    assert_eq!(fetches(&harness), [(1, 18, 100)]);
    harness.respond(false);
    harness.advance(Duration::from_millis(100));
    harness.handle(ShareMemberInput::Demand(34));
    assert_eq!(
        fetches(&harness),
        [(2, 3, 0), (3, 2, 0), (1, 5, 100)],
        "the empty brokers are polled periodically"
    );
}

#[test]
fn a_broker_failure_loses_the_locks_and_acknowledgements_at_that_broker() {
    let mut harness = ShareMemberHarness::new(settings(), &[(1, 2), (2, 1)]);
    harness.respond_to_all();
    harness.handle(ShareMemberInput::Demand(3));
    harness.respond_to_all();
    let records = std::mem::take(&mut harness.records);
    let lost_record =
        records.iter().find(|record| record.lane.partition.0 == 0).expect("partition 0 was fetched");
    harness.handle(ShareMemberInput::Acknowledge(lost_record.delivery, AcknowledgeType::Accept));
    harness.handle(ShareMemberInput::Commit(Token(1)));
    harness.partitions[0].leader = 2;
    harness.partitions[0].records = vec![ModelRecordState::Available; 2];
    harness.respond(true);
    assert_eq!(
        harness.lost.pop().map(|lost| (lost.first, lost.error)),
        Some((lost_record.offset, ErrorCode::NetworkException))
    );
    assert_eq!(harness.committed, [Token(1)]);
    harness.handle(ShareMemberInput::Demand(10));
    harness.advance(Duration::from_secs(1));
    harness.respond_to_all();
    let redelivered: Vec<_> =
        harness.records.iter().map(|record| (record.lane.partition.0, record.offset.0)).collect();
    assert_eq!(redelivered, [(0, 0), (0, 1)], "from the next leader");
}

#[test]
fn a_lock_is_renewed_if_configured_and_expires_otherwise() {
    for renew_locks in [true, false] {
        let mut harness =
            ShareMemberHarness::new(ShareMemberSettings { renew_locks, ..settings() }, &[(1, 1)]);
        harness.respond_to_all();
        harness.handle(ShareMemberInput::Demand(1));
        harness.respond_to_all();
        for _ in 0..30 {
            harness.advance(Duration::from_secs(1));
            harness.respond_to_all();
        }
        let delivery = harness.records[0].delivery;
        harness.handle(ShareMemberInput::Acknowledge(delivery, AcknowledgeType::Accept));
        harness.handle(ShareMemberInput::Commit(Token(1)));
        harness.respond_to_all();
        assert_eq!((harness.finished_count(), harness.lost.len()), if renew_locks { (1, 0) } else { (0, 1) });
    }
}

#[test]
fn closing_sends_pending_acknowledgements_releases_the_rest_and_leaves_the_group() {
    let mut harness = ShareMemberHarness::new(settings(), &[(1, 2), (2, 2)]);
    harness.respond_to_all();
    harness.handle(ShareMemberInput::Demand(4));
    harness.respond_to_all();
    harness.handle(ShareMemberInput::Acknowledge(harness.records[0].delivery, AcknowledgeType::Accept));
    harness.handle(ShareMemberInput::Close);
    assert!(!harness.is_closed);
    harness.respond_to_all();
    assert!(harness.is_closed && harness.has_left);
    let free = harness
        .partitions
        .iter()
        .flat_map(|partition| &partition.records)
        .filter(|f| **f == ModelRecordState::Available);
    assert_eq!((harness.finished_count(), free.count(), harness.lost.len()), (1, 3, 0));
}

#[test]
fn leaving_is_retried_while_the_coordinator_changes() {
    for (lost, has_left) in [(3, true), (1000, false)] {
        let mut harness = ShareMemberHarness::new(settings(), &[(1, 1)]);
        harness.respond_to_all();
        harness.handle(ShareMemberInput::Close);
        for _ in 0..lost {
            while !harness.in_flight.is_empty() {
                harness.respond(true);
            }
            harness.advance(Duration::from_millis(100));
        }
        harness.respond_to_all();
        assert_eq!((harness.is_closed, harness.has_left), (true, has_left), "{lost} responses are lost");
    }
}

/// Randomized test: despite lost responses and leader changes, every record is eventually finished, and the
/// member never delivers more records than the application requested.
#[test]
fn all_records_are_finished_despite_lost_responses() {
    for seed in 0..50 {
        let mut random = SplitMix64::new(seed);
        let mut below = |n: u64| random.next_u64() % n;
        let mut harness = ShareMemberHarness::new(
            ShareMemberSettings { renew_locks: below(2) == 0, ..settings() },
            &[(1, below(40) as usize), (2, below(40) as usize), (1 + below(3) as i32, 5)],
        );
        let record_count: usize = harness.partitions.iter().map(|partition| partition.records.len()).sum();
        let (mut consumed, mut demand_max, mut has_faults) = (0_u64, 0, true);
        for step in 0..20_000 {
            has_faults &= step < 2_000;
            match below(10) {
                0 => {
                    let demand = consumed + below(12);
                    demand_max = demand_max.max(demand);
                    harness.handle(ShareMemberInput::Demand(demand));
                }
                1 if has_faults && below(20) == 0 => {
                    let partition = below(3) as usize;
                    let old_leader = harness.partitions[partition].leader;
                    release(&mut harness.partitions[partition..=partition], old_leader);
                    harness.partitions[partition].leader = 1 + below(3) as i32;
                }
                2 | 3 => {
                    for record in std::mem::take(&mut harness.records) {
                        consumed += 1;
                        let kind =
                            if below(5) == 0 { AcknowledgeType::Release } else { AcknowledgeType::Accept };
                        harness.handle(ShareMemberInput::Acknowledge(record.delivery, kind));
                    }
                }
                4 => harness.advance(Duration::from_millis(below(200))),
                _ => harness.respond(has_faults && below(30) == 0),
            }
            assert!(
                consumed + harness.records.len() as u64 <= demand_max,
                "seed {seed}: more records than requested"
            );
            if harness.finished_count() == record_count && !has_faults {
                break;
            }
        }
        assert_eq!(harness.finished_count(), record_count, "seed {seed}: {:?}", harness.partitions);
        harness.handle(ShareMemberInput::Close);
        harness.respond_to_all();
        assert!(harness.is_closed, "seed {seed}");
    }
}
