//! Recovers the replication that an earlier restore lowered to fit a small cluster.
//!
//! That cluster's backups have only the lowered values, so each cluster restore records the requested ones in its receipt.

use super::RestorePlan;
use crate::history::TopicReplication;
use highwater_core::config::MIN_INSYNC_REPLICAS;
use highwater_core::coordinator::internal_topics::SCHEMAS_TOPIC_ID;
use highwater_core::metadata::restoration::RestoredTopic;
use highwater_core::metadata::{MetadataImage, cap_replication_factor};
use highwater_core::sorted::SortedMap;

/// A topic whose replication in the backup is lower than the restore of the backup's cluster requested.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoweredReplication {
    pub topic: String,
    pub requested: TopicReplication,
    /// Whether this restore requests those values again. If `false`, the operator may have chosen the lower ones.
    pub is_recovered: bool,
}

impl RestorePlan {
    /// Returns the replication that a cluster restore requests, before the controller fits it to its brokers.
    pub(super) fn requested_replication(&self) -> Vec<TopicReplication> {
        if self.restoration.generation.is_none() {
            return Vec::new();
        }
        // An empty schemas topic only reserves a range of ids, and nobody has chosen its factor.
        let topics = self.restoration.topics.iter().filter(|topic| {
            topic.id != SCHEMAS_TOPIC_ID
                || topic.partitions.iter().any(|partition| partition.pointer.is_some())
        });
        topics.map(replication_of).collect()
    }

    /// Requests the `earlier` replication again for each topic that is limited by the number of brokers in `backup`.
    pub(super) fn recover_replication(&mut self, backup: &MetadataImage, earlier: &[TopicReplication]) {
        let earlier = SortedMap::from_iter(earlier.iter().map(|requested| (requested.topic_id, *requested)));
        let factor_max = cap_replication_factor(backup, usize::MAX);
        for topic in &mut self.restoration.topics {
            let Some(&requested) = earlier.get(&topic.id) else { continue };
            let saved = replication_of(topic);
            let has_fewer_replicas = saved.factor < requested.factor;
            let has_lower_minimum = saved.insync_min.is_some() && saved.insync_min < requested.insync_min;
            let is_recovered = has_fewer_replicas && saved.factor == factor_max;
            if is_recovered {
                topic.replication_factor = requested.factor;
                if has_lower_minimum && saved.insync_min == Some(i32::from(factor_max)) {
                    topic.settings.extend(
                        requested.insync_min.map(|min| (MIN_INSYNC_REPLICAS.to_owned(), min.to_string())),
                    );
                }
            }
            if has_fewer_replicas || has_lower_minimum {
                self.lowered_replication.push(LoweredReplication {
                    topic: topic.name.clone(),
                    requested,
                    is_recovered,
                });
            }
        }
    }
}

fn replication_of(topic: &RestoredTopic) -> TopicReplication {
    TopicReplication {
        topic_id: topic.id,
        factor: topic.replication_factor,
        insync_min: topic.settings.get(MIN_INSYNC_REPLICAS).and_then(|text| text.trim().parse().ok()),
    }
}
