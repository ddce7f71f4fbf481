//! The process of a simulated node. It dispatches messages and timer events to its components, and routes the
//! follow-up work that they produce for each other.

use super::administration;
use super::broker::SimBroker;
use super::fetching::{ConsumerFetches, SimFetchHost};
use super::groups::GroupRequestContext;
use super::healing::HealingWorker;
use super::log_dir::LogDir;
use super::meta::{CommitWaiter, ControllerReply, MetadataReplica};
use super::meta_disk::MetaDisk;
use super::replication::NodePartitions;
use super::schemas::PendingSchemaRequest;
use super::sharing::{NodeShareState, ShareStepContext, call_share_coordinator};
use super::step_context::broker_of;
use super::tiering::NodeTiering;
use crate::direct::clients::context::ClientConnections;
use crate::direct::env::{LocalTask, OracleHook, SimEnv};
use crate::direct::message::{ClientRequestId, NodeTimer, SimMessage, SimRequest, SimResponse};
use crate::direct::network::EndpointId;
use crate::direct::queue::{MILLI, SimTime};
use highwater_core::coordinator::transaction::RoutedTxnMessage;
use highwater_core::ids::{BrokerId, Offset};
use highwater_core::metadata::CommittedMetadata;
use highwater_core::metadata::peer::{BrokerRequest, BrokerRequestBody};
use highwater_core::quorum;
use highwater_core::registration::{LifecycleEffect, LifecycleInput, RegistrationState, isr};
use highwater_core::replica::FetcherInput;
use highwater_core::sorted::SortedMap;
use highwater_protocol::ErrorCode;

/// The maximum number of queued follow-up actions that a node runs for one message or timer. A node that needs
/// more is reported as a livelock (L12).
const FOLLOW_UPS_MAX: usize = 20_000;

/// The maximum time that the write of a new broker epoch to disk waits for other background jobs.
const EPOCH_WRITE_DELAY_MAX: SimTime = 50 * MILLI;

/// A running broker process: all in-memory state of a simulated node. The process also owns the node's disk
/// until it terminates.
#[derive(Debug)]
pub(crate) struct SimProcess {
    pub(crate) meta: MetadataReplica,
    pub(crate) broker: SimBroker,
    pub(crate) partitions: NodePartitions,
    pub(crate) healing: HealingWorker,
    fetches: ConsumerFetches,
    pub(crate) shares: NodeShareState,
    pub(super) groups: GroupRequestContext,
    /// Schema registry requests whose proposed change is delayed to simulate the time that computing it takes,
    /// keyed by the number in their `NodeTimer::SchemaProposal` event.
    pub(super) schema_proposals: SortedMap<u64, PendingSchemaRequest>,
    pub(crate) log_dir: LogDir,
    /// Whether the metadata contains this incarnation's registration. Replicas take roles only after that,
    /// because decisions about the previous incarnation assumed a log that this one may have lost.
    is_in_metadata: bool,
    /// The end offset of the metadata that this process has applied.
    pub(super) applied: Offset,
    connections: ClientConnections,
    /// The process's tiered-storage state, or `None` if the run has no object store.
    pub(super) tiering: Option<NodeTiering>,
}

impl SimProcess {
    /// Starts a process that recovers its state from the node's disk.
    pub(crate) fn start(env: &mut SimEnv, disk: MetaDisk, mut log_dir: LogDir) -> Self {
        let directory = disk.directory_id();
        let config = disk.config.clone();
        Self {
            meta: MetadataReplica::open(env, disk),
            broker: SimBroker::new(env, &config, directory, &mut log_dir),
            partitions: NodePartitions::new(&config),
            healing: HealingWorker::default(),
            fetches: ConsumerFetches::new(&config, env.next_id()),
            shares: NodeShareState::new(&config, env.next_id()),
            groups: GroupRequestContext::default(),
            schema_proposals: SortedMap::new(),
            log_dir,
            is_in_metadata: false,
            applied: Offset::ZERO,
            connections: ClientConnections::default(),
            tiering: NodeTiering::start(env, &config),
        }
    }

