//! What tiering needs of a log: its figures for the uploader, the border file, and the removal of uploaded segments.

use super::segment::Segment;
use super::{Log, LogError};
use crate::storage::disk::{Disk, read_all, replace_file};
use highwater_core::ids::Offset;
use highwater_core::retention::SegmentSummary;
use highwater_core::tier::Border;
use highwater_tier::sealed::{self, Tag};
use highwater_tier::upload::LocalLog;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

/// The epochs and producers of the records that have left the disk. Only the object store could rebuild it, so it is not in sled.
const BORDER_FILE: &str = "tiering.border";
const BORDER_TAG: Tag = *b"HWbd";
const BORDER_BYTES_MAX: u64 = 1 << 30;

/// The border file of one log, to be used without the cell's lock.
#[derive(Debug)]
pub(crate) struct BorderFile {
    disk: Arc<dyn Disk>,
    path: PathBuf,
}

impl BorderFile {
    /// Replaces the file durably.
    pub(crate) fn write(&self, border: &Border) -> Result<(), LogError> {
        let bytes = sealed::seal(BORDER_TAG, border);
        replace_file(&*self.disk, &self.path, &bytes).map_err(LogError::io("write", &self.path))
    }

    /// The border, if the file has one. Without it the replica asks the store.
    pub(crate) fn read(&self) -> Option<Border> {
        let why = match read_all(&*self.disk, &self.path, BORDER_BYTES_MAX) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return None,
            Err(error) => error.to_string(),
            Ok(bytes) => match sealed::open(BORDER_TAG, &bytes) {
                Ok(border) => return Some(border),
                Err(error) => error.to_string(),
            },
        };
        tracing::warn!(file = %self.path.display(), "{why}; the file is fetched anew from the object store");
        None
    }
}

/// Segments whose names are gone. Dropping them frees their blocks, which takes long enough to be done without the lock.
#[derive(Debug)]
pub(crate) struct Unlinked {
    _segments: Vec<Segment>,
}

impl Log {
    pub(crate) fn border_file(&self) -> BorderFile {
        BorderFile { disk: self.context.disk.clone(), path: self.dir.join(BORDER_FILE) }
    }

    /// Removes the files of segments that have left the log and end at or before `before`, without `file.delete.delay.ms`: at the
    /// speed of a producer, a minute of them would fill a small disk. Readers keep the files open.
    ///
    /// The recovery points must have been written since the log start passed `before`.
    pub(crate) fn remove_uploaded(&mut self, before: Offset) -> Result<Unlinked, LogError> {
        let mut segments = Vec::new();
        while !self.is_deleted
            && let Some(doomed) = self.doomed.pop_front_if(|doomed| doomed.segment.end <= before)
        {
            // If it cannot be opened now, no reader could open it either.
            let _ = doomed.segment.file.pin();
            self.remove_files(&doomed.segment)?;
            segments.push(doomed.segment);
        }
        Ok(Unlinked { _segments: segments })
    }
}

impl LocalLog for Log {
    fn segments(&self) -> Vec<SegmentSummary> {
        self.summaries()
    }

    fn bytes_from(&self, offset: Offset) -> u64 {
        let first = self.segments.partition_point(|segment| segment.end <= offset);
        let Some(segment) = self.segments.get(first) else { return 0 };
        let skipped = match self.place(segment, first, offset.max(segment.base)) {
            Ok(batch) => batch.map_or(segment.size, |batch| batch.position),
            // Whoever reads there reports the damage.
            Err(_) => 0,
        };
        self.segments[first..].iter().map(|segment| segment.size).sum::<u64>() - skipped
    }

    fn was_cleaned(&self) -> bool {
        self.cleaned > self.log_start
    }

    fn cleanings(&self) -> u64 {
        self.swaps
    }
}
