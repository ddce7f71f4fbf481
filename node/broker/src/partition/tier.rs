//! The tiered storage methods of a partition. They apply the manifest pointer from the metadata, schedule the
//! runs of the partition's uploader (the state machine that copies its records to the object store), and give
//! the uploader access to the log.

use super::Partition;
use super::state::LockedPartitionState;
use crate::runtime::cell::CellPoisoned;
use crate::storage::log::{LogError, ReadPriority, RecoveryPoints};
use bytes::Bytes;
use highwater_core::ids::Offset;
use highwater_core::replica::{Replica, ReplicaInput};
use highwater_core::tier::{ManifestPointer, ProducerSnapshot};
use highwater_core::time::{Instant, Timestamp};
use highwater_tier::upload::{
    FinalUpload, LocalLog, RepairRequest, RepairState, UploadRequest, UploadShortfall, Uploader,
    UploaderContext, UploaderError, UploaderSettings, UploaderTask, first_offset_to_upload,
};
use std::collections::VecDeque;
use std::task::Poll;
use std::time::Duration;

/// The maximum number of past samples of the last stable offset that a partition retains to estimate the age of
/// its upload backlog.
const STABLE_OFFSET_SAMPLES_MAX: usize = 64;

/// The tiering state of a partition, protected by the partition's lock.
#[derive(Debug, Default)]
pub(super) struct TierState {
    run_state: UploaderRunState,
    /// Whether the replica or its log has changed since the partition's uploader last examined them, so that
    /// the uploader needs another run.
    has_unseen_changes: bool,
    /// The uploader must run again after the log has grown by this many more bytes. `None` if growth does not
    /// trigger a run.
    run_after_bytes: Option<u64>,
    /// The uploader, stored here between its runs. `None` before the first run and during a run.
    uploader: Option<Box<Uploader>>,
    /// Whether the replica needed a download from the object store after the previous operation on the
    /// partition. Only a new need triggers an uploader run.
    needed_store: bool,
    is_rewriting: bool,
    /// A requested upload that has not been passed to the uploader yet.
    request: Option<UploadRequest>,
    /// The requested repairs that have not been passed to the uploader yet.
    repairs: Vec<RepairRequest>,
    repair_state: RepairState,
    /// Whether no records awaited upload at the last run, so that the next appended batch triggers a run
    /// immediately.
    was_idle: bool,
    /// The last stable offset and the time at some past uploader runs, oldest first. Records at or after a
    /// sample's offset became stable no earlier than the sample's time.
    stable_offset_samples: VecDeque<(Offset, Instant)>,
}

/// The scheduling state of a partition's uploader.
///
/// - `Idle` becomes `Queued` when an operation on the partition finds changes that the uploader has not seen.
/// - `Queued` becomes `Running` in [`Partition::start_uploader_run`].
/// - `Running` becomes `Idle` in [`Partition::finish_uploader_run`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum UploaderRunState {
    #[default]
    Idle,
    Queued,
    Running,
}

impl TierState {
    pub(super) const fn request_run(&mut self) {
        self.has_unseen_changes = true;
    }

    pub(super) fn record_append(&mut self, bytes: u64) {
        let Some(remaining) = self.run_after_bytes else { return };
        self.run_after_bytes = remaining.checked_sub(bytes).filter(|remaining| *remaining > 0);
        self.has_unseen_changes |= self.run_after_bytes.is_none();
    }

    /// Returns whether the caller must now add the partition to the upload queue, and if so marks it as queued.
    /// That is the case if the uploader is idle, has changes to examine, and the partition may use an object
    /// store. Calls `has_store`, which checks whether the node has an object store, only if the replica's own
    /// state does not decide that.
    pub(super) fn take_run_request(&mut self, replica: &Replica, has_store: impl FnOnce() -> bool) -> bool {
        let needs_store = replica.required_download().is_some();
        self.has_unseen_changes |= needs_store && !self.needed_store;
        self.needed_store = needs_store;
        if !self.has_unseen_changes || self.run_state != UploaderRunState::Idle {
            return false;
        }
        self.has_unseen_changes = false;
        let uses_store =
            replica.pointer().version > 0 || replica.settings().is_tiering_enabled || has_store();
        if uses_store {
            self.run_state = UploaderRunState::Queued;
        }
        uses_store
    }

