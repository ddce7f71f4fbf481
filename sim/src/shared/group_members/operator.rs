//! The simulated operator of the group membership workload. It alters a topic that the groups consume, deletes
//! unused groups and offsets, and sends invalid requests. After the faults it polls the groups until all dead
//! members have been removed.

use std::sync::Arc;

use highwater_core::coordinator::group::{GroupReply, GroupRequest};
use highwater_protocol::{ErrorCode, messages as wire};

use super::invalid_requests::{self, UNUSED_ID};
use super::tasks::{TRANSIENT_TOPIC, WorkloadTopics};
use super::{MemberContext, MemberRequest, NO_REPLY, WorkloadGroup};
use crate::shared::rng::Rng;

/// A simulated client that sends admin requests to the groups of the workload.
#[derive(Debug)]
pub(crate) struct GroupOperator {
    groups: Vec<WorkloadGroup>,
    rng: Rng,
    /// The group that the last request targeted, if that request was sent after fault injection ended. The
    /// reply shows whether the group still has dead members.
    polled_group: Option<WorkloadGroup>,
    /// The error code that the last request must receive, if that request was deliberately invalid.
    expected_error: Option<ErrorCode>,
}

impl GroupOperator {
    pub(super) const fn new(groups: Vec<WorkloadGroup>, rng: Rng) -> Self {
        Self { groups, rng, polled_group: None, expected_error: None }
    }

    pub(super) fn next_request(&mut self, context: &MemberContext<'_>) -> MemberRequest {
        let group = *self.rng.pick(&self.groups);
        let is_contested = group == WorkloadGroup::Contested;
        self.polled_group = context.history.have_faults_ended.then_some(group);
        let request = match self.rng.below(16) {
            _ if context.history.have_faults_ended && is_contested => delete(group),
            _ if context.history.have_faults_ended => describe(group),
            0..3 => return self.change_topic(context.topics),
            3 => describe(group),
            4 => self.list_groups(),
            5 => commit_as_non_member(group, context.topics),
            6 => delete_offsets(group, if is_contested { &context.topics.main } else { TRANSIENT_TOPIC }),
            7 => fetch_all_offsets(group),
            8..12 => {
                let (request, code) = invalid_requests::generate(&mut self.rng, context.topics);
                self.expected_error = Some(code);
                return MemberRequest::Group(UNUSED_ID, Box::new(request));
            }
            // Send the requests that precede altering and deleting a share group's start offsets. The first
            // also creates the group.
            12 if is_contested && self.rng.happens(300) => GroupRequest::ShareCreate(group.id().to_owned()),
            13 if is_contested => GroupRequest::ShareMembers(group.id().to_owned()),
            _ if is_contested => delete(group),
            _ => describe(group),
        };
        MemberRequest::Group(group.id(), Box::new(request))
    }

    fn change_topic(&mut self, topics: &WorkloadTopics) -> MemberRequest {
        let (name, count) = (TRANSIENT_TOPIC.to_owned(), topics.partitions(TRANSIENT_TOPIC));
        let timeout_ms = 1000;
        if count == 0 {
            let num_partitions = self.rng.within(1, 3) as i32;
            let topic =
                wire::CreatableTopic { name, num_partitions, replication_factor: -1, ..Default::default() };
            MemberRequest::CreateTopics(wire::CreateTopicsRequest {
                topics: vec![topic],
                timeout_ms,
                ..Default::default()
            })
        } else if count < 4 && self.rng.happens(500) {
            let topic = wire::CreatePartitionsTopic { name, count: count + 1, assignments: None };
            MemberRequest::CreatePartitions(wire::CreatePartitionsRequest {
                topics: vec![topic],
                timeout_ms,
                ..Default::default()
            })
        } else {
            let topic = wire::DeleteTopicState { name: Some(name), ..Default::default() };
            MemberRequest::DeleteTopics(wire::DeleteTopicsRequest {
                topics: vec![topic],
                timeout_ms,
                ..Default::default()
            })
        }
    }

    fn list_groups(&mut self) -> GroupRequest {
        let mut random_subset = |names: &[&str]| -> Vec<String> {
            names.iter().filter(|_| self.rng.happens(400)).map(|name| (*name).to_owned()).collect()
        };
        GroupRequest::ListGroups(wire::ListGroupsRequest {
            states_filter: random_subset(&["Stable", "empty", "Reconciling"]),
            types_filter: random_subset(&["classic", "Consumer", "share", "streams"]),
        })
    }

