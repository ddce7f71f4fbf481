//! A test host for `ColdReads`, with model logs that provide the expected results and a store that responds
//! only when the test triggers it.

mod scenarios;
mod seeded;

use super::*;
use crate::chunk::Chunk;
use crate::manifest::Manifest;
use crate::store::{StoreError, StoreErrorKind};
use highwater_core::batch::{BatchBuilder, BatchContent, BatchHeader, Codec, complete_batches, stamp};
use highwater_core::ids::{LeaderEpoch, PartitionIndex, ProducerId};
use highwater_core::sorted::SortedMap;
use highwater_core::tier::{ObjectId, PointerKind};
use highwater_core::time::Instant;
use std::time::Duration;

/// The fault that the test store injects into a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StoreFault {
    None,
    Unavailable,
    BitFlip,
    Truncated,
}

/// A partition uploaded to the test store, with the batches and records that an untiered log would contain.
struct ModelLog {
    partition: TopicPartition,
    manifest: Manifest,
    pointer: ManifestPointer,
    batches: Vec<(BatchHeader, Bytes)>,
    records: Vec<(Offset, Timestamp)>,
    aborted: Vec<AbortedTxn>,
    lost: Vec<std::ops::Range<Offset>>,
    start: Offset,
}

impl ModelLog {
    fn log(&self) -> ColdLog {
        ColdLog { partition: self.partition, pointer: self.pointer, start: self.start, end: self.pointer.end }
    }
}

/// Describes a batch to upload: the number of offsets that compaction removed before it, the timestamps of its
/// records, and the size of each value.
struct BatchSpec {
    gap: i64,
    times: Vec<i64>,
    value_bytes: usize,
    is_aborted: bool,
}

struct TestHost {
    reads: ColdReads,
    now: Instant,
    objects: SortedMap<ObjectName, Bytes>,
    logs: Vec<ModelLog>,
    block_bytes: usize,
    /// The size up to which a chunk is read with one request and treated as one block.
    small_chunk_bytes: usize,
    /// The GET requests that the test store has not responded to yet.
    in_flight: Vec<ColdGetRequest>,
    requested_objects: Vec<ObjectName>,
    completed_partitions: Vec<TopicPartition>,
    damage_reports: Vec<ColdReadDamage>,
    last_id: u64,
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

impl TestHost {
    fn new(settings: ColdSettings, partitions: i32, block_bytes: usize) -> Self {
        let empty = |index| ModelLog {
            partition: TopicPartition { partition: PartitionIndex(index), ..TopicPartition::default() },
            manifest: Manifest::empty(Offset::ZERO),
            pointer: ManifestPointer::NONE,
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
            small_chunk_bytes: settings.block_bytes,
            in_flight: Vec::new(),
            requested_objects: Vec::new(),
            completed_partitions: Vec::new(),
            damage_reports: Vec::new(),
            last_id: 0,
        }
    }

