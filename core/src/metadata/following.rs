//! Translates committed metadata records into actions on one broker's local replicas.
//!
//! The broker or simulator summarises the records with [`MetadataChanges::from_records`], and then calls
//! [`MetadataChanges::apply`] with its [`ReplicaHost`].

use super::{BrokerState, ConfigResource, MetadataImage, MirrorRecord, PartitionState, Record, Topic};
use crate::ids::{BrokerId, TopicId, TopicPartition};
use crate::sorted::{SortedMap, SortedSet};
use crate::tier::ManifestPointer;

/// A summary of what a sequence of committed metadata records changes for one broker.
#[derive(Debug, Default)]
pub struct MetadataChanges {
    /// The topics that the metadata records delete. Their replicas are removed before other changes apply,
    /// because a new topic may reuse a name.
    pub deleted_topics: Vec<TopicId>,
    /// The topics that have new partitions.
    pub topics_with_new_partitions: SortedSet<TopicId>,
    /// The partitions whose leader, ISR or replicas changed, with their new state.
    pub changed_partitions: SortedMap<TopicPartition, PartitionState>,
    /// The partitions whose data in tiered storage changed: the metadata has a new pointer to the manifest that
    /// lists that data.
    pub uploaded_partitions: SortedSet<TopicPartition>,
    /// The topics whose settings or mirror state changed.
    pub reconfigured_topics: SortedSet<TopicId>,
    /// The groups whose settings changed.
    pub reconfigured_groups: SortedSet<String>,
    /// Whether any dynamic broker setting changed.
    pub has_settings_change: bool,
    /// Whether any client quota changed.
    pub has_quota_change: bool,
    /// Whether the metadata records register the local broker or change its state, for example by fencing or
    /// unfencing it.
    pub has_registration_change: bool,
    /// Whether any broker registered, unregistered or changed its state, or the health of any replica or disk
    /// changed.
    pub has_availability_change: bool,
}

impl MetadataChanges {
    /// Summarises what `records` change for `local_broker`.
    pub fn from_records(records: &[Record], local_broker: BrokerId) -> Self {
        let mut changes = Self::default();
        for record in records {
            match record {
                Record::Partition { partition, .. } => {
                    changes.topics_with_new_partitions.insert(partition.topic_id);
                }
                Record::PartitionChange { partition, state } => {
                    changes.changed_partitions.insert(*partition, state.clone());
                }
                Record::Pointer { partition, .. } => {
                    changes.uploaded_partitions.insert(*partition);
                }
                Record::RemoveTopic { id } => changes.deleted_topics.push(*id),
                Record::Config { resource, .. } => match resource {
                    ConfigResource::Topic(id) => {
                        changes.reconfigured_topics.insert(*id);
                    }
                    ConfigResource::Group(group_id) => {
                        changes.reconfigured_groups.insert(group_id.clone());
                    }
                    ConfigResource::Broker(_) | ConfigResource::BrokerDefault => {
                        changes.has_settings_change = true;
                    }
                    ConfigResource::ClientMetrics(_) => {}
                },
                Record::Mirror(MirrorRecord::Topic(id, _)) => {
                    changes.reconfigured_topics.insert(*id);
                }
                Record::ClientQuota { .. } => changes.has_quota_change = true,
                Record::RegisterBroker { id, .. } | Record::BrokerChange { id, .. } => {
                    changes.has_availability_change = true;
                    changes.has_registration_change |= *id == local_broker;
                }
                Record::UnregisterBroker { .. }
                | Record::ReplicaHealth { .. }
                | Record::DiskHealth { .. } => {
                    changes.has_availability_change = true;
                }
                _ => {}
            }
        }
        changes
    }

    /// Whether the changes can open, remove or reconfigure a replica, or change its role.
    pub fn can_affect_replicas(&self) -> bool {
        !self.deleted_topics.is_empty()
            || !self.topics_with_new_partitions.is_empty()
            || !self.changed_partitions.is_empty()
            || !self.uploaded_partitions.is_empty()
            || !self.reconfigured_topics.is_empty()
            || self.has_settings_change
            || self.has_availability_change
    }
}

/// The operations through which committed metadata changes a broker's local replicas. The broker and the
/// simulator implement them.
pub trait ReplicaHost {
    /// Removes the local replicas of deleted topics.
    fn remove_topics(&mut self, ids: &[TopicId]);

    /// Removes the local replica, if any, of a partition that is not assigned to this broker.
    fn remove(&mut self, topic: &Topic, id: TopicPartition);