    pub(super) fn handle_reply(
        &mut self,
        context: &mut MemberContext<'_>,
        reply: Option<GroupReply>,
    ) -> ErrorCode {
        if let (Some(expected_error), Some(reply)) = (self.expected_error.take(), &reply) {
            let code = invalid_requests::error_code(reply);
            // A node that is not the coordinator returns only a retriable error. As in Kafka, a loading
            // coordinator accepts every classic heartbeat. It answers every SyncGroup with a rebalance.
            let may_be_loading = match reply {
                GroupReply::Heartbeat(_) => !code.is_error(),
                GroupReply::SyncGroup(_) => code == ErrorCode::RebalanceInProgress,
                _ => false,
            };
            if code != expected_error && !code.is_retriable() && !may_be_loading {
                context.history.report_violation(
                    "O55",
                    format!("an invalid request received {code}, not {expected_error}: {reply:?}"),
                );
            }
        }
        if let Some(GroupReply::ListGroups(response)) = &reply
            && response.groups.iter().any(|group| group.group_id == UNUSED_ID)
        {
            context.history.report_violation("O55", "a rejected request created a group".to_owned());
        }
        let live_count =
            context.history.members.keys().filter(|(group, _)| Some(*group) == self.polled_group).count();
        let is_stable =
            |state: &str, members: usize| members == live_count && ["Stable", "NotReady"].contains(&state);
        let is_clean = match &reply {
            Some(GroupReply::DeleteGroups(response)) => {
                live_count == 0
                    && matches!(response.results[0].error_code, ErrorCode::None | ErrorCode::GroupIdNotFound)
            }
            Some(GroupReply::DescribeGroups(response)) => {
                response.groups.iter().any(|group| is_stable(&group.group_state, group.members.len()))
            }
            Some(GroupReply::ShareGroupDescribe(response)) => {
                response.groups.iter().any(|group| is_stable(&group.group_state, group.members.len()))
            }
            _ => false,
        };
        if is_clean {
            context.history.clean_groups.extend(self.polled_group);
        }
        // Report an error, so that the driver looks up the coordinator for each request, as a command-line tool
        // does.
        NO_REPLY
    }
}

fn describe(group: WorkloadGroup) -> GroupRequest {
    let groups = vec![group.id().to_owned()];
    if group == WorkloadGroup::Share {
        return GroupRequest::ShareGroupDescribe(wire::ShareGroupDescribeRequest {
            group_ids: groups,
            ..Default::default()
        });
    }
    // With `include_rebalances`, the response also describes groups that use broker-side assignment.
    let request =
        wire::DescribeGroupsRequest { groups, include_rebalances: true, include_authorized_operations: true };
    GroupRequest::DescribeGroups(6, Arc::default(), request)
}

fn delete(group: WorkloadGroup) -> GroupRequest {
    GroupRequest::DeleteGroups(vec![group.id().to_owned()])
}

fn fetch_all_offsets(group: WorkloadGroup) -> GroupRequest {
    let group_id = group.id().to_owned();
    GroupRequest::OffsetFetch(wire::OffsetFetchRequestGroup {
        group_id,
        member_id: None,
        member_epoch: -1,
        topics: None,
    })
}

fn delete_offsets(group: WorkloadGroup, topic: &str) -> GroupRequest {
    let partitions =
        (0..2).map(|partition_index| wire::OffsetDeleteRequestPartition { partition_index }).collect();
    GroupRequest::OffsetDelete(wire::OffsetDeleteRequest {
        group_id: group.id().to_owned(),
        topics: vec![wire::OffsetDeleteRequestTopic { name: topic.to_owned(), partitions }],
    })
}

/// Builds an offset commit without a member id, which only a group without members accepts. For the share
/// group, returns a describe request instead: the commit could create a classic group under the share group's
/// id.
fn commit_as_non_member(group: WorkloadGroup, topics: &WorkloadTopics) -> GroupRequest {
    if group == WorkloadGroup::Share {
        return describe(group);
    }
    let topic = wire::OffsetCommitRequestTopic {
        name: TRANSIENT_TOPIC.to_owned(),
        topic_id: topics.id(TRANSIENT_TOPIC),
        partitions: vec![wire::OffsetCommitRequestPartition::default()],
    };
    let request = wire::OffsetCommitRequest {
        group_id: group.id().to_owned(),
        generation_id_or_member_epoch: -1,
        topics: vec![topic],
        ..Default::default()
    };
    GroupRequest::OffsetCommit(9, request)
}
