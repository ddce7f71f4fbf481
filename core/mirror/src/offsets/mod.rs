//! Compares the committed offsets of groups in the source and the target. Each difference produces either an
//! offset to commit in the target or a finding for the operator.
//!
//! A group *follows* the source in a topic, which means that the mirror copies its offsets, until it becomes
//! active on that topic in the target. From then on the mirror only checks whether the group's offsets in the
//! target may be wrong. The active controller calls `TargetOffsets::compare` periodically.

mod activity;
mod attach;
mod deleted;
mod excluded;
mod moved;
mod standby;
mod trimmed;
mod unmatched;

pub use activity::GroupOffsetTracker;
pub(crate) use unmatched::select_advice;

use crate::decision::Decision;
use crate::finding::{FindingVerdict, MirrorFinding, PARTITION_PAUSED};
use crate::message::GroupOffsets;
use crate::promotion::is_earlier_stage;
use crate::rollback::{
    conflict_from_history, is_idle_at_source, is_restored, outdated_source_entry,
    save_unreached_source_offsets,
};
use crate::status::{CopyState, MirrorStop, PartitionReports};
use activity::{GroupActivity, SourcePresence};
use excluded::StageExclusions;
use highwater_core::coordinator::group::{MirroredGroupStatus, MirroredGroupTopic, REMOVED_OFFSET};
use highwater_core::guard;
use highwater_core::ids::{Offset, PartitionIndex, TopicId, TopicPartition};
use highwater_core::metadata::{MetadataImage, MirrorPhase, MirrorTopic, OffsetConflicts, Record};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::text::shell_quote;

/// The committed offsets of a group at the source.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceGroup {
    /// The group's id.
    pub id: String,
    /// Whether the group is a share group, in which case `offsets` holds its start offsets.
    pub is_share: bool,
    /// Whether the group has members at the source.
    pub has_members: bool,
    /// The group's committed offsets. Empty if the source reports that the group does not exist.
    pub offsets: Vec<SourceOffset>,
    /// The topics for which an open transaction at the source has pending offsets of this group. Filled only if
    /// the query to the source required stable offsets.
    pub unstable_topics: Vec<String>,
    /// For a share group, an upper bound on the number of acknowledged records after its start offsets, by
    /// topic name.
    pub acknowledged_counts: SortedMap<String, i64>,
}

/// One committed offset at the source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceOffset {
    /// The topic's name.
    pub topic: String,
    pub partition: PartitionIndex,
    pub offset: Offset,
    /// The metadata string that the client committed with the offset.
    pub metadata: String,
}

impl SourceGroup {
    /// Whether the change of an offset shows that the group has committed at the source.
    pub(crate) fn is_new_commit(&self, previous: Offset, current: Offset) -> bool {
        // The start offset of an idle share group appears to decrease when the group starts to lag.
        current > previous || (current < previous && !self.is_share)
    }

    /// Returns a note for the operator for each topic in which this share group would receive acknowledged
    /// records again if it moved to the target now. The mirror copies only a share group's start offsets.
    pub fn redelivery_findings(&self) -> impl Iterator<Item = MirrorFinding> {
        self.acknowledged_counts.iter().filter(|(_, count)| **count > 0).map(|(topic, count)| {
            let sentence = format!(
                "The share group {} would get up to {count} records of {topic} again that it has acknowledged. Let it \
                 work off its lag before it moves.",
                self.id
            );
            MirrorFinding::new(FindingVerdict::Note, sentence).with_topics([topic])
        })
    }
}

/// The committed offset and commit metadata of one group in each partition of a topic.
pub(crate) type PartitionOffsets = SortedMap<PartitionIndex, (Offset, String)>;

/// The result of comparing the groups' offsets in source and target.
#[derive(Debug, Default)]
pub struct OffsetComparison {
    /// The offsets that the target's coordinators must commit.
    pub changes: Vec<GroupOffsets>,
    /// The differences in group offsets that committing `changes` does not resolve, to report to the operator.
    pub findings: Vec<MirrorFinding>,
    /// The ids of the groups whose offsets the mirror copies from the source for at least one topic.
    pub copied_groups: SortedSet<String>,
    /// The ids of the groups whose offsets the mirror copies, and which still have members at the source,
    /// keep committing there, or have read records that arrived there after the promotion.
    pub active_groups: SortedSet<String>,
    /// The ids of the source's groups that keep their own offsets in the target: they have been active there on
    /// a mirror topic, or a group of another type has their id there.
    pub moved_groups: SortedSet<String>,
    /// The ids of the groups whose offsets in the target are wrong, or not known to be correct.
    pub unsettled_groups: SortedSet<String>,
    /// The (group, topic) pairs whose offsets in the target may make the group skip records, each with the
    /// reason. Covers the entire mirror after this comparison. The caller persists the map in the metadata.
    pub conflicts: OffsetConflicts,
    /// The changes to the source's history, which the caller persists together with `conflicts`.
    pub history_records: Vec<Record>,
}

