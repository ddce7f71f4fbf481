//! Computes the target assignment of a streams group. Stateful tasks are balanced first, and then all tasks
//! together. A stateful task stays with its current owner until the next owner has warmed up a copy of the
//! state.

use super::super::assignor::{self, MemberPlacement, UnitPool};
use super::super::records::{PartitionOrTask, TaskRole};
use super::super::{AssignedGroup, AssignedMember, UnitSet};
use super::ChangelogProgress;
use crate::config::AssignedGroupConfig;
use crate::sorted::{SortedMap, SortedSet};
use crate::time::Instant;
use crate::time::from_millis;

impl ChangelogProgress {
    /// Returns whether the group still expects the member's first report of changelog offsets.
    const fn may_still_report(&self) -> bool {
        self.offsets.is_none() && !self.is_overdue
    }

    /// Checks whether the member has missed the deadline for its first report of changelog offsets, so that the
    /// group stops waiting for that report. The deadline is two `task_offset_interval_ms` after the member's
    /// first heartbeat. Called for each heartbeat. Sets `is_overdue`, and returns `true` only for the call that
    /// sets it.
    pub(super) fn check_overdue(&mut self, now: Instant, config: &AssignedGroupConfig) -> bool {
        let since = *self.first_heartbeat_at.get_or_insert(now);
        let is_late =
            self.may_still_report() && now.since(since) > 2 * from_millis(config.task_offset_interval_ms);
        self.is_overdue |= is_late;
        is_late
    }

    /// Returns whether the member's copy of the task's state lags by at most `lag_max` offsets, and `false` if
    /// the end offset is unknown. Always `true` for a member that has reported no offsets at all, so that no
    /// task waits for it.
    pub(super) fn is_warm(&self, task: PartitionOrTask, lag_max: i64) -> bool {
        let Some(offsets) = &self.offsets else { return true };
        let position = offsets.get(&task).map_or(0, |offset| (*offset).max(0));
        self.end_offsets.get(&task).is_some_and(|end| end.saturating_sub(position) <= lag_max)
    }
}

/// The working state for computing the target assignment of a streams group. It identifies members by index.
struct TaskAssignmentBuilder<'a> {
    members: Vec<&'a AssignedMember>,
    /// For each task, the members that currently have it as an active, standby or warm-up task: their roles and
    /// indexes, sorted by role.
    copies: SortedMap<PartitionOrTask, SortedSet<(TaskRole, usize)>>,
    targets: Vec<UnitSet>,
}

impl AssignedGroup {
    pub(in super::super) fn assign_tasks(&self, config: &AssignedGroupConfig) -> Vec<UnitSet> {
        let tasks = self
            .target
            .sources
            .iter()
            .flat_map(|(source, count)| (0..*count).map(|index| PartitionOrTask::active(*source, index)));
        let has_state = |task: &PartitionOrTask| {
            self.application
                .subtopology(task.source)
                .is_some_and(|subtopology| !subtopology.state_changelog_topics.is_empty())
        };
        let (stateful, stateless): (Vec<_>, Vec<_>) = tasks.partition(has_state);
        let mut builder = TaskAssignmentBuilder::new(self.members.values().collect());
        builder.balance(stateful);
        let owners = builder
            .targets
            .iter()
            .enumerate()
            .flat_map(|(owner, tasks)| tasks.iter().map(move |task| (*task, owner)));
        let mut owners: Vec<_> = owners.collect();
        builder.balance(stateless);
        // Sort the warm-ups in progress first, so that they continue within the limit.
        owners.sort_by_key(|(task, _)| builder.copies_of(*task).all(|(role, _)| role != TaskRole::Warmup));
        let mut warmups = config.warmup_replicas_max;
        for (task, owner) in owners {
            let mut occupied = vec![owner];
            if let Some(current_owner) = builder.interim_owner(task, owner, config) {
                builder.targets[owner].remove(&task);
                builder.targets[current_owner].insert(task);
                let is_standby = builder.copies_of(task).any(|copy| copy == (TaskRole::Standby, owner));
                occupied = vec![current_owner];
                if warmups > 0 {
                    warmups -= 1;
                    builder.targets[owner].insert(task.with_role(if is_standby {
                        TaskRole::Standby
                    } else {
                        TaskRole::Warmup
                    }));
                    occupied.push(owner);
                }
            }
            builder.add_standbys(task, occupied, config.standby_replicas);
        }
        builder.targets
    }
}

