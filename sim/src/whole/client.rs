//! The simulated Kafka client, which routes requests and reconnects after failures, and the state that all
//! clients of a run share.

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

/// The port on which every broker listens for clients.
pub const BROKER_PORT: u16 = 9092;

/// The IP address of the simulated machine that runs all clients.
pub const CLIENTS_HOST: &str = "10.0.1.1";

/// Returns the IP address of the node with the given id.
pub fn node_host(id: i32) -> String {
    format!("10.0.0.{id}")
}

/// The state that a run's clients, oracles and fault injection share for one simulated cluster.
#[derive(Debug)]
pub struct World {
    history: Mutex<History>,
    trace: Arc<Mutex<Trace>>,
    /// The prefix of this cluster's events in the trace. Empty except for a mirror's source cluster.
    label: &'static str,
    /// The IP addresses of all nodes, in order of node id.
    pub hosts: Vec<String>,
    /// The fault state of the simulated network.
    pub net: Arc<NetFaults>,
    /// Whether records acknowledged with acks=all survive a power loss.
    pub is_durable: bool,
    /// The handle that advances the clocks of all nodes at once.
    pub forward: FastForward,
    store: OnceLock<RunStore>,
    is_calm: AtomicBool,
    is_stopping: AtomicBool,
}

impl World {
    /// Creates the shared state for a new run with `nodes` nodes, an empty history and an empty trace.
    pub fn new(nodes: usize, net: Arc<NetFaults>, is_durable: bool, is_printing: bool) -> Arc<Self> {
        let trace = Arc::new(Mutex::new(Trace::new(is_printing)));
        Arc::new(Self::of((1..).take(nodes).map(node_host).collect(), net, is_durable, trace))
    }

    /// Creates the shared state of a mirror's source cluster. It uses the same network and trace as `self`.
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

    /// Returns the IP address of this cluster's node `id`.
    pub(crate) fn host(&self, id: i32) -> &str {
        &self.hosts[id as usize - 1]
    }

    /// Adds an object store to the run. Must be called before any node starts.
    pub(crate) fn add_store(&self, store: RunStore) {
        self.store.set(store).expect("a run has one store");
    }

    /// Returns the object store, if the run has one.
    pub(crate) fn store(&self) -> Option<&RunStore> {
        self.store.get()
    }

    /// Locks and returns the history of client operations.
    pub fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock()
    }

    /// Records a key event, such as a node fault, in the trace.
    pub fn note(&self, event: impl Display) {
        self.trace().tell(format_args!("{}{event}", self.label));
    }

    pub fn trace(&self) -> MutexGuard<'_, Trace> {
        self.trace.lock()
    }

    /// Returns the simulated time since the start of the run.
    pub fn now(&self) -> Instant {
        Instant::ZERO + self.trace().elapsed()
    }

    /// Marks the end of fault injection.
    pub fn calm(&self) {
        self.is_calm.store(true, Ordering::Relaxed);
    }

    /// Whether fault injection has ended.
    pub fn is_calm(&self) -> bool {
        self.is_calm.load(Ordering::Relaxed)
    }

    /// Signals the clients to finish their current work and stop.
    pub fn stop(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }

    /// Clears the stop signal, so that clients started from now on keep running.
    pub fn go_on(&self) {
        self.is_stopping.store(false, Ordering::Relaxed);
    }

    /// Whether the clients should stop, because a stop was requested or an oracle found a violation.
    pub fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Relaxed) || self.history().complaint.is_some()
    }
}

/// The name, id and partition count of a topic that the simulated clients use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicInfo {
    pub name: String,
    pub id: Uuid,
    /// The number of partitions.
    pub partitions: i32,
}

impl TopicInfo {
    /// Returns the key under which the history stores the given partition of this topic.
    pub const fn key(&self, partition: i32) -> PartitionKey {
        (self.id, partition)
    }
}

