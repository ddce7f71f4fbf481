//! Checks that a classic group's state would survive a failover, and lists the timers that must be armed for
//! it. `audit_groups` calls this code for oracle O24: a coordinator's state matches a replay of its log.

use super::super::GroupTimer;
use super::super::audit::{check_equal, session_timer};
use super::{ClassicGroup, ClassicGroupState, ClassicMember};

impl ClassicGroup {
    /// Checks that this group would survive a failover, by comparing it with the group `reloaded` from the log.
    /// The error describes the first difference. A rebalancing group is ahead of the log, so it is not
    /// compared.
    pub(in super::super) fn compare(&self, reloaded: &Self) -> Result<(), String> {
        let Self {
            group_id: _,
            state,
            state_timestamp,
            generation,
            protocol_type,
            protocol,
            leader,
            members,
            static_members,
            subscribed_topics,
            // Parked requests, protocols that were not selected and the rebalance history do not survive a
            // failover.
            pending_join: _,
            pending_sync: _,
            joined_count: _,
            protocol_counts: _,
            rebalances: _,
        } = self;
        match state {
            ClassicGroupState::PreparingRebalance { .. } | ClassicGroupState::CompletingRebalance => {
                return Ok(());
            }
            // The retention period of an empty group's offsets starts at this timestamp.
            ClassicGroupState::Empty => {
                check_equal("state_timestamp", state_timestamp, &reloaded.state_timestamp)?;
            }
            ClassicGroupState::Stable => {}
        }
        check_equal("state", state, &reloaded.state)?;
        check_equal("generation", generation, &reloaded.generation)?;
        check_equal("protocol_type", protocol_type, &reloaded.protocol_type)?;
        check_equal("protocol", protocol, &reloaded.protocol)?;
        check_equal("leader", leader, &reloaded.leader)?;
        check_equal("static_members", static_members, &reloaded.static_members)?;
        check_equal("subscribed_topics", subscribed_topics, &reloaded.subscribed_topics)?;

        check_equal("the number of members", &members.len(), &reloaded.members.len())?;
        let mut pairs = members.values().zip(reloaded.members.values());
        pairs.try_for_each(|(live, reloaded)| live.compare(reloaded, protocol.as_deref()))
    }

    /// Returns the timers that must be armed for this group. If one were missing, a dead client could block the
    /// group forever.
    pub(in super::super) fn required_timers(&self) -> impl Iterator<Item = GroupTimer> {
        let group_id = self.group_id.clone();
        let group_timer = match self.state {
            ClassicGroupState::PreparingRebalance { .. } => Some(GroupTimer::Join { group_id }),
            _ => (!self.pending_sync.is_empty()).then_some(GroupTimer::Sync { group_id }),
        };
        let not_waiting = self.members.values().filter(|member| !member.is_waiting());
        let member_ids = not_waiting.map(|member| &member.member_id).chain(&self.pending_join);
        member_ids.map(|member_id| session_timer(&self.group_id, member_id)).chain(group_timer)
    }
}

impl ClassicMember {
    fn compare(&self, reloaded: &Self, protocol: Option<&str>) -> Result<(), String> {
        let Self {
            member_id,
            group_instance_id,
            client_id,
            client_host,
            rebalance_timeout_ms,
            session_timeout_ms,
            assignment,
            is_new,
            protocols: _,
            parked_join: _,
            parked_sync: _,
        } = self;
        check_equal("member_id", member_id, &reloaded.member_id)?;
        check_equal("group_instance_id", group_instance_id, &reloaded.group_instance_id)?;
        check_equal("client_id", client_id, &reloaded.client_id)?;
        check_equal("client_host", client_host, &reloaded.client_host)?;
        check_equal("rebalance_timeout_ms", rebalance_timeout_ms, &reloaded.rebalance_timeout_ms)?;
        check_equal("session_timeout_ms", session_timeout_ms, &reloaded.session_timeout_ms)?;
        check_equal("assignment", assignment, &reloaded.assignment)?;
        check_equal("is_new", is_new, &reloaded.is_new)?;
        check_equal("the subscription", &self.metadata_of(protocol), &reloaded.metadata_of(protocol))
    }
}
