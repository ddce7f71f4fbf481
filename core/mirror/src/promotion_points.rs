//! The offsets at which topics became writable, by promotion or failover. From there on, source and target can hold
//! different records.

use crate::deletion::{DeletionImpact, SourceLogs};
use crate::finding::{FindingVerdict, MirrorFinding, ONLY_COPY_WARNING};
use crate::message::AttachedOffset;
use crate::promotion::{SourceEnds, is_earlier_stage};
use crate::selection::{MirrorSelection, TopicDecision};
use crate::status::{MirrorStatus, PartitionStatus, TopicStatus};
use highwater_core::ids::{Offset, PartitionIndex, TopicId, TopicPartition};
use highwater_core::metadata::{MetadataImage, MigratedTopic, MirrorPhase, Topic};
use highwater_core::sorted::SortedMap;
use serde::{Deserialize, Serialize};

/// Where the copies of writable topics ended, by topic name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PromotionPoints(SortedMap<String, WritableTopic>);

impl PromotionPoints {
    /// Looks `topics` up in the mirrors and in the history of deleted mirrors.
    pub fn new(image: &MetadataImage, topics: &[String]) -> Self {
        Self(topics.iter().filter_map(|name| WritableTopic::entry(image, image.topic(name)?.id)).collect())
    }

    /// Returns the topics of other mirrors that `mirror` checks for missing records: every writable topic of its source
    /// that it selects, and those that deleted mirrors have promoted, unless it excludes them.
    pub fn of_other_stages(image: &MetadataImage, mirror: &str, selection: &MirrorSelection) -> Self {
        let mirrors = image.mirrors();
        let Some(definition) = mirrors.get(mirror) else { return Self::default() };
        let of_siblings = mirrors.siblings(mirror).flat_map(|it| mirrors.topics_of(it)).map(|(id, _)| id);
        let points =
            mirrors.history().topics_of(&definition.cluster_id).chain(of_siblings).filter_map(|id| {
                let (name, topic) = WritableTopic::entry(image, id)?;
                let is_checked = selection.decide_topic(&name, false) == TopicDecision::Copied
                    || (is_earlier_stage(image, mirror, id) && !selection.is_topic_excluded(&name));
                is_checked.then_some((name, topic))
            });
        Self(points.collect())
    }

    /// Keeps only the topics that were copied from the cluster with this id.
    pub fn of_source(self, cluster_id: &str) -> Self {
        Self(self.0.into_iter().filter(|(_, topic)| topic.origin.cluster_id == cluster_id).collect())
    }

    /// Adds each topic to the status of a mirror of its source, or else of one that would replace it with a new copy,
    /// so that its deletion is checked like that of the mirror's own writable topics. Only a mirror of the topic's own
    /// source can confirm its records. Keeps the topics that no mirror would replace.
    pub fn assign_to(&mut self, mirrors: &mut [MirrorStatus]) {
        let selections = Vec::from_iter(
            mirrors.iter().map(|it| MirrorSelection::compile(&it.mirror, &it.details.options).ok()),
        );
        for (name, topic) in self.0.clone() {
            let has_same_source = |status: &MirrorStatus| status.mirror.cluster_id == topic.origin.cluster_id;
            let is_selected = |it: &MirrorSelection| it.decide_topic(&name, false) == TopicDecision::Copied;
            let replacing = mirrors.iter().zip(&selections).position(|(status, selection)| {
                selection.as_ref().is_some_and(is_selected)
                    && (has_same_source(status) || may_conflict(status, &name))
            });
            if replacing.is_some() {
                self.0.remove(&name);
            }
            let preferred = replacing.filter(|&index| has_same_source(&mirrors[index]));
            let index = preferred.or_else(|| mirrors.iter().position(has_same_source)).or(replacing);
            let Some(status) = index.and_then(|index| mirrors.get_mut(index)) else { continue };
            status.topics.push(topic.status(name));
        }
    }

