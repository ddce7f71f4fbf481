//! Ownership markers, which determine the cluster that may write to a store and delete from it.
//!
//! The first cluster writes `claims/0000` with a conditional PUT. Each restore writes the marker of the next
//! generation, and the newest marker identifies the owner. Highwater never deletes a marker.
//!
//! A cluster notices that it has been superseded only when it next checks the markers. Its writes until then
//! are harmless, because every object name contains the generation. Garbage collection checks the markers
//! before each batch of deletions.

use crate::backup::{self, BackupError};
use crate::sealed::{self, FormatError, Tag};
use crate::store::{Store, StoreError, StoreErrorKind};
use highwater_core::metadata::MetadataImage;
use highwater_core::tier::{Pointer, PointerKind};
use highwater_core::time::Timestamp;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The name prefix of ownership markers in the object store.
pub const CLAIMS: &str = "claims/";

const TAG: Tag = *b"HWcl";

/// The identity of a cluster as the owner of a store. It lasts from the cluster's bootstrap until the loss of
/// its metadata.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    /// The Kafka cluster id, as shown to operators.
    pub cluster_id: String,
    /// The random number from [`MetadataImage::store_mark`]. It distinguishes clusters with the same id: after
    /// losing all disks, operators often bootstrap the new cluster with the old id.
    pub mark: u64,
}

impl Owner {
    /// Returns the identity of the cluster with this metadata image, or `None` until its controller has
    /// generated the store mark.
    pub fn of(image: &MetadataImage) -> Option<Self> {
        Some(Self { cluster_id: image.cluster_id()?.to_owned(), mark: image.store_mark()? })
    }
}

/// The object that records which cluster owns a store in one generation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// The ownership generation: 0 for the first cluster, incremented by each restore or reclaim.
    pub generation: u32,
    /// The cluster that wrote the marker.
    pub owner: Owner,
    /// The wall-clock time at which the marker was written.
    pub at: Timestamp,
}

/// Whether a store belongs to the local cluster, to another cluster or to none, according to its newest
/// ownership marker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Standing {
    /// The newest ownership marker belongs to the local cluster.
    Ours(Claim),
    /// The newest ownership marker belongs to another cluster.
    Foreign(Claim),
    /// The store contains no ownership marker.
    Unclaimed,
}

impl Standing {
    /// Classifies a store for the cluster `owner`, given the store's newest ownership marker.
    pub fn of(newest: Option<Claim>, owner: &Owner) -> Self {
        match newest {
            Some(claim) if claim.owner == *owner => Self::Ours(claim),
            Some(claim) => Self::Foreign(claim),
            None => Self::Unclaimed,
        }
    }

    /// Returns the store's newest ownership marker, regardless of its owner.
    pub const fn claim(&self) -> Option<&Claim> {
        match self {
            Self::Ours(claim) | Self::Foreign(claim) => Some(claim),
            Self::Unclaimed => None,
        }
    }

    /// Returns the generation under which the local cluster writes, or `None` if it does not own the store.
    pub const fn generation(&self) -> Option<u32> {
        match self {
            Self::Ours(claim) => Some(claim.generation),
            Self::Foreign(_) | Self::Unclaimed => None,
        }
    }

    /// Returns the generation that a restore must acquire: one above the newest marker's, or 0 if there is no
    /// marker.
    pub fn next_generation(&self) -> u32 {
        self.claim().map_or(0, |claim| claim.generation.saturating_add(1))
    }
}

/// The reason why a store's ownership cannot be determined or acquired.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClaimError {
    /// A request to the object store failed.
    Store(StoreError),
    /// The newest ownership marker cannot be decoded, so the store's owner is unknown.
    Unreadable {
        generation: u32,
        /// The error from decoding the marker.
        why: FormatError,
    },
    /// The cluster has uploaded records, but this store contains neither its ownership marker nor its backups.
    WrongStore,
    /// The store has no ownership marker, and its newest backup belongs to another cluster, which has this id.
    ForeignBackup(String),
    /// An ownership marker is missing, and the backup that would identify the owner cannot be loaded.
    Backup(BackupError),
}

