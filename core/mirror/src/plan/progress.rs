//! Persists parts of the leaders' reports in the metadata, because a new or restarted leader knows only its own
//! log.

use super::{MirrorPlanResult, mirrored_topics, topic_record, topics_in_scope};
use crate::copy::compacted_lag_limit_ms;
use crate::message::MirrorScope;
use crate::promotion::is_from_current_leader;
use crate::status::{CopyState, MirrorStop, PartitionReport, PartitionReports};
use highwater_core::ids::{PartitionIndex, TopicPartition};
use highwater_core::metadata::{
    MetadataImage, MirrorRecord, MirrorTopic, MissedOffsets, PlanContext, Record, Topic,
};

/// The interval, in milliseconds, at which the controller persists the time when a lagging mirror topic was
/// last caught up with the source. The controller writes the time once it has advanced by more than this
/// interval. A compacted topic may use a shorter interval.
const LAGGING_PERSIST_INTERVAL_MS: i64 = 30_000;
/// The interval, in milliseconds, at which the controller persists the time when a mirror topic without lag was
/// last caught up with the source. The controller writes the time once it has advanced by more than this
/// interval. A compacted topic may use a shorter interval.
const CAUGHT_UP_PERSIST_INTERVAL_MS: i64 = 600_000;

/// Plans the metadata records that persist, for each topic that the mirror still copies, the time at which it
/// was last caught up, the offsets that the source deleted before they were copied, and its stopped partitions.
/// To limit metadata writes, the time is updated only at intervals.
///
/// A new leader of a compacted topic uses that time to detect missed tombstones ([`MirrorStop::Outdated`]),
/// and the metrics use it too.
pub fn record_progress(
    image: &MetadataImage,
    context: PlanContext<'_>,
    name: &str,
    reports: &PartitionReports,
) -> Vec<Record> {
    let Some(mirror) = image.mirrors().get(name) else { return Vec::new() };
    let mut records = Vec::new();
    for (topic, mirror_topic) in
        mirrored_topics(image, name).into_iter().filter(|(_, mirror_topic)| !mirror_topic.phase.is_writable())
    {
        let missed = missed_offsets(image, topic, reports);
        if image.supports_mirror_options() && missed != image.mirrors().missed_offsets(topic.id) {
            records.push(Record::Mirror(MirrorRecord::Missed(topic.id, missed)));
        }
        let stopped = current_stops(image, topic, reports);
        if image.supports_mirror_options() && stopped != image.mirrors().stopped_partitions(topic.id) {
            records.push(Record::Mirror(MirrorRecord::Stopped(topic.id, stopped)));
        }
        let topic_reports =
            || topic.partitions.iter().map(|(index, _)| partition_report(topic, *index, reports));
        // `None` sorts first, so a single partition that has never caught up skips the topic.
        let Some(Some(caught_up_at)) = topic_reports().map(|report| report?.caught_up_at).min() else {
            continue;
        };
        let is_lagging = |report: &PartitionReport| {
            report.state != CopyState::Copying
                || report
                    .source
                    .is_some_and(|it| it.requested_at.ms_since(caught_up_at) > LAGGING_PERSIST_INTERVAL_MS)
        };
        let interval_ms = if topic_reports().flatten().any(is_lagging) {
            LAGGING_PERSIST_INTERVAL_MS
        } else {
            CAUGHT_UP_PERSIST_INTERVAL_MS
        };
        let config = image.topic_config(context.node, context.static_config, topic.id);
        let interval_ms = compacted_lag_limit_ms(mirror, &config)
            .map_or(interval_ms, |limit_ms| interval_ms.min(limit_ms / 4));
        if mirror_topic.caught_up_at.is_none_or(|persisted| caught_up_at.ms_since(persisted) > interval_ms) {
            records.push(topic_record(
                topic.id,
                MirrorTopic { caught_up_at: Some(caught_up_at), ..mirror_topic.clone() },
            ));
        }
    }
    records
}

