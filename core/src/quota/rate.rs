//! Sliding-window rates and token buckets, computed as in Kafka.

use crate::config::QuotaWindow;
use crate::time::Instant;
use std::collections::VecDeque;
use std::time::Duration;

impl QuotaWindow {
    fn length(self) -> Duration {
        Duration::from_secs(u64::try_from(self.seconds).unwrap_or(1).max(1))
    }

    fn window_count(self) -> u32 {
        u32::try_from(self.count).unwrap_or(1).max(1)
    }

    /// Returns the shortest time span over which a client's rate is averaged.
    pub(super) fn shortest_span(self) -> Duration {
        self.length().saturating_mul((self.window_count() - 1).max(1))
    }
}

/// The minimum time span over which a rate is averaged while few samples exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MinimumSpan {
    /// Average over at least all windows but one, so that an initial burst does not appear as a high rate. This
    /// is Kafka's `Rate`, used for client quotas.
    AllWindowsButOne,
    /// Average over at least one window. This is Kafka's `SimpleRate`, used for replication quotas.
    OneWindow,
}

/// Measures an amount per second over the most recent sample windows, like Kafka's `Rate` and `SimpleRate` over
/// a `SampledStat`.
#[derive(Clone, Debug)]
pub struct WindowedRate {
    window: QuotaWindow,
    minimum_span: MinimumSpan,
    /// The start time and sum of each window in which an amount was recorded, oldest first.
    samples: VecDeque<(Instant, f64)>,
}

impl WindowedRate {
    /// Creates an empty rate that averages over at least all windows but one, as client quotas require.
    pub const fn new(window: QuotaWindow) -> Self {
        Self { window, minimum_span: MinimumSpan::AllWindowsButOne, samples: VecDeque::new() }
    }

    /// Creates an empty rate that averages over at least one window, as replication quotas require.
    pub(crate) const fn for_replication(window: QuotaWindow) -> Self {
        Self { window, minimum_span: MinimumSpan::OneWindow, samples: VecDeque::new() }
    }

    /// Adds `amount` to the current sample window, starting a new window if the last one has ended. A negative
    /// amount cancels an earlier recording.
    pub fn record(&mut self, now: Instant, amount: f64) {
        self.expire_samples(now);
        match self.samples.back_mut() {
            Some((start, sum)) if now.since(*start) < self.window.length() => *sum += amount,
            _ => self.samples.push_back((now, amount)),
        }
    }

    /// Returns the measured rate, in units per second.
    pub(crate) fn per_second(&mut self, now: Instant) -> f64 {
        self.expire_samples(now);
        let sum: f64 = self.samples.iter().map(|(_, sum)| sum).sum();
        sum / self.averaging_span(now).as_secs_f64()
    }

    /// Returns how long the client must pause for the rate to fall to `limit`, or zero if the rate does not
    /// exceed the limit.
    pub fn throttle_time(&mut self, now: Instant, limit: f64) -> Duration {
        let rate = self.per_second(now);
        if rate <= limit {
            return Duration::ZERO;
        }
        capped_duration((rate - limit) / limit * self.averaging_span(now).as_secs_f64())
    }

    /// Returns how long the caller must pause for the rate to fall to `limit` if `additional` were recorded
    /// too, or zero if the rate would not exceed the limit.
    pub(crate) fn throttle_time_after(&mut self, now: Instant, limit: f64, additional: f64) -> Duration {
        self.expire_samples(now);
        let sum: f64 = self.samples.iter().map(|(_, sum)| sum).sum::<f64>() + additional;
        if sum <= limit * self.averaging_span(now).as_secs_f64() {
            return Duration::ZERO;
        }
        let oldest_start = self.samples.front().map_or(now, |(start, _)| *start);
        // Samples expire after the retention period, so a longer wait is never needed.
        let retention = self.window.length().saturating_mul(self.window.window_count());
        let wait = capped_duration(sum / limit).min(retention).saturating_sub(now.since(oldest_start));
        wait.max(Duration::from_millis(1))
    }

    /// Returns the time span over which the rate is averaged: the age of the oldest sample, extended according
    /// to `MinimumSpan` while few samples exist. Never zero.
    fn averaging_span(&self, now: Instant) -> Duration {
        let length = self.window.length();
        let oldest = self.samples.front().map_or(now, |(start, _)| *start);
        let elapsed = now.since(oldest);
        if self.minimum_span == MinimumSpan::OneWindow {
            return elapsed.max(length);
        }
        let full_windows = u32::try_from(elapsed.as_nanos() / length.as_nanos()).unwrap_or(u32::MAX);
        let missing_windows = (self.window.window_count() - 1).saturating_sub(full_windows);
        let elapsed = elapsed + length.saturating_mul(missing_windows);
        if elapsed.is_zero() { length } else { elapsed }
    }

    fn expire_samples(&mut self, now: Instant) {
        let retention = self.window.length().saturating_mul(self.window.window_count());
        while self.samples.front().is_some_and(|(start, _)| now.since(*start) >= retention) {
            self.samples.pop_front();
        }
    }
}

/// A token bucket that refills at the quota's rate, up to the amount that all windows together allow (KIP-599).
/// One large operation may overdraw the bucket, and the next operation must then wait.
#[derive(Clone, Debug)]
pub(crate) struct TokenBucket {
    window: QuotaWindow,
    tokens: f64,
    refilled_at: Instant,
}

