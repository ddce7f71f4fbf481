//! Deleting topics.

use super::TIMEOUT_MS;
use crate::change::{IfMissing, distinct, with_note};
use crate::client::Client;
use crate::permissions::{self, AuthorizedOperations};
use crate::{CliError, access, configs};
use highwater_core::coordinator::internal_topics::SCHEMAS_TOPIC_ID;
use highwater_core::security::{Acl, Operation, Permission, ResourceType};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    DeleteTopicState, DeleteTopicsRequest, DescribeConfigsRequest, DescribeConfigsResource,
    MetadataResponseTopic,
};
use serde::Serialize;

const DELETE_ENABLE: &str = "delete.topic.enable";
const DELETE_INTERNAL_ENABLE: &str = "highwater.delete.internal.topic.enable";

/// The outcome of deleting topics.
#[derive(Debug, Serialize)]
pub struct Deleted {
    pub deleted: Vec<String>,
    /// The topics that did not exist.
    pub missing: Vec<String>,
}

/// Deletes the topics, or none if one of them fails validation.
///
/// Returns the deleted topics, and an error for each of the others. With `if_exists`, a missing topic is not an error.
pub async fn delete(
    cluster: &Client,
    topics: &[String],
    if_exists: bool,
) -> Result<(Deleted, Vec<CliError>), CliError> {
    let topics = &distinct(topics);
    if topics.len() > 1 {
        let missing = if if_exists { IfMissing::Skip } else { IfMissing::Fail };
        preview(cluster, topics, missing).await.map_err(|error| with_note(error, "no topic was deleted"))?;
    }
    let state = |name: &String| DeleteTopicState { name: Some(name.clone()), ..Default::default() };
    let request = DeleteTopicsRequest {
        topics: topics.iter().map(state).collect(),
        topic_names: topics.clone(),
        timeout_ms: TIMEOUT_MS,
    };
    let response = cluster.send_to_controller(&request).await;
    let response = response
        .map_err(|error| CliError::call("the deletion has failed, or its outcome is unknown", &error))?;
    let mut outcome = Deleted { deleted: Vec::new(), missing: Vec::new() };
    let mut failures = Vec::new();
    for result in response.responses {
        let name = result.name.unwrap_or_default();
        match result.error_code {
            ErrorCode::None => outcome.deleted.push(name),
            ErrorCode::UnknownTopicOrPartition if if_exists => outcome.missing.push(name),
            ErrorCode::UnknownTopicOrPartition => {
                failures.push(CliError::no_topic(&name).with_nearest_topic(cluster).await);
            }
            code => {
                let context = format!("topic {name} was not deleted");
                failures.push(CliError::refused(context, code, result.error_message));
            }
        }
    }
    Ok((outcome, failures))
}

/// Returns what [`delete`] would do. DeleteTopics has no `validate_only` field, so this repeats the controller's checks.
pub async fn preview(cluster: &Client, topics: &[String], missing: IfMissing) -> Result<Deleted, CliError> {
    let operations = AuthorizedOperations::of_cluster(cluster).await?;
    let disabled = disabled_settings(cluster, operations).await.unwrap_or_default();
    let mut outcome = Deleted { deleted: Vec::new(), missing: Vec::new() };
    let mut failures = Vec::new();
    let topics = permissions::describe_topics(cluster, topics).await?;
    let has_denial = topics.iter().any(|topic| permissions::check_topic(topic, Operation::Delete).is_err());
    let may_override = has_denial && may_have_cluster_override(cluster, operations).await;
    for topic in topics {
        let name = topic.name.clone().unwrap_or_default();
        if let Err(denial) = permissions::check_topic(&topic, Operation::Delete)
            && !may_override
        {
            failures.push(denial);
        } else if let Err(error) = check_deletable(&topic, &disabled) {
            failures.push(error);
        } else if !matches!(
            topic.error_code,
            ErrorCode::UnknownTopicOrPartition | ErrorCode::InvalidTopicException
        ) {
            outcome.deleted.push(name);
        } else if missing == IfMissing::Skip {
            outcome.missing.push(name);
        } else {
            failures.push(CliError::no_topic(&name).with_nearest_topic(cluster).await);
        }
    }
    CliError::combine(failures).map(|()| outcome)
}

fn check_deletable(topic: &MetadataResponseTopic, disabled: &[String]) -> Result<(), CliError> {
    let is_disabled = |setting| disabled.iter().any(|name| name == setting);
    let reason = if is_disabled(DELETE_ENABLE) {
        format!("the cluster deletes no topics until its brokers start with {DELETE_ENABLE}=true")
    } else if topic.topic_id.0 == SCHEMAS_TOPIC_ID.0 {
        "records need its schemas\n  `highwater schema delete` removes subjects".to_owned()
    } else if topic.is_internal && is_disabled(DELETE_INTERNAL_ENABLE) {
        format!(
            "it holds the state of clients\n  `highwater config set {DELETE_INTERNAL_ENABLE}=true` allows that loss"
        )
    } else {
        return Ok(());
    };
    Err(CliError::new(format!(
        "topic {} cannot be deleted: {reason}",
        topic.name.as_deref().unwrap_or_default()
    )))
}

/// Returns the deletion settings that are `false`, or `None` if the caller cannot read them.
async fn disabled_settings(cluster: &Client, operations: AuthorizedOperations) -> Option<Vec<String>> {
    if operations.excludes(Operation::DescribeConfigs) {
        return None;
    }
    let broker = cluster.brokers().into_keys().next()?;
    let resource = DescribeConfigsResource {
        resource_type: configs::BROKER,
        resource_name: broker.0.to_string(),
        configuration_keys: Some(vec![DELETE_ENABLE.to_owned(), DELETE_INTERNAL_ENABLE.to_owned()]),
    };
    let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    let settings = cluster.send_to(broker, &request).await.ok()?.results.pop()?.configs.into_iter();
    Some(
        settings
            .filter(|setting| setting.value.as_deref() == Some("false"))
            .map(|setting| setting.name)
            .collect(),
    )
}

/// Whether an ACL may give the caller the delete permission on the cluster. That permission covers every topic,
/// but KIP-430 does not report it.
async fn may_have_cluster_override(cluster: &Client, operations: AuthorizedOperations) -> bool {
    let may_grant = |acl: &Acl| {
        let may_have_all = acl.operation == Operation::All && !operations.excludes(Operation::Alter);
        acl.resource_type == ResourceType::Cluster
            && acl.permission == Permission::Allow
            && (acl.operation == Operation::Delete || may_have_all)
    };
    !operations.excludes(Operation::Describe)
        && access::rules(cluster).await.is_ok_and(|acls| acls.iter().any(may_grant))
}
