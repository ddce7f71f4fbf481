//! Tests of records that an operator repairs after an upload has marked them as lost.

use super::*;
use std::ops::Range;

fn damage(harness: &mut UploadHarness, offsets: Range<i64>) {
    harness
        .input(ReplicaInput::Damaged(LostRange { first: Offset(offsets.start), next: Offset(offsets.end) }));
}

fn placeholders(harness: &UploadHarness) -> Vec<(i64, i64)> {
    let lost = harness.chunks().into_iter().filter(|(footer, _)| footer.is_lost());
    lost.map(|(footer, _)| (footer.start.0, footer.end.0)).collect()
}

/// Returns a restarted replica whose disk has offsets 8 to 29 intact. A nested page of the manifest has a placeholder
/// for offsets 13 to 17. Offset 14 belongs to an aborted transaction.
fn repaired_replica() -> UploadHarness {
    let mut harness = leader_with_ten_uploaded_records();
    harness.settings.local_retention = None;
    harness.produce_records(4);
    harness.produce(transactional_batch(7, 0));
    harness.produce(marker(7, TransactionMarker::Abort));
    harness.produce_records(14);
    damage(&mut harness, 13..18);
    harness.run();
    assert_eq!(placeholders(&harness), [(13, 18)]);
    assert!(crate::manifest::entry_at(&harness.manifest().entries, Offset(13)).unwrap().height > 1);
    harness.settings = tiered_settings();
    harness.sibling(harness.log.clone())
}

#[test]
fn repaired_records_are_uploaded_before_local_retention_deletes_them() {
    let mut leader = repaired_replica();
    let before = leader.pointer();
    leader.elect(1);
    leader.run();
    assert_eq!(leader.uploaded_offsets(), offsets(0..30));
    assert_eq!(placeholders(&leader), []);
    assert_eq!(leader.tier_offsets(), (0, 28, 30));
    let (footer, _) = leader.chunks().into_iter().find(|(_, offsets)| offsets.contains(&14)).unwrap();
    assert_eq!(footer.aborted_within(Offset(14), Offset(15)).len(), 1);

    let backfilled = ManifestPointer { version: before.version + 1, ..leader.pointer() };
    assert!(backfilled.may_have_rewrite_since(&before));
    assert!(!ManifestPointer { end: Offset(31), ..backfilled }.may_have_rewrite_since(&before));
}

#[test]
fn a_restarted_leader_uploads_repaired_records_without_waiting_for_retention() {
    let mut leader = repaired_replica();
    leader.settings.local_retention = None;
    leader.elect(1);
    leader.run();
    assert_eq!(leader.uploaded_offsets(), offsets(0..30));
}

#[test]
fn a_follower_retains_repaired_records_until_its_leader_has_uploaded_them() {
    let mut follower = repaired_replica();
    // The election gives the replica its high watermark.
    follower.elect(1);
    follower.follow(2);
    follower.run();
    assert_eq!(follower.tier_offsets(), (0, 12, 30));

    let mut leader = follower.sibling(follower.log.clone());
    leader.elect(2);
    leader.run();
    follower.input(ReplicaInput::Pointer(leader.pointer()));
    follower.run();
    assert_eq!(follower.tier_offsets(), (0, 28, 30));
}

#[test]
fn repaired_records_are_retained_while_the_store_or_the_controller_is_offline() {
    let mut leader = repaired_replica();
    leader.is_store_offline = true;
    leader.is_controller_offline = true;
    leader.elect(1);
    leader.run();
    assert_eq!(leader.tier_offsets(), (0, 8, 30));
    leader.is_store_offline = false;
    leader.advance_seconds(2);
    leader.run();
    assert_eq!(leader.tier_offsets(), (0, 12, 30));
}

#[test]
fn records_that_are_still_damaged_keep_a_placeholder_and_do_not_block_retention() {
    let mut leader = repaired_replica();
    leader.elect(1);
    damage(&mut leader, 13..14);
    damage(&mut leader, 16..17);
    leader.run();
    assert_eq!(placeholders(&leader), [(13, 14), (16, 17)]);
    assert_eq!(leader.uploaded_offsets(), [offsets(0..13), offsets(14..16), offsets(17..30)].concat());
    assert_eq!(leader.tier_offsets(), (0, 28, 30));
}

#[test]
fn damage_that_only_the_backfill_finds_keeps_its_placeholder() {
    let mut leader = repaired_replica();
    leader.undetected_damage = Some(Offset(13));
    leader.elect(1);
    leader.run();
    assert_eq!(placeholders(&leader), [(13, 14)]);
}

#[test]
fn damage_that_only_the_upload_finds_gets_a_placeholder() {
    let mut leader = leader_with_ten_uploaded_records();
    leader.produce_records(4);
    leader.undetected_damage = Some(Offset(10));
    leader.run();
    assert_eq!(placeholders(&leader), [(10, 11)]);
    assert_eq!(leader.pointer().end, Offset(14));
}
