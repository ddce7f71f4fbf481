//! The history of the simulated members' assignments and running tasks, and the oracles O22 and O52 that check
//! it.

use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::time::Instant;

use super::WorkloadGroup;
use super::streams::AppTopology;
use super::tasks::{MemberTask, MemberTasks, TaskRole, TopicSelection};

/// Identifies a simulated member by its group and its index in the group. The key stays the same across
/// restarts.
pub(super) type MemberKey = (WorkloadGroup, usize);

/// The current state of a live simulated group member, which the member publishes so that the simulator can
/// check it against the other members.
#[derive(Clone, Debug, Default)]
pub(super) struct MemberState {
    /// The member id. Empty until the coordinator has assigned an id to a classic member.
    pub(super) member_id: String,
    /// The member epoch or generation, or 0 while the member is not in the group.
    pub(super) epoch: i32,
    pub(super) owned: MemberTasks,
    /// Whether the member still has to revoke tasks, finish a rebalance, or send a changed subscription.
    pub(super) is_busy: bool,
    pub(super) subscription: TopicSelection,
    /// The Streams process id. `None` unless the member belongs to a streams group.
    pub(super) process: Option<String>,
    /// The time before which none of the coordinator's timeouts for this member can expire, so the member is
    /// certain to stay in the group.
    pub(super) safe_until: Instant,
}

/// The states and assignments of the simulated group members in one run. All clients of the workload share it,
/// and use it to check invariants such as single ownership of a task.
#[derive(Debug, Default)]
pub(crate) struct MembershipHistory {
    /// The first invariant violation that the simulator has not collected yet, as the invariant's code (such as
    /// `O22`) and a description.
    pub(crate) violation: Option<(&'static str, String)>,
    /// Whether fault injection has ended. Members then stop restarting and resubscribing.
    pub(crate) have_faults_ended: bool,
    /// Whether `group.consumer.migration.policy` may reject a member because of its protocol.
    pub(crate) is_migration_restricted: bool,
    /// The Kafka Streams topology that the members of the streams group ([`WorkloadGroup::Streams`]) run.
    pub(super) topology: AppTopology,
    pub(super) members: SortedMap<MemberKey, MemberState>,
    /// The groups that the simulated admin client, after fault injection ended, found to be stable with only
    /// live members, or to be deleted.
    pub(super) clean_groups: SortedSet<WorkloadGroup>,
    /// The groups that have members in this run.
    pub(super) groups: SortedSet<WorkloadGroup>,
    /// The index of the member that owns each task, by group, task and epoch.
    owners: SortedMap<(WorkloadGroup, MemberTask, i32), usize>,
}

impl MembershipHistory {
    pub(super) fn report_violation(&mut self, oracle: &'static str, message: String) {
        self.violation.get_or_insert((oracle, message));
    }

    /// Records the tasks (partitions or Streams tasks) that a member was assigned in `epoch`, and checks that
    /// no active task has two owners in one epoch (O22). Ignores the group and the topic that the workload
    /// repeatedly deletes.
    pub(super) fn record_assignment(&mut self, (group, number): MemberKey, epoch: i32, tasks: &MemberTasks) {
        // The contested group is deleted repeatedly, which restarts its epochs.
        if group == WorkloadGroup::Contested {
            return;
        }
        for task in tasks.iter().filter(|task| task.role == TaskRole::Active && task.has_stable_identity()) {
            let owner = *self.owners.entry((group, *task, epoch)).or_insert(number);
            if owner != number {
                self.report_violation(
                    "O22",
                    format!("{group:?}, epoch {epoch}: members {owner} and {number} own {task:?}"),
                );
            }
        }
    }

    /// Whether `task` was assigned to another member in an epoch after `epoch`.
    pub(super) fn was_reassigned(&self, (group, number): MemberKey, task: MemberTask, epoch: i32) -> bool {
        let mut later = self.owners.range((group, task, epoch + 1)..(group, task, i32::MAX));
        later.any(|(_, owner)| *owner != number)
    }

    /// O52: checks that a member does not start an active task (a partition or a Streams task) that another
    /// member is still running. A violation is recorded in `violation`.
    ///
    /// `process` is the member's Streams process id. Threads of one process share state files, so they may not
    /// even hold standby copies of each other's tasks.
    ///
    /// Ignores members whose session or rebalance timeout may have expired, and partitions of the topic that
    /// the workload repeatedly deletes.
    pub(super) fn check_task_start(
        &mut self,
        (group, number): MemberKey,
        process: Option<&str>,
        task: MemberTask,
        now: Instant,
    ) {
        let others =
            self.members.iter().filter(|((other_group, other), _)| *other_group == group && *other != number);
        let mut live_members =
            others.filter(|(_, other)| task.has_stable_identity() && now < other.safe_until);
        let conflict = live_members.find(|(_, other)| {
            let is_same_process = process.is_some() && other.process.as_deref() == process;
            let mut copies =
                other.owned.iter().filter(|owned_task| owned_task.as_active() == task.as_active());
            copies.any(|owned_task| {
                is_same_process || (owned_task.role, task.role) == (TaskRole::Active, TaskRole::Active)
            })
        });
        if let Some(((_, other), member)) = conflict {
            let message = format!(
                "{group:?}: member {number} starts {task:?}, but member {other} still runs it in epoch {}, {:?} before \
                 its first deadline",
                member.epoch,
                member.safe_until.since(now)
            );
            self.report_violation("O52", message);
        }
    }
}
