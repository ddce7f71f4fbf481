//! Tests how the controller fences uploads to the object store. A manifest pointer identifies the current
//! manifest of a partition's uploaded data. The controller accepts a new pointer only from the partition's
//! current leader, and only as the direct successor of the current pointer.

use super::cluster::{ClusterHarness, TOPIC_ID};
use super::*;
use highwater_core::ids::TopicPartition;
use highwater_core::metadata::{ConfigResource, FORMAT_TIERING};
use highwater_core::tier::{ManifestPointer, PointerKind, PointerProposal};

const PARTITION: TopicPartition = TopicPartition { topic_id: TOPIC_ID, partition: PartitionIndex(0) };

/// Has broker `sender`, in leader epoch `epoch`, propose `pointer` as the reference to the test partition's
/// manifest in the object store, and returns whether the controller accepts it. The request contains the
/// proposal twice, to check that it is applied at most once.
fn is_accepted(cluster: &mut ClusterHarness, (sender, epoch): (i32, i32), pointer: ManifestPointer) -> bool {
    let proposal = PointerProposal { partition: PARTITION, leader_epoch: LeaderEpoch(epoch), pointer };
    let (context, broker_epoch) = (cluster.harness.context(), cluster.epoch(sender));
    let plan =
        cluster.harness.controller.plan_pointers(context, BrokerId(sender), broker_epoch, &[proposal; 2]);
    let records = plan.records.len();
    cluster.harness.commit(plan).expect("the sender is registered");
    assert!(records <= 1, "one request changes a pointer once");
    assert!(records == 0 || cluster.harness.image().pointer(PARTITION) == Some(&pointer));
    records == 1
}

fn saved(version: u64) -> ManifestPointer {
    ManifestPointer::empty(version, PointerKind::Saved, Offset(5))
}

#[test]
fn pointers_are_compare_and_set() {
    let mut cluster = ClusterHarness::with_topic();
    assert!(!is_accepted(&mut cluster, (2, 0), saved(1)), "a follower");
    assert!(!is_accepted(&mut cluster, (1, 0), saved(2)), "a version that skips one");
    assert!(
        !is_accepted(&mut cluster, (1, 0), ManifestPointer { end: Offset(6), ..saved(1) }),
        "records without a manifest"
    );
    assert!(is_accepted(&mut cluster, (1, 0), saved(1)));
    assert!(!is_accepted(&mut cluster, (1, 0), saved(1)), "a proposal that comes twice");
    cluster.fence(&[1]);
    assert!(!is_accepted(&mut cluster, (1, 0), saved(2)), "a deposed leader");
    assert!(!is_accepted(&mut cluster, (2, 0), saved(2)), "the leader, in an earlier epoch");
    assert!(is_accepted(&mut cluster, (2, 1), saved(2)));
}

#[test]
fn a_tiered_pointer_requires_the_format_level_and_the_topic_setting() {
    let mut cluster = ClusterHarness::with_topic();
    let tier = ManifestPointer { kind: PointerKind::Tiered, ..saved(1) };
    assert!(!is_accepted(&mut cluster, (1, 0), tier));
    let (name, value) = ("remote.storage.enable".to_owned(), Some("true".to_owned()));
    let records = vec![Record::Config { resource: ConfigResource::Topic(TOPIC_ID), name, value }];
    cluster.harness.commit(Plan { records, response: () });
    cluster.force_format_level(FORMAT_TIERING - 1);
    assert!(!is_accepted(&mut cluster, (1, 0), tier));
    cluster.force_format_level(FORMAT_TIERING);
    assert!(is_accepted(&mut cluster, (1, 0), tier));
}

#[test]
fn a_pointer_is_in_snapshots_and_is_deleted_with_its_topic() {
    let mut cluster = ClusterHarness::with_topic();
    let before = cluster.harness.image().clone();
    assert!(is_accepted(&mut cluster, (1, 0), saved(1)));
    let image = cluster.harness.image();
    assert_eq!(&MetadataImage::restore(&image.snapshot(), image.offset()), image);
    assert_eq!(image.changes_since(&before), [Record::Pointer { partition: PARTITION, pointer: saved(1) }]);
    assert_eq!(image.replayed(&[Record::RemoveTopic { id: TOPIC_ID }]).pointers().count(), 0);
}