    fn sample_stable_offset(&mut self, replica: &Replica, now: Instant) {
        let (stable, upload_start) = (replica.last_stable_offset(), first_offset_to_upload(replica));
        if std::mem::take(&mut self.was_idle)
            && let Some((_, at)) = self.stable_offset_samples.back_mut()
        {
            *at = now;
        }
        self.stable_offset_samples.retain(|(offset, _)| *offset < stable);
        self.stable_offset_samples.push_back((stable, now));
        while self.stable_offset_samples.get(1).is_some_and(|(offset, _)| *offset <= upload_start) {
            self.stable_offset_samples.pop_front();
        }
        if self.stable_offset_samples.len() > STABLE_OFFSET_SAMPLES_MAX {
            // Drop every second sample, and keep the oldest.
            self.stable_offset_samples = self.stable_offset_samples.iter().copied().step_by(2).collect();
        }
    }
}

/// The settings and node state that a partition's uploader needs during one run.
#[derive(Debug)]
pub(crate) struct UploaderEnvironment {
    pub(crate) settings: UploaderSettings,
    pub(crate) generation: Option<u32>,
    pub(crate) metadata_offset: Offset,
    pub(crate) ageing_time: Timestamp,
    pub(crate) is_disk_nearly_full: bool,
}

/// The size and age of a partition's records that are below the last stable offset and not in the object store
/// yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UploadBacklog {
    /// The total size of the records that await upload.
    pub bytes: u64,
    /// How long the oldest record has awaited upload, or `None` if that is unknown.
    pub age: Option<Duration>,
}

impl Partition {
    /// Passes the replica its manifest pointer, the metadata entry that names the current list of its records
    /// in the object store. Evicts cached reads from the store unless the pointer describes a tiered log with
    /// records. Also evicts them if they may contain a placeholder for records that the store now has.
    pub(crate) fn apply_pointer(&self, pointer: ManifestPointer) {
        let is_cache_outdated =
            self.inspect(|replica, _| pointer.may_have_rewrite_since(replica.pointer())).unwrap_or(false);
        self.apply_tier_input(ReplicaInput::Pointer(pointer));
        if !pointer.is_tiered() || !pointer.has_records() || is_cache_outdated {
            self.evict_cold_cache();
        }
    }

    /// Passes an input to the replica, and schedules an uploader run so that the uploader sees the result.
    pub(crate) fn apply_tier_input(&self, input: ReplicaInput) {
        // A partition that has panicked does not take part in tiering.
        let _ = self.step(|state, now| {
            state.cell.handle_input(now, input);
            state.storage.tier.request_run();
        });
    }

    /// Schedules a run of the partition's uploader.
    pub(crate) fn wake_uploader(&self) {
        let _ = self.step(|state, _| state.storage.tier.request_run());
    }

    /// Blocks writes for the backup before the topic's deletion, which takes at most `time_limit`.
    pub(crate) fn prepare_final_upload(&self, time_limit: Duration) -> Result<FinalUpload, CellPoisoned> {
        self.step(|state, now| {
            let upload = FinalUpload::new(state.cell.replica(), now.mono, time_limit);
            state.cell.handle_input(now, ReplicaInput::BlockWrites { until: upload.writes_blocked_until });
            upload
        })
    }

    /// Whether `upload` [is due](FinalUpload::is_due), or the partition has panicked.
    pub(crate) fn is_final_upload_due(&self, upload: &FinalUpload) -> bool {
        self.inspect(|replica, _| upload.is_due(replica, self.shell.clock.mono())).unwrap_or(true)
    }

