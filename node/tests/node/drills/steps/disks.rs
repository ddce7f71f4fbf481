//! Steps that harm disks. The guarantees cover one harmed disk at a time, so each of them first mends what another has left.

use super::{PARTITIONS, data, nodes, place};
use crate::drills::copies::{entries, is_partition, name_of};
use crate::drills::drill::{Drill, highwater};
use crate::drills::failure::{Checked, Failure};
use crate::drills::plan::Dice;
use crate::drills::views::{self, Partition, items};
use crate::drills::{audit, way_out};

/// More than the pages of a full tmpfs have left.
const PADDING_BYTES: usize = 20_000;

/// The kinds of files in which a bit may flip, as the beginning of their directory's name and the end of their own.
/// `meta.properties` is not among them: with a flipped bit it could name another host.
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

/// Mends an earlier harm.
pub(super) fn prepare(drill: &mut Drill) -> Checked {
    if drill.harmed.is_empty() && drill.full.is_empty() && drill.store.fault.is_none() {
        return Ok(());
    }
    way_out::mend(drill)
}

/// The same, and sees to it that the quorum can do without any one disk.
fn prepare_quorum(drill: &mut Drill) -> Checked {
    prepare(drill)?;
    if drill.shape.nodes > 1 && views::voters(drill).is_none_or(|voters| voters.len() < 3) {
        way_out::mend(drill)?;
        way_out::restore_voters(drill)?;
    }
    Ok(())
}

/// A node comes back with an empty disk.
pub(super) fn empty(drill: &mut Drill, dice: &mut Dice) -> Checked {
    if drill.shape.nodes == 1 {
        return Ok(());
    }
    prepare_quorum(drill)?;
    let node = drill.pick_node(dice);
    let was_whole = drill.is_whole;
    drill.end(node, dice.one_in(2))?;
    drill.empty(&[node], was_whole);
    drill.start(node)?;
    if dice.one_in(2) { nodes::trust_syncz(drill, dice) } else { Ok(()) }
}

/// A node's directory is copied, the cluster goes on, and the copy is put back.
pub(super) fn old_copy(drill: &mut Drill, dice: &mut Dice) -> Checked {
    if drill.shape.nodes == 1 {
        return Ok(());
    }
    prepare_quorum(drill)?;
    let node = drill.pick_node(dice);
    drill.end(node, dice.one_in(2))?;
    drill.arrange(&format!("rm -rf copy; cp -a d{node} copy"));
    // A voter with an old copy has forgotten what it acknowledged, which no quorum survives unless all others have it.
    way_out::mend(drill)?;
    data::produce(drill, dice)?;
    data::acl(drill, dice)?;
    way_out::mend(drill)?;
    drill.end(node, dice.one_in(2))?;
    drill.harm(&[node], true, |drill| drill.arrange(&format!("empty {node}; cp -a copy/. d{node}")));
    drill.start(node)
}

/// Other files fill a node's disk. A partition with two other replicas must go on.
pub(super) fn full(drill: &mut Drill, dice: &mut Dice) -> Checked {
    if !drill.has_mounts {
        return Ok(());
    }
    way_out::mend(drill)?;
    let node = drill.pick_node(dice);
    let (topic, index) = PARTITIONS[0];
    let can_go_on = views::partitions(drill, topic).is_some_and(|all| all[0].isr.len() >= 3)
        && views::voters(drill).is_some_and(|voters| voters.len() >= 3)
        && drill.damaged.is_empty();
    drill.arrange(&format!("fill {node}"));
    drill.full.insert(node);
    drill.is_whole = false;
    // The first records may still fit into the node's spare room.
    for _ in 0..2 {
        let _ = data::write(drill, topic, index, PADDING_BYTES);
    }
    if can_go_on {
        data::insist_on_record(drill, topic, index, PADDING_BYTES)
            .map_err(|failure| Failure { kind: "one full disk stops a partition", ..failure })?;
    }
    if dice.one_in(3) {
        drill.end(node, dice.one_in(2))?;
        drill.start(node)?;
    }
    if !dice.one_in(3) {
        drill.make_room();
    }
    Ok(())
}

/// A node dies, and its volume is mounted again without the last writes. The machine has not restarted.
pub(super) fn remount(drill: &mut Drill, dice: &mut Dice) -> Checked {
    if !drill.has_mounts {
        return Ok(());
    }
    prepare(drill)?;
    let node = drill.pick_node(dice);
    drill.start(node)?;
    drill.arrange(&format!("synced {node}"));
    data::produce(drill, dice)?;
    let was_whole = drill.is_whole;
    drill.end(node, true)?;
    lose_unsynced_writes(drill, node, was_whole);
    drill.start(node)
}

pub(super) fn lose_unsynced_writes(drill: &mut Drill, node: i64, was_whole: bool) {
    drill.harm(&[node], was_whole, |drill| drill.arrange(&format!("remount {node}")));
}

