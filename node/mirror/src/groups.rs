//! The active controller takes the offsets of the source's groups to our coordinators.

use crate::{Mirrors, Running};
use highwater_core::coordinator::registry::{CoordinatorTopic, OFFSETS, SHARE_STATE, TopicSettings};
use highwater_core::ids::BrokerId;
use highwater_core::metadata::Controller;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_mirror::message::{GroupOffsets, GroupOutcome, Question, Reply};
use highwater_mirror::offsets::to_copy;
use highwater_mirror::status::Reports;
use highwater_protocol::ErrorCode;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Offsets that have not changed are sent again after this time. That keeps them from expiring, and shows which groups have moved.
const RESEND_AFTER: Duration = Duration::from_secs(20);
const COMMIT_TIME_MAX: Duration = Duration::from_secs(3);

/// A coordinator writes the offsets of a group as one batch, so a large group comes in parts of about this size.
const PART_BYTES_MAX: usize = 256 << 10;
/// What a record needs beside the group's id and the metadata: above all a topic's name.
const RECORD_BYTES: usize = 350;

/// What the coordinators have taken, by group.
#[derive(Default)]
pub(crate) struct SentGroups(SortedMap<String, Sent>);

struct Sent {
    offsets: GroupOffsets,
    at: Instant,
    works_here: bool,
}

impl SentGroups {
    /// The groups that follow the source, and those that have moved.
    pub(crate) fn names(&self) -> (Vec<String>, Vec<String>) {
        let named = |works_here| {
            self.0
                .iter()
                .filter(|(_, sent)| sent.works_here == works_here)
                .map(|(id, _)| id.clone())
                .collect()
        };
        (named(false), named(true))
    }
}

/// Copies the offsets that have changed. Returns what could not be copied, in sentences.
///
/// `promoting` has the topics whose last copy before a promotion this is. Then all offsets are sent, and those must be stable.
pub(crate) async fn copy(
    mirrors: &Arc<Mirrors>,
    run: &Running,
    sent: &mut SentGroups,
    reports: &Reports,
    promoting: &[String],
) -> Result<Vec<String>, String> {
    let (source, selection) = run.source.as_ref()?;
    let is_last = !promoting.is_empty();
    let (groups, mut failures) = source.groups(selection, is_last).await?;
    if failures.is_empty() {
        let present = SortedSet::from_iter(groups.iter().map(|group| &group.id));
        sent.0.retain(|id, _| present.contains(id));
    }
    let image = mirrors.host.image();
    let mut due = Vec::new();
    for group in &groups {
        let known = sent.0.get(&group.id);
        if let Some(topic) = group.unstable_topics.iter().find(|topic| promoting.contains(topic))
            && !known.is_some_and(|known| known.works_here)
        {
            failures.push(format!(
                "A transaction is open at the source with offsets of the group {} in {topic}.",
                group.id
            ));
        }
        let offsets = to_copy(&image, &run.name, reports, group);
        let is_there =
            known.is_some_and(|known| known.offsets == offsets && known.at.elapsed() < RESEND_AFTER);
        if !offsets.offsets.is_empty() && (is_last || !is_there) {
            due.push(offsets);
        }
    }
    if due.is_empty() {
        return Ok(failures);
    }
    create_internal_topic(mirrors, &OFFSETS).await?;
    if due.iter().any(|offsets| offsets.is_share) {
        create_internal_topic(mirrors, &SHARE_STATE).await?;
    }
    let outcomes = send(mirrors, &due).await;
    for (offsets, outcome) in due.into_iter().zip(outcomes) {
        if let GroupOutcome::Failed(code) = outcome {
            let code = ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError);
            failures.push(format!("The offsets of the group {} are not copied yet: {code}.", offsets.group));
            sent.0.remove(&offsets.group);
        } else {
            let works_here = outcome == GroupOutcome::WorksHere;
            sent.0.insert(offsets.group.clone(), Sent { offsets, at: Instant::now(), works_here });
        }
    }
    Ok(failures)
}

/// No client may have asked for a coordinator yet.
async fn create_internal_topic(mirrors: &Mirrors, topic: &CoordinatorTopic) -> Result<(), String> {
    if mirrors.host.image().topic(topic.name).is_some() {
        return Ok(());
    }
    let created = mirrors.commit(|image| {
        let context = mirrors.context();
        let TopicSettings { partitions, replication_factor, configs } =
            topic.settings(&image.broker_config(context.node, context.fixed));
        let configs = Vec::from_iter(configs.iter().map(|(name, value)| (*name, value.as_str())));
        let (controller, id) = (Controller::new(image.clone()), mirrors.host.new_topic_id());
        let plan =
            controller.plan_internal_topic(context, topic.name, partitions, replication_factor, &configs, id);
        Ok((plan.records, plan.response))
    });
    let created = created.await.map_err(|refusal| refusal.message)?;
    created.map_err(|code| format!("{} cannot be created: {code}", topic.name))
}

/// Sends each group to its coordinator. Returns the outcomes in the same order.
async fn send(mirrors: &Arc<Mirrors>, groups: &[GroupOffsets]) -> Vec<GroupOutcome> {
    let image = mirrors.host.image();
    let unanswered = GroupOutcome::Failed(ErrorCode::CoordinatorNotAvailable.code());
    let mut outcomes = vec![GroupOutcome::Taken; groups.len()];
    // For each broker its parts, and the places of their groups.
    let mut by_broker: SortedMap<BrokerId, (Vec<GroupOffsets>, Vec<usize>)> = SortedMap::new();
    for (place, group) in groups.iter().enumerate() {
        let Some((_, broker)) = OFFSETS.leader_of(&image, &group.group) else {
            outcomes[place] = unanswered;
            continue;
        };
        let longest = group.offsets.iter().map(|(_, _, metadata)| metadata.len()).max().unwrap_or_default();
        let (parts, places) = by_broker.entry(broker).or_default();
        for part in
            group.offsets.chunks((PART_BYTES_MAX / (RECORD_BYTES + group.group.len() + longest)).max(1))
        {
            parts.push(GroupOffsets {
                group: group.group.clone(),
                is_share: group.is_share,
                offsets: part.to_vec(),
            });
            places.push(place);
        }
    }
    let (questions, places): (Vec<_>, Vec<_>) = by_broker
        .into_iter()
        .map(|(broker, (parts, places))| ((broker, Question::Offsets(parts)), places))
        .unzip();
    for (places, reply) in places.into_iter().zip(mirrors.ask_all(questions, COMMIT_TIME_MAX).await) {
        let answered = if let Some(Reply::Offsets(answered)) = reply { answered } else { Vec::new() };
        for (place, outcome) in
            places.into_iter().zip(answered.into_iter().chain(std::iter::repeat(unanswered)))
        {
            if outcome != GroupOutcome::Taken {
                outcomes[place] = outcome;
            }
        }
    }
    outcomes
}
