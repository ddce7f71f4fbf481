//! Copies the committed offsets of the source's groups to the target's group coordinators. Runs on the active
//! controller.

use crate::{MirrorRun, MirrorService, commit_error, rollback};
use highwater_core::coordinator::group::{MirroredGroupStatus, REMOVED_OFFSET};
use highwater_core::coordinator::internal_topics::{
    CoordinatorTopic, InternalTopicSettings, OFFSETS, SHARE_STATE,
};
use highwater_core::ids::{BrokerId, TopicId, TopicPartition};
use highwater_core::metadata::{Controller, MirrorRecord, Record};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_mirror::error::SourceError;
use highwater_mirror::finding::{FindingVerdict, MirrorFinding};
use highwater_mirror::idle_groups::known_source_groups;
use highwater_mirror::message::{
    AttachedOffset, GroupCommitOutcome, GroupOffsets, MirrorBrokerReply, MirrorBrokerRequest,
    MirrorControlReply, MirrorRejection, MirrorScope,
};
use highwater_mirror::offsets::{OffsetComparison, SourceGroup, TargetOffsets};
use highwater_mirror::plan;
use highwater_mirror::promotion::earlier_stage_topics;
use highwater_mirror::saved_offsets;
use highwater_mirror::selection::MirrorSelection;
use highwater_mirror::source_damage::has_rewind;
use highwater_mirror::status::PartitionReports;
use highwater_protocol::ErrorCode;
use std::sync::Arc;
use std::time::Duration;

const COORDINATOR_TIMEOUT: Duration = Duration::from_secs(3);

/// The approximate maximum size of the group offsets that a mirror sends in one commit. A coordinator writes a
/// commit as one batch, so the offsets of a large consumer group are split into parts. A share group is never
/// split.
const PART_BYTES_MAX: usize = 256 << 10;
/// The estimated size of an offset record without its group id and metadata string. The topic name accounts for
/// most of it.
const RECORD_OVERHEAD_BYTES: usize = 350;

/// The offsets and activity of the target cluster's groups in a mirror's topics, by group id.
pub(crate) type TargetGroups = SortedMap<String, MirroredGroupStatus>;

/// The reason why the target cluster's group offsets could not be read. A sync of the mirror then sends all
/// source offsets, and the coordinators' replies show which groups are active on the target.
pub(crate) enum TargetGroupsError {
    /// The target cluster's feature level is too low to query its groups' offsets, because brokers of an
    /// earlier release would not reply.
    FeatureLevelTooLow,
    /// A group coordinator was unavailable, timed out or replied with this error.
    Coordinator(ErrorCode),
}

/// Queries all of the target's group coordinators for their groups' offsets in the mirror's topics. The query
/// also prevents the copied offsets from expiring.
pub(crate) async fn read_target_groups(
    mirrors: &Arc<MirrorService>,
    name: &str,
) -> Result<TargetGroups, TargetGroupsError> {
    query_coordinators(mirrors, |ids| MirrorBrokerRequest::GroupStatuses(name.to_owned(), ids)).await
}

/// Like `read_target_groups`, and includes the topics that earlier stages have promoted.
pub(crate) async fn read_groups_of_all_stages(
    mirrors: &Arc<MirrorService>,
    name: &str,
) -> Result<TargetGroups, TargetGroupsError> {
    let image = mirrors.host.image();
    let mut topics = earlier_stage_topics(&image, name);
    if topics.is_empty() {
        return read_target_groups(mirrors, name).await;
    }
    topics.extend(image.mirrors().topics_of(name).map(|(id, _)| id));
    query_coordinators(mirrors, |ids| MirrorBrokerRequest::GroupStatusesIn(topics.clone(), ids)).await
}

