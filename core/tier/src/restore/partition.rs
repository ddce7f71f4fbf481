//! Examines the stored objects of one partition for a restore, and plans the partition's repairs.

use super::coordinators::CoordinatorReplay;
use super::reader::{DamagedObject, PartitionObjectReader};
use super::torn::{ProducerActivity, TransactionLog};
use super::{LoweredOffset, RepairObjects, RestoreOptions, RestoreProgress};
use crate::chunk::Chunk;
use crate::garbage::ChunkListing;
use crate::manifest::{Manifest, ManifestEntry};
use crate::names::{ObjectName, partition_prefix};
use crate::store::{Store, StoreError};
use bytes::{Bytes, BytesMut};
use highwater_core::batch::{
    BatchBuilder, BatchContent, Codec, TransactionMarker, TransactionNumber, ValidBatch, complete_batches,
    stamp,
};
use highwater_core::coordinator::{CoordinatorLogEntry, CoordinatorRecord, ProducerIdAndEpoch};
use highwater_core::ids::{LeaderEpoch, Offset, TopicPartition};
use highwater_core::metadata::{MetadataImage, Topic};
use highwater_core::replica::{AbortedTxn, Producers};
use highwater_core::tier::{ManifestPointer, ObjectId, PointerKind, ProducerSnapshot};
use highwater_core::time::Timestamp;
use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;

/// The target size of the batches of coordinator records that a restore appends. Readers accept any batch,
/// block and page size, so this constant, `BLOCK_BYTES` and `PAGE_ENTRIES` need not match the cluster's
/// settings.
const BATCH_BYTES: usize = 256 << 10;
pub(super) const BLOCK_BYTES: usize = 2 << 20;
pub(super) const PAGE_ENTRIES: usize = 128;

/// The inputs for planning the restore of one partition.
pub(super) struct PartitionRestoreJob<'a> {
    pub(super) image: &'a MetadataImage,
    pub(super) topic: &'a Topic,
    pub(super) partition: TopicPartition,
    pub(super) options: RestoreOptions,
    /// How brokers will access the restored partition's records: they read them from the store (`Tiered`) or
    /// download them (`Restoring`).
    pub(super) kind: PointerKind,
    /// The version of the partition's manifest pointer (its tiering entry in the metadata) after the restore.
    pub(super) version: u64,
    /// The leader epoch of the batches that the restore appends to the partition. The first leader after the
    /// restore has a higher epoch.
    pub(super) repair_epoch: LeaderEpoch,
}

/// The result of examining one partition for a restore: its new manifest pointer, the objects to write to the
/// store, and the findings to report.
#[derive(Default)]
pub(super) struct ExaminationResult {
    pub(super) pointer: Option<ManifestPointer>,
    pub(super) repairs: Vec<(ObjectName, Vec<Bytes>)>,
    pub(super) damage: Vec<DamagedObject>,
    /// The offset ranges that the backup marks as lost, in ascending order.
    pub(super) gaps: Vec<Range<Offset>>,
    pub(super) lowered: Vec<LoweredOffset>,
    pub(super) producer_activity: Vec<ProducerActivity>,
    /// The replayed transaction log, if the partition belongs to `__transaction_state`; otherwise empty.
    pub(super) transactions: TransactionLog,
}

/// A transaction that is open at some offset of a partition, with the marker that later ended it.
#[derive(Clone, Copy)]
pub(super) struct OpenTransaction {
    producer: ProducerIdAndEpoch,
    first_offset: Offset,
    marker: TransactionMarker,
    /// The offset of the original abort marker, if a chunk's footer records one.
    aborted_at: Option<Offset>,
}

impl PartitionRestoreJob<'_> {
    pub(super) async fn examine(
        &self,
        store: &dyn Store,
        unwritten: &RepairObjects,
        progress: &RestoreProgress,
    ) -> Result<ExaminationResult, StoreError> {
        let mut examined = ExaminationResult::default();
        if let Some(saved) = self.image.pointer(self.partition) {
            let reader =
                PartitionObjectReader::new(store, unwritten, progress, &self.topic.name, self.partition);
            let replay = CoordinatorReplay::for_topic(self.topic);
            examined =
                PartitionExamination { job: self, saved, reader, replay, result: examined, ids_allocated: 0 }
                    .run()
                    .await?;
        }
        progress.partitions_done.fetch_add(1, Relaxed);
        Ok(examined)
    }
}

