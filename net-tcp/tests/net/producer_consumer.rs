//! Tests of the producer and the consumer against mock brokers that store logs and inject faults.

use crate::mock_broker::*;
use bytes::Bytes;
use highwater_client::*;
use highwater_core::batch::BatchHeader;
use highwater_core::client::producer::{FailureCause, Lane, NewRecord, Settings};
use highwater_core::ids::{Offset, PartitionIndex};
use highwater_core::time::Timestamp;
use highwater_net_tcp::ApiTable;
use highwater_protocol::messages::*;
use highwater_protocol::{ApiKey, ErrorCode, RequestBody, ResponseBody, Uuid};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

const TOPIC: Uuid = Uuid([7; 16]);

/// The state of a mock cluster with two brokers, which share one topic `t` with two partitions and one consumer
/// group.
#[derive(Default)]
struct ClusterModel {
    logs: [PartitionLog; 2],
    leaders: [i32; 2],
    producer_ids: i64,
    /// The faults to inject into the next produce requests, one per request.
    faults: Vec<ProduceFault>,
    committed: BTreeMap<i32, i64>,
    generation: i32,
    must_rebalance: bool,
    /// The number of upcoming OffsetCommit and LeaveGroup requests that fail with `NOT_COORDINATOR`, as during
    /// a coordinator change.
    not_coordinator_errors: usize,
    has_left_group: bool,
}

#[derive(Default)]
struct PartitionLog {
    start: i64,
    end: i64,
    batches: Vec<(i64, Bytes)>,
    /// The id of the last idempotent producer, and its next expected sequence number.
    producer: (i64, i32),
}

#[derive(Clone, Copy)]
enum ProduceFault {
    None,
    /// The broker appends the records, but the connection fails before the response.
    LostResponse,
    /// Leadership of each partition moves to the other broker before the request is processed.
    LeaderMoved,
    Rejected(ErrorCode),
}

impl PartitionLog {
    fn append(&mut self, bytes: &Bytes) -> Result<i64, ErrorCode> {
        let header = BatchHeader::parse(bytes).unwrap();
        if header.producer_id.0 >= 0 {
            if header.producer_id.0 != self.producer.0 {
                self.producer = (header.producer_id.0, 0);
            }
            let (sequence, end) = (header.base_sequence.0, header.base_sequence.0 + header.record_count);
            if end <= self.producer.1 {
                return Err(ErrorCode::DuplicateSequenceNumber);
            }
            if sequence != self.producer.1 {
                return Err(ErrorCode::OutOfOrderSequenceNumber);
            }
            self.producer.1 = end;
        }
        let base = self.end;
        let mut stored = bytes.to_vec();
        stored[..8].copy_from_slice(&base.to_be_bytes());
        stored[12..16].copy_from_slice(&5_i32.to_be_bytes());
        self.batches.push((base, stored.into()));
        self.end += i64::from(header.record_count);
        Ok(base)
    }
}

impl ClusterModel {
    fn serve(&mut self, node_id: i32, body: RequestBody) -> Option<ResponseBody> {
        match body {
            RequestBody::Metadata(_) => Some(metadata(2, &self.leaders).into()),
            RequestBody::InitProducerId(_) => {
                self.producer_ids += 1;
                Some(InitProducerIdResponse { producer_id: self.producer_ids, ..Default::default() }.into())
            }
            RequestBody::Produce(request) => self.produce(node_id, &request),
            RequestBody::ListOffsets(request) => Some(self.list_offsets(&request).into()),
            RequestBody::Fetch(request) => Some(self.fetch(node_id, &request).into()),
            body => self.serve_group(body),
        }
    }

