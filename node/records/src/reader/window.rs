//! Divides ranges into windows from either end. A log can be fetched only forwards, so a reader moves backwards
//! window by window.

use super::OffsetRanges;
use highwater_client::Lane;
use highwater_core::sorted::SortedMap;
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// The end of the logs at which a reader starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Order {
    NewestFirst,
    OldestFirst,
}

/// The unread part of each partition. A partition's windows double in length, so that few batches are read twice.
#[derive(Debug)]
pub(super) struct Windows {
    order: Order,
    length_max: i64,
    unread: SortedMap<Lane, Unread>,
}

#[derive(Debug)]
struct Unread {
    offsets: Range<i64>,
    next_length: i64,
}

impl Windows {
    pub(super) fn new(ranges: &OffsetRanges, order: Order, first_length: i64, length_max: i64) -> Self {
        assert!((1..=length_max).contains(&first_length), "an empty window would make no progress");
        let unread = |offsets: &Range<i64>| Unread { offsets: offsets.clone(), next_length: first_length };
        Self {
            order,
            length_max,
            unread: ranges.iter().map(|(partition, offsets)| (partition.clone(), unread(offsets))).collect(),
        }
    }

    /// Takes the next window of each partition that `is_needed` accepts. Returns `None` if those are all exhausted.
    pub(super) fn take(&mut self, is_needed: impl Fn(&Lane) -> bool) -> Option<OffsetRanges> {
        let mut windows = OffsetRanges::new();
        for (partition, unread) in &mut self.unread {
            if unread.offsets.is_empty() || !is_needed(partition) {
                continue;
            }
            let Range { start, end } = unread.offsets;
            let length = unread.next_length.min(end - start);
            let window = match self.order {
                Order::NewestFirst => end - length..end,
                Order::OldestFirst => start..start + length,
            };
            self.order.advance(&mut unread.offsets, &window);
            unread.next_length = length.saturating_mul(2).min(self.length_max);
            windows.insert(partition.clone(), window);
        }
        (!windows.is_empty()).then_some(windows)
    }

    /// Takes no further windows from `partition`.
    pub(super) fn remove(&mut self, partition: &Lane) {
        self.unread.remove(partition);
    }
}

impl Order {
    /// Removes `covered`, and everything that precedes it in this order, from `remaining`.
    pub(super) const fn advance(self, remaining: &mut Range<i64>, covered: &Range<i64>) {
        match self {
            Self::NewestFirst => remaining.end = covered.start,
            Self::OldestFirst => remaining.start = covered.end,
        }
    }
}
