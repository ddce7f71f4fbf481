//! The queue of partitions that need a checkpoint because they rolled a segment. Partitions enqueue themselves,
//! and the maintenance worker drains the queue.

use super::Partition;
use crate::runtime::background::WorkerNotifier;
use parking_lot::Mutex;
use std::sync::Weak;

/// The queue of partitions that rolled a segment since their last checkpoint. As in Kafka, the maintenance
/// worker checkpoints them promptly, so that the next start replays only the active segment.
#[derive(Debug, Default)]
pub struct RolledPartitions {
    partitions: Mutex<Vec<Weak<Partition>>>,
    notifier: WorkerNotifier,
}

impl RolledPartitions {
    /// Creates an empty queue.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the notifier that wakes the maintenance worker.
    pub(crate) const fn notifier(&self) -> &WorkerNotifier {
        &self.notifier
    }

    /// Enqueues a partition and wakes the maintenance worker. The partition ensures that it is enqueued at most
    /// once.
    pub fn push(&self, partition: Weak<Partition>) {
        self.partitions.lock().push(partition);
        self.notifier.notify();
    }

    /// Removes and returns all enqueued partitions.
    pub(crate) fn take(&self) -> Vec<Weak<Partition>> {
        std::mem::take(&mut self.partitions.lock())
    }

    /// Whether no partition is enqueued.
    pub(crate) fn is_empty(&self) -> bool {
        self.partitions.lock().is_empty()
    }
}
