//! Plans the administrative requests that describe, list and delete groups.

use bytes::Bytes;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    DeletableGroupResult, DeleteGroupsResponse, DescribeGroupsRequest, DescribeGroupsResponse,
    DescribedGroup, DescribedGroupMember, ListGroupsRequest, ListGroupsResponse, ListedGroup,
};

use super::assigned::AssignedGroup;
use super::classic::{ClassicGroup, ClassicGroupState, ClassicMember};
use super::requests::GroupDescriptions;
use super::share::ShareGroup;
use super::{Group, GroupEvent, GroupPlanner, GroupReply, GroupTable, records};
use crate::ids::Token;
use crate::metadata::MetadataImage;
use crate::sorted::SortedSet;
use crate::time::Timestamp;

/// The first version of DescribeGroups that returns `GROUP_ID_NOT_FOUND` for an unknown group. Earlier versions
/// report the state `Dead` without an error (KIP-1043).
const GROUP_ID_NOT_FOUND_VERSION: i16 = 6;
/// Kafka's bit field of all operations that can be authorized on a group: READ, DELETE, DESCRIBE,
/// DESCRIBE_CONFIGS and ALTER_CONFIGS (KIP-430).
pub(super) const GROUP_OPERATIONS: i32 = 3400;
/// Kafka's name for the type of classic groups.
const CLASSIC: &str = "classic";

impl GroupPlanner<'_> {
    /// Replies to a DescribeGroups request with the state and members of each classic group. Groups of other
    /// types are reported as missing, unless the request sets Highwater's extension `include_rebalances`: then
    /// consumer and streams groups are described too, and a share group reports its recent rebalances.
    pub(super) fn describe_groups(
        &mut self,
        groups: &GroupTable,
        token: Token,
        api_version: i16,
        image: &MetadataImage,
        request: DescribeGroupsRequest,
    ) {
        let with_operations = request.include_authorized_operations;
        let with_rebalances = request.include_rebalances;
        let described = request.groups.into_iter().map(|group_id| {
            let mut described = match groups.get::<ClassicGroup>(&group_id) {
                Some(group) if with_rebalances => describe_with_rebalances(group, self.now.wall),
                Some(group) => describe_classic_group(group),
                None if with_rebalances => match groups.get::<AssignedGroup>(&group_id) {
                    Some(group) => group.describe(image, self.now.mono),
                    None => DescribedGroup {
                        rebalances: groups
                            .get::<ShareGroup>(&group_id)
                            .map(|group| group.history.describe())
                            .unwrap_or_default(),
                        ..describe_missing_group(group_id, api_version)
                    },
                },
                None => describe_missing_group(group_id, api_version),
            };
            if with_operations && described.error_code == ErrorCode::None {
                described.authorized_operations = GROUP_OPERATIONS;
            }
            described
        });
        let response =
            DescribeGroupsResponse { groups: described.collect(), ..DescribeGroupsResponse::default() };
        self.plan.reply_after_commit(token, GroupReply::DescribeGroups(response));
    }

    /// Replies to a ConsumerGroupDescribe request with a description of each group, or with
    /// `GROUP_ID_NOT_FOUND` for an id that names no consumer group.
    pub(super) fn describe_consumer_groups(
        &mut self,
        groups: &GroupTable,
        token: Token,
        image: &MetadataImage,
        ids: &[String],
    ) {
        let response = describe_assigned_groups(groups, ids, |group| group.as_consumer_group(image));
        self.plan.reply_after_commit(token, GroupReply::ConsumerDescribe(response));
    }

    /// Replies to a StreamsGroupDescribe request with a description of each group, or with `GROUP_ID_NOT_FOUND`
    /// for an id that names no streams group.
    pub(super) fn describe_streams_groups(&mut self, groups: &GroupTable, token: Token, ids: &[String]) {
        let response = describe_assigned_groups(groups, ids, AssignedGroup::as_streams_group);
        self.plan.reply_after_commit(token, GroupReply::StreamsDescribe(response));
    }

    /// Replies to a ListGroups request with the groups in this partition of `__consumer_offsets` that match
    /// both the state filter (KIP-518) and the type filter (KIP-848). An empty filter matches every group.
    pub(super) fn list_groups(&mut self, groups: &GroupTable, token: Token, request: &ListGroupsRequest) {
        let to_lowercase_set =
            |names: &[String]| names.iter().map(|name| name.to_lowercase()).collect::<SortedSet<_>>();
        let (states, types) =
            (to_lowercase_set(&request.states_filter), to_lowercase_set(&request.types_filter));
        let passes = |filter: &SortedSet<String>, name: &str| {
            filter.is_empty() || filter.contains(&name.to_lowercase())
        };
        let passes = |state: &str, kind: &str| passes(&states, state) && passes(&types, kind);
        let classic = groups.of_type::<ClassicGroup>().map(|(_, group)| group);
        let classic = classic.filter(|group| passes(group.state.name(), CLASSIC)).map(to_listed_group);
        let shares = groups.of_type::<ShareGroup>().filter_map(|(id, group)| group.list_entry(id, passes));
        let assigned = groups.of_type::<AssignedGroup>().map(|(_, group)| group.to_listed_group());
        let assigned = assigned.filter(|group| passes(&group.group_state, &group.group_type));
        let groups = classic.chain(shares).chain(assigned).collect();
        let response = ListGroupsResponse { groups, ..ListGroupsResponse::default() };
        self.plan.reply_after_commit(token, GroupReply::ListGroups(response));
    }

    /// Deletes the groups of a DeleteGroups request (KIP-229) with their committed offsets, and replies with
    /// one result per group. A group that has members fails with `NON_EMPTY_GROUP`, and an unknown one with
    /// `GROUP_ID_NOT_FOUND`.
    pub(super) fn delete_groups(&mut self, groups: &mut GroupTable, token: Token, group_ids: Vec<String>) {
        let results = group_ids
            .into_iter()
            .map(|group_id| {
                let error_code = self.delete_group(groups, &group_id).err().unwrap_or_default();
                DeletableGroupResult { group_id, error_code }
            })
            .collect();
        let response = DeleteGroupsResponse { results, ..DeleteGroupsResponse::default() };
        self.plan.reply_after_commit(token, GroupReply::DeleteGroups(response));
    }

    fn delete_group(&mut self, groups: &mut GroupTable, group_id: &str) -> Result<(), ErrorCode> {
        match groups.find_mut(group_id).ok_or(ErrorCode::GroupIdNotFound)? {
            Group::Classic(group) => self.delete_classic_group(group, group_id)?,
            Group::Assigned(group) if !group.is_empty() => return Err(ErrorCode::NonEmptyGroup),
            Group::Assigned(_) => {
                self.delete_all_offsets(group_id);
                self.delete_group_records(group_id, []);
            }
            Group::Share(group) => self.delete_share_group(group, group_id)?,
        }
        groups.remove(group_id);
        self.plan.log_event(GroupEvent::Deleted { group_id: group_id.to_owned() });
        Ok(())
    }

    fn delete_classic_group(&mut self, group: &ClassicGroup, group_id: &str) -> Result<(), ErrorCode> {
        if !group.is_empty() {
            return Err(ErrorCode::NonEmptyGroup);
        }
        self.delete_all_offsets(group_id);
        if self.durable.groups.contains_key(group_id) {
            self.plan.append(records::group_tombstone(group_id));
        }
        for member_id in group.pending_members() {
            self.cancel_session(group, member_id);
        }
        Ok(())
    }
}

