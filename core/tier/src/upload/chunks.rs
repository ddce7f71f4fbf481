//! The upload job: the leader packs stable records into chunks, and writes the manifest that references them.
//!
//! The backup of a compacted log can be extended incrementally only if the log cleaner has not yet removed any
//! of the new records. Otherwise a tombstone may be missing whose key is still in the store. In that case the
//! job re-uploads the entire log, and changes the pointer once at the end.

use super::damage::{first_lost_range, has_lost_records_in};
use super::proposal::{VersionWriter, decode_manifest, manifest_read_task};
use super::{JobStep, UploaderContext, UploaderError, UploaderJob, UploaderTask};
use crate::chunk::Chunk;
use crate::manifest::Manifest;
use bytes::Bytes;
use highwater_core::batch::BatchContent;
use highwater_core::ids::Offset;
use highwater_core::replica::{LostRange, Replica, ReplicaInput};
use highwater_core::tier::{ManifestPointer, PointerKind};
use highwater_core::time::{Now, Timestamp};
use highwater_core::{guard, planted};
use std::collections::VecDeque;

/// The maximum number of chunks that a leader with an upload backlog writes before it commits them with a new
/// manifest. A full re-upload has no such limit.
const CHUNKS_PER_UPLOAD_MAX: u32 = 4;

/// The offset range of an upload, and whether it extends or replaces the current manifest.
#[derive(Clone, Copy, Debug)]
pub(super) struct UploadPlan {
    from: Offset,
    until: Offset,
    /// Whether the new chunks are appended to the current manifest instead of starting a new one.
    extend_manifest: bool,
    /// Whether the upload is committed to the metadata only after every record before `until` has been
    /// uploaded, instead of after a few chunks.
    is_full_upload: bool,
    /// Whether to abandon the upload on reaching records that were uploaded earlier but have since been lost
    /// from the local disk. Continuing would replace stored data that may hold their only copy.
    pub(super) preserve_uploaded: bool,
}

impl UploadPlan {
    /// Plans an upload of the records that follow those already in the store.
    pub(super) fn incremental(context: &UploaderContext<'_>, from: Offset, until: Offset) -> Self {
        let extend_manifest = context.replica.pointer().has_records();
        Self { from, until, extend_manifest, is_full_upload: false, preserve_uploaded: false }
    }

    /// Plans an upload of the entire local log that replaces the partition's data in the store.
    pub(super) const fn full(context: &UploaderContext<'_>, until: Offset) -> Self {
        Self {
            from: context.replica.local_start(),
            until,
            extend_manifest: false,
            is_full_upload: true,
            preserve_uploaded: false,
        }
    }

    /// Returns the role of the uploaded data, whose manifest ends at `end`: part of the log (`Tiered`) or only
    /// a backup (`Saved`). A partition becomes tiered only if its settings enable tiering. A partition that is
    /// already tiered stays tiered.
    ///
    /// A replica compares its log with tiered data by the leader epoch of their last offset. Compaction may
    /// have removed that record from one replica but not from another, except at the last stable offset. A log
    /// that has been compacted therefore stays a backup until the upload reaches the last stable offset.
    pub(super) fn pointer_kind(&self, context: &UploaderContext<'_>, end: Offset) -> PointerKind {
        let ends_safely = !context.log.was_cleaned() || end >= self.until;
        if context.replica.pointer().is_tiered() || (context.settings.is_tiered && ends_safely) {
            PointerKind::Tiered
        } else {
            PointerKind::Saved
        }
    }
}

/// A job that uploads one or more chunks and a manifest that references them.
#[derive(Debug)]
pub(super) struct UploadJob {
    writer: VersionWriter,
    plan: UploadPlan,
    /// Names the manifest that the job loads, if its plan extends one.
    extended: ManifestPointer,
    /// The manifest under construction. The next chunk starts at the end of its producer snapshot.
    manifest: Manifest,
    stage: UploadStage,
    /// The pending PUT requests for manifest pages, in the order in which they must be sent.
    puts: VecDeque<UploaderTask>,
    chunks_uploaded: u32,
    started_at: Timestamp,
    /// The value of [`super::LocalLog::compaction_count`] when the job started. A change means that compaction
    /// has invalidated the upload.
    compaction_count: u64,
    block_bytes: usize,
}

