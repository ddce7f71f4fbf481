//! Indexes of a partition's ended transactions, which `read_committed` consumers need to skip aborted records
//! and to stop at the last stable offset.

use super::EndedTransaction;
use crate::batch::BatchHeader;
use crate::ids::{Offset, ProducerId};
use crate::planted;
use crate::sorted::{SortedMap, SortedSet};
use std::collections::VecDeque;

/// An aborted transaction: the offset range in which a `read_committed` consumer must skip one producer's
/// records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AbortedTxn {
    /// The producer that wrote the aborted transaction.
    pub producer_id: ProducerId,
    /// The offset of the transaction's first record.
    pub first_offset: Offset,
    /// The offset of the abort marker.
    pub last_offset: Offset,
    /// The last stable offset just after the abort. No transaction that ends later starts before this offset,
    /// so a search of the index can stop early.
    pub stable_offset: Offset,
}

/// The aborted transactions of a log, sorted by the offsets of their markers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AbortedIndex(Vec<AbortedTxn>);

impl From<Vec<AbortedTxn>> for AbortedIndex {
    fn from(entries: Vec<AbortedTxn>) -> Self {
        assert!(entries.is_sorted_by_key(|entry| entry.last_offset), "markers are in log order");
        Self(entries)
    }
}

impl AbortedIndex {
    pub(super) fn push(&mut self, aborted: AbortedTxn) {
        self.0.push(aborted);
    }

    fn position(&self, offset: Offset) -> usize {
        self.0.partition_point(|entry| entry.last_offset < offset)
    }

    /// Returns the aborted transactions whose marker is in the offset range `from..until`.
    pub fn with_marker_in(&self, from: Offset, until: Offset) -> &[AbortedTxn] {
        &self.0[self.position(from)..self.position(until.max(from))]
    }

    /// Returns the aborted transactions that may have records in the offset range `from..until`.
    pub fn overlapping(&self, from: Offset, until: Offset) -> Vec<AbortedTxn> {
        let mut found = Vec::new();
        for entry in self.0[self.position(from)..].iter().take_while(|_| from < until) {
            found.extend((entry.first_offset < until).then_some(entry));
            if planted!(AbortedListWhole, entry.last_offset, entry.stable_offset) >= until {
                break;
            }
        }
        found
    }

    /// Returns the end offset for a read of `from..until` that includes at most `count_max` abort markers.
    pub(crate) fn read_end(&self, from: Offset, until: Offset, count_max: usize) -> Offset {
        self.0.get(self.position(from) + count_max).map_or(until, |entry| entry.last_offset.min(until))
    }

    pub(super) fn truncate_start(&mut self, log_start: Offset) {
        self.0.drain(..self.position(log_start));
    }

    pub(super) fn remove(&mut self, markers: &SortedSet<Offset>) {
        self.0.retain(|entry| !markers.contains(&entry.last_offset));
    }
}

/// Aborted transactions indexed by producer, to test whether an individual batch was aborted. Maps the producer
/// id and the abort marker's offset to the transaction's first offset.
#[derive(Clone, Debug, Default)]
pub struct AbortedBatches(SortedMap<(ProducerId, Offset), Offset>);

impl AbortedBatches {
    /// Builds the per-producer index from a list of aborted transactions.
    pub fn from_transactions(aborted: &[AbortedTxn]) -> Self {
        Self(
            aborted
                .iter()
                .map(|entry| ((entry.producer_id, entry.last_offset), entry.first_offset))
                .collect(),
        )
    }

    /// Whether the batch belongs to one of the aborted transactions.
    pub fn contains(&self, batch: &BatchHeader) -> bool {
        let spans_batch = |((id, _), first): (&(ProducerId, Offset), &Offset)| {
            *id == batch.producer_id && *first <= batch.base_offset
        };
        batch.attributes.is_transactional()
            && self.0.range((batch.producer_id, batch.base_offset)..).next().is_some_and(spans_batch)
    }
}

/// The ended transactions whose marker is not yet below the high watermark. They still hold back the last
/// stable offset, because the next leader may lack the marker.
#[derive(Debug, Default)]
pub(super) struct UnreplicatedTransactions {
    by_marker: VecDeque<EndedTransaction>,
    first_offsets: SortedSet<Offset>,
}

impl UnreplicatedTransactions {
    pub(super) fn push(&mut self, ended: EndedTransaction) {
        self.first_offsets.insert(ended.first_offset);
        self.by_marker.push_back(ended);
    }

    pub(super) fn first_offset(&self) -> Option<Offset> {
        self.first_offsets.first().copied()
    }

    /// Removes the transactions whose marker is below `high_watermark`.
    pub(super) fn commit(&mut self, high_watermark: Offset) {
        while let Some(ended) = self.by_marker.pop_front_if(|ended| ended.last_offset < high_watermark) {
            self.first_offsets.remove(&ended.first_offset);
        }
    }

    pub(super) fn truncate_end(&mut self, end: Offset) {
        while let Some(ended) = self.by_marker.pop_back_if(|ended| ended.last_offset >= end) {
            self.first_offsets.remove(&ended.first_offset);
        }
    }
}
