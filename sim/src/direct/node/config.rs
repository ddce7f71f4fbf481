//! The configuration of the simulated nodes. Intervals and timeouts that are minutes in production are seconds
//! here.
//!
//! Like a real node, a run is configured only through settings. The broker's own functions convert them to the
//! parameters of the state machines.

use super::initial_directory_id;
use super::step_context::broker_of;
use crate::shared::ageing::PRODUCER_CHECK_MS;
use crate::shared::group_members;
use crate::shared::rng::Rng;
use crate::shared::scenario::Scenario;
use crate::shared::small_scale::TRANSACTION_EPOCH_MAX;
use highwater_broker::partition::settings::{coordinator_config, replica_settings};
use highwater_broker::replication::session_config;
use highwater_core::config::{BROKER, BrokerConfig, ConfigMap};
use highwater_core::coordinator::CoordinatorConfig;
use highwater_core::fetch::FetchSessionLimits;
use highwater_core::ids::{BrokerId, TopicId};
use highwater_core::metadata::MetadataImage;
use highwater_core::quorum::{Voter, VoterSet};
use highwater_core::replica::{ReplicaSessionConfig, ReplicaSettings};
use highwater_tier::upload::UploaderSettings;
use std::time::Duration;

/// A salt that separates the random choice of settings from all other random choices of a seed.
const SETTINGS_SEED_SALT: u64 = 0x5345_5454_494e_4753;

const MIGRATION_POLICY: &str = "group.consumer.migration.policy";

/// The broker settings that every run starts from.
const BASE_SETTINGS: [(&str, &str); 13] = [
    ("highwater.election.wait.ms", "1000"),
    ("group.min.session.timeout.ms", "100"),
    ("group.initial.rebalance.delay.ms", "50"),
    ("group.share.min.record.lock.duration.ms", "1000"),
    ("group.share.record.lock.duration.ms", "1000"),
    ("leader.imbalance.check.interval.seconds", "4"),
    ("log.flush.interval.ms", "200"),
    ("replica.lag.time.max.ms", "1500"),
    ("replica.fetch.backoff.ms", "500"),
    // Small limits, so that fetch responses are often cut short.
    ("replica.fetch.max.bytes", "4000"),
    ("replica.fetch.response.max.bytes", "10000"),
    ("fetch.max.bytes", "20000"),
    // Few slots, so that some fetch sessions are evicted and some clients get no session.
    ("max.incremental.fetch.session.cache.slots", "3"),
];

/// Alternative values of broker settings. A scenario that varies its settings picks from them at random.
const SETTING_VARIATIONS: [(&str, &[&str]); 17] = [
    ("auto.leader.rebalance.enable", &["false"]),
    ("group.consumer.assignors", &["range,uniform"]),
    (MIGRATION_POLICY, &["upgrade", "downgrade", "disabled"]),
    ("group.initial.rebalance.delay.ms", &["0", "400"]),
    ("group.streams.num.warmup.replicas", &["0", "1"]),
    // The live members just fit, so a restarted member must wait until its previous incarnation has left the
    // group.
    ("group.consumer.max.size", &["4"]),
    ("group.share.max.size", &["3"]),
    ("group.streams.max.size", &["4"]),
    ("highwater.transaction.epoch.max", &["3"]),
    ("log.flush.interval.messages", &["1", "20"]),
    ("log.flush.interval.ms", &["20"]),
    ("max.incremental.fetch.session.cache.slots", &["0", "1000"]),
    // Small enough that the records of one coordinator step need several batches.
    ("message.max.bytes", &["1500"]),
    ("offsets.commit.timeout.ms", &["300"]),
    ("replica.fetch.max.bytes", &["500"]),
    ("replica.fetch.wait.max.ms", &["100"]),
    ("transactional.id.expiration.ms", &["2500"]),
];

/// The probability, in thousandths, with which a run that varies its settings applies each entry of
/// `SETTING_VARIATIONS`.
const VARIATION_PERMILLE: u32 = 250;

/// The static configuration that all nodes of a run share.
#[derive(Debug)]
pub(crate) struct NodeConfig {
    /// The initial voters of the metadata quorum.
    pub(crate) voters: VoterSet,
    pub(crate) settings: ConfigMap,
    /// The parsed form of the nodes' static broker settings. It stays valid for the whole run, because this
    /// simulator never changes broker settings dynamically.
    pub(crate) broker: BrokerConfig,
    pub(crate) session: ReplicaSessionConfig,
    /// Whether a produce request with acks=all is acknowledged only after its records are flushed to disk.
    pub(crate) is_durable: bool,
    /// Whether controllers ignore the history that a quorum fetch carries, as releases up to 0.1.5 do.
    pub(crate) is_history_ignored: bool,
}

