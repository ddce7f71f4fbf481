//! A node's monotonic clock and wall clock, and all waiting on them. No other part of the broker reads the
//! system time.
//!
//! The simulator intercepts the system time, so there the clock is determined by the run's seed. Tests on a
//! real system skip time with a [`FastForward`].

use super::background::{Bell, WeakBell};
use highwater_core::ageing::{ClockNews, ClockWatch, Jump};
use highwater_core::sync::Mutex;
use highwater_core::time::millis;
use highwater_core::time::{Instant, Now, Timestamp};
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;
use tokio::sync::Notify;

/// The source of time for the state machines, which have no clock of their own. Clones show the same time.
#[derive(Clone, Debug)]
pub struct Clock {
    start: tokio::time::Instant,
    /// The [`FastForward`] that advances this clock, and the time that it had already skipped when the clock
    /// started. `None` in production.
    forward: Option<(FastForward, Duration)>,
    /// Whether the monotonic time ignores skips; see [`Clock::steady`].
    is_steady: bool,
    wall_error: Option<WallError>,
    watch: Arc<Mutex<ClockWatch>>,
}

/// Offsets a node's wall clock, for tests and the simulator. Unlike a [`FastForward`], it does not affect the
/// monotonic clock.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
pub struct WallError(Arc<AtomicI64>);

impl WallError {
    /// Sets the wall clock `ahead_ms` milliseconds ahead of the true time, or behind it if the value is
    /// negative.
    pub fn set(&self, ahead_ms: i64) {
        self.0.store(ahead_ms, Ordering::Relaxed);
    }

    /// Returns `clock` with this offset applied to its wall clock.
    pub fn on(&self, clock: Clock) -> Clock {
        Clock { wall_error: Some(self.clone()), ..clock }.believed()
    }
}

/// Skips time on all clocks that it has created, by the same amount. Between skips they run at the rate of the
/// system clock.
#[derive(Clone, Debug, Default)]
pub struct FastForward {
    skipped: Arc<Mutex<Duration>>,
    /// Wakes sleeping tasks after a skip, in a deterministic order. A tokio `watch` channel would draw the
    /// order from an unseeded generator.
    skips: Arc<Notify>,
    workers: Arc<Mutex<Vec<WeakBell>>>,
}

impl FastForward {
    /// Creates a clock for a node that starts now. Its wall clock includes all earlier skips.
    pub fn clock(&self) -> Clock {
        Clock { forward: Some((self.clone(), self.skipped())), ..Clock::start() }.believed()
    }

    /// Skips time. Deadlines within the skipped time fire, and due background work starts. Does not wait for
    /// either.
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
    /// Creates a clock that follows the system time. Its monotonic time starts at zero now.
    pub fn start() -> Self {
        let watch = Arc::new(Mutex::new(ClockWatch::new(Now { mono: Instant::ZERO, wall: Self::wall() })));
        Self { start: tokio::time::Instant::now(), forward: None, is_steady: false, wall_error: None, watch }
    }

    /// Returns this clock with a new jump detector, which takes the current wall time as correct.
    fn believed(self) -> Self {
        Self { watch: Arc::new(Mutex::new(ClockWatch::new(self.now()))), ..self }
    }

    /// Returns a clone whose monotonic time ignores skips. Nodes use it to monitor each other, so that a skip
    /// does not fence any broker.
    pub(crate) fn steady(&self) -> Self {
        Self { is_steady: true, ..self.clone() }
    }

    /// Returns the tokio instant at which this clock started.
    pub const fn started(&self) -> tokio::time::Instant {
        self.start
    }

    /// Returns the time that the monotonic clock has skipped since it started.
    pub fn skipped(&self) -> Duration {
        self.since_start(self.all_skipped())
    }

    /// Returns the total skipped time, including skips before this clock started.
    fn all_skipped(&self) -> Duration {
        self.forward.as_ref().map_or(Duration::ZERO, |(forward, _)| forward.skipped())
    }

    /// Returns the part of `total_skipped` that applies to the monotonic time.
    fn since_start(&self, all_skipped: Duration) -> Duration {
        let forward = self.forward.as_ref().filter(|_| !self.is_steady);
        forward.map_or(Duration::ZERO, |(_, before)| all_skipped - *before)
    }

