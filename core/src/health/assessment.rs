//! Computes the consequences of each single failure of a node or a rack, in one pass over the partitions.

use super::{Cause, Consequence, FailureDomain, QuorumHealth, Risk};
use crate::ids::{BrokerId, TopicId, TopicPartition};
use crate::metadata::{MetadataImage, PartitionState, Topic};
use crate::planted;
use crate::sorted::{SortedMap, SortedSet};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;

/// The maximum number of topics that one risk names.
const NAMED_TOPICS_MAX: usize = 10;

/// The smallest quorum that survives the loss of a voter.
const REDUNDANT_VOTERS_MIN: usize = 3;

/// The smallest number of racks with which a majority survives the loss of any rack.
pub const REDUNDANT_RACKS_MIN: usize = 3;

/// The result of [`assess`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assessment {
    /// At most one risk for each failure and consequence. Present outages come first, then the most severe risks.
    pub risks: Vec<Risk>,
    /// The nodes whose rack is unknown although other nodes have one. No rack's risks include them. Dedicated
    /// controllers register their racks only from metadata level 8 on.
    pub nodes_without_rack: Vec<BrokerId>,
}

impl Assessment {
    /// Returns the present outages, and what the failure of `node` would add to them. If there is nothing, the
    /// cluster survives the loss of the node.
    pub fn risks_without(&self, node: BrokerId) -> impl Iterator<Item = &Risk> {
        let failure = Some(FailureDomain::Node(node));
        self.risks.iter().filter(move |risk| risk.failure.is_none() || risk.failure == failure)
    }

    /// Removes the names of the topics that the reader may not describe. The counts stay.
    pub fn retain_topic_names(&mut self, is_visible: impl Fn(&str) -> bool) {
        for risk in &mut self.risks {
            risk.topics.retain(|name| is_visible(name));
        }
    }
}

/// Determines what stops and what is lost if any one node or rack fails now.
///
/// A partition counts only under its most severe consequence, and only if the failure makes its state worse. A
/// rack with one node has the risks of that node, and is not listed. The function visits every partition, so
/// it must not run on a hot path.
pub fn assess(image: &MetadataImage, quorum: &QuorumHealth) -> Assessment {
    let cluster = ClusterView::new(image, quorum);
    let mut risks = cluster.quorum_risks();
    let mut partition_risks = PartitionRisks::default();
    for topic in image.topics() {
        cluster.assess_topic(topic, &mut partition_risks);
    }
    risks.extend(partition_risks.0.into_values().map(|tally| tally.risk));
    risks.sort_by_key(|risk| (risk.failure.is_some(), Reverse(risk.consequence)));
    Assessment { risks, nodes_without_rack: cluster.nodes_without_rack() }
}

/// A failure to evaluate. Unlike [`FailureDomain`], it needs no allocation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Failure<'a> {
    /// Nothing more fails.
    None,
    Node(BrokerId),
    Rack(&'a str),
}

impl<'a> Failure<'a> {
    fn spares(self, node: &NodeView<'_>) -> bool {
        match self {
            Self::None => true,
            Self::Node(id) => node.id != id,
            Self::Rack(rack) => node.shared_rack != Some(rack),
        }
    }

    /// Returns the failures that affect any of `nodes`.
    fn affecting(nodes: impl Iterator<Item = NodeView<'a>>) -> SortedSet<Self> {
        nodes
            .flat_map(|node| [Some(Self::Node(node.id)), node.shared_rack.map(Self::Rack)])
            .flatten()
            .collect()
    }

    fn new_risk(self, consequence: Consequence, cause: Cause) -> Risk {
        let failure = match self {
            Self::None => None,
            Self::Node(id) => Some(FailureDomain::Node(id)),
            Self::Rack(rack) => Some(FailureDomain::Rack(rack.to_owned())),
        };
        Risk {
            failure,
            consequence,
            causes: vec![cause],
            partition_count: 0,
            topic_count: 0,
            topics: Vec::new(),
        }
    }
}

#[derive(Clone, Copy, Default)]
struct NodeView<'a> {
    id: BrokerId,
    /// The node's rack, if that contains another node.
    shared_rack: Option<&'a str>,
    can_lead: bool,
    has_disk_fault: bool,
}

struct ClusterView<'a> {
    image: &'a MetadataImage,
    quorum: &'a QuorumHealth,
    /// The brokers and the voters.
    nodes: SortedMap<BrokerId, NodeView<'a>>,
    broker_rack_count: usize,
}

