//! Derives from the metadata which mirror partitions the local broker must copy.

use crate::unread_records::{consumed_topics, keeps_unread_records};
use highwater_core::config::TopicConfig;
use highwater_core::ids::{LeaderEpoch, TopicId, TopicPartition};
use highwater_core::metadata::{MetadataImage, Mirror, MirrorPhase, MirrorTruncation, PlanContext};
use highwater_core::retention::RetentionLimits;
use highwater_core::sorted::SortedMap;
use highwater_core::time::Timestamp;
use std::sync::Arc;

/// The desired state of one mirror partition that the local broker leads, according to the metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DesiredCopy {
    pub(super) id: TopicPartition,
    pub(super) topic: Arc<str>,
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) source_id: TopicId,
    pub(super) is_active: bool,
    pub(super) attempt: u32,
    pub(super) truncation: Option<MirrorTruncation>,
    pub(super) has_local_retention: bool,
    /// Whether the copy deletes records only once the controller releases them. See [`crate::unread_records`].
    pub(super) keeps_unread_records: bool,
    /// Whether a group is known to consume the copy, so that a gap must not discard the records before it.
    pub(super) has_moved_groups: bool,
    /// The topic's retention, which limits how long the copy keeps records that the source has deleted.
    pub(super) retention: RetentionLimits,
    pub(super) is_compacted: bool,
    pub(super) compacted_lag_limit_ms: Option<i64>,
    pub(super) delete_retention_ms: i64,
    pub(super) caught_up_at: Option<Timestamp>,
}

impl DesiredCopy {
    /// Whether the leader deletes records as soon as the source has.
    pub(super) const fn follows_start_at_once(&self) -> bool {
        !self.has_local_retention && !self.keeps_unread_records
    }
}

/// Returns how many milliseconds the copy of a compacted topic may lag before it can miss tombstones, or `None`
/// if the topic is not compacted. The limit is `delete.retention.ms`, but at least ten times the mirror's sync
/// interval, because the controller needs several intervals to persist that the copy has caught up.
pub(crate) fn compacted_lag_limit_ms(mirror: &Mirror, config: &TopicConfig) -> Option<i64> {
    config.cleanup_policy.compact.then(|| config.delete_retention_ms.max(10 * i64::from(mirror.interval_ms)))
}

/// Returns the desired state of each partition of the mirror `name` that the local broker leads, except for
/// promoted and failed-over topics.
pub fn desired_copies(image: &MetadataImage, context: PlanContext<'_>, name: &str) -> Vec<DesiredCopy> {
    let Some(mirror) = image.mirrors().get(name) else { return Vec::new() };
    let consumed = consumed_topics(image, name);
    let mut desired = Vec::new();
    for (id, mirror_topic) in
        image.mirrors().topics_of(name).filter(|(_, mirror_topic)| !mirror_topic.phase.is_writable())
    {
        let Some(topic) = image.topic_by_id(id) else { continue };
        let mut led_partitions =
            topic.partitions.iter().filter(|(_, state)| state.leader == Some(context.node)).peekable();
        if led_partitions.peek().is_none() {
            continue;
        }
        let config = image.writable_topic_config(context.node, context.static_config, id);
        let truncations = SortedMap::from_iter(
            mirror_topic.truncations.iter().map(|truncation| (truncation.partition, *truncation)),
        );
        desired.extend(led_partitions.map(|(index, state)| DesiredCopy {
            id: TopicPartition { topic_id: id, partition: *index },
            topic: topic.name.clone(),
            leader_epoch: state.leader_epoch,
            source_id: mirror_topic.source_id,
            is_active: !mirror.is_paused
                && !mirror_topic.is_paused
                && mirror_topic.phase != MirrorPhase::FailingOver,
            attempt: mirror_topic.attempt,
            truncation: truncations.get(index).copied(),
            has_local_retention: mirror.has_local_retention,
            keeps_unread_records: keeps_unread_records(image, name),
            has_moved_groups: consumed.contains(&id),
            retention: config.retention_limits(),
            is_compacted: config.cleanup_policy.compact,
            compacted_lag_limit_ms: compacted_lag_limit_ms(mirror, &config),
            delete_retention_ms: config.delete_retention_ms,
            caught_up_at: mirror_topic.caught_up_at,
        }));
    }
    desired
}
