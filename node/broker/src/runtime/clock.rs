//! A node's monotonic clock and wall clock, and all waiting on them. No other part of the broker reads the
//! system time.
//!
//! The simulator intercepts the system time, so there the clock is determined by the run's seed. Tests on a
//! real system skip time with a [`FastForward`].

use super::background::{WeakWorkerNotifier, WorkerNotifier};
use highwater_core::ageing::{
    ClockAgreement, ClockEvent, ClockJump, ClockJumpDetector, ClockReport, PeerClocks,
};
use highwater_core::ids::BrokerId;
use highwater_core::time::millis;
use highwater_core::time::{Instant, Now, Timestamp};
use parking_lot::{Mutex, MutexGuard};
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;
use tokio::sync::Notify;

/// A node's monotonic clock and wall clock. It is the source of time for the state machines, which have no
/// clock of their own. Clones show the same time.
#[derive(Clone, Debug)]
pub struct Clock {
    start: tokio::time::Instant,
    /// The [`FastForward`] that advances this clock, and the time that it had already skipped when the clock
    /// started. `None` in production.
    fast_forward: Option<(FastForward, Duration)>,
    /// Whether the monotonic time ignores the time that tests skip with a [`FastForward`]; see
    /// [`Clock::steady`].
    is_steady: bool,
    wall_offset: Option<WallClockOffset>,
    jump_detector: Arc<Mutex<ClockJumpDetector>>,
    peer_clocks: Arc<Mutex<PeerClocks>>,
    /// The majority's wall time at `start` while this node's clock is behind it, and otherwise [`NOT_BEHIND`].
    /// Unlike an offset, this stays correct when an operator sets the system clock.
    majority_start_ms: Arc<AtomicI64>,
}

const NOT_BEHIND: i64 = i64::MIN;

/// Offsets a node's wall clock, for tests and the simulator. Unlike a [`FastForward`], it does not affect the
/// monotonic clock.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
pub struct WallClockOffset(Arc<AtomicI64>);

impl WallClockOffset {
    /// Sets the wall clock `ahead_ms` milliseconds ahead of the true time, or behind it if the value is
    /// negative.
    pub fn set(&self, ahead_ms: i64) {
        self.0.store(ahead_ms, Ordering::Relaxed);
    }

    /// Returns `clock` with this offset applied to its wall clock.
    pub fn apply_to(&self, clock: Clock) -> Clock {
        Clock { wall_offset: Some(self.clone()), ..clock }.with_fresh_jump_detector()
    }
}

/// Lets a test skip time: advances all clocks that it has created by the same amount. Between such skips they
/// run at the rate of the system clock.
#[derive(Clone, Debug, Default)]
pub struct FastForward {
    skipped: Arc<Mutex<Duration>>,
    /// Wakes sleeping tasks, in a deterministic order, after a test has advanced the time. A tokio `watch`
    /// channel would draw the order from an unseeded generator.
    skips: Arc<Notify>,
    workers: Arc<Mutex<Vec<WeakWorkerNotifier>>>,
}

impl FastForward {
    /// Creates a clock that [`FastForward::advance`] moves forward, for a node that starts now. Its wall time
    /// includes all time skipped so far.
    pub fn clock(&self) -> Clock {
        Clock { fast_forward: Some((self.clone(), self.skipped())), ..Clock::start() }
            .with_fresh_jump_detector()
    }

    /// Moves all clocks created by this [`FastForward`] forward by `by`. Deadlines within the skipped time
    /// fire, and due background work starts. Does not wait for either.
    pub fn advance(&self, by: Duration) {
        let mut skipped = self.skipped.lock();
        *skipped = skipped.saturating_add(by);
        drop(skipped);
        self.skips.notify_waiters();
        self.workers.lock().retain(WeakWorkerNotifier::notify);
    }

    fn skipped(&self) -> Duration {
        *self.skipped.lock()
    }
}

