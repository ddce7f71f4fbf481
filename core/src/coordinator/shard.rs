//! [`CoordinatorShard`], the state machine that runs one coordinator on one partition of an internal topic.
//!
//! ```text
//!   Leadership(epoch) ──> Load{load} ··· Load(records)* ··· LoadFinished(end) ──> active
//!   Request ──> plan ──> replay ──> Append{id, epoch} ··· Appended(id, end) ··· HighWatermark >= end ──> Reply
//!                 └──> Reply                     (if it depends on nothing in the log)
//! ```
//!
//! The shard replays a plan's records immediately, so that the next plan sees their effect. Replies that depend
//! on the records are deferred until the records are committed. If an append fails, all later plans were based
//! on a record that may not exist, so the shard drops its state, fails every pending request, and reloads the
//! log. For the same reason, only one append is in flight at a time; records planned in the meantime go into
//! the next append.
//!
//! The shard contains no group logic and does not encode batches: its records are keys and values. Its owner,
//! `Coordinators`, has them appended and reports their offsets. [`ShardPhase`] lists the states and
//! transitions.

use std::collections::VecDeque;
use std::time::Duration;

use highwater_protocol::ErrorCode;

use super::timers::TimerQueue;
use super::transaction::TransactionDecision;
use super::{
    Coordinator, CoordinatorConfig, CoordinatorLogEntry, CoordinatorPlan, CoordinatorRecord,
    ProducerIdAndEpoch, ReplayError, ReplyTiming, TimerChange, batch_bytes,
};
use crate::batch::TransactionMarker;
use crate::ids::{LeaderEpoch, Offset, ProducerId, Token, TopicPartition};
use crate::machine::{Machine, Outbox};
use crate::sorted::SortedMap;
use crate::time::{Instant, Now, Timestamp};
use crate::{guard, planted};

/// Identifies one append of a coordinator's records to its partition's log. Ids increase across leader epochs,
/// so a late result of an older append can be recognized.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct AppendId(pub u64);

/// Identifies one attempt of a coordinator to load its state from its partition's log. Ids increase across
/// leader epochs, so input for an outdated load can be ignored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LoadId(pub u64);

/// The timeouts and the batch size limit of a [`CoordinatorShard`], the state machine that runs one coordinator
/// on one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardConfig {
    /// How long a coordinator's reply may wait for its records to be committed before it fails with
    /// `COORDINATOR_NOT_AVAILABLE`. For the group coordinator, this is `offsets.commit.timeout.ms`.
    pub commit_timeout: Duration,
    /// The delay before a coordinator reloads its log after a failed load or repeatedly failed appends.
    pub load_retry_backoff: Duration,
    /// The size limit of a batch that a coordinator appends: the internal topic's `max.message.bytes`.
    pub append_bytes_max: usize,
}

impl Default for ShardConfig {
    fn default() -> Self {
        Self {
            commit_timeout: Duration::from_millis(5000),
            load_retry_backoff: Duration::from_millis(1000),
            append_bytes_max: 1_048_588,
        }
    }
}

