//! What the files of all brokers say together, for the settings on which they must agree.
//!
//! A broker announces each value as a feature of its registration, with a name such as `highwater.set.min.insync.replicas=2`
//! and no level. Earlier releases keep such features and pass them on, so this needs no new kind of record. Their own brokers
//! announce nothing.
//!
//! A broker counts for as long as it is registered, also while it is down: that is when `min.insync.replicas` matters. So a
//! safer value holds from the first restart of a rolling change, and a weaker one from the last.
//!
//! Only files are replaced. What is set for a topic, or for running brokers, is in the metadata already and comes first.

use super::image::MetadataImage;
use super::records::{BrokerRegistration, ConfigResource, FeatureRange};
use crate::config::agreed::{AGREED, Agreed, MIN_INSYNC_REPLICAS, UNCLEAN_ELECTION};
use crate::config::{ConfigMap, Layers, TOPIC, parse_long};
use crate::ids::{BrokerId, TopicId};
use std::borrow::Cow;
use std::fmt;

/// What the name of a feature begins with that tells a setting.
const PREFIX: &str = "highwater.set.";

/// The features by which a broker with these `fixed` settings announces them. `may_control` tells whether it has the role of
/// a controller.
pub fn announce_settings(fixed: &ConfigMap, may_control: bool) -> Vec<FeatureRange> {
    // Clusters with dedicated controllers allow unclean elections there. A broker that says nothing does not object.
    let abstains = !may_control && !fixed.contains_key(UNCLEAN_ELECTION);
    let announced = AGREED.iter().filter(|setting| !(abstains && setting.name == UNCLEAN_ELECTION));
    let feature = |setting: &Agreed| FeatureRange {
        name: format!("{PREFIX}{}={}", setting.name, setting.value_in(fixed)),
        min: 0,
        max: 0,
    };
    announced.map(feature).collect()
}

impl BrokerRegistration {
    /// The value that this broker has announced for a setting, if it is one.
    fn announced(&self, setting: &Agreed) -> Option<&str> {
        let mut pairs = self.features.iter().filter_map(|it| it.name.strip_prefix(PREFIX)?.split_once('='));
        let (_, value) = pairs.find(|(name, _)| *name == setting.name)?;
        setting.takes(value).then_some(value)
    }

    pub(super) fn announces_settings(&self) -> bool {
        self.features.iter().any(|feature| feature.name.starts_with(PREFIX))
    }
}

/// A setting for which the cluster does not follow a node's file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Overruled {
    pub name: &'static str,
    /// What the file says, or the default.
    pub own: String,
    /// Whether that is the default.
    pub is_default: bool,
    /// What applies.
    pub agreed: String,
    /// A broker that has announced a safer value. `None` if the file's is the safer one, and the node is no broker.
    pub by: Option<BrokerId>,
}

impl fmt::Display for Overruled {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, own, agreed, by, .. } = self;
        write!(f, "{name}={agreed} applies, although this node was started with {name}={own}: ")?;
        match by {
            Some(broker) => write!(
                f,
                "broker {broker} was started with a safer value. Start all nodes with the same; a broker that is gone for good \
                 counts until `highwater cluster decommission {broker}` has removed it"
            ),
            None => f.write_str("only the settings of brokers count for it, so set it on them"),
        }
    }
}

impl MetadataImage {
    /// The safest value of each setting that a registered broker has announced.
    pub(super) fn safest_announced(&self) -> ConfigMap {
        let safest = |setting: &Agreed| {
            let mut values = self.brokers().filter_map(|(_, broker)| broker.announced(setting)).peekable();
            let first = (*values.peek()?).to_owned();
            Some((setting.name.to_owned(), values.fold(first, |safest, value| setting.safer(&safest, value))))
        };
        AGREED.iter().filter_map(safest).collect()
    }

    /// Whether the brokers have agreed on other values than in `before`.
    pub fn has_other_agreement(&self, before: &Self) -> bool {
        self.agreed != before.agreed
    }

