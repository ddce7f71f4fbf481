//! Fixtures for restore tests, which plan a restore from a lost cluster's store and apply it to the controller
//! of a new cluster.

mod cluster;
mod point_in_time;
mod records;

use super::*;
use crate::backup::{BackupName, MetadataBackup};
use crate::chunk::{Chunk, ChunkFooter};
use crate::manifest::{Manifest, ManifestEntry, ManifestPage};
use crate::memory::{MemoryStore, run_ready};
use highwater_core::batch::{
    BatchBuilder, BatchContent, Codec, TransactionMarker, TransactionNumber, ValidBatch, stamp,
};
use highwater_core::coordinator::hosted::decode_log_entries;
use highwater_core::coordinator::{CoordinatorLogEntry, ProducerIdAndEpoch};
use highwater_core::ids::{BrokerId, PartitionIndex, ProducerEpoch, Sequence};
use highwater_core::metadata::{PartitionState, Record};
use highwater_core::replica::Producers;

const OPTIONS: RestoreOptions = RestoreOptions {
    generation: 1,
    metadata_offset: Offset(9),
    compact_by_default: false,
    download_all: false,
    verify_all: false,
    now: Timestamp(9000),
    random: 0,
};

/// The time at which the tests' records are written and uploaded.
const WRITE_TIME: Timestamp = Timestamp(1000);

/// The object store and metadata that remain of a lost cluster.
#[derive(Default)]
struct LostCluster {
    store: MemoryStore,
    image: MetadataImage,
    last_id: u64,
}

impl LostCluster {
    fn replay(&mut self, record: &Record) {
        self.image.replay(record);
    }

    fn topic(&mut self, name: &str, partitions: i32, settings: &[(&str, &str)]) -> Vec<TopicPartition> {
        let id = TopicId([u8::try_from(self.image.topic_count() + 1).unwrap(); 16]);
        self.replay(&Record::Topic { id, name: name.to_owned() });
        for (name, value) in settings {
            self.set_config(ConfigResource::Topic(id), name, value);
        }
        let topic_partitions = Vec::from_iter(
            (0..partitions).map(|index| TopicPartition { topic_id: id, partition: PartitionIndex(index) }),
        );
        for &partition in &topic_partitions {
            let replicas = Vec::from([7, 8, 9].map(BrokerId));
            let state = PartitionState {
                leader_epoch: LeaderEpoch(4),
                ..PartitionState::new(replicas.clone(), replicas)
            };
            self.replay(&Record::Partition { partition, state });
        }
        topic_partitions
    }

    fn set_config(&mut self, resource: ConfigResource, name: &str, value: &str) {
        self.replay(&Record::Config { resource, name: name.to_owned(), value: Some(value.to_owned()) });
    }

    /// Uploads the first `saved` batches of `log`, one chunk per batch, with two entries per manifest page.
    /// Returns the chunks' manifest entries.
    fn save(&mut self, partition: TopicPartition, log: &[ValidBatch], saved: usize) -> Vec<ManifestEntry> {
        self.save_range(partition, log, 0..saved)
    }

    /// Like [`Self::save`], for a log whose batches before `saved` were deleted.
    fn save_range(
        &mut self,
        partition: TopicPartition,
        log: &[ValidBatch],
        saved: Range<usize>,
    ) -> Vec<ManifestEntry> {
        self.save_compacted(partition, log, saved, &[])
    }

    /// Like [`Self::save_range`], for a log from which compaction has `removed` the batches at those indexes.
    fn save_compacted(
        &mut self,
        partition: TopicPartition,
        log: &[ValidBatch],
        saved: Range<usize>,
        removed: &[usize],
    ) -> Vec<ManifestEntry> {
        let mut producers = Producers::new();
        let mut stamped = Vec::new();
        let mut next = Offset::ZERO;
        let mut manifest = Manifest::empty(Offset::ZERO);
        for batch in log {
            if stamped.len() == saved.start {
                manifest = Manifest::empty(next);
            }
            let batch = stamp(batch, next, LeaderEpoch(4), None);
            producers.observe(&batch.header, batch.content);
            next = batch.header.next_offset();
            stamped.push(Bytes::from([batch.head(), &batch.rest()[..]].concat()));
        }
        let mut entries = Vec::new();
        let version = self.image.pointer(partition).map_or(5, |pointer| pointer.version + 1);
        let mut new_id = || {
            self.last_id += 1;
            ObjectId {
                generation: 0,
                version,
                leader_epoch: LeaderEpoch(4),
                metadata_offset: Offset(1),
                random: self.last_id,
            }
        };
        let put = |name: ObjectName, parts| run_ready(self.store.put(&name.to_string(), parts)).unwrap();
        for bytes in saved.filter(|index| !removed.contains(index)).map(|index| &stamped[index]) {
            let start = manifest.producer_snapshot.end;
            let observe = |header: &_, batch: &_| {
                assert!(manifest.producer_snapshot.observe(header, BatchContent::from_batch(header, batch)));
            };
            let mut chunk = Chunk::from_batches(start, bytes, 1 << 20, observe).unwrap();
            chunk.set_aborted(&producers.aborted().overlapping(start, chunk.footer.end));
            let (entry, parts) = chunk.seal(new_id(), WRITE_TIME);
            put(entry.name(partition), parts);
            for (page, bytes) in manifest.push(entry, 2, &mut new_id) {
                put(page.name(partition), vec![bytes]);
            }
            entries.push(entry);
        }
        let id = new_id();
        put(ObjectName::manifest(partition, id), vec![manifest.encode()]);
        self.replay(&Record::Pointer {
            partition,
            pointer: manifest.pointer(id, PointerKind::Saved, Offset::ZERO, WRITE_TIME),
        });
        entries
    }