impl fmt::Display for ClaimError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Store(error) => error.fmt(f),
            Self::Unreadable { generation, why } => {
                write!(f, "the ownership marker {} cannot be read: {why}", name(*generation))
            }
            Self::WrongStore => f.write_str(
                "this cluster has uploaded records, but the store has neither its ownership marker nor its backups. Check \
                 highwater.tiering.url; all nodes must share a file:// directory, and it must be mounted. If the \
                 store is lost for good, `highwater backup reclaim` begins anew there",
            ),
            Self::ForeignBackup(cluster_id) => write!(
                f,
                "the store has no ownership marker, but it has backups of the cluster {cluster_id}. Give this cluster another \
                 prefix in highwater.tiering.url"
            ),
            Self::Backup(error) => write!(f, "an ownership marker is missing in the store, and {error}"),
        }
    }
}

impl std::error::Error for ClaimError {}

impl From<StoreError> for ClaimError {
    fn from(error: StoreError) -> Self {
        Self::Store(error)
    }
}

/// Returns the object name of the ownership marker for `generation`.
pub fn name(generation: u32) -> String {
    format!("{CLAIMS}{generation:04}")
}

fn generation_of(listed: &str) -> Option<u32> {
    let generation = listed.strip_prefix(CLAIMS)?.parse().ok()?;
    (name(generation) == listed).then_some(generation)
}

/// Reads the store's newest ownership marker, if any. A caller that already knows a marker passes its
/// generation to avoid a listing.
pub async fn newest(store: &dyn Store, seen: Option<u32>) -> Result<Option<Claim>, ClaimError> {
    if let Some(seen) = seen
        && let Some(claim) = newest_from(store, seen).await?
    {
        return Ok(Some(claim));
    }
    // A listing may omit the newest markers, and may include a marker that has been deleted.
    for listed in listed_generations(store).await?.into_iter().rev() {
        if let Some(claim) = newest_from(store, listed).await? {
            return Ok(Some(claim));
        }
    }
    newest_from(store, 0).await
}

/// Reads markers from generation `first` upwards until one is missing, and returns the last one. A missing
/// marker at `first` itself is skipped, because it may have been deleted externally.
async fn newest_from(store: &dyn Store, first: u32) -> Result<Option<Claim>, ClaimError> {
    let mut found = None;
    for generation in first..=u32::MAX {
        match store.get(&name(generation), None).await {
            Ok(bytes) => found = Some((generation, bytes)),
            Err(error) if error.kind != StoreErrorKind::NotFound => return Err(error.into()),
            Err(_) if generation == first => {}
            Err(_) => break,
        }
    }
    found.map(|(generation, bytes)| decode(generation, &bytes)).transpose()
}

async fn listed_generations(store: &dyn Store) -> Result<Vec<u32>, StoreError> {
    let mut generations = Vec::new();
    let mut after: Option<String> = None;
    loop {
        let mut page = store.list(CLAIMS, after.as_deref()).await?;
        generations.extend(page.iter().filter_map(|listed| generation_of(&listed.name)));
        let Some(last) = page.pop() else { break };
        after = Some(last.name);
    }
    generations.sort_unstable();
    Ok(generations)
}

fn decode(generation: u32, bytes: &[u8]) -> Result<Claim, ClaimError> {
    let unreadable = |why| ClaimError::Unreadable { generation, why };
    let claim: Claim = sealed::open(TAG, bytes).map_err(unreadable)?;
    if claim.generation != generation {
        return Err(unreadable(FormatError::Malformed("it is the ownership marker of another generation")));
    }
    Ok(claim)
}

