//! Plans SyncGroup requests, with which the leader of a classic group supplies the assignment and each member
//! receives its part.

use bytes::Bytes;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{SyncGroupRequest, SyncGroupRequestAssignment, SyncGroupResponse};

use super::super::assigned::AssignedGroup;
use super::super::{GroupEvent, GroupPlanner, GroupReply, GroupTable, GroupTimer, records};
use super::{ClassicGroup, ClassicGroupState};
use crate::coordinator::batch_bytes;
use crate::ids::Token;
use crate::sorted::SortedMap;

/// The first version of SyncGroup in which the client must send the protocol type and name that it expects
/// (KIP-559).
const PROTOCOL_REQUIRED_VERSION: i16 = 5;

impl GroupPlanner<'_> {
    /// Validates a SyncGroup request, and responds with the member's assignment. In `CompletingRebalance` the
    /// response waits until the leader's SyncGroup has supplied the assignments of all members.
    pub(in super::super) fn sync(
        &mut self,
        groups: &mut GroupTable,
        token: Token,
        api_version: i16,
        request: SyncGroupRequest,
    ) {
        let is_protocol_missing = request.protocol_type.is_none() || request.protocol_name.is_none();
        if request.group_id.is_empty() {
            return self.reject_sync(token, ErrorCode::InvalidGroupId);
        }
        if api_version >= PROTOCOL_REQUIRED_VERSION && is_protocol_missing {
            return self.reject_sync(token, ErrorCode::InconsistentGroupProtocol);
        }
        if let Some(group) = groups.get::<AssignedGroup>(&request.group_id) {
            return match self.sync_assigned(group, request) {
                Ok(response) => self.plan.reply_after_commit(token, GroupReply::SyncGroup(response)),
                Err(error) => self.reject_sync(token, error),
            };
        }
        let Some(group) = groups.get_mut::<ClassicGroup>(&request.group_id) else {
            return self.reject_sync(token, ErrorCode::UnknownMemberId);
        };
        if let Err(error) = check_sync(group, &request) {
            return self.reject_sync(token, error);
        }
        match group.state {
            ClassicGroupState::Empty => self.reject_sync(token, ErrorCode::UnknownMemberId),
            ClassicGroupState::PreparingRebalance { .. } => {
                self.reject_sync(token, ErrorCode::RebalanceInProgress);
            }
            ClassicGroupState::CompletingRebalance => {
                self.mark_synced(group, &request.member_id);
                self.park_sync(group, &request.member_id, token);
                if group.is_leader(&request.member_id) {
                    self.apply_leader_assignment(group, &request.member_id, request.assignments);
                }
            }
            // This also serves a member that retries because its first response was lost.
            ClassicGroupState::Stable => {
                self.mark_synced(group, &request.member_id);
                let response = assignment_response(group, &request.member_id);
                self.plan.reply_after_commit(token, GroupReply::SyncGroup(response));
            }
        }
    }

    fn mark_synced(&mut self, group: &mut ClassicGroup, member_id: &str) {
        group.pending_sync.remove(member_id);
        if group.pending_sync.is_empty() {
            self.plan.cancel(GroupTimer::Sync { group_id: group.group_id.clone() });
        }
    }

    fn park_sync(&mut self, group: &mut ClassicGroup, member_id: &str, token: Token) {
        let superseded =
            SyncGroupResponse { error_code: ErrorCode::RebalanceInProgress, ..SyncGroupResponse::default() };
        self.fail_parked_sync(group, member_id, superseded);
        group.members.get_mut(member_id).expect("the syncing client is a member").parked_sync = Some(token);
    }

    /// Applies the group leader's assignment: logs the generation, makes the group stable, and responds to all
    /// waiting SyncGroup requests once the record is committed. If the record is too large, fails these
    /// requests and starts another rebalance.
    fn apply_leader_assignment(
        &mut self,
        group: &mut ClassicGroup,
        leader: &str,
        assignments: Vec<SyncGroupRequestAssignment>,
    ) {
        let mut supplied: SortedMap<String, Bytes> =
            assignments.into_iter().map(|supplied| (supplied.member_id, supplied.assignment)).collect();
        for member in group.members.values_mut() {
            member.assignment = supplied.remove(&member.member_id).unwrap_or_default();
        }
        let record = records::group_record(&group.group_id, &group.to_record());
        if batch_bytes([&record]) > self.config.append_bytes_max {
            // Kafka fails the append and rebalances. Do the same without attempting the append.
            self.abort_assignment(group, ErrorCode::UnknownServerError);
            return self.prepare_rebalance(group, leader, "assigned more than one record can hold");
        }
        self.plan.append(record);
        self.transition(group, ClassicGroupState::Stable);
        self.plan.log_event(GroupEvent::Stabilized {
            group_id: group.group_id.clone(),
            generation: group.generation,
            members: group.members.len(),
            leader: leader.to_owned(),
        });
        for member_id in group.members.keys().cloned().collect::<Vec<_>>() {
            let token =
                group.members.get_mut(&member_id).expect("the id belongs to a member").parked_sync.take();
            if let Some(token) = token {
                let response = assignment_response(group, &member_id);
                self.plan.reply_after_commit(token, GroupReply::SyncGroup(response));
                // The session could not expire while the request was parked. Restart its timer now.
                self.arm_session(group, &member_id);
            }
        }
    }

    fn reject_sync(&mut self, token: Token, error: ErrorCode) {
        let response = SyncGroupResponse { error_code: error, ..SyncGroupResponse::default() };
        self.plan.reply_now(token, GroupReply::SyncGroup(response));
    }
}

fn check_sync(group: &ClassicGroup, request: &SyncGroupRequest) -> Result<(), ErrorCode> {
    group.check_member(&request.member_id, request.group_instance_id.as_deref())?;
    group.check_generation(request.generation_id)?;
    let differs =
        |requested: &Option<String>, current: &Option<String>| requested.is_some() && requested != current;
    if differs(&request.protocol_type, &group.protocol_type)
        || differs(&request.protocol_name, &group.protocol)
    {
        return Err(ErrorCode::InconsistentGroupProtocol);
    }
    Ok(())
}

fn assignment_response(group: &ClassicGroup, member_id: &str) -> SyncGroupResponse {
    SyncGroupResponse {
        protocol_type: group.protocol_type.clone(),
        protocol_name: group.protocol.clone(),
        assignment: group.members[member_id].assignment.clone(),
        ..SyncGroupResponse::default()
    }
}
