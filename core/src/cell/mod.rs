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

use std::collections::VecDeque;

use crate::batch::StampedBatch;
use crate::coordinator::transaction::{TransactionDecision, TxnMessage};
use crate::coordinator::{CoordinatorAppend, CoordinatorEffect, Coordinators};
use crate::ids::{BrokerId, Offset, PartitionEpoch, Token};
use crate::machine::{Machine, Outbox};
use crate::metadata::PartitionState;
use crate::replica::{
    Acks, FetchPosition, LeaderAssignment, OfflineReason, Producers, Replica, ReplicaEffect, ReplicaInput,
    ReplicaReply, ReplicaRole, TruncationReason,
};
use crate::sorted::SortedMap;
use crate::time::{ArmedDeadline, Instant, Now, Timestamp};
use transactions::{TransactionVerifications, is_marker_complete};

pub use deliveries::{CellDeliveries, CellDelivery, FollowChange, IsrProposal};
pub use fetch::{
    ClientFetchReply, FetchCell, FetchHost, FetchParams, FetchScope, FetchSessionCell, FetchStepOutput,
    PartitionRead, RecordSource, SessionLock, WatchCondition, WatchRequest,
};
pub use fetcher::{FetcherCell, FetcherTask, to_replicated};
pub use replication::{FollowerRead, ReplicateOutcome};
pub use session::{
    BatchLoadResult, ReplicaSessionCell, ReplicaSessionHost, ReplicaSessionReply, SessionPartitionRequest,
};
pub use share::{
    ShareCell, ShareCellStatus, ShareClaimOutcome, ShareTask, share_isolation, share_start_offset,
};
pub use share_fetch::{
    ShareFetchCell, ShareFetchHost, ShareFetchParams, ShareFetchResults, SharePartitionResult,
};
pub use transactions::TransactionContext;

/// The maximum number of batches passed to the log in one append. Each batch uses two of the 1,024 buffers that
/// Linux allows in one vectored write.
const BATCHES_PER_APPEND_MAX: usize = 256;

/// The result of an operation on a partition's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogResult<T> {
    Done(T),
    /// The log has failed. The `PartitionLog` implementation has already logged the cause.
    Failed,
    /// The disk I/O of an append is still in progress. When it completes, the log's owner passes the result to
    /// [`PartitionCell::handle_append_result`].
    Pending,
}

/// The storage operations that a `PartitionCell` needs from its partition's log. The broker implements them on
/// files, and the simulator on a simulated log.
pub trait PartitionLog {
    /// Appends the first batch, and as many of the following batches as fit into the same write. Returns the
    /// number of batches accepted, and the log end offset after them.
    fn append(&mut self, now: Now, batches: &[StampedBatch]) -> (usize, LogResult<Offset>);

    /// Removes all records from offset `to` on. Returns the new log end offset and, if `rebuild_producers` is
    /// set, the producer state at that offset.
    fn truncate(
        &mut self,
        now: Now,
        to: Offset,
        rebuild_producers: bool,
        reason: TruncationReason,
    ) -> LogResult<(Offset, Option<Producers>)>;

    /// Deletes all records, and restarts the empty log at offset `at`.
    fn reset(&mut self, now: Now, at: Offset, reason: TruncationReason) -> LogResult<()>;

    /// Advances the log start offset to `to`. Returns whether the new start is already durable. If it is not,
    /// the log's owner later sends [`ReplicaInput::LogStartPersisted`] to the replica.
    ///
    /// `is_leader` means that the requester of the change persists the new start. Otherwise the log's owner
    /// must persist it. The flag is `false` on a follower, and also on a leader that copies its partition from
    /// another cluster.
    fn advance_start(&mut self, now: Now, to: Offset, is_leader: bool) -> LogResult<bool>;

    /// Starts flushing the log up to its end. The log's owner reports completion to the replica with
    /// [`ReplicaInput::Flushed`].
    fn flush(&mut self);
}

/// A requester that awaits a reply or a wake-up from a partition's replica. It is stored under its request's
/// `Token`.
#[derive(Debug)]
enum CellWaiter<W> {
    /// A client or follower, represented by a value of the type that the broker or simulator chooses.
    External(W),
    /// A coordinator that stores its state in this partition, and awaits the result of its append.
    Coordinator(CoordinatorAppend),
    /// A transaction coordinator, which waits until the transaction marker for this commit or abort decision is
    /// committed.
    Marker(Box<TransactionDecision>),
}

