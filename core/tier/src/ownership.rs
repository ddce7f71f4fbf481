//! Ownership markers, which determine the cluster that may write to a store and delete from it.
//!
//! The first cluster writes `claims/0000` with a conditional PUT. Each restore writes the marker of the next
//! generation, and the newest marker identifies the owner. Highwater never deletes a marker.
//!
//! An expiry rule or an incomplete copy can lose a marker. The other objects then identify the owner: a backup
//! contains its cluster's identity, and a chunk's name contains a topic id.
//!
//! A cluster notices that it has been superseded only when it next checks the markers. Its writes until then
//! are harmless, because every object name contains the generation. Garbage collection checks the markers
//! before each batch of deletions.

use crate::backup::{self, BackupError};
use crate::names::{ObjectName, TOPICS_PREFIX, topic_prefix};
use crate::probe;
use crate::sealed::{self, EnvelopeTag, FormatError};
use crate::store::{Store, StoreError, StoreErrorKind, list_parsed};
use highwater_core::coordinator::internal_topics::SCHEMAS_TOPIC_ID;
use highwater_core::metadata::MetadataImage;
use highwater_core::tier::{ManifestPointer, PointerKind};
use highwater_core::time::Timestamp;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The name prefix of ownership markers in the object store.
pub const MARKERS_PREFIX: &str = "claims/";

const TAG: EnvelopeTag = *b"HWcl";

const REPLACE_MARKER_HINT: &str = "Put the object back from a copy of the store, or run `highwater backup reclaim` on \
    the cluster that owns the store. If that cluster is lost, delete the object, and run `highwater restore`";

/// The identity of a cluster as the owner of a store. It lasts from the cluster's bootstrap until the loss of
/// its metadata.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreOwner {
    /// The Kafka cluster id, as shown to operators.
    pub cluster_id: String,
    /// The random number from [`MetadataImage::store_mark`]. It distinguishes clusters with the same id: after
    /// losing all disks, operators often bootstrap the new cluster with the old id.
    pub mark: u64,
}

impl StoreOwner {
    /// Returns the identity under which the cluster with this metadata image owns an object store. Returns
    /// `None` until the image has a cluster id and the controller has generated the identity's random number
    /// (`store_mark`).
    pub fn from_image(image: &MetadataImage) -> Option<Self> {
        Some(Self { cluster_id: image.cluster_id()?.to_owned(), mark: image.store_mark()? })
    }
}

/// The object in a store that names the cluster that owns the store and may write to it. Each restore or
/// reclaim adds a marker with a higher generation number, and the highest one applies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnershipMarker {
    /// The ownership generation: 0 for the first cluster, incremented by each restore or reclaim.
    pub generation: u32,
    /// The cluster that wrote the marker.
    pub owner: StoreOwner,
    /// The wall-clock time at which the marker was written.
    pub created_at: Timestamp,
}

/// Whether an object store belongs to the local cluster, to another cluster or to none, according to the newest
/// of the marker objects that name its owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OwnershipStatus {
    /// The newest ownership marker belongs to the local cluster.
    Owned(OwnershipMarker),
    /// The newest ownership marker belongs to another cluster.
    Foreign(OwnershipMarker),
    /// The store contains no ownership marker.
    Unowned,
}

impl OwnershipStatus {
    /// Classifies a store for the cluster `owner`, given the store's newest ownership marker.
    pub fn from_newest(newest: Option<OwnershipMarker>, owner: &StoreOwner) -> Self {
        match newest {
            Some(marker) if marker.owner == *owner => Self::Owned(marker),
            Some(marker) => Self::Foreign(marker),
            None => Self::Unowned,
        }
    }

    /// Returns the store's newest ownership marker, regardless of its owner.
    pub const fn marker(&self) -> Option<&OwnershipMarker> {
        match self {
            Self::Owned(marker) | Self::Foreign(marker) => Some(marker),
            Self::Unowned => None,
        }
    }

    /// Returns the generation number of the newest ownership marker if that marker names the local cluster as
    /// the store's owner, and `None` otherwise. Each restore or reclaim of the store starts a higher
    /// generation.
    pub const fn generation(&self) -> Option<u32> {
        match self {
            Self::Owned(marker) => Some(marker.generation),
            Self::Foreign(_) | Self::Unowned => None,
        }
    }

    /// Returns the ownership generation that a restore must acquire to take over the store: one above the
    /// current one, or 0 if the store has no owner.
    pub fn next_generation(&self) -> u32 {
        self.marker().map_or(0, |marker| marker.generation.saturating_add(1))
    }
}

