//! Scenario tests of the controller in a multi-broker cluster. Brokers register, time out, shut down and
//! restart, and the tests check the resulting leader, ISR and ELR.

mod placement;
mod properties;

use super::*;
use highwater_core::ids::{PartitionEpoch, TopicPartition};
use highwater_core::metadata::peer::{
    AlterPartition, AlterPartitionRejection, BrokerHeartbeat, BrokerRejection, DiskReport, IsrMember,
    ReplicaHealth,
};
use highwater_core::metadata::{
    BrokerState, ConfigResource, DiskFault, FORMAT_FEATURE, FORMAT_NEWEST, PartitionState, announce_settings,
    describe_reassignments,
};
use highwater_core::registration::incarnation;

/// A controller under test with several simulated brokers. Each broker's incarnation id is derived from its
/// broker id and an incarnation number that the test chooses.
pub(super) struct ClusterHarness {
    pub(super) harness: ControllerHarness,
    /// The number of replica health reports that `report_log_health` has sent, which is also the sequence
    /// number of the latest one.
    pub(super) report_count: u32,
}

/// How the previous incarnation of a registering broker stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PreviousShutdown {
    Clean,
    Unclean,
    /// The broker stopped uncleanly and restarts with a new, empty data directory.
    Wiped,
}

pub(super) const TOPIC_ID: TopicId = TopicId([1; 16]);

impl ClusterHarness {
    pub(super) fn new(brokers: i32, static_config: &[(&str, &str)]) -> Self {
        let static_config = static_config.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
        let mut harness =
            ControllerHarness { controller: Controller::default(), static_config, topics_created: 0 };
        let bootstrap = harness.controller.plan_cluster("cluster", &[(FORMAT_FEATURE, FORMAT_NEWEST)]);
        harness.commit(bootstrap);
        let mut cluster = Self { harness, report_count: 0 };
        for id in 1..=brokers {
            cluster.register(id, 1, PreviousShutdown::Clean, false).expect("the broker id is free");
            cluster.send_heartbeat(id).expect("the broker is registered");
        }
        cluster
    }

    /// Creates a cluster of four brokers with `min.insync.replicas` 2, and the topic `t` with one partition on
    /// brokers 1, 2 and 3.
    pub(super) fn with_topic() -> Self {
        let mut cluster = Self::new(4, &[("min.insync.replicas", "2")]);
        let created = cluster.harness.create_one(assigned("t", &[(0, &[1, 2, 3])]));
        assert_eq!(created.error_code, ErrorCode::None);
        cluster
    }

    pub(super) fn registration(
        &self,
        id: i32,
        incarnation_number: u8,
        shutdown: PreviousShutdown,
    ) -> BrokerRegistrationAttempt {
        let existing = self.harness.controller.latest().broker(BrokerId(id));
        let mut features = vec![FeatureRange { name: FORMAT_FEATURE.into(), min: 1, max: FORMAT_NEWEST }];
        features.extend(announce_settings(&self.harness.static_config, true));
        let request = RegisterBroker {
            directory_id: [u8::from(shutdown == PreviousShutdown::Wiped) * incarnation_number + 100; 16],
            endpoints: Vec::new(),
            rack: None,
            features,
            clean_shutdown_epoch: existing
                .map(|existing| existing.epoch)
                .filter(|_| shutdown == PreviousShutdown::Clean),
        };
        let mut incarnation = [incarnation_number; 16];
        incarnation[0] = u8::try_from(id).expect("few brokers");
        BrokerRegistrationAttempt { id: BrokerId(id), incarnation, request }
    }

    pub(super) fn register(
        &mut self,
        id: i32,
        incarnation_number: u8,
        shutdown: PreviousShutdown,
        is_alive: bool,
    ) -> Result<BrokerEpoch, BrokerRejection> {
        let registration = self.registration(id, incarnation_number, shutdown);
        let plan =
            self.harness.controller.plan_register_broker(self.harness.context(), &registration, is_alive);
        self.harness.commit(plan)
    }

    /// Sends an UpdateFeatures request that sets the metadata log's format ([`FORMAT_FEATURE`]) to `level`, and
    /// returns the error code. `upgrade_type` is 1 for an upgrade, 2 for a safe downgrade and 3 for an unsafe
    /// downgrade.
    pub(super) fn finalize(&mut self, level: i16, upgrade_type: i8) -> ErrorCode {
        let key = FeatureUpdateKey {
            feature: FORMAT_FEATURE.into(),
            max_version_level: level,
            upgrade_type,
            ..Default::default()
        };
        let request = UpdateFeaturesRequest { feature_updates: vec![key], ..Default::default() };
        let plan = self.harness.controller.plan_update_features(&request);
        self.harness.commit(plan).error_code
    }

