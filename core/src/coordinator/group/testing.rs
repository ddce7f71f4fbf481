//! Implements the requests with which users' integration tests skip time and expire members. No Kafka request
//! reaches this code.

use std::time::Duration;

use super::audit::session_timer;
use super::{Group, GroupPlanner, GroupReply, GroupTable, GroupTimer};
use crate::ids::Token;

const FORCED_EXPIRY_CAUSE: &str = "was taken for dead, as after a long pause";

impl GroupPlanner<'_> {
    /// Postpones all timers by `time` before a test advances the clock, and schedules a check for expired
    /// offsets for the end of the skipped period. Replies at once to the request that `token` identifies.
    pub(super) fn skip_time(&mut self, token: Token, time: Duration) {
        self.plan.postpone(time);
        self.plan.arm(GroupTimer::OffsetExpiry, self.now.mono + time);
        self.plan.reply_now(token, GroupReply::Skip(()));
    }

    /// Removes a member as if its session had expired. The reply is `false` if the group has no such member.
    pub(super) fn force_session_expiry(
        &mut self,
        groups: &mut GroupTable,
        token: Token,
        group_id: &str,
        member_id: &str,
    ) {
        let is_logged =
            self.durable.shares.get(group_id).is_some_and(|share| share.members.contains_key(member_id));
        match groups.find_mut(group_id) {
            Some(Group::Classic(group)) if group.members.contains_key(member_id) => {
                self.remove_and_rebalance(group, member_id, FORCED_EXPIRY_CAUSE);
            }
            Some(Group::Assigned(group)) if group.has_member(member_id) => {
                self.remove_assigned_member(group, member_id, FORCED_EXPIRY_CAUSE);
            }
            Some(Group::Share(group)) if is_logged => {
                self.remove_share_member(group_id, group, member_id, FORCED_EXPIRY_CAUSE);
            }
            _ => return self.plan.reply_now(token, GroupReply::Expire(false)),
        }
        self.plan.cancel(session_timer(group_id, member_id));
        self.plan.reply_now(token, GroupReply::Expire(true));
    }
}
