//! Reads manifests and chunks from the simulated bucket, and compares them with the committed log.

use super::store::BucketObjects;
use bytes::Bytes;
use highwater_core::batch::{BatchContent, BatchHeader, TransactionMarker, complete_batches, is_crc_valid};
use highwater_core::ids::{Offset, TopicPartition};
use highwater_core::tier::{ManifestPointer, ProducerSnapshot};
use highwater_tier::chunk::{AbortedRange, ChunkFooter};
use highwater_tier::manifest::{Manifest, ManifestEntry, ManifestPage};
use highwater_tier::memory::slice_range;
use highwater_tier::names::ObjectName;

/// A committed batch, as the simulator records it for its invariant checks. It omits the records, which the
/// header's checksum identifies.
#[derive(Clone, Copy, Debug)]
pub struct CommittedBatch {
    /// The batch header, with the offset and leader epoch that the log assigned.
    pub header: BatchHeader,
    /// The kind of batch: data records, a transaction marker or another control batch.
    pub content: BatchContent,
}

/// The committed batches of one partition, recorded by the simulator independently of the object store. The
/// uploaded chunks (objects of record batches) are compared with them.
#[derive(Clone, Copy, Debug)]
pub struct ChunkHistory<'a> {
    /// All committed batches from offset 0 on, in order.
    pub batches: &'a [CommittedBatch],
    /// Whether compaction may have removed records and batches.
    pub is_compacted: bool,
}

impl<'a> ChunkHistory<'a> {
    /// Returns the batches that contain a record at or after offset `from`.
    pub fn batches_from(self, from: Offset) -> &'a [CommittedBatch] {
        &self.batches[self.batches.partition_point(|batch| batch.header.next_offset() <= from)..]
    }

    /// Returns the batches that overlap the offset range `from..until`.
    pub fn batches_in_range(self, from: Offset, until: Offset) -> &'a [CommittedBatch] {
        let later = self.batches_from(from);
        &later[..later.partition_point(|batch| batch.header.base_offset < until)]
    }

    /// Returns the outcome of a batch's transaction, which is the next marker of the same producer, or `None`
    /// if the transaction is still open.
    pub fn outcome_of(self, batch: &BatchHeader) -> Option<TransactionMarker> {
        self.batches_from(batch.next_offset()).iter().find_map(|later| match later.content {
            BatchContent::Marker(marker, _) if later.header.producer_id == batch.producer_id => Some(marker),
            _ => None,
        })
    }
}

fn object_body(objects: &BucketObjects, name: ObjectName) -> Result<&Bytes, String> {
    objects.get(&name.to_string()).ok_or_else(|| format!("the store lacks {name}"))
}

/// A partition's manifest (the list of its uploaded objects), read from the bucket together with all its pages,
/// the objects that hold its older entries.
#[derive(Debug)]
pub struct StoredManifest {
    /// The names of all objects that make up the partition's tiered log: the manifest, its pages of older
    /// entries, and the chunks that hold the record batches.
    pub names: Vec<ObjectName>,
    /// The manifest's entries for chunks (objects of record batches), in offset order and without gaps. Reading
    /// the manifest does not check that the chunk objects exist.
    pub chunks: Vec<ManifestEntry>,
    /// The leader epochs and producer state at the manifest's end offset.
    pub producer_snapshot: ProducerSnapshot,
}

impl StoredManifest {
    /// Reads the manifest (the list of a partition's uploaded objects) that the metadata entry `pointer` names,
    /// with all its pages. Checks that the listed chunks of batches are contiguous and match the chunk count
    /// and byte total in `pointer`. The result is empty if `pointer` names no manifest.
    pub fn read(
        objects: &BucketObjects,
        partition: TopicPartition,
        pointer: &ManifestPointer,
    ) -> Result<Self, String> {
        let Some(id) = pointer.manifest else {
            return Ok(Self {
                names: Vec::new(),
                chunks: Vec::new(),
                producer_snapshot: ProducerSnapshot::empty(pointer.end),
            });
        };
        let name = ObjectName::manifest(partition, id);
        let Manifest { entries, producer_snapshot } = Manifest::decode(object_body(objects, name)?, pointer)
            .map_err(|error| format!("{name}: {error}"))?;
        let mut manifest = Self { names: vec![name], chunks: Vec::new(), producer_snapshot };
        manifest.add_entries(objects, partition, &entries)?;
        if let Some(pair) = manifest.chunks.windows(2).find(|pair| pair[0].end != pair[1].start) {
            return Err(format!(
                "{name}: a chunk ends at {}, but the next starts at {}",
                pair[0].end, pair[1].start
            ));
        }
        let totals =
            (manifest.chunks.len() as u64, manifest.chunks.iter().map(|chunk| chunk.bytes).sum::<u64>());
        if totals != (pointer.chunks, pointer.bytes) {
            return Err(format!("{name} has {totals:?} chunks and bytes, but its pointer is {pointer:?}"));
        }
        Ok(manifest)
    }

