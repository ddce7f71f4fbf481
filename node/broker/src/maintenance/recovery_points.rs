//! Advances the recovery points of active segments, so that a start after `kill -9` has little to read.
//!
//! ```text
//!  grown ──▶ idle, or much larger ──▶ written back in parts ──▶ synced by the flusher ──▶ point and checkpoint stored
//! ```
//!
//! A sync every few MB would slow producers down, and a sync for every small log would keep the device busy. So
//! only logs that have grown are watched, and a busy log is synced at most once every few seconds. A log's
//! bytes are written back to the device before the flusher (the worker that syncs logs) receives the sync
//! request, because one large sync would fill the device's queue, and delay the syncs that producers wait for.

use crate::maintenance::worker::MaintenanceContext;
use crate::partition::{LogGrowth, Partition};
use crate::storage::disk::WritebackWorker;
use crate::storage::log::FileRegion;
use highwater_core::ids::Offset;
use highwater_core::time::Instant;
use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// A log that is never idle is flushed once it has grown by this multiple of
/// `highwater.checkpoint.grown.bytes`, provided that its growth has been checked at least `BUSY_POLLS` times.
const BUSY_GROWTH_FACTOR: u64 = 64;
/// The minimum number of periodic growth checks (polls) between two flushes of a log that is never idle, so
/// that a short burst causes no sync. An unfinished flush is also requested again after this many polls.
const BUSY_POLLS: u32 = 5;

/// How often the device's queue is polled while logs await writeback.
const QUEUE_INTERVAL: Duration = Duration::from_millis(2);
/// The longest time that a writeback request waits for space in the device's queue, which other processes may
/// keep full.
const QUEUE_WAIT_MAX: Duration = Duration::from_millis(50);

/// Flushes the logs that have grown, so that their recovery points can advance.
#[derive(Debug, Default)]
pub(super) struct RecoveryPointAdvancer {
    watched: Vec<WatchedLog>,
    /// The logs that await writeback to the device, in the order in which they are written.
    writing: VecDeque<PendingWriteback>,
    poll_at: Instant,
    writeback_started_at: Instant,
}

/// A log that has grown, and whose recovery point will advance after its next flush.
#[derive(Debug)]
struct WatchedLog {
    partition: Weak<Partition>,
    stage: FlushStage,
}

/// The progress of a growing log towards a new recovery point.
///
/// A log starts in `Growing`. When it is idle or has grown much, it is written back and enters `Flushing`. When
/// the flush completes, the recovery point is stored, and the log returns to `Growing` or is no longer watched.
/// A flush that does not complete is repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FlushStage {
    /// The log may still be growing. `end` is its end offset at the last periodic check (`None` before the
    /// first), and `polls` counts the checks so far.
    Growing { end: Option<Offset>, polls: u32 },
    /// A sync of the log up to the offset `through` was requested `polls` periodic checks ago.
    Flushing { through: Offset, polls: u32 },
}

/// The file regions of one log whose writeback must start before the log is synced, so that the sync is short.
#[derive(Debug)]
struct PendingWriteback {
    partition: Weak<Partition>,
    regions: VecDeque<FileRegion>,
}

/// The action that a periodic check chooses for a growing log, in order to advance its recovery point.
#[derive(Debug, PartialEq, Eq)]
enum FlushDecision {
    Wait(FlushStage),
    Flush,
    StorePoint,
}

impl FlushStage {
    const INITIAL: Self = Self::Growing { end: None, polls: 0 };

    fn decide(self, growth: LogGrowth, bytes_min: u64) -> FlushDecision {
        match self {
            Self::Growing { end, polls } => {
                let is_idle = end == Some(growth.end);
                let has_grown_much =
                    polls >= BUSY_POLLS && growth.bytes >= bytes_min.saturating_mul(BUSY_GROWTH_FACTOR);
                if is_idle || has_grown_much {
                    return FlushDecision::Flush;
                }
                FlushDecision::Wait(Self::Growing { end: Some(growth.end), polls: polls.saturating_add(1) })
            }
            Self::Flushing { through, .. } if growth.flushed >= through => FlushDecision::StorePoint,
            // A truncation of the log invalidates a flush, so request it again.
            Self::Flushing { polls: BUSY_POLLS.., .. } => FlushDecision::Flush,
            Self::Flushing { through, polls } => {
                FlushDecision::Wait(Self::Flushing { through, polls: polls + 1 })
            }
        }
    }
}

