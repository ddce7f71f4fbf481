//! The [`Node`], which owns all state of one broker process (real or simulated), from the data directory to the
//! fetch sessions.
//!
//! Startup proceeds in this order: the data directory (which acquires the lock and removes the clean-shutdown
//! marker), the metadata log, this broker's registration, the partitions, and the workers. Clients are accepted
//! only after that.

pub use crate::start::setup::{NodeSetup, OpenMetaStore, Outside, Platform, StartError};

use crate::config::Roles;
use crate::controller::{ControllerCell, Host};
use crate::forward::Forwarder;
use crate::mirrors::{self, Mirrors, NodeMirrors};
use crate::partition::{Grown, Rolled, Shell, TransactionPost};
use crate::partition_table::PartitionTable;
use crate::peers::Peers;
use crate::peers::calls::Calls;
use crate::registration::{BrokerRegistrar, Membership, peer_address};
use crate::replicas::LocalReplicas;
use crate::replication::Replication;
use crate::requests::creation::Creations;
use crate::requests::fetches::FetchHub;
use crate::requests::presence::Presence;
use crate::requests::scratches::Scratches;
use crate::requests::throttle::Throttles;
use crate::runtime::Runtime;
use crate::runtime::background::{Bell, Running, Worker, Workers};
use crate::runtime::clock::Clock;
use crate::runtime::counters::{Counters, RequestLatencies};
use crate::runtime::jobs::Jobs;
use crate::runtime::timers::Timers;
use crate::runtime::traffic::TrafficByTopic;
use crate::runtime::turns::{Bounds, Turns};
use crate::schemas::Schemas;
use crate::security::NodeSecurity;
use crate::share::Shares;
use crate::start::founding::{Foundation, new_cluster_id};
use crate::storage::disk::Disk;
use crate::storage::flusher::Flusher;
use crate::storage::integrity::Integrity;
use crate::storage::log::{DataDir, LogError};
use crate::storage::metered::DiskMeter;
use crate::tiering::{Bucket, ColdReader, Duties, Orders, StoreTasks, UploadTurns, Uploads, run_cold_reads};
use crate::upkeep::checkpoints::Checkpoints;
use crate::upkeep::disk_watch::DiskWatch;
use crate::upkeep::housekeeping::{House, Housekeeper};
use crate::upkeep::scrubbing::Scrubber;
use crate::view::View;
use highwater_core::config::{BrokerConfig, ConfigMap};
use highwater_core::fetch::SessionsLimits;
use highwater_core::ids::{BrokerId, Offset};
use highwater_core::metadata::{Asker, Changes, Committed, MetadataImage, PlanContext, Record};
use highwater_core::planted;
use highwater_core::random;
use highwater_core::sync::Mutex;
use highwater_core::transport::PeerAddress;
use highwater_protocol::Features;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::watch;

/// The state and components of one broker process: data directory, metadata, replicas, controller and
/// background workers.
pub struct Node {
    me: Weak<Node>,
    config: NodeSetup,
    shell: Arc<Shell>,
    data_dir: Arc<DataDir>,
    checkpoints: Checkpoints,
    view: Arc<View>,
    replicas: Arc<LocalReplicas>,
    disk_watch: Arc<DiskWatch>,
    replication: Arc<Replication>,
    /// The offset below which the metadata has been fully applied: local replicas exist and have their roles.
    /// The published image can be ahead of this offset.
    applied: watch::Sender<Offset>,
    controller: Arc<ControllerCell>,
    membership: Arc<Membership>,
    registrar: Arc<BrokerRegistrar>,
    fetches: Arc<FetchHub>,
    presence: Arc<Presence>,
    scratches: Scratches,
    forwarder: Arc<Forwarder>,
    shares: Arc<Shares>,
    creations: Arc<Creations>,
    throttles: Arc<Throttles>,
    security: Arc<NodeSecurity>,
    schemas: Arc<Schemas>,
    calls: Arc<Calls>,
    mirrors: Arc<NodeMirrors>,
    counters: Arc<Counters>,
    request_latencies: RequestLatencies,
    disk_meter: Arc<DiskMeter>,
    /// The runtime on which request handlers spawn tasks. A forwarded request may be served on a thread that
    /// has no runtime of its own.
    runtime: tokio::runtime::Handle,
    random: AtomicU64,
    workers: Mutex<Vec<Running>>,
    /// The reason why the node must stop, or `None` if no fatal error has occurred.
    halted: watch::Sender<Option<String>>,
    timers_tasks: Mutex<Vec<tokio::task::JoinHandle<()>>>,
    store_tasks: Arc<StoreTasks>,
    backups: Arc<Orders>,
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node").field("id", &self.config.node_id).finish_non_exhaustive()
    }
}

