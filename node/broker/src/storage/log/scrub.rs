//! Rereads sealed segments to find damage before a client needs the records.
//!
//! The log returns one `SegmentScrub` at a time, and the scrubber reads that segment without holding the log's
//! lock.

use super::Log;
use super::error::LogError;
use super::file::SegmentFile;
use super::index::SavedSpans;
use super::verification::RangeCheck;
use crate::storage::disk::{Disk, OpenMode, with_uncached_reads};
use highwater_core::ids::Offset;
use std::sync::Arc;

/// The progress of verifying one sealed segment by rereading it from disk.
#[derive(Debug)]
pub(crate) struct SegmentScrub {
    disk: Arc<dyn Disk>,
    file: Arc<SegmentFile>,
    spans: Option<SavedSpans>,
    base: Offset,
    size: u64,
    /// The file position up to which the scrub has verified the segment. After an error it is the segment's
    /// size, which ends the scrub.
    position: u64,
    /// The base offset of the next segment, at which scrubbing continues.
    next_base: Offset,
}

impl Log {
    /// Starts a scrub, which rereads a segment from disk to detect damage, of the first sealed segment whose
    /// base offset is at least `from`. Returns `None` if there is no such segment.
    pub(crate) fn scrub(&self, from: Offset) -> Option<SegmentScrub> {
        let (_, sealed_segments) = self.segments.split_last()?;
        let segment = sealed_segments.iter().find(|segment| segment.base >= from)?;
        Some(SegmentScrub {
            disk: self.context.disk.clone(),
            file: segment.file.clone(),
            spans: segment.index.saved_spans(),
            base: segment.base,
            size: segment.size,
            position: 0,
            next_base: segment.end,
        })
    }
}

impl SegmentScrub {
    /// Returns the base offset of the next segment, at which scrubbing continues.
    pub(crate) const fn next_base(&self) -> Offset {
        self.next_base
    }

    /// Whether the scrub of this segment has ended, at the segment's end or after an error.
    pub(crate) const fn is_done(&self) -> bool {
        self.position >= self.size
    }

    /// Reads and verifies about `bytes_max` more bytes of the segment. Returns the number of bytes verified.
    ///
    /// # Errors
    /// The same as [`ReadPlan::check`](super::ReadPlan::check). The rest of the segment is then skipped until
    /// the scrubber's next pass over the log.
    pub(crate) fn step(&mut self, bytes_max: u64) -> Result<u64, LogError> {
        let range = self.position..self.size.min(self.position + bytes_max.max(1));
        let check = RangeCheck {
            range,
            limit: self.size,
            spans: self.spans.clone(),
            base: self.base,
            holes: self.file.verification().holes(),
        };
        let path = self.file.path();
        let start = self.position;
        self.position = self.size;
        // Open a separate file descriptor, so that the scrub's uncached reads do not affect other readers.
        let handle = self.disk.open(&path, OpenMode::Read);
        let handle = handle.map_err(|error| LogError::unreadable(&path, 0, self.base, error))?;
        let (verified, result) = check.run_on(&self.file, with_uncached_reads(handle));
        self.file.verification().mark_verified(verified.clone());
        result?;
        self.position = verified.end;
        Ok(verified.end.saturating_sub(start))
    }
}
