//! Applies one committed metadata update to the local replicas, and logs a summary of the changes for the
//! operator.

use super::LocalReplicas;
use crate::partition::OpenedPartition;
use crate::requests::listing::PartitionSummary;
use highwater_core::config::TopicConfig;
use highwater_core::ids::{BrokerId, TopicId, TopicPartition};
use highwater_core::metadata::{MetadataImage, PartitionState, ReplicaHost, Topic};
use highwater_core::sorted::SortedMap;
use highwater_core::tier::ManifestPointer;
use std::sync::Arc;

/// Applies the changes between two metadata images to the local replicas, and collects a summary for the node's
/// log.
#[derive(Debug)]
pub(crate) struct ReplicaUpdater<'a> {
    replicas: &'a LocalReplicas,
    /// The metadata image that the replicas reflected before this update.
    previous: &'a MetadataImage,
    image: &'a MetadataImage,
    /// The configuration of the most recently opened topic, cached so that all its partitions share it.
    cached_config: Option<(TopicId, Arc<TopicConfig>)>,
    roles: RoleChangeCounts,
    /// The partitions whose local replica was removed because it was reassigned to other brokers.
    reassigned: PartitionSummary,
}

impl<'a> ReplicaUpdater<'a> {
    pub(crate) fn new(
        replicas: &'a LocalReplicas,
        previous: &'a MetadataImage,
        image: &'a MetadataImage,
    ) -> Self {
        debug_assert!(
            replicas.view.image().offset() >= image.offset(),
            "a broker publishes metadata before it acts on them"
        );
        Self {
            replicas,
            previous,
            image,
            cached_config: None,
            roles: RoleChangeCounts::default(),
            reassigned: PartitionSummary::default(),
        }
    }

    fn config(&mut self, topic: &Topic) -> Arc<TopicConfig> {
        match &self.cached_config {
            Some((id, config)) if *id == topic.id => config.clone(),
            _ => {
                let config = self.replicas.view.topic_config(self.image, topic.id);
                self.cached_config = Some((topic.id, config.clone()));
                config
            }
        }
    }

    /// Logs how many local replicas a metadata update has made leaders, followers or leaderless, and which
    /// replicas it has removed. Each log line covers many partitions.
    pub(crate) fn log_summary(&self) {
        self.roles.log_summary();
        self.replicas
            .log_scheduled_deletion(&self.reassigned, "their replicas were reassigned to other brokers");
    }
}

impl ReplicaHost for ReplicaUpdater<'_> {
    fn remove_topics(&mut self, ids: &[TopicId]) {
        self.replicas.remove_topics(self.previous, ids);
    }

    fn remove(&mut self, topic: &Topic, id: TopicPartition) {
        let is_local = self.replicas.view.partition_table().entry(id).is_some();
        if is_local && self.replicas.retain_last_copy(self.image, None, &topic.name, id) {
            return;
        }
        if let Some(entry) = self.replicas.view.partition_table().remove(id) {
            self.reassigned.add(&topic.name, id.partition);
            self.replicas.retain_truncated_records(&topic.name, id);
            self.replicas.remove_replica(&topic.name, id, entry);
            self.replicas.shell.rolled.notifier().notify();
        }
    }

    fn open(&mut self, topic: &Topic, id: TopicPartition) {
        if self.replicas.view.partition_table().entry(id).is_none() {
            let config = self.config(topic);
            self.replicas.open_replica(topic, id, &config);
        }
    }

    fn apply_pointer(&mut self, id: TopicPartition, pointer: &ManifestPointer) {
        if let Some(partition) = self.replicas.view.partition_table().get(id) {
            partition.apply_pointer(*pointer);
        }
    }

    fn apply_role(&mut self, id: TopicPartition, state: &PartitionState) {
        let Some(partition) = self.replicas.view.partition_table().get(id) else { return };
        let previous = self.previous.partition(id);
        match previous.filter(|previous| previous.leader_epoch == state.leader_epoch) {
            None => self.roles.record(self.replicas.view.id(), state),
            Some(previous) if state.leader == Some(self.replicas.view.id()) => {
                self.replicas.replication.record_isr_change(id, &previous.isr, &state.isr);
            }
            Some(_) => {}
        }
        self.replicas.offset_rewinder.prepare_role(&partition, state, self.image);
        // Ignore the error: a partition that has panicked stays offline whatever role the controller assigns.
        let _ = partition.assume_role(self.replicas.view.id(), state, self.image);
    }
}

/// Totals of the recovery work done while opening logs: bytes read, replayed and truncated, and indexes
/// rebuilt.
#[derive(Debug, Default)]
pub(crate) struct LogOpenStats {
    pub(crate) bytes_read: u64,
    pub(crate) bytes_replayed: u64,
    pub(crate) bytes_truncated: u64,
    pub(crate) indexes_rebuilt: usize,
}

impl LogOpenStats {
    pub(crate) fn of(opened: &OpenedPartition) -> Self {
        Self {
            bytes_read: opened.report.bytes_read,
            bytes_replayed: opened.replayed_bytes,
            bytes_truncated: opened.report.truncated_tail.as_ref().map_or(0, |truncation| truncation.bytes),
            indexes_rebuilt: opened.report.indexes_rebuilt,
        }
    }

    pub(crate) const fn merge(self, other: Self) -> Self {
        Self {
            bytes_read: self.bytes_read + other.bytes_read,
            bytes_replayed: self.bytes_replayed + other.bytes_replayed,
            bytes_truncated: self.bytes_truncated + other.bytes_truncated,
            indexes_rebuilt: self.indexes_rebuilt + other.indexes_rebuilt,
        }
    }
}

/// Counts the local partitions by the role that a metadata update gave them, for a summary in the node's log.
#[derive(Debug, Default)]
struct RoleChangeCounts {
    leader_count: usize,
    leaderless_count: usize,
    follower_counts_by_leader: SortedMap<BrokerId, usize>,
}

impl RoleChangeCounts {
    fn record(&mut self, local_id: BrokerId, state: &PartitionState) {
        match state.leader {
            Some(leader) if leader == local_id => self.leader_count += 1,
            Some(leader) => *self.follower_counts_by_leader.entry(leader).or_default() += 1,
            None => self.leaderless_count += 1,
        }
    }

    fn log_summary(&self) {
        if self.leader_count > 0 {
            tracing::info!("now leading {}", format_partition_count(self.leader_count));
        }
        for (leader, partitions) in &self.follower_counts_by_leader {
            tracing::info!("now following broker {leader} in {}", format_partition_count(*partitions));
        }
        if self.leaderless_count > 0 {
            tracing::warn!(
                "no leader for {} on this broker: reads and writes are unavailable",
                format_partition_count(self.leaderless_count)
            );
        }
    }
}

fn format_partition_count(partitions: usize) -> String {
    if partitions == 1 { "1 partition".to_owned() } else { format!("{partitions} partitions") }
}
