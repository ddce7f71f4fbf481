//! Detects lockstep clients, which send one small request at a time, immediately after the previous response.
//! Their connections briefly busy-poll instead of parking.
//!
//! Parking and waking a task costs more than a small request. So a connection whose recent requests each
//! arrived within [`QUICK_REQUEST_GAP`] of the previous response is polled again, for at most
//! `lockstep_wait_max`. It does not block the worker: the runtime runs other tasks and checks all sockets in
//! between.
//!
//! After a busy-poll times out, the client needs twice as many quick requests to enable it again. Only a few
//! connections per server may busy-poll at once, so an idle server sleeps and a busy one does useful work.
//! Large requests and responses do not qualify, because waking is a small part of their cost.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::Instant;

/// The maximum gap between a response and the client's next request for that request to count as quick. A
/// series of quick requests makes the connection busy-poll. The value allows for two thread wake-ups.
const QUICK_REQUEST_GAP: Duration = Duration::from_micros(150);
/// The maximum size of a request or response after which a connection may busy-poll for the next request.
/// Larger ones gain too little from it.
pub(crate) const SMALL_BYTES: usize = 4 << 10;
/// The initial and lowest number of consecutive requests that must each arrive within `QUICK_REQUEST_GAP` of
/// the previous response before a connection busy-polls.
const STREAK_MIN: u32 = 8;
/// The upper bound on the number of consecutive requests that must each arrive within `QUICK_REQUEST_GAP` of
/// the previous response before a connection busy-polls. The required number doubles whenever a busy-poll times
/// out.
const STREAK_MAX: u32 = 8 << 10;

/// Limits how many connections of a server may busy-poll at the same time.
#[derive(Debug)]
pub(crate) struct BusyPollPermits {
    in_use: AtomicUsize,
    max: usize,
}

impl BusyPollPermits {
    pub(crate) const fn new(max: usize) -> Self {
        Self { in_use: AtomicUsize::new(0), max }
    }

    fn try_acquire(self: &Arc<Self>) -> Option<BusyPollPermit> {
        let increment = |in_use| (in_use < self.max).then_some(in_use + 1);
        self.in_use.try_update(Relaxed, Relaxed, increment).ok()?;
        Some(BusyPollPermit(self.clone()))
    }
}

/// Allows one connection to busy-poll. Returns to its [`BusyPollPermits`] when dropped.
#[derive(Debug)]
struct BusyPollPermit(Arc<BusyPollPermits>);

impl Drop for BusyPollPermit {
    fn drop(&mut self) {
        self.0.in_use.fetch_sub(1, Relaxed);
    }
}

/// Tracks how quickly one client sends its next request, and decides whether its connection should busy-poll.
#[derive(Debug)]
pub(crate) struct LockstepDetector {
    permits: Arc<BusyPollPermits>,
    wait_max: Duration,
    phase: LockstepPhase,
    streak: u32,
    streak_min: u32,
    permit: Option<BusyPollPermit>,
}

/// A connection's position in the cycle of one small request and its response.
///
/// A single small request moves any phase to `RequestReceived`, which becomes `ResponseSent` once the
/// connection is idle. Pipelined requests or a large message reset the phase to `Inactive`.
#[derive(Clone, Copy, Debug)]
enum LockstepPhase {
    /// The client is not sending single small requests, so busy-polling does not apply.
    Inactive,
    /// The server is handling one request that was not pipelined and whose body has at most `SMALL_BYTES`. Only
    /// after such a request may the connection busy-poll for the next one.
    RequestReceived,
    /// The response was sent at this instant, and the server is waiting for the client's next request.
    ResponseSent(Instant),
}

impl LockstepDetector {
    /// Creates the detector that decides when a connection busy-polls for its client's next request. `permits`
    /// limits how many connections of the server do so at once. `wait_max` is the longest busy-poll after a
    /// response; zero disables busy-polling.
    pub(crate) const fn new(permits: Arc<BusyPollPermits>, wait_max: Duration) -> Self {
        Self {
            permits,
            wait_max,
            phase: LockstepPhase::Inactive,
            streak: 0,
            streak_min: STREAK_MIN,
            permit: None,
        }
    }

    /// Records that a batch of `requests` requests is being dispatched, the first of which has a body of
    /// `first_bytes` bytes. Anything but a single request of at most `SMALL_BYTES` ends the series of quick
    /// requests that enables busy-polling.
    pub(crate) fn record_requests(&mut self, requests: usize, first_bytes: usize) {
        if requests == 1 && first_bytes <= SMALL_BYTES {
            self.phase = LockstepPhase::RequestReceived;
        } else {
            self.reset();
        }
    }

    /// Whether the client has sent exactly one small request and is waiting for the response.
    pub(crate) const fn has_single_small_request(&self) -> bool {
        matches!(self.phase, LockstepPhase::RequestReceived)
    }

    /// Records that `bytes` bytes of responses were written. A write above `SMALL_BYTES` ends the series of
    /// quick requests that enables busy-polling.
    pub(crate) fn record_write(&mut self, bytes: u64) {
        if bytes > SMALL_BYTES as u64 {
            self.reset();
        }
    }

