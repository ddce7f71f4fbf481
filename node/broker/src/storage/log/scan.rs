//! Scans the batches of a segment file: `HeaderIter` reads only their headers, and `BatchScanner` reads and
//! validates complete batches.

use super::file::SegmentFile;
use super::verification::{DamagedRange, hole_at};
use crate::storage::disk::{DiskFile, read_exact_at};
use highwater_core::batch::{BatchHeader, HEADER_BYTES, HeaderError, is_crc_valid};
use highwater_core::ids::{LeaderEpoch, Offset};
use std::io;
use std::sync::Arc;

/// The size of one file read in a scan that needs only batch headers.
const HEADERS_WINDOW_BYTES: usize = 8 * 1024;

/// The maximum read-ahead of one file read in a scan that validates complete batches.
pub(super) const BATCHES_WINDOW_BYTES: usize = 1024 * 1024;

/// A batch's header together with the batch's position in its segment file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LocatedBatch {
    /// The position of the batch's first byte in its segment.
    pub position: u64,
    /// The batch's header.
    pub header: BatchHeader,
}

impl LocatedBatch {
    /// Returns the file position just after the batch's last byte.
    pub const fn end(&self) -> u64 {
        self.position + self.header.size_bytes() as u64
    }
}

/// A read-ahead buffer over a file, so that a sequential scan of batches needs only a few large reads.
#[derive(Debug)]
struct ReadWindow {
    file: Arc<dyn DiskFile>,
    end: u64,
    start: u64,
    bytes: Vec<u8>,
    read_bytes: usize,
}

impl ReadWindow {
    fn new(file: &SegmentFile, end: u64, read_bytes: usize) -> io::Result<Self> {
        Ok(Self::from_handle(file.handle()?, end, read_bytes))
    }

    const fn from_handle(file: Arc<dyn DiskFile>, end: u64, read_bytes: usize) -> Self {
        Self { file, end, start: 0, bytes: Vec::new(), read_bytes }
    }

    /// Returns the `len` bytes at the file position `position`, and refills the read-ahead buffer if necessary.
    /// The bytes must not extend beyond `self.end`, the end of the scanned range.
    fn bytes_at(&mut self, position: u64, len: usize) -> io::Result<&[u8]> {
        debug_assert!(position + len as u64 <= self.end, "the caller has checked the bounds");
        let is_buffered =
            position >= self.start && position + len as u64 <= self.start + self.bytes.len() as u64;
        if !is_buffered {
            let remaining = usize::try_from(self.end - position).unwrap_or(usize::MAX);
            self.bytes.clear();
            self.bytes.resize(self.read_bytes.max(len).min(remaining), 0);
            self.start = position;
            let mut read = read_exact_at(&*self.file, &mut self.bytes, position);
            if read.is_err() && self.bytes.len() > len {
                // The unreadable bytes may be in the read-ahead, so retry with only the requested range.
                self.bytes.truncate(len);
                read = read_exact_at(&*self.file, &mut self.bytes, position);
            }
            if let Err(e) = read {
                self.bytes.clear();
                return Err(e);
            }
        }
        let from = (position - self.start) as usize;
        Ok(&self.bytes[from..from + len])
    }
}

/// An iterator over the batch headers between two batch boundaries of a segment file. It skips known damaged
/// ranges, and ends after the first error.
#[derive(Debug)]
pub struct HeaderIter {
    window: ReadWindow,
    position: u64,
    holes: Vec<DamagedRange>,
}

/// The error for a batch whose header cannot be read or parsed.
#[derive(Debug)]
pub struct BatchReadError {
    /// The position of the unreadable batch in its segment file.
    pub position: u64,
    /// The I/O error from the disk, or an `InvalidData` error that describes the malformed header.
    pub source: io::Error,
}

impl From<io::Error> for BatchReadError {
    /// Converts an error that affects the entire file, such as a failed open, and reports it at position 0.
    fn from(source: io::Error) -> Self {
        Self { position: 0, source }
    }
}

impl From<BatchReadError> for io::Error {
    fn from(error: BatchReadError) -> Self {
        error.source
    }
}

