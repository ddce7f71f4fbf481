//! Finds damage that has occurred after this process wrote or verified a batch. The log trusts such batches,
//! and does not verify them before a read.
//!
//! - Uploads, dead letters and coordinator loads have the batches in memory, so they verify every read
//!   ([`Partition::read_verified`]). Otherwise an upload or a dead letter would store damaged records under a
//!   new, valid checksum. The batches for a share group are verified in the same way.
//! - Consumers and followers receive the batches straight from the file, and verify them themselves. If one
//!   of them does not advance ([`ReaderProgress`](highwater_core::fetch::ReaderProgress)), the
//!   [`RecheckWorker`] verifies the batches that it was sent ([`Partition::recheck`]).

use super::Partition;
use crate::runtime::background::{BackgroundWorker, WorkerNotifier};
use crate::runtime::clock::Clock;
use crate::storage::log::{FileRegion, ReadPriority, find_corruption, read_regions};
use bytes::Bytes;
use highwater_core::fetch::{RecheckCause, SentBatches};
use highwater_core::time::Instant;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::io;
use std::sync::Weak;
use std::time::Duration;

/// The rate at which a node rechecks batches. Most suspects are intact, because every consumer that pauses,
/// seeks or exits causes some, so rechecks must not compete with clients for the disk or the CPU.
const RECHECK_BYTES_PER_SECOND: u64 = 16 * 1024 * 1024;

/// The minimum size that a recheck counts as, because even a small read may cost a seek.
const RECHECK_BYTES_MIN: u64 = 64 * 1024;

/// The maximum number of waiting rechecks for each [`RecheckCause`].
const QUEUED_RECHECKS_MAX: usize = 16_384;

impl Partition {
    /// Reads `regions`, which the log has planned for one read, and verifies the checksum of each complete
    /// batch. May block on the disk.
    ///
    /// # Errors
    /// Fails if a file cannot be read or a batch is corrupt. The partition has then already handled the
    /// corrupt batch, so the next attempt stops before it or finds that another replica has taken over.
    pub(crate) fn read_verified(&self, regions: &[FileRegion]) -> io::Result<Bytes> {
        self.read_verified_with(regions, ReadPriority::Foreground)
    }

    /// Like [`Partition::read_verified`], with the given priority.
    pub(super) fn read_verified_with(
        &self,
        regions: &[FileRegion],
        priority: ReadPriority,
    ) -> io::Result<Bytes> {
        let bytes = read_regions(regions, priority)?;
        let Some(suspect) = find_corruption(regions, &bytes) else { return Ok(bytes) };
        self.verify_corruption(&suspect);
        Err(io::Error::new(io::ErrorKind::InvalidData, suspect.cause))
    }

    /// Has the node's [`RecheckWorker`] verify `batches`, which a reader may have found corrupt.
    pub(crate) fn recheck(&self, batches: SentBatches, cause: RecheckCause) {
        self.shell.rechecks.enqueue(Recheck { partition: self.me.clone(), batches }, cause);
    }

    fn verify_batches(&self, SentBatches { offset, bytes, .. }: SentBatches) -> io::Result<()> {
        let plan =
            self.read_with_retry(|| Ok(self.with_log(|log| log.read(offset, bytes, log.end(), true))?));
        let plan = plan.map_err(|code| io::Error::other(code.name()))?;
        self.read_verified(&plan.regions).map(drop)
    }
}

/// The background worker that verifies suspect batches, at most [`RECHECK_BYTES_PER_SECOND`].
#[derive(Debug)]
pub struct RecheckWorker {
    clock: Clock,
    notifier: WorkerNotifier,
    queues: Mutex<RecheckQueues>,
}

#[derive(Debug, Default)]
struct RecheckQueues {
    /// These have priority, because their readers are waiting for a repair.
    repeated: VecDeque<Recheck>,
    abandoned: VecDeque<Recheck>,
    /// The end of the pause that the last recheck requires.
    paused_until: Option<Instant>,
    /// Whether a recheck has been dropped since both queues were last empty. Limits the log to one warning.
    has_overflowed: bool,
}

#[derive(Debug)]
struct Recheck {
    partition: Weak<Partition>,
    batches: SentBatches,
}

impl RecheckWorker {
    pub(crate) fn new(clock: Clock) -> Self {
        Self { clock, notifier: WorkerNotifier::new(), queues: Mutex::default() }
    }

    /// Returns the notifier that wakes the worker.
    pub(crate) const fn notifier(&self) -> &WorkerNotifier {
        &self.notifier
    }

    /// Queues a recheck, unless its queue is full. The damage is then found when a reader next fails to advance,
    /// or by the scrubber.
    fn enqueue(&self, recheck: Recheck, cause: RecheckCause) {
        let mut queues = self.queues.lock();
        let was_idle = queues.repeated.is_empty() && queues.abandoned.is_empty();
        let queue = match cause {
            RecheckCause::RepeatedFetch => &mut queues.repeated,
            RecheckCause::AbandonedResponse => &mut queues.abandoned,
        };
        if queue.len() >= QUEUED_RECHECKS_MAX {
            if !std::mem::replace(&mut queues.has_overflowed, true) {
                tracing::warn!(
                    "too many suspect batches are waiting for verification; further ones are left to their next reader or the scrubber"
                );
            }
            return;
        }
        queue.push_back(recheck);
        if was_idle {
            queues.has_overflowed = false;
        }
        drop(queues);
        if was_idle {
            self.notifier.notify();
        }
    }
}

impl BackgroundWorker for RecheckWorker {
    fn run_once(&self) -> Option<Duration> {
        let now = self.clock.mono();
        let mut queues = self.queues.lock();
        if let Some(until) = queues.paused_until.filter(|until| now < *until) {
            return Some(until.since(now));
        }
        let Recheck { partition, batches } =
            queues.repeated.pop_front().or_else(|| queues.abandoned.pop_front())?;
        let charged_bytes = (batches.bytes as u64).max(RECHECK_BYTES_MIN);
        let pause = Duration::from_micros(charged_bytes * 1_000_000 / RECHECK_BYTES_PER_SECOND);
        queues.paused_until = Some(now + pause);
        drop(queues);
        if let Some(partition) = partition.upgrade()
            && let Err(error) = partition.verify_batches(batches)
        {
            // The partition has already logged any confirmed damage as an error.
            tracing::debug!(topic = %partition.topic, %error, "suspect batches failed verification");
        }
        Some(pause)
    }
}
