//! Chooses the next change of voters from the active controller's view of the nodes. The cost depends on the
//! number of nodes, never on the number of partitions.

use super::change::{ProposedVoterChange, VoterChangeReason, VoterObstacle};
use super::membership::VoteChoice;
use super::operations::Departures;
use super::reachability::reachability_error;
use crate::ids::BrokerId;
use crate::metadata::{MetadataImage, drained_brokers};
use crate::quorum::{Quorum, ReplicaKey};
use crate::sorted::SortedSet;
use crate::time::Instant;
use std::cmp::Reverse;

/// The number of voters to which the controller grows a smaller quorum.
pub const VOTERS_MIN: usize = 3;

/// The active controller's view of the nodes at one instant.
pub(super) struct VoterPlanner<'a> {
    quorum: &'a Quorum,
    image: &'a MetadataImage,
    /// The voters, and the former voters that wait for the return of their vote.
    pub(super) members: SortedSet<BrokerId>,
    /// The replicas that have recently reached the end of the metadata log.
    caught_up: Vec<ReplicaKey>,
    drained: SortedSet<BrokerId>,
    unreachable: &'a SortedSet<BrokerId>,
}

impl<'a> VoterPlanner<'a> {
    /// `image` must include all records that the leader has appended.
    pub(super) fn new(
        quorum: &'a Quorum,
        image: &'a MetadataImage,
        unreachable: &'a SortedSet<BrokerId>,
        now: Instant,
    ) -> Self {
        let members = quorum.voters().keys().map(|key| key.id).chain(image.pending_voters()).collect();
        Self {
            quorum,
            image,
            members,
            caught_up: quorum.caught_up_replicas(now),
            drained: drained_brokers(image),
            unreachable,
        }
    }

    /// Whether node `id` follows the metadata log, with any disk.
    pub(super) fn is_caught_up(&self, id: BrokerId) -> bool {
        self.caught_up.iter().any(|key| key.id == id)
    }

    /// Whether node `id` follows the metadata log with the disk that has its vote.
    pub(super) fn is_voting(&self, id: BrokerId) -> bool {
        self.caught_up.iter().any(|key| key.id == id && self.quorum.voters().contains(*key))
    }

    /// Whether the quorum could still commit after the removal of voter `id`.
    pub(super) fn has_majority_without(&self, id: BrokerId) -> bool {
        let remaining = self.quorum.voters().without(id);
        remaining.keys().filter(|key| self.is_voting(key.id)).count() >= remaining.majority()
    }

    /// Returns the handover for node `id`, if it is being decommissioned and the quorum needs a successor.
    pub(super) fn handover(&self, id: BrokerId) -> Option<ProposedVoterChange> {
        // An even size shows that the operator has already added the successor. Besides, one voter fewer
        // tolerates as many failures.
        let has_surplus = self.members.len() > VOTERS_MIN && self.members.len().is_multiple_of(2);
        let is_leaving =
            self.members.contains(&id) && self.image.is_decommissioning(id) && !self.is_pinned(id);
        (is_leaving && !has_surplus)
            .then(|| change(VoterChangeReason::Decommission, Some(id), self.successor(id)))
    }

    pub(super) fn departures(&self) -> Departures {
        let has_no_successor =
            |id: &BrokerId| !self.image.supports_redundancy() || self.successor(*id).is_err();
        Departures {
            upheld_settings: self.image.upheld_settings(),
            drained: self.drained.iter().copied().filter(|id| !self.image.is_decommissioning(*id)).collect(),
            decommissioning: self.image.membership().decommissioning.iter().copied().collect(),
            voters_without_successor: self.members.iter().copied().filter(has_no_successor).collect(),
        }
    }

    /// Returns the changes that healing wants, most urgent first. `is_overdue` selects the nodes that have been
    /// down for the healing delay.
    pub(super) fn repairs(&self, is_overdue: impl Fn(BrokerId) -> bool) -> Vec<ProposedVoterChange> {
        let is_lost =
            |id: &BrokerId| is_overdue(*id) && !self.is_caught_up(*id) && !self.image.is_decommissioning(*id);
        let replacements = self.members.iter().copied().filter(is_lost).map(|id| {
            let successor = self.check_not_drained(id).and_then(|()| self.successor(id));
            change(VoterChangeReason::VoterDown, Some(id), successor)
        });
        replacements.chain(self.growth()).chain(self.rack_moves()).collect()
    }

    fn growth(&self) -> Option<ProposedVoterChange> {
        let missing = VOTERS_MIN.saturating_sub(self.members.len());
        if missing == 0 || self.other_nodes().len() < missing {
            return None;
        }
        // Two voters stop if either fails, so a sole voter waits until both additions are possible.
        let candidate = self.choose(self.candidates(None), missing);
        Some(change(VoterChangeReason::TooFewVoters, None, candidate))
    }

    /// Each of these moves makes the spread strictly more even, so votes never move in a cycle.
    fn rack_moves(&self) -> Vec<ProposedVoterChange> {
        if self.members.iter().any(|id| self.image.node_rack(*id).is_none()) {
            return Vec::new();
        }
        let mut voters: Vec<BrokerId> = self.members.iter().copied().collect();
        // Removing the leader would cost an election.
        let leader = self.quorum.local_key().id;
        voters.sort_by_key(|id| (Reverse(self.rack_peers(*id, Some(*id))), *id == leader, Reverse(*id)));
        voters.into_iter().filter_map(|id| self.rack_move(id)).collect()
    }

