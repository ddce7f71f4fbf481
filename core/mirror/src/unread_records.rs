//! Decides how far a copy may follow its source's log start while groups consume it in the target.
//!
//! The source does not see the progress of a group that has moved, so its operator may delete records as consumed that the
//! group has yet to read. A partition's leader therefore deletes copied records only when the active controller releases
//! them. The controller reads the groups' offsets after the leader has reported the source's new start, so it also
//! protects a group that has moved a moment before.

use crate::decision::Decision;
use crate::finding::{FindingVerdict, MirrorFinding};
use crate::status::{CopyState, PartitionReport, PartitionReports};
use highwater_core::coordinator::group::MirroredGroupStatus;
use highwater_core::ids::{Offset, TopicId, TopicPartition};
use highwater_core::metadata::{CopiedRule, MetadataImage};
use highwater_core::sorted::{SortedMap, SortedSet};

/// Whether the copies of the mirror `name` keep the records that groups have not read. A standby has no moved groups,
/// and with `--keep-longer` a copy follows no deletion. Below level 8, a leader may not understand a release.
pub fn keeps_unread_records(image: &MetadataImage, name: &str) -> bool {
    let mirrors = image.mirrors();
    image.supports_redundancy()
        && !mirrors.is_standby(name)
        && mirrors.get(name).is_some_and(|mirror| !mirror.has_local_retention)
}

/// Returns the copies of the mirror `name` that keep unread records, and that some group consumes.
pub(crate) fn consumed_topics(image: &MetadataImage, name: &str) -> SortedSet<TopicId> {
    if !keeps_unread_records(image, name) {
        return SortedSet::new();
    }
    let topic_id = |rule: &CopiedRule| if let CopiedRule::Consumer(_, id) = rule { Some(*id) } else { None };
    image.mirrors().rules_of(name).filter_map(topic_id).collect()
}

/// Whether any running copy has records that its source has deleted.
pub fn has_deleted_records(reports: &PartitionReports) -> bool {
    reports.values().any(|report| later_source_start(report).is_some())
}

/// Returns the source's start offset, if a running copy starts before it.
fn later_source_start(report: &PartitionReport) -> Option<Offset> {
    let is_running = !matches!(report.state, CopyState::Paused | CopyState::Stopped(_));
    report.source.map(|source| source.start).filter(|start| is_running && report.start < *start)
}

/// The reason why a copy keeps records that its source has deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Hold {
    /// The group with this id has not read them.
    Group(String),
    /// The target's offsets could not be read.
    UnknownOffsets,
}

/// The records of one partition that its leader may delete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordRelease {
    pub partition: TopicPartition,
    /// The offset to which the copy's log start may advance.
    pub log_start: Offset,
    source_start: Offset,
    /// The reason why `log_start` is below `source_start`, if it is.
    hold: Option<Hold>,
}

/// Plans a release for each copy that has records which its source has deleted. `groups` is `None` if the target's offsets
/// are unknown. A release that frees nothing still makes the leader apply the topic's retention.
pub fn plan_releases(
    reports: &PartitionReports,
    groups: Option<&SortedMap<String, MirroredGroupStatus>>,
) -> Vec<RecordRelease> {
    let mut releases = SortedMap::new();
    for (&partition, report) in reports.iter() {
        let Some(source_start) = later_source_start(report) else { continue };
        let hold = groups.is_none().then_some(Hold::UnknownOffsets);
        let log_start = if hold.is_some() { report.start } else { source_start };
        releases.insert(partition, RecordRelease { partition, log_start, source_start, hold });
    }
    for group in groups.into_iter().flat_map(|groups| groups.values()) {
        for (partition, position) in local_positions(group) {
            let Some(release) = releases.get_mut(&partition) else { continue };
            // A group that retention has overtaken holds nothing, so an abandoned trial does not keep records forever.
            if (reports[&partition].start..release.log_start).contains(&position) {
                release.log_start = position;
                release.hold = Some(Hold::Group(group.id.clone()));
            }
        }
    }
    releases.values().cloned().collect()
}

/// Iterates over the offsets of `group` in the topics that it consumes in the target.
fn local_positions(group: &MirroredGroupStatus) -> impl Iterator<Item = (TopicPartition, Offset)> {
    group.topics.iter().filter(|(_, topic)| topic.is_active_locally).flat_map(|(&topic_id, topic)| {
        topic.offsets.iter().map(move |(&partition, entry)| (TopicPartition { topic_id, partition }, entry.0))
    })
}

/// Describes the records that only the copies still have. `reports` must date from after the `releases` were sent.
///
/// After a promotion, nothing applies the source's deletion any more, so the operator must decide about such records first.
pub fn findings(
    image: &MetadataImage,
    releases: &[RecordRelease],
    reports: &PartitionReports,
) -> Vec<MirrorFinding> {
    let mut findings = Vec::new();
    let mut reported = SortedSet::new();
    for release in releases {
        let id = release.partition;
        let Some(topic) = image.topic_by_id(id.topic_id) else { continue };
        let Some(report) = reports.get(&id).filter(|report| report.start < release.source_start) else {
            continue;
        };
        match &release.hold {
            Some(Hold::Group(group)) if report.start == release.log_start => {
                if reported.insert((id.topic_id, group)) {
                    findings.push(held_records_finding(&topic.name, group, release));
                }
            }
            _ if report.state == CopyState::Copying => {
                let text = "the copy has yet to delete records that the source has deleted.";
                findings.push(MirrorFinding::for_topic(FindingVerdict::Pending, &topic.name, text));
            }
            _ => {}
        }
    }
    findings
}

fn held_records_finding(topic: &str, group: &str, release: &RecordRelease) -> MirrorFinding {
    let text = format!(
        "the source has deleted offsets {} to {} of partition {}, and this copy keeps them until the group {group} has \
         read them, or its own retention deletes them. Let the group catch up, or skip the records with `highwater group \
         reset-offsets`. Records that are left at the promotion stay until they expire.",
        release.log_start,
        release.source_start.plus(-1),
        release.partition.partition
    );
    MirrorFinding::for_topic(FindingVerdict::Note, topic, text).needing(Decision::Offsets)
}
