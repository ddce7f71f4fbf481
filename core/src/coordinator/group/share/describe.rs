//! Administration of share groups: describing, listing, creating and deleting them.

use highwater_protocol::messages::{
    ListedGroup, ShareGroupDescribeRequest, ShareGroupDescribeResponse, ShareGroupDescribeResponseAssignment,
    ShareGroupDescribeResponseDescribedGroup, ShareGroupDescribeResponseMember,
    ShareGroupDescribeResponseTopicPartitions,
};
use highwater_protocol::{ErrorCode, Uuid};

use super::super::describe::GROUP_OPERATIONS;
use super::super::records::{self, STRING_BYTES_MAX};
use super::super::{GroupEvent, GroupPlanner, GroupReply, GroupTable};
use super::{SHARE, ShareGroup, ShareMember};
use crate::ids::Token;

/// The initial epoch of a share group that is created without members.
const FIRST_EPOCH: i32 = 1;
/// The assignor name that ShareGroupDescribe reports. There is only one assignor.
const ASSIGNOR: &str = "simple";

impl GroupPlanner<'_> {
    /// Plans the reply to a ShareGroupDescribe with the state, members and assignments of each requested group.
    /// An id that names no share group gets `GroupIdNotFound`.
    pub(in super::super) fn describe_share_groups(
        &mut self,
        groups: &GroupTable,
        token: Token,
        request: ShareGroupDescribeRequest,
    ) {
        let with_operations = request.include_authorized_operations;
        let described =
            request.group_ids.into_iter().map(|group_id| match groups.get::<ShareGroup>(&group_id) {
                Some(group) => ShareGroupDescribeResponseDescribedGroup {
                    authorized_operations: if with_operations { GROUP_OPERATIONS } else { i32::MIN },
                    ..group.describe(group_id)
                },
                None => describe_error(group_id, ErrorCode::GroupIdNotFound),
            });
        let response = ShareGroupDescribeResponse { groups: described.collect(), ..Default::default() };
        self.plan.reply_after_commit(token, GroupReply::ShareGroupDescribe(response));
    }

    /// Plans a reply with the number of members of a share group, or `GroupIdNotFound`.
    pub(in super::super) fn count_share_members(
        &mut self,
        groups: &GroupTable,
        token: Token,
        group_id: &str,
    ) {
        let members = groups
            .get::<ShareGroup>(group_id)
            .map(|group| group.members.len())
            .ok_or(ErrorCode::GroupIdNotFound);
        self.plan.reply_after_commit(token, GroupReply::ShareMembers(members));
    }

    /// Plans the creation of an empty share group, unless the group already exists. Replies with the group's
    /// member count, with `InvalidGroupId` if the id is blank or too long, or with `GroupIdNotFound` if a group
    /// of another type has the id.
    pub(in super::super) fn create_share_group(
        &mut self,
        groups: &mut GroupTable,
        token: Token,
        group_id: &str,
    ) {
        if group_id.trim().is_empty() || group_id.len() > STRING_BYTES_MAX {
            return self.plan.reply_now(token, GroupReply::ShareCreate(Err(ErrorCode::InvalidGroupId)));
        }
        let group = groups.get_or_create(group_id, || {
            let group = ShareGroup { epoch: FIRST_EPOCH, ..ShareGroup::default() };
            self.plan.append(records::share_group_record(group_id, &group.metadata()));
            self.plan.log_event(GroupEvent::ShareCreated { group_id: group_id.to_owned() });
            group
        });
        let members = group.map(|group| group.members.len()).ok_or(ErrorCode::GroupIdNotFound);
        self.plan.reply_after_commit(token, GroupReply::ShareCreate(members));
    }

    /// Plans the deletion of a share group. Fails with `NonEmptyGroup` if the group has members.
    pub(in super::super) fn delete_share_group(
        &mut self,
        group: &ShareGroup,
        group_id: &str,
    ) -> Result<(), ErrorCode> {
        if !group.members.is_empty() {
            return Err(ErrorCode::NonEmptyGroup);
        }
        self.plan.append(records::share_group_tombstone(group_id));
        Ok(())
    }
}

impl ShareGroup {
    /// Returns the group's ListGroups entry, or `None` if the filter rejects the group's state or type.
    pub(in super::super) fn list_entry(
        &self,
        group_id: &str,
        matches_filter: impl Fn(&'static str, &'static str) -> bool,
    ) -> Option<ListedGroup> {
        matches_filter(self.state(), SHARE).then(|| ListedGroup {
            group_id: group_id.to_owned(),
            protocol_type: SHARE.to_owned(),
            group_state: self.state().to_owned(),
            group_type: SHARE.to_owned(),
        })
    }

    fn describe(&self, group_id: String) -> ShareGroupDescribeResponseDescribedGroup {
        ShareGroupDescribeResponseDescribedGroup {
            group_id,
            group_state: self.state().to_owned(),
            group_epoch: self.epoch,
            assignment_epoch: self.epoch,
            assignor_name: ASSIGNOR.to_owned(),
            members: self.members.iter().map(|(id, member)| self.describe_member(id, member)).collect(),
            ..Default::default()
        }
    }

    fn describe_member(&self, member_id: &str, member: &ShareMember) -> ShareGroupDescribeResponseMember {
        let partitions = self.topics.by_name.iter().filter_map(|(name, (topic, _))| {
            Some(ShareGroupDescribeResponseTopicPartitions {
                topic_id: Uuid(topic.0),
                topic_name: name.clone(),
                partitions: member.assigned.get(topic)?.clone(),
            })
        });
        ShareGroupDescribeResponseMember {
            member_id: member_id.to_owned(),
            rack_id: member.persisted.rack_id.clone(),
            member_epoch: member.sent_epochs.map_or(self.epoch, |(epoch, _)| epoch),
            client_id: member.persisted.client_id.clone(),
            client_host: member.persisted.client_host.clone(),
            subscribed_topic_names: member.persisted.subscribed_topic_names.clone(),
            assignment: ShareGroupDescribeResponseAssignment { topic_partitions: partitions.collect() },
        }
    }
}

/// Builds the ShareGroupDescribe entry that reports `error_code` for a group.
pub(in super::super) fn describe_error(
    group_id: String,
    error_code: ErrorCode,
) -> ShareGroupDescribeResponseDescribedGroup {
    let error_message =
        (error_code == ErrorCode::GroupIdNotFound).then(|| format!("There is no share group {group_id}."));
    ShareGroupDescribeResponseDescribedGroup { group_id, error_code, error_message, ..Default::default() }
}
