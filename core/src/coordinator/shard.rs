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
//! The shard contains no group logic and does not encode batches: its records are keys and values, and the
//! shell reports their offsets. [`ShardPhase`] lists the states and transitions.

use std::collections::VecDeque;
use std::time::Duration;

use highwater_protocol::ErrorCode;

use super::timers::Timers;
use super::transaction::Decision;
use super::{
    Coordinator, CoordinatorConfig, Logged, Plan, Producer, Record, ReplayError, ReplyWhen, TimerChange,
    batch_bytes,
};
use crate::batch::Marker;
use crate::ids::{LeaderEpoch, Offset, ProducerId, Token, TopicPartition};
use crate::machine::{Machine, Outbox};
use crate::sorted::SortedMap;
use crate::time::{Instant, Now, Timestamp};
use crate::{guard, planted};

/// Identifies an append of one shard. Ids increase across leader epochs, so the shard can recognize a late
/// result of an older append.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct AppendId(pub u64);

/// Identifies one load of the log by a shard. Ids increase across leader epochs, so the shard can ignore the
/// input of an outdated load.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LoadId(pub u64);

/// The timeouts and size limit of a coordinator shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardConfig {
    /// How long a reply may wait for its records to be committed (`offsets.commit.timeout.ms`).
    pub commit_timeout: Duration,
    /// The delay before the shard reloads the log after a failed load or repeatedly failed appends.
    pub load_retry: Duration,
    /// The maximum size of one appended batch: the internal topic's `max.message.bytes`.
    pub append_bytes_max: usize,
}

impl Default for ShardConfig {
    fn default() -> Self {
        Self {
            commit_timeout: Duration::from_millis(5000),
            load_retry: Duration::from_millis(1000),
            append_bytes_max: 1_048_588,
        }
    }
}

/// An input to a [`CoordinatorShard`].
#[derive(Debug)]
pub enum Input<C: Coordinator> {
    /// The epoch in which the local replica leads the partition, or `None` if it is not the leader. The shell
    /// sends this input after each step of the replica, so that the coordinator leads exactly as long as the
    /// replica and never outlives its log. Every append is bound to the epoch.
    Leads(Option<LeaderEpoch>),
    /// The next entries of the log, in log order, in response to [`ShardEffect::Load`]. One load may deliver
    /// any number of these inputs.
    Load {
        /// The id of the load to which the entries belong.
        load: LoadId,
        /// The records and transaction markers read from the log.
        records: Vec<Logged>,
    },
    /// The load has delivered all entries up to the end of the log.
    LoadFinished {
        /// The id of the finished load.
        load: LoadId,
        /// The log end offset. The loaded state is committed once the high watermark reaches this offset.
        end: Offset,
    },
    /// The load failed because the log could not be read.
    LoadFailed {
        /// The id of the failed load.
        load: LoadId,
    },
    /// A requested append has been written to the log; it may not be committed yet.
    Appended {
        id: AppendId,
        /// The offset after the last appended record.
        end: Offset,
    },
    /// A requested append failed, or its outcome is unknown.
    AppendFailed {
        id: AppendId,
        /// The error that the replica returned for the append.
        error: ErrorCode,
    },
    /// The partition's high watermark has moved to the given offset.
    HighWatermark(Offset),
    /// The replica has appended a transaction marker. The shard replays the marker once it is committed,
    /// possibly after later records. Those records belong to other producers, so the order does not matter.
    Marker {
        /// The offset after the marker.
        end: Offset,
        /// Whether the marker commits or aborts the transaction.
        marker: Marker,
        /// The producer whose transaction the marker ends.
        producer: Producer,
    },
    /// A request for the coordinator, from a client or from the node.
    Request {
        /// The token that identifies the request. [`ShardEffect::Reply`] returns it with the reply.
        token: Token,
        /// The request that the coordinator is to handle.
        request: C::Request,
    },
}

