//! Handlers for group requests. Each handler passes its request to the group's coordinator, which runs in the
//! cell of the group's partition of `__consumer_offsets`.
//!
//! The first FindCoordinator request creates that topic. A request that names several groups is split by
//! partition, and [`collect`] merges the replies.

mod assigned;
mod offsets;
mod patterns;
mod share;
mod share_offsets;
mod transactional;

pub(super) use assigned::{consumer_describe, consumer_heartbeat, streams_describe, streams_heartbeat};
pub(super) use offsets::{offset_commit, offset_delete, offset_fetch};
pub(super) use share::{describe as share_describe, heartbeat as share_heartbeat};
pub(super) use share_offsets::{
    alter as share_offsets_alter, delete as share_offsets_delete, describe as share_offsets_describe,
};
pub(super) use transactional::txn_offset_commit;

use super::{Call, Responder, authorization, transactions};
use crate::api::authorization::Access;
use crate::api::authorization::Operation::{self, ClusterAction, Delete, Describe, Read};
use crate::partition::Partition;
use crate::requests::gathering::collect;
use highwater_core::config::AssignedGroupConfig;
use highwater_core::coordinator::Question;
use highwater_core::coordinator::group::questions::{
    DeleteGroups, DescribeGroups, Heartbeat, JoinGroup, LeaveGroup, ListGroups, SyncGroup,
};
use highwater_core::coordinator::group::{GroupCoordinator, JoinContext};
use highwater_core::coordinator::internal_topics::{CoordinatorTopic, OFFSETS, TRANSACTIONS, key_type};
use highwater_core::ids::TopicPartition;
use highwater_core::security::Resource;
use highwater_core::sorted::SortedMap;
use highwater_protocol::messages::{
    Coordinator, DeletableGroupResult, DeleteGroupsRequest, DeleteGroupsResponse, DescribeGroupsRequest,
    DescribeGroupsResponse, DescribedGroup, FindCoordinatorRequest, FindCoordinatorResponse,
    HeartbeatRequest, JoinGroupRequest, LeaveGroupRequest, ListGroupsRequest, ListGroupsResponse,
    SyncGroupRequest,
};
use highwater_protocol::{ErrorCode, Message, Uuid};
use std::convert::identity;
use std::sync::Arc;

/// Handles FindCoordinator for groups and transactions. The first request creates the coordinator's internal
/// topic.
///
/// In Kafka, only brokers look up share coordinators, so that key type is supported only in requests from other
/// Highwater nodes.
pub(super) fn find_coordinator(call: Call<'_>, request: FindCoordinatorRequest) {
    let is_served = match request.key_type {
        key_type::SHARE => !call.responder.is_client() && call.broker.serves_share_groups(),
        key_type::TRANSACTION => call.broker.serves_transactions(),
        _ => true,
    };
    if request.key_type == key_type::TRANSACTION && !is_served {
        let subject = request.coordinator_keys.first().unwrap_or(&request.key);
        transactions::tell_refusal(call.broker, subject);
    }
    let (broker, listener) = (call.broker.clone(), call.conn.info.listener.clone());

    let topic = CoordinatorTopic::of_key_type(request.key_type).filter(|_| is_served);
    let keys = if call.responder.version() >= 4 {
        &request.coordinator_keys[..]
    } else {
        std::slice::from_ref(&request.key)
    };
    let missing = topic.filter(|topic| {
        !broker.has(topic) && keys.iter().any(|key| broker.coordinator(Describe, topic, key).is_ok())
    });
    let software = match &call.conn.state.software {
        None => Software::Unnamed,
        Some((name, version)) if super::librdkafka::is_librdkafka(name, version) => Software::Librdkafka,
        Some(_) => Software::Other,
    };
    let answer = move |responder: Responder| {
        let response = coordinators(&broker, &listener, request, responder.version(), software);
        responder.send(&response);
    };
    match missing {
        None => answer(call.responder),
        Some(topic) if call.responder.is_client() => call.create_then(vec![topic.name.to_owned()], answer),
        Some(topic) => {
            if let Some((call, cluster)) = call.unless_active().and_then(|call| call.cluster(ClusterAction)) {
                cluster.create_internal_topic(call.responder, topic, answer);
            }
        }
    }
}

