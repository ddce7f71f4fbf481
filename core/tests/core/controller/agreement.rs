//! Tests brokers whose configuration files differ. The safest value must apply, on both the leader and the
//! controller.

use super::cluster::{End, T, Trio};
use super::*;
use highwater_core::config::{BrokerConfig, CleanupPolicy, TopicConfig};
use highwater_core::metadata::announce_settings;

type File<'a> = &'a [(&'a str, &'a str)];

const TWO: File<'static> = &[("min.insync.replicas", "2")];
const UNCLEAN: File<'static> = &[("unclean.leader.election.enable", "true")];

/// How a broker process runs: as broker and controller or as broker only, each with its configuration file, or
/// as an earlier release that announces no settings.
#[derive(Clone, Copy)]
enum Process<'a> {
    Combined(File<'a>),
    BrokerOnly(File<'a>),
    OfEarlierRelease,
}

fn map(file: File<'_>) -> ConfigMap {
    file.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

impl Trio {
    /// Creates a cluster whose controller and brokers 1 and 2 all use `file`, with one topic replicated on both
    /// brokers.
    fn pair(file: File<'_>) -> Self {
        let mut trio = Self::new(2, file);
        assert_eq!(trio.solo.create_one(assigned("t", &[(0, &[1, 2])])).error_code, ErrorCode::None);
        trio
    }

    /// Restarts broker `id` as `process` after a clean shutdown and unfences it. The controller then
    /// reconsiders elections, as its shell would make it do.
    fn restart(&mut self, id: i32, life: u8, process: Process<'_>) {
        let mut registration = self.registration(id, life, End::Clean);
        registration.announced.features.truncate(1);
        registration.announced.features.extend(match process {
            Process::Combined(file) => announce_settings(&map(file), true),
            Process::BrokerOnly(file) => announce_settings(&map(file), false),
            Process::OfEarlierRelease => Vec::new(),
        });
        let plan = self.solo.controller.plan_register_broker(self.solo.context(), &registration, false);
        self.solo.commit(plan).expect("the broker registers");
        self.beat(id).expect("the heartbeat is accepted");
        self.reconsider();
    }

    fn reconsider(&mut self) {
        let plan = self.solo.controller.plan_reconsider_elections(self.solo.context());
        self.solo.commit(plan);
    }

    /// Restarts broker 1 as `process`, and makes it leader again with both brokers in the ISR.
    fn restart_leader(&mut self, process: Process<'_>) {
        self.restart(1, 2, process);
        self.alter(2, self.item(&[1, 2])).expect("1 has caught up");
        assert_eq!(self.elect(0), ErrorCode::None);
        assert_eq!(self.told(), "1 12 -");
    }

    fn topic_with(&self, file: File<'_>) -> TopicConfig {
        self.solo.image().topic_config(NODE, &map(file), T)
    }

    fn broker_with(&self, file: File<'_>) -> BrokerConfig {
        self.solo.image().broker_config(NODE, &map(file))
    }
}

#[test]
fn a_leader_whose_file_lacks_the_minimum_has_it_from_the_others() {
    let mut trio = Trio::pair(TWO);
    trio.restart_leader(Process::Combined(&[]));
    trio.fence(&[2]);
    assert_eq!(trio.told(), "1 1 2");
    assert_eq!(trio.topic_with(&[]).insync_replicas_min, 2, "a broker that is down counts");
    let told = trio.solo.image().overruled(&map(&[]));
    assert_eq!(Vec::from_iter(told.iter().map(|it| (it.name, it.by))), [(TWO[0].0, Some(BrokerId(2)))]);
}

#[test]
fn the_file_of_the_controller_has_no_part_in_who_is_eligible() {
    for (of_brokers, of_controller, expect) in [(TWO, &[][..], "1 1 2"), (&[][..], TWO, "1 1 -")] {
        let mut trio = Trio::pair(of_brokers);
        trio.solo.fixed = map(of_controller);
        trio.fence(&[2]);
        assert_eq!(trio.told(), expect);
        assert_eq!(trio.solo.image().overruled(&trio.solo.fixed).len(), 1);
    }
}

#[test]
fn a_rolling_change_raises_the_minimum_with_the_first_broker_and_lowers_it_with_the_last() {
    let mut trio = Trio::pair(&[]);
    trio.restart(2, 2, Process::Combined(TWO));
    assert_eq!(trio.topic_with(&[]).insync_replicas_min, 2);
    trio.alter(1, trio.item(&[1, 2])).expect("2 has caught up");
    trio.fence(&[2]);
    assert_eq!(trio.told(), "1 1 2");
    trio.restart(2, 3, Process::Combined(&[]));
    assert_eq!(trio.topic_with(&[]).insync_replicas_min, 1);
    assert_eq!(trio.told(), "1 1 -", "the leader commits alone from now on");
}

#[test]
fn a_broker_that_is_unregistered_counts_no_more() {
    let mut trio = Trio::pair(&[]);
    trio.restart(2, 2, Process::Combined(TWO));
    let plan = trio.solo.controller.plan_unregister_broker(trio.solo.context(), BrokerId(2));
    trio.solo.commit(plan).expect("the broker was registered");
    assert_eq!(trio.topic_with(&[]).insync_replicas_min, 1);
}

#[test]
fn nobody_is_eligible_beside_a_leader_of_an_earlier_release_unless_the_metadata_have_the_minimum() {
    for (is_set_for_topic, expect) in [(false, "1 1 -"), (true, "1 1 2")] {
        let mut trio = Trio::pair(TWO);
        trio.restart_leader(Process::OfEarlierRelease);
        if is_set_for_topic {
            trio.solo.alter(TOPIC, "t", &[("min.insync.replicas", 0, Some("2"))]);
        }
        trio.fence(&[2]);
        assert_eq!(trio.told(), expect);
    }
}

#[test]
fn a_minimum_that_is_set_for_one_broker_counts_where_that_broker_leads() {
    for (broker, expect) in [("1", "1 1 -"), ("2", "1 1 2")] {
        let mut trio = Trio::pair(TWO);
        trio.fence(&[2]);
        trio.solo.alter(BROKER, broker, &[("min.insync.replicas", 0, Some("1"))]);
        assert_eq!(trio.told(), expect, "set for broker {broker}");
    }
}

#[test]
fn the_file_of_one_controller_allows_no_unclean_election() {
    for (process, expect) in [
        (Process::Combined(&[]), "0 - 1"),
        (Process::BrokerOnly(&[("unclean.leader.election.enable", "false")]), "0 - 1"),
        (Process::Combined(UNCLEAN), "2 2 -"),
        (Process::BrokerOnly(&[]), "2 2 -"),
    ] {
        let mut trio = Trio::pair(UNCLEAN);
        trio.restart(2, 2, process);
        trio.fence(&[1]);
        assert_eq!(trio.told(), expect);
    }
}

#[test]
fn one_file_deletes_and_forgets_nothing_that_another_keeps() {
    let careful: File<'_> = &[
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
    let careless: File<'_> = &[("log.retention.bytes", "1000"), ("log.cleanup.policy", "compact")];
    let mut trio = Trio::pair(careful);
    trio.restart(2, 2, Process::Combined(careless));
    for file in [careful, careless] {
        let (topic, broker) = (trio.topic_with(file), trio.broker_with(file));
        assert_eq!((topic.retention_ms, topic.retention_bytes), (None, Some(2000)));
        assert_eq!(topic.cleanup_policy, CleanupPolicy { compact: true, delete: false });
        assert_eq!((topic.delete_retention_ms, topic.compaction_lag_ms_min), (999_999_999, 5));
        assert!(topic.acks_durable);
        assert_eq!(broker.producer_id_expiration_ms, 999_999_999);
        assert_eq!(broker.offsets.retention_ms, 20_000 * 60_000);
        assert_eq!(broker.transactions.id_expiration_ms, 999_999_999);
        assert_eq!(broker.broker_session_timeout_ms, 9000);
    }
    let patient = trio.broker_with(&[("broker.session.timeout.ms", "20000")]);
    assert_eq!(patient.broker_session_timeout_ms, 20_000, "a dedicated controller may wait longer");

    trio.solo.alter(BROKER, "", &[("log.retention.ms", 0, Some("7"))]);
    assert_eq!(trio.topic_with(careful).retention_ms, Some(7), "a dynamic setting overrides all files");
    let image = trio.solo.image();
    let restored = MetadataImage::restore(&image.snapshot(), image.offset());
    assert!(!restored.has_other_agreement(image));
}
