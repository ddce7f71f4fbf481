//! The step that reads the status of healing.

use crate::drills::claims::confirm;
use crate::drills::drill::Drill;
use crate::drills::failure::DrillResult;
use crate::drills::plan::Rng;
use crate::drills::views::{self, Partition, items};
use serde_json::Value;

/// Shows the status, and checks that the forecast for a node's loss lists all partitions that the node holds.
pub(super) fn forecast(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    let node = drill.pick_node(rng);
    let command = format!("cluster healing --without {node}");
    drill.run_unreliably(rng, "", "cluster healing");
    if drill.run_unreliably(rng, "", &command).success.is_none() {
        return Ok(());
    }
    let find_unlisted = |drill: &mut Drill| {
        let forecast = drill.query(&command)?;
        // An operator's reassignment may already be removing the replica.
        let reassignments = drill.query("cluster reassign --list")?;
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
