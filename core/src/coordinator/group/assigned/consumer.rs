//! Plans ConsumerGroupHeartbeat requests (KIP-848), and matches subscription patterns against topic names.

use std::sync::Arc;

use highwater_protocol::messages::{
    Assignment, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, TopicPartitions,
};
use highwater_protocol::{ErrorCode, Uuid};

use super::super::{GroupPlanner, GroupReply, Groups};
use super::membership::{Beat, JOINS};
use super::records::{Kind, PartitionOrTask, Profile, Role};
use super::{ApiError, AssignedGroup, HeartbeatContext, Partitions, by_source, invalid};
use crate::ids::{Offset, Token};
use crate::metadata::MetadataImage;
use crate::pattern::{Pattern, PatternError, PatternLimits};
use crate::sorted::SortedSet;

/// The coordinator's reply to a ConsumerGroupHeartbeat request.
#[derive(Clone, Debug, PartialEq)]
pub enum ConsumerAnswer {
    /// The response to send to the member.
    Response(ConsumerGroupHeartbeatResponse),
    /// The coordinator has not processed the heartbeat. The broker must compute the [`PatternMatches`] of this
    /// pattern and retry with them, so that no pattern is evaluated under the coordinator's lock.
    Match(String),
}

impl ConsumerAnswer {
    pub(in super::super) fn refusal(error_code: ErrorCode, error_message: Option<String>) -> Self {
        Self::Response(ConsumerGroupHeartbeatResponse { error_code, error_message, ..Default::default() })
    }
}

/// The topics whose entire names match a subscription pattern, in one metadata image.
#[derive(Clone, Debug)]
pub struct Matches {
    pattern: String,
    /// The offset of the metadata image against which the pattern was matched.
    seen: Offset,
    pub(super) topics: SortedSet<String>,
}

impl Matches {
    /// Matches `pattern` against the topics in `image` for which `is_visible` returns `true`, which are those
    /// that the member is authorized to see. The error explains why the pattern is invalid.
    pub fn find(
        pattern: String,
        image: &MetadataImage,
        shows: impl Fn(&str) -> bool,
    ) -> Result<Self, String> {
        let mut matching = Matching::begin(pattern, image)?;
        while matching.step(image, &shows) {}
        Ok(matching.finish())
    }
}

/// An incremental form of [`PatternMatches::find`] that tests one topic per step, so that the caller can yield
/// to other work in between.
#[derive(Debug)]
pub struct Matching {
    whole: Pattern,
    /// The name of the next topic to test, or `None` once all topics have been tested.
    next: Option<Arc<str>>,
    found: Matches,
}

impl Matching {
    /// Compiles the pattern and prepares to test the topics of `image`. The error explains why the pattern is
    /// invalid.
    pub fn begin(pattern: String, image: &MetadataImage) -> Result<Self, String> {
        let whole = Pattern::compile(&pattern, PatternLimits::CLIENT).map_err(|error| match error {
            PatternError::TooLong(bytes_max) => format!("The pattern is longer than {bytes_max} bytes."),
            PatternError::Invalid(why) => {
                format!("The pattern {pattern} is not valid in the syntax of RE2: {why}")
            }
        })?;
        let next = image.topics().next().map(|topic| topic.name.clone());
        Ok(Self { whole, next, found: Matches { topics: SortedSet::new(), seen: image.offset(), pattern } })
    }

    /// Tests the next topic, and returns whether more topics remain. `image` must be the metadata image with
    /// which the matcher was started.
    pub fn step(&mut self, image: &MetadataImage, shows: impl Fn(&str) -> bool) -> bool {
        assert_eq!(image.offset(), self.found.seen, "all steps must use the same metadata image");
        let Some(name) = self.next.take() else { return false };
        if self.whole.matches(&name) && shows(&name) {
            self.found.topics.insert(name.to_string());
        }
        self.next = image.topics_from(&name).nth(1).map(|topic| topic.name.clone());
        self.next.is_some()
    }

    /// Returns the matching topics.
    ///
    /// # Panics
    /// If some topics have not been tested yet.
    pub fn finish(self) -> Matches {
        assert!(self.next.is_none(), "a group would lose the topics that were not tested");
        self.found
    }
}

