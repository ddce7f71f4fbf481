//! Decides which records and groups `mirror delete --delete-topics` and `topic delete` affect.

use crate::confirmation::ContentMismatch;
use crate::error::SourceError;
use crate::plan::{MirroredTopic, mirrored_topics};
use crate::promotion::SourceEnds;
use crate::promotion_points::copied_ends;
use crate::status::{CopyState, MirrorStatus, MirrorStop, PartitionReport, PartitionReports, TopicStatus};
use crate::unread_records::keeps_unread_records;
use highwater_core::coordinator::group::MirroredGroupStatus;
use highwater_core::ids::{Offset, PartitionIndex, TopicId, TopicPartition};
use highwater_core::metadata::{MetadataImage, MirrorPhase, Topic};
use highwater_core::sorted::{SortedMap, SortedSet};
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// The offsets that the source has confirmed, by topic name. Deleted and unreadable topics have no entry.
#[derive(Debug, Default)]
pub struct SourceLogs {
    /// The log start offset of each partition.
    pub starts: SortedMap<(String, PartitionIndex), Offset>,
    /// The id and the end offsets of each topic.
    pub ends: SortedMap<String, SourceEnds>,
    /// The target's partitions whose content the source has not confirmed, although it has their offsets.
    pub mismatches: SortedMap<TopicPartition, ContentMismatch>,
    /// Why the source could not be read.
    pub failure: Option<String>,
}

impl SourceLogs {
    /// Returns the outcome of a read that has failed, and thus confirms no offsets.
    pub fn failed(error: &SourceError) -> Self {
        Self { failure: Some(error.to_string()), ..Self::default() }
    }

    /// Returns the ends of the topic that was copied, unless the source has deleted or recreated it.
    fn original(&self, topic: &Topic, source_id: TopicId) -> Option<&SourceEnds> {
        self.ends.get(&*topic.name).filter(|it| it.id == source_id || source_id == TopicId::ZERO)
    }

    /// Returns the offsets before `ends` that the source has, except in the partitions with a mismatch.
    pub(crate) fn covered_ranges(
        &self,
        topic: &Topic,
        source_id: TopicId,
        ends: &[Option<Offset>],
    ) -> SortedMap<PartitionIndex, Range<Offset>> {
        let ranges = topic.partitions.iter().enumerate().filter_map(|(index, (&partition, _))| {
            let copied_end = (*ends.get(index)?)?;
            let start = *self.starts.get(&(topic.name.to_string(), partition))?;
            let end = self.original(topic, source_id)?.partitions.get(index)?.high_watermark.min(copied_end);
            (start < end && !self.has_mismatch(topic, partition)).then_some((partition, start..end))
        });
        ranges.collect()
    }

    fn absent_topics(&self, topics: &[String]) -> SortedSet<String> {
        let reported = SortedSet::from_iter(self.starts.keys().map(|(name, _)| name).chain(self.ends.keys()));
        topics.iter().filter(|name| self.failure.is_none() && !reported.contains(name)).cloned().collect()
    }

    fn has_mismatch(&self, topic: &Topic, partition: PartitionIndex) -> bool {
        self.mismatches.contains_key(&TopicPartition { topic_id: topic.id, partition })
    }

    /// Removes the offsets of `groups` in diverged topics, where they would skip records of a new copy. Clears entire
    /// topics, so that the new copy reports the loss.
    pub fn discard_diverged_offsets(&self, groups: &mut SortedMap<String, MirroredGroupStatus>) {
        for (id, _) in self.mismatches.iter().filter(|(_, it)| **it == ContentMismatch::Diverged) {
            for topic in groups.values_mut().filter_map(|group| group.topics.get_mut(&id.topic_id)) {
                topic.offsets = SortedMap::new();
            }
        }
    }
}

