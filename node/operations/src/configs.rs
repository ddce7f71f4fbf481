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

/// The operations on one topic, broker or group.
pub const fn resource(
    resource_type: i8,
    resource_name: String,
    configs: Vec<IncrementalAlterConfigsRequestAlterableConfig>,
) -> IncrementalAlterConfigsRequestResource {
    IncrementalAlterConfigsRequestResource { resource_type, resource_name, configs }
}

/// Has the controller change them. Returns its answer for each resource; `what` fails if there is none.
pub async fn alter(
    client: &Client,
    what: &str,
    resources: Vec<IncrementalAlterConfigsRequestResource>,
    validate_only: bool,
) -> Result<Vec<AlterConfigsResourceResponse>, CliError> {
    let request = IncrementalAlterConfigsRequest { resources, validate_only };
    let answer = client.send_to_controller(&request).await.map_err(|error| CliError::call(what, &error))?;
    Ok(answer.responses)
}

/// Sets and unsets settings of one topic or group.
pub async fn alter_one(
    client: &Client,
    (resource_type, name): (i8, &str),
    changes: Vec<IncrementalAlterConfigsRequestAlterableConfig>,
    validate_only: bool,
) -> Result<(), CliError> {
    let kind = if resource_type == GROUP { "group" } else { "topic" };
    let what = format!("{kind} {name} was not altered");
    let resource = resource(resource_type, name.to_owned(), changes);
    let answers = alter(client, &what, vec![resource], validate_only).await?;
    match answers.into_iter().find(|answer| answer.error_code.is_error()) {
        Some(refused) if refused.error_code == ErrorCode::UnknownTopicOrPartition => {
            Err(CliError::no_topic(name))
        }
        Some(refused) => {
            let error = CliError::refused(what, refused.error_code, refused.error_message);
            Err(error.with_suffix(advice(kind, refused.error_code)))
        }
        None => Ok(()),
    }
}

/// Where to read what settings there are, if one of them was refused.
pub fn advice(kind: &str, code: ErrorCode) -> String {
    match code {
        ErrorCode::InvalidConfig => format!("\n  `highwater config explain --{kind}s` shows what there is"),
        _ => String::new(),
    }
}
