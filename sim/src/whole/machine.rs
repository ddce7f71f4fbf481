//! A simulated machine that runs a real node on a simulated disk and network, either standalone or in a
//! cluster. A run can start, crash and restart it.
//!
//! This module performs kills and power losses. Immediately after each start, before any client is served, it
//! compares the recovered logs with the logs from before the crash.

use crate::shared::check::dump::{LogDump, LogReader};
use crate::shared::check::log::{self, Cut};
use crate::shared::check::{coordinator, records};
use crate::shared::disk::{DiskFaults, SimDisk};
use crate::shared::meta_store::SimMetaStore;
use crate::shared::rng::Rng;
use crate::shared::small_scale::SMALL_SCALE;
use crate::whole::client::{BROKER_PORT, World};
use crate::whole::history::PartitionKey;
use crate::whole::network::{SimDial, SimListen};
use crate::whole::workload::PLACES;
use highwater_broker::broker::Broker;
use highwater_broker::controller::InitialController;
use highwater_broker::node::{Node, NodeSetup, Outside, Platform};
use highwater_broker::partition::Partition;
use highwater_broker::runtime::Runtime;
use highwater_broker::runtime::background::Workers;
use highwater_broker::runtime::clock::WallError;
use highwater_broker::storage::log::{Log, LogError};
use highwater_core::config::ConfigMap;
use highwater_core::ids::BrokerId;
use highwater_core::metadata::Endpoint;
use highwater_core::replica::{Offline, Role};
use highwater_core::sorted::SortedMap;
use highwater_core::sync::Mutex;
use highwater_core::transport::PeerAddress;
use highwater_mirror_link::{OpenSource, SourceDial};
use highwater_protocol::Uuid;
use madsim::runtime::{Handle, NodeHandle};
use madsim::task::{JoinError, JoinHandle};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// The compacted topics. Compaction rewrites their stored batches, so the oracles cannot expect those to stay
/// unchanged.
pub(crate) const COMPACTED: [&str; 6] = [
    "__transaction_state",
    "__schemas",
    crate::shared::transactions::RECEIPTS,
    "__consumer_offsets",
    "__share_group_state",
    PLACES,
];

/// The port on which a cluster node listens for its peers.
const PEER_PORT: u16 = 9192;

/// The number of metadata log bytes between two snapshots, unless the run configures another value.
const SNAPSHOT_BYTES: u32 = 8 << 10;

/// The simulated time after which a node's start counts as failed.
const START_TIME_MAX: Duration = Duration::from_secs(10);

/// The kind of crash that ends an incarnation of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The process is killed. The page cache survives.
    Kill,
    /// The machine loses power. Data that was not synced may be lost.
    PowerCut,
}

/// The result of starting a broker on a simulated machine.
#[derive(Debug)]
enum Started {
    Up(Broker),
    Failed(String),
}

/// A simulated machine with its disk, clock and configuration, which runs one node across crashes and restarts.
pub struct Machine {
    id: i32,
    ip: IpAddr,
    world: Arc<World>,
    rng: Rng,
    config: ConfigMap,
    disk: SimDisk,
    meta: Arc<SimMetaStore>,
    machine: NodeHandle,
    slot: Arc<Mutex<Option<Started>>>,
    node: Option<Arc<Node>>,
    left: Left,
    is_still: bool,
    incarnation: [u8; 8],
    /// The node ids of the cluster's initial controllers. Empty for a standalone node.
    controllers: Vec<i32>,
    /// The port on which the node listens for peers. The peers' configurations always name the original port,
    /// `PEER_PORT`.
    peer_port: u16,
    wall_error: WallError,
    logs: Arc<Logs>,
}

/// The readers through which the oracles dump the logs of one incarnation of a node.
#[derive(Debug)]
pub struct Logs {
    disk: SimDisk,
    partitions: Mutex<SortedMap<PartitionKey, LogReader>>,
    metadata: Mutex<LogReader>,
}

