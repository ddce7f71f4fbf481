//! A simulated directory: the entries that processes see, and the entries that survive a power loss.

use super::state::DiskRng;
use highwater_core::sorted::SortedMap;

/// The file or directory that a directory entry refers to, by inode number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DirTarget {
    File(u64),
    Dir(u64),
}

/// A change to one directory's entries that has not been synced. A power loss keeps or loses each change as a
/// whole. A rename within the directory is one change, but a move to another directory is two.
#[derive(Clone, Debug)]
pub(super) enum DirChange {
    Add(String, DirTarget),
    Remove(String),
    Rename(String, String, DirTarget),
    Exchange((String, DirTarget), (String, DirTarget)),
}

/// A simulated directory: the entries that processes see, the entries that survive a power loss, and the
/// unsynced changes between the two.
#[derive(Clone, Debug, Default)]
pub(super) struct SimDir {
    pub(super) visible: SortedMap<String, DirTarget>,
    pub(super) durable: SortedMap<String, DirTarget>,
    pub(super) unsynced: Vec<DirChange>,
}

impl SimDir {
    pub(super) fn apply_change(&mut self, change: DirChange) {
        apply(&mut self.visible, &change);
        self.unsynced.push(change);
    }

    pub(super) fn sync(&mut self) {
        for change in std::mem::take(&mut self.unsynced) {
            apply(&mut self.durable, &change);
        }
    }

    pub(super) fn lose_power(&mut self, rng: &mut DiskRng) {
        for change in std::mem::take(&mut self.unsynced) {
            if rng.below(2) == 0 {
                apply(&mut self.durable, &change);
            }
        }
        self.visible = self.durable.clone();
    }
}

fn apply(names: &mut SortedMap<String, DirTarget>, change: &DirChange) {
    match change {
        DirChange::Add(name, node) => {
            names.insert(name.clone(), *node);
        }
        DirChange::Remove(name) => {
            names.remove(name);
        }
        DirChange::Rename(from, to, node) => {
            names.remove(from);
            names.insert(to.clone(), *node);
        }
        DirChange::Exchange((one, one_target), (other, other_target)) => {
            names.insert(one.clone(), *other_target);
            names.insert(other.clone(), *one_target);
        }
    }
}
