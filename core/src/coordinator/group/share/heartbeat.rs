//! Handles ShareGroupHeartbeat, with which members join a share group, renew their sessions and leave.

use highwater_protocol::messages::{
    Assignment, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse, TopicPartitions,
};
use highwater_protocol::{ErrorCode, Uuid};

use super::super::records::{self, STRING_BYTES_MAX};
use super::super::{GroupEvent, GroupPlanner, GroupReply, GroupTable, GroupTimer};
use super::{ShareContext, ShareGroup, ShareMember};
use crate::guard;
use crate::ids::{Token, TopicId};
use crate::sorted::SortedMap;

/// The member epoch in a heartbeat that joins the group.
const JOIN_EPOCH: i32 = 0;
/// The member epoch in a heartbeat that leaves the group.
const LEAVE_EPOCH: i32 = -1;

type ApiError = (ErrorCode, String);

impl GroupPlanner<'_> {
    /// Plans a ShareGroupHeartbeat, which adds a member, renews its session or removes it. A response that
    /// confirms a leave or carries an assignment waits for the log to commit; all others are sent immediately.
    pub(in super::super) fn share_heartbeat(
        &mut self,
        groups: &mut GroupTable,
        token: Token,
        context: &ShareContext,
        request: ShareGroupHeartbeatRequest,
    ) {
        let result = validate_heartbeat(&request).and_then(|()| match request.member_epoch {
            LEAVE_EPOCH => self.share_leave(groups, &request),
            _ => self.share_join_or_renew(groups, context, request),
        });
        match result {
            Ok(response) if response.member_epoch == LEAVE_EPOCH || response.assignment.is_some() => {
                self.plan.reply_after_commit(token, GroupReply::ShareHeartbeat(response));
            }
            Ok(response) => self.plan.reply_now(token, GroupReply::ShareHeartbeat(response)),
            Err((code, message)) => self.plan.reply_now(token, heartbeat_error(code, Some(message))),
        }
    }

    fn share_join_or_renew(
        &mut self,
        groups: &mut GroupTable,
        context: &ShareContext,
        request: ShareGroupHeartbeatRequest,
    ) -> Result<ShareGroupHeartbeatResponse, ApiError> {
        let group_id = request.group_id.clone();
        if groups.has_other_type::<ShareGroup>(&group_id) {
            return Err((ErrorCode::GroupIdNotFound, format!("Group {group_id} is not a share group.")));
        }
        let is_joining = request.member_epoch == JOIN_EPOCH;
        let group = match is_joining {
            true => groups.get_or_create(&group_id, ShareGroup::default),
            false => groups.get_mut(&group_id),
        };
        let group = group.ok_or_else(|| unknown_member_error(&request))?;
        let is_new = !group.members.contains_key(&request.member_id);
        if is_new && !is_joining {
            return Err(unknown_member_error(&request));
        }
        if is_new && group.members.len() >= context.members_max {
            let message =
                format!("Group {group_id} has {} members, and may not have more.", group.members.len());
            return Err((ErrorCode::GroupMaxSizeReached, message));
        }
        if !is_new && !is_joining {
            group.check_epoch(&request)?;
        }
        let is_full_request = request.subscribed_topic_names.is_some();
        let (member_id, member_epoch) = (request.member_id.clone(), request.member_epoch);
        let subscription_changed = self.update_share_member(group, context, request);
        if subscription_changed || group.topics.metadata_offset != Some(context.image.offset()) {
            let cause = match (is_new, subscription_changed) {
                (true, _) => "joined",
                (false, true) => "reads other topics",
                (false, false) => "is the first to hear of changed topics",
            };
            // Members that were loaded from the log have no assignment yet.
            let needs_assignment = group.topics.metadata_offset.is_none() && !is_new;
            let topics_changed = group.refresh_topics(&context.image);
            if subscription_changed || topics_changed {
                self.bump_share_epoch(&group_id, group, &member_id, cause);
            } else if needs_assignment {
                group.assign();
            }
        }
        self.arm_share_session(&group_id, &member_id, context);
        let epoch = group.epoch;
        let member = group.members.get_mut(&member_id).expect("the member existed or was just added");
        // The last response may have been lost. A member is known to have its assignment only once it sends the
        // matching epoch.
        let is_epoch_outdated = member_epoch != epoch;
        if member.sent_epochs.is_none_or(|(last_sent, _)| last_sent != epoch) {
            let previous = member.sent_epochs.map_or(epoch, |(last_sent, _)| last_sent);
            member.sent_epochs = Some((epoch, previous));
        }
        Ok(ShareGroupHeartbeatResponse {
            member_id: Some(member_id),
            member_epoch: epoch,
            heartbeat_interval_ms: context.heartbeat_interval_ms,
            assignment: (is_epoch_outdated || is_full_request).then(|| assignment(&member.assigned)),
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
        let existing = group.members.get(&request.member_id).map(|member| &member.persisted);
        let mut updated = existing.cloned().unwrap_or_default();
        if let Some(mut names) = request.subscribed_topic_names {
            names.sort_unstable();
            names.dedup();
            updated.subscribed_topic_names = names;
        }
        if request.rack_id.is_some() {
            updated.rack_id = request.rack_id;
        }
        updated.client_id = truncate_client_name(&context.client_id);
        updated.client_host = truncate_client_name(&context.client_host);
        if existing == Some(&updated) {
            return false;
        }
        let subscription_changed =
            existing.is_none_or(|existing| existing.subscribed_topic_names != updated.subscribed_topic_names);
        self.plan.append(records::share_member_record(&request.group_id, &request.member_id, &updated));
        match group.members.get_mut(&request.member_id) {
            Some(member) => member.persisted = updated,
            None => {
                let member =
                    ShareMember { persisted: updated, sent_epochs: None, assigned: SortedMap::new() };
                group.members.insert(request.member_id, member);
            }
        }
        subscription_changed
    }

    fn bump_share_epoch(&mut self, group_id: &str, group: &mut ShareGroup, member_id: &str, cause: &str) {
        group.history.record_start(self.now.wall, group.epoch, member_id, cause);
        group.history.record_completion(self.now.wall);
        group.epoch += 1;
        group.assign();
        self.plan.append(records::share_group_record(group_id, &group.metadata()));
        self.plan.log_event(GroupEvent::ShareChanged {
            group_id: group_id.to_owned(),
            epoch: group.epoch,
            members: group.members.len(),
            member_id: member_id.to_owned(),
            cause: cause.to_owned(),
        });
    }

    fn share_leave(
        &mut self,
        groups: &mut GroupTable,
        request: &ShareGroupHeartbeatRequest,
    ) -> Result<ShareGroupHeartbeatResponse, ApiError> {
        let group =
            groups.get_mut::<ShareGroup>(&request.group_id).ok_or_else(|| unknown_member_error(request))?;
        if !group.members.contains_key(&request.member_id) {
            return Err(unknown_member_error(request));
        }
        let (group_id, member_id) = (request.group_id.clone(), request.member_id.clone());
        self.plan.cancel(GroupTimer::Session { group_id, member_id });
        self.remove_share_member(&request.group_id, group, &request.member_id, "left");
        Ok(ShareGroupHeartbeatResponse {
            member_id: Some(request.member_id.clone()),
            member_epoch: LEAVE_EPOCH,
            ..Default::default()
        })
    }

    /// Removes a share group member whose session timed out.
    pub(in super::super) fn expire_share_session(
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
        self.bump_share_epoch(group_id, group, member_id, cause);
    }

    /// Arms the session timer of every member with the maximum session timeout, after the group was loaded from
    /// the log.
    pub(in super::super) fn resume_share_group(&mut self, group_id: &str, group: &ShareGroup) {
        for member_id in group.members.keys() {
            let (group_id, member_id) = (group_id.to_owned(), member_id.clone());
            let deadline = self.now.mono + self.config.share_session_timeout_max;
            self.plan.arm(GroupTimer::Session { group_id, member_id }, deadline);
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
        let is_valid = match self.members.get(&request.member_id).and_then(|member| member.sent_epochs) {
            Some((last_sent, previous)) => [last_sent, previous].contains(&request.member_epoch),
            None => request.member_epoch <= self.epoch,
        };
        if guard!(ShareMemberEpoch, is_valid) {
            return Ok(());
        }
        let message =
            format!("Epoch {} of member {} is not its last one.", request.member_epoch, request.member_id);
        Err((ErrorCode::FencedMemberEpoch, message))
    }
}

fn validate_heartbeat(request: &ShareGroupHeartbeatRequest) -> Result<(), ApiError> {
    let invalid = |message: &str| Err((ErrorCode::InvalidRequest, message.to_owned()));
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
    if request.member_epoch < LEAVE_EPOCH {
        return invalid("There are no epochs below -1.");
    }
    if request.rack_id.as_ref().is_some_and(|rack| rack.trim().is_empty()) {
        return invalid("The rack is empty.");
    }
    if request.member_epoch == JOIN_EPOCH && request.subscribed_topic_names.as_ref().is_none_or(Vec::is_empty)
    {
        return invalid("A member that joins names the topics that it wants to read.");
    }
    Ok(())
}

fn unknown_member_error(request: &ShareGroupHeartbeatRequest) -> ApiError {
    let message = format!("Group {} has no member {}.", request.group_id, request.member_id);
    (ErrorCode::UnknownMemberId, message)
}

/// Builds the error reply to a rejected ShareGroupHeartbeat.
pub(in super::super) fn heartbeat_error(error_code: ErrorCode, error_message: Option<String>) -> GroupReply {
    GroupReply::ShareHeartbeat(ShareGroupHeartbeatResponse {
        error_code,
        error_message,
        ..Default::default()
    })
}

fn assignment(assigned: &SortedMap<TopicId, Vec<i32>>) -> Assignment {
    let topic_partitions = |(topic, partitions): (&TopicId, &Vec<i32>)| TopicPartitions {
        topic_id: Uuid(topic.0),
        partitions: partitions.clone(),
    };
    Assignment { topic_partitions: assigned.iter().map(topic_partitions).collect() }
}

/// Truncates a client id or host to `CLIENT_NAME_CHARS_MAX` characters for the member's record.
fn truncate_client_name(text: &str) -> String {
    text.chars().take(CLIENT_NAME_CHARS_MAX).collect()
}

/// The maximum length of a persisted client id or host, in characters. This is enough to recognise the client.
const CLIENT_NAME_CHARS_MAX: usize = 1000;
