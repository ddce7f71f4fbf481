//! A partition's cell: all decisions for one partition of a node. Its lock, its files and its clients belong to a host.
//!
//! ```text
//!  input ──▶ Replica ──▶ effects, in order ──▶ Log ──▶ outcomes ──▶ Replica
//!               │                    └──────▶ Deliveries: answers, wakes, what the node is to hear
//!               └──▶ Coordinators (leadership, high watermark) ──▶ appends, answers
//! ```
//!
//! The host is the node, with files behind a lock, or the direct driver of the simulator, with a simulated log. It passes inputs
//! in, calls [`Cell::run`], releases its lock, and then delivers the [`Deliveries`].
//!
//! The cell of the metadata log is in [`quorum`]; those of a leader's fetcher and of a follower's session are
//! [`FetcherCell`] and [`SessionCell`]. A client's fetch has a [`FetchCell`], its session a [`FetchSessionCell`], and the fetch
//! of a share group's member a [`ShareFetchCell`].
//!
//! What always holds:
//!
//! - Storage effects are carried out in the order emitted.
//! - While the log owes an outcome, everything behind it waits, answers included.
//! - Coordinators lead exactly as long as the replica beside them.
//! - A failed log is reported once.
//! - The log of a deleted partition is left alone: its name may be another's by now.

mod deliveries;
mod fetch;
mod fetcher;
pub mod quorum;
mod replication;
mod session;
mod share;
mod share_fetch;
mod transactions;
mod vote_return;

use std::collections::VecDeque;

use crate::batch::StampedBatch;
use crate::coordinator::transaction::{Decision, TxnMessage};
use crate::coordinator::{Asked, Coordinators, OwnAppend};
use crate::ids::{BrokerId, Offset, PartitionEpoch, Token};
use crate::machine::{Machine, Outbox};
use crate::metadata::PartitionState;
use crate::replica::{
    Acks, CutReason, Effect, FetchPosition, Input, Leadership, Offline, Producers, Replica, Reply, Role,
};
use crate::sorted::SortedMap;
use crate::time::{Alarm, Instant, Now, Timestamp};
use transactions::{Verifications, is_marked};

pub use deliveries::{Deliveries, Delivery, FollowChange, IsrProposal};
pub use fetch::{
    Awaited, FetchCell, FetchHome, FetchReply, FetchSessionCell, FetchStep, FetchWanted, Origin,
    PartitionRead, Readable, SessionLock, ToWatch,
};
pub use fetcher::{FetcherCell, FetcherTask, replicated};
pub use replication::{Delivered, Served};
pub use session::{Ask, Leader, Loaded, SessionCell, SessionReply};
pub use share::{Claimed, ShareCell, ShareTask, ShareView, share_begins_at, share_isolation};
pub use share_fetch::{ShareAnswer, ShareAnswers, ShareFetchCell, ShareLeader, ShareWanted};
pub use transactions::InTransaction;

/// The most batches that a log is offered at once. Each takes two of the 1,024 buffers that Linux allows for one write.
const APPENDED_TOGETHER_MAX: usize = 256;

/// The result of an operation on a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogResult<T> {
    Done(T),
    /// The log has failed. The host has logged why.
    Failed,
    /// The disk has not finished: pass the result to [`Cell::appended`].
    Owed,
}

/// A partition's log, as its cell uses it.
pub trait Log {
    /// Appends the first batch, and as many of the others as the same write can take. Returns how many it took, and the
    /// log's end behind them.
    fn append(&mut self, now: Now, batches: &[StampedBatch]) -> (usize, LogResult<Offset>);

    /// Cuts everything from `to` on. Returns the log's new end, and with `rebuilds_producers` the producers' state there.
    fn truncate(
        &mut self,
        now: Now,
        to: Offset,
        rebuilds_producers: bool,
        reason: CutReason,
    ) -> LogResult<(Offset, Option<Producers>)>;

    /// Empties the log: it goes on at `at`.
    fn start_over(&mut self, now: Now, at: Offset, reason: CutReason) -> LogResult<()>;

    /// Drops what lies before `to`. Whether the new start would outlive a crash already; if not, the replica hears of it
    /// by [`Input::LogStartKept`].
    fn advance_start(&mut self, now: Now, to: Offset, is_leader: bool) -> LogResult<bool>;

    /// Begins to make the log durable, up to its end. The replica hears of it by [`Input::Flushed`].
    fn flush(&mut self);
}

/// The waiter of a token.
#[derive(Debug)]
enum Waiting<W> {
    /// A client or a follower, known to the host.
    Outside(W),
    /// A coordinator that lives here.
    Own(OwnAppend),
    /// The coordinator of a transaction, for its marker.
    Marker(Box<Decision>),
}