/// The working state for verifying the stored objects of one backed-up partition, and for planning the records
/// that a restore must append to it.
struct PartitionExamination<'a> {
    job: &'a PartitionRestoreJob<'a>,
    /// The partition's manifest pointer in the backup: the metadata entry that locates its stored records.
    saved: &'a ManifestPointer,
    reader: PartitionObjectReader<'a>,
    replay: CoordinatorReplay,
    result: ExaminationResult,
    /// The number of ids allocated so far for the objects that the restore will write for this partition.
    ids_allocated: u64,
}

impl PartitionExamination<'_> {
    async fn run(mut self) -> Result<ExaminationResult, StoreError> {
        let PartitionRestoreJob { kind, version, .. } = *self.job;
        let manifest = match self.saved.manifest {
            Some(id) => self.reader.manifest(id, self.saved).await?,
            None => None,
        };
        self.result.pointer = Some(match manifest {
            Some(manifest) => self.repair(manifest).await?,
            // The partition keeps its end offset, so that the groups' committed offsets stay valid.
            None => ManifestPointer::empty(version, kind, self.saved.end),
        });
        self.result.damage = self.reader.damage;
        if let CoordinatorReplay::Transactions(log) = self.replay {
            self.result.transactions = log;
        }
        Ok(self.result)
    }

    /// Plans the objects that make a backed-up partition consistent, and returns its new manifest pointer.
    /// Verifies the stored objects where necessary, and appends markers for open transactions and records that
    /// correct the coordinator state. If nothing needs to change, the pointer still names the old manifest.
    async fn repair(&mut self, mut manifest: Manifest) -> Result<ManifestPointer, StoreError> {
        let PartitionRestoreJob { kind, version, options, .. } = *self.job;
        let stored = manifest.entries.clone();
        let entries = self.reader.flatten(&stored, self.saved.start).await?;
        self.result.gaps.extend(entries.iter().filter_map(|entry| entry.lost_offsets(self.saved.start)));
        if kind == PointerKind::Restoring
            || options.verify_all
            || self.has_lost_object(entries.clone()).await?
        {
            self.read_all(&mut manifest, entries).await?;
        }
        let open = self.open_transactions(&manifest.producer_snapshot.producers, &stored).await?;
        for (id, producer) in manifest.producer_snapshot.producers.iter() {
            let ends_in_committed_txn = producer.open_transaction.is_some()
                && open.iter().any(|open| open.producer.id == id && open.marker == TransactionMarker::Commit);
            self.result.producer_activity.push(ProducerActivity {
                id,
                last_write_at: producer.last_timestamp,
                ends_in_committed_txn,
            });
        }

        let mut batches = self.build_markers(&open);
        let (records, lowered) = self.replay.repair_records(self.job.image, options.now);
        self.result.lowered = lowered;
        batches.extend(build_batches(&records, self.timestamp()));
        if !batches.is_empty() {
            let (start, epoch) =
                (self.saved.end, self.job.repair_epoch.max(manifest.producer_snapshot.last_epoch()));
            let chunk = build_chunk(start, start, &batches, epoch, &open, &mut manifest.producer_snapshot);
            let entry = self.add_chunk(chunk);
            let pages = manifest.push(entry, PAGE_ENTRIES, || self.new_id());
            self.add_pages(pages);
        }
        if self.result.repairs.is_empty() {
            return Ok(ManifestPointer { version, kind, ..*self.saved });
        }
        let id = self.new_id();
        self.result.repairs.push((ObjectName::manifest(self.job.partition, id), vec![manifest.encode()]));
        Ok(manifest.pointer(id, kind, self.saved.start, self.saved.uploaded_at))
    }

    /// Returns whether one of the flattened `entries` is an unreadable page, or a missing or truncated chunk.
    async fn has_lost_object(&self, mut entries: Vec<ManifestEntry>) -> Result<bool, StoreError> {
        if !entries.iter().all(ManifestEntry::is_chunk) {
            return Ok(true);
        }
        let PartitionObjectReader { store, unwritten, partition, .. } = self.reader;
        entries.retain(|entry| !unwritten.contains_key(&entry.name(partition)));
        let listing = ChunkListing::read(store, partition_prefix(partition)).await?;
        Ok(!listing.find_missing(store, partition, &entries).await?.is_empty())
    }

    /// Reads and verifies the chunks in `entries`, the flattened entries of `manifest`, and replays
    /// the records of an internal topic into its coordinator state.
    ///
    /// A broker would wait forever to download a damaged chunk, so if the partition will be downloaded, each
    /// damaged chunk is replaced with a placeholder in the manifest, and so is a chunk of lost records at which a
    /// transaction is open. In a tiered partition, damaged chunks
    /// stay: readers receive an error only for those offsets, and an operator may put the object back.
    async fn read_all(
        &mut self,
        manifest: &mut Manifest,
        entries: Vec<ManifestEntry>,
    ) -> Result<(), StoreError> {
        let is_downloaded = self.job.kind == PointerKind::Restoring;
        let mut chunks = Vec::new();
        // The producer state that a broker has after it has downloaded `chunks`.
        let mut producer_snapshot = ProducerSnapshot::empty(manifest.entries[0].start);
        for entry in entries {
            let chunk = if entry.is_chunk() { self.reader.verified_batches(&entry).await? } else { None };
            // The cluster had already lost such a chunk's records, which may include markers.
            let may_lack_marker = entry.lost_offsets(self.saved.start).is_some()
                && producer_snapshot.producers.first_unstable_offset().is_some();
            let chunk = if is_downloaded && may_lack_marker { None } else { chunk };
            match chunk {
                Some(batches) => {
                    self.replay_chunk(&entry, &batches, &mut producer_snapshot);
                    chunks.push(entry);
                }
                None if is_downloaded => {
                    let open =
                        self.open_transactions(&producer_snapshot.producers, &manifest.entries).await?;
                    chunks.push(self.add_placeholder_chunk(&entry, open, &mut producer_snapshot));
                }
                None => {}
            }
        }
        if !self.result.repairs.is_empty() {
            let producer_snapshot = std::mem::take(&mut manifest.producer_snapshot);
            let (rebuilt, pages) =
                Manifest::from_chunks(chunks, producer_snapshot, PAGE_ENTRIES, || self.new_id());
            *manifest = rebuilt;
            self.add_pages(pages);
        }
        Ok(())
    }

    /// Returns the transactions that are open in `producers`, each with its outcome according to the chunk
    /// footers under `entries`.
    ///
    /// Only a chunk that contains records of a transaction reliably records its outcome: a later chunk may come
    /// from a replica whose log started after those records. If that chunk is unavailable, the outcome is
    /// unknown and the transaction is aborted.
    async fn open_transactions(
        &mut self,
        producers: &Producers,
        entries: &[ManifestEntry],
    ) -> Result<Vec<OpenTransaction>, StoreError> {
        let mut open = Vec::new();
        for (id, producer) in producers.iter().collect::<Vec<_>>() {
            let Some(first_offset) = producer.open_transaction else { continue };
            let last_record = producer.batches.back().map_or(first_offset, |batch| batch.last_offset);
            let footer =
                self.reader.footer_at(entries, last_record).await?.filter(|footer| !footer.is_lost());
            let aborted_at = footer.as_ref().and_then(|footer| {
                let mut ranges = footer.aborted.iter();
                ranges
                    .find(|range| range.producer_id == id && range.last_offset >= footer.end)
                    .map(|range| range.last_offset)
            });
            let is_committed = footer.is_some() && aborted_at.is_none();
            let marker = if is_committed { TransactionMarker::Commit } else { TransactionMarker::Abort };
            open.push(OpenTransaction {
                producer: ProducerIdAndEpoch { id, epoch: producer.epoch },
                first_offset,
                marker,
                aborted_at,
            });
        }
        Ok(open)
    }

    fn replay_chunk(
        &mut self,
        entry: &ManifestEntry,
        batches: &Bytes,
        producer_snapshot: &mut ProducerSnapshot,
    ) {
        let mut in_order = true;
        for (header, batch) in complete_batches(batches.clone()) {
            in_order &= producer_snapshot.observe(&header, BatchContent::from_batch(&header, &batch));
        }
        let fault = match self.replay.replay_batches(batches, self.job.image) {
            Err(reason) => reason,
            Ok(()) if !in_order => "its batches are out of order".to_owned(),
            Ok(()) => return,
        };
        self.reader.record_damage(entry.name(self.job.partition), entry.start..entry.end, fault);
    }

    /// Creates a chunk that replaces a damaged one, and returns its manifest entry. The chunk contains only
    /// markers for the transactions that are open before the damaged chunk, because their markers may have been
    /// lost with it. If no transaction is open, it marks the offsets as lost.
    fn add_placeholder_chunk(
        &mut self,
        damaged: &ManifestEntry,
        mut open: Vec<OpenTransaction>,
        producer_snapshot: &mut ProducerSnapshot,
    ) -> ManifestEntry {
        // The damaged chunk cannot have contained more markers than offsets. An abort marker after it still exists,
        // so that transaction needs a replacement least, and the other aborted ones need it most.
        open.sort_by_key(|open| {
            (open.aborted_at.is_some_and(|at| at >= damaged.end), open.marker == TransactionMarker::Commit)
        });
        open.truncate(usize::try_from(damaged.end.0 - damaged.start.0).unwrap_or(usize::MAX));
        if open.is_empty() {
            return self.add_chunk(Chunk::lost(damaged.start, damaged.end));
        }
        let markers = self.build_markers(&open);
        let first = damaged.end.plus(-(markers.len() as i64));
        let chunk = build_chunk(
            damaged.start,
            first,
            &markers,
            producer_snapshot.last_epoch(),
            &open,
            producer_snapshot,
        );
        self.add_chunk(chunk)
    }

    /// Builds the marker batches that end the `open` transactions, and replays the markers into the partition's
    /// coordinator state.
    fn build_markers(&mut self, open: &[OpenTransaction]) -> Vec<ValidBatch> {
        let number =
            TransactionNumber { coordinator_epoch: LeaderEpoch(0), number: TransactionNumber::UNNUMBERED };
        let mut batches = Vec::new();
        for &OpenTransaction { producer, marker, .. } in open {
            self.replay.replay_marker(&CoordinatorLogEntry::Marker(marker, producer));
            batches.push(marker.batch((producer.id, producer.epoch), number, self.timestamp()));
        }
        batches
    }

    /// Returns the timestamp for the batches that the restore appends: the partition's largest timestamp, so
    /// that the partition does not appear newer than it is, or the current time if there is none.
    fn timestamp(&self) -> Timestamp {
        if self.saved.max_timestamp.0 >= 0 { self.saved.max_timestamp } else { self.job.options.now }
    }

    fn add_chunk(&mut self, chunk: Chunk) -> ManifestEntry {
        let (entry, parts) = chunk.seal(self.new_id(), self.job.options.now);
        self.result.repairs.push((entry.name(self.job.partition), parts));
        entry
    }

    fn add_pages(&mut self, pages: Vec<(ManifestEntry, Bytes)>) {
        self.result
            .repairs
            .extend(pages.into_iter().map(|(page, bytes)| (page.name(self.job.partition), vec![bytes])));
    }

    fn new_id(&mut self) -> ObjectId {
        self.ids_allocated += 1;
        self.job.options.object_id(self.job.version, self.job.repair_epoch, self.ids_allocated)
    }
}

