//! Committed offsets that a mirror copies from a source cluster.
//!
//! In each topic, a group's offsets follow the source until the group becomes active in that topic on this
//! cluster, by consuming it or committing to it. From then on, the mirror no longer overwrites them.

use highwater_protocol::messages::{OffsetCommitRequest, OffsetCommitRequestTopic, OffsetCommitValue};
use highwater_protocol::{ErrorCode, Uuid};
use serde::{Deserialize, Serialize};

use super::super::classic::ClassicGroup;
use super::super::records::STRING_BYTES_MAX;
use super::super::{Group, GroupPlanner, GroupReply, GroupTable, records};
use crate::coordinator::{CoordinatorRecord, batch_bytes};
use crate::guard;
use crate::ids::{Offset, PartitionIndex, Token, TopicId};
use crate::sorted::{SortedMap, SortedSet};
use crate::time::Timestamp;

/// The leader epoch value that marks a stored offset as copied by a mirror. Clients receive -1 instead: the
/// source's epochs are meaningless in this cluster, and the Java consumer receives no records while its
/// committed epoch is ahead of the partition's epoch.
pub(super) const COPIED_EPOCH: i32 = -2;

/// The sentinel offset that a mirror sends to the target cluster's group coordinator to delete a group's
/// committed offset in a partition.
pub const REMOVED_OFFSET: Offset = Offset(-1);

/// The outcome of a mirror's request to store a group's offsets in the target cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyOffsetsOutcome {
    /// The coordinator accepted the copied offsets of all topics in the request.
    Accepted,
    /// The group is active in at least one of the request's topics in the mirror's target cluster. `CopyOffsets`
    /// skips the topics that the group consumes or has committed to, and stores the rest. `AttachOffsets` returns
    /// this only if the group is consuming one of the topics, and then stores nothing.
    ActiveInTarget,
}

/// A group's offsets and activity in the mirrored topics of the target cluster, as the group coordinator
/// reports them to the mirror.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirroredGroupStatus {
    /// The group's id.
    pub id: String,
    /// Whether the group is a share group. The share coordinator stores a share group's start offsets, so the
    /// group coordinator leaves `topics` empty.
    pub is_share: bool,
    /// Whether the consumer group has members in the mirror's target cluster. A client that was issued a member
    /// id and is about to rejoin also counts. Always `false` for a share group.
    pub has_members: bool,
    /// The mirrored topics in which the group has offsets or which it is consuming.
    pub topics: SortedMap<TopicId, MirroredGroupTopic>,
}

/// A group's offsets and activity in one mirrored topic of the target cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirroredGroupTopic {
    /// Whether the group is consuming the mirrored topic in the target cluster, or has committed its own
    /// offsets for the topic there. If so, the mirror does not overwrite those offsets.
    pub is_active_locally: bool,
    /// The committed offset and its metadata string for each partition.
    pub offsets: SortedMap<PartitionIndex, (Offset, String)>,
}

/// The names of the copies in which each group waits for its saved offsets, by group id.
type WaitingGroups = SortedMap<String, Vec<String>>;

fn is_waiting(waiting: &WaitingGroups, group_id: &str, topic: &str) -> bool {
    waiting.get(group_id).is_some_and(|topics| topics.iter().any(|name| name == topic))
}

