//! Copies the objects that a restore plan references to another store or another topic id.
//!
//! Garbage collection classifies an object by its name, so each copy is named for the target cluster, and the
//! manifests are rebuilt.

use super::partition::{BLOCK_BYTES, PAGE_ENTRIES};
use super::reader::PartitionObjectReader;
use super::schemas::{UsedSchemas, find_used_schemas};
use super::{DamagedObject, RestoreOptions, RestorePlan, RestoreProgress};
use crate::chunk::{Chunk, ChunkFooter};
use crate::history::CopiedPartition;
use crate::manifest::{Manifest, ManifestEntry};
use crate::names::ObjectName;
use crate::parallel;
use crate::store::{Store, StoreError};
use bytes::BytesMut;
use highwater_core::batch::{HEADER_BYTES, complete_batches};
use highwater_core::coordinator::schemas::{Catalog, SchemaId};
use highwater_core::ids::{LeaderEpoch, TopicId, TopicPartition};
use highwater_core::metadata::restoration::RETIRED_PRODUCER_BIT;
use highwater_core::sorted::SortedSet;
use highwater_core::tier::{ManifestPointer, ObjectId};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// The source store, target store and options for copying the objects of a restore.
#[derive(Clone, Copy, Debug)]
pub struct CopyParams<'a> {
    /// The object store that contains the backup. Nothing is written to it unless it is also `target`.
    pub source: &'a dyn Store,
    /// The store of the cluster that is being restored into.
    pub target: &'a dyn Store,
    /// The options with which the restore was planned.
    pub options: RestoreOptions,
    /// The counters for the objects and bytes that the copy reads.
    pub progress: &'a RestoreProgress,
    /// Whether `source` and `target` are the same store.
    pub is_same_store: bool,
    /// The source's schemas, if the copy must find out which of them the records use.
    pub catalog: Option<&'a Catalog>,
}

/// The result of copying one chunk.
struct CopiedChunk {
    entry: ManifestEntry,
    damage: Vec<DamagedObject>,
    used_schemas: UsedSchemas,
}

/// The task of copying the objects of one partition that has records.
struct PartitionCopyJob<'a> {
    params: CopyParams<'a>,
    plan: &'a RestorePlan,
    /// The position of the partition in the restore plan: the index into `restoration.topics`, and the index
    /// into that topic's partitions.
    restoration_index: (usize, usize),
    source: TopicPartition,
    target: TopicPartition,
    pointer: ManifestPointer,
    leader_epoch: LeaderEpoch,
    /// Whether the store has failed to copy a chunk itself, so that the others are transferred at once.
    has_store_copy_failed: AtomicBool,
}

impl RestorePlan {
    /// Assigns a new id to the plan's only topic, so that no replica or client mistakes it for the original.
    /// Panics unless the plan has exactly one topic.
    pub fn rename_topic_id(&mut self, id: TopicId) {
        let [topic] = &mut self.restoration.topics[..] else { panic!("the plan is for one topic") };
        topic.id = id;
    }

    /// Copies the records of all restored partitions, including those that the plan appends, to the target
    /// store, writes new manifests, and updates the plan to reference the copies.
    ///
    /// An unreadable object is added to [`RestorePlan::damage`], and the copy marks its records as lost. A
    /// partition whose manifest is unreadable becomes empty.
    ///
    /// Returns the schemas of [`CopyParams::catalog`] that the records refer to.
    pub async fn copy(&mut self, params: CopyParams<'_>) -> Result<SortedSet<SchemaId>, StoreError> {
        let jobs = self.jobs(params);
        let mut damage = Vec::new();
        let reads = Vec::from_iter(jobs.iter().map(|job| Box::pin(job.read_flattened_manifest())));
        let mut manifests = Vec::new();
        for (manifest, new_damage) in parallel::try_join_all(parallel::SMALL_OBJECTS, reads).await? {
            damage.extend(new_damage);
            manifests.push(manifest);
        }
        let chunks = jobs.iter().zip(&manifests).flat_map(|(job, manifest)| {
            let entries = manifest.iter().flat_map(|manifest| &manifest.entries);
            entries.zip(0..).map(move |(entry, number)| Box::pin(job.copy_chunk(*entry, number)))
        });
        let mut copies = Vec::new();
        let mut used_schemas = UsedSchemas::default();
        for copied in parallel::try_join_all(parallel::LARGE_OBJECTS, chunks).await? {
            copies.push(copied.entry);
            damage.extend(copied.damage);
            used_schemas.all.extend(copied.used_schemas.all);
            used_schemas.by_guid.extend(copied.used_schemas.by_guid);
        }

        let mut copies = copies.into_iter();
        let writes = jobs.iter().zip(manifests).map(|(job, manifest)| {
            let count = manifest.as_ref().map_or(0, |manifest| manifest.entries.len());
            Box::pin(job.write_manifest(manifest, copies.by_ref().take(count).collect()))
        });
        let pointers = parallel::try_join_all(parallel::SMALL_OBJECTS, writes).await?;
        assert_eq!(copies.len(), 0, "each copied chunk belongs to a manifest");
        assert_eq!(pointers.len(), jobs.len(), "each copied partition gets a new pointer");
        let indexes = Vec::from_iter(jobs.iter().map(|job| job.restoration_index));
        for ((topic, partition), pointer) in indexes.into_iter().zip(pointers) {
            self.restoration.topics[topic].partitions[partition].pointer = Some(pointer);
        }
        self.add_damage(damage);
        self.repairs.clear();
        self.schemas_used_by_guid = used_schemas.by_guid;
        Ok(used_schemas.all)
    }

