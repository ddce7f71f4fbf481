//! Plans the changes that the simulated operator makes to the cluster's shape while the workload runs: replica
//! assignments, leaders, partition counts and quorum voters. The [operator](super::operator) sends the requests
//! one at a time.

use super::member::OFFSETS_TOPIC;
use super::operator::{elect_preferred, elect_unclean, reassign};
use crate::direct::message::AdminRequest;
use crate::direct::node::initial_directory_id;
use crate::direct::node::step_context::{broker_of, node_of};
use crate::direct::run::{EXPENDABLE_TOPIC, MAIN_TOPIC};
use crate::shared::rng::Rng;
use crate::shared::scenario::ReconfigurationKind;
use highwater_core::ids::{BrokerId, PartitionIndex};
use highwater_core::metadata::MetadataImage;
use highwater_core::sorted::SortedSet;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages as wire;

/// The probability, in permille, that an idle timer tick of the operator tries to change replicas, leaders or
/// voters. The chosen kind of change may have nothing to do.
const REQUEST_PERMILLE: u32 = 250;

/// The probability, in permille, that a replica move is a request to cancel a running reassignment instead
/// (KIP-455).
const CANCELLED_PERMILLE: u32 = 150;

/// The partition count beyond which the operator adds no partitions to the workload's main topic.
const PARTITIONS_MAX: i32 = 12;

/// Chooses the simulated operator's random changes to replicas, leaders, partition counts and quorum voters. It
/// remembers a removed voter until that voter is added back.
#[derive(Debug)]
pub(crate) struct ReconfigurationPlanner {
    kinds: Vec<ReconfigurationKind>,
    /// The probability, in permille, that a timer tick adds a partition to the main topic.
    partitions_permille: u32,
    nodes: usize,
    /// The fewest replicas that a move leaves.
    replicas_min: usize,
    /// The node whose removal from the quorum's voters was requested, and may have taken effect. It must be
    /// added back before another voter is removed.
    removed_voter: Option<BrokerId>,
    /// The nodes that were successfully added back as quorum voters. A voter is identified by its node and
    /// disk, so the planner does not replace these voters again after a disk loss.
    replaced: SortedSet<BrokerId>,
}

impl ReconfigurationPlanner {
    /// Creates a planner that makes the given kinds of changes to a cluster of `nodes` nodes.
    /// `partitions_permille` is the probability, in permille, that a timer tick adds a partition to the main
    /// topic.
    pub(crate) const fn new(
        kinds: Vec<ReconfigurationKind>,
        partitions_permille: u32,
        nodes: usize,
        replicas_min: usize,
    ) -> Self {
        Self {
            kinds,
            partitions_permille,
            nodes,
            replicas_min,
            removed_voter: None,
            replaced: SortedSet::new(),
        }
    }

    /// Whether the planner is configured to make no changes at all.
    pub(crate) const fn is_disabled(&self) -> bool {
        self.kinds.is_empty() && self.partitions_permille == 0
    }

    /// Whether no removed voter is waiting to be added back.
    pub(crate) const fn has_no_removed_voter(&self) -> bool {
        self.removed_voter.is_none()
    }

    /// Randomly chooses the operator's next change of replicas, leaders, partition counts or voters, or returns
    /// `None` to do nothing in this timer tick.
    pub(crate) fn plan(&mut self, rng: &mut Rng, image: &MetadataImage) -> Option<AdminRequest> {
        if self.partitions_permille > 0 && rng.happens(self.partitions_permille) {
            return add_partition(image);
        }
        if self.kinds.is_empty() || !rng.happens(REQUEST_PERMILLE) {
            return None;
        }
        match *rng.pick(&self.kinds) {
            ReconfigurationKind::Replicas => self.move_replicas(rng, image),
            ReconfigurationKind::Leaders => {
                let (topic, index) = pick_partition(rng, image)?;
                Some(elect_preferred(topic, index))
            }
            ReconfigurationKind::Voters => Some(self.change_voters(rng)),
            ReconfigurationKind::Unclean => {
                let index = PartitionIndex(0);
                let state = image.topic(EXPENDABLE_TOPIC)?.partitions.get(&index)?;
                state.leader.is_none().then(|| elect_unclean(EXPENDABLE_TOPIC, index))
            }
            ReconfigurationKind::LostVoters => self.replace_lost_voter(image),
        }
    }

