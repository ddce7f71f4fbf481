//! Plans the `promote` and `failover` commands, which make mirror topics writable for producers.
//!
//! A promotion moves a topic from `Copying` through `Promoting` to `Promoted`; a failover moves it through
//! `FailingOver` to `FailedOver`. If the command is abandoned between its two steps, the topic returns to
//! `Copying`.

use super::history::record_migrated_name;
use super::{
    MirrorPlanResult, MirroredTopic, find_mirror, topic_record, topics_in_scope, with_bumped_epochs,
};
use crate::catalog::SourceCatalog;
use crate::message::{MirrorRejection, MirrorScope};
use crate::promotion::{SourceEnds, is_from_current_leader, promotion_blockers};
use crate::selection::{MirrorSelection, TopicDecision, is_mirror_maker_topic, selection_of};
use crate::status::{CopyState, PartitionReports};
use highwater_core::ids::{TopicId, TopicPartition};
use highwater_core::metadata::{MetadataImage, MirrorPhase, MirrorTopic, PartitionState, Record};
use highwater_core::replica::PROMOTED_EPOCH_MIN;

/// Returns the topics that `promote` makes writable. If `scope` lists no topics, omits those that a vendor's
/// own software writes, because they never stop growing, unless `--topics` names them. Also omits the copies that
/// a later `--exclude-topics` matches, because their producers stay at the source. Rejects the scope if that leaves no topic.
pub fn promotion_scope(
    image: &MetadataImage,
    scope: &MirrorScope,
    selection: &MirrorSelection,
) -> Result<MirrorScope, MirrorRejection> {
    let topics = topics_in_scope(image, scope)?;
    let has_mirror_maker = topics.iter().any(|(topic, _)| is_mirror_maker_topic(&topic.name));
    let is_included = |(topic, mirror_topic): &&MirroredTopic<'_>| {
        let is_left_out = selection.is_topic_excluded(&topic.name)
            || selection.vendor_unless_named(&topic.name, has_mirror_maker).is_some();
        mirror_topic.phase.is_writable() || !is_left_out
    };
    let names = Vec::from_iter(topics.iter().filter(is_included).map(|(topic, _)| topic.name.to_string()));
    if !scope.topics.is_empty() || names.len() == topics.len() {
        return Ok(scope.clone());
    }
    if names.is_empty() {
        return Err(MirrorRejection::invalid(
            "The mirror has only excluded topics and topics of the source's vendor. Name those that are to be promoted.",
        ));
    }
    Ok(MirrorScope { mirror: scope.mirror.clone(), topics: names })
}

/// Plans the first step of `promote`, which moves the topics to the `Promoting` phase. Producers then receive a
/// retriable error from them until they become writable. `fence_source` records that an ACL denies writes at
/// the source. Rejects the request if a topic is paused or failing over.
pub fn start_promotion(image: &MetadataImage, scope: &MirrorScope, fence_source: bool) -> MirrorPlanResult {
    let is_paused = find_mirror(image, &scope.mirror)?.is_paused;
    let mut records = Vec::new();
    for (topic, mirror_topic) in topics_in_scope(image, scope)?
        .into_iter()
        .filter(|(_, mirror_topic)| !mirror_topic.phase.is_writable())
    {
        if is_paused || mirror_topic.is_paused {
            let reason = format!("{} is paused: `resume` it first, or use `failover`.", topic.name);
            return Err(MirrorRejection::invalid(reason));
        }
        if mirror_topic.phase == MirrorPhase::FailingOver {
            return Err(MirrorRejection::invalid(format!("A failover of {} is under way.", topic.name)));
        }
        let next = MirrorTopic {
            phase: MirrorPhase::Promoting,
            is_fenced: mirror_topic.is_fenced || fence_source,
            ..mirror_topic.clone()
        };
        if next != *mirror_topic {
            records.push(topic_record(topic.id, next));
        }
    }
    Ok((records, Vec::new()))
}

/// Plans the second step of `promote`, which atomically makes all `topics` writable, given their end offsets at
/// the source. Skips topics that are already promoted. If any other topic is not ready, returns no records, and
/// the messages list the reasons.
pub fn promote(
    image: &MetadataImage,
    topics: &[(TopicId, SourceEnds)],
    reports: &PartitionReports,
) -> MirrorPlanResult {
    let (mut records, mut blockers) = (Vec::new(), Vec::new());
    for (id, source) in topics {
        match image.mirrors().topic(*id).map(|mirror_topic| &mirror_topic.phase) {
            Some(MirrorPhase::Promoting) => blockers.extend(promotion_blockers(image, *id, source, reports)),
            Some(MirrorPhase::Promoted(_)) => continue,
            _ => blockers.push("another command has changed a topic meanwhile".to_owned()),
        }
        let ends = source.partitions.iter().map(|partition| partition.high_watermark).collect();
        make_writable(image, *id, MirrorPhase::Promoted(ends), &mut records);
    }
    Ok((if blockers.is_empty() { records } else { Vec::new() }, blockers))
}

