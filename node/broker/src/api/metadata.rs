//! Handlers for Metadata (3) and DescribeTopicPartitions (75), which report the topics and the leaders of their
//! partitions.

use super::{RequestCall, librdkafka};
use crate::api::authorization::BrokerAccess;
use crate::api::authorization::Operation::{Create, Describe};
use highwater_core::metadata::{
    MetadataImage, MetadataLookup, describe_metadata, describe_partitions_page, is_internal,
};
use highwater_core::security::Resource;
use highwater_core::sorted::SortedSet;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    DescribeTopicPartitionsRequest, DescribeTopicPartitionsRequestTopicRequest as TopicRequest,
    DescribeTopicPartitionsResponse, DescribeTopicPartitionsResponseTopic, MetadataRequest, MetadataResponse,
    MetadataResponseBroker, MetadataResponseTopic,
};

const DENIED: ErrorCode = ErrorCode::TopicAuthorizationFailed;

/// Handles Metadata: responds with the brokers and with the requested topics and their partition leaders, as
/// far as the client may describe them. If the request auto-creates topics, the response waits briefly for
/// them.
pub(super) fn handle(call: RequestCall<'_>, request: MetadataRequest) {
    let version = call.responder.version();
    let list_fenced = call.conn.state.workarounds.should_list_fenced_brokers();
    let MetadataLookup { mut response, mut auto_create } =
        build_response(call.broker, call.listener(), &request, version, list_fenced);
    if call.is_from_client() && !call.broker.presence().has_been_unfenced() {
        // A starting broker serves Metadata only to Highwater's own client, which recognizes from the empty
        // broker list that the broker is starting.
        response.brokers.clear();
        make_missing_topics_retriable(&mut response);
        auto_create.clear();
    }
    if call.conn.state.software.as_ref().is_some_and(|(name, _)| name == "apache-kafka-java") {
        // A consumer with a pattern subscription requests topics by id. If a deleted topic has a null name, the
        // Java client throws and never requests metadata again.
        response.topics.iter_mut().for_each(|topic| _ = topic.name.get_or_insert_default());
    }
    if auto_create.is_empty() {
        return call.responder.send(&response);
    }
    let (broker, listener) = (call.broker.clone(), call.conn.info.listener.clone());
    // Topics that still do not exist after the wait are reported as missing.
    call.create_topics_then(auto_create, move |responder| {
        responder.send(&build_response(&broker, &listener, &request, version, list_fenced).response);
    });
}

/// Replaces "unknown topic" errors with `LeaderNotAvailable`, which clients retry. Until the controller has
/// unfenced a starting broker, the broker's metadata may be stale, so it cannot know that a topic is missing.
fn make_missing_topics_retriable(response: &mut MetadataResponse) {
    for topic in &mut response.topics {
        if matches!(topic.error_code, ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId) {
            topic.error_code = ErrorCode::LeaderNotAvailable;
        }
    }
}

/// Adds inactive brokers to the broker list where omitting them would break a client: recently fenced brokers
/// if `list_fenced` is set, and this broker if the list is empty.
fn add_inactive_brokers(
    broker: &BrokerAccess,
    image: &MetadataImage,
    listener: &str,
    list_fenced: bool,
    listed: &mut Vec<MetadataResponseBroker>,
) {
    let mut inactive = Vec::new();
    if list_fenced {
        inactive = broker
            .presence()
            .inactive_for_less_than(librdkafka::FENCED_BROKER_LISTING_TIME, broker.clock().mono());
    }
    if listed.is_empty() {
        // All brokers are fenced or stopping. A client that receives an empty list forgets all broker addresses
        // (librdkafka#5301).
        inactive.push(broker.id());
    }
    for id in inactive {
        let Some(registration) = image.broker(id) else { continue };
        let Some(endpoint) = registration.endpoint(listener) else { continue };
        if let Err(index) = listed.binary_search_by_key(&id.0, |entry| entry.node_id) {
            let (host, port) = (endpoint.host.clone(), i32::from(endpoint.port));
            listed.insert(
                index,
                MetadataResponseBroker { node_id: id.0, host, port, rack: registration.rack.clone() },
            );
        }
    }
}

