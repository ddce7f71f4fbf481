//! Handlers for group requests. Each handler passes its request to the group's coordinator, which runs on the
//! leader of the group's partition of `__consumer_offsets`.
//!
//! The first FindCoordinator request creates that topic. A request that names several groups is split by
//! partition, and [`collect`] merges the replies.

mod assigned;
mod offsets;
mod patterns;
mod released_offsets;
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

use super::{RequestCall, Responder, authorization, transactions};
use crate::api::authorization::BrokerAccess;
use crate::api::authorization::Operation::{self, ClusterAction, Delete, Describe, Read};
use crate::partition::Partition;
use crate::requests::response_collector::collect;
use highwater_core::config::AssignedGroupConfig;
use highwater_core::coordinator::CoordinatorRequest;
use highwater_core::coordinator::group::requests::{
    DeleteGroups, DescribeGroups, Heartbeat, JoinGroup, LeaveGroup, ListGroups, SyncGroup,
};
use highwater_core::coordinator::group::{GroupCoordinator, JoinContext};
use highwater_core::coordinator::internal_topics::{CoordinatorTopic, OFFSETS, TRANSACTIONS, key_type};
use highwater_core::ids::TopicPartition;
use highwater_core::security::Resource;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_mirror::saved_offsets;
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
/// In Kafka, only brokers look up share coordinators. Here that key type never returns a coordinator; a node
/// sends it only to have `__share_group_state` created.
pub(super) fn find_coordinator(call: RequestCall<'_>, request: FindCoordinatorRequest) {
    let is_supported = match request.key_type {
        key_type::SHARE => !call.responder.is_client() && call.broker.can_serve_share_groups(),
        key_type::TRANSACTION => call.broker.can_serve_transactions(),
        _ => true,
    };
    if request.key_type == key_type::TRANSACTION && !is_supported {
        let subject = request.coordinator_keys.first().unwrap_or(&request.key);
        transactions::log_rejection(call.broker, subject);
    }
    let (broker, listener) = (call.broker.clone(), call.conn.info.listener.clone());

    let topic = CoordinatorTopic::for_key_type(request.key_type).filter(|_| is_supported);
    let keys = if call.responder.version() >= 4 {
        &request.coordinator_keys[..]
    } else {
        std::slice::from_ref(&request.key)
    };
    let missing = topic.filter(|topic| {
        !broker.has_coordinator_topic(topic)
            && keys.iter().any(|key| broker.coordinator(Describe, topic, key).is_ok())
    });
    let software = match &call.conn.state.software {
        None => ClientSoftware::Unnamed,
        Some((name, version)) if super::librdkafka::is_librdkafka(name, version) => {
            ClientSoftware::Librdkafka
        }
        Some(_) => ClientSoftware::Other,
    };
    let respond = move |responder: Responder| {
        let response = find_coordinator_response(&broker, &listener, request, responder.version(), software);
        responder.send(&response);
    };
    match missing {
        None => respond(call.responder),
        Some(topic) if call.responder.is_client() => {
            call.create_topics_then(vec![topic.name.to_owned()], respond);
        }
        Some(topic) => {
            if let Some((call, cluster)) =
                call.forward_unless_active_controller().and_then(|call| call.authorize_cluster(ClusterAction))
            {
                cluster.create_internal_topic(call.responder, topic, respond);
            }
        }
    }
}

fn find_coordinator_response(
    broker: &BrokerAccess,
    listener: &str,
    request: FindCoordinatorRequest,
    version: i16,
    software: ClientSoftware,
) -> FindCoordinatorResponse {
    let is_batched = version >= 4;
    let keys = if is_batched { request.coordinator_keys } else { vec![request.key] };
    let find = |key| locate_coordinator(broker, listener, key, request.key_type, version, software);
    let mut coordinators: Vec<Coordinator> = keys.into_iter().map(find).collect();
    if is_batched {
        return FindCoordinatorResponse { coordinators, ..Default::default() };
    }
    let Some(coordinator) = coordinators.pop() else { return FindCoordinatorResponse::default() };
    FindCoordinatorResponse {
        error_code: coordinator.error_code,
        error_message: coordinator.error_message,
        node_id: coordinator.node_id,
        host: coordinator.host,
        port: coordinator.port,
        ..Default::default()
    }
}

/// The kind of client software that sent a FindCoordinator request. When transactions are disabled, each kind
/// needs a different response to report that to its application.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ClientSoftware {
    /// A client from before KIP-511, which sends no software name.
    Unnamed,
    Librdkafka,
    Other,
}

