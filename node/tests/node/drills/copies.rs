//! Reads the replicas' segment files to decide which losses a disk fault justifies, independently of the cluster's
//! reports.

use super::ledger::Key;
use super::shell::Shell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// A node id, and the name of a partition directory on that node.
pub(super) type Replica = (i64, String);

/// A snapshot of the segment contents of all replicas.
#[derive(Clone, Debug, Default)]
pub(super) struct SegmentSnapshot(BTreeMap<Replica, String>);

impl SegmentSnapshot {
    pub(super) fn read(shell: &Shell, nodes: &[i64]) -> Self {
        let mut copies = BTreeMap::new();
        for node in nodes {
            for dir in entries(&shell.path(&format!("d{node}"))) {
                let name = name_of(&dir);
                if !is_partition(&name) {
                    continue;
                }
                let segments = entries(&dir).into_iter().filter(|file| name_of(file).ends_with(".log"));
                // A running node may delete a file at any time.
                let segments: Vec<_> = segments.filter_map(|file| std::fs::read(file).ok()).collect();
                copies.insert((*node, name), String::from_utf8_lossy(&segments.concat()).into_owned());
            }
        }
        Self(copies)
    }

    pub(super) fn replicas(&self) -> impl Iterator<Item = &Replica> {
        self.0.keys()
    }

    /// Returns the replicas whose segments contain the marker of `key`.
    pub(super) fn holders(&self, key: &Key) -> BTreeSet<&Replica> {
        let Some(marker) = key.marker() else { return BTreeSet::new() };
        self.0.iter().filter(|(_, text)| text.contains(marker)).map(|(replica, _)| replica).collect()
    }

    /// Removes the `damaged` replicas from the snapshot.
    pub(super) fn without(mut self, damaged: &BTreeSet<Replica>) -> Self {
        self.0.retain(|replica, _| !damaged.contains(replica));
        self
    }
}

/// Whether `name` is a partition directory. Excludes the metadata log, and directories that a node has set aside.
pub(super) fn is_partition(name: &str) -> bool {
    let has_index = name.rsplit_once('-').is_some_and(|(_, index)| index.parse::<u32>().is_ok());
    has_index && !name.starts_with("__cluster_metadata")
}

/// Returns the entries of `dir`, sorted by name.
pub(super) fn entries(dir: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let mut paths: Vec<_> = entries.map(|entry| entry.path()).collect();
    paths.sort();
    paths
}

pub(super) fn name_of(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

/// The effect of a step that damaged the disks of `nodes`.
pub(super) struct DiskFault<'a> {
    pub(super) nodes: &'a [i64],
    pub(super) before: SegmentSnapshot,
    pub(super) after: SegmentSnapshot,
    /// Whether an affected node may have been the only in-sync replica, which `min.insync.replicas=1` allows.
    pub(super) may_be_sole_isr: bool,
}

impl DiskFault<'_> {
    /// Whether `docs/guarantees.md` allows the loss of `key`: the fault destroyed a copy, and no reliable copy remains.
    pub(super) fn justifies_loss(&self, key: &Key) -> bool {
        let before = self.before.holders(key);
        let is_destroyed = |replica: &&Replica| match key {
            Key::Record { .. } => !self.after.holders(key).contains(replica),
            // The marker may belong to an earlier value, so any change to the files counts as a loss.
            _ => self.before.0.get(*replica) != self.after.0.get(*replica),
        };
        let (affected, others): (Vec<&Replica>, Vec<&Replica>) =
            before.into_iter().partition(|(node, _)| self.nodes.contains(node));
        affected.iter().any(is_destroyed) && (others.is_empty() || self.may_be_sole_isr)
    }

    /// The partitions that may have no complete replica left, and so may need an unclean election.
    pub(super) fn unclean_candidates(&self) -> Vec<String> {
        let is_elsewhere = |partition: &String| {
            self.before.replicas().any(|(node, name)| name == partition && !self.nodes.contains(node))
        };
        let affected = self.before.replicas().filter(|(node, _)| self.nodes.contains(node));
        affected
            .map(|(_, name)| name.clone())
            .filter(|name| self.may_be_sole_isr || !is_elsewhere(name))
            .collect()
    }
}

#[test]
fn a_disk_fault_justifies_only_the_loss_of_data_without_another_copy() {
    let copies = |first: &str, second: &str| {
        let texts = [(1, first), (2, second)];
        SegmentSnapshot(texts.map(|(node, text)| ((node, "orders-0".to_owned()), text.to_owned())).into())
    };
    let record = |text: &str| Key::Record { topic: "orders".to_owned(), partition: 0, text: text.to_owned() };
    let mut fault = DiskFault {
        nodes: &[1],
        before: copies("kept shared alone", "kept shared"),
        after: copies("kept", "kept shared"),
        may_be_sole_isr: false,
    };
    let justified = |fault: &DiskFault<'_>| {
        ["kept", "shared", "alone", "nowhere"].map(|it| fault.justifies_loss(&record(it)))
    };
    assert_eq!(justified(&fault), [false, false, true, false]);
    assert!(fault.unclean_candidates().is_empty());
    fault.may_be_sole_isr = true;
    assert_eq!(justified(&fault), [false, true, true, false]);
    assert_eq!(fault.unclean_candidates(), ["orders-0"]);
}
