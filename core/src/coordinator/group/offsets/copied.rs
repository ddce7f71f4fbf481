//! Offsets that a mirror brings from another cluster. In each topic they follow the source until the group works on it here.

use highwater_protocol::messages::{OffsetCommitRequest, OffsetCommitRequestTopic, OffsetCommitValue};
use highwater_protocol::{ErrorCode, Uuid};
use serde::{Deserialize, Serialize};

use super::super::classic::ClassicGroup;
use super::super::records::STRING_BYTES_MAX;
use super::super::{Group, GroupPlanner, GroupReply, Groups, records};
use crate::coordinator::{Record, batch_bytes};
use crate::guard;
use crate::ids::{Offset, PartitionIndex, Token, TopicId};
use crate::sorted::{SortedMap, SortedSet};
use crate::time::Timestamp;

/// Stands in the place of the leader epoch, and marks an offset as copied. Clients are told −1: the source's epochs mean nothing
/// here, and Java's consumer gets no record while its committed epoch is ahead of the partition's.
pub(super) const COPIED_EPOCH: i32 = -2;

/// Among copied offsets, this one says that the group has none in that partition any more.
pub const REMOVED_OFFSET: Offset = Offset(-1);

/// What became of a group's copied offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetsCopied {
    /// The group has them.
    Taken,
    /// The group works on one of the topics here, and keeps its own offsets in that one.
    WorksHere,
}

/// What a group has in the topics of a mirror.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldGroup {
    /// The group's id.
    pub id: String,
    /// Whether it is a share group. Its start offsets have another coordinator, so this one names no topics.
    pub is_share: bool,
    /// Whether it has a member now.
    pub has_members: bool,
    /// The topics in which it has offsets, or which it reads.
    pub topics: SortedMap<TopicId, HeldTopic>,
}

/// What a group has in one topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldTopic {
    /// Whether a member reads the topic here, or the group has committed there.
    pub works_here: bool,
    /// Each offset with its metadata.
    pub offsets: SortedMap<PartitionIndex, (Offset, String)>,
}

