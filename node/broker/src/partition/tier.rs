//! The tiering methods of a partition. They apply the manifest pointer, schedule the runs of the partition's
//! uploader, and give the uploader access to the log.

use super::Partition;
use super::state::State;
use crate::runtime::cell::CellBroken;
use crate::storage::log::{LogError, RecoveryPoints};
use bytes::Bytes;
use highwater_core::ids::Offset;
use highwater_core::replica::{Input, Replica};
use highwater_core::tier::{Border, ObjectId, Pointer};
use highwater_core::time::{Instant, Timestamp};
use highwater_tier::upload::{
    Failure, Local, LocalLog, Request, Rules, Shortfall, Task, Uploader, first_pending,
};
use std::collections::VecDeque;
use std::task::Poll;
use std::time::Duration;

/// The maximum number of past samples of the last stable offset that a partition retains to estimate the age of
/// its upload backlog.
const MARKS_MAX: usize = 64;

/// The tiering state of a partition, protected by the partition's lock.
#[derive(Debug, Default)]
pub(super) struct TierState {
    turn: Turn,
    /// Something has changed that the uploader has not seen yet, so it needs another run.
    has_news: bool,
    /// The uploader must run again after the log has grown by this many more bytes. `None` if growth does not
    /// trigger a run.
    after_bytes: Option<u64>,
    /// The uploader, stored here between its runs. `None` before the first run and during a run.
    uploader: Option<Box<Uploader>>,
    /// Whether the replica needed something from the object store at the previous step.
    had_need: bool,
    is_rewriting: bool,
    /// A requested upload that has not been passed to the uploader yet.
    request: Option<Request>,
    /// Whether no records awaited upload at the last run, so that the next appended batch triggers a run
    /// immediately.
    was_idle: bool,
    /// The last stable offset and the time at some past uploader runs, oldest first. Records at or after a
    /// sample's offset became stable no earlier than the sample's time.
    marks: VecDeque<(Offset, Instant)>,
}

/// The scheduling state of a partition's uploader.
///
/// - `Idle` becomes `Queued` when a step finds changes that the uploader has not seen.
/// - `Queued` becomes `Running` in [`Partition::start_uploader_run`].
/// - `Running` becomes `Idle` in [`Partition::finish_uploader_run`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Turn {
    #[default]
    Resting,
    Listed,
    Running,
}

impl TierState {
    pub(super) const fn wake(&mut self) {
        self.has_news = true;
    }

    pub(super) fn appended(&mut self, bytes: u64) {
        let Some(left) = self.after_bytes else { return };
        self.after_bytes = left.checked_sub(bytes).filter(|left| *left > 0);
        self.has_news |= self.after_bytes.is_none();
    }

    /// Returns whether the caller must now add the partition to the upload queue. Calls `has_store` only if
    /// there are changes that the uploader has not seen.
    pub(super) fn take_request(&mut self, replica: &Replica, has_store: impl FnOnce() -> bool) -> bool {
        let has_need = replica.tier_need().is_some();
        self.has_news |= has_need && !self.had_need;
        self.had_need = has_need;
        if !self.has_news || self.turn != Turn::Resting {
            return false;
        }
        self.has_news = false;
        let takes_part = replica.pointer().version > 0 || replica.settings().tiers || has_store();
        if takes_part {
            self.turn = Turn::Listed;
        }
        takes_part
    }

    fn mark(&mut self, replica: &Replica, now: Instant) {
        let (stable, pending) = (replica.last_stable_offset(), first_pending(replica));
        if std::mem::take(&mut self.was_idle)
            && let Some((_, at)) = self.marks.back_mut()
        {
            *at = now;
        }
        self.marks.retain(|(offset, _)| *offset < stable);
        self.marks.push_back((stable, now));
        while self.marks.get(1).is_some_and(|(offset, _)| *offset <= pending) {
            self.marks.pop_front();
        }
        if self.marks.len() > MARKS_MAX {
            // Drop every second sample, and keep the oldest.
            self.marks = self.marks.iter().copied().step_by(2).collect();
        }
    }
}