/// Builds a chunk (a stored object of record batches) from `batches`, and advances `producer_snapshot` to the
/// chunk's end.
///
/// The chunk's offset range begins at `start`. The batches receive the leader `epoch` and consecutive offsets
/// from `first`, so the offsets between `start` and `first` have no records. `batches` must begin with one
/// marker for each transaction in `open`, in the same order.
pub(super) fn build_chunk(
    start: Offset,
    first: Offset,
    batches: &[ValidBatch],
    epoch: LeaderEpoch,
    open: &[OpenTransaction],
    producer_snapshot: &mut ProducerSnapshot,
) -> Chunk {
    let mut bytes = BytesMut::new();
    let mut next = first;
    for batch in batches {
        let stamped = stamp(batch, next, epoch, None);
        bytes.extend_from_slice(stamped.head());
        bytes.extend_from_slice(stamped.rest());
        next = stamped.header.next_offset();
        // The snapshot rejects a batch only after damage, which has already been recorded.
        if !producer_snapshot.observe(&stamped.header, stamped.content) {
            producer_snapshot.end = next;
        }
    }
    let mut chunk =
        Chunk::from_batches(start, &bytes.freeze(), BLOCK_BYTES, |_, _| {}).expect("there is a batch");
    let markers = (first.0..).map(Offset).zip(open);
    let aborted =
        markers.filter(|(_, open)| open.marker == TransactionMarker::Abort).map(|(last_offset, open)| {
            AbortedTxn {
                producer_id: open.producer.id,
                first_offset: open.first_offset,
                last_offset,
                stable_offset: open.first_offset,
            }
        });
    chunk.set_aborted(&Vec::from_iter(aborted));
    chunk
}

pub(super) fn build_batches(records: &[CoordinatorRecord], timestamp: Timestamp) -> Vec<ValidBatch> {
    let mut builders: Vec<BatchBuilder> = Vec::new();
    for record in records {
        if builders.last().is_none_or(|builder| builder.size_bytes() >= BATCH_BYTES) {
            builders.push(BatchBuilder::new(Codec::None));
        }
        let builder = builders.last_mut().expect("a builder was just added");
        builder.push(timestamp, Some(&record.key), record.value.as_deref(), &[]);
    }
    builders.into_iter().map(BatchBuilder::build).collect()
}
