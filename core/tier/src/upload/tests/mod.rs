//! Scenario tests of a replica and its uploader. The simulators cover injected faults and multiple replicas.

mod backfill;
mod damage;
mod harness;
mod rewrite;

use super::{UploaderError, UploaderSettings};
use crate::memory::run_ready;
use crate::names::ObjectName;
use crate::store::Store;
use harness::{
    MemoryLog, PARTITION, UploadHarness, backup_settings, batch_bytes, marker, single_record_batch,
    tiered_settings, transactional_batch,
};
use highwater_core::batch::TransactionMarker;
use highwater_core::ids::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionEpoch, Token};
use highwater_core::replica::{
    EpochEnd, FetchPosition, FollowerFetch, Isolation, LeaderAssignment, LeaderFetchOutcome,
    LeaderFetchResult, ListedOffset, LostRange, ReplicaInput, ReplicaReply,
};
use highwater_core::retention::RetentionLimits;
use highwater_core::tier::{ManifestPointer, PointerKind};
use highwater_protocol::ErrorCode;
use std::time::Duration;

fn offsets(range: std::ops::Range<i64>) -> Vec<i64> {
    range.collect()
}

/// Returns a test harness whose leader has uploaded ten records to the object store. Only the last two records
/// remain on its local disk.
fn leader_with_ten_uploaded_records() -> UploadHarness {
    let mut harness = UploadHarness::leader(tiered_settings());
    harness.produce_records(10);
    harness.run();
    assert_eq!(harness.tier_offsets(), (0, 8, 10));
    harness
}

fn is_duplicate(reply: &ReplicaReply) -> bool {
    matches!(reply, ReplicaReply::Produced(Ok(produced)) if produced.is_duplicate)
}

#[test]
fn uploaded_segments_are_deleted_locally_without_moving_the_log_start() {
    let harness = leader_with_ten_uploaded_records();
    assert_eq!(harness.uploaded_offsets(), offsets(0..10));
    assert_eq!(harness.log.start, Offset(8));
    let listed = |special_timestamp| match harness.replica.list_offset(
        special_timestamp,
        Isolation::ReadUncommitted,
        None,
    ) {
        Ok(ListedOffset::Found { offset, leader_epoch, .. }) => (offset.0, leader_epoch.0),
        other => panic!("{other:?}"),
    };
    assert_eq!([-2, -4, -5, -6].map(listed), [(0, 0), (8, 0), (9, 0), (10, 0)]);
    let is_cold = |offset| harness.replica.cold_pointer(Offset(offset)).is_some();
    assert_eq!([0, 7, 8].map(is_cold), [true, true, false]);
}

#[test]
fn a_partial_chunk_waits_for_the_interval_and_a_full_chunk_does_not() {
    let mut harness =
        UploadHarness::leader(UploaderSettings { interval: Duration::from_secs(60), ..tiered_settings() });
    assert_eq!(harness.run().after_bytes, Some(1));
    harness.produce_records(1);
    harness.run();
    assert_eq!(harness.pointer().end, Offset(1), "the first record does not wait");

    harness.advance_seconds(10);
    harness.produce_records(1);
    let wakeup = harness.run();
    assert_eq!(harness.pointer().end, Offset(1));
    assert_eq!(wakeup.until, Some(harness.now.mono + Duration::from_secs(50)));
    assert_eq!(wakeup.after_bytes, Some(batch_bytes() as u64));
    harness.produce_records(1);
    harness.run();
    assert_eq!(harness.pointer().end, Offset(3));

    harness.produce_records(1);
    harness.advance_seconds(60);
    harness.run();
    assert_eq!(harness.pointer().end, Offset(4));
    let requests = harness.store_request_count;
    harness.advance_seconds(3_600);
    harness.run();
    assert_eq!(harness.store_request_count, requests, "an idle partition sends no requests to the store");
}

