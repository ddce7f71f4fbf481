//! Derives one cluster-wide value for each setting on which the brokers' static configurations must agree.
//!
//! A broker announces each value as a feature in its registration, with a name such as
//! `highwater.set.min.insync.replicas=2` and no level. Earlier releases store and forward such features, so no
//! new record type is needed. Brokers of those releases announce nothing.
//!
//! A broker's values count for as long as it is registered, even while it is offline, because that is when
//! `min.insync.replicas` matters. In a rolling change, a safer value therefore applies from the first restart,
//! and a weaker value only after the last.
//!
//! Agreed values replace only static settings. Topic settings and dynamic broker settings are already in the
//! metadata and take precedence.

use super::image::MetadataImage;
use super::records::{BrokerRegistration, ConfigResource, FeatureRange};
use crate::config::agreed::{AGREED_SETTINGS, AgreedSetting, MIN_INSYNC_REPLICAS, UNCLEAN_ELECTION};
use crate::config::{ConfigLayers, ConfigMap, min_isr};
use crate::health::{FindingKind, NodeFinding};
use crate::ids::{BrokerId, TopicId};
use crate::planted;
use crate::sorted::SortedMap;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::fmt;

/// The prefix of the feature names through which brokers announce their settings.
const SETTING_FEATURE_PREFIX: &str = "highwater.set.";

/// Returns the features through which a broker's registration announces its static values of the settings on
/// which all brokers must agree. A node without the controller role announces `unclean.leader.election.enable`
/// only if it is set explicitly.
pub fn announce_settings(static_config: &ConfigMap, has_controller_role: bool) -> Vec<FeatureRange> {
    // Clusters with dedicated controllers enable unclean elections on the controllers. A broker without the
    // setting must not veto that.
    let abstains = !has_controller_role && !static_config.contains_key(UNCLEAN_ELECTION);
    let announced = AGREED_SETTINGS.iter().filter(|setting| !(abstains && setting.name == UNCLEAN_ELECTION));
    let feature = |setting: &AgreedSetting| FeatureRange {
        name: format!("{SETTING_FEATURE_PREFIX}{}={}", setting.name, setting.static_value(static_config)),
        min: 0,
        max: 0,
    };
    announced.map(feature).collect()
}

impl BrokerRegistration {
    /// Returns the value that this broker announced for `setting`, or `None` if it announced no valid value.
    fn announced_value(&self, setting: &AgreedSetting) -> Option<&str> {
        let mut pairs = self
            .features
            .iter()
            .filter_map(|feature| feature.name.strip_prefix(SETTING_FEATURE_PREFIX)?.split_once('='));
        let (_, value) = pairs.find(|(name, _)| *name == setting.name)?;
        setting.is_valid_value(value).then_some(value)
    }

    pub(super) fn has_announced_settings(&self) -> bool {
        self.features.iter().any(|feature| feature.name.starts_with(SETTING_FEATURE_PREFIX))
    }
}

/// A static setting of a node that is overridden because the cluster uses one value for all nodes: the safest
/// value that any registered broker has announced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OverriddenSetting {
    pub name: &'static str,
    /// The value with which this node was started, from its static configuration or the default, and which the
    /// cluster-wide value overrides.
    pub local_value: String,
    /// Whether the value with which this node was started equals the setting's default.
    pub is_default: bool,
    /// The cluster-wide value, the safest that any registered broker has announced. It applies instead of the
    /// value with which this node was started.
    pub agreed: String,
    /// A broker that was started with a safer value of the setting than this node. `None` if this node's value
    /// is the safer one but does not count, because the node is not a broker.
    pub announced_by: Option<BrokerId>,
}

impl fmt::Display for OverriddenSetting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, local_value, agreed, announced_by, .. } = self;
        write!(f, "{name}={agreed} applies, although this node was started with {name}={local_value}: ")?;
        match announced_by {
            Some(broker) => write!(
                f,
                "broker {broker} was started with a safer value. Start all nodes with the same; a broker that is gone for good \
                 counts until `highwater cluster decommission {broker}` has removed it"
            ),
            None => f.write_str("only the settings of brokers count for it, so set it on them"),
        }
    }
}

/// A cluster-wide value that only one broker's static configuration upholds, so that it ends with that broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpheldSetting {
    pub broker: BrokerId,
    pub name: String,
    pub value: String,
    /// The less safe value that applies once the broker is unregistered.
    pub fallback: String,
}

impl UpheldSetting {
    /// Whether the fallback makes records, offsets or backups expire earlier.
    pub fn can_delete_data(&self) -> bool {
        ["log.", "offsets.", "highwater.tiering."].iter().any(|prefix| self.name.starts_with(prefix))
    }
}

