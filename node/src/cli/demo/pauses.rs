//! Measures how long riders stall on the map because their positions are not delivered.

use serde::Serialize;
use std::time::Duration;
use tokio::time::Instant;

/// The shortest gap that counts as a pause. Each rider sends five positions a second, and users notice no shorter gap.
const PAUSE_MIN: Duration = Duration::from_secs(1);

/// The time of each rider's last delivered position, and the last interruption.
#[derive(Debug)]
pub(super) struct Pauses {
    last_received: Vec<Option<Instant>>,
    last: Option<Interruption>,
}

/// The overlapping pauses of one or more riders.
#[derive(Clone, Copy, Debug)]
struct Interruption {
    started_at: Instant,
    ended_at: Instant,
    riders: usize,
}

/// Statistics of the current and the last interruption.
#[derive(Debug, Default, PartialEq, Serialize)]
pub(super) struct PauseStats {
    /// The number of stalled riders. `still_seconds` is the longest of their pauses.
    still: usize,
    still_seconds: f64,
    /// The number of riders in the last completed interruption. `last_seconds` is its duration.
    last_riders: usize,
    last_seconds: Option<f64>,
}

impl Pauses {
    pub(super) fn of(riders: usize) -> Self {
        Self { last_received: vec![None; riders], last: None }
    }

    /// Records the delivery of a position.
    pub(super) fn record_delivery(&mut self, rider: usize, now: Instant) {
        let Some(started_at) =
            self.last_received[rider].replace(now).filter(|before| now - *before >= PAUSE_MIN)
        else {
            return;
        };
        match &mut self.last {
            // Partitions recover one after another, so merge overlapping pauses.
            Some(last) if started_at <= last.ended_at => {
                last.started_at = last.started_at.min(started_at);
                last.ended_at = now;
                last.riders += 1;
            }
            last => *last = Some(Interruption { started_at, ended_at: now, riders: 1 }),
        }
    }

    /// Whether a rider stands still.
    pub(super) fn is_still(&self, rider: usize, now: Instant) -> bool {
        self.last_received[rider].is_some_and(|last_received| now - last_received >= PAUSE_MIN)
    }

    pub(super) fn snapshot(&self, now: Instant) -> PauseStats {
        let still = self
            .last_received
            .iter()
            .flatten()
            .map(|last_received| now - *last_received)
            .filter(|gap| *gap >= PAUSE_MIN);
        PauseStats {
            still: still.clone().count(),
            still_seconds: still.max().unwrap_or_default().as_secs_f64(),
            last_riders: self.last.map_or(0, |last| last.riders.min(self.last_received.len())),
            last_seconds: self.last.map(|last| (last.ended_at - last.started_at).as_secs_f64()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interruption_lasts_until_the_last_rider_resumes() {
        let begin = Instant::now();
        let at = |seconds: f64| begin + Duration::from_secs_f64(seconds);
        let mut pauses = Pauses::of(3);
        for rider in 0..3 {
            pauses.record_delivery(rider, at(0.0));
            pauses.record_delivery(rider, at(0.2));
        }
        assert_eq!(pauses.snapshot(at(0.5)), PauseStats::default());
        // The third rider never pauses.
        (1..30).for_each(|tick| pauses.record_delivery(2, at(0.2 + 0.2 * f64::from(tick))));
        let snapshot = pauses.snapshot(at(3.2));
        assert_eq!((snapshot.still, snapshot.still_seconds.round(), snapshot.last_seconds), (2, 3.0, None));
        assert!(pauses.is_still(0, at(3.2)) && !pauses.is_still(2, at(3.2)));
        pauses.record_delivery(0, at(4.5));
        pauses.record_delivery(1, at(5.2));
        let snapshot = pauses.snapshot(at(5.3));
        assert_eq!(
            (snapshot.still, snapshot.last_riders, snapshot.last_seconds.map(f64::round)),
            (0, 2, Some(5.0))
        );
        // A later interruption is counted separately.
        (0..8).for_each(|tick| pauses.record_delivery(0, at(4.5 + 0.2 * f64::from(tick))));
        pauses.record_delivery(0, at(8.6));
        let snapshot = pauses.snapshot(at(8.6));
        assert_eq!((snapshot.last_riders, snapshot.last_seconds.map(f64::round)), (1, Some(3.0)));
    }
}
