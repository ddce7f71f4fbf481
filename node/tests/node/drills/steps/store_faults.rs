//! Steps that damage the object store or make it unavailable. Each step first recovers from earlier faults.

use super::{data, nodes};
use crate::drills::drill::{Drill, highwater};
use crate::drills::failure::{DrillResult, Failure, Oracle};
use crate::drills::ledger::Key;
use crate::drills::plan::Rng;
use crate::drills::store::{self, Fault};
use crate::drills::views::text;
use crate::drills::{audit, backup, recovery};

pub(super) fn unmount(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    inject(drill, rng, Fault::Unmounted)
}

/// Makes the store reject writes: it is full, or mounted read-only.
pub(super) fn full(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    if !drill.has_mounts {
        return Ok(());
    }
    let fault = rng.pick(&[Fault::Full, Fault::ReadOnly]);
    inject(drill, rng, fault)
}

/// One node of several starts without the settings of the store.
pub(super) fn unconfigure(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    if drill.config.nodes == 1 {
        return Ok(());
    }
    let node = drill.pick_node(rng);
    inject(drill, rng, Fault::UnconfiguredOn(node))
}

/// Injects a fault, which must stop no node or producer, and must be logged. The fault may outlast this step.
fn inject(drill: &mut Drill, rng: &mut Rng, fault: Fault) -> DrillResult {
    backup::settle(drill)?;
    let warnings_before = warnings(drill);
    store::begin_fault(drill, fault)?;
    if rng.one_in(2) {
        nodes::restart(drill, rng)?;
    }
    // Make a restarted node a leader again, so that it has records to upload.
    drill.run_unreliably(rng, "", "cluster elect --all");
    data::require_records(drill)
        .map_err(|failure| Failure { kind: "a fault of the store stops a partition", ..failure })?;
    let harmless_or_logged = drill.retry(drill.timeout, |drill| {
        let is_logged = warnings(drill) > warnings_before || has_active_warning(drill);
        if is_logged { Ok(()) } else { backup::compare_ends(drill) }
    });
    harmless_or_logged.map_err(|reason| {
        Failure::new(Oracle::Recoverability, "the backup has stalled without a warning", reason)
    })?;
    verify_status(drill)?;
    if rng.one_in(2) { recovery::recover(drill) } else { Ok(()) }
}

/// If `backup status` reports that a restore would lose nothing, verifies that claim.
fn verify_status(drill: &mut Drill) -> DrillResult {
    if drill.store.has_commands && drill.run(&highwater("backup status --max-records 0")).is_ok() {
        backup::confirm_complete(drill)?;
    }
    Ok(())
}

/// Returns, for each log line that mentions the store, whether it is a warning or an error.
fn lines_on_store(drill: &Drill, log: &str) -> Vec<bool> {
    let is_warning = |line: &str| line.contains(" WARN ") || line.contains(" ERROR ");
    drill.shell.read(log).lines().filter(|line| line.contains("store")).map(is_warning).collect()
}

/// How many warnings and errors about the store the nodes have logged.
fn warnings(drill: &Drill) -> usize {
    let logs =
        drill.nodes().into_iter().flat_map(|node| [format!("log{node}"), format!("log{node}.earlier")]);
    logs.flat_map(|log| lines_on_store(drill, &log)).filter(|is_warning| *is_warning).count()
}

/// Whether a node's last log line about the store is a warning. A node does not warn again until it has logged the end
/// of the previous fault.
fn has_active_warning(drill: &Drill) -> bool {
    drill.nodes().iter().any(|node| lines_on_store(drill, &format!("log{node}")).last() == Some(&true))
}

/// All objects are deleted, while the nodes run or while they are stopped.
pub(super) fn empty(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    backup::settle(drill)?;
    if rng.one_in(2) {
        drill.stop_all()?;
    }
    accept_tiered_loss(drill, |_| true);
    drill.run_setup("retry find stores/main -mindepth 1 -delete");
    drill.store.needs_operator = true;
    reupload(drill, rng)
}

/// Deletes the manifests of a topic. If the disks have all its records, the cluster must repair the backup
/// automatically.
pub(super) fn lose_manifest(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    backup::settle(drill)?;
    let topic = rng.pick(&["orders", "pairs"]);
    let Some(described) = drill.query(&format!("topic describe {topic}")) else { return Ok(()) };
    // The store's paths have the topic id in hex, but the command prints it in URL-safe Base64.
    let id = text(&described["topics"][0]["id"]);
    let hex = format!("$(echo {id}== | tr -- -_ +/ | base64 -d | od -An -tx1 | tr -d ' \\n')");
    accept_tiered_loss(drill, |name| name == topic);
    drill.run_setup(&format!("find stores/main/topics/{hex} -name '*.list' -delete"));
    drill.store.needs_operator = drill.store.has_lost_tiered_records || rng.one_in(2);
    if rng.one_in(2) {
        nodes::restart(drill, rng)?;
    }
    reupload(drill, rng)
}

/// Accepts the loss of the tiered records that a replica lacks, before the store loses the objects of the matching
/// topics.
fn accept_tiered_loss(drill: &mut Drill, is_lost: impl Fn(&str) -> bool) {
    let copies = drill.copies();
    let is_only_in_store = |key: &Key| {
        let Key::Record { topic, partition, .. } = key else { return false };
        let name = format!("{topic}-{partition}");
        let holders = copies.holders(key);
        let is_lacking = copies.replicas().any(|replica| replica.1 == name && !holders.contains(replica));
        is_lost(topic) && drill.store.tiered.contains(topic) && is_lacking
    };
    let has_lost = drill.ledger.keys().any(is_only_in_store);
    drill.ledger.accept_loss(is_only_in_store);
    drill.store.has_lost_tiered_records = has_lost;
    drill.store.backed_up.clear();
}

/// Recovers the cluster, and waits until it has uploaded the lost objects again.
fn reupload(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    recovery::recover(drill)?;
    // `backup status` must report the lost objects that the cluster has already found.
    let has_found_loss = drill.store.has_lost_tiered_records
        && drill.run(&highwater("backup now --timeout 3s")).combined().contains("has lost objects");
    if has_found_loss {
        verify_status(drill)?;
    }
    if rng.one_in(2) {
        data::produce(drill, rng)?;
    }
    backup::catch_up(drill)?;
    audit::audit(drill)
}
