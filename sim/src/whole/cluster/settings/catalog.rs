//! The simulator's own table of the settings on which all nodes must agree, written from `docs/guarantees.md`.
//!
//! Each row gives a setting's faults, and the component in which the oracle observes its effect. A test fails if
//! the product has an agreed setting, or a synonym of one, that no fault changes.

use highwater_broker::node::Node;
use highwater_broker::partition::Partition;
use highwater_broker::storage::log::LogConfig;
use highwater_core::config::ConfigMap;
use highwater_core::coordinator::group::GroupCoordinator;
use highwater_core::coordinator::transaction::TransactionCoordinator;
use highwater_core::replica::ReplicaSettings;

/// The model's value of a limit that is switched off.
const UNLIMITED: i64 = i64::MAX;

/// The bit for `delete` in the model's value of a cleanup policy.
const DELETE: i64 = 1;
/// The bit for `compact` in the model's value of a cleanup policy.
const COMPACT: i64 = 2;

const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 60 * MINUTE_MS;
const DAY_MS: i64 = 24 * HOUR_MS;

pub(super) const MIN_ISR: &str = "min.insync.replicas";
/// The model's number for a `min.insync.replicas` that nobody has set.
pub(super) const MIN_ISR_UNSET: i64 = 0;
pub(super) const BACKUP: &str = "highwater.tiering.backup";
pub(super) const UNCLEAN_ELECTION: &str = "unclean.leader.election.enable";

/// A line of a configuration file: a setting's name and its value.
pub(super) type FileEntry = (&'static str, &'static str);

/// Determines how the model converts a setting's text to a number, and which of two numbers is safer.
#[derive(Clone, Copy, Debug)]
enum ValueKind {
    /// A larger number is safer. A negative number means unlimited.
    Number,
    /// Like `Number`, but [`MIN_ISR_UNSET`] lies between 1 and 2.
    MinIsr,
    SafeIfTrue,
    SafeIfFalse,
    /// A set of cleanup policies. Only those in both sets are safe.
    CleanupPolicy,
}

/// Reads the value that a component really uses. Returns `None` if the component does not exist there.
#[derive(Clone, Copy, Debug)]
pub(super) enum Observer {
    Partition(fn(&Partition) -> Option<i64>),
    Node(fn(&Node) -> Option<i64>),
}

/// A broker setting on which all nodes must agree. The model represents each of its values as a number.
#[derive(Debug)]
pub(super) struct ModelledSetting {
    pub(super) name: &'static str,
    /// The names that apply if `name` is absent, in order of precedence, each with its unit in that of `name`.
    synonyms: &'static [(&'static str, i64)],
    /// The name of the topic setting that overrides this setting, if any.
    pub(super) topic_name: Option<&'static str>,
    kind: ValueKind,
    default: i64,
    /// Whether a node's own file counts even before the node has registered with it.
    pub(super) counts_local_file: bool,
    /// Entries that are less safe than a run's original file, or equally safe. Most would violate other oracles
    /// within seconds if they applied.
    pub(super) weaker: &'static [FileEntry],
    /// Entries that are safer than a run's original file, or equally safe, and under which all oracles hold.
    pub(super) safer: &'static [FileEntry],
    pub(super) observer: Observer,
}

