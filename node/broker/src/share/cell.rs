//! The leader's cell for one partition and one share group. It wraps the state machine that assigns records to
//! members in a lock, and connects it to the log, the share coordinator and the dead-letter queue.
//!
//! A fetch first finds the available batches ([`ShareCell::peek`]) and then acquires records from them
//! ([`ShareCell::acquire`]). A fetch that finds nothing waits ([`ShareCell::wait`]), and is woken when records
//! are appended or released, or when a lock expires. Waiting fetches are woken one at a time, for as long as
//! records remain.
//!
//! Records in the object store that are temporarily unreadable are never skipped: the group waits for them.

use super::batches::{Batch, Found, Stored, batches_of, cold_batches_of, stored_with};
use super::letters::{self, Source, Unwritten, Written};
use super::{ShareStates, Shares};
use crate::partition::{Partition, Shell, Unlisted, Waiter, Woken};
use crate::runtime::cell::{CellBroken, CellLock};
use crate::runtime::timers::Timed;
use crate::runtime::traffic::Traffic;
use highwater_core::cell::{self, Claimed, ShareTask, ShareView, share_begins_at, share_isolation};
use highwater_core::config::ShareGroupConfig;
use highwater_core::coordinator::share_state::{Kept, ShareKey, ShareStateReply};
use highwater_core::fetch::ReadLimit;
use highwater_core::ids::{LeaderEpoch, Offset};
use highwater_core::replica::FetchFrom;
use highwater_core::share::{
    Acknowledgement, AcknowledgementError, AcquireLimits, Acquired, Bury, Holder, Input, Revision,
    ShareFigures,
};
use highwater_core::sync::Mutex;
use highwater_core::time::{Instant, Now, Timestamp};
use highwater_protocol::ErrorCode;
use highwater_tier::cold::{ColdLog, Goal, TimeSearch, Unread, Wanted};
use std::sync::{Arc, Weak};

/// The callback that receives the result of an acknowledgement.
pub(crate) type Acknowledged = Box<dyn FnOnce(Result<(), AcknowledgementError>) + Send>;

/// A waiting fetch, and the index of this partition within that fetch.
type Waits = (Weak<dyn Woken>, usize);

/// The state under a [`ShareCell`]'s lock.
type State = cell::ShareCell<Acknowledged, Waits>;

/// Serves one partition to one share group on the partition's leader. See the [module](self).
pub(crate) struct ShareCell {
    me: Weak<Self>,
    key: ShareKey,
    leader_epoch: LeaderEpoch,
    partition: Arc<Partition>,
    shares: Weak<Shares>,
    states: Arc<ShareStates>,
    shell: Arc<Shell>,
    cell: CellLock<State>,
    /// The start time and progress of the search for the group's start offset, retained while that search waits
    /// for the object store.
    beginning: Mutex<Option<(Timestamp, TimeSearch)>>,
}

/// The batches that are available to a share fetch in one partition, before it acquires any records.
pub(crate) struct Look {
    /// The offset from which the log was read, or `None` if no record can be acquired now.
    at: Option<Offset>,
    /// The offset up to which the partition is readable.
    end: Offset,
    batches: Vec<Batch>,
    /// The number of bytes available to the fetch, or 0 if there are no batches.
    pub(crate) bytes: usize,
    /// The goal of the object store read that is still pending, if the fetch has to wait for one.
    later: Option<Goal>,
}

impl std::fmt::Debug for ShareCell {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.cell.lock() {
            Ok(state) => state.fmt(f),
            Err(broken) => broken.fmt(f),
        }
    }
}

impl ShareCell {
    /// Creates a cell. The caller must then call [`ShareCell::claim`] to load the group's state.
    pub(super) fn new(
        key: ShareKey,
        leader_epoch: LeaderEpoch,
        partition: Arc<Partition>,
        shares: &Shares,
        config: Arc<ShareGroupConfig>,
    ) -> Arc<Self> {
        let state = State::new(key.clone(), leader_epoch, config);
        Arc::new_cyclic(|me| Self {
            me: me.clone(),
            key,
            leader_epoch,
            partition,
            shares: shares.me.clone(),
            states: shares.states.clone(),
            shell: shares.shell.clone(),
            cell: CellLock::spare(state),
            beginning: Mutex::default(),
        })
    }

    /// Returns the traffic counters of the partition's topic.
    pub(crate) fn traffic(&self) -> &Arc<Traffic> {
        self.partition.traffic()
    }

