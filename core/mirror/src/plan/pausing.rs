//! Plans the `pause` and `resume` commands, including the truncations of `resume --truncate`.

use super::{
    MirrorPlanResult, find_mirror, mirror_record, topic_record, topics_in_scope, with_bumped_epochs,
};
use crate::catalog::SourceCatalog;
use crate::message::{MirrorRejection, MirrorScope};
use crate::offsets::TargetOffsets;
use crate::promotion::stopped_partitions;
use crate::status::{MirrorStop, PartitionReport, PartitionReports};
use highwater_core::config::REMOTE_STORAGE;
use highwater_core::ids::{Offset, TopicId, TopicPartition};
use highwater_core::metadata::{
    ConfigResource, MetadataImage, Mirror, MirrorRecord, MirrorTopic, MirrorTruncation, OffsetConflict,
    Record, Topic,
};
use highwater_core::time::Timestamp;

/// Plans pausing the topics in `scope`, or the entire mirror if the scope lists no topics.
pub fn pause(image: &MetadataImage, scope: &MirrorScope) -> MirrorPlanResult {
    let topics = topics_in_scope(image, scope)?;
    if scope.topics.is_empty() {
        let paused = Mirror { is_paused: true, ..find_mirror(image, &scope.mirror)?.clone() };
        return Ok((vec![mirror_record(&scope.mirror, paused)], Vec::new()));
    }
    let (mut records, mut notes) = (Vec::new(), Vec::new());
    for (topic, mirror_topic) in topics {
        if mirror_topic.phase.is_writable() {
            notes.push(format!("{} is promoted, and no longer copied.", topic.name));
        } else {
            records.push(topic_record(topic.id, MirrorTopic { is_paused: true, ..mirror_topic.clone() }));
        }
    }
    Ok((records, notes))
}

/// The additional inputs for planning `resume --truncate`.
#[derive(Clone, Copy, Debug)]
pub struct TruncationContext<'a> {
    /// The source's current topics and settings. A topic that was recreated at the source appears with its new
    /// id.
    pub catalog: &'a SourceCatalog,
    /// The current time, which becomes the start time of the new copy of a recreated topic.
    pub now: Timestamp,
}

/// Plans `mirror resume`, which ends a pause and makes stopped partitions try again. `truncation` is `Some` for
/// `resume --truncate`, which also drops the copied records that prevent a partition from continuing. Rejects a
/// scope that lists topics while the entire mirror is paused, one that lists only writable topics, and the truncation of a
/// tiered topic.
pub fn resume(
    image: &MetadataImage,
    scope: &MirrorScope,
    reports: &PartitionReports,
    truncation: Option<TruncationContext<'_>>,
) -> MirrorPlanResult {
    let mirror = find_mirror(image, &scope.mirror)?;
    let (mut records, mut notes) = (Vec::new(), Vec::new());
    if mirror.is_paused && !scope.topics.is_empty() {
        return Err(MirrorRejection::invalid(format!(
            "The whole mirror {} is paused: name no topics.",
            scope.mirror
        )));
    }
    let topics = topics_in_scope(image, scope)?;
    if !scope.topics.is_empty() && topics.iter().all(|(_, copy)| copy.phase.is_writable()) {
        return Err(MirrorRejection::invalid(format!(
            "Nothing is resumed, because a mirror never copies to a writable topic: {}. To copy it again, see \"Roll \
             back\" in docs/migration-stages.md.",
            super::format_name_list(&scope.topics)
        )));
    }
    if mirror.is_paused {
        records.push(mirror_record(&scope.mirror, Mirror { is_paused: false, ..mirror.clone() }));
    }
    for (topic, mirror_topic) in topics.into_iter().filter(|(_, copy)| !copy.phase.is_writable()) {
        // A topic cannot lose partitions, so the mirror topic is deleted and created again.
        let source = truncation.and_then(|truncation| truncation.catalog.topic(&topic.name));
        if source.is_some_and(|source| {
            source.partitions < topic.partition_count() && source.id != mirror_topic.source_id
        }) {
            records.push(Record::RemoveTopic { id: topic.id });
            notes.push(format!(
                "{} has fewer partitions at the source now. It is deleted here with its settings, and copied anew.",
                topic.name
            ));
            continue;
        }
        let mut next = MirrorTopic {
            is_paused: false,
            attempt: mirror_topic.attempt.wrapping_add(1),
            ..mirror_topic.clone()
        };
        let stops = stopped_partitions(topic, reports);
        match truncation {
            Some(truncation) => {
                plan_truncations(topic, &stops, truncation, &mut next, (&mut records, &mut notes));
                check_truncations(image, topic, mirror_topic, &next)?;
                if next.source_id != mirror_topic.source_id
                    && !image.mirrors().missed_offsets(topic.id).is_empty()
                {
                    records.push(Record::Mirror(MirrorRecord::Missed(topic.id, Vec::new())));
                }
            }
            None if stops.iter().any(|(_, stop)| matches!(stop, MirrorStop::Outdated(_))) => {
                notes.push(format!("{} goes on, and may keep keys that the source has deleted.", topic.name));
                next.caught_up_at = None;
            }
            None => notes.extend(stops.first().map(|(_, stop)| {
                format!("{} tries again, and stays stopped if this still applies: {stop}.", topic.name)
            })),
        }
        // Only a truncation removes the cause of a stop. Otherwise the leader reports whether the partition has
        // recovered.
        if next.truncations != mirror_topic.truncations
            && !image.mirrors().stopped_partitions(topic.id).is_empty()
        {
            records.push(Record::Mirror(MirrorRecord::Stopped(topic.id, Vec::new())));
        }
        if mirror_topic.is_paused || !stops.is_empty() || next.source_id != mirror_topic.source_id {
            records.push(topic_record(topic.id, next));
        }
    }
    if truncation.is_some() && notes.is_empty() {
        notes.push("No partition has records to drop.".to_owned());
    }
    Ok((records, notes))
}

