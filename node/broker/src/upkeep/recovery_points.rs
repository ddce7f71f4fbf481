//! Advances the recovery points of active segments, so that a start after `kill -9` has little to read.
//!
//! ```text
//!  grown ──▶ quiet, or much longer ──▶ written out in pieces ──▶ synced by the flusher ──▶ point and checkpoint stored
//! ```
//!
//! A sync every few MB would slow producers down, and a sync for every small log would keep the device busy. So
//! only logs that have grown are watched, and a busy log is synced at most once every few seconds. A log's
//! bytes are written back to the device before the flusher is asked to sync it, because producers with
//! `highwater.acks.durable` must wait for each of the flusher's syncs.

use crate::partition::{Growth, Partition};
use crate::storage::disk::Writeback;
use crate::storage::log::FileRegion;
use crate::upkeep::housekeeping::House;
use highwater_core::ids::Offset;
use highwater_core::time::Instant;
use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// A log that is never idle is flushed once it has grown by this multiple of
/// `highwater.checkpoint.grown.bytes`, and `BUSY_POLLS` polls have passed.
const BUSY_GROWTH: u64 = 64;
/// The minimum number of polls between two flushes of a log that is never idle, so that a short burst causes no
/// sync. An unfinished flush is also requested again after this many polls.
const BUSY_LOOKS: u32 = 5;

/// The maximum number of bytes in one writeback request to the device.
const PIECE_BYTES: usize = 8 << 20;
/// How often the device's queue is polled while logs await writeback.
const QUEUE_INTERVAL: Duration = Duration::from_millis(2);
/// The longest time that a writeback request waits for space in the device's queue, which other processes may
/// keep full.
const QUEUE_WAIT_MAX: Duration = Duration::from_millis(50);

/// Flushes the logs that have grown, so that their recovery points can advance.
#[derive(Debug, Default)]
pub(super) struct MovingPoints {
    watched: Vec<Watched>,
    /// The logs that await writeback to the device, in the order in which they are written.
    writing: VecDeque<Writing>,
    look_at: Instant,
    piece_written_at: Instant,
}

/// A log that has grown, and whose recovery point will advance after its next flush.
#[derive(Debug)]
struct Watched {
    partition: Weak<Partition>,
    stage: Stage,
}

/// The progress of a watched log towards a new recovery point.
///
/// A log starts in `Growing`. When it is idle or has grown much, it is written back and enters `Flushing`. When
/// the flush completes, the recovery point is stored, and the log returns to `Growing` or is no longer watched.
/// A flush that does not complete is repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The log may still be growing. Holds its end offset at the last poll, and the number of polls that found
    /// it longer.
    Growing { end: Option<Offset>, looks: u32 },
    /// The flusher was asked to sync the log up to the offset `through`, `polls` polls ago.
    Flushing { through: Offset, looks: u32 },
}

/// The file regions of one log that must be written back before the flusher syncs the log.
#[derive(Debug)]
struct Writing {
    partition: Weak<Partition>,
    regions: VecDeque<FileRegion>,
}

/// The action that a poll chooses for a watched log.
#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Wait(Stage),
    Flush,
    StorePoint,
}

impl Stage {
    const FRESH: Self = Self::Growing { end: None, looks: 0 };

    fn judge(self, growth: Growth, bytes_min: u64) -> Verdict {
        match self {
            Self::Growing { end, looks } => {
                let is_quiet = end == Some(growth.end);
                let is_long = looks >= BUSY_LOOKS && growth.bytes >= bytes_min.saturating_mul(BUSY_GROWTH);
                if is_quiet || is_long {
                    return Verdict::Flush;
                }
                Verdict::Wait(Self::Growing { end: Some(growth.end), looks: looks.saturating_add(1) })
            }
            Self::Flushing { through, .. } if growth.flushed >= through => Verdict::StorePoint,
            // A truncation of the log invalidates a flush, so request it again.
            Self::Flushing { looks: BUSY_LOOKS.., .. } => Verdict::Flush,
            Self::Flushing { through, looks } => Verdict::Wait(Self::Flushing { through, looks: looks + 1 }),
        }
    }
}

