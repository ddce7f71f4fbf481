//! The manifest of a partition's chunks: a tree of immutable objects.
//!
//! ```text
//!  pointer ──▶ manifest { chunk, chunk, page, page, chunk, chunk, producer snapshot }
//!                                        └──▶ page { chunk, chunk, ... }
//! ```
//!
//! New chunks are appended to the root, and a full run of entries of equal height moves into a manifest page.
//! Retention removes entries from the front, and moves a page's entries back into the root when it reaches that
//! page. The root therefore grows logarithmically with the number of chunks, and no page is written twice. The
//! root's first entry is always a chunk.

use crate::names::{ObjectKind, ObjectName};
use crate::sealed::{self, EnvelopeTag, FormatError};
use bytes::Bytes;
use highwater_core::ids::{Offset, TopicPartition};
use highwater_core::tier::{ManifestPointer, ObjectId, OldestChunk, PointerKind, ProducerSnapshot};
use highwater_core::time::Timestamp;
use serde::{Deserialize, Serialize};
use std::ops::Range;

const MANIFEST_TAG: EnvelopeTag = *b"HWls";
const PAGE_TAG: EnvelopeTag = *b"HWpg";

/// An entry of a manifest, the tree that lists a partition's uploaded objects. It references either a chunk of
/// record batches, or a page of older entries together with the totals of all chunks below that page.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManifestEntry {
    /// The id of the object that the manifest entry references: a chunk of record batches, or a page of further
    /// entries.
    pub id: ObjectId,
    /// The entry's height in the manifest tree: 0 for a chunk of record batches. A page of further entries is
    /// higher than all of them.
    pub height: u8,
    /// The first offset that the entry covers. It equals the end offset of the preceding entry.
    pub start: Offset,
    /// The end offset of the entry (exclusive).
    pub end: Offset,
    /// The total size of the record batches that the entry covers, in bytes.
    pub bytes: u64,
    /// The size in bytes of the index at the end of the chunk object, or 0 if the entry references a manifest
    /// page.
    pub footer_bytes: u64,
    /// The number of chunks (objects of record batches) that the manifest entry covers: 1 unless it references
    /// a page of further entries.
    pub chunks: u64,
    /// The largest record timestamp in the entry's range.
    pub max_timestamp: Timestamp,
    /// The timestamp from which time-based retention is measured. For a chunk it is `max_timestamp`, or the
    /// upload time if the records have no timestamp. If the topic had the default retention at the upload, it is not
    /// before the records' arrival. For a page of further entries it is the largest value among them.
    pub retention_timestamp: Timestamp,
}

impl ManifestEntry {
    /// Whether the entry references a chunk of record batches rather than a page of further manifest entries.
    pub const fn is_chunk(&self) -> bool {
        self.height == 0
    }

    /// Returns the entry's offsets from `log_start` on, if it references a placeholder for lost records (see
    /// [`ChunkFooter::is_lost`](crate::chunk::ChunkFooter::is_lost)). Returns `None` if no such offsets exist.
    pub fn lost_offsets(&self, log_start: Offset) -> Option<Range<Offset>> {
        let is_placeholder = self.is_chunk() && self.bytes == 0;
        (is_placeholder && self.end > log_start).then(|| self.start.max(log_start)..self.end)
    }

    /// Returns the name of the object that the manifest entry references: a chunk of record batches, or a page
    /// of further entries.
    pub const fn name(&self, partition: TopicPartition) -> ObjectName {
        let kind = if self.is_chunk() { ObjectKind::Chunk } else { ObjectKind::ManifestPage };
        ObjectName { partition, id: self.id, kind }
    }

    /// Returns the byte range of the footer within the chunk object.
    pub const fn footer_range(&self) -> Range<u64> {
        self.bytes..self.bytes.saturating_add(self.footer_bytes)
    }

    /// Builds the parent entry for the manifest page `id`, with the combined offset range and totals of the
    /// page's `entries`. Panics if `entries` is empty.
    pub(crate) fn from_children(id: ObjectId, entries: &[Self]) -> Self {
        let first = Self { id, height: entries[0].height.saturating_add(1), footer_bytes: 0, ..entries[0] };
        entries[1..].iter().fold(first, |total, entry| Self {
            end: entry.end,
            bytes: total.bytes.saturating_add(entry.bytes),
            chunks: total.chunks.saturating_add(entry.chunks),
            max_timestamp: total.max_timestamp.max(entry.max_timestamp),
            retention_timestamp: total.retention_timestamp.max(entry.retention_timestamp),
            ..total
        })
    }
}

