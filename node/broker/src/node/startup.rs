//! The startup of a [`Node`]: constructs its components, connects them, and starts its workers and tasks.
//!
//! [`Node::start`] and its variants are the entry points. The [parent module](super) describes the order of the
//! steps.

use super::{ExternalConnectors, Node, NodeSetup, Platform, StartError};
use crate::forward::Forwarder;
use crate::forward::creation::AutoTopicCreator;
use crate::maintenance::clock_jumps::check_downtime;
use crate::maintenance::disk_monitor::DiskMonitor;
use crate::maintenance::journal::JournalCheckpointWorker;
use crate::maintenance::scrubbing::Scrubber;
use crate::maintenance::worker::{MaintenanceContext, MaintenanceWorker};
use crate::mirrors::{self, NodeMirrors};
use crate::partition::{
    ColdReader, GrownPartitions, PartitionShell, RecheckWorker, RolledPartitions, TransactionRouter,
    UploadQueue,
};
use crate::peers::calls::PeerCalls;
use crate::registration::healing::HealingService;
use crate::registration::{BrokerMembership, BrokerRegistrar};
use crate::replicas::{LocalReplicas, LogOpening, OffsetRewinder};
use crate::replication::Replication;
use crate::requests::fetches::FetchSessionRegistry;
use crate::requests::scratch_pool::ScratchPool;
use crate::requests::throttle::ClientThrottles;
use crate::runtime::Runtime;
use crate::runtime::background::{BackgroundWorker, WorkerHandle, WorkerNotifier, Workers};
use crate::runtime::counters::{NodeCounters, RequestLatencies};
use crate::runtime::jobs::JobQueue;
use crate::runtime::time_slicing::{TimeSliceLimits, TimeSlicedPool};
use crate::runtime::timers::Timers;
use crate::runtime::traffic::TrafficByTopic;
use crate::schemas::SchemaRegistryService;
use crate::security::NodeSecurity;
use crate::share::ShareService;
use crate::start::bootstrap::StartupResources;
use crate::storage::disk::Disk;
use crate::storage::flusher::{FLUSHER_THREADS, Flusher};
use crate::storage::integrity::IntegrityStats;
use crate::storage::metered::DiskMeter;
use crate::tiering::{BackupRequests, Bucket, StoreMaintenance, StoreTasks, UploadDriver, run_cold_reads};
use crate::view::NodeView;
use highwater_core::fetch::FetchSessionLimits;
use highwater_core::random;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::watch;

/// The number of workers for client reads that may block on the disk.
const CLIENT_READ_WORKERS: usize = 4;

/// How long a starting node searches for the metadata quorum at the voters' known addresses before it queries
/// the bootstrap servers.
const QUORUM_DISCOVERY_TIMEOUT: Duration = Duration::from_secs(5);

impl Node {
    /// Opens the data directory and its logs, registers the broker and starts the workers. Blocks the calling
    /// thread.
    pub fn start(config: NodeSetup, platform: Platform) -> Result<Arc<Self>, StartError> {
        Self::start_on(Runtime::real(), config, platform)
    }

    /// Starts a node like [`Node::start`]: opens its data directory and starts its workers. Uses the clock and
    /// workers of `runtime` instead of the real ones.
    pub fn start_on(
        runtime: Runtime,
        config: NodeSetup,
        platform: Platform,
    ) -> Result<Arc<Self>, StartError> {
        Self::start_with(runtime, config, platform, ExternalConnectors::default(), LogOpening::Immediate)
    }