/// Returns where the copy of a writable partition ended, if known. Nothing was copied to a partition added later.
fn copied_end(phase: &MirrorPhase, partition: PartitionIndex) -> Option<Offset> {
    let index = usize::try_from(partition.0).ok()?;
    match phase {
        MirrorPhase::Promoted(ends) => Some(ends.get(index).copied().unwrap_or(Offset::ZERO)),
        MirrorPhase::FailedOver(ends) => ends.get(index).copied().unwrap_or(Some(Offset::ZERO)),
        MirrorPhase::Copying | MirrorPhase::Promoting | MirrorPhase::FailingOver => None,
    }
}

/// The offsets of a writable partition that a new copy may not bring back. No range is empty.
#[derive(Debug)]
pub struct TargetOnlyOffsets {
    /// The copied offsets that the source lacks or has not confirmed. If the copy ended at an unknown offset, the
    /// entire log counts as copied.
    pub copied: Vec<Range<Offset>>,
    /// The offsets that producers have written to the target.
    pub produced: Option<Range<Offset>>,
    /// Whether the log still has the first record that was produced to the target.
    pub has_first_produced: bool,
}

type TopicsByGroup = SortedMap<String, SortedSet<String>>;

/// The effects of deleting a mirror together with its copies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletionImpact {
    /// The copies with records that the source lacks, or has not confirmed.
    pub only_copies: Vec<String>,
    /// Why the source could not be read.
    pub source_failure: Option<String>,
    /// The groups that use none of the topics that stay.
    unaffected_groups: SortedSet<String>,
    /// The groups that have moved to the target in all of their topics that stay.
    moved_groups: SortedSet<String>,
    /// For each writable topic, the copied offsets that the source has confirmed.
    retained_at_source: SortedMap<String, SortedMap<PartitionIndex, Range<Offset>>>,
    /// For each group, the deleted copies in which it has its own position.
    lost_positions: TopicsByGroup,
    /// For each group, the topics that stay and in which it still follows the source.
    followed_topics: TopicsByGroup,
    /// The topics for which a readable source has reported no offsets.
    pub(crate) absent_at_source: SortedSet<String>,
}

impl DeletionImpact {
    /// Compares `topics` with the `source` of the mirror `name`, which must be newer than `reports`.
    pub fn new(
        image: &MetadataImage,
        name: &str,
        topics: &[String],
        reports: &PartitionReports,
        source: &SourceLogs,
        groups: &SortedMap<String, MirroredGroupStatus>,
    ) -> Self {
        let retained = topics.iter().filter_map(|name| {
            let topic = image.topic(name)?;
            let (source_id, ends) = copied_ends(image, topic.id)?;
            Some((name.clone(), source.covered_ranges(topic, source_id, &ends)))
        });
        let retained_at_source = retained.collect();
        let mut copies = mirrored_topics(image, name);
        copies.retain(|(topic, copy)| !copy.phase.is_writable() && topics.contains(&topic.name.to_string()));
        let deleted = SortedSet::from_iter(copies.iter().map(|(topic, _)| topic.id));
        copies.retain(|copy| !is_contained_in_source(image, *copy, reports, source));
        let only_copies = copies.iter().map(|(topic, _)| topic.name.to_string()).collect();
        let mut impact = Self {
            only_copies,
            source_failure: source.failure.clone(),
            retained_at_source,
            absent_at_source: source.absent_topics(topics),
            ..Self::default()
        };
        for group in groups.values().filter(|group| !group.topics.is_empty()) {
            let lost = impact.lost_positions.entry(group.id.clone()).or_default();
            let followed = impact.followed_topics.entry(group.id.clone()).or_default();
            for (id, topic) in group.topics.iter() {
                let name = image.topic_by_id(*id).map(|it| it.name.to_string());
                match (deleted.contains(id), topic.is_active_locally) {
                    (true, true) => lost.extend(name),
                    (false, false) => followed.extend(name),
                    _ => {}
                }
            }
            let kept = Vec::from_iter(group.topics.iter().filter(|(id, _)| !deleted.contains(*id)));
            if kept.is_empty() {
                impact.unaffected_groups.insert(group.id.clone());
            } else if kept.iter().all(|(_, topic)| topic.is_active_locally) {
                impact.moved_groups.insert(group.id.clone());
            }
        }
        impact
    }

