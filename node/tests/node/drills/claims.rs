//! The second oracle: a command that reports success has succeeded. This module checks `/syncz` and the commands that
//! change the cluster. The ledger covers the commands that change data.

use super::copies::SegmentSnapshot;
use super::drill::Drill;
use super::failure::{DrillResult, Failure, Oracle};
use super::ledger::{Key, Ledger};
use super::store;
use super::views::{self, Partition};
use std::fmt::Debug;

/// Checks the effect of the last command, which exited with 0: the result of `observe` must soon satisfy `is_expected`.
pub(super) fn confirm<T: Debug>(
    drill: &mut Drill,
    observe: impl Fn(&mut Drill) -> Option<T>,
    is_expected: impl Fn(&T) -> bool,
) -> DrillResult {
    let command = drill.commands.last().cloned().unwrap_or_default();
    drill.retry(drill.staleness_max, |drill| match observe(drill) {
        Some(seen) if !is_expected(&seen) => {
            let detail = format!("{command}\nafterwards: {seen:?}");
            Err(Failure::new(Oracle::NoFalseSuccess, "a successful command did not take effect", detail))
        }
        // A cluster that does not respond is no evidence of a violation.
        _ => Ok(()),
    })
}

/// Checks that `/syncz` returns 200 on all nodes. The error is the output of the first node that fails.
pub(super) fn syncz(drill: &mut Drill) -> Result<(), String> {
    for node in drill.nodes() {
        let output = drill.shell.run(&format!("syncz {node}"));
        if !output.is_ok() {
            return Err(format!("/syncz of node {node}: {}", output.stderr));
        }
    }
    Ok(())
}

/// Verifies the cluster's claim that all replicas are in sync: the files of each must contain every acknowledged
/// record. Records of a tiered topic may be in the store instead.
pub(super) fn confirm_replicas_complete(drill: &mut Drill) -> DrillResult {
    let Some(partitions) = views::partitions(drill, "orders pairs") else { return Ok(()) };
    let copies = drill.copies();
    // A reassignment that completed during the read may legitimately have deleted a replica.
    if views::partitions(drill, "orders pairs").as_ref() != Some(&partitions) {
        return Ok(());
    }
    for mut partition in partitions {
        let name = partition.name();
        let is_checkable =
            |node: &i64| drill.running.contains(node) && !drill.damaged.contains(&(*node, name.clone()));
        partition.isr.retain(is_checkable);
        let is_tiered = drill.store.tiered.contains(&partition.topic);
        let chunks = if is_tiered { store::chunks(&drill.shell) } else { String::new() };
        check_partition(&partition, &drill.ledger, &copies, &chunks)?;
    }
    Ok(())
}

fn check_partition(
    partition: &Partition,
    ledger: &Ledger,
    copies: &SegmentSnapshot,
    chunks: &str,
) -> DrillResult {
    let is_in_partition = |key: &&Key| matches!(key, Key::Record { topic, partition: index, .. } if *topic == partition.topic && *index == partition.index);
    for key in ledger.required_keys().filter(is_in_partition).filter(|key| !key.has_marker_in(chunks)) {
        let holders = copies.holders(key);
        let lacking = partition.isr.iter().find(|node| !holders.contains(&(**node, partition.name())));
        let Some(node) = lacking else { continue };
        let detail = format!("node {node} lacks {key:?}; {partition:?}");
        if holders.is_empty() {
            return Err(Failure::new(Oracle::NoDataLoss, "acknowledged data is lost", detail));
        }
        return Err(Failure::new(Oracle::NoFalseSuccess, "a replica in sync lacks a record", detail));
    }
    Ok(())
}
