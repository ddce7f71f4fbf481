//! The step that reads the status of healing.

use crate::drills::claims::confirm;
use crate::drills::drill::Drill;
use crate::drills::failure::Checked;
use crate::drills::plan::Dice;
use crate::drills::views::{self, Partition, items};
use serde_json::Value;

/// Shows the status, and checks that the forecast for a node's loss lists all partitions that the node holds.
pub(super) fn forecast(drill: &mut Drill, dice: &mut Dice) -> Checked {
    let node = drill.pick_node(dice);
    let command = format!("cluster healing --without {node}");
    drill.order(dice, "", "cluster healing");
    if drill.order(dice, "", &command).success.is_none() {
        return Ok(());
    }
    let find_unlisted = |drill: &mut Drill| {
        let forecast = drill.look(&command)?;
        // An operator's reassignment may already be removing the replica.
        let reassignments = drill.look("cluster reassign --list")?;
        let mut partitions = views::partitions(drill, "orders pairs")?;
        partitions.retain(|it| {
            it.replicas.contains(&node) && !is_listed(&forecast, it) && !is_listed(&reassignments, it)
        });
        Some(partitions)
    };
    confirm(drill, find_unlisted, Vec::is_empty)
}

fn is_listed(output: &Value, partition: &Partition) -> bool {
    items(&output["moves"])
        .iter()
        .any(|listed| listed["topic"] == partition.topic && listed["partition"] == partition.index)
}
