//! A test harness with one replica, an in-memory log and the replica's uploader. The harness runs the uploader
//! until it is idle, and also acts as the controller.

use crate::chunk::ChunkFooter;
use crate::manifest::{Manifest, ManifestEntry, ManifestPage};
use crate::memory::{MemoryStore, run_ready};
use crate::names::ObjectName;
use crate::store::{Store, StoreError, StoreErrorKind};
use crate::upload::{
    LocalLog, Uploader, UploaderContext, UploaderError, UploaderSettings, UploaderTask, UploaderWakeup,
};
use bytes::Bytes;
use highwater_core::batch::{
    BatchBuilder, Codec, StampedBatch, TransactionMarker, TransactionNumber, ValidBatch, complete_batches,
};
use highwater_core::ids::{
    BrokerId, LeaderEpoch, Offset, PartitionEpoch, PartitionIndex, ProducerEpoch, ProducerId, Sequence,
    Token, TopicId, TopicPartition,
};
use highwater_core::machine::{Machine, Outbox};
use highwater_core::replica::{
    Acks, BackupRestorePolicy, LeaderAssignment, LostRange, Producers, RecoveredLog, Replica, ReplicaEffect,
    ReplicaInput, ReplicaRecovery, ReplicaReply, ReplicaSettings,
};
use highwater_core::retention::{RetentionLimits, SegmentSummary};
use highwater_core::tier::{ManifestPointer, ProducerSnapshot};
use highwater_core::time::{Instant, Now, Timestamp};
use std::sync::Arc;
use std::time::Duration;

pub(super) const PARTITION: TopicPartition =
    TopicPartition { topic_id: TopicId([1; 16]), partition: PartitionIndex(0) };
const BROKER: BrokerId = BrokerId(1);

/// The number of offsets in each segment of a `MemoryLog`.
const OFFSETS_PER_SEGMENT: i64 = 4;

/// Returns the size in bytes of a batch that [`single_record_batch`] builds.
pub(super) fn batch_bytes() -> usize {
    single_record_batch(None).bytes().len()
}

/// Builds a batch with one record. The batch is idempotent if `producer` supplies a producer id and a sequence
/// number.
pub(super) fn single_record_batch(producer: Option<(i64, i32)>) -> ValidBatch {
    build_with_one_record(
        producer.map_or(BatchBuilder::new(Codec::None), |(id, sequence)| idempotent_builder(id, sequence)),
    )
}

pub(super) fn transactional_batch(id: i64, sequence: i32) -> ValidBatch {
    build_with_one_record(idempotent_builder(id, sequence).transactional())
}

pub(super) fn marker(id: i64, marker: TransactionMarker) -> ValidBatch {
    let number = TransactionNumber { coordinator_epoch: LeaderEpoch(0), number: Sequence(0) };
    marker.batch((ProducerId(id), ProducerEpoch(0)), number, Timestamp(1_000))
}

fn idempotent_builder(id: i64, sequence: i32) -> BatchBuilder {
    BatchBuilder::new(Codec::None).idempotent(ProducerId(id), ProducerEpoch(0), Sequence(sequence))
}

fn build_with_one_record(mut builder: BatchBuilder) -> ValidBatch {
    builder.push(Timestamp(1_000), Some(b"key"), Some(b"value"), &[]);
    builder.build()
}

/// Returns upload settings for a tiered topic, with two record batches per chunk (an uploaded object) and two
/// entries per manifest page. Local retention keeps only the active segment.
pub(super) fn tiered_settings() -> UploaderSettings {
    UploaderSettings {
        is_tiered: true,
        is_upload_enabled: true,
        retain_objects: true,
        delete_remote_data: false,
        retention: RetentionLimits::default(),
        local_retention: Some(RetentionLimits::new(true, None, Some(1))),
        copy_lag: None,
        interval: Duration::ZERO,
        chunk_bytes: 2 * batch_bytes(),
        block_bytes: 1,
        page_entries: 2,
        backoff: Duration::from_secs(1),
        backoff_max: Duration::from_secs(4),
    }
}

/// Returns upload settings for a topic that is backed up but not tiered, so all its segments stay on the local
/// disk.
pub(super) fn backup_settings() -> UploaderSettings {
    UploaderSettings { is_tiered: false, local_retention: None, ..tiered_settings() }
}

