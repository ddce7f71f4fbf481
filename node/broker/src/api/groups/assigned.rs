//! Handlers for groups whose assignment the broker computes: consumer groups (KIP-848) and streams groups
//! (KIP-1071).

use super::patterns::{PatternMatchJob, PatternMatchState};
use super::{route_by_partition, sort_in_request_order};
use crate::api::authorization::Operation::{Describe, Read};
use crate::api::authorization::{BrokerAccess, CoordinatorAccess, missing_permission_message};
use crate::api::{RequestCall, Responder};
use crate::requests::response_collector::collect;
use crate::start::features::{GROUP_VERSION, STREAMS_VERSION};
use highwater_core::config::{AssignedGroupConfig, ConfigLayers, ConfigMap};
use highwater_core::coordinator::CoordinatorRequest;
use highwater_core::coordinator::group::assigned::{ConsumerHeartbeatReply, HeartbeatContext};
use highwater_core::coordinator::group::requests::{
    ConsumerDescribe, ConsumerHeartbeat, GroupDescriptions, StreamsDescribe, StreamsHeartbeat,
};
use highwater_core::coordinator::internal_topics::OFFSETS;
use highwater_core::security::Resource;
use highwater_core::sorted::SortedSet;
use highwater_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse,
    ConsumerGroupDescribeResponseDescribedGroup as ConsumerGroup, ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse, ConsumerProtocolAssignment, DescribedGroup, DescribedStreamsGroup,
    StreamsGroupDescribeRequest, StreamsGroupDescribeResponse, StreamsGroupHeartbeatRequest,
    StreamsGroupHeartbeatResponse, StreamsTopology,
};
use highwater_protocol::{ErrorCode, Message, Uuid};

/// The value of `topology_description_status` which means that the cluster stores no description of the
/// topology.
const NOT_STORED: i8 = 1;

type ApiError = (ErrorCode, Option<String>);

fn authorize_topics<'a>(
    broker: &BrokerAccess,
    mut topics: impl Iterator<Item = &'a String>,
) -> Result<(), ApiError> {
    let checked = topics.try_for_each(|topic| broker.check(Describe, Resource::topic(topic)));
    checked.map_err(|code| (code, Some(missing_permission_message(Describe, "a topic of this group"))))
}

/// Replaces with an error each group in a DescribeGroups response that uses a topic which the client may not
/// describe, and passes the groups to `callback`.
///
/// Highwater's DescribeGroups also covers consumer and streams groups, so it must apply the same rule as their
/// own describe requests.
pub(super) fn hide_unauthorized_groups(
    broker: &BrokerAccess,
    mut groups: Vec<DescribedGroup>,
    callback: impl FnOnce(Vec<DescribedGroup>) + Send + 'static,
) {
    if !broker.is_restricted() {
        return callback(groups);
    }
    for group in groups.iter_mut().filter(|group| !group.group_type.is_empty()) {
        if let Err(error) = authorize_assigned_topics(broker, group) {
            replace_with_error(group, error);
        }
    }
    // A streams group that is not ready has no assignment, but the reason in `obstacle` names topics of its
    // topology.
    let not_ready = SortedSet::from_iter(
        groups
            .iter()
            .filter(|streams_group| !streams_group.obstacle.is_empty())
            .map(|streams_group| streams_group.group_id.clone()),
    );
    if not_ready.is_empty() {
        return callback(groups);
    }
    let access = broker.clone();
    describe_groups(broker, not_ready.into_iter().collect(), StreamsDescribe, move |described| {
        for (group_id, description) in described {
            let authorization = description
                .map_err(|code| (code, None))
                .and_then(|streams_group| authorize_topology_topics(&access, &streams_group));
            let Err(error) = authorization else { continue };
            for group in groups.iter_mut().filter(|group| group.group_id == group_id) {
                replace_with_error(group, error.clone());
            }
        }
        callback(groups);
    });
}

fn replace_with_error(group: &mut DescribedGroup, (error_code, error_message): ApiError) {
    let group_id = std::mem::take(&mut group.group_id);
    *group = DescribedGroup { error_code, error_message, group_id, ..Default::default() };
}

fn authorize_assigned_topics(broker: &BrokerAccess, group: &DescribedGroup) -> Result<(), ApiError> {
    let encoded =
        group.members.iter().flat_map(|member| [&member.member_assignment, &member.target_assignment]);
    let assignments =
        encoded.filter_map(|bytes| ConsumerProtocolAssignment::from_versioned_bytes(bytes).ok());
    let assigned = Vec::from_iter(assignments.flat_map(|(assignment, _)| assignment.assigned_partitions));
    authorize_topics(broker, assigned.iter().map(|topic| &topic.topic))
}