/// An action that a [`CoordinatorShard`] requests from its shell.
#[derive(Debug)]
pub enum Effect<C: Coordinator> {
    /// Read the partition's entire log, and pass the entries to the shard as [`ShardInput::Load`].
    Load {
        /// The id of the load, which the shell includes in every input for this load.
        load: LoadId,
    },
    /// Append the records as one batch, if the replica is still the leader in `epoch`.
    Append {
        /// The id of the append, which the shell includes when it reports the result.
        id: AppendId,
        /// The leader epoch in which the shard loaded its state.
        epoch: LeaderEpoch,
        /// The records to append; never empty.
        records: Vec<Record>,
    },
    /// Send the transaction markers for a commit or abort decision to the given partitions. The decision is
    /// already committed in the coordinator's log.
    Markers(Decision, Vec<TopicPartition>),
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

/// The lifecycle state of a coordinator shard.
///
/// - Any state changes to `Loading` when the replica becomes leader in a new epoch, and to `Follower` when it
///   stops leading.
/// - `Loading` changes to `Active` when the load finishes, and to `Failed` after a read error or a malformed
///   record.
/// - `Active` changes to `Loading` when an append fails, or to `Failed` if the previous append also failed and
///   no reply was deferred.
/// - `Failed` changes to `Loading` after the retry backoff.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The replica is not the leader. The shard rejects all requests with `NOT_COORDINATOR`.
    Follower,
    /// The shard is replaying the log, and rejects requests with `COORDINATOR_LOAD_IN_PROGRESS`.
    Loading,
    /// The log could not be loaded, or appends failed repeatedly. The shard rejects requests with
    /// `NOT_COORDINATOR`, and reloads after a backoff.
    Failed,
    /// The shard has loaded the log and handles requests.
    Active,
}

/// A reply that waits until the append `required_append` is committed, and fails at `deadline`.
#[derive(Debug)]
struct Held<R> {
    needs: AppendId,
    deadline: Instant,
    token: Token,
    reply: R,
}

/// The lifecycle state of a shard, with the data of each state. [`ShardPhase`] lists the transitions.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "a shard has one role, and it is rarely moved")]
enum Role<C: Coordinator> {
    Follower,
    Loading { epoch: LeaderEpoch, load: LoadId, durable: C::Durable },
    Failed { epoch: LeaderEpoch, retry_at: Instant },
    Active(Active<C>),
}

/// The state of a shard that leads its partition and has finished loading the log.
#[derive(Debug)]
struct Active<C: Coordinator> {
    epoch: LeaderEpoch,
    durable: C::Durable,
    volatile: C::Volatile,
    timers: Timers<C::Timer>,
    /// The id of the newest planned append. Its records are already replayed into the durable state.
    replayed: AppendId,
    /// The id of the newest append that is entirely below the high watermark.
    committed: AppendId,
    /// The planned appends that have not been requested from the shell yet. Each entry fits in one batch.
    queue: VecDeque<(AppendId, Vec<Record>)>,
    in_flight: Option<AppendId>,
    /// The producer of each queued or in-flight append that belongs to a transaction. Such an append is never
    /// merged with another.
    transactional: SortedMap<AppendId, Producer>,
    /// The commit or abort decisions whose markers are sent to the listed partitions once the given append is
    /// committed.
    decisions: VecDeque<(AppendId, Decision, Vec<TopicPartition>)>,
    /// The appends that are in the log but not committed yet, each with its end offset.
    appended: VecDeque<(AppendId, Offset)>,
    /// The replies that wait for a commit, ordered by the append that they require, and therefore also by
    /// deadline.
    held: VecDeque<Held<C::Reply>>,
}

