//! Runs the production broker on an in-memory machine.

pub(crate) mod direct;
#[cfg(not(madsim))]
pub(crate) mod gateway;
pub(crate) mod host;
mod memory;
pub(crate) mod network;
mod running;

pub(crate) use running::RunningNode;

use crate::Error;
use highwater_broker::api::NodeService;
use highwater_broker::broker::Broker;
use highwater_broker::controller::InitialController;
use highwater_broker::node::{Node, NodeSetup, Platform};
use highwater_broker::runtime::Runtime;
use highwater_broker::runtime::background::Workers;
use highwater_broker::runtime::clock::{Clock, FastForward};
use highwater_core::config::ConfigMap;
use highwater_core::ids::{BrokerId, Offset, TopicPartition};
use highwater_core::metadata::Endpoint;
use highwater_core::random::SplitMix64;
use highwater_core::sorted::SortedMap;
use highwater_core::time::Timestamp;
use highwater_core::transport::PeerAddress;
use highwater_net_tcp::Server;
use host::{Host, run_on};
use memory::MemoryStorage;
use network::{Network, PeerDial, Port};
use parking_lot::Mutex;
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::DuplexStream;

/// See [`direct`].
pub(crate) const DIRECT_LISTENER: &str = "DIRECT";
/// Tools that see the quorum's addresses must not find a real machine there (RFC 2606).
const PEER_HOST: &str = "memory.invalid";

/// The log end offset of each partition.
pub(crate) type LogEnds = SortedMap<TopicPartition, Offset>;

/// The role that a client declares by its bootstrap address. Each role has its own listener and proxy at every node,
/// so that metadata responses keep a client on the addresses of its role.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ClientRole {
    #[default]
    Default,
    /// A registered [`Service`](crate::Service), which faults can kill.
    Service,
    /// One of the test's own clients, which faults do not hit.
    FaultFree,
}

impl ClientRole {
    pub(crate) const ALL: [Self; 3] = [Self::Default, Self::Service, Self::FaultFree];

    pub(crate) const fn listener(self) -> &'static str {
        match self {
            Self::Default => "PLAINTEXT",
            Self::Service => "SERVICE",
            Self::FaultFree => "FAULT_FREE",
        }
    }
}

/// The state that survives a node's restarts: its addresses, disk and clock.
pub(crate) struct Machine {
    pub(crate) id: i32,
    proxy_addresses: SortedMap<ClientRole, SocketAddr>,
    /// The address of the [`direct`] listener, if the cluster needs one.
    pub(crate) direct_address: Option<SocketAddr>,
    setup: NodeSetup,
    network: Arc<Network>,
    memory: Arc<MemoryStorage>,
    time: FastForward,
    random: Mutex<SplitMix64>,
    incarnation: Mutex<Option<(Host, Broker)>>,
    startup: tokio::sync::Mutex<()>,
    /// The log end offsets when the node was last killed.
    log_ends_at_kill: Mutex<LogEnds>,
}

impl Machine {
    pub(crate) fn new(
        id: i32,
        nodes: Range<i32>,
        proxy_addresses: SortedMap<ClientRole, SocketAddr>,
        direct_address: Option<SocketAddr>,
        fixed: ConfigMap,
        network: Arc<Network>,
    ) -> Self {
        let voter = |id| InitialController {
            id: BrokerId(id),
            host: PEER_HOST.into(),
            port: network::peer_port(id),
            directory_id: None,
        };
        let endpoint = |listener: &str, address: SocketAddr| Endpoint {
            listener: listener.into(),
            host: address.ip().to_string(),
            port: address.port(),
        };
        let mut endpoints: Vec<_> =
            proxy_addresses.iter().map(|(role, address)| endpoint(role.listener(), *address)).collect();
        endpoints.extend(direct_address.map(|address| endpoint(DIRECT_LISTENER, address)));
        let setup = NodeSetup {
            node_id: BrokerId(id),
            roles: Default::default(),
            data_dir: "/data".into(),
            cluster_id: None,
            initial_controllers: nodes.map(voter).collect(),
            bootstrap_servers: Vec::new(),
            fixed,
            endpoints,
            peer_address: Some(PeerAddress { host: PEER_HOST.into(), port: network::peer_port(id) }),
            open_files_max: 1 << 14,
            connections_max: usize::MAX,
            seed: [0; 32],
        };
        let port = proxy_addresses[&ClientRole::Default].port();
        // Two clusters of one test need different ids. In the simulator both parts follow from the seed.
        let random = Mutex::new(SplitMix64::new((Clock::wall().0 as u64) << 16 | u64::from(port)));
        Self {
            id,
            proxy_addresses,
            direct_address,
            setup,
            network,
            memory: Default::default(),
            time: Default::default(),
            random,
            incarnation: Default::default(),
            startup: Default::default(),
            log_ends_at_kill: Default::default(),
        }
    }

