//! Finds the batches from which a share group can acquire records, with their offsets and storage locations.

use crate::partition::Fetched;
use crate::storage::log::FileRegion;
use bytes::Bytes;
use highwater_core::batch::{BatchHeader, HEADER_BYTES, whole_batches};
use highwater_core::ids::Offset;
use highwater_core::replica::{Aborted, AbortedBatches};
use highwater_core::share::Acquired;
use highwater_tier::cold::Batches;
use std::io;

/// The number of bytes read at a time while scanning headers, so that one read covers many small batches.
const PEEK_BYTES: usize = 4096;

/// The location of one or more complete record batches.
#[derive(Clone, Debug)]
pub(crate) enum Stored {
    /// The batches are in this region of a local segment file.
    File(FileRegion),
    /// The batches are these bytes of a block that was read from the object store.
    Cold(Bytes),
}

impl Stored {
    pub(crate) const fn cold_mut(&mut self) -> Option<&mut Bytes> {
        match self {
            Self::File(_) => None,
            Self::Cold(bytes) => Some(bytes),
        }
    }

    pub(crate) const fn size_bytes(&self) -> usize {
        match self {
            Self::File(region) => region.len,
            Self::Cold(bytes) => bytes.len(),
        }
    }
}

/// The offset range and location of one record batch.
#[derive(Clone, Debug)]
pub(super) struct Batch {
    /// The batch's base offset.
    pub(super) first: Offset,
    pub(super) last: Offset,
    stored: Stored,
}

/// The result of scanning a read for a share group: the deliverable batches and the gaps between them.
#[derive(Debug, Default)]
pub(super) struct Found {
    /// The batches that contain deliverable records.
    pub(super) batches: Vec<Batch>,
    /// The inclusive offset ranges without deliverable records: gaps in the log, control batches and aborted
    /// batches.
    pub(super) missing: Vec<(Offset, Offset)>,
}

/// Scans the batches of a local read from offset `from`, until they cover `offsets_max` offsets. Reads only the
/// batch headers.
pub(super) fn batches_of(fetched: &Fetched, from: Offset, offsets_max: usize) -> io::Result<Found> {
    let mut sorting = Sorting::new(from, &fetched.aborted);
    for region in &fetched.plan.regions {
        let mut headers = Headers::of(region);
        while let Some((header, batch)) = headers.next()? {
            if sorting.offsets >= offsets_max {
                return Ok(sorting.found);
            }
            sorting.take(&header, Stored::File(batch));
        }
    }
    Ok(sorting.found)
}

/// Scans the batches that were read from the object store, from offset `from`.
pub(super) fn cold_batches_of(batches: &Batches, from: Offset) -> Found {
    let mut sorting = Sorting::new(from, &batches.aborted);
    for (header, batch) in whole_batches(batches.bytes.clone()) {
        sorting.take(&header, Stored::Cold(batch));
    }
    sorting.found
}

/// Separates the batches with deliverable records from the offset ranges without any.
struct Sorting {
    from: Offset,
    aborted: AbortedBatches,
    /// The offset after the last batch classified so far.
    next: Offset,
    /// The number of offsets, from `from` on, that the deliverable batches cover.
    offsets: usize,
    found: Found,
}

impl Sorting {
    fn new(from: Offset, aborted: &[Aborted]) -> Self {
        Self { from, aborted: AbortedBatches::of(aborted), next: from, offsets: 0, found: Found::default() }
    }

    fn take(&mut self, header: &BatchHeader, stored: Stored) {
        let (first, last) = (header.base_offset, header.next_offset().plus(-1));
        if self.next < first {
            self.found.missing.push((self.next, first.plus(-1)));
        }
        if header.attributes.is_control() || self.aborted.contains(header) {
            self.found.missing.push((first, last));
        } else if last >= self.from {
            self.offsets += usize::try_from(last.0 - first.max(self.from).0 + 1).unwrap_or(0);
            self.found.batches.push(Batch { first, last, stored });
        }
        self.next = self.next.max(last.plus(1));
    }
}

/// Returns the locations of the batches that contain the acquired records. Adjacent regions of a file are
/// merged.
pub(super) fn stored_with(batches: &[Batch], acquired: &[Acquired]) -> Vec<Stored> {
    let mut stored: Vec<Stored> = Vec::new();
    let mut acquired = acquired.iter().peekable();
    for batch in batches {
        while acquired.next_if(|run| run.last < batch.first).is_some() {}
        if acquired.peek().is_none_or(|run| run.first > batch.last) {
            continue;
        }
        match (stored.last_mut(), &batch.stored) {
            (Some(Stored::File(before)), Stored::File(region)) if before.ends_where(region) => {
                before.len += region.len;
            }
            _ => stored.push(batch.stored.clone()),
        }
    }
    stored
}

impl FileRegion {
    fn ends_where(&self, next: &Self) -> bool {
        std::sync::Arc::ptr_eq(&self.file, &next.file) && self.from + self.len as u64 == next.from
    }
}

/// Iterates over the batch headers in a file region, reading a small window at a time.
pub(crate) struct Headers<'a> {
    region: &'a FileRegion,
    at: usize,
    window: Vec<u8>,
    window_at: usize,
}

impl<'a> Headers<'a> {
    pub(crate) const fn of(region: &'a FileRegion) -> Self {
        Self { region, at: 0, window: Vec::new(), window_at: 0 }
    }

    /// Whether the next header is outside the buffered window and requires a disk read.
    pub(crate) const fn has_to_read(&self) -> bool {
        let end = self.at + HEADER_BYTES;
        end <= self.region.len && end > self.window_at + self.window.len()
    }

    /// Returns the next batch's header and file region, or `None` after the last complete batch.
    pub(crate) fn next(&mut self) -> io::Result<Option<(BatchHeader, FileRegion)>> {
        let left = self.region.len.saturating_sub(self.at);
        if left < HEADER_BYTES {
            return Ok(None);
        }
        if self.has_to_read() {
            self.window.resize(left.min(PEEK_BYTES), 0);
            self.window_at = self.at;
            let window = FileRegion { len: self.window.len(), ..self.part(self.at) };
            window.read_into(&mut self.window)?;
        }
        let header = BatchHeader::parse(&self.window[self.at - self.window_at..]);
        let header = header.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error.to_string()))?;
        // The region may end in the middle of its last batch.
        if header.size_bytes() > left {
            return Ok(None);
        }
        let batch = FileRegion { len: header.size_bytes(), ..self.part(self.at) };
        self.at += header.size_bytes();
        Ok(Some((header, batch)))
    }

    fn part(&self, at: usize) -> FileRegion {
        FileRegion { from: self.region.from + at as u64, ..self.region.clone() }
    }
}