    fn produce(
        &mut self,
        node_id: i32,
        request: &highwater_protocol::produce::ProduceView,
    ) -> Option<ResponseBody> {
        let fault = if self.faults.is_empty() { ProduceFault::None } else { self.faults.remove(0) };
        if let ProduceFault::LeaderMoved = fault {
            self.leaders = self.leaders.map(|leader| 3 - leader);
        }
        let mut partition_responses = Vec::new();
        for item in request.partitions() {
            let index = item.partition.index;
            let appended = match fault {
                ProduceFault::Rejected(code) => Err(code),
                _ if self.leaders[index as usize] != node_id => Err(ErrorCode::NotLeaderOrFollower),
                _ => self.logs[index as usize].append(&item.partition.records.unwrap()),
            };
            let (error_code, base_offset) = appended.map_or_else(|e| (e, -1), |base| (ErrorCode::None, base));
            partition_responses.push(PartitionProduceResponse {
                index,
                error_code,
                base_offset,
                ..Default::default()
            });
        }
        assert!(!matches!(fault, ProduceFault::LostResponse), "injected connection failure");
        if request.acks == 0 {
            return None;
        }
        let topic = TopicProduceResponse { topic_id: TOPIC, name: "t".into(), partition_responses };
        Some(ProduceResponse { responses: vec![topic], ..Default::default() }.into())
    }

    fn list_offsets(&self, request: &ListOffsetsRequest) -> ListOffsetsResponse {
        let respond = |requested: &ListOffsetsPartition| {
            let log = &self.logs[requested.partition_index as usize];
            let offset = if requested.timestamp == -2 { log.start } else { log.end };
            let partition_index = requested.partition_index;
            ListOffsetsPartitionResponse { partition_index, offset, ..Default::default() }
        };
        let partitions = request.topics[0].partitions.iter().map(respond).collect();
        let topics = vec![ListOffsetsTopicResponse { name: "t".into(), partitions }];
        ListOffsetsResponse { topics, ..Default::default() }
    }

    fn fetch(&self, node_id: i32, request: &highwater_protocol::fetch::FetchView) -> FetchResponse {
        let mut partitions = Vec::new();
        for item in request.partitions() {
            let (index, offset) = (item.partition.partition, item.partition.fetch_offset);
            let log = &self.logs[index as usize];
            let mut data =
                PartitionData { partition_index: index, high_watermark: log.end, ..Default::default() };
            if self.leaders[index as usize] != node_id {
                data.error_code = ErrorCode::NotLeaderOrFollower;
            } else if offset < log.start || offset > log.end {
                data.error_code = ErrorCode::OffsetOutOfRange;
            } else {
                let first = log.batches.partition_point(|(base, _)| *base <= offset).saturating_sub(1);
                // Two batches at a time, so that reading takes several fetches.
                let batches = log.batches[first..].iter().take(2);
                data.records = Some(batches.flat_map(|(_, bytes)| bytes.to_vec()).collect());
            }
            partitions.push(data);
        }
        let topic = FetchableTopicResponse { topic_id: TOPIC, topic: "t".into(), partitions };
        FetchResponse { responses: vec![topic], ..Default::default() }
    }

