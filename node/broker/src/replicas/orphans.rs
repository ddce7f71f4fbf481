//! Handles the local logs that the metadata do not assign to this broker, and those that outdated metadata
//! still assign to it.
//!
//! A log is deleted only if the broker's own history explains its removal
//! ([`highwater_core::metadata::strays`]). Any other log is set aside until an operator adopts or deletes it.
//! For example, the survivor of a lost quorum may have missed the latest topics and reassignments. For the same
//! reason, a broker may already have deleted a replica that the recovered metadata consider complete.

use super::LocalReplicas;
use crate::partition_table::PartitionEntry;
use crate::requests::listing::PartitionSummary;
use crate::storage::log::{LogDirEntry, LogError, dir_name};
use highwater_core::ids::{LeaderEpoch, TopicPartition};
use highwater_core::metadata::strays::{
    LogProvenance, StrayVerdict, can_delete_unassigned_log, is_last_copy_provisional,
    is_log_ahead_of_metadata, last_copy_epoch,
};
use highwater_core::metadata::{METADATA_TOPIC, MetadataImage, PartitionState, Topic};
use std::io;
use std::path::PathBuf;

const LAST_COPY_WARNING: &str = "this replica was moved away, but its partition has no leader or has had an unclean \
    election, so the log may be the last copy and is set aside. See \"Use the log of a former replica\" in \
    docs/lost-metadata.md";

impl LocalReplicas {
    /// Reconciles the local logs with `image`, the first metadata after a lost controller quorum was recovered,
    /// which may be out of date. Marks missing logs as damaged. Must run before the broker acts on `image`.
    pub(crate) fn reconcile_after_quorum_recovery(&self, image: &MetadataImage) -> Result<(), LogError> {
        // Skip this for a new disk: it has deleted no replica, and its registration already reports that it is
        // empty.
        let directory_id = self.data_dir.directory_id().0;
        if image.broker(self.view.id()).is_some_and(|registration| registration.directory_id == directory_id)
        {
            self.mark_missing_logs_damaged(image)?;
        }
        Ok(())
    }

    /// Marks a replica as damaged if `image` lists this broker in the partition's ELR but the log directory is
    /// missing. `image` is the metadata after the recovery of a lost controller quorum, and may be out of date.
    ///
    /// The broker may have deleted the log after a reassignment that the recovered metadata lacks. Without the
    /// mark, the empty replacement could become leader and make the complete replicas follow it. From metadata
    /// level 8, a marked replica leaves the ELR. Below that, it leads if no other replica is complete.
    fn mark_missing_logs_damaged(&self, image: &MetadataImage) -> Result<(), LogError> {
        let (local_id, disk) = (self.view.id(), &self.data_dir.context().disk);
        for topic in image.topics() {
            let is_in_elr = |state: &PartitionState| state.elr.contains(&local_id);
            for (index, _) in topic.partitions.iter().filter(|(_, state)| is_in_elr(state)) {
                let dir = self.data_dir.path().join(dir_name(&topic.name, *index));
                match disk.create_dir(&dir) {
                    Ok(()) => {
                        let id = TopicPartition { topic_id: topic.id, partition: *index };
                        self.data_dir.mark_log_missing(id);
                    }
                    Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                    Err(source) => return Err(LogError::Io { what: "create", path: dir, source }),
                }
            }
        }
        self.data_dir.recovery_points().write()
    }

    /// Sets aside each log that `image` does not assign to this broker. Runs before a broker with open logs
    /// acts on metadata that may not continue its own history.
    pub(super) fn set_unassigned_logs_aside(&self, image: &MetadataImage) -> Result<(), LogError> {
        for log_dir in self.data_dir.logs()?.into_iter().filter(|log_dir| log_dir.topic != METADATA_TOPIC) {
            let Some(topic_id) = log_dir.topic_id else { continue };
            let id = TopicPartition { topic_id, partition: log_dir.partition };
            if !image.partition(id).is_some_and(|state| state.replicas.contains(&self.view.id())) {
                self.set_unexplained_log_aside(image, &log_dir.topic, id)?;
            }
        }
        self.data_dir.clear_history_interruption();
        Ok(())
    }

