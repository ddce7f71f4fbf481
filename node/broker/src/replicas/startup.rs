//! Opens the local logs of a starting broker.
//!
//! A member of a cluster opens all logs before the controller unfences it, because elections rely on its reports of
//! log ends and failed logs. Other replicas lead in the meantime. A single node has no such replicas, so it can
//! [serve each partition as soon as its log is open](crate::opening_logs).

use super::LocalReplicas;
use super::updater::{LogOpenStats, ReplicaUpdater};
use crate::registration::is_only_broker;
use crate::storage::log::{LogDirEntry, LogError, dir_name};
use highwater_core::config::TopicConfig;
use highwater_core::ids::TopicPartition;
use highwater_core::metadata::{METADATA_TOPIC, MetadataImage, PartitionState, ReplicaHost, Topic};
use highwater_core::time::Instant;
use std::cell::LazyCell;
use std::sync::Arc;

/// When the only broker of a cluster opens the logs of its user topics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogOpening {
    /// Before the node's start returns.
    Immediate,
    /// In [`Node::finish_start`](crate::node::Node::finish_start), so that the caller can accept clients first.
    /// Needs a runtime with several threads.
    Deferred,
}

/// The work of opening logs that a start has done so far.
#[derive(Debug)]
pub(super) struct StartProgress {
    started_at: Instant,
    stats: LogOpenStats,
}

/// A replica that the metadata assign to this broker, and whose log is not open.
struct UnopenedReplica<'a> {
    topic: &'a Topic,
    id: TopicPartition,
    state: &'a PartitionState,
    config: Arc<TopicConfig>,
}

impl LocalReplicas {
    /// Opens the local logs at startup if the metadata already contains this process's registration. Otherwise
    /// [`LocalReplicas::apply_metadata`] opens them once the metadata has caught up. A node without the broker
    /// role opens no logs.
    pub(crate) fn start(&self, opening: LogOpening) -> Result<(), LogError> {
        let image = self.view.image();
        if !self.membership.is_broker() {
            return self.start_without_broker_role();
        }
        if !self.membership.is_registered_in(&image) {
            return Ok(());
        }
        // After an interruption of the metadata's history, any log may prove that no replica must lead.
        let can_defer = is_only_broker(&image, self.view.id()) && !self.data_dir.is_history_interrupted();
        if opening == LogOpening::Deferred && can_defer {
            self.open_internal_topics(&image)
        } else {
            self.open_all()
        }
    }

    /// Starts a node without the broker role, which opens no logs. Logs from its time as a broker are not
    /// deleted as strays. After an unclean shutdown they are not marked as recovered either, so that recovery
    /// runs when the node is a broker again.
    fn start_without_broker_role(&self) -> Result<(), LogError> {
        let is_log = |log_dir: &LogDirEntry| log_dir.topic != METADATA_TOPIC;
        if self.data_dir.last_run().was_clean || !self.data_dir.logs()?.iter().any(is_log) {
            self.mark_open();
        }
        Ok(())
    }

    /// Removes stray logs, then opens every replica that the current image assigns to this broker and gives it
    /// its role.
    pub(super) fn open_all(&self) -> Result<(), LogError> {
        let image = self.view.image();
        let started_at = self.shell.clock.mono();
        let is_history_interrupted = self.data_dir.is_history_interrupted();
        let stats = self.open_in_parallel(&self.prepare_to_open(&image)?, |_| {});
        if is_history_interrupted {
            self.check_logs_not_ahead(&image)?;
            // The mark outlives a failed or interrupted check, so that the next start repeats it.
            self.data_dir.clear_history_interruption();
        }
        self.finish_opening(&image, StartProgress { started_at, stats });
        Ok(())
    }

    /// Opens the logs of the coordinators, and leaves the others to [`LocalReplicas::open_deferred`].
    fn open_internal_topics(&self, image: &MetadataImage) -> Result<(), LogError> {
        let started_at = self.shell.clock.mono();
        let table = self.view.partition_table();
        let mut replicas = self.prepare_to_open(image)?;
        image.topics().for_each(|topic| table.insert_name(&topic.name, topic.id));
        table.opening().start(replicas.iter().map(|replica| replica.id));
        replicas.retain(|replica| replica.topic.is_internal());
        let stats = self.open_and_serve(image, &replicas);
        *self.deferred_start.lock() = Some(StartProgress { started_at, stats });
        Ok(())
    }