#[test]
fn a_copy_lag_delays_the_upload_of_segments() {
    let copy_lag = Some(RetentionLimits::new(true, None, Some(5 * batch_bytes() as u64)));
    let mut harness = UploadHarness::leader(UploaderSettings { copy_lag, ..tiered_settings() });
    harness.produce_records(8);
    harness.run();
    assert!(!harness.pointer().has_records());
    harness.produce_records(2);
    harness.run();
    assert_eq!(harness.uploaded_offsets(), offsets(0..4));
}

#[test]
fn local_segments_are_retained_until_the_controller_commits_the_pointer() {
    let mut harness = UploadHarness::leader(tiered_settings());
    harness.is_controller_offline = true;
    harness.produce_records(10);
    harness.run();
    harness.input(ReplicaInput::DeleteLocal { before: Offset(4) });
    assert!(!harness.store.objects().is_empty());
    assert_eq!(harness.tier_offsets(), (0, 0, 0));

    harness.is_controller_offline = false;
    harness.advance_seconds(1);
    harness.run();
    assert_eq!(harness.tier_offsets(), (0, 8, 10));
}

#[test]
fn an_offline_store_is_retried_with_exponential_backoff() {
    let mut harness = UploadHarness::leader(tiered_settings());
    harness.is_store_offline = true;
    harness.produce_records(10);
    for seconds in [1, 2, 4, 4] {
        let requests = harness.store_request_count;
        let backoff = harness.run().until.unwrap().since(harness.now.mono);
        assert_eq!((backoff.as_secs(), harness.store_request_count - requests), (seconds, 1));
        harness.advance_seconds(seconds + 1);
    }
    assert_eq!(harness.tier_offsets(), (0, 0, 0));
    harness.is_store_offline = false;
    harness.run();
    assert_eq!(harness.tier_offsets(), (0, 8, 10));
}

#[test]
fn an_open_transaction_blocks_the_upload_and_its_chunks_record_the_abort() {
    let mut harness = UploadHarness::leader(tiered_settings());
    harness.produce_records(2);
    (0..4).for_each(|sequence| drop(harness.produce(transactional_batch(7, sequence))));
    assert_eq!(
        harness.run().after_bytes,
        Some(2 * batch_bytes() as u64),
        "the uploader must not run after every batch"
    );
    assert_eq!(harness.pointer().end, Offset(2));

    harness.produce(marker(7, TransactionMarker::Abort));
    harness.run();
    let aborted = |(footer, _): &(crate::chunk::ChunkFooter, _)| {
        let within = footer.aborted_within(footer.start, footer.end);
        within.iter().map(|aborted| (aborted.first_offset.0, aborted.last_offset.0)).collect::<Vec<_>>()
    };
    let expected = [vec![], vec![(2, 6)], vec![(2, 6)], vec![(2, 6)]];
    assert_eq!(harness.chunks().iter().map(aborted).collect::<Vec<_>>(), expected);
}

#[test]
fn producer_state_and_epochs_survive_segment_deletion_restart_and_reassignment() {
    let mut harness = UploadHarness::leader(tiered_settings());
    harness.produce(single_record_batch(Some((7, 0))));
    harness.produce_records(2);
    harness.elect(3);
    harness.produce_records(7);
    harness.run();

    let restarted = harness.sibling(harness.log.clone());
    let mut without_snapshot = harness.sibling(MemoryLog { producer_snapshot: None, ..harness.log.clone() });
    without_snapshot.follow(3);
    without_snapshot.run();
    let mut reassigned = harness.sibling(MemoryLog::default());
    reassigned.follow(3);
    reassigned.run();
    assert_eq!(reassigned.tier_offsets(), (0, 10, 10));
    for mut other in [restarted, without_snapshot, reassigned] {
        assert_eq!(other.replica.log_start(), Offset(0));
        assert_eq!(other.replica.epochs(), harness.replica.epochs());
        other.elect(4);
        assert!(is_duplicate(&other.produce(single_record_batch(Some((7, 0))))));
    }
}

