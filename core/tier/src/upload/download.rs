//! The download job. After a restore or a data loss, the elected replica copies the backup into its log, block
//! by block, before it starts to lead.

use super::proposal::{decode_manifest, manifest_read_task};
use super::{DISK_POLL_INTERVAL, JobStep, UploaderContext, UploaderError, UploaderJob, UploaderTask};
use crate::chunk::{ChunkBlock, ChunkFooter};
use crate::manifest::{ManifestEntry, ManifestPage};
use crate::sealed::FormatError;
use bytes::Bytes;
use highwater_core::batch::{BatchBuilder, StampedBatch, parse_replicated_batches, stamp};
use highwater_core::ids::{Offset, TopicPartition};
use highwater_core::replica::{LeaderEpochIndex, Replica, ReplicaInput, RequiredDownload};
use highwater_core::tier::{ManifestPointer, PointerKind};
use highwater_core::time::Now;
use std::collections::VecDeque;

/// A job that downloads a partition's backed-up records from the object store into its replica, starting at the
/// end of the local log.
#[derive(Debug)]
pub(super) struct DownloadJob {
    partition: TopicPartition,
    pointer: ManifestPointer,
    /// The manifest entries that remain to be downloaded, in offset order; `None` until the manifest has been
    /// read.
    entries: Option<VecDeque<ManifestEntry>>,
    /// The leader epochs of the backed-up records, against which the job checks the local log for divergence.
    /// `None` before the manifest is read, after the check, and during a restore, when the log cannot have
    /// diverged.
    epochs: Option<LeaderEpochIndex>,
    /// The blocks of the current chunk (the first of `entries`) that remain to be downloaded; `None` until the
    /// chunk's footer has been read.
    blocks: Option<VecDeque<ChunkBlock>>,
    /// The batches of a downloaded block that have not been passed to the replica yet.
    batches: Option<Vec<StampedBatch>>,
    /// The offset at which the local log should end if the replica appended all batches that it received.
    expected_end: Offset,
    has_sent_final_input: bool,
}

impl DownloadJob {
    pub(super) const fn new(replica: &Replica) -> Self {
        Self {
            partition: replica.partition(),
            pointer: *replica.pointer(),
            entries: None,
            epochs: None,
            blocks: None,
            batches: None,
            expected_end: Offset::ZERO,
            has_sent_final_input: false,
        }
    }

    /// Returns the next GET request (manifest, page, footer or block) needed to reach the batches at `from`, or
    /// `None` if the store has no more batches.
    fn next_request(&mut self, from: Offset) -> Option<UploaderTask> {
        assert!(self.batches.is_none(), "the replica receives a block before the next one is requested");
        let Some(entries) = &mut self.entries else {
            return Some(manifest_read_task(self.partition, &self.pointer));
        };
        loop {
            let entry = *entries.front()?;
            let (name, offsets) = (entry.name(self.partition), entry.start..entry.end);
            match &mut self.blocks {
                None if entry.end <= from => {}
                None => {
                    return Some(UploaderTask::Get {
                        name,
                        range: entry.is_chunk().then(|| entry.footer_range()),
                        offsets,
                    });
                }
                Some(blocks) => {
                    blocks.retain(|block| block.end > from);
                    if let Some(block) = blocks.front() {
                        return Some(UploaderTask::Get {
                            name,
                            range: Some(block.range()),
                            offsets: block.base_offset..block.end,
                        });
                    }
                }
            }
            entries.pop_front();
            self.blocks = None;
        }
    }

    /// Returns the input that ends the download, after the store has returned all its batches.
    ///
    /// If the backup ends with lost records, the log is still too short, and new records would reuse offsets
    /// that consumers have committed. An empty batch at the last offset, as compaction leaves one, first
    /// extends the log to the backup's end.
    fn final_input(&mut self, replica: &Replica, from: Offset) -> ReplicaInput {
        if from >= self.pointer.end {
            self.has_sent_final_input = true;
            return ReplicaInput::Downloaded { batches: Vec::new(), is_last: true };
        }
        let empty = BatchBuilder::empty_batch(self.pointer.max_timestamp);
        let epoch = self.pointer.last_epoch.max(replica.epochs().latest());
        self.expected_end = self.pointer.end;
        let batches = vec![stamp(&empty, self.pointer.end.plus(-1), epoch, None)];
        ReplicaInput::Downloaded { batches, is_last: false }
    }

    fn handle_response(&mut self, entry: &ManifestEntry, bytes: &Bytes) -> Result<(), FormatError> {
        let entries = self.entries.as_mut().expect("the manifest is read first");
        if !entry.is_chunk() {
            let page = ManifestPage::decode(bytes, entry)?;
            entries.pop_front();
            page.entries.into_iter().rev().for_each(|child| entries.push_front(child));
            debug_assert!(
                entries.iter().is_sorted_by(|a, b| a.end == b.start),
                "a download skips no offsets"
            );
            return Ok(());
        }
        let Some(blocks) = &self.blocks else {
            self.blocks = Some(ChunkFooter::decode(bytes, entry)?.blocks.into());
            return Ok(());
        };
        let block = blocks.front().expect("a block was requested");
        block.check(bytes)?;
        self.batches =
            Some(parse_replicated_batches(bytes).map_err(|error| FormatError::Malformed(error.reason))?);
        self.expected_end = block.end;
        Ok(())
    }
}

impl UploaderJob for DownloadJob {
    fn next_step(&mut self, now: Now, context: &UploaderContext<'_>) -> JobStep {
        let replica = context.replica;
        let Some(RequiredDownload::Batches(from)) = replica.required_download() else { return JobStep::Done };
        if replica.log_end() < from || from < self.pointer.start {
            return JobStep::Wait(now.mono + DISK_POLL_INTERVAL);
        }
        if let Some(epochs) = self.epochs.take().filter(|epochs| replica.common_end(epochs) < from) {
            // The replica truncates its diverged records, and the next job resumes at the truncation point.
            self.has_sent_final_input = true;
            return JobStep::Execute(UploaderTask::Input(ReplicaInput::BackupEpochs(epochs)));
        }
        if let Some(batches) = self.batches.take() {
            return JobStep::Execute(UploaderTask::Input(ReplicaInput::Downloaded {
                batches,
                is_last: false,
            }));
        }
        let was_ignored = from < self.expected_end || self.has_sent_final_input;
        if was_ignored {
            return JobStep::Abandon;
        }
        let request = self.next_request(from);
        JobStep::Execute(request.unwrap_or_else(|| UploaderTask::Input(self.final_input(replica, from))))
    }

    fn complete_task(&mut self, bytes: Bytes) -> Result<(), UploaderError> {
        let Some(entries) = &self.entries else {
            let manifest = decode_manifest(self.partition, &self.pointer, &bytes)?;
            self.entries = Some(manifest.entries.into());
            // A restored log contains only downloaded records, so it cannot have diverged.
            self.epochs =
                (self.pointer.kind == PointerKind::Saved).then_some(manifest.producer_snapshot.epochs);
            return Ok(());
        };
        let entry = *entries.front().expect("an entry was requested");
        let name = entry.name(self.partition);
        self.handle_response(&entry, &bytes)
            .map_err(|damage| UploaderError::damaged(name, entry.start..entry.end, damage))
    }
}