/// An input to a [`CoordinatorShard`], the state machine that runs one coordinator on one partition: a request,
/// a change of the replica, or the result of a log read or append.
#[derive(Debug)]
pub enum ShardInput<C: Coordinator> {
    /// The epoch in which the local replica leads the coordinator's partition, or `None` if it is not the
    /// leader. The caller sends this input after each input that the replica handles, so that the coordinator
    /// leads exactly as long as the replica does. When the value changes, the coordinator drops its state,
    /// because the log may have changed; in a new epoch, it reloads the log. Each append is valid only in the
    /// epoch in which the coordinator requested it.
    Leadership(Option<LeaderEpoch>),
    /// The next entries of the log, in log order, in response to [`ShardEffect::Load`]. One load may deliver
    /// any number of these inputs.
    Load {
        /// The id of the log load that read these entries. Entries of an outdated load are ignored.
        load: LoadId,
        /// The records and transaction markers read from the log.
        records: Vec<CoordinatorLogEntry>,
    },
    /// The load of the coordinator's state has delivered all entries up to the end of the log, so the
    /// coordinator can start to serve requests.
    LoadFinished {
        /// The id of the log load that has finished. An outdated load is ignored.
        load: LoadId,
        /// The log end offset. The loaded state is committed once the high watermark reaches this offset.
        end: Offset,
    },
    /// The load of the coordinator's state failed because the log could not be read. It is retried after a
    /// backoff.
    LoadFailed {
        /// The id of the log load that has failed. An outdated load is ignored.
        load: LoadId,
    },
    /// A requested append has been written to the log; it may not be committed yet.
    Appended {
        id: AppendId,
        /// The offset after the last appended record.
        end: Offset,
    },
    /// A requested append failed, or its outcome is unknown. The coordinator drops its state, which already
    /// includes the records, and reloads the log.
    AppendFailed {
        id: AppendId,
        /// The error that the replica returned for the append.
        error: ErrorCode,
    },
    /// The partition's high watermark has moved to the given offset.
    HighWatermark(Offset),
    /// The replica has appended a transaction marker. The coordinator replays the marker once it is committed,
    /// possibly after later records. Those records belong to other producers, so the order does not matter.
    Marker {
        /// The log offset after the transaction marker.
        end: Offset,
        /// Whether the marker commits or aborts the transaction.
        marker: TransactionMarker,
        /// The producer whose transaction the marker ends.
        producer: ProducerIdAndEpoch,
    },
    /// A request for the coordinator, from a client or from the node.
    Request {
        /// The token that identifies the request. [`ShardEffect::Reply`] returns it with the reply.
        token: Token,
        /// The request that the coordinator is to handle.
        request: C::Request,
    },
}

/// An action that a [`CoordinatorShard`], the state machine that runs one coordinator on one partition,
/// requests from its caller because it performs no I/O itself.
#[derive(Debug)]
pub enum ShardEffect<C: Coordinator> {
    /// Read the partition's entire log so that the coordinator can rebuild its state. Pass the entries back as
    /// [`ShardInput::Load`], followed by [`ShardInput::LoadFinished`] or [`ShardInput::LoadFailed`].
    Load {
        /// The id of the requested log load. The caller includes it in every input that reports this load's
        /// entries or result.
        load: LoadId,
    },
    /// Append the records as one batch, if the replica is still the leader in `epoch`.
    Append {
        /// The id of the requested append. The caller includes it when it reports the result.
        id: AppendId,
        /// The leader epoch in which the coordinator loaded its state. The records must not be appended in any
        /// other epoch.
        epoch: LeaderEpoch,
        /// The records to append; never empty.
        records: Vec<CoordinatorRecord>,
    },
    /// Send the transaction markers for a commit or abort decision to the given partitions. The decision is
    /// already committed in the coordinator's log.
    SendMarkers(TransactionDecision, Vec<TopicPartition>),
    /// Deliver the reply to a request.
    Reply {
        /// The token of the request to which this is the reply.
        token: Token,
        /// The reply to deliver to the requester.
        reply: C::Reply,
    },
    /// Log a coordinator's event for the operator.
    Event(C::Event),
    /// Log that a record could not be replayed. A malformed record also fails the load.
    ReplayFailed(ReplayError),
}

/// The lifecycle state of one coordinator on one partition of an internal topic.
///
/// - Any state changes to `Loading` when the replica becomes leader in a new epoch, and to `Follower` when it
///   stops leading.
/// - `Loading` changes to `Active` when the load finishes, and to `Failed` after a read error or a malformed
///   record.
/// - `Active` changes to `Loading` when an append fails, or to `Failed` if the previous append also failed and
///   no reply was deferred.
/// - `Failed` changes to `Loading` after the retry backoff.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShardPhase {
    /// The local replica is not the leader. The coordinator rejects all requests with `NOT_COORDINATOR`.
    Follower,
    /// The coordinator is replaying its log, and rejects requests with `COORDINATOR_LOAD_IN_PROGRESS`.
    Loading,
    /// The log could not be loaded, or appends failed repeatedly. The coordinator rejects requests with
    /// `NOT_COORDINATOR`, and reloads after a backoff.
    Failed,
    /// The coordinator has loaded its log and handles requests.
    Active,
}

/// A coordinator's reply that waits until the append `required_append` is committed. If that has not happened
/// by `deadline`, an error reply is sent instead.
#[derive(Debug)]
struct DeferredReply<R> {
    required_append: AppendId,
    deadline: Instant,
    token: Token,
    reply: R,
}

