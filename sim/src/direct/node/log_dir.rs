//! The contents of a simulated node's log directory that survive a restart, apart from the metadata log:
//! partition logs, checkpoints and marker files.

use super::cell::PartitionCells;
use super::sim_log::SimLog;
use crate::direct::env::SimEnv;
use highwater_core::batch::StampedBatch;
use highwater_core::ids::{BrokerEpoch, Offset, TopicId, TopicPartition};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::tier::ProducerSnapshot;
use std::sync::Arc;

/// A simulated node's log directory, which outlives the node's processes.
#[derive(Debug, Default)]
pub(crate) struct LogDir {
    /// The partition logs that are not open. A process removes a log from this map when it opens the log.
    logs: SortedMap<TopicPartition, SimLog<StampedBatch>>,
    /// The partitions whose logs are corrupt on disk. Fault injection adds a partition while the node is down,
    /// and the next process detects that when it opens the log. A running process adds a partition when it
    /// closes a log because of damaged records.
    pub(crate) corrupt: SortedSet<TopicPartition>,
    /// The checkpointed high watermark of each partition, which may lag behind the replica's high watermark.
    high_watermarks: SortedMap<TopicPartition, Offset>,
    /// Each partition's producer snapshot file, with the leader epochs and producer state of the records that
    /// have moved to the object store.
    pub(crate) producer_snapshots: SortedMap<TopicPartition, Arc<ProducerSnapshot>>,
    /// The clean-shutdown marker: the broker epoch in which the last process shut down cleanly. A starting
    /// process removes the marker, so it is `None` while the broker runs, on a new disk, and after a crash or a
    /// shutdown with a failed log.
    pub(crate) clean_shutdown_epoch: Option<BrokerEpoch>,
    /// The broker epoch of the latest registration that a process has persisted in this directory.
    pub(crate) persisted_broker_epoch: Option<BrokerEpoch>,
}

impl LogDir {
    /// Returns a partition's log if it exists and no process has it open.
    pub(crate) fn log(&self, id: TopicPartition) -> Option<&SimLog<StampedBatch>> {
        self.logs.get(&id)
    }

    /// Moves a partition's log out of the directory, and returns it with its checkpointed high watermark.
    /// Creates an empty log if none exists.
    pub(crate) fn open(&mut self, id: TopicPartition) -> (SimLog<StampedBatch>, Offset) {
        let checkpoint = self.high_watermarks.get(&id).copied().unwrap_or_default();
        (self.logs.remove(&id).unwrap_or_default(), checkpoint)
    }

    /// Stores a log that the process has closed because of damage, and marks the log as corrupt.
    pub(crate) fn retain_damaged(&mut self, id: TopicPartition, log: SimLog<StampedBatch>) {
        self.logs.insert(id, log);
        self.corrupt.insert(id);
    }

    /// Whether any log that is not open contains a damaged batch.
    pub(crate) fn has_undetected_damage(&self) -> bool {
        self.logs.values().any(|log| log.first_damage_from(Offset::ZERO).is_some())
    }

    /// Moves the logs of a terminated process back into the directory, and checkpoints their high watermarks
    /// with a random lag.
    pub(crate) fn close_logs(&mut self, env: &mut SimEnv, cells: PartitionCells) {
        for (id, cell) in cells {
            let lag = env.disk_rng().below(20) as i64;
            let checkpoint = Offset((cell.replica().high_watermark().0 - lag).max(0));
            self.high_watermarks.insert(id, checkpoint);
            self.logs.insert(id, cell.storage.log);
        }
    }

    /// Simulates a power loss: each log may lose unflushed batches. All logs must be closed.
    pub(crate) fn lose_power(&mut self, env: &mut SimEnv) {
        for log in self.logs.values_mut() {
            log.lose_power(env.disk_rng());
        }
    }

    /// Returns the partitions of `topic` that have a closed log or a checkpoint in this directory, possibly
    /// with duplicates.
    pub(crate) fn partitions_of(&self, topic: TopicId) -> impl Iterator<Item = TopicPartition> {
        let stored = self.logs.keys().chain(self.high_watermarks.keys()).copied();
        stored.filter(move |id| id.topic_id == topic)
    }

    /// Deletes a partition's log, checkpoint, producer snapshot and corruption mark.
    pub(crate) fn remove(&mut self, id: TopicPartition) {
        self.logs.remove(&id);
        self.high_watermarks.remove(&id);
        self.producer_snapshots.remove(&id);
        self.corrupt.remove(&id);
    }
}
