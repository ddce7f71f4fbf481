//! Scenario tests of brokers whose disks are full or stalled. The topic has `min.insync.replicas` 2.

use super::cluster::{ClusterHarness, TOPIC_ID, run_scenario};
use super::*;
use highwater_core::ids::TopicPartition;
use highwater_core::metadata::DiskFault;
use highwater_core::metadata::peer::{AlterPartitionRejection, BrokerRejection, ReplicaHealth};

const PARTITION: TopicPartition = TopicPartition { topic_id: TOPIC_ID, partition: PartitionIndex(0) };

fn cluster_with_full_disk(id: i32) -> ClusterHarness {
    let mut cluster = ClusterHarness::with_topic();
    cluster.report_disk_health(id, Some(DiskFault::Full), Vec::new()).unwrap();
    cluster
}

#[test]
fn leadership_moves_to_a_healthy_disk_if_there_is_one() {
    run_scenario(&[
        ("full 1", "2 23 -"),
        ("full 2", "3 23 -"),
        ("full 3", "3 23 -"),
        ("full 3, isr 123", "3 123 -"),
        ("well 2", "2 123 -"),
        ("well 1", "2 12 -"),
    ]);
}

#[test]
fn the_only_in_sync_replica_leads_until_a_healthy_replica_catches_up() {
    run_scenario(&[("isr 1, full 1", "1 1 23"), ("isr 12", "2 12 -"), ("silent 2", "1 1 2")]);
}

#[test]
fn a_broker_with_a_disk_fault_cannot_join_the_isr_or_win_a_preferred_election() {
    let mut cluster = cluster_with_full_disk(1);
    let item = cluster.isr_proposal(&[1, 2, 3]);
    assert_eq!(cluster.alter_isr(2, item.clone()), Err(AlterPartitionRejection::IneligibleReplica));
    assert_eq!(cluster.harness.image().inactive_replicas(PARTITION, &cluster.state()), [BrokerId(1)]);
    cluster.report_disk_health(1, None, Vec::new()).unwrap();
    assert_eq!(cluster.alter_isr(2, item), Ok(()));
    assert_eq!(cluster.elect(0), ErrorCode::None);

    for id in [2, 1, 3] {
        cluster.report_disk_health(id, Some(DiskFault::Stalled), Vec::new()).unwrap();
    }
    assert_eq!(
        (cluster.elect(0), cluster.partition_summary().as_str()),
        (ErrorCode::PreferredLeaderNotAvailable, "3 13 -")
    );
}

#[test]
fn a_fault_is_in_snapshots_and_ends_with_its_process() {
    let healthy = ClusterHarness::with_topic().harness.image().clone();
    let mut cluster = cluster_with_full_disk(1);
    let full = cluster.harness.image().clone();
    let fault = |image: &MetadataImage| image.disk_fault(BrokerId(1));
    assert_eq!(fault(&MetadataImage::restore(&full.snapshot(), full.offset())), Some(DiskFault::Full));
    assert_eq!(fault(&healthy.replayed(&full.changes_since(&healthy))), Some(DiskFault::Full));
    cluster.report_disk_health(1, None, Vec::new()).unwrap();
    assert_eq!(fault(&full.replayed(&cluster.harness.image().changes_since(&full))), None);

    let mut cluster = cluster_with_full_disk(1);
    cluster.register(1, 2, super::cluster::PreviousShutdown::Clean, false).unwrap();
    assert_eq!(fault(cluster.harness.image()), None);
}

#[test]
fn new_partitions_are_led_by_brokers_with_healthy_disks() {
    let mut cluster = cluster_with_full_disk(1);
    for (name, factor) in [("few", 3), ("all", 4)] {
        assert_eq!(cluster.harness.create_one(topic(name, 8, factor)).error_code, ErrorCode::None);
        for state in cluster.harness.image().topic(name).unwrap().partitions.values() {
            assert_eq!(state.replicas.contains(&BrokerId(1)), factor == 4, "{state:?}");
            assert!(!state.isr.contains(&BrokerId(1)), "{state:?}");
        }
    }
}

#[test]
fn the_last_complete_replica_leads_once_its_log_is_open_again() {
    let mut cluster = ClusterHarness::with_topic();
    for id in [2, 3, 1] {
        cluster.report_log_health(id, true).unwrap();
    }
    assert_eq!(cluster.partition_summary(), "0 - 1");
    let reopened = cluster.harness.image().reopened_report(PARTITION, BrokerId(1)).unwrap();
    cluster.report_disk_health(1, None, vec![reopened, reopened]).unwrap();
    assert_eq!(cluster.partition_summary(), "1 1 -");

    cluster
        .send_health_report(1, ReplicaHealth { is_failed: true, sequence: reopened.sequence + 1, ..reopened })
        .unwrap();
    cluster.report_disk_health(1, None, vec![reopened]).unwrap();
    assert_eq!(cluster.partition_summary(), "0 - 1", "a late copy does not end the next failure");
}

#[test]
fn nothing_is_written_that_older_nodes_cannot_read() {
    let mut cluster = ClusterHarness::with_topic();
    cluster.force_format_level(6);
    assert_eq!(
        cluster.report_disk_health(1, Some(DiskFault::Full), Vec::new()),
        Err(BrokerRejection::UnsupportedVersion)
    );
    assert_eq!(cluster.partition_summary(), "1 123 -");
}
