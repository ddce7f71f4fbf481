//! Tests of how a mirror copies records, and of the conditions under which a partition stops.

use crate::source::{Source, SourceLog, filled, marker, numbered, plain};
use crate::world::{CONTEXT, NAME, World, all, at, mirror};
use highwater_core::batch::{Builder, Marker, records, stamp};
use highwater_core::ids::{Offset, TopicId};
use highwater_core::metadata::Mirror;
use highwater_core::random::SplitMix64;
use highwater_mirror::plan;
use highwater_mirror::status::{CopyState, Stop};

/// Creates a model source with `partitions` partitions, each containing `batches` batches of three records.
pub(crate) fn source(partitions: usize, batches: usize) -> Source {
    let mut source = Source::new(partitions);
    for log in &mut source.logs {
        (0..batches).for_each(|number| log.append(&plain(&format!("first {number}"), 3)));
    }
    source
}

pub(crate) fn copied(source: Source) -> World {
    let mut world = World::new(source);
    world.run(100);
    world
}

fn compacted(batches: usize) -> Source {
    let mut source = source(1, batches);
    let settings = [("cleanup.policy", "compact"), ("delete.retention.ms", "4000")];
    source.topic.settings.extend(settings.map(|(name, value)| (name.to_owned(), value.to_owned())));
    source
}

#[test]
fn gaps_markers_and_a_start_inside_a_batch_are_kept() {
    let mut source = source(2, 4);
    let log = &mut source.logs[0];
    log.append(&filled(numbered(0, 0).transactional(), "aborted", 2));
    log.end += 10;
    log.append(&marker(Marker::Abort, 0, 3));
    log.append(&filled(numbered(1, 0).transactional(), "open", 2));
    log.start = 4;
    source.logs[1].start = 12;
    let mut world = copied(source);
    world.assert_same(0);
    world.assert_same(1);
    assert_eq!(world.held(0, |held| held.replica.last_stable_offset()), Offset(25));
    assert_eq!(
        world.held(0, |held| held.replica.producers().aborted().within(Offset(0), Offset(25)).len()),
        1
    );
    let report = world.report(0);
    assert_eq!((report.missed, report.open_transactions[0].1), (0, Offset(25)));

    world.source.logs[0].start = 7;
    world.source.logs[1].append(&plain("more", 1));
    world.run(30);
    world.assert_same(0);
    world.assert_same(1);
}

#[test]
fn an_idle_fetch_names_no_partition_and_a_lost_session_is_opened_anew() {
    let mut world = copied(source(50, 1));
    let last = world.fetches.last().unwrap();
    assert!(last.topics.is_empty() && last.session_epoch > 1 && last.max_wait_ms == 500, "{last:?}");
    world.run(1000);
    assert!(world.report(7).current_at >= Some(at(world.ms - 20).wall));

    world.source.session.0 = -5;
    world.source.logs[7].append(&plain("more", 1));
    world.run(30);
    world.assert_same(7);
}

#[test]
fn an_idle_partition_that_is_paused_knows_when_it_last_heard_of_the_source() {
    let mut world = copied(source(1, 1));
    world.run(1000);
    world.commit(plan::pause(&world.image, &all()));
    assert_eq!(world.report(0).source.unwrap().at, at(world.ms - 10).wall);
}

#[test]
fn without_a_session_each_partition_comes_first_in_turn() {
    let mut world = copied(Source { keeps_sessions: false, ..source(3, 1) });
    let mut firsts =
        Vec::from_iter(world.fetches.iter().rev().take(3).map(|it| it.topics[0].partitions[0].partition));
    firsts.sort_unstable();
    assert_eq!(firsts, [0, 1, 2]);
    world.assert_same(2);
}

#[test]
fn a_source_that_is_away_is_named_with_the_time_and_tried_again() {
    let mut world = copied(source(1, 2));
    let left_at = world.ms;
    world.source.is_away = true;
    world.source.logs[0].append(&plain("more", 1));
    world.run(20_000);
    let report = world.report(0);
    let CopyState::Waiting(trouble) = &report.state else { panic!("{report:?}") };
    assert_eq!((trouble.since, trouble.why.as_str()), (at(left_at + 10).wall, "the source is away"));
    assert_eq!(report.lag_ms(at(world.ms).wall), Some(20_010));

    world.source.is_away = false;
    world.source.cluster_id = "another".to_owned();
    world.run(4000);
    assert!(matches!(world.state(0), CopyState::Waiting(trouble) if trouble.why.contains("cluster another")));
    world.source.cluster_id = mirror().cluster_id;
    world.run(4000);
    world.assert_same(0);
}

#[test]
pub(crate) fn an_earlier_leader_of_the_source_is_not_followed() {
    let mut world = copied(source(1, 4));
    let newest = world.source.logs[0].clone();
    world.source.logs[0].lose_from(6);
    world.source.logs[0].epoch = newest.epoch - 1;
    world.run(1000);
    assert!(matches!(world.state(0), CopyState::Waiting(trouble) if trouble.why.contains("earlier leader")));
    world.source.logs[0] = newest;
    world.run(4000);
    world.assert_same(0);
}

