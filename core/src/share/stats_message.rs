//! Converts the statistics of a share partition to and from their wire format.

use crate::share::ShareStats;
use highwater_protocol::messages::{ShareAttempts, SharePartitionFigures};
use std::time::Duration;

/// Converts share partition statistics to their wire format, in which -1 represents an absent duration.
pub fn to_message(stats: &ShareStats) -> SharePartitionFigures {
    let records = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
    let ms =
        |time: Option<Duration>| time.map_or(-1, |time| i64::try_from(time.as_millis()).unwrap_or(i64::MAX));
    let attempts = stats.deliveries.iter().map(|(deliveries, count)| ShareAttempts {
        deliveries: i32::from(*deliveries),
        records: records(*count),
    });
    SharePartitionFigures {
        held: records(stats.acquired),
        held_ms: ms(stats.oldest_lock_age),
        pausing: records(stats.backing_off),
        next_retry_ms: ms(stats.next_retry),
        dying: records(stats.dead_lettering),
        paused_ms: ms(stats.pause_remaining),
        attempts: attempts.collect(),
    }
}

/// Converts the wire format back to share partition statistics.
pub fn from_message(message: &SharePartitionFigures) -> ShareStats {
    let records = |count: i64| usize::try_from(count).unwrap_or(0);
    let time = |ms: i64| u64::try_from(ms).ok().map(Duration::from_millis);
    let attempts = message.attempts.iter().map(|attempts| {
        let deliveries = u16::try_from(attempts.deliveries).unwrap_or(u16::MAX);
        (deliveries, records(attempts.records))
    });
    ShareStats {
        acquired: records(message.held),
        oldest_lock_age: time(message.held_ms),
        backing_off: records(message.pausing),
        next_retry: time(message.next_retry_ms),
        dead_lettering: records(message.dying),
        pause_remaining: time(message.paused_ms),
        deliveries: attempts.collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sorted::SortedMap;

    #[test]
    fn stats_round_trip_through_message() {
        let stats = ShareStats {
            acquired: 3,
            oldest_lock_age: Some(Duration::from_millis(1500)),
            backing_off: 2,
            next_retry: Some(Duration::ZERO),
            dead_lettering: 1,
            pause_remaining: None,
            deliveries: SortedMap::from([(1, 4), (3, 2)]),
        };
        for stats in [stats, ShareStats::default()] {
            assert_eq!(from_message(&to_message(&stats)), stats);
        }
    }
}
