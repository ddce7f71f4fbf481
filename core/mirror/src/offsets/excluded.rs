//! Keeps the `--exclude-groups` of a deleted mirror in force for the topics that it promoted.

use super::GroupTopicOffsets;
use crate::finding::MirrorFinding;
use crate::plan::compile_exclusion;
use highwater_core::metadata::{MetadataImage, SourceHistory};
use highwater_core::pattern::Pattern;
use highwater_core::sorted::SortedMap;

/// Matches groups against the exclusions of earlier stages. Compiles each pattern once, because that is too slow to
/// repeat for each group and topic.
pub(super) struct StageExclusions<'a> {
    history: &'a SourceHistory,
    compiled: SortedMap<&'a str, Option<Pattern>>,
}

impl<'a> StageExclusions<'a> {
    pub(super) fn new(image: &'a MetadataImage) -> Self {
        Self { history: image.mirrors().history(), compiled: SortedMap::new() }
    }

    /// Whether the stage that promoted the pair's topic has excluded its group.
    pub(super) fn is_excluded(&mut self, pair: &GroupTopicOffsets<'_>) -> bool {
        let Some(topic) = self.history.topic(pair.topic_id) else { return false };
        let Some(text) = self.history.group_exclusion(&topic.cluster_id, pair.topic_id) else { return false };
        let pattern = self.compiled.entry(text).or_insert_with(|| compile_exclusion(text));
        pattern.as_ref().is_some_and(|pattern| pattern.matches(&pair.group.id))
    }
}

impl GroupTopicOffsets<'_> {
    /// Returns a note, unless the group has its own position in the target or misses no offset.
    pub(super) fn exclusion_note(&self) -> Option<MirrorFinding> {
        let is_missing_offsets =
            !self.target.is_active_locally && !self.source.is_empty() && self.source != self.target.offsets;
        is_missing_offsets.then(|| {
            self.withheld_offsets_note(
                "was in --exclude-groups when this topic moved, so its offsets are not copied",
            )
        })
    }
}
