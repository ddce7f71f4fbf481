//! Converts a group to another type. An empty group can change between classic, consumer and streams, and a
//! group with members can migrate between classic and consumer while they continue to consume. The epoch
//! continues from the generation and vice versa, and committed offsets are retained.

use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, GroupMetadataValue, MemberMetadata,
};

use super::super::classic::{self, CONSUMER_PROTOCOL_TYPE, ClassicGroup, ClassicGroupState};
use super::super::{Group, GroupPlanner, GroupTable, records};
use super::classic_members::{classic_profile, decode_embedded, resolve_partitions};
use super::membership::{JOIN_EPOCH, MemberHeartbeat, unknown_member};
use super::records::{AssignedGroupKind, CurrentAssignment, GroupHeader, MemberProfile, RecordKey};
use super::{ApiError, AssignedGroup, AssignedMember, GroupEnvironment};
use crate::coordinator::batch_bytes;
use crate::{guard, planted};

/// The classic assignors whose members need only a list of partitions from the leader, so that an upgrade to a
/// consumer group can discard the assignment's user data.
const UPGRADABLE_ASSIGNORS: [&str; 4] = ["range", "roundrobin", "sticky", "cooperative-sticky"];

impl GroupPlanner<'_> {
    /// Returns the consumer or streams group that a heartbeat addresses. For a joining member, creates the
    /// group or converts an existing group to the type `kind` if necessary, and fails if that conversion is not
    /// possible. For any other member, fails with `UNKNOWN_MEMBER_ID` unless a group of that type exists.
    pub(super) fn group_for_heartbeat<'g>(
        &mut self,
        groups: &'g mut GroupTable,
        kind: AssignedGroupKind,
        heartbeat: &MemberHeartbeat<'_>,
    ) -> Result<&'g mut AssignedGroup, ApiError> {
        let id = heartbeat.group_id;
        if groups.get::<AssignedGroup>(id).is_none_or(|group| group.header.kind != kind) {
            if heartbeat.epoch != JOIN_EPOCH {
                return Err(unknown_member(id, heartbeat.member_id));
            }
            let mut group = AssignedGroup {
                id: id.to_owned(),
                header: GroupHeader { kind, ..GroupHeader::default() },
                ..Default::default()
            };
            let id_in_use = |group_type: &str| {
                Err((ErrorCode::GroupIdNotFound, format!("The id {id} belongs to a {group_type} group.")))
            };
            match groups.find_mut(id) {
                None => {}
                Some(Group::Share(_)) => return id_in_use("share"),
                Some(Group::Assigned(old)) if !guard!(GroupIdOfOneType, old.is_empty()) => {
                    return id_in_use(old.type_name());
                }
                Some(Group::Assigned(old)) => {
                    self.plan.append(RecordKey::Topology.tombstone(id));
                    group.header.epoch = old.header.epoch;
                }
                Some(Group::Classic(old)) => {
                    group.adopt_classic_members(old, &heartbeat.context.environment)?;
                    group.history = std::mem::take(&mut old.rebalances);
                }
            }
            self.log_new_group(&mut group);
            groups.replace(id, group);
        }
        Ok(groups.get_mut(id).expect("the group existed or was just created"))
    }

    /// Logs a newly created or converted consumer or streams group, starts its next epoch, and arms the timers
    /// of its members. The header record, which stores the group's type and epoch, follows the member records,
    /// because they take effect only once it exists.
    fn log_new_group(&mut self, group: &mut AssignedGroup) {
        for (id, member) in &group.members {
            self.plan.append(RecordKey::Profile(id.clone()).record(&group.id, &member.profile));
            self.plan.append(RecordKey::Assignment(id.clone()).record(&group.id, &member.current));
        }
        for id in group.members.keys().cloned().collect::<Vec<_>>() {
            self.renew_session(group, &id);
            self.set_member_awaited(group, &id, !group.members[&id].current.revoking.is_empty());
        }
        match group.is_empty() {
            true => self.bump_group_epoch(group),
            false => self.invalidate_target(
                group,
                "",
                "it changed from the classic protocol to the consumer protocol",
            ),
        }
        if self.durable.groups.contains_key(&group.id) {
            self.plan.append(records::group_tombstone(&group.id));
        }
    }

    /// Converts a consumer or streams group into a classic group if it is empty. Also converts a group that has
    /// only classic members, if the migration policy allows downgrades and the group has finished rebalancing:
    /// all members then have the same epoch, which becomes their generation, so no offset commit is rejected.
    /// Does nothing if the classic group's record would be too large.
    pub(in super::super) fn try_downgrade(&mut self, groups: &mut GroupTable, group_id: &str) {
        let Some(group) = groups.get_mut::<AssignedGroup>(group_id) else { return };
        let is_allowed = group.is_empty()
            || group.environment.as_ref().is_some_and(|environment| environment.config.can_downgrade);
        if !(is_allowed && group.members.values().all(AssignedMember::is_classic) && group.is_reconciled()) {
            return;
        }
        let value = group.to_classic_metadata();
        let record = records::group_record(group_id, &value);
        if batch_bytes([&record]) > self.config.append_bytes_max {
            return;
        }
        self.plan.append(record);
        self.delete_group_records(group_id, group.members.keys());
        let mut classic = ClassicGroup::from_record(group_id, &value);
        classic.rebalances = std::mem::take(&mut group.history);
        self.resume_classic_group(&mut classic, &value);
        groups.replace(group_id, classic);
    }
}