/// Seed 1065009 of the whole nodes found the producer that received `OUT_OF_ORDER_SEQUENCE_NUMBER`.
#[test]
fn a_truncation_does_not_bring_back_a_sequence_number_from_before_a_trim() {
    let mut harness = UploadHarness::leader(tiered_settings());
    harness.produce(single_record_batch(Some((7, 0))));
    harness.produce_records(9);
    harness.run();
    harness.produce(single_record_batch(Some((7, 1))));
    harness.produce_records(3);
    harness.input(ReplicaInput::DeleteRecords { token: Token(2), before: Offset(12) });
    harness.produce(single_record_batch(Some((8, 0))));

    harness.follow(1);
    let (leader, position) = harness.replica.fetch_position().unwrap();
    let FetchPosition { leader_epoch, offset, last_epoch, .. } = position;
    let outcome = LeaderFetchOutcome::Diverging(EpochEnd { epoch: LeaderEpoch(0), end: Offset(14) });
    harness.input(ReplicaInput::Replicate(LeaderFetchResult {
        leader,
        leader_epoch,
        offset,
        last_epoch,
        outcome,
    }));
    harness.elect(2);
    let reply = harness.produce(single_record_batch(Some((7, 2))));
    assert_eq!(harness.replica.log_end(), Offset(15), "{reply:?}");
}

#[test]
fn a_lagging_follower_keeps_its_log_until_the_leader_redirects_it_to_the_store() {
    let mut harness = UploadHarness::leader(tiered_settings());
    harness.produce_records(3);
    let lagging_log = harness.log.clone();
    harness.produce_records(7);
    harness.run();

    let mut follower = harness.sibling(lagging_log);
    follower.follow(0);
    follower.run();
    let (leader, position) = follower.replica.fetch_position().unwrap();
    assert_eq!(position.offset, Offset(3));
    let (leader_epoch, offset, last_epoch) = (position.leader_epoch, position.offset, position.last_epoch);
    let outcome = LeaderFetchOutcome::InStore;
    follower.input(ReplicaInput::Replicate(LeaderFetchResult {
        leader,
        leader_epoch,
        offset,
        last_epoch,
        outcome,
    }));
    assert_eq!(follower.replica.fetch_position(), None);
    follower.run();
    let (_, position) = follower.replica.fetch_position().unwrap();
    assert_eq!((position.offset, position.last_epoch), (Offset(10), LeaderEpoch(0)));
}

#[test]
fn a_diverged_replica_resets_its_log_before_it_leads() {
    let mut deposed = UploadHarness::leader(tiered_settings());
    deposed.produce_records(2);
    let mut harness = deposed.sibling(deposed.log.clone());
    deposed.produce_records(12);
    harness.elect(1);
    harness.produce_records(8);
    harness.run();

    let mut unclean = harness.sibling(deposed.log);
    unclean.is_store_offline = true;
    unclean.elect(2);
    unclean.run();
    assert_eq!(
        unclean.produce(single_record_batch(None)),
        ReplicaReply::Produced(Err(ErrorCode::NotLeaderOrFollower.into()))
    );

    unclean.is_store_offline = false;
    unclean.advance_seconds(2);
    unclean.run();
    assert_eq!((unclean.tier_offsets(), unclean.replica.log_end()), ((0, 10, 10), Offset(10)));
    unclean.produce_records(1);
    unclean.run();
    assert_eq!(unclean.uploaded_offsets(), offsets(0..11));
}

#[test]
fn delete_records_waits_for_the_pointer_but_not_for_the_store() {
    let mut harness = leader_with_ten_uploaded_records();
    harness.is_store_offline = true;
    harness.input(ReplicaInput::DeleteRecords { token: Token(1), before: Offset(3) });
    assert_eq!(harness.replies, []);
    harness.run();
    assert_eq!(harness.replies, [ReplicaReply::RecordsDeleted(Ok(Offset(3)))]);
    assert_eq!(harness.sibling(harness.log.clone()).tier_offsets(), (3, 8, 10));

    harness.is_store_offline = false;
    harness.advance_seconds(2);
    harness.run();
    assert_eq!(harness.uploaded_offsets(), offsets(2..10));
    harness.input(ReplicaInput::DeleteRecords { token: Token(1), before: Offset(4) });
    harness.run();
    assert_eq!(
        harness.uploaded_offsets(),
        offsets(4..10),
        "a chunk is dropped when its last record is deleted"
    );
    harness.produce_records(1);
    harness.input(ReplicaInput::DeleteRecords { token: Token(1), before: Offset(11) });
    harness.produce_records(1);
    harness.run();
    assert_eq!((harness.tier_offsets(), harness.uploaded_offsets()), ((11, 11, 12), vec![11]));
}