impl OffsetComparison {
    /// Reports that the target has a group of another type under the id of `group`, which has offsets in `pairs`.
    fn report_other_type(&mut self, group: &SourceGroup, pairs: &[GroupTopicOffsets<'_>]) {
        if pairs.is_empty() {
            return;
        }
        let sentence = format!(
            "The group {} is of another type here. `highwater group delete` makes room for it. That discards its \
             offsets in all topics here, so use --exclude-groups if the group is in use.",
            group.id
        );
        let topics = pairs.iter().map(|pair| pair.topic_name);
        self.moved_groups.insert(group.id.clone());
        self.findings.push(MirrorFinding::new(FindingVerdict::Differs, sentence).with_topics(topics));
    }
}

/// The target cluster's inputs to a comparison of group offsets.
#[derive(Clone, Copy, Debug)]
pub struct TargetOffsets<'a> {
    /// The target's metadata.
    pub image: &'a MetadataImage,
    /// The mirror's name.
    pub mirror: &'a str,
    /// The target partition leaders' reports of how far each partition has been copied.
    pub reports: &'a PartitionReports,
    /// The offsets and activity of the target's groups, by group id. A group without an entry has no offsets in
    /// the target.
    pub groups: &'a SortedMap<String, MirroredGroupStatus>,
}

/// The offsets of one group in one topic, in both the source and the target.
pub(crate) struct GroupTopicOffsets<'a> {
    pub(crate) group: &'a SourceGroup,
    pub(crate) topic_id: TopicId,
    topic_name: &'a str,
    /// `None` for a topic that a deleted mirror has promoted.
    mirror_topic: Option<&'a MirrorTopic>,
    /// The offsets as the group committed them at the source.
    pub(crate) committed: PartitionOffsets,
    /// The group's offsets at the source, each clamped to the end of the records that the mirror has copied. An
    /// offset stays unchanged if that end is unknown.
    source: PartitionOffsets,
    pub(crate) target: &'a MirroredGroupTopic,
}

const FOLLOWING_WITHOUT_OFFSETS: &MirroredGroupTopic =
    &MirroredGroupTopic { is_active_locally: false, offsets: SortedMap::new() };
const ACTIVE_WITHOUT_OFFSETS: &MirroredGroupTopic =
    &MirroredGroupTopic { is_active_locally: true, offsets: SortedMap::new() };

impl<'a> TargetOffsets<'a> {
    /// Compares the offsets of the source's `groups` with the target's, and returns the offsets to copy and the
    /// differences to report. Records the current offsets in `tracker`, so that the next comparison can detect
    /// in which cluster each group commits.
    pub fn compare(&self, groups: &'a [SourceGroup], tracker: &mut GroupOffsetTracker) -> OffsetComparison {
        let mut comparison = OffsetComparison {
            conflicts: (*self.image.mirrors().offset_conflicts(self.mirror)).clone(),
            ..OffsetComparison::default()
        };
        let mut behind = Vec::new();
        let mut exclusions = StageExclusions::new(self.image);
        for group in groups {
            let (excluded, pairs): (Vec<_>, Vec<_>) =
                self.topic_offsets(group).into_iter().partition(|it| exclusions.is_excluded(it));
            comparison.findings.extend(excluded.iter().filter_map(GroupTopicOffsets::exclusion_note));
            comparison.findings.extend(pairs.iter().filter_map(|pair| self.trimmed_finding(pair)));
            // The tracker decides again about the conflicts that only persist a `SourcePresence`.
            comparison.conflicts.retain(|(id, topic), conflict| {
                *id != group.id
                    || (SourcePresence::from_conflict(*conflict).is_none()
                        && pairs.iter().any(|it| it.target.is_active_locally && it.topic_name == topic))
            });
            if self.groups.get(&group.id).is_some_and(|target_group| target_group.is_share != group.is_share)
                && !group.offsets.is_empty()
            {
                comparison.report_other_type(group, &pairs);
                continue;
            }
            behind.extend(self.compare_group(group, pairs, tracker, &mut comparison));
        }
        comparison.history_records = save_unreached_source_offsets(self.image, &behind);
        comparison
    }

