//! The partitions whose logs have grown, and what the housekeeper asks of them to move their recovery points.

use super::Partition;
use crate::runtime::background::Bell;
use crate::storage::log::FileRegion;
use highwater_core::cell::Log as _;
use highwater_core::ids::Offset;
use highwater_core::sync::Mutex;
use std::sync::Weak;

/// The partitions that have grown by [`Grown::bytes_min`] and that the housekeeper does not watch yet.
#[derive(Debug)]
pub struct Grown {
    partitions: Mutex<Vec<Weak<Partition>>>,
    bytes_min: u64,
    housekeeper: Bell,
}

impl Grown {
    /// An empty list.
    pub fn new(bytes_min: u64, housekeeper: Bell) -> Self {
        Self { partitions: Mutex::default(), bytes_min, housekeeper }
    }

    /// `highwater.checkpoint.grown.bytes`
    pub(crate) const fn bytes_min(&self) -> u64 {
        self.bytes_min
    }

    /// Puts a partition on the list. Its cell makes sure that it is there once.
    pub(super) fn push(&self, partition: Weak<Partition>) {
        self.partitions.lock().push(partition);
        self.housekeeper.ring();
    }

    /// Takes the list.
    pub(crate) fn take(&self) -> Vec<Weak<Partition>> {
        std::mem::take(&mut self.partitions.lock())
    }
}

/// How far a log is ahead of its recovery point.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Growth {
    pub(crate) end: Offset,
    pub(crate) flushed: Offset,
    /// What was appended since [`Partition::begin_moving_point`].
    pub(crate) bytes: u64,
}

impl Partition {
    /// `None` if the log has failed or was deleted: its recovery point moves no more.
    pub(crate) fn growth(&self) -> Option<Growth> {
        let state = self.cell.lock().ok()?;
        let log = &state.storage.log;
        let is_working = log.poisoned().is_none() && !log.is_deleted() && !state.cell.has_failed();
        let bytes = state.storage.unmarked_bytes;
        is_working.then(|| Growth { end: log.settled_end(), flushed: log.flushed_through(), bytes })
    }

    /// The parts of the log's files that are not flushed. Growth counts from here.
    pub(crate) fn begin_moving_point(&self) -> Vec<FileRegion> {
        let Ok(mut state) = self.cell.lock() else { return Vec::new() };
        state.storage.unmarked_bytes = 0;
        state.storage.log.unflushed()
    }

    /// Asks the flusher to sync the whole log, and saves the index that leads the next start to the new recovery point.
    pub(crate) fn flush_for_point(&self) {
        // A broken cell has nothing to flush.
        let _ = self.step(|state, _| {
            if let Err(error) = state.storage.log.save_index() {
                tracing::warn!(%error, "an index was not written; the next start may read more of the log");
            }
            state.storage.flush();
        });
    }

    /// Leaves the housekeeper's watch, unless the log has grown since [`Partition::begin_moving_point`]. Whether it left.
    pub(crate) fn end_watch_if_quiet(&self) -> bool {
        let Ok(mut state) = self.cell.lock() else { return true };
        let is_quiet = state.storage.unmarked_bytes == 0;
        state.storage.is_growth_listed = !is_quiet;
        if is_quiet && let Err(error) = state.storage.log.note_quiet() {
            tracing::warn!(%error, "disk space that was reserved for a log stays reserved");
        }
        is_quiet
    }
}
