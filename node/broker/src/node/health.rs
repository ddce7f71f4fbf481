//! Collects what the node's components know about the health of the cluster.

use super::Node;
use highwater_core::health::{Assessment, NodeFinding, QuorumHealth, assess};

impl Node {
    /// Assesses the cluster's risks, which visits every partition. Returns `None` unless this node is the active
    /// controller, because no other node knows the state of all voters.
    pub fn assess_risks(&self) -> Option<Assessment> {
        let now = self.shell().control_clock().mono();
        let status =
            self.controller().inspect(|quorum, _| quorum.is_active().then(|| quorum.describe(now)))??;
        let image = self.controller().committed_image()?;
        Some(assess(&image, &QuorumHealth::from_status(&status, now)))
    }

    /// Returns the problems that this node has detected in itself or in other nodes. Does not access the disk.
    pub fn health_findings(&self) -> Vec<NodeFinding> {
        Vec::new()
    }
}
