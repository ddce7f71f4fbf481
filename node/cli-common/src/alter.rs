//! Settings of topics, brokers and groups, changed over the wire (KIP-339).

use clap::Args;
use highwater_core::sorted::SortedMap;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    AlterConfigsResourceResponse, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsRequestAlterableConfig, IncrementalAlterConfigsRequestResource,
};
use highwater_report::CliError;
use highwater_report::client::Client;
use highwater_report::groups::settings::GROUP;
use serde::Serialize;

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

/// Flags that change settings.
#[derive(Debug, Args)]
pub struct ChangeArgs {
    /// Change a setting; may be repeated
    #[arg(short, long = "config", value_name = "NAME=VALUE", value_parser = parse_setting)]
    configs: Vec<(String, String)>,
    /// Take the broker's value of a setting again; may be repeated
    #[arg(short, long = "unset", value_name = "NAME")]
    unset: Vec<String>,
    /// Only ask the cluster whether it would do this
    #[arg(long)]
    pub dry_run: bool,
}

impl ChangeArgs {
    /// Whether the flags change nothing.
    pub const fn is_empty(&self) -> bool {
        self.configs.is_empty() && self.unset.is_empty()
    }

    /// The operations that the flags ask for.
    pub fn requested(&self) -> Vec<IncrementalAlterConfigsRequestAlterableConfig> {
        let sets = self.configs.iter().map(|(name, value)| set(name, value));
        sets.chain(self.unset.iter().map(|name| unset(name))).collect()
    }

    /// The same changes, for the command's output.
    pub fn told(&self) -> Changes<'_> {
        let set = self.configs.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        Changes { dry_run: self.dry_run, set, unset: &self.unset }
    }
}

/// What was changed, as a command prints it.
#[derive(Debug, Serialize)]
pub struct Changes<'a> {
    dry_run: bool,
    set: SortedMap<&'a str, &'a str>,
    unset: &'a [String],
}

impl Changes<'_> {
    /// `before` stands in front of the settings.
    pub fn line(&self, kind: &str, name: &str, before: Option<String>) -> String {
        let verb = if self.dry_run { "could be altered" } else { "altered" };
        let sets = self.set.iter().map(|(name, value)| format!("{name}={value}"));
        let unset = self.unset.iter().map(|name| format!("{name} unset"));
        let changes: Vec<String> = before.into_iter().chain(sets).chain(unset).collect();
        format!("{kind} {name} {verb}: {}\n", changes.join(", "))
    }
}

/// Reads `NAME=VALUE`.
pub fn parse_setting(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.trim().is_empty() => Ok((name.trim().to_owned(), value.to_owned())),
        _ => Err("a setting is NAME=VALUE, such as retention.ms=3600000".to_owned()),
    }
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
        Some(refused) => {
            let error = CliError::refused(what, refused.error_code, refused.error_message);
            Err(CliError::new(format!("{error}{}", advice(kind, refused.error_code))))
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
