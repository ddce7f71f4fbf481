//! Checks whether a mirror topic contains all records of its source topic, so that a promotion can make it
//! writable.

use crate::decision::Decision;
use crate::finding::{FindingVerdict, MirrorFinding};
use crate::status::{CopyState, MirrorStop, PartitionReport, PartitionReports};
use highwater_core::guard;
use highwater_core::ids::{LeaderEpoch, Offset, TopicId, TopicPartition};
use highwater_core::metadata::{MetadataImage, PartitionState, Topic};
use std::time::Duration;

/// How long the source's end offsets must stay unchanged before a promotion makes the mirror topics writable.
/// Producers that have stopped may still have requests in flight.
pub const SOURCE_QUIET_PERIOD: Duration = Duration::from_secs(1);

/// The controller abandons a promotion (the attempt to make mirror topics writable) if no command retries it
/// for this long. Otherwise an unattended promotion could complete the next time that the producers pause.
pub const PROMOTION_IDLE_TIMEOUT: Duration = Duration::from_secs(15);

/// A snapshot of the end offsets of one topic at the source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceEnds {
    /// The topic's id at the source, or zero if the source has no topic ids.
    pub id: TopicId,
    /// The end offsets of each partition, in order of partition index.
    pub partitions: Vec<SourceEnd>,
}

/// A snapshot of the end offsets of one partition at the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SourceEnd {
    /// The partition's leader epoch at the source.
    pub leader_epoch: LeaderEpoch,
    /// The partition's high watermark at the source.
    pub high_watermark: Offset,
    /// The partition's last stable offset at the source.
    pub last_stable_offset: Offset,
}

/// The live versions of a subject that only the target has, and that follow the source's latest version. They may be
/// left over from a trial or registered on purpose, so the mirror does not delete them.
#[derive(Debug)]
pub struct NewerVersions {
    /// The subject's name, including its context.
    pub subject: String,
    /// The topic that the subject names. `None` if the records of any topic may depend on it.
    pub topic: Option<String>,
    /// The version numbers, in ascending order.
    pub versions: Vec<i32>,
}

impl NewerVersions {
    /// Returns the finding that asks the operator to delete or accept these versions.
    pub fn finding(&self) -> MirrorFinding {
        let Self { subject, topic, versions } = self;
        let command = |version: &i32| format!("`highwater schema delete {subject} {version}`");
        let text = format!(
            "The latest version of the subject {subject} here does not exist at the source. Compatibility checks and \
             producers with use.latest.version would use it. To match the source, run {}. Add --permanent unless \
             records still use that version: without it they still decode, but the version's number stays taken, \
             which blocks the source's next version.",
            Vec::from_iter(versions.iter().map(command)).join(" and ")
        );
        MirrorFinding::new(FindingVerdict::Note, text).with_topics(topic).needing(Decision::Schemas)
    }
}

/// Returns the reasons why a mirror topic cannot be promoted (made writable) yet, as messages for the operator.
/// The list is empty if all of these conditions hold:
///
/// - The source topic was not recreated, has the same partition count, and has no open transaction.
/// - Each partition's current target leader reports that it is copying from the source's current leader epoch.
/// - Every in-sync replica in the target has all of the source's records.
pub fn promotion_blockers(
    image: &MetadataImage,
    id: TopicId,
    source: &SourceEnds,
    reports: &PartitionReports,
) -> Vec<String> {
    let (Some(topic), Some(mirror_topic)) = (image.topic_by_id(id), image.mirrors().topic(id)) else {
        return vec!["a topic was deleted meanwhile".to_owned()];
    };
    let name = &topic.name;
    if source.id != mirror_topic.source_id && mirror_topic.source_id != TopicId::ZERO {
        return vec![format!("{name}: {}", MirrorStop::Recreated)];
    }
    let (target_count, source_count) = (topic.partitions.len(), source.partitions.len());
    if target_count != source_count {
        return vec![format!("{name} has {source_count} partitions at the source, and {target_count} here")];
    }
    let mut blockers = Vec::new();
    for ((index, state), end) in topic.partitions.iter().zip(&source.partitions) {
        let report = reports.get(&TopicPartition { topic_id: id, partition: *index });
        if let Err(reason) = check_partition(state, *end, report) {
            blockers.push(format!("{name} partition {index}: {reason}"));
        }
    }
    blockers
}

