//! Reopens logs that failed because the disk was full, without a restart.
//!
//! Only the last write of such a log is damaged. The log is recovered as after a process crash, and retains its
//! records. It is reopened only after the controller has committed the failure: by then the partition has a new
//! leader epoch, in which no broker remembers the old log's progress.

use super::LocalReplicas;
use crate::registration::is_only_broker;
use highwater_core::ids::TopicPartition;
use highwater_core::metadata::MetadataImage;
use highwater_core::metadata::peer::ReplicaHealth;
use highwater_core::sorted::{SortedMap, SortedSet};

/// The maximum number of reopened logs in one report to the controller. The rest follow in later reports.
const REPORTED_LOGS_MAX: usize = 1000;

/// The broker's state for reopening logs that failed on a full disk: which reopened logs it must still report
/// to the controller, and which logs it has already tried to reopen without free space.
#[derive(Debug, Default)]
pub(super) struct ReopenedLogs {
    /// The health reports to send to the controller for reopened logs whose replica was still in the ISR or
    /// ELR. The controller elects such a replica only after it learns that the replica still has its records.
    unreported: SortedMap<TopicPartition, ReplicaHealth>,
    /// The logs that the broker has tried to reopen while the disk is still full. Each gets one attempt, so
    /// that it does not fail repeatedly.
    attempted: SortedSet<TopicPartition>,
}

impl LocalReplicas {
    /// Reopens the logs that failed on a full disk, if there is free space again. A replica that is still in
    /// the ISR or ELR gets one attempt even without free space, so that its partition stays readable. Unless
    /// this is the only broker, a log is reopened only after the controller has committed its failure. Runs on
    /// the worker that applies metadata.
    pub(crate) fn reopen_disk_full_logs(&self) {
        let (image, local_id) = (self.view.image(), self.view.id());
        let has_free_space = self.data_dir.spare_space().has_free_space();
        if has_free_space {
            self.reopened.lock().attempted.clear();
        }
        for id in self.view.partition_table().disk_full_partitions() {
            let Some(state) = image.partition(id) else { continue };
            let is_last_replica = state.isr.contains(&local_id) || state.elr.contains(&local_id);
            let is_failure_committed =
                image.is_replica_failed(id, local_id) && (!is_last_replica || image.supports_disk_health());
            // The only broker of a cluster reports no failures and has no followers, so it need not wait for
            // the controller.
            if !is_failure_committed && !is_only_broker(&image, local_id) {
                continue;
            }
            if has_free_space || (is_last_replica && self.reopened.lock().attempted.insert(id)) {
                self.reopen(&image, id, is_last_replica);
            }
        }
    }

    fn reopen(&self, image: &MetadataImage, id: TopicPartition, is_last_replica: bool) {
        let Some(topic) = image.topic_by_id(id.topic_id) else { return };
        if let Some(failed) = self.view.partition_table().get(id) {
            failed.remove();
            if failed.with_log(|log| self.data_dir.abandon_log(log)).is_err() {
                return;
            }
        }
        if !self.reopen_replica(image, topic, id) {
            return;
        }
        tracing::info!(topic = %topic.name, partition = id.partition.0, "reopened a log that failed on a full disk");
        if is_last_replica && let Some(report) = image.reopened_report(id, self.view.id()) {
            self.reopened.lock().unreported.insert(id, report);
        }
    }

    /// Returns the health reports to send to the controller for logs that were reopened after a full disk, at
    /// most `REPORTED_LOGS_MAX`. A log has a report if its replica was in the ISR or ELR when it was reopened,
    /// and `image` still lists it as failed.
    pub(crate) fn pending_health_reports(&self, image: &MetadataImage) -> Vec<ReplicaHealth> {
        let mut reopened = self.reopened.lock();
        reopened.unreported.retain(|id, report| image.reopened_report(*id, self.view.id()) == Some(*report));
        reopened.unreported.values().copied().take(REPORTED_LOGS_MAX).collect()
    }
}
