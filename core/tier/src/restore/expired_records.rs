//! Finds the records that an earlier restore brought back, and that the restored cluster then deleted, or dropped from its
//! backups.
//!
//! A restored cluster continues its branch, so a second attempt selects that cluster's backups, which lack these records.

use super::PartitionEnd;
use crate::backup::BackupName;
use crate::history::{History, load_backup};
use crate::store::{Store, StoreError};
use highwater_core::sorted::SortedSet;

/// An earlier cluster's last backup, which has records that the restored logs lack.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpiredRecords {
    pub backup: BackupName,
    /// The restored names of the topics that lack these records.
    pub topics: Vec<String>,
}

/// Searches the generations that precede `backup` on its branch, oldest first. Some expiry is normal, so a partition
/// counts only if it comes back empty, or if the operator's `settings` change the retention.
pub(super) async fn find_expired_records(
    store: &dyn Store,
    history: &History,
    backup: BackupName,
    partitions: &[PartitionEnd],
    settings: &[(String, String)],
) -> Result<Vec<ExpiredRecords>, StoreError> {
    let changes_retention =
        settings.iter().any(|(name, _)| matches!(name.as_str(), "retention.ms" | "retention.bytes"));
    let mut trimmed = Vec::from_iter(partitions.iter().filter_map(|end| Some((end, end.saved?))));
    trimmed.retain(|(end, saved)| {
        !end.is_internal && saved.start.0 > 0 && (changes_retention || !saved.has_records())
    });
    let mut found = Vec::new();
    if trimmed.is_empty() {
        return Ok(found);
    }
    let Some(branch) = history.branch_of(backup) else { return Ok(found) };
    for pair in branch.backups.windows(2) {
        if pair[0].generation == pair[1].generation || pair[0] >= backup {
            continue;
        }
        let Ok(earlier) = load_backup(store, pair[0]).await? else { continue };
        let longer = trimmed.iter().filter(|(end, saved)| {
            earlier
                .image
                .pointer(end.partition)
                .is_some_and(|old| old.has_records() && old.start < saved.start)
        });
        let topics = SortedSet::from_iter(longer.map(|(end, _)| end.topic.clone()));
        if !topics.is_empty() {
            found.push(ExpiredRecords { backup: earlier.name, topics: topics.into_iter().collect() });
        }
    }
    Ok(found)
}

/// Searches the last backups of the clusters that precede `backup`, newest first, for the records of partitions that
/// would come back empty. A trim or retention raises the log start, so the records that they deleted do not count.
pub(super) async fn find_dropped_records(
    store: &dyn Store,
    history: &History,
    backup: BackupName,
    partitions: &[PartitionEnd],
) -> Result<Vec<ExpiredRecords>, StoreError> {
    let mut empty = Vec::from_iter(partitions.iter().filter_map(|end| Some((end, end.saved?))));
    empty.retain(|(end, saved)| !end.is_internal && !saved.has_records());
    let mut found = Vec::new();
    let Some(branch) = history.branch_of(backup) else { return Ok(found) };
    let generations = branch.backups.chunk_by(|a, b| a.generation == b.generation);
    let last_backups = branch.parent.iter().chain(generations.filter_map(<[_]>::last));
    for name in last_backups.rev().filter(|name| name.generation < backup.generation) {
        if empty.is_empty() {
            break;
        }
        let Ok(earlier) = load_backup(store, *name).await? else { continue };
        let dropped = empty.extract_if(.., |(end, saved)| {
            earlier.image.pointer(end.partition).is_some_and(|old| old.has_records() && old.end > saved.start)
        });
        let topics = SortedSet::from_iter(dropped.map(|(end, _)| end.topic.clone()));
        if !topics.is_empty() {
            found.push(ExpiredRecords { backup: *name, topics: topics.into_iter().collect() });
        }
    }
    Ok(found)
}
