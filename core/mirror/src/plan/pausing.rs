//! Plans the `pause` and `resume` commands, including the truncations of `resume --truncate`.

use super::{Planned, in_next_epoch, in_scope, mirror_of, mirror_record, topic_record};
use crate::catalog::Catalog;
use crate::message::{Refusal, Scope};
use crate::offsets::Here;
use crate::promotion::stopped_partitions;
use crate::status::{PartitionReport, Reports, Stop};
use highwater_core::ids::{Offset, TopicId, TopicPartition};
use highwater_core::metadata::{
    ConfigResource, Doubt, MetadataImage, Mirror, MirrorCut, MirrorRecord, MirrorTopic, Record, Topic,
};
use highwater_core::time::Timestamp;

/// Plans pausing the topics in `scope`, or the entire mirror if the scope lists no topics.
pub fn pause(image: &MetadataImage, scope: &Scope) -> Planned {
    let topics = in_scope(image, scope)?;
    if scope.topics.is_empty() {
        let paused = Mirror { is_paused: true, ..mirror_of(image, &scope.mirror)?.clone() };
        return Ok((vec![mirror_record(&scope.mirror, paused)], Vec::new()));
    }
    let (mut records, mut notes) = (Vec::new(), Vec::new());
    for (topic, copy) in topics {
        if copy.phase.is_own() {
            notes.push(format!("{} is promoted, and no longer copied.", topic.name));
        } else {
            records.push(topic_record(topic.id, MirrorTopic { is_paused: true, ..copy.clone() }));
        }
    }
    Ok((records, notes))
}

/// The additional inputs for planning `resume --truncate`.
#[derive(Clone, Copy, Debug)]
pub struct Truncation<'a> {
    /// The source's current catalog. A topic that was recreated at the source appears with its new id.
    pub catalog: &'a Catalog,
    /// The current time, which becomes the start time of the new copy of a recreated topic.
    pub now: Timestamp,
}

/// Plans the end of a pause and another attempt for stopped partitions. `truncation` is `Some` for
/// `resume --truncate`.
pub fn resume(
    image: &MetadataImage,
    scope: &Scope,
    reports: &Reports,
    cut: Option<Truncation<'_>>,
) -> Planned {
    let mirror = mirror_of(image, &scope.mirror)?;
    let (mut records, mut notes) = (Vec::new(), Vec::new());
    if mirror.is_paused && !scope.topics.is_empty() {
        return Err(Refusal::invalid(format!(
            "The whole mirror {} is paused: name no topics.",
            scope.mirror
        )));
    }
    if mirror.is_paused {
        records.push(mirror_record(&scope.mirror, Mirror { is_paused: false, ..mirror.clone() }));
    }
    for (topic, copy) in in_scope(image, scope)?.into_iter().filter(|(_, copy)| !copy.phase.is_own()) {
        // A topic cannot lose partitions, so the mirror topic is deleted and created again.
        let source = cut.and_then(|cut| cut.catalog.topic(&topic.name));
        if source
            .is_some_and(|source| source.partitions < topic.partition_count() && source.id != copy.source_id)
        {
            records.push(Record::RemoveTopic { id: topic.id });
            notes.push(format!(
                "{} has fewer partitions at the source now. It is deleted here with its settings, and copied anew.",
                topic.name
            ));
            continue;
        }
        let mut next =
            MirrorTopic { is_paused: false, attempt: copy.attempt.wrapping_add(1), ..copy.clone() };
        let stops = stopped_partitions(topic, reports);
        match cut {
            Some(cut) => {
                truncate(topic, &stops, cut, &mut next, (&mut records, &mut notes));
                check_cuts(image, topic, copy, &next)?;
                if next.source_id != copy.source_id && !image.mirrors().missed(topic.id).is_empty() {
                    records.push(Record::Mirror(MirrorRecord::Missed(topic.id, Vec::new())));
                }
            }
            None if stops.iter().any(|(_, stop)| matches!(stop, Stop::Outdated(_))) => {
                notes.push(format!("{} goes on, and may keep keys that the source has deleted.", topic.name));
                next.current_at = None;
            }
            None => {}
        }
        // Only a truncation removes the cause of a stop. Otherwise the leader reports whether the partition has
        // recovered.
        if next.cuts != copy.cuts && !image.mirrors().stopped(topic.id).is_empty() {
            records.push(Record::Mirror(MirrorRecord::Stopped(topic.id, Vec::new())));
        }
        if copy.is_paused || !stops.is_empty() || next.source_id != copy.source_id {
            records.push(topic_record(topic.id, next));
        }
    }
    if cut.is_some() && notes.is_empty() {
        notes.push("No partition has records to drop.".to_owned());
    }
    Ok((records, notes))
}

