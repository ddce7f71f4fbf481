//! Derives from the metadata which mirror partitions the local broker must copy.

use highwater_core::config::TopicConfig;
use highwater_core::ids::{LeaderEpoch, TopicId, TopicPartition};
use highwater_core::metadata::{MetadataImage, Mirror, MirrorCut, MirrorPhase, PlanContext};
use highwater_core::sorted::SortedMap;
use highwater_core::time::Timestamp;
use std::sync::Arc;

/// The desired state of one mirror partition that the local broker leads, according to the metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wanted {
    pub(super) id: TopicPartition,
    pub(super) topic: Arc<str>,
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) source_id: TopicId,
    pub(super) is_active: bool,
    pub(super) attempt: u32,
    pub(super) cut: Option<MirrorCut>,
    pub(super) keeps_longer: bool,
    pub(super) is_compacted: bool,
    pub(super) tombstone_ms: Option<i64>,
    pub(super) delete_retention_ms: i64,
    pub(super) current_at: Option<Timestamp>,
}

/// Returns how many milliseconds the copy of a compacted topic may lag before it can miss tombstones, or `None`
/// if the topic is not compacted. The limit is at least ten sync intervals, because the controller needs
/// several rounds to persist that the copy has caught up.
pub(crate) fn tombstone_ms(mirror: &Mirror, config: &TopicConfig) -> Option<i64> {
    config.cleanup_policy.compact.then(|| config.delete_retention_ms.max(10 * i64::from(mirror.interval_ms)))
}

/// Returns the desired state of each partition of the mirror `name` that the local broker leads, except for
/// promoted and failed-over topics.
pub fn wanted(image: &MetadataImage, context: PlanContext<'_>, name: &str) -> Vec<Wanted> {
    let Some(mirror) = image.mirrors().get(name) else { return Vec::new() };
    let mut wanted = Vec::new();
    for (id, copy) in image.mirrors().topics_of(name).filter(|(_, copy)| !copy.phase.is_own()) {
        let Some(topic) = image.topic_by_id(id) else { continue };
        let mut led =
            topic.partitions.iter().filter(|(_, state)| state.leader == Some(context.node)).peekable();
        if led.peek().is_none() {
            continue;
        }
        let config = image.topic_config(context.node, context.fixed, id);
        let cuts = SortedMap::from_iter(copy.cuts.iter().map(|cut| (cut.partition, *cut)));
        wanted.extend(led.map(|(index, state)| Wanted {
            id: TopicPartition { topic_id: id, partition: *index },
            topic: topic.name.clone(),
            leader_epoch: state.leader_epoch,
            source_id: copy.source_id,
            is_active: !mirror.is_paused && !copy.is_paused && copy.phase != MirrorPhase::FailingOver,
            attempt: copy.attempt,
            cut: cuts.get(index).copied(),
            keeps_longer: mirror.keeps_longer,
            is_compacted: config.cleanup_policy.compact,
            tombstone_ms: tombstone_ms(mirror, &config),
            delete_retention_ms: config.delete_retention_ms,
            current_at: copy.current_at,
        }));
    }
    wanted
}
