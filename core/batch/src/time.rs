//! Time as the machines see it: an input, never a clock.
//!
//! Two kinds, never mixed: [`Instant`] is monotonic and orders deadlines; [`Timestamp`] is the wall clock
//! in Kafka's unit and serves record timestamps, retention and expiry only.

use std::ops::{Add, Sub};
use std::time::Duration;

/// A point on a node's monotonic clock, in nanoseconds since the node started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Instant(u64);

impl Instant {
    /// The moment the node started.
    pub const ZERO: Self = Self(0);

    /// The instant `nanos` nanoseconds after the node started.
    pub const fn from_nanos(nanos: u64) -> Self {
        Self(nanos)
    }

    /// Nanoseconds since the node started.
    pub const fn as_nanos(self) -> u64 {
        self.0
    }

    /// The time from `earlier` to `self`; zero if `earlier` is later.
    pub const fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for Instant {
    type Output = Self;

    /// Saturates: a time-out of "for ever" stays for ever.
    fn add(self, by: Duration) -> Self {
        Self(self.0.saturating_add(u64::try_from(by.as_nanos()).unwrap_or(u64::MAX)))
    }
}

impl Sub<Duration> for Instant {
    type Output = Self;

    fn sub(self, by: Duration) -> Self {
        Self(self.0.saturating_sub(u64::try_from(by.as_nanos()).unwrap_or(u64::MAX)))
    }
}

/// The earliest deadline that an owner has armed at its host.
///
/// Hosts cancel nothing. So an owner arms a deadline only if it is earlier than this one, and finds a later one when this one fires.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Alarm(Option<Instant>);

impl Alarm {
    /// Takes the owner's next deadline. Returns it if the host has to arm it.
    #[must_use]
    pub fn arm(&mut self, next: Option<Instant>) -> Option<Instant> {
        let next = next.filter(|next| self.0.is_none_or(|armed| *next < armed))?;
        self.0 = Some(next);
        Some(next)
    }

    /// The host has fired the deadline `at`. A later one stays armed.
    pub fn fired(&mut self, at: Instant) {
        self.0.take_if(|armed| *armed <= at);
    }
}

/// Wall-clock time in milliseconds since 1970-01-01T00:00:00Z, as in Kafka's records. −1 is Kafka's "none".
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize,
)]
pub struct Timestamp(pub i64);

impl Timestamp {
    /// Kafka's "no timestamp".
    pub const NONE: Self = Self(-1);

    /// `self` moved by `ms` milliseconds into the past, saturating.
    pub const fn minus_ms(self, ms: i64) -> Self {
        Self(self.0.saturating_sub(ms))
    }

    /// Milliseconds from `earlier` to `self`; negative if the clock went back.
    pub const fn ms_since(self, earlier: Self) -> i64 {
        self.0.saturating_sub(earlier.0)
    }
}

/// Both clocks of a node at one moment, handed to every machine with every input.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Now {
    /// For deadlines.
    pub mono: Instant,
    /// For record timestamps, retention and expiry; may jump.
    pub wall: Timestamp,
}

/// A duration in milliseconds, and `i64::MAX` at most.
pub fn millis(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}

/// The same for a field of a message that has 32 bits.
pub fn millis_i32(time: Duration) -> i32 {
    i32::try_from(time.as_millis()).unwrap_or(i32::MAX)
}

/// The milliseconds of such a field as a duration. A negative number is no time.
pub fn from_millis(ms: i32) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alarm_is_armed_only_for_an_earlier_deadline_or_after_it_fired() {
        let (mut alarm, at) = (Alarm::default(), |nanos| Some(Instant(nanos)));
        assert_eq!(
            [at(5), at(5), at(9), None, at(3)].map(|next| alarm.arm(next)),
            [at(5), None, None, None, at(3)]
        );
        alarm.fired(Instant(3));
        assert_eq!(alarm.arm(at(9)), at(9));
        alarm.fired(Instant(5));
        assert_eq!(alarm.arm(at(9)), None, "a stale deadline does not disarm it");
    }
}
