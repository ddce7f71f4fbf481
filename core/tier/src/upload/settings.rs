//! The topic and broker settings that control an uploader.

use highwater_core::config::{TieringConfig, TopicConfig};
use highwater_core::retention::RetentionLimits;
use std::time::Duration;

/// The topic and broker settings that affect the uploads of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UploaderSettings {
    /// Whether the topic is tiered, so that old records are deleted from the local disk after their upload.
    pub is_tiered: bool,
    /// Whether new records are uploaded, for tiering or as a backup.
    pub is_upload_enabled: bool,
    /// Whether the topic retains its records in the store. This can be `true` while uploads are paused.
    pub retain_objects: bool,
    /// Whether tiering is disabled and the records that exist only in the store may be deleted.
    pub delete_remote_data: bool,
    /// The `retention.*` limits, which apply to the local and remote records together.
    pub retention: RetentionLimits,
    /// The `local.retention.*` limits; `None` if uploaded segments are not deleted from the local disk.
    pub local_retention: Option<RetentionLimits>,
    /// The `remote.copy.lag.*` limits, which delay uploads: a segment becomes due for upload once it exceeds
    /// either the age limit or the size limit. `None` if uploads are not delayed.
    pub copy_lag: Option<RetentionLimits>,
    /// The time after a partition's last upload at which new records are uploaded even if they are too few to
    /// fill an object of `chunk_bytes` (`highwater.tiering.interval.ms`).
    pub interval: Duration,
    /// The target size of a chunk, the object in which a run of record batches is uploaded
    /// (`highwater.tiering.piece.bytes`).
    pub chunk_bytes: usize,
    /// The target size of a block, the checksummed part of an uploaded object that one request reads
    /// (`highwater.tiering.block.bytes`).
    pub block_bytes: usize,
    /// The number of entries in a manifest page (`highwater.tiering.page.entries`). A manifest indexes a
    /// partition's uploaded objects, and stays small by moving runs of entries into separate objects, its
    /// pages.
    pub page_entries: usize,
    /// The backoff after the first failure of a job. It doubles with each consecutive failure.
    pub backoff: Duration,
    /// The upper limit of the backoff after failures, before jitter is added.
    pub backoff_max: Duration,
}

impl UploaderSettings {
    /// Derives the upload settings of a topic. Internal topics are backed up even if neither tiering nor the
    /// backup of all topics is enabled, because a restore is of little use without groups and schemas.
    pub fn new(topic: &TopicConfig, is_internal: bool, broker: &TieringConfig) -> Self {
        let tiering = topic.tiering;
        let retain_objects = tiering.is_enabled || is_internal || broker.back_up_all_topics;
        let is_tiered = topic.is_tiered();
        Self {
            is_tiered,
            is_upload_enabled: retain_objects && !tiering.is_copy_disabled,
            retain_objects,
            delete_remote_data: !tiering.is_enabled && tiering.delete_on_disable,
            retention: topic.retention_limits(),
            local_retention: (is_tiered && !tiering.is_copy_disabled).then_some(tiering.local_retention),
            // The copy lag does not apply if the broker backs up all topics.
            copy_lag: tiering.copy_lag.filter(|_| is_tiered && !broker.back_up_all_topics),
            interval: broker.upload_interval,
            chunk_bytes: broker.chunk_bytes,
            block_bytes: broker.block_bytes,
            page_entries: broker.manifest_page_entries,
            backoff: broker.retry_backoff,
            backoff_max: broker.retry_backoff_max,
        }
    }
}
