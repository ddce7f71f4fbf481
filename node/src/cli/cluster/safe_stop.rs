//! The checks with which `highwater cluster drain --strict` decides whether a node is safe to stop.

use super::partitions::ids;
use super::state;
use highwater_command_support::output::note;
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_operations::health::HealthReport;

/// Fails if the loss of `node` is a risk, if any node has a finding, or if either is unknown. A finding can mean that a
/// replica or a vote is worth less than the metadata show, or that the node cannot start again.
pub(super) async fn check_health(client: &Client, node: i32) -> Result<(), CliError> {
    let report = HealthReport::collect(client).await;
    let mut problems = report.loss_warnings(node);
    let summary = report.summary(|_| true);
    problems.extend(
        summary.findings.iter().map(|it| format!("node {}: {}\n  {}", it.node, it.problem, it.remedy)),
    );
    if problems.is_empty() {
        problems = summary.unknown;
    }
    problems.iter().for_each(note);
    if problems.is_empty() { Ok(()) } else { Err(refusal(node, "remove the problems above")) }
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
