//! The settings that an uploader follows.

use highwater_core::config::{TieringConfig, TopicConfig};
use highwater_core::retention::RetentionLimits;
use std::time::Duration;

/// The settings of a topic and of its broker, as far as they concern uploads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rules {
    /// Old records are to leave the disk.
    pub tiers: bool,
    /// New records are to be uploaded, for tiering or as a backup.
    pub uploads: bool,
    /// The topic is to have a pointer with records. It may keep one although uploads are paused.
    pub keeps_objects: bool,
    /// Tiering was turned off, with leave to delete what only the store has.
    pub leaves_tier: bool,
    /// `retention.*`, which counts both tiers.
    pub retention: RetentionLimits,
    /// `local.retention.*`; none if nothing is deleted locally.
    pub local_retention: Option<RetentionLimits>,
    /// `remote.copy.lag.*`
    pub copy_lag: Option<RetentionLimits>,
    /// `highwater.tiering.interval.ms`
    pub interval: Duration,
    /// `highwater.tiering.piece.bytes`
    pub piece_bytes: usize,
    /// `highwater.tiering.block.bytes`
    pub block_bytes: usize,
    /// `highwater.tiering.page.entries`
    pub page_entries: usize,
    /// The pause after a first failure.
    pub backoff: Duration,
    /// The longest pause.
    pub backoff_max: Duration,
}

impl Rules {
    /// The rules of a topic. Internal topics are always saved: a restore is of little use without groups and schemas.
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
            // A backup does not wait.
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
