//! Rewrites the batches after the recovery point in place while recovery scans them.
//!
//! The previous process may have died of a failed sync. A failed sync leaves pages that are readable and marked
//! clean but are not on the device, so another sync would return `Ok` without writing them (ST-01). Rewriting
//! the pages marks them dirty, and the next sync really persists them. Recovery rewrites them whether or not
//! the page cache survived, because a failing disk may also have prevented the node from recording that.

use super::error::LogError;
use super::file::SegmentFile;

/// Writes the batches that recovery has read from one segment file back at the same positions. This marks their
/// pages dirty again, so that the next sync persists them even if the previous process's sync failed.
pub(super) struct BatchRewriter<'a> {
    file: &'a SegmentFile,
    /// The position in the segment file at which the buffered batches start.
    position: u64,
    buffer: Vec<u8>,
    /// The buffer size at which the buffered batches are written, so that small batches share one write.
    write_bytes: usize,
}

impl<'a> BatchRewriter<'a> {
    pub(super) const fn new(file: &'a SegmentFile, write_bytes: usize) -> Self {
        Self { file, position: 0, buffer: Vec::new(), write_bytes }
    }

    /// Buffers a batch that was read at `position`, to be written back there. Flushes the buffer first if it is
    /// full or the batch does not directly follow its contents.
    pub(super) fn add(&mut self, position: u64, batch: &[u8]) -> Result<(), LogError> {
        let is_adjacent = position == self.position + self.buffer.len() as u64;
        if !is_adjacent || self.buffer.len() >= self.write_bytes {
            self.flush()?;
            self.position = position;
        }
        self.buffer.extend_from_slice(batch);
        Ok(())
    }

    /// Writes the buffered batches to the file, without syncing it, and empties the buffer.
    pub(super) fn flush(&mut self) -> Result<(), LogError> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let written = self.file.handle().and_then(|file| file.write_now(self.position, &self.buffer));
        self.buffer.clear();
        written.map_err(LogError::io("write", &self.file.path()))
    }
}
