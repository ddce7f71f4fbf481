//! Tests of one cold read behaviour each. Every batch has one record, whose timestamp is ten times its offset.
//! A block has two batches, and a chunk has eight.

use super::*;
use crate::names::ObjectKind;

const BLOCK_BYTES: usize = 2200;
const ALL: usize = usize::MAX;
const SECOND: Duration = Duration::from_secs(1);

fn add_piece(host: &mut Host, number: usize) {
    let start = host.logs[number].pointer.end.0;
    let batch = |offset| Batch { gap: 0, times: vec![offset * 10], value_bytes: 1000, is_aborted: false };
    host.upload(number, &(start..start + 8).map(batch).collect::<Vec<_>>());
}

fn host(settings: ColdSettings, partitions: i32, pieces: usize) -> Host {
    let mut host = Host::new(settings, partitions, BLOCK_BYTES);
    for number in 0..host.logs.len() {
        (0..pieces).for_each(|_| add_piece(&mut host, number));
    }
    host
}

/// Retries a read of log 0, responding to all store requests, until it is no longer pending. Returns the end
/// offset of the batches read.
fn read_through(host: &mut Host, offset: i64) -> Result<i64, Unread> {
    for _ in 0..10 {
        match host.read(0, &wanted(offset, ALL)) {
            Err(Unread::Later(_)) => host.answer_all(),
            read => return read.map(|batches| end_of(&batches)),
        }
    }
    panic!("the read at {offset} does not complete");
}

fn kinds(host: &mut Host) -> Vec<ObjectKind> {
    host.asked.drain(..).map(|object| object.kind).collect()
}

#[test]
fn a_read_goes_on_alone_and_readers_of_one_block_share_its_requests() {
    let mut host = host(settings(1 << 20), 1, 4);
    for offset in [8, 9, 8] {
        let goal = Goal::Offset(Offset(offset));
        assert_eq!(host.read(0, &wanted(offset, ALL)).unwrap_err(), Unread::Later(goal));
        assert!(host.reads.is_waiting(host.logs[0].partition, goal));
    }
    host.answer_all();
    assert_eq!(kinds(&mut host), [ObjectKind::List, ObjectKind::Page, ObjectKind::Piece, ObjectKind::Piece]);
    assert_eq!((host.answered.len(), host.reads.figures().waiting_reads), (1, 0));
    assert_eq!(end_of(&host.read(0, &wanted(9, ALL)).unwrap()), 10);
}

#[test]
fn a_reader_that_goes_on_finds_its_blocks_and_new_pointers_cost_nothing() {
    let mut host = host(settings(1 << 20), 1, 3);
    let mut offset = read_through(&mut host, 0).unwrap();
    assert_eq!(host.gets.len(), 3, "three blocks are in flight");
    while offset < 24 {
        host.answer_all();
        let mut log = host.logs[0].log();
        add_piece(&mut host, 0);
        (log.pointer, log.end) = (host.logs[0].pointer, Offset(24));
        offset = end_of(&host.reads.read(host.now, &log, &wanted(offset, ALL)).expect("it was read ahead"));
        host.settle();
    }
    assert_eq!(host.asked.len(), 1 + 3 + 12, "one manifest, and each footer and block once");
}

#[test]
fn a_hundred_readers_take_turns_with_memory_for_less_than_a_block() {
    let mut host = host(settings(BLOCK_BYTES / 2), 100, 1);
    (0..100).for_each(|number| _ = host.read(number, &wanted(0, ALL)));
    let mut offsets = vec![0; 100];
    let mut served = Vec::new();
    while served.len() < 300 {
        host.answer_all();
        let number = host.answered.pop().expect("a read completes").partition.0 as usize;
        host.pass(SECOND / 2);
        offsets[number] =
            end_of(&host.read(number, &wanted(offsets[number], ALL)).expect("the block stayed cached"));
        served.push(number);
        assert!(host.read(number, &wanted(offsets[number], ALL)).is_err());
        // The other readers keep retrying their fetches.
        let waiting = (0..100).filter(|other| *other != number);
        waiting.for_each(|other| {
            _ = host.reads.read(host.now, &host.logs[other].log(), &wanted(offsets[other], 1));
        });
        host.settle();
    }
    assert!(offsets.iter().all(|offset| (4..=8).contains(offset)), "no reader starves: {served:?}");
}

#[test]
fn an_answer_holds_its_memory_until_it_has_left() {
    let mut host = host(settings(BLOCK_BYTES + 1000), 1, 1);
    assert!(host.read(0, &wanted(0, ALL)).is_err());
    host.answer_all();
    let answer = host.read(0, &wanted(0, ALL)).unwrap();
    assert!(host.read(0, &wanted(2, ALL)).is_err());
    host.pass(10 * SECOND);
    assert_eq!((host.gets.len(), host.reads.lacks_memory_for(host.now)), (0, 10 * SECOND));
    drop(answer);
    host.pass(SECOND / 5);
    assert_eq!((host.gets.len(), host.reads.lacks_memory_for(host.now)), (1, Duration::ZERO));
}