/// Counts the racks of those `nodes` that stay in the cluster. A node without a rack counts as its own rack.
fn count_racks(image: &MetadataImage, nodes: impl Iterator<Item = BrokerId>) -> usize {
    let staying = nodes.filter(|id| !image.is_decommissioning(*id));
    let racks: SortedSet<_> =
        staying.map(|id| image.node_rack(id).map_or(Failure::Node(id), Failure::Rack)).collect();
    racks.len()
}

impl<'a> ClusterView<'a> {
    fn new(image: &'a MetadataImage, quorum: &'a QuorumHealth) -> Self {
        let ids: SortedSet<_> =
            image.brokers().map(|(id, _)| id).chain(quorum.voters.iter().copied()).collect();
        let mut rack_sizes: SortedMap<&str, usize> = SortedMap::new();
        for rack in ids.iter().filter_map(|id| image.node_rack(*id)) {
            *rack_sizes.entry(rack).or_default() += 1;
        }
        let silent: SortedSet<_> = quorum.silent_nodes.iter().copied().collect();
        let nodes = ids.into_iter().map(|id| {
            let node = NodeView {
                id,
                shared_rack: image.node_rack(id).filter(|rack| rack_sizes[rack] > 1),
                can_lead: image.broker(id).is_some_and(|broker| broker.is_active()) && !silent.contains(&id),
                has_disk_fault: image.disk_fault(id).is_some(),
            };
            (id, node)
        });
        let broker_rack_count = count_racks(image, image.brokers().map(|(id, _)| id));
        Self { image, quorum, nodes: nodes.collect(), broker_rack_count }
    }

    /// Also accepts an unregistered broker, which may still have replicas.
    fn node(&self, id: BrokerId) -> NodeView<'a> {
        self.nodes.get(&id).copied().unwrap_or(NodeView { id, ..NodeView::default() })
    }

    fn nodes_without_rack(&self) -> Vec<BrokerId> {
        let has_rack = |id: &BrokerId| self.image.node_rack(*id).is_some();
        if !self.nodes.keys().any(has_rack) {
            return Vec::new();
        }
        self.nodes.keys().copied().filter(|id| !has_rack(id)).collect()
    }

    /// The controller may fence a crashed broker before its vote counts as missing. A fenced broker without
    /// replicas is exempt, because it may have become a dedicated controller.
    fn is_vote_in_doubt(&self, voter: BrokerId) -> bool {
        let is_inactive = self.image.broker(voter).is_some_and(|broker| !broker.is_active());
        let mut partitions = self.image.topics().flat_map(|topic| topic.partitions.values());
        self.quorum.missing_voters.contains(&voter)
            || (is_inactive && partitions.any(|partition| partition.replicas.contains(&voter)))
    }

    /// Explains why one failure would stop the quorum even if all voters were running.
    fn voter_placement_cause(&self) -> Cause {
        let voters = &self.quorum.voters;
        if voters.len() < REDUNDANT_VOTERS_MIN {
            let reserved = Vec::from_iter(self.image.pending_voters().filter(|id| !voters.contains(id)));
            return if reserved.is_empty() { Cause::TooFewVoters } else { Cause::VotesReserved(reserved) };
        }
        let nodes = self.nodes.keys().chain(self.image.membership().controllers.keys()).copied();
        if count_racks(self.image, nodes) < REDUNDANT_RACKS_MIN {
            Cause::TooFewRacks
        } else {
            Cause::VotersShareRack
        }
    }

    fn quorum_risks(&self) -> Vec<Risk> {
        let voters = Vec::from_iter(self.quorum.voters.iter().map(|id| self.node(*id)));
        let (missing, available): (Vec<NodeView<'_>>, Vec<NodeView<'_>>) = voters
            .iter()
            .partition(|voter| planted!(RisksCountMissingVoters, false, self.is_vote_in_doubt(voter.id)));
        let is_majority = |nodes: &[NodeView<'_>], failure: Failure<'_>| {
            2 * nodes.iter().filter(|node| failure.spares(node)).count() > voters.len()
        };
        let risk = |failure: Failure<'_>| {
            let cause = if is_majority(&voters, failure) {
                Cause::VotersMissing(missing.iter().map(|voter| voter.id).collect())
            } else {
                self.voter_placement_cause()
            };
            failure.new_risk(Consequence::QuorumLost, cause)
        };
        if 2 * self.quorum.missing_voters.len() >= voters.len() {
            return vec![risk(Failure::None)];
        }
        let responding = voters.iter().filter(|voter| !self.quorum.missing_voters.contains(&voter.id));
        let failures = Failure::affecting(responding.copied());
        failures.into_iter().filter(|failure| !is_majority(&available, *failure)).map(risk).collect()
    }

    fn outage_cause(&self, partition: TopicPartition, state: &PartitionState) -> Cause {
        let awaits_comparison = |id: &BrokerId| {
            self.node(*id).can_lead
                && self.image.is_unverified(partition, *id)
                && !self.image.is_replica_failed(partition, *id)
        };
        if state.leader.is_none() && state.elr.iter().any(awaits_comparison) {
            Cause::ElectionWaiting
        } else {
            Cause::ReplicasUnavailable
        }
    }

    fn assess_topic(&self, topic: &Topic, risks: &mut PartitionRisks<'a>) {
        let mut min_isr_by_leader = SortedMap::new();
        for (index, state) in topic.partitions.iter() {
            // Any ISR member may become the leader, and a broker can have its own `min.insync.replicas`.
            let min_isrs = state.isr.iter().map(|id| {
                *min_isr_by_leader
                    .entry(*id)
                    .or_insert_with(|| self.image.effective_insync_replicas_min(*id, topic.id))
            });
            let min_isr = min_isrs.map(|configured| state.effective_min_isr(configured)).max().unwrap_or(1);
            let partition = PartitionView {
                state,
                replicas: state.replicas.iter().map(|id| self.node(*id)).collect(),
                min_isr,
            };
            let present = partition.consequence_of(Failure::None);
            if let Some(consequence) = present {
                let id = TopicPartition { topic_id: topic.id, partition: *index };
                risks.add(Failure::None, consequence, self.outage_cause(id, state), topic);
            }
            for failure in Failure::affecting(partition.replicas.iter().copied()) {
                if let Some(consequence) = partition.consequence_of(failure)
                    && Some(consequence) > present
                {
                    risks.add(
                        failure,
                        consequence,
                        partition.cause(failure, topic, self.broker_rack_count),
                        topic,
                    );
                }
            }
        }
    }
}

