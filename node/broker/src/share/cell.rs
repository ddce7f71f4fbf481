//! The leader's state for one partition and one share group. [`ShareCell`] wraps the state machine that assigns
//! records to members in a lock, and connects it to the log, the share coordinator and the dead-letter queue.
//!
//! A fetch first finds the available batches ([`ShareCell::peek`]) and then acquires records from them
//! ([`ShareCell::acquire`]). A fetch that finds nothing waits ([`ShareCell::wait`]), and is woken when records
//! are appended or released, or when a lock expires. Waiting fetches are woken one at a time, for as long as
//! records remain.
//!
//! Records in the object store that are temporarily unreadable are never skipped: the group waits for them.

use super::batches::{
    BatchLocation, LocatedBatch, ScannedBatches, locations_of_acquired, scan_cold_batches, scan_local_batches,
};
use super::dead_letters::{self, DeadLetterError, DeadLetterSource, DeadLetterWriteOutcome};
use super::{ShareService, ShareStateClient};
use crate::partition::{ListOffsetError, Partition, PartitionShell, PartitionWaiter, WakeTarget};
use crate::runtime::cell::{CellLock, CellPoisoned};
use crate::runtime::timers::DeadlineHandler;
use crate::runtime::traffic::TopicTraffic;
use highwater_core::cell::{
    self, ShareCellStatus, ShareClaimOutcome, ShareTask, share_isolation, share_start_offset,
};
use highwater_core::config::{ShareGroupConfig, ShareOffsetReset};
use highwater_core::coordinator::share_state::{PersistedShareState, ShareKey, ShareStateReply};
use highwater_core::fetch::ReadLimit;
use highwater_core::ids::{LeaderEpoch, Offset};
use highwater_core::replica::ConsumerFetchParams;
use highwater_core::share::{
    Acknowledgement, AcknowledgementError, AcquireLimits, AcquiredRange, DeadLetterRequest, HolderId,
    SharePartitionInput, ShareStats, StateRevision,
};
use highwater_core::time::{Instant, Now, Timestamp};
use highwater_protocol::ErrorCode;
use highwater_tier::cold::{ColdLog, ColdReadError, ColdReadGoal, ColdReadRange, TimeSearch};
use parking_lot::Mutex;
use std::sync::{Arc, Weak};

/// The callback that learns whether a share group member's acknowledgements were accepted and persisted.
pub(crate) type AcknowledgeCallback = Box<dyn FnOnce(Result<(), AcknowledgementError>) + Send>;

/// A waiting fetch, and the index of this partition within that fetch.
type WaitingShareFetch = (Weak<dyn WakeTarget>, usize);

/// The lock-protected state of one share partition: the delivery state of its records, its waiting fetches and
/// its queued tasks.
type ShareCellState = cell::ShareCell<AcknowledgeCallback, WaitingShareFetch>;

/// Serves one partition to one share group on the partition's leader. See the [module](self).
pub(crate) struct ShareCell {
    weak_self: Weak<Self>,
    key: ShareKey,
    leader_epoch: LeaderEpoch,
    partition: Arc<Partition>,
    shares: Weak<ShareService>,
    state_client: Arc<ShareStateClient>,
    shell: Arc<PartitionShell>,
    cell: CellLock<ShareCellState>,
    /// Where the first member wants a new group to start, if the group's settings leave that open.
    default_reset: ShareOffsetReset,
    /// The unfinished search by timestamp for a new group's start offset: the time at which the search began,
    /// and its progress. `Some` only while the search waits for the object store, so that the retry searches
    /// for the same timestamp.
    start_offset_search: Mutex<Option<(Timestamp, TimeSearch)>>,
}

