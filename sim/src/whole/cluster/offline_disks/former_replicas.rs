//! Tracks the replicas that a reassignment has taken from their node.
//!
//! A node forgets a deleted log's recovery point only with its next write of `recovery-points`. If it crashes
//! before that and gets the replica back, it takes the new, empty log for a damaged one and sets it aside. That
//! loses nothing, so the oracles treat such a replica as one that may have been damaged.

use crate::whole::history::PartitionKey;
use highwater_core::ids::Offset;
use highwater_core::metadata::MetadataImage;
use highwater_core::sorted::SortedSet;
use highwater_protocol::Uuid;

/// The replicas, as node id and partition, that the metadata have listed earlier in a run.
#[derive(Debug, Default)]
pub(in crate::whole::cluster) struct FormerReplicas {
    observed_offset: Offset,
    current: SortedSet<(i32, PartitionKey)>,
    removed: SortedSet<(i32, PartitionKey)>,
}

impl FormerReplicas {
    /// Records the replicas that the previously observed image lists and `image` does not.
    pub(in crate::whole::cluster) fn observe(&mut self, image: &MetadataImage) {
        if std::mem::replace(&mut self.observed_offset, image.offset()) == image.offset() {
            return;
        }
        let previous = std::mem::take(&mut self.current);
        for topic in image.topics() {
            for (partition, state) in topic.partitions.iter() {
                self.current
                    .extend(state.replicas.iter().map(|node| (node.0, (Uuid(topic.id.0), partition.0))));
            }
        }
        self.removed.extend(previous.difference(&self.current));
    }

    pub(in crate::whole::cluster) fn iter(&self) -> impl Iterator<Item = (i32, PartitionKey)> {
        self.removed.iter().copied()
    }
}