    fn plan(&self, options: RestoreOptions) -> RestorePlan {
        self.plan_with_scope(RestoreScope::Cluster, options)
    }

    /// Plans a restore, asserts that planning wrote nothing, and then writes the plan's new objects to the
    /// store.
    fn plan_with_scope(&self, scope: RestoreScope<'_>, options: RestoreOptions) -> RestorePlan {
        let name = BackupName { generation: 0, offset: self.image.offset(), time: WRITE_TIME };
        let backup = MetadataBackup { name, image: self.image.clone() };
        let before = self.store.objects();
        let plan = run_ready(plan(
            &self.store,
            &RestoreState::from_backup(&backup),
            scope,
            options,
            &RestoreProgress::default(),
        ))
        .unwrap();
        assert_eq!(self.store.objects(), before, "a plan only reads");
        run_ready(plan.write_repairs(&self.store)).unwrap();
        plan
    }

    fn get(&self, name: ObjectName) -> Bytes {
        run_ready(self.store.get(&name.to_string(), None)).unwrap()
    }

    /// Returns the records and transaction markers that a broker would read from the partition after the
    /// restore. Asserts that no transaction stays open.
    fn restored_records(&self, plan: &RestorePlan, partition: TopicPartition) -> Vec<CoordinatorLogEntry> {
        let pointer = restored_pointer(plan, partition);
        let manifest =
            Manifest::decode(&self.get(ObjectName::manifest(partition, pointer.manifest.unwrap())), &pointer)
                .unwrap();
        assert_eq!(
            manifest.producer_snapshot.producers.first_unstable_offset(),
            None,
            "no transaction stays open"
        );
        let mut pending_entries = Vec::from_iter(manifest.entries.into_iter().rev());
        let mut logged = Vec::new();
        while let Some(entry) = pending_entries.pop() {
            let object = self.get(entry.name(partition));
            if entry.is_chunk() {
                ChunkFooter::decode(&object[entry.bytes as usize..], &entry).unwrap();
                logged.extend(
                    decode_log_entries(&object.slice(..entry.bytes as usize), entry.start).unwrap().0,
                );
            } else {
                pending_entries
                    .extend(ManifestPage::decode(&object, &entry).unwrap().entries.into_iter().rev());
            }
        }
        logged
    }
}

fn restored_pointer(plan: &RestorePlan, partition: TopicPartition) -> ManifestPointer {
    plan.partitions.iter().find(|end| end.partition == partition).and_then(|end| end.restored).unwrap()
}

fn producer(id: i64) -> ProducerIdAndEpoch {
    ProducerIdAndEpoch { id: ProducerId(id), epoch: ProducerEpoch(0) }
}

/// Builds a batch of one record. The batch is transactional if `transactional_producer` gives a producer id.
fn batch(key: &[u8], value: &[u8], transactional_producer: Option<i64>) -> ValidBatch {
    let mut builder = BatchBuilder::new(Codec::None);
    if let Some(ProducerIdAndEpoch { id, epoch }) = transactional_producer.map(producer) {
        builder = builder.idempotent(id, epoch, Sequence(-1)).transactional();
    }
    builder.push(WRITE_TIME, Some(key), Some(value), &[]);
    builder.build()
}

fn plain_batches(records: usize) -> Vec<ValidBatch> {
    (0..records).map(|number| batch(number.to_string().as_bytes(), b"value", None)).collect()
}

fn marker(marker: TransactionMarker, producer_id: i64) -> ValidBatch {
    let number = TransactionNumber { coordinator_epoch: LeaderEpoch(3), number: Sequence(0) };
    marker.batch((ProducerId(producer_id), ProducerEpoch(0)), number, WRITE_TIME)
}
