//! Rereads sealed segments in the background, so that damage is found while another replica still has the
//! records.
//!
//! A pass covers the logs of all partitions in small reads, with a pause after each read that limits the rate
//! to `highwater.scrub.bytes.per.second`. Passes start `highwater.scrub.interval.ms` apart. The scrubbed bytes
//! are not cached in memory.

use crate::partition::{Partition, PartitionShell};
use crate::runtime::background::{BackgroundWorker, WorkerNotifier};
use crate::storage::integrity::IntegrityStats;
use crate::storage::log::{LogError, SegmentScrub};
use crate::view::NodeView;
use highwater_core::ids::Offset;
use highwater_core::time::Instant;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The longest idle sleep of the scrubber, the worker that rereads segments to detect damage. The limit lets it
/// notice a change of `highwater.scrub.bytes.per.second`.
const IDLE_SLEEP_MAX: Duration = Duration::from_secs(30);

/// The minimum number of bytes that the scrubber reads at once when it checks a segment for damage. It applies
/// regardless of the configured rate and of `highwater.scrub.read.bytes.max`.
const READ_BYTES_MIN: u64 = 1024;

/// The background worker that rereads the sealed segments of all partitions to detect damage.
#[derive(Debug)]
pub(crate) struct Scrubber {
    shell: Arc<PartitionShell>,
    view: Arc<NodeView>,
    state: Mutex<ScrubberState>,
    notifier: WorkerNotifier,
}

#[derive(Debug, Default)]
struct ScrubberState {
    /// The earliest start of the next pass that rereads all sealed segments to detect damage. `None` until the
    /// worker first runs with scrubbing enabled.
    next_pass: Option<Instant>,
    /// The partitions whose sealed segments the current pass has not started to check for damage yet.
    pending: VecDeque<Weak<Partition>>,
    current: Option<(Weak<Partition>, SegmentScrub)>,
}

impl Scrubber {
    /// Creates the background worker that rereads this node's sealed segments to detect damage. It looks up the
    /// partitions in `view`; `shell` provides the clock and the damage statistics.
    pub(crate) fn new(shell: Arc<PartitionShell>, view: Arc<NodeView>) -> Self {
        Self { shell, view, state: Mutex::default(), notifier: WorkerNotifier::new() }
    }

    /// Returns the notifier that wakes the scrubber.
    pub(crate) const fn notifier(&self) -> &WorkerNotifier {
        &self.notifier
    }
}

impl BackgroundWorker for Scrubber {
    fn run_once(&self) -> Option<Duration> {
        let config = self.view.broker_config();
        let rate = u64::try_from(config.scrub_bytes_per_second).unwrap_or(0);
        // With a short scrub interval, a new rate must be noticed well before a pass would be due.
        let sleep_max = IDLE_SLEEP_MAX.min(config.maintenance.scrub_interval / 5);
        if rate == 0 {
            return Some(sleep_max);
        }
        let mut state = self.state.lock();
        let now = self.shell.clock.mono();
        if !state.is_busy() {
            let next = *state.next_pass.get_or_insert(now + config.maintenance.scrub_initial_delay);
            if next > now {
                return Some(next.since(now).min(sleep_max));
            }
            state.start_pass(&self.view, now);
        }
        // Aim for eight reads per second, but none so small that the seek costs more than the read.
        let bytes_max = u64::from(config.maintenance.scrub_read_bytes_max);
        let read_bytes = (rate / 8).clamp(bytes_max / 16, bytes_max).max(READ_BYTES_MIN);
        let read = state.step(read_bytes, &self.shell.integrity);
        if !state.is_busy() {
            self.shell.integrity.record_scrub_pass(self.shell.clock.now().wall);
        }
        // If the rate exceeds the disk's speed there is no pause, and a stopping node waits for at most one
        // read.
        let elapsed = self.shell.clock.mono().since(now);
        let target_duration = Duration::from_micros(read.saturating_mul(1_000_000) / rate);
        Some(target_duration.saturating_sub(elapsed).max(Duration::from_millis(1)))
    }
}

impl ScrubberState {
    fn is_busy(&self) -> bool {
        self.current.is_some() || !self.pending.is_empty()
    }

    /// Starts a pass that rereads the sealed segments of all logs to detect damage, and schedules the next
    /// pass. The first log varies with the time, so that a node that restarts often eventually checks all logs.
    fn start_pass(&mut self, view: &NodeView, now: Instant) {
        self.next_pass = Some(now + view.broker_config().maintenance.scrub_interval);
        self.pending = view.partition_table().all().iter().map(Arc::downgrade).collect();
        if !self.pending.is_empty() {
            let first = usize::try_from(view.clock().now().wall.0 / 1000).unwrap_or(0) % self.pending.len();
            self.pending.rotate_left(first);
        }
    }

    /// Rereads about `read_bytes` of the current segment to detect damage, and moves to the next segment at its
    /// end. Reports suspected damage to the partition. Returns the number of bytes verified, and adds it to the
    /// statistics in `integrity`.
    fn step(&mut self, read_bytes: u64, integrity: &IntegrityStats) -> u64 {
        let Some((partition, mut scrub)) = self.current.take().or_else(|| self.next_log()) else { return 0 };
        let Some(live_partition) = partition.upgrade() else { return 0 };
        let read = scrub.step(read_bytes).unwrap_or_else(|error| {
            match error {
                LogError::Corrupt(suspect) => live_partition.verify_corruption(&suspect),
                // The log is being deleted, or the process is out of file descriptors. The next pass retries
                // the segment.
                error => {
                    tracing::debug!(topic = %live_partition.topic(), %error, "failed to scrub a segment");
                }
            }
            0
        });
        integrity.scrubbed_bytes.fetch_add(read, Relaxed);
        self.current = match scrub.is_done() {
            true => next_segment(&live_partition, scrub.next_base()).map(|next| (partition, next)),
            false => Some((partition, scrub)),
        };
        read
    }

    fn next_log(&mut self) -> Option<(Weak<Partition>, SegmentScrub)> {
        while let Some(partition) = self.pending.pop_front() {
            if let Some(scrub) =
                partition.upgrade().and_then(|live_partition| next_segment(&live_partition, Offset::ZERO))
            {
                return Some((partition, scrub));
            }
        }
        None
    }
}

/// Prepares to check the partition's first sealed segment at or after `from` for damage. Returns `None` if
/// there is no such segment, the partition has panicked, or the log is deleted.
fn next_segment(partition: &Partition, from: Offset) -> Option<SegmentScrub> {
    partition.with_log(|log| if log.is_deleted() { None } else { log.scrub(from) }).ok().flatten()
}