    /// Returns the group and partition that this cell serves.
    pub(super) const fn key(&self) -> &ShareKey {
        &self.key
    }

    /// Whether this cell is still the one to use in `leader_epoch`. If not, the caller creates a new cell.
    pub(super) fn is_of(&self, leader_epoch: LeaderEpoch) -> bool {
        self.cell.lock().is_ok_and(|state| !state.is_spent(leader_epoch))
    }

    /// Claims the group's state from the share coordinator for this leader epoch.
    pub(super) fn claim(&self) {
        let Ok(request) = self.cell.lock().map(|state| state.claim()) else { return };
        let me = self.me.clone();
        self.states.ask(request, move |answer| {
            let Some(me) = me.upgrade() else { return };
            match Claimed::of(answer) {
                Claimed::Kept(kept) => me.claimed(&kept),
                Claimed::Deposed => {
                    me.step(|state, _| state.depose());
                    me.unwatch();
                }
                Claimed::Again => me.claim_again(),
            }
        });
    }

    fn claim_again(&self) {
        if !self.ends_if_replaced() {
            self.step(State::claim_again);
        }
    }

    /// Ends the cell if the partition has a newer leader epoch or no longer exists, and returns whether it did.
    /// Called before retries, because a cell without members would not otherwise learn of an election.
    fn ends_if_replaced(&self) -> bool {
        let is_replaced = self.shares.upgrade().is_some_and(|shares| {
            shares
                .view
                .image()
                .partition(self.key.partition)
                .is_none_or(|state| state.leader_epoch > self.leader_epoch)
        });
        if is_replaced {
            self.end(ErrorCode::NotLeaderOrFollower);
        }
        is_replaced
    }

    fn claimed(&self, kept: &Kept) {
        let begins_at = match kept.at {
            Some(_) => Ok(Offset::ZERO),
            None => self.begin(),
        };
        let Ok(begins_at) = begins_at else { return self.claim_again() };
        let log_start = self.partition.watermarks().map(|(_, log_start)| log_start).unwrap_or_default();
        self.step(|state, now| state.serve(now, kept, begins_at, log_start));
    }

    fn begin(&self) -> Result<Offset, ErrorCode> {
        let config = self.config();
        let under_way = self.beginning.lock().take();
        let (now, search) = under_way.unwrap_or_else(|| (self.shell.clock.now().wall, TimeSearch::default()));
        share_begins_at(&config, now, |timestamp| {
            let isolation = share_isolation(&config);
            let mut search = search;
            match self.partition.list_offset(timestamp, isolation, Some(self.leader_epoch), &mut search) {
                Ok(listed) => Ok(listed.offset),
                Err(Unlisted::Failed(code)) => Err(code),
                Err(Unlisted::Later(_)) => {
                    // The next claim searches for the same timestamp, and therefore finds the result of this
                    // object store read.
                    *self.beginning.lock() = Some((now, search));
                    Err(ErrorCode::OffsetNotAvailable)
                }
            }
        })
    }

    pub(super) fn config(&self) -> Arc<ShareGroupConfig> {
        let config = self.cell.lock().map(|state| state.config().clone());
        config.unwrap_or_else(|CellBroken| Arc::new(ShareGroupConfig::default()))
    }

    /// Applies the group's changed configuration.
    pub(super) fn configure(&self, config: &Arc<ShareGroupConfig>) {
        self.step(|state, now| state.configure(now, config));
    }