    /// Opens the logs that [`LocalReplicas::start`] has deferred, or waits for the thread that is opening them.
    pub(crate) fn open_deferred(&self) {
        let opening = self.view.partition_table().opening();
        let Some(mut progress) = self.deferred_start.lock().take() else { return opening.wait_for_all() };
        let image = self.view.image();
        progress.stats = progress.stats.merge(self.open_and_serve(&image, &self.unopened_replicas(&image)));
        self.finish_opening(&image, progress);
        opening.finish();
    }

    /// Removes stray logs, and returns the replicas to open.
    fn prepare_to_open<'a>(&self, image: &'a MetadataImage) -> Result<Vec<UnopenedReplica<'a>>, LogError> {
        self.remove_unassigned_logs(image)?;
        let replicas = self.unopened_replicas(image);
        let was_journal_discarded = self.data_dir.journal().was_discarded();
        let is_exposed = |replica: &&UnopenedReplica<'_>| {
            let was_durable =
                replica.config.acks_durable && !self.offset_rewinder.was_non_durable(replica.topic.id);
            // Such a log resumes at its recovery point, which lags behind its syncs.
            let is_missing = || {
                self.data_dir
                    .is_flushed_log_missing(replica.id, &dir_name(&replica.topic.name, replica.id.partition))
            };
            !replica.topic.is_internal() && (was_journal_discarded || !was_durable || is_missing())
        };
        let exposed = replicas.iter().filter(is_exposed).map(|replica| replica.id);
        self.offset_rewinder.start(image, self.data_dir.last_run(), exposed);
        Ok(replicas)
    }

    fn unopened_replicas<'a>(&self, image: &'a MetadataImage) -> Vec<UnopenedReplica<'a>> {
        let mut replicas = Vec::new();
        for topic in image.topics() {
            let config = LazyCell::new(|| self.view.topic_config(image, topic.id));
            for (partition, state) in topic.partitions.iter() {
                let id = TopicPartition { topic_id: topic.id, partition: *partition };
                if state.replicas.contains(&self.view.id()) && self.view.partition_table().entry(id).is_none()
                {
                    replicas.push(UnopenedReplica { topic, id, state, config: Arc::clone(&config) });
                }
            }
        }
        replicas
    }

    fn open_and_serve(&self, image: &MetadataImage, replicas: &[UnopenedReplica<'_>]) -> LogOpenStats {
        let empty_image = MetadataImage::default();
        self.open_in_parallel(replicas, |replica| {
            ReplicaUpdater::new(self, &empty_image, image).apply_role(replica.id, replica.state);
            self.view.partition_table().opening().release(replica.id);
        })
    }

    /// Opens several logs at once, because each needs a few dependent reads, and a device serves many reads in the
    /// time of one.
    fn open_in_parallel(
        &self,
        replicas: &[UnopenedReplica<'_>],
        on_opened: impl Fn(&UnopenedReplica<'_>) + Sync,
    ) -> LogOpenStats {
        let stats = self.shell.workers.map(replicas, |replica| {
            let stats = self.open_replica(replica.topic, replica.id, &replica.config);
            on_opened(replica);
            stats
        });
        stats.into_iter().fold(LogOpenStats::default(), LogOpenStats::merge)
    }

    /// Logs the work of the start, and gives a role to each replica that has none yet.
    fn finish_opening(&self, image: &MetadataImage, progress: StartProgress) {
        let (partitions, offline) = self.view.partition_table().counts();
        let LogOpenStats { bytes_read, bytes_replayed, bytes_truncated, indexes_rebuilt } = progress.stats;
        let took_ms =
            u64::try_from(self.shell.clock.mono().since(progress.started_at).as_millis()).unwrap_or(u64::MAX);
        let shutdown_kind = if self.data_dir.last_run().was_clean { "a clean" } else { "an unclean" };
        if partitions + offline > 0 {
            tracing::info!(
                partitions,
                offline,
                bytes_read,
                bytes_replayed,
                bytes_cut = bytes_truncated,
                indexes_rebuilt,
                took_ms,
                "logs are open after {shutdown_kind} stop"
            );
        }
        let empty_image = MetadataImage::default();
        let mut updater = ReplicaUpdater::new(self, &empty_image, image);
        image.topics().for_each(|topic| topic.reconcile_replicas(self.view.id(), &mut updater));
        updater.log_summary();
        self.mark_open();
    }
}
