//! In which order a search reads. The partitions take turns, so that the first hits come from the wanted end of all of them.

use super::Source;
use highwater_core::client::producer::Lane;
use serde::Serialize;
use std::collections::VecDeque;
use std::ops::Range;

/// The offsets of a partition's first stretch. Each further one is twice as long, so that few batches are read twice.
const FIRST_STRETCH: i64 = 4096;

/// Which end of the log matters most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Order {
    NewestFirst,
    /// Each partition is read in the order of its offsets.
    OldestFirst,
}

/// Offsets of one partition that are read in one go, upwards.
#[derive(Debug)]
pub(super) struct Stretch {
    pub(super) lane: Lane,
    pub(super) offsets: Range<i64>,
}

/// What is still to be searched.
#[derive(Debug)]
pub struct Plan {
    order: Order,
    pub(super) source: Source,
    /// What is left of each partition, and the length of its next stretch.
    left: VecDeque<(Stretch, i64)>,
}

impl Plan {
    /// A plan for these offsets.
    pub fn new(ranges: Vec<(Lane, Range<i64>)>, order: Order, source: Source) -> Self {
        let ranges = ranges.into_iter().filter(|(_, offsets)| !offsets.is_empty());
        Self {
            order,
            source,
            left: ranges.map(|(lane, offsets)| (Stretch { lane, offsets }, FIRST_STRETCH)).collect(),
        }
    }

    /// How many offsets are left.
    pub fn offsets(&self) -> i64 {
        self.left.iter().map(|(left, _)| left.offsets.end - left.offsets.start).fold(0, i64::saturating_add)
    }

    pub(super) fn take(&mut self) -> Option<Stretch> {
        let (Stretch { lane, offsets: Range { start, end } }, length) = self.left.pop_front()?;
        let length = length.min(end - start);
        let (taken, left) = match self.order {
            Order::NewestFirst => (end - length..end, start..end - length),
            Order::OldestFirst => (start..start + length, start + length..end),
        };
        if !left.is_empty() {
            self.left.push_back((Stretch { lane: lane.clone(), offsets: left }, length.saturating_mul(2)));
        }
        Some(Stretch { lane, offsets: taken })
    }

    pub(super) fn give_up(&mut self, lane: &Lane) {
        self.left.retain(|(left, _)| left.lane != *lane);
    }
}
