//! Tests of one cold read behaviour each. Unless a test uploads its own, every batch has one record, whose
//! timestamp is ten times its offset. A block has two batches, and a chunk has eight.

use super::*;
use crate::names::ObjectKind;

const BLOCK_BYTES: usize = 2200;
const NO_BYTE_LIMIT: usize = usize::MAX;
const SECOND: Duration = Duration::from_secs(1);

fn add_chunk(host: &mut TestHost, log_index: usize) {
    let start = host.logs[log_index].pointer.end.0;
    let batch = |offset| BatchSpec { gap: 0, times: vec![offset * 10], value_bytes: 1000, is_aborted: false };
    host.upload(log_index, &(start..start + 8).map(batch).collect::<Vec<_>>());
}

fn host(settings: ColdSettings, partitions: i32, chunks: usize) -> TestHost {
    let mut host = TestHost::new(settings, partitions, BLOCK_BYTES);
    for log_index in 0..host.logs.len() {
        (0..chunks).for_each(|_| add_chunk(&mut host, log_index));
    }
    host
}

/// Retries a read of log 0, responding to all store requests, until it is no longer pending. Returns the end
/// offset of the batches read.
fn read_to_completion(host: &mut TestHost, offset: i64) -> Result<i64, ColdReadError> {
    for _ in 0..10 {
        match host.read(0, &read_range(offset, NO_BYTE_LIMIT)) {
            Err(ColdReadError::Pending(_)) => host.respond_to_all(),
            read => return read.map(|batches| end_offset(&batches)),
        }
    }
    panic!("the read at {offset} does not complete");
}

fn take_requested_kinds(host: &mut TestHost) -> Vec<ObjectKind> {
    host.requested_objects.drain(..).map(|object| object.kind).collect()
}

#[test]
fn read_continues_without_retries_and_readers_of_one_block_share_requests() {
    let mut host = host(settings(1 << 20), 1, 4);
    for offset in [8, 9, 8] {
        let goal = ColdReadGoal::Offset(Offset(offset));
        assert_eq!(
            host.read(0, &read_range(offset, NO_BYTE_LIMIT)).unwrap_err(),
            ColdReadError::Pending(goal)
        );
        assert!(host.reads.is_waiting(host.logs[0].partition, goal));
    }
    host.respond_to_all();
    assert_eq!(
        take_requested_kinds(&mut host),
        [ObjectKind::Manifest, ObjectKind::ManifestPage, ObjectKind::Chunk, ObjectKind::Chunk]
    );
    assert_eq!((host.completed_partitions.len(), host.reads.stats().waiting_reads), (1, 0));
    assert_eq!(end_offset(&host.read(0, &read_range(9, NO_BYTE_LIMIT)).unwrap()), 10);
}

#[test]
fn sequential_reader_hits_read_ahead_and_new_pointers_cause_no_requests() {
    let mut host = host(settings(1 << 20), 1, 3);
    let mut offset = read_to_completion(&mut host, 0).unwrap();
    assert_eq!(host.in_flight.len(), 3, "three blocks are in flight");
    while offset < 24 {
        host.respond_to_all();
        let mut log = host.logs[0].log();
        add_chunk(&mut host, 0);
        (log.pointer, log.end) = (host.logs[0].pointer, Offset(24));
        offset = end_offset(
            &host.reads.read(host.now, &log, &read_range(offset, NO_BYTE_LIMIT)).expect("it was read ahead"),
        );
        host.drain_effects();
    }
    assert_eq!(host.requested_objects.len(), 1 + 3 + 12, "one manifest, and each footer and block once");
}

#[test]
fn hundred_readers_are_served_fairly_with_less_memory_than_one_block() {
    let mut host = host(settings(BLOCK_BYTES / 2), 100, 1);
    (0..100).for_each(|log_index| _ = host.read(log_index, &read_range(0, NO_BYTE_LIMIT)));
    let mut offsets = vec![0; 100];
    let mut served = Vec::new();
    while served.len() < 300 {
        host.respond_to_all();
        let log_index = host.completed_partitions.pop().expect("a read completes").partition.0 as usize;
        host.advance_time(SECOND / 2);
        offsets[log_index] = end_offset(
            &host
                .read(log_index, &read_range(offsets[log_index], NO_BYTE_LIMIT))
                .expect("the block stayed cached"),
        );
        served.push(log_index);
        assert!(host.read(log_index, &read_range(offsets[log_index], NO_BYTE_LIMIT)).is_err());
        // The other readers keep retrying their fetches.
        let waiting = (0..100).filter(|other| *other != log_index);
        waiting.for_each(|other| {
            _ = host.reads.read(host.now, &host.logs[other].log(), &read_range(offsets[other], 1));
        });
        host.drain_effects();
    }
    assert!(offsets.iter().all(|offset| (4..=8).contains(offset)), "no reader starves: {served:?}");
}

