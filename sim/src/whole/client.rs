//! A simulated client: connections that it makes again when they break, whom it asks for what, and what all clients of
//! a run share.

use crate::shared::rng::Rng;
use crate::whole::history::{History, PartitionKey};
use crate::whole::network::{NetFaults, SimDial};
use crate::whole::store::RunStore;
use crate::whole::trace::Trace;
use highwater_broker::runtime::clock::FastForward;
use highwater_client::{ClientError, ClientOptions, Connection, Login};
use highwater_core::coordinator::internal_topics::key_type;
use highwater_core::sorted::SortedMap;
use highwater_core::sync::{Mutex, MutexGuard};
use highwater_core::time::Instant;
use highwater_protocol::messages::{FindCoordinatorRequest, MetadataRequest, MetadataResponse};
use highwater_protocol::schema::VersionRange;
use highwater_protocol::{ApiKey, ErrorCode, Request, Uuid};
use std::fmt::Display;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// Where every broker listens for clients.
pub const BROKER_PORT: u16 = 9092;

/// The machine that all clients are on.
pub const CLIENTS_HOST: &str = "10.0.1.1";

/// The host of a node.
pub fn node_host(id: i32) -> String {
    format!("10.0.0.{id}")
}

/// What a run's clients, oracles and chaos share.
#[derive(Debug)]
pub struct World {
    history: Mutex<History>,
    trace: Arc<Mutex<Trace>>,
    /// Stands before its notes in the trace.
    label: &'static str,
    /// The hosts of all nodes.
    pub hosts: Vec<String>,
    /// The network.
    pub net: Arc<NetFaults>,
    /// Whether records answered with acks=all survive a power cut.
    pub is_durable: bool,
    /// Skips time for all nodes.
    pub forward: FastForward,
    store: OnceLock<RunStore>,
    is_calm: AtomicBool,
    is_stopping: AtomicBool,
}

impl World {
    /// A world in which nothing has happened.
    pub fn new(nodes: usize, net: Arc<NetFaults>, is_durable: bool, is_printing: bool) -> Arc<Self> {
        let trace = Arc::new(Mutex::new(Trace::new(is_printing)));
        Arc::new(Self::of((1..).take(nodes).map(node_host).collect(), net, is_durable, trace))
    }

    /// The world of a second cluster, which a mirror copies. It shares the network and the trace with this one.
    pub(crate) fn of_source(&self, nodes: usize) -> Arc<Self> {
        let hosts = (1..=nodes).map(|id| format!("10.0.2.{id}")).collect();
        let world = Self::of(hosts, self.net.clone(), self.is_durable, self.trace.clone());
        Arc::new(Self { label: "source: ", ..world })
    }

    fn of(hosts: Vec<String>, net: Arc<NetFaults>, is_durable: bool, trace: Arc<Mutex<Trace>>) -> Self {
        Self {
            hosts,
            history: Mutex::default(),
            trace,
            label: "",
            net,
            is_durable,
            forward: FastForward::default(),
            store: OnceLock::new(),
            is_calm: AtomicBool::new(false),
            is_stopping: AtomicBool::new(false),
        }
    }

    /// The host of one of its nodes.
    pub(crate) fn host(&self, id: i32) -> &str {
        &self.hosts[id as usize - 1]
    }

    /// Gives the run an object store, before any node starts.
    pub(crate) fn add_store(&self, store: RunStore) {
        self.store.set(store).expect("a run has one store");
    }

    /// The object store, if the run has one.
    pub(crate) fn store(&self) -> Option<&RunStore> {
        self.store.get()
    }

    /// What happened.
    pub fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock()
    }

    /// Notes what happens to nodes in the trace.
    pub fn note(&self, event: impl Display) {
        self.trace().tell(format_args!("{}{event}", self.label));
    }

    pub fn trace(&self) -> MutexGuard<'_, Trace> {
        self.trace.lock()
    }

    /// The simulated time since the beginning.
    pub fn now(&self) -> Instant {
        Instant::ZERO + self.trace().elapsed()
    }

    /// Nothing goes wrong from now on.
    pub fn calm(&self) {
        self.is_calm.store(true, Ordering::Relaxed);
    }

    /// Whether the faults are over.
    pub fn is_calm(&self) -> bool {
        self.is_calm.load(Ordering::Relaxed)
    }

    /// Asks the clients to finish what they do.
    pub fn stop(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }

    /// Whoever begins now is not asked to end.
    pub fn go_on(&self) {
        self.is_stopping.store(false, Ordering::Relaxed);
    }

    /// Whether clients are to end.
    pub fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Relaxed) || self.history().complaint.is_some()
    }
}