    /// Starts a node on `runtime`, like [`Node::start_on`]. The node uses `connectors` to connect to an object
    /// store, and to the clusters and schema registries that it mirrors.
    pub(crate) fn start_with(
        runtime: Runtime,
        config: NodeSetup,
        mut platform: Platform,
        connectors: ExternalConnectors,
        opening: LogOpening,
    ) -> Result<Arc<Self>, StartError> {
        // Use the steady clock, so that time skipped by a test does not count as disk latency.
        let disk_meter = DiskMeter::new(&runtime.clock.steady());
        platform.disk = disk_meter.wrap(platform.disk);
        let (disk, control) = (platform.disk.clone(), platform.control.clone());
        let resources = StartupResources::open(config, platform, runtime.clock, runtime.workers)?;
        let has_no_known_voter = resources.has_no_known_controller;
        let node = Self::build(resources, disk, disk_meter, runtime.workers, connectors);
        check_downtime(&node.maintenance_context());
        node.replication.configure(&node.broker_config());
        node.replication.track_healing_moves(&node.image());
        node.membership.register_as_isr_channel();
        node.update_presence(&node.image());
        node.replicas.start(opening)?;
        node.peers().set_host(node.weak_self.clone());
        node.start_workers(&control);
        if opening == LogOpening::Immediate {
            node.start_copying();
        }
        node.query_bootstrap_servers(&control, has_no_known_voter);
        let image = node.image();
        node.registrar.initialize(&image);
        node.membership.metadata_applied(&image);
        node.membership.refill_producer_ids();
        if node.controller.is_active() {
            node.record_voter_addresses();
        }
        Ok(node)
    }

    /// Completes a start with [`LogOpening::Deferred`]. Blocks the calling thread, which must be inside the node's
    /// runtime.
    #[doc(hidden)]
    pub fn finish_start(&self) {
        self.replicas.open_deferred();
        self.start_copying();
    }

    /// Starts the backups, uploads and mirrors.
    fn start_copying(&self) {
        self.backups.start();
        self.start_uploads();
        self.mirrors().refresh();
    }

