//! Resolves the effective value of a setting and its source. In order of precedence, the sources are: an
//! override on the topic, group or subscription, the dynamic broker configuration, the static broker
//! configuration, and the default.

use super::definition::Definition;
use super::synonyms::{Convert, broker_synonyms, group_synonym, topic_synonyms};
use super::{BROKER, SynonymOf};
use std::borrow::Cow;
use std::collections::BTreeMap;

/// A map from setting names to their unparsed values.
pub type ConfigMap = BTreeMap<String, String>;

/// The source of a setting's value. The discriminant is the source's code in DescribeConfigs responses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(i8)]
pub enum ConfigSource {
    /// An override on the topic.
    Topic = 1,
    /// The dynamic configuration of this broker.
    DynamicBroker = 2,
    /// The dynamic cluster-wide default for all brokers.
    DynamicDefaultBroker = 3,
    /// The static configuration, read at startup from a file, the environment or the command line.
    StaticBroker = 4,
    /// The built-in default; the setting is not configured anywhere.
    Default = 5,
    /// The log level of a broker logger.
    BrokerLogger = 6,
    /// An override on the client metrics subscription.
    ClientMetrics = 7,
    /// An override on the group.
    Group = 8,
}

/// The effective value of a setting, together with its source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Value<'a> {
    /// The unparsed value; `None` is Kafka's `null`.
    pub text: Option<Cow<'a, str>>,
    /// The configuration layer that supplied the value.
    pub source: ConfigSource,
}

/// One candidate for a setting's value, as listed among the synonyms in a DescribeConfigs response. In such a
/// list the effective value comes first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Synonym {
    /// The name of the setting that supplies this candidate value.
    pub name: &'static str,
    /// The value in the unit of the named setting, without conversion.
    pub value: String,
    /// The configuration layer that supplied the value.
    pub source: ConfigSource,
}

/// The three layers of one broker's configuration, from which effective values are resolved. The fields are in
/// order of decreasing precedence.
#[derive(Clone, Copy, Debug)]
pub struct Layers<'a> {
    /// The dynamic configuration of this broker.
    pub dynamic: &'a ConfigMap,
    /// The dynamic cluster-wide defaults for all brokers.
    pub dynamic_default: &'a ConfigMap,
    /// The static configuration, read at startup from a file, the environment or the command line.
    pub fixed: &'a ConfigMap,
}