impl GroupPlanner<'_> {
    /// Plans the write of offsets that a mirror copied, skipping topics in which the group is active locally.
    /// An unchanged offset is rewritten only to keep it from expiring.
    pub(in super::super) fn copy_offsets(
        &mut self,
        groups: &mut GroupTable,
        token: Token,
        request: &OffsetCommitRequest,
    ) {
        let follows_source = |topic: &&OffsetCommitRequestTopic| {
            guard!(
                CopiedOffsetsSpareMovedGroup,
                !self.is_active_locally(groups, &request.group_id, &topic.name, topic.topic_id)
            )
        };
        let topics = Vec::from_iter(request.topics.iter().filter(follows_source));
        let outcome = if topics.len() == request.topics.len() {
            CopyOffsetsOutcome::Accepted
        } else {
            CopyOffsetsOutcome::ActiveInTarget
        };
        let appended = self.append_copied(groups, &request.group_id, &topics, COPIED_EPOCH);
        self.plan.reply_after_commit(token, GroupReply::CopyOffsets(appended.map(|()| outcome)));
    }

    /// Plans to overwrite a group's offsets with those that a mirror copied, even if the group has committed
    /// its own, so that they follow the source cluster again. Writes nothing if the group is currently
    /// consuming any of the topics on this cluster.
    pub(in super::super) fn attach_offsets(
        &mut self,
        groups: &mut GroupTable,
        token: Token,
        request: &OffsetCommitRequest,
    ) {
        let group_id = &request.group_id;
        let topics = Vec::from_iter(&request.topics);
        let outcome = if topics.iter().any(|topic| self.is_consuming(groups, group_id, &topic.name)) {
            Ok(CopyOffsetsOutcome::ActiveInTarget)
        } else {
            self.append_copied(groups, group_id, &topics, COPIED_EPOCH).map(|()| CopyOffsetsOutcome::Accepted)
        };
        self.plan.reply_after_commit(token, GroupReply::AttachOffsets(outcome));
    }

    /// Plans to store the offsets from a deleted copy as the group's own, so that the mirror does not overwrite
    /// them. Writes nothing if a share group has taken the group's id.
    pub(in super::super) fn restore_offsets(
        &mut self,
        groups: &mut GroupTable,
        token: Token,
        request: &OffsetCommitRequest,
    ) {
        let group_id = &request.group_id;
        let topics = Vec::from_iter(&request.topics);
        let outcome = if matches!(groups.find(group_id), Some(Group::Share(_))) {
            Ok(CopyOffsetsOutcome::ActiveInTarget)
        } else {
            self.append_copied(groups, group_id, &topics, -1).map(|()| CopyOffsetsOutcome::Accepted)
        };
        self.plan.reply_after_commit(token, GroupReply::RestoreOffsets(outcome));
    }

    /// Replies with each group's offsets and activity in the mirrored `topics`, and rewrites copied offsets
    /// that would otherwise expire.
    ///
    /// The groups' own offsets in the `copies` stop expiring, too. A group that waits for a promotion would otherwise
    /// fall back to its older offsets at the source.
    ///
    /// A `waiting` group has not received its copied offsets, so they do not become its own.
    pub(in super::super) fn report_mirrored_offsets(
        &mut self,
        groups: &mut GroupTable,
        token: Token,
        topics: &SortedMap<String, TopicId>,
        copies: Vec<String>,
        waiting: &WaitingGroups,
    ) {
        groups.copy_reported_at.extend(copies.into_iter().map(|topic| (topic, self.now.mono)));
        let ids = SortedSet::from_iter(
            groups.iter().map(|(id, _)| id).chain(self.durable.offsets.keys().map(String::as_str)),
        );
        let mut statuses =
            Vec::from_iter(ids.into_iter().map(|id| self.mirrored_group_status(groups, id, topics, waiting)));
        statuses.retain(|group| group.is_share || !group.topics.is_empty());
        self.renewal_records(groups, topics, waiting).into_iter().for_each(|record| self.plan.append(record));
        self.plan.reply_after_commit(token, GroupReply::MirroredOffsets(Ok(statuses)));
    }

    fn mirrored_group_status(
        &self,
        groups: &GroupTable,
        id: &str,
        topics: &SortedMap<String, TopicId>,
        waiting: &WaitingGroups,
    ) -> MirroredGroupStatus {
        let is_reading = |name: &str| self.is_consuming(groups, id, name) && !is_waiting(waiting, id, name);
        let mut status = MirroredGroupStatus { id: id.to_owned(), ..MirroredGroupStatus::default() };
        match groups.find(id) {
            Some(Group::Share(_)) => return MirroredGroupStatus { is_share: true, ..status },
            Some(Group::Classic(group)) => status.has_members = !group.is_unused(),
            Some(Group::Assigned(group)) => status.has_members = !group.is_empty(),
            None => {}
        }
        for (name, partitions) in self.durable.offsets.get(id).into_iter().flatten() {
            let Some(topic_id) = topics.get(name) else { continue };
            let offsets =
                partitions.iter().filter(|(_, value)| super::matches_topic_id(value, Uuid(topic_id.0)));
            let offsets = SortedMap::from_iter(
                offsets.map(|(index, value)| (*index, (Offset(value.offset), value.metadata.clone()))),
            );
            let is_active_locally = self.has_committed(id, name, Uuid(topic_id.0)) || is_reading(name);
            if is_active_locally || !offsets.is_empty() {
                status.topics.insert(*topic_id, MirroredGroupTopic { is_active_locally, offsets });
            }
        }
        if status.has_members {
            for (_, topic_id) in topics.iter().filter(|(name, _)| is_reading(name)) {
                status.topics.entry(*topic_id).or_default().is_active_locally = true;
            }
        }
        status
    }

    /// Returns records that rewrite the offsets that a mirror copied in `topics`, so that they do not expire.
    /// The records fill at most one batch. The remaining offsets are renewed when the mirror next queries the
    /// offsets.
    ///
    /// If a member in this cluster subscribes to the topic, the record turns the copy into the group's own
    /// offset. In an idle topic the member may never commit, and it still needs the offset after the source
    /// cluster has dropped it.
    fn renewal_records(
        &self,
        groups: &GroupTable,
        topics: &SortedMap<String, TopicId>,
        waiting: &WaitingGroups,
    ) -> Vec<CoordinatorRecord> {
        let (mut renewals, mut bytes) = (Vec::new(), 0);
        for (group_id, offsets) in &self.durable.offsets {
            for (topic, partitions) in offsets.iter().filter(|(topic, _)| topics.contains_key(*topic)) {
                let is_subscribed = match groups.find(group_id) {
                    Some(Group::Classic(group)) => {
                        !group.is_empty() && group.is_subscription_known() && group.is_subscribed_to(topic)
                    }
                    other => other.is_some_and(|group| group.is_subscribed_to(topic)),
                };
                let is_adopted = is_subscribed && !is_waiting(waiting, group_id, topic);
                let leader_epoch = if is_adopted { -1 } else { COPIED_EPOCH };
                for (index, old) in partitions {
                    // Skip partitions with a pending offset: a later record would override the offset that the
                    // transaction is about to commit.
                    let is_due =
                        old.leader_epoch == COPIED_EPOCH && (is_adopted || !self.is_recently_written(old));
                    if !is_due || self.durable.pending.contains(group_id, topic, *index) {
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
    fn is_recently_written(&self, offset: &OffsetCommitValue) -> bool {
        let renew_after_ms = i64::try_from(self.config.offsets_retention.as_millis() / 2).unwrap_or(i64::MAX);
        self.now.wall.ms_since(Timestamp(offset.commit_timestamp)) < renew_after_ms
    }

    fn append_copied(
        &mut self,
        groups: &mut GroupTable,
        group_id: &str,
        topics: &[&OffsetCommitRequestTopic],
        leader_epoch: i32,
    ) -> Result<(), ErrorCode> {
        if group_id.len() > STRING_BYTES_MAX {
            return Err(ErrorCode::InvalidGroupId);
        }
        let records = self.copied_records(group_id, topics, leader_epoch)?;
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
    /// Always `true` for a share group.
    fn is_consuming(&self, groups: &GroupTable, group_id: &str, topic: &str) -> bool {
        let has_reader = match groups.find(group_id) {
            None => false,
            Some(Group::Classic(group)) => {
                !group.is_unused() && (!group.is_subscription_known() || group.is_subscribed_to(topic))
            }
            Some(Group::Assigned(group)) => group.is_subscribed_to(topic),
            Some(Group::Share(_)) => true,
        };
        has_reader || self.durable.pending.partitions_for_group(group_id).any(|(pending, _)| pending == topic)
    }

    /// Whether the group is consuming `topic` on this cluster, or has committed its own offsets for the topic
    /// here.
    fn is_active_locally(&self, groups: &GroupTable, group_id: &str, topic: &str, topic_id: Uuid) -> bool {
        // Some clients, such as Flink, commit without ever joining the group.
        self.has_committed(group_id, topic, topic_id) || self.is_consuming(groups, group_id, topic)
    }

    /// Whether the group has its own offsets for `topic`. Offsets in a deleted topic of the same name do not count.
    /// They remain if the coordinator was offline during the deletion.
    fn has_committed(&self, group_id: &str, topic: &str, topic_id: Uuid) -> bool {
        let offsets = self.durable.offsets.get(group_id).and_then(|topics| topics.get(topic));
        offsets.into_iter().flatten().any(|(_, offset)| {
            offset.leader_epoch != COPIED_EPOCH && super::matches_topic_id(offset, topic_id)
        })
    }

    fn copied_records(
        &self,
        group_id: &str,
        topics: &[&OffsetCommitRequestTopic],
        leader_epoch: i32,
    ) -> Result<Vec<CoordinatorRecord>, ErrorCode> {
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
                    leader_epoch,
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
                let is_up_to_date = old.is_some_and(|old| {
                    self.is_recently_written(old)
                        && (old.offset, old.leader_epoch, &old.metadata, old.topic_id)
                            == (new.offset, new.leader_epoch, &new.metadata, new.topic_id)
                });
                if !is_up_to_date {
                    records.push(records::offset_record(group_id, &topic.name, index, &new));
                }
            }
        }
        Ok(records)
    }
}
