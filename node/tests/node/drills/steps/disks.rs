//! Steps that inject disk faults. The guarantees cover one faulty disk at a time, so each step first recovers from
//! earlier faults.

use super::{PARTITIONS, data, nodes, reassign_command};
use crate::drills::copies::{entries, is_partition, name_of};
use crate::drills::drill::{Drill, highwater};
use crate::drills::failure::{DrillResult, Failure};
use crate::drills::plan::Rng;
use crate::drills::views::{self, Partition, items};
use crate::drills::{audit, recovery};

/// More than the unused space in the allocated pages of a full tmpfs.
const PADDING_BYTES: usize = 20_000;

/// The files in which a bit may flip, as a directory name prefix and a file name suffix. Excludes `meta.properties`,
/// where a flipped bit could name another host.
const FILES: [(&str, &str); 12] = [
    ("", "recovery-points"),
    ("", "recovery-points"),
    ("", "quorum-state"),
    ("__cluster_metadata", ".log"),
    ("__cluster_metadata", ".log"),
    ("__cluster_metadata", ".checkpoint"),
    ("__cluster_metadata", ".checkpoint"),
    ("orders", ".log"),
    ("pairs", ".log"),
    ("orders", "partition.metadata"),
    ("__consumer_offsets", ".log"),
    ("__schemas", ".log"),
];

/// Recovers from any earlier disk or store fault.
pub(super) fn prepare(drill: &mut Drill) -> DrillResult {
    if drill.faulty_disks.is_empty() && drill.full_disks.is_empty() && drill.store.fault.is_none() {
        return Ok(());
    }
    recovery::recover(drill)
}

/// Like [`prepare`], and also ensures that the quorum tolerates the loss of any one disk.
fn prepare_quorum(drill: &mut Drill) -> DrillResult {
    prepare(drill)?;
    if drill.config.nodes > 1 && views::voters(drill).is_none_or(|voters| voters.len() < 3) {
        recovery::recover(drill)?;
        recovery::restore_voters(drill)?;
    }
    Ok(())
}

/// Restarts a node with an empty disk.
pub(super) fn empty(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    if drill.config.nodes == 1 {
        return Ok(());
    }
    prepare_quorum(drill)?;
    let node = drill.pick_node(rng);
    let was_healthy = drill.is_healthy;
    drill.stop(node, rng.one_in(2))?;
    drill.wipe_disks(&[node], was_healthy);
    drill.start(node)?;
    if rng.one_in(2) { nodes::trust_syncz(drill, rng) } else { Ok(()) }
}

/// Copies a node's data directory, writes more data, and rolls the node back to the copy.
pub(super) fn old_copy(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    if drill.config.nodes == 1 {
        return Ok(());
    }
    prepare_quorum(drill)?;
    let node = drill.pick_node(rng);
    drill.stop(node, rng.one_in(2))?;
    drill.run_setup(&format!("rm -rf copy; cp -a d{node} copy"));
    // A rolled-back voter has lost acknowledged records. The quorum survives that only if all other voters have them.
    recovery::recover(drill)?;
    data::produce(drill, rng)?;
    data::acl(drill, rng)?;
    recovery::recover(drill)?;
    drill.stop(node, rng.one_in(2))?;
    drill.inject_disk_fault(&[node], true, |drill| {
        drill.run_setup(&format!("empty {node}; cp -a copy/. d{node}"));
    });
    drill.start(node)
}

/// Fills a node's disk with other files. A partition with two other replicas must remain writable.
pub(super) fn full(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    if !drill.has_mounts {
        return Ok(());
    }
    recovery::recover(drill)?;
    let node = drill.pick_node(rng);
    let (topic, index) = PARTITIONS[0];
    let must_stay_writable = views::partitions(drill, topic).is_some_and(|all| all[0].isr.len() >= 3)
        && views::voters(drill).is_some_and(|voters| voters.len() >= 3)
        && drill.damaged.is_empty();
    drill.run_setup(&format!("fill {node}"));
    drill.full_disks.insert(node);
    drill.is_healthy = false;
    // The first records may still fit into the node's reserved space.
    for _ in 0..2 {
        let _ = data::write(drill, topic, index, PADDING_BYTES);
    }
    if must_stay_writable {
        data::require_record(drill, topic, index, PADDING_BYTES)
            .map_err(|failure| Failure { kind: "one full disk stops a partition", ..failure })?;
    }
    if rng.one_in(3) {
        drill.stop(node, rng.one_in(2))?;
        drill.start(node)?;
    }
    if !rng.one_in(3) {
        drill.free_disk_space();
    }
    Ok(())
}

/// Kills a node, and remounts its volume without the unsynced writes. The machine does not reboot.
pub(super) fn remount(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    if !drill.has_mounts {
        return Ok(());
    }
    prepare(drill)?;
    let node = drill.pick_node(rng);
    drill.start(node)?;
    drill.run_setup(&format!("synced {node}"));
    data::produce(drill, rng)?;
    let was_healthy = drill.is_healthy;
    drill.stop(node, true)?;
    lose_unsynced_writes(drill, node, was_healthy);
    drill.start(node)
}

