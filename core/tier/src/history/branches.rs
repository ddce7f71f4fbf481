//! Groups backups into branches, and determines which branches fit a request. These functions perform no I/O.

use super::{RestoreReceipt, UploadFilter};
use crate::backup::BackupName;
use highwater_core::sorted::SortedMap;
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
    /// The cluster that wrote `own` has reclaimed the store, and has all records of another cluster's later backup.
    Rejoined { own: BackupName, other: BackupName },
    /// The generation is the store's first, or its parent cannot be determined.
    Unknown,
}

impl Origin {
    const fn parent(self) -> Option<BackupName> {
        match self {
            Self::Restored(parent) | Self::Forked(parent) | Self::SameCluster(parent) => Some(parent),
            Self::Rejoined { own, .. } => Some(own),
            Self::Unknown => None,
        }
    }

    /// Returns the parent if the generation's own cluster has written it.
    const fn own_parent(self) -> Option<BackupName> {
        match self {
            Self::SameCluster(own) | Self::Rejoined { own, .. } => Some(own),
            Self::Restored(_) | Self::Forked(_) | Self::Unknown => None,
        }
    }

    /// Returns the backups whose branch the generation may continue, in order of preference.
    fn continued_backups(self) -> Vec<BackupName> {
        match self {
            Self::Restored(parent) | Self::SameCluster(parent) => vec![parent],
            Self::Rejoined { own, other } => vec![own, other],
            Self::Forked(_) | Self::Unknown => Vec::new(),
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
    /// Returns the backups that were written at or before `at`, oldest first. A backup with exactly that time is the last.
    pub fn backups_until(&self, at: Option<Timestamp>) -> Vec<BackupName> {
        let exact = self.backups.iter().rposition(|name| Some(name.time) == at);
        let end = exact.map_or(self.backups.len(), |index| index + 1);
        self.backups[..end].iter().copied().filter(|name| at.is_none_or(|at| name.time <= at)).collect()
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
    /// The receipt of the restore or reclaim that started each generation.
    pub(crate) receipts: SortedMap<u32, RestoreReceipt>,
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
            let continued = origin.continued_backups().into_iter().find_map(|parent| {
                let index = branch_indexes.get(&parent.generation).copied();
                index.filter(|index| branches[*index].backups.last() <= Some(&parent))
            });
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
    /// A branch fits if it has [base backups](Self::base_backups), even if it had ended by then: the operator may be
    /// undoing the restore that ended it. The exact time of a backup selects that backup's branch. If the branch `id`
    /// has inherited the time from an ancestor, the result is that ancestor.
    pub fn fitting_branches(&self, at: Option<Timestamp>, id: Option<u32>) -> Vec<&Branch> {
        if let Some(id) = id {
            return Vec::from_iter(self.resolve_branch(id, at));
        }
        let mut fitting = Vec::from_iter(&self.branches);
        fitting.retain(|branch| !self.base_backups(branch, at).is_empty());
        if let Some(at) = at
            && fitting.iter().any(|branch| branch.has_backup_at(at))
        {
            fitting.retain(|branch| branch.has_backup_at(at));
        }
        fitting
    }

    /// Returns the branch that had started at the time `at`, but had no backup yet. A request for that time may mean
    /// this branch, although only others fit it. The exact time of a backup is never ambiguous.
    pub(crate) fn unsaved_branch(&self, at: Timestamp) -> Option<&Branch> {
        if self.branches.iter().any(|branch| branch.has_backup_at(at)) {
            return None;
        }
        self.branches.iter().find(|branch| {
            self.restored_at(branch.id).is_some_and(|started| (started..branch.backups[0].time).contains(&at))
        })
    }

    /// Whether the cluster that writes `generation` is known to have been restored after the time `at`.
    pub(crate) fn was_restored_after(&self, generation: u32, at: Timestamp) -> bool {
        self.restored_at(generation).is_some_and(|restored_at| restored_at > at)
    }

    fn restored_at(&self, generation: u32) -> Option<Timestamp> {
        self.receipts.get(&generation)?.details.restored_at
    }

    /// Returns the branch `id`, or the ancestor from which it has inherited its state at the time `at`.
    fn resolve_branch(&self, id: u32, at: Option<Timestamp>) -> Option<&Branch> {
        let branch = self.branches.iter().find(|branch| branch.id == id)?;
        if !self.base_backups(branch, at).is_empty() {
            return Some(branch);
        }
        let time = at?;
        let ancestry = self.ancestry(branch);
        let index = ancestry.iter().rposition(|name| name.time <= time)?;
        let base = ancestry[index];
        let next = *ancestry.get(index + 1)?;
        if base.time == time {
            return self.branch_of(base);
        }
        if self.is_same_cluster(base, next) {
            return self.branch_of(next);
        }
        // A restore follows the base. If it started a branch, it left out everything after the time that it selected.
        let receipt = self.receipts.get(&next.generation);
        match receipt.and_then(|receipt| receipt.details.branch.zip(receipt.state_time())) {
            Some((source, forked_at)) if source < id && time <= forked_at => self.resolve_branch(source, at),
            _ => self.branch_of(next).filter(|ancestor| ancestor.backups.contains(&base)),
        }
    }

    /// Returns the backups from which a restore of `branch` to `at` may start, oldest first.
    ///
    /// A cluster accepts records even while another one owns the store, and uploads them after its reclaim. A restore to
    /// a time in that period starts from the cluster's own last backup, which may be on another branch.
    pub fn base_backups(&self, branch: &Branch, at: Option<Timestamp>) -> Vec<BackupName> {
        let Some(at) = at.filter(|at| !branch.has_backup_at(*at)) else { return branch.backups_until(at) };
        let is_on_branch = |name: &BackupName| branch.backups.binary_search(name).is_ok();
        let mut backups = self.ancestry(branch);
        let Some(index) = backups.iter().rposition(|name| name.time <= at) else { return Vec::new() };
        let base = backups[index];
        let is_inherited = |next: &BackupName| {
            self.branch_of(*next)
                .is_some_and(|other| other.id != branch.id && self.ancestry(other).contains(next))
        };
        let is_continued = base.time < at
            && backups
                .get(index + 1)
                .is_some_and(|next| self.is_same_cluster(base, *next) && !is_inherited(next));
        if !is_on_branch(&base) && !is_continued {
            return Vec::new();
        }
        backups.retain(|name| name.time <= at && (is_on_branch(name) || name.generation == base.generation));
        backups
    }

    /// Returns the newest backup of `branch` and its ancestors on all branches, oldest first.
    fn ancestry(&self, branch: &Branch) -> Vec<BackupName> {
        let ends = std::iter::successors(branch.backups.last().copied(), |child| {
            self.origins
                .get(&child.generation)?
                .parent()
                .filter(|parent| parent.generation < child.generation)
        });
        let ends: SortedMap<u32, BackupName> = ends.map(|end| (end.generation, end)).collect();
        let mut backups = Vec::from_iter(self.branches.iter().flat_map(|branch| &branch.backups).copied());
        backups.retain(|name| ends.get(&name.generation).is_some_and(|end| name <= end));
        backups.sort_unstable();
        backups
    }

    /// Whether the cluster that wrote `backup` also wrote `next`, in the same generation or in its following one.
    fn is_same_cluster(&self, backup: BackupName, next: BackupName) -> bool {
        backup.generation == next.generation
            || self.origins.get(&next.generation).is_some_and(|origin| origin.own_parent() == Some(backup))
    }

    /// Returns the id of the branch with the highest generation, which is normally that of the store's owner.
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
        let branch = written.or_else(|| {
            let parents = self.origins.get(&generation)?.continued_backups();
            parents
                .iter()
                .find_map(|parent| self.branches.iter().find(|branch| branch.backups.last() == Some(parent)))
        });
        branch.map(|branch| branch.id)
    }

    /// Returns the branch that contains `backup`.
    pub fn branch_of(&self, backup: BackupName) -> Option<&Branch> {
        self.branches.iter().find(|branch| branch.backups.contains(&backup))
    }

    /// Returns the filter for the uploads of the cluster that wrote `backup` and its [successors](Self::successors).
    pub fn uploads_from(&self, id: u32, backup: BackupName) -> UploadFilter {
        let chain = [vec![backup], self.successors(id, backup)].concat();
        let mut filter = UploadFilter::default();
        for generation in chain.chunk_by(|a, b| a.generation == b.generation) {
            let last = generation[generation.len() - 1];
            let is_forked = chain.last() != Some(&last) && self.next_in_generation(last).is_some();
            filter.add_generation(last.generation, is_forked.then_some(last.offset));
        }
        filter
    }

    /// Returns the backups that the cluster which wrote `backup` has written afterwards, oldest first.
    ///
    /// The branch `id` decides only which backup comes first. The others follow the cluster across its reclaims, on any
    /// branch, because it may upload the records of a time before that first backup only after a reclaim.
    pub fn successors(&self, id: u32, backup: BackupName) -> Vec<BackupName> {
        let first = self.backups_after(id, backup).into_iter().next();
        let first = first.filter(|next| self.is_same_cluster(backup, *next));
        std::iter::successors(first, |previous| {
            self.first_after_reclaim(*previous).or_else(|| self.next_in_generation(*previous))
        })
        .collect()
    }

    /// Returns the first backup of the latest generation in which the cluster of `backup` has continued from it.
    fn first_after_reclaim(&self, backup: BackupName) -> Option<BackupName> {
        let (&generation, _) = self.origins.iter().rev().find(|(generation, origin)| {
            **generation > backup.generation && origin.own_parent() == Some(backup)
        })?;
        self.branches.iter().flat_map(|it| &it.backups).copied().find(|name| name.generation == generation)
    }

    fn next_in_generation(&self, backup: BackupName) -> Option<BackupName> {
        self.branches.iter().find_map(|branch| {
            let next = branch.backups.get(branch.backups.binary_search(&backup).ok()? + 1)?;
            (next.generation == backup.generation).then_some(*next)
        })
    }

    /// Returns the backups that follow `backup` in the history of the branch `id`, oldest first.
    pub(crate) fn backups_after(&self, id: u32, backup: BackupName) -> Vec<BackupName> {
        let Some(branch) = self.branches.iter().find(|branch| branch.id == id) else { return Vec::new() };
        let ancestry = self.ancestry(branch);
        let backups = if ancestry.contains(&backup) { &ancestry } else { &branch.backups };
        backups.iter().copied().filter(|name| *name > backup).collect()
    }
}
