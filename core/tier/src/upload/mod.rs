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
//! - Placeholder scan (every replica): read the manifest and its pages, to find local records that the store lacks.
//! - Rewrite (leader): upload such records, those of a lost chunk, or those of several small chunks as one chunk, write
//!   a manifest that lists it, and propose its pointer.
//! - Download (elected replica): read the manifest, read the blocks, and append them to the log.
//!
//! An [`Uploader`] runs one job at a time, and a job has one [`UploaderTask`] in flight at a time. The host,
//! which performs the I/O, calls [`Uploader::next_task`] under the partition's lock, executes the task without
//! the lock, and passes the outcome to [`Uploader::complete_task`], which may be slow.
//!
//! No progress survives a job, only the backoff after failures and the record of explicit requests, placeholders and
//! broken manifests. [`choose`] derives the next job from the pointer, the log and the settings, so a new leader, a
//! restart and a failure all follow the same code path. Garbage collection removes the objects that an
//! abandoned job leaves in the store.

mod choose;
mod chunks;
mod damage;
mod download;
mod expiry;
mod host;
mod merge;
mod placeholders;
mod producer_snapshot;
mod proposal;
mod repair;
mod request;
mod retention_change;
mod rewrite;
mod settings;

pub use host::{LocalLog, UploaderContext, UploaderError, UploaderTask, UploaderWakeup};
pub use repair::{RepairRequest, RepairState};
pub use request::{FinalUpload, UploadRequest, UploadShortfall};
pub use retention_change::topics_with_reduced_retention;
pub use settings::UploaderSettings;

use crate::names::ObjectKind;
use bytes::Bytes;
use highwater_core::ids::{Offset, TopicPartition};
use highwater_core::random::SplitMix64;
use highwater_core::replica::Replica;
use highwater_core::tier::{ManifestPointer, ObjectId};
use highwater_core::time::{Instant, Now};
use merge::MergeSchedule;
use placeholders::PlaceholderScan;
use repair::PendingRepair;
use std::fmt;
use std::time::Duration;

/// The number of attempts for each store request of a job that re-uploads the entire log. Also the number of
/// reads that must find a missing or damaged object before the partition's manifest counts as broken.
const ATTEMPTS_MAX: u32 = 4;

/// The delay before a job checks again whether the replica's pending disk operation has finished.
const DISK_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A multi-step unit of the uploader's work, such as an upload, an expiry or a download.
trait UploaderJob: fmt::Debug + Send {
    /// Returns the job's next step. Runs under the partition's lock, so it must be fast.
    fn next_step(&mut self, now: Now, context: &UploaderContext<'_>) -> JobStep;

    /// Advances the job after its last task has succeeded, and fails if the data are invalid. `bytes` holds the
    /// data that the task read, and is empty for a write.
    fn complete_task(&mut self, bytes: Bytes) -> Result<(), UploaderError>;

    /// Returns whether the job re-uploads an entire log, which the log cleaner must not modify in the meantime.
    fn is_rewriting(&self) -> bool {
        false
    }
}

/// The next action of an uploader job.
#[derive(Debug)]
enum JobStep {
    Execute(UploaderTask),
    Wait(Instant),
    /// Replace this job with another one that continues from its result.
    ContinueWith(Box<dyn UploaderJob>),
    Done,
    /// End the job as with `Done`, and retain its result.
    Finished(JobResult),
    /// Abandon the job without reporting an error, for example because its work is invalid or the replica
    /// ignored its input. The next job of the same kind starts after a backoff.
    Abandon,
    /// Abandon the job as with `Abandon`, and report this failure to the operator.
    Fail(UploaderError),
}

/// The finding of a job that has written nothing.
#[derive(Debug)]
enum JobResult {
    Scanned(PlaceholderScan),
    /// The chunk that ends at `until` needs no repair any more, or cannot be repaired.
    Repaired {
        until: Offset,
        outcome: RepairState,
    },
    NothingToMerge,
}

/// The category of an uploader job. Each category has its own backoff, so that repeated failures in one do not
/// delay the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum UploaderJobKind {
    /// Brings the local replica in line with the data in the object store: downloads records or a producer
    /// snapshot, advances the log start offset, or deletes uploaded segments.
    SyncReplica,
    /// Changes only the partition's manifest pointer (its tiering entry in the metadata), without accessing the
    /// store.
    UpdatePointer,
    /// Finds the placeholders that the store has for local records, or replaces one with those records.
    Backfill,
    /// Replaces a missing or damaged chunk.
    Repair,
    Expire,
    Merge,
    Upload,
}

impl UploaderJobKind {
    /// All kinds, in descending order of priority.
    const ALL: [Self; 7] = [
        Self::UpdatePointer,
        Self::SyncReplica,
        Self::Backfill,
        Self::Repair,
        Self::Expire,
        Self::Merge,
        Self::Upload,
    ];
}

