//! Serves the share group on the partitions that a simulated node leads. Runs a production `ShareCell`, the
//! leader's state of one share partition, for each of them, and routes its requests to the share coordinator.
//!
//! The group has no dead-letter topic; the full-node driver covers dead letters.

use super::cell::{PartitionCells, SimPartitionCell, SimPartitionWaiter, coordinate};
use super::config::NodeConfig;
use super::sim_log::StoredBatch;
use super::step_context::broker_of;
use super::tiering::ColdReader;
use crate::direct::env::{LocalTask, SimEnv};
use crate::direct::message::{
    ClientRequestId, NodeTimer, SharePartitionOwner, ShareRequest, SimMessage, SimResponse,
};
use crate::direct::queue::{MILLI, SimTime};
use crate::direct::run::MAIN_TOPIC;
use highwater_core::cell::{
    self, RecordSource, ShareCellStatus, ShareClaimOutcome, ShareFetchCell, ShareFetchHost, ShareFetchParams,
    ShareTask, share_start_offset,
};
use highwater_core::config::{ShareGroupConfig, ShareOffsetReset};
use highwater_core::coordinator::partition_for;
use highwater_core::coordinator::share_state::{
    PersistedShareState, ShareKey, ShareStateCoordinator, ShareStateReply, ShareStateRequest,
};
use highwater_core::fetch::ReadLimit;
use highwater_core::ids::{LeaderEpoch, Offset, TopicPartition};
use highwater_core::metadata::MetadataImage;
use highwater_core::random::initial_request_id;
use highwater_core::replica::ConsumerFetchParams;
use highwater_core::share::{
    AcknowledgementError, AcquireLimits, AcquiredRange, HolderId, SharePartition, SharePartitionInput,
    ShareSessions, StateRevision,
};
use highwater_core::sorted::SortedMap;
use highwater_core::time::{Instant, Now};
use highwater_protocol::ErrorCode;
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The internal topic in which the share coordinator persists the state of share groups.
pub(crate) use highwater_core::coordinator::internal_topics::SHARE_STATE_TOPIC;

/// The id of the only share group in a run.
const GROUP: &str = "sharers";

/// The special `ListOffsets` timestamp that requests the latest offset of a partition.
const LATEST: i64 = -1;

/// How long a member holds the lock on acquired records. Matches `group.share.record.lock.duration.ms` in the
/// settings of every run.
pub(crate) const LOCK_DURATION: Duration = Duration::from_secs(1);

/// The maximum number of attempts to advance share fetches in one pass over the ready queue. More attempts
/// indicate a livelock, and cause a panic.
const ADVANCES_MAX: usize = 1_000;

/// How long a node waits for the share coordinator's reply before the request times out.
const COORDINATOR_TIMEOUT: SimTime = 2_000 * MILLI;

/// Submits a request to the share coordinator on the local partition replica `cell`, and calls `on_reply` with
/// the reply or rejection.
pub(crate) fn call_share_coordinator(
    env: &mut SimEnv,
    cell: Option<&mut SimPartitionCell>,
    image: &Arc<MetadataImage>,
    request: ShareStateRequest,
    on_reply: impl FnOnce(&mut SimEnv, ShareStateReply) + Send + 'static,
) {
    match request.resolve(image) {
        Ok(request) => coordinate::<ShareStateCoordinator>(env, cell, request, on_reply),
        Err(rejection) => on_reply(env, rejection),
    }
}

/// The oracles' record of the offset at which the run's share group starts in each partition.
#[derive(Debug)]
pub(crate) struct ShareStartOffsets {
    /// The share group's offset reset policy.
    pub(crate) offset_reset: ShareOffsetReset,
    /// Whether the share group has opted out of its dead-letter topic.
    pub(crate) drops_failed_records: bool,
    /// The number of partitions that the topic had when the share group first loaded its state for one of them.
    /// `None` before that.
    initial_partition_count: Option<usize>,
    /// The start offset that the reset policy gave in each partition, with the epoch of the leader that chose
    /// it. The choice of the newest leader wins.
    offsets: SortedMap<TopicPartition, (Option<LeaderEpoch>, Offset)>,
}

impl Default for ShareStartOffsets {
    fn default() -> Self {
        Self {
            offset_reset: ShareOffsetReset::Earliest,
            drops_failed_records: false,
            initial_partition_count: None,
            offsets: SortedMap::new(),
        }
    }
}