    /// Returns the current monotonic time and wall time.
    pub fn now(&self) -> Now {
        self.now_after(self.all_skipped())
    }

    /// Reads both clocks with the same `total_skipped`. Otherwise a skip between the two readings would look
    /// like a wall clock jump.
    fn now_after(&self, all_skipped: Duration) -> Now {
        let mono = Instant::ZERO + self.start.elapsed() + self.since_start(all_skipped);
        Now { mono, wall: self.wall_after(all_skipped) }
    }

    /// Returns the current monotonic time.
    pub fn mono(&self) -> Instant {
        Instant::ZERO + self.start.elapsed() + self.skipped()
    }

    /// Returns the current wall time.
    pub fn timestamp(&self) -> Timestamp {
        self.wall_after(self.all_skipped())
    }

    fn wall_after(&self, all_skipped: Duration) -> Timestamp {
        let error = self.wall_error.as_ref().map_or(0, |error| error.0.load(Ordering::Relaxed));
        Timestamp(Self::wall().0.saturating_add(millis(all_skipped)).saturating_add(error))
    }

    /// Returns the time against which ages are measured. This is the wall time, unless the wall clock has
    /// recently jumped ahead. A skip does not count as a jump.
    pub(crate) fn ageing_time(&self) -> Timestamp {
        self.watch.lock().ageing_time(self.now())
    }

    /// Whether the wall clock agrees with the time that the node has tracked with its monotonic clock.
    pub(crate) fn is_believed(&self) -> bool {
        self.watch.lock().believes(self.now())
    }

    /// Checks whether the wall clock has jumped; see [`ClockWatch::look`].
    pub(crate) fn look_for_jump(&self, wait: Duration) -> Option<ClockNews> {
        self.watch.lock().look(self.now(), wait)
    }

    /// Returns the tracked wall time to persist for the node's next process. It excludes skips, so that a skip
    /// while the node is down does not count as a jump either.
    pub(crate) fn time_to_recall(&self) -> Timestamp {
        let watch = self.watch.lock();
        let all_skipped = self.all_skipped();
        watch.counted(self.now_after(all_skipped).mono).minus_ms(millis(all_skipped))
    }

    /// Compares the wall clock with the [`Clock::time_to_persist`] of the node's previous process, and returns
    /// the jump, if any. See [`ClockWatch::recall`].
    pub(crate) fn recall(&self, last: Timestamp, gap_max: Duration) -> Option<Jump> {
        let all_skipped = self.all_skipped();
        let last = Timestamp(last.0.saturating_add(millis(all_skipped)));
        self.watch.lock().recall(self.now_after(all_skipped), last, gap_max)
    }

    /// Returns the system's wall time, or 0 before 1970. For clients and commands; a node uses
    /// [`Clock::timestamp`].
    pub fn wall() -> Timestamp {
        highwater_host::wall_time()
    }

    /// Converts `at` to a tokio instant, assuming that no time is skipped. The result is at most one day from
    /// now.
    pub fn deadline(&self, at: Instant) -> tokio::time::Instant {
        // A deadline of "never" must not overflow the platform's clock.
        const FAR: Duration = Duration::from_secs(86_400);
        let ahead = at.since(self.mono()).min(FAR);
        tokio::time::Instant::now() + ahead
    }

    /// Waits until this clock has reached `at`.
    pub async fn sleep_until(&self, at: Instant) {
        loop {
            // Subscribe to skips before reading the time, so that no skip in between is missed.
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

    /// Sleeps for `time` on this clock.
    pub async fn sleep(&self, time: Duration) {
        self.sleep_until(self.mono() + time).await;
    }

    /// Runs `work` and returns its output, or `None` if the deadline passes first. Without a deadline, waits
    /// indefinitely.
    pub async fn before<T>(&self, deadline: Option<Instant>, work: impl Future<Output = T>) -> Option<T> {
        let Some(at) = deadline else { return Some(work.await) };
        tokio::select! {
            biased;
            done = work => Some(done),
            () = self.sleep_until(at) => None,
        }
    }

    /// Registers `notifier` to be notified after each skip, because a sleeping thread would not notice the
    /// skip.
    pub(super) fn wakes(&self, bell: &Bell) {
        if let Some((forward, _)) = &self.forward {
            forward.workers.lock().push(bell.downgrade());
        }
    }
}
