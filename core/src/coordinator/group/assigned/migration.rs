//! Converts a group to another type. An empty group can change between classic, consumer and streams, and a
//! group with members can migrate between classic and consumer while they continue to consume. The epoch
//! continues from the generation and vice versa, and committed offsets are retained.

use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, GroupMetadataValue, MemberMetadata,
};

use super::super::classic::{self, CONSUMER, ClassicGroup, ClassicGroupState};
use super::super::{Group, GroupPlanner, Groups, records};
use super::classic_members::{classic_profile, embedded, units_of};
use super::membership::{Beat, JOINS, unknown};
use super::records::{CurrentAssignment, Header, Kind, Profile, RecordKey};
use super::{ApiError, AssignedGroup, Environment, Member};
use crate::coordinator::batch_bytes;
use crate::{guard, planted};

/// The classic assignors whose members need only a list of partitions from the leader, so that an upgrade to a
/// consumer group can discard the assignment's user data.
const PLAIN_ASSIGNORS: [&str; 4] = ["range", "roundrobin", "sticky", "cooperative-sticky"];

impl GroupPlanner<'_> {
    /// Returns the consumer or streams group that a heartbeat addresses. For a joining member, creates the
    /// group or converts an existing group of another type if necessary.
    pub(super) fn group_for<'g>(
        &mut self,
        groups: &'g mut Groups,
        kind: Kind,
        beat: &Beat<'_>,
    ) -> Result<&'g mut AssignedGroup, ApiError> {
        let id = beat.group_id;
        if groups.get::<AssignedGroup>(id).is_none_or(|group| group.header.kind != kind) {
            if beat.epoch != JOINS {
                return Err(unknown(id, beat.member_id));
            }
            let mut group = AssignedGroup {
                id: id.to_owned(),
                header: Header { kind, ..Header::default() },
                ..Default::default()
            };
            let taken =
                |by: &str| Err((ErrorCode::GroupIdNotFound, format!("The id {id} belongs to a {by} group.")));
            match groups.any_mut(id) {
                None => {}
                Some(Group::Share(_)) => return taken("share"),
                Some(Group::Assigned(old)) if !guard!(GroupIdOfOneType, old.is_empty()) => {
                    return taken(old.type_name());
                }
                Some(Group::Assigned(old)) => {
                    self.plan.append(RecordKey::Topology.tombstone(id));
                    group.header.epoch = old.header.epoch;
                }
                Some(Group::Classic(old)) => {
                    group.adopt(old, &beat.context.environment)?;
                    group.history = std::mem::take(&mut old.rebalances);
                }
            }
            self.found(&mut group);
            groups.replace(id, group);
        }
        Ok(groups.get_mut(id).expect("the group existed or was just created"))
    }

    /// Logs a newly created or converted group, and arms the timers of its members. The header record follows
    /// the member records, which take effect only once the header exists.
    fn found(&mut self, group: &mut AssignedGroup) {
        for (id, member) in &group.members {
            self.plan.append(RecordKey::Profile(id.clone()).record(&group.id, &member.profile));
            self.plan.append(RecordKey::Assignment(id.clone()).record(&group.id, &member.current));
        }
        for id in group.members.keys().cloned().collect::<Vec<_>>() {
            self.keep_alive(group, &id);
            self.await_member(group, &id, !group.members[&id].current.revoking.is_empty());
        }
        match group.is_empty() {
            true => self.next_epoch(group),
            false => self.change(group, "", "it changed from the classic protocol to the consumer protocol"),
        }
        if self.durable.groups.contains_key(&group.id) {
            self.plan.append(records::group_tombstone(&group.id));
        }
    }

    /// Converts a consumer or streams group into a classic group if it is empty or has only classic members,
    /// and otherwise does nothing. The conversion waits until all members have the same epoch, which becomes
    /// their generation, so that no offset commit is rejected.
    pub(in super::super) fn downgrade(&mut self, groups: &mut Groups, group_id: &str) {
        let Some(group) = groups.get_mut::<AssignedGroup>(group_id) else { return };
        let may = group.is_empty() || group.environment.as_ref().is_some_and(|it| it.config.may_downgrade);
        if !(may && group.members.values().all(Member::is_classic) && group.is_settled()) {
            return;
        }
        let value = group.as_classic();
        let record = records::group_record(group_id, &value);
        if batch_bytes([&record]) > self.config.append_bytes_max {
            return;
        }
        self.plan.append(record);
        self.erase(group_id, group.members.keys());
        let mut classic = ClassicGroup::from_record(group_id, &value);
        classic.rebalances = std::mem::take(&mut group.history);
        self.resume(&mut classic, &value);
        groups.replace(group_id, classic);
    }
}