impl GroupPlanner<'_> {
    /// Plans the offsets of a mirror. Those that the group has already are written again only before they would expire.
    pub(in super::super) fn copy_offsets(
        &mut self,
        groups: &mut Groups,
        token: Token,
        request: &OffsetCommitRequest,
    ) {
        let follows = |topic: &&OffsetCommitRequestTopic| {
            guard!(CopiedOffsetsSpareMovedGroup, !self.works_here(groups, &request.group_id, &topic.name))
        };
        let topics = Vec::from_iter(request.topics.iter().filter(follows));
        let outcome = if topics.len() == request.topics.len() {
            OffsetsCopied::Taken
        } else {
            OffsetsCopied::WorksHere
        };
        let appended = self.append_copied(groups, &request.group_id, &topics);
        self.plan.reply_committed(token, GroupReply::CopyOffsets(appended.map(|()| outcome)));
    }

    /// Plans that a group follows the source again, unless it is reading one of the topics here right now.
    pub(in super::super) fn attach_offsets(
        &mut self,
        groups: &mut Groups,
        token: Token,
        request: &OffsetCommitRequest,
    ) {
        let (group_id, topics) = (&request.group_id, Vec::from_iter(&request.topics));
        let outcome = if topics.iter().any(|topic| self.is_reading(groups, group_id, &topic.name)) {
            Ok(OffsetsCopied::WorksHere)
        } else {
            self.append_copied(groups, group_id, &topics).map(|()| OffsetsCopied::Taken)
        };
        self.plan.reply_committed(token, GroupReply::AttachOffsets(outcome));
    }

    /// Tells what the groups have in these topics, and writes the copied offsets again that would expire.
    pub(in super::super) fn tell_mirrored_offsets(
        &mut self,
        groups: &Groups,
        token: Token,
        topics: &SortedMap<String, TopicId>,
    ) {
        let ids = SortedSet::from_iter(
            groups.iter().map(|(id, _)| id).chain(self.durable.offsets.keys().map(String::as_str)),
        );
        let mut held = Vec::from_iter(ids.into_iter().map(|id| self.held_group(groups, id, topics)));
        held.retain(|group| group.is_share || !group.topics.is_empty());
        self.renewals(groups, topics).into_iter().for_each(|record| self.plan.append(record));
        self.plan.reply_committed(token, GroupReply::MirroredOffsets(Ok(held)));
    }

    fn held_group(&self, groups: &Groups, id: &str, topics: &SortedMap<String, TopicId>) -> HeldGroup {
        let mut held = HeldGroup { id: id.to_owned(), ..HeldGroup::default() };
        match groups.any(id) {
            Some(Group::Share(_)) => return HeldGroup { is_share: true, ..held },
            Some(Group::Classic(group)) => held.has_members = !group.is_unused(),
            Some(Group::Assigned(group)) => held.has_members = !group.is_empty(),
            None => {}
        }
        for (name, partitions) in self.durable.offsets.get(id).into_iter().flatten() {
            let Some(topic_id) = topics.get(name) else { continue };
            let offsets = partitions.iter().filter(|(_, it)| super::is_of_topic(it, Uuid(topic_id.0)));
            let offsets =
                offsets.map(|(index, it)| (*index, (Offset(it.offset), it.metadata.clone()))).collect();
            held.topics
                .insert(*topic_id, HeldTopic { works_here: self.works_here(groups, id, name), offsets });
        }
        if held.has_members {
            for (_, topic_id) in topics.iter().filter(|(name, _)| self.is_reading(groups, id, name)) {
                held.topics.entry(*topic_id).or_default().works_here = true;
            }
        }
        held
    }

    /// One batch of them at most. The mirror's next round gets the rest.
    ///
    /// Offsets that a member relies on become the group's own. It may never commit in a quiet topic, and they have to outlive
    /// those at the source.
    fn renewals(&self, groups: &Groups, topics: &SortedMap<String, TopicId>) -> Vec<Record> {
        let (mut renewals, mut bytes) = (Vec::new(), 0);
        for (group_id, offsets) in &self.durable.offsets {
            for (topic, partitions) in offsets.iter().filter(|(topic, _)| topics.contains_key(*topic)) {
                let is_adopted = match groups.any(group_id) {
                    Some(Group::Classic(group)) => {
                        !group.is_empty() && group.knows_subscription() && group.is_subscribed_to(topic)
                    }
                    other => other.is_some_and(|group| group.is_subscribed_to(topic)),
                };
                let leader_epoch = if is_adopted { -1 } else { COPIED_EPOCH };
                for (index, old) in partitions {
                    // A later record would win over the offset that a transaction is about to commit.
                    let is_due = old.leader_epoch == COPIED_EPOCH && (is_adopted || !self.is_young(old));
                    if !is_due || self.durable.pending.holds(group_id, topic, *index) {
                        continue;
                    }
                    let new =
                        OffsetCommitValue { leader_epoch, commit_timestamp: self.now.wall.0, ..old.clone() };
                    let record = records::offset_record(group_id, topic, *index, &new);
                    bytes += batch_bytes(std::slice::from_ref(&record));
                    if bytes > self.config.append_bytes_max {
                        return renewals;
                    }
                    renewals.push(record);
                }
            }
        }
        renewals
    }

    fn is_young(&self, offset: &OffsetCommitValue) -> bool {
        let renew_after_ms = i64::try_from(self.config.offsets_retention.as_millis() / 2).unwrap_or(i64::MAX);
        self.now.wall.ms_since(Timestamp(offset.commit_timestamp)) < renew_after_ms
    }

    fn append_copied(
        &mut self,
        groups: &mut Groups,
        group_id: &str,
        topics: &[&OffsetCommitRequestTopic],
    ) -> Result<(), ErrorCode> {
        if group_id.len() > STRING_BYTES_MAX {
            return Err(ErrorCode::InvalidGroupId);
        }
        let records = self.copied_records(group_id, topics)?;
        if batch_bytes(&records) > self.config.append_bytes_max {
            return Err(ErrorCode::InvalidCommitOffsetSize);
        }
        if !records.is_empty() {
            groups.get_or_create(group_id, || ClassicGroup::new(group_id));
        }
        records.into_iter().for_each(|record| self.plan.append(record));
        Ok(())
    }

    /// Whether a member or an open transaction may be about to commit in this topic.
    fn is_reading(&self, groups: &Groups, group_id: &str, topic: &str) -> bool {
        let has_reader = match groups.any(group_id) {
            None => false,
            Some(Group::Classic(group)) => {
                !group.is_unused() && (!group.knows_subscription() || group.is_subscribed_to(topic))
            }
            Some(Group::Assigned(group)) => group.is_subscribed_to(topic),
            Some(Group::Share(_)) => true,
        };
        has_reader || self.durable.pending.of_group(group_id).any(|(pending, _)| pending == topic)
    }

    fn works_here(&self, groups: &Groups, group_id: &str, topic: &str) -> bool {
        // Flink and others commit without ever joining.
        let offsets = self.durable.offsets.get(group_id).and_then(|topics| topics.get(topic));
        let has_committed =
            offsets.into_iter().flatten().any(|(_, offset)| offset.leader_epoch != COPIED_EPOCH);
        has_committed || self.is_reading(groups, group_id, topic)
    }

    fn copied_records(
        &self,
        group_id: &str,
        topics: &[&OffsetCommitRequestTopic],
    ) -> Result<Vec<Record>, ErrorCode> {
        let mut records = Vec::new();
        for topic in topics {
            for partition in &topic.partitions {
                let index = PartitionIndex(partition.partition_index);
                let old = self.durable.offset(group_id, &topic.name, index);
                if partition.committed_offset == REMOVED_OFFSET.0 {
                    records.extend(old.map(|_| records::offset_tombstone(group_id, &topic.name, index)));
                    continue;
                }
                let new = OffsetCommitValue {
                    offset: partition.committed_offset,
                    leader_epoch: COPIED_EPOCH,
                    // The source has taken it, so offset.metadata.max.bytes of this cluster has no say.
                    metadata: partition.committed_metadata.clone().unwrap_or_default(),
                    commit_timestamp: self.now.wall.0,
                    expire_timestamp: Timestamp::NONE.0,
                    topic_id: topic.topic_id,
                };
                if new.metadata.len() > STRING_BYTES_MAX {
                    return Err(ErrorCode::OffsetMetadataTooLarge);
                }
                let is_there = old.is_some_and(|old| {
                    self.is_young(old)
                        && (old.offset, old.leader_epoch, &old.metadata, old.topic_id)
                            == (new.offset, new.leader_epoch, &new.metadata, new.topic_id)
                });
                if !is_there {
                    records.push(records::offset_record(group_id, &topic.name, index, &new));
                }
            }
        }
        Ok(records)
    }
}
