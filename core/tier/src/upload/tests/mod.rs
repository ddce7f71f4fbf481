//! Scenario tests of a replica and its uploader. The simulators cover injected faults and multiple replicas.

mod rig;

use super::{Failure, Rules};
use crate::memory::finish;
use crate::names::ObjectName;
use crate::store::Store;
use highwater_core::batch::Marker;
use highwater_core::error_code::ErrorCode;
use highwater_core::ids::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionEpoch, Token};
use highwater_core::replica::{
    FetchPosition, FollowerFetch, Input, Isolation, Leadership, ListedOffset, LostRange, Replicated,
    ReplicatedOutcome, Reply,
};
use highwater_core::retention::RetentionLimits;
use highwater_core::tier::{Pointer, PointerKind};
use rig::{MemoryLog, PARTITION, Rig, batch_bytes, marker, record, saved, tiered, transactional};
use std::time::Duration;

fn offsets(range: std::ops::Range<i64>) -> Vec<i64> {
    range.collect()
}

/// Returns a leader that has uploaded ten records, of which only the last two remain on its local disk.
fn with_ten_records() -> Rig {
    let mut rig = Rig::leader(tiered());
    rig.fill(10);
    rig.run();
    assert_eq!(rig.places(), (0, 8, 10));
    rig
}

fn is_duplicate(reply: &Reply) -> bool {
    matches!(reply, Reply::Produced(Ok(produced)) if produced.is_duplicate)
}

#[test]
fn uploaded_segments_leave_the_disk_and_the_log_starts_where_it_did() {
    let rig = with_ten_records();
    assert_eq!(rig.uploaded(), offsets(0..10));
    assert_eq!(rig.log.start, Offset(8));
    let listed = |special| match rig.replica.list_offset(special, Isolation::ReadUncommitted, None) {
        Ok(ListedOffset::Found { offset, leader_epoch, .. }) => (offset.0, leader_epoch.0),
        other => panic!("{other:?}"),
    };
    assert_eq!([-2, -4, -5, -6].map(listed), [(0, 0), (8, 0), (9, 0), (10, 0)]);
    let is_cold = |offset| rig.replica.cold_pointer(Offset(offset)).is_some();
    assert_eq!([0, 7, 8].map(is_cold), [true, true, false]);
}

#[test]
fn few_records_wait_for_the_interval_and_a_full_piece_does_not() {
    let mut rig = Rig::leader(Rules { interval: Duration::from_secs(60), ..tiered() });
    assert_eq!(rig.run().after_bytes, Some(1));
    rig.fill(1);
    rig.run();
    assert_eq!(rig.pointer().end, Offset(1), "the first record does not wait");

    rig.pass(10);
    rig.fill(1);
    let rest = rig.run();
    assert_eq!(rig.pointer().end, Offset(1));
    assert_eq!(rest.until, Some(rig.now.mono + Duration::from_secs(50)));
    assert_eq!(rest.after_bytes, Some(batch_bytes() as u64));
    rig.fill(1);
    rig.run();
    assert_eq!(rig.pointer().end, Offset(3));

    rig.fill(1);
    rig.pass(60);
    rig.run();
    assert_eq!(rig.pointer().end, Offset(4));
    let requests = rig.requests;
    rig.pass(3_600);
    rig.run();
    assert_eq!(rig.requests, requests, "an idle partition sends no requests to the store");
}

#[test]
fn a_copy_lag_holds_segments_back() {
    let copy_lag = Some(RetentionLimits::new(true, None, Some(5 * batch_bytes() as u64)));
    let mut rig = Rig::leader(Rules { copy_lag, ..tiered() });
    rig.fill(8);
    rig.run();
    assert!(!rig.pointer().has_records());
    rig.fill(2);
    rig.run();
    assert_eq!(rig.uploaded(), offsets(0..4));
}

