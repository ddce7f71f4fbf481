//! The uploader: a state machine for all of a replica's work with the object store, except client reads.
//!
//! It runs these jobs:
//!
//! - Upload (leader): read the manifest, read the log, write chunks, write a new manifest, and propose its
//!   pointer until the metadata contains it.
//! - Expiry (leader): read the manifest, drop the expired entries, write a new manifest, and propose its
//!   pointer.
//! - Producer snapshot (every replica): read the manifest, persist its producer snapshot, and then delete
//!   uploaded segments or restart the log at the end of the stored records.
//! - Download (elected replica): read the manifest, read the blocks, and append them to the log.
//!
//! An [`Uploader`] runs one job at a time, and a job has one [`UploaderTask`] in flight at a time. The host
//! calls [`Uploader::next_task`] under the cell's lock, executes the task without the lock, and passes the
//! outcome to [`Uploader::complete_task`], which may be slow.
//!
//! No progress survives a job, only the backoff after failures and the record of explicit requests and broken
//! manifests. [`choose`] derives the next job from the pointer, the log and the settings, so a new leader, a
//! restart and a failure all follow the same code path. Garbage collection removes the objects that an
//! abandoned job leaves in the store.

mod border;
mod choose;
mod download;
mod exchange;
mod expiry;
mod pieces;
mod proposal;
mod request;
mod rules;

pub use exchange::{Failure, Local, LocalLog, Rest, Task};
pub use request::{Request, Shortfall};
pub use rules::Rules;

use bytes::Bytes;
use highwater_core::ids::{Offset, TopicPartition};
use highwater_core::random::SplitMix64;
use highwater_core::replica::Replica;
use highwater_core::tier::{ObjectId, Pointer};
use highwater_core::time::{Instant, Now};
use std::fmt;
use std::time::Duration;

/// The number of attempts for each store request of a job that re-uploads the entire log. Also the number of
/// failed object reads after which a manifest counts as broken.
const ATTEMPTS_MAX: u32 = 4;

/// The delay before a job checks again whether the replica's pending disk operation has finished.
const DISK_PAUSE: Duration = Duration::from_millis(20);

/// A multi-step unit of the uploader's work, such as an upload, an expiry or a download.
trait Job: fmt::Debug + Send {
    /// Returns the job's next step. Runs under the cell's lock.
    fn next(&mut self, now: Now, local: &Local<'_>) -> Step;

    /// Handles the successful completion of the job's last task. `bytes` holds the data that the task read, and
    /// is empty for a write.
    fn done(&mut self, bytes: Bytes) -> Result<(), Failure>;

    /// Returns whether the job re-uploads an entire log, which the log cleaner must not modify in the meantime.
    fn is_rewriting(&self) -> bool {
        false
    }
}

/// The next action of an uploader job.
#[derive(Debug)]
enum Step {
    Do(Task),
    Wait(Instant),
    /// Replace this job with another one that continues from its result.
    Then(Box<dyn Job>),
    Done,
    /// Abandon the job, because it is no longer needed or its work is invalid. The next job of the same kind
    /// starts after a backoff.
    GiveUp,
    /// Abandon the job as with `Abandon`, and report this failure to the operator.
    Fail(Failure),
}

/// The category of an uploader job. Each category has its own backoff, so that repeated failures in one do not
/// delay the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// Brings the local replica in line with the pointer: downloads data or deletes uploaded segments.
    Following,
    /// Changes only the manifest pointer, without accessing the store.
    Pointing,
    Expiring,
    Uploading,
}

/// The backoff state of one kind of job: its consecutive failures, and the earliest time of its next start.
#[derive(Clone, Copy, Debug, Default)]
struct Pause {
    until: Instant,
    failures: u32,
}

/// The state machine for one replica's uploads, downloads and local deletions; see the [module](self).
#[derive(Debug)]
pub struct Uploader {
    partition: TopicPartition,
    random: SplitMix64,
    job: Option<(Kind, Box<dyn Job>)>,
    pauses: [Pause; 4],
    /// The last store request and the number of times that it has failed. Set only for a job that re-uploads
    /// the entire log, which would be expensive to restart.
    request: Option<(Task, u32)>,
    /// Whether the last task failed.
    has_failed: bool,
    wishes: Wishes,
    /// The id of the manifest that the pointer referenced when the current job started.
    list: Option<ObjectId>,
}

/// State that makes an uploader deviate from its settings: explicit upload requests and detected damage.
#[derive(Clone, Copy, Debug, Default)]
struct Wishes {
    /// Records before this offset are uploaded immediately, without waiting for a chunk to fill.
    until: Offset,
    /// The id of a manifest that references a missing or damaged object, and the number of times that this was
    /// detected.
    broken: Option<(ObjectId, u32)>,
    /// Whether the broken manifest may be replaced even if the local disk lacks some of its records, which are
    /// then lost.
    gives_up_cold: bool,
}

