//! Audits the stored objects of partitions. An idle partition would not otherwise detect the loss of an object.

use super::referenced::{ManifestLoadError, ReferencedObjects};
use crate::manifest::{Manifest, ManifestEntry};
use crate::names::{ObjectKind, ObjectName, partition_prefix, topic_prefix};
use crate::parallel;
use crate::store::{ListedObject, Store, StoreError, StoreErrorKind, list_mapped, list_parsed};
use highwater_core::ids::{Offset, PartitionIndex, TopicPartition};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::tier::ManifestPointer;
use std::ops::Range;
use std::time::Duration;

/// The number of objects that one listing request returns.
const OBJECTS_PER_LISTING: u64 = 1000;

/// An audit of at most this many requests is cheap enough to repeat for every status query.
const CHEAP_AUDIT_REQUESTS: u64 = 100;

/// The longest time for which status queries reuse an audit.
const REUSE_PERIOD_MAX: Duration = Duration::from_secs(1800);

/// The number of missing chunks of one partition that an audit confirms with a request each. If that many are gone,
/// it trusts the listing for the others.
const CONFIRMED_LOSSES_MAX: usize = 16;

/// A missing or truncated chunk, or a missing or damaged manifest or page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostObject {
    pub name: ObjectName,
    /// The offsets that may be unreadable without the object.
    pub offsets: Range<Offset>,
    /// Whether the object is a chunk that exists, but is shorter than its manifest entry states.
    pub is_truncated: bool,
}

/// The state of one partition's objects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionAudit {
    pub partition: TopicPartition,
    /// The pointer whose objects were audited.
    pub pointer: ManifestPointer,
    /// The lost objects, in offset order.
    pub lost: Vec<LostObject>,
    /// The offsets for which the store has placeholders, because their records were damaged before their upload.
    pub gaps: Vec<Range<Offset>>,
    /// The pointer version for which the oldest chunk with records was written.
    pub oldest_chunk_version: Option<u64>,
}

impl PartitionAudit {
    /// Returns the lost objects that the later pointer `current` may still need. Only another audit can show that
    /// a chunk was replaced.
    pub fn still_lost(&self, current: &ManifestPointer) -> impl Iterator<Item = &LostObject> {
        self.lost.iter().filter(move |object| match object.name.kind {
            ObjectKind::Manifest => current.manifest == self.pointer.manifest,
            ObjectKind::ManifestPage | ObjectKind::Chunk => {
                current.has_records() && object.offsets.end > current.start
            }
        })
    }
}

/// Audits the partitions concurrently, and returns one result for each pointer. Lists the objects of their
/// topics and reads each manifest and pages, but downloads no records.
pub async fn audit(
    store: &dyn Store,
    pointers: &[(TopicPartition, ManifestPointer)],
) -> Result<Vec<PartitionAudit>, StoreError> {
    let topics = SortedSet::from_iter(
        pointers.iter().filter(|(_, pointer)| pointer.has_records()).map(|(partition, _)| partition.topic_id),
    );
    let listings =
        Vec::from_iter(topics.iter().map(|id| Box::pin(ChunkListing::read(store, topic_prefix(*id)))));
    let listings = parallel::try_join_all(parallel::SMALL_OBJECTS, listings).await?;
    let listings = SortedMap::from_iter(topics.into_iter().zip(listings));
    let no_chunks = ChunkListing::default();
    let mut audits = Vec::new();
    for &(partition, pointer) in pointers {
        let listing = listings.get(&partition.topic_id).unwrap_or(&no_chunks);
        audits.push(Box::pin(audit_partition(store, listing, partition, pointer)));
    }
    parallel::try_join_all(parallel::SMALL_OBJECTS, audits).await
}

/// Returns for how long status queries reuse an audit of `pointers`: one second for each of its estimated requests
/// beyond those of a cheap audit. This bounds the load that a monitor puts on the store.
pub fn audit_reuse_period(pointers: &[(TopicPartition, ManifestPointer)]) -> Duration {
    let stored = pointers.iter().filter(|(_, pointer)| pointer.has_records());
    let requests: u64 = stored.map(|(_, pointer)| 1 + pointer.chunks / OBJECTS_PER_LISTING).sum();
    Duration::from_secs(requests.saturating_sub(CHEAP_AUDIT_REQUESTS)).min(REUSE_PERIOD_MAX)
}