impl NodeConfig {
    /// Builds the nodes' configuration for `scenario`, and chooses at random the settings that the scenario
    /// leaves open. `store_settings` configure tiered storage.
    pub(crate) fn generate(
        scenario: &Scenario,
        is_durable: bool,
        store_settings: &[(&str, &str)],
        rng: &mut Rng,
    ) -> Self {
        let mut settings = ConfigMap::new();
        let mut set = |name: &str, value: &dyn ToString| {
            let (definition, value) =
                (BROKER.definition(name).expect("the broker setting exists"), value.to_string());
            // A broker would silently fall back to the default, and the run would not reveal that.
            assert!(definition.validate(&value).is_ok(), "{name}={value} is not valid");
            settings.insert(name.to_owned(), value);
        };
        for (name, value) in BASE_SETTINGS.iter().chain(&group_members::CONFIG).chain(store_settings) {
            set(name, value);
        }
        if scenario.voters.is_some() {
            // The shortest valid delay, so that a spare node can replace a dead voter within a run.
            set("highwater.healing.delay.ms", &18_000);
        }
        set("min.insync.replicas", &scenario.min_isr);
        set("default.replication.factor", &scenario.replication_factor);
        set("highwater.healing.delay.ms", &crate::shared::healing::DELAY.as_millis());
        // The moves of a healing ending then take some seconds, so that its faults can interrupt them.
        set("highwater.healing.bytes.per.second", &60_000);
        set("highwater.acks.durable", &is_durable);
        set("highwater.transaction.epoch.max", &TRANSACTION_EPOCH_MAX);
        if scenario.has_ageing_faults {
            set("producer.id.expiration.check.interval.ms", &PRODUCER_CHECK_MS);
        }
        // Scenarios that do not vary their settings consume this random number too, because all later random
        // choices of their seeds depend on it.
        let mut rng = Rng::new(rng.next_u64() ^ SETTINGS_SEED_SALT);
        if scenario.has_random_settings {
            set("transaction.remove.expired.transaction.cleanup.interval.ms", &900);
            for (name, values) in SETTING_VARIATIONS {
                if rng.happens(VARIATION_PERMILLE) {
                    let value = *rng.pick(values);
                    set(name, &value);
                }
            }
        }
        if scenario.uses_default_settings() {
            settings.retain(|name, _| !crate::shared::scenario::DEFAULT_SETTINGS.contains(&name.as_str()));
        }
        let broker = MetadataImage::default().broker_config(broker_of(0), &settings);
        let mut session = session_config(&broker);
        if !scenario.has_random_settings {
            // No setting controls this delay. The scenarios' seeds were found with a shorter delay than a real
            // node uses.
            session.offsets_linger = Duration::from_millis(2);
        }
        let voter = |index| {
            (broker_of(index), Voter { directory_id: initial_directory_id(index), endpoints: Vec::new() })
        };
        let voters = VoterSet::new((0..scenario.voters.unwrap_or(scenario.nodes)).map(voter));
        Self { voters, settings, broker, session, is_durable, is_history_ignored: false }
    }

    /// Whether the run sets `group.consumer.migration.policy`, so that a non-empty group may reject members
    /// that use the other group protocol.
    pub(crate) fn restricts_migration(&self) -> bool {
        self.settings.contains_key(MIGRATION_POLICY)
    }

    /// Returns the limits of the consumers' fetch session cache. The idle time before eviction is shortened
    /// here, because no setting controls it.
    pub(crate) fn fetch_session_limits(&self) -> FetchSessionLimits {
        let sessions_max = self.broker.fetch_sessions_max.unsigned_abs() as usize;
        FetchSessionLimits { sessions_max, idle_max: Duration::from_secs(1) }
    }

    /// Returns the settings of a topic's replicas on `broker`.
    pub(crate) fn replica_settings(
        &self,
        broker: BrokerId,
        image: &MetadataImage,
        topic: TopicId,
    ) -> ReplicaSettings {
        replica_settings(&image.topic_config(broker, &self.settings, topic), &self.broker)
    }

    /// Returns the settings of a topic's tiered-storage uploaders on `broker`.
    pub(crate) fn uploader_settings(
        &self,
        broker: BrokerId,
        image: &MetadataImage,
        topic: TopicId,
    ) -> UploaderSettings {
        let is_internal = image.topic_by_id(topic).is_some_and(|topic| topic.is_internal());
        UploaderSettings::new(
            &image.topic_config(broker, &self.settings, topic),
            is_internal,
            &self.broker.tiering,
        )
    }

    /// Returns the configuration of the coordinators that `broker` hosts on an internal topic.
    pub(crate) fn coordinator_config(
        &self,
        broker: BrokerId,
        image: &MetadataImage,
        topic: TopicId,
    ) -> CoordinatorConfig {
        coordinator_config(&self.broker, &image.topic_config(broker, &self.settings, topic))
    }
}
