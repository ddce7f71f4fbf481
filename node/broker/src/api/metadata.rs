//! Handlers for Metadata (3) and DescribeTopicPartitions (75), which report the topics and the leaders of their
//! partitions.

use super::{Call, librdkafka};
use crate::api::authorization::Access;
use crate::api::authorization::Operation::{Create, Describe};
use highwater_core::metadata::{
    MetadataAnswer, MetadataImage, answer_metadata, answer_topic_partitions, is_internal,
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

/// Handles Metadata. If the request auto-creates topics, the response waits briefly for them.
pub(super) fn handle(call: Call<'_>, request: MetadataRequest) {
    let version = call.responder.version();
    let lists_fenced = call.conn.state.workarounds.needs_fenced_brokers();
    let MetadataAnswer { mut response, mut auto_create } =
        answer(call.broker, call.listener(), &request, version, lists_fenced);
    if call.is_of_client() && !call.broker.presence().is_let_in() {
        // Only Highwater's own client gets this far. The empty broker list tells it that the broker is
        // starting.
        response.brokers.clear();
        doubt_missing_topics(&mut response);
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
    call.create_then(auto_create, move |responder| {
        responder.send(&answer(&broker, &listener, &request, version, lists_fenced).response);
    });
}

/// Replaces "unknown topic" errors with `LeaderNotAvailable`, which clients retry. Until the controller has
/// admitted a starting broker, the broker's metadata may be stale, so it cannot know that a topic is missing.
fn doubt_missing_topics(response: &mut MetadataResponse) {
    for topic in &mut response.topics {
        if matches!(topic.error_code, ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId) {
            topic.error_code = ErrorCode::LeaderNotAvailable;
        }
    }
}

/// Adds inactive brokers to the broker list where omitting them would break a client: recently fenced brokers
/// if `list_fenced` is set, and this broker if the list is empty.
fn add_absent_brokers(
    broker: &Access,
    image: &MetadataImage,
    listener: &str,
    lists_fenced: bool,
    listed: &mut Vec<MetadataResponseBroker>,
) {
    let mut absent = Vec::new();
    if lists_fenced {
        absent = broker.presence().away_for_less_than(librdkafka::STILL_LISTED, broker.clock().mono());
    }
    if listed.is_empty() {
        // All brokers are fenced or stopping. A client that receives an empty list forgets all broker addresses
        // (librdkafka#5301).
        absent.push(broker.id());
    }
    for id in absent {
        let Some(registration) = image.broker(id) else { continue };
        let Some(endpoint) = registration.endpoint(listener) else { continue };
        if let Err(place) = listed.binary_search_by_key(&id.0, |known| known.node_id) {
            let (host, port) = (endpoint.host.clone(), i32::from(endpoint.port));
            listed.insert(
                place,
                MetadataResponseBroker { node_id: id.0, host, port, rack: registration.rack.clone() },
            );
        }
    }
}

fn answer(
    broker: &Access,
    listener: &str,
    request: &MetadataRequest,
    version: i16,
    lists_fenced: bool,
) -> MetadataAnswer {
    let metadata = broker.metadata();
    let image = metadata.image();
    let mut answer = answer_metadata(&image, metadata.asker(listener), request, version);
    if broker.presence().is_let_in() {
        add_absent_brokers(broker, &image, listener, lists_fenced, &mut answer.response.brokers);
    }
    if request.include_age {
        answer.response.age_ms = i64::try_from(metadata.age().as_millis()).unwrap_or(i64::MAX);
    }
    if broker.is_restricted() {
        hide(broker, request, &mut answer);
    }
    answer
}

/// Removes from a Metadata response what the client may not see. A topic that the client may not describe is
/// omitted from a listing. If the request names such a topic, the error is the same whether or not the topic
/// exists.
fn hide(
    broker: &Access,
    request: &MetadataRequest,
    MetadataAnswer { response, auto_create }: &mut MetadataAnswer,
) {
    broker.narrow(&mut response.cluster_authorized_operations, Resource::CLUSTER);
    // The response lists the distinct requested topics in request order.
    let mut seen = SortedSet::new();
    let mut named =
        request.topics.iter().flatten().filter(|wanted| seen.insert((&wanted.name, wanted.topic_id)));
    response.topics.retain_mut(|topic| {
        let (wanted, Some(name)) = (named.next(), topic.name.clone()) else { return true };
        broker.narrow(&mut topic.topic_authorized_operations, Resource::topic(&name));
        let Some(wanted) = wanted else { return broker.shows(&name) };
        if broker.denies(Describe, &name)
            || (auto_create.contains(&name) && broker.widened(Create).denies(Create, &name))
        {
            auto_create.retain(|other| *other != name);
            let is_internal = wanted.name.as_deref().is_some_and(is_internal);
            *topic = MetadataResponseTopic {
                error_code: DENIED,
                name: wanted.name.clone(),
                topic_id: wanted.topic_id,
                is_internal,
                ..Default::default()
            };
        }
        true
    });
}

/// Handles DescribeTopicPartitions (KIP-966).
pub(super) fn describe_topic_partitions(call: Call<'_>, mut request: DescribeTopicPartitionsRequest) {
    let (broker, metadata) = (call.broker, call.metadata());
    let (image, mut denied) = (metadata.image(), Vec::new());
    if broker.is_restricted() {
        // Remove unauthorized topics before pagination, so that no cursor reveals their names.
        if request.topics.is_empty() {
            request.topics.extend(
                image
                    .topics()
                    .filter(|topic| broker.shows(&topic.name))
                    .map(|topic| TopicRequest { name: topic.name.to_string() }),
            );
        }
        request
            .topics
            .retain(|topic| request.cursor.as_ref().is_none_or(|cursor| cursor.topic_name <= topic.name));
        denied.extend(request.topics.extract_if(.., |topic| broker.denies(Describe, &topic.name)));
        request.cursor.take_if(|cursor| request.topics.iter().all(|topic| topic.name != cursor.topic_name));
    }
    let mut response = match broker.is_restricted() && request.topics.is_empty() {
        true => DescribeTopicPartitionsResponse::default(),
        false => answer_topic_partitions(&image, metadata.asker(call.listener()), &request),
    };
    for topic in &mut response.topics {
        broker.narrow(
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
