//! Handlers for CreateTopics (19), DeleteTopics (20) and CreatePartitions (37). The controller plans each
//! change, and the response is sent once the records are committed and the partitions can serve requests.

use super::RequestCall;
use crate::api::authorization::Operation::{Alter, Create, Delete, Describe, DescribeConfigs};
use crate::api::authorization::{BrokerAccess, missing_permission_message};
use crate::tiering::DestructiveChange::TopicDeletion;
use highwater_core::ids::TopicId;
use highwater_core::metadata::{Controller, MetadataImage, PlanContext};
use highwater_core::security::Resource;
use highwater_core::sorted::SortedSet;
use highwater_core::time::millis_i32;
use highwater_mirror::rollback::should_save_offsets;
use highwater_protocol::messages::{
    CreatableTopicResult, CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopicResult,
    CreateTopicsRequest, CreateTopicsResponse, DeletableTopicResult, DeleteTopicsRequest,
    DeleteTopicsResponse,
};
use highwater_protocol::{ErrorCode, Uuid};
use std::time::Duration;

const DENIED: ErrorCode = ErrorCode::TopicAuthorizationFailed;

/// Handles CreateTopics: has the controller create the topics, and responds once they are committed. First
/// rejects the topics that the client may not create or that cannot use tiered storage as requested, and all
/// topics if the client has exceeded its controller mutation quota.
pub(super) fn create(call: RequestCall<'_>, mut request: CreateTopicsRequest) {
    let creator = call.broker.with_cluster_override(Create);
    let mut denied = Vec::from_iter(
        request.topics.extract_if(.., |topic| creator.is_topic_denied(Create, &topic.name)).map(|topic| {
            CreatableTopicResult {
                name: topic.name,
                error_code: DENIED,
                error_message: Some(missing_permission_message(Create, "this topic")),
                ..Default::default()
            }
        }),
    );
    request.topics.retain(|topic| {
        let settings = topic.configs.iter().map(|config| (&*config.name, config.value.as_deref()));
        let Some(reason) = super::store_settings::tiering_rejection(&call, &topic.name, settings) else {
            return true;
        };
        denied.push(CreatableTopicResult {
            name: topic.name.clone(),
            error_code: ErrorCode::InvalidConfig,
            error_message: Some(reason),
            ..Default::default()
        });
        false
    });
    let partitions: i32 = request
        .topics
        .iter()
        .map(|topic| match topic.assignments.len() {
            0 => topic.num_partitions.max(1),
            assigned => i32::try_from(assigned).unwrap_or(i32::MAX),
        })
        .fold(0, i32::saturating_add);
    if let Err(throttle) = check_mutation_quota(&call, partitions) {
        let topics = request.topics.into_iter().map(|topic| CreatableTopicResult {
            name: topic.name,
            error_code: ErrorCode::ThrottlingQuotaExceeded,
            error_message: Some(quota_message()),
            ..Default::default()
        });
        let throttle_time_ms = millis_i32(throttle);
        let response = CreateTopicsResponse { throttle_time_ms, topics: topics.chain(denied).collect() };
        return call.responder.send_throttled(&response, throttle);
    }
    let ids: Vec<TopicId> = request.topics.iter().map(|_| TopicId(call.broker.uuid())).collect();
    call.metadata().plan(call.responder, |controller, context| {
        let mut plan = controller.plan_create_topics(context, &request, &ids);
        for topic in plan.response.topics.iter_mut().filter(|topic| {
            !topic.error_code.is_error()
                && !call.broker.is_allowed(DescribeConfigs, Resource::topic(&topic.name))
        }) {
            *topic = CreatableTopicResult {
                name: topic.name.clone(),
                topic_id: topic.topic_id,
                topic_config_error_code: DENIED,
                ..Default::default()
            };
        }
        plan.response.topics.extend(denied);
        plan
    });
}

/// Handles DeleteTopics: has the controller delete the topics that the client may delete, unless the client has
/// exceeded its controller mutation quota. If a topic is backed up to the object store, first blocks writes
/// to it and updates its backup.
pub(super) fn delete(call: RequestCall<'_>, mut request: DeleteTopicsRequest) {
    let image = call.metadata().image();
    let denied =
        remove_unauthorized_deletions(&call.broker.with_cluster_override(Delete), &image, &mut request);
    let named = request.topics.iter().filter_map(|topic| match &topic.name {
        Some(name) => image.topic(name),
        None => image.topic_by_id(TopicId(topic.topic_id.0)),
    });
    let listed = request.topic_names.iter().filter_map(|name| image.topic(name));
    let to_delete = Vec::from_iter(named.chain(listed));
    let partitions = to_delete.iter().map(|topic| topic.partition_count()).fold(0, i32::saturating_add);
    if let Err(throttle) = check_mutation_quota(&call, partitions) {
        let by_name = request.topic_names.into_iter().map(|name| (Some(name), Default::default()));
        let topics = request.topics.into_iter().map(|topic| (topic.name, topic.topic_id)).chain(by_name);
        let responses = topics.map(|(name, topic_id)| DeletableTopicResult {
            name,
            topic_id,
            error_code: ErrorCode::ThrottlingQuotaExceeded,
            error_message: Some(quota_message()),
        });
        let response = DeleteTopicsResponse {
            throttle_time_ms: millis_i32(throttle),
            responses: responses.chain(denied).collect(),
        };
        return call.responder.send_throttled(&response, throttle);
    }
    // Give the backup half of the request's timeout, and leave the other half for the deletion itself.
    let backup_timeout =
        u64::try_from(request.timeout_ms).ok().filter(|ms| *ms > 0).map(|ms| Duration::from_millis(ms / 2));
    let mut backed_up = call.metadata().backups().filter_backed_up(&to_delete);
    if !backed_up.is_empty() {
        // A deletion that the controller will reject must not block writes.
        let controller = Controller::new(MetadataImage::clone(&image));
        let results =
            controller.plan_delete_topics(call.metadata().plan_context(), &request).response.responses;
        let accepted = results.iter().filter(|result| result.error_code == ErrorCode::None);
        let accepted = SortedSet::from_iter(accepted.map(|result| TopicId(result.topic_id.0)));
        backed_up.retain(|id| accepted.contains(id));
    }
    let copies =
        Vec::from_iter(to_delete.iter().map(|topic| topic.id).filter(|id| should_save_offsets(&image, *id)));
    let plan = move |controller: &Controller, context: PlanContext<'_>| {
        let mut plan = controller.plan_delete_topics(context, &request);
        plan.response.responses.extend(denied);
        plan
    };
    if backed_up.is_empty() && copies.is_empty() {
        return call.metadata().plan(call.responder, plan);
    }
    let (broker, responder) = (call.broker.clone(), call.responder);
    call.broker.spawn(async move {
        if !backed_up.is_empty() {
            broker.metadata().backups().back_up_before(TopicDeletion, backed_up, backup_timeout).await;
        }
        broker.save_mirrored_offsets(&copies, backup_timeout.map(|half| half / 2)).await;
        broker.metadata().plan(responder, plan);
    });
}

