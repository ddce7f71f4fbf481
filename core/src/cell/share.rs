//! The cell of one share group on a partition's leader. It acquires ownership of the group's persisted state
//! from the share coordinator (a *claim*), runs the state machine that distributes records to members, and
//! tracks waiting requests.
//!
//! ```text
//!   Claiming ──▶ Serving ──▶ Closed: another broker leads, or the state has a new owner
//! ```
//!
//! A cell can also move from `Claiming` directly to `Closed`, which is final.
//!
//! The host calls the cell under its lock, and executes the [tasks](ShareTask) after releasing the lock. Only
//! one thread drains the task queue at a time, and other threads leave their tasks to it, so that a synchronous
//! reply does not grow the stack.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use crate::config::{ShareGroupConfig, ShareOffsetReset};
use crate::coordinator::share_state::{
    OwnerEpoch, PersistedShareState, ShareKey, ShareStateReply, ShareStateRequest,
};
use crate::ids::{LeaderEpoch, Offset, Token};
use crate::machine::{Machine, Outbox};
use crate::planted;
use crate::replica::Isolation;
use crate::replica::special_timestamps::{EARLIEST, LATEST};
use crate::share::{
    Acknowledgement, AcknowledgementError, AcquireLimits, AcquiredRange, DeadLetterRequest, HolderId,
    SharePartition, SharePartitionEffect, SharePartitionInput, ShareSettings, StateRevision,
};
use crate::sorted::SortedMap;
use crate::time::{ArmedDeadline, Instant, Now, Timestamp};
use highwater_protocol::ErrorCode;

/// The delay before a leader repeats a failed request to the share coordinator for ownership of a share
/// partition's state.
const CLAIM_RETRY_DELAY: Duration = Duration::from_millis(200);

/// The lifecycle of a leader's service for one share group on one partition. It starts in `Claiming`, and moves
/// to `Serving` when the share coordinator grants ownership of the group's state. Both states can move to
/// `Closed`, which is final.
enum ShareCellState {
    /// The leader is requesting ownership of the group's state from the share coordinator. `retry_at` is set
    /// after a failed attempt.
    Claiming {
        retry_at: Option<Instant>,
    },
    Serving(Box<SharePartition>, OwnerEpoch),
    /// The leader no longer serves the group on this partition, and rejects requests with this error.
    Closed(ErrorCode),
}

/// The state of a share group on a partition's leader, which determines whether a ShareFetch can read, and from
/// which offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShareCellStatus {
    /// No records are available yet, because the leader is waiting for the group's state from the share
    /// coordinator.
    Claiming,
    /// The leader serves the share group. Contains the next offset to read, or `None` if no records can be
    /// acquired now, and the group's isolation level.
    Serving(Option<Offset>, Isolation),
    /// The leader has stopped serving the share group on this partition, and fetches fail with this error.
    Closed(ErrorCode),
}

/// An action that the broker executes for one share group on one partition, after releasing the `ShareCell`'s
/// lock. `A` is the requester that awaits the result of an acknowledgement.
#[derive(Debug)]
pub enum ShareTask<A> {
    /// Send the result of an acknowledgement to its requester.
    Acknowledged(A, Result<(), AcknowledgementError>),
    /// Send this write of the share partition's state to the share coordinator, and pass the reply to
    /// [`ShareCell::handle_write_result`].
    Store(StateRevision, ShareStateRequest),
    /// Wake the waiting fetches, because records can be acquired, or the leader has started or stopped serving
    /// the group.
    Wake,
    /// Write these records to the dead-letter queue, and report the result with
    /// [`SharePartitionInput::DeadLettersWritten`] or [`SharePartitionInput::DeadLettersFailed`].
    WriteDeadLetters(Vec<DeadLetterRequest>),
    /// Log that delivery to the share group on this partition is paused for a minute, because the group has
    /// reached its limit of dead-letter records per minute (the circuit breaker).
    Paused,
}

/// The outcome of a leader's request to the share coordinator for ownership of a share partition.
#[derive(Debug)]
pub enum ShareClaimOutcome {
    /// The share coordinator made this leader the only writer of the share partition's state, and returned the
    /// persisted state.
    Granted(PersistedShareState),
    /// The share coordinator knows a newer leader epoch, so another broker leads the partition.
    Deposed,
    /// The request's outcome is unknown, or it failed with an error other than `FENCED_LEADER_EPOCH`. The
    /// leader must retry it.
    Retry,
}

