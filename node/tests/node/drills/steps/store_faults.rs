//! Steps that harm the object store, or keep nodes from it. Each of them first mends what another has left.

use super::{data, nodes};
use crate::drills::drill::{Drill, highwater};
use crate::drills::failure::{Checked, Failure, Oracle};
use crate::drills::ledger::Key;
use crate::drills::plan::Dice;
use crate::drills::store::{self, Fault};
use crate::drills::views::text;
use crate::drills::{audit, backup, way_out};

pub(super) fn unmount(drill: &mut Drill, dice: &mut Dice) -> Checked {
    endure(drill, dice, Fault::Unmounted)
}

/// The store takes no more objects: it is full, or mounted read-only.
pub(super) fn full(drill: &mut Drill, dice: &mut Dice) -> Checked {
    if !drill.has_mounts {
        return Ok(());
    }
    let fault = dice.pick(&[Fault::Full, Fault::ReadOnly]);
    endure(drill, dice, fault)
}

/// One node of several starts without the settings of the store.
pub(super) fn forget(drill: &mut Drill, dice: &mut Dice) -> Checked {
    if drill.shape.nodes == 1 {
        return Ok(());
    }
    let node = drill.pick_node(dice);
    endure(drill, dice, Fault::ForgottenBy(node))
}

/// The fault must stop no node and no producer, and must not pass in silence. It may last beyond this step.
fn endure(drill: &mut Drill, dice: &mut Dice, fault: Fault) -> Checked {
    backup::settle(drill)?;
    let warnings_before = warnings(drill);
    store::begin_fault(drill, fault)?;
    if dice.one_in(2) {
        nodes::restart(drill, dice)?;
    }
    // A node that has restarted leads again, so that there is something which it has to upload.
    drill.order(dice, "", "cluster elect --all");
    data::insist_on_records(drill)
        .map_err(|failure| Failure { kind: "a fault of the store stops a partition", ..failure })?;
    let is_harmless_or_told = drill.retry(drill.patience, |drill| {
        let is_told = warnings(drill) > warnings_before || is_still_warned(drill);
        if is_told { Ok(()) } else { backup::compare_ends(drill) }
    });
    is_harmless_or_told.map_err(|why| {
        Failure::new(Oracle::ThereIsAWayOut, "the backup stands still, and no log says so", why)
    })?;
    doubt_status(drill)?;
    if dice.one_in(2) { way_out::mend(drill) } else { Ok(()) }
}

/// If the status says that a restore would lose nothing, that must be so.
fn doubt_status(drill: &mut Drill) -> Checked {
    if drill.store.has_commands && drill.act(&highwater("backup status --max-records 0")).is_ok() {
        backup::confirm_complete(drill)?;
    }
    Ok(())
}

/// Whether each line of a log that speaks of the store is a warning or an error.
fn lines_on_store(drill: &Drill, log: &str) -> Vec<bool> {
    let is_grave = |line: &str| line.contains(" WARN ") || line.contains(" ERROR ");
    drill.shell.read(log).lines().filter(|line| line.contains("store")).map(is_grave).collect()
}

/// How many warnings and errors about the store the nodes have logged.
fn warnings(drill: &Drill) -> usize {
    let logs =
        drill.nodes().into_iter().flat_map(|node| [format!("log{node}"), format!("log{node}.earlier")]);
    logs.flat_map(|log| lines_on_store(drill, &log)).filter(|is_grave| *is_grave).count()
}

/// A node does not repeat its alarm for a fault that comes before it has told of the end of the last one.
fn is_still_warned(drill: &Drill) -> bool {
    drill.nodes().iter().any(|node| lines_on_store(drill, &format!("log{node}")).last() == Some(&true))
}

/// All objects are deleted, while the nodes run or while they are stopped.
pub(super) fn empty(drill: &mut Drill, dice: &mut Dice) -> Checked {
    backup::settle(drill)?;
    if dice.one_in(2) {
        drill.stop_all()?;
    }
    forgive_tiered_records(drill, |_| true);
    drill.arrange("persist find stores/main -mindepth 1 -delete");
    drill.store.needs_operator = true;
    refill(drill, dice)
}

/// The manifests of a topic are deleted. If the disks have all its records, the cluster must mend that by itself.
pub(super) fn lose_manifest(drill: &mut Drill, dice: &mut Dice) -> Checked {
    backup::settle(drill)?;
    let topic = dice.pick(&["orders", "pairs"]);
    let Some(described) = drill.look(&format!("topic describe {topic}")) else { return Ok(()) };
    // The store has the id in hex, and the command in the base64 of URLs.
    let id = text(&described["topics"][0]["id"]);
    let hex = format!("$(echo {id}== | tr -- -_ +/ | base64 -d | od -An -tx1 | tr -d ' \\n')");
    forgive_tiered_records(drill, |name| name == topic);
    drill.arrange(&format!("find stores/main/topics/{hex} -name '*.list' -delete"));
    drill.store.needs_operator = drill.store.has_lost_tiered_records || dice.one_in(2);
    if dice.one_in(2) {
        nodes::restart(drill, dice)?;
    }
    refill(drill, dice)
}

/// The store is about to lose the objects of these topics, and with them the tiered records that a replica lacks.
fn forgive_tiered_records(drill: &mut Drill, is_lost: impl Fn(&str) -> bool) {
    let copies = drill.copies();
    let is_only_in_store = |key: &Key| {
        let Key::Record { topic, partition, .. } = key else { return false };
        let name = format!("{topic}-{partition}");
        let holders = copies.holders(key);
        let is_lacking = copies.replicas().any(|replica| replica.1 == name && !holders.contains(replica));
        is_lost(topic) && drill.store.tiered.contains(topic) && is_lacking
    };
    let has_lost = drill.ledger.keys().any(is_only_in_store);
    drill.ledger.forgive(is_only_in_store);
    drill.store.has_lost_tiered_records = has_lost;
    drill.store.saved.clear();
}

/// The disks give the store what it has lost.
fn refill(drill: &mut Drill, dice: &mut Dice) -> Checked {
    way_out::mend(drill)?;
    // The status does not look for lost objects, but it must not forget those that the cluster has found.
    let has_found_loss = drill.store.has_lost_tiered_records
        && drill.act(&highwater("backup now --timeout 3s")).said().contains("has lost objects");
    if has_found_loss {
        doubt_status(drill)?;
    }
    if dice.one_in(2) {
        data::produce(drill, dice)?;
    }
    backup::catch_up(drill)?;
    audit::audit(drill)
}
