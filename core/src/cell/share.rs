//! The cell of one share group on a partition's leader. It acquires ownership of the group's persisted state
//! from the share coordinator (a *claim*), runs the state machine that distributes records to members, and
//! tracks waiting requests.
//!
//! ```text
//!   Claiming ──▶ Serving ──▶ Closed: another broker leads, or the state has a new owner
//! ```
//!
//! The host calls the cell under its lock, and executes the [tasks](ShareTask) after releasing the lock. Only
//! one thread drains the task queue at a time, and other threads leave their tasks to it, so that a synchronous
//! reply does not grow the stack.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use crate::config::{ShareBegin, ShareGroupConfig};
use crate::coordinator::share_state::{Kept, Owner, ShareKey, ShareStateReply, ShareStateRequest};
use crate::error_code::ErrorCode;
use crate::ids::{LeaderEpoch, Offset, Token};
use crate::machine::{Machine, Outbox};
use crate::planted;
use crate::replica::Isolation;
use crate::share::{
    Acknowledgement, AcknowledgementError, AcquireLimits, Acquired, Bury, Effect, Holder, Input, Revision,
    SharePartition, ShareSettings,
};
use crate::sorted::SortedMap;
use crate::time::{Alarm, Instant, Now, Timestamp};

/// The delay before a failed request for ownership of the share partition's state is retried.
const CLAIM_AGAIN_AFTER: Duration = Duration::from_millis(200);

/// The special ListOffsets timestamp that selects the latest offset. `EARLIEST` selects the earliest.
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;

/// The lifecycle of a share cell. It starts in `Claiming`, and moves to `Serving` when the share coordinator
/// grants ownership. Both states can move to `Closed`, which is final.
enum Stage {
    /// The cell is requesting ownership of the group's state from the share coordinator. `retry_at` is set
    /// after a failed attempt.
    Claiming {
        again_at: Option<Instant>,
    },
    Serving(Box<SharePartition>, Owner),
    /// The cell no longer serves the group, and rejects requests with this error.
    Over(ErrorCode),
}

/// The status of a share cell, which tells a fetch whether and where it can read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShareView {
    /// No records are available yet, because the cell is waiting for the group's state from the share
    /// coordinator.
    Claiming,
    /// The cell is serving. Contains the next offset to read, or `None` if no records can be acquired now, and
    /// the group's isolation level.
    Serving(Option<Offset>, Isolation),
    /// The cell is closed, and fetches fail with this error.
    Over(ErrorCode),
}

/// An action that the host executes for a share cell after releasing its lock. `A` is the requester that awaits
/// the result of an acknowledgement.
#[derive(Debug)]
pub enum ShareTask<A> {
    /// Send the result of an acknowledgement to its requester.
    Acknowledged(A, Result<(), AcknowledgementError>),
    /// Send this write to the share coordinator, and pass the reply to [`ShareCell::handle_write_result`].
    Store(Revision, ShareStateRequest),
    /// Wake the waiting fetches, because records can be acquired or the cell's state has changed.
    Wake,
    /// Write these dead letters, and report the result with [`Input::Buried`] or [`Input::BuryFailed`].
    Bury(Vec<Bury>),
    /// Log that the circuit breaker has paused the group on this partition.
    Paused,
}

/// The outcome of a leader's request to the share coordinator for ownership of a share partition.
#[derive(Debug)]
pub enum Claimed {
    /// The share coordinator made this leader the owner, and returned the persisted state.
    Kept(Kept),
    /// The share coordinator knows a newer leader epoch, so another broker leads the partition.
    Deposed,
    /// The request failed for another reason, or its outcome is unknown, so it must be retried.
    Again,
}