#[test]
pub(crate) fn lost_records_are_found_at_their_first_offset_and_cut_only_when_asked() {
    for seed in 0..200 {
        let mut random = SplitMix64::new(seed);
        let mut below = |bound: u64| (random.next_u64() % bound) as usize;
        let (batches, new_batches) = (1 + below(30), below(40));
        let lost_from = 3 * below(batches as u64) as i64;
        let mut world = copied(source(1, batches));
        let log = &mut world.source.logs[0];
        log.lose_from(lost_from);
        (0..new_batches).for_each(|number| log.append(&plain(&format!("second {number}"), 1 + below(3))));
        if below(2) == 0 {
            world.elect(0);
        }
        world.run(500);
        let report = world.report(0);
        assert_eq!(report.state, CopyState::Stopped(Stop::Diverged(Offset(lost_from))), "seed {seed}");
        assert_eq!((report.end.0, world.copier.take_stops().len()), (3 * batches as i64, 1), "seed {seed}");

        assert!(world.resume(false).is_empty());
        world.run(500);
        assert_eq!(world.state(0), report.state, "seed {seed}");
        let notes = world.resume(true);
        assert!(
            notes[0].contains(&format!("drops {} offsets, from {lost_from} on", report.end.0 - lost_from))
        );
        world.run(500);
        world.assert_same(0);
        // The truncation stays in the metadata, and a later leader must not apply it again.
        let fetched = world.report(0).bytes;
        world.elect(0);
        world.run(500);
        world.assert_same(0);
        assert!(world.report(0).bytes == 0 && (fetched > 0) == (new_batches > 0), "seed {seed}");
    }
}

#[test]
fn the_same_last_batch_in_another_epoch_is_not_the_same_log() {
    let mut world = copied(source(1, 4));
    let log = &mut world.source.logs[0];
    log.lose_from(6);
    log.append(&plain("other 2", 3));
    log.append(&plain("first 3", 3));
    world.run(500);
    assert_eq!(world.state(0), CopyState::Stopped(Stop::Diverged(Offset(6))));
}

#[test]
pub(crate) fn a_topic_that_is_deleted_or_made_anew_keeps_its_records() {
    let mut world = copied(source(1, 4));
    world.source.logs.clear();
    world.run(500);
    assert_eq!(world.state(0), CopyState::Stopped(Stop::Deleted));
    // The new topic happens to start with the same batches.
    world.source = source(1, 5);
    world.source.topic.id = TopicId([6; 16]);
    world.run(4000);
    assert_eq!((world.state(0), world.report(0).end), (CopyState::Stopped(Stop::Recreated), Offset(12)));
    world.resume(true);
    world.run(500);
    world.assert_same(0);
}

#[test]
fn a_damaged_batch_stops_its_partition_alone() {
    let mut source = source(2, 4);
    source.logs[0].batches[2].1[70] ^= 1;
    let mut world = copied(source);
    assert_eq!(world.state(0), CopyState::Stopped(Stop::Unreadable(Offset(6), "it is damaged".to_owned())));
    world.assert_same(1);
    world.source.logs[0].batches[2].1[70] ^= 1;
    world.resume(false);
    world.run(100);
    world.assert_same(0);
}

/// Takes the source offline, appends four batches there and deletes all but the last, as retention would. Then
/// lets the mirror resume.
fn overtake(world: &mut World) {
    world.source.is_away = true;
    world.run(20);
    let log = &mut world.source.logs[0];
    (0..4).for_each(|_| log.append(&plain("later", 3)));
    log.start = log.end - 3;
    world.source.is_away = false;
    world.run(500);
}

#[test]
fn offsets_that_retention_took_first_are_counted() {
    let mut world = copied(source(1, 2));
    overtake(&mut world);
    world.assert_same(0);
    let report = world.report(0);
    assert_eq!((report.missed, report.last_missed), (9, Some((Offset(6), Offset(15)))));
}

#[test]
fn a_mirror_that_keeps_longer_leaves_a_gap_unless_a_transaction_is_open() {
    let mut world = World::with(source(1, 2), &Mirror { keeps_longer: true, ..mirror() });
    world.run(100);
    overtake(&mut world);
    let report = world.report(0);
    assert_eq!((report.state, report.start.0, report.end.0, report.missed), (CopyState::Copying, 0, 18, 9));

    world.source.logs[0].append(&filled(numbered(0, 0).transactional(), "open", 1));
    world.run(50);
    overtake(&mut world);
    assert_eq!(world.state(0), CopyState::Stopped(Stop::Overtaken(Offset(19))));
    world.resume(true);
    world.run(500);
    world.assert_same(0);
}

#[test]
fn a_mirror_that_keeps_longer_reaches_the_end_of_a_source_that_has_deleted_everything() {
    let mut world = World::with(source(1, 2), &Mirror { keeps_longer: true, ..mirror() });
    world.run(100);
    let log = &mut world.source.logs[0];
    log.append(&plain("deleted", 3));
    log.start = log.end;
    world.run(500);
    let report = world.report(0);
    assert_eq!((report.start.0, report.committed, report.missed), (0, Some(Offset(9)), 3));
}

