//! Handlers for groups whose assignment the broker computes: consumer groups (KIP-848) and streams groups
//! (KIP-1071).

use super::patterns::{Stage, Subscription};
use super::{by_partition, sort_as_asked};
use crate::api::authorization::Operation::{Describe, Read};
use crate::api::authorization::{Access, Coordinator, lacks};
use crate::api::{Call, Responder};
use crate::requests::gathering::collect;
use crate::start::features::{GROUP_VERSION, STREAMS_VERSION};
use highwater_core::config::{AssignedGroupConfig, ConfigMap, Layers};
use highwater_core::coordinator::Question;
use highwater_core::coordinator::group::assigned::{ConsumerAnswer, HeartbeatContext};
use highwater_core::coordinator::group::questions::{
    ConsumerDescribe, ConsumerHeartbeat, Described, StreamsDescribe, StreamsHeartbeat,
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

fn may_describe<'a>(broker: &Access, mut topics: impl Iterator<Item = &'a String>) -> Result<(), ApiError> {
    let checked = topics.try_for_each(|topic| broker.check(Describe, Resource::topic(topic)));
    checked.map_err(|code| (code, Some(lacks(Describe, "a topic of this group"))))
}

/// Replaces with an error each group in a DescribeGroups response that uses a topic which the client may not
/// describe, and passes the groups to `callback`.
///
/// Highwater's DescribeGroups also covers consumer and streams groups, so it must apply the same rule as their
/// own describe requests.
pub(super) fn hide_forbidden(
    broker: &Access,
    mut groups: Vec<DescribedGroup>,
    then: impl FnOnce(Vec<DescribedGroup>) + Send + 'static,
) {
    if !broker.is_restricted() {
        return then(groups);
    }
    for group in groups.iter_mut().filter(|group| !group.group_type.is_empty()) {
        if let Err(error) = may_describe_assigned(broker, group) {
            refuse(group, error);
        }
    }
    // A streams group that is not ready has no assignment, but the reason in `obstacle` names topics of its
    // topology.
    let held_up = SortedSet::from_iter(
        groups.iter().filter(|it| !it.obstacle.is_empty()).map(|it| it.group_id.clone()),
    );
    if held_up.is_empty() {
        return then(groups);
    }
    let asker = broker.clone();
    gather(broker, held_up.into_iter().collect(), StreamsDescribe, move |described| {
        for (group_id, found) in described {
            let verdict =
                found.map_err(|code| (code, None)).and_then(|it| may_describe_topology(&asker, &it));
            let Err(error) = verdict else { continue };
            for group in groups.iter_mut().filter(|group| group.group_id == group_id) {
                refuse(group, error.clone());
            }
        }
        then(groups);
    });
}

fn refuse(group: &mut DescribedGroup, (error_code, error_message): ApiError) {
    let group_id = std::mem::take(&mut group.group_id);
    *group = DescribedGroup { error_code, error_message, group_id, ..Default::default() };
}

fn may_describe_assigned(broker: &Access, group: &DescribedGroup) -> Result<(), ApiError> {
    let encoded =
        group.members.iter().flat_map(|member| [&member.member_assignment, &member.target_assignment]);
    let assignments =
        encoded.filter_map(|bytes| ConsumerProtocolAssignment::from_versioned_bytes(bytes).ok());
    let assigned = Vec::from_iter(assignments.flat_map(|(assignment, _)| assignment.assigned_partitions));
    may_describe(broker, assigned.iter().map(|it| &it.topic))
}

fn may_describe_topology(broker: &Access, group: &DescribedStreamsGroup) -> Result<(), ApiError> {
    for of in group.topology.iter().flat_map(|topology| topology.subtopologies.iter().flatten()) {
        let internal =
            of.repartition_source_topics.iter().chain(&of.state_changelog_topics).map(|topic| &topic.name);
        may_describe(broker, of.source_topics.iter().chain(&of.repartition_sink_topics).chain(internal))?;
    }
    Ok(())
}

/// Builds the coordinator's context for a heartbeat. Fails if `feature` is disabled, or if the client may not
/// read the group or describe one of `topics`.
fn context<'a>(
    call: &Call<'_>,
    feature: &str,
    group_id: &str,
    topics: impl Iterator<Item = &'a String>,
    config: fn(&Layers<'_>, &ConfigMap) -> AssignedGroupConfig,
) -> Result<HeartbeatContext, ApiError> {
    if !call.broker.serves(feature) {
        let why = format!(
            "This cluster has {feature}=0. Run `highwater cluster features upgrade`, or set group.protocol=classic."
        );
        return Err((ErrorCode::UnsupportedVersion, Some(why)));
    }
    let coordinator =
        call.coordinator(Read, &OFFSETS, group_id).map_err(|code| (code, Some(lacks(Read, "this group"))))?;
    may_describe(call.broker, topics)?;
    Ok(HeartbeatContext {
        client_id: call.caller.name().to_owned(),
        client_host: format!("/{}", call.conn.info.peer.ip()),
        environment: coordinator.environment(config),
        ..HeartbeatContext::default()
    })
}

fn ask<Q: Question>(
    broker: &Access,
    group_id: &str,
    question: Q,
    then: impl FnOnce(Q::Answer) + Send + 'static,
) {
    match broker.coordinator(Read, &OFFSETS, group_id).and_then(Coordinator::here) {
        Ok(partition) => partition.ask(question, then),
        Err(code) => then(question.refused(code)),
    }
}

