//! Offsets that open transactions hold (KIP-447).
//!
//! Of two commits for one partition the later one in the log wins, whenever their transactions end. Compaction decides so, too.

use highwater_protocol::messages::OffsetCommitValue;

use crate::batch::Marker;
use crate::ids::{PartitionIndex, ProducerId};
use crate::sorted::{SortedMap, SortedSet};

/// A group, a topic and a partition.
pub(crate) type OffsetKey = (String, String, PartitionIndex);

/// The offsets that would count if their transactions were committed.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PendingOffsets {
    /// In the order of the log; never empty.
    by_key: SortedMap<OffsetKey, Vec<(ProducerId, OffsetCommitValue)>>,
    by_producer: SortedMap<ProducerId, SortedSet<OffsetKey>>,
}

impl PendingOffsets {
    pub(crate) fn add(&mut self, producer: ProducerId, key: OffsetKey, offset: OffsetCommitValue) {
        let offsets = self.by_key.entry(key.clone()).or_default();
        offsets.retain(|(of, _)| *of != producer);
        offsets.push((producer, offset));
        self.by_producer.entry(producer).or_default().insert(key);
    }

    /// A commit or a deletion outside of any transaction has overtaken what is pending.
    pub(crate) fn overtake(&mut self, key: &OffsetKey) {
        self.by_key.remove(key);
    }

    /// Ends a producer's transaction. Returns the offsets that count from now on.
    pub(crate) fn end(
        &mut self,
        producer: ProducerId,
        marker: Marker,
    ) -> Vec<(OffsetKey, OffsetCommitValue)> {
        let mut committed = Vec::new();
        for key in self.by_producer.remove(&producer).unwrap_or_default() {
            let Some(offsets) = self.by_key.get_mut(&key) else { continue };
            let Some(at) = offsets.iter().position(|(of, _)| *of == producer) else { continue };
            let (_, offset) = offsets.remove(at);
            if marker == Marker::Commit {
                offsets.drain(..at);
                committed.push((key.clone(), offset));
            }
            if offsets.is_empty() {
                self.by_key.remove(&key);
            }
        }
        committed
    }

    /// Whether no transaction holds an offset.
    pub fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    /// Whether a transaction holds an offset of this group and partition.
    pub fn holds(&self, group_id: &str, topic: &str, partition: PartitionIndex) -> bool {
        !self.is_empty() && self.by_key.contains_key(&(group_id.to_owned(), topic.to_owned(), partition))
    }

    /// The topics and partitions of which transactions hold offsets for a group.
    pub(crate) fn of_group<'a>(
        &'a self,
        group_id: &'a str,
    ) -> impl Iterator<Item = (&'a str, PartitionIndex)> {
        let from = self.by_key.range((group_id.to_owned(), String::new(), PartitionIndex(i32::MIN))..);
        from.map_while(move |((of, topic, partition), _)| {
            (of == group_id).then_some((topic.as_str(), *partition))
        })
    }

    /// The newest offset of each key.
    pub(crate) fn newest(&self) -> impl Iterator<Item = (&OffsetKey, &OffsetCommitValue)> {
        self.by_key.iter().filter_map(|(key, offsets)| Some((key, &offsets.last()?.1)))
    }
}