    fn add_entries(
        &mut self,
        objects: &BucketObjects,
        partition: TopicPartition,
        entries: &[ManifestEntry],
    ) -> Result<(), String> {
        for entry in entries {
            let name = entry.name(partition);
            self.names.push(name);
            if entry.is_chunk() {
                self.chunks.push(*entry);
            } else {
                let page = ManifestPage::decode(object_body(objects, name)?, entry);
                self.add_entries(
                    objects,
                    partition,
                    &page.map_err(|error| format!("{name}: {error}"))?.entries,
                )?;
            }
        }
        Ok(())
    }

    /// Checks that the store contains the manifest and all its pages and chunks.
    pub fn check_objects_exist(&self, objects: &BucketObjects) -> Result<(), String> {
        self.names.iter().try_for_each(|name| object_body(objects, *name).map(drop))
    }
}

/// A chunk (an object of consecutive record batches) that was read from the bucket and whose checksums are
/// valid.
#[derive(Debug)]
pub struct StoredChunk {
    /// The name of the chunk's object.
    pub name: ObjectName,
    pub footer: ChunkFooter,
    pub batches: Vec<(BatchHeader, Bytes)>,
}

impl StoredChunk {
    /// Reads the chunk that a manifest entry references, and verifies its checksums.
    pub fn read(
        objects: &BucketObjects,
        partition: TopicPartition,
        entry: &ManifestEntry,
    ) -> Result<Self, String> {
        let name = entry.name(partition);
        let body = object_body(objects, name)?;
        let footer = ChunkFooter::decode(&slice_range(body, Some(entry.footer_range())), entry);
        let footer = footer.map_err(|error| format!("{name}: {error}"))?;
        let mut batches = Vec::new();
        for block in &footer.blocks {
            let bytes = slice_range(body, Some(block.range()));
            block.check(&bytes).map_err(|error| format!("{name}: {error}"))?;
            batches.extend(complete_batches(bytes));
        }
        if let Some((header, _)) = batches.iter().find(|(_, bytes)| !is_crc_valid(bytes)) {
            return Err(format!(
                "{name}: the batch at offset {} was damaged before its upload",
                header.base_offset
            ));
        }
        Ok(Self { name, footer, batches })
    }

    /// Checks that the uploaded object contains exactly the committed batches of its offset range. In a
    /// compacted topic, batches may be missing or have fewer records. A placeholder object for lost records
    /// contains no batches.
    pub fn check_matches_committed(&self, history: ChunkHistory<'_>) -> Result<(), String> {
        let Self { name, footer: ChunkFooter { start, end, .. }, .. } = self;
        let committed = history.batches_in_range(*start, *end);
        for (header, _) in &self.batches {
            let expected = history.batches_from(header.base_offset).first().map(|expected| expected.header);
            let identity =
                |header: &BatchHeader| (header.base_offset, header.leader_epoch, header.producer_id);
            let is_cleaned =
                history.is_compacted && expected.as_ref().map(identity) == Some(identity(header));
            if expected != Some(*header) && !is_cleaned {
                return Err(format!("{name} has {header:?}, but the committed batch is {expected:?}"));
            }
        }
        if self.batches.len() != committed.len() && !history.is_compacted && !self.footer.is_lost() {
            let (actual_count, expected_count) = (self.batches.len(), committed.len());
            return Err(format!(
                "{name} has {actual_count} of the {expected_count} batches from offset {start} to {end}"
            ));
        }
        Ok(())
    }

    /// Whether the chunk's footer marks `batch` as part of an aborted transaction.
    pub fn is_aborted(&self, batch: &BatchHeader) -> bool {
        let covers = |range: &AbortedRange| {
            range.producer_id == batch.producer_id
                && (range.first_offset..range.last_offset).contains(&batch.last_offset())
        };
        batch.attributes.is_transactional() && self.footer.aborted.iter().any(covers)
    }

    /// Checks that the transaction of each data batch in this chunk (an uploaded object of record batches) has
    /// ended in `history`. The chunk's footer must mark a batch as aborted if and only if its transaction was
    /// aborted.
    pub fn check_transaction_outcomes(&self, history: ChunkHistory<'_>) -> Result<(), String> {
        for (header, _) in &self.batches {
            let has_records = !header.attributes.is_control() && header.record_count > 0;
            if !header.attributes.is_transactional() || !has_records {
                continue;
            }
            let problem = match (history.outcome_of(header), self.is_aborted(header)) {
                (Some(TransactionMarker::Commit), false) | (Some(TransactionMarker::Abort), true) => continue,
                (None, _) => "is still open",
                (Some(TransactionMarker::Commit), true) => "is committed, but the chunk marks it as aborted",
                (Some(TransactionMarker::Abort), false) => {
                    "is aborted, but the chunk does not mark it as aborted"
                }
            };
            return Err(format!("{}: the transaction at offset {} {problem}", self.name, header.base_offset));
        }
        Ok(())
    }
}