/// Handles ConsumerGroupHeartbeat.
pub(in crate::api) fn consumer_heartbeat(call: Call<'_>, request: ConsumerGroupHeartbeatRequest) {
    let topics = request.subscribed_topic_names.iter().flatten();
    match context(&call, GROUP_VERSION, &request.group_id, topics, AssignedGroupConfig::of_consumers) {
        Ok(context) => {
            let member_uuid = (call.responder.version() == 0).then(|| Uuid(call.broker.uuid()));
            pass_on(call.broker, HeartbeatContext { member_uuid, ..context }, request, call.responder);
        }
        Err(refusal) => refuse_consumer(call.responder, refusal),
    }
}

pub(super) fn refuse_consumer(responder: Responder, (error_code, error_message): ApiError) {
    responder.send(&ConsumerGroupHeartbeatResponse { error_code, error_message, ..Default::default() });
}

/// Passes a consumer heartbeat to its coordinator. If the coordinator needs the topics that match a pattern, a
/// worker finds them and submits the heartbeat again.
pub(super) fn pass_on(
    broker: &Access,
    context: HeartbeatContext,
    request: ConsumerGroupHeartbeatRequest,
    responder: Responder,
) {
    let (question, asker) = (ConsumerHeartbeat(context.clone(), request.clone()), broker.clone());
    ask(broker, &request.group_id.clone(), question, move |answer| match answer {
        ConsumerAnswer::Response(response) => responder.send(&response),
        ConsumerAnswer::Match(pattern) => {
            let (broker, stage) = (asker.clone(), Stage::Text(pattern));
            asker.patterns().submit(Subscription { broker, context, request, responder, stage });
        }
    });
}

/// Handles StreamsGroupHeartbeat.
pub(in crate::api) fn streams_heartbeat(call: Call<'_>, request: StreamsGroupHeartbeatRequest) {
    let topics = request.topology.iter().flat_map(StreamsTopology::topics);
    match context(&call, STREAMS_VERSION, &request.group_id, topics, AssignedGroupConfig::of_streams) {
        Ok(context) => {
            let (create, group_id, responder) = (call.creator(), request.group_id.clone(), call.responder);
            ask(call.broker, &group_id, StreamsHeartbeat(context, Box::new(request)), move |answer| {
                create(answer.missing);
                responder.send(&answer.response);
            });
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

/// Queries the coordinators of the groups in `order`, and passes their descriptions to `callback` in that
/// order.
fn gather<Q, G: Send + 'static>(
    broker: &Access,
    order: Vec<String>,
    question: impl Fn(Vec<String>) -> Q,
    then: impl FnOnce(Described<G>) + Send + 'static,
) where
    Q: Question<Answer = Described<G>>,
{
    let (asked, refused) = by_partition(broker, Describe, order.clone());
    let refused = refused.into_iter().map(|(id, code)| (id, Err(code))).collect();
    let gathering = collect(asked.len(), refused, move |mut groups: Q::Answer| {
        sort_as_asked(&mut groups, &order, |(id, _)| id);
        then(groups);
    });
    for (partition, group_ids) in asked {
        let part = gathering.clone();
        partition.ask(question(group_ids), move |groups| part.complete(groups));
    }
}

fn explained(code: ErrorCode, kind: &str, group_id: &str) -> ApiError {
    (code, (code == ErrorCode::GroupIdNotFound).then(|| format!("There is no {kind} group {group_id}.")))
}

fn operations(broker: &Access, group_id: &str, all: i32, are_wanted: bool) -> i32 {
    let mut operations = if are_wanted { all } else { i32::MIN };
    broker.narrow(&mut operations, Resource::group(group_id));
    operations
}

/// Handles ConsumerGroupDescribe. A group that uses a topic which the client may not describe is reported as an
/// error.
pub(in crate::api) fn consumer_describe(call: Call<'_>, request: ConsumerGroupDescribeRequest) {
    let (broker, responder) = (call.broker.clone(), call.responder);
    let shown = move |group: ConsumerGroup| {
        let assignments =
            group.members.iter().flat_map(|member| [&member.assignment, &member.target_assignment]);
        may_describe(
            &broker,
            assignments.flat_map(|it| &it.topic_partitions).map(|topic| &topic.topic_name),
        )?;
        let authorized_operations = operations(
            &broker,
            &group.group_id,
            group.authorized_operations,
            request.include_authorized_operations,
        );
        Ok(ConsumerGroup { authorized_operations, ..group })
    };
    let question = |group_ids| ConsumerDescribe(call.broker.metadata().image(), group_ids);
    gather(call.broker, request.group_ids, question, move |groups| {
        let groups = groups.into_iter().map(|(group_id, group)| {
            let group = group.map_err(|code| explained(code, "consumer", &group_id)).and_then(&shown);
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

/// Handles StreamsGroupDescribe. A group whose topology uses a topic which the client may not describe is
/// reported as an error.
pub(in crate::api) fn streams_describe(call: Call<'_>, request: StreamsGroupDescribeRequest) {
    let (broker, responder) = (call.broker.clone(), call.responder);
    let shown = move |group: DescribedStreamsGroup| {
        may_describe_topology(&broker, &group)?;
        let authorized_operations = operations(
            &broker,
            &group.group_id,
            group.authorized_operations,
            request.include_authorized_operations,
        );
        let topology_description_status = if request.include_topology_description { NOT_STORED } else { 0 };
        Ok(DescribedStreamsGroup { authorized_operations, topology_description_status, ..group })
    };
    gather(call.broker, request.group_ids, StreamsDescribe, move |groups| {
        let groups = groups.into_iter().map(|(group_id, group)| {
            let group = group.map_err(|code| explained(code, "streams", &group_id)).and_then(&shown);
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
