//! Copies the committed offsets of the source's groups to the target's group coordinators. Runs on the active
//! controller.

use crate::syncing::Memory;
use crate::{Mirrors, Running, interrupted};
use highwater_core::coordinator::group::{HeldGroup, REMOVED_OFFSET};
use highwater_core::coordinator::internal_topics::{CoordinatorTopic, OFFSETS, SHARE_STATE, TopicSettings};
use highwater_core::ids::{BrokerId, TopicId, TopicPartition};
use highwater_core::metadata::{Controller, MirrorRecord, Record};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_mirror::error::SourceError;
use highwater_mirror::finding::{Finding, Verdict};
use highwater_mirror::message::{
    Answer, AttachedOffset, GroupOffsets, GroupOutcome, Question, Refusal, Reply,
};
use highwater_mirror::offsets::{Compared, Here, Movements, SourceGroup};
use highwater_mirror::plan;
use highwater_mirror::selection::Selection;
use highwater_mirror::status::Reports;
use highwater_protocol::ErrorCode;
use std::sync::Arc;
use std::time::Duration;

const COMMIT_TIME_MAX: Duration = Duration::from_secs(3);

/// The approximate maximum size of the offsets in one commit. A coordinator writes a commit as one batch, so
/// the offsets of a large group are split into parts.
const PART_BYTES_MAX: usize = 256 << 10;
/// The estimated size of an offset record without its group id and metadata string. The topic name accounts for
/// most of it.
const RECORD_BYTES: usize = 350;

/// The offsets and activity of the target cluster's groups in a mirror's topics, by group id.
pub(crate) type Held = SortedMap<String, HeldGroup>;

/// The reason why the target cluster's group offsets could not be read. The mirror then sends all source
/// offsets, and the coordinators' replies show which groups are active on the target.
pub(crate) enum Unheld {
    /// The cluster's feature level is too low: brokers of an earlier release would not reply to the query.
    Level,
    /// A group coordinator was unavailable, timed out or replied with this error.
    Coordinator(ErrorCode),
}

/// Queries all of the target's group coordinators for their groups' offsets in the mirror's topics. The query
/// also prevents the copied offsets from expiring.
pub(crate) async fn held(mirrors: &Arc<Mirrors>, name: &str) -> Result<Held, Unheld> {
    let image = mirrors.host.image();
    if !image.takes_mirror_options() {
        return Err(Unheld::Level);
    }
    let Some(topic) = image.topic(OFFSETS.name) else { return Ok(Held::new()) };
    let mut by_broker: SortedMap<BrokerId, Vec<TopicPartition>> = SortedMap::new();
    let mut failure = None;
    for (&partition, state) in topic.partitions.iter() {
        match state.leader {
            Some(leader) => {
                by_broker.entry(leader).or_default().push(TopicPartition { topic_id: topic.id, partition });
            }
            None => failure = Some(ErrorCode::CoordinatorNotAvailable),
        }
    }
    let questions = by_broker.into_iter().map(|(broker, ids)| (broker, Question::Held(name.to_owned(), ids)));
    let mut held = Held::new();
    for reply in mirrors.ask_all(questions.collect(), COMMIT_TIME_MAX).await {
        match reply {
            Some(Reply::Held(Ok(groups))) => {
                held.extend(groups.into_iter().map(|group| (group.id.clone(), group)));
            }
            Some(Reply::Held(Err(code))) => failure = Some(error_code(code)),
            _ => failure = Some(ErrorCode::RequestTimedOut),
        }
    }
    failure.map_or(Ok(held), |code| Err(Unheld::Coordinator(code)))
}

/// Returns the selected groups that have not yet started to consume some mirrored topic on the target, and so
/// still follow the source.
pub(crate) fn following<'a>(held: &'a Held, selection: &'a Selection) -> impl Iterator<Item = &'a HeldGroup> {
    held.values().filter(|group| {
        selection.has_group(&group.id) && group.topics.values().any(|topic| !topic.works_here)
    })
}

/// Returns the groups of an earlier migration wave that have not yet started on the target, and that a later
/// `--groups` no longer matches. Their copied offsets are going stale.
fn left_behind<'a>(held: &'a Held, selection: &'a Selection) -> impl Iterator<Item = &'a HeldGroup> {
    held.values().filter(|group| {
        selection.overlooks_group(&group.id) && group.topics.values().any(|topic| !topic.works_here)
    })
}

fn error_code(code: i16) -> ErrorCode {
    ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError)
}