    /// Leaves each topic either here, as uncompared, or in `status`, for the comparison. A topic that the source no longer
    /// has and that no mirror would replace has completed its migration, and cannot be compared.
    pub fn retain_uncompared(&mut self, status: &mut MirrorStatus, impact: &DeletionImpact) {
        status
            .topics
            .retain(|it| !(self.0.contains_key(&it.name) && impact.absent_at_source.contains(&it.name)));
        for topic in &status.topics {
            self.0.remove(&topic.name);
        }
    }

    /// Describes the topics as a mirror's status would.
    pub fn statuses(&self) -> Vec<TopicStatus> {
        self.0.iter().map(|(name, topic)| topic.status(name.clone())).collect()
    }

    /// Returns the names of the topics.
    pub fn topics(&self) -> Vec<String> {
        self.0.keys().cloned().collect()
    }

    /// Reports the records that the source has beyond the end of a copy that `mirror` has not made itself.
    pub fn late_write_finding(
        &self,
        mirror: &str,
        topic: &str,
        source: &SourceEnds,
    ) -> Option<MirrorFinding> {
        let copy = self.0.get(topic)?;
        if copy.copied_partitions() == 0 {
            let text = "the end of its copy was not recorded, so check yourself that the source has no later records.";
            return Some(MirrorFinding::for_topic(FindingVerdict::Note, topic, text));
        }
        let is_recreated = source.id != copy.origin.source_id && copy.origin.source_id != TopicId::ZERO;
        // A failover may follow a crash in which the source has lost its tail, but a promotion compared both ends.
        let mut ends = source.partitions.iter().zip(&copy.origin.ends);
        if !is_recreated
            && let Some(partition) = ends.position(|(current, end)| current.high_watermark < *end)
        {
            let evidence =
                format!("partition {partition} ends earlier at the source than it did at the promotion");
            return Some(foreign_copy_finding(mirror, topic, &evidence));
        }
        let (partition, end) = source.partitions.iter().enumerate().find_map(|(index, current)| {
            let end = if is_recreated { Some(Offset::ZERO) } else { copy.end(index) };
            (current.high_watermark > end.unwrap_or(Offset::ZERO)).then_some((index, end))
        })?;
        let loss = match end {
            Some(end) => format!(
                "lacks records of the source, for example in partition {partition} from offset {end} on"
            ),
            None => format!(
                "may lack records of the source, because the copy of partition {partition} ended at an unknown offset"
            ),
        };
        let text = format!(
            "it was {} by another mirror, and {loss}. Save them with `highwater consume {topic}` at the source, and run \
             `highwater mirror create {mirror} --exclude-topics {topic}`. {}",
            copy.verb(),
            recopy_advice(mirror, topic)
        );
        Some(MirrorFinding::for_topic(FindingVerdict::Differs, topic, text))
    }

    /// Returns a warning if the group has read beyond the promotion point in the target.
    pub fn attach_warning(&self, offset: &AttachedOffset) -> Option<String> {
        let AttachedOffset { group, topic, partition, from, .. } = offset;
        let copy = self.0.get(topic)?;
        let end = copy.end(usize::try_from(*partition).ok()?)?.0;
        let verb = copy.verb();
        ((*from)? > end).then(|| format!(
            "{group} has read {topic} partition {partition} beyond offset {end}, where it was {verb}, so its offset \
             here would skip records at the source\n  only if you have set an offset above {end} there, run `highwater group \
             reset-offsets {group} --topic {topic}:{partition} --to-offset {end} --execute` at the source"
        ))
    }

    /// Iterates over the names of the topics.
    pub fn names(&self) -> impl Iterator<Item = &String> {
        self.0.keys()
    }

