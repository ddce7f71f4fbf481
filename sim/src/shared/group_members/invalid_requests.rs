//! Generates group requests that each have exactly one defect, together with the error code that Kafka's
//! protocol specifies for that defect (O55).

use std::sync::Arc;

use highwater_core::coordinator::group::assigned::{ConsumerHeartbeatReply, HeartbeatContext};
use highwater_core::coordinator::group::{GroupReply, GroupRequest, JoinContext};
use highwater_protocol::{ErrorCode, messages as wire};

use super::heartbeats::ShareHeartbeatClient;
use super::streams::AppTopology;
use super::tasks::WorkloadTopics;
use super::{REBALANCE_TIMEOUT_MS, SESSION_TIMEOUT_MS};
use crate::shared::rng::Rng;

/// The group id, member id and topic name in the invalid requests. No group with this id may ever exist.
pub(super) const UNUSED_ID: &str = "nobody";

/// A function that makes a valid request invalid, and the error code that the coordinator must then return.
type RequestDefect<R> = (fn(&mut R), ErrorCode);

/// One byte more than the maximum length of a string in a coordinator record.
const OVERSIZED_STRING_BYTES: usize = i16::MAX as usize + 1;

const INVALID: ErrorCode = ErrorCode::InvalidRequest;

/// Returns a random invalid request and the error code that it must receive.
pub(super) fn generate(rng: &mut Rng, topics: &WorkloadTopics) -> (GroupRequest, ErrorCode) {
    match rng.below(6) {
        0 => invalid_consumer_heartbeat(rng),
        1 => invalid_share_heartbeat(rng),
        2 => invalid_streams_heartbeat(rng, topics),
        3 => invalid_join(rng),
        4 => invalid_commit(rng, topics),
        _ => {
            let request = match rng.below(3) {
                0 => GroupRequest::Heartbeat(Arc::default(), wire::HeartbeatRequest::default()),
                1 => GroupRequest::SyncGroup(5, wire::SyncGroupRequest::default()),
                _ => GroupRequest::LeaveGroup(5, wire::LeaveGroupRequest::default()),
            };
            (request, ErrorCode::InvalidGroupId)
        }
    }
}

/// Extracts the error code from the reply to a request that `generate` returned.
pub(super) fn error_code(reply: &GroupReply) -> ErrorCode {
    match reply {
        GroupReply::ConsumerHeartbeat(ConsumerHeartbeatReply::Response(response)) => response.error_code,
        GroupReply::ShareHeartbeat(response) => response.error_code,
        GroupReply::StreamsHeartbeat(response) => response.response.error_code,
        GroupReply::JoinGroup(response) => response.error_code,
        GroupReply::SyncGroup(response) => response.error_code,
        GroupReply::Heartbeat(response) => response.error_code,
        GroupReply::LeaveGroup(response) => response.error_code,
        GroupReply::OffsetCommit(response) => response.topics[0].partitions[0].error_code,
        _ => unreachable!("no invalid request is of another type"),
    }
}

fn apply_random_defect<R>(rng: &mut Rng, request: &mut R, defects: &[RequestDefect<R>]) -> ErrorCode {
    let (apply, code) = *rng.pick(defects);
    apply(request);
    code
}

