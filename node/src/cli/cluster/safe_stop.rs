//! The checks with which `highwater cluster drain --strict` decides whether a node is safe to stop.

use super::partitions::ids;
use super::state;
use highwater_command_support::output::note;
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_operations::health::HealthReport;

/// Fails if there are `loss_warnings` for `node`, or if any node has a finding. A finding can mean that a replica or a vote
/// is worth less than the metadata show, or that the node cannot start again.
pub(super) async fn check_health(
    client: &Client,
    node: i32,
    loss_warnings: &[String],
) -> Result<(), CliError> {
    let findings = HealthReport::collect(client).await.summary(|_| true).findings;
    for finding in &findings {
        note(format!("node {}: {}\n  {}", finding.node, finding.problem, finding.remedy));
    }
    if loss_warnings.is_empty() && findings.is_empty() {
        return Ok(());
    }
    Err(refusal(node, "remove the problems above"))
}

/// Fails if a broker other than `node` is drained. The risks assume that it keeps running, but it may stop at any moment.
pub(super) async fn check_no_other_drained(client: &Client, node: i32) -> Result<(), CliError> {
    let brokers = state::brokers(client).await?.brokers;
    let others = Vec::from_iter(
        brokers.iter().filter(|it| it.broker_id != node && !it.is_fenced).map(|it| it.broker_id),
    );
    let drained = Vec::from_iter(state::drained(client, &others).await);
    if drained.is_empty() {
        return Ok(());
    }
    Err(refusal(
        node,
        &format!("finish the maintenance of the drained nodes ({}) and undrain them", ids(&drained)),
    ))
}

fn refusal(node: i32, remedy: &str) -> CliError {
    CliError::new(format!(
        "node {node} is not safe to stop\n  {remedy}, or accept the risk by omitting --strict"
    ))
}
