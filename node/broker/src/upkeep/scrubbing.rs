//! Rereads sealed segments in the background, so that damage is found while another replica still has the
//! records.
//!
//! A pass covers the logs of all partitions in small reads, with a pause after each read that limits the rate
//! to `highwater.scrub.bytes.per.second`. Passes start `highwater.scrub.interval.ms` apart. The scrubbed bytes
//! are not cached in memory.

use crate::partition::{Partition, Shell};
use crate::runtime::background::{Bell, Worker};
use crate::storage::integrity::Integrity;
use crate::storage::log::{LogError, Scrub};
use crate::view::View;
use highwater_core::ids::Offset;
use highwater_core::sync::Mutex;
use highwater_core::time::Instant;
use std::collections::VecDeque;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The longest sleep of an idle scrubber, so that it notices a change of the scrub rate.
const REST_MAX: Duration = Duration::from_secs(30);

/// The minimum size of one scrub read, regardless of the scrub rate and of `highwater.scrub.read.bytes.max`.
const READ_BYTES_MIN: u64 = 1024;

/// The background worker that rereads the sealed segments of all partitions to detect damage.
#[derive(Debug)]
pub(crate) struct Scrubber {
    shell: Arc<Shell>,
    view: Arc<View>,
    state: Mutex<State>,
    bell: Bell,
}

#[derive(Debug, Default)]
struct State {
    /// The time at which the next scrub pass starts.
    next_pass: Option<Instant>,
    /// The partitions that the current pass has yet to read.
    waiting: VecDeque<Weak<Partition>>,
    reading: Option<(Weak<Partition>, Scrub)>,
}

impl Scrubber {
    /// Creates a scrubber for the partitions in `view`.
    pub(crate) fn new(shell: Arc<Shell>, view: Arc<View>) -> Self {
        Self { shell, view, state: Mutex::default(), bell: Bell::new() }
    }

    /// Returns the notifier that wakes the scrubber.
    pub(crate) const fn bell(&self) -> &Bell {
        &self.bell
    }
}

impl Worker for Scrubber {
    fn turn(&self) -> Option<Duration> {
        let config = self.view.broker_config();
        let pace = u64::try_from(config.scrub_bytes_per_second).unwrap_or(0);
        // With a short scrub interval, a new rate must be noticed well before a pass would be due.
        let rest_max = REST_MAX.min(config.upkeep.scrub_interval / 5);
        if pace == 0 {
            return Some(rest_max);
        }
        let mut state = self.state.lock();
        let now = self.shell.clock.mono();
        if !state.is_busy() {
            let next = *state.next_pass.get_or_insert(now + config.upkeep.scrub_initial_delay);
            if next > now {
                return Some(next.since(now).min(rest_max));
            }
            state.begin(&self.view, now);
        }
        // Aim for eight reads per second, but none so small that the seek costs more than the read.
        let bytes_max = u64::from(config.upkeep.scrub_read_bytes_max);
        let piece_bytes = (pace / 8).clamp(bytes_max / 16, bytes_max).max(READ_BYTES_MIN);
        let read = state.step(piece_bytes, &self.shell.integrity);
        if !state.is_busy() {
            self.shell.integrity.pass_ended(self.shell.clock.now().wall);
        }
        // If the rate exceeds the disk's speed there is no pause, and a stopping node waits for at most one
        // read.
        let took = self.shell.clock.mono().since(now);
        let due = Duration::from_micros(read.saturating_mul(1_000_000) / pace);
        Some(due.saturating_sub(took).max(Duration::from_millis(1)))
    }
}

impl State {
    fn is_busy(&self) -> bool {
        self.reading.is_some() || !self.waiting.is_empty()
    }

    /// Starts a scrub pass. The first log varies with the time, so that a node that restarts often eventually
    /// scrubs all logs.
    fn begin(&mut self, view: &View, now: Instant) {
        self.next_pass = Some(now + view.broker_config().upkeep.scrub_interval);
        self.waiting = view.partition_table().all().iter().map(Arc::downgrade).collect();
        if !self.waiting.is_empty() {
            let first = usize::try_from(view.clock().now().wall.0 / 1000).unwrap_or(0) % self.waiting.len();
            self.waiting.rotate_left(first);
        }
    }

    /// Scrubs about `read_bytes` of the current segment, and moves to the next segment at its end. Returns the
    /// number of bytes verified.
    fn step(&mut self, piece_bytes: u64, integrity: &Integrity) -> u64 {
        let Some((partition, mut scrub)) = self.reading.take().or_else(|| self.next_log()) else { return 0 };
        let Some(served) = partition.upgrade() else { return 0 };
        let read = scrub.step(piece_bytes).unwrap_or_else(|error| {
            match error {
                LogError::Corrupt(suspect) => served.examine(&suspect),
                // The log is being deleted, or the process is out of file descriptors. The next pass retries
                // the segment.
                error => tracing::debug!(topic = %served.topic(), %error, "failed to scrub a segment"),
            }
            0
        });
        integrity.scrubbed_bytes.fetch_add(read, Relaxed);
        self.reading = match scrub.is_done() {
            true => next_segment(&served, scrub.next()).map(|next| (partition, next)),
            false => Some((partition, scrub)),
        };
        read
    }

    fn next_log(&mut self) -> Option<(Weak<Partition>, Scrub)> {
        while let Some(partition) = self.waiting.pop_front() {
            if let Some(scrub) = partition.upgrade().and_then(|served| next_segment(&served, Offset::ZERO)) {
                return Some((partition, scrub));
            }
        }
        None
    }
}

/// Starts a scrub of the partition's first sealed segment at or after `from`. Returns `None` if there is none,
/// the cell has failed, or the log is deleted.
fn next_segment(partition: &Partition, from: Offset) -> Option<Scrub> {
    partition.with_log(|log| if log.is_deleted() { None } else { log.scrub(from) }).ok().flatten()
}
