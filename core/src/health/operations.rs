//! The ClusterControl operations with which commands and the admin port query the cluster's health.

use super::{Assessment, FindingKind, NodeFinding, QuorumHealth};
use crate::cluster_control::{ControlOperation, ControlTarget};
use crate::ids::BrokerId;
use serde::{Deserialize, Serialize};

/// Runs [`assess`](super::assess) on the receiver's metadata.
///
/// The caller supplies the quorum's state from DescribeQuorum. The operation therefore also works during a
/// rolling upgrade, while the active controller still runs an older release.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AssessRisks {
    pub quorum: QuorumHealth,
}

impl ControlOperation for AssessRisks {
    const NAME: &'static str = "assess-risks";
    const TARGET: ControlTarget = ControlTarget::Receiver;
    type Output = Assessment;

    fn is_read_only(&self) -> bool {
        true
    }
}

/// The identity of a node, and the problems that it has detected.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NodeHealth {
    pub node: BrokerId,
    /// `None` until the node has joined a cluster.
    pub cluster_id: Option<String>,
    pub findings: Vec<NodeFinding>,
    /// `None` from nodes of older releases.
    #[serde(default)]
    pub gauges: Option<NodeGauges>,
}

/// Measurements that only the node itself can take. Unlike a finding, they fail no health check: the reader applies
/// its own thresholds.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeGauges {
    /// The time until the first of the node's TLS certificates expires, which is negative afterwards. `None` without TLS.
    pub certificate_seconds_left: Option<i64>,
    /// How long the metadata have had changes that no backup contains. Only the active controller reports it.
    pub backup_lag_seconds: Option<u64>,
}

impl NodeGauges {
    /// Reports an expired certificate of `node`. An approaching expiry is no finding, because short-lived certificates
    /// would always fail `health --strict`.
    pub fn certificate_finding(&self, node: BrokerId) -> Option<NodeFinding> {
        let problem =
            "one of its TLS certificates has expired, so new connections fail, and it cannot restart";
        let remedy =
            "Renew the certificate or its issuer, and replace the file. Do not stop the node until then.";
        (self.certificate_seconds_left? < 0)
            .then(|| NodeFinding::new(node, FindingKind::CertificateExpired, problem, remedy))
    }
}

/// Returns the receiver's [`NodeHealth`].
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct DescribeNodeHealth;

impl ControlOperation for DescribeNodeHealth {
    const NAME: &'static str = "describe-node-health";
    const TARGET: ControlTarget = ControlTarget::Receiver;
    type Output = NodeHealth;

    fn is_read_only(&self) -> bool {
        true
    }
}

/// Returns the active controller's [`NodeHealth`]. Clients cannot connect to a dedicated controller.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct DescribeControllerHealth;

impl ControlOperation for DescribeControllerHealth {
    const NAME: &'static str = "describe-controller-health";
    const TARGET: ControlTarget = ControlTarget::ActiveController;
    type Output = NodeHealth;

    fn is_read_only(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_expired_certificate_is_a_finding() {
        let has_finding = |certificate_seconds_left| {
            NodeGauges { certificate_seconds_left, ..NodeGauges::default() }
                .certificate_finding(BrokerId(1))
                .is_some()
        };
        assert_eq!([None, Some(60), Some(-1)].map(has_finding), [false, false, true]);
    }
}
