//! A simulated machine that runs a real node on a simulated disk and network, either standalone or in a
//! cluster. A run can start, crash and restart it.
//!
//! This module performs kills and power losses. Immediately after each start, before any client is served, it
//! compares the recovered logs with the logs from before the crash.

mod http;
mod offline;
mod settings;
mod sources;
mod start_options;

pub(crate) use http::{HTTP_PORT, HTTP_SETTING, INTERNAL_CLIENT_PORT};
pub(crate) use offline::{MachineSnapshot, StoppedLog};
pub(crate) use start_options::StartOptions;

use crate::shared::check::dump::{LogDump, LogReader};
use crate::shared::check::log::{self, CrashLoss};
use crate::shared::check::{coordinator, records};
use crate::shared::disk::{DiskFaults, SimDisk};
use crate::shared::meta_store::SimMetaStore;
use crate::shared::rng::Rng;
use crate::shared::small_scale::SMALL_SCALE;
use crate::whole::client::{BROKER_PORT, SimWorld};
use crate::whole::history::PartitionKey;
use crate::whole::network::{SimDial, SimListen};
use crate::whole::workload::COMPACTED_TOPIC;
use highwater_broker::broker::Broker;
use highwater_broker::controller::InitialController;
use highwater_broker::node::{ExternalConnectors, Node, NodeSetup, Platform};
use highwater_broker::partition::Partition;
use highwater_broker::replicas::LogOpening;
use highwater_broker::runtime::Runtime;
use highwater_broker::runtime::background::Workers;
use highwater_broker::runtime::clock::WallClockOffset;
use highwater_broker::start::founder::Founder;
use highwater_broker::storage::log::{Log, LogError};
use highwater_core::config::ConfigMap;
use highwater_core::ids::BrokerId;
use highwater_core::metadata::Endpoint;
use highwater_core::replica::{OfflineReason, ReplicaRole};
use highwater_core::sorted::SortedMap;
use highwater_core::transport::{PEER_LISTENER, PeerAddress};
use highwater_http::Gateway;
use highwater_protocol::Uuid;
use madsim::runtime::{Handle, NodeHandle};
use madsim::task::{JoinError, JoinHandle};
use parking_lot::Mutex;
use sources::SourceClients;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// The compacted topics. Compaction rewrites their stored batches, so the oracles cannot expect those to stay
/// unchanged.
pub(crate) const COMPACTED_TOPICS: [&str; 6] = [
    "__transaction_state",
    "__schemas",
    crate::shared::transactions::RECEIPTS,
    "__consumer_offsets",
    "__share_group_state",
    COMPACTED_TOPIC,
];

/// The data directory of every node.
pub(crate) const DATA_DIR: &str = "/data";

/// The port on which a cluster node listens for its peers.
const PEER_PORT: u16 = 9192;

/// The number of metadata log bytes between two snapshots, unless the run configures another value.
const SNAPSHOT_BYTES: u32 = 8 << 10;

/// The simulated time after which a node's start counts as failed.
const START_TIME_MAX: Duration = Duration::from_secs(10);

/// The kind of crash that ends an incarnation of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CrashKind {
    /// The process is killed. The page cache survives.
    Kill,
    /// The machine loses power. Data that was not synced may be lost.
    PowerLoss,
}

/// The result of starting a broker on a simulated machine.
#[derive(Debug)]
enum StartOutcome {
    Running(Broker, Option<Arc<Gateway>>),
    Failed(String),
}