/// The state machine that runs one coordinator on one partition of an internal topic: it loads the log, appends
/// planned records, and defers replies until the records are committed. See the [module](self).
#[derive(Debug)]
pub struct CoordinatorShard<C: Coordinator> {
    coordinator: C,
    config: ShardConfig,
    high_watermark: Offset,
    append_last: AppendId,
    load_last: LoadId,
    /// Whether the most recent append in the current leader epoch failed.
    is_refused: bool,
    /// The transaction markers appended in the current leader epoch that are not replayed yet, each with its
    /// end offset. They survive a reload, because the reload may not read as far as the markers.
    markers: VecDeque<(Offset, Marker, Producer)>,
    role: Role<C>,
}

impl<C: Coordinator> CoordinatorShard<C> {
    /// Creates a shard in the follower state.
    pub fn new(coordinator: C, config: ShardConfig) -> Self {
        Self {
            coordinator,
            config,
            high_watermark: Offset::ZERO,
            append_last: AppendId(0),
            load_last: LoadId(0),
            is_refused: false,
            markers: VecDeque::new(),
            role: Role::Follower,
        }
    }

    /// Passes new retention periods to the coordinator; see [`Coordinator::update_retention`].
    pub(super) fn follow_retention(&mut self, config: &CoordinatorConfig) {
        self.coordinator.follow_retention(config);
    }

    /// Returns the shard's lifecycle state.
    pub fn phase(&self) -> Phase {
        match self.role {
            Role::Follower => Phase::Follower,
            Role::Loading { .. } => Phase::Loading,
            Role::Failed { .. } => Phase::Failed,
            Role::Active(_) => Phase::Active,
        }
    }

    /// Returns the durable state, including planned records that are not in the log yet. Returns `None` unless
    /// the shard is active.
    pub fn durable(&self) -> Option<&C::Durable> {
        self.active().map(|active| &active.durable)
    }

    /// Returns the coordinator's in-memory state, which is lost with the leadership. Returns `None` unless the
    /// shard is active.
    pub fn volatile(&self) -> Option<&C::Volatile> {
        self.active().map(|active| &active.volatile)
    }

    /// Returns whether the shard is active and its durable state matches the log: every planned record is
    /// appended (committed or not), and every marker is replayed.
    pub fn is_settled(&self) -> bool {
        self.markers.is_empty() && self.active().is_some_and(|active| active.in_flight.is_none())
    }

    /// Returns the producer to whose transaction a [`ShardEffect::Append`] belongs, or `None` if the append is
    /// not transactional.
    pub(crate) fn producer_of(&self, append: AppendId) -> Option<Producer> {
        self.active()?.transactional.get(&append).copied()
    }

    /// Returns whether transactional records of the producer are queued or in flight. The producer's marker
    /// must not be appended before those records.
    pub(crate) fn appends_for(&self, id: ProducerId) -> bool {
        self.active().is_some_and(|active| active.transactional.values().any(|producer| producer.id == id))
    }

    /// Returns whether a marker of the producer has not been replayed yet. The producer's next records must
    /// wait until it is.
    pub(crate) fn awaits_marker_of(&self, id: ProducerId) -> bool {
        self.markers.iter().any(|(.., producer)| producer.id == id)
    }

    /// Returns the number of replies that wait for the high watermark to advance.
    pub fn held_len(&self) -> usize {
        self.active().map_or(0, |active| active.held.len())
    }

    /// Returns the number of armed timers.
    pub fn timers_len(&self) -> usize {
        self.active().map_or(0, |active| active.timers.len())
    }

    /// Calls [`Coordinator::audit`] with the volatile state that a reload would produce. The simulated reload
    /// uses a different time, so any state derived from the clock shows up as a difference.
    pub(super) fn audit(&self) -> Result<(), String> {
        let Some(Active { durable, volatile, timers, .. }) = self.active() else { return Ok(()) };
        let now = Now { mono: Instant::ZERO, wall: Timestamp(0) };
        let reloaded = self.coordinator.start(now, durable, &mut Plan::default());
        C::audit(durable, volatile, &reloaded, &|timer| timers.is_armed(timer))
    }

    fn active(&self) -> Option<&Active<C>> {
        match &self.role {
            Role::Active(active) => Some(active),
            _ => None,
        }
    }

