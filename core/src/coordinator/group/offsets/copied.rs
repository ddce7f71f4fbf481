//! Committed offsets that a mirror copies from a source cluster.
//!
//! In each topic, a group's offsets follow the source until the group becomes active in that topic on this
//! cluster, by consuming it or committing to it. From then on, the mirror no longer overwrites them.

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

/// The leader epoch value that marks a stored offset as copied by a mirror. Clients receive -1 instead: the
/// source's epochs are meaningless in this cluster, and the Java consumer receives no records while its
/// committed epoch is ahead of the partition's epoch.
pub(super) const COPIED_EPOCH: i32 = -2;

/// The offset that a mirror sends to delete a group's committed offset in a partition.
pub const REMOVED_OFFSET: Offset = Offset(-1);

/// The outcome of a mirror's request to store a group's offsets in the target cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetsCopied {
    /// The coordinator accepted the copied offsets of all topics in the request.
    Taken,
    /// The group is active in at least one of the topics on this cluster, and keeps its own offsets for that
    /// topic.
    WorksHere,
}

/// A group's offsets and activity in the mirrored topics of the target cluster, as the group coordinator
/// reports them to the mirror.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldGroup {
    /// The group's id.
    pub id: String,
    /// Whether the group is a share group. The share coordinator stores a share group's start offsets, so the
    /// group coordinator leaves `topics` empty.
    pub is_share: bool,
    /// Whether the group currently has any members.
    pub has_members: bool,
    /// The mirrored topics in which the group has offsets or which it is consuming.
    pub topics: SortedMap<TopicId, HeldTopic>,
}

/// A group's offsets and activity in one mirrored topic of the target cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldTopic {
    /// Whether the group is consuming the topic on this cluster, or has committed its own offsets for the topic
    /// here.
    pub works_here: bool,
    /// The committed offset and its metadata string for each partition.
    pub offsets: SortedMap<PartitionIndex, (Offset, String)>,
}

impl GroupPlanner<'_> {
    /// Plans the write of offsets that a mirror copied, skipping topics in which the group is active locally.
    /// An unchanged offset is rewritten only to keep it from expiring.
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

    /// Plans to overwrite a group's offsets with copied offsets, so that the group follows the source again.
    /// Writes nothing if the group is currently consuming any of the topics on this cluster.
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

    /// Replies with each group's offsets and activity in the mirrored `topics`, and rewrites copied offsets
    /// that would otherwise expire.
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

    /// Returns records that rewrite copied offsets before they expire. The records fill at most one batch; the
    /// mirror's next round renews the rest.
    ///
    /// A copied offset that a local member relies on is adopted as the group's own. The member may never commit
    /// in an idle topic, and the offset must outlive the offset at the source.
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
                    // Skip partitions with a pending offset: a later record would override the offset that the
                    // transaction is about to commit.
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

    /// Whether less than half of the offset retention period has passed since `offset` was written.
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

    /// Whether a member or an open transaction of the group may be about to commit an offset for `topic`.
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

    /// Whether the group is consuming `topic` on this cluster, or has committed its own offsets for the topic
    /// here.
    fn works_here(&self, groups: &Groups, group_id: &str, topic: &str) -> bool {
        // Some clients, such as Flink, commit without ever joining the group.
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
                    // The source accepted this metadata, so this cluster's `offset.metadata.max.bytes` does not
                    // apply.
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