/// A simulated host with its disk, clock and configuration, which runs one real node across crashes and
/// restarts.
pub struct SimMachine {
    id: i32,
    ip: IpAddr,
    world: Arc<SimWorld>,
    rng: Rng,
    config: ConfigMap,
    disk: SimDisk,
    meta: Arc<SimMetaStore>,
    madsim_node: NodeHandle,
    start_outcome: Arc<Mutex<Option<StartOutcome>>>,
    node: Option<Arc<Node>>,
    previous: PreviousIncarnation,
    /// Whether the files were rolled back since the disk was last remounted, which the node cannot detect.
    pub(crate) has_hidden_rollback: bool,
    is_suspended: bool,
    incarnation: [u8; 8],
    /// The node ids of the cluster's initial controllers. Empty for a standalone node.
    controllers: Vec<i32>,
    /// The port on which the node listens for its peers. A run may change it between restarts, whereas the
    /// peers' configurations always name the original port, `PEER_PORT`.
    peer_port: u16,
    wall_error: WallClockOffset,
    logs: Arc<NodeLogReaders>,
    start_options: StartOptions,
    source_clients: SourceClients,
}

/// The readers through which the oracles read the partition logs and the metadata log of one node process. Each
/// restart creates new readers.
#[derive(Debug)]
pub struct NodeLogReaders {
    disk: SimDisk,
    partitions: Mutex<SortedMap<PartitionKey, LogReader>>,
    metadata: Mutex<LogReader>,
}

impl NodeLogReaders {
    fn new(disk: &SimDisk) -> Arc<Self> {
        Arc::new(Self { disk: disk.clone(), partitions: Mutex::default(), metadata: Mutex::default() })
    }

    fn dump(&self, partition: &Partition) -> Result<LogDump, String> {
        self.partitions.lock().entry(partition_key(partition)).or_default().dump(partition, &self.disk)
    }

    /// Reads the contents of the metadata log.
    pub fn dump_metadata(&self, log: &Log) -> Result<LogDump, String> {
        self.metadata.lock().dump_metadata(log, &self.disk)
    }
}

/// The last observed state of a node's logs before a crash, with which the recovered logs are compared.
#[derive(Clone, Debug, Default)]
struct PreviousIncarnation {
    logs: SortedMap<PartitionKey, (String, LogDump)>,
    flushed: SortedMap<PartitionKey, i64>,
    allowed_loss: Option<CrashLoss>,
    /// Whether a power loss may legitimately have discarded acknowledged data, which applies only to a single
    /// node without durable acks.
    may_have_lost_data: bool,
}

impl std::fmt::Debug for SimMachine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SimMachine").field("id", &self.id).field("disk", &self.disk).finish_non_exhaustive()
    }
}

fn partition_key(partition: &Partition) -> PartitionKey {
    (Uuid(partition.id().topic_id.0), partition.id().partition.0)
}

impl SimMachine {
    /// Creates a machine with an empty disk, without starting its node.
    pub fn new(world: &Arc<SimWorld>, mut rng: Rng, id: i32, mut config: ConfigMap) -> Self {
        // A small interval makes even a run of a few minutes create and delete metadata snapshots.
        let snapshots = "metadata.log.max.record.bytes.between.snapshots".to_owned();
        config.entry(snapshots).or_insert_with(|| SNAPSHOT_BYTES.to_string());
        for (name, value) in SMALL_SCALE {
            config.entry(name.to_owned()).or_insert_with(|| value.to_string());
        }
        let ip = world.host(id).parse().expect("a node's host is an address");
        let madsim_node = Handle::current().create_node().name(format!("node-{id}")).ip(ip).build();
        let disk = SimDisk::new(rng.next_u64());
        Self {
            id,
            ip,
            world: world.clone(),
            rng,
            config,
            logs: NodeLogReaders::new(&disk),
            disk,
            meta: Arc::default(),
            madsim_node,
            start_outcome: Arc::default(),
            node: None,
            previous: PreviousIncarnation::default(),
            has_hidden_rollback: false,
            is_suspended: false,
            incarnation: [0; 8],
            controllers: Vec::new(),
            peer_port: PEER_PORT,
            wall_error: WallClockOffset::default(),
            start_options: StartOptions::default(),
            source_clients: SourceClients::default(),
        }
    }

