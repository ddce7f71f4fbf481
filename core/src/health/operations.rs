//! The ClusterControl operations with which commands and the admin port query the cluster's health.

use super::{Assessment, NodeFinding, QuorumHealth};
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
