//! Plans ConsumerGroupHeartbeat requests (KIP-848), and matches subscription patterns against topic names.

use std::sync::Arc;

use highwater_protocol::messages::{
    Assignment, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, TopicPartitions,
};
use highwater_protocol::{ErrorCode, Uuid};

use super::super::{GroupPlanner, GroupReply, GroupTable};
use super::membership::{JOIN_EPOCH, MemberHeartbeat};
use super::records::{AssignedGroupKind, MemberProfile, PartitionOrTask, TaskRole};
use super::{ApiError, AssignedGroup, HeartbeatContext, UnitSet, invalid_request, partitions_by_source};
use crate::ids::{Offset, Token};
use crate::metadata::MetadataImage;
use crate::pattern::{Pattern, PatternError, PatternLimits};
use crate::sorted::SortedSet;

/// The coordinator's reply to a ConsumerGroupHeartbeat request.
#[derive(Clone, Debug, PartialEq)]
pub enum ConsumerHeartbeatReply {
    /// The response to send to the member.
    Response(ConsumerGroupHeartbeatResponse),
    /// The coordinator has not processed the heartbeat, because it needs the topics that match this
    /// subscription pattern. The broker must compute the [`PatternMatches`] and retry with them, so that no
    /// pattern is evaluated under the coordinator's lock.
    MatchPattern(String),
}

impl ConsumerHeartbeatReply {
    pub(in super::super) fn rejection(error_code: ErrorCode, error_message: Option<String>) -> Self {
        Self::Response(ConsumerGroupHeartbeatResponse { error_code, error_message, ..Default::default() })
    }
}

/// The topics whose entire names match a subscription pattern, in one metadata image.
#[derive(Clone, Debug)]
pub struct PatternMatches {
    pattern: String,
    /// The offset of the metadata image against which the pattern was matched.
    metadata_offset: Offset,
    pub(super) topics: SortedSet<String>,
}

impl PatternMatches {
    /// Matches `pattern` against the topics in `image` for which `is_visible` returns `true`, which are those
    /// that the member is authorized to see. The error explains why the pattern is invalid.
    pub fn find(
        pattern: String,
        image: &MetadataImage,
        is_visible: impl Fn(&str) -> bool,
    ) -> Result<Self, String> {
        let mut matcher = PatternMatcher::start(pattern, image)?;
        while matcher.step(image, &is_visible) {}
        Ok(matcher.finish())
    }
}

/// An incremental form of [`PatternMatches::find`] that tests one topic per step, so that the caller can yield
/// to other work in between.
#[derive(Debug)]
pub struct PatternMatcher {
    compiled_pattern: Pattern,
    /// The name of the next topic to test against the subscription pattern, or `None` once all topics have been
    /// tested.
    next_topic: Option<Arc<str>>,
    matches: PatternMatches,
}

impl PatternMatcher {
    /// Compiles a subscription pattern, and prepares to test the topic names of `image` against it. The error
    /// explains why the pattern is invalid.
    pub fn start(pattern: String, image: &MetadataImage) -> Result<Self, String> {
        let compiled_pattern =
            Pattern::compile(&pattern, PatternLimits::CLIENT).map_err(|error| match error {
                PatternError::TooLong(bytes_max) => format!("The pattern is longer than {bytes_max} bytes."),
                PatternError::Invalid(reason) => {
                    format!("The pattern {pattern} is not valid in the syntax of RE2: {reason}")
                }
            })?;
        let next_topic = image.topics().next().map(|topic| topic.name.clone());
        Ok(Self {
            compiled_pattern,
            next_topic,
            matches: PatternMatches { topics: SortedSet::new(), metadata_offset: image.offset(), pattern },
        })
    }

    /// Tests the next topic against the subscription pattern, and records it if it matches and `is_visible`
    /// returns `true` for it. Returns whether more topics remain.
    ///
    /// # Panics
    /// If `image` has another offset than the metadata image with which the matcher was started.
    pub fn step(&mut self, image: &MetadataImage, is_visible: impl Fn(&str) -> bool) -> bool {
        assert_eq!(
            image.offset(),
            self.matches.metadata_offset,
            "all steps must use the same metadata image"
        );
        let Some(name) = self.next_topic.take() else { return false };
        if self.compiled_pattern.matches(&name) && is_visible(&name) {
            self.matches.topics.insert(name.to_string());
        }
        self.next_topic = image.topics_from(&name).nth(1).map(|topic| topic.name.clone());
        self.next_topic.is_some()
    }

