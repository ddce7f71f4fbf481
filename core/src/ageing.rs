//! Detects jumps of the wall clock, and provides the time from which a node computes the age of data.
//!
//! Records, producers and offsets are deleted by age, and a deletion cannot be undone. A node therefore also
//! tracks the expected wall time with its monotonic clock. If the wall clock jumps away from the expected time,
//! ages are computed from the earlier of the two. Data that was about to expire still expires, and nothing
//! expires because of the jump. If the wall clock stays at its new time for long enough, the node accepts that
//! time.
//!
//! A node of a cluster also compares its clock with those of the other nodes ([`PeerClocks`]).

mod peer_clocks;

pub use peer_clocks::{ClockAgreement, ClockReport, PeerClocks};

use crate::guard;
use crate::time::millis;
use crate::time::{Instant, Now, Timestamp};
use std::time::Duration;

/// The largest difference between the wall clock and the time that the monotonic clock predicts that does not
/// count as a jump.
const TOLERANCE_MS: i64 = 60_000;

/// A detected jump of the wall clock away from the time that the monotonic clock predicts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockJump {
    /// The milliseconds by which the wall clock is ahead of the time that the monotonic clock predicts.
    /// Negative if the wall clock jumped backwards.
    pub ahead_ms: i64,
    /// The monotonic time at which the node first detected this jump.
    pub detected_at: Instant,
}

/// A change in the state of the wall clock, which the node logs for the operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockEvent {
    /// The wall clock has jumped by more than a minute from the time that the monotonic clock predicts.
    Jumped(ClockJump),
    /// After a jump, the wall clock has returned to within a minute of the time that the monotonic clock
    /// predicts.
    Reverted,
    /// After a jump, the wall clock has stayed at its new time for the `wait` period of
    /// `ClockJumpDetector::check`. The node now trusts that time, and computes the age of data from it.
    Accepted(ClockJump),
}

/// Detects jumps of a node's wall clock by comparing it with the monotonic clock; see the [module](self).
#[derive(Clone, Copy, Debug)]
pub struct ClockJumpDetector {
    /// The last reading of both clocks at which the wall clock was trusted.
    trusted: Now,
    jump: Option<ClockJump>,
    /// Whether `jump` was found at startup, and is taken for mere downtime.
    is_jump_at_startup: bool,
}

impl ClockJumpDetector {
    /// Creates a detector that trusts the clock reading `now`.
    pub const fn new(now: Now) -> Self {
        Self { trusted: now, jump: None, is_jump_at_startup: false }
    }

    /// Detects at startup whether the wall clock has jumped while the node was down. `persisted_time` is the
    /// last value of `expected_wall_time` that the node's previous process stored.
    ///
    /// A node cannot distinguish a long downtime from a clock that has been wrong since boot, so a gap of more
    /// than `gap_max` counts as a jump, as does a clock that went backwards. A difference of up to one minute
    /// never counts. Returns the jump, if there is one.
    pub fn restore(&mut self, now: Now, persisted_time: Timestamp, gap_max: Duration) -> Option<ClockJump> {
        let ahead_ms = self.expected_wall_time(now.mono).ms_since(persisted_time);
        if (-TOLERANCE_MS..=millis(gap_max).max(TOLERANCE_MS)).contains(&ahead_ms) {
            return None;
        }
        self.trusted = Now { mono: now.mono, wall: persisted_time };
        self.jump = Some(ClockJump { ahead_ms, detected_at: now.mono });
        self.is_jump_at_startup = true;
        self.jump
    }

    /// Returns the jump whose new time the node does not trust yet, unless downtime may explain it.
    pub fn pending_jump(&self) -> Option<ClockJump> {
        self.jump.filter(|jump| jump.ahead_ms < 0 || !self.is_jump_at_startup)
    }

    /// Makes a gap across the restart a [pending jump](Self::pending_jump), because it would expire records, and no other
    /// node can confirm that it was downtime.
    pub const fn doubt_downtime(&mut self) {
        self.is_jump_at_startup = false;
    }

