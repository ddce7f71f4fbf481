//! A running broker: a [`Node`] together with the network server that accepts its client connections.
//!
//! The `highwater` program and the simulator start a broker in the same way. Only the disk, the listeners and
//! the threads differ.

use crate::api::NodeService;
use crate::lingering::linger;
use crate::node::{
    DRAIN_TIME_MAX, ExternalConnectors, HAND_OVER_TIME_MAX, Node, NodeSetup, Platform, StartError,
};
use crate::replicas::LogOpening;
use crate::runtime::Runtime;
use crate::storage::log::LogError;
use highwater_core::config::BrokerConfig;
use highwater_net_tcp::{Listen, ListenerLimits, Server, ServerLimits};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// A running node together with the server that accepts its client connections.
#[derive(Debug)]
pub struct Broker {
    node: Arc<Node>,
    server: Server<NodeService>,
    accept_tasks: Vec<tokio::task::JoinHandle<()>>,
    limits_update_task: tokio::task::JoinHandle<()>,
}

/// Limits that the host machine imposes on connections, regardless of the broker's settings.
#[derive(Clone, Copy)]
struct HostCapacity {
    connections_max: usize,
    spare_cores: usize,
}

impl Broker {
    /// Starts the node and accepts clients on `listeners`. Each listener is paired with its name.
    pub fn start<L: Listen>(
        config: NodeSetup,
        platform: Platform,
        listeners: Vec<(String, L)>,
    ) -> Result<Self, StartError> {
        Self::start_on(Runtime::real(), config, platform, listeners)
    }

    /// Like [`Broker::start`], but uses the clock and workers of `runtime`.
    pub fn start_on<L: Listen>(
        runtime: Runtime,
        config: NodeSetup,
        platform: Platform,
        listeners: Vec<(String, L)>,
    ) -> Result<Self, StartError> {
        Self::start_with(
            runtime,
            config,
            platform,
            ExternalConnectors::default(),
            LogOpening::Immediate,
            listeners,
        )
    }

    /// Like [`Broker::start_on`], but also takes the connectors for an object store and for other clusters.
    #[doc(hidden)]
    pub fn start_with<L: Listen>(
        runtime: Runtime,
        config: NodeSetup,
        platform: Platform,
        connectors: ExternalConnectors,
        opening: LogOpening,
        listeners: Vec<(String, L)>,
    ) -> Result<Self, StartError> {
        let capacity = HostCapacity {
            connections_max: config.connections_max,
            spare_cores: runtime.workers.spare_cores(),
        };
        let node = Node::start_with(runtime, config, platform, connectors, opening)?;
        let service = Arc::new(NodeService::new(node.clone()));
        let server =
            Server::new(service, connection_limits(&node.broker_config(), capacity), node.clock().started());
        let accept_tasks = listeners
            .into_iter()
            .map(|(name, listener)| {
                let server = server.clone();
                tokio::spawn(async move { server.serve(&name, listener).await })
            })
            .collect();
        let limits_update_task =
            tokio::spawn(apply_limit_changes(node.view().broker_config_changes(), capacity, server.clone()));
        Ok(Self { node, server, accept_tasks, limits_update_task })
    }

    /// Starts accepting clients on an additional listener.
    pub fn also_serve<L: Listen>(&mut self, name: &str, listener: L) {
        let (server, name) = (self.server.clone(), name.to_owned());
        self.accept_tasks.push(tokio::spawn(async move { server.serve(&name, listener).await }));
    }

    /// Returns the broker's node.
    pub const fn node(&self) -> &Arc<Node> {
        &self.node
    }

    /// Returns the network server that handles the client connections.
    pub const fn server(&self) -> &Server<NodeService> {
        &self.server
    }