    /// Dispatches a network message to the component that handles it.
    pub(crate) fn receive(&mut self, env: &mut SimEnv, from: EndpointId, message: SimMessage) {
        let broker = broker_of(from as usize);
        match message {
            SimMessage::SimRequest { id, sequence, body } => {
                if self.connections.accept(from, sequence) {
                    self.handle_request(env, (from, id), body);
                }
            }
            SimMessage::SimResponse { .. } => unreachable!("nodes send no requests to clients"),
            SimMessage::Quorum { from, message, mut payload } => {
                if self.meta.disk.config.is_history_ignored
                    && matches!(message, quorum::QuorumMessage::Fetch(_))
                {
                    payload.clear();
                }
                self.meta.input(env, quorum::QuorumInput::Received { from, message, payload });
            }
            SimMessage::BrokerRequest(BrokerRequest {
                incarnation,
                body: BrokerRequestBody::Storage(report),
                ..
            }) => {
                self.healing.healer.record_report(env.clock().mono, broker, incarnation, report);
            }
            SimMessage::BrokerRequest(request) => {
                self.broker.handle_request(env, &mut self.meta, broker, request);
            }
            SimMessage::BrokerReply(reply) => self.broker_input(env, LifecycleInput::Reply(reply)),
            SimMessage::ReplicaFetch(fetch) => self.partitions.handle_follower_fetch(env, broker, &fetch),
            SimMessage::ReplicaFetchReply { reply, parts } => {
                self.partitions.fetcher_input(env, broker, FetcherInput::Reply(reply), &parts);
            }
            SimMessage::ShareState { correlation, partition: state_partition, request } => {
                let on_reply = move |env: &mut SimEnv, reply| {
                    env.send_to(broker, SimMessage::ShareStateReply { correlation, reply });
                };
                let cell = self.partitions.cells.get_mut(&state_partition);
                call_share_coordinator(env, cell, self.meta.image(), request, on_reply);
            }
            SimMessage::ShareStateReply { correlation, reply } => {
                self.step_share_group(env, |shares, context| {
                    shares.handle_coordinator_reply(context, correlation, Ok(reply));
                });
            }
            SimMessage::Transaction(route) => self.transaction_message(env, *route),
            SimMessage::Link { is_up } => self.handle_link_change(env, broker, is_up),
        }
    }

    /// Notifies the quorum, the broker session tracker and the replica fetcher that the connection to `peer` is
    /// established (`is_up`), or that the peer's process has ended.
    fn handle_link_change(&mut self, env: &mut SimEnv, peer: BrokerId, is_up: bool) {
        let (quorum_input, fetcher_input) = match is_up {
            true => (quorum::QuorumInput::LinkUp(peer), FetcherInput::LinkUp),
            false => (quorum::QuorumInput::LinkDown(peer), FetcherInput::LinkReset),
        };
        self.meta.input(env, quorum_input);
        self.broker.handle_link_change(env.clock(), &self.meta, peer, is_up);
        self.partitions.fetcher_input(env, peer, fetcher_input, &[]);
    }

    /// Dispatches a client's request to its handler.
    fn handle_request(&mut self, env: &mut SimEnv, caller: ClientRequestId, body: SimRequest) {
        let cells = &mut self.partitions.cells;
        let unknown = ErrorCode::UnknownTopicOrPartition;
        match body {
            SimRequest::Metadata => env.respond(caller, SimResponse::Metadata(self.meta.image().clone())),
            SimRequest::Produce { partition, batch, acks } => match cells.get_mut(&partition) {
                Some(cell) => cell.produce(env, caller, batch, acks),
                None => env.respond(caller, SimResponse::Produce(Err(unknown.into()))),
            },
            SimRequest::Fetch(request) => {
                self.fetches.handle_request(&mut SimFetchHost { env, cells }, caller, *request);
            }
            SimRequest::LatestOffset { partition, leader_epoch } => {
                let latest = cells.get(&partition).map(|cell| cell.latest_offset(leader_epoch));
                env.respond(caller, SimResponse::LatestOffset(latest.unwrap_or(Err(unknown))));
            }
            SimRequest::DeleteRecords { partition, permille } => match cells.get_mut(&partition) {
                Some(cell) => cell.delete_records(env, caller, permille),
                None => env.respond(caller, SimResponse::RecordsDeleted),
            },
            SimRequest::Group { coordinator, request } => {
                self.group_request(env, caller, coordinator, *request);
            }
            SimRequest::Share(request) => {
                self.step_share_group(env, |shares, context| {
                    shares.handle_request(context, caller, *request);
                });
            }
            SimRequest::Transactional(txn_request) => {
                super::transacting::serve(env, cells, self.meta.image(), caller, *txn_request);
            }
            SimRequest::Schemas(call) => self.schema_request(env, caller, *call),
            SimRequest::Admin(request) => administration::serve(env, &mut self.meta, caller, &request),
        }
    }

