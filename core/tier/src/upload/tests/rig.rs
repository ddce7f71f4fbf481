//! A test harness with one replica, an in-memory log and the replica's uploader. The harness runs the uploader
//! until it is idle, and also acts as the controller.

use crate::list::{Entry, List, Page};
use crate::memory::{MemoryStore, finish};
use crate::names::ObjectName;
use crate::piece::Footer;
use crate::store::{Store, StoreError, StoreErrorKind};
use crate::upload::{Failure, Local, LocalLog, Rest, Rules, Task, Uploader};
use bytes::Bytes;
use highwater_core::batch::{
    Builder, Codec, Marker, StampedBatch, TransactionNumber, ValidBatch, whole_batches,
};
use highwater_core::ids::{
    BrokerId, LeaderEpoch, Offset, PartitionEpoch, PartitionIndex, ProducerEpoch, ProducerId, Sequence,
    Token, TopicId, TopicPartition,
};
use highwater_core::machine::{Machine, Outbox};
use highwater_core::replica::{
    Acks, BackupUse, Effect, Input, Leadership, Producers, Recovery, Replica, Reply, Settings,
};
use highwater_core::retention::{RetentionLimits, SegmentSummary};
use highwater_core::tier::{Border, Pointer};
use highwater_core::time::{Instant, Now, Timestamp};
use std::sync::Arc;
use std::time::Duration;

pub(super) const PARTITION: TopicPartition =
    TopicPartition { topic_id: TopicId([1; 16]), partition: PartitionIndex(0) };
const BROKER: BrokerId = BrokerId(1);

/// The number of offsets in each segment of a `MemoryLog`.
const SEGMENT_OFFSETS: i64 = 4;

/// Returns the size in bytes of a batch that [`single_record_batch`] builds.
pub(super) fn batch_bytes() -> usize {
    record(None).bytes().len()
}

/// Builds a batch with one record. The batch is idempotent if `producer` supplies a producer id and a sequence
/// number.
pub(super) fn record(producer: Option<(i64, i32)>) -> ValidBatch {
    fill(producer.map_or(Builder::new(Codec::None), |(id, sequence)| idempotent(id, sequence)))
}

pub(super) fn transactional(id: i64, sequence: i32) -> ValidBatch {
    fill(idempotent(id, sequence).transactional())
}

pub(super) fn marker(id: i64, marker: Marker) -> ValidBatch {
    let number = TransactionNumber { coordinator_epoch: LeaderEpoch(0), number: Sequence(0) };
    marker.batch((ProducerId(id), ProducerEpoch(0)), number, Timestamp(1_000))
}

fn idempotent(id: i64, sequence: i32) -> Builder {
    Builder::new(Codec::None).idempotent(ProducerId(id), ProducerEpoch(0), Sequence(sequence))
}

fn fill(mut builder: Builder) -> ValidBatch {
    builder.push(Timestamp(1_000), Some(b"key"), Some(b"value"), &[]);
    builder.build()
}

/// Returns upload settings for a tiered topic, with two batches per chunk and two entries per manifest page.
/// Local retention keeps only the active segment.
pub(super) fn tiered() -> Rules {
    Rules {
        tiers: true,
        uploads: true,
        keeps_objects: true,
        leaves_tier: false,
        retention: RetentionLimits::default(),
        local_retention: Some(RetentionLimits::new(true, None, Some(1))),
        copy_lag: None,
        interval: Duration::ZERO,
        piece_bytes: 2 * batch_bytes(),
        block_bytes: 1,
        page_entries: 2,
        backoff: Duration::from_secs(1),
        backoff_max: Duration::from_secs(4),
    }
}

/// Returns upload settings for a topic that is backed up but not tiered, so all its segments stay on the local
/// disk.
pub(super) fn saved() -> Rules {
    Rules { tiers: false, local_retention: None, ..tiered() }
}

#[derive(Clone, Debug, Default)]
pub(super) struct MemoryLog {
    pub(super) start: Offset,
    pub(super) batches: Vec<StampedBatch>,
    pub(super) cleanings: u64,
    pub(super) border: Option<Arc<Border>>,
}

impl MemoryLog {
    fn end(&self) -> Offset {
        self.batches.last().map_or(self.start, |batch| batch.header.next_offset())
    }

    fn between(&self, from: Offset, until: Offset) -> impl Iterator<Item = &StampedBatch> {
        self.batches.iter().filter(move |batch| (from..until).contains(&batch.header.last_offset()))
    }
}

impl LocalLog for MemoryLog {
    fn segments(&self) -> Vec<SegmentSummary> {
        let numbers = self.start.0 / SEGMENT_OFFSETS..=(self.end().0 - 1).max(self.start.0) / SEGMENT_OFFSETS;
        let summary = |number: i64| {
            let base_offset = Offset(number * SEGMENT_OFFSETS);
            let next_offset = base_offset.plus(SEGMENT_OFFSETS).min(self.end());
            let size_bytes =
                self.between(base_offset, next_offset).map(|batch| batch.size_bytes() as u64).sum();
            SegmentSummary { base_offset, next_offset, size_bytes, max_timestamp: Timestamp(1_000) }
        };
        numbers.map(summary).collect()
    }

