//! Finds the uploads that follow a backup. A cluster that crashes leaves some that no backup references.

use super::reader::PartitionObjectReader;
use super::{RepairObjects, RestoreProgress, VERSION_LEAP};
use crate::backup::MetadataBackup;
use crate::history::{UploadFilter, partitions_of};
use crate::names::{ObjectKind, ObjectName, TOPICS_PREFIX, partition_prefix, split_topic, topic_prefix};
use crate::parallel;
use crate::store::{Store, StoreError, list_parsed};
use highwater_core::ids::{LeaderEpoch, TopicId, TopicPartition};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::tier::{ManifestPointer, ObjectId};
use highwater_core::time::Timestamp;

impl PartitionObjectReader<'_> {
    /// Lists the manifests among `uploads` that were written after the pointer `saved`, in order. `leader_epoch` is the
    /// partition's epoch in the backup.
    ///
    /// A manifest need not be in any backup, because leaders upload only committed records. The earliest ones come
    /// first, because retention and compaction remove records from the later ones.
    pub(super) async fn later_manifests(
        &self,
        saved: &ManifestPointer,
        leader_epoch: LeaderEpoch,
        uploads: &UploadFilter,
    ) -> Result<Vec<ObjectId>, StoreError> {
        let parse = |name: &str| {
            ObjectName::parse(name).filter(|name| name.kind == ObjectKind::Manifest).map(|name| name.id)
        };
        let mut ids = list_parsed(self.store, &partition_prefix(self.partition), parse).await?;
        // A leap in the version marks a topic that an earlier release has restored under the same id.
        let versions = saved.version + 1..saved.version + VERSION_LEAP / 2;
        ids.retain(|id| {
            uploads.contains(id) && versions.contains(&id.version) && id.leader_epoch >= leader_epoch
        });
        ids.sort_unstable();
        Ok(ids)
    }
}

/// Returns the topics with records among the `uploads` after `backup`, each with the earliest time after
/// the backup that includes them all. Searches only the topics `only`, unless that is empty. Downloads no chunks.
pub(super) async fn find_ends_of_uploads(
    store: &dyn Store,
    backup: &MetadataBackup,
    uploads: &UploadFilter,
    only: &[TopicId],
) -> Result<SortedMap<TopicId, Timestamp>, StoreError> {
    let mut searches = Vec::new();
    for topic in backup.image.topics().filter(|topic| only.is_empty() || only.contains(&topic.id)) {
        for partition in partitions_of(topic) {
            searches.push(Box::pin(newest_later_timestamp(store, backup, uploads, &topic.name, partition)));
        }
    }
    let after_backup = Timestamp(backup.name.time.0.saturating_add(1));
    let mut ends = SortedMap::new();
    for (id, newest) in parallel::try_join_all(parallel::SMALL_OBJECTS, searches).await?.into_iter().flatten()
    {
        let end = ends.entry(id).or_insert(after_backup);
        *end = newest.max(*end);
    }
    Ok(ends)
}

/// Returns the topics that were created after `backup`, and have records among `uploads`.
pub(super) async fn find_unsaved_topics(
    store: &dyn Store,
    backup: &MetadataBackup,
    uploads: &UploadFilter,
) -> Result<SortedSet<TopicId>, StoreError> {
    let is_unsaved = |name: &ObjectName| {
        name.kind == ObjectKind::Chunk
            && uploads.contains(&name.id)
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

async fn newest_later_timestamp(
    store: &dyn Store,
    backup: &MetadataBackup,
    uploads: &UploadFilter,
    topic: &str,
    partition: TopicPartition,
) -> Result<Option<(TopicId, Timestamp)>, StoreError> {
    let no_objects = RepairObjects::new();
    let progress = RestoreProgress::default();
    let mut reader = PartitionObjectReader::new(store, &no_objects, &progress, topic, partition);
    let saved = backup.image.pointer(partition).copied().unwrap_or(ManifestPointer::NONE);
    let epoch = backup.image.partition(partition).map_or(LeaderEpoch(0), |state| state.leader_epoch);
    let mut newest = None;
    // Retention and compaction remove records from the later manifests, so each one may have the highest timestamp.
    for id in reader.later_manifests(&saved, epoch, uploads).await? {
        let Some(manifest) = reader.unreferenced_manifest(id, saved.end).await? else { continue };
        let later = manifest.entries.iter().filter(|entry| entry.end > saved.end);
        newest = newest.max(later.map(|entry| entry.max_timestamp).max());
    }
    Ok(newest.map(|newest| (partition.topic_id, newest)))
}