fn coordinators(
    broker: &Access,
    listener: &str,
    request: FindCoordinatorRequest,
    version: i16,
    software: Software,
) -> FindCoordinatorResponse {
    let is_batched = version >= 4;
    let keys = if is_batched { request.coordinator_keys } else { vec![request.key] };
    let find = |key| coordinator(broker, listener, key, request.key_type, version, software);
    let mut found: Vec<Coordinator> = keys.into_iter().map(find).collect();
    if is_batched {
        return FindCoordinatorResponse { coordinators: found, ..Default::default() };
    }
    let Some(only) = found.pop() else { return FindCoordinatorResponse::default() };
    FindCoordinatorResponse {
        error_code: only.error_code,
        error_message: only.error_message,
        node_id: only.node_id,
        host: only.host,
        port: only.port,
        ..Default::default()
    }
}

/// The kind of client software. Clients differ in which response tells them that transactions are not
/// supported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Software {
    /// A client from before KIP-511, which sends no software name.
    Unnamed,
    Librdkafka,
    Other,
}

fn coordinator(
    broker: &Access,
    listener: &str,
    key: String,
    kind: i8,
    version: i16,
    software: Software,
) -> Coordinator {
    let refused = |key, error_code: ErrorCode, why: &str| Coordinator {
        key,
        node_id: -1,
        port: -1,
        error_code,
        error_message: Some(why.to_owned()),
        ..Default::default()
    };
    let is_unserved = kind == key_type::TRANSACTION && !broker.serves_transactions();
    let id = match kind {
        key_type::GROUP => {
            broker.coordinator(Describe, &OFFSETS, &key).map(authorization::Coordinator::broker)
        }
        key_type::TRANSACTION if !is_unserved => {
            broker.coordinator(Describe, &TRANSACTIONS, &key).map(authorization::Coordinator::broker)
        }
        // Direct old clients to this broker. They get the error when they request a producer id.
        key_type::TRANSACTION if software == Software::Unnamed && version <= 2 => Ok(Some(broker.id())),
        // FindCoordinator is the first request of every transactional producer, and the last one whose response
        // can carry an error message.
        key_type::TRANSACTION => {
            let code = transactions::coordinator_refusal(software == Software::Librdkafka);
            return refused(key, code, transactions::NOT_SERVED);
        }
        _ => {
            return refused(
                key,
                ErrorCode::InvalidRequest,
                "only groups and transactions have a coordinator here",
            );
        }
    };
    let id = match id {
        Ok(id) => id,
        Err(code) => {
            return refused(
                key,
                code,
                &authorization::lacks(
                    Describe,
                    if kind == key_type::GROUP { "this group" } else { "this transactional id" },
                ),
            );
        }
    };
    let endpoint = id.and_then(|id| Some((id, broker.endpoint(id, listener)?)));
    match endpoint {
        None if kind == key_type::TRANSACTION => {
            refused(key, ErrorCode::CoordinatorNotAvailable, "the transaction's coordinator is not known yet")
        }
        None => refused(key, ErrorCode::CoordinatorNotAvailable, "the group's coordinator is not known yet"),
        Some((id, endpoint)) => Coordinator {
            key,
            node_id: id.0,
            host: endpoint.host,
            port: i32::from(endpoint.port),
            error_code: ErrorCode::None,
            error_message: is_unserved.then(|| transactions::NOT_SERVED.to_owned()),
        },
    }
}

/// Like [`query_coordinator`], for requests that require a non-empty group id. Every broker rejects an empty id
/// with `InvalidGroupId`, since no coordinator owns it.
fn ask_named<Q>(
    coordinator: Result<authorization::Coordinator<'_>, ErrorCode>,
    question: Q,
    responder: Responder,
    finish: impl FnOnce(Q::Answer) -> Q::Answer + Send + 'static,
) where
    Q: Question<Coordinator = GroupCoordinator, Answer: Message + Clone>,
{
    match coordinator.is_ok_and(|coordinator| coordinator.key.is_empty()) {
        true => responder.send(&question.refused(ErrorCode::InvalidGroupId)),
        false => ask(coordinator, question, responder, finish),
    }
}