    fn rack_move(&self, voter: BrokerId) -> Option<ProposedVoterChange> {
        let peers = self.rack_peers(voter, Some(voter));
        let mut candidates = self.candidates(Some(voter));
        candidates
            .retain(|id| self.image.node_rack(*id).is_some() && self.rack_peers(*id, Some(voter)) < peers);
        if candidates.is_empty() {
            return None;
        }
        let successor = self.check_can_move_for_racks(voter).and_then(|()| self.choose(candidates, 1));
        Some(change(VoterChangeReason::SharedRack, Some(voter), successor))
    }

    /// A move between racks is not urgent, so it waits while any voter is restarting or in maintenance.
    fn check_can_move_for_racks(&self, voter: BrokerId) -> Result<(), VoterObstacle> {
        if self.is_pinned(voter) {
            return Err(VoterObstacle::Pinned(voter));
        }
        self.members.iter().try_for_each(|id| {
            self.check_not_drained(*id)?;
            if self.is_voting(*id) { Ok(()) } else { Err(VoterObstacle::Unavailable(*id)) }
        })
    }

    fn successor(&self, voter: BrokerId) -> Result<BrokerId, VoterObstacle> {
        self.choose(self.candidates(Some(voter)), 1)
    }

    /// Returns the first eligible node of `candidates`, provided that at least `needed` are eligible.
    fn choose(&self, candidates: Vec<BrokerId>, needed: usize) -> Result<BrokerId, VoterObstacle> {
        let mut eligible = Vec::new();
        let mut first_obstacle = None;
        for id in candidates {
            match self.check_eligible(id) {
                Ok(()) => eligible.push(id),
                Err(obstacle) => first_obstacle = first_obstacle.or(Some(obstacle)),
            }
        }
        match first_obstacle {
            _ if eligible.len() >= needed => Ok(eligible[0]),
            Some(obstacle) => Err(obstacle),
            None if self.has_dedicated_voter() => Err(VoterObstacle::NoDedicatedController),
            None => Err(VoterObstacle::NoCandidate),
        }
    }

    /// Returns the nodes that stay in the cluster and have no vote.
    fn other_nodes(&self) -> SortedSet<BrokerId> {
        let brokers = self.image.brokers().map(|(id, _)| id);
        let nodes = brokers.chain(self.image.membership().controllers.keys().copied());
        nodes.filter(|id| !self.members.contains(id) && !self.image.is_decommissioning(*id)).collect()
    }

    /// Returns the nodes whose roles allow them to join this quorum in place of `replaced`, best first.
    fn candidates(&self, replaced: Option<BrokerId>) -> Vec<BrokerId> {
        let allows_brokers = !self.has_dedicated_voter();
        let has_role = |id: &BrokerId| {
            self.image.broker(*id).is_none_or(|broker| broker.can_vote())
                && (allows_brokers || self.is_dedicated(*id))
        };
        let mut candidates: Vec<BrokerId> = self.other_nodes().into_iter().filter(has_role).collect();
        candidates.sort_by_key(|id| {
            let has_no_rack = self.image.node_rack(*id).is_none();
            (!self.is_pinned(*id), self.rack_peers(*id, replaced), has_no_rack)
        });
        candidates
    }

    fn check_eligible(&self, id: BrokerId) -> Result<(), VoterObstacle> {
        if self.image.membership().choice(id) == Some(VoteChoice::Excluded) {
            return Err(VoterObstacle::Excluded(id));
        }
        self.check_not_drained(id)?;
        let is_serving = self.image.broker(id).is_some_and(|broker| broker.is_active())
            && self.image.disk_fault(id).is_none();
        if !self.is_caught_up(id) || !(is_serving || self.is_dedicated(id)) {
            return Err(VoterObstacle::Unavailable(id));
        }
        if self.unreachable.contains(&id) {
            return Err(VoterObstacle::Unreachable(id));
        }
        match reachability_error(self.quorum.voters(), id, self.image.peer_endpoint(id).cloned().as_slice()) {
            Some(_) => Err(VoterObstacle::Loopback(id)),
            None => Ok(()),
        }
    }

    fn check_not_drained(&self, id: BrokerId) -> Result<(), VoterObstacle> {
        if self.drained.contains(&id) { Err(VoterObstacle::Drained(id)) } else { Ok(()) }
    }

    /// Counts the members in the rack of node `id`, except for `ignored`.
    fn rack_peers(&self, id: BrokerId, ignored: Option<BrokerId>) -> usize {
        let rack = self.image.node_rack(id);
        self.members
            .iter()
            .filter(|other| Some(**other) != ignored && self.image.node_rack(**other) == rack)
            .count()
    }

    fn is_pinned(&self, id: BrokerId) -> bool {
        self.image.membership().choice(id) == Some(VoteChoice::Pinned)
    }

    fn is_dedicated(&self, id: BrokerId) -> bool {
        self.image.dedicated_controller(id).is_some()
    }

    /// A running voter without any registration is a dedicated controller that has yet to register.
    fn has_dedicated_voter(&self) -> bool {
        let is_unregistered = |id| self.image.broker(id).is_none() && self.is_voting(id);
        self.members.iter().any(|id| self.is_dedicated(*id) || is_unregistered(*id))
    }
}

fn change(
    reason: VoterChangeReason,
    remove: Option<BrokerId>,
    candidate: Result<BrokerId, VoterObstacle>,
) -> ProposedVoterChange {
    ProposedVoterChange { add: candidate.ok(), remove, reason, obstacle: candidate.err() }
}