    /// Starts the node. Returns false if it runs already.
    pub(crate) async fn start(&self) -> Result<bool, Error> {
        let _guard = self.startup.lock().await;
        if self.running().is_some() {
            return Ok(false);
        }
        let seed = std::array::from_fn(|_| self.random.lock().next_u64() as u8);
        let setup = NodeSetup { seed, ..self.setup.clone() };
        let id = self.id;
        let network = self.network.clone();
        let memory = self.memory.clone();
        let time = self.time.clone();
        let host = Host::start(format!("hw-node-{id}"))?;
        let startup = run_on(&host.spawner, async move {
            let platform = Platform {
                disk: memory.clone(),
                open_meta_store: Box::new(|_| Ok(memory)),
                open_peers: highwater_broker::peers::over(
                    PeerDial { network: network.clone(), from: id, to: Port::Peers },
                    network.listen(Port::Peers(id)),
                ),
                move_door: None,
                control: tokio::runtime::Handle::current(),
            };
            let proxied = ClientRole::ALL
                .map(|role| (role.listener().to_owned(), network.listen(Port::Clients(role, id))));
            let internal = [
                (DIRECT_LISTENER.to_owned(), network.listen(Port::Direct(id))),
                #[cfg(not(madsim))]
                (highwater_core::transport::PEER_LISTENER.to_owned(), network.listen(Port::Gateways(id))),
            ];
            let listeners: Vec<_> = proxied.into_iter().chain(internal).collect();
            let runtime = Runtime { clock: time.clock(), workers: Workers::Tasks };
            Broker::start_on(runtime, setup, platform, listeners).map_err(|error| error.to_string())
        });
        let broker = startup.await.unwrap_or_else(|| Err("it has panicked".to_owned()));
        let broker = broker.map_err(|reason| Error(format!("node {id} does not start: {reason}")))?;
        *self.incarnation.lock() = Some((host, broker));
        Ok(true)
    }

    /// Returns false if the node is dead already.
    pub(crate) fn kill(&self) -> bool {
        let log_ends = self.log_ends();
        *self.log_ends_at_kill.lock() = log_ends;
        self.incarnation.lock().take().is_some()
    }

    /// Returns the log end offsets of the node's replicas, even if it is down or has not yet reopened its logs.
    pub(crate) fn log_ends(&self) -> LogEnds {
        let mut log_ends = self.log_ends_at_kill.lock().clone();
        let Some(running) = self.running() else { return log_ends };
        for partition in running.node.partition_table().all() {
            if let Ok(end) = partition.inspect(|replica, _| replica.log_end()) {
                log_ends.insert(partition.id(), end);
            }
        }
        log_ends
    }

    /// The address of the node's proxy for `role`.
    pub(crate) fn address(&self, role: ClientRole) -> SocketAddr {
        self.proxy_addresses[&role]
    }

    /// Connects to the broker's listener for `role`, behind the proxy. Returns `None` if the node is down.
    pub(crate) fn connect(&self, role: ClientRole) -> Option<DuplexStream> {
        self.network.connect(Port::Clients(role, self.id))
    }

    /// The node's current time, including the time that tests have skipped.
    pub(crate) fn timestamp(&self) -> Timestamp {
        self.time.clock().timestamp()
    }

    pub(crate) fn running(&self) -> Option<RunningNode> {
        let incarnation = self.incarnation.lock();
        incarnation
            .as_ref()
            .map(|(host, broker)| RunningNode { node: broker.node().clone(), host: host.spawner.clone() })
    }

    pub(crate) fn node_and_server(&self) -> Option<(Arc<Node>, Server<NodeService>)> {
        self.incarnation.lock().as_ref().map(|(_, broker)| (broker.node().clone(), broker.server().clone()))
    }

    pub(crate) async fn advance(&self, by: Duration) {
        let has_skipped = match self.running() {
            Some(running) => running.skip(self.time.clone(), by).await.is_some(),
            None => false,
        };
        if !has_skipped {
            self.time.advance(by);
        }
    }
}
