//! Plans the Heartbeat and LeaveGroup requests of the classic protocol.

use std::sync::Arc;

use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    HeartbeatRequest, HeartbeatResponse, LeaveGroupRequest, LeaveGroupResponse, MemberIdentity,
    MemberResponse,
};

use super::super::assigned::AssignedGroup;
use super::super::history::format_timeout;
use super::super::{GroupPlanner, GroupReply, GroupTable};
use super::join::with_reason;
use super::{ClassicGroup, ClassicGroupState};
use crate::ids::Token;
use crate::metadata::MetadataImage;
use crate::planted;

/// The first version of LeaveGroup that can name several members. Earlier versions name one member, and their
/// response has a single error code.
const BATCH_LEAVE_VERSION: i16 = 3;

/// Returns the text that explains a rebalance to operators, for a member that left with `reason`. A poll
/// timeout is reported with its duration, because the Java consumer sends `max.poll.interval.ms` as its
/// rebalance timeout.
pub(in super::super) fn leaving_cause(reason: Option<&str>, rebalance_timeout_ms: Option<i32>) -> String {
    match rebalance_timeout_ms.filter(|_| reason.is_some_and(|reason| reason.contains("poll timeout"))) {
        Some(ms) => format!("did not poll for {}", format_timeout(ms)),
        None => with_reason("left", reason),
    }
}

impl GroupPlanner<'_> {
    /// Validates a classic Heartbeat request, renews the member's session, and responds with
    /// `REBALANCE_IN_PROGRESS` if the member must rejoin. The response reveals no logged state, so it does not
    /// wait for a commit of the log.
    pub(in super::super) fn heartbeat(
        &mut self,
        groups: &mut GroupTable,
        token: Token,
        image: Arc<MetadataImage>,
        request: &HeartbeatRequest,
    ) {
        let error_code = self.apply_classic_heartbeat(groups, image, request).err().unwrap_or_default();
        let response = HeartbeatResponse { error_code, ..HeartbeatResponse::default() };
        self.plan.reply_now(token, GroupReply::Heartbeat(response));
    }

    fn apply_classic_heartbeat(
        &mut self,
        groups: &mut GroupTable,
        image: Arc<MetadataImage>,
        request: &HeartbeatRequest,
    ) -> Result<(), ErrorCode> {
        if request.group_id.is_empty() {
            return Err(ErrorCode::InvalidGroupId);
        }
        self.try_downgrade(groups, &request.group_id);
        if let Some(group) = groups.get_mut::<AssignedGroup>(&request.group_id) {
            return self.heartbeat_assigned(group, image, request);
        }
        let group = groups.get::<ClassicGroup>(&request.group_id).ok_or(ErrorCode::UnknownMemberId)?;
        group.check_member(&request.member_id, request.group_instance_id.as_deref())?;
        group.check_generation(request.generation_id)?;
        planted!(
            HeartbeatOfOneMember,
            group.members.keys().for_each(|member_id| self.arm_session(group, member_id)),
            self.arm_session(group, &request.member_id)
        );
        match group.state {
            ClassicGroupState::PreparingRebalance { .. } => Err(ErrorCode::RebalanceInProgress),
            _ => Ok(()),
        }
    }

    /// Removes the members that a LeaveGroup request names from a classic, consumer or streams group, which
    /// then rebalances. The response has an error code for each member.
    pub(in super::super) fn leave(
        &mut self,
        groups: &mut GroupTable,
        token: Token,
        api_version: i16,
        mut request: LeaveGroupRequest,
    ) {
        if api_version < BATCH_LEAVE_VERSION {
            let member_id = std::mem::take(&mut request.member_id);
            request.members = vec![MemberIdentity { member_id, ..MemberIdentity::default() }];
        }
        let response = if request.group_id.is_empty() {
            LeaveGroupResponse { error_code: ErrorCode::InvalidGroupId, ..LeaveGroupResponse::default() }
        } else {
            let members = self.remove_leaving_members(groups, &request);
            let first_error = members.first().map_or(ErrorCode::None, |member| member.error_code);
            let error_code = if api_version < BATCH_LEAVE_VERSION { first_error } else { ErrorCode::None };
            LeaveGroupResponse { error_code, members, ..LeaveGroupResponse::default() }
        };
        self.plan.reply_after_commit(token, GroupReply::LeaveGroup(response));
    }

    fn remove_leaving_members(
        &mut self,
        groups: &mut GroupTable,
        request: &LeaveGroupRequest,
    ) -> Vec<MemberResponse> {
        let member_response = |member: &MemberIdentity, error_code| MemberResponse {
            member_id: member.member_id.clone(),
            group_instance_id: member.group_instance_id.clone(),
            error_code,
        };
        if let Some(group) = groups.get_mut::<AssignedGroup>(&request.group_id) {
            return request
                .members
                .iter()
                .map(|m| member_response(m, self.leave_assigned(group, m).err().unwrap_or_default()))
                .collect();
        }
        let Some(group) = groups.get_mut::<ClassicGroup>(&request.group_id) else {
            return request.members.iter().map(|m| member_response(m, ErrorCode::UnknownMemberId)).collect();
        };
        let reason = request.members.iter().find_map(|member| member.reason.as_deref());
        let first = request.members.first().and_then(|member| group.members.get(&member.member_id));
        let cause = leaving_cause(reason, first.map(|member| member.rebalance_timeout_ms));
        let mut removed_ids = Vec::new();
        let mut responses = Vec::with_capacity(request.members.len());
        for member in &request.members {
            let outcome = self.remove_leaving_member(group, member);
            responses.push(member_response(member, outcome.as_ref().err().copied().unwrap_or_default()));
            removed_ids.extend(outcome.ok());
        }
        if !removed_ids.is_empty() {
            self.rebalance_after_leave(group, &removed_ids.join(", "), &cause);
        }
        self.remove_if_unused(groups, &request.group_id);
        responses
    }

    /// Removes one member that a LeaveGroup request names, and returns its member id. Administrators may
    /// identify a static member by its instance id alone.
    fn remove_leaving_member(
        &mut self,
        group: &mut ClassicGroup,
        member: &MemberIdentity,
    ) -> Result<String, ErrorCode> {
        let instance_id = member.group_instance_id.as_deref();
        let mut member_id = member.member_id.clone();
        if member_id.is_empty() {
            let holder = instance_id.and_then(|instance_id| group.static_members.get(instance_id));
            member_id.clone_from(holder.ok_or(ErrorCode::UnknownMemberId)?);
        } else if group.pending_join.remove(&member_id) {
            self.cancel_session(group, &member_id);
            return Ok(member_id);
        } else {
            group.check_member(&member_id, instance_id)?;
        }
        self.remove_member(group, &member_id);
        Ok(member_id)
    }

    fn rebalance_after_leave(&mut self, group: &mut ClassicGroup, removed_ids: &str, cause: &str) {
        match group.state {
            ClassicGroupState::Stable | ClassicGroupState::CompletingRebalance => {
                self.prepare_rebalance(group, removed_ids, cause);
            }
            // A group without members has no reason to wait for the initial rebalance delay.
            ClassicGroupState::PreparingRebalance { .. } if group.members.is_empty() => {
                self.complete_if_all_joined(group);
            }
            ClassicGroupState::PreparingRebalance { .. } => self.maybe_complete_join(group),
            ClassicGroupState::Empty => {}
        }
    }
}