/// The backoff state of one kind of job: its consecutive failures, and the earliest time of its next start.
#[derive(Clone, Copy, Debug, Default)]
struct JobBackoff {
    until: Instant,
    failures: u32,
}

/// The state machine that uploads one replica's records to the object store, expires them there, downloads
/// them, and deletes uploaded segments from the local disk. It performs no I/O itself; see the [module](self).
#[derive(Debug)]
pub struct Uploader {
    partition: TopicPartition,
    random: SplitMix64,
    job: Option<(UploaderJobKind, Box<dyn UploaderJob>)>,
    backoffs: [JobBackoff; UploaderJobKind::ALL.len()],
    /// The last store request and the number of times that it has failed. Set only for a job that re-uploads
    /// the entire log, which would be expensive to restart.
    retryable_request: Option<(UploaderTask, u32)>,
    /// Whether the last task failed.
    has_failed: bool,
    overrides: UploadOverrides,
    /// The id of the partition's manifest when the current job started. If the job finds a missing or damaged
    /// object, the damage is attributed to this manifest.
    manifest: Option<ObjectId>,
}

/// State that makes an uploader deviate from its settings: explicit upload requests and detected damage.
#[derive(Debug)]
struct UploadOverrides {
    /// The highest end offset of the explicit upload requests so far. The uploader uploads the records before
    /// it without waiting for more data, for the upload interval or for `remote.copy.lag.*`.
    flush_until: Offset,
    /// The id of a manifest that references a missing or damaged object, and the number of times that this was
    /// detected.
    broken_manifest: Option<(ObjectId, u32)>,
    repair: PendingRepair,
    merges: MergeSchedule,
    /// The result of the last scan of a tiered log's manifest, which limits local retention.
    placeholders: PlaceholderScan,
    /// The end of the uploaded records at the uploader's first run. Repairing files needs a restart, so a leader
    /// scans for placeholders before this offset without waiting for local retention.
    initial_uploaded_end: Option<Offset>,
}

impl UploadOverrides {
    fn observe(&mut self, context: &UploaderContext<'_>) {
        let pointer = context.replica.pointer();
        self.repair.update(context, self.is_broken(pointer));
        self.merges.observe(pointer, context.settings.chunk_bytes);
        self.initial_uploaded_end.get_or_insert(pointer.end);
        if !pointer.is_tiered() {
            // If the log becomes tiered again, it may have another manifest for the same offsets.
            self.placeholders = PlaceholderScan::NONE;
        }
    }

    fn record(&mut self, result: JobResult) {
        match result {
            JobResult::Scanned(scan) => self.placeholders = scan,
            JobResult::Repaired { until, outcome } => self.repair.advance(until, outcome),
            JobResult::NothingToMerge => self.merges.postpone(),
        }
    }

    /// Returns whether the store may lack records that `pointer` covers, so that the local log must retain them.
    fn is_suspect(&self, pointer: &ManifestPointer) -> bool {
        self.is_broken(pointer) || self.repair.state() == RepairState::InProgress
    }

    /// Returns whether the manifest that `pointer` names is confirmed to reference a missing or damaged object,
    /// by `ATTEMPTS_MAX` detections.
    fn is_broken(&self, pointer: &ManifestPointer) -> bool {
        self.broken_manifest.is_some_and(|(manifest, detections)| {
            pointer.manifest == Some(manifest) && detections >= ATTEMPTS_MAX
        })
    }
}

impl Uploader {
    /// Creates an idle uploader. `seed` determines the names of its objects, so no other process may use the
    /// same seed.
    pub fn new(partition: TopicPartition, seed: u64) -> Self {
        Self {
            partition,
            random: SplitMix64::new(seed),
            job: None,
            backoffs: [JobBackoff { until: Instant::ZERO, failures: 0 }; UploaderJobKind::ALL.len()],
            retryable_request: None,
            has_failed: false,
            overrides: UploadOverrides {
                flush_until: Offset::ZERO,
                broken_manifest: None,
                repair: PendingRepair::default(),
                merges: MergeSchedule::default(),
                placeholders: PlaceholderScan::NONE,
                initial_uploaded_end: None,
            },
            manifest: None,
        }
    }

    /// Registers an explicit upload request, and clears the upload backoff. The caller must call
    /// [`Uploader::next_task`] afterwards.
    pub fn add_request(&mut self, request: UploadRequest) {
        self.overrides.flush_until = self.overrides.flush_until.max(request.until);
        // Clear the backoff, because the store may have recovered.
        self.backoffs[UploaderJobKind::Upload as usize].until = Instant::ZERO;
    }

    /// Registers a repair of the objects that `pointer`, the replica's current pointer, references. The caller must
    /// call [`Uploader::next_task`] afterwards.
    pub fn add_repair(&mut self, request: RepairRequest, pointer: &ManifestPointer) {
        self.overrides.repair.add(request, pointer);
        self.backoffs[UploaderJobKind::Repair as usize].until = Instant::ZERO;
    }

