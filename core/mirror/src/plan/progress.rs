//! Persists parts of the leaders' reports in the metadata, because a new or restarted leader knows only its own
//! log.

use super::{Planned, in_scope, members, topic_record};
use crate::copy::tombstone_ms;
use crate::message::Scope;
use crate::promotion::is_current;
use crate::status::{CopyState, PartitionReport, Reports, Stop};
use highwater_core::ids::{PartitionIndex, TopicPartition};
use highwater_core::metadata::{
    MetadataImage, MirrorRecord, MirrorTopic, MissedOffsets, PlanContext, Record, Topic,
};

/// How far, in milliseconds, the persisted catch-up time of a lagging topic may trail the time that its leaders
/// report. `CAUGHT_UP_PERSIST_INTERVAL_MS` is the limit for a topic that does not lag.
const BEHIND_STEP_MS: i64 = 30_000;
const CURRENT_STEP_MS: i64 = 600_000;

/// Plans the records that persist, for each mirror topic, the time at which it was last caught up, its missed
/// offsets and its stopped partitions.
///
/// A new leader of a compacted topic uses that time to detect missed tombstones
/// ([`crate::status::Stop::Outdated`]), and the metrics use it too.
pub fn note_progress(
    image: &MetadataImage,
    context: PlanContext<'_>,
    name: &str,
    reports: &Reports,
) -> Vec<Record> {
    let Some(mirror) = image.mirrors().get(name) else { return Vec::new() };
    let mut records = Vec::new();
    for (topic, copy) in members(image, name).into_iter().filter(|(_, copy)| !copy.phase.is_own()) {
        let missed = missed(image, topic, reports);
        if image.takes_mirror_options() && missed != image.mirrors().missed(topic.id) {
            records.push(Record::Mirror(MirrorRecord::Missed(topic.id, missed)));
        }
        let stopped = stopped(image, topic, reports);
        if image.takes_mirror_options() && stopped != image.mirrors().stopped(topic.id) {
            records.push(Record::Mirror(MirrorRecord::Stopped(topic.id, stopped)));
        }
        let of_topic = || topic.partitions.iter().map(|(index, _)| report_of(topic, *index, reports));
        // `None` sorts first, so a single partition that has never caught up skips the topic.
        let Some(Some(all_at)) = of_topic().map(|report| report?.current_at).min() else { continue };
        let is_behind = |report: &PartitionReport| {
            report.state != CopyState::Copying
                || report.source.is_some_and(|it| it.at.ms_since(all_at) > BEHIND_STEP_MS)
        };
        let step_ms = if of_topic().flatten().any(is_behind) { BEHIND_STEP_MS } else { CURRENT_STEP_MS };
        let config = image.topic_config(context.node, context.fixed, topic.id);
        let step_ms = tombstone_ms(mirror, &config).map_or(step_ms, |limit_ms| step_ms.min(limit_ms / 4));
        if copy.current_at.is_none_or(|noted| all_at.ms_since(noted) > step_ms) {
            records.push(topic_record(topic.id, MirrorTopic { current_at: Some(all_at), ..copy.clone() }));
        }
    }
    records
}

fn report_of<'a>(
    topic: &Topic,
    partition: PartitionIndex,
    reports: &'a Reports,
) -> Option<&'a PartitionReport> {
    reports.get(&TopicPartition { topic_id: topic.id, partition })
}

/// Returns the partitions of `topic` that have stopped and have not resumed copying since, each with its stop
/// reason.
fn stopped(image: &MetadataImage, topic: &Topic, reports: &Reports) -> Vec<(PartitionIndex, Stop)> {
    let noted = image.mirrors().stopped(topic.id);
    let mut stopped = Vec::new();
    for (&partition, state) in topic.partitions.iter() {
        let report = report_of(topic, partition, reports).filter(|report| is_current(report, state));
        match report.map(|report| &report.state) {
            Some(CopyState::Stopped(stop)) => stopped.push((partition, stop.clone())),
            Some(CopyState::Copying) => {}
            _ => stopped.extend(noted.iter().find(|(index, _)| *index == partition).cloned()),
        }
    }
    stopped
}

/// Restores the persisted stop reasons in the reports of waiting or paused partitions, whose new leaders cannot
/// query the source to detect the stop again.
pub fn recall_stops(image: &MetadataImage, reports: &mut Reports) {
    for (id, report) in reports.iter_mut() {
        let noted = image.mirrors().stopped(id.topic_id).iter().find(|(index, _)| *index == id.partition);
        if let (Some((_, stop)), CopyState::Waiting(_) | CopyState::Paused) = (noted, &report.state) {
            report.state = CopyState::Stopped(stop.clone());
        }
    }
}

/// Returns, per partition, the offsets that the source deleted before they were copied: the persisted values,
/// plus the offsets that the current leaders have reported since.
pub fn missed(image: &MetadataImage, topic: &Topic, reports: &Reports) -> Vec<MissedOffsets> {
    let noted = image.mirrors().missed(topic.id);
    let mut missed = Vec::new();
    for (&partition, state) in topic.partitions.iter() {
        let noted = noted.iter().find(|noted| noted.partition == partition).copied();
        let report = report_of(topic, partition, reports).filter(|report| is_current(report, state));
        let reported =
            report.and_then(|it| Some(MissedOffsets { partition, count: it.missed, last: it.last_missed? }));
        missed.extend(match (noted, reported) {
            (Some(noted), Some(new)) if new.last.1 > noted.last.1 => {
                let count = noted.count.saturating_add(new.last.1.0 - new.last.0.max(noted.last.1).0);
                // The leader's own count is higher if it has missed offsets twice since the count was last
                // persisted.
                let is_accepted = noted.count == 0;
                Some(MissedOffsets { count: if is_accepted { count } else { count.max(new.count) }, ..new })
            }
            _ => noted.or(reported),
        });
    }
    missed
}

/// Plans the records for `--accept-missed`, which resets the count of offsets that these topics have missed so
/// far.
pub fn accept_missed(image: &MetadataImage, scope: &Scope, reports: &Reports) -> Planned {
    super::check_takes_options(image, "--accept-missed")?;
    let (mut records, mut notes) = (Vec::new(), Vec::new());
    for (topic, _) in in_scope(image, scope)? {
        let mut missed = missed(image, topic, reports);
        let count = missed.iter_mut().map(|it| std::mem::take(&mut it.count)).fold(0, i64::saturating_add);
        if count > 0 {
            records.push(Record::Mirror(MirrorRecord::Missed(topic.id, missed)));
            notes.push(format!("{} has missed {count} offsets, which no longer count.", topic.name));
        }
    }
    Ok((records, notes))
}
