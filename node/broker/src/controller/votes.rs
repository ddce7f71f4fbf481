//! Determines which of the quorum's voters cannot vote at present, as far as this node knows. Stopping another
//! node is safe only if no vote is missing.

use super::ControllerCell;
use highwater_core::health::VOTER_LAG_MAX;
use highwater_core::ids::BrokerId;
use highwater_core::quorum::{ReplicaKey, ReplicaStatus};
use highwater_core::sorted::SortedSet;

impl ControllerCell {
    /// Returns this node's identity in the metadata quorum, or `None` if a panic has poisoned the controller's
    /// lock.
    pub fn replica_key(&self) -> Option<ReplicaKey> {
        self.cell.lock().ok().map(|state| state.cell.quorum().local_key())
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
        let voters = quorum.describe(now).voters;
        let image = state.cell.controller().image().clone();
        drop(state);
        let is_missing = |voter: &&ReplicaStatus| {
            let id = voter.replica.id;
            if id == local_key.id {
                !is_voter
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
