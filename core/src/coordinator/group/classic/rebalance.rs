//! The rebalance of a classic group: starting it, waiting for the members to join, and forming the next
//! generation. This file also manages the timers and parked requests of the members.

use crate::time::from_millis;
use std::time::Duration;

use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{GroupMetadataValue, JoinGroupResponse, SyncGroupResponse};

use super::super::{GroupEvent, GroupPlanner, GroupReply, GroupTimer, records};
use super::{ClassicGroup, ClassicGroupState, InitialDelay};
use crate::ids::Token;

/// The assignors with which members revoke all their partitions in every rebalance.
const EAGER_ASSIGNORS: [&str; 3] = ["range", "roundrobin", "sticky"];

/// The minimum time by which a rebalance is extended when the group has only static members and none of them
/// has rejoined. Their rebalance timeouts may be zero.
const REJOIN_WAIT_MIN: Duration = Duration::from_secs(1);

impl GroupPlanner<'_> {
    /// Resumes a classic group that was loaded from the log or downgraded, and gives every member a full
    /// session timeout. Starts a rebalance if the group exceeds `group.max.size` or the record names no leader.
    pub(in super::super) fn resume_classic_group(
        &mut self,
        group: &mut ClassicGroup,
        logged: &GroupMetadataValue,
    ) {
        for member_id in group.members.keys() {
            self.arm_session(group, member_id);
        }
        if group.members.len() > self.config.members_max {
            self.prepare_rebalance(group, "the group", "is over group.max.size, which was lowered");
        } else if logged.leader.is_none() && !group.members.is_empty() {
            // One member must learn that it is the leader, because only the leader watches for new partitions.
            self.prepare_rebalance(group, "", "it changed back to the classic protocol");
        }
    }

    /// Starts a rebalance. If the group is already in `PreparingRebalance`, forms the next generation instead,
    /// provided that all members have joined and no initial rebalance delay is running.
    pub(super) fn rebalance_or_complete(&mut self, group: &mut ClassicGroup, member_id: &str, cause: &str) {
        if matches!(group.state, ClassicGroupState::PreparingRebalance { .. }) {
            self.maybe_complete_join(group);
        } else {
            self.prepare_rebalance(group, member_id, cause);
        }
    }

    /// Starts a rebalance by moving the group to `PreparingRebalance`, and forms the next generation at once if
    /// all members have already joined and the group was not empty. `member_id` and `cause` describe the
    /// trigger for operators.
    pub(in super::super) fn prepare_rebalance(
        &mut self,
        group: &mut ClassicGroup,
        member_id: &str,
        cause: &str,
    ) {
        if group.state == ClassicGroupState::CompletingRebalance {
            self.abort_assignment(group, ErrorCode::RebalanceInProgress);
        }
        group.pending_sync.clear();
        self.plan.cancel(GroupTimer::Sync { group_id: group.group_id.clone() });
        self.plan.log_event(GroupEvent::RebalanceStarted {
            group_id: group.group_id.clone(),
            state: group.state.name(),
            generation: group.generation,
            members: group.members.len(),
            member_id: member_id.to_owned(),
            cause: cause.to_owned(),
        });
        group.rebalances.record_start(self.now.wall, group.generation, member_id, cause).is_pause =
            group.protocol.as_deref().is_some_and(|name| EAGER_ASSIGNORS.contains(&name));
        let initial = group.is_empty().then(|| {
            // The group is new. Give more members time to join, to avoid one rebalance for each of them
            // (KIP-134).
            let delay = self.config.initial_rebalance_delay;
            let remaining = group.rebalance_timeout().saturating_sub(delay);
            InitialDelay { delay, remaining, member_added: false }
        });
        let delay = initial.as_ref().map(|initial| initial.delay);
        self.transition(group, ClassicGroupState::PreparingRebalance { initial });
        match delay {
            Some(delay) => self.arm_join(group, delay),
            None if group.have_all_joined() => self.complete_join(group),
            None => self.arm_join(group, group.rebalance_timeout()),
        }
    }

    /// Forms the next generation if all members have joined, unless the initial rebalance delay is still
    /// running.
    pub(super) fn maybe_complete_join(&mut self, group: &mut ClassicGroup) {
        if group.state == (ClassicGroupState::PreparingRebalance { initial: None }) && group.have_all_joined()
        {
            self.complete_join(group);
        }
    }

    /// Ends the wait for JoinGroup requests when its deadline passes, and forms the next generation. If a
    /// member joined during the initial rebalance delay and the rebalance timeout allows it, extends that delay
    /// instead.
    pub(in super::super) fn handle_join_timeout(&mut self, group: &mut ClassicGroup) {
        let ClassicGroupState::PreparingRebalance { initial } = &mut group.state else { return };
        if let Some(initial) = initial
            && initial.member_added
            && !initial.remaining.is_zero()
        {
            let delay = self.config.initial_rebalance_delay.min(initial.remaining);
            let remaining = initial.remaining.saturating_sub(initial.delay);
            *initial = InitialDelay { delay, remaining, member_added: false };
            return self.arm_join(group, delay);
        }
        self.complete_join(group);
    }

    /// Ends the wait for JoinGroup requests: removes the dynamic members that did not join, forms the next
    /// generation, and sends the responses. Static members that did not join remain until their sessions
    /// expire. If only such members remain, the group continues to wait; if no member remains, it becomes
    /// empty.
    pub(super) fn complete_join(&mut self, group: &mut ClassicGroup) {
        self.plan.cancel(GroupTimer::Join { group_id: group.group_id.clone() });
        let absent =
            group.members.values().filter(|m| m.parked_join.is_none() && m.group_instance_id.is_none());
        for member_id in absent.map(|member| member.member_id.clone()).collect::<Vec<_>>() {
            self.remove_member(group, &member_id);
        }
        if group.members.is_empty() {
            return self.become_empty(group);
        }
        if !elect_leader(group) {
            // Only absent static members remain. Wait until they rejoin or their sessions expire.
            return self.arm_join(group, group.rebalance_timeout().max(REJOIN_WAIT_MIN));
        }
        increment_generation(group);
        let protocol = group.select_protocol();
        // A member is admitted only if it shares a protocol with all other members.
        group.protocol = Some(protocol.expect("the members of a group have a protocol in common"));
        group.subscribed_topics = group.compute_subscribed_topics();
        self.transition(group, ClassicGroupState::CompletingRebalance);
        self.send_join_responses(group);
        let timeout = self.now.mono + group.rebalance_timeout();
        self.plan.arm(GroupTimer::Sync { group_id: group.group_id.clone() }, timeout);
    }

    fn become_empty(&mut self, group: &mut ClassicGroup) {
        increment_generation(group);
        group.protocol = None;
        group.subscribed_topics = group.compute_subscribed_topics();
        self.transition(group, ClassicGroupState::Empty);
        self.plan.append(records::group_record(&group.group_id, &group.to_record()));
        self.plan.log_event(GroupEvent::Emptied {
            group_id: group.group_id.clone(),
            generation: group.generation,
        });
    }

    fn send_join_responses(&mut self, group: &mut ClassicGroup) {
        let mut all_members = group.join_response_members();
        let response = JoinGroupResponse {
            generation_id: group.generation,
            protocol_type: group.protocol_type.clone(),
            protocol_name: group.protocol.clone(),
            leader: group.leader.clone().unwrap_or_default(),
            ..JoinGroupResponse::default()
        };
        group.pending_sync = group.members.keys().cloned().collect();
        for member_id in group.members.keys().cloned().collect::<Vec<_>>() {
            let members =
                if group.is_leader(&member_id) { std::mem::take(&mut all_members) } else { Vec::new() };
            let response = JoinGroupResponse { member_id: member_id.clone(), members, ..response.clone() };
            self.complete_parked_join(group, &member_id, response);
            self.arm_session(group, &member_id);
            group.members.get_mut(&member_id).expect("the id belongs to a member").is_new = false;
        }
    }

    /// Removes the members that have not sent SyncGroup by the deadline, and starts a rebalance. Does nothing
    /// if all members have sent it, or if another rebalance has started.
    pub(in super::super) fn handle_sync_timeout(&mut self, group: &mut ClassicGroup) {
        let is_syncing =
            matches!(group.state, ClassicGroupState::CompletingRebalance | ClassicGroupState::Stable);
        if !is_syncing || group.pending_sync.is_empty() {
            return;
        }
        let absent = std::mem::take(&mut group.pending_sync);
        for member_id in &absent {
            self.remove_member(group, member_id);
        }
        let names = absent.iter().map(String::as_str).collect::<Vec<_>>().join(", ");
        self.prepare_rebalance(group, &names, "did not ask for the assignment in time");
    }

    /// Removes a member whose session has expired and rebalances the group, or withdraws an issued member id
    /// with which the client never rejoined. A member whose JoinGroup or SyncGroup is waiting for the rebalance
    /// stays, unless that is its first JoinGroup.
    pub(in super::super) fn handle_session_timeout(&mut self, group: &mut ClassicGroup, member_id: &str) {
        if group.pending_join.remove(member_id) {
            return self.complete_if_all_joined(group);
        }
        let Some(member) = group.members.get(member_id) else { return };
        if !member.is_waiting() {
            self.remove_and_rebalance(group, member_id, "was silent for its session time-out");
        }
    }

    /// Removes a member, and then starts a rebalance or lets the current rebalance continue without the member.
    pub(in super::super) fn remove_and_rebalance(
        &mut self,
        group: &mut ClassicGroup,
        member_id: &str,
        cause: &str,
    ) {
        self.remove_member(group, member_id);
        match group.state {
            ClassicGroupState::Stable | ClassicGroupState::CompletingRebalance => {
                self.prepare_rebalance(group, member_id, cause);
            }
            _ => self.complete_if_all_joined(group),
        }
    }

    /// Forms the next generation if all remaining members have joined, even during the initial rebalance delay.
    /// Called after a member was removed.
    pub(super) fn complete_if_all_joined(&mut self, group: &mut ClassicGroup) {
        if matches!(group.state, ClassicGroupState::PreparingRebalance { .. }) && group.have_all_joined() {
            self.complete_join(group);
        }
    }

    /// Removes a member from a classic group and cancels its session timer, without starting a rebalance. Its
    /// waiting JoinGroup or SyncGroup fails with `UNKNOWN_MEMBER_ID`, so that a client that is still alive
    /// rejoins as a new member.
    pub(super) fn remove_member(&mut self, group: &mut ClassicGroup, member_id: &str) {
        let error = ErrorCode::UnknownMemberId;
        let response = JoinGroupResponse { error_code: error, ..JoinGroupResponse::default() };
        self.complete_parked_join(group, member_id, response);
        self.fail_parked_sync(
            group,
            member_id,
            SyncGroupResponse { error_code: error, ..Default::default() },
        );
        group.remove_member(member_id);
        self.cancel_session(group, member_id);
    }

    /// Clears the assignments of all members, and fails with `error` every SyncGroup request that is waiting
    /// for the leader's assignment.
    pub(super) fn abort_assignment(&mut self, group: &mut ClassicGroup, error: ErrorCode) {
        for member_id in group.members.keys().cloned().collect::<Vec<_>>() {
            group.members.get_mut(&member_id).expect("the id belongs to a member").assignment =
                Default::default();
            let response = SyncGroupResponse { error_code: error, ..Default::default() };
            if self.fail_parked_sync(group, &member_id, response) {
                self.arm_session(group, &member_id);
            }
        }
    }

    /// Sends `response` to the member's JoinGroup request that is waiting for the rebalance, if there is one.
    pub(super) fn complete_parked_join(
        &mut self,
        group: &mut ClassicGroup,
        member_id: &str,
        response: JoinGroupResponse,
    ) {
        let Some(member) = group.members.get_mut(member_id) else { return };
        if let Some(token) = member.parked_join.take() {
            group.joined_count -= 1;
            let reply = GroupReply::JoinGroup(response);
            // A static member must not learn a member id that the log may still lose: see `log_instance_owner`.
            if member.group_instance_id.is_some() {
                self.plan.reply_after_commit(token, reply);
            } else {
                self.plan.reply_now(token, reply);
            }
        }
    }

    /// Sends the error `response` to the member's SyncGroup request that is waiting for the leader's
    /// assignment. Returns whether the member had such a request.
    pub(super) fn fail_parked_sync(
        &mut self,
        group: &mut ClassicGroup,
        member_id: &str,
        response: SyncGroupResponse,
    ) -> bool {
        let token = group.members.get_mut(member_id).and_then(|member| member.parked_sync.take());
        if let Some(token) = token {
            self.plan.reply_now(token, GroupReply::SyncGroup(response));
        }
        token.is_some()
    }

    /// Defers the response to a JoinGroup request until the next generation forms. An earlier waiting JoinGroup
    /// of the same member, which the client has abandoned, fails with `REBALANCE_IN_PROGRESS`.
    pub(super) fn park_join(&mut self, group: &mut ClassicGroup, member_id: &str, token: Token) {
        let superseded = JoinGroupResponse {
            error_code: ErrorCode::RebalanceInProgress,
            member_id: member_id.to_owned(),
            ..JoinGroupResponse::default()
        };
        self.complete_parked_join(group, member_id, superseded);
        let member = group.members.get_mut(member_id).expect("the joining client is a member");
        member.parked_join = Some(token);
        group.joined_count += 1;
    }

    pub(super) fn transition(&self, group: &mut ClassicGroup, state: ClassicGroupState) {
        if matches!(state, ClassicGroupState::Stable | ClassicGroupState::Empty) {
            group.rebalances.record_completion(self.now.wall);
        }
        group.state = state;
        group.state_timestamp = self.now.wall;
    }

    pub(in super::super) fn arm_session(&mut self, group: &ClassicGroup, member_id: &str) {
        let timeout = group.members[member_id].session_timeout();
        self.arm_session_for(group, member_id, timeout);
    }

    pub(super) fn arm_session_for(&mut self, group: &ClassicGroup, member_id: &str, timeout: Duration) {
        let (group_id, member_id) = (group.group_id.clone(), member_id.to_owned());
        self.plan.arm(GroupTimer::Session { group_id, member_id }, self.now.mono + timeout);
    }

    pub(super) fn arm_pending_session(
        &mut self,
        group: &ClassicGroup,
        member_id: &str,
        session_timeout_ms: i32,
    ) {
        self.arm_session_for(group, member_id, from_millis(session_timeout_ms));
    }

    pub(in super::super) fn cancel_session(&mut self, group: &ClassicGroup, member_id: &str) {
        let (group_id, member_id) = (group.group_id.clone(), member_id.to_owned());
        self.plan.cancel(GroupTimer::Session { group_id, member_id });
    }

    fn arm_join(&mut self, group: &ClassicGroup, timeout: Duration) {
        let group_id = group.group_id.clone();
        self.plan.arm(GroupTimer::Join { group_id }, self.now.mono + timeout);
    }
}

/// Ensures that the group leader is a member that has rejoined, and elects another leader if necessary. Returns
/// `false` if no member has rejoined.
fn elect_leader(group: &mut ClassicGroup) -> bool {
    let has_joined =
        |member_id: &String| group.members.get(member_id).is_some_and(|m| m.parked_join.is_some());
    if !group.leader.as_ref().is_some_and(has_joined) {
        let Some(leader) = group.members.values().find(|member| member.parked_join.is_some()) else {
            return false;
        };
        group.leader = Some(leader.member_id.clone());
    }
    true
}

/// Increments the generation. It wraps to 0 on overflow, which is safe because no member of such an old
/// generation is still alive.
fn increment_generation(group: &mut ClassicGroup) {
    group.generation = group.generation.checked_add(1).unwrap_or(0);
}
