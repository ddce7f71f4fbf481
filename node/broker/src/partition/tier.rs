//! A partition's part in tiering: its pointer, the turns of its uploader, and what the uploader asks of the log.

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

/// How many past positions of the last stable offset a partition remembers.
const MARKS_MAX: usize = 64;

/// What a partition's lock guards of tiering.
#[derive(Debug, Default)]
pub(super) struct TierState {
    turn: Turn,
    /// Something has happened that the uploader has not seen.
    has_news: bool,
    /// The uploader wants a turn when the log has grown by so many more bytes.
    after_bytes: Option<u64>,
    /// The uploader between its turns; none before the first.
    uploader: Option<Box<Uploader>>,
    /// The replica needed something from the store at the last step.
    had_need: bool,
    is_rewriting: bool,
    /// What somebody waits for, until the uploader has heard of it.
    request: Option<Request>,
    /// Nothing waited at the last turn, and the next batch was to bring a turn at once.
    was_idle: bool,
    /// Where the last stable offset was at some past turns, oldest first. Records from there on have waited no longer than since.
    marks: VecDeque<(Offset, Instant)>,
}

/// Whether the uploader has its turn.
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

    /// Whether the partition is to enter the list of those that want a turn. `has_store` is asked only if there is news.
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
            // Every other one goes, and the oldest stays.
            self.marks = self.marks.iter().copied().step_by(2).collect();
        }
    }
}

/// What surrounds a replica at one turn of its uploader.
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
    /// Their size.
    pub bytes: u64,
    /// How long the first of them has waited; none if that is unknown.
    pub waited: Option<Duration>,
}

impl Partition {
    /// Takes the pointer that the metadata have.
    pub(crate) fn take_pointer(&self, pointer: Pointer) {
        self.hand_in(Input::Pointer(pointer));
        if !pointer.is_tiered() || !pointer.has_records() {
            self.forget_cold();
        }
    }

    /// Hands an input to the replica, and lets the uploader see what comes of it.
    pub(crate) fn hand_in(&self, input: Input) {
        // A broken cell takes no part in tiering.
        let _ = self.step(|state, now| {
            state.cell.input(now, input);
            state.storage.tier.wake();
        });
    }

    /// Asks for a turn of the uploader.
    pub(crate) fn wake_uploader(&self) {
        let _ = self.step(|state, _| state.storage.tier.wake());
    }

    /// Has a leader upload all that it has, perhaps in the place of a list, with or without what the disk lacks.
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

    /// Whether it has done what it can for a request, and then what it could not do.
    pub(crate) fn outcome_of(&self, request: &Request) -> Poll<Option<Shortfall>> {
        let outcome = self.inspect(|replica, log| {
            if request.is_met(replica, log) { Poll::Ready(request.shortfall(replica)) } else { Poll::Pending }
        });
        outcome.unwrap_or(Poll::Ready(None))
    }

    /// Begins the turn that the partition is listed for.
    pub(crate) fn begin_turn(&self, seed: u64) -> Result<Box<Uploader>, CellBroken> {
        let tier = &mut self.cell.lock()?.storage.tier;
        assert_eq!(tier.turn, Turn::Listed, "an uploader has one turn at a time");
        tier.turn = Turn::Running;
        Ok(tier.uploader.take().unwrap_or_else(|| Box::new(Uploader::new(self.id, seed))))
    }

    /// Asks the uploader for its next task.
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
        // It sees everything that has happened so far.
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

    /// Ends the turn. If something has happened since it began, the partition is listed again.
    pub(crate) fn end_turn(&self, uploader: Box<Uploader>) {
        let _ = self.step(|state, _| {
            state.storage.tier.uploader = Some(uploader);
            state.storage.tier.turn = Turn::Resting;
        });
    }

    /// Whether the cleaner has to leave the log alone: the store has a part of it, or the log is being uploaded anew.
    pub(crate) fn holds_cleaner_back(&self) -> bool {
        self.cell
            .lock()
            .is_ok_and(|state| state.cell.replica().pointer().is_tiered() || state.storage.tier.is_rewriting)
    }

    /// Reads and checks the batches of a piece. It may take as long as a disk takes.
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

    /// Writes the border file. It waits for the disk.
    pub(crate) fn keep_border(&self, border: &Border) -> Result<(), Failure> {
        let file = self.with_log(|log| (!log.is_deleted()).then(|| log.border_file()));
        // The directory of a deleted log has another name by now.
        let Ok(Some(file)) = file else { return Ok(()) };
        file.write(border).map_err(|error| Failure::Disk(error.to_string()))
    }

    /// Removes the files of segments that have left the log. It waits for the disk.
    pub(crate) fn remove_uploaded(&self, points: &RecoveryPoints) -> Result<(), LogError> {
        let Ok(start) = self.with_log(|log| log.log_start()) else { return Ok(()) };
        // The new start first: otherwise a crash could bring back some of the segments and not others.
        points.write()?;
        self.with_log(|log| log.remove_uploaded(start)).map_or(Ok(()), |unlinked| unlinked.map(drop))
    }

    /// What waits for its upload. None unless this replica leads.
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
            // This process has not seen them arrive, so their own time has to do.
            let written = log.batches_from(from).next()?.ok()?.header.max_timestamp;
            (written.0 >= 0).then(|| Duration::from_millis(now.wall.ms_since(written).max(0).unsigned_abs()))
        });
        Some(Backlog { bytes: log.bytes_from(from).saturating_sub(log.bytes_from(until)), waited })
    }
}
