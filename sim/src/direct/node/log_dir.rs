//! What a node's log directory keeps from life to life, beside the metadata: logs, checkpoints and marks.

use super::cell::Cells;
use super::store::SimLog;
use crate::direct::env::Env;
use highwater_core::batch::StampedBatch;
use highwater_core::ids::{BrokerEpoch, Offset, TopicId, TopicPartition};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::tier::Border;
use std::sync::Arc;

#[derive(Debug, Default)]
pub(crate) struct LogDir {
    /// Partition logs, as they lay there when the process ended. A process takes those that it opens.
    logs: SortedMap<TopicPartition, SimLog<StampedBatch>>,
    /// Those of them of which the device holds something else than was written. Nobody knows before they are opened.
    pub(crate) corrupt: SortedSet<TopicPartition>,
    /// Checkpoints of high watermarks; they lag.
    high_watermarks: SortedMap<TopicPartition, Offset>,
    /// The files with the epochs and producers of what has left the disk for the object store.
    pub(crate) borders: SortedMap<TopicPartition, Arc<Border>>,
    /// The registration under which the last process stopped in good order.
    pub(crate) clean_stop_of: Option<BrokerEpoch>,
    /// The last registration that a process here heard of.
    pub(crate) remembered: Option<BrokerEpoch>,
}

impl LogDir {
    /// A log that no process has open.
    pub(crate) fn log(&self, id: TopicPartition) -> Option<&SimLog<StampedBatch>> {
        self.logs.get(&id)
    }

    /// Hands a log out, with the checkpoint of its high watermark. One that is not there is made.
    pub(crate) fn open(&mut self, id: TopicPartition) -> (SimLog<StampedBatch>, Offset) {
        let checkpoint = self.high_watermarks.get(&id).copied().unwrap_or_default();
        (self.logs.remove(&id).unwrap_or_default(), checkpoint)
    }

    /// The process has found this log damaged, and given it up.
    pub(crate) fn keep_damaged(&mut self, id: TopicPartition, log: SimLog<StampedBatch>) {
        self.logs.insert(id, log);
        self.corrupt.insert(id);
    }

    /// Whether a log that no process has open is damaged, and nobody knows.
    pub(crate) fn has_hidden_damage(&self) -> bool {
        self.logs.values().any(|log| log.damage_from(Offset::ZERO).is_some())
    }

    /// The process has ended, and leaves its logs where they are.
    pub(crate) fn take_back(&mut self, env: &mut Env, cells: Cells) {
        for (id, cell) in cells {
            let lag = env.disk_rng().below(20) as i64;
            let checkpoint = Offset((cell.replica().high_watermark().0 - lag).max(0));
            self.high_watermarks.insert(id, checkpoint);
            self.logs.insert(id, cell.storage.log);
        }
    }

    /// The power went while no process had a log open.
    pub(crate) fn lose_power(&mut self, env: &mut Env) {
        for log in self.logs.values_mut() {
            log.lose_power(env.disk_rng());
        }
    }

    /// The partitions of a topic of which there is something here.
    pub(crate) fn of_topic(&self, topic: TopicId) -> impl Iterator<Item = TopicPartition> {
        let known = self.logs.keys().chain(self.high_watermarks.keys()).copied();
        known.filter(move |id| id.topic_id == topic)
    }

    /// Deletes everything of a partition.
    pub(crate) fn remove(&mut self, id: TopicPartition) {
        self.logs.remove(&id);
        self.high_watermarks.remove(&id);
        self.borders.remove(&id);
        self.corrupt.remove(&id);
    }
}
