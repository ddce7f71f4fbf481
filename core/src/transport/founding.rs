//! Decides whether a node without metadata may found a cluster although another node calls it.
//!
//! The first node of a cluster names no other node, so after the loss of its disk only the calls of its former
//! peers show that the cluster exists.

use super::{Hello, PeerAddress};
use crate::guard;
use crate::ids::BrokerId;
use std::time::Duration;

/// How long a new cluster yields although it has topics. The running clients of the old cluster create those at once.
const PROBATION: Duration = Duration::from_secs(3600);

/// A cluster that the running process has founded, possibly only because its disk was missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FoundedCluster {
    /// The time since the process founded the cluster.
    pub age: Duration,
    /// Whether another broker or voter has joined.
    pub has_other_nodes: bool,
    pub has_topics: bool,
}

impl FoundedCluster {
    /// Whether the founder must still stop when an older cluster claims it as a member.
    pub fn is_provisional(self) -> bool {
        let is_established = self.has_other_nodes || (self.has_topics && self.age >= PROBATION);
        !is_established
    }
}

/// A hello from a member of a cluster that expects this node's id at this node's address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterCall {
    pub cluster_id: String,
    pub caller: BrokerId,
    /// The caller's peer address.
    pub address: PeerAddress,
    has_other_voters: bool,
}

impl ClusterCall {
    /// Returns `None` if `hello` is meant for another node than `local_id`, or if its sender has no cluster or no
    /// address.
    pub fn from_hello(hello: &Hello, local_id: BrokerId) -> Option<Self> {
        if hello.to != local_id || hello.from.id == local_id || hello.from.id.0 < 0 {
            return None;
        }
        Some(Self {
            cluster_id: hello.cluster_id.clone()?,
            caller: hello.from.id,
            address: hello.address.clone()?,
            has_other_voters: hello.has_other_voters,
        })
    }

    /// Whether the receiver may still found a cluster together with other initial voters. The caller may be a new node
    /// that waits for them, unless it knows other voters.
    pub fn allows_joint_founding(&self, assigned_id: Option<&str>) -> bool {
        !self.has_other_voters || self.allows_founding(assigned_id)
    }

    /// Whether the receiver may still found a cluster. `assigned_id` is the cluster id that an operator gave it.
    ///
    /// Another id states that the operator wants another cluster. A caller with the same id may be a new node that
    /// waits for this founder, unless it knows other voters.
    pub fn allows_founding(&self, assigned_id: Option<&str>) -> bool {
        guard!(
            FounderNotCalled,
            assigned_id.is_some_and(|id| id != self.cluster_id || !self.has_other_voters)
        )
    }
}