impl Node {
    /// Opens the data directory and its logs, registers the broker and starts the workers. Blocks the calling
    /// thread.
    pub fn start(config: NodeSetup, platform: Platform) -> Result<Arc<Self>, StartError> {
        Self::start_on(Runtime::real(), config, platform)
    }

    /// Like [`Node::start`], but uses the clock and workers of `runtime`.
    pub fn start_on(
        runtime: Runtime,
        config: NodeSetup,
        platform: Platform,
    ) -> Result<Arc<Self>, StartError> {
        Self::start_with(runtime, config, platform, Outside::default())
    }

    /// Like [`Node::start_on`], but also takes the connectors for an object store and for other clusters.
    pub(crate) fn start_with(
        runtime: Runtime,
        config: NodeSetup,
        mut platform: Platform,
        outside: Outside,
    ) -> Result<Arc<Self>, StartError> {
        // Use the steady clock, so that time skipped by a test does not count as disk latency.
        let disk_meter = DiskMeter::new(&runtime.clock.steady());
        platform.disk = disk_meter.around(platform.disk);
        let (disk, control) = (platform.disk.clone(), platform.control.clone());
        let foundation = Foundation::lay(config, platform, runtime.clock)?;
        let knows_nobody = foundation.knows_nobody;
        let node = Self::build(foundation, disk, disk_meter, runtime.workers, outside);
        node.replication.configure(&node.broker_config());
        node.membership.carry_isr_changes();
        node.note_presence(&node.image());
        node.replicas.start()?;
        node.start_workers(&control);
        node.backups.start();
        node.start_uploads();
        node.mirrors().look_again();
        node.ask_bootstrap_servers(&control, knows_nobody);
        let image = node.image();
        node.registrar.started(&image);
        node.membership.applied(&image);
        node.membership.refill_producer_ids();
        if node.controller.is_active() {
            node.place_voters();
        }
        Ok(node)
    }

