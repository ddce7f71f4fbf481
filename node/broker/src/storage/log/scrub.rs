//! Reading finished segments again, to find damage before somebody needs the records.
//!
//! The log hands out one segment at a time, which is read without its lock.

use super::Log;
use super::error::LogError;
use super::file::SegmentFile;
use super::index::SavedSpans;
use super::trust::Check;
use crate::storage::disk::{Disk, OpenMode, passing};
use highwater_core::ids::Offset;
use std::sync::Arc;

/// A finished segment that is read again.
#[derive(Debug)]
pub(crate) struct Scrub {
    disk: Arc<dyn Disk>,
    file: Arc<SegmentFile>,
    spans: Option<SavedSpans>,
    base: Offset,
    size: u64,
    /// Read so far.
    at: u64,
    /// Where the next segment begins.
    next: Offset,
}

impl Log {
    /// The first finished segment that begins at `from` or behind it.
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
    /// Where the next segment begins.
    pub(crate) const fn next(&self) -> Offset {
        self.next
    }

    /// Whether all is read.
    pub(crate) const fn is_done(&self) -> bool {
        self.at >= self.size
    }

    /// Reads about so many bytes more. How many it were.
    ///
    /// # Errors
    /// As [`ReadPlan::check`](super::ReadPlan::check). The rest of the segment is left for the next pass.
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
        // A descriptor of its own: how this one reads is no matter of the others.
        let handle = self.disk.open(&path, OpenMode::Read);
        let handle = handle.map_err(|error| LogError::unreadable(&path, 0, self.base, error))?;
        let (good, found) = check.run_on(&self.file, passing(handle));
        self.file.trust().checked(good.clone());
        found?;
        self.at = good.end;
        Ok(good.end.saturating_sub(before))
    }
}