    /// Sets the finalized level of the metadata log's format to `level` without validation, as if a release
    /// whose newest level is `level` had bootstrapped the cluster.
    pub(super) fn force_format_level(&mut self, level: i16) {
        let records = vec![Record::Feature { name: FORMAT_FEATURE.into(), level }];
        self.harness.commit(Plan { records, response: () });
    }

    pub(super) fn epoch(&self, id: i32) -> BrokerEpoch {
        self.harness.image().broker(BrokerId(id)).map_or(BrokerEpoch(-1), |broker| broker.epoch)
    }

    fn heartbeat(&mut self, id: i32, wants_shutdown: bool, offset: Offset) -> Result<bool, BrokerRejection> {
        let heartbeat = BrokerHeartbeat {
            broker_epoch: self.epoch(id),
            metadata_offset: offset,
            wants_fence: false,
            wants_shutdown,
        };
        let plan = self.harness.controller.plan_heartbeat(self.harness.context(), BrokerId(id), &heartbeat);
        self.harness.commit(plan).map(|reply| reply.is_fenced)
    }

    /// Sends a heartbeat from broker `id`, which has applied all metadata. Returns whether the broker is fenced
    /// afterwards.
    pub(super) fn send_heartbeat(&mut self, id: i32) -> Result<bool, BrokerRejection> {
        self.heartbeat(id, false, self.harness.image().offset())
    }

    pub(super) fn request_shutdown(&mut self, id: i32) {
        self.heartbeat(id, true, self.harness.image().offset()).expect("the broker is registered");
    }

    pub(super) fn fence(&mut self, ids: &[i32]) {
        let ids: Vec<_> = ids.iter().copied().map(BrokerId).collect();
        let plan = self.harness.controller.plan_fence_brokers(self.harness.context(), &ids);
        self.harness.commit(plan);
    }

    pub(super) fn state(&self) -> PartitionState {
        let id = TopicPartition { topic_id: TOPIC_ID, partition: PartitionIndex(0) };
        self.harness.image().partition(id).expect("the partition exists").clone()
    }

    /// Formats the test partition's state as `leader isr elr`, for example `1 12 3`. The leader is 0 if there
    /// is none, and `-` is an empty set.
    pub(super) fn partition_summary(&self) -> String {
        let state = self.state();
        let digits = |ids: &[BrokerId]| match ids {
            [] => "-".to_owned(),
            ids => ids.iter().map(ToString::to_string).collect(),
        };
        format!("{} {} {}", state.leader.map_or(0, |l| l.0), digits(&state.isr), digits(&state.elr))
    }

    /// Builds the leader's proposal to change the test partition's ISR to `isr`, with the current leader,
    /// partition and broker epochs.
    pub(super) fn isr_proposal(&self, isr: &[i32]) -> AlterPartition {
        let state = self.state();
        AlterPartition {
            partition: TopicPartition { topic_id: TOPIC_ID, partition: PartitionIndex(0) },
            leader_epoch: state.leader_epoch,
            partition_epoch: state.partition_epoch,
            isr: isr.iter().map(|id| IsrMember { id: BrokerId(*id), epoch: self.epoch(*id) }).collect(),
        }
    }

    pub(super) fn alter_isr(
        &mut self,
        sender: i32,
        item: AlterPartition,
    ) -> Result<(), AlterPartitionRejection> {
        let epoch = self.epoch(sender);
        let plan = self.harness.controller.plan_alter_partitions(
            self.harness.context(),
            BrokerId(sender),
            epoch,
            std::slice::from_ref(&item),
        );
        let results = self.harness.commit(plan).expect("the sender is registered");
        results.into_iter().next().expect("one for each item").map(drop)
    }

    /// Has broker `id` report that its log of the test partition has failed (`is_failed`), or that it has
    /// recreated the replica.
    pub(super) fn report_log_health(&mut self, id: i32, is_failed: bool) -> Result<(), BrokerRejection> {
        let partition = TopicPartition { topic_id: TOPIC_ID, partition: PartitionIndex(0) };
        self.report_count += 1;
        let item = ReplicaHealth { partition, is_failed, sequence: self.report_count };
        self.send_health_report(id, item)
    }

    pub(super) fn send_health_report(&mut self, id: i32, item: ReplicaHealth) -> Result<(), BrokerRejection> {
        let (epoch, items) = (self.epoch(id), [item]);
        let plan =
            self.harness.controller.plan_replica_health(self.harness.context(), BrokerId(id), epoch, &items);
        self.harness.commit(plan)
    }

    /// Has broker `id` report its disk fault (`None` if the disk is healthy) and the logs that it has reopened.
    pub(super) fn report_disk_health(
        &mut self,
        id: i32,
        fault: Option<DiskFault>,
        reopened: Vec<ReplicaHealth>,
    ) -> Result<(), BrokerRejection> {
        let report = DiskReport { broker_epoch: self.epoch(id), fault, reopened };
        let plan = self.harness.controller.plan_disk_health(self.harness.context(), BrokerId(id), &report);
        self.harness.commit(plan)
    }