/// The lifecycle state of one coordinator on one partition, with the data of each state. [`ShardPhase`]
/// describes the states and lists the transitions.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "a shard has one role, and it is rarely moved")]
enum ShardState<C: Coordinator> {
    Follower,
    Loading { epoch: LeaderEpoch, load: LoadId, durable: C::Durable },
    Failed { epoch: LeaderEpoch, retry_at: Instant },
    Active(ActiveState<C>),
}

/// The state of a coordinator whose replica leads the partition and that has finished loading the log,
/// including its appends and replies that wait for a commit.
#[derive(Debug)]
struct ActiveState<C: Coordinator> {
    epoch: LeaderEpoch,
    durable: C::Durable,
    volatile: C::Volatile,
    timers: TimerQueue<C::Timer>,
    /// The id of the coordinator's newest append, which may still be queued. Its records are already replayed
    /// into the coordinator's state. Directly after a load, this id stands for the loaded log.
    replayed: AppendId,
    /// The id of the newest append that is entirely below the high watermark.
    committed: AppendId,
    /// The appends that wait until the append in flight has completed, in order. Each entry fits in one batch,
    /// unless it is a single oversized record.
    queue: VecDeque<(AppendId, Vec<CoordinatorRecord>)>,
    in_flight: Option<AppendId>,
    /// The producer of each queued or in-flight append that belongs to a transaction. Such an append is never
    /// merged with another.
    transactional: SortedMap<AppendId, ProducerIdAndEpoch>,
    /// The commit or abort decisions whose markers are sent to the listed partitions once the given append is
    /// committed.
    decisions: VecDeque<(AppendId, TransactionDecision, Vec<TopicPartition>)>,
    /// The appends that are in the log but not committed yet, each with its end offset. The log that the
    /// coordinator has loaded counts as one such append.
    appended: VecDeque<(AppendId, Offset)>,
    /// The replies that wait for a commit, ordered by the append that they require, and therefore also by
    /// deadline.
    deferred_replies: VecDeque<DeferredReply<C::Reply>>,
}

/// The state machine that runs one coordinator on one partition of an internal topic: it loads the log, appends
/// planned records, and defers replies until the records are committed. See the [module](self).
#[derive(Debug)]
pub struct CoordinatorShard<C: Coordinator> {
    coordinator: C,
    config: ShardConfig,
    high_watermark: Offset,
    last_append_id: AppendId,
    last_load_id: LoadId,
    /// Whether the most recent append in the current leader epoch failed.
    has_last_append_failed: bool,
    /// The transaction markers appended in the current leader epoch that the coordinator has not replayed yet,
    /// each with the offset after it. They survive a reload of the log, because the reload may not read as far
    /// as the markers.
    markers: VecDeque<(Offset, TransactionMarker, ProducerIdAndEpoch)>,
    state: ShardState<C>,
}

impl<C: Coordinator> CoordinatorShard<C> {
    /// Creates the state machine that runs `coordinator` on one partition. It rejects requests until it is
    /// notified that the local replica is the leader and has loaded the log.
    pub fn new(coordinator: C, config: ShardConfig) -> Self {
        Self {
            coordinator,
            config,
            high_watermark: Offset::ZERO,
            last_append_id: AppendId(0),
            last_load_id: LoadId(0),
            has_last_append_failed: false,
            markers: VecDeque::new(),
            state: ShardState::Follower,
        }
    }

    /// Updates the coordinator's retention periods, such as that of committed offsets; see
    /// [`Coordinator::update_retention`].
    pub(super) fn update_retention(&mut self, config: &CoordinatorConfig) {
        self.coordinator.update_retention(config);
    }

    /// Returns the coordinator, which holds the settings but none of the state.
    pub const fn coordinator(&self) -> &C {
        &self.coordinator
    }

    /// Returns the coordinator's lifecycle state: follower, loading, failed or active.
    pub fn phase(&self) -> ShardPhase {
        match self.state {
            ShardState::Follower => ShardPhase::Follower,
            ShardState::Loading { .. } => ShardPhase::Loading,
            ShardState::Failed { .. } => ShardPhase::Failed,
            ShardState::Active(_) => ShardPhase::Active,
        }
    }

