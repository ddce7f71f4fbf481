//! Streams groups (KIP-1071): members run the tasks of one topology, and keep copies of their state.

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

/// Kafka's name of an assignor that leaves tasks where they are.
pub(super) const ASSIGNOR: &str = "sticky";

/// What only a streams group has. Of all this, the topology is logged.
#[derive(Debug, Default)]
pub(super) struct Application {
    /// Its subtopologies are in the order of their ids.
    pub(super) topology: StreamsTopology,
    layout: Layout,
    /// A new group waits for more members until then.
    pub(super) gathers_until: Instant,
    /// The member that has asked all others to stop.
    stopped_by: Option<String>,
    /// Counts changes of who runs what.
    changes: i32,
}

/// How far a member has read the changelogs of tasks, and where they end.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// `None` for a client that does not report them.
    offsets: Option<SortedMap<PartitionOrTask, i64>>,
    ends: SortedMap<PartitionOrTask, i64>,
    /// When this coordinator first heard of the member.
    first_heartbeat_at: Option<Instant>,
    /// It has not reported in time, so no task waits for its warm-up.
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

    /// Lays the topology over these topics. Returns the number of tasks of each subtopology; none while there is an obstacle.
    pub(super) fn configure(&mut self, image: &MetadataImage) -> SortedMap<Source, i32> {
        self.layout = Layout::of(&self.topology, image);
        (0..).zip(self.layout.tasks.iter().copied()).filter(|_| self.layout.obstacle.is_none()).collect()
    }

    /// Why no task can run.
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

    /// The topics that a subtopology reads.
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