/// Passes `request` to one group's local coordinator, transforms the reply with `finish` and sends it to the
/// client. Responds with an error if `coordinator` is an error or is not on this broker.
fn ask<Q>(
    coordinator: Result<authorization::Coordinator<'_>, ErrorCode>,
    question: Q,
    responder: Responder,
    finish: impl FnOnce(Q::Answer) -> Q::Answer + Send + 'static,
) where
    Q: Question<Coordinator = GroupCoordinator, Answer: Message + Clone>,
{
    match coordinator.and_then(authorization::Coordinator::here) {
        Err(code) => responder.send(&question.refused(code)),
        Ok(partition) => partition.ask(question, move |answer| responder.send(&finish(answer))),
    }
}

/// Handles JoinGroup.
pub(super) fn join(call: Call<'_>, request: JoinGroupRequest) {
    let group_id = request.group_id.clone();
    let coordinator = call.coordinator(Read, &OFFSETS, &group_id);
    let context = JoinContext {
        api_version: call.responder.version(),
        client_id: call.caller.name().to_owned(),
        client_host: format!("/{}", call.conn.info.peer.ip()),
        member_uuid: Uuid(call.broker.uuid()),
        environment: coordinator.ok().map(|it| it.environment(AssignedGroupConfig::of_consumers)),
    };
    let limits = &call.broker.broker_config().group;
    let sessions = limits.session_timeout_ms_min..=limits.session_timeout_ms_max;
    if !group_id.is_empty() && !sessions.contains(&request.session_timeout_ms) {
        // Like Kafka, reject the request regardless of which broker coordinates the group and whether it is
        // loaded, because a retry would not help.
        return call.responder.send(&JoinGroup(context, request).refused(ErrorCode::InvalidSessionTimeout));
    }
    let asked = JoinGroup(context, request);
    ask_named(coordinator, asked, call.responder, identity);
}

/// Handles SyncGroup.
pub(super) fn sync(call: Call<'_>, request: SyncGroupRequest) {
    let group_id = request.group_id.clone();
    let asked = SyncGroup(call.responder.version(), request);
    ask_named(call.coordinator(Read, &OFFSETS, &group_id), asked, call.responder, identity);
}

/// Handles Heartbeat.
pub(super) fn heartbeat(call: Call<'_>, request: HeartbeatRequest) {
    let group_id = request.group_id.clone();
    let asked = Heartbeat(call.broker.metadata().image(), request);
    ask_named(call.coordinator(Read, &OFFSETS, &group_id), asked, call.responder, identity);
}

/// Handles LeaveGroup.
pub(super) fn leave(call: Call<'_>, request: LeaveGroupRequest) {
    let group_id = request.group_id.clone();
    let asked = LeaveGroup(call.responder.version(), request);
    ask_named(call.coordinator(Read, &OFFSETS, &group_id), asked, call.responder, identity);
}

/// The result of routing group ids: each local coordinator partition with its group ids, and each rejected
/// group id with its error code.
type ByPartition = (Vec<(Arc<Partition>, Vec<String>)>, Vec<(String, ErrorCode)>);

/// Authorizes `operation` on each group, and finds the local partition that hosts the group's coordinator.
fn by_partition(broker: &Access, operation: Operation, groups: Vec<String>) -> ByPartition {
    let mut found: SortedMap<TopicPartition, (Arc<Partition>, Vec<String>)> = SortedMap::new();
    let mut refused = Vec::new();
    for group in groups {
        match broker.coordinator(operation, &OFFSETS, &group).and_then(authorization::Coordinator::here) {
            Ok(partition) => {
                found.entry(partition.id()).or_insert_with(|| (partition, Vec::new())).1.push(group);
            }
            Err(code) => refused.push((group, code)),
        }
    }
    (found.into_values().collect(), refused)
}

