//! The broker's local replicas, which are opened, configured and deleted as metadata records are committed.

mod following;
mod mending;
mod orphans;
mod reopening;

use crate::partition::{OpenError, Opened, Opening, Shell};
use crate::partition_table::Entry;
use crate::registration::Membership;
use crate::replication::Replication;
use crate::requests::listing::Listing;
use crate::storage::log::{DataDir, FoundLog, LogError};
use crate::upkeep::checkpoints::Checkpoints;
use crate::view::View;
use following::{Following, OpenedSum};
use highwater_core::config::TopicConfig;
use highwater_core::coordinator::group::{DeletedTopic, GroupCoordinator, GroupRequest};
use highwater_core::coordinator::internal_topics::{OFFSETS_TOPIC, SHARE_STATE_TOPIC};
use highwater_core::coordinator::share_state::{ShareStateCoordinator, ShareStateRequest};
use highwater_core::coordinator::{Coordinators, coordinators_of};
use highwater_core::ids::{TopicId, TopicPartition};
use highwater_core::metadata::{Changes, METADATA_TOPIC, MetadataImage, PartitionState, Replicas, Topic};
use highwater_core::sync::Mutex;
use highwater_protocol::Uuid;
use reopening::Reopened;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Manages the replicas that this broker hosts. See the [module](self).
#[derive(Debug)]
pub(crate) struct LocalReplicas {
    shell: Arc<Shell>,
    view: Arc<View>,
    data_dir: Arc<DataDir>,
    checkpoints: Checkpoints,
    membership: Arc<Membership>,
    replication: Arc<Replication>,
    /// Whether the logs that the metadata assigns to this broker have been opened and recovered.
    are_open: AtomicBool,
    reopened: Mutex<Reopened>,
}

impl LocalReplicas {
    /// Creates the set without opening any log; see [`LocalReplicas::start`].
    pub(crate) fn new(
        shell: Arc<Shell>,
        view: Arc<View>,
        data_dir: Arc<DataDir>,
        checkpoints: Checkpoints,
        membership: Arc<Membership>,
        replication: Arc<Replication>,
    ) -> Self {
        let are_open = AtomicBool::new(false);
        Self {
            shell,
            view,
            data_dir,
            checkpoints,
            membership,
            replication,
            are_open,
            reopened: Mutex::default(),
        }
    }

    /// Opens the local logs if the metadata already contains this process's registration. Otherwise
    /// [`LocalReplicas::apply_metadata`] opens them once the metadata has caught up.
    pub(crate) fn start(&self) -> Result<(), LogError> {
        match self.membership.is_member() {
            true if self.membership.is_known(&self.view.image()) => self.open_all(),
            true => Ok(()),
            false => self.leave_alone(),
        }
    }

    /// Starts a node without the broker role, which opens no logs. Logs from its time as a broker are not
    /// deleted as strays. After an unclean shutdown they are not marked as recovered either, so that recovery
    /// runs when the node is a broker again.
    fn leave_alone(&self) -> Result<(), LogError> {
        let is_log = |found: &FoundLog| found.topic != METADATA_TOPIC;
        if self.data_dir.last_run().was_clean || !self.data_dir.logs()?.iter().any(is_log) {
            self.are_open_now();
        }
        Ok(())
    }

    /// Whether the logs are open. A broker opens them only after the metadata contains this process's
    /// registration.
    pub(crate) fn are_open(&self) -> bool {
        self.are_open.load(Ordering::Acquire)
    }

    /// Records that every local log has been recovered.
    fn are_open_now(&self) {
        self.data_dir.recovery_points().logs_are_recovered();
        self.are_open.store(true, Ordering::Release);
    }

    /// Applies committed metadata `changes`, which lead from the image `previous` to `image`, to the local
    /// replicas.
    pub(crate) fn follow(
        &self,
        before: &MetadataImage,
        image: &MetadataImage,
        changes: &Changes,
    ) -> Result<(), LogError> {
        if !self.membership.is_member() {
            // A node without the broker role hosts no partitions.
        } else if self.are_open() {
            let mut following = Following::new(self, before, image);
            changes.follow(image, self.view.id(), &mut following);
            following.tell();
        } else if self.membership.is_known(image) {
            self.open_all()?;
        }
        if changes.is_activity {
            self.tell_inactive(image);
        }
        self.mend(image);
        Ok(())
    }

