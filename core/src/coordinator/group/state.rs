//! The durable state of the group coordinator: the groups and offsets that result from replaying its log.

use highwater_protocol::messages::{GroupMetadataValue, OffsetCommitValue};

use super::assigned::{self, AssignedDurable};
use super::offsets::pending::{OffsetKey, PendingOffsets};
use super::records::{GroupRecord, parse};
use super::share::ShareGroupDurable;
use crate::coordinator::{CoordinatorLogEntry, CoordinatorRecord, ReplayError};
use crate::ids::PartitionIndex;
use crate::sorted::SortedMap;

/// The committed offsets of one group, by topic and partition.
pub type TopicOffsets = SortedMap<String, SortedMap<PartitionIndex, OffsetCommitValue>>;

/// The groups and offsets that result from replaying one partition of `__consumer_offsets`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct GroupDurable {
    /// The last completed generation of each classic group, by group id.
    pub groups: SortedMap<String, GroupMetadataValue>,
    /// The committed offsets by group id, including those of "simple" groups, which commit without having
    /// members.
    pub offsets: SortedMap<String, TopicOffsets>,
    /// The offsets that open transactions have written, which take effect when the transaction commits.
    pub pending: PendingOffsets,
    /// The logged state of the share groups, by group id.
    pub shares: SortedMap<String, ShareGroupDurable>,
    /// The logged state of the consumer groups and streams groups, by group id.
    pub assigned: SortedMap<String, AssignedDurable>,
}

impl GroupDurable {
    /// Applies one record or transaction marker from `__consumer_offsets`. A record overrides earlier records
    /// with the same key, but an offset written in a transaction takes effect only at its commit marker. Fails
    /// if the record is malformed or has an unknown type.
    pub(super) fn replay(
        &mut self,
        logged: CoordinatorLogEntry<&CoordinatorRecord>,
    ) -> Result<(), ReplayError> {
        let (record, producer) = match logged {
            CoordinatorLogEntry::Record(record, producer) => (record, producer),
            CoordinatorLogEntry::Marker(marker, producer) => {
                for (key, offset) in self.pending.end_transaction(producer.id, marker) {
                    self.set_offset(key, offset);
                }
                return Ok(());
            }
        };
        if record.key.starts_with(&assigned::records::RECORD_TYPE.to_be_bytes()) {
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
                        self.pending.supersede(&key);
                        self.set_offset(key, offset);
                    }
                }
            }
            GroupRecord::Offset { group_id, topic, partition, offset: None } => {
                self.remove_offset(&group_id, &topic, partition);
                self.pending.supersede(&(group_id, topic, partition));
            }
            GroupRecord::ShareGroup { group_id, metadata } => {
                self.update_share_group(group_id, |share| share.metadata = metadata);
            }
            GroupRecord::ShareMember { group_id, member_id, member: Some(member) } => {
                self.update_share_group(group_id, |share| {
                    share.members.insert(member_id, member);
                });
            }
            GroupRecord::ShareMember { group_id, member_id, member: None } => {
                self.update_share_group(group_id, |share| {
                    share.members.remove(&member_id);
                });
            }
        }
        Ok(())
    }

    fn set_offset(&mut self, (group_id, topic, partition): OffsetKey, offset: OffsetCommitValue) {
        self.offsets.entry(group_id).or_default().entry(topic).or_default().insert(partition, offset);
    }

    fn update_share_group(&mut self, group_id: String, update: impl FnOnce(&mut ShareGroupDurable)) {
        let mut share = self.shares.remove(&group_id).unwrap_or_default();
        update(&mut share);
        if share != ShareGroupDurable::default() {
            self.shares.insert(group_id, share);
        }
    }

    /// Removes a committed offset and any map that becomes empty, so that states with the same offsets compare
    /// equal.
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

    /// Returns a group's committed offset for a partition, if it has one.
    pub fn offset(
        &self,
        group_id: &str,
        topic: &str,
        partition: PartitionIndex,
    ) -> Option<&OffsetCommitValue> {
        self.offsets.get(group_id)?.get(topic)?.get(&partition)
    }

    /// Returns whether the log contains classic group metadata, committed offsets or pending transactional
    /// offsets for this group id.
    pub fn contains_group(&self, group_id: &str) -> bool {
        self.groups.contains_key(group_id)
            || self.offsets.contains_key(group_id)
            || self.pending.partitions_for_group(group_id).next().is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::super::records::{group_tombstone, offset_record, offset_tombstone};
    use super::*;

    #[test]
    fn replay_accepts_tombstones_left_by_compaction() {
        let mut durable = GroupDurable::default();
        durable.replay(CoordinatorLogEntry::non_transactional(&group_tombstone("never seen"))).unwrap();
        durable
            .replay(CoordinatorLogEntry::non_transactional(&offset_tombstone(
                "never seen",
                "t",
                PartitionIndex(0),
            )))
            .unwrap();
        let offset = OffsetCommitValue { offset: 1, ..OffsetCommitValue::default() };
        durable
            .replay(CoordinatorLogEntry::non_transactional(&offset_record(
                "g",
                "t",
                PartitionIndex(0),
                &offset,
            )))
            .unwrap();
        assert!(durable.contains_group("g"));
        durable
            .replay(CoordinatorLogEntry::non_transactional(&offset_tombstone("g", "t", PartitionIndex(0))))
            .unwrap();
        assert_eq!(durable, GroupDurable::default());
    }
}