/// The broker to which a simulated client sends a request.
#[derive(Clone, Copy, Debug)]
pub enum To<'a> {
    /// A randomly chosen broker.
    Any,
    Broker(i32),
    /// The leader of a partition.
    Leader(PartitionKey),
    /// The coordinator of a group.
    Coordinator(&'a str),
    /// The coordinator of a transactional id. The id must differ from all group names, because they share one
    /// cache.
    Transaction(&'a str),
    /// Either the active controller or, at random, any broker, which forwards the request.
    Controller,
}

/// Returns the oldest version of an API that has the features on which the workloads and oracles rely.
/// `workload::survey` exercises the older versions.
const fn oldest_version(key: ApiKey) -> i16 {
    match key {
        // Topic ids distinguish a topic from an earlier topic with the same name.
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

/// A client's cached cluster metadata: broker addresses, partition leaders and the controller.
#[derive(Debug, Default)]
struct Routes {
    hosts: SortedMap<i32, String>,
    /// The leader's id and the leader epoch of each partition.
    leaders: SortedMap<PartitionKey, (i32, i32)>,
    controller: i32,
}

/// A simulated Kafka client with its own connections, metadata cache and random generator.
#[derive(Debug)]
pub struct Client {
    /// The state shared with the run's other clients and oracles.
    pub world: Arc<World>,
    /// The client's own random generator.
    pub rng: Rng,
    /// The client's name in the trace, also used as its client id.
    pub name: String,
    /// The open connections, keyed by host.
    connections: SortedMap<String, Connection>,
    routes: Option<Routes>,
    /// The leader and epoch of each partition, from the newest leader epoch that any broker has reported. A
    /// partitioned broker still responds, but with stale metadata (KIP-320).
    newest: SortedMap<PartitionKey, (i32, i32)>,
    coordinators: SortedMap<String, i32>,
    /// The version ranges that override the client's defaults, keyed by API key.
    versions: SortedMap<i16, VersionRange>,
    login: Option<Login>,
}

impl Client {
    /// Creates a client. It connects when it sends its first request.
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

    /// Makes the client connect to the SASL listener and authenticate with `login`.
    #[must_use]
    pub fn logging_in(self, login: Login) -> Self {
        Self { login: Some(login), ..self }
    }

    /// Records an event in the trace under this client's name.
    pub fn note(&self, event: impl Display) {
        self.world.trace().note(format_args!("{}{}: {event}", self.world.label, self.name));
    }

    /// Restricts the client to versions `min..=max` of an API, clamped to the versions that exist.
    pub fn speak(&mut self, key: ApiKey, min: i16, max: i16) {
        self.versions.insert(key.code(), VersionRange::new(min, max));
    }

    /// Picks a random API version for the next request of type `R`.
    pub fn version<R: Request>(&mut self) -> i16 {
        let usual = VersionRange::new(oldest_version(R::KEY), i16::MAX);
        let VersionRange { min, max } = self.versions.get(&R::KEY.code()).copied().unwrap_or(usual);
        let [min, max] = [min, max].map(|version| version.clamp(R::VERSIONS.min, R::VERSIONS.max) as u64);
        self.rng.within(min, max) as i16
    }

    /// Returns an open connection to `target`. On failure, backs off and returns `None`.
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

    /// Opens a new connection, which the client does not cache.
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

    /// Authenticates on a new connection. Returns the connection, or the reason why the broker rejected the
    /// credentials. Returns `None` if the connection fails or no response arrives.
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

    /// Returns a partition's leader id and leader epoch. If no leader is known, backs off and returns `None`.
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

    /// Returns the node id of a group's coordinator. If the lookup fails, backs off and returns `None`.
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
        // Version 0 supports only group coordinators.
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

    /// Discards the cached metadata and coordinators, so that the next request looks them up again.
    pub fn reroute(&mut self) {
        self.routes = None;
        self.coordinators.clear();
    }

    /// Calls [`SimClient::invalidate_routes`] if `code` is an error.
    pub fn heed(&mut self, code: ErrorCode) {
        if code.is_error() {
            self.reroute();
        }
    }

    /// Returns `Some(())` if `code` is a success. Otherwise discards the cached routes and returns `None`.
    pub fn succeeded(&mut self, code: ErrorCode) -> Option<()> {
        self.heed(code);
        (!code.is_error()).then_some(())
    }

    /// Closes all connections. Responses in flight are lost.
    pub fn disconnect(&mut self) {
        self.connections.clear();
    }

    /// Sends a request once, in a randomly picked version. Returns `None` if no response arrives.
    pub async fn ask<R: Request<Response: Send> + Sync>(
        &mut self,
        to: To<'_>,
        request: &R,
    ) -> Option<R::Response> {
        let version = self.version::<R>();
        self.ask_in(to, request, version).await
    }

    /// Like [`SimClient::send`], but uses the given API version.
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
                self.note(format_args!("{} received no response: {error}", R::KEY));
                self.connections.remove(host);
                self.reroute();
                self.pause().await;
                None
            }
        }
    }

    /// Sleeps for a short random backoff before a retry.
    pub async fn pause(&mut self) {
        let pause = self.rng.within(5, 60);
        tokio::time::sleep(Duration::from_millis(pause)).await;
    }

    /// Sleeps for a random time between `min_ms` and `max_ms` milliseconds.
    pub async fn rest(&mut self, ms_from: u64, ms_to: u64) {
        let rest = self.rng.within(ms_from, ms_to);
        tokio::time::sleep(Duration::from_millis(rest)).await;
    }
}

/// Erases the type of a large future. Otherwise the compiler copies its code into every workload that awaits
/// it.
fn boxed<'a, T>(future: impl Future<Output = T> + Send + 'a) -> Pin<Box<dyn Future<Output = T> + Send + 'a>> {
    Box::pin(future)
}

impl Routes {
    /// Builds the routes from a Metadata response and updates `newest_leaders`. A partition retains its
    /// previously reported leader if that leader has a newer epoch.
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
