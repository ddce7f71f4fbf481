//! The broker's local replicas, which are opened, configured and deleted as metadata records are committed.

mod offset_rewind;
mod orphans;
mod reopening;
mod repair;
mod startup;
mod updater;

pub use startup::LogOpening;

use crate::partition::checkpoints::Checkpoints;
use crate::partition::{OpenedPartition, PartitionOpenError, PartitionOpener, PartitionShell};
use crate::partition_table::PartitionEntry;
use crate::registration::BrokerMembership;
use crate::replication::Replication;
use crate::requests::listing::PartitionSummary;
use crate::storage::log::{DataDir, LogDirEntry, LogError};
use crate::view::NodeView;
use highwater_core::config::TopicConfig;
use highwater_core::coordinator::group::{DeletedTopic, GroupCoordinator, GroupRequest};
use highwater_core::coordinator::internal_topics::{OFFSETS_TOPIC, SHARE_STATE_TOPIC};
use highwater_core::coordinator::share_state::{ShareStateCoordinator, ShareStateRequest};
use highwater_core::coordinator::{Coordinators, create_coordinators};
use highwater_core::ids::{TopicId, TopicPartition};
use highwater_core::metadata::{MetadataChanges, MetadataImage, PartitionState, Record, Topic};
use highwater_protocol::Uuid;
pub(crate) use offset_rewind::OffsetRewinder;
use parking_lot::Mutex;
use reopening::ReopenedLogs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use updater::{LogOpenStats, ReplicaUpdater};

/// The partition replicas that this broker hosts. Opens, configures, repairs and deletes them as metadata
/// records are committed.
#[derive(Debug)]
pub(crate) struct LocalReplicas {
    shell: Arc<PartitionShell>,
    view: Arc<NodeView>,
    data_dir: Arc<DataDir>,
    checkpoints: Checkpoints,
    membership: Arc<BrokerMembership>,
    replication: Arc<Replication>,
    /// Whether the logs that the metadata assigns to this broker have been opened and recovered. On a node
    /// without the broker role, it is `true` if no log needs recovery.
    is_open: AtomicBool,
    deferred_start: Mutex<Option<startup::StartProgress>>,
    reopened: Mutex<ReopenedLogs>,
    offset_rewinder: Arc<OffsetRewinder>,
}

impl LocalReplicas {
    /// Creates the broker's set of local replicas without opening any log; see [`LocalReplicas::start`].
    pub(crate) fn new(
        shell: Arc<PartitionShell>,
        view: Arc<NodeView>,
        data_dir: Arc<DataDir>,
        checkpoints: Checkpoints,
        membership: Arc<BrokerMembership>,
        replication: Arc<Replication>,
        offset_rewinder: Arc<OffsetRewinder>,
    ) -> Self {
        let is_open = AtomicBool::new(false);
        Self {
            offset_rewinder,
            shell,
            view,
            data_dir,
            checkpoints,
            membership,
            replication,
            is_open,
            deferred_start: Mutex::default(),
            reopened: Mutex::default(),
        }
    }

    pub(crate) fn offset_rewinder(&self) -> &OffsetRewinder {
        &self.offset_rewinder
    }

    /// Whether the local partition logs have been opened and recovered. A broker opens them only after the
    /// metadata contains this process's registration. A node without the broker role opens no logs, and returns
    /// `true` if none needs recovery.
    pub(crate) fn is_open(&self) -> bool {
        self.is_open.load(Ordering::Acquire)
    }

    /// Records that every local log has been recovered, so that `is_open` returns `true`.
    fn mark_open(&self) {
        self.data_dir.recovery_points().mark_logs_recovered();
        self.is_open.store(true, Ordering::Release);
    }

    /// Applies committed metadata `changes`, which lead from the image `previous` to `image`, to the local
    /// replicas.
    pub(crate) fn apply_metadata(
        &self,
        previous: &MetadataImage,
        image: &MetadataImage,
        changes: &MetadataChanges,
        records: &[Record],
    ) -> Result<(), LogError> {
        if self.view.partition_table().opening().is_active() {
            assert!(!changes.can_affect_replicas(), "changes to replicas wait until the logs are open");
            return Ok(());
        }
        if !self.membership.is_broker() {
            // A node without the broker role hosts no partitions.
        } else if self.is_open() {
            let mut provenance = self.data_dir.log_provenance().take();
            if let Some(provenance) = &mut provenance {
                provenance.observe(records);
            }
            self.review_provisional_strays(image, provenance);
            if self.data_dir.is_history_interrupted() {
                self.set_unassigned_logs_aside(image)?;
            }
            let mut updater = ReplicaUpdater::new(self, previous, image);
            changes.apply(image, self.view.id(), &mut updater);
            updater.log_summary();
        } else {
            if let Some(provenance) = self.data_dir.log_provenance().as_mut() {
                provenance.observe(records);
            }
            if self.membership.is_registered_in(image) {
                self.open_all()?;
            }
        }
        if changes.has_availability_change {
            self.update_inactive_replicas(image);
        }
        self.repair_corrupt_replicas(image);
        Ok(())
    }

