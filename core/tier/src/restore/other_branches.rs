//! Finds the topics whose records a cluster restore leaves behind on other branches, where they expire.

use super::RestorePlan;
use crate::backup::BackupName;
use crate::history::{History, newest_backup, partitions_of};
use crate::store::{Store, StoreError};
use highwater_core::ids::TopicPartition;
use highwater_core::sorted::SortedMap;

/// A branch whose newest backup has topics or records that the restored cluster may lack.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BranchAhead {
    /// The branch's id.
    pub branch: u32,
    /// The branch's newest readable backup.
    pub backup: BackupName,
    /// The names of the topics.
    pub topics: Vec<String>,
}

/// Compares `plan`, which restores the backup `restored`, with the newest backup of each branch, including its own.
pub(super) async fn find_branches_ahead(
    store: &dyn Store,
    history: &History,
    restored: BackupName,
    plan: &RestorePlan,
) -> Result<Vec<BranchAhead>, StoreError> {
    let ends: SortedMap<_, _> = plan.partitions.iter().map(|end| (end.partition, end.saved)).collect();
    let mut found = Vec::new();
    for branch in &history.branches {
        let later = branch.backups.iter().position(|name| *name == restored).map_or(0, |index| index + 1);
        let Some(newest) = newest_backup(store, &branch.backups[later..]).await? else { continue };
        let image = &newest.backup.image;
        let is_ahead = |partition: TopicPartition| {
            let Some(&own) = ends.get(&partition) else { return true };
            // Branches reuse offsets, so a shorter log is a known prefix only if it ends in the same epoch.
            image.pointer(partition).is_some_and(|other| {
                other.start < other.end
                    && own.is_none_or(|own| other.end > own.end || other.last_epoch != own.last_epoch)
            })
        };
        let ahead = image.topics().filter(|topic| !topic.is_internal() && partitions_of(topic).any(is_ahead));
        let topics = Vec::from_iter(ahead.map(|topic| topic.name.to_string()));
        if !topics.is_empty() {
            found.push(BranchAhead { branch: branch.id, backup: newest.backup.name, topics });
        }
    }
    Ok(found)
}
