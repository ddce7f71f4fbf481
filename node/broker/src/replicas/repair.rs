//! Repairs a corrupt log by replacing it with an empty replica that fetches from the leader.
//!
//! A log is corrupt if the device returns other bytes than were written. Corruption is detected when the log is
//! opened, or when the affected records are first read. The repair then has these steps:
//!
//! 1. The broker reports the failure. The controller removes the replica from the ISR and ELR if another
//!    complete replica remains.
//! 2. Once that is committed, the partition no longer depends on this log. The broker renames its directory,
//!    which it never deletes, and opens an empty replica that fetches from the leader.
//! 3. Only then does the broker report to the controller that the replica may rejoin the ISR.
//!
//! A log whose writes or syncs fail is not repaired, because the device is faulty and a new copy would be on
//! the same device. Its replica stays out of the ISR until the process restarts, as with a failed log directory
//! in Kafka. A log that only ran out of disk space is [reopened](super::reopening).

use super::LocalReplicas;
use super::updater::ReplicaUpdater;
use crate::partition_table::PartitionEntry;
use crate::storage::log::LogError;
use highwater_core::ids::{BrokerId, TopicPartition};
use highwater_core::metadata::{MetadataImage, ReplicaHost, Topic};

impl LocalReplicas {
    /// Recreates each corrupt replica whose failure the controller has committed, that has left the ISR and
    /// ELR, and that has a leader to fetch from. Does nothing until `image` contains this process's
    /// registration. A missing log has nothing to lose, and so needs no leader.
    pub(super) fn repair_corrupt_replicas(&self, image: &MetadataImage) {
        for id in self.view.partition_table().corrupt_partitions() {
            let leader = image.repair_source(id, self.view.id());
            let is_missing =
                self.data_dir.is_log_missing(id) && image.is_replica_replaceable(id, self.view.id());
            if (leader.is_some() || is_missing) && self.membership.is_registered_in(image) {
                self.recreate_replica(image, id, leader);
            }
        }
    }

    /// Renames the directory of a corrupt log and opens an empty replica in its place. If the rename fails, the
    /// replica stays offline. `leader` is the broker from which the new replica will fetch, and is used only in
    /// the log message.
    fn recreate_replica(&self, image: &MetadataImage, id: TopicPartition, leader: Option<BrokerId>) {
        let Some(topic) = image.topic_by_id(id.topic_id) else { return };
        let partition = id.partition.0;
        let open_partition = match self.view.partition_table().entry(id) {
            Some(PartitionEntry::Corrupt(_, open_partition)) => open_partition,
            _ => None,
        };
        let set_aside = match open_partition {
            Some(open_partition) => {
                let set_aside =
                    open_partition.with_log(|log| self.data_dir.quarantine_log(&topic.name, id, Some(log)));
                set_aside.unwrap_or_else(|broken| Err(LogError::Poisoned { cause: broken.to_string() }))
            }
            None => self.data_dir.quarantine_log(&topic.name, id, None),
        };
        match set_aside {
            Ok(dir) => tracing::warn!(
                topic = %topic.name,
                partition,
                leader = leader.map(|leader| leader.0),
                set_aside = %dir.display(),
                "a corrupt log is set aside and its replica is fetched again; check the disk, wait until the replica is \
                 in sync again, and after an unclean election save its records with `highwater log dump --records`; \
                 then remove the directory"
            ),
            Err(error) => {
                tracing::error!(
                    topic = %topic.name,
                    partition,
                    %error,
                    "a corrupt log is not set aside: its replica stays offline; check the disk, remove what was set \
                     aside earlier, and restart the node"
                );
                let reason = error.to_string().into();
                return self.view.partition_table().insert(&topic.name, id, PartitionEntry::Offline(reason));
            }
        }
        self.checkpoints.remove(id);
        self.reopen_replica(image, topic, id);
    }

    /// Opens a replica in place of a failed one, reports the repair to the controller, and makes the replica
    /// leader or follower according to `image`. Returns whether the replica is now online.
    pub(super) fn reopen_replica(&self, image: &MetadataImage, topic: &Topic, id: TopicPartition) -> bool {
        let config = self.view.topic_config(image, topic.id);
        self.open_replica(topic, id, &config);
        if self.view.partition_table().get(id).is_none() {
            return false;
        }
        // Report the repair before applying the role. With a role the log can fail again, and that failure must
        // be reported last.
        self.membership.log_repaired(id);
        if let Some(state) = image.partition(id) {
            let empty_image = MetadataImage::default();
            let mut updater = ReplicaUpdater::new(self, &empty_image, image);
            updater.apply_role(id, state);
            updater.log_summary();
        }
        true
    }
}