/// Returns the first of the offset-ordered `entries` whose end offset is greater than `offset`, or `None` if
/// there is none.
pub fn entry_at(entries: &[ManifestEntry], offset: Offset) -> Option<&ManifestEntry> {
    entries.get(entries.partition_point(|entry| entry.end <= offset))
}

fn check_order(entries: &[ManifestEntry]) -> Result<(), FormatError> {
    let are_ranges_valid = entries.iter().all(|entry| Offset::ZERO <= entry.start && entry.start < entry.end);
    if entries.is_empty() || !are_ranges_valid || !entries.is_sorted_by(|a, b| a.end == b.start) {
        return Err(FormatError::Malformed("its entries do not follow each other"));
    }
    Ok(())
}

/// An object that holds a run of older entries which were moved out of a manifest's root.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManifestPage {
    /// The page's entries, in offset order.
    pub entries: Vec<ManifestEntry>,
}

impl ManifestPage {
    /// Decodes the page that `entry` references, and validates it against `entry`. All children must have a
    /// lower height than `entry`, which guarantees that every traversal of a manifest terminates.
    pub fn decode(bytes: &[u8], entry: &ManifestEntry) -> Result<Self, FormatError> {
        let page: Self = sealed::open(PAGE_TAG, bytes)?;
        check_order(&page.entries)?;
        let are_lower = page.entries.iter().all(|child| child.height < entry.height);
        if !are_lower || ManifestEntry::from_children(entry.id, &page.entries) != *entry {
            return Err(FormatError::Malformed("it is not the page that the manifest names"));
        }
        Ok(page)
    }

    /// Encodes the page as object `id`. Returns its entry for the parent, and the object's contents.
    pub(crate) fn seal(&self, id: ObjectId) -> (ManifestEntry, Bytes) {
        (ManifestEntry::from_children(id, &self.entries), sealed::seal(PAGE_TAG, self))
    }
}

/// The root object of the tree that lists a partition's uploaded chunks of record batches, directly or through
/// pages of older entries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// The entries of the manifest's root object, in offset order and without gaps.
    pub entries: Vec<ManifestEntry>,
    /// The producer state and leader epochs as of the end offset of the last entry.
    pub producer_snapshot: ProducerSnapshot,
}

impl Manifest {
    /// Creates an empty manifest whose first chunk will start at `start`. An empty manifest is never uploaded.
    pub fn empty(start: Offset) -> Self {
        Self { entries: Vec::new(), producer_snapshot: ProducerSnapshot::empty(start) }
    }

    /// Encodes the manifest as the contents of its object.
    pub fn encode(&self) -> Bytes {
        sealed::seal(MANIFEST_TAG, self)
    }

    /// Decodes a manifest's root object, and validates it against the offsets in `pointer`, the entry in the
    /// cluster metadata that references it.
    pub fn decode(bytes: &[u8], pointer: &ManifestPointer) -> Result<Self, FormatError> {
        let manifest = Self::decode_unreferenced(bytes)?;
        if manifest.entries[0].start > pointer.start || manifest.producer_snapshot.end != pointer.end {
            return Err(FormatError::Malformed("it is not the list that the pointer names"));
        }
        Ok(manifest)
    }

    /// Decodes a manifest's root object for which the caller has no pointer.
    pub fn decode_unreferenced(bytes: &[u8]) -> Result<Self, FormatError> {
        let manifest: Self = sealed::open(MANIFEST_TAG, bytes)?;
        check_order(&manifest.entries)?;
        let end = manifest.entries[manifest.entries.len() - 1].end;
        if !manifest.entries[0].is_chunk() || manifest.producer_snapshot.end != end {
            return Err(FormatError::Malformed("its entries do not match its producer snapshot"));
        }
        Ok(manifest)
    }