    fn request(&mut self, now: Now, token: Token, request: C::Request, out: &mut Outbox<Effect<C>>) {
        // OF-04: a reply from a partially loaded log could wrongly report that a consumer has no committed
        // offset.
        let loaded = guard!(CoordinatorLoaded, matches!(self.role, Role::Active(_)));
        let mut plan = Plan { epoch: self.leads_in().unwrap_or(LeaderEpoch::NONE), ..Plan::default() };
        let error = match &mut self.role {
            Role::Active(Active { volatile, durable, .. }) => {
                self.coordinator.plan(now, volatile, durable, token, request, &mut plan);
                return self.carry_out(now, plan, out);
            }
            Role::Loading { durable, .. } if loaded => {
                let mut volatile = self.coordinator.start(now, durable, &mut Plan::default());
                self.coordinator.plan(now, &mut volatile, durable, token, request, &mut plan);
                return plan.replies.into_iter().for_each(|planned| {
                    out.push(Effect::Reply { token: planned.token, reply: planned.reply });
                });
            }
            Role::Loading { .. } => ErrorCode::CoordinatorLoadInProgress,
            Role::Follower | Role::Failed { .. } => ErrorCode::NotCoordinator,
        };
        out.push(Effect::Reply { token, reply: C::refuse(request, error) });
    }

    /// Executes a plan: updates the timers, replays and queues the records, and sends or defers the markers and
    /// replies.
    fn carry_out(&mut self, now: Now, plan: Plan<C>, out: &mut Outbox<Effect<C>>) {
        let Role::Active(active) = &mut self.role else {
            unreachable!("only an active shard plans");
        };
        for event in plan.events {
            out.push(Effect::Event(event));
        }
        if let Some(by) = plan.postponement {
            active.timers.postpone(by);
        }
        for change in plan.timers {
            match change {
                TimerChange::Arm(timer, at) => active.timers.arm(timer, at),
                TimerChange::Cancel(timer) => active.timers.cancel(&timer),
            }
        }
        for record in &plan.records {
            let replayed = C::replay(&mut active.durable, Logged::Record(record, plan.producer));
            assert_eq!(replayed, Ok(()), "a coordinator can replay the records that it planned");
        }
        for records in split(plan.records, self.config.append_bytes_max) {
            self.append_last.0 += 1;
            active.replayed = self.append_last;
            active.queue.push_back((self.append_last, records));
            active.transactional.extend(plan.producer.map(|producer| (self.append_last, producer)));
        }
        for (decision, partitions) in plan.decisions {
            if guard!(MarkerAfterDecision, active.committed == active.replayed) {
                out.push(Effect::Markers(decision, partitions));
            } else if active.decisions.iter().all(|(_, waiting, _)| *waiting != decision) {
                active.decisions.push_back((active.replayed, decision, partitions));
            }
        }
        for planned in plan.replies {
            if planned.when == ReplyWhen::Now || active.committed == active.replayed {
                out.push(Effect::Reply { token: planned.token, reply: planned.reply });
            } else {
                active.held.push_back(Held {
                    needs: active.replayed,
                    deadline: now.mono + self.config.commit_timeout,
                    token: planned.token,
                    reply: planned.reply,
                });
            }
        }
        active.append_next(self.config.append_bytes_max, out);
    }

    fn leads(&mut self, epoch: Option<LeaderEpoch>, out: &mut Outbox<Effect<C>>) {
        if self.leads_in() == epoch {
            return;
        }
        self.drop_state(ErrorCode::NotCoordinator, ErrorCode::NotCoordinator, out);
        self.markers.clear();
        self.is_refused = false;
        if let Some(epoch) = epoch {
            self.load(epoch, out);
        }
    }

    fn load(&mut self, epoch: LeaderEpoch, out: &mut Outbox<Effect<C>>) {
        self.load_last.0 += 1;
        self.role = Role::Loading { epoch, load: self.load_last, durable: C::Durable::default() };
        out.push(Effect::Load { load: self.load_last });
    }