/// Returns the input that makes `broker`'s replica the leader or a follower, according to the partition's
/// metadata.
fn role_input(broker: BrokerId, state: &PartitionState) -> ReplicaInput {
    let PartitionState { leader, leader_epoch, partition_epoch, .. } = *state;
    if leader != Some(broker) {
        return ReplicaInput::Follow { leader, leader_epoch, partition_epoch };
    }
    let PartitionState { replicas, isr, elr, .. } = state.clone();
    let replication_factor = state.replication_factor();
    ReplicaInput::Lead(LeaderAssignment {
        leader_epoch,
        partition_epoch,
        replicas,
        replication_factor,
        isr,
        elr,
    })
}

/// A partition's replica, the coordinators that store their state in the partition, and the requesters that
/// wait for them. The host (the broker or the simulator) guards it with one lock, and performs its I/O.
///
/// `W` is the host's representation of a waiting requester. `L` is the context that the host passes to the
/// callbacks that receive coordinator replies.
#[derive(Debug)]
pub struct PartitionCell<W, L> {
    replica: Replica,
    coordinators: Coordinators<L>,
    verifications: TransactionVerifications<L>,
    outbox: Outbox<ReplicaEffect>,
    queue: VecDeque<ReplicaEffect>,
    waiters: SortedMap<Token, CellWaiter<W>>,
    last_token: Token,
    /// Whether a log operation is in progress. None of the replica's effects is executed until the result
    /// arrives.
    is_io_pending: bool,
    /// The earliest deadline for which the caller has set a timer.
    alarm: ArmedDeadline,
    /// The followed leader and the fetch position that were last reported in a `FollowChange`.
    reported_following: (Option<BrokerId>, Option<FetchPosition>),
    /// Whether the log's failure has already been reported in `CellDeliveries::has_failed`, which happens only
    /// once.
    is_failure_reported: bool,
}

