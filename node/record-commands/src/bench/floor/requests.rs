//! The requests that the floor answers: those that a load generator needs to write to a topic and read it.

use super::ResponseChunk;
use super::log::{FileRange, Log};
use bytes::Bytes;
use highwater_client::offsets::EARLIEST;
use highwater_core::sorted::SortedMap;
use highwater_protocol::fetch::{FetchResponseWriter, FetchView};
use highwater_protocol::messages::{
    ApiVersionsResponse, CreatableTopicResult, CreateTopicsRequest, CreateTopicsResponse,
    DeletableTopicResult, DeleteTopicsRequest, DeleteTopicsResponse, FindCoordinatorResponse,
    InitProducerIdResponse, ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest,
    ListOffsetsResponse, ListOffsetsTopicResponse, MetadataRequest, MetadataResponse, MetadataResponseBroker,
    MetadataResponsePartition, MetadataResponseTopic, PartitionData, PartitionProduceResponse,
};
use highwater_protocol::produce::{ProduceResponseWriter, ProduceView};
use highwater_protocol::topics::TopicRef;
use highwater_protocol::{
    ApiKey, BrokerFeatures, ErrorCode, IncomingRequest, RequestBody, ResponseHeader, api_versions_response,
};
use parking_lot::{Condvar, Mutex};
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

const NODE: i32 = 1;
const PARTITIONS_MAX: i32 = 10_000;

/// The supported APIs, each up to the last version that identifies topics only by name. librdkafka compresses with lz4
/// only for brokers that have FindCoordinator.
const SERVED: [(ApiKey, i16); 9] = [
    (ApiKey::Produce, 12),
    (ApiKey::Fetch, 12),
    (ApiKey::ListOffsets, 5),
    (ApiKey::Metadata, 9),
    (ApiKey::FindCoordinator, 3),
    (ApiKey::ApiVersions, 4),
    (ApiKey::CreateTopics, 6),
    (ApiKey::DeleteTopics, 5),
    (ApiKey::InitProducerId, 4),
];

type Partition = Arc<Mutex<Log>>;

pub(super) struct Floor {
    address: SocketAddr,
    dir: PathBuf,
    topics: Mutex<SortedMap<String, Vec<Partition>>>,
    /// How many fetches wait for `appended`.
    waiting: Mutex<usize>,
    appended: Condvar,
}

impl Floor {
    pub(super) fn new(address: SocketAddr, dir: &Path) -> Self {
        let (topics, waiting, appended) = Default::default();
        Self { address, dir: dir.to_owned(), topics, waiting, appended }
    }

    /// Handles a request, and returns the response with its length prefix.
    pub(super) fn handle(&self, frame: &Bytes) -> io::Result<Vec<ResponseChunk>> {
        let IncomingRequest { header, body, .. } =
            IncomingRequest::decode(frame).map_err(io::Error::other)?;
        let to = header.response();
        let frame = match body {
            RequestBody::Produce(request) => return self.produce(to, &request),
            RequestBody::Fetch(request) => return self.fetch(to, &request),
            RequestBody::ApiVersions(_) => to.frame(&versions(to.version)),
            RequestBody::Metadata(request) => to.frame(&self.metadata(request)),
            RequestBody::CreateTopics(request) => to.frame(&self.create(request)),
            RequestBody::DeleteTopics(request) => to.frame(&self.delete(request)),
            RequestBody::ListOffsets(request) => to.frame(&self.offsets(request)),
            RequestBody::InitProducerId(_) => {
                to.frame(&InitProducerIdResponse { producer_id: 0, ..Default::default() })
            }
            RequestBody::FindCoordinator(_) => to.frame(&FindCoordinatorResponse {
                error_code: ErrorCode::CoordinatorNotAvailable,
                ..Default::default()
            }),
            other => return Err(io::Error::other(format!("it does not serve {:?}", other.key()))),
        };
        Ok(vec![frame.map_err(io::Error::other)?.into()])
    }

    fn partition(&self, topic: TopicRef<'_>, index: i32) -> Option<Partition> {
        let TopicRef::Name(name) = topic else { return None };
        self.topics.lock().get(name)?.get(usize::try_from(index).ok()?).cloned()
    }

    fn produce(&self, to: ResponseHeader, request: &ProduceView) -> io::Result<Vec<ResponseChunk>> {
        let mut writer = ProduceResponseWriter::new(to, request.partitions().count());
        for requested in request.partitions() {
            let mut response =
                PartitionProduceResponse { index: requested.partition.index, ..Default::default() };
            match self.partition(requested.topic, response.index).zip(requested.partition.records) {
                Some((log, batch)) => response.base_offset = log.lock().append(&self.dir, &batch)?,
                None => response.error_code = ErrorCode::UnknownTopicOrPartition,
            }
            writer.topic(requested.topic, 1);
            writer.partition(&response);
        }
        if *self.waiting.lock() > 0 {
            self.appended.notify_all();
        }
        let frame = writer.finish(0, &Vec::new()).map_err(io::Error::other)?;
        Ok(if request.acks == 0 { Vec::new() } else { vec![frame.into()] })
    }

