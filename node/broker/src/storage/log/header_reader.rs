//! Reads the batch headers of a file region without the records.

use super::FileRegion;
use highwater_core::batch::{BatchHeader, HEADER_BYTES};
use std::io;

/// The number of bytes read at a time while scanning headers, so that one read covers many small batches.
const PEEK_BYTES: usize = 4096;

/// Iterates over the batch headers in a file region, reading a small window at a time.
pub(crate) struct BatchHeaderReader<'a> {
    region: &'a FileRegion,
    position: usize,
    window: Vec<u8>,
    window_position: usize,
}

impl<'a> BatchHeaderReader<'a> {
    pub(crate) const fn new(region: &'a FileRegion) -> Self {
        Self { region, position: 0, window: Vec::new(), window_position: 0 }
    }

    /// Whether the next header is outside the buffered window and requires a disk read.
    pub(crate) const fn needs_read(&self) -> bool {
        let end = self.position + HEADER_BYTES;
        end <= self.region.len && end > self.window_position + self.window.len()
    }

    /// Returns the next batch's header and file region, or `None` after the last complete batch.
    pub(crate) fn next(&mut self) -> io::Result<Option<(BatchHeader, FileRegion)>> {
        let remaining = self.region.len.saturating_sub(self.position);
        if remaining < HEADER_BYTES {
            return Ok(None);
        }
        if self.needs_read() {
            self.window.resize(remaining.min(PEEK_BYTES), 0);
            self.window_position = self.position;
            let window = self.region.slice(self.position, self.window.len());
            window.read_into(&mut self.window)?;
        }
        let header = BatchHeader::parse(&self.window[self.position - self.window_position..]);
        let header = header.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error.to_string()))?;
        // The region may end in the middle of its last batch.
        if header.size_bytes() > remaining {
            return Ok(None);
        }
        let batch = self.region.slice(self.position, header.size_bytes());
        self.position += header.size_bytes();
        Ok(Some((header, batch)))
    }
}
