//! The cell of a partition, which makes all of a node's decisions for that partition. The host owns the cell's
//! lock, its files and its client connections.
//!
//! ```text
//!  input ──▶ Replica ──▶ effects, in order ──▶ Log ──▶ outcomes ──▶ Replica
//!               │                    └──────▶ deliveries: replies, wake-ups, events for the node
//!               └──▶ Coordinators (leadership, high watermark) ──▶ appends, replies
//! ```
//!
//! The host is either the node, which stores the log in files and protects the cell with a lock, or the
//! simulator's direct driver, which uses a simulated log. The host passes inputs to the cell, calls
//! [`PartitionCell::run`], releases its lock, and then delivers the [`CellDeliveries`].
//!
//! The submodules define the other cells:
//!
//! - [`quorum`] contains the cell of the metadata log.
//! - [`FetcherCell`] fetches from one leader, and [`ReplicaSessionCell`] serves one follower.
//! - [`FetchCell`] handles a client's fetch, and [`FetchSessionCell`] its fetch session.
//! - [`ShareFetchCell`] handles the fetch of a share group member.
//!
//! Invariants of a partition's cell:
//!
//! - Storage effects are executed in the order emitted.
//! - While a log operation is pending, all later effects wait, including replies.
//! - The coordinators are leaders exactly as long as the cell's replica is the leader.
//! - A log failure is reported once.
//! - The log of a deleted partition is never accessed, because a new partition may have reused its name.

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

/// The maximum number of batches passed to the log in one append. Each batch uses two of the 1,024 buffers that
/// Linux allows in one vectored write.
const APPENDED_TOGETHER_MAX: usize = 256;

/// The result of an operation on a partition's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogResult<T> {
    Done(T),
    /// The log has failed. The host has already logged the cause.
    Failed,
    /// The disk I/O is still in progress. When it completes, the host passes the result to
    /// [`PartitionCell::handle_append_result`].
    Owed,
}

/// The storage operations that a partition's cell needs from its log. The host implements them.
pub trait Log {
    /// Appends the first batch, and as many of the following batches as fit into the same write. Returns the
    /// number of batches accepted, and the log end offset after them.
    fn append(&mut self, now: Now, batches: &[StampedBatch]) -> (usize, LogResult<Offset>);

    /// Removes all records from offset `to` on. Returns the new log end offset and, if `rebuild_producers` is
    /// set, the producer state at that offset.
    fn truncate(
        &mut self,
        now: Now,
        to: Offset,
        rebuilds_producers: bool,
        reason: CutReason,
    ) -> LogResult<(Offset, Option<Producers>)>;

    /// Deletes all records, and restarts the empty log at offset `at`.
    fn start_over(&mut self, now: Now, at: Offset, reason: CutReason) -> LogResult<()>;

    /// Advances the log start offset to `to`. Returns whether the new start is already durable. If it is not,
    /// the host later sends [`Input::LogStartKept`] to the replica.
    fn advance_start(&mut self, now: Now, to: Offset, is_leader: bool) -> LogResult<bool>;

    /// Starts flushing the log up to its end. The host reports completion to the replica with
    /// [`Input::Flushed`].
    fn flush(&mut self);
}

/// The requester that awaits the replica's reply or wake-up for a token.
#[derive(Debug)]
enum Waiting<W> {
    /// A client or follower, represented by the host's waiter type.
    Outside(W),
    /// A coordinator hosted in this cell, which awaits the result of its append.
    Own(OwnAppend),
    /// A transaction coordinator, which awaits the commit of the marker for this decision.
    Marker(Box<Decision>),
}

/// Returns the input that makes `broker`'s replica the leader or a follower, according to the partition's
/// metadata.
fn role_of(broker: BrokerId, state: &PartitionState) -> Input {
    let PartitionState { leader, leader_epoch, partition_epoch, .. } = *state;
    if leader != Some(broker) {
        return Input::Follow { leader, leader_epoch, partition_epoch };
    }
    let PartitionState { replicas, isr, elr, .. } = state.clone();
    Input::Lead(Leadership { leader_epoch, partition_epoch, replicas, isr, elr })
}