/// The stages of an [`UploadJob`].
///
/// A job that extends a manifest starts in `Loading`, which reads that manifest; other jobs start in
/// `BetweenChunks`. For each chunk, the job cycles through `BetweenChunks`, `Reading` (the local log is being
/// read) and `Read`. From `BetweenChunks` or `Read` it finally writes the manifest and enters
/// `ManifestWritten`, where it proposes the new pointer.
#[derive(Debug)]
enum UploadStage {
    Loading,
    /// The job next reads another chunk from the log, or writes the manifest.
    BetweenChunks,
    Reading,
    /// The log has been read into a chunk that lacks only its aborted transactions; `chunk` is `None` if there
    /// was no batch. `is_cleaned` is `true` if the log cleaner has removed records from the range.
    Read {
        chunk: Option<Chunk>,
        is_cleaned: bool,
    },
    ManifestWritten(ManifestPointer),
}

impl UploadJob {
    pub(super) fn new(
        now: Now,
        context: &UploaderContext<'_>,
        writer: VersionWriter,
        plan: UploadPlan,
    ) -> Self {
        Self {
            extended: writer.base,
            writer,
            plan,
            manifest: Manifest::empty(plan.from),
            stage: if plan.extend_manifest { UploadStage::Loading } else { UploadStage::BetweenChunks },
            puts: VecDeque::new(),
            chunks_uploaded: 0,
            started_at: now.wall,
            compaction_count: context.log.compaction_count(),
            block_bytes: context.settings.block_bytes,
        }
    }

    /// Makes a new job extend the manifest of `predecessor`, because the current manifest is lost.
    pub(super) fn resume_from(&mut self, predecessor: ManifestPointer) {
        self.extended = predecessor;
        self.plan.extend_manifest = true;
        self.stage = UploadStage::Loading;
    }

    /// Starts reading the next chunk from the local log, or finishes the upload by writing the manifest.
    /// Abandons the job if the next records have been deleted locally.
    fn advance(&mut self, context: &UploaderContext<'_>) -> JobStep {
        let (from, until) = (self.manifest.producer_snapshot.end, self.plan.until);
        if from < context.replica.local_start() {
            return JobStep::Abandon;
        }
        let bytes_left = context.log.bytes_from(from).saturating_sub(context.log.bytes_from(until));
        let fills_chunk = bytes_left >= context.settings.chunk_bytes as u64;
        let should_continue = self.plan.is_full_upload
            || self.chunks_uploaded == 0
            || (fills_chunk && self.chunks_uploaded < CHUNKS_PER_UPLOAD_MAX);
        if from >= until || !should_continue {
            return self.write_manifest(context);
        }
        let lost = first_lost_range(context.replica, from);
        match lost {
            Some(lost) if lost.first <= from => self.handle_lost_range(context, lost),
            _ => {
                let until = lost.map_or(until, |lost| lost.first.min(until));
                let bytes_max =
                    context.settings.chunk_bytes.min(usize::try_from(bytes_left).unwrap_or(usize::MAX));
                self.stage = UploadStage::Reading;
                JobStep::Execute(UploaderTask::ReadLog { from, until, bytes_max })
            }
        }
    }

    /// Continues an upload whose next records, `lost`, are damaged on the local disk.
    ///
    /// - Abandons a re-upload that must preserve the store's copy of those records.
    /// - If no other replica has the records and `lost` ends within the offsets to upload, writes a chunk that
    ///   marks them as lost.
    /// - Otherwise commits the chunks that an incremental upload has already written, or fails so that a later
    ///   job can retry with an intact copy.
    fn handle_lost_range(&mut self, context: &UploaderContext<'_>, lost: LostRange) -> JobStep {
        if self.plan.preserve_uploaded && lost.first < self.writer.base.end {
            return JobStep::Abandon;
        }
        let from = self.manifest.producer_snapshot.end;
        let is_only_copy = !context.replica.may_have_other_copy(from);
        if !is_only_copy && self.chunks_uploaded > 0 && !self.plan.is_full_upload {
            return self.write_manifest(context);
        }
        if !is_only_copy || lost.next > self.plan.until {
            return JobStep::Fail(UploaderError::Lost(lost));
        }
        for entry in context.replica.epochs().entries().iter().filter(|entry| entry.start < lost.next) {
            // Epochs that the producer snapshot has already passed are rejected, which is harmless.
            let _ = self.manifest.producer_snapshot.epochs.assign(entry.epoch, entry.start.max(from));
        }
        self.manifest.producer_snapshot.end = lost.next;
        self.put_chunk(context, Chunk::lost(from, lost.next))
    }