/// Compares the group offsets of source and target, and copies those that differ.
///
/// `promoting` lists the topics for which this is the last copy before a promotion. Their offsets must be
/// stable: no open transaction may contain them.
pub(crate) async fn copy(
    mirrors: &Arc<Mirrors>,
    run: &Running,
    memory: &mut Memory,
    reports: &Reports,
    promoting: &[String],
) -> Result<Compared, SourceError> {
    let (source, selection) = run.source()?;
    let (held, nothing) = (held(mirrors, &run.name).await, Held::new());
    let ours = held.as_ref().unwrap_or(&nothing);
    let known = Vec::from_iter(following(ours, selection).map(|group| (group.id.clone(), group.is_share)));
    let mut read = source.groups(selection, &known, !promoting.is_empty()).await?;
    let told = SortedSet::from_iter(read.groups.iter().map(|group| group.id.clone()));
    let is_all_read = read.findings.iter().all(|finding| !finding.verdict.holds_up());
    if is_all_read && held.is_ok() {
        // A group that exists only on the target may still commit at the source later.
        let only_here =
            ours.values().filter(|group| selection.has_group(&group.id) && !told.contains(&group.id));
        read.groups.extend(only_here.map(|group| SourceGroup {
            id: group.id.clone(),
            is_share: group.is_share,
            ..SourceGroup::default()
        }));
        memory.movements.retain(|id| told.contains(id) || ours.contains_key(id));
    }

    let image = mirrors.host.image();
    let here = Here { image: &image, mirror: &run.name, reports, held: ours };
    let movements = if held.is_ok() { &mut memory.movements } else { &mut Movements::default() };
    let mut compared = here.compare(&read.groups, movements);
    compared.findings.extend(unstable(&read.groups, promoting));
    if let Err(why) = &held {
        // Without the target's offsets, only the coordinators' replies show what differs.
        compared
            .findings
            .iter_mut()
            .filter(|it| it.verdict == Verdict::Differs)
            .for_each(|it| it.verdict = Verdict::Unknown);
        compared.findings.extend((!compared.copied.is_empty()).then(|| why.finding()));
    } else if compared.doubts != *image.mirrors().doubts(&run.name) {
        let record = Record::Mirror(MirrorRecord::Doubts(run.name.clone(), compared.doubts.clone()));
        let noted =
            mirrors.commit(|image| Ok((Vec::from_iter(image.mirrors().get(&run.name).map(|_| record)), ())));
        noted.await.map_err(interrupted)?;
    }
    compared.findings.extend(read.findings);
    compared
        .unsettled
        .extend(following(ours, selection).map(|group| group.id.clone()).filter(|id| !told.contains(id)));
    compared.unsettled.extend(left_behind(ours, selection).map(|group| group.id.clone()));

    commit_changes(mirrors, run, &mut compared, held.is_ok()).await?;
    Ok(compared)
}

/// Sends the changed offsets to the target's coordinators, and records a finding for each group whose offsets
/// were rejected.
async fn commit_changes(
    mirrors: &Arc<Mirrors>,
    run: &Running,
    compared: &mut Compared,
    knows_our_side: bool,
) -> Result<(), SourceError> {
    let image = mirrors.host.image();
    let mut changes = std::mem::take(&mut compared.changes);
    compared.findings.extend(keep_offsets_of_lost_topics(mirrors, run, &mut changes).await?);
    for (offsets, outcome) in changes.iter().zip(send(mirrors, &changes, Question::Offsets).await?) {
        let group = &offsets.group;
        let why = match outcome {
            GroupOutcome::Taken => continue,
            GroupOutcome::WorksHere if !knows_our_side => {
                compared.copied.remove(group);
                compared.active.remove(group);
                compared.moved.insert(group.clone());
                continue;
            }
            GroupOutcome::WorksHere => "it is in use here".to_owned(),
            GroupOutcome::Failed(code) => error_code(code).to_string(),
        };
        compared.unsettled.insert(group.clone());
        let sentence = format!("The offsets of the group {group} are not copied yet: {why}.");
        let topics =
            offsets.offsets.iter().filter_map(|(at, ..)| Some(&*image.topic_by_id(at.topic_id)?.name));
        compared.findings.push(Finding::new(Verdict::Pending, sentence).about(SortedSet::from_iter(topics)));
    }
    Ok(())
}

impl Unheld {
    fn finding(&self) -> Finding {
        match self {
            Self::Level => Finding::new(
                Verdict::Note,
                "Groups that have worked here are not compared, and no offset is removed. That needs `highwater cluster \
                 features upgrade`.",
            ),
            Self::Coordinator(code) => Finding::new(
                Verdict::Pending,
                format!("The offsets of some groups here cannot be read: {code}."),
            ),
        }
    }
}

