//! Partition counts from the metadata. The shared snapshot recomputes them only when the metadata changes, regardless
//! of the number of browsers.

use highwater_core::ids::BrokerId;
use highwater_core::metadata::MetadataImage;
use highwater_core::sorted::SortedMap;

#[derive(Debug, Default)]
pub(super) struct PartitionCounts {
    /// Excludes internal topics.
    pub(super) topics: usize,
    /// Includes the partitions of internal topics.
    pub(super) partitions: usize,
    /// The number of partitions in internal topics.
    pub(super) internal_partitions: usize,
    pub(super) under_replicated: usize,
    pub(super) offline: usize,
    pub(super) replicas: SortedMap<BrokerId, ReplicaCounts>,
}

/// The replica counts of one node.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ReplicaCounts {
    pub(super) leaders: usize,
    pub(super) replicas: usize,
    /// Replicas that are not in sync.
    pub(super) out_of_sync: usize,
}

impl PartitionCounts {
    pub(super) fn of(image: &MetadataImage, is_visible: impl Fn(&str) -> bool) -> Self {
        let mut counts = Self::default();
        for topic in image.topics().filter(|topic| is_visible(&topic.name)) {
            if topic.is_internal() {
                counts.internal_partitions += topic.partitions.len();
            } else {
                counts.topics += 1;
            }
            for state in topic.partitions.values() {
                counts.partitions += 1;
                counts.offline += usize::from(state.leader.is_none());
                counts.under_replicated += usize::from(state.is_under_replicated());
                for id in &state.replicas {
                    let node_counts = counts.replicas.entry(*id).or_default();
                    node_counts.replicas += 1;
                    node_counts.leaders += usize::from(state.leader == Some(*id));
                    node_counts.out_of_sync += usize::from(!state.isr.contains(id));
                }
            }
        }
        counts
    }
}
