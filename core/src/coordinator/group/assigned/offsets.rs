//! Validates offset commits and fetches for consumer groups and streams groups, and determines which committed
//! offsets are still in use.

use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{OffsetCommitRequest, OffsetCommitRequestTopic, OffsetFetchRequestGroup};

use super::records::{AssignedGroupKind, PartitionOrTask};
use super::{AssignedGroup, AssignedMember, SourceId};
use crate::guard;
use crate::time::Timestamp;

impl AssignedGroup {
    /// Checks that the sender of an OffsetCommit may commit for this group. An empty group accepts any commit
    /// with a negative epoch. Otherwise the sender must be a member that has not left temporarily.
    ///
    /// A member may send a commit just before a heartbeat gives it a new epoch. A commit with an older epoch is
    /// therefore accepted if the member has owned each of its partitions since that epoch (KIP-1251).
    pub(in super::super) fn check_commit(&self, request: &OffsetCommitRequest) -> Result<(), ErrorCode> {
        let epoch = request.generation_id_or_member_epoch;
        if epoch < 0 && self.is_empty() {
            return Ok(());
        }
        let member = self.members.get(&request.member_id).ok_or(ErrorCode::UnknownMemberId)?;
        let current = &member.current;
        let has_owned_since_epoch = |topic: &OffsetCommitRequestTopic| {
            let source = match self.header.kind {
                AssignedGroupKind::Consumer => Some(SourceId::from_be_bytes(topic.topic_id.0)),
                AssignedGroupKind::Streams => self.application.subtopology_reading(&topic.name),
            };
            let since = |index| current.assigned_epoch(PartitionOrTask::active(source?, index));
            topic
                .partitions
                .iter()
                .all(|partition| since(partition.partition_index).is_some_and(|since| since <= epoch))
        };
        let is_owner = epoch == current.epoch
            || (epoch < current.epoch && request.topics.iter().all(has_owned_since_epoch));
        if guard!(AssignmentEpoch, is_owner && !current.is_offline) {
            Ok(())
        } else {
            Err(member.stale_epoch_error())
        }
    }

    /// Checks the member id and epoch of an OffsetFetch request, if it has both. Epochs back to the member's
    /// previous epoch are also accepted, because reading offsets is harmless, and some clients interpret an
    /// error as "no committed offset".
    pub(in super::super) fn check_fetch(&self, request: &OffsetFetchRequestGroup) -> Result<(), ErrorCode> {
        let Some(member_id) = request.member_id.as_ref().filter(|_| request.member_epoch >= 0) else {
            return Ok(());
        };
        let member = self.members.get(member_id).ok_or(ErrorCode::UnknownMemberId)?;
        let accepted_epochs = member.current.previous_epoch..=member.current.epoch;
        if guard!(MemberEpoch, accepted_epochs.contains(&request.member_epoch)) {
            Ok(())
        } else {
            Err(member.stale_epoch_error())
        }
    }

    /// Returns whether a member may be reading `topic`. A pattern that has not been matched yet counts as
    /// matching every topic.
    pub(in super::super) fn is_subscribed_to(&self, topic: &str) -> bool {
        let may_match = |pattern: &String| {
            self.pattern_matches.get(pattern).is_none_or(|matches| matches.topics.contains(topic))
        };
        let is_subscriber = |member: &AssignedMember| {
            member.profile.topics.contains(topic) || member.profile.pattern.as_ref().is_some_and(may_match)
        };
        self.members.values().any(is_subscriber)
            || (!self.is_empty() && self.application.subtopology_reading(topic).is_some())
    }

    /// Returns the time at which the group became empty, or `None` if it has members.
    pub(in super::super) fn empty_since(&self) -> Option<Timestamp> {
        self.is_empty().then_some(Timestamp(self.header.epoch_start_ms))
    }
}

impl AssignedMember {
    const fn stale_epoch_error(&self) -> ErrorCode {
        if self.is_classic() { ErrorCode::IllegalGeneration } else { ErrorCode::StaleMemberEpoch }
    }
}