/// Returns a finding for the operator for each partition of the topic whose copying has stopped. These findings
/// block a promotion, and waiting does not resolve them.
pub fn stop_findings(image: &MetadataImage, id: TopicId, reports: &PartitionReports) -> Vec<MirrorFinding> {
    let Some((topic, copy)) = image.topic_by_id(id).zip(image.mirrors().topic(id)) else { return Vec::new() };
    let finding = |(_, stop)| {
        let text = complete_stop_advice(&format!("{stop}."), &copy.mirror, &topic.name);
        MirrorFinding::for_topic(FindingVerdict::Differs, &topic.name, text)
    };
    stopped_partitions(topic, reports).into_iter().map(finding).collect()
}

/// Adds the names to the commands in the `message` of a stopped partition, which knows neither.
pub fn complete_stop_advice(message: &str, mirror: &str, topic: &str) -> String {
    message
        .replace(
            "mirror resume --truncate`",
            &format!("mirror resume {mirror} {topic} --truncate --execute`"),
        )
        .replace("mirror resume`", &format!("mirror resume {mirror} {topic}`"))
        .replace("mirror failover`", &format!("mirror failover {mirror} {topic}`"))
        .replace("topic delete --force`", &format!("topic delete {topic} --force`"))
        .replace("topic delete`", &format!("topic delete {topic}`"))
}

/// Returns the topics that deleted mirrors of a mirror's source have promoted. Groups may still consume them at the
/// source, so the mirror compares their offsets whether or not it selects the topics.
pub fn earlier_stage_topics(image: &MetadataImage, mirror: &str) -> Vec<TopicId> {
    let Some(definition) = image.mirrors().get(mirror) else { return Vec::new() };
    let topics = image.mirrors().history().topics_of(&definition.cluster_id);
    topics.filter(|id| is_earlier_stage(image, mirror, *id)).collect()
}

pub(crate) fn is_earlier_stage(image: &MetadataImage, mirror: &str, id: TopicId) -> bool {
    let mirrors = image.mirrors();
    mirrors
        .history()
        .topic(id)
        .zip(mirrors.get(mirror))
        .is_some_and(|(origin, mirror)| origin.cluster_id == mirror.cluster_id && !origin.ends.is_empty())
}

/// Returns the report and the stop reason of each partition of `topic` whose current leader has stopped
/// copying.
pub(crate) fn stopped_partitions<'a>(
    topic: &Topic,
    reports: &'a PartitionReports,
) -> Vec<(&'a PartitionReport, &'a MirrorStop)> {
    let mut stops = Vec::new();
    for (index, state) in topic.partitions.iter() {
        if let Some(report) = reports.get(&TopicPartition { topic_id: topic.id, partition: *index })
            && let CopyState::Stopped(stop) = &report.state
            && is_from_current_leader(report, state)
        {
            stops.push((report, stop));
        }
    }
    stops
}

/// Whether a partition's copy report comes from its current leader epoch in the target. An earlier leader may
/// have had a different log.
pub(crate) fn is_from_current_leader(report: &PartitionReport, state: &PartitionState) -> bool {
    guard!(MirrorReportEpoch, report.leader_epoch == state.leader_epoch)
}

fn check_partition(
    state: &PartitionState,
    source: SourceEnd,
    report: Option<&PartitionReport>,
) -> Result<(), String> {
    let report = report
        .filter(|report| is_from_current_leader(report, state))
        .ok_or("its leader here has not reported")?;
    let still_comparing = || Err("its leader here compares the copy with the source".to_owned());
    match &report.state {
        CopyState::Copying => {}
        CopyState::Starting | CopyState::Paused => return still_comparing(),
        CopyState::Waiting(failure) => return Err(failure.reason.clone()),
        CopyState::Stopped(stop) => return Err(stop.to_string()),
    }
    let has_same_leader = report.source.is_some_and(|known| known.leader_epoch == source.leader_epoch);
    if !has_same_leader || report.end > source.high_watermark {
        return still_comparing();
    }
    if source.last_stable_offset < source.high_watermark {
        return Err(format!(
            "a transaction is open at the source, from offset {} on",
            source.last_stable_offset
        ));
    }
    if !guard!(PromotionHasAll, report.committed == Some(source.high_watermark)) {
        return Err(match source.high_watermark.0 - report.end.0 {
            0 => "not all replicas in sync have its last records".to_owned(),
            lag => format!("the copy is {lag} offsets behind"),
        });
    }
    Ok(())
}
