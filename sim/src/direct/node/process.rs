//! The process of a simulated node. It dispatches messages and timer events to its components, and routes the
//! follow-up work that they produce for each other.

use super::administration;
use super::broker::Broker;
use super::fetching::{Fetches, Logs};
use super::groups::Groups;
use super::here::broker_of;
use super::log_dir::LogDir;
use super::meta::{Answer, Meta, Then};
use super::meta_disk::MetaDisk;
use super::replication::Partitions;
use super::schemas::SchemaWork;
use super::sharing::{Around, Shares, ask_keeper};
use super::tiering::Tiering;
use crate::direct::clients::contact::Connections;
use crate::direct::env::{Env, Hook, Local};
use crate::direct::message::{Caller, Due, Message, Request, Response};
use crate::direct::network::Place;
use crate::direct::queue::{MILLI, Time};
use highwater_core::coordinator::transaction::Route;
use highwater_core::error_code::ErrorCode;
use highwater_core::ids::{BrokerId, Offset};
use highwater_core::metadata::Committed;
use highwater_core::quorum;
use highwater_core::registration::{Effect, Input, Standing, isr};
use highwater_core::replica::FetcherInput;
use highwater_core::sorted::SortedMap;

/// The maximum number of follow-up actions in one step of a node. A step that needs more is reported as a
/// livelock (L12).
const TURNS_MAX: usize = 20_000;

/// The maximum time that the write of a new broker epoch to disk waits for other background jobs.
const REMEMBERING_MAX: Time = 50 * MILLI;

/// A running broker process: all in-memory state of a simulated node. The process also owns the node's disk
/// until it terminates.
#[derive(Debug)]
pub(crate) struct Process {
    pub(crate) meta: Meta,
    pub(crate) broker: Broker,
    pub(crate) partitions: Partitions,
    fetches: Fetches,
    pub(crate) shares: Shares,
    pub(super) groups: Groups,
    /// Schema registry changes whose tasks are still running in simulated time, keyed by the number in their
    /// timer event.
    pub(super) schema_proposals: SortedMap<u64, SchemaWork>,
    pub(crate) log_dir: LogDir,
    /// Whether the metadata contains this incarnation's registration. Replicas take roles only after that,
    /// because decisions about the previous incarnation assumed a log that this one may have lost.
    is_known: bool,
    /// The end offset of the metadata that this process has applied.
    pub(super) applied: Offset,
    connections: Connections,
    /// The process's tiered-storage state, or `None` if the run has no object store.
    pub(super) tiering: Option<Tiering>,
}

impl Process {
    /// Starts a process that recovers its state from the node's disk.
    pub(crate) fn start(env: &mut Env, disk: MetaDisk, mut log_dir: LogDir) -> Self {
        let directory = disk.directory_id();
        let config = disk.config.clone();
        Self {
            meta: Meta::open(env, disk),
            broker: Broker::new(env, &config, directory, &mut log_dir),
            partitions: Partitions::new(&config),
            fetches: Fetches::new(&config, env.fresh()),
            shares: Shares::new(&config, env.fresh()),
            groups: Groups::default(),
            schema_proposals: SortedMap::new(),
            log_dir,
            is_known: false,
            applied: Offset::ZERO,
            connections: Connections::default(),
            tiering: Tiering::start(env, &config),
        }
    }

    /// Dispatches a network message to the component that handles it.
    pub(crate) fn receive(&mut self, env: &mut Env, from: Place, message: Message) {
        let broker = broker_of(from as usize);
        match message {
            Message::Request { id, order, body } => {
                if self.connections.takes(from, order) {
                    self.request(env, (from, id), body);
                }
            }
            Message::Response { .. } => unreachable!("nodes send no requests to clients"),
            Message::Quorum { from, message, payload } => {
                self.meta.input(env, quorum::Input::Received { from, message, payload });
            }
            Message::BrokerRequest(request) => self.broker.request(env, &mut self.meta, broker, request),
            Message::BrokerReply(reply) => self.broker_input(env, Input::Reply(reply)),
            Message::ReplicaFetch(fetch) => self.partitions.fetched(env, broker, &fetch),
            Message::ReplicaFetchReply { reply, parts } => {
                self.partitions.heard(env, broker, FetcherInput::Reply(reply), &parts);
            }
            Message::ShareState { correlation, at, request } => {
                let then = move |env: &mut Env, reply| {
                    env.send_to(broker, Message::ShareStateReply { correlation, reply });
                };
                let cell = self.partitions.cells.get_mut(&at);
                ask_keeper(env, cell, self.meta.image(), request, then);
            }
            Message::ShareStateReply { correlation, reply } => {
                self.share(env, |shares, around| shares.answered(around, correlation, Ok(reply)));
            }
            Message::Transaction(route) => self.transaction_message(env, *route),
            Message::Link { is_up } => self.link(env, broker, is_up),
        }
    }