/// Removes from `request` the topics that the client may not delete, and returns their error results. The
/// results reveal the name behind a topic id, or that a named topic is missing, only if the client may describe
/// the topic.
fn remove_unauthorized_deletions(
    broker: &BrokerAccess,
    image: &MetadataImage,
    request: &mut DeleteTopicsRequest,
) -> Vec<DeletableTopicResult> {
    let mut denied = Vec::new();
    let mut may_delete = |requested_name: Option<&str>, topic_id: Uuid| {
        let name =
            requested_name.or_else(|| image.topic_by_id(TopicId(topic_id.0)).map(|topic| &*topic.name));
        let (error_code, reported_name) = match name {
            _ if !broker.is_restricted() => return true,
            None => (ErrorCode::UnknownTopicId, None),
            Some(_) if requested_name.is_some() && !topic_id.is_zero() => {
                (ErrorCode::InvalidRequest, requested_name)
            }
            Some(name) if broker.is_topic_denied(Describe, name) => (DENIED, requested_name),
            Some(name) if image.topic(name).is_none() => (ErrorCode::UnknownTopicOrPartition, requested_name),
            Some(name) if broker.is_topic_denied(Delete, name) => (DENIED, Some(name)),
            Some(_) => return true,
        };
        let error_message = (error_code == DENIED).then(|| missing_permission_message(Delete, "this topic"));
        denied.push(DeletableTopicResult {
            name: reported_name.map(str::to_owned),
            topic_id,
            error_code,
            error_message,
        });
        false
    };
    request.topic_names.retain(|name| may_delete(Some(name), Uuid::ZERO));
    request.topics.retain(|topic| may_delete(topic.name.as_deref(), topic.topic_id));
    denied
}

/// Handles CreatePartitions: has the controller add partitions to the topics that the client may alter, unless
/// the client has exceeded its controller mutation quota.
pub(super) fn create_partitions(call: RequestCall<'_>, mut request: CreatePartitionsRequest) {
    let image = call.metadata().image();
    let denied = Vec::from_iter(
        request.topics.extract_if(.., |topic| call.broker.is_topic_denied(Alter, &topic.name)).map(|topic| {
            CreatePartitionsTopicResult {
                name: topic.name,
                error_code: DENIED,
                error_message: Some(missing_permission_message(Alter, "this topic")),
            }
        }),
    );
    let added = request.topics.iter().map(|topic| {
        let current_count = image.topic(&topic.name).map_or(0, |existing| existing.partition_count());
        topic.count.saturating_sub(current_count).max(0)
    });
    let added = added.fold(0, i32::saturating_add);
    if let Err(throttle) = check_mutation_quota(&call, added) {
        let results = request.topics.into_iter().map(|topic| CreatePartitionsTopicResult {
            name: topic.name,
            error_code: ErrorCode::ThrottlingQuotaExceeded,
            error_message: Some(quota_message()),
        });
        let response = CreatePartitionsResponse {
            throttle_time_ms: millis_i32(throttle),
            results: results.chain(denied).collect(),
        };
        return call.responder.send_throttled(&response, throttle);
    }
    call.metadata().plan(call.responder, |controller, _| {
        let mut plan = controller.plan_create_partitions(&request);
        plan.response.results.extend(denied);
        plan
    });
}

/// Charges the creation or deletion of `partitions` partitions to the client's controller mutation quota
/// (KIP-599). Fails only if earlier requests have already exceeded the quota. The error is the time for which
/// the client must wait.
fn check_mutation_quota(call: &RequestCall<'_>, partitions: i32) -> Result<(), Duration> {
    let admitted = call.caller.admit_mutations(partitions);
    if let Err(throttle) = admitted {
        tracing::debug!(
            user = call.caller.user(),
            client_id = call.caller.client_id_or_empty(),
            address = %call.conn.info.peer.ip(),
            partitions,
            wait_ms = throttle.as_millis(),
            "a client has exceeded its controller mutation quota"
        );
    }
    admitted
}

fn quota_message() -> String {
    "the controller mutation quota has been exceeded".to_owned()
}
