//! The replicas of the topics that the user may not describe, which no listing of partitions contains.

use super::voters::send_operation;
use highwater_client::ClientError;
use highwater_core::health::{CountHiddenReplicas, HiddenReplicas};
use highwater_core::ids::BrokerId;
use highwater_core::sorted::SortedMap;
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_protocol::ErrorCode;

/// Counts each broker's replicas of topics that the user may not describe.
/// The result is empty for Kafka, for older releases, and for a user without
/// `describe` on the cluster, who cannot move replicas either.
pub(super) async fn by_node(client: &Client) -> Result<SortedMap<BrokerId, HiddenReplicas>, CliError> {
    match send_operation(client, &CountHiddenReplicas).await {
        Ok(counts) => Ok(counts.unwrap_or_default()),
        Err(ClientError::Kafka(ErrorCode::ClusterAuthorizationFailed, _)) => Ok(SortedMap::new()),
        Err(error) => Err(CliError::call("the cluster's replicas cannot be counted", &error)),
    }
}

pub(super) async fn on_node(client: &Client, node: i32) -> Result<HiddenReplicas, CliError> {
    Ok(by_node(client).await?.remove(&BrokerId(node)).unwrap_or_default())
}

/// Fails if `node` has replicas that this user's commands cannot move.
pub(super) async fn check_none_on(client: &Client, node: i32) -> Result<(), CliError> {
    if on_node(client, node).await?.total > 0 {
        return Err(CliError::new(format!(
            "node {node} has replicas of topics that you may not describe: repeat this command as a user with \
             `describe` on all topics"
        )));
    }
    Ok(())
}
