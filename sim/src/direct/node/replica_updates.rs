//! Applies committed metadata to the partition replicas of a simulated process: opens them, updates their roles
//! and settings, repairs them and removes them.

use super::cell::SimPartitionCell;
use super::process::SimProcess;
use super::tiering::ReplicaTiering;
use crate::direct::clients::member::OFFSETS_TOPIC;
use crate::direct::env::SimEnv;
use crate::direct::message::{CellTimer, NodeTimer};
use highwater_core::ids::{Offset, TopicId, TopicPartition};
use highwater_core::metadata::{MetadataChanges, MetadataImage, PartitionState, Record, ReplicaHost, Topic};
use highwater_core::registration;
use highwater_core::replica::ReplicaInput;
use highwater_core::sorted::SortedSet;
use highwater_core::tier::ManifestPointer;

/// Gives the production code the operations to open, update and remove a simulated process's replicas, so that
/// they match a metadata image.
struct SimReplicaHost<'a> {
    process: &'a mut SimProcess,
    env: &'a mut SimEnv,
    image: &'a MetadataImage,
}

impl SimProcess {
    /// Updates the node's replicas for newly committed metadata `records`. `image` already includes those
    /// records.
    pub(crate) fn apply_metadata_changes(
        &mut self,
        env: &mut SimEnv,
        image: &MetadataImage,
        records: &[Record],
    ) {
        let local_broker = env.current_node.broker();
        let changes = MetadataChanges::from_records(records, local_broker);
        changes.apply(image, local_broker, &mut SimReplicaHost { process: self, env, image });
        if changes.has_availability_change {
            self.notify_inactive_replicas(env, image);
        }
        if changes.has_settings_change || !changes.reconfigured_topics.is_empty() {
            self.reconfigure(env, image);
        }
    }

    /// Opens every replica that `image` assigns to this node. Called once per process, when the metadata first
    /// contains the process's broker registration.
    pub(crate) fn open_all_replicas(&mut self, env: &mut SimEnv, image: &MetadataImage) {
        let local_broker = env.current_node.broker();
        let mut host = SimReplicaHost { process: self, env, image };
        image.topics().for_each(|topic| topic.reconcile_replicas(local_broker, &mut host));
    }

    /// Notifies each local partition leader of the replicas that are inactive in `image`, because a leader
    /// proposes only active replicas for the ISR.
    fn notify_inactive_replicas(&mut self, env: &mut SimEnv, image: &MetadataImage) {
        for (id, cell) in &mut self.partitions.cells {
            if let Some(state) =
                image.partition(*id).filter(|state| state.leader == Some(env.current_node.broker()))
            {
                cell.input(env, ReplicaInput::Inactive(image.inactive_replicas(*id, state)));
            }
        }
    }

    fn reconfigure(&mut self, env: &mut SimEnv, image: &MetadataImage) {
        for (id, cell) in &mut self.partitions.cells {
            let settings =
                self.meta.disk.config.replica_settings(env.current_node.broker(), image, id.topic_id);
            if *cell.replica().settings() != settings {
                cell.input(env, ReplicaInput::Configure(settings));
            }
            if let Some(tier) = &mut cell.tier {
                tier.settings =
                    self.meta.disk.config.uploader_settings(env.current_node.broker(), image, id.topic_id);
                tier.wake(env, *id);
            }
        }
    }

    /// Recreates each corrupt replica with an empty log, as a real node's replica repair does, once the
    /// metadata shows that it has failed, that it is in neither the ISR nor the ELR, and that another broker
    /// leads. Removes corrupt replicas that are no longer assigned to this node.
    pub(crate) fn repair_corrupt_replicas(&mut self, env: &mut SimEnv, image: &MetadataImage) {
        let local_broker = env.current_node.broker();
        for id in self.log_dir.corrupt.clone() {
            let state = image.partition(id).filter(|state| state.replicas.contains(&local_broker));
            let Some((topic, state)) = image.topic_by_id(id.topic_id).zip(state) else {
                self.remove_replicas(env, &SortedSet::from([id]));
                continue;
            };
            if image.repair_source(id, local_broker).is_some() {
                env.record_key_event(format_args!(
                    "discards the corrupt log of {}",
                    env.oracle_state.name_of(id)
                ));
                self.log_dir.remove(id);
                let mut host = SimReplicaHost { process: self, env, image };
                host.open(topic, id);
                host.apply_role(id, state);
                self.broker_input(
                    env,
                    registration::LifecycleInput::Health { partition: id, is_failed: false },
                );
            }
        }
    }

