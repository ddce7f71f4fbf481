//! Reports how much of a partition is on the local disk and in the object store, for metrics, the web UI and
//! `topic describe`. Sends no request to the store.

use crate::partition::Partition;
use highwater_core::config::TieringConfig;
use highwater_core::metadata::MetadataImage;
use highwater_core::tier::PointerKind;
use highwater_protocol::messages::PartitionTiers;
use highwater_tier::upload::UploaderSettings;

/// Returns `None` if the node has no store, or the topic is deleted.
fn upload_settings(
    partition: &Partition,
    image: &MetadataImage,
    config: &TieringConfig,
) -> Option<UploaderSettings> {
    let topic = image.topic_by_id(partition.id().topic_id)?;
    config.store.is_some().then(|| UploaderSettings::new(&partition.config(), topic.is_internal(), config))
}

/// Whether the settings require new records of `partition` to be uploaded to the object store.
pub fn is_uploaded(partition: &Partition, image: &MetadataImage, config: &TieringConfig) -> bool {
    upload_settings(partition, image, config).is_some_and(|settings| settings.is_upload_enabled)
}

/// Returns the size of the records that the store lacks because uploads are paused, which is 0 while they are enabled.
/// Returns `None` if the topic is neither tiered nor backed up, or if this node does not lead the paused partition.
pub fn paused_upload_bytes(
    partition: &Partition,
    image: &MetadataImage,
    config: &TieringConfig,
) -> Option<u64> {
    let settings = upload_settings(partition, image, config).filter(|settings| settings.retain_objects)?;
    if settings.is_upload_enabled { Some(0) } else { Some(partition.upload_backlog()?.bytes) }
}

/// Returns the local and remote storage statistics of a partition that this node leads. Returns `None` if the
/// partition has no records in the store and is not configured for uploads, or if this node does not lead it or
/// its replica has failed.
pub fn partition_tiers(
    partition: &Partition,
    image: &MetadataImage,
    config: &TieringConfig,
) -> Option<PartitionTiers> {
    let has_records = image.pointer(partition.id()).is_some_and(|pointer| pointer.has_records());
    if !has_records && !is_uploaded(partition, image, config) {
        return None;
    }
    let backlog = partition.upload_backlog()?;
    let snapshot =
        partition.inspect(|replica, log| (*replica.pointer(), replica.local_start(), log.size_bytes()));
    let (pointer, local_start, local_bytes) = snapshot.ok()?;
    let kind = match pointer.kind {
        PointerKind::Tiered => 0,
        // Before the first upload, only the topic's settings show that the partition is tiered.
        PointerKind::Saved if !pointer.has_records() && partition.config().is_tiered() => 0,
        PointerKind::Saved => 1,
        PointerKind::Restoring => 2,
    };
    let (store_start, store_end) =
        if pointer.has_records() { (pointer.start.0, pointer.end.0) } else { (-1, -1) };
    let signed = |value: u64| i64::try_from(value).unwrap_or(i64::MAX);
    Some(PartitionTiers {
        kind,
        local_start: local_start.0,
        local_bytes: signed(local_bytes),
        store_start,
        store_end,
        store_bytes: signed(pointer.bytes),
        lag_bytes: signed(backlog.bytes),
        lag_ms: backlog.age.map_or(-1, |waited| i64::try_from(waited.as_millis()).unwrap_or(i64::MAX)),
    })
}
