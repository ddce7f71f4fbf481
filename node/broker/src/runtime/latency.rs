//! Latency histograms for metrics. A measurement costs two relaxed atomic additions, without a lock or an
//! allocation.

use super::clock::Clock;
use highwater_core::time::Instant;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// The inclusive upper bound of each histogram bucket, in microseconds. One extra bucket counts all longer
/// durations.
const BOUNDS_MICROS: [u64; 17] = [
    25, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000,
    2_500_000, 10_000_000, 30_000_000,
];

/// A histogram of durations, with the clock that measures them.
#[derive(Debug)]
// The alignment prevents false sharing between the threads that write here and readers of neighbouring data.
#[repr(align(64))]
pub struct LatencyHistogram {
    clock: Clock,
    sum_nanos: AtomicU64,
    counts: [AtomicU64; BOUNDS_MICROS.len() + 1],
}

impl LatencyHistogram {
    pub(crate) fn new(clock: &Clock) -> Self {
        Self { clock: clock.clone(), sum_nanos: AtomicU64::new(0), counts: Default::default() }
    }

    /// Returns the current time on the histogram's clock.
    pub(crate) fn now(&self) -> Instant {
        self.clock.mono()
    }

    /// Records the duration from `started` until now, and returns it.
    pub(crate) fn record_since(&self, started: Instant) -> Duration {
        let elapsed = self.now().since(started);
        let nanos = u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX);
        let bucket = BOUNDS_MICROS.iter().take_while(|bound| **bound * 1000 < nanos).count();
        self.counts[bucket].fetch_add(1, Relaxed);
        self.sum_nanos.fetch_add(nanos, Relaxed);
        elapsed
    }

    /// Returns each bucket's upper bound (`None` for the last) and its non-cumulative count.
    pub fn buckets(&self) -> impl Iterator<Item = (Option<Duration>, u64)> + '_ {
        let bounds = BOUNDS_MICROS.into_iter().map(Duration::from_micros).map(Some).chain([None]);
        bounds.zip(self.counts.iter().map(|count| count.load(Relaxed)))
    }

    /// Returns the number of recorded durations.
    pub fn count(&self) -> u64 {
        self.buckets().map(|(_, count)| count).sum()
    }

    /// Returns the sum of all recorded durations.
    pub fn sum(&self) -> Duration {
        Duration::from_nanos(self.sum_nanos.load(Relaxed))
    }
}

/// Measures the latency of one request. Nothing is recorded if the request never gets a response.
#[derive(Debug)]
pub(crate) struct Stopwatch {
    latency: Arc<LatencyHistogram>,
    /// When the latency measurement started. `None` while the request is in a wait that its client requested,
    /// such as a fetch's wait for records.
    started: Option<Instant>,
}

impl Stopwatch {
    pub(crate) fn started_at(latency: &Arc<LatencyHistogram>, started: Instant) -> Self {
        Self { latency: latency.clone(), started: Some(started) }
    }

    /// Discards the latency measured so far and pauses the measurement, because the request has begun a wait
    /// that its client requested.
    pub(crate) const fn reset(&mut self) {
        self.started = None;
    }

    /// Restarts the latency measurement from zero after [`Self::reset`]. Has no effect if it is running.
    pub(crate) fn resume(&mut self) {
        self.started.get_or_insert_with(|| self.latency.now());
    }

    /// Records the measured latency in the histogram, or about zero if the measurement is paused. Called when
    /// the response is sent.
    pub(crate) fn stop(self) {
        self.latency.record_since(self.started.unwrap_or_else(|| self.latency.now()));
    }
}