#[test]
fn response_holds_its_memory_until_dropped() {
    let mut host = host(settings(BLOCK_BYTES + 1000), 1, 1);
    assert!(host.read(0, &read_range(0, NO_BYTE_LIMIT)).is_err());
    host.respond_to_all();
    let response = host.read(0, &read_range(0, NO_BYTE_LIMIT)).unwrap();
    assert!(host.read(0, &read_range(2, NO_BYTE_LIMIT)).is_err());
    host.advance_time(10 * SECOND);
    assert_eq!((host.in_flight.len(), host.reads.memory_stall_duration(host.now)), (0, 10 * SECOND));
    drop(response);
    host.advance_time(SECOND / 5);
    assert_eq!((host.in_flight.len(), host.reads.memory_stall_duration(host.now)), (1, Duration::ZERO));
}

#[test]
fn abandoned_read_blocks_no_other_reader_and_idle_memory_is_released() {
    let mut host = host(settings(BLOCK_BYTES + 1000), 2, 1);
    (0..2).for_each(|log_index| _ = host.read(log_index, &read_range(0, NO_BYTE_LIMIT)));
    host.respond_to_all();
    assert_eq!(host.completed_partitions.len(), 1);
    host.advance_time(2 * SECOND);
    host.respond_to_all();
    assert_eq!(host.completed_partitions.len(), 2);
    host.advance_time(200 * SECOND);
    assert_eq!((host.reads.stats().memory_bytes, host.reads.next_timeout()), (0, None));
}

#[test]
fn requests_respect_concurrency_and_rate_limits() {
    let limits = ColdSettings { gets_max: 2, bytes_per_second: Some(20_000), ..settings(1 << 20) };
    let mut host = host(limits, 1, 20);
    (0..80).for_each(|block| _ = host.read(0, &read_range(2 * block, NO_BYTE_LIMIT)));
    for _ in 0..300 {
        assert!(host.in_flight.len() <= 2);
        host.respond_to_all();
        host.advance_time(SECOND / 100);
    }
    let read_bytes = host.reads.stats().read_bytes;
    assert!(
        (75_000..=85_000).contains(&read_bytes),
        "three seconds plus a burst of one second: {read_bytes}"
    );
}

#[test]
fn unavailable_store_is_not_retried_immediately() {
    let mut host = host(settings(1 << 20), 1, 1);
    assert!(host.read(0, &read_range(0, NO_BYTE_LIMIT)).is_err());
    host.respond(0, StoreFault::Unavailable);
    assert_eq!(host.completed_partitions.len(), 1);
    for _ in 0..9 {
        assert_eq!(host.read(0, &read_range(0, NO_BYTE_LIMIT)).unwrap_err(), ColdReadError::Unavailable);
        host.advance_time(SECOND / 10);
    }
    assert_eq!(host.requested_objects.len(), 1);
    host.advance_time(SECOND / 10);
    assert_eq!(read_to_completion(&mut host, 0), Ok(2));
}

#[test]
fn corrupt_or_truncated_response_is_fetched_again() {
    let mut host = host(settings(1 << 20), 1, 1);
    for fault in [StoreFault::BitFlip, StoreFault::Truncated, StoreFault::None].repeat(3) {
        assert!(matches!(host.read(0, &read_range(0, NO_BYTE_LIMIT)), Err(ColdReadError::Pending(_))));
        host.respond(0, fault);
    }
    assert_eq!((read_to_completion(&mut host, 0), host.damage_reports.len()), (Ok(2), 0));
}

