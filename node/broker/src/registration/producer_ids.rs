//! The producer ids that this node assigns, taken from blocks that the controller reserved for it (KIP-730).

use highwater_core::ids::ProducerId;
use highwater_core::metadata::ProducerIdBlock;
use parking_lot::Mutex;
use std::collections::VecDeque;

/// The pool requests the next block when fewer than this many producer ids remain.
const REFILL_THRESHOLD: i64 = 500;

/// The unassigned producer ids that the controller has reserved for this node.
#[derive(Debug, Default)]
pub struct ProducerIdPool {
    state: Mutex<ProducerIdPoolState>,
}

#[derive(Debug, Default)]
struct ProducerIdPoolState {
    /// The reserved blocks of producer ids, oldest first, each as its next unassigned id and its exclusive end.
    blocks: VecDeque<(i64, i64)>,
    /// The lowest usable producer id. A block whose next id is lower is discarded entirely.
    floor: i64,
    is_refill_pending: bool,
}

impl ProducerIdPool {
    /// Creates an empty pool.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns an unused producer id, or `None` if the pool is empty until the next block arrives.
    pub fn allocate(&self) -> Option<ProducerId> {
        let mut state = self.state.lock();
        let (next, end) = state.blocks.front_mut()?;
        let id = *next;
        *next += 1;
        if *next == *end {
            state.blocks.pop_front();
        }
        Some(ProducerId(id))
    }

    /// Discards each block of producer ids whose next id is below `floor`, and rejects such blocks when they
    /// arrive later. Returns whether this call discarded any block.
    pub(crate) fn discard_below(&self, floor: ProducerId) -> bool {
        let mut state = self.state.lock();
        let blocks = state.blocks.len();
        state.floor = floor.0;
        state.blocks.retain(|(next, _)| *next >= floor.0);
        state.blocks.len() < blocks
    }

    /// Returns whether the caller must request a block of producer ids from the controller, because fewer than
    /// `REFILL_THRESHOLD` remain. After returning `true`, it returns `false` until
    /// [`ProducerIdPool::complete_refill`] is called.
    pub(crate) fn take_refill_request(&self) -> bool {
        let mut state = self.state.lock();
        let remaining: i64 = state.blocks.iter().map(|(next, end)| end - next).sum();
        let needs_block = remaining < REFILL_THRESHOLD && !state.is_refill_pending;
        state.is_refill_pending |= needs_block;
        needs_block
    }

    /// Ends the pending request for producer ids, and adds the controller's `block` to the pool unless it
    /// starts below the lowest usable id. `None` means that the controller rejected the request.
    pub fn complete_refill(&self, block: Option<ProducerIdBlock>) {
        let mut state = self.state.lock();
        state.is_refill_pending = false;
        if let Some(block) = block.filter(|block| block.first.0 >= state.floor) {
            state.blocks.push_back((block.first.0, block.first.0 + block.len));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_come_from_blocks_and_the_next_block_is_requested_early() {
        let ids = ProducerIdPool::new();
        assert_eq!(ids.allocate(), None);
        assert!(ids.take_refill_request() && !ids.take_refill_request());
        ids.complete_refill(Some(ProducerIdBlock { first: ProducerId(1000), len: 1000 }));
        assert!(!ids.take_refill_request(), "enough ids remain");
        let allocated: Vec<i64> = std::iter::from_fn(|| ids.allocate()).map(|id| id.0).collect();
        assert_eq!(allocated, (1000..2000).collect::<Vec<_>>());
        assert!(ids.take_refill_request());
        ids.complete_refill(None);
        assert!(ids.take_refill_request(), "a rejected request is repeated");
    }

    #[test]
    fn blocks_below_a_raised_floor_are_discarded() {
        let ids = ProducerIdPool::new();
        let block = |first| Some(ProducerIdBlock { first: ProducerId(first), len: 1000 });
        ids.complete_refill(block(0));
        assert!(ids.discard_below(ProducerId(5000)));
        ids.complete_refill(block(1000));
        assert_eq!(ids.allocate(), None);
        ids.complete_refill(block(5000));
        assert!(!ids.discard_below(ProducerId(5000)));
        assert_eq!(ids.allocate(), Some(ProducerId(5000)));
    }
}