    fn transaction_message(
        &mut self,
        env: &mut SimEnv,
        RoutedTxnMessage { destination, message }: RoutedTxnMessage,
    ) {
        if let Some(cell) = self.partitions.cells.get_mut(&destination) {
            cell.step(env, |core, now| core.handle_transaction_message(now, message));
        }
    }

    /// Dispatches an expired timer or a completed background operation to the component that scheduled it.
    pub(crate) fn handle_timer(&mut self, env: &mut SimEnv, timer: NodeTimer) {
        match timer {
            NodeTimer::Cell(partition, timer) => {
                if let Some(cell) = self.partitions.cells.get_mut(&partition) {
                    cell.handle_timer(env, timer);
                }
            }
            NodeTimer::Quorum => self.meta.handle_timeout(env),
            NodeTimer::QuorumFlushed { through, truncations } => {
                self.meta.handle_flushed(env, through, truncations);
            }
            NodeTimer::VoteStored(vote) => self.meta.handle_vote_stored(env, vote),
            NodeTimer::Broker => {
                let effects = self.broker.handle_timeout(env, &mut self.meta);
                self.handle_lifecycle_effects(env, effects);
            }
            NodeTimer::RegistrationPersisted(epoch) => {
                if self.log_dir.persisted_broker_epoch <= Some(epoch) {
                    self.log_dir.persisted_broker_epoch = Some(epoch);
                    self.broker_input(env, LifecycleInput::EpochPersisted(epoch));
                }
            }
            NodeTimer::Healing => self.poll_healing(env),
            NodeTimer::SchemaProposal(number) => self.propose_schema_change(env, number),
            NodeTimer::Tier(timer) => self.handle_tiering_timer(env, timer),
            NodeTimer::Fetcher(leader) => self.partitions.handle_fetcher_timeout(env, leader),
            NodeTimer::Session(follower) => self.partitions.handle_session_timeout(env, follower),
            NodeTimer::Fetch(fetch) => {
                self.fetches
                    .handle_timeout(&mut SimFetchHost { env, cells: &mut self.partitions.cells }, fetch);
            }
            NodeTimer::Share(partition) => {
                self.step_share_group(env, |shares, context| shares.handle_timeout(context, partition));
            }
            NodeTimer::ShareFetch(fetch) => {
                self.step_share_group(env, |shares, context| shares.handle_fetch_timeout(context, fetch));
            }
            NodeTimer::ShareStateTimeout(correlation) => {
                let timed_out = Err(ErrorCode::RequestTimedOut);
                self.step_share_group(env, |shares, context| {
                    shares.handle_coordinator_reply(context, correlation, timed_out);
                });
            }
        }
    }