    /// Requests that the leader upload all records below its last stable offset to the object store. Returns
    /// the request for [`Partition::poll_upload`], or `None` unless this replica is the leader.
    pub(crate) fn request_upload(&self, repair: Option<RepairRequest>) -> Option<UploadRequest> {
        let requested = self.step(|state, _| {
            let replica = state.cell.replica();
            replica.leader_epoch()?;
            let request = UploadRequest {
                includes_repair: repair.is_some(),
                ..UploadRequest::for_stable_records(replica)
            };
            let tier = &mut state.storage.tier;
            tier.request = Some(request);
            if let Some(repair) = repair {
                tier.repairs.push(repair);
                tier.repair_state = RepairState::InProgress;
            }
            tier.request_run();
            Some(request)
        });
        requested.ok().flatten()
    }

    /// Polls an upload that [`Partition::request_upload`] requested. The result is ready once the uploader has
    /// done all it can. It is `Ready(Some(reason))` if the request was only partly fulfilled, and `Ready(None)`
    /// if it was fulfilled or the partition has panicked.
    pub(crate) fn poll_upload(&self, request: &UploadRequest) -> Poll<Option<UploadShortfall>> {
        let Ok(state) = self.cell.lock() else { return Poll::Ready(None) };
        let replica = state.cell.replica();
        let repair = state.storage.tier.repair_state;
        if request.is_satisfied(replica, &state.storage.log, repair) {
            Poll::Ready(request.shortfall(replica, repair))
        } else {
            Poll::Pending
        }
    }

    /// Starts the uploader run for which the partition was queued, and returns the uploader, the state machine
    /// that copies records to the object store. The first run creates the uploader, and initializes its random
    /// number generator with `seed`. Panics unless the partition is queued.
    pub(crate) fn start_uploader_run(&self, seed: u64) -> Result<Box<Uploader>, CellPoisoned> {
        let tier = &mut self.cell.lock()?.storage.tier;
        assert_eq!(tier.run_state, UploaderRunState::Queued, "an uploader has one run at a time");
        tier.run_state = UploaderRunState::Running;
        Ok(tier.uploader.take().unwrap_or_else(|| Box::new(Uploader::new(self.id, seed))))
    }

    /// Returns the next action that the caller must perform for `uploader`, such as a read from the object
    /// store or a wait. The uploader is the state machine that copies this partition's records to the store,
    /// and performs no I/O itself. It decides from the current state of the replica and the log, and from any
    /// requested upload.
    pub(crate) fn next_task(
        &self,
        uploader: &mut Uploader,
        environment: &UploaderEnvironment,
    ) -> Result<UploaderTask, CellPoisoned> {
        let UploaderEnvironment {
            ref settings,
            generation,
            metadata_offset,
            ageing_time,
            is_disk_nearly_full,
        } = *environment;
        let mut state = self.cell.lock()?;
        let LockedPartitionState { cell, storage, .. } = &mut *state;
        let (replica, now) = (cell.replica(), self.shell.clock.now());
        let context = UploaderContext {
            replica,
            log: &storage.log,
            settings,
            generation,
            metadata_offset,
            ageing_time,
            is_disk_nearly_full,
        };
        // The uploader now sees all changes so far.
        storage.tier.has_unseen_changes = false;
        if let Some(request) = storage.tier.request.take() {
            uploader.add_request(request);
        }
        for repair in storage.tier.repairs.drain(..) {
            uploader.add_repair(repair, replica.pointer());
        }
        let task = uploader.next_task(now, &context);
        storage.tier.repair_state = uploader.repair_state();
        storage.tier.is_rewriting = uploader.is_rewriting();
        storage.tier.sample_stable_offset(replica, now.mono);
        if let UploaderTask::Sleep(sleep) = &task {
            storage.tier.run_after_bytes = sleep.after_bytes;
            storage.tier.was_idle =
                sleep.after_bytes == Some(1) && first_offset_to_upload(replica) >= replica.log_end();
        }
        Ok(task)
    }

    /// Finishes an uploader run and stores the uploader. If the partition has changed since the uploader last
    /// saw it, the partition is queued again.
    pub(crate) fn finish_uploader_run(&self, uploader: Box<Uploader>) {
        let _ = self.step(|state, _| {
            state.storage.tier.uploader = Some(uploader);
            state.storage.tier.run_state = UploaderRunState::Idle;
        });
    }

