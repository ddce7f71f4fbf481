//! Lowers the committed offsets that refer to records which a power loss has removed.
//!
//! A committed offset can outlive the records that an unclean election or a power loss removes. New records then reuse
//! their offsets, and the group would skip them.

use highwater_protocol::messages::OffsetCommitValue;
use serde::{Deserialize, Serialize};

use super::super::{GroupEvent, GroupPlanner, GroupReply, records};
use super::copied::COPIED_EPOCH;
use crate::ids::{LeaderEpoch, Offset, Token, TopicId, TopicPartition};
use crate::sorted::SortedMap;
use crate::time::Timestamp;

/// A log whose replica has become the leader for the first time after a power loss, an unclean election, a quorum
/// recovery or an adoption.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResumedLog {
    pub partition: TopicPartition,
    /// The log end offset before the leader's first append.
    pub end: Offset,
    /// The time at which the replica became the leader. Later commits refer to the new records.
    pub resumed_at: Timestamp,
    /// The epoch in which the replica became the leader. A queue's state from this epoch refers to the new records.
    pub leader_epoch: LeaderEpoch,
}

impl ResumedLog {
    /// Groups the logs of a request. After repeated power losses, it can name a partition more than once.
    pub(crate) fn by_partition(logs: &[Self]) -> SortedMap<TopicPartition, Vec<&Self>> {
        let mut resumptions: SortedMap<_, Vec<_>> = SortedMap::new();
        for log in logs {
            resumptions.entry(log.partition).or_default().push(log);
        }
        resumptions
    }
}

impl GroupPlanner<'_> {
    /// Lowers each offset that was already beyond the end of its log when that log resumed. A repeated or late
    /// request changes no later commit.
    pub(in super::super) fn rewind_offsets(&mut self, token: Token, logs: &[ResumedLog]) {
        let resumptions = ResumedLog::by_partition(logs);
        let lowered_to = |partition, commit: &OffsetCommitValue| {
            let logs =
                resumptions.get(&TopicPartition { topic_id: TopicId(commit.topic_id.0), partition })?;
            // A mirror copies the lost records again, at their original offsets.
            let is_copied = commit.leader_epoch == COPIED_EPOCH;
            let later = logs.iter().filter(|log| Timestamp(commit.commit_timestamp) < log.resumed_at);
            let end = later.map(|log| log.end).min()?;
            (!is_copied && Offset(commit.offset) > end).then_some(end)
        };
        // The coordinator cannot change the offset of an open transaction, but any later record supersedes it. The
        // group then stays at its last commit, which the next step lowers if necessary.
        for ((group_id, topic, partition), pending) in self.durable.pending.newest() {
            if lowered_to(*partition, pending).is_some() {
                self.plan.append(match self.durable.offset(group_id, topic, *partition) {
                    Some(committed) => records::offset_record(group_id, topic, *partition, committed),
                    None => records::offset_tombstone(group_id, topic, *partition),
                });
                self.plan.log_event(GroupEvent::PendingOffsetDropped {
                    group_id: group_id.clone(),
                    topic: topic.clone(),
                    partition: *partition,
                });
            }
        }
        for (record, change) in
            self.durable.lower_commits(|_, _, partition, commit| lowered_to(partition, commit))
        {
            self.plan.append(record);
            self.plan.log_event(GroupEvent::OffsetRewound(change));
        }
        self.plan.reply_after_commit(token, GroupReply::RewindOffsets(Ok(())));
    }
}