    /// Configures the node to bootstrap or join a cluster with these initial controllers.
    #[must_use]
    pub fn with_controllers(mut self, controllers: &[i32]) -> Self {
        self.controllers = controllers.to_vec();
        self
    }

    /// Assigns the node to a rack and enables rack-aware replica selection.
    pub fn use_rack(&mut self) {
        self.config.insert("broker.rack".to_owned(), rack(self.id));
        let selector = "org.apache.kafka.common.replica.RackAwareReplicaSelector";
        self.config.insert("replica.selector.class".to_owned(), selector.to_owned());
    }

    /// Returns the node's id.
    pub const fn id(&self) -> i32 {
        self.id
    }

    /// Returns the machine's IP address.
    pub const fn ip(&self) -> IpAddr {
        self.ip
    }

    /// Returns the port on which the node listens for peers.
    pub const fn peer_port(&self) -> u16 {
        self.peer_port
    }

    /// Whether the node listens for peers on the port that their configurations name.
    pub const fn is_at_configured_port(&self) -> bool {
        self.peer_port == PEER_PORT
    }

    /// Makes the node's next incarnation listen for peers on a different port.
    pub fn change_peer_port(&mut self) {
        self.peer_port += 1;
        self.record_key_event(format_args!("moves to port {}", self.peer_port));
    }

    /// Makes the node's next incarnation listen for peers on the originally configured port.
    pub const fn reset_peer_port(&mut self) {
        self.peer_port = PEER_PORT;
    }

    /// Returns the node, or `None` if it is not running.
    pub const fn node(&self) -> Option<&Arc<Node>> {
        self.node.as_ref()
    }

    /// Adds a key event to the trace, prefixed with this node's id. A key event, such as a crash, may explain a
    /// later violation, so failure reports list it separately.
    fn record_key_event(&self, event: impl std::fmt::Display) {
        self.world.record_key_event(format_args!("node {}: {event}", self.id));
    }

    /// Whether the node is running, and one of its partitions is offline after a storage error or cannot be
    /// inspected after a panic.
    pub fn has_failed_log(&self) -> bool {
        let has_failed = |partition: &Arc<Partition>| {
            partition
                .inspect(|replica, _| matches!(replica.role(), ReplicaRole::Offline(OfflineReason::Storage)))
                .unwrap_or(true)
        };
        self.node.as_ref().is_some_and(|node| node.partition_table().all().iter().any(has_failed))
    }

    /// Returns the simulated disk that the node's current process uses. Each crash replaces this handle.
    pub const fn disk(&self) -> &SimDisk {
        &self.disk
    }

    /// Returns the readers through which the oracles read the logs of the node's current process.
    pub fn logs(&self) -> &NodeLogReaders {
        &self.logs
    }

    /// Returns the number of clients that the current process has for the source clusters of mirrors.
    pub(crate) fn source_client_count(&self) -> usize {
        self.source_clients.count()
    }

    /// Replaces the disk's fault settings. The default value clears all faults.
    pub fn inject_disk_faults(&self, faults: DiskFaults) {
        if faults == DiskFaults::default() {
            self.record_key_event("disk faults cleared");
        } else {
            self.record_key_event(format_args!("disk: {faults:?}"));
        }
        self.disk.inject(faults);
    }

    /// Sets the node's wall clock `ahead_ms` milliseconds ahead of the true time. Zero corrects the clock.
    pub fn set_clock(&self, ahead_ms: i64) {
        self.wall_error.set(ahead_ms);
        self.world.history().clocks.set(self.id, ahead_ms != 0);
    }

