//! The [`Node`], which owns all state of one broker process (real or simulated), from the data directory to the
//! fetch sessions.
//!
//! Startup proceeds in this order: the data directory (which acquires the lock and removes the clean-shutdown
//! marker), the metadata log, this broker's registration, the partitions, and the workers. Clients are accepted
//! after that. A single node can [defer](crate::replicas::LogOpening) its user topics until it accepts clients.

mod health;
mod peer_events;
mod peer_findings;
mod startup;

pub use crate::start::setup::{ExternalConnectors, NodeSetup, OpenMetaStore, Platform, StartError};

use crate::config::{ConfigError, PeerConfinement, Roles};
use crate::controller::{ControllerCell, ControllerHost};
use crate::forward::Forwarder;
use crate::forward::creation::AutoTopicCreator;
use crate::maintenance::disk_monitor::DiskMonitor;
use crate::maintenance::stall_watchdog::StallWatchdog;
use crate::mirrors::{MirrorService, NodeMirrors};
use crate::partition::PartitionShell;
use crate::partition::checkpoints::Checkpoints;
use crate::partition_table::PartitionTable;
use crate::peers::Peers;
use crate::peers::calls::PeerCalls;
use crate::peers::peer_address;
use crate::registration::{BrokerMembership, BrokerRegistrar, is_only_broker};
use crate::replicas::LocalReplicas;
use crate::replication::Replication;
use crate::requests::fetches::FetchSessionRegistry;
use crate::requests::presence::BrokerPresence;
use crate::requests::scratch_pool::ScratchPool;
use crate::requests::throttle::ClientThrottles;
use crate::runtime::background::WorkerHandle;
use crate::runtime::clock::Clock;
use crate::runtime::counters::{NodeCounters, RequestLatencies};
use crate::runtime::jobs::JobQueue;
use crate::runtime::timers::Timers;
use crate::schemas::SchemaRegistryService;
use crate::security::NodeSecurity;
use crate::share::ShareService;
use crate::start::bootstrap::new_cluster_id;
use crate::storage::log::{DataDir, LogError};
use crate::storage::metered::DiskMeter;
use crate::tiering::{BackupRequests, Bucket, StoreTasks};
use crate::view::NodeView;
use highwater_core::config::{BrokerConfig, ConfigMap};
use highwater_core::ids::{BrokerId, Offset};
use highwater_core::metadata::{
    CommittedMetadata, DescribeContext, MetadataChanges, MetadataImage, PlanContext, Record, RetentionFloor,
    SessionLimits,
};
use highwater_core::planted;
use highwater_core::random;
use highwater_core::transport::PeerAddress;
use highwater_protocol::BrokerFeatures;
use parking_lot::Mutex;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::watch;

/// The state and components of one broker process: data directory, metadata, replicas, controller and
/// background workers.
pub struct Node {
    weak_self: Weak<Node>,
    config: NodeSetup,
    shell: Arc<PartitionShell>,
    bucket: Arc<Bucket>,
    data_dir: Arc<DataDir>,
    checkpoints: Checkpoints,
    view: Arc<NodeView>,
    replicas: Arc<LocalReplicas>,
    disk_monitor: Arc<DiskMonitor>,
    replication: Arc<Replication>,
    /// The metadata log offset below which this node has fully applied all records: local replicas exist and
    /// have their roles. The image that [`Node::image`] returns can be ahead of this offset.
    applied_offset: watch::Sender<Offset>,
    controller: Arc<ControllerCell>,
    membership: Arc<BrokerMembership>,
    registrar: Arc<BrokerRegistrar>,
    fetch_sessions: Arc<FetchSessionRegistry>,
    presence: Arc<BrokerPresence>,
    scratch_pool: ScratchPool,
    forwarder: Arc<Forwarder>,
    shares: Arc<ShareService>,
    auto_topic_creator: Arc<AutoTopicCreator>,
    throttles: Arc<ClientThrottles>,
    security: Arc<NodeSecurity>,
    schemas: Arc<SchemaRegistryService>,
    peer_calls: Arc<PeerCalls>,
    mirrors: Arc<NodeMirrors>,
    counters: Arc<NodeCounters>,
    request_latencies: RequestLatencies,
    disk_meter: Arc<DiskMeter>,
    /// The Tokio runtime on which request handlers spawn tasks. A forwarded request may be served on a thread
    /// that has no runtime of its own.
    runtime: tokio::runtime::Handle,
    random_state: AtomicU64,
    workers: Mutex<Vec<WorkerHandle>>,
    /// The reason why the node must stop, or `None` if no fatal error has occurred.
    halt_reason: watch::Sender<Option<String>>,
    background_tasks: Mutex<Vec<tokio::task::JoinHandle<()>>>,
    store_tasks: Arc<StoreTasks>,
    backups: Arc<BackupRequests>,
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node").field("id", &self.config.node_id).finish_non_exhaustive()
    }
}

