//! The backfill job: the leader of a tiered log uploads repaired records for which the store has a
//! [placeholder](super::placeholders).
//!
//! One job uploads one chunk. Smaller placeholders replace the parts of the old one that the chunk does not cover. Objects
//! are immutable, so the job also writes a new copy of each page above the placeholder, and a new manifest. It needs no
//! other record on the local disk.

use super::damage::has_lost_records_in;
use super::proposal::{VersionWriter, decode_manifest, decode_page, manifest_read_task, page_read_task};
use super::{JobStep, UploaderContext, UploaderError, UploaderJob, UploaderTask};
use crate::chunk::Chunk;
use crate::manifest::{Manifest, ManifestEntry, ManifestPage, entry_at};
use bytes::Bytes;
use highwater_core::ids::Offset;
use highwater_core::tier::ManifestPointer;
use highwater_core::time::Now;
use std::collections::VecDeque;
use std::ops::Range;

/// A job that replaces a part of a placeholder with a chunk of repaired records.
#[derive(Debug)]
pub(super) struct BackfillJob {
    writer: VersionWriter,
    /// The repaired records, which lie within one placeholder.
    offsets: Range<Offset>,
    block_bytes: usize,
    manifest: Manifest,
    /// The pages on the path from the manifest down to the placeholder.
    pages: Vec<ManifestPage>,
    stage: BackfillStage,
}

/// The stages of a [`BackfillJob`], in order.
#[derive(Debug)]
enum BackfillStage {
    ReadingManifest,
    ReadingPage(ManifestEntry),
    ReadingLog {
        placeholder: ManifestEntry,
    },
    /// `chunk` is `None` if the read returned no batch.
    Read {
        placeholder: ManifestEntry,
        chunk: Option<Chunk>,
    },
    Writing {
        puts: VecDeque<UploaderTask>,
        pointer: ManifestPointer,
    },
}

impl BackfillJob {
    pub(super) fn new(context: &UploaderContext<'_>, writer: VersionWriter, offsets: Range<Offset>) -> Self {
        Self {
            writer,
            block_bytes: context.settings.block_bytes,
            manifest: Manifest::empty(offsets.start),
            offsets,
            pages: Vec::new(),
            stage: BackfillStage::ReadingManifest,
        }
    }

    /// Returns the stage that follows the reading of the manifest or of a page.
    fn descend(&self) -> BackfillStage {
        let entries = self.pages.last().map_or(&self.manifest.entries, |page| &page.entries);
        let entry = *entry_at(entries, self.offsets.start).expect("the scan has read the same manifest");
        if entry.is_chunk() {
            assert!(entry.lost_offsets(self.offsets.start).is_some(), "a backfill replaces no records");
            BackfillStage::ReadingLog { placeholder: entry }
        } else {
            BackfillStage::ReadingPage(entry)
        }
    }

    /// Builds a chunk from the batches that were read. No checksum covers a base offset, so this verifies that the
    /// batches are in order and within the placeholder.
    fn build_chunk(&self, batches: &Bytes) -> Result<Option<Chunk>, UploaderError> {
        let mut end = None;
        let mut misplaced = None;
        let chunk = Chunk::from_batches(self.offsets.start, batches, self.block_bytes, |header, _| {
            let is_in_order = end.is_none_or(|end| end <= header.base_offset);
            if !is_in_order || !self.offsets.contains(&header.last_offset()) {
                misplaced.get_or_insert(header.base_offset);
            }
            end = Some(header.next_offset());
        });
        misplaced.map_or(Ok(chunk), |offset| Err(UploaderError::misplaced_batch(offset)))
    }