    /// Starts the node, and checks the logs that it recovers against those from before its last crash. Returns
    /// `false` if the start fails or exceeds `START_TIME_MAX`.
    pub async fn start(&mut self) -> bool {
        self.record_key_event("start");
        let disk = self.disk.clone();
        let mut config = self.node_config();
        let move_door = self.apply_start_options(&mut config);
        let mut founder =
            self.start_options.listens_for_cluster.then(|| Founder::detect(&config, &disk)).flatten();
        self.logs = NodeLogReaders::new(&disk);
        let logs = self.logs.clone();
        self.source_clients = SourceClients::default();
        let dial = SimDial { faults: self.world.net.clone(), local_ip: self.ip, disk: Some(disk.clone()) };
        let open_source = self.source_clients.opener(dial.clone());
        let (meta, wall_error) = (self.meta.clone(), self.wall_error.clone());
        let (is_single_node, peer_port) = (self.controllers.is_empty(), self.peer_port);
        let (ip, world, start_outcome, previous) =
            (self.ip, self.world.clone(), self.start_outcome.clone(), self.previous.clone());
        self.madsim_node.spawn(async move {
            let mut clients = Vec::new();
            for endpoint in &config.endpoints {
                clients.push((endpoint.listener.clone(), listen(ip, endpoint.port, &world, &disk).await));
            }
            let mut http_listener = None;
            if config.fixed.contains_key(HTTP_SETTING) {
                clients
                    .push((PEER_LISTENER.to_owned(), listen(ip, INTERNAL_CLIENT_PORT, &world, &disk).await));
                http_listener = Some(listen(ip, HTTP_PORT, &world, &disk).await);
            }
            let open_peers = match is_single_node {
                true => highwater_broker::peers::alone(),
                false => {
                    let mut listener = listen(ip, peer_port, &world, &disk).await;
                    if let Some(called) = &founder
                        && let Some(call) = called.listen(&mut listener).await
                    {
                        called.join(&call, &mut config).expect("no simulated disk is formatted in advance");
                        founder = None;
                    }
                    highwater_broker::peers::over(dial.clone(), listener)
                }
            };
            let open_store = crate::whole::store::open_store(&world, config.node_id.0, &disk);
            let connectors =
                ExternalConnectors { open_store, open_source: Some(open_source), open_registry: None };
            let platform = Platform {
                disk: Arc::new(disk),
                open_meta_store: Box::new(move |_| Ok(meta)),
                open_peers,
                move_door,
                control: tokio::runtime::Handle::current(),
            };
            let runtime =
                Runtime { workers: Workers::Tasks, clock: wall_error.apply_to(world.fast_forward.clock()) };
            let started = match Broker::start_with(
                runtime,
                config,
                platform,
                connectors,
                LogOpening::Immediate,
                clients,
            ) {
                Ok(broker) => {
                    if founder.is_some_and(|founder| founder.is_only_voter()) {
                        broker.node().yield_to_calling_cluster();
                    }
                    check_after_start(&world, broker.node(), &logs, &previous);
                    let gateway = http_listener.map(|it| http::start_gateway(broker.node(), it, dial));
                    StartOutcome::Running(broker, gateway)
                }
                Err(error) => StartOutcome::Failed(error.to_string()),
            };
            *start_outcome.lock() = Some(started);
            std::future::pending::<()>().await;
        });
        self.wait_for_start().await
    }

    fn node_config(&mut self) -> NodeSetup {
        let seed = self.rng.bytes32();
        self.incarnation.copy_from_slice(&seed[24..]);
        let sasl_listener = self
            .config
            .contains_key("sasl.enabled.mechanisms")
            .then_some(crate::whole::workload::acl_clients::LISTENER);
        let listeners = [("PLAINTEXT", BROKER_PORT)].into_iter().chain(sasl_listener);
        NodeSetup {
            node_id: BrokerId(self.id),
            roles: highwater_broker::config::Roles::default(),
            data_dir: PathBuf::from(DATA_DIR),
            cluster_id: None,
            initial_controllers: self
                .controllers
                .iter()
                .map(|id| initial_controller(&self.world, *id))
                .collect(),
            bootstrap_servers: Vec::new(),
            fixed: self.config.clone(),
            endpoints: listeners
                .map(|(name, port)| Endpoint { listener: name.to_owned(), host: self.ip.to_string(), port })
                .collect(),
            peer_address: (!self.controllers.is_empty())
                .then(|| PeerAddress { host: self.ip.to_string(), port: self.peer_port }),
            open_files_max: *self.rng.pick(&[4, 64]),
            connections_max: usize::MAX,
            seed,
        }
    }