    /// Returns whether a partition of the plan's topic has more readable data in `store` than its earlier copy received.
    pub(super) async fn exceeds_copies(
        &self,
        store: &dyn Store,
        progress: &RestoreProgress,
        copies: &[CopiedPartition],
    ) -> Result<bool, StoreError> {
        for (end, copy) in self.partitions.iter().zip(copies) {
            let Some(pointer) = end.restored else { continue };
            let Some(id) = pointer.manifest else { continue };
            let mut reader =
                PartitionObjectReader::new(store, &self.repairs, progress, &end.topic, end.partition);
            let Some(manifest) = reader.manifest(id, &pointer).await? else { continue };
            let entries = reader.flatten(&manifest.entries, pointer.start).await?;
            let mut bytes = 0_u64;
            for entry in entries {
                if entry.is_chunk() && reader.chunk(&entry).await?.is_some() {
                    bytes += entry.bytes;
                }
            }
            if bytes > copy.pointer.map_or(0, |copied| copied.bytes) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn jobs<'a>(&'a self, params: CopyParams<'a>) -> Vec<PartitionCopyJob<'a>> {
        let mut ends = self.partitions.iter();
        let mut jobs = Vec::new();
        for (topic_index, topic) in self.restoration.topics.iter().enumerate() {
            for (partition_index, (restored, end)) in topic.partitions.iter().zip(&mut ends).enumerate() {
                assert_eq!(end.topic, topic.name, "the plan and its restoration have the same order");
                let Some(pointer) = restored.pointer.filter(ManifestPointer::has_records) else { continue };
                jobs.push(PartitionCopyJob {
                    params,
                    plan: self,
                    restoration_index: (topic_index, partition_index),
                    source: end.partition,
                    target: TopicPartition { topic_id: topic.id, ..end.partition },
                    pointer,
                    leader_epoch: restored.leader_epoch,
                    has_store_copy_failed: AtomicBool::new(false),
                });
            }
        }
        jobs
    }
}

impl PartitionCopyJob<'_> {
    fn reader(&self) -> PartitionObjectReader<'_> {
        let restoration = &self.plan.restoration;
        // Damage is reported under the original's name, because that is the topic to repair.
        let topic = match &restoration.protection.topic {
            Some(original) => &original.name,
            None => &restoration.topics[self.restoration_index.0].name,
        };
        PartitionObjectReader::new(
            self.params.source,
            &self.plan.repairs,
            self.params.progress,
            topic,
            self.source,
        )
    }

    const fn id(&self, number: u64) -> ObjectId {
        self.params.options.object_id(self.pointer.version, self.leader_epoch, number)
    }

    /// Whether the copy is a new topic, in which running producers start with new sequence numbers.
    fn is_new_topic(&self) -> bool {
        self.source != self.target
    }

    /// Reads the partition's manifest and replaces each page with the chunk entries that it contains. An
    /// unreadable page stays as an entry, and entries before the partition's start offset are dropped. Returns
    /// the manifest, or `None` if it is unreadable, together with the damaged objects found.
    async fn read_flattened_manifest(&self) -> Result<(Option<Manifest>, Vec<DamagedObject>), StoreError> {
        let mut reader = self.reader();
        let id = self.pointer.manifest.expect("the partition has records");
        let Some(mut manifest) = reader.manifest(id, &self.pointer).await? else {
            return Ok((None, reader.damage));
        };
        manifest.entries = reader.flatten(&manifest.entries, self.pointer.start).await?;
        Ok((Some(manifest), reader.damage))
    }

