use super::*;
use crate::ids::TopicPartition;

const BLOCKS: usize = 4;

const fn at(position: u64) -> LogPosition {
    LogPosition { segment: Offset(7), position }
}

/// A ring, and the content of its file.
struct Fixture {
    ring: JournalRing,
    file: Vec<u8>,
}

impl Fixture {
    fn new() -> Self {
        Self { ring: JournalRing::new(BLOCKS as u64), file: unused_block().repeat(BLOCKS) }
    }

    fn stage(&mut self, position: u64, bytes: &[u8]) -> bool {
        let partition = TopicPartition::default();
        self.ring.stage(&JournalEntry { partition, directory: "t-0", start: at(position), bytes })
    }

    fn commit(&mut self, position: u64, bytes: &[u8]) {
        assert!(self.stage(position, bytes));
        let written = self.ring.take_frame().unwrap().write_with(|position, bytes| {
            self.file[position as usize..][..bytes.len()].copy_from_slice(bytes);
            Ok::<_, ()>(())
        });
        written.unwrap();
        self.ring.commit_frame();
    }

    fn checkpoint(&mut self) {
        self.ring.complete_checkpoint(self.ring.checkpoint_mark());
    }

    #[track_caller]
    fn assert_replay(&self, expected: &[(u64, &[u8])], damaged_position: Option<usize>) {
        let state = JournalState::decode(&self.ring.state().encode()).unwrap();
        let scan = JournalScan::new(&state, &self.file);
        let writes = scan.writes.values().flatten().map(|write| (write.position, &write.bytes[..]));
        assert_eq!(Vec::from_iter(writes), expected);
        assert_eq!(scan.damaged_position, damaged_position.map(|position| position as u64));
    }
}

#[test]
fn full_ring_accepts_entries_after_a_checkpoint_and_replays_only_those() {
    let mut journal = Fixture::new();
    (0..3).for_each(|position| journal.commit(position, b"a"));
    assert!(!journal.stage(3, &[1; 5000]));
    journal.assert_replay(&[(0, b"aaa")], None);
    journal.checkpoint();
    journal.assert_replay(&[], None);
    journal.commit(3, &[1; 5000]);
    journal.assert_replay(&[(3, &[1; 5000])], None);
}

#[test]
fn frame_with_an_unwritten_sector_is_damage_only_if_another_follows() {
    for (earlier_laps, torn_block) in [(0, 1), (0, 2), (1, 1), (255, 2)] {
        let mut journal = Fixture::new();
        for _ in 0..earlier_laps * BLOCKS {
            journal.commit(0, &[2; 4000]);
            journal.checkpoint();
        }
        journal.commit(0, b"a");
        let before = journal.file.clone();
        journal.commit(1, &[1; 5000]);
        let start = torn_block * BLOCK_BYTES + format::SECTOR_BYTES;
        let sector = start..start + format::SECTOR_BYTES;
        journal.file[sector.clone()].copy_from_slice(&before[sector]);
        journal.assert_replay(&[(0, b"a")], None);
        journal.commit(5001, b"c");
        journal.assert_replay(&[(0, b"a"), (5001, b"c")], Some(BLOCK_BYTES));
    }
}

#[test]
fn damage_to_the_last_frame_is_not_taken_for_a_torn_write() {
    let damages: [fn(&mut [u8]); 4] = [
        |rest| rest[5] ^= 1,
        |rest| rest[BLOCK_BYTES + 100] ^= 1,
        |rest| rest.fill(0),
        |rest| rest.fill(0xff),
    ];
    for damage in damages {
        let mut journal = Fixture::new();
        journal.commit(0, b"a");
        journal.commit(1, &[1; 5000]);
        damage(&mut journal.file[BLOCK_BYTES..]);
        journal.assert_replay(&[(0, b"a")], Some(BLOCK_BYTES));
    }
}

#[test]
fn shortened_file_and_changed_state_are_damage() {
    let mut journal = Fixture::new();
    journal.commit(0, b"a");
    journal.file.truncate(5000);
    journal.assert_replay(&[(0, b"a")], Some(5000));
    let state = journal.ring.state().encode();
    for index in 0..state.len() {
        let mut flipped = state.clone();
        flipped[index] ^= 1;
        assert_eq!(JournalState::decode(&flipped), None);
        assert_eq!(JournalState::decode(&state[..index]), None);
    }
}

#[test]
fn revocation_applies_to_earlier_entries_and_lasts_as_long_as_they_do() {
    let mut journal = Fixture::new();
    journal.commit(0, b"ab");
    assert!(journal.stage(2, b"cdef"));
    for _ in 0..2 {
        journal.ring.revoke(TopicPartition::default(), &(at(3)..LogPosition::MAX));
    }
    assert_eq!(journal.ring.state().revocations_of(TopicPartition::default()).len(), 1);
    journal.checkpoint();
    journal.commit(3, b"X");
    journal.assert_replay(&[(2, b"cX")], None);
    journal.checkpoint();
    assert!(journal.ring.state().revocations.is_empty());
    assert!(!journal.ring.has_entries_in(TopicPartition::default(), &(LogPosition::MIN..LogPosition::MAX)));
}

#[test]
fn failed_frame_suspends_the_ring_until_a_checkpoint() {
    let mut journal = Fixture::new();
    assert!(journal.stage(0, b"a"));
    journal.ring.take_frame().unwrap();
    assert!(journal.stage(1, b"b"));
    journal.ring.fail_frame();
    assert!(journal.ring.take_frame().is_none());
    assert!(!journal.stage(2, b"c"));
    journal.checkpoint();
    journal.commit(2, b"c");
    journal.assert_replay(&[(2, b"c")], None);
}

#[test]
fn tail_uses_the_journal_only_directly_after_durable_or_staged_bytes() {
    let mut tail = JournalTail::default();
    tail.record_append(at(10), b"abc", 8);
    assert_eq!(tail.next_entry(at(13), 8), None);
    tail.mark_durable(at(11));
    assert_eq!(tail.next_entry(at(13), 8), Some((at(11), &b"bc"[..])));
    tail.mark_staged();
    tail.record_append(at(13), b"d", 8);
    assert_eq!(tail.next_entry(at(14), 8), Some((at(13), &b"d"[..])));
    let next_segment = LogPosition::start_of(Offset(9));
    tail.record_append(next_segment, b"e", 8);
    assert_eq!(tail.next_entry(next_segment.plus(1), 8), None);
}

#[test]
fn bulk_writer_returns_to_the_journal_after_a_small_flush() {
    let mut tail = JournalTail::default();
    tail.mark_durable(at(0));
    tail.record_append(at(0), &[0; 9], 8);
    assert_eq!(tail.next_entry(at(9), 8), None);
    tail.mark_durable(at(9));
    tail.record_append(at(9), b"a", 8);
    assert_eq!(tail.next_entry(at(10), 8), None);
    tail.mark_durable(at(10));
    tail.record_append(at(10), b"b", 8);
    assert_eq!(tail.next_entry(at(11), 8), Some((at(10), &b"b"[..])));
}
