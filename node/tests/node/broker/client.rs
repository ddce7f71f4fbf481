//! A minimal Kafka protocol client for tests.

use super::harness::TEST_TIMEOUT;
use bytes::Bytes;
use highwater_client::{ClientError, ClientOptions, Connection, TcpDial};
use highwater_core::batch::{self, BatchBuilder, BatchHeader, Codec};
use highwater_core::time::Timestamp;
use highwater_protocol::messages::{
    CreatableTopic, CreatableTopicConfig, CreateTopicsRequest, DeleteTopicState, DeleteTopicsRequest,
    DescribeConfigsRequest, DescribeConfigsResource, FetchPartition, FetchRequest, FetchTopic,
    FindCoordinatorRequest, IncrementalAlterConfigsRequest, IncrementalAlterConfigsRequestAlterableConfig,
    IncrementalAlterConfigsRequestResource, JoinGroupRequest, JoinGroupRequestProtocol, MetadataRequest,
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic, OffsetFetchRequest,
    OffsetFetchRequestGroup, OffsetFetchRequestTopics, PartitionData, PartitionProduceData,
    PartitionProduceResponse, ProduceRequest, SyncGroupRequest, SyncGroupRequestAssignment, TopicProduceData,
};
use highwater_protocol::{ErrorCode, Request};
use std::collections::BTreeMap;
use std::future::Future;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// The newest versions that identify topics by name.
pub(crate) const PRODUCE_VERSION: i16 = 12;
pub(crate) const FETCH_VERSION: i16 = 12;
const OFFSET_VERSION: i16 = 9;

/// A connection to one broker.
#[derive(Clone, Debug)]
pub(crate) struct Client {
    pub(crate) connection: Connection,
}

/// Identifies a group member and its generation.
#[derive(Clone, Debug)]
pub(crate) struct Membership {
    pub(crate) group: String,
    pub(crate) member_id: String,
    pub(crate) generation: i32,
}

impl Client {
    pub(crate) async fn try_connect(address: SocketAddr) -> Result<Self, ClientError> {
        let (host, port) = (address.ip().to_string(), address.port());
        let connection =
            Connection::connect(&TcpDial::default(), &host, port, ClientOptions::default()).await?;
        Ok(Self { connection })
    }

    pub(crate) async fn connect(address: SocketAddr) -> Self {
        Self::try_connect(address).await.expect("the broker accepts connections")
    }

    async fn send<R: Request>(&self, request: &R) -> Result<R::Response, ClientError> {
        self.connection.send(request).await
    }

    pub(crate) async fn send_in<R: Request>(
        &self,
        request: &R,
        version: i16,
    ) -> Result<R::Response, ClientError> {
        self.connection.begin_in(request, version).await?.answer().await
    }

    pub(crate) async fn try_create_topic(
        &self,
        name: &str,
        partitions: i32,
        configs: &[(&str, &str)],
    ) -> Result<(), ClientError> {
        let config = |(name, value): &(&str, &str)| CreatableTopicConfig {
            name: (*name).to_owned(),
            value: Some((*value).to_owned()),
        };
        let topic = CreatableTopic {
            name: name.to_owned(),
            num_partitions: partitions,
            replication_factor: 1,
            configs: configs.iter().map(config).collect(),
            ..CreatableTopic::default()
        };
        let request = CreateTopicsRequest { topics: vec![topic], ..CreateTopicsRequest::default() };
        match self.send(&request).await?.topics.first().expect("one result").error_code {
            ErrorCode::None => Ok(()),
            code => Err(ClientError::kafka(code)),
        }
    }

    /// Creates a topic with one partition.
    pub(crate) async fn create_replicated_topic(&self, name: &str, replication_factor: i16) {
        let name = name.to_owned();
        let topic = CreatableTopic { name, num_partitions: 1, replication_factor, ..Default::default() };
        let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
        let response = self.send(&request).await.expect("a response");
        assert_eq!(response.topics[0].error_code, ErrorCode::None, "{:?}", response.topics[0].error_message);
    }

