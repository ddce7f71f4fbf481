//! The step in which a node finds a log that its metadata do not explain.

use crate::drills::drill::{Drill, highwater};
use crate::drills::failure::DrillResult;
use crate::drills::plan::Rng;
use crate::drills::recovery;

/// Gives a node a copy of a log under an unknown topic id. The node must set the log aside, and the operator
/// adopts or deletes it.
pub(super) fn foreign_log(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    recovery::recover(drill)?;
    let number = drill.unique_number();
    let origin = format!("origin{number}");
    let stray = format!("stray{number}");
    let create = format!("topic create {origin} --partitions 1 --replication-factor 1 --if-not-exists");
    drill.require(&highwater(&create))?;
    drill.require(&format!("echo record{number} | {}", highwater(&format!("produce {origin}"))))?;
    let node = drill.pick_node(rng);
    drill.stop(node, false)?;
    let dir = format!("d{node}/{stray}-0");
    drill.run_setup(&format!(
        "mkdir {dir}; cp d*/{origin}-0/*.log {dir}; \
         printf 'version: 0\\ntopic_id: {stray}AAAAAAAAAAAAAA\\n' >{dir}/partition.metadata"
    ));
    recovery::recover(drill)?;
    if rng.one_in(3) {
        drill.require(&highwater(&format!("cluster strays delete {stray} --execute")))?;
    } else {
        drill.require(&highwater(&format!("cluster strays adopt {stray} --execute")))?;
        let consume = highwater(&format!("consume {stray} --from earliest"));
        drill.require(&format!("{consume} | grep record{number}"))?;
        drill.require(&highwater(&format!("topic delete {stray} --if-exists --force")))?;
    }
    drill.require(&format!("! ls -d d{node}/*{stray}*-stray"))?;
    drill.require(&highwater(&format!("topic delete {origin} --if-exists --force")))
}