/// Sends each broker the query that `make_request` builds for its partitions of `__consumer_offsets`.
pub(crate) async fn query_coordinators(
    mirrors: &Arc<MirrorService>,
    make_request: impl Fn(Vec<TopicPartition>) -> MirrorBrokerRequest,
) -> Result<TargetGroups, TargetGroupsError> {
    let image = mirrors.host.image();
    if !image.supports_mirror_options() {
        return Err(TargetGroupsError::FeatureLevelTooLow);
    }
    let Some(topic) = image.topic(OFFSETS.name) else { return Ok(TargetGroups::new()) };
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
    let requests = by_broker.into_iter().map(|(broker, ids)| (broker, make_request(ids)));
    let mut target_groups = TargetGroups::new();
    for reply in mirrors.send_requests(requests.collect(), COORDINATOR_TIMEOUT).await {
        match reply {
            Some(MirrorBrokerReply::GroupStatuses(Ok(groups))) => {
                target_groups.extend(groups.into_iter().map(|group| (group.id.clone(), group)));
            }
            Some(MirrorBrokerReply::GroupStatuses(Err(code))) => failure = Some(error_code(code)),
            _ => failure = Some(ErrorCode::RequestTimedOut),
        }
    }
    failure.map_or(Ok(target_groups), |code| Err(TargetGroupsError::Coordinator(code)))
}

/// Returns the target's groups that the mirror selects and that have at least one mirrored topic which they
/// have not started to consume on the target. Their offsets in such a topic still follow the source.
pub(crate) fn following_groups<'a>(
    target_groups: &'a TargetGroups,
    selection: &'a MirrorSelection,
) -> impl Iterator<Item = &'a MirroredGroupStatus> {
    target_groups.values().filter(|group| {
        selection.is_group_selected(&group.id) && group.topics.values().any(|topic| !topic.is_active_locally)
    })
}

fn error_code(code: i16) -> ErrorCode {
    ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError)
}

/// Compares the group offsets of a mirror's source and target, and copies those that differ. Also records in
/// the metadata which groups may have wrong offsets on the target.
///
/// `promoting` lists the topics for which this is the last copy before a promotion. Their offsets must be
/// stable: no open transaction may contain them.
pub(crate) async fn sync_offsets(
    mirrors: &Arc<MirrorService>,
    run: &MirrorRun,
    reports: &PartitionReports,
    promoting: &[String],
) -> Result<OffsetComparison, SourceError> {
    let (source, selection) = run.source()?;
    let (target_groups, empty) = (read_groups_of_all_stages(mirrors, &run.name).await, TargetGroups::new());
    let readable_groups = target_groups.as_ref().unwrap_or(&empty);
    let mut known = known_source_groups(&mirrors.host.image(), &run.name);
    known
        .extend(following_groups(readable_groups, selection).map(|group| (group.id.clone(), group.is_share)));
    let known = Vec::from_iter(known);
    let mut read = source.groups(selection, &known, !promoting.is_empty()).await?;
    let source_ids = SortedSet::from_iter(read.groups.iter().map(|group| group.id.clone()));
    let is_all_read = read.findings.iter().all(|finding| !finding.verdict.blocks_promotion());
    let mut tracker = run.syncing.offset_tracker.lock().clone();
    if is_all_read && target_groups.is_ok() {
        // A group that exists only on the target may still commit at the source later.
        let target_only = readable_groups
            .values()
            .filter(|group| selection.is_group_selected(&group.id) && !source_ids.contains(&group.id));
        read.groups.extend(target_only.map(|group| SourceGroup {
            id: group.id.clone(),
            is_share: group.is_share,
            ..SourceGroup::default()
        }));
        tracker.retain(|id| source_ids.contains(id) || readable_groups.contains_key(id));
    }

    let image = mirrors.host.image();
    let target = TargetOffsets { image: &image, mirror: &run.name, reports, groups: readable_groups };
    let mut compared = target.compare(&read.groups, &mut tracker);
    compared.findings.extend(unstable_offset_findings(&read.groups, promoting));
    if let Err(error) = &target_groups {
        // Without the target's offsets, only the coordinators' replies show what differs.
        compared
            .findings
            .iter_mut()
            .filter(|it| it.verdict == FindingVerdict::Differs)
            .for_each(|it| it.verdict = FindingVerdict::Unknown);
        compared.findings.extend((!compared.copied_groups.is_empty()).then(|| error.finding()));
    } else {
        persist_comparison(mirrors, &run.name, &compared).await?;
        // If the conflicts were not persisted, the next round must detect the same changes again.
        *run.syncing.offset_tracker.lock() = tracker;
    }
    let has_unselected_groups =
        read.has_unselected_groups() || known.iter().any(|(id, _)| selection.is_group_unmatched(id));
    let should_check_unmatched =
        has_unselected_groups && target.should_check_unmatched(selection, &source_ids);
    compared.findings.extend(read.findings);
    compared.unsettled_groups.extend(
        following_groups(readable_groups, selection)
            .map(|group| group.id.clone())
            .filter(|id| !source_ids.contains(id)),
    );
    compared.unsettled_groups.extend(target.deselected_groups(selection));

    if image.mirrors().is_standby(&run.name)
        && compared.changes.iter().any(|it| has_rewind(it, readable_groups))
    {
        let damage = mirrors.source_damage(run).await?;
        compared.findings.extend(damage.withhold_rewinds(&run.name, &mut compared.changes, readable_groups));
    }
    commit_changes(mirrors, run, &mut compared, target_groups.is_ok()).await?;
    let source_groups = (is_all_read && target_groups.is_ok()).then_some(read.groups.as_slice());
    rollback::sync_saved_offsets(mirrors, target, source_groups).await?;
    if should_check_unmatched {
        let (unmatched, denied) = source.unmatched_groups(selection, &known).await?;
        compared.findings.extend(target.unmatched_findings(&unmatched.groups, &denied));
        compared.findings.extend(unmatched.findings);
    }
    compared.findings.extend(saved_offsets::findings_for_groups(
        &mirrors.host.image(),
        &run.name,
        FindingVerdict::Pending,
        readable_groups,
    ));
    Ok(compared)
}

