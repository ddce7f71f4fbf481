//! Detects records that producers wrote to the source after a promotion or failover, beyond the offsets at
//! which the target became writable.

use crate::source::{NoEnds, Source};
use highwater_core::ids::{Offset, TopicId};
use highwater_core::metadata::{MetadataImage, MirrorPhase};
use highwater_core::sorted::SortedMap;
use highwater_mirror::error::SourceError;
use highwater_mirror::finding::{Finding, Verdict};
use highwater_mirror::plan;
use highwater_mirror::selection::Selection;

/// The records that a mirror's source received after their topics became writable on the target. These records
/// are not copied.
#[derive(Clone, Debug, Default)]
pub(crate) struct Writers {
    /// For each topic with late writes, the number of offsets that the source has beyond the end of the copy.
    grown: SortedMap<TopicId, i64>,
    /// A finding for each topic that may have late writes, but whose end offsets could not be read from the
    /// source.
    unread: Vec<Finding>,
}

impl Writers {
    /// Reads the source's end offsets of the mirror's writable topics, and counts the late writes. A topic
    /// whose end offsets cannot be read retains its count from `previous`.
    pub(crate) async fn read(
        (source, selection): (&Source, &Selection),
        image: &MetadataImage,
        name: &str,
        before: &Self,
    ) -> Result<Self, SourceError> {
        let mut opened = plan::members(image, name);
        opened.retain(|(_, copy)| copy.phase.is_own());
        if opened.is_empty() {
            return Ok(Self::default());
        }
        let found =
            source.ends(&Vec::from_iter(opened.iter().map(|(topic, _)| topic.name.to_string()))).await?;
        let mut grown = SortedMap::new();
        let mut unread = Vec::new();
        for (topic, copy) in opened {
            let ends = found.get(&*topic.name);
            if let Some(Err(why)) = ends
                && *why != NoEnds::Deleted
                && !selection.excludes_topic(&topic.name)
            {
                unread.push(unwatched(name, &topic.name, *why));
            }
            let Some(Ok(now)) = ends else {
                grown.extend(before.grown.get(&topic.id).map(|offsets| (topic.id, *offsets)));
                continue;
            };
            let then = |place: usize| match &copy.phase {
                // The source topic has a new id: a producer that was not migrated has recreated it.
                _ if now.id != copy.source_id && copy.source_id != TopicId::ZERO => Some(Offset::ZERO),
                MirrorPhase::Promoted(ends) => Some(ends.get(place).copied().unwrap_or(Offset::ZERO)),
                MirrorPhase::FailedOver(ends) => ends.get(place).copied().unwrap_or(Some(Offset::ZERO)),
                _ => unreachable!("only writable topics were retained"),
            };
            let gains = now
                .partitions
                .iter()
                .enumerate()
                .filter_map(|(place, now)| Some((now.end.0 - then(place)?.0).max(0)));
            let offsets = gains.fold(0, i64::saturating_add);
            if offsets > 0 {
                if !before.grown.contains_key(&topic.id) {
                    let topic = &*topic.name;
                    tracing::warn!(
                        mirror = name,
                        topic,
                        offsets,
                        "the source has records that came too late to be copied"
                    );
                }
                grown.insert(topic.id, offsets);
            }
        }
        Ok(Self { grown, unread })
    }

    pub(crate) fn grown(&self, id: TopicId) -> i64 {
        self.grown.get(&id).copied().unwrap_or_default()
    }

    pub(crate) fn findings(&self, image: &MetadataImage, name: &str) -> Vec<Finding> {
        let finding = |(id, offsets): (&TopicId, &i64)| {
            let topic = &image.topic_by_id(*id)?.name;
            let noun = if *offsets == 1 { "offset" } else { "offsets" };
            let sentence = format!(
                "{topic} has {offsets} {noun} at the source that came too late to be copied. Check that no producer still \
                 writes there. `highwater mirror status {name} --partitions` shows where the copy ended. If the source mirrors \
                 this cluster now, `highwater mirror delete {name}` ends this."
            );
            Some(Finding::new(Verdict::Differs, sentence).about([topic]))
        };
        self.grown.iter().filter_map(finding).chain(self.unread.iter().cloned()).collect()
    }
}

fn unwatched(mirror: &str, topic: &str, why: NoEnds) -> Finding {
    let text = format!(
        "it is unknown whether a producer still writes at the source, because {}. `highwater mirror create {mirror} \
         --exclude-topics TOPIC` leaves it out.",
        why.cause()
    );
    Finding::of_topic(Verdict::Unknown, topic, text)
}
