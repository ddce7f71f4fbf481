//! A test host for `ColdReads`, with model logs that provide the expected results and a store that responds
//! only when the test triggers it.

mod seeded;
mod stories;

use super::*;
use crate::list::List;
use crate::piece::Piece;
use crate::store::{StoreError, StoreErrorKind};
use highwater_core::batch::{BatchHeader, Builder, Codec, Content, stamp, whole_batches};
use highwater_core::ids::{LeaderEpoch, PartitionIndex, ProducerId};
use highwater_core::sorted::SortedMap;
use highwater_core::tier::{ObjectId, PointerKind};
use highwater_core::time::Instant;
use std::time::Duration;

/// The fault that the test store injects into a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    None,
    Away,
    WrongBit,
    Short,
}

/// A partition uploaded to the test store, with the batches and records that an untiered log would contain.
struct Uploaded {
    partition: TopicPartition,
    list: List,
    pointer: Pointer,
    batches: Vec<(BatchHeader, Bytes)>,
    records: Vec<(Offset, Timestamp)>,
    aborted: Vec<Aborted>,
    lost: Vec<std::ops::Range<Offset>>,
    start: Offset,
}

impl Uploaded {
    fn log(&self) -> ColdLog {
        ColdLog { partition: self.partition, pointer: self.pointer, start: self.start, end: self.pointer.end }
    }
}

/// Describes a batch to upload: the number of offsets that compaction removed before it, the timestamps of its
/// records, and the size of each value.
struct Batch {
    gap: i64,
    times: Vec<i64>,
    value_bytes: usize,
    is_aborted: bool,
}

struct Host {
    reads: ColdReads,
    now: Instant,
    objects: SortedMap<ObjectName, Bytes>,
    logs: Vec<Uploaded>,
    block_bytes: usize,
    /// The size up to which a chunk is read with one request and treated as one block.
    small_piece_bytes: usize,
    /// The GET requests that the test store has not responded to yet.
    gets: Vec<Get>,
    asked: Vec<ObjectName>,
    answered: Vec<TopicPartition>,
    damage: Vec<Damage>,
    ids: u64,
}

fn new_id(last: &mut u64, version: u64) -> ObjectId {
    *last += 1;
    ObjectId {
        generation: 0,
        version,
        leader_epoch: LeaderEpoch(3),
        metadata_offset: Offset::ZERO,
        random: *last,
    }
}

impl Host {
    fn new(settings: ColdSettings, partitions: i32, block_bytes: usize) -> Self {
        let empty = |index| Uploaded {
            partition: TopicPartition { partition: PartitionIndex(index), ..TopicPartition::default() },
            list: List::empty(Offset::ZERO),
            pointer: Pointer::NONE,
            batches: Vec::new(),
            records: Vec::new(),
            aborted: Vec::new(),
            lost: Vec::new(),
            start: Offset::ZERO,
        };
        Self {
            reads: ColdReads::new(settings),
            now: Instant::ZERO + Duration::from_secs(100),
            objects: SortedMap::new(),
            logs: (0..partitions).map(empty).collect(),
            block_bytes,
            small_piece_bytes: settings.block_bytes,
            gets: Vec::new(),
            asked: Vec::new(),
            answered: Vec::new(),
            damage: Vec::new(),
            ids: 0,
        }
    }

