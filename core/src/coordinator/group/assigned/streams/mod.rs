//! Streams groups (KIP-1071), whose members run the tasks of one topology and maintain standby copies of the
//! tasks' state.

mod describe;
mod heartbeat;
mod tasks;
mod topology;

use bytes::Bytes;
use highwater_protocol::Message;
use highwater_protocol::messages::{StreamsStatus, StreamsSubtopology, StreamsTaskIds, StreamsTopology};

use super::records::{PartitionOrTask, Role};
use super::{Source, by_source};
use crate::metadata::MetadataImage;
use crate::sorted::SortedMap;
use crate::time::Instant;
use topology::Layout;

pub use heartbeat::StreamsAnswer;

/// Kafka's name for the assignor of streams groups, which avoids moving tasks.
pub(super) const ASSIGNOR: &str = "sticky";

/// The state that only streams groups have. Only the topology is logged.
#[derive(Debug, Default)]
pub(super) struct Application {
    /// The application's topology, with its subtopologies sorted by id.
    pub(super) topology: StreamsTopology,
    layout: Layout,
    /// The time until which a new group waits for more members before it computes the first assignment.
    pub(super) gathers_until: Instant,
    /// The client id of the member that requested a shutdown of the whole application, if any.
    stopped_by: Option<String>,
    /// A wrapping counter of changes to members and their tasks, from which the endpoint information epoch is
    /// derived.
    changes: i32,
}

/// The changelog offsets that a streams member has reported for its tasks, which show whether its copies of the
/// state have caught up.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// The member's position in the changelogs of each task. `None` if the member has not reported any offsets;
    /// some clients never do.
    offsets: Option<SortedMap<PartitionOrTask, i64>>,
    ends: SortedMap<PartitionOrTask, i64>,
    /// The time at which this coordinator received the member's first heartbeat.
    first_heartbeat_at: Option<Instant>,
    /// Whether the member failed to report its offsets in time. No task waits for the warm-up of such a member.
    is_overdue: bool,
}

impl Application {
    pub(super) fn from_record(topology: Option<&[u8]>) -> Self {
        let read = topology
            .and_then(|bytes| StreamsTopology::from_versioned_bytes(&Bytes::copy_from_slice(bytes)).ok());
        Self { topology: read.map(|(topology, _)| topology).unwrap_or_default(), ..Self::default() }
    }

    pub(super) const fn touch(&mut self) {
        self.changes = self.changes.wrapping_add(1);
    }

    /// Resolves the topology against the topics in `image`. Returns the number of tasks of each subtopology, or
    /// an empty map while the group is not ready.
    pub(super) fn configure(&mut self, image: &MetadataImage) -> SortedMap<Source, i32> {
        self.layout = Layout::of(&self.topology, image);
        (0..).zip(self.layout.tasks.iter().copied()).filter(|_| self.layout.obstacle.is_none()).collect()
    }

    /// Returns the status that explains why no task can run, such as missing topics, or `None` if the group is
    /// ready.
    pub(super) const fn obstacle(&self) -> Option<&StreamsStatus> {
        self.layout.obstacle.as_ref()
    }

    pub(super) const fn awaits_topics(&self) -> bool {
        !self.layout.missing.is_empty()
    }

    fn subtopology(&self, source: Source) -> Option<&StreamsSubtopology> {
        self.topology.subtopologies.get(usize::try_from(source).ok()?)
    }

    fn source_of(&self, id: &str) -> Option<Source> {
        self.topology
            .subtopologies
            .binary_search_by(|it| it.subtopology_id.as_str().cmp(id))
            .ok()
            .map(|place| place as Source)
    }

    /// Iterates over the source topics and repartition topics that a subtopology reads.
    pub(super) fn inputs(&self, source: Source) -> impl Iterator<Item = &String> {
        self.subtopology(source).into_iter().flat_map(topology::inputs)
    }

    pub(super) fn reader_of(&self, topic: &str) -> Option<Source> {
        (0..self.topology.subtopologies.len() as Source)
            .find(|source| self.inputs(*source).any(|name| name == topic))
    }

    fn task_ids<'a>(
        &self,
        units: impl IntoIterator<Item = &'a PartitionOrTask>,
        role: Role,
    ) -> Vec<StreamsTaskIds> {
        let ids = |(source, partitions)| {
            Some(StreamsTaskIds {
                subtopology_id: self.subtopology(source)?.subtopology_id.clone(),
                partitions,
            })
        };
        by_source(units, role).into_iter().filter_map(ids).collect()
    }
}
