//! Plans the requests with which users' integration tests skip time and expire members. No Kafka request
//! reaches this code.

use std::time::Duration;

use super::audit::session;
use super::{Group, GroupPlanner, GroupReply, GroupTimer, Groups};
use crate::ids::Token;

const CAUSE: &str = "was taken for dead, as after a long pause";

impl GroupPlanner<'_> {
    /// Postpones all timers by `time` before a test advances the clock, and schedules a check for expired
    /// offsets for the end of the skipped period.
    pub(super) fn skip(&mut self, token: Token, time: Duration) {
        self.plan.postpone(time);
        self.plan.arm(GroupTimer::OffsetExpiry, self.now.mono + time);
        self.plan.reply_now(token, GroupReply::Skip(()));
    }

    /// Removes a member as if its session had expired. The reply is `false` if the group has no such member.
    pub(super) fn expire(&mut self, groups: &mut Groups, token: Token, group_id: &str, member_id: &str) {
        let is_logged =
            self.durable.shares.get(group_id).is_some_and(|it| it.members.contains_key(member_id));
        match groups.any_mut(group_id) {
            Some(Group::Classic(group)) if group.members.contains_key(member_id) => {
                self.remove_and_rebalance(group, member_id, CAUSE);
            }
            Some(Group::Assigned(group)) if group.has_member(member_id) => {
                self.dismiss(group, member_id, CAUSE);
            }
            Some(Group::Share(group)) if is_logged => {
                self.remove_share_member(group_id, group, member_id, CAUSE);
            }
            _ => return self.plan.reply_now(token, GroupReply::Expire(false)),
        }
        self.plan.cancel(session(group_id, member_id));
        self.plan.reply_now(token, GroupReply::Expire(true));
    }
}