/// The settings and node state that a partition's uploader needs during one run.
#[derive(Debug)]
pub(crate) struct Surroundings {
    pub(crate) rules: Rules,
    pub(crate) generation: Option<u32>,
    pub(crate) metadata_offset: Offset,
    pub(crate) ageing_time: Timestamp,
    pub(crate) is_disk_short: bool,
}

/// The stable records of a partition that are not in the object store yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backlog {
    /// The total size of the records that await upload.
    pub bytes: u64,
    /// How long the oldest record has awaited upload, or `None` if that is unknown.
    pub waited: Option<Duration>,
}

impl Partition {
    /// Applies the partition's manifest pointer from the metadata to the replica.
    pub(crate) fn take_pointer(&self, pointer: Pointer) {
        self.hand_in(Input::Pointer(pointer));
        if !pointer.is_tiered() || !pointer.has_records() {
            self.forget_cold();
        }
    }

    /// Passes an input to the replica, and schedules an uploader run so that the uploader sees the result.
    pub(crate) fn hand_in(&self, input: Input) {
        // A cell that has panicked does not take part in tiering.
        let _ = self.step(|state, now| {
            state.cell.input(now, input);
            state.storage.tier.wake();
        });
    }

    /// Schedules a run of the partition's uploader.
    pub(crate) fn wake_uploader(&self) {
        let _ = self.step(|state, _| state.storage.tier.wake());
    }

    /// Requests that the leader upload all its records. `replaces` optionally names a manifest to replace, and
    /// says whether records that the disk lacks may be discarded with it. Returns the request for polling, or
    /// `None` unless this replica is the leader.
    pub(crate) fn request_upload(&self, replaces: Option<(ObjectId, bool)>) -> Option<Request> {
        let requested = self.step(|state, _| {
            let replica = state.cell.replica();
            replica.leader_epoch()?;
            let (replaces, gives_up_cold) =
                replaces.map_or((None, false), |(list, gives_up)| (Some(list), gives_up));
            let request = Request { replaces, gives_up_cold, ..Request::of(replica) };
            let tier = &mut state.storage.tier;
            tier.request = Some(tier.request.map_or(request, |earlier| earlier.and(request)));
            tier.wake();
            Some(request)
        });
        requested.ok().flatten()
    }

    /// Polls a requested upload. The result is ready once the uploader has done all it can, and then holds the
    /// shortfall, if any records could not be uploaded.
    pub(crate) fn outcome_of(&self, request: &Request) -> Poll<Option<Shortfall>> {
        let outcome = self.inspect(|replica, log| {
            if request.is_met(replica, log) { Poll::Ready(request.shortfall(replica)) } else { Poll::Pending }
        });
        outcome.unwrap_or(Poll::Ready(None))
    }

    /// Starts the uploader run for which the partition was queued, and returns the uploader. The first run
    /// creates the uploader from `seed`.
    pub(crate) fn begin_turn(&self, seed: u64) -> Result<Box<Uploader>, CellBroken> {
        let tier = &mut self.cell.lock()?.storage.tier;
        assert_eq!(tier.turn, Turn::Listed, "an uploader has one run at a time");
        tier.turn = Turn::Running;
        Ok(tier.uploader.take().unwrap_or_else(|| Box::new(Uploader::new(self.id, seed))))
    }

    /// Returns the uploader's next task, based on the current state of the replica and the log.
    pub(crate) fn next_task(
        &self,
        uploader: &mut Uploader,
        around: &Surroundings,
    ) -> Result<Task, CellBroken> {
        let Surroundings { ref rules, generation, metadata_offset, ageing_time, is_disk_short } = *around;
        let mut state = self.cell.lock()?;
        let State { cell, storage, .. } = &mut *state;
        let (replica, now) = (cell.replica(), self.shell.clock.now());
        let local = Local {
            replica,
            log: &storage.log,
            rules,
            generation,
            metadata_offset,
            ageing_time,
            is_disk_short,
        };
        // The uploader now sees all changes so far.
        storage.tier.has_news = false;
        if let Some(request) = storage.tier.request.take() {
            uploader.request(request);
        }
        let task = uploader.next(now, &local);
        storage.tier.is_rewriting = uploader.is_rewriting();
        storage.tier.mark(replica, now.mono);
        if let Task::Rest(rest) = &task {
            storage.tier.after_bytes = rest.after_bytes;
            storage.tier.was_idle =
                rest.after_bytes == Some(1) && first_pending(replica) >= replica.log_end();
        }
        Ok(task)
    }

