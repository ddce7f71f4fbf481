//! The offsets at which topics were promoted. From there on, source and target can hold different records.

use crate::message::AttachedOffset;
use highwater_core::ids::Offset;
use highwater_core::metadata::{MetadataImage, MirrorPhase};
use highwater_core::sorted::SortedMap;
use serde::{Deserialize, Serialize};

/// Each partition's end offset at the promotion, by topic name. A topic has no offsets if a deleted mirror made it
/// writable without recording them, as in a failover.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PromotionPoints(SortedMap<String, Vec<Offset>>);

impl PromotionPoints {
    /// Looks `topics` up in the mirrors and in the history of deleted mirrors.
    pub fn new(image: &MetadataImage, topics: &[String]) -> Self {
        let points = topics.iter().filter_map(|name| {
            let id = image.topic(name)?.id;
            let ends = match image.mirrors().topic(id).map(|topic| &topic.phase) {
                Some(MirrorPhase::Promoted(ends)) => ends.clone(),
                Some(_) => return None,
                None => image.mirrors().history().topic(id)?.ends.clone(),
            };
            Some((name.clone(), ends))
        });
        Self(points.collect())
    }

    /// Returns a warning if the group has read beyond the promotion point in the target.
    pub fn attach_warning(&self, offset: &AttachedOffset) -> Option<String> {
        let AttachedOffset { group, topic, partition, from, .. } = offset;
        let end = self.0.get(topic)?.get(usize::try_from(*partition).ok()?)?.0;
        ((*from)? > end).then(|| format!(
            "{group} has read {topic} partition {partition} beyond offset {end}, where it was promoted, so its offset \
             here would skip records at the source\n  if you have set that offset there, run `highwater group \
             reset-offsets {group} --topic {topic}:{partition} --to-offset {end} --execute` at the source"
        ))
    }

    /// Returns the warning for the deletion of a migrated topic that no mirror can compare with the source.
    pub fn deletion_warning(&self, topic: &str) -> Option<String> {
        let points = self.0.get(topic)?.iter().enumerate().map(|(index, end)| {
            format!("\n  partition {index} was promoted at offset {end}: any records from there on were written only here")
        });
        Some(format!(
            "{topic} was migrated by a deleted mirror and was not compared with the source, so this may be the only \
             copy of its records{}",
            String::from_iter(points)
        ))
    }
}
