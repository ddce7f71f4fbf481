//! Writes file regions to the device in small parts, so that the sync after them is short.
//!
//! A sync submits all of a file's dirty pages at once, and the I/O of every client then waits behind them.

use crate::storage::disk::WritebackWorker;
use crate::storage::log::FileRegion;
use highwater_core::time::Instant;
use std::collections::VecDeque;
use std::time::Duration;

/// How often the device's queue is polled while regions await writeback.
pub(crate) const QUEUE_INTERVAL: Duration = Duration::from_millis(2);
/// The longest time that a part waits for space in the device's queue, which producers or other processes may
/// keep full.
const QUEUE_WAIT_MAX: Duration = Duration::from_millis(20);
/// The maximum number of parts in one call, so that a fast device does not keep the worker from its other tasks.
const PARTS_MAX: usize = 16;

/// File regions whose writeback has yet to start.
#[derive(Debug, Default)]
pub(crate) struct PacedWriteback {
    regions: VecDeque<FileRegion>,
    /// The time at which the next part is submitted even if the queue is full.
    overdue_at: Option<Instant>,
}

impl PacedWriteback {
    pub(crate) fn extend(&mut self, regions: impl IntoIterator<Item = FileRegion>) {
        self.regions.extend(regions);
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.regions.is_empty()
    }

    /// Submits parts until the device's queue is full. Unless the writeback is then complete, the caller repeats
    /// the call after [`QUEUE_INTERVAL`].
    pub(crate) fn submit(&mut self, writeback: &WritebackWorker, now: Instant) {
        for _ in 0..PARTS_MAX {
            let Some(region) = self.regions.front_mut() else { return };
            let queue = writeback.device_queue();
            if queue.is_full && now < *self.overdue_at.get_or_insert(now + QUEUE_WAIT_MAX) {
                return;
            }
            self.overdue_at = None;
            let len = region.len.min(queue.step_bytes as usize);
            // Writeback is only a hint. The sync detects any problem with the file.
            if let Ok(file) = region.file.handle() {
                file.start_writeback(region.from, len as u64);
            }
            *region = region.slice(len, region.len - len);
            if self.regions.pop_front_if(|region| region.len == 0).is_some() {
                return;
            }
        }
    }
}
