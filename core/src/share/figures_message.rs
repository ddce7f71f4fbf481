//! Converts the statistics of a share partition to and from their wire format.

use crate::share::ShareFigures;
use highwater_protocol::messages::{ShareAttempts, SharePartitionFigures};
use std::time::Duration;

/// Converts share partition statistics to their wire format, in which -1 represents an absent duration.
pub fn told(figures: &ShareFigures) -> SharePartitionFigures {
    let records = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
    let ms =
        |time: Option<Duration>| time.map_or(-1, |time| i64::try_from(time.as_millis()).unwrap_or(i64::MAX));
    let attempts = figures.deliveries.iter().map(|(deliveries, count)| ShareAttempts {
        deliveries: i32::from(*deliveries),
        records: records(*count),
    });
    SharePartitionFigures {
        held: records(figures.held),
        held_ms: ms(figures.held_longest),
        pausing: records(figures.pausing),
        next_retry_ms: ms(figures.next_retry),
        dying: records(figures.dying),
        paused_ms: ms(figures.paused),
        attempts: attempts.collect(),
    }
}

/// Converts the wire format back to share partition statistics.
pub fn heard(told: &SharePartitionFigures) -> ShareFigures {
    let records = |count: i64| usize::try_from(count).unwrap_or(0);
    let time = |ms: i64| u64::try_from(ms).ok().map(Duration::from_millis);
    let attempts = told.attempts.iter().map(|attempts| {
        let deliveries = u16::try_from(attempts.deliveries).unwrap_or(u16::MAX);
        (deliveries, records(attempts.records))
    });
    ShareFigures {
        held: records(told.held),
        held_longest: time(told.held_ms),
        pausing: records(told.pausing),
        next_retry: time(told.next_retry_ms),
        dying: records(told.dying),
        paused: time(told.paused_ms),
        deliveries: attempts.collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sorted::SortedMap;

    #[test]
    fn what_is_told_is_heard() {
        let figures = ShareFigures {
            held: 3,
            held_longest: Some(Duration::from_millis(1500)),
            pausing: 2,
            next_retry: Some(Duration::ZERO),
            dying: 1,
            paused: None,
            deliveries: SortedMap::from([(1, 4), (3, 2)]),
        };
        for figures in [figures, ShareFigures::default()] {
            assert_eq!(heard(&told(&figures)), figures);
        }
    }
}