    pub(super) fn elect(&mut self, election_type: i8) -> ErrorCode {
        let topic_partitions =
            vec![ElectLeadersRequestTopicPartitions { topic: "t".into(), partitions: vec![0] }];
        let request = ElectLeadersRequest {
            election_type,
            topic_partitions: Some(topic_partitions),
            ..Default::default()
        };
        let plan = self.harness.controller.plan_elect_leaders(self.harness.context(), &request);
        let response = self.harness.commit(plan);
        response
            .replica_election_results
            .first()
            .map_or(response.error_code, |topic| topic.partition_result[0].error_code)
    }

    pub(super) fn reassign(&mut self, replicas: Option<&[i32]>) -> ErrorCode {
        let partitions =
            vec![ReassignablePartition { partition_index: 0, replicas: replicas.map(<[i32]>::to_vec) }];
        let topics = vec![ReassignableTopic { name: "t".into(), partitions }];
        let request = AlterPartitionReassignmentsRequest { topics, ..Default::default() };
        let plan = self.harness.controller.plan_alter_reassignments(self.harness.context(), &request);
        self.harness.commit(plan).responses[0].partitions[0].error_code
    }
}

/// Runs a scenario on `ClusterHarness::with_topic`. Each line pairs comma-separated events with the expected
/// `leader isr elr` afterwards. An event is a verb followed by broker ids as digits:
///
/// - `silent`: the controller fences the brokers.
/// - `beats`, `stops`: the broker sends a heartbeat, or requests a controlled shutdown.
/// - `returns`, `crashed`, `wiped`: the broker registers again after a clean shutdown, after a crash, or with a
///   new directory.
/// - `fails`, `mends`: the broker reports its log as failed, or as recreated.
/// - `full`, `well`: the broker reports its disk as full, or as healthy.
/// - `reports`: the brokers report equal log ends.
/// - `isr`: the leader changes the ISR to these brokers.
pub(super) fn run_scenario(lines: &[(&str, &str)]) {
    let mut cluster = ClusterHarness::with_topic();
    let mut incarnation_number = 1;
    for (line_index, (events, expected)) in lines.iter().enumerate() {
        for event in events.split(", ") {
            let (verb, rest) = event.split_once(' ').unwrap_or((event, ""));
            let ids: Vec<i32> =
                rest.bytes().filter(u8::is_ascii_digit).map(|d| i32::from(d - b'0')).collect();
            match verb {
                "" => {}
                "silent" => cluster.fence(&ids),
                "stops" => cluster.request_shutdown(ids[0]),
                "returns" | "crashed" | "wiped" => {
                    incarnation_number += 1;
                    let shutdown = match verb {
                        "returns" => PreviousShutdown::Clean,
                        "crashed" => PreviousShutdown::Unclean,
                        _ => PreviousShutdown::Wiped,
                    };
                    cluster
                        .register(ids[0], incarnation_number, shutdown, false)
                        .expect("the broker id is free");
                }
                "fails" => cluster.report_log_health(ids[0], true).expect("the broker is registered"),
                "mends" => cluster.report_log_health(ids[0], false).expect("the broker is registered"),
                "full" => cluster
                    .report_disk_health(ids[0], Some(DiskFault::Full), Vec::new())
                    .expect("the broker is registered"),
                "well" => {
                    cluster.report_disk_health(ids[0], None, Vec::new()).expect("the broker is registered");
                }
                "reports" => ids.iter().for_each(|id| cluster.report_log(*id, Default::default())),
                "beats" => drop(cluster.send_heartbeat(ids[0]).expect("the broker is registered")),
                "isr" => {
                    let leader = cluster.state().leader.expect("the partition has a leader").0;
                    let item = cluster.isr_proposal(&ids);
                    cluster
                        .alter_isr(leader, item)
                        .unwrap_or_else(|reason| panic!("line {line_index}: {reason}"));
                }
                other => panic!("no such verb: {other}"),
            }
        }
        assert_eq!(cluster.partition_summary(), *expected, "line {line_index}: {events}");
    }
}

#[test]
fn a_fenced_leader_is_replaced_in_one_batch_and_returns_as_a_follower() {
    run_scenario(&[
        ("", "1 123 -"),
        ("silent 1", "2 23 -"),
        ("crashed 1", "2 23 -"),
        ("beats 1", "2 23 -"),
        ("isr 123", "2 123 -"),
        ("silent 12", "3 3 12"),
        ("silent 3", "0 - 123"),
    ]);
}