    /// Repairs the stored topic id of a log directory if it is damaged and `image` assigns that partition to
    /// this broker. Returns `true` if the id was repaired or could not be checked, so that the directory must
    /// not be deleted as a stray.
    fn try_repair_topic_id(&self, image: &MetadataImage, log_dir: &LogDirEntry) -> bool {
        let Some(topic) = image.topic(&log_dir.topic) else { return false };
        let id = TopicPartition { topic_id: topic.id, partition: log_dir.partition };
        let is_assigned = image.partition(id).is_some_and(|state| state.replicas.contains(&self.view.id()));
        if !is_assigned || log_dir.topic_id == Some(topic.id) {
            return false;
        }
        self.data_dir.repair_identity(&topic.name, id).unwrap_or_else(|error| {
            // Keep the directory if the check fails. Opening the log will then fail and report the reason.
            tracing::error!(topic = %topic.name, partition = id.partition.0, %error, "a log's topic id cannot be checked");
            true
        })
    }

    /// Opens or creates a replica's log and adds it to the partition table. A corrupt log is opened without its
    /// damaged records if no other broker has a complete copy. If opening fails, the replica is added as
    /// offline or corrupt, and the failure is reported to the controller.
    fn open_replica(&self, topic: &Topic, id: TopicPartition, config: &Arc<TopicConfig>) -> LogOpenStats {
        let broker_config = self.view.broker_config();
        let coordinators = || {
            if !topic.is_internal() {
                return Coordinators::default();
            }
            create_coordinators(&topic.name, || {
                crate::partition::settings::coordinator_config(&broker_config, config)
            })
        };
        let open = |keep_damaged| {
            self.restore_adopted_log(topic, id)?;
            let opener = PartitionOpener {
                data_dir: &self.data_dir,
                shell: &self.shell,
                broker: self.view.id(),
                topic: topic.name.clone(),
                id,
                config: config.clone(),
                broker_config: broker_config.clone(),
                checkpoint: self.checkpoints.get(id),
                pointer: self.view.image().pointer(id).copied(),
                coordinators: coordinators(),
                keep_damaged,
            };
            opener.open()
        };
        let opened = open(false).or_else(|error| match self.has_last_copy(id) && error.is_corruption() {
            true => open(true).inspect(|opened| self.report_lost_records(opened, &error)).map_err(|_| error),
            false => Err(error),
        });
        let is_disk_full = opened.as_ref().is_err_and(PartitionOpenError::is_disk_full);
        let stats = opened.as_ref().map(LogOpenStats::of).unwrap_or_default();
        let entry = match opened {
            Ok(opened) => PartitionEntry::Online(opened.partition),
            Err(error) => {
                tracing::error!(
                    topic = %topic.name,
                    partition = id.partition.0,
                    %error,
                    "the partition stays offline on this node until its log is repaired or fetched from another replica"
                );
                if error.is_corruption() && self.has_last_copy(id) {
                    tracing::error!(
                        topic = %topic.name,
                        partition = id.partition.0,
                        "no other replica is complete. To give up the damaged end of this log and serve the rest, stop the node, \
                         remove the file recovery-points from its data directory, and start it. A backup in an object store \
                         then restores the records that it contains. New records reuse the other offsets"
                    );
                }
                let reason = error.to_string().into();
                if error.is_corruption() {
                    self.shell.integrity.damaged_ranges.fetch_add(1, Ordering::Relaxed);
                    PartitionEntry::Corrupt(reason, None)
                } else {
                    PartitionEntry::Offline(reason)
                }
            }
        };
        let is_online = matches!(entry, PartitionEntry::Online(_));
        self.view.partition_table().insert(&topic.name, id, entry);
        if is_disk_full {
            self.view.partition_table().mark_disk_full(id);
        }
        if !is_online {
            self.membership.log_failed(id);
        }
        stats
    }

    /// Logs and counts the data that was lost when the last copy of a partition was opened despite corruption.
    fn report_lost_records(&self, opened: &OpenedPartition, error: &PartitionOpenError) {
        opened.report.lost.iter().for_each(|damage| opened.partition.report_damage(damage, false));
        if opened.report.lost.is_empty() {
            // The log's tail is missing, so there is no damaged range that would have been counted above.
            self.shell.integrity.damaged_ranges.fetch_add(1, Ordering::Relaxed);
        }
        let (topic, partition) = (opened.partition.topic(), opened.partition.id().partition.0);
        tracing::warn!(%topic, partition, %error, "serving the intact records of a corrupt log, because no other replica has a copy");
    }

    /// Whether no other broker is in the partition's ISR or ELR. In that case this broker serves the intact
    /// part of a corrupt log. A missing log is no copy, provided that the controller can record its loss.
    fn has_last_copy(&self, id: TopicPartition) -> bool {
        let (image, local_id) = (self.view.image(), self.view.id());
        let has_no_other_complete_replica =
            |state: &PartitionState| state.isr.iter().chain(&state.elr).all(|broker| *broker == local_id);
        let is_missing = image.supports_redundancy() && self.data_dir.is_log_missing(id);
        !is_missing && image.partition(id).is_some_and(has_no_other_complete_replica)
    }