    /// Closes the partition's replica if it has found damaged records, so that another replica takes over. The
    /// log stays on disk, marked as corrupt, until the replica is repaired or removed.
    pub(crate) fn close_damaged_replica(&mut self, env: &mut SimEnv, id: TopicPartition) {
        if !self.partitions.cells.get(&id).is_some_and(|cell| cell.core().is_damaged()) {
            return;
        }
        if let Some(mut cell) = self.partitions.cells.remove(&id) {
            cell.input(env, ReplicaInput::Delete);
            self.log_dir.retain_damaged(id, cell.storage.log);
        }
    }

    /// Removes the replicas from this node, and deletes their logs.
    fn remove_replicas(&mut self, env: &mut SimEnv, ids: &SortedSet<TopicPartition>) {
        for id in ids {
            if let Some(mut cell) = self.partitions.cells.remove(id) {
                cell.input(env, ReplicaInput::Delete);
            }
        }
        for id in ids {
            self.log_dir.remove(*id);
            self.broker_input(env, registration::LifecycleInput::ReplicaRemoved(*id));
        }
    }
}

impl ReplicaHost for SimReplicaHost<'_> {
    fn remove_topics(&mut self, ids: &[TopicId]) {
        for topic in ids {
            let open = self.process.partitions.cells.keys().copied().filter(|id| id.topic_id == *topic);
            let ids_to_remove = open.chain(self.process.log_dir.partitions_of(*topic)).collect();
            self.process.remove_replicas(self.env, &ids_to_remove);
        }
    }

    fn remove(&mut self, _topic: &Topic, id: TopicPartition) {
        self.process.remove_replicas(self.env, &SortedSet::from([id]));
    }

    fn open(&mut self, topic: &Topic, id: TopicPartition) {
        self.env.oracle_state.track_partition(id, &topic.name, &*topic.name == OFFSETS_TOPIC);
        let SimProcess { meta, partitions, log_dir, tiering, .. } = &mut *self.process;
        if log_dir.corrupt.contains(&id) {
            // Opening the log detects the corruption. The broker lifecycle reports it to the controller only
            // once.
            let failed = registration::LifecycleInput::Health { partition: id, is_failed: true };
            return self.process.broker_input(self.env, failed);
        }
        let cell = partitions.cells.entry(id).or_insert_with(|| {
            let broker = self.env.current_node.broker();
            let config = &meta.disk.config;
            let settings = config.replica_settings(broker, self.image, id.topic_id);
            let coordinator_config = || config.coordinator_config(broker, self.image, id.topic_id);
            SimPartitionCell::open(
                self.env.next_id(),
                (id, &topic.name),
                broker,
                (settings, coordinator_config),
                log_dir.open(id),
            )
        });
        if let Some(tiering) = tiering.as_ref().filter(|_| cell.tier.is_none()) {
            let (config, broker) = (&meta.disk.config, self.env.current_node.broker());
            let segment_bytes = self.image.topic_config(broker, &config.settings, id.topic_id).segment_bytes;
            cell.storage.log.segments.bytes_max = segment_bytes.unsigned_abs().into();
            let upload_settings = config.uploader_settings(broker, self.image, id.topic_id);
            cell.tier = Some(ReplicaTiering::new(
                id,
                self.env.bucket().rng.next_u64(),
                upload_settings,
                tiering.cold.clone(),
            ));
            if let Some(pointer) = self.image.pointer(id) {
                cell.input(self.env, ReplicaInput::Pointer(*pointer));
            }
            if let Some(snapshot) = log_dir.producer_snapshots.get(&id) {
                cell.input(self.env, ReplicaInput::ProducerSnapshot(snapshot.clone()));
            }
        }
        if cell.log().first_damage_from(Offset::ZERO).is_some() {
            let at = self.env.now + self.env.load_delay();
            self.env.schedule(at, NodeTimer::Cell(id, CellTimer::Scrubbed));
        }
    }

    fn apply_pointer(&mut self, id: TopicPartition, pointer: &ManifestPointer) {
        if let Some(cell) = self.process.partitions.cells.get_mut(&id) {
            cell.input(self.env, ReplicaInput::Pointer(*pointer));
        }
    }

    fn apply_role(&mut self, id: TopicPartition, state: &PartitionState) {
        if let Some(cell) = self.process.partitions.cells.get_mut(&id) {
            cell.apply_partition_state(self.env, state, self.image);
        }
    }
}