    /// Returns the request that adds the removed quorum voter back, or `None` if no voter is waiting for that.
    pub(crate) fn restore_voter_request(&self) -> Option<AdminRequest> {
        self.removed_voter.map(AdminRequest::AddVoter)
    }

    /// Records the result of a planned request. An `AddVoter` that succeeds or returns `DuplicateVoter`
    /// completes the voter change. Other results have no effect.
    pub(crate) fn on_response(&mut self, request: &AdminRequest, code: ErrorCode) {
        if matches!(request, AdminRequest::AddVoter(_))
            && matches!(code, ErrorCode::None | ErrorCode::DuplicateVoter)
        {
            let added = self.removed_voter.take();
            self.replaced.extend(added.filter(|_| code == ErrorCode::None));
        }
    }

    /// Returns a request that reassigns a random partition to two or three random nodes, or cancels its
    /// reassignment.
    fn move_replicas(&self, rng: &mut Rng, image: &MetadataImage) -> Option<AdminRequest> {
        let (topic, index) = pick_partition(rng, image)?;
        if rng.happens(CANCELLED_PERMILLE) {
            return Some(reassign(topic, index, None));
        }
        let mut nodes: Vec<BrokerId> = (0..self.nodes).map(broker_of).collect();
        let count = if rng.happens(700) { 3 } else { self.replicas_min };
        let mut drawn = Vec::new();
        while drawn.len() < count && !nodes.is_empty() {
            drawn.push(nodes.swap_remove(rng.below(nodes.len() as u64) as usize));
        }
        Some(reassign(topic, index, Some(&drawn)))
    }

    /// Returns the next request that makes a node a quorum voter again after its disk was replaced. A voter is
    /// identified by its node and disk, so the planner first removes the old voter and then adds the node back
    /// (KIP-853). Returns `None` if no addition is pending and no registered broker needs this.
    fn replace_lost_voter(&mut self, image: &MetadataImage) -> Option<AdminRequest> {
        if let Some(removed_voter) = self.removed_voter {
            return Some(AdminRequest::AddVoter(removed_voter));
        }
        let has_lost_disk = |id: BrokerId, directory| directory != initial_directory_id(node_of(id)).0;
        let mut lost = image.brokers().filter(|(id, broker)| has_lost_disk(*id, broker.directory_id));
        let (id, _) = lost.find(|(id, _)| !self.replaced.contains(id))?;
        self.removed_voter = Some(id);
        Some(AdminRequest::RemoveVoter(id))
    }

    /// Returns a request that removes a random voter, or adds the removed voter back (KIP-853). A removal may
    /// take effect even if its response never arrives.
    fn change_voters(&mut self, rng: &mut Rng) -> AdminRequest {
        if let Some(removed_voter) = self.removed_voter {
            return AdminRequest::AddVoter(removed_voter);
        }
        let voter = broker_of(rng.below(self.nodes as u64) as usize);
        self.removed_voter = Some(voter);
        AdminRequest::RemoveVoter(voter)
    }
}

/// Picks a random partition of the main topic or, occasionally, of the offsets topic, whose partitions host
/// group coordinators.
fn pick_partition(rng: &mut Rng, image: &MetadataImage) -> Option<(&'static str, PartitionIndex)> {
    let name = if rng.happens(250) { OFFSETS_TOPIC } else { MAIN_TOPIC };
    let count = image.topic(name).map_or(0, |topic| topic.partition_count());
    (count > 0).then(|| (name, PartitionIndex(rng.below(count as u64) as i32)))
}

fn add_partition(image: &MetadataImage) -> Option<AdminRequest> {
    let count = image.topic(MAIN_TOPIC)?.partition_count() + 1;
    let topic = wire::CreatePartitionsTopic { name: MAIN_TOPIC.to_owned(), count, ..Default::default() };
    let request =
        wire::CreatePartitionsRequest { topics: vec![topic], timeout_ms: 1000, ..Default::default() };
    (count <= PARTITIONS_MAX).then_some(AdminRequest::CreatePartitions(request))
}
