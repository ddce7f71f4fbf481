//! Applies one committed metadata update to the local replicas, and logs a summary of the changes for the
//! operator.

use super::LocalReplicas;
use crate::partition::Opened;
use crate::requests::listing::Listing;
use highwater_core::config::TopicConfig;
use highwater_core::ids::{BrokerId, TopicId, TopicPartition};
use highwater_core::metadata::{MetadataImage, PartitionState, Replicas, Topic};
use highwater_core::sorted::SortedMap;
use highwater_core::tier::Pointer;
use std::sync::Arc;

/// Applies the changes between two metadata images to the local replicas, and collects a summary for the node's
/// log.
#[derive(Debug)]
pub(crate) struct Following<'a> {
    replicas: &'a LocalReplicas,
    /// The metadata image that the replicas reflected before this update.
    before: &'a MetadataImage,
    image: &'a MetadataImage,
    /// The configuration of the most recently opened topic, cached so that all its partitions share it.
    config: Option<(TopicId, Arc<TopicConfig>)>,
    pub(crate) opened: OpenedSum,
    roles: RolesSum,
    /// The partitions whose local replica was removed because it was reassigned to other brokers.
    elsewhere: Listing,
}

impl<'a> Following<'a> {
    pub(crate) fn new(
        replicas: &'a LocalReplicas,
        before: &'a MetadataImage,
        image: &'a MetadataImage,
    ) -> Self {
        debug_assert!(
            replicas.view.image().offset() >= image.offset(),
            "a broker publishes metadata before it acts on them"
        );
        Self {
            replicas,
            before,
            image,
            config: None,
            opened: OpenedSum::default(),
            roles: RolesSum::default(),
            elsewhere: Listing::default(),
        }
    }

    fn config(&mut self, topic: &Topic) -> Arc<TopicConfig> {
        match &self.config {
            Some((id, config)) if *id == topic.id => config.clone(),
            _ => {
                let config = self.replicas.view.topic_config(self.image, topic.id);
                self.config = Some((topic.id, config.clone()));
                config
            }
        }
    }

    /// Logs the role changes and removed replicas, with one line for many partitions.
    pub(crate) fn tell(&self) {
        self.roles.tell();
        self.replicas.tell_removed(&self.elsewhere, "their replicas are elsewhere now");
    }
}

impl Replicas for Following<'_> {
    fn remove_topics(&mut self, ids: &[TopicId]) {
        self.replicas.remove_topics(self.before, ids);
    }

    fn remove(&mut self, topic: &Topic, id: TopicPartition) {
        if let Some(entry) = self.replicas.view.partition_table().remove(id) {
            self.elsewhere.add(&topic.name, id.partition);
            self.replicas.remove_replica(&topic.name, id, entry);
            self.replicas.shell.rolled.bell().ring();
        }
    }

    fn open(&mut self, topic: &Topic, id: TopicPartition) {
        if self.replicas.view.partition_table().entry(id).is_none() {
            let config = self.config(topic);
            self.replicas.open_replica(topic, id, &config, &mut self.opened);
        }
    }

    fn take_pointer(&mut self, id: TopicPartition, pointer: &Pointer) {
        if let Some(partition) = self.replicas.view.partition_table().get(id) {
            partition.take_pointer(*pointer);
        }
    }

    fn take_role(&mut self, id: TopicPartition, state: &PartitionState) {
        let Some(partition) = self.replicas.view.partition_table().get(id) else { return };
        let before = self.before.partition(id);
        match before.filter(|before| before.leader_epoch == state.leader_epoch) {
            None => self.roles.note(self.replicas.view.id(), state),
            Some(before) if state.leader == Some(self.replicas.view.id()) => {
                self.replicas.replication.isr_changed(id, &before.isr, &state.isr);
            }
            Some(_) => {}
        }
        // Ignore the error: a cell that has panicked stays offline whatever role the controller assigns.
        let _ = partition.take_role(self.replicas.view.id(), state, self.image);
    }
}

/// Totals of the recovery work done while opening logs: bytes read, replayed and truncated, and indexes
/// rebuilt.
#[derive(Debug, Default)]
pub(crate) struct OpenedSum {
    pub(crate) bytes_read: u64,
    pub(crate) bytes_replayed: u64,
    pub(crate) bytes_cut: u64,
    pub(crate) indexes_rebuilt: usize,
}

impl OpenedSum {
    pub(crate) fn add(&mut self, opened: &Opened) {
        self.bytes_read += opened.report.bytes_read;
        self.bytes_replayed += opened.replayed_bytes;
        self.bytes_cut += opened.report.cut.as_ref().map_or(0, |cut| cut.bytes);
        self.indexes_rebuilt += opened.report.indexes_rebuilt;
    }
}

/// Counts the local partitions by the role that a metadata update gave them, for a summary in the node's log.
#[derive(Debug, Default)]
struct RolesSum {
    leads: usize,
    waits: usize,
    follows: SortedMap<BrokerId, usize>,
}

impl RolesSum {
    fn note(&mut self, here: BrokerId, state: &PartitionState) {
        match state.leader {
            Some(leader) if leader == here => self.leads += 1,
            Some(leader) => *self.follows.entry(leader).or_default() += 1,
            None => self.waits += 1,
        }
    }

    fn tell(&self) {
        if self.leads > 0 {
            tracing::info!("now leading {}", many(self.leads));
        }
        for (leader, partitions) in &self.follows {
            tracing::info!("now following broker {leader} in {}", many(*partitions));
        }
        if self.waits > 0 {
            tracing::warn!("no leader for {} on this broker: reads and writes are unavailable", many(self.waits));
        }
    }
}

fn many(partitions: usize) -> String {
    if partitions == 1 { "1 partition".to_owned() } else { format!("{partitions} partitions") }
}