    /// Builds a chunk from the batches that were read from the log, and advances the manifest's producer
    /// snapshot. Fails if a batch is out of order or beyond the planned range. Runs without the partition's
    /// lock.
    fn build_chunk(&mut self, read: &Bytes) -> Result<(), UploaderError> {
        let snapshot = &mut self.manifest.producer_snapshot;
        let (from, mut is_cleaned, mut out_of_order_offset) = (snapshot.end, false, None);
        let chunk = Chunk::from_batches(from, read, self.block_bytes, |header, batch| {
            is_cleaned |=
                header.base_offset > snapshot.end || header.record_count <= header.last_offset_delta;
            // No checksum covers a base offset. If a damaged one moved the pointer beyond the log end, the replica
            // would wait forever to download the records in between.
            let is_within_plan = header.base_offset < self.plan.until;
            if !is_within_plan || !snapshot.observe(header, BatchContent::from_batch(header, batch)) {
                out_of_order_offset.get_or_insert(header.base_offset);
            }
        });
        if let Some(offset) = out_of_order_offset {
            return Err(UploaderError::misplaced_batch(offset));
        }
        self.stage = UploadStage::Read { chunk, is_cleaned };
        Ok(())
    }

    fn handle_chunk(
        &mut self,
        context: &UploaderContext<'_>,
        chunk: Option<Chunk>,
        is_cleaned: bool,
    ) -> JobStep {
        let Some(chunk) = chunk else {
            // Compaction has removed all records between this offset and the last stable offset.
            return if self.chunks_uploaded > 0 || self.plan.is_full_upload {
                self.write_manifest(context)
            } else {
                JobStep::Abandon
            };
        };
        if has_lost_records_in(context.replica, &(chunk.footer.start..chunk.footer.end)) {
            // The read has found and skipped damage, which the chunk would present as a gap left by compaction. The next
            // job knows of the damage.
            return JobStep::Done;
        }
        let is_backup = !self.writer.base.is_tiered();
        if is_backup && !guard!(CleanedLogUploadedAnew, !is_cleaned) {
            if self.plan.extend_manifest {
                self.plan = UploadPlan::full(context, self.plan.until);
                (self.manifest, self.chunks_uploaded) = (Manifest::empty(self.plan.from), 0);
                return self.advance(context);
            }
            self.plan.is_full_upload = true;
        }
        self.put_chunk(context, chunk)
    }

    fn put_chunk(&mut self, context: &UploaderContext<'_>, mut chunk: Chunk) -> JobStep {
        let aborted = context.replica.producers().aborted().overlapping(chunk.footer.start, chunk.footer.end);
        chunk.set_aborted(planted!(PieceHasAborted, &aborted[..0], &aborted));
        let partition = self.writer.partition;
        let (entry, parts) = match context.log.arrival_time(chunk.footer.end) {
            Some(arrival) => chunk.seal_aged_from(self.writer.new_id(), arrival),
            None => chunk.seal(self.writer.new_id(), self.started_at),
        };
        let pages = self.manifest.push(entry, context.settings.page_entries, || self.writer.new_id());
        self.puts.extend(
            pages
                .into_iter()
                .map(|(page, bytes)| UploaderTask::Put { name: page.name(partition), parts: vec![bytes] }),
        );
        self.chunks_uploaded += 1;
        self.stage = UploadStage::BetweenChunks;
        JobStep::Execute(UploaderTask::Put { name: entry.name(partition), parts })
    }

