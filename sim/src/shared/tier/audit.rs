//! Checks the bucket against the manifest pointers in the metadata: no referenced object is missing (O72), and
//! no garbage remains (O73).

use super::chunks::{ChunkHistory, StoredChunk, StoredManifest};
use super::store::BucketObjects;
use highwater_core::ids::TopicPartition;
use highwater_core::metadata::MetadataImage;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::tier::ManifestPointer;
use highwater_tier::garbage::RestoreHold;
use highwater_tier::names::{ObjectName, TOPICS_PREFIX};

/// A failed check: the code of the violated invariant, such as `O72`, and a description of the violation.
pub type OracleFailure = (&'static str, String);

/// Checks that the objects that the committed metadata reference exist in the bucket and match the committed
/// log (O70, O72). It remembers each partition's last checked manifest pointer (the metadata entry that names
/// the partition's list of objects) and those objects, so it reads each data object only once.
#[derive(Debug, Default)]
pub struct BucketAudit {
    partitions: SortedMap<TopicPartition, (ManifestPointer, SortedSet<ObjectName>)>,
}

impl BucketAudit {
    /// Returns the partition's most recently checked manifest pointer (the metadata entry that names the
    /// partition's list of stored objects), or `None` if none was checked.
    pub fn last_checked_pointer(&self, partition: TopicPartition) -> Option<&ManifestPointer> {
        self.partitions.get(&partition).map(|(pointer, _)| pointer)
    }

    /// Checks the objects that a partition's committed metadata entry, `pointer`, references: its manifest and
    /// the chunks (objects of record batches) that the manifest lists. Returns the manifest, or `None` if
    /// `pointer` is unchanged since the last check. Without `history`, the chunks are not compared with the
    /// committed log.
    ///
    /// O72: the pointer does not move backwards, and every referenced object exists, is intact and matches the
    /// committed log. O70: each chunk records the outcomes of its transactions.
    pub fn check_pointer(
        &mut self,
        objects: &BucketObjects,
        partition: TopicPartition,
        pointer: &ManifestPointer,
        history: Option<ChunkHistory<'_>>,
    ) -> Result<Option<StoredManifest>, OracleFailure> {
        let (previous, referenced) =
            self.partitions.entry(partition).or_insert((ManifestPointer::NONE, SortedSet::new()));
        if pointer == previous {
            return Ok(None);
        }
        let to_failure =
            |reason: String| ("O72", format!("version {} of the pointer: {reason}", pointer.version));
        check_pointer_order(previous, pointer).map_err(to_failure)?;
        let manifest = StoredManifest::read(objects, partition, pointer).map_err(to_failure)?;
        for entry in manifest.chunks.iter().filter(|entry| !referenced.contains(&entry.name(partition))) {
            let chunk = StoredChunk::read(objects, partition, entry).map_err(to_failure)?;
            if let Some(history) = history {
                chunk.check_matches_committed(history).map_err(to_failure)?;
                chunk.check_transaction_outcomes(history).map_err(|reason| ("O70", reason))?;
            }
        }
        *previous = *pointer;
        *referenced = manifest.names.iter().copied().collect();
        Ok(Some(manifest))
    }

    /// Forgets the partitions that no longer have a tiered storage entry in `image`, such as those of deleted
    /// topics.
    pub fn retain(&mut self, image: &MetadataImage) {
        self.partitions.retain(|partition, _| image.pointer(*partition).is_some());
    }

    /// O72: checks that the committed metadata do not reference the deleted object `name`. The caller must
    /// first pass the newest metadata entries to `check_pointer`.
    pub fn check_deletion(&self, name: &str) -> Result<(), OracleFailure> {
        let Some(object) = ObjectName::parse(name) else { return Ok(()) };
        match self.partitions.get(&object.partition).filter(|(_, referenced)| referenced.contains(&object)) {
            Some((pointer, _)) => Err((
                "O72",
                format!("{name} is deleted, but version {} of its pointer references it", pointer.version),
            )),
            None => Ok(()),
        }
    }
}

/// Checks two successive metadata entries of a partition's tiered log. The version must increase. If the
/// versions are consecutive and the log is tiered in both, its start and end offsets must not decrease.
fn check_pointer_order(previous: &ManifestPointer, pointer: &ManifestPointer) -> Result<(), String> {
    let stays_tiered = previous.is_tiered() && pointer.is_tiered() && pointer.version == previous.version + 1;
    let moves_backward = pointer.start < previous.start || pointer.end < previous.end;
    if pointer.version <= previous.version || (stays_tiered && moves_backward) {
        return Err(format!("{pointer:?} follows {previous:?}"));
    }
    Ok(())
}

/// O73: checks that garbage collection has deleted every unneeded object among `old_names`, the objects in the
/// bucket whose PUT was sent before fault injection ended.
///
/// An object may remain if the metadata in `image` reference it, or if the partition's current leader uploaded
/// it and can still add it to the metadata. One metadata backup may also remain, and so may the receipts of
/// restored topics that still exist.
pub fn check_no_garbage<'a>(
    objects: &BucketObjects,
    image: &MetadataImage,
    old_names: impl IntoIterator<Item = &'a str>,
) -> Result<(), String> {
    let mut referenced = SortedSet::new();
    for (partition, pointer) in image.pointers() {
        referenced.extend(StoredManifest::read(objects, partition, pointer)?.names);
    }
    let can_be_proposed = |ObjectName { partition, id, .. }: ObjectName| {
        let version = image.pointer(partition).map_or(0, |pointer| pointer.version);
        id.version > version
            && image.partition(partition).is_some_and(|state| state.leader_epoch == id.leader_epoch)
    };
    let mut backups = Vec::new();
    for name in old_names {
        if name.starts_with("metadata/") {
            backups.push(name);
        }
        let is_needed = |object| referenced.contains(&object) || can_be_proposed(object);
        let is_receipt = RestoreHold::parse(name).is_some_and(|(id, _)| image.topic_by_id(id).is_some())
            && objects.get(name).is_some_and(|body| !body.is_empty());
        if name.starts_with(TOPICS_PREFIX) && !is_receipt && !ObjectName::parse(name).is_some_and(is_needed) {
            return Err(format!("{name} is unreferenced but still in the store"));
        }
    }
    if backups.len() > 1 {
        return Err(format!("the store still has these old backups: {backups:?}"));
    }
    Ok(())
}