/// A partition's replica, the coordinators that it hosts, and the requesters that wait for them.
///
/// `W` is the host's waiter type. `L` is the context that the host passes to the callbacks that receive
/// coordinator replies.
#[derive(Debug)]
pub struct Cell<W, L> {
    replica: Replica,
    coordinators: Coordinators<L>,
    verifications: Verifications<L>,
    outbox: Outbox<Effect>,
    queue: VecDeque<Effect>,
    waiting: SortedMap<Token, Waiting<W>>,
    token_last: Token,
    /// Whether a log operation is in progress. No effect is executed until the host reports its result.
    is_owed: bool,
    /// The earliest deadline for which the host has set a timer.
    alarm: Alarm,
    /// The followed leader and the fetch position that the cell last reported to the host.
    follows: (Option<BrokerId>, Option<FetchPosition>),
    /// Whether the cell has already reported the failure of its log to the host.
    is_failure_told: bool,
}

impl<W, L: 'static> Cell<W, L> {
    /// Creates the cell of a partition that has just been opened.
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

    /// Returns the coordinators that this partition hosts.
    pub const fn coordinators(&self) -> &Coordinators<L> {
        &self.coordinators
    }

    /// Returns the coordinators, so that the host can send them requests or load their log. Call
    /// [`PartitionCell::run`] afterwards to execute the resulting effects.
    pub const fn coordinators_mut(&mut self) -> &mut Coordinators<L> {
        &mut self.coordinators
    }

    /// Whether the replica is offline because its log has failed or is damaged.
    pub const fn has_failed(&self) -> bool {
        matches!(self.replica.role(), Role::Offline(Offline::Storage | Offline::Damaged))
    }

    /// Whether the log contains damaged records of which another replica has a copy, so that the log must be
    /// replicated again.
    pub const fn is_damaged(&self) -> bool {
        matches!(self.replica.role(), Role::Offline(Offline::Damaged))
    }

    /// Allocates a new token, for which no waiter is registered yet.
    pub const fn token(&mut self) -> Token {
        self.token_last.0 += 1;
        self.token_last
    }

    /// Registers `waiter` to receive the reply or wake-up for `token`.
    pub fn wait(&mut self, token: Token, waiter: W) {
        self.remember(token, Waiting::Outside(waiter));
    }

    fn remember(&mut self, token: Token, waiting: Waiting<W>) {
        let before = self.waiting.insert(token, waiting);
        assert!(before.is_none(), "a token has at most one waiter");
    }

    /// Returns the number of waiters that await a reply, and the number of watches. `is_watch` identifies the
    /// watches among the host's waiters.
    pub fn waiting(&self, is_watch: impl Fn(&W) -> bool) -> (usize, usize) {
        let is_watch =
            |waiting: &&Waiting<W>| matches!(waiting, Waiting::Outside(waiter) if is_watch(waiter));
        let watching = self.waiting.values().filter(is_watch).count();
        (self.waiting.len() - watching + self.coordinators.waiting(), watching)
    }

    /// Passes one input to the replica, and updates the coordinators with the replica's leadership. Call
    /// [`PartitionCell::run`] afterwards to execute the resulting effects.
    pub fn input(&mut self, now: Now, input: Input) {
        self.replica.handle(now, input, &mut self.outbox);
        self.coordinators.see_leadership(now, self.replica.leader_epoch());
    }

    /// Applies the partition's metadata to the replica: its role as leader or follower, or a changed ISR.
    /// `inactive` returns the replicas that are ineligible for the ISR, and is called only on the leader.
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

    /// Cancels the request or watch of `token`. Returns its waiter if the host had registered one.
    pub fn forget(&mut self, now: Now, token: Token) -> Option<W> {
        let waiting = self.waiting.remove(&token);
        self.input(now, Input::Forget { token });
        match waiting {
            Some(Waiting::Outside(waiter)) => Some(waiter),
            Some(Waiting::Own(_) | Waiting::Marker(_)) | None => None,
        }
    }

    /// Gives up leadership of the partition, because its topic was deleted or the node is stopping.
    pub fn resign(&mut self, now: Now) {
        if let Some(epoch) = self.replica.leader_epoch() {
            let partition_epoch = PartitionEpoch(i32::MAX);
            self.input(now, Input::Follow { leader: None, leader_epoch: epoch.next(), partition_epoch });
        }
    }

    /// Handles the timer that the host set for `deadline`. Stale timers have no effect. Producers, offsets and
    /// transactional ids expire by `ageing_time` (see [`crate::ageing`]).
    pub fn due(&mut self, now: Now, ageing_time: Timestamp, at: Instant) {
        self.alarm.fired(at);
        // The replica creates no timestamps on a timeout, so the ageing time can replace the wall clock.
        self.replica.handle_timeout(Now { wall: ageing_time, ..now }, &mut self.outbox);
        self.coordinators.handle_timeout(now, ageing_time);
        self.verifications_due(now);
    }

    /// Returns the next deadline for which the host must set a timer. Returns `None` if there is no deadline,
    /// or if a timer is already set for it or for an earlier time.
    pub fn deadline_to_arm(&mut self) -> Option<Instant> {
        let deadlines =
            [self.replica.next_timeout(), self.coordinators.next_timeout(), self.verifications.due_at];
        let next = deadlines.into_iter().flatten().min();
        self.alarm.arm(next)
    }

    /// Passes the result of an append to the replica. The host also calls this when an append that returned
    /// [`LogResult::Pending`] completes.
    pub fn appended(&mut self, now: Now, outcome: LogResult<Offset>) {
        let outcome = self.settled(outcome);
        if let Some(end) = outcome {
            self.input(now, end.map_or(Input::AppendFailed, |through| Input::Appended { through }));
        }
    }

    /// Records whether a log operation is still pending. Returns `None` if it is pending, `Some(None)` if it
    /// failed, and `Some(Some(value))` if it succeeded.
    fn settled<T>(&mut self, outcome: LogResult<T>) -> Option<Option<T>> {
        self.is_owed = matches!(outcome, LogResult::Owed);
        match outcome {
            LogResult::Done(done) => Some(Some(done)),
            LogResult::Failed => Some(None),
            LogResult::Owed => None,
        }
    }

    /// Executes effects until none remain or a log operation is pending, and collects their results in
    /// `deliveries`.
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
                // A mirror partition's leader copies the source's log start, so it must persist the start as a
                // follower does: nothing else would.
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

    /// Appends `first` together with the batches queued directly after it, because one large write is cheaper
    /// than several small ones.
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
        assert!((1..=batches.len()).contains(&taken), "a log accepts at least the first batch");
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
                panic!("a coordinator's append must receive a produce reply")
            }
            (Some(Waiting::Marker(decision)), reply) => {
                let marked = TxnMessage::Marked(*decision, self.replica.partition());
                deliveries.ready.extend(is_marked(&reply).then(|| Delivery::Transaction(Box::new(marked))));
            }
            (None, reply) => deliveries.direct.push((token, reply)),
        }
    }

    /// Executes the next effect of the coordinators. Returns `false` if they had none.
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

    /// Adds a [`FollowChange`] to `deliveries` if the replica's leader or fetch position has changed since the
    /// last report.
    fn note_following(&mut self, deliveries: &mut Deliveries<W, L>) {
        let Role::Follower(follower) = self.replica.role() else {
            if let Some(left) = self.follows.0.take() {
                self.follows.1 = None;
                deliveries.following = Some(FollowChange { left: Some(left), at: None });
            }
            return;
        };
        if self.replica.waits_to_follow() {
            // The fetcher needs the next position, even if it equals the previous one.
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

    /// Panics if the replica or the coordinators violate an invariant, or disagree about the leadership.
    pub fn assert_invariants(&self) {
        self.replica.assert_invariants();
        self.coordinators.assert_invariants(self.replica.leader_epoch());
    }
}
