//! Whether a mirror topic has everything, so that producers may be let in.

use crate::finding::{Finding, Verdict};
use crate::status::{CopyState, PartitionReport, Reports, Stop};
use highwater_core::guard;
use highwater_core::ids::{LeaderEpoch, Offset, TopicId, TopicPartition};
use highwater_core::metadata::{MetadataImage, PartitionState, Topic};
use std::time::Duration;

/// The source's ends have to stand still for so long. Producers that have stopped may still have requests on their way.
pub const STILLNESS: Duration = Duration::from_secs(1);

/// A promotion that nobody asks about for so long is given up. It must not happen by itself at the writers' next pause.
pub const LAPSE: Duration = Duration::from_secs(15);

/// A topic at the source, at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceEnds {
    /// Its id; zero if the source has none.
    pub id: TopicId,
    /// Its partitions, in order.
    pub partitions: Vec<SourceEnd>,
}

/// A partition at the source, at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SourceEnd {
    /// The epoch of its leader.
    pub leader_epoch: LeaderEpoch,
    /// Its high watermark.
    pub end: Offset,
    /// Its last stable offset.
    pub stable: Offset,
}

/// What keeps a topic from its promotion, in sentences. Nothing if every replica in sync has all that the source has.
pub fn hindrances(image: &MetadataImage, id: TopicId, source: &SourceEnds, reports: &Reports) -> Vec<String> {
    let (Some(topic), Some(copy)) = (image.topic_by_id(id), image.mirrors().topic(id)) else {
        return vec!["a topic was deleted meanwhile".to_owned()];
    };
    let name = &topic.name;
    if source.id != copy.source_id && copy.source_id != TopicId::ZERO {
        return vec![format!("{name}: {}", Stop::Recreated)];
    }
    let (ours, theirs) = (topic.partitions.len(), source.partitions.len());
    if ours != theirs {
        return vec![format!("{name} has {theirs} partitions at the source, and {ours} here")];
    }
    let mut found = Vec::new();
    for ((index, state), end) in topic.partitions.iter().zip(&source.partitions) {
        let report = reports.get(&TopicPartition { topic_id: id, partition: *index });
        if let Err(why) = check_partition(state, *end, report) {
            found.push(format!("{name} partition {index}: {why}"));
        }
    }
    found
}

/// A finding for each stopped partition of a topic. No waiting mends those.
pub fn stops(image: &MetadataImage, id: TopicId, reports: &Reports) -> Vec<Finding> {
    let Some(topic) = image.topic_by_id(id) else { return Vec::new() };
    let finding = |(_, stop)| Finding::of_topic(Verdict::Differs, &topic.name, format!("{stop}."));
    stopped_partitions(topic, reports).into_iter().map(finding).collect()
}

/// The partitions of a topic whose present leaders have stopped.
pub(crate) fn stopped_partitions<'a>(
    topic: &Topic,
    reports: &'a Reports,
) -> Vec<(&'a PartitionReport, &'a Stop)> {
    let mut stops = Vec::new();
    for (index, state) in topic.partitions.iter() {
        if let Some(report) = reports.get(&TopicPartition { topic_id: topic.id, partition: *index })
            && let CopyState::Stopped(stop) = &report.state
            && is_current(report, state)
        {
            stops.push((report, stop));
        }
    }
    stops
}

/// Whether a report is of the partition's present leader. Another one may have another log.
pub(crate) fn is_current(report: &PartitionReport, state: &PartitionState) -> bool {
    guard!(MirrorReportEpoch, report.leader_epoch == state.leader_epoch)
}

fn check_partition(
    state: &PartitionState,
    source: SourceEnd,
    report: Option<&PartitionReport>,
) -> Result<(), String> {
    let report =
        report.filter(|report| is_current(report, state)).ok_or("its leader here has not reported")?;
    let compares = || Err("its leader here compares the copy with the source".to_owned());
    match &report.state {
        CopyState::Copying => {}
        CopyState::Starting | CopyState::Paused => return compares(),
        CopyState::Waiting(trouble) => return Err(trouble.why.clone()),
        CopyState::Stopped(stop) => return Err(stop.to_string()),
    }
    let has_same_leader = report.source.is_some_and(|known| known.leader_epoch == source.leader_epoch);
    if !has_same_leader || report.end > source.end {
        return compares();
    }
    if source.stable < source.end {
        return Err(format!("a transaction is open at the source, from offset {} on", source.stable));
    }
    if !guard!(PromotionHasAll, report.committed == Some(source.end)) {
        return Err(match source.end.0 - report.end.0 {
            0 => "not all replicas in sync have its last records".to_owned(),
            lag => format!("the copy is {lag} offsets behind"),
        });
    }
    Ok(())
}
