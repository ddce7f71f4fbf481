//! Confirms by content that the source still has a topic's copied records. A source that has lost records reuses their
//! offsets, so ids and offsets prove nothing. Like the copier, this compares the last batch that both logs should have.

use crate::copy::BatchFingerprint;
use crate::deletion::SourceLogs;
use crate::finding::{FindingVerdict, MirrorFinding};
use crate::plan::mirrored_topics;
use crate::promotion_points::{PromotionPoints, copied_ends, foreign_copy_finding};
use crate::selection::MirrorSelection;
use crate::status::{CopyState, MirrorStop, PartitionReports};
use highwater_core::batch::BatchHeader;
use highwater_core::ids::{BrokerId, Offset, TopicPartition};
use highwater_core::metadata::{MetadataImage, MirrorPhase, PlanContext, Topic};
use std::ops::Range;

/// Why the source has not confirmed the content of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ContentMismatch {
    /// The source has other records at copied offsets.
    Diverged,
    /// One of the batches could not be read.
    Unknown,
}

/// A partition whose content must be compared with the source's.
#[derive(Debug)]
pub struct ContentCheck {
    /// The topic's name.
    pub topic: String,
    /// The partition in the target.
    pub id: TopicPartition,
    /// Its leader in the target.
    pub leader: Option<BrokerId>,
    /// The copied offsets that the source's log covers. Not empty.
    pub offsets: Range<Offset>,
    /// Whether a cleaner may have removed or rewritten batches.
    pub is_compacted: bool,
}

/// Returns the checks for `topic`. Omits the partitions that their copier has already compared.
pub fn plan_checks(
    image: &MetadataImage,
    context: PlanContext<'_>,
    topic: &Topic,
    reports: &PartitionReports,
    source: &SourceLogs,
) -> Vec<ContentCheck> {
    let uncompared_end = |id| {
        let report = reports.get(&id)?;
        let is_compared =
            matches!(report.state, CopyState::Copying | CopyState::Stopped(MirrorStop::Diverged(_)));
        (!is_compared).then_some(report.end)
    };
    plan_checks_up_to(image, context, topic, source, uncompared_end)
}

/// Returns the checks for the copied offsets of `topic` that the source covers. For a partition that is still being
/// copied, `current_end` returns the end of those offsets, or `None` to omit the partition.
pub(crate) fn plan_checks_up_to(
    image: &MetadataImage,
    context: PlanContext<'_>,
    topic: &Topic,
    source: &SourceLogs,
    current_end: impl Fn(TopicPartition) -> Option<Offset>,
) -> Vec<ContentCheck> {
    let copied = copied_ends(image, topic.id).or_else(|| {
        let ids =
            topic.partitions.iter().map(|(&partition, _)| TopicPartition { topic_id: topic.id, partition });
        Some((image.mirrors().topic(topic.id)?.source_id, ids.map(current_end).collect()))
    });
    let Some((source_id, ends)) = copied else { return Vec::new() };
    let is_compacted =
        image.topic_config(context.node, context.static_config, topic.id).cleanup_policy.compact;
    let checks = source.covered_ranges(topic, source_id, &ends).into_iter().map(|(partition, offsets)| {
        let id = TopicPartition { topic_id: topic.id, partition };
        let leader = image.partition(id).and_then(|it| it.leader);
        ContentCheck { topic: topic.name.to_string(), id, leader, offsets, is_compacted }
    });
    // Below level 8, another broker may be unable to decode the request for a batch.
    checks.filter(|it| image.supports_redundancy() || it.leader == Some(context.node)).collect()
}

/// Returns the writable topics whose copied records must be those of the source of `mirror`. A clone of the source has
/// the same cluster id and topic ids, so only the records reveal that a topic was promoted in a rehearsal.
pub fn migrated_topics(image: &MetadataImage, mirror: &str, selection: &MirrorSelection) -> Vec<String> {
    let mut names = PromotionPoints::of_other_stages(image, mirror, selection).topics();
    for (topic, copy) in mirrored_topics(image, mirror) {
        if matches!(copy.phase, MirrorPhase::Promoted(_)) && !selection.is_topic_excluded(&topic.name) {
            names.push(topic.name.to_string());
        }
    }
    names
}

/// Reports one of the [`migrated_topics`] if the source has not confirmed its content. A batch that cannot be read
/// causes only a note, because retention in the target eventually deletes all copied batches.
pub fn content_finding(mirror: &str, topic: &Topic, source: &SourceLogs) -> Option<MirrorFinding> {
    let partition_with = |mismatch| {
        let mut mismatches = source.mismatches.iter();
        mismatches.find(|(id, it)| id.topic_id == topic.id && **it == mismatch).map(|(id, _)| id.partition.0)
    };
    if let Some(partition) = partition_with(ContentMismatch::Diverged) {
        let evidence = format!("partition {partition} has other records at the source than were copied");
        return Some(foreign_copy_finding(mirror, &topic.name, &evidence));
    }
    let (verdict, reason) = match &source.failure {
        Some(failure) => (FindingVerdict::Unknown, failure.trim_end_matches('.').to_owned()),
        None => {
            let partition = partition_with(ContentMismatch::Unknown)?;
            (
                FindingVerdict::Note,
                format!("the last copied batch of partition {partition} is deleted or unreadable"),
            )
        }
    };
    let text = format!(
        "its copied records were not compared with the source's: {reason}. `highwater mirror create {mirror} \
         --exclude-topics TOPIC` leaves it out."
    );
    Some(MirrorFinding::for_topic(verdict, &topic.name, text))
}

/// Finds the last batch that overlaps `offsets`, in a log that may have gaps. `batch_from` returns the first batch at
/// or after an offset.
pub fn last_batch_in(
    mut offsets: Range<Offset>,
    batch_from: impl Fn(Offset) -> Option<BatchHeader>,
) -> Option<BatchFingerprint> {
    let mut last = None;
    let mut probe = offsets.end.plus(-1);
    while !offsets.is_empty() {
        match batch_from(probe).filter(|it| it.base_offset < offsets.end) {
            Some(batch) => {
                offsets.start = batch.next_offset();
                last = Some(BatchFingerprint::of(&batch));
            }
            None => offsets.end = probe,
        }
        probe = offsets.start.plus((offsets.end.0 - offsets.start.0) / 2);
    }
    last
}
