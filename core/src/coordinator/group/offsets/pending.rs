//! Offsets that open transactions have written but not yet committed (KIP-447).
//!
//! Of two offset commits for one partition, the later record in the log wins, regardless of the order in which
//! their transactions end. This matches what compaction retains.

use highwater_protocol::messages::OffsetCommitValue;

use crate::batch::TransactionMarker;
use crate::ids::{PartitionIndex, ProducerId};
use crate::sorted::{SortedMap, SortedSet};

/// The key of a committed offset: group id, topic name and partition.
pub(crate) type OffsetKey = (String, String, PartitionIndex);

/// Offsets written by open transactions. Each takes effect only if its transaction commits.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PendingOffsets {
    /// The uncommitted transactional offsets for each group and partition, with their producers, in log order.
    /// No list is empty.
    by_key: SortedMap<OffsetKey, Vec<(ProducerId, OffsetCommitValue)>>,
    by_producer: SortedMap<ProducerId, SortedSet<OffsetKey>>,
}

impl PendingOffsets {
    pub(crate) fn add(&mut self, producer: ProducerId, key: OffsetKey, offset: OffsetCommitValue) {
        let offsets = self.by_key.entry(key.clone()).or_default();
        offsets.retain(|(owner, _)| *owner != producer);
        offsets.push((producer, offset));
        self.by_producer.entry(producer).or_default().insert(key);
    }

    /// Discards the pending offsets for `key`, because a later non-transactional commit or deletion supersedes
    /// them.
    pub(crate) fn supersede(&mut self, key: &OffsetKey) {
        self.by_key.remove(key);
    }

    /// Removes a producer's pending offsets when its transaction ends. Returns the offsets that take effect:
    /// none after an abort, and otherwise those that no later offset commit has superseded.
    pub(crate) fn end_transaction(
        &mut self,
        producer: ProducerId,
        marker: TransactionMarker,
    ) -> Vec<(OffsetKey, OffsetCommitValue)> {
        let mut committed = Vec::new();
        for key in self.by_producer.remove(&producer).unwrap_or_default() {
            let Some(offsets) = self.by_key.get_mut(&key) else { continue };
            let Some(index) = offsets.iter().position(|(owner, _)| *owner == producer) else { continue };
            let (_, offset) = offsets.remove(index);
            if marker == TransactionMarker::Commit {
                offsets.drain(..index);
                committed.push((key.clone(), offset));
            }
            if offsets.is_empty() {
                self.by_key.remove(&key);
            }
        }
        committed
    }

    /// Whether no transaction has a pending offset.
    pub fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    /// Whether an open transaction has a pending offset for this group and partition.
    pub fn contains(&self, group_id: &str, topic: &str, partition: PartitionIndex) -> bool {
        !self.is_empty() && self.by_key.contains_key(&(group_id.to_owned(), topic.to_owned(), partition))
    }

    /// Returns the topics and partitions in which a group has pending transactional offsets.
    pub(crate) fn partitions_for_group<'a>(
        &'a self,
        group_id: &'a str,
    ) -> impl Iterator<Item = (&'a str, PartitionIndex)> {
        let entries = self.by_key.range((group_id.to_owned(), String::new(), PartitionIndex(i32::MIN))..);
        entries.map_while(move |((key_group, topic, partition), _)| {
            (key_group == group_id).then_some((topic.as_str(), *partition))
        })
    }

    /// Returns the latest pending offset for each group and partition.
    pub(crate) fn newest(&self) -> impl Iterator<Item = (&OffsetKey, &OffsetCommitValue)> {
        self.by_key.iter().filter_map(|(key, offsets)| Some((key, &offsets.last()?.1)))
    }
}