#[test]
fn the_default_retention_counts_from_arrival_and_spares_held_records() {
    let mut harness = UploadHarness::leader(tiered_settings());
    harness.log.arrival_time = Some(highwater_core::time::Timestamp(100_000));
    harness.produce_records(41);
    harness.run();
    harness.settings.retention = RetentionLimits::new(true, Some(5_000), None);
    harness.advance_seconds(50);
    harness.run();
    assert_eq!(harness.tier_offsets(), (0, 40, 41), "the timestamps are older than the arrival");

    harness.settings.retention.held_from = Some(Offset(23));
    harness.advance_seconds(100);
    harness.run();
    assert_eq!((harness.tier_offsets(), harness.uploaded_offsets()), ((22, 40, 41), offsets(22..41)));
}

#[test]
fn retention_counts_both_tiers_and_each_byte_once() {
    let mut harness = UploadHarness::leader(tiered_settings());
    harness.produce_records(41);
    harness.run();
    harness.settings.is_upload_enabled = false;
    harness.produce_records(3);
    harness.settings.retention = RetentionLimits::new(true, None, Some(22 * batch_bytes() as u64));
    harness.run();
    assert_eq!((harness.tier_offsets(), harness.uploaded_offsets()), ((22, 40, 41), offsets(22..41)));

    harness.settings.retention = RetentionLimits::new(true, Some(5_000), None);
    harness.advance_seconds(4);
    harness.run();
    assert_eq!(harness.tier_offsets(), (22, 40, 41));
    harness.advance_seconds(1);
    harness.run();
    assert_eq!((harness.tier_offsets(), harness.pointer().has_records()), ((41, 41, 41), false));
}

#[test]
fn the_manifest_root_stays_small() {
    let mut harness =
        UploadHarness::leader(UploaderSettings { chunk_bytes: 1, page_entries: 8, ..tiered_settings() });
    for _ in 0..100 {
        harness.produce_records(10);
        harness.run();
        assert!(harness.manifest().entries.len() <= 1 + 7 * 4);
    }
    assert_eq!((harness.pointer().chunks, harness.uploaded_offsets()), (1_000, offsets(0..1_000)));
}

#[test]
fn a_missing_manifest_is_reported_with_its_offsets_and_nothing_is_deleted() {
    let mut harness = leader_with_ten_uploaded_records();
    let manifest = ObjectName::manifest(PARTITION, harness.pointer().manifest.unwrap()).to_string();
    run_ready(harness.store.delete(&manifest)).unwrap();
    harness.produce_records(10);
    harness.run();
    assert_eq!(harness.tier_offsets(), (0, 8, 10));
    assert_eq!(
        harness.failures[0].to_string(),
        format!("the object {manifest}, for offsets 0 to 9, is missing")
    );
}

#[test]
fn disabling_tiering_moves_the_log_start_to_the_local_start() {
    let mut harness = leader_with_ten_uploaded_records();
    harness.settings =
        UploaderSettings { is_upload_enabled: false, retain_objects: false, ..backup_settings() };
    harness.run();
    assert_eq!(harness.tier_offsets(), (0, 8, 10), "nothing is deleted until the settings allow it");
    harness.settings.delete_remote_data = true;
    harness.run();
    assert_eq!((harness.tier_offsets(), harness.pointer().has_records()), ((8, 8, 8), false));
}