    /// Whether the log cleaner must skip this log, because the log is tiered or the entire log is being
    /// uploaded again. A log counts as tiered if its objects in the store are part of the log rather than a
    /// backup.
    pub(crate) fn is_compaction_blocked(&self) -> bool {
        self.cell
            .lock()
            .is_ok_and(|state| state.cell.replica().pointer().is_tiered() || state.storage.tier.is_rewriting)
    }

    /// Reads and verifies the batches from `from` to `until` for one uploaded object: at most `bytes_max`
    /// bytes, unless the first batch is larger. Fails if the log is truncated during the read. May block on the
    /// disk.
    pub(crate) fn read_for_upload(
        &self,
        from: Offset,
        until: Offset,
        bytes_max: usize,
    ) -> Result<Bytes, UploaderError> {
        let plan = self.read_with_retry(|| {
            let plan = self.with_log(|log| log.read(from, bytes_max, until, true))?;
            Ok(plan.and_then(|plan| plan.check().map(|()| plan)))
        });
        let read_error = |reason: String| {
            UploaderError::Disk(format!("reading the log from offset {from} on has failed: {reason}"))
        };
        let plan = plan.map_err(|code| read_error(code.name().to_owned()))?;
        let bytes = self
            .read_verified_with(&plan.regions, ReadPriority::Background)
            .map_err(|error| read_error(error.to_string()))?;
        if plan.is_invalidated() {
            return Err(read_error("it was cut meanwhile".to_owned()));
        }
        Ok(bytes)
    }

    /// Saves `snapshot`, the producer state and leader epochs that the replica could not rebuild once uploaded
    /// segments are deleted, to a file in the log's directory. Does nothing if the log was deleted or the
    /// partition has panicked. Blocks on the disk.
    pub(crate) fn persist_producer_snapshot(&self, snapshot: &ProducerSnapshot) -> Result<(), UploaderError> {
        let file = self.with_log(|log| (!log.is_deleted()).then(|| log.producer_snapshot_file()));
        // The directory of a deleted log has already been renamed.
        let Ok(Some(file)) = file else { return Ok(()) };
        file.write(snapshot).map_err(|error| UploaderError::Disk(error.to_string()))
    }

    /// Deletes the files of uploaded segments that are no longer part of the local log. First writes `points`,
    /// the recovery points of the data directory, to persist the log's new start offset. Blocks on the disk.
    pub(crate) fn remove_uploaded(&self, points: &RecoveryPoints) -> Result<(), LogError> {
        let Ok(start) = self.with_log(|log| log.log_start()) else { return Ok(()) };
        // Persist the new start offset first. Otherwise a crash could restore some of the segments but not
        // others.
        points.write()?;
        self.with_log(|log| log.remove_uploaded(start)).map_or(Ok(()), |unlinked| unlinked.map(drop))
    }

    /// Returns the size and age of the records that await upload, or `None` unless this replica is the leader.
    pub fn upload_backlog(&self) -> Option<UploadBacklog> {
        let state = self.cell.lock().ok()?;
        let (replica, log) = (state.cell.replica(), &state.storage.log);
        replica.leader_epoch()?;
        let (from, until) = (first_offset_to_upload(replica), replica.last_stable_offset());
        if from >= until {
            return Some(UploadBacklog { bytes: 0, age: Some(Duration::ZERO) });
        }
        let now = self.shell.clock.now();
        let sample =
            state.storage.tier.stable_offset_samples.iter().rev().find(|(offset, _)| *offset <= from);
        let age = sample.map(|(_, at)| now.mono.since(*at)).or_else(|| {
            // This process did not see the records arrive, so fall back on their timestamp.
            let written = log.batches_from(from).next()?.ok()?.header.max_timestamp;
            (written.0 >= 0).then(|| Duration::from_millis(now.wall.ms_since(written).max(0).unsigned_abs()))
        });
        Some(UploadBacklog { bytes: log.bytes_from(from).saturating_sub(log.bytes_from(until)), age })
    }
}
