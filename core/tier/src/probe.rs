//! Tries a store before a cluster relies on it: at a node's start, and when the settings change.

use crate::claim::{self, CLAIMS, ClaimError, Owner, Standing};
use crate::names::ObjectName;
use crate::store::{Store, StoreError, StoreErrorKind};
use bytes::Bytes;
use highwater_core::metadata::MetadataImage;
use std::cmp::Reverse;
use std::time::Duration;

/// How long a caller waits for a check. A forwarded request is sent again after twice this time.
pub const TIME_MAX: Duration = Duration::from_secs(5);

/// The empty object that shows the right to write. All nodes use this name, so a crash leaves one at most.
pub const PROBE: &str = "probe";

/// Of so many partitions a store must show the list. A copy that is behind lacks the newest ones.
const LISTS_CHECKED: usize = 32;

/// Why a cluster cannot change to a store.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unfit {
    /// A request has failed, or the claim cannot be read.
    #[error("{0}")]
    Claim(ClaimError),
    /// The store belongs to the cluster with this id.
    #[error(
        "it belongs to another cluster, {0}. Choose another prefix; only a cluster without topics \
         can take a store over, with `highwater restore`"
    )]
    Foreign(String),
    /// The store lacks this object, which the cluster needs.
    #[error(
        "it lacks objects that this cluster has uploaded, such as {0}. Copy all objects of the present \
         store there first"
    )]
    Lacks(String),
}

impl From<StoreError> for Unfit {
    fn from(error: StoreError) -> Self {
        Self::Claim(error.into())
    }
}

/// Whether the store lets us list, read, delete, and write with the condition that claims and leases need.
pub async fn check_access(store: &dyn Store) -> Result<(), StoreError> {
    // First, because some servers create a missing bucket at a PUT.
    store.list(CLAIMS, None).await?;
    match store.put_new(PROBE, Bytes::new()).await {
        // Another node has written it.
        Err(error) if error.kind == StoreErrorKind::Exists => store.put(PROBE, Vec::new()).await?,
        put => put?,
    }
    let read = store.get(PROBE, None).await;
    store.delete(PROBE).await?;
    match read {
        // Another node has deleted it.
        Err(error) if error.kind == StoreErrorKind::NotFound => Ok(()),
        read => read.map(drop),
    }
}

/// Whether the cluster with these metadata can go on with this store.
pub async fn check_change(store: &dyn Store, image: &MetadataImage) -> Result<(), Unfit> {
    let newest = claim::newest(store, None).await.map_err(Unfit::Claim)?;
    let standing = match Owner::of(image) {
        Some(owner) => Standing::of(newest, &owner),
        None => newest.map_or(Standing::Unclaimed, Standing::Foreign),
    };
    let lists = newest_lists(image);
    let can_be_restored_into =
        image.pointers().all(|(_, it)| !it.has_records()) && image.topics().all(|topic| topic.is_internal());
    match standing {
        Standing::Foreign(claim) if !can_be_restored_into => {
            return Err(Unfit::Foreign(claim.owner.cluster_id));
        }
        Standing::Unclaimed if !lists.is_empty() => {
            return Err(Unfit::Lacks(claim::name(image.restored_generation())));
        }
        _ => {}
    }
    // All requests are made before the first is awaited, so that a real store serves them side by side.
    let reads: Vec<_> = lists.iter().map(|name| store.get(name, Some(0..1))).collect();
    for (name, read) in lists.into_iter().zip(reads) {
        match read.await {
            Err(error) if error.kind == StoreErrorKind::NotFound => return Err(Unfit::Lacks(name)),
            read => drop(read?),
        }
    }
    Ok(check_access(store).await?)
}

/// The names of the lists that were uploaded last, of those that a store must have.
fn newest_lists(image: &MetadataImage) -> Vec<String> {
    let mut lists: Vec<_> = image
        .pointers()
        .filter(|(_, pointer)| claim::is_needed(image, pointer))
        .filter_map(|(partition, pointer)| {
            Some((pointer.uploaded_at, ObjectName::list(partition, pointer.list?)))
        })
        .collect();
    lists.sort_by_key(|(uploaded_at, _)| Reverse(*uploaded_at));
    lists.iter().take(LISTS_CHECKED).map(|(_, name)| name.to_string()).collect()
}
