//! The cell of a share group beside a partition's leader: the machine that decides who gets which records, how it comes by the
//! group's state, and those who wait.
//!
//! ```text
//!   claim ──▶ the group's state ──▶ serving ──▶ over: another broker leads, or somebody else has claimed the state
//! ```
//!
//! The host takes steps here under its lock, then does the [tasks](ShareTask) without it. One thread does them at a time, and
//! others leave theirs to it: an answer that comes at once does not grow the stack.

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

/// How long to wait before the state is claimed again.
const CLAIM_AGAIN_AFTER: Duration = Duration::from_millis(200);

/// The special timestamps of ListOffsets.
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;

enum Stage {
    /// The group's state is on its way here.
    Claiming {
        again_at: Option<Instant>,
    },
    Serving(Box<SharePartition>, Owner),
    /// Nothing is served from here any more; why.
    Over(ErrorCode),
}

/// What there is to be had.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShareView {
    /// Nothing yet: the group's state is on its way.
    Claiming,
    /// Records from this offset on, if there are any.
    Serving(Option<Offset>, Isolation),
    /// Nothing any more.
    Over(ErrorCode),
}

/// Something for the host to do without its lock. `A` hears of an acknowledgement.
#[derive(Debug)]
pub enum ShareTask<A> {
    /// Tell whoever acknowledged what became of that.
    Acknowledged(A, Result<(), AcknowledgementError>),
    /// Ask the coordinator of the group's state, then say [`ShareCell::stored`].
    Store(Revision, ShareStateRequest),
    /// Call those who wait: there is something to acquire.
    Wake,
    /// Write dead letters, then say [`Input::Buried`] or [`Input::BuryFailed`].
    Bury(Vec<Bury>),
    /// Tell the operator that the group pauses here.
    Paused,
}

/// What a claim came to.
#[derive(Debug)]
pub enum Claimed {
    /// The group's state is this leader's.
    Kept(Kept),
    /// Another broker leads by now.
    Deposed,
    /// Nobody knows. It is claimed again.
    Again,
}

impl Claimed {
    /// What the coordinator's answer means.
    pub fn of(answer: Result<ShareStateReply, ErrorCode>) -> Self {
        match answer {
            Ok(ShareStateReply::Claimed(Ok(kept))) => Self::Kept(kept),
            Ok(ShareStateReply::Claimed(Err(ErrorCode::FencedLeaderEpoch))) => Self::Deposed,
            _ => Self::Again,
        }
    }
}

/// Where a group begins that has never read the partition (`share.auto.offset.reset`). `list` finds the offset of a timestamp.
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

/// The isolation level of a group (`share.isolation.level`).
pub const fn share_isolation(config: &ShareGroupConfig) -> Isolation {
    if config.is_committed_only { Isolation::ReadCommitted } else { Isolation::ReadUncommitted }
}

/// A partition as one share group sees it. `A` hears of an acknowledgement, `F` is a fetch that waits.
pub struct ShareCell<A, F> {
    key: ShareKey,
    leader_epoch: LeaderEpoch,
    stage: Stage,
    config: Arc<ShareGroupConfig>,
    outbox: Outbox<Effect>,
    tasks: VecDeque<ShareTask<A>>,
    /// Somebody does the tasks.
    has_turn: bool,
    token_last: Token,
    acknowledging: SortedMap<Token, A>,
    /// Fetches that wait for records, and beyond which offset.
    waiting: VecDeque<(F, Offset)>,
    /// The watch at the partition, which tells of new records: its number, and its token once that is known.
    watch: Option<(u64, Option<Token>)>,
    watch_last: u64,
    /// A watch at the partition tells when the object store has answered.
    watches_store: bool,
    alarm: Alarm,
    /// No session reads here any more.
    is_left: bool,
    /// Another broker leads in a later epoch, of which this one has not heard yet.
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
    /// A cell that is about to claim the group's state.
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

    /// The group's settings.
    pub const fn config(&self) -> &Arc<ShareGroupConfig> {
        &self.config
    }

    /// The machine, while it serves.
    pub fn machine(&self) -> Option<&SharePartition> {
        match &self.stage {
            Stage::Serving(machine, _) => Some(machine),
            Stage::Claiming { .. } | Stage::Over(_) => None,
        }
    }

    /// Whether nothing is served from here any more.
    pub const fn is_over(&self) -> bool {
        matches!(self.stage, Stage::Over(_))
    }

    /// Whether whoever reads here is to begin with another cell. One that was deposed stays until the broker leads in a later
    /// epoch: another claim in the same one would be refused as fast as it is made.
    pub fn is_spent(&self, leader_epoch: LeaderEpoch) -> bool {
        self.leader_epoch != leader_epoch || (self.is_over() && !self.is_deposed)
    }

    /// The claim was refused: another broker leads. As [`ShareCell::end`].
    pub fn depose(&mut self) -> bool {
        self.is_deposed = true;
        self.end(ErrorCode::NotLeaderOrFollower)
    }

    /// The request for the group's state.
    pub fn claim(&self) -> ShareStateRequest {
        ShareStateRequest::Claim { key: self.key.clone(), leader_epoch: self.leader_epoch }
    }