fn authorize_topology_topics(broker: &BrokerAccess, group: &DescribedStreamsGroup) -> Result<(), ApiError> {
    for subtopology in group.topology.iter().flat_map(|topology| topology.subtopologies.iter().flatten()) {
        let internal = subtopology
            .repartition_source_topics
            .iter()
            .chain(&subtopology.state_changelog_topics)
            .map(|topic| &topic.name);
        authorize_topics(
            broker,
            subtopology.source_topics.iter().chain(&subtopology.repartition_sink_topics).chain(internal),
        )?;
    }
    Ok(())
}

/// Builds the coordinator's context for a heartbeat. Fails if `feature` is disabled, or if the client may not
/// read the group or describe one of `topics`.
fn heartbeat_context<'a>(
    call: &RequestCall<'_>,
    feature: &str,
    group_id: &str,
    topics: impl Iterator<Item = &'a String>,
    config: fn(&ConfigLayers<'_>, &ConfigMap) -> AssignedGroupConfig,
) -> Result<HeartbeatContext, ApiError> {
    if !call.broker.can_serve_feature(feature) {
        let reason = format!(
            "This cluster has {feature}=0. Run `highwater cluster features upgrade`, or set group.protocol=classic."
        );
        return Err((ErrorCode::UnsupportedVersion, Some(reason)));
    }
    let coordinator = call
        .coordinator(Read, &OFFSETS, group_id)
        .map_err(|code| (code, Some(missing_permission_message(Read, "this group"))))?;
    authorize_topics(call.broker, topics)?;
    Ok(HeartbeatContext {
        client_id: call.caller.client_id_or_empty().to_owned(),
        client_host: format!("/{}", call.conn.info.peer.ip()),
        environment: coordinator.environment(config),
        ..HeartbeatContext::default()
    })
}

fn query_coordinator<Q: CoordinatorRequest>(
    broker: &BrokerAccess,
    group_id: &str,
    coordinator_request: Q,
    callback: impl FnOnce(Q::Reply) + Send + 'static,
) {
    match broker.coordinator(Read, &OFFSETS, group_id).and_then(CoordinatorAccess::local_partition) {
        Ok(partition) => partition.request_coordinator(coordinator_request, callback),
        Err(code) => callback(coordinator_request.into_error_reply(code)),
    }
}

/// Handles ConsumerGroupHeartbeat (KIP-848): authorizes the group and the subscribed topics, and passes the
/// heartbeat to the group's coordinator, which responds with the member's epoch and assignment.
pub(in crate::api) fn consumer_heartbeat(call: RequestCall<'_>, request: ConsumerGroupHeartbeatRequest) {
    let topics = request.subscribed_topic_names.iter().flatten();
    match heartbeat_context(
        &call,
        GROUP_VERSION,
        &request.group_id,
        topics,
        AssignedGroupConfig::for_consumer_group,
    ) {
        Ok(context) => {
            let member_uuid = (call.responder.version() == 0).then(|| Uuid(call.broker.uuid()));
            submit_consumer_heartbeat(
                call.broker,
                HeartbeatContext { member_uuid, ..context },
                request,
                call.responder,
            );
        }
        Err(error) => reject_consumer_heartbeat(call.responder, error),
    }
}

pub(super) fn reject_consumer_heartbeat(responder: Responder, (error_code, error_message): ApiError) {
    responder.send(&ConsumerGroupHeartbeatResponse { error_code, error_message, ..Default::default() });
}

/// Passes a ConsumerGroupHeartbeat request to the group's coordinator and sends its response. If the
/// coordinator first needs the topics that match the subscription pattern, a worker finds them and submits the
/// heartbeat again.
pub(super) fn submit_consumer_heartbeat(
    broker: &BrokerAccess,
    context: HeartbeatContext,
    request: ConsumerGroupHeartbeatRequest,
    responder: Responder,
) {
    let (coordinator_request, access) = (ConsumerHeartbeat(context.clone(), request.clone()), broker.clone());
    query_coordinator(broker, &request.group_id.clone(), coordinator_request, move |reply| match reply {
        ConsumerHeartbeatReply::Response(response) => responder.send(&response),
        ConsumerHeartbeatReply::MatchPattern(pattern) => {
            let (broker, state) = (access.clone(), PatternMatchState::Uncompiled(pattern));
            access.pattern_workers().submit(PatternMatchJob { broker, context, request, responder, state });
        }
    });
}

/// Handles StreamsGroupHeartbeat (KIP-1071): authorizes the group and the topology's topics, and passes the
/// heartbeat to the group's coordinator. Creates the internal topics that the coordinator reports as missing in
/// the background.
pub(in crate::api) fn streams_heartbeat(call: RequestCall<'_>, request: StreamsGroupHeartbeatRequest) {
    let topics = request.topology.iter().flat_map(StreamsTopology::topics);
    match heartbeat_context(
        &call,
        STREAMS_VERSION,
        &request.group_id,
        topics,
        AssignedGroupConfig::for_streams_group,
    ) {
        Ok(context) => {
            let (create, group_id, responder) =
                (call.topic_creator(), request.group_id.clone(), call.responder);
            query_coordinator(
                call.broker,
                &group_id,
                StreamsHeartbeat(context, Box::new(request)),
                move |reply| {
                    create(reply.missing_topics);
                    responder.send(&reply.response);
                },
            );
        }
        Err((error_code, error_message)) => {
            call.responder.send(&StreamsGroupHeartbeatResponse {
                error_code,
                error_message,
                ..Default::default()
            });
        }
    }
}

