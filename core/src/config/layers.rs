//! Resolves the effective value of a setting and its source. In order of precedence, the sources are: an
//! override on the topic, group or subscription, the dynamic broker configuration, the static broker
//! configuration, and the default.

use super::definition::SettingDefinition;
use super::synonyms::{UnitConversion, broker_synonyms, group_synonym, topic_synonyms};
use super::{BROKER, BrokerSynonym};
use std::borrow::Cow;
use std::collections::BTreeMap;

/// A map from setting names to their unparsed values.
pub type ConfigMap = BTreeMap<String, String>;

/// The source of a setting's value. The discriminant is the source's code in DescribeConfigs responses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(i8)]
pub enum ConfigSource {
    /// The value comes from an override on the topic.
    Topic = 1,
    /// The value comes from the dynamic configuration of this broker.
    DynamicBroker = 2,
    /// The value comes from the dynamic cluster-wide default for all brokers.
    DynamicDefaultBroker = 3,
    /// The value comes from the static configuration, which is read at startup from a file, the environment or
    /// the command line.
    StaticBroker = 4,
    /// The value is the built-in default; the setting is not configured anywhere.
    Default = 5,
    /// The value is the log level of a broker logger.
    BrokerLogger = 6,
    /// The value comes from an override on the client metrics subscription.
    ClientMetrics = 7,
    /// The value comes from an override on the group.
    Group = 8,
}

/// The effective value of a setting, together with its source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResolvedValue<'a> {
    /// The setting's effective value as unparsed text; `None` is Kafka's `null`.
    pub text: Option<Cow<'a, str>>,
    /// The configuration layer that supplied the value.
    pub source: ConfigSource,
}

/// One candidate for a setting's value, as listed among the synonyms in a DescribeConfigs response. In such a
/// list the effective value comes first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigSynonym {
    /// The name of a setting that DescribeConfigs lists as a synonym, that is, as a possible source of the
    /// described setting's value.
    pub name: &'static str,
    /// The synonym's value in its own unit, for example hours for `log.retention.hours`.
    pub value: String,
    /// The configuration layer that supplied the value.
    pub source: ConfigSource,
}

/// The three layers of one broker's configuration, from which effective values are resolved. The fields are in
/// order of decreasing precedence.
#[derive(Clone, Copy, Debug)]
pub struct ConfigLayers<'a> {
    /// The dynamic configuration of this broker.
    pub dynamic: &'a ConfigMap,
    /// The dynamic cluster-wide defaults for all brokers.
    pub dynamic_default: &'a ConfigMap,
    /// The static configuration, read at startup from a file, the environment or the command line.
    pub static_config: &'a ConfigMap,
}