    fn serve_group(&mut self, body: RequestBody) -> Option<ResponseBody> {
        match body {
            RequestBody::FindCoordinator(_) => {
                let coordinator =
                    Coordinator { node_id: 2, host: "b2".into(), port: 9092, ..Default::default() };
                Some(FindCoordinatorResponse { coordinators: vec![coordinator], ..Default::default() }.into())
            }
            RequestBody::JoinGroup(request) if request.member_id.is_empty() => {
                let error_code = ErrorCode::MemberIdRequired;
                Some(JoinGroupResponse { error_code, member_id: "m".into(), ..Default::default() }.into())
            }
            RequestBody::JoinGroup(request) => {
                self.generation += 1;
                self.must_rebalance = false;
                let metadata = request.protocols[0].metadata.clone();
                let member =
                    JoinGroupResponseMember { member_id: "m".into(), metadata, ..Default::default() };
                Some(
                    JoinGroupResponse {
                        generation_id: self.generation,
                        leader: "m".into(),
                        member_id: "m".into(),
                        members: vec![member],
                        protocol_name: Some("range".into()),
                        ..Default::default()
                    }
                    .into(),
                )
            }
            RequestBody::SyncGroup(request) => {
                let assignment = request.assignments[0].assignment.clone();
                Some(SyncGroupResponse { assignment, ..Default::default() }.into())
            }
            RequestBody::Heartbeat(_) => {
                let error_code =
                    if self.must_rebalance { ErrorCode::RebalanceInProgress } else { ErrorCode::None };
                Some(HeartbeatResponse { error_code, ..Default::default() }.into())
            }
            RequestBody::OffsetCommit(request) => {
                let topic = &request.topics[0];
                let mut partitions = Vec::new();
                let error_code = match self.not_coordinator_errors {
                    0 => ErrorCode::None,
                    _ => ErrorCode::NotCoordinator,
                };
                self.not_coordinator_errors = self.not_coordinator_errors.saturating_sub(1);
                for partition in &topic.partitions {
                    if !error_code.is_error() {
                        self.committed.insert(partition.partition_index, partition.committed_offset);
                    }
                    let partition_index = partition.partition_index;
                    partitions.push(OffsetCommitResponsePartition { partition_index, error_code });
                }
                let topics =
                    vec![OffsetCommitResponseTopic { name: "t".into(), topic_id: TOPIC, partitions }];
                Some(OffsetCommitResponse { topics, ..Default::default() }.into())
            }
            RequestBody::OffsetFetch(request) => {
                let requested = &request.groups[0].topics.as_ref().unwrap()[0];
                let partition = |index: &i32| OffsetFetchResponsePartitions {
                    partition_index: *index,
                    committed_offset: self.committed.get(index).copied().unwrap_or(-1),
                    ..Default::default()
                };
                let partitions = requested.partition_indexes.iter().map(partition).collect();
                let topics =
                    vec![OffsetFetchResponseTopics { name: "t".into(), topic_id: TOPIC, partitions }];
                let group = OffsetFetchResponseGroup { group_id: "g".into(), topics, ..Default::default() };
                Some(OffsetFetchResponse { groups: vec![group], ..Default::default() }.into())
            }
            RequestBody::LeaveGroup(_) if self.not_coordinator_errors > 0 => {
                self.not_coordinator_errors -= 1;
                let error_code = ErrorCode::NotCoordinator;
                Some(LeaveGroupResponse { error_code, ..Default::default() }.into())
            }
            RequestBody::LeaveGroup(_) => {
                self.has_left_group = true;
                let members = vec![MemberResponse { member_id: "m".into(), ..Default::default() }];
                Some(LeaveGroupResponse { members, ..Default::default() }.into())
            }
            _ => None,
        }
    }
}

fn start_cluster() -> (Arc<Mutex<ClusterModel>>, Cluster<MockCluster>) {
    let model = Arc::new(Mutex::new(ClusterModel { leaders: [1, 2], ..ClusterModel::default() }));
    let mock = MockCluster::build(2, ApiTable::served(), {
        let model = model.clone();
        // An injected fault panics while it holds the lock, so ignore poisoning.
        move |node_id, body| model.lock().unwrap_or_else(|e| e.into_inner()).serve(node_id, body)
    });
    (model, mock.client("b1:9092"))
}

fn with_model<T>(model: &Mutex<ClusterModel>, access: impl FnOnce(&mut ClusterModel) -> T) -> T {
    access(&mut model.lock().unwrap_or_else(|e| e.into_inner()))
}

fn numbered_record(number: usize) -> NewRecord {
    let value = Some(Bytes::from(number.to_string()));
    NewRecord { timestamp: Timestamp(1), value, ..NewRecord::default() }
}

fn producer_options() -> ProducerOptions {
    let settings = Settings {
        batch_bytes_max: 200,
        linger: Duration::ZERO,
        retry_backoff: Duration::from_millis(1),
        ..Settings::default()
    };
    ProducerOptions { settings, ..ProducerOptions::default() }
}

