//! The topic and broker settings that control an uploader.

use highwater_core::config::{TieringConfig, TopicConfig};
use highwater_core::retention::RetentionLimits;
use std::time::Duration;

/// The topic and broker settings that affect the uploads of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rules {
    /// Whether the topic is tiered, so that old records are deleted from the local disk after their upload.
    pub tiers: bool,
    /// Whether new records are uploaded, for tiering or as a backup.
    pub uploads: bool,
    /// Whether the topic retains its records in the store. This can be `true` while uploads are paused.
    pub keeps_objects: bool,
    /// Whether tiering is disabled and the records that exist only in the store may be deleted.
    pub leaves_tier: bool,
    /// The `retention.*` limits, which apply to the local and remote records together.
    pub retention: RetentionLimits,
    /// The `local.retention.*` limits; `None` if uploaded segments are not deleted from the local disk.
    pub local_retention: Option<RetentionLimits>,
    /// The `remote.copy.lag.*` limits: a closed segment is uploaded only once it exceeds them. `None` if
    /// uploads are not delayed.
    pub copy_lag: Option<RetentionLimits>,
    /// The longest time for which records wait for a chunk to fill (`highwater.tiering.interval.ms`).
    pub interval: Duration,
    /// The target size of a chunk (`highwater.tiering.piece.bytes`).
    pub piece_bytes: usize,
    /// The target size of a block within a chunk (`highwater.tiering.block.bytes`).
    pub block_bytes: usize,
    /// The number of entries in a manifest page (`highwater.tiering.page.entries`).
    pub page_entries: usize,
    /// The backoff after the first failure of a job. It doubles with each consecutive failure.
    pub backoff: Duration,
    /// The upper limit of the backoff after failures, before jitter is added.
    pub backoff_max: Duration,
}

impl Rules {
    /// Derives the upload settings of a topic. Internal topics are always backed up, because a restore is of
    /// little use without groups and schemas.
    pub fn new(topic: &TopicConfig, is_internal: bool, broker: &TieringConfig) -> Self {
        let tiering = topic.tiering;
        let keeps_objects = tiering.is_enabled || is_internal || broker.backs_up_all;
        let retention_bytes = topic.retention_bytes.map(|bytes| u64::try_from(bytes).unwrap_or(0));
        let tiers = topic.is_tiered();
        Self {
            tiers,
            uploads: keeps_objects && !tiering.is_copy_disabled,
            keeps_objects,
            leaves_tier: !tiering.is_enabled && tiering.deletes_on_disable,
            retention: RetentionLimits::new(topic.cleanup_policy.delete, topic.retention_ms, retention_bytes),
            local_retention: (tiers && !tiering.is_copy_disabled).then_some(tiering.local_retention),
            // The copy lag does not apply if the broker backs up all topics.
            copy_lag: tiering.copy_lag.filter(|_| tiers && !broker.backs_up_all),
            interval: broker.interval,
            piece_bytes: broker.piece_bytes,
            block_bytes: broker.block_bytes,
            page_entries: broker.page_entries,
            backoff: broker.retry_backoff,
            backoff_max: broker.retry_backoff_max,
        }
    }
}
