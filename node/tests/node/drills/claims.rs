//! The second oracle: success is true. These are the claims of `/syncz` and of the commands that change a cluster. Those about data
//! go into the ledger.

use super::copies::Copies;
use super::drill::Drill;
use super::failure::{Checked, Failure, Oracle};
use super::ledger::{Key, Ledger};
use super::store;
use super::views::{self, Partition};
use std::fmt::Debug;

/// The last command has ended with exit code 0, so what `look` sees must soon be as `holds` says.
pub(super) fn confirm<T: Debug>(
    drill: &mut Drill,
    look: impl Fn(&mut Drill) -> Option<T>,
    holds: impl Fn(&T) -> bool,
) -> Checked {
    let command = drill.commands.last().cloned().unwrap_or_default();
    drill.retry(drill.staleness_max, |drill| match look(drill) {
        Some(seen) if !holds(&seen) => {
            let detail = format!("{command}\nafterwards: {seen:?}");
            Err(Failure::new(Oracle::SuccessIsTrue, "a command has not done what it was asked", detail))
        }
        // A cluster that does not answer contradicts nothing.
        _ => Ok(()),
    })
}

/// `Ok` if `/syncz` answers 200 on all nodes, else what the first other one says.
pub(super) fn syncz(drill: &mut Drill) -> Result<(), String> {
    for node in drill.nodes() {
        let ran = drill.shell.run(&format!("syncz {node}"));
        if !ran.is_ok() {
            return Err(format!("/syncz of node {node}: {}", ran.stderr));
        }
    }
    Ok(())
}

/// The cluster has just claimed that all replicas are in sync, so the files of each must hold every acknowledged record. Those of
/// a tiered topic may be in the store instead.
pub(super) fn replicas_are_complete(drill: &mut Drill) -> Checked {
    let Some(partitions) = views::partitions(drill, "orders pairs") else { return Ok(()) };
    let copies = drill.copies();
    // A move that ends meanwhile deletes a replica with every right.
    if views::partitions(drill, "orders pairs").as_ref() != Some(&partitions) {
        return Ok(());
    }
    for mut partition in partitions {
        let name = partition.name();
        let counts =
            |node: &i64| drill.running.contains(node) && !drill.damaged.contains(&(*node, name.clone()));
        partition.isr.retain(counts);
        let is_tiered = drill.store.tiered.contains(&partition.topic);
        let pieces = if is_tiered { store::pieces(&drill.shell) } else { String::new() };
        is_complete(&partition, &drill.ledger, &copies, &pieces)?;
    }
    Ok(())
}

fn is_complete(partition: &Partition, ledger: &Ledger, copies: &Copies, pieces: &str) -> Checked {
    let is_here = |key: &&Key| matches!(key, Key::Record { topic, partition: index, .. } if *topic == partition.topic && *index == partition.index);
    for key in ledger.owed().filter(is_here).filter(|key| !key.is_marked_in(pieces)) {
        let holders = copies.holders(key);
        let lacking = partition.isr.iter().find(|node| !holders.contains(&(**node, partition.name())));
        let Some(node) = lacking else { continue };
        let detail = format!("node {node} lacks {key:?}; {partition:?}");
        if holders.is_empty() {
            return Err(Failure::new(Oracle::NothingIsLost, "something acknowledged is gone", detail));
        }
        return Err(Failure::new(Oracle::SuccessIsTrue, "a replica in sync lacks a record", detail));
    }
    Ok(())
}