impl ShareStartOffsets {
    /// Returns the first offset that the share group must consume in a partition. That is 0 if the partition
    /// was added after the group started, or if no start offset is recorded.
    pub(crate) fn first_offset_of(&self, id: TopicPartition) -> Offset {
        let was_added_later =
            self.initial_partition_count.is_some_and(|count| id.partition.0 as usize >= count);
        self.offsets.get(&id).map(|(_, offset)| *offset).filter(|_| !was_added_later).unwrap_or_default()
    }
}

/// The parts of a node that share group code can access during one step.
pub(crate) struct ShareStepContext<'a> {
    pub(crate) env: &'a mut SimEnv,
    pub(crate) cells: &'a mut PartitionCells,
    pub(crate) image: &'a Arc<MetadataImage>,
}

impl ShareStepContext<'_> {
    fn local_leader_epoch(&self, partition: TopicPartition) -> Option<LeaderEpoch> {
        let state = self.image.partition(partition)?;
        (state.leader == Some(self.env.current_node.broker())).then_some(state.leader_epoch)
    }
}

/// Identifies who waits for the result of an acknowledgement: the id of the share fetch that carried it, and
/// the partition.
type AckRequester = (u64, TopicPartition);

/// The leader's state of one share partition (`ShareCell`), with an id that distinguishes it from earlier
/// instances, so that coordinator replies to those are ignored.
#[derive(Debug)]
struct ShareCellInstance {
    instance_id: u64,
    cell: cell::ShareCell<AckRequester, u64>,
}

/// A share fetch request that still awaits its response.
#[derive(Debug)]
struct SimPendingShareFetch {
    params: Rc<ShareFetchParams>,
    cell: ShareFetchCell<ClientRequestId>,
}

/// A request to the share coordinator whose reply has not arrived yet.
#[derive(Debug)]
struct InFlightStateRequest {
    partition: TopicPartition,
    instance_id: u64,
    /// The revision of the share partition's state that the request writes, or `None` if the request claims
    /// ownership of the share partition for this leader.
    revision: Option<StateRevision>,
}

/// The share sessions, share partitions and pending share requests of a simulated process.
#[derive(Debug, Default)]
pub(crate) struct NodeShareState {
    sessions: ShareSessions,
    cells: SortedMap<TopicPartition, ShareCellInstance>,
    fetches: SortedMap<u64, SimPendingShareFetch>,
    in_flight: SortedMap<u64, InFlightStateRequest>,
    /// The ids of the pending share fetches that may be able to make progress.
    ready: VecDeque<u64>,
    /// The last id that was assigned to a share fetch, a `ShareCellInstance` or a request to the share
    /// coordinator.
    last_id: u64,
    /// The share group's settings, derived from the broker's settings. Each share partition overrides two of
    /// them: it uses the run's choice of a dead-letter topic, and `u16::MAX` as the delivery limit.
    config: ShareGroupConfig,
}

/// The result of reading one partition for a share fetch, before the fetch acquires any records.
struct SharePartitionView {
    partition: TopicPartition,
    owner: SharePartitionOwner,
    next_offset: Option<Offset>,
    end: Offset,
    batches: Vec<(Offset, Offset)>,
    bytes: usize,
    /// Whether the read is still waiting for the object store.
    is_awaiting_store: bool,
}

impl NodeShareState {
    /// Creates the share state of a process that has just started. Ids start at a number derived from `seed`,
    /// so that a reply to the previous incarnation matches no request of this one.
    pub(crate) fn new(node: &NodeConfig, seed: u64) -> Self {
        let config = MetadataImage::default().share_group_config(broker_of(0), &node.settings, GROUP);
        Self { last_id: initial_request_id(seed), config, ..Self::default() }
    }

    /// Returns the offset before which the share group has finished all records of `partition`, or `None` if
    /// this node does not serve that share partition.
    pub(crate) fn start_offset(&self, partition: TopicPartition) -> Option<Offset> {
        Some(self.cells.get(&partition)?.cell.machine()?.runs().start())
    }

