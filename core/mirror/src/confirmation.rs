//! Confirms by content that the source still has a topic's copied records. A source that has lost records reuses their
//! offsets, so ids and offsets prove nothing. Like the copier, this compares the last batch that both logs should have.

use crate::copy::BatchFingerprint;
use crate::deletion::SourceLogs;
use crate::promotion_points::copied_ends;
use crate::status::{CopyState, MirrorStop, PartitionReports};
use highwater_core::batch::BatchHeader;
use highwater_core::ids::{BrokerId, Offset, TopicPartition};
use highwater_core::metadata::{MetadataImage, PlanContext, Topic};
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
    let is_compacted =
        image.topic_config(context.node, context.static_config, topic.id).cleanup_policy.compact;
    let uncompared_end = |(&partition, _): (&_, _)| {
        let report = reports.get(&TopicPartition { topic_id: topic.id, partition })?;
        let is_compared =
            matches!(report.state, CopyState::Copying | CopyState::Stopped(MirrorStop::Diverged(_)));
        (!is_compared).then_some(report.end)
    };
    let copied = copied_ends(image, topic.id).or_else(|| {
        Some((
            image.mirrors().topic(topic.id)?.source_id,
            topic.partitions.iter().map(uncompared_end).collect(),
        ))
    });
    let Some((source_id, ends)) = copied else { return Vec::new() };
    let checks = source.covered_ranges(topic, source_id, &ends).into_iter().map(|(partition, offsets)| {
        let id = TopicPartition { topic_id: topic.id, partition };
        let leader = image.partition(id).and_then(|it| it.leader);
        ContentCheck { topic: topic.name.to_string(), id, leader, offsets, is_compacted }
    });
    // Below level 8, another broker may be unable to decode the request for a batch.
    checks.filter(|it| image.supports_redundancy() || it.leader == Some(context.node)).collect()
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