fn describe_assigned_groups<G>(
    groups: &GroupTable,
    ids: &[String],
    describe: impl Fn(&AssignedGroup) -> Result<G, ErrorCode>,
) -> GroupDescriptions<G> {
    ids.iter()
        .map(|id| (id.clone(), groups.get(id).ok_or(ErrorCode::GroupIdNotFound).and_then(&describe)))
        .collect()
}

fn describe_classic_group(group: &ClassicGroup) -> DescribedGroup {
    let protocol = group.protocol.as_deref().filter(|_| group.state == ClassicGroupState::Stable);
    DescribedGroup {
        group_id: group.group_id.clone(),
        group_state: group.state.name().to_owned(),
        protocol_type: group.protocol_type.clone().unwrap_or_default(),
        protocol_data: protocol.unwrap_or_default().to_owned(),
        members: group.members.values().map(|member| describe_member(member, protocol)).collect(),
        ..DescribedGroup::default()
    }
}

/// Describes a classic group with the extensions that only Highwater's own commands request: the recent
/// rebalances, and how long the current rebalance has waited for each member.
fn describe_with_rebalances(group: &ClassicGroup, now: Timestamp) -> DescribedGroup {
    let mut description =
        DescribedGroup { rebalances: group.rebalances.describe(), ..describe_classic_group(group) };
    for (described_member, member) in description.members.iter_mut().zip(group.members.values()) {
        if group.is_waiting_for(member) {
            described_member.awaited_ms = now.0.saturating_sub(group.state_timestamp.0).max(0);
        }
    }
    description
}

/// Describes a member of a classic group with its assignment. The member's metadata is included only if
/// `protocol` is set, which is the case in a stable group.
fn describe_member(member: &ClassicMember, protocol: Option<&str>) -> DescribedGroupMember {
    DescribedGroupMember {
        member_id: member.member_id.clone(),
        group_instance_id: member.group_instance_id.clone(),
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        member_metadata: protocol.map_or_else(Bytes::new, |protocol| member.metadata_of(Some(protocol))),
        member_assignment: member.assignment.clone(),
        ..DescribedGroupMember::default()
    }
}

fn describe_missing_group(group_id: String, api_version: i16) -> DescribedGroup {
    let dead = DescribedGroup { group_state: "Dead".to_owned(), ..DescribedGroup::default() };
    if api_version < GROUP_ID_NOT_FOUND_VERSION {
        return DescribedGroup { group_id, ..dead };
    }
    DescribedGroup {
        error_code: ErrorCode::GroupIdNotFound,
        error_message: Some(format!("Group {group_id} not found.")),
        group_id,
        ..dead
    }
}

fn to_listed_group(group: &ClassicGroup) -> ListedGroup {
    ListedGroup {
        group_id: group.group_id.clone(),
        protocol_type: group.protocol_type.clone().unwrap_or_default(),
        group_state: group.state.name().to_owned(),
        group_type: CLASSIC.to_owned(),
    }
}
