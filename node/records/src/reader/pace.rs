//! How a search shares its processor. The kernel lets a busy thread run for milliseconds, and a request that takes 50 microseconds
//! would wait that long behind it.

use std::time::{Duration, Instant};

/// A search yields the CPU after this many bytes, which take about 20 microseconds.
const STEP_BYTES: usize = 8 << 10;
/// Limits the run time after a yield, which can be long for other reasons, such as a suspended machine.
const RUN_MAX: Duration = Duration::from_millis(10);

#[derive(Debug)]
pub(super) struct Pace {
    bytes: usize,
    /// Until then the search keeps the processor.
    runs_until: Instant,
}

impl Pace {
    pub(super) fn new() -> Self {
        Self { bytes: 0, runs_until: Instant::now() }
    }

    /// Counts searched bytes, and now and then lets a waiting thread run.
    pub(super) fn count(&mut self, bytes: usize) {
        self.bytes += bytes;
        if self.bytes < STEP_BYTES {
            return;
        }
        self.bytes = 0;
        let before = Instant::now();
        if before < self.runs_until {
            return;
        }
        std::thread::yield_now();
        // A thread that is always busy takes a whole time slice at each yield. The search would starve if it did not
        // then run for a share of that time.
        let after = Instant::now();
        self.runs_until = after + ((after - before) / 4).min(RUN_MAX);
    }
}
