//! The rewrite job: the leader replaces entries of the manifest with one chunk from its local log.
//!
//! Objects are immutable, so the job also writes a new copy of each page above those entries, and a new manifest. It
//! needs no other record on the local disk.

use super::damage::has_lost_records_in;
use super::merge::{MergeLimits, plan_merge};
use super::proposal::{VersionWriter, decode_manifest, decode_page, manifest_read_task, page_read_task};
use super::{JobResult, JobStep, RepairState, UploaderContext, UploaderError, UploaderJob, UploaderTask};
use crate::chunk::Chunk;
use crate::manifest::{Manifest, ManifestEntry, ManifestPage, entry_at};
use bytes::Bytes;
use highwater_core::guard;
use highwater_core::ids::Offset;
use highwater_core::tier::ManifestPointer;
use highwater_core::time::Now;
use std::collections::VecDeque;
use std::ops::Range;

/// Selects the entries that a [`RewriteJob`] replaces.
#[derive(Debug)]
pub(super) enum RewriteGoal {
    /// Upload these repaired records, which lie within one [placeholder](super::placeholders). Smaller placeholders
    /// replace the parts of the old one that the chunk does not cover.
    Backfill(Range<Offset>),
    /// Replace the missing or damaged chunk at `offset`, unless it was written after pointer version `version`.
    Repair { offset: Offset, version: u64 },
    /// Merge a run of small chunks in the manifest's root.
    Merge(MergeLimits),
}

/// A job that uploads one chunk for offsets that the manifest already covers.
#[derive(Debug)]
pub(super) struct RewriteJob {
    writer: VersionWriter,
    goal: RewriteGoal,
    /// The offsets to read from the log. Empty until the job has found its entries.
    offsets: Range<Offset>,
    block_bytes: usize,
    manifest: Manifest,
    /// The pages on the path from the manifest down to the replaced entries.
    pages: Vec<ManifestPage>,
    stage: RewriteStage,
}

/// The stages of a [`RewriteJob`], in order. `replaced` has the offsets and totals of the entries to replace.
#[derive(Debug)]
enum RewriteStage {
    ReadingManifest,
    ReadingPage(ManifestEntry),
    /// The manifest has nothing to replace.
    Unneeded,
    ReadingLog {
        replaced: ManifestEntry,
    },
    /// `chunk` is `None` if the read returned no batch.
    Read {
        replaced: ManifestEntry,
        chunk: Option<Chunk>,
    },
    Writing {
        puts: VecDeque<UploaderTask>,
        pointer: ManifestPointer,
    },
}

impl RewriteJob {
    pub(super) fn new(context: &UploaderContext<'_>, writer: VersionWriter, goal: RewriteGoal) -> Self {
        Self {
            writer,
            goal,
            offsets: Range::default(),
            block_bytes: context.settings.block_bytes,
            manifest: Manifest::empty(Offset::ZERO),
            pages: Vec::new(),
            stage: RewriteStage::ReadingManifest,
        }
    }

    /// Returns the stage that follows the reading of the manifest or of a page.
    fn descend(&mut self) -> RewriteStage {
        let entries = self.pages.last().map_or(&self.manifest.entries, |page| &page.entries);
        let offset = match &self.goal {
            RewriteGoal::Backfill(offsets) => offsets.start,
            RewriteGoal::Repair { offset, .. } => *offset,
            RewriteGoal::Merge(limits) => {
                let Some(run) = plan_merge(entries, limits) else { return RewriteStage::Unneeded };
                let replaced = ManifestEntry::from_children(run[0].id, run);
                self.offsets = replaced.start..replaced.end;
                return RewriteStage::ReadingLog { replaced };
            }
        };
        let entry = *entry_at(entries, offset).expect("the pointer covers the offset");
        if !entry.is_chunk() {
            return RewriteStage::ReadingPage(entry);
        }
        self.offsets = entry.start.max(self.writer.base.start)..entry.end;
        match &self.goal {
            RewriteGoal::Backfill(offsets) => {
                assert!(entry.lost_offsets(offset).is_some(), "a backfill replaces no records");
                self.offsets = offsets.clone();
            }
            RewriteGoal::Repair { version, .. } if entry.id.version > *version => {
                return RewriteStage::Unneeded;
            }
            RewriteGoal::Repair { .. } | RewriteGoal::Merge(_) => {}
        }
        RewriteStage::ReadingLog { replaced: entry }
    }

    /// Ends a job that writes nothing.
    fn skip(&self, outcome: RepairState) -> JobStep {
        match self.goal {
            RewriteGoal::Backfill(_) => JobStep::Done,
            RewriteGoal::Repair { .. } => {
                JobStep::Finished(JobResult::Repaired { until: self.offsets.end, outcome })
            }
            RewriteGoal::Merge(_) => JobStep::Finished(JobResult::NothingToMerge),
        }
    }

    /// Whether `chunk` has all retained records of `replaced`. Compaction may have removed some from the log.
    fn preserves_records(&self, replaced: &ManifestEntry, chunk: &Chunk) -> bool {
        let is_trimmed = self.offsets.start > replaced.start;
        chunk.footer.end == replaced.end && (is_trimmed || chunk.batches.len() as u64 == replaced.bytes)
    }

    /// Builds a chunk from the batches that were read. No checksum covers a base offset, so this verifies that the
    /// batches are in order and within `offsets`.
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