async fn read_all(cluster: &Cluster<MockCluster>, count: usize) -> Vec<Vec<String>> {
    let options = ConsumerOptions {
        reset: Reset::Earliest,
        fetch_wait_max: Duration::from_millis(1),
        ..ConsumerOptions::default()
    };
    let partitions =
        [0, 1].map(|partition| (Lane { topic: "t".into(), partition: PartitionIndex(partition) }, None));
    let mut consumer = Consumer::assign(cluster.clone(), options, partitions);
    let mut read = vec![Vec::new(), Vec::new()];
    while read.iter().map(Vec::len).sum::<usize>() < count {
        for record in consumer.poll().await.unwrap() {
            let partition: &mut Vec<String> = &mut read[record.lane.partition.0 as usize];
            assert_eq!(record.offset, Offset(partition.len() as i64));
            partition.push(String::from_utf8(record.value.unwrap().to_vec()).unwrap());
        }
    }
    read
}

#[tokio::test]
async fn records_are_consumed_once_and_in_order_despite_faults() {
    let (model, cluster) = start_cluster();
    let faults = [
        ProduceFault::None,
        ProduceFault::LostResponse,
        ProduceFault::LeaderMoved,
        ProduceFault::Rejected(ErrorCode::NotEnoughReplicas),
    ];
    with_model(&model, |model| model.faults = faults.iter().cycle().take(24).copied().collect());
    let producer = Producer::new(cluster.clone(), producer_options()).await.unwrap();
    let mut sent = Vec::new();
    for number in 0..200 {
        let partition = Some(PartitionIndex(number as i32 % 2));
        sent.push(producer.send("t", partition, numbered_record(number)).await.unwrap());
        if number % 10 == 0 {
            // Flush periodically, so that the records are spread over several requests.
            producer.flush().await;
        }
    }
    producer.flush().await;
    for record in sent {
        record.delivered().await.unwrap();
    }
    let read = read_all(&cluster, 200).await;
    for (partition, values) in read.iter().enumerate() {
        let expected: Vec<String> = (0..200).filter(|n| n % 2 == partition).map(|n| n.to_string()).collect();
        assert_eq!(*values, expected, "each once and in order in partition {partition}");
    }
}

#[tokio::test]
async fn keyed_records_share_a_partition_and_unkeyed_records_spread() {
    let (_, cluster) = start_cluster();
    let producer = Producer::new(cluster.clone(), producer_options()).await.unwrap();
    let mut sent = Vec::new();
    for number in 0..100 {
        let key = (number < 50).then(|| Bytes::from_static(b"k"));
        sent.push(producer.send("t", None, NewRecord { key, ..numbered_record(number) }).await.unwrap());
    }
    producer.flush().await;
    let mut partitions = Vec::new();
    for record in sent {
        partitions.push(record.delivered().await.unwrap().partition.0);
    }
    assert!(partitions[..50].iter().all(|partition| *partition == partitions[0]));
    assert!(partitions[50..].contains(&0) && partitions[50..].contains(&1));
    let result = producer.send("t", Some(PartitionIndex(2)), numbered_record(0)).await;
    assert!(matches!(
        result,
        Err(SendError::Client(ClientError::Kafka(ErrorCode::UnknownTopicOrPartition, _)))
    ));
}

#[tokio::test]
async fn permanently_rejected_batch_fails_and_the_next_succeeds() {
    let (model, cluster) = start_cluster();
    with_model(&model, |model| model.faults = vec![ProduceFault::Rejected(ErrorCode::MessageTooLarge)]);
    let producer = Producer::new(cluster.clone(), producer_options()).await.unwrap();
    let first = producer.send("t", Some(PartitionIndex(0)), numbered_record(0)).await.unwrap();
    let SendError::Delivery(error) = first.delivered().await.unwrap_err() else {
        panic!("expected a delivery error")
    };
    assert_eq!(
        (error.cause, error.may_be_appended),
        (FailureCause::Refused(ErrorCode::MessageTooLarge), false)
    );
    let second = producer.send("t", Some(PartitionIndex(0)), numbered_record(1)).await.unwrap();
    assert_eq!(second.delivered().await.unwrap().offset, Offset(0));
    assert_eq!(
        with_model(&model, |model| model.producer_ids),
        2,
        "a sequence gap requires a new producer id"
    );
}