#[derive(Clone, Debug, Default)]
pub(super) struct MemoryLog {
    pub(super) start: Offset,
    pub(super) batches: Vec<StampedBatch>,
    pub(super) compaction_count: u64,
    pub(super) arrival_time: Option<Timestamp>,
    pub(super) producer_snapshot: Option<Arc<ProducerSnapshot>>,
}

impl MemoryLog {
    fn end(&self) -> Offset {
        self.batches.last().map_or(self.start, |batch| batch.header.next_offset())
    }

    fn recover(&self) -> RecoveredLog {
        let mut recovery = ReplicaRecovery::from_log_start(self.start);
        self.batches.iter().for_each(|batch| recovery.observe(&batch.header, batch.content).unwrap());
        recovery.finish(self.end(), self.start)
    }

    fn batches_between(&self, from: Offset, until: Offset) -> impl Iterator<Item = &StampedBatch> {
        self.batches.iter().filter(move |batch| (from..until).contains(&batch.header.last_offset()))
    }
}

impl LocalLog for MemoryLog {
    fn segments(&self) -> Vec<SegmentSummary> {
        let numbers =
            self.start.0 / OFFSETS_PER_SEGMENT..=(self.end().0 - 1).max(self.start.0) / OFFSETS_PER_SEGMENT;
        let summary = |number: i64| {
            let base_offset = Offset(number * OFFSETS_PER_SEGMENT);
            let next_offset = base_offset.plus(OFFSETS_PER_SEGMENT).min(self.end());
            let size_bytes =
                self.batches_between(base_offset, next_offset).map(|batch| batch.size_bytes() as u64).sum();
            SegmentSummary { base_offset, next_offset, size_bytes, max_timestamp: Timestamp(1_000) }
        };
        numbers.map(summary).collect()
    }

    fn bytes_from(&self, offset: Offset) -> u64 {
        self.batches_between(offset, self.end()).map(|batch| batch.size_bytes() as u64).sum()
    }

    fn arrival_time(&self, _: Offset) -> Option<Timestamp> {
        self.arrival_time
    }

    fn was_cleaned(&self) -> bool {
        self.compaction_count > 0
    }

    fn compaction_count(&self) -> u64 {
        self.compaction_count
    }
}

#[derive(Debug)]
pub(super) struct UploadHarness {
    pub(super) replica: Replica,
    pub(super) log: MemoryLog,
    pub(super) settings: UploaderSettings,
    pub(super) store: Arc<MemoryStore>,
    pub(super) now: Now,
    pub(super) is_store_offline: bool,
    pub(super) is_controller_offline: bool,
    /// The offset of a damaged batch. A read that starts there reports and skips it, as a node's read does.
    pub(super) undetected_damage: Option<Offset>,
    pub(super) failures: Vec<UploaderError>,
    pub(super) replies: Vec<ReplicaReply>,
    pub(super) store_request_count: usize,
    pub(super) uploader: Uploader,
}

impl UploadHarness {
    /// Creates a test harness with an empty object store, and a replica that leads a new, empty partition.
    pub(super) fn leader(settings: UploaderSettings) -> Self {
        let mut harness = Self::open(settings, Arc::default(), MemoryLog::default(), ManifestPointer::NONE);
        harness.elect(0);
        harness
    }

    /// Creates a test harness by recovering a replica from `log`, as a node does at startup. `pointer` is the
    /// metadata entry that describes the partition's uploaded records.
    fn open(
        settings: UploaderSettings,
        store: Arc<MemoryStore>,
        log: MemoryLog,
        pointer: ManifestPointer,
    ) -> Self {
        let replica_settings = ReplicaSettings {
            is_tiering_enabled: settings.is_tiered,
            backup: BackupRestorePolicy::IfDifferent,
            ..ReplicaSettings::default()
        };
        let mut harness = Self {
            replica: Replica::new(PARTITION, BROKER, replica_settings, log.recover()),
            uploader: Uploader::new(PARTITION, store.objects().len() as u64),
            now: Now { mono: Instant::ZERO, wall: Timestamp(2_000) },
            is_store_offline: false,
            is_controller_offline: false,
            undetected_damage: None,
            failures: Vec::new(),
            replies: Vec::new(),
            store_request_count: 0,
            log,
            settings,
            store,
        };
        harness.input(ReplicaInput::Pointer(pointer));
        if let Some(producer_snapshot) = harness.log.producer_snapshot.clone() {
            harness.input(ReplicaInput::ProducerSnapshot(producer_snapshot));
        }
        harness
    }