    /// Returns the progress of the requested repairs as of the last call to [`Uploader::next_task`].
    pub const fn repair_state(&self) -> RepairState {
        self.overrides.repair.state()
    }

    /// Returns whether the uploader is re-uploading an entire log. The log cleaner should wait, because
    /// compaction would restart the upload.
    pub fn is_rewriting(&self) -> bool {
        self.job.as_ref().is_some_and(|(_, job)| job.is_rewriting())
    }

    /// Returns the next task that the caller must execute, and starts a new job if none is running. If the
    /// previous task accessed the store or the disk, call [`Uploader::complete_task`] first.
    pub fn next_task(&mut self, now: Now, context: &UploaderContext<'_>) -> UploaderTask {
        assert_eq!(context.replica.partition(), self.partition, "an uploader belongs to one partition");
        if std::mem::take(&mut self.has_failed) {
            if let Some((task, failures)) = &mut self.retryable_request
                && *failures + 1 < ATTEMPTS_MAX
            {
                *failures += 1;
                return task.clone_for_retry().expect("only store requests are retained for a retry");
            }
            self.abandon_job(now, context.settings);
        }
        self.retryable_request = None;
        self.overrides.observe(context);
        loop {
            let Some((kind, job)) = &mut self.job else {
                match choose::choose(now, context, &self.backoffs, &self.overrides, &mut self.random) {
                    Ok(chosen) => {
                        (self.job, self.manifest) = (Some(chosen), context.replica.pointer().manifest);
                    }
                    Err(wakeup) => return UploaderTask::Sleep(wakeup),
                }
                continue;
            };
            match job.next_step(now, context) {
                JobStep::Execute(task) => {
                    if let UploaderTask::Put { name, .. } = &task {
                        // Garbage collection may delete any unreferenced object of a committed version.
                        let committed = context.replica.pointer().version;
                        assert!(
                            name.id.version > committed,
                            "a new object belongs to an uncommitted version"
                        );
                    }
                    if job.is_rewriting() {
                        self.retryable_request = task.clone_for_retry().map(|task| (task, 0));
                        if let UploaderTask::Put { name, .. } = &task
                            && name.kind == ObjectKind::Manifest
                        {
                            self.overrides.repair.replacement = Some(name.id);
                        }
                    }
                    return task;
                }
                JobStep::Wait(until) => {
                    return UploaderTask::Sleep(UploaderWakeup { until: Some(until), after_bytes: None });
                }
                JobStep::ContinueWith(next_job) => *job = next_job,
                JobStep::Done => {
                    self.backoffs[*kind as usize] = JobBackoff::default();
                    self.job = None;
                }
                JobStep::Finished(result) => {
                    self.overrides.record(result);
                    self.backoffs[*kind as usize] = JobBackoff::default();
                    self.job = None;
                }
                JobStep::Abandon => self.abandon_job(now, context.settings),
                JobStep::Fail(failure) => {
                    self.abandon_job(now, context.settings);
                    return UploaderTask::Report(failure);
                }
            }
        }
    }

    /// Passes the outcome of the last task to the current job: the bytes that the task read (empty for a
    /// write), or its failure. Returns an error if the task failed or its data are invalid; the caller must
    /// report it to the operator. Panics if no job is running.
    pub fn complete_task(&mut self, outcome: Result<Bytes, UploaderError>) -> Result<(), UploaderError> {
        let (_, job) = self.job.as_mut().expect("only a job has tasks with an outcome");
        let result = outcome.and_then(|bytes| job.complete_task(bytes));
        self.has_failed = result.is_err();
        if let (Err(UploaderError::Object { .. }), Some(manifest)) = (&result, self.manifest) {
            let previous = self.overrides.broken_manifest.filter(|(broken_id, _)| *broken_id == manifest);
            self.overrides.broken_manifest =
                Some((manifest, previous.map_or(1, |(_, detections)| detections.saturating_add(1))));
        }
        result
    }

    /// Ends the current job and backs off. Each consecutive failure doubles the backoff, and up to 20% of
    /// jitter spreads out the retries of different partitions.
    fn abandon_job(&mut self, now: Now, settings: &UploaderSettings) {
        let Some((kind, _)) = self.job.take() else { return };
        let backoff = &mut self.backoffs[kind as usize];
        let length = settings.backoff.saturating_mul(1 << backoff.failures.min(16)).min(settings.backoff_max);
        let jitter = length / 500 * (self.random.next_u64() % 100) as u32;
        backoff.until = now.mono + (length + jitter).max(Duration::from_millis(1));
        backoff.failures += 1;
    }
}

/// Returns the first offset of the replica's log that has not been uploaded yet.
pub fn first_offset_to_upload(replica: &Replica) -> Offset {
    let pointer = replica.pointer();
    if pointer.has_records() || pointer.is_tiered() {
        pointer.end.max(replica.local_start())
    } else {
        replica.local_start()
    }
}

#[cfg(test)]
mod tests;
