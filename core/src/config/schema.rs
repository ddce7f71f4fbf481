//! The set of setting definitions for each resource type (topic, group, client metrics, broker), with lookup by
//! name.

use super::{definition::Definition, suggest, tables};
use crate::security::is_for_listeners;
use crate::security::sasl::Mechanism;
use std::fmt;

/// The definitions of all topic settings.
pub const TOPIC: Schema = Schema { kind: "topic", tables: tables::TOPIC };

/// The definitions of all group settings.
pub const GROUP: Schema = Schema { kind: "group", tables: tables::GROUP };

/// The definitions of all settings of client metrics subscriptions.
pub const CLIENT_METRICS: Schema = Schema { kind: "client metrics", tables: tables::CLIENT_METRICS };

/// The definitions of all broker settings.
pub const BROKER: Schema = Schema { kind: "broker", tables: tables::BROKER };

/// The definitions of all settings of one resource type, such as topics or brokers.
#[derive(Clone, Copy, Debug)]
pub struct Schema {
    kind: &'static str,
    tables: &'static [&'static [Definition]],
}

/// The error for a setting name that is not defined for the resource type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnknownName {
    /// The resource type in lower case, such as `topic` or `broker`.
    pub kind: &'static str,
    /// The unknown setting name.
    pub name: String,
    /// The most similar defined name, if one is close enough to suggest.
    pub suggestion: Option<&'static str>,
}

impl fmt::Display for UnknownName {
    /// Writes the unknown setting's name, followed by the suggested name if there is one.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Unknown {} config name: {}", self.kind, self.name)?;
        match self.suggestion {
            Some(suggestion) => write!(f, " (did you mean {suggestion}?)"),
            None => Ok(()),
        }
    }
}

impl std::error::Error for UnknownName {}

impl Schema {
    /// Returns all definitions, table by table, and in alphabetical order within each table.
    pub fn definitions(&self) -> impl Iterator<Item = &'static Definition> + use<> {
        self.tables.iter().flat_map(|table| table.iter())
    }

    /// Returns the definition of the setting `name`. A listener prefix is ignored:
    /// `listener.name.external.ssl.keystore.location` resolves to `ssl.keystore.location` (KIP-103).
    pub fn definition(&self, name: &str) -> Option<&'static Definition> {
        self.tables
            .iter()
            .find_map(|table| table.binary_search_by(|d| d.name.cmp(name)).ok().map(|at| &table[at]))
            .or_else(|| self.definition(without_mechanism(listener_setting(name)?.1)))
    }

    /// Returns the definition of the setting `name`, or an error that suggests a similar name.
    pub fn lookup(&self, name: &str) -> Result<&'static Definition, UnknownName> {
        self.definition(name).ok_or_else(|| UnknownName {
            kind: self.kind,
            name: name.to_owned(),
            suggestion: suggest::nearest(name, self.definitions().map(|d| d.name)),
        })
    }
}

/// Strips the SASL mechanism from `MECHANISM.SETTING`, a form that may follow a listener prefix. Returns any
/// other name unchanged.
fn without_mechanism(name: &str) -> &str {
    let split = name
        .split_once('.')
        .filter(|(mechanism, setting)| Mechanism::of(mechanism).is_ok() && is_for_listeners(setting));
    split.map_or(name, |(_, setting)| setting)
}

/// Splits `listener.name.LISTENER.SETTING` into the listener and the setting. Returns `None` for a name of any
/// other form.
pub(super) fn listener_setting(name: &str) -> Option<(&str, &str)> {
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
                assert!(table.is_sorted_by(|a, b| a.name < b.name), "{}", schema.kind);
            }
            let mut names: Vec<_> = schema.definitions().map(|d| d.name).collect();
            let count = names.len();
            names.sort_unstable();
            names.dedup();
            assert_eq!(names.len(), count);
        }
        // The terms: Apache Kafka 4.3's 33, 17, 3 and 360 settings; Kafka 4.4's additions for dead letters,
        // warm-up replicas and delayed uploads; Highwater's own; and Aiven's.
        assert_eq!(TOPIC.definitions().count(), 33 + 1 + 2 + 1);
        assert_eq!(GROUP.definitions().count(), 17 + 2 + 3 + 4);
        assert_eq!(CLIENT_METRICS.definitions().count(), 3);
        assert_eq!(BROKER.definitions().count(), 360 + 2 + 5 + 4 + 2 + 73 + 8);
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
    fn a_setting_may_be_for_one_listener() {
        let name = BROKER.definition("listener.name.external.ssl.keystore.location").map(|d| d.name);
        assert_eq!(name, Some("ssl.keystore.location"));
        assert!(BROKER.definition("listener.name.listener.name.a.ssl.protocol").is_none());
        assert!(BROKER.definition("listener.name.external").is_none());
    }

    #[test]
    fn unknown_names_come_back_with_what_was_meant() {
        let error = TOPIC.lookup("retention.mss").expect_err("the name is misspelt");
        assert_eq!(
            error.to_string(),
            "Unknown topic config name: retention.mss (did you mean retention.ms?)"
        );
        let error = TOPIC.lookup("no.such.setting").expect_err("the setting does not exist");
        assert_eq!(error.to_string(), "Unknown topic config name: no.such.setting");
    }
}
