//! Settings on which all nodes of a cluster must agree, and the rules that select the safer of two values.
//!
//! Configuration files differ during every rolling change, and whenever an operator forgets a line. For these
//! settings, one node's value could then delete records that the other nodes retain, or break their guarantees.
//! Each broker therefore announces its values when it registers, and every node uses the safest announced value
//! instead of its own ([`crate::metadata::announce_settings`]).

use super::layers::{ConfigMap, Layers};
use super::value::{list, parse_boolean, parse_long};
use super::{BROKER, Definition, TOPIC};

/// The rule that selects, from two values of a setting, the value with the lower risk of data loss.
#[derive(Clone, Copy, Debug)]
enum Safer {
    /// The larger number is safer.
    Larger,
    /// The larger limit is safer, and a negative number (unlimited) is safest.
    Unlimited,
    /// The given boolean is the safer value.
    Is(bool),
    /// For lists, the safer value consists of the items that both lists contain.
    Common,
}

/// A broker setting that must have the same value on all nodes. If the nodes' static configurations differ, the
/// safest value applies.
#[derive(Debug)]
pub(crate) struct Agreed {
    /// The name of the broker setting. If the setting has synonyms, this is the name with the highest
    /// precedence.
    pub(crate) name: &'static str,
    /// The name of the topic setting for which this broker setting supplies the default, if any.
    of_topics: Option<&'static str>,
    safer: Safer,
    /// Whether the active controller uses the setting. If so, a node's own static value takes part in selecting
    /// the safest value even if the node is not a broker.
    pub(crate) is_controllers: bool,
}

/// The name of the setting for the minimum ISR size, which both partition leaders and the controller use.
pub(crate) const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";

/// The name of the setting that allows an out-of-sync replica to become leader.
pub(crate) const UNCLEAN_ELECTION: &str = "unclean.leader.election.enable";

/// The table of all broker settings on which the nodes of a cluster must agree. See the [module](self).
pub(crate) const AGREED: &[Agreed] = &[
    // The controller's eligible leader replicas are valid only while the leader commits nothing without them
    // (KIP-966).
    Agreed::of_topics(MIN_INSYNC_REPLICAS, MIN_INSYNC_REPLICAS, Safer::Larger),
    // A follower acknowledges unflushed records unless it has this setting enabled itself.
    Agreed::of_topics("highwater.acks.durable", "highwater.acks.durable", Safer::Is(true)),
    // Records that one leader deletes are deleted on all replicas.
    Agreed::of_topics("log.retention.ms", "retention.ms", Safer::Unlimited),
    Agreed::of_topics("log.retention.bytes", "retention.bytes", Safer::Unlimited),
    // Each replica compacts its own log, and may become the next leader.
    Agreed::of_topics("log.cleanup.policy", "cleanup.policy", Safer::Common),
    Agreed::of_topics("log.cleaner.delete.retention.ms", "delete.retention.ms", Safer::Larger),
    Agreed::of_topics("log.cleaner.min.compaction.lag.ms", "min.compaction.lag.ms", Safer::Larger),
    // The next leader or coordinator decides which entries expire.
    Agreed::of_brokers("producer.id.expiration.ms"),
    Agreed::of_brokers("offsets.retention.minutes"),
    Agreed::of_brokers("transactional.id.expiration.ms"),
    // A leader without this setting would stop backing up its partitions.
    Agreed { safer: Safer::Is(true), ..Agreed::of_brokers("highwater.tiering.backup") },
    // A broker's lease is a fraction of its own session timeout, and must expire before the controller fences
    // the broker.
    Agreed { is_controllers: true, ..Agreed::of_brokers("broker.session.timeout.ms") },
    Agreed {
        is_controllers: true,
        ..Agreed::of_topics(UNCLEAN_ELECTION, UNCLEAN_ELECTION, Safer::Is(false))
    },
];

impl Agreed {
    const fn of_topics(name: &'static str, of_topics: &'static str, safer: Safer) -> Self {
        Self { name, of_topics: Some(of_topics), safer, is_controllers: false }
    }

    const fn of_brokers(name: &'static str) -> Self {
        Self { name, of_topics: None, safer: Safer::Larger, is_controllers: false }
    }

    fn definition(&self) -> &'static Definition {
        let definition = match self.of_topics {
            Some(name) => TOPIC.definition(name),
            None => BROKER.definition(self.name),
        };
        definition.expect("every agreed setting has a definition, which a test checks")
    }

    /// Returns whether `value` is valid for this setting.
    pub(crate) fn takes(&self, value: &str) -> bool {
        self.definition().validate(value).is_ok()
    }

    /// Returns the value that results from a node's static configuration alone, normalized as by
    /// [`AgreedSetting::safer_value`].
    pub(crate) fn value_in(&self, fixed: &ConfigMap) -> String {
        const NOTHING: &ConfigMap = &ConfigMap::new();
        self.value_under(&Layers { dynamic: NOTHING, dynamic_default: NOTHING, fixed })
    }

    /// Returns the effective value of this setting in `layers`, normalized as by
    /// [`AgreedSetting::safer_value`]. An invalid value falls back to the default.
    pub(crate) fn value_under(&self, layers: &Layers<'_>) -> String {
        const NOTHING: &ConfigMap = &ConfigMap::new();
        let definition = self.definition();
        let found = match self.of_topics {
            Some(_) => layers.topic(NOTHING, definition),
            None => layers.broker(definition),
        };
        let valid = found.text.as_deref().filter(|text| self.takes(text));
        let value = valid.or(definition.default).unwrap_or_default();
        self.safer(value, value)
    }

    /// Returns the safer of two values of this setting. The result is normalized, so equal values have the same
    /// text however they were written.
    pub(crate) fn safer(&self, one: &str, other: &str) -> String {
        let number = |text| parse_long(text).unwrap_or_default();
        match self.safer {
            Safer::Unlimited if number(one) < 0 || number(other) < 0 => "-1".to_owned(),
            Safer::Larger | Safer::Unlimited => number(one).max(number(other)).to_string(),
            Safer::Is(safe) => {
                let is_wanted = parse_boolean(one) == Some(safe) || parse_boolean(other) == Some(safe);
                (if is_wanted { safe } else { !safe }).to_string()
            }
            Safer::Common => {
                let is_in_other = |word: &&str| list(other).any(|theirs| theirs == *word);
                let mut words: Vec<&str> = list(one).filter(is_in_other).collect();
                words.sort_unstable();
                words.dedup();
                words.join(",")
            }
        }
    }
}