/// The role that the metadata give to a broker's replica of a partition.
fn role_of(broker: BrokerId, state: &PartitionState) -> Input {
    let PartitionState { leader, leader_epoch, partition_epoch, .. } = *state;
    if leader != Some(broker) {
        return Input::Follow { leader, leader_epoch, partition_epoch };
    }
    let PartitionState { replicas, isr, elr, .. } = state.clone();
    Input::Lead(Leadership { leader_epoch, partition_epoch, replicas, isr, elr })
}

/// A replica, its coordinators, and their waiters. `W` is a waiter, and `L` is what the host lends to the functions that take a
/// coordinator's answers.
#[derive(Debug)]
pub struct Cell<W, L> {
    replica: Replica,
    coordinators: Coordinators<L>,
    verifications: Verifications<L>,
    outbox: Outbox<Effect>,
    queue: VecDeque<Effect>,
    waiting: SortedMap<Token, Waiting<W>>,
    token_last: Token,
    /// The log owes an outcome.
    is_owed: bool,
    /// The earliest deadline that the host knows of.
    alarm: Alarm,
    /// The leader and the position that the host knows of.
    follows: (Option<BrokerId>, Option<FetchPosition>),
    /// The log has failed, and the host knows.
    is_failure_told: bool,
}

impl<W, L: 'static> Cell<W, L> {
    /// A partition that has just been opened.
    pub fn new(replica: Replica, coordinators: Coordinators<L>) -> Self {
        Self {
            replica,
            coordinators,
            verifications: Verifications::new(),
            outbox: Outbox::new(),
            queue: VecDeque::new(),
            waiting: SortedMap::new(),
            token_last: Token(0),
            is_owed: false,
            alarm: Alarm::default(),
            follows: (None, None),
            is_failure_told: false,
        }
    }

    pub const fn replica(&self) -> &Replica {
        &self.replica
    }

    /// The coordinators that live here.
    pub const fn coordinators(&self) -> &Coordinators<L> {
        &self.coordinators
    }

    /// The coordinators, to ask them or to hand their log in. [`Cell::run`] carries out what follows.
    pub const fn coordinators_mut(&mut self) -> &mut Coordinators<L> {
        &mut self.coordinators
    }

    /// Whether the log has failed.
    pub const fn has_failed(&self) -> bool {
        matches!(self.replica.role(), Role::Offline(Offline::Storage | Offline::Damaged))
    }

    /// Whether records of the log are damaged, and another replica has them: the log is to be fetched anew.
    pub const fn is_damaged(&self) -> bool {
        matches!(self.replica.role(), Role::Offline(Offline::Damaged))
    }

    /// A new token, without a waiter.
    pub const fn token(&mut self) -> Token {
        self.token_last.0 += 1;
        self.token_last
    }

    /// Remembers the waiter of a token.
    pub fn wait(&mut self, token: Token, waiter: W) {
        self.remember(token, Waiting::Outside(waiter));
    }

    fn remember(&mut self, token: Token, waiting: Waiting<W>) {
        let before = self.waiting.insert(token, waiting);
        assert!(before.is_none(), "a token names one waiter");
    }

    /// How many wait for an answer, and how many for news: `is_watch` tells them apart.
    pub fn waiting(&self, is_watch: impl Fn(&W) -> bool) -> (usize, usize) {
        let is_watch =
            |waiting: &&Waiting<W>| matches!(waiting, Waiting::Outside(waiter) if is_watch(waiter));
        let watching = self.waiting.values().filter(is_watch).count();
        (self.waiting.len() - watching + self.coordinators.waiting(), watching)
    }

    /// Hands one input to the replica, and lets the coordinators hear whether that leads. [`Cell::run`] carries out what
    /// follows.
    pub fn input(&mut self, now: Now, input: Input) {
        self.replica.handle(now, input, &mut self.outbox);
        self.coordinators.see_leadership(now, self.replica.leader_epoch());
    }

    /// Takes the role that the metadata give this replica, or a change of its ISR. `inactive` are replicas that may not be in an
    /// ISR, which only a leader needs to know.
    pub fn take_role(
        &mut self,
        now: Now,
        broker: BrokerId,
        state: &PartitionState,
        inactive: impl FnOnce() -> Vec<BrokerId>,
    ) {
        self.input(now, role_of(broker, state));
        if state.leader == Some(broker) {
            let inactive = inactive();
            if !inactive.is_empty() {
                self.input(now, Input::Inactive(inactive));
            }
        }
    }

    /// The waiter of this token has gone.
    pub fn forget(&mut self, now: Now, token: Token) -> Option<W> {
        let waiting = self.waiting.remove(&token);
        self.input(now, Input::Forget { token });
        match waiting {
            Some(Waiting::Outside(waiter)) => Some(waiter),
            Some(Waiting::Own(_) | Waiting::Marker(_)) | None => None,
        }
    }

    /// The partition ends: its topic was deleted, or the node stops.
    pub fn resign(&mut self, now: Now) {
        if let Some(epoch) = self.replica.leader_epoch() {
            let partition_epoch = PartitionEpoch(i32::MAX);
            self.input(now, Input::Follow { leader: None, leader_epoch: epoch.next(), partition_epoch });
        }
    }

    /// The deadline `at` has passed; stale ones do nothing. Producers, offsets and transactional ids expire by `ageing_time`
    /// ([`crate::ageing`]).
    pub fn due(&mut self, now: Now, ageing_time: Timestamp, at: Instant) {
        self.alarm.fired(at);
        // The replica stamps nothing at a deadline.
        self.replica.handle_timeout(Now { wall: ageing_time, ..now }, &mut self.outbox);
        self.coordinators.handle_timeout(now, ageing_time);
        self.verifications_due(now);
    }

    /// The next deadline, if the host does not know of it or an earlier one yet.
    pub fn deadline_to_arm(&mut self) -> Option<Instant> {
        let deadlines =
            [self.replica.next_timeout(), self.coordinators.next_timeout(), self.verifications.due_at];
        let next = deadlines.into_iter().flatten().min();
        self.alarm.arm(next)
    }

    /// The outcome of an append: of one that the log owed, too.
    pub fn appended(&mut self, now: Now, outcome: LogResult<Offset>) {
        let outcome = self.settled(outcome);
        if let Some(end) = outcome {
            self.input(now, end.map_or(Input::AppendFailed, |through| Input::Appended { through }));
        }
    }

    /// What is known of an outcome: nothing yet if the log owes it, then no end if it has failed.
    fn settled<T>(&mut self, outcome: LogResult<T>) -> Option<Option<T>> {
        self.is_owed = matches!(outcome, LogResult::Owed);
        match outcome {
            LogResult::Done(done) => Some(Some(done)),
            LogResult::Failed => Some(None),
            LogResult::Owed => None,
        }
    }

    /// Carries out effects until there are none, or until the log owes an outcome.
    pub fn run(&mut self, now: Now, log: &mut impl Log, deliveries: &mut Deliveries<W, L>) {
        deliveries.ready.extend(
            self.verifications.unsent.drain(..).map(|message| Delivery::Transaction(Box::new(message))),
        );
        loop {
            self.queue.extend(self.outbox.drain());
            if self.is_owed {
                return;
            }
            if let Some(effect) = self.queue.pop_front() {
                self.carry_out(now, effect, log, deliveries);
            } else if !self.run_coordinators(now, deliveries) {
                break;
            }
        }
        self.note_following(deliveries);
        if self.has_failed() && !std::mem::replace(&mut self.is_failure_told, true) {
            deliveries.has_failed = true;
            deliveries.is_damaged = self.is_damaged();
        }
    }

    fn carry_out(&mut self, now: Now, effect: Effect, log: &mut impl Log, deliveries: &mut Deliveries<W, L>) {
        let is_answer = matches!(effect, Effect::Reply { .. } | Effect::Wake { .. });
        if !is_answer && matches!(self.replica.role(), Role::Offline(Offline::Deleted)) {
            return;
        }
        match effect {
            Effect::Append(batch) => self.append(now, batch, log),
            Effect::AdvanceLogStart { to } => {
                // A mirror follows its source's start as a follower does: nobody else would make it durable.
                let is_leader = matches!(self.replica.role(), Role::Leader(_)) && !self.replica.is_copying();
                let outcome = log.advance_start(now, to, is_leader);
                match self.settled(outcome) {
                    Some(None) => self.input(now, Input::AppendFailed),
                    Some(Some(true)) => self.input(now, Input::LogStartKept { through: to }),
                    Some(Some(false)) | None => {}
                }
            }
            Effect::Truncate { to, rebuilds_producers, reason } => {
                let outcome = log.truncate(now, to, rebuilds_producers, reason);
                self.truncated(now, outcome);
            }
            Effect::StartOver { at, reason } => {
                let outcome = match log.start_over(now, at, reason) {
                    LogResult::Done(()) => LogResult::Done((at, Some(Producers::new()))),
                    LogResult::Failed => LogResult::Failed,
                    LogResult::Owed => LogResult::Owed,
                };
                self.truncated(now, outcome);
            }
            Effect::ProposeIsr { leader_epoch, partition_epoch, isr } => {
                deliveries.isr = Some(IsrProposal { leader_epoch, partition_epoch, isr });
            }
            Effect::Flush { .. } => log.flush(),
            Effect::Wake { token } => {
                if let Some(Waiting::Outside(waiter)) = self.waiting.remove(&token) {
                    deliveries.ready.push(Delivery::Woken(waiter));
                }
            }
            Effect::Reply { token, reply } => self.reply(now, token, reply, deliveries),
        }
    }

    /// Appends a batch together with those that are queued right behind it: one long write costs less than several short ones.
    fn append(&mut self, now: Now, first: StampedBatch, log: &mut impl Log) {
        if !matches!(self.queue.front(), Some(Effect::Append(_))) {
            let (_, outcome) = log.append(now, &[first]);
            return self.appended(now, outcome);
        }
        let mut batches = vec![first];
        while batches.len() < APPENDED_TOGETHER_MAX
            && let Some(Effect::Append(next)) =
                self.queue.pop_front_if(|effect| matches!(effect, Effect::Append(_)))
        {
            batches.push(next);
        }
        let (taken, outcome) = log.append(now, &batches);
        assert!((1..=batches.len()).contains(&taken), "a log takes at least the first batch");
        for left in batches.drain(taken..).rev() {
            self.queue.push_front(Effect::Append(left));
        }
        self.appended(now, outcome);
    }

    fn truncated(&mut self, now: Now, outcome: LogResult<(Offset, Option<Producers>)>) {
        match self.settled(outcome) {
            Some(Some((end, producers))) => self.input(now, Input::Truncated { end, producers }),
            Some(None) => self.input(now, Input::AppendFailed),
            None => {}
        }
    }

    fn reply(&mut self, now: Now, token: Token, reply: Reply, deliveries: &mut Deliveries<W, L>) {
        match (self.waiting.remove(&token), reply) {
            (Some(Waiting::Outside(waiter)), reply) => {
                deliveries.ready.push(Delivery::Replied(waiter, reply));
            }
            (Some(Waiting::Own(append)), Reply::Produced(result)) => {
                self.coordinators.appended(now, append, result);
            }
            (Some(Waiting::Own(_)), Reply::RecordsDeleted(_)) => {
                panic!("a coordinator's append is answered as a produce")
            }
            (Some(Waiting::Marker(decision)), reply) => {
                let marked = TxnMessage::Marked(*decision, self.replica.partition());
                deliveries.ready.extend(is_marked(&reply).then(|| Delivery::Transaction(Box::new(marked))));
            }
            (None, reply) => deliveries.direct.push((token, reply)),
        }
    }

    /// Carries out what the coordinators ask for next. Whether they asked for something.
    fn run_coordinators(&mut self, now: Now, deliveries: &mut Deliveries<W, L>) -> bool {
        let Some(asked) = self.coordinators.next(now, self.replica.high_watermark()) else { return false };
        match asked {
            Asked::Append(append, epoch, batch) => {
                let token = self.token();
                self.remember(token, Waiting::Own(append));
                self.input(now, Input::Produce { token, batch, acks: Acks::All, leader_epoch: Some(epoch) });
            }
            Asked::Markers(decision, partitions) => {
                let mark = |partition| {
                    Delivery::Transaction(Box::new(TxnMessage::Mark(decision.clone(), partition)))
                };
                deliveries.ready.extend(partitions.into_iter().map(mark));
            }
            Asked::Send(message) => deliveries.ready.push(Delivery::Transaction(Box::new(message))),
            Asked::Answer(answer) => deliveries.ready.push(Delivery::Coordinated(answer)),
            Asked::Event(event) => deliveries.ready.push(Delivery::Event(event)),
            Asked::ReplayFailed(error) => deliveries.ready.push(Delivery::ReplayFailed(error)),
        }
        true
    }

    /// Notes whom the replica follows and from where, if that has changed.
    fn note_following(&mut self, deliveries: &mut Deliveries<W, L>) {
        let Role::Follower(follower) = self.replica.role() else {
            if let Some(left) = self.follows.0.take() {
                self.follows.1 = None;
                deliveries.following = Some(FollowChange { left: Some(left), at: None });
            }
            return;
        };
        if self.replica.waits_to_follow() {
            // The fetcher has to hear of the next position, even if that is the same.
            self.follows.1 = None;
        }
        let position = self.replica.fetch_position();
        let at = position.map(|(_, position)| position);
        let has_moved = follower.leader != self.follows.0 || (at.is_some() && at != self.follows.1);
        if has_moved {
            let left = self.follows.0.filter(|known| Some(*known) != follower.leader);
            self.follows = (follower.leader, at);
            deliveries.following = Some(FollowChange { left, at: position });
        }
    }

    /// Panics if the machines contradict themselves or each other.
    pub fn assert_invariants(&self) {
        self.replica.assert_invariants();
        self.coordinators.assert_invariants(self.replica.leader_epoch());
    }
}
