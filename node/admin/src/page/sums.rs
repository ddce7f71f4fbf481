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
    pub(super) replicas: SortedMap<BrokerId, Replicas>,
}

/// The replica counts of one node.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Replicas {
    pub(super) leads: usize,
    pub(super) replicas: usize,
    /// Replicas that are not in sync.
    pub(super) behind: usize,
}

impl PartitionCounts {
    pub(super) fn of(image: &MetadataImage, shows: impl Fn(&str) -> bool) -> Self {
        let mut sums = Self::default();
        for topic in image.topics().filter(|topic| shows(&topic.name)) {
            if topic.is_internal() {
                sums.internal_partitions += topic.partitions.len();
            } else {
                sums.topics += 1;
            }
            for state in topic.partitions.values() {
                sums.partitions += 1;
                sums.offline += usize::from(state.leader.is_none());
                sums.under_replicated += usize::from(state.is_under_replicated());
                for id in &state.replicas {
                    let of_node = sums.replicas.entry(*id).or_default();
                    of_node.replicas += 1;
                    of_node.leads += usize::from(state.leader == Some(*id));
                    of_node.behind += usize::from(!state.isr.contains(id));
                }
            }
        }
        sums
    }
}
