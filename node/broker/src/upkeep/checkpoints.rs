//! What partitions derived from their logs, kept so that the next start need not read them all.

use crate::partition::{Partition, Snapshot};
use crate::storage::meta_store::{MetaStore, Put};
use highwater_core::ids::TopicPartition;
use highwater_core::time::Timestamp;
use std::sync::Arc;

/// How many checkpoints are put at once.
const SNAPSHOTS_TOGETHER: usize = 1000;

/// The key of the time at which the node last ran.
pub const TIME_KEY: &[u8] = b"clock/counted";

/// The checkpoints of a node's partitions, in its store of what can be rebuilt.
#[derive(Clone, Debug)]
pub struct Checkpoints {
    store: Arc<dyn MetaStore>,
}

impl Checkpoints {
    /// Those in this store.
    pub const fn new(store: Arc<dyn MetaStore>) -> Self {
        Self { store }
    }

    /// A partition's last one, if it can be read.
    pub(crate) fn get(&self, id: TopicPartition) -> Option<Snapshot> {
        match self.store.get(&snapshot_key(id)) {
            Ok(bytes) => Snapshot::decode(&bytes?),
            Err(error) => {
                tracing::warn!(%error, "a checkpoint is unreadable; the log is read instead");
                None
            }
        }
    }

    /// A partition's log begins anew, or is gone.
    pub(crate) fn forget(&self, id: TopicPartition) {
        let put: Put = (snapshot_key(id), None);
        if let Err(error) = self.store.put_batch(&[put]) {
            tracing::debug!(%error, "a deleted partition's checkpoint stays until it is overwritten");
        }
    }

    /// Stores those of many partitions. Together: each time that something is put may wait for the device.
    pub(crate) fn put<'a>(&self, partitions: impl Iterator<Item = &'a Arc<Partition>>) {
        let mut puts = partitions.filter_map(|partition| {
            let snapshot = partition.snapshot().ok()??;
            Some((snapshot_key(partition.id()), Some(snapshot.encode())))
        });
        loop {
            let together: Vec<Put> = puts.by_ref().take(SNAPSHOTS_TOGETHER).collect();
            if together.is_empty() {
                return;
            }
            if let Err(error) = self.store.put_batch(&together) {
                tracing::warn!(%error, "checkpoints were not stored; the next start reads more of the logs");
            }
        }
    }

    /// The time at which the node last ran, if that is known. Without it a node believes its clock.
    pub(crate) fn time(&self) -> Option<Timestamp> {
        let stored = self.store.get(TIME_KEY);
        let bytes = stored
            .inspect_err(|error| tracing::warn!(%error, "the time of the last stop is unreadable"))
            .ok()??;
        Some(Timestamp(i64::from_be_bytes(bytes[..].try_into().ok()?)))
    }

    /// Notes that the node runs at this time.
    pub(crate) fn put_time(&self, time: Timestamp) {
        let put: Put = (TIME_KEY.to_vec(), Some(time.0.to_be_bytes().to_vec()));
        if let Err(error) = self.store.put_batch(&[put]) {
            tracing::debug!(%error, "the time was not noted; the next start may take the stop for a long one");
        }
    }

    /// Has them on the device.
    pub(crate) fn flush(&self) {
        if let Err(error) = self.store.flush() {
            tracing::warn!(%error, "checkpoints were not stored; the next start reads the logs instead");
        }
    }
}

/// A partition's key in the store of what can be rebuilt.
fn snapshot_key(id: TopicPartition) -> Vec<u8> {
    let mut key = b"replica/".to_vec();
    key.extend_from_slice(&id.topic_id.0);
    key.extend_from_slice(&id.partition.0.to_be_bytes());
    key
}
