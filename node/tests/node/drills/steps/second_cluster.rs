//! Steps in which a second cluster meets the store. It has other ports, and ends with its step.

use super::data;
use super::restores::{self, RESTORE_SECONDS};
use crate::drills::drill::{Drill, highwater, highwater_within};
use crate::drills::failure::{Checked, Failure, Oracle};
use crate::drills::plan::Dice;
use crate::drills::store::URL;
use crate::drills::{audit, backup, way_out};
use crate::ports::cluster_ports;

/// The shell knows the second cluster's nodes by numbers that are higher by this.
const SECOND: i64 = 10;

/// Settings with which a cluster soon deletes from the store what it no longer needs.
const HASTY: &str = " --set highwater.tiering.delete.delay.ms=500 --set log.retention.check.interval.ms=300 \
                     --set log.initial.task.delay.ms=0";

/// Gives the second cluster ports and empty directories.
fn prepare_second(drill: &mut Drill) {
    drill.arrange(&format!("cluster 1 {}", cluster_ports()));
}

/// Starts the second cluster with these variables of `start` and these flags, and sends the following commands to it.
fn start_second(drill: &mut Drill, variables: &str, flags: &str) {
    for node in drill.nodes() {
        drill.arrange(&format!("{variables} start {}{flags}", SECOND + node));
    }
    for node in drill.nodes() {
        drill.act(&format!("ready {} {}", SECOND + node, drill.patience.as_secs()));
    }
    drill.arrange("ask 1");
}

fn kill_second(drill: &mut Drill) {
    for node in drill.nodes() {
        drill.arrange(&format!("crash {}", SECOND + node));
    }
    drill.arrange("ask 0");
}

/// A staging cluster starts from a copy of the disks, beside the real one and with its store, and throws its records away.
pub(super) fn staging(drill: &mut Drill, dice: &mut Dice) -> Checked {
    // The copies know the addresses of the real nodes, and would join them if they could reach them.
    if drill.shape.nodes > 1 {
        if !drill.has_mounts {
            return Ok(());
        }
        drill.arrange("isolate");
    }
    backup::settle(drill)?;
    drill.stop_all()?;
    prepare_second(drill);
    for node in drill.nodes() {
        drill.arrange(&format!("cp -a d{node}/. d{}", SECOND + node));
    }
    backup::settle(drill)?;
    start_second(drill, "store=main prefix=$isolated", HASTY);
    drill.store.needs_operator = true;
    let deed = dice.pick(&["topic delete orders pairs", "config set log.retention.ms=1"]);
    drill.act(&format!("$isolated {}", highwater(deed)));
    // Both clusters go on for some sweeps.
    for _ in 0..4 {
        drill.arrange("ask 0");
        data::insist_on_record(drill, "orders", 0, 0)?;
        drill.arrange("ask 1");
        drill.act(&format!("echo staging | $isolated {}; sleep 1", highwater_within(2, "produce pairs")));
    }
    kill_second(drill);
    backup::confirm_unharmed(drill)?;
    backup::catch_up(drill)?;
    audit::audit(drill)
}

/// Somebody restores into a new cluster while the owner runs. Only `--force` may take the store, and the owner gets it back.
pub(super) fn rival(drill: &mut Drill, dice: &mut Dice) -> Checked {
    backup::settle(drill)?;
    prepare_second(drill);
    start_second(drill, "store=main", "");
    let branch = backup::branch_flag(drill);
    let ran = drill.act(&highwater_within(RESTORE_SECONDS, &format!("restore {URL}{branch}")));
    if ran.is_ok() {
        let kind = "a restore takes the store from a cluster that runs";
        return Err(Failure::new(Oracle::SuccessIsTrue, kind, ran.said()));
    }
    if dice.one_in(2) {
        restores::insist_on_restore(drill, dice, " --force")?;
        drill.store.needs_operator = true;
        // Both clusters give the same offset to different records.
        drill.act(&format!("echo rival | {}; sleep 1", highwater("produce orders -p 0")));
        drill.arrange("ask 0");
        data::insist_on_records(drill)?;
    }
    kill_second(drill);
    backup::catch_up(drill)?;
    audit::audit(drill)
}

/// A cluster with a store of its own copies all that the ledger has, and throws it away. The owner must notice nothing.
pub(super) fn read_only(drill: &mut Drill, dice: &mut Dice) -> Checked {
    if !drill.store.has_commands {
        return Ok(());
    }
    backup::settle(drill)?;
    restores::admit_lowered_offsets(drill);
    prepare_second(drill);
    drill.arrange("rm -rf stores/second; mkdir stores/second");
    start_second(drill, "store=second", HASTY);
    let flags = dice.pick(&[" --read-only", " --read-only --download"]);
    restores::insist_on_restore(drill, dice, flags)?;
    audit::audit(drill)?;
    drill.insist(&highwater("topic delete orders pairs --if-exists"))?;
    drill.arrange("sleep 2");
    kill_second(drill);
    way_out::mend(drill)?;
    backup::catch_up(drill)
}
