//! Deleting topics.

use super::TIMEOUT_MS;
use crate::CliError;
use crate::client::Client;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{DeleteTopicState, DeleteTopicsRequest};
use serde::Serialize;

/// The topics that are gone.
#[derive(Debug, Serialize)]
pub struct Deleted {
    pub deleted: Vec<String>,
    /// Those that were not there.
    pub missing: Vec<String>,
}

/// Returns those that are gone, and why each of the others is not. With `if_exists` a missing one is no failure.
pub async fn delete(
    cluster: &Client,
    topics: &[String],
    if_exists: bool,
) -> Result<(Deleted, Vec<String>), CliError> {
    let state = |name: &String| DeleteTopicState { name: Some(name.clone()), ..Default::default() };
    let request = DeleteTopicsRequest {
        topics: topics.iter().map(state).collect(),
        topic_names: topics.to_vec(),
        timeout_ms: TIMEOUT_MS,
    };
    let answer = cluster.send_to_controller(&request).await;
    let answer = answer.map_err(|error| CliError::call("no topic was deleted", &error))?;
    let mut outcome = Deleted { deleted: Vec::new(), missing: Vec::new() };
    let mut failures = Vec::new();
    for result in answer.responses {
        let name = result.name.unwrap_or_default();
        match result.error_code {
            ErrorCode::None => outcome.deleted.push(name),
            ErrorCode::UnknownTopicOrPartition if if_exists => outcome.missing.push(name),
            ErrorCode::UnknownTopicOrPartition => {
                failures.push(CliError::no_topic(&name).with_nearest_topic(cluster).await.to_string());
            }
            code => {
                let what = format!("topic {name} was not deleted");
                failures.push(CliError::refused(what, code, result.error_message).to_string());
            }
        }
    }
    Ok((outcome, failures))
}