    async fn wait_for_start(&mut self) -> bool {
        let mut waited = Duration::ZERO;
        while waited < START_TIME_MAX {
            tokio::time::sleep(Duration::from_millis(1)).await;
            waited += Duration::from_millis(1);
            match &*self.start_outcome.lock() {
                None => {}
                Some(StartOutcome::Running(broker, _)) => {
                    let node = broker.node().clone();
                    self.world.history().nodes.insert(self.id, Arc::downgrade(&node));
                    self.node = Some(node);
                    return true;
                }
                Some(StartOutcome::Failed(error)) => {
                    self.record_key_event(format_args!("the node does not start: {error}"));
                    return false;
                }
            }
        }
        self.record_key_event("the node does not start in time");
        false
    }

    /// Returns the error message if the node's last start failed with an error.
    pub fn start_error(&self) -> Option<String> {
        match &*self.start_outcome.lock() {
            Some(StartOutcome::Failed(error)) => Some(error.clone()),
            Some(StartOutcome::Running(..)) | None => None,
        }
    }

    /// Records each log's flushed offset, up to which the log must survive a crash. Does nothing if the node is
    /// not running, or if its disk is frozen (persists no further writes), because later flushes are then lost.
    pub fn record_flushed_offsets(&mut self) {
        let Some(node) = &self.node else { return };
        if self.disk.is_frozen() {
            return;
        }
        for partition in node.partition_table().all() {
            if let Ok(flushed) = partition.inspect(|_, log| log.durable_through().0) {
                self.previous.flushed.insert(partition_key(&partition), flushed);
            }
        }
    }

    /// Shuts the node down cleanly, as SIGTERM does. Afterwards all its data must be on disk.
    pub async fn stop(&mut self) {
        if let Some(stopping) = self.start_shutdown() {
            let outcome = stopping.await;
            self.record_shutdown(outcome);
        }
    }

    /// Starts a clean shutdown and returns its task, or `None` if the node is not running.
    pub fn start_shutdown(&mut self) -> Option<JoinHandle<Result<(), LogError>>> {
        self.record_key_event("clean stop");
        let Some(StartOutcome::Running(broker, gateway)) = self.start_outcome.lock().take() else {
            return None;
        };
        Some(self.madsim_node.spawn(async move {
            if let Some(gateway) = gateway {
                gateway.stop().await;
            }
            broker.shutdown().await
        }))
    }

    /// Records the outcome of a shutdown. After a clean shutdown, the oracles expect every log to be completely
    /// flushed.
    pub fn record_shutdown(&mut self, outcome: Result<Result<(), LogError>, JoinError>) {
        match outcome {
            // Writes to a frozen disk are lost with this incarnation, so a shutdown that relied on them does
            // not count as clean.
            Ok(Ok(())) if self.disk.is_frozen() => {
                self.record_key_event("the disk was frozen before the stop was done");
            }
            Ok(Ok(())) => {
                self.snapshot_logs();
                let ends = self.previous.logs.iter().map(|(key, (_, dump))| (*key, dump.end));
                self.previous.flushed = ends.collect();
            }
            Ok(Err(error)) => self.record_key_event(format_args!("the stop was not clean: {error}")),
            Err(error) => self.record_key_event(format_args!("the shutdown did not complete: {error}")),
        }
    }