impl ShareClaimOutcome {
    /// Classifies the share coordinator's reply to a leader's request for ownership of a share partition's
    /// state.
    pub fn from_reply(reply: Result<ShareStateReply, ErrorCode>) -> Self {
        match reply {
            Ok(ShareStateReply::Claimed(Ok(persisted))) => Self::Granted(persisted),
            Ok(ShareStateReply::Claimed(Err(ErrorCode::FencedLeaderEpoch))) => Self::Deposed,
            _ => Self::Retry,
        }
    }
}

/// Returns the start offset for a share group that has never read the partition (`share.auto.offset.reset`).
/// `list_offset` resolves a ListOffsets timestamp to an offset.
pub fn share_start_offset(
    reset: ShareOffsetReset,
    Timestamp(now): Timestamp,
    list_offset: impl Fn(i64) -> Result<Offset, ErrorCode>,
) -> Result<Offset, ErrorCode> {
    match reset {
        ShareOffsetReset::Earliest => list_offset(EARLIEST),
        ShareOffsetReset::Latest => list_offset(LATEST),
        ShareOffsetReset::ByDuration(duration) => {
            let ago = i64::try_from(duration.as_millis()).unwrap_or(i64::MAX);
            match list_offset(now.saturating_sub(ago).max(0))? {
                Offset(..0) => list_offset(LATEST),
                offset => Ok(offset),
            }
        }
    }
}

/// Returns a share group's isolation level (`share.isolation.level`).
pub const fn share_isolation(config: &ShareGroupConfig) -> Isolation {
    if config.is_read_committed { Isolation::ReadCommitted } else { Isolation::ReadUncommitted }
}

/// The leader's state for one share group on one partition. `A` is the requester that awaits the result of an
/// acknowledgement, and `F` is a waiting fetch.
pub struct ShareCell<A, F> {
    key: ShareKey,
    leader_epoch: LeaderEpoch,
    state: ShareCellState,
    config: Arc<ShareGroupConfig>,
    outbox: Outbox<SharePartitionEffect>,
    tasks: VecDeque<ShareTask<A>>,
    /// Whether a thread is currently executing the queued tasks.
    is_draining: bool,
    last_token: Token,
    acknowledgement_waiters: SortedMap<Token, A>,
    /// The fetches that wait for records, each with the partition's readable end offset that it last saw.
    waiting_fetches: VecDeque<(F, Offset)>,
    /// The watch (a one-time wake-up) that fires when new records arrive in the partition: its number, and its
    /// token once the caller has registered it.
    watch: Option<(u64, Option<Token>)>,
    last_watch_number: u64,
    /// Whether a wake-up is registered on the partition for the completion of a read from the object store.
    has_store_watch: bool,
    alarm: ArmedDeadline,
    /// Whether the group's last share session has stopped reading this partition.
    is_unused: bool,
    /// Whether the share coordinator reported a newer leader epoch, which this broker's metadata does not
    /// contain yet.
    is_deposed: bool,
}

impl<A, F> std::fmt::Debug for ShareCell<A, F> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (acquired, dead_lettering) = self
            .machine()
            .map_or((0, 0), |machine| (machine.acquired_count(), machine.dead_lettering_count()));
        let mut debug = f.debug_struct("ShareCell");
        debug.field("key", &self.key).field("leader_epoch", &self.leader_epoch);
        debug.field("is_unused", &self.is_unused).field("held", &acquired).field("dying", &dead_lettering);
        debug.finish_non_exhaustive()
    }
}

impl<A, F> ShareCell<A, F> {
    /// Creates a leader's state for the share group and partition in `key`. It serves no records until the
    /// share coordinator has granted ownership of the persisted state.
    pub fn new(key: ShareKey, leader_epoch: LeaderEpoch, config: Arc<ShareGroupConfig>) -> Self {
        Self {
            key,
            leader_epoch,
            state: ShareCellState::Claiming { retry_at: None },
            config,
            outbox: Outbox::new(),
            tasks: VecDeque::new(),
            is_draining: false,
            last_token: Token(0),
            acknowledgement_waiters: SortedMap::new(),
            waiting_fetches: VecDeque::new(),
            watch: None,
            last_watch_number: 0,
            has_store_watch: false,
            alarm: ArmedDeadline::default(),
            is_unused: false,
            is_deposed: false,
        }
    }

    /// Returns the share group's settings.
    pub const fn config(&self) -> &Arc<ShareGroupConfig> {
        &self.config
    }

