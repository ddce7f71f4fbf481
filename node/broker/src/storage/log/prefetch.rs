//! Finds out whether the records of a read are in the page cache, and loads them if they are not.
//!
//! A connection sends records on one of the runtime's few threads. If that thread waited for the device, all of
//! its other connections would wait too. A worker therefore loads old records before their response is sent.
//! The kernel may evict a page at any time, so this is an optimisation and never affects a result.

use super::{FileRegion, Log, ReadPlan};
use crate::runtime::os;
use highwater_core::ids::Offset;
use std::io;

/// The size up to which a read of a log's newest batches is assumed to be cached, which saves the consumers at
/// the tail a system call.
const ASSUMED_CACHED_BYTES_MAX: usize = 64 << 10;

/// The distance between two probes of the page cache. The kernel evicts a log roughly in the order in which it
/// was written or read, so a gap is rarely shorter.
const PROBE_INTERVAL_BYTES: usize = 512 << 10;

/// The size of one request to the device. The kernel may shorten a larger request for readahead.
const LOAD_STEP_BYTES: u64 = 128 << 10;

/// The bytes to load after a region. They have the batch headers that the reader's next fetch reads under the
/// partition's lock.
const LOOKAHEAD_BYTES: u64 = 32 << 10;

impl Log {
    /// Stops assuming that the records appended so far are cached. The maintenance worker calls this with each
    /// periodic checkpoint, because the kernel eventually evicts the tail of a quiet log.
    pub(crate) fn expire_cached_tail(&mut self) {
        self.cached_tail_start = self.end();
    }

    pub(super) fn is_in_cached_tail(&self, offset: Offset) -> bool {
        let oldest_recent = self.recent_batches.front().map(|batch| batch.header.base_offset);
        offset >= self.cached_tail_start && oldest_recent.is_some_and(|oldest| offset >= oldest)
    }
}

impl ReadPlan {
    /// Whether a connection can probably send the planned records without waiting for the device.
    pub(crate) fn is_cached(&self) -> bool {
        (self.is_at_tail && self.bytes <= ASSUMED_CACHED_BYTES_MAX)
            || self.regions.iter().all(FileRegion::is_cached)
    }

    /// Whether the records must be [loaded](FileRegion::load) before they are read into a buffer. Even a read from
    /// the page cache only would request all missing bytes from the device at once.
    pub(crate) fn needs_stepwise_load(&self) -> bool {
        self.bytes as u64 > LOAD_STEP_BYTES && !self.is_cached()
    }
}

impl FileRegion {
    /// Probes the region from its last byte backwards. Planning the read has already loaded the first byte.
    fn is_cached(&self) -> bool {
        // The actual read reports any error.
        let is_byte_cached = |index| self.slice(index, 1).read_cached_into(&mut [0]).unwrap_or(true);
        (0..self.len).rev().step_by(PROBE_INTERVAL_BYTES).all(is_byte_cached)
    }

    /// Loads the region into the page cache, and blocks until it is there.
    ///
    /// At most two requests are in flight, so that syncs do not queue behind a large read. The function accesses
    /// one byte of each, because the kernel would prefer pages that were read twice to recent records.
    pub(crate) fn load(&self) -> io::Result<()> {
        let file = self.file.handle()?;
        let end = file.len()?.min(self.from + self.len as u64 + LOOKAHEAD_BYTES);
        let start_step = |from: u64| match file.descriptor() {
            Some(descriptor) if from < end => os::start_readahead(descriptor, from, LOAD_STEP_BYTES),
            _ => Ok(()),
        };
        let first = self.from / LOAD_STEP_BYTES * LOAD_STEP_BYTES;
        start_step(first)?;
        for from in (first..end).step_by(LOAD_STEP_BYTES as usize) {
            let next = from + LOAD_STEP_BYTES;
            start_step(next)?;
            file.read_at(&mut [0], next.min(end) - 1)?;
        }
        if file.descriptor().is_some() {
            self.file.record_load(first..end.next_multiple_of(LOAD_STEP_BYTES));
        }
        Ok(())
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;
    use crate::storage::disk::RealDisk;
    use crate::storage::log::{OpenFiles, SegmentFile};
    use std::sync::Arc;

    #[test]
    fn loading_brings_an_evicted_region_into_the_page_cache() {
        let dir = tempfile::tempdir().unwrap();
        let file =
            SegmentFile::create(Arc::new(RealDisk), OpenFiles::new(2), dir.path().join("log")).unwrap();
        let handle = file.handle().unwrap();
        handle.write_now(0, &vec![7; 4 << 20]).unwrap();
        handle.sync_now().unwrap();
        os::evict_from_page_cache(handle.descriptor().unwrap(), 0, 4 << 20).unwrap();

        let region = FileRegion::new(file, 1000, 3 << 20);
        region.load().unwrap();
        // The device may complete the pages of one request in any order, so check those that `load` waits for.
        for end in (1..=24).map(|step| step * LOAD_STEP_BYTES) {
            assert_eq!(handle.read_cached_at(&mut [0], end - 1).unwrap(), Some(1));
        }
    }
}
