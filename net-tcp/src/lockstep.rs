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

/// The maximum gap between a response and the next request for that request to count as quick. It allows for
/// two wake-ups.
const QUICK: Duration = Duration::from_micros(150);
/// The maximum size of a request or response that qualifies for busy-polling. Larger ones gain too little from
/// it.
pub(crate) const SMALL_BYTES: usize = 4 << 10;
/// The minimum number of consecutive quick requests before a connection busy-polls.
const STREAK_MIN: u32 = 8;
/// The upper bound on the required number of consecutive quick requests, which doubles whenever a busy-poll
/// times out.
const STREAK_MAX: u32 = 8 << 10;

/// Limits how many connections of a server may busy-poll at the same time.
#[derive(Debug)]
pub(crate) struct Places {
    taken: AtomicUsize,
    max: usize,
}

impl Places {
    pub(crate) const fn new(max: usize) -> Self {
        Self { taken: AtomicUsize::new(0), max }
    }

    fn take(self: &Arc<Self>) -> Option<Place> {
        let take = |taken| (taken < self.max).then_some(taken + 1);
        self.taken.fetch_update(Relaxed, Relaxed, take).ok()?;
        Some(Place(self.clone()))
    }
}

/// Allows one connection to busy-poll. Returns to its [`BusyPollPermits`] when dropped.
#[derive(Debug)]
struct Place(Arc<Places>);

impl Drop for Place {
    fn drop(&mut self) {
        self.0.taken.fetch_sub(1, Relaxed);
    }
}

/// Tracks how quickly one client sends its next request, and decides whether its connection should busy-poll.
#[derive(Debug)]
pub(crate) struct Lockstep {
    places: Arc<Places>,
    wait_max: Duration,
    turn: Phase,
    streak: u32,
    streak_min: u32,
    place: Option<Place>,
}

/// A connection's position in the cycle of one small request and its response.
///
/// A single small request moves any phase to `RequestReceived`, which becomes `ResponseSent` once the
/// connection is idle. Pipelined requests or a large message reset the phase to `Inactive`.
#[derive(Clone, Copy, Debug)]
enum Phase {
    /// The client is not sending single small requests, so busy-polling does not apply.
    None,
    /// The server is handling a single small request.
    Ours,
    /// The response was sent at this instant, and the server is waiting for the client's next request.
    Theirs(Instant),
}

impl Lockstep {
    /// Creates a detector that busy-polls for at most `wait_max` per request. Zero disables busy-polling.
    pub(crate) const fn new(places: Arc<Places>, wait_max: Duration) -> Self {
        Self { places, wait_max, turn: Phase::None, streak: 0, streak_min: STREAK_MIN, place: None }
    }

    /// Records that a batch of `requests` requests is being dispatched, the first of which has a body of
    /// `first_bytes` bytes.
    pub(crate) fn asked(&mut self, requests: usize, first_bytes: usize) {
        if requests == 1 && first_bytes <= SMALL_BYTES {
            self.turn = Phase::Ours;
        } else {
            self.disturbed();
        }
    }

    /// Whether the client has sent exactly one small request and is waiting for the response.
    pub(crate) const fn is_asked(&self) -> bool {
        matches!(self.turn, Phase::Ours)
    }

    /// Records that `bytes` bytes of responses were written. A large write resets the detection.
    pub(crate) fn wrote(&mut self, bytes: u64) {
        if bytes > SMALL_BYTES as u64 {
            self.disturbed();
        }
    }

    fn disturbed(&mut self) {
        self.turn = Phase::None;
        self.streak = 0;
        self.place = None;
    }

    /// Records that request bytes arrived at `now`, and extends or resets the streak of quick requests.
    pub(crate) fn received(&mut self, now: Instant) {
        if let Phase::Theirs(since) = self.turn {
            let is_quick = now.saturating_duration_since(since) <= QUICK;
            self.streak = if is_quick { self.streak.saturating_add(1) } else { 0 };
            if self.place.is_some() && is_quick {
                self.streak_min = (self.streak_min / 2).max(STREAK_MIN);
            }
        }
        self.place = None;
    }

    /// Returns whether the idle connection should busy-poll, because its next request is likely to arrive in a
    /// moment. Acquires a permit if so, and doubles the required streak when a busy-poll times out.
    pub(crate) fn stays_awake(&mut self, now: Instant) -> bool {
        let since = match self.turn {
            Phase::None => return false,
            Phase::Ours => now,
            Phase::Theirs(since) => since,
        };
        self.turn = Phase::Theirs(since);
        if self.streak < self.streak_min {
            return false;
        }
        if now.saturating_duration_since(since) < self.wait_max {
            self.place = self.place.take().or_else(|| self.places.take());
            return self.place.is_some();
        }
        if self.place.take().is_some() {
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

    struct Client {
        lockstep: Lockstep,
        now: Instant,
    }

    impl Client {
        fn new(places: &Arc<Places>) -> Self {
            Self { lockstep: Lockstep::new(places.clone(), WAIT), now: Instant::now() }
        }

        /// Simulates `times` requests, each `micros_after` microseconds after the previous response. Returns
        /// whether the connection busy-polls after the last response.
        fn asks(&mut self, times: u32, micros_after: u64) -> bool {
            let mut is_waited_for = false;
            for _ in 0..times {
                self.now += Duration::from_micros(micros_after);
                self.lockstep.stays_awake(self.now);
                self.lockstep.received(self.now);
                self.lockstep.asked(1, 100);
                self.lockstep.wrote(50);
                is_waited_for = self.lockstep.stays_awake(self.now);
            }
            is_waited_for
        }
    }

    #[test]
    fn a_client_that_asks_again_at_once_is_waited_for() {
        let mut client = Client::new(&Arc::new(Places::new(1)));
        assert!(!client.asks(STREAK_MIN, 20), "the streak is still too short");
        assert!(client.asks(1, 20));
        assert!(client.asks(100, 20));
        assert!(!client.asks(1, 1000), "a slow request resets the streak");
    }

    #[test]
    fn waiting_in_vain_is_not_tried_again_soon() {
        let mut client = Client::new(&Arc::new(Places::new(1)));
        client.asks(STREAK_MIN + 1, 20);
        client.now += WAIT;
        assert!(!client.lockstep.stays_awake(client.now), "the busy-poll has timed out");
        assert!(!client.asks(2 * STREAK_MIN, 120), "the required streak has doubled");
        assert!(client.asks(1, 120));
    }

    #[test]
    fn places_are_few_and_given_back() {
        let places = Arc::new(Places::new(1));
        let (mut first, mut second) = (Client::new(&places), Client::new(&places));
        assert!(first.asks(STREAK_MIN + 1, 20));
        assert!(!second.asks(STREAK_MIN + 1, 20), "the only permit is in use");
        drop(first);
        assert!(second.asks(1, 20));
        assert!(!Client::new(&Arc::new(Places::new(0))).asks(STREAK_MIN + 1, 20));
    }

    #[test]
    fn pipelines_and_large_messages_are_no_lockstep() {
        let mut client = Client::new(&Arc::new(Places::new(1)));
        client.asks(STREAK_MIN + 1, 20);
        client.lockstep.asked(2, 100);
        assert!(!client.lockstep.stays_awake(client.now));
        client.asks(STREAK_MIN + 1, 20);
        client.lockstep.wrote(1 << 20);
        assert!(!client.lockstep.stays_awake(client.now));
        client.asks(STREAK_MIN + 1, 20);
        client.lockstep.asked(1, 1 << 20);
        assert!(!client.lockstep.stays_awake(client.now));
    }
}
