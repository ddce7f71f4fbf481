//! Handles ShareGroupHeartbeat, with which members join a share group, renew their sessions and leave.

use highwater_protocol::messages::{
    Assignment, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse, TopicPartitions,
};
use highwater_protocol::{ErrorCode, Uuid};

use super::super::records::{self, STRING_BYTES_MAX};
use super::super::{GroupEvent, GroupPlanner, GroupReply, GroupTimer, Groups};
use super::{ShareContext, ShareGroup, ShareMember};
use crate::guard;
use crate::ids::{Token, TopicId};
use crate::sorted::SortedMap;

/// The member epoch in a heartbeat that joins the group.
const JOINS: i32 = 0;
/// The member epoch in a heartbeat that leaves the group.
const LEAVES: i32 = -1;

type ApiError = (ErrorCode, String);

impl GroupPlanner<'_> {
    /// Plans a ShareGroupHeartbeat.
    pub(in super::super) fn share_heartbeat(
        &mut self,
        groups: &mut Groups,
        token: Token,
        context: &ShareContext,
        request: ShareGroupHeartbeatRequest,
    ) {
        let answered = check(&request).and_then(|()| match request.member_epoch {
            LEAVES => self.share_leave(groups, &request),
            _ => self.share_stay(groups, context, request),
        });
        match answered {
            Ok(answer) if answer.member_epoch == LEAVES || answer.assignment.is_some() => {
                self.plan.reply_committed(token, GroupReply::ShareHeartbeat(answer));
            }
            Ok(answer) => self.plan.reply_now(token, GroupReply::ShareHeartbeat(answer)),
            Err((code, why)) => self.plan.reply_now(token, refusal(code, Some(why))),
        }
    }

    fn share_stay(
        &mut self,
        groups: &mut Groups,
        context: &ShareContext,
        request: ShareGroupHeartbeatRequest,
    ) -> Result<ShareGroupHeartbeatResponse, ApiError> {
        let group_id = request.group_id.clone();
        if groups.is_other_than::<ShareGroup>(&group_id) {
            return Err((ErrorCode::GroupIdNotFound, format!("Group {group_id} is not a share group.")));
        }
        let joins = request.member_epoch == JOINS;
        let group = match joins {
            true => groups.get_or_create(&group_id, ShareGroup::default),
            false => groups.get_mut(&group_id),
        };
        let group = group.ok_or_else(|| unknown(&request))?;
        let is_new = !group.members.contains_key(&request.member_id);
        if is_new && !joins {
            return Err(unknown(&request));
        }
        if is_new && group.members.len() >= context.members_max {
            let why = format!("Group {group_id} has {} members, and may not have more.", group.members.len());
            return Err((ErrorCode::GroupMaxSizeReached, why));
        }
        if !is_new && !joins {
            group.check_epoch(&request)?;
        }
        let is_full = request.subscribed_topic_names.is_some();
        let (member_id, member_epoch) = (request.member_id.clone(), request.member_epoch);
        let is_other = self.update_share_member(group, context, request);
        if is_other || group.topics.of != Some(context.image.offset()) {
            let cause = match (is_new, is_other) {
                (true, _) => "joined",
                (false, true) => "reads other topics",
                (false, false) => "is the first to hear of changed topics",
            };
            // Members that were loaded from the log have no assignment yet.
            let is_loaded = group.topics.of.is_none() && !is_new;
            let are_others = group.see_topics(&context.image);
            if is_other || are_others {
                self.begin_share_epoch(&group_id, group, &member_id, cause);
            } else if is_loaded {
                group.assign();
            }
        }
        self.arm_share_session(&group_id, &member_id, context);
        let epoch = group.epoch;
        let member = group.members.get_mut(&member_id).expect("the member existed or was just added");
        // The last response may have been lost. A member is known to have its assignment only once it sends the
        // matching epoch.
        let is_news = member_epoch != epoch;
        if member.told.is_none_or(|(told, _)| told != epoch) {
            let before = member.told.map_or(epoch, |(told, _)| told);
            member.told = Some((epoch, before));
        }
        Ok(ShareGroupHeartbeatResponse {
            member_id: Some(member_id),
            member_epoch: epoch,
            heartbeat_interval_ms: context.heartbeat_interval_ms,
            assignment: (is_news || is_full).then(|| assignment(&member.assigned)),
            ..Default::default()
        })
    }

    /// Creates or updates the member from the request, and persists any change. Returns `true` if the member is
    /// new or its subscription changed.
    fn update_share_member(
        &mut self,
        group: &mut ShareGroup,
        context: &ShareContext,
        request: ShareGroupHeartbeatRequest,
    ) -> bool {
        let known = group.members.get(&request.member_id).map(|member| &member.logged);
        let mut now = known.cloned().unwrap_or_default();
        if let Some(mut names) = request.subscribed_topic_names {
            names.sort_unstable();
            names.dedup();
            now.subscribed_topic_names = names;
        }
        if request.rack_id.is_some() {
            now.rack_id = request.rack_id;
        }
        now.client_id = cut(&context.client_id);
        now.client_host = cut(&context.client_host);
        if known == Some(&now) {
            return false;
        }
        let reads_others =
            known.is_none_or(|known| known.subscribed_topic_names != now.subscribed_topic_names);
        self.plan.append(records::share_member_record(&request.group_id, &request.member_id, &now));
        match group.members.get_mut(&request.member_id) {
            Some(member) => member.logged = now,
            None => {
                let member = ShareMember { logged: now, told: None, assigned: SortedMap::new() };
                group.members.insert(request.member_id, member);
            }
        }
        reads_others
    }

    fn begin_share_epoch(&mut self, group_id: &str, group: &mut ShareGroup, member_id: &str, cause: &str) {
        group.history.begin(self.now.wall, group.epoch, member_id, cause);
        group.history.settle(self.now.wall);
        group.epoch += 1;
        group.assign();
        self.plan.append(records::share_group_record(group_id, &group.metadata()));
        self.plan.event(GroupEvent::ShareChanged {
            group_id: group_id.to_owned(),
            epoch: group.epoch,
            members: group.members.len(),
            member_id: member_id.to_owned(),
            cause: cause.to_owned(),
        });
    }

    fn share_leave(
        &mut self,
        groups: &mut Groups,
        request: &ShareGroupHeartbeatRequest,
    ) -> Result<ShareGroupHeartbeatResponse, ApiError> {
        let group = groups.get_mut::<ShareGroup>(&request.group_id).ok_or_else(|| unknown(request))?;
        if !group.members.contains_key(&request.member_id) {
            return Err(unknown(request));
        }
        let (group_id, member_id) = (request.group_id.clone(), request.member_id.clone());
        self.plan.cancel(GroupTimer::Session { group_id, member_id });
        self.remove_share_member(&request.group_id, group, &request.member_id, "left");
        Ok(ShareGroupHeartbeatResponse {
            member_id: Some(request.member_id.clone()),
            member_epoch: LEAVES,
            ..Default::default()
        })
    }

    /// Removes a share group member whose session timed out.
    pub(in super::super) fn share_session_expired(
        &mut self,
        group: &mut ShareGroup,
        group_id: &str,
        member_id: &str,
    ) {
        if group.members.contains_key(member_id) {
            self.remove_share_member(group_id, group, member_id, "was not heard of any more");
        }
    }

    pub(in super::super) fn remove_share_member(
        &mut self,
        group_id: &str,
        group: &mut ShareGroup,
        member_id: &str,
        cause: &str,
    ) {
        group.members.remove(member_id);
        self.plan.append(records::share_member_tombstone(group_id, member_id));
        self.begin_share_epoch(group_id, group, member_id, cause);
    }

    /// Arms the session timer of every member with the maximum session timeout, after the group was loaded from
    /// the log.
    pub(in super::super) fn resume_share_group(&mut self, group_id: &str, group: &ShareGroup) {
        for member_id in group.members.keys() {
            let (group_id, member_id) = (group_id.to_owned(), member_id.clone());
            let at = self.now.mono + self.config.share_session_timeout_max;
            self.plan.arm(GroupTimer::Session { group_id, member_id }, at);
        }
    }

    fn arm_share_session(&mut self, group_id: &str, member_id: &str, context: &ShareContext) {
        let (group_id, member_id) = (group_id.to_owned(), member_id.to_owned());
        self.plan.arm(GroupTimer::Session { group_id, member_id }, self.now.mono + context.session_timeout);
    }
}