    /// Returns the state machine that distributes the partition's records to the group's members, or `None`
    /// before the group's state is loaded and after `close`.
    pub fn machine(&self) -> Option<&SharePartition> {
        match &self.state {
            ShareCellState::Serving(machine, _) => Some(machine),
            ShareCellState::Claiming { .. } | ShareCellState::Closed(_) => None,
        }
    }

    /// Whether this `ShareCell` has permanently stopped serving the share group on its partition.
    pub const fn is_closed(&self) -> bool {
        matches!(self.state, ShareCellState::Closed(_))
    }

    /// Whether the caller must replace this `ShareCell` with a new one, because the partition's current
    /// `leader_epoch` differs from the cell's, or the cell is closed. A cell that was closed by `depose`
    /// remains until the epoch changes, because the share coordinator would reject every further request for
    /// ownership in the same epoch.
    pub fn should_replace(&self, leader_epoch: LeaderEpoch) -> bool {
        self.leader_epoch != leader_epoch || (self.is_closed() && !self.is_deposed)
    }

    /// Stops serving the share group, because the share coordinator knows a newer leader of the partition. See
    /// [`ShareCell::close`] for the return value and the caller's cleanup.
    pub fn depose(&mut self) -> bool {
        self.is_deposed = true;
        self.close(ErrorCode::NotLeaderOrFollower)
    }

    /// Builds the request to the share coordinator for ownership of the group's state.
    pub fn claim_request(&self) -> ShareStateRequest {
        ShareStateRequest::Claim { key: self.key.clone(), leader_epoch: self.leader_epoch }
    }

    /// Schedules a retry after a failed request to the share coordinator for ownership of the group's state.
    /// [`ShareCell::handle_timeout`] returns `true` when the retry is due.
    pub fn schedule_claim_retry(&mut self, now: Now) {
        if let ShareCellState::Claiming { retry_at } = &mut self.state {
            *retry_at = Some(now.mono + CLAIM_RETRY_DELAY);
        }
    }

    /// Starts serving the share group from the persisted state, or from `start_offset` if the group has no
    /// state yet. Does nothing unless the leader is still waiting for the share coordinator to grant ownership.
    pub fn start_serving(
        &mut self,
        now: Now,
        persisted: &PersistedShareState,
        start_offset: Offset,
        log_start: Offset,
    ) {
        if !matches!(self.state, ShareCellState::Claiming { .. }) {
            return;
        }
        let settings = to_share_settings(&self.config);
        let machine = match persisted.state() {
            Some(stored) => SharePartition::new(settings, &stored),
            None => SharePartition::starting_at(settings, start_offset),
        };
        self.state = ShareCellState::Serving(Box::new(machine), persisted.owner_epoch);
        self.handle_input(now, SharePartitionInput::LogStart(log_start));
        self.tasks.push_back(ShareTask::Wake);
    }

    /// Applies changed settings of the share group.
    pub fn configure(&mut self, now: Now, config: &Arc<ShareGroupConfig>) {
        self.config = config.clone();
        self.handle_input(now, SharePartitionInput::Configure(to_share_settings(config)));
    }

    /// Returns whether the leader serves the share group on this partition, and from which offset a fetch can
    /// read.
    pub fn status(&self, now: Now) -> ShareCellStatus {
        match &self.state {
            ShareCellState::Claiming { .. } => ShareCellStatus::Claiming,
            ShareCellState::Serving(machine, _) => {
                ShareCellStatus::Serving(machine.next_read(now), share_isolation(&self.config))
            }
            ShareCellState::Closed(code) => ShareCellStatus::Closed(*code),
        }
    }

    /// Passes an input to the share partition's state machine, and queues the resulting tasks. Ignores the
    /// input before the group's state is loaded, and after `close`.
    pub fn handle_input(&mut self, now: Now, input: SharePartitionInput) {
        if let ShareCellState::Serving(machine, _) = &mut self.state {
            machine.handle(now, input, &mut self.outbox);
            #[cfg(debug_assertions)]
            machine.assert_invariants();
        }
        self.queue_tasks();
    }

    fn queue_tasks(&mut self) {
        for effect in self.outbox.drain() {
            let task = match effect {
                SharePartitionEffect::Acknowledged { token, result } => {
                    let Some(requester) = self.acknowledgement_waiters.remove(&token) else { continue };
                    ShareTask::Acknowledged(requester, result)
                }
                SharePartitionEffect::Store(update) => {
                    let ShareCellState::Serving(_, owner) = &self.state else { continue };
                    let (revision, key) = (update.revision, self.key.clone());
                    ShareTask::Store(revision, ShareStateRequest::Write { key, owner_epoch: *owner, update })
                }
                SharePartitionEffect::Wake => ShareTask::Wake,
                SharePartitionEffect::WriteDeadLetters(requests) => ShareTask::WriteDeadLetters(requests),
                SharePartitionEffect::Paused(_) => ShareTask::Paused,
                SharePartitionEffect::Acquired { .. } => unreachable!("acquire() consumes this effect"),
            };
            self.tasks.push_back(task);
        }
    }