    fn write_manifest(&mut self, context: &UploaderContext<'_>) -> JobStep {
        assert!(self.puts.is_empty(), "pages are written before the manifest that references them");
        let (base, replica) = (self.writer.base, context.replica);
        let start =
            if self.plan.extend_manifest { base.start } else { self.plan.from }.max(replica.log_start());
        let end = self.manifest.producer_snapshot.end;
        if start >= end {
            // The records were deleted in the meantime, or a log that is being re-uploaded is empty.
            let is_needed = self.plan.is_full_upload && base.has_records();
            let empty_pointer = ManifestPointer::empty(base.version + 1, base.kind, start);
            return if is_needed { self.writer.propose(empty_pointer) } else { JobStep::Abandon };
        }
        self.prune_producer_snapshot(replica, start, context.ageing_time);
        let id = self.writer.new_id();
        self.stage = UploadStage::ManifestWritten(self.manifest.pointer(
            id,
            self.plan.pointer_kind(context, end),
            start,
            self.started_at,
        ));
        JobStep::Execute(self.writer.put_manifest(id, &self.manifest))
    }

    /// Shrinks the manifest's producer snapshot, so that it stays as small as a replica's own state. Removes
    /// the leader epochs that end before `start`, the first offset to retain, and the expired producers that
    /// `replica` no longer knows.
    fn prune_producer_snapshot(&mut self, replica: &Replica, start: Offset, now: Timestamp) {
        let snapshot = &mut self.manifest.producer_snapshot;
        snapshot.epochs.truncate_start(start);
        // Record timestamps may be much older than the upload. A producer that the leader still tracks may
        // retry a batch, so it must not expire.
        let leader_producers = replica.producers();
        snapshot.producers.expire_unless(now, replica.settings().producer_expiration_ms, |id| {
            leader_producers.get(id).is_some()
        });
    }
}

impl UploaderJob for UploadJob {
    fn next_step(&mut self, _: Now, context: &UploaderContext<'_>) -> JobStep {
        if !self.writer.is_current(context) || !context.settings.is_upload_enabled {
            return JobStep::Done;
        }
        if let Some(put) = self.puts.pop_front() {
            return JobStep::Execute(put);
        }
        let is_reading = !matches!(self.stage, UploadStage::ManifestWritten(_));
        if is_reading
            && !guard!(CleanedLogUploadedAnew, context.log.compaction_count() == self.compaction_count)
        {
            return JobStep::Abandon;
        }
        match std::mem::replace(&mut self.stage, UploadStage::BetweenChunks) {
            UploadStage::Loading => {
                self.stage = UploadStage::Loading;
                JobStep::Execute(manifest_read_task(self.writer.partition, &self.extended))
            }
            UploadStage::BetweenChunks => self.advance(context),
            UploadStage::Read { chunk, is_cleaned } => self.handle_chunk(context, chunk, is_cleaned),
            UploadStage::ManifestWritten(pointer) => {
                if planted!(
                    LocalDeletionBelowPointer,
                    context.replica.local_start() < pointer.end && pointer.is_tiered(),
                    false
                ) {
                    self.stage = UploadStage::ManifestWritten(pointer);
                    return JobStep::Execute(UploaderTask::Input(ReplicaInput::DeleteLocal {
                        before: pointer.end,
                    }));
                }
                self.writer.propose(pointer)
            }
            UploadStage::Reading => unreachable!("a job ends when its read fails"),
        }
    }

    fn complete_task(&mut self, bytes: Bytes) -> Result<(), UploaderError> {
        match self.stage {
            UploadStage::Loading => {
                self.manifest = decode_manifest(self.writer.partition, &self.extended, &bytes)?;
                self.stage = UploadStage::BetweenChunks;
            }
            UploadStage::Reading => self.build_chunk(&bytes)?,
            // A PUT request has completed.
            UploadStage::BetweenChunks | UploadStage::ManifestWritten(_) => {}
            UploadStage::Read { .. } => unreachable!("no task is in flight"),
        }
        Ok(())
    }

    fn is_rewriting(&self) -> bool {
        self.plan.is_full_upload
    }
}