    /// Constructs the node's components and connects them to each other. Starts no worker or task.
    fn build(
        foundation: Foundation,
        disk: Arc<dyn Disk>,
        disk_meter: Arc<DiskMeter>,
        workers: Workers,
        Outside { open_store, open_source, open_registry }: Outside,
    ) -> Arc<Self> {
        let Foundation { config, clock, data_dir, checkpoints, starting, beginning, peers, seed, .. } =
            foundation;
        let image = starting.image().clone();
        let view = Arc::new(View::new(config.node_id, config.fixed.clone(), clock.clone(), image.clone()));
        let replication = Replication::new(Arc::downgrade(&view), clock.clone(), peers.clone());
        let rolled = Rolled::new();
        let shell = Arc::new(Shell {
            replication: replication.clone(),
            transactions: TransactionPost::new(Arc::downgrade(&view), peers.clone()),
            clock: clock.clone(),
            workers,
            timers: Arc::new(Timers::new(clock.clone())),
            control_timers: Arc::new(Timers::new(clock.steady())),
            peers,
            flusher: Arc::new(Flusher::new(disk, data_dir.recovery_points().clone())),
            jobs: Arc::new(Jobs::new()),
            patterns: Turns::new(&clock.steady(), 1, Bounds::PATTERNS),
            reads: Turns::new(&clock.steady(), READERS, Bounds::READS),
            grown: Grown::new(view.broker_config().upkeep.grown_bytes, rolled.bell().clone()),
            rolled,
            cold: ColdReader::new(clock.clone(), &view.broker_config().tiering),
            bucket: Bucket::new(open_store, &clock, &view.broker_config().tiering),
            upload_turns: UploadTurns::default(),
            traffic: TrafficByTopic::default(),
            integrity: Integrity::default(),
            notices: Mutex::default(),
        });
        let broker_config = view.broker_config();
        let sessions = SessionsLimits {
            sessions_max: usize::try_from(broker_config.fetch_sessions_max).unwrap_or(0),
            ..SessionsLimits::default()
        };
        let counters = Arc::new(Counters::default());
        let applied = watch::Sender::new(image.offset());
        Arc::new_cyclic(|me: &Weak<Self>| {
            let controller = starting.run(shell.clone(), data_dir.clone(), me.clone());
            let membership = Membership::new(
                beginning,
                shell.clone(),
                view.clone(),
                controller.clone(),
                replication.clone(),
                data_dir.clone(),
            );
            let forwarder = Forwarder::new(
                shell.clone(),
                view.clone(),
                controller.clone(),
                applied.subscribe(),
                me.clone(),
                seed,
            );
            let creations = Creations::new(shell.clone(), controller.clone(), forwarder.clone());
            let security = NodeSecurity::new(view.clone(), counters.clone());
            let schemas = Schemas::new(&shell, &view, &controller, &membership, &security, seed);
            let shares = Shares::new(shell.clone(), view.clone(), creations.clone(), counters.clone(), seed);
            let replicas = Arc::new(LocalReplicas::new(
                shell.clone(),
                view.clone(),
                data_dir.clone(),
                checkpoints.clone(),
                membership.clone(),
                replication.clone(),
            ));
            let disk_watch = Arc::new(DiskWatch {
                counters: counters.clone(),
                shell: shell.clone(),
                view: view.clone(),
                data_dir: data_dir.clone(),
                controller: controller.clone(),
                membership: membership.clone(),
                replicas: replicas.clone(),
            });
            let duties = Duties::new(&shell, &view, &controller, &data_dir);
            let store_tasks = Arc::<StoreTasks>::default();
            let registry = (&schemas, open_registry);
            let parts = mirrors::Parts::new(&view, &controller, &shell, &data_dir, &shares, registry, seed);
            Self {
                me: me.clone(),
                mirrors: NodeMirrors::new(parts, &shell.peers, open_source, seed),
                schemas,
                calls: Calls::new(view.id(), &shell.peers, &shell.clock, seed),
                registrar: BrokerRegistrar::new(
                    shell.clone(),
                    view.clone(),
                    controller.clone(),
                    counters.clone(),
                ),
                shares,
                replicas,
                disk_watch,
                fetches: FetchHub::new(sessions, seed),
                presence: Arc::default(),
                runtime: tokio::runtime::Handle::current(),
                scratches: Scratches::default(),
                request_latencies: RequestLatencies::new(&clock),
                throttles: Arc::new(Throttles::new(clock, &broker_config, &image)),
                security,
                random: AtomicU64::new(seed),
                workers: Mutex::default(),
                halted: watch::Sender::new(None),
                timers_tasks: Mutex::default(),
                backups: Orders::new(duties, shell.peers.clone(), store_tasks.clone(), random::mix(seed ^ 1)),
                store_tasks,
                config,
                shell,
                view,
                controller,
                data_dir,
                checkpoints,
                replication,
                applied,
                membership,
                forwarder,
                creations,
                counters,
                disk_meter,
            }
        })
    }

    /// Queries the bootstrap servers for the metadata quorum if no active controller is known.
    ///
    /// With `is_urgent` (the node knows no voter), the query starts immediately. Otherwise it starts after
    /// [`QUORUM_DISCOVERY_TIMEOUT`], because all voters may have moved from the addresses in the metadata and
    /// the configuration.
    fn ask_bootstrap_servers(&self, control: &tokio::runtime::Handle, is_urgent: bool) {
        let servers = self.config.bootstrap_servers.clone();
        if servers.is_empty() || (!is_urgent && self.controller.is_active()) {
            return;
        }
        let (node, patience) = (self.me.clone(), if is_urgent { Duration::ZERO } else { QUORUM_FOUND_MAX });
        let clock = self.clock().clone();
        let asking = control.spawn(async move {
            clock.sleep(patience).await;
            let Some(node) = node.upgrade() else { return };
            if node.controller.active_controller().is_some() {
                return;
            }
            for server in servers {
                tracing::info!("no active controller found: asking at {server}");
                node.shell.peers.find(server);
            }
        });
        self.timers_tasks.lock().push(asking);
    }

    /// Starts the uploader for tiered storage. It runs even if no object store is configured, because a tiered
    /// topic needs the uploader to delete records.
    fn start_uploads(&self) {
        let shell = &self.shell;
        let uploads =
            Uploads::new(shell.clone(), self.view.clone(), self.membership.clone(), self.data_dir.clone());
        let (worker, bell) = uploads.worker();
        let running = shell.workers.start(&shell.clock, "hw-uploads", worker, bell);
        self.workers.lock().push(running);
        let seed = random::mix(!self.random.load(Ordering::Relaxed));
        self.store_tasks.add([tokio::spawn(uploads.run(seed, self.store_tasks.clone()))]);
    }

