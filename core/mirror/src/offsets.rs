//! Which offsets of the source's groups are copied.

use crate::message::GroupOffsets;
use crate::status::{CopyState, Reports};
use highwater_core::guard;
use highwater_core::ids::{Offset, PartitionIndex, TopicPartition};
use highwater_core::metadata::{MetadataImage, MirrorPhase};

/// The committed offsets of a group at the source.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceGroup {
    /// The group's id.
    pub id: String,
    /// Whether it is a share group. Then these are its start offsets.
    pub is_share: bool,
    /// Its offsets.
    pub offsets: Vec<SourceOffset>,
    /// Topics for which an open transaction has offsets of this group. Only known if stable offsets were asked for.
    pub unstable_topics: Vec<String>,
}

/// One committed offset at the source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceOffset {
    /// The topic's name.
    pub topic: String,
    /// The partition.
    pub partition: PartitionIndex,
    /// The offset.
    pub offset: Offset,
    /// What the client wrote beside it.
    pub metadata: String,
}

/// The offsets that a group gets here: those of the mirror's topics, held back to what the copy has.
pub fn to_copy(image: &MetadataImage, mirror: &str, reports: &Reports, group: &SourceGroup) -> GroupOffsets {
    let mut offsets = Vec::new();
    for SourceOffset { topic, partition, offset, metadata } in &group.offsets {
        let Some(topic) = image.topic(topic) else { continue };
        let partition = TopicPartition { topic_id: topic.id, partition: *partition };
        let Some(end) = shared_end(image, mirror, reports, partition) else { continue };
        let offset = if guard!(CopiedOffsetsHeldBack, *offset <= end) { *offset } else { end };
        offsets.push((partition, offset, metadata.clone()));
    }
    offsets.sort();
    GroupOffsets { group: group.id.clone(), is_share: group.is_share, offsets }
}

/// Up to where an offset means the same record in both clusters, if that is known.
fn shared_end(
    image: &MetadataImage,
    mirror: &str,
    reports: &Reports,
    partition: TopicPartition,
) -> Option<Offset> {
    let topic = image.mirrors().topic(partition.topic_id).filter(|topic| topic.mirror == mirror)?;
    match &topic.phase {
        // Readers may finish at the source after the writers have moved.
        MirrorPhase::Promoted(ends) => ends.get(usize::try_from(partition.partition.0).ok()?).copied(),
        MirrorPhase::Copying | MirrorPhase::Promoting => {
            reports.get(&partition).filter(|report| report.state == CopyState::Copying)?.committed
        }
        MirrorPhase::FailingOver | MirrorPhase::FailedOver(_) => None,
    }
}
