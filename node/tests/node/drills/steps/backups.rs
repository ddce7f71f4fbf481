//! Steps that request a backup, or rely on one, while the cluster keeps running.

use super::{data, disks, reassign_command};
use crate::drills::drill::{Drill, highwater};
use crate::drills::failure::DrillResult;
use crate::drills::plan::Rng;
use crate::drills::{audit, backup, recovery, views};

/// Runs `backup now`, regardless of the state of the cluster and the store.
pub(super) fn now(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    let flag = rng.pick(&["", "", " --anew", " --force"]);
    check_claim(drill, rng, &format!("backup now{flag}"))
}

/// Runs the status check that a monitoring job would run.
pub(super) fn status(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    check_claim(drill, rng, "backup status --max-records 0")
}

/// Runs a command whose exit code 0 means that the backup is complete, and verifies that claim.
fn check_claim(drill: &mut Drill, rng: &mut Rng, args: &str) -> DrillResult {
    if !drill.store.has_commands {
        return Ok(());
    }
    // Otherwise the next regular upload would make a false claim true before it is checked.
    let should_pause = drill.is_healthy && !rng.one_in(4);
    if should_pause {
        backup::pause_uploads(drill)?;
    }
    data::produce(drill, rng)?;
    if drill.run_unreliably(rng, "", args).success.is_some() {
        backup::confirm_complete(drill)?;
    }
    if should_pause { backup::resume_uploads(drill) } else { Ok(()) }
}

/// Enables tiered storage for a topic, so that its new replicas start at the end of the uploaded records.
pub(super) fn tier(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    let topic = rng.pick(&["orders", "pairs"]);
    drill.store.tiered.insert(topic.to_owned());
    drill.run_unreliably(rng, "", &format!("topic alter {topic} --config remote.storage.enable=true"));
    Ok(())
}

/// Lets the cluster garbage-collect unreferenced objects from the store for a few seconds.
pub(super) fn collect_garbage(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    backup::settle(drill)?;
    drill.require(&highwater("config set highwater.tiering.delete.delay.ms=500"))?;
    for _ in 0..3 {
        data::produce(drill, rng)?;
        drill.run_setup("sleep 1");
    }
    drill.require(&highwater("config unset highwater.tiering.delete.delay.ms"))?;
    backup::catch_up(drill)
}

/// Wipes the disk with the only replica of a partition. The cluster must recover its records from the store.
pub(super) fn lose_only_replica(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    if drill.config.nodes == 1 {
        return Ok(());
    }
    backup::settle(drill)?;
    recovery::restore_voters(drill)?;
    let node = drill.pick_node(rng);
    let Some(partitions) = views::partitions(drill, "pairs") else { return Ok(()) };
    disks::lose_with_one_node(drill, &partitions, node)?;
    let other = node % drill.config.nodes + 1;
    drill.require(&highwater(&format!("cluster undrain {other}")))?;
    drill.require(&reassign_command(&[("pairs", 0, &[node, other])]))?;
    audit::audit(drill)
}