impl Claimed {
    /// Classifies the share coordinator's reply to a request for ownership.
    pub fn of(answer: Result<ShareStateReply, ErrorCode>) -> Self {
        match answer {
            Ok(ShareStateReply::Claimed(Ok(kept))) => Self::Kept(kept),
            Ok(ShareStateReply::Claimed(Err(ErrorCode::FencedLeaderEpoch))) => Self::Deposed,
            _ => Self::Again,
        }
    }
}

/// Returns the start offset for a share group that has never read the partition (`share.auto.offset.reset`).
/// `list_offset` resolves a ListOffsets timestamp to an offset.
pub fn share_begins_at(
    config: &ShareGroupConfig,
    Timestamp(now): Timestamp,
    list: impl Fn(i64) -> Result<Offset, ErrorCode>,
) -> Result<Offset, ErrorCode> {
    match config.begins_at {
        ShareBegin::Earliest => list(EARLIEST),
        ShareBegin::Latest => list(LATEST),
        ShareBegin::Ago(while_ago) => {
            let ago = i64::try_from(while_ago.as_millis()).unwrap_or(i64::MAX);
            match list(now.saturating_sub(ago).max(0))? {
                Offset(..0) => list(LATEST),
                found => Ok(found),
            }
        }
    }
}

/// Returns a share group's isolation level (`share.isolation.level`).
pub const fn share_isolation(config: &ShareGroupConfig) -> Isolation {
    if config.is_committed_only { Isolation::ReadCommitted } else { Isolation::ReadUncommitted }
}

/// The leader's state for one share group on one partition. `A` is the requester that awaits the result of an
/// acknowledgement, and `F` is a waiting fetch.
pub struct ShareCell<A, F> {
    key: ShareKey,
    leader_epoch: LeaderEpoch,
    stage: Stage,
    config: Arc<ShareGroupConfig>,
    outbox: Outbox<Effect>,
    tasks: VecDeque<ShareTask<A>>,
    /// Whether a thread is currently executing the queued tasks.
    has_turn: bool,
    token_last: Token,
    acknowledging: SortedMap<Token, A>,
    /// The fetches that wait for records, each with the readable end offset that it last saw.
    waiting: VecDeque<(F, Offset)>,
    /// The watch on the partition that fires when new records arrive: its number, and its token once the host
    /// has registered it.
    watch: Option<(u64, Option<Token>)>,
    watch_last: u64,
    /// Whether a watch on the partition is waiting for a read from the object store to complete.
    watches_store: bool,
    alarm: Alarm,
    /// Whether the last share session has stopped reading this partition.
    is_left: bool,
    /// Whether the share coordinator reported a newer leader epoch, which this broker's metadata does not
    /// contain yet.
    is_deposed: bool,
}

impl<A, F> std::fmt::Debug for ShareCell<A, F> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (held, dying) = self.machine().map_or((0, 0), |machine| (machine.held(), machine.dying()));
        let mut told = f.debug_struct("ShareCell");
        told.field("key", &self.key).field("leader_epoch", &self.leader_epoch);
        told.field("is_left", &self.is_left).field("held", &held).field("dying", &dying);
        told.finish_non_exhaustive()
    }
}

impl<A, F> ShareCell<A, F> {
    /// Creates a cell that has yet to acquire ownership of the group's state.
    pub fn new(key: ShareKey, leader_epoch: LeaderEpoch, config: Arc<ShareGroupConfig>) -> Self {
        Self {
            key,
            leader_epoch,
            stage: Stage::Claiming { again_at: None },
            config,
            outbox: Outbox::new(),
            tasks: VecDeque::new(),
            has_turn: false,
            token_last: Token(0),
            acknowledging: SortedMap::new(),
            waiting: VecDeque::new(),
            watch: None,
            watch_last: 0,
            watches_store: false,
            alarm: Alarm::default(),
            is_left: false,
            is_deposed: false,
        }
    }

    /// Returns the share group's settings.
    pub const fn config(&self) -> &Arc<ShareGroupConfig> {
        &self.config
    }