#[test]
fn a_source_that_starts_inside_of_a_batch_over_the_copys_end_has_diverged() {
    let mut world = World::with(source(1, 3), &Mirror { keeps_longer: true, ..mirror() });
    world.run(100);
    let log = &mut world.source.logs[0];
    log.lose_from(6);
    log.append(&plain("second", 5));
    log.start = 9;
    world.run(500);
    assert_eq!(world.state(0), CopyState::Stopped(Stop::Diverged(Offset(6))));
    world.resume(true);
    world.run(500);
    let report = world.report(0);
    assert_eq!((report.state, report.start.0, report.end.0), (CopyState::Copying, 0, 11));
}

#[test]
fn a_last_batch_that_the_sources_cleaner_removed_is_no_difference_in_a_compacted_topic() {
    for (source, state) in
        [(compacted(3), CopyState::Copying), (source(1, 3), CopyState::Stopped(Stop::Diverged(Offset(6))))]
    {
        let mut world = copied(source);
        world.source.logs[0].batches.pop();
        world.source.logs[0].append(&plain("newer", 3));
        world.elect(0);
        world.run(500);
        assert_eq!(world.state(0), state);
    }
}

#[test]
pub(crate) fn a_compacted_topic_stops_only_if_it_was_behind_for_long_and_the_source_has_cleaned() {
    for (away_ms, is_cleaned, stops) in [(5000, true, true), (5000, false, false), (500, true, false)] {
        let mut world = copied(compacted(2));
        world.run(8000);
        let reports = world.reports();
        world.commit(Ok((plan::note_progress(&world.image, CONTEXT, NAME, &reports), Vec::new())));
        world.source.is_away = true;
        world.elect(0);
        world.run(away_ms);
        world.source.logs[0].end += i64::from(is_cleaned);
        world.source.logs[0].append(&plain("later", 1));
        world.source.is_away = false;
        world.run(3500);
        if stops {
            assert_eq!(world.state(0), CopyState::Stopped(Stop::Outdated(Offset(6))));
            assert!(world.resume(false)[0].contains("may keep keys"));
            world.run(100);
        }
        world.assert_same(0);
    }
}

#[test]
fn a_pause_and_a_rate_hold_fetches_back() {
    let mut world = World::with(source(1, 0), &Mirror { bytes_per_second_max: Some(10_000), ..mirror() });
    world.commit(plan::pause(&world.image, &all()));
    world.source.logs[0].append(&plain(&"x".repeat(10_000), 1));
    world.run(100);
    assert_eq!((world.state(0), world.fetches.len()), (CopyState::Paused, 0));

    world.resume(false);
    world.run(100);
    world.source.logs[0].append(&plain("next", 1));
    world.run(900);
    assert_eq!((world.report(0).end, world.fetches.len(), world.fetches[0].max_bytes), (Offset(1), 1, 2500));
    world.run(100);
    world.assert_same(0);
}

/// Simulates compaction of the batch at `index` in the source's log, retaining only the batch's last record.
fn cleaned(log: &mut SourceLog, place: usize) {
    let (header, bytes) = log.batches[place].clone();
    let mut builder = Builder::retaining(&header);
    builder.keep(&records(&bytes.into()).unwrap().last().unwrap().unwrap());
    let stamped = stamp(&builder.build(), header.base_offset, header.leader_epoch, None);
    log.batches[place] = (stamped.header, [stamped.head(), stamped.rest()].concat());
}

#[test]
fn a_batch_that_the_source_has_cleaned_is_the_same_and_counts_as_a_gap() {
    let mut world = copied(compacted(3));
    cleaned(&mut world.source.logs[0], 2);
    world.elect(0);
    world.run(500);
    assert_eq!(world.state(0), CopyState::Copying);

    world.source.is_away = true;
    world.run(5000);
    world.source.logs[0].append(&plain("later", 3));
    cleaned(&mut world.source.logs[0], 3);
    world.source.is_away = false;
    world.run(3500);
    assert_eq!(world.state(0), CopyState::Stopped(Stop::Outdated(Offset(9))));
}

#[test]
fn a_source_that_leaves_at_any_step_is_asked_again_but_not_often() {
    for steps in 0..4 {
        let mut world = World::new(source(1, 1));
        world.run(10 * steps);
        world.source.is_away = true;
        world.run(10_000);
        assert!(matches!(world.state(0), CopyState::Waiting(_)), "{steps} steps");
        let asked = (0..100).filter(|_| world.step() > 0).count();
        assert!(asked <= 1, "{asked} requests in a second");
        world.source.is_away = false;
        world.run(3500);
        world.assert_same(0);
    }
}

#[test]
fn metadata_without_the_topic_are_asked_for_again() {
    let mut world = World::new(source(1, 1));
    assert_eq!(world.copier.poll(at(0), &world.replicas).len(), 1);
    let mut metadata = world.source.metadata();
    metadata.topics.clear();
    world.copier.take_metadata(at(0), Ok(metadata));
    world.run(200);
    world.assert_same(0);
}