    /// Constructs the node's components and connects them to each other. Starts no worker or task.
    fn build(
        resources: StartupResources,
        disk: Arc<dyn Disk>,
        disk_meter: Arc<DiskMeter>,
        workers: Workers,
        ExternalConnectors { open_store, open_source, open_registry }: ExternalConnectors,
    ) -> Arc<Self> {
        let StartupResources {
            config,
            clock,
            data_dir,
            checkpoints,
            starting_controller,
            initial_registration,
            peers,
            previously_non_durable,
            seed,
            ..
        } = resources;
        let image = starting_controller.image().clone();
        let view =
            Arc::new(NodeView::new(config.node_id, config.fixed.clone(), clock.clone(), image.clone()));
        let writeback = data_dir.context().writeback.clone();
        let replication = Replication::new(Arc::downgrade(&view), clock.clone(), peers.clone(), writeback);
        let rolled = RolledPartitions::new();
        let shell = Arc::new(PartitionShell {
            replication: replication.clone(),
            transactions: TransactionRouter::new(Arc::<NodeView>::downgrade(&view), peers.clone()),
            clock: clock.clone(),
            workers,
            timers: Arc::new(Timers::new(clock.clone())),
            control_timers: Arc::new(Timers::new(clock.steady())),
            peers,
            flusher: Arc::new(Flusher::new(disk, &data_dir, clock.steady())),
            jobs: Arc::new(JobQueue::new()),
            pattern_pool: TimeSlicedPool::new(&clock.steady(), 1, TimeSliceLimits::PATTERNS),
            read_pool: TimeSlicedPool::new(&clock.steady(), CLIENT_READ_WORKERS, TimeSliceLimits::READS),
            grown: GrownPartitions::new(
                view.broker_config().maintenance.checkpoint_growth_bytes,
                rolled.notifier().clone(),
            ),
            rolled,
            cold: ColdReader::new(clock.clone(), &view.broker_config().tiering),
            upload_queue: UploadQueue::default(),
            traffic: TrafficByTopic::default(),
            integrity: IntegrityStats::default(),
            rechecks: Arc::new(RecheckWorker::new(clock.clone())),
            log_limiter: Mutex::default(),
            retention: Mutex::default(),
        });
        let broker_config = view.broker_config();
        let bucket = Bucket::new(open_store, &clock, &broker_config.tiering);
        let sessions = FetchSessionLimits {
            sessions_max: usize::try_from(broker_config.fetch_sessions_max).unwrap_or(0),
            ..FetchSessionLimits::default()
        };
        let counters = Arc::new(NodeCounters::default());
        let applied_offset = watch::Sender::new(image.offset());
        Arc::new_cyclic(|weak_self: &Weak<Self>| {
            let controller = starting_controller.run(shell.clone(), data_dir.clone(), weak_self.clone());
            let membership = BrokerMembership::new(
                initial_registration,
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
                applied_offset.subscribe(),
                weak_self.clone(),
                seed,
            );
            let auto_topic_creator =
                AutoTopicCreator::new(shell.clone(), view.clone(), controller.clone(), forwarder.clone());
            let security = NodeSecurity::new(view.clone(), counters.clone());
            let schemas =
                SchemaRegistryService::new(&shell, &view, &controller, &membership, &security, seed);
            let offset_rewinder =
                OffsetRewinder::new(shell.clone(), view.clone(), &data_dir, previously_non_durable);
            let shares = ShareService::new(
                shell.clone(),
                view.clone(),
                auto_topic_creator.clone(),
                counters.clone(),
                offset_rewinder.clone(),
                seed,
            );
            let replicas = Arc::new(LocalReplicas::new(
                shell.clone(),
                view.clone(),
                data_dir.clone(),
                checkpoints.clone(),
                membership.clone(),
                replication.clone(),
                offset_rewinder,
            ));
            let disk_monitor = Arc::new(DiskMonitor {
                counters: counters.clone(),
                shell: shell.clone(),
                view: view.clone(),
                data_dir: data_dir.clone(),
                controller: controller.clone(),
                membership: membership.clone(),
                replicas: replicas.clone(),
            });
            let store_maintenance =
                StoreMaintenance::new(&shell, &bucket, &view, &controller, &data_dir, &config);
            let store_tasks = Arc::<StoreTasks>::default();
            let registry = (&schemas, open_registry);
            let mirror_host = mirrors::BrokerMirrorHost::new(
                &view,
                &controller,
                &shell,
                &data_dir,
                &shares,
                registry,
                seed,
            );
            Self {
                weak_self: weak_self.clone(),
                mirrors: NodeMirrors::new(mirror_host, &shell.peers, open_source, seed),
                schemas,
                peer_calls: PeerCalls::new(view.id(), &shell.peers, &shell.clock, seed),
                registrar: BrokerRegistrar::new(
                    shell.clone(),
                    view.clone(),
                    controller.clone(),
                    counters.clone(),
                    HealingService::new(&view, &controller, &membership, &data_dir),
                ),
                shares,
                replicas,
                disk_monitor,
                fetch_sessions: FetchSessionRegistry::new(sessions, seed),
                presence: Arc::default(),
                runtime: tokio::runtime::Handle::current(),
                scratch_pool: ScratchPool::default(),
                request_latencies: RequestLatencies::new(&clock),
                throttles: Arc::new(ClientThrottles::new(clock, &broker_config, &image)),
                security,
                random_state: AtomicU64::new(seed),
                workers: Mutex::default(),
                halt_reason: watch::Sender::new(None),
                background_tasks: Mutex::default(),
                backups: BackupRequests::new(
                    store_maintenance,
                    shell.peers.clone(),
                    store_tasks.clone(),
                    random::mix(seed ^ 1),
                ),
                store_tasks,
                config,
                shell,
                bucket,
                view,
                controller,
                data_dir,
                checkpoints,
                replication,
                applied_offset,
                membership,
                forwarder,
                auto_topic_creator,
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
    fn query_bootstrap_servers(&self, control: &tokio::runtime::Handle, is_urgent: bool) {
        let servers = self.config.bootstrap_servers.clone();
        if servers.is_empty() || (!is_urgent && self.controller.is_active()) {
            return;
        }
        let (node, delay) =
            (self.weak_self.clone(), if is_urgent { Duration::ZERO } else { QUORUM_DISCOVERY_TIMEOUT });
        let clock = self.clock().clone();
        let query_task = control.spawn(async move {
            clock.sleep(delay).await;
            let Some(node) = node.upgrade() else { return };
            if node.controller.active_controller().is_some() {
                return;
            }
            for server in servers {
                tracing::info!("no active controller found: asking at {server}");
                node.shell.peers.discover(server);
            }
        });
        self.background_tasks.lock().push(query_task);
    }

    /// Starts the worker and the task that upload records to tiered storage. They run even if no object store
    /// is configured, because a tiered topic cannot delete records without them.
    fn start_uploads(&self) {
        let shell = &self.shell;
        let uploads = UploadDriver::new(
            shell.clone(),
            self.bucket.clone(),
            self.view.clone(),
            self.membership.clone(),
            self.data_dir.clone(),
        );
        let (worker, notifier) = uploads.worker();
        let running = shell.workers.start(&shell.clock, "hw-uploads", worker, notifier);
        self.workers.lock().push(running);
        let seed = random::mix(!self.random_state.load(Ordering::Relaxed));
        self.store_tasks.add([tokio::spawn(uploads.run(seed, self.store_tasks.clone()))]);
    }

    fn maintenance_context(&self) -> MaintenanceContext {
        MaintenanceContext {
            shell: self.shell.clone(),
            view: self.view.clone(),
            membership: self.membership.clone(),
            data_dir: self.data_dir.clone(),
            checkpoints: self.checkpoints.clone(),
            shares: self.shares.clone(),
        }
    }

    fn start_workers(&self, control: &tokio::runtime::Handle) {
        let shell = &self.shell;
        let maintenance_worker = Arc::new(MaintenanceWorker::new(self.maintenance_context()));
        let cold_reads = self.replication().cold_reads();
        let scrubber = Arc::new(Scrubber::new(shell.clone(), self.view.clone()));
        let writeback = self.data_dir.context().writeback.clone();
        let journal = self.data_dir.journal();
        let checkpoints =
            JournalCheckpointWorker::new(shell.clock.clone(), journal.clone(), &self.broker_config());
        let start = |name, worker: Arc<dyn BackgroundWorker>, notifier: &WorkerNotifier| {
            shell.workers.start(&shell.clock, name, worker, notifier)
        };
        let running = [
            start("hw-writeback", writeback.clone(), writeback.notifier()),
            shell.workers.start_pool(
                &shell.clock,
                "hw-flusher",
                shell.flusher.clone(),
                shell.flusher.notifier(),
                FLUSHER_THREADS,
            ),
            start("hw-journal", journal.clone(), journal.writer_notifier()),
            start("hw-checkpoints", Arc::new(checkpoints), journal.checkpoint_notifier()),
            start("hw-jobs", shell.jobs.clone(), shell.jobs.notifier()),
            start("hw-housekeeper", maintenance_worker, shell.rolled.notifier()),
            start("hw-cold-reads", cold_reads.clone(), cold_reads.notifier()),
            start("hw-store-checks", shell.cold.verify_jobs().clone(), shell.cold.verify_jobs().notifier()),
            start("hw-scrubber", scrubber.clone(), scrubber.notifier()),
            start("hw-healing", self.healing().clone(), self.healing().notifier()),
            start("hw-rechecks", shell.rechecks.clone(), shell.rechecks.notifier()),
        ];
        let quorum = self.controller.start(&self.config.initial_controllers);
        let quorum_notifier = quorum.notifier().clone();
        let quorum = start("hw-quorum", quorum, &quorum_notifier);
        let patterns =
            shell.pattern_pool.job_queues().map(|jobs| start("hw-patterns", jobs.clone(), jobs.notifier()));
        let reads =
            shell.read_pool.job_queues().map(|jobs| start("hw-client-reads", jobs.clone(), jobs.notifier()));
        let client_workers: Vec<WorkerHandle> = patterns.chain(reads).collect();
        let mut workers = self.workers.lock();
        workers.extend(running);
        workers.push(quorum);
        workers.extend(client_workers);
        drop(workers);
        let (timers, control_timers) = (shell.timers.clone(), shell.control_timers.clone());
        let tasks = [
            tokio::spawn(async move { timers.run().await }),
            control.spawn(async move { control_timers.run().await }),
            tokio::spawn(run_cold_reads(shell.clone(), self.bucket.clone(), self.view.clone())),
            control.spawn(self.disk_monitor.task()),
        ];
        self.background_tasks.lock().extend(tasks);
    }
}