    pub(crate) async fn create_topic(&self, name: &str, partitions: i32, configs: &[(&str, &str)]) {
        self.try_create_topic(name, partitions, configs).await.expect("the topic is created");
    }

    pub(crate) async fn delete_topic(&self, name: &str) {
        let topics = vec![DeleteTopicState { name: Some(name.to_owned()), ..Default::default() }];
        let request = DeleteTopicsRequest { topics, timeout_ms: 10_000, ..Default::default() };
        let response = self.send(&request).await.expect("the broker responds");
        assert_eq!(response.responses.first().expect("one result").error_code, ErrorCode::None);
    }

    /// Returns the partition count of each topic, excluding internal topics.
    pub(crate) async fn topics(&self) -> BTreeMap<String, usize> {
        let request = MetadataRequest { topics: None, ..MetadataRequest::default() };
        let response = self.send(&request).await.expect("metadata");
        let user_topics = response.topics.into_iter().filter(|topic| !topic.is_internal);
        user_topics.map(|topic| (topic.name.expect("the topic has a name"), topic.partitions.len())).collect()
    }

    /// Sets a cluster-wide dynamic broker setting.
    pub(crate) async fn set_broker_config(&self, name: &str, value: &str) {
        let config = IncrementalAlterConfigsRequestAlterableConfig {
            name: name.to_owned(),
            config_operation: 0,
            value: Some(value.to_owned()),
        };
        let resource = IncrementalAlterConfigsRequestResource {
            resource_type: 4,
            resource_name: String::new(),
            configs: vec![config],
        };
        let request = IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
        let response = self.send(&request).await.expect("a response");
        assert_eq!(response.responses[0].error_code, ErrorCode::None);
    }

    /// A topic's setting.
    pub(crate) async fn topic_config(&self, topic: &str, key: &str) -> Option<String> {
        self.config(2, topic, key).await
    }

    /// A broker's setting.
    pub(crate) async fn broker_config(&self, broker: &str, key: &str) -> Option<String> {
        self.config(4, broker, key).await
    }

    async fn config(&self, resource_type: i8, resource: &str, key: &str) -> Option<String> {
        let resource = DescribeConfigsResource {
            resource_type,
            resource_name: resource.to_owned(),
            configuration_keys: Some(vec![key.to_owned()]),
        };
        let request =
            DescribeConfigsRequest { resources: vec![resource], ..DescribeConfigsRequest::default() };
        let response = self.send(&request).await.expect("configs");
        let configs = &response.results.first().expect("one result").configs;
        configs.iter().find(|config| config.name == key).and_then(|config| config.value.clone())
    }

    /// Produces a batch with acks=all, and returns the partition's response.
    pub(crate) async fn produce(
        &self,
        topic: &str,
        partition: i32,
        batch: Bytes,
    ) -> Result<PartitionProduceResponse, ClientError> {
        let request = produce_request(topic, partition, batch);
        let response = self.send_in(&request, PRODUCE_VERSION).await?;
        Ok(response.responses[0].partition_responses[0].clone())
    }

    /// Produces `values` as one batch. Returns its base offset or the error code.
    pub(crate) async fn append(
        &self,
        topic: &str,
        partition: i32,
        values: &[&[u8]],
    ) -> Result<i64, ErrorCode> {
        let response = self.produce(topic, partition, batch_of(values)).await.expect("a response");
        if response.error_code == ErrorCode::None {
            Ok(response.base_offset)
        } else {
            Err(response.error_code)
        }
    }