    /// Returns the coordinator's state that results from replaying its records, including those that are not in
    /// the log yet. Returns `None` unless the replica is the leader and the log is loaded.
    pub fn durable(&self) -> Option<&C::Durable> {
        self.active().map(|active| &active.durable)
    }

    /// Returns the coordinator's in-memory state, which is lost with the leadership. Returns `None` unless the
    /// replica is the leader and the log is loaded.
    pub fn volatile(&self) -> Option<&C::Volatile> {
        self.active().map(|active| &active.volatile)
    }

    /// Returns whether the coordinator has loaded its log and its replayed state matches that log: every record
    /// that it produced is appended (committed or not), and every transaction marker is replayed.
    pub fn is_settled(&self) -> bool {
        self.markers.is_empty() && self.active().is_some_and(|active| active.in_flight.is_none())
    }

    /// Returns the producer to whose transaction a [`ShardEffect::Append`] belongs. Returns `None` if the
    /// append is not transactional, or is no longer queued or in flight.
    pub(crate) fn transactional_producer(&self, append: AppendId) -> Option<ProducerIdAndEpoch> {
        self.active()?.transactional.get(&append).copied()
    }

    /// Returns whether transactional records of the producer are queued or in flight. The producer's marker
    /// must not be appended before those records.
    pub(crate) fn has_pending_append_for(&self, id: ProducerId) -> bool {
        self.active().is_some_and(|active| active.transactional.values().any(|producer| producer.id == id))
    }

    /// Returns whether the log has a transaction marker of the producer `id` that the coordinator has not
    /// replayed yet. Until then, the producer's next transactional writes must be rejected, or the marker would
    /// apply to them too.
    pub(crate) fn has_unreplayed_marker_for(&self, id: ProducerId) -> bool {
        self.markers.iter().any(|(.., producer)| producer.id == id)
    }

    /// Returns the number of replies that wait for the high watermark to advance.
    pub fn deferred_reply_count(&self) -> usize {
        self.active().map_or(0, |active| active.deferred_replies.len())
    }

    /// Returns the number of the coordinator's armed timers; 0 unless it has loaded the log as leader.
    pub fn timer_count(&self) -> usize {
        self.active().map_or(0, |active| active.timers.len())
    }

    /// Checks, for the simulators, that the coordinator's in-memory state matches the state that a reload would
    /// produce, and that no timer is missing ([`Coordinator::audit`]). The simulated reload uses a different
    /// time, so any state derived from the clock shows up as a difference. Succeeds if the coordinator is not
    /// active.
    pub(super) fn audit(&self) -> Result<(), String> {
        let Some(ActiveState { durable, volatile, timers, .. }) = self.active() else { return Ok(()) };
        let now = Now { mono: Instant::ZERO, wall: Timestamp(0) };
        let reloaded = self.coordinator.start(now, durable, &mut CoordinatorPlan::default());
        C::audit(durable, volatile, &reloaded, &|timer| timers.is_armed(timer))
    }

    fn active(&self) -> Option<&ActiveState<C>> {
        match &self.state {
            ShardState::Active(active) => Some(active),
            _ => None,
        }
    }

    fn handle_request(
        &mut self,
        now: Now,
        token: Token,
        request: C::Request,
        out: &mut Outbox<ShardEffect<C>>,
    ) {
        // OF-04: a reply from a partially loaded log could wrongly report that a consumer has no committed
        // offset.
        let is_loaded = guard!(CoordinatorLoaded, matches!(self.state, ShardState::Active(_)));
        let mut plan = CoordinatorPlan {
            epoch: self.leader_epoch().unwrap_or(LeaderEpoch::NONE),
            ..CoordinatorPlan::default()
        };
        let error = match &mut self.state {
            ShardState::Active(ActiveState { volatile, durable, .. }) => {
                self.coordinator.plan(now, volatile, durable, token, request, &mut plan);
                return self.execute_plan(now, plan, out);
            }
            ShardState::Loading { durable, .. } if is_loaded => {
                let mut volatile = self.coordinator.start(now, durable, &mut CoordinatorPlan::default());
                self.coordinator.plan(now, &mut volatile, durable, token, request, &mut plan);
                return plan.replies.into_iter().for_each(|planned| {
                    out.push(ShardEffect::Reply { token: planned.token, reply: planned.reply });
                });
            }
            ShardState::Loading { .. } => ErrorCode::CoordinatorLoadInProgress,
            ShardState::Follower | ShardState::Failed { .. } => ErrorCode::NotCoordinator,
        };
        out.push(ShardEffect::Reply { token, reply: C::reject(request, error) });
    }