/// Returns a pointer to the newest manifest before the lost one of `pointer`, if it lists the partition's first records
/// and all its objects exist. Ignores other generations, whose manifests may belong to another branch.
pub async fn find_predecessor(
    store: &dyn Store,
    partition: TopicPartition,
    pointer: &ManifestPointer,
) -> Result<Option<ManifestPointer>, StoreError> {
    let Some(lost) = pointer.manifest else { return Ok(None) };
    let parse = |name: &str| {
        ObjectName::parse(name).filter(|name| name.kind == ObjectKind::Manifest).map(|name| name.id)
    };
    let ids = list_parsed(store, &partition_prefix(partition), parse).await?;
    let earlier = ids.into_iter().filter(|id| id.generation == lost.generation && id.version < lost.version);
    let Some(id) = earlier.max() else { return Ok(None) };
    let bytes = match store.get(&ObjectName::manifest(partition, id).to_string(), None).await {
        Err(error) if error.kind == StoreErrorKind::NotFound => return Ok(None),
        read => read?,
    };
    let Ok(manifest) = Manifest::decode_unreferenced(&bytes) else { return Ok(None) };
    let end = manifest.producer_snapshot.end;
    if manifest.entries[0].start > pointer.start || end <= pointer.start || end > pointer.end {
        return Ok(None);
    }
    let predecessor = manifest.pointer(id, pointer.kind, pointer.start, pointer.uploaded_at);
    let audits = audit(store, &[(partition, predecessor)]).await?;
    Ok(audits.iter().all(|audit| audit.lost.is_empty()).then_some(predecessor))
}

async fn audit_partition(
    store: &dyn Store,
    listing: &ChunkListing,
    partition: TopicPartition,
    pointer: ManifestPointer,
) -> Result<PartitionAudit, StoreError> {
    let mut audit =
        PartitionAudit { partition, pointer, lost: Vec::new(), gaps: Vec::new(), oldest_chunk_version: None };
    match ReferencedObjects::load_with_retry(store, partition, &pointer).await {
        Ok(ReferencedObjects { mut chunks, .. }) => {
            chunks.retain(|chunk| chunk.end > pointer.start);
            chunks.sort_by_key(|chunk| chunk.start);
            audit.gaps.extend(chunks.iter().filter_map(|chunk| chunk.lost_offsets(pointer.start)));
            audit.oldest_chunk_version =
                chunks.iter().filter(|chunk| chunk.bytes > 0).map(|chunk| chunk.id.version).min();
            audit.lost = listing.find_missing(store, partition, &chunks).await?;
        }
        Err(ManifestLoadError::Store(_, error)) if error.kind != StoreErrorKind::NotFound => {
            return Err(error);
        }
        Err(ManifestLoadError::Store(name, _) | ManifestLoadError::Format(name, _)) => {
            audit.lost.push(LostObject { name, offsets: pointer.start..pointer.end, is_truncated: false });
        }
    }
    Ok(audit)
}

/// The sizes of one topic's chunks, according to a listing. To save memory, it holds only the random part of each id.
#[derive(Default)]
pub(crate) struct ChunkListing(SortedMap<(PartitionIndex, u64), u64>);

impl ChunkListing {
    /// Lists the chunks under the `prefix` of a topic or partition.
    pub(crate) async fn read(store: &dyn Store, prefix: String) -> Result<Self, StoreError> {
        let parse = |listed: &ListedObject| {
            let chunk = ObjectName::parse(&listed.name).filter(|name| name.kind == ObjectKind::Chunk)?;
            Some(((chunk.partition.partition, chunk.id.random), listed.bytes))
        };
        let mut sizes = SortedMap::new();
        for (key, bytes) in list_mapped(store, &prefix, parse).await? {
            // If two ids share their random part, the smaller chunk must not make the other one appear truncated.
            let size = sizes.entry(key).or_default();
            *size = bytes.max(*size);
        }
        Ok(Self(sizes))
    }

    /// Returns those of a partition's `chunks` that the store lacks, entirely or in part.
    pub(crate) async fn find_missing(
        &self,
        store: &dyn Store,
        partition: TopicPartition,
        chunks: &[ManifestEntry],
    ) -> Result<Vec<LostObject>, StoreError> {
        let mut missing = Vec::new();
        for chunk in chunks {
            let name = chunk.name(partition);
            let size = self.0.get(&(partition.partition, chunk.id.random));
            let is_lost = match size {
                // A chunk is written atomically and never changes, so even a stale listing has its full size.
                Some(bytes) => *bytes < chunk.footer_range().end,
                // A listing may be stale, so only a GET request proves that an object is missing.
                None => missing.len() >= CONFIRMED_LOSSES_MAX || !exists(store, &name.to_string()).await?,
            };
            if is_lost {
                missing.push(LostObject {
                    name,
                    offsets: chunk.start..chunk.end,
                    is_truncated: size.is_some(),
                });
            }
        }
        Ok(missing)
    }
}

pub(crate) async fn exists(store: &dyn Store, name: &str) -> Result<bool, StoreError> {
    match store.get(name, Some(0..1)).await {
        Err(error) if error.kind == StoreErrorKind::NotFound => Ok(false),
        Err(error) if error.kind != StoreErrorKind::Archived => Err(error),
        _ => Ok(true),
    }
}
