//! Rereads sealed segments to find damage before a client needs the records.
//!
//! The log returns one `SegmentScrub` at a time, and the scrubber reads that segment without holding the log's
//! lock.

use super::Log;
use super::error::LogError;
use super::file::SegmentFile;
use super::index::SavedSpans;
use super::trust::Check;
use crate::storage::disk::{Disk, OpenMode, passing};
use highwater_core::ids::Offset;
use std::sync::Arc;

/// The progress of verifying one sealed segment by rereading it from disk.
#[derive(Debug)]
pub(crate) struct Scrub {
    disk: Arc<dyn Disk>,
    file: Arc<SegmentFile>,
    spans: Option<SavedSpans>,
    base: Offset,
    size: u64,
    /// The file position up to which the segment has been read.
    at: u64,
    /// The base offset of the next segment.
    next: Offset,
}

impl Log {
    /// Starts a scrub of the first sealed segment whose base offset is at least `from`. Returns `None` if there
    /// is no such segment.
    pub(crate) fn scrub(&self, from: Offset) -> Option<Scrub> {
        let (_, finished) = self.segments.split_last()?;
        let segment = finished.iter().find(|segment| segment.base >= from)?;
        Some(Scrub {
            disk: self.context.disk.clone(),
            file: segment.file.clone(),
            spans: segment.index.saved_spans(),
            base: segment.base,
            size: segment.size,
            at: 0,
            next: segment.end,
        })
    }
}

impl Scrub {
    /// Returns the base offset of the next segment, at which scrubbing continues.
    pub(crate) const fn next(&self) -> Offset {
        self.next
    }

    /// Whether the scrub of this segment has ended, at the segment's end or after an error.
    pub(crate) const fn is_done(&self) -> bool {
        self.at >= self.size
    }

    /// Reads and verifies about `bytes_max` more bytes of the segment. Returns the number of bytes verified.
    ///
    /// # Errors
    /// The same as [`ReadPlan::check`](super::ReadPlan::check). The rest of the segment is then skipped until
    /// the next pass.
    pub(crate) fn step(&mut self, bytes_max: u64) -> Result<u64, LogError> {
        let wanted = self.at..self.size.min(self.at + bytes_max.max(1));
        let check = Check {
            wanted,
            limit: self.size,
            spans: self.spans.clone(),
            base: self.base,
            holes: self.file.trust().holes(),
        };
        let path = self.file.path();
        let before = self.at;
        self.at = self.size;
        // Open a separate file descriptor, so that the scrub's way of reading does not affect other readers.
        let handle = self.disk.open(&path, OpenMode::Read);
        let handle = handle.map_err(|error| LogError::unreadable(&path, 0, self.base, error))?;
        let (good, found) = check.run_on(&self.file, passing(handle));
        self.file.trust().checked(good.clone());
        found?;
        self.at = good.end;
        Ok(good.end.saturating_sub(before))
    }
}
