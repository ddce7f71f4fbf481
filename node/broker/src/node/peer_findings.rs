//! Describes the faults that the connections between nodes have revealed.

use super::Node;
use highwater_core::health::{FindingKind, NodeFinding};
use highwater_core::transport::{ClusterCall, DialFailure};

impl Node {
    /// Returns the findings about this node's clock, its peers' addresses, and ids that are used twice.
    pub(super) fn peer_findings(&self) -> Vec<NodeFinding> {
        let mut findings = Vec::from_iter(self.clock_finding());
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

    fn clock_finding(&self) -> Option<NodeFinding> {
        let minutes = |ms: i64| (ms.unsigned_abs() + 30_000) / 60_000;
        if let Some(ahead_ms) = self.clock().skew_ms() {
            let direction = if ahead_ms > 0 { "ahead of" } else { "behind" };
            let problem =
                format!("its clock is {} min {direction} the clocks of other nodes", minutes(ahead_ms));
            let remedy = "Check which clocks are right, and synchronise the others. Until then, data expire by a time that \
                          most nodes have reached. Nodes that have just started use the slowest clock for \
                          highwater.clock.jump.wait.ms.";
            return Some(NodeFinding::new(self.id(), FindingKind::ClockSkew, problem, remedy));
        }
        let jump = self.clock().pending_jump()?;
        let direction = if jump.ahead_ms > 0 { "ahead" } else { "back" };
        let or_downtime = if jump.ahead_ms > 0 { " (or it was stopped for that long)" } else { "" };
        let problem = format!(
            "its clock has jumped {} min {direction}{or_downtime}, and it will trust the new time after highwater.clock.jump.wait.ms",
            minutes(jump.ahead_ms)
        );
        let remedy = "If the new time is wrong, correct the clock now. When the wait ends, so does this finding, and records and offsets expire by the new time.";
        Some(NodeFinding::new(self.id(), FindingKind::ClockSkew, problem, remedy))
    }
}
