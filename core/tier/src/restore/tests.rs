//! Fixtures for restore tests, which plan a restore from a lost cluster's store and apply it to the controller
//! of a new cluster.

mod cluster;
mod records;

use super::*;
use crate::backup::BackupName;
use crate::list::{Entry, List, Page};
use crate::memory::{MemoryStore, finish};
use crate::piece::{Footer, Piece};
use highwater_core::batch::{Builder, Codec, Content, Marker, TransactionNumber, ValidBatch, stamp};
use highwater_core::coordinator::hosted::records_of;
use highwater_core::coordinator::{Logged, Producer};
use highwater_core::ids::{BrokerId, ProducerEpoch, Sequence};
use highwater_core::metadata::{PartitionState, Record};
use highwater_core::replica::Producers;
use highwater_core::tier::ObjectId;

const OPTIONS: Options = Options {
    generation: 1,
    metadata_offset: Offset(9),
    compacts_by_default: false,
    downloads_all: false,
    checks_all: false,
    now: Timestamp(9000),
    random: 0,
};

/// The time at which the tests' records are written and uploaded.
const THEN: Timestamp = Timestamp(1000);

/// The object store and metadata that remain of a lost cluster.
#[derive(Default)]
struct Lost {
    store: MemoryStore,
    image: MetadataImage,
    ids: u64,
}

impl Lost {
    fn add(&mut self, record: &Record) {
        self.image.replay(record);
    }

    fn topic(&mut self, name: &str, partitions: i32, settings: &[(&str, &str)]) -> Vec<TopicPartition> {
        let id = TopicId([u8::try_from(self.image.topic_count() + 1).unwrap(); 16]);
        self.add(&Record::Topic { id, name: name.to_owned() });
        for (name, value) in settings {
            self.set(ConfigResource::Topic(id), name, value);
        }
        let all = Vec::from_iter(
            (0..partitions).map(|index| TopicPartition { topic_id: id, partition: PartitionIndex(index) }),
        );
        for &partition in &all {
            let replicas = Vec::from([7, 8, 9].map(BrokerId));
            let state = PartitionState {
                leader_epoch: LeaderEpoch(4),
                ..PartitionState::new(replicas.clone(), replicas)
            };
            self.add(&Record::Partition { partition, state });
        }
        all
    }

    fn set(&mut self, resource: ConfigResource, name: &str, value: &str) {
        self.add(&Record::Config { resource, name: name.to_owned(), value: Some(value.to_owned()) });
    }

    /// Uploads the first `saved` batches of `log`, one chunk per batch, with two entries per manifest page.
    /// Returns the chunks' manifest entries.
    fn save(&mut self, partition: TopicPartition, log: &[ValidBatch], saved: usize) -> Vec<Entry> {
        let mut producers = Producers::new();
        let mut stamped = Vec::new();
        let mut next = Offset::ZERO;
        for batch in log {
            let batch = stamp(batch, next, LeaderEpoch(4), None);
            producers.observe(&batch.header, batch.content);
            next = batch.header.next_offset();
            stamped.push(Bytes::from([batch.head(), &batch.rest()[..]].concat()));
        }
        let mut list = List::empty(Offset::ZERO);
        let mut entries = Vec::new();
        let mut new_id = || {
            self.ids += 1;
            ObjectId {
                generation: 0,
                version: 5,
                leader_epoch: LeaderEpoch(4),
                metadata_offset: Offset(1),
                random: self.ids,
            }
        };
        let put = |name: ObjectName, parts| finish(self.store.put(&name.to_string(), parts)).unwrap();
        for bytes in &stamped[..saved] {
            let start = list.border.end;
            let observe =
                |header: &_, batch: &_| assert!(list.border.observe(header, Content::of(header, batch)));
            let mut piece = Piece::of(start, bytes, 1 << 20, observe).unwrap();
            piece.set_aborted(&producers.aborted().within(start, piece.footer.end));
            let (entry, parts) = piece.seal(new_id(), THEN);
            put(entry.name(partition), parts);
            for (page, bytes) in list.push(entry, 2, &mut new_id) {
                put(page.name(partition), vec![bytes]);
            }
            entries.push(entry);
        }
        let id = new_id();
        put(ObjectName::list(partition, id), vec![list.encode()]);
        self.add(&Record::Pointer {
            partition,
            pointer: list.pointer(id, PointerKind::Saved, Offset::ZERO, THEN),
        });
        entries
    }

    fn plan(&self, options: Options) -> Plan {
        self.plan_of(Scope::Cluster, options)
    }

    /// Plans a restore, asserts that planning wrote nothing, and then writes the repair objects.
    fn plan_of(&self, scope: Scope<'_>, options: Options) -> Plan {
        let name = BackupName { generation: 0, offset: self.image.offset(), time: THEN };
        let backup = Backup { name, image: self.image.clone() };
        let before = self.store.objects();
        let plan = finish(plan(&self.store, &backup, scope, options, &Progress::default())).unwrap();
        assert_eq!(self.store.objects(), before, "a plan only reads");
        finish(plan.write_repairs(&self.store)).unwrap();
        plan
    }

    fn get(&self, name: ObjectName) -> Bytes {
        finish(self.store.get(&name.to_string(), None)).unwrap()
    }

    /// Returns the records and markers that a broker would read through the partition's restored pointer.
    fn restored(&self, plan: &Plan, partition: TopicPartition) -> Vec<Logged> {
        let pointer = pointer_in(plan, partition);
        let list =
            List::decode(&self.get(ObjectName::list(partition, pointer.list.unwrap())), &pointer).unwrap();
        assert_eq!(list.border.producers.first_unstable_offset(), None, "no transaction stays open");
        let mut unread = Vec::from_iter(list.entries.into_iter().rev());
        let mut logged = Vec::new();
        while let Some(entry) = unread.pop() {
            let object = self.get(entry.name(partition));
            if entry.is_piece() {
                Footer::decode(&object[entry.bytes as usize..], &entry).unwrap();
                logged.extend(records_of(&object.slice(..entry.bytes as usize), entry.start).unwrap().0);
            } else {
                unread.extend(Page::decode(&object, &entry).unwrap().entries.into_iter().rev());
            }
        }
        logged
    }
}

fn pointer_in(plan: &Plan, partition: TopicPartition) -> Pointer {
    plan.partitions.iter().find(|end| end.partition == partition).and_then(|end| end.restored).unwrap()
}

fn producer(id: i64) -> Producer {
    Producer { id: ProducerId(id), epoch: ProducerEpoch(0) }
}

/// Builds a batch of one record. The batch is transactional if `transactional_producer` gives a producer id.
fn batch(key: &[u8], value: &[u8], transaction_of: Option<i64>) -> ValidBatch {
    let mut builder = Builder::new(Codec::None);
    if let Some(Producer { id, epoch }) = transaction_of.map(producer) {
        builder = builder.idempotent(id, epoch, Sequence(-1)).transactional();
    }
    builder.push(THEN, Some(key), Some(value), &[]);
    builder.build()
}

fn plain(records: usize) -> Vec<ValidBatch> {
    (0..records).map(|number| batch(number.to_string().as_bytes(), b"value", None)).collect()
}

fn marker(marker: Marker, of: i64) -> ValidBatch {
    let number = TransactionNumber { coordinator_epoch: LeaderEpoch(3), number: Sequence(0) };
    marker.batch((ProducerId(of), ProducerEpoch(0)), number, THEN)
}
