//! The set of setting definitions for each resource type (topic, group, client metrics, broker), with lookup by
//! name.

use super::{definition::SettingDefinition, suggest, tables};
use crate::security::is_per_listener;
use crate::security::sasl::Mechanism;
use std::fmt;

/// The definitions of all topic settings.
pub const TOPIC: ConfigSchema = ConfigSchema { resource_type: "topic", tables: tables::TOPIC };

/// The definitions of all group settings.
pub const GROUP: ConfigSchema = ConfigSchema { resource_type: "group", tables: tables::GROUP };

/// The definitions of all settings of client metrics subscriptions.
pub const CLIENT_METRICS: ConfigSchema =
    ConfigSchema { resource_type: "client metrics", tables: tables::CLIENT_METRICS };

/// The definitions of all broker settings.
pub const BROKER: ConfigSchema = ConfigSchema { resource_type: "broker", tables: tables::BROKER };

/// The definitions of all settings of one resource type, such as topics or brokers.
#[derive(Clone, Copy, Debug)]
pub struct ConfigSchema {
    resource_type: &'static str,
    tables: &'static [&'static [SettingDefinition]],
}

/// The error for a setting name that is not defined for the resource type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnknownSetting {
    /// The type of resource for which the setting was looked up, in lower case, such as `topic` or `broker`.
    pub resource_type: &'static str,
    /// The unknown setting name.
    pub name: String,
    /// The most similar defined name, if one is close enough to suggest.
    pub suggestion: Option<&'static str>,
}

impl fmt::Display for UnknownSetting {
    /// Writes the unknown setting's name, followed by the suggested name if there is one.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Unknown {} config name: {}", self.resource_type, self.name)?;
        match self.suggestion {
            Some(suggestion) => write!(f, " (did you mean {suggestion}?)"),
            None => Ok(()),
        }
    }
}

impl std::error::Error for UnknownSetting {}

impl ConfigSchema {
    /// Returns the definitions of all settings of this resource type. They are grouped by subject, such as logs
    /// or security, and sorted by name within each group.
    pub fn definitions(&self) -> impl Iterator<Item = &'static SettingDefinition> + use<> {
        self.tables.iter().flat_map(|table| table.iter())
    }

    /// Returns the definition of the setting `name`, or `None` if it is unknown. A listener prefix, and a SASL
    /// mechanism after it, are ignored: `listener.name.external.ssl.keystore.location` resolves to
    /// `ssl.keystore.location` (KIP-103).
    pub fn definition(&self, name: &str) -> Option<&'static SettingDefinition> {
        self.tables
            .iter()
            .find_map(|table| table.binary_search_by(|d| d.name.cmp(name)).ok().map(|index| &table[index]))
            .or_else(|| self.definition(strip_sasl_mechanism(split_listener_setting(name)?.1)))
    }

    /// Returns the definition of the setting `name`. For an unknown name, returns an error that suggests a
    /// similar name if there is one.
    pub fn lookup(&self, name: &str) -> Result<&'static SettingDefinition, UnknownSetting> {
        self.definition(name).ok_or_else(|| UnknownSetting {
            resource_type: self.resource_type,
            name: name.to_owned(),
            suggestion: suggest::nearest(name, self.definitions().map(|d| d.name)),
        })
    }
}

/// Strips the prefix from `MECHANISM.SETTING`, a form that may follow a listener prefix, if `MECHANISM` is a
/// known SASL mechanism and `SETTING` can be set per listener. Returns any other name unchanged.
fn strip_sasl_mechanism(name: &str) -> &str {
    let split = name
        .split_once('.')
        .filter(|(mechanism, setting)| Mechanism::from_name(mechanism).is_ok() && is_per_listener(setting));
    split.map_or(name, |(_, setting)| setting)
}

/// Splits `listener.name.LISTENER.SETTING` into the listener and the setting. Returns `None` for a name of any
/// other form.
pub(super) fn split_listener_setting(name: &str) -> Option<(&str, &str)> {
    let (listener, setting) = name.strip_prefix("listener.name.")?.split_once('.')?;
    (!listener.is_empty() && !setting.starts_with("listener.name.")).then_some((listener, setting))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_are_sorted_and_names_are_unique() {
        for schema in [TOPIC, GROUP, CLIENT_METRICS, BROKER] {
            for table in schema.tables {
                assert!(table.is_sorted_by(|a, b| a.name < b.name), "{}", schema.resource_type);
            }
            let mut names: Vec<_> = schema.definitions().map(|d| d.name).collect();
            let count = names.len();
            names.sort_unstable();
            names.dedup();
            assert_eq!(names.len(), count);
        }
        // The sums count Apache Kafka 4.4's settings, Highwater's own settings, and those of Aiven's tiered
        // storage plug-in. The last broker setting is Kafka 3's `zookeeper.connect`.
        assert_eq!(TOPIC.definitions().count(), 37 + 1);
        assert_eq!(GROUP.definitions().count(), 27 + 4);
        assert_eq!(CLIENT_METRICS.definitions().count(), 3);
        assert_eq!(BROKER.definitions().count(), 382 + 85 + 8 + 1);
    }

    #[test]
    fn every_setting_is_documented() {
        for schema in [TOPIC, GROUP, CLIENT_METRICS, BROKER] {
            for definition in schema.definitions() {
                assert!(definition.doc.ends_with('.'), "{}", definition.name);
            }
        }
    }

    #[test]
    fn listener_prefixed_names_resolve_to_their_setting() {
        let name = BROKER.definition("listener.name.external.ssl.keystore.location").map(|d| d.name);
        assert_eq!(name, Some("ssl.keystore.location"));
        assert!(BROKER.definition("listener.name.listener.name.a.ssl.protocol").is_none());
        assert!(BROKER.definition("listener.name.external").is_none());
    }

    #[test]
    fn unknown_names_are_reported_with_a_suggestion() {
        let error = TOPIC.lookup("retention.mss").expect_err("the name is misspelt");
        assert_eq!(
            error.to_string(),
            "Unknown topic config name: retention.mss (did you mean retention.ms?)"
        );
        let error = TOPIC.lookup("no.such.setting").expect_err("the setting does not exist");
        assert_eq!(error.to_string(), "Unknown topic config name: no.such.setting");
    }
}