    /// Handles a member's share fetch, which acknowledges earlier records and acquires new ones.
    pub(crate) fn handle_request(
        &mut self,
        context: &mut ShareStepContext<'_>,
        caller: ClientRequestId,
        request: ShareRequest,
    ) {
        let client = caller.0;
        let key = (GROUP.to_owned(), format!("member-{client}"));
        let ShareRequest { epoch, partitions, acknowledgements, records_max, limits } = request;
        let session_fetch =
            self.sessions.fetch((key, u64::from(client)), epoch, &partitions, &[], usize::MAX);
        let session_fetch = match session_fetch {
            Ok(session_fetch) => session_fetch,
            Err(code) => return context.env.respond(caller, SimResponse::Share(Err(code))),
        };
        self.last_id += 1;
        let fetch = self.last_id;
        let deadline = context.env.clock().mono + limits.wait_max;
        let params = ShareFetchParams {
            holder: session_fetch.holder,
            partitions: session_fetch.partitions,
            limits: AcquireLimits { records_max, is_strict: records_max.is_multiple_of(2) },
            bytes_min: limits.bytes_min as usize,
            bytes_max: limits.bytes_max as usize,
            deadline,
        };
        let mut cell = ShareFetchCell::default();
        acknowledgements.iter().for_each(|_| cell.expect_acknowledgement());
        cell.start(caller);
        self.fetches.insert(fetch, SimPendingShareFetch { params: Rc::new(params), cell });
        for (partition, acknowledgement) in acknowledgements {
            let rejection = match self.cells.get_mut(&partition) {
                Some(ShareCellInstance { cell, .. }) => {
                    let result = cell.acknowledge(
                        context.env.clock(),
                        session_fetch.holder,
                        acknowledgement,
                        (fetch, partition),
                    );
                    result.err().map(|(_, error)| error)
                }
                None => Some(AcknowledgementError::NotAcquired),
            };
            if let Some(error) = rejection {
                self.complete_acknowledgement((fetch, partition), Err(error));
            }
            self.run_tasks(context, partition);
        }
        context.env.schedule_wakeup(deadline, NodeTimer::ShareFetch(fetch));
        self.ready.push_back(fetch);
        self.advance_ready_fetches(context);
    }

    fn complete_acknowledgement(
        &mut self,
        (fetch, partition): AckRequester,
        result: Result<(), AcknowledgementError>,
    ) {
        if let Some(pending) = self.fetches.get_mut(&fetch)
            && pending.cell.complete_acknowledgement(partition, result.map_err(AcknowledgementError::code))
        {
            self.ready.push_back(fetch);
        }
    }

    /// Advances a share fetch whose deadline has passed, so that it can respond with whatever records are
    /// available.
    pub(crate) fn handle_fetch_timeout(&mut self, context: &mut ShareStepContext<'_>, fetch: u64) {
        self.ready.push_back(fetch);
        self.advance_ready_fetches(context);
    }

    /// Runs the due work of a share partition, such as expiring record locks or retrying the request for
    /// ownership, then checks its stats (O33) and advances the waiting fetches. The timer may fire when nothing
    /// is due.
    pub(crate) fn handle_timeout(&mut self, context: &mut ShareStepContext<'_>, partition: TopicPartition) {
        let now = context.env.clock();
        if let Some(ShareCellInstance { cell, .. }) = self.cells.get_mut(&partition)
            && cell.handle_timeout(now, now.mono)
        {
            self.request_ownership(context, partition);
        }
        if let Some(machine) = self.cells.get(&partition).and_then(|instance| instance.cell.machine()) {
            context.env.oracle_state.check("O33", check_share_stats(machine, now));
        }
        self.run_tasks(context, partition);
        self.advance_ready_fetches(context);
    }

    /// Advances the share fetches that wait on `partition`, which now has more records to read. `watch` is the
    /// number under which the share partition requested this one-time notification from the replica.
    pub(crate) fn handle_watch_fired(
        &mut self,
        context: &mut ShareStepContext<'_>,
        partition: TopicPartition,
        watch: u64,
    ) {
        if let Some(ShareCellInstance { cell, .. }) = self.cells.get_mut(&partition) {
            cell.handle_watch_fired(watch);
            self.ready.extend(std::iter::from_fn(|| cell.pop_waiting_fetch()));
            self.advance_ready_fetches(context);
        }
    }

    /// Advances the share fetches that wait on `partition`, after a read from the object store has completed.
    pub(crate) fn handle_store_response(
        &mut self,
        context: &mut ShareStepContext<'_>,
        partition: TopicPartition,
    ) {
        if let Some(ShareCellInstance { cell, .. }) = self.cells.get_mut(&partition) {
            cell.handle_store_watch_fired();
            self.ready.extend(std::iter::from_fn(|| cell.pop_waiting_fetch()));
            self.advance_ready_fetches(context);
        }
    }

