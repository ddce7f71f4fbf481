//! Reconciliation moves one member from its current assignment to its target assignment. The member first
//! revokes the partitions or tasks that it must give up, then enters the group epoch, and then receives new
//! ones as other members release them.
//!
//! A partition or an active task passes to another member only after its owner has released it or was removed
//! from the group, and only in a new epoch.

use super::super::{GroupEvent, GroupPlanner, GroupTimer};
use super::records::{CurrentAssignment, PartitionOrTask, RecordKey, TaskRole};
use super::{AssignedGroup, AssignedMember, UnitSet};
use crate::time::from_millis;
use crate::{guard, planted};

impl AssignedMember {
    /// Returns whether the member should retain the partition or task `unit`, which is the case if its target
    /// assignment includes it. If the target includes the active task, a standby or warm-up copy is also
    /// retained until the member receives that task, so that the state is not rebuilt.
    fn should_retain(&self, unit: PartitionOrTask) -> bool {
        let task = unit.with_role(TaskRole::Active);
        self.target.contains(&unit)
            || (self.target.contains(&task) && !self.current.assigned.contains_key(&task))
    }
}

/// Returns whether the partitions or tasks that a member reports as `owned` include `unit`. A reported standby
/// or warm-up copy also counts for the active task, because the member may have missed the response that
/// promoted the copy.
fn reports_owning(owned: &UnitSet, unit: PartitionOrTask) -> bool {
    let reports_copy = || {
        [TaskRole::Standby, TaskRole::Warmup].into_iter().any(|role| owned.contains(&unit.with_role(role)))
    };
    owned.contains(&unit) || (unit.role == TaskRole::Active && reports_copy())
}

impl AssignedGroup {
    /// Returns whether the partition or task `unit` can be assigned to the member now. Two members must not
    /// both own it as active. Two members of one Streams process must not both have a task in any role, because
    /// they share a state directory.
    fn is_free_for(&self, member_id: &str, unit: PartitionOrTask) -> bool {
        let process = |id: &str| &self.members[id].profile.process_id;
        let mut others = self.holders_of(unit).filter(|(_, holder)| *holder != member_id);
        let is_taken = others.any(|(role, holder)| {
            let is_same_process = planted!(OneCopyPerProcess, false, process(holder) == process(member_id));
            (role, unit.role) == (TaskRole::Active, TaskRole::Active) || is_same_process
        });
        guard!(PartitionReleased, !is_taken)
    }

    /// Revokes the tasks of `member` of which another member in the same process already has a copy. This
    /// happens when a static member returns in another process. The caller must have removed `member` from the
    /// group.
    pub(super) fn revoke_colocated_tasks(&self, member: &mut AssignedMember) {
        let is_in_same_process =
            |holder: &str| self.members[holder].profile.process_id == member.profile.process_id;
        let is_shared =
            |unit: &PartitionOrTask| self.holders_of(*unit).any(|(_, holder)| is_in_same_process(holder));
        let shared = member.current.assigned.take_if(|unit, _| is_shared(unit));
        member.current.revoking.extend(shared);
    }

    /// Computes the member's assignment after one more step towards its target assignment: either it must
    /// revoke partitions or tasks, or it enters the group epoch and receives those that are free. Returns
    /// `None` if no step is possible or needed. `owned` contains the partitions or tasks that the member
    /// reports as its own, if it sent a list.
    pub(super) fn next_assignment(
        &self,
        member_id: &str,
        owned: Option<&UnitSet>,
    ) -> Option<CurrentAssignment> {
        let (member, epoch) = (&self.members[member_id], self.header.epoch);
        let owns_revoked = |current: &CurrentAssignment| {
            // A member that omits the list still owns everything that it owned before.
            let owns = |unit: &PartitionOrTask| {
                owned.map_or(planted!(SilenceReleasesNothing, false, true), |owned| {
                    reports_owning(owned, *unit)
                })
            };
            current.revoking.keys().any(owns)
        };
        let is_reconciled =
            member.current.epoch == epoch && !member.current.is_offline && member.has_reached_target();
        if is_reconciled || owns_revoked(&member.current) {
            return None;
        }
        let (assigned, revoking) = member
            .current
            .assigned
            .iter()
            .map(|(unit, since)| (*unit, *since))
            .partition(|(unit, _)| member.should_retain(*unit));
        let mut next = CurrentAssignment { assigned, revoking, is_offline: false, ..member.current };
        if owns_revoked(&next) {
            // A commit with the member's current epoch is valid for any partition, so all revoked partitions
            // are released together when the member leaves that epoch.
            next.revoking.extend(&member.current.revoking);
            return Some(next);
        }
        next.revoking.clear();
        next.epoch = epoch;
        for unit in &member.target {
            if !next.assigned.contains_key(unit) && self.is_free_for(member_id, *unit) {
                next.assigned.remove(&unit.with_role(TaskRole::Standby));
                next.assigned.remove(&unit.with_role(TaskRole::Warmup));
                next.assigned.insert(*unit, epoch);
            }
        }
        Some(next).filter(|next| *next != member.current)
    }
}

