//! Checks that an object store is usable before a cluster relies on it: when a node starts, and when the store
//! settings change.

use crate::backup::BackupName;
use crate::ownership::{self, MARKERS_PREFIX, OwnershipError, OwnershipStatus, StoreOwner};
use crate::store::{Store, StoreError, StoreErrorKind};
use bytes::Bytes;
use highwater_core::metadata::MetadataImage;
use std::time::Duration;

/// The timeout that callers apply to a check that an object store is usable. A forwarded request that waits for
/// such a check is resent only after twice this duration.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// The name of the empty object that tests write permission. All nodes use the same name, so crashes leave at
/// most one such object behind.
pub const PROBE_OBJECT: &str = "probe";

/// The number of conditional PUTs of the probe object that must all succeed before the store counts as ignoring the
/// condition. Two would suffice, but nodes that start together delete each other's probe object.
const CONDITIONAL_PUTS_MAX: usize = 16;

pub(crate) const CONDITION_IGNORED: &str = "the server ignores conditional writes (If-None-Match) and overwrites the \
    object, so two clusters could use one store. Choose another server; for Google Cloud Storage, use a gs:// URL";

/// The reason why a cluster cannot switch to another object store.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreChangeError {
    /// A store request failed, or the ownership marker (the object that names the cluster that owns the store)
    /// cannot be decoded.
    #[error("{0}")]
    Ownership(OwnershipError),
    /// The store belongs to another cluster, which has this id.
    #[error(
        "it belongs to another cluster, {0}. Choose another prefix; only a cluster without topics \
         can take a store over, with `highwater restore`"
    )]
    Foreign(String),
    /// The store lacks the object with this name, which the cluster needs.
    #[error(
        "it lacks objects that this cluster has uploaded, such as {0}. Copy all objects of the present \
         store there first, or copy again"
    )]
    MissingObject(String),
    /// The store's copy of the object with this name is shorter than the original.
    #[error(
        "its copy of {0} is incomplete. Copy the objects of the present store again, and overwrite that one"
    )]
    TruncatedObject(String),
    /// The store lacks this object of a tiered partition, and the present store cannot be read.
    #[error(
        "it lacks objects that this cluster has uploaded, such as {0}, and the present store is empty or \
         unreachable. Copy again when that store is back. If it is permanently lost, put the remaining objects at its \
         URL, or change the URL in the settings files and restart the nodes"
    )]
    MissingWithoutSource(String),
    /// The store is a copy that lacks a backup with records that the cluster has deleted since.
    #[error(
        "it lacks the backup {backup}, which has deleted records of the topic {topic} that the cluster cannot \
         upload again. Copy the objects of the present store again, and repeat the command"
    )]
    MissingBackup { backup: BackupName, topic: String },
}

impl From<StoreError> for StoreChangeError {
    fn from(error: StoreError) -> Self {
        Self::Ownership(error.into())
    }
}

/// Returns whether the store rejects a conditional PUT of an object that exists.
pub(crate) async fn enforces_conditions(store: &dyn Store) -> Result<bool, StoreError> {
    let mut is_enforced = false;
    for _ in 0..CONDITIONAL_PUTS_MAX {
        match store.put_new(PROBE_OBJECT, Bytes::new()).await {
            Err(error) if error.kind == StoreErrorKind::Exists => {
                is_enforced = true;
                break;
            }
            put => put?,
        }
    }
    // A leftover probe object is harmless, and `check_access` tests the permission to delete.
    let _ = store.delete(PROBE_OBJECT).await;
    Ok(is_enforced)
}

/// Checks that the store permits listing, reading, deleting, and the conditional PUT that ownership markers and
/// leases need.
pub async fn check_access(store: &dyn Store) -> Result<(), StoreError> {
    // List first, because some servers create a missing bucket on a PUT.
    store.list(MARKERS_PREFIX, None).await?;
    if !enforces_conditions(store).await? {
        return Err(StoreError::new(StoreErrorKind::Rejected, CONDITION_IGNORED));
    }
    store.put(PROBE_OBJECT, Vec::new()).await?;
    let read = store.get(PROBE_OBJECT, None).await;
    store.delete(PROBE_OBJECT).await?;
    match read {
        // Another node has deleted the probe object.
        Err(error) if error.kind == StoreErrorKind::NotFound => Ok(()),
        read => read.map(drop),
    }
}

/// Checks that the cluster with this metadata image can switch to `store`.
///
/// The store must permit all required operations; [`crate::completeness`] checks its contents.
/// It may belong to another cluster only if this cluster has no user topics and no uploaded records, so that it
/// can be restored from there.
pub async fn check_change(store: &dyn Store, image: &MetadataImage) -> Result<(), StoreChangeError> {
    let status = ownership_status(store, image).await?;
    let needs_objects = image.pointers().any(|(_, pointer)| ownership::is_required_in_store(image, pointer));
    let can_be_restored_into = image.pointers().all(|(_, pointer)| !pointer.has_records())
        && image.topics().all(|topic| topic.is_internal());
    match status {
        OwnershipStatus::Foreign(marker) if !can_be_restored_into => {
            return Err(StoreChangeError::Foreign(marker.owner.cluster_id));
        }
        OwnershipStatus::Unowned if needs_objects => {
            return Err(StoreChangeError::MissingObject(ownership::marker_name(image.restored_generation())));
        }
        OwnershipStatus::Unowned => {
            if let Some(object) = ownership::find_foreign_object(store, image).await? {
                return Err(StoreChangeError::Ownership(OwnershipError::ForeignRecords(Box::new(object))));
            }
        }
        OwnershipStatus::Foreign(_) | OwnershipStatus::Owned(_) => {}
    }
    Ok(check_access(store).await?)
}

/// Returns whether `store` belongs to the cluster with this metadata image.
pub(crate) async fn ownership_status(
    store: &dyn Store,
    image: &MetadataImage,
) -> Result<OwnershipStatus, StoreChangeError> {
    let owner = ownership::identify_owner(store).await.map_err(StoreChangeError::Ownership)?;
    let newest = owner.map(|owner| owner.marker);
    Ok(match StoreOwner::from_image(image) {
        Some(owner) => OwnershipStatus::from_newest(newest, &owner),
        None => newest.map_or(OwnershipStatus::Unowned, OwnershipStatus::Foreign),
    })
}