    /// Finds the batches that are available to a fetch of up to `records_max` records and `bytes_max` bytes,
    /// without acquiring records.
    pub(crate) fn look(
        &self,
        records_max: usize,
        bytes_max: usize,
        is_first_whole: bool,
    ) -> Result<Look, ErrorCode> {
        let now = self.shell.clock.now();
        let nothing = Look { at: None, end: Offset::ZERO, batches: Vec::new(), bytes: 0, later: None };
        let (at, isolation) = match self.cell.lock()?.view(now) {
            ShareView::Serving(Some(at), isolation) => (at, isolation),
            ShareView::Serving(None, _) | ShareView::Claiming => return Ok(nothing),
            ShareView::Over(code) => return Err(code),
        };
        let from = FetchFrom {
            offset: at,
            current_leader_epoch: Some(self.leader_epoch),
            last_fetched_epoch: None,
            isolation,
            from_follower: false,
        };
        let fetched = match self.partition.fetch(from, bytes_max, is_first_whole) {
            Ok(fetched) => fetched,
            Err(ErrorCode::OffsetOutOfRange) => return self.out_of_range(at, nothing),
            Err(ErrorCode::CorruptMessage) if self.pass_lost(at) => {
                return self.look(records_max, bytes_max, is_first_whole);
            }
            Err(code) => {
                let code = if is_deposed(code) { ErrorCode::NotLeaderOrFollower } else { code };
                self.end(code);
                return Err(code);
            }
        };
        let seen = Look { at: Some(at), end: fetched.bounds.news_beyond(isolation), ..nothing };
        if let Some(log) = &fetched.cold {
            let limit = ReadLimit { bytes_max, at_least_one_batch: is_first_whole };
            let wanted =
                Wanted { offset: at, until: fetched.bounds.end, offsets_max: records_max, isolation, limit };
            return Ok(self.look_cold(log, &wanted, seen));
        }
        let found = batches_of(&fetched, at, records_max).map_err(|error| {
            tracing::error!(topic = %self.partition.topic(), partition = self.key.partition.partition.0, %error, "reading for a share group failed");
            ErrorCode::KafkaStorageError
        })?;
        Ok(self.look_at(found, fetched.plan.bytes_there, seen))
    }

    fn look_cold(&self, log: &ColdLog, wanted: &Wanted, nothing: Look) -> Look {
        let at = wanted.offset;
        match self.partition.read_cold(log, wanted) {
            Ok(batches) => {
                // A cold read stops at the end of its block, so waiting would not add data. Report the full
                // limit as available.
                let bytes_there = batches.bytes.len().max(wanted.limit.bytes_max);
                return self.look_at(cold_batches_of(&batches, at), bytes_there, nothing);
            }
            Err(Unread::Later(goal)) => return Look { later: Some(goal), ..nothing },
            Err(Unread::Unavailable) => {} // The object store raises its own alarm.
            Err(Unread::Lost { next }) => self.pass(at, next),
            Err(Unread::Damaged { next }) => self.tell_blocked(at, next),
        }
        nothing
    }

    /// Logs that the group is blocked by a damaged or missing object. Only an operator may skip such records:
    /// the object may be restored, and with a misconfigured bucket every object appears to be missing.
    fn tell_blocked(&self, at: Offset, next: Offset) {
        let (group, topic, partition) =
            (&self.key.group_id, self.partition.topic(), self.key.partition.partition.0);
        if let Some(suppressed) = self.shell.notice_is_due(format!("damaged object before {group}")) {
            tracing::error!(
                group, %topic, partition, suppressed,
                "a share group waits at offset {at}, whose object in the store is damaged or missing: put the object back, or \
                 reset the group's offset to {next}"
            );
        }
    }

    /// Builds the fetch's view from the scanned batches, and reports the offsets without records to the
    /// machine.
    fn look_at(&self, Found { batches, missing }: Found, bytes_there: usize, nothing: Look) -> Look {
        if !missing.is_empty() {
            self.step(|state, now| {
                missing.into_iter().for_each(|(first, last)| state.input(now, Input::Missing(first, last)));
            });
        }
        let bytes = if batches.is_empty() { 0 } else { bytes_there };
        Look { batches, bytes, ..nothing }
    }

    /// Skips the corrupt records at `at`, as if compaction had removed them. Returns `false` if no later offset
    /// is readable.
    fn pass_lost(&self, at: Offset) -> bool {
        let Some(next) = self.partition.readable_from(at).filter(|next| *next > at) else { return false };
        self.pass(at, next);
        true
    }

    fn pass(&self, at: Offset, next: Offset) {
        let last = next.plus(-1);
        let (topic, partition) = (self.partition.topic(), self.key.partition.partition.0);
        tracing::error!(
            %topic, partition, group = %self.key.group_id, first = at.0, last = last.0,
            "a share group skips records that are damaged on disk"
        );
        self.step(|state, now| state.input(now, Input::Missing(at, last)));
    }

    /// Handles a read at an offset outside the log. If the log now starts after that offset, reports the new
    /// log start to the machine.
    fn out_of_range(&self, at: Offset, nothing: Look) -> Result<Look, ErrorCode> {
        let (high_watermark, log_start) = self.partition.watermarks()?;
        if at < log_start {
            self.step(|state, now| state.input(now, Input::LogStart(log_start)));
        }
        Ok(Look { at: Some(at), end: high_watermark, ..nothing })
    }

