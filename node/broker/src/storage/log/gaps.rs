//! Detects the records that are missing between two segments, for recovery and for `highwater log verify`.
//!
//! A gap in the offsets proves no loss, because a follower copies the gaps of a compacted log, and can be
//! truncated into one. The evidence is the last entry of a sealed segment's index, which records the segment's size
//! and end offset. An index is never guaranteed to be current, so callers also check that the segment's batches end
//! before the next segment starts.

use super::LogDamage;
use super::error::{Corruption, LogError};
use super::file::SegmentFile;
use super::index::IndexEntry;
use super::recovery::{LogRecovery, RecoveryReport, SegmentScan};
use super::segment::{LOG_EXTENSION, file_name};
use super::verification::{DamagedRange, hole_at};
use highwater_core::guard;
use highwater_core::ids::Offset;
use std::path::Path;

/// The way in which the records before a segment were lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SegmentLoss {
    /// The previous segment's file was emptied or truncated.
    Shortened,
    /// At least one segment file was removed.
    Removed,
}

impl SegmentLoss {
    /// Looks for a loss between a segment of `len` bytes, whose index ends with `last_entry`, and the segment that
    /// starts at `next_base`.
    pub(super) fn detect(len: u64, last_entry: Option<IndexEntry>, next_base: Offset) -> Option<Self> {
        // A log never seals an empty segment.
        if len == 0 {
            return Some(Self::Shortened);
        }
        let entry = last_entry?;
        let indexed_len = u64::from(entry.position);
        let missing = next_base.0 - entry.base_offset.0;
        // A log may legitimately skip more offsets than one segment can span.
        let could_be_a_segment = (1..=i64::from(i32::MAX)).contains(&missing);
        if indexed_len > len && missing >= 0 {
            Some(Self::Shortened)
        } else {
            (indexed_len == len && could_be_a_segment).then_some(Self::Removed)
        }
    }

    /// Describes the loss of the offsets from `offset` up to `next_base`. They follow the `len` bytes of the segment
    /// file at `path`.
    pub fn to_corruption(self, path: &Path, len: u64, offset: Offset, next_base: Offset) -> Corruption {
        let (path, position, what) = match self {
            Self::Shortened => (path.to_owned(), len, "was shortened"),
            Self::Removed => (path.with_file_name(file_name(offset, LOG_EXTENSION)), 0, "is missing"),
        };
        let cause = format!("the file {what}, so the records before offset {next_base} are lost");
        Corruption { path, position, offset, cause }
    }
}

impl LogRecovery<'_> {
    /// Returns the loss that the index shows between the segment at `base` and the one at `next_base`.
    pub(super) fn find_loss(&self, (base, len): (Offset, u64), next_base: Offset) -> Option<SegmentLoss> {
        // Stale entries may follow the index's real end, so also try the last entry within the file.
        let loss = [u64::MAX, len].into_iter().find_map(|position_max| {
            let last_entry = self.load_index(base, position_max).and_then(|index| index.last());
            SegmentLoss::detect(len, last_entry, next_base)
        });
        if guard!(SealedSegmentComplete, loss.is_none()) { None } else { loss }
    }

    /// Handles `loss` after `scan` has reached the end of the segment in `file`.
    ///
    /// # Errors
    /// [`LogError::Corrupt`] if records are missing, unless the caller chose to skip damage. In that case the lost
    /// offsets are added to `report`, and `scan` ends with a damaged range that stands for them.
    pub(super) fn confirm_loss(
        &self,
        loss: SegmentLoss,
        next_base: Offset,
        file: &SegmentFile,
        scan: &mut SegmentScan,
        report: &mut RecoveryReport,
    ) -> Result<(), LogError> {
        let len = scan.position;
        let is_already_reported = hole_at(&file.verification().holes(), len.saturating_sub(1)).is_some();
        if scan.end >= next_base || is_already_reported {
            return Ok(());
        }
        let corruption = loss.to_corruption(&file.path(), len, scan.end, next_base);
        if !self.should_skip_damage {
            return Err(LogError::Corrupt(corruption));
        }
        report.lost.push(LogDamage { corruption, next_offset: next_base });
        // Reads stop only at a damaged range, so the segment gets one of a single byte beyond its file's end.
        scan.position = len + 1;
        file.verification().add_hole(DamagedRange { from: len, to: scan.position });
        Ok(())
    }
}
