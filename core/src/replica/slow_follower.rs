//! Detects a follower that keeps up with its leader, but delays every write, for example because its disk is slow.
//!
//! `replica.lag.time.max.ms` never removes such a follower from the ISR, because it does catch up each time. The
//! leader therefore measures how much later than the other followers it confirms records. If all disks are slow, or
//! only the leader's is, no follower stands out.

use crate::ids::Offset;
use crate::time::Instant;
use std::time::Duration;

/// A confirmation is late if it arrives this long after those that the high watermark needs from other followers.
const LATE: Duration = Duration::from_millis(500);
/// A late confirmation adds this to a follower's score, and any other confirmation subtracts one.
const LATE_SCORE: u8 = 10;
/// The score of a slow follower. A single pause, however long, never reaches it.
const SLOW_SCORE: u8 = 25;

/// How promptly one follower has confirmed records recently.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ConfirmationDelays {
    /// An offset that enough other followers have confirmed and this one has not, and the time since when.
    awaited: Option<(Offset, Instant)>,
    score: u8,
    /// The follower counts as slow before this time.
    pub(super) slow_until: Instant,
}

impl ConfirmationDelays {
    /// Starts to wait for the follower to confirm `offset`, unless the leader already waits for an earlier one.
    pub(super) fn await_offset(&mut self, now: Instant, offset: Offset) {
        self.awaited.get_or_insert((offset, now));
    }

    /// Records that the follower's confirmed end has advanced to `end`. A slow follower counts as such for `penalty`.
    pub(super) fn confirm(&mut self, now: Instant, end: Offset, penalty: Duration) {
        match self.awaited.take_if(|(offset, _)| *offset <= end) {
            Some((_, since)) if now.since(since) >= LATE => {
                self.score = (self.score + LATE_SCORE).min(SLOW_SCORE);
                if self.score == SLOW_SCORE {
                    self.slow_until = now + penalty;
                }
            }
            _ if self.awaited.is_none() => self.score = self.score.saturating_sub(1),
            _ => {}
        }
    }
}