    fn start_workers(&self, control: &tokio::runtime::Handle) {
        let shell = &self.shell;
        let housekeeper = Arc::new(Housekeeper::new(House {
            shell: shell.clone(),
            view: self.view.clone(),
            membership: self.membership.clone(),
            data_dir: self.data_dir.clone(),
            checkpoints: self.checkpoints.clone(),
        }));
        let cold = self.replication().cold_reads();
        let scrubber = Arc::new(Scrubber::new(shell.clone(), self.view.clone()));
        let writeback = self.data_dir.context().writeback.clone();
        let start = |name, worker: Arc<dyn Worker>, bell: &Bell| {
            shell.workers.start(&shell.clock, name, worker, bell)
        };
        let running = [
            start("hw-writeback", writeback.clone(), writeback.bell()),
            start("hw-flusher", shell.flusher.clone(), shell.flusher.bell()),
            start("hw-jobs", shell.jobs.clone(), shell.jobs.bell()),
            start("hw-housekeeper", housekeeper, shell.rolled.bell()),
            start("hw-cold-reads", cold.clone(), cold.bell()),
            start("hw-store-checks", shell.cold.checks().clone(), shell.cold.checks().bell()),
            start("hw-scrubber", scrubber.clone(), scrubber.bell()),
        ];
        let quorum = self.controller.start(&self.config.initial_controllers);
        let quorum_bell = quorum.bell().clone();
        let quorum = start("hw-quorum", quorum, &quorum_bell);
        let patterns = shell.patterns.workers().map(|jobs| start("hw-patterns", jobs.clone(), jobs.bell()));
        let reads = shell.reads.workers().map(|jobs| start("hw-client-reads", jobs.clone(), jobs.bell()));
        let for_clients: Vec<Running> = patterns.chain(reads).collect();
        let mut workers = self.workers.lock();
        workers.extend(running);
        workers.push(quorum);
        workers.extend(for_clients);
        drop(workers);
        let (timers, control_timers) = (shell.timers.clone(), shell.control_timers.clone());
        let tasks = [
            tokio::spawn(async move { timers.run().await }),
            control.spawn(async move { control_timers.run().await }),
            tokio::spawn(run_cold_reads(shell.clone(), self.view.clone())),
            control.spawn(self.disk_watch.task()),
        ];
        self.timers_tasks.lock().extend(tasks);
    }

    /// Returns the component that serves on-demand backup requests.
    pub(crate) const fn backups(&self) -> &Arc<Orders> {
        &self.backups
    }

    /// Returns the node's current metadata, settings and partitions, for components that do not need the entire
    /// node.
    pub const fn view(&self) -> &Arc<View> {
        &self.view
    }

    /// Returns this node's id.
    pub const fn id(&self) -> BrokerId {
        self.config.node_id
    }

    /// Returns the node's roles in the cluster: broker, controller or both.
    pub const fn roles(&self) -> Roles {
        self.config.roles
    }

    /// Returns this process's registration with the active controller.
    pub const fn membership(&self) -> &Arc<Membership> {
        &self.membership
    }

    /// Returns the static settings, which come from the configuration file, the environment and the command
    /// line.
    pub const fn fixed(&self) -> &ConfigMap {
        &self.config.fixed
    }

    /// Returns the node's monotonic and wall clock.
    pub fn clock(&self) -> &Clock {
        &self.shell.clock
    }

    /// Returns the node's timer queue.
    pub fn timers(&self) -> &Timers {
        &self.shell.timers
    }

    /// Returns the address at which other nodes connect to this node, if it has one.
    pub const fn peer_address(&self) -> Option<&PeerAddress> {
        self.config.peer_address.as_ref()
    }

    /// Returns the connections to the other nodes of the cluster.
    pub fn peers(&self) -> &Arc<Peers> {
        &self.shell.peers
    }

    /// Returns the replication component, which fetches from leaders and serves followers.
    pub const fn replication(&self) -> &Arc<Replication> {
        &self.replication
    }

    /// Returns the queue for background jobs that may block.
    pub fn jobs(&self) -> &Jobs {
        &self.shell.jobs
    }

