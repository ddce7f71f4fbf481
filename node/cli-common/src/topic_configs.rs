//! A topic's settings over the wire.

use crate::alter as settings;
use highwater_protocol::messages::{DescribeConfigsRequest, DescribeConfigsResource};
use highwater_report::CliError;
use highwater_report::client::Client;
use serde::Serialize;

/// KIP-226's `DYNAMIC_TOPIC_CONFIG`: the topic says so itself.
const SOURCE_TOPIC: i8 = 1;

/// A setting as it holds for a topic.
#[derive(Clone, Debug, Serialize)]
pub struct Setting {
    /// The setting's name.
    pub name: String,
    /// Its value, if it has one.
    pub value: Option<String>,
    /// Who says so: `topic`, `broker` or `default`.
    pub source: &'static str,
}

impl Setting {
    /// Whether the topic sets it itself.
    pub fn is_of_topic(&self) -> bool {
        self.source == "topic"
    }
}

/// All settings of a topic by name.
pub async fn describe(cluster: &Client, topic: &str) -> Result<Vec<Setting>, CliError> {
    let resource = DescribeConfigsResource {
        resource_type: settings::TOPIC,
        resource_name: topic.into(),
        configuration_keys: None,
    };
    let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    let what = format!("the settings of topic {topic} cannot be read");
    let answer = cluster.send(&request).await.map_err(|error| CliError::call(&what, &error))?;
    let Some(result) = answer.results.into_iter().next() else { return Ok(Vec::new()) };
    if result.error_code.is_error() {
        return Err(CliError::refused(what, result.error_code, result.error_message));
    }
    let setting = |config: highwater_protocol::messages::DescribeConfigsResourceResult| Setting {
        name: config.name,
        value: config.value,
        source: match config.config_source {
            SOURCE_TOPIC => "topic",
            5 => "default",
            _ => "broker",
        },
    };
    let mut settings: Vec<_> = result.configs.into_iter().map(setting).collect();
    settings.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(settings)
}
