//! Tests of how a mirror copies records, and of the conditions under which a partition stops.

use crate::fixture::{CONTEXT, MIRROR_NAME, MirrorFixture, all_topics, mirror, time_at};
use crate::source::{ModelLog, ModelSource, build_batch, idempotent_builder, marker, plain_batch};
use highwater_core::batch::{BatchBuilder, TransactionMarker, records, stamp};
use highwater_core::ids::{Offset, PartitionIndex, TopicId};
use highwater_core::metadata::Mirror;
use highwater_core::random::SplitMix64;
use highwater_core::replica::{LostRange, ReplicaInput};
use highwater_mirror::plan;
use highwater_mirror::status::{CopyState, MirrorStop};

/// Creates a model source with `partitions` partitions, each containing `batches` batches of three records.
pub(crate) fn source_with_batches(partitions: usize, batches: usize) -> ModelSource {
    let mut source = ModelSource::new(partitions);
    for log in &mut source.logs {
        (0..batches).for_each(|number| log.append(&plain_batch(&format!("first {number}"), 3)));
    }
    source
}

pub(crate) fn caught_up_mirror(source: ModelSource) -> MirrorFixture {
    let mut fixture = MirrorFixture::new(source);
    fixture.run(100);
    fixture
}

fn compacted_source(batches: usize) -> ModelSource {
    let mut source = source_with_batches(1, batches);
    let settings = [("cleanup.policy", "compact"), ("delete.retention.ms", "4000")];
    source.topic.settings.extend(settings.map(|(name, value)| (name.to_owned(), value.to_owned())));
    source
}

#[test]
fn gaps_markers_and_a_log_start_inside_a_batch_are_preserved() {
    let mut source = source_with_batches(2, 4);
    let log = &mut source.logs[0];
    log.append(&build_batch(idempotent_builder(0, 0).transactional(), "aborted", 2));
    log.end += 10;
    log.append(&marker(TransactionMarker::Abort, 0, 3));
    log.append(&build_batch(idempotent_builder(1, 0).transactional(), "open", 2));
    log.start = 4;
    source.logs[1].start = 12;
    let mut fixture = caught_up_mirror(source);
    fixture.assert_matches_source(0);
    fixture.assert_matches_source(1);
    assert_eq!(fixture.with_replica(0, |local| local.replica.last_stable_offset()), Offset(25));
    assert_eq!(
        fixture.with_replica(0, |local| local
            .replica
            .producers()
            .aborted()
            .overlapping(Offset(0), Offset(25))
            .len()),
        1
    );
    let report = fixture.report(0);
    assert_eq!((report.missed, report.open_transactions[0].1), (0, Offset(25)));

    fixture.source.logs[0].start = 7;
    fixture.source.logs[1].append(&plain_batch("more", 1));
    fixture.run(30);
    assert_eq!(fixture.report(0).start, Offset(4), "the copy waits for the controller's release");
    fixture.copier.release_records(&fixture.replicas, fixture.id(0), Offset(20));
    fixture.assert_matches_source(0);
    fixture.assert_matches_source(1);
}

#[test]
fn an_idle_fetch_lists_no_partition_and_a_lost_session_is_recreated() {
    let mut fixture = caught_up_mirror(source_with_batches(50, 1));
    let last = fixture.fetches.last().unwrap();
    assert!(last.topics.is_empty() && last.session_epoch > 1 && last.max_wait_ms == 500, "{last:?}");
    fixture.run(1000);
    assert!(fixture.report(7).caught_up_at >= Some(time_at(fixture.now_ms - 20).wall));

    fixture.source.session.0 = -5;
    fixture.source.logs[7].append(&plain_batch("more", 1));
    fixture.run(30);
    fixture.assert_matches_source(7);
}