impl Wishes {
    /// Returns whether the pointer's manifest is confirmed to reference a missing or damaged object.
    fn is_broken(&self, pointer: &Pointer) -> bool {
        self.broken.is_some_and(|(list, times)| pointer.list == Some(list) && times >= ATTEMPTS_MAX)
    }
}

impl Uploader {
    /// Creates an idle uploader. `seed` determines the names of its objects, so no other process may use the
    /// same seed.
    pub const fn new(partition: TopicPartition, seed: u64) -> Self {
        Self {
            partition,
            random: SplitMix64::new(seed),
            job: None,
            pauses: [Pause { until: Instant::ZERO, failures: 0 }; 4],
            request: None,
            has_failed: false,
            wishes: Wishes { until: Offset::ZERO, broken: None, gives_up_cold: false },
            list: None,
        }
    }

    /// Registers an explicit upload request. The host must run the uploader afterwards.
    pub fn request(&mut self, request: Request) {
        self.wishes.until = self.wishes.until.max(request.until);
        if let Some(list) = request.replaces {
            self.wishes.broken = Some((list, ATTEMPTS_MAX));
            self.wishes.gives_up_cold = request.gives_up_cold;
        }
        // Clear the backoff, because the store may have recovered.
        self.pauses[Kind::Uploading as usize].until = Instant::ZERO;
    }

    /// Returns whether the uploader is re-uploading an entire log. The log cleaner should wait, because
    /// compaction would restart the upload.
    pub fn is_rewriting(&self) -> bool {
        self.job.as_ref().is_some_and(|(_, job)| job.is_rewriting())
    }

    /// Returns the next task for the host. If the previous task [has an outcome](UploaderTask::has_outcome),
    /// call [`Uploader::complete_task`] first.
    pub fn next(&mut self, now: Now, local: &Local<'_>) -> Task {
        assert_eq!(local.replica.partition(), self.partition, "an uploader belongs to one partition");
        if std::mem::take(&mut self.has_failed) {
            if let Some((task, failures)) = &mut self.request
                && *failures + 1 < ATTEMPTS_MAX
            {
                *failures += 1;
                return task.repeated().expect("only store requests are retained for a retry");
            }
            self.give_up(now, local.rules);
        }
        self.request = None;
        loop {
            let Some((kind, job)) = &mut self.job else {
                match choose::choose(now, local, &self.pauses, self.wishes, &mut self.random) {
                    Ok(chosen) => (self.job, self.list) = (Some(chosen), local.replica.pointer().list),
                    Err(rest) => return Task::Rest(rest),
                }
                continue;
            };
            match job.next(now, local) {
                Step::Do(task) => {
                    if job.is_rewriting() {
                        self.request = task.repeated().map(|task| (task, 0));
                    }
                    return task;
                }
                Step::Wait(until) => return Task::Rest(Rest { until: Some(until), after_bytes: None }),
                Step::Then(next) => *job = next,
                Step::Done => {
                    self.pauses[*kind as usize] = Pause::default();
                    self.job = None;
                }
                Step::GiveUp => self.give_up(now, local.rules),
                Step::Fail(failure) => {
                    self.give_up(now, local.rules);
                    return Task::Report(failure);
                }
            }
        }
    }

    /// Handles the outcome of the last task: the bytes that it read (empty for a write), or its failure. The
    /// host must report a returned error to the operator.
    pub fn done(&mut self, outcome: Result<Bytes, Failure>) -> Result<(), Failure> {
        let (_, job) = self.job.as_mut().expect("only a job has tasks with an outcome");
        let result = outcome.and_then(|bytes| job.done(bytes));
        self.has_failed = result.is_err();
        if let (Err(Failure::Object { .. }), Some(list)) = (&result, self.list) {
            let before = self.wishes.broken.filter(|(known, _)| *known == list);
            self.wishes.gives_up_cold &= before.is_some();
            self.wishes.broken = Some((list, before.map_or(1, |(_, times)| times.saturating_add(1))));
        }
        result
    }

    /// Ends the current job and backs off. Each consecutive failure doubles the backoff, and up to 20% of
    /// jitter spreads out the retries of different partitions.
    fn give_up(&mut self, now: Now, rules: &Rules) {
        let Some((kind, _)) = self.job.take() else { return };
        let pause = &mut self.pauses[kind as usize];
        let length = rules.backoff.saturating_mul(1 << pause.failures.min(16)).min(rules.backoff_max);
        let jitter = length / 500 * (self.random.next_u64() % 100) as u32;
        pause.until = now.mono + (length + jitter).max(Duration::from_millis(1));
        pause.failures += 1;
    }
}

/// Returns the first offset of the replica's log that has not been uploaded yet.
pub fn first_pending(replica: &Replica) -> Offset {
    let pointer = replica.pointer();
    if pointer.has_records() || pointer.is_tiered() {
        pointer.end.max(replica.local_start())
    } else {
        replica.local_start()
    }
}

#[cfg(test)]
mod tests;