    /// Kills the node's process or cuts its power, as `kind` specifies. First records its logs, so that the
    /// next start can check what they have retained.
    pub fn crash(&mut self, kind: CrashKind) {
        let is_frozen = self.disk.is_frozen();
        self.resume();
        self.record_key_event(format_args!(
            "{kind:?} after {} disk operations, frozen {is_frozen}",
            self.disk.op_count()
        ));
        self.record_flushed_offsets();
        self.snapshot_logs();
        Handle::current().kill(self.madsim_node.id());
        *self.start_outcome.lock() = None;
        self.node = None;
        let is_clean = self
            .previous
            .logs
            .iter()
            .all(|(key, (_, dump))| self.previous.flushed.get(key) == Some(&dump.end));
        self.disk = match kind {
            CrashKind::Kill => self.disk.kill(),
            CrashKind::PowerLoss => self.disk.power_cut(),
        };
        if kind == CrashKind::PowerLoss || self.rng.happens(500) {
            self.meta.crash();
        }
        if self.rng.happens(50) {
            self.meta.wipe();
        }
        self.correct_clock_if_unverifiable();
        let is_lossless = kind == CrashKind::Kill && !is_frozen;
        // In a cluster, the other replicas hold whatever one node loses, so within the fault budget no
        // acknowledged data may be lost.
        let is_single_node = self.world.hosts.len() == 1;
        let may_lose = is_single_node
            && kind == CrashKind::PowerLoss
            && !self.world.is_durable
            && (is_frozen || !is_clean);
        self.previous.allowed_loss =
            Some(if is_lossless { CrashLoss::Nothing } else { CrashLoss::Unflushed });
        self.previous.may_have_lost_data |= may_lose;
        let mut history = self.world.history();
        history.totals.crashes += 1;
        history.totals.frozen_disk_crashes += u64::from(is_frozen);
        history.losses += u64::from(may_lose);
        drop(history);
        Handle::current().restart(self.madsim_node.id());
        self.madsim_node =
            Handle::current().get_node(self.madsim_node.id()).expect("the machine still exists");
    }

    /// Corrects the wall clock if the node has lost the timestamp of its last run, because it must then trust
    /// the clock.
    fn correct_clock_if_unverifiable(&self) {
        if !self.meta.has_last_run_time() {
            self.set_clock(0);
        }
    }

    /// Discards the state recorded at earlier crashes: the log contents, and how much data each crash was
    /// allowed to lose. Then records the current flushed offsets. Called after a successful start, so that the
    /// next recovery is compared only with this process's logs.
    pub fn reset_baseline(&mut self) {
        self.previous = PreviousIncarnation::default();
        self.record_flushed_offsets();
    }

    fn snapshot_logs(&mut self) {
        let Some(node) = &self.node else { return };
        self.previous.logs.clear();
        for partition in node.partition_table().all() {
            match self.logs.dump(&partition) {
                Ok(dump) => {
                    self.previous
                        .logs
                        .insert(partition_key(&partition), (partition.topic().to_string(), dump));
                }
                Err(error) => self.record_key_event(format_args!("cannot dump a log: {error}")),
            }
        }
        self.previous.flushed.retain(|key, _| self.previous.logs.contains_key(key));
    }

    /// Pauses the node for `ms` milliseconds, like a process that the operating system does not schedule.
    pub async fn pause(&mut self, ms: u64) {
        self.record_key_event(format_args!("pause for {ms} ms"));
        Handle::current().pause(self.madsim_node.id());
        tokio::time::sleep(Duration::from_millis(ms)).await;
        Handle::current().resume(self.madsim_node.id());
    }

    /// Checks the logs, producer state and coordinators of the node against the run's history, using
    /// `check_node` (O1, O2, O3, O4, O13, O15, O17, O24). Does nothing if the node is not running.
    pub fn check(&self) {
        if let Some(node) = &self.node {
            check_node(&self.world, node, &self.logs);
        }
    }