fn invalid_consumer_heartbeat(rng: &mut Rng) -> (GroupRequest, ErrorCode) {
    const DEFECTS: &[RequestDefect<wire::ConsumerGroupHeartbeatRequest>] = &[
        (|it| it.member_id = " ".into(), INVALID),
        (|it| it.member_id = "m".repeat(OVERSIZED_STRING_BYTES), INVALID),
        (|it| it.instance_id = Some(String::new()), INVALID),
        (
            |it| it.subscribed_topic_regex = Some("a".repeat(2 * OVERSIZED_STRING_BYTES)),
            ErrorCode::InvalidRegularExpression,
        ),
        (|it| it.member_epoch = -3, INVALID),
        (|it| it.member_epoch = -2, INVALID),
        (|it| it.member_epoch = 1, ErrorCode::UnknownMemberId),
        (|it| it.rebalance_timeout_ms = -1, INVALID),
        (|it| it.topic_partitions = None, INVALID),
        (|it| it.subscribed_topic_names = None, INVALID),
        (|it| it.server_assignor = Some("lottery".into()), ErrorCode::UnsupportedAssignor),
        (|it| it.subscribed_topic_regex = Some("(".into()), ErrorCode::InvalidRegularExpression),
    ];
    let mut request = wire::ConsumerGroupHeartbeatRequest {
        group_id: UNUSED_ID.into(),
        member_id: UNUSED_ID.into(),
        rebalance_timeout_ms: REBALANCE_TIMEOUT_MS,
        subscribed_topic_names: Some(vec![UNUSED_ID.into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    let code = apply_random_defect(rng, &mut request, DEFECTS);
    (GroupRequest::ConsumerHeartbeat(HeartbeatContext::default(), request), code)
}

fn invalid_share_heartbeat(rng: &mut Rng) -> (GroupRequest, ErrorCode) {
    const DEFECTS: &[RequestDefect<wire::ShareGroupHeartbeatRequest>] = &[
        (|it| it.member_id.clear(), INVALID),
        (|it| it.member_id = "m".repeat(OVERSIZED_STRING_BYTES), INVALID),
        (|it| it.member_epoch = -2, INVALID),
        (|it| it.member_epoch = -1, ErrorCode::UnknownMemberId),
        (|it| it.member_epoch = 1, ErrorCode::UnknownMemberId),
        (|it| it.rack_id = Some(String::new()), INVALID),
        (|it| it.subscribed_topic_names = Some(Vec::new()), INVALID),
    ];
    let mut request = wire::ShareGroupHeartbeatRequest {
        group_id: UNUSED_ID.into(),
        member_id: UNUSED_ID.into(),
        subscribed_topic_names: Some(vec![UNUSED_ID.into()]),
        ..Default::default()
    };
    let code = apply_random_defect(rng, &mut request, DEFECTS);
    (ShareHeartbeatClient::with_context(request), code)
}

fn invalid_streams_heartbeat(rng: &mut Rng, topics: &WorkloadTopics) -> (GroupRequest, ErrorCode) {
    const TOPOLOGY: ErrorCode = ErrorCode::StreamsInvalidTopology;
    const DEFECTS: &[RequestDefect<wire::StreamsGroupHeartbeatRequest>] = &[
        (|it| it.topology = None, INVALID),
        (|it| it.member_epoch = 1, INVALID),
        (|it| it.standby_tasks = None, INVALID),
        (|it| first_subtopology(it).subtopology_id = "0".into(), TOPOLOGY),
        (|it| first_subtopology(it).source_topics.push("no name".into()), TOPOLOGY),
        (|it| first_subtopology(it).source_topics.push("__consumer_offsets".into()), TOPOLOGY),
        (|it| first_subtopology(it).source_topic_regex.push(".*".into()), TOPOLOGY),
        (|it| first_subtopology(it).copartition_groups[0].source_topics.push(7), TOPOLOGY),
    ];
    let mut request = wire::StreamsGroupHeartbeatRequest {
        group_id: UNUSED_ID.into(),
        member_id: UNUSED_ID.into(),
        rebalance_timeout_ms: REBALANCE_TIMEOUT_MS,
        topology: Some(AppTopology::Joining.to_wire(topics)),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        ..Default::default()
    };
    let code = apply_random_defect(rng, &mut request, DEFECTS);
    (GroupRequest::StreamsHeartbeat(HeartbeatContext::default(), Box::new(request)), code)
}

/// Returns the first subtopology of a streams heartbeat, so that the caller can make it invalid. In the valid
/// request, its id is 1.
fn first_subtopology(request: &mut wire::StreamsGroupHeartbeatRequest) -> &mut wire::StreamsSubtopology {
    &mut request.topology.as_mut().expect("the valid request has a topology").subtopologies[0]
}

fn invalid_join(rng: &mut Rng) -> (GroupRequest, ErrorCode) {
    const DEFECTS: &[RequestDefect<wire::JoinGroupRequest>] = &[
        (|it| it.group_id.clear(), ErrorCode::InvalidGroupId),
        (|it| it.session_timeout_ms = 1, ErrorCode::InvalidSessionTimeout),
        (|it| it.session_timeout_ms = i32::MAX, ErrorCode::InvalidSessionTimeout),
        (|it| it.group_instance_id = Some("i".repeat(250)), INVALID),
        (|it| it.member_id = UNUSED_ID.into(), ErrorCode::UnknownMemberId),
        (|it| it.protocols.clear(), ErrorCode::InconsistentGroupProtocol),
    ];
    let mut request = wire::JoinGroupRequest {
        group_id: UNUSED_ID.into(),
        session_timeout_ms: SESSION_TIMEOUT_MS,
        rebalance_timeout_ms: REBALANCE_TIMEOUT_MS,
        protocol_type: "consumer".into(),
        protocols: vec![wire::JoinGroupRequestProtocol { name: "range".into(), ..Default::default() }],
        ..Default::default()
    };
    let code = apply_random_defect(rng, &mut request, DEFECTS);
    (GroupRequest::JoinGroup(JoinContext { api_version: 9, ..Default::default() }, request), code)
}

fn invalid_commit(rng: &mut Rng, topics: &WorkloadTopics) -> (GroupRequest, ErrorCode) {
    let partition = wire::OffsetCommitRequestPartition {
        // More than `offset.metadata.max.bytes`.
        committed_metadata: Some("m".repeat(rng.within(4097, 4100) as usize)),
        ..Default::default()
    };
    let topic = wire::OffsetCommitRequestTopic {
        name: topics.main.clone(),
        topic_id: topics.id(&topics.main),
        partitions: vec![partition],
    };
    let request = wire::OffsetCommitRequest {
        group_id: UNUSED_ID.into(),
        generation_id_or_member_epoch: -1,
        topics: vec![topic],
        ..Default::default()
    };
    (GroupRequest::OffsetCommit(9, request), ErrorCode::OffsetMetadataTooLarge)
}