#[tokio::test]
async fn non_idempotent_producer_delivers_with_leader_acks_or_none() {
    let (model, cluster) = start_cluster();
    for (acks, offset) in [(Acks::Leader, 0), (Acks::None, -1)] {
        let options = ProducerOptions { acks, idempotent: false, ..producer_options() };
        let producer = Producer::new(cluster.clone(), options).await.unwrap();
        let sent = producer.send("t", Some(PartitionIndex(1)), numbered_record(0)).await.unwrap();
        assert_eq!(sent.delivered().await.unwrap().offset, Offset(offset));
    }
    while with_model(&model, |model| model.logs[1].end) < 2 {
        tokio::task::yield_now().await;
    }
    assert_eq!(with_model(&model, |model| model.producer_ids), 0);
}

#[tokio::test]
async fn dropped_producer_still_sends_accepted_records() {
    let (model, cluster) = start_cluster();
    let options = ProducerOptions {
        settings: Settings { linger: Duration::from_secs(600), ..producer_options().settings },
        ..producer_options()
    };
    let producer = Producer::new(cluster.clone(), options).await.unwrap();
    let sent = producer.send("t", Some(PartitionIndex(0)), numbered_record(0)).await.unwrap();
    drop(producer);
    assert_eq!(sent.delivered().await.unwrap().offset, Offset(0));
    assert_eq!(with_model(&model, |model| model.logs[0].end), 1);
}

#[tokio::test]
async fn out_of_range_offset_is_reset_or_returns_an_error() {
    let (model, cluster) = start_cluster();
    let producer = Producer::new(cluster.clone(), producer_options()).await.unwrap();
    for number in 0..40 {
        producer.send("t", Some(PartitionIndex(0)), numbered_record(number)).await.unwrap();
    }
    producer.flush().await;
    with_model(&model, |model| {
        let log = &mut model.logs[0];
        log.batches.remove(0);
        log.start = log.batches[0].0;
    });
    let topic_partition = Lane { topic: "t".into(), partition: PartitionIndex(0) };
    let options = |reset| ConsumerOptions { reset, ..ConsumerOptions::default() };
    let start = with_model(&model, |model| model.logs[0].start);
    let mut consumer = Consumer::assign(
        cluster.clone(),
        options(Reset::Earliest),
        [(topic_partition.clone(), Some(Offset(0)))],
    );
    let first = loop {
        if let Some(record) = consumer.poll().await.unwrap().first() {
            break record.offset;
        }
    };
    assert_eq!(first, Offset(start));
    let mut strict = Consumer::assign(cluster, options(Reset::Refuse), [(topic_partition, Some(Offset(0)))]);
    assert_eq!(strict.poll().await.unwrap_err(), ClientError::kafka(ErrorCode::OffsetOutOfRange));
}

#[tokio::test]
async fn a_batch_that_stays_corrupt_fails_the_poll_after_the_request_timeout() {
    let (model, cluster) = start_cluster();
    let producer = Producer::new(cluster.clone(), producer_options()).await.unwrap();
    producer.send("t", Some(PartitionIndex(0)), numbered_record(0)).await.unwrap();
    producer.flush().await;
    let intact = with_model(&model, |model| model.logs[0].batches[0].1.clone());
    let mut corrupt = intact.to_vec();
    *corrupt.last_mut().unwrap() ^= 1;
    with_model(&model, |model| model.logs[0].batches[0].1 = corrupt.into());

    let timeout = cluster.options().client.request_max;
    let topic_partition = Lane { topic: "t".into(), partition: PartitionIndex(0) };
    let mut consumer =
        Consumer::assign(cluster, ConsumerOptions::default(), [(topic_partition, Some(Offset::ZERO))]);
    let started = tokio::time::Instant::now();
    let error = loop {
        assert!(started.elapsed() < Duration::from_secs(120), "the consumer retries for ever");
        match consumer.poll().await {
            Ok(records) => assert!(records.is_empty()),
            Err(error) => break error,
        }
    };
    assert!(started.elapsed() >= timeout);
    assert!(matches!(error, ClientError::Kafka(ErrorCode::CorruptMessage, _)), "{error}");
    assert!(error.to_string().contains("partition 0 of topic t has a corrupt batch at or after offset 0"));

    with_model(&model, |model| model.logs[0].batches[0].1 = intact);
    assert_eq!(consumer.poll().await.unwrap().len(), 1, "the consumer resumes after a repair");
}

