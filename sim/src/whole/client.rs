//! The simulated Kafka client, which routes requests and reconnects after failures, and the state that all
//! clients of a run share.

use crate::shared::rng::Rng;
use crate::whole::audit_log::AuditLog;
use crate::whole::history::{PartitionKey, RunHistory};
use crate::whole::network::{NetFaults, SimDial};
use crate::whole::store::RunStore;
use crate::whole::trace::RunTrace;
use highwater_broker::runtime::clock::FastForward;
use highwater_client::{ClientError, ClientOptions, Connection, Login};
use highwater_core::coordinator::internal_topics::key_type;
use highwater_core::sorted::SortedMap;
use highwater_core::time::Instant;
use highwater_protocol::messages::{FindCoordinatorRequest, MetadataRequest, MetadataResponse};
use highwater_protocol::schema::VersionRange;
use highwater_protocol::{ApiKey, ErrorCode, Request, Uuid};
use parking_lot::{Mutex, MutexGuard};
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
pub struct SimWorld {
    history: Mutex<RunHistory>,
    trace: Arc<Mutex<RunTrace>>,
    /// The prefix of this cluster's events in the trace. Empty for a run's own cluster.
    label: &'static str,
    /// The IP addresses of all nodes, in order of node id.
    pub hosts: Vec<String>,
    /// The fault state of the simulated network.
    pub net: Arc<NetFaults>,
    /// Whether records acknowledged with acks=all survive a power loss.
    pub is_durable: bool,
    /// The handle that advances the clocks of all nodes at once, so that a run can skip hours or days.
    pub fast_forward: FastForward,
    pub(crate) audit_log: Mutex<AuditLog>,
    store: OnceLock<RunStore>,
    have_faults_ended: AtomicBool,
    is_stopping: AtomicBool,
}

impl SimWorld {
    /// Creates the shared state for a new run with `nodes` nodes, an empty history and an empty trace.
    /// `is_durable` states that records acknowledged with acks=all must survive a power loss. With
    /// `is_printing`, the trace prints each line as it is recorded.
    pub fn new(nodes: usize, net: Arc<NetFaults>, is_durable: bool, is_printing: bool) -> Arc<Self> {
        let trace = Arc::new(Mutex::new(RunTrace::new(is_printing)));
        Arc::new(Self::with_hosts((1..).take(nodes).map(node_host).collect(), net, is_durable, trace))
    }

    /// Creates the shared state for a second cluster of `nodes` nodes, from which a mirror copies. It has its
    /// own history, but the same network and trace as `self`.
    pub(crate) fn for_source_cluster(&self, nodes: usize) -> Arc<Self> {
        let hosts = (1..=nodes).map(|id| format!("10.0.2.{id}")).collect();
        let world = Self::with_hosts(hosts, self.net.clone(), self.is_durable, self.trace.clone());
        Arc::new(Self { label: "source: ", ..world })
    }

    /// Creates the shared state for the side cluster `number`, which an ending starts next to this cluster. It has
    /// its own history, but the same network, trace and clocks as `self`.
    pub(crate) fn for_side_cluster(&self, number: usize, nodes: usize) -> Arc<Self> {
        let hosts = (1..=nodes).map(|id| format!("10.1.{number}.{id}")).collect();
        let world = Self::with_hosts(hosts, self.net.clone(), self.is_durable, self.trace.clone());
        Arc::new(Self { label: "side cluster: ", fast_forward: self.fast_forward.clone(), ..world })
    }

    fn with_hosts(
        hosts: Vec<String>,
        net: Arc<NetFaults>,
        is_durable: bool,
        trace: Arc<Mutex<RunTrace>>,
    ) -> Self {
        Self {
            hosts,
            history: Mutex::default(),
            trace,
            label: "",
            net,
            is_durable,
            fast_forward: FastForward::default(),
            audit_log: Mutex::default(),
            store: OnceLock::new(),
            have_faults_ended: AtomicBool::new(false),
            is_stopping: AtomicBool::new(false),
        }
    }

    /// Returns the IP address of this cluster's node `id`.
    pub(crate) fn host(&self, id: i32) -> &str {
        &self.hosts[id as usize - 1]
    }

    /// Adds a simulated object store to the run. Must be called before any node starts. Panics if the run
    /// already has one.
    pub(crate) fn add_store(&self, store: RunStore) {
        self.store.set(store).expect("a run has one store");
    }

    /// Returns the object store, if the run has one.
    pub(crate) fn store(&self) -> Option<&RunStore> {
        self.store.get()
    }