#[test]
fn nothing_leaves_the_disk_before_the_controller_has_the_pointer() {
    let mut rig = Rig::leader(tiered());
    rig.is_controller_away = true;
    rig.fill(10);
    rig.run();
    rig.input(Input::DeleteLocal { before: Offset(4) });
    assert!(!rig.store.objects().is_empty());
    assert_eq!(rig.places(), (0, 0, 0));

    rig.is_controller_away = false;
    rig.pass(1);
    rig.run();
    assert_eq!(rig.places(), (0, 8, 10));
}

#[test]
fn a_store_that_is_away_is_asked_less_and_less_often() {
    let mut rig = Rig::leader(tiered());
    rig.is_store_away = true;
    rig.fill(10);
    for seconds in [1, 2, 4, 4] {
        let requests = rig.requests;
        let pause = rig.run().until.unwrap().since(rig.now.mono);
        assert_eq!((pause.as_secs(), rig.requests - requests), (seconds, 1));
        rig.pass(seconds + 1);
    }
    assert_eq!(rig.places(), (0, 0, 0));
    rig.is_store_away = false;
    rig.run();
    assert_eq!(rig.places(), (0, 8, 10));
}

#[test]
fn an_open_transaction_holds_the_upload_back_and_its_pieces_say_that_it_was_aborted() {
    let mut rig = Rig::leader(tiered());
    rig.fill(2);
    (0..4).for_each(|sequence| drop(rig.produce(transactional(7, sequence))));
    assert_eq!(rig.run().after_bytes, Some(2 * batch_bytes() as u64), "the uploader must not run after every batch");
    assert_eq!(rig.pointer().end, Offset(2));

    rig.produce(marker(7, Marker::Abort));
    rig.run();
    let aborted = |(footer, _): &(crate::piece::Footer, _)| {
        let within = footer.aborted_within(footer.start, footer.end);
        within.iter().map(|aborted| (aborted.first_offset.0, aborted.last_offset.0)).collect::<Vec<_>>()
    };
    let expected = [vec![], vec![(2, 6)], vec![(2, 6)], vec![(2, 6)]];
    assert_eq!(rig.pieces().iter().map(aborted).collect::<Vec<_>>(), expected);
}

#[test]
fn producers_and_epochs_outlive_their_segments_a_restart_and_a_move() {
    let mut rig = Rig::leader(tiered());
    rig.produce(record(Some((7, 0))));
    rig.fill(2);
    rig.elect(3);
    rig.fill(7);
    rig.run();

    let restarted = rig.beside(rig.log.clone());
    let mut without_file = rig.beside(MemoryLog { border: None, ..rig.log.clone() });
    without_file.follow(3);
    without_file.run();
    let mut moved = rig.beside(MemoryLog::default());
    moved.follow(3);
    moved.run();
    assert_eq!(moved.places(), (0, 10, 10));
    for mut other in [restarted, without_file, moved] {
        assert_eq!(other.replica.log_start(), Offset(0));
        assert_eq!(other.replica.epochs(), rig.replica.epochs());
        other.elect(4);
        assert!(is_duplicate(&other.produce(record(Some((7, 0))))));
    }
}

#[test]
fn a_follower_that_lags_keeps_its_log_until_the_leader_refuses_it() {
    let mut rig = Rig::leader(tiered());
    rig.fill(3);
    let behind = rig.log.clone();
    rig.fill(7);
    rig.run();

    let mut follower = rig.beside(behind);
    follower.follow(0);
    follower.run();
    let (leader, position) = follower.replica.fetch_position().unwrap();
    assert_eq!(position.offset, Offset(3));
    let (leader_epoch, offset, last_epoch) = (position.leader_epoch, position.offset, position.last_epoch);
    let outcome = ReplicatedOutcome::InStore;
    follower.input(Input::Replicate(Replicated { leader, leader_epoch, offset, last_epoch, outcome }));
    assert_eq!(follower.replica.fetch_position(), None);
    follower.run();
    let (_, position) = follower.replica.fetch_position().unwrap();
    assert_eq!((position.offset, position.last_epoch), (Offset(10), LeaderEpoch(0)));
}