impl Logs {
    fn on(disk: &SimDisk) -> Arc<Self> {
        Arc::new(Self { disk: disk.clone(), partitions: Mutex::default(), metadata: Mutex::default() })
    }

    fn dump(&self, partition: &Partition) -> Result<LogDump, String> {
        self.partitions.lock().entry(key(partition)).or_default().dump(partition, &self.disk)
    }

    /// Reads the contents of the metadata log.
    pub fn dump_metadata(&self, log: &Log) -> Result<LogDump, String> {
        self.metadata.lock().dump_metadata(log, &self.disk)
    }
}

/// The last observed state of a node's logs before a crash, with which the recovered logs are compared.
#[derive(Clone, Debug, Default)]
struct Left {
    logs: SortedMap<PartitionKey, (String, LogDump)>,
    flushed: SortedMap<PartitionKey, i64>,
    cut: Option<Cut>,
    /// Whether a power loss may have discarded acknowledged data, as the durability policy allows.
    is_loss: bool,
}

impl std::fmt::Debug for Machine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Machine").field("id", &self.id).field("disk", &self.disk).finish_non_exhaustive()
    }
}

fn key(partition: &Partition) -> PartitionKey {
    (Uuid(partition.id().topic_id.0), partition.id().partition.0)
}

impl Machine {
    /// Creates a machine with an empty disk, without starting its node.
    pub fn new(world: &Arc<World>, mut rng: Rng, id: i32, mut config: ConfigMap) -> Self {
        // A small interval makes even a run of a few minutes create and delete metadata snapshots.
        let snapshots = "metadata.log.max.record.bytes.between.snapshots".to_owned();
        config.entry(snapshots).or_insert_with(|| SNAPSHOT_BYTES.to_string());
        for (name, value) in SMALL_SCALE {
            config.entry(name.to_owned()).or_insert_with(|| value.to_string());
        }
        let ip = world.host(id).parse().expect("a node's host is an address");
        let machine = Handle::current().create_node().name(format!("node-{id}")).ip(ip).build();
        let disk = SimDisk::new(rng.next_u64());
        Self {
            id,
            ip,
            world: world.clone(),
            rng,
            config,
            logs: Logs::on(&disk),
            disk,
            meta: Arc::default(),
            machine,
            slot: Arc::default(),
            node: None,
            left: Left::default(),
            is_still: false,
            incarnation: [0; 8],
            controllers: Vec::new(),
            peer_port: PEER_PORT,
            wall_error: WallError::default(),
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
    pub const fn is_at_first_place(&self) -> bool {
        self.peer_port == PEER_PORT
    }

    /// Makes the node's next incarnation listen for peers on a different port.
    pub fn move_away(&mut self) {
        self.peer_port += 1;
        self.note(format_args!("moves to port {}", self.peer_port));
    }

    /// Makes the node's next incarnation listen for peers on the originally configured port.
    pub const fn move_back(&mut self) {
        self.peer_port = PEER_PORT;
    }

    /// Returns the node, or `None` if it is not running.
    pub const fn node(&self) -> Option<&Arc<Node>> {
        self.node.as_ref()
    }

    /// Records a key event in the trace, prefixed with this node's id.
    fn note(&self, event: impl std::fmt::Display) {
        self.world.note(format_args!("node {}: {event}", self.id));
    }

    /// Whether the node is running and a storage error has taken one of its partitions offline.
    pub fn has_failed_log(&self) -> bool {
        let has_failed = |partition: &Arc<Partition>| {
            partition
                .inspect(|replica, _| matches!(replica.role(), Role::Offline(Offline::Storage)))
                .unwrap_or(true)
        };
        self.node.as_ref().is_some_and(|node| node.partition_table().all().iter().any(has_failed))
    }

    /// Returns the disk of the current incarnation.
    pub const fn disk(&self) -> &SimDisk {
        &self.disk
    }

    /// Returns the log readers of the current incarnation.
    pub fn logs(&self) -> &Logs {
        &self.logs
    }

    /// Replaces the disk's fault settings. The default value clears all faults.
    pub fn inject(&self, faults: DiskFaults) {
        if faults == DiskFaults::default() {
            self.note("disk faults cleared");
        } else {
            self.note(format_args!("disk: {faults:?}"));
        }
        self.disk.inject(faults);
    }

    /// Sets the node's wall clock `ahead_ms` milliseconds ahead of the true time. Zero corrects the clock.
    pub fn set_clock(&self, ahead_ms: i64) {
        self.wall_error.set(ahead_ms);
        self.world.history().clocks.set(self.id, ahead_ms != 0);
    }

    /// Starts the node and checks the logs that it recovers. Returns whether the start succeeded.
    pub async fn start(&mut self) -> bool {
        self.note("start");
        let disk = self.disk.clone();
        let config = self.node_config();
        self.logs = Logs::on(&disk);
        let logs = self.logs.clone();
        let (meta, wall_error) = (self.meta.clone(), self.wall_error.clone());
        let (is_alone, peer_port) = (self.controllers.is_empty(), self.peer_port);
        let (ip, world, slot, left) = (self.ip, self.world.clone(), self.slot.clone(), self.left.clone());
        self.machine.spawn(async move {
            let mut clients = Vec::new();
            for endpoint in &config.endpoints {
                clients.push((endpoint.listener.clone(), listen(ip, endpoint.port, &world, &disk).await));
            }
            let open_peers = match is_alone {
                true => highwater_broker::peers::alone(),
                false => {
                    let listener = listen(ip, peer_port, &world, &disk).await;
                    let dial = SimDial { faults: world.net.clone(), here: ip, disk: Some(disk.clone()) };
                    highwater_broker::peers::over(dial, listener)
                }
            };
            let open_store = crate::whole::store::open_store(&world, config.node_id.0, &disk);
            let dial = SimDial { faults: world.net.clone(), here: ip, disk: Some(disk.clone()) };
            let open_source: OpenSource = Arc::new(move |_| Ok(SourceDial::new(dial.clone())));
            let outside = Outside { open_store, open_source: Some(open_source), open_registry: None };
            let platform = Platform {
                disk: Arc::new(disk),
                open_meta_store: Box::new(move |_| Ok(meta)),
                open_peers,
                move_door: None,
                control: tokio::runtime::Handle::current(),
            };
            let runtime = Runtime { workers: Workers::Tasks, clock: wall_error.on(world.forward.clock()) };
            let started = match Broker::start_with(runtime, config, platform, outside, clients) {
                Ok(broker) => {
                    after_start(&world, broker.node(), &logs, &left);
                    Started::Up(broker)
                }
                Err(error) => Started::Failed(error.to_string()),
            };
            *slot.lock() = Some(started);
            std::future::pending::<()>().await;
        });
        self.wait_for_start().await
    }

    fn node_config(&mut self) -> NodeSetup {
        let seed = self.rng.bytes32();
        self.incarnation.copy_from_slice(&seed[24..]);
        let guests = self
            .config
            .contains_key("sasl.enabled.mechanisms")
            .then_some(crate::whole::workload::guarded::LISTENER);
        let listeners = [("PLAINTEXT", BROKER_PORT)].into_iter().chain(guests);
        NodeSetup {
            node_id: BrokerId(self.id),
            roles: highwater_broker::config::Roles::default(),
            data_dir: PathBuf::from("/data"),
            cluster_id: None,
            initial_controllers: self.controllers.iter().map(|id| controller(&self.world, *id)).collect(),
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
            match &*self.slot.lock() {
                None => {}
                Some(Started::Up(broker)) => {
                    let node = broker.node().clone();
                    self.world.history().nodes.insert(self.id, Arc::downgrade(&node));
                    self.node = Some(node);
                    return true;
                }
                Some(Started::Failed(error)) => {
                    self.note(format_args!("the node does not start: {error}"));
                    return false;
                }
            }
        }
        self.note("the node does not start in time");
        false
    }

    /// Returns the error message if the node's last start failed with an error.
    pub fn failure(&self) -> Option<String> {
        match &*self.slot.lock() {
            Some(Started::Failed(error)) => Some(error.clone()),
            Some(Started::Up(_)) | None => None,
        }
    }

    /// Records each log's flushed offset, which must survive a crash. Does nothing once the disk is frozen,
    /// because later flushes are not persisted.
    pub fn observe(&mut self) {
        let Some(node) = &self.node else { return };
        if self.disk.is_frozen() {
            return;
        }
        for partition in node.partition_table().all() {
            if let Ok(flushed) = partition.inspect(|_, log| log.flushed_through().0) {
                self.left.flushed.insert(key(&partition), flushed);
            }
        }
    }

    /// Shuts the node down cleanly, as SIGTERM does. Afterwards all its data must be on disk.
    pub async fn stop(&mut self) {
        if let Some(stopping) = self.begin_stop() {
            let outcome = stopping.await;
            self.has_stopped(outcome);
        }
    }

    /// Starts a clean shutdown and returns its task, or `None` if the node is not running.
    pub fn begin_stop(&mut self) -> Option<JoinHandle<Result<(), LogError>>> {
        self.note("clean stop");
        let Some(Started::Up(broker)) = self.slot.lock().take() else { return None };
        Some(self.machine.spawn(async move { broker.shutdown().await }))
    }

    /// Records the outcome of a shutdown. After a clean shutdown, the oracles expect every log to be completely
    /// flushed.
    pub fn has_stopped(&mut self, outcome: Result<Result<(), LogError>, JoinError>) {
        match outcome {
            // Writes to a frozen disk are lost with this incarnation, so a shutdown that relied on them does
            // not count as clean.
            Ok(Ok(())) if self.disk.is_frozen() => self.note("the disk was frozen before the stop was done"),
            Ok(Ok(())) => {
                self.look_at_logs();
                let ends = self.left.logs.iter().map(|(key, (_, dump))| (*key, dump.end));
                self.left.flushed = ends.collect();
            }
            Ok(Err(error)) => self.note(format_args!("the stop was not clean: {error}")),
            Err(error) => self.note(format_args!("the shutdown did not complete: {error}")),
        }
    }

    /// Crashes the current incarnation of the node, after recording its logs for the checks at the next start.
    pub fn end(&mut self, how: End) {
        let is_frozen = self.disk.is_frozen();
        self.go_on();
        self.note(format_args!("{how:?} after {} disk operations, frozen {is_frozen}", self.disk.ops()));
        self.observe();
        self.look_at_logs();
        Handle::current().kill(self.machine.id());
        *self.slot.lock() = None;
        self.node = None;
        let is_clean =
            self.left.logs.iter().all(|(key, (_, dump))| self.left.flushed.get(key) == Some(&dump.end));
        self.disk = match how {
            End::Kill => self.disk.kill(),
            End::PowerCut => self.disk.power_cut(),
        };
        if how == End::PowerCut || self.rng.happens(500) {
            self.meta.crash();
        }
        if self.rng.happens(50) {
            self.meta.wipe();
        }
        if !self.meta.knows_time() {
            // A node that has lost the timestamp of its last run must trust its wall clock, so correct the
            // clock.
            self.set_clock(0);
        }
        let is_whole = how == End::Kill && !is_frozen;
        // In a cluster, the other replicas hold whatever one node loses, so within the fault budget no
        // acknowledged data may be lost.
        let is_alone = self.world.hosts.len() == 1;
        let may_lose = is_alone && how == End::PowerCut && !self.world.is_durable && (is_frozen || !is_clean);
        self.left.cut = Some(if is_whole { Cut::Nothing } else { Cut::Unflushed });
        self.left.is_loss |= may_lose;
        let mut history = self.world.history();
        history.totals.crashes += 1;
        history.totals.frozen += u64::from(is_frozen);
        history.losses += u64::from(may_lose);
        drop(history);
        Handle::current().restart(self.machine.id());
        self.machine = Handle::current().get_node(self.machine.id()).expect("the machine still exists");
    }

    /// Discards the observations of earlier incarnations, so that the next incarnation is compared only with
    /// the current one.
    pub fn settle(&mut self) {
        self.left = Left::default();
        self.observe();
    }

    fn look_at_logs(&mut self) {
        let Some(node) = &self.node else { return };
        self.left.logs.clear();
        for partition in node.partition_table().all() {
            match self.logs.dump(&partition) {
                Ok(dump) => {
                    self.left.logs.insert(key(&partition), (partition.topic().to_string(), dump));
                }
                Err(what) => self.note(format_args!("cannot dump a log: {what}")),
            }
        }
        self.left.flushed.retain(|key, _| self.left.logs.contains_key(key));
    }

    /// Pauses the node for `ms` milliseconds, like a process that the operating system does not schedule.
    pub async fn pause(&mut self, ms: u64) {
        self.note(format_args!("pause for {ms} ms"));
        Handle::current().pause(self.machine.id());
        tokio::time::sleep(Duration::from_millis(ms)).await;
        Handle::current().resume(self.machine.id());
    }

    /// Checks the running node against the run's history (O1, O2, O3, O4, O13, O15, O17, O24).
    pub fn check(&self) {
        if let Some(node) = &self.node {
            check_node(&self.world, node, &self.logs);
        }
    }

    /// Suspends the node's process until `resume` is called.
    pub fn stand_still(&mut self) {
        self.note("suspended");
        if !std::mem::replace(&mut self.is_still, true) {
            self.world.history().still_nodes += 1;
        }
        Handle::current().pause(self.machine.id());
    }

    /// Resumes a suspended node. Its timers keep their old deadlines.
    pub fn go_on(&mut self) {
        if std::mem::take(&mut self.is_still) {
            self.note("resumed");
            self.world.history().still_nodes -= 1;
            Handle::current().resume(self.machine.id());
        }
    }

    /// Whether the node's process is suspended.
    pub const fn is_still(&self) -> bool {
        self.is_still
    }

    /// Returns the random last eight bytes of the incarnation id of the current or most recent incarnation.
    pub const fn incarnation(&self) -> [u8; 8] {
        self.incarnation
    }

    /// Replaces the disk with a new, empty one. The node must not be running.
    pub fn wipe(&mut self) {
        assert!(self.node.is_none(), "the node must be stopped before its disk is replaced");
        self.note("disk replaced with an empty one");
        self.disk = SimDisk::new(self.rng.next_u64());
        self.meta = Arc::default();
        self.set_clock(0);
        self.left = Left::default();
    }
}

/// Returns a node's rack name, for clusters that use racks.
pub(crate) fn rack(id: i32) -> String {
    format!("rack-{}", id % 2)
}

/// Returns the entry for node `id` in the cluster's list of initial controllers.
fn controller(world: &World, id: i32) -> InitialController {
    InitialController {
        id: BrokerId(id),
        host: world.host(id).to_owned(),
        port: PEER_PORT,
        directory_id: None,
    }
}

async fn listen(ip: IpAddr, port: u16, world: &World, disk: &SimDisk) -> SimListen {
    let listener = SimListen::bind(SocketAddr::new(ip, port), world.net.clone(), disk.clone()).await;
    listener.expect("the port is free: the last incarnation was killed")
}

/// Compares the recovered logs with those from before the crash (O40). Runs in the node's first task, before
/// any client is served.
fn after_start(world: &World, node: &Node, logs: &Logs, left: &Left) {
    for (key, (topic, before)) in &left.logs {
        let id = highwater_core::ids::TopicPartition {
            topic_id: highwater_core::ids::TopicId(key.0.0),
            partition: highwater_core::ids::PartitionIndex(key.1),
        };
        let is_damaged = world.history().damaged.contains(&(node.id().0, *key));
        // The partition was created after the disk had frozen, so no other node or client knows of it.
        let is_unborn = node.image().partition(id).is_none() && !left.flushed.contains_key(key);
        if is_damaged || is_unborn || node.image().topic_by_id(id.topic_id).is_none() {
            continue;
        }
        let Some(partition) = node.partition_table().get(id) else {
            let entry = node.partition_table().entry(id);
            if entry.is_none() && world.hosts.len() > 1 {
                continue; // a cluster node opens its partitions only after it learns its assignment
            }
            world.history().complain("O40", format_args!("{topic} {} does not open: {entry:?}", key.1));
            continue;
        };
        let after = match logs.dump(&partition) {
            Ok(after) => after,
            Err(what) => {
                world.history().complain("O40", what);
                continue;
            }
        };
        let (start, end) = (after.start, after.end);
        world.note(format_args!(
            "{topic} {}: {start} to {end}, was {} to {}",
            key.1, before.start, before.end
        ));
        let flushed = left.flushed.get(key).copied().unwrap_or(0);
        let mut history = world.history();
        if let Some(cut) = left.cut.filter(|_| !COMPACTED.contains(&topic.as_str())) {
            history.judge("O40", log::log_is_a_prefix(topic, before, &after, cut, flushed));
        }
        if left.is_loss {
            history.lose_from(*key, after.end);
        }
    }
    if left.is_loss {
        let mut history = world.history();
        history.lose_groups();
        // Requests sent while the node was down still expect the data that has now been lost.
        history.losses += 1;
    }
    check_node(world, node, logs);
}

/// Runs the oracles that need only one node, and returns the log dumps that they read. Skips deliberately
/// corrupted logs.
pub fn check_node(world: &World, node: &Node, logs: &Logs) -> Vec<(Arc<Partition>, Result<LogDump, String>)> {
    let mut dumps = Vec::new();
    for partition in node.partition_table().all() {
        if world.history().damaged.contains(&(node.id().0, key(&partition))) {
            continue;
        }
        let topic = partition.topic();
        let dump = logs.dump(&partition);
        let is_compacted = COMPACTED.contains(&&**topic);
        let last_sent = |id| world.history().sequences.get(&(key(&partition), id)).copied();
        let producers = partition.inspect(|replica, log| match is_compacted {
            true => log::last_batches_are_in_scan(topic, replica, log, last_sent),
            false => log::producers_match_scan(topic, replica, log, &node.image()),
        });
        let groups = coordinator::state_is_the_logs_replay(&partition);
        world.history().judge("O24", groups);
        match producers {
            Ok(verdict) => world.history().judge("O15", verdict),
            Err(broken) => world.history().complain("panic", format_args!("{topic}: {broken}")),
        }
        match &dump {
            _ if is_compacted => {}
            // The payments topic has its own oracles.
            Ok(_) if &**topic == crate::shared::transactions::PAYMENTS => {}
            Ok(dump) => check_records(world, &partition, logs, dump),
            Err(what) => world.history().complain("O41", what),
        }
        dumps.push((partition, dump));
    }
    dumps
}

/// Compares a log with the records that clients wrote. Only a standalone node must contain every acknowledged
/// record.
fn check_records(world: &World, partition: &Partition, logs: &Logs, dump: &LogDump) {
    let whole = world.store().map(|store| store.whole_log(world, partition, dump));
    let mut history = world.history();
    let Some(known) = history.partitions.remove(&key(partition)) else { return };
    if world.hosts.len() == 1 {
        let whole = whole.as_ref().unwrap_or(dump);
        history.judge("O1", records::acked_records_stay(&known, whole));
        history.judge("O2", records::seen_records_stay(&known, whole));
        history.judge("O13", records::deleted_records_stay_away(&known, whole));
    }
    let mut readers = logs.partitions.lock();
    let (batches, order) = readers.get_mut(&key(partition)).expect("the reader that produced the dump exists").unjudged(dump);
    history.judge("O17", records::only_sent_records(&known, batches));
    history.judge("O3", order.no_duplicates(partition.topic(), batches));
    history.judge("O4", order.sends_are_in_order(partition.topic(), batches));
    history.partitions.insert(key(partition), known);
}