    /// Locks and returns the history of client operations.
    pub fn history(&self) -> MutexGuard<'_, RunHistory> {
        self.history.lock()
    }

    /// Records an event that may explain a later violation, such as a node fault, in the trace. Failure reports
    /// list these events separately.
    pub fn record_key_event(&self, event: impl Display) {
        self.trace().record_key_event(format_args!("{}{event}", self.label));
    }

    pub fn trace(&self) -> MutexGuard<'_, RunTrace> {
        self.trace.lock()
    }

    /// Returns the simulated time since the start of the run.
    pub fn now(&self) -> Instant {
        Instant::ZERO + self.trace().elapsed()
    }

    /// Marks the end of fault injection.
    pub fn end_faults(&self) {
        self.have_faults_ended.store(true, Ordering::Relaxed);
    }

    /// Whether fault injection has ended.
    pub fn have_faults_ended(&self) -> bool {
        self.have_faults_ended.load(Ordering::Relaxed)
    }

    /// Signals the clients to finish their current work and stop.
    pub fn request_stop(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }

    /// Clears the stop signal, so that clients started from now on keep running.
    pub fn cancel_stop(&self) {
        self.is_stopping.store(false, Ordering::Relaxed);
    }

    /// Whether the clients should stop, because a stop was requested or an oracle found a violation.
    pub fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Relaxed) || self.history().violation.is_some()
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
    /// Returns the topic id and partition index that identify `partition` of this topic in the run's history.
    pub const fn key(&self, partition: i32) -> PartitionKey {
        (self.id, partition)
    }
}