    /// The value that takes the place of a node's `own`, if there is one.
    fn instead_of(&self, setting: &Agreed, own: &str) -> Option<String> {
        let announced = self.agreed.get(setting.name)?;
        let agreed = if setting.is_controllers { setting.safer(own, announced) } else { announced.clone() };
        (agreed != own).then_some(agreed)
    }

    /// A node's `fixed` settings, with the values on which the brokers have agreed in place of its own.
    pub(super) fn agreed_instead_of<'a>(&self, fixed: &'a ConfigMap) -> Cow<'a, ConfigMap> {
        let mut settings = Cow::Borrowed(fixed);
        for setting in AGREED.iter().filter(|setting| self.can_apply(setting, fixed)) {
            if let Some(agreed) = self.instead_of(setting, &setting.value_in(fixed)) {
                settings.to_mut().insert(setting.name.to_owned(), agreed);
            }
        }
        settings
    }

    /// Where the cluster does not follow these `fixed` settings, apart from what is set for all running brokers.
    pub fn overruled(&self, fixed: &ConfigMap) -> Vec<Overruled> {
        let of_cluster = self.config(&ConfigResource::BrokerDefault);
        let overruled = |setting: &Agreed| {
            let own = setting.value_in(fixed);
            let agreed = self.instead_of(setting, &own)?;
            let is_safer = |value: &str| setting.safer(&own, value) != own;
            let by = self.brokers().find(|(_, broker)| broker.announced(setting).is_some_and(is_safer));
            let by = by.map(|(id, _)| id);
            let is_default = own == setting.value_in(&ConfigMap::new());
            Some(Overruled { name: setting.name, own, is_default, agreed, by })
        };
        let applied = AGREED.iter().filter(|setting| self.can_apply(setting, fixed));
        applied.filter(|setting| !of_cluster.contains_key(setting.name)).filter_map(overruled).collect()
    }

    /// A node without an object store cannot follow the others' settings for one.
    fn can_apply(&self, setting: &Agreed, fixed: &ConfigMap) -> bool {
        const URLS: [&str; 2] = ["highwater.tiering.url", "rsm.config.storage.s3.bucket.name"];
        let has_store = |settings: &ConfigMap| URLS.iter().any(|name| settings.contains_key(*name));
        !setting.name.starts_with("highwater.tiering.")
            || has_store(fixed)
            || has_store(self.config(&ConfigResource::BrokerDefault))
    }

    /// The values that applied to all brokers, for those of the agreed settings of which these metadata tell.
    pub fn known_defaults(&self) -> ConfigMap {
        let dynamic_default = self.config(&ConfigResource::BrokerDefault);
        let layers = Layers { dynamic: &ConfigMap::new(), dynamic_default, fixed: &self.agreed };
        let is_known =
            |it: &&Agreed| self.agreed.contains_key(it.name) || dynamic_default.contains_key(it.name);
        AGREED.iter().filter(is_known).map(|it| (it.name.to_owned(), it.value_under(&layers))).collect()
    }

    /// With how few replicas in sync a leader commits records of a topic. No file of the node that asks has a part in this.
    /// A broker of an earlier release follows its own file, which nobody else knows: that may say 1.
    pub(super) fn insync_replicas_min_of(&self, leader: BrokerId, topic: TopicId) -> i32 {
        const UNKNOWN: &ConfigMap = &ConfigMap::new();
        let follows_agreement = self.broker(leader).is_some_and(|broker| broker.announces_settings());
        let fixed: &ConfigMap = if follows_agreement { &self.agreed } else { UNKNOWN };
        let layers = self.layers(leader, fixed);
        let definition = TOPIC.definition(MIN_INSYNC_REPLICAS).expect("topics have this setting");
        let value = layers.topic(self.config(&ConfigResource::Topic(topic)), definition).text;
        value.and_then(|text| i32::try_from(parse_long(&text)?).ok()).unwrap_or(1)
    }
}