impl Clock {
    /// Creates a clock that follows the system time. Its monotonic time starts at zero now.
    pub fn start() -> Self {
        let jump_detector =
            Arc::new(Mutex::new(ClockJumpDetector::new(Now { mono: Instant::ZERO, wall: Self::wall() })));
        Self {
            start: tokio::time::Instant::now(),
            fast_forward: None,
            is_steady: false,
            wall_offset: None,
            jump_detector,
            peer_clocks: Arc::default(),
            majority_start_ms: Arc::new(AtomicI64::new(NOT_BEHIND)),
        }
    }

    /// Returns this clock with a new detector of wall clock jumps, which takes the current wall time as
    /// correct.
    fn with_fresh_jump_detector(self) -> Self {
        Self { jump_detector: Arc::new(Mutex::new(ClockJumpDetector::new(self.uncorrected()))), ..self }
    }

    /// Returns a clone whose monotonic time ignores the time that tests skip with a [`FastForward`]. Nodes use
    /// it to monitor each other, so that skipping time does not fence any broker.
    pub(crate) fn steady(&self) -> Self {
        Self { is_steady: true, ..self.clone() }
    }

    /// Returns the tokio instant at which this clock started.
    pub const fn started(&self) -> tokio::time::Instant {
        self.start
    }

    /// Returns how far a [`FastForward`] has advanced the monotonic time since this clock started. Zero in
    /// production.
    pub fn skipped(&self) -> Duration {
        self.skipped_since_start(self.total_skipped())
    }

    /// Returns all time that a test has skipped with this clock's [`FastForward`], including before this clock
    /// started. Zero in production.
    fn total_skipped(&self) -> Duration {
        self.fast_forward.as_ref().map_or(Duration::ZERO, |(fast_forward, _)| fast_forward.skipped())
    }

    /// Returns the part of `total_skipped`, the time that a test has fast-forwarded, that applies to the
    /// monotonic time: the part since this clock started, or zero if `is_steady` is set.
    fn skipped_since_start(&self, total_skipped: Duration) -> Duration {
        let fast_forward = self.fast_forward.as_ref().filter(|_| !self.is_steady);
        fast_forward.map_or(Duration::ZERO, |(_, skipped_at_start)| total_skipped - *skipped_at_start)
    }

    /// Returns the current monotonic time and [`Clock::timestamp`].
    pub fn now(&self) -> Now {
        let now = self.uncorrected();
        Now { wall: self.correct(now.wall), ..now }
    }

    /// Like [`Clock::now`], but the wall time is at least [`ClockJumpDetector::commit_time`].
    pub(crate) fn now_for_commits(&self) -> Now {
        let now = self.uncorrected();
        let wall = self.jump_detector.lock().commit_time(now);
        Now { wall: self.correct(wall), ..now }
    }

    /// Raises `wall` to the time of most nodes, if this node's clock is far behind theirs.
    fn correct(&self, wall: Timestamp) -> Timestamp {
        let majority_start_ms = self.majority_start_ms.load(Ordering::Relaxed);
        if majority_start_ms == NOT_BEHIND {
            return wall;
        }
        let elapsed = self.start.elapsed().saturating_add(self.total_skipped());
        wall.max(Timestamp(majority_start_ms.saturating_add(millis(elapsed))))
    }

    /// Returns the time by this node's own clocks. The other nodes can delay a deletion, but never cause one.
    fn uncorrected(&self) -> Now {
        self.now_with_skips(self.total_skipped())
    }

    /// Returns the monotonic time and wall time, both based on one reading `total_skipped` of the time that a
    /// test has fast-forwarded. With two readings, an advance in between would look like a wall clock jump.
    fn now_with_skips(&self, total_skipped: Duration) -> Now {
        let mono = Instant::ZERO + self.start.elapsed() + self.skipped_since_start(total_skipped);
        Now { mono, wall: self.wall_with_skips(total_skipped) }
    }

    /// Returns the current monotonic time.
    pub fn mono(&self) -> Instant {
        Instant::ZERO + self.start.elapsed() + self.skipped()
    }

    /// Returns the current wall time. A clock that is far behind most nodes' clocks returns their time.
    pub fn timestamp(&self) -> Timestamp {
        self.correct(self.wall_with_skips(self.total_skipped()))
    }