    async fn copy_chunk(&self, entry: ManifestEntry, number: u64) -> Result<CopiedChunk, StoreError> {
        let copy = ManifestEntry { id: self.id(number), ..entry };
        if self.copy_within_store(&entry, &copy).await {
            self.params.progress.bytes_copied.fetch_add(entry.bytes, Relaxed);
            return Ok(CopiedChunk { entry: copy, damage: Vec::new(), used_schemas: UsedSchemas::default() });
        }
        let mut reader = self.reader();
        let read = if entry.is_chunk() { reader.chunk(&entry).await? } else { None };
        let mut chunk = read.unwrap_or(Chunk::lost(entry.start, entry.end));
        let used_schemas =
            self.params.catalog.map(|catalog| find_used_schemas(catalog, &chunk.batches)).unwrap_or_default();
        if self.is_new_topic() && !self.pointer.is_tiered() {
            chunk = retire_producers(chunk);
        }
        let (entry, parts) = chunk.seal_aged_from(copy.id, entry.retention_timestamp);
        self.params.target.put(&entry.name(self.target).to_string(), parts).await?;
        self.params.progress.bytes_copied.fetch_add(entry.bytes, Relaxed);
        Ok(CopiedChunk { entry, damage: reader.damage, used_schemas })
    }

    /// Lets the store copy a chunk that the restore need not inspect or change. Returns whether it has done so.
    async fn copy_within_store(&self, entry: &ManifestEntry, copy: &ManifestEntry) -> bool {
        let source = entry.name(self.source);
        let is_stored_chunk = entry.is_chunk() && !self.plan.repairs.contains_key(&source);
        let is_unchanged = self.pointer.is_tiered() && self.params.catalog.is_none();
        if !self.params.is_same_store
            || !is_stored_chunk
            || !is_unchanged
            || self.has_store_copy_failed.load(Relaxed)
        {
            return false;
        }
        let store = self.params.target;
        let target = copy.name(self.target).to_string();
        let Some(copying) = store.copy(&source.to_string(), &target) else { return false };
        let is_copied = copying.await.is_ok()
            && store
                .get(&target, Some(copy.footer_range()))
                .await
                .is_ok_and(|footer| ChunkFooter::decode(&footer, copy).is_ok());
        self.has_store_copy_failed.fetch_or(!is_copied, Relaxed);
        is_copied
    }

    async fn write_manifest(
        &self,
        old: Option<Manifest>,
        chunks: Vec<ManifestEntry>,
    ) -> Result<ManifestPointer, StoreError> {
        let ManifestPointer { version, kind, start, end, uploaded_at, .. } = self.pointer;
        let Some(old) = old else { return Ok(ManifestPointer::empty(version, kind, end)) };
        let mut number = chunks.len() as u64;
        let mut snapshot = old.producer_snapshot;
        if self.is_new_topic() {
            // The plan has ended all transactions, so this removes every producer.
            snapshot.producers.expire(self.params.options.now, i64::MIN);
        }
        let (manifest, pages) = Manifest::from_chunks(chunks, snapshot, PAGE_ENTRIES, || {
            number += 1;
            self.id(number)
        });
        for (page, bytes) in pages {
            self.params.target.put(&page.name(self.target).to_string(), vec![bytes]).await?;
        }
        let id = self.id(number + 1);
        self.params
            .target
            .put(&ObjectName::manifest(self.target, id).to_string(), vec![manifest.encode()])
            .await?;
        Ok(manifest.pointer(id, kind, start, uploaded_at))
    }
}

/// Gives the producers of `chunk` ids that no client has. A broker derives the producer state of a downloaded log from
/// its batches, and would take a running producer's first batches for retries. Transactions still need their ids.
fn retire_producers(chunk: Chunk) -> Chunk {
    let mut batches = BytesMut::with_capacity(chunk.batches.len());
    for (mut header, batch) in complete_batches(chunk.batches) {
        if header.has_producer_id() {
            header.producer_id.0 |= RETIRED_PRODUCER_BIT;
            header.update_crc(&batch[HEADER_BYTES..]);
        }
        batches.extend_from_slice(&header.encode());
        batches.extend_from_slice(&batch[HEADER_BYTES..]);
    }
    let ChunkFooter { start, end, mut aborted, .. } = chunk.footer;
    aborted.iter_mut().for_each(|range| range.producer_id.0 |= RETIRED_PRODUCER_BIT);
    let mut retired = Chunk::from_batches(start, &batches.freeze(), BLOCK_BYTES, |_, _| {})
        .unwrap_or(Chunk::lost(start, end));
    retired.footer.aborted = aborted;
    retired
}
