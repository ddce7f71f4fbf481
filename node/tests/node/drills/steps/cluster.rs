//! Steps that move replicas, leaders and votes. None of them may lose anything, but for an unclean election.

use crate::drills::claims::{self, confirm};
use crate::drills::drill::Drill;
use crate::drills::failure::Checked;
use crate::drills::plan::Dice;
use crate::drills::views::{self, listed};
use crate::drills::way_out;

/// Whether the command has ended with exit code 0.
fn succeeds(drill: &mut Drill, dice: &mut Dice, words: &str) -> bool {
    drill.order(dice, "", &format!("cluster {words}")).success.is_some()
}

/// Moves a topic to some nodes, or cancels all moves.
pub(super) fn reassign(drill: &mut Drill, dice: &mut Dice) -> Checked {
    let topic = dice.pick(&["orders", "pairs"]);
    let mut to = dice.shuffled(drill.nodes());
    to.truncate(dice.pick(&[2, 3]));
    let words = format!("reassign {topic} --to {} --replication-factor {}", listed(&to), to.len());
    match dice.below(6) {
        0 => _ = succeeds(drill, dice, "reassign --cancel"),
        1 => _ = succeeds(drill, dice, &format!("{words} --no-wait")),
        _ if succeeds(drill, dice, &words) => {
            let has_moved =
                |replicas: &[i64]| replicas.len() == to.len() && to.iter().all(|id| replicas.contains(id));
            let look = |drill: &mut Drill| views::partitions(drill, topic);
            confirm(drill, look, |partitions| partitions.iter().all(|it| has_moved(&it.replicas)))?;
        }
        _ => {}
    }
    Ok(())
}

/// One of the commands that need no argument.
pub(super) fn balance(drill: &mut Drill, dice: &mut Dice) -> Checked {
    let words = dice.pick(&[
        "rebalance-replicas --execute",
        "rebalance-replicas --execute",
        "rebalance-replicas",
        "rebalance-leaders",
        "elect --all",
        "elect --all --unclean",
        "reassign --internal",
        "features upgrade",
    ]);
    succeeds(drill, dice, words);
    Ok(())
}

/// Drains a node, and mostly undrains it again.
pub(super) fn drain(drill: &mut Drill, dice: &mut Dice) -> Checked {
    let node = drill.pick_node(dice);
    // In a cluster that is not whole, a drained node may have to lead again at once.
    if succeeds(drill, dice, &format!("drain {node} --wait 2")) && drill.is_whole {
        let look = |drill: &mut Drill| views::partitions(drill, "orders pairs");
        confirm(drill, look, |partitions| partitions.iter().all(|it| it.leader != Some(node)))?;
    }
    if !dice.one_in(3) {
        succeeds(drill, dice, &format!("undrain {node}"));
    }
    Ok(())
}

/// Gives a node a vote, takes it, or moves it to a disk that may not be new at all.
pub(super) fn voter(drill: &mut Drill, dice: &mut Dice) -> Checked {
    let node = drill.pick_node(dice);
    let Some(voters) = views::voters(drill) else { return Ok(()) };
    if dice.one_in(3) {
        succeeds(drill, dice, &format!("replace {node} --wait 2"));
    } else if !voters.contains(&node) {
        if succeeds(drill, dice, &format!("add-voter {node}")) {
            confirm(drill, views::voters, |voters| voters.contains(&node))?;
        }
    } else if succeeds(drill, dice, &format!("remove-voter {node}")) {
        confirm(drill, views::voters, |voters| !voters.contains(&node))?;
    }
    Ok(())
}

/// Takes the fourth node away, as the manual says. Later steps start it again.
pub(super) fn decommission(drill: &mut Drill, dice: &mut Dice) -> Checked {
    if drill.shape.nodes < 4 || !succeeds(drill, dice, "decommission 4") {
        return Ok(());
    }
    let look = |drill: &mut Drill| views::partitions(drill, "orders pairs");
    confirm(drill, look, |partitions| partitions.iter().all(|it| !it.replicas.contains(&4)))?;
    confirm(drill, views::voters, |voters| !voters.contains(&4))?;
    drill.end(4, false)?;
    succeeds(drill, dice, "decommission 4");
    Ok(())
}

/// An impatient operator accepts a loss in a partition, which may not even need an election.
pub(super) fn elect_unclean(drill: &mut Drill, dice: &mut Dice) -> Checked {
    let Some(partitions) = views::partitions(drill, "orders pairs") else { return Ok(()) };
    let any = dice.pick(&partitions);
    let leaderless = partitions.into_iter().find(|partition| partition.leader.is_none());
    way_out::elect_unclean(drill, &leaderless.unwrap_or(any));
    Ok(())
}

/// The gate of a rolling restart.
pub(super) fn gate(drill: &mut Drill, dice: &mut Dice) -> Checked {
    if succeeds(drill, dice, "under-replicated --wait 2") {
        claims::replicas_are_complete(drill)?;
    }
    Ok(())
}
