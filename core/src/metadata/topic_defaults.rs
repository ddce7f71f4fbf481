//! Records in the metadata the defaults that the brokers' static configurations give to topics, so that a restore can
//! compare them with those of the new cluster. Unlike [agreed settings](super::agreement), they affect no other node.

use super::image::MetadataImage;
use super::records::{ConfigResource, FeatureRange};
use crate::config::agreed::AGREED_SETTINGS;
use crate::config::{ConfigLayers, ConfigMap, SettingDefinition, TOPIC, topic_synonyms};

/// The prefix of the feature name in which a broker lists its defaults, as `name=value` pairs separated by commas.
const FEATURE_PREFIX: &str = "highwater.topic.defaults:";

const EMPTY: &ConfigMap = &ConfigMap::new();

/// Returns the topic settings that have a broker default which is not an agreed setting, each with that default's name.
pub(super) fn inherited_settings() -> impl Iterator<Item = (&'static str, &'static SettingDefinition)> {
    TOPIC
        .definitions()
        .filter_map(|definition| Some((topic_synonyms(definition.name).first()?.name, definition)))
        .filter(|(name, _)| AGREED_SETTINGS.iter().all(|agreed| agreed.name != *name))
}

fn resolve(dynamic_default: &ConfigMap, static_config: &ConfigMap) -> ConfigMap {
    let layers = ConfigLayers { dynamic: EMPTY, dynamic_default, static_config };
    ConfigMap::from_iter(inherited_settings().filter_map(|(name, definition)| {
        Some((name.to_owned(), layers.topic(EMPTY, definition).text?.trim().to_owned()))
    }))
}

/// Returns the feature through which a broker announces the topic defaults that differ from the built-in ones.
pub fn announce_topic_defaults(static_config: &ConfigMap) -> FeatureRange {
    let built_in = resolve(EMPTY, EMPTY);
    let mut changed = resolve(EMPTY, static_config);
    changed.retain(|name, value| built_in.get(name) != Some(&*value));
    let pairs = Vec::from_iter(changed.iter().map(|(name, value)| format!("{name}={value}")));
    FeatureRange { name: format!("{FEATURE_PREFIX}{}", pairs.join(",")), min: 0, max: 0 }
}

impl MetadataImage {
    /// Returns the effective topic defaults that [`Self::known_defaults`] omits, under their broker-level names. If
    /// several brokers change a default, the one with the highest id counts. Empty if all run an earlier release.
    pub fn topic_defaults(&self) -> ConfigMap {
        let features = self.brokers().flat_map(|(_, broker)| &broker.features);
        let lists = Vec::from_iter(features.filter_map(|feature| feature.name.strip_prefix(FEATURE_PREFIX)));
        if lists.is_empty() {
            return ConfigMap::new();
        }
        let pairs = lists.iter().flat_map(|list| list.split(',')).filter_map(|pair| pair.split_once('='));
        let announced = ConfigMap::from_iter(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())));
        resolve(self.config(&ConfigResource::BrokerDefault), &announced)
    }
}