    /// Notifies the quorum, the broker session tracker and the replica fetcher that the connection to `peer` is
    /// established (`is_up`), or that the peer's process has ended.
    fn link(&mut self, env: &mut Env, peer: BrokerId, is_up: bool) {
        let (of_quorum, of_fetcher) = match is_up {
            true => (quorum::Input::LinkUp(peer), FetcherInput::LinkUp),
            false => (quorum::Input::LinkDown(peer), FetcherInput::LinkReset),
        };
        self.meta.input(env, of_quorum);
        self.broker.link(env.clock(), &self.meta, peer, is_up);
        self.partitions.heard(env, peer, of_fetcher, &[]);
    }

    /// Dispatches a client's request to its handler.
    fn request(&mut self, env: &mut Env, caller: Caller, body: Request) {
        let cells = &mut self.partitions.cells;
        let unknown = ErrorCode::UnknownTopicOrPartition;
        match body {
            Request::Metadata => env.respond(caller, Response::Metadata(self.meta.image().clone())),
            Request::Produce { partition, batch, acks } => match cells.get_mut(&partition) {
                Some(cell) => cell.produce(env, caller, batch, acks),
                None => env.respond(caller, Response::Produce(Err(unknown.into()))),
            },
            Request::Fetch(request) => self.fetches.request(&mut Logs { env, cells }, caller, *request),
            Request::Latest { partition, leader_epoch } => {
                let latest = cells.get(&partition).map(|cell| cell.latest(leader_epoch));
                env.respond(caller, Response::Latest(latest.unwrap_or(Err(unknown))));
            }
            Request::DeleteRecords { partition, permille } => match cells.get_mut(&partition) {
                Some(cell) => cell.delete_records(env, caller, permille),
                None => env.respond(caller, Response::RecordsDeleted),
            },
            Request::Group { coordinator, request } => self.group_request(env, caller, coordinator, *request),
            Request::Share(request) => {
                self.share(env, |shares, around| shares.request(around, caller, *request));
            }
            Request::Transactional(ask) => {
                super::transacting::serve(env, cells, self.meta.image(), caller, *ask);
            }
            Request::Schemas(call) => self.schema_request(env, caller, *call),
            Request::Admin(request) => administration::serve(env, &mut self.meta, caller, &request),
        }
    }

    fn transaction_message(&mut self, env: &mut Env, Route { to, message }: Route) {
        if let Some(cell) = self.partitions.cells.get_mut(&to) {
            cell.step(env, |core, now| core.transaction_message(now, message));
        }
    }

