//! Finds the topics that need a backup before a change of settings takes effect.
//!
//! Retention and compaction do not wait for a backup's uploads. Without this backup, a mistyped limit would delete
//! records that no restore can bring back.

use highwater_core::config::{ConfigMap, TopicConfig};
use highwater_core::metadata::{ConfigResource, MetadataImage, PlanContext, Record, Topic};
use highwater_core::sorted::SortedSet;
use std::sync::Arc;

/// Returns the topics in which retention or compaction may remove more after `records` are committed. The static
/// settings of other brokers are unknown, so those of `context` stand in for them.
pub fn topics_with_reduced_retention<'a>(
    image: &'a MetadataImage,
    records: &[Record],
    context: PlanContext<'_>,
) -> Vec<&'a Arc<Topic>> {
    let after = image.replayed(records);
    let mut candidates = SortedSet::new();
    let mut brokers = SortedSet::new();
    for record in records {
        let Record::Config { resource, .. } = record else { continue };
        match resource {
            ConfigResource::Topic(id) => candidates.insert((*id, context.node)),
            ConfigResource::Broker(id) => brokers.insert(*id),
            ConfigResource::BrokerDefault => brokers.insert(context.node),
            _ => continue,
        };
    }
    for &broker in &brokers {
        let defaults = |image: &MetadataImage| {
            TopicConfig::resolve(&image.layers(broker, context.static_config), &ConfigMap::new())
        };
        if defaults(image) != defaults(&after) {
            candidates.extend(image.topics().map(|topic| (topic.id, broker)));
        }
    }
    let reduced = SortedSet::from_iter(candidates.iter().filter_map(|&(id, broker)| {
        let config = |image: &MetadataImage| image.topic_config(broker, context.static_config, id);
        is_retention_reduced(&config(image), &config(&after)).then_some(id)
    }));
    reduced.iter().filter_map(|id| image.topic_by_id(*id)).collect()
}

fn is_retention_reduced(before: &TopicConfig, after: &TopicConfig) -> bool {
    let is_lower = |new: Option<i64>, old: Option<i64>| new.unwrap_or(i64::MAX) < old.unwrap_or(i64::MAX);
    let may_delete_more = !before.cleanup_policy.delete
        || is_lower(after.retention_ms, before.retention_ms)
        || is_lower(after.retention_bytes, before.retention_bytes);
    let may_compact_more = !before.cleanup_policy.compact
        || after.compaction_lag_ms_min < before.compaction_lag_ms_min
        || after.delete_retention_ms < before.delete_retention_ms;
    (after.cleanup_policy.delete && may_delete_more) || (after.cleanup_policy.compact && may_compact_more)
}