/// Appends to the `records` of [`resume`] an offset conflict for each group that has consumed records which the
/// truncation drops. Returns a message for the operator if such groups exist.
pub fn doubt_truncated_groups(here: Here<'_>, records: &mut Vec<Record>) -> Option<String> {
    let groups = here.truncated_groups(&here.image.replayed(records.iter()));
    if groups.is_empty() {
        return None;
    }
    let names = Vec::from_iter(groups.iter().map(|(group, topic)| format!("{group} in {topic}")));
    let mut doubts = (*here.image.mirrors().doubts(here.mirror)).clone();
    doubts.extend(groups.into_iter().map(|key| (key, Doubt::Truncated)));
    records.push(Record::Mirror(MirrorRecord::Doubts(here.mirror.to_owned(), doubts)));
    Some(format!(
        "These groups have read dropped records here, and would skip new ones: {}. `highwater group reset-offsets` sets them back.",
        super::listed(&names)
    ))
}

pub(super) fn is_tiered(image: &MetadataImage, topic: &Topic) -> bool {
    let setting = image.config(&ConfigResource::Topic(topic.id)).get("remote.storage.enable");
    let is_in_store = |partition| {
        image.pointer(TopicPartition { topic_id: topic.id, partition }).is_some_and(|it| it.is_tiered())
    };
    setting.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
        || topic.partitions.iter().any(|(index, _)| is_in_store(*index))
}

/// Rejects new truncations of a tiered topic: replicas rely on the records in the object store, and a leader
/// may be uploading more.
fn check_cuts(
    image: &MetadataImage,
    topic: &Topic,
    before: &MirrorTopic,
    after: &MirrorTopic,
) -> Result<(), Refusal> {
    if before.cuts == after.cuts || !is_tiered(image, topic) {
        return Ok(());
    }
    Err(Refusal::invalid(format!(
        "Nothing is dropped, because {0} is tiered, and its records in the object store cannot be cut. After `highwater \
         topic delete {0}` the mirror copies it anew. To resume only other topics, name them.",
        topic.name
    )))
}

fn truncate(
    topic: &Topic,
    stops: &[(&PartitionReport, &Stop)],
    Truncation { catalog, now }: Truncation<'_>,
    next: &mut MirrorTopic,
    (records, notes): (&mut Vec<Record>, &mut Vec<String>),
) {
    let source = catalog.topic(&topic.name);
    let mut cuts = Vec::new();
    if let Some(source) = source.filter(|it| it.id != next.source_id && next.source_id != TopicId::ZERO) {
        (next.source_id, next.current_at) = (source.id, Some(now));
        cuts.extend(topic.partitions.iter().map(|(index, _)| (*index, Offset::ZERO)));
        notes.push(format!("{} is copied anew, from the source's new topic of that name.", topic.name));
    } else {
        for (report, stop) in stops {
            let to = match stop {
                Stop::Diverged(at) if *at > report.start => *at,
                Stop::Diverged(_) | Stop::Outdated(_) | Stop::Overtaken(_) => Offset::ZERO,
                Stop::Deleted | Stop::Recreated | Stop::Unreadable(..) => continue,
            };
            let (index, first, end) = (report.partition.partition, to.max(report.start), report.end);
            notes.push(format!(
                "{} partition {index} drops {} offsets, from {first} on.",
                topic.name,
                end.0 - first.0
            ));
            cuts.push((index, to));
        }
    }
    for (index, to) in cuts {
        let state = in_next_epoch(topic.partitions.get(&index).expect("the partition belongs to the topic"), 0);
        // Replacing an earlier truncation is safe. A replica that was offline has not applied it, but must
        // follow a leader that has before it can lead.
        next.cuts.retain(|cut| cut.partition != index);
        next.cuts.push(MirrorCut { partition: index, leader_epoch: state.leader_epoch, to });
        records.push(Record::PartitionChange {
            partition: TopicPartition { topic_id: topic.id, partition: index },
            state,
        });
    }
}