    fn wall_with_skips(&self, total_skipped: Duration) -> Timestamp {
        let offset_ms = self.wall_offset.as_ref().map_or(0, |offset_ms| offset_ms.0.load(Ordering::Relaxed));
        Timestamp(Self::wall().0.saturating_add(millis(total_skipped)).saturating_add(offset_ms))
    }

    /// Returns the time against which ages are measured, for example for retention. This is the wall time,
    /// unless the wall clock has recently jumped ahead; then it is the wall time expected without the jump. A
    /// test's [`FastForward`] does not count as a jump. The result is never far ahead of the other nodes' clocks.
    pub(crate) fn ageing_time(&self) -> Timestamp {
        let now = self.uncorrected();
        let agreed_time = self.agreement().ageing_time(now.wall);
        let untrusted_ms = self.untrusted_ms(now);
        now.wall.minus_ms(untrusted_ms).min(agreed_time)
    }

    /// Returns how much of the wall time of `now` this node, or a majority of the nodes, distrusts after a jump, or a slower peer
    /// contradicts while this node is new.
    fn untrusted_ms(&self, now: Now) -> i64 {
        let local_ms = self.jump_detector.lock().untrusted_ms(now);
        let majority_ms = self.peer_clocks().untrusted_by_majority_ms(self.unskipped(), local_ms);
        local_ms.max(majority_ms).max(self.unconfirmed_lead_ms())
    }

    /// See [`PeerClocks::unconfirmed_lead_ms`].
    pub(crate) fn unconfirmed_lead_ms(&self) -> i64 {
        self.peer_clocks().unconfirmed_lead_ms(self.unskipped())
    }

    /// Returns what the node tells its peers about its clock.
    pub(crate) fn report(&self) -> ClockReport {
        let untrusted_ms = self.jump_detector.lock().untrusted_ms(self.uncorrected());
        ClockReport { wall: self.unskipped().wall, untrusted_ms }
    }

    /// Calls [`ClockJumpDetector::doubt_downtime`], unless a peer confirms this node's time.
    pub(crate) fn doubt_unconfirmed_downtime(&self) {
        let is_confirmed = self.peer_clocks().is_confirmed_by_peer(self.unskipped());
        if !is_confirmed {
            self.jump_detector.lock().doubt_downtime();
        }
    }

    /// Returns the time that nodes compare. It excludes the skips of a [`FastForward`], which would make a report
    /// that is in flight look like a slow clock.
    pub(crate) fn unskipped(&self) -> Now {
        Now { mono: Instant::ZERO + self.start.elapsed(), wall: self.wall_with_skips(Duration::ZERO) }
    }