async fn persist_comparison(
    mirrors: &MirrorService,
    name: &str,
    compared: &OffsetComparison,
) -> Result<(), SourceError> {
    let mut records = compared.history_records.clone();
    if compared.conflicts != *mirrors.host.image().mirrors().offset_conflicts(name) {
        records
            .push(Record::Mirror(MirrorRecord::OffsetConflicts(name.to_owned(), compared.conflicts.clone())));
    }
    if records.is_empty() {
        return Ok(());
    }
    let committed = mirrors
        .commit(|image| Ok((if image.mirrors().get(name).is_some() { records } else { Vec::new() }, ())));
    committed.await.map_err(commit_error)
}

/// Commits on the target the group offsets that a comparison with the source found to differ
/// (`compared.changes`). Skips topics that `preserve_offsets_of_lost_topics` finds missing or recreated at the
/// source. Adds a finding (a message for the operator) to `compared` for each group whose commit fails.
///
/// `has_target_offsets` is false if the comparison could not read the target's offsets. A commit that is
/// rejected because the group is active on the target is then no failure: the group is added to
/// `compared.moved_groups`.
async fn commit_changes(
    mirrors: &Arc<MirrorService>,
    run: &MirrorRun,
    compared: &mut OffsetComparison,
    has_target_offsets: bool,
) -> Result<(), SourceError> {
    let image = mirrors.host.image();
    let mut changes = std::mem::take(&mut compared.changes);
    compared.findings.extend(preserve_offsets_of_lost_topics(mirrors, run, &mut changes).await?);
    for (offsets, outcome) in
        changes.iter().zip(send_to_coordinators(mirrors, &changes, MirrorBrokerRequest::Offsets).await?)
    {
        let group = &offsets.group;
        let reason = match outcome {
            GroupCommitOutcome::Committed => continue,
            GroupCommitOutcome::ActiveInTarget if !has_target_offsets => {
                compared.copied_groups.remove(group);
                compared.active_groups.remove(group);
                compared.moved_groups.insert(group.clone());
                continue;
            }
            GroupCommitOutcome::ActiveInTarget if offsets.is_share && !image.supports_redundancy() => {
                "it has had a member here. After `highwater cluster features upgrade`, its unused topics \
                 follow"
                    .to_owned()
            }
            GroupCommitOutcome::ActiveInTarget => {
                "it is in use here. Stop its members, or leave it out with --exclude-groups".to_owned()
            }
            GroupCommitOutcome::Failed(code) => error_code(code).to_string(),
        };
        compared.unsettled_groups.insert(group.clone());
        let sentence = format!("The offsets of the group {group} are not copied yet: {reason}.");
        let topics = offsets
            .offsets
            .iter()
            .filter_map(|(partition, ..)| Some(&*image.topic_by_id(partition.topic_id)?.name));
        compared.findings.push(
            MirrorFinding::new(FindingVerdict::Pending, sentence).with_topics(SortedSet::from_iter(topics)),
        );
    }
    Ok(())
}