fn unstable(groups: &[SourceGroup], promoting: &[String]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for group in groups {
        for topic in group.unstable_topics.iter().filter(|topic| promoting.contains(topic)) {
            let text = format!("a transaction is open at the source with offsets of the group {}.", group.id);
            findings.push(Finding::of_topic(Verdict::Pending, topic, text));
        }
    }
    findings
}

/// Removes from `changes` the offsets of topics that the source no longer shows or has recreated, and returns a
/// finding for each such topic.
///
/// A source drops the offsets of a deleted topic, and hides those of a topic that the mirror's user may not
/// describe. The target's leaders may not have noticed yet, and a failover needs those offsets. So the source's
/// metadata is checked again before an offset is removed. No leader monitors the source of a promoted topic, so
/// every change to such a topic is checked.
async fn keep_offsets_of_lost_topics(
    mirrors: &Mirrors,
    run: &Running,
    changes: &mut Vec<GroupOffsets>,
) -> Result<Vec<Finding>, SourceError> {
    let image = mirrors.host.image();
    let is_promoted = |id| image.mirrors().topic(id).is_some_and(|copy| copy.phase.is_own());
    let doubtful = changes
        .iter()
        .flat_map(|it| &it.offsets)
        .filter(|(at, offset, _)| *offset == REMOVED_OFFSET || is_promoted(at.topic_id));
    let mut lost = SortedSet::from_iter(doubtful.map(|(at, ..)| at.topic_id));
    let mut findings = Vec::new();
    if lost.is_empty() {
        return Ok(findings);
    }
    let names = Vec::from_iter(lost.iter().filter_map(|id| Some(image.topic_by_id(*id)?.name.to_string())));
    for found in run.source()?.0.metadata(Some(&names), false).await?.topics {
        let Some(topic) = found.name.as_deref().and_then(|name| image.topic(name)) else { continue };
        let Some(copy) = image.mirrors().topic(topic.id) else { continue };
        let is_same = copy.source_id == TopicId(found.topic_id.0) || copy.source_id == TopicId::ZERO;
        let why = if found.error_code.is_error() {
            "the source no longer shows it"
        } else if is_same {
            lost.remove(&topic.id);
            continue;
        } else {
            "the source has another topic of this name now"
        };
        let text = format!("{why}, so groups keep the offsets that they have here.");
        findings.push(Finding::of_topic(Verdict::Note, &topic.name, text));
    }
    changes.iter_mut().for_each(|group| group.offsets.retain(|(at, ..)| !lost.contains(&at.topic_id)));
    changes.retain(|group| !group.offsets.is_empty());
    Ok(findings)
}

impl Mirrors {
    /// Makes groups that have already been active on the target follow the source's offsets again. If
    /// `should_execute` is false, only reports what would change.
    pub(crate) async fn attach(
        self: &Arc<Self>,
        run: &Running,
        ids: &[String],
        executes: bool,
    ) -> Result<Answer, Refusal> {
        let unreadable = |why: SourceError| Refusal::invalid(format!("The source cannot be read: {why}"));
        plan::check_takes_options(&self.host.image(), "`attach`")?;
        let (source, selection) = run.source().map_err(unreadable)?;
        let mut memory = run.syncing.turn.lock().await;
        let reports = self.reports(&run.name).await;
        let held = held(self, &run.name)
            .await
            .map_err(|_| Refusal::for_now("A coordinator of groups does not answer."))?;
        let named = Vec::from_iter(ids.iter().map(|id| (id.clone(), false)));
        let read = source.groups(selection, &named, false).await.map_err(unreadable)?;
        let image = self.host.image();
        let here = Here { image: &image, mirror: &run.name, reports: &reports, held: &held };
        let mut changes = Vec::new();
        for id in SortedSet::from_iter(ids) {
            let is_doubted = image.mirrors().doubts(&run.name).keys().any(|(group, _)| group == id);
            let group =
                read.groups.iter().find(|group| group.id == *id && (is_doubted || !group.offsets.is_empty()));
            let Some(group) = group else {
                return Err(no_such_group(id, selection.has_group(id), &read.findings));
            };
            changes.push(here.attachment(group)?);
        }
        changes.retain(|change| !change.offsets.is_empty());
        if let Some(lost) =
            keep_offsets_of_lost_topics(self, run, &mut changes).await.map_err(unreadable)?.first()
        {
            return Err(Refusal::invalid(format!("{lost} `highwater group reset-offsets` changes them.")));
        }
        let attached = changes.iter().flat_map(|change| {
            change.offsets.iter().filter_map(|(at, to, _)| {
                let ours = held.get(&change.group).and_then(|group| group.topics.get(&at.topic_id));
                Some(AttachedOffset {
                    group: change.group.clone(),
                    topic: image.topic_by_id(at.topic_id)?.name.to_string(),
                    partition: at.partition.0,
                    from: ours.and_then(|topic| topic.offsets.get(&at.partition)).map(|(offset, _)| offset.0),
                    to: (*to != REMOVED_OFFSET).then_some(to.0),
                })
            })
        });
        let attached = attached.collect();
        if executes {
            let outcomes = send(self, &changes, Question::Attach).await.map_err(unreadable)?;
            if let Some((change, _)) =
                changes.iter().zip(outcomes).find(|(_, outcome)| *outcome != GroupOutcome::Taken)
            {
                return Err(Refusal::for_now(format!(
                    "The group {} is in use here, or its coordinator does not answer.",
                    change.group
                )));
            }
            // Reset the groups' tracked offsets and conflicts now, because the groups may start on the target
            // before the next round sees them follow the source.
            let is_attached = |group: &str| ids.iter().any(|id| id == group);
            memory.movements.retain(|group| !is_attached(group));
            self.commit(|image| {
                plan::mirror_of(image, &run.name)?;
                let mut doubts = (*image.mirrors().doubts(&run.name)).clone();
                doubts.retain(|(group, _), _| !is_attached(group));
                Ok((vec![Record::Mirror(MirrorRecord::Doubts(run.name.clone(), doubts))], ()))
            })
            .await?;
        }
        Ok(Answer::Attached(attached))
    }
}