    /// Returns the topics that match the subscription pattern.
    ///
    /// # Panics
    /// If some topics have not been tested yet.
    pub fn finish(self) -> PatternMatches {
        assert!(self.next_topic.is_none(), "a group would lose the topics that were not tested");
        self.matches
    }
}

impl GroupPlanner<'_> {
    /// Applies a ConsumerGroupHeartbeat request, with which a member joins, renews its session or leaves, and
    /// replies with the member's epoch and any new assignment. If the member's subscription pattern must first
    /// be matched against the topics, changes nothing and replies with `MatchPattern`.
    pub(in super::super) fn consumer_heartbeat(
        &mut self,
        groups: &mut GroupTable,
        token: Token,
        context: &HeartbeatContext,
        mut request: ConsumerGroupHeartbeatRequest,
    ) {
        if let Some(uuid) =
            context.member_uuid.filter(|_| request.member_id.is_empty() && request.member_epoch == JOIN_EPOCH)
        {
            request.member_id = uuid.to_string();
        }
        let heartbeat = MemberHeartbeat {
            context,
            group_id: &request.group_id,
            member_id: &request.member_id,
            epoch: request.member_epoch,
            instance_id: request.instance_id.as_deref(),
            rack: request.rack_id.as_deref(),
            rebalance_timeout_ms: request.rebalance_timeout_ms,
        };
        let result = validate_request(&heartbeat, &request).and_then(|()| {
            match pattern_to_match(groups.get(heartbeat.group_id), &heartbeat, &request) {
                Some(pattern) => Ok(ConsumerHeartbeatReply::MatchPattern(pattern)),
                None => self
                    .apply_consumer_heartbeat(groups, &heartbeat, &request)
                    .map(ConsumerHeartbeatReply::Response),
            }
        });
        let reply =
            result.unwrap_or_else(|(code, message)| ConsumerHeartbeatReply::rejection(code, Some(message)));
        self.plan.reply_after_commit(token, GroupReply::ConsumerHeartbeat(reply));
    }

    fn apply_consumer_heartbeat(
        &mut self,
        groups: &mut GroupTable,
        heartbeat: &MemberHeartbeat<'_>,
        request: &ConsumerGroupHeartbeatRequest,
    ) -> Result<ConsumerGroupHeartbeatResponse, ApiError> {
        let group = self.group_for_heartbeat(groups, AssignedGroupKind::Consumer, heartbeat)?;
        let member_id = Some(heartbeat.member_id.to_owned());
        if heartbeat.epoch < JOIN_EPOCH {
            self.handle_leave_heartbeat(group, heartbeat)?;
            return Ok(ConsumerGroupHeartbeatResponse {
                member_id,
                member_epoch: heartbeat.epoch,
                ..Default::default()
            });
        }
        let owned: Option<UnitSet> = request.topic_partitions.as_ref().map(|topics| {
            topics
                .iter()
                .flat_map(|topic| {
                    topic
                        .partitions
                        .iter()
                        .map(|index| PartitionOrTask::from_topic_id(topic.topic_id.0, *index))
                })
                .collect()
        });
        self.accept_heartbeat(
            group,
            heartbeat,
            with_subscription(heartbeat.merged_profile(group), request),
            owned.as_ref(),
        )?;
        if let Some(matches) = &heartbeat.context.matches {
            self.update_pattern_matches(group, matches);
        }
        let is_assignment_changed =
            self.reconcile(group, heartbeat.member_id, heartbeat.epoch, owned.as_ref());
        // A client that missed a response sends all fields again, and needs its assignment again.
        let is_full_request = owned.is_some() && heartbeat.rebalance_timeout_ms >= 0;
        let current = &group.members[heartbeat.member_id].current;
        let topic =
            |(id, partitions): (u128, _)| TopicPartitions { topic_id: Uuid(id.to_be_bytes()), partitions };
        let topics = || {
            partitions_by_source(current.assigned.keys(), TaskRole::Active).into_iter().map(topic).collect()
        };
        Ok(ConsumerGroupHeartbeatResponse {
            member_id,
            member_epoch: current.epoch,
            heartbeat_interval_ms: group.heartbeat_interval_ms(heartbeat),
            assignment: (is_assignment_changed || is_full_request)
                .then(|| Assignment { topic_partitions: topics() }),
            ..Default::default()
        })
    }

    /// Stores the topics that match a subscription pattern, unless the stored matches come from equally new or
    /// newer metadata. Starts a new group epoch if they replace a different set of topics.
    fn update_pattern_matches(&mut self, group: &mut AssignedGroup, matches: &PatternMatches) {
        if group
            .pattern_matches
            .get(&matches.pattern)
            .is_some_and(|known| known.metadata_offset >= matches.metadata_offset)
        {
            return;
        }
        let known = group.pattern_matches.insert(matches.pattern.clone(), matches.clone());
        if known.is_some_and(|known| known.topics != matches.topics) {
            self.invalidate_target(group, "", &format!("other topics fit the pattern {}", matches.pattern));
            group.target.clear_delay();
        }
    }
}

