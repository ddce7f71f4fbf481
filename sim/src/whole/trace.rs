//! What happened in a run, in order: hashed whole (O42), and its end kept for the report of a failure.

use std::collections::VecDeque;
use std::fmt::Display;
use std::time::Duration;
use tokio::time::Instant;

/// How many of the last lines are kept.
const KEPT_MAX: usize = 20;

/// How many of the lines are kept that tell the story.
const STORY_MAX: usize = 40;

/// The events of a run.
#[derive(Debug)]
pub struct Trace {
    begun: Instant,
    /// When the last event was noted, from the begin.
    last: Duration,
    hash: u64,
    kept: VecDeque<String>,
    /// What went wrong with nodes, and what they said of it.
    story: VecDeque<String>,
    is_printing: bool,
}

impl Trace {
    /// An empty trace that begins now. `is_printing` shows every line as it is noted.
    pub fn new(is_printing: bool) -> Self {
        Self {
            begun: Instant::now(),
            last: Duration::ZERO,
            hash: 0xcbf2_9ce4_8422_2325,
            kept: VecDeque::new(),
            story: VecDeque::new(),
            is_printing,
        }
    }

    /// Notes an event at the present simulated time.
    pub fn note(&mut self, event: impl Display) {
        self.last = self.begun.elapsed();
        let line = timed(self.last, event);
        for byte in line.bytes() {
            self.hash = (self.hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3);
        }
        self.show(line);
    }

    /// Notes an event that may explain a later complaint.
    pub fn tell(&mut self, event: impl Display) {
        self.note(event);
        self.remember();
    }

    /// Notes what a node said of what happens; `is_grave` if it may explain a later complaint. The hash is that of a run in
    /// which nobody listens.
    pub fn hear(&mut self, message: impl Display, is_grave: bool) {
        let line = timed(self.elapsed(), message);
        self.show(line);
        if is_grave {
            self.remember();
        }
    }

    /// The last line belongs to the story.
    fn remember(&mut self) {
        if self.story.len() == STORY_MAX {
            self.story.pop_front();
        }
        self.story.extend(self.kept.back().cloned());
    }

    /// What went wrong with nodes, and what they said of it.
    pub fn story(&self) -> Vec<String> {
        self.story.iter().cloned().collect()
    }

    fn show(&mut self, line: String) {
        if self.is_printing {
            println!("{line}");
        }
        if self.kept.len() == KEPT_MAX {
            self.kept.pop_front();
        }
        self.kept.push_back(line);
    }

    /// FNV-1a over all lines so far.
    pub const fn hash(&self) -> u64 {
        self.hash
    }

    /// The simulated time since the beginning.
    pub fn elapsed(&self) -> Duration {
        self.begun.elapsed()
    }

    /// The simulated time up to the last event.
    pub const fn simulated(&self) -> Duration {
        self.last
    }

    /// The last lines.
    pub fn tail(&self) -> Vec<String> {
        self.kept.iter().cloned().collect()
    }
}

/// A line of the trace. Formatting the time as a float would take longer than all the rest.
fn timed(at: Duration, text: impl Display) -> String {
    format!("{:>5}.{:06} {text}", at.as_secs(), at.subsec_micros())
}