impl HeaderIter {
    /// Creates an iterator over the headers from the batch boundary `from` up to the file position `end`.
    pub(super) fn new(file: &SegmentFile, from: u64, end: u64) -> io::Result<Self> {
        let holes = file.verification().holes();
        Ok(Self { window: ReadWindow::new(file, end, HEADERS_WINDOW_BYTES)?, position: from, holes })
    }
}

impl Iterator for HeaderIter {
    type Item = Result<LocatedBatch, BatchReadError>;

    fn next(&mut self) -> Option<Self::Item> {
        while let Some(hole) = hole_at(&self.holes, self.position) {
            self.position = hole.to;
        }
        let remaining = self.window.end.saturating_sub(self.position);
        if remaining == 0 {
            return None;
        }
        let parsed = if remaining < HEADER_BYTES as u64 {
            Err(invalid_data_error(HeaderError::Short))
        } else {
            let bytes = self.window.bytes_at(self.position, HEADER_BYTES);
            bytes.and_then(|bytes| BatchHeader::parse(bytes).map_err(invalid_data_error))
        };
        let position = self.position;
        let located = parsed.map(|header| LocatedBatch { position, header });
        let located = located.map_err(|source| BatchReadError { position, source });
        match &located {
            Ok(batch) => self.position = batch.end(),
            Err(_) => self.position = self.window.end,
        }
        Some(located)
    }
}

fn invalid_data_error(error: HeaderError) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

/// The reason why the bytes at a position of a segment file are not the expected batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BatchFault {
    /// The file ends inside the batch.
    Truncated,
    /// The bytes do not parse as a batch header.
    Header(HeaderError),
    /// The CRC in the header does not match the batch's bytes.
    Crc,
    /// The batch is intact but misplaced: its offsets or leader epoch do not continue those of the preceding
    /// batch.
    Discontinuous {
        /// The base offset of the misplaced batch, or of the segment that does not continue its predecessor.
        base_offset: Offset,
        /// The leader epoch of the misplaced batch, or `LeaderEpoch::NONE` for a gap or overlap between
        /// segments.
        epoch: LeaderEpoch,
    },
}

impl std::fmt::Display for BatchFault {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Truncated => f.write_str("the file ends inside a batch"),
            Self::Header(error) => write!(f, "no batch header: {error}"),
            Self::Crc => f.write_str("the batch's bytes do not have its checksum"),
            Self::Discontinuous { base_offset, epoch: LeaderEpoch::NONE } => {
                write!(f, "the log continues at offset {base_offset}, which does not fit here")
            }
            Self::Discontinuous { base_offset, epoch } => {
                write!(f, "a batch at offset {base_offset} of epoch {epoch} does not belong here")
            }
        }
    }
}

/// The result of validating the next batch of a segment file.
#[derive(Debug)]
pub(super) enum ScannedBatch<'a> {
    /// A valid batch and its bytes.
    Batch(LocatedBatch, &'a [u8]),
    /// The bytes at the scan position are not a valid batch.
    Invalid(BatchFault),
    /// The scan has reached the end of its range.
    End,
}

/// Scans a segment file whose contents are untrusted, and validates each batch's header, CRC, and continuity of
/// offsets and epochs.
#[derive(Debug)]
pub(super) struct BatchScanner {
    window: ReadWindow,
    /// The file position at which the next batch must start.
    pub(super) position: u64,
    /// The lowest base offset that the next batch may have.
    pub(super) offset: Offset,
    /// The lowest leader epoch that the next batch may have.
    pub(super) epoch: LeaderEpoch,
}

impl BatchScanner {
    /// Creates a scanner from the batch boundary `from` up to `end`. The first batch must have a base offset of
    /// at least `offset` and a leader epoch of at least `epoch`.
    pub(super) fn new(
        file: &SegmentFile,
        from: u64,
        end: u64,
        offset: Offset,
        epoch: LeaderEpoch,
    ) -> io::Result<Self> {
        Ok(Self::with_read_size(file.handle()?, from, end, (offset, epoch), BATCHES_WINDOW_BYTES))
    }

    /// Like [`BatchScanner::new`], but takes an open file, and reads ahead only about `read_bytes` at a time,
    /// to limit the I/O and memory of the scan.
    pub(super) fn with_read_size(
        file: Arc<dyn DiskFile>,
        from: u64,
        end: u64,
        (offset, epoch): (Offset, LeaderEpoch),
        read_bytes: usize,
    ) -> Self {
        let read_bytes = read_bytes.clamp(HEADERS_WINDOW_BYTES, BATCHES_WINDOW_BYTES);
        Self { window: ReadWindow::from_handle(file, end, read_bytes), position: from, offset, epoch }
    }