impl ShareGroup {
    /// Checks that the heartbeat carries the last epoch sent to the member, or the previous epoch if the last
    /// response was lost. If this coordinator has not sent an epoch yet, accepts any epoch up to the group
    /// epoch.
    fn check_epoch(&self, request: &ShareGroupHeartbeatRequest) -> Result<(), ApiError> {
        let is_known = match self.members.get(&request.member_id).and_then(|member| member.told) {
            Some((told, before)) => [told, before].contains(&request.member_epoch),
            None => request.member_epoch <= self.epoch,
        };
        if guard!(ShareMemberEpoch, is_known) {
            return Ok(());
        }
        let why =
            format!("Epoch {} of member {} is not its last one.", request.member_epoch, request.member_id);
        Err((ErrorCode::FencedMemberEpoch, why))
    }
}

fn check(request: &ShareGroupHeartbeatRequest) -> Result<(), ApiError> {
    let invalid = |why: &str| Err((ErrorCode::InvalidRequest, why.to_owned()));
    let is_too_long = |text: &String| text.len() > STRING_BYTES_MAX;
    if request.group_id.trim().is_empty() {
        return invalid("The id of the group is missing.");
    }
    if request.member_id.trim().is_empty() {
        return invalid("The id of the member is missing.");
    }
    if is_too_long(&request.group_id) || is_too_long(&request.member_id) {
        return invalid("The id of the group or of the member is too long.");
    }
    if request.member_epoch < LEAVES {
        return invalid("There are no epochs below -1.");
    }
    if request.rack_id.as_ref().is_some_and(|rack| rack.trim().is_empty()) {
        return invalid("The rack is empty.");
    }
    if request.member_epoch == JOINS && request.subscribed_topic_names.as_ref().is_none_or(Vec::is_empty) {
        return invalid("A member that joins names the topics that it wants to read.");
    }
    Ok(())
}