    /// Acquires records from the batches in `view` for a member. Returns the acquired ranges and the locations
    /// of their batches.
    pub(crate) fn acquire(
        &self,
        by: Holder,
        look: &Look,
        limits: AcquireLimits,
    ) -> (Vec<Acquired>, Vec<Stored>) {
        if look.batches.is_empty() {
            return (Vec::new(), Vec::new());
        }
        let batches = look.batches.iter().map(|batch| (batch.first, batch.last)).collect();
        let acquired = self.step(|state, now| state.acquire(now, by, batches, limits)).unwrap_or_default();
        let stored = stored_with(&look.batches, &acquired);
        (acquired, stored)
    }

    /// Registers `fetch` to be woken when more is available than `view` showed. Returns `false` if that is
    /// already the case.
    pub(crate) fn wait(&self, fetch: Weak<dyn Woken>, index: usize, look: &Look) -> bool {
        let now = self.shell.clock.now();
        let waits = self.cell.lock().is_ok_and(|mut state| {
            let me = fetch.clone();
            let is_other = |(fetch, _): &Waits| fetch.strong_count() > 0 && !fetch.ptr_eq(&me);
            state.wait(now, (fetch, index), (look.at, look.end), is_other)
        });
        if waits {
            self.watch();
            if let Some(goal) = look.later {
                self.watch_store(goal);
            }
        }
        waits
    }

    /// Registers a watch that fires when the object store read for `goal` has completed.
    fn watch_store(&self, goal: Goal) {
        if !self.cell.lock().is_ok_and(|mut state| state.watch_store()) {
            return self.partition.wake_if_answered(goal);
        }
        let watcher = Arc::new(StoreWatcher(self.me.clone()));
        if let Err(code) = self.partition.watch_store(goal, Waiter::Fetch(watcher, 0)) {
            self.end(code);
        }
    }

    /// Registers a watch for new records at the partition, if any fetch is waiting for them.
    fn watch(&self) {
        let now = self.shell.clock.now();
        let wanted = self.cell.lock().ok().and_then(|mut state| state.watch(now));
        let Some((number, beyond, isolation)) = wanted else { return };
        let watcher = Arc::new(Watcher { cell: self.me.clone(), number });
        let Ok(token) = self.partition.watch(beyond, isolation, Waiter::Fetch(watcher, 0)) else {
            return self.end(ErrorCode::KafkaStorageError);
        };
        if !self.cell.lock().is_ok_and(|mut state| state.watched(number, token)) {
            self.partition.forget(token);
        }
    }

    /// Removes the cell's watch from the partition, because the cell is no longer in use.
    pub(super) fn unwatch(&self) {
        if let Some(token) = self.cell.lock().ok().and_then(|mut state| state.unwatch()) {
            self.partition.forget(token);
        }
    }

    /// Wakes the waiting fetches one at a time, for as long as records remain.
    fn call_waiting(&self) {
        let count = self.cell.lock().map_or(0, |state| state.waiting());
        for _ in 0..count {
            let next = self.cell.lock().ok().and_then(|mut state| state.take_waiting());
            let Some((fetch, index)) = next else { break };
            let Some(fetch) = fetch.upgrade() else { continue };
            fetch.wake(index);
            if !self.has_more() {
                break;
            }
        }
        self.watch();
    }

    fn has_more(&self) -> bool {
        let now = self.shell.clock.now();
        let Ok(view) = self.cell.lock().map(|state| state.view(now)) else { return true };
        match view {
            ShareView::Serving(Some(at), _) => self.partition.watermarks().is_ok_and(|(end, _)| at < end),
            ShareView::Serving(None, _) | ShareView::Claiming => false,
            ShareView::Over(_) => true,
        }
    }

    /// Applies a member's acknowledgements. `on_result` receives whether they were accepted and persisted.
    pub(crate) fn acknowledge(
        &self,
        by: Holder,
        acknowledgements: Vec<Acknowledgement>,
        then: impl FnOnce(Result<(), AcknowledgementError>) + Send + 'static,
    ) {
        let mut asked: Option<Acknowledged> = Some(Box::new(then));
        let mut why = AcknowledgementError::NotStored(ErrorCode::KafkaStorageError);
        self.step(|state, now| {
            let Some(then) = asked.take() else { return };
            if let Err((then, refused)) = state.acknowledge(now, by, acknowledgements, then) {
                (asked, why) = (Some(then), refused);
            }
        });
        if let Some(then) = asked {
            then(Err(why));
        }
    }

