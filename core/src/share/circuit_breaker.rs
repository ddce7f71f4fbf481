//! The dead-letter circuit breaker. It pauses a share group that gives up too many records, so that an outage,
//! of a database for example, does not turn an entire topic into dead letters.

use std::time::Duration;

use crate::time::{Instant, Now};

/// The period over which dead letters are counted, and also the length of a pause.
const WINDOW: Duration = Duration::from_secs(60);

/// Counts the dead letters of a share partition, and pauses delivery for a minute when they reach the group's
/// limit per minute.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct DeadLetterCircuitBreaker {
    window_start: Instant,
    dead_letters: usize,
    paused_until: Option<Instant>,
}

impl DeadLetterCircuitBreaker {
    /// Adds `dead_letters` to the count of the current one-minute window, and pauses delivery if the count
    /// reaches `dead_letters_max` (0 means no limit). Returns `true` if this call starts a pause.
    pub(super) fn record_dead_letters(
        &mut self,
        now: Now,
        dead_letters: usize,
        dead_letters_max: usize,
    ) -> bool {
        if now.mono.since(self.window_start) >= WINDOW {
            (self.window_start, self.dead_letters) = (now.mono, 0);
        }
        self.dead_letters += dead_letters;
        let is_limit_reached = dead_letters_max > 0 && self.dead_letters >= dead_letters_max;
        if !is_limit_reached || self.paused_until.is_some() {
            return false;
        }
        self.paused_until = Some(now.mono + WINDOW);
        true
    }

    /// Whether delivery is paused at `now`.
    pub(super) fn is_paused(&self, now: Now) -> bool {
        self.paused_until.is_some_and(|until| until > now.mono)
    }

    /// Returns the time at which the circuit breaker's pause of delivery ends, or `None` if there is no pause.
    /// The time is in the past if the pause has expired but was not cleared yet.
    pub(super) const fn paused_until(&self) -> Option<Instant> {
        self.paused_until
    }

    /// Clears the pause if it has expired. Returns `true` if a pause was cleared.
    pub(super) fn clear_expired_pause(&mut self, now: Now) -> bool {
        self.paused_until.take_if(|until| *until <= now.mono).is_some()
    }
}