/// The batches that are available to a share fetch in one partition, before it acquires any records.
pub(crate) struct AvailableBatches {
    /// The offset from which the log was read for this fetch. `None` if the log was not read, because the share
    /// partition is still loading its state or cannot deliver any offset now.
    offset: Option<Offset>,
    /// The offset up to which the partition is readable, or 0 if the log was not read.
    end: Offset,
    batches: Vec<LocatedBatch>,
    /// The number of bytes that the fetch counts as available in this partition, or 0 if there are no batches.
    /// For batches from the object store it is at least the fetch's byte limit, because waiting would not add
    /// data.
    pub(crate) bytes: usize,
    /// The object store read that the fetch must wait for, or `None` if no such read is pending.
    pending_cold_read: Option<ColdReadGoal>,
}

impl std::fmt::Debug for ShareCell {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.cell.lock() {
            Ok(state) => state.fmt(f),
            Err(poisoned) => poisoned.fmt(f),
        }
    }
}

impl ShareCell {
    /// Creates the leader's state for the share partition `key`. The caller must then call [`ShareCell::claim`]
    /// to load the group's persisted state.
    pub(super) fn new(
        key: ShareKey,
        leader_epoch: LeaderEpoch,
        partition: Arc<Partition>,
        shares: &ShareService,
        config: Arc<ShareGroupConfig>,
        default_reset: ShareOffsetReset,
    ) -> Arc<Self> {
        let state = ShareCellState::new(key.clone(), leader_epoch, config);
        Arc::new_cyclic(|me| Self {
            weak_self: me.clone(),
            key,
            leader_epoch,
            partition,
            shares: shares.weak_self.clone(),
            state_client: shares.state_client.clone(),
            shell: shares.shell.clone(),
            cell: CellLock::nonessential(state),
            default_reset,
            start_offset_search: Mutex::default(),
        })
    }

    /// Returns the traffic counters of the partition's topic.
    pub(crate) fn traffic(&self) -> &Arc<TopicTraffic> {
        self.partition.traffic()
    }

    /// Returns the group and partition that identify this share partition.
    pub(super) const fn key(&self) -> &ShareKey {
        &self.key
    }

    /// Whether the broker can keep using this share partition in the partition's current `leader_epoch`,
    /// instead of creating a new one.
    ///
    /// `false` if it was created in another epoch, its lock is poisoned, or it was closed. However, one that
    /// closed because the share coordinator fenced it remains valid for its epoch, because a replacement would
    /// be fenced too.
    pub(super) fn is_valid_for(&self, leader_epoch: LeaderEpoch) -> bool {
        self.cell.lock().is_ok_and(|state| !state.should_replace(leader_epoch))
    }

    /// Requests ownership of the group's persisted state from the share coordinator for this leader epoch.
    /// Depending on the reply, the share partition starts to serve fetches, closes because a newer leader
    /// exists, or retries later.
    pub(super) fn claim(&self) {
        if self
            .shares
            .upgrade()
            .is_some_and(|shares| shares.offset_rewinder.is_share_state_pending(&self.key))
        {
            return self.retry_claim();
        }
        let Ok(request) = self.cell.lock().map(|state| state.claim_request()) else { return };
        let me = self.weak_self.clone();
        self.state_client.request_state(request, move |reply| {
            let Some(me) = me.upgrade() else { return };
            match ShareClaimOutcome::from_reply(reply) {
                ShareClaimOutcome::Granted(persisted) => me.start_serving(&persisted),
                ShareClaimOutcome::Deposed => {
                    me.step(|state, _| state.depose());
                    me.unwatch();
                }
                ShareClaimOutcome::Retry => me.retry_claim(),
            }
        });
    }

    fn retry_claim(&self) {
        if !self.close_if_superseded() {
            self.step(ShareCellState::schedule_claim_retry);
        }
    }

    /// Closes the share partition if its partition has a newer leader epoch or no longer exists, and returns
    /// whether it did. Called before retries, because without members' requests nothing else would detect an
    /// election.
    fn close_if_superseded(&self) -> bool {
        let is_replaced = self.shares.upgrade().is_some_and(|shares| {
            shares
                .view
                .image()
                .partition(self.key.partition)
                .is_none_or(|state| state.leader_epoch > self.leader_epoch)
        });
        if is_replaced {
            self.close(ErrorCode::NotLeaderOrFollower);
        }
        is_replaced
    }