    /// Acquires the available records of `batches` for the member `holder`, within `limits`. Each batch is
    /// given by its first and last offset. Returns the acquired ranges, which are empty unless the leader is
    /// serving the group.
    pub fn acquire(
        &mut self,
        now: Now,
        holder: HolderId,
        batches: Vec<(Offset, Offset)>,
        limits: AcquireLimits,
    ) -> Vec<AcquiredRange> {
        let token = self.next_token();
        let ShareCellState::Serving(machine, _) = &mut self.state else { return Vec::new() };
        machine.handle(
            now,
            SharePartitionInput::Acquire { token, holder, batches, limits },
            &mut self.outbox,
        );
        let (mut granted, mut others) = (Vec::new(), Outbox::new());
        for effect in self.outbox.drain() {
            match effect {
                SharePartitionEffect::Acquired { acquired, .. } => granted = acquired,
                other => others.push(other),
            }
        }
        self.outbox = others;
        self.queue_tasks();
        granted
    }

    const fn next_token(&mut self) -> Token {
        self.last_token.0 += 1;
        self.last_token
    }

    /// Submits a member's acknowledgements. A [`ShareTask::Acknowledged`] later delivers the result to
    /// `requester`. If the leader is not serving the group, returns `requester` with an error at once.
    pub fn acknowledge(
        &mut self,
        now: Now,
        holder: HolderId,
        acknowledgements: Vec<Acknowledgement>,
        requester: A,
    ) -> Result<(), (A, AcknowledgementError)> {
        match self.state {
            ShareCellState::Serving(..) => {
                let token = self.next_token();
                self.acknowledgement_waiters.insert(token, requester);
                self.handle_input(now, SharePartitionInput::Acknowledge { token, holder, acknowledgements });
                Ok(())
            }
            // Records that were acquired under an earlier leadership are no longer locked for the member.
            ShareCellState::Claiming { .. } => Err((requester, AcknowledgementError::NotAcquired)),
            ShareCellState::Closed(code) => Err((requester, AcknowledgementError::NotStored(code))),
        }
    }

    /// Releases the records of a member whose session has ended. `is_unused` is set if no other member of the
    /// group reads this partition.
    pub fn release(&mut self, now: Now, holder: HolderId, is_unused: bool) {
        self.is_unused = is_unused;
        self.handle_input(now, SharePartitionInput::Release(holder));
    }

    /// Records that a share session reads this partition.
    pub const fn mark_used(&mut self) {
        self.is_unused = false;
    }

    /// Whether the last share session has stopped reading this partition.
    pub const fn is_unused(&self) -> bool {
        self.is_unused
    }

    /// Whether the caller can drop this `ShareCell`: no share session uses it, and it is either closed, or
    /// serving without pending work that a new cell would lose. Always `false` while it awaits ownership of the
    /// group's state.
    pub fn is_idle(&self) -> bool {
        self.is_unused
            && match &self.state {
                ShareCellState::Serving(machine, _) => {
                    let has_no_pending_work =
                        || machine.next_timeout().is_none() && machine.dead_lettering_count() == 0;
                    machine.is_idle()
                        && planted!(
                            ShareRetriesWhenLeft,
                            machine.acquired_count() == 0,
                            has_no_pending_work()
                        )
                }
                ShareCellState::Claiming { .. } => false,
                ShareCellState::Closed(_) => true,
            }
    }

    /// Reports the share coordinator's reply to the write of state `revision` to the share partition, as stored
    /// or failed. Returns an error instead if the caller must call `close`, because an operator has reset the
    /// group's offsets or another leader has taken ownership.
    pub fn handle_write_result(
        &mut self,
        now: Now,
        revision: StateRevision,
        reply: Result<ShareStateReply, ErrorCode>,
    ) -> Result<(), ErrorCode> {
        let input = match reply {
            Ok(ShareStateReply::Written(Ok(_))) => SharePartitionInput::Stored(revision),
            Ok(ShareStateReply::Written(Err(ErrorCode::FencedStateEpoch | ErrorCode::InvalidRequest))) => {
                return Err(ErrorCode::NotLeaderOrFollower);
            }
            _ => SharePartitionInput::StoreFailed(revision),
        };
        self.handle_input(now, input);
        Ok(())
    }