#[test]
fn a_replica_with_another_history_starts_over_before_it_leads() {
    let mut deposed = Rig::leader(tiered());
    deposed.fill(2);
    let mut rig = deposed.beside(deposed.log.clone());
    deposed.fill(12);
    rig.elect(1);
    rig.fill(8);
    rig.run();

    let mut unclean = rig.beside(deposed.log);
    unclean.is_store_away = true;
    unclean.elect(2);
    unclean.run();
    assert_eq!(unclean.produce(record(None)), Reply::Produced(Err(ErrorCode::NotLeaderOrFollower.into())));

    unclean.is_store_away = false;
    unclean.pass(2);
    unclean.run();
    assert_eq!((unclean.places(), unclean.replica.log_end()), ((0, 10, 10), Offset(10)));
    unclean.fill(1);
    unclean.run();
    assert_eq!(unclean.uploaded(), offsets(0..11));
}

#[test]
fn delete_records_waits_for_the_pointer_but_not_for_the_store() {
    let mut rig = with_ten_records();
    rig.is_store_away = true;
    rig.input(Input::DeleteRecords { token: Token(1), before: Offset(3) });
    assert_eq!(rig.replies, []);
    rig.run();
    assert_eq!(rig.replies, [Reply::RecordsDeleted(Ok(Offset(3)))]);
    assert_eq!(rig.beside(rig.log.clone()).places(), (3, 8, 10));

    rig.is_store_away = false;
    rig.pass(2);
    rig.run();
    assert_eq!(rig.uploaded(), offsets(2..10));
    rig.input(Input::DeleteRecords { token: Token(1), before: Offset(4) });
    rig.run();
    assert_eq!(rig.uploaded(), offsets(4..10), "a chunk is dropped when its last record is deleted");
    rig.fill(1);
    rig.input(Input::DeleteRecords { token: Token(1), before: Offset(11) });
    rig.fill(1);
    rig.run();
    assert_eq!((rig.places(), rig.uploaded()), ((11, 11, 12), vec![11]));
}

#[test]
fn retention_counts_both_tiers_and_each_byte_once() {
    let mut rig = Rig::leader(tiered());
    rig.fill(41);
    rig.run();
    rig.rules.uploads = false;
    rig.fill(3);
    rig.rules.retention = RetentionLimits::new(true, None, Some(22 * batch_bytes() as u64));
    rig.run();
    assert_eq!((rig.places(), rig.uploaded()), ((22, 40, 41), offsets(22..41)));

    rig.rules.retention = RetentionLimits::new(true, Some(5_000), None);
    rig.pass(4);
    rig.run();
    assert_eq!(rig.places(), (22, 40, 41));
    rig.pass(1);
    rig.run();
    assert_eq!((rig.places(), rig.pointer().has_records()), ((41, 41, 41), false));
}

#[test]
fn the_root_of_a_list_stays_small() {
    let mut rig = Rig::leader(Rules { piece_bytes: 1, page_entries: 8, ..tiered() });
    for _ in 0..100 {
        rig.fill(10);
        rig.run();
        assert!(rig.list().entries.len() <= 1 + 7 * 4);
    }
    assert_eq!((rig.pointer().pieces, rig.uploaded()), (1_000, offsets(0..1_000)));
}

#[test]
fn a_missing_list_is_named_with_its_offsets_and_nothing_is_deleted() {
    let mut rig = with_ten_records();
    let list = ObjectName::list(PARTITION, rig.pointer().list.unwrap()).to_string();
    finish(rig.store.delete(&list)).unwrap();
    rig.fill(10);
    rig.run();
    assert_eq!(rig.places(), (0, 8, 10));
    assert_eq!(rig.failures[0].to_string(), format!("the object {list}, for offsets 0 to 9, is missing"));
}

