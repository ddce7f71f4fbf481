//! Steps that stop, kill and start nodes.

use super::{PARTITIONS, data, disks};
use crate::drills::drill::Drill;
use crate::drills::failure::{Checked, Failure, Oracle};
use crate::drills::plan::Dice;
use crate::drills::{claims, views};

/// Settings in which one node may differ. None of them permits a loss, and none makes a node sync its logs.
const ODD_SETTINGS: [&str; 10] = [
    "min.insync.replicas=1",
    "min.insync.replicas=1",
    "min.insync.replicas=2",
    "offsets.topic.num.partitions=3",
    "offsets.topic.replication.factor=2",
    "default.replication.factor=1",
    "broker.session.timeout.ms=4000",
    "replica.lag.time.max.ms=1500",
    "message.max.bytes=100000",
    "metadata.log.max.record.bytes.between.snapshots=512",
];

/// Stops or kills a node, which stays away.
pub(super) fn stop(drill: &mut Drill, dice: &mut Dice) -> Checked {
    let node = drill.pick_node(dice);
    // Without a majority, the following steps would only run into their time limits. An outage does go that far.
    let is_another_away = drill.running.len() < drill.nodes().len();
    if is_another_away || drill.shape.nodes == 1 {
        return restart(drill, dice);
    }
    drill.end(node, dice.one_in(2))
}

/// Starts all nodes that are away.
pub(super) fn start(drill: &mut Drill, dice: &mut Dice) -> Checked {
    dice.shuffled(drill.nodes()).into_iter().try_for_each(|node| drill.start(node))
}

pub(super) fn restart(drill: &mut Drill, dice: &mut Dice) -> Checked {
    let node = drill.pick_node(dice);
    drill.end(node, dice.one_in(2))?;
    drill.start(node)
}

/// Restarts a node with one setting of its own, as in the middle of a rolling change.
pub(super) fn other_settings(drill: &mut Drill, dice: &mut Dice) -> Checked {
    let node = drill.pick_node(dice);
    let setting = dice.pick(&ODD_SETTINGS);
    if drill.shape.nodes == 1 && setting == "min.insync.replicas=2" {
        return Ok(());
    }
    drill.end(node, false)?;
    drill.has_weak_min_isr |= setting == "min.insync.replicas=1";
    drill.odd_settings.insert(node, setting.to_owned());
    drill.start(node)
}

/// Does what a StatefulSet does: when `/syncz` answers 200 on all nodes, it stops the next one. The cluster must go on.
pub(super) fn trust_syncz(drill: &mut Drill, dice: &mut Dice) -> Checked {
    start(drill, dice)?;
    if drill.retry(drill.staleness_max, claims::syncz).is_err() {
        return Ok(());
    }
    drill.commands.push("for n in $(seq $nodes); do until syncz $n; do sleep 1; done; done".to_owned());
    claims::replicas_are_complete(drill)?;
    // `/syncz` ignores lasting risks, such as fewer than three voters, and full disks.
    let mut voters = views::voters(drill).unwrap_or_default();
    if voters.len() < 3 || !drill.full.is_empty() {
        return Ok(());
    }
    voters.retain(|node| !drill.harmed.contains(node));
    let next = dice.pick(&voters);
    drill.end(next, false)?;
    data::insist_on_setting(drill).map_err(|failure| {
        Failure::new(Oracle::SuccessIsTrue, "/syncz allowed a stop that ended the quorum", failure.detail)
    })?;
    drill.start(next)?;
    if drill.retry(drill.staleness_max, claims::syncz).is_err() {
        return Ok(());
    }
    super::health::trust_risks(drill, dice)
}

/// The replicas of a partition go down one after the other while a producer goes on, and come back in any order. The volume of
/// the last one may have been mounted again meanwhile.
pub(super) fn outage(drill: &mut Drill, dice: &mut Dice) -> Checked {
    let (topic, index) = dice.pick(&[PARTITIONS[0], PARTITIONS[2], PARTITIONS[2]]);
    let remounts = dice.one_in(2) && drill.has_mounts;
    if remounts {
        disks::prepare(drill)?;
    }
    let Some(partitions) = views::partitions(drill, topic) else { return Ok(()) };
    let partition = &partitions[index as usize];
    let mut order = dice.shuffled(partition.replicas.clone());
    if !dice.one_in(4) {
        order.sort_by_key(|node| partition.leader == Some(*node));
    }
    let last = order[order.len() - 1];
    if remounts {
        drill.arrange(&format!("synced {last}"));
    }
    for node in &order {
        data::try_write(drill, topic, index);
        let is_killed = if *node == last { remounts || !dice.one_in(4) } else { dice.one_in(3) };
        drill.end(*node, is_killed)?;
    }
    if remounts {
        disks::lose_unsynced_writes(drill, last, false);
    }
    for node in dice.shuffled(order) {
        drill.start(node)?;
        // The controller has to miss the others before it can elect this one.
        drill.arrange("sleep 1");
    }
    Ok(())
}
