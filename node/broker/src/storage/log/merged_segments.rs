//! Sets aside the segment files that compaction has merged into an earlier segment, and that have come back.
//!
//! A second `rsync` without `--delete` leaves such files in the copy of a data directory. The merged segment has all of
//! their records that are still needed.

use super::error::{Corruption, LogError};
use super::recovery::LogRecovery;
use super::segment::{LOG_EXTENSION, file_name, parse_file_name};
use highwater_core::ids::Offset;
use highwater_core::sorted::SortedMap;

/// The extension of a segment file that was set aside. The log never reads such a file.
const MERGED_EXTENSION: &str = "merged";

impl LogRecovery<'_> {
    /// Sets aside the segments that cause `corruption` by lying within a merged segment, and removes them from `files`.
    /// Returns whether there were any.
    pub(super) fn set_aside_merged(
        &self,
        files: &mut SortedMap<Offset, u64>,
        corruption: &Corruption,
    ) -> Result<bool, LogError> {
        let Some(base) = self.complete_segment(files, corruption) else { return Ok(false) };
        let merged = Vec::from_iter(files.range(base.plus(1)..corruption.offset).map(|(base, _)| *base));
        for &old in &merged {
            let to = self.dir.join(file_name(old, MERGED_EXTENSION));
            self.remove_indexes(old)?;
            let from = self.dir.join(file_name(old, LOG_EXTENSION));
            self.context.disk.rename(&from, &to).map_err(LogError::io("rename to", &to))?;
            files.remove(&old);
            tracing::warn!(
                file = %to.display(),
                "a segment that compaction had replaced has come back, as after rsync without --delete. The node has \
                 renamed it, and you can delete it"
            );
        }
        if !merged.is_empty() {
            self.sync_dir()?;
        }
        Ok(!merged.is_empty())
    }

    /// Returns the base offset of the segment that `corruption` names, if its batches end where a later segment starts.
    /// The index must agree, because no checksum covers a batch's base offset.
    fn complete_segment(&self, files: &SortedMap<Offset, u64>, corruption: &Corruption) -> Option<Offset> {
        let base = parse_file_name(corruption.path.file_name()?.to_str()?, LOG_EXTENSION)?;
        let len = *files.get(&base)?;
        let end = corruption.offset;
        let seal = self.load_index(base, len)?.last()?;
        let is_sealed_at_end = u64::from(seal.position) == len && seal.base_offset == end;
        let is_complete = corruption.position == len && is_sealed_at_end;
        (is_complete && base < end && files.contains_key(&end)).then_some(base)
    }
}
