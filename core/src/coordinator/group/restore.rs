//! What a restored cluster has to change in the groups of a backup.
//!
//! The partitions of a backup end at different moments, so a group may have committed an offset that its partition no longer
//! reaches. New records would get that offset, and the group would skip them. The members go, too: a consumer that outlived the
//! cluster then joins again and reads the lowered offsets, and a new one does not wait for sessions to expire.

use highwater_protocol::messages::{GroupMetadataValue, OffsetCommitValue};

use super::{GroupDurable, records};
use crate::coordinator::Record;
use crate::ids::{LeaderEpoch, Offset, PartitionIndex, TopicId};
use crate::time::Timestamp;

/// A group's position that a restore moves back to the end of its partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoweredOffset {
    /// The consumer group or share group.
    pub group_id: String,
    /// The topic's name.
    pub topic: String,
    pub partition: PartitionIndex,
    /// Where the backup has the group.
    pub from: Offset,
    /// The partition's end.
    pub to: Offset,
}

impl GroupDurable {
    /// The records that lower the offsets beyond their partition's end.
    ///
    /// `end_of` gets a topic's name, its id if the commit has one, and a partition. It gives `None` for a topic that is not restored.
    pub fn lower_offsets(
        &self,
        end_of: impl Fn(&str, Option<TopicId>, PartitionIndex) -> Option<Offset>,
    ) -> Vec<(Record, LoweredOffset)> {
        let mut lowered = Vec::new();
        for (group_id, topics) in &self.offsets {
            for (topic, partitions) in topics {
                for (&partition, committed) in partitions {
                    let topic_id = (!committed.topic_id.is_zero()).then_some(TopicId(committed.topic_id.0));
                    let from = Offset(committed.offset);
                    let Some(to) = end_of(topic, topic_id, partition).filter(|end| *end < from) else {
                        continue;
                    };
                    // The old epoch belongs to a record that is lost. A consumer that checked it would report a truncation.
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

    /// The records that remove all members. The groups are empty from `now` on, so their offsets get their full retention.
    pub fn remove_members(&self, now: Timestamp) -> Vec<Record> {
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