    /// Makes records available again that were acquired for a member but never sent to it.
    pub(crate) fn give_back(&self, by: Holder, acquired: Vec<Acquired>) {
        self.step(|state, now| state.input(now, Input::Return { by, acquired }));
    }

    /// Returns the stats of this share partition, or `None` if the cell is not serving.
    pub(crate) fn figures(&self) -> Option<ShareFigures> {
        let now = self.shell.clock.now();
        self.cell.lock().ok()?.machine().map(|machine| machine.figures(now))
    }

    /// Releases the records of a member whose session has ended. `is_unused` is `true` if no other member of
    /// the group reads this partition.
    pub(super) fn release(&self, by: Holder, is_left: bool) {
        self.step(|state, now| state.release(now, by, is_left));
    }

    /// Records that a member is reading this partition, possibly after a period without readers.
    pub(super) fn enter(&self) {
        if let Ok(mut state) = self.cell.lock() {
            state.enter();
        }
    }

    /// Whether the cell can be dropped and later recreated without losing any state.
    pub(super) fn is_idle(&self) -> bool {
        self.cell.lock().map_or(true, |state| state.is_idle())
    }

    /// Ends the cell and unregisters it. Waiting requests fail with `code`.
    pub(super) fn end(&self, code: ErrorCode) {
        if self.step(|state, _| state.end(code)) != Some(true) {
            return;
        }
        self.unwatch();
        if let Some(shares) = self.shares.upgrade() {
            shares.forget(self);
        }
    }

    /// Runs `step` under the lock, then runs the resulting tasks unless another thread is already running them.
    /// Returns `None` if the cell is poisoned.
    fn step<R>(&self, step: impl FnOnce(&mut State, Now) -> R) -> Option<R> {
        let now = self.shell.clock.now();
        let (result, is_mine, is_left) = {
            let mut state = self.cell.lock().ok()?;
            let result = step(&mut state, now);
            if let Some(at) = state.deadline_to_arm() {
                let me: Weak<dyn Timed> = self.me.clone();
                self.shell.timers.arm(at, me);
            }
            (result, state.begin_turn(), state.is_left())
        };
        if is_mine {
            while let Some(task) = self.next_task() {
                self.carry_out(task);
            }
        }
        // Check for idleness here, because the last event that the cell waited for may have produced no task.
        if is_left
            && self.is_idle()
            && let Some(shares) = self.shares.upgrade()
        {
            shares.forget_idle(self);
        }
        Some(result)
    }

    fn next_task(&self) -> Option<ShareTask<Acknowledged>> {
        self.cell.lock().ok()?.next_task()
    }

    fn carry_out(&self, task: ShareTask<Acknowledged>) {
        match task {
            ShareTask::Acknowledged(then, result) => then(result),
            ShareTask::Store(revision, request) => {
                let me = self.me.clone();
                self.states.ask(request, move |answer| {
                    if let Some(me) = me.upgrade() {
                        me.stored(revision, answer);
                    }
                });
            }
            ShareTask::Wake => self.call_waiting(),
            ShareTask::Bury(letters) => self.bury(letters),
            ShareTask::Paused => self.tell_pause(),
        }
    }

    fn stored(&self, revision: Revision, answer: Result<ShareStateReply, ErrorCode>) {
        if let Some(Err(code)) = self.step(|state, now| state.stored(now, revision, answer)) {
            self.end(code);
        }
    }

    /// Schedules the writing of dead letters on the job queue, off the caller's thread, because their records
    /// must be read from disk.
    fn bury(&self, letters: Vec<Bury>) {
        if let Some(me) = self.me.upgrade() {
            self.shell.jobs.submit(move || me.write_letters(letters));
        }
    }