impl<W, L: 'static> PartitionCell<W, L> {
    /// Combines the replica and the coordinators of a partition that has just been opened.
    pub fn new(replica: Replica, coordinators: Coordinators<L>) -> Self {
        Self {
            replica,
            coordinators,
            verifications: TransactionVerifications::new(),
            outbox: Outbox::new(),
            queue: VecDeque::new(),
            waiters: SortedMap::new(),
            last_token: Token(0),
            is_io_pending: false,
            alarm: ArmedDeadline::default(),
            reported_following: (None, None),
            is_failure_reported: false,
        }
    }

    pub const fn replica(&self) -> &Replica {
        &self.replica
    }

    /// Returns the coordinators that this partition hosts.
    pub const fn coordinators(&self) -> &Coordinators<L> {
        &self.coordinators
    }

    /// Returns the coordinators that this partition hosts, so that the caller can send them requests or load
    /// their log. Call [`PartitionCell::run`] afterwards to execute the resulting effects.
    pub const fn coordinators_mut(&mut self) -> &mut Coordinators<L> {
        &mut self.coordinators
    }

    /// Whether the replica is offline because its log has failed or is damaged.
    pub const fn has_failed(&self) -> bool {
        matches!(self.replica.role(), ReplicaRole::Offline(OfflineReason::Storage | OfflineReason::Damaged))
    }

    /// Whether the log contains damaged records of which another replica has a copy, so that the log must be
    /// replicated again.
    pub const fn is_damaged(&self) -> bool {
        matches!(self.replica.role(), ReplicaRole::Offline(OfflineReason::Damaged))
    }

    /// Allocates a new token, which identifies a request or watch to this partition's replica. No waiter is
    /// registered for it yet.
    pub const fn next_token(&mut self) -> Token {
        self.last_token.0 += 1;
        self.last_token
    }

    /// Registers `waiter` to receive the replica's reply or wake-up for the request or watch that `token`
    /// identifies.
    ///
    /// # Panics
    /// Panics if `token` already has a waiter.
    pub fn add_waiter(&mut self, token: Token, waiter: W) {
        self.insert_waiter(token, CellWaiter::External(waiter));
    }

    fn insert_waiter(&mut self, token: Token, waiter: CellWaiter<W>) {
        let previous = self.waiters.insert(token, waiter);
        assert!(previous.is_none(), "a token has at most one waiter");
    }

    /// Returns the number of requests that await a reply from the replica or the coordinators, and the number
    /// of watches (registrations that wait for more to read). `is_watch` identifies the watches among the
    /// waiters from `add_waiter`.
    pub fn waiter_counts(&self, is_watch: impl Fn(&W) -> bool) -> (usize, usize) {
        let is_watch =
            |entry: &&CellWaiter<W>| matches!(entry, CellWaiter::External(waiter) if is_watch(waiter));
        let watch_count = self.waiters.values().filter(is_watch).count();
        (self.waiters.len() - watch_count + self.coordinators.pending_request_count(), watch_count)
    }

    /// Passes one input to the replica, and updates the coordinators with the replica's leadership. Call
    /// [`PartitionCell::run`] afterwards to execute the resulting effects.
    pub fn handle_input(&mut self, now: Now, input: ReplicaInput) {
        self.replica.handle(now, input, &mut self.outbox);
        self.coordinators.observe_leadership(now, self.replica.leader_epoch());
    }

    /// Applies the partition's metadata to the replica: its role as leader or follower, or a changed ISR.
    /// `inactive` returns the replicas that are ineligible for the ISR, and is called only on the leader.
    pub fn apply_partition_state(
        &mut self,
        now: Now,
        broker: BrokerId,
        state: &PartitionState,
        inactive: impl FnOnce() -> Vec<BrokerId>,
    ) {
        self.handle_input(now, role_input(broker, state));
        if state.leader == Some(broker) {
            let inactive = inactive();
            if !inactive.is_empty() {
                self.handle_input(now, ReplicaInput::Inactive(inactive));
            }
        }
    }

    /// Cancels the request or watch that `token` identifies. Returns its waiter if one was registered with
    /// `add_waiter`.
    pub fn remove_waiter(&mut self, now: Now, token: Token) -> Option<W> {
        let removed = self.waiters.remove(&token);
        self.handle_input(now, ReplicaInput::CancelWaiter { token });
        match removed {
            Some(CellWaiter::External(waiter)) => Some(waiter),
            Some(CellWaiter::Coordinator(_) | CellWaiter::Marker(_)) | None => None,
        }
    }

    /// Gives up leadership of the partition, because its topic was deleted or the node is stopping. Does
    /// nothing if the replica is not the leader.
    pub fn resign(&mut self, now: Now) {
        if let Some(epoch) = self.replica.leader_epoch() {
            let partition_epoch = PartitionEpoch(i32::MAX);
            self.handle_input(
                now,
                ReplicaInput::Follow { leader: None, leader_epoch: epoch.next(), partition_epoch },
            );
        }
    }

    /// Runs the due timeouts of the replica, the coordinators and the transaction verifications, after the
    /// timer for `deadline` has fired. A stale timer is harmless. Producers, offsets and transactional ids
    /// expire by `ageing_time`, the wall time corrected for clock jumps (see [`crate::ageing`]).
    pub fn handle_timeout(&mut self, now: Now, ageing_time: Timestamp, deadline: Instant) {
        self.alarm.on_fired(deadline);
        // The replica creates no timestamps on a timeout, so the ageing time can replace the wall clock.
        self.replica.handle_timeout(Now { wall: ageing_time, ..now }, &mut self.outbox);
        self.coordinators.handle_timeout(now, ageing_time);
        self.handle_verification_timeouts(now);
    }

    /// Returns the next deadline for which the caller must set a timer, and records that timer as set. Returns
    /// `None` if there is no deadline, or if a timer is already set for it or for an earlier time.
    pub fn deadline_to_arm(&mut self) -> Option<Instant> {
        let deadlines =
            [self.replica.next_timeout(), self.coordinators.next_timeout(), self.verifications.due_at];
        let next = deadlines.into_iter().flatten().min();
        self.alarm.arm(next)
    }

    /// Passes the result of a log append to the replica. The log's owner also calls this when an append that
    /// returned [`LogResult::Pending`] completes.
    pub fn handle_append_result(&mut self, now: Now, outcome: LogResult<Offset>) {
        let outcome = self.resolve_log_result(outcome);
        if let Some(end) = outcome {
            self.handle_input(
                now,
                end.map_or(ReplicaInput::AppendFailed, |through| ReplicaInput::Appended { through }),
            );
        }
    }

    /// Records whether a log operation is still pending. Returns `None` if it is pending, `Some(None)` if it
    /// failed, and `Some(Some(value))` if it succeeded.
    fn resolve_log_result<T>(&mut self, outcome: LogResult<T>) -> Option<Option<T>> {
        self.is_io_pending = matches!(outcome, LogResult::Pending);
        match outcome {
            LogResult::Done(done) => Some(Some(done)),
            LogResult::Failed => Some(None),
            LogResult::Pending => None,
        }
    }

    /// Executes the queued effects of the replica and the coordinators until none remain or a log operation is
    /// pending. Collects the resulting replies and notifications in `deliveries`.
    pub fn run(&mut self, now: Now, log: &mut impl PartitionLog, deliveries: &mut CellDeliveries<W, L>) {
        deliveries.ready.extend(
            self.verifications.unsent.drain(..).map(|message| CellDelivery::Transaction(Box::new(message))),
        );
        loop {
            self.queue.extend(self.outbox.drain());
            if self.is_io_pending {
                return;
            }
            if let Some(effect) = self.queue.pop_front() {
                self.execute_effect(now, effect, log, deliveries);
            } else if !self.run_coordinators(now, deliveries) {
                break;
            }
        }
        self.report_follow_change(deliveries);
        if self.has_failed() && !std::mem::replace(&mut self.is_failure_reported, true) {
            deliveries.has_failed = true;
            deliveries.is_damaged = self.is_damaged();
        }
    }

    fn execute_effect(
        &mut self,
        now: Now,
        effect: ReplicaEffect,
        log: &mut impl PartitionLog,
        deliveries: &mut CellDeliveries<W, L>,
    ) {
        let is_for_waiter = matches!(effect, ReplicaEffect::Reply { .. } | ReplicaEffect::Wake { .. });
        if !is_for_waiter && matches!(self.replica.role(), ReplicaRole::Offline(OfflineReason::Deleted)) {
            return;
        }
        match effect {
            ReplicaEffect::Append(batch) => self.append(now, batch, log),
            ReplicaEffect::AdvanceLogStart { to } => {
                // A mirror partition's leader copies the source's log start, so it must persist the start as a
                // follower does: nothing else would.
                let is_leader =
                    matches!(self.replica.role(), ReplicaRole::Leader(_)) && !self.replica.is_copying();
                let outcome = log.advance_start(now, to, is_leader);
                match self.resolve_log_result(outcome) {
                    Some(None) => self.handle_input(now, ReplicaInput::AppendFailed),
                    Some(Some(true)) => {
                        self.handle_input(now, ReplicaInput::LogStartPersisted { through: to });
                    }
                    Some(Some(false)) | None => {}
                }
            }
            ReplicaEffect::Truncate { to, rebuild_producers: should_rebuild_producers, reason } => {
                let outcome = log.truncate(now, to, should_rebuild_producers, reason);
                self.handle_truncate_result(now, outcome);
            }
            ReplicaEffect::ResetLog { at, reason } => {
                let outcome = match log.reset(now, at, reason) {
                    LogResult::Done(()) => LogResult::Done((at, Some(Producers::new()))),
                    LogResult::Failed => LogResult::Failed,
                    LogResult::Pending => LogResult::Pending,
                };
                self.handle_truncate_result(now, outcome);
            }
            ReplicaEffect::ProposeIsr { leader_epoch, partition_epoch, isr } => {
                deliveries.isr_proposal = Some(IsrProposal { leader_epoch, partition_epoch, isr });
            }
            ReplicaEffect::Flush { .. } => log.flush(),
            ReplicaEffect::Wake { token } => {
                if let Some(CellWaiter::External(waiter)) = self.waiters.remove(&token) {
                    deliveries.ready.push(CellDelivery::Wake(waiter));
                }
            }
            ReplicaEffect::Reply { token, reply } => self.route_reply(now, token, reply, deliveries),
        }
    }

    /// Appends `first` together with the batches queued directly after it, because one large write is cheaper
    /// than several small ones. Batches that the log does not accept in this write return to the queue.
    fn append(&mut self, now: Now, first: StampedBatch, log: &mut impl PartitionLog) {
        if !matches!(self.queue.front(), Some(ReplicaEffect::Append(_))) {
            let (_, outcome) = log.append(now, &[first]);
            return self.handle_append_result(now, outcome);
        }
        let mut batches = vec![first];
        while batches.len() < BATCHES_PER_APPEND_MAX
            && let Some(ReplicaEffect::Append(next)) =
                self.queue.pop_front_if(|effect| matches!(effect, ReplicaEffect::Append(_)))
        {
            batches.push(next);
        }
        let (accepted, outcome) = log.append(now, &batches);
        assert!((1..=batches.len()).contains(&accepted), "a log accepts at least the first batch");
        for remaining in batches.drain(accepted..).rev() {
            self.queue.push_front(ReplicaEffect::Append(remaining));
        }
        self.handle_append_result(now, outcome);
    }

    fn handle_truncate_result(&mut self, now: Now, outcome: LogResult<(Offset, Option<Producers>)>) {
        match self.resolve_log_result(outcome) {
            Some(Some((end, producers))) => {
                self.handle_input(now, ReplicaInput::Truncated { end, producers });
            }
            Some(None) => self.handle_input(now, ReplicaInput::AppendFailed),
            None => {}
        }
    }

    fn route_reply(
        &mut self,
        now: Now,
        token: Token,
        reply: ReplicaReply,
        deliveries: &mut CellDeliveries<W, L>,
    ) {
        match (self.waiters.remove(&token), reply) {
            (Some(CellWaiter::External(waiter)), reply) => {
                deliveries.ready.push(CellDelivery::Reply(waiter, reply));
            }
            (Some(CellWaiter::Coordinator(append)), ReplicaReply::Produced(result)) => {
                self.coordinators.handle_append_result(now, append, result);
            }
            (Some(CellWaiter::Coordinator(_)), ReplicaReply::RecordsDeleted(_)) => {
                panic!("a coordinator's append must receive a produce reply")
            }
            (Some(CellWaiter::Marker(decision)), reply) => {
                let message = TxnMessage::MarkerWritten(*decision, self.replica.partition());
                deliveries
                    .ready
                    .extend(is_marker_complete(&reply).then(|| CellDelivery::Transaction(Box::new(message))));
            }
            (None, reply) => deliveries.immediate_replies.push((token, reply)),
        }
    }

    /// Executes the next effect of the coordinators. Returns `false` if they had none.
    fn run_coordinators(&mut self, now: Now, deliveries: &mut CellDeliveries<W, L>) -> bool {
        let Some(effect) = self.coordinators.next_effect(now, self.replica.high_watermark()) else {
            return false;
        };
        match effect {
            CoordinatorEffect::Append(append, epoch, batch) => {
                let token = self.next_token();
                self.insert_waiter(token, CellWaiter::Coordinator(append));
                self.handle_input(
                    now,
                    ReplicaInput::Produce { token, batch, acks: Acks::All, leader_epoch: Some(epoch) },
                );
            }
            CoordinatorEffect::SendMarkers(decision, partitions) => {
                let to_delivery = |partition| {
                    CellDelivery::Transaction(Box::new(TxnMessage::WriteMarker(decision.clone(), partition)))
                };
                deliveries.ready.extend(partitions.into_iter().map(to_delivery));
            }
            CoordinatorEffect::Send(message) => {
                deliveries.ready.push(CellDelivery::Transaction(Box::new(message)));
            }
            CoordinatorEffect::Reply(reply) => deliveries.ready.push(CellDelivery::CoordinatorReply(reply)),
            CoordinatorEffect::Event(event) => deliveries.ready.push(CellDelivery::Event(event)),
            CoordinatorEffect::ReplayFailed(error) => {
                deliveries.ready.push(CellDelivery::ReplayFailed(error));
            }
        }
        true
    }

    /// Adds a [`FollowChange`] to `deliveries` if the replica's leader or fetch position has changed since the
    /// last report.
    fn report_follow_change(&mut self, deliveries: &mut CellDeliveries<W, L>) {
        let ReplicaRole::Follower(follower) = self.replica.role() else {
            if let Some(previous_leader) = self.reported_following.0.take() {
                self.reported_following.1 = None;
                deliveries.follow_change =
                    Some(FollowChange { previous_leader: Some(previous_leader), current: None });
            }
            return;
        };
        if self.replica.is_waiting_to_follow() {
            // The fetcher needs the next position, even if it equals the previous one.
            self.reported_following.1 = None;
        }
        let position = self.replica.fetch_position();
        let new_position = position.map(|(_, position)| position);
        let has_moved = follower.leader != self.reported_following.0
            || (new_position.is_some() && new_position != self.reported_following.1);
        if has_moved {
            let previous_leader = self.reported_following.0.filter(|known| Some(*known) != follower.leader);
            self.reported_following = (follower.leader, new_position);
            deliveries.follow_change = Some(FollowChange { previous_leader, current: position });
        }
    }

    /// Panics if the replica or the coordinators violate an invariant, or disagree about the leadership.
    pub fn assert_invariants(&self) {
        self.replica.assert_invariants();
        self.coordinators.assert_invariants(self.replica.leader_epoch());
    }
}