    /// Removes the directories that `image` does not assign to this broker, before any log is open. Deletes
    /// those that the broker's own history explains, and sets the others aside. A failure is logged and does not
    /// prevent startup; only a failure to list the directories is returned.
    pub(super) fn remove_unassigned_logs(&self, image: &MetadataImage) -> Result<(), LogError> {
        let is_interrupted = self.data_dir.is_history_interrupted();
        let provenance = self.data_dir.log_provenance().take();
        let provenance = if is_interrupted { None } else { provenance };
        let mut reassigned = PartitionSummary::default();
        let mut deleted = PartitionSummary::default();
        for log_dir in self.data_dir.logs()? {
            if log_dir.topic == METADATA_TOPIC || self.try_repair_topic_id(image, &log_dir) {
                continue;
            }
            let Some(topic_id) = log_dir.topic_id else { continue };
            let id = TopicPartition { topic_id, partition: log_dir.partition };
            let summary = match image.partition(id) {
                Some(state) if state.replicas.contains(&self.view.id()) => continue,
                Some(_) => &mut reassigned,
                None => &mut deleted,
            };
            let has_recovery_point = self.data_dir.recovery_points().point(id).is_some();
            let is_copy =
                provenance.as_ref().is_some_and(|it| it.is_copy(&log_dir.topic, id, has_recovery_point));
            if !is_copy && can_delete_unassigned_log(provenance.as_ref(), id) {
                if self.retain_last_copy(image, provenance.as_ref(), &log_dir.topic, id) {
                    continue;
                }
                summary.add(&log_dir.topic, id.partition);
                if let Err(error) = self.schedule_deletion(image, &log_dir, id) {
                    tracing::error!(topic = %log_dir.topic, partition = id.partition.0, %error, "failed to delete a stray log");
                }
            } else if let Err(error) = self.set_unexplained_log_aside(image, &log_dir.topic, id) {
                tracing::error!(topic = %log_dir.topic, partition = id.partition.0, %error, "failed to set a stray log aside");
            }
        }
        for (strays, reason) in
            [(reassigned, "replicas were moved elsewhere"), (deleted, "topics were deleted")]
        {
            if !strays.is_empty() {
                tracing::warn!("removing stray logs of {strays}: their {reason} while this node was offline");
            }
        }
        self.review_provisional_strays(image, provenance);
        Ok(())
    }

    /// Deletes an unopened log whose removal the metadata explain. The log of a former replica first becomes a
    /// provisional stray, unless the disk has no space for that.
    fn schedule_deletion(
        &self,
        image: &MetadataImage,
        log_dir: &LogDirEntry,
        id: TopicPartition,
    ) -> Result<(), LogError> {
        if let Some(state) = image.partition(id) {
            self.retain_truncated_records(&log_dir.topic, id);
            if self.data_dir.has_records(&log_dir.topic, id.partition).unwrap_or(true) {
                match self.data_dir.set_stray_aside(&log_dir.topic, id, Some(state.leader_epoch), true, None)
                {
                    Err(error) if error.is_disk_full() => {}
                    result => return result.map(drop),
                }
            }
        }
        self.data_dir.delete_stray(log_dir)
    }

    /// Decides which provisional strays `image` makes redundant. Retains `provenance` while there are any.
    pub(super) fn review_provisional_strays(&self, image: &MetadataImage, provenance: Option<LogProvenance>) {
        let provisional = self.data_dir.provisional_strays();
        if provisional.is_empty() {
            return;
        }
        let provenance = if self.data_dir.is_history_interrupted() { None } else { provenance };
        let redundant = self.data_dir.redundant_strays();
        for id in provisional {
            let verdict = StrayVerdict::new(image, provenance.as_ref(), id.partition);
            if let Err(error) = self.data_dir.apply_stray_verdict(id, verdict) {
                tracing::error!(%error, "failed to record that a former replica's log must be retained");
            }
            if verdict != StrayVerdict::Redundant && redundant.contains(&id) {
                let topic = self.data_dir.stray_topic(id).unwrap_or_default();
                tracing::warn!(%topic, partition = id.partition.partition.0, "{LAST_COPY_WARNING}");
            }
        }
        *self.data_dir.log_provenance() = provenance;
        self.shell.rolled.notifier().notify();
    }

