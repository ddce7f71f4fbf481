//! Detects a stalled disk by counting the writes and syncs that have not returned. Writers only update the
//! counters, and the task that monitors the disk polls them.
//!
//! Operations are counted in two generations. The monitor starts a new generation when the older one is empty,
//! so the number of polls since then measures the age of the oldest operation. Counting polls instead of
//! reading a clock keeps a paused process from blaming its disk.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize};

/// Counters of the in-flight writes and syncs on one disk, used to detect stalls.
#[derive(Debug, Default)]
pub(crate) struct InFlightDiskOps {
    /// The index in `counts` of the counter that new disk operations increment. The other counter holds only
    /// older operations, so it reaches zero unless one of them is stalled.
    current_generation: AtomicUsize,
    counts: [AtomicU32; 2],
    /// The number of consecutive polls that found the same group of older writes or syncs still in flight. It
    /// measures for how long the disk has been stalled.
    stalled_polls: AtomicU32,
    /// The number of polls that found no stalled operation.
    healthy_polls: AtomicU32,
    is_stalling_node: AtomicBool,
}

/// A guard that counts one disk operation as in flight until it is dropped.
#[derive(Debug)]
pub(super) struct InFlightGuard<'a>(&'a AtomicU32);

impl Drop for InFlightGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

impl InFlightDiskOps {
    /// Counts a disk operation as in flight until the returned guard is dropped.
    pub(super) fn start(&self) -> InFlightGuard<'_> {
        let count = &self.counts[self.current_generation.load(Relaxed)];
        count.fetch_add(1, Relaxed);
        InFlightGuard(count)
    }

    /// Returns a lower bound on the age of the oldest in-flight operation, in poll intervals. Only one
    /// monitoring task may call this.
    pub(crate) fn poll(&self) -> u32 {
        let older = 1 - self.current_generation.load(Relaxed);
        if self.counts[older].load(Relaxed) > 0 {
            return self.stalled_polls.fetch_add(1, Relaxed).saturating_add(1);
        }
        self.current_generation.store(older, Relaxed);
        self.stalled_polls.store(0, Relaxed);
        self.healthy_polls.fetch_add(1, Relaxed);
        0
    }

    /// Returns a number that stays the same while an operation is stalled, even if the monitor no longer polls.
    /// Returns `None` if no operation is in flight.
    pub(crate) fn progress_marker(&self) -> Option<u32> {
        self.counts.iter().any(|count| count.load(Relaxed) > 0).then(|| self.healthy_polls.load(Relaxed))
    }

    /// Returns whether the disk is stalled and the controller may therefore have moved this node's leaderships
    /// to other brokers. The node must not rely on its metadata to detect such a move, because it writes
    /// metadata records to the stalled disk before it applies them.
    pub(crate) fn is_stalling_node(&self) -> bool {
        self.is_stalling_node.load(Relaxed)
    }

    /// Stores the disk monitor's decision on whether the disk is stalled and the cluster may therefore move
    /// this node's leaderships.
    pub(crate) fn set_stalling_node(&self, is_stalling: bool) {
        self.is_stalling_node.store(is_stalling, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_stalled_operation_is_detected_among_many_fast_ones() {
        let ops = InFlightDiskOps::default();
        let poll_while_busy = || {
            let _brief = ops.start();
            ops.poll()
        };
        assert_eq!([(); 3].map(|()| poll_while_busy()), [0, 0, 0], "a busy disk does not stall");
        let stuck = ops.start();
        assert_eq!([(); 4].map(|()| poll_while_busy()), [0, 1, 2, 3]);
        drop(stuck);
        assert_eq!(poll_while_busy(), 0);
    }
}
