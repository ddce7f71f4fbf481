//! The table of this node's partition replicas, with lookup by topic name or topic id.
//!
//! Every produce and fetch request reads the table, at the cost of one short read lock, two lookups and a clone
//! of an `Arc`. The caller then uses the partition without holding the table's lock.

use crate::opening_logs::OpeningLogs;
use crate::partition::Partition;
use highwater_core::ids::{PartitionIndex, TopicId, TopicPartition};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_protocol::ErrorCode;
use highwater_protocol::topics::TopicRef;
use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::sync::Arc;

/// The state of one partition replica in the [`PartitionTable`].
#[derive(Clone, Debug)]
pub enum PartitionEntry {
    /// The replica's log was opened, and requests reach the partition. The entry remains `Online` if an I/O
    /// error later makes the log fail.
    Online(Arc<Partition>),
    /// The replica's log failed to open, or is corrupt and could not be moved aside for replacement. Holds the
    /// error message.
    Offline(Arc<str>),
    /// The log is corrupt and may be replaced with another replica's copy. Holds a description of the damage,
    /// and the partition if it was online when the damage was detected.
    Corrupt(Arc<str>, Option<Arc<Partition>>),
}

/// All partition replicas of this node, online or not.
#[derive(Debug, Default)]
pub struct PartitionTable {
    maps: RwLock<PartitionMaps>,
    opening: OpeningLogs,
}

#[derive(Debug, Default)]
struct PartitionMaps {
    names: SortedMap<Arc<str>, TopicId>,
    partitions: SortedMap<TopicPartition, PartitionEntry>,
    /// The partitions whose entry is [`PartitionEntry::Corrupt`].
    corrupt: SortedSet<TopicPartition>,
    /// The partitions whose logs failed, or could not be opened, because the disk was full.
    disk_full: SortedSet<TopicPartition>,
}

impl PartitionTable {
    /// Creates an empty table.
    pub fn new() -> Self {
        Self::default()
    }

