//! Limits the page cache that readers of old records occupy.
//!
//! The kernel treats a page that was read once like one that was written once. A consumer that replays a large
//! topic would therefore evict the recent records that other consumers are about to read. Like PostgreSQL's
//! sequential scans, such readers share a ring: loading a range evicts the range that was loaded first.

use super::SegmentFile;
use crate::runtime::os;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::{Arc, Weak};

/// The smallest ring. It must hold the responses that wait for their sockets, which have up to 55 MB each.
pub(super) const LOADED_BYTES_MIN: u64 = 256 << 20;

/// The maximum number of ranges in the ring, which bounds its memory.
const RANGES_MAX: usize = 1 << 16;

/// The file ranges that a node has loaded for readers of old records, oldest first.
#[derive(Debug, Default)]
pub(super) struct LoadedRanges(Mutex<LoadedRing>);

#[derive(Debug, Default)]
struct LoadedRing {
    ranges: VecDeque<LoadedRange>,
    bytes: u64,
}

#[derive(Debug)]
pub(super) struct LoadedRange {
    file: Weak<SegmentFile>,
    from: u64,
    len: u64,
}

impl LoadedRanges {
    /// Adds a range, and returns the oldest ranges that no longer fit into `bytes_max`. The newest always stays.
    pub(super) fn add(&self, file: &Arc<SegmentFile>, range: Range<u64>, bytes_max: u64) -> Vec<LoadedRange> {
        let len = range.end.saturating_sub(range.start);
        let mut displaced = Vec::new();
        // An eviction of length 0 would cover the rest of the file.
        if len == 0 {
            return displaced;
        }
        let mut ring = self.0.lock();
        ring.bytes += len;
        while (ring.bytes > bytes_max || ring.ranges.len() >= RANGES_MAX)
            && let Some(oldest) = ring.ranges.pop_front()
        {
            ring.bytes -= oldest.len;
            displaced.push(oldest);
        }
        ring.ranges.push_back(LoadedRange { file: Arc::downgrade(file), from: range.start, len });
        displaced
    }
}

impl LoadedRange {
    /// Evicts the range from the page cache. After a failure, the kernel evicts it later.
    pub(super) fn evict(self) {
        if let Some(Ok(file)) = self.file.upgrade().map(|file| file.handle())
            && let Some(descriptor) = file.descriptor()
        {
            let _ = os::evict_from_page_cache(descriptor, self.from, self.len);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::disk::RealDisk;
    use crate::storage::log::OpenFiles;

    #[test]
    fn new_range_displaces_the_oldest_ranges_but_never_itself() {
        let file = SegmentFile::existing(Arc::new(RealDisk), OpenFiles::new(1), "unopened".into());
        let ring = LoadedRanges::default();
        let displaced_by = |range| Vec::from_iter(ring.add(&file, range, 100).iter().map(|range| range.from));
        assert!(displaced_by(0..50).is_empty() && displaced_by(50..100).is_empty());
        assert!(displaced_by(100..100).is_empty());
        assert_eq!(displaced_by(100..110), [0]);
        assert_eq!(displaced_by(110..500), [50, 100]);
        assert_eq!(displaced_by(500..501), [110]);
    }
}