/// Sends the request that `make_request` builds to the local coordinators of the group ids in `order`, and
/// passes each group's description or error to `callback`, in the same order.
fn describe_groups<Q, G: Send + 'static>(
    broker: &BrokerAccess,
    order: Vec<String>,
    make_request: impl Fn(Vec<String>) -> Q,
    callback: impl FnOnce(GroupDescriptions<G>) + Send + 'static,
) where
    Q: CoordinatorRequest<Reply = GroupDescriptions<G>>,
{
    let (routed, rejected) = route_by_partition(broker, Describe, order.clone());
    let rejected = rejected.into_iter().map(|(id, code)| (id, Err(code))).collect();
    let collector = collect(routed.len(), rejected, move |mut groups: Q::Reply| {
        sort_in_request_order(&mut groups, &order, |(id, _)| id);
        callback(groups);
    });
    for (partition, group_ids) in routed {
        let part = collector.clone();
        partition.request_coordinator(make_request(group_ids), move |groups| part.complete(groups));
    }
}

fn describe_error(code: ErrorCode, kind: &str, group_id: &str) -> ApiError {
    (code, (code == ErrorCode::GroupIdNotFound).then(|| format!("There is no {kind} group {group_id}.")))
}

fn authorized_operations_for(broker: &BrokerAccess, group_id: &str, all: i32, are_requested: bool) -> i32 {
    let mut operations = if are_requested { all } else { i32::MIN };
    broker.restrict_authorized_operations(&mut operations, Resource::group(group_id));
    operations
}

/// Handles ConsumerGroupDescribe: responds with the members and assignments of each group. A group that is
/// assigned a topic which the client may not describe is reported as an error.
pub(in crate::api) fn consumer_describe(call: RequestCall<'_>, request: ConsumerGroupDescribeRequest) {
    let (broker, responder) = (call.broker.clone(), call.responder);
    let authorize = move |group: ConsumerGroup| {
        let assignments =
            group.members.iter().flat_map(|member| [&member.assignment, &member.target_assignment]);
        authorize_topics(
            &broker,
            assignments.flat_map(|assignment| &assignment.topic_partitions).map(|topic| &topic.topic_name),
        )?;
        let authorized_operations = authorized_operations_for(
            &broker,
            &group.group_id,
            group.authorized_operations,
            request.include_authorized_operations,
        );
        Ok(ConsumerGroup { authorized_operations, ..group })
    };
    let make_request = |group_ids| ConsumerDescribe(call.broker.metadata().image(), group_ids);
    describe_groups(call.broker, request.group_ids, make_request, move |groups| {
        let groups = groups.into_iter().map(|(group_id, group)| {
            let group =
                group.map_err(|code| describe_error(code, "consumer", &group_id)).and_then(&authorize);
            group.unwrap_or_else(|(error_code, error_message)| ConsumerGroup {
                group_id,
                error_code,
                error_message,
                ..Default::default()
            })
        });
        responder.send(&ConsumerGroupDescribeResponse { groups: groups.collect(), ..Default::default() });
    });
}

/// Handles StreamsGroupDescribe: responds with the members and topology of each group. A group whose topology
/// uses a topic which the client may not describe is reported as an error.
pub(in crate::api) fn streams_describe(call: RequestCall<'_>, request: StreamsGroupDescribeRequest) {
    let (broker, responder) = (call.broker.clone(), call.responder);
    let authorize = move |group: DescribedStreamsGroup| {
        authorize_topology_topics(&broker, &group)?;
        let authorized_operations = authorized_operations_for(
            &broker,
            &group.group_id,
            group.authorized_operations,
            request.include_authorized_operations,
        );
        let topology_description_status = if request.include_topology_description { NOT_STORED } else { 0 };
        Ok(DescribedStreamsGroup { authorized_operations, topology_description_status, ..group })
    };
    describe_groups(call.broker, request.group_ids, StreamsDescribe, move |groups| {
        let groups = groups.into_iter().map(|(group_id, group)| {
            let group = group.map_err(|code| describe_error(code, "streams", &group_id)).and_then(&authorize);
            group.unwrap_or_else(|(error_code, error_message)| DescribedStreamsGroup {
                group_id,
                error_code,
                error_message,
                ..Default::default()
            })
        });
        responder.send(&StreamsGroupDescribeResponse { groups: groups.collect(), ..Default::default() });
    });
}