impl TargetGroupsError {
    fn finding(&self) -> MirrorFinding {
        match self {
            Self::FeatureLevelTooLow => MirrorFinding::new(
                FindingVerdict::Note,
                "Groups that have worked here are not compared, and no offset is removed. That needs `highwater cluster \
                 features upgrade`.",
            ),
            Self::Coordinator(code) => MirrorFinding::new(
                FindingVerdict::Pending,
                format!("The offsets of some groups here cannot be read: {code}."),
            ),
        }
    }
}

fn unstable_offset_findings(groups: &[SourceGroup], promoting: &[String]) -> Vec<MirrorFinding> {
    let mut findings = Vec::new();
    for group in groups {
        for topic in group.unstable_topics.iter().filter(|topic| promoting.contains(topic)) {
            let text = format!("a transaction is open at the source with offsets of the group {}.", group.id);
            findings.push(MirrorFinding::for_topic(FindingVerdict::Pending, topic, text));
        }
    }
    findings
}

/// Prevents a mirror from overwriting or removing the target's group offsets in topics that are missing,
/// unreadable or recreated at the source. Removes those topics from `changes`, the offsets about to be written
/// to the target. Returns a finding (a note for the operator) for each such topic.
///
/// A source drops the offsets of a deleted topic, and hides those of a topic that the mirror's user may not
/// describe. The target's leaders may not have noticed yet, and a failover needs those offsets. So this
/// function checks a topic in the source's metadata if `changes` would remove one of its offsets. It also
/// checks each topic in `changes` that is already writable on the target, because no leader monitors its
/// source. It checks no other topics.
async fn preserve_offsets_of_lost_topics(
    mirrors: &MirrorService,
    run: &MirrorRun,
    changes: &mut Vec<GroupOffsets>,
) -> Result<Vec<MirrorFinding>, SourceError> {
    let image = mirrors.host.image();
    let is_promoted = |id| image.mirrors().topic(id).is_none_or(|copy| copy.phase.is_writable());
    let to_verify = changes
        .iter()
        .flat_map(|it| &it.offsets)
        .filter(|(partition, offset, _)| *offset == REMOVED_OFFSET || is_promoted(partition.topic_id));
    let mut lost = SortedSet::from_iter(to_verify.map(|(partition, ..)| partition.topic_id));
    let mut findings = Vec::new();
    if lost.is_empty() {
        return Ok(findings);
    }
    let names = Vec::from_iter(lost.iter().filter_map(|id| Some(image.topic_by_id(*id)?.name.to_string())));
    for source_topic in run.source()?.0.metadata(Some(&names), false).await?.topics {
        let Some(topic) = source_topic.name.as_deref().and_then(|name| image.topic(name)) else { continue };
        let earlier = image.mirrors().history().topic(topic.id).map(|origin| origin.source_id);
        let Some(source_id) = image.mirrors().topic(topic.id).map(|copy| copy.source_id).or(earlier) else {
            continue;
        };
        let is_same = source_id == TopicId(source_topic.topic_id.0) || source_id == TopicId::ZERO;
        let reason = if source_topic.error_code.is_error() {
            "the source no longer shows it"
        } else if is_same {
            lost.remove(&topic.id);
            continue;
        } else {
            "the source has another topic of this name now"
        };
        let text = format!("{reason}, so groups keep the offsets that they have here.");
        findings.push(MirrorFinding::for_topic(FindingVerdict::Note, &topic.name, text));
    }
    changes
        .iter_mut()
        .for_each(|group| group.offsets.retain(|(partition, ..)| !lost.contains(&partition.topic_id)));
    changes.retain(|group| !group.offsets.is_empty());
    Ok(findings)
}

