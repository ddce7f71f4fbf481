//! Builds the responses to Metadata and DescribeTopicPartitions.

use super::{CLUSTER_OPERATIONS, DescribeContext, TOPIC_OPERATIONS, endpoint};
use crate::config::BrokerConfig;
use crate::ids::{BrokerId, PartitionIndex, TopicId, TopicPartition};
use crate::metadata::image::{MetadataImage, Topic};
use crate::metadata::records::{PartitionState, topic_partition};
use crate::metadata::topic_name;
use crate::sorted::SortedSet;
use highwater_protocol::messages::{
    Cursor, DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse,
    DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic, MetadataRequest,
    MetadataRequestTopic, MetadataResponse, MetadataResponseBroker, MetadataResponsePartition,
    MetadataResponseTopic,
};
use highwater_protocol::{ErrorCode, Uuid};

/// The result of serving a Metadata request: the response, and the topics to auto-create before it is sent.
#[derive(Clone, Debug, PartialEq)]
pub struct MetadataLookup {
    /// The response according to the current metadata, before any topics are auto-created.
    pub response: MetadataResponse,
    /// The requested topics that do not exist and should be auto-created, because their names are valid and
    /// both the client and the broker allow it. The Metadata request handler creates them and then builds the
    /// response again. The list has no duplicates, and its length is limited per request.
    pub auto_create: Vec<String>,
}

/// Builds the response to a Metadata request of the given API version, and lists the topics to auto-create.
pub fn describe_metadata(
    image: &MetadataImage,
    context: DescribeContext<'_>,
    request: &MetadataRequest,
    version: i16,
) -> MetadataLookup {
    let describer = TopicDescriber {
        image,
        context,
        version,
        with_operations: request.include_topic_authorized_operations,
    };
    let mut missing = SortedSet::new();
    let topics = match &request.topics {
        // Version 0 cannot encode null, so an empty list selects all topics.
        Some(topics) if !(version == 0 && topics.is_empty()) => {
            let mut seen = SortedSet::new();
            let distinct =
                topics.iter().filter(|requested| seen.insert((&requested.name, requested.topic_id)));
            distinct.map(|requested| describer.requested_topic(requested, &mut missing)).collect()
        }
        _ => image.topics().map(|topic| describer.topic(topic)).collect(),
    };
    let auto_create_count = match request.allow_auto_topic_creation && !missing.is_empty() {
        true => auto_create_limit(&BrokerConfig::resolve(&image.layers(context.node, context.static_config))),
        false => 0,
    };
    MetadataLookup {
        response: MetadataResponse {
            brokers: brokers(image, context),
            cluster_id: image.cluster_id().map(str::to_owned),
            // Every broker forwards requests to the controller once one is elected, so this broker's id works
            // as a fallback. Never send -1: librdkafka's admin client would not retry until a connection opens
            // or closes.
            controller_id: context.controller.unwrap_or(context.node).0,
            topics,
            cluster_authorized_operations: operations(
                request.include_cluster_authorized_operations,
                CLUSTER_OPERATIONS,
            ),
            ..MetadataResponse::default()
        },
        auto_create: missing.into_iter().take(auto_create_count).collect(),
    }
}

/// Returns the maximum number of topics that one Metadata request may auto-create, or 0 if auto-creation is
/// disabled. Clients retry for the remaining topics, so the limit only keeps a mistaken list of names from
/// filling the cluster at once.
fn auto_create_limit(config: &BrokerConfig) -> usize {
    const TOPICS_MAX: usize = 100;
    const PARTITIONS_MAX: usize = 1000;
    let partitions = usize::try_from(config.num_partitions).unwrap_or(1).max(1);
    if config.auto_create_topics { (PARTITIONS_MAX / partitions).clamp(1, TOPICS_MAX) } else { 0 }
}

fn brokers(image: &MetadataImage, context: DescribeContext<'_>) -> Vec<MetadataResponseBroker> {
    let broker = |(id, rack): (BrokerId, &Option<String>)| {
        let endpoint = endpoint(image, context, id)?;
        Some(MetadataResponseBroker {
            node_id: id.0,
            host: endpoint.host.clone(),
            port: i32::from(endpoint.port),
            rack: rack.clone(),
        })
    };
    image.brokers().map(|(id, registration)| (id, &registration.rack)).filter_map(broker).collect()
}

/// Returns `operations` if the client requested the authorized operations, and otherwise `i32::MIN`, Kafka's
/// value for "omitted".
const fn operations(is_requested: bool, operations: i32) -> i32 {
    if is_requested { operations } else { i32::MIN }
}