#[test]
fn a_backed_up_log_keeps_all_local_segments_until_it_is_tiered() {
    let mut harness = UploadHarness::leader(backup_settings());
    harness.produce_records(10);
    harness.run();
    assert_eq!((harness.tier_offsets(), harness.pointer().kind), ((0, 0, 10), PointerKind::Saved));
    let manifest = harness.pointer().manifest;
    harness.settings = tiered_settings();
    harness.run();
    assert_eq!(
        (harness.tier_offsets(), harness.pointer().manifest),
        ((0, 8, 10), manifest),
        "nothing is uploaded again"
    );
}

/// Simulates a compaction that retains only the batches with the given base offsets.
fn compact(harness: &mut UploadHarness, retained_offsets: &[i64]) {
    harness.log.batches.retain(|batch| retained_offsets.contains(&batch.header.base_offset.0));
    harness.log.compaction_count += 1;
}

#[test]
fn a_compacted_log_becomes_tiered_once_it_is_fully_uploaded() {
    let kind_with_pending = |records| {
        let mut harness = UploadHarness::leader(backup_settings());
        harness.produce_records(10);
        harness.run();
        compact(&mut harness, &[1, 3, 5, 7, 8, 9]);
        harness.produce_records(records);
        harness.settings = UploaderSettings { is_upload_enabled: false, ..tiered_settings() };
        harness.run();
        harness.pointer().kind
    };
    assert_eq!([0, 1].map(kind_with_pending), [PointerKind::Tiered, PointerKind::Saved]);
}

#[test]
fn a_compacted_log_is_uploaded_again_when_its_size_has_halved() {
    let mut harness = UploadHarness::leader(backup_settings());
    harness.produce_records(10);
    harness.run();
    compact(&mut harness, &[1, 3, 5, 7, 9]);
    harness.run();
    assert_eq!(harness.uploaded_offsets(), offsets(0..10));
    compact(&mut harness, &[3, 5, 7, 9]);
    let version = harness.pointer().version;
    harness.run();
    assert_eq!((harness.uploaded_offsets(), harness.pointer().version), (vec![3, 5, 7, 9], version + 1));
}

#[test]
fn a_compacted_log_is_uploaded_again_when_the_cleaner_overtakes_the_upload() {
    let mut harness = UploadHarness::leader(backup_settings());
    harness.produce_records(4);
    harness.run();
    // Offset 4 was the tombstone of the key at offset 0.
    harness.produce_records(4);
    compact(&mut harness, &[1, 2, 3, 5, 6, 7]);
    while harness.store.objects().len() < 5 {
        assert_eq!(harness.step(), None);
    }
    compact(&mut harness, &[2, 3, 5, 6, 7]);
    harness.run();
    assert_eq!(
        harness.uploaded_offsets(),
        offsets(0..4),
        "a compaction during the upload invalidates the upload"
    );
    harness.advance_seconds(2);
    harness.run();
    assert_eq!(harness.uploaded_offsets(), [2, 3, 5, 6, 7]);
}

#[test]
fn an_unclean_leader_restores_missing_records_from_the_backup() {
    let mut harness = UploadHarness::leader(backup_settings());
    harness.produce_records(3);
    let lagging_log = harness.log.clone();
    let mut diverged = harness.sibling(lagging_log.clone());
    diverged.elect(1);
    diverged.produce_records(9);
    harness.elect(2);
    harness.produce_records(7);
    harness.run();
    let headers =
        |harness: &UploadHarness| Vec::from_iter(harness.log.batches.iter().map(|batch| batch.header));
    for log in [MemoryLog::default(), lagging_log, diverged.log] {
        let mut unclean = harness.sibling(log);
        unclean.elect(3);
        assert_eq!(unclean.replica.leader_epoch(), None);
        run_with_retries(&mut unclean);
        assert_eq!(
            (headers(&unclean), unclean.replica.leader_epoch()),
            (headers(&harness), Some(LeaderEpoch(3)))
        );
    }
}

fn run_with_retries(harness: &mut UploadHarness) {
    for _ in 0..8 {
        harness.run();
        harness.advance_seconds(10);
    }
}

fn delete_all_objects(harness: &UploadHarness) {
    harness.store.objects().iter().for_each(|(name, _)| run_ready(harness.store.delete(name)).unwrap());
}

