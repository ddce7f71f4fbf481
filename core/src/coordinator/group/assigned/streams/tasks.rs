//! The target of a streams group. Tasks with state are evened out first, and then all tasks together. A task with state
//! stays where it runs until its next owner has warmed up a copy.

use super::super::assignor::{self, Pool, Seats};
use super::super::records::{PartitionOrTask, Role};
use super::super::{AssignedGroup, Member, Partitions};
use super::Progress;
use crate::config::AssignedGroupConfig;
use crate::sorted::{SortedMap, SortedSet};
use crate::time::Instant;
use crate::time::from_millis;

impl Progress {
    /// Whether the member has not reported yet, and is not known as one that never does.
    const fn may_still_report(&self) -> bool {
        self.offsets.is_none() && !self.is_overdue
    }

    /// Counts a heartbeat. Returns whether the group gives up waiting for the first report now, after two of its intervals.
    pub(super) fn becomes_overdue(&mut self, now: Instant, config: &AssignedGroupConfig) -> bool {
        let since = *self.first_heartbeat_at.get_or_insert(now);
        let is_late =
            self.may_still_report() && now.since(since) > 2 * from_millis(config.task_offset_interval_ms);
        self.is_overdue |= is_late;
        is_late
    }

    /// Whether the member's copy is good enough to run the task. Nobody waits for a client that does not report.
    pub(super) fn is_warm(&self, task: PartitionOrTask, lag_max: i64) -> bool {
        let Some(offsets) = &self.offsets else { return true };
        let read = offsets.get(&task).map_or(0, |offset| (*offset).max(0));
        self.ends.get(&task).is_some_and(|end| end.saturating_sub(read) <= lag_max)
    }
}

struct Draft<'a> {
    members: Vec<&'a Member>,
    /// Who has which task now, in the order of the roles.
    copies: SortedMap<PartitionOrTask, SortedSet<(Role, usize)>>,
    targets: Vec<Partitions>,
}

impl AssignedGroup {
    pub(in super::super) fn assign_tasks(&self, config: &AssignedGroupConfig) -> Vec<Partitions> {
        let tasks = self
            .target
            .sources
            .iter()
            .flat_map(|(source, count)| (0..*count).map(|index| PartitionOrTask::active(*source, index)));
        let has_state = |task: &PartitionOrTask| {
            self.application.subtopology(task.source).is_some_and(|it| !it.state_changelog_topics.is_empty())
        };
        let (stateful, stateless): (Vec<_>, Vec<_>) = tasks.partition(has_state);
        let mut draft = Draft::new(self.members.values().collect());
        draft.spread(stateful);
        let owners = draft
            .targets
            .iter()
            .enumerate()
            .flat_map(|(owner, tasks)| tasks.iter().map(move |task| (*task, owner)));
        let mut owners: Vec<_> = owners.collect();
        draft.spread(stateless);
        // Warm-ups that have begun go on.
        owners.sort_by_key(|(task, _)| draft.copies_of(*task).all(|(role, _)| role != Role::Warmup));
        let mut warmups = config.warmups_max;
        for (task, owner) in owners {
            let mut busy = vec![owner];
            if let Some(runner) = draft.must_stay_with(task, owner, config) {
                draft.targets[owner].remove(&task);
                draft.targets[runner].insert(task);
                let is_standby = draft.copies_of(task).any(|copy| copy == (Role::Standby, owner));
                busy = vec![runner];
                if warmups > 0 {
                    warmups -= 1;
                    draft.targets[owner].insert(task.with(if is_standby {
                        Role::Standby
                    } else {
                        Role::Warmup
                    }));
                    busy.push(owner);
                }
            }
            draft.add_standbys(task, busy, config.standbys);
        }
        draft.targets
    }
}

impl<'a> Draft<'a> {
    fn new(members: Vec<&'a Member>) -> Self {
        let mut copies = SortedMap::<_, SortedSet<_>>::new();
        for (place, member) in members.iter().enumerate() {
            for unit in member.current.assigned.keys() {
                copies.entry(unit.with(Role::Active)).or_default().insert((unit.role, place));
            }
        }
        Self { targets: vec![Partitions::new(); members.len()], members, copies }
    }

    fn process(&self, member: usize) -> Option<&'a str> {
        self.members[member].profile.process_id.as_deref()
    }

    fn copies_of(&self, task: PartitionOrTask) -> impl Iterator<Item = (Role, usize)> {
        self.copies.get(&task).into_iter().flatten().copied()
    }

    /// Spreads the tasks evenly over the members, and moves as few as it can. A task's present owner is the member that warms it
    /// up. Without one it is the member that runs it, and then a member that has a standby of it.
    fn spread(&mut self, units: Vec<PartitionOrTask>) {
        let holder = |task: &PartitionOrTask| {
            Some((*task, self.copies_of(*task).min_by_key(|(role, _)| *role != Role::Warmup)?.1))
        };
        let mut on_disk = SortedMap::<PartitionOrTask, Vec<&str>>::new();
        for (place, member) in self.members.iter().enumerate() {
            let reported = member.progress.offsets.iter().flat_map(SortedMap::keys);
            for unit in member.current.assigned.keys().chain(reported) {
                on_disk.entry(unit.with(Role::Active)).or_default().extend(self.process(place));
            }
        }
        let everybody = 0..self.members.len();
        let seats = Seats {
            places: everybody.clone().map(|member| self.process(member)).collect(),
            holders: units.iter().filter_map(holder).collect(),
            places_of: &|task| on_disk.get(&task).cloned().unwrap_or_default(),
        };
        assignor::add(&seats, &[Pool { members: everybody.collect(), units }], &mut self.targets);
    }

    /// The member that has the task's state, if its next owner lacks it.
    fn must_stay_with(
        &self,
        task: PartitionOrTask,
        owner: usize,
        config: &AssignedGroupConfig,
    ) -> Option<usize> {
        // If the owner has the only copy, nobody else could run the task meanwhile.
        let (_, runner) = self.copies_of(task).next().filter(|(_, runner)| *runner != owner)?;
        let is_ready = self.process(runner) == self.process(owner)
            || self.members[owner].progress.is_warm(task, config.recovery_lag_max);
        // A new coordinator has no reports yet, but only members that report are given warm-ups.
        let is_unheard = self.members[owner].progress.may_still_report()
            && self.copies_of(task).any(|copy| copy == (Role::Warmup, owner));
        (config.warmups_max > 0 && (is_unheard || !is_ready)).then_some(runner)
    }

    /// Each standby is in a process of its own: where a copy is already, else in another rack, else with the least work.
    fn add_standbys(&mut self, task: PartitionOrTask, mut busy: Vec<usize>, count: usize) {
        for _ in 0..count {
            let rack = |member: usize| &self.members[member].profile.rack;
            let free = (0..self.members.len())
                .filter(|member| busy.iter().all(|other| self.process(*other) != self.process(*member)));
            let cost = |member: &usize| {
                let is_cold = self.copies_of(task).all(|(_, holder)| holder != *member);
                (is_cold, busy.iter().any(|other| rack(*other) == rack(*member)), self.targets[*member].len())
            };
            let Some(member) = free.min_by_key(cost) else { return };
            self.targets[member].insert(task.with(Role::Standby));
            busy.push(member);
        }
    }
}