    /// Fails if an open log has a leader epoch that `image` has not reached, which proves that the controllers
    /// were rolled back. Must run before the replicas get their roles: such a log cannot lead, and would be
    /// truncated as a follower.
    pub(super) fn check_logs_not_ahead(&self, image: &MetadataImage) -> Result<(), LogError> {
        for partition in self.view.partition_table().all() {
            let Some(state) = image.partition(partition.id()) else { continue };
            let Ok(log_epoch) = partition.inspect(|_, log| log.epoch_last()) else { continue };
            if is_log_ahead_of_metadata(log_epoch, state.leader_epoch) {
                let log_epoch = log_epoch.0;
                let metadata_epoch = state.leader_epoch.0;
                let path = self.data_dir.path().join(dir_name(partition.topic(), partition.id().partition));
                let source = io::Error::other(format!(
                    "its leader epoch is {log_epoch}, but the metadata have only reached {metadata_epoch}, so the \
                     controllers were rolled back. Its records are kept. Stop all nodes. Then run `highwater cluster \
                     recover-quorum --data-dir DIR` on a broker that still has its own metadata, or follow \"Start with \
                     empty metadata\" in docs/lost-metadata.md"
                ));
                return Err(LogError::Io { what: "serve", path, source });
            }
        }
        Ok(())
    }

    /// Sets the log of a former replica aside if it may be the last copy. Returns `false` if it may be deleted.
    pub(super) fn retain_last_copy(
        &self,
        image: &MetadataImage,
        provenance: Option<&LogProvenance>,
        topic: &str,
        id: TopicPartition,
    ) -> bool {
        let Some(epoch) = last_copy_epoch(image, provenance, id) else { return false };
        let may_have_records = self.data_dir.has_records(topic, id.partition).unwrap_or(true);
        if !may_have_records {
            return false;
        }
        let partition = id.partition.0;
        let is_provisional = is_last_copy_provisional(image, provenance, id);
        match self.set_log_aside(topic, id, Some(epoch), is_provisional) {
            // The review of the provisional strays logs the warning.
            Ok(_) if is_provisional => {}
            Ok(dir) => tracing::warn!(%topic, partition, dir = %dir.display(), "{LAST_COPY_WARNING}"),
            Err(error) => {
                tracing::error!(topic, partition, %error, "failed to set a former replica's log aside");
            }
        }
        true
    }

    /// Keeps the copies of truncated records in a reassigned log's directory from being deleted with the log.
    pub(super) fn retain_truncated_records(&self, topic: &str, id: TopicPartition) {
        if let Err(error) = self.data_dir.detach_tail_copies(topic, id) {
            tracing::warn!(%error, "any copies of truncated records are deleted with this reassigned replica");
        }
    }

    /// Stops a replica if it is open, and retains its log for the operator. With a `reuse_epoch`, the log returns if
    /// the partition is assigned to this broker again while it has no leader.
    fn set_log_aside(
        &self,
        topic: &str,
        id: TopicPartition,
        reuse_epoch: Option<LeaderEpoch>,
        is_provisional: bool,
    ) -> Result<PathBuf, LogError> {
        let entry = self.view.partition_table().remove(id);
        self.checkpoints.remove(id);
        self.membership.replica_removed(id);
        let dir = match entry {
            Some(PartitionEntry::Online(partition) | PartitionEntry::Corrupt(_, Some(partition))) => {
                partition.remove();
                let moved = partition.with_log(|log| {
                    self.data_dir.set_stray_aside(topic, id, reuse_epoch, is_provisional, Some(log))
                });
                moved.unwrap_or_else(|broken| Err(LogError::Poisoned { cause: broken.to_string() }))?
            }
            _ => self.data_dir.set_stray_aside(topic, id, reuse_epoch, is_provisional, None)?,
        };
        Ok(dir)
    }

    /// Sets aside a log whose removal the metadata do not explain. If its partition exists, the metadata may have
    /// lost a move to this broker, so the log can return for an election.
    fn set_unexplained_log_aside(
        &self,
        image: &MetadataImage,
        topic: &str,
        id: TopicPartition,
    ) -> Result<(), LogError> {
        let reuse_epoch = image.partition(id).map(|state| state.leader_epoch);
        let dir = self.set_log_aside(topic, id, reuse_epoch, false)?;
        tracing::warn!(
            %topic,
            partition = id.partition.0,
            "the metadata do not know this replica, so its log is set aside: its records are kept, and `highwater log \
             dump {}` reads them. `highwater cluster strays` adopts or deletes it",
            dir.display()
        );
        Ok(())
    }

    /// Moves a stray log back if an operator has adopted it as the replica `id`.
    pub(super) fn restore_adopted_log(&self, topic: &Topic, id: TopicPartition) -> Result<(), LogError> {
        let Some(state) = topic.partitions.get(&id.partition) else { return Ok(()) };
        if self.data_dir.restore_adopted_stray(&topic.name, id, state)? {
            tracing::info!(topic = %topic.name, partition = id.partition.0, "adopted a log that was set aside");
        }
        Ok(())
    }
}