/// A topic that clients use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicInfo {
    pub name: String,
    pub id: Uuid,
    /// How many partitions it has.
    pub partitions: i32,
}

impl TopicInfo {
    /// A partition's place in the history.
    pub const fn key(&self, partition: i32) -> PartitionKey {
        (self.id, partition)
    }
}

/// Where a request goes.
#[derive(Clone, Copy, Debug)]
pub enum To<'a> {
    /// Any broker.
    Any,
    Broker(i32),
    /// The leader of a partition.
    Leader(PartitionKey),
    /// The coordinator of a group.
    Coordinator(&'a str),
    /// The coordinator of a transactional id, which no group has as its name.
    Transaction(&'a str),
    /// The active controller, or any broker, which forwards it.
    Controller,
}

/// The oldest version that has what workloads and oracles rely on. `workload::survey` speaks the older ones.
const fn oldest_version(key: ApiKey) -> i16 {
    match key {
        // Topic ids tell a topic from an earlier one of its name.
        ApiKey::Produce | ApiKey::Fetch => 13,
        ApiKey::Metadata => 12,
        ApiKey::DeleteTopics => 6,
        // Leader epochs.
        ApiKey::ListOffsets => 4,
        // Directory ids.
        ApiKey::DescribeQuorum => 2,
        // Unclean elections, and the lag.
        ApiKey::ElectLeaders | ApiKey::DescribeShareGroupOffsets => 1,
        _ => 0,
    }
}

/// What a client knows of the cluster.
#[derive(Debug, Default)]
struct Routes {
    hosts: SortedMap<i32, String>,
    /// Who leads, in which epoch.
    leaders: SortedMap<PartitionKey, (i32, i32)>,
    controller: i32,
}

/// One client.
#[derive(Debug)]
pub struct Client {
    /// What it shares.
    pub world: Arc<World>,
    /// Its own randomness.
    pub rng: Rng,
    /// How the trace calls it.
    pub name: String,
    /// By host.
    connections: SortedMap<String, Connection>,
    routes: Option<Routes>,
    /// Who leads each partition in the newest epoch that anybody told of. A broker that is cut off still answers, with
    /// what was true before (KIP-320).
    newest: SortedMap<PartitionKey, (i32, i32)>,
    coordinators: SortedMap<String, i32>,
    /// The versions that it speaks, by API, where they are not the usual ones.
    versions: SortedMap<i16, VersionRange>,
    login: Option<Login>,
}

impl Client {
    /// A client that connects when it first asks.
    pub fn new(world: &Arc<World>, rng: Rng, name: impl Into<String>) -> Self {
        Self {
            world: world.clone(),
            rng,
            name: name.into(),
            connections: SortedMap::new(),
            routes: None,
            newest: SortedMap::new(),
            coordinators: SortedMap::new(),
            versions: SortedMap::new(),
            login: None,
        }
    }

    /// The same at the listener with SASL.
    #[must_use]
    pub fn logging_in(self, login: Login) -> Self {
        Self { login: Some(login), ..self }
    }

    /// Notes an event in the trace under this client's name.
    pub fn note(&self, event: impl Display) {
        self.world.trace().note(format_args!("{}{}: {event}", self.world.label, self.name));
    }

    /// From now on it speaks these versions of an API, as far as they exist.
    pub fn speak(&mut self, key: ApiKey, min: i16, max: i16) {
        self.versions.insert(key.code(), VersionRange::new(min, max));
    }

    /// Draws the version of the next request.
    pub fn version<R: Request>(&mut self) -> i16 {
        let usual = VersionRange::new(oldest_version(R::KEY), i16::MAX);
        let VersionRange { min, max } = self.versions.get(&R::KEY.code()).copied().unwrap_or(usual);
        let [min, max] = [min, max].map(|version| version.clamp(R::VERSIONS.min, R::VERSIONS.max) as u64);
        self.rng.within(min, max) as i16
    }

    /// A live connection to whom the request goes, or after a pause none.
    pub async fn connection(&mut self, to: To<'_>) -> Option<Connection> {
        let host = self.host(to).await?;
        self.connection_to(&host).await
    }

    async fn connection_to(&mut self, host: &str) -> Option<Connection> {
        if let Some(connection) = self.connections.get(host).filter(|c| !c.is_closed()) {
            return Some(connection.clone());
        }
        let port =
            if self.login.is_some() { crate::whole::workload::guarded::LISTENER.1 } else { BROKER_PORT };
        let mut connected = self.connect(host, port).await;
        if let (Ok(connection), Some(login)) = (&connected, &self.login) {
            connected = connection.log_in(login).await.map(|()| connection.clone());
        }
        if let Ok(connection) = connected {
            self.connections.insert(host.to_owned(), connection.clone());
            return Some(connection);
        }
        self.reroute();
        self.pause().await;
        None
    }

    /// A new connection, which the client does not keep.
    pub async fn connect(&self, host: &str, port: u16) -> Result<Connection, ClientError> {
        let here = CLIENTS_HOST.parse().expect("an address");
        let dial = SimDial { faults: self.world.net.clone(), here, disk: None };
        let options = ClientOptions {
            client_id: self.name.clone(),
            connect_max: Duration::from_secs(1),
            request_max: Duration::from_secs(3),
            ..ClientOptions::default()
        };
        Connection::connect(&dial, host, port, options).await
    }

    /// Logs in on a new connection. Returns that, or why the broker refuses the login; nothing if no answer comes.
    pub async fn try_login(&self, host: &str, login: &Login) -> Option<Result<Connection, String>> {
        let connection = boxed(self.connect(host, crate::whole::workload::guarded::LISTENER.1)).await.ok()?;
        match connection.log_in(login).await {
            Ok(()) => Some(Ok(connection)),
            Err(ClientError::Security(why)) => Some(Err(why)),
            Err(_) => None,
        }
    }

    async fn host(&mut self, to: To<'_>) -> Option<String> {
        let broker = match to {
            To::Any => return Some(self.any_host()),
            To::Controller if self.rng.happens(500) => return Some(self.any_host()),
            To::Controller => self.routes().await?.controller,
            To::Broker(broker) => broker,
            To::Leader(key) => self.leader(key).await?.0,
            To::Coordinator(group) => self.coordinator(group).await?,
            To::Transaction(id) => self.find_coordinator(key_type::TRANSACTION, id).await?,
        };
        let host = self.routes().await?.hosts.get(&broker).cloned();
        if host.is_none() {
            self.reroute();
            self.pause().await;
        }
        host
    }

    fn any_host(&mut self) -> String {
        self.rng.pick(&self.world.hosts).clone()
    }

    /// Who leads a partition, in which epoch; after a pause nobody.
    pub async fn leader(&mut self, key: PartitionKey) -> Option<(i32, i32)> {
        let leader = self.routes().await?.leaders.get(&key).copied().filter(|(leader, _)| *leader >= 0);
        if leader.is_none() {
            self.reroute();
            self.pause().await;
        }
        leader
    }

    async fn routes(&mut self) -> Option<&Routes> {
        if self.routes.is_none() {
            let request =
                MetadataRequest { topics: None, allow_auto_topic_creation: false, ..Default::default() };
            let host = self.any_host();
            let version = self.version::<MetadataRequest>();
            let answer = self.ask_host(&host, &request, version).await?;
            self.routes = Some(Routes::of(&answer, &mut self.newest));
        }
        self.routes.as_ref()
    }

    /// The coordinator of a group; after a pause nobody.
    pub async fn coordinator(&mut self, group: &str) -> Option<i32> {
        self.find_coordinator(key_type::GROUP, group).await
    }

    async fn find_coordinator(&mut self, key_type: i8, key: &str) -> Option<i32> {
        if let Some(known) = self.coordinators.get(key) {
            return Some(*known);
        }
        let request =
            FindCoordinatorRequest { key: key.to_owned(), key_type, coordinator_keys: vec![key.to_owned()] };
        let host = self.any_host();
        // Version 0 knows only groups.
        let version = self.version::<FindCoordinatorRequest>().max(key_type.into());
        let answer = self.ask_host(&host, &request, version).await?;
        let (code, node_id) = answer
            .coordinators
            .first()
            .map_or((answer.error_code, answer.node_id), |found| (found.error_code, found.node_id));
        if code.is_error() {
            self.pause().await;
            return None;
        }
        self.coordinators.insert(key.to_owned(), node_id);
        Some(node_id)
    }

    /// What is known of the cluster may be old.
    pub fn reroute(&mut self) {
        self.routes = None;
        self.coordinators.clear();
    }

    /// As [`Client::reroute`] if a broker has answered with an error.
    pub fn heed(&mut self, code: ErrorCode) {
        if code.is_error() {
            self.reroute();
        }
    }

    /// As [`Client::heed`]; nothing if the code is an error.
    pub fn succeeded(&mut self, code: ErrorCode) -> Option<()> {
        self.heed(code);
        (!code.is_error()).then_some(())
    }

    /// Gives all connections up: answers under way are lost.
    pub fn disconnect(&mut self) {
        self.connections.clear();
    }

    /// Asks once; nothing if the answer does not come.
    pub async fn ask<R: Request<Response: Send> + Sync>(
        &mut self,
        to: To<'_>,
        request: &R,
    ) -> Option<R::Response> {
        let version = self.version::<R>();
        self.ask_in(to, request, version).await
    }

    /// As [`Client::ask`], in this version.
    pub async fn ask_in<R: Request<Response: Send> + Sync>(
        &mut self,
        to: To<'_>,
        request: &R,
        version: i16,
    ) -> Option<R::Response> {
        let host = boxed(self.host(to)).await?;
        self.ask_host(&host, request, version).await
    }

    pub(crate) async fn ask_host<R: Request<Response: Send> + Sync>(
        &mut self,
        host: &str,
        request: &R,
        version: i16,
    ) -> Option<R::Response> {
        let connection = boxed(self.connection_to(host)).await?;
        let answer = boxed(async { connection.begin_in(request, version).await?.answer().await });
        match answer.await {
            Ok(answer) => Some(answer),
            Err(error) => {
                self.note(format_args!("{} got no answer: {error}", R::KEY));
                self.connections.remove(host);
                self.reroute();
                self.pause().await;
                None
            }
        }
    }

    /// A retry's pause.
    pub async fn pause(&mut self) {
        let pause = self.rng.within(5, 60);
        tokio::time::sleep(Duration::from_millis(pause)).await;
    }

    /// Sleeps for a drawn time.
    pub async fn rest(&mut self, ms_from: u64, ms_to: u64) {
        let rest = self.rng.within(ms_from, ms_to);
        tokio::time::sleep(Duration::from_millis(rest)).await;
    }
}

/// Hides the type of a large future. Otherwise the compiler copies its code into every workload that waits for it.
fn boxed<'a, T>(future: impl Future<Output = T> + Send + 'a) -> Pin<Box<dyn Future<Output = T> + Send + 'a>> {
    Box::pin(future)
}

impl Routes {
    /// What a broker tells, where nobody told of a newer leader before.
    fn of(answer: &MetadataResponse, newest: &mut SortedMap<PartitionKey, (i32, i32)>) -> Self {
        let hosts = answer.brokers.iter().map(|broker| (broker.node_id, broker.host.clone())).collect();
        let mut leaders = SortedMap::new();
        for topic in &answer.topics {
            for partition in &topic.partitions {
                let key = (topic.topic_id, partition.partition_index);
                let told = (partition.leader_id, partition.leader_epoch);
                let known = newest.entry(key).or_insert(told);
                if told.1 >= known.1 {
                    *known = told;
                }
                leaders.insert(key, *known);
            }
        }
        Self { hosts, leaders, controller: answer.controller_id }
    }
}
