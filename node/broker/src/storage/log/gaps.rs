//! Detects the records that are missing between two segments, for recovery and for `highwater log verify`.
//!
//! Compacted logs and mirrors have gaps in their offsets, but those lie inside segments: a new segment starts where the
//! last batch ends, and compaction retains the last batch of each segment that it writes. A gap between two segments is
//! therefore a loss, with two exceptions:
//!
//! - The log has skipped more offsets than one segment can span.
//! - The index of the earlier segment was sealed with the gap. Releases up to 0.1.5 rolled such a segment after a
//!   truncation into a gap.
//!
//! The last entry of that index also shows which file has lost records. An index is never guaranteed to be current, so
//! callers [confirm](SegmentLoss::is_confirmed) a suspected loss with the segment's batches.

use super::LogDamage;
use super::error::{Corruption, LogError};
use super::file::SegmentFile;
use super::index::IndexEntry;
use super::recovery::{LogRecovery, RecoveryReport, SegmentScan};
use super::segment::{LOG_EXTENSION, file_name};
use super::verification::{DamagedRange, hole_at};
use highwater_core::guard;
use highwater_core::ids::Offset;
use std::cmp::Ordering;
use std::path::Path;

/// The way in which the records before a segment were lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SegmentLoss {
    /// The previous segment's file was emptied or truncated.
    Shortened,
    /// At least one segment file was removed.
    Removed,
    /// One of the above. The previous segment's index, which would show which one, is missing or incomplete.
    Unindexed,
}

/// Whether one segment could span the offsets from `base` up to `end`, and there are any.
fn could_be_a_segment(base: Offset, end: Offset) -> bool {
    (1..=i64::from(i32::MAX)).contains(&(end.0 - base.0))
}

impl SegmentLoss {
    /// Looks for a loss between a segment of `len` bytes, whose index ends with `last_entry`, and the segment that
    /// starts at `next_base`.
    pub(super) fn detect(len: u64, last_entry: Option<IndexEntry>, next_base: Offset) -> Option<Self> {
        // A log never seals an empty segment.
        if len == 0 {
            return Some(Self::Shortened);
        }
        let Some(entry) = last_entry.filter(|entry| entry.base_offset <= next_base) else {
            return Some(Self::Unindexed);
        };
        match u64::from(entry.position).cmp(&len) {
            Ordering::Greater => Some(Self::Shortened),
            Ordering::Equal => could_be_a_segment(entry.base_offset, next_base).then_some(Self::Removed),
            Ordering::Less => Some(Self::Unindexed),
        }
    }

    /// Whether records are really lost, given that the earlier segment's batches end at `end`.
    pub fn is_confirmed(self, end: Offset, next_base: Offset) -> bool {
        match self {
            Self::Shortened | Self::Removed => end < next_base,
            Self::Unindexed => could_be_a_segment(end, next_base),
        }
    }

    /// Describes the loss of the offsets from `offset` up to `next_base`. They follow the `len` bytes of the segment
    /// file at `path`.
    pub fn to_corruption(self, path: &Path, len: u64, offset: Offset, next_base: Offset) -> Corruption {
        let missing_file = path.with_file_name(file_name(offset, LOG_EXTENSION));
        let (path, position, what) = match self {
            Self::Shortened => (path.to_owned(), len, "was shortened"),
            Self::Removed => (missing_file, 0, "is missing"),
            Self::Unindexed => (missing_file, 0, "is missing, or the one before it was shortened"),
        };
        let cause = format!("the file {what}, so the records before offset {next_base} are lost");
        Corruption { path, position, offset, cause }
    }
}

impl LogRecovery<'_> {
    /// Returns the loss that the index shows, or cannot rule out, between the segment at `base` and the one at `next_base`.
    pub(super) fn find_loss(&self, (base, len): (Offset, u64), next_base: Offset) -> Option<SegmentLoss> {
        let detect = |position_max| {
            let last_entry = self.load_index(base, position_max).and_then(|index| index.last());
            SegmentLoss::detect(len, last_entry, next_base)
        };
        let loss = match detect(u64::MAX) {
            // Stale entries may follow the index's real end, so also try the last entry within the file.
            Some(SegmentLoss::Unindexed) => detect(len),
            loss => loss,
        };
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
        if !loss.is_confirmed(scan.end, next_base) || is_already_reported {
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
