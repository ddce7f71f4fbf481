//! Checks the caller's permissions (KIP-430) for requests that have no `validate_only` field.
//!
//! A check passes if the cluster does not report the permissions. The brokers still authorize the request itself.

use crate::CliError;
use crate::client::Client;
use crate::groups::{committed, share};
use highwater_client::ClientError;
use highwater_core::security::Operation;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    DescribeClusterRequest, ElectLeadersRequest, MetadataRequest, MetadataRequestTopic, MetadataResponseTopic,
};

const CHECK_FAILED: &str = "the permissions cannot be checked";

/// The bit set of an `authorized_operations` field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AuthorizedOperations(pub(crate) i32);

impl AuthorizedOperations {
    const UNREPORTED: Self = Self(i32::MIN);

    pub(crate) fn excludes(self, operation: Operation) -> bool {
        self != Self::UNREPORTED && self.0 & (1 << operation as i8) == 0
    }

    pub(crate) async fn of_cluster(client: &Client) -> Result<Self, CliError> {
        let request =
            DescribeClusterRequest { include_cluster_authorized_operations: true, ..Default::default() };
        match client.send(&request).await {
            Ok(response) => Ok(Self(response.cluster_authorized_operations)),
            Err(ClientError::UnsupportedApi(_)) => Ok(Self::UNREPORTED),
            Err(error) => Err(CliError::call(CHECK_FAILED, &error)),
        }
    }
}

fn denial(operation: Operation, resource: &str, code: ErrorCode) -> CliError {
    CliError::refused(format!("this needs the {} permission on {resource}", operation.name()), code, None)
}

/// Fails unless the caller may alter the cluster, which covers ACLs, users, voters, elections and reassignments.
pub async fn check_alter_cluster(client: &Client) -> Result<(), CliError> {
    let operations = AuthorizedOperations::of_cluster(client).await?;
    let code = ErrorCode::ClusterAuthorizationFailed;
    let is_denied = if operations.excludes(Operation::Describe) {
        // The broker hides all permissions from this caller. An election in no partitions needs the same permission.
        let probe = ElectLeadersRequest { topic_partitions: Some(Vec::new()), ..Default::default() };
        let response = client.send_to_controller(&probe).await;
        response.map_err(|error| CliError::call(CHECK_FAILED, &error))?.error_code == code
    } else {
        operations.excludes(Operation::Alter)
    };
    if is_denied { Err(denial(Operation::Alter, "the cluster", code)) } else { Ok(()) }
}

/// Returns the metadata of topics, including the caller's permissions on each.
pub(crate) async fn describe_topics(
    client: &Client,
    names: &[String],
) -> Result<Vec<MetadataResponseTopic>, CliError> {
    let response = client.send_to_controller(&metadata_request(names)).await;
    Ok(response.map_err(|error| CliError::call(CHECK_FAILED, &error))?.topics)
}

fn metadata_request(names: &[String]) -> MetadataRequest {
    let topic = |name| MetadataRequestTopic { name: Some(name), ..Default::default() };
    MetadataRequest {
        topics: Some(crate::change::distinct(names).into_iter().map(topic).collect()),
        allow_auto_topic_creation: false,
        include_topic_authorized_operations: true,
        ..Default::default()
    }
}

/// Whether a broker reports that the caller may not perform `operation` on a topic. Needs no active controller.
pub async fn is_denied_on_topic(client: &Client, name: &str, operation: Operation) -> bool {
    let Ok(response) = client.send(&metadata_request(&[name.to_owned()])).await else { return false };
    response.topics.iter().any(|topic| check_topic(topic, operation).is_err())
}

/// Fails unless the caller may perform `operation` on a topic from [`describe_topics`].
pub(crate) fn check_topic(topic: &MetadataResponseTopic, operation: Operation) -> Result<(), CliError> {
    let code = ErrorCode::TopicAuthorizationFailed;
    let is_excluded = AuthorizedOperations(topic.topic_authorized_operations).excludes(operation);
    if topic.error_code == code || (topic.error_code == ErrorCode::None && is_excluded) {
        return Err(denial(operation, &format!("topic {}", topic.name.as_deref().unwrap_or_default()), code));
    }
    Ok(())
}

/// Fails unless the caller may perform `operation` on all of these topics.
pub async fn check_topics(client: &Client, names: &[String], operation: Operation) -> Result<(), CliError> {
    let topics = describe_topics(client, names).await?;
    CliError::combine(topics.iter().filter_map(|topic| check_topic(topic, operation).err()).collect())
}

/// Fails unless the caller may perform `operation` on a group. Brokers report this only for groups that exist.
pub async fn check_group(client: &Client, group: &str, operation: Operation) -> Result<(), CliError> {
    let described = committed::describe(client, group).await?;
    let operations = if described.group_state == committed::DEAD {
        share::describe(client, group).await?.map(|shared| shared.authorized_operations)
    } else {
        Some(described.authorized_operations)
    };
    if operations.is_some_and(|bits| AuthorizedOperations(bits).excludes(operation)) {
        return Err(denial(operation, &format!("group {group}"), ErrorCode::GroupAuthorizationFailed));
    }
    Ok(())
}
