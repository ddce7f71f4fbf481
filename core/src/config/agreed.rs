//! Settings on which all nodes of a cluster must agree, and the rules that select the safer of two values.
//!
//! Configuration files differ during every rolling change, and whenever an operator forgets a line. For these
//! settings, one node's value could then delete records that the other nodes retain, or break their guarantees.
//! Each broker therefore announces its values when it registers, and every node uses the safest announced value
//! instead of its own ([`crate::metadata::announce_settings`]).

use super::layers::{ConfigLayers, ConfigMap};
use super::value::{parse_boolean, parse_long, split_list};
use super::{BROKER, SettingDefinition, TOPIC, min_isr};

/// The rule that selects, from two values of a setting, the value with the lower risk of data loss.
#[derive(Clone, Copy, Debug)]
enum SafetyRule {
    /// If two nodes configure different numbers for the setting, the larger number applies.
    Larger,
    /// If two nodes configure different limits for the setting, the larger limit applies. A negative number
    /// means unlimited, and takes precedence over any other limit.
    LargerOrUnlimited,
    /// If two nodes configure different booleans for the setting, the given boolean applies.
    PreferBoolean(bool),
    /// If two nodes configure different lists for the setting, only the items in both lists apply. The result
    /// may be empty.
    Intersection,
    /// Like `Larger`, for `min.insync.replicas`, whose default is no number.
    LargerMinIsr,
}

/// A broker setting that must have the same value on all nodes. If the nodes' static configurations differ, the
/// value with the lowest risk of data loss applies, such as the longest retention.
#[derive(Debug)]
pub(crate) struct AgreedSetting {
    /// The name of the broker setting. If the setting has synonyms, this is the name with the highest
    /// precedence.
    pub(crate) name: &'static str,
    /// The name of the topic setting for which this broker setting supplies the default, if any.
    topic_setting: Option<&'static str>,
    safety_rule: SafetyRule,
    /// Whether the active controller uses the setting. Each broker announces its value when it registers, and
    /// nodes normally apply the announced value with the lowest risk of data loss. If this is `true`, a node
    /// also includes its own value in that choice, because a node that is only a controller announces nothing.
    pub(crate) is_used_by_controller: bool,
}

/// The name of the setting for the minimum ISR size, which both partition leaders and the controller use.
pub const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";

/// The name of the setting that allows an out-of-sync replica to become leader.
pub(crate) const UNCLEAN_ELECTION: &str = "unclean.leader.election.enable";

/// The table of all broker settings on which the nodes of a cluster must agree. See the [module](self).
pub(crate) const AGREED_SETTINGS: &[AgreedSetting] = &[
    // The controller's eligible leader replicas (KIP-966) are complete only if the leader commits nothing while
    // the ISR is smaller than the minimum that the controller uses.
    AgreedSetting::topic_default(MIN_INSYNC_REPLICAS, MIN_INSYNC_REPLICAS, SafetyRule::LargerMinIsr),
    // A follower acknowledges unflushed records unless it has this setting enabled itself.
    AgreedSetting::topic_default(
        "highwater.acks.durable",
        "highwater.acks.durable",
        SafetyRule::PreferBoolean(true),
    ),
    // Records that one leader deletes are deleted on all replicas.
    AgreedSetting::topic_default("log.retention.ms", "retention.ms", SafetyRule::LargerOrUnlimited),
    AgreedSetting::topic_default("log.retention.bytes", "retention.bytes", SafetyRule::LargerOrUnlimited),
    // Each replica compacts its own log, and may become the next leader.
    AgreedSetting::topic_default("log.cleanup.policy", "cleanup.policy", SafetyRule::Intersection),
    AgreedSetting::topic_default(
        "log.cleaner.delete.retention.ms",
        "delete.retention.ms",
        SafetyRule::Larger,
    ),
    AgreedSetting::topic_default(
        "log.cleaner.min.compaction.lag.ms",
        "min.compaction.lag.ms",
        SafetyRule::Larger,
    ),
    // The next leader or coordinator decides which entries expire.
    AgreedSetting::broker_only("producer.id.expiration.ms"),
    AgreedSetting::broker_only("offsets.retention.minutes"),
    AgreedSetting::broker_only("transactional.id.expiration.ms"),
    // A leader without this setting would stop backing up its partitions.
    AgreedSetting {
        safety_rule: SafetyRule::PreferBoolean(true),
        ..AgreedSetting::broker_only("highwater.tiering.backup")
    },
    // The next active controller collects the store's garbage.
    AgreedSetting {
        is_used_by_controller: true,
        ..AgreedSetting::broker_only("highwater.tiering.delete.delay.ms")
    },
    // A broker leads its partitions under a lease that lasts a fraction of its own session timeout. The lease
    // must expire before the controller fences the broker.
    AgreedSetting { is_used_by_controller: true, ..AgreedSetting::broker_only("broker.session.timeout.ms") },
    AgreedSetting {
        is_used_by_controller: true,
        ..AgreedSetting::topic_default(UNCLEAN_ELECTION, UNCLEAN_ELECTION, SafetyRule::PreferBoolean(false))
    },
];