/// Sorts per-group results into the order in which the request named the groups.
fn sort_as_asked<T>(answers: &mut [T], order: &[String], group_id: impl Fn(&T) -> &str) {
    let mut places = SortedMap::new();
    for (place, id) in order.iter().enumerate() {
        places.entry(id.as_str()).or_insert(place);
    }
    answers.sort_by_cached_key(|answer| places.get(group_id(answer)).copied());
}

/// Handles DescribeGroups.
pub(super) fn describe(call: Call<'_>, mut request: DescribeGroupsRequest) {
    let order = std::mem::take(&mut request.groups);
    let (asked, refused) = by_partition(call.broker, Describe, order.clone());
    let refused: Vec<_> = refused
        .into_iter()
        .map(|(group_id, error_code)| DescribedGroup { group_id, error_code, ..Default::default() })
        .collect();
    let (version, broker, responder) = (call.responder.version(), call.broker.clone(), call.responder);
    let gathering = collect(asked.len(), refused, move |mut groups: Vec<DescribedGroup>| {
        sort_as_asked(&mut groups, &order, |group| &group.group_id);
        for group in &mut groups {
            broker.narrow(&mut group.authorized_operations, Resource::group(&group.group_id));
        }
        assigned::hide_forbidden(&broker, groups, move |groups| {
            responder.send(&DescribeGroupsResponse { groups, ..Default::default() });
        });
    });
    for (partition, groups) in asked {
        let part = gathering.clone();
        let request = DescribeGroupsRequest { groups, ..request.clone() };
        let question = DescribeGroups(version, call.broker.metadata().image(), request);
        partition.ask(question, move |response| part.complete(response.groups));
    }
}

/// Handles DeleteGroups. Deletes the persisted state of share groups before the groups themselves, so that a
/// later group with the same name starts without offsets.
pub(super) fn delete(call: Call<'_>, request: DeleteGroupsRequest) {
    let (broker, responder) = (call.broker.clone(), call.responder);
    let asker = broker.clone();
    share_offsets::forget_groups(&broker, request.groups_names, move |groups, refused| {
        delete_groups(&asker, groups, refused, responder);
    });
}

fn delete_groups(
    broker: &Access,
    groups: Vec<String>,
    mut refused: Vec<(String, ErrorCode)>,
    responder: Responder,
) {
    let (asked, elsewhere) = by_partition(broker, Delete, groups);
    refused.extend(elsewhere);
    let refused: Vec<_> = refused
        .into_iter()
        .map(|(group_id, error_code)| DeletableGroupResult { group_id, error_code })
        .collect();
    let gathering = collect(asked.len(), refused, move |results| {
        responder.send(&DeleteGroupsResponse { results, ..Default::default() });
    });
    for (partition, groups) in asked {
        let part = gathering.clone();
        partition.ask(DeleteGroups(groups), move |response| part.complete(response.results));
    }
}

/// Handles ListGroups: lists the groups of all `__consumer_offsets` partitions that this broker leads. As in
/// Kafka, if one partition is still loading, the entire response gets a retriable error.
pub(super) fn list(call: Call<'_>, request: ListGroupsRequest) {
    let (partitions, broker) = (call.broker.coordinators(&OFFSETS), call.broker.widened(Describe));
    let responder = call.responder;
    let gathering = collect(partitions.len(), Vec::new(), move |parts: Vec<ListGroupsResponse>| {
        let mut response = ListGroupsResponse::default();
        for part in parts {
            if part.error_code != ErrorCode::None {
                response.error_code = part.error_code;
            }
            response.groups.extend(
                part.groups
                    .into_iter()
                    .filter(|group| broker.allows(Describe, Resource::group(&group.group_id))),
            );
        }
        responder.send(&response);
    });
    for partition in partitions {
        let part = gathering.clone();
        partition.ask(ListGroups(request.clone()), move |response| part.complete(vec![response]));
    }
}