    /// Dispatches an expired timer or a completed background operation to the component that scheduled it.
    pub(crate) fn due(&mut self, env: &mut Env, due: Due) {
        match due {
            Due::Cell(partition, due) => {
                if let Some(cell) = self.partitions.cells.get_mut(&partition) {
                    cell.due(env, due);
                }
            }
            Due::Quorum => self.meta.due(env),
            Due::QuorumFlushed { through, cuts } => self.meta.flushed(env, through, cuts),
            Due::VoteStored(vote) => self.meta.vote_stored(env, vote),
            Due::Broker => {
                let asked = self.broker.due(env, &mut self.meta);
                self.obey(env, asked);
            }
            Due::Remembered(epoch) => {
                if self.log_dir.remembered <= Some(epoch) {
                    self.log_dir.remembered = Some(epoch);
                    self.broker_input(env, Input::Remembered(epoch));
                }
            }
            Due::SchemaProposal(number) => self.propose_schema_change(env, number),
            Due::Tier(due) => self.tier_due(env, due),
            Due::Fetcher(leader) => self.partitions.fetcher_due(env, leader),
            Due::Session(follower) => self.partitions.session_due(env, follower),
            Due::Fetch(fetch) => {
                self.fetches.due(&mut Logs { env, cells: &mut self.partitions.cells }, fetch);
            }
            Due::Share(partition) => self.share(env, |shares, around| shares.due(around, partition)),
            Due::ShareFetch(fetch) => self.share(env, |shares, around| shares.fetch_due(around, fetch)),
            Due::ShareAnswer(correlation) => {
                let late = Err(ErrorCode::RequestTimedOut);
                self.share(env, |shares, around| shares.answered(around, correlation, late));
            }
        }
    }

