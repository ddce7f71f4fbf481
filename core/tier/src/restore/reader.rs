//! Reads and verifies the stored objects of one partition for a restore, and records the damage that it finds.

use super::{ChunkExcerpt, PlannedObject, RepairObjects, RestoreProgress};
use crate::chunk::{Chunk, ChunkFooter};
use crate::manifest::{Manifest, ManifestEntry, ManifestPage, entry_at};
use crate::names::ObjectName;
use crate::sealed::FormatError;
use crate::store::{Store, StoreError, StoreErrorKind};
use bytes::Bytes;
use highwater_core::batch::parse_replicated_batches;
use highwater_core::ids::{Offset, PartitionIndex, TopicPartition};
use highwater_core::tier::{ManifestPointer, ObjectId};
use std::fmt;
use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;

/// The maximum number of attempts to read an object during a restore. A checksum error or an unavailable store
/// is retried, because the failure may be transient.
pub(crate) const READ_ATTEMPTS: usize = 3;

/// An object of a backup that is missing or cannot be read, with the offsets that are affected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DamagedObject {
    pub topic: String,
    pub partition: PartitionIndex,
    /// The offsets that cannot be read without the object.
    pub offsets: Range<Offset>,
    pub object: ObjectName,
    /// A description of the damage, for the operator.
    pub reason: String,
}

impl fmt::Display for DamagedObject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { topic, partition, offsets, object, reason } = self;
        write!(
            f,
            "{topic}-{partition}, offsets {} to {}: {object}: {reason}",
            offsets.start,
            offsets.end.plus(-1)
        )
    }
}

/// Reads and verifies the stored objects of one partition. For a damaged or missing object, each read method
/// returns `None` and adds an entry to `damage`.
pub(super) struct PartitionObjectReader<'a> {
    pub(super) store: &'a dyn Store,
    /// The objects that the restore plan has created but not yet written to the store. The reader serves them
    /// from memory.
    pub(super) unwritten: &'a RepairObjects,
    pub(super) progress: &'a RestoreProgress,
    pub(super) topic: &'a str,
    pub(super) partition: TopicPartition,
    pub(super) damage: Vec<DamagedObject>,
}

impl<'a> PartitionObjectReader<'a> {
    pub(super) const fn new(
        store: &'a dyn Store,
        unwritten: &'a RepairObjects,
        progress: &'a RestoreProgress,
        topic: &'a str,
        partition: TopicPartition,
    ) -> Self {
        Self { store, unwritten, progress, topic, partition, damage: Vec::new() }
    }

    /// Reads a manifest that no backup names, for the records from offset `from` on.
    pub(super) async fn unreferenced_manifest(
        &mut self,
        id: ObjectId,
        from: Offset,
    ) -> Result<Option<Manifest>, StoreError> {
        let name = ObjectName::manifest(self.partition, id);
        self.read(name, None, from..from.plus(1), &|bytes| Manifest::decode_unreferenced(bytes)).await
    }

    /// Returns the chunks under `entries` that end after `start`. An unreadable page stays as an entry.
    pub(super) async fn flatten(
        &mut self,
        entries: &[ManifestEntry],
        start: Offset,
    ) -> Result<Vec<ManifestEntry>, StoreError> {
        let mut flattened = Vec::new();
        let mut pending = Vec::from_iter(entries.iter().rev().copied());
        while let Some(entry) = pending.pop() {
            if entry.end <= start {
                continue;
            }
            let page = if entry.is_chunk() { None } else { self.page(&entry).await? };
            match page {
                Some(page) => pending.extend(page.entries.into_iter().rev()),
                None => flattened.push(entry),
            }
        }
        Ok(flattened)
    }

    pub(super) async fn manifest(
        &mut self,
        id: ObjectId,
        pointer: &ManifestPointer,
    ) -> Result<Option<Manifest>, StoreError> {
        let name = ObjectName::manifest(self.partition, id);
        self.read(name, None, pointer.start..pointer.end, &|bytes| Manifest::decode(bytes, pointer)).await
    }

    pub(super) async fn page(&mut self, entry: &ManifestEntry) -> Result<Option<ManifestPage>, StoreError> {
        self.read(entry.name(self.partition), None, entry.start..entry.end, &|bytes| {
            ManifestPage::decode(bytes, entry)
        })
        .await
    }

    /// Reads and verifies the chunk that `entry` references, and returns its batches and its footer. If the
    /// chunk is damaged or missing, records the damage and returns `None`.
    pub(super) async fn chunk(&mut self, entry: &ManifestEntry) -> Result<Option<Chunk>, StoreError> {
        match self.unwritten.get(&entry.name(self.partition)) {
            Some(PlannedObject::Excerpt(excerpt)) => self.excerpt(excerpt).await,
            _ => self.encoded_chunk(entry).await,
        }
    }

    /// Reads the source of `excerpt`, and builds the excerpt from it.
    pub(super) async fn excerpt(&mut self, excerpt: &ChunkExcerpt) -> Result<Option<Chunk>, StoreError> {
        Ok(self.encoded_chunk(&excerpt.source).await?.map(|source| excerpt.build(&source)))
    }