    /// Uploads `batches` to the test store as one chunk of the log at `log_index`, and writes a new manifest.
    /// If `batches` is empty, the chunk represents five lost records.
    fn upload(&mut self, log_index: usize, batches: &[BatchSpec]) {
        let log = &mut self.logs[log_index];
        let start = log.pointer.end;
        let (mut next, mut bytes) = (start, Vec::new());
        for batch in batches {
            let mut builder = BatchBuilder::new(Codec::None);
            let base = next.plus(batch.gap);
            for (offset, time) in (base.0..).zip(&batch.times) {
                builder.push(Timestamp(*time), None, Some(&vec![offset as u8; batch.value_bytes][..]), &[]);
                log.records.push((Offset(offset), Timestamp(*time)));
            }
            let stamped = stamp(&builder.build(), base, LeaderEpoch(3), None);
            assert!(log.manifest.producer_snapshot.observe(&stamped.header, BatchContent::Records));
            bytes.extend_from_slice(stamped.head());
            bytes.extend_from_slice(stamped.rest());
            next = stamped.header.next_offset();
            if batch.is_aborted {
                let (producer_id, last_offset) = (ProducerId(base.0), next.plus(-1));
                log.aborted.push(AbortedTxn {
                    producer_id,
                    first_offset: base,
                    last_offset,
                    stable_offset: base,
                });
            }
        }
        let observe = |header: &BatchHeader, batch: &Bytes| log.batches.push((*header, batch.clone()));
        let mut chunk =
            Chunk::from_batches(start, &bytes.into(), self.block_bytes, observe).unwrap_or_else(|| {
                log.lost.push(start..start.plus(5));
                log.manifest.producer_snapshot.end = start.plus(5);
                Chunk::lost(start, start.plus(5))
            });
        chunk.set_aborted(&log.aborted[log.aborted.partition_point(|aborted| aborted.last_offset < start)..]);
        let version = log.pointer.version + 1;
        let (entry, parts) = chunk.seal(new_id(&mut self.last_id, version), Timestamp(0));
        self.objects.insert(entry.name(log.partition), parts.concat().into());
        for (page, bytes) in log.manifest.push(entry, 3, || new_id(&mut self.last_id, version)) {
            self.objects.insert(page.name(log.partition), bytes);
        }
        let id = new_id(&mut self.last_id, version);
        self.objects.insert(ObjectName::manifest(log.partition, id), log.manifest.encode());
        log.pointer = log.manifest.pointer(id, PointerKind::Tiered, Offset::ZERO, Timestamp(0));
    }

    /// Collects the effects of the last call to `ColdReads`, and checks its invariants.
    fn drain_effects(&mut self) {
        for effect in self.reads.take_effects() {
            match effect {
                ColdReadEffect::Get(get) => {
                    self.requested_objects.push(get.object());
                    self.in_flight.push(get);
                }
                ColdReadEffect::ReadsCompleted(partition) => self.completed_partitions.push(partition),
                ColdReadEffect::Damaged(damage) => self.damage_reports.push(damage),
            }
        }
        self.reads.assert_invariants();
        assert!(self.reads.is_within_memory_limit(), "{:?}", self.reads.stats());
    }

    fn read(&mut self, log_index: usize, range: &ColdReadRange) -> Result<ColdBatches, ColdReadError> {
        let read = self.reads.read(self.now, &self.logs[log_index].log(), range);
        self.drain_effects();
        read
    }

    /// Responds to the in-flight request at `index`, injecting `fault`.
    fn respond(&mut self, index: usize, fault: StoreFault) {
        let get = self.in_flight.remove(index);
        let object = self.objects.get(&get.object()).ok_or_else(|| StoreError::not_found("it"));
        let response = object.and_then(|object| {
            let bytes = get
                .range()
                .map_or(object.clone(), |range| object.slice(range.start as usize..range.end as usize));
            match fault {
                StoreFault::None => Ok(bytes),
                StoreFault::Unavailable => Err(StoreError::new(StoreErrorKind::Unavailable, "away")),
                StoreFault::BitFlip => Ok(with_flipped_bit(&bytes, bytes.len() / 2)),
                StoreFault::Truncated => Ok(bytes.slice(..bytes.len() - 1)),
            }
        });
        self.reads.handle_response(self.now, get.decode_response(response));
        self.drain_effects();
    }

    fn respond_to_all(&mut self) {
        while !self.in_flight.is_empty() {
            self.respond(0, StoreFault::None);
        }
    }

    fn advance_time(&mut self, time: Duration) {
        let end = self.now + time;
        while let Some(at) = self.reads.next_timeout().filter(|at| *at <= end) {
            self.now = self.now.max(at);
            self.reads.handle_timeout(self.now);
            self.drain_effects();
        }
        self.now = end;
    }
}

fn with_flipped_bit(bytes: &[u8], position: usize) -> Bytes {
    let mut damaged = bytes.to_vec();
    damaged[position] ^= 4;
    damaged.into()
}

fn read_range(offset: i64, bytes_max: usize) -> ColdReadRange {
    ColdReadRange {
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
fn end_offset(batches: &ColdBatches) -> i64 {
    complete_batches(batches.bytes.clone()).last().expect("the result has a batch").0.next_offset().0
}