    /// The claim came to nothing: [`ShareCell::due`] tells when it is made again.
    pub fn claim_again(&mut self, now: Now) {
        if let Stage::Claiming { again_at } = &mut self.stage {
            *again_at = Some(now.mono + CLAIM_AGAIN_AFTER);
        }
    }

    /// Serves from the state that is kept, or from `begins_at` if there is none.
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

    /// The group has other settings.
    pub fn configure(&mut self, now: Now, config: &Arc<ShareGroupConfig>) {
        self.config = config.clone();
        self.input(now, Input::Configure(settings(config)));
    }

    /// What there is to be had.
    pub fn view(&self, now: Now) -> ShareView {
        match &self.stage {
            Stage::Claiming { .. } => ShareView::Claiming,
            Stage::Serving(machine, _) => {
                ShareView::Serving(machine.next_read(now), share_isolation(&self.config))
            }
            Stage::Over(code) => ShareView::Over(*code),
        }
    }

    /// Hands an input to the machine, if it serves.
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
                Effect::Acquired { .. } => unreachable!("taken by whoever asked"),
            };
            self.tasks.push_back(task);
        }
    }

    /// Gives a member what it can have of these batches, each from its first to its last offset.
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

    /// A member says what became of its records; `asker` hears whether that holds, or comes back with the reason why not.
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
            // Whoever comes with records of another leadership has them no more.
            Stage::Claiming { .. } => Err((asker, AcknowledgementError::NotHeld)),
            Stage::Over(code) => Err((asker, AcknowledgementError::NotStored(code))),
        }
    }

    /// A member's session is over. `is_left` if nobody of its group reads here now.
    pub fn release(&mut self, now: Now, by: Holder, is_left: bool) {
        self.is_left = is_left;
        self.input(now, Input::Release(by));
    }

    /// Somebody reads here (again).
    pub const fn enter(&mut self) {
        self.is_left = false;
    }

    /// Whether nobody reads here.
    pub const fn is_left(&self) -> bool {
        self.is_left
    }

    /// Whether nobody reads here, and nothing would be lost if the next member found a new cell.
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

    /// What a write of the state came to. An error ends the cell: an operator has moved the group, or another leader has taken
    /// over.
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

    /// Ends the cell: whoever waits for an acknowledgement hears why. Those who wait for records are to be called, the watch is
    /// to be removed, and the cell to be forgotten. `false` if it was over already.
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

    /// The deadline `at` has passed. Whether the state is to be claimed again.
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

    /// The next deadline, if the host does not know of it or an earlier one yet.
    pub fn deadline_to_arm(&mut self) -> Option<Instant> {
        let next = match &self.stage {
            Stage::Claiming { again_at } => *again_at,
            Stage::Serving(machine, _) => machine.next_timeout(),
            Stage::Over(_) => None,
        };
        self.alarm.arm(next)
    }

    /// Whether the caller is to do the tasks: there are some, and nobody else does them.
    pub fn begin_turn(&mut self) -> bool {
        !self.tasks.is_empty() && !std::mem::replace(&mut self.has_turn, true)
    }

    /// The next task of the caller's turn, which ends with the last one.
    pub fn next_task(&mut self) -> Option<ShareTask<A>> {
        let task = self.tasks.pop_front();
        self.has_turn = task.is_some();
        task
    }

    /// Has a fetch wait that found nothing at `at`, with the partition readable up to `end`. `false` if there is something by
    /// now. It waits in one place, however often it comes: `is_other` tells the other fetches that still wait.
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

    /// How many fetches wait.
    pub fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// The fetch that has waited longest.
    pub fn take_waiting(&mut self) -> Option<F> {
        self.waiting.pop_front().map(|(fetch, _)| fetch)
    }

    /// The watch that is to be set at the partition, if somebody waits and there is none: its number, the offset beyond which
    /// it waits, and for what. [`ShareCell::watched`] takes its token.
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

    /// The watch is set. `false` if it has fired meanwhile, or nobody wants it any more: then it is to be removed.
    pub fn watched(&mut self, number: u64, token: Token) -> bool {
        match &mut self.watch {
            Some((of, known)) if *of == number => {
                *known = Some(token);
                true
            }
            _ => false,
        }
    }

    /// The watch has fired.
    pub fn watch_fired(&mut self, number: u64) {
        self.watch.take_if(|(of, _)| *of == number);
    }

    /// A fetch waits whose read has answered "later". Whether a watch for the object store is to be set: there is none yet.
    /// It needs no removal, because the store's answer or failure ends it.
    pub const fn watch_store(&mut self) -> bool {
        !std::mem::replace(&mut self.watches_store, true)
    }

    /// The watch for the object store has fired: those who wait are to be called.
    pub const fn store_watch_fired(&mut self) {
        self.watches_store = false;
    }

    /// The watch that is to be removed, as the cell is left or over.
    pub fn unwatch(&mut self) -> Option<Token> {
        self.watch.take().and_then(|(_, token)| token)
    }
}

/// The group's settings as the machine has them.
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
        assert!(moved.is_spent(LeaderEpoch(1)), "an operator has moved the group");
        assert!(!deposed.is_spent(LeaderEpoch(1)) && deposed.is_spent(LeaderEpoch(3)));
    }

    /// A fetch waits at each of its partitions, and is called by each: it must not be in more places each time.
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
