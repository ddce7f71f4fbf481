//! Tracks and audits the chunks that each partition's newest manifest pointer references. Combines them with a
//! replica's local log to reconstruct the complete log.

use super::{RunStore, partition_key};
use crate::shared::check::dump::{DumpedBatch, LogDump};
use crate::shared::tier::{BucketAudit, BucketObjects, OracleFailure, StoredChunk};
use crate::whole::client::SimWorld;
use crate::whole::machine::COMPACTED_TOPICS;
use highwater_broker::partition::Partition;
use highwater_core::ids::{Offset, TopicPartition};
use highwater_core::metadata::MetadataImage;
use highwater_core::sorted::SortedMap;
use highwater_core::tier::{ManifestPointer, ObjectId};
use highwater_tier::manifest::ManifestEntry;
use std::sync::Arc;

/// The batches of a chunk (one uploaded object), each with a flag that is `true` if the chunk marks the batch
/// as part of an aborted transaction.
type ChunkBatches = Vec<(Arc<DumpedBatch>, bool)>;

/// The decoded batches that the object store holds for each partition, according to the partition's current
/// manifest.
#[derive(Debug, Default)]
pub(crate) struct StoredLogs {
    audit: BucketAudit,
    /// Whether the cluster was restored from the object store. If so, the first manifest of each partition
    /// lists objects that the lost cluster wrote.
    is_restored: bool,
    /// The decoded chunks (uploaded objects of record batches) that each partition's current manifest lists, by
    /// start offset and object id.
    chunks: SortedMap<TopicPartition, SortedMap<(Offset, ObjectId), ChunkBatches>>,
}

impl StoredLogs {
    /// Returns the empty state for a cluster that is about to be restored from the store.
    pub(super) fn for_restored_cluster() -> Self {
        Self { is_restored: true, ..Self::default() }
    }

    /// Returns the newest manifest pointer (the metadata entry that names the partition's current manifest)
    /// seen on any node, or `ManifestPointer::NONE` if none was seen.
    pub(crate) fn pointer(&self, id: TopicPartition) -> ManifestPointer {
        self.audit.last_checked_pointer(id).copied().unwrap_or(ManifestPointer::NONE)
    }

    /// Returns the uploaded batches that the partition's current manifest lists, each with whether the store
    /// marks it as aborted.
    pub(crate) fn batches(&self, id: TopicPartition) -> impl Iterator<Item = &(Arc<DumpedBatch>, bool)> {
        self.chunks.get(&id).into_iter().flat_map(SortedMap::values).flatten()
    }

    fn update_chunks(
        &mut self,
        objects: &BucketObjects,
        id: TopicPartition,
        entries: &[ManifestEntry],
    ) -> Result<(), String> {
        let mut previous = self.chunks.remove(&id).unwrap_or_default();
        let current = self.chunks.entry(id).or_default();
        for entry in entries {
            let batches = match previous.remove(&(entry.start, entry.id)) {
                Some(batches) => batches,
                None => decode(&StoredChunk::read(objects, id, entry)?)?,
            };
            current.insert((entry.start, entry.id), batches);
        }
        Ok(())
    }

    /// Returns the offset of each key's newest committed record in the partition's stored chunks.
    fn newest_offsets_by_key(&self, id: TopicPartition) -> SortedMap<bytes::Bytes, i64> {
        let committed = self.batches(id).filter(|(_, is_aborted)| !is_aborted);
        committed.flat_map(|(batch, _)| &batch.keys).map(|(key, offset, _)| (key.clone(), *offset)).collect()
    }
}

fn decode(chunk: &StoredChunk) -> Result<ChunkBatches, String> {
    let decoded = chunk.batches.iter().map(|(header, bytes)| {
        let batch = DumpedBatch::decode(*header, bytes.clone())
            .map_err(|error| format!("{}: {error}", chunk.name))?;
        Ok((Arc::new(batch), chunk.is_aborted(header)))
    });
    decoded.collect()
}

impl RunStore {
    /// Audits each new manifest pointer in `image`, the metadata entry that names a partition's current
    /// manifest: the listed objects must exist and match the committed log (O70, O72, O75). Forgets the
    /// partitions that no longer have a pointer.
    pub(crate) fn follow_image(&self, world: &SimWorld, image: &MetadataImage) {
        for (id, pointer) in image.pointers() {
            let topic = image.topic_by_id(id.topic_id).expect("a pointer belongs to a topic");
            self.follow_pointer(world, &topic.name, id, pointer);
        }
        let mut stored = self.stored();
        stored.audit.retain(image);
        stored.chunks.retain(|id, _| image.pointer(*id).is_some());
    }