impl MovingPoints {
    /// Runs the writeback and the poll that are due. Returns the partitions whose recovery point and checkpoint
    /// must be stored now.
    pub(super) fn turn(&mut self, house: &House, now: Instant) -> Vec<Arc<Partition>> {
        let grown = house.shell.grown.take().into_iter();
        self.watched.extend(grown.map(|partition| Watched { partition, stage: Stage::FRESH }));
        self.write_piece(&house.data_dir.context().writeback, now);
        if self.watched.is_empty() || now < self.look_at {
            return Vec::new();
        }
        self.look_at = now + house.view.broker_config().upkeep.rolled_interval;
        self.look(house.shell.grown.bytes_min())
    }

    /// Returns the time at which the next writeback or poll is due, or `None` if no log is watched.
    pub(super) fn next(&self, now: Instant) -> Option<Instant> {
        if !self.writing.is_empty() {
            return Some(now + QUEUE_INTERVAL);
        }
        (!self.watched.is_empty()).then_some(self.look_at)
    }

    fn look(&mut self, bytes_min: u64) -> Vec<Arc<Partition>> {
        let mut flushed = Vec::new();
        for Watched { partition: weak, stage } in std::mem::take(&mut self.watched) {
            let Some(partition) = weak.upgrade() else { continue };
            let Some(growth) = partition.growth() else { continue };
            match stage.judge(growth, bytes_min) {
                Verdict::Wait(stage) => self.watched.push(Watched { partition: weak, stage }),
                Verdict::Flush => {
                    let regions = partition.begin_moving_point().into();
                    self.writing.push_back(Writing { partition: weak, regions });
                }
                Verdict::StorePoint => {
                    if !partition.end_watch_if_quiet() {
                        self.watched.push(Watched { partition: weak, stage: Stage::FRESH });
                    }
                    flushed.push(partition);
                }
            }
        }
        flushed
    }

    /// Starts the writeback of the next part of a log, if the device's queue has space. After the log's last
    /// part, asks the flusher to sync the log.
    fn write_piece(&mut self, writeback: &Writeback, now: Instant) {
        let Some(writing) = self.writing.front_mut() else { return };
        if let Some(region) = writing.regions.front_mut() {
            if writeback.is_queue_full() && now.since(self.piece_written_at) < QUEUE_WAIT_MAX {
                return;
            }
            self.piece_written_at = now;
            let len = region.len.min(PIECE_BYTES);
            // Writeback is only a hint. The sync detects any problem with the file.
            if let Ok(file) = region.file.handle() {
                file.start_writeback(region.from, len as u64);
            }
            region.from += len as u64;
            region.len -= len;
            writing.regions.pop_front_if(|region| region.len == 0);
        }
        if let Some(Writing { partition: weak, .. }) =
            self.writing.pop_front_if(|done| done.regions.is_empty())
            && let Some(partition) = weak.upgrade()
            && let Some(growth) = partition.growth()
        {
            partition.flush_for_point();
            self.watched
                .push(Watched { partition: weak, stage: Stage::Flushing { through: growth.end, looks: 0 } });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the index of the poll at which a log is first flushed, if it grows by `growths[i]` bytes before
    /// poll `i`. Each record counts as one byte.
    fn flushed_at(growths: &[u64]) -> Option<usize> {
        let (mut stage, mut bytes) = (Stage::FRESH, 0);
        growths.iter().position(|more| {
            bytes += more;
            match stage.judge(Growth { end: Offset(bytes as i64), flushed: Offset::ZERO, bytes }, 10) {
                Verdict::Wait(next) => stage = next,
                verdict => return verdict == Verdict::Flush,
            }
            false
        })
    }

    #[test]
    fn a_log_is_flushed_when_it_is_quiet_or_has_grown_much_for_a_while() {
        assert_eq!(flushed_at(&[10, 5, 0]), Some(2));
        assert_eq!(flushed_at(&[10_000; 9]), Some(5), "a short burst causes no sync");
        assert_eq!(flushed_at(&[10; 70]), Some(63));
    }

    #[test]
    fn a_flush_that_a_cut_has_made_void_is_asked_for_again() {
        let flushing = |looks| Stage::Flushing { through: Offset(100), looks };
        let at = |flushed| Growth { end: Offset(120), flushed: Offset(flushed), bytes: 0 };
        assert_eq!(flushing(0).judge(at(100), 10), Verdict::StorePoint);
        assert_eq!(flushing(0).judge(at(99), 10), Verdict::Wait(flushing(1)));
        assert_eq!(flushing(BUSY_LOOKS).judge(at(99), 10), Verdict::Flush);
    }
}