    /// Shuts the broker down cleanly. Transfers partition leadership to other brokers if controlled shutdown is
    /// enabled, updates the backup if there is one, sends the pending responses and flushes all logs. Marks the
    /// data directory as cleanly closed, unless a partition is offline or the logs were never opened.
    pub async fn shutdown(self) -> Result<(), LogError> {
        // The backup, the leadership transfer and the wait for librdkafka consumers together normally take less
        // than the 10 seconds after which Docker kills a container.
        let deadline = self.node.clock().mono() + HAND_OVER_TIME_MAX;
        // A leader must upload its records to the object store before it transfers leadership. A single node
        // remains the leader, so it can back up after its last client has disconnected.
        let transfers_leadership = self.node.membership().can_hand_over();
        if transfers_leadership {
            self.node.backups().back_up_before_stop().await;
            advance_generation(&self.node).await;
        }
        if self.node.broker_config().controlled_shutdown {
            self.node.membership().leave(HAND_OVER_TIME_MAX).await;
            linger(self.node.view(), self.node.presence(), self.node.clock(), deadline).await;
        }
        self.limits_update_task.abort();
        self.server.shutdown(DRAIN_TIME_MAX).await;
        for accept_task in self.accept_tasks {
            // An error means that the task panicked, and the panic has already been reported.
            let _ = accept_task.await;
        }
        if !transfers_leadership {
            self.node.backups().back_up_before_stop().await;
        }
        self.node.stop_store_tasks().await;
        wait_for_disk(&self.node).await;
        self.node.shutdown()
    }
}

/// Applies the connection limits to `server` whenever the broker's settings change at runtime (KIP-226).
async fn apply_limit_changes(
    mut settings: watch::Receiver<Arc<BrokerConfig>>,
    capacity: HostCapacity,
    server: Server<NodeService>,
) {
    while settings.changed().await.is_ok() {
        let config = settings.borrow_and_update().clone();
        server.update_limits(connection_limits(&config, capacity));
    }
}

/// Reports the last generation of the data directory. The controlled shutdown that follows gives the controller the time
/// to commit it. A stalled disk delays the shutdown only briefly.
async fn advance_generation(node: &Node) {
    let (done, finished) = tokio::sync::oneshot::channel::<()>();
    let healing = node.healing().clone();
    node.shell().jobs.submit(move || {
        healing.advance_generation();
        drop(done);
    });
    tokio::select! {
        biased;
        _ = finished => {}
        () = node.clock().sleep(Duration::from_millis(500)) => {}
    }
}

/// Waits up to `DRAIN_TIME_MAX` for outstanding flushes of a slow disk. A log that still has a flush
/// outstanding afterwards is not closed cleanly.
async fn wait_for_disk(node: &Node) {
    let deadline = node.clock().mono() + DRAIN_TIME_MAX;
    while !node.shell().flusher.has_no_pending_ops() && node.clock().mono() < deadline {
        node.clock().sleep(Duration::from_millis(5)).await;
    }
}

/// Computes the server's connection limits from the broker's settings, capped by the host's `capacity`.
fn connection_limits(config: &BrokerConfig, capacity: HostCapacity) -> ServerLimits {
    let size = |value: i32| usize::try_from(value).unwrap_or(0);
    let listeners = config.listener_limits.iter().map(|(name, listener_limits)| {
        let unlimited = ListenerLimits::default();
        let listener_limits = ListenerLimits {
            connections_max: listener_limits.connections_max.map_or(unlimited.connections_max, size),
            connections_per_second_max: listener_limits
                .connection_creation_rate_max
                .map_or(unlimited.connections_per_second_max, size),
        };
        (name.clone(), listener_limits)
    });
    let defaults = ServerLimits::default();
    let idle_max = match config.connections_idle_ms_max {
        Some(ms) => Duration::from_millis(u64::try_from(ms).unwrap_or(0)),
        None => Duration::from_secs(u64::from(u32::MAX)),
    };
    ServerLimits {
        request_bytes_max: size(config.request_bytes_max),
        request_memory_max: config.request_memory_max.unwrap_or(u64::MAX),
        idle_max,
        write_stall_max: idle_max.min(defaults.write_stall_max),
        lockstep_wait_max: Duration::from_micros(config.busy_poll_micros),
        lockstep_connections_max: capacity.spare_cores,
        connections_max: size(config.connections_max).min(capacity.connections_max),
        connections_per_second_max: size(config.connection_creation_rate_max),
        connection_rate_window: config.quota_window,
        listeners: listeners.collect(),
        connections_per_ip_max: size(config.connections_per_ip_max),
        connections_per_ip_overrides: config
            .connections_per_ip_overrides
            .iter()
            .map(|(ip, max)| (*ip, size(*max)))
            .collect(),
        ..defaults
    }
}