    /// Opens or creates the log of a partition that is assigned to this broker, unless it is already open. If
    /// the partition has data in tiered storage, the replica then receives the pointer to the manifest that
    /// lists this data, followed by the producer state stored with that manifest.
    fn open(&mut self, topic: &Topic, id: TopicPartition);

    /// Notifies a partition's local replica that its data in tiered storage has changed. `pointer` names the
    /// new manifest, the object that lists that data. The partition may have no local replica, or none that is
    /// open.
    fn apply_pointer(&mut self, id: TopicPartition, pointer: &ManifestPointer);

    /// Makes the local replica a leader or follower according to `state`. Does nothing if the replica's log
    /// could not be opened.
    fn apply_role(&mut self, id: TopicPartition, state: &PartitionState);
}

impl MetadataChanges {
    /// Applies the changes to the local replicas of `broker`. Deleted topics are removed first, because a new
    /// topic may reuse a name.
    pub fn apply(&self, image: &MetadataImage, broker: BrokerId, replicas: &mut impl ReplicaHost) {
        if !self.deleted_topics.is_empty() {
            replicas.remove_topics(&self.deleted_topics);
        }
        // Apply manifest pointers before roles: a newly elected leader must know which records are in the
        // object store.
        for id in &self.uploaded_partitions {
            if let Some(pointer) = image.pointer(*id) {
                replicas.apply_pointer(*id, pointer);
            }
        }
        for topic in self.topics_with_new_partitions.iter().filter_map(|id| image.topic_by_id(*id)) {
            topic.reconcile_replicas(broker, replicas);
        }
        for (id, state) in &self.changed_partitions {
            if let Some(topic) = image.topic_by_id(id.topic_id) {
                reconcile_replica(topic, *id, state, broker, replicas);
            }
        }
    }
}

impl Topic {
    /// Opens, updates or removes the replica of each of the topic's partitions on `broker`, to match the
    /// metadata.
    pub fn reconcile_replicas(&self, broker: BrokerId, replicas: &mut impl ReplicaHost) {
        for (partition, state) in self.partitions.iter() {
            let id = TopicPartition { topic_id: self.id, partition: *partition };
            reconcile_replica(self, id, state, broker, replicas);
        }
    }
}

fn reconcile_replica(
    topic: &Topic,
    id: TopicPartition,
    state: &PartitionState,
    broker: BrokerId,
    replicas: &mut impl ReplicaHost,
) {
    if state.replicas.contains(&broker) {
        replicas.open(topic, id);
        replicas.apply_role(id, state);
    } else {
        replicas.remove(topic, id);
    }
}

impl MetadataImage {
    /// Whether this image contains the registration of `incarnation`, one run of the broker's process. An older
    /// image may list deleted topics and ended leaderships, so a broker must not open, lead or delete any log
    /// based on it. Otherwise, for example, a deleted topic's replica could serve a new topic of the same name
    /// (PR-15; see also CQ-07).
    pub fn has_incarnation(&self, broker: BrokerId, incarnation: [u8; 16]) -> bool {
        self.broker(broker).is_some_and(|registration| registration.incarnation == incarnation)
    }

    /// Returns the replicas that are ineligible for the ISR, because their broker is not active (KIP-841) or
    /// their log has failed. A replica on a full or stalled disk is also ineligible, if it is outside the ISR
    /// and the leader's disk is healthy.
    pub fn inactive_replicas(&self, partition: TopicPartition, state: &PartitionState) -> Vec<BrokerId> {
        let is_active = |id: &BrokerId| {
            self.broker(*id).is_some_and(|broker| broker.state == BrokerState::Active)
                && !self.is_replica_failed(partition, *id)
                && !self.is_barred_by_disk_fault(state, *id)
        };
        state.replicas.iter().copied().filter(|id| !is_active(id)).collect()
    }

    /// Returns the leader from which `broker` should fetch its corrupt replica again. Returns `None` unless the
    /// replica is marked as failed, is in neither the ISR nor the ELR, and another broker leads.
    pub fn repair_source(&self, partition: TopicPartition, broker: BrokerId) -> Option<BrokerId> {
        let leader = self.partition(partition)?.leader;
        leader.filter(|leader| *leader != broker && self.is_replica_replaceable(partition, broker))
    }

    /// Whether the replica's failure is recorded, and it has left the ISR and the ELR.
    pub fn is_replica_replaceable(&self, partition: TopicPartition, broker: BrokerId) -> bool {
        self.is_replica_failed(partition, broker)
            && self.partition(partition).is_some_and(|state| {
                state.replicas.contains(&broker)
                    && !state.isr.contains(&broker)
                    && !state.elr.contains(&broker)
            })
    }
}
