//! Builds the JSON responses that describe topics, partitions, brokers and the cluster.

use crate::{RestApiError, RestErrorCode};
use highwater_core::config::ConfigMap;
use highwater_core::ids::{Offset, PartitionIndex};
use highwater_core::metadata::{
    BrokerState, DescribeContext, MetadataImage, PartitionState, PlanContext, Topic, describe_configs,
    resource_type,
};
use highwater_protocol::messages::{DescribeConfigsRequest, DescribeConfigsResource};
use highwater_schema::json::{Json, shortened};
use std::sync::Arc;

/// Returns the topic with the given name, or a 404 error.
pub fn find_topic<'a>(image: &'a MetadataImage, name: &str) -> Result<&'a Arc<Topic>, RestApiError> {
    image.topic(name).ok_or_else(|| {
        let message = format!("Topic {} does not exist. GET /topics lists the topics.", shortened(name));
        RestApiError::new(RestErrorCode::TopicNotFound, message)
    })
}

/// Returns the state of a topic's partition, or a 404 error.
pub fn find_partition(topic: &Topic, index: PartitionIndex) -> Result<&PartitionState, RestApiError> {
    topic.partitions.get(&index).ok_or_else(|| {
        let last = topic.partition_count() - 1;
        let message = format!("Topic {} has no partition {index}. Name one from 0 to {last}.", topic.name);
        RestApiError::new(RestErrorCode::PartitionNotFound, message)
    })
}

/// Returns a 404 error unless the cluster id in a version 3 path is the id of this cluster.
pub fn check_cluster(image: &MetadataImage, requested_id: &str) -> Result<(), RestApiError> {
    let id = image.cluster_id().unwrap_or_default();
    if requested_id == id {
        return Ok(());
    }
    let message = format!(
        "This is cluster {id}, not {}. Check the address, or use /v3/clusters/{id}.",
        shortened(requested_id)
    );
    Err(RestApiError::new(RestErrorCode::NotFound, message))
}

/// Builds the response to `GET /topics`: the names of the topics that the caller may describe. Internal topics
/// are omitted, as in Confluent's REST Proxy.
pub fn names(image: &MetadataImage, may_describe: &dyn Fn(&str) -> bool) -> String {
    let listed = image.topics().filter(|topic| !topic.is_internal() && may_describe(&topic.name));
    format!("[{}]", join_with_commas(&mut listed.map(|topic| Json::from(&*topic.name).to_string())))
}

/// Returns the effective configuration of a topic as the members of a JSON object, without the braces.
pub fn configs(
    image: &MetadataImage,
    PlanContext { node, static_config }: PlanContext<'_>,
    topic: &Topic,
) -> String {
    let context = DescribeContext { listener: "", node, static_config, controller: None };
    let resource = DescribeConfigsResource {
        resource_type: resource_type::TOPIC,
        resource_name: topic.name.to_string(),
        configuration_keys: None,
    };
    let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    let results = describe_configs(image, context, &ConfigMap::new(), &request).results;
    join_with_commas(&mut results.iter().flat_map(|result| &result.configs).map(
        |config| match &config.value {
            Some(value) => format!("{}:{}", Json::from(&*config.name), Json::from(&**value)),
            None => format!("{}:null", Json::from(&*config.name)),
        },
    ))
}

/// Builds the response to `GET /topics/T`. `configs` holds the topic's settings as JSON members, as the
/// function [`configs`] returns them.
pub fn topic(topic: &Topic, configs: &str) -> String {
    let name = Json::from(&*topic.name);
    format!(r#"{{"name":{name},"configs":{{{configs}}},"partitions":{}}}"#, partitions(topic))
}

/// Builds the response to `GET /topics/T/partitions`.
pub fn partitions(topic: &Topic) -> String {
    format!(
        "[{}]",
        join_with_commas(&mut topic.partitions.iter().map(|(index, state)| partition(*index, state)))
    )
}

/// Builds the response to `GET /topics/T/partitions/P`. The leader is −1 if the partition has no leader.
pub fn partition(index: PartitionIndex, state: &PartitionState) -> String {
    let replicas = join_with_commas(&mut state.replicas.iter().map(|broker| {
        let is_leader = state.leader == Some(*broker);
        format!(r#"{{"broker":{broker},"leader":{is_leader},"in_sync":{}}}"#, state.isr.contains(broker))
    }));
    let leader = state.leader.map_or(-1, |leader| leader.0);
    format!(r#"{{"partition":{index},"leader":{leader},"replicas":[{replicas}]}}"#)
}

/// Builds the response to `GET /topics/T/partitions/P/offsets`.
pub fn offsets(beginning: Offset, end: Offset) -> String {
    format!(r#"{{"beginning_offset":{beginning},"end_offset":{end}}}"#)
}

/// Builds the response to `GET /brokers`: the ids of the brokers that are not fenced.
pub fn brokers(image: &MetadataImage) -> String {
    let unfenced = image.brokers().filter(|(_, broker)| broker.state != BrokerState::Fenced);
    format!(r#"{{"brokers":[{}]}}"#, join_with_commas(&mut unfenced.map(|(id, _)| id.to_string())))
}

/// Builds the response to `GET /v3/clusters`. `url` is the URL of that route.
pub fn clusters(image: &MetadataImage, url: &str) -> String {
    let metadata = format!(r#"{{"self":{},"next":null}}"#, Json::from(url));
    format!(r#"{{"kind":"KafkaClusterList","metadata":{metadata},"data":[{}]}}"#, cluster(image, url))
}

/// Builds the response to `GET /v3/clusters/ID`. `url` is the URL of the cluster list, `/v3/clusters`.
pub fn cluster(image: &MetadataImage, url: &str) -> String {
    /// The field names and paths of the links in a cluster description. Clients generated from Confluent's
    /// OpenAPI file require these links, although the administration routes are not implemented.
    const RELATED: [(&str, &str); 6] = [
        ("acls", "acls"),
        ("brokers", "brokers"),
        ("broker_configs", "broker-configs"),
        ("consumer_groups", "consumer-groups"),
        ("topics", "topics"),
        ("partition_reassignments", "topics/-/partitions/-/reassignment"),
    ];
    let id = image.cluster_id().unwrap_or_default();
    let quoted = |text: String| Json::from(&*text);
    let link = |(field, path)| format!(r#""{field}":{{"related":{}}}"#, quoted(format!("{url}/{id}/{path}")));
    format!(
        r#"{{"kind":"KafkaCluster","metadata":{{"self":{},"resource_name":{}}},"cluster_id":{},{}}}"#,
        quoted(format!("{url}/{id}")),
        quoted(format!("crn:///kafka={id}")),
        Json::from(id),
        join_with_commas(&mut RELATED.into_iter().map(link))
    )
}

fn join_with_commas(items: &mut dyn Iterator<Item = String>) -> String {
    Vec::from_iter(items).join(",")
}