    /// Validates the next batch, and advances past it if it is valid.
    pub(super) fn next(&mut self) -> io::Result<ScannedBatch<'_>> {
        let position = self.position;
        let remaining = self.window.end.saturating_sub(position);
        if remaining == 0 {
            return Ok(ScannedBatch::End);
        }
        if remaining < HEADER_BYTES as u64 {
            return Ok(ScannedBatch::Invalid(BatchFault::Truncated));
        }
        let header = match BatchHeader::parse(self.window.bytes_at(position, HEADER_BYTES)?) {
            Ok(header) => header,
            Err(error) => return Ok(ScannedBatch::Invalid(BatchFault::Header(error))),
        };
        if header.size_bytes() as u64 > remaining {
            return Ok(ScannedBatch::Invalid(BatchFault::Truncated));
        }
        let is_continuous = header.base_offset >= self.offset
            && header.leader_epoch >= self.epoch
            && header.last_offset_delta >= 0
            && header.next_offset() > header.base_offset;
        let bytes = self.window.bytes_at(position, header.size_bytes())?;
        if !is_crc_valid(bytes) {
            return Ok(ScannedBatch::Invalid(BatchFault::Crc));
        }
        if !is_continuous {
            let (base_offset, epoch) = (header.base_offset, header.leader_epoch);
            return Ok(ScannedBatch::Invalid(BatchFault::Discontinuous { base_offset, epoch }));
        }
        self.position += header.size_bytes() as u64;
        self.offset = header.next_offset();
        self.epoch = header.leader_epoch;
        Ok(ScannedBatch::Batch(LocatedBatch { position, header }, bytes))
    }
}

impl BatchScanner {
    /// Moves the scanner to `position`, to resume after a damaged range.
    pub(super) fn skip_to(&mut self, position: u64) {
        self.position = position;
    }

    /// Rewinds the scanner to the start of `batch`, which it has just returned, and restores `offset` as the
    /// expected offset.
    pub(super) fn rewind_to(&mut self, batch: &LocatedBatch, offset: Offset) {
        self.position = batch.position;
        self.offset = offset;
    }
}

/// The maximum distance, in bytes, that the search for an intact batch covers after a damaged batch.
const RESYNC_BYTES_MAX: u64 = 64 << 20;

/// Searches from the file position `from` for the first intact batch that can only have been appended after the
/// damaged batch at `offset`: it has a higher base offset, and a leader epoch of at least `epoch`. Length
/// fields cannot be trusted here, so the search tries every byte position. Returns `None` if there is no such
/// batch before `end` and within `RESYNC_BYTES_MAX`.
pub(super) fn find_next_intact_batch(
    file: &SegmentFile,
    from: u64,
    end: u64,
    offset: Offset,
    epoch: LeaderEpoch,
) -> io::Result<Option<LocatedBatch>> {
    let end = end.min(from.saturating_add(RESYNC_BYTES_MAX));
    let mut window = ReadWindow::new(file, end, BATCHES_WINDOW_BYTES)?;
    let mut position = from;
    while position + HEADER_BYTES as u64 <= end {
        let window_len = (end - position).min(BATCHES_WINDOW_BYTES as u64) as usize;
        let candidates: Vec<LocatedBatch> = window
            .bytes_at(position, window_len)?
            .windows(HEADER_BYTES)
            .enumerate()
            .filter_map(|(i, bytes)| {
                let header = BatchHeader::parse(bytes).ok()?;
                let is_continuous = header.base_offset > offset
                    && header.base_offset.0 - offset.0 <= i64::from(i32::MAX)
                    && header.leader_epoch >= epoch
                    && header.last_offset_delta >= 0;
                let batch = LocatedBatch { position: position + i as u64, header };
                (is_continuous && batch.end() <= end).then_some(batch)
            })
            .collect();
        for batch in candidates {
            if is_crc_valid(window.bytes_at(batch.position, batch.header.size_bytes())?) {
                return Ok(Some(batch));
            }
        }
        position += (window_len - HEADER_BYTES + 1) as u64;
    }
    Ok(None)
}