#[test]
fn leaving_the_tier_starts_the_log_on_the_disk() {
    let mut rig = with_ten_records();
    rig.rules = Rules { uploads: false, keeps_objects: false, ..saved() };
    rig.run();
    assert_eq!(rig.places(), (0, 8, 10), "nothing is deleted until the settings allow it");
    rig.rules.leaves_tier = true;
    rig.run();
    assert_eq!((rig.places(), rig.pointer().has_records()), ((8, 8, 8), false));
}

#[test]
fn a_backup_keeps_the_disk_whole_until_it_becomes_a_tier() {
    let mut rig = Rig::leader(saved());
    rig.fill(10);
    rig.run();
    assert_eq!((rig.places(), rig.pointer().kind), ((0, 0, 10), PointerKind::Saved));
    let list = rig.pointer().list;
    rig.rules = tiered();
    rig.run();
    assert_eq!((rig.places(), rig.pointer().list), ((0, 8, 10), list), "nothing is uploaded again");
}

/// Simulates a compaction that retains only the batches with the given base offsets.
fn clean(rig: &mut Rig, kept: &[i64]) {
    rig.log.batches.retain(|batch| kept.contains(&batch.header.base_offset.0));
    rig.log.cleanings += 1;
}

#[test]
fn a_log_that_was_compacted_becomes_a_tier_once_all_of_it_is_uploaded() {
    let kind_with_pending = |records| {
        let mut rig = Rig::leader(saved());
        rig.fill(10);
        rig.run();
        clean(&mut rig, &[1, 3, 5, 7, 8, 9]);
        rig.fill(records);
        rig.rules = Rules { uploads: false, ..tiered() };
        rig.run();
        rig.pointer().kind
    };
    assert_eq!([0, 1].map(kind_with_pending), [PointerKind::Tiered, PointerKind::Saved]);
}

#[test]
fn a_compacted_log_is_uploaded_anew_when_it_has_halved() {
    let mut rig = Rig::leader(saved());
    rig.fill(10);
    rig.run();
    clean(&mut rig, &[1, 3, 5, 7, 9]);
    rig.run();
    assert_eq!(rig.uploaded(), offsets(0..10));
    clean(&mut rig, &[3, 5, 7, 9]);
    let version = rig.pointer().version;
    rig.run();
    assert_eq!((rig.uploaded(), rig.pointer().version), (vec![3, 5, 7, 9], version + 1));
}

#[test]
fn a_compacted_log_is_uploaded_anew_when_the_cleaner_was_faster() {
    let mut rig = Rig::leader(saved());
    rig.fill(4);
    rig.run();
    // Offset 4 was the tombstone of the key at offset 0.
    rig.fill(4);
    clean(&mut rig, &[1, 2, 3, 5, 6, 7]);
    while rig.store.objects().len() < 5 {
        assert_eq!(rig.step(), None);
    }
    clean(&mut rig, &[2, 3, 5, 6, 7]);
    rig.run();
    assert_eq!(rig.uploaded(), offsets(0..4), "a compaction during the upload invalidates the upload");
    rig.pass(2);
    rig.run();
    assert_eq!(rig.uploaded(), [2, 3, 5, 6, 7]);
}

#[test]
fn a_backup_brings_back_what_an_unclean_leader_lacks() {
    let mut rig = Rig::leader(saved());
    rig.fill(3);
    let behind = rig.log.clone();
    let mut astray = rig.beside(behind.clone());
    astray.elect(1);
    astray.fill(9);
    rig.elect(2);
    rig.fill(7);
    rig.run();
    let headers = |rig: &Rig| Vec::from_iter(rig.log.batches.iter().map(|batch| batch.header));
    for log in [MemoryLog::default(), behind, astray.log] {
        let mut unclean = rig.beside(log);
        unclean.elect(3);
        assert_eq!(unclean.replica.leader_epoch(), None);
        run_with_pauses(&mut unclean);
        assert_eq!(
            (headers(&unclean), unclean.replica.leader_epoch()),
            (headers(&rig), Some(LeaderEpoch(3)))
        );
    }
}