impl MirrorService {
    /// Makes groups that have already been active on the target follow the source's offsets again. If
    /// `should_execute` is false, only reports what would change.
    pub(crate) async fn attach(
        self: &Arc<Self>,
        scope: &MirrorScope,
        ids: &[String],
        should_execute: bool,
    ) -> Result<MirrorControlReply, MirrorRejection> {
        let run = &self.current_run(&scope.mirror)?;
        let unreadable_error =
            |error: SourceError| MirrorRejection::invalid(format!("The source cannot be read: {error}"));
        plan::check_options_supported(&self.host.image(), "`attach`")?;
        let (source, selection) = run.source().map_err(unreadable_error)?;
        let round_guard = run.syncing.round_state.lock().await;
        let reports = self.collect_reports(&run.name).await;
        let target_groups =
            read_groups_of_all_stages(self, &run.name).await.map_err(|_| coordinator_rejection())?;
        let read = source.named_groups(selection, ids).await.map_err(unreadable_error)?;
        let image = self.host.image();
        let target =
            TargetOffsets { image: &image, mirror: &run.name, reports: &reports, groups: &target_groups };
        let mut changes = Vec::new();
        let mut attached = Vec::new();
        for id in SortedSet::from_iter(ids) {
            let has_conflict =
                image.mirrors().offset_conflicts(&run.name).keys().any(|(group, _)| group == id);
            let group = read
                .groups
                .iter()
                .find(|group| group.id == *id && (has_conflict || !group.offsets.is_empty()));
            let Some(group) = group else {
                return Err(no_such_group_error(
                    &run.mirror.cluster_id,
                    id,
                    selection.is_group_selected(id),
                    &read.findings,
                ));
            };
            attached.extend(saved_offsets::pending_replacements(&image, scope, group));
            changes.push(target.offsets_to_attach(group, scope, &run.syncing.offset_tracker.lock())?);
        }
        target.check_attach_scope(scope, &read.groups)?;
        changes.retain(|change| !change.offsets.is_empty());
        if let Some(lost) =
            preserve_offsets_of_lost_topics(self, run, &mut changes).await.map_err(unreadable_error)?.first()
        {
            return Err(MirrorRejection::invalid(format!(
                "{lost} `highwater group reset-offsets` changes them."
            )));
        }
        attached.extend(changes.iter().flat_map(|change| describe_replacements(target, change)));
        if should_execute {
            let outcomes = send_to_coordinators(self, &changes, MirrorBrokerRequest::Attach)
                .await
                .map_err(unreadable_error)?;
            if let Some((change, _)) =
                changes.iter().zip(outcomes).find(|(_, outcome)| *outcome != GroupCommitOutcome::Committed)
            {
                return Err(MirrorRejection::retriable(format!(
                    "The group {} is in use here, or its coordinator does not answer.",
                    change.group
                )));
            }
            self.record_attach(run, scope, ids, &changes).await?;
            // Holding the locks of two mirrors could deadlock.
            drop(round_guard);
            // By naming topics, the operator declares that the groups keep their offsets in all others.
            if scope.topics.is_empty() {
                self.record_attach_in_siblings(&run.name, ids).await?;
            }
        }
        Ok(MirrorControlReply::Attached(attached))
    }