impl Node {
    /// Fails if the peer port is restricted, and this node shares its cluster with other nodes.
    #[doc(hidden)]
    pub fn check_confinement(&self, PeerConfinement(errors): PeerConfinement) -> Result<(), ConfigError> {
        let is_alone = self.controller().voters().iter().map(|(id, _)| id).eq([self.id()])
            && is_only_broker(&self.image(), self.id());
        if is_alone || errors.is_empty() { Ok(()) } else { Err(ConfigError(errors)) }
    }

    /// Returns the component that requests backups to the object store: on an operator's command, before a
    /// shutdown and before a topic is deleted.
    pub(crate) const fn backups(&self) -> &Arc<BackupRequests> {
        &self.backups
    }

    /// Returns the node's current metadata, settings and partitions, for components that do not need the entire
    /// node.
    pub const fn view(&self) -> &Arc<NodeView> {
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

    /// Returns the component that registers this broker with the active controller and sends its heartbeats and
    /// ISR changes.
    pub const fn membership(&self) -> &Arc<BrokerMembership> {
        &self.membership
    }

    /// Returns the static settings, which come from the configuration file, the environment and the command
    /// line.
    pub const fn static_config(&self) -> &ConfigMap {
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
    pub fn jobs(&self) -> &JobQueue {
        &self.shell.jobs
    }

    /// Spawns a task on the node's runtime. Can be called from any thread.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.runtime.spawn(task);
    }

    /// Returns the node's access to the object store of tiered storage.
    pub const fn bucket(&self) -> &Arc<Bucket> {
        &self.bucket
    }

    /// Returns the services that all partitions of this node share: clock, timers, workers, peer connections
    /// and storage.
    pub const fn shell(&self) -> &Arc<PartitionShell> {
        &self.shell
    }

    /// Returns the table of this node's partition replicas.
    pub fn partition_table(&self) -> &PartitionTable {
        self.view.partition_table()
    }

    pub(crate) fn replicas(&self) -> &LocalReplicas {
        &self.replicas
    }

    /// Returns the fetch sessions of this node's clients.
    pub const fn fetch_sessions(&self) -> &Arc<FetchSessionRegistry> {
        &self.fetch_sessions
    }

    /// Returns the tracker that records whether the controller has unfenced this process yet, and when brokers
    /// became inactive or active again.
    pub(crate) const fn presence(&self) -> &Arc<BrokerPresence> {
        &self.presence
    }

    /// Records which brokers are active in `image`, including this process. Must run before the image is
    /// published, so that this broker already serves clients when the metadata shows it as active.
    fn update_presence(&self, image: &MetadataImage) {
        let is_active = image.broker(self.id()).is_some_and(|registration| registration.is_active());
        self.presence.observe(
            self.clock().mono(),
            image,
            is_active && self.membership.is_registered_in(image),
        );
    }

    /// Returns the pool of scratch buffers for validating compressed batches.
    pub(crate) const fn scratch_pool(&self) -> &ScratchPool {
        &self.scratch_pool
    }

    /// Returns the component that forwards requests to the active controller and tracks them until their
    /// responses arrive.
    pub const fn forwarder(&self) -> &Arc<Forwarder> {
        &self.forwarder
    }

    /// Returns the share group sessions and share partitions for the partitions that this node leads.
    pub const fn shares(&self) -> &Arc<ShareService> {
        &self.shares
    }

    /// Whether this node serves share group requests: the cluster has enabled the share groups feature, or this
    /// node's metadata is too stale to rule that out.
    pub(crate) fn can_serve_share_groups(&self) -> bool {
        self.is_feature_possibly_enabled(crate::start::features::SHARE_VERSION)
    }

    /// Whether the cluster feature `feature` has a level above 0, or this node's metadata is too stale to show
    /// that it is disabled. Uncertainty counts as enabled because clients treat an "unsupported" error as
    /// fatal.
    pub(crate) fn is_feature_possibly_enabled(&self, feature: &str) -> bool {
        let is_metadata_current = self.security.has_current_metadata();
        self.image().feature_level(feature) > 0 || !(is_metadata_current || self.controller.is_active())
    }

    /// Returns the component that automatically creates topics on behalf of clients.
    pub const fn auto_topic_creator(&self) -> &Arc<AutoTopicCreator> {
        &self.auto_topic_creator
    }

    /// Returns the node's data directory.
    pub const fn data_dir(&self) -> &Arc<DataDir> {
        &self.data_dir
    }

    /// Returns this node's member of the metadata quorum, which acts as the active controller while it leads
    /// the quorum.
    pub const fn controller(&self) -> &Arc<ControllerCell> {
        &self.controller
    }

    /// Returns the timeouts after which this node fences brokers, or `None` unless it is the active controller
    /// of a cluster with other brokers.
    pub fn session_limits(&self) -> Option<SessionLimits> {
        self.registrar.active_limits()
    }

    /// Returns the node's authentication and ACL state.
    pub const fn security(&self) -> &Arc<NodeSecurity> {
        &self.security
    }

    /// Returns the component through which this node's HTTP server exchanges calls with the HTTP servers of
    /// other nodes.
    #[doc(hidden)]
    pub const fn peer_calls(&self) -> &Arc<PeerCalls> {
        &self.peer_calls
    }

    /// Returns the schema registry.
    pub const fn schemas(&self) -> &Arc<SchemaRegistryService> {
        &self.schemas
    }

    /// Returns the service that runs the mirrors, which copy topics from other clusters into this one.
    pub fn mirrors(&self) -> &Arc<MirrorService> {
        &self.mirrors.0
    }

    /// Returns the service that restores the redundancy of partitions.
    pub fn healing(&self) -> &Arc<crate::registration::healing::HealingService> {
        self.registrar.healing()
    }

    /// Returns the state of the client quotas.
    pub const fn throttles(&self) -> &Arc<ClientThrottles> {
        &self.throttles
    }

    /// Returns the node's metric counters.
    pub fn counters(&self) -> &NodeCounters {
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

    /// Returns the offset up to which this node has fully applied the metadata.
    pub(crate) fn applied_offset(&self) -> Offset {
        *self.applied_offset.borrow()
    }

    /// Waits until this node has fully applied the metadata up to `offset`.
    pub async fn wait_until_applied(&self, offset: Offset) {
        let mut applied = self.applied_offset.subscribe();
        // Cannot fail: `self` owns the sender and outlives the wait.
        let _ = applied.wait_for(|applied| *applied >= offset).await;
    }

    /// Returns the broker's effective settings.
    pub fn broker_config(&self) -> Arc<BrokerConfig> {
        self.view.broker_config()
    }

    /// Polls `watchdog`, and returns whether the caller must disconnect the clients of this node's stalled disk.
    #[doc(hidden)]
    pub fn poll_stall_watchdog(&self, watchdog: &mut StallWatchdog) -> bool {
        watchdog.poll(&self.view, self.data_dir.spare_space().in_flight_ops())
    }

    /// Returns the value of `fetch.max.bytes`.
    pub fn fetch_bytes_max(&self) -> usize {
        usize::try_from(self.broker_config().fetch_bytes_max).unwrap_or(0)
    }

    /// Returns this node's id and static settings. The controller takes its defaults from them when it turns a
    /// request into metadata records.
    pub fn plan_context(&self) -> PlanContext<'_> {
        self.view.plan_context()
    }

    /// Returns the context for building responses from the metadata image for a client of `listener`.
    pub fn describe_context<'a>(&'a self, listener: &'a str) -> DescribeContext<'a> {
        let node = self.config.node_id;
        // Clients know only brokers. If the active controller is not a broker, name this node, since any broker
        // forwards controller requests.
        let is_broker = |id: BrokerId| self.image().broker(id).is_some();
        let controller = self.controller.active_controller().map(|id| if is_broker(id) { id } else { node });
        DescribeContext { listener, node, static_config: &self.config.fixed, controller }
    }

    /// Reports each voter's address to the controller, so that the quorum's voter record can be updated.
    ///
    /// This is the only way to record the address of a voter that does not register as a broker, or that moved
    /// while the quorum had no leader.
    fn record_voter_addresses(&self) {
        let image = self.image();
        for (id, _) in self.controller.voters().iter() {
            let registered = || image.broker(id).and_then(|registration| peer_address(registration));
            let address = match id == self.id() {
                true => self.config.peer_address.clone(),
                false => self.peers().announced_address(id).or_else(registered),
            };
            if let Some(address) = address {
                self.controller.update_voter_address(id, &address);
            }
        }
    }

    /// Stores the cluster id from the metadata in the data directory, and passes it to the transport for
    /// connections to other nodes. Halts the node if the data directory fails to accept the id.
    fn join_cluster(&self, cluster_id: &str) {
        match self.data_dir.join_cluster(cluster_id) {
            Ok(()) => self.shell.peers.transport().set_cluster_id(cluster_id),
            Err(error) => self.halt(error.to_string()),
        }
    }

    /// Returns the supported and finalized features for an ApiVersions response (KIP-584).
    pub fn features(&self) -> BrokerFeatures {
        crate::start::features::api_versions_features(&self.image())
    }

    /// Generates a random UUID, for example for a topic id or a member id.
    pub fn uuid(&self) -> [u8; 16] {
        crate::runtime::uuid([self.random_u64(), self.random_u64()])
    }

    /// Returns the next value of the pseudo-random sequence that the node's seed determines.
    fn random_u64(&self) -> u64 {
        let previous = self.random_state.fetch_add(random::STATE_INCREMENT, Ordering::Relaxed);
        random::mix(previous.wrapping_add(random::STATE_INCREMENT))
    }

    /// Returns the reason why the node must stop, or `None` if no fatal error has occurred.
    pub fn halt_reason(&self) -> Option<String> {
        self.halt_reason.borrow().clone()
    }

    /// Waits until a fatal error requires the node to stop, and returns the reason.
    pub async fn halted(&self) -> String {
        let mut halted = self.halt_reason.subscribe();
        loop {
            if let Some(reason) = halted.borrow_and_update().clone() {
                return reason;
            }
            if halted.changed().await.is_err() {
                return "the node is gone".to_owned();
            }
        }
    }

    /// Stops the tasks that use the object store (uploads, backups and garbage collection), waits until they no
    /// longer use the data directory, and releases the lease for writing to the store.
    pub(crate) async fn stop_store_tasks(&self) {
        self.store_tasks.shut_down().await;
        self.backups.release_lease().await;
    }

    /// Shuts the node down cleanly: completes all requests that wait on a partition or the controller, stops
    /// the workers, flushes the logs and writes the checkpoints. Marks the data directory as cleanly closed,
    /// unless a partition is offline or the logs were never opened.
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
        for task in self.background_tasks.lock().drain(..) {
            task.abort();
        }
        // Also close the journal if a log has failed, so that an older release can open the directory.
        let logs_closed = self.replicas.close();
        let journal_closed = self.data_dir.journal().close();
        logs_closed?;
        self.controller.close()?;
        self.checkpoints.flush();
        journal_closed?;
        if !self.replicas.is_open() {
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

impl ControllerHost for Node {
    /// Applies committed metadata records to the node's components. Publishes the image first, so that no
    /// component looks up a partition that the image does not contain yet.
    fn apply(&self, committed: &CommittedMetadata) {
        let (previous, image) = (self.image(), &committed.image);
        let mut changes = MetadataChanges::from_records(&committed.records, self.id());
        changes.has_settings_change |= image.has_agreed_settings_changed(&previous);
        changes.add_inherited_durability(&previous, image);
        if changes.can_affect_replicas() {
            self.replicas.open_deferred();
        }
        self.update_presence(image);
        self.view.publish(image.clone());
        self.replication.track_healing_moves(image);
        for record in &committed.records {
            match record {
                Record::Cluster { id } => self.join_cluster(id),
                Record::RegisterBroker { id, registration } => {
                    // If the broker is a voter, update its address in the voter record.
                    if let Some(address) = peer_address(registration) {
                        self.controller.update_voter_address(*id, &address);
                    }
                    self.bucket.recheck_ownership();
                }
                Record::Feature { .. } | Record::StoreMark { .. } | Record::Restored { .. } => {
                    self.bucket.recheck_ownership();
                }
                _ => {}
            }
        }
        self.bucket.update_lease_from_metadata(image, &self.controller);
        self.security.apply_records(&committed.records, &changes);
        if image.is_recovered_since(&previous)
            && let Err(error) = self.replicas.reconcile_after_quorum_recovery(image)
        {
            return self.halt(format!("the logs cannot be compared with the recovered metadata: {error}"));
        }
        if let Err(error) = self.replicas.apply_metadata(&previous, image, &changes, &committed.records) {
            self.halt(format!("the logs cannot be compared with the metadata: {error}"));
        }
        if changes.has_registration_change {
            self.replication.handle_registration();
        }
        if changes.has_settings_change {
            let topic_ids = image.topics().map(|topic| topic.id);
            planted!(ReplicasFollowDefaults, (), changes.reconfigured_topics.extend(topic_ids));
            self.replication.configure(&self.broker_config());
            self.bucket.configure(&self.broker_config().tiering);
        }
        for id in changes.reconfigured_topics {
            self.replicas.configure_topic(image, id);
        }
        if changes.has_settings_change {
            self.shell.upload_queue.request_round();
        }
        self.shares.configure(&changes.reconfigured_groups);
        if changes.has_quota_change || changes.has_settings_change {
            self.throttles.configure(image);
        }
        self.registrar.metadata_applied(&previous, committed);
        self.membership.report_log_ends(committed);
        self.membership.metadata_applied(image);
        self.mirrors.metadata_applied(&previous, committed);
        self.applied_offset.send_replace(image.offset());
        self.forwarder.send_ready_responses();
    }

    /// Called when this node becomes the active controller. Writes the cluster id, the initial feature levels
    /// and the configured first users if the cluster still needs them. Then records the voters' addresses,
    /// rechecks who owns the object store, and refreshes the mirrors.
    fn on_elected(&self) {
        let cluster_id = self.data_dir.cluster_id().unwrap_or_else(|| new_cluster_id(&self.config.seed));
        let features = crate::controller::features::FINALIZED;
        self.controller.submit(move |controller| controller.plan_cluster(&cluster_id, features), |_| {});
        if self.static_config().contains_key(highwater_core::security::first_users::SETTING) {
            self.controller.submit(
                |controller| crate::start::first_users::plan(controller, self.static_config()),
                |_| {},
            );
        }
        self.record_voter_addresses();
        self.bucket.recheck_ownership();
        self.mirrors().refresh();
    }

    fn on_controller_changed(&self) {
        self.registrar.controller_changed();
        self.membership.controller_changed();
        self.forwarder.controller_changed();
        self.mirrors().refresh();
        self.bucket.update_lease_from_metadata(&self.image(), &self.controller);
        self.bucket.recheck_ownership();
    }

    fn on_history_conflict(&self, peer: BrokerId) {
        self.yield_to_older_history(peer);
    }

    fn on_recovery_contested(&self, leader: BrokerId) {
        self.yield_to_working_quorum(leader);
    }

    fn on_retention_discarded(&self, floors: Vec<RetentionFloor>) {
        self.healing().restore_retention(floors);
    }

    /// Records `reason` as the node's fatal error, unless one is already recorded. The program that started the
    /// node waits in [`Node::halted`], then stops the node and reports the reason.
    fn halt(&self, reason: String) {
        self.halt_reason
            .send_if_modified(|halted| halted.is_none().then(|| *halted = Some(reason)).is_some());
    }
}

/// How long a clean shutdown waits for pending client responses, and then again for outstanding flushes.
pub const DRAIN_TIME_MAX: Duration = Duration::from_secs(5);

/// How long a clean shutdown waits for other brokers to take over the leadership of this node's partitions.
pub const HAND_OVER_TIME_MAX: Duration = Duration::from_secs(8);
