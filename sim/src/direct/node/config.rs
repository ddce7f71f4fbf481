//! How the nodes of a run are configured. What takes minutes in production takes seconds here.

use super::directory_of;
use super::here::broker_of;
use crate::ageing::PRODUCER_CHECK_MS;
use crate::rng::Rng;
use crate::scenario::Scenario;
use crate::small_scale::TRANSACTION_EPOCH_MAX;
use highwater_core::config::ConfigMap;
use highwater_core::coordinator::group::GroupConfig;
use highwater_core::coordinator::transaction::TransactionConfig;
use highwater_core::coordinator::{CoordinatorConfig, ShardConfig};
use highwater_core::fetch::SessionsLimits;
use highwater_core::ids::ProducerEpoch;
use highwater_core::ids::{BrokerId, TopicId};
use highwater_core::metadata::MetadataImage;
use highwater_core::quorum::{Voter, VoterSet};
use highwater_core::replica::{FetcherConfig, SessionConfig, Settings};
use std::time::Duration;

/// How often the active controller brings leaders back.
pub(crate) const REBALANCE_INTERVAL: Duration = Duration::from_secs(4);

pub(crate) const FETCHER: FetcherConfig =
    FetcherConfig { response_max: Duration::from_millis(3500), backoff_max: Duration::from_millis(500) };

/// Little in a reply, so that answers are cut.
pub(crate) const SESSION: SessionConfig = SessionConfig {
    wait_max: Duration::from_millis(500),
    offsets_linger: Duration::from_millis(2),
    partition_bytes_max: 4_000,
    response_bytes_max: 10_000,
};

/// Room for few sessions of clients, so that some are evicted and some clients get none.
pub(crate) const FETCH_SESSIONS: SessionsLimits =
    SessionsLimits { sessions_max: 3, idle_max: Duration::from_secs(1) };

/// `fetch.max.bytes`.
pub(crate) const FETCH_BYTES_MAX: usize = 20_000;

/// What every node's configuration file says.
#[derive(Debug)]
pub(crate) struct NodeConfig {
    /// Who votes in the beginning.
    pub(crate) voters: VoterSet,
    pub(crate) settings: ConfigMap,
    /// Whether acks=all waits for the disk.
    pub(crate) is_durable: bool,
    producer_check_interval: Duration,
}

impl NodeConfig {
    /// Draws what the scenario leaves open.
    pub(crate) fn of(scenario: &Scenario, is_durable: bool, rng: &mut Rng) -> Self {
        let mut settings = ConfigMap::new();
        let mut set = |name: &str, value: String| settings.insert(name.to_owned(), value);
        set("min.insync.replicas", scenario.min_isr.to_string());
        set("default.replication.factor", scenario.replication_factor.to_string());
        set("group.min.session.timeout.ms", "100".to_owned());
        set("group.initial.rebalance.delay.ms", (*rng.pick(&["0", "100"])).to_owned());
        let voter =
            |index| (broker_of(index), Voter { directory_id: directory_of(index), endpoints: Vec::new() });
        let producer_check_interval = if scenario.ages {
            Duration::from_millis(PRODUCER_CHECK_MS)
        } else {
            Settings::default().producer_check_interval
        };
        Self {
            voters: VoterSet::new((0..scenario.nodes).map(voter)),
            settings,
            is_durable,
            producer_check_interval,
        }
    }

    /// The settings of a topic's replicas on a broker.
    pub(crate) fn of_topic(&self, broker: BrokerId, image: &MetadataImage, topic: TopicId) -> Settings {
        let topic = image.topic_config(broker, &self.settings, topic);
        Settings {
            min_isr: usize::try_from(topic.insync_replicas_min).unwrap_or(1),
            acks_durable: self.is_durable,
            flush_interval: Some(Duration::from_millis(200)),
            lag_max: Duration::from_millis(1500),
            producer_check_interval: self.producer_check_interval,
            ..Settings::default()
        }
    }
}

pub(crate) fn of_coordinators() -> CoordinatorConfig {
    let group = GroupConfig {
        session_timeout_ms_min: 100,
        initial_rebalance_delay: Duration::from_millis(50),
        ..GroupConfig::default()
    };
    let ShardConfig { commit_timeout, append_bytes_max, .. } = ShardConfig::default();
    CoordinatorConfig {
        append_bytes_max,
        offsets_commit_timeout: commit_timeout,
        group,
        transaction: TransactionConfig {
            epoch_last: ProducerEpoch(TRANSACTION_EPOCH_MAX),
            ..TransactionConfig::default()
        },
    }
}