    fn load_records(&mut self, now: Now, of: LoadId, records: &[Logged], out: &mut Outbox<Effect<C>>) {
        let Role::Loading { load, durable, .. } = &mut self.role else { return };
        if !guard!(CoordinatorLoadCurrent, *load == of) {
            return;
        }
        for record in records {
            let Err(error) = C::replay(durable, record.as_ref()) else { continue };
            let fatal = matches!(error, ReplayError::Malformed(_));
            out.push(Effect::ReplayFailed(error));
            if fatal {
                return self.load_failed(now, of);
            }
        }
    }

    fn load_finished(&mut self, now: Now, of: LoadId, end: Offset, out: &mut Outbox<Effect<C>>) {
        let Role::Loading { load, .. } = &self.role else { return };
        if !guard!(CoordinatorLoadCurrent, *load == of) {
            return;
        }
        let Role::Loading { epoch, durable, .. } = std::mem::replace(&mut self.role, Role::Follower) else {
            unreachable!("matched above");
        };
        // The loaded log counts as an append of its own, because its end may be above the high watermark.
        let committed = self.append_last;
        self.append_last.0 += 1;
        let mut plan = Plan { epoch, ..Plan::default() };
        let volatile = self.coordinator.start(now, &durable, &mut plan);
        self.role = Role::Active(Active {
            epoch,
            durable,
            volatile,
            timers: Timers::default(),
            replayed: self.append_last,
            committed,
            queue: VecDeque::new(),
            in_flight: None,
            transactional: SortedMap::new(),
            decisions: VecDeque::new(),
            appended: VecDeque::from([(self.append_last, end)]),
            held: VecDeque::new(),
        });
        self.commit(out);
        self.carry_out(now, plan, out);
    }

    fn load_failed(&mut self, now: Now, of: LoadId) {
        let Role::Loading { epoch, load, .. } = &self.role else { return };
        if *load == of {
            self.role = Role::Failed { epoch: *epoch, retry_at: now.mono + self.config.load_retry };
        }
    }

    fn appended(&mut self, id: AppendId, end: Offset, out: &mut Outbox<Effect<C>>) {
        let Role::Active(active) = &mut self.role else { return };
        // GC-04: the result of an append from before the last load does not apply to the current state.
        if !guard!(CoordinatorAppendCurrent, active.in_flight == Some(id)) {
            return;
        }
        active.in_flight = None;
        self.is_refused = false;
        active.transactional.remove(&id);
        active.appended.push_back((id, end));
        active.append_next(self.config.append_bytes_max, out);
        self.commit(out);
    }

    fn append_failed(&mut self, now: Now, id: AppendId, error: ErrorCode, out: &mut Outbox<Effect<C>>) {
        let Role::Active(active) = &self.role else { return };
        if !guard!(CoordinatorAppendCurrent, active.in_flight == Some(id)) {
            return;
        }
        let epoch = active.epoch;
        // Clients back off between retries, but an append that the coordinator initiates itself would follow
        // each load immediately and fail again.
        let pauses = std::mem::replace(&mut self.is_refused, true) && active.held.is_empty();
        self.drop_state(append_error(error), ErrorCode::CoordinatorLoadInProgress, out);
        if pauses {
            self.role = Role::Failed { epoch, retry_at: now.mono + self.config.load_retry };
        } else {
            self.load(epoch, out);
        }
    }

