//! Adjusts the groups of a backup when a cluster is restored from it.
//!
//! The partitions of a backup end at different points in time, so a group's committed offset can be beyond the
//! end of the restored partition. The group would then skip the new records below that offset, so the restore
//! lowers such offsets.
//!
//! The restore also removes all members. A consumer that outlived the old cluster then rejoins and fetches the
//! lowered offsets, and a new consumer does not have to wait for old sessions to expire.

use highwater_protocol::messages::{GroupMetadataValue, OffsetCommitValue};

use super::{GroupDurable, records};
use crate::coordinator::CoordinatorRecord;
use crate::ids::{LeaderEpoch, Offset, PartitionIndex, TopicId};
use crate::time::Timestamp;

/// A group's offset that is lowered to its partition's end offset, after a restore or a power loss.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoweredOffset {
    /// The id of the consumer group or share group.
    pub group_id: String,
    pub topic: String,
    pub partition: PartitionIndex,
    /// The group's old offset.
    pub from: Offset,
    /// The group's new offset, which is the partition's end offset.
    pub to: Offset,
}

impl GroupDurable {
    /// Finds each committed offset that is beyond the end of its restored partition. Returns the record that
    /// lowers it to the end offset, with a description of the change.
    ///
    /// `end_offset_of` receives a topic name, the topic id if the commit has one, and a partition index. It
    /// returns the partition's end offset, or `None` if the topic is not restored.
    pub fn lower_offsets(
        &self,
        end_offset_of: impl Fn(&str, Option<TopicId>, PartitionIndex) -> Option<Offset>,
    ) -> Vec<(CoordinatorRecord, LoweredOffset)> {
        self.lower_commits(|topic, topic_id, partition, _| end_offset_of(topic, topic_id, partition))
    }

    /// Like [`GroupDurable::lower_offsets`], but `end_offset_of` also receives the commit, and can exempt it.
    pub(super) fn lower_commits(
        &self,
        end_offset_of: impl Fn(&str, Option<TopicId>, PartitionIndex, &OffsetCommitValue) -> Option<Offset>,
    ) -> Vec<(CoordinatorRecord, LoweredOffset)> {
        let mut lowered = Vec::new();
        for (group_id, topics) in &self.offsets {
            for (topic, partitions) in topics {
                for (&partition, committed) in partitions {
                    let topic_id = (!committed.topic_id.is_zero()).then_some(TopicId(committed.topic_id.0));
                    let from = Offset(committed.offset);
                    let Some(to) =
                        end_offset_of(topic, topic_id, partition, committed).filter(|end| *end < from)
                    else {
                        continue;
                    };
                    // The committed leader epoch belongs to a lost record. A consumer that validated it would
                    // report a log truncation.
                    let value = OffsetCommitValue {
                        offset: to.0,
                        leader_epoch: LeaderEpoch::NONE.0,
                        ..committed.clone()
                    };
                    lowered.push((
                        records::offset_record(group_id, topic, partition, &value),
                        LoweredOffset {
                            group_id: group_id.clone(),
                            topic: topic.clone(),
                            partition,
                            from,
                            to,
                        },
                    ));
                }
            }
        }
        lowered
    }

    /// Returns the records that remove the offsets of topics that are not restored. They could otherwise apply to a later
    /// topic of the same name. `is_restored` receives a topic name, and the topic id if the commit has one.
    pub fn remove_orphaned_offsets(
        &self,
        is_restored: impl Fn(&str, Option<TopicId>) -> bool,
    ) -> Vec<CoordinatorRecord> {
        let mut removals = Vec::new();
        for (group_id, topics) in &self.offsets {
            for (topic, partitions) in topics {
                for (&partition, committed) in partitions {
                    let topic_id = (!committed.topic_id.is_zero()).then_some(TopicId(committed.topic_id.0));
                    if !is_restored(topic, topic_id) {
                        removals.push(records::offset_tombstone(group_id, topic, partition));
                    }
                }
            }
        }
        removals
    }

    /// Returns the records that remove all members from all groups. A classic, consumer or streams group that
    /// had members then counts as empty since `now`, so the retention period of its offsets starts again.
    pub fn remove_members(&self, now: Timestamp) -> Vec<CoordinatorRecord> {
        let mut removals = Vec::new();
        for (group_id, group) in self.groups.iter().filter(|(_, group)| !group.members.is_empty()) {
            let emptied = GroupMetadataValue {
                protocol_type: group.protocol_type.clone(),
                generation: group.generation.saturating_add(1),
                protocol: None,
                leader: None,
                current_state_timestamp: now.0,
                members: Vec::new(),
            };
            removals.push(records::group_record(group_id, &emptied));
        }
        for (group_id, group) in &self.assigned {
            removals.extend(group.remove_members(group_id, now));
        }
        for (group_id, group) in &self.shares {
            let members = group.members.keys();
            removals.extend(members.map(|member_id| records::share_member_tombstone(group_id, member_id)));
        }
        removals
    }
}
