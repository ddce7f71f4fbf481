//! Scenario tests of individual logs that fail while their broker keeps running.

use super::cluster::{ClusterHarness, PreviousShutdown, TOPIC_ID, run_scenario};
use super::*;
use highwater_core::ids::TopicPartition;
use highwater_core::metadata::peer::{AlterPartitionRejection, BrokerRejection, ReplicaHealth};

#[test]
fn a_failed_log_cannot_lead_or_join_the_isr_until_it_is_recreated() {
    run_scenario(&[
        ("fails 1", "2 23 -"),
        ("fails 3", "2 2 -"),
        ("beats 1", "2 2 -"),
        ("mends 1, isr 12", "2 12 -"),
        ("silent 2", "1 1 2"),
        ("fails 1", "0 - 2"),
        ("beats 2", "2 2 -"),
    ]);
}

/// The last replica that has all committed records stays eligible for leadership after its log fails, like the
/// last ISR member in Kafka, because that log may hold the only copy of some records.
#[test]
fn the_last_complete_replica_stays_eligible_and_leads_only_after_a_restart() {
    run_scenario(&[
        ("isr 1, silent 23", "1 1 23"),
        ("crashed 2, crashed 3, beats 2, beats 3", "1 1 -"),
        ("fails 1", "0 - 1"),
        ("mends 1, beats 1", "0 - 1"),
        ("returns 1", "0 - 1"),
        ("fails 1, beats 1", "0 - 1"),
        ("returns 1, beats 1", "1 1 -"),
    ]);
}

#[test]
pub(crate) fn an_emptied_replica_is_not_elected_as_the_last_complete_one() {
    run_scenario(&[
        ("isr 1, silent 23", "1 1 23"),
        ("crashed 2, crashed 3", "1 1 -"),
        ("fails 1, mends 1", "0 - 1"),
        ("silent 1, beats 1", "0 - 1"),
    ]);
}

#[test]
fn unclean_election_does_not_wait_for_a_failed_log() {
    let mut cluster = ClusterHarness::with_topic();
    cluster.harness.alter(TOPIC, "t", &[("unclean.leader.election.enable", 0, Some("true"))]);
    let alone = cluster.isr_proposal(&[1]);
    cluster.alter_isr(1, alone).expect("the ISR change is valid");
    cluster.fence(&[2, 3]);
    for id in [2, 3] {
        cluster.register(id, 2, PreviousShutdown::Unclean, false).expect("the broker id is free");
    }
    cluster.send_heartbeat(3).expect("the broker is registered");
    assert_eq!(cluster.partition_summary(), "1 1 -");
    cluster.report_log_health(1, true).expect("the broker is registered");
    assert_eq!(cluster.partition_summary(), "0 - 1", "broker 2 may return with a longer log");
    cluster.report_log(3, Default::default());
    cluster.finish_waiting(3);
    assert_eq!(cluster.partition_summary(), "3 3 -");
    assert_eq!(cluster.elect(0), ErrorCode::PreferredLeaderNotAvailable, "the preferred leader's log failed");
    cluster.report_log_health(3, true).expect("the broker is registered");
    assert_eq!(cluster.partition_summary(), "0 - 3", "neither of the two that failed");
    cluster.send_heartbeat(2).expect("the broker is registered");
    assert_eq!(cluster.partition_summary(), "2 2 -");
}

/// A log failure must bump the leader epoch. Otherwise the leader's record of the failed log's progress would
/// let the empty replacement join the ISR.
#[test]
pub(crate) fn a_log_failure_bumps_the_leader_epoch() {
    let mut cluster = ClusterHarness::with_topic();
    let (before, late) = (cluster.state().leader_epoch, cluster.isr_proposal(&[1, 2, 3]));
    cluster.report_log_health(3, true).expect("the broker is registered");
    assert_eq!(cluster.partition_summary(), "1 12 -");
    assert!(cluster.state().leader_epoch > before, "the same leader, in a new epoch");
    assert_eq!(cluster.alter_isr(1, late), Err(AlterPartitionRejection::FencedLeaderEpoch));
    let with_failed = cluster.isr_proposal(&[1, 2, 3]);
    assert_eq!(cluster.alter_isr(1, with_failed), Err(AlterPartitionRejection::IneligibleReplica));
    let state = cluster.state();
    let partition = TopicPartition { topic_id: TOPIC_ID, partition: PartitionIndex(0) };
    let failure_report = ReplicaHealth { partition, is_failed: true, sequence: cluster.report_count };
    cluster.send_health_report(3, failure_report).expect("the broker is registered");
    assert_eq!(cluster.state(), state, "a duplicate report changes nothing");
    cluster.report_log_health(3, false).expect("the broker is registered");
    assert_eq!(cluster.state(), state, "the recreated replica has to catch up first");
    let with_recreated = cluster.isr_proposal(&[1, 2, 3]);
    assert_eq!(cluster.alter_isr(1, with_recreated), Ok(()));
    let state = cluster.state();
    cluster.send_health_report(3, failure_report).expect("the broker is registered");
    assert_eq!(cluster.state(), state, "a late duplicate of an old failure report changes nothing");
}

#[test]
fn failure_reports_count_only_for_the_current_epoch_and_the_replicas_of_the_sender() {
    let mut cluster = ClusterHarness::with_topic();
    let partition = TopicPartition { topic_id: TOPIC_ID, partition: PartitionIndex(0) };
    let items = [ReplicaHealth { partition, is_failed: true, sequence: 1 }];
    let context = cluster.harness.context();
    let old = BrokerEpoch(cluster.epoch(1).0 - 1);
    let stale = cluster.harness.controller.plan_replica_health(context, BrokerId(1), old, &items);
    assert_eq!((stale.records.len(), stale.response), (0, Err(BrokerRejection::StaleBrokerEpoch)));
    let deleted = TopicPartition { topic_id: TopicId([9; 16]), ..partition };
    let unknown = [ReplicaHealth { partition: deleted, is_failed: true, sequence: 1 }];
    let plan =
        cluster.harness.controller.plan_replica_health(context, BrokerId(1), cluster.epoch(1), &unknown);
    assert_eq!((plan.records.len(), plan.response), (0, Ok(())), "the topic was deleted");
    cluster.report_log_health(4, true).expect("the broker is registered");
    assert_eq!(cluster.partition_summary(), "1 123 -", "4 holds no replica");
    cluster.report_log_health(1, true).expect("the broker is registered");
    let request = highwater_protocol::messages::MetadataRequest { topics: None, ..Default::default() };
    let metadata = describe_metadata(
        cluster.harness.image(),
        cluster.harness.describe_context("PLAINTEXT"),
        &request,
        12,
    );
    assert_eq!(
        metadata.response.topics[0].partitions[0].offline_replicas,
        [1],
        "clients see the offline replica"
    );
}

#[test]
fn a_replica_is_recreated_only_once_the_controller_knows_of_its_failure() {
    let mut cluster = ClusterHarness::with_topic();
    let partition = TopicPartition { topic_id: TOPIC_ID, partition: PartitionIndex(0) };
    let source = |cluster: &ClusterHarness| cluster.harness.image().repair_source(partition, BrokerId(3));
    let shrunk_isr = cluster.isr_proposal(&[1, 2]);
    cluster.alter_isr(1, shrunk_isr).expect("the ISR change is valid");
    assert_eq!(source(&cluster), None, "the replica only lags");
    cluster.report_log_health(3, true).expect("the broker is registered");
    assert_eq!(source(&cluster), Some(BrokerId(1)));
}
