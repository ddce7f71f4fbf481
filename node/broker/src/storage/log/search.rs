//! Finds a batch by offset in two steps, so that no disk read happens under the log's lock: `Log::search`
//! prepares the search under the lock, and `BatchSearch::run` reads the segment after the lock is released.

use super::Log;
use super::file::SegmentFile;
use super::index::Place;
use super::scan::Headers;
use highwater_core::batch::BatchHeader;
use highwater_core::ids::Offset;
use std::io;
use std::sync::Arc;

/// A prepared search for the first batch whose last offset is at least a given offset.
#[derive(Debug)]
pub struct BatchSearch {
    offset: Offset,
    state: State,
}

/// The location of the batch that a `BatchSearch` looks for, as far as the log can tell without reading from
/// disk.
#[derive(Debug)]
enum State {
    /// The batch is one of the most recent batches, whose headers the log caches in memory.
    Found(BatchHeader),
    /// The batch is in this segment, or is the first batch after the segment.
    Segment { file: Arc<SegmentFile>, size: u64, place: Place, next: Offset },
}

/// The result of a `BatchSearch`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Searched {
    /// The header of the matching batch.
    Found(BatchHeader),
    /// Compaction has removed all matching batches from the segment. The caller must search again from this
    /// offset.
    Behind(Offset),
}

impl Log {
    /// Prepares a search for the batch that contains `offset`, or else the first batch after it. Does no I/O.
    /// Returns `None` if `offset` is at or beyond the log end.
    pub fn search(&self, offset: Offset) -> Option<BatchSearch> {
        if offset >= self.end() {
            return None;
        }
        if let Some(oldest) = self.recent.front()
            && offset >= oldest.header.base_offset
        {
            let found = self.recent.partition_point(|batch| batch.header.last_offset() < offset);
            return self.recent.get(found).map(|b| BatchSearch { offset, state: State::Found(b.header) });
        }
        let number = self.segments.iter().rposition(|segment| segment.base <= offset).unwrap_or(0);
        let segment = &self.segments[number];
        let state = State::Segment {
            file: segment.file.clone(),
            size: segment.size,
            place: segment.index.place_of_offset(offset),
            next: self.segments.get(number + 1).map_or(self.end(), |next| next.base),
        };
        Some(BatchSearch { offset, state })
    }
}

impl BatchSearch {
    /// Runs the search. May block on disk reads, so the caller should not hold the log's lock.
    ///
    /// # Errors
    /// Fails if the segment cannot be read, for example because it was deleted in the meantime.
    pub fn run(self) -> io::Result<Searched> {
        let (file, size, place, next) = match self.state {
            State::Found(header) => return Ok(Searched::Found(header)),
            State::Segment { file, size, place, next } => (file, size, place, next),
        };
        let from = match place {
            Place::At(position) => position,
            Place::Saved(index) => index.position_of_offset(self.offset),
        };
        for batch in Headers::new(&file, from, size)? {
            let header = batch?.header;
            if header.last_offset() >= self.offset {
                return Ok(Searched::Found(header));
            }
        }
        Ok(Searched::Behind(next))
    }
}