    fn start_serving(&self, persisted: &PersistedShareState) {
        let start_offset = match persisted.revision_and_start {
            Some(_) => Ok(Offset::ZERO),
            None => self.find_start_offset(),
        };
        let Ok(start_offset) = start_offset else { return self.retry_claim() };
        let log_start = self.partition.watermarks().map(|(_, log_start)| log_start).unwrap_or_default();
        self.step(|state, now| state.start_serving(now, persisted, start_offset, log_start));
    }

    fn find_start_offset(&self) -> Result<Offset, ErrorCode> {
        let config = self.config();
        let pending_search = self.start_offset_search.lock().take();
        let (now, search) =
            pending_search.unwrap_or_else(|| (self.shell.clock.now().wall, TimeSearch::default()));
        share_start_offset(config.offset_reset.unwrap_or(self.default_reset), now, |timestamp| {
            let isolation = share_isolation(&config);
            let mut search = search;
            match self.partition.list_offset(timestamp, isolation, Some(self.leader_epoch), &mut search) {
                Ok(listed) => Ok(listed.offset),
                Err(ListOffsetError::Failed(code)) => Err(code),
                Err(ListOffsetError::Pending(_)) => {
                    // The next claim searches for the same timestamp, and therefore finds the result of this
                    // object store read.
                    *self.start_offset_search.lock() = Some((now, search));
                    Err(ErrorCode::OffsetNotAvailable)
                }
            }
        })
    }

    pub(super) fn config(&self) -> Arc<ShareGroupConfig> {
        let config = self.cell.lock().map(|state| state.config().clone());
        config.unwrap_or_else(|CellPoisoned| Arc::new(ShareGroupConfig::default()))
    }

    /// Applies the group's changed configuration.
    pub(super) fn configure(&self, config: &Arc<ShareGroupConfig>) {
        self.step(|state, now| state.configure(now, config));
    }

    /// Finds the batches that are available to a fetch of up to `records_max` records and `bytes_max` bytes,
    /// without acquiring records.
    pub(crate) fn peek(
        &self,
        records_max: usize,
        bytes_max: usize,
        at_least_one_batch: bool,
    ) -> Result<AvailableBatches, ErrorCode> {
        let now = self.shell.clock.now();
        let empty = AvailableBatches {
            offset: None,
            end: Offset::ZERO,
            batches: Vec::new(),
            bytes: 0,
            pending_cold_read: None,
        };
        let (offset, isolation) = match self.cell.lock()?.status(now) {
            ShareCellStatus::Serving(Some(offset), isolation) => (offset, isolation),
            ShareCellStatus::Serving(None, _) | ShareCellStatus::Claiming => return Ok(empty),
            ShareCellStatus::Closed(code) => return Err(code),
        };
        let params = ConsumerFetchParams {
            offset,
            current_leader_epoch: Some(self.leader_epoch),
            last_fetched_epoch: None,
            isolation,
            allow_follower: false,
        };
        let fetched = match self.partition.fetch(params, bytes_max, at_least_one_batch) {
            Ok(fetched) => fetched,
            Err(ErrorCode::OffsetOutOfRange) => return self.handle_out_of_range(offset, empty),
            Err(ErrorCode::CorruptMessage) if self.partition.may_have_other_copy(offset) => {
                self.log_blocked_by_damaged_log(offset);
                return Ok(empty);
            }
            Err(ErrorCode::CorruptMessage) if self.try_skip_lost(offset) => {
                return self.peek(records_max, bytes_max, at_least_one_batch);
            }
            Err(code) => {
                let code = if is_deposed(code) { ErrorCode::NotLeaderOrFollower } else { code };
                self.close(code);
                return Err(code);
            }
        };
        let base =
            AvailableBatches { offset: Some(offset), end: fetched.bounds.watch_offset(isolation), ..empty };
        if let Some(log) = &fetched.cold {
            let limit = ReadLimit { bytes_max, at_least_one_batch };
            let range = ColdReadRange {
                offset,
                until: fetched.bounds.end,
                offsets_max: records_max,
                isolation,
                limit,
            };
            return Ok(self.peek_cold(log, &range, base));
        }
        let scanned = scan_local_batches(&self.partition, &fetched, offset, records_max).map_err(|error| {
            tracing::error!(topic = %self.partition.topic(), partition = self.key.partition.partition.0, %error, "reading for a share group failed");
            ErrorCode::KafkaStorageError
        })?;
        Ok(self.build_available_batches(scanned, fetched.plan.bytes_available, base))
    }

