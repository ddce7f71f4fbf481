//! Copies the objects that a restore plan references to another store or another topic id.
//!
//! Garbage collection classifies an object by its name, so each copy is named for the target cluster, and the
//! manifests are rebuilt.

use super::partition::PAGE_ENTRIES;
use super::reader::PartitionObjectReader;
use super::{DamagedObject, RestoreOptions, RestorePlan, RestoreProgress};
use crate::chunk::Chunk;
use crate::manifest::{Manifest, ManifestEntry};
use crate::names::ObjectName;
use crate::parallel;
use crate::store::{Store, StoreError};
use highwater_core::ids::{LeaderEpoch, TopicId, TopicPartition};
use highwater_core::tier::{ManifestPointer, ObjectId};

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
}

impl RestorePlan {
    /// Assigns a new id to the plan's only topic, so that the restored topic can coexist with the original.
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
    pub async fn copy(&mut self, params: CopyParams<'_>) -> Result<(), StoreError> {
        let jobs = self.jobs(params);
        let mut damage = Vec::new();
        let reads = Vec::from_iter(jobs.iter().map(|job| Box::pin(job.read_flattened_manifest())));
        let mut manifests = Vec::new();
        for (manifest, new_damage) in parallel::try_join_all(reads.into_iter()).await? {
            damage.extend(new_damage);
            manifests.push(manifest);
        }
        let chunks = jobs.iter().zip(&manifests).flat_map(|(job, manifest)| {
            let entries = manifest.iter().flat_map(|manifest| &manifest.entries);
            entries.zip(0..).map(move |(entry, number)| Box::pin(job.copy_chunk(*entry, number)))
        });
        let (copies, new_damage): (Vec<ManifestEntry>, Vec<Vec<DamagedObject>>) =
            parallel::try_join_all(chunks).await?.into_iter().unzip();
        damage.extend(new_damage.into_iter().flatten());

        let mut copies = copies.into_iter();
        let writes = jobs.iter().zip(manifests).map(|(job, manifest)| {
            let count = manifest.as_ref().map_or(0, |manifest| manifest.entries.len());
            Box::pin(job.write_manifest(manifest, copies.by_ref().take(count).collect()))
        });
        let pointers = parallel::try_join_all(writes).await?;
        let indexes = Vec::from_iter(jobs.iter().map(|job| job.restoration_index));
        for ((topic, partition), pointer) in indexes.into_iter().zip(pointers) {
            self.restoration.topics[topic].partitions[partition].pointer = Some(pointer);
        }
        damage.retain(|new_damage| self.damage.iter().all(|reported| reported.object != new_damage.object));
        self.damage.extend(damage);
        self.repairs.clear();
        Ok(())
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
                });
            }
        }
        jobs
    }
}

impl PartitionCopyJob<'_> {
    fn reader(&self) -> PartitionObjectReader<'_> {
        PartitionObjectReader {
            store: self.params.source,
            unwritten: &self.plan.repairs,
            progress: self.params.progress,
            topic: &self.plan.restoration.topics[self.restoration_index.0].name,
            partition: self.source,
            damage: Vec::new(),
        }
    }

    fn id(&self, number: u64) -> ObjectId {
        let RestoreOptions { generation, metadata_offset, random, .. } = self.params.options;
        let (version, leader_epoch) = (self.pointer.version, self.leader_epoch);
        ObjectId { generation, version, leader_epoch, metadata_offset, random: random.wrapping_add(number) }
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
        let mut pending_entries = Vec::from_iter(manifest.entries.drain(..).rev());
        while let Some(entry) = pending_entries.pop() {
            if entry.end <= self.pointer.start {
                continue;
            }
            let page = if entry.is_chunk() { None } else { reader.page(&entry).await? };
            match page {
                Some(page) => pending_entries.extend(page.entries.into_iter().rev()),
                None => manifest.entries.push(entry),
            }
        }
        Ok((Some(manifest), reader.damage))
    }

    async fn copy_chunk(
        &self,
        entry: ManifestEntry,
        number: u64,
    ) -> Result<(ManifestEntry, Vec<DamagedObject>), StoreError> {
        let mut reader = self.reader();
        let read = if entry.is_chunk() { reader.chunk(&entry).await? } else { None };
        let chunk = match read {
            Some((batches, footer)) => Chunk { batches, footer },
            None => Chunk::lost(entry.start, entry.end),
        };
        let (copy, parts) = chunk.seal(self.id(number), entry.retention_timestamp);
        self.params.target.put(&copy.name(self.target).to_string(), parts).await?;
        Ok((copy, reader.damage))
    }

    async fn write_manifest(
        &self,
        old: Option<Manifest>,
        chunks: Vec<ManifestEntry>,
    ) -> Result<ManifestPointer, StoreError> {
        let ManifestPointer { version, kind, start, end, uploaded_at, .. } = self.pointer;
        let Some(old) = old else { return Ok(ManifestPointer::empty(version, kind, end)) };
        let mut number = chunks.len() as u64;
        let mut manifest = Manifest { entries: Vec::new(), producer_snapshot: old.producer_snapshot };
        for chunk in chunks {
            manifest.producer_snapshot.end = chunk.end;
            let new_id = || {
                number += 1;
                self.id(number)
            };
            for (page, bytes) in manifest.push(chunk, PAGE_ENTRIES, new_id) {
                self.params.target.put(&page.name(self.target).to_string(), vec![bytes]).await?;
            }
        }
        let id = self.id(number + 1);
        self.params
            .target
            .put(&ObjectName::manifest(self.target, id).to_string(), vec![manifest.encode()])
            .await?;
        Ok(manifest.pointer(id, kind, start, uploaded_at))
    }
}