    /// Processes everything that the high watermark has committed: replays markers from the log, and releases
    /// the marker decisions and replies that waited for a commit.
    fn commit(&mut self, out: &mut Outbox<Effect<C>>) {
        let Role::Active(active) = &mut self.role else { return };
        while let Some((id, end)) = active.appended.front()
            && *end <= self.high_watermark
        {
            active.committed = *id;
            active.appended.pop_front();
        }
        while let Some((_, marker, producer)) = self.markers.pop_front_if(|(end, ..)| {
            *end <= planted!(MarkerApplied, self.high_watermark.plus(-1), self.high_watermark)
        }) {
            let replayed = C::replay(&mut active.durable, Logged::Marker(marker, producer));
            assert_eq!(replayed, Ok(()), "replaying a marker cannot fail");
        }
        while let Some((_, decision, partitions)) =
            active.decisions.pop_front_if(|(needs, ..)| *needs <= active.committed)
        {
            out.push(Effect::Markers(decision, partitions));
        }
        while let Some(held) = active.held.front()
            && held.needs <= active.committed
        {
            let held = active.held.pop_front().expect("the queue is not empty");
            out.push(Effect::Reply { token: held.token, reply: held.reply });
        }
    }

    /// Resets the shard to the follower state. If it was active, deferred replies fail with `deferred_error`,
    /// and requests that wait in the volatile state fail with `waiting_error`.
    fn drop_state(&mut self, held_error: ErrorCode, waiting_error: ErrorCode, out: &mut Outbox<Effect<C>>) {
        let Role::Active(active) = std::mem::replace(&mut self.role, Role::Follower) else { return };
        for held in active.held {
            out.push(Effect::Reply { token: held.token, reply: C::fail(held.reply, held_error) });
        }
        for (token, reply) in C::abandon(active.volatile, waiting_error) {
            out.push(Effect::Reply { token, reply });
        }
    }

    /// Returns the leader epoch of the local replica, whether or not the log is loaded. Returns `None` if the
    /// replica is not the leader.
    pub fn leads_in(&self) -> Option<LeaderEpoch> {
        match &self.role {
            Role::Follower => None,
            Role::Loading { epoch, .. } | Role::Failed { epoch, .. } => Some(*epoch),
            Role::Active(active) => Some(active.epoch),
        }
    }
}

impl<C: Coordinator> Active<C> {
    /// Requests the next append unless one is in flight. Merges as many queued non-transactional entries as fit
    /// in one batch.
    fn append_next(&mut self, bytes_max: usize, out: &mut Outbox<Effect<C>>) {
        if self.in_flight.is_some() {
            return;
        }
        let Some((mut id, mut records)) = self.queue.pop_front() else { return };
        let mut bytes = batch_bytes(&records);
        while let Some((next, more)) = self.queue.front() {
            bytes += more.iter().map(Record::bytes).sum::<usize>();
            if bytes > bytes_max
                || self.transactional.contains_key(&id)
                || self.transactional.contains_key(next)
            {
                break;
            }
            let (next, more) = self.queue.pop_front().expect("the queue is not empty");
            records.extend(more);
            id = next;
        }
        self.in_flight = Some(id);
        out.push(Effect::Append { id, epoch: self.epoch, records });
    }
}

impl<C: Coordinator> CoordinatorShard<C> {
    /// Handles expired deadlines like [`Machine::handle_timeout`], but expires old data by `ageing_time`
    /// instead of the wall clock ([`crate::ageing`]).
    pub(super) fn time_out(&mut self, now: Now, ageing_time: Timestamp, out: &mut Outbox<Effect<C>>) {
        if let Role::Failed { epoch, retry_at } = self.role
            && retry_at <= now.mono
        {
            self.load(epoch, out);
        }
        // The loop is bounded, so a timer that is re-armed for the current instant cannot make it spin; that
        // timer waits for the next call.
        for _ in 0..self.timers_len() {
            let Role::Active(active) = &mut self.role else { break };
            let Some(timer) = active.timers.pop_due(now.mono) else { break };
            let mut plan = Plan { epoch: active.epoch, ..Plan::default() };
            let told = if C::expires(&timer) { Now { wall: ageing_time, ..now } } else { now };
            self.coordinator.plan_timeout(told, &mut active.volatile, &active.durable, timer, &mut plan);
            self.carry_out(now, plan, out);
        }
        while let Role::Active(active) = &mut self.role
            && active.held.front().is_some_and(|held| held.deadline <= now.mono)
        {
            let held = active.held.pop_front().expect("the queue is not empty");
            // As in Kafka, the append counts as REQUEST_TIMED_OUT; the records may still be committed later.
            let reply = C::fail(held.reply, append_error(ErrorCode::RequestTimedOut));
            out.push(Effect::Reply { token: held.token, reply });
        }
    }
}

