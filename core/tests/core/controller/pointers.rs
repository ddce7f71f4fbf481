//! Tests how the controller fences uploads: it accepts a manifest pointer only from the current leader, and
//! only as the direct successor of the current pointer.

use super::cluster::{T, Trio};
use super::*;
use highwater_core::ids::TopicPartition;
use highwater_core::metadata::{ConfigResource, FORMAT_TIERING};
use highwater_core::tier::{Pointer, PointerKind, PointerProposal};

const PARTITION: TopicPartition = TopicPartition { topic_id: T, partition: PartitionIndex(0) };

/// Proposes `pointer` from broker `sender` in leader epoch `epoch`, and returns whether the controller accepts
/// it.
fn takes(trio: &mut Trio, (sender, epoch): (i32, i32), pointer: Pointer) -> bool {
    let proposal = PointerProposal { partition: PARTITION, leader_epoch: LeaderEpoch(epoch), pointer };
    let (context, broker_epoch) = (trio.solo.context(), trio.epoch(sender));
    let plan = trio.solo.controller.plan_pointers(context, BrokerId(sender), broker_epoch, &[proposal; 2]);
    let records = plan.records.len();
    trio.solo.commit(plan).expect("the sender is registered");
    assert!(records <= 1, "one request changes a pointer once");
    assert!(records == 0 || trio.solo.image().pointer(PARTITION) == Some(&pointer));
    records == 1
}

fn saved(version: u64) -> Pointer {
    Pointer::empty(version, PointerKind::Saved, Offset(5))
}

#[test]
fn pointers_are_compare_and_set() {
    let mut trio = Trio::with_topic();
    assert!(!takes(&mut trio, (2, 0), saved(1)), "a follower");
    assert!(!takes(&mut trio, (1, 0), saved(2)), "a version that skips one");
    assert!(!takes(&mut trio, (1, 0), Pointer { end: Offset(6), ..saved(1) }), "records without a manifest");
    assert!(takes(&mut trio, (1, 0), saved(1)));
    assert!(!takes(&mut trio, (1, 0), saved(1)), "a proposal that comes twice");
    trio.fence(&[1]);
    assert!(!takes(&mut trio, (1, 0), saved(2)), "a deposed leader");
    assert!(!takes(&mut trio, (2, 0), saved(2)), "the leader, in an earlier epoch");
    assert!(takes(&mut trio, (2, 1), saved(2)));
}

#[test]
fn a_pointer_waits_for_its_level_and_becomes_a_tier_only_by_the_setting() {
    let mut trio = Trio::with_topic();
    let tier = Pointer { kind: PointerKind::Tiered, ..saved(1) };
    assert!(!takes(&mut trio, (1, 0), tier));
    let (name, value) = ("remote.storage.enable".to_owned(), Some("true".to_owned()));
    let records = vec![Record::Config { resource: ConfigResource::Topic(T), name, value }];
    trio.solo.commit(Plan { records, response: () });
    trio.found_at(FORMAT_TIERING - 1);
    assert!(!takes(&mut trio, (1, 0), tier));
    trio.found_at(FORMAT_TIERING);
    assert!(takes(&mut trio, (1, 0), tier));
}

#[test]
fn a_pointer_is_in_snapshots_and_goes_with_its_topic() {
    let mut trio = Trio::with_topic();
    let before = trio.solo.image().clone();
    assert!(takes(&mut trio, (1, 0), saved(1)));
    let image = trio.solo.image();
    assert_eq!(&MetadataImage::restore(&image.snapshot(), image.offset()), image);
    assert_eq!(image.changes_since(&before), [Record::Pointer { partition: PARTITION, pointer: saved(1) }]);
    assert_eq!(image.replayed(&[Record::RemoveTopic { id: T }]).pointers().count(), 0);
}