    /// Spawns a task on the node's runtime. Can be called from any thread.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.runtime.spawn(task);
    }

    /// Returns the clock, timers, workers and other I/O services that the node's cells share.
    pub const fn shell(&self) -> &Arc<Shell> {
        &self.shell
    }

    /// Returns the table of this node's partition replicas.
    pub fn partition_table(&self) -> &PartitionTable {
        self.view.partition_table()
    }

    /// Returns the fetch sessions of this node's clients.
    pub const fn fetches(&self) -> &Arc<FetchHub> {
        &self.fetches
    }

    /// Returns the tracker that records whether this broker serves clients yet, and since when other brokers
    /// have been inactive.
    pub(crate) const fn presence(&self) -> &Arc<Presence> {
        &self.presence
    }

    /// Updates the record of active brokers from `image`. Must run before the image is published, so that the
    /// broker already serves clients when the metadata shows it as active.
    fn note_presence(&self, image: &MetadataImage) {
        let is_active = image.broker(self.id()).is_some_and(|own| own.is_active());
        self.presence.note(self.clock().mono(), image, is_active && self.membership.is_known(image));
    }

    /// Returns the pool of scratch buffers for validating compressed batches.
    pub(crate) const fn scratches(&self) -> &Scratches {
        &self.scratches
    }

    /// Returns the component that forwards requests to the active controller and tracks them until they are
    /// answered.
    pub const fn forwarder(&self) -> &Arc<Forwarder> {
        &self.forwarder
    }

    /// Returns the share group sessions and share partitions for the partitions that this node leads.
    pub const fn shares(&self) -> &Arc<Shares> {
        &self.shares
    }

    /// Whether share groups may be served: the cluster has enabled their feature, or the metadata is too stale
    /// to rule that out.
    pub(crate) fn serves_share_groups(&self) -> bool {
        self.may_have(crate::start::features::SHARE_VERSION)
    }

    /// Whether `feature` is enabled, or the metadata is too stale to show that it is disabled. Uncertainty
    /// counts as enabled because clients treat the rejection as fatal.
    pub(crate) fn may_have(&self, feature: &str) -> bool {
        let is_informed = self.security.is_informed();
        self.image().level(feature) > 0 || !(is_informed || self.controller.is_active())
    }

    /// Returns the component that automatically creates topics on behalf of clients.
    pub const fn creations(&self) -> &Arc<Creations> {
        &self.creations
    }

    /// Returns the node's data directory.
    pub const fn data_dir(&self) -> &Arc<DataDir> {
        &self.data_dir
    }

    /// Returns this node's cell of the metadata quorum and the controller.
    pub const fn controller(&self) -> &Arc<ControllerCell> {
        &self.controller
    }

    /// Returns the node's authentication and ACL state.
    pub const fn security(&self) -> &Arc<NodeSecurity> {
        &self.security
    }

    /// Returns the component that relays calls between the HTTP ports of different nodes.
    #[doc(hidden)]
    pub const fn calls(&self) -> &Arc<Calls> {
        &self.calls
    }

    /// Returns the schema registry.
    pub const fn schemas(&self) -> &Arc<Schemas> {
        &self.schemas
    }

    /// Returns the mirrors that copy from other clusters.
    pub fn mirrors(&self) -> &Arc<Mirrors> {
        &self.mirrors.0
    }

    /// Returns the state of the client quotas.
    pub const fn throttles(&self) -> &Arc<Throttles> {
        &self.throttles
    }

    /// Returns the node's metric counters.
    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    /// Returns the request latency metrics.
    pub const fn request_latencies(&self) -> &RequestLatencies {
        &self.request_latencies
    }

    /// Returns the disk latency metrics.
    pub fn disk_meter(&self) -> &DiskMeter {
        &self.disk_meter
    }

    /// Returns the current image of the committed metadata.
    pub fn image(&self) -> Arc<MetadataImage> {
        self.view.image()
    }

    /// Waits until this node has fully applied the metadata up to `offset`.
    pub async fn until_applied(&self, offset: Offset) {
        let mut applied = self.applied.subscribe();
        // Cannot fail: `self` owns the sender and outlives the wait.
        let _ = applied.wait_for(|applied| *applied >= offset).await;
    }

    /// Returns the broker's effective settings.
    pub fn broker_config(&self) -> Arc<BrokerConfig> {
        self.view.broker_config()
    }

    /// Returns the value of `fetch.max.bytes`.
    pub fn fetch_bytes_max(&self) -> usize {
        usize::try_from(self.broker_config().fetch_bytes_max).unwrap_or(0)
    }

    /// Returns this node's id and static settings, which supply the defaults when the controller plans a
    /// change.
    pub fn plan_context(&self) -> PlanContext<'_> {
        self.view.plan_context()
    }

    /// Returns the context for building responses from the metadata image for a client of `listener`.
    pub fn asker<'a>(&'a self, listener: &'a str) -> Asker<'a> {
        let node = self.config.node_id;
        // Clients know only brokers. If the active controller is not a broker, name this node, since any broker
        // forwards controller requests.
        let is_broker = |id: BrokerId| self.image().broker(id).is_some();
        let controller = self.controller.active_controller().map(|id| if is_broker(id) { id } else { node });
        Asker { listener, node, fixed: &self.config.fixed, controller }
    }

    /// Reports each voter's address to the controller, so that the quorum's voter record can be updated.
    ///
    /// This is the only way to record the address of a voter that does not register as a broker, or that moved
    /// while the quorum had no leader.
    fn place_voters(&self) {
        let image = self.image();
        for (id, _) in self.controller.voters().iter() {
            let registered = || image.broker(id).and_then(|registration| peer_address(registration));
            let at = match id == self.id() {
                true => self.config.peer_address.clone(),
                false => self.peers().caller(id).or_else(registered),
            };
            if let Some(at) = at {
                self.controller.voter_is_at(id, &at);
            }
        }
    }

    /// Stores the cluster id from the metadata in the data directory and the peer transport. Halts the node if
    /// the data directory rejects the id.
    fn join_cluster(&self, cluster_id: &str) {
        match self.data_dir.join_cluster(cluster_id) {
            Ok(()) => self.shell.peers.transport().set_cluster_id(cluster_id),
            Err(error) => self.halt(error.to_string()),
        }
    }

    /// Returns the supported and finalized features for an ApiVersions response (KIP-584).
    pub fn features(&self) -> Features {
        crate::start::features::of(&self.image())
    }

    /// Generates a random UUID, for example for a topic id or a member id.
    pub fn uuid(&self) -> [u8; 16] {
        crate::runtime::uuid([self.random_u64(), self.random_u64()])
    }

    /// Returns the next value of the pseudo-random sequence that the node's seed determines.
    fn random_u64(&self) -> u64 {
        let before = self.random.fetch_add(random::STEP, Ordering::Relaxed);
        random::mix(before.wrapping_add(random::STEP))
    }

    /// Returns the reason why the node must stop, or `None` if no fatal error has occurred.
    pub fn halt_reason(&self) -> Option<String> {
        self.halted.borrow().clone()
    }

    /// Waits until a fatal error requires the node to stop, and returns the reason.
    pub async fn halted(&self) -> String {
        let mut halted = self.halted.subscribe();
        loop {
            if let Some(why) = halted.borrow_and_update().clone() {
                return why;
            }
            if halted.changed().await.is_err() {
                return "the node is gone".to_owned();
            }
        }
    }

    /// Stops uploads, backups and garbage collection, waits until these tasks no longer use the data directory,
    /// and releases the object store lease.
    pub(crate) async fn end_store_tasks(&self) {
        self.store_tasks.end().await;
        self.backups.release_lease().await;
    }

    /// Shuts the node down cleanly: answers all waiters, flushes the logs, writes the checkpoints and marks the
    /// data directory as cleanly closed.
    ///
    /// Blocks the calling thread. Client connections must already be closed or closing.
    pub fn shutdown(&self) -> Result<(), LogError> {
        self.replication.stop();
        self.schemas.stop();
        self.mirrors().stop();
        for partition in self.partition_table().all() {
            partition.resign();
        }
        self.controller.resign();
        self.shell.peers.transport().stop();
        for worker in self.workers.lock().drain(..) {
            worker.stop();
        }
        drop(self.store_tasks.abort());
        for task in self.timers_tasks.lock().drain(..) {
            task.abort();
        }
        self.replicas.close()?;
        self.controller.close()?;
        self.checkpoints.flush();
        if !self.replicas.are_open() {
            // The logs were never opened and checked, so the directory must not be marked clean.
            return Ok(());
        }
        let (_, offline) = self.partition_table().counts();
        if offline > 0 {
            tracing::warn!(
                offline,
                "partitions are offline, so the directory is not marked as cleanly closed"
            );
            return Ok(());
        }
        self.data_dir.mark_clean()
    }
}

