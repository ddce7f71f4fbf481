//! The third oracle: the operator can recover the cluster. Recovery uses only the commands that the program's messages
//! suggest, and those in the manual (`docs/operations.md` is the index). It accepts data loss only where a step has
//! destroyed the last complete copy.

use super::drill::{Drill, highwater, highwater_within};
use super::failure::{DrillResult, Failure, Oracle};
use super::ledger::{Key, Value};
use super::views::{self, Partition, items, text};
use super::{backup, claims, store};
use std::collections::BTreeSet;
use std::time::Instant;

/// How many times to follow the advice of a node that exits, and restart it.
const RESTARTS_MAX: usize = 3;

/// Extracts the commands that a message quotes in backticks, without the program's name.
pub(super) fn suggested_commands(message: &str) -> Vec<String> {
    let quoted = message.split('`').skip(1).step_by(2);
    let is_plain =
        |args: &&str| args.chars().all(|it| it.is_ascii_alphanumeric() || " -_.,:/=@".contains(it));
    quoted.filter_map(|text| text.strip_prefix("highwater ")).filter(is_plain).map(str::to_owned).collect()
}

/// Whether a command has no placeholders, cannot lose data, and needs no stopped node.
fn is_harmless(args: &str) -> bool {
    let is_placeholder = |arg: &str| arg.starts_with(|first: char| first.is_ascii_uppercase());
    let is_destructive =
        |arg: &str| ["--unclean", "--force", "recover-quorum", "remove-voter", "decommission"].contains(&arg);
    args.starts_with("cluster ") && !args.split(' ').any(|arg| is_placeholder(arg) || is_destructive(arg))
}

/// Recovers the cluster, and then verifies that its in-sync replicas are complete.
pub(super) fn recover(drill: &mut Drill) -> DrillResult {
    drill.free_disk_space();
    let had_store_fault = store::end_fault(drill)?;
    for node in drill.nodes() {
        drill.launch(node);
    }
    let started = Instant::now();
    let mut followed = BTreeSet::new();
    loop {
        let is_last = started.elapsed() > drill.timeout;
        let mut are_ready = true;
        for node in drill.nodes() {
            are_ready &= drill.shell.run(&format!("ready {node} 2")).is_ok();
            restart_if_exited(drill, node)?;
        }
        let gate = drill.shell.run(&highwater("cluster under-replicated --wait 2"));
        let syncz = claims::syncz(drill);
        if gate.is_ok() && syncz.is_ok() {
            break;
        }
        let message = format!("{}{}", gate.combined(), syncz.err().unwrap_or_default());
        if is_last {
            return Err(Failure::new(Oracle::Recoverability, "the cluster does not get healthy", message));
        }
        for args in suggested_commands(&message) {
            if is_harmless(&args) && !followed.contains(&args) && drill.run(&highwater(&args)).is_ok() {
                followed.insert(args);
            }
        }
        if are_ready {
            elect_unclean_where_needed(drill);
            discard_damaged_tails(drill, &mut followed);
        }
        // Run the manual's command for a lost disk only late, because a node should recover without it.
        if started.elapsed() > drill.timeout / 2 {
            for node in drill.faulty_disks.clone() {
                let args = format!("cluster replace {node} --wait 2");
                if !followed.contains(&args) && drill.run(&highwater(&args)).is_ok() {
                    followed.insert(args);
                }
            }
        }
    }
    drill.commands.push("highwater cluster under-replicated --wait 60".to_owned());
    drill.is_healthy = true;
    drill.faulty_disks.clear();
    // A damaged segment may be noticed only later.
    drill.unclean_candidates.retain(|name| drill.damaged.iter().any(|(_, damaged)| damaged == name));
    claims::confirm_replicas_complete(drill)?;
    if had_store_fault { backup::catch_up(drill) } else { Ok(()) }
}

/// If a node has exited unexpectedly, follows the advice in its error message and restarts it.
pub(super) fn restart_if_exited(drill: &mut Drill, node: i64) -> DrillResult {
    let mut restarts = 0;
    while drill.running.contains(&node) && !drill.shell.run(&format!("runs {node}")).is_ok() {
        let message = drill.log_tail(node);
        drill.running.remove(&node);
        drill.is_healthy = false;
        drill.run_setup(&format!("crash {node}"));
        if restarts == RESTARTS_MAX || !follow_exit_advice(drill, node, &message) {
            return Err(Failure::new(
                Oracle::Recoverability,
                "a node exits without advice that works",
                message,
            ));
        }
        restarts += 1;
        drill.launch(node);
        drill.run(&format!("ready {node} 5"));
    }
    Ok(())
}