#[test]
fn replicas_that_leave_the_isr_join_the_elr_only_below_min_isr() {
    run_scenario(&[
        ("isr 1", "1 1 23"),
        ("silent 1", "2 2 13"),
        ("isr 23", "2 23 -"),
        ("silent 3", "2 2 3"),
        ("silent 2", "0 - 23"),
        ("returns 3", "0 - 23"),
        ("beats 3", "3 3 2"),
        ("returns 2, beats 2, isr 23", "3 23 -"),
    ]);
}

/// Checks that the controller elects an ELR member after the last ISR member crashes. The crashed replica may
/// have lost the tail of its log in a power loss, whereas each ELR member still has every acknowledged record.
#[test]
pub(crate) fn a_crashed_replica_leads_only_if_there_is_no_other_candidate() {
    run_scenario(&[("isr 1", "1 1 23"), ("crashed 1", "2 2 3"), ("beats 1", "2 2 3"), ("isr 12", "2 12 -")]);
    // All replicas crashed, so the last to return becomes leader. Each has the acknowledged records, unless too
    // many lost power at once.
    run_scenario(&[
        ("silent 123", "0 - 123"),
        ("crashed 1", "0 - 23"),
        ("crashed 2", "0 - 3"),
        ("beats 1, beats 2", "0 - 3"),
        ("crashed 3", "0 - 3"),
        ("beats 3", "0 - 3"),
        ("reports 123", "3 3 -"),
        ("isr 123", "3 123 -"),
    ]);
    run_scenario(&[
        ("silent 23", "1 1 23"),
        ("wiped 2, wiped 3", "1 1 -"),
        ("wiped 1", "0 - -"),
        ("beats 1", "0 - -"),
    ]);
}

#[test]
fn a_clean_shutdown_hands_over_leadership_and_preserves_eligibility() {
    run_scenario(&[
        ("stops 1", "2 23 -"),
        ("stops 2", "3 3 2"),
        ("stops 3", "0 - 23"),
        ("silent 123", "0 - 23"),
        ("returns 2, beats 2", "2 2 3"),
        ("returns 3", "2 2 3"),
        ("beats 3, isr 23", "2 23 -"),
    ]);
}

#[test]
fn a_stopping_broker_does_not_become_active_without_registering_again() {
    let mut cluster = ClusterHarness::with_topic();
    cluster.request_shutdown(1);
    assert_eq!(cluster.send_heartbeat(1), Ok(false));
    assert_eq!(cluster.harness.image().broker(BrokerId(1)).map(|b| b.state), Some(BrokerState::Stopping));
    cluster.fence(&[1]);
    cluster.request_shutdown(1);
    assert_eq!(cluster.harness.image().broker(BrokerId(1)).map(|b| b.state), Some(BrokerState::Fenced));
}

#[test]
pub(crate) fn registration_checks_incarnation_directory_and_epoch() {
    let mut cluster = ClusterHarness::with_topic();
    let first = cluster.epoch(1);
    assert_eq!(
        cluster.register(1, 1, PreviousShutdown::Clean, true),
        Ok(first),
        "the same incarnation retains its epoch"
    );
    assert_eq!(cluster.partition_summary(), "1 123 -", "the same incarnation retains its leadership");
    assert_eq!(
        cluster.register(1, 2, PreviousShutdown::Wiped, true),
        Err(BrokerRejection::DuplicateRegistration),
        "another directory, while the registered broker is alive"
    );
    let second = cluster
        .register(1, 2, PreviousShutdown::Unclean, true)
        .expect("the same directory: the previous incarnation has stopped");
    assert!(second > first);
    assert_eq!(cluster.partition_summary(), "2 23 -");
    cluster.fence(&[1]);
    assert!(cluster.register(1, 3, PreviousShutdown::Wiped, true).is_ok(), "a fenced broker can be replaced");
    let stale = BrokerHeartbeat {
        broker_epoch: second,
        metadata_offset: Offset(1000),
        wants_fence: false,
        wants_shutdown: false,
    };
    let plan = cluster.harness.controller.plan_heartbeat(cluster.harness.context(), BrokerId(1), &stale);
    assert_eq!((plan.records.len(), plan.response), (0, Err(BrokerRejection::StaleBrokerEpoch)));
    let unregistered =
        cluster.harness.controller.plan_heartbeat(cluster.harness.context(), BrokerId(9), &stale);
    assert_eq!(unregistered.response, Err(BrokerRejection::NotRegistered));
}