    /// Returns the stage that writes `chunk` and a manifest in which it replaces its part of `replaced`.
    fn replace(&mut self, replaced: ManifestEntry, chunk: Chunk) -> RewriteStage {
        let partition = self.writer.partition;
        let before = Chunk::lost(replaced.start, chunk.footer.start);
        let after = Chunk::lost(chunk.footer.end, replaced.end);
        let mut puts = VecDeque::new();
        let mut replacement = Vec::new();
        for chunk in [before, chunk, after].into_iter().filter(|chunk| chunk.footer.start < chunk.footer.end)
        {
            let (entry, parts) = chunk.seal_aged_from(self.writer.new_id(), replaced.retention_timestamp);
            puts.push_back(UploaderTask::Put { name: entry.name(partition), parts });
            replacement.push(entry);
        }
        while let Some(mut page) = self.pages.pop() {
            replace_entries(&mut page.entries, replacement);
            let (entry, bytes) = page.seal(self.writer.new_id());
            puts.push_back(UploaderTask::Put { name: entry.name(partition), parts: vec![bytes] });
            replacement = vec![entry];
        }
        replace_entries(&mut self.manifest.entries, replacement);
        let id = self.writer.new_id();
        puts.push_back(self.writer.put_manifest(id, &self.manifest));
        let base = self.writer.base;
        let pointer = self.manifest.pointer(id, base.kind, base.start, base.uploaded_at);
        assert_eq!(pointer.start..pointer.end, base.start..base.end, "a rewrite preserves the offset range");
        RewriteStage::Writing { puts, pointer }
    }
}

/// Replaces those of `entries` that cover the same offsets as `replacement`.
fn replace_entries(entries: &mut Vec<ManifestEntry>, replacement: Vec<ManifestEntry>) {
    let offsets = replacement[0].start..replacement[replacement.len() - 1].end;
    let first = entries.partition_point(|entry| entry.start < offsets.start);
    let last = entries.partition_point(|entry| entry.end < offsets.end);
    assert_eq!(entries[first].start..entries[last].end, offsets, "entries stay contiguous");
    entries.splice(first..=last, replacement);
}

impl UploaderJob for RewriteJob {
    fn next_step(&mut self, _: Now, context: &UploaderContext<'_>) -> JobStep {
        if !self.writer.is_current(context) || !context.settings.is_upload_enabled {
            return JobStep::Done;
        }
        self.advance(context)
    }

    fn complete_task(&mut self, bytes: Bytes) -> Result<(), UploaderError> {
        let partition = self.writer.partition;
        match self.stage {
            RewriteStage::ReadingManifest => {
                self.manifest = decode_manifest(partition, &self.writer.base, &bytes)?;
                self.stage = self.descend();
            }
            RewriteStage::ReadingPage(page) => {
                self.pages.push(decode_page(partition, &page, &bytes)?);
                self.stage = self.descend();
            }
            RewriteStage::ReadingLog { replaced } => {
                self.stage = RewriteStage::Read { replaced, chunk: self.build_chunk(&bytes)? };
            }
            RewriteStage::Unneeded | RewriteStage::Read { .. } => unreachable!("no task is in flight"),
            RewriteStage::Writing { .. } => {}
        }
        Ok(())
    }
}

impl RewriteJob {
    fn advance(&mut self, context: &UploaderContext<'_>) -> JobStep {
        let UploaderContext { replica, settings, .. } = *context;
        let partition = self.writer.partition;
        let is_backfill = matches!(self.goal, RewriteGoal::Backfill(_));
        let is_deleted = self.offsets.start < replica.local_start();
        match &mut self.stage {
            RewriteStage::ReadingManifest => {
                JobStep::Execute(manifest_read_task(partition, &self.writer.base))
            }
            RewriteStage::ReadingPage(page) => JobStep::Execute(page_read_task(partition, page)),
            RewriteStage::Unneeded => self.skip(RepairState::Complete),
            RewriteStage::ReadingLog { .. } | RewriteStage::Read { .. } if is_deleted => {
                self.skip(RepairState::DiskLacksRecords)
            }
            RewriteStage::ReadingLog { replaced } => JobStep::Execute(UploaderTask::ReadLog {
                from: self.offsets.start,
                until: self.offsets.end,
                bytes_max: if is_backfill { settings.chunk_bytes } else { replaced.bytes as usize },
            }),
            // After a restart, only a read shows that the records are still damaged.
            RewriteStage::Read { .. } if has_lost_records_in(replica, &self.offsets) => {
                self.skip(RepairState::DiskLacksRecords)
            }
            RewriteStage::Read { replaced, chunk } => {
                let replaced = *replaced;
                let mut chunk = match chunk.take() {
                    Some(chunk)
                        if is_backfill
                            || guard!(CleanedLogUploadedAnew, self.preserves_records(&replaced, &chunk)) =>
                    {
                        chunk
                    }
                    None if is_backfill => return JobStep::Abandon,
                    _ => return self.skip(RepairState::DiskLacksRecords),
                };
                chunk.set_aborted(
                    &replica.producers().aborted().overlapping(chunk.footer.start, chunk.footer.end),
                );
                self.stage = self.replace(replaced, chunk);
                self.advance(context)
            }
            RewriteStage::Writing { puts, pointer } => match puts.pop_front() {
                Some(put) => JobStep::Execute(put),
                None => self.writer.propose(*pointer),
            },
        }
    }
}
