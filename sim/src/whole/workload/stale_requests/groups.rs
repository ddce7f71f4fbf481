//! Stale and invalid requests to the coordinator of a classic or consumer group.

use super::auditor::{AuditResult, Auditor, OK, expect};
use crate::whole::client::{RequestTarget, TopicInfo};
use crate::whole::workload::group::commit_request;
use highwater_protocol::ErrorCode::{
    FencedInstanceId, FencedMemberEpoch, GroupIdNotFound, IllegalGeneration, InconsistentGroupProtocol,
    InvalidCommitOffsetSize, InvalidGroupId, InvalidRequest, NonEmptyGroup, OffsetMetadataTooLarge,
    StaleMemberEpoch, UnknownMemberId,
};
use highwater_protocol::messages as wire;

const INSTANCE: &str = "instance";

/// The epoch with which a member leaves a consumer group.
pub(super) const LEAVE_EPOCH: i32 = -1;

/// The epoch with which a static member leaves a consumer group temporarily.
const STATIC_LEAVE_EPOCH: i32 = -2;

/// A static member of a classic group restarts, while its previous process still sends requests.
pub(super) async fn check_replaced_classic_member(auditor: &mut Auditor) -> AuditResult {
    let topic = auditor.topic_with_records(0).await?;
    let group = auditor.name.clone();
    let coordinator = RequestTarget::Coordinator(&group);
    let old = auditor.send("the first join", coordinator, &join(&group, ""), OK).await?;
    for protocol_name in [None, Some("other".to_owned())] {
        let request = wire::SyncGroupRequest { protocol_name, ..sync(&group, &old) };
        auditor
            .send("a sync with a wrong protocol", coordinator, &request, InconsistentGroupProtocol)
            .await?;
    }
    auditor.send("the first sync", coordinator, &sync(&group, &old), OK).await?;
    auditor.send("a commit", coordinator, &static_commit(&group, &topic, &old, 5), OK).await?;

    let new = auditor.send("the join after a restart", coordinator, &join(&group, ""), OK).await?;
    expect("the generation after a restart", new.generation_id, old.generation_id)?;
    let fenced = FencedInstanceId;
    auditor.send("a replaced member's heartbeat", coordinator, &heartbeat(&group, &old), fenced).await?;
    auditor.send("a replaced member's sync", coordinator, &sync(&group, &old), fenced).await?;
    auditor.send("a replaced member's join", coordinator, &join(&group, &old.member_id), fenced).await?;
    auditor.send("a replaced member's leave", coordinator, &leave(&group, &old), fenced).await?;
    auditor
        .send("a replaced member's commit", coordinator, &static_commit(&group, &topic, &old, 9), fenced)
        .await?;

    let partitions = vec![wire::OffsetDeleteRequestPartition { partition_index: 0 }];
    let topics = vec![wire::OffsetDeleteRequestTopic { name: topic.name.clone(), partitions }];
    let deletion = wire::OffsetDeleteRequest { group_id: group.clone(), topics };
    auditor
        .send("deleting offsets of a group with unknown topics", coordinator, &deletion, NonEmptyGroup)
        .await?;
    auditor.expect_committed(&topic, 5).await?;
    auditor.send("the new member's heartbeat", coordinator, &heartbeat(&group, &new), OK).await?;
    auditor.send("the new member's leave", coordinator, &leave(&group, &new), OK).await.map(drop)
}

fn join(group: &str, member_id: &str) -> wire::JoinGroupRequest {
    wire::JoinGroupRequest {
        group_id: group.into(),
        session_timeout_ms: 5000,
        rebalance_timeout_ms: 5000,
        member_id: member_id.into(),
        group_instance_id: Some(INSTANCE.into()),
        protocol_type: "connect".into(),
        protocols: vec![wire::JoinGroupRequestProtocol { name: "sim".into(), ..Default::default() }],
        reason: None,
    }
}

fn sync(group: &str, joined: &wire::JoinGroupResponse) -> wire::SyncGroupRequest {
    wire::SyncGroupRequest {
        group_id: group.into(),
        generation_id: joined.generation_id,
        member_id: joined.member_id.clone(),
        group_instance_id: Some(INSTANCE.into()),
        protocol_type: joined.protocol_type.clone(),
        protocol_name: joined.protocol_name.clone(),
        assignments: Vec::new(),
    }
}

fn heartbeat(group: &str, joined: &wire::JoinGroupResponse) -> wire::HeartbeatRequest {
    wire::HeartbeatRequest {
        group_id: group.into(),
        generation_id: joined.generation_id,
        member_id: joined.member_id.clone(),
        group_instance_id: Some(INSTANCE.into()),
    }
}

fn leave(group: &str, joined: &wire::JoinGroupResponse) -> wire::LeaveGroupRequest {
    let group_instance_id = Some(INSTANCE.into());
    let member =
        wire::MemberIdentity { member_id: joined.member_id.clone(), group_instance_id, reason: None };
    wire::LeaveGroupRequest { group_id: group.into(), members: vec![member], ..Default::default() }
}

