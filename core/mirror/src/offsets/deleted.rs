//! Prevents a mirror from replacing offsets that were deleted in a promoted topic with the source's stale ones.

use super::{GroupTopicOffsets, TargetOffsets};
use crate::decision::Decision;
use crate::finding::{FindingVerdict, MirrorFinding};
use crate::rollback::{key_for, offsets_left_at_source};
use crate::saved_offsets::{list_offsets, reset_advice};
use highwater_core::metadata::{CommitOrigin, SavedOffsetsState};

impl TargetOffsets<'_> {
    /// Returns a finding if the source's offsets must be withheld, because the group has lost its offsets in a promoted
    /// topic and has not committed at the source since.
    pub(super) fn deletion_finding(&self, pair: &GroupTopicOffsets<'_>) -> Option<MirrorFinding> {
        if !pair.is_writable() || pair.source.is_empty() || !pair.target.offsets.is_empty() {
            return None;
        }
        let key = key_for(self.image, pair.topic_id, &pair.group.id, CommitOrigin::Source)?;
        let left = offsets_left_at_source(self.image, &key)?;
        let is_same_group_and_copy = left.copy_id == pair.topic_id && left.is_share == pair.group.is_share;
        if !is_same_group_and_copy || pair.has_source_commit_since(&left.offsets) {
            return None;
        }
        if left.state == SavedOffsetsState::GroupDeleted {
            let reason = "was deleted here, so it gets no offsets until it commits at the source again";
            return Some(pair.withheld_offsets_note(reason));
        }
        // In a mirror's own topic, `group delete-offsets` is the documented way to follow the source again. For a consumer
        // group it removes the entry, so the offsets have expired. Those of a share group never do.
        if pair.mirror_topic.is_some() {
            let reason = "had offsets here, which have expired";
            return (!pair.group.is_share).then(|| pair.withheld_offsets_note(reason));
        }
        // The decision names no topic, because `promote` would ignore one of an earlier stage.
        let note = pair.withheld_offsets_note("had offsets here, which were deleted or have expired");
        Some(MirrorFinding::new(FindingVerdict::Note, note.to_string()).needing(Decision::Offsets))
    }
}

impl GroupTopicOffsets<'_> {
    pub(super) fn withheld_offsets_note(&self, reason: &str) -> MirrorFinding {
        let share_advice = if self.group.is_share { " Add --share for this group." } else { "" };
        let text = format!(
            "the group {} {reason}.{} To use them, {}{share_advice}",
            self.group.id,
            list_offsets("The source has", &self.source),
            reset_advice(&self.group.id, self.topic_name, &self.source)
        );
        MirrorFinding::for_topic(FindingVerdict::Note, self.topic_name, text)
    }
}