    /// Returns the share partition's state machine, or `None` unless the cell is serving.
    pub fn machine(&self) -> Option<&SharePartition> {
        match &self.stage {
            Stage::Serving(machine, _) => Some(machine),
            Stage::Claiming { .. } | Stage::Over(_) => None,
        }
    }

    /// Whether the cell has permanently stopped serving the group.
    pub const fn is_over(&self) -> bool {
        matches!(self.stage, Stage::Over(_))
    }

    /// Whether the host must replace this cell with a new one, given the partition's current `leader_epoch`. A
    /// deposed cell remains until the broker leads in a later epoch, because the share coordinator would
    /// immediately reject every further claim in the same epoch.
    pub fn is_spent(&self, leader_epoch: LeaderEpoch) -> bool {
        self.leader_epoch != leader_epoch || (self.is_over() && !self.is_deposed)
    }

    /// Closes the cell because the share coordinator knows a newer leader. See [`ShareCell::close`] for the
    /// return value and the host's cleanup.
    pub fn depose(&mut self) -> bool {
        self.is_deposed = true;
        self.end(ErrorCode::NotLeaderOrFollower)
    }

    /// Builds the request to the share coordinator for ownership of the group's state.
    pub fn claim(&self) -> ShareStateRequest {
        ShareStateRequest::Claim { key: self.key.clone(), leader_epoch: self.leader_epoch }
    }

    /// Schedules a retry after a failed request for ownership. [`ShareCell::handle_timeout`] returns `true`
    /// when the retry is due.
    pub fn claim_again(&mut self, now: Now) {
        if let Stage::Claiming { again_at } = &mut self.stage {
            *again_at = Some(now.mono + CLAIM_AGAIN_AFTER);
        }
    }

    /// Starts serving from the persisted state, or from `start_offset` if the group has no state yet. Does
    /// nothing unless the cell is waiting for ownership.
    pub fn serve(&mut self, now: Now, kept: &Kept, begins_at: Offset, log_start: Offset) {
        if !matches!(self.stage, Stage::Claiming { .. }) {
            return;
        }
        let settings = settings(&self.config);
        let machine = match kept.state() {
            Some(stored) => SharePartition::new(settings, &stored),
            None => SharePartition::first(settings, begins_at),
        };
        self.stage = Stage::Serving(Box::new(machine), kept.owner);
        self.input(now, Input::LogStart(log_start));
        self.tasks.push_back(ShareTask::Wake);
    }

    /// Applies changed settings of the share group.
    pub fn configure(&mut self, now: Now, config: &Arc<ShareGroupConfig>) {
        self.config = config.clone();
        self.input(now, Input::Configure(settings(config)));
    }

    /// Returns whether the cell is serving, and from which offset a fetch can read.
    pub fn view(&self, now: Now) -> ShareView {
        match &self.stage {
            Stage::Claiming { .. } => ShareView::Claiming,
            Stage::Serving(machine, _) => {
                ShareView::Serving(machine.next_read(now), share_isolation(&self.config))
            }
            Stage::Over(code) => ShareView::Over(*code),
        }
    }

    /// Passes an input to the share partition's state machine. Ignores the input unless the cell is serving.
    pub fn input(&mut self, now: Now, input: Input) {
        if let Stage::Serving(machine, _) = &mut self.stage {
            machine.handle(now, input, &mut self.outbox);
            #[cfg(debug_assertions)]
            machine.assert_invariants();
        }
        self.note();
    }

    fn note(&mut self) {
        for effect in self.outbox.drain() {
            let task = match effect {
                Effect::Acknowledged { token, result } => {
                    let Some(asker) = self.acknowledging.remove(&token) else { continue };
                    ShareTask::Acknowledged(asker, result)
                }
                Effect::Store(store) => {
                    let Stage::Serving(_, owner) = &self.stage else { continue };
                    let (revision, key) = (store.revision, self.key.clone());
                    ShareTask::Store(revision, ShareStateRequest::Write { key, owner: *owner, store })
                }
                Effect::Wake => ShareTask::Wake,
                Effect::Bury(letters) => ShareTask::Bury(letters),
                Effect::Paused(_) => ShareTask::Paused,
                Effect::Acquired { .. } => unreachable!("acquire() consumes this effect"),
            };
            self.tasks.push_back(task);
        }
    }

