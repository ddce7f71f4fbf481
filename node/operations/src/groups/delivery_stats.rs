//! Delivery stats of a share group: records in flight, delivery attempts and pending retries.

use super::lag::duration;
use crate::words::count;
use highwater_core::share::ShareStats;
use highwater_core::sorted::SortedMap;
use serde::Serialize;
use std::time::Duration;

/// The maximum length of a histogram bar.
const BAR_MAX: usize = 40;

/// The stats of one partition or of a whole group. They exclude finished records.
#[derive(Clone, Debug, Default, Serialize)]
pub struct DeliveryStats {
    /// Records that members have acquired.
    in_flight: usize,
    /// The age of the oldest acquisition lock; `null` if there is none.
    in_flight_seconds: Option<f64>,
    /// Records that are backing off before their next attempt.
    retrying: usize,
    /// The time until the first of those records is available again.
    next_retry_seconds: Option<f64>,
    /// Failed records whose dead letters are not stored yet.
    #[serde(rename = "letters_due")]
    pending_dead_letters: usize,
    /// The remaining time for which delivery is paused, because the group gave up on too many records.
    paused_seconds: Option<f64>,
    /// How many records were delivered once, twice and so on.
    attempts: SortedMap<u16, usize>,
}

impl From<&ShareStats> for DeliveryStats {
    fn from(stats: &ShareStats) -> Self {
        let seconds = |time: Option<Duration>| time.map(|time| time.as_secs_f64());
        Self {
            in_flight: stats.acquired,
            in_flight_seconds: seconds(stats.oldest_lock_age),
            retrying: stats.backing_off,
            next_retry_seconds: seconds(stats.next_retry),
            pending_dead_letters: stats.dead_lettering,
            paused_seconds: seconds(stats.pause_remaining),
            attempts: stats.deliveries.clone(),
        }
    }
}

impl DeliveryStats {
    /// The cells of a partition's row.
    pub fn cells(&self) -> [String; 4] {
        let seconds = |seconds: Option<f64>| seconds.map_or_else(|| "-".to_owned(), |at| duration(Some(at)));
        [
            self.in_flight.to_string(),
            seconds(self.in_flight_seconds),
            self.retrying.to_string(),
            seconds(self.next_retry_seconds),
        ]
    }

    /// Formats the summary of a whole group.
    pub fn lines(&self) -> String {
        let records = |n: usize| count(n as u64, "record", "records");
        let mut text = format!("{} in flight", records(self.in_flight));
        if let Some(seconds) = self.in_flight_seconds {
            text.push_str(&format!(", the oldest for {}", duration(Some(seconds))));
        }
        if let Some(seconds) = self.next_retry_seconds {
            let waiting = count(self.retrying as u64, "record waits", "records wait");
            text.push_str(&format!(
                "; {waiting} for another attempt, the next in {}",
                duration(Some(seconds))
            ));
        }
        text.push('\n');
        if self.pending_dead_letters > 0 {
            let records = count(self.pending_dead_letters as u64, "record is", "records are");
            text.push_str(&format!("{records} given up, and the dead-letter records are not stored yet\n"));
        }
        if let Some(seconds) = self.paused_seconds {
            let left = duration(Some(seconds));
            text.push_str(&format!("it pauses for {left} more, because it gave up too many records\n"));
        }
        text
    }

    /// Draws a histogram of delivery attempts; `None` if no unfinished record has been delivered.
    pub fn histogram(&self) -> Option<String> {
        let most = self.attempts.values().copied().max().filter(|most| *most > 0)?;
        let width = most.to_string().len().max("RECORDS".len());
        let mut text = format!("ATTEMPTS  {:>width$}\n", "RECORDS");
        for (attempts, records) in &self.attempts {
            let bar = "#".repeat((records * BAR_MAX).div_ceil(most));
            text.push_str(&format!("{attempts:>8}  {records:>width$}  {bar}\n"));
        }
        Some(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delivery_stats_are_formatted() {
        let seconds = |n| Some(Duration::from_secs(n));
        let stats = ShareStats {
            acquired: 1,
            oldest_lock_age: seconds(65),
            backing_off: 2,
            next_retry: seconds(3),
            dead_lettering: 1,
            pause_remaining: seconds(40),
            deliveries: SortedMap::from([(1, 80), (3, 1)]),
        };
        let work = DeliveryStats::from(&stats);
        assert_eq!(
            work.lines(),
            "1 record in flight, the oldest for 1 min 5 s; 2 records wait for another attempt, the next in 3.0 s\n\
             1 record is given up, and the dead-letter records are not stored yet\n\
             it pauses for 40.0 s more, because it gave up too many records\n"
        );
        let bar = "#".repeat(BAR_MAX);
        let histogram = format!("ATTEMPTS  RECORDS\n       1       80  {bar}\n       3        1  #\n");
        assert_eq!(work.histogram(), Some(histogram));
        assert_eq!(work.cells(), ["1", "1 min 5 s", "2", "3.0 s"]);
        let nothing = DeliveryStats::default();
        assert_eq!((nothing.lines().as_str(), nothing.histogram()), ("0 records in flight\n", None));
        assert_eq!(nothing.cells(), ["0", "-", "0", "-"]);
    }
}
