//! Decides how much of its log a replica may confirm, given what it has flushed.
//!
//! A durable topic confirms only flushed records. Any other topic confirms records at once, except for transaction
//! markers while the transaction coordinator's log is durable. That coordinator never repeats a confirmed marker.
//! If a power loss removed one, the transaction would hang, or end with the outcome of the producer's next one.

use super::{Replica, ReplicaLogOffsets};
use crate::batch::BatchHeader;
use crate::ids::Offset;
use crate::planted;

/// The offsets from a log's first unflushed transaction marker to the end of its last one.
#[derive(Clone, Copy, Debug)]
pub(super) struct UnflushedMarkers {
    first: Offset,
    end: Offset,
}

impl UnflushedMarkers {
    /// Returns the part that lies within `first..end`, if any.
    pub(super) fn within(self, first: Offset, end: Offset) -> Option<Self> {
        let remaining = Self { first: self.first.max(first), end: self.end.min(end) };
        (remaining.first < remaining.end).then_some(remaining)
    }
}

impl Replica {
    /// Notes a batch that this replica is about to append.
    pub(super) fn track_unflushed_marker(&mut self, header: &BatchHeader) {
        if self.settings.has_durable_markers && header.attributes.is_control() {
            let first = self.log.unflushed_markers.map_or(header.base_offset, |markers| markers.first);
            self.log.unflushed_markers = Some(UnflushedMarkers { first, end: header.next_offset() });
        }
    }

    /// Forgets the markers that a flush has covered or a truncation has removed.
    pub(super) fn prune_unflushed_markers(&mut self) {
        let ReplicaLogOffsets { flushed, next, .. } = self.log;
        self.log.unflushed_markers =
            self.log.unflushed_markers.and_then(|markers| markers.within(flushed, next));
    }

    /// Whether the log has records that this replica cannot confirm, and that no requested flush covers.
    pub(super) fn needs_flush_to_confirm(&self) -> bool {
        let has_uncovered_marker =
            |markers: UnflushedMarkers| markers.within(self.log.flush_requested, self.log.end).is_some();
        self.settings.acks_durable || self.log.unflushed_markers.is_some_and(has_uncovered_marker)
    }

    /// Returns the end of the records that this replica may report to its leader as safe.
    pub(super) fn confirmed_end(&self) -> Offset {
        if self.settings.acks_durable {
            return self.log.flushed;
        }
        self.log.unflushed_markers.map_or(self.log.end, |markers| markers.first.min(self.log.end))
    }

    /// Like [`Replica::confirmed_end`], for the leader's own part in the high watermark.
    pub(super) fn confirmed_leader_end(&self) -> Offset {
        planted!(HighWatermarkFlushed, self.log.end, self.confirmed_end())
    }
}