#[test]
fn damaged_block_is_reported_once_and_retried_while_other_blocks_stay_readable() {
    let mut host = host(settings(1 << 20), 1, 1);
    let (partition, object) =
        (host.logs[0].partition, host.logs[0].manifest.entries[0].name(host.logs[0].partition));
    let intact = host.objects[&object].clone();
    host.objects.insert(object, with_flipped_bit(&intact, BLOCK_BYTES + 500));
    for _ in 0..3 {
        assert_eq!(read_to_completion(&mut host, 3), Err(ColdReadError::Damaged { next: Offset(4) }));
        assert_eq!(host.reads.next_readable_offset(partition, Offset(3)), Some(Offset(4)));
        assert_eq!((read_to_completion(&mut host, 0), read_to_completion(&mut host, 4)), (Ok(2), Ok(6)));
        host.advance_time(11 * SECOND);
    }
    let reported: Vec<_> =
        host.damage_reports.iter().map(|damage| (damage.object, damage.first.0, damage.next.0)).collect();
    assert_eq!((reported, host.reads.stats().damaged_objects), (vec![(object, 2, 4)], 1));
    host.objects.insert(object, intact);
    assert_eq!(read_to_completion(&mut host, 3), Ok(4));
}

#[test]
fn missing_chunk_and_lost_records_affect_only_their_offsets() {
    let mut host = host(settings(1 << 20), 1, 1);
    host.upload(0, &[]);
    add_chunk(&mut host, 0);
    host.objects.remove(&host.logs[0].manifest.entries[0].name(host.logs[0].partition));
    assert_eq!(read_to_completion(&mut host, 1), Err(ColdReadError::Damaged { next: Offset(8) }));
    assert_eq!(read_to_completion(&mut host, 8), Err(ColdReadError::Lost { next: Offset(13) }));
    assert_eq!(read_to_completion(&mut host, 13), Ok(15));
}

#[test]
fn read_survives_deletion_of_an_old_manifest() {
    let mut host = host(settings(1 << 20), 1, 1);
    assert!(host.read(0, &read_range(0, NO_BYTE_LIMIT)).is_err());
    host.objects.remove(&host.requested_objects[0]);
    add_chunk(&mut host, 0);
    assert_eq!((read_to_completion(&mut host, 0), host.damage_reports.len()), (Ok(2), 0));
}

#[test]
fn removed_partition_is_not_served_from_the_cache() {
    let mut host = host(settings(1 << 20), 1, 1);
    assert_eq!(read_to_completion(&mut host, 0), Ok(2));
    host.reads.remove_partition(host.now, host.logs[0].partition);
    host.respond_to_all();
    assert_eq!(host.reads.stats().memory_bytes, 0);
    assert!(matches!(host.read(0, &read_range(2, NO_BYTE_LIMIT)), Err(ColdReadError::Pending(_))));
}

#[test]
fn write_time_lookup_requests_no_chunk() {
    let mut host = host(settings(1 << 20), 1, 4);
    let written_at = |host: &mut TestHost, offset| {
        let result = host.reads.find(host.now, &host.logs[0].log(), ColdReadGoal::WrittenAt(Offset(offset)));
        host.drain_effects();
        host.respond_to_all();
        if let Ok(ColdFindResult::Time(time)) = result { Some(time.0) } else { None }
    };
    assert_eq!(
        (written_at(&mut host, 3), host.requested_objects.len()),
        (Some(70), 0),
        "the pointer describes the first chunk"
    );
    assert_eq!([written_at(&mut host, 17), written_at(&mut host, 17)], [None, Some(230)]);
    assert_eq!(take_requested_kinds(&mut host), [ObjectKind::Manifest, ObjectKind::ManifestPage]);
    assert_eq!(read_to_completion(&mut host, 16), Ok(18));
    assert_eq!(written_at(&mut host, 17), Some(170), "a cached block gives a more precise time");
}

/// Searches log 0 for its largest timestamp, responding to all store requests. Returns the record's offset.
fn max_timestamp_offset(host: &mut TestHost, local_max_timestamp: Timestamp) -> Option<i64> {
    let log = host.logs[0].log();
    let mut search = TimeSearch::default();
    for _ in 0..20 {
        let find = |goal| host.reads.find(host.now, &log, goal);
        let result = search.max_timestamp_record(&log, local_max_timestamp, find);
        host.drain_effects();
        match result {
            Err(ColdReadError::Pending(_)) => host.respond_to_all(),
            found => return found.unwrap().map(|record| record.offset.0),
        }
    }
    panic!("the search does not complete");
}