    fn fetch(&self, to: ResponseHeader, request: &FetchView) -> io::Result<Vec<ResponseChunk>> {
        let deadline = Instant::now() + Duration::from_millis(request.max_wait_ms.try_into().unwrap_or(0));
        // Held while reading, so that no append is missed.
        let mut waiting = self.waiting.lock();
        let found = loop {
            let (found, left) = (self.read(request), deadline.saturating_duration_since(Instant::now()));
            if left.is_zero() || found.iter().any(|(_, _, range)| range.is_some()) {
                break found;
            }
            *waiting += 1;
            self.appended.wait_for(&mut waiting, left);
            *waiting -= 1;
        };
        drop(waiting);
        let mut writer = FetchResponseWriter::new(to, 0, ErrorCode::None, 0, found.len());
        for (topic, data, range) in found {
            writer.topic(topic, 1);
            writer.partition(&data, range.map(ResponseChunk::FileRange));
        }
        writer.finish(&Vec::new()).map_err(io::Error::other)
    }

    fn read<'a>(&self, request: &'a FetchView) -> Vec<(TopicRef<'a>, PartitionData, Option<FileRange>)> {
        let mut found = Vec::new();
        for requested in request.partitions() {
            let (topic, requested) = (requested.topic, requested.partition);
            let mut data = PartitionData { partition_index: requested.partition, ..Default::default() };
            let range = match self.partition(topic, requested.partition).as_deref().map(|log| log.lock()) {
                Some(log) => {
                    (data.high_watermark, data.last_stable_offset) = (log.end(), log.end());
                    log.read(requested.fetch_offset, requested.partition_max_bytes.try_into().unwrap_or(0))
                }
                None => {
                    data.error_code = ErrorCode::UnknownTopicOrPartition;
                    None
                }
            };
            found.push((topic, data, range));
        }
        found
    }

    fn metadata(&self, request: MetadataRequest) -> MetadataResponse {
        let topics = self.topics.lock();
        let names: Vec<String> = match request.topics {
            Some(named) => named.into_iter().filter_map(|topic| topic.name).collect(),
            None => topics.keys().cloned().collect(),
        };
        let partition = |partition_index| MetadataResponsePartition {
            partition_index,
            leader_id: NODE,
            replica_nodes: vec![NODE],
            isr_nodes: vec![NODE],
            ..Default::default()
        };
        let topic = |name: String| {
            let count = topics.get(&name).map_or(0, Vec::len);
            let error_code = if count == 0 { ErrorCode::UnknownTopicOrPartition } else { ErrorCode::None };
            let partitions = (0..).take(count).map(partition).collect();
            MetadataResponseTopic { error_code, name: Some(name), partitions, ..Default::default() }
        };
        let (host, port) = (self.address.ip().to_string(), self.address.port().into());
        MetadataResponse {
            brokers: vec![MetadataResponseBroker { node_id: NODE, host, port, rack: None }],
            controller_id: NODE,
            topics: names.into_iter().map(topic).collect(),
            ..Default::default()
        }
    }

    fn create(&self, request: CreateTopicsRequest) -> CreateTopicsResponse {
        let mut response = CreateTopicsResponse::default();
        for topic in request.topics {
            let partitions = (0..topic.num_partitions.clamp(1, PARTITIONS_MAX)).map(|_| Partition::default());
            self.topics.lock().insert(topic.name.clone(), partitions.collect());
            response.topics.push(CreatableTopicResult { name: topic.name, ..Default::default() });
        }
        response
    }

    fn delete(&self, request: DeleteTopicsRequest) -> DeleteTopicsResponse {
        let mut response = DeleteTopicsResponse::default();
        for name in request.topic_names {
            self.topics.lock().remove(&name);
            response.responses.push(DeletableTopicResult { name: Some(name), ..Default::default() });
        }
        response
    }

    fn offsets(&self, request: ListOffsetsRequest) -> ListOffsetsResponse {
        let mut response = ListOffsetsResponse::default();
        for topic in request.topics {
            let partitions =
                topic.partitions.iter().map(|requested| self.offset(&topic.name, requested)).collect();
            response.topics.push(ListOffsetsTopicResponse { name: topic.name, partitions });
        }
        response
    }

    fn offset(&self, topic: &str, requested: &ListOffsetsPartition) -> ListOffsetsPartitionResponse {
        let partition_index = requested.partition_index;
        let mut response = ListOffsetsPartitionResponse { partition_index, ..Default::default() };
        match self.partition(TopicRef::Name(topic), partition_index).as_deref().map(|log| log.lock()) {
            Some(log) => {
                response.offset = if requested.timestamp == EARLIEST.0 { log.start() } else { log.end() }
            }
            None => response.error_code = ErrorCode::UnknownTopicOrPartition,
        }
        response
    }
}

fn versions(version: i16) -> ApiVersionsResponse {
    let mut response = api_versions_response(version, &BrokerFeatures::default());
    response.api_keys.retain_mut(|api| {
        let served = SERVED.iter().find(|(key, _)| key.code() == api.api_key);
        served.inspect(|(_, version_max)| api.max_version = api.max_version.min(*version_max)).is_some()
    });
    response
}
