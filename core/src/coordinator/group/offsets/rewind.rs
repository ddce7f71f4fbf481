//! Lowers the committed offsets that refer to records which a power loss has removed.
//!
//! A durable offset can outlive the records of a non-durable topic. New records then reuse their offsets, and the
//! group would skip them.

use serde::{Deserialize, Serialize};

use super::super::{GroupEvent, GroupPlanner, GroupReply};
use super::copied::COPIED_EPOCH;
use crate::ids::{Offset, Token, TopicPartition};
use crate::sorted::SortedMap;
use crate::time::Timestamp;

/// A log whose replica has become the leader for the first time after a power loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResumedLog {
    pub partition: TopicPartition,
    /// The log end offset before the leader's first append.
    pub end: Offset,
    /// The time at which the replica became the leader. Later commits refer to the new records.
    pub resumed_at: Timestamp,
}

impl GroupPlanner<'_> {
    /// Lowers each offset that was already beyond the end of its log when that log resumed. A repeated or late
    /// request changes no later commit.
    pub(in super::super) fn rewind_offsets(&mut self, token: Token, logs: &[ResumedLog]) {
        let logs: SortedMap<_, _> = logs.iter().map(|log| (log.partition, log)).collect();
        let lowered = self.durable.lower_commits(|_, topic_id, partition, commit| {
            let log = logs.get(&TopicPartition { topic_id: topic_id?, partition })?;
            // A mirror copies the lost records again, at their original offsets.
            let is_copied = commit.leader_epoch == COPIED_EPOCH;
            (!is_copied && Timestamp(commit.commit_timestamp) < log.resumed_at).then_some(log.end)
        });
        for (record, change) in lowered {
            self.plan.append(record);
            self.plan.log_event(GroupEvent::OffsetRewound(change));
        }
        self.plan.reply_after_commit(token, GroupReply::RewindOffsets(Ok(())));
    }
}