#[test]
fn largest_timestamp_ignores_the_deleted_records_of_a_batch() {
    // With the smaller limit, the cache holds only one entry at a time.
    for memory_bytes in [100, 1 << 20] {
        let mut host = host(settings(memory_bytes), 1, 0);
        for times in [vec![900, 500, 100], vec![200, 300, 300]] {
            host.upload(0, &[BatchSpec { gap: 0, times, value_bytes: 1000, is_aborted: false }]);
        }
        for (start, expected) in [(0, 0), (1, 1), (2, 4), (5, 5)] {
            host.logs[0].start = Offset(start);
            assert_eq!(max_timestamp_offset(&mut host, Timestamp(250)), Some(expected), "log start {start}");
        }
        host.logs[0].start = Offset(1);
        assert_eq!(max_timestamp_offset(&mut host, Timestamp(600)), None, "a local record is later");
    }
}

/// Simulates one fetch of `client`, which reads one batch at each `(log index, offset)` and advances the
/// offsets. Returns the number of bytes read.
fn fetch(host: &mut TestHost, client: u64, offsets: &mut [(usize, i64)]) -> usize {
    let mut bytes = 0;
    for (log_index, offset) in offsets {
        let log = host.logs[*log_index].log();
        if let Ok(batches) =
            host.reads.read_for(host.now, ReaderId::Client(client), &log, &read_range(*offset, 1))
        {
            bytes += batches.bytes.len();
            *offset = end_offset(&batches);
        }
        host.drain_effects();
    }
    host.respond_to_all();
    bytes
}

#[test]
fn slow_reader_of_many_partitions_wastes_few_downloads_and_leaves_memory_for_another() {
    let mut host = host(settings(100 * BLOCK_BYTES), 201, 4);
    let mut slow = Vec::from_iter((0..200).map(|log_index| (log_index, 0)));
    let mut returned_bytes = 0;
    for _ in 0..60 {
        returned_bytes += fetch(&mut host, 1, &mut slow);
        host.advance_time(2 * SECOND);
        host.respond_to_all();
    }
    let read = host.reads.stats().read_bytes as usize;
    assert!(read < returned_bytes * 3 / 2, "{read} bytes are read for {returned_bytes}");
    assert!(slow.iter().all(|(_, offset)| *offset > 0), "no partition starves");

    let mut quick = [(200, 0)];
    let idle_fetches = (0..30).filter(|_| fetch(&mut host, 2, &mut quick) == 0).count();
    assert!(idle_fetches <= 4, "{idle_fetches}");
}

#[test]
fn reader_that_switches_partitions_is_soon_served() {
    let mut host = host(settings(16 * BLOCK_BYTES), 11, 1);
    fetch(&mut host, 1, &mut Vec::from_iter((0..4).map(|log_index| (log_index, 0))));
    let mut other = [(10, 0)];
    for _ in 0..6 {
        fetch(&mut host, 1, &mut other);
        host.advance_time(SECOND / 2);
    }
    assert!(other[0].1 > 0);
}

#[test]
fn blocks_of_paused_partitions_do_not_stall_a_reader_that_also_has_cache_hits() {
    let mut host = host(settings(16 * BLOCK_BYTES), 12, 1);
    fetch(&mut host, 2, &mut [(11, 0)]);
    fetch(&mut host, 1, &mut Vec::from_iter((0..4).map(|log_index| (log_index, 0))));
    let mut other = [(10, 0)];
    for _ in 0..6 {
        assert!(fetch(&mut host, 1, &mut [(11, 0)]) > 0);
        fetch(&mut host, 1, &mut other);
        host.advance_time(SECOND / 2);
    }
    assert!(other[0].1 > 0);
}

#[test]
fn small_chunks_take_one_request_each_and_load_in_parallel() {
    let mut host = host(ColdSettings { block_bytes: 1 << 20, ..settings(1 << 26) }, 1, 3);
    assert_eq!(read_to_completion(&mut host, 0), Ok(8));
    assert_eq!(host.in_flight.len(), 2);
    host.respond_to_all();
    assert_eq!((read_to_completion(&mut host, 8), read_to_completion(&mut host, 16)), (Ok(16), Ok(24)));
    assert_eq!(host.requested_objects.len(), 1 + 3);
}
