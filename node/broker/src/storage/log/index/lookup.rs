//! Lookups in a [`SegmentIndex`] by offset, timestamp or file position.
//!
//! Readers use them to find the position at which a scan of the segment starts. A lookup searches the entries
//! in memory first, then the saved entries near the previous result, and finally the entire index file.

use super::{ENTRY_BYTES, IndexEntry, READ_ENTRIES_MAX, ScanStart, SegmentIndex, SpanCheck};
use highwater_core::ids::Offset;
use highwater_core::time::Timestamp;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// The result of searching one block of saved index entries for the last entry that precedes a searched offset,
/// timestamp or position.
struct BlockSearchResult {
    /// The entry number and segment position of the last index entry that precedes the searched offset,
    /// timestamp or position, if the block of entries has one.
    last: Option<(usize, u64)>,
    /// Whether the search stopped at an intact index entry that does not precede the searched offset, timestamp
    /// or position. No later entry can then be the result. `false` if the search stopped at a damaged entry or
    /// used up the entries that it read.
    has_next: bool,
    /// Whether all index entries that this search read precede the searched offset, timestamp or position. The
    /// result may then be among the later entries of the index file.
    is_exhausted: bool,
}

impl SegmentIndex {
    /// Returns the file position from which a scan finds the batch that contains `offset`.
    pub(in crate::storage::log) fn position_of_offset(&self, offset: Offset) -> u64 {
        self.last_before(|e| e.base_offset <= offset).1
    }

    /// Like [`SegmentIndex::position_of_offset`], but performs no I/O. If the lookup needs the index file, it
    /// is deferred to the caller.
    pub(in crate::storage::log) fn scan_start_of_offset(&self, offset: Offset) -> ScanStart {
        match self.unsaved.partition_point(|entry| entry.base_offset <= offset) {
            0 => ScanStart::Saved(Box::new(Self {
                disk: self.disk.clone(),
                pool: self.pool.clone(),
                path: self.path.clone(),
                file: self.file.clone(),
                unsaved: Vec::new(),
                search_hint: AtomicUsize::new(self.search_hint.load(Relaxed)),
                ..*self
            })),
            next => ScanStart::Position(u64::from(self.unsaved[next - 1].position)),
        }
    }

    /// Like [`SegmentIndex::position_of_offset`], but also returns the checksum verifier for the batches from
    /// there to the next index entry. The verifier is `None` if no readable entry follows.
    pub(in crate::storage::log) fn span_of_offset(&self, offset: Offset) -> (u64, Option<SpanCheck>) {
        let (next, position) = self.last_before(|e| e.base_offset <= offset);
        let from = u32::try_from(position).expect("entries have positions of 32 bits");
        (position, self.entry(next).map(|until| SpanCheck::new(self.seed, from, &until)))
    }

    /// Returns the first index entry after the file position `position`, or `None` if there is none or it is
    /// unreadable.
    pub(in crate::storage::log) fn entry_after(&self, position: u64) -> Option<IndexEntry> {
        let (next, _) = self.last_before(|e| u64::from(e.position) <= position);
        self.entry(next)
    }

    /// Returns the last indexed batch boundary at or below `position`, or 0 if there is none.
    pub(in crate::storage::log) fn boundary_at_or_below(&self, position: u64) -> u64 {
        self.last_before(|e| u64::from(e.position) <= position).1
    }

    /// Returns the file position from which a scan finds the first batch with a timestamp of at least
    /// `timestamp`.
    pub(in crate::storage::log) fn position_of_timestamp(&self, timestamp: Timestamp) -> u64 {
        self.last_before(|e| e.max_timestamp < timestamp).1
    }

    /// Searches for the last index entry that satisfies `is_before`, which must be true for a prefix of the
    /// entries. Returns the length of that prefix and the entry's segment position, or `(0, 0)` if no entry
    /// matches. A damaged entry only costs speed, because the scan then starts at an earlier valid entry.
    fn last_before(&self, is_before: impl Fn(&IndexEntry) -> bool) -> (usize, u64) {
        let in_memory = self.unsaved.partition_point(&is_before);
        if in_memory > 0 {
            return (self.saved_count + in_memory, u64::from(self.unsaved[in_memory - 1].position));
        }
        if let Some(found) = self.last_before_near(self.search_hint.load(Relaxed), &is_before) {
            return found;
        }
        let (mut low, mut high, mut position) = (0, self.saved_count, 0);
        while high - low > READ_ENTRIES_MAX {
            let middle = low + (high - low) / 2;
            match self.saved_entry(middle) {
                Ok(entry) if is_before(&entry) => {
                    position = u64::from(entry.position);
                    low = middle + 1;
                }
                _ => high = middle,
            }
        }
        match self.last_in_block(low, high - low, is_before) {
            Ok(BlockSearchResult { last: Some((number, position)), .. }) => {
                self.search_hint.store(number, Relaxed);
                (number + 1, position)
            }
            Ok(_) | Err(_) => (low, position),
        }
    }

    /// The fast path of [`SegmentIndex::last_before`]: reads one block of entries, starting at entry number
    /// `first`. Returns `None` if that block does not determine the result.
    fn last_before_near(
        &self,
        first: usize,
        is_before: impl Fn(&IndexEntry) -> bool,
    ) -> Option<(usize, u64)> {
        let len = self.saved_count.checked_sub(first)?.min(READ_ENTRIES_MAX);
        let block = self.last_in_block(first, len, is_before).ok()?;
        // If every entry in the block precedes the target, the result is known only if the block is the last
        // one.
        let is_conclusive = block.has_next || (block.is_exhausted && first + len == self.saved_count);
        let (number, position) = block.last.filter(|_| is_conclusive)?;
        self.search_hint.store(number, Relaxed);
        Some((number + 1, position))
    }

    /// Reads `len` saved entries, at most [`READ_ENTRIES_MAX`], and searches them for the last one that
    /// satisfies `is_before`. A damaged entry counts as not satisfying it.
    fn last_in_block(
        &self,
        first: usize,
        len: usize,
        is_before: impl Fn(&IndexEntry) -> bool,
    ) -> io::Result<BlockSearchResult> {
        let mut bytes = [0; READ_ENTRIES_MAX * ENTRY_BYTES];
        let bytes = &mut bytes[..len * ENTRY_BYTES];
        self.read_saved(first, bytes)?;
        let (entries, _) = bytes.as_chunks::<ENTRY_BYTES>();
        let entry = |bytes: &[u8; ENTRY_BYTES]| IndexEntry::decode(bytes, self.seed);
        let before = |bytes: &[u8; ENTRY_BYTES]| entry(bytes).filter(&is_before);
        let count = entries.partition_point(|bytes| before(bytes).is_some());
        let last = count.checked_sub(1).and_then(|last| Some((last, before(&entries[last])?)));
        Ok(BlockSearchResult {
            last: last.map(|(last, entry)| (first + last, u64::from(entry.position))),
            has_next: entries.get(count).is_some_and(|bytes| entry(bytes).is_some()),
            is_exhausted: count == len,
        })
    }
}
