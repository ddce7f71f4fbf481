//! From the log to groups, and the checks that the two agree.

use super::super::audit::{same, session};
use super::super::{GroupPlanner, GroupTimer, Groups, records};
use super::records::{RecordKey, Role};
use super::streams::Application;
use super::{AssignedDurable, AssignedGroup, Member};

impl GroupPlanner<'_> {
    /// Takes up the groups of the log. A change of protocol may have been cut between two batches: the header decides, and what is
    /// left of the other side is deleted.
    pub(in super::super) fn resume_assigned(&mut self, groups: &mut Groups) {
        for (id, logged) in &self.durable.assigned {
            let Some(header) = logged.header else {
                self.erase(id, logged.profiles.keys().chain(logged.current.keys()));
                continue;
            };
            if self.durable.groups.contains_key(id) {
                self.plan.append(records::group_tombstone(id));
            }
            let application = Application::from_record(logged.topology.as_deref());
            let mut group = AssignedGroup { id: id.clone(), header, application, ..Default::default() };
            for (member_id, profile) in &logged.profiles {
                let current = logged.current.get(member_id).cloned().unwrap_or_default();
                let (target, is_awaited) =
                    (current.assigned.keys().copied().collect(), !current.revoking.is_empty());
                group.insert(
                    member_id,
                    Member { profile: profile.clone(), current, target, ..Default::default() },
                );
                self.keep_alive(&group, member_id);
                self.await_member(&mut group, member_id, is_awaited);
            }
            groups.replace(id, group);
        }
    }

    /// Deletes the records of a group with these members. Its offsets stay.
    pub(in super::super) fn erase<'m>(
        &mut self,
        group_id: &str,
        member_ids: impl IntoIterator<Item = &'m String>,
    ) {
        self.plan.append(RecordKey::Header.tombstone(group_id));
        self.plan.append(RecordKey::Topology.tombstone(group_id));
        member_ids.into_iter().for_each(|member_id| self.erase_member(group_id, member_id));
    }
}

impl AssignedGroup {
    /// The target and all that it is computed from come back with the next heartbeats.
    pub(in super::super) fn compare(&self, reloaded: &Self) -> Result<(), String> {
        let Self {
            header,
            members,
            instances,
            holders,
            application,
            id: _,
            environment: _,
            patterns: _,
            target: _,
            history: _,
        } = self;
        same("header", header, &reloaded.header)?;
        same("instances", instances, &reloaded.instances)?;
        same("holders", holders, &reloaded.holders)?;
        same("topology", &application.topology, &reloaded.application.topology)?;
        same("the number of members", &members.len(), &reloaded.members.len())?;
        members.iter().try_for_each(
            |(id, Member { profile, current, target: _, awaited_since: _, progress: _ })| {
                same(
                    id,
                    &Some((profile, current)),
                    &reloaded.members.get(id).map(|it| (&it.profile, &it.current)),
                )
            },
        )
    }

    /// Without one of these, a dead or stuck member would keep its partitions for ever.
    pub(in super::super) fn deadlines(&self) -> impl Iterator<Item = GroupTimer> {
        let is_awaited =
            |member: &Member| member.awaited_since.is_some() || !member.current.revoking.is_empty();
        let awaited = self.members.iter().filter(move |(_, member)| is_awaited(member));
        let releases =
            awaited.map(|(id, _)| GroupTimer::Release { group_id: self.id.clone(), member_id: id.clone() });
        self.members.keys().map(|id| session(&self.id, id)).chain(releases)
    }

    pub(in super::super) fn assert_logged(&self, logged: Option<&AssignedDurable>) {
        let logged = logged.expect("a group that the broker assigns is logged");
        assert_eq!(logged.header, Some(self.header));
        assert!(self.members.keys().eq(logged.profiles.keys()), "members are logged");
        for (id, Member { current, .. }) in &self.members {
            assert!(logged.current.get(id).is_none_or(|logged| logged == current), "holdings are logged");
            assert!(current.epoch <= self.header.epoch, "no member is ahead of its group");
        }
        let active = self.holders.iter().map(|(unit, _)| unit).filter(|unit| unit.role == Role::Active);
        assert!(active.is_sorted_by(|a, b| a < b), "a partition has one owner (O22)");
    }
}
