//! Retention in the object store: the leader writes a manifest without the oldest chunks. Garbage collection
//! deletes those chunks later.

use super::proposal::{VersionWriter, decode_manifest, decode_page, manifest_read_task, page_read_task};
use super::{JobStep, UploaderContext, UploaderError, UploaderJob, UploaderTask};
use crate::manifest::Manifest;
use bytes::Bytes;
use highwater_core::ids::Offset;
use highwater_core::retention::RetentionLimits;
use highwater_core::tier::{ManifestPointer, OldestChunk};
use highwater_core::time::{Now, Timestamp};

/// The log start offset and retention limits that determine which of a partition's chunks (uploaded objects of
/// record batches) have expired.
#[derive(Clone, Copy, Debug)]
pub(super) struct ExpiryLimits {
    start: Offset,
    retention: RetentionLimits,
    now: Timestamp,
    /// The size of the records that are not uploaded yet. Adding it to the manifest's size counts each byte of
    /// the log once.
    pending_bytes: u64,
}

impl ExpiryLimits {
    /// Returns the log start offset and retention limits that currently apply to the partition's uploaded
    /// records, or `None` if the store has no records of the partition.
    pub(super) fn from_context(context: &UploaderContext<'_>) -> Option<Self> {
        let pointer = context.replica.pointer();
        if !pointer.has_records() {
            return None;
        }
        // A backup retains the same records as the local log, so only the log start offset expires its chunks.
        let retention =
            if pointer.is_tiered() { context.settings.retention } else { RetentionLimits::default() };
        let pending_bytes = retention.size_bytes_max.map_or(0, |_| context.log.bytes_from(pointer.end));
        Some(Self { start: pointer.start, retention, now: context.ageing_time, pending_bytes })
    }

    /// Returns whether the partition's oldest chunk (an uploaded object of record batches) has expired.
    /// `pointer`, the partition's tiering entry in the metadata, summarises that chunk, so no store request is
    /// needed.
    pub(super) fn is_oldest_expired(&self, pointer: &ManifestPointer) -> bool {
        self.is_expired(pointer.oldest, pointer.bytes)
    }

    /// Returns whether the first entry of a manifest, including all its chunks, has expired: it ends at or
    /// before the start offset, is too old, or exceeds the size limit. `manifest_bytes` is the total size of
    /// the manifest's chunks. As in Kafka, size-based retention leaves at least `retention.bytes`.
    fn is_expired(&self, first: OldestChunk, manifest_bytes: u64) -> bool {
        let bytes_left = manifest_bytes.saturating_sub(first.bytes) + self.pending_bytes;
        let is_too_old = self.retention.is_too_old(first.end, first.retention_timestamp, self.now);
        let exceeds_size_limit = self.retention.size_bytes_max.is_some_and(|bytes| bytes_left >= bytes);
        first.end <= self.start || is_too_old || exceeds_size_limit
    }
}

/// A job that applies retention to a partition's records in the object store. It removes the expired chunks
/// (objects of record batches) from the manifest, the index of the partition's chunks. Garbage collection
/// deletes them later.
#[derive(Debug)]
pub(super) struct ExpiryJob {
    writer: VersionWriter,
    limits: ExpiryLimits,
    stage: ExpiryStage,
}

/// The stages of an [`ExpiryJob`], in order: `Loading` reads the manifest, `ExpandingPage` reads pages until
/// the first entry is a chunk, `Writing` writes the new manifest, and `Written` proposes its pointer. If every
/// chunk has expired, the job skips to `Written`.
#[derive(Debug)]
enum ExpiryStage {
    Loading,
    /// The manifest's first entry is a page, a separate object that lists further entries, and that page has
    /// not expired entirely. The job reads the page to expire its entries individually.
    ExpandingPage(Manifest),
    Writing(Option<UploaderTask>, ManifestPointer),
    Written(ManifestPointer),
}

impl ExpiryJob {
    pub(super) const fn new(writer: VersionWriter, limits: ExpiryLimits) -> Self {
        Self { writer, limits, stage: ExpiryStage::Loading }
    }

    fn drop_expired(&mut self, mut manifest: Manifest) -> ExpiryStage {
        let base = self.writer.base;
        let mut bytes = manifest.bytes();
        let mut expired = 0;
        for entry in &manifest.entries {
            let first = OldestChunk {
                end: entry.end,
                bytes: entry.bytes,
                retention_timestamp: entry.retention_timestamp,
            };
            if !self.limits.is_expired(first, bytes) {
                break;
            }
            bytes -= entry.bytes;
            expired += 1;
        }
        manifest.entries.drain(..expired);
        match manifest.entries.first() {
            None => ExpiryStage::Written(ManifestPointer::empty(base.version + 1, base.kind, base.end)),
            Some(first) if !first.is_chunk() => ExpiryStage::ExpandingPage(manifest),
            Some(_) => {
                let id = self.writer.new_id();
                let pointer = manifest.pointer(id, base.kind, base.start, base.uploaded_at);
                assert_eq!(pointer.end, base.end, "expiry removes only the oldest chunks");
                ExpiryStage::Writing(Some(self.writer.put_manifest(id, &manifest)), pointer)
            }
        }
    }
}

impl UploaderJob for ExpiryJob {
    fn next_step(&mut self, _: Now, context: &UploaderContext<'_>) -> JobStep {
        if !self.writer.is_current(context) {
            return JobStep::Done;
        }
        let partition = self.writer.partition;
        match &mut self.stage {
            ExpiryStage::Loading => JobStep::Execute(manifest_read_task(partition, &self.writer.base)),
            ExpiryStage::ExpandingPage(manifest) => {
                JobStep::Execute(page_read_task(partition, &manifest.entries[0]))
            }
            ExpiryStage::Writing(put, _) => {
                JobStep::Execute(put.take().expect("a job ends when its request fails"))
            }
            ExpiryStage::Written(pointer) => self.writer.propose(*pointer),
        }
    }

    fn complete_task(&mut self, bytes: Bytes) -> Result<(), UploaderError> {
        let partition = self.writer.partition;
        self.stage = match std::mem::replace(&mut self.stage, ExpiryStage::Loading) {
            ExpiryStage::Loading => self.drop_expired(decode_manifest(partition, &self.writer.base, &bytes)?),
            ExpiryStage::ExpandingPage(mut manifest) => {
                manifest.expand_first(decode_page(partition, &manifest.entries[0], &bytes)?);
                self.drop_expired(manifest)
            }
            ExpiryStage::Writing(_, pointer) => ExpiryStage::Written(pointer),
            ExpiryStage::Written(_) => unreachable!("a proposal has no outcome"),
        };
        Ok(())
    }
}
