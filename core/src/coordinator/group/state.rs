//! The durable state: groups and their offsets, as the log has them.

use highwater_protocol::messages::{GroupMetadataValue, OffsetCommitValue};

use super::assigned::{self, AssignedDurable};
use super::offsets::pending::{OffsetKey, PendingOffsets};
use super::records::{GroupRecord, parse};
use super::share::ShareGroupDurable;
use crate::coordinator::{Logged, Record, ReplayError};
use crate::ids::PartitionIndex;
use crate::sorted::SortedMap;

/// The committed offsets of one group, by topic and partition.
pub type TopicOffsets = SortedMap<String, SortedMap<PartitionIndex, OffsetCommitValue>>;

/// What replaying a partition of `__consumer_offsets` gives.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct GroupDurable {
    /// The last complete generation of each group.
    pub groups: SortedMap<String, GroupMetadataValue>,
    /// The committed offsets of each group that has some, whether or not it has members ("simple" groups).
    pub offsets: SortedMap<String, TopicOffsets>,
    /// The offsets of open transactions.
    pub pending: PendingOffsets,
    /// The share groups.
    pub shares: SortedMap<String, ShareGroupDurable>,
    /// The consumer and streams groups.
    pub assigned: SortedMap<String, AssignedDurable>,
}

impl GroupDurable {
    /// Applies one record or marker; later ones win, whatever came before.
    pub(super) fn replay(&mut self, logged: Logged<&Record>) -> Result<(), ReplayError> {
        let (record, producer) = match logged {
            Logged::Record(record, producer) => (record, producer),
            Logged::Marker(marker, producer) => {
                for (key, offset) in self.pending.end(producer.id, marker) {
                    self.set_offset(key, offset);
                }
                return Ok(());
            }
        };
        if record.key.starts_with(&assigned::records::TYPE.to_be_bytes()) {
            return assigned::records::replay(&mut self.assigned, record);
        }
        match parse(record)? {
            GroupRecord::Group { group_id, metadata: Some(metadata) } => {
                self.groups.insert(group_id, metadata);
            }
            GroupRecord::Group { group_id, metadata: None } => {
                self.groups.remove(&group_id);
            }
            GroupRecord::Offset { group_id, topic, partition, offset: Some(offset) } => {
                let key = (group_id, topic, partition);
                match producer {
                    Some(producer) => self.pending.add(producer.id, key, offset),
                    None => {
                        self.pending.overtake(&key);
                        self.set_offset(key, offset);
                    }
                }
            }
            GroupRecord::Offset { group_id, topic, partition, offset: None } => {
                self.remove_offset(&group_id, &topic, partition);
                self.pending.overtake(&(group_id, topic, partition));
            }
            GroupRecord::ShareGroup { group_id, metadata } => {
                self.change_share(group_id, |share| share.metadata = metadata);
            }
            GroupRecord::ShareMember { group_id, member_id, member: Some(member) } => {
                self.change_share(group_id, |share| {
                    share.members.insert(member_id, member);
                });
            }
            GroupRecord::ShareMember { group_id, member_id, member: None } => {
                self.change_share(group_id, |share| {
                    share.members.remove(&member_id);
                });
            }
        }
        Ok(())
    }

    fn set_offset(&mut self, (group_id, topic, partition): OffsetKey, offset: OffsetCommitValue) {
        self.offsets.entry(group_id).or_default().entry(topic).or_default().insert(partition, offset);
    }

    fn change_share(&mut self, group_id: String, change: impl FnOnce(&mut ShareGroupDurable)) {
        let mut share = self.shares.remove(&group_id).unwrap_or_default();
        change(&mut share);
        if share != ShareGroupDurable::default() {
            self.shares.insert(group_id, share);
        }
    }

    /// Leaves no empty maps behind, so that equal contents are equal states.
    fn remove_offset(&mut self, group_id: &str, topic: &str, partition: PartitionIndex) {
        let Some(topics) = self.offsets.get_mut(group_id) else { return };
        let Some(partitions) = topics.get_mut(topic) else { return };
        partitions.remove(&partition);
        if partitions.is_empty() {
            topics.remove(topic);
        }
        if topics.is_empty() {
            self.offsets.remove(group_id);
        }
    }

    /// A group's committed offset for a partition.
    pub fn offset(
        &self,
        group_id: &str,
        topic: &str,
        partition: PartitionIndex,
    ) -> Option<&OffsetCommitValue> {
        self.offsets.get(group_id)?.get(topic)?.get(&partition)
    }

    /// Whether the log knows the group at all.
    pub fn knows(&self, group_id: &str) -> bool {
        self.groups.contains_key(group_id)
            || self.offsets.contains_key(group_id)
            || self.pending.of_group(group_id).next().is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::super::records::{group_tombstone, offset_record, offset_tombstone};
    use super::*;

    #[test]
    fn what_compaction_leaves_is_accepted() {
        let mut durable = GroupDurable::default();
        durable.replay(Logged::plain(&group_tombstone("never seen"))).unwrap();
        durable.replay(Logged::plain(&offset_tombstone("never seen", "t", PartitionIndex(0)))).unwrap();
        let offset = OffsetCommitValue { offset: 1, ..OffsetCommitValue::default() };
        durable.replay(Logged::plain(&offset_record("g", "t", PartitionIndex(0), &offset))).unwrap();
        assert!(durable.knows("g"));
        durable.replay(Logged::plain(&offset_tombstone("g", "t", PartitionIndex(0)))).unwrap();
        assert_eq!(durable, GroupDurable::default());
    }
}