fn run_with_pauses(rig: &mut Rig) {
    for _ in 0..8 {
        rig.run();
        rig.pass(10);
    }
}

fn lose_all_objects(rig: &Rig) {
    rig.store.objects().iter().for_each(|(name, _)| finish(rig.store.delete(name)).unwrap());
}

#[test]
fn a_leader_waits_for_a_backup_that_is_away_and_not_for_one_that_is_lost() {
    let mut rig = Rig::leader(saved());
    rig.fill(3);
    rig.run();
    let mut empty = rig.beside(MemoryLog::default());
    empty.is_store_away = true;
    empty.elect(1);
    run_with_pauses(&mut empty);
    assert_eq!(empty.replica.leader_epoch(), None);
    empty.is_store_away = false;
    lose_all_objects(&rig);
    run_with_pauses(&mut empty);
    assert_eq!(empty.replica.leader_epoch(), Some(LeaderEpoch(1)));
}

#[test]
fn a_disk_repairs_a_backup_whose_list_is_lost() {
    let mut rig = Rig::leader(saved());
    rig.fill(3);
    rig.run();
    lose_all_objects(&rig);
    rig.fill(2);
    run_with_pauses(&mut rig);
    assert_eq!(rig.uploaded(), offsets(0..5));
}

#[test]
fn a_request_uploads_at_once_and_gives_up_cold_records_only_if_it_says_so() {
    let mut rig = with_ten_records();
    rig.rules.interval = Duration::from_secs(900);
    rig.fill(1);
    let request = crate::upload::Request { until: Offset(11), ..Default::default() };
    rig.run();
    assert!(!request.is_met(&rig.replica, &rig.log));
    rig.uploader.request(request);
    rig.run();
    assert!(request.is_met(&rig.replica, &rig.log));

    lose_all_objects(&rig);
    for (gives_up_cold, start) in [(false, 0), (true, 8)] {
        rig.uploader.request(crate::upload::Request {
            replaces: rig.pointer().list,
            gives_up_cold,
            ..request
        });
        rig.run();
        assert_eq!(rig.places(), (start, 8, 11));
    }
    assert_eq!(rig.uploaded(), offsets(8..11));
}

#[test]
fn a_log_with_a_hole_does_not_replace_a_backup_that_has_those_records() {
    use crate::upload::{Request, Shortfall};
    // The damage is detected either before the uploader handles the request or while it reads the log.
    for steps_before_damage in 0..2 {
        let mut rig = Rig::leader(saved());
        rig.fill(20);
        rig.run();
        let request = Request { replaces: rig.pointer().list, ..Request::of(&rig.replica) };
        rig.uploader.request(request);
        for _ in 0..steps_before_damage {
            rig.step();
        }
        rig.input(Input::Damaged(LostRange { first: Offset(17), next: Offset(19) }));
        run_with_pauses(&mut rig);
        assert_eq!(rig.uploaded(), offsets(0..20));
        assert!(request.is_met(&rig.replica, &rig.log));
        assert_eq!(request.shortfall(&rig.replica), Some(Shortfall::DiskLacksRecords));
    }
}

