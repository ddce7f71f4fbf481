//! Prevents a later stage from recreating a group that a client has deleted in the target.

use super::{GroupTopicOffsets, TargetOffsets};
use crate::finding::{FindingVerdict, MirrorFinding};
use crate::rollback::{key_for, offsets_left_at_source};
use crate::saved_offsets::{list_offsets, reset_advice};
use highwater_core::metadata::{CommitOrigin, SavedOffsetsState};

impl TargetOffsets<'_> {
    /// Whether the group was deleted after the topic's stage had ended, and has committed in neither cluster since.
    pub(super) fn is_deleted_in_target(&self, pair: &GroupTopicOffsets<'_>) -> bool {
        if pair.mirror_topic.is_some() || pair.source.is_empty() || !pair.target.offsets.is_empty() {
            return false;
        }
        let key = key_for(self.image, pair.topic_id, &pair.group.id, CommitOrigin::Source);
        key.and_then(|key| offsets_left_at_source(self.image, &key)).is_some_and(|left| {
            left.state == SavedOffsetsState::GroupDeleted
                && left.copy_id == pair.topic_id
                && left.is_share == pair.group.is_share
                && !pair.has_source_commit_since(&left.offsets)
        })
    }
}

impl GroupTopicOffsets<'_> {
    pub(super) fn deletion_note(&self) -> MirrorFinding {
        self.withheld_offsets_note(
            "was deleted here, so it gets no offsets until it commits at the source again",
        )
    }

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