    fn bytes_from(&self, offset: Offset) -> u64 {
        self.between(offset, self.end()).map(|batch| batch.size_bytes() as u64).sum()
    }

    fn was_cleaned(&self) -> bool {
        self.cleanings > 0
    }

    fn cleanings(&self) -> u64 {
        self.cleanings
    }
}

#[derive(Debug)]
pub(super) struct Rig {
    pub(super) replica: Replica,
    pub(super) log: MemoryLog,
    pub(super) rules: Rules,
    pub(super) store: Arc<MemoryStore>,
    pub(super) now: Now,
    pub(super) is_store_away: bool,
    pub(super) is_controller_away: bool,
    pub(super) failures: Vec<Failure>,
    pub(super) replies: Vec<Reply>,
    pub(super) requests: usize,
    pub(super) uploader: Uploader,
}

impl Rig {
    /// Creates a harness whose replica leads a new, empty partition.
    pub(super) fn leader(rules: Rules) -> Self {
        let mut rig = Self::open(rules, Arc::default(), MemoryLog::default(), Pointer::NONE);
        rig.elect(0);
        rig
    }

    /// Creates a harness by recovering a replica from `log`, as a node does at startup.
    fn open(rules: Rules, store: Arc<MemoryStore>, log: MemoryLog, pointer: Pointer) -> Self {
        let mut recovery = Recovery::from_log_start(log.start);
        log.batches.iter().for_each(|batch| recovery.observe(&batch.header, batch.content).unwrap());
        let settings = Settings { tiers: rules.tiers, backup: BackupUse::IfDifferent, ..Settings::default() };
        let mut rig = Self {
            replica: Replica::new(PARTITION, BROKER, settings, recovery.finish(log.end(), log.start)),
            uploader: Uploader::new(PARTITION, store.objects().len() as u64),
            now: Now { mono: Instant::ZERO, wall: Timestamp(2_000) },
            is_store_away: false,
            is_controller_away: false,
            failures: Vec::new(),
            replies: Vec::new(),
            requests: 0,
            log,
            rules,
            store,
        };
        rig.input(Input::Pointer(pointer));
        if let Some(border) = rig.log.border.clone() {
            rig.input(Input::Border(border));
        }
        rig
    }

    /// Creates another replica of the same partition from `log`. The new replica shares the object store and
    /// starts with the current manifest pointer.
    pub(super) fn beside(&self, log: MemoryLog) -> Self {
        Self::open(self.rules.clone(), self.store.clone(), log, self.pointer())
    }

    pub(super) fn pointer(&self) -> Pointer {
        *self.replica.pointer()
    }

    /// Returns the log start offset, the first offset on the local disk, and the end offset of the uploaded
    /// records.
    pub(super) fn places(&self) -> (i64, i64, i64) {
        (self.replica.log_start().0, self.replica.local_start().0, self.pointer().end.0)
    }

    pub(super) fn elect(&mut self, epoch: i32) {
        self.elect_among(epoch, vec![BROKER]);
    }

    pub(super) fn elect_among(&mut self, epoch: i32, replicas: Vec<BrokerId>) {
        let (leader_epoch, partition_epoch) = (LeaderEpoch(epoch), PartitionEpoch(epoch));
        self.input(Input::Lead(Leadership {
            leader_epoch,
            partition_epoch,
            replicas,
            isr: vec![BROKER],
            elr: Vec::new(),
        }));
    }

    pub(super) fn follow(&mut self, epoch: i32) {
        let (leader_epoch, partition_epoch) = (LeaderEpoch(epoch), PartitionEpoch(epoch));
        self.input(Input::Follow { leader: Some(BrokerId(2)), leader_epoch, partition_epoch });
    }

    pub(super) fn produce(&mut self, batch: ValidBatch) -> Reply {
        self.input(Input::Produce { token: Token(1), batch, acks: Acks::All, leader_epoch: None });
        self.replies.pop().expect("the only in-sync replica replies immediately")
    }

    pub(super) fn fill(&mut self, records: usize) {
        (0..records).for_each(|_| drop(self.produce(record(None))));
    }

    pub(super) fn pass(&mut self, seconds: u64) {
        self.now.mono = self.now.mono + Duration::from_secs(seconds);
        self.now.wall.0 += 1_000 * seconds as i64;
    }

    pub(super) fn input(&mut self, input: Input) {
        let mut out = Outbox::new();
        self.replica.handle(self.now, input, &mut out);
        let effects: Vec<_> = out.drain().collect();
        for effect in effects {
            self.carry_out(effect);
        }
        self.replica.assert_invariants();
    }