    /// Sends one fetch request at `offset`, and returns the partition's response.
    pub(crate) async fn fetch(&self, topic: &str, partition: i32, offset: i64) -> PartitionData {
        let requested = FetchPartition {
            partition,
            fetch_offset: offset,
            partition_max_bytes: 8 << 20,
            ..FetchPartition::default()
        };
        let request = FetchRequest {
            max_wait_ms: 100,
            min_bytes: 1,
            topics: vec![FetchTopic {
                topic: topic.to_owned(),
                partitions: vec![requested],
                ..FetchTopic::default()
            }],
            ..FetchRequest::default()
        };
        let response = self.send_in(&request, FETCH_VERSION).await.expect("a fetch response");
        response.responses[0].partitions[0].clone()
    }

    /// Every record of a partition, in order, as (offset, value).
    pub(crate) async fn read_all(&self, topic: &str, partition: i32) -> Vec<(i64, Bytes)> {
        let (found, lost) = self.read_skipping_damage(topic, partition).await;
        assert_eq!(lost, [], "{topic}-{partition}");
        found
    }

    /// Returns all readable records of a partition, and the offset ranges lost to damage.
    pub(crate) async fn read_skipping_damage(
        &self,
        topic: &str,
        partition: i32,
    ) -> (Vec<(i64, Bytes)>, Vec<std::ops::Range<i64>>) {
        let (mut found, mut lost) = (Vec::new(), Vec::new());
        let (mut next, deadline) = (0, Instant::now() + TEST_TIMEOUT);
        loop {
            let data = self.fetch(topic, partition, next).await;
            // After an unclean start, a leader returns this retriable error until it has synced the recovered records.
            if data.error_code == ErrorCode::NotLeaderOrFollower && Instant::now() < deadline {
                continue;
            }
            if data.error_code == ErrorCode::CorruptMessage && data.readable_from > next {
                lost.push(next..data.readable_from);
                next = data.readable_from;
                continue;
            }
            assert_eq!(data.error_code, ErrorCode::None, "{topic}-{partition} from {next}");
            if next >= data.high_watermark {
                return (found, lost);
            }
            let mut rest = data.records.unwrap_or_default();
            while let Ok(header) = BatchHeader::parse(&rest)
                && header.size_bytes() <= rest.len()
            {
                assert!(batch::is_crc_valid(&rest[..header.size_bytes()]), "{topic}-{partition} at {next}");
                for record in batch::records(&rest).expect("a valid batch") {
                    let record = record.expect("a valid record");
                    if record.offset.0 >= next {
                        found.push((record.offset.0, record.value.expect("the record has a value")));
                    }
                }
                next = header.next_offset().0;
                rest = rest.slice(header.size_bytes()..);
            }
        }
    }

    /// Joins a group that has no other member.
    pub(crate) async fn join(&self, group: &str) -> Membership {
        let request =
            FindCoordinatorRequest { coordinator_keys: vec![group.to_owned()], ..Default::default() };
        with_retries("a coordinator", || async {
            let response = self.send(&request).await?;
            accept(response.coordinators[0].error_code)
        })
        .await;
        let protocol = JoinGroupRequestProtocol { name: "range".to_owned(), metadata: Bytes::new() };
        let mut join = JoinGroupRequest {
            group_id: group.to_owned(),
            session_timeout_ms: 45_000,
            rebalance_timeout_ms: 45_000,
            protocol_type: "consumer".to_owned(),
            protocols: vec![protocol],
            ..JoinGroupRequest::default()
        };
        loop {
            let joined = with_retries("to join", || async {
                let response = self.send(&join).await?;
                match response.error_code {
                    // KIP-394: the first response only assigns the member id.
                    ErrorCode::MemberIdRequired => Ok(response),
                    code => accept(code).map(|()| response),
                }
            })
            .await;
            join.member_id.clone_from(&joined.member_id);
            if joined.error_code == ErrorCode::None {
                let member = Membership {
                    group: group.to_owned(),
                    member_id: joined.member_id,
                    generation: joined.generation_id,
                };
                self.sync(&member).await;
                return member;
            }
        }
    }