/// Whether the store contains the ownership marker of the generation after `generation`. Costs one request.
pub async fn is_overtaken(store: &dyn Store, generation: u32) -> Result<bool, StoreError> {
    let Some(next) = generation.checked_add(1) else { return Ok(false) };
    match store.get(&name(next), None).await {
        Ok(_) => Ok(true),
        Err(error) if error.kind == StoreErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

/// Writes the ownership marker for `generation` unless it exists, and returns the resulting ownership status.
/// Safe to retry after an error.
pub async fn claim(
    store: &dyn Store,
    generation: u32,
    owner: &Owner,
    now: Timestamp,
) -> Result<Standing, ClaimError> {
    let claim = Claim { generation, owner: owner.clone(), at: now };
    let put = store.put_new(&name(generation), sealed::seal(TAG, &claim)).await;
    // A failed PUT may have taken effect, and an existing marker may be from our own earlier attempt. Only a
    // GET shows the outcome.
    match (newest_from(store, generation).await?, put) {
        (Some(newest), _) => Ok(Standing::of(Some(newest), owner)),
        (None, Err(error)) => Err(error.into()),
        (None, Ok(())) => Err(StoreError::not_found(&name(generation)).into()),
    }
}

/// Whether `owner` may reclaim the store: the marker of its own generation is there, or the newest backup is
/// its own, or there is no backup.
pub async fn was_ever_of(
    store: &dyn Store,
    owner: &Owner,
    image: &MetadataImage,
) -> Result<bool, ClaimError> {
    let generation = image.restored_generation();
    match store.get(&name(generation), None).await {
        Ok(bytes) if decode(generation, &bytes).is_ok_and(|claim| claim.owner == *owner) => return Ok(true),
        Err(error) if error.kind != StoreErrorKind::NotFound => return Err(error.into()),
        // The cluster's marker may be corrupt or deleted, so check the backups.
        _ => {}
    }
    let Some(newest) = backup::list(store).await?.pop() else { return Ok(true) };
    let writer = backup::load(store, newest).await.map_err(ClaimError::Backup)?.image;
    Ok(Owner::of(&writer).as_ref() == Some(owner))
}

/// Whether a store that the cluster switches to must already contain the objects of `pointer`. If not, the
/// records are still on local disks, and the brokers upload them again.
pub fn is_needed(image: &MetadataImage, pointer: &Pointer) -> bool {
    pointer.has_records() && (pointer.kind != PointerKind::Saved || !image.takes_store_lease())
}

/// Tries to make the cluster the owner of a store, and returns the resulting status. The active controller
/// calls this. It acquires an unused store, and rewrites the cluster's own marker if that was deleted. It never
/// takes a store from another cluster.
///
/// Pass `may_be_unmounted` if the store is a directory that the cluster has used before. An empty directory may
/// then be merely unmounted, and is no evidence that the data are lost.
pub async fn establish(
    store: &dyn Store,
    standing: Standing,
    image: &MetadataImage,
    may_be_unmounted: bool,
    now: Timestamp,
) -> Result<Standing, ClaimError> {
    let Some(owner) = Owner::of(image).filter(|_| image.takes_pointers()) else { return Ok(standing) };
    if standing.generation().is_some() {
        return Ok(standing);
    }
    let newest_backup = backup::list(store).await?.pop();
    // Only the owner of a generation's marker writes backups of that generation.
    if let Some(orphan) = newest_backup.filter(|name| name.generation >= standing.next_generation()) {
        let writer = backup::load(store, orphan).await.map_err(ClaimError::Backup)?.image;
        if Owner::of(&writer).as_ref() == Some(&owner) {
            return claim(store, orphan.generation, &owner, now).await;
        }
        if standing == Standing::Unclaimed {
            return Err(ClaimError::ForeignBackup(writer.cluster_id().unwrap_or_default().to_owned()));
        }
    }
    if standing != Standing::Unclaimed {
        return Ok(standing);
    }
    if image
        .pointers()
        .any(|(_, pointer)| is_needed(image, pointer) || (may_be_unmounted && pointer.has_records()))
    {
        return Err(ClaimError::WrongStore);
    }
    claim(store, image.restored_generation(), &owner, now).await
}