impl MetadataImage {
    /// Returns the settings that would become less safe if one broker were unregistered. Omits those that have a dynamic
    /// cluster-wide default.
    pub fn upheld_settings(&self) -> Vec<UpheldSetting> {
        let cluster_defaults = self.config(&ConfigResource::BrokerDefault);
        let mut upheld = Vec::new();
        for setting in AGREED_SETTINGS.iter().filter(|setting| !cluster_defaults.contains_key(setting.name)) {
            let Some(value) = self.agreed.get(setting.name) else { continue };
            let mut announcers: SortedMap<&str, Vec<BrokerId>> = SortedMap::new();
            for (id, announced) in
                self.brokers().filter_map(|(id, it)| Some((id, it.announced_value(setting)?)))
            {
                announcers.entry(announced).or_default().push(id);
            }
            // The loss of a broker changes nothing if another one has announced the same value.
            for brokers in announcers.values() {
                let &[broker] = &brokers[..] else { continue };
                let fallback = self.safest_value(setting, Some(broker)).filter(|fallback| fallback != value);
                upheld.extend(fallback.map(|fallback| UpheldSetting {
                    broker,
                    name: setting.name.to_owned(),
                    value: value.clone(),
                    fallback,
                }));
            }
        }
        upheld
    }

    /// Returns, for each setting that must have one value across the cluster, the safest value that any
    /// registered broker has announced. Omits settings that no broker has announced.
    pub(super) fn safest_announced(&self) -> ConfigMap {
        let entry =
            |setting: &AgreedSetting| Some((setting.name.to_owned(), self.safest_value(setting, None)?));
        AGREED_SETTINGS.iter().filter_map(entry).collect()
    }

    /// Returns the safest value of `setting` that a broker other than `ignored` has announced.
    fn safest_value(&self, setting: &AgreedSetting, ignored: Option<BrokerId>) -> Option<String> {
        let brokers = self.brokers().filter(|(id, _)| Some(*id) != ignored);
        let mut values = brokers.filter_map(|(_, broker)| broker.announced_value(setting)).peekable();
        let first = (*values.peek()?).to_owned();
        Some(values.fold(first, |safest, value| setting.safer_value(&safest, value)))
    }

    /// Whether any cluster-wide value derived from the brokers' static settings, such as `min.insync.replicas`,
    /// differs from its value in `before`.
    pub fn has_agreed_settings_changed(&self, before: &Self) -> bool {
        self.agreed != before.agreed
    }

    /// Returns the cluster-wide value of `setting` that replaces `local_value`, the value with which this node
    /// was started. Returns `None` if the two are equal, or if no broker has announced a value.
    ///
    /// The cluster-wide value is the one with the lowest risk of data loss among those that the brokers have
    /// announced. If the controller uses the setting, `local_value` is a candidate too, because a node that is
    /// only a controller announces nothing.
    fn override_for(&self, setting: &AgreedSetting, local_value: &str) -> Option<String> {
        let announced = self.agreed.get(setting.name)?;
        let agreed = if setting.is_used_by_controller {
            setting.safer_value(local_value, announced)
        } else {
            announced.clone()
        };
        (agreed != local_value).then_some(agreed)
    }