    async fn sync(&self, member: &Membership) {
        let assignment = SyncGroupRequestAssignment {
            member_id: member.member_id.clone(),
            assignment: Bytes::from_static(b"everything"),
        };
        let request = SyncGroupRequest {
            group_id: member.group.clone(),
            generation_id: member.generation,
            member_id: member.member_id.clone(),
            protocol_type: Some("consumer".to_owned()),
            protocol_name: Some("range".to_owned()),
            assignments: vec![assignment],
            ..SyncGroupRequest::default()
        };
        with_retries("to sync", || async { accept(self.send(&request).await?.error_code) }).await;
    }

    /// Commits an offset as a member.
    pub(crate) async fn commit(
        &self,
        member: &Membership,
        topic: &str,
        partition: i32,
        offset: i64,
    ) -> Result<(), ClientError> {
        let committed = OffsetCommitRequestPartition {
            partition_index: partition,
            committed_offset: offset,
            ..OffsetCommitRequestPartition::default()
        };
        let request = OffsetCommitRequest {
            group_id: member.group.clone(),
            generation_id_or_member_epoch: member.generation,
            member_id: member.member_id.clone(),
            topics: vec![OffsetCommitRequestTopic {
                name: topic.to_owned(),
                partitions: vec![committed],
                ..OffsetCommitRequestTopic::default()
            }],
            ..OffsetCommitRequest::default()
        };
        let response = self.send_in(&request, OFFSET_VERSION).await?;
        accept(response.topics[0].partitions[0].error_code)
    }

    /// A group's committed offset, −1 if it has none.
    pub(crate) async fn committed(&self, group: &str, topic: &str, partition: i32) -> i64 {
        let topic = OffsetFetchRequestTopics {
            name: topic.to_owned(),
            partition_indexes: vec![partition],
            ..OffsetFetchRequestTopics::default()
        };
        let requested = OffsetFetchRequestGroup {
            group_id: group.to_owned(),
            topics: Some(vec![topic]),
            ..OffsetFetchRequestGroup::default()
        };
        let request = OffsetFetchRequest { groups: vec![requested], ..OffsetFetchRequest::default() };
        with_retries("committed offsets", || async {
            let response = self.send_in(&request, OFFSET_VERSION).await?;
            accept(response.groups[0].error_code)?;
            Ok(response.groups[0].topics[0].partitions[0].committed_offset)
        })
        .await
    }
}

pub(crate) fn accept(code: ErrorCode) -> Result<(), ClientError> {
    if code == ErrorCode::None { Ok(()) } else { Err(ClientError::kafka(code)) }
}

/// Repeats `call` while it returns a retriable error. Panics on any other error, or after [`TEST_TIMEOUT`].
pub(crate) async fn with_retries<T, F: Future<Output = Result<T, ClientError>>>(
    description: &str,
    mut call: impl FnMut() -> F,
) -> T {
    let deadline = Instant::now() + TEST_TIMEOUT;
    loop {
        match call().await {
            Ok(response) => return response,
            Err(ClientError::Kafka(code, _)) if code.is_retriable() && Instant::now() < deadline => {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            Err(error) => panic!("{description}: {error}"),
        }
    }
}

/// Builds a non-idempotent batch from `values`.
pub(crate) fn batch_of(values: &[&[u8]]) -> Bytes {
    let mut builder = BatchBuilder::new(Codec::None);
    for value in values {
        builder.push(Timestamp(1_700_000_000_000), None, Some(value), &[]);
    }
    builder.build().bytes().clone()
}

pub(crate) fn produce_request(topic: &str, partition: i32, batch: Bytes) -> ProduceRequest {
    ProduceRequest {
        transactional_id: None,
        acks: -1,
        timeout_ms: 30_000,
        topic_data: vec![TopicProduceData {
            name: topic.to_owned(),
            partition_data: vec![PartitionProduceData { index: partition, records: Some(batch) }],
            ..TopicProduceData::default()
        }],
    }
}