impl GroupPlanner<'_> {
    /// Updates the group's target assignment if necessary, and moves one member a step towards it.
    /// `reported_epoch` and `owned` are the epoch and the partitions or tasks from the member's request.
    /// Returns whether the response must include the member's assignment.
    pub(super) fn reconcile(
        &mut self,
        group: &mut AssignedGroup,
        member_id: &str,
        reported_epoch: i32,
        owned: Option<&UnitSet>,
    ) -> bool {
        self.refresh_target(group);
        let current = &group.members[member_id].current;
        let mut needs_assignment =
            reported_epoch != current.epoch || owned.is_some_and(|owned| !current.assigned.keys().eq(owned));
        if let Some(mut next) = group.next_assignment(member_id, owned) {
            needs_assignment |= next.assigned != current.assigned;
            if next.epoch != current.epoch {
                next.previous_epoch = if reported_epoch > 0 { reported_epoch } else { current.epoch };
            }
            self.set_assignment(group, member_id, next);
            // The member has completed its step, so any further revocation starts a new rebalance timeout.
            self.set_member_awaited(group, member_id, false);
        }
        self.set_member_awaited(group, member_id, !group.members[member_id].current.revoking.is_empty());
        if group.history.is_rebalancing() && group.is_reconciled() {
            group.history.record_completion(self.now.wall);
            let (epoch, members) = (group.header.epoch, group.members.len());
            self.plan.log_event(GroupEvent::Reconciled { group_id: group.id.clone(), epoch, members });
        }
        needs_assignment
    }

    /// Immediately releases the partitions or tasks that an offline static member must give up. The member is
    /// not consuming, so the group does not wait for a confirmation.
    pub(super) fn revoke_from_offline_member(&mut self, group: &mut AssignedGroup, member_id: &str) {
        let member = &group.members[member_id];
        let mut current = member.current.clone();
        current.revoking.clear();
        current.assigned.retain(|unit, _| member.should_retain(*unit));
        self.set_assignment(group, member_id, current);
        self.set_member_awaited(group, member_id, false);
    }

    /// Sets a member's current assignment, and logs it if it changed.
    pub(super) fn set_assignment(
        &mut self,
        group: &mut AssignedGroup,
        member_id: &str,
        current: CurrentAssignment,
    ) {
        let old = &group.members[member_id].current;
        if *old == current {
            return;
        }
        self.plan.append(RecordKey::Assignment(member_id.to_owned()).record(&group.id, &current));
        if (&old.assigned, &old.revoking) == (&current.assigned, &current.revoking) {
            group.member_mut(member_id).current = current;
        } else {
            let member = group.remove_member(member_id);
            group.insert_member(member_id, AssignedMember { current, ..member });
            group.application.record_change();
        }
    }

    /// Starts or stops waiting for a member to revoke partitions or to rejoin, by arming or cancelling its
    /// rebalance timeout.
    pub(super) fn set_member_awaited(
        &mut self,
        group: &mut AssignedGroup,
        member_id: &str,
        is_awaited: bool,
    ) {
        if group.members[member_id].awaited_since.is_some() == is_awaited {
            return;
        }
        let timer = GroupTimer::Reconcile { group_id: group.id.clone(), member_id: member_id.to_owned() };
        let member = group.member_mut(member_id);
        member.awaited_since = is_awaited.then_some(self.now.mono);
        match is_awaited {
            true => self.plan.arm(timer, self.now.mono + from_millis(member.profile.rebalance_timeout_ms)),
            false => planted!(ReleaseEndsDeadline, (), self.plan.cancel(timer)),
        }
    }
}