impl TokenBucket {
    /// Creates a full bucket that refills at `per_second` tokens per second. Its capacity is the amount that
    /// this rate allows over all sampling windows of `window`.
    pub(crate) fn new(window: QuotaWindow, now: Instant, per_second: f64) -> Self {
        Self { window, tokens: Self::capacity(window, per_second), refilled_at: now }
    }

    /// Returns the time until the bucket is no longer overdrawn at a refill rate of `per_second` tokens per
    /// second, or zero if it is not overdrawn.
    pub(crate) fn throttle_time(&mut self, now: Instant, per_second: f64) -> Duration {
        self.refill(now, per_second);
        if self.tokens >= 0.0 { Duration::ZERO } else { capped_duration(-self.tokens / per_second) }
    }

    /// Removes `amount` tokens from the bucket, which may overdraw it. First refills the bucket up to `now`, at
    /// `per_second` tokens per second.
    pub(crate) fn record(&mut self, now: Instant, per_second: f64, amount: f64) {
        self.refill(now, per_second);
        self.tokens = (self.tokens - amount).min(Self::capacity(self.window, per_second));
    }

    fn refill(&mut self, now: Instant, per_second: f64) {
        let added = now.since(self.refilled_at).as_secs_f64() * per_second;
        self.tokens = (self.tokens + added).min(Self::capacity(self.window, per_second));
        self.refilled_at = self.refilled_at.max(now);
    }

    fn capacity(window: QuotaWindow, per_second: f64) -> f64 {
        per_second * f64::from(window.window_count()) * window.length().as_secs_f64()
    }
}

/// The maximum throttle time. It must fit the `i32` of `throttle_time_ms`, and no client waits longer than a
/// day.
const THROTTLE_MAX: Duration = Duration::from_secs(24 * 3600);

fn capped_duration(seconds: f64) -> Duration {
    Duration::try_from_secs_f64(seconds).map_or(THROTTLE_MAX, |wait| wait.min(THROTTLE_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOW: QuotaWindow = QuotaWindow { count: 11, seconds: 1 };

    fn at(ms: u64) -> Instant {
        Instant::from_nanos(ms * 1_000_000)
    }

    #[test]
    fn a_burst_counts_over_all_windows_but_one() {
        let mut rate = WindowedRate::new(WINDOW);
        rate.record(at(5000), 1000.0);
        // The 1000 units are averaged over ten windows, although no time has passed.
        assert_eq!(rate.per_second(at(5000)), 100.0);
        assert_eq!(rate.throttle_time(at(5000), 100.0), Duration::ZERO);
        // At twice the limit, the throttle time equals the measured span.
        assert_eq!(rate.throttle_time(at(5000), 50.0), Duration::from_secs(10));
    }

    #[test]
    fn a_steady_stream_measures_its_actual_rate() {
        let mut rate = WindowedRate::new(WINDOW);
        for ms in (0..60_000).step_by(100) {
            rate.record(at(ms), 10.0);
        }
        let measured = rate.per_second(at(60_000));
        assert!((95.0..=111.0).contains(&measured), "{measured}");
        assert!(rate.samples.len() <= 12);
        assert_eq!(rate.per_second(at(90_000)), 0.0, "old samples expire");
    }

    #[test]
    fn a_negative_amount_cancels_an_earlier_one() {
        let mut rate = WindowedRate::new(WINDOW);
        rate.record(at(0), 1000.0);
        rate.record(at(0), -1000.0);
        assert_eq!(rate.per_second(at(1)), 0.0);
    }

    #[test]
    fn a_single_window_is_supported() {
        let mut rate = WindowedRate::new(QuotaWindow { count: 1, seconds: 2 });
        rate.record(at(0), 10.0);
        assert_eq!(rate.per_second(at(0)), 5.0);
    }

    #[test]
    fn a_bucket_is_overdrawn_once() {
        let mut bucket = TokenBucket::new(WINDOW, at(0), 10.0);
        bucket.record(at(0), 10.0, 110.0);
        assert_eq!(bucket.throttle_time(at(0), 10.0), Duration::ZERO);
        bucket.record(at(0), 10.0, 50.0);
        assert_eq!(bucket.throttle_time(at(0), 10.0), Duration::from_secs(5));
        assert_eq!(bucket.throttle_time(at(2000), 10.0), Duration::from_secs(3));
        assert_eq!(
            bucket.throttle_time(at(1000), 10.0),
            Duration::from_secs(3),
            "an earlier clock adds nothing"
        );
        assert_eq!(bucket.throttle_time(at(100_000), 10.0), Duration::ZERO);
        bucket.record(at(100_000), 10.0, 120.0);
        assert_eq!(
            bucket.throttle_time(at(100_000), 10.0),
            Duration::from_secs(1),
            "it never held more than 110"
        );
    }

    #[test]
    fn the_throttle_time_is_capped() {
        let mut rate = WindowedRate::new(WINDOW);
        rate.record(at(0), f64::MAX);
        assert_eq!(rate.throttle_time(at(0), f64::MIN_POSITIVE), THROTTLE_MAX);
    }
}
