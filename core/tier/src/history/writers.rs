//! Detects backups that several clusters wrote under one generation number.
//!
//! Each copy of a store numbers its generations independently. Syncing a store into a copy that another cluster has
//! taken over therefore interleaves two histories, and the order of the backups' names no longer means anything.

use super::{BackupSummary, History, load_backup};
use crate::backup::{BackupName, MetadataBackup};
use crate::ownership::StoreOwner;
use crate::store::{Store, StoreError};
use highwater_core::sorted::SortedSet;
use highwater_core::time::Timestamp;

/// A cluster that has written backups to a store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupWriter {
    pub cluster: StoreOwner,
    pub newest: BackupSummary,
}

/// Returns the clusters among which the operator must choose, or nothing if `selected` is unambiguous. The exact time
/// of a backup in `at` chooses that backup's writer.
pub(crate) async fn find_rival_writers(
    store: &dyn Store,
    history: &History,
    selected: &MetadataBackup,
    at: Option<Timestamp>,
) -> Result<Vec<BackupWriter>, StoreError> {
    let name = selected.name;
    if at == Some(name.time) {
        return Ok(Vec::new());
    }
    let Some(branch) = history.branch_of(name) else {
        return Ok(Vec::new());
    };
    let exact = Vec::from_iter(branch.backups.iter().copied().filter(|other| Some(other.time) == at));
    let mark = selected.image.store_mark();
    if read_writers(store, &exact).await?.iter().any(|writer| Some(writer.cluster.mark) == mark) {
        return Ok(Vec::new());
    }
    for backups in branch.backups.chunk_by(|a, b| a.generation == b.generation) {
        let is_relevant = backups.len() > 1
            && backups[0].generation <= name.generation
            && backups.iter().any(|other| other.time >= name.time);
        if is_relevant && read_writers(store, &sample(backups, name)).await?.len() > 1 {
            return read_writers(store, &[backups, &[name]].concat()).await;
        }
    }
    Ok(Vec::new())
}

/// Returns the `backups` of a generation that would reveal a second writer: both ends, the selected one, and those
/// whose times are out of order.
fn sample(backups: &[BackupName], selected: BackupName) -> Vec<BackupName> {
    let mut names = vec![backups[0], backups[backups.len() - 1]];
    if backups.contains(&selected) {
        names.push(selected);
    }
    names.extend(backups.windows(2).filter(|pair| pair[0].time > pair[1].time).flatten());
    names
}

/// Returns the writers of the readable `backups`, in the order of their last writes.
async fn read_writers(store: &dyn Store, backups: &[BackupName]) -> Result<Vec<BackupWriter>, StoreError> {
    let mut writers: Vec<BackupWriter> = Vec::new();
    for name in SortedSet::from_iter(backups.iter().copied()) {
        let Ok(backup) = load_backup(store, name).await? else { continue };
        let Some(cluster) = StoreOwner::from_image(&backup.image) else { continue };
        writers.retain(|writer| writer.cluster != cluster);
        writers.push(BackupWriter { cluster, newest: BackupSummary::of_cluster(&backup) });
    }
    writers.sort_by_key(|writer| writer.newest.backup.time);
    Ok(writers)
}