    /// Checks that no partition's current manifest references an object that was deleted from the store since
    /// the last call (O72).
    pub(crate) fn check_deletions(&self, world: &SimWorld) {
        let deleted = self.model.lock().take_deleted();
        let verdict = deleted.iter().try_for_each(|name| self.stored().audit.check_deletion(name));
        let mut history = world.history();
        history.totals.store.garbage_collected += deleted.len() as u64;
        if let Err((oracle, description)) = verdict {
            history.record_verdict(oracle, Err(description));
        }
    }

    fn follow_pointer(&self, world: &SimWorld, topic: &str, id: TopicPartition, pointer: &ManifestPointer) {
        if pointer.version <= self.stored().pointer(id).version {
            return;
        }
        let verdict = self.audit(topic, id, pointer);
        let mut history = world.history();
        history.totals.store.pointers += 1;
        if let Err((oracle, description)) = verdict {
            history.record_verdict(oracle, Err(format!("{topic} {}: {description}", id.partition)));
        }
    }

    fn audit(&self, topic: &str, id: TopicPartition, pointer: &ManifestPointer) -> Result<(), OracleFailure> {
        let (model, logs, mut stored) = (self.model.lock(), self.committed(), self.stored());
        let (log, is_compacted) = (logs.get(&partition_key(id)), COMPACTED_TOPICS.contains(&topic));
        // New chunks either follow the old ones, or replace them from the log start on.
        let compared_from = stored.pointer(id).end.0;
        let is_from_lost_cluster = stored.is_restored && stored.pointer(id).version == 0;
        let log = if is_from_lost_cluster { None } else { log };
        let history = log
            .filter(|log| !is_compacted && log.contiguous_from <= compared_from)
            .map(|log| log.chunk_history());
        let Some(manifest) = stored.audit.check_pointer(model.objects(), id, pointer, history)? else {
            return Ok(());
        };
        stored
            .update_chunks(model.objects(), id, &manifest.chunks)
            .map_err(|description| ("O72", description))?;
        match log {
            Some(log) if is_compacted && pointer.has_records() => {
                let lost = Vec::from_iter(
                    manifest.chunks.iter().filter_map(|chunk| chunk.lost_offsets(pointer.start)),
                );
                log.check_values_at(pointer.end.0, &stored.newest_offsets_by_key(id), &lost).map_err(
                    |description| {
                        ("O75", format!("version {} of its backup: {description}", pointer.version))
                    },
                )
            }
            _ => Ok(()),
        }
    }

    /// Returns a replica's log from its log start: the batches that only the store has, followed by the `local`
    /// log.
    pub(crate) fn complete_log(&self, world: &SimWorld, partition: &Partition, local: &LogDump) -> LogDump {
        let id = partition.id();
        let Ok((replica_pointer, log_start)) =
            partition.inspect(|replica, _| (*replica.pointer(), replica.log_start()))
        else {
            return local.clone();
        };
        // A single node commits a pointer without waiting for peers, so its pointer may be newer than the last
        // poll.
        if world.hosts.len() == 1 {
            self.follow_pointer(world, partition.topic(), id, &replica_pointer);
        }
        let stored = self.stored();
        let pointer = stored.pointer(id);
        // A replica that was just opened has no pointer yet, and knows only its local log start.
        let start = if replica_pointer.version == 0 { pointer.start } else { pointer.start.max(log_start) }.0;
        if !pointer.is_tiered() || local.start <= start || pointer.end.0 < local.start {
            return local.clone();
        }
        let first_local = local.batches.first().map_or(local.start, |batch| batch.header.base_offset.0);
        let is_cold = |batch: &Arc<DumpedBatch>| {
            start < batch.header.next_offset().0 && batch.header.base_offset.0 < first_local
        };
        let cold = stored.batches(id).map(|(batch, _)| batch.clone()).filter(is_cold);
        LogDump { start, batches: cold.chain(local.batches.iter().cloned()).collect(), ..local.clone() }
    }
}
