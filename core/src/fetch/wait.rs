//! Decides when a waiting fetch must respond: once it has enough records, or its deadline has passed.

use super::set::FetchSlot;
use crate::sorted::SortedMap;
use crate::time::Instant;

/// The completion condition of a waiting fetch. The fetch is due once its partitions have `min_bytes` in total,
/// `max_wait_ms` has elapsed, or a partition has a result that must not wait, such as an error or a log
/// divergence.
#[derive(Clone, Debug)]
pub struct FetchWait {
    deadline: Instant,
    bytes_min: usize,
    bytes: SortedMap<FetchSlot, usize>,
    total: usize,
    has_urgent: bool,
}

impl FetchWait {
    /// Creates the wait state for a fetch that has not read any bytes yet.
    pub fn new(bytes_min: i32, deadline: Instant) -> Self {
        let bytes_min = usize::try_from(bytes_min).unwrap_or(0);
        Self { deadline, bytes_min, bytes: SortedMap::new(), total: 0, has_urgent: false }
    }

    /// Records how many bytes a partition can return now, replacing its earlier count.
    pub fn record_bytes(&mut self, slot: FetchSlot, bytes: usize) {
        let previous = if bytes == 0 { self.bytes.remove(&slot) } else { self.bytes.insert(slot, bytes) };
        self.total = self.total + bytes - previous.unwrap_or(0);
    }

    /// Makes the fetch due immediately, because a partition has a result that must not wait: an error, a log
    /// divergence, a preferred read replica, or records read from the object store.
    pub const fn mark_urgent(&mut self) {
        self.has_urgent = true;
    }

    /// Whether the fetch must respond immediately, because a partition has an error, a log divergence, a
    /// preferred read replica, or records read from the object store.
    pub const fn has_urgent(&self) -> bool {
        self.has_urgent
    }

    /// Returns the total number of bytes that all partitions can return.
    pub const fn bytes(&self) -> usize {
        self.total
    }

    /// Returns the time at which the fetch must respond, even with too few bytes.
    pub const fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Whether the fetch must respond now: its partitions have at least `min_bytes` in total, the deadline has
    /// been reached, or a partition has a result that must not wait, such as an error or a log divergence.
    pub fn is_due(&self, now: Instant) -> bool {
        self.has_urgent || self.total >= self.bytes_min || now >= self.deadline
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn at_millis(ms: u64) -> Instant {
        Instant::ZERO + Duration::from_millis(ms)
    }

    #[test]
    fn enough_bytes_over_all_partitions_end_the_wait() {
        let mut wait = FetchWait::new(100, at_millis(500));
        wait.record_bytes(FetchSlot(0), 60);
        wait.record_bytes(FetchSlot(0), 70);
        wait.record_bytes(FetchSlot(1), 29);
        assert!(!wait.is_due(at_millis(0)), "a partition read again counts once: {}", wait.bytes());
        wait.record_bytes(FetchSlot(1), 30);
        assert!(wait.is_due(at_millis(0)));
        wait.record_bytes(FetchSlot(0), 0);
        assert!(!wait.is_due(at_millis(0)));
        assert!(wait.is_due(at_millis(500)), "the deadline also ends the wait");
    }

    #[test]
    fn an_error_ends_the_wait_immediately() {
        let mut wait = FetchWait::new(100, at_millis(500));
        wait.mark_urgent();
        assert!(wait.is_due(at_millis(0)));
        assert!(
            FetchWait::new(0, at_millis(500)).is_due(at_millis(0)),
            "a minimum of zero bytes also ends the wait"
        );
    }
}
