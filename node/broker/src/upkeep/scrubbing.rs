//! Reads finished segments again while nobody asks for them, so that damage is found as long as another replica has the
//! records.
//!
//! A pass goes over the logs of all partitions, a piece at a time, with a rest behind each that keeps the pace at
//! `highwater.scrub.bytes.per.second`. Then it rests for a day. What is read here is not kept in memory.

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

/// After a start others have work for the disk.
const FIRST_PASS_AFTER: Duration = Duration::from_millis(if cfg!(sim) { 300 } else { 300_000 });

/// The least time between the beginnings of two passes.
const PASS_INTERVAL: Duration = Duration::from_millis(if cfg!(sim) { 5000 } else { 24 * 3_600_000 });

/// How long to rest while there is nothing to do: the pace may be set meanwhile.
const REST_MAX: Duration = Duration::from_secs(if cfg!(sim) { 1 } else { 30 });

/// The most and the least that is read at once.
const PIECE_BYTES: (u64, u64) = if cfg!(sim) { (1 << 10, 4 << 10) } else { (64 << 10, 1 << 20) };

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
        let pace = u64::try_from(self.view.broker_config().scrub_bytes_per_second).unwrap_or(0);
        if pace == 0 {
            return Some(REST_MAX);
        }
        let mut state = self.state.lock();
        let now = self.shell.clock.mono();
        if !state.is_busy() {
            let next = *state.next_pass.get_or_insert(now + FIRST_PASS_AFTER);
            if next > now {
                return Some(next.since(now).min(REST_MAX));
            }
            state.begin(&self.view, now);
        }
        let piece_bytes = (pace / 8).clamp(PIECE_BYTES.0, PIECE_BYTES.1);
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
        self.next_pass = Some(now + PASS_INTERVAL);
        self.waiting = view.registry().all().iter().map(Arc::downgrade).collect();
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
