//! The time by which a node judges how old things are, when its wall clock may be wrong.
//!
//! Records, producers and offsets are deleted for their age, and nobody can undo that. So a node also counts the time on its
//! monotonic clock. If the wall clock jumps away from that count, ages go by the earlier of the two. Things that were about to
//! expire still do, and nothing expires because of the jump. A wall clock that keeps to its new time for long enough is believed.

use crate::guard;
use crate::time::millis;
use crate::time::{Instant, Now, Timestamp};
use std::time::Duration;

/// A smaller step of the wall clock is no jump.
const STEP_MS_MAX: i64 = 60_000;

/// A wall clock that has left the counted time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Jump {
    /// How far the wall clock is ahead; negative if it is behind.
    pub ahead_ms: i64,
    /// When the node first saw it there.
    pub seen_at: Instant,
}

/// What an operator should hear about the wall clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockNews {
    /// It has jumped.
    Jumped(Jump),
    /// It shows the counted time again.
    Returned,
    /// It has kept to its new time, and ages follow it from now on.
    Believed(Jump),
}

/// Compares a node's wall clock with its monotonic clock; see the [module](self).
#[derive(Clone, Copy, Debug)]
pub struct ClockWatch {
    /// The last reading that was believed.
    believed: Now,
    jump: Option<Jump>,
}

impl ClockWatch {
    /// A watch that believes this reading.
    pub const fn new(now: Now) -> Self {
        Self { believed: now, jump: None }
    }

    /// Takes the time that the node's last process had counted to. A node cannot tell a long stop from a clock that is wrong since
    /// the boot, so a gap of more than `gap_max` counts as a jump, which this returns.
    pub fn recall(&mut self, now: Now, last: Timestamp, gap_max: Duration) -> Option<Jump> {
        let ahead_ms = self.counted(now.mono).ms_since(last);
        if (-STEP_MS_MAX..=millis(gap_max).max(STEP_MS_MAX)).contains(&ahead_ms) {
            return None;
        }
        self.believed = Now { mono: now.mono, wall: last };
        self.jump = Some(Jump { ahead_ms, seen_at: now.mono });
        self.jump
    }

    /// What the wall clock would show if it had not jumped.
    pub fn counted(&self, at: Instant) -> Timestamp {
        Timestamp(self.believed.wall.0.saturating_add(millis(at.since(self.believed.mono))))
    }

    fn ahead_ms(&self, now: Now) -> i64 {
        now.wall.ms_since(self.counted(now.mono))
    }

    /// Whether the wall clock is believed. This needs no [`ClockWatch::look`] since the jump.
    pub fn believes(&self, now: Now) -> bool {
        guard!(ClockJumpWaits, is_step(self.ahead_ms(now)))
    }

    /// The time by which ages are judged. It is not for stamps: what is stamped with it would look too old later.
    pub fn ageing_time(&self, now: Now) -> Timestamp {
        if self.believes(now) { now.wall } else { now.wall.min(self.counted(now.mono)) }
    }

    /// Looks at the clocks. A jump is believed once the wall clock has kept to it for `wait`.
    pub fn look(&mut self, now: Now, wait: Duration) -> Option<ClockNews> {
        let ahead_ms = self.ahead_ms(now);
        if is_step(ahead_ms) {
            self.believed = now;
            return self.jump.take().map(|_| ClockNews::Returned);
        }
        let known = self.jump.filter(|jump| is_step(ahead_ms.saturating_sub(jump.ahead_ms)));
        let jump = known.unwrap_or(Jump { ahead_ms, seen_at: now.mono });
        if now.mono.since(jump.seen_at) >= wait {
            *self = Self::new(now);
            return Some(ClockNews::Believed(jump));
        }
        self.jump = Some(jump);
        known.is_none().then_some(ClockNews::Jumped(jump))
    }
}

const fn is_step(ms: i64) -> bool {
    ms.saturating_abs() <= STEP_MS_MAX
}