#[test]
fn a_paused_idle_partition_reports_the_time_of_its_last_fetch() {
    let mut fixture = caught_up_mirror(source_with_batches(1, 1));
    fixture.run(1000);
    fixture.commit(plan::pause(&fixture.image, &all_topics()));
    assert_eq!(fixture.report(0).source.unwrap().requested_at, time_at(fixture.now_ms - 10).wall);
}

#[test]
fn without_a_session_the_partition_order_rotates() {
    let mut fixture =
        caught_up_mirror(ModelSource { has_fetch_sessions: false, ..source_with_batches(3, 1) });
    let mut firsts =
        Vec::from_iter(fixture.fetches.iter().rev().take(3).map(|it| it.topics[0].partitions[0].partition));
    firsts.sort_unstable();
    assert_eq!(firsts, [0, 1, 2]);
    fixture.assert_matches_source(2);
}

#[test]
fn an_offline_source_is_reported_with_the_failure_time_and_retried() {
    let mut fixture = caught_up_mirror(source_with_batches(1, 2));
    let offline_at = fixture.now_ms;
    fixture.source.is_offline = true;
    fixture.source.logs[0].append(&plain_batch("more", 1));
    fixture.run(20_000);
    let report = fixture.report(0);
    let CopyState::Waiting(failure) = &report.state else { panic!("{report:?}") };
    assert_eq!(
        (failure.since, failure.reason.as_str()),
        (time_at(offline_at + 10).wall, "the source is away")
    );
    assert_eq!(report.lag_ms(time_at(fixture.now_ms).wall), Some(20_010));

    fixture.source.is_offline = false;
    fixture.source.cluster_id = "another".to_owned();
    fixture.run(4000);
    assert!(
        matches!(fixture.state(0), CopyState::Waiting(failure) if failure.reason.contains("cluster another"))
    );
    fixture.source.cluster_id = mirror().cluster_id;
    fixture.run(4000);
    fixture.assert_matches_source(0);
}

#[test]
pub(crate) fn an_earlier_leader_of_the_source_is_not_followed() {
    let mut fixture = caught_up_mirror(source_with_batches(1, 4));
    let newest = fixture.source.logs[0].clone();
    fixture.source.logs[0].lose_records_from(6);
    fixture.source.logs[0].epoch = newest.epoch - 1;
    fixture.run(1000);
    assert!(
        matches!(fixture.state(0), CopyState::Waiting(failure) if failure.reason.contains("earlier leader"))
    );
    fixture.source.logs[0] = newest;
    fixture.run(4000);
    fixture.assert_matches_source(0);
}

#[test]
pub(crate) fn divergence_is_found_at_its_first_offset_and_truncated_only_on_request() {
    for seed in 0..200 {
        let mut random = SplitMix64::new(seed);
        let mut random_below = |bound: u64| (random.next_u64() % bound) as usize;
        let (batches, new_batches) = (1 + random_below(30), random_below(40));
        let lost_from = 3 * random_below(batches as u64) as i64;
        let mut fixture = caught_up_mirror(source_with_batches(1, batches));
        let log = &mut fixture.source.logs[0];
        log.lose_records_from(lost_from);
        (0..new_batches)
            .for_each(|number| log.append(&plain_batch(&format!("second {number}"), 1 + random_below(3))));
        if random_below(2) == 0 {
            fixture.elect(0);
        }
        fixture.run(500);
        let report = fixture.report(0);
        assert_eq!(report.state, CopyState::Stopped(MirrorStop::Diverged(Offset(lost_from))), "seed {seed}");
        assert_eq!((report.end.0, fixture.copier.take_stops().len()), (3 * batches as i64, 1), "seed {seed}");

        assert!(fixture.resume(false).concat().contains("stays stopped"), "seed {seed}");
        fixture.run(500);
        assert_eq!(fixture.state(0), report.state, "seed {seed}");
        let notes = fixture.resume(true);
        assert!(
            notes[0].contains(&format!("drops {} offsets, from {lost_from} on", report.end.0 - lost_from))
        );
        fixture.run(500);
        fixture.assert_matches_source(0);
        // The truncation stays in the metadata, and a later leader must not apply it again.
        let fetched = fixture.report(0).bytes;
        fixture.elect(0);
        fixture.run(500);
        fixture.assert_matches_source(0);
        assert!(fixture.report(0).bytes == 0 && (fetched > 0) == (new_batches > 0), "seed {seed}");
    }
}