    /// Permanently stops serving the share group, and fails all pending acknowledgements with `code`. The
    /// caller must then wake the waiting fetches, remove the watch from `take_watch`, and drop this
    /// `ShareCell`. Returns `false` if it was already closed.
    pub fn close(&mut self, code: ErrorCode) -> bool {
        if self.is_closed() {
            return false;
        }
        self.state = ShareCellState::Closed(code);
        self.tasks.retain(|task| matches!(task, ShareTask::Acknowledged(..)));
        let error = AcknowledgementError::NotStored(code);
        let pending = std::mem::take(&mut self.acknowledgement_waiters).into_values();
        self.tasks.extend(pending.map(|requester| ShareTask::Acknowledged(requester, Err(error))));
        self.tasks.push_back(ShareTask::Wake);
        true
    }

    /// Runs the share partition's due timeouts, such as expired acquisition locks, after the timer for `at` has
    /// fired. Returns whether the caller must now repeat its failed request for ownership of the group's state.
    pub fn handle_timeout(&mut self, now: Now, at: Instant) -> bool {
        self.alarm.on_fired(at);
        let should_claim = match &mut self.state {
            ShareCellState::Serving(machine, _) => {
                machine.handle_timeout(now, &mut self.outbox);
                false
            }
            ShareCellState::Claiming { retry_at } => retry_at.take_if(|at| *at <= now.mono).is_some(),
            ShareCellState::Closed(_) => false,
        };
        self.queue_tasks();
        should_claim
    }

    /// Returns the next deadline for which the caller must set a timer, and records that timer as set. Returns
    /// `None` if there is no deadline, or if a timer is already set for it or for an earlier time.
    pub fn deadline_to_arm(&mut self) -> Option<Instant> {
        let next = match &self.state {
            ShareCellState::Claiming { retry_at } => *retry_at,
            ShareCellState::Serving(machine, _) => machine.next_timeout(),
            ShareCellState::Closed(_) => None,
        };
        self.alarm.arm(next)
    }

    /// Makes the caller the thread that executes the queued tasks. Returns `false` if there are no tasks, or
    /// another thread is already executing them.
    pub fn try_start_draining(&mut self) -> bool {
        !self.tasks.is_empty() && !std::mem::replace(&mut self.is_draining, true)
    }

    /// Returns the next task for the thread that called `try_start_draining`. `None` means that the queue is
    /// empty, and lets another thread drain it later.
    pub fn next_task(&mut self) -> Option<ShareTask<A>> {
        let task = self.tasks.pop_front();
        self.is_draining = task.is_some();
        task
    }

    /// Queues a fetch that found no records at offset `at`, while the partition was readable up to `end`. `at`
    /// is `None` if `status` gave no offset to read. Returns `false` without queueing if this `ShareCell` is
    /// closed, or is serving and its next offset to read is no longer `at`. The fetch must then read again.
    ///
    /// A fetch is queued at most once: only the earlier entries for which `is_other` returns `true` are
    /// retained.
    pub fn add_waiting_fetch(
        &mut self,
        now: Now,
        fetch: F,
        (at, end): (Option<Offset>, Offset),
        is_other: impl Fn(&F) -> bool,
    ) -> bool {
        let is_unchanged = match self.status(now) {
            ShareCellStatus::Serving(next, _) => next == at,
            ShareCellStatus::Claiming => true,
            ShareCellStatus::Closed(_) => false,
        };
        if is_unchanged {
            self.waiting_fetches.retain(|(fetch, _)| is_other(fetch));
            self.waiting_fetches.push_back((fetch, end));
        }
        is_unchanged
    }

    /// Returns the number of fetches that wait for records.
    pub fn waiting_fetch_count(&self) -> usize {
        self.waiting_fetches.len()
    }

    /// Removes and returns the fetch that has waited longest.
    pub fn pop_waiting_fetch(&mut self) -> Option<F> {
        self.waiting_fetches.pop_front().map(|(fetch, _)| fetch)
    }

