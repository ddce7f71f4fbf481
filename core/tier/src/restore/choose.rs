//! Selects the backup from which to restore a cluster or a deleted topic.

use super::reader::ATTEMPTS;
use crate::backup::{self, Backup, BackupError, BackupName};
use crate::store::{Store, StoreError, StoreErrorKind};
use highwater_core::ids::TopicId;
use highwater_core::time::Timestamp;

/// The readable backup that was selected for a restore.
#[derive(Debug)]
pub struct Chosen {
    pub backup: Backup,
    /// One message for each newer backup that could not be read, with its name and the reason.
    pub unreadable: Vec<String>,
}

/// Returns the newest readable backup among `names` that is not newer than `not_after`. `names` must come from
/// [`backup::list`].
pub async fn newest_backup(
    store: &dyn Store,
    names: &[BackupName],
    at: Option<Timestamp>,
) -> Result<Option<Chosen>, StoreError> {
    newest_that(store, names, at, &|_| true).await
}

/// Returns the newest readable backup, not newer than `not_after`, that contains a topic called `name` whose id
/// passes `accepts_id`. Also returns that id.
///
/// Clients often recreate a deleted topic immediately, so the newest backups may contain a different topic with
/// the same name.
pub async fn deleted_topic(
    store: &dyn Store,
    names: &[BackupName],
    at: Option<Timestamp>,
    name: &str,
    is_wanted: &(dyn Fn(TopicId) -> bool + Sync),
) -> Result<Option<(Chosen, TopicId)>, StoreError> {
    let id_in = |backup: &Backup| backup.image.topic(name).map(|topic| topic.id).filter(|id| is_wanted(*id));
    let chosen = newest_that(store, names, at, &|backup| id_in(backup).is_some()).await?;
    Ok(chosen.and_then(|chosen| id_in(&chosen.backup).map(|id| (chosen, id))))
}

/// Returns the id of each topic that was called `name` in a backup not newer than `not_after`, with the newest
/// such backup that contains it. The result is ordered newest first.
pub async fn namesakes(
    store: &dyn Store,
    names: &[BackupName],
    at: Option<Timestamp>,
    name: &str,
) -> Result<Vec<(TopicId, BackupName)>, StoreError> {
    let names = names.iter().rev().filter(|name| at.is_none_or(|at| name.time <= at));
    let reads = names.map(|backup| {
        Box::pin(async move {
            let id = load(store, *backup).await?.ok().and_then(|it| Some(it.image.topic(name)?.id));
            Ok(id.map(|id| (id, *backup)))
        })
    });
    let mut found: Vec<(TopicId, BackupName)> = Vec::new();
    for (id, backup) in super::parallel::all(reads).await?.into_iter().flatten() {
        if found.iter().all(|(known, _)| *known != id) {
            found.push((id, backup));
        }
    }
    Ok(found)
}

async fn newest_that(
    store: &dyn Store,
    names: &[BackupName],
    at: Option<Timestamp>,
    fits: &(dyn Fn(&Backup) -> bool + Sync),
) -> Result<Option<Chosen>, StoreError> {
    let mut unreadable = Vec::new();
    for name in names.iter().rev() {
        if at.is_some_and(|at| name.time > at) {
            continue;
        }
        match load(store, *name).await? {
            Ok(backup) if fits(&backup) => return Ok(Some(Chosen { backup, unreadable })),
            Ok(_) => {}
            Err(why) => unreadable.push(why),
        }
    }
    Ok(None)
}

/// Loads a backup, with retries. The inner error describes why the backup is damaged or missing. A store
/// failure is the outer error, because it is no reason to fall back to an older backup.
async fn load(store: &dyn Store, name: BackupName) -> Result<Result<Backup, String>, StoreError> {
    let mut loaded = backup::load(store, name).await;
    for _ in 1..ATTEMPTS {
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