fn locate_coordinator(
    broker: &BrokerAccess,
    listener: &str,
    key: String,
    kind: i8,
    version: i16,
    software: ClientSoftware,
) -> Coordinator {
    let error_entry = |key, error_code: ErrorCode, reason: &str| Coordinator {
        key,
        node_id: -1,
        port: -1,
        error_code,
        error_message: Some(reason.to_owned()),
        ..Default::default()
    };
    let is_unsupported = kind == key_type::TRANSACTION && !broker.can_serve_transactions();
    let id = match kind {
        key_type::GROUP => {
            broker.coordinator(Describe, &OFFSETS, &key).map(authorization::CoordinatorAccess::broker)
        }
        key_type::TRANSACTION if !is_unsupported => {
            broker.coordinator(Describe, &TRANSACTIONS, &key).map(authorization::CoordinatorAccess::broker)
        }
        // Direct old clients to this broker. They get the error when they request a producer id.
        key_type::TRANSACTION if software == ClientSoftware::Unnamed && version <= 2 => Ok(Some(broker.id())),
        // FindCoordinator is the first request of every transactional producer, and the last one whose response
        // can carry an error message.
        key_type::TRANSACTION => {
            let code = transactions::find_coordinator_disabled_error(software == ClientSoftware::Librdkafka);
            return error_entry(key, code, transactions::DISABLED_MESSAGE);
        }
        _ => {
            return error_entry(
                key,
                ErrorCode::InvalidRequest,
                "only groups and transactions have a coordinator here",
            );
        }
    };
    let id = match id {
        Ok(id) => id,
        Err(code) => {
            return error_entry(
                key,
                code,
                &authorization::missing_permission_message(
                    Describe,
                    if kind == key_type::GROUP { "this group" } else { "this transactional id" },
                ),
            );
        }
    };
    let endpoint = id.and_then(|id| Some((id, broker.endpoint(id, listener)?)));
    match endpoint {
        None if kind == key_type::TRANSACTION => error_entry(
            key,
            ErrorCode::CoordinatorNotAvailable,
            "the transaction's coordinator is not known yet",
        ),
        None => {
            error_entry(key, ErrorCode::CoordinatorNotAvailable, "the group's coordinator is not known yet")
        }
        Some((id, endpoint)) => Coordinator {
            key,
            node_id: id.0,
            host: endpoint.host,
            port: i32::from(endpoint.port),
            error_code: ErrorCode::None,
            error_message: is_unsupported.then(|| transactions::DISABLED_MESSAGE.to_owned()),
        },
    }
}

/// Passes `request` to a group's local coordinator like [`query_coordinator`], for requests that require a
/// non-empty group id. Every broker rejects an empty id with `InvalidGroupId`, since no coordinator owns it.
fn query_named_group<Q>(
    coordinator: Result<authorization::CoordinatorAccess<'_>, ErrorCode>,
    request: Q,
    responder: Responder,
    finish: impl FnOnce(Q::Reply) -> Q::Reply + Send + 'static,
) where
    Q: CoordinatorRequest<Coordinator = GroupCoordinator, Reply: Message + Clone>,
{
    match coordinator.is_ok_and(|coordinator| coordinator.key.is_empty()) {
        true => responder.send(&request.into_error_reply(ErrorCode::InvalidGroupId)),
        false => query_coordinator(coordinator, request, responder, finish),
    }
}

/// Passes `request` to one group's local coordinator, transforms the reply with `finish` and sends it to the
/// client. Responds with an error if `coordinator` is an error or is not on this broker.
fn query_coordinator<Q>(
    coordinator: Result<authorization::CoordinatorAccess<'_>, ErrorCode>,
    request: Q,
    responder: Responder,
    finish: impl FnOnce(Q::Reply) -> Q::Reply + Send + 'static,
) where
    Q: CoordinatorRequest<Coordinator = GroupCoordinator, Reply: Message + Clone>,
{
    match coordinator.and_then(authorization::CoordinatorAccess::local_partition) {
        Err(code) => responder.send(&request.into_error_reply(code)),
        Ok(partition) => partition.request_coordinator(request, move |reply| responder.send(&finish(reply))),
    }
}

