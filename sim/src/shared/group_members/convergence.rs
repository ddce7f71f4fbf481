//! L4: checks that, after the faults, each group's assignment covers exactly the partitions or tasks in the
//! final metadata.

use highwater_core::sorted::SortedSet;
use highwater_protocol::Uuid;

use super::history::MemberState;
use super::tasks::{MemberTask, TRANSIENT_TOPIC, TaskRole, TaskSource, WorkloadTopics};
use super::{MembershipHistory, STANDBY_REPLICAS, WorkloadGroup};

impl MembershipHistory {
    /// Checks the liveness property L4 after fault injection has ended: every group is stable, has no dead
    /// member, and has assigned all its partitions or tasks. An error contains the code `L4` and describes the
    /// unmet condition.
    pub(crate) fn check_converged(&self, topics: &WorkloadTopics) -> Result<(), (&'static str, String)> {
        for &group in &self.groups {
            let group_members = self.members.iter().filter(|((member_group, _), _)| *member_group == group);
            let members: Vec<&MemberState> = group_members.map(|(_, state)| state).collect();
            let result = check_stable_epoch(&members).and_then(|()| match group {
                WorkloadGroup::Consumers => check_partitions_assigned(&members, topics, 1),
                WorkloadGroup::Share => check_partitions_assigned(&members, topics, members.len()),
                WorkloadGroup::Streams => self.check_streams_tasks(&members, topics),
                WorkloadGroup::Contested => Ok(()),
            });
            result.map_err(|reason| ("L4", format!("{group:?} has not settled: {reason}; {members:?}")))?;
            if !self.clean_groups.contains(&group) {
                return Err((
                    "L4",
                    format!("{group:?} still has a dead member, or is not described as stable"),
                ));
            }
        }
        Ok(())
    }

    /// Checks the final assignment of the streams group:
    /// - Each task is active on exactly one member.
    /// - Each stateful task has `STANDBY_REPLICAS` standbys, or fewer if there are too few other processes.
    /// - Members run no other tasks.
    /// - No member has more active tasks than the average, rounded up.
    fn check_streams_tasks(&self, members: &[&MemberState], topics: &WorkloadTopics) -> Result<(), String> {
        let tasks = self.topology.tasks(topics);
        let processes: SortedSet<_> = members.iter().map(|member| &member.process).collect();
        let mut expected = 0;
        for &(task, has_state) in &tasks {
            let standbys = if has_state { STANDBY_REPLICAS.min(processes.len() - 1) } else { 0 };
            for (role, expected_copies) in [(TaskRole::Active, 1), (TaskRole::Standby, standbys)] {
                let task = MemberTask { role, ..task };
                let copies = members.iter().filter(|member| member.owned.contains(&task)).count();
                if copies != expected_copies {
                    return Err(format!("{copies} members have {task:?}"));
                }
                expected += expected_copies;
            }
        }
        if members.iter().map(|member| member.owned.len()).sum::<usize>() != expected {
            return Err(format!("members have more than these tasks and their standbys: {tasks:?}"));
        }
        let active =
            |member: &&MemberState| member.owned.iter().filter(|task| task.role == TaskRole::Active).count();
        if members.iter().map(active).any(|count| count > tasks.len().div_ceil(members.len())) {
            return Err("one member runs more than its share of the tasks".to_owned());
        }
        Ok(())
    }
}

fn check_stable_epoch(members: &[&MemberState]) -> Result<(), String> {
    let is_stable =
        |member: &&MemberState| member.epoch > 0 && !member.is_busy && member.epoch == members[0].epoch;
    if members.iter().all(is_stable) { Ok(()) } else { Err("members are still rebalancing".to_owned()) }
}

/// Checks that each subscribed partition has between 1 and `readers_max` subscribers that read it, and that no
/// member reads any other partition.
fn check_partitions_assigned(
    members: &[&MemberState],
    topics: &WorkloadTopics,
    readers_max: usize,
) -> Result<(), String> {
    let transient = [TaskSource::Transient(topics.id(TRANSIENT_TOPIC)), TaskSource::Transient(Uuid::ZERO)];
    let mut accounted = 0;
    for (name, sources) in [(&*topics.main, &[TaskSource::Main][..]), (TRANSIENT_TOPIC, &transient[..])] {
        let is_subscribed = |member: &&&MemberState| {
            if name == TRANSIENT_TOPIC {
                member.subscription.has_transient
            } else {
                member.subscription.has_main
            }
        };
        let subscribers: Vec<_> = members.iter().filter(is_subscribed).collect();
        if subscribers.is_empty() {
            continue;
        }
        for partition in 0..topics.partitions(name) {
            let reads = |member: &MemberState| {
                sources.iter().any(|source| member.owned.contains(&MemberTask::active(*source, partition)))
            };
            let readers = subscribers.iter().filter(|member| reads(member)).count();
            if !(1..=readers_max).contains(&readers) {
                return Err(format!("{readers} subscribers read {name}-{partition}"));
            }
            accounted += readers;
        }
    }
    if members.iter().map(|member| member.owned.len()).sum::<usize>() != accounted {
        return Err(format!(
            "a member reads a partition that it has not subscribed to, or that is not in {topics:?}"
        ));
    }
    Ok(())
}