    /// Adds the changes and findings for one group's topics to `comparison`. Returns the offsets of the topics in which
    /// the group's own position is behind the source's.
    fn compare_group(
        &self,
        group: &'a SourceGroup,
        pairs: Vec<GroupTopicOffsets<'a>>,
        tracker: &mut GroupOffsetTracker,
        comparison: &mut OffsetComparison,
    ) -> Vec<GroupTopicOffsets<'a>> {
        let mut behind = Vec::new();
        let mut changed = Vec::new();
        let mut earlier_source: SortedMap<_, _> =
            pairs.iter().filter_map(|it| Some((it.topic_id, tracker.source_before_start(it)?))).collect();
        for (activity, pair) in tracker.observe(*self, &group.id, &pairs).into_iter().zip(pairs) {
            if pair.target.is_active_locally {
                if let Some(conflict) = conflict_from_history(*self, group, pair.topic_id) {
                    comparison
                        .conflicts
                        .entry((group.id.clone(), pair.topic_name.to_owned()))
                        .or_insert(conflict);
                }
                let start = comparison.findings.len();
                self.check_moved_group(&pair, activity, comparison);
                let finding = self.standby_finding(&pair, &comparison.findings[start..]);
                comparison.findings.extend(finding);
                if self.is_rewound(&pair, activity) || pair.has_worked_behind_source(activity) {
                    let committed = earlier_source.remove(&pair.topic_id).unwrap_or(pair.committed);
                    behind.push(GroupTopicOffsets { committed, ..pair });
                }
            } else if let Some(finding) = self.deletion_finding(&pair) {
                comparison.moved_groups.insert(group.id.clone());
                comparison.findings.push(finding);
            } else {
                changed.extend(self.follow_source(&pair, comparison));
                let has_read_late_records =
                    pair.mirror_topic.is_some() && pair.is_writable() && pair.committed != pair.source;
                if activity.is_committing_without_members || has_read_late_records {
                    comparison.active_groups.insert(group.id.clone());
                }
            }
        }
        if !changed.is_empty() {
            comparison.changes.push(GroupOffsets {
                group: group.id.clone(),
                is_share: group.is_share,
                offsets: changed,
            });
        }
        behind
    }

    /// Whether a moved group lags in a promoted topic because of a reset, and not because it runs at the source.
    fn is_rewound(&self, pair: &GroupTopicOffsets<'_>, activity: GroupActivity) -> bool {
        let has_lost_offset =
            pair.find_partition(|target, source| target.is_none() && source > Offset::ZERO).is_some();
        // After a stage has ended, members at the source are expected: they read the topics of later stages.
        let has_moved = pair.mirror_topic.is_none() || !(pair.group.has_members || has_lost_offset);
        pair.is_writable()
            && has_moved
            && pair.first_lagging_partition().is_some()
            && ((activity.has_reached_source && pair.first_partition_ahead().is_none())
                || is_idle_at_source(self.image, pair))
    }

    /// Whether a lagging group has got a rewound position back from a deleted copy, and has not run at the source since.
    fn is_restored_behind_source(&self, pair: &GroupTopicOffsets<'_>) -> bool {
        !pair.is_writable()
            && !pair.group.has_members
            && is_restored(self.image, &pair.group.id, pair.topic_id)
            && is_idle_at_source(self.image, pair)
    }

    /// Whether a group has its own position in a promoted topic, ahead of the source's or behind it, and neither its
    /// members nor the history show a return to the source in that topic. Callers also check conflicts and the tracker.
    fn has_moved_permanently(&self, pair: &GroupTopicOffsets<'_>) -> bool {
        let group = pair.group;
        let has_own_position = pair
            .target
            .offsets
            .iter()
            .any(|(index, (offset, _))| pair.source.get(index).is_none_or(|it| it.0 != *offset));
        // The members of a group with several topics may be reading those of another stage.
        let is_read_at_source = group.has_members
            && !pair.source.is_empty()
            && group.offsets.iter().all(|it| it.topic == pair.topic_name);
        let is_overtaken = pair.first_lagging_partition().is_some()
            && outdated_source_entry(self.image, group, pair.topic_id).is_some();
        pair.is_writable() && has_own_position && !is_read_at_source && !is_overtaken
    }

    /// Returns the source and target offsets for each mirror topic in which the group has offsets or activity
    /// in either cluster. Omits topics in or after a failover, because their offsets can refer to different
    /// records.
    fn topic_offsets(&self, group: &'a SourceGroup) -> Vec<GroupTopicOffsets<'a>> {
        let target_group = self.groups.get(&group.id);
        let mut by_topic: SortedMap<TopicId, PartitionOffsets> = target_group
            .iter()
            .flat_map(|target_group| target_group.topics.keys())
            .map(|topic_id| (*topic_id, PartitionOffsets::new()))
            .collect();
        for SourceOffset { topic, partition, offset, metadata } in &group.offsets {
            let Some(topic) =
                self.image.topic(topic).filter(|topic| topic.partitions.get(partition).is_some())
            else {
                continue;
            };
            by_topic.entry(topic.id).or_default().insert(*partition, (*offset, metadata.clone()));
        }
        let pair = |(topic_id, committed): (TopicId, PartitionOffsets)| {
            let mirror_topic = self.image.mirrors().topic(topic_id).filter(|it| it.mirror == self.mirror);
            if mirror_topic.is_none() && !is_earlier_stage(self.image, self.mirror, topic_id) {
                return None;
            }
            // Below level 8, a share group that is active on any topic in the target counts as active on all topics.
            let is_active_share_group = !self.image.supports_redundancy()
                && target_group
                    .is_some_and(|it| it.is_share && it.topics.values().any(|topic| topic.is_active_locally));
            let fallback =
                if is_active_share_group { ACTIVE_WITHOUT_OFFSETS } else { FOLLOWING_WITHOUT_OFFSETS };
            let target =
                target_group.and_then(|target_group| target_group.topics.get(&topic_id)).unwrap_or(fallback);
            let is_failed_over = mirror_topic
                .is_some_and(|it| matches!(it.phase, MirrorPhase::FailingOver | MirrorPhase::FailedOver(_)));
            (!is_failed_over).then_some(GroupTopicOffsets {
                group,
                topic_id,
                topic_name: &self.image.topic_by_id(topic_id)?.name,
                mirror_topic: mirror_topic.map(|topic| &**topic),
                source: self.clamp_to_copied(topic_id, committed.clone()),
                committed,
                target,
            })
        };
        by_topic.into_iter().filter_map(pair).collect()
    }

    fn clamp_to_copied(&self, topic_id: TopicId, mut offsets: PartitionOffsets) -> PartitionOffsets {
        for (partition, (offset, _)) in offsets.iter_mut() {
            let end = self.common_end(TopicPartition { topic_id, partition: *partition }).unwrap_or(*offset);
            if !guard!(CopiedOffsetsHeldBack, *offset <= end) {
                *offset = end;
            }
        }
        offsets
    }

    /// Returns the offset up to which a partition is known to contain the same records in source and target.
    /// For a promoted topic, this is the end offset at the promotion.
    ///
    /// Returns `None` once a failover has started. Before a promotion, also returns `None` unless the target
    /// leader reports that it is copying and knows how far its in-sync replicas have the log.
    fn common_end(&self, partition: TopicPartition) -> Option<Offset> {
        let index = usize::try_from(partition.partition.0).ok()?;
        let Some(topic) = self.image.mirrors().topic(partition.topic_id) else {
            return self.image.mirrors().history().topic(partition.topic_id)?.ends.get(index).copied();
        };
        match &topic.phase {
            // Consumers may finish reading at the source after the producers have moved.
            MirrorPhase::Promoted(ends) => ends.get(index).copied(),
            MirrorPhase::Copying | MirrorPhase::Promoting => {
                self.reports.get(&partition).filter(|report| report.state == CopyState::Copying)?.committed
            }
            MirrorPhase::FailingOver | MirrorPhase::FailedOver(_) => None,
        }
    }

    /// Returns the commits that copy a group's source offsets in one topic to the target, as (partition,
    /// offset, commit metadata). The group must not be active on that topic in the target. Also records the
    /// group's status in `comparison`.
    ///
    /// Omits partitions that are paused or not being copied, and returns nothing if the remaining offsets
    /// already match.
    fn follow_source(
        &self,
        pair: &GroupTopicOffsets<'_>,
        comparison: &mut OffsetComparison,
    ) -> Vec<(TopicPartition, Offset, String)> {
        assert!(!pair.target.is_active_locally, "source offsets never overwrite those of a moved group");
        let group = pair.group;
        if !pair.source.is_empty() {
            comparison.copied_groups.insert(group.id.clone());
            comparison.active_groups.extend(group.has_members.then(|| group.id.clone()));
            comparison
                .findings
                .extend(group.redelivery_findings().filter(|finding| finding.topics == [pair.topic_name]));
        }
        // After a promotion the source may be decommissioned while groups have yet to start in the target, so
        // removals are not copied. An unstable offset is only hidden, not removed.
        let skip_removals =
            pair.is_writable() || group.unstable_topics.iter().any(|topic| topic == pair.topic_name);
        let is_paused = pair.mirror_topic.is_some_and(|it| it.is_paused)
            || self.image.mirrors().get(self.mirror).is_none_or(|it| it.is_paused);
        let mut desired = pair.replacement_offsets();
        let kept = if skip_removals { None } else { self.kept_offset_finding(pair, &desired) };
        desired.retain(|(_, offset, _)| *offset != REMOVED_OFFSET || !(skip_removals || kept.is_some()));
        comparison.findings.extend(kept);
        let can_follow = |(partition, ..): &(TopicPartition, Offset, String)| {
            !is_paused && self.common_end(*partition).is_some()
        };
        let differs = |(partition, offset, metadata): &&(TopicPartition, Offset, String)| {
            pair.target
                .offsets
                .get(&partition.partition)
                .is_none_or(|target| (target.0, &target.1) != (*offset, metadata))
        };
        if let Some((partition, ..)) = desired.iter().filter(differs).find(|it| !can_follow(it)) {
            let (verdict, reason) = if is_paused {
                (
                    FindingVerdict::Differs,
                    format!("{PARTITION_PAUSED}`highwater mirror resume {}`.", self.mirror),
                )
            } else {
                (FindingVerdict::Pending, " The partition is not being copied.".to_owned())
            };
            comparison.unsettled_groups.insert(group.id.clone());
            comparison.findings.push(pair.finding(verdict, partition.partition, &reason));
        }
        desired.retain(can_follow);
        if desired.iter().any(|it| differs(&it)) { desired } else { Vec::new() }
    }

    /// Asks for a decision instead of removing offsets as in `commits`, if the group has moved in another topic. What such
    /// a group has left at the source expires or is cleaned up, although the group may still need it in this topic.
    fn kept_offset_finding(
        &self,
        pair: &GroupTopicOffsets<'_>,
        commits: &[(TopicPartition, Offset, String)],
    ) -> Option<MirrorFinding> {
        let (removed, ..) = commits.iter().find(|(_, offset, _)| *offset == REMOVED_OFFSET)?;
        let has_moved = self.groups.get(&pair.group.id)?.topics.values().any(|topic| topic.is_active_locally);
        has_moved.then(|| {
            let advice = format!(
                " It stays, because the group has moved here in another topic. If the group should start over, {} removes it.",
                pair.discard_command()
            );
            pair.finding(FindingVerdict::Note, removed.partition, &advice).needing(Decision::Offsets)
        })
    }

    /// Returns the (group id, topic name) pairs for groups that have consumed records in the target which a
    /// planned `resume --truncate` drops permanently. `after` is the metadata with that plan applied.
    pub fn truncated_groups(&self, after: &MetadataImage) -> Vec<(String, String)> {
        let mut affected = Vec::new();
        for group in self.groups.values() {
            for (&topic_id, target_topic) in
                group.topics.iter().filter(|(_, target_topic)| target_topic.is_active_locally)
            {
                if self.is_ahead_of_truncation(after, topic_id, target_topic) {
                    affected.extend(
                        after.topic_by_id(topic_id).map(|topic| (group.id.clone(), topic.name.to_string())),
                    );
                }
            }
        }
        affected
    }

    /// Returns the commits that lower the copied offsets to the ends that a planned `resume --truncate` leaves.
    /// The next comparison would correct them too, but a failover can come first, and the groups would then skip
    /// records. `after` is the metadata with that plan applied.
    pub fn offsets_to_rewind(&self, after: &MetadataImage) -> Vec<GroupOffsets> {
        let rewind = |group: &MirroredGroupStatus| {
            let mut offsets = Vec::new();
            for (&topic_id, topic) in group.topics.iter() {
                if topic.is_active_locally || !self.is_ahead_of_truncation(after, topic_id, topic) {
                    continue;
                }
                for (&partition, (offset, metadata)) in topic.offsets.iter() {
                    let id = TopicPartition { topic_id, partition };
                    let end = self.dropped_from(after, id).unwrap_or(*offset);
                    offsets.push((id, end.min(*offset), metadata.clone()));
                }
            }
            GroupOffsets { group: group.id.clone(), is_share: group.is_share, offsets }
        };
        self.groups.values().map(rewind).filter(|group| !group.offsets.is_empty()).collect()
    }

    fn is_ahead_of_truncation(
        &self,
        after: &MetadataImage,
        topic_id: TopicId,
        topic: &MirroredGroupTopic,
    ) -> bool {
        topic.offsets.iter().any(|(&partition, (offset, _))| {
            self.dropped_from(after, TopicPartition { topic_id, partition }).is_some_and(|end| end < *offset)
        })
    }

    /// Returns the first offset whose record a planned `resume --truncate` drops permanently, if there is one.
    fn dropped_from(&self, after: &MetadataImage, id: TopicPartition) -> Option<Offset> {
        let (old, new) = (self.image.mirrors().topic(id.topic_id)?, after.mirrors().topic(id.topic_id)?);
        // If a partition stopped for a reason other than divergence, the mirror copies the same records again.
        let has_diverged = self
            .reports
            .get(&id)
            .is_some_and(|it| matches!(it.state, CopyState::Stopped(MirrorStop::Diverged(_))));
        let truncation = new.truncations.iter().find(|truncation| {
            truncation.partition == id.partition && !old.truncations.contains(truncation)
        })?;
        (has_diverged || old.source_id != new.source_id).then_some(truncation.end_offset)
    }
}

