//! Tracks the partitions whose logs have grown, and provides the operations with which the maintenance worker
//! advances their recovery points.

use super::Partition;
use crate::runtime::background::WorkerNotifier;
use crate::storage::log::FileRegion;
use highwater_core::ids::Offset;
use parking_lot::Mutex;
use std::sync::Weak;

/// The queue of partitions whose logs have grown by [`GrownPartitions::bytes_min`] bytes. The maintenance
/// worker takes them from the queue, and flushes them so that their recovery points advance.
#[derive(Debug)]
pub struct GrownPartitions {
    partitions: Mutex<Vec<Weak<Partition>>>,
    bytes_min: u64,
    notifier: WorkerNotifier,
}

impl GrownPartitions {
    /// Creates an empty queue for the partitions whose logs have grown by at least `bytes_min` bytes and need a
    /// new recovery point. `notifier` wakes the maintenance worker, which empties the queue.
    pub fn new(bytes_min: u64, notifier: WorkerNotifier) -> Self {
        Self { partitions: Mutex::default(), bytes_min, notifier }
    }

    /// Returns the number of bytes by which a log must grow before its partition is enqueued for a new recovery
    /// point (`highwater.checkpoint.grown.bytes`).
    pub(crate) const fn bytes_min(&self) -> u64 {
        self.bytes_min
    }

    /// Enqueues a partition and wakes the maintenance worker. The partition ensures that it is enqueued at most
    /// once.
    pub(super) fn push(&self, partition: Weak<Partition>) {
        self.partitions.lock().push(partition);
        self.notifier.notify();
    }

    /// Removes and returns all enqueued partitions.
    pub(crate) fn take(&self) -> Vec<Weak<Partition>> {
        std::mem::take(&mut self.partitions.lock())
    }
}

/// Describes how far a log has grown beyond its recovery point.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LogGrowth {
    pub(crate) end: Offset,
    pub(crate) flushed: Offset,
    /// The bytes appended since the maintenance worker last started to advance the recovery point
    /// ([`Partition::start_advancing_recovery_point`]).
    pub(crate) bytes: u64,
    /// Whether the log has left the sync of a sealed segment to the maintenance worker.
    pub(crate) is_sealed_flush_deferred: bool,
}

impl Partition {
    /// Returns how far the log has grown beyond its recovery point. Returns `None` if the point no longer
    /// advances, because the log has failed or was deleted, or the partition has panicked.
    pub(crate) fn growth(&self) -> Option<LogGrowth> {
        let state = self.cell.lock().ok()?;
        let log = &state.storage.log;
        let is_healthy = log.poison_cause().is_none() && !log.is_deleted() && !state.cell.has_failed();
        let bytes = state.storage.grown_bytes;
        is_healthy.then(|| LogGrowth {
            end: log.confirmed_end(),
            flushed: log.flushed_through(),
            bytes,
            is_sealed_flush_deferred: state.storage.is_sealed_flush_deferred,
        })
    }

    /// Starts to advance the log's recovery point: returns the unflushed regions of the log's files, which the
    /// caller writes back before it requests a sync. Also resets the count of appended bytes, so that it
    /// measures further growth.
    pub(crate) fn start_advancing_recovery_point(&self) -> Vec<FileRegion> {
        let Ok(mut state) = self.cell.lock() else { return Vec::new() };
        state.storage.grown_bytes = 0;
        state.storage.is_sealed_flush_deferred = false;
        state.storage.log.unflushed_regions()
    }

    /// Requests a sync of the entire log, so that its recovery point can advance. First saves the active
    /// segment's index, because recovery scans the segment from the last saved index entry.
    pub(crate) fn flush_for_recovery_point(&self) {
        // A partition that has panicked has nothing to flush.
        let _ = self.step(|state, _| {
            if let Err(error) = state.storage.log.save_index() {
                tracing::warn!(%error, "failed to write an index; the next start may read more of the log");
            }
            state.storage.request_segment_sync();
        });
    }

    /// Ends the maintenance worker's periodic checks of this log's growth, and releases the disk space that the
    /// log preallocated for heavy writing. Returns `false` and does neither if the log has grown since
    /// [`Partition::start_advancing_recovery_point`].
    pub(crate) fn unwatch_if_idle(&self) -> bool {
        let Ok(mut state) = self.cell.lock() else { return true };
        let is_idle = state.storage.grown_bytes == 0;
        state.storage.is_growth_watched = !is_idle;
        if is_idle && let Err(error) = state.storage.log.mark_idle() {
            tracing::warn!(%error, "failed to release the disk space reserved for a log");
        }
        is_idle
    }
}
