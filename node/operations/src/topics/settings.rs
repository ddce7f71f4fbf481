//! A topic's settings over the wire.

use crate::client::Client;
use crate::{CliError, configs};
use highwater_core::config::{ConfigLayers, ConfigMap, TOPIC};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResourceResult,
};
use serde::Serialize;

/// KIP-226's `DYNAMIC_TOPIC_CONFIG`: a topic-level override.
const SOURCE_TOPIC: i8 = 1;
/// KIP-226's `DEFAULT_CONFIG`: the built-in default.
const SOURCE_DEFAULT: i8 = 5;

/// The effective value of a topic setting.
#[derive(Clone, Debug, Serialize)]
pub struct Setting {
    /// The setting's name.
    pub name: String,
    /// Its value, if it has one.
    pub value: Option<String>,
    /// The source of the value: `topic`, `broker` or `default`.
    pub source: &'static str,
    /// The value that holds unless the topic sets one.
    #[serde(skip)]
    pub inherited: Option<String>,
    /// The broker's description of the setting.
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
    let context = format!("the settings of topic {topic} cannot be read");
    let response = cluster.send(&request).await.map_err(|error| CliError::call(&context, &error))?;
    let Some(result) = response.results.into_iter().next() else { return Ok(Vec::new()) };
    if result.error_code == ErrorCode::UnknownTopicOrPartition {
        return Err(CliError::no_topic(topic));
    }
    if result.error_code.is_error() {
        return Err(CliError::refused(context, result.error_code, result.error_message));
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

/// Returns the value without the topic's override. Broker-level synonyms may use other units, such as hours, so this
/// resolves them with the broker's own logic.
fn inherited(config: &DescribeConfigsResourceResult) -> Option<String> {
    if config.config_source != SOURCE_TOPIC {
        return config.value.clone();
    }
    let mut of_broker = ConfigMap::new();
    // Synonyms are ordered by descending precedence, so insert the first one last.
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