/// Handles JoinGroup: passes the request to the group's coordinator, which responds when the member has joined
/// the next generation. A session timeout outside the broker's limits is rejected immediately.
pub(super) fn join(call: RequestCall<'_>, request: JoinGroupRequest) {
    let group_id = request.group_id.clone();
    let coordinator = call.coordinator(Read, &OFFSETS, &group_id);
    let context = JoinContext {
        api_version: call.responder.version(),
        client_id: call.caller.client_id_or_empty().to_owned(),
        client_host: format!("/{}", call.conn.info.peer.ip()),
        member_uuid: Uuid(call.broker.uuid()),
        environment: coordinator
            .ok()
            .map(|access| access.environment(AssignedGroupConfig::for_consumer_group)),
    };
    let limits = &call.broker.broker_config().group;
    let session_timeouts = limits.session_timeout_ms_min..=limits.session_timeout_ms_max;
    if !group_id.is_empty() && !session_timeouts.contains(&request.session_timeout_ms) {
        // Like Kafka, reject the request regardless of which broker coordinates the group and whether it is
        // loaded, because a retry would not help.
        return call
            .responder
            .send(&JoinGroup(context, request).into_error_reply(ErrorCode::InvalidSessionTimeout));
    }
    let coordinator_request = JoinGroup(context, request);
    query_named_group(coordinator, coordinator_request, call.responder, identity);
}

/// Handles SyncGroup: passes the request to the group's coordinator, which responds with the member's
/// assignment.
pub(super) fn sync(call: RequestCall<'_>, request: SyncGroupRequest) {
    let group_id = request.group_id.clone();
    let coordinator_request = SyncGroup(call.responder.version(), request);
    query_named_group(
        call.coordinator(Read, &OFFSETS, &group_id),
        coordinator_request,
        call.responder,
        identity,
    );
}

/// Handles Heartbeat: passes the request to the group's coordinator, which renews the member's session and
/// reports whether the group is rebalancing.
pub(super) fn heartbeat(call: RequestCall<'_>, request: HeartbeatRequest) {
    let group_id = request.group_id.clone();
    let coordinator_request = Heartbeat(call.broker.metadata().image(), request);
    query_named_group(
        call.coordinator(Read, &OFFSETS, &group_id),
        coordinator_request,
        call.responder,
        identity,
    );
}

/// Handles LeaveGroup: passes the request to the group's coordinator, which removes the named members from the
/// group.
pub(super) fn leave(call: RequestCall<'_>, request: LeaveGroupRequest) {
    let group_id = request.group_id.clone();
    let coordinator_request = LeaveGroup(call.responder.version(), request);
    query_named_group(
        call.coordinator(Read, &OFFSETS, &group_id),
        coordinator_request,
        call.responder,
        identity,
    );
}

/// The result of routing group ids: each local coordinator partition with its group ids, and each rejected
/// group id with its error code.
type GroupsByPartition = (Vec<(Arc<Partition>, Vec<String>)>, Vec<(String, ErrorCode)>);

/// Authorizes `operation` on each group, and finds the local partition that hosts the group's coordinator.
/// Returns the group ids per partition, and separately the groups that are unauthorized or have no local
/// partition, each with its error.
fn route_by_partition(broker: &BrokerAccess, operation: Operation, groups: Vec<String>) -> GroupsByPartition {
    let mut groups_by_partition: SortedMap<TopicPartition, (Arc<Partition>, Vec<String>)> = SortedMap::new();
    let mut rejected = Vec::new();
    for group in groups {
        match broker
            .coordinator(operation, &OFFSETS, &group)
            .and_then(authorization::CoordinatorAccess::local_partition)
        {
            Ok(partition) => {
                groups_by_partition
                    .entry(partition.id())
                    .or_insert_with(|| (partition, Vec::new()))
                    .1
                    .push(group);
            }
            Err(code) => rejected.push((group, code)),
        }
    }
    (groups_by_partition.into_values().collect(), rejected)
}

/// Sorts per-group results into the order in which the request named the groups.
fn sort_in_request_order<T>(results: &mut [T], order: &[String], group_id: impl Fn(&T) -> &str) {
    let mut indexes = SortedMap::new();
    for (index, id) in order.iter().enumerate() {
        indexes.entry(id.as_str()).or_insert(index);
    }
    results.sort_by_cached_key(|result| indexes.get(group_id(result)).copied());
}