    /// Suspends the node's process until `resume` is called.
    pub fn suspend(&mut self) {
        self.record_key_event("suspended");
        if !std::mem::replace(&mut self.is_suspended, true) {
            self.world.history().suspended_nodes += 1;
        }
        Handle::current().pause(self.madsim_node.id());
    }

    /// Resumes a suspended node. Its timers keep their old deadlines.
    pub fn resume(&mut self) {
        if std::mem::take(&mut self.is_suspended) {
            self.record_key_event("resumed");
            self.world.history().suspended_nodes -= 1;
            Handle::current().resume(self.madsim_node.id());
        }
    }

    /// Whether the node's process is suspended.
    pub const fn is_suspended(&self) -> bool {
        self.is_suspended
    }

    /// Returns the last eight bytes of the incarnation id with which the node's current or most recent process
    /// registers. They are random, and so distinguish the node's restarts.
    pub const fn incarnation(&self) -> [u8; 8] {
        self.incarnation
    }

    /// Replaces the disk with a new, empty one. The node must not be running.
    pub fn wipe(&mut self) {
        assert!(self.node.is_none(), "the node must be stopped before its disk is replaced");
        self.record_key_event("disk replaced with an empty one");
        self.disk = SimDisk::new(self.rng.next_u64());
        self.meta = Arc::default();
        self.set_clock(0);
        self.previous = PreviousIncarnation::default();
    }
}

/// Returns a node's rack name, for clusters that use racks.
pub(crate) fn rack(id: i32) -> String {
    format!("rack-{}", id % 2)
}

/// Returns the entry for node `id` in the cluster's list of initial controllers.
fn initial_controller(world: &SimWorld, id: i32) -> InitialController {
    InitialController {
        id: BrokerId(id),
        host: world.host(id).to_owned(),
        port: PEER_PORT,
        directory_id: None,
    }
}

async fn listen(ip: IpAddr, port: u16, world: &SimWorld, disk: &SimDisk) -> SimListen {
    let listener = SimListen::bind(SocketAddr::new(ip, port), world.net.clone(), disk.clone()).await;
    listener.expect("the port is free: the last incarnation was killed")
}

/// Checks that each recovered log contains everything that was flushed before the crash, and nothing that was
/// never written (O40). This comparison skips compacted topics and deliberately corrupted logs. Removes
/// legitimately lost data from the history, and then runs `check_node`. Runs in the node's first task, before
/// any client is served.
fn check_after_start(world: &SimWorld, node: &Node, logs: &NodeLogReaders, previous: &PreviousIncarnation) {
    for (key, (topic, before)) in &previous.logs {
        let id = highwater_core::ids::TopicPartition {
            topic_id: highwater_core::ids::TopicId(key.0.0),
            partition: highwater_core::ids::PartitionIndex(key.1),
        };
        let is_damaged = world.history().damaged_logs.contains(&(node.id().0, *key));
        // The partition was created after the disk had frozen, so no other node or client knows of it.
        let was_never_persisted = node.image().partition(id).is_none() && !previous.flushed.contains_key(key);
        if is_damaged || was_never_persisted || node.image().topic_by_id(id.topic_id).is_none() {
            continue;
        }
        let Some(partition) = node.partition_table().get(id) else {
            let entry = node.partition_table().entry(id);
            if entry.is_none() && world.hosts.len() > 1 {
                continue; // a cluster node opens its partitions only after it learns its assignment
            }
            world
                .history()
                .report_violation("O40", format_args!("{topic} {} does not open: {entry:?}", key.1));
            continue;
        };
        let after = match logs.dump(&partition) {
            Ok(after) => after,
            Err(error) => {
                world.history().report_violation("O40", error);
                continue;
            }
        };
        let (start, end) = (after.start, after.end);
        world.record_key_event(format_args!(
            "{topic} {}: {start} to {end}, was {} to {}",
            key.1, before.start, before.end
        ));
        let flushed = previous.flushed.get(key).copied().unwrap_or(0);
        let mut history = world.history();
        if let Some(allowed_loss) =
            previous.allowed_loss.filter(|_| !COMPACTED_TOPICS.contains(&topic.as_str()))
        {
            history.record_verdict(
                "O40",
                log::check_log_is_prefix(topic, before, &after, allowed_loss, flushed),
            );
        }
        if previous.may_have_lost_data {
            history.forget_records_from(*key, after.end);
        }
    }
    if previous.may_have_lost_data {
        let mut history = world.history();
        history.forget_group_state();
        // Requests sent while the node was down still expect the data that has now been lost.
        history.losses += 1;
    }
    check_node(world, node, logs);
}

