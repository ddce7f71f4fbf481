//! The step in which a node finds a log that its metadata do not explain.

use crate::drills::drill::{Drill, highwater};
use crate::drills::failure::Checked;
use crate::drills::plan::Dice;
use crate::drills::way_out;

/// Gives a node a copy of a log under an unknown topic id. The node must set the log aside, and the operator
/// adopts or deletes it.
pub(super) fn foreign_log(drill: &mut Drill, dice: &mut Dice) -> Checked {
    way_out::mend(drill)?;
    let number = drill.fresh_number();
    let origin = format!("origin{number}");
    let stray = format!("stray{number}");
    let create = format!("topic create {origin} --partitions 1 --replication-factor 1 --if-not-exists");
    drill.insist(&highwater(&create))?;
    drill.insist(&format!("echo record{number} | {}", highwater(&format!("produce {origin}"))))?;
    let node = drill.pick_node(dice);
    drill.end(node, false)?;
    let dir = format!("d{node}/{stray}-0");
    drill.arrange(&format!(
        "mkdir {dir}; cp d*/{origin}-0/*.log {dir}; \
         printf 'version: 0\\ntopic_id: {stray}AAAAAAAAAAAAAA\\n' >{dir}/partition.metadata"
    ));
    way_out::mend(drill)?;
    if dice.one_in(3) {
        drill.insist(&highwater(&format!("cluster strays delete {stray} --execute")))?;
    } else {
        drill.insist(&highwater(&format!("cluster strays adopt {stray} --execute")))?;
        let consume = highwater(&format!("consume {stray} --from earliest"));
        drill.insist(&format!("{consume} | grep record{number}"))?;
        drill.insist(&highwater(&format!("topic delete {stray} --if-exists")))?;
    }
    drill.insist(&format!("! ls -d d{node}/*{stray}*-stray"))?;
    drill.insist(&highwater(&format!("topic delete {origin} --if-exists")))
}