/// Marks the groups that would skip new records after `resume --truncate`, because they have consumed records
/// that the truncation drops. `records` holds the plan from [`resume`], and this function appends the marking
/// metadata record to it. Returns a warning for the operator, or `None` if there are no such groups.
pub fn record_truncation_conflicts(target: TargetOffsets<'_>, records: &mut Vec<Record>) -> Option<String> {
    let groups = target.truncated_groups(&target.image.replayed(records.iter()));
    if groups.is_empty() {
        return None;
    }
    let names = Vec::from_iter(groups.iter().map(|(group, topic)| format!("{group} in {topic}")));
    let mut conflicts = (*target.image.mirrors().offset_conflicts(target.mirror)).clone();
    conflicts.extend(groups.into_iter().map(|key| (key, OffsetConflict::Truncated)));
    records.push(Record::Mirror(MirrorRecord::OffsetConflicts(target.mirror.to_owned(), conflicts)));
    Some(format!(
        "These groups have read dropped records here, and would skip new ones: {}. `highwater group reset-offsets` sets them back.",
        super::format_name_list(&names)
    ))
}

/// Whether `topic` has records in the object store, or is set to upload them.
pub fn is_tiered(image: &MetadataImage, topic: &Topic) -> bool {
    let setting = image.config(&ConfigResource::Topic(topic.id)).get(REMOTE_STORAGE);
    let is_in_store = |partition| {
        image.pointer(TopicPartition { topic_id: topic.id, partition }).is_some_and(|it| it.is_tiered())
    };
    setting.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
        || topic.partitions.iter().any(|(index, _)| is_in_store(*index))
}

/// Rejects `resume --truncate` if it would truncate a tiered topic. `before` and `after` are the topic's
/// mirroring state without and with the command. Truncating is unsafe because replicas rely on the records in
/// the object store, and a leader may be uploading more.
fn check_truncations(
    image: &MetadataImage,
    topic: &Topic,
    before: &MirrorTopic,
    after: &MirrorTopic,
) -> Result<(), MirrorRejection> {
    if before.truncations == after.truncations || !is_tiered(image, topic) {
        return Ok(());
    }
    Err(MirrorRejection::invalid(format!(
        "Nothing is dropped, because {0} is tiered, and its records in the object store cannot be cut. After `highwater \
         topic delete {0} --force` the mirror copies it anew. To resume only other topics, name them.",
        topic.name
    )))
}

fn plan_truncations(
    topic: &Topic,
    stops: &[(&PartitionReport, &MirrorStop)],
    TruncationContext { catalog, now }: TruncationContext<'_>,
    next: &mut MirrorTopic,
    (records, notes): (&mut Vec<Record>, &mut Vec<String>),
) {
    let source = catalog.topic(&topic.name);
    let mut truncations = Vec::new();
    if let Some(source) = source.filter(|it| it.id != next.source_id && next.source_id != TopicId::ZERO) {
        (next.source_id, next.caught_up_at) = (source.id, Some(now));
        truncations.extend(topic.partitions.iter().map(|(index, _)| (*index, Offset::ZERO)));
        notes.push(format!("{} is copied anew, from the source's new topic of that name.", topic.name));
    } else {
        for (report, stop) in stops {
            let end_offset = match stop {
                MirrorStop::Diverged(at) if *at > report.start => *at,
                MirrorStop::Diverged(_) | MirrorStop::Outdated(_) | MirrorStop::Overtaken(_) => Offset::ZERO,
                MirrorStop::Deleted | MirrorStop::Recreated | MirrorStop::Unreadable(..) => continue,
            };
            let (index, first, end) = (report.partition.partition, end_offset.max(report.start), report.end);
            notes.push(format!(
                "{} partition {index} drops {} offsets, from {first} on.",
                topic.name,
                end.0 - first.0
            ));
            truncations.push((index, end_offset));
        }
    }
    for (index, end_offset) in truncations {
        let state =
            with_bumped_epochs(topic.partitions.get(&index).expect("the partition belongs to the topic"), 0);
        // Replacing an earlier truncation is safe. A replica that was offline has not applied it, but must
        // follow a leader that has before it can lead.
        next.truncations.retain(|truncation| truncation.partition != index);
        next.truncations.push(MirrorTruncation {
            partition: index,
            leader_epoch: state.leader_epoch,
            end_offset,
        });
        records.push(Record::PartitionChange {
            partition: TopicPartition { topic_id: topic.id, partition: index },
            state,
        });
    }
}