#[test]
fn a_reader_that_has_gone_holds_nobody_up_and_idle_memory_is_given_back() {
    let mut host = host(settings(BLOCK_BYTES + 1000), 2, 1);
    (0..2).for_each(|number| _ = host.read(number, &wanted(0, ALL)));
    host.answer_all();
    assert_eq!(host.answered.len(), 1);
    host.pass(2 * SECOND);
    host.answer_all();
    assert_eq!(host.answered.len(), 2);
    host.pass(200 * SECOND);
    assert_eq!((host.reads.figures().memory_bytes, host.reads.next_timeout()), (0, None));
}

#[test]
fn requests_keep_to_their_number_and_their_rate() {
    let limits = ColdSettings { gets_max: 2, bytes_per_second: Some(20_000), ..settings(1 << 20) };
    let mut host = host(limits, 1, 20);
    (0..80).for_each(|block| _ = host.read(0, &wanted(2 * block, ALL)));
    for _ in 0..300 {
        assert!(host.gets.len() <= 2);
        host.answer_all();
        host.pass(SECOND / 100);
    }
    let read_bytes = host.reads.figures().read_bytes;
    assert!((75_000..=85_000).contains(&read_bytes), "three seconds plus a burst of one second: {read_bytes}");
}

#[test]
fn a_store_that_fails_is_not_asked_again_at_once() {
    let mut host = host(settings(1 << 20), 1, 1);
    assert!(host.read(0, &wanted(0, ALL)).is_err());
    host.answer(0, Fault::Away);
    assert_eq!(host.answered.len(), 1);
    for _ in 0..9 {
        assert_eq!(host.read(0, &wanted(0, ALL)).unwrap_err(), Unread::Unavailable);
        host.pass(SECOND / 10);
    }
    assert_eq!(host.asked.len(), 1);
    host.pass(SECOND / 10);
    assert_eq!(read_through(&mut host, 0), Ok(2));
}

#[test]
fn a_wrong_bit_or_a_short_body_is_fetched_again() {
    let mut host = host(settings(1 << 20), 1, 1);
    for fault in [Fault::WrongBit, Fault::Short, Fault::None].repeat(3) {
        assert!(matches!(host.read(0, &wanted(0, ALL)), Err(Unread::Later(_))));
        host.answer(0, fault);
    }
    assert_eq!((read_through(&mut host, 0), host.damage.len()), (Ok(2), 0));
}

#[test]
fn a_damaged_block_is_named_once_and_tried_again_and_all_else_is_read() {
    let mut host = host(settings(1 << 20), 1, 1);
    let (partition, object) =
        (host.logs[0].partition, host.logs[0].list.entries[0].name(host.logs[0].partition));
    let intact = host.objects[&object].clone();
    host.objects.insert(object, with_wrong_bit(&intact, BLOCK_BYTES + 500));
    for _ in 0..3 {
        assert_eq!(read_through(&mut host, 3), Err(Unread::Damaged { next: Offset(4) }));
        assert_eq!(host.reads.readable_from(partition, Offset(3)), Some(Offset(4)));
        assert_eq!((read_through(&mut host, 0), read_through(&mut host, 4)), (Ok(2), Ok(6)));
        host.pass(11 * SECOND);
    }
    let told: Vec<_> =
        host.damage.iter().map(|damage| (damage.object, damage.first.0, damage.next.0)).collect();
    assert_eq!((told, host.reads.figures().damaged_objects), (vec![(object, 2, 4)], 1));
    host.objects.insert(object, intact);
    assert_eq!(read_through(&mut host, 3), Ok(4));
}

#[test]
fn a_missing_piece_and_lost_records_cost_only_their_offsets() {
    let mut host = host(settings(1 << 20), 1, 1);
    host.upload(0, &[]);
    add_piece(&mut host, 0);
    host.objects.remove(&host.logs[0].list.entries[0].name(host.logs[0].partition));
    assert_eq!(read_through(&mut host, 1), Err(Unread::Damaged { next: Offset(8) }));
    assert_eq!(read_through(&mut host, 8), Err(Unread::Lost { next: Offset(13) }));
    assert_eq!(read_through(&mut host, 13), Ok(15));
}

#[test]
fn the_list_of_an_old_pointer_may_be_deleted_under_a_read() {
    let mut host = host(settings(1 << 20), 1, 1);
    assert!(host.read(0, &wanted(0, ALL)).is_err());
    host.objects.remove(&host.asked[0]);
    add_piece(&mut host, 0);
    assert_eq!((read_through(&mut host, 0), host.damage.len()), (Ok(2), 0));
}