    /// Carries out a coordinator's decision: reports its events, updates the timers, replays its records and
    /// queues them for appending, and sends or defers its transaction markers and replies.
    ///
    /// # Panics
    /// Panics if the coordinator is not active, or cannot replay one of its own records.
    fn execute_plan(&mut self, now: Now, plan: CoordinatorPlan<C>, out: &mut Outbox<ShardEffect<C>>) {
        let ShardState::Active(active) = &mut self.state else {
            unreachable!("only an active shard plans");
        };
        for event in plan.events {
            out.push(ShardEffect::Event(event));
        }
        if let Some(delay) = plan.postponement {
            active.timers.postpone(delay);
        }
        for change in plan.timers {
            match change {
                TimerChange::Arm(timer, deadline) => active.timers.arm(timer, deadline),
                TimerChange::Cancel(timer) => active.timers.cancel(&timer),
            }
        }
        for record in &plan.records {
            let replayed = C::replay(&mut active.durable, CoordinatorLogEntry::Record(record, plan.producer));
            assert_eq!(replayed, Ok(()), "a coordinator can replay the records that it planned");
        }
        for records in split_into_batches(plan.records, self.config.append_bytes_max) {
            self.last_append_id.0 += 1;
            active.replayed = self.last_append_id;
            active.queue.push_back((self.last_append_id, records));
            active.transactional.extend(plan.producer.map(|producer| (self.last_append_id, producer)));
        }
        for (decision, partitions) in plan.decisions {
            if guard!(MarkerAfterDecision, active.committed == active.replayed) {
                out.push(ShardEffect::SendMarkers(decision, partitions));
            } else if active.decisions.iter().all(|(_, pending, _)| *pending != decision) {
                active.decisions.push_back((active.replayed, decision, partitions));
            }
        }
        for planned in plan.replies {
            if planned.timing == ReplyTiming::Immediate || active.committed == active.replayed {
                out.push(ShardEffect::Reply { token: planned.token, reply: planned.reply });
            } else {
                active.deferred_replies.push_back(DeferredReply {
                    required_append: active.replayed,
                    deadline: now.mono + self.config.commit_timeout,
                    token: planned.token,
                    reply: planned.reply,
                });
            }
        }
        active.append_next(self.config.append_bytes_max, out);
    }

    fn handle_leadership(&mut self, epoch: Option<LeaderEpoch>, out: &mut Outbox<ShardEffect<C>>) {
        if self.leader_epoch() == epoch {
            return;
        }
        self.drop_state(ErrorCode::NotCoordinator, ErrorCode::NotCoordinator, out);
        self.markers.clear();
        self.has_last_append_failed = false;
        if let Some(epoch) = epoch {
            self.start_load(epoch, out);
        }
    }

    fn start_load(&mut self, epoch: LeaderEpoch, out: &mut Outbox<ShardEffect<C>>) {
        self.last_load_id.0 += 1;
        self.state = ShardState::Loading { epoch, load: self.last_load_id, durable: C::Durable::default() };
        out.push(ShardEffect::Load { load: self.last_load_id });
    }

    fn load_records(
        &mut self,
        now: Now,
        load_id: LoadId,
        records: &[CoordinatorLogEntry],
        out: &mut Outbox<ShardEffect<C>>,
    ) {
        let ShardState::Loading { load, durable, .. } = &mut self.state else { return };
        if !guard!(CoordinatorLoadCurrent, *load == load_id) {
            return;
        }
        for record in records {
            let Err(error) = C::replay(durable, record.as_ref()) else { continue };
            let is_fatal = matches!(error, ReplayError::Malformed(_));
            out.push(ShardEffect::ReplayFailed(error));
            if is_fatal {
                return self.load_failed(now, load_id);
            }
        }
    }