    fn carry_out(&mut self, effect: Effect) {
        match effect {
            Effect::Append(batch) => {
                self.log.batches.push(batch);
                self.input(Input::Appended { through: self.log.end() });
            }
            Effect::AdvanceLogStart { to } => {
                self.log.batches.retain(|batch| batch.header.next_offset() > to);
                self.log.start = self.log.start.max(to);
            }
            Effect::StartOver { at, .. } => {
                (self.log.start, self.log.batches) = (at, Vec::new());
                self.input(Input::Truncated { end: at, producers: Some(Producers::new()) });
            }
            Effect::Reply { reply, .. } => self.replies.push(reply),
            Effect::Truncate { to, .. } => {
                self.log.batches.retain(|batch| batch.header.next_offset() <= to);
                self.input(Input::Truncated { end: to, producers: None });
            }
            _ => {}
        }
    }

    /// Runs the uploader's tasks until the uploader is idle, and returns the conditions for its next run.
    pub(super) fn run(&mut self) -> Rest {
        for _ in 0..1_000_000 {
            if let Some(rest) = self.step() {
                return rest;
            }
        }
        panic!("the uploader never becomes idle");
    }

    /// Executes the uploader's next task. Returns `Some` if the uploader is idle instead.
    pub(super) fn step(&mut self) -> Option<Rest> {
        let local = Local {
            replica: &self.replica,
            log: &self.log,
            rules: &self.rules,
            generation: Some(0),
            metadata_offset: Offset(9),
            ageing_time: self.now.wall,
            is_disk_short: false,
        };
        match self.uploader.next(self.now, &local) {
            Task::Rest(rest) => return Some(rest),
            Task::Propose(_) if self.is_controller_away => {}
            Task::Propose(proposal) => {
                assert_eq!(proposal.pointer.version, self.pointer().version + 1);
                self.input(Input::Pointer(proposal.pointer));
            }
            Task::Input(input) => self.input(input),
            Task::Report(failure) => self.failures.push(failure),
            task => {
                let outcome = self.outcome(task);
                self.failures.extend(self.uploader.done(outcome).err());
            }
        }
        None
    }

    fn outcome(&mut self, task: Task) -> Result<Bytes, Failure> {
        let is_request = matches!(task, Task::Get { .. } | Task::Put { .. });
        self.requests += usize::from(is_request);
        if is_request && self.is_store_away {
            return Err(Failure::Store(StoreError::new(StoreErrorKind::Unavailable, "away")));
        }
        match task {
            Task::Get { name, range, offsets } => finish(self.store.get(&name.to_string(), range))
                .map_err(|error| Failure::of_get(error, name, offsets)),
            Task::Put { name, parts } => {
                finish(self.store.put_new(&name.to_string(), parts.concat().into()))
                    .expect("no name is used twice");
                Ok(Bytes::new())
            }
            Task::ReadLog { from, until, bytes_max } => {
                let mut batches = self.log.between(from, until).peekable();
                let first_bytes = batches.peek().map_or(0, |batch| batch.size_bytes());
                let bytes = batches.flat_map(|batch| [batch.head(), batch.rest()].concat());
                Ok(bytes.take(bytes_max.max(first_bytes)).collect())
            }
            Task::KeepBorder(border) => {
                self.log.border = Some(border);
                Ok(Bytes::new())
            }
            other => panic!("{other:?} has no outcome"),
        }
    }

    fn object(&self, name: ObjectName) -> Bytes {
        finish(self.store.get(&name.to_string(), None)).unwrap()
    }

    pub(super) fn list(&self) -> List {
        let pointer = self.pointer();
        List::decode(&self.object(ObjectName::list(PARTITION, pointer.list.unwrap())), &pointer).unwrap()
    }

    /// Returns the footer of each chunk that is reachable from the manifest pointer, with the base offsets of
    /// the chunk's batches.
    pub(super) fn pieces(&self) -> Vec<(Footer, Vec<i64>)> {
        self.list().entries.iter().flat_map(|entry| self.pieces_of(entry)).collect()
    }

    fn pieces_of(&self, entry: &Entry) -> Vec<(Footer, Vec<i64>)> {
        let object = self.object(entry.name(PARTITION));
        if !entry.is_piece() {
            let page = Page::decode(&object, entry).unwrap();
            return page.entries.iter().flat_map(|entry| self.pieces_of(entry)).collect();
        }
        let footer = Footer::decode(&object[entry.bytes as usize..], entry).unwrap();
        for block in &footer.blocks {
            block.check(&object[block.position as usize..][..block.bytes as usize]).unwrap();
        }
        let batches = whole_batches(object.slice(..entry.bytes as usize));
        vec![(footer, batches.map(|(header, _)| header.base_offset.0).collect())]
    }

    /// Returns the base offsets of all uploaded batches that are reachable from the manifest pointer.
    pub(super) fn uploaded(&self) -> Vec<i64> {
        self.pieces().into_iter().flat_map(|(_, offsets)| offsets).collect()
    }
}
