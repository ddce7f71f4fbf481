//! Decides which records and groups `mirror delete --delete-topics` affects.

use crate::plan::{MirroredTopic, mirrored_topics};
use crate::promotion::SourceEnds;
use crate::status::{CopyState, MirrorDetails, MirrorStatus, MirrorStop, PartitionReport, PartitionReports};
use highwater_core::coordinator::group::MirroredGroupStatus;
use highwater_core::ids::{Offset, PartitionIndex, TopicId, TopicPartition};
use highwater_core::metadata::MetadataImage;
use highwater_core::sorted::{SortedMap, SortedSet};
use serde::{Deserialize, Serialize};

/// The offsets that the source has confirmed, by topic name. Deleted and unreadable topics have no entry.
#[derive(Debug, Default)]
pub struct SourceLogs {
    /// The log start offset of each partition.
    pub starts: SortedMap<(String, PartitionIndex), Offset>,
    /// The id and the end offsets of each topic.
    pub ends: SortedMap<String, SourceEnds>,
}

/// The effects of deleting a mirror together with its copies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletionImpact {
    /// The copies with records that the source lacks, or has not confirmed.
    pub only_copies: Vec<String>,
    /// The groups that use none of the topics that stay.
    unaffected_groups: SortedSet<String>,
    /// The groups that have moved to the target in all of their topics that stay.
    moved_groups: SortedSet<String>,
}

impl DeletionImpact {
    /// Compares the copies of the mirror `name` with `source`, which must be newer than `reports`.
    pub fn new(
        image: &MetadataImage,
        name: &str,
        reports: &PartitionReports,
        source: &SourceLogs,
        groups: &SortedMap<String, MirroredGroupStatus>,
    ) -> Self {
        let mut copies = mirrored_topics(image, name);
        copies.retain(|(_, copy)| !copy.phase.is_writable());
        let deleted = SortedSet::from_iter(copies.iter().map(|(topic, _)| topic.id));
        copies.retain(|copy| !is_contained_in_source(image, *copy, reports, source));
        let only_copies = copies.iter().map(|(topic, _)| topic.name.to_string()).collect();
        let mut impact = Self { only_copies, ..Self::default() };
        for group in groups.values().filter(|group| !group.topics.is_empty()) {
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

    /// Removes the groups that need the mirror only for the deleted copies from `details`.
    pub fn retain_affected_groups(&self, details: &mut MirrorDetails) {
        details.unsettled_groups.retain(|id| !self.unaffected_groups.contains(id));
        details
            .active_groups
            .retain(|id| !self.unaffected_groups.contains(id) && !self.moved_groups.contains(id));
    }
}

fn is_contained_in_source(
    image: &MetadataImage,
    (topic, copy): MirroredTopic<'_>,
    reports: &PartitionReports,
    source: &SourceLogs,
) -> bool {
    let name = topic.name.to_string();
    let original =
        source.ends.get(&name).filter(|it| it.id == copy.source_id || copy.source_id == TopicId::ZERO);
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
        match report.state {
            CopyState::Stopped(MirrorStop::Diverged(_) | MirrorStop::Deleted | MirrorStop::Recreated) => {
                false
            }
            _ if end.high_watermark < report.end => false,
            // The mirror itself is about to delete the records that the source has just deleted.
            CopyState::Copying if follows_start => true,
            _ => start <= report.start,
        }
    })
}