    /// Advances the share fetches in the `ready` queue until the queue is empty.
    fn advance_ready_fetches(&mut self, context: &mut ShareStepContext<'_>) {
        for advances in 0.. {
            let Some(fetch) = self.ready.pop_front() else { return };
            assert!(advances < ADVANCES_MAX, "livelock: share fetches keep waking each other");
            self.advance(context, fetch);
        }
    }

    fn advance(&mut self, context: &mut ShareStepContext<'_>, fetch_id: u64) {
        let Some(params) = self.fetches.get(&fetch_id).map(|fetch| fetch.params.clone()) else { return };
        if let Some((caller, results)) =
            params.advance(&mut SimShareFetchHost { shares: self, context, fetch_id })
        {
            self.fetches.remove(&fetch_id);
            context.env.respond(caller, SimResponse::Share(Ok(results)));
        }
    }

    /// Reads the batches that a share fetch could acquire from `partition`. The first read in a leader epoch
    /// opens the share partition, which requests ownership of its state from the share coordinator; reads are
    /// empty until that is granted. Fails with `NotLeaderOrFollower` unless this node leads the partition.
    fn read_partition(
        &mut self,
        context: &mut ShareStepContext<'_>,
        partition: TopicPartition,
        limit: ReadLimit,
    ) -> Result<SharePartitionView, ErrorCode> {
        let leader_epoch = context.local_leader_epoch(partition).ok_or(ErrorCode::NotLeaderOrFollower)?;
        let existing = self.cells.get(&partition);
        if existing.is_none_or(|existing| existing.cell.should_replace(leader_epoch)) {
            self.open_share_cell(context, partition, leader_epoch);
        }
        let instance = self.cells.get_mut(&partition).expect("the share cell exists or was just opened");
        let number = u64::from(context.env.current_node.incarnation) << 32 | instance.instance_id;
        let owner = SharePartitionOwner { leader_epoch, instance: number };
        let empty = SharePartitionView {
            partition,
            owner,
            next_offset: None,
            end: Offset::ZERO,
            batches: Vec::new(),
            bytes: 0,
            is_awaiting_store: false,
        };
        let (next_offset, isolation) = match instance.cell.status(context.env.clock()) {
            ShareCellStatus::Serving(Some(next_offset), isolation) => (next_offset, isolation),
            ShareCellStatus::Serving(None, _) | ShareCellStatus::Claiming => return Ok(empty),
            ShareCellStatus::Closed(code) => return Err(code),
        };
        let from = ConsumerFetchParams {
            offset: next_offset,
            current_leader_epoch: Some(leader_epoch),
            last_fetched_epoch: None,
            isolation,
            allow_follower: false,
        };
        let read = context
            .cells
            .get_mut(&partition)
            .map(|partition_cell| partition_cell.fetch(context.env, ColdReader::ShareGroup, from, limit));
        match read.unwrap_or(Err(ErrorCode::NotLeaderOrFollower)) {
            Ok(fetched) => {
                let offset_range = |stored: &StoredBatch| {
                    let header = stored.header();
                    (header.base_offset, header.next_offset().plus(-1))
                };
                let batches = fetched.records.iter().map(offset_range).collect();
                context.env.totals.tier.shared_cold_reads += u64::from(fetched.source == RecordSource::Store);
                Ok(SharePartitionView {
                    next_offset: Some(next_offset),
                    end: fetched.bounds.watch_offset(from.isolation),
                    batches,
                    bytes: fetched.bytes_available,
                    is_awaiting_store: fetched.source == RecordSource::StorePending,
                    ..empty
                })
            }
            // An object in the store is damaged or missing. The group waits until an operator restores it.
            Err(ErrorCode::CorruptMessage)
                if context.cells[&partition].replica().cold_pointer(next_offset).is_some() =>
            {
                Ok(SharePartitionView {
                    next_offset: Some(next_offset),
                    end: context.cells[&partition].replica().high_watermark(),
                    ..empty
                })
            }
            Err(ErrorCode::OffsetOutOfRange)
                if next_offset < context.cells[&partition].replica().log_start() =>
            {
                let log_start = context.cells[&partition].replica().log_start();
                instance.cell.handle_input(context.env.clock(), SharePartitionInput::LogStart(log_start));
                self.run_tasks(context, partition);
                self.read_partition(context, partition, limit)
            }
            // A new leader does not know the high watermark yet.
            Err(ErrorCode::OffsetOutOfRange | ErrorCode::OffsetNotAvailable) => {
                Ok(SharePartitionView { next_offset: Some(next_offset), ..empty })
            }
            Err(code) => {
                self.close_share_cell(context, partition, code);
                Err(code)
            }
        }
    }