/// A bit flips in a file of a stopped node.
pub(super) fn flip(drill: &mut Drill, dice: &mut Dice) -> Checked {
    prepare_quorum(drill)?;
    let node = drill.pick_node(dice);
    let (beginning, end) = dice.pick(&FILES);
    let was_whole = drill.is_whole;
    drill.end(node, dice.one_in(2))?;
    let files = files_of(drill, node, beginning, end);
    if !files.is_empty() {
        let (dir, name, bytes) = dice.pick(&files);
        let position = bytes * dice.below(1000) / 1000;
        drill.harm(&[node], was_whole, |drill| {
            drill.arrange(&format!("flip d{node}/{dir}/{name} {position}"));
            if is_partition(&dir) && name.ends_with(".log") {
                drill.damaged.insert((node, dir.clone()));
            }
        });
        drill.is_metadata_harmed |=
            drill.shape.nodes == 1 && (dir.starts_with("__cluster") || name == "quorum-state");
    }
    drill.start(node)
}

/// The files of a kind that are not empty: their directory, their name and their size.
fn files_of(drill: &Drill, node: i64, beginning: &str, end: &str) -> Vec<(String, String, u64)> {
    let root = drill.shell.path(&format!("d{node}"));
    let mut dirs: Vec<String> = entries(&root).iter().map(|dir| name_of(dir)).collect();
    dirs.retain(|dir| dir.starts_with(beginning) && dir.ends_with(|last: char| last.is_ascii_digit()));
    if beginning.is_empty() {
        dirs = vec![".".to_owned()];
    }
    let mut files = Vec::new();
    for dir in dirs {
        for file in entries(&root.join(&dir)) {
            let bytes = file.metadata().expect("its node is stopped").len();
            if bytes > 0 && name_of(&file).ends_with(end) {
                files.push((dir.clone(), name_of(&file), bytes));
            }
        }
    }
    files
}

/// All nodes but one voter are gone. The survivor had all of the metadata, so it must keep them.
pub(super) fn lose_quorum(drill: &mut Drill, dice: &mut Dice) -> Checked {
    if drill.shape.nodes == 1 {
        return Ok(());
    }
    way_out::mend(drill)?;
    way_out::restore_voters(drill)?;
    let survivor = dice.pick(&[1, 2, 3]);
    let has_all = drill.retry(drill.staleness_max, |drill| {
        let quorum = drill.look("cluster quorum").ok_or(())?;
        let is_level = |member: &serde_json::Value| member["id"] == survivor && member["lag"] == 0;
        items(&quorum["members"]).iter().any(is_level).then_some(()).ok_or(())
    });
    if has_all.is_err() {
        return Ok(());
    }
    let mut lost = drill.nodes();
    lost.retain(|node| *node != survivor);
    for node in &lost {
        drill.end(*node, true)?;
    }
    drill.end(survivor, dice.one_in(2))?;
    // One of them may come back after all, with the old quorum on its disk.
    if dice.one_in(2) {
        lost.pop();
    }
    drill.empty(&lost, true);
    // The survivor's replicas may have left the ISR while the others died.
    let partitions: Vec<String> = drill.copies().replicas().map(|(_, name)| name.clone()).collect();
    drill.stranded.extend(partitions);
    way_out::recover_quorum(drill, survivor)
}

/// An internal topic is moved to one node, which then loses its disk.
pub(super) fn lose_internal_topic(drill: &mut Drill, dice: &mut Dice) -> Checked {
    if drill.shape.nodes == 1 {
        return Ok(());
    }
    way_out::mend(drill)?;
    way_out::restore_voters(drill)?;
    let node = drill.pick_node(dice);
    let topic = dice.pick(&["__schemas", "__consumer_offsets"]);
    let Some(partitions) = views::partitions(drill, topic) else { return Ok(()) };
    lose_with_one_node(drill, &partitions, node)?;
    drill.insist(&highwater("cluster reassign --internal"))?;
    audit::audit(drill)
}

/// Moves all partitions of a topic to one node, takes its disk, and mends the cluster.
pub(super) fn lose_with_one_node(drill: &mut Drill, partitions: &[Partition], node: i64) -> Checked {
    let topic = partitions[0].topic.as_str();
    let alone = [node];
    let places: Vec<_> = partitions.iter().map(|partition| (topic, partition.index, &alone[..])).collect();
    drill.insist(&highwater(&format!("cluster undrain {node}")))?;
    drill.insist(&place(&places))?;
    let has_moved = drill.retry(drill.staleness_max, |drill| {
        let is_elsewhere =
            drill.copies().replicas().any(|(holder, name)| *holder != node && name.starts_with(topic));
        if is_elsewhere { Err(()) } else { Ok(()) }
    });
    if has_moved.is_ok() {
        drill.end(node, true)?;
        drill.empty(&alone, true);
        way_out::mend(drill)?;
    }
    Ok(())
}
