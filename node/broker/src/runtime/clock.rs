//! A node's two clocks, and every wait for them. Nothing else in the broker asks the machine's time.
//!
//! The simulator intercepts the machine's time, so there a clock follows the run's seed. A test on a real machine skips time with
//! a [`FastForward`].

use super::background::{Bell, WeakBell};
use highwater_core::sync::Mutex;
use highwater_core::time::{Instant, Now, Timestamp};
use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::sync::Notify;

/// Reads the time for machines, which have no clock of their own. Clones show the same time.
#[derive(Clone, Debug)]
pub struct Clock {
    start: tokio::time::Instant,
    /// What advances this clock, and how far that had gone at the start. The real clock has none.
    forward: Option<(FastForward, Duration)>,
    is_steady: bool,
}

/// Advances the clocks that it has made, all by the same time. Between two skips they run as the machine's clock does.
#[derive(Clone, Debug, Default)]
pub struct FastForward {
    skipped: Arc<Mutex<Duration>>,
    /// Wakes sleepers in a fixed order. A `watch` draws that order from a generator that no seed controls.
    skips: Arc<Notify>,
    workers: Arc<Mutex<Vec<WeakBell>>>,
}

impl FastForward {
    /// A clock for a node that starts now. Its wall clock includes all earlier skips.
    pub fn clock(&self) -> Clock {
        Clock { forward: Some((self.clone(), self.skipped())), ..Clock::start() }
    }

    /// Skips time. Deadlines within it fire, and background work that is due begins. Does not wait for either.
    pub fn advance(&self, by: Duration) {
        let mut skipped = self.skipped.lock();
        *skipped = skipped.saturating_add(by);
        drop(skipped);
        self.skips.notify_waiters();
        self.workers.lock().retain(WeakBell::ring);
    }

    fn skipped(&self) -> Duration {
        *self.skipped.lock()
    }
}

impl Clock {
    /// The machine's clock. Its monotonic side starts now.
    pub fn start() -> Self {
        Self { start: tokio::time::Instant::now(), forward: None, is_steady: false }
    }

    /// A clock of which only the wall clock skips. Nodes watch each other by it, so that a skip fences nobody.
    pub(crate) fn steady(&self) -> Self {
        Self { is_steady: true, ..self.clone() }
    }

    /// The machine's instant at which this clock started.
    pub const fn started(&self) -> tokio::time::Instant {
        self.start
    }

    /// The time that this clock has skipped since it started.
    pub fn skipped(&self) -> Duration {
        self.forward
            .as_ref()
            .filter(|_| !self.is_steady)
            .map_or(Duration::ZERO, |(forward, before)| forward.skipped() - *before)
    }

    /// Both clocks at this moment.
    pub fn now(&self) -> Now {
        Now { mono: self.mono(), wall: self.timestamp() }
    }

    /// The monotonic clock.
    pub fn mono(&self) -> Instant {
        Instant::ZERO + self.start.elapsed() + self.skipped()
    }

    /// The wall clock.
    pub fn timestamp(&self) -> Timestamp {
        let skipped = self.forward.as_ref().map_or(0, |(forward, _)| millis(forward.skipped()));
        Timestamp(Self::wall().0.saturating_add(skipped))
    }

    /// The machine's wall clock, for clients and commands; before 1970 it reads 0. A node asks [`Clock::timestamp`].
    pub fn wall() -> Timestamp {
        Timestamp(millis(SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()))
    }

    /// The runtime's own instant for a deadline if no time is skipped, and a day from now at most.
    pub fn deadline(&self, at: Instant) -> tokio::time::Instant {
        // A deadline of "never" must not overflow the platform's clock.
        const FAR: Duration = Duration::from_secs(86_400);
        let ahead = at.since(self.mono()).min(FAR);
        tokio::time::Instant::now() + ahead
    }

    /// Waits until this clock has reached `at`.
    pub async fn sleep_until(&self, at: Instant) {
        loop {
            // Before the time is read, so that no skip falls between the two.
            let skip = self.forward.as_ref().map(|(forward, _)| forward.skips.notified());
            let sleep = tokio::time::sleep_until(self.deadline(at));
            match skip {
                None => sleep.await,
                Some(skip) => tokio::select! {
                    biased;
                    () = skip => {}
                    () = sleep => {}
                },
            }
            if at <= self.mono() {
                return;
            }
        }
    }

    /// Waits for so long on this clock.
    pub async fn sleep(&self, time: Duration) {
        self.sleep_until(self.mono() + time).await;
    }

    /// The outcome of `work`, or none if the deadline comes first.
    pub async fn before<T>(&self, deadline: Option<Instant>, work: impl Future<Output = T>) -> Option<T> {
        let Some(at) = deadline else { return Some(work.await) };
        tokio::select! {
            biased;
            done = work => Some(done),
            () = self.sleep_until(at) => None,
        }
    }

    /// Rings the bell after each skip: a resting thread does not see one by itself.
    pub(super) fn wakes(&self, bell: &Bell) {
        if let Some((forward, _)) = &self.forward {
            forward.workers.lock().push(bell.downgrade());
        }
    }
}

fn millis(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}
