//! Plans JoinGroup requests: decides whether a client becomes a member of a classic group, and whether that
//! requires a rebalance.

use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{JoinGroupRequest, JoinGroupResponse, SyncGroupResponse};

use super::super::assigned::AssignedGroup;
use super::super::records::STRING_BYTES_MAX;
use super::super::{GroupPlanner, GroupReply, GroupTable, JoinContext, records};
use super::{ClassicGroup, ClassicGroupState, ClassicMember};
use crate::coordinator::batch_bytes;
use crate::ids::Token;

/// The first version of JoinGroup in which a new dynamic member must join a second time, with the member id
/// from the first response (KIP-394).
pub(in super::super) const MEMBER_ID_REQUIRED_VERSION: i16 = 4;
/// The first version of JoinGroup in which the coordinator can instruct a returning static leader to skip the
/// assignment (KIP-814).
const SKIP_ASSIGNMENT_VERSION: i16 = 9;
/// Kafka's limit on the length of `group.instance.id`.
const INSTANCE_ID_BYTES_MAX: usize = 249;

/// Returns the text of a rebalance `cause`, followed by the `reason` from the client's request if there is one.
pub(super) fn with_reason(cause: &str, reason: Option<&str>) -> String {
    match reason.filter(|reason| !reason.is_empty()) {
        Some(reason) => format!("{cause}; the client says: {reason}"),
        None => cause.to_owned(),
    }
}

/// A JoinGroup request, with the information about its client and the token that identifies the request when
/// the coordinator replies.
struct JoinAttempt<'a> {
    token: Token,
    context: &'a JoinContext,
    request: JoinGroupRequest,
}

impl JoinAttempt<'_> {
    /// Returns the text of a rebalance `cause`, followed by the reason from this JoinGroup request if there is
    /// one.
    fn cause(&self, cause: &str) -> String {
        with_reason(cause, self.request.reason.as_deref())
    }

    fn to_member(&self, member_id: String) -> ClassicMember {
        ClassicMember {
            member_id,
            group_instance_id: self.request.group_instance_id.clone(),
            client_id: self.context.client_id.clone(),
            client_host: self.context.client_host.clone(),
            rebalance_timeout_ms: self.request.rebalance_timeout_ms,
            session_timeout_ms: self.request.session_timeout_ms,
            protocols: self.request.protocols.clone(),
            assignment: Default::default(),
            is_new: true,
            parked_join: None,
            parked_sync: None,
        }
    }
}

/// Generates a member id in Kafka's format: the instance id or client id, which makes it recognizable in logs,
/// followed by a UUID, which makes it unique.
pub(in super::super) fn new_member_id(context: &JoinContext, request: &JoinGroupRequest) -> String {
    let name = request.group_instance_id.as_deref().unwrap_or(&context.client_id);
    let name: String = name.chars().take(INSTANCE_ID_BYTES_MAX).collect();
    format!("{name}-{}", JavaUuid(context.member_uuid.0))
}

