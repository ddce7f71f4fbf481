//! Protects local logs when the metadata of a recovered quorum is out of date.
//!
//! The surviving voter of a lost quorum may have missed the latest topics, partitions and reassignments. This
//! has two consequences:
//!
//! - A broker may store records of partitions that the recovered metadata does not assign to it. Their deletion
//!   was never requested, so the broker retains these orphan logs for the operator instead of deleting them as
//!   strays.
//! - A broker may already have deleted a replica that the recovered metadata still considers complete.

use super::LocalReplicas;
use crate::partition_table::PartitionEntry;
use crate::storage::log::{LogError, RecoveryPoint, dir_name};
use highwater_core::ids::{Offset, TopicPartition};
use highwater_core::metadata::{METADATA_TOPIC, MetadataImage, PartitionState};
use std::io;
use std::path::PathBuf;

impl LocalReplicas {
    /// Reconciles the local logs with `image`, the first metadata after a lost controller quorum was recovered,
    /// which may be out of date. Marks missing logs as damaged, and sets aside logs that `image` does not
    /// assign to this broker. Must run before the broker acts on `image`.
    pub(crate) fn reconcile_after_quorum_recovery(&self, image: &MetadataImage) -> Result<(), LogError> {
        // Skip this for a new disk: it has deleted no replica, and its registration already reports that it is
        // empty.
        let directory_id = self.data_dir.directory_id().0;
        if image.broker(self.view.id()).is_some_and(|registration| registration.directory_id == directory_id)
        {
            self.mark_missing_logs_damaged(image)?;
        }
        self.retain_orphan_logs(image)
    }

    /// Marks a replica as damaged if `image` lists this broker in the partition's ELR but the log directory is
    /// missing. `image` is the metadata after the recovery of a lost controller quorum, and may be out of date.
    /// The mark is an empty directory with a recovery point at offset 1, so that log recovery finds a flushed
    /// record missing.
    ///
    /// The broker may have deleted the log after a reassignment that the recovered metadata lacks. Without the
    /// mark, the empty replacement could become leader and make the complete replicas follow it. A damaged
    /// replica leads only if no other replica is complete.
    fn mark_missing_logs_damaged(&self, image: &MetadataImage) -> Result<(), LogError> {
        let (local_id, disk) = (self.view.id(), &self.data_dir.context().disk);
        for topic in image.topics() {
            let is_in_elr = |state: &PartitionState| state.elr.contains(&local_id);
            for (index, _) in topic.partitions.iter().filter(|(_, state)| is_in_elr(state)) {
                let dir = self.data_dir.path().join(dir_name(&topic.name, *index));
                match disk.create_dir(&dir) {
                    Ok(()) => {
                        let id = TopicPartition { topic_id: topic.id, partition: *index };
                        let point = RecoveryPoint { flushed: Offset(1), ..RecoveryPoint::default() };
                        self.data_dir.recovery_points().set(id, point);
                    }
                    Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                    Err(source) => return Err(LogError::Io { what: "create", path: dir, source }),
                }
            }
        }
        self.data_dir.recovery_points().write()
    }

    /// Stops each replica that `image` does not assign to this broker, and renames its log directory instead of
    /// deleting it, so that the operator can still read the records.
    fn retain_orphan_logs(&self, image: &MetadataImage) -> Result<(), LogError> {
        for log_dir in self.data_dir.logs()?.into_iter().filter(|log_dir| log_dir.topic != METADATA_TOPIC) {
            let Some(topic_id) = log_dir.topic_id else { continue };
            let id = TopicPartition { topic_id, partition: log_dir.partition };
            if image.partition(id).is_some_and(|state| state.replicas.contains(&self.view.id())) {
                continue;
            }
            let retained_dir = self.set_orphan_aside(&log_dir.topic, id)?;
            tracing::error!(
                topic = %log_dir.topic,
                partition = id.partition.0,
                "the recovered metadata do not know this replica: its records are kept, and `highwater log dump {}` reads them",
                retained_dir.display()
            );
        }
        Ok(())
    }

    /// Stops a replica, and renames its directory so that the operator can still read the records. Returns the
    /// new path. Used after the recovery of a lost controller quorum, for a replica that the possibly outdated
    /// metadata does not assign to this broker.
    fn set_orphan_aside(&self, topic: &str, id: TopicPartition) -> Result<PathBuf, LogError> {
        let entry = self.view.partition_table().remove(id);
        self.checkpoints.remove(id);
        self.membership.replica_removed(id);
        let Some(PartitionEntry::Online(partition) | PartitionEntry::Corrupt(_, Some(partition))) = entry
        else {
            return self.data_dir.quarantine_log(topic, id, None);
        };
        partition.remove();
        let retained_dir = partition.with_log(|log| self.data_dir.quarantine_log(topic, id, Some(log)));
        retained_dir.unwrap_or_else(|broken| Err(LogError::Poisoned { cause: broken.to_string() }))
    }
}
