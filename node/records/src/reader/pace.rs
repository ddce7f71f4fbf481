//! Limits how long a search occupies a CPU without interruption. The kernel lets a busy thread run for milliseconds,
//! and a request that takes 50 microseconds would wait that long behind it.
//!
//! A lower scheduling priority would starve the search on a busy machine, possibly while it holds a lock of the node.

use std::time::{Duration, Instant};

/// A search yields the CPU after this many bytes, which take about 20 microseconds.
const STEP_BYTES: usize = 8 << 10;
/// A search waits in yields for at most this multiple of its other time. It would otherwise starve, because a thread
/// that is always busy takes a whole time slice at each yield.
const WAIT_RATIO_MAX: u32 = 4;
/// Limits the run time after a yield, which can be long for other reasons, such as a suspended machine.
const RUN_MAX: Duration = Duration::from_millis(10);
/// Limits the past run time that offsets later waits.
const CREDIT_MAX: Duration = Duration::from_millis(50);

const FETCH_BYTES_MIN: i32 = 256 << 10;
const FETCH_BYTES_PER_PARTITION: i32 = 4 << 10;

/// Returns the size of a search's fetches.
///
/// A broker's worker sends a response without yielding, and the client copies and checksums it without yielding, so
/// fetches are small. However, each partition adds a fixed cost to every fetch, which the size must amortize.
pub(super) fn fetch_bytes(partitions: usize) -> i32 {
    let partitions = i32::try_from(partitions).unwrap_or(i32::MAX);
    partitions.saturating_mul(FETCH_BYTES_PER_PARTITION).max(FETCH_BYTES_MIN)
}

/// Yields the CPU at short intervals, unless the yields are starving the search.
#[derive(Debug)]
pub(super) struct Pace {
    /// The bytes searched in the current step.
    bytes: usize,
    /// The run time that no wait has used up yet.
    credit: Duration,
    /// The search does not yield before this instant, and earns credit after it.
    next_yield: Instant,
}

impl Pace {
    pub(super) fn new() -> Self {
        Self { bytes: 0, credit: Duration::ZERO, next_yield: Instant::now() }
    }

    /// Counts searched bytes, and yields at the end of a step.
    pub(super) fn count(&mut self, bytes: usize) {
        self.bytes += bytes;
        if self.bytes < STEP_BYTES {
            return;
        }
        self.bytes = 0;
        let started = Instant::now();
        if started >= self.next_yield {
            std::thread::yield_now();
            self.record_yield(started, started.elapsed());
        }
    }

    /// Charges a wait to the credit, and postpones the next yield by any shortfall.
    fn record_yield(&mut self, started: Instant, wait: Duration) {
        let credit = (self.credit + started.duration_since(self.next_yield)).min(CREDIT_MAX);
        let cost = wait / WAIT_RATIO_MAX;
        self.credit = credit.saturating_sub(cost);
        self.next_yield = started + wait + cost.saturating_sub(credit).min(RUN_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates a run and a yield, and returns for how many milliseconds the search then keeps the CPU.
    fn hold_after(pace: &mut Pace, run_ms: u64, wait_ms: u64) -> u128 {
        let started = pace.next_yield + Duration::from_millis(run_ms);
        let wait = Duration::from_millis(wait_ms);
        pace.record_yield(started, wait);
        pace.next_yield.duration_since(started + wait).as_millis()
    }

    #[test]
    fn only_a_starved_search_keeps_the_cpu() {
        let mut pace = Pace::new();
        assert_eq!(hold_after(&mut pace, 2, 4), 0);
        assert_eq!(hold_after(&mut pace, 0, 4), 0);
        assert_eq!(hold_after(&mut pace, 0, 4), 1);
    }

    #[test]
    fn credit_and_run_time_are_bounded() {
        assert_eq!(hold_after(&mut Pace::new(), 60_000, 60_000), RUN_MAX.as_millis());
    }
}