    /// Tells the other mirrors of the same source that the mirror `name` has attached the groups `ids`.
    async fn record_attach_in_siblings(
        self: &Arc<Self>,
        name: &str,
        ids: &[String],
    ) -> Result<(), MirrorRejection> {
        let image = self.host.image();
        for sibling in image.mirrors().siblings(name) {
            let run = self.current_run(sibling)?;
            // A comparison that is in progress would overwrite the record.
            let _round_guard = run.syncing.round_state.lock().await;
            let groups = read_target_groups(self, sibling).await.map_err(|_| coordinator_rejection())?;
            self.commit(|image| {
                let target = TargetOffsets {
                    image,
                    mirror: sibling,
                    reports: &PartitionReports::new(),
                    groups: &groups,
                };
                Ok((Vec::from_iter(target.record_attached_elsewhere(ids)), ()))
            })
            .await?;
        }
        Ok(())
    }

    /// Resets the tracked offsets and conflicts of attached groups. That cannot wait, because the groups may start on
    /// the target before the next round sees them follow the source.
    async fn record_attach(
        &self,
        run: &MirrorRun,
        scope: &MirrorScope,
        ids: &[String],
        changes: &[GroupOffsets],
    ) -> Result<(), MirrorRejection> {
        let image = self.host.image();
        let is_in_scope = |id| image.topic_by_id(id).is_none_or(|topic| scope.includes(&topic.name));
        for id in ids {
            run.syncing.offset_tracker.lock().record_attach(id, is_in_scope);
        }
        self.commit(|image| {
            plan::find_mirror(image, &run.name)?;
            let mut conflicts = (*image.mirrors().offset_conflicts(&run.name)).clone();
            conflicts.retain(|(group, topic), _| !(ids.contains(group) && scope.includes(topic)));
            let mut records = saved_offsets::discard_attached(image, scope, ids);
            records.extend(changes.iter().flat_map(|change| saved_offsets::discard_replaced(image, change)));
            records.push(Record::Mirror(MirrorRecord::OffsetConflicts(run.name.clone(), conflicts)));
            Ok((records, ()))
        })
        .await
    }
}

fn coordinator_rejection() -> MirrorRejection {
    MirrorRejection::retriable("A coordinator of groups does not answer.")
}

fn describe_replacements(target: TargetOffsets<'_>, change: &GroupOffsets) -> Vec<AttachedOffset> {
    let group = target.groups.get(&change.group);
    let replaced = change.offsets.iter().filter_map(|(partition, to, _)| {
        let topic = group.and_then(|group| group.topics.get(&partition.topic_id));
        Some(AttachedOffset {
            group: change.group.clone(),
            topic: target.image.topic_by_id(partition.topic_id)?.name.to_string(),
            partition: partition.partition.0,
            from: topic.and_then(|topic| topic.offsets.get(&partition.partition)).map(|(offset, _)| offset.0),
            to: (*to != REMOVED_OFFSET).then_some(to.0),
        })
    });
    replaced.collect()
}

/// Commits the lowered offsets that must precede a truncation. Fails unless all coordinators confirm them.
pub(crate) async fn rewind(
    mirrors: &Arc<MirrorService>,
    changes: &[GroupOffsets],
) -> Result<(), MirrorRejection> {
    let outcomes = send_to_coordinators(mirrors, changes, MirrorBrokerRequest::Offsets).await;
    match outcomes {
        Ok(outcomes) if outcomes.iter().all(|outcome| *outcome == GroupCommitOutcome::Committed) => Ok(()),
        _ => Err(MirrorRejection::retriable(
            "Nothing is dropped, because a coordinator has not lowered the copied offsets.",
        )),
    }
}

fn no_such_group_error(
    cluster_id: &str,
    id: &str,
    is_selected: bool,
    findings: &[MirrorFinding],
) -> MirrorRejection {
    MirrorRejection::invalid(match findings.iter().find(|finding| finding.verdict.blocks_promotion()) {
        _ if !is_selected => format!(
            "The mirror leaves the group {id} out. `create` with --end-exclusion ends an exclusion, and \
             with --groups selects other groups."
        ),
        Some(finding) => finding.to_string(),
        None => format!(
            "The source has no offsets of the group {id}. If its offsets here are from a trial, `highwater group \
             delete-offsets {id} --topic TOPIC` removes them, and `highwater mirror forget {cluster_id} --group {id} \
             --execute` discards saved ones."
        ),
    })
}

