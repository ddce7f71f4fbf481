//! Finds the uploads that follow a backup. A cluster that crashes leaves some that no backup references.

use super::reader::PartitionObjectReader;
use super::{PartitionEnd, RepairObjects, RestoreProgress, VERSION_LEAP};
use crate::backup::MetadataBackup;
use crate::names::{ObjectKind, ObjectName, TOPICS_PREFIX, partition_prefix, split_topic, topic_prefix};
use crate::parallel;
use crate::store::{Store, StoreError, list_parsed};
use highwater_core::ids::{LeaderEpoch, Offset, PartitionIndex, TopicId};
use highwater_core::sorted::SortedSet;
use highwater_core::tier::{ManifestPointer, ObjectId};
use highwater_core::time::Timestamp;
use std::ops::Range;

/// The records of one partition that the store has beyond the restored backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LaterUpload {
    /// The name under which the topic is restored.
    pub topic: String,
    pub partition: PartitionIndex,
    pub offsets: Range<Offset>,
    /// The earliest point in time that is after the backup and includes all of these records.
    pub included_at: Timestamp,
}

impl PartitionObjectReader<'_> {
    /// Lists the manifests that were written in `generations` after the pointer `saved`, in order. `leader_epoch` is the
    /// partition's epoch in the backup.
    ///
    /// A manifest need not be in any backup, because leaders upload only committed records. The earliest ones come
    /// first, because retention and compaction remove records from the later ones.
    pub(super) async fn later_manifests(
        &self,
        saved: &ManifestPointer,
        leader_epoch: LeaderEpoch,
        generations: &SortedSet<u32>,
    ) -> Result<Vec<ObjectId>, StoreError> {
        let parse = |name: &str| {
            ObjectName::parse(name).filter(|name| name.kind == ObjectKind::Manifest).map(|name| name.id)
        };
        let mut ids = list_parsed(self.store, &partition_prefix(self.partition), parse).await?;
        // A leap in the version marks a topic that an earlier release has restored under the same id.
        let versions = saved.version + 1..saved.version + VERSION_LEAP / 2;
        ids.retain(|id| {
            generations.contains(&id.generation)
                && versions.contains(&id.version)
                && id.leader_epoch >= leader_epoch
        });
        ids.sort_unstable();
        Ok(ids)
    }
}

/// Returns the records of `partitions` that were uploaded in `generations` after `backup`. Downloads no chunks.
pub(super) async fn find_later_uploads(
    store: &dyn Store,
    backup: &MetadataBackup,
    generations: &SortedSet<u32>,
    partitions: &[PartitionEnd],
) -> Result<Vec<LaterUpload>, StoreError> {
    let searches = Vec::from_iter(
        partitions.iter().map(|end| Box::pin(search_partition(store, backup, generations, end))),
    );
    Ok(parallel::try_join_all(parallel::SMALL_OBJECTS, searches).await?.into_iter().flatten().collect())
}

/// Returns the topics that were created after `backup`, and have uploaded records in `generations`.
pub(super) async fn find_unsaved_topics(
    store: &dyn Store,
    backup: &MetadataBackup,
    generations: &SortedSet<u32>,
) -> Result<SortedSet<TopicId>, StoreError> {
    let is_unsaved = |name: &ObjectName| {
        name.kind == ObjectKind::Chunk
            && generations.contains(&name.id.generation)
            && name.id.metadata_offset > backup.name.offset
            && backup.image.topic_by_id(name.partition.topic_id).is_none()
    };
    let mut topics = SortedSet::new();
    let mut after: Option<String> = None;
    loop {
        let mut page = store.list(TOPICS_PREFIX, after.as_deref()).await?;
        let names = page.iter().filter_map(|object| ObjectName::parse(&object.name));
        topics.extend(names.filter(is_unsaved).map(|name| name.partition.topic_id));
        let Some(last) = page.pop() else { return Ok(topics) };
        // Skip the remaining objects of a known topic: a letter sorts after every partition number.
        let known = split_topic(&last.name).filter(|(id, _)| backup.image.topic_by_id(*id).is_some());
        after = known.map(|(id, _)| format!("{}z", topic_prefix(id))).max(Some(last.name));
    }
}

async fn search_partition(
    store: &dyn Store,
    backup: &MetadataBackup,
    generations: &SortedSet<u32>,
    end: &PartitionEnd,
) -> Result<Option<LaterUpload>, StoreError> {
    let no_objects = RepairObjects::new();
    let progress = RestoreProgress::default();
    let mut reader = PartitionObjectReader::new(store, &no_objects, &progress, &end.topic, end.partition);
    let saved = end.saved.unwrap_or(ManifestPointer::NONE);
    let epoch = backup.image.partition(end.partition).map_or(LeaderEpoch(0), |state| state.leader_epoch);
    for id in reader.later_manifests(&saved, epoch, generations).await?.into_iter().rev() {
        let Some(manifest) = reader.unreferenced_manifest(id, saved.end).await? else { continue };
        let later = manifest.entries.iter().filter(|entry| entry.end > saved.end);
        return Ok(later.map(|entry| entry.max_timestamp).max().map(|newest| LaterUpload {
            topic: end.topic.clone(),
            partition: end.partition.partition,
            offsets: saved.end..manifest.producer_snapshot.end,
            included_at: newest.max(Timestamp(backup.name.time.0.saturating_add(1))),
        }));
    }
    Ok(None)
}
