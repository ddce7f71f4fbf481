//! Describes the faults that the connections between nodes have revealed.

use super::Node;
use highwater_core::health::{FindingKind, NodeFinding};
use highwater_core::transport::{ClusterCall, DialFailure};

impl Node {
    /// Returns the findings about this node's clock, its peers' addresses, and ids that are used twice.
    pub(super) fn peer_findings(&self) -> Vec<NodeFinding> {
        let mut findings = Vec::new();
        if let Some(ahead_ms) = self.clock().skew_ms() {
            let minutes = (ahead_ms.unsigned_abs() + 30_000) / 60_000;
            let direction = if ahead_ms > 0 { "ahead of" } else { "behind" };
            findings.push(NodeFinding::new(
                self.id(),
                FindingKind::ClockSkew,
                format!("its clock is {minutes} min {direction} the clocks of other nodes"),
                "Synchronise the clocks. Until then, data expire by a time that most nodes have reached.",
            ));
        }
        for status in self.peers().statuses() {
            if let Some(DialFailure { address, error, .. }) = status.unreachable_address() {
                findings.push(NodeFinding::new(
                    status.id,
                    FindingKind::PeerAddressUnreachable,
                    format!("it runs, but node {} cannot reach it at {address} ({error})", self.id()),
                    "Open that port in the firewall, or correct its highwater.peer.advertised.listener.",
                ));
            }
            if status.has_duplicate {
                findings.push(NodeFinding::new(
                    status.id,
                    FindingKind::DuplicateNode,
                    "a second process with its id was refused in the last ten minutes",
                    "Find out which of the two has the node's current disk: it may be the refused one, whose address the \
                     logs name. Stop the other, and give it a new --node-id.",
                ));
            }
        }
        if let Some(ClusterCall { cluster_id, caller, address, .. }) = self.peers().foreign_call() {
            findings.push(NodeFinding::new(
                self.id(),
                FindingKind::DuplicateNode,
                format!("another cluster, {cluster_id}, counts it as a member, and calls it from node {caller} at {address}"),
                "If the node belongs there, save its records, and restart it with an empty data directory. Otherwise \
                 decommission it in that cluster.",
            ));
        }
        findings
    }
}