    /// Returns the stage that writes `chunk` and a manifest in which it replaces its part of `placeholder`.
    fn replace(&mut self, placeholder: ManifestEntry, chunk: Chunk) -> BackfillStage {
        let partition = self.writer.partition;
        let before = Chunk::lost(placeholder.start, chunk.footer.start);
        let after = Chunk::lost(chunk.footer.end, placeholder.end);
        let mut puts = VecDeque::new();
        let mut replacement = Vec::new();
        for chunk in [before, chunk, after].into_iter().filter(|chunk| chunk.footer.start < chunk.footer.end)
        {
            let (entry, parts) = chunk.seal(self.writer.new_id(), placeholder.retention_timestamp);
            puts.push_back(UploaderTask::Put { name: entry.name(partition), parts });
            replacement.push(entry);
        }
        while let Some(mut page) = self.pages.pop() {
            replace_entry(&mut page.entries, replacement);
            let (entry, bytes) = page.seal(self.writer.new_id());
            puts.push_back(UploaderTask::Put { name: entry.name(partition), parts: vec![bytes] });
            replacement = vec![entry];
        }
        replace_entry(&mut self.manifest.entries, replacement);
        let id = self.writer.new_id();
        puts.push_back(self.writer.put_manifest(id, &self.manifest));
        let base = self.writer.base;
        BackfillStage::Writing {
            puts,
            pointer: self.manifest.pointer(id, base.kind, base.start, base.uploaded_at),
        }
    }
}

/// Replaces the one of `entries` that covers the same offsets as `replacement`.
fn replace_entry(entries: &mut Vec<ManifestEntry>, replacement: Vec<ManifestEntry>) {
    let index = entries.partition_point(|entry| entry.start < replacement[0].start);
    assert_eq!(replacement.last().map(|last| last.end), Some(entries[index].end), "entries stay contiguous");
    entries.splice(index..=index, replacement);
}

impl BackfillJob {
    fn advance(&mut self, context: &UploaderContext<'_>) -> JobStep {
        let UploaderContext { replica, settings, .. } = *context;
        let is_deleted = self.offsets.start < replica.local_start();
        if !self.writer.is_current(context) || !settings.is_upload_enabled || is_deleted {
            return JobStep::Done;
        }
        let partition = self.writer.partition;
        match &mut self.stage {
            BackfillStage::ReadingManifest => {
                JobStep::Execute(manifest_read_task(partition, &self.writer.base))
            }
            BackfillStage::ReadingPage(page) => JobStep::Execute(page_read_task(partition, page)),
            BackfillStage::ReadingLog { .. } => JobStep::Execute(UploaderTask::ReadLog {
                from: self.offsets.start,
                until: self.offsets.end,
                bytes_max: settings.chunk_bytes,
            }),
            // After a restart, only a read shows that the records are still damaged.
            BackfillStage::Read { .. } if has_lost_records_in(replica, &self.offsets) => JobStep::Done,
            BackfillStage::Read { placeholder, chunk } => {
                let placeholder = *placeholder;
                let Some(mut chunk) = chunk.take() else { return JobStep::Abandon };
                chunk.set_aborted(
                    &replica.producers().aborted().overlapping(chunk.footer.start, chunk.footer.end),
                );
                self.stage = self.replace(placeholder, chunk);
                self.advance(context)
            }
            BackfillStage::Writing { puts, pointer } => match puts.pop_front() {
                Some(put) => JobStep::Execute(put),
                None => self.writer.propose(*pointer),
            },
        }
    }
}

impl UploaderJob for BackfillJob {
    fn next_step(&mut self, _now: Now, context: &UploaderContext<'_>) -> JobStep {
        self.advance(context)
    }

    fn complete_task(&mut self, bytes: Bytes) -> Result<(), UploaderError> {
        let partition = self.writer.partition;
        match self.stage {
            BackfillStage::ReadingManifest => {
                self.manifest = decode_manifest(partition, &self.writer.base, &bytes)?;
                self.stage = self.descend();
            }
            BackfillStage::ReadingPage(page) => {
                self.pages.push(decode_page(partition, &page, &bytes)?);
                self.stage = self.descend();
            }
            BackfillStage::ReadingLog { placeholder } => {
                self.stage = BackfillStage::Read { placeholder, chunk: self.build_chunk(&bytes)? };
            }
            BackfillStage::Read { .. } => unreachable!("no task is in flight"),
            BackfillStage::Writing { .. } => {}
        }
        Ok(())
    }
}
