//! The object store of a drill: a directory, what steps have done to it, and what its files hold.

use super::copies::{entries, name_of};
use super::drill::Drill;
use super::failure::Checked;
use super::ledger::Key;
use super::shell::Shell;
use std::collections::BTreeSet;
use std::path::PathBuf;

/// The store, as a word of a command.
pub(super) const URL: &str = "file://$PWD/stores/main";

/// What keeps a cluster from its store for a while. When it ends, the backup must catch up without any command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Unmounted,
    Full,
    ReadOnly,
    /// The settings of this node name no store.
    ForgottenBy(i64),
}

#[derive(Debug, Default)]
pub(super) struct Store {
    /// Whether the program has `highwater backup`, and the flags of `restore` that came with it. The release d2540c6 has neither.
    pub(super) has_commands: bool,
    pub(super) fault: Option<Fault>,
    /// The records that a backup was seen to have. No lost disk excuses their loss.
    pub(super) saved: BTreeSet<Key>,
    /// The topics whose records may be in the store alone.
    pub(super) tiered: BTreeSet<String>,
    /// Whether the store was emptied or another cluster has used it, so that the way out may take commands.
    pub(super) needs_operator: bool,
    /// Whether it has lost records that no disk has, so that the way out may give them up.
    pub(super) has_lost_tiered_records: bool,
}

impl Store {
    pub(super) fn is_forgotten_by(&self, node: i64) -> bool {
        self.fault == Some(Fault::ForgottenBy(node))
    }
}

/// Makes the directory, which all nodes that start from now on get as their store.
pub(super) fn create(drill: &mut Drill) {
    let mount = if drill.has_mounts { " && mount -t tmpfs -o size=40m none stores" } else { "" };
    drill.arrange(&format!("store=main; mkdir stores{mount} && mkdir stores/main"));
    drill.store.has_commands = drill.shell.run("highwater backup --help").is_ok();
}

pub(super) fn begin_fault(drill: &mut Drill, fault: Fault) -> Checked {
    assert_eq!(drill.store.fault.replace(fault), None, "a store has one fault at a time");
    match fault {
        Fault::Unmounted => drill.arrange("unmount_store"),
        Fault::Full => drill.arrange("! cat /dev/zero >stores/other-files"),
        Fault::ReadOnly => drill.arrange("persist mount -o remount,bind,ro stores"),
        Fault::ForgottenBy(node) => {
            drill.end(node, false)?;
            drill.start(node)?;
        }
    }
    Ok(())
}

/// Ends the fault of the store. Whether there was one.
pub(super) fn end_fault(drill: &mut Drill) -> Checked<bool> {
    let Some(fault) = drill.store.fault.take() else { return Ok(false) };
    match fault {
        Fault::Unmounted => drill.arrange("persist mount_store"),
        Fault::Full => drill.arrange("rm stores/other-files"),
        Fault::ReadOnly => drill.arrange("mount -o remount,bind,rw stores"),
        Fault::ForgottenBy(node) => {
            drill.end(node, false)?;
            drill.launch(node);
        }
    }
    Ok(true)
}

/// All pieces of the store as one text, also while it is not mounted.
pub(super) fn pieces(shell: &Shell) -> String {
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
