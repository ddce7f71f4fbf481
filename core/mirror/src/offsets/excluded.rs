//! Keeps the `--exclude-groups` of a deleted mirror in force for the topics that it promoted.

use super::{GroupTopicOffsets, SourceGroup, TargetOffsets};
use crate::finding::MirrorFinding;
use crate::plan::compile_exclusion;

impl<'a> TargetOffsets<'a> {
    /// Returns the group's offsets in each topic whose stage has not excluded the group.
    pub(super) fn topic_offsets(&self, group: &'a SourceGroup) -> Vec<GroupTopicOffsets<'a>> {
        let mut pairs = self.all_topic_offsets(group);
        pairs.retain(|pair| !self.is_excluded_by_stage(pair));
        pairs
    }

    pub(super) fn is_excluded_by_stage(&self, pair: &GroupTopicOffsets<'_>) -> bool {
        let history = self.image.mirrors().history();
        history
            .topic(pair.topic_id)
            .and_then(|topic| history.group_exclusion(&topic.cluster_id, pair.topic_id))
            .and_then(compile_exclusion)
            .is_some_and(|pattern| pattern.matches(&pair.group.id))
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