struct PartitionView<'p, 'a> {
    state: &'p PartitionState,
    replicas: Vec<NodeView<'a>>,
    /// The number of in-sync replicas that a write needs. As in the leader, it is capped at the replica count.
    min_isr: usize,
}

impl PartitionView<'_, '_> {
    fn consequence_of(&self, failure: Failure<'_>) -> Option<Consequence> {
        let is_in_sync = |node: &NodeView<'_>| self.state.isr.contains(&node.id);
        let survivors = self.replicas.iter().filter(|node| failure.spares(node));
        let complete = survivors.filter(|node| is_in_sync(node) || self.state.elr.contains(&node.id));
        let electable = complete.clone().filter(|node| node.can_lead);
        let writable = electable.clone().filter(|node| is_in_sync(node) && !node.has_disk_fault);
        if complete.count() == 0 {
            Some(Consequence::LastCopyLost)
        } else if self.state.leader.is_none() || electable.count() == 0 {
            Some(Consequence::Offline)
        } else if writable.count() < self.min_isr {
            Some(Consequence::WritesStop)
        } else {
            None
        }
    }

    fn cause(&self, failure: Failure<'_>, topic: &Topic, rack_count: usize) -> Cause {
        if self.replicas.iter().filter(|node| failure.spares(node)).count() >= self.min_isr {
            Cause::ReplicasUnavailable
        } else if self.replicas.len() > self.min_isr {
            let survivors_if_spread = self.replicas.len() - self.replicas.len().div_ceil(rack_count.max(1));
            let needs_rack = rack_count < REDUNDANT_RACKS_MIN && survivors_if_spread < self.min_isr;
            if needs_rack { Cause::TooFewRacks } else { Cause::ReplicasShareRack }
        } else if topic.is_internal() {
            Cause::TooFewInternalReplicas
        } else {
            Cause::TooFewReplicas
        }
    }
}

#[derive(Default)]
struct PartitionRisks<'a>(SortedMap<(Failure<'a>, Consequence), RiskTally>);

struct RiskTally {
    risk: Risk,
    last_topic: Option<TopicId>,
}

impl<'a> PartitionRisks<'a> {
    /// Counts one partition. The caller adds the partitions of a topic consecutively.
    fn add(&mut self, failure: Failure<'a>, consequence: Consequence, cause: Cause, topic: &Topic) {
        let new_tally = || RiskTally { risk: failure.new_risk(consequence, cause.clone()), last_topic: None };
        let RiskTally { risk, last_topic } = self.0.entry((failure, consequence)).or_insert_with(new_tally);
        risk.partition_count += 1;
        if let Err(position) = risk.causes.binary_search(&cause) {
            risk.causes.insert(position, cause);
        }
        if last_topic.replace(topic.id) != Some(topic.id) {
            risk.topic_count += 1;
            if risk.topics.len() < NAMED_TOPICS_MAX {
                risk.topics.push(topic.name.to_string());
            }
        }
    }
}
