//! Checks that an object store is usable before a cluster relies on it: when a node starts, and when the store
//! settings change.

use crate::names::ObjectName;
use crate::ownership::{self, MARKERS_PREFIX, OwnershipError, OwnershipStatus, StoreOwner};
use crate::store::{Store, StoreError, StoreErrorKind};
use bytes::Bytes;
use highwater_core::metadata::MetadataImage;
use std::cmp::Reverse;
use std::time::Duration;

/// The timeout that callers apply to a check that an object store is usable. A forwarded request that waits for
/// such a check is resent only after twice this duration.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// The name of the empty object that tests write permission. All nodes use the same name, so crashes leave at
/// most one such object behind.
pub const PROBE_OBJECT: &str = "probe";

/// The number of partition manifests, most recently uploaded first, that are checked for existence before the
/// cluster switches to another object store. An outdated copy of the store lacks the newest ones.
const MANIFESTS_CHECKED: usize = 32;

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
         store there first"
    )]
    MissingObject(String),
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
/// The store must permit all required operations, and contain the cluster's most recently uploaded manifests.
/// It may belong to another cluster only if this cluster has no user topics and no uploaded records, so that it
/// can be restored from there.
pub async fn check_change(store: &dyn Store, image: &MetadataImage) -> Result<(), StoreChangeError> {
    let owner = ownership::identify_owner(store).await.map_err(StoreChangeError::Ownership)?;
    let newest = owner.map(|owner| owner.marker);
    let status = match StoreOwner::from_image(image) {
        Some(owner) => OwnershipStatus::from_newest(newest, &owner),
        None => newest.map_or(OwnershipStatus::Unowned, OwnershipStatus::Foreign),
    };
    let manifests = newest_manifests(image);
    let can_be_restored_into = image.pointers().all(|(_, pointer)| !pointer.has_records())
        && image.topics().all(|topic| topic.is_internal());
    match status {
        OwnershipStatus::Foreign(marker) if !can_be_restored_into => {
            return Err(StoreChangeError::Foreign(marker.owner.cluster_id));
        }
        OwnershipStatus::Unowned if !manifests.is_empty() => {
            return Err(StoreChangeError::MissingObject(ownership::marker_name(image.restored_generation())));
        }
        OwnershipStatus::Unowned => {
            if let Some(object) = ownership::find_foreign_object(store, image).await? {
                return Err(StoreChangeError::Ownership(OwnershipError::ForeignRecords(Box::new(object))));
            }
        }
        OwnershipStatus::Foreign(_) | OwnershipStatus::Owned(_) => {}
    }
    // Issue all requests before awaiting the first, so that a real store serves them concurrently.
    let reads: Vec<_> = manifests.iter().map(|name| store.get(name, Some(0..1))).collect();
    for (name, read) in manifests.into_iter().zip(reads) {
        match read.await {
            Err(error) if error.kind == StoreErrorKind::NotFound => {
                return Err(StoreChangeError::MissingObject(name));
            }
            read => drop(read?),
        }
    }
    Ok(check_access(store).await?)
}

/// Returns the object names of up to `MANIFESTS_CHECKED` partition manifests, newest first, among those that a
/// store must contain before the cluster can switch to it.
fn newest_manifests(image: &MetadataImage) -> Vec<String> {
    let mut manifests: Vec<_> = image
        .pointers()
        .filter(|(_, pointer)| ownership::is_required_in_store(image, pointer))
        .filter_map(|(partition, pointer)| {
            Some((pointer.uploaded_at, ObjectName::manifest(partition, pointer.manifest?)))
        })
        .collect();
    manifests.sort_by_key(|(uploaded_at, _)| Reverse(*uploaded_at));
    manifests.iter().take(MANIFESTS_CHECKED).map(|(_, name)| name.to_string()).collect()
}