impl<C: Coordinator> Machine for CoordinatorShard<C> {
    type Input = Input<C>;
    type Effect = Effect<C>;

    fn handle(&mut self, now: Now, input: Input<C>, out: &mut Outbox<Effect<C>>) {
        match input {
            Input::Leads(epoch) => self.leads(epoch, out),
            Input::Load { load, records } => self.load_records(now, load, &records, out),
            Input::LoadFinished { load, end } => self.load_finished(now, load, end, out),
            Input::LoadFailed { load } => self.load_failed(now, load),
            Input::Appended { id, end } => self.appended(id, end, out),
            Input::AppendFailed { id, error } => self.append_failed(now, id, error, out),
            Input::HighWatermark(offset) => {
                self.high_watermark = offset;
                self.commit(out);
            }
            Input::Marker { end, marker, producer } => self.markers.push_back((end, marker, producer)),
            Input::Request { token, request } => self.request(now, token, request, out),
        }
    }

    fn handle_timeout(&mut self, now: Now, out: &mut Outbox<Effect<C>>) {
        self.time_out(now, now.wall, out);
    }

    fn next_timeout(&self) -> Option<Instant> {
        match &self.role {
            Role::Follower | Role::Loading { .. } => None,
            Role::Failed { retry_at, .. } => Some(*retry_at),
            Role::Active(active) => {
                let held = active.held.front().map(|held| held.deadline);
                active.timers.next().into_iter().chain(held).min()
            }
        }
    }

    fn assert_invariants(&self) {
        let Role::Active(active) = &self.role else { return };
        active.timers.assert_invariants();
        assert!(active.committed <= active.replayed, "nothing is committed that was not decided");
        assert!(active.queue.is_empty() || active.in_flight.is_some(), "queued records imply an append in flight");
        assert!(active.held.iter().all(|held| held.needs > active.committed), "every deferred reply waits for an uncommitted append");
        assert!(active.held.iter().is_sorted_by_key(|held| held.needs), "deferred replies are ordered by append");
        assert!(active.appended.iter().is_sorted_by_key(|(_, end)| *end), "appends are ordered by end offset");
        assert!(
            active.appended.iter().all(|(_, end)| *end > self.high_watermark),
            "committed appends are processed immediately"
        );
        self.coordinator.assert_invariants(&active.volatile, &active.durable);
    }
}

/// Splits a plan's records into batches of at most `bytes_max` bytes. Coordinators reject requests whose
/// records must be atomic and do not fit, so only long lists of tombstones are split.
fn split(records: Vec<Record>, bytes_max: usize) -> Vec<Vec<Record>> {
    let mut batches: Vec<Vec<Record>> = Vec::new();
    let mut bytes = 0;
    for record in records {
        bytes += record.bytes();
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

/// Maps the error of a failed append to the error that clients receive, as Kafka does for all coordinator
/// requests.
fn append_error(error: ErrorCode) -> ErrorCode {
    match error {
        ErrorCode::UnknownTopicOrPartition
        | ErrorCode::NotEnoughReplicas
        | ErrorCode::NotEnoughReplicasAfterAppend
        | ErrorCode::RequestTimedOut => ErrorCode::CoordinatorNotAvailable,
        ErrorCode::NotLeaderOrFollower | ErrorCode::KafkaStorageError | ErrorCode::FencedLeaderEpoch => {
            ErrorCode::NotCoordinator
        }
        ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge | ErrorCode::InvalidFetchSize => {
            ErrorCode::UnknownServerError
        }
        other => other,
    }
}