/// Handles DescribeGroups: queries each group's local coordinator and responds with the descriptions in request
/// order. A consumer or streams group that uses a topic which the client may not describe is reported as an
/// error.
pub(super) fn describe(call: RequestCall<'_>, mut request: DescribeGroupsRequest) {
    let order = std::mem::take(&mut request.groups);
    let (routed, rejected) = route_by_partition(call.broker, Describe, order.clone());
    let rejected: Vec<_> = rejected
        .into_iter()
        .map(|(group_id, error_code)| DescribedGroup { group_id, error_code, ..Default::default() })
        .collect();
    let (version, broker, responder) = (call.responder.version(), call.broker.clone(), call.responder);
    let collector = collect(routed.len(), rejected, move |mut groups: Vec<DescribedGroup>| {
        sort_in_request_order(&mut groups, &order, |group| &group.group_id);
        for group in &mut groups {
            broker.restrict_authorized_operations(
                &mut group.authorized_operations,
                Resource::group(&group.group_id),
            );
        }
        assigned::hide_unauthorized_groups(&broker, groups, move |groups| {
            responder.send(&DescribeGroupsResponse { groups, ..Default::default() });
        });
    });
    for (partition, groups) in routed {
        let part = collector.clone();
        let request = DescribeGroupsRequest { groups, ..request.clone() };
        let coordinator_request = DescribeGroups(version, call.broker.metadata().image(), request);
        partition.request_coordinator(coordinator_request, move |response| part.complete(response.groups));
    }
}

/// Handles DeleteGroups. Deletes the persisted state of share groups before the groups themselves, so that a
/// later group with the same name starts without offsets.
pub(super) fn delete(call: RequestCall<'_>, request: DeleteGroupsRequest) {
    let (broker, responder) = (call.broker.clone(), call.responder);
    let access = broker.clone();
    share_offsets::delete_state_of_empty_groups(&broker, request.groups_names, move |groups, rejected| {
        delete_groups(&access, groups, rejected, responder);
    });
}

fn delete_groups(
    broker: &BrokerAccess,
    groups: Vec<String>,
    mut rejected: Vec<(String, ErrorCode)>,
    responder: Responder,
) {
    let saved = saved_offsets::filter_saved(&broker.metadata().image(), &groups);
    let access = broker.clone();
    let (routed, unrouted) = route_by_partition(broker, Delete, groups);
    rejected.extend(unrouted);
    let rejected: Vec<_> = rejected
        .into_iter()
        .map(|(group_id, error_code)| DeletableGroupResult { group_id, error_code })
        .collect();
    let collector = collect(routed.len(), rejected, move |results| {
        if saved.is_empty() {
            return responder.send(&DeleteGroupsResponse { results, ..Default::default() });
        }
        access.clone().spawn(async move {
            let results = discard_saved_offsets(&access, &saved, results).await;
            responder.send(&DeleteGroupsResponse { results, ..Default::default() });
        });
    });
    for (partition, groups) in routed {
        let part = collector.clone();
        let on_reply = move |response: DeleteGroupsResponse| part.complete(response.results);
        partition.request_coordinator(DeleteGroups(groups), on_reply);
    }
}

/// Completes the deletion of the `saved` groups, whose offsets a mirror would otherwise restore. Such a group counts
/// as existing even if its coordinator has dropped it, so a client can retry after a failure.
async fn discard_saved_offsets(
    broker: &BrokerAccess,
    saved: &SortedSet<String>,
    mut results: Vec<DeletableGroupResult>,
) -> Vec<DeletableGroupResult> {
    let deleted = Vec::from_iter(results.iter_mut().filter(|result| {
        matches!(result.error_code, ErrorCode::None | ErrorCode::GroupIdNotFound)
            && saved.contains(&result.group_id)
    }));
    let groups = Vec::from_iter(deleted.iter().map(|result| result.group_id.clone()));
    let is_discarded = groups.is_empty() || broker.discard_mirrored_offsets(groups).await;
    for result in deleted {
        result.error_code = if is_discarded { ErrorCode::None } else { ErrorCode::CoordinatorNotAvailable };
    }
    results
}

/// Handles ListGroups: lists the groups of all `__consumer_offsets` partitions that this broker leads. As in
/// Kafka, if one partition is still loading, the entire response gets a retriable error.
pub(super) fn list(call: RequestCall<'_>, request: ListGroupsRequest) {
    let (partitions, broker) =
        (call.broker.coordinator_partitions(&OFFSETS), call.broker.with_cluster_override(Describe));
    let responder = call.responder;
    let collector = collect(partitions.len(), Vec::new(), move |parts: Vec<ListGroupsResponse>| {
        let mut response = ListGroupsResponse::default();
        for part in parts {
            if part.error_code != ErrorCode::None {
                response.error_code = part.error_code;
            }
            response.groups.extend(
                part.groups
                    .into_iter()
                    .filter(|group| broker.is_allowed(Describe, Resource::group(&group.group_id))),
            );
        }
        responder.send(&response);
    });
    for partition in partitions {
        let part = collector.clone();
        partition
            .request_coordinator(ListGroups(request.clone()), move |response| part.complete(vec![response]));
    }
}
