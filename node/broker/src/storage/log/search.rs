//! Finds a batch by offset in two steps, so that no disk read happens under the log's lock: `Log::search`
//! prepares the search under the lock, and `BatchSearch::run` reads the segment after the lock is released.

use super::Log;
use super::file::SegmentFile;
use super::index::ScanStart;
use super::scan::HeaderIter;
use highwater_core::batch::BatchHeader;
use highwater_core::ids::Offset;
use std::io;
use std::sync::Arc;

/// A prepared search for the first batch whose last offset is at least a given offset.
#[derive(Debug)]
pub struct BatchSearch {
    offset: Offset,
    target: SearchTarget,
}

/// The location of the batch that a `BatchSearch` looks for, as far as the log can determine it without reading
/// from disk.
#[derive(Debug)]
enum SearchTarget {
    /// The batch being searched for is one of the most recent batches, whose headers the log caches in memory.
    Found(BatchHeader),
    /// The search must read the batch headers in the first `size` bytes of this segment file. `index_lookup`
    /// gives the position at which to start. If no batch in the segment matches, the search continues at the
    /// offset `next_base`.
    Segment { file: Arc<SegmentFile>, size: u64, index_lookup: ScanStart, next_base: Offset },
}

/// The result of a `BatchSearch`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BatchSearchResult {
    /// The header of the matching batch.
    Found(BatchHeader),
    /// Compaction has removed all batches from the requested offset to the end of its segment. The caller must
    /// search again from the contained offset, at which the next segment starts.
    ContinueAt(Offset),
}

impl Log {
    /// Prepares a search for the batch that contains `offset`, or else the first batch after it. Does no I/O.
    /// Returns `None` if `offset` is at or beyond the log end.
    pub fn search(&self, offset: Offset) -> Option<BatchSearch> {
        if offset >= self.end() {
            return None;
        }
        if let Some(oldest) = self.recent_batches.front()
            && offset >= oldest.header.base_offset
        {
            let recent_index =
                self.recent_batches.partition_point(|batch| batch.header.last_offset() < offset);
            return self
                .recent_batches
                .get(recent_index)
                .map(|b| BatchSearch { offset, target: SearchTarget::Found(b.header) });
        }
        let segment_index = self.segments.iter().rposition(|segment| segment.base <= offset).unwrap_or(0);
        let segment = &self.segments[segment_index];
        let target = SearchTarget::Segment {
            file: segment.file.clone(),
            size: segment.size,
            index_lookup: segment.index.scan_start_of_offset(offset),
            next_base: self.segments.get(segment_index + 1).map_or(self.end(), |next| next.base),
        };
        Some(BatchSearch { offset, target })
    }
}

impl BatchSearch {
    /// Runs the search. May block on disk reads, so the caller should not hold the log's lock.
    ///
    /// # Errors
    /// Fails if the segment cannot be read, for example because it was deleted in the meantime.
    pub fn run(self) -> io::Result<BatchSearchResult> {
        let (file, size, index_lookup, next_base) = match self.target {
            SearchTarget::Found(header) => return Ok(BatchSearchResult::Found(header)),
            SearchTarget::Segment { file, size, index_lookup, next_base } => {
                (file, size, index_lookup, next_base)
            }
        };
        let from = match index_lookup {
            ScanStart::Position(position) => position,
            ScanStart::Saved(index) => index.position_of_offset(self.offset),
        };
        for batch in HeaderIter::new(&file, from, size)? {
            let header = batch?.header;
            if header.last_offset() >= self.offset {
                return Ok(BatchSearchResult::Found(header));
            }
        }
        Ok(BatchSearchResult::ContinueAt(next_base))
    }
}
