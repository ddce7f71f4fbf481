//! Builds the OffsetCommit and OffsetFetch requests of simulated members.

use highwater_core::coordinator::group::GroupRequest;
use highwater_protocol::messages as wire;

use super::member::{Membership, Protocol};
use super::tasks::{Role, Source, Task, Topics};

/// Whether members commit offsets for `task`, which is the case for active tasks that read the main topic.
pub(super) const fn may_commit(task: Task) -> bool {
    matches!((task.source, task.role), (Source::Main | Source::Subtopology(0), Role::Active))
}

pub(super) fn commit(
    membership: &Membership,
    topics: &Topics,
    task: Task,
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

pub(super) fn fetch_offset(
    membership: &Membership,
    topics: &Topics,
    task: Task,
    protocol: &Protocol,
) -> GroupRequest {
    let (name, topic_id) = topics.topic_of(task.source);
    let topic = wire::OffsetFetchRequestTopics {
        name: name.to_owned(),
        topic_id,
        partition_indexes: vec![task.partition],
    };
    let names_itself = !matches!(protocol, Protocol::Classic(_));
    GroupRequest::OffsetFetch(wire::OffsetFetchRequestGroup {
        group_id: membership.group_id.clone(),
        member_id: names_itself.then(|| membership.member_id.clone()),
        member_epoch: if names_itself { membership.epoch } else { -1 },
        topics: Some(vec![topic]),
    })
}
