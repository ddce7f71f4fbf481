//! The trace of a run: a hash of all events, which shows that the same seed produces the same run (O42). When a
//! run is replayed for a report, the trace also keeps the key events, which may explain a violation, as text.

use super::queue::{SECOND, SimTime};
use std::fmt::{Display, Write};

/// The hash of a run's events and, if recording is enabled, a line of text for each event that may explain a
/// violation.
#[derive(Debug)]
pub(crate) struct RunTrace {
    hash: u64,
    is_recording: bool,
    lines: Vec<String>,
}

/// The number of most recent lines of text that the trace always retains. Older ones may be dropped, because
/// the end of a run matters most.
const LINES_MAX: usize = 20_000;

impl RunTrace {
    pub(crate) const fn new(is_recording: bool) -> Self {
        Self { hash: 0xcbf2_9ce4_8422_2325, is_recording, lines: Vec::new() }
    }

    /// Mixes an event, encoded as two integers, into the trace hash.
    pub(crate) fn mix(&mut self, values: [u64; 2]) {
        for value in values {
            let mixed = (self.hash ^ value).wrapping_mul(0x9e37_79b9_7f4a_7c15);
            self.hash = mixed ^ (mixed >> 29);
        }
    }

    /// Records a line of text about an event that may help to explain a violation. Does nothing unless
    /// recording is enabled.
    pub(crate) fn record_key_event(&mut self, now: SimTime, actor: impl Display, event: impl Display) {
        if !self.is_recording {
            return;
        }
        if self.lines.len() >= 2 * LINES_MAX {
            self.lines.drain(..LINES_MAX);
        }
        let mut line = String::new();
        let (seconds, micros) = (now / SECOND, now % SECOND / 1000);
        write!(line, "{seconds:>4}.{micros:06}  {actor:<9} {event}")
            .expect("writing to a string cannot fail");
        self.lines.push(line);
    }

    /// Whether the trace records events as lines of text, in addition to hashing them.
    pub(crate) const fn is_recording(&self) -> bool {
        self.is_recording
    }

    pub(crate) const fn hash(&self) -> u64 {
        self.hash
    }

    pub(crate) fn into_lines(self) -> Vec<String> {
        self.lines
    }
}