fn no_such_group(id: &str, is_selected: bool, findings: &[Finding]) -> Refusal {
    Refusal::invalid(match findings.iter().find(|finding| finding.verdict.holds_up()) {
        _ if !is_selected => format!(
            "The mirror leaves the group {id} out. `create` with --groups or --no-exclusions changes that."
        ),
        Some(finding) => finding.to_string(),
        None => format!(
            "The source has no offsets of the group {id}. `highwater group delete {id}` removes those here."
        ),
    })
}

/// Creates a coordinator's internal topic if it does not exist, which is the case until a client first looks up
/// a coordinator.
async fn create_internal_topic(mirrors: &Mirrors, topic: &CoordinatorTopic) -> Result<(), SourceError> {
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
    let created = created.await.map_err(interrupted)?;
    created.map_err(|code| SourceError::Unavailable(format!("{} cannot be created: {code}", topic.name)))
}

/// Sends each group's offsets to its coordinator on the target. Returns one outcome for each group, in the same
/// order.
async fn send(
    mirrors: &Arc<Mirrors>,
    groups: &[GroupOffsets],
    question: fn(Vec<GroupOffsets>) -> Question,
) -> Result<Vec<GroupOutcome>, SourceError> {
    if !groups.is_empty() {
        create_internal_topic(mirrors, &OFFSETS).await?;
    }
    if groups.iter().any(|offsets| offsets.is_share) {
        create_internal_topic(mirrors, &SHARE_STATE).await?;
    }
    let image = mirrors.host.image();
    let unanswered = GroupOutcome::Failed(ErrorCode::CoordinatorNotAvailable.code());
    let mut outcomes = vec![GroupOutcome::Taken; groups.len()];
    // For each broker: the parts to send, and for each part the index of its group in `groups`.
    let mut by_broker: SortedMap<BrokerId, (Vec<GroupOffsets>, Vec<usize>)> = SortedMap::new();
    for (place, group) in groups.iter().enumerate() {
        let Some((_, broker)) = OFFSETS.leader_of(&image, &group.group) else {
            outcomes[place] = unanswered;
            continue;
        };
        let longest = group.offsets.iter().map(|(_, _, metadata)| metadata.len()).max().unwrap_or_default();
        let (parts, places) = by_broker.entry(broker).or_default();
        // Do not split a share group: its offsets are removed topic by topic, and each topic is a separate
        // write.
        let at_once = if group.is_share {
            usize::MAX
        } else {
            PART_BYTES_MAX / (RECORD_BYTES + group.group.len() + longest)
        };
        for part in group.offsets.chunks(at_once.max(1)) {
            parts.push(GroupOffsets {
                group: group.group.clone(),
                is_share: group.is_share,
                offsets: part.to_vec(),
            });
            places.push(place);
        }
    }
    let (questions, places): (Vec<_>, Vec<_>) =
        by_broker.into_iter().map(|(broker, (parts, places))| ((broker, question(parts)), places)).unzip();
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
    Ok(outcomes)
}
