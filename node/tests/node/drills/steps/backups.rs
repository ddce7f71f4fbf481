//! Steps that ask for a backup, or rely on one, while the cluster goes on.

use super::{data, disks, place};
use crate::drills::drill::{Drill, highwater};
use crate::drills::failure::Checked;
use crate::drills::plan::Dice;
use crate::drills::{audit, backup, views, way_out};

/// `backup now`, in whatever state the cluster and the store are.
pub(super) fn now(drill: &mut Drill, dice: &mut Dice) -> Checked {
    let flag = dice.pick(&["", "", " --anew", " --force"]);
    check_claim(drill, dice, &format!("backup now{flag}"))
}

/// The question that a timer asks.
pub(super) fn status(drill: &mut Drill, dice: &mut Dice) -> Checked {
    check_claim(drill, dice, "backup status --max-records 0")
}

/// Runs a command whose exit code 0 says that the backup lacks no record.
fn check_claim(drill: &mut Drill, dice: &mut Dice, words: &str) -> Checked {
    if !drill.store.has_commands {
        return Ok(());
    }
    // Otherwise the next regular upload would make a false claim true before it is checked.
    let pauses = drill.is_whole && !dice.one_in(4);
    if pauses {
        backup::pause_uploads(drill)?;
    }
    data::produce(drill, dice)?;
    if drill.order(dice, "", words).success.is_some() {
        backup::confirm_complete(drill)?;
    }
    if pauses { backup::resume_uploads(drill) } else { Ok(()) }
}

/// Tiers a topic, so that its new replicas begin at the store's end.
pub(super) fn tier(drill: &mut Drill, dice: &mut Dice) -> Checked {
    let topic = dice.pick(&["orders", "pairs"]);
    drill.store.tiered.insert(topic.to_owned());
    drill.order(dice, "", &format!("topic alter {topic} --config remote.storage.enable=true"));
    Ok(())
}

/// For some seconds, the cluster deletes from the store all that it thinks it no longer needs.
pub(super) fn sweep(drill: &mut Drill, dice: &mut Dice) -> Checked {
    backup::settle(drill)?;
    drill.insist(&highwater("config set highwater.tiering.delete.delay.ms=500"))?;
    for _ in 0..3 {
        data::produce(drill, dice)?;
        drill.arrange("sleep 1");
    }
    drill.insist(&highwater("config unset highwater.tiering.delete.delay.ms"))?;
    backup::catch_up(drill)
}

/// The only replica of a partition is lost with its disk. The store has its records, so they must come back.
pub(super) fn lose_only_replica(drill: &mut Drill, dice: &mut Dice) -> Checked {
    if drill.shape.nodes == 1 {
        return Ok(());
    }
    backup::settle(drill)?;
    way_out::restore_voters(drill)?;
    let node = drill.pick_node(dice);
    let Some(partitions) = views::partitions(drill, "pairs") else { return Ok(()) };
    disks::lose_with_one_node(drill, &partitions, node)?;
    let other = node % drill.shape.nodes + 1;
    drill.insist(&highwater(&format!("cluster undrain {other}")))?;
    drill.insist(&place(&[("pairs", 0, &[node, other])]))?;
    audit::audit(drill)
}
