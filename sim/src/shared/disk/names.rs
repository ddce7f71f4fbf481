//! A simulated directory: the entries that processes see, and the entries that survive a power loss.

use super::state::Rng;
use highwater_core::sorted::SortedMap;

/// The file or directory that a directory entry refers to, by inode number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Node {
    File(u64),
    Dir(u64),
}

/// A change to a directory's entries that has not been synced. Each change, including a rename, is atomic.
#[derive(Clone, Debug)]
pub(super) enum NameChange {
    Add(String, Node),
    Remove(String),
    Rename(String, String, Node),
    Exchange((String, Node), (String, Node)),
}

#[derive(Clone, Debug, Default)]
pub(super) struct Dir {
    pub(super) seen: SortedMap<String, Node>,
    pub(super) durable: SortedMap<String, Node>,
    pub(super) unsynced: Vec<NameChange>,
}

impl Dir {
    pub(super) fn change(&mut self, change: NameChange) {
        apply(&mut self.seen, &change);
        self.unsynced.push(change);
    }

    pub(super) fn sync(&mut self) {
        for change in std::mem::take(&mut self.unsynced) {
            apply(&mut self.durable, &change);
        }
    }

    pub(super) fn lose_power(&mut self, rng: &mut Rng) {
        for change in std::mem::take(&mut self.unsynced) {
            if rng.below(2) == 0 {
                apply(&mut self.durable, &change);
            }
        }
        self.seen = self.durable.clone();
    }
}

fn apply(names: &mut SortedMap<String, Node>, change: &NameChange) {
    match change {
        NameChange::Add(name, node) => {
            names.insert(name.clone(), *node);
        }
        NameChange::Remove(name) => {
            names.remove(name);
        }
        NameChange::Rename(from, to, node) => {
            names.remove(from);
            names.insert(to.clone(), *node);
        }
        NameChange::Exchange((one, of_one), (other, of_other)) => {
            names.insert(one.clone(), *of_other);
            names.insert(other.clone(), *of_one);
        }
    }
}