/// A delayed registration request from a dead incarnation must not replace the current registration. Otherwise
/// the running broker would be treated as having lost records.
#[test]
fn a_late_registration_request_does_not_replace_an_active_registration() {
    let mut cluster = ClusterHarness::with_topic();
    let register = |cluster: &mut ClusterHarness, persisted_epoch, random_byte| {
        let mut registration = cluster.registration(1, 1, PreviousShutdown::Unclean);
        registration.incarnation = incarnation(persisted_epoch, [random_byte; 8]);
        let plan =
            cluster.harness.controller.plan_register_broker(cluster.harness.context(), &registration, true);
        cluster.harness.commit(plan)
    };
    let first = cluster.epoch(1);
    let second = register(&mut cluster, Some(first), 2).expect("the directory persisted the first epoch");
    let late = |cluster: &mut ClusterHarness| register(cluster, None, 1);
    assert!(late(&mut cluster).is_ok(), "nothing depends on the second registration before it is unfenced");
    let third = register(&mut cluster, Some(second), 3).expect("the directory persisted the second epoch");
    cluster.send_heartbeat(1).expect("the broker is registered");
    let full_isr = cluster.isr_proposal(&[1, 2, 3]);
    cluster.alter_isr(2, full_isr).expect("all are active");
    assert_eq!(cluster.partition_summary(), "2 123 -");
    assert_eq!(late(&mut cluster), Err(BrokerRejection::DuplicateRegistration));
    assert_eq!(register(&mut cluster, Some(first), 2), Err(BrokerRejection::DuplicateRegistration));
    assert_eq!((cluster.partition_summary().as_str(), cluster.epoch(1)), ("2 123 -", third));
    // The third incarnation has stopped sending heartbeats but is not fenced yet. Its directory may not have
    // persisted its epoch, so a registration without one is accepted.
    let mut without_epoch = cluster.registration(1, 1, PreviousShutdown::Unclean);
    without_epoch.incarnation = incarnation(None, [4; 8]);
    let plan =
        cluster.harness.controller.plan_register_broker(cluster.harness.context(), &without_epoch, false);
    assert!(plan.response.is_ok_and(|epoch| epoch > third));
    cluster.fence(&[1]);
    assert!(late(&mut cluster).is_ok(), "the directory may have failed to persist its epoch");
    assert!(register(&mut cluster, Some(third), 4).is_ok(), "the running incarnation registers again");
}

#[test]
pub(crate) fn a_broker_is_unfenced_once_it_has_applied_its_registration() {
    let mut cluster = ClusterHarness::with_topic();
    cluster.register(1, 2, PreviousShutdown::Clean, false).expect("the broker id is free");
    let epoch = cluster.epoch(1);
    assert_eq!(cluster.heartbeat(1, false, Offset(epoch.0 - 1)), Ok(true));
    assert_eq!(cluster.heartbeat(1, false, Offset(epoch.0)), Ok(false));
}

/// Checks that the controller unfences a broker only after the broker has applied the metadata record that
/// fenced it. With older metadata, the broker would still act as leader, and could report an acknowledged
/// schema or offset as missing.
#[test]
fn a_fenced_broker_is_unfenced_only_after_it_has_applied_its_fencing() {
    for is_controller_new in [false, true] {
        let mut cluster = ClusterHarness::with_topic();
        let before = cluster.harness.image().offset();
        cluster.fence(&[1]);
        let after = cluster.harness.image().offset();
        if is_controller_new {
            cluster.harness.controller =
                highwater_core::metadata::Controller::new((**cluster.harness.controller.image()).clone());
        }
        assert_eq!(cluster.heartbeat(1, false, before), Ok(true));
        assert_eq!(cluster.heartbeat(1, false, after), Ok(false));
    }
}

#[test]
fn a_broker_without_a_finalized_feature_does_not_register() {
    let mut cluster = ClusterHarness::new(1, &[]);
    let records = vec![Record::Feature { name: "metadata.version".into(), level: 30 }];
    cluster.harness.commit(Plan { records, response: () });
    let mut registration = cluster.registration(2, 1, PreviousShutdown::Clean);
    let context = cluster.harness.context();
    let rejected = cluster.harness.controller.plan_register_broker(context, &registration, false);
    assert_eq!(rejected.response, Err(BrokerRejection::UnsupportedVersion));
    registration.request.features.push(FeatureRange { name: "metadata.version".into(), min: 7, max: 30 });
    assert!(cluster.harness.controller.plan_register_broker(context, &registration, false).response.is_ok());
}

