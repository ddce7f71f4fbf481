//! Reports on the quorum's voters: which of them cannot vote at present, as far as this node knows, and which
//! change the controller wants to make.

use super::{ControllerCell, StartingController};
use highwater_core::config::ConfigMap;
use highwater_core::health::VOTER_LAG_MAX;
use highwater_core::ids::BrokerId;
use highwater_core::metadata::{CommittedMetadata, DirectoryAge, Endpoint, Record};
use highwater_core::quorum::{FetchReply, PostponedElection, QuorumMessage, ReplicaKey, ReplicaStatus};
use highwater_core::sorted::SortedSet;
use highwater_core::voters::{ControllerRegistration, Departures, ProposedVoterChange, VoterSettings};

impl StartingController {
    /// Passes the node's settings to the voter decisions. `dedicated_endpoint` is the node's peer address if it
    /// is a dedicated controller.
    pub(crate) fn configure_voters(
        &mut self,
        static_config: &ConfigMap,
        dedicated_endpoint: Option<Endpoint>,
    ) {
        let registration = dedicated_endpoint.map(|endpoint| {
            let rack = self.image().broker_config(self.replica_key().id, static_config).rack;
            ControllerRegistration { endpoint, rack }
        });
        self.state
            .cell
            .configure_voters(VoterSettings { static_config: static_config.clone(), registration });
    }

    /// Sets the age that the node reports with its votes, so that a candidate can recognise a rollback.
    pub(crate) const fn set_directory_age(&mut self, age: DirectoryAge) {
        self.state.cell.set_directory_age(age);
    }
}

impl ControllerCell {
    /// Returns the reason why this node does not campaign, if its majority depends on a rolled-back voter.
    pub fn postponed_election(&self) -> Option<PostponedElection> {
        self.cell.lock().ok()?.cell.quorum().postponed_election().cloned()
    }

    /// Returns the change of voters that is in progress or proposed, if this node is the active controller.
    pub fn proposed_voter_change(&self) -> Option<ProposedVoterChange> {
        let state = self.cell.lock().ok()?;
        state.cell.proposed_voter_change(self.shell.control_clock().mono())
    }

    /// Returns whether the vote of node `id` is being handed over, if this node is the active controller.
    pub(crate) fn is_vote_moving(&self, id: BrokerId) -> Option<bool> {
        let state = self.cell.lock().ok()?;
        state.cell.is_vote_moving(id, self.shell.control_clock().mono())
    }

    /// Returns the nodes that are leaving service, if this node is the active controller.
    pub(crate) fn departures(&self) -> Option<Departures> {
        self.cell.lock().ok()?.cell.departures(self.shell.control_clock().mono())
    }

    /// Requests the addresses that node `from` knows, if its `message` names a leader that this node does not know
    /// as a voter. Votes move without an operator, so `--initial-controllers` need not name the current leader.
    pub(super) fn locate_unknown_leader(&self, from: BrokerId, message: &QuorumMessage) {
        let QuorumMessage::FetchReply(FetchReply { leader: Some(leader), .. }) = message else { return };
        if leader.id == from {
            return;
        }
        let voters = self.voters();
        if voters.get(leader.id).is_none()
            && let Some(endpoint) = voters.get(from).and_then(|voter| voter.endpoints.first())
        {
            self.shell.peers.discover(super::bootstrap::to_peer_address(endpoint));
        }
    }

    /// Returns this node's identity in the metadata quorum, or `None` if a panic has poisoned the controller's
    /// lock.
    pub fn replica_key(&self) -> Option<ReplicaKey> {
        self.cell.lock().ok().map(|state| state.cell.quorum().local_key())
    }

    /// Tells the quorum whether this node's data directory is missing.
    pub(crate) fn set_disk_lost(&self, is_lost: bool) {
        if let Ok(mut state) = self.cell.lock() {
            state.cell.set_disk_lost(is_lost);
        }
    }

    /// Returns the nodes that should be voters of the metadata quorum but cannot vote now. Only the active
    /// controller is in contact with every voter. Other nodes know only about their own vote, former voters
    /// that wait to rejoin the quorum, and voters whose brokers host replicas but are not active. The set is
    /// empty if the controller's lock is poisoned.
    pub fn missing_votes(&self) -> SortedSet<BrokerId> {
        let now = self.shell.control_clock().mono();
        let Ok(state) = self.cell.lock() else { return SortedSet::new() };
        let quorum = state.cell.quorum();
        let (local_key, is_voter, is_active) = (quorum.local_key(), quorum.is_voter(), quorum.is_active());
        let has_lost_disk = quorum.has_lost_disk(local_key);
        let voters = quorum.describe(now).voters;
        let image = state.cell.controller().image().clone();
        drop(state);
        let is_missing = |voter: &&ReplicaStatus| {
            let id = voter.replica.id;
            if id == local_key.id {
                !is_voter || has_lost_disk
            } else if is_active {
                voter.caught_up_at.is_none_or(|at| at + VOTER_LAG_MAX < now)
            } else {
                // A broker that has become a controller-only node stays registered and fenced, but it hosts no
                // replicas.
                let hosts_replicas = || {
                    let mut partitions = image.topics().flat_map(|topic| topic.partitions.values());
                    partitions.any(|partition| partition.replicas.contains(&id))
                };
                image.broker(id).is_some_and(|broker| !broker.is_active()) && hosts_replicas()
            }
        };
        voters.iter().filter(is_missing).map(|voter| voter.replica.id).chain(image.pending_voters()).collect()
    }
}

/// Logs the reason for each change of voters that the controller has started.
pub(super) fn log_transitions(committed: &[CommittedMetadata]) {
    for record in committed.iter().flat_map(|committed| &committed.records) {
        if let Record::Membership(membership) = record
            && let Some(transition) = membership.transition
        {
            tracing::info!("the controller is going to {}", transition.as_change());
        }
    }
}
