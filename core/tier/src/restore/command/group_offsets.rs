//! Reads the offsets that groups had in the original of a restored topic.
//!
//! The deletion of a topic removes its groups' offsets, and a consumer without an offset skips the restored records.
//! Coordinators accept offsets only for an existing topic, so the caller commits them after the restore. They are found
//! through the restore's receipt, so that a repeated command can complete an interrupted one.

use super::{RestoreCommand, RestoreError, RestoreHost, RestoreTarget};
use crate::history::{load_backup, partitions_of};
use crate::restore::RepairObjects;
use crate::restore::coordinators::CoordinatorReplay;
use crate::restore::reader::PartitionObjectReader;
use highwater_core::coordinator::internal_topics::{OFFSETS_TOPIC, SHARE_STATE_TOPIC};
use highwater_core::ids::{Offset, PartitionIndex};
use highwater_core::sorted::SortedMap;

/// A group's offsets in a restored topic.
#[derive(Debug, Default)]
pub struct SavedGroup {
    pub is_share_group: bool,
    /// No offset exceeds the end of its partition's restored records.
    pub offsets: Vec<(PartitionIndex, Offset)>,
}

impl<H: RestoreHost> RestoreCommand<'_, H> {
    /// Returns the groups, by id, that have offsets in the backup from which the topic `name` of `target` was restored.
    /// Returns none if that backup has expired.
    pub async fn read_saved_groups<T: RestoreTarget>(
        &self,
        target: &T,
        name: &str,
    ) -> Result<SortedMap<String, SavedGroup>, T::Error> {
        let mut groups = SortedMap::<String, SavedGroup>::new();
        let own_store = self.open_own_store(target).await?;
        let home = own_store.as_ref().unwrap_or(self.source);
        let store = &*self.source.store;
        if let Some(restored) = target.summary().await?.topics.iter().find(|topic| topic.name == name)
            && let Some(restore) = self.read_topic_restore(home, restored.id).await?
            && let Some((backup, original_id)) = restore.receipt.backup.zip(restore.receipt.details.topic_id)
            && let Ok(backup) = self.read_source(load_backup(store, backup)).await?
            && let Some(original) = backup.image.topic_by_id(original_id)
        {
            let image = &backup.image;
            let no_objects = RepairObjects::new();
            for topic in [OFFSETS_TOPIC, SHARE_STATE_TOPIC].into_iter().filter_map(|name| image.topic(name)) {
                for partition in partitions_of(topic) {
                    let Some(pointer) = image.pointer(partition) else { continue };
                    let mut replay = CoordinatorReplay::for_topic(topic);
                    let mut reader = PartitionObjectReader::new(
                        store,
                        &no_objects,
                        &self.source.progress,
                        &topic.name,
                        partition,
                    );
                    self.read_source(
                        reader.replay_log(pointer, |batches| replay.replay_batches(batches, image)),
                    )
                    .await?;
                    if !reader.damage.is_empty() && !self.params.skip_damaged {
                        return Err(RestoreError::DamagedObjects(reader.damage).into());
                    }
                    replay.visit_offsets(original, |group_id, index, offset| {
                        // A negative offset means that the group has none.
                        if let Some(copied) = restore.receipt.details.partitions.get(index.0 as usize)
                            && offset >= Offset::ZERO
                        {
                            let group = groups.entry(group_id.to_owned()).or_default();
                            group.is_share_group = &*topic.name == SHARE_STATE_TOPIC;
                            group.offsets.push((index, offset.min(copied.original_end)));
                        }
                    });
                }
            }
        }
        Ok(groups)
    }
}
