//! Decides how much of its log a replica may confirm, given what it has flushed.
//!
//! A durable topic confirms only flushed records. Any other topic confirms records at once, except for its
//! *durable batches*: the batches and markers of transactions, while the transaction coordinator's log is durable. That
//! coordinator would otherwise commit a transaction whose records a power loss has removed, and never repeat a lost
//! marker.

use super::{Replica, ReplicaLogOffsets, ReplicaSettings};
use crate::batch::BatchHeader;
use crate::ids::Offset;
use crate::planted;
use serde::{Deserialize, Serialize};

/// The offsets from a log's first unflushed durable batch to the end of its last one.
#[derive(Clone, Copy, Debug)]
pub(super) struct UnflushedBatches {
    first: Offset,
    end: Offset,
}

impl UnflushedBatches {
    /// Returns the part that lies within `first..end`, if any.
    pub(super) fn within(self, first: Offset, end: Offset) -> Option<Self> {
        let remaining = Self { first: self.first.max(first), end: self.end.min(end) };
        (remaining.first < remaining.end).then_some(remaining)
    }
}

/// The end offset of the last batch that can be durable. A recovery always collects it, because it does not know the
/// topic's settings. After a truncation, the offset is only an upper bound.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DurableBatchEnds {
    /// Unused, but part of the stored checkpoints.
    reserved: Offset,
    transactional: Offset,
}

impl DurableBatchEnds {
    pub(super) fn observe(&mut self, header: &BatchHeader) {
        if header.attributes.is_transactional() {
            self.transactional = header.next_offset();
        }
    }

    /// Returns the offsets from `flushed` to the end of the last durable batch, if that batch is not flushed.
    pub(super) fn unflushed(self, flushed: Offset, settings: &ReplicaSettings) -> Option<UnflushedBatches> {
        let end = self.transactional;
        (settings.has_durable_transactions && flushed < end)
            .then_some(UnflushedBatches { first: flushed, end })
    }
}

impl Replica {
    /// Returns the ends of the last durable batches. A checkpoint must store them, because it can cover batches that
    /// are not flushed yet, and a recovery does not read those again.
    pub const fn durable_batch_ends(&self) -> DurableBatchEnds {
        self.log.durable_batch_ends
    }

    /// Notes a batch that this replica is about to append.
    pub(super) fn track_durable_batch(&mut self, header: &BatchHeader) {
        self.log.durable_batch_ends.observe(header);
        let mut ends = DurableBatchEnds::default();
        ends.observe(header);
        if let Some(batch) = ends.unflushed(header.base_offset, &self.settings) {
            let first = self.log.unflushed_batches.map_or(batch.first, |batches| batches.first);
            self.log.unflushed_batches = Some(UnflushedBatches { first, ..batch });
        }
    }

    /// Whether changing to `settings` makes an open transaction durable, whose batches no flush has had to cover.
    pub(super) fn has_newly_durable_transaction(&self, settings: &ReplicaSettings) -> bool {
        let becomes_durable = settings.has_durable_transactions && !self.settings.has_durable_transactions;
        becomes_durable && self.producers.first_unstable_offset().is_some()
    }

    /// Forgets the durable batches that a flush has covered or a truncation has removed.
    pub(super) fn prune_unflushed_batches(&mut self) {
        let ReplicaLogOffsets { flushed, next, .. } = self.log;
        self.log.unflushed_batches =
            self.log.unflushed_batches.and_then(|batches| batches.within(flushed, next));
    }

    /// Whether the log has records that this replica cannot confirm, and that no requested flush covers.
    pub(super) fn needs_flush_to_confirm(&self) -> bool {
        let has_uncovered_batch =
            |batches: UnflushedBatches| batches.within(self.log.flush_requested, self.log.end).is_some();
        self.settings.acks_durable || self.log.unflushed_batches.is_some_and(has_uncovered_batch)
    }

    /// Returns the end of the records that this replica may report to its leader as safe.
    pub(super) fn confirmed_end(&self) -> Offset {
        if self.settings.acks_durable {
            return self.log.flushed;
        }
        self.log.unflushed_batches.map_or(self.log.end, |batches| batches.first.min(self.log.end))
    }

    /// Like [`Replica::confirmed_end`], for the leader's own part in the high watermark.
    pub(super) fn confirmed_leader_end(&self) -> Offset {
        planted!(HighWatermarkFlushed, self.log.end, self.confirmed_end())
    }
}