    /// Acquires the available records of `batches` for a member, within `limits`. Each batch is given by its
    /// first and last offset.
    pub fn acquire(
        &mut self,
        now: Now,
        by: Holder,
        batches: Vec<(Offset, Offset)>,
        limits: AcquireLimits,
    ) -> Vec<Acquired> {
        let token = self.token();
        let Stage::Serving(machine, _) = &mut self.stage else { return Vec::new() };
        machine.handle(now, Input::Acquire { token, by, batches, limits }, &mut self.outbox);
        let (mut got, mut others) = (Vec::new(), Outbox::new());
        for effect in self.outbox.drain() {
            match effect {
                Effect::Acquired { acquired, .. } => got = acquired,
                other => others.push(other),
            }
        }
        self.outbox = others;
        self.note();
        got
    }

    const fn token(&mut self) -> Token {
        self.token_last.0 += 1;
        self.token_last
    }

    /// Submits a member's acknowledgements. A [`ShareTask::Acknowledged`] later delivers the result to
    /// `requester`. If the cell is not serving, returns `requester` with the error at once.
    pub fn acknowledge(
        &mut self,
        now: Now,
        by: Holder,
        acknowledgements: Vec<Acknowledgement>,
        asker: A,
    ) -> Result<(), (A, AcknowledgementError)> {
        match self.stage {
            Stage::Serving(..) => {
                let token = self.token();
                self.acknowledging.insert(token, asker);
                self.input(now, Input::Acknowledge { token, by, acknowledgements });
                Ok(())
            }
            // Records that were acquired under an earlier leadership are no longer locked for the member.
            Stage::Claiming { .. } => Err((asker, AcknowledgementError::NotHeld)),
            Stage::Over(code) => Err((asker, AcknowledgementError::NotStored(code))),
        }
    }

    /// Releases the records of a member whose session has ended. `is_unused` is set if no other member of the
    /// group reads this partition.
    pub fn release(&mut self, now: Now, by: Holder, is_left: bool) {
        self.is_left = is_left;
        self.input(now, Input::Release(by));
    }

    /// Records that a share session reads this partition.
    pub const fn enter(&mut self) {
        self.is_left = false;
    }

    /// Whether the last share session has stopped reading this partition.
    pub const fn is_left(&self) -> bool {
        self.is_left
    }

    /// Whether the host can drop the cell: no session uses it, and it has no pending work that a new cell would
    /// lose.
    pub fn is_idle(&self) -> bool {
        self.is_left
            && match &self.stage {
                Stage::Serving(machine, _) => {
                    let owes_nothing = || machine.next_timeout().is_none() && machine.dying() == 0;
                    machine.is_quiet() && planted!(ShareRetriesWhenLeft, machine.held() == 0, owes_nothing())
                }
                Stage::Claiming { .. } => false,
                Stage::Over(_) => true,
            }
    }

    /// Handles the share coordinator's reply to a state write. Returns an error if the host must close the
    /// cell, because an operator has reset the group's offsets or another leader has taken ownership.
    pub fn stored(
        &mut self,
        now: Now,
        revision: Revision,
        answer: Result<ShareStateReply, ErrorCode>,
    ) -> Result<(), ErrorCode> {
        let input = match answer {
            Ok(ShareStateReply::Written(Ok(_))) => Input::Stored(revision),
            Ok(ShareStateReply::Written(Err(ErrorCode::FencedStateEpoch | ErrorCode::InvalidRequest))) => {
                return Err(ErrorCode::NotLeaderOrFollower);
            }
            _ => Input::StoreFailed(revision),
        };
        self.input(now, input);
        Ok(())
    }