#[test]
pub(crate) fn isr_changes_are_compare_and_set() {
    let mut cluster = ClusterHarness::with_topic();
    let late = cluster.isr_proposal(&[1, 2, 3]);
    let small = cluster.isr_proposal(&[1, 2]);
    assert_eq!(cluster.alter_isr(1, small.clone()), Ok(()));
    assert_eq!(
        cluster.alter_isr(1, small),
        Err(AlterPartitionRejection::StalePartitionEpoch),
        "a request sent twice"
    );
    assert_eq!(cluster.alter_isr(1, late.clone()), Err(AlterPartitionRejection::StalePartitionEpoch));
    cluster.fence(&[1]);
    cluster.send_heartbeat(1).expect("the broker is unfenced immediately");
    assert_eq!(cluster.partition_summary(), "2 2 1");
    assert_eq!(
        cluster.alter_isr(1, late),
        Err(AlterPartitionRejection::FencedLeaderEpoch),
        "a deposed leader"
    );
    let from_follower = cluster.isr_proposal(&[1, 2]);
    assert_eq!(cluster.alter_isr(1, from_follower), Err(AlterPartitionRejection::InvalidRequest));
    let before_restart = cluster.isr_proposal(&[1, 2]);
    cluster.register(1, 2, PreviousShutdown::Unclean, false).expect("the broker id is free");
    assert_eq!(cluster.partition_summary(), "2 2 -", "the crashed broker may have lost records");
    let mut item = AlterPartition { partition_epoch: cluster.state().partition_epoch, ..before_restart };
    assert_eq!(
        cluster.alter_isr(2, item.clone()),
        Err(AlterPartitionRejection::IneligibleReplica),
        "broker 1 is fenced"
    );
    cluster.send_heartbeat(1).expect("the broker is registered");
    assert_eq!(
        cluster.alter_isr(2, item.clone()),
        Err(AlterPartitionRejection::IneligibleReplica),
        "broker 1 has restarted"
    );
    item.isr[0].epoch = cluster.epoch(1);
    assert_eq!(cluster.alter_isr(2, item), Ok(()));
    for (isr, case) in [(&[1, 3][..], "without the leader"), (&[2, 2], "one twice"), (&[2, 4], "a stranger")]
    {
        let item = cluster.isr_proposal(isr);
        assert_eq!(cluster.alter_isr(2, item), Err(AlterPartitionRejection::InvalidRequest), "{case}");
    }
    let newer = AlterPartition { partition_epoch: PartitionEpoch(99), ..cluster.isr_proposal(&[2]) };
    assert_eq!(cluster.alter_isr(2, newer), Err(AlterPartitionRejection::NewerEpochs));
    let mut unknown = cluster.isr_proposal(&[2]);
    unknown.partition.partition = PartitionIndex(9);
    assert_eq!(cluster.alter_isr(2, unknown), Err(AlterPartitionRejection::UnknownPartition));
}

#[test]
fn one_request_changes_a_partition_once() {
    let mut cluster = ClusterHarness::with_topic();
    let items = [cluster.isr_proposal(&[1, 2]), cluster.isr_proposal(&[1, 3])];
    let epoch = cluster.epoch(1);
    let plan =
        cluster.harness.controller.plan_alter_partitions(cluster.harness.context(), NODE, epoch, &items);
    let results = cluster.harness.commit(plan).expect("the sender is registered");
    assert!(results[0].is_ok());
    assert_eq!(results[1], Err(AlterPartitionRejection::StalePartitionEpoch));
}

#[test]
fn elections_on_request() {
    let mut cluster = ClusterHarness::with_topic();
    assert_eq!(cluster.elect(0), ErrorCode::ElectionNotNeeded);
    cluster.fence(&[1]);
    assert_eq!(cluster.elect(0), ErrorCode::PreferredLeaderNotAvailable);
    cluster.send_heartbeat(1).expect("the broker is registered");
    let all = cluster.isr_proposal(&[1, 2, 3]);
    cluster.alter_isr(2, all).expect("the ISR change is valid");
    assert_eq!((cluster.elect(0), cluster.partition_summary().as_str()), (ErrorCode::None, "1 123 -"));
    cluster.fence(&[2, 3]);
    cluster.fence(&[1]);
    cluster.harness.commit(cluster.harness.controller.plan_fence_brokers(cluster.harness.context(), &[]));
    assert_eq!(cluster.partition_summary(), "0 - 123");
    assert_eq!(cluster.elect(1), ErrorCode::EligibleLeadersNotAvailable);
    cluster.register(1, 2, PreviousShutdown::Wiped, false).expect("the broker id is free");
    cluster.send_heartbeat(1).expect("the broker is registered");
    assert_eq!(cluster.partition_summary(), "0 - 23", "a wiped broker is not elected automatically");
    let before = cluster.state();
    assert_eq!((cluster.elect(1), cluster.partition_summary().as_str()), (ErrorCode::None, "1 1 -"));
    assert!(cluster.state().is_unclean_election(&before));
    assert_eq!(cluster.elect(1), ErrorCode::ElectionNotNeeded);
    assert_eq!(cluster.elect(7), ErrorCode::InvalidRequest);
}

/// Registers a new incarnation of broker 1, which reports a clean shutdown in broker epoch `since`, the last
/// epoch that it knows of. Returns the new broker epoch.
fn register_since(cluster: &mut ClusterHarness, incarnation_number: u8, since: BrokerEpoch) -> BrokerEpoch {
    let mut registration = cluster.registration(1, incarnation_number, PreviousShutdown::Clean);
    registration.request.clean_shutdown_epoch = Some(since);
    let plan =
        cluster.harness.controller.plan_register_broker(cluster.harness.context(), &registration, false);
    cluster.harness.commit(plan).expect("the broker id is free")
}

