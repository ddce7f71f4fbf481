//! Reads finished segments again while nobody asks for them, so that damage is found as long as another replica has the
//! records.
//!
//! A pass goes over the logs of all partitions, a piece at a time, with a rest behind each that keeps the pace at
//! `highwater.scrub.bytes.per.second`. The next pass begins `highwater.scrub.interval.ms` after this one began. What is
//! read here is not kept in memory.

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

/// The longest rest while there is nothing to do: the pace may be set meanwhile.
const REST_MAX: Duration = Duration::from_secs(30);

/// The least that is read at once, however slow the pace and however small `highwater.scrub.read.bytes.max`.
const READ_BYTES_MIN: u64 = 1024;

/// The worker.
#[derive(Debug)]
pub(crate) struct Scrubber {
    shell: Arc<Shell>,
    view: Arc<View>,
    state: Mutex<State>,
    bell: Bell,
}

#[derive(Debug, Default)]
struct State {
    /// When the next pass begins.
    next_pass: Option<Instant>,
    /// The logs that this pass has still to read.
    waiting: VecDeque<Weak<Partition>>,
    reading: Option<(Weak<Partition>, Scrub)>,
}

impl Scrubber {
    /// For the partitions that this view knows.
    pub(crate) fn new(shell: Arc<Shell>, view: Arc<View>) -> Self {
        Self { shell, view, state: Mutex::default(), bell: Bell::new() }
    }

    /// What wakes the worker.
    pub(crate) const fn bell(&self) -> &Bell {
        &self.bell
    }
}

impl Worker for Scrubber {
    fn turn(&self) -> Option<Duration> {
        let config = self.view.broker_config();
        let pace = u64::try_from(config.scrub_bytes_per_second).unwrap_or(0);
        // With a short interval, a new pace must be noticed well before a pass would be due.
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
        // Eight reads a second, but none so small that the seek costs more than the read.
        let bytes_max = u64::from(config.upkeep.scrub_read_bytes_max);
        let piece_bytes = (pace / 8).clamp(bytes_max / 16, bytes_max).max(READ_BYTES_MIN);
        let read = state.step(piece_bytes, &self.shell.integrity);
        if !state.is_busy() {
            self.shell.integrity.pass_ended(self.shell.clock.now().wall);
        }
        // At a pace beyond what the disk gives there is no rest, and a node that stops waits for a piece at most.
        let took = self.shell.clock.mono().since(now);
        let due = Duration::from_micros(read.saturating_mul(1_000_000) / pace);
        Some(due.saturating_sub(took).max(Duration::from_millis(1)))
    }
}

impl State {
    fn is_busy(&self) -> bool {
        self.reading.is_some() || !self.waiting.is_empty()
    }

    /// Begins a pass. Not always with the same log: a node that is often restarted comes to all of them in time.
    fn begin(&mut self, view: &View, now: Instant) {
        self.next_pass = Some(now + view.broker_config().upkeep.scrub_interval);
        self.waiting = view.partition_table().all().iter().map(Arc::downgrade).collect();
        if !self.waiting.is_empty() {
            let first = usize::try_from(view.clock().now().wall.0 / 1000).unwrap_or(0) % self.waiting.len();
            self.waiting.rotate_left(first);
        }
    }

    /// Reads a piece. How many bytes it had.
    fn step(&mut self, piece_bytes: u64, integrity: &Integrity) -> u64 {
        let Some((partition, mut scrub)) = self.reading.take().or_else(|| self.next_log()) else { return 0 };
        let Some(served) = partition.upgrade() else { return 0 };
        let read = scrub.step(piece_bytes).unwrap_or_else(|error| {
            match error {
                LogError::Corrupt(suspect) => served.examine(&suspect),
                // A log that is being deleted, or a process without descriptors: the next pass comes here again.
                error => tracing::debug!(topic = %served.topic(), %error, "a segment was not read again"),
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

/// The next finished segment of a partition. A broken cell, and a log that was given up, have none.
fn next_segment(partition: &Partition, from: Offset) -> Option<Scrub> {
    partition.with_log(|log| if log.is_deleted() { None } else { log.scrub(from) }).ok().flatten()
}
