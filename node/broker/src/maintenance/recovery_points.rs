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
use crate::storage::paced_writeback::{PacedWriteback, QUEUE_INTERVAL};
use highwater_core::ids::Offset;
use highwater_core::time::Instant;
use std::collections::VecDeque;
use std::sync::{Arc, Weak};

/// A log that is never idle is flushed once it has grown by this multiple of
/// `highwater.checkpoint.grown.bytes`, provided that its growth has been checked at least `BUSY_POLLS` times.
const BUSY_GROWTH_FACTOR: u64 = 64;
/// The minimum number of periodic growth checks (polls) between two flushes of a log that is never idle, so
/// that a short burst causes no sync. An unfinished flush is also requested again after this many polls.
const BUSY_POLLS: u32 = 5;

/// The growth of a log during its writeback from which another round of writeback precedes the sync.
const CATCH_UP_BYTES_MIN: usize = 256 << 10;
/// The maximum number of such rounds.
const CATCH_UP_ROUNDS_MAX: u32 = 16;

/// Flushes the logs that have grown, so that their recovery points can advance.
#[derive(Debug, Default)]
pub(super) struct RecoveryPointAdvancer {
    watched: Vec<WatchedLog>,
    /// The logs that await writeback to the device, in the order in which they are written.
    writing: VecDeque<PendingWriteback>,
    poll_at: Instant,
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
    writeback: PacedWriteback,
    /// The newest region that `writeback` has received.
    last_region: Option<FileRegion>,
    round_bytes: usize,
    catch_up_rounds: u32,
}

impl PendingWriteback {
    fn new(partition: Weak<Partition>, regions: Vec<FileRegion>) -> Self {
        let mut pending = Self {
            partition,
            writeback: PacedWriteback::default(),
            last_region: None,
            round_bytes: 0,
            catch_up_rounds: 0,
        };
        pending.add(regions);
        pending
    }

    fn add(&mut self, regions: Vec<FileRegion>) {
        self.round_bytes = regions.iter().map(|region| region.len).sum();
        self.last_region = regions.last().cloned();
        self.writeback.extend(regions);
    }

    /// Adds the bytes that the log has gained during the writeback, unless the sync can write them quickly.
    fn catch_up(&mut self, mut unflushed: Vec<FileRegion>) {
        if let Some(last) = &self.last_region
            && let Some(index) = unflushed.iter().position(|region| Arc::ptr_eq(&region.file, &last.file))
        {
            unflushed.drain(..index);
            let region = &mut unflushed[0];
            let submitted =
                ((last.from + last.len as u64).saturating_sub(region.from) as usize).min(region.len);
            *region = region.slice(submitted, region.len - submitted);
        }
        // A writeback of length 0 would cover the rest of the file.
        unflushed.retain(|region| region.len > 0);
        let bytes: usize = unflushed.iter().map(|region| region.len).sum();
        // Other logs wait for their turn, so the rounds must shrink quickly.
        let is_converging = bytes <= self.round_bytes / 4 * 3;
        if bytes >= CATCH_UP_BYTES_MIN && is_converging && self.catch_up_rounds < CATCH_UP_ROUNDS_MAX {
            self.catch_up_rounds += 1;
            self.add(unflushed);
        }
    }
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
                if is_idle || has_grown_much || growth.is_sealed_flush_deferred {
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
                    let regions = partition.start_advancing_recovery_point();
                    self.writing.push_back(PendingWriteback::new(weak, regions));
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

    /// Continues the writeback of the first waiting log. After the log's last part, requests a sync of the log.
    fn write_back_next_part(&mut self, writeback: &WritebackWorker, now: Instant) {
        let Some(writing) = self.writing.front_mut() else { return };
        writing.writeback.submit(writeback, now);
        if writing.writeback.is_complete()
            && let Some(partition) = writing.partition.upgrade()
            && let Ok(unflushed) = partition.with_log(|log| log.unflushed_regions())
        {
            writing.catch_up(unflushed);
        }
        if let Some(PendingWriteback { partition: weak, .. }) =
            self.writing.pop_front_if(|log| log.writeback.is_complete())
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
            match stage.decide(LogGrowth { end: Offset(bytes as i64), bytes, ..LogGrowth::default() }, 10) {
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
    fn busy_log_is_flushed_at_the_first_poll_after_a_roll() {
        let growth = LogGrowth { is_sealed_flush_deferred: true, ..LogGrowth::default() };
        assert_eq!(FlushStage::INITIAL.decide(growth, 10), FlushDecision::Flush);
    }

    #[test]
    fn writeback_follows_a_growing_log_only_while_it_gains_on_it() {
        use crate::storage::disk::RealDisk;
        use crate::storage::log::{OpenFiles, SegmentFile};
        let file = SegmentFile::existing(Arc::new(RealDisk), OpenFiles::new(1), "unopened".into());
        let unflushed = |len| vec![FileRegion::new(file.clone(), 100, len)];
        let last_range =
            |pending: &PendingWriteback| pending.last_region.as_ref().map(|last| (last.from, last.len));
        let mut pending = PendingWriteback::new(Weak::new(), unflushed(1 << 20));
        pending.catch_up(unflushed((1 << 20) + 1000));
        assert_eq!(last_range(&pending), Some((100, 1 << 20)), "the sync writes a short tail");
        pending.catch_up(unflushed(3 << 19));
        assert_eq!(last_range(&pending), Some((100 + (1 << 20), 1 << 19)));
        pending.catch_up(unflushed(2 << 20));
        assert_eq!(pending.catch_up_rounds, 1, "the log grows as fast as the device writes");
    }

    #[test]
    fn flush_invalidated_by_truncation_is_requested_again() {
        let flushing = |polls| FlushStage::Flushing { through: Offset(100), polls };
        let growth_with_flushed =
            |flushed| LogGrowth { end: Offset(120), flushed: Offset(flushed), ..LogGrowth::default() };
        assert_eq!(flushing(0).decide(growth_with_flushed(100), 10), FlushDecision::StorePoint);
        assert_eq!(flushing(0).decide(growth_with_flushed(99), 10), FlushDecision::Wait(flushing(1)));
        assert_eq!(flushing(BUSY_POLLS).decide(growth_with_flushed(99), 10), FlushDecision::Flush);
    }
}
