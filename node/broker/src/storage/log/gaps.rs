//! Detects the records that are missing between two segments when a log is opened.
//!
//! A gap in the offsets proves no loss, because a follower copies the gaps of a compacted log, and can be
//! truncated into one. The evidence is the last entry of a sealed segment's index, the *seal*, which records the
//! segment's size and end offset.

use super::LogDamage;
use super::checkpoint::RecoveryPoint;
use super::error::{Corruption, LogError};
use super::file::SegmentFile;
use super::recovery::{LogRecovery, RecoveryReport};
use super::segment::{LOG_EXTENSION, Segment, file_name};
use super::verification::DamagedRange;
use highwater_core::guard;
use highwater_core::ids::{LeaderEpoch, Offset};
use std::sync::Arc;

impl LogRecovery<'_> {
    /// Whether everything below the segment that starts at `next_base` has survived the last stop, so that a crash
    /// cannot explain a gap before that segment.
    pub(super) fn is_preserved_below(&self, next_base: Offset, point: RecoveryPoint) -> bool {
        next_base <= point.flushed || self.last_run.is_page_cache_intact
    }

    /// Checks that no segment file is missing after a sealed segment below the recovery point, by comparing the
    /// end offset in its index with the next segment's base offset. Passes if the index is missing or
    /// incomplete, or if the gap has more offsets than one segment can span.
    pub(super) fn check_next_segment_exists(
        &self,
        (base, len): (Offset, u64),
        next_base: Option<Offset>,
        point: RecoveryPoint,
    ) -> Result<(), LogError> {
        let Some(next) = next_base.filter(|next| *next <= point.flushed) else { return Ok(()) };
        let seal = self.load_index(base, len).and_then(|index| index.last());
        let Some(seal) = seal.filter(|seal| u64::from(seal.position) == len && len > 0) else {
            return Ok(());
        };
        // A log may legitimately skip more offsets than one segment can span.
        let missing = next.0 - seal.base_offset.0;
        if missing <= 0 || missing > i64::from(i32::MAX) {
            return Ok(());
        }
        let path = self.dir.join(file_name(seal.base_offset, LOG_EXTENSION));
        let cause = format!("the file is gone, and with it everything up to {next}");
        Err(LogError::Corrupt(Corruption { path, position: 0, offset: seal.base_offset, cause }))
    }

    /// Handles a sealed segment that was emptied or truncated between two batches. Returns `None` for any other
    /// segment; the ordinary scan finds a truncation inside a batch.
    ///
    /// # Errors
    /// [`LogError::Corrupt`] for such a segment, unless the caller chose to skip damage. In that case the lost
    /// offsets are added to `report`, and readers of the returned segment get an error for them.
    pub(super) fn open_shortened(
        &self,
        (base, len): (Offset, u64),
        next_base: Option<Offset>,
        point: RecoveryPoint,
        file: &Arc<SegmentFile>,
        report: &mut RecoveryReport,
    ) -> Result<Option<Segment>, LogError> {
        let Some(next) = next_base.filter(|next| self.is_preserved_below(*next, point)) else {
            return Ok(None);
        };
        if guard!(SealedSegmentComplete, !self.was_longer((base, len), next)) {
            return Ok(None);
        }
        // Confirm the loss in the segment itself, because an index is never guaranteed to be current.
        let index = self.new_index(base);
        let scan = self.scan_from_index(base, len, point.flushed, LeaderEpoch::NONE, file, index)?;
        if scan.fault.is_some() || scan.end >= next {
            return Ok(None);
        }
        let cause = format!("the file was shortened, and has lost everything up to offset {next}");
        let corruption = self.corruption_at(file, len, scan.end, cause);
        if !self.should_skip_damage {
            return Err(LogError::Corrupt(corruption));
        }
        report.lost.push(LogDamage { corruption, next_offset: next });
        // One damaged byte beyond the file's end stands for the lost batches. The new seal includes that byte, so
        // the next recovery finds the loss again.
        let size = len + 1;
        file.verification().add_hole(DamagedRange { from: len, to: size });
        self.build_segment(base, next, size, file.clone(), scan.index, true).map(Some)
    }

    /// Whether the segment that ends at `next_base` had more than `len` bytes when it was sealed. A log never
    /// seals an empty segment.
    fn was_longer(&self, (base, len): (Offset, u64), next_base: Offset) -> bool {
        let last_entry = || self.load_index(base, u64::MAX)?.last();
        len == 0
            || last_entry()
                .is_some_and(|seal| seal.base_offset == next_base && u64::from(seal.position) > len)
    }
}