/// The reason why a store's ownership cannot be determined or acquired.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OwnershipError {
    /// A request to the object store failed.
    Store(StoreError),
    /// The newest ownership marker cannot be decoded, so the store's owner is unknown.
    Unreadable {
        generation: u32,
        /// The error from decoding the marker.
        reason: FormatError,
    },
    /// The cluster has uploaded records, but this store contains neither its ownership marker nor its backups.
    WrongStore,
    /// The store has no ownership marker, and its newest backup belongs to another cluster, which has this id.
    ForeignBackup(String),
    /// The store has neither an ownership marker nor a backup, but has this object of another cluster's topic.
    ForeignRecords(Box<ObjectName>),
    /// The store overwrites an object in spite of a conditional PUT.
    ConditionIgnored,
    /// An ownership marker is missing, and the backup that would identify the owner cannot be loaded.
    Backup(BackupError),
}

impl fmt::Display for OwnershipError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Store(error) => error.fmt(f),
            Self::Unreadable { generation, reason } => {
                let advice = match reason {
                    FormatError::NewerVersion(_) => "Use that release",
                    FormatError::Checksum | FormatError::Malformed(_) => REPLACE_MARKER_HINT,
                };
                write!(f, "the ownership marker {} cannot be read: {reason}. {advice}", marker_name(*generation))
            }
            Self::WrongStore => f.write_str(
                "this cluster has uploaded records, but the store has neither its ownership marker nor its backups. Check \
                 highwater.tiering.url; all nodes must share a file:// directory, and it must be mounted. If the \
                 store is permanently lost, `highwater backup reclaim` uses it as a new, empty store",
            ),
            Self::ForeignBackup(cluster_id) => write!(
                f,
                "the store has no ownership marker, but it has backups of the cluster {cluster_id}. Restore them with \
                 `highwater restore`, or give this cluster another prefix in highwater.tiering.url"
            ),
            Self::ForeignRecords(object) => write!(
                f,
                "the store has no ownership marker and no backup, but it has records of another cluster, such as {object}. \
                 If the store is being copied, wait for the copy; otherwise give this cluster another prefix in \
                 highwater.tiering.url"
            ),
            Self::ConditionIgnored => f.write_str(probe::CONDITION_IGNORED),
            Self::Backup(error) => write!(f, "an ownership marker is missing in the store, and {error}"),
        }
    }
}

impl std::error::Error for OwnershipError {}

impl From<StoreError> for OwnershipError {
    fn from(error: StoreError) -> Self {
        Self::Store(error)
    }
}

/// Returns the object name of the ownership marker for `generation`.
pub fn marker_name(generation: u32) -> String {
    format!("{MARKERS_PREFIX}{generation:04}")
}

fn parse_generation(object_name: &str) -> Option<u32> {
    let generation = object_name.strip_prefix(MARKERS_PREFIX)?.parse().ok()?;
    (marker_name(generation) == object_name).then_some(generation)
}

/// Reads the store's newest ownership marker, the object that names the cluster that may write to it. Returns
/// `None` if there is none. A caller that already knows a marker passes its generation to avoid a listing.
pub async fn newest(
    store: &dyn Store,
    known_generation: Option<u32>,
) -> Result<Option<OwnershipMarker>, OwnershipError> {
    if let Some(known_generation) = known_generation
        && let Some(marker) = newest_from(store, known_generation).await?
    {
        return Ok(Some(marker));
    }
    // A listing may omit the newest markers, and may include a marker that has been deleted.
    for listed in listed_generations(store).await?.into_iter().rev() {
        if let Some(marker) = newest_from(store, listed).await? {
            return Ok(Some(marker));
        }
    }
    newest_from(store, 0).await
}

/// Reads ownership markers from generation `first` upwards until one is missing, and returns the last one, if
/// any. A missing marker at `first` itself is skipped, because it may have been deleted externally.
async fn newest_from(store: &dyn Store, first: u32) -> Result<Option<OwnershipMarker>, OwnershipError> {
    let mut newest = None;
    for generation in first..=u32::MAX {
        match store.get(&marker_name(generation), None).await {
            Ok(bytes) => newest = Some((generation, bytes)),
            Err(error) if error.kind != StoreErrorKind::NotFound => return Err(error.into()),
            Err(_) if generation == first => {}
            Err(_) => break,
        }
    }
    newest.map(|(generation, bytes)| decode(generation, &bytes)).transpose()
}