/// Builds the topic entries of one Metadata response.
struct TopicDescriber<'a> {
    image: &'a MetadataImage,
    context: DescribeContext<'a>,
    version: i16,
    with_operations: bool,
}

impl TopicDescriber<'_> {
    fn requested_topic(
        &self,
        requested: &MetadataRequestTopic,
        missing: &mut SortedSet<String>,
    ) -> MetadataResponseTopic {
        let by_id = !requested.topic_id.is_zero();
        let is_too_old = by_id && self.version < 12;
        let found = match &requested.name {
            _ if is_too_old => None,
            _ if by_id => self.image.topic_by_id(TopicId(requested.topic_id.0)),
            Some(name) => self.image.topic(name),
            None => None,
        };
        if let Some(topic) = found {
            return self.topic(topic);
        }
        let error_code = match &requested.name {
            _ if is_too_old => ErrorCode::InvalidRequest,
            _ if by_id => ErrorCode::UnknownTopicId,
            None => ErrorCode::InvalidRequest,
            Some(name) if topic_name::validate(name).is_err() => ErrorCode::InvalidTopicException,
            Some(name) => {
                if name != topic_name::METADATA_TOPIC {
                    missing.insert(name.clone());
                }
                ErrorCode::UnknownTopicOrPartition
            }
        };
        // An unknown topic that was requested by id has no name to return, and versions below 12 cannot encode
        // null.
        let name = requested.name.clone().or_else(|| (self.version < 12).then(String::new));
        MetadataResponseTopic {
            error_code,
            is_internal: name.as_deref().is_some_and(topic_name::is_internal),
            name,
            topic_id: requested.topic_id,
            ..MetadataResponseTopic::default()
        }
    }

    fn topic(&self, topic: &Topic) -> MetadataResponseTopic {
        MetadataResponseTopic {
            error_code: ErrorCode::None,
            name: Some(topic.name.to_string()),
            topic_id: Uuid(topic.id.0),
            is_internal: topic.is_internal(),
            partitions: topic
                .partitions
                .iter()
                .map(|(index, state)| self.partition(topic_partition(topic.id, index.0), state))
                .collect(),
            topic_authorized_operations: operations(self.with_operations, TOPIC_OPERATIONS),
        }
    }

    fn partition(&self, partition: TopicPartition, state: &PartitionState) -> MetadataResponsePartition {
        let leader = state.leader.filter(|leader| endpoint(self.image, self.context, *leader).is_some());
        let error_code = match (state.leader, leader) {
            (Some(_), Some(_)) => ErrorCode::None,
            (Some(_), None) if self.version >= 6 => ErrorCode::ListenerNotFound,
            _ => ErrorCode::LeaderNotAvailable,
        };
        MetadataResponsePartition {
            error_code,
            partition_index: partition.partition.0,
            leader_id: leader.unwrap_or(BrokerId(-1)).0,
            leader_epoch: state.leader_epoch.0,
            replica_nodes: ids(&state.replicas),
            isr_nodes: ids(&state.isr),
            offline_replicas: offline_replicas(self.image, partition, state),
        }
    }
}

fn ids(brokers: &[BrokerId]) -> Vec<i32> {
    brokers.iter().map(|id| id.0).collect()
}

fn offline_replicas(image: &MetadataImage, partition: TopicPartition, state: &PartitionState) -> Vec<i32> {
    let is_up = |id: BrokerId| image.broker(id).is_some_and(|registration| registration.is_active());
    let is_offline = |id: &BrokerId| !is_up(*id) || image.is_replica_failed(partition, *id);
    state.replicas.iter().copied().filter(is_offline).map(|id| id.0).collect()
}

/// Builds the response to a DescribeTopicPartitions request. The response lists topics in name order, starting
/// at the request's cursor. Its number of partitions is limited by both the client's and the broker's limit,
/// and a limit below 1 counts as 1. An invalid cursor fails each named topic with `INVALID_REQUEST`.
pub fn describe_partitions_page(
    image: &MetadataImage,
    context: DescribeContext<'_>,
    request: &DescribeTopicPartitionsRequest,
) -> DescribeTopicPartitionsResponse {
    let broker_limit =
        BrokerConfig::resolve(&image.layers(context.node, context.static_config)).request_partitions_max;
    let limit = usize::try_from(request.response_partition_limit.min(broker_limit)).unwrap_or(1).max(1);
    let (start_topic, start_partition) = match &request.cursor {
        Some(cursor) if !is_valid_cursor(request, cursor) => return invalid_cursor_response(request),
        Some(cursor) => (cursor.topic_name.as_str(), cursor.partition_index),
        None => ("", 0),
    };
    let mut page = TopicPartitionsPage {
        image,
        start_topic,
        start_partition,
        remaining: limit,
        response: DescribeTopicPartitionsResponse::default(),
    };
    if request.topics.is_empty() {
        for topic in image.topics_from(start_topic) {
            if !page.add(&topic.name, Some(topic)) {
                break;
            }
        }
    } else {
        let names: SortedSet<&str> = request.topics.iter().map(|topic| topic.name.as_str()).collect();
        for name in names.range(start_topic..) {
            if !page.add(name, image.topic(name).map(|topic| &**topic)) {
                break;
            }
        }
    }
    page.response
}

