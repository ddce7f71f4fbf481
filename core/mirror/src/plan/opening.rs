//! Plans the `promote` and `failover` commands, which make mirror topics writable for producers.
//!
//! A promotion moves a topic from `Copying` through `Promoting` to `Promoted`; a failover moves it through
//! `FailingOver` to `FailedOver`. If the command is abandoned between its two steps, the topic returns to
//! `Copying`.

use super::{Member, Planned, in_next_epoch, in_scope, mirror_of, topic_record};
use crate::message::{Refusal, Scope};
use crate::promotion::{SourceEnds, hindrances, is_current};
use crate::selection::{Selection, is_of_mirror_maker};
use crate::status::{CopyState, Reports};
use highwater_core::ids::{TopicId, TopicPartition};
use highwater_core::metadata::{MetadataImage, MirrorPhase, MirrorTopic, PartitionState, Record};
use highwater_core::replica::PROMOTED_EPOCH_MIN;

/// Returns the topics that `promote` applies to. A vendor's topic never stops growing, so it is included only
/// if the operator has named it.
pub fn promotion_scope(
    image: &MetadataImage,
    scope: &Scope,
    selection: &Selection,
) -> Result<Scope, Refusal> {
    let topics = in_scope(image, scope)?;
    let has_mirror_maker = topics.iter().any(|(topic, _)| is_of_mirror_maker(&topic.name));
    let is_meant = |(topic, copy): &&Member<'_>| {
        copy.phase.is_own() || selection.unnamed_vendor(&topic.name, has_mirror_maker).is_none()
    };
    let names = Vec::from_iter(topics.iter().filter(is_meant).map(|(topic, _)| topic.name.to_string()));
    if !scope.topics.is_empty() || names.len() == topics.len() {
        return Ok(scope.clone());
    }
    if names.is_empty() {
        return Err(Refusal::invalid(
            "The mirror has only topics of the source's vendor. Name those that are to be promoted.",
        ));
    }
    Ok(Scope { mirror: scope.mirror.clone(), topics: names })
}

/// Plans the first step of `promote`, after which producers receive a retriable error from the topics.
pub fn begin_promotion(image: &MetadataImage, scope: &Scope, fences: bool) -> Planned {
    let is_paused = mirror_of(image, &scope.mirror)?.is_paused;
    let mut records = Vec::new();
    for (topic, copy) in in_scope(image, scope)?.into_iter().filter(|(_, copy)| !copy.phase.is_own()) {
        if is_paused || copy.is_paused {
            let why = format!("{} is paused: `resume` it first, or use `failover`.", topic.name);
            return Err(Refusal::invalid(why));
        }
        if copy.phase == MirrorPhase::FailingOver {
            return Err(Refusal::invalid(format!("A failover of {} is under way.", topic.name)));
        }
        let next = MirrorTopic {
            phase: MirrorPhase::Promoting,
            is_fenced: copy.is_fenced || fences,
            ..copy.clone()
        };
        if next != *copy {
            records.push(topic_record(topic.id, next));
        }
    }
    Ok((records, Vec::new()))
}

/// Plans the atomic promotion of all `topics`. If any topic is not ready, returns no records, and the messages
/// list the reasons.
pub fn promote(image: &MetadataImage, topics: &[(TopicId, SourceEnds)], reports: &Reports) -> Planned {
    let (mut records, mut waits) = (Vec::new(), Vec::new());
    for (id, source) in topics {
        match image.mirrors().topic(*id).map(|copy| &copy.phase) {
            Some(MirrorPhase::Promoting) => waits.extend(hindrances(image, *id, source, reports)),
            Some(MirrorPhase::Promoted(_)) => continue,
            _ => waits.push("another command has changed a topic meanwhile".to_owned()),
        }
        let ends = source.partitions.iter().map(|partition| partition.end).collect();
        let_producers_in(image, *id, MirrorPhase::Promoted(ends), &mut records);
    }
    Ok((if waits.is_empty() { records } else { Vec::new() }, waits))
}

/// Plans the first step of `failover`: the leaders stop copying, so that they can report their final end
/// offsets.
pub fn begin_failover(image: &MetadataImage, scope: &Scope) -> Planned {
    let mut records = Vec::new();
    for (topic, copy) in in_scope(image, scope)? {
        if matches!(copy.phase, MirrorPhase::Copying | MirrorPhase::Promoting) {
            records.push(topic_record(
                topic.id,
                MirrorTopic { phase: MirrorPhase::FailingOver, ..copy.clone() },
            ));
        }
    }
    Ok((records, Vec::new()))
}

/// Plans the second step of `failover`, which makes the topics writable and records the end offsets that the
/// leaders reported.
pub fn fail_over(image: &MetadataImage, scope: &Scope, reports: &Reports) -> Planned {
    let mut records = Vec::new();
    for (topic, _) in in_scope(image, scope)?.into_iter().filter(|(_, copy)| !copy.phase.is_own()) {
        let end = |(index, state): (&_, &PartitionState)| {
            let report = reports.get(&TopicPartition { topic_id: topic.id, partition: *index })?;
            (is_current(report, state) && report.state != CopyState::Copying).then_some(report.end)
        };
        let ends = topic.partitions.iter().map(end).collect();
        let_producers_in(image, topic.id, MirrorPhase::FailedOver(ends), &mut records);
    }
    Ok((records, Vec::new()))
}

/// Plans the return of these topics to the `Copying` phase, because the command that started their promotion or
/// failover was abandoned.
pub fn lapse(image: &MetadataImage, topics: &[TopicId]) -> Vec<Record> {
    let mut records = Vec::new();
    for id in topics {
        if let Some(copy) = image.mirrors().topic(*id)
            && matches!(copy.phase, MirrorPhase::Promoting | MirrorPhase::FailingOver)
        {
            records.push(topic_record(*id, MirrorTopic { phase: MirrorPhase::Copying, ..(**copy).clone() }));
        }
    }
    records
}

fn let_producers_in(image: &MetadataImage, id: TopicId, phase: MirrorPhase, records: &mut Vec<Record>) {
    let (Some(topic), Some(copy)) = (image.topic_by_id(id), image.mirrors().topic(id)) else { return };
    for (index, state) in topic.partitions.iter() {
        let partition = TopicPartition { topic_id: id, partition: *index };
        records.push(Record::PartitionChange { partition, state: in_next_epoch(state, PROMOTED_EPOCH_MIN) });
    }
    records.push(topic_record(
        id,
        MirrorTopic { phase, is_paused: false, cuts: Vec::new(), ..(**copy).clone() },
    ));
}