pub(super) fn lose_unsynced_writes(drill: &mut Drill, node: i64, was_healthy: bool) {
    drill.inject_disk_fault(&[node], was_healthy, |drill| drill.run_setup(&format!("remount {node}")));
}

/// A bit flips in a file of a stopped node.
pub(super) fn flip(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    prepare_quorum(drill)?;
    let node = drill.pick_node(rng);
    let (dir_prefix, file_suffix) = rng.pick(&FILES);
    let was_healthy = drill.is_healthy;
    if was_healthy {
        // A node keeps only one damaged copy of a log, which its operator removes once the replica is in sync again.
        drill.run_setup(&format!("rm -rf d{node}/[0-9]*-damaged"));
    }
    drill.stop(node, rng.one_in(2))?;
    let files = files_of(drill, node, dir_prefix, file_suffix);
    if !files.is_empty() {
        let (dir, name, bytes) = rng.pick(&files);
        let position = bytes * rng.below(1000) / 1000;
        drill.inject_disk_fault(&[node], was_healthy, |drill| {
            drill.run_setup(&format!("flip d{node}/{dir}/{name} {position}"));
            if is_partition(&dir) && name.ends_with(".log") {
                drill.damaged.insert((node, dir.clone()));
            }
        });
        drill.is_metadata_damaged |=
            drill.config.nodes == 1 && (dir.starts_with("__cluster") || name == "quorum-state");
    }
    drill.start(node)
}

/// Returns the directory, name and size of each matching non-empty file.
fn files_of(drill: &Drill, node: i64, dir_prefix: &str, file_suffix: &str) -> Vec<(String, String, u64)> {
    let root = drill.shell.path(&format!("d{node}"));
    let mut dirs: Vec<String> = entries(&root).iter().map(|dir| name_of(dir)).collect();
    dirs.retain(|dir| dir.starts_with(dir_prefix) && dir.ends_with(|last: char| last.is_ascii_digit()));
    if dir_prefix.is_empty() {
        dirs = vec![".".to_owned()];
    }
    let mut files = Vec::new();
    for dir in dirs {
        for file in entries(&root.join(&dir)) {
            let bytes = file.metadata().expect("its node is stopped").len();
            if bytes > 0 && name_of(&file).ends_with(file_suffix) {
                files.push((dir.clone(), name_of(&file), bytes));
            }
        }
    }
    files
}

/// Loses all nodes except one voter. The survivor had all metadata, so none may be lost.
pub(super) fn lose_quorum(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    if drill.config.nodes == 1 {
        return Ok(());
    }
    recovery::recover(drill)?;
    recovery::restore_voters(drill)?;
    let survivor = rng.pick(&[1, 2, 3]);
    let caught_up = drill.retry(drill.staleness_max, |drill| {
        let quorum = drill.query("cluster quorum").ok_or(())?;
        let is_caught_up = |member: &serde_json::Value| member["id"] == survivor && member["lag"] == 0;
        items(&quorum["members"]).iter().any(is_caught_up).then_some(()).ok_or(())
    });
    if caught_up.is_err() {
        return Ok(());
    }
    let mut lost = drill.nodes();
    lost.retain(|node| *node != survivor);
    for node in &lost {
        drill.stop(*node, true)?;
    }
    drill.stop(survivor, rng.one_in(2))?;
    // One lost node may return with the old quorum state on its disk.
    if rng.one_in(2) {
        lost.pop();
    }
    drill.wipe_disks(&lost, true);
    // The survivor's replicas may have left the ISR while the others died.
    let partitions: Vec<String> = drill.copies().replicas().map(|(_, name)| name.clone()).collect();
    drill.unclean_candidates.extend(partitions);
    recovery::recover_quorum(drill, survivor)
}

/// An internal topic is moved to one node, which then loses its disk.
pub(super) fn lose_internal_topic(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    if drill.config.nodes == 1 {
        return Ok(());
    }
    recovery::recover(drill)?;
    recovery::restore_voters(drill)?;
    let node = drill.pick_node(rng);
    let topic = rng.pick(&["__schemas", "__consumer_offsets"]);
    let Some(partitions) = views::partitions(drill, topic) else { return Ok(()) };
    lose_with_one_node(drill, &partitions, node)?;
    drill.require(&highwater("cluster reassign --internal"))?;
    audit::audit(drill)
}

/// Reassigns all partitions of a topic to one node, wipes its disk, and recovers the cluster.
pub(super) fn lose_with_one_node(drill: &mut Drill, partitions: &[Partition], node: i64) -> DrillResult {
    let topic = partitions[0].topic.as_str();
    let only_replica = [node];
    let assignments: Vec<_> =
        partitions.iter().map(|partition| (topic, partition.index, &only_replica[..])).collect();
    drill.require(&highwater(&format!("cluster undrain {node}")))?;
    drill.require(&reassign_command(&assignments))?;
    let has_moved = drill.retry(drill.staleness_max, |drill| {
        let is_elsewhere =
            drill.copies().replicas().any(|(holder, name)| *holder != node && name.starts_with(topic));
        if is_elsewhere { Err(()) } else { Ok(()) }
    });
    if has_moved.is_ok() {
        drill.stop(node, true)?;
        drill.wipe_disks(&only_replica, true);
        recovery::recover(drill)?;
    }
    Ok(())
}