fn partition_report<'a>(
    topic: &Topic,
    partition: PartitionIndex,
    reports: &'a PartitionReports,
) -> Option<&'a PartitionReport> {
    reports.get(&TopicPartition { topic_id: topic.id, partition })
}

/// Returns the partitions of `topic` whose copying has stopped and has not resumed since, each with the reason.
/// Uses the persisted reason if the current leader reports neither a stop nor that it is copying.
fn current_stops(
    image: &MetadataImage,
    topic: &Topic,
    reports: &PartitionReports,
) -> Vec<(PartitionIndex, MirrorStop)> {
    let persisted = image.mirrors().stopped_partitions(topic.id);
    let mut stopped = Vec::new();
    for (&partition, state) in topic.partitions.iter() {
        let report = partition_report(topic, partition, reports)
            .filter(|report| is_from_current_leader(report, state));
        match report.map(|report| &report.state) {
            Some(CopyState::Stopped(stop)) => stopped.push((partition, stop.clone())),
            Some(CopyState::Copying) => {}
            _ => stopped.extend(persisted.iter().find(|(index, _)| *index == partition).cloned()),
        }
    }
    stopped
}

/// Changes the report of each waiting or paused partition to `Stopped` if its copying had stopped according to
/// the metadata. A new leader in those states cannot query the source to detect the problem again.
pub fn apply_persisted_stops(image: &MetadataImage, reports: &mut PartitionReports) {
    for (id, report) in reports.iter_mut() {
        let persisted =
            image.mirrors().stopped_partitions(id.topic_id).iter().find(|(index, _)| *index == id.partition);
        if let (Some((_, stop)), CopyState::Waiting(_) | CopyState::Paused) = (persisted, &report.state) {
            report.state = CopyState::Stopped(stop.clone());
        }
    }
}

/// Returns, per partition, the offsets that the source deleted before they were copied: the persisted values,
/// plus the offsets that the current leaders have reported since.
pub fn missed_offsets(
    image: &MetadataImage,
    topic: &Topic,
    reports: &PartitionReports,
) -> Vec<MissedOffsets> {
    let persisted = image.mirrors().missed_offsets(topic.id);
    let mut missed = Vec::new();
    for (&partition, state) in topic.partitions.iter() {
        let persisted = persisted.iter().find(|persisted| persisted.partition == partition).copied();
        let report = partition_report(topic, partition, reports)
            .filter(|report| is_from_current_leader(report, state));
        let reported =
            report.and_then(|it| Some(MissedOffsets { partition, count: it.missed, last: it.last_missed? }));
        missed.extend(match (persisted, reported) {
            (Some(persisted), Some(new)) if new.last.1 > persisted.last.1 => {
                let count = persisted.count.saturating_add(new.last.1.0 - new.last.0.max(persisted.last.1).0);
                // The leader's own count is higher if it has missed offsets twice since the count was last
                // persisted.
                let is_accepted = persisted.count == 0;
                Some(MissedOffsets { count: if is_accepted { count } else { count.max(new.count) }, ..new })
            }
            _ => persisted.or(reported),
        });
    }
    missed
}

/// Plans the metadata records for `--accept-missed`, with which the operator accepts the loss of the offsets
/// that the source deleted before they were copied. Resets the count of such offsets for the topics in `scope`.
pub fn accept_missed(
    image: &MetadataImage,
    scope: &MirrorScope,
    reports: &PartitionReports,
) -> MirrorPlanResult {
    super::check_options_supported(image, "--accept-missed")?;
    let (mut records, mut notes) = (Vec::new(), Vec::new());
    for (topic, _) in topics_in_scope(image, scope)? {
        let mut missed = missed_offsets(image, topic, reports);
        let count = missed.iter_mut().map(|it| std::mem::take(&mut it.count)).fold(0, i64::saturating_add);
        if count > 0 {
            records.push(Record::Mirror(MirrorRecord::Missed(topic.id, missed)));
            notes.push(format!("{} has missed {count} offsets, which no longer count.", topic.name));
        }
    }
    Ok((records, notes))
}