fn build_response(
    broker: &BrokerAccess,
    listener: &str,
    request: &MetadataRequest,
    version: i16,
    list_fenced: bool,
) -> MetadataLookup {
    let metadata = broker.metadata();
    let image = metadata.image();
    let mut lookup = describe_metadata(&image, metadata.describe_context(listener), request, version);
    if broker.presence().has_been_unfenced() {
        add_inactive_brokers(broker, &image, listener, list_fenced, &mut lookup.response.brokers);
    }
    if request.include_age {
        lookup.response.age_ms = i64::try_from(metadata.age().as_millis()).unwrap_or(i64::MAX);
    }
    if broker.is_restricted() {
        hide_unauthorized(broker, request, &mut lookup);
    }
    lookup
}

/// Removes the topics and authorized operations for which the client lacks permission from a Metadata response.
/// A listing of all topics omits those that the client may not describe. A named topic that the client may not
/// describe, or may not auto-create, gets an authorization error and is not created. The error does not reveal
/// whether the topic exists.
fn hide_unauthorized(
    broker: &BrokerAccess,
    request: &MetadataRequest,
    MetadataLookup { response, auto_create }: &mut MetadataLookup,
) {
    broker.restrict_authorized_operations(&mut response.cluster_authorized_operations, Resource::CLUSTER);
    // The response lists the distinct requested topics in request order.
    let mut seen = SortedSet::new();
    let mut named = request
        .topics
        .iter()
        .flatten()
        .filter(|requested| seen.insert((&requested.name, requested.topic_id)));
    response.topics.retain_mut(|topic| {
        let (requested, Some(name)) = (named.next(), topic.name.clone()) else { return true };
        broker.restrict_authorized_operations(&mut topic.topic_authorized_operations, Resource::topic(&name));
        let Some(requested) = requested else { return broker.can_describe_topic(&name) };
        if broker.is_topic_denied(Describe, &name)
            || (auto_create.contains(&name)
                && broker.with_cluster_override(Create).is_topic_denied(Create, &name))
        {
            auto_create.retain(|other| *other != name);
            let is_internal = requested.name.as_deref().is_some_and(is_internal);
            *topic = MetadataResponseTopic {
                error_code: DENIED,
                name: requested.name.clone(),
                topic_id: requested.topic_id,
                is_internal,
                ..Default::default()
            };
        }
        true
    });
}

/// Handles DescribeTopicPartitions: responds with one page of the partitions of the requested topics, or of all
/// topics that the client may describe (KIP-966).
pub(super) fn describe_topic_partitions(call: RequestCall<'_>, mut request: DescribeTopicPartitionsRequest) {
    let (broker, metadata) = (call.broker, call.metadata());
    let (image, mut denied) = (metadata.image(), Vec::new());
    if broker.is_restricted() {
        // Remove unauthorized topics before pagination, so that no cursor reveals their names.
        if request.topics.is_empty() {
            request.topics.extend(
                image
                    .topics()
                    .filter(|topic| broker.can_describe_topic(&topic.name))
                    .map(|topic| TopicRequest { name: topic.name.to_string() }),
            );
        }
        request
            .topics
            .retain(|topic| request.cursor.as_ref().is_none_or(|cursor| cursor.topic_name <= topic.name));
        denied.extend(request.topics.extract_if(.., |topic| broker.is_topic_denied(Describe, &topic.name)));
        request.cursor.take_if(|cursor| request.topics.iter().all(|topic| topic.name != cursor.topic_name));
    }
    let mut response = match broker.is_restricted() && request.topics.is_empty() {
        true => DescribeTopicPartitionsResponse::default(),
        false => describe_partitions_page(&image, metadata.describe_context(call.listener()), &request),
    };
    for topic in &mut response.topics {
        broker.restrict_authorized_operations(
            &mut topic.topic_authorized_operations,
            Resource::topic(topic.name.as_deref().unwrap_or_default()),
        );
    }
    response.topics.extend(denied.into_iter().map(|topic| DescribeTopicPartitionsResponseTopic {
        error_code: DENIED,
        name: Some(topic.name),
        ..Default::default()
    }));
    call.responder.send(&response);
}
