//! The event queue, ordered by simulated time. Events with the same time are processed in the order in which
//! they were scheduled.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// Simulated time in nanoseconds: an instant since the start of the run, or a duration.
pub(crate) type SimTime = u64;

/// One microsecond of simulated time.
pub(crate) const MICRO: SimTime = 1_000;
/// One millisecond of simulated time.
pub(crate) const MILLI: SimTime = 1_000_000;
/// One second of simulated time.
pub(crate) const SECOND: SimTime = 1_000_000_000;

/// A priority queue of timed events. The heap holds only small keys, and the events stay in fixed slots so that
/// they are never moved.
#[derive(Debug)]
pub(crate) struct EventQueue<E> {
    /// A min-heap with one key per event. Each key packs the event's time, its insertion number and its index
    /// in `slots` into one integer, which compares without branching.
    heap: BinaryHeap<Reverse<u128>>,
    slots: Vec<Option<E>>,
    free: Vec<u32>,
    scheduled_count: u32,
}

impl<E> EventQueue<E> {
    pub(crate) const fn new() -> Self {
        Self { heap: BinaryHeap::new(), slots: Vec::new(), free: Vec::new(), scheduled_count: 0 }
    }

    /// Schedules `event` for the time `at`.
    pub(crate) fn push(&mut self, at: SimTime, event: E) {
        let slot = match self.free.pop() {
            Some(slot) => {
                self.slots[slot as usize] = Some(event);
                slot
            }
            None => {
                self.slots.push(Some(event));
                u32::try_from(self.slots.len() - 1).expect("a run has fewer pending events than 2^32")
            }
        };
        self.scheduled_count = self.scheduled_count.checked_add(1).expect("a run has fewer events than 2^32");
        self.heap
            .push(Reverse(u128::from(at) << 64 | u128::from(self.scheduled_count) << 32 | u128::from(slot)));
    }

    /// Removes the earliest event, and returns it with its time.
    pub(crate) fn pop(&mut self) -> Option<(SimTime, E)> {
        let Reverse(key) = self.heap.pop()?;
        let (at, slot) = ((key >> 64) as SimTime, key as u32);
        self.free.push(slot);
        let event = self.slots[slot as usize].take().expect("a scheduled event is in its slot");
        Some((at, event))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_pop_in_order_of_time_then_of_insertion() {
        let mut queue = EventQueue::new();
        for (at, name) in [(5, "c"), (1, "a"), (5, "d"), (2, "b")] {
            queue.push(at, name);
        }
        let mut order = Vec::new();
        while let Some((at, name)) = queue.pop() {
            order.push((at, name));
            if name == "b" {
                queue.push(3, "b2");
            }
        }
        assert_eq!(order, [(1, "a"), (2, "b"), (3, "b2"), (5, "c"), (5, "d")]);
    }
}