#[test]
fn the_same_last_batch_in_another_epoch_is_not_the_same_log() {
    let mut fixture = caught_up_mirror(source_with_batches(1, 4));
    let log = &mut fixture.source.logs[0];
    log.lose_records_from(6);
    log.append(&plain_batch("other 2", 3));
    log.append(&plain_batch("first 3", 3));
    fixture.run(500);
    assert_eq!(fixture.state(0), CopyState::Stopped(MirrorStop::Diverged(Offset(6))));
}

#[test]
pub(crate) fn a_copy_keeps_its_records_when_the_source_topic_is_deleted_or_recreated() {
    let mut fixture = caught_up_mirror(source_with_batches(1, 4));
    fixture.source.logs.clear();
    fixture.run(500);
    assert_eq!(fixture.state(0), CopyState::Stopped(MirrorStop::Deleted));
    // The new topic happens to start with the same batches.
    fixture.source = source_with_batches(1, 5);
    fixture.source.topic.id = TopicId([6; 16]);
    fixture.run(4000);
    assert_eq!(
        (fixture.state(0), fixture.report(0).end),
        (CopyState::Stopped(MirrorStop::Recreated), Offset(12))
    );
    fixture.resume(true);
    fixture.run(500);
    fixture.assert_matches_source(0);
}

#[test]
fn records_that_the_source_reports_as_damaged_stop_the_partition() {
    let mut source = source_with_batches(1, 4);
    source.logs[0].lost_offset = Some(0);
    let mut fixture = caught_up_mirror(source);
    let reason = "the source reports it as damaged".to_owned();
    assert_eq!(fixture.state(0), CopyState::Stopped(MirrorStop::Unreadable(Offset(0), reason)));
    fixture.source.logs[0].lost_offset = None;
    fixture.resume(false);
    fixture.run(100);
    fixture.assert_matches_source(0);
}

#[test]
fn a_copy_with_lost_records_continues_but_is_not_ready_for_a_promotion() {
    let mut fixture = caught_up_mirror(source_with_batches(2, 4));
    let damage = ReplicaInput::Damaged(LostRange { first: Offset(3), next: Offset(6) });
    fixture.replicas.0.borrow_mut().get_mut(&PartitionIndex(0)).unwrap().input(damage);
    let CopyState::Waiting(failure) = fixture.state(0) else { panic!("the damage is not reported") };
    assert_eq!(failure.loss(), Some("offsets 3 to 5 of the copy are lost on this cluster's disk"));
    fixture.run(100);
    assert_eq!(fixture.state(0), CopyState::Waiting(failure), "the failure keeps its start time");
    assert_eq!(fixture.state(1), CopyState::Copying);
}

#[test]
fn a_corrupt_batch_stops_only_its_own_partition() {
    let mut source = source_with_batches(2, 4);
    source.logs[0].batches[2].1[70] ^= 1;
    let mut fixture = caught_up_mirror(source);
    assert_eq!(
        fixture.state(0),
        CopyState::Stopped(MirrorStop::Unreadable(Offset(6), "it is damaged".to_owned()))
    );
    fixture.assert_matches_source(1);
    fixture.source.logs[0].batches[2].1[70] ^= 1;
    fixture.resume(false);
    fixture.run(100);
    fixture.assert_matches_source(0);
}

/// Takes the source offline, appends four batches there and deletes all but the last, as retention would. Then
/// brings the source back online and runs the mirror, which has missed three batches.
fn delete_before_copied(fixture: &mut MirrorFixture) {
    fixture.source.is_offline = true;
    fixture.run(20);
    let log = &mut fixture.source.logs[0];
    (0..4).for_each(|_| log.append(&plain_batch("later", 3)));
    log.start = log.end - 3;
    fixture.source.is_offline = false;
    fixture.run(500);
}

