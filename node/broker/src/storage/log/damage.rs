//! Handles suspected corruption in a log: rechecks it under the log's lock, and reports which offsets are lost.
//!
//! Readers then skip the damaged range, and can still read the records before and after it.

use super::Log;
use super::error::{Corruption, LogError};
use super::scan::{BatchScanner, LocatedBatch, ScannedBatch, find_next_intact_batch};
use super::segment::Segment;
use super::verification::{DamagedRange, RangeCheck};
use highwater_core::ids::{LeaderEpoch, Offset};
use highwater_core::replica::LostRange;
use std::fmt;

/// A range of unreadable records in one segment file of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogDamage {
    /// The location and cause of the damage. Its `offset` is the first lost offset.
    pub corruption: Corruption,
    /// The offset at which readers resume after the damage. This is the segment's end offset if the damage
    /// extends to the end of the segment.
    pub next_offset: Offset,
}

impl LogDamage {
    /// Returns the offsets that cannot be read.
    pub(crate) const fn offsets(&self) -> LostRange {
        LostRange { first: self.corruption.offset, next: self.next_offset }
    }
}

impl fmt::Display for LogDamage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Corruption { path, position, offset, cause } = &self.corruption;
        let last = self.next_offset.plus(-1);
        write!(
            f,
            "offsets {offset} to {last} are damaged in {} from byte {position} on: {cause}",
            path.display()
        )
    }
}

impl Log {
    /// Rechecks suspected corruption while no write can be in progress. If the damage is confirmed, returns the
    /// lost range, which readers skip from now on. Returns `None` if the data is valid or no longer part of the
    /// log, or if the check fails with an error other than corruption.
    pub fn confirm_damage(&mut self, suspect: &Corruption) -> Option<LogDamage> {
        let segment = self.segments.iter().find(|segment| segment.file.path() == suspect.path)?;
        let corruption = segment.recheck(suspect.position)?;
        let (damaged_range, next_offset) = segment.damaged_range_at(&corruption);
        segment.file.verification().add_hole(damaged_range);
        Some(LogDamage { corruption, next_offset })
    }
}

impl Segment {
    /// Verifies the batches around `position`, even if they were verified before. Returns the corruption that
    /// it finds, if any.
    fn recheck(&self, position: u64) -> Option<Corruption> {
        if position >= self.size {
            return None;
        }
        let spans = self.index.saved_spans();
        // Without a saved index, only the preceding batches show which offsets are lost.
        let from = if spans.is_some() { position } else { 0 };
        let check = RangeCheck {
            range: from..position + 1,
            limit: self.size,
            spans,
            base: self.base,
            holes: self.file.verification().holes(),
        };
        let (verified, result) = check.run(&self.file);
        // After a read error, the unverified range may end inside a batch, which then looks truncated to every
        // reader. Only this check knows the segment's real size.
        self.file.verification().mark_verified(verified);
        match result {
            Err(LogError::Corrupt(corruption)) => Some(corruption),
            _ => None,
        }
    }

    /// Returns the byte range that readers must skip because of `corruption`, and the offset at which they
    /// resume. That offset is the segment's end offset if the range extends to the end of the segment.
    fn damaged_range_at(&self, corruption: &Corruption) -> (DamagedRange, Offset) {
        let from = corruption.position;
        let is_in_file = |len: u64| len > from;
        if !self.file.handle().and_then(|file| file.len()).is_ok_and(is_in_file) {
            return (DamagedRange { from, to: self.size }, self.end);
        }
        // The next index entry is certainly a batch boundary, but a valid batch may start earlier.
        let (to, next) = match self.index.entry_after(from) {
            Some(entry) => (u64::from(entry.position), entry.base_offset),
            None => (self.size, self.end),
        };
        if self.is_intact_batch(from, to) {
            // The batch is intact, so it or a later batch is misplaced. The index checksum covers the batches
            // between two index entries only as a unit.
            return (DamagedRange { from, to }, next);
        }
        match self.next_batch(corruption, to) {
            Some(batch) if batch.header.base_offset < next => {
                (DamagedRange { from, to: batch.position }, batch.header.base_offset)
            }
            _ => (DamagedRange { from, to }, next),
        }
    }

    fn is_intact_batch(&self, position: u64, until: u64) -> bool {
        let batches = BatchScanner::new(&self.file, position, until, Offset(i64::MIN), LeaderEpoch(i32::MIN));
        batches.is_ok_and(|mut batches| matches!(batches.next(), Ok(ScannedBatch::Batch(..))))
    }

    /// Searches for the first valid batch after the corruption and before the file position `until`.
    fn next_batch(&self, corruption: &Corruption, until: u64) -> Option<LocatedBatch> {
        let epoch = LeaderEpoch(i32::MIN);
        find_next_intact_batch(&self.file, corruption.position + 1, until, corruption.offset, epoch).ok()?
    }
}