pub(super) const SETTINGS: &[ModelledSetting] = &[
    ModelledSetting {
        topic_name: Some(MIN_ISR),
        kind: ValueKind::MinIsr,
        weaker: &[(MIN_ISR, "1")],
        ..number(
            MIN_ISR,
            MIN_ISR_UNSET,
            Observer::Partition(|partition| {
                of_replica(partition, |used| used.min_isr.map_or(MIN_ISR_UNSET, |count| count as i64))
            }),
        )
    },
    ModelledSetting {
        topic_name: Some("highwater.acks.durable"),
        kind: ValueKind::SafeIfTrue,
        weaker: &[("highwater.acks.durable", "false")],
        safer: &[("highwater.acks.durable", "true"), ("highwater.acks.durable", "TRUE")],
        ..number("highwater.acks.durable", 1, Observer::Partition(durability))
    },
    ModelledSetting {
        synonyms: &[("log.retention.minutes", MINUTE_MS), ("log.retention.hours", HOUR_MS)],
        topic_name: Some("retention.ms"),
        weaker: &[("log.retention.ms", "1"), ("log.retention.minutes", "1"), ("log.retention.hours", "1")],
        safer: &[
            ("log.retention.ms", "-1"),
            ("log.retention.minutes", "20000"),
            ("log.retention.hours", "-1"),
        ],
        ..number(
            "log.retention.ms",
            7 * DAY_MS,
            Observer::Partition(|partition| of_log(partition, |used| used.retention_ms.unwrap_or(UNLIMITED))),
        )
    },
    ModelledSetting {
        topic_name: Some("retention.bytes"),
        weaker: &[("log.retention.bytes", "0"), ("log.retention.bytes", "1000")],
        ..number(
            "log.retention.bytes",
            UNLIMITED,
            Observer::Partition(|partition| {
                of_log(partition, |used| used.retention_bytes.map_or(UNLIMITED, u64::cast_signed))
            }),
        )
    },
    // `compact` alone would leave no common policy, and so stop the retention that other oracles expect.
    ModelledSetting {
        topic_name: Some("cleanup.policy"),
        kind: ValueKind::CleanupPolicy,
        weaker: &[("log.cleanup.policy", "compact,delete"), ("log.cleanup.policy", "delete, compact")],
        ..number(
            "log.cleanup.policy",
            DELETE,
            Observer::Partition(|partition| of_log(partition, cleanup_policy)),
        )
    },
    ModelledSetting {
        topic_name: Some("delete.retention.ms"),
        weaker: &[("log.cleaner.delete.retention.ms", "0")],
        safer: &[("log.cleaner.delete.retention.ms", "172800000")],
        ..number(
            "log.cleaner.delete.retention.ms",
            DAY_MS,
            Observer::Partition(|partition| of_log(partition, |used| used.delete_retention_ms)),
        )
    },
    ModelledSetting {
        topic_name: Some("min.compaction.lag.ms"),
        weaker: &[("log.cleaner.min.compaction.lag.ms", "0")],
        safer: &[("log.cleaner.min.compaction.lag.ms", "50")],
        ..number(
            "log.cleaner.min.compaction.lag.ms",
            0,
            Observer::Partition(|partition| of_log(partition, |used| used.compaction_lag_ms_min)),
        )
    },
    ModelledSetting {
        weaker: &[("producer.id.expiration.ms", "1")],
        safer: &[("producer.id.expiration.ms", "172800000")],
        ..number(
            "producer.id.expiration.ms",
            DAY_MS,
            Observer::Partition(|partition| of_replica(partition, |used| used.producer_expiration_ms)),
        )
    },
    // `days` allows committed offsets less than one additional day.
    ModelledSetting {
        weaker: &[("offsets.retention.minutes", "1")],
        safer: &[("offsets.retention.minutes", "10140")],
        ..number("offsets.retention.minutes", 7 * 24 * 60, Observer::Partition(offsets_retention_minutes))
    },
    ModelledSetting {
        weaker: &[("transactional.id.expiration.ms", "1")],
        safer: &[("transactional.id.expiration.ms", "691200000")],
        ..number(
            "transactional.id.expiration.ms",
            7 * DAY_MS,
            Observer::Partition(transactional_id_expiration),
        )
    },
    ModelledSetting {
        kind: ValueKind::SafeIfTrue,
        weaker: &[(BACKUP, "false")],
        safer: &[(BACKUP, "true")],
        ..number(
            BACKUP,
            0,
            Observer::Node(|node| Some(node.broker_config().tiering.back_up_all_topics.into())),
        )
    },
    ModelledSetting {
        counts_local_file: true,
        weaker: &[("highwater.tiering.delete.delay.ms", "0")],
        ..number("highwater.tiering.delete.delay.ms", DAY_MS, Observer::Node(delete_delay_ms))
    },
    // A broker's lease lasts a third of its own timeout, and must outlast the heartbeat interval of 300 ms.
    ModelledSetting {
        counts_local_file: true,
        weaker: &[("broker.session.timeout.ms", "1500")],
        safer: &[("broker.session.timeout.ms", "1950")],
        ..number("broker.session.timeout.ms", 1800, Observer::Node(session_timeout_ms))
    },
    // The controller resolves this setting as a replica does. `ending` checks its elections.
    ModelledSetting {
        topic_name: Some(UNCLEAN_ELECTION),
        kind: ValueKind::SafeIfFalse,
        counts_local_file: true,
        weaker: &[(UNCLEAN_ELECTION, "true")],
        ..number(
            UNCLEAN_ELECTION,
            0,
            Observer::Partition(|partition| Some(partition.config().unclean_leader_election.into())),
        )
    },
];

/// Returns the base of a row: a numeric setting without synonyms, topic setting or faults.
const fn number(name: &'static str, default: i64, observer: Observer) -> ModelledSetting {
    ModelledSetting {
        name,
        synonyms: &[],
        topic_name: None,
        kind: ValueKind::Number,
        default,
        counts_local_file: false,
        weaker: &[],
        safer: &[],
        observer,
    }
}