#[test]
fn a_leader_waits_for_an_offline_backup_but_not_for_a_lost_one() {
    let mut harness = UploadHarness::leader(backup_settings());
    harness.produce_records(3);
    harness.run();
    let mut empty = harness.sibling(MemoryLog::default());
    empty.is_store_offline = true;
    empty.elect(1);
    run_with_retries(&mut empty);
    assert_eq!(empty.replica.leader_epoch(), None);
    empty.is_store_offline = false;
    delete_all_objects(&harness);
    run_with_retries(&mut empty);
    assert_eq!(empty.replica.leader_epoch(), Some(LeaderEpoch(1)));
}

#[test]
fn a_backup_with_a_lost_manifest_is_repaired_from_the_local_log() {
    let mut harness = UploadHarness::leader(backup_settings());
    harness.produce_records(3);
    harness.run();
    delete_all_objects(&harness);
    harness.produce_records(2);
    run_with_retries(&mut harness);
    assert_eq!(harness.uploaded_offsets(), offsets(0..5));
}

#[test]
fn a_request_uploads_immediately_and_discards_cold_records_only_if_allowed() {
    let mut harness = leader_with_ten_uploaded_records();
    harness.settings.interval = Duration::from_secs(900);
    harness.produce_records(1);
    let request = crate::upload::UploadRequest { until: Offset(11), ..Default::default() };
    harness.run();
    assert!(!request.is_satisfied(&harness.replica, &harness.log, harness.uploader.repair_state()));
    harness.uploader.add_request(request);
    harness.run();
    assert!(request.is_satisfied(&harness.replica, &harness.log, harness.uploader.repair_state()));

    delete_all_objects(&harness);
    let abandon = crate::upload::RepairRequest::AbandonManifest(harness.pointer().manifest.unwrap());
    for (repair, start) in [(crate::upload::RepairRequest::Everything, 0), (abandon, 8)] {
        harness.uploader.add_repair(repair, &harness.pointer());
        harness.run();
        assert_eq!(harness.tier_offsets(), (start, 8, 11));
    }
    assert_eq!(harness.uploaded_offsets(), offsets(8..11));
}

#[test]
fn a_log_with_lost_records_does_not_replace_a_backup_that_contains_them() {
    use crate::upload::{UploadRequest, UploadShortfall};
    // The damage is detected either before the uploader handles the request or while it reads the log.
    for steps_before_damage in 0..2 {
        let mut harness = UploadHarness::leader(backup_settings());
        harness.produce_records(20);
        harness.run();
        let request =
            UploadRequest { includes_repair: true, ..UploadRequest::for_stable_records(&harness.replica) };
        harness.uploader.add_request(request);
        harness.uploader.add_repair(crate::upload::RepairRequest::Everything, &harness.pointer());
        for _ in 0..steps_before_damage {
            harness.step();
        }
        harness.input(ReplicaInput::Damaged(LostRange { first: Offset(17), next: Offset(19) }));
        run_with_retries(&mut harness);
        assert_eq!(harness.uploaded_offsets(), offsets(0..20));
        assert!(request.is_satisfied(&harness.replica, &harness.log, harness.uploader.repair_state()));
        assert_eq!(
            request.shortfall(&harness.replica, harness.uploader.repair_state()),
            Some(UploadShortfall::DiskLacksRecords)
        );
    }
}

#[test]
fn a_backup_survives_the_loss_of_all_local_log_files() {
    let mut harness = UploadHarness::leader(backup_settings());
    harness.produce_records(10);
    harness.run();
    let before = harness.pointer();
    // A log that has lost its files keeps its end offset, but not the leader epochs before that offset.
    let mut without_files = harness.sibling(MemoryLog::default());
    without_files.input(ReplicaInput::Pointer(ManifestPointer::empty(
        before.version,
        PointerKind::Saved,
        Offset::ZERO,
    )));
    without_files.elect(5);
    without_files.produce_records(10);
    without_files.input(ReplicaInput::Damaged(LostRange { first: Offset::ZERO, next: Offset(10) }));
    without_files.input(ReplicaInput::Pointer(before));
    assert!(!without_files.replica.matches_pointer());
    run_with_retries(&mut without_files);
    assert_eq!(without_files.pointer(), before);
    without_files.produce_records(2);
    run_with_retries(&mut without_files);
    assert_eq!(without_files.uploaded_offsets(), offsets(0..12));
}