    /// Estimates the impact from a status, for a controller of an earlier release. Only a running copy has current
    /// offsets of the source.
    pub fn from_status(status: &MirrorStatus) -> Self {
        let is_contained = |report: &PartitionReport| {
            let is_running = status.sync_failure.is_none() && report.state == CopyState::Copying;
            report.start == report.end
                || (is_running && report.source.is_some_and(|it| it.start <= report.start))
        };
        let topics = status.topics.iter().filter(|topic| {
            !topic.phase.is_writable()
                && !topic.partitions.iter().all(|it| it.report.as_ref().is_some_and(is_contained))
        });
        Self { only_copies: topics.map(|topic| topic.name.clone()).collect(), ..Self::default() }
    }

    /// Returns the impact after a comparison that has failed for `reason`, and thus confirms no records.
    pub fn unconfirmed(status: &MirrorStatus, reason: String) -> Self {
        let (writable, mut copies): (Vec<_>, Vec<_>) =
            status.topics.iter().partition(|topic| topic.phase.is_writable());
        copies.retain(|topic| {
            topic.partitions.iter().any(|it| it.report.as_ref().is_none_or(|it| it.start < it.end))
        });
        Self {
            only_copies: copies.iter().map(|topic| topic.name.clone()).collect(),
            source_failure: Some(reason),
            retained_at_source: writable.iter().map(|topic| (topic.name.clone(), SortedMap::new())).collect(),
            ..Self::default()
        }
    }

    /// Whether `topic delete` needs `--force` to lose the [`TargetOnlyOffsets::copied`] of a writable topic. A controller
    /// of an earlier release cannot confirm any offsets, which must not block a rollback to a readable source.
    pub fn should_protect_writable(&self, status: &MirrorStatus, topic: &str) -> bool {
        status.sync_failure.is_some() || self.retained_at_source.contains_key(topic)
    }

    /// Whether the controller has compared the writable `topic` with a readable source.
    pub fn has_compared_writable(&self, topic: &str) -> bool {
        self.source_failure.is_none() && self.retained_at_source.contains_key(topic)
    }

    /// Compares `log`, the offsets of a writable partition, with the source. If they are unknown, assumes that the
    /// partition still has all copied records.
    pub fn target_only_offsets(
        &self,
        topic: &TopicStatus,
        partition: PartitionIndex,
        log: Option<Range<Offset>>,
    ) -> TargetOnlyOffsets {
        let copied_end = copied_end(&topic.phase, partition).unwrap_or(Offset(i64::MAX));
        let log = log.unwrap_or(Offset::ZERO..copied_end);
        let end = copied_end.min(log.end);
        let retained = self.retained_at_source.get(&topic.name).and_then(|it| it.get(&partition));
        let retained = retained.cloned().unwrap_or(end..end);
        let mut copied = vec![log.start..retained.start.min(end), retained.end.max(log.start)..end];
        copied.retain(|range| !range.is_empty());
        let produced = end.max(log.start)..log.end;
        let has_first_produced = log.contains(&copied_end);
        TargetOnlyOffsets { copied, produced: (!produced.is_empty()).then_some(produced), has_first_produced }
    }

    /// Returns the writable topics of `status` that one of `mirrors` would replace with a read-only copy. Their deletion
    /// may be meant as a rollback, or to remove or recreate the topic. On a standby, only the first is usual.
    pub fn recopied_topics(&self, status: &MirrorStatus, mirrors: &[MirrorStatus]) -> SortedSet<String> {
        let writable = status.topics.iter().filter(|it| it.phase.is_writable());
        let mut topics = SortedSet::from_iter(writable.map(|it| it.name.clone()));
        topics.retain(|name| !self.absent_at_source.contains(name));
        let mut recopied = SortedSet::new();
        for mirror in
            mirrors.iter().filter(|it| it.mirror.cluster_id == status.mirror.cluster_id && !it.is_standby())
        {
            let mut selected = topics.clone();
            mirror.retain_selected(&mut selected);
            recopied.extend(selected);
        }
        recopied
    }

