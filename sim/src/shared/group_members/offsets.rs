//! Builds the OffsetCommit and OffsetFetch requests of simulated members.

use highwater_core::coordinator::group::GroupRequest;
use highwater_protocol::messages as wire;

use super::member::{MemberProtocol, MembershipView};
use super::tasks::{MemberTask, TaskRole, TaskSource, WorkloadTopics};

/// Whether simulated members commit offsets for `task`. They do so only for active tasks that read the
/// workload's main topic, which is never deleted.
pub(super) const fn may_commit(task: MemberTask) -> bool {
    matches!((task.source, task.role), (TaskSource::Main | TaskSource::Subtopology(0), TaskRole::Active))
}

pub(super) fn commit_request(
    membership: &MembershipView,
    topics: &WorkloadTopics,
    task: MemberTask,
    epoch: i32,
    offset: i64,
) -> GroupRequest {
    let (name, topic_id) = topics.topic_of(task.source);
    let partition = wire::OffsetCommitRequestPartition {
        partition_index: task.partition,
        committed_offset: offset,
        ..Default::default()
    };
    let request = wire::OffsetCommitRequest {
        group_id: membership.group_id.clone(),
        generation_id_or_member_epoch: epoch,
        member_id: membership.member_id.clone(),
        group_instance_id: membership.instance_id.clone(),
        topics: vec![wire::OffsetCommitRequestTopic {
            name: name.to_owned(),
            topic_id,
            partitions: vec![partition],
        }],
        ..Default::default()
    };
    GroupRequest::OffsetCommit(9, request)
}

pub(super) fn offset_fetch_request(
    membership: &MembershipView,
    topics: &WorkloadTopics,
    task: MemberTask,
    protocol: &MemberProtocol,
) -> GroupRequest {
    let (name, topic_id) = topics.topic_of(task.source);
    let topic = wire::OffsetFetchRequestTopics {
        name: name.to_owned(),
        topic_id,
        partition_indexes: vec![task.partition],
    };
    let has_member_identity = !matches!(protocol, MemberProtocol::Classic(_));
    GroupRequest::OffsetFetch(wire::OffsetFetchRequestGroup {
        group_id: membership.group_id.clone(),
        member_id: has_member_identity.then(|| membership.member_id.clone()),
        member_epoch: if has_member_identity { membership.epoch } else { -1 },
        topics: Some(vec![topic]),
    })
}