    fn open_share_cell(
        &mut self,
        context: &mut ShareStepContext<'_>,
        partition: TopicPartition,
        leader_epoch: LeaderEpoch,
    ) {
        self.close_share_cell(context, partition, ErrorCode::NotLeaderOrFollower);
        self.last_id += 1;
        let config = ShareGroupConfig {
            dead_letter_topic: context.env.oracle_state.share_starts.drops_failed_records.then(String::new),
            // No delivery limit: responses can be lost, and then no member sees the records in them.
            deliveries_max: u16::MAX,
            ..self.config.clone()
        };
        let key = ShareKey { group_id: GROUP.to_owned(), partition };
        let cell = cell::ShareCell::new(key, leader_epoch, Arc::new(config));
        self.cells.insert(partition, ShareCellInstance { instance_id: self.last_id, cell });
        self.request_ownership(context, partition);
    }

    fn close_share_cell(
        &mut self,
        context: &mut ShareStepContext<'_>,
        partition: TopicPartition,
        code: ErrorCode,
    ) {
        let Some(ShareCellInstance { cell, .. }) = self.cells.get_mut(&partition) else { return };
        cell.close(code);
        if let Some(token) = cell.take_watch()
            && let Some(partition_cell) = context.cells.get_mut(&partition)
        {
            partition_cell.cancel_waiter(context.env, token);
        }
        self.run_tasks(context, partition);
    }

    fn request_ownership(&mut self, context: &mut ShareStepContext<'_>, partition: TopicPartition) {
        if let Some(ShareCellInstance { cell, .. }) = self.cells.get(&partition) {
            let request = cell.claim_request();
            self.send_state_request(context, partition, None, request);
        }
    }

    /// Re-arms the timer of a share partition, and runs its pending tasks: completing acknowledgements, writing
    /// state to the share coordinator and waking fetches.
    fn run_tasks(&mut self, context: &mut ShareStepContext<'_>, partition: TopicPartition) {
        let Some(ShareCellInstance { cell, .. }) = self.cells.get_mut(&partition) else { return };
        if let Some(next) = cell.deadline_to_arm() {
            context.env.schedule_wakeup(next, NodeTimer::Share(partition));
        }
        if !cell.try_start_draining() {
            return;
        }
        while let Some(task) = self.cells.get_mut(&partition).and_then(|instance| instance.cell.next_task()) {
            match task {
                ShareTask::Acknowledged(requester, result) => {
                    self.complete_acknowledgement(requester, result);
                }
                ShareTask::Store(revision, request) => {
                    self.send_state_request(context, partition, Some(revision), request);
                }
                ShareTask::Wake => {
                    let Some(ShareCellInstance { cell, .. }) = self.cells.get_mut(&partition) else { break };
                    self.ready.extend(std::iter::from_fn(|| cell.pop_waiting_fetch()));
                }
                // The dead-letter topic never fails here. The full-node driver checks its contents.
                ShareTask::WriteDeadLetters(requests) => {
                    let Some(ShareCellInstance { cell, .. }) = self.cells.get_mut(&partition) else { break };
                    cell.handle_input(context.env.clock(), SharePartitionInput::DeadLettersWritten(requests));
                }
                ShareTask::Paused => {}
            }
        }
    }

