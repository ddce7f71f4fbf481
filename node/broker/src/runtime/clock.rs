//! A node's two clocks, and every wait for them. Nothing else in the broker asks the machine's time.
//!
//! The simulator intercepts the machine's time, so there a clock follows the run's seed. A test on a real machine skips time with
//! a [`FastForward`].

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

/// Reads the time for machines, which have no clock of their own. Clones show the same time.
#[derive(Clone, Debug)]
pub struct Clock {
    start: tokio::time::Instant,
    /// What advances this clock, and how far that had gone at the start. The real clock has none.
    forward: Option<(FastForward, Duration)>,
    is_steady: bool,
    wall_error: Option<WallError>,
    watch: Arc<Mutex<ClockWatch>>,
}

/// Makes a machine's wall clock wrong, for tests and the simulator. Unlike a [`FastForward`], it leaves the monotonic clock alone.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
pub struct WallError(Arc<AtomicI64>);

impl WallError {
    /// From now on the wall clock is ahead by so much; behind if it is negative.
    pub fn set(&self, ahead_ms: i64) {
        self.0.store(ahead_ms, Ordering::Relaxed);
    }

    /// The same clock on a machine with this error.
    pub fn on(&self, clock: Clock) -> Clock {
        Clock { wall_error: Some(self.clone()), ..clock }.believed()
    }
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
        Clock { forward: Some((self.clone(), self.skipped())), ..Clock::start() }.believed()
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
        let watch = Arc::new(Mutex::new(ClockWatch::new(Now { mono: Instant::ZERO, wall: Self::wall() })));
        Self { start: tokio::time::Instant::now(), forward: None, is_steady: false, wall_error: None, watch }
    }

    /// The same clock, with a watch of its own that believes what it shows now.
    fn believed(self) -> Self {
        Self { watch: Arc::new(Mutex::new(ClockWatch::new(self.now()))), ..self }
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
        self.since_start(self.all_skipped())
    }

    /// The time that was skipped, also before this clock started.
    fn all_skipped(&self) -> Duration {
        self.forward.as_ref().map_or(Duration::ZERO, |(forward, _)| forward.skipped())
    }

    /// The part of all skipped time that the monotonic side shows.
    fn since_start(&self, all_skipped: Duration) -> Duration {
        let forward = self.forward.as_ref().filter(|_| !self.is_steady);
        forward.map_or(Duration::ZERO, |(_, before)| all_skipped - *before)
    }

    /// Both clocks at this moment.
    pub fn now(&self) -> Now {
        self.now_after(self.all_skipped())
    }

    /// A skip between the two readings would look like a jump, so both take the same skipped time.
    fn now_after(&self, all_skipped: Duration) -> Now {
        let mono = Instant::ZERO + self.start.elapsed() + self.since_start(all_skipped);
        Now { mono, wall: self.wall_after(all_skipped) }
    }

    /// The monotonic clock.
    pub fn mono(&self) -> Instant {
        Instant::ZERO + self.start.elapsed() + self.skipped()
    }

    /// The wall clock.
    pub fn timestamp(&self) -> Timestamp {
        self.wall_after(self.all_skipped())
    }

    fn wall_after(&self, all_skipped: Duration) -> Timestamp {
        let error = self.wall_error.as_ref().map_or(0, |error| error.0.load(Ordering::Relaxed));
        Timestamp(Self::wall().0.saturating_add(millis(all_skipped)).saturating_add(error))
    }

    /// The time by which ages are judged: the wall clock, unless that has just jumped ahead. A skip is no jump.
    pub(crate) fn ageing_time(&self) -> Timestamp {
        self.watch.lock().ageing_time(self.now())
    }

    /// Whether the wall clock shows the time that the node has counted.
    pub(crate) fn is_believed(&self) -> bool {
        self.watch.lock().believes(self.now())
    }

    /// See [`ClockWatch::look`].
    pub(crate) fn look_for_jump(&self, wait: Duration) -> Option<ClockNews> {
        self.watch.lock().look(self.now(), wait)
    }

    /// The counted time for the node's next process. It leaves skips out, because a skip while the node is down is no jump either.
    pub(crate) fn time_to_recall(&self) -> Timestamp {
        let watch = self.watch.lock();
        let all_skipped = self.all_skipped();
        watch.counted(self.now_after(all_skipped).mono).minus_ms(millis(all_skipped))
    }

    /// Takes the [`Clock::time_to_recall`] of the node's last process; see [`ClockWatch::recall`].
    pub(crate) fn recall(&self, last: Timestamp, gap_max: Duration) -> Option<Jump> {
        let all_skipped = self.all_skipped();
        let last = Timestamp(last.0.saturating_add(millis(all_skipped)));
        self.watch.lock().recall(self.now_after(all_skipped), last, gap_max)
    }

    /// The machine's wall clock, for clients and commands; before 1970 it reads 0. A node asks [`Clock::timestamp`].
    pub fn wall() -> Timestamp {
        highwater_host::wall_time()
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
