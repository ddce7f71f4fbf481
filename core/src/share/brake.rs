//! The dead-letter circuit breaker. It pauses a share group that gives up too many records, so that an outage,
//! of a database for example, does not turn an entire topic into dead letters.

use std::time::Duration;

use crate::time::{Instant, Now};

/// The period over which dead letters are counted, and also the length of a pause.
const WINDOW: Duration = Duration::from_secs(60);

/// Counts the dead letters of a share partition, and pauses delivery when they exceed the group's rate limit.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Brake {
    window_from: Instant,
    deaths: usize,
    paused_until: Option<Instant>,
}

impl Brake {
    /// Adds `dead_letters` to the count of the current window. `dead_letters_max` is the limit per minute, or 0
    /// for no limit. Returns `true` if this call starts a pause.
    pub(super) fn count(&mut self, now: Now, deaths: usize, deaths_max: usize) -> bool {
        if now.mono.since(self.window_from) >= WINDOW {
            (self.window_from, self.deaths) = (now.mono, 0);
        }
        self.deaths += deaths;
        let is_over = deaths_max > 0 && self.deaths >= deaths_max;
        if !is_over || self.paused_until.is_some() {
            return false;
        }
        self.paused_until = Some(now.mono + WINDOW);
        true
    }

    /// Whether delivery is paused at `now`.
    pub(super) fn is_on(&self, now: Now) -> bool {
        self.paused_until.is_some_and(|until| until > now.mono)
    }

    /// Returns the end of the pause, or `None` if there is no pause.
    pub(super) const fn until(&self) -> Option<Instant> {
        self.paused_until
    }

    /// Clears the pause if it has expired. Returns `true` if a pause was cleared.
    pub(super) fn release(&mut self, now: Now) -> bool {
        self.paused_until.take_if(|until| *until <= now.mono).is_some()
    }
}