    fn reset(&mut self) {
        self.phase = LockstepPhase::Inactive;
        self.streak = 0;
        self.permit = None;
    }

    /// Records that request bytes arrived at `now`, and ends any busy-poll. If they arrived within
    /// `QUICK_REQUEST_GAP` of the previous response, extends the series of quick requests that enables
    /// busy-polling; if they arrived later, resets it.
    pub(crate) fn record_read(&mut self, now: Instant) {
        if let LockstepPhase::ResponseSent(since) = self.phase {
            let is_quick = now.saturating_duration_since(since) <= QUICK_REQUEST_GAP;
            self.streak = if is_quick { self.streak.saturating_add(1) } else { 0 };
            if self.permit.is_some() && is_quick {
                self.streak_min = (self.streak_min / 2).max(STREAK_MIN);
            }
        }
        self.permit = None;
    }

    /// Returns whether the idle connection should busy-poll for its next request. That requires enough
    /// consecutive quick requests (within `QUICK_REQUEST_GAP` of a response), less than `wait_max` since the
    /// last response, and one of the server's busy-poll permits, which this call acquires.
    ///
    /// When a busy-poll times out, doubles the number of quick requests that the next one requires.
    pub(crate) fn should_busy_poll(&mut self, now: Instant) -> bool {
        let since = match self.phase {
            LockstepPhase::Inactive => return false,
            LockstepPhase::RequestReceived => now,
            LockstepPhase::ResponseSent(since) => since,
        };
        self.phase = LockstepPhase::ResponseSent(since);
        if self.streak < self.streak_min {
            return false;
        }
        if now.saturating_duration_since(since) < self.wait_max {
            self.permit = self.permit.take().or_else(|| self.permits.try_acquire());
            return self.permit.is_some();
        }
        if self.permit.take().is_some() {
            self.streak = 0;
            self.streak_min = (self.streak_min * 2).min(STREAK_MAX);
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WAIT: Duration = Duration::from_micros(50);

    struct TestClient {
        lockstep: LockstepDetector,
        now: Instant,
    }

    impl TestClient {
        fn new(permits: &Arc<BusyPollPermits>) -> Self {
            Self { lockstep: LockstepDetector::new(permits.clone(), WAIT), now: Instant::now() }
        }

        /// Simulates `times` requests, each `micros_after` microseconds after the previous response. Returns
        /// whether the connection busy-polls after the last response.
        fn send_requests(&mut self, times: u32, micros_after: u64) -> bool {
            let mut is_busy_polling = false;
            for _ in 0..times {
                self.now += Duration::from_micros(micros_after);
                self.lockstep.should_busy_poll(self.now);
                self.lockstep.record_read(self.now);
                self.lockstep.record_requests(1, 100);
                self.lockstep.record_write(50);
                is_busy_polling = self.lockstep.should_busy_poll(self.now);
            }
            is_busy_polling
        }
    }

    #[test]
    fn back_to_back_requests_enable_busy_polling() {
        let mut client = TestClient::new(&Arc::new(BusyPollPermits::new(1)));
        assert!(!client.send_requests(STREAK_MIN, 20), "the streak is still too short");
        assert!(client.send_requests(1, 20));
        assert!(client.send_requests(100, 20));
        assert!(!client.send_requests(1, 1000), "a slow request resets the streak");
    }

    #[test]
    fn busy_poll_timeout_doubles_the_required_streak() {
        let mut client = TestClient::new(&Arc::new(BusyPollPermits::new(1)));
        client.send_requests(STREAK_MIN + 1, 20);
        client.now += WAIT;
        assert!(!client.lockstep.should_busy_poll(client.now), "the busy-poll has timed out");
        assert!(!client.send_requests(2 * STREAK_MIN, 120), "the required streak has doubled");
        assert!(client.send_requests(1, 120));
    }

    #[test]
    fn permits_are_limited_and_released_on_drop() {
        let permits = Arc::new(BusyPollPermits::new(1));
        let (mut first, mut second) = (TestClient::new(&permits), TestClient::new(&permits));
        assert!(first.send_requests(STREAK_MIN + 1, 20));
        assert!(!second.send_requests(STREAK_MIN + 1, 20), "the only permit is in use");
        drop(first);
        assert!(second.send_requests(1, 20));
        assert!(!TestClient::new(&Arc::new(BusyPollPermits::new(0))).send_requests(STREAK_MIN + 1, 20));
    }

    #[test]
    fn pipelining_and_large_messages_disable_busy_polling() {
        let mut client = TestClient::new(&Arc::new(BusyPollPermits::new(1)));
        client.send_requests(STREAK_MIN + 1, 20);
        client.lockstep.record_requests(2, 100);
        assert!(!client.lockstep.should_busy_poll(client.now));
        client.send_requests(STREAK_MIN + 1, 20);
        client.lockstep.record_write(1 << 20);
        assert!(!client.lockstep.should_busy_poll(client.now));
        client.send_requests(STREAK_MIN + 1, 20);
        client.lockstep.record_requests(1, 1 << 20);
        assert!(!client.lockstep.should_busy_poll(client.now));
    }
}
