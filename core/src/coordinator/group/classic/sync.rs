//! Plans SyncGroup requests, with which the leader of a classic group supplies the assignment and each member
//! receives its part.

use bytes::Bytes;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{SyncGroupRequest, SyncGroupRequestAssignment, SyncGroupResponse};

use super::super::assigned::AssignedGroup;
use super::super::{GroupEvent, GroupPlanner, GroupReply, GroupTimer, Groups, records};
use super::{ClassicGroup, ClassicGroupState};
use crate::coordinator::batch_bytes;
use crate::ids::Token;
use crate::sorted::SortedMap;

/// The first version of SyncGroup in which the client must send the protocol type and name that it expects
/// (KIP-559).
const PROTOCOL_NAMED_VERSION: i16 = 5;

impl GroupPlanner<'_> {
    /// Plans a SyncGroup request.
    pub(in super::super) fn sync(
        &mut self,
        groups: &mut Groups,
        token: Token,
        api_version: i16,
        request: SyncGroupRequest,
    ) {
        let names_missing = request.protocol_type.is_none() || request.protocol_name.is_none();
        if request.group_id.is_empty() {
            return self.refuse_sync(token, ErrorCode::InvalidGroupId);
        }
        if api_version >= PROTOCOL_NAMED_VERSION && names_missing {
            return self.refuse_sync(token, ErrorCode::InconsistentGroupProtocol);
        }
        if let Some(group) = groups.get::<AssignedGroup>(&request.group_id) {
            return match self.sync_assigned(group, request) {
                Ok(answer) => self.plan.reply_committed(token, GroupReply::SyncGroup(answer)),
                Err(error) => self.refuse_sync(token, error),
            };
        }
        let Some(group) = groups.get_mut::<ClassicGroup>(&request.group_id) else {
            return self.refuse_sync(token, ErrorCode::UnknownMemberId);
        };
        if let Err(error) = check_sync(group, &request) {
            return self.refuse_sync(token, error);
        }
        match group.state {
            ClassicGroupState::Empty => self.refuse_sync(token, ErrorCode::UnknownMemberId),
            ClassicGroupState::PreparingRebalance { .. } => {
                self.refuse_sync(token, ErrorCode::RebalanceInProgress);
            }
            ClassicGroupState::CompletingRebalance => {
                self.synced(group, &request.member_id);
                self.park_sync(group, &request.member_id, token);
                if group.is_leader(&request.member_id) {
                    self.assign(group, &request.member_id, request.assignments);
                }
            }
            // This also serves a member that retries because its first response was lost.
            ClassicGroupState::Stable => {
                self.synced(group, &request.member_id);
                let answer = assignment_of(group, &request.member_id);
                self.plan.reply_committed(token, GroupReply::SyncGroup(answer));
            }
        }
    }

    fn synced(&mut self, group: &mut ClassicGroup, member_id: &str) {
        group.pending_sync.remove(member_id);
        if group.pending_sync.is_empty() {
            self.plan.cancel(GroupTimer::Sync { group_id: group.group_id.clone() });
        }
    }

    fn park_sync(&mut self, group: &mut ClassicGroup, member_id: &str, token: Token) {
        let again =
            SyncGroupResponse { error_code: ErrorCode::RebalanceInProgress, ..SyncGroupResponse::default() };
        self.answer_sync(group, member_id, again);
        group.members.get_mut(member_id).expect("the syncing client is a member").sync = Some(token);
    }

    /// Applies the leader's assignment: logs the generation, makes the group stable, and responds to all parked
    /// SyncGroup requests once the record is committed. Starts another rebalance if the record is too large.
    fn assign(
        &mut self,
        group: &mut ClassicGroup,
        leader: &str,
        assignments: Vec<SyncGroupRequestAssignment>,
    ) {
        let mut given: SortedMap<String, Bytes> =
            assignments.into_iter().map(|given| (given.member_id, given.assignment)).collect();
        for member in group.members.values_mut() {
            member.assignment = given.remove(&member.member_id).unwrap_or_default();
        }
        let record = records::group_record(&group.group_id, &group.to_record());
        if batch_bytes([&record]) > self.config.append_bytes_max {
            // Kafka fails the append and rebalances. Do the same without attempting the append.
            self.refuse_assignment(group, ErrorCode::UnknownServerError);
            return self.prepare_rebalance(group, leader, "assigned more than one record can hold");
        }
        self.plan.append(record);
        self.transition(group, ClassicGroupState::Stable);
        self.plan.event(GroupEvent::Stabilized {
            group_id: group.group_id.clone(),
            generation: group.generation,
            members: group.members.len(),
            leader: leader.to_owned(),
        });
        for member_id in group.members.keys().cloned().collect::<Vec<_>>() {
            let token = group.members.get_mut(&member_id).expect("the id belongs to a member").sync.take();
            if let Some(token) = token {
                let answer = assignment_of(group, &member_id);
                self.plan.reply_committed(token, GroupReply::SyncGroup(answer));
                // The session could not expire while the request was parked. Restart its timer now.
                self.arm_session(group, &member_id);
            }
        }
    }

    fn refuse_sync(&mut self, token: Token, error: ErrorCode) {
        let answer = SyncGroupResponse { error_code: error, ..SyncGroupResponse::default() };
        self.plan.reply_now(token, GroupReply::SyncGroup(answer));
    }
}

fn check_sync(group: &ClassicGroup, request: &SyncGroupRequest) -> Result<(), ErrorCode> {
    group.check_member(&request.member_id, request.group_instance_id.as_deref())?;
    group.check_generation(request.generation_id)?;
    let differs = |theirs: &Option<String>, ours: &Option<String>| theirs.is_some() && theirs != ours;
    if differs(&request.protocol_type, &group.protocol_type)
        || differs(&request.protocol_name, &group.protocol)
    {
        return Err(ErrorCode::InconsistentGroupProtocol);
    }
    Ok(())
}

fn assignment_of(group: &ClassicGroup, member_id: &str) -> SyncGroupResponse {
    SyncGroupResponse {
        protocol_type: group.protocol_type.clone(),
        protocol_name: group.protocol.clone(),
        assignment: group.members[member_id].assignment.clone(),
        ..SyncGroupResponse::default()
    }
}