impl GroupPlanner<'_> {
    /// Validates a JoinGroup request, adds or updates the member, and starts a rebalance if necessary. If a
    /// classic group rebalances, the response waits until the next generation forms. A request to a consumer
    /// group that has members receives its response without waiting for them.
    pub(in super::super) fn join(
        &mut self,
        groups: &mut GroupTable,
        token: Token,
        context: &JoinContext,
        mut request: JoinGroupRequest,
    ) {
        if let Err(error) = self.check_join(&request) {
            return self.reject_join(token, &request.member_id, error);
        }
        if request.rebalance_timeout_ms < 0 {
            // Version 0 has no rebalance timeout.
            request.rebalance_timeout_ms = request.session_timeout_ms;
        }
        dedup_protocols(&mut request);
        let group_id = request.group_id.clone();
        let is_unknown = request.member_id.is_empty();
        match groups.get_mut::<AssignedGroup>(&group_id) {
            Some(group) if !group.is_empty() => {
                let response = self
                    .join_assigned(group, context, &request)
                    .unwrap_or_else(|error| join_rejection(&request.member_id, error));
                return self.plan.reply_after_commit(token, GroupReply::JoinGroup(response));
            }
            Some(_) => self.try_downgrade(groups, &group_id),
            None => {}
        }
        if groups.get::<ClassicGroup>(&group_id).is_none() && !is_unknown {
            return self.reject_join(token, &request.member_id, ErrorCode::UnknownMemberId);
        }
        let group = groups.get_or_create(&group_id, || ClassicGroup::new(&group_id));
        let Some(group) = group else {
            return self.reject_join(token, &request.member_id, ErrorCode::InconsistentGroupProtocol);
        };
        let join = JoinAttempt { token, context, request };
        if !self.has_capacity_for(group, &join.request.member_id) {
            self.reject_join_when_full(group, &join);
        } else if is_unknown {
            self.join_without_id(group, join);
        } else {
            self.join_with_id(group, join);
        }
        self.remove_if_unused(groups, &group_id);
    }

    fn check_join(&self, request: &JoinGroupRequest) -> Result<(), ErrorCode> {
        let session = self.config.session_timeout_ms_min..=self.config.session_timeout_ms_max;
        if request.group_id.is_empty() || request.group_id.len() > STRING_BYTES_MAX {
            return Err(ErrorCode::InvalidGroupId);
        }
        if !session.contains(&request.session_timeout_ms) {
            return Err(ErrorCode::InvalidSessionTimeout);
        }
        let instance_id_bytes = request.group_instance_id.as_ref().map_or(0, String::len);
        let names = request.protocols.iter().map(|protocol| &protocol.name).chain([&request.protocol_type]);
        if instance_id_bytes > INSTANCE_ID_BYTES_MAX
            || names.map(String::len).any(|bytes| bytes > STRING_BYTES_MAX)
        {
            return Err(ErrorCode::InvalidRequest);
        }
        Ok(())
    }

    /// Returns whether the member can join without exceeding `group.max.size`. During a rebalance only the
    /// members that have rejoined count, so that a group shrinks to a limit that was lowered.
    fn has_capacity_for(&self, group: &ClassicGroup, member_id: &str) -> bool {
        let members_max = self.config.members_max;
        let known = group.members.get(member_id);
        match group.state {
            ClassicGroupState::Empty => true,
            ClassicGroupState::PreparingRebalance { .. } => {
                known.is_some_and(|member| member.parked_join.is_some()) || group.joined_count < members_max
            }
            ClassicGroupState::CompletingRebalance | ClassicGroupState::Stable => {
                known.is_some() || group.members.len() < members_max
            }
        }
    }

    fn reject_join_when_full(&mut self, group: &mut ClassicGroup, join: &JoinAttempt<'_>) {
        let member_id = &join.request.member_id;
        if group.pending_join.remove(member_id) {
            self.cancel_session(group, member_id);
        }
        self.remove_member(group, member_id);
        self.reject_join(join.token, "", ErrorCode::GroupMaxSizeReached);
        self.maybe_complete_join(group);
    }

    fn join_without_id(&mut self, group: &mut ClassicGroup, join: JoinAttempt<'_>) {
        if !group.supports_protocols(&join.request.protocol_type, &join.request.protocols) {
            return self.reject_join(join.token, "", ErrorCode::InconsistentGroupProtocol);
        }
        let member_id = new_member_id(join.context, &join.request);
        let instance_id = join.request.group_instance_id.as_ref();
        if let Some(holder) = instance_id.and_then(|instance_id| group.static_members.get(instance_id)) {
            let holder = holder.clone();
            self.replace_static_member(group, join, &holder, member_id);
        } else if instance_id.is_none() && join.context.api_version >= MEMBER_ID_REQUIRED_VERSION {
            group.pending_join.insert(member_id.clone());
            self.arm_pending_session(group, &member_id, join.request.session_timeout_ms);
            self.reject_join(join.token, &member_id, ErrorCode::MemberIdRequired);
        } else {
            self.add_member(group, join, member_id);
        }
    }

    fn join_with_id(&mut self, group: &mut ClassicGroup, join: JoinAttempt<'_>) {
        let member_id = join.request.member_id.clone();
        if !group.supports_protocols(&join.request.protocol_type, &join.request.protocols) {
            return self.reject_join(join.token, &member_id, ErrorCode::InconsistentGroupProtocol);
        }
        if group.pending_join.contains(&member_id) {
            if join.request.group_instance_id.is_some() {
                // The coordinator never requires a static member to rejoin with an issued id.
                return self.reject_join(join.token, &member_id, ErrorCode::UnknownServerError);
            }
            return self.add_member(group, join, member_id);
        }
        if let Err(error) = group.check_member(&member_id, join.request.group_instance_id.as_deref()) {
            return self.reject_join(join.token, &member_id, error);
        }
        let has_new_protocols = group.members[&member_id].protocols != join.request.protocols;
        let cause = match group.state {
            ClassicGroupState::Empty => {
                return self.reject_join(join.token, &member_id, ErrorCode::UnknownMemberId);
            }
            ClassicGroupState::PreparingRebalance { .. } => "rejoins",
            // A leader rejoins to trigger a reassignment for a change that its member metadata does not show,
            // such as new partitions.
            ClassicGroupState::Stable if group.is_leader(&member_id) => "rejoins as the leader",
            _ if has_new_protocols => "changed its metadata",
            // The member missed its JoinGroup response, so send the response again.
            _ => return self.repeat_join_response(group, &join),
        };
        group.update_member(&member_id, &join.request);
        self.park_join(group, &member_id, join.token);
        let cause = join.cause(cause);
        self.rebalance_or_complete(group, &member_id, &cause);
    }

    /// Repeats the JoinGroup response of the current generation for a member that missed it. The leader also
    /// receives the member list. That happens only before it has sent the assignment, because a leader that
    /// rejoins a stable group triggers a rebalance.
    fn repeat_join_response(&mut self, group: &ClassicGroup, join: &JoinAttempt<'_>) {
        let member_id = join.request.member_id.clone();
        let members = if group.is_leader(&member_id) { group.join_response_members() } else { Vec::new() };
        let response = JoinGroupResponse { member_id, members, ..generation_response(group) };
        self.plan.reply_after_commit(join.token, GroupReply::JoinGroup(response));
    }

    fn add_member(&mut self, group: &mut ClassicGroup, join: JoinAttempt<'_>, member_id: String) {
        if group.members.is_empty() {
            group.protocol_type = Some(join.request.protocol_type.clone());
        }
        if let ClassicGroupState::PreparingRebalance { initial: Some(initial) } = &mut group.state {
            initial.member_added = true;
        }
        group.insert_member(join.to_member(member_id.clone()));
        group.leader.get_or_insert_with(|| member_id.clone());
        // The member cannot send heartbeats while its first JoinGroup is parked, and the coordinator does not
        // see closed connections. Without this timeout, clients that give up and retry would fill the group
        // with dead members.
        self.arm_session_for(group, &member_id, self.config.new_member_join_timeout);
        self.log_instance_owner(&join.request, &member_id);
        self.park_join(group, &member_id, join.token);
        let instance = match &join.request.group_instance_id {
            Some(instance_id) => format!(" with instance id {instance_id}"),
            None => String::new(),
        };
        let cause = join.cause(&format!("joins as a new member{instance}"));
        self.rebalance_or_complete(group, &member_id, &cause);
    }

    /// Replaces the static member `old_id` with a client that joins with the same instance id and no member id
    /// (KIP-345). The client receives `new_id`, and any client that still uses `old_id` is fenced. A stable
    /// group keeps its generation if possible; otherwise the client takes part in a rebalance.
    fn replace_static_member(
        &mut self,
        group: &mut ClassicGroup,
        join: JoinAttempt<'_>,
        old_id: &str,
        new_id: String,
    ) {
        let previous_leader = group.leader.clone().unwrap_or_default();
        let was_pending = group.pending_sync.contains(old_id);
        self.fence_member(group, old_id);
        let old = group.remove_member(old_id).expect("an instance id maps to a member");
        self.cancel_session(group, old_id);
        group.insert_member(ClassicMember {
            member_id: new_id.clone(),
            client_id: join.context.client_id.clone(),
            client_host: join.context.client_host.clone(),
            is_new: false,
            ..old
        });
        if was_pending {
            group.pending_sync.insert(new_id.clone());
        }
        if previous_leader == old_id {
            group.leader = Some(new_id.clone());
        }
        group.update_member(&new_id, &join.request);
        self.arm_session(group, &new_id);
        if group.state == ClassicGroupState::Stable
            && self.try_keep_generation(group, &join, &new_id, previous_leader)
        {
            // The member may have returned with another subscription, whose offsets must not expire.
            group.subscribed_topics = group.compute_subscribed_topics();
            return;
        }
        self.log_instance_owner(&join.request, &new_id);
        self.park_join(group, &new_id, join.token);
        let instance_id = join.request.group_instance_id.as_deref().unwrap_or_default();
        let cause = join.cause(&format!("replaces {old_id} as instance {instance_id}"));
        self.rebalance_or_complete(group, &new_id, &cause);
    }

    /// Gives the instance id in `request` to `member_id` in the group's last logged generation, if another member
    /// id has it there. A reload before the rebalance ends returns to that generation, and would otherwise fence
    /// the new owner, which is fatal for a client.
    fn log_instance_owner(&mut self, request: &JoinGroupRequest, member_id: &str) {
        let instance_id = &request.group_instance_id;
        let Some(logged) = instance_id.as_ref().and(self.durable.groups.get(&request.group_id)) else {
            return;
        };
        let Some(index) = logged.members.iter().position(|member| member.group_instance_id == *instance_id)
        else {
            return;
        };
        let mut logged = logged.clone();
        let old_id = std::mem::replace(&mut logged.members[index].member_id, member_id.to_owned());
        if logged.leader == Some(old_id) {
            logged.leader = Some(member_id.to_owned());
        }
        self.plan.append(records::group_record(&request.group_id, &logged));
    }

    /// Fails any waiting JoinGroup and SyncGroup requests of an instance id's previous owner with
    /// `FENCED_INSTANCE_ID`.
    fn fence_member(&mut self, group: &mut ClassicGroup, member_id: &str) {
        let error_code = ErrorCode::FencedInstanceId;
        let response =
            JoinGroupResponse { error_code, member_id: member_id.to_owned(), ..JoinGroupResponse::default() };
        self.complete_parked_join(group, member_id, response);
        self.fail_parked_sync(
            group,
            member_id,
            SyncGroupResponse { error_code, ..SyncGroupResponse::default() },
        );
    }

    /// Lets a static member return to a stable group without a rebalance: logs the new member id, and responds
    /// with the current generation. Returns `false` and does nothing if the group's protocol would change, or
    /// if the group's metadata record would exceed the batch size limit.
    ///
    /// `previous_leader` is the leader's member id before the return. Responses before version 9 name it as the
    /// leader, so that a returning leader does not compute an assignment.
    fn try_keep_generation(
        &mut self,
        group: &ClassicGroup,
        join: &JoinAttempt<'_>,
        member_id: &str,
        previous_leader: String,
    ) -> bool {
        let record = records::group_record(&group.group_id, &group.to_record());
        if group.select_protocol() != group.protocol || batch_bytes([&record]) > self.config.append_bytes_max
        {
            return false;
        }
        self.plan.append(record);
        let member_id = member_id.to_owned();
        let response = if join.context.api_version >= SKIP_ASSIGNMENT_VERSION {
            // If the member is the leader, it receives the member list but must not compute an assignment
            // (KIP-814).
            let is_leader = group.is_leader(&member_id);
            let members = if is_leader { group.join_response_members() } else { Vec::new() };
            JoinGroupResponse { member_id, members, skip_assignment: is_leader, ..generation_response(group) }
        } else {
            // An older client would compute an assignment if it were named as the leader, so name the previous
            // leader id.
            JoinGroupResponse { member_id, leader: previous_leader, ..generation_response(group) }
        };
        self.plan.reply_after_commit(join.token, GroupReply::JoinGroup(response));
        true
    }

    fn reject_join(&mut self, token: Token, member_id: &str, error: ErrorCode) {
        self.plan.reply_now(token, GroupReply::JoinGroup(join_rejection(member_id, error)));
    }
}

