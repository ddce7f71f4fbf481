//! Models the segments of a simulated log, with only the details that retention and uploads need.

use highwater_core::batch::BatchHeader;
use highwater_core::ids::Offset;
use highwater_core::retention::SegmentSummary;
use highwater_core::time::Timestamp;

/// The summaries of a simulated log's segments, oldest first. There is always at least one, and the last is the
/// active segment.
#[derive(Clone, Debug)]
pub(crate) struct SegmentSummaries {
    /// The size limit of a segment. It is the topic's `segment.bytes` for a partition in a run with an object
    /// store, and otherwise `u64::MAX`.
    pub(crate) bytes_max: u64,
    all: Vec<SegmentSummary>,
}

const fn empty(base_offset: Offset) -> SegmentSummary {
    SegmentSummary { base_offset, next_offset: base_offset, size_bytes: 0, max_timestamp: Timestamp::NONE }
}

impl SegmentSummaries {
    pub(crate) fn new(base_offset: Offset, bytes_max: u64) -> Self {
        Self { bytes_max, all: vec![empty(base_offset)] }
    }

    pub(crate) fn all(&self) -> &[SegmentSummary] {
        &self.all
    }

    pub(crate) fn active(&self) -> &SegmentSummary {
        self.all.last().expect("a log has a segment")
    }

    pub(crate) fn append(&mut self, header: &BatchHeader) {
        let (used, bytes) = (self.active().size_bytes, header.size_bytes() as u64);
        if used > 0 && used + bytes > self.bytes_max {
            self.all.push(empty(header.base_offset));
        }
        let active = self.all.last_mut().expect("a log has a segment");
        active.next_offset = header.next_offset();
        active.size_bytes += bytes;
        active.max_timestamp = active.max_timestamp.max(header.max_timestamp);
    }

    /// Updates the segments after the log was truncated to `end`. `remaining` yields the headers of the batches
    /// that are still in the log.
    pub(crate) fn truncate<'a>(&mut self, end: Offset, remaining: impl Iterator<Item = &'a BatchHeader>) {
        self.all.retain(|segment| segment.base_offset <= end);
        let base = self.all.pop().map_or(end, |last| last.base_offset);
        self.all.push(SegmentSummary { next_offset: end, ..empty(base) });
        remaining.filter(|header| header.base_offset >= base).for_each(|header| self.append(header));
    }

    /// Drops the segments that end at or before `start`. If none remains, starts a new empty segment.
    pub(crate) fn advance_start(&mut self, start: Offset) {
        let end = self.active().next_offset;
        self.all.retain(|segment| segment.next_offset > start);
        if self.all.is_empty() {
            self.all.push(empty(end));
        }
    }
}