    /// Passes the inactive replicas to each partition that this broker leads, after brokers were fenced, were
    /// unfenced or started to shut down. Leaders propose only active brokers for the ISR.
    fn update_inactive_replicas(&self, image: &MetadataImage) {
        for partition in self.view.partition_table().all() {
            if let Some(state) = image.partition(partition.id())
                && state.leader == Some(self.view.id())
                && state.replicas.len() > 1
            {
                // Ignore the error: a partition that has panicked no longer acts as leader.
                let _ = partition.set_inactive_brokers(image.inactive_replicas(partition.id(), state));
            }
        }
    }

    /// Applies a topic's changed configuration to its local replicas.
    pub(crate) fn configure_topic(&self, image: &MetadataImage, id: TopicId) {
        if image.topic_by_id(id).is_none() {
            return;
        }
        let config = self.view.topic_config(image, id);
        let broker_config = self.view.broker_config();
        for partition in self.view.partition_table().topic_partitions(id) {
            let _ = partition.configure(config.clone(), &broker_config);
        }
    }

    fn remove_topics(&self, previous: &MetadataImage, removed: &[TopicId]) {
        let (mut deleted, mut removed_partitions) = (Vec::new(), PartitionSummary::default());
        for id in removed {
            let Some(topic) = previous.topic_by_id(*id) else { continue };
            for (id, entry) in self.view.partition_table().remove_topic(&topic.name, *id) {
                removed_partitions.add(&topic.name, id.partition);
                self.remove_replica(&topic.name, id, entry);
            }
            deleted.push(DeletedTopic { name: topic.name.to_string(), topic_id: Uuid(id.0) });
        }
        if !deleted.is_empty() {
            self.delete_group_offsets(&deleted);
            self.shell.rolled.notifier().notify();
        }
        self.log_scheduled_deletion(&removed_partitions, "their topics were deleted");
    }

    fn log_scheduled_deletion(&self, partitions: &PartitionSummary, reason: &str) {
        if !partitions.is_empty() {
            let delay_ms = self.view.broker_config().log_delete_delay_ms;
            tracing::info!("the logs of {partitions} will be deleted in {delay_ms} ms: {reason}");
        }
    }

    /// Stops a replica and schedules the deletion of its log directory, also if the log failed to open: a new
    /// topic of the same name needs that directory. Also forgets the replica's checkpoint and health status.
    fn remove_replica(&self, topic: &str, id: TopicPartition, entry: PartitionEntry) {
        if let PartitionEntry::Online(partition) | PartitionEntry::Corrupt(_, Some(partition)) = entry {
            partition.remove();
            match partition.with_log(|log| self.data_dir.delete_log(log)) {
                Ok(Ok(())) => {}
                Ok(Err(error)) => tracing::error!(topic, %error, "failed to delete the log directory"),
                Err(broken) => tracing::error!(topic, error = %broken, "failed to delete the log directory"),
            }
        } else if let Err(error) = self.data_dir.delete_unopened_log(topic, id) {
            tracing::error!(topic, %error, "failed to delete the log directory");
        }
        self.checkpoints.remove(id);
        self.membership.replica_removed(id);
    }

    /// Notifies the local group and share coordinators of deleted topics, so that their committed offsets never
    /// apply to a new topic with the same name (OF-06).
    fn delete_group_offsets(&self, deleted: &[DeletedTopic]) {
        let image = self.view.image();
        let partitions =
            |topic| image.topic(topic).map(|topic| self.view.partition_table().topic_partitions(topic.id));
        for partition in partitions(OFFSETS_TOPIC).into_iter().flatten() {
            partition.request_coordinator_raw::<GroupCoordinator>(
                GroupRequest::TopicsDeleted(deleted.to_vec()),
                |_| {},
            );
        }
        let ids: Vec<TopicId> = deleted.iter().map(|topic| TopicId(topic.topic_id.0)).collect();
        for partition in partitions(SHARE_STATE_TOPIC).into_iter().flatten() {
            let request = ShareStateRequest::TopicsDeleted(ids.clone());
            partition.request_coordinator_raw::<ShareStateCoordinator>(request, |_| {});
        }
    }

    /// Flushes and closes every log. After an error the data directory stays marked as not cleanly closed.
    pub(crate) fn close(&self) -> Result<(), LogError> {
        let first_error = Mutex::new(None);
        let partitions = self.view.partition_table().all();
        self.checkpoints.put(partitions.iter());
        // Each flush blocks on the device. Concurrent flushes share the device's commits.
        self.shell.workers.for_each(&partitions, |partition| {
            let closed = partition.with_log(crate::storage::log::Log::close);
            let closed =
                closed.unwrap_or_else(|broken| Err(LogError::Poisoned { cause: broken.to_string() }));
            if let Err(error) = closed {
                tracing::error!(topic = %partition.topic(), partition = partition.id().partition.0, %error, "failed to close a log cleanly");
                first_error.lock().get_or_insert(error);
            }
        });
        self.data_dir.sync_dir()?;
        first_error.into_inner().map_or(Ok(()), Err)
    }
}
