//! After a restore or a loss, the replica that is elected copies the backup into its log, block by block, before it leads.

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

/// A download from where the log ends.
#[derive(Debug)]
pub(super) struct Download {
    partition: TopicPartition,
    pointer: Pointer,
    /// What is still to come, in order; none before the list is read.
    entries: Option<VecDeque<Entry>>,
    /// The epochs of the list, until the log was compared with them.
    epochs: Option<Epochs>,
    /// The blocks of the first entry that are still to come, once its footer is read.
    blocks: Option<VecDeque<Block>>,
    /// A block that the replica is to get.
    batches: Option<Vec<StampedBatch>>,
    /// Where the log should end by now.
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

    /// The request for whatever leads to the batches at `from`. None if the store has no more.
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
        let entries = self.entries.as_mut().expect("the list is read first");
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
        let block = blocks.front().expect("a block was asked for");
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
            // The next job goes on behind the cut.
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
            // A restored log has nothing but what it has downloaded.
            self.epochs = (self.pointer.kind == PointerKind::Saved).then_some(list.border.epochs);
            return Ok(());
        };
        let entry = *entries.front().expect("an entry was asked for");
        let name = entry.name(self.partition);
        self.take(&entry, &bytes).map_err(|damage| Failure::damaged(name, entry.start..entry.end, damage))
    }
}