    async fn encoded_chunk(&mut self, entry: &ManifestEntry) -> Result<Option<Chunk>, StoreError> {
        let decode = |object: &Bytes| {
            let batch_bytes = usize::try_from(entry.bytes).unwrap_or(usize::MAX);
            let (batches, footer) = object.split_at_checked(batch_bytes).ok_or(FormatError::Checksum)?;
            let footer = ChunkFooter::decode(footer, entry)?;
            for block in &footer.blocks {
                // Decoding the footer has verified that its blocks add up to the entry's size.
                block.check(&batches[block.position as usize..][..block.bytes as usize])?;
            }
            Ok(Chunk { batches: object.slice(..batch_bytes), footer })
        };
        // Requesting one extra byte detects an object that is too long without reading all of it.
        let range = 0..entry.footer_range().end.saturating_add(1);
        self.read(entry.name(self.partition), Some(range), entry.start..entry.end, &decode).await
    }

    /// Like [`Self::chunk`], but returns only the batches, and also verifies them as a downloading broker will.
    /// Older releases uploaded batches that were already damaged, under a block checksum that is valid.
    pub(super) async fn verified_batches(
        &mut self,
        entry: &ManifestEntry,
    ) -> Result<Option<Bytes>, StoreError> {
        let Some(Chunk { batches, .. }) = self.chunk(entry).await? else { return Ok(None) };
        if let Err(error) = parse_replicated_batches(&batches) {
            let reason = format!("it was uploaded with damage: {error}");
            self.record_damage(entry.name(self.partition), entry.start..entry.end, reason);
            return Ok(None);
        }
        Ok(Some(batches))
    }

    /// Passes the batches of each intact chunk under `pointer` to `replay`, in order. An error of `replay` counts as
    /// damage to that chunk.
    pub(super) async fn replay_log<E: ToString>(
        &mut self,
        pointer: &ManifestPointer,
        mut replay: impl FnMut(&Bytes) -> Result<(), E>,
    ) -> Result<(), StoreError> {
        if let Some(id) = pointer.manifest
            && let Some(manifest) = self.manifest(id, pointer).await?
        {
            for entry in self.flatten(&manifest.entries, pointer.start).await? {
                if entry.is_chunk()
                    && let Some(batches) = self.verified_batches(&entry).await?
                    && let Err(reason) = replay(&batches)
                {
                    self.record_damage(
                        entry.name(self.partition),
                        entry.start..entry.end,
                        reason.to_string(),
                    );
                }
            }
        }
        Ok(())
    }

    /// Reads the footer of the chunk that contains `offset`, descending from `entries` through manifest pages.
    /// Returns `None` if an object is damaged or missing, or if the chunk has expired.
    pub(super) async fn footer_at(
        &mut self,
        entries: &[ManifestEntry],
        offset: Offset,
    ) -> Result<Option<ChunkFooter>, StoreError> {
        let Some(mut entry) = entry_at(entries, offset).copied().filter(|entry| entry.start <= offset) else {
            return Ok(None);
        };
        while !entry.is_chunk() {
            let Some(page) = self.page(&entry).await? else { return Ok(None) };
            entry = *entry_at(&page.entries, offset).expect("a page covers the offsets of its entry");
        }
        let (name, offsets) = (entry.name(self.partition), entry.start..entry.end);
        if self.unwritten.contains_key(&name) {
            return Ok(self.chunk(&entry).await?.map(|chunk| chunk.footer));
        }
        // The extra byte ensures that the requested range is never empty.
        let range = entry.bytes..entry.footer_range().end.saturating_add(1);
        self.read(name, Some(range), offsets, &|bytes| ChunkFooter::decode(bytes, &entry)).await
    }

    pub(super) fn record_damage(&mut self, object: ObjectName, offsets: Range<Offset>, reason: String) {
        if self.damage.iter().any(|recorded| recorded.object == object) {
            return;
        }
        let (topic, partition) = (self.topic.to_owned(), self.partition.partition);
        self.damage.push(DamagedObject { topic, partition, offsets, object, reason });
    }

    async fn read<T>(
        &mut self,
        name: ObjectName,
        range: Option<Range<u64>>,
        offsets: Range<Offset>,
        decode: &(dyn Fn(&Bytes) -> Result<T, FormatError> + Sync),
    ) -> Result<Option<T>, StoreError> {
        if let Some(PlannedObject::Encoded(parts)) = self.unwritten.get(&name) {
            return Ok(Some(
                decode(&parts.concat().into())
                    .expect("an unwritten repair object is read in full and is intact"),
            ));
        }
        let mut attempts_left = READ_ATTEMPTS;
        let reason = loop {
            attempts_left -= 1;
            match self.store.get(&name.to_string(), range.clone()).await {
                Ok(bytes) => match decode(&bytes) {
                    Ok(value) => {
                        self.progress.objects.fetch_add(1, Relaxed);
                        self.progress.bytes.fetch_add(bytes.len() as u64, Relaxed);
                        return Ok(Some(value));
                    }
                    Err(FormatError::Checksum) if attempts_left > 0 => {}
                    Err(error) => break error.to_string(),
                },
                Err(error) if error.kind == StoreErrorKind::NotFound => break "it is missing".to_owned(),
                Err(error) if error.kind == StoreErrorKind::Archived => break error.message,
                Err(error) if error.kind == StoreErrorKind::Unavailable && attempts_left > 0 => {}
                Err(error) => return Err(StoreError::new(error.kind, format!("{name}: {error}"))),
            }
        };
        self.record_damage(name, offsets, reason);
        Ok(None)
    }
}