#[test]
fn nothing_of_a_forgotten_partition_is_served() {
    let mut host = host(settings(1 << 20), 1, 1);
    assert_eq!(read_through(&mut host, 0), Ok(2));
    host.reads.forget(host.now, host.logs[0].partition);
    host.answer_all();
    assert_eq!(host.reads.figures().memory_bytes, 0);
    assert!(matches!(host.read(0, &wanted(2, ALL)), Err(Unread::Later(_))));
}

#[test]
fn the_age_of_a_record_costs_no_request_for_a_piece() {
    let mut host = host(settings(1 << 20), 1, 4);
    let written_at = |host: &mut Host, offset| {
        let found = host.reads.find(host.now, &host.logs[0].log(), Goal::WrittenAt(Offset(offset)));
        host.settle();
        host.answer_all();
        if let Ok(Found::Time(time)) = found { Some(time.0) } else { None }
    };
    assert_eq!(
        (written_at(&mut host, 3), host.asked.len()),
        (Some(70), 0),
        "the pointer describes the first chunk"
    );
    assert_eq!([written_at(&mut host, 17), written_at(&mut host, 17)], [None, Some(230)]);
    assert_eq!(kinds(&mut host), [ObjectKind::List, ObjectKind::Page]);
    assert_eq!(read_through(&mut host, 16), Ok(18));
    assert_eq!(written_at(&mut host, 17), Some(170), "a cached block gives a more precise time");
}

/// Simulates one fetch of `client`, which reads one batch at each `(log index, offset)` and advances the
/// offsets. Returns the number of bytes read.
fn fetch(host: &mut Host, client: u64, offsets: &mut [(usize, i64)]) -> usize {
    let mut bytes = 0;
    for (number, offset) in offsets {
        let log = host.logs[*number].log();
        if let Ok(batches) =
            host.reads.read_for(host.now, ReaderId::Client(client), &log, &wanted(*offset, 1))
        {
            bytes += batches.bytes.len();
            *offset = end_of(&batches);
        }
        host.settle();
    }
    host.answer_all();
    bytes
}

#[test]
fn a_slow_reader_of_many_partitions_costs_what_it_gets_and_leaves_room_for_another() {
    let mut host = host(settings(100 * BLOCK_BYTES), 201, 4);
    let mut slow = Vec::from_iter((0..200).map(|number| (number, 0)));
    let mut delivered = 0;
    for _ in 0..60 {
        delivered += fetch(&mut host, 1, &mut slow);
        host.pass(2 * SECOND);
        host.answer_all();
    }
    let read = host.reads.figures().read_bytes as usize;
    assert!(read < delivered * 3 / 2, "{read} bytes are read for {delivered}");
    assert!(slow.iter().all(|(_, offset)| *offset > 0), "no partition starves");

    let mut quick = [(200, 0)];
    let idle_fetches = (0..30).filter(|_| fetch(&mut host, 2, &mut quick) == 0).count();
    assert!(idle_fetches <= 4, "{idle_fetches}");
}

#[test]
fn a_reader_that_has_left_its_partitions_soon_gets_others() {
    let mut host = host(settings(16 * BLOCK_BYTES), 11, 1);
    fetch(&mut host, 1, &mut Vec::from_iter((0..4).map(|number| (number, 0))));
    let mut other = [(10, 0)];
    for _ in 0..6 {
        fetch(&mut host, 1, &mut other);
        host.pass(SECOND / 2);
    }
    assert!(other[0].1 > 0);
}

#[test]
fn blocks_of_paused_partitions_hold_up_no_other_while_the_reader_is_served_from_the_cache() {
    let mut host = host(settings(16 * BLOCK_BYTES), 12, 1);
    fetch(&mut host, 2, &mut [(11, 0)]);
    fetch(&mut host, 1, &mut Vec::from_iter((0..4).map(|number| (number, 0))));
    let mut other = [(10, 0)];
    for _ in 0..6 {
        assert!(fetch(&mut host, 1, &mut [(11, 0)]) > 0);
        fetch(&mut host, 1, &mut other);
        host.pass(SECOND / 2);
    }
    assert!(other[0].1 > 0);
}

#[test]
fn small_pieces_cost_one_request_each_and_come_side_by_side() {
    let mut host = host(ColdSettings { block_bytes: 1 << 20, ..settings(1 << 26) }, 1, 3);
    assert_eq!(read_through(&mut host, 0), Ok(8));
    assert_eq!(host.gets.len(), 2);
    host.answer_all();
    assert_eq!((read_through(&mut host, 8), read_through(&mut host, 16)), (Ok(16), Ok(24)));
    assert_eq!(host.asked.len(), 1 + 3);
}