impl<'a> TaskAssignmentBuilder<'a> {
    fn new(members: Vec<&'a AssignedMember>) -> Self {
        let mut copies = SortedMap::<_, SortedSet<_>>::new();
        for (index, member) in members.iter().enumerate() {
            for unit in member.current.assigned.keys() {
                copies.entry(unit.with_role(TaskRole::Active)).or_default().insert((unit.role, index));
            }
        }
        Self { targets: vec![UnitSet::new(); members.len()], members, copies }
    }

    fn process_id(&self, member: usize) -> Option<&'a str> {
        self.members[member].profile.process_id.as_deref()
    }

    fn copies_of(&self, task: PartitionOrTask) -> impl Iterator<Item = (TaskRole, usize)> {
        self.copies.get(&task).into_iter().flatten().copied()
    }

    /// Adds the tasks in `units` evenly to the members' target assignments, and moves as few tasks as possible.
    /// If the balance allows it, a task goes to the member that is warming it up. Without such a member, it
    /// goes to the member that runs it, or else to one that has a standby copy.
    fn balance(&mut self, units: Vec<PartitionOrTask>) {
        let holder = |task: &PartitionOrTask| {
            Some((*task, self.copies_of(*task).min_by_key(|(role, _)| *role != TaskRole::Warmup)?.1))
        };
        let mut on_disk = SortedMap::<PartitionOrTask, Vec<&str>>::new();
        for (index, member) in self.members.iter().enumerate() {
            let reported = member.progress.offsets.iter().flat_map(SortedMap::keys);
            for unit in member.current.assigned.keys().chain(reported) {
                on_disk.entry(unit.with_role(TaskRole::Active)).or_default().extend(self.process_id(index));
            }
        }
        let all_members = 0..self.members.len();
        let placement = MemberPlacement {
            locations: all_members.clone().map(|member| self.process_id(member)).collect(),
            holders: units.iter().filter_map(holder).collect(),
            data_locations: &|task| on_disk.get(&task).cloned().unwrap_or_default(),
        };
        assignor::extend_uniform(
            &placement,
            &[UnitPool { members: all_members.collect(), units }],
            &mut self.targets,
        );
    }

    /// Returns the member that has the state of `task` and must run it until its next `owner` has caught up.
    /// Returns `None` if the task can move now, which is always the case if warm-up replicas are disabled.
    fn interim_owner(
        &self,
        task: PartitionOrTask,
        owner: usize,
        config: &AssignedGroupConfig,
    ) -> Option<usize> {
        // If the next owner has the only copy, no other member could run the task in the meantime.
        let (_, current_owner) =
            self.copies_of(task).next().filter(|(_, current_owner)| *current_owner != owner)?;
        let is_ready = self.process_id(current_owner) == self.process_id(owner)
            || self.members[owner].progress.is_warm(task, config.recovery_lag_max);
        // After a failover the coordinator has no reports yet. Only members that report are given warm-ups, so
        // wait for this member's report.
        let is_awaiting_report = self.members[owner].progress.may_still_report()
            && self.copies_of(task).any(|copy| copy == (TaskRole::Warmup, owner));
        (config.warmup_replicas_max > 0 && (is_awaiting_report || !is_ready)).then_some(current_owner)
    }

    /// Assigns up to `count` standby copies of `task`, each in a process that none of the `occupied` members
    /// uses. Prefers members that already have a copy, then members in another rack, then the least loaded.
    fn add_standbys(&mut self, task: PartitionOrTask, mut occupied: Vec<usize>, count: usize) {
        for _ in 0..count {
            let rack = |member: usize| &self.members[member].profile.rack;
            let candidates = (0..self.members.len()).filter(|member| {
                occupied.iter().all(|other| self.process_id(*other) != self.process_id(*member))
            });
            let cost = |member: &usize| {
                let is_cold = self.copies_of(task).all(|(_, holder)| holder != *member);
                (
                    is_cold,
                    occupied.iter().any(|other| rack(*other) == rack(*member)),
                    self.targets[*member].len(),
                )
            };
            let Some(member) = candidates.min_by_key(cost) else { return };
            self.targets[member].insert(task.with_role(TaskRole::Standby));
            occupied.push(member);
        }
    }
}
