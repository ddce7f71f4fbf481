//! Removal of committed offsets: by an OffsetDelete request, by expiration, or when their topic or group is
//! deleted.

use highwater_protocol::messages::{
    OffsetCommitValue, OffsetDeleteRequest, OffsetDeleteRequestTopic, OffsetDeleteResponse,
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use highwater_protocol::{ErrorCode, Uuid};

use super::super::classic::{ClassicGroup, ClassicGroupState};
use super::super::{
    DeletedTopic, Group, GroupEvent, GroupPlanner, GroupReply, GroupTable, GroupTimer, records,
};
use super::copied::COPIED_EPOCH;
use crate::ids::{Offset, PartitionIndex, Token, TopicPartition};
use crate::metadata::MetadataImage;
use crate::share::REDRIVES_GROUP;
use crate::sorted::SortedMap;
use crate::time::Timestamp;
use crate::{guard, planted};

/// The time from which the retention period of a committed offset is measured.
#[derive(Clone, Copy)]
enum RetentionStart {
    Commit,
    /// Retention starts when the group became empty. Contains that time, or `Timestamp::NONE` if it is unknown,
    /// in which case the offset's commit time applies. For an offset that a mirror copied, the later of the two
    /// times applies.
    Emptied(Timestamp),
    /// Retention starts at the commit time or at the given time, whichever is later.
    AtLeast(Timestamp),
}

impl GroupPlanner<'_> {
    /// Plans an OffsetDelete (KIP-496): appends tombstones for the requested offsets, except in topics to which
    /// the group is subscribed, which get `GroupSubscribedToTopic`.
    pub(in super::super) fn delete_offsets(
        &mut self,
        groups: &GroupTable,
        token: Token,
        request: &OffsetDeleteRequest,
    ) {
        let response = match check_offsets_deletable(groups, &request.group_id) {
            Ok(group) => {
                let topics = request
                    .topics
                    .iter()
                    .map(|topic| self.delete_topic_offsets(&request.group_id, group, topic))
                    .collect();
                OffsetDeleteResponse { topics, ..OffsetDeleteResponse::default() }
            }
            Err(error_code) => OffsetDeleteResponse { error_code, ..OffsetDeleteResponse::default() },
        };
        self.plan.reply_after_commit(token, GroupReply::OffsetDelete(response));
    }

    fn delete_topic_offsets(
        &mut self,
        group_id: &str,
        group: &Group,
        topic: &OffsetDeleteRequestTopic,
    ) -> OffsetDeleteResponseTopic {
        let subscribed = group.is_subscribed_to(&topic.name);
        let error_code = if subscribed { ErrorCode::GroupSubscribedToTopic } else { ErrorCode::None };
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for partition in &topic.partitions {
            let partition = PartitionIndex(partition.partition_index);
            let has_offset = self.durable.offset(group_id, &topic.name, partition).is_some()
                || self.durable.pending.contains(group_id, &topic.name, partition);
            if !subscribed && has_offset {
                self.plan.append(records::offset_tombstone(group_id, &topic.name, partition));
            }
            partitions.push(OffsetDeleteResponsePartition { partition_index: partition.0, error_code });
        }
        OffsetDeleteResponseTopic { name: topic.name.clone(), partitions }
    }

    /// Appends tombstones for the committed and pending offsets of deleted topics (OF-06). Offsets of a topic
    /// that was recreated under the same name are retained.
    pub(in super::super) fn delete_offsets_of_topics(&mut self, token: Token, topics: &[DeletedTopic]) {
        let topics = planted!(OffsetTopicId, &[][..], topics);
        for ((group_id, name, partition), offset) in self.durable.pending.newest() {
            if topics.iter().any(|topic| topic.topic_id == offset.topic_id) {
                self.plan.append(records::offset_tombstone(group_id, name, *partition));
            }
        }
        for (group_id, offsets) in &self.durable.offsets {
            for topic in topics {
                for (partition, offset) in offsets.get(&topic.name).into_iter().flatten() {
                    // A tombstone would also delete a pending offset of the recreated topic.
                    if (offset.topic_id == Uuid::ZERO || offset.topic_id == topic.topic_id)
                        && !self.durable.pending.contains(group_id, &topic.name, *partition)
                    {
                        self.plan.append(records::offset_tombstone(group_id, &topic.name, *partition));
                    }
                }
            }
        }
        self.plan.reply_after_commit(token, GroupReply::TopicsDeleted(()));
    }

    /// Appends tombstones for all committed and pending offsets of a group that is being deleted.
    pub(in super::super) fn delete_all_offsets(&mut self, group_id: &str) {
        for (topic, partition) in self.durable.pending.partitions_for_group(group_id) {
            self.plan.append(records::offset_tombstone(group_id, topic, partition));
        }
        for (topic, partitions) in self.durable.offsets.get(group_id).into_iter().flatten() {
            for partition in partitions.keys() {
                self.plan.append(records::offset_tombstone(group_id, topic, *partition));
            }
        }
    }

    /// Finds the offsets that may expire under the default retention, and starts a check for expired offsets.
    ///
    /// A group keeps all its offsets in a topic while one of them points at a stored record, and for one more
    /// retention period, in which it can learn that its unread records were deleted. A log that is missing from
    /// `logs` may have such a record.
    pub(in super::super) fn note_log_bounds(
        &mut self,
        groups: &mut GroupTable,
        token: Token,
        image: &MetadataImage,
        logs: &SortedMap<TopicPartition, (Offset, Offset)>,
    ) {
        groups.unread_at.retain(|_, at| self.now.mono.since(*at) < self.config.offsets_retention);
        for (group_id, topics) in &self.durable.offsets {
            for (name, offsets) in topics {
                let key = (group_id.clone(), name.clone());
                let mut is_known = true;
                for (&partition, value) in offsets {
                    let Some(topic) = image.topic(name) else { break };
                    match logs.get(&TopicPartition { topic_id: topic.id, partition }) {
                        Some((start, end)) if (start.0..end.0).contains(&value.offset) => {
                            groups.unread_at.insert(key.clone(), self.now.mono);
                        }
                        Some(_) => {}
                        None => is_known &= !topic.partitions.contains_key(&partition),
                    }
                }
                if is_known && !groups.unread_at.contains_key(&key) {
                    groups.expirable.insert(key);
                }
            }
        }
        self.plan.arm(GroupTimer::OffsetExpiry, self.now.mono);
        self.plan.reply_now(token, GroupReply::LogBounds(()));
    }

    /// Removes expired offsets, and unused groups that have no offsets left. Re-arms the timer for the next
    /// check.
    pub(in super::super) fn expire_offsets(&mut self, groups: &mut GroupTable) {
        self.arm_expiry();
        groups.copy_reported_at.retain(|_, at| self.now.mono.since(*at) < self.config.offsets_retention);
        let mut emptied = Vec::new();
        for (group_id, group) in groups.iter() {
            let (retention_start, is_unused) = match group {
                Group::Classic(group) => (retention_start(group), group.is_unused()),
                Group::Assigned(group) => (
                    Some(group.empty_since().map_or(RetentionStart::Commit, RetentionStart::AtLeast)),
                    group.is_empty(),
                ),
                Group::Share(_) => continue,
            };
            if self.expire_group_offsets(groups, group_id, group, retention_start) && is_unused {
                emptied.push(group_id.to_owned());
            }
        }
        // New records can arrive before the next check.
        groups.expirable.clear();
        for group_id in emptied {
            if self.durable.groups.contains_key(&group_id) {
                self.plan.append(records::group_tombstone(&group_id));
            }
            if self.durable.assigned.contains_key(&group_id) {
                self.delete_group_records(&group_id, []);
            }
            groups.remove(&group_id);
            self.plan.log_event(GroupEvent::Expired { group_id });
        }
    }

    pub(in super::super) fn arm_expiry(&mut self) {
        let deadline = self.now.mono + self.config.offsets_retention_check_interval;
        self.plan.arm(GroupTimer::OffsetExpiry, deadline);
    }

    /// Appends tombstones for the group's expired offsets. Returns `true` if the group has no committed or
    /// pending offsets left.
    fn expire_group_offsets(
        &mut self,
        groups: &GroupTable,
        group_id: &str,
        group: &Group,
        retention_start: Option<RetentionStart>,
    ) -> bool {
        let has_no_pending = self.durable.pending.partitions_for_group(group_id).next().is_none();
        let Some(topics) = self.durable.offsets.get(group_id) else { return has_no_pending };
        let Some(retention_start) = retention_start.filter(|_| group_id != REDRIVES_GROUP) else {
            return false;
        };
        let mut all_expired = has_no_pending;
        for (topic, partitions) in topics {
            let is_in_use = group.is_subscribed_to(topic) || groups.copy_reported_at.contains_key(topic);
            let is_spared = self.config.spares_unread_offsets
                && !groups.expirable.contains(&(group_id.to_owned(), topic.clone()));
            for (partition, offset) in partitions {
                // A commit can set its own retention.
                if !is_in_use
                    && (!is_spared || offset.expire_timestamp != Timestamp::NONE.0)
                    && self.is_expired(offset, retention_start)
                    && !self.durable.pending.contains(group_id, topic, *partition)
                {
                    self.plan.append(records::offset_tombstone(group_id, topic, *partition));
                } else {
                    all_expired = false;
                }
            }
        }
        all_expired
    }

    fn is_expired(&self, offset: &OffsetCommitValue, retention_start: RetentionStart) -> bool {
        let now = self.now.wall;
        if offset.expire_timestamp != Timestamp::NONE.0 {
            return now.0 >= offset.expire_timestamp;
        }
        let start = match retention_start {
            // A mirror renews copied offsets even for a group that once had local members, so a later write
            // restarts the retention period.
            RetentionStart::Emptied(time) if offset.leader_epoch == COPIED_EPOCH => {
                time.max(Timestamp(offset.commit_timestamp))
            }
            RetentionStart::Emptied(time) if time != Timestamp::NONE => time,
            RetentionStart::AtLeast(time) => Timestamp(time.0.max(offset.commit_timestamp)),
            _ => Timestamp(offset.commit_timestamp),
        };
        let retention_ms = i64::try_from(self.config.offsets_retention.as_millis()).unwrap_or(i64::MAX);
        now.ms_since(start) >= retention_ms
    }
}

fn check_offsets_deletable<'a>(groups: &'a GroupTable, group_id: &str) -> Result<&'a Group, ErrorCode> {
    let group = groups.find(group_id).ok_or(ErrorCode::GroupIdNotFound)?;
    // The coordinator knows the subscribed topics only for groups that use the consumer protocol.
    if matches!(group, Group::Classic(group) if !group.is_empty() && !group.uses_consumer_protocol()) {
        return Err(ErrorCode::NonEmptyGroup);
    }
    Ok(group)
}

/// Returns when the retention period of a classic group's offsets starts (KIP-211).
///
/// Returns `None` if no offset may expire, because the group has members and the coordinator cannot determine
/// which topics they consume. This includes a rebalancing group, which temporarily has no subscription (OF-05).
fn retention_start(group: &ClassicGroup) -> Option<RetentionStart> {
    if group.protocol_type.is_none() {
        return Some(RetentionStart::Commit);
    }
    if group.is_empty() {
        return Some(RetentionStart::Emptied(group.state_timestamp));
    }
    let is_subscription_known = group.uses_consumer_protocol() && group.is_subscription_known();
    guard!(OffsetExpiryStable, is_subscription_known && group.state == ClassicGroupState::Stable)
        .then_some(RetentionStart::Commit)
}
