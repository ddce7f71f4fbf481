//! Logs that failed for lack of room are opened again without a restart.
//!
//! Nothing is wrong with such a log but its last write. It is recovered as after the death of a process, and keeps its
//! records. That happens only after the controller has committed the failure: by then the partition has a new leader epoch,
//! in which nobody knows of the old log's progress.

use super::LocalReplicas;
use crate::registration::is_alone;
use highwater_core::ids::TopicPartition;
use highwater_core::metadata::MetadataImage;
use highwater_core::metadata::peer::ReplicaHealth;
use highwater_core::sorted::{SortedMap, SortedSet};

/// The most logs in one report; the others come with the next.
const REPORTED_MAX: usize = 1000;

/// The logs that were opened again.
#[derive(Debug, Default)]
pub(super) struct Reopened {
    /// The last complete replicas, which the controller elects only when it hears that they have kept their records.
    unreported: SortedMap<TopicPartition, ReplicaHealth>,
    /// Those that were tried since the disk became full. Each gets one try, so that it does not fail again and again.
    tried: SortedSet<TopicPartition>,
}

impl LocalReplicas {
    /// Opens the logs that wait for room, if there is some. The only copy of a partition does not wait: it is to stay
    /// readable. Runs on the worker that applies metadata.
    pub(crate) fn reopen_starved(&self) {
        let (image, here) = (self.view.image(), self.view.id());
        let has_room = self.data_dir.spare_room().has_room();
        if has_room {
            self.reopened.lock().tried.clear();
        }
        for id in self.view.partition_table().starved() {
            let Some(state) = image.partition(id) else { continue };
            let is_last = state.isr.contains(&here) || state.elr.contains(&here);
            let is_noted = image.is_failed(id, here) && (!is_last || image.takes_disk_health());
            // The only broker reports nothing, and has no followers.
            if !is_noted && !is_alone(&image, here) {
                continue;
            }
            if has_room || (is_last && self.reopened.lock().tried.insert(id)) {
                self.reopen(&image, id, is_last);
            }
        }
    }

    fn reopen(&self, image: &MetadataImage, id: TopicPartition, is_last: bool) {
        let Some(topic) = image.topic_by_id(id.topic_id) else { return };
        if let Some(failed) = self.view.partition_table().get(id) {
            failed.remove();
            if failed.with_log(|log| self.data_dir.abandon_log(log)).is_err() {
                return;
            }
        }
        if !self.open_again(image, topic, id) {
            return;
        }
        tracing::info!(topic = %topic.name, partition = id.partition.0, "a log that had no room is open again");
        if is_last && let Some(report) = image.reopening(id, self.view.id()) {
            self.reopened.lock().unreported.insert(id, report);
        }
    }

    /// The logs that are open again and that the metadata still count as failed.
    pub(crate) fn unreported(&self, image: &MetadataImage) -> Vec<ReplicaHealth> {
        let mut reopened = self.reopened.lock();
        reopened.unreported.retain(|id, report| image.reopening(*id, self.view.id()) == Some(*report));
        reopened.unreported.values().copied().take(REPORTED_MAX).collect()
    }
}