async fn listed_generations(store: &dyn Store) -> Result<Vec<u32>, StoreError> {
    let mut generations = list_parsed(store, MARKERS_PREFIX, parse_generation).await?;
    generations.sort_unstable();
    Ok(generations)
}

fn decode(generation: u32, bytes: &[u8]) -> Result<OwnershipMarker, OwnershipError> {
    let unreadable = |reason| OwnershipError::Unreadable { generation, reason };
    let marker: OwnershipMarker = sealed::open(TAG, bytes).map_err(unreadable)?;
    if marker.generation != generation {
        return Err(unreadable(FormatError::Malformed("it is the ownership marker of another generation")));
    }
    Ok(marker)
}

/// Whether a later restore or reclaim has taken over the store: it contains the ownership marker of the
/// generation after `generation`. Costs one request.
pub async fn is_superseded(store: &dyn Store, generation: u32) -> Result<bool, StoreError> {
    let Some(next) = generation.checked_add(1) else { return Ok(false) };
    match store.get(&marker_name(next), None).await {
        Ok(_) => Ok(true),
        Err(error) if error.kind == StoreErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

/// Whether a readable ownership marker of any generation names `owner`.
pub(crate) async fn has_owned(store: &dyn Store, owner: &StoreOwner) -> Result<bool, StoreError> {
    for generation in listed_generations(store).await? {
        match store.get(&marker_name(generation), None).await {
            Ok(bytes) if decode(generation, &bytes).is_ok_and(|marker| marker.owner == *owner) => {
                return Ok(true);
            }
            Err(error) if error.kind != StoreErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(false)
}

/// Tries to make `owner` the owner of the store, by writing the ownership marker for `generation` unless it
/// exists. Returns the resulting status, which is `Foreign` if another cluster wrote the newest marker. Safe to
/// retry after an error.
pub async fn acquire(
    store: &dyn Store,
    generation: u32,
    owner: &StoreOwner,
    now: Timestamp,
) -> Result<OwnershipStatus, OwnershipError> {
    let marker = OwnershipMarker { generation, owner: owner.clone(), created_at: now };
    let put = store.put_new(&marker_name(generation), sealed::seal(TAG, &marker)).await;
    // A failed PUT may have taken effect, and an existing marker may be from our own earlier attempt. Only a
    // GET shows the outcome.
    match (newest_from(store, generation).await?, put) {
        (Some(newest), _) => Ok(OwnershipStatus::from_newest(Some(newest), owner)),
        (None, Err(error)) => Err(error.into()),
        (None, Ok(())) => Err(StoreError::not_found(&marker_name(generation)).into()),
    }
}

/// Whether the cluster `owner` may take the store back. It may if the store holds its ownership marker for
/// `image.restored_generation()`, if it wrote the newest backup, or if the store has neither a backup nor
/// another cluster's records.
pub async fn can_reclaim(
    store: &dyn Store,
    owner: &StoreOwner,
    image: &MetadataImage,
) -> Result<bool, OwnershipError> {
    let generation = image.restored_generation();
    match store.get(&marker_name(generation), None).await {
        Ok(bytes) if decode(generation, &bytes).is_ok_and(|marker| marker.owner == *owner) => {
            return Ok(true);
        }
        Err(error) if error.kind != StoreErrorKind::NotFound => return Err(error.into()),
        // The cluster's marker may be corrupt or deleted, so check the backups.
        _ => {}
    }
    let Some(newest) = backup::list(store).await?.pop() else {
        return Ok(find_foreign_object(store, image).await?.is_none());
    };
    let backup_image = backup::load(store, newest).await.map_err(OwnershipError::Backup)?.image;
    Ok(StoreOwner::from_image(&backup_image).as_ref() == Some(owner))
}

/// Whether a store that the cluster switches to must already contain a partition's uploaded objects, which
/// `pointer` references.
///
/// False if the partition has no uploaded records. Also false if the objects are only a backup of logs that are
/// still on local disks, and the metadata level lets brokers upload them again on request.
pub fn is_required_in_store(image: &MetadataImage, pointer: &ManifestPointer) -> bool {
    pointer.has_records() && (pointer.kind != PointerKind::Saved || !image.supports_store_lease())
}

/// Tries to make the cluster the owner of a store, and returns the resulting status. The active controller
/// calls this. It acquires an unused store, and rewrites the cluster's own ownership marker if that was
/// deleted. It never takes a store from another cluster. It returns `status` unchanged if the cluster's
/// metadata do not support tiered storage yet, or lack its identity as an owner.
///
/// Pass `may_be_unmounted` if the store is a directory that the cluster has used before. An empty directory may
/// then be merely unmounted, and is no evidence that the data are lost.
pub async fn establish(
    store: &dyn Store,
    status: OwnershipStatus,
    image: &MetadataImage,
    may_be_unmounted: bool,
    now: Timestamp,
) -> Result<OwnershipStatus, OwnershipError> {
    let Some(owner) = StoreOwner::from_image(image).filter(|_| image.supports_pointers()) else {
        return Ok(status);
    };
    if status.generation().is_some() {
        return Ok(status);
    }
    let newest_backup = backup::list(store).await?.pop();
    // Only the owner of a generation's marker writes backups of that generation.
    if let Some(orphan) = newest_backup.filter(|name| name.generation >= status.next_generation()) {
        let backup_image = backup::load(store, orphan).await.map_err(OwnershipError::Backup)?.image;
        if StoreOwner::from_image(&backup_image).as_ref() == Some(&owner) {
            return acquire(store, orphan.generation, &owner, now).await;
        }
        if status == OwnershipStatus::Unowned {
            return Err(OwnershipError::ForeignBackup(
                backup_image.cluster_id().unwrap_or_default().to_owned(),
            ));
        }
    }
    if status != OwnershipStatus::Unowned {
        return Ok(status);
    }
    if image.pointers().any(|(_, pointer)| {
        is_required_in_store(image, pointer) || (may_be_unmounted && pointer.has_records())
    }) {
        return Err(OwnershipError::WrongStore);
    }
    if let Some(object) = find_foreign_object(store, image).await? {
        return Err(OwnershipError::ForeignRecords(Box::new(object)));
    }
    if !probe::enforces_conditions(store).await? {
        return Err(OwnershipError::ConditionIgnored);
    }
    acquire(store, image.restored_generation(), &owner, now).await
}

/// For a store without markers and backups, returns one of its partition objects, unless the store has objects of a
/// topic in `image`. Topic ids are random, so such a topic shows that the cluster has written to this store.
pub(crate) async fn find_foreign_object(
    store: &dyn Store,
    image: &MetadataImage,
) -> Result<Option<ObjectName>, StoreError> {
    let page = store.list(TOPICS_PREFIX, None).await?;
    let Some(object) = page.iter().find_map(|listed| ObjectName::parse(&listed.name)) else {
        return Ok(None);
    };
    let mut uploaded = Vec::from_iter(image.pointers().map(|(partition, _)| partition.topic_id));
    uploaded.dedup();
    // Every cluster gives the schemas topic the same id.
    uploaded.retain(|id| *id != SCHEMAS_TOPIC_ID);
    for topic_id in uploaded {
        if !store.list(&topic_prefix(topic_id), None).await?.is_empty() {
            return Ok(None);
        }
    }
    Ok(Some(object))
}

/// The owner of a store according to all of its objects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IdentifiedOwner {
    pub marker: OwnershipMarker,
    /// Whether the marker is missing or damaged in the store, and was derived from a backup.
    pub is_derived: bool,
}

/// Like [`newest`], but derives a missing or damaged marker from a backup. Only the owner of a generation writes
/// backups of that generation.
pub async fn identify_owner(store: &dyn Store) -> Result<Option<IdentifiedOwner>, OwnershipError> {
    // A marker precedes its backups, so this order cannot mistake a new marker for a lost one.
    let backups = backup::list(store).await?;
    let stored = newest(store, None).await;
    let first_unexplained = match &stored {
        Ok(marker) => marker.as_ref().map_or(0, |marker| marker.generation.saturating_add(1)),
        Err(OwnershipError::Unreadable { generation, .. }) => *generation,
        Err(error) => return Err(error.clone()),
    };
    let orphans = &backups[backups.partition_point(|name| name.generation < first_unexplained)..];
    if let Some(newest) = crate::history::newest_backup(store, orphans).await?
        && let Some(owner) = StoreOwner::from_image(&newest.backup.image)
    {
        let generation = newest.backup.name.generation;
        let created_at = orphans[orphans.partition_point(|name| name.generation < generation)].time;
        return Ok(Some(IdentifiedOwner {
            marker: OwnershipMarker { generation, owner, created_at },
            is_derived: true,
        }));
    }
    Ok(stored?.map(|marker| IdentifiedOwner { marker, is_derived: false }))
}

/// Writes a marker that [`identify_owner`] has derived. This does not change the store's owner.
pub async fn rewrite_marker(store: &dyn Store, marker: &OwnershipMarker) -> Result<(), StoreError> {
    store.put(&marker_name(marker.generation), vec![sealed::seal(TAG, marker)]).await
}
