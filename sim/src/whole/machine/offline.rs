//! Changes to a machine's storage while its node is down: remounts, rollbacks, lost logs and foreign disks.
//!
//! Each change also updates the state recorded at the last crash, so that the check after the next start (O40)
//! expects exactly the records that are still on the disk.

use super::{CrashKind, PreviousIncarnation, SimMachine};
use crate::shared::check::log::CrashLoss;
use crate::shared::disk::{DiskSnapshot, SimDisk};
use crate::shared::meta_store::SimMetaStore;
use crate::whole::history::PartitionKey;
use highwater_broker::node::Node;
use highwater_broker::storage::meta_store::{MetaStore, Put};
use std::mem::replace;
use std::sync::Arc;

/// A snapshot of everything in a machine's data directory: the files, and the key-value store that a real node
/// keeps beside them.
#[derive(Debug)]
pub(crate) struct MachineSnapshot {
    disk: DiskSnapshot,
    meta: Vec<Put>,
}

/// A partition's log on a machine whose node is down.
#[derive(Clone, Debug)]
pub(crate) struct StoppedLog {
    pub(crate) key: PartitionKey,
    pub(crate) topic: String,
    /// The end offset of the appends that had completed when the node's last process ended.
    pub(crate) end: i64,
}

/// The storage that a machine had before [`SimMachine::attach_disk`], and its expectations for the next start.
#[derive(Debug)]
pub(crate) struct DetachedStorage {
    disk: SimDisk,
    meta: Arc<SimMetaStore>,
    previous: PreviousIncarnation,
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
        self.has_hidden_rollback = true;
        self.roll_back_checkpoints(snapshot);
        self.previous = PreviousIncarnation::default();
    }

    /// Restores only the key-value store of `snapshot`, which holds the replicas' checkpoints.
    pub(crate) fn roll_back_checkpoints(&mut self, snapshot: &MachineSnapshot) {
        let meta = SimMetaStore::default();
        meta.put_batch(&snapshot.meta).and_then(|()| meta.flush()).expect("the simulated store never fails");
        self.meta = Arc::new(meta);
        self.correct_clock_if_unverifiable();
    }

    /// Empties the key-value store, which holds the replicas' checkpoints.
    pub(crate) fn remove_checkpoints(&self) {
        self.meta.wipe();
        self.correct_clock_if_unverifiable();
    }

    /// Replaces the machine's disk with `disk` until [`SimMachine::reattach`]. The node must not be running.
    pub(crate) fn attach_disk(&mut self, disk: SimDisk) -> DetachedStorage {
        assert!(self.node.is_none(), "the node must be stopped before it gets another disk");
        self.record_key_event("another disk is attached");
        DetachedStorage {
            disk: replace(&mut self.disk, disk),
            meta: std::mem::take(&mut self.meta),
            previous: std::mem::take(&mut self.previous),
        }
    }

    /// Kills any process that runs on the attached disk, and gives the machine its own storage back.
    pub(crate) fn reattach(&mut self, storage: DetachedStorage) {
        self.crash(CrashKind::Kill);
        self.disk = storage.disk;
        self.meta = storage.meta;
        self.previous = storage.previous;
    }

    /// Starts a second process with the node id of `original`, which is running on another machine. The oracles
    /// do not see that process: for them, this machine's node is still down.
    pub(crate) async fn start_duplicate_of(&mut self, original: &Arc<Node>) {
        let own_id = replace(&mut self.id, original.id().0);
        self.start().await;
        self.world.history().nodes.insert(self.id, Arc::downgrade(original));
        self.id = own_id;
        self.node = None;
    }

    /// Detaches the disk and mounts it again, which discards its page cache. The node must not be running.
    pub(crate) fn remount(&mut self) {
        assert!(self.node.is_none(), "the node must be stopped before its disk is remounted");
        self.record_key_event("disk remounted");
        self.has_hidden_rollback = false;
        self.disk = self.disk.power_cut();
        self.meta.crash();
        self.correct_clock_if_unverifiable();
        self.previous.allowed_loss = Some(CrashLoss::Unflushed);
    }

    /// Returns the logs that had records when the node's last process ended.
    pub(crate) fn logs_with_records(&self) -> impl Iterator<Item = StoppedLog> {
        let logs = self.previous.logs.iter().filter(|(_, (_, dump))| !dump.batches.is_empty());
        logs.map(|(key, (topic, dump))| StoppedLog { key: *key, topic: topic.clone(), end: dump.end })
    }

    /// Stops expecting the next process to recover the log of `key`, because its files were removed or
    /// shortened.
    pub(crate) fn forget_log(&mut self, key: PartitionKey) {
        self.previous.logs.remove(&key);
    }
}