impl<'a> Layers<'a> {
    /// Returns the effective value of a broker setting.
    pub fn broker(&self, definition: &Definition) -> Value<'a> {
        let family = broker_synonyms(definition.name);
        let found = if family.is_empty() {
            self.find(definition.name).map(|(text, source)| Value { text: Some(text.into()), source })
        } else {
            self.find_in(&from(family, definition.name))
        };
        found.unwrap_or_else(|| default(definition))
    }

    /// Returns the effective value of a topic setting for a topic with the given overrides.
    pub fn topic(&self, overrides: &'a ConfigMap, definition: &Definition) -> Value<'a> {
        own(overrides, definition, ConfigSource::Topic)
            .or_else(|| self.find_in(topic_synonyms(definition.name)))
            .unwrap_or_else(|| default(definition))
    }

    /// Returns the effective value of a group setting for a group with the given overrides.
    pub fn group(&self, overrides: &'a ConfigMap, definition: &Definition) -> Value<'a> {
        let of_broker = || self.find(group_synonym(definition.name)?);
        own(overrides, definition, ConfigSource::Group)
            .or_else(|| of_broker().map(|(text, source)| Value { text: Some(text.into()), source }))
            .unwrap_or_else(|| default(definition))
    }

    /// Returns all configured and default values that could apply to a broker setting, highest precedence
    /// first.
    pub fn broker_synonyms(&self, definition: &'static Definition) -> Vec<Synonym> {
        let alone = [SynonymOf { name: definition.name, convert: Convert::Same }];
        let family = from(broker_synonyms(definition.name), definition.name);
        self.all(if family.is_empty() { &alone } else { &family })
    }

    /// Returns all configured and default values that could apply to a topic setting, highest precedence first.
    pub(crate) fn topic_synonyms(
        &self,
        overrides: &ConfigMap,
        definition: &'static Definition,
    ) -> Vec<Synonym> {
        let own = own_synonym(overrides, definition, ConfigSource::Topic);
        own.into_iter().chain(self.all(topic_synonyms(definition.name))).collect()
    }

    /// Returns all configured and default values that could apply to a group setting, highest precedence first.
    pub(crate) fn group_synonyms(
        &self,
        overrides: &ConfigMap,
        definition: &'static Definition,
    ) -> Vec<Synonym> {
        let own = own_synonym(overrides, definition, ConfigSource::Group);
        let broker = group_synonym(definition.name).map(|name| SynonymOf { name, convert: Convert::Same });
        // A group setting without a broker synonym lists its own default.
        let alone = definition.default.filter(|_| broker.is_none()).map(|value| Synonym {
            name: definition.name,
            value: value.to_owned(),
            source: ConfigSource::Default,
        });
        own.into_iter().chain(self.all(broker.as_slice())).chain(alone).collect()
    }

    pub(crate) fn sources(&self) -> [(&'a ConfigMap, ConfigSource); 3] {
        [
            (self.dynamic, ConfigSource::DynamicBroker),
            (self.dynamic_default, ConfigSource::DynamicDefaultBroker),
            (self.fixed, ConfigSource::StaticBroker),
        ]
    }

    fn find(&self, name: &str) -> Option<(&'a str, ConfigSource)> {
        self.sources().into_iter().find_map(|(map, source)| map.get(name).map(|text| (text.as_str(), source)))
    }

    fn find_in(&self, synonyms: &[SynonymOf]) -> Option<Value<'a>> {
        self.sources().into_iter().find_map(|(map, source)| {
            synonyms.iter().find_map(|synonym| {
                let text = map.get(synonym.name)?;
                Some(Value { text: Some(synonym.convert.apply(text)), source })
            })
        })
    }

    fn all(&self, synonyms: &[SynonymOf]) -> Vec<Synonym> {
        let set = self.sources().into_iter().flat_map(|(map, source)| {
            synonyms.iter().filter_map(move |synonym| {
                map.get(synonym.name).map(|value| Synonym {
                    name: synonym.name,
                    value: value.clone(),
                    source,
                })
            })
        });
        let defaults = synonyms.iter().filter_map(|synonym| {
            let value = BROKER.definition(synonym.name)?.default?.to_owned();
            Some(Synonym { name: synonym.name, value, source: ConfigSource::Default })
        });
        set.chain(defaults).collect()
    }
}

/// Returns the effective value of a setting of a client metrics subscription: the override, or else the
/// default. These settings have no broker synonyms.
pub(crate) fn client_metrics<'a>(overrides: &'a ConfigMap, definition: &Definition) -> Value<'a> {
    own(overrides, definition, ConfigSource::ClientMetrics).unwrap_or_else(|| default(definition))
}

/// Returns the synonyms of a client metrics setting: only the subscription's override, if any. As in Kafka, the
/// default is not listed.
pub(crate) fn client_metrics_synonyms(
    overrides: &ConfigMap,
    definition: &'static Definition,
) -> Vec<Synonym> {
    own_synonym(overrides, definition, ConfigSource::ClientMetrics).into_iter().collect()
}

/// Returns the members of a synonym family that can supply the value of `name`. The family's first member
/// (`log.retention.ms`) falls back to all the others; any other member (`log.retention.hours`) uses only its
/// own value.
fn from(family: &'static [SynonymOf], name: &str) -> Vec<SynonymOf> {
    match family.first() {
        Some(first) if first.name == name => family.to_vec(),
        _ => family
            .iter()
            .filter(|synonym| synonym.name == name)
            .map(|synonym| SynonymOf { name: synonym.name, convert: Convert::Same })
            .collect(),
    }
}