/// The broker to which a simulated client sends a request.
#[derive(Clone, Copy, Debug)]
pub enum RequestTarget<'a> {
    /// A randomly chosen broker.
    Any,
    Broker(i32),
    /// The leader of a partition.
    Leader(PartitionKey),
    /// The coordinator of a group.
    Coordinator(&'a str),
    /// The coordinator of a transactional id. The id must differ from all group names, because the client
    /// caches both kinds of coordinator in one map.
    Transaction(&'a str),
    /// Either the active controller or, at random, any broker, which forwards the request.
    Controller,
}

/// Returns the oldest version of an API that has the features on which the workloads and oracles rely.
/// `workload::request_variants` exercises the older versions.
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
struct ClientRoutes {
    hosts: SortedMap<i32, String>,
    /// The leader's id and the leader epoch of each partition.
    leaders: SortedMap<PartitionKey, (i32, i32)>,
    controller: i32,
}

/// A simulated Kafka client with its own connections, metadata cache and random generator.
#[derive(Debug)]
pub struct SimClient {
    /// The state that this client shares with the run's other clients and oracles: the history, the trace and
    /// the network.
    pub world: Arc<SimWorld>,
    /// The client's own random generator.
    pub rng: Rng,
    /// The client's name in the trace, also used as its client id.
    pub name: String,
    /// The open connections, keyed by host.
    connections: SortedMap<String, Connection>,
    routes: Option<ClientRoutes>,
    /// The leader id and leader epoch of each partition, from the newest leader epoch that any broker has
    /// reported. The client ignores older epochs, because a broker that is cut off from the cluster still
    /// responds with stale metadata (KIP-320).
    newest_leaders: SortedMap<PartitionKey, (i32, i32)>,
    coordinators: SortedMap<String, i32>,
    /// The version ranges that override the client's defaults, keyed by API key.
    versions: SortedMap<i16, VersionRange>,
    login: Option<Login>,
}

impl SimClient {
    /// Creates a client. It connects when it sends its first request.
    pub fn new(world: &Arc<SimWorld>, rng: Rng, name: impl Into<String>) -> Self {
        Self {
            world: world.clone(),
            rng,
            name: name.into(),
            connections: SortedMap::new(),
            routes: None,
            newest_leaders: SortedMap::new(),
            coordinators: SortedMap::new(),
            versions: SortedMap::new(),
            login: None,
        }
    }

    /// Makes the client connect to the SASL listener and authenticate with `login`.
    #[must_use]
    pub fn with_login(self, login: Login) -> Self {
        Self { login: Some(login), ..self }
    }

    /// Records an event in the trace under this client's name.
    pub fn record(&self, event: impl Display) {
        self.world.trace().record(format_args!("{}{}: {event}", self.world.label, self.name));
    }

    /// Restricts the client to versions `min..=max` of an API, clamped to the versions that exist.
    pub fn set_version_range(&mut self, key: ApiKey, min: i16, max: i16) {
        self.versions.insert(key.code(), VersionRange::new(min, max));
    }

    /// Picks a random API version for the next request of type `R`: from the range set with
    /// `set_version_range`, or else from the versions that have the features on which the workloads rely.
    pub fn pick_version<R: Request>(&mut self) -> i16 {
        let default_range = VersionRange::new(oldest_version(R::KEY), i16::MAX);
        let VersionRange { min, max } = self.versions.get(&R::KEY.code()).copied().unwrap_or(default_range);
        let [min, max] = [min, max].map(|version| version.clamp(R::VERSIONS.min, R::VERSIONS.max) as u64);
        self.rng.within(min, max) as i16
    }

    /// Returns an open connection to `target`. On failure, backs off and returns `None`.
    pub async fn connection(&mut self, target: RequestTarget<'_>) -> Option<Connection> {
        let host = self.resolve_host(target).await?;
        self.connection_to(&host).await
    }

    pub(crate) async fn connection_to(&mut self, host: &str) -> Option<Connection> {
        if let Some(connection) = self.connections.get(host).filter(|c| !c.is_closed()) {
            return Some(connection.clone());
        }
        let port =
            if self.login.is_some() { crate::whole::workload::acl_clients::LISTENER.1 } else { BROKER_PORT };
        let mut connected = self.connect(host, port).await;
        if let (Ok(connection), Some(login)) = (&connected, &self.login) {
            connected = connection.log_in(login).await.map(|()| connection.clone());
        }
        if let Ok(connection) = connected {
            self.connections.insert(host.to_owned(), connection.clone());
            return Some(connection);
        }
        self.invalidate_routes();
        self.back_off().await;
        None
    }

    /// Opens a new connection, which the client does not cache.
    pub async fn connect(&self, host: &str, port: u16) -> Result<Connection, ClientError> {
        let local_ip = CLIENTS_HOST.parse().expect("an address");
        let dial = SimDial { faults: self.world.net.clone(), local_ip, disk: None };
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
        let connection =
            boxed(self.connect(host, crate::whole::workload::acl_clients::LISTENER.1)).await.ok()?;
        match connection.log_in(login).await {
            Ok(()) => Some(Ok(connection)),
            Err(ClientError::Security(reason)) => Some(Err(reason)),
            Err(_) => None,
        }
    }

    async fn resolve_host(&mut self, target: RequestTarget<'_>) -> Option<String> {
        let broker = match target {
            RequestTarget::Any => return Some(self.any_host()),
            RequestTarget::Controller if self.rng.happens(500) => return Some(self.any_host()),
            RequestTarget::Controller => self.routes().await?.controller,
            RequestTarget::Broker(broker) => broker,
            RequestTarget::Leader(key) => self.leader(key).await?.0,
            RequestTarget::Coordinator(group) => self.coordinator(group).await?,
            RequestTarget::Transaction(id) => self.find_coordinator(key_type::TRANSACTION, id).await?,
        };
        let host = self.routes().await?.hosts.get(&broker).cloned();
        if host.is_none() {
            self.invalidate_routes();
            self.back_off().await;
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
            self.invalidate_routes();
            self.back_off().await;
        }
        leader
    }

    async fn routes(&mut self) -> Option<&ClientRoutes> {
        if self.routes.is_none() {
            let request =
                MetadataRequest { topics: None, allow_auto_topic_creation: false, ..Default::default() };
            let host = self.any_host();
            let version = self.pick_version::<MetadataRequest>();
            let response = self.send_to_host(&host, &request, version).await?;
            self.routes = Some(ClientRoutes::from_metadata(&response, &mut self.newest_leaders));
        }
        self.routes.as_ref()
    }

    /// Returns the node id of a group's coordinator. If the lookup fails, backs off and returns `None`.
    pub async fn coordinator(&mut self, group: &str) -> Option<i32> {
        self.find_coordinator(key_type::GROUP, group).await
    }

    async fn find_coordinator(&mut self, key_type: i8, key: &str) -> Option<i32> {
        if let Some(cached) = self.coordinators.get(key) {
            return Some(*cached);
        }
        let request =
            FindCoordinatorRequest { key: key.to_owned(), key_type, coordinator_keys: vec![key.to_owned()] };
        let host = self.any_host();
        // Version 0 supports only group coordinators.
        let version = self.pick_version::<FindCoordinatorRequest>().max(key_type.into());
        let response = self.send_to_host(&host, &request, version).await?;
        let (code, node_id) = response
            .coordinators
            .first()
            .map_or((response.error_code, response.node_id), |entry| (entry.error_code, entry.node_id));
        if code.is_error() {
            self.back_off().await;
            return None;
        }
        self.coordinators.insert(key.to_owned(), node_id);
        Some(node_id)
    }

    /// Discards the cached metadata and coordinators, so that the next request looks them up again.
    pub fn invalidate_routes(&mut self) {
        self.routes = None;
        self.coordinators.clear();
    }

    /// Calls [`SimClient::invalidate_routes`] if `code` is an error.
    pub fn invalidate_routes_on_error(&mut self, code: ErrorCode) {
        if code.is_error() {
            self.invalidate_routes();
        }
    }

    /// Returns `Some(())` if `code` is not an error. Otherwise discards the cached metadata and coordinators,
    /// and returns `None`.
    pub fn check_success(&mut self, code: ErrorCode) -> Option<()> {
        self.invalidate_routes_on_error(code);
        (!code.is_error()).then_some(())
    }

    /// Closes all connections. Responses in flight are lost.
    pub fn disconnect(&mut self) {
        self.connections.clear();
    }

    /// Sends a request once, in a randomly picked version. Backs off and returns `None` if the target cannot be
    /// found or reached, or no response arrives.
    pub async fn send<R: Request<Response: Send> + Sync>(
        &mut self,
        target: RequestTarget<'_>,
        request: &R,
    ) -> Option<R::Response> {
        let version = self.pick_version::<R>();
        self.send_with_version(target, request, version).await
    }

    /// Like [`SimClient::send`], but uses the given API version.
    pub async fn send_with_version<R: Request<Response: Send> + Sync>(
        &mut self,
        target: RequestTarget<'_>,
        request: &R,
        version: i16,
    ) -> Option<R::Response> {
        let host = boxed(self.resolve_host(target)).await?;
        self.send_to_host(&host, request, version).await
    }

    pub(crate) async fn send_to_host<R: Request<Response: Send> + Sync>(
        &mut self,
        host: &str,
        request: &R,
        version: i16,
    ) -> Option<R::Response> {
        let connection = boxed(self.connection_to(host)).await?;
        let response = boxed(async { connection.begin_in(request, version).await?.answer().await });
        match response.await {
            Ok(response) => Some(response),
            Err(error) => {
                self.record(format_args!("{} received no response: {error}", R::KEY));
                self.connections.remove(host);
                self.invalidate_routes();
                self.back_off().await;
                None
            }
        }
    }

    /// Sleeps for a short random backoff before a retry.
    pub async fn back_off(&mut self) {
        let backoff_ms = self.rng.within(5, 60);
        tokio::time::sleep(Duration::from_millis(backoff_ms)).await;
    }

    /// Sleeps for a random time between `min_ms` and `max_ms` milliseconds.
    pub async fn sleep_between(&mut self, min_ms: u64, max_ms: u64) {
        let sleep_ms = self.rng.within(min_ms, max_ms);
        tokio::time::sleep(Duration::from_millis(sleep_ms)).await;
    }
}

/// Erases the type of a large future. Otherwise the compiler copies its code into every workload that awaits
/// it.
fn boxed<'a, T>(future: impl Future<Output = T> + Send + 'a) -> Pin<Box<dyn Future<Output = T> + Send + 'a>> {
    Box::pin(future)
}

impl ClientRoutes {
    /// Builds a client's routing table (brokers, leaders and controller) from a Metadata response, and updates
    /// `newest_leaders`. A partition retains its leader from `newest_leaders` if that leader has a newer epoch
    /// than the response.
    fn from_metadata(
        response: &MetadataResponse,
        newest_leaders: &mut SortedMap<PartitionKey, (i32, i32)>,
    ) -> Self {
        let hosts = response.brokers.iter().map(|broker| (broker.node_id, broker.host.clone())).collect();
        let mut leaders = SortedMap::new();
        for topic in &response.topics {
            for partition in &topic.partitions {
                let key = (topic.topic_id, partition.partition_index);
                let reported = (partition.leader_id, partition.leader_epoch);
                let cached = newest_leaders.entry(key).or_insert(reported);
                if reported.1 >= cached.1 {
                    *cached = reported;
                }
                leaders.insert(key, *cached);
            }
        }
        Self { hosts, leaders, controller: response.controller_id }
    }
}