/// Returns false if the error message has no advice that works.
fn follow_exit_advice(drill: &mut Drill, node: i64, message: &str) -> bool {
    // The program prints its fatal error after its log lines.
    let error = message.rsplit_once("\nhighwater: ").map_or(message, |(_, error)| error);
    let overridden_name = drill.setting_overrides.get(&node).and_then(|setting| setting.split('=').next());
    if overridden_name.is_some_and(|name| error.contains(name)) {
        drill.setting_overrides.remove(&node);
        return true;
    }
    let is_disk_at_fault = drill.faulty_disks.contains(&node);
    if is_disk_at_fault && drill.config.nodes > 1 && error.contains("empty") {
        drill.wipe_disks(&[node], false);
        return true;
    }
    let mut is_followed = false;
    for args in suggested_commands(error) {
        let args = args.replace("DIR", &format!("d{node}"));
        if args.contains("recover-quorum") && drill.is_metadata_damaged {
            let args = format!("{} --execute", args.replace(" --execute", ""));
            is_followed |= drill.run(&highwater(&args)).is_ok();
            // The command promises to rebuild the topics from their logs, so their records are still required.
            let scratch = Key::Topic("scratch".to_owned());
            drill
                .ledger
                .accept_loss(|key| matches!(key, Key::Setting { .. } | Key::Acl { .. }) || *key == scratch);
            allow_unlimited_retention(drill);
        } else if is_disk_at_fault && args.starts_with("log ") {
            is_followed |= drill.run(&highwater(&args)).is_ok();
        }
    }
    is_followed
}

/// Allows the unlimited retention that `recover-quorum` gives to the topics that it rebuilds.
fn allow_unlimited_retention(drill: &mut Drill) {
    let is_retention =
        |key: &&Key| matches!(key, Key::Setting { topic: Some(_), name } if name.starts_with("retention."));
    for key in Vec::from_iter(drill.ledger.keys().filter(is_retention).cloned()) {
        drill.ledger.record_indeterminate(key, Value::Is("-1".to_owned()));
    }
}

/// Follows the advice of a node whose log has a damaged tail and no other replica.
fn discard_damaged_tails(drill: &mut Drill, followed: &mut BTreeSet<String>) {
    if drill.damaged.is_empty() {
        return;
    }
    for node in drill.faulty_disks.clone() {
        let is_advised = drill.shell.read(&format!("log{node}")).contains("remove the file recovery-points");
        let removal = format!("stop {node}; rm d{node}/recovery-points");
        if is_advised && followed.insert(removal.clone()) {
            drill.run_setup(&removal);
            drill.running.remove(&node);
            drill.launch(node);
        }
    }
}

fn elect_unclean_where_needed(drill: &mut Drill) {
    if drill.unclean_candidates.is_empty() {
        return;
    }
    let Some(under_replicated) = drill.query("cluster under-replicated") else { return };
    for json in items(&under_replicated["partitions"]) {
        let partition = Partition::of(&text(&json["topic"]), json);
        if partition.leader.is_none() && drill.unclean_candidates.contains(&partition.name()) {
            elect_unclean(drill, &partition);
        }
    }
}

/// Runs an unclean election, and accepts the loss of the data that the elected replica lacks.
pub(super) fn elect_unclean(drill: &mut Drill, partition: &Partition) {
    let copies = drill.copies();
    let args = format!("cluster elect {}:{} --unclean --execute --json", partition.topic, partition.index);
    let output = drill.run(&highwater_within(drill.command_seconds(), &args));
    let json = output.json();
    if output.is_ok() && items(&json["partitions"]).is_empty() {
        // The partition already had a leader.
        return;
    }
    // If the command failed, any replica may have been elected, or may be elected later.
    let elected = json["partitions"][0]["leader"].as_i64().filter(|_| output.is_ok());
    let candidates = elected.map_or_else(|| partition.replicas.clone(), |leader| vec![leader]);
    let name = partition.name();
    drill.ledger.accept_loss(|key| {
        let holders = copies.holders(key);
        let is_in_partition = holders.iter().any(|(_, replica_name)| *replica_name == name);
        let is_retained = candidates.iter().all(|node| holders.contains(&(*node, name.clone())));
        // Only records are immutable. For other keys, a marker does not prove that the replica has the latest value.
        is_in_partition
            && !(is_retained && matches!(key, Key::Record { .. }))
            && !drill.store.backed_up.contains(key)
    });
}

/// Follows the runbook for a lost quorum. All nodes must be stopped.
pub(super) fn recover_quorum(drill: &mut Drill, survivor: i64) -> DrillResult {
    for flag in ["", " --execute"] {
        // The survivor may be behind its backup, and then waits for `backup reclaim`.
        drill.store.needs_operator = true;
        let args = format!("cluster recover-quorum --data-dir d{survivor}{flag}");
        let output = drill.run(&highwater_within(60, &args));
        if !output.is_ok() {
            return Err(Failure::new(
                Oracle::Recoverability,
                "a lost quorum cannot be recovered",
                output.combined(),
            ));
        }
    }
    drill.launch(survivor);
    drill.run(&format!("ready {survivor} 30"));
    recover(drill)
}

/// Adds any of the initial voters that have been removed.
pub(super) fn restore_voters(drill: &mut Drill) -> DrillResult {
    let voters = views::voters(drill).unwrap_or_default();
    for node in (1..=drill.config.nodes.min(3)).filter(|node| !voters.contains(node)) {
        drill.require(&highwater(&format!("cluster add-voter {node}")))?;
    }
    Ok(())
}

#[test]
fn only_complete_and_non_destructive_commands_are_followed() {
    let message = "`min.insync.replicas` is 2; `highwater cluster add-voter 3` or `highwater cluster drain NODE` help, \
                   and so do `highwater cluster elect orders --unclean --execute` and `highwater cluster nodes | less`";
    let named = suggested_commands(message);
    assert_eq!(
        named,
        ["cluster add-voter 3", "cluster drain NODE", "cluster elect orders --unclean --execute"]
    );
    assert_eq!(named.iter().map(|args| is_harmless(args)).collect::<Vec<_>>(), [true, false, false]);
}
