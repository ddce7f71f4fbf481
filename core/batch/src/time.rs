//! Time types for the state machines, which receive the time as an input and never read a clock.
//!
//! The two kinds of time are never mixed. [`Instant`] is monotonic and is used for deadlines. [`Timestamp`] is
//! wall-clock time in Kafka's unit, and is used only for record timestamps, retention and expiry.

use std::ops::{Add, Sub};
use std::time::Duration;

/// A point on a node's monotonic clock, in nanoseconds since the node started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Instant(u64);

impl Instant {
    /// The instant at which the node started.
    pub const ZERO: Self = Self(0);

    /// Returns the instant `nanos` nanoseconds after the node started.
    pub const fn from_nanos(nanos: u64) -> Self {
        Self(nanos)
    }

    /// Returns the nanoseconds from the node's start to this instant.
    pub const fn as_nanos(self) -> u64 {
        self.0
    }

    /// Returns the time from `earlier` to `self`, or zero if `earlier` is later.
    pub const fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for Instant {
    type Output = Self;

    /// Adds a duration with saturation, so that an infinite timeout does not overflow.
    fn add(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)))
    }
}

impl Sub<Duration> for Instant {
    type Output = Self;

    fn sub(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)))
    }
}

/// The deadlines of a state machine's pending timers. The state machine uses them to avoid requesting redundant
/// timers from its host, the code that owns the clock.
///
/// Hosts cannot cancel timers. So the state machine requests another timer only for a deadline before all
/// pending ones, and recomputes its next deadline whenever a timer fires. It must remember the later timers too.
/// Otherwise it would request a distant deadline again after each near one, and the timers would accumulate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ArmedDeadline {
    /// In descending order, so that the last one fires first.
    pending: Vec<Instant>,
}

impl ArmedDeadline {
    /// Decides whether a state machine needs a new timer for `next`, its next deadline. If `next` is earlier
    /// than all pending timers, stores and returns `next`, and the caller must start a timer for it. Otherwise,
    /// or if `next` is `None`, returns `None`.
    #[must_use]
    pub fn arm(&mut self, next: Option<Instant>) -> Option<Instant> {
        let next = next.filter(|next| self.pending.last().is_none_or(|earliest| next < earliest))?;
        self.pending.push(next);
        Some(next)
    }

    /// Records that the timer for `deadline` has fired, so that [`Self::arm`] can request a new timer. Timers
    /// with later deadlines remain pending.
    pub fn on_fired(&mut self, deadline: Instant) {
        while self.pending.pop_if(|earliest| *earliest <= deadline).is_some() {}
    }
}

/// Wall-clock time in milliseconds since 1970-01-01T00:00:00Z, as in Kafka's records. −1 means no timestamp.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize,
)]
pub struct Timestamp(pub i64);

impl Timestamp {
    /// The value (−1) that Kafka uses for a missing timestamp.
    pub const NONE: Self = Self(-1);

    /// Returns the timestamp `ms` milliseconds earlier, saturating on overflow.
    pub const fn minus_ms(self, ms: i64) -> Self {
        Self(self.0.saturating_sub(ms))
    }

    /// Returns the milliseconds from `earlier` to `self`. The result is negative if the clock was set back.
    pub const fn ms_since(self, earlier: Self) -> i64 {
        self.0.saturating_sub(earlier.0)
    }
}

/// A reading of a node's monotonic clock and wall clock at the same moment. State machines receive it with
/// every input.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Now {
    /// The monotonic time, for deadlines.
    pub mono: Instant,
    /// The wall-clock time, for record timestamps, retention and expiry. It may jump in either direction.
    pub wall: Timestamp,
}

/// Converts a duration to milliseconds, saturating at `i64::MAX`.
pub fn millis(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}

/// Converts a duration to milliseconds for a 32-bit message field, saturating at `i32::MAX`.
pub fn millis_i32(time: Duration) -> i32 {
    i32::try_from(time.as_millis()).unwrap_or(i32::MAX)
}

/// Converts the milliseconds in a 32-bit message field to a duration. A negative value becomes zero.
pub fn from_millis(ms: i32) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timer_is_armed_only_for_an_earlier_deadline_or_after_firing() {
        let (mut armed_deadline, at) = (ArmedDeadline::default(), |nanos| Some(Instant(nanos)));
        assert_eq!(
            [at(5), at(5), at(9), None, at(3)].map(|next| armed_deadline.arm(next)),
            [at(5), None, None, None, at(3)]
        );
        armed_deadline.on_fired(Instant(3));
        assert_eq!(armed_deadline.arm(at(9)), None, "the timer for 5 is still pending");
        armed_deadline.on_fired(Instant(5));
        assert_eq!(armed_deadline.arm(at(9)), at(9));
        armed_deadline.on_fired(Instant(5));
        assert_eq!(armed_deadline.arm(at(9)), None, "a stale deadline does not disarm it");
    }

    #[test]
    fn near_deadlines_do_not_multiply_the_timer_for_a_distant_one() {
        let (mut armed_deadline, distant) = (ArmedDeadline::default(), Some(Instant(1000)));
        assert_eq!(armed_deadline.arm(distant), distant);
        for near in (1..100).map(Instant) {
            assert_eq!(armed_deadline.arm(Some(near)), Some(near));
            armed_deadline.on_fired(near);
            assert_eq!(armed_deadline.arm(distant), None);
        }
    }
}
