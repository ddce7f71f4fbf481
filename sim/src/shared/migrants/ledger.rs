//! What the members were told and what they do, and the oracles O22 and O52 over it.

use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::time::Instant;

use super::Group;
use super::streams::Topology;
use super::tasks::{Role, Selection, Task, Tasks};

/// A member's group, and its number there. It keeps both over all its restarts.
pub(super) type Seat = (Group, usize);

/// What a living member does now.
#[derive(Clone, Debug, Default)]
pub(super) struct Standing {
    /// Empty until a classic member has been given one.
    pub(super) member_id: String,
    /// 0 while it is outside of the group.
    pub(super) epoch: i32,
    pub(super) working: Tasks,
    /// Whether it has still to let go, to join, or to say something.
    pub(super) is_busy: bool,
    pub(super) subscription: Selection,
    /// Only members of streams groups have one.
    pub(super) process: Option<String>,
    /// No deadline of its coordinator ends before this moment, so it is certain to be a member until then.
    pub(super) safe_until: Instant,
}

#[derive(Debug, Default)]
pub(crate) struct Ledger {
    /// The first oracle that complained.
    pub(crate) complaint: Option<(&'static str, String)>,
    /// The faults are over: members stay as they are.
    pub(crate) is_calm: bool,
    /// Whether `group.consumer.migration.policy` may refuse a member for its protocol.
    pub(crate) restricts_migration: bool,
    /// That of [`Group::Streams`].
    pub(super) topology: Topology,
    pub(super) members: SortedMap<Seat, Standing>,
    /// The groups in which the operator has seen the living members only, after the faults.
    pub(super) cleared: SortedSet<Group>,
    /// The groups of this run.
    pub(super) groups: SortedSet<Group>,
    /// The owner of each task in each epoch.
    owners: SortedMap<(Group, Task, i32), usize>,
}

impl Ledger {
    pub(super) fn complain(&mut self, oracle: &'static str, what: String) {
        self.complaint.get_or_insert((oracle, what));
    }

    /// O22: a task has one owner in an epoch.
    pub(super) fn assigned(&mut self, (group, number): Seat, epoch: i32, tasks: &Tasks) {
        // The epochs of a group begin again after it was deleted.
        if group == Group::Contested {
            return;
        }
        for task in tasks.iter().filter(|task| task.role == Role::Active && task.is_lasting()) {
            let owner = *self.owners.entry((group, *task, epoch)).or_insert(number);
            if owner != number {
                self.complain(
                    "O22",
                    format!("{group:?}, epoch {epoch}: members {owner} and {number} own {task:?}"),
                );
            }
        }
    }

    /// Whether another member has got the task in a later epoch.
    pub(super) fn has_moved(&self, (group, number): Seat, task: Task, epoch: i32) -> bool {
        let mut later = self.owners.range((group, task, epoch + 1)..(group, task, i32::MAX));
        later.any(|(_, owner)| *owner != number)
    }

    /// O52: a member begins no task on which another one still works, unless either has missed a deadline. Threads of one
    /// process share their files, so they do not even keep a copy of each other's tasks.
    pub(super) fn begins(&mut self, (group, number): Seat, process: Option<&str>, task: Task, now: Instant) {
        let others = self.members.iter().filter(|((of, other), _)| *of == group && *other != number);
        let mut safe = others.filter(|(_, other)| task.is_lasting() && now < other.safe_until);
        let rival = safe.find(|(_, other)| {
            let is_same_process = process.is_some() && other.process.as_deref() == process;
            let mut copies = other.working.iter().filter(|held| held.as_active() == task.as_active());
            copies.any(|held| is_same_process || (held.role, task.role) == (Role::Active, Role::Active))
        });
        if let Some(((_, other), standing)) = rival {
            let what = format!(
                "{group:?}: member {number} begins {task:?}, and member {other} still works on it in epoch {}, {:?} before \
                 its first deadline",
                standing.epoch,
                standing.safe_until.since(now)
            );
            self.complain("O52", what);
        }
    }
}