    /// Closes the cell, and fails all pending acknowledgements with `code`. The host must then wake the waiting
    /// fetches, remove the watch and drop the cell. Returns `false` if the cell was already closed.
    pub fn end(&mut self, code: ErrorCode) -> bool {
        if self.is_over() {
            return false;
        }
        self.stage = Stage::Over(code);
        self.tasks.retain(|task| matches!(task, ShareTask::Acknowledged(..)));
        let why = AcknowledgementError::NotStored(code);
        let unanswered = std::mem::take(&mut self.acknowledging).into_values();
        self.tasks.extend(unanswered.map(|asker| ShareTask::Acknowledged(asker, Err(why))));
        self.tasks.push_back(ShareTask::Wake);
        true
    }

    /// Handles the timer that the host set for `at`. Returns whether the host must retry the request for
    /// ownership.
    pub fn due(&mut self, now: Now, at: Instant) -> bool {
        self.alarm.fired(at);
        let claims = match &mut self.stage {
            Stage::Serving(machine, _) => {
                machine.handle_timeout(now, &mut self.outbox);
                false
            }
            Stage::Claiming { again_at } => again_at.take_if(|at| *at <= now.mono).is_some(),
            Stage::Over(_) => false,
        };
        self.note();
        claims
    }

    /// Returns the next deadline for which the host must set a timer. Returns `None` if there is no deadline,
    /// or if a timer is already set for it or for an earlier time.
    pub fn deadline_to_arm(&mut self) -> Option<Instant> {
        let next = match &self.stage {
            Stage::Claiming { again_at } => *again_at,
            Stage::Serving(machine, _) => machine.next_timeout(),
            Stage::Over(_) => None,
        };
        self.alarm.arm(next)
    }

    /// Makes the caller the thread that executes the queued tasks. Returns `false` if there are no tasks, or
    /// another thread is already executing them.
    pub fn begin_turn(&mut self) -> bool {
        !self.tasks.is_empty() && !std::mem::replace(&mut self.has_turn, true)
    }

    /// Returns the next task for the draining thread. `None` means that the queue is empty, and ends the
    /// draining.
    pub fn next_task(&mut self) -> Option<ShareTask<A>> {
        let task = self.tasks.pop_front();
        self.has_turn = task.is_some();
        task
    }

    /// Queues a fetch that found no records at offset `at`, while the partition was readable up to `end`.
    /// Returns `false` without queueing if the cell's status has changed since, so that the fetch must read
    /// again.
    ///
    /// A fetch is queued at most once: only the earlier entries for which `is_other` returns `true` are
    /// retained.
    pub fn wait(
        &mut self,
        now: Now,
        fetch: F,
        (at, end): (Option<Offset>, Offset),
        is_other: impl Fn(&F) -> bool,
    ) -> bool {
        let is_as_seen = match self.view(now) {
            ShareView::Serving(next, _) => next == at,
            ShareView::Claiming => true,
            ShareView::Over(_) => false,
        };
        if is_as_seen {
            self.waiting.retain(|(fetch, _)| is_other(fetch));
            self.waiting.push_back((fetch, end));
        }
        is_as_seen
    }

    /// Returns the number of fetches that wait for records.
    pub fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// Removes and returns the fetch that has waited longest.
    pub fn take_waiting(&mut self) -> Option<F> {
        self.waiting.pop_front().map(|(fetch, _)| fetch)
    }

    /// Returns the watch that the host must register on the partition: its number, the offset beyond which it
    /// fires, and the isolation level. The host then passes the watch's token to [`ShareCell::register_watch`].
    ///
    /// Returns `None` if no fetch is waiting, no records can be acquired at present, or a watch already exists.
    pub fn watch(&mut self, now: Now) -> Option<(u64, Offset, Isolation)> {
        let beyond = self.waiting.iter().map(|(_, beyond)| *beyond).min()?;
        let ShareView::Serving(Some(at), isolation) = self.view(now) else { return None };
        if self.watch.is_some() {
            return None;
        }
        self.watch_last += 1;
        self.watch = Some((self.watch_last, None));
        Some((self.watch_last, beyond.max(at), isolation))
    }

