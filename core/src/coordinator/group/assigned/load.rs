//! Loads consumer groups and streams groups from the durable state, and checks that the groups in memory agree
//! with the log.

use super::super::audit::{check_equal, session_timer};
use super::super::{GroupPlanner, GroupTable, GroupTimer, records};
use super::records::{RecordKey, TaskRole};
use super::streams::StreamsApplication;
use super::{AssignedDurable, AssignedGroup, AssignedMember};

impl GroupPlanner<'_> {
    /// Loads the logged consumer groups and streams groups, and arms their timers.
    ///
    /// A failover may have interrupted a protocol migration between two batches. If the group has a header
    /// record, this function deletes the leftover classic record; otherwise it deletes the leftover member
    /// records.
    pub(in super::super) fn resume_assigned(&mut self, groups: &mut GroupTable) {
        for (id, logged) in &self.durable.assigned {
            let Some(header) = logged.header else {
                self.delete_group_records(id, logged.profiles.keys().chain(logged.current.keys()));
                continue;
            };
            if self.durable.groups.contains_key(id) {
                self.plan.append(records::group_tombstone(id));
            }
            let application = StreamsApplication::from_record(logged.topology.as_deref());
            let mut group = AssignedGroup { id: id.clone(), header, application, ..Default::default() };
            for (member_id, profile) in &logged.profiles {
                let current = logged.current.get(member_id).cloned().unwrap_or_default();
                let (target, is_awaited) =
                    (current.assigned.keys().copied().collect(), !current.revoking.is_empty());
                group.insert_member(
                    member_id,
                    AssignedMember { profile: profile.clone(), current, target, ..Default::default() },
                );
                self.renew_session(&group, member_id);
                self.set_member_awaited(&mut group, member_id, is_awaited);
            }
            groups.replace(id, group);
        }
    }

    /// Appends tombstones for a consumer or streams group and the given members. The group's committed offsets
    /// are retained.
    pub(in super::super) fn delete_group_records<'m>(
        &mut self,
        group_id: &str,
        member_ids: impl IntoIterator<Item = &'m String>,
    ) {
        self.plan.append(RecordKey::Header.tombstone(group_id));
        self.plan.append(RecordKey::Topology.tombstone(group_id));
        member_ids.into_iter().for_each(|member_id| self.delete_member_records(group_id, member_id));
    }
}

impl AssignedGroup {
    /// Checks that this group would survive a failover, by comparing it with the group `reloaded` from the log.
    /// The error describes the first difference. Ignores state that is not logged, such as the target
    /// assignment and its inputs, which the next heartbeats restore.
    pub(in super::super) fn compare(&self, reloaded: &Self) -> Result<(), String> {
        let Self {
            header,
            members,
            instances,
            holders,
            application,
            id: _,
            environment: _,
            pattern_matches: _,
            target: _,
            history: _,
        } = self;
        check_equal("header", header, &reloaded.header)?;
        check_equal("instances", instances, &reloaded.instances)?;
        check_equal("holders", holders, &reloaded.holders)?;
        check_equal("topology", &application.topology, &reloaded.application.topology)?;
        check_equal("the number of members", &members.len(), &reloaded.members.len())?;
        members.iter().try_for_each(
            |(id, AssignedMember { profile, current, target: _, awaited_since: _, progress: _ })| {
                check_equal(
                    id,
                    &Some((profile, current)),
                    &reloaded.members.get(id).map(|member| (&member.profile, &member.current)),
                )
            },
        )
    }

    /// Returns the timers that must be armed for this group. If one were missing, a dead or stuck member would
    /// own its partitions forever.
    pub(in super::super) fn required_timers(&self) -> impl Iterator<Item = GroupTimer> {
        let is_awaited =
            |member: &AssignedMember| member.awaited_since.is_some() || !member.current.revoking.is_empty();
        let awaited = self.members.iter().filter(move |(_, member)| is_awaited(member));
        let reconcile_timers =
            awaited.map(|(id, _)| GroupTimer::Reconcile { group_id: self.id.clone(), member_id: id.clone() });
        self.members.keys().map(|id| session_timer(&self.id, id)).chain(reconcile_timers)
    }

    pub(in super::super) fn assert_logged(&self, logged: Option<&AssignedDurable>) {
        let logged = logged.expect("a consumer or streams group must be logged");
        assert_eq!(logged.header, Some(self.header));
        assert!(self.members.keys().eq(logged.profiles.keys()), "the members must match the log");
        for (id, AssignedMember { current, .. }) in &self.members {
            assert!(
                logged.current.get(id).is_none_or(|logged| logged == current),
                "assignments must match the log"
            );
            assert!(current.epoch <= self.header.epoch, "a member epoch must not exceed the group epoch");
        }
        let active = self.holders.iter().map(|(unit, _)| unit).filter(|unit| unit.role == TaskRole::Active);
        assert!(active.is_sorted_by(|a, b| a < b), "a partition has one owner (O22)");
    }
}
