//! How the nodes of a run are configured. What takes minutes in production takes seconds here.
//!
//! A run has only settings, as a node has. The broker's own functions turn them into the parameters of the machines.

use super::directory_of;
use super::here::broker_of;
use crate::shared::ageing::PRODUCER_CHECK_MS;
use crate::shared::migrants;
use crate::shared::rng::Rng;
use crate::shared::scenario::Scenario;
use crate::shared::small_scale::TRANSACTION_EPOCH_MAX;
use highwater_broker::partition::settings::{coordinator_config, replica_settings};
use highwater_broker::replication::session_config;
use highwater_core::config::{BROKER, BrokerConfig, ConfigMap};
use highwater_core::coordinator::CoordinatorConfig;
use highwater_core::fetch::SessionsLimits;
use highwater_core::ids::{BrokerId, TopicId};
use highwater_core::metadata::MetadataImage;
use highwater_core::quorum::{Voter, VoterSet};
use highwater_core::replica::{SessionConfig, Settings};
use highwater_tier::upload::Rules;
use std::time::Duration;

/// Tells the draws of settings from all others of a seed.
const DRAWS: u64 = 0x5345_5454_494e_4753;

const MIGRATION_POLICY: &str = "group.consumer.migration.policy";

/// The settings of every run.
const USUAL: [(&str, &str); 12] = [
    ("group.min.session.timeout.ms", "100"),
    ("group.initial.rebalance.delay.ms", "50"),
    ("group.share.min.record.lock.duration.ms", "1000"),
    ("group.share.record.lock.duration.ms", "1000"),
    ("leader.imbalance.check.interval.seconds", "4"),
    ("log.flush.interval.ms", "200"),
    ("replica.lag.time.max.ms", "1500"),
    ("replica.fetch.backoff.ms", "500"),
    // Little fits into an answer, so that answers are cut.
    ("replica.fetch.max.bytes", "4000"),
    ("replica.fetch.response.max.bytes", "10000"),
    ("fetch.max.bytes", "20000"),
    // Some sessions of clients are evicted, and some clients get none.
    ("max.incremental.fetch.session.cache.slots", "3"),
];

/// What a scenario that `varies` may set instead.
const UNUSUAL: [(&str, &[&str]); 17] = [
    ("auto.leader.rebalance.enable", &["false"]),
    ("group.consumer.assignors", &["range,uniform"]),
    (MIGRATION_POLICY, &["upgrade", "downgrade", "disabled"]),
    ("group.initial.rebalance.delay.ms", &["0", "400"]),
    ("group.streams.num.warmup.replicas", &["0", "1"]),
    // The living members just fit, so one that restarts waits until its predecessor is gone.
    ("group.consumer.max.size", &["4"]),
    ("group.share.max.size", &["3"]),
    ("group.streams.max.size", &["4"]),
    ("highwater.transaction.epoch.max", &["3"]),
    ("log.flush.interval.messages", &["1", "20"]),
    ("log.flush.interval.ms", &["20"]),
    ("max.incremental.fetch.session.cache.slots", &["0", "1000"]),
    // The records of one step of a coordinator need several batches.
    ("message.max.bytes", &["1500"]),
    ("offsets.commit.timeout.ms", &["300"]),
    ("replica.fetch.max.bytes", &["500"]),
    ("replica.fetch.wait.max.ms", &["100"]),
    ("transactional.id.expiration.ms", &["2500"]),
];

/// Of a thousand runs that vary, so many have each unusual setting.
const UNUSUAL_PERMILLE: u32 = 250;

/// What every node's configuration file says.
#[derive(Debug)]
pub(crate) struct NodeConfig {
    /// Who votes in the beginning.
    pub(crate) voters: VoterSet,
    pub(crate) settings: ConfigMap,
    /// These settings as values. No operator of this tier changes those of a broker.
    pub(crate) broker: BrokerConfig,
    pub(crate) session: SessionConfig,
    /// Whether acks=all waits for the disk.
    pub(crate) is_durable: bool,
}

impl NodeConfig {
    /// Draws what the scenario leaves open. `of_store` are the settings of its object store.
    pub(crate) fn of(
        scenario: &Scenario,
        is_durable: bool,
        of_store: &[(&str, &str)],
        rng: &mut Rng,
    ) -> Self {
        let mut settings = ConfigMap::new();
        let mut set = |name: &str, value: &dyn ToString| {
            let (definition, value) =
                (BROKER.definition(name).expect("a broker has this setting"), value.to_string());
            // A broker would take the default instead, and the run would not show it.
            assert!(definition.validate(&value).is_ok(), "{name}={value} is not valid");
            settings.insert(name.to_owned(), value);
        };
        for (name, value) in USUAL.iter().chain(&migrants::CONFIG).chain(of_store) {
            set(name, value);
        }
        set("min.insync.replicas", &scenario.min_isr);
        set("default.replication.factor", &scenario.replication_factor);
        set("highwater.acks.durable", &is_durable);
        set("highwater.transaction.epoch.max", &TRANSACTION_EPOCH_MAX);
        if scenario.ages {
            set("producer.id.expiration.check.interval.ms", &PRODUCER_CHECK_MS);
        }
        // Scenarios that do not vary take this draw, too: all later draws of their seeds rest on it.
        let mut rng = Rng::new(rng.next_u64() ^ DRAWS);
        if scenario.varies {
            set("transaction.remove.expired.transaction.cleanup.interval.ms", &900);
            for (name, values) in UNUSUAL {
                if rng.happens(UNUSUAL_PERMILLE) {
                    let value = *rng.pick(values);
                    set(name, &value);
                }
            }
        }
        let broker = MetadataImage::default().broker_config(broker_of(0), &settings);
        let mut session = session_config(&broker);
        if !scenario.varies {
            // No setting changes this. The seeds of scenarios were found with a shorter time than a node has.
            session.offsets_linger = Duration::from_millis(2);
        }
        let voter =
            |index| (broker_of(index), Voter { directory_id: directory_of(index), endpoints: Vec::new() });
        Self { voters: VoterSet::new((0..scenario.nodes).map(voter)), settings, broker, session, is_durable }
    }

    /// Whether a group with members may refuse those of the other protocol.
    pub(crate) fn restricts_migration(&self) -> bool {
        self.settings.contains_key(MIGRATION_POLICY)
    }

    /// The limits of clients' fetch sessions. No setting shortens the time after which one may be evicted.
    pub(crate) fn fetch_sessions(&self) -> SessionsLimits {
        let sessions_max = self.broker.fetch_sessions_max.unsigned_abs() as usize;
        SessionsLimits { sessions_max, idle_max: Duration::from_secs(1) }
    }

    /// The settings of a topic's replicas on a broker.
    pub(crate) fn of_topic(&self, broker: BrokerId, image: &MetadataImage, topic: TopicId) -> Settings {
        replica_settings(&image.topic_config(broker, &self.settings, topic), &self.broker)
    }

    /// The settings of a topic's uploaders on a broker.
    pub(crate) fn of_uploads(&self, broker: BrokerId, image: &MetadataImage, topic: TopicId) -> Rules {
        let is_internal = image.topic_by_id(topic).is_some_and(|topic| topic.is_internal());
        Rules::new(&image.topic_config(broker, &self.settings, topic), is_internal, &self.broker.tiering)
    }

    /// The settings of the coordinators on an internal topic.
    pub(crate) fn of_coordinators(
        &self,
        broker: BrokerId,
        image: &MetadataImage,
        topic: TopicId,
    ) -> CoordinatorConfig {
        coordinator_config(&self.broker, &image.topic_config(broker, &self.settings, topic))
    }
}