    /// Creates a harness for another replica of the same partition, recovered from `log`. The new replica
    /// shares this harness's object store and settings, and starts with the same metadata about the uploaded
    /// records.
    pub(super) fn sibling(&self, log: MemoryLog) -> Self {
        Self::open(self.settings.clone(), self.store.clone(), log, self.pointer())
    }

    pub(super) fn pointer(&self) -> ManifestPointer {
        *self.replica.pointer()
    }

    /// Returns the log start offset, the first offset on the local disk, and the end offset of the uploaded
    /// records.
    pub(super) fn tier_offsets(&self) -> (i64, i64, i64) {
        (self.replica.log_start().0, self.replica.local_start().0, self.pointer().end.0)
    }

    pub(super) fn elect(&mut self, epoch: i32) {
        self.elect_among(epoch, vec![BROKER]);
    }

    pub(super) fn elect_among(&mut self, epoch: i32, replicas: Vec<BrokerId>) {
        let (leader_epoch, partition_epoch) = (LeaderEpoch(epoch), PartitionEpoch(epoch));
        self.input(ReplicaInput::Lead(LeaderAssignment {
            leader_epoch,
            partition_epoch,
            replication_factor: replicas.len(),
            replicas,
            isr: vec![BROKER],
            elr: Vec::new(),
        }));
    }

    pub(super) fn follow(&mut self, epoch: i32) {
        let (leader_epoch, partition_epoch) = (LeaderEpoch(epoch), PartitionEpoch(epoch));
        self.input(ReplicaInput::Follow { leader: Some(BrokerId(2)), leader_epoch, partition_epoch });
    }

    pub(super) fn produce(&mut self, batch: ValidBatch) -> ReplicaReply {
        self.input(ReplicaInput::Produce { token: Token(1), batch, acks: Acks::All, leader_epoch: None });
        self.replies.pop().expect("the only in-sync replica replies immediately")
    }

    pub(super) fn produce_records(&mut self, records: usize) {
        (0..records).for_each(|_| drop(self.produce(single_record_batch(None))));
    }

    pub(super) fn advance_seconds(&mut self, seconds: u64) {
        self.now.mono = self.now.mono + Duration::from_secs(seconds);
        self.now.wall.0 += 1_000 * seconds as i64;
    }

    pub(super) fn input(&mut self, input: ReplicaInput) {
        let mut out = Outbox::new();
        self.replica.handle(self.now, input, &mut out);
        let effects: Vec<_> = out.drain().collect();
        for effect in effects {
            self.apply_effect(effect);
        }
        self.replica.assert_invariants();
    }

    fn apply_effect(&mut self, effect: ReplicaEffect) {
        match effect {
            ReplicaEffect::Append(batch) => {
                self.log.batches.push(batch);
                self.input(ReplicaInput::Appended { through: self.log.end() });
            }
            ReplicaEffect::AdvanceLogStart { to } => {
                self.log.batches.retain(|batch| batch.header.next_offset() > to);
                self.log.start = self.log.start.max(to);
            }
            ReplicaEffect::ResetLog { at, .. } => {
                (self.log.start, self.log.batches) = (at, Vec::new());
                self.input(ReplicaInput::Truncated { end: at, producers: Some(Producers::new()) });
            }
            ReplicaEffect::Reply { reply, .. } => self.replies.push(reply),
            ReplicaEffect::Truncate { to, rebuild_producers, .. } => {
                self.log.batches.retain(|batch| batch.header.next_offset() <= to);
                let producers = rebuild_producers.then(|| self.log.recover().producers);
                self.input(ReplicaInput::Truncated { end: to, producers });
            }
            _ => {}
        }
    }

    /// Runs the uploader's tasks until the uploader is idle, and returns the conditions for its next run.
    /// Panics if the uploader is still busy after a million tasks.
    pub(super) fn run(&mut self) -> UploaderWakeup {
        for _ in 0..1_000_000 {
            if let Some(wakeup) = self.step() {
                return wakeup;
            }
        }
        panic!("the uploader never becomes idle");
    }

