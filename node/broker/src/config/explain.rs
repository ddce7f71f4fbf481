//! Provides the data for `highwater config explain`: each setting's meaning, value and origin.

use super::{NodeConfig, static_value};
use highwater_core::config::{BROKER, ConfigMap, GROUP, SupportLevel, TOPIC, group_synonym, topic_synonyms};
use serde::Serialize;

/// A broker setting's effective value, origin and documentation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SettingExplanation {
    pub name: String,
    /// The effective value; `None` if the setting has no value or is sensitive.
    pub value: Option<String>,
    /// The source that sets this setting by its own name: a file and line, a variable or a flag. Otherwise
    /// `default`, even if the value comes from a synonym such as `log.retention.hours`.
    pub source: String,
    /// The setting's support level: `implemented`, `accepted` or `refused`.
    pub class: &'static str,
    /// The setting's type, in upper case as Kafka writes it.
    pub kind: String,
    /// The setting's documentation.
    pub doc: &'static str,
}

/// The documentation and support level of a topic or group setting.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct TopicSetting {
    pub name: &'static str,
    /// The setting's support level: `honoured`, `accepted` (stored and displayed, but without effect yet) or
    /// `refused` (any value except the default is rejected).
    pub class: &'static str,
    /// The built-in default value, if the setting has one.
    pub default: Option<&'static str>,
    /// The broker settings that apply if the topic or group does not set a value, highest precedence first.
    pub broker_settings: Vec<&'static str>,
    /// The setting's documentation.
    pub doc: &'static str,
}

/// Explains every broker setting and every configured override for a listener, in alphabetical order.
pub fn explain(config: &NodeConfig) -> Vec<SettingExplanation> {
    let empty = ConfigMap::new();
    let explanation = |definition: &'static highwater_core::config::SettingDefinition| {
        let value = static_value(&config.fixed, &empty, definition);
        let origin = config.origins.get(definition.name);
        SettingExplanation {
            name: definition.name.to_owned(),
            value: value.text.filter(|_| !definition.is_sensitive()).map(|text| text.into_owned()),
            source: origin.map_or_else(|| "default".to_owned(), ToString::to_string),
            class: definition.class.name(),
            kind: definition.kind.to_string(),
            doc: definition.doc,
        }
    };
    let mut explanations: Vec<_> = BROKER.definitions().map(explanation).collect();
    for (name, origin) in config.origins.iter().filter(|(name, _)| name.starts_with("listener.name.")) {
        let Some(definition) = BROKER.definition(name) else { continue };
        let value = if definition.is_sensitive() { None } else { config.fixed.get(name).cloned() };
        explanations.push(SettingExplanation {
            name: name.clone(),
            value,
            source: origin.to_string(),
            ..explanation(definition)
        });
    }
    explanations.sort_by(|left, right| left.name.cmp(&right.name));
    explanations
}

/// Returns every topic setting, in alphabetical order.
pub fn topic_settings() -> Vec<TopicSetting> {
    resource_settings(&TOPIC, |name| topic_synonyms(name).iter().map(|synonym| synonym.name).collect())
}

/// Returns every group setting, in alphabetical order.
pub fn group_settings() -> Vec<TopicSetting> {
    resource_settings(&GROUP, |name| group_synonym(name).into_iter().collect())
}

fn resource_settings(
    schema: &highwater_core::config::ConfigSchema,
    broker_settings: impl Fn(&str) -> Vec<&'static str>,
) -> Vec<TopicSetting> {
    let setting = |definition: &'static highwater_core::config::SettingDefinition| TopicSetting {
        name: definition.name,
        class: match definition.class {
            SupportLevel::Implemented => "honoured",
            other => other.name(),
        },
        default: definition.default,
        broker_settings: broker_settings(definition.name),
        doc: definition.doc,
    };
    schema.definitions().map(setting).collect()
}