impl<'a> ConfigLayers<'a> {
    /// Returns the effective value of a broker setting.
    pub fn broker(&self, definition: &SettingDefinition) -> ResolvedValue<'a> {
        let family = broker_synonyms(definition.name);
        let resolved = if family.is_empty() {
            self.find(definition.name).map(|(text, source)| ResolvedValue { text: Some(text.into()), source })
        } else {
            self.find_first_synonym(&applicable_synonyms(family, definition.name))
        };
        resolved.unwrap_or_else(|| default_value(definition))
    }

    /// Returns the effective value of a topic setting for a topic with the given overrides.
    pub fn topic(&self, overrides: &'a ConfigMap, definition: &SettingDefinition) -> ResolvedValue<'a> {
        override_value(overrides, definition, ConfigSource::Topic)
            .or_else(|| self.find_first_synonym(topic_synonyms(definition.name)))
            .unwrap_or_else(|| default_value(definition))
    }

    /// Returns the effective value of a group setting for a group with the given overrides.
    pub fn group(&self, overrides: &'a ConfigMap, definition: &SettingDefinition) -> ResolvedValue<'a> {
        let broker_value = || self.find(group_synonym(definition.name)?);
        override_value(overrides, definition, ConfigSource::Group)
            .or_else(|| {
                broker_value().map(|(text, source)| ResolvedValue { text: Some(text.into()), source })
            })
            .unwrap_or_else(|| default_value(definition))
    }

    /// Returns all configured and default values that could apply to a broker setting, highest precedence
    /// first.
    pub fn broker_synonyms(&self, definition: &'static SettingDefinition) -> Vec<ConfigSynonym> {
        let only_itself = [BrokerSynonym { name: definition.name, conversion: UnitConversion::Identity }];
        let family = applicable_synonyms(broker_synonyms(definition.name), definition.name);
        self.collect_synonyms(if family.is_empty() { &only_itself } else { &family })
    }

    /// Returns the synonyms that DescribeConfigs lists for a topic setting, highest precedence first: the
    /// topic's override, then the configured and default values of the broker settings that it falls back to.
    /// The topic setting's own default is not listed.
    pub(crate) fn topic_synonyms(
        &self,
        overrides: &ConfigMap,
        definition: &'static SettingDefinition,
    ) -> Vec<ConfigSynonym> {
        let overridden = override_synonym(overrides, definition, ConfigSource::Topic);
        overridden.into_iter().chain(self.collect_synonyms(topic_synonyms(definition.name))).collect()
    }

    /// Returns all configured and default values that could apply to a group setting, highest precedence first.
    pub(crate) fn group_synonyms(
        &self,
        overrides: &ConfigMap,
        definition: &'static SettingDefinition,
    ) -> Vec<ConfigSynonym> {
        let overridden = override_synonym(overrides, definition, ConfigSource::Group);
        let broker = group_synonym(definition.name)
            .map(|name| BrokerSynonym { name, conversion: UnitConversion::Identity });
        // A group setting without a broker synonym lists its own default.
        let own_default = definition.default.filter(|_| broker.is_none()).map(|value| ConfigSynonym {
            name: definition.name,
            value: value.to_owned(),
            source: ConfigSource::Default,
        });
        overridden.into_iter().chain(self.collect_synonyms(broker.as_slice())).chain(own_default).collect()
    }

    pub(crate) fn sources(&self) -> [(&'a ConfigMap, ConfigSource); 3] {
        [
            (self.dynamic, ConfigSource::DynamicBroker),
            (self.dynamic_default, ConfigSource::DynamicDefaultBroker),
            (self.static_config, ConfigSource::StaticBroker),
        ]
    }

    pub(super) fn find(&self, name: &str) -> Option<(&'a str, ConfigSource)> {
        self.sources().into_iter().find_map(|(map, source)| map.get(name).map(|text| (text.as_str(), source)))
    }

    fn find_first_synonym(&self, synonyms: &[BrokerSynonym]) -> Option<ResolvedValue<'a>> {
        self.sources().into_iter().find_map(|(map, source)| {
            synonyms.iter().find_map(|synonym| {
                let text = map.get(synonym.name)?;
                Some(ResolvedValue { text: Some(synonym.conversion.apply(text)), source })
            })
        })
    }

    fn collect_synonyms(&self, synonyms: &[BrokerSynonym]) -> Vec<ConfigSynonym> {
        let configured = self.sources().into_iter().flat_map(|(map, source)| {
            synonyms.iter().filter_map(move |synonym| {
                map.get(synonym.name).map(|value| ConfigSynonym {
                    name: synonym.name,
                    value: value.clone(),
                    source,
                })
            })
        });
        let defaults = synonyms.iter().filter_map(|synonym| {
            let value = BROKER.definition(synonym.name)?.default?.to_owned();
            Some(ConfigSynonym { name: synonym.name, value, source: ConfigSource::Default })
        });
        configured.chain(defaults).collect()
    }
}

/// Returns the effective value of a setting of a client metrics subscription: the override, or else the
/// default. These settings have no broker synonyms.
pub(crate) fn client_metrics<'a>(
    overrides: &'a ConfigMap,
    definition: &SettingDefinition,
) -> ResolvedValue<'a> {
    override_value(overrides, definition, ConfigSource::ClientMetrics)
        .unwrap_or_else(|| default_value(definition))
}

/// Returns the synonyms of a client metrics setting: only the subscription's override, if any. As in Kafka, the
/// default is not listed.
pub(crate) fn client_metrics_synonyms(
    overrides: &ConfigMap,
    definition: &'static SettingDefinition,
) -> Vec<ConfigSynonym> {
    override_synonym(overrides, definition, ConfigSource::ClientMetrics).into_iter().collect()
}

