//! Reports the records that a group had yet to read in the target, and that its copy no longer has.

use super::{GroupTopicOffsets, PartitionOffsets, TargetOffsets};
use crate::decision::Decision;
use crate::finding::{FindingVerdict, MirrorFinding};
use crate::rollback::key_for;
use highwater_core::ids::{Offset, PartitionIndex, TopicId, TopicPartition};
use highwater_core::metadata::CommitOrigin;

impl TargetOffsets<'_> {
    /// Returns the source's start offset of a partition, if the copy's leader has reported it.
    fn source_start(&self, topic_id: TopicId, partition: PartitionIndex) -> Option<Offset> {
        Some(self.reports.get(&TopicPartition { topic_id, partition })?.source?.start)
    }

    /// Whether the source is known to have the records from `offsets` on.
    pub(crate) fn has_records_from(&self, topic_id: TopicId, offsets: &PartitionOffsets) -> bool {
        offsets
            .iter()
            .all(|(index, it)| self.source_start(topic_id, *index).is_some_and(|start| start <= it.0))
    }

    /// Requires a decision if the offset of a group that has run in the target is below the start offset of a copy.
    pub(super) fn trimmed_finding(&self, pair: &GroupTopicOffsets<'_>) -> Option<MirrorFinding> {
        if pair.is_writable() {
            return None;
        }
        self.trimmed_since_rollback_finding(pair).or_else(|| self.trimmed_since_move_finding(pair))
    }

    /// Returns the start offset of a partition of a copy, if its leader has reported it.
    fn copy_start(&self, topic_id: TopicId, partition: PartitionIndex) -> Option<Offset> {
        Some(self.reports.get(&TopicPartition { topic_id, partition })?.start)
    }

    /// Reports records that a moved group has read in neither cluster, and that [`crate::unread_records`] could not keep.
    fn trimmed_since_move_finding(&self, pair: &GroupTopicOffsets<'_>) -> Option<MirrorFinding> {
        if !pair.target.is_active_locally {
            return None;
        }
        pair.target.offsets.iter().find_map(|(&partition, (offset, _))| {
            let position = pair.committed.get(&partition).map_or(*offset, |at_source| at_source.0.max(*offset));
            let start = self.copy_start(pair.topic_id, partition).filter(|start| position < *start)?;
            let text = format!(
                "the group {} has not read offsets {position} to {} of partition {partition}, and this copy no longer has \
                 them. Its consumers start by their auto.offset.reset, and `highwater group reset-offsets` sets its \
                 position.",
                pair.group.id,
                start.plus(-1)
            );
            Some(MirrorFinding::for_topic(FindingVerdict::Note, pair.topic_name, text).needing(Decision::Gaps))
        })
    }

    /// Reports a group whose offset comes from a deleted copy, and is below the start offset of the new one.
    fn trimmed_since_rollback_finding(&self, pair: &GroupTopicOffsets<'_>) -> Option<MirrorFinding> {
        let key = key_for(self.image, pair.topic_id, &pair.group.id, CommitOrigin::Target)?;
        let saved = self.image.mirrors().history().offsets(&key)?;
        // A group that follows the source is about to get the source's current offsets.
        let current = if pair.target.is_active_locally { &pair.target.offsets } else { &pair.committed };
        let (partition, offset, start) = current.iter().find_map(|(&partition, (offset, _))| {
            let start = self.copy_start(pair.topic_id, partition)?;
            let is_from_deleted_copy = saved.offsets.get(&partition).is_some_and(|it| it.0 == *offset);
            (is_from_deleted_copy && *offset < start).then_some((partition, offset, start))
        })?;
        let text = format!(
            "the group {} had read to offset {offset} in partition {partition} of the deleted copy, but this copy starts at \
             {start}. The records in between are gone, and its consumers start by their auto.offset.reset. `highwater \
             group reset-offsets` sets its position.",
            pair.group.id
        );
        Some(MirrorFinding::for_topic(FindingVerdict::Note, pair.topic_name, text).needing(Decision::Offsets))
    }
}