    /// Executes the uploader's next task and returns `None`. If the uploader is idle instead, returns the
    /// conditions for its next run.
    pub(super) fn step(&mut self) -> Option<UploaderWakeup> {
        let context = UploaderContext {
            replica: &self.replica,
            log: &self.log,
            settings: &self.settings,
            generation: Some(0),
            metadata_offset: Offset(9),
            ageing_time: self.now.wall,
            is_disk_nearly_full: false,
        };
        match self.uploader.next_task(self.now, &context) {
            UploaderTask::Sleep(wakeup) => return Some(wakeup),
            UploaderTask::Propose(_) if self.is_controller_offline => {}
            UploaderTask::Propose(proposal) => {
                assert_eq!(proposal.pointer.version, self.pointer().version + 1);
                self.input(ReplicaInput::Pointer(proposal.pointer));
            }
            UploaderTask::Input(input) => self.input(input),
            UploaderTask::Report(failure) => self.failures.push(failure),
            task => {
                let outcome = self.execute_io(task);
                self.failures.extend(self.uploader.complete_task(outcome).err());
            }
        }
        None
    }

    fn execute_io(&mut self, task: UploaderTask) -> Result<Bytes, UploaderError> {
        let is_request = matches!(task, UploaderTask::Get { .. } | UploaderTask::Put { .. });
        self.store_request_count += usize::from(is_request);
        if is_request && self.is_store_offline {
            return Err(UploaderError::Store(StoreError::new(StoreErrorKind::Unavailable, "away")));
        }
        match task {
            UploaderTask::Get { name, range, offsets } => run_ready(self.store.get(&name.to_string(), range))
                .map_err(|error| UploaderError::from_get_error(error, name, offsets)),
            UploaderTask::Put { name, parts } => {
                run_ready(self.store.put_new(&name.to_string(), parts.concat().into()))
                    .expect("no name is used twice");
                Ok(Bytes::new())
            }
            UploaderTask::ReadLog { mut from, until, bytes_max } => {
                if let Some(first) = self.undetected_damage.take_if(|damaged| *damaged == from) {
                    from = first.plus(1);
                    self.input(ReplicaInput::Damaged(LostRange { first, next: from }));
                }
                let mut batches = self.log.batches_between(from, until).peekable();
                let first_bytes = batches.peek().map_or(0, |batch| batch.size_bytes());
                let bytes = batches.flat_map(|batch| [batch.head(), batch.rest()].concat());
                Ok(bytes.take(bytes_max.max(first_bytes)).collect())
            }
            UploaderTask::PersistProducerSnapshot(producer_snapshot) => {
                self.log.producer_snapshot = Some(producer_snapshot);
                Ok(Bytes::new())
            }
            other => panic!("{other:?} has no outcome"),
        }
    }

    fn object(&self, name: ObjectName) -> Bytes {
        run_ready(self.store.get(&name.to_string(), None)).unwrap()
    }

    pub(super) fn manifest(&self) -> Manifest {
        let pointer = self.pointer();
        Manifest::decode(&self.object(ObjectName::manifest(PARTITION, pointer.manifest.unwrap())), &pointer)
            .unwrap()
    }

    /// Returns the footer of each chunk (an uploaded object of record batches) that the partition's current
    /// manifest lists, with the base offsets of the chunk's batches. Panics if an object is missing or corrupt.
    pub(super) fn chunks(&self) -> Vec<(ChunkFooter, Vec<i64>)> {
        self.manifest().entries.iter().flat_map(|entry| self.chunks_under(entry)).collect()
    }

    fn chunks_under(&self, entry: &ManifestEntry) -> Vec<(ChunkFooter, Vec<i64>)> {
        let object = self.object(entry.name(PARTITION));
        if !entry.is_chunk() {
            let page = ManifestPage::decode(&object, entry).unwrap();
            return page.entries.iter().flat_map(|entry| self.chunks_under(entry)).collect();
        }
        let footer = ChunkFooter::decode(&object[entry.bytes as usize..], entry).unwrap();
        for block in &footer.blocks {
            block.check(&object[block.position as usize..][..block.bytes as usize]).unwrap();
        }
        let batches = complete_batches(object.slice(..entry.bytes as usize));
        vec![(footer, batches.map(|(header, _)| header.base_offset.0).collect())]
    }

    /// Returns the base offsets of all uploaded batches that the partition's current manifest references.
    pub(super) fn uploaded_offsets(&self) -> Vec<i64> {
        self.chunks().into_iter().flat_map(|(_, offsets)| offsets).collect()
    }
}