/// Returns the settings that can supply the value of `name`, from a `family` of broker settings that configure
/// the same value. The family's first member (`log.retention.ms`) falls back to all the others; any other
/// member (`log.retention.hours`) uses only its own value. The result is empty if `name` is not in the family.
fn applicable_synonyms(family: &'static [BrokerSynonym], name: &str) -> Vec<BrokerSynonym> {
    match family.first() {
        Some(first) if first.name == name => family.to_vec(),
        _ => family
            .iter()
            .filter(|synonym| synonym.name == name)
            .map(|synonym| BrokerSynonym { name: synonym.name, conversion: UnitConversion::Identity })
            .collect(),
    }
}

fn override_value<'a>(
    overrides: &'a ConfigMap,
    definition: &SettingDefinition,
    source: ConfigSource,
) -> Option<ResolvedValue<'a>> {
    overrides.get(definition.name).map(|text| ResolvedValue { text: Some(text.into()), source })
}

fn override_synonym(
    overrides: &ConfigMap,
    definition: &'static SettingDefinition,
    source: ConfigSource,
) -> Option<ConfigSynonym> {
    let value = overrides.get(definition.name)?.clone();
    Some(ConfigSynonym { name: definition.name, value, source })
}

fn default_value(definition: &SettingDefinition) -> ResolvedValue<'static> {
    ResolvedValue { text: definition.default.map(Cow::Borrowed), source: ConfigSource::Default }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{GROUP, TOPIC};

    fn map(entries: &[(&str, &str)]) -> ConfigMap {
        entries.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect()
    }

    #[test]
    fn the_most_specific_layer_takes_precedence() {
        let (dynamic, cluster) = (map(&[]), map(&[("log.retention.ms", "30")]));
        let static_config = map(&[("log.retention.hours", "1"), ("log.segment.bytes", "2000000")]);
        let layers =
            ConfigLayers { dynamic: &dynamic, dynamic_default: &cluster, static_config: &static_config };
        let no_overrides = map(&[]);
        let overrides_of_topic = map(&[("retention.ms", "10")]);
        let value = |overrides, name| {
            let value = layers.topic(overrides, TOPIC.definition(name).expect("a topic setting"));
            (value.text.expect("the setting has a value").into_owned(), value.source)
        };
        assert_eq!(value(&overrides_of_topic, "retention.ms"), ("10".to_owned(), ConfigSource::Topic));
        assert_eq!(
            value(&no_overrides, "retention.ms"),
            ("30".to_owned(), ConfigSource::DynamicDefaultBroker)
        );
        assert_eq!(value(&no_overrides, "segment.bytes"), ("2000000".to_owned(), ConfigSource::StaticBroker));
        assert_eq!(value(&no_overrides, "segment.ms"), ("604800000".to_owned(), ConfigSource::Default));
    }

    #[test]
    fn synonyms_are_listed_by_precedence_in_their_own_units() {
        let (dynamic, cluster) = (map(&[]), map(&[("log.retention.ms", "30")]));
        let static_config = map(&[("log.retention.hours", "1")]);
        let layers =
            ConfigLayers { dynamic: &dynamic, dynamic_default: &cluster, static_config: &static_config };
        let overridden = map(&[("retention.ms", "10")]);
        let synonyms =
            layers.topic_synonyms(&overridden, TOPIC.definition("retention.ms").expect("a setting"));
        let listed: Vec<_> = synonyms.iter().map(|s| (s.name, s.value.as_str(), s.source)).collect();
        assert_eq!(
            listed,
            [
                ("retention.ms", "10", ConfigSource::Topic),
                ("log.retention.ms", "30", ConfigSource::DynamicDefaultBroker),
                ("log.retention.hours", "1", ConfigSource::StaticBroker),
                ("log.retention.hours", "168", ConfigSource::Default),
            ]
        );
    }

    #[test]
    fn broker_synonyms_and_group_defaults_are_resolved() {
        let empty = map(&[]);
        let static_config =
            map(&[("log.retention.minutes", "2"), ("group.consumer.session.timeout.ms", "10000")]);
        let layers = ConfigLayers { dynamic: &empty, dynamic_default: &empty, static_config: &static_config };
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