    /// Stores the token of the watch that the host has registered. Returns `false` if the watch has already
    /// fired or is no longer needed, in which case the host must remove it.
    pub fn watched(&mut self, number: u64, token: Token) -> bool {
        match &mut self.watch {
            Some((of, known)) if *of == number => {
                *known = Some(token);
                true
            }
            _ => false,
        }
    }

    /// Clears the partition watch with this number after it has fired.
    pub fn watch_fired(&mut self, number: u64) {
        self.watch.take_if(|(of, _)| *of == number);
    }

    /// Called when a fetch waits for a read from the object store. Returns `true` if the host must register a
    /// watch for that read, because none exists yet. The watch needs no removal, since it fires when the read
    /// completes or fails.
    pub const fn watch_store(&mut self) -> bool {
        !std::mem::replace(&mut self.watches_store, true)
    }

    /// Clears the object store watch after it has fired. The host must then wake the waiting fetches.
    pub const fn store_watch_fired(&mut self) {
        self.watches_store = false;
    }

    /// Takes the token of the partition watch, which the host must remove because the cell is unused or closed.
    pub fn unwatch(&mut self) -> Option<Token> {
        self.watch.take().and_then(|(_, token)| token)
    }
}

/// Converts a share group's configuration into the settings of its share partitions.
fn settings(config: &ShareGroupConfig) -> ShareSettings {
    ShareSettings {
        lock_duration: config.lock_duration,
        deliveries_max: config.deliveries_max,
        locks_max: config.locks_max,
        may_renew: config.may_renew,
        retries: config.retries,
        has_dead_letters: config.dead_letter_topic.is_some(),
        deaths_max: config.deaths_max,
        store_timeout: config.write_timeout,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{PartitionIndex, TopicId, TopicPartition};

    #[test]
    fn a_deposed_leader_does_not_claim_again() {
        let partition = TopicPartition { topic_id: TopicId([1; 16]), partition: PartitionIndex(0) };
        let key = ShareKey { group_id: "workers".to_owned(), partition };
        let cell = || -> ShareCell<(), u8> { ShareCell::new(key.clone(), LeaderEpoch(1), Arc::default()) };
        let (mut deposed, mut moved) = (cell(), cell());
        assert!(!deposed.is_spent(LeaderEpoch(1)));
        deposed.depose();
        moved.end(ErrorCode::NotLeaderOrFollower);
        assert!(moved.is_spent(LeaderEpoch(1)), "an operator has reset the group's offsets");
        assert!(!deposed.is_spent(LeaderEpoch(1)) && deposed.is_spent(LeaderEpoch(3)));
    }

    /// A fetch waits on each of its partitions, and any of them can wake it. Waiting again must not add a
    /// second queue entry.
    #[test]
    fn a_fetch_that_comes_again_waits_once() {
        let partition = TopicPartition { topic_id: TopicId([1; 16]), partition: PartitionIndex(0) };
        let key = ShareKey { group_id: "workers".to_owned(), partition };
        let mut cell: ShareCell<(), u8> = ShareCell::new(key, LeaderEpoch(1), Arc::default());
        let now = Now { mono: Instant::ZERO, wall: Timestamp(0) };
        for fetch in [1, 2, 1, 1, 2] {
            assert!(cell.wait(now, fetch, (None, Offset::ZERO), |other| *other != fetch));
        }
        assert_eq!(cell.waiting(), 2);
        assert_eq!((cell.take_waiting(), cell.take_waiting()), (Some(1), Some(2)));
    }
}
