//! Settings of topics, brokers and groups, changed over the wire (KIP-339).

use crate::CliError;
use crate::client::Client;
use crate::groups::settings::GROUP;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    AlterConfigsResourceResponse, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsRequestAlterableConfig, IncrementalAlterConfigsRequestResource,
};

/// Kafka's resource type of a topic.
pub const TOPIC: i8 = 2;
/// Kafka's resource type of a broker.
pub const BROKER: i8 = 4;

const SET: i8 = 0;
const DELETE: i8 = 1;

/// The operation that gives a setting a value.
pub fn set(name: &str, value: impl Into<String>) -> IncrementalAlterConfigsRequestAlterableConfig {
    let (name, value) = (name.to_owned(), Some(value.into()));
    IncrementalAlterConfigsRequestAlterableConfig { name, config_operation: SET, value }
}

/// The operation that gives a setting its default again.
pub fn unset(name: &str) -> IncrementalAlterConfigsRequestAlterableConfig {
    let name = name.to_owned();
    IncrementalAlterConfigsRequestAlterableConfig { name, config_operation: DELETE, value: None }
}

/// Builds the part of an IncrementalAlterConfigs request that changes one topic, broker or group.
pub const fn resource(
    resource_type: i8,
    resource_name: String,
    configs: Vec<IncrementalAlterConfigsRequestAlterableConfig>,
) -> IncrementalAlterConfigsRequestResource {
    IncrementalAlterConfigsRequestResource { resource_type, resource_name, configs }
}

/// Sends the changes to the controller, and returns its response for each resource. `context` prefixes the error if the
/// request fails.
pub async fn alter(
    client: &Client,
    context: &str,
    resources: Vec<IncrementalAlterConfigsRequestResource>,
    validate_only: bool,
) -> Result<Vec<AlterConfigsResourceResponse>, CliError> {
    let request = IncrementalAlterConfigsRequest { resources, validate_only };
    let response =
        client.send_to_controller(&request).await.map_err(|error| CliError::call(context, &error))?;
    Ok(response.responses)
}

/// Sets and unsets settings of one topic or group.
pub async fn alter_one(
    client: &Client,
    (resource_type, name): (i8, &str),
    changes: Vec<IncrementalAlterConfigsRequestAlterableConfig>,
    validate_only: bool,
) -> Result<(), CliError> {
    let kind = if resource_type == GROUP { "group" } else { "topic" };
    let context = format!("{kind} {name} was not altered");
    let resource = resource(resource_type, name.to_owned(), changes);
    let responses = alter(client, &context, vec![resource], validate_only).await?;
    match responses.into_iter().find(|response| response.error_code.is_error()) {
        Some(refused) if refused.error_code == ErrorCode::UnknownTopicOrPartition => {
            Err(CliError::no_topic(name))
        }
        Some(refused) => {
            let error = CliError::refused(context, refused.error_code, refused.error_message);
            Err(error.with_suffix(advice(kind, refused.error_code)))
        }
        None => Ok(()),
    }
}

/// Returns a hint on how to list the valid settings, if `code` reports an invalid one.
pub fn advice(kind: &str, code: ErrorCode) -> String {
    match code {
        ErrorCode::InvalidConfig => format!("\n  `highwater config explain --{kind}s` lists them"),
        _ => String::new(),
    }
}
