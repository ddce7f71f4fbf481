//! Changes to a machine's storage while its node is down: remounts, rollbacks and lost logs.
//!
//! Each change also updates the state recorded at the last crash, so that the check after the next start (O40)
//! expects exactly the records that are still on the disk.

use super::{PreviousIncarnation, SimMachine};
use crate::shared::check::log::CrashLoss;
use crate::shared::disk::DiskSnapshot;
use crate::shared::meta_store::SimMetaStore;
use crate::whole::history::PartitionKey;
use highwater_broker::storage::meta_store::{MetaStore, Put};
use std::sync::Arc;

/// A snapshot of everything in a machine's data directory: the files, and the key-value store that a real node
/// keeps beside them.
#[derive(Debug)]
pub(crate) struct MachineSnapshot {
    disk: DiskSnapshot,
    meta: Vec<Put>,
}

impl SimMachine {
    /// Takes a snapshot of the machine's storage. The node may be running.
    pub(crate) fn snapshot_storage(&self) -> MachineSnapshot {
        self.record_key_event("disk snapshot taken");
        let entries = self.meta.scan(&[], usize::MAX).expect("the simulated store never fails");
        let meta = entries.iter().map(|(key, value)| (key.to_vec(), Some(value.to_vec()))).collect();
        MachineSnapshot { disk: self.disk.snapshot(), meta }
    }

    /// Restores `snapshot` without changing the identity of the page cache. The node must not be running.
    pub(crate) fn roll_back(&mut self, snapshot: &MachineSnapshot) {
        assert!(self.node.is_none(), "the node must be stopped before its disk is rolled back");
        self.record_key_event("disk rolled back to its snapshot");
        self.disk = self.disk.roll_back(&snapshot.disk);
        let meta = SimMetaStore::default();
        meta.put_batch(&snapshot.meta).and_then(|()| meta.flush()).expect("the simulated store never fails");
        self.meta = Arc::new(meta);
        self.correct_clock_if_unverifiable();
        self.previous = PreviousIncarnation::default();
    }

    /// Detaches the disk and mounts it again, which discards its page cache. The node must not be running.
    pub(crate) fn remount(&mut self) {
        assert!(self.node.is_none(), "the node must be stopped before its disk is remounted");
        self.record_key_event("disk remounted");
        self.disk = self.disk.power_cut();
        self.meta.crash();
        self.correct_clock_if_unverifiable();
        self.previous.allowed_loss = Some(CrashLoss::Unflushed);
    }

    /// Returns the partitions whose logs had records when the node's last process ended, with their topics'
    /// names.
    pub(crate) fn logs_with_records(&self) -> impl Iterator<Item = (PartitionKey, &str)> {
        let logs = self.previous.logs.iter().filter(|(_, (_, dump))| !dump.batches.is_empty());
        logs.map(|(key, (topic, _))| (*key, topic.as_str()))
    }

    /// Stops expecting the next process to recover the log of `key`, because its files were removed or
    /// shortened.
    pub(crate) fn forget_log(&mut self, key: PartitionKey) {
        self.previous.logs.remove(&key);
    }
}
