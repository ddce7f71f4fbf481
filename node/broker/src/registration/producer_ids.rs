//! The producer ids that this node assigns, taken from blocks that the controller reserved for it (KIP-730).

use highwater_core::ids::ProducerId;
use highwater_core::metadata::ProducerIdBlock;
use highwater_core::sync::Mutex;
use std::collections::VecDeque;

/// The pool requests the next block when fewer than this many producer ids remain.
const LEFT_MIN: i64 = 500;

/// The unassigned producer ids that the controller has reserved for this node.
#[derive(Debug, Default)]
pub struct ProducerIds {
    inner: Mutex<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    /// The next id and the exclusive end of each block.
    blocks: VecDeque<(i64, i64)>,
    /// The lowest usable producer id. Blocks below it are discarded.
    floor: i64,
    is_asked: bool,
}

impl ProducerIds {
    /// Creates an empty pool.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns an unused producer id, or `None` if the pool is empty until the next block arrives.
    pub fn take(&self) -> Option<ProducerId> {
        let mut inner = self.inner.lock();
        let (next, end) = inner.blocks.front_mut()?;
        let id = *next;
        *next += 1;
        if *next == *end {
            inner.blocks.pop_front();
        }
        Some(ProducerId(id))
    }

    /// Discards the blocks below `floor`, including blocks that arrive later. Returns whether any block was
    /// discarded now.
    pub(crate) fn discard_below(&self, floor: ProducerId) -> bool {
        let mut inner = self.inner.lock();
        let blocks = inner.blocks.len();
        inner.floor = floor.0;
        inner.blocks.retain(|(next, _)| *next >= floor.0);
        inner.blocks.len() < blocks
    }

    /// Returns whether the caller must request a block from the controller now. Returns `true` only once until
    /// [`ProducerIdPool::complete_refill`] is called.
    pub(crate) fn wants_block(&self) -> bool {
        let mut inner = self.inner.lock();
        let left: i64 = inner.blocks.iter().map(|(next, end)| end - next).sum();
        let wants = left < LEFT_MIN && !inner.is_asked;
        inner.is_asked |= wants;
        wants
    }

    /// Completes the pending refill with the controller's block, or with `None` if the controller rejected the
    /// request.
    pub fn fill(&self, block: Option<ProducerIdBlock>) {
        let mut inner = self.inner.lock();
        inner.is_asked = false;
        if let Some(block) = block.filter(|block| block.first.0 >= inner.floor) {
            inner.blocks.push_back((block.first.0, block.first.0 + block.len));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_come_from_blocks_and_the_next_is_asked_for_in_time() {
        let ids = ProducerIds::new();
        assert_eq!(ids.take(), None);
        assert!(ids.wants_block() && !ids.wants_block());
        ids.fill(Some(ProducerIdBlock { first: ProducerId(1000), len: 1000 }));
        assert!(!ids.wants_block(), "enough ids remain");
        let taken: Vec<i64> = std::iter::from_fn(|| ids.take()).map(|id| id.0).collect();
        assert_eq!(taken, (1000..2000).collect::<Vec<_>>());
        assert!(ids.wants_block());
        ids.fill(None);
        assert!(ids.wants_block(), "a rejected request is repeated");
    }

    #[test]
    fn blocks_from_before_a_leap_are_given_up() {
        let ids = ProducerIds::new();
        let block = |first| Some(ProducerIdBlock { first: ProducerId(first), len: 1000 });
        ids.fill(block(0));
        assert!(ids.discard_below(ProducerId(5000)));
        ids.fill(block(1000));
        assert_eq!(ids.take(), None);
        ids.fill(block(5000));
        assert!(!ids.discard_below(ProducerId(5000)));
        assert_eq!(ids.take(), Some(ProducerId(5000)));
    }
}