    /// Returns the warning for the deletion of a migrated topic that no mirror can compare with the source.
    pub fn deletion_warning(&self, topic: &str) -> Option<String> {
        let copy = self.0.get(topic)?;
        let points =
            (0..copy.partitions).map(|index| format!("\n  partition {index} {}", copy.describe(index)));
        Some(format!(
            "{topic} was migrated by a deleted mirror and was not compared with the source, so this may be the only \
             copy of its records, including copied ones that the source has deleted since{}",
            String::from_iter(points)
        ))
    }
}

/// Reports a writable topic whose copied records, as `evidence` shows, are not those that the source has now.
pub(crate) fn foreign_copy_finding(mirror: &str, topic: &str, evidence: &str) -> MirrorFinding {
    let text = format!(
        "{evidence}, so this copy may come from a clone of the source, or the source was rolled back. To keep this \
         copy, run `highwater mirror create {mirror} --exclude-topics {topic}`. {}",
        recopy_advice(mirror, topic)
    );
    MirrorFinding::for_topic(FindingVerdict::Differs, topic, text)
}

/// Whether the mirror has found a conflict with the name `topic`, or cannot rule one out.
fn may_conflict(status: &MirrorStatus, topic: &str) -> bool {
    status.mirror.is_paused
        || status
            .findings()
            .iter()
            .any(|it| it.verdict.blocks_promotion() && it.restricted_to(|name| name == topic).is_some())
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct WritableTopic {
    origin: MigratedTopic,
    /// The current number of partitions in the target.
    partitions: usize,
}

impl WritableTopic {
    fn entry(image: &MetadataImage, id: TopicId) -> Option<(String, Self)> {
        let (topic, origin) = (image.topic_by_id(id)?, migration_of(image, id)?);
        Some((topic.name.to_string(), Self { origin, partitions: topic.partitions.len() }))
    }

    /// Returns the number of partitions when the topic became writable, or zero if that was not recorded.
    fn copied_partitions(&self) -> usize {
        self.origin.ends.len().max(self.origin.failover_ends.len())
    }

    /// Returns where the copy of a partition ended, if known. Nothing was copied to a partition that was added later.
    fn end(&self, index: usize) -> Option<Offset> {
        match self.copied_partitions() {
            0 => None,
            count if index >= count => Some(Offset::ZERO),
            _ => self.origin.ends.get(index).copied().or_else(|| *self.origin.failover_ends.get(index)?),
        }
    }

    fn ends(&self) -> Vec<Option<Offset>> {
        (0..self.partitions).map(|index| self.end(index)).collect()
    }

    /// Describes the topic as a mirror's status would.
    fn status(&self, name: String) -> TopicStatus {
        let partition = |index| PartitionStatus { index: PartitionIndex(index), leader: None, report: None };
        let partitions = (0..).take(self.partitions).map(partition).collect();
        // Only this phase can express an unknown end.
        let phase = MirrorPhase::FailedOver(self.ends());
        TopicStatus { name, phase, is_paused: false, source_growth: 0, partitions }
    }

    const fn verb(&self) -> &'static str {
        if self.origin.failover_ends.is_empty() { "promoted" } else { "failed over" }
    }

    fn describe(&self, index: usize) -> String {
        match self.end(index) {
            None => "became writable at an unknown offset".to_owned(),
            Some(_) if index >= self.copied_partitions() => {
                "was added later: all its records were written only here".to_owned()
            }
            Some(end) => format!(
                "was {} at offset {end}: any records from there on were written only here",
                self.verb()
            ),
        }
    }
}

/// Returns a writable topic's id at the source, and where the copy of each partition ended, if known.
pub(crate) fn copied_ends(image: &MetadataImage, id: TopicId) -> Option<(TopicId, Vec<Option<Offset>>)> {
    WritableTopic::entry(image, id).map(|(_, topic)| (topic.origin.source_id, topic.ends()))
}