    /// Sends a request to the group's share coordinator. [`NodeShareState::handle_coordinator_reply`] receives
    /// the reply or the timeout.
    fn send_state_request(
        &mut self,
        context: &mut ShareStepContext<'_>,
        partition: TopicPartition,
        revision: Option<StateRevision>,
        request: ShareStateRequest,
    ) {
        let Some(ShareCellInstance { instance_id, .. }) = self.cells.get(&partition) else { return };
        let in_flight = InFlightStateRequest { partition, instance_id: *instance_id, revision };
        self.last_id += 1;
        let correlation = self.last_id;
        self.in_flight.insert(correlation, in_flight);
        context
            .env
            .schedule(context.env.now + COORDINATOR_TIMEOUT, NodeTimer::ShareStateTimeout(correlation));
        let coordinator = context.image.topic(SHARE_STATE_TOPIC).and_then(|topic| {
            let index = partition_for(GROUP, topic.partition_count());
            let leader = topic.partitions.get(&index)?.leader?;
            Some((TopicPartition { topic_id: topic.id, partition: index }, leader))
        });
        let Some((state_partition, leader)) = coordinator else {
            let unavailable = Err(ErrorCode::CoordinatorNotAvailable);
            return context
                .env
                .local_tasks
                .push_back(LocalTask::ShareStateReplied { correlation, reply: unavailable });
        };
        if leader == context.env.current_node.broker() {
            let on_reply = move |env: &mut SimEnv, reply| {
                env.local_tasks.push_back(LocalTask::ShareStateReplied { correlation, reply: Ok(reply) });
            };
            let cell = context.cells.get_mut(&state_partition);
            return call_share_coordinator(context.env, cell, context.image, request, on_reply);
        }
        let message = SimMessage::ShareState { correlation, partition: state_partition, request };
        context.env.send_to(leader, message);
    }

    /// Passes the share coordinator's reply to the share partition that sent the request, which starts serving,
    /// retries or closes. `reply` is an error if the coordinator was unavailable or the request timed out.
    /// Ignores the reply if the request has already completed or the share partition was replaced.
    pub(crate) fn handle_coordinator_reply(
        &mut self,
        context: &mut ShareStepContext<'_>,
        correlation: u64,
        reply: Result<ShareStateReply, ErrorCode>,
    ) {
        let Some(InFlightStateRequest { partition, instance_id, revision }) =
            self.in_flight.remove(&correlation)
        else {
            return;
        };
        let now = context.env.clock();
        let existing = self.cells.get_mut(&partition).filter(|instance| instance.instance_id == instance_id);
        let Some(ShareCellInstance { cell, .. }) = existing else { return };
        let fatal_error = match revision {
            Some(revision) => cell.handle_write_result(now, revision, reply).err(),
            None => match ShareClaimOutcome::from_reply(reply) {
                ShareClaimOutcome::Granted(persisted) => {
                    let partitions = context.env.oracle_state.partitions_of(MAIN_TOPIC).count();
                    context.env.oracle_state.share_starts.initial_partition_count.get_or_insert(partitions);
                    match resolve_start_offsets(context, cell, &persisted, partition) {
                        Ok((start_offset, log_start)) => {
                            cell.start_serving(now, &persisted, start_offset, log_start);
                        }
                        Err(_) => cell.schedule_claim_retry(now),
                    }
                    None
                }
                ShareClaimOutcome::Deposed => {
                    cell.depose();
                    None
                }
                ShareClaimOutcome::Retry => {
                    cell.schedule_claim_retry(now);
                    None
                }
            },
        };
        if let Some(code) = fatal_error {
            self.close_share_cell(context, partition, code);
        }
        self.run_tasks(context, partition);
        self.advance_ready_fetches(context);
    }
}

/// Gives the production code of one share fetch the operations to read partitions and acquire records on a
/// simulated node.
struct SimShareFetchHost<'a, 'b> {
    shares: &'a mut NodeShareState,
    context: &'a mut ShareStepContext<'b>,
    fetch_id: u64,
}

impl ShareFetchHost for SimShareFetchHost<'_, '_> {
    type Requester = ClientRequestId;
    type PartitionView = SharePartitionView;
    type Records = Option<SharePartitionOwner>;

    fn with_fetch<T>(&mut self, step: impl FnOnce(&mut ShareFetchCell<ClientRequestId>) -> T) -> T {
        step(
            &mut self
                .shares
                .fetches
                .get_mut(&self.fetch_id)
                .expect("a share fetch stays pending until its response is sent")
                .cell,
        )
    }

    fn now(&self) -> Instant {
        self.context.env.clock().mono
    }

    fn peek(
        &mut self,
        partition: TopicPartition,
        _: usize,
        limit: ReadLimit,
    ) -> Result<(SharePartitionView, usize), ErrorCode> {
        let view = self.shares.read_partition(self.context, partition, limit)?;
        let bytes = view.bytes;
        Ok((view, bytes))
    }