#[test]
fn offsets_deleted_before_they_were_copied_count_as_missed() {
    let mut fixture = caught_up_mirror(source_with_batches(1, 2));
    delete_before_copied(&mut fixture);
    fixture.assert_matches_source(0);
    let report = fixture.report(0);
    assert_eq!((report.missed, report.last_missed), (9, Some((Offset(6), Offset(15)))));
}

#[test]
fn keep_longer_leaves_a_gap_unless_a_transaction_is_open() {
    let mut fixture = MirrorFixture::with_mirror(
        source_with_batches(1, 2),
        &Mirror { has_local_retention: true, ..mirror() },
    );
    fixture.run(100);
    delete_before_copied(&mut fixture);
    let report = fixture.report(0);
    assert_eq!((report.state, report.start.0, report.end.0, report.missed), (CopyState::Copying, 0, 18, 9));

    fixture.source.logs[0].append(&build_batch(idempotent_builder(0, 0).transactional(), "open", 1));
    fixture.run(50);
    delete_before_copied(&mut fixture);
    assert_eq!(fixture.state(0), CopyState::Stopped(MirrorStop::Overtaken(Offset(19))));
    fixture.resume(true);
    fixture.run(500);
    fixture.assert_matches_source(0);
}

#[test]
fn keep_longer_reaches_the_end_of_a_source_that_has_deleted_everything() {
    let mut fixture = MirrorFixture::with_mirror(
        source_with_batches(1, 2),
        &Mirror { has_local_retention: true, ..mirror() },
    );
    fixture.run(100);
    let log = &mut fixture.source.logs[0];
    log.append(&plain_batch("deleted", 3));
    log.start = log.end;
    fixture.run(500);
    let report = fixture.report(0);
    assert_eq!((report.start.0, report.committed, report.missed), (0, Some(Offset(9)), 3));
}

#[test]
fn a_source_that_starts_inside_a_batch_spanning_the_target_end_has_diverged() {
    let mut fixture = MirrorFixture::with_mirror(
        source_with_batches(1, 3),
        &Mirror { has_local_retention: true, ..mirror() },
    );
    fixture.run(100);
    let log = &mut fixture.source.logs[0];
    log.lose_records_from(6);
    log.append(&plain_batch("second", 5));
    log.start = 9;
    fixture.run(500);
    assert_eq!(fixture.state(0), CopyState::Stopped(MirrorStop::Diverged(Offset(6))));
    fixture.resume(true);
    fixture.run(500);
    let report = fixture.report(0);
    assert_eq!((report.state, report.start.0, report.end.0), (CopyState::Copying, 0, 11));
}

#[test]
fn a_last_batch_removed_at_the_source_is_no_divergence_in_a_compacted_topic() {
    for (source, state) in [
        (compacted_source(3), CopyState::Copying),
        (source_with_batches(1, 3), CopyState::Stopped(MirrorStop::Diverged(Offset(6)))),
    ] {
        let mut fixture = caught_up_mirror(source);
        fixture.source.logs[0].batches.pop();
        fixture.source.logs[0].append(&plain_batch("newer", 3));
        fixture.elect(0);
        fixture.run(500);
        assert_eq!(fixture.state(0), state);
    }
}

