//! L4: checks that, after the faults, each group's assignment covers exactly the partitions or tasks in the
//! final metadata.

use highwater_core::sorted::SortedSet;
use highwater_protocol::Uuid;

use super::ledger::Standing;
use super::tasks::{FLEETING, Role, Source, Task, Topics};
use super::{Group, Ledger, STANDBYS};

impl Ledger {
    /// L4: checks that every group has converged. An error contains the oracle's code and describes what has
    /// not happened yet.
    pub(crate) fn is_settled(&self, topics: &Topics) -> Result<(), (&'static str, String)> {
        for &group in &self.groups {
            let of_group = self.members.iter().filter(|((of, _), _)| *of == group);
            let members: Vec<&Standing> = of_group.map(|(_, standing)| standing).collect();
            let verdict = have_one_epoch(&members).and_then(|()| match group {
                Group::Consumers => partitions_have_readers(&members, topics, 1),
                Group::Share => partitions_have_readers(&members, topics, members.len()),
                Group::Streams => self.tasks_run(&members, topics),
                Group::Contested => Ok(()),
            });
            verdict.map_err(|why| ("L4", format!("{group:?} has not settled: {why}; {members:?}")))?;
            if !self.cleared.contains(&group) {
                return Err((
                    "L4",
                    format!("{group:?} still has a dead member, or is not described as stable"),
                ));
            }
        }
        Ok(())
    }

    /// Checks that each Streams task is active on exactly one member, that each stateful task has as many
    /// standbys as the other processes allow, and that the active tasks are balanced.
    fn tasks_run(&self, members: &[&Standing], topics: &Topics) -> Result<(), String> {
        let tasks = self.topology.tasks(topics);
        let processes: SortedSet<_> = members.iter().map(|member| &member.process).collect();
        let mut expected = 0;
        for &(task, has_state) in &tasks {
            let standbys = if has_state { STANDBYS.min(processes.len() - 1) } else { 0 };
            for (role, wanted) in [(Role::Active, 1), (Role::Standby, standbys)] {
                let task = Task { role, ..task };
                let found = members.iter().filter(|member| member.working.contains(&task)).count();
                if found != wanted {
                    return Err(format!("{found} members have {task:?}"));
                }
                expected += wanted;
            }
        }
        if members.iter().map(|member| member.working.len()).sum::<usize>() != expected {
            return Err(format!("members have more than these tasks and their standbys: {tasks:?}"));
        }
        let active =
            |member: &&Standing| member.working.iter().filter(|task| task.role == Role::Active).count();
        if members.iter().map(active).any(|count| count > tasks.len().div_ceil(members.len())) {
            return Err("one member runs more than its share of the tasks".to_owned());
        }
        Ok(())
    }
}

fn have_one_epoch(members: &[&Standing]) -> Result<(), String> {
    let is_at_rest =
        |member: &&Standing| member.epoch > 0 && !member.is_busy && member.epoch == members[0].epoch;
    if members.iter().all(is_at_rest) { Ok(()) } else { Err("members are still rebalancing".to_owned()) }
}

/// Checks that each subscribed partition has between 1 and `readers_max` subscribers that read it, and that no
/// member reads any other partition.
fn partitions_have_readers(members: &[&Standing], topics: &Topics, readers_max: usize) -> Result<(), String> {
    let fleeting = [Source::Fleeting(topics.id(FLEETING)), Source::Fleeting(Uuid::ZERO)];
    let mut accounted = 0;
    for (name, sources) in [(&*topics.main, &[Source::Main][..]), (FLEETING, &fleeting[..])] {
        let subscribes = |member: &&&Standing| {
            if name == FLEETING { member.subscription.has_fleeting } else { member.subscription.has_main }
        };
        let subscribers: Vec<_> = members.iter().filter(subscribes).collect();
        if subscribers.is_empty() {
            continue;
        }
        for partition in 0..topics.partitions(name) {
            let reads = |member: &Standing| {
                sources.iter().any(|source| member.working.contains(&Task::active(*source, partition)))
            };
            let readers = subscribers.iter().filter(|member| reads(member)).count();
            if !(1..=readers_max).contains(&readers) {
                return Err(format!("{readers} subscribers read {name}-{partition}"));
            }
            accounted += readers;
        }
    }
    if members.iter().map(|member| member.working.len()).sum::<usize>() != accounted {
        return Err(format!("a member reads a partition that it has not subscribed to, or that is not in {topics:?}"));
    }
    Ok(())
}