    fn write_letters(&self, letters: Vec<Bury>) {
        if self.ends_if_replaced() {
            return;
        }
        let Some(shares) = self.shares.upgrade() else { return };
        let (me, asked) = (self.me.clone(), letters.clone());
        let counters = shares.counters.clone();
        let source = Source { key: &self.key, partition: &self.partition, leader_epoch: self.leader_epoch };
        letters::write(&shares, &source, &self.config(), &letters, move |outcome| {
            let Some(me) = me.upgrade() else { return };
            match outcome {
                Err(Unwritten::Deposed) => return me.end(ErrorCode::NotLeaderOrFollower),
                Err(Unwritten::Later(goal)) => return me.bury_when_loaded(goal, asked),
                _ => {}
            }
            let Written { letters, count, stayed, result, left } = outcome.unwrap_or_else(|why| Written {
                letters: asked,
                count: 0,
                stayed: 0,
                result: Err(why),
                left: Vec::new(),
            });
            let input = match result {
                Ok(()) => {
                    counters.count_dead_letters(count);
                    me.tell_stayed(stayed);
                    Input::Buried(letters)
                }
                Err(why) => {
                    me.tell_unwritten(&why);
                    Input::BuryFailed(letters)
                }
            };
            me.step(|state, now| state.input(now, input));
            if !left.is_empty() {
                me.bury(left);
            }
        });
    }

    /// Retries these dead letters once the object store read for their records has completed.
    fn bury_when_loaded(&self, goal: Goal, letters: Vec<Bury>) {
        let watcher = Arc::new(LettersWatcher { cell: self.me.clone(), letters });
        if let Err(code) = self.partition.watch_store(goal, Waiter::Fetch(watcher, 0)) {
            self.end(code);
        }
    }

    fn tell_unwritten(&self, why: &Unwritten) {
        if matches!(why, Unwritten::Creating | Unwritten::Uncommitted) {
            return; // These errors are transient, and a failed topic creation is logged separately.
        }
        let group = &self.key.group_id;
        if let Some(suppressed) = self.shell.notice_is_due(format!("dead letters of {group}")) {
            let (topic, partition) = (self.partition.topic(), self.key.partition.partition.0);
            tracing::warn!(group, %topic, partition, suppressed, "dead letters wait, and their records stay pending: {why}");
        }
    }

    /// Logs the records that got no dead letter because they are dead letters that have failed again. Writing
    /// further dead letters for them would loop forever.
    fn tell_stayed(&self, records: u64) {
        let group = &self.key.group_id;
        if records > 0
            && let Some(suppressed) = self.shell.notice_is_due(format!("letters that stay with {group}"))
        {
            let (topic, partition) = (self.partition.topic(), self.key.partition.partition.0);
            tracing::warn!(
                group,
                %topic,
                partition,
                records,
                suppressed,
                "records that were given up again are dead-letter records already: they stay in this topic, and no further \
                 dead-letter record is written about them"
            );
        }
    }

    fn tell_pause(&self) {
        let (topic, partition) = (self.partition.topic(), self.key.partition.partition.0);
        tracing::warn!(
            group = self.key.group_id,
            %topic,
            partition,
            "the group pauses here for a minute: it gives up more records than highwater.deadletterqueue.rate.max"
        );
    }
}

/// Wakes a share cell's waiting fetches when its partition changes. Does not keep the cell alive.
struct Watcher {
    cell: Weak<ShareCell>,
    number: u64,
}

impl Woken for Watcher {
    /// Called when the partition has new records or its role has changed.
    fn wake(&self, _index: usize) {
        let Some(cell) = self.cell.upgrade() else { return };
        if let Ok(mut state) = cell.cell.lock() {
            state.watch_fired(self.number);
        }
        cell.call_waiting();
    }
}

/// Wakes a share cell's waiting fetches when a read from the object store has completed.
struct StoreWatcher(Weak<ShareCell>);

impl Woken for StoreWatcher {
    fn wake(&self, _index: usize) {
        let Some(cell) = self.0.upgrade() else { return };
        if let Ok(mut state) = cell.cell.lock() {
            state.store_watch_fired();
        }
        cell.call_waiting();
    }
}

/// Retries dead letters when the object store read for their records has completed.
struct LettersWatcher {
    cell: Weak<ShareCell>,
    letters: Vec<Bury>,
}

impl Woken for LettersWatcher {
    fn wake(&self, _index: usize) {
        if let Some(cell) = self.cell.upgrade() {
            cell.bury(self.letters.clone());
        }
    }
}

impl Timed for ShareCell {
    fn due(&self, at: Instant) {
        if self.step(|state, now| state.due(now, at)) == Some(true) {
            self.claim();
        }
    }
}

/// Whether an error code means that this broker no longer leads the partition in the cell's leader epoch.
pub(super) const fn is_deposed(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch | ErrorCode::UnknownLeaderEpoch
    )
}
