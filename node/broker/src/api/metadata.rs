//! Metadata (3) and DescribeTopicPartitions (75): which topics there are and who leads them.

use super::Call;
use crate::api::doors::Access;
use crate::api::doors::Operation::{Create, Describe};
use highwater_core::metadata::{MetadataAnswer, answer_metadata, answer_topic_partitions, is_internal};
use highwater_core::security::Resource;
use highwater_core::sorted::SortedSet;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    DescribeTopicPartitionsRequest, DescribeTopicPartitionsRequestTopicRequest as TopicRequest,
    DescribeTopicPartitionsResponse, DescribeTopicPartitionsResponseTopic, MetadataRequest,
    MetadataResponseTopic,
};

const DENIED: ErrorCode = ErrorCode::TopicAuthorizationFailed;

/// Serves Metadata. Topics that are created by being asked for are waited for, but not for long.
pub(super) fn handle(call: Call<'_>, request: MetadataRequest) {
    let version = call.responder.version();
    let MetadataAnswer { mut response, auto_create } =
        answer(call.broker, call.listener(), &request, version);
    if call.conn.state.software.as_ref().is_some_and(|(name, _)| name == "apache-kafka-java") {
        // A consumer with a pattern asks by id. If a deleted topic has no name, Java's throws, and never asks for metadata again.
        response.topics.iter_mut().for_each(|topic| _ = topic.name.get_or_insert_default());
    }
    if auto_create.is_empty() {
        return call.responder.send(&response);
    }
    let (broker, listener) = (call.broker.clone(), call.conn.info.listener.clone());
    // What is not there by then is told as missing.
    call.create_then(auto_create, move |responder| {
        responder.send(&answer(&broker, &listener, &request, version).response);
    });
}

fn answer(broker: &Access, listener: &str, request: &MetadataRequest, version: i16) -> MetadataAnswer {
    let metadata = broker.metadata();
    let mut answer = answer_metadata(&metadata.image(), metadata.asker(listener), request, version);
    if request.include_age {
        answer.response.age_ms = i64::try_from(metadata.age().as_millis()).unwrap_or(i64::MAX);
    }
    if broker.is_restricted() {
        hide(broker, request, &mut answer);
    }
    answer
}

/// A topic that the client may not describe is left out of a list. If it was named, the answer is the same whether it exists or not.
fn hide(
    broker: &Access,
    request: &MetadataRequest,
    MetadataAnswer { response, auto_create }: &mut MetadataAnswer,
) {
    broker.narrow(&mut response.cluster_authorized_operations, Resource::CLUSTER);
    // The answer has these in the same order.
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

/// Serves DescribeTopicPartitions (KIP-966).
pub(super) fn describe_topic_partitions(call: Call<'_>, mut request: DescribeTopicPartitionsRequest) {
    let (broker, metadata) = (call.broker, call.metadata());
    let (image, mut denied) = (metadata.image(), Vec::new());
    if broker.is_restricted() {
        // Hidden topics go before the page is cut, so that no cursor names one.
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
