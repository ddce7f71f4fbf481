//! Groups backups into branches, and determines which branches fit a request. These functions perform no I/O.

use super::TopicReplication;
use crate::backup::BackupName;
use highwater_core::ids::LeaderEpoch;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::time::Timestamp;

/// The relation of a generation's first backup to an earlier backup, its parent. The parent of any other backup is the
/// preceding one of its generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// A new cluster restored all of this backup.
    Restored(BackupName),
    /// A new cluster restored this backup although its branch had newer ones, or left damaged records out.
    Forked(BackupName),
    /// The cluster that wrote this backup has started a generation, for example by reclaiming the store.
    SameCluster(BackupName),
    /// The generation is the store's first, or its parent cannot be determined.
    Unknown,
}

impl Origin {
    const fn parent(self) -> Option<BackupName> {
        match self {
            Self::Restored(parent) | Self::Forked(parent) | Self::SameCluster(parent) => Some(parent),
            Self::Unknown => None,
        }
    }
}

/// A sequence of backups, each of which continues the preceding one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Branch {
    /// The generation that started the branch.
    pub id: u32,
    /// The backup of another branch from which this one was restored, if it is known.
    pub parent: Option<BackupName>,
    /// The backups that the store still has, oldest first. There is at least one.
    pub backups: Vec<BackupName>,
}

impl Branch {
    /// Returns the backups that were written at or before `at`, oldest first.
    pub fn backups_until(&self, at: Option<Timestamp>) -> Vec<BackupName> {
        self.backups.iter().copied().filter(|name| at.is_none_or(|at| name.time <= at)).collect()
    }

    /// Whether `at` is the exact time of one of the branch's backups.
    pub fn has_backup_at(&self, at: Timestamp) -> bool {
        self.backups.iter().any(|name| name.time == at)
    }
}

/// The backups of a store, grouped into branches.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// The branches that have backups, ordered by id.
    pub branches: Vec<Branch>,
    origins: SortedMap<u32, Origin>,
    /// For each generation that a restore has started, the first leader epoch of its schemas topic.
    pub(crate) schemas_epochs: SortedMap<u32, LeaderEpoch>,
    /// For each generation that a restore has started, the replication that this restore requested.
    pub(crate) replication: SortedMap<u32, Vec<TopicReplication>>,
}

impl History {
    /// Groups the sorted `backups`. `origins` maps generations to their origins, and may include generations without backups.
    ///
    /// A generation continues its parent's branch only if that branch has nothing newer than the parent. The receipt
    /// alone cannot show this, because the old cluster may write another backup during a forced restore.
    pub fn new(backups: &[BackupName], mut origins: SortedMap<u32, Origin>) -> Self {
        assert!(backups.is_sorted(), "backups are listed oldest first");
        for generation in backups.iter().map(|name| name.generation).chain([0]) {
            origins.entry(generation).or_insert(Origin::Unknown);
        }
        let mut branches: Vec<Branch> = Vec::new();
        let mut branch_indexes: SortedMap<u32, usize> = SortedMap::new();
        for (&generation, &origin) in &origins {
            let continued = match origin {
                Origin::Restored(parent) | Origin::SameCluster(parent) => {
                    let index = branch_indexes.get(&parent.generation).copied();
                    index.filter(|index| branches[*index].backups.last() <= Some(&parent))
                }
                Origin::Forked(_) | Origin::Unknown => None,
            };
            let index = continued.unwrap_or_else(|| {
                branches.push(Branch { id: generation, parent: origin.parent(), backups: Vec::new() });
                branches.len() - 1
            });
            branches[index].backups.extend(backups.iter().filter(|name| name.generation == generation));
            branch_indexes.insert(generation, index);
        }
        branches.retain(|branch| !branch.backups.is_empty());
        Self { branches, origins, ..Self::default() }
    }

    /// Returns the branches among which a request for the time `at` and the branch `id` must choose.
    ///
    /// A branch fits any time from its first backup on, even if it had ended by then: the operator may be undoing the
    /// restore that ended it. The exact time of a backup selects that backup's branch.
    pub fn fitting_branches(&self, at: Option<Timestamp>, id: Option<u32>) -> Vec<&Branch> {
        let mut fitting = Vec::from_iter(&self.branches);
        fitting.retain(|branch| id.is_none_or(|id| branch.id == id) && !branch.backups_until(at).is_empty());
        if let Some(at) = at
            && fitting.iter().any(|branch| branch.has_backup_at(at))
        {
            fitting.retain(|branch| branch.has_backup_at(at));
        }
        fitting
    }

    /// Returns the id of the branch that was written last, which is normally that of the store's owner.
    pub fn current_branch(&self) -> Option<u32> {
        self.branches.iter().max_by_key(|branch| branch.backups.last()).map(|branch| branch.id)
    }

    /// Returns the id of the branch that the cluster of `generation` continues. Returns `None` if the cluster has started
    /// a branch that has no backup yet.
    pub(crate) fn branch_of_generation(&self, generation: u32) -> Option<u32> {
        let written = self
            .branches
            .iter()
            .find(|branch| branch.backups.iter().any(|name| name.generation == generation));
        let branch = written.or_else(|| match self.origins.get(&generation)? {
            Origin::Restored(parent) | Origin::SameCluster(parent) => {
                self.branches.iter().find(|branch| branch.backups.last() == Some(parent))
            }
            Origin::Forked(_) | Origin::Unknown => None,
        });
        branch.map(|branch| branch.id)
    }

    /// Returns the branch that contains `backup`.
    pub fn branch_of(&self, backup: BackupName) -> Option<&Branch> {
        self.branches.iter().find(|branch| branch.backups.contains(&backup))
    }

    /// Returns the generations of `backup` and its [successors](Self::successors).
    pub(crate) fn generations_from(&self, backup: BackupName) -> SortedSet<u32> {
        self.successors(backup).iter().chain([&backup]).map(|name| name.generation).collect()
    }

    /// Returns the backups that the cluster which wrote `backup` has written afterwards on the same branch, oldest first.
    pub fn successors(&self, backup: BackupName) -> Vec<BackupName> {
        let later = self
            .branch_of(backup)
            .into_iter()
            .flat_map(|branch| &branch.backups)
            .filter(|name| **name > backup);
        let is_same_cluster = |name: &&BackupName| {
            name.generation == backup.generation
                || matches!(self.origins.get(&name.generation), Some(Origin::SameCluster(_)))
        };
        later.take_while(is_same_cluster).copied().collect()
    }
}
