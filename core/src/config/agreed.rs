//! Settings on which the nodes of a cluster must agree, and which of two values is the safer one.
//!
//! Files differ during every rolling change, and whenever somebody forgets a line. For these settings one node's value would
//! then lose records that the others keep, or break what the others promise. So each broker announces its values when it
//! registers, and every node takes the safest of them in place of its own ([`crate::metadata::announce_settings`]).

use super::layers::{ConfigMap, Layers};
use super::value::{list, parse_boolean, parse_long};
use super::{BROKER, Definition, TOPIC};

/// Which of two values loses less.
#[derive(Clone, Copy, Debug)]
enum Safer {
    /// The larger number.
    Larger,
    /// The larger limit, where a negative number is none at all.
    Unlimited,
    /// This truth value.
    Is(bool),
    /// The words that both lists have.
    Common,
}

/// A setting of brokers on which they must agree.
#[derive(Debug)]
pub(crate) struct Agreed {
    /// Its name; the strongest one, if it has synonyms.
    pub(crate) name: &'static str,
    /// The setting of topics whose default it is.
    of_topics: Option<&'static str>,
    safer: Safer,
    /// Whether the active controller acts on it, so that its own file counts even if it is no broker.
    pub(crate) is_controllers: bool,
}

/// The name of the setting that leaders and the controller both act on.
pub(crate) const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";

/// The name of the setting that lets a replica lead although it lacks records.
pub(crate) const UNCLEAN_ELECTION: &str = "unclean.leader.election.enable";

/// See the [module](self).
pub(crate) const AGREED: &[Agreed] = &[
    // The controller keeps replicas eligible only while their leader commits nothing without them (KIP-966).
    Agreed::of_topics(MIN_INSYNC_REPLICAS, MIN_INSYNC_REPLICAS, Safer::Larger),
    // A follower vouches for what it has not flushed, unless it has this setting itself.
    Agreed::of_topics("highwater.acks.durable", "highwater.acks.durable", Safer::Is(true)),
    // What one leader deletes is gone from all replicas.
    Agreed::of_topics("log.retention.ms", "retention.ms", Safer::Unlimited),
    Agreed::of_topics("log.retention.bytes", "retention.bytes", Safer::Unlimited),
    // Each replica compacts its own log, and may lead next.
    Agreed::of_topics("log.cleanup.policy", "cleanup.policy", Safer::Common),
    Agreed::of_topics("log.cleaner.delete.retention.ms", "delete.retention.ms", Safer::Larger),
    Agreed::of_topics("log.cleaner.min.compaction.lag.ms", "min.compaction.lag.ms", Safer::Larger),
    // Whoever leads or coordinates next decides what is forgotten.
    Agreed::of_brokers("producer.id.expiration.ms"),
    Agreed::of_brokers("offsets.retention.minutes"),
    Agreed::of_brokers("transactional.id.expiration.ms"),
    // A leader without this setting would end the backup of its partitions.
    Agreed { safer: Safer::Is(true), ..Agreed::of_brokers("highwater.tiering.backup") },
    // A broker's lease is a part of its own time-out, and must end before the controller fences it.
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
        definition.expect("the table names settings that exist, and a test reads all")
    }

    /// Whether this is a value of the setting.
    pub(crate) fn takes(&self, value: &str) -> bool {
        self.definition().validate(value).is_ok()
    }

    /// What a node with these `fixed` settings would use by itself, in the form that [`Agreed::safer`] gives.
    pub(crate) fn value_in(&self, fixed: &ConfigMap) -> String {
        const NOTHING: &ConfigMap = &ConfigMap::new();
        self.value_under(&Layers { dynamic: NOTHING, dynamic_default: NOTHING, fixed })
    }

    /// The same under these layers of settings.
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

    /// The safer of two values. Equal values have one form, however they were written.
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
