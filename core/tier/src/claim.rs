//! Which cluster may write to a store and delete from it.
//!
//! The first cluster writes `claims/0000` with a conditional PUT. Each restore writes the next generation, and the newest claim
//! counts. Nothing deletes a claim.
//!
//! A cluster finds out only at its next look that it was overtaken. What it writes until then does no harm, because every name
//! has the generation in it. The sweep looks before each batch of deletions.

use crate::backup::{self, BackupError};
use crate::sealed::{self, FormatError, Tag};
use crate::store::{Store, StoreError, StoreErrorKind};
use highwater_core::metadata::MetadataImage;
use highwater_core::tier::{Pointer, PointerKind};
use highwater_core::time::Timestamp;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Below it lie the claims.
pub const CLAIMS: &str = "claims/";

const TAG: Tag = *b"HWcl";

/// One cluster, from its founding to the loss of its metadata.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    /// The id by which people know it.
    pub cluster_id: String,
    /// [`MetadataImage::store_mark`]. After the loss of all disks, people often found the new cluster with the old id.
    pub mark: u64,
}

impl Owner {
    /// The cluster of these metadata; `None` until its controller has drawn the mark.
    pub fn of(image: &MetadataImage) -> Option<Self> {
        Some(Self { cluster_id: image.cluster_id()?.to_owned(), mark: image.store_mark()? })
    }
}

/// A cluster's right to a store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// 0 for the first cluster, and one more for each restore.
    pub generation: u32,
    /// Who has made it.
    pub owner: Owner,
    /// When.
    pub at: Timestamp,
}

/// What a store is to a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Standing {
    /// The newest claim is the cluster's own.
    Ours(Claim),
    /// The newest claim is another cluster's.
    Foreign(Claim),
    /// The store has no claim.
    Unclaimed,
}

impl Standing {
    /// What a store with this newest claim is to `owner`.
    pub fn of(newest: Option<Claim>, owner: &Owner) -> Self {
        match newest {
            Some(claim) if claim.owner == *owner => Self::Ours(claim),
            Some(claim) => Self::Foreign(claim),
            None => Self::Unclaimed,
        }
    }

    /// The newest claim, whoever has made it.
    pub const fn claim(&self) -> Option<&Claim> {
        match self {
            Self::Ours(claim) | Self::Foreign(claim) => Some(claim),
            Self::Unclaimed => None,
        }
    }

    /// The generation under which the cluster writes; `None` if it may not.
    pub const fn generation(&self) -> Option<u32> {
        match self {
            Self::Ours(claim) => Some(claim.generation),
            Self::Foreign(_) | Self::Unclaimed => None,
        }
    }

    /// The generation that a restore claims.
    pub fn next_generation(&self) -> u32 {
        self.claim().map_or(0, |claim| claim.generation.saturating_add(1))
    }
}

/// Why a claim cannot be read or made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClaimError {
    /// A request has failed.
    Store(StoreError),
    /// The newest claim cannot be read, so its owner is unknown.
    Unreadable {
        generation: u32,
        /// What is wrong with it.
        why: FormatError,
    },
    /// The cluster has uploaded records, but this store has no trace of it.
    WrongStore,
    /// The store has no claim, but its newest backup is of this other cluster.
    ForeignBackup(String),
    /// The store lacks a claim, and the backup that would say whose it is cannot be read.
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

/// The name of a generation's claim.
pub fn name(generation: u32) -> String {
    format!("{CLAIMS}{generation:04}")
}

fn generation_of(listed: &str) -> Option<u32> {
    let generation = listed.strip_prefix(CLAIMS)?.parse().ok()?;
    (name(generation) == listed).then_some(generation)
}

/// The newest claim. A caller that has seen a claim passes its generation, which saves the listing.
pub async fn newest(store: &dyn Store, seen: Option<u32>) -> Result<Option<Claim>, ClaimError> {
    if let Some(seen) = seen
        && let Some(claim) = newest_from(store, seen).await?
    {
        return Ok(Some(claim));
    }
    // A listing may miss the newest claims, and may show one that somebody has deleted.
    for listed in listed_generations(store).await?.into_iter().rev() {
        if let Some(claim) = newest_from(store, listed).await? {
            return Ok(Some(claim));
        }
    }
    newest_from(store, 0).await
}

/// Reads claims until one is missing. The first may be missing, too, if somebody has deleted it.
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

/// Whether the store has a claim behind this generation. It costs one request.
pub async fn is_overtaken(store: &dyn Store, generation: u32) -> Result<bool, StoreError> {
    let Some(next) = generation.checked_add(1) else { return Ok(false) };
    match store.get(&name(next), None).await {
        Ok(_) => Ok(true),
        Err(error) if error.kind == StoreErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

/// Claims a generation, unless somebody has, and tells whose the store is then. It can be repeated after an error.
pub async fn claim(
    store: &dyn Store,
    generation: u32,
    owner: &Owner,
    now: Timestamp,
) -> Result<Standing, ClaimError> {
    let claim = Claim { generation, owner: owner.clone(), at: now };
    let put = store.put_new(&name(generation), sealed::seal(TAG, &claim)).await;
    // A PUT that has failed may have taken effect, and a taken name may be our own earlier attempt. Only a GET tells.
    match (newest_from(store, generation).await?, put) {
        (Some(newest), _) => Ok(Standing::of(Some(newest), owner)),
        (None, Err(error)) => Err(error.into()),
        (None, Ok(())) => Err(StoreError::not_found(&name(generation)).into()),
    }
}

/// Whether a cluster may take a store back: it has had a claim there, or the store has no backup of another one.
pub async fn was_ever_of(
    store: &dyn Store,
    owner: &Owner,
    image: &MetadataImage,
) -> Result<bool, ClaimError> {
    let generation = image.restored_generation();
    match store.get(&name(generation), None).await {
        Ok(bytes) if decode(generation, &bytes).is_ok_and(|claim| claim.owner == *owner) => return Ok(true),
        Err(error) if error.kind != StoreErrorKind::NotFound => return Err(error.into()),
        // Its claim may be damaged, or deleted.
        _ => {}
    }
    let Some(newest) = backup::list(store).await?.pop() else { return Ok(true) };
    let writer = backup::load(store, newest).await.map_err(ClaimError::Backup)?.image;
    Ok(Owner::of(&writer).as_ref() == Some(owner))
}

/// Whether a new store must have a pointer's objects. Otherwise the disks have its records, and upload them again.
pub fn is_needed(image: &MetadataImage, pointer: &Pointer) -> bool {
    pointer.has_records() && (pointer.kind != PointerKind::Saved || !image.takes_store_lease())
}

/// What the active controller does about a store that is not the cluster's. It claims a store that nobody has used, and writes
/// the cluster's claim again if somebody has deleted it. It never takes a store from another cluster.
///
/// `may_be_unmounted`: the store is a directory that the cluster has used before. That it is empty does not show that it is lost.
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
    // Only the owner of a claim writes backups of its generation.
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