impl AgreedSetting {
    const fn topic_default(name: &'static str, topic_setting: &'static str, safety_rule: SafetyRule) -> Self {
        Self { name, topic_setting: Some(topic_setting), safety_rule, is_used_by_controller: false }
    }

    const fn broker_only(name: &'static str) -> Self {
        Self { name, topic_setting: None, safety_rule: SafetyRule::Larger, is_used_by_controller: false }
    }

    fn definition(&self) -> &'static SettingDefinition {
        let definition = match self.topic_setting {
            Some(name) => TOPIC.definition(name),
            None => BROKER.definition(self.name),
        };
        definition.expect("every agreed setting has a definition, which a test checks")
    }

    /// Returns whether `value` is valid for this setting.
    pub(crate) fn is_valid_value(&self, value: &str) -> bool {
        self.definition().validate(value).is_ok()
            || (self.name == MIN_INSYNC_REPLICAS && value == min_isr::UNSET)
    }

    /// Returns the value of this setting that results from a node's static configuration alone, ignoring
    /// dynamic configuration. The text is normalized, so equal values compare equal.
    pub(crate) fn static_value(&self, static_config: &ConfigMap) -> String {
        const EMPTY: &ConfigMap = &ConfigMap::new();
        self.effective_value(&ConfigLayers { dynamic: EMPTY, dynamic_default: EMPTY, static_config })
    }

    /// Returns the effective value of this setting in `layers`. An invalid value falls back to the default. The
    /// text is normalized, so equal values compare equal.
    pub(crate) fn effective_value(&self, layers: &ConfigLayers<'_>) -> String {
        const EMPTY: &ConfigMap = &ConfigMap::new();
        if self.name == MIN_INSYNC_REPLICAS {
            return min_isr::format(min_isr::configured(layers, EMPTY));
        }
        let definition = self.definition();
        let resolved = match self.topic_setting {
            Some(_) => layers.topic(EMPTY, definition),
            None => layers.broker(definition),
        };
        let valid = resolved.text.as_deref().filter(|text| self.is_valid_value(text));
        let value = valid.or(definition.default).unwrap_or_default();
        self.safer_value(value, value)
    }

    /// Combines two nodes' values of this setting into the value with the lower risk of data loss, such as the
    /// longer retention. For a list, that is the intersection. The result is normalized, so equal values have
    /// the same text however they were written.
    pub(crate) fn safer_value(&self, first: &str, second: &str) -> String {
        let number = |text| parse_long(text).unwrap_or_default();
        match self.safety_rule {
            SafetyRule::LargerMinIsr => min_isr::safer(first, second),
            SafetyRule::LargerOrUnlimited if number(first) < 0 || number(second) < 0 => "-1".to_owned(),
            SafetyRule::Larger | SafetyRule::LargerOrUnlimited => {
                number(first).max(number(second)).to_string()
            }
            SafetyRule::PreferBoolean(safe) => {
                let is_either_safe =
                    parse_boolean(first) == Some(safe) || parse_boolean(second) == Some(safe);
                (if is_either_safe { safe } else { !safe }).to_string()
            }
            SafetyRule::Intersection => {
                let is_in_second = |item: &&str| split_list(second).any(|candidate| candidate == *item);
                let mut items: Vec<&str> = split_list(first).filter(is_in_second).collect();
                items.sort_unstable();
                items.dedup();
                items.join(",")
            }
        }
    }
}