    /// Returns the watch (a one-time wake-up for new records) that the caller must register on the partition:
    /// its number, the offset beyond which it fires, and the isolation level. The caller then passes the
    /// watch's token to [`ShareCell::register_watch`].
    ///
    /// Returns `None` if no fetch is waiting, no records can be acquired at present, or a watch already exists.
    pub fn prepare_watch(&mut self, now: Now) -> Option<(u64, Offset, Isolation)> {
        let beyond = self.waiting_fetches.iter().map(|(_, beyond)| *beyond).min()?;
        let ShareCellStatus::Serving(Some(at), isolation) = self.status(now) else { return None };
        if self.watch.is_some() {
            return None;
        }
        self.last_watch_number += 1;
        self.watch = Some((self.last_watch_number, None));
        Some((self.last_watch_number, beyond.max(at), isolation))
    }

    /// Stores the token of the watch from `prepare_watch`, which the caller has registered on the partition.
    /// Returns `false` if the watch has already fired or is no longer needed, in which case the caller must
    /// remove it.
    pub fn register_watch(&mut self, number: u64, token: Token) -> bool {
        match &mut self.watch {
            Some((current, stored_token)) if *current == number => {
                *stored_token = Some(token);
                true
            }
            _ => false,
        }
    }

    /// Forgets the partition's watch for new records after it has fired, so that `prepare_watch` can create the
    /// next one. Ignores a stale `number`.
    pub fn handle_watch_fired(&mut self, number: u64) {
        self.watch.take_if(|(current, _)| *current == number);
    }

    /// Called when a fetch waits for a read from the object store. Returns `true` if the caller must register a
    /// watch (a one-time wake-up) for that read, because none exists yet. The watch needs no removal, since it
    /// fires when the read completes or fails.
    pub const fn arm_store_watch(&mut self) -> bool {
        !std::mem::replace(&mut self.has_store_watch, true)
    }

    /// Records that the awaited read from the object store has completed or failed. The caller must then wake
    /// the waiting fetches.
    pub const fn handle_store_watch_fired(&mut self) {
        self.has_store_watch = false;
    }

    /// Takes the token of the watch for new records, which the caller must remove from the partition because
    /// the share group no longer reads it here. Returns `None` if no watch is registered.
    pub fn take_watch(&mut self) -> Option<Token> {
        self.watch.take().and_then(|(_, token)| token)
    }
}

/// Converts a share group's configuration into the settings of its share partitions.
fn to_share_settings(config: &ShareGroupConfig) -> ShareSettings {
    ShareSettings {
        lock_duration: config.lock_duration,
        deliveries_max: config.deliveries_max,
        locks_max: config.locks_max,
        can_renew: config.can_renew,
        retry_backoff: config.retries,
        failure_delay_min: config.failure_delay_min,
        has_dead_letters: config.has_dead_letters(),
        dead_letters_max: config.dead_letter_rate_max,
        store_timeout: config.write_timeout,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{PartitionIndex, TopicId, TopicPartition};

    #[test]
    fn deposed_leader_does_not_claim_again_in_the_same_epoch() {
        let partition = TopicPartition { topic_id: TopicId([1; 16]), partition: PartitionIndex(0) };
        let key = ShareKey { group_id: "workers".to_owned(), partition };
        let cell = || -> ShareCell<(), u8> { ShareCell::new(key.clone(), LeaderEpoch(1), Arc::default()) };
        let (mut deposed, mut closed) = (cell(), cell());
        assert!(!deposed.should_replace(LeaderEpoch(1)));
        deposed.depose();
        closed.close(ErrorCode::NotLeaderOrFollower);
        assert!(closed.should_replace(LeaderEpoch(1)), "an operator has reset the group's offsets");
        assert!(!deposed.should_replace(LeaderEpoch(1)) && deposed.should_replace(LeaderEpoch(3)));
    }

    /// A fetch waits on each of its partitions, and any of them can wake it. Waiting again must not add a
    /// second queue entry.
    #[test]
    fn repeated_fetch_is_queued_once() {
        let partition = TopicPartition { topic_id: TopicId([1; 16]), partition: PartitionIndex(0) };
        let key = ShareKey { group_id: "workers".to_owned(), partition };
        let mut cell: ShareCell<(), u8> = ShareCell::new(key, LeaderEpoch(1), Arc::default());
        let now = Now { mono: Instant::ZERO, wall: Timestamp(0) };
        for fetch in [1, 2, 1, 1, 2] {
            assert!(cell.add_waiting_fetch(now, fetch, (None, Offset::ZERO), |other| *other != fetch));
        }
        assert_eq!(cell.waiting_fetch_count(), 2);
        assert_eq!((cell.pop_waiting_fetch(), cell.pop_waiting_fetch()), (Some(1), Some(2)));
    }
}