/// Returns the member's subscription pattern if it still has to be matched against the heartbeat's metadata
/// image. Returns `None` if the matches are up to date, or the member has no pattern or is leaving.
fn pattern_to_match(
    group: Option<&AssignedGroup>,
    heartbeat: &MemberHeartbeat<'_>,
    request: &ConsumerGroupHeartbeatRequest,
) -> Option<String> {
    let stored_pattern = || {
        group
            .filter(|_| heartbeat.epoch != JOIN_EPOCH)?
            .members
            .get(heartbeat.member_id)?
            .profile
            .pattern
            .as_ref()
    };
    let pattern = request
        .subscribed_topic_regex
        .as_ref()
        .or_else(stored_pattern)
        .filter(|pattern| !pattern.is_empty())?;
    let mut matches =
        heartbeat.context.matches.iter().chain(group.and_then(|group| group.pattern_matches.get(pattern)));
    let is_matched = matches.any(|candidate| {
        candidate.pattern == *pattern
            && candidate.metadata_offset >= heartbeat.context.environment.image.offset()
    });
    (heartbeat.epoch >= JOIN_EPOCH && !is_matched).then(|| pattern.clone())
}

fn with_subscription(profile: MemberProfile, request: &ConsumerGroupHeartbeatRequest) -> MemberProfile {
    MemberProfile {
        topics: request
            .subscribed_topic_names
            .as_ref()
            .map_or(profile.topics, |names| names.iter().cloned().collect()),
        pattern: request
            .subscribed_topic_regex
            .clone()
            .or(profile.pattern)
            .filter(|pattern| !pattern.is_empty()),
        assignor: request.server_assignor.clone().or(profile.assignor),
        protocols: None,
        ..profile
    }
}

fn validate_request(
    heartbeat: &MemberHeartbeat<'_>,
    request: &ConsumerGroupHeartbeatRequest,
) -> Result<(), ApiError> {
    heartbeat.validate()?;
    if heartbeat.epoch == JOIN_EPOCH
        && request.topic_partitions.as_ref().is_none_or(|owned| !owned.is_empty())
    {
        return invalid_request("A member that joins needs an empty list of partitions.");
    }
    if heartbeat.epoch == JOIN_EPOCH
        && request.subscribed_topic_names.is_none()
        && request.subscribed_topic_regex.is_none()
    {
        return invalid_request("A member that joins needs topics or a pattern.");
    }
    let offered = &heartbeat.context.environment.config.assignors;
    match request.server_assignor.as_deref().filter(|name| !offered.contains(name)) {
        Some(name) => Err((
            ErrorCode::UnsupportedAssignor,
            format!("There is no assignor {name}. This broker has: {}.", offered.join(", ")),
        )),
        None => Ok(()),
    }
}