    /// Deletes stray logs, then opens every replica that the current image assigns to this broker and gives it
    /// its role.
    fn open_all(&self) -> Result<(), LogError> {
        let image = self.view.image();
        let begun = self.shell.clock.mono();
        self.sweep(&image)?;
        let nothing = MetadataImage::default();
        let mut following = Following::new(self, &nothing, &image);
        for topic in image.topics() {
            for (partition, state) in topic.partitions.iter() {
                if state.replicas.contains(&self.view.id()) {
                    following.open(topic, TopicPartition { topic_id: topic.id, partition: *partition });
                }
            }
        }
        let (partitions, offline) = self.view.partition_table().counts();
        let OpenedSum { bytes_read, bytes_replayed, bytes_cut, indexes_rebuilt } = following.opened;
        let took_ms = u64::try_from(self.shell.clock.mono().since(begun).as_millis()).unwrap_or(u64::MAX);
        let stop = if self.data_dir.last_run().was_clean { "a clean" } else { "an unclean" };
        if partitions + offline > 0 {
            tracing::info!(
                partitions,
                offline,
                bytes_read,
                bytes_replayed,
                bytes_cut,
                indexes_rebuilt,
                took_ms,
                "logs are open after {stop} stop"
            );
        }
        image.topics().for_each(|topic| topic.follow(self.view.id(), &mut following));
        following.tell();
        self.are_open_now();
        Ok(())
    }

    /// Deletes the log directories whose topic was deleted or whose replica was reassigned to other brokers. A
    /// failed deletion is logged and does not prevent startup.
    fn sweep(&self, image: &MetadataImage) -> Result<(), LogError> {
        let (mut elsewhere, mut gone) = (Listing::default(), Listing::default());
        for found in self.data_dir.logs()? {
            if found.topic == METADATA_TOPIC {
                continue;
            }
            if self.mends_identity(image, &found) {
                continue;
            }
            let Some(topic_id) = found.topic_id else { continue };
            let partition = image.partition(TopicPartition { topic_id, partition: found.partition });
            match partition {
                Some(state) if state.replicas.contains(&self.view.id()) => continue,
                Some(_) => elsewhere.add(&found.topic, found.partition),
                None => gone.add(&found.topic, found.partition),
            }
            if let Err(error) = self.data_dir.delete_stray(&found) {
                tracing::error!(topic = %found.topic, partition = found.partition.0, %error, "a stray log stays");
            }
        }
        for (strays, why) in [(elsewhere, "replicas were moved elsewhere"), (gone, "topics were deleted")] {
            if !strays.is_empty() {
                tracing::warn!("removing stray logs of {strays}: their {why} while this node was offline");
            }
        }
        Ok(())
    }

    /// Repairs the stored topic id of a log directory if it is damaged and the image assigns that partition to
    /// this broker. Returns `true` if the directory must be kept, although its topic id did not match the
    /// image.
    fn mends_identity(&self, image: &MetadataImage, found: &FoundLog) -> bool {
        let Some(topic) = image.topic(&found.topic) else { return false };
        let id = TopicPartition { topic_id: topic.id, partition: found.partition };
        let is_here = image.partition(id).is_some_and(|state| state.replicas.contains(&self.view.id()));
        if !is_here || found.topic_id == Some(topic.id) {
            return false;
        }
        self.data_dir.mend_identity(&topic.name, id).unwrap_or_else(|error| {
            // Keep the directory if the check fails. Opening the log will then fail and report the reason.
            tracing::error!(topic = %topic.name, partition = id.partition.0, %error, "a log's topic id cannot be checked");
            true
        })
    }