    fn peek_cold(&self, log: &ColdLog, range: &ColdReadRange, base: AvailableBatches) -> AvailableBatches {
        let offset = range.offset;
        match self.partition.read_cold(log, range) {
            Ok(batches) => {
                // A read from the object store stops at the end of its block, so waiting would not add data.
                // Report the full limit as available.
                let available_bytes = batches.bytes.len().max(range.limit.bytes_max);
                return self.build_available_batches(
                    scan_cold_batches(&batches, offset),
                    available_bytes,
                    base,
                );
            }
            Err(ColdReadError::Pending(goal)) => {
                return AvailableBatches { pending_cold_read: Some(goal), ..base };
            }
            Err(ColdReadError::Unavailable) => {} // The object store raises its own alarm.
            Err(ColdReadError::Lost { next }) => self.skip_lost_range(offset, next),
            Err(ColdReadError::Damaged { next }) => self.log_blocked_by_damaged_object(offset, next),
        }
        base
    }

    /// Logs that the share group cannot read past `offset`, because the data in the object store is damaged or
    /// missing. `next` is the next readable offset, to which the message suggests resetting the group.
    ///
    /// Only an operator may skip such records: the object may be restored, and with a misconfigured bucket
    /// every object appears to be missing.
    fn log_blocked_by_damaged_object(&self, offset: Offset, next: Offset) {
        let (group, topic, partition) =
            (&self.key.group_id, self.partition.topic(), self.key.partition.partition.0);
        if let Some(suppressed) = self.shell.should_log(format!("damaged object before {group}")) {
            tracing::error!(
                group, %topic, partition, suppressed,
                "a share group waits at offset {offset}, whose object in the store is damaged or missing: put the object back, or \
                 reset the group's offset to {next}"
            );
        }
    }

    fn log_blocked_by_damaged_log(&self, offset: Offset) {
        let (group, topic, partition) =
            (&self.key.group_id, self.partition.topic(), self.key.partition.partition.0);
        if let Some(next) = self.partition.readable_from(offset)
            && let Some(suppressed) = self.shell.should_log(format!("damaged log before {group}"))
        {
            tracing::error!(
                group, %topic, partition, suppressed,
                "a share group waits at offset {offset}, which is damaged on this disk: start the partition's other \
                 replicas, or reset the group's offset to {next}"
            );
        }
    }

    /// Builds the result of a share fetch's read from the scanned batches. Also reports the offset ranges
    /// without records to the share partition's state machine, so that it never delivers them.
    ///
    /// `base` supplies the result's other fields: the offset of the read and the partition's readable end. The
    /// result's byte count is the caller's `available_bytes`, not the size of the batches, or 0 if there are no
    /// batches.
    fn build_available_batches(
        &self,
        ScannedBatches { batches, missing }: ScannedBatches,
        available_bytes: usize,
        base: AvailableBatches,
    ) -> AvailableBatches {
        if !missing.is_empty() {
            self.step(|state, now| {
                missing.into_iter().for_each(|(first, last)| {
                    state.handle_input(now, SharePartitionInput::Missing(first, last));
                });
            });
        }
        let bytes = if batches.is_empty() { 0 } else { available_bytes };
        AvailableBatches { batches, bytes, ..base }
    }

