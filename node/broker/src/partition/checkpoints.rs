//! Persists the state that partitions derive from their logs, so that the next start need not read the logs in
//! full.

use crate::partition::{Partition, ReplicaCheckpoint};
use crate::storage::meta_store::{MetaStore, Put};
use highwater_core::ids::TopicPartition;
use highwater_core::time::Timestamp;
use std::sync::Arc;

/// The maximum number of checkpoints in one write to the `MetaStore`, the node's key-value store of rebuildable
/// state. A checkpoint holds one partition's producer state and leader epochs.
const CHECKPOINTS_PER_BATCH: usize = 1000;

/// The key under which the node's key-value store (`MetaStore`) holds the wall-clock time at which the node was
/// last running. The next start compares it with the clock to detect a jump.
pub const LAST_RUN_TIME_KEY: &[u8] = b"clock/counted";

/// The checkpoints of a node's partitions, stored in the node's key-value store (`MetaStore`). Each holds a
/// partition's producer state and leader epochs, so that the next start need not replay the entire log.
#[derive(Clone, Debug)]
pub struct Checkpoints {
    store: Arc<dyn MetaStore>,
}

impl Checkpoints {
    /// Creates a handle that reads and writes the partitions' checkpoints of producer state and leader epochs
    /// in `store`, the node's key-value store.
    pub const fn new(store: Arc<dyn MetaStore>) -> Self {
        Self { store }
    }

    /// Returns the partition's last checkpoint of its producer state and leader epochs, or `None` if it is
    /// missing or unreadable.
    pub(crate) fn get(&self, id: TopicPartition) -> Option<ReplicaCheckpoint> {
        match self.store.get(&checkpoint_key(id)) {
            Ok(bytes) => ReplicaCheckpoint::decode(&bytes?),
            Err(error) => {
                tracing::warn!(%error, "a checkpoint is unreadable; the log is read instead");
                None
            }
        }
    }

    /// Removes the stored checkpoint of a partition's producer state and leader epochs, because its log was
    /// recreated or deleted.
    pub(crate) fn remove(&self, id: TopicPartition) {
        let put: Put = (checkpoint_key(id), None);
        if let Err(error) = self.store.put_batch(&[put]) {
            tracing::debug!(%error, "a deleted partition's checkpoint stays until it is overwritten");
        }
    }

    /// Builds and stores a checkpoint of the producer state and leader epochs for each of `partitions`. Skips
    /// partitions that cannot build one now. Writes the checkpoints in batches, because each write may wait for
    /// the disk. A failed write is only logged.
    pub(crate) fn put<'a>(&self, partitions: impl Iterator<Item = &'a Arc<Partition>>) {
        let mut puts = partitions.filter_map(|partition| {
            let checkpoint = partition.checkpoint().ok()??;
            Some((checkpoint_key(partition.id()), Some(checkpoint.encode())))
        });
        loop {
            let batch: Vec<Put> = puts.by_ref().take(CHECKPOINTS_PER_BATCH).collect();
            if batch.is_empty() {
                return;
            }
            if let Err(error) = self.store.put_batch(&batch) {
                tracing::warn!(%error, "checkpoints were not stored; the next start reads more of the logs");
            }
        }
    }

    /// Returns the wall-clock time at which the node was last running. Returns `None` if the time is missing or
    /// unreadable; the node then trusts its wall clock without checking it for a jump.
    pub(crate) fn last_run_time(&self) -> Option<Timestamp> {
        let stored = self.store.get(LAST_RUN_TIME_KEY);
        let bytes = stored
            .inspect_err(|error| tracing::warn!(%error, "the time of the last stop is unreadable"))
            .ok()??;
        Some(Timestamp(i64::from_be_bytes(bytes[..].try_into().ok()?)))
    }

    /// Stores `time` as the time at which the node was last running.
    pub(crate) fn put_last_run_time(&self, time: Timestamp) {
        let put: Put = (LAST_RUN_TIME_KEY.to_vec(), Some(time.0.to_be_bytes().to_vec()));
        if let Err(error) = self.store.put_batch(&[put]) {
            tracing::debug!(%error, "failed to store the current time; the next start may overestimate the downtime");
        }
    }

    /// Syncs the node's key-value store to disk, so that the stored checkpoints of producer state and leader
    /// epochs survive a crash. A failure is only logged.
    pub(crate) fn flush(&self) {
        if let Err(error) = self.store.flush() {
            tracing::warn!(%error, "checkpoints were not stored; the next start reads the logs instead");
        }
    }
}

/// Returns the key under which the node's key-value store (`MetaStore`) holds the checkpoint of a partition's
/// producer state and leader epochs.
fn checkpoint_key(id: TopicPartition) -> Vec<u8> {
    let mut key = b"replica/".to_vec();
    key.extend_from_slice(&id.topic_id.0);
    key.extend_from_slice(&id.partition.0.to_be_bytes());
    key
}