    /// Opens or creates a replica's log and adds it to the partition table. If that fails, the replica is added
    /// as offline or corrupt, and the failure is reported to the controller.
    fn open_replica(
        &self,
        topic: &Topic,
        id: TopicPartition,
        config: &Arc<TopicConfig>,
        sum: &mut OpenedSum,
    ) {
        let broker_config = self.view.broker_config();
        let coordinators = || {
            if !topic.is_internal() {
                return Coordinators::default();
            }
            coordinators_of(&topic.name, || {
                crate::partition::settings::coordinator_config(&broker_config, config)
            })
        };
        let open = |keeps_damaged| {
            let opening = Opening {
                data_dir: &self.data_dir,
                shell: &self.shell,
                broker: self.view.id(),
                topic: topic.name.clone(),
                id,
                config: config.clone(),
                broker_config: broker_config.clone(),
                snapshot: self.checkpoints.get(id),
                pointer: self.view.image().pointer(id).copied(),
                coordinators: coordinators(),
                keeps_damaged,
            };
            opening.open()
        };
        let opened = open(false).or_else(|error| match self.has_last_copy(id) && error.is_corruption() {
            true => open(true).inspect(|opened| self.tell_lost(opened, &error)).map_err(|_| error),
            false => Err(error),
        });
        let lacks_room = opened.as_ref().is_err_and(OpenError::is_disk_full);
        let entry = match opened {
            Ok(opened) => {
                sum.add(&opened);
                Entry::Online(opened.partition)
            }
            Err(error) => {
                tracing::error!(
                    topic = %topic.name,
                    partition = id.partition.0,
                    %error,
                    "the partition stays offline"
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
                let why = error.to_string().into();
                if error.is_corruption() {
                    self.shell.integrity.damages.fetch_add(1, Ordering::Relaxed);
                    Entry::Corrupt(why, None)
                } else {
                    Entry::Offline(why)
                }
            }
        };
        let is_online = matches!(entry, Entry::Online(_));
        self.view.partition_table().insert(&topic.name, id, entry);
        if lacks_room {
            self.view.partition_table().starve(id);
        }
        if !is_online {
            self.membership.log_failed(id);
        }
    }

    /// Logs and counts the data that was lost when the last copy of a partition was opened despite corruption.
    fn tell_lost(&self, opened: &Opened, error: &OpenError) {
        opened.report.lost.iter().for_each(|damage| opened.partition.tell_damage(damage, false));
        if opened.report.lost.is_empty() {
            // The log's tail is missing, so there is no damaged range that would have been counted above.
            self.shell.integrity.damages.fetch_add(1, Ordering::Relaxed);
        }
        let (topic, partition) = (opened.partition.topic(), opened.partition.id().partition.0);
        tracing::warn!(%topic, partition, %error, "a corrupt log is served without its lost records: there is no other copy");
    }

    /// Whether no other broker is in the partition's ISR or ELR. In that case this broker serves the intact
    /// part of a corrupt log.
    fn has_last_copy(&self, id: TopicPartition) -> bool {
        let (image, here) = (self.view.image(), self.view.id());
        let complete =
            |state: &PartitionState| state.isr.iter().chain(&state.elr).all(|broker| *broker == here);
        image.partition(id).is_some_and(complete)
    }

    /// Passes the inactive replicas to each partition that this broker leads, after brokers were fenced, were
    /// unfenced or started to shut down. Leaders propose only active brokers for the ISR.
    fn tell_inactive(&self, image: &MetadataImage) {
        for partition in self.view.partition_table().all() {
            if let Some(state) = image.partition(partition.id())
                && state.leader == Some(self.view.id())
                && state.replicas.len() > 1
            {
                // Ignore the error: a cell that has panicked no longer acts as leader.
                let _ = partition.inactive(image.inactive_replicas(partition.id(), state));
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
        for partition in self.view.partition_table().of_topic(id) {
            let _ = partition.configure(config.clone(), &broker_config);
        }
    }

    fn remove_topics(&self, before: &MetadataImage, removed: &[TopicId]) {
        let (mut deleted, mut gone) = (Vec::new(), Listing::default());
        for id in removed {
            let Some(topic) = before.topic_by_id(*id) else { continue };
            for (id, entry) in self.view.partition_table().remove_topic(&topic.name, *id) {
                gone.add(&topic.name, id.partition);
                self.remove_replica(&topic.name, id, entry);
            }
            deleted.push(DeletedTopic { name: topic.name.to_string(), topic_id: Uuid(id.0) });
        }
        if !deleted.is_empty() {
            self.forget_offsets(&deleted);
            self.shell.rolled.bell().ring();
        }
        self.tell_removed(&gone, "their topics were deleted");
    }

    fn tell_removed(&self, partitions: &Listing, why: &str) {
        if !partitions.is_empty() {
            let delay_ms = self.view.broker_config().log_delete_delay_ms;
            tracing::info!("the logs of {partitions} will be deleted in {delay_ms} ms: {why}");
        }
    }

    /// Stops a replica and schedules the deletion of its log directory.
    fn remove_replica(&self, topic: &str, id: TopicPartition, entry: Entry) {
        if let Entry::Online(partition) | Entry::Corrupt(_, Some(partition)) = entry {
            partition.remove();
            match partition.with_log(|log| self.data_dir.delete_log(log)) {
                Ok(Ok(())) => {}
                Ok(Err(error)) => tracing::error!(topic, %error, "failed to delete the log directory"),
                Err(broken) => tracing::error!(topic, error = %broken, "failed to delete the log directory"),
            }
        }
        self.checkpoints.forget(id);
        self.membership.replica_removed(id);
    }

    /// Notifies the local group and share coordinators of deleted topics, so that their committed offsets never
    /// apply to a new topic with the same name (OF-06).
    fn forget_offsets(&self, deleted: &[DeletedTopic]) {
        let image = self.view.image();
        let partitions =
            |topic| image.topic(topic).map(|topic| self.view.partition_table().of_topic(topic.id));
        for partition in partitions(OFFSETS_TOPIC).into_iter().flatten() {
            partition.coordinate::<GroupCoordinator>(GroupRequest::TopicsDeleted(deleted.to_vec()), |_| {});
        }
        let ids: Vec<TopicId> = deleted.iter().map(|topic| TopicId(topic.topic_id.0)).collect();
        for partition in partitions(SHARE_STATE_TOPIC).into_iter().flatten() {
            let request = ShareStateRequest::TopicsDeleted(ids.clone());
            partition.coordinate::<ShareStateCoordinator>(request, |_| {});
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
        self.data_dir.sync_names()?;
        first_error.into_inner().map_or(Ok(()), Err)
    }
}
