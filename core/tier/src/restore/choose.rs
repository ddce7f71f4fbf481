//! Selects the backup from which to restore a cluster or a deleted topic.

use super::reader::READ_ATTEMPTS;
use crate::backup::{self, BackupError, BackupName, MetadataBackup};
use crate::store::{Store, StoreError, StoreErrorKind};
use highwater_core::ids::TopicId;
use highwater_core::time::Timestamp;

/// The readable backup that was selected for a restore.
#[derive(Debug)]
pub struct SelectedBackup {
    pub backup: MetadataBackup,
    /// One message for each newer backup that could not be read, with its name and the reason.
    pub unreadable: Vec<String>,
}

/// Returns the newest readable backup among `names` that is not newer than `not_after`. `names` must come from
/// [`backup::list`].
pub async fn newest_backup(
    store: &dyn Store,
    names: &[BackupName],
    not_after: Option<Timestamp>,
) -> Result<Option<SelectedBackup>, StoreError> {
    newest_matching(store, names, not_after, &|_| true).await
}

/// Returns the newest readable backup, not newer than `not_after`, that contains a topic called `name` whose id
/// passes `accepts_id`. Also returns that id.
///
/// Clients often recreate a deleted topic immediately, so the newest backups may contain a different topic with
/// the same name.
pub async fn newest_backup_with_topic(
    store: &dyn Store,
    names: &[BackupName],
    not_after: Option<Timestamp>,
    name: &str,
    accepts_id: &(dyn Fn(TopicId) -> bool + Sync),
) -> Result<Option<(SelectedBackup, TopicId)>, StoreError> {
    let matching_topic_id =
        |backup: &MetadataBackup| backup.image.topic(name).map(|topic| topic.id).filter(|id| accepts_id(*id));
    let chosen =
        newest_matching(store, names, not_after, &|backup| matching_topic_id(backup).is_some()).await?;
    Ok(chosen.and_then(|chosen| matching_topic_id(&chosen.backup).map(|id| (chosen, id))))
}

/// Returns the id of each topic that was called `name` in a readable backup not newer than `not_after`, with
/// the newest such backup that contains it. `names` lists the backups to search, oldest first. The result is
/// ordered newest first.
pub async fn topics_with_name(
    store: &dyn Store,
    names: &[BackupName],
    not_after: Option<Timestamp>,
    name: &str,
) -> Result<Vec<(TopicId, BackupName)>, StoreError> {
    let names = names.iter().rev().filter(|name| not_after.is_none_or(|not_after| name.time <= not_after));
    let reads = names.map(|backup| {
        Box::pin(async move {
            let id = load(store, *backup).await?.ok().and_then(|loaded| Some(loaded.image.topic(name)?.id));
            Ok(id.map(|id| (id, *backup)))
        })
    });
    let mut topics: Vec<(TopicId, BackupName)> = Vec::new();
    for (id, backup) in crate::parallel::try_join_all(reads).await?.into_iter().flatten() {
        if topics.iter().all(|(seen_id, _)| *seen_id != id) {
            topics.push((id, backup));
        }
    }
    Ok(topics)
}

async fn newest_matching(
    store: &dyn Store,
    names: &[BackupName],
    not_after: Option<Timestamp>,
    predicate: &(dyn Fn(&MetadataBackup) -> bool + Sync),
) -> Result<Option<SelectedBackup>, StoreError> {
    let mut unreadable = Vec::new();
    for name in names.iter().rev() {
        if not_after.is_some_and(|not_after| name.time > not_after) {
            continue;
        }
        match load(store, *name).await? {
            Ok(backup) if predicate(&backup) => return Ok(Some(SelectedBackup { backup, unreadable })),
            Ok(_) => {}
            Err(reason) => unreadable.push(reason),
        }
    }
    Ok(None)
}

/// Loads a backup, with retries. The inner error describes why the backup is damaged or missing. A store
/// failure is the outer error, because it is no reason to fall back to an older backup.
async fn load(store: &dyn Store, name: BackupName) -> Result<Result<MetadataBackup, String>, StoreError> {
    let mut loaded = backup::load(store, name).await;
    for _ in 1..READ_ATTEMPTS {
        if loaded.is_err() {
            loaded = backup::load(store, name).await;
        }
    }
    match loaded {
        Ok(backup) => Ok(Ok(backup)),
        Err(BackupError::Store(_, error)) if error.kind != StoreErrorKind::NotFound => Err(error),
        Err(error) => Ok(Err(error.to_string())),
    }
}