/// Whether `cursor` could have come from an earlier response to the same DescribeTopicPartitions request: its
/// partition is not negative, and its topic is requested. An empty topic list requests every topic.
fn is_valid_cursor(request: &DescribeTopicPartitionsRequest, cursor: &Cursor) -> bool {
    let is_requested =
        request.topics.is_empty() || request.topics.iter().any(|t| t.name == cursor.topic_name);
    is_requested && cursor.partition_index >= 0
}

fn invalid_cursor_response(request: &DescribeTopicPartitionsRequest) -> DescribeTopicPartitionsResponse {
    let rejected = |name: &String| DescribeTopicPartitionsResponseTopic {
        error_code: ErrorCode::InvalidRequest,
        name: Some(name.clone()),
        ..Default::default()
    };
    let topics = request.topics.iter().map(|topic| rejected(&topic.name)).collect();
    DescribeTopicPartitionsResponse { topics, ..Default::default() }
}

/// Accumulates one DescribeTopicPartitions response, from the cursor up to the partition limit.
struct TopicPartitionsPage<'a> {
    image: &'a MetadataImage,
    start_topic: &'a str,
    start_partition: i32,
    remaining: usize,
    response: DescribeTopicPartitionsResponse,
}

impl TopicPartitionsPage<'_> {
    /// Adds a topic to the DescribeTopicPartitions response, with as many partitions as the partition limit
    /// still allows, or with an error if `topic` is `None`. Returns `false` and sets the response's next cursor
    /// if the limit was already reached or some partitions did not fit.
    fn add(&mut self, name: &str, topic: Option<&Topic>) -> bool {
        let start_partition = if name == self.start_topic { self.start_partition } else { 0 };
        if self.remaining == 0 {
            self.response.next_cursor =
                Some(Cursor { topic_name: name.to_owned(), partition_index: start_partition });
            return false;
        }
        let Some(topic) = topic else {
            let error_code = if topic_name::validate(name).is_err() {
                ErrorCode::InvalidTopicException
            } else {
                ErrorCode::UnknownTopicOrPartition
            };
            let name = Some(name.to_owned());
            self.response.topics.push(DescribeTopicPartitionsResponseTopic {
                error_code,
                name,
                ..Default::default()
            });
            return true;
        };
        let partitions: Vec<_> = topic
            .partitions
            .iter_from(&PartitionIndex(start_partition))
            .take(self.remaining)
            .map(|(index, state)| describe_partition(self.image, topic_partition(topic.id, index.0), state))
            .collect();
        self.remaining -= partitions.len();
        let next = start_partition.saturating_add(i32::try_from(partitions.len()).unwrap_or(i32::MAX));
        self.response.topics.push(DescribeTopicPartitionsResponseTopic {
            error_code: ErrorCode::None,
            name: Some(name.to_owned()),
            topic_id: Uuid(topic.id.0),
            is_internal: topic.is_internal(),
            partitions,
            topic_authorized_operations: TOPIC_OPERATIONS,
        });
        if next < topic.partition_count() {
            self.response.next_cursor = Some(Cursor { topic_name: name.to_owned(), partition_index: next });
            return false;
        }
        true
    }
}

fn describe_partition(
    image: &MetadataImage,
    partition: TopicPartition,
    state: &PartitionState,
) -> DescribeTopicPartitionsResponsePartition {
    DescribeTopicPartitionsResponsePartition {
        error_code: if state.leader.is_some() { ErrorCode::None } else { ErrorCode::LeaderNotAvailable },
        partition_index: partition.partition.0,
        leader_id: state.leader.unwrap_or(BrokerId(-1)).0,
        leader_epoch: state.leader_epoch.0,
        replica_nodes: ids(&state.replicas),
        isr_nodes: ids(&state.isr),
        eligible_leader_replicas: Some(ids(&state.elr)),
        last_known_elr: Some(Vec::new()),
        offline_replicas: offline_replicas(image, partition, state),
    }
}