#[tokio::test]
async fn a_group_member_joins_commits_and_rejoins() {
    let (model, cluster) = start_cluster();
    let producer = Producer::new(cluster.clone(), producer_options()).await.unwrap();
    for number in 0..20 {
        producer.send("t", Some(PartitionIndex(number as i32 % 2)), numbered_record(number)).await.unwrap();
    }
    producer.flush().await;
    with_model(&model, |model| model.committed.insert(0, 3));
    let options = ConsumerOptions {
        reset: Reset::Earliest,
        fetch_wait_max: Duration::from_millis(1),
        ..ConsumerOptions::default()
    };
    let membership = MembershipOptions {
        heartbeat_interval: Duration::from_millis(5),
        ..MembershipOptions::of_group("g")
    };
    let mut consumer = Consumer::subscribe(cluster, options, membership, ["t".to_string()]);
    let mut read = Vec::new();
    while read.len() < 17 {
        read.extend(consumer.poll().await.unwrap());
    }
    let count_in = |partition| read.iter().filter(|record| record.lane.partition.0 == partition).count();
    assert_eq!(
        (count_in(0), count_in(1)),
        (7, 10),
        "from the committed offset, and from the start where there is none"
    );
    with_model(&model, |model| model.must_rebalance = true);
    while with_model(&model, |model| model.generation) < 2 {
        assert_eq!(consumer.poll().await.unwrap(), []);
    }
    assert_eq!(with_model(&model, |model| model.committed.clone()), BTreeMap::from([(0, 10), (1, 10)]));
    producer.send("t", Some(PartitionIndex(1)), numbered_record(99)).await.unwrap();
    producer.flush().await;
    let mut polled = Vec::new();
    while polled.is_empty() {
        polled = consumer.poll().await.unwrap();
    }
    assert_eq!(polled[0].value, numbered_record(99).value, "nothing is read twice after a rebalance");
    with_model(&model, |model| model.not_coordinator_errors = 2);
    consumer.close().await.unwrap();
    assert!(
        with_model(&model, |model| model.has_left_group && model.committed[&1] == 11),
        "close commits and leaves despite the coordinator change"
    );
}

#[tokio::test]
async fn leaderless_partition_does_not_block_other_partitions() {
    let (model, cluster) = start_cluster();
    let producer = Producer::new(cluster.clone(), producer_options()).await.unwrap();
    let first = producer.send("t", Some(PartitionIndex(1)), numbered_record(0)).await.unwrap();
    first.delivered().await.unwrap();
    with_model(&model, |model| model.leaders[1] = -1);
    cluster.forget("t");
    let mut sent = Vec::new();
    // The second record has no key, so the producer picks a partition that has a leader.
    for (number, partition) in [(1, Some(PartitionIndex(1))), (2, None)] {
        sent.push(producer.send("t", partition, numbered_record(number)).await.unwrap());
    }
    let (waiting, routed) = (sent.remove(0), sent.remove(0));
    assert_eq!(routed.delivered().await.unwrap().partition, PartitionIndex(0));

    let options = ConsumerOptions {
        reset: Reset::Earliest,
        fetch_wait_max: Duration::from_millis(1),
        ..ConsumerOptions::default()
    };
    let partitions =
        [0, 1].map(|partition| (Lane { topic: "t".into(), partition: PartitionIndex(partition) }, None));
    let mut consumer = Consumer::assign(cluster, options, partitions);
    let mut read = Vec::new();
    while read.is_empty() {
        read.extend(consumer.poll().await.unwrap());
    }
    assert_eq!(read[0].value, numbered_record(2).value);
    with_model(&model, |model| model.leaders[1] = 2);
    waiting.delivered().await.unwrap();
    while read.len() < 3 {
        read.extend(consumer.poll().await.unwrap());
    }
    assert_eq!(read[1..].iter().map(|record| record.offset.0).collect::<Vec<_>>(), [0, 1]);
}