#[test]
pub(crate) fn a_compacted_topic_stops_only_after_a_long_lag_and_compaction_at_the_source() {
    for (offline_ms, is_cleaned, should_stop) in
        [(5000, true, true), (5000, false, false), (500, true, false)]
    {
        let mut fixture = caught_up_mirror(compacted_source(2));
        fixture.run(8000);
        let reports = fixture.reports();
        fixture
            .commit(Ok((plan::record_progress(&fixture.image, CONTEXT, MIRROR_NAME, &reports), Vec::new())));
        fixture.source.is_offline = true;
        fixture.elect(0);
        fixture.run(offline_ms);
        fixture.source.logs[0].end += i64::from(is_cleaned);
        fixture.source.logs[0].append(&plain_batch("later", 1));
        fixture.source.is_offline = false;
        fixture.run(3500);
        if should_stop {
            assert_eq!(fixture.state(0), CopyState::Stopped(MirrorStop::Outdated(Offset(6))));
            assert!(fixture.resume(false)[0].contains("may keep keys"));
            fixture.run(100);
        }
        fixture.assert_matches_source(0);
    }
}

#[test]
fn a_pause_and_a_rate_limit_delay_fetches() {
    let mut fixture = MirrorFixture::with_mirror(
        source_with_batches(1, 0),
        &Mirror { bytes_per_second_max: Some(10_000), ..mirror() },
    );
    fixture.commit(plan::pause(&fixture.image, &all_topics()));
    fixture.source.logs[0].append(&plain_batch(&"x".repeat(10_000), 1));
    fixture.run(100);
    assert_eq!((fixture.state(0), fixture.fetches.len()), (CopyState::Paused, 0));

    fixture.resume(false);
    fixture.run(100);
    fixture.source.logs[0].append(&plain_batch("next", 1));
    fixture.run(900);
    assert_eq!(
        (fixture.report(0).end, fixture.fetches.len(), fixture.fetches[0].max_bytes),
        (Offset(1), 1, 2500)
    );
    fixture.run(100);
    fixture.assert_matches_source(0);
}

/// Simulates compaction of the batch at `index` in the source's log, retaining only the batch's last record.
fn compact_batch(log: &mut ModelLog, index: usize) {
    let (header, bytes) = log.batches[index].clone();
    let mut builder = BatchBuilder::retaining(&header);
    builder.retain(&records(&bytes.into()).unwrap().last().unwrap().unwrap());
    let stamped = stamp(&builder.build(), header.base_offset, header.leader_epoch, None);
    log.batches[index] = (stamped.header, [stamped.head(), stamped.rest()].concat());
}

#[test]
fn a_batch_compacted_at_the_source_still_matches_and_counts_as_a_gap() {
    let mut fixture = caught_up_mirror(compacted_source(3));
    compact_batch(&mut fixture.source.logs[0], 2);
    fixture.elect(0);
    fixture.run(500);
    assert_eq!(fixture.state(0), CopyState::Copying);

    fixture.source.is_offline = true;
    fixture.run(5000);
    fixture.source.logs[0].append(&plain_batch("later", 3));
    compact_batch(&mut fixture.source.logs[0], 3);
    fixture.source.is_offline = false;
    fixture.run(3500);
    assert_eq!(fixture.state(0), CopyState::Stopped(MirrorStop::Outdated(Offset(9))));
}

#[test]
fn a_source_that_fails_at_any_step_is_retried_with_backoff() {
    for steps in 0..4 {
        let mut fixture = MirrorFixture::new(source_with_batches(1, 1));
        fixture.run(10 * steps);
        fixture.source.is_offline = true;
        fixture.run(10_000);
        assert!(matches!(fixture.state(0), CopyState::Waiting(_)), "{steps} steps");
        let request_count = (0..100).filter(|_| fixture.step() > 0).count();
        assert!(request_count <= 1, "{request_count} requests in a second");
        fixture.source.is_offline = false;
        fixture.run(3500);
        fixture.assert_matches_source(0);
    }
}

#[test]
fn a_metadata_response_without_the_topic_is_retried() {
    let mut fixture = MirrorFixture::new(source_with_batches(1, 1));
    assert_eq!(fixture.copier.poll(time_at(0), &fixture.replicas).len(), 1);
    let mut metadata = fixture.source.metadata();
    metadata.topics.clear();
    fixture.copier.handle_metadata(time_at(0), Ok(metadata));
    fixture.run(200);
    fixture.assert_matches_source(0);
}
