//! A topic's settings over the wire.

use crate::client::Client;
use crate::{CliError, configs};
use highwater_core::config::{ConfigLayers, ConfigMap, TOPIC};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResourceResult,
};
use serde::Serialize;

/// KIP-226's `DYNAMIC_TOPIC_CONFIG`: the topic says so itself.
const SOURCE_TOPIC: i8 = 1;
/// Its `DEFAULT_CONFIG`: nobody says anything.
const SOURCE_DEFAULT: i8 = 5;

/// A setting as it holds for a topic.
#[derive(Clone, Debug, Serialize)]
pub struct Setting {
    /// The setting's name.
    pub name: String,
    /// Its value, if it has one.
    pub value: Option<String>,
    /// Who says so: `topic`, `broker` or `default`.
    pub source: &'static str,
    /// The value that holds unless the topic sets one.
    #[serde(skip)]
    pub inherited: Option<String>,
    /// What it does, in the broker's words.
    #[serde(skip)]
    pub documentation: Option<String>,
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
        resource_type: configs::TOPIC,
        resource_name: topic.into(),
        configuration_keys: None,
    };
    let request = DescribeConfigsRequest {
        resources: vec![resource],
        include_synonyms: true,
        include_documentation: true,
    };
    let what = format!("the settings of topic {topic} cannot be read");
    let answer = cluster.send(&request).await.map_err(|error| CliError::call(&what, &error))?;
    let Some(result) = answer.results.into_iter().next() else { return Ok(Vec::new()) };
    if result.error_code == ErrorCode::UnknownTopicOrPartition {
        return Err(CliError::no_topic(topic));
    }
    if result.error_code.is_error() {
        return Err(CliError::refused(what, result.error_code, result.error_message));
    }
    let setting = |config: DescribeConfigsResourceResult| Setting {
        inherited: inherited(&config),
        documentation: config.documentation,
        name: config.name,
        value: config.value,
        source: match config.config_source {
            SOURCE_TOPIC => "topic",
            SOURCE_DEFAULT => "default",
            _ => "broker",
        },
    };
    let mut settings: Vec<_> = result.configs.into_iter().map(setting).collect();
    settings.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(settings)
}

/// The brokers' settings behind a topic's may have other units, such as hours. So they are resolved as a broker does it.
fn inherited(config: &DescribeConfigsResourceResult) -> Option<String> {
    if config.config_source != SOURCE_TOPIC {
        return config.value.clone();
    }
    let mut of_broker = ConfigMap::new();
    // The strongest comes first, and must win.
    for synonym in config.synonyms.iter().rev() {
        if ![SOURCE_TOPIC, SOURCE_DEFAULT].contains(&synonym.source)
            && let Some(value) = &synonym.value
        {
            of_broker.insert(synonym.name.clone(), value.clone());
        }
    }
    let none = ConfigMap::new();
    let layers = ConfigLayers { dynamic: &none, dynamic_default: &none, static_config: &of_broker };
    layers.topic(&none, TOPIC.definition(&config.name)?).text.map(String::from)
}
