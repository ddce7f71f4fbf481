//! Detects records that producers wrote to the source after a promotion or failover, beyond the offsets at
//! which the target became writable.

use crate::source::{EndOffsetsError, SourceClient};
use highwater_core::ids::{Offset, TopicId};
use highwater_core::metadata::{MetadataImage, MirrorPhase};
use highwater_core::sorted::SortedMap;
use highwater_mirror::confirmation::migrated_topics;
use highwater_mirror::error::SourceError;
use highwater_mirror::finding::{FindingVerdict, MirrorFinding};
use highwater_mirror::plan;
use highwater_mirror::promotion_points::{PromotionPoints, recopy_advice};
use highwater_mirror::selection::MirrorSelection;

/// The records that a mirror's source received after their topics became writable on the target. These records
/// are not copied.
#[derive(Clone, Debug, Default)]
pub(crate) struct LateWrites {
    /// For each topic that received records at the source after it became writable on the target, the number of
    /// offsets that the source has beyond the end of the copy.
    late_offsets: SortedMap<TopicId, i64>,
    /// A finding (a message for the operator) for each topic whose end offsets could not be read from the
    /// source, so that records written there after a promotion or failover may go unnoticed. Omits topics that
    /// are deleted at the source or that the mirror excludes.
    unreadable: Vec<MirrorFinding>,
    /// The findings for the topics that other mirrors have made writable.
    pub(crate) earlier_stages: Vec<MirrorFinding>,
    /// The findings of the last comparison of the migrated topics' batches with the source's.
    pub(crate) content: Vec<MirrorFinding>,
}

impl LateWrites {
    /// Counts the offsets that the source has gained since each of the mirror's topics became writable on the
    /// target. A topic whose end offsets cannot be read from the source retains its count from `previous`.
    pub(crate) async fn read(
        (source, selection): (&SourceClient, &MirrorSelection),
        image: &MetadataImage,
        name: &str,
        previous: &Self,
    ) -> Result<Self, SourceError> {
        let points = PromotionPoints::of_other_stages(image, name, selection);
        let earlier_stages = source.late_write_findings(name, &points).await?;
        let migrated = migrated_topics(image, name, selection);
        let is_migrated = |topic: &str| migrated.iter().any(|it| it == topic);
        let content = previous.content.iter().filter_map(|it| it.restricted_to(is_migrated)).collect();
        let mut writable = plan::mirrored_topics(image, name);
        writable.retain(|(_, copy)| copy.phase.is_writable());
        let names = Vec::from_iter(writable.iter().map(|(topic, _)| topic.name.to_string()));
        let source_ends = match image.mirrors().get(name) {
            Some(mirror) if !names.is_empty() => source.end_offsets_of(&mirror.cluster_id, &names).await?,
            _ => return Ok(Self { earlier_stages, content, ..Self::default() }),
        };
        let mut late_offsets = SortedMap::new();
        let mut unreadable = Vec::new();
        for (topic, copy) in writable {
            let ends = source_ends.get(&*topic.name);
            if let Some(Err(error)) = ends
                && *error != EndOffsetsError::Deleted
                && !selection.is_topic_excluded(&topic.name)
            {
                unreadable.push(unreadable_topic_finding(name, &topic.name, *error));
            }
            let Some(Ok(current)) = ends else {
                late_offsets.extend(previous.late_offsets.get(&topic.id).map(|offsets| (topic.id, *offsets)));
                continue;
            };
            let copy_end = |index: usize| match &copy.phase {
                // The source topic has a new id: a producer that was not migrated has recreated it.
                _ if current.id != copy.source_id && copy.source_id != TopicId::ZERO => Some(Offset::ZERO),
                MirrorPhase::Promoted(ends) => Some(ends.get(index).copied().unwrap_or(Offset::ZERO)),
                MirrorPhase::FailedOver(ends) => ends.get(index).copied().unwrap_or(Some(Offset::ZERO)),
                _ => unreachable!("only writable topics were retained"),
            };
            let growth =
                current.partitions.iter().enumerate().filter_map(|(index, current)| {
                    Some((current.high_watermark.0 - copy_end(index)?.0).max(0))
                });
            let offsets = growth.fold(0, i64::saturating_add);
            if offsets > 0 {
                if !previous.late_offsets.contains_key(&topic.id) {
                    let topic = &*topic.name;
                    tracing::warn!(
                        mirror = name,
                        topic,
                        offsets,
                        "the source has records that came too late to be copied"
                    );
                }
                late_offsets.insert(topic.id, offsets);
            }
        }
        Ok(Self { late_offsets, unreadable, earlier_stages, content })
    }

    pub(crate) fn late_offset_count(&self, id: TopicId) -> i64 {
        self.late_offsets.get(&id).copied().unwrap_or_default()
    }

    pub(crate) fn findings(&self, image: &MetadataImage, name: &str) -> Vec<MirrorFinding> {
        let finding = |(id, offsets): (&TopicId, &i64)| {
            let topic = &image.topic_by_id(*id)?.name;
            let noun = if *offsets == 1 { "offset" } else { "offsets" };
            let sentence = format!(
                "{topic} has {offsets} {noun} at the source that came too late to be copied. Check that no producer still \
                 writes there. `highwater mirror status {name} --partitions` shows where the copy ended. If the source mirrors \
                 this cluster now, `highwater mirror delete {name} --force` ends this. Otherwise save the late records \
                 with `highwater consume {topic}` at the source. Keep the topic here if your applications use it. {}",
                recopy_advice(name, topic)
            );
            Some(MirrorFinding::new(FindingVerdict::Differs, sentence).with_topics([topic]))
        };
        self.late_offsets
            .iter()
            .filter_map(finding)
            .chain(self.unreadable.iter().chain(&self.earlier_stages).chain(&self.content).cloned())
            .collect()
    }
}

impl SourceClient {
    /// Reports the topics in which the source has records beyond `points`. The findings suggest commands for `mirror`.
    pub async fn late_write_findings(
        &self,
        mirror: &str,
        points: &PromotionPoints,
    ) -> Result<Vec<MirrorFinding>, SourceError> {
        let topics = points.topics();
        if topics.is_empty() {
            return Ok(Vec::new());
        }
        let source_ends = self.end_offsets(&topics).await?;
        let findings = topics.iter().filter_map(|topic| match source_ends.get(topic)? {
            Ok(ends) => points.late_write_finding(mirror, topic, ends),
            Err(EndOffsetsError::Deleted) => None,
            Err(error) => Some(unreadable_topic_finding(mirror, topic, *error)),
        });
        Ok(findings.collect())
    }
}

fn unreadable_topic_finding(mirror: &str, topic: &str, error: EndOffsetsError) -> MirrorFinding {
    let text = format!(
        "it is unknown whether a producer still writes at the source, because {}. `highwater mirror create {mirror} \
         --exclude-topics TOPIC` leaves it out.",
        error.description()
    );
    MirrorFinding::for_topic(FindingVerdict::Unknown, topic, text)
}