#[test]
fn a_backup_outlives_a_log_whose_files_are_gone() {
    let mut rig = Rig::leader(saved());
    rig.fill(10);
    rig.run();
    let before = rig.pointer();
    // A log that has lost its files keeps its end offset, but not the leader epochs before that offset.
    let mut hollow = rig.beside(MemoryLog::default());
    hollow.input(Input::Pointer(Pointer::empty(before.version, PointerKind::Saved, Offset::ZERO)));
    hollow.elect(5);
    hollow.fill(10);
    hollow.input(Input::Damaged(LostRange { first: Offset::ZERO, next: Offset(10) }));
    hollow.input(Input::Pointer(before));
    assert!(!hollow.replica.agrees_with_pointer());
    run_with_pauses(&mut hollow);
    assert_eq!(hollow.pointer(), before);
    hollow.fill(2);
    run_with_pauses(&mut hollow);
    assert_eq!(hollow.uploaded(), offsets(0..12));
}

#[test]
fn a_restored_backup_is_downloaded_before_its_replica_leads() {
    let mut rig = Rig::leader(saved());
    rig.fill(20);
    rig.input(Input::DeleteRecords { token: Token(1), before: Offset(3) });
    rig.run();
    let pointer = rig.pointer();
    let mut restored = rig.beside(MemoryLog::default());
    restored.input(Input::Pointer(Pointer {
        version: pointer.version + 1,
        kind: PointerKind::Restoring,
        ..pointer
    }));
    restored.elect(100);
    while restored.replica.log_end() < Offset(10) {
        assert_eq!((restored.step(), restored.replica.leader_epoch()), (None, None));
    }

    let mut restarted = restored.beside(restored.log.clone());
    restarted.elect(101);
    restarted.run();
    let headers = |rig: &Rig| rig.log.batches.iter().map(|batch| batch.header).collect::<Vec<_>>();
    assert_eq!(headers(&restarted), headers(&rig));
    assert_eq!(
        (restarted.replica.leader_epoch(), restarted.pointer().kind),
        (Some(LeaderEpoch(101)), PointerKind::Saved)
    );
}

#[test]
fn an_empty_restored_log_stays_restoring_until_its_followers_have_its_start() {
    let mut rig = Rig::leader(saved()).beside(MemoryLog::default());
    rig.input(Input::Pointer(Pointer::empty(1, PointerKind::Restoring, Offset(29))));
    let (leader_epoch, replicas) = (LeaderEpoch(100), vec![BrokerId(1), BrokerId(2)]);
    let (partition_epoch, isr) = (PartitionEpoch(0), replicas.clone());
    rig.input(Input::Lead(Leadership { leader_epoch, partition_epoch, replicas, isr, elr: Vec::new() }));
    assert!(rig.run().until.is_some());
    assert_eq!((rig.replica.log_end(), rig.pointer().kind), (Offset(29), PointerKind::Restoring));

    let (offset, last_epoch) = (Offset(29), LeaderEpoch::NONE);
    let position = FetchPosition { leader_epoch, offset, safe_end: offset, last_epoch, log_start: offset };
    let fetch = FollowerFetch { broker: BrokerId(2), broker_epoch: BrokerEpoch(1), position };
    rig.input(Input::FollowerFetched(fetch));
    rig.run();
    assert_eq!(rig.pointer().kind, PointerKind::Saved);
}

#[test]
fn lost_records_stop_the_upload_only_while_another_replica_may_have_them() {
    let lost = LostRange { first: Offset(3), next: Offset(5) };
    let mut rig = Rig::leader(tiered());
    rig.elect_among(1, vec![BrokerId(1), BrokerId(2)]);
    rig.fill(10);
    rig.input(Input::Damaged(lost));
    rig.run();
    assert_eq!((rig.uploaded(), &rig.failures[..]), (offsets(0..3), &[Failure::Lost(lost)][..]));

    rig.elect(2);
    rig.pass(2);
    rig.run();
    assert_eq!(rig.uploaded(), [0, 1, 2, 5, 6, 7, 8, 9]);
    let gaps = rig.pieces().into_iter().filter(|(footer, _)| footer.is_lost());
    assert_eq!(
        gaps.map(|(footer, _)| (footer.start, footer.end)).collect::<Vec<_>>(),
        [(lost.first, lost.next)]
    );
}