impl ModelledSetting {
    /// Returns the row of the broker setting `name`. Panics if there is none.
    pub(super) fn named(name: &str) -> &'static Self {
        let found = SETTINGS.iter().find(|setting| setting.name == name);
        found.unwrap_or_else(|| panic!("the simulator has no model of the agreed setting {name}"))
    }

    /// Converts a valid value to the model's number.
    pub(super) fn parse(&self, text: &str) -> i64 {
        match self.kind {
            ValueKind::MinIsr if text == "unset" => MIN_ISR_UNSET,
            ValueKind::Number | ValueKind::MinIsr => {
                match text.trim().parse().expect("the value was validated") {
                    ..0 => UNLIMITED,
                    number => number,
                }
            }
            ValueKind::SafeIfTrue | ValueKind::SafeIfFalse => text.trim().eq_ignore_ascii_case("true").into(),
            ValueKind::CleanupPolicy => {
                DELETE * i64::from(text.contains("delete")) + COMPACT * i64::from(text.contains("compact"))
            }
        }
    }

    /// Returns the value that applies if two nodes have these values.
    pub(super) fn safer_of(&self, first: i64, second: i64) -> i64 {
        match self.kind {
            ValueKind::MinIsr if first.max(second) == 1 => first.min(second),
            ValueKind::Number | ValueKind::MinIsr | ValueKind::SafeIfTrue => first.max(second),
            ValueKind::SafeIfFalse | ValueKind::CleanupPolicy => first & second,
        }
    }

    /// Iterates over the setting's name and its synonyms in order of precedence, each with its unit.
    fn names(&self) -> impl Iterator<Item = (&'static str, i64)> {
        std::iter::once((self.name, 1)).chain(self.synonyms.iter().copied())
    }

    /// Returns the value that one layer of broker settings specifies, if any.
    pub(super) fn value_in(&self, layer: &ConfigMap) -> Option<i64> {
        self.names().find_map(|(name, unit)| Some(self.parse(layer.get(name)?).saturating_mul(unit)))
    }

    /// Returns the value in `file`, or else the default.
    pub(super) fn value_in_file(&self, file: &ConfigMap) -> i64 {
        self.value_in(file).unwrap_or(self.default)
    }

    /// Makes the entries for this setting and its synonyms in `file` equal to those in `original`.
    pub(super) fn revert(&self, file: &mut ConfigMap, original: &ConfigMap) {
        for (name, _) in self.names() {
            file.remove(name);
            file.extend(original.get(name).map(|value| (name.to_owned(), value.clone())));
        }
    }
}

fn of_replica(partition: &Partition, read: fn(&ReplicaSettings) -> i64) -> Option<i64> {
    partition.inspect(|replica, _| read(replica.settings())).ok()
}

/// Returns whether a replica is durable, or `None` if other settings than `highwater.acks.durable` can make it so.
fn durability(partition: &Partition) -> Option<i64> {
    let config = partition.config();
    let can_inherit = partition.topic().starts_with("__") || config.is_dead_letter_queue;
    if config.acks_durable && (can_inherit || config.flush_messages == Some(1)) {
        return None;
    }
    of_replica(partition, |used| used.acks_durable.into())
}

fn of_log(partition: &Partition, read: fn(&LogConfig) -> i64) -> Option<i64> {
    partition.inspect(|_, log| read(log.config())).ok()
}

fn cleanup_policy(config: &LogConfig) -> i64 {
    DELETE * i64::from(config.is_delete_policy) + COMPACT * i64::from(config.is_compact_policy)
}

fn offsets_retention_minutes(partition: &Partition) -> Option<i64> {
    let retention = partition.inspect_coordinators(|coordinators, _| {
        Some(coordinators.get::<GroupCoordinator>()?.coordinator().config().offsets_retention)
    });
    Some(retention.ok()??.as_millis() as i64 / MINUTE_MS)
}

fn transactional_id_expiration(partition: &Partition) -> Option<i64> {
    let expiration_ms = partition.inspect_coordinators(|coordinators, _| {
        Some(coordinators.get::<TransactionCoordinator>()?.coordinator().config().id_expiration_ms)
    });
    expiration_ms.ok()?
}

/// Returns `None` for a node without an object store, which ignores the other nodes' delays.
fn delete_delay_ms(node: &Node) -> Option<i64> {
    let tiering = &node.broker_config().tiering;
    tiering.store.as_ref().map(|_| tiering.delete_delay.as_millis() as i64)
}

/// Returns the session timeout of the active controller. Sessions follow the committed metadata, so this returns
/// `None` while the node's applied metadata lag behind.
fn session_timeout_ms(node: &Node) -> Option<i64> {
    if node.controller().inspect(|quorum, _| quorum.high_watermark())? != node.image().offset() {
        return None;
    }
    Some(node.session_limits()?.session_timeout.as_millis() as i64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use highwater_core::config::broker_synonyms;
    use highwater_core::metadata::announce_settings;

    #[test]
    fn every_agreed_setting_and_synonym_has_a_fault() {
        let announced = announce_settings(&ConfigMap::new(), true);
        assert_eq!(announced.len(), SETTINGS.len(), "one row for each agreed setting");
        for feature in announced {
            let entry = feature.name.strip_prefix("highwater.set.").and_then(|entry| entry.split_once('='));
            let (name, default) = entry.expect("an announcement has a name and a value");
            let setting = ModelledSetting::named(name);
            assert_eq!(setting.parse(default), setting.default, "the default of {name}");
            for name in broker_synonyms(name).iter().map(|synonym| synonym.name).chain([name]) {
                assert!(setting.names().any(|(modelled, _)| modelled == name), "the model lacks {name}");
                assert!(
                    setting.weaker.iter().any(|(changed, _)| *changed == name),
                    "no fault changes {name}"
                );
            }
        }
    }
}