impl AssignedGroup {
    /// Imports the members of the classic group `old`, with the partitions that they own. Fails if the group
    /// cannot be upgraded in its current state.
    fn adopt(&mut self, old: &ClassicGroup, environment: &Environment) -> Result<(), ApiError> {
        self.header.epoch = old.generation.max(0);
        let refusal = |why: &str| {
            (
                ErrorCode::GroupIdNotFound,
                format!("Group {} has classic members, and {why}. Stop them first.", old.group_id),
            )
        };
        match old.state {
            ClassicGroupState::Empty => return Ok(()),
            _ if self.header.kind == Kind::Streams => return Err(refusal("a streams group can have none")),
            _ if !environment.config.may_upgrade => {
                return Err(refusal("group.consumer.migration.policy forbids the change"));
            }
            _ if !old.uses_consumer_protocol() => return Err(refusal("they are no consumers")),
            ClassicGroupState::Stable => {}
            // Partition ownership is only known between rebalances. Clients retry after this error.
            _ => {
                return Err((
                    ErrorCode::CoordinatorLoadInProgress,
                    "The classic group rebalances.".to_owned(),
                ));
            }
        }
        let read =
            old.members.values().map(|member| Some((member, read_member(member, old.protocol.as_deref()?)?)));
        let read: Vec<_> =
            read.collect::<Option<_>>().ok_or_else(|| refusal("their assignor sends data of its own"))?;
        let free = |group: &Self, topics| {
            let units = units_of(&environment.image, topics).into_iter();
            units
                .filter(|unit| group.holders_of(*unit).next().is_none())
                .map(|unit| (unit, old.generation))
                .collect()
        };
        for (member, (profile, _, assignment)) in &read {
            let (epoch, assigned) = (old.generation, free(self, &assignment.assigned_partitions));
            let current =
                CurrentAssignment { epoch, previous_epoch: epoch, assigned, ..CurrentAssignment::default() };
            let target = current.units().collect();
            self.insert(
                &member.member_id,
                Member { profile: profile.clone(), current, target, ..Member::default() },
            );
        }
        // Between the two rounds of a cooperative rebalance, members still own partitions that are assigned to
        // no member.
        for (member, (_, subscription, _)) in &read {
            let owned = planted!(UpgradeKeepsRevoking, &[][..], &subscription.owned_partitions[..]);
            let revoking = free(self, owned);
            let mut adopted = self.take(&member.member_id);
            adopted.current.revoking = revoking;
            self.insert(&member.member_id, adopted);
        }
        Ok(())
    }

    fn as_classic(&self) -> GroupMetadataValue {
        let offers = self
            .members
            .values()
            .next()
            .into_iter()
            .flat_map(|member| member.profile.protocols.iter().flatten());
        let protocol = offers.map(|(name, _)| name).find(|name| self.all_offer(name));
        let member = |(id, Member { profile, current, .. }): (&String, &Member)| MemberMetadata {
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
                .map(|(_, it)| it.clone().into())
                .unwrap_or_default(),
            assignment: self.classic_assignment(&self.last_image(), current.assigned.keys()),
        };
        GroupMetadataValue {
            protocol_type: CONSUMER.to_owned(),
            generation: self.header.epoch - planted!(DowngradeKeepsEpoch, 1, 0),
            protocol: protocol.cloned(),
            // No member knows that it is the leader. A record without a leader makes the group rebalance, also
            // after a failover.
            leader: None,
            current_state_timestamp: self.header.since_ms,
            members: self.members.iter().map(member).collect(),
        }
    }
}

/// Decodes a classic member's subscription and assignment. Returns `None` if either is malformed, or if a
/// custom assignor relies on user data in the assignment.
fn read_member(
    member: &classic::Member,
    protocol: &str,
) -> Option<(Profile, ConsumerProtocolSubscription, ConsumerProtocolAssignment)> {
    let subscription = embedded(&member.metadata_of(Some(protocol)))?;
    let assignment: ConsumerProtocolAssignment =
        if member.assignment.is_empty() { Default::default() } else { embedded(&member.assignment)? };
    let profile = Profile {
        instance_id: member.group_instance_id.clone(),
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        session_timeout_ms: member.session_timeout_ms,
        rebalance_timeout_ms: member.rebalance_timeout_ms,
        ..classic_profile(&subscription, &member.protocols)
    };
    let is_plain = PLAIN_ASSIGNORS.contains(&protocol)
        || assignment.user_data.as_ref().is_none_or(bytes::Bytes::is_empty);
    is_plain.then_some((profile, subscription, assignment))
}