    /// Runs `step` on the node's share group state, with access to the partition cells and the metadata.
    fn share(&mut self, env: &mut Env, step: impl FnOnce(&mut Shares, &mut Around<'_>)) {
        let (cells, image) = (&mut self.partitions.cells, self.meta.image());
        step(&mut self.shares, &mut Around { env, cells, image });
    }

    /// Passes an input to the broker lifecycle, and carries out the resulting effects.
    pub(crate) fn broker_input(&mut self, env: &mut Env, input: Input) {
        let asked = self.broker.input(env, input);
        self.obey(env, asked);
    }

    fn obey(&mut self, env: &mut Env, asked: Vec<Effect>) {
        for effect in asked {
            match effect {
                Effect::Registered(epoch) => {
                    let at = env.now + env.load_delay().min(REMEMBERING_MAX);
                    env.plan(at, Due::Remembered(epoch));
                    self.partitions.registered(env, epoch);
                }
                Effect::Standing(standing) => {
                    env.tell(format_args!("{standing:?}"));
                    // Fetch again from the leaders that rejected this broker while it was fenced.
                    if let Some(epoch) = self.broker.epoch().filter(|_| standing == Standing::Active) {
                        self.partitions.registered(env, epoch);
                    }
                }
                Effect::IsrAnswered { item, result } => {
                    let (partition, answer) = (item.partition, isr::answered(item, result));
                    env.tell(format_args!("receives the ISR reply for {}: {answer:?}", env.truth.name_of(partition)));
                    if let Some(cell) = self.partitions.cells.get_mut(&partition) {
                        cell.input(env, answer);
                    }
                }
                Effect::MayStop => {
                    // A failed log cannot be closed cleanly.
                    let is_clean = !self.partitions.cells.values().any(|cell| cell.core().has_failed());
                    self.log_dir.clean_stop_of = self.broker.epoch().filter(|_| is_clean);
                    env.hooks.push(Hook::Stopped { node: env.here.node });
                }
                Effect::Send { .. } | Effect::ProducerIds(_) => {}
            }
        }
    }

    /// Runs the follow-up work of the current step until none remains. Reports a livelock (L12) after
    /// `FOLLOW_UPS_MAX` actions.
    pub(crate) fn settle(&mut self, env: &mut Env) {
        for _ in 0..TURNS_MAX {
            if let Some(local) = env.local.pop_front() {
                self.take(env, local);
            } else if let Some(answer) = self.meta.answered.pop_front() {
                self.answer(env, answer);
            } else if let Some((committed, ready)) = self.meta.committed.pop_front() {
                self.apply(env, &committed);
                // Reply only after applying, so that a client that learns of a new topic finds its leaders
                // serving.
                ready.into_iter().for_each(|answer| self.answer(env, answer));
            } else if !self.sees_controller(env)
                && env.local.is_empty()
                && self.meta.is_settled()
                && !self.partitions.hand_in(env)
                && !self.run_cold_reads(env)
            {
                return;
            }
        }
        let (node, next) = (env.here.broker(), env.local.front());
        let what =
            format!("a step of node {node} does not end; after {TURNS_MAX} follow-up actions the next is {next:?}");
        env.truth.complain("L12", what);
        env.local.clear();
    }

    /// Starts or stops this node's tracking of broker sessions to match its role in the quorum, and reports the
    /// current controller to the broker lifecycle. Returns whether the controller has changed.
    fn sees_controller(&mut self, env: &mut Env) -> bool {
        let controller = self.meta.quorum().leader().map(|leader| leader.id);
        self.broker.controller_changed(env, &mut self.meta);
        let is_news = self.broker.knows_another_controller(controller);
        if is_news {
            self.broker_input(env, Input::Controller(controller));
        }
        is_news
    }

    /// Applies committed metadata to the node's replicas, group coordinators and broker lifecycle.
    fn apply(&mut self, env: &mut Env, Committed { image, records }: &Committed) {
        env.truth.applied(env.here.broker(), image);
        let (before, next) = (std::mem::replace(&mut self.applied, image.offset()), image.offset());
        if next < before {
            env.truth.complain("O37", format_args!("the metadata at offset {next} is applied after the metadata at offset {before}"));
        }
        let was_known = self.is_known;
        self.is_known |= image.knows_process(env.here.broker(), self.broker.incarnation());
        if was_known {
            self.follow(env, image, records);
            self.mend(env, image);
        } else if self.is_known {
            self.follow_all(env, image);
        }
        self.forget_deleted_topics(env, image);
        self.broker_input(env, Input::TakesHealth(image.takes_replica_health()));
        self.broker_input(env, Input::Applied(image.offset()));
    }

    /// Sends the planned reply to a requester that waited for the controller, or `NotController` if the plan
    /// may not have been committed.
    fn answer(&mut self, env: &mut Env, (then, result): Answer) {
        if !matches!(then, Then::Nobody) {
            env.truth.controller_answers(env.here.broker(), result.unwrap_or_default());
        }
        match then {
            Then::Client(caller, code) => {
                let code = result.map_or(ErrorCode::NotController, |_| code);
                env.respond(caller, Response::Admin(code));
            }
            Then::Broker(asker, outcome) => {
                self.broker.answer(env, &self.meta, &asker, result.map(|_| outcome));
            }
            Then::Nobody => {}
        }
    }

    /// Carries out one follow-up action that a cell's step has queued for the node.
    fn take(&mut self, env: &mut Env, local: Local) {
        match local {
            Local::Propose { partition, proposal } => {
                let (name, at) = (env.truth.name_of(partition), proposal.partition_epoch);
                let ids: Vec<_> = proposal.isr.iter().map(|member| member.broker.0).collect();
                env.tell(format_args!("proposes {ids:?} for {name} at {at}"));
                let registered = |id| self.meta.image().broker(id).map(|registration| registration.epoch);
                let item = isr::item(partition, &proposal, registered);
                self.broker_input(env, Input::Alter(item));
            }
            Local::LogFailed { partition } => {
                self.give_up_damaged(env, partition);
                self.broker_input(env, Input::Health { partition, is_failed: true });
            }
            Local::Woken { broker, place } => self.partitions.woken(env, broker, place),
            Local::FetchNews { watcher, place } => {
                self.fetches.woken(&mut Logs { env, cells: &mut self.partitions.cells }, &watcher, place);
            }
            Local::ShareNews { partition, watch } => {
                self.share(env, |shares, around| shares.woken(around, partition, watch));
            }
            Local::ShareStoreNews { partition } => {
                self.share(env, |shares, around| shares.store_answered(around, partition));
            }
            Local::ShareAnswered { correlation, answer } => {
                self.share(env, |shares, around| shares.answered(around, correlation, answer));
            }
            Local::Transaction(message) => match message.route(self.meta.image()) {
                Some((leader, route)) if leader == env.here.broker() => self.transaction_message(env, route),
                Some((leader, route)) => env.send_to(leader, Message::Transaction(Box::new(route))),
                None => {}
            },
            Local::Matched { caller, at, request } => self.group_request(env, caller, at, *request),
            Local::Schemas(work) => self.schema_work(env, *work),
            Local::Moved { partition, change } => self.partitions.follows(partition, change),
        }
    }
}