    /// Finishes an uploader run and stores the uploader. If the partition has changed since the uploader last
    /// saw it, the partition is queued again.
    pub(crate) fn end_turn(&self, uploader: Box<Uploader>) {
        let _ = self.step(|state, _| {
            state.storage.tier.uploader = Some(uploader);
            state.storage.tier.turn = Turn::Resting;
        });
    }

    /// Whether the log cleaner must skip this log, because part of the log is in the object store or the log is
    /// being uploaded again.
    pub(crate) fn holds_cleaner_back(&self) -> bool {
        self.cell
            .lock()
            .is_ok_and(|state| state.cell.replica().pointer().is_tiered() || state.storage.tier.is_rewriting)
    }

    /// Reads and verifies the batches for one chunk. May block on the disk.
    pub(crate) fn read_for_upload(
        &self,
        from: Offset,
        until: Offset,
        bytes_max: usize,
    ) -> Result<Bytes, Failure> {
        let plan = self.reading(|| {
            let plan = self.with_log(|log| log.read(from, bytes_max, until, true))?;
            Ok(plan.and_then(|plan| plan.check().map(|()| plan)))
        });
        let failed = |why: String| Failure::Disk(format!("the log cannot be read at offset {from}: {why}"));
        let plan = plan.map_err(|code| failed(code.name().to_owned()))?;
        let bytes = plan.read().map_err(|error| failed(error.to_string()))?;
        if plan.is_void() {
            return Err(failed("it was cut meanwhile".to_owned()));
        }
        Ok(bytes)
    }

    /// Writes the file with the producer snapshot of the tiered log. Blocks on the disk.
    pub(crate) fn keep_border(&self, border: &Border) -> Result<(), Failure> {
        let file = self.with_log(|log| (!log.is_deleted()).then(|| log.border_file()));
        // The directory of a deleted log has already been renamed.
        let Ok(Some(file)) = file else { return Ok(()) };
        file.write(border).map_err(|error| Failure::Disk(error.to_string()))
    }

    /// Deletes the files of uploaded segments that are no longer part of the local log. Blocks on the disk.
    pub(crate) fn remove_uploaded(&self, points: &RecoveryPoints) -> Result<(), LogError> {
        let Ok(start) = self.with_log(|log| log.log_start()) else { return Ok(()) };
        // Persist the new start offset first. Otherwise a crash could restore some of the segments but not
        // others.
        points.write()?;
        self.with_log(|log| log.remove_uploaded(start)).map_or(Ok(()), |unlinked| unlinked.map(drop))
    }

    /// Returns the size and age of the records that await upload, or `None` unless this replica is the leader.
    pub fn upload_backlog(&self) -> Option<Backlog> {
        let state = self.cell.lock().ok()?;
        let (replica, log) = (state.cell.replica(), &state.storage.log);
        replica.leader_epoch()?;
        let (from, until) = (first_pending(replica), replica.last_stable_offset());
        if from >= until {
            return Some(Backlog { bytes: 0, waited: Some(Duration::ZERO) });
        }
        let now = self.shell.clock.now();
        let mark = state.storage.tier.marks.iter().rev().find(|(offset, _)| *offset <= from);
        let waited = mark.map(|(_, at)| now.mono.since(*at)).or_else(|| {
            // This process did not see the records arrive, so fall back on their timestamp.
            let written = log.batches_from(from).next()?.ok()?.header.max_timestamp;
            (written.0 >= 0).then(|| Duration::from_millis(now.wall.ms_since(written).max(0).unsigned_abs()))
        });
        Some(Backlog { bytes: log.bytes_from(from).saturating_sub(log.bytes_from(until)), waited })
    }
}
