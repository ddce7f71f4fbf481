//! Scenario tests of brokers whose disks are full or stalled. The topic has `min.insync.replicas` 2.

use super::cluster::{T, Trio, story};
use super::*;
use highwater_core::ids::TopicPartition;
use highwater_core::metadata::DiskFault;
use highwater_core::metadata::peer::{AlterPartitionRefusal, BrokerRefusal, ReplicaHealth};

const PARTITION: TopicPartition = TopicPartition { topic_id: T, partition: PartitionIndex(0) };

fn trio_with_full(id: i32) -> Trio {
    let mut trio = Trio::with_topic();
    trio.disk(id, Some(DiskFault::Full), Vec::new()).unwrap();
    trio
}

#[test]
fn leaders_go_to_disks_that_are_well_and_stay_where_there_is_none() {
    story(&[
        ("full 1", "2 23 -"),
        ("full 2", "3 23 -"),
        ("full 3", "3 23 -"),
        ("full 3, isr 123", "3 123 -"),
        ("well 2", "2 123 -"),
        ("well 1", "2 12 -"),
    ]);
}

#[test]
fn the_only_replica_in_sync_leads_until_one_that_is_well_has_caught_up() {
    story(&[("isr 1, full 1", "1 1 23"), ("isr 12", "2 12 -"), ("silent 2", "1 1 2")]);
}

#[test]
fn a_sick_broker_is_neither_let_in_nor_preferred_until_it_is_well() {
    let mut trio = trio_with_full(1);
    let item = trio.item(&[1, 2, 3]);
    assert_eq!(trio.alter(2, item.clone()), Err(AlterPartitionRefusal::IneligibleReplica));
    assert_eq!(trio.solo.image().inactive_replicas(PARTITION, &trio.state()), [BrokerId(1)]);
    trio.disk(1, None, Vec::new()).unwrap();
    assert_eq!(trio.alter(2, item), Ok(()));
    assert_eq!(trio.elect(0), ErrorCode::None);

    for id in [2, 1, 3] {
        trio.disk(id, Some(DiskFault::Stalled), Vec::new()).unwrap();
    }
    assert_eq!((trio.elect(0), trio.told().as_str()), (ErrorCode::PreferredLeaderNotAvailable, "3 13 -"));
}

#[test]
fn a_fault_is_in_snapshots_and_ends_with_its_process() {
    let well = Trio::with_topic().solo.image().clone();
    let mut trio = trio_with_full(1);
    let full = trio.solo.image().clone();
    let fault = |image: &MetadataImage| image.disk_fault(BrokerId(1));
    assert_eq!(fault(&MetadataImage::restore(&full.snapshot(), full.offset())), Some(DiskFault::Full));
    assert_eq!(fault(&well.replayed(&full.changes_since(&well))), Some(DiskFault::Full));
    trio.disk(1, None, Vec::new()).unwrap();
    assert_eq!(fault(&full.replayed(&trio.solo.image().changes_since(&full))), None);

    let mut trio = trio_with_full(1);
    trio.join(1, 2, super::cluster::End::Clean, false).unwrap();
    assert_eq!(fault(trio.solo.image()), None);
}

#[test]
fn new_partitions_are_led_by_disks_that_are_well() {
    let mut trio = trio_with_full(1);
    for (name, factor) in [("few", 3), ("all", 4)] {
        assert_eq!(trio.solo.create_one(topic(name, 8, factor)).error_code, ErrorCode::None);
        for state in trio.solo.image().topic(name).unwrap().partitions.values() {
            assert_eq!(state.replicas.contains(&BrokerId(1)), factor == 4, "{state:?}");
            assert!(!state.isr.contains(&BrokerId(1)), "{state:?}");
        }
    }
}

#[test]
fn the_last_complete_replica_leads_once_its_log_is_open_again() {
    let mut trio = Trio::with_topic();
    for id in [2, 3, 1] {
        trio.health(id, true).unwrap();
    }
    assert_eq!(trio.told(), "0 - 1");
    let reopened = trio.solo.image().reopening(PARTITION, BrokerId(1)).unwrap();
    trio.disk(1, None, vec![reopened, reopened]).unwrap();
    assert_eq!(trio.told(), "1 1 -");

    trio.report(1, ReplicaHealth { is_failed: true, change: reopened.change + 1, ..reopened }).unwrap();
    trio.disk(1, None, vec![reopened]).unwrap();
    assert_eq!(trio.told(), "0 - 1", "a late copy does not end the next failure");
}

#[test]
fn nothing_is_written_that_older_nodes_cannot_read() {
    let mut trio = Trio::with_topic();
    trio.found_at(6);
    assert_eq!(trio.disk(1, Some(DiskFault::Full), Vec::new()), Err(BrokerRefusal::UnsupportedVersion));
    assert_eq!(trio.told(), "1 123 -");
}