#[test]
fn a_registration_whose_reply_was_lost_does_not_cost_eligibility() {
    let mut cluster = ClusterHarness::with_topic();
    cluster.fence(&[2]);
    cluster.fence(&[1]);
    cluster.fence(&[3]);
    assert_eq!(cluster.partition_summary(), "0 - 13");
    let first = cluster.epoch(1);
    let reply_lost = register_since(&mut cluster, 2, first);
    let reply_received = register_since(&mut cluster, 3, first);
    assert!(first < reply_lost && reply_lost < reply_received);
    assert_eq!(
        cluster.partition_summary(),
        "0 - 13",
        "broker 1 wrote all relevant records under its first registration"
    );
    register_since(&mut cluster, 4, reply_received);
    assert_eq!(cluster.partition_summary(), "0 - 13", "broker 1 knew of its latest registration");
    cluster.register(3, 2, PreviousShutdown::Unclean, false).expect("the broker id is free");
    cluster.send_heartbeat(3).expect("the broker is registered");
    assert_eq!(
        cluster.partition_summary(),
        "0 - 1",
        "a broker that lost power must not lead instead of broker 1"
    );
    cluster.send_heartbeat(1).expect("the broker is registered");
    assert_eq!(cluster.partition_summary(), "1 1 -");

    // Broker 1 has now served under its current registration, so a directory that knows only an earlier epoch
    // is outdated.
    cluster.send_heartbeat(3).expect("the broker is registered");
    let both = cluster.isr_proposal(&[1, 3]);
    cluster.alter_isr(1, both).expect("the ISR change is valid");
    register_since(&mut cluster, 5, reply_received);
    assert_eq!(cluster.partition_summary(), "3 3 -");
}

#[test]
fn a_lower_minimum_empties_the_elr_in_the_same_batch() {
    let mut cluster = ClusterHarness::with_topic();
    let item = cluster.isr_proposal(&[1]);
    cluster.alter_isr(1, item).expect("the ISR change is valid");
    assert_eq!(cluster.partition_summary(), "1 1 23");
    cluster.harness.alter(TOPIC, "t", &[("min.insync.replicas", 0, Some("1"))]);
    assert_eq!(cluster.partition_summary(), "1 1 -");
}

#[test]
pub(crate) fn enabling_unclean_election_elects_a_leader_immediately() {
    let mut cluster = ClusterHarness::with_topic();
    cluster.fence(&[2, 3]);
    cluster.fence(&[1]);
    cluster.register(2, 2, PreviousShutdown::Wiped, false).expect("the broker id is free");
    cluster.send_heartbeat(2).expect("the broker is registered");
    cluster.report_log(2, Default::default());
    cluster.finish_waiting(2);
    assert_eq!(cluster.partition_summary(), "0 - 13");
    cluster.harness.alter(TOPIC, "t", &[("unclean.leader.election.enable", 0, Some("true"))]);
    assert_eq!(cluster.partition_summary(), "2 2 -");
}

#[test]
fn leaders_are_rebalanced_and_moved_off_drained_brokers() {
    let mut cluster = ClusterHarness::with_topic();
    cluster.fence(&[1]);
    cluster.send_heartbeat(1).expect("the broker is registered");
    let all = cluster.isr_proposal(&[1, 2, 3]);
    cluster.alter_isr(2, all).expect("the ISR change is valid");
    let plan = cluster.harness.controller.plan_rebalance_leaders(cluster.harness.context());
    assert_eq!((cluster.harness.commit(plan), cluster.partition_summary().as_str()), (1, "1 123 -"));
    cluster.harness.alter(BROKER, "1", &[("highwater.broker.drained", 0, Some("true"))]);
    assert_eq!(cluster.partition_summary(), "2 123 -");
    let plan = cluster.harness.controller.plan_rebalance_leaders(cluster.harness.context());
    assert_eq!(cluster.harness.commit(plan), 0, "leadership does not return to a drained broker");
    let created = cluster.harness.create_one(topic("new", 12, 3));
    assert_eq!(created.error_code, ErrorCode::None);
    let new = cluster.harness.image().topic("new").expect("the topic exists");
    assert!(new.partitions.values().all(|state| !state.replicas.contains(&BrokerId(1))));
    cluster.harness.alter(BROKER, "1", &[("highwater.broker.drained", 1, None)]);
    let plan = cluster.harness.controller.plan_rebalance_leaders(cluster.harness.context());
    assert_eq!(cluster.harness.commit(plan), 1);
}

