//! Reports the records that a group had yet to read in a deleted copy, and that the next copy cannot get.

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

    /// Requires a decision if a group that ran in a deleted copy now stands before the first record of the new one.
    pub(super) fn trimmed_finding(&self, pair: &GroupTopicOffsets<'_>) -> Option<MirrorFinding> {
        if pair.is_writable() {
            return None;
        }
        let key = key_for(self.image, pair.topic_id, &pair.group.id, CommitOrigin::Target)?;
        let saved = self.image.mirrors().history().offsets(&key)?;
        // A group that follows the source is about to get the source's current offsets.
        let current = if pair.target.is_active_locally { &pair.target.offsets } else { &pair.committed };
        let (partition, offset, start) = current.iter().find_map(|(&partition, (offset, _))| {
            let start = self.reports.get(&TopicPartition { topic_id: pair.topic_id, partition })?.start;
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