    fn load_finished(&mut self, now: Now, load_id: LoadId, end: Offset, out: &mut Outbox<ShardEffect<C>>) {
        let ShardState::Loading { load, .. } = &self.state else { return };
        if !guard!(CoordinatorLoadCurrent, *load == load_id) {
            return;
        }
        let ShardState::Loading { epoch, durable, .. } =
            std::mem::replace(&mut self.state, ShardState::Follower)
        else {
            unreachable!("matched above");
        };
        // The loaded log counts as an append of its own, because its end may be above the high watermark.
        let committed = self.last_append_id;
        self.last_append_id.0 += 1;
        let mut plan = CoordinatorPlan { epoch, ..CoordinatorPlan::default() };
        let volatile = self.coordinator.start(now, &durable, &mut plan);
        self.state = ShardState::Active(ActiveState {
            epoch,
            durable,
            volatile,
            timers: TimerQueue::default(),
            replayed: self.last_append_id,
            committed,
            queue: VecDeque::new(),
            in_flight: None,
            transactional: SortedMap::new(),
            decisions: VecDeque::new(),
            appended: VecDeque::from([(self.last_append_id, end)]),
            deferred_replies: VecDeque::new(),
        });
        self.advance_commit(out);
        self.execute_plan(now, plan, out);
    }

    fn load_failed(&mut self, now: Now, load_id: LoadId) {
        let ShardState::Loading { epoch, load, .. } = &self.state else { return };
        if *load == load_id {
            self.state =
                ShardState::Failed { epoch: *epoch, retry_at: now.mono + self.config.load_retry_backoff };
        }
    }

    fn handle_appended(&mut self, id: AppendId, end: Offset, out: &mut Outbox<ShardEffect<C>>) {
        let ShardState::Active(active) = &mut self.state else { return };
        // GC-04: the result of an append from before the last load does not apply to the current state.
        if !guard!(CoordinatorAppendCurrent, active.in_flight == Some(id)) {
            return;
        }
        active.in_flight = None;
        self.has_last_append_failed = false;
        active.transactional.remove(&id);
        active.appended.push_back((id, end));
        active.append_next(self.config.append_bytes_max, out);
        self.advance_commit(out);
    }

    fn handle_append_failed(
        &mut self,
        now: Now,
        id: AppendId,
        error: ErrorCode,
        out: &mut Outbox<ShardEffect<C>>,
    ) {
        let ShardState::Active(active) = &self.state else { return };
        if !guard!(CoordinatorAppendCurrent, active.in_flight == Some(id)) {
            return;
        }
        let epoch = active.epoch;
        // Clients back off between retries, but an append that the coordinator initiates itself would follow
        // each load immediately and fail again.
        let should_back_off =
            std::mem::replace(&mut self.has_last_append_failed, true) && active.deferred_replies.is_empty();
        self.drop_state(map_append_error(error), ErrorCode::CoordinatorLoadInProgress, out);
        if should_back_off {
            self.state = ShardState::Failed { epoch, retry_at: now.mono + self.config.load_retry_backoff };
        } else {
            self.start_load(epoch, out);
        }
    }

    /// Processes everything that the high watermark has committed: replays the committed transaction markers of
    /// this log, and sends the replies and the outgoing transaction markers that waited for a commit.
    fn advance_commit(&mut self, out: &mut Outbox<ShardEffect<C>>) {
        let ShardState::Active(active) = &mut self.state else { return };
        while let Some((id, end)) = active.appended.front()
            && *end <= self.high_watermark
        {
            active.committed = *id;
            active.appended.pop_front();
        }
        while let Some((_, marker, producer)) = self.markers.pop_front_if(|(end, ..)| {
            *end <= planted!(MarkerApplied, self.high_watermark.plus(-1), self.high_watermark)
        }) {
            let replayed = C::replay(&mut active.durable, CoordinatorLogEntry::Marker(marker, producer));
            assert_eq!(replayed, Ok(()), "replaying a marker cannot fail");
        }
        while let Some((_, decision, partitions)) =
            active.decisions.pop_front_if(|(required_append, ..)| *required_append <= active.committed)
        {
            out.push(ShardEffect::SendMarkers(decision, partitions));
        }
        while let Some(deferred) = active.deferred_replies.front()
            && deferred.required_append <= active.committed
        {
            let deferred = active.deferred_replies.pop_front().expect("the queue is not empty");
            out.push(ShardEffect::Reply { token: deferred.token, reply: deferred.reply });
        }
    }

