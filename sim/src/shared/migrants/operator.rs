//! The simulated operator of the group membership workload. It alters a topic that the groups consume, deletes
//! unused groups and offsets, and sends invalid requests. After the faults it polls the groups until all dead
//! members have been removed.

use std::sync::Arc;

use highwater_core::coordinator::group::{GroupReply, GroupRequest};
use highwater_protocol::{ErrorCode, messages as wire};

use super::mistakes::{self, NOBODY};
use super::tasks::{FLEETING, Topics};
use super::{Ask, Group, UNANSWERED, View};
use crate::shared::rng::Rng;

/// A simulated client that sends admin requests to the groups of the workload.
#[derive(Debug)]
pub(crate) struct Operator {
    groups: Vec<Group>,
    rng: Rng,
    /// The group targeted by the last request, if that request was sent after the faults ended.
    judged: Option<Group>,
    /// The error code that the last request must receive, if that request was deliberately invalid.
    expected: Option<ErrorCode>,
}

impl Operator {
    pub(super) const fn new(groups: Vec<Group>, rng: Rng) -> Self {
        Self { groups, rng, judged: None, expected: None }
    }

    pub(super) fn next(&mut self, view: &View<'_>) -> Ask {
        let group = *self.rng.pick(&self.groups);
        let is_contested = group == Group::Contested;
        self.judged = view.ledger.is_calm.then_some(group);
        let request = match self.rng.below(16) {
            _ if view.ledger.is_calm && is_contested => delete(group),
            _ if view.ledger.is_calm => describe(group),
            0..3 => return self.change_topic(view.topics),
            3 => describe(group),
            4 => self.list(),
            5 => commit_as_outsider(group, view.topics),
            6 => delete_offsets(group, if is_contested { &view.topics.main } else { FLEETING }),
            7 => all_offsets(group),
            8..12 => {
                let (request, code) = mistakes::draw(&mut self.rng, view.topics);
                self.expected = Some(code);
                return Ask::Group(NOBODY, Box::new(request));
            }
            // Send the requests that precede altering and deleting a share group's start offsets. The first
            // also creates the group.
            12 if is_contested && self.rng.happens(300) => GroupRequest::ShareCreate(group.id().to_owned()),
            13 if is_contested => GroupRequest::ShareMembers(group.id().to_owned()),
            _ if is_contested => delete(group),
            _ => describe(group),
        };
        Ask::Group(group.id(), Box::new(request))
    }

    fn change_topic(&mut self, topics: &Topics) -> Ask {
        let (name, count) = (FLEETING.to_owned(), topics.partitions(FLEETING));
        let timeout_ms = 1000;
        if count == 0 {
            let num_partitions = self.rng.within(1, 3) as i32;
            let topic =
                wire::CreatableTopic { name, num_partitions, replication_factor: -1, ..Default::default() };
            Ask::Create(wire::CreateTopicsRequest { topics: vec![topic], timeout_ms, ..Default::default() })
        } else if count < 4 && self.rng.happens(500) {
            let topic = wire::CreatePartitionsTopic { name, count: count + 1, assignments: None };
            Ask::Grow(wire::CreatePartitionsRequest { topics: vec![topic], timeout_ms, ..Default::default() })
        } else {
            let topic = wire::DeleteTopicState { name: Some(name), ..Default::default() };
            Ask::Delete(wire::DeleteTopicsRequest { topics: vec![topic], timeout_ms, ..Default::default() })
        }
    }

    fn list(&mut self) -> GroupRequest {
        let mut some_of = |names: &[&str]| -> Vec<String> {
            names.iter().filter(|_| self.rng.happens(400)).map(|name| (*name).to_owned()).collect()
        };
        GroupRequest::ListGroups(wire::ListGroupsRequest {
            states_filter: some_of(&["Stable", "empty", "Reconciling"]),
            types_filter: some_of(&["classic", "Consumer", "share", "streams"]),
        })
    }

    pub(super) fn told(&mut self, view: &mut View<'_>, reply: Option<GroupReply>) -> ErrorCode {
        if let (Some(expected), Some(reply)) = (self.expected.take(), &reply) {
            let code = mistakes::code_of(reply);
            // A node that is not the coordinator returns only a retriable error. As in Kafka, a loading
            // coordinator accepts every classic heartbeat.
            let may_be_loading = matches!(reply, GroupReply::Heartbeat(_)) && !code.is_error();
            if code != expected && !code.is_retriable() && !may_be_loading {
                view.ledger
                    .complain("O55", format!("an invalid request received {code}, not {expected}: {reply:?}"));
            }
        }
        if let Some(GroupReply::ListGroups(answer)) = &reply
            && answer.groups.iter().any(|group| group.group_id == NOBODY)
        {
            view.ledger.complain("O55", "a rejected request created a group".to_owned());
        }
        let living = view.ledger.members.keys().filter(|(group, _)| Some(*group) == self.judged).count();
        let is_stable =
            |state: &str, members: usize| members == living && ["Stable", "NotReady"].contains(&state);
        let is_cleared = match &reply {
            Some(GroupReply::DeleteGroups(answer)) => {
                living == 0
                    && matches!(answer.results[0].error_code, ErrorCode::None | ErrorCode::GroupIdNotFound)
            }
            Some(GroupReply::DescribeGroups(answer)) => {
                answer.groups.iter().any(|group| is_stable(&group.group_state, group.members.len()))
            }
            Some(GroupReply::ShareGroupDescribe(answer)) => {
                answer.groups.iter().any(|group| is_stable(&group.group_state, group.members.len()))
            }
            _ => false,
        };
        if is_cleared {
            view.ledger.cleared.extend(self.judged);
        }
        // Report an error, so that the driver looks up the coordinator for each request, as a command-line tool
        // does.
        UNANSWERED
    }
}

fn describe(group: Group) -> GroupRequest {
    let groups = vec![group.id().to_owned()];
    if group == Group::Share {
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

fn delete(group: Group) -> GroupRequest {
    GroupRequest::DeleteGroups(vec![group.id().to_owned()])
}

fn all_offsets(group: Group) -> GroupRequest {
    let group_id = group.id().to_owned();
    GroupRequest::OffsetFetch(wire::OffsetFetchRequestGroup {
        group_id,
        member_id: None,
        member_epoch: -1,
        topics: None,
    })
}

fn delete_offsets(group: Group, topic: &str) -> GroupRequest {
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
fn commit_as_outsider(group: Group, topics: &Topics) -> GroupRequest {
    if group == Group::Share {
        return describe(group);
    }
    let topic = wire::OffsetCommitRequestTopic {
        name: FLEETING.to_owned(),
        topic_id: topics.id(FLEETING),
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
