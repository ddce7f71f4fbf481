//! The blocks of a segment file before and behind its writer: what is reserved ahead, and what is on its way to the
//! device already. Nothing here changes a byte that is read.
//!
//! Reserving ahead spares a growing file many small extents. It spares a sync nothing that could be measured: the new
//! length is journaled either way. So it is done where `preallocate` asks for it, in proportion to what the segment
//! holds, and the rest is given back when the segment or the process ends. What a killed process leaves reserved the
//! next start gives back ([`is_reserved_beyond`]).
//!
//! A long write into reserved blocks also takes a fifth less CPU time. So a busy log reserves a few MB without being asked, and
//! gives them back once it is quiet.

use super::LogConfig;
use crate::storage::disk::{DirEntry, Disk, DiskFile, OpenMode, is_full};
use std::io;
use std::path::Path;

/// A smaller segment reserves nothing: most partitions stay small.
const RESERVING_BYTES_MIN: u64 = 64 << 10;

/// A log is busy once it has grown by so much without being quiet. It then reserves so much ahead.
const BUSY_BYTES_MIN: u64 = 16 << 20;
const BUSY_STEP_BYTES: u64 = 4 << 20;

/// How much is appended before the device is asked to write it: late enough that small logs cost no extra call.
const WRITEBACK_BYTES: u64 = 8 << 20;

/// What a file system may count beyond a file's length although nobody reserved it: block maps, and large blocks.
const UNRESERVED_BYTES_MAX: u64 = 64 << 10;

/// What was asked of the file system for one segment.
#[derive(Debug)]
pub(super) struct Blocks {
    /// Blocks are reserved up to here. 0 if none are.
    reserved: u64,
    /// The file system cannot reserve, or has no room for more: it is not asked again for this segment.
    is_refused: bool,
    /// Up to here the device has been asked to write.
    written_back: u64,
    /// The file's size when its log was last quiet.
    quiet_size: u64,
}

impl Blocks {
    /// Of a file that holds `size` bytes already.
    pub(super) const fn new(size: u64) -> Self {
        Self { reserved: 0, is_refused: false, written_back: size, quiet_size: size }
    }

    /// `more` bytes are about to be written behind `size`.
    pub(super) fn before_append(&mut self, file: &dyn DiskFile, size: u64, more: u64, config: &LogConfig) {
        let (spare, step_max) = (u64::from(config.spare_bytes), u64::from(config.preallocate_bytes));
        if spare > 0 {
            return self.keep_spare(file, size + more, spare);
        }
        let is_busy = size.saturating_sub(self.quiet_size) >= BUSY_BYTES_MIN;
        let step_max = if is_busy { step_max.max(BUSY_STEP_BYTES) } else { step_max };
        if step_max == 0 {
            // The setting may have been on a moment ago. If the blocks stay, the next start gives them back.
            let _ = self.give_back(file, size);
            return;
        }
        if size < RESERVING_BYTES_MIN || size + more <= self.reserved || self.is_refused {
            return;
        }
        let from = self.reserved.max(size);
        let until = (size + more + size.min(step_max)).min(u64::from(config.segment_bytes));
        if until <= from {
            return;
        }
        match file.preallocate(from, until - from) {
            Ok(()) => self.reserved = until,
            Err(_) => {
                // A part may have been reserved, of a device that has no more.
                (self.is_refused, self.reserved) = (true, until);
                let _ = self.give_back(file, size);
            }
        }
    }

    /// Keeps at least half of what the log is to have ahead. On a full disk that is what there is: the next append asks
    /// again.
    fn keep_spare(&mut self, file: &dyn DiskFile, end: u64, spare: u64) {
        if self.reserved < end + spare / 2 && !self.is_refused {
            match file.preallocate(end, spare) {
                Ok(()) => self.reserved = end + spare,
                Err(error) => self.is_refused = !is_full(&error),
            }
        }
    }

    /// The file holds `size` bytes now. Where the range begins that the device is to write next, and its length, if there
    /// is enough.
    pub(super) fn due(&mut self, size: u64) -> Option<(u64, u64)> {
        let (from, len) = (self.written_back, size - self.written_back);
        (len >= WRITEBACK_BYTES).then(|| {
            self.written_back = size;
            (from, len)
        })
    }

    /// The file was cut to `size`, which frees every block behind it.
    pub(super) const fn cut(&mut self, size: u64) {
        self.reserved = 0;
        if self.written_back > size {
            self.written_back = size;
        }
    }

    /// Gives back what is reserved beyond `size`, where the file ends.
    pub(super) fn give_back(&mut self, file: &dyn DiskFile, size: u64) -> io::Result<()> {
        if std::mem::take(&mut self.reserved) > size { file.truncate(size) } else { Ok(()) }
    }

    /// Nothing was appended for a while, and the file holds `size` bytes.
    pub(super) const fn note_quiet(&mut self, size: u64) {
        self.quiet_size = size;
    }

    /// Whether something may be reserved.
    pub(super) const fn are_reserved(&self) -> bool {
        self.reserved > 0
    }
}

/// Whether a file takes so much more of the device than it holds, and than it is to have, that somebody reserved more.
pub(super) const fn is_reserved_beyond(file: &DirEntry, spare_bytes: u32) -> bool {
    file.allocated > file.len.saturating_add(spare_bytes as u64 + UNRESERVED_BYTES_MAX)
}

/// Gives back what was left reserved behind a file of `len` bytes.
pub(super) fn give_back_left(disk: &dyn Disk, path: &Path, len: u64) {
    if let Err(error) = disk.open(path, OpenMode::Write).and_then(|file| file.truncate(len)) {
        tracing::warn!(path = %path.display(), %error, "disk space that was reserved for a log stays reserved");
    }
}