/// Creates a coordinator's internal topic if it does not exist, which is the case until a client first looks up
/// a coordinator.
async fn create_internal_topic(mirrors: &MirrorService, topic: &CoordinatorTopic) -> Result<(), SourceError> {
    if mirrors.host.image().topic(topic.name).is_some() {
        return Ok(());
    }
    let created = mirrors.commit(|image| {
        let context = mirrors.plan_context();
        let InternalTopicSettings { partitions, replication_factor, configs } =
            topic.settings(&image.broker_config(context.node, context.static_config));
        let configs = Vec::from_iter(configs.iter().map(|(name, value)| (*name, value.as_str())));
        let (controller, id) = (Controller::new(image.clone()), mirrors.host.new_topic_id());
        let plan =
            controller.plan_internal_topic(context, topic.name, partitions, replication_factor, &configs, id);
        Ok((plan.records, plan.response))
    });
    let created = created.await.map_err(commit_error)?;
    created.map_err(|code| SourceError::Unavailable(format!("{} cannot be created: {code}", topic.name)))
}

/// Sends each group's offsets to its coordinator on the target. Returns one outcome for each group, in the same
/// order.
pub(crate) async fn send_to_coordinators(
    mirrors: &Arc<MirrorService>,
    groups: &[GroupOffsets],
    make_request: fn(Vec<GroupOffsets>) -> MirrorBrokerRequest,
) -> Result<Vec<GroupCommitOutcome>, SourceError> {
    if !groups.is_empty() {
        create_internal_topic(mirrors, &OFFSETS).await?;
    }
    if groups.iter().any(|offsets| offsets.is_share) {
        create_internal_topic(mirrors, &SHARE_STATE).await?;
    }
    let image = mirrors.host.image();
    let no_reply = GroupCommitOutcome::Failed(ErrorCode::CoordinatorNotAvailable.code());
    let mut outcomes = vec![GroupCommitOutcome::Committed; groups.len()];
    // For each broker: the parts to send, and for each part the index of its group in `groups`.
    let mut by_broker: SortedMap<BrokerId, (Vec<GroupOffsets>, Vec<usize>)> = SortedMap::new();
    for (index, group) in groups.iter().enumerate() {
        let Some((_, broker)) = OFFSETS.leader_for_key(&image, &group.group) else {
            outcomes[index] = no_reply;
            continue;
        };
        let metadata_bytes_max =
            group.offsets.iter().map(|(_, _, metadata)| metadata.len()).max().unwrap_or_default();
        let (parts, indices) = by_broker.entry(broker).or_default();
        // Do not split a share group: its offsets are removed topic by topic, and each topic is a separate
        // write.
        let offsets_per_part = if group.is_share {
            usize::MAX
        } else {
            PART_BYTES_MAX / (RECORD_OVERHEAD_BYTES + group.group.len() + metadata_bytes_max)
        };
        for part in group.offsets.chunks(offsets_per_part.max(1)) {
            parts.push(GroupOffsets {
                group: group.group.clone(),
                is_share: group.is_share,
                offsets: part.to_vec(),
            });
            indices.push(index);
        }
    }
    let (requests, indices): (Vec<_>, Vec<_>) = by_broker
        .into_iter()
        .map(|(broker, (parts, indices))| ((broker, make_request(parts)), indices))
        .unzip();
    for (indices, reply) in
        indices.into_iter().zip(mirrors.send_requests(requests, COORDINATOR_TIMEOUT).await)
    {
        let part_outcomes = if let Some(MirrorBrokerReply::Offsets(part_outcomes)) = reply {
            part_outcomes
        } else {
            Vec::new()
        };
        for (index, outcome) in
            indices.into_iter().zip(part_outcomes.into_iter().chain(std::iter::repeat(no_reply)))
        {
            if outcome != GroupCommitOutcome::Committed {
                outcomes[index] = outcome;
            }
        }
    }
    Ok(outcomes)
}
