//! Handlers for ShareGroupHeartbeat and ShareGroupDescribe (KIP-932), and membership queries for the share
//! offset handlers.
//!
//! The group coordinator tracks a share group's members. The share coordinator, which `ShareStates` locates,
//! persists the group's delivery state.

use super::{ask, by_partition, sort_as_asked};
use crate::api::authorization::Operation::{self, Describe, Read};
use crate::api::authorization::{Access, lacks};
use crate::api::share::NOT_FINALIZED;
use crate::api::{Call, Responder};
use crate::requests::gathering::collect;
use highwater_core::coordinator::Question;
use highwater_core::coordinator::group::questions::{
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

/// Handles ShareGroupHeartbeat. The first member's heartbeat creates the internal topic `__share_group_state`.
pub(in crate::api) fn heartbeat(call: Call<'_>, request: ShareGroupHeartbeatRequest) {
    if !call.broker.serves_share_groups() {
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
        client_id: call.caller.name().to_owned(),
        client_host: format!("/{}", call.conn.info.peer.ip()),
        heartbeat_interval_ms: config.heartbeat_interval_ms,
        session_timeout: config.session_timeout,
        members_max: usize::try_from(limits.members_max).unwrap_or(usize::MAX),
        image: call.metadata().image(),
    };
    let broker = call.broker.clone();
    with_state_topic(call, move |responder| pass_on(&broker, context, request, responder));
}

/// Creates `__share_group_state` if it is missing, and calls `respond` once the topic exists or the wait times
/// out.
pub(super) fn with_state_topic(call: Call<'_>, answer: impl FnOnce(Responder) + Send + 'static) {
    match !call.broker.has(&SHARE_STATE) {
        true => call.create_then(vec![SHARE_STATE.name.to_owned()], answer),
        false => answer(call.responder),
    }
}

fn pass_on(
    broker: &Access,
    context: ShareContext,
    request: ShareGroupHeartbeatRequest,
    responder: Responder,
) {
    let group_id = request.group_id.clone();
    let asked = ShareHeartbeat(context, request);
    ask(broker.coordinator(Read, &OFFSETS, &group_id), asked, responder, identity);
}

/// Handles ShareGroupDescribe.
pub(in crate::api) fn describe(call: Call<'_>, request: ShareGroupDescribeRequest) {
    let order = request.group_ids.clone();
    let (asked, refused) = by_partition(call.broker, Describe, request.group_ids);
    let refused = refused.into_iter().map(|(group_id, error_code)| {
        ShareGroupDescribeResponseDescribedGroup { group_id, error_code, ..Default::default() }
    });
    let (broker, responder) = (call.broker.clone(), call.responder);
    let gathering = collect(
        asked.len(),
        refused.collect(),
        move |mut groups: Vec<ShareGroupDescribeResponseDescribedGroup>| {
            sort_as_asked(&mut groups, &order, |group| &group.group_id);
            groups.iter_mut().for_each(|group| hide(&broker, group));
            responder.send(&ShareGroupDescribeResponse { groups, ..Default::default() });
        },
    );
    let include_authorized_operations = request.include_authorized_operations;
    for (partition, group_ids) in asked {
        let part = gathering.clone();
        let request = ShareGroupDescribeRequest { group_ids, include_authorized_operations };
        partition.ask(ShareGroupDescribe(request), move |response| part.complete(response.groups));
    }
}

/// Restricts a share group's description to the client's permissions. If the group is assigned a topic that the
/// client may not describe, replaces the description with an error.
fn hide(broker: &Access, group: &mut ShareGroupDescribeResponseDescribedGroup) {
    broker.narrow(&mut group.authorized_operations, Resource::group(&group.group_id));
    let mut topics = group.members.iter().flat_map(|member| &member.assignment.topic_partitions);
    if let Err(error_code) =
        topics.try_for_each(|topic| broker.check(Describe, Resource::topic(&topic.topic_name)))
    {
        let error_message = Some(lacks(Describe, "a topic of this group"));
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
pub(super) fn members_of(
    broker: &Access,
    operation: Operation,
    group_id: &str,
    then: impl FnOnce(Result<usize, ErrorCode>) + Send + 'static,
) {
    count_members(broker, operation, group_id, ShareMembers(group_id.to_owned()), then);
}

/// Like [`query_member_count`], but creates the share group if no group with this id exists.
pub(super) fn members_of_new(
    broker: &Access,
    operation: Operation,
    group_id: &str,
    then: impl FnOnce(Result<usize, ErrorCode>) + Send + 'static,
) {
    count_members(broker, operation, group_id, ShareCreate(group_id.to_owned()), then);
}

fn count_members(
    broker: &Access,
    operation: Operation,
    group_id: &str,
    question: impl Question<Answer = Result<usize, ErrorCode>>,
    then: impl FnOnce(Result<usize, ErrorCode>) + Send + 'static,
) {
    match broker.coordinator(operation, &OFFSETS, group_id).and_then(|coordinator| coordinator.here()) {
        Err(code) => then(Err(code)),
        Ok(partition) => partition.ask(question, then),
    }
}
