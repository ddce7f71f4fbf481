//! Steps that change replicas, leaders and voters. Only an unclean election may lose data.

use crate::drills::claims::{self, confirm};
use crate::drills::drill::Drill;
use crate::drills::failure::DrillResult;
use crate::drills::plan::Rng;
use crate::drills::recovery;
use crate::drills::views::{self, join_ids};

/// Runs a `cluster` subcommand, and returns whether any run exited with 0.
fn succeeds(drill: &mut Drill, rng: &mut Rng, args: &str) -> bool {
    drill.run_unreliably(rng, "", &format!("cluster {args}")).success.is_some()
}

/// Reassigns a topic to random nodes, or cancels all reassignments.
pub(super) fn reassign(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    let topic = rng.pick(&["orders", "pairs"]);
    let mut to = rng.shuffled(drill.nodes());
    to.truncate(rng.pick(&[2, 3]));
    let args = format!("reassign {topic} --to {} --replication-factor {}", join_ids(&to), to.len());
    match rng.below(6) {
        0 => _ = succeeds(drill, rng, "reassign --cancel"),
        1 => _ = succeeds(drill, rng, &format!("{args} --no-wait")),
        _ if succeeds(drill, rng, &args) => {
            let has_moved =
                |replicas: &[i64]| replicas.len() == to.len() && to.iter().all(|id| replicas.contains(id));
            let observe = |drill: &mut Drill| views::partitions(drill, topic);
            confirm(drill, observe, |partitions| partitions.iter().all(|it| has_moved(&it.replicas)))?;
        }
        _ => {}
    }
    Ok(())
}

/// Runs one of the maintenance commands that need no node or topic.
pub(super) fn balance(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    let args = rng.pick(&[
        "rebalance-replicas --execute",
        "rebalance-replicas --execute",
        "rebalance-replicas",
        "rebalance-leaders",
        "elect --all",
        "elect --all --unclean",
        "reassign --internal",
        "features upgrade",
    ]);
    succeeds(drill, rng, args);
    Ok(())
}

/// Drains a node, and usually undrains it again.
pub(super) fn drain(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    let node = drill.pick_node(rng);
    // In a degraded cluster, a drained node may have to become a leader again immediately.
    if succeeds(drill, rng, &format!("drain {node} --wait 2")) && drill.is_healthy {
        let observe = |drill: &mut Drill| views::partitions(drill, "orders pairs");
        confirm(drill, observe, |partitions| partitions.iter().all(|it| it.leader != Some(node)))?;
    }
    if !rng.one_in(3) {
        succeeds(drill, rng, &format!("undrain {node}"));
    }
    Ok(())
}

/// Adds or removes a voter, or runs `cluster replace` for a node whose disk may not have changed.
pub(super) fn voter(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    let node = drill.pick_node(rng);
    let Some(voters) = views::voters(drill) else { return Ok(()) };
    if rng.one_in(3) {
        succeeds(drill, rng, &format!("replace {node} --wait 2"));
    } else if !voters.contains(&node) {
        if succeeds(drill, rng, &format!("add-voter {node}")) {
            confirm(drill, views::voters, |voters| voters.contains(&node))?;
        }
    } else if succeeds(drill, rng, &format!("remove-voter {node}")) {
        confirm(drill, views::voters, |voters| !voters.contains(&node))?;
    }
    Ok(())
}

/// Decommissions node 4 as the manual describes. Later steps start it again.
pub(super) fn decommission(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    if drill.config.nodes < 4 || !succeeds(drill, rng, "decommission 4") {
        return Ok(());
    }
    let observe = |drill: &mut Drill| views::partitions(drill, "orders pairs");
    confirm(drill, observe, |partitions| partitions.iter().all(|it| !it.replicas.contains(&4)))?;
    confirm(drill, views::voters, |voters| !voters.contains(&4))?;
    drill.stop(4, false)?;
    succeeds(drill, rng, "decommission 4");
    Ok(())
}

/// Requests an unclean election, even for a partition that may not need one.
pub(super) fn elect_unclean(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    let Some(partitions) = views::partitions(drill, "orders pairs") else { return Ok(()) };
    let any = rng.pick(&partitions);
    let leaderless = partitions.into_iter().find(|partition| partition.leader.is_none());
    recovery::elect_unclean(drill, &leaderless.unwrap_or(any));
    Ok(())
}

/// Runs the check that gates a rolling restart.
pub(super) fn gate(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    if succeeds(drill, rng, "under-replicated --wait 2") {
        claims::confirm_replicas_complete(drill)?;
    }
    Ok(())
}