/// Returns the origin of a topic that an existing or deleted mirror has made writable.
pub(crate) fn migration_of(image: &MetadataImage, id: TopicId) -> Option<MigratedTopic> {
    let mirrors = image.mirrors();
    let Some(copy) = mirrors.topic(id) else { return mirrors.history().topic(id).cloned() };
    let (ends, failover_ends) = match &copy.phase {
        MirrorPhase::Promoted(ends) => (ends.clone(), Vec::new()),
        MirrorPhase::FailedOver(ends) => (Vec::new(), ends.clone()),
        MirrorPhase::Copying | MirrorPhase::Promoting | MirrorPhase::FailingOver => return None,
    };
    let cluster_id = mirrors.get(&copy.mirror)?.cluster_id.clone();
    Some(MigratedTopic { cluster_id, source_id: copy.source_id, ends, failover_ends })
}

/// Reports the copied records that the source still has, but that are deleted from a `topic` which another mirror has
/// made writable. Only the operator knows whether that was retention or the end of a trial.
///
/// `starts` has the log start offsets in the target, with `None` where the leader has not replied.
pub fn trimmed_records_finding(
    image: &MetadataImage,
    mirror: &str,
    topic: &Topic,
    starts: &SortedMap<TopicPartition, Option<Offset>>,
    source: &SourceLogs,
) -> Option<MirrorFinding> {
    let name = &topic.name;
    let (source_id, ends) = copied_ends(image, topic.id)?;
    let exclusion = format!("`highwater mirror create {mirror} --exclude-topics {name}`");
    source.covered_ranges(topic, source_id, &ends).into_iter().find_map(|(partition, retained)| {
        let Some(start) = *starts.get(&TopicPartition { topic_id: topic.id, partition })? else {
            let text = format!("the leader of partition {partition} has not reported its offsets here. {exclusion} leaves it out.");
            return Some(MirrorFinding::for_topic(FindingVerdict::Unknown, name, text));
        };
        (start > retained.start).then(|| {
            let text = format!(
                "another mirror has moved it here, but this cluster has deleted records that the source still has, for \
                 example offsets {} to {} of partition {partition}. If that is intended, as with retention, remove it \
                 from --topics, or run {exclusion}. {}",
                retained.start,
                start.min(retained.end).plus(-1),
                recopy_advice(mirror, name)
            );
            MirrorFinding::for_topic(FindingVerdict::Differs, name, text)
        })
    })
}

/// Explains how to copy a writable topic again. Every finding about its missing records ends with this text.
pub fn recopy_advice(mirror: &str, topic: &str) -> String {
    format!(
        "If you have rolled the migration back, run `highwater topic delete {topic} --dry-run` here instead, which lists \
         the records that the source lacks. If you need none of the records that it lists, run `highwater topic delete {topic}` with the \
         flag that the dry run names: it discards this copy and all records written to it, and the topic is copied \
         again if `highwater mirror create {mirror} --topics` selects it. {ONLY_COPY_WARNING}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::promotion::SourceEnd;
    use highwater_core::ids::LeaderEpoch;

    #[test]
    fn a_source_must_end_exactly_at_the_promotion_point() {
        let id = TopicId([1; 16]);
        let origin = MigratedTopic {
            cluster_id: "source".to_owned(),
            source_id: id,
            ends: vec![Offset(40)],
            failover_ends: Vec::new(),
        };
        let points = PromotionPoints(SortedMap::from_iter([(
            "orders".to_owned(),
            WritableTopic { origin, partitions: 1 },
        )]));
        let verdict_at = |end| {
            let end = SourceEnd {
                leader_epoch: LeaderEpoch(0),
                high_watermark: Offset(end),
                last_stable_offset: Offset(end),
            };
            let source = SourceEnds { id, partitions: vec![end] };
            points.late_write_finding("old", "orders", &source).map(|finding| finding.verdict)
        };
        let differs = Some(FindingVerdict::Differs);
        assert_eq!([35, 40, 45].map(verdict_at), [differs, None, differs]);
    }
}
