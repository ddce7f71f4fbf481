//! Replication throttles (KIP-73), which limit the bytes per second that throttled replicas fetch or serve.
//!
//! A broker has one quota for its leaders and one for its followers, each shared by all throttled replicas on
//! that side. The caller decides which replicas are throttled ([`crate::config::ThrottledReplicas`]) and never
//! delays ISR members. The traffic of in-sync replicas still counts against the quota, so that the total stays
//! within the limit as far as possible.

use super::rate::WindowedRate;
use crate::config::QuotaWindow;
use crate::time::Instant;

/// The replication byte rate quota shared by a broker's throttled replicas on one side: leader or follower.
#[derive(Clone, Debug)]
pub struct ReplicationQuota {
    window: QuotaWindow,
    /// The limit in bytes per second, or `None` if replication is unlimited.
    limit: Option<f64>,
    rate: WindowedRate,
}

impl ReplicationQuota {
    /// Creates a quota without a limit. Once a limit is set, the quota measures the byte rate over the sampling
    /// windows of `window`.
    pub const fn new(window: QuotaWindow) -> Self {
        Self { window, limit: None, rate: WindowedRate::for_replication(window) }
    }

    /// Applies a new window and limit, and returns whether the limit changed. The measured rate is reset if the
    /// window changes or the limit is removed.
    pub fn configure(&mut self, window: QuotaWindow, bytes_per_second: Option<i64>) -> bool {
        // An `f64` represents byte counts exactly up to 2^53.
        #[allow(clippy::cast_precision_loss, reason = "see above")]
        let limit = bytes_per_second.map(|bytes| bytes.max(0) as f64);
        if window != self.window || limit.is_none() {
            self.window = window;
            self.rate = WindowedRate::for_replication(window);
        }
        std::mem::replace(&mut self.limit, limit) != limit
    }

    /// Returns whether a limit is set. Without a limit, no traffic is measured.
    pub const fn is_limited(&self) -> bool {
        self.limit.is_some()
    }

    /// Records that throttled replicas transferred `bytes` bytes. Does nothing if no limit is set.
    pub fn record(&mut self, now: Instant, bytes: u64) {
        #[allow(clippy::cast_precision_loss, reason = "as in configure")]
        let amount = bytes as f64;
        if self.limit.is_some() && bytes > 0 {
            self.rate.record(now, amount);
        }
    }

    /// Checks whether throttled replicas may transfer more data now, counting `planned` bytes that are not
    /// recorded yet. The error holds the earliest time to retry.
    ///
    /// As in Kafka, the last admitted transfer may exceed the limit, because a batch is usually larger than the
    /// remaining allowance.
    pub fn admit(&mut self, now: Instant, planned: u64) -> Result<(), Instant> {
        let Some(limit) = self.limit else { return Ok(()) };
        #[allow(clippy::cast_precision_loss, reason = "as in configure")]
        let wait = self.rate.throttle_time_after(now, limit, planned as f64);
        if wait.is_zero() { Ok(()) } else { Err(now + wait) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    const WINDOW: QuotaWindow = QuotaWindow { count: 11, seconds: 1 };

    fn at(ms: u64) -> Instant {
        Instant::from_nanos(ms * 1_000_000)
    }

    fn quota(bytes_per_second: i64) -> ReplicationQuota {
        let mut quota = ReplicationQuota::new(WINDOW);
        quota.configure(WINDOW, Some(bytes_per_second));
        quota
    }

    #[test]
    fn without_a_limit_nothing_is_throttled_or_measured() {
        let mut quota = ReplicationQuota::new(WINDOW);
        quota.record(at(0), u64::MAX);
        assert_eq!(quota.admit(at(0), u64::MAX), Ok(()));
        quota.configure(WINDOW, Some(1000));
        assert_eq!(quota.admit(at(0), 0), Ok(()), "bytes from before the limit was set do not count");
    }

    #[test]
    fn exceeding_the_limit_delays_the_next_transfer() {
        let mut quota = quota(1000);
        assert_eq!(quota.admit(at(0), 1000), Ok(()), "a second's worth at once");
        quota.record(at(0), 5000);
        let retry_at = quota.admit(at(0), 0).expect_err("five seconds' worth exceeds the limit");
        assert!(retry_at >= at(5000) && retry_at <= at(5010), "{retry_at:?}");
        assert!(quota.admit(at(4990), 0).is_err());
        assert_eq!(quota.admit(retry_at, 0), Ok(()));
        assert!(quota.admit(retry_at, 1000).is_err(), "planned bytes count");
    }

    #[test]
    fn sustained_throughput_approaches_the_limit() {
        let mut quota = quota(100_000);
        let (mut now, mut sum) = (at(0), 0u64);
        while now < at(60_000) {
            match quota.admit(now, 0) {
                Ok(()) => {
                    quota.record(now, 30_000);
                    sum += 30_000;
                    now = now + Duration::from_millis(1);
                }
                Err(retry_at) => {
                    assert!(retry_at > now, "the retry time is in the future");
                    now = retry_at;
                }
            }
        }
        assert!((5_400_000..=6_700_000).contains(&sum), "{sum} bytes in 60 s at 100,000 a second");
    }

    #[test]
    fn a_zero_limit_admits_one_transfer_per_retention_period() {
        let mut quota = quota(0);
        assert_eq!(quota.admit(at(0), 0), Ok(()));
        quota.record(at(0), 10);
        let retry_at = quota.admit(at(0), 0).expect_err("nothing is allowed");
        assert!(retry_at >= at(11_000), "{retry_at:?}");
        assert_eq!(quota.admit(retry_at, 0), Ok(()), "old samples expire");
    }

    #[test]
    fn raising_the_limit_ends_the_throttle_immediately() {
        let mut quota = quota(10);
        quota.record(at(0), 10_000);
        assert!(quota.admit(at(1), 0).is_err());
        quota.configure(WINDOW, Some(1_000_000));
        assert_eq!(quota.admit(at(1), 0), Ok(()));
    }
}
