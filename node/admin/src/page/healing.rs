//! The status of healing, as `highwater cluster healing` prints it. All browsers share one snapshot, because the
//! active controller computes a plan for each request.

use super::viewer::{RESPONSE_TIMEOUT, Viewer};
use highwater_client::ClientError;
use highwater_core::healing::{
    DescribeHealing, HealingMode, HealingStatus, MoveStatus, MoveTotals, NodeStatus,
};
use highwater_operations::words::count;
use serde::Serialize;
use std::sync::Weak;
use tokio::time::timeout;

pub(super) type HealingSnapshot = Result<HealingStatus, ClientError>;

/// Queries the active controller. Returns `None` once the node has stopped.
pub(super) async fn query(viewer: Weak<Viewer>) -> Option<HealingSnapshot> {
    // While no controller is active, the request would block the other views' requests on a shared connection.
    let client = viewer.upgrade()?.new_client().ok()?;
    let request = async { client.any().await?.control(&DescribeHealing { without: None }).await };
    Some(timeout(RESPONSE_TIMEOUT, request).await.unwrap_or(Err(ClientError::TimedOut)))
}

/// A [`HealingStatus`] with its texts, and without the topics that the user may not describe.
#[derive(Debug, Serialize)]
pub(super) struct HealingSummary {
    mode: HealingMode,
    delay_ms: u64,
    nodes: Vec<NodeStatus>,
    totals: MoveTotals,
    moves: Vec<MoveSummary>,
    /// Describes the obstacles, the warnings and the wanted change of voters.
    notes: Vec<String>,
}

#[derive(Debug, Serialize)]
struct MoveSummary {
    #[serde(flatten)]
    status: MoveStatus,
    reason_text: String,
}

impl HealingSummary {
    pub(super) fn new(status: &HealingStatus, viewer: &Viewer) -> Self {
        let visible = status.moves.iter().filter(|status| viewer.can_describe_topic(&status.topic));
        let moves = visible
            .map(|status| MoveSummary { status: status.clone(), reason_text: status.reason.to_string() });
        let obstacles = status.obstacles.iter().map(|blocked| {
            format!("{} blocked: {}", count(blocked.partitions, "move is", "moves are"), blocked.obstacle)
        });
        let voter_change =
            status.voter_change.as_ref().map(|change| format!("wanted change of voters: {change}"));
        let warnings = status.warnings.iter().map(ToString::to_string);
        Self {
            mode: status.mode,
            delay_ms: status.delay_ms,
            nodes: status.nodes.clone(),
            totals: status.totals,
            moves: moves.collect(),
            notes: obstacles.chain(warnings).chain(voter_change).collect(),
        }
    }
}