    /// Returns the total size of the record batches in all chunks, in bytes.
    pub fn bytes(&self) -> u64 {
        self.entries.iter().fold(0, |sum, entry| sum.saturating_add(entry.bytes))
    }

    /// Appends the entry of an uploaded chunk, whose batches the caller has already applied to
    /// `producer_snapshot`.
    ///
    /// Whenever the root ends with `page_entries` entries of equal height, not counting its first entry, they
    /// move into a new page. Returns the entry and encoded object of each new page. The caller must upload
    /// those pages before the manifest.
    ///
    /// # Panics
    /// If `page_entries` is below 2, if the chunk does not start where the last entry ends, or if the producer
    /// snapshot does not end where the chunk ends.
    #[must_use]
    pub fn push(
        &mut self,
        chunk: ManifestEntry,
        page_entries: usize,
        mut new_id: impl FnMut() -> ObjectId,
    ) -> Vec<(ManifestEntry, Bytes)> {
        assert!(page_entries >= 2, "a page must hold at least two entries");
        assert!(self.entries.last().is_none_or(|last| last.end == chunk.start), "chunks must be contiguous");
        assert_eq!(self.producer_snapshot.end, chunk.end, "the producer snapshot must end with the chunk");
        self.entries.push(chunk);
        let mut pages = Vec::new();
        loop {
            let height = self.entries[self.entries.len() - 1].height;
            let run = self.entries[1..].iter().rev().take_while(|entry| entry.height == height).count();
            if run < page_entries {
                return pages;
            }
            let page = ManifestPage { entries: self.entries.split_off(self.entries.len() - run) };
            let (entry, bytes) = page.seal(new_id());
            self.entries.push(entry);
            pages.push((entry, bytes));
        }
    }

    /// Builds the manifest of contiguous `chunks`, which end where `producer_snapshot` ends. Also returns its pages,
    /// as [`Manifest::push`] does.
    pub(crate) fn from_chunks(
        chunks: impl IntoIterator<Item = ManifestEntry>,
        producer_snapshot: ProducerSnapshot,
        page_entries: usize,
        mut new_id: impl FnMut() -> ObjectId,
    ) -> (Self, Vec<(ManifestEntry, Bytes)>) {
        let end = producer_snapshot.end;
        let mut manifest = Self { entries: Vec::new(), producer_snapshot };
        let mut pages = Vec::new();
        for chunk in chunks {
            manifest.producer_snapshot.end = chunk.end;
            pages.extend(manifest.push(chunk, page_entries, &mut new_id));
        }
        assert_eq!(manifest.producer_snapshot.end, end, "the producer snapshot must end with the last chunk");
        (manifest, pages)
    }

    /// Replaces the manifest's first entry, which must reference `page`, with the entries of that page, so that
    /// retention can remove them one by one. Panics if the first entry is a chunk.
    pub fn expand_first(&mut self, page: ManifestPage) {
        assert!(!self.entries[0].is_chunk(), "the first entry must be a page");
        self.entries.splice(..1, page.entries);
    }

    /// Builds the summary that the cluster metadata keep for this manifest when it is stored as object `id`.
    /// `start` is the first offset to retain, which is raised to the start of the first chunk if it is lower.
    /// `kind` states whether the uploaded records are tiered, a backup, or being restored.
    ///
    /// Panics unless the manifest starts with a chunk and ends after `start`.
    pub fn pointer(
        &self,
        id: ObjectId,
        kind: PointerKind,
        start: Offset,
        uploaded_at: Timestamp,
    ) -> ManifestPointer {
        let (first, total) = (self.entries[0], ManifestEntry::from_children(id, &self.entries));
        assert!(
            first.is_chunk() && start < total.end,
            "a manifest must start with a chunk and end after the start offset"
        );
        ManifestPointer {
            version: id.version,
            kind,
            start: start.max(first.start),
            end: total.end,
            last_epoch: self.producer_snapshot.last_epoch(),
            bytes: total.bytes,
            chunks: total.chunks,
            max_timestamp: total.max_timestamp,
            oldest: OldestChunk {
                end: first.end,
                bytes: first.bytes,
                retention_timestamp: first.retention_timestamp,
            },
            uploaded_at,
            manifest: Some(id),
        }
    }
}