    /// Uploads a chunk to the log at `log_index`. If `batches` is empty, the chunk represents five lost
    /// records.
    fn upload(&mut self, number: usize, batches: &[Batch]) {
        let log = &mut self.logs[number];
        let start = log.pointer.end;
        let (mut next, mut bytes) = (start, Vec::new());
        for batch in batches {
            let mut builder = Builder::new(Codec::None);
            let base = next.plus(batch.gap);
            for (offset, time) in (base.0..).zip(&batch.times) {
                builder.push(Timestamp(*time), None, Some(&vec![offset as u8; batch.value_bytes][..]), &[]);
                log.records.push((Offset(offset), Timestamp(*time)));
            }
            let stamped = stamp(&builder.build(), base, LeaderEpoch(3), None);
            assert!(log.list.border.observe(&stamped.header, Content::Records));
            bytes.extend_from_slice(stamped.head());
            bytes.extend_from_slice(stamped.rest());
            next = stamped.header.next_offset();
            if batch.is_aborted {
                let (producer_id, last_offset) = (ProducerId(base.0), next.plus(-1));
                log.aborted.push(Aborted {
                    producer_id,
                    first_offset: base,
                    last_offset,
                    stable_offset: base,
                });
            }
        }
        let observe = |header: &BatchHeader, batch: &Bytes| log.batches.push((*header, batch.clone()));
        let mut piece = Piece::of(start, &bytes.into(), self.block_bytes, observe).unwrap_or_else(|| {
            log.lost.push(start..start.plus(5));
            log.list.border.end = start.plus(5);
            Piece::lost(start, start.plus(5))
        });
        piece.set_aborted(&log.aborted[log.aborted.partition_point(|aborted| aborted.last_offset < start)..]);
        let version = log.pointer.version + 1;
        let (entry, parts) = piece.seal(new_id(&mut self.ids, version), Timestamp(0));
        self.objects.insert(entry.name(log.partition), parts.concat().into());
        for (page, bytes) in log.list.push(entry, 3, || new_id(&mut self.ids, version)) {
            self.objects.insert(page.name(log.partition), bytes);
        }
        let id = new_id(&mut self.ids, version);
        self.objects.insert(ObjectName::list(log.partition, id), log.list.encode());
        log.pointer = log.list.pointer(id, PointerKind::Tiered, Offset::ZERO, Timestamp(0));
    }

    /// Collects the effects of the last call to `ColdReads`, and checks its invariants.
    fn settle(&mut self) {
        for effect in self.reads.take_effects() {
            match effect {
                Effect::Get(get) => {
                    self.asked.push(get.object());
                    self.gets.push(get);
                }
                Effect::Answered(partition) => self.answered.push(partition),
                Effect::Damaged(damage) => self.damage.push(damage),
            }
        }
        self.reads.assert_invariants();
        assert!(self.reads.keeps_memory_limit(), "{:?}", self.reads.figures());
    }

    fn read(&mut self, number: usize, wanted: &Wanted) -> Result<Batches, Unread> {
        let read = self.reads.read(self.now, &self.logs[number].log(), wanted);
        self.settle();
        read
    }

    /// Responds to the in-flight request at `index`, injecting `fault`.
    fn answer(&mut self, place: usize, fault: Fault) {
        let get = self.gets.remove(place);
        let object = self.objects.get(&get.object()).ok_or_else(|| StoreError::not_found("it"));
        let answer = object.and_then(|object| {
            let bytes = get
                .range()
                .map_or(object.clone(), |range| object.slice(range.start as usize..range.end as usize));
            match fault {
                Fault::None => Ok(bytes),
                Fault::Away => Err(StoreError::new(StoreErrorKind::Unavailable, "away")),
                Fault::WrongBit => Ok(with_wrong_bit(&bytes, bytes.len() / 2)),
                Fault::Short => Ok(bytes.slice(..bytes.len() - 1)),
            }
        });
        self.reads.loaded(self.now, get.check(answer));
        self.settle();
    }

    fn answer_all(&mut self) {
        while !self.gets.is_empty() {
            self.answer(0, Fault::None);
        }
    }

    fn pass(&mut self, time: Duration) {
        let end = self.now + time;
        while let Some(at) = self.reads.next_timeout().filter(|at| *at <= end) {
            self.now = self.now.max(at);
            self.reads.handle_timeout(self.now);
            self.settle();
        }
        self.now = end;
    }
}

fn with_wrong_bit(bytes: &[u8], at: usize) -> Bytes {
    let mut damaged = bytes.to_vec();
    damaged[at] ^= 4;
    damaged.into()
}

fn wanted(offset: i64, bytes_max: usize) -> Wanted {
    Wanted {
        offset: Offset(offset),
        until: Offset(i64::MAX),
        offsets_max: usize::MAX,
        isolation: Isolation::ReadCommitted,
        limit: ReadLimit { bytes_max, at_least_one_batch: true },
    }
}

fn settings(memory_bytes: usize) -> ColdSettings {
    ColdSettings { memory_bytes, gets_max: 10, bytes_per_second: None, block_bytes: 0 }
}

/// Returns the offset after the last batch of a read result.
fn end_of(batches: &Batches) -> i64 {
    whole_batches(batches.bytes.clone()).last().expect("the result has a batch").0.next_offset().0
}
