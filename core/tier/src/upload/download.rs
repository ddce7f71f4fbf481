//! The download job. After a restore or a data loss, the elected replica copies the backup into its log, block
//! by block, before it starts to lead.

use super::proposal::{get_list, read_list};
use super::{DISK_PAUSE, Failure, Job, Local, Step, Task};
use crate::list::{Entry, Page};
use crate::piece::{Block, Footer};
use crate::sealed::FormatError;
use bytes::Bytes;
use highwater_core::batch::{StampedBatch, replicated};
use highwater_core::ids::{Offset, TopicPartition};
use highwater_core::replica::{Epochs, Input, Replica, TierNeed};
use highwater_core::tier::{Pointer, PointerKind};
use highwater_core::time::Now;
use std::collections::VecDeque;

/// A job that downloads the backup's records, starting at the end of the local log.
#[derive(Debug)]
pub(super) struct Download {
    partition: TopicPartition,
    pointer: Pointer,
    /// The manifest entries that remain to be downloaded, in offset order; `None` until the manifest has been
    /// read.
    entries: Option<VecDeque<Entry>>,
    /// The manifest's leader epochs, until the local log has been checked against them for divergence.
    epochs: Option<Epochs>,
    /// The blocks of the first entry that remain to be downloaded; `None` until its footer has been read.
    blocks: Option<VecDeque<Block>>,
    /// The batches of a downloaded block that have not been passed to the replica yet.
    batches: Option<Vec<StampedBatch>>,
    /// The offset at which the local log should end if the replica appended all batches that it received.
    expected_end: Offset,
    has_said_last: bool,
}

impl Download {
    pub(super) const fn new(replica: &Replica) -> Self {
        Self {
            partition: replica.partition(),
            pointer: *replica.pointer(),
            entries: None,
            epochs: None,
            blocks: None,
            batches: None,
            expected_end: Offset::ZERO,
            has_said_last: false,
        }
    }

    /// Returns the next GET request (manifest, page, footer or block) needed to reach the batches at `from`, or
    /// `None` if the store has no more batches.
    fn request(&mut self, from: Offset) -> Option<Task> {
        let Some(entries) = &mut self.entries else { return Some(get_list(self.partition, &self.pointer)) };
        loop {
            let entry = *entries.front()?;
            let (name, offsets) = (entry.name(self.partition), entry.start..entry.end);
            match &mut self.blocks {
                None if entry.end <= from => {}
                None => {
                    return Some(Task::Get {
                        name,
                        range: entry.is_piece().then(|| entry.footer_range()),
                        offsets,
                    });
                }
                Some(blocks) => {
                    blocks.retain(|block| block.end > from);
                    if let Some(block) = blocks.front() {
                        return Some(Task::Get {
                            name,
                            range: Some(block.range()),
                            offsets: block.first..block.end,
                        });
                    }
                }
            }
            entries.pop_front();
            self.blocks = None;
        }
    }

    fn take(&mut self, entry: &Entry, bytes: &Bytes) -> Result<(), FormatError> {
        let entries = self.entries.as_mut().expect("the manifest is read first");
        if !entry.is_piece() {
            let page = Page::decode(bytes, entry)?;
            entries.pop_front();
            page.entries.into_iter().rev().for_each(|child| entries.push_front(child));
            return Ok(());
        }
        let Some(blocks) = &self.blocks else {
            self.blocks = Some(Footer::decode(bytes, entry)?.blocks.into());
            return Ok(());
        };
        let block = blocks.front().expect("a block was requested");
        block.check(bytes)?;
        self.batches = Some(replicated(bytes).map_err(|error| FormatError::Malformed(error.fault))?);
        self.expected_end = block.end;
        Ok(())
    }
}

impl Job for Download {
    fn next(&mut self, now: Now, local: &Local<'_>) -> Step {
        let replica = local.replica;
        let Some(TierNeed::Batches(from)) = replica.tier_need() else { return Step::Done };
        if replica.log_end() < from || from < self.pointer.start {
            return Step::Wait(now.mono + DISK_PAUSE);
        }
        if let Some(epochs) = self.epochs.take().filter(|epochs| replica.common_end(epochs) < from) {
            // The replica truncates its diverged records, and the next job resumes at the truncation point.
            self.has_said_last = true;
            return Step::Do(Task::Input(Input::BackupEpochs(epochs)));
        }
        if let Some(batches) = self.batches.take() {
            return Step::Do(Task::Input(Input::Downloaded { batches, is_last: false }));
        }
        let was_ignored = from < self.expected_end || self.has_said_last;
        if was_ignored {
            return Step::GiveUp;
        }
        Step::Do(self.request(from).unwrap_or_else(|| {
            self.has_said_last = true;
            Task::Input(Input::Downloaded { batches: Vec::new(), is_last: true })
        }))
    }

    fn done(&mut self, bytes: Bytes) -> Result<(), Failure> {
        let Some(entries) = &self.entries else {
            let list = read_list(self.partition, &self.pointer, &bytes)?;
            self.entries = Some(list.entries.into());
            // A restored log contains only downloaded records, so it cannot have diverged.
            self.epochs = (self.pointer.kind == PointerKind::Saved).then_some(list.border.epochs);
            return Ok(());
        };
        let entry = *entries.front().expect("an entry was requested");
        let name = entry.name(self.partition);
        self.take(&entry, &bytes).map_err(|damage| Failure::damaged(name, entry.start..entry.end, damage))
    }
}