    /// Runs `step` on the node's share group state, with access to the partition replicas and the metadata.
    fn step_share_group(
        &mut self,
        env: &mut SimEnv,
        step: impl FnOnce(&mut NodeShareState, &mut ShareStepContext<'_>),
    ) {
        let (cells, image) = (&mut self.partitions.cells, self.meta.image());
        step(&mut self.shares, &mut ShareStepContext { env, cells, image });
    }

    /// Passes an input to `BrokerLifecycle`, the state machine for this broker's registration and heartbeats,
    /// and carries out the resulting effects.
    pub(crate) fn broker_input(&mut self, env: &mut SimEnv, input: LifecycleInput) {
        let effects = self.broker.input(env, input);
        self.handle_lifecycle_effects(env, effects);
    }

    fn handle_lifecycle_effects(&mut self, env: &mut SimEnv, effects: Vec<LifecycleEffect>) {
        for effect in effects {
            match effect {
                LifecycleEffect::Registered(epoch) => {
                    let at = env.now + env.load_delay().min(EPOCH_WRITE_DELAY_MAX);
                    env.schedule(at, NodeTimer::RegistrationPersisted(epoch));
                    self.partitions.handle_registered(env, epoch);
                }
                LifecycleEffect::StateChanged(state) => {
                    env.record_key_event(format_args!("{state:?}"));
                    // Fetch again from the leaders that rejected this broker while it was fenced.
                    if let Some(epoch) = self.broker.epoch().filter(|_| state == RegistrationState::Active) {
                        self.partitions.handle_registered(env, epoch);
                    }
                }
                LifecycleEffect::IsrReply { proposal, result } => {
                    let (partition, input) = (proposal.partition, isr::to_replica_input(proposal, result));
                    env.record_key_event(format_args!(
                        "receives the ISR reply for {}: {input:?}",
                        env.oracle_state.name_of(partition)
                    ));
                    if let Some(cell) = self.partitions.cells.get_mut(&partition) {
                        cell.input(env, input);
                    }
                }
                LifecycleEffect::MayStop => {
                    // A failed log cannot be closed cleanly.
                    let is_clean = !self.partitions.cells.values().any(|cell| cell.core().has_failed());
                    self.log_dir.clean_shutdown_epoch = self.broker.epoch().filter(|_| is_clean);
                    env.hooks.push(OracleHook::Stopped { node: env.current_node.node });
                }
                LifecycleEffect::Send { .. } | LifecycleEffect::ProducerIds(_) => {}
            }
        }
    }

    /// Runs the work that the current message or timer has queued inside the process, until none remains: local
    /// tasks, controller replies, committed metadata, fetcher changes and object store reads. Reports a
    /// livelock (L12) after `FOLLOW_UPS_MAX` actions.
    pub(crate) fn run_until_idle(&mut self, env: &mut SimEnv) {
        for _ in 0..FOLLOW_UPS_MAX {
            if let Some(task) = env.local_tasks.pop_front() {
                self.handle_follow_up(env, task);
            } else if let Some(reply) = self.meta.ready_replies.pop_front() {
                self.send_controller_reply(env, reply);
            } else if let Some((committed, ready)) = self.meta.committed.pop_front() {
                self.apply(env, &committed);
                // Reply only after applying, so that a client that learns of a new topic finds its leaders
                // serving.
                ready.into_iter().for_each(|reply| self.send_controller_reply(env, reply));
            } else if !self.sync_controller(env)
                && env.local_tasks.is_empty()
                && self.meta.is_idle()
                && !self.partitions.apply_follow_changes(env)
                && !self.run_cold_reads(env)
            {
                return;
            }
        }
        let (node, next) = (env.current_node.broker(), env.local_tasks.front());
        let description = format!(
            "a step of node {node} does not end; after {FOLLOW_UPS_MAX} follow-up actions the next is {next:?}"
        );
        env.oracle_state.report_violation("L12", description);
        env.local_tasks.clear();
    }

    /// Starts or stops this node's tracking of broker sessions to match its role in the quorum, and reports the
    /// current controller to the broker lifecycle. Returns whether the controller has changed.
    fn sync_controller(&mut self, env: &mut SimEnv) -> bool {
        let controller = self.meta.quorum().verified_leader().map(|leader| leader.id);
        self.broker.sync_session_tracking(env, &mut self.meta);
        let has_changed = self.broker.update_controller(controller);
        if has_changed {
            self.broker_input(env, LifecycleInput::ControllerChanged(controller));
        }
        has_changed
    }

    /// Applies committed metadata to the node's replicas, group coordinators and broker registration. Replicas
    /// open only once the metadata contains this process's registration. Reports a violation (O37) if the
    /// metadata offset decreases.
    fn apply(&mut self, env: &mut SimEnv, CommittedMetadata { image, records }: &CommittedMetadata) {
        env.oracle_state.record_applied_image(env.current_node.broker(), image);
        let (before, next) = (std::mem::replace(&mut self.applied, image.offset()), image.offset());
        if next < before {
            env.oracle_state.report_violation(
                "O37",
                format_args!(
                    "the metadata at offset {next} is applied after the metadata at offset {before}"
                ),
            );
        }
        self.healing.healer.observe(env.clock().mono, image, records);
        self.partitions.healing_quota.track_moves(image);
        let was_in_metadata = self.is_in_metadata;
        self.is_in_metadata |= image.has_incarnation(env.current_node.broker(), self.broker.incarnation());
        if was_in_metadata {
            self.apply_metadata_changes(env, image, records);
            self.repair_corrupt_replicas(env, image);
        } else if self.is_in_metadata {
            self.open_all_replicas(env, image);
        }
        self.forget_deleted_topics(env, image);
        self.broker_input(env, LifecycleInput::HealthReportsEnabled(image.supports_replica_health()));
        let summarize = |id| self.partitions.cells.get(&id)?.replica().log_summary();
        let reports = image.log_end_reports(records, env.current_node.broker(), summarize);
        if self.is_in_metadata && !reports.is_empty() {
            self.broker_input(env, LifecycleInput::ReportLogEnds(reports));
        }
        self.broker_input(env, LifecycleInput::MetadataApplied(image.offset()));
    }

    /// Sends the planned reply to a requester that waited for the controller, or `NotController` if the
    /// request's records may not have been committed.
    fn send_controller_reply(&mut self, env: &mut SimEnv, (waiter, result): ControllerReply) {
        if !matches!(waiter, CommitWaiter::NoReply) {
            env.oracle_state.check_controller_reply(env.current_node.broker(), result.unwrap_or_default());
        }
        match waiter {
            CommitWaiter::Client(caller, code) => {
                let code = result.map_or(ErrorCode::NotController, |_| code);
                env.respond(caller, SimResponse::Admin(code));
            }
            CommitWaiter::Broker(requester, outcome) => {
                self.broker.reply_to_broker(env, &self.meta, &requester, result.map(|_| outcome));
            }
            CommitWaiter::NoReply => {}
        }
    }

    /// Carries out one action that a partition replica or coordinator has queued for the rest of the process,
    /// such as proposing an ISR change or waking a fetch.
    fn handle_follow_up(&mut self, env: &mut SimEnv, task: LocalTask) {
        match task {
            LocalTask::ProposeIsr { partition, proposal } => {
                let (name, coordinator_partition) =
                    (env.oracle_state.name_of(partition), proposal.partition_epoch);
                let ids: Vec<_> = proposal.isr.iter().map(|member| member.broker.0).collect();
                env.record_key_event(format_args!("proposes {ids:?} for {name} at {coordinator_partition}"));
                let registered = |id| self.meta.image().broker(id).map(|registration| registration.epoch);
                let item = isr::to_request_item(partition, &proposal, registered);
                self.broker_input(env, LifecycleInput::ProposeIsr(item));
            }
            LocalTask::LogFailed { partition } => {
                self.close_damaged_replica(env, partition);
                self.broker_input(env, LifecycleInput::Health { partition, is_failed: true });
            }
            LocalTask::FollowerUpdate { broker, watch: watch_key } => {
                self.partitions.handle_watch_fired(env, broker, watch_key);
            }
            LocalTask::FetchUpdate { watcher, watch: watch_key } => {
                self.fetches.handle_watch_fired(
                    &mut SimFetchHost { env, cells: &mut self.partitions.cells },
                    &watcher,
                    watch_key,
                );
            }
            LocalTask::ShareUpdate { partition, watch } => {
                self.step_share_group(env, |shares, context| {
                    shares.handle_watch_fired(context, partition, watch);
                });
            }
            LocalTask::ShareStoreReadDone { partition } => {
                self.step_share_group(env, |shares, context| {
                    shares.handle_store_response(context, partition);
                });
            }
            LocalTask::ShareStateReplied { correlation, reply } => {
                self.step_share_group(env, |shares, context| {
                    shares.handle_coordinator_reply(context, correlation, reply);
                });
            }
            LocalTask::Transaction(message) => match message.route(self.meta.image()) {
                Some((leader, route)) if leader == env.current_node.broker() => {
                    self.transaction_message(env, route);
                }
                Some((leader, route)) => env.send_to(leader, SimMessage::Transaction(Box::new(route))),
                None => {}
            },
            LocalTask::PatternMatched { caller, coordinator: coordinator_partition, request } => {
                self.group_request(env, caller, coordinator_partition, *request);
            }
            LocalTask::Schemas(work) => self.advance_schema_request(env, *work),
            LocalTask::FollowChanged { partition, change } => {
                self.partitions.queue_follow_change(partition, change);
            }
        }
    }
}