fn unknown(request: &ShareGroupHeartbeatRequest) -> ApiError {
    let why = format!("Group {} has no member {}.", request.group_id, request.member_id);
    (ErrorCode::UnknownMemberId, why)
}

/// Builds the error reply to a rejected ShareGroupHeartbeat.
pub(in super::super) fn refusal(error_code: ErrorCode, error_message: Option<String>) -> GroupReply {
    GroupReply::ShareHeartbeat(ShareGroupHeartbeatResponse {
        error_code,
        error_message,
        ..Default::default()
    })
}

fn assignment(assigned: &SortedMap<TopicId, Vec<i32>>) -> Assignment {
    let of = |(topic, partitions): (&TopicId, &Vec<i32>)| TopicPartitions {
        topic_id: Uuid(topic.0),
        partitions: partitions.clone(),
    };
    Assignment { topic_partitions: assigned.iter().map(of).collect() }
}

/// Truncates a client id or host to `CLIENT_NAME_CHARS_MAX` characters for the member's record.
fn cut(text: &str) -> String {
    text.chars().take(CLIENT_NAME_CHARS_MAX).collect()
}

/// The maximum length of a persisted client id or host, in characters. This is enough to recognise the client.
const CLIENT_NAME_CHARS_MAX: usize = 1000;
