//! Determines from the quorum leader's view which voters can vote, and which nodes have stopped responding.

use crate::ids::BrokerId;
use crate::quorum::{QuorumStatus, ReplicaStatus};
use crate::time::Instant;
use highwater_protocol::messages::{DescribeQuorumResponsePartitionData, DescribeQuorumResponseReplicaState};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The time after which a voter that has not caught up with the metadata log counts as unable to vote. A
/// healthy node catches up several times a second.
pub const VOTER_LAG_MAX: Duration = Duration::from_secs(2);

/// The state of the metadata quorum. Only its leader knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuorumHealth {
    pub voters: Vec<BrokerId>,
    /// The voters that are down, lag, or run with another disk than the one that has the vote.
    pub missing_voters: Vec<BrokerId>,
    /// The nodes that have stopped fetching metadata. A crashed broker appears here well before it is fenced.
    pub silent_nodes: Vec<BrokerId>,
}

/// The progress of one metadata replica. `Duration::MAX` means "never under this leader".
struct ReplicaProgress {
    node: BrokerId,
    since_fetch: Duration,
    since_caught_up: Duration,
}

impl QuorumHealth {
    /// Evaluates the status of the quorum's leader.
    pub fn from_status(status: &QuorumStatus, now: Instant) -> Self {
        let since = |at: Option<Instant>| at.map_or(Duration::MAX, |at| now.since(at));
        let progress = |status: &ReplicaStatus| ReplicaProgress {
            node: status.replica.id,
            since_fetch: since(status.fetched_at),
            since_caught_up: since(status.caught_up_at),
        };
        let voters = Vec::from_iter(status.voters.iter().map(progress));
        Self::from_progress(&voters, &Vec::from_iter(status.observers.iter().map(progress)))
    }

    /// Evaluates a DescribeQuorum response. Returns `None` if it lacks a leader or timestamps.
    pub fn from_response(response: &DescribeQuorumResponsePartitionData) -> Option<Self> {
        // All timestamps come from the leader's clock, and the leader reports the current time for itself.
        let leader = response.current_voters.iter().find(|voter| voter.replica_id == response.leader_id)?;
        let now_ms = u64::try_from(leader.last_fetch_timestamp).ok()?;
        let since = |at_ms: i64| {
            u64::try_from(at_ms)
                .map_or(Duration::MAX, |at_ms| Duration::from_millis(now_ms.saturating_sub(at_ms)))
        };
        let progress = |state: &DescribeQuorumResponseReplicaState| ReplicaProgress {
            node: BrokerId(state.replica_id),
            since_fetch: since(state.last_fetch_timestamp),
            since_caught_up: since(state.last_caught_up_timestamp),
        };
        let voters = Vec::from_iter(response.current_voters.iter().map(progress));
        Some(Self::from_progress(&voters, &Vec::from_iter(response.observers.iter().map(progress))))
    }

    /// A node that has returned with a new disk appears twice, with one replica for each disk.
    fn from_progress(voters: &[ReplicaProgress], observers: &[ReplicaProgress]) -> Self {
        let replicas = || voters.iter().chain(observers);
        let is_superseded = |replica: &ReplicaProgress| {
            replicas().any(|other| other.node == replica.node && other.since_fetch < replica.since_fetch)
        };
        let missing =
            voters.iter().filter(|voter| voter.since_caught_up > VOTER_LAG_MAX || is_superseded(voter));
        let silent =
            replicas().filter(|replica| replica.since_fetch > VOTER_LAG_MAX && !is_superseded(replica));
        Self {
            voters: voters.iter().map(|voter| voter.node).collect(),
            missing_voters: missing.map(|voter| voter.node).collect(),
            silent_nodes: silent.map(|replica| replica.node).collect(),
        }
    }
}
