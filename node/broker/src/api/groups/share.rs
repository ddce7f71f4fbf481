//! Handlers for ShareGroupHeartbeat and ShareGroupDescribe (KIP-932), and membership queries for the share
//! offset handlers.
//!
//! The group coordinator tracks a share group's members. The share coordinator, which `ShareStateClient` locates,
//! persists the group's delivery state.

use super::{query_coordinator, route_by_partition, sort_in_request_order};
use crate::api::authorization::Operation::{self, Describe, Read};
use crate::api::authorization::{BrokerAccess, missing_permission_message};
use crate::api::share::NOT_FINALIZED;
use crate::api::{RequestCall, Responder};
use crate::requests::response_collector::collect;
use highwater_core::coordinator::CoordinatorRequest;
use highwater_core::coordinator::group::requests::{
    ShareCreate, ShareGroupDescribe, ShareHeartbeat, ShareMembers,
};
use highwater_core::coordinator::group::share::ShareContext;
use highwater_core::coordinator::internal_topics::{OFFSETS, SHARE_STATE};
use highwater_core::security::Resource;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    ShareGroupDescribeRequest, ShareGroupDescribeResponse, ShareGroupDescribeResponseDescribedGroup,
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};
use std::convert::identity;

/// Handles ShareGroupHeartbeat: authorizes the group and the subscribed topics, and passes the heartbeat to the
/// group's coordinator. First creates the internal topic `__share_group_state` if it is missing.
pub(in crate::api) fn heartbeat(call: RequestCall<'_>, request: ShareGroupHeartbeatRequest) {
    if !call.broker.can_serve_share_groups() {
        return call.responder.send(&ShareGroupHeartbeatResponse {
            error_code: ErrorCode::UnsupportedVersion,
            error_message: Some(NOT_FINALIZED.to_owned()),
            ..Default::default()
        });
    }
    let limits = call.broker.broker_config().share;
    let mut topics = request.subscribed_topic_names.iter().flatten();
    let checked = call.coordinator(Read, &OFFSETS, &request.group_id).and_then(|coordinator| {
        topics.try_for_each(|topic| call.broker.check(Describe, Resource::topic(topic))).map(|()| coordinator)
    });
    let config = match checked {
        Ok(coordinator) => coordinator.share_group_config(),
        Err(error_code) => {
            return call.responder.send(&ShareGroupHeartbeatResponse { error_code, ..Default::default() });
        }
    };
    let context = ShareContext {
        client_id: call.caller.client_id_or_empty().to_owned(),
        client_host: format!("/{}", call.conn.info.peer.ip()),
        heartbeat_interval_ms: config.heartbeat_interval_ms,
        session_timeout: config.session_timeout,
        members_max: usize::try_from(limits.members_max).unwrap_or(usize::MAX),
        image: call.metadata().image(),
    };
    let broker = call.broker.clone();
    with_state_topic(call, move |responder| submit_heartbeat(&broker, context, request, responder));
}

/// Calls `respond` once `__share_group_state` exists. If the topic is missing, requests its creation first, and
/// also calls `respond` if that fails or times out.
pub(super) fn with_state_topic(call: RequestCall<'_>, respond: impl FnOnce(Responder) + Send + 'static) {
    match !call.broker.has_coordinator_topic(&SHARE_STATE) {
        true => call.create_topics_then(vec![SHARE_STATE.name.to_owned()], respond),
        false => respond(call.responder),
    }
}

fn submit_heartbeat(
    broker: &BrokerAccess,
    context: ShareContext,
    request: ShareGroupHeartbeatRequest,
    responder: Responder,
) {
    let group_id = request.group_id.clone();
    let coordinator_request = ShareHeartbeat(context, request);
    query_coordinator(
        broker.coordinator(Read, &OFFSETS, &group_id),
        coordinator_request,
        responder,
        identity,
    );
}

/// Handles ShareGroupDescribe: queries each group's local coordinator and responds with the members and
/// assignments in request order. A group that is assigned a topic which the client may not describe is reported
/// as an error.
pub(in crate::api) fn describe(call: RequestCall<'_>, request: ShareGroupDescribeRequest) {
    let order = request.group_ids.clone();
    let (routed, rejected) = route_by_partition(call.broker, Describe, request.group_ids);
    let rejected = rejected.into_iter().map(|(group_id, error_code)| {
        ShareGroupDescribeResponseDescribedGroup { group_id, error_code, ..Default::default() }
    });
    let (broker, responder) = (call.broker.clone(), call.responder);
    let collector = collect(
        routed.len(),
        rejected.collect(),
        move |mut groups: Vec<ShareGroupDescribeResponseDescribedGroup>| {
            sort_in_request_order(&mut groups, &order, |group| &group.group_id);
            groups.iter_mut().for_each(|group| hide_unauthorized(&broker, group));
            responder.send(&ShareGroupDescribeResponse { groups, ..Default::default() });
        },
    );
    let include_authorized_operations = request.include_authorized_operations;
    for (partition, group_ids) in routed {
        let part = collector.clone();
        let request = ShareGroupDescribeRequest { group_ids, include_authorized_operations };
        partition
            .request_coordinator(ShareGroupDescribe(request), move |response| part.complete(response.groups));
    }
}

/// Restricts a share group's description to the client's permissions. If the group is assigned a topic that the
/// client may not describe, replaces the description with an error.
fn hide_unauthorized(broker: &BrokerAccess, group: &mut ShareGroupDescribeResponseDescribedGroup) {
    broker.restrict_authorized_operations(&mut group.authorized_operations, Resource::group(&group.group_id));
    let mut topics = group.members.iter().flat_map(|member| &member.assignment.topic_partitions);
    if let Err(error_code) =
        topics.try_for_each(|topic| broker.check(Describe, Resource::topic(&topic.topic_name)))
    {
        let error_message = Some(missing_permission_message(Describe, "a topic of this group"));
        *group = ShareGroupDescribeResponseDescribedGroup {
            group_id: group.group_id.clone(),
            error_code,
            error_message,
            ..Default::default()
        };
    }
}

/// Queries the number of members of a share group. `callback` receives the count, or an error if the client is
/// unauthorized, the group does not exist or this broker is not its coordinator.
pub(super) fn query_member_count(
    broker: &BrokerAccess,
    operation: Operation,
    group_id: &str,
    callback: impl FnOnce(Result<usize, ErrorCode>) + Send + 'static,
) {
    count_members(broker, operation, group_id, ShareMembers(group_id.to_owned()), callback);
}

/// Like [`query_member_count`], but creates the share group if no group with this id exists.
pub(super) fn query_member_count_or_create(
    broker: &BrokerAccess,
    operation: Operation,
    group_id: &str,
    callback: impl FnOnce(Result<usize, ErrorCode>) + Send + 'static,
) {
    count_members(broker, operation, group_id, ShareCreate(group_id.to_owned()), callback);
}

fn count_members(
    broker: &BrokerAccess,
    operation: Operation,
    group_id: &str,
    request: impl CoordinatorRequest<Reply = Result<usize, ErrorCode>>,
    callback: impl FnOnce(Result<usize, ErrorCode>) + Send + 'static,
) {
    match broker
        .coordinator(operation, &OFFSETS, group_id)
        .and_then(|coordinator| coordinator.local_partition())
    {
        Err(code) => callback(Err(code)),
        Ok(partition) => partition.request_coordinator(request, callback),
    }
}