#[test]
fn a_restored_backup_is_downloaded_before_its_replica_leads() {
    let mut harness = UploadHarness::leader(backup_settings());
    harness.produce_records(20);
    harness.input(ReplicaInput::DeleteRecords { token: Token(1), before: Offset(3) });
    harness.run();
    let pointer = harness.pointer();
    let mut restored = harness.sibling(MemoryLog::default());
    restored.input(ReplicaInput::Pointer(ManifestPointer {
        version: pointer.version + 1,
        kind: PointerKind::Restoring,
        ..pointer
    }));
    restored.elect(100);
    while restored.replica.log_end() < Offset(10) {
        assert_eq!((restored.step(), restored.replica.leader_epoch()), (None, None));
    }

    let mut restarted = restored.sibling(restored.log.clone());
    restarted.elect(101);
    restarted.run();
    let headers =
        |harness: &UploadHarness| harness.log.batches.iter().map(|batch| batch.header).collect::<Vec<_>>();
    assert_eq!(headers(&restarted), headers(&harness));
    assert_eq!(
        (restarted.replica.leader_epoch(), restarted.pointer().kind),
        (Some(LeaderEpoch(101)), PointerKind::Saved)
    );
}

#[test]
fn a_download_reaches_the_end_of_a_backup_whose_last_records_are_lost() {
    for first_lost in [0, 7] {
        let mut harness = UploadHarness::leader(backup_settings());
        harness.produce_records(10);
        harness.input(ReplicaInput::Damaged(LostRange { first: Offset(first_lost), next: Offset(10) }));
        harness.run();
        let pointer = harness.pointer();
        assert_eq!(pointer.end, Offset(10));
        let mut restored = harness.sibling(MemoryLog::default());
        let restoring =
            ManifestPointer { version: pointer.version + 1, kind: PointerKind::Restoring, ..pointer };
        restored.input(ReplicaInput::Pointer(restoring));
        restored.elect(100);
        restored.run();
        assert_eq!(restored.replica.leader_epoch(), Some(LeaderEpoch(100)));
        assert_eq!(restored.replica.log_end(), Offset(10));
        let records: i32 = restored.log.batches.iter().map(|batch| batch.header.record_count).sum();
        assert_eq!(i64::from(records), first_lost);
    }
}

#[test]
fn an_empty_restored_log_stays_restoring_until_its_followers_have_its_start() {
    let mut harness = UploadHarness::leader(backup_settings()).sibling(MemoryLog::default());
    harness.input(ReplicaInput::Pointer(ManifestPointer::empty(1, PointerKind::Restoring, Offset(29))));
    let (leader_epoch, replicas) = (LeaderEpoch(100), vec![BrokerId(1), BrokerId(2)]);
    let (partition_epoch, isr) = (PartitionEpoch(0), replicas.clone());
    harness.input(ReplicaInput::Lead(LeaderAssignment {
        leader_epoch,
        partition_epoch,
        replication_factor: replicas.len(),
        replicas,
        isr,
        elr: Vec::new(),
    }));
    assert!(harness.run().until.is_some());
    assert_eq!((harness.replica.log_end(), harness.pointer().kind), (Offset(29), PointerKind::Restoring));

    let (offset, last_epoch) = (Offset(29), LeaderEpoch::NONE);
    let position = FetchPosition { leader_epoch, offset, safe_end: offset, last_epoch, log_start: offset };
    let fetch = FollowerFetch { broker: BrokerId(2), broker_epoch: BrokerEpoch(1), position };
    harness.input(ReplicaInput::FollowerFetched(fetch));
    harness.run();
    assert_eq!(harness.pointer().kind, PointerKind::Saved);
}
