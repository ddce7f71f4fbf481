//! The history of the simulated members' assignments and running tasks, and the oracles O22 and O52 that check
//! it.

use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::time::Instant;

use super::Group;
use super::streams::Topology;
use super::tasks::{Role, Selection, Task, Tasks};

/// Identifies a simulated member by its group and its index in the group. The key stays the same across
/// restarts.
pub(super) type Seat = (Group, usize);

/// The current state of a live member, as published for the oracles.
#[derive(Clone, Debug, Default)]
pub(super) struct Standing {
    /// The member id. Empty until the coordinator has assigned an id to a classic member.
    pub(super) member_id: String,
    /// The member epoch or generation, or 0 while the member is not in the group.
    pub(super) epoch: i32,
    pub(super) working: Tasks,
    /// Whether the member still has to revoke tasks, finish a rebalance, or send a changed subscription.
    pub(super) is_busy: bool,
    pub(super) subscription: Selection,
    /// The Streams process id. `None` unless the member belongs to a streams group.
    pub(super) process: Option<String>,
    /// The time before which none of the coordinator's timeouts for this member can expire, so the member is
    /// certain to stay in the group.
    pub(super) safe_until: Instant,
}

/// The members' states and assignments in one run, shared by all clients of the workload and checked by its
/// oracles.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    /// The first violation that the driver has not collected yet, as the oracle's code and a description.
    pub(crate) complaint: Option<(&'static str, String)>,
    /// Whether fault injection has ended. Members then stop restarting and resubscribing.
    pub(crate) is_calm: bool,
    /// Whether `group.consumer.migration.policy` may reject a member because of its protocol.
    pub(crate) restricts_migration: bool,
    /// The topology that the members of [`WorkloadGroup::Streams`] run.
    pub(super) topology: Topology,
    pub(super) members: SortedMap<Seat, Standing>,
    /// The groups that the operator, after the faults, found to contain only live members or to be deleted.
    pub(super) cleared: SortedSet<Group>,
    /// The groups that have members in this run.
    pub(super) groups: SortedSet<Group>,
    /// The index of the member that owns each task, by group, task and epoch.
    owners: SortedMap<(Group, Task, i32), usize>,
}

impl Ledger {
    pub(super) fn complain(&mut self, oracle: &'static str, what: String) {
        self.complaint.get_or_insert((oracle, what));
    }

    /// Records a member's assignment, and checks that no active task has two owners in one epoch (O22).
    pub(super) fn assigned(&mut self, (group, number): Seat, epoch: i32, tasks: &Tasks) {
        // The contested group is deleted repeatedly, which restarts its epochs.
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

    /// Whether `task` was assigned to another member in an epoch after `epoch`.
    pub(super) fn has_moved(&self, (group, number): Seat, task: Task, epoch: i32) -> bool {
        let mut later = self.owners.range((group, task, epoch + 1)..(group, task, i32::MAX));
        later.any(|(_, owner)| *owner != number)
    }

    /// O52: checks that a member does not start a task that another member is still running, unless one of them
    /// has missed a deadline. Threads of one Streams process share state files, so they may not even hold
    /// standby copies of each other's tasks.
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
                "{group:?}: member {number} starts {task:?}, but member {other} still runs it in epoch {}, {:?} before \
                 its first deadline",
                standing.epoch,
                standing.safe_until.since(now)
            );
            self.complain("O52", what);
        }
    }
}