impl Host for Node {
    /// Applies committed metadata records to the node's components. Publishes the image first, so that no
    /// component looks up a partition that the image does not contain yet.
    fn apply(&self, committed: &Committed) {
        let (before, image) = (self.image(), &committed.image);
        self.note_presence(image);
        self.view.publish(image.clone());
        for record in &committed.records {
            match record {
                Record::Cluster { id } => self.join_cluster(id),
                Record::RegisterBroker { id, registration } => {
                    // If the broker is a voter, update its address in the voter record.
                    if let Some(address) = peer_address(registration) {
                        self.controller.voter_is_at(*id, &address);
                    }
                    self.shell.bucket.look_again();
                }
                Record::Feature { .. } | Record::StoreMark { .. } | Record::Restored { .. } => {
                    self.shell.bucket.look_again();
                }
                _ => {}
            }
        }
        self.shell.bucket.follow_lease(image, &self.controller);
        let mut changes = Changes::of(&committed.records, self.id());
        changes.are_settings |= image.has_other_agreement(&before);
        self.security.applied(&committed.records, &changes);
        if image.is_recovered_since(&before)
            && let Err(error) = self.replicas.meet_recovery(image)
        {
            return self.halt(format!("the logs cannot be compared with the recovered metadata: {error}"));
        }
        if let Err(error) = self.replicas.follow(&before, image, &changes) {
            self.halt(format!("the log directories cannot be listed: {error}"));
        }
        if changes.is_registration {
            self.replication.registered();
        }
        if changes.are_settings {
            let topic_ids = image.topics().map(|topic| topic.id);
            planted!(ReplicasFollowDefaults, (), changes.configured.extend(topic_ids));
            self.replication.configure(&self.broker_config());
            self.shell.bucket.configure(&self.broker_config().tiering);
        }
        for id in changes.configured {
            self.replicas.configure_topic(image, id);
        }
        if changes.are_settings {
            self.shell.upload_turns.ask_for_round();
        }
        self.shares.configure(&changes.groups);
        if changes.are_quotas || changes.are_settings {
            self.throttles.configure(image);
        }
        self.registrar.applied(&before, committed);
        self.membership.applied(image);
        self.mirrors.applied(&before, committed);
        self.applied.send_replace(image.offset());
        self.forwarder.applied();
    }

