//! Steps that stop, kill and start nodes.

use super::{PARTITIONS, data, disks};
use crate::drills::drill::Drill;
use crate::drills::failure::{DrillResult, Failure, Oracle};
use crate::drills::plan::Rng;
use crate::drills::{claims, views};

/// Settings in which one node may differ. None of them permits a loss, and none makes a node sync its logs.
const SETTING_OVERRIDES: [&str; 10] = [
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

/// Stops or kills a node, and leaves it offline.
pub(super) fn stop(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    let node = drill.pick_node(rng);
    // Without a majority, the following steps would only time out. The `outage` step covers that case.
    let is_another_offline = drill.running.len() < drill.nodes().len();
    if is_another_offline || drill.config.nodes == 1 {
        return restart(drill, rng);
    }
    drill.stop(node, rng.one_in(2))
}

/// Starts all offline nodes.
pub(super) fn start(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    rng.shuffled(drill.nodes()).into_iter().try_for_each(|node| drill.start(node))
}

pub(super) fn restart(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    let node = drill.pick_node(rng);
    drill.stop(node, rng.one_in(2))?;
    drill.start(node)
}

/// Restarts a node with one overridden setting, as in the middle of a rolling change.
pub(super) fn other_settings(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    let node = drill.pick_node(rng);
    let setting = rng.pick(&SETTING_OVERRIDES);
    if drill.config.nodes == 1 && setting == "min.insync.replicas=2" {
        return Ok(());
    }
    drill.stop(node, false)?;
    drill.has_weak_min_isr |= setting == "min.insync.replicas=1";
    drill.setting_overrides.insert(node, setting.to_owned());
    drill.start(node)
}

/// Stops a node once `/syncz` returns 200 on all nodes, as a StatefulSet does. The cluster must remain available.
pub(super) fn trust_syncz(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    start(drill, rng)?;
    if drill.retry(drill.staleness_max, claims::syncz).is_err() {
        return Ok(());
    }
    drill.commands.push("for n in $(seq $nodes); do until syncz $n; do sleep 1; done; done".to_owned());
    claims::confirm_replicas_complete(drill)?;
    // `/syncz` ignores lasting risks, such as fewer than three voters, and full disks.
    let mut voters = views::voters(drill).unwrap_or_default();
    if voters.len() < 3 || !drill.full_disks.is_empty() {
        return Ok(());
    }
    voters.retain(|node| !drill.faulty_disks.contains(node));
    let next = rng.pick(&voters);
    drill.stop(next, false)?;
    data::require_setting(drill).map_err(|failure| {
        Failure::new(Oracle::NoFalseSuccess, "/syncz allowed a stop that ended the quorum", failure.detail)
    })?;
    drill.start(next)?;
    if drill.retry(drill.staleness_max, claims::syncz).is_err() {
        return Ok(());
    }
    super::health::trust_risks(drill, rng)
}

/// Stops the replicas of a partition one by one while producing, and restarts them in random order. The last replica
/// may lose its unsynced writes in a remount.
pub(super) fn outage(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    let (topic, index) = rng.pick(&[PARTITIONS[0], PARTITIONS[2], PARTITIONS[2]]);
    let should_remount = rng.one_in(2) && drill.has_mounts;
    if should_remount {
        disks::prepare(drill)?;
    }
    let Some(partitions) = views::partitions(drill, topic) else { return Ok(()) };
    let partition = &partitions[index as usize];
    let mut order = rng.shuffled(partition.replicas.clone());
    if !rng.one_in(4) {
        order.sort_by_key(|node| partition.leader == Some(*node));
    }
    let last = order[order.len() - 1];
    if should_remount {
        drill.run_setup(&format!("synced {last}"));
    }
    for node in &order {
        data::try_write(drill, topic, index);
        let is_killed = if *node == last { should_remount || !rng.one_in(4) } else { rng.one_in(3) };
        drill.stop(*node, is_killed)?;
    }
    if should_remount {
        disks::lose_unsynced_writes(drill, last, false);
    }
    for node in rng.shuffled(order) {
        drill.start(node)?;
        // The controller must detect that the other replicas are offline before it can elect this one.
        drill.run_setup("sleep 1");
    }
    Ok(())
}
