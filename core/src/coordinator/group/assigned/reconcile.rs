//! The way of one member from what it holds to its target: it lets go, gets the group's epoch, and gets what is free.

use super::super::{GroupEvent, GroupPlanner, GroupTimer};
use super::records::{CurrentAssignment, PartitionOrTask, RecordKey, Role};
use super::{AssignedGroup, Member, Partitions};
use crate::time::from_millis;
use crate::{guard, planted};

impl Member {
    /// A copy of a task's state stays until the task itself arrives, so that the state is not built twice.
    fn keeps(&self, unit: PartitionOrTask) -> bool {
        let task = unit.with(Role::Active);
        self.target.contains(&unit)
            || (self.target.contains(&task) && !self.current.assigned.contains_key(&task))
    }
}

/// Whether a member says that it has this unit. One that missed the answer in which its copy became the task still names the copy.
fn claims(owned: &Partitions, unit: PartitionOrTask) -> bool {
    let names_a_copy =
        || [Role::Standby, Role::Warmup].into_iter().any(|role| owned.contains(&unit.with(role)));
    owned.contains(&unit) || (unit.role == Role::Active && names_a_copy())
}

impl AssignedGroup {
    /// A unit has one active holder. Threads of one process share their state's directory, so only one of them has a task.
    fn is_free_for(&self, member_id: &str, unit: PartitionOrTask) -> bool {
        let process = |id: &str| &self.members[id].profile.process_id;
        let mut others = self.holders_of(unit).filter(|(_, holder)| *holder != member_id);
        let is_taken = others.any(|(role, holder)| {
            let is_same_process = planted!(OneCopyPerProcess, false, process(holder) == process(member_id));
            (role, unit.role) == (Role::Active, Role::Active) || is_same_process
        });
        guard!(PartitionReleased, !is_taken)
    }

    /// A static member may come back in another process. It does not inherit a task of which that process has a copy already.
    /// `member` is outside of the group meanwhile.
    pub(super) fn revoke_tasks_of_its_process(&self, member: &mut Member) {
        let is_in_its_process =
            |holder: &str| self.members[holder].profile.process_id == member.profile.process_id;
        let is_shared =
            |unit: &PartitionOrTask| self.holders_of(*unit).any(|(_, holder)| is_in_its_process(holder));
        let shared = member.current.assigned.take_if(|unit, _| is_shared(unit));
        member.current.revoking.extend(shared);
    }

    /// What a member holds after its next step, if it can take one. `owned` is what it says that it has.
    pub(super) fn next_holdings(
        &self,
        member_id: &str,
        owned: Option<&Partitions>,
    ) -> Option<CurrentAssignment> {
        let (member, epoch) = (&self.members[member_id], self.header.epoch);
        let owns_any = |current: &CurrentAssignment| {
            // A member that leaves the list out still has all that it had.
            let owns = |unit: &PartitionOrTask| {
                owned.map_or(planted!(SilenceReleasesNothing, false, true), |owned| claims(owned, *unit))
            };
            current.revoking.keys().any(owns)
        };
        let is_done = member.current.epoch == epoch && !member.current.is_away && member.has_its_target();
        if is_done || owns_any(&member.current) {
            return None;
        }
        let (assigned, revoking) = member
            .current
            .assigned
            .iter()
            .map(|(unit, since)| (*unit, *since))
            .partition(|(unit, _)| member.keeps(*unit));
        let mut next = CurrentAssignment { assigned, revoking, is_away: false, ..member.current };
        if owns_any(&next) {
            // A commit in the member's epoch is good for any partition, so all are freed together, when that epoch ends.
            next.revoking.extend(&member.current.revoking);
            return Some(next);
        }
        next.revoking.clear();
        next.epoch = epoch;
        for unit in &member.target {
            if !next.assigned.contains_key(unit) && self.is_free_for(member_id, *unit) {
                next.assigned.remove(&unit.with(Role::Standby));
                next.assigned.remove(&unit.with(Role::Warmup));
                next.assigned.insert(*unit, epoch);
            }
        }
        Some(next).filter(|next| *next != member.current)
    }
}

impl GroupPlanner<'_> {
    /// Takes the next step of a member that has named this epoch. Returns whether it needs to hear its assignment.
    pub(super) fn reconcile(
        &mut self,
        group: &mut AssignedGroup,
        member_id: &str,
        named_epoch: i32,
        owned: Option<&Partitions>,
    ) -> bool {
        self.refresh_target(group);
        let held = &group.members[member_id].current;
        let mut is_news =
            named_epoch != held.epoch || owned.is_some_and(|owned| !held.assigned.keys().eq(owned));
        if let Some(mut next) = group.next_holdings(member_id, owned) {
            is_news |= next.assigned != held.assigned;
            if next.epoch != held.epoch {
                next.previous_epoch = if named_epoch > 0 { named_epoch } else { held.epoch };
            }
            self.hold(group, member_id, next);
            // It has done its part: the time for a further revocation begins anew.
            self.await_member(group, member_id, false);
        }
        self.await_member(group, member_id, !group.members[member_id].current.revoking.is_empty());
        if group.history.is_open() && group.is_settled() {
            group.history.settle(self.now.wall);
            let (epoch, members) = (group.header.epoch, group.members.len());
            self.plan.event(GroupEvent::Settled { group_id: group.id.clone(), epoch, members });
        }
        is_news
    }

    /// A member that is away reads nothing, so nobody waits for it to let go.
    pub(super) fn release_for_absent(&mut self, group: &mut AssignedGroup, member_id: &str) {
        let member = &group.members[member_id];
        let mut current = member.current.clone();
        current.revoking.clear();
        current.assigned.retain(|unit, _| member.keeps(*unit));
        self.hold(group, member_id, current);
        self.await_member(group, member_id, false);
    }

    /// Sets and logs what a member holds.
    pub(super) fn hold(&mut self, group: &mut AssignedGroup, member_id: &str, current: CurrentAssignment) {
        let old = &group.members[member_id].current;
        if *old == current {
            return;
        }
        self.plan.append(RecordKey::Assignment(member_id.to_owned()).record(&group.id, &current));
        if (&old.assigned, &old.revoking) == (&current.assigned, &current.revoking) {
            group.member_mut(member_id).current = current;
        } else {
            let member = group.take(member_id);
            group.insert(member_id, Member { current, ..member });
            group.application.touch();
        }
    }

    /// Begins or ends the wait for a member. It has its rebalance time-out.
    pub(super) fn await_member(&mut self, group: &mut AssignedGroup, member_id: &str, is_awaited: bool) {
        if group.members[member_id].awaited_since.is_some() == is_awaited {
            return;
        }
        let timer = GroupTimer::Release { group_id: group.id.clone(), member_id: member_id.to_owned() };
        let member = group.member_mut(member_id);
        member.awaited_since = is_awaited.then_some(self.now.mono);
        match is_awaited {
            true => self.plan.arm(timer, self.now.mono + from_millis(member.profile.rebalance_timeout_ms)),
            false => planted!(ReleaseEndsDeadline, (), self.plan.cancel(timer)),
        }
    }
}
