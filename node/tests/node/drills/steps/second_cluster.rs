//! Steps in which a second cluster uses the store. That cluster has its own ports, and is killed at the end of the
//! step.

use super::data;
use super::restores::{self, RESTORE_SECONDS};
use crate::drills::drill::{Drill, highwater, highwater_within};
use crate::drills::failure::{DrillResult, Failure, Oracle};
use crate::drills::plan::Rng;
use crate::drills::store::URL;
use crate::drills::{audit, backup, recovery};
use crate::ports::cluster_ports;

/// The shell numbers each node of the second cluster as its node id plus this offset.
const NODE_OFFSET: i64 = 10;

/// Settings with which a cluster promptly deletes unreferenced objects from the store.
const FAST_DELETION: &str = " --set highwater.tiering.delete.delay.ms=500 --set log.retention.check.interval.ms=300 \
                     --set log.initial.task.delay.ms=0";

/// Gives the second cluster ports and empty directories.
fn prepare_second(drill: &mut Drill) {
    drill.run_setup(&format!("cluster 1 {}", cluster_ports()));
}

/// Starts the second cluster with these variables of `start` and these flags, and sends the following commands to it.
fn start_second(drill: &mut Drill, variables: &str, flags: &str) {
    for node in drill.nodes() {
        drill.run_setup(&format!("{variables} start {}{flags}", NODE_OFFSET + node));
    }
    for node in drill.nodes() {
        drill.run(&format!("ready {} {}", NODE_OFFSET + node, drill.timeout.as_secs()));
    }
    drill.run_setup("use_cluster 1");
}

fn kill_second(drill: &mut Drill) {
    for node in drill.nodes() {
        drill.run_setup(&format!("crash {}", NODE_OFFSET + node));
    }
    drill.run_setup("use_cluster 0");
}

/// Starts a staging cluster from a copy of the disks, with the running original's store, and deletes the copy's
/// records.
pub(super) fn staging(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    // The copies know the addresses of the real nodes, and would join them if they could reach them.
    if drill.config.nodes > 1 {
        if !drill.has_mounts {
            return Ok(());
        }
        drill.run_setup("isolate");
    }
    backup::settle(drill)?;
    drill.stop_all()?;
    prepare_second(drill);
    for node in drill.nodes() {
        drill.run_setup(&format!("cp -a d{node}/. d{}", NODE_OFFSET + node));
    }
    backup::settle(drill)?;
    start_second(drill, "store=main prefix=$isolated", FAST_DELETION);
    drill.store.needs_operator = true;
    let deletion = rng.pick(&["topic delete orders pairs --force", "config set log.retention.ms=1"]);
    drill.run(&format!("$isolated {}", highwater(deletion)));
    // Keep both clusters running for several garbage collection passes.
    for _ in 0..4 {
        drill.run_setup("use_cluster 0");
        data::require_record(drill, "orders", 0, 0)?;
        drill.run_setup("use_cluster 1");
        drill.run(&format!("echo staging | $isolated {}; sleep 1", highwater_within(2, "produce pairs")));
    }
    kill_second(drill);
    backup::confirm_intact(drill)?;
    backup::catch_up(drill)?;
    audit::audit(drill)
}

/// Restores into a new cluster while the store's owner runs. Only `--force` may take over the store, and the owner must
/// be able to reclaim it.
pub(super) fn takeover(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    backup::settle(drill)?;
    prepare_second(drill);
    start_second(drill, "store=main", "");
    let branch = backup::branch_flag(drill);
    let output = drill.run(&highwater_within(RESTORE_SECONDS, &format!("restore {URL}{branch}")));
    if output.is_ok() {
        let kind = "a restore takes the store from a cluster that runs";
        return Err(Failure::new(Oracle::NoFalseSuccess, kind, output.combined()));
    }
    if rng.one_in(2) {
        restores::require_restore(drill, rng, " --force")?;
        drill.store.needs_operator = true;
        // Both clusters give the same offset to different records.
        drill.run(&format!("echo rival | {}; sleep 1", highwater("produce orders -p 0")));
        drill.run_setup("use_cluster 0");
        data::require_records(drill)?;
    }
    kill_second(drill);
    backup::catch_up(drill)?;
    audit::audit(drill)
}

/// A cluster with its own store restores all data read-only, and then deletes its topics. The owner must be unaffected.
pub(super) fn read_only(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    if !drill.store.has_commands {
        return Ok(());
    }
    backup::settle(drill)?;
    restores::allow_lowered_offsets(drill);
    prepare_second(drill);
    drill.run_setup("rm -rf stores/second; mkdir stores/second");
    start_second(drill, "store=second", FAST_DELETION);
    let flags = rng.pick(&[" --read-only", " --read-only --download"]);
    restores::require_restore(drill, rng, flags)?;
    audit::audit(drill)?;
    drill.require(&highwater("topic delete orders pairs --if-exists --force"))?;
    drill.run_setup("sleep 2");
    kill_second(drill);
    recovery::recover(drill)?;
    backup::catch_up(drill)
}