#[test]
fn a_reassignment_uses_old_and_new_replicas_and_can_be_cancelled() {
    let mut cluster = ClusterHarness::with_topic();
    assert_eq!(cluster.reassign(None), ErrorCode::NoReassignmentInProgress);
    assert_eq!(cluster.reassign(Some(&[])), ErrorCode::InvalidReplicaAssignment);
    assert_eq!(cluster.reassign(Some(&[4, 9])), ErrorCode::InvalidReplicaAssignment);
    assert_eq!(cluster.reassign(Some(&[4, 4])), ErrorCode::InvalidReplicaAssignment);
    assert_eq!(cluster.reassign(Some(&[4, 3, 2])), ErrorCode::None);
    let ids = |state: &[BrokerId]| state.iter().map(|id| id.0).collect::<Vec<_>>();
    let state = cluster.state();
    assert_eq!(
        (ids(&state.replicas), ids(&state.adding), ids(&state.removing)),
        (vec![4, 3, 2, 1], vec![4], vec![1])
    );
    let listed =
        describe_reassignments(cluster.harness.image(), &ListPartitionReassignmentsRequest::default());
    assert_eq!(listed.topics[0].partitions[0].adding_replicas, [4]);
    assert_eq!(cluster.reassign(None), ErrorCode::None);
    assert_eq!(ids(&cluster.state().replicas), [3, 2, 1]);
    assert_eq!(cluster.reassign(Some(&[4, 3, 2])), ErrorCode::None);
    let epoch = cluster.state().leader_epoch;
    let caught_up = cluster.isr_proposal(&[4, 3, 2, 1]);
    cluster.alter_isr(1, caught_up).expect("the ISR change is valid");
    let state = cluster.state();
    assert_eq!((ids(&state.replicas), state.is_reassigning()), (vec![4, 3, 2], false));
    assert_eq!((state.leader, state.leader_epoch), (Some(BrokerId(4)), epoch.next()));
    let listed =
        describe_reassignments(cluster.harness.image(), &ListPartitionReassignmentsRequest::default());
    assert!(listed.topics.is_empty());
}

#[test]
pub(crate) fn a_reassignment_waits_until_enough_target_replicas_are_in_sync() {
    let mut cluster = ClusterHarness::with_topic();
    cluster.alter_isr(1, cluster.isr_proposal(&[1, 2])).expect("the ISR change is valid");
    assert_eq!(cluster.reassign(Some(&[3, 4])), ErrorCode::None);
    cluster.alter_isr(1, cluster.isr_proposal(&[1, 2, 4])).expect("the ISR change is valid");
    assert_eq!(
        cluster.partition_summary(),
        "1 412 -",
        "without 1 and 2, only broker 4 would have the records"
    );
    cluster.alter_isr(1, cluster.isr_proposal(&[1, 2, 3, 4])).expect("the ISR change is valid");
    assert_eq!(cluster.partition_summary(), "3 34 -");
}

#[test]
pub(crate) fn a_fenced_broker_joins_no_isr() {
    let mut cluster = ClusterHarness::with_topic();
    cluster.fence(&[3]);
    assert_eq!(
        cluster.alter_isr(1, cluster.isr_proposal(&[1, 2, 3])),
        Err(AlterPartitionRejection::IneligibleReplica)
    );
}

#[test]
fn a_topic_can_be_created_while_a_broker_is_fenced() {
    let mut cluster = ClusterHarness::new(3, &[]);
    cluster.fence(&[2]);
    assert_eq!(cluster.harness.create_one(topic("t", 6, 3)).error_code, ErrorCode::None);
    for state in cluster.harness.image().topic("t").expect("the topic exists").partitions.values() {
        assert_eq!(state.replicas.len(), 3);
        assert!(!state.isr.contains(&BrokerId(2)) && state.isr.len() == 2);
    }
    assert_eq!(cluster.harness.create_one(topic("u", 1, 4)).error_code, ErrorCode::InvalidReplicationFactor);
}

#[test]
fn an_unregistered_broker_leaves_isr_and_elr() {
    let mut cluster = ClusterHarness::with_topic();
    cluster.harness.alter(BROKER, "1", &[("highwater.broker.drained", 0, Some("true"))]);
    let plan = cluster.harness.controller.plan_unregister_broker(cluster.harness.context(), BrokerId(1));
    cluster.harness.commit(plan).expect("the broker is registered");
    assert_eq!(cluster.partition_summary(), "2 23 -");
    assert!(cluster.harness.image().broker(BrokerId(1)).is_none());
    assert!(cluster.harness.image().config(&ConfigResource::Broker(BrokerId(1))).is_empty());
    let again = cluster.harness.controller.plan_unregister_broker(cluster.harness.context(), BrokerId(1));
    assert_eq!(again.response, Err(BrokerRejection::NotRegistered));
}