    /// Returns how far the wall clock is ahead of the [ageing time](Self::ageing_time).
    pub fn untrusted_ms(&self, now: Now) -> i64 {
        now.wall.ms_since(self.ageing_time(now))
    }

    /// Returns the time with which the node stamps offset commits. After a jump backwards, that is the expected time.
    /// The commits would otherwise appear old, and expire, as soon as the clock is corrected.
    pub fn commit_time(&self, now: Now) -> Timestamp {
        let is_behind = self.ahead_ms(now) < -TOLERANCE_MS;
        if is_behind { self.expected_wall_time(now.mono) } else { now.wall }
    }

    /// Returns the time that the wall clock would show at `at` if it had not jumped.
    pub fn expected_wall_time(&self, at: Instant) -> Timestamp {
        Timestamp(self.trusted.wall.0.saturating_add(millis(at.since(self.trusted.mono))))
    }

    fn ahead_ms(&self, now: Now) -> i64 {
        now.wall.ms_since(self.expected_wall_time(now.mono))
    }

    /// Whether the wall clock is within one minute of the time that the monotonic clock predicts. Detects a
    /// jump even if [`ClockJumpDetector::check`] has not run since the jump.
    pub fn is_trusted(&self, now: Now) -> bool {
        guard!(ClockJumpWaits, is_within_tolerance(self.ahead_ms(now)))
    }

    /// Returns the time from which the node computes the age of data, such as records under retention. This is
    /// normally the wall clock. If the wall clock has jumped away from the time that the monotonic clock
    /// predicts, it is the earlier of the two, so that no data expires because of the jump.
    ///
    /// Do not use it for timestamps: data stamped with it would appear too old later.
    pub fn ageing_time(&self, now: Now) -> Timestamp {
        if self.is_trusted(now) { now.wall } else { now.wall.min(self.expected_wall_time(now.mono)) }
    }

    /// Compares the wall clock with the time that the monotonic clock predicts. Returns an event if the wall
    /// clock has jumped or jumped back since the last call, or has now stayed at its new time for `wait`, which
    /// makes that time trusted.
    pub fn check(&mut self, now: Now, wait: Duration) -> Option<ClockEvent> {
        let ahead_ms = self.ahead_ms(now);
        if is_within_tolerance(ahead_ms) {
            self.trusted = now;
            return self.jump.take().map(|_| ClockEvent::Reverted);
        }
        let same_jump = self.jump.filter(|jump| is_within_tolerance(ahead_ms.saturating_sub(jump.ahead_ms)));
        let jump = same_jump.unwrap_or(ClockJump { ahead_ms, detected_at: now.mono });
        if now.mono.since(jump.detected_at) >= wait {
            *self = Self::new(now);
            return Some(ClockEvent::Accepted(jump));
        }
        self.jump = Some(jump);
        self.is_jump_at_startup &= same_jump.is_some();
        same_jump.is_none().then_some(ClockEvent::Jumped(jump))
    }
}

const fn is_within_tolerance(ms: i64) -> bool {
    ms.saturating_abs() <= TOLERANCE_MS
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);
    const DAY_MS: i64 = 86_400_000;

    fn on_day(day: i64) -> Now {
        Now { mono: Instant::default(), wall: Timestamp(day * DAY_MS) }
    }

    #[test]
    fn a_jump_is_pending_unless_it_may_be_downtime() {
        let mut detector = ClockJumpDetector::new(on_day(10));
        assert!(detector.restore(on_day(10), on_day(9).wall, HOUR).is_some());
        let mut check = |day, wait| {
            detector.check(on_day(day), wait);
            detector.pending_jump().map(|jump| jump.ahead_ms / DAY_MS)
        };
        assert_eq!(check(10, HOUR), None, "the node may only have been down");
        assert_eq!(check(39, HOUR), Some(30));
        assert_eq!(check(5, HOUR), Some(-4));
        assert_eq!(check(39, Duration::ZERO), None, "the node has accepted the time");
    }
}