    fn read(&self) -> RwLockReadGuard<'_, PartitionMaps> {
        self.maps.read()
    }

    fn write(&self) -> RwLockWriteGuard<'_, PartitionMaps> {
        self.maps.write()
    }

    pub(crate) const fn opening(&self) -> &OpeningLogs {
        &self.opening
    }

    /// Records a topic's name before any of its logs is open, so that requests can wait for them.
    pub(crate) fn insert_name(&self, topic: &Arc<str>, topic_id: TopicId) {
        self.write().names.insert(topic.clone(), topic_id);
    }

    #[cold]
    fn wait_until_opened(&self, topic: TopicRef<'_>, partition: PartitionIndex) {
        let topic_id = match topic {
            TopicRef::Name(name) => self.read().names.get(name).copied(),
            TopicRef::Id(id) => Some(TopicId(id.0)),
        };
        if let Some(topic_id) = topic_id {
            self.opening.wait_for(TopicPartition { topic_id, partition });
        }
    }

    /// Looks up the local replica of the partition that a request names. Fails with `UnknownTopicOrPartition`
    /// or `UnknownTopicId` if this node has no such replica, and with `KafkaStorageError` if the replica is
    /// offline or corrupt. Blocks while a starting node opens the log.
    pub fn find(&self, topic: TopicRef<'_>, partition: i32) -> Result<Arc<Partition>, ErrorCode> {
        if self.opening.is_active() {
            self.wait_until_opened(topic, PartitionIndex(partition));
        }
        let maps = self.read();
        let topic_id = match topic {
            TopicRef::Name(name) => *maps.names.get(name).ok_or(ErrorCode::UnknownTopicOrPartition)?,
            TopicRef::Id(id) => {
                let first = TopicPartition { topic_id: TopicId(id.0), partition: PartitionIndex(0) };
                let first_entry = maps.partitions.range(first..).next();
                if first_entry.is_none_or(|(entry_id, _)| entry_id.topic_id != first.topic_id) {
                    return Err(ErrorCode::UnknownTopicId);
                }
                first.topic_id
            }
        };
        let id = TopicPartition { topic_id, partition: PartitionIndex(partition) };
        match maps.partitions.get(&id) {
            Some(PartitionEntry::Online(partition)) => Ok(partition.clone()),
            Some(PartitionEntry::Offline(_) | PartitionEntry::Corrupt(..)) => {
                Err(ErrorCode::KafkaStorageError)
            }
            None => Err(ErrorCode::UnknownTopicOrPartition),
        }
    }

    /// Returns the partition with this id if it is online.
    pub fn get(&self, id: TopicPartition) -> Option<Arc<Partition>> {
        match self.read().partitions.get(&id) {
            Some(PartitionEntry::Online(partition)) => Some(partition.clone()),
            Some(PartitionEntry::Offline(_) | PartitionEntry::Corrupt(..)) | None => None,
        }
    }

    /// Returns the partition's entry, even if the partition is offline or corrupt.
    pub fn entry(&self, id: TopicPartition) -> Option<PartitionEntry> {
        self.read().partitions.get(&id).cloned()
    }

    /// Inserts or replaces the entry for partition `id` of `topic`, and removes the partition from the set of
    /// logs that are waiting for free disk space.
    pub fn insert(&self, topic: &Arc<str>, id: TopicPartition, entry: PartitionEntry) {
        let mut maps = self.write();
        maps.names.insert(topic.clone(), id.topic_id);
        if matches!(entry, PartitionEntry::Corrupt(..)) {
            maps.corrupt.insert(id);
        } else {
            maps.corrupt.remove(&id);
        }
        maps.disk_full.remove(&id);
        maps.partitions.insert(id, entry);
    }

    /// Marks an online partition as corrupt, so that its log can be replaced with another replica's copy. Does
    /// nothing if `partition` is no longer the table's online entry, for example because it was removed or
    /// reopened.
    pub(crate) fn mark_corrupt(&self, partition: &Arc<Partition>, reason: &str) {
        let mut maps = self.write();
        if let Some(entry) = maps.partitions.get_mut(&partition.id())
            && matches!(entry, PartitionEntry::Online(online) if Arc::ptr_eq(online, partition))
        {
            *entry = PartitionEntry::Corrupt(reason.into(), Some(partition.clone()));
            maps.corrupt.insert(partition.id());
        }
    }

    /// Removes and returns all partitions of a topic. Later requests no longer find them.
    pub(crate) fn remove_topic(
        &self,
        topic: &str,
        topic_id: TopicId,
    ) -> Vec<(TopicPartition, PartitionEntry)> {
        let mut maps = self.write();
        if maps.names.get(topic) == Some(&topic_id) {
            maps.names.remove(topic);
        }
        let first = TopicPartition { topic_id, partition: PartitionIndex(0) };
        let last = TopicPartition { topic_id, partition: PartitionIndex(i32::MAX) };
        let ids: Vec<_> = maps.partitions.range(first..=last).map(|(id, _)| *id).collect();
        maps.corrupt.retain(|id| id.topic_id != topic_id);
        maps.disk_full.retain(|id| id.topic_id != topic_id);
        ids.into_iter().filter_map(|id| maps.partitions.remove_entry(&id)).collect()
    }

    /// Removes one partition and returns its entry.
    pub fn remove(&self, id: TopicPartition) -> Option<PartitionEntry> {
        let mut maps = self.write();
        maps.corrupt.remove(&id);
        maps.disk_full.remove(&id);
        maps.partitions.remove(&id)
    }

    /// Returns the partitions whose logs are corrupt. The list is usually empty.
    pub(crate) fn corrupt_partitions(&self) -> Vec<TopicPartition> {
        self.read().corrupt.iter().copied().collect()
    }

    /// Records that the log of partition `id` must be reopened once the disk has free space again. Does nothing
    /// if the partition is not in the table.
    pub(crate) fn mark_disk_full(&self, id: TopicPartition) {
        let mut maps = self.write();
        if maps.partitions.contains_key(&id) {
            maps.disk_full.insert(id);
        }
    }

    /// Returns the partitions whose logs are waiting for free disk space in order to be reopened. The list is
    /// usually empty.
    pub(crate) fn disk_full_partitions(&self) -> Vec<TopicPartition> {
        self.read().disk_full.iter().copied().collect()
    }

    /// Returns the online partitions of a topic, ordered by partition index.
    pub fn topic_partitions(&self, topic_id: TopicId) -> Vec<Arc<Partition>> {
        let first = TopicPartition { topic_id, partition: PartitionIndex(0) };
        let last = TopicPartition { topic_id, partition: PartitionIndex(i32::MAX) };
        self.read().partitions.range(first..=last).filter_map(|(_, entry)| entry.online()).collect()
    }

    /// Returns all online partitions, for tasks such as maintenance and shutdown. Too expensive for the produce
    /// and fetch paths.
    pub fn all(&self) -> Vec<Arc<Partition>> {
        self.read().partitions.values().filter_map(PartitionEntry::online).collect()
    }

    /// Returns the number of online partitions and the number of offline, corrupt or failed partitions.
    pub fn counts(&self) -> (usize, usize) {
        let maps = self.read();
        let offline = maps.partitions.values().filter(|entry| !entry.is_serving()).count();
        (maps.partitions.len() - offline, offline)
    }
}

impl PartitionEntry {
    fn is_serving(&self) -> bool {
        matches!(self, Self::Online(partition) if !partition.has_failed())
    }

    fn online(&self) -> Option<Arc<Partition>> {
        match self {
            Self::Online(partition) => Some(partition.clone()),
            Self::Offline(_) | Self::Corrupt(..) => None,
        }
    }
}