/// Builds a JoinGroup response that reports `error`.
pub(in super::super) fn join_rejection(member_id: &str, error: ErrorCode) -> JoinGroupResponse {
    JoinGroupResponse { error_code: error, member_id: member_id.to_owned(), ..JoinGroupResponse::default() }
}

/// Builds a JoinGroup response with the group's current generation, protocol and leader. The caller fills in
/// the member's fields.
fn generation_response(group: &ClassicGroup) -> JoinGroupResponse {
    JoinGroupResponse {
        generation_id: group.generation,
        protocol_type: group.protocol_type.clone(),
        protocol_name: group.protocol.clone(),
        leader: group.leader.clone().unwrap_or_default(),
        ..JoinGroupResponse::default()
    }
}

/// Removes duplicate protocols from a JoinGroup request, and retains the first occurrence of each name.
fn dedup_protocols(request: &mut JoinGroupRequest) {
    let mut seen = crate::sorted::SortedSet::new();
    request.protocols.retain(|protocol| seen.insert(protocol.name.clone()));
}

/// Displays a UUID in the hyphenated hexadecimal form of Java's `UUID.toString`.
struct JavaUuid([u8; 16]);

impl std::fmt::Display for JavaUuid {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for (i, byte) in self.0.iter().enumerate() {
            let dash = if matches!(i, 4 | 6 | 8 | 10) { "-" } else { "" };
            write!(f, "{dash}{byte:02x}")?;
        }
        Ok(())
    }
}