    /// Drops the coordinator's state and returns to the follower state. Replies that wait for a commit fail
    /// with `deferred_error`. Requests that wait inside the coordinator, such as a JoinGroup during a
    /// rebalance, fail with `waiting_error`.
    fn drop_state(
        &mut self,
        deferred_error: ErrorCode,
        waiting_error: ErrorCode,
        out: &mut Outbox<ShardEffect<C>>,
    ) {
        let ShardState::Active(active) = std::mem::replace(&mut self.state, ShardState::Follower) else {
            return;
        };
        for deferred in active.deferred_replies {
            out.push(ShardEffect::Reply {
                token: deferred.token,
                reply: C::fail(deferred.reply, deferred_error),
            });
        }
        for (token, reply) in C::abandon(active.volatile, waiting_error) {
            out.push(ShardEffect::Reply { token, reply });
        }
    }

    /// Returns the leader epoch of the local replica, whether or not the log is loaded. Returns `None` if the
    /// replica is not the leader.
    pub fn leader_epoch(&self) -> Option<LeaderEpoch> {
        match &self.state {
            ShardState::Follower => None,
            ShardState::Loading { epoch, .. } | ShardState::Failed { epoch, .. } => Some(*epoch),
            ShardState::Active(active) => Some(active.epoch),
        }
    }
}

impl<C: Coordinator> ActiveState<C> {
    /// Requests the next queued append of coordinator records, unless an append is in flight or the queue is
    /// empty. Merges consecutive non-transactional appends while they fit in `bytes_max`; the merged append
    /// takes the last id.
    fn append_next(&mut self, bytes_max: usize, out: &mut Outbox<ShardEffect<C>>) {
        if self.in_flight.is_some() {
            return;
        }
        let Some((mut id, mut records)) = self.queue.pop_front() else { return };
        let mut bytes = batch_bytes(&records);
        while let Some((next, next_records)) = self.queue.front() {
            bytes += next_records.iter().map(CoordinatorRecord::encoded_size_max).sum::<usize>();
            if bytes > bytes_max
                || self.transactional.contains_key(&id)
                || self.transactional.contains_key(next)
            {
                break;
            }
            let (next, next_records) = self.queue.pop_front().expect("the queue is not empty");
            records.extend(next_records);
            id = next;
        }
        self.in_flight = Some(id);
        out.push(ShardEffect::Append { id, epoch: self.epoch, records });
    }
}

impl<C: Coordinator> CoordinatorShard<C> {
    /// Processes expired deadlines: retries a failed load, fires the coordinator's timers, and fails replies
    /// whose commit timed out. Timers that expire old data use `ageing_time`, a wall-clock time that is
    /// protected against clock jumps ([`crate::ageing`]).
    pub(super) fn handle_timeout_with_ageing(
        &mut self,
        now: Now,
        ageing_time: Timestamp,
        out: &mut Outbox<ShardEffect<C>>,
    ) {
        if let ShardState::Failed { epoch, retry_at } = self.state
            && retry_at <= now.mono
        {
            self.start_load(epoch, out);
        }
        // The loop is bounded, so a timer that is re-armed for the current instant cannot make it spin; that
        // timer waits for the next call.
        for _ in 0..self.timer_count() {
            let ShardState::Active(active) = &mut self.state else { break };
            let Some(timer) = active.timers.pop_due(now.mono) else { break };
            let mut plan = CoordinatorPlan { epoch: active.epoch, ..CoordinatorPlan::default() };
            let timer_now =
                if C::is_expiration_timer(&timer) { Now { wall: ageing_time, ..now } } else { now };
            self.coordinator.plan_timeout(timer_now, &mut active.volatile, &active.durable, timer, &mut plan);
            self.execute_plan(now, plan, out);
        }
        while let ShardState::Active(active) = &mut self.state
            && active.deferred_replies.front().is_some_and(|deferred| deferred.deadline <= now.mono)
        {
            let deferred = active.deferred_replies.pop_front().expect("the queue is not empty");
            // As in Kafka, the append counts as REQUEST_TIMED_OUT; the records may still be committed later.
            let reply = C::fail(deferred.reply, map_append_error(ErrorCode::RequestTimedOut));
            out.push(ShardEffect::Reply { token: deferred.token, reply });
        }
    }
}