fn own<'a>(overrides: &'a ConfigMap, definition: &Definition, source: ConfigSource) -> Option<Value<'a>> {
    overrides.get(definition.name).map(|text| Value { text: Some(text.into()), source })
}

fn own_synonym(
    overrides: &ConfigMap,
    definition: &'static Definition,
    source: ConfigSource,
) -> Option<Synonym> {
    let value = overrides.get(definition.name)?.clone();
    Some(Synonym { name: definition.name, value, source })
}

fn default(definition: &Definition) -> Value<'static> {
    Value { text: definition.default.map(Cow::Borrowed), source: ConfigSource::Default }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{GROUP, TOPIC};

    fn map(entries: &[(&str, &str)]) -> ConfigMap {
        entries.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect()
    }

    #[test]
    fn the_nearest_layer_wins() {
        let (dynamic, cluster) = (map(&[]), map(&[("log.retention.ms", "30")]));
        let fixed = map(&[("log.retention.hours", "1"), ("log.segment.bytes", "2000000")]);
        let layers = Layers { dynamic: &dynamic, dynamic_default: &cluster, fixed: &fixed };
        let nothing = map(&[]);
        let own = map(&[("retention.ms", "10")]);
        let value = |overrides, name| {
            let value = layers.topic(overrides, TOPIC.definition(name).expect("a topic setting"));
            (value.text.expect("the setting has a value").into_owned(), value.source)
        };
        assert_eq!(value(&own, "retention.ms"), ("10".to_owned(), ConfigSource::Topic));
        assert_eq!(value(&nothing, "retention.ms"), ("30".to_owned(), ConfigSource::DynamicDefaultBroker));
        assert_eq!(value(&nothing, "segment.bytes"), ("2000000".to_owned(), ConfigSource::StaticBroker));
        assert_eq!(value(&nothing, "segment.ms"), ("604800000".to_owned(), ConfigSource::Default));
    }

    #[test]
    fn synonyms_are_listed_strongest_first_in_their_own_units() {
        let (dynamic, cluster) = (map(&[]), map(&[("log.retention.ms", "30")]));
        let fixed = map(&[("log.retention.hours", "1")]);
        let layers = Layers { dynamic: &dynamic, dynamic_default: &cluster, fixed: &fixed };
        let own = map(&[("retention.ms", "10")]);
        let synonyms = layers.topic_synonyms(&own, TOPIC.definition("retention.ms").expect("a setting"));
        let shown: Vec<_> = synonyms.iter().map(|s| (s.name, s.value.as_str(), s.source)).collect();
        assert_eq!(
            shown,
            [
                ("retention.ms", "10", ConfigSource::Topic),
                ("log.retention.ms", "30", ConfigSource::DynamicDefaultBroker),
                ("log.retention.hours", "1", ConfigSource::StaticBroker),
                ("log.retention.hours", "168", ConfigSource::Default),
            ]
        );
    }

    #[test]
    fn broker_families_and_groups() {
        let empty = map(&[]);
        let fixed = map(&[("log.retention.minutes", "2"), ("group.consumer.session.timeout.ms", "10000")]);
        let layers = Layers { dynamic: &empty, dynamic_default: &empty, fixed: &fixed };
        let broker = |name| layers.broker(BROKER.definition(name).expect("a broker setting"));
        assert_eq!(broker("log.retention.ms").text.as_deref(), Some("120000"));
        assert_eq!(broker("log.retention.minutes").text.as_deref(), Some("2"));
        assert_eq!(broker("log.retention.hours").text.as_deref(), Some("168"));
        assert_eq!(broker("broker.rack").text, None);
        let timeout = GROUP.definition("consumer.session.timeout.ms").expect("a group setting");
        assert_eq!(layers.group(&empty, timeout).text.as_deref(), Some("10000"));
        assert_eq!(layers.group(&empty, timeout).source, ConfigSource::StaticBroker);
    }
}
