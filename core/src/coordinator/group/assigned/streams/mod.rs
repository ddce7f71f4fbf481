//! Streams groups (KIP-1071), whose members run the tasks of one topology and maintain standby copies of the
//! tasks' state.

mod describe;
mod heartbeat;
mod tasks;
mod topology;

use bytes::Bytes;
use highwater_protocol::Message;
use highwater_protocol::messages::{StreamsStatus, StreamsSubtopology, StreamsTaskIds, StreamsTopology};

use super::records::{PartitionOrTask, TaskRole};
use super::{SourceId, partitions_by_source};
use crate::metadata::MetadataImage;
use crate::sorted::SortedMap;
use crate::time::Instant;
use topology::TopologyLayout;

pub use heartbeat::StreamsHeartbeatReply;

/// Kafka's name for the assignor of streams groups, which avoids moving tasks.
pub(super) const ASSIGNOR: &str = "sticky";

/// The state that only streams groups have. Only the topology is logged.
#[derive(Debug, Default)]
pub(super) struct StreamsApplication {
    /// The application's topology, with its subtopologies sorted by id.
    pub(super) topology: StreamsTopology,
    layout: TopologyLayout,
    /// The time until which a new group waits for more members before it computes the first assignment.
    pub(super) initial_delay_end: Instant,
    /// The client id of the member that requested a shutdown of the whole application, if any.
    shutdown_requester: Option<String>,
    /// A wrapping counter of changes to members and their tasks. The `endpoint_information_epoch` of heartbeat
    /// responses derives from it, so that members receive the task locations again after a change.
    change_count: i32,
}

/// The changelog offsets that a streams member has reported for its tasks, which show whether its copies of the
/// state have caught up.
#[derive(Debug, Default)]
pub(super) struct ChangelogProgress {
    /// The member's position in the changelogs of each task. `None` if the member has reported no offsets to
    /// this coordinator since it joined; some clients never report any.
    offsets: Option<SortedMap<PartitionOrTask, i64>>,
    end_offsets: SortedMap<PartitionOrTask, i64>,
    /// The time at which this coordinator received the member's first heartbeat, or the heartbeat with which it
    /// last rejoined. The deadline for the first report of changelog offsets counts from this time.
    first_heartbeat_at: Option<Instant>,
    /// Whether the member missed the deadline for its first report of changelog offsets. Tasks move to such a
    /// member without waiting for it to restore their state, until it does report.
    is_overdue: bool,
}

impl StreamsApplication {
    pub(super) fn from_record(topology: Option<&[u8]>) -> Self {
        let decoded = topology
            .and_then(|bytes| StreamsTopology::from_versioned_bytes(&Bytes::copy_from_slice(bytes)).ok());
        Self { topology: decoded.map(|(topology, _)| topology).unwrap_or_default(), ..Self::default() }
    }

    pub(super) const fn record_change(&mut self) {
        self.change_count = self.change_count.wrapping_add(1);
    }

    /// Resolves the topology against the topics in `image`. Returns the number of tasks of each subtopology, or
    /// an empty map while the group is not ready.
    pub(super) fn configure(&mut self, image: &MetadataImage) -> SortedMap<SourceId, i32> {
        self.layout = TopologyLayout::resolve(&self.topology, image);
        (0..)
            .zip(self.layout.task_counts.iter().copied())
            .filter(|_| self.layout.not_ready_status.is_none())
            .collect()
    }

    /// Returns the status that explains why no task can run, such as missing topics. Returns `None` if the
    /// group is ready, or if its topology has not been resolved against the cluster's topics yet.
    pub(super) const fn not_ready_status(&self) -> Option<&StreamsStatus> {
        self.layout.not_ready_status.as_ref()
    }

    pub(super) const fn is_missing_internal_topics(&self) -> bool {
        !self.layout.missing_topics.is_empty()
    }

    fn subtopology(&self, source: SourceId) -> Option<&StreamsSubtopology> {
        self.topology.subtopologies.get(usize::try_from(source).ok()?)
    }

    fn source_of(&self, id: &str) -> Option<SourceId> {
        self.topology
            .subtopologies
            .binary_search_by(|subtopology| subtopology.subtopology_id.as_str().cmp(id))
            .ok()
            .map(|index| index as SourceId)
    }

    /// Iterates over the source topics and repartition topics that a subtopology reads.
    pub(super) fn input_topics(&self, source: SourceId) -> impl Iterator<Item = &String> {
        self.subtopology(source).into_iter().flat_map(topology::input_topics)
    }

    pub(super) fn subtopology_reading(&self, topic: &str) -> Option<SourceId> {
        (0..self.topology.subtopologies.len() as SourceId)
            .find(|source| self.input_topics(*source).any(|name| name == topic))
    }

    fn task_ids<'a>(
        &self,
        units: impl IntoIterator<Item = &'a PartitionOrTask>,
        role: TaskRole,
    ) -> Vec<StreamsTaskIds> {
        let ids = |(source, partitions)| {
            Some(StreamsTaskIds {
                subtopology_id: self.subtopology(source)?.subtopology_id.clone(),
                partitions,
            })
        };
        partitions_by_source(units, role).into_iter().filter_map(ids).collect()
    }
}