    /// Skips the corrupt records at `offset`, as if compaction had removed them. Returns `false` if no later offset
    /// is readable.
    fn try_skip_lost(&self, offset: Offset) -> bool {
        let Some(next) = self.partition.readable_from(offset).filter(|next| *next > offset) else {
            return false;
        };
        self.skip_lost_range(offset, next);
        true
    }

    fn skip_lost_range(&self, offset: Offset, next: Offset) {
        let last = next.plus(-1);
        let (topic, partition) = (self.partition.topic(), self.key.partition.partition.0);
        tracing::error!(
            %topic, partition, group = %self.key.group_id, first = offset.0, last = last.0,
            "a share group skips records that are damaged on disk"
        );
        self.step(|state, now| state.handle_input(now, SharePartitionInput::Missing(offset, last)));
    }

    /// Returns an empty result for a fetch whose `offset` is outside the log. If the log now starts after
    /// `offset`, reports the new log start to the share partition's state machine, so that it skips the deleted
    /// records.
    fn handle_out_of_range(
        &self,
        offset: Offset,
        base: AvailableBatches,
    ) -> Result<AvailableBatches, ErrorCode> {
        let (high_watermark, log_start) = self.partition.watermarks()?;
        if offset < log_start {
            self.step(|state, now| state.handle_input(now, SharePartitionInput::LogStart(log_start)));
        }
        Ok(AvailableBatches { offset: Some(offset), end: high_watermark, ..base })
    }

    /// Acquires records for the member `holder` from the batches that [`ShareCell::peek`] found. Returns the
    /// acquired ranges and the locations of their batches.
    pub(crate) fn acquire(
        &self,
        holder: HolderId,
        available: &AvailableBatches,
        limits: AcquireLimits,
    ) -> (Vec<AcquiredRange>, Vec<BatchLocation>) {
        if available.batches.is_empty() {
            return (Vec::new(), Vec::new());
        }
        let batches = available.batches.iter().map(|batch| (batch.first, batch.last)).collect();
        let acquired =
            self.step(|state, now| state.acquire(now, holder, batches, limits)).unwrap_or_default();
        let locations = locations_of_acquired(&available.batches, &acquired);
        (acquired, locations)
    }

    /// Registers `fetch` to be woken when there is more to acquire than in `available`, the result of its last
    /// [`ShareCell::peek`]. Returns `false`, without registering it, if the next acquirable offset has changed
    /// since then, or the share partition is closed or poisoned.
    pub(crate) fn wait(
        &self,
        fetch: Weak<dyn WakeTarget>,
        index: usize,
        available: &AvailableBatches,
    ) -> bool {
        let now = self.shell.clock.now();
        let is_waiting = self.cell.lock().is_ok_and(|mut state| {
            let me = fetch.clone();
            let is_other = |(fetch, _): &WaitingShareFetch| fetch.strong_count() > 0 && !fetch.ptr_eq(&me);
            state.add_waiting_fetch(now, (fetch, index), (available.offset, available.end), is_other)
        });
        if is_waiting {
            self.watch();
            if let Some(goal) = available.pending_cold_read {
                self.watch_store(goal);
            }
        }
        is_waiting
    }

    /// Arranges for the waiting fetches to be woken when the object store read `goal` has completed.
    fn watch_store(&self, goal: ColdReadGoal) {
        if !self.cell.lock().is_ok_and(|mut state| state.arm_store_watch()) {
            return self.partition.wake_if_store_responded(goal);
        }
        let watcher = Arc::new(StoreWatcher(self.weak_self.clone()));
        if let Err(code) = self.partition.watch_store(goal, PartitionWaiter::Fetch(watcher, 0)) {
            self.close(code);
        }
    }

