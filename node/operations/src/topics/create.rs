//! Creating topics.

use super::TIMEOUT_MS;
use crate::CliError;
use crate::change::{ChangeMode, with_note};
use crate::client::Client;
use crate::configs::advice;
use highwater_client::ClientError;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    CreatableTopic, CreatableTopicConfig, CreatableTopicResult, CreateTopicsRequest,
};
use serde::Serialize;

/// A request to create topics with identical settings.
#[derive(Debug)]
pub struct NewTopics {
    /// Their names.
    pub topics: Vec<String>,
    /// `None` for the broker's default.
    pub partitions: Option<i32>,
    /// `None` for the broker's default.
    pub replication_factor: Option<i16>,
    /// Their own settings.
    pub configs: Vec<(String, String)>,
    /// Whether to succeed if a topic already exists.
    pub if_not_exists: bool,
    /// Whether to only validate the request.
    pub dry_run: bool,
}

/// A topic that exists now, or that passed a dry run.
#[derive(Debug, Serialize)]
pub struct CreatedTopic {
    name: String,
    /// False if it was there already.
    created: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    partitions: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replication_factor: Option<i16>,
}

const UNKNOWN_OUTCOME: &str = "may or may not have been created (see `highwater topic list`)";

/// Creates the topics if all of them are valid. If the controller then creates only some, returns those, and an error
/// for each of the others.
pub async fn create(
    cluster: &Client,
    new_topics: &NewTopics,
) -> Result<(Vec<CreatedTopic>, Vec<CliError>), CliError> {
    if !new_topics.dry_run && new_topics.topics.len() > 1 {
        let (_, failures) = send(cluster, new_topics, ChangeMode::DryRun).await?;
        CliError::combine(failures).map_err(|error| with_note(error, "no topic was created"))?;
    }
    let mode = if new_topics.dry_run { ChangeMode::DryRun } else { ChangeMode::Apply };
    let (created, failures) = send(cluster, new_topics, mode).await?;
    if new_topics.dry_run {
        return CliError::combine(failures).map(|()| (created, Vec::new()));
    }
    Ok((created, failures))
}

async fn send(
    cluster: &Client,
    new_topics: &NewTopics,
    mode: ChangeMode,
) -> Result<(Vec<CreatedTopic>, Vec<CliError>), CliError> {
    let response = cluster.send_to_controller(&request(new_topics, mode)).await;
    let response = response.map_err(|error| match error {
        ClientError::Io(_) | ClientError::TimedOut | ClientError::Closed if !mode.is_dry_run() => {
            CliError::call(format!("the topics {UNKNOWN_OUTCOME}"), &error)
        }
        _ => CliError::call("no topic was created", &error),
    })?;
    let mut created = Vec::new();
    let mut failures = Vec::new();
    for result in response.topics {
        match result.error_code {
            ErrorCode::None => created.push(CreatedTopic::new(&result, true)),
            ErrorCode::TopicAlreadyExists if new_topics.if_not_exists => {
                created.push(CreatedTopic::new(&result, false));
            }
            code => {
                // A controller that times out or loses its leadership may still commit the records that it has appended.
                let is_unknown = matches!(code, ErrorCode::RequestTimedOut | ErrorCode::NotController);
                let outcome =
                    if is_unknown && !mode.is_dry_run() { UNKNOWN_OUTCOME } else { "was not created" };
                let context = format!("topic {} {outcome}", result.name);
                let error = CliError::refused(context, code, result.error_message);
                failures.push(error.with_suffix(advice("topic", code)));
            }
        }
    }
    Ok((created, failures))
}

fn request(new_topics: &NewTopics, mode: ChangeMode) -> CreateTopicsRequest {
    let configs = new_topics.configs.iter();
    let configs: Vec<_> = configs
        .map(|(name, value)| CreatableTopicConfig { name: name.clone(), value: Some(value.clone()) })
        .collect();
    let topic = |name: &String| CreatableTopic {
        name: name.clone(),
        // -1 selects the broker's default (KIP-464).
        num_partitions: new_topics.partitions.unwrap_or(-1),
        replication_factor: new_topics.replication_factor.unwrap_or(-1),
        assignments: Vec::new(),
        configs: configs.clone(),
    };
    CreateTopicsRequest {
        topics: new_topics.topics.iter().map(topic).collect(),
        timeout_ms: TIMEOUT_MS,
        validate_only: mode.is_dry_run(),
    }
}

impl CreatedTopic {
    fn new(result: &CreatableTopicResult, created: bool) -> Self {
        Self {
            name: result.name.clone(),
            created,
            id: (!result.topic_id.is_zero()).then(|| result.topic_id.to_string()),
            partitions: (result.num_partitions > 0).then_some(result.num_partitions),
            replication_factor: (result.replication_factor > 0).then_some(result.replication_factor),
        }
    }

    /// Formats the outcome for the terminal.
    pub fn line(&self, dry_run: bool) -> String {
        let Self { name, partitions, replication_factor, .. } = self;
        if !self.created {
            return format!("topic {name} is there already\n");
        }
        let verb = if dry_run { "could be created" } else { "created" };
        match (partitions, replication_factor) {
            (Some(partitions), Some(factor)) => {
                let many = if *partitions == 1 { "" } else { "s" };
                format!("topic {name} {verb}: {partitions} partition{many}, replication factor {factor}\n")
            }
            _ => format!("topic {name} {verb}\n"),
        }
    }
}