    /// Called when this node becomes the active controller. The first controller to be elected bootstraps the
    /// cluster.
    fn elected(&self) {
        let cluster_id = self.data_dir.cluster_id().unwrap_or_else(|| new_cluster_id(&self.config.seed));
        let features = crate::start::features::FINALIZED;
        self.controller.submit(move |controller| controller.plan_cluster(&cluster_id, features), |_| {});
        if self.fixed().contains_key(highwater_core::security::first_users::SETTING) {
            self.controller
                .submit(|controller| crate::start::first_users::plan(controller, self.fixed()), |_| {});
        }
        self.place_voters();
        self.shell.bucket.look_again();
        self.mirrors().look_again();
    }

    fn controller_changed(&self) {
        self.registrar.controller_changed();
        self.membership.controller_changed();
        self.forwarder.controller_changed();
        self.mirrors().look_again();
        self.shell.bucket.follow_lease(&self.image(), &self.controller);
        self.shell.bucket.look_again();
    }

    /// Records the first fatal error. The owner of the node waits in [`Node::halted`], then stops the node and
    /// reports the reason.
    fn halt(&self, why: String) {
        self.halted.send_if_modified(|halted| halted.is_none().then(|| *halted = Some(why)).is_some());
    }
}

/// The number of workers for client reads that may block on the disk.
const READERS: usize = 4;

/// How long a node searches for the quorum at its known addresses before it falls back to the bootstrap
/// servers.
const QUORUM_FOUND_MAX: Duration = Duration::from_secs(5);

/// How long a clean shutdown waits for pending client responses, and then again for outstanding flushes.
pub const DRAIN_TIME_MAX: Duration = Duration::from_secs(5);

/// How long a clean shutdown waits for other brokers to take over the leadership of this node's partitions.
pub const HAND_OVER_TIME_MAX: Duration = Duration::from_secs(8);