    /// Returns "GROUP in TOPIC" for each position that the moved `groups` have in a deleted copy.
    pub fn lost_positions(&self, groups: &[String]) -> Vec<String> {
        name_with_topics(groups, &self.lost_positions)
    }

    /// Returns "GROUP in TOPIC" for each topic that stays, and in which one of `groups` has not moved.
    pub fn stranded_positions(&self, groups: &[String]) -> Vec<String> {
        name_with_topics(groups, &self.followed_topics)
    }

    /// Removes the groups that need the mirror only for the deleted copies from `status`.
    pub fn retain_affected_groups(&self, status: &mut MirrorStatus) {
        let copies = status.copies();
        let has_other_obstacle = status.findings().iter().any(|it| {
            it.verdict.blocks_promotion() && it.restricted_to(|topic| !copies.contains(topic)).is_some()
        });
        // A group that has no offsets here yet may be waiting for a copy that has only just been created.
        let is_waiting_for_copy = |id: &String| {
            !has_other_obstacle && status.copied_groups.contains(id) && !self.followed_topics.contains_key(id)
        };
        let details = &mut status.details;
        details
            .unsettled_groups
            .retain(|id| !self.unaffected_groups.contains(id) && !is_waiting_for_copy(id));
        details
            .active_groups
            .retain(|id| !self.unaffected_groups.contains(id) && !self.moved_groups.contains(id));
    }
}

/// Names each group once for each of its topics, or alone if the controller has not reported its topics.
fn name_with_topics(groups: &[String], topics: &TopicsByGroup) -> Vec<String> {
    let names = groups.iter().flat_map(|id| match topics.get(id) {
        Some(topics) => topics.iter().map(|topic| format!("{id} in {topic}")).collect(),
        None => vec![id.clone()],
    });
    names.collect()
}

fn is_contained_in_source(
    image: &MetadataImage,
    (topic, copy): MirroredTopic<'_>,
    reports: &PartitionReports,
    source: &SourceLogs,
) -> bool {
    let name = topic.name.to_string();
    let original = source.original(topic, copy.source_id);
    let follows_start =
        image.mirrors().get(&copy.mirror).is_some_and(|it| !it.has_local_retention && !it.is_paused)
            && !copy.is_paused;
    topic.partitions.iter().enumerate().all(|(index, (&partition, _))| {
        let report = reports.get(&TopicPartition { topic_id: topic.id, partition });
        if report.is_some_and(|report| report.start == report.end) {
            return true;
        }
        let end = original.and_then(|it| it.partitions.get(index));
        let Some((&start, end)) = source.starts.get(&(name.clone(), partition)).zip(end) else {
            return false;
        };
        let Some(report) = report else {
            return start == Offset::ZERO && image.mirrors().stopped_partitions(topic.id).is_empty();
        };
        let has_unread_records = keeps_unread_records(image, &copy.mirror)
            && report.source.is_some_and(|source| report.start < source.start);
        match report.state {
            CopyState::Stopped(MirrorStop::Diverged(_) | MirrorStop::Deleted | MirrorStop::Recreated) => {
                false
            }
            _ if end.high_watermark < report.end || source.has_mismatch(topic, partition) => false,
            // The mirror itself is about to delete the records that the source has just deleted.
            CopyState::Copying if follows_start && !has_unread_records => true,
            _ => start <= report.start,
        }
    })
}

/// Whether `topic delete` must check the records of the topic `name` first, because a mirror has copied it.
pub fn is_protected(image: &MetadataImage, name: &str) -> bool {
    let mirrors = image.mirrors();
    image
        .topic(name)
        .is_some_and(|it| mirrors.topic(it.id).is_some() || mirrors.history().topic(it.id).is_some())
}