impl GroupTopicOffsets<'_> {
    fn is_writable(&self) -> bool {
        self.mirror_topic.is_none_or(|topic| topic.phase.is_writable())
    }

    fn discard_command(&self) -> String {
        format!(
            "`highwater group delete-offsets {} --topic {}`",
            shell_quote(&self.group.id),
            self.topic_name
        )
    }

    /// Whether the group has committed at the source since it had the offsets `previous` there.
    pub(crate) fn has_source_commit_since(&self, previous: &PartitionOffsets) -> bool {
        self.committed.iter().any(|(partition, current)| {
            previous.get(partition).is_none_or(|previous| self.group.is_new_commit(previous.0, current.0))
        })
    }

    /// Returns the commits that make the group's target offsets equal to its source offsets, as (partition,
    /// offset, commit metadata), sorted by partition. A partition without a source offset gets
    /// `REMOVED_OFFSET`, which deletes its offset in the target.
    fn replacement_offsets(&self) -> Vec<(TopicPartition, Offset, String)> {
        let partitions = SortedSet::from_iter(self.source.keys().chain(self.target.offsets.keys()).copied());
        let entry = |partition| {
            let (offset, metadata) =
                self.source.get(&partition).cloned().unwrap_or((REMOVED_OFFSET, String::new()));
            (TopicPartition { topic_id: self.topic_id, partition }, offset, metadata)
        };
        partitions.into_iter().map(entry).collect()
    }

    /// Returns the first partition in which the group has a source offset and
    /// `predicate(target offset, source offset)` holds. The target offset is `None` if the group has none
    /// there.
    fn find_partition(&self, predicate: impl Fn(Option<Offset>, Offset) -> bool) -> Option<PartitionIndex> {
        let target = |index| self.target.offsets.get(index).map(|(offset, _)| *offset);
        self.source
            .iter()
            .find(|(index, (source, _))| predicate(target(*index), *source))
            .map(|(index, _)| *index)
    }

    fn first_partition_ahead(&self) -> Option<PartitionIndex> {
        let source = |index| self.source.get(index).map_or(Offset::ZERO, |(offset, _)| *offset);
        self.target
            .offsets
            .iter()
            .find(|(index, (target, _))| *target > source(*index))
            .map(|(index, _)| *index)
    }

    fn first_lagging_partition(&self) -> Option<PartitionIndex> {
        self.find_partition(|target, source| target.unwrap_or(Offset::ZERO) < source)
    }

    fn finding(&self, verdict: FindingVerdict, partition: PartitionIndex, suffix: &str) -> MirrorFinding {
        let format_offset = |offsets: &PartitionOffsets, absent: &str| {
            offsets.get(&partition).map_or(absent.to_owned(), |(offset, _)| offset.to_string())
        };
        let sentence = format!(
            "The group {} in {} partition {partition}: its offset is {} at the source, and {} here.{suffix}",
            self.group.id,
            self.topic_name,
            format_offset(&self.committed, "missing or hidden"),
            format_offset(&self.target.offsets, "none"),
        );
        MirrorFinding::new(verdict, sentence).with_topics([self.topic_name])
    }
}