/// Runs the checks that need only one node. Each partition's producer state and coordinators must match its
/// log. Its records must match the clients' history, except in compacted topics and the transactional
/// workload's input topic. Skips deliberately corrupted logs. Returns each checked partition with its log
/// contents.
pub fn check_node(
    world: &SimWorld,
    node: &Node,
    logs: &NodeLogReaders,
) -> Vec<(Arc<Partition>, Result<LogDump, String>)> {
    let mut dumps = Vec::new();
    for partition in node.partition_table().all() {
        if world.history().damaged_logs.contains(&(node.id().0, partition_key(&partition))) {
            continue;
        }
        let topic = partition.topic();
        let dump = logs.dump(&partition);
        let is_compacted = COMPACTED_TOPICS.contains(&&**topic);
        let last_sent = |id| world.history().sequences.get(&(partition_key(&partition), id)).copied();
        let producers = partition.inspect(|replica, log| match is_compacted {
            true => log::check_retryable_batches_in_scan(topic, replica, log, last_sent),
            false => log::check_producers_match_scan(topic, replica, log, &node.image()),
        });
        let groups = coordinator::check_state_matches_replay(&partition);
        world.history().record_verdict("O24", groups);
        match producers {
            Ok(verdict) => world.history().record_verdict("O15", verdict),
            Err(cell_error) => {
                world.history().report_violation("panic", format_args!("{topic}: {cell_error}"));
            }
        }
        match &dump {
            _ if is_compacted => {}
            // The payments topic has its own oracles.
            Ok(_) if &**topic == crate::shared::transactions::PAYMENTS => {}
            Ok(dump) => check_records(world, &partition, logs, dump),
            Err(error) => world.history().report_violation("O41", error),
        }
        dumps.push((partition, dump));
    }
    dumps
}

/// Checks that a log contains only records that were sent (O17), each once (O3) and in send order (O4). In a
/// single-node cluster, also checks that it has all acknowledged and consumed records (O1, O2) and no deleted
/// ones (O13).
fn check_records(world: &SimWorld, partition: &Partition, logs: &NodeLogReaders, dump: &LogDump) {
    let full_log = world.store().map(|store| store.complete_log(world, partition, dump));
    let mut history = world.history();
    let Some(partition_history) = history.partitions.remove(&partition_key(partition)) else { return };
    if world.hosts.len() == 1 {
        let full_log = full_log.as_ref().unwrap_or(dump);
        history.record_verdict("O1", records::check_acked_records_retained(&partition_history, full_log));
        history.record_verdict("O2", records::check_seen_records_retained(&partition_history, full_log));
        history
            .record_verdict("O13", records::check_deleted_records_stay_deleted(&partition_history, full_log));
    }
    let mut readers = logs.partitions.lock();
    let (batches, order) = readers
        .get_mut(&partition_key(partition))
        .expect("the reader that produced the dump exists")
        .take_unchecked(dump);
    history.record_verdict("O17", records::check_only_sent_records(&partition_history, batches));
    history.record_verdict("O3", order.check_no_duplicates(partition.topic(), batches));
    history.record_verdict("O4", order.check_send_order(partition.topic(), batches));
    history.partitions.insert(partition_key(partition), partition_history);
}
