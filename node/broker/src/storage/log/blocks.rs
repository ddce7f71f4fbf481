//! Preallocation and writeback bookkeeping for a segment file: the blocks reserved after the write position,
//! and the bytes already queued for writeback. Nothing in this module changes the file's content.
//!
//! Preallocation saves a growing file from many small extents. It does not measurably speed up a sync, because
//! the new length is journaled either way. It is therefore done when `preallocate` is set, in proportion to the
//! segment's size, and the unused space is released when the segment is sealed or the process stops. The next
//! start releases any space that a killed process left reserved ([`has_excess_allocation`]).
//!
//! A large write into preallocated blocks also takes a fifth less CPU time. A busy log therefore preallocates a
//! few MB even without the setting, and releases them when it becomes idle.

use super::LogConfig;
use crate::storage::disk::{DirEntry, Disk, DiskFile, OpenMode, is_full};
use std::io;
use std::path::Path;

/// The segment size below which a log preallocates no space, because most partitions stay small. A log with
/// `LogConfig::spare_bytes` preallocates at any size.
const PREALLOCATION_THRESHOLD_BYTES: u64 = 64 << 10;

/// The number of bytes that a segment must grow without an idle period to count as busy. A busy log
/// preallocates `BUSY_STEP_BYTES` at a time.
const BUSY_BYTES_MIN: u64 = 16 << 20;
const BUSY_STEP_BYTES: u64 = 4 << 20;

/// The maximum space that a file system may allocate beyond a file's length without any preallocation, for
/// block maps and large blocks.
const ALLOCATION_OVERHEAD_BYTES_MAX: u64 = 64 << 10;

/// The preallocation and writeback state of one segment file.
#[derive(Debug)]
pub(super) struct SegmentAllocation {
    /// The file position up to which blocks are preallocated. 0 if none are.
    reserved_end: u64,
    /// Whether preallocation has failed, for example because it is unsupported, and is not attempted again for
    /// this segment. A full disk also counts, except for a log with `LogConfig::spare_bytes`, which retries.
    has_preallocation_failed: bool,
    /// The file position up to which the data has been queued for writeback.
    written_back: u64,
    /// The segment file's size when its log was last idle. Growth beyond it determines whether the log is busy
    /// enough to preallocate space.
    idle_size: u64,
}

impl SegmentAllocation {
    /// Creates the preallocation and writeback state for a segment file that already contains `size` bytes.
    pub(super) const fn new(size: u64) -> Self {
        Self { reserved_end: 0, has_preallocation_failed: false, written_back: size, idle_size: size }
    }

    /// Preallocates space, if the settings or the write rate call for it, before `append_bytes` are appended to
    /// a file of `size` bytes.
    pub(super) fn before_append(
        &mut self,
        file: &dyn DiskFile,
        size: u64,
        append_bytes: u64,
        config: &LogConfig,
    ) {
        let (spare, step_max) = (u64::from(config.spare_bytes), u64::from(config.preallocate_bytes));
        if spare > 0 {
            return self.ensure_spare(file, size + append_bytes, spare);
        }
        let is_busy = size.saturating_sub(self.idle_size) >= BUSY_BYTES_MIN;
        let step_max = if is_busy { step_max.max(BUSY_STEP_BYTES) } else { step_max };
        if step_max == 0 {
            // The setting may just have been switched off. If releasing the blocks fails, the next start
            // releases them.
            let _ = self.release_reserved(file, size);
            return;
        }
        if size < PREALLOCATION_THRESHOLD_BYTES
            || size + append_bytes <= self.reserved_end
            || self.has_preallocation_failed
        {
            return;
        }
        let from = self.reserved_end.max(size);
        let until = (size + append_bytes + size.min(step_max)).min(u64::from(config.segment_bytes));
        if until <= from {
            return;
        }
        match file.preallocate(from, until - from) {
            Ok(()) => self.reserved_end = until,
            Err(_) => {
                // The call may have reserved part of the range before the device filled up.
                (self.has_preallocation_failed, self.reserved_end) = (true, until);
                let _ = self.release_reserved(file, size);
            }
        }
    }

    /// Preallocates `spare` bytes after `end` once less than half of that remains reserved. If the disk is
    /// full, the existing reservation stays and the next append retries.
    fn ensure_spare(&mut self, file: &dyn DiskFile, end: u64, spare: u64) {
        if self.reserved_end < end + spare / 2 && !self.has_preallocation_failed {
            match file.preallocate(end, spare) {
                Ok(()) => self.reserved_end = end + spare,
                Err(error) => self.has_preallocation_failed = !is_full(&error),
            }
        }
    }

    /// Returns the position and length of the next range to write back, given that the file now has `size`
    /// bytes. Returns `None` until at least `bytes_min` have accumulated.
    pub(super) fn take_writeback_range(&mut self, size: u64, bytes_min: u64) -> Option<(u64, u64)> {
        let (from, len) = (self.written_back, size - self.written_back);
        (len >= bytes_min).then(|| {
            self.written_back = size;
            (from, len)
        })
    }

    /// Records that the file was truncated to `size`, which frees every block after that position.
    pub(super) const fn on_truncated(&mut self, size: u64) {
        self.reserved_end = 0;
        if self.written_back > size {
            self.written_back = size;
        }
    }

    /// Releases the preallocated space after `size`, which must be the file's length.
    pub(super) fn release_reserved(&mut self, file: &dyn DiskFile, size: u64) -> io::Result<()> {
        if std::mem::take(&mut self.reserved_end) > size { file.truncate(size) } else { Ok(()) }
    }

    /// Records that the log is idle at a file size of `size`, so that it stops preallocating for heavy writing
    /// until it has grown by `BUSY_BYTES_MIN` again.
    pub(super) const fn mark_idle(&mut self, size: u64) {
        self.idle_size = size;
    }

    /// Returns whether the file may have preallocated blocks.
    pub(super) const fn has_reservation(&self) -> bool {
        self.reserved_end > 0
    }
}

/// Returns whether `file` has leftover preallocated space: it occupies more than its length, `spare_bytes` and
/// normal file system overhead together.
pub(super) const fn has_excess_allocation(file: &DirEntry, spare_bytes: u32) -> bool {
    file.allocated > file.len.saturating_add(spare_bytes as u64 + ALLOCATION_OVERHEAD_BYTES_MAX)
}

/// Releases leftover preallocated space after the end of a file of `len` bytes. Logs a warning on failure.
pub(super) fn release_leftover_reservation(disk: &dyn Disk, path: &Path, len: u64) {
    if let Err(error) = disk.open(path, OpenMode::Write).and_then(|file| file.truncate(len)) {
        tracing::warn!(path = %path.display(), %error, "failed to release preallocated disk space of a log");
    }
}