/// Plans the first step of `failover`, which moves the topics to the `FailingOver` phase. Their leaders in the
/// target then stop copying, so that they can report their final end offsets.
pub fn start_failover(image: &MetadataImage, scope: &MirrorScope) -> MirrorPlanResult {
    let mut records = Vec::new();
    for (topic, mirror_topic) in topics_in_scope(image, scope)? {
        if matches!(mirror_topic.phase, MirrorPhase::Copying | MirrorPhase::Promoting) {
            records.push(topic_record(
                topic.id,
                MirrorTopic { phase: MirrorPhase::FailingOver, ..mirror_topic.clone() },
            ));
        }
    }
    Ok((records, Vec::new()))
}

/// Plans the second step of `failover`, which makes the topics writable and records the end offset of each
/// copied partition. That offset is unknown if the partition's current leader has not reported, or is still
/// copying.
pub fn fail_over(image: &MetadataImage, scope: &MirrorScope, reports: &PartitionReports) -> MirrorPlanResult {
    let mut records = Vec::new();
    for (topic, _) in topics_in_scope(image, scope)?
        .into_iter()
        .filter(|(_, mirror_topic)| !mirror_topic.phase.is_writable())
    {
        let end = |(index, state): (&_, &PartitionState)| {
            let report = reports.get(&TopicPartition { topic_id: topic.id, partition: *index })?;
            (is_from_current_leader(report, state) && report.state != CopyState::Copying)
                .then_some(report.end)
        };
        let ends = topic.partitions.iter().map(end).collect();
        make_writable(image, topic.id, MirrorPhase::FailedOver(ends), &mut records);
    }
    Ok((records, Vec::new()))
}

/// Plans the return of these topics to the `Copying` phase, because the command that started their promotion or
/// failover was abandoned. Skips topics that are neither `Promoting` nor `FailingOver`.
pub fn expire_cutover(image: &MetadataImage, topics: &[TopicId]) -> Vec<Record> {
    let mut records = Vec::new();
    for id in topics {
        if let Some(mirror_topic) = image.mirrors().topic(*id)
            && matches!(mirror_topic.phase, MirrorPhase::Promoting | MirrorPhase::FailingOver)
        {
            records.push(topic_record(
                *id,
                MirrorTopic { phase: MirrorPhase::Copying, ..(**mirror_topic).clone() },
            ));
        }
    }
    records
}

fn make_writable(image: &MetadataImage, id: TopicId, phase: MirrorPhase, records: &mut Vec<Record>) {
    let (Some(topic), Some(mirror_topic)) = (image.topic_by_id(id), image.mirrors().topic(id)) else {
        return;
    };
    for (index, state) in topic.partitions.iter() {
        let partition = TopicPartition { topic_id: id, partition: *index };
        records.push(Record::PartitionChange {
            partition,
            state: with_bumped_epochs(state, PROMOTED_EPOCH_MIN),
        });
    }
    let names = record_migrated_name(image, &mirror_topic.mirror, &topic.name, &phase);
    records.push(topic_record(
        id,
        MirrorTopic { phase, is_paused: false, truncations: Vec::new(), ..(**mirror_topic).clone() },
    ));
    records.extend(names);
}

/// Names the selected topics that a failover of the entire mirror cannot include, because the target lacks them.
/// Without the source's last `catalog`, only the names of earlier copies and those in `--topics` are known.
pub fn missing_topics_note(
    image: &MetadataImage,
    scope: &MirrorScope,
    catalog: Option<&SourceCatalog>,
) -> Option<String> {
    if !scope.topics.is_empty() {
        return None;
    }
    let mirror = image.mirrors().get(&scope.mirror)?;
    let selection = selection_of(image, &scope.mirror)?;
    let mut names = Vec::from_iter(selection.named_topics.iter().map(String::as_str));
    match catalog {
        Some(catalog) => names.extend(catalog.topics.iter().map(|topic| topic.name.as_str())),
        None => names.extend(image.mirrors().history().migrated_names(&mirror.cluster_id)),
    }
    names.retain(|name| {
        image.topic(name).is_none() && selection.decide_topic(name, false) == TopicDecision::Copied
    });
    names.sort_unstable();
    names.dedup();
    (!names.is_empty()).then(|| {
        format!(
            "These selected topics have no copy here, so all their records are missing: {}. `highwater topic create` \
             creates them empty.",
            names.join(", ")
        )
    })
}
