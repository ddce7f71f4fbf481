//! Salvages a corrupt log that has no other replica: recovery skips the damaged ranges, so that the readable
//! records can be served.

use super::Damage;
use super::error::{Corruption, LogError};
use super::file::SegmentFile;
use super::recovery::Walk;
use super::scan::continuation;
use super::trust::Hole;
use highwater_core::ids::Offset;

/// Finds the first intact batch after the corruption at which `walk` stopped, and marks the bytes in between as
/// a hole that the file's readers skip. `len` is the file's length, and `next` is the first offset after the
/// segment.
pub(super) fn step_over(
    file: &SegmentFile,
    walk: &Walk,
    found: Corruption,
    len: u64,
    next: Offset,
) -> Result<Damage, LogError> {
    let (from, offset) = (walk.position, walk.end);
    let behind =
        continuation(file, from + 1, len, offset, walk.epoch).map_err(LogError::io("read", &file.path()))?;
    let (to, next) = match behind {
        None => (len, next.max(offset)),
        Some(batch) => (batch.position, batch.header.base_offset),
    };
    file.trust().add_hole(Hole { from, to });
    Ok(Damage { found, next })
}