/// To scale linearly with the partition count, the consumer sends each leader one request for all of its
/// partitions.
#[tokio::test]
async fn offset_lookups_are_batched_per_leader() {
    let mock = MockCluster::build(2, ApiTable::served(), |_, body| match body {
        RequestBody::Metadata(_) => {
            Some(metadata(2, &(0..1000).map(|index| 1 + index % 2).collect::<Vec<_>>()).into())
        }
        RequestBody::ListOffsets(request) => {
            let respond = |requested: &ListOffsetsPartition| ListOffsetsPartitionResponse {
                partition_index: requested.partition_index,
                offset: 0,
                ..Default::default()
            };
            let partitions = request.topics[0].partitions.iter().map(respond).collect();
            let topics = vec![ListOffsetsTopicResponse { name: "t".into(), partitions }];
            Some(ListOffsetsResponse { topics, ..Default::default() }.into())
        }
        RequestBody::Fetch(_) => Some(FetchResponse::default().into()),
        _ => None,
    });
    let assignment =
        (0..1000).map(|index| (Lane { topic: "t".into(), partition: PartitionIndex(index) }, None));
    let mut consumer = Consumer::assign(mock.client("b1:9092"), ConsumerOptions::default(), assignment);
    consumer.poll().await.unwrap();
    assert_eq!(consumer.positions().filter(|(_, position)| *position == Some(Offset(0))).count(), 1000);
    for broker in [1, 2] {
        assert_eq!(mock.request_count(broker, ApiKey::ListOffsets), 1);
        assert_eq!(mock.request_count(broker, ApiKey::Fetch), 1);
    }
}

/// While a topic has no leaders, the producer requests its metadata once per retry, not once per waiting batch.
#[tokio::test]
async fn leader_lookups_are_batched_per_topic() {
    let metadata_requests = Arc::new(Mutex::new(0));
    let mock = MockCluster::build(1, ApiTable::served(), {
        let metadata_requests = metadata_requests.clone();
        move |_, body| match body {
            RequestBody::Metadata(_) => {
                let mut metadata_requests = metadata_requests.lock().unwrap();
                *metadata_requests += 1;
                Some(metadata(1, &[if *metadata_requests < 3 { -1 } else { 1 }; 500]).into())
            }
            RequestBody::InitProducerId(_) => Some(InitProducerIdResponse::default().into()),
            RequestBody::Produce(request) => {
                let respond = |index| PartitionProduceResponse { index, ..Default::default() };
                let partitions = request.partitions().map(|item| respond(item.partition.index)).collect();
                let name = "t".into();
                let topic = TopicProduceResponse { topic_id: TOPIC, name, partition_responses: partitions };
                Some(ProduceResponse { responses: vec![topic], ..Default::default() }.into())
            }
            _ => None,
        }
    });
    let settings = Settings { linger: Duration::from_secs(60), ..producer_options().settings };
    let options = ProducerOptions { settings, ..ProducerOptions::default() };
    let producer = Producer::new(mock.client("b1:9092"), options).await.unwrap();
    let mut sent = Vec::new();
    for index in 0..500 {
        sent.push(producer.send("t", Some(PartitionIndex(index)), numbered_record(0)).await.unwrap());
    }
    producer.flush().await;
    for record in sent {
        assert_eq!(record.delivered().await.unwrap().offset, Offset(0));
    }
    let metadata_requests = *metadata_requests.lock().unwrap();
    assert!(metadata_requests < 10, "{metadata_requests} metadata requests");
    assert_eq!(mock.request_count(1, ApiKey::Produce), 1, "all batches are sent in one request");
}