    /// Returns a node's `static_config` with the cluster-wide values applied. Some settings, such as
    /// `min.insync.replicas`, must have one value across the cluster. For those, the safest value that the
    /// brokers have announced can override the node's own.
    pub(crate) fn with_agreed_values<'a>(&self, static_config: &'a ConfigMap) -> Cow<'a, ConfigMap> {
        let mut settings = Cow::Borrowed(static_config);
        for setting in AGREED_SETTINGS.iter().filter(|setting| self.can_apply(setting, static_config)) {
            match self.override_for(setting, &setting.static_value(static_config)) {
                Some(agreed) if agreed == min_isr::UNSET => settings.to_mut().remove(setting.name),
                Some(agreed) => settings.to_mut().insert(setting.name.to_owned(), agreed),
                None => None,
            };
        }
        planted!(AgreedSettingsApply, Cow::Borrowed(static_config), settings)
    }

    /// Returns the settings for which a value announced by the brokers overrides this node's `static_config` or
    /// the default. Omits settings that have a dynamic cluster-wide default.
    pub fn overridden_settings(&self, static_config: &ConfigMap) -> Vec<OverriddenSetting> {
        let cluster_defaults = self.config(&ConfigResource::BrokerDefault);
        let to_override = |setting: &AgreedSetting| {
            let local_value = setting.static_value(static_config);
            let agreed = self.override_for(setting, &local_value)?;
            let is_safer = |value: &str| setting.safer_value(&local_value, value) != local_value;
            let announced_by =
                self.brokers().find(|(_, broker)| broker.announced_value(setting).is_some_and(is_safer));
            let announced_by = announced_by.map(|(id, _)| id);
            let is_default = local_value == setting.static_value(&ConfigMap::new());
            Some(OverriddenSetting { name: setting.name, local_value, is_default, agreed, announced_by })
        };
        let applied = AGREED_SETTINGS.iter().filter(|setting| self.can_apply(setting, static_config));
        applied
            .filter(|setting| !cluster_defaults.contains_key(setting.name))
            .filter_map(to_override)
            .collect()
    }

    /// Reports each broker whose static `min.insync.replicas` raises that of other brokers. Such a broker can stop
    /// writes even while it is down and has no replicas.
    pub fn min_isr_findings(&self) -> Vec<NodeFinding> {
        let setting = AGREED_SETTINGS.iter().find(|setting| setting.name == MIN_INSYNC_REPLICAS);
        let setting = setting.expect("the brokers agree on this setting");
        let announced =
            || self.brokers().filter_map(|(id, broker)| Some((id, broker.announced_value(setting)?)));
        let Some(agreed) = self.agreed.get(setting.name) else { return Vec::new() };
        let is_overridden = self.config(&ConfigResource::BrokerDefault).contains_key(setting.name);
        // The default never needs all replicas of a partition, so one broker cannot stop writes with it.
        if is_overridden || agreed == min_isr::UNSET || announced().all(|(_, value)| value == agreed) {
            return Vec::new();
        }
        let finding = |(id, _): (BrokerId, &str)| {
            let problem = format!(
                "it was started with min.insync.replicas={agreed}, which replaces the lower value of other brokers, \
                 even while it is down"
            );
            let remedy = format!(
                "Start all brokers with the same value, or override it with `highwater config set \
                 min.insync.replicas=N`. If the node is gone for good, run `highwater cluster decommission {id}`."
            );
            NodeFinding::new(id, FindingKind::MinIsrDiffers, problem, remedy)
        };
        announced().filter(|(_, value)| value == agreed).map(finding).collect()
    }

    /// Whether the cluster-wide value of `setting` can apply to a node with this static configuration. `false`
    /// only for a tiering setting if neither that configuration nor the dynamic cluster defaults name an object
    /// store.
    fn can_apply(&self, setting: &AgreedSetting, static_config: &ConfigMap) -> bool {
        const URLS: [&str; 2] = ["highwater.tiering.url", "rsm.config.storage.s3.bucket.name"];
        let has_store = |settings: &ConfigMap| URLS.iter().any(|name| settings.contains_key(*name));
        !setting.name.starts_with("highwater.tiering.")
            || has_store(static_config)
            || has_store(self.config(&ConfigResource::BrokerDefault))
    }

    /// Returns the effective value of each setting on which all brokers must agree, taken from the dynamic
    /// cluster defaults or else from the brokers' announcements. Omits settings for which this image has
    /// neither.
    pub fn known_defaults(&self) -> ConfigMap {
        let dynamic_default = self.config(&ConfigResource::BrokerDefault);
        let layers =
            ConfigLayers { dynamic: &ConfigMap::new(), dynamic_default, static_config: &self.agreed };
        let is_known = |setting: &&AgreedSetting| {
            self.agreed.contains_key(setting.name) || dynamic_default.contains_key(setting.name)
        };
        AGREED_SETTINGS
            .iter()
            .filter(is_known)
            .map(|setting| (setting.name.to_owned(), setting.effective_value(&layers)))
            .filter(|(_, value)| value != min_isr::UNSET)
            .collect()
    }

    /// Returns the `min.insync.replicas` that `leader` applies to a topic. The calling node's static
    /// configuration has no influence. A leader of an earlier release uses its own static value, which other
    /// nodes do not know, so this function assumes that it may be 1.
    pub(crate) fn effective_insync_replicas_min(&self, leader: BrokerId, topic: TopicId) -> Option<usize> {
        const UNKNOWN: &ConfigMap = &ConfigMap::new();
        let settings = self.config(&ConfigResource::Topic(topic));
        if self.broker(leader).is_some_and(|broker| broker.has_announced_settings()) {
            min_isr::configured(&self.layers(leader, &self.agreed), settings)
        } else {
            min_isr::configured(&self.layers(leader, UNKNOWN), settings).or(Some(1))
        }
    }

    /// Returns the `min.insync.replicas` of a topic with these `settings`, before the topic has any leader.
    pub(super) fn agreed_insync_replicas_min(&self, settings: &ConfigMap) -> Option<usize> {
        let dynamic_default = self.config(&ConfigResource::BrokerDefault);
        let layers =
            ConfigLayers { dynamic: &ConfigMap::new(), dynamic_default, static_config: &self.agreed };
        min_isr::configured(&layers, settings)
    }
}