impl AssignedGroup {
    /// Imports the members of the classic group `old`, with the partitions that they own. A group with members
    /// must be stable, consist of consumers whose assignments can be converted, and become a consumer group
    /// under a migration policy that allows upgrades. Otherwise this function fails.
    fn adopt_classic_members(
        &mut self,
        old: &ClassicGroup,
        environment: &GroupEnvironment,
    ) -> Result<(), ApiError> {
        self.header.epoch = old.generation.max(0);
        let rejection = |reason: &str| {
            (
                ErrorCode::GroupIdNotFound,
                format!("Group {} has classic members, and {reason}. Stop them first.", old.group_id),
            )
        };
        match old.state {
            ClassicGroupState::Empty => return Ok(()),
            _ if self.header.kind == AssignedGroupKind::Streams => {
                return Err(rejection("a streams group can have none"));
            }
            _ if !environment.config.can_upgrade => {
                return Err(rejection("group.consumer.migration.policy forbids the change"));
            }
            _ if !old.uses_consumer_protocol() => return Err(rejection("they are no consumers")),
            ClassicGroupState::Stable => {}
            // Partition ownership is only known between rebalances. Clients retry after this error.
            _ => {
                return Err((
                    ErrorCode::CoordinatorLoadInProgress,
                    "The classic group rebalances.".to_owned(),
                ));
            }
        }
        let decoded = old
            .members
            .values()
            .map(|member| Some((member, decode_classic_member(member, old.protocol.as_deref()?)?)));
        let decoded: Vec<_> = decoded
            .collect::<Option<_>>()
            .ok_or_else(|| rejection("their assignor sends data of its own"))?;
        let unowned = |group: &Self, topics| {
            let units = resolve_partitions(&environment.image, topics).into_iter();
            units
                .filter(|unit| group.holders_of(*unit).next().is_none())
                .map(|unit| (unit, old.generation))
                .collect()
        };
        for (member, (profile, _, assignment)) in &decoded {
            let (epoch, assigned) = (old.generation, unowned(self, &assignment.assigned_partitions));
            let current =
                CurrentAssignment { epoch, previous_epoch: epoch, assigned, ..CurrentAssignment::default() };
            let target = current.units().collect();
            self.insert_member(
                &member.member_id,
                AssignedMember { profile: profile.clone(), current, target, ..AssignedMember::default() },
            );
        }
        // Between the two rounds of a cooperative rebalance, members still own partitions that are assigned to
        // no member.
        for (member, (_, subscription, _)) in &decoded {
            let owned = planted!(UpgradeKeepsRevoking, &[][..], &subscription.owned_partitions[..]);
            let revoking = unowned(self, owned);
            let mut adopted = self.remove_member(&member.member_id);
            adopted.current.revoking = revoking;
            self.insert_member(&member.member_id, adopted);
        }
        Ok(())
    }

    fn to_classic_metadata(&self) -> GroupMetadataValue {
        let protocols = self
            .members
            .values()
            .next()
            .into_iter()
            .flat_map(|member| member.profile.protocols.iter().flatten());
        let protocol =
            protocols.map(|(name, _)| name).find(|name| self.is_supported_by_classic_members(name));
        let member =
            |(id, AssignedMember { profile, current, .. }): (&String, &AssignedMember)| MemberMetadata {
                member_id: id.clone(),
                group_instance_id: profile.instance_id.clone(),
                client_id: profile.client_id.clone(),
                client_host: profile.client_host.clone(),
                rebalance_timeout: profile.rebalance_timeout_ms,
                session_timeout: profile.session_timeout_ms,
                subscription: profile
                    .protocols
                    .iter()
                    .flatten()
                    .find(|(name, _)| Some(name) == protocol)
                    .map(|(_, metadata)| metadata.clone().into())
                    .unwrap_or_default(),
                assignment: self.encode_classic_assignment(&self.last_image(), current.assigned.keys()),
            };
        GroupMetadataValue {
            protocol_type: CONSUMER_PROTOCOL_TYPE.to_owned(),
            generation: self.header.epoch - planted!(DowngradeKeepsEpoch, 1, 0),
            protocol: protocol.cloned(),
            // No member knows that it is the leader. A record without a leader makes the group rebalance, also
            // after a failover.
            leader: None,
            current_state_timestamp: self.header.epoch_start_ms,
            members: self.members.iter().map(member).collect(),
        }
    }
}

/// Decodes a classic member's subscription and assignment. Returns `None` if either is malformed, or if a
/// custom assignor relies on user data in the assignment.
fn decode_classic_member(
    member: &classic::ClassicMember,
    protocol: &str,
) -> Option<(MemberProfile, ConsumerProtocolSubscription, ConsumerProtocolAssignment)> {
    let subscription = decode_embedded(&member.metadata_of(Some(protocol)))?;
    let assignment: ConsumerProtocolAssignment =
        if member.assignment.is_empty() { Default::default() } else { decode_embedded(&member.assignment)? };
    let profile = MemberProfile {
        instance_id: member.group_instance_id.clone(),
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        session_timeout_ms: member.session_timeout_ms,
        rebalance_timeout_ms: member.rebalance_timeout_ms,
        ..classic_profile(&subscription, &member.protocols)
    };
    let is_upgradable = UPGRADABLE_ASSIGNORS.contains(&protocol)
        || assignment.user_data.as_ref().is_none_or(bytes::Bytes::is_empty);
    is_upgradable.then_some((profile, subscription, assignment))
}
