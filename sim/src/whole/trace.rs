//! The trace of a run: its events in order. All events are hashed (O42), and the most recent ones are retained
//! for the failure report.

use std::collections::VecDeque;
use std::fmt::Display;
use std::time::Duration;
use tokio::time::Instant;

/// The number of most recent trace lines retained for the failure report.
const TAIL_LINES_MAX: usize = 20;

/// The number of most recent key events (node faults and important log messages) retained for the failure
/// report.
const KEY_EVENTS_MAX: usize = 40;

const FNV_OFFSET_BASIS: u64 = 0xcbf2_9ce4_8422_2325;

/// The event trace of a run: hashes of its events, by which two runs are compared, and the most recent lines
/// for the failure report.
#[derive(Debug)]
pub struct RunTrace {
    started_at: Instant,
    /// The time of the last recorded event, relative to the start of the run.
    last_event_at: Duration,
    hash: u64,
    text_hash: u64,
    tail: VecDeque<String>,
    /// The most recent key events: node faults and the nodes' important log messages.
    key_events: VecDeque<String>,
    is_printing: bool,
}

impl RunTrace {
    /// Creates an empty trace that starts now. With `is_printing`, each line is printed as it is recorded.
    pub fn new(is_printing: bool) -> Self {
        Self {
            started_at: Instant::now(),
            last_event_at: Duration::ZERO,
            hash: FNV_OFFSET_BASIS,
            text_hash: FNV_OFFSET_BASIS,
            tail: VecDeque::new(),
            key_events: VecDeque::new(),
            is_printing,
        }
    }

    /// Records an event at the current simulated time.
    pub fn record(&mut self, event: impl Display) {
        self.last_event_at = self.started_at.elapsed();
        let line = timestamped_line(self.last_event_at, event);
        self.hash = fnv1a(self.hash, &hash_numbers(&line).to_le_bytes());
        self.text_hash = fnv1a(self.text_hash, line.as_bytes());
        self.push_line(line);
    }

    /// Records an event, and also retains it among the key events, which a failure report lists because they
    /// may explain the violation.
    pub fn record_key_event(&mut self, event: impl Display) {
        self.record(event);
        self.mark_last_as_key_event();
    }

    /// Records a node's log message. With `is_key_event`, also retains it among the events that a failure
    /// report lists as possible causes. Log messages are not hashed, so capturing them does not change the
    /// run's hash.
    pub fn record_node_log(&mut self, message: impl Display, is_key_event: bool) {
        let line = timestamped_line(self.elapsed(), message);
        self.push_line(line);
        if is_key_event {
            self.mark_last_as_key_event();
        }
    }

    /// Copies the most recent trace line to the key events, which a failure report lists as possible causes.
    /// Drops the oldest if there are already `KEY_EVENTS_MAX`.
    fn mark_last_as_key_event(&mut self) {
        if self.key_events.len() == KEY_EVENTS_MAX {
            self.key_events.pop_front();
        }
        self.key_events.extend(self.tail.back().cloned());
    }

    /// Returns the most recent key events: node faults and the nodes' important log messages.
    pub fn key_events(&self) -> Vec<String> {
        self.key_events.iter().cloned().collect()
    }

    fn push_line(&mut self, line: String) {
        if self.is_printing {
            println!("{line}");
        }
        if self.tail.len() == TAIL_LINES_MAX {
            self.tail.pop_front();
        }
        self.tail.push_back(line);
    }

    /// The hash of the order, the times and the numbers of all events so far. It ignores their wording, so it can show that
    /// a refactoring has not changed a run.
    pub const fn hash(&self) -> u64 {
        self.hash
    }

    /// The hash of the complete text of all events so far. It is comparable only between runs of the same build.
    pub const fn text_hash(&self) -> u64 {
        self.text_hash
    }

    /// Returns the simulated time since the start of the run.
    pub fn elapsed(&self) -> Duration {
        self.started_at.elapsed()
    }

    /// Returns the simulated time from the start of the run to the last event.
    pub const fn simulated(&self) -> Duration {
        self.last_event_at
    }

    /// Returns the most recent lines of the trace.
    pub fn tail(&self) -> Vec<String> {
        self.tail.iter().cloned().collect()
    }
}

/// Formats a trace line with its timestamp. Uses integers, because formatting a float would cost more than the
/// rest of tracing.
fn timestamped_line(at: Duration, text: impl Display) -> String {
    format!("{:>5}.{:06} {text}", at.as_secs(), at.subsec_micros())
}

fn fnv1a(hash: u64, bytes: &[u8]) -> u64 {
    bytes.iter().fold(hash, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3))
}

/// Hashes the numbers in a line. Their order does not count, because rewording a message may change it.
fn hash_numbers(line: &str) -> u64 {
    let numbers = line.as_bytes().split(|byte| !byte.is_ascii_digit()).filter(|digits| !digits.is_empty());
    numbers.map(|digits| fnv1a(FNV_OFFSET_BASIS, digits)).fold(0, u64::wrapping_add)
}

#[cfg(test)]
mod tests {
    use super::hash_numbers;

    #[test]
    fn the_hash_of_a_line_depends_on_its_numbers_and_not_on_its_wording() {
        let hash = hash_numbers("node 2 truncates at offset 17");
        assert_eq!(hash, hash_numbers("offset 17: truncation on broker 2"));
        assert_ne!(hash, hash_numbers("node 2 truncates at offset 18"));
        assert_ne!(hash, hash_numbers("node 21 truncates at offset 7"));
    }
}
