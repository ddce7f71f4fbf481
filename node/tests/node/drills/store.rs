//! The object store of a drill: its directory, its faults and its contents.

use super::copies::{entries, name_of};
use super::drill::Drill;
use super::failure::DrillResult;
use super::ledger::Key;
use super::shell::Shell;
use std::collections::BTreeSet;
use std::path::PathBuf;

/// The store's URL, for use in a shell line.
pub(super) const URL: &str = "file://$PWD/stores/main";

/// A temporary loss of access to the store. When it ends, the backup must catch up without any command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Unmounted,
    Full,
    ReadOnly,
    /// This node runs without the store's settings.
    UnconfiguredOn(i64),
}

#[derive(Debug, Default)]
pub(super) struct Store {
    /// Whether the program has `highwater backup`, and the flags of `restore` that came with it. The release d2540c6 has neither.
    pub(super) has_commands: bool,
    pub(super) fault: Option<Fault>,
    /// The records that a backup was verified to contain. No disk fault justifies their loss.
    pub(super) backed_up: BTreeSet<Key>,
    /// The topics whose records may exist only in the store.
    pub(super) tiered: BTreeSet<String>,
    /// Whether recovery may need operator commands, because the store was emptied or another cluster has used it.
    pub(super) needs_operator: bool,
    /// Whether the store has lost records that no disk has, so that recovery may abandon them.
    pub(super) has_lost_tiered_records: bool,
}

impl Store {
    pub(super) fn is_unconfigured_on(&self, node: i64) -> bool {
        self.fault == Some(Fault::UnconfiguredOn(node))
    }
}

/// Creates the store's directory. All nodes that start afterwards use it.
pub(super) fn create(drill: &mut Drill) {
    let mount = if drill.has_mounts { " && mount -t tmpfs -o size=40m none stores" } else { "" };
    drill.run_setup(&format!("store=main; mkdir stores{mount} && mkdir stores/main"));
    drill.store.has_commands = drill.shell.run("highwater backup --help").is_ok();
}

pub(super) fn begin_fault(drill: &mut Drill, fault: Fault) -> DrillResult {
    assert_eq!(drill.store.fault.replace(fault), None, "a store has one fault at a time");
    match fault {
        Fault::Unmounted => drill.run_setup("unmount_store"),
        Fault::Full => drill.run_setup("! cat /dev/zero >stores/other-files"),
        Fault::ReadOnly => drill.run_setup("retry mount -o remount,bind,ro stores"),
        Fault::UnconfiguredOn(node) => {
            drill.stop(node, false)?;
            drill.start(node)?;
        }
    }
    Ok(())
}

/// Ends the store's fault, and returns whether there was one.
pub(super) fn end_fault(drill: &mut Drill) -> DrillResult<bool> {
    let Some(fault) = drill.store.fault.take() else { return Ok(false) };
    match fault {
        Fault::Unmounted => drill.run_setup("retry mount_store"),
        Fault::Full => drill.run_setup("rm stores/other-files"),
        Fault::ReadOnly => drill.run_setup("mount -o remount,bind,rw stores"),
        Fault::UnconfiguredOn(node) => {
            drill.stop(node, false)?;
            drill.launch(node);
        }
    }
    Ok(true)
}

/// Returns the concatenated contents of all chunks in the store, even while it is unmounted.
pub(super) fn chunks(shell: &Shell) -> String {
    let mut paths: Vec<PathBuf> = ["stores/main", "stores/away"].map(|name| shell.path(name)).into();
    let mut bytes = Vec::new();
    while let Some(path) = paths.pop() {
        if name_of(&path).ends_with(".piece") {
            // A running node may delete it at any time.
            bytes.extend(std::fs::read(path).unwrap_or_default());
        } else {
            paths.extend(entries(&path));
        }
    }
    String::from_utf8_lossy(&bytes).into_owned()
}
