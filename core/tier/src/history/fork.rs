//! Finds the backup after which a clone, on a copy of a cluster's disks, has continued that cluster's generation.

use super::{is_own_history, load_backup};
use crate::backup::{BackupName, MetadataBackup};
use crate::store::{Store, StoreError};
use highwater_core::metadata::MetadataImage;

/// Returns the last one of a generation's `backups` from which `child` descends. `end` is the metadata of the
/// generation's last backup, from which `child` does not descend. The search bisects.
pub(super) async fn find_last_shared_backup(
    store: &dyn Store,
    backups: &[BackupName],
    end: &MetadataImage,
    child: &MetadataBackup,
) -> Result<Option<BackupName>, StoreError> {
    let Some(foreign_tokens) = tokens_after_fork(end, &child.image) else { return Ok(None) };
    let mut candidates = Vec::from_iter(backups.iter().copied().filter(|it| it.offset <= child.name.offset));
    let mut shared = None;
    while !candidates.is_empty() {
        let middle = candidates.len() / 2;
        let Ok(backup) = load_backup(store, candidates[middle]).await? else {
            candidates.remove(middle);
            continue;
        };
        let is_foreign = backup.image.store_lease().tokens.iter().any(|token| foreign_tokens.contains(token));
        if is_foreign || !has_uploads_of(&child.image, &backup.image) {
            candidates.truncate(middle);
        } else {
            candidates.drain(..=middle);
            shared = Some(backup);
        }
    }
    // Without a token, nothing proves that the child descends from the backup.
    let is_proven = |backup: &MetadataBackup| {
        !backup.image.store_lease().tokens.is_empty() && is_own_history(&child.image, &backup.image)
    };
    Ok(shared.filter(is_proven).map(|backup| backup.name))
}

/// Returns the lease tokens that `other` has generated since it diverged from `own`, or `None` if they share no token.
fn tokens_after_fork<'a>(other: &'a MetadataImage, own: &MetadataImage) -> Option<&'a [u64]> {
    let tokens = &other.store_lease().tokens;
    let last_shared = tokens.iter().rposition(|token| own.store_lease().tokens.contains(token))?;
    Some(&tokens[last_shared + 1..])
}

/// Whether each partition of `child` has the manifest that it has in `parent`, or a later pointer. A snapshot of a running
/// node has the token of the backups that follow it, but lacks their uploads.
fn has_uploads_of(child: &MetadataImage, parent: &MetadataImage) -> bool {
    parent.pointers().filter(|(partition, _)| child.partition(*partition).is_some()).all(
        |(partition, before)| {
            child.pointer(partition).is_some_and(|after| after.version > before.version || after == before)
        },
    )
}