    /// Registers a one-time callback with the partition that wakes the waiting fetches when new records arrive.
    /// Does nothing if no fetch needs one.
    fn watch(&self) {
        let now = self.shell.clock.now();
        let request = self.cell.lock().ok().and_then(|mut state| state.prepare_watch(now));
        let Some((number, beyond, isolation)) = request else { return };
        let watcher = Arc::new(PartitionWatcher { cell: self.weak_self.clone(), number });
        let Ok(token) = self.partition.watch(beyond, isolation, PartitionWaiter::Fetch(watcher, 0)) else {
            return self.close(ErrorCode::KafkaStorageError);
        };
        if !self.cell.lock().is_ok_and(|mut state| state.register_watch(number, token)) {
            self.partition.cancel_wait(token);
        }
    }

    /// Cancels the callback that the partition would invoke for new records, because this share partition is no
    /// longer in use.
    pub(super) fn unwatch(&self) {
        if let Some(token) = self.cell.lock().ok().and_then(|mut state| state.take_watch()) {
            self.partition.cancel_wait(token);
        }
    }

    /// Wakes the waiting fetches one at a time, for as long as records remain.
    fn wake_waiting_fetches(&self) {
        let count = self.cell.lock().map_or(0, |state| state.waiting_fetch_count());
        for _ in 0..count {
            let next = self.cell.lock().ok().and_then(|mut state| state.pop_waiting_fetch());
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
        let Ok(status) = self.cell.lock().map(|state| state.status(now)) else { return true };
        match status {
            ShareCellStatus::Serving(Some(offset), _) => {
                self.partition.watermarks().is_ok_and(|(end, _)| offset < end)
            }
            ShareCellStatus::Serving(None, _) | ShareCellStatus::Claiming => false,
            ShareCellStatus::Closed(_) => true,
        }
    }

    /// Applies a member's acknowledgements. `on_result` receives whether they were accepted and persisted.
    pub(crate) fn acknowledge(
        &self,
        holder: HolderId,
        acknowledgements: Vec<Acknowledgement>,
        on_result: impl FnOnce(Result<(), AcknowledgementError>) + Send + 'static,
    ) {
        let mut pending_callback: Option<AcknowledgeCallback> = Some(Box::new(on_result));
        let mut error = AcknowledgementError::NotStored(ErrorCode::KafkaStorageError);
        self.step(|state, now| {
            let Some(on_result) = pending_callback.take() else { return };
            if let Err((on_result, rejection)) = state.acknowledge(now, holder, acknowledgements, on_result) {
                (pending_callback, error) = (Some(on_result), rejection);
            }
        });
        if let Some(on_result) = pending_callback {
            on_result(Err(error));
        }
    }

    /// Makes records available again that were acquired for a member but never sent to it.
    pub(crate) fn return_unsent(&self, holder: HolderId, acquired: Vec<AcquiredRange>) {
        self.step(|state, now| state.handle_input(now, SharePartitionInput::Return { holder, acquired }));
    }

    /// Returns the stats of this share partition, or `None` if its state is still loading, or it is closed or
    /// poisoned.
    pub(crate) fn stats(&self) -> Option<ShareStats> {
        let now = self.shell.clock.now();
        self.cell.lock().ok()?.machine().map(|machine| machine.stats(now))
    }

    /// Releases the records of a member whose session has ended. `is_unused` is `true` if no other member of
    /// the group reads this partition.
    pub(super) fn release(&self, holder: HolderId, is_unused: bool) {
        self.step(|state, now| state.release(now, holder, is_unused));
    }

    /// Records that a share session reads this partition, so that the share partition is not dropped as idle.
    pub(super) fn mark_in_use(&self) {
        if let Ok(mut state) = self.cell.lock() {
            state.mark_used();
        }
    }

    /// Whether this share partition can be dropped, because no session uses it and it has no pending work to
    /// lose. `false` while it is loading its state. Always `true` if its lock is poisoned.
    pub(super) fn is_idle(&self) -> bool {
        self.cell.lock().map_or(true, |state| state.is_idle())
    }

    /// Closes this share partition and unregisters it from the [`ShareService`], unless it is closed already.
    /// Waiting requests fail with `code`.
    pub(super) fn close(&self, code: ErrorCode) {
        if self.step(|state, _| state.close(code)) != Some(true) {
            return;
        }
        self.unwatch();
        if let Some(shares) = self.shares.upgrade() {
            shares.remove_cell(self);
        }
    }

    /// Runs `step` on the share partition's state under its lock, and arms the next timer. Then runs the
    /// resulting tasks unless another thread is already running them, and unregisters the share partition if it
    /// has become idle. Returns `None` if the lock is poisoned.
    fn step<R>(&self, step: impl FnOnce(&mut ShareCellState, Now) -> R) -> Option<R> {
        let now = self.shell.clock.now();
        let (result, has_task_permit, is_unused) = {
            let mut state = self.cell.lock().ok()?;
            let result = step(&mut state, now);
            if let Some(deadline) = state.deadline_to_arm() {
                let me: Weak<dyn DeadlineHandler> = self.weak_self.clone();
                self.shell.timers.arm(deadline, me);
            }
            (result, state.try_start_draining(), state.is_unused())
        };
        if has_task_permit {
            while let Some(task) = self.next_task() {
                self.run_task(task);
            }
        }
        // Check for idleness here, because the last awaited event may have produced no task.
        if is_unused
            && self.is_idle()
            && let Some(shares) = self.shares.upgrade()
        {
            shares.remove_cell_if_idle(self);
        }
        Some(result)
    }

    fn next_task(&self) -> Option<ShareTask<AcknowledgeCallback>> {
        self.cell.lock().ok()?.next_task()
    }

    fn run_task(&self, task: ShareTask<AcknowledgeCallback>) {
        match task {
            ShareTask::Acknowledged(on_result, result) => on_result(result),
            ShareTask::Store(revision, request) => {
                let me = self.weak_self.clone();
                self.state_client.request_state(request, move |reply| {
                    if let Some(me) = me.upgrade() {
                        me.handle_write_reply(revision, reply);
                    }
                });
            }
            ShareTask::Wake => self.wake_waiting_fetches(),
            ShareTask::WriteDeadLetters(requests) => self.schedule_dead_letters(requests),
            ShareTask::Paused => self.log_pause(),
        }
    }

    fn handle_write_reply(&self, revision: StateRevision, reply: Result<ShareStateReply, ErrorCode>) {
        if let Some(Err(code)) = self.step(|state, now| state.handle_write_result(now, revision, reply)) {
            self.close(code);
        }
    }

    /// Schedules the writing of dead letters on the job queue, off the caller's thread, because their records
    /// must be read from disk.
    fn schedule_dead_letters(&self, requests: Vec<DeadLetterRequest>) {
        if let Some(me) = self.weak_self.upgrade() {
            self.shell.jobs.submit(move || me.write_dead_letters(requests));
        }
    }

    fn write_dead_letters(&self, requests: Vec<DeadLetterRequest>) {
        if self.close_if_superseded() {
            return;
        }
        let Some(shares) = self.shares.upgrade() else { return };
        let (me, requested) = (self.weak_self.clone(), requests.clone());
        let counters = shares.counters.clone();
        let source =
            DeadLetterSource { key: &self.key, partition: &self.partition, leader_epoch: self.leader_epoch };
        dead_letters::write(&shares, &source, &self.config(), &requests, move |outcome| {
            let Some(me) = me.upgrade() else { return };
            match outcome {
                Err(DeadLetterError::Deposed) => return me.close(ErrorCode::NotLeaderOrFollower),
                Err(DeadLetterError::ColdReadPending(goal)) => {
                    return me.retry_dead_letters_when_loaded(goal, requested);
                }
                _ => {}
            }
            let DeadLetterWriteOutcome { requests, count, skipped, result, remaining } = outcome
                .unwrap_or_else(|error| DeadLetterWriteOutcome {
                    requests: requested,
                    count: 0,
                    skipped: 0,
                    result: Err(error),
                    remaining: Vec::new(),
                });
            let input = match result {
                Ok(()) => {
                    counters.count_dead_letters(count);
                    me.log_skipped_dead_letters(skipped);
                    SharePartitionInput::DeadLettersWritten(requests)
                }
                Err(error) => {
                    me.log_dead_letter_error(&error);
                    SharePartitionInput::DeadLettersFailed(requests)
                }
            };
            me.step(|state, now| state.handle_input(now, input));
            if !remaining.is_empty() {
                me.schedule_dead_letters(remaining);
            }
        });
    }

    /// Retries these dead letters once the object store read for their records has completed.
    fn retry_dead_letters_when_loaded(&self, goal: ColdReadGoal, requests: Vec<DeadLetterRequest>) {
        let watcher = Arc::new(DeadLetterReadWatcher { cell: self.weak_self.clone(), requests });
        if let Err(code) = self.partition.watch_store(goal, PartitionWaiter::Fetch(watcher, 0)) {
            self.close(code);
        }
    }

    fn log_dead_letter_error(&self, error: &DeadLetterError) {
        if matches!(error, DeadLetterError::CreatingTopic | DeadLetterError::Uncommitted) {
            return; // These errors are transient, and a failed topic creation is logged separately.
        }
        let group = &self.key.group_id;
        if let Some(suppressed) = self.shell.should_log(format!("dead letters of {group}")) {
            let (topic, partition) = (self.partition.topic(), self.key.partition.partition.0);
            tracing::warn!(group, %topic, partition, suppressed, "dead letters wait, and their records stay pending: {error}");
        }
    }

    /// Logs how many `records` the share group gave up without writing dead letters for them. These records
    /// have already been through the group's dead-letter topic, so writing them there again would loop forever.
    fn log_skipped_dead_letters(&self, records: u64) {
        let group = &self.key.group_id;
        if records > 0
            && let Some(suppressed) = self.shell.should_log(format!("letters that stay with {group}"))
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

    fn log_pause(&self) {
        let (topic, partition) = (self.partition.topic(), self.key.partition.partition.0);
        tracing::warn!(
            group = self.key.group_id,
            %topic,
            partition,
            "the group pauses here for a minute: it gives up more records than highwater.deadletterqueue.rate.max"
        );
    }
}

/// Wakes a share partition's waiting fetches when the partition changes, for example when it has new records or
/// a new role. Does not keep the [`ShareCell`] alive.
struct PartitionWatcher {
    cell: Weak<ShareCell>,
    number: u64,
}

impl WakeTarget for PartitionWatcher {
    /// Wakes the waiting share fetches after the partition has changed, for example because it has new records
    /// or a new role.
    fn wake(&self, _index: usize) {
        let Some(cell) = self.cell.upgrade() else { return };
        if let Ok(mut state) = cell.cell.lock() {
            state.handle_watch_fired(self.number);
        }
        cell.wake_waiting_fetches();
    }
}

/// Wakes a share partition's waiting fetches when a read from the object store has completed.
struct StoreWatcher(Weak<ShareCell>);

impl WakeTarget for StoreWatcher {
    fn wake(&self, _index: usize) {
        let Some(cell) = self.0.upgrade() else { return };
        if let Ok(mut state) = cell.cell.lock() {
            state.handle_store_watch_fired();
        }
        cell.wake_waiting_fetches();
    }
}

/// Retries dead letters when the object store read for their records has completed.
struct DeadLetterReadWatcher {
    cell: Weak<ShareCell>,
    requests: Vec<DeadLetterRequest>,
}

impl WakeTarget for DeadLetterReadWatcher {
    fn wake(&self, _index: usize) {
        if let Some(cell) = self.cell.upgrade() {
            cell.schedule_dead_letters(self.requests.clone());
        }
    }
}

impl DeadlineHandler for ShareCell {
    fn on_deadline(&self, deadline: Instant) {
        if self.step(|state, now| state.handle_timeout(now, deadline)) == Some(true) {
            self.claim();
        }
    }
}

/// Whether an error code means that this broker does not lead the partition in the leader epoch that the read
/// specified.
pub(super) const fn is_deposed(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch | ErrorCode::UnknownLeaderEpoch
    )
}
