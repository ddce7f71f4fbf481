//! Deadlines for forwarded requests, which keep a request from taking effect after its sender has reported a
//! timeout.
//!
//! A timeout that the receiver counts from the request's arrival ignores the time in the network, and two nodes
//! share no clock. The sender therefore states its deadline on the receiver's monotonic clock:
//!
//! ```text
//!  sender ── request, deadline unknown ──────────▶ receiver
//!         ◀─ clock reading r ───────────────────
//!         ── request, deadline r + time left ────▶ executes the request if the deadline has not passed
//! ```
//!
//! The receiver read its clock before the sender measured the time left, so the deadline never passes later on
//! the receiver than on the sender. The receiver keeps no state. A node of an older release ignores the deadline,
//! and executes the first copy.

use crate::guard;
use crate::time::Instant;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The monotonic time of a request's receiver, in nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockReading(u64);

/// The time at which a forwarded request expires, in nanoseconds on the receiver's monotonic clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoteDeadline(u64);

impl RemoteDeadline {
    /// The deadline of a request's first copy. It has always passed, so the receiver returns a [`ClockReading`].
    pub const UNKNOWN: Self = Self(0);

    /// Checks the deadline on the receiver, whose clock shows `now`, and returns the time that the request has
    /// left.
    ///
    /// # Errors
    /// The deadline has passed. The receiver must skip the request, and return the reading to the sender.
    pub fn time_left(self, now: Instant) -> Result<Duration, ClockReading> {
        let deadline = Instant::from_nanos(self.0);
        if guard!(ForwardedBeforeDeadline, now < deadline) {
            Ok(deadline.since(now))
        } else {
            Err(ClockReading(now.as_nanos()))
        }
    }

    /// Returns the deadline for the next copy of a request that the sender awaits for `time_left` more. Returns
    /// `None` if `reading` responds to an earlier copy, because the copy with this deadline may still be executed.
    #[must_use]
    pub fn renewed(self, reading: ClockReading, time_left: Duration) -> Option<Self> {
        let has_passed = reading.0 >= self.0;
        has_passed.then(|| Self((Instant::from_nanos(reading.0) + time_left).as_nanos()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn at(seconds: u32) -> Instant {
        Instant::ZERO + SECOND * seconds
    }

    #[test]
    fn time_in_the_network_counts_against_the_deadline() {
        let reading = RemoteDeadline::UNKNOWN.time_left(at(100)).unwrap_err();
        let deadline = RemoteDeadline::UNKNOWN.renewed(reading, 3 * SECOND).unwrap();
        assert_eq!(deadline.time_left(at(102)), Ok(SECOND));
        assert!(deadline.time_left(at(103)).is_err());
    }

    #[test]
    fn only_a_reading_after_the_deadline_allows_another_copy() {
        let reading = |seconds| RemoteDeadline::UNKNOWN.time_left(at(seconds)).unwrap_err();
        let deadline = RemoteDeadline::UNKNOWN.renewed(reading(0), 3 * SECOND).unwrap();
        assert_eq!(deadline.renewed(reading(2), SECOND), None);
        assert_eq!(deadline.renewed(reading(3), SECOND).unwrap().time_left(at(3)), Ok(SECOND));
    }
}