fn static_commit(
    group: &str,
    topic: &TopicInfo,
    joined: &wire::JoinGroupResponse,
    offset: i64,
) -> wire::OffsetCommitRequest {
    let request = commit_request(group, topic, &[(0, offset)], joined.generation_id, &joined.member_id);
    wire::OffsetCommitRequest { group_instance_id: Some(INSTANCE.into()), ..request }
}

/// Builds the complete heartbeat of a static member of a consumer group (KIP-848) that owns no partition.
pub(super) fn consumer_heartbeat(
    topic: &TopicInfo,
    member_id: &str,
    member_epoch: i32,
) -> wire::ConsumerGroupHeartbeatRequest {
    wire::ConsumerGroupHeartbeatRequest {
        group_id: topic.name.clone(),
        member_id: member_id.into(),
        member_epoch,
        instance_id: Some(INSTANCE.into()),
        rebalance_timeout_ms: 5000,
        subscribed_topic_names: Some(vec![topic.name.clone()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    }
}

/// A static member of a consumer group restarts, and requests of its previous process arrive afterwards.
pub(super) async fn check_replaced_consumer(auditor: &mut Auditor) -> AuditResult {
    let topic = auditor.topic_with_records(0).await?;
    let coordinator = RequestTarget::Coordinator(&topic.name);
    // In version 0, the coordinator chooses the member id.
    let joined = auditor.send_in(0, "a join", coordinator, &consumer_heartbeat(&topic, "", 0), OK).await?;
    let old = joined.member_id.unwrap_or_default();
    let epoch = joined.member_epoch;
    let commit = |offset| commit_request(&topic.name, &topic, &[(0, offset)], epoch, &old);
    auditor.send("a commit", coordinator, &commit(5), OK).await?;
    for (member_epoch, expected) in [(epoch, OK), (epoch + 1, StaleMemberEpoch)] {
        let member_id = Some(old.clone());
        let group = wire::OffsetFetchRequestGroup {
            group_id: topic.name.clone(),
            member_id,
            member_epoch,
            topics: None,
        };
        let request = wire::OffsetFetchRequest { groups: vec![group], ..Default::default() };
        auditor.send("a member's offset fetch", coordinator, &request, expected).await?;
    }
    let renamed = wire::ConsumerGroupHeartbeatRequest {
        instance_id: Some("other".into()),
        ..consumer_heartbeat(&topic, &old, 0)
    };
    auditor.send("a join with another instance id", coordinator, &renamed, InvalidRequest).await?;
    for (what, member_epoch, expected) in [
        ("a heartbeat with a future epoch", epoch + 1, FencedMemberEpoch),
        ("a temporary leave", STATIC_LEAVE_EPOCH, OK),
        ("a heartbeat that the leave has overtaken", epoch, FencedMemberEpoch),
    ] {
        auditor.send(what, coordinator, &consumer_heartbeat(&topic, &old, member_epoch), expected).await?;
    }
    auditor.send("a commit that the leave has overtaken", coordinator, &commit(8), StaleMemberEpoch).await?;

    auditor.send("the join after a restart", coordinator, &consumer_heartbeat(&topic, "new", 0), OK).await?;
    let late = consumer_heartbeat(&topic, &old, epoch);
    auditor.send("a replaced member's heartbeat", coordinator, &late, FencedInstanceId).await?;
    auditor.send("a replaced member's commit", coordinator, &commit(9), UnknownMemberId).await?;
    auditor.expect_committed(&topic, 5).await?;
    auditor.send("a leave", coordinator, &consumer_heartbeat(&topic, "new", LEAVE_EPOCH), OK).await.map(drop)
}

/// Commits that a coordinator must reject: from a member of a group that has expired, and with too much data.
pub(super) async fn check_invalid_commits(auditor: &mut Auditor) -> AuditResult {
    let topic = auditor.topic_with_records(0).await?;
    let coordinator = RequestTarget::Coordinator(&topic.name);
    let expired = commit_request(&topic.name, &topic, &[(0, 9)], 3, "member");
    auditor.send_in(8, "a commit to an expired group", coordinator, &expired, IllegalGeneration).await?;
    auditor.send_in(9, "a commit to an expired group", coordinator, &expired, GroupIdNotFound).await?;

    let with_metadata = |bytes: usize, copies: usize| {
        let mut request = commit_request(&topic.name, &topic, &vec![(0, 9); copies], -1, "");
        for partition in &mut request.topics[0].partitions {
            partition.committed_metadata = Some("m".repeat(bytes));
        }
        request
    };
    auditor
        .send("a commit with long metadata", coordinator, &with_metadata(4097, 1), OffsetMetadataTooLarge)
        .await?;
    auditor
        .send(
            "a commit that exceeds a batch",
            coordinator,
            &with_metadata(4096, 260),
            InvalidCommitOffsetSize,
        )
        .await?;

    let long_id = "g".repeat(usize::from(i16::MAX.unsigned_abs()) + 1);
    let request = commit_request(&long_id, &topic, &[(0, 9)], -1, "");
    auditor
        .send("a commit with a long group id", RequestTarget::Coordinator(&long_id), &request, InvalidGroupId)
        .await?;
    auditor.expect_committed(&topic, -1).await
}