impl GroupPlanner<'_> {
    /// Plans a ConsumerGroupHeartbeat request.
    pub(in super::super) fn consumer_heartbeat(
        &mut self,
        groups: &mut Groups,
        token: Token,
        context: &HeartbeatContext,
        mut request: ConsumerGroupHeartbeatRequest,
    ) {
        if let Some(uuid) =
            context.member_uuid.filter(|_| request.member_id.is_empty() && request.member_epoch == JOINS)
        {
            request.member_id = uuid.to_string();
        }
        let beat = Beat {
            context,
            group_id: &request.group_id,
            member_id: &request.member_id,
            epoch: request.member_epoch,
            instance_id: request.instance_id.as_deref(),
            rack: request.rack_id.as_deref(),
            rebalance_timeout_ms: request.rebalance_timeout_ms,
        };
        let answered = check(&beat, &request).and_then(|()| {
            match unmatched(groups.get(beat.group_id), &beat, &request) {
                Some(pattern) => Ok(ConsumerAnswer::Match(pattern)),
                None => self.consumer_beat(groups, &beat, &request).map(ConsumerAnswer::Response),
            }
        });
        let answer = answered.unwrap_or_else(|(code, why)| ConsumerAnswer::refusal(code, Some(why)));
        self.plan.reply_committed(token, GroupReply::ConsumerHeartbeat(answer));
    }

    fn consumer_beat(
        &mut self,
        groups: &mut Groups,
        beat: &Beat<'_>,
        request: &ConsumerGroupHeartbeatRequest,
    ) -> Result<ConsumerGroupHeartbeatResponse, ApiError> {
        let group = self.group_for(groups, Kind::Consumer, beat)?;
        let member_id = Some(beat.member_id.to_owned());
        if beat.epoch < JOINS {
            self.depart(group, beat)?;
            return Ok(ConsumerGroupHeartbeatResponse {
                member_id,
                member_epoch: beat.epoch,
                ..Default::default()
            });
        }
        let owned: Option<Partitions> = request.topic_partitions.as_ref().map(|topics| {
            topics
                .iter()
                .flat_map(|topic| {
                    topic.partitions.iter().map(|index| PartitionOrTask::of_topic(topic.topic_id.0, *index))
                })
                .collect()
        });
        self.receive(group, beat, subscribed(beat.profile(group), request), owned.as_ref())?;
        if let Some(matches) = &beat.context.matches {
            self.take_matches(group, matches);
        }
        let is_news = self.reconcile(group, beat.member_id, beat.epoch, owned.as_ref());
        // A client that missed a response sends all fields again, and needs its assignment again.
        let is_full = owned.is_some() && beat.rebalance_timeout_ms >= 0;
        let current = &group.members[beat.member_id].current;
        let topic =
            |(id, partitions): (u128, _)| TopicPartitions { topic_id: Uuid(id.to_be_bytes()), partitions };
        let topics = || by_source(current.assigned.keys(), Role::Active).into_iter().map(topic).collect();
        Ok(ConsumerGroupHeartbeatResponse {
            member_id,
            member_epoch: current.epoch,
            heartbeat_interval_ms: group.heartbeat_interval_ms(beat),
            assignment: (is_news || is_full).then(|| Assignment { topic_partitions: topics() }),
            ..Default::default()
        })
    }

    /// Stores the matches of a pattern if they are newer than the stored ones, and starts a new epoch if the
    /// set of topics changed.
    fn take_matches(&mut self, group: &mut AssignedGroup, matches: &Matches) {
        if group.patterns.get(&matches.pattern).is_some_and(|known| known.seen >= matches.seen) {
            return;
        }
        let known = group.patterns.insert(matches.pattern.clone(), matches.clone());
        if known.is_some_and(|known| known.topics != matches.topics) {
            self.change(group, "", &format!("other topics fit the pattern {}", matches.pattern));
            group.target.hurry();
        }
    }
}

/// Returns the member's subscription pattern if it still has to be matched against the heartbeat's metadata
/// image. Returns `None` if the matches are up to date, or the member has no pattern or is leaving.
fn unmatched(
    group: Option<&AssignedGroup>,
    beat: &Beat<'_>,
    request: &ConsumerGroupHeartbeatRequest,
) -> Option<String> {
    let known =
        || group.filter(|_| beat.epoch != JOINS)?.members.get(beat.member_id)?.profile.pattern.as_ref();
    let pattern =
        request.subscribed_topic_regex.as_ref().or_else(known).filter(|pattern| !pattern.is_empty())?;
    let mut matches = beat.context.matches.iter().chain(group.and_then(|group| group.patterns.get(pattern)));
    let is_matched =
        matches.any(|it| it.pattern == *pattern && it.seen >= beat.context.environment.image.offset());
    (beat.epoch >= JOINS && !is_matched).then(|| pattern.clone())
}

fn subscribed(known: Profile, request: &ConsumerGroupHeartbeatRequest) -> Profile {
    Profile {
        topics: request
            .subscribed_topic_names
            .as_ref()
            .map_or(known.topics, |names| names.iter().cloned().collect()),
        pattern: request
            .subscribed_topic_regex
            .clone()
            .or(known.pattern)
            .filter(|pattern| !pattern.is_empty()),
        assignor: request.server_assignor.clone().or(known.assignor),
        protocols: None,
        ..known
    }
}

fn check(beat: &Beat<'_>, request: &ConsumerGroupHeartbeatRequest) -> Result<(), ApiError> {
    beat.check()?;
    if beat.epoch == JOINS && request.topic_partitions.as_ref().is_none_or(|owned| !owned.is_empty()) {
        return invalid("A member that joins needs an empty list of partitions.");
    }
    if beat.epoch == JOINS
        && request.subscribed_topic_names.is_none()
        && request.subscribed_topic_regex.is_none()
    {
        return invalid("A member that joins needs topics or a pattern.");
    }
    let offered = &beat.context.environment.config.assignors;
    match request.server_assignor.as_deref().filter(|name| !offered.contains(name)) {
        Some(name) => Err((
            ErrorCode::UnsupportedAssignor,
            format!("There is no assignor {name}. This broker has: {}.", offered.join(", ")),
        )),
        None => Ok(()),
    }
}