    /// Returns the times that the other nodes have reported.
    pub(crate) fn peer_clocks(&self) -> MutexGuard<'_, PeerClocks> {
        self.peer_clocks.lock()
    }

    /// Records the clock `report` of `peer`, or that it runs a release that reports none.
    pub(crate) fn record_peer_time(&self, peer: BrokerId, report: Option<ClockReport>) {
        let mut peer_clocks = self.peer_clocks();
        let now = self.unskipped();
        if let Some(report) = report {
            peer_clocks.record(now, peer, report);
        } else {
            peer_clocks.remove(peer);
            peer_clocks.stop_waiting();
        }
        let floor = peer_clocks.agreement(now).timestamp_floor(now.wall);
        let uptime_ms = millis(now.mono.since(Instant::ZERO));
        let majority_start_ms = floor.map_or(NOT_BEHIND, |floor| floor.minus_ms(uptime_ms).0);
        self.majority_start_ms.store(majority_start_ms, Ordering::Relaxed);
    }

    /// Compares the wall clock with the clocks of the other nodes.
    pub(crate) fn agreement(&self) -> ClockAgreement {
        self.peer_clocks().agreement(self.unskipped())
    }

    /// Returns how far the wall clock is ahead of the other nodes' clocks, if no majority agrees with it.
    #[doc(hidden)]
    pub fn skew_ms(&self) -> Option<i64> {
        match self.agreement() {
            ClockAgreement::Skewed { ahead_ms, .. } => Some(ahead_ms),
            ClockAgreement::Agreed | ClockAgreement::Unknown => None,
        }
    }

    /// Whether the wall clock is within one minute of the time that the monotonic clock predicts for it. After
    /// a jump, the result is `false` until the wall clock jumps back or `check_for_jump` accepts the new time
    /// as correct. In a cluster, a majority of the nodes must also agree with the clock, and trust it.
    pub(crate) fn is_wall_clock_trusted(&self) -> bool {
        let now = self.uncorrected();
        let has_not_jumped = self.jump_detector.lock().is_trusted(now);
        self.agreement().is_trusted() && has_not_jumped && self.untrusted_ms(now) == 0
    }

    /// Compares the wall clock with the monotonic clock, to detect jumps of the wall clock. If the wall clock
    /// has stayed at its new time for `wait`, the node accepts that time as correct. Returns an event if a jump
    /// has occurred, was reverted or was accepted. See [`ClockJumpDetector::check`].
    pub(crate) fn check_for_jump(&self, wait: Duration) -> Option<ClockEvent> {
        self.jump_detector.lock().check(self.uncorrected(), wait)
    }

    /// See [`ClockJumpDetector::pending_jump`].
    pub(crate) fn pending_jump(&self) -> Option<ClockJump> {
        self.jump_detector.lock().pending_jump()
    }

    /// Returns the timestamp that the node persists so that its next process can detect a clock jump. It is the
    /// time that the wall clock would show now if it had not jumped. It excludes the time that tests skip with
    /// a [`FastForward`], so that a skip while the node is down does not count as a jump.
    pub(crate) fn time_to_persist(&self) -> Timestamp {
        let jump_detector = self.jump_detector.lock();
        let total_skipped = self.total_skipped();
        jump_detector
            .expected_wall_time(self.now_with_skips(total_skipped).mono)
            .minus_ms(millis(total_skipped))
    }

    /// Compares the wall clock at startup with `last`, the [`Clock::time_to_persist`] of the node's previous
    /// process. Returns a jump if the clock went backwards, or forward by more than `gap_max`. A difference of
    /// up to one minute never counts. See [`ClockJumpDetector::restore`].
    pub(crate) fn restore(&self, last: Timestamp, gap_max: Duration) -> Option<ClockJump> {
        let total_skipped = self.total_skipped();
        let last = Timestamp(last.0.saturating_add(millis(total_skipped)));
        self.jump_detector.lock().restore(self.now_with_skips(total_skipped), last, gap_max)
    }

    /// Returns the system's wall time, or 0 before 1970. For clients and commands; a node uses
    /// [`Clock::timestamp`].
    pub fn wall() -> Timestamp {
        highwater_os::wall_time()
    }

    /// Converts `at` to a tokio instant, assuming that no [`FastForward`] advances the clock before then. The
    /// result is at most one day from now.
    pub fn deadline(&self, at: Instant) -> tokio::time::Instant {
        // A deadline of "never" must not overflow the platform's clock.
        const WAIT_MAX: Duration = Duration::from_secs(86_400);
        let ahead = at.since(self.mono()).min(WAIT_MAX);
        tokio::time::Instant::now() + ahead
    }

    /// Waits until this clock has reached `at`.
    pub async fn sleep_until(&self, at: Instant) {
        loop {
            // Subscribe to skips before reading the time, so that no skip in between is missed.
            let skip = self.fast_forward.as_ref().map(|(fast_forward, _)| fast_forward.skips.notified());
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
            output = work => Some(output),
            () = self.sleep_until(at) => None,
        }
    }

    /// Registers `notifier` to be notified whenever a test advances this clock with a [`FastForward`], because
    /// a sleeping worker thread would not notice.
    pub(super) fn notify_on_skip(&self, notifier: &WorkerNotifier) {
        if let Some((fast_forward, _)) = &self.fast_forward {
            fast_forward.workers.lock().push(notifier.downgrade());
        }
    }
}