    fn acquire(
        &mut self,
        view: &SharePartitionView,
        holder: HolderId,
        limits: AcquireLimits,
    ) -> (Vec<AcquiredRange>, Option<SharePartitionOwner>) {
        let instance = self.shares.cells.get_mut(&view.partition).filter(|_| !view.batches.is_empty());
        let Some(ShareCellInstance { cell, .. }) = instance else { return (Vec::new(), None) };
        let acquired = cell.acquire(self.context.env.clock(), holder, view.batches.clone(), limits);
        self.shares.run_tasks(self.context, view.partition);
        (acquired, Some(view.owner))
    }

    fn wait(&mut self, view: &SharePartitionView) -> bool {
        let Self { shares, context, fetch_id } = self;
        let Some(ShareCellInstance { cell, .. }) = shares.cells.get_mut(&view.partition) else {
            return false;
        };
        let is_other = |fetch: &u64| fetch != fetch_id && shares.fetches.contains_key(fetch);
        if !cell.add_waiting_fetch(context.env.clock(), *fetch_id, (view.next_offset, view.end), is_other) {
            return false;
        }
        if let Some((watch, beyond, _)) = cell.prepare_watch(context.env.clock())
            && let Some(partition_cell) = context.cells.get_mut(&view.partition)
        {
            let token = partition_cell.watch(context.env, SimPartitionWaiter::ShareGroup { watch }, beyond);
            if !cell.register_watch(watch, token) {
                partition_cell.cancel_waiter(context.env, token);
            }
        }
        if let Some((offset, partition_cell)) = view.next_offset.zip(context.cells.get_mut(&view.partition))
            && view.is_awaiting_store
            && cell.arm_store_watch()
        {
            partition_cell.watch_store(context.env, SimPartitionWaiter::ShareColdRead, offset);
        }
        true
    }

    fn release_unsent(&mut self, partition: TopicPartition, holder: HolderId, acquired: Vec<AcquiredRange>) {
        if let Some(ShareCellInstance { cell, .. }) = self.shares.cells.get_mut(&partition) {
            cell.handle_input(self.context.env.clock(), SharePartitionInput::Return { holder, acquired });
            self.shares.run_tasks(self.context, partition);
        }
    }
}

/// Checks that a share partition's stats are consistent (O33): the acquired count is right, the delivery counts
/// cover every record that is acquired or waiting for a retry, and a lock age or retry time is present exactly
/// if there are such records.
fn check_share_stats(machine: &SharePartition, now: Now) -> Result<(), String> {
    let stats = machine.stats(now);
    let delivered: usize = stats.deliveries.values().sum();
    let is_consistent = stats.acquired == machine.acquired_count()
        && stats.acquired + stats.backing_off <= delivered
        && stats.oldest_lock_age.is_some() == (stats.acquired > 0)
        && stats.next_retry.is_some() == (stats.backing_off > 0);
    if is_consistent {
        return Ok(());
    }
    Err(format!("members hold {} records, but the stats report {stats:?}", machine.acquired_count()))
}

/// Returns the two offsets that a share partition needs before it can serve: first the offset at which a new
/// share group starts according to its reset policy, then the partition's log start offset. The first is 0, and
/// irrelevant, if `persisted` already has a start offset.
///
/// Also records a newly chosen start offset for the oracles.
fn resolve_start_offsets(
    context: &mut ShareStepContext<'_>,
    cell: &cell::ShareCell<AckRequester, u64>,
    persisted: &PersistedShareState,
    partition: TopicPartition,
) -> Result<(Offset, Offset), ErrorCode> {
    let partition_cell = context.cells.get(&partition).ok_or(ErrorCode::NotLeaderOrFollower)?;
    let log_start = partition_cell.replica().log_start();
    if persisted.revision_and_start.is_some() {
        return Ok((Offset::ZERO, log_start));
    }
    let list_offset = |timestamp| {
        if timestamp == LATEST {
            partition_cell.latest_offset(None).map(|(end, _)| end)
        } else {
            Ok(log_start)
        }
    };
    let reset = cell.config().offset_reset.unwrap_or(context.env.oracle_state.share_starts.offset_reset);
    let start_offset = share_start_offset(reset, context.env.clock().wall, list_offset)?;
    let chosen = (context.local_leader_epoch(partition), start_offset);
    let existing = context.env.oracle_state.share_starts.offsets.entry(partition).or_insert(chosen);
    *existing = chosen.max(*existing);
    Ok((start_offset, log_start))
}