impl<C: Coordinator> Machine for CoordinatorShard<C> {
    type Input = ShardInput<C>;
    type Effect = ShardEffect<C>;

    fn handle(&mut self, now: Now, input: ShardInput<C>, out: &mut Outbox<ShardEffect<C>>) {
        match input {
            ShardInput::Leadership(epoch) => self.handle_leadership(epoch, out),
            ShardInput::Load { load, records } => self.load_records(now, load, &records, out),
            ShardInput::LoadFinished { load, end } => self.load_finished(now, load, end, out),
            ShardInput::LoadFailed { load } => self.load_failed(now, load),
            ShardInput::Appended { id, end } => self.handle_appended(id, end, out),
            ShardInput::AppendFailed { id, error } => self.handle_append_failed(now, id, error, out),
            ShardInput::HighWatermark(offset) => {
                self.high_watermark = offset;
                self.advance_commit(out);
            }
            ShardInput::Marker { end, marker, producer } => self.markers.push_back((end, marker, producer)),
            ShardInput::Request { token, request } => self.handle_request(now, token, request, out),
        }
    }

    fn handle_timeout(&mut self, now: Now, out: &mut Outbox<ShardEffect<C>>) {
        self.handle_timeout_with_ageing(now, now.wall, out);
    }

    fn next_timeout(&self) -> Option<Instant> {
        match &self.state {
            ShardState::Follower | ShardState::Loading { .. } => None,
            ShardState::Failed { retry_at, .. } => Some(*retry_at),
            ShardState::Active(active) => {
                let deferred = active.deferred_replies.front().map(|deferred| deferred.deadline);
                active.timers.next_deadline().into_iter().chain(deferred).min()
            }
        }
    }

    fn assert_invariants(&self) {
        let ShardState::Active(active) = &self.state else { return };
        active.timers.assert_invariants();
        assert!(active.committed <= active.replayed, "no append is committed before it is planned");
        assert!(
            active.queue.is_empty() || active.in_flight.is_some(),
            "queued records imply an append in flight"
        );
        assert!(
            active.deferred_replies.iter().all(|deferred| deferred.required_append > active.committed),
            "every deferred reply waits for an uncommitted append"
        );
        assert!(
            active.deferred_replies.iter().is_sorted_by_key(|deferred| deferred.required_append),
            "deferred replies are ordered by append"
        );
        assert!(
            active.appended.iter().is_sorted_by_key(|(_, end)| *end),
            "appends are ordered by end offset"
        );
        assert!(
            active.appended.iter().all(|(_, end)| *end > self.high_watermark),
            "committed appends are processed immediately"
        );
        self.coordinator.assert_invariants(&active.volatile, &active.durable);
    }
}

/// Splits a coordinator's records into batches of at most `bytes_max` bytes; a single larger record gets a
/// batch of its own. Coordinators reject requests whose records must be atomic and do not fit, so only long
/// lists of tombstones are split.
fn split_into_batches(records: Vec<CoordinatorRecord>, bytes_max: usize) -> Vec<Vec<CoordinatorRecord>> {
    let mut batches: Vec<Vec<CoordinatorRecord>> = Vec::new();
    let mut bytes = 0;
    for record in records {
        bytes += record.encoded_size_max();
        match batches.last_mut() {
            Some(batch) if bytes <= bytes_max => batch.push(record),
            _ => {
                bytes = batch_bytes([&record]);
                batches.push(vec![record]);
            }
        }
    }
    batches
}

/// Maps the error of a failed append to an error that all clients retry. The error goes to every request that
/// waits, including those of other groups and producers, so it must not blame the request. A request that caused
/// the failure, such as an offset commit of a fenced producer, is rejected with its own error on the retry.
const fn map_append_error(error: ErrorCode) -> ErrorCode {
    match error {
        ErrorCode::NotLeaderOrFollower | ErrorCode::KafkaStorageError | ErrorCode::FencedLeaderEpoch => {
            ErrorCode::NotCoordinator
        }
        _ => ErrorCode::CoordinatorNotAvailable,
    }
}
