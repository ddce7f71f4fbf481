//! Tests brokers whose configuration files differ. The safest of their values must apply, on both the partition
//! leader and the controller.

use super::cluster::{ClusterHarness, PreviousShutdown, TOPIC_ID};
use super::*;
use highwater_core::config::{BrokerConfig, CleanupPolicy, TopicConfig};
use highwater_core::metadata::announce_settings;

type ConfigFile<'a> = &'a [(&'a str, &'a str)];

const MIN_ISR_TWO: ConfigFile<'static> = &[("min.insync.replicas", "2")];
const UNCLEAN_ELECTION: ConfigFile<'static> = &[("unclean.leader.election.enable", "true")];

/// How a broker process runs: as broker and controller or as broker only, each with its configuration file, or
/// as an earlier release that announces no settings.
#[derive(Clone, Copy)]
enum BrokerProcess<'a> {
    Combined(ConfigFile<'a>),
    BrokerOnly(ConfigFile<'a>),
    EarlierRelease,
}

fn config_map(file: ConfigFile<'_>) -> ConfigMap {
    file.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

impl ClusterHarness {
    /// Creates a cluster whose controller and brokers 1 and 2 all use the configuration file `file`, with one
    /// topic replicated on both brokers.
    fn with_two_brokers(file: ConfigFile<'_>) -> Self {
        let mut cluster = Self::new(2, file);
        assert_eq!(cluster.harness.create_one(assigned("t", &[(0, &[1, 2])])).error_code, ErrorCode::None);
        cluster
    }

    /// Restarts broker `id` after a clean shutdown, with the roles and configuration file of `process`, and
    /// unfences it. The controller then re-evaluates all leaders and ELRs under the new settings, as it does in
    /// a real node.
    fn restart(&mut self, id: i32, incarnation: u8, process: BrokerProcess<'_>) {
        let mut registration = self.registration(id, incarnation, PreviousShutdown::Clean);
        registration.request.features.truncate(1);
        registration.request.features.extend(match process {
            BrokerProcess::Combined(file) => announce_settings(&config_map(file), true),
            BrokerProcess::BrokerOnly(file) => announce_settings(&config_map(file), false),
            BrokerProcess::EarlierRelease => Vec::new(),
        });
        let plan = self.harness.controller.plan_register_broker(self.harness.context(), &registration, false);
        self.harness.commit(plan).expect("the broker registers");
        self.send_heartbeat(id).expect("the heartbeat is accepted");
        self.reconsider_elections();
    }

    fn reconsider_elections(&mut self) {
        let plan = self.harness.controller.plan_reconsider_elections(self.harness.context());
        self.harness.commit(plan);
    }

    /// Restarts broker 1 with the roles and configuration file of `process`, and makes it the test partition's
    /// leader again, with brokers 1 and 2 in the ISR.
    fn restart_leader(&mut self, process: BrokerProcess<'_>) {
        self.restart(1, 2, process);
        self.alter_isr(2, self.isr_proposal(&[1, 2])).expect("1 has caught up");
        assert_eq!(self.elect(0), ErrorCode::None);
        assert_eq!(self.partition_summary(), "1 12 -");
    }

    fn topic_config_with(&self, file: ConfigFile<'_>) -> TopicConfig {
        self.harness.image().topic_config(NODE, &config_map(file), TOPIC_ID)
    }

    fn broker_config_with(&self, file: ConfigFile<'_>) -> BrokerConfig {
        self.harness.image().broker_config(NODE, &config_map(file))
    }
}

#[test]
fn a_leader_whose_file_lacks_min_isr_uses_the_value_of_other_brokers() {
    let mut cluster = ClusterHarness::with_two_brokers(MIN_ISR_TWO);
    cluster.restart_leader(BrokerProcess::Combined(&[]));
    cluster.fence(&[2]);
    assert_eq!(cluster.partition_summary(), "1 1 2");
    assert_eq!(cluster.topic_config_with(&[]).insync_replicas_min, Some(2), "a broker that is down counts");
    let overridden = cluster.harness.image().overridden_settings(&config_map(&[]));
    assert_eq!(
        Vec::from_iter(overridden.iter().map(|setting| (setting.name, setting.announced_by))),
        [(MIN_ISR_TWO[0].0, Some(BrokerId(2)))]
    );
}

#[test]
fn the_config_file_of_the_controller_does_not_affect_the_elr() {
    for (broker_file, controller_file, expected) in
        [(MIN_ISR_TWO, &[][..], "1 1 2"), (&[][..], MIN_ISR_TWO, "1 1 -")]
    {
        let mut cluster = ClusterHarness::with_two_brokers(broker_file);
        cluster.harness.static_config = config_map(controller_file);
        cluster.fence(&[2]);
        assert_eq!(cluster.partition_summary(), expected);
        assert_eq!(cluster.harness.image().overridden_settings(&cluster.harness.static_config).len(), 1);
    }
}

#[test]
fn a_rolling_change_raises_the_minimum_with_the_first_broker_and_lowers_it_with_the_last() {
    let mut cluster = ClusterHarness::with_two_brokers(&[]);
    cluster.restart(2, 2, BrokerProcess::Combined(MIN_ISR_TWO));
    assert_eq!(cluster.topic_config_with(&[]).insync_replicas_min, Some(2));
    cluster.alter_isr(1, cluster.isr_proposal(&[1, 2])).expect("2 has caught up");
    cluster.fence(&[2]);
    assert_eq!(cluster.partition_summary(), "1 1 2");
    cluster.restart(2, 3, BrokerProcess::Combined(&[]));
    assert_eq!(cluster.topic_config_with(&[]).insync_replicas_min, None);
    assert_eq!(cluster.partition_summary(), "1 1 -", "the leader commits alone from now on");
}

#[test]
fn a_minimum_of_one_applies_only_if_every_file_has_it() {
    let one = &[("min.insync.replicas", "1")];
    let mut cluster = ClusterHarness::with_two_brokers(one);
    assert_eq!(cluster.topic_config_with(&[]).insync_replicas_min, Some(1));
    cluster.restart(2, 2, BrokerProcess::Combined(&[]));
    assert_eq!(cluster.topic_config_with(one).insync_replicas_min, None);
    assert!(cluster.harness.image().min_isr_findings().is_empty(), "a rolling upgrade passes this state");
}

#[test]
fn the_settings_of_an_unregistered_broker_no_longer_count() {
    let mut cluster = ClusterHarness::with_two_brokers(&[]);
    cluster.restart(2, 2, BrokerProcess::Combined(MIN_ISR_TWO));
    let plan = cluster.harness.controller.plan_unregister_broker(cluster.harness.context(), BrokerId(2));
    cluster.harness.commit(plan).expect("the broker was registered");
    assert_eq!(cluster.topic_config_with(&[]).insync_replicas_min, None);
}

#[test]
fn the_elr_stays_empty_under_a_leader_of_an_earlier_release_unless_min_isr_is_in_the_metadata() {
    for (is_set_for_topic, expected) in [(false, "1 1 -"), (true, "1 1 2")] {
        let mut cluster = ClusterHarness::with_two_brokers(MIN_ISR_TWO);
        cluster.restart_leader(BrokerProcess::EarlierRelease);
        if is_set_for_topic {
            cluster.harness.alter(TOPIC, "t", &[("min.insync.replicas", 0, Some("2"))]);
        }
        cluster.fence(&[2]);
        assert_eq!(cluster.partition_summary(), expected);
    }
}

#[test]
fn a_minimum_that_is_set_for_one_broker_counts_where_that_broker_leads() {
    for (broker, expected) in [("1", "1 1 -"), ("2", "1 1 2")] {
        let mut cluster = ClusterHarness::with_two_brokers(MIN_ISR_TWO);
        cluster.fence(&[2]);
        cluster.harness.alter(BROKER, broker, &[("min.insync.replicas", 0, Some("1"))]);
        assert_eq!(cluster.partition_summary(), expected, "set for broker {broker}");
    }
}

#[test]
fn one_config_file_alone_cannot_enable_unclean_elections() {
    for (process, expected) in [
        (BrokerProcess::Combined(&[]), "0 - 1"),
        (BrokerProcess::BrokerOnly(&[("unclean.leader.election.enable", "false")]), "0 - 1"),
        (BrokerProcess::Combined(UNCLEAN_ELECTION), "2 2 -"),
        (BrokerProcess::BrokerOnly(&[]), "2 2 -"),
    ] {
        let mut cluster = ClusterHarness::with_two_brokers(UNCLEAN_ELECTION);
        cluster.restart(2, 2, process);
        cluster.fence(&[1]);
        assert_eq!(cluster.partition_summary(), expected);
    }
}

#[test]
fn the_safest_retention_and_expiry_of_all_config_files_apply() {
    let careful: ConfigFile<'_> = &[
        ("log.retention.hours", "-1"),
        ("log.retention.bytes", "2000"),
        ("log.cleanup.policy", "delete, compact"),
        ("log.cleaner.delete.retention.ms", "999999999"),
        ("log.cleaner.min.compaction.lag.ms", "5"),
        ("highwater.acks.durable", "TRUE"),
        ("producer.id.expiration.ms", "999999999"),
        ("offsets.retention.minutes", "20000"),
        ("transactional.id.expiration.ms", "999999999"),
        ("broker.session.timeout.ms", "9000"),
    ];
    let careless: ConfigFile<'_> = &[("log.retention.bytes", "1000"), ("log.cleanup.policy", "compact")];
    let mut cluster = ClusterHarness::with_two_brokers(careful);
    cluster.restart(2, 2, BrokerProcess::Combined(careless));
    for file in [careful, careless] {
        let (topic, broker) = (cluster.topic_config_with(file), cluster.broker_config_with(file));
        assert_eq!((topic.retention_ms, topic.retention_bytes), (None, Some(2000)));
        assert_eq!(topic.cleanup_policy, CleanupPolicy { compact: true, delete: false });
        assert_eq!((topic.delete_retention_ms, topic.compaction_lag_ms_min), (999_999_999, 5));
        assert!(topic.acks_durable);
        assert_eq!(broker.producer_id_expiration_ms, 999_999_999);
        assert_eq!(broker.offsets.retention_ms, 20_000 * 60_000);
        assert_eq!(broker.transactions.id_expiration_ms, 999_999_999);
        assert_eq!(broker.broker_session_timeout_ms, 9000);
    }
    let with_long_timeout = cluster.broker_config_with(&[("broker.session.timeout.ms", "20000")]);
    assert_eq!(with_long_timeout.broker_session_timeout_ms, 20_000, "a dedicated controller may wait longer");

    cluster.harness.alter(BROKER, "", &[("log.retention.ms", 0, Some("7"))]);
    assert_eq!(
        cluster.topic_config_with(careful).retention_ms,
        Some(7),
        "a dynamic setting overrides all files"
    );
    let image = cluster.harness.image();
    let restored = MetadataImage::restore(&image.snapshot(), image.offset());
    assert!(!restored.has_agreed_settings_changed(image));
}