impl RecoveryPointAdvancer {
    /// Starts the next writeback of unflushed bytes and, if the periodic check is due, checks the growing logs.
    /// Returns the partitions whose flush has completed, so that the caller must store their recovery points
    /// and checkpoints.
    pub(super) fn run_due_work(&mut self, context: &MaintenanceContext, now: Instant) -> Vec<Arc<Partition>> {
        let grown = context.shell.grown.take().into_iter();
        self.watched.extend(grown.map(|partition| WatchedLog { partition, stage: FlushStage::INITIAL }));
        self.write_back_next_part(&context.data_dir.context().writeback, now);
        if self.watched.is_empty() || now < self.poll_at {
            return Vec::new();
        }
        self.poll_at = now + context.view.broker_config().maintenance.checkpoint_interval_min;
        self.poll_logs(context.shell.grown.bytes_min())
    }

    /// Returns the time at which the next writeback or the next check of the growing logs is due, or `None` if
    /// no log awaits either.
    pub(super) fn next_deadline(&self, now: Instant) -> Option<Instant> {
        if !self.writing.is_empty() {
            return Some(now + QUEUE_INTERVAL);
        }
        (!self.watched.is_empty()).then_some(self.poll_at)
    }

    fn poll_logs(&mut self, bytes_min: u64) -> Vec<Arc<Partition>> {
        let mut flushed = Vec::new();
        for WatchedLog { partition: weak, stage } in std::mem::take(&mut self.watched) {
            let Some(partition) = weak.upgrade() else { continue };
            let Some(growth) = partition.growth() else { continue };
            match stage.decide(growth, bytes_min) {
                FlushDecision::Wait(stage) => self.watched.push(WatchedLog { partition: weak, stage }),
                FlushDecision::Flush => {
                    let regions = partition.start_advancing_recovery_point().into();
                    self.writing.push_back(PendingWriteback { partition: weak, regions });
                }
                FlushDecision::StorePoint => {
                    if !partition.unwatch_if_idle() {
                        self.watched.push(WatchedLog { partition: weak, stage: FlushStage::INITIAL });
                    }
                    flushed.push(partition);
                }
            }
        }
        flushed
    }

    /// Starts the writeback of the next part of a log, if the device's queue has space or the wait for space
    /// has reached `QUEUE_WAIT_MAX`. After the log's last part, requests a sync of the log.
    fn write_back_next_part(&mut self, writeback: &WritebackWorker, now: Instant) {
        let Some(writing) = self.writing.front_mut() else { return };
        if let Some(region) = writing.regions.front_mut() {
            if writeback.is_queue_full() && now.since(self.writeback_started_at) < QUEUE_WAIT_MAX {
                return;
            }
            self.writeback_started_at = now;
            let len = region.len.min(writeback.range_bytes() as usize);
            // Writeback is only a hint. The sync detects any problem with the file.
            if let Ok(file) = region.file.handle() {
                file.start_writeback(region.from, len as u64);
            }
            region.from += len as u64;
            region.len -= len;
            writing.regions.pop_front_if(|region| region.len == 0);
        }
        if let Some(PendingWriteback { partition: weak, .. }) =
            self.writing.pop_front_if(|log| log.regions.is_empty())
            && let Some(partition) = weak.upgrade()
            && let Some(growth) = partition.growth()
        {
            partition.flush_for_recovery_point();
            self.watched.push(WatchedLog {
                partition: weak,
                stage: FlushStage::Flushing { through: growth.end, polls: 0 },
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the index of the periodic check (poll) at which a log is first flushed, if it grows by
    /// `growths[i]` bytes before poll `i`, or `None` if it is never flushed. Each record counts as one byte.
    fn first_flush_poll(growths: &[u64]) -> Option<usize> {
        let (mut stage, mut bytes) = (FlushStage::INITIAL, 0);
        growths.iter().position(|growth| {
            bytes += growth;
            match stage.decide(LogGrowth { end: Offset(bytes as i64), flushed: Offset::ZERO, bytes }, 10) {
                FlushDecision::Wait(next) => stage = next,
                decision => return decision == FlushDecision::Flush,
            }
            false
        })
    }

    #[test]
    fn log_is_flushed_when_idle_or_after_sustained_growth() {
        assert_eq!(first_flush_poll(&[10, 5, 0]), Some(2));
        assert_eq!(first_flush_poll(&[10_000; 9]), Some(5), "a short burst causes no sync");
        assert_eq!(first_flush_poll(&[10; 70]), Some(63));
    }

    #[test]
    fn flush_invalidated_by_truncation_is_requested_again() {
        let flushing = |polls| FlushStage::Flushing { through: Offset(100), polls };
        let growth_with_flushed =
            |flushed| LogGrowth { end: Offset(120), flushed: Offset(flushed), bytes: 0 };
        assert_eq!(flushing(0).decide(growth_with_flushed(100), 10), FlushDecision::StorePoint);
        assert_eq!(flushing(0).decide(growth_with_flushed(99), 10), FlushDecision::Wait(flushing(1)));
        assert_eq!(flushing(BUSY_POLLS).decide(growth_with_flushed(99), 10), FlushDecision::Flush);
    }
}
