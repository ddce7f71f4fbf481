//! Salvages a corrupt log that has no other replica: recovery skips the damaged ranges, so that the readable
//! records can be served.

use super::LogDamage;
use super::error::{Corruption, LogError};
use super::file::SegmentFile;
use super::recovery::SegmentScan;
use super::scan::find_next_intact_batch;
use super::verification::DamagedRange;
use highwater_core::ids::Offset;

/// Finds the first intact batch after the corruption at which `scan` stopped, and marks the bytes in between as
/// a damaged range that the file's readers skip. Without such a batch, the range extends to the file's end.
/// Returns the lost offsets. `len` is the file's length, and `next_offset` is the first offset after the
/// segment.
pub(super) fn skip_damage(
    file: &SegmentFile,
    scan: &SegmentScan,
    corruption: Corruption,
    len: u64,
    next_offset: Offset,
) -> Result<LogDamage, LogError> {
    let (from, offset) = (scan.position, scan.end);
    let next_intact = find_next_intact_batch(file, from + 1, len, offset, scan.epoch)
        .map_err(LogError::io("read", &file.path()))?;
    let (to, next_offset) = match next_intact {
        None => (len, next_offset.max(offset)),
        Some(batch) => (batch.position, batch.header.base_offset),
    };
    file.verification().add_hole(DamagedRange { from, to });
    Ok(LogDamage { corruption, next_offset })
}
