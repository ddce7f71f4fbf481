//! The production broker on a machine that is made of memory.

pub(crate) mod direct;
#[cfg(not(madsim))]
pub(crate) mod gateway;
pub(crate) mod host;
mod memory;
pub(crate) mod network;
mod running;

pub(crate) use running::Running;

use crate::Error;
use highwater_broker::api::NodeService;
use highwater_broker::broker::Broker;
use highwater_broker::controller::InitialController;
use highwater_broker::node::{Node, NodeSetup, Platform};
use highwater_broker::runtime::Runtime;
use highwater_broker::runtime::background::Workers;
use highwater_broker::runtime::clock::{Clock, FastForward};
use highwater_core::config::ConfigMap;
use highwater_core::ids::BrokerId;
use highwater_core::metadata::Endpoint;
use highwater_core::random::SplitMix64;
use highwater_core::sync::Mutex;
use highwater_core::transport::PeerAddress;
use highwater_net_tcp::Server;
use host::{Host, run_on};
use memory::Memory;
use network::{Network, PeerDial, Port};
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

pub(crate) const LISTENER: &str = "PLAINTEXT";
/// Services have a listener of their own, so that metadata lead them to their own proxies.
pub(crate) const SERVICE_LISTENER: &str = "SERVICE";
/// See [`direct`].
pub(crate) const DIRECT_LISTENER: &str = "DIRECT";
/// Tools that see the quorum's addresses must not find a real machine there (RFC 2606).
const PEER_HOST: &str = "memory.invalid";

/// What outlives a node.
pub(crate) struct Machine {
    pub(crate) id: i32,
    /// Of its proxy.
    pub(crate) address: SocketAddr,
    /// Of its proxy for services.
    pub(crate) service_address: SocketAddr,
    /// Of its [`direct`] listener, if the cluster needs one.
    pub(crate) direct_address: Option<SocketAddr>,
    setup: NodeSetup,
    network: Arc<Network>,
    memory: Arc<Memory>,
    time: FastForward,
    random: Mutex<SplitMix64>,
    life: Mutex<Option<(Host, Broker)>>,
    starting: tokio::sync::Mutex<()>,
}

impl Machine {
    pub(crate) fn new(
        id: i32,
        nodes: Range<i32>,
        [address, service_address]: [SocketAddr; 2],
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
        let mut endpoints = vec![endpoint(LISTENER, address), endpoint(SERVICE_LISTENER, service_address)];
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
        // Two clusters of one test need different ids. In the simulator both parts follow from the seed.
        let random = Mutex::new(SplitMix64::new((Clock::wall().0 as u64) << 16 | u64::from(address.port())));
        Self {
            id,
            address,
            service_address,
            direct_address,
            setup,
            network,
            memory: Default::default(),
            time: Default::default(),
            random,
            life: Default::default(),
            starting: Default::default(),
        }
    }

    /// Starts the node. Returns false if it runs already.
    pub(crate) async fn start(&self) -> Result<bool, Error> {
        let _alone = self.starting.lock().await;
        if self.running().is_some() {
            return Ok(false);
        }
        let seed = std::array::from_fn(|_| self.random.lock().next_u64() as u8);
        let setup = NodeSetup { seed, ..self.setup.clone() };
        let (id, network, memory, time) =
            (self.id, self.network.clone(), self.memory.clone(), self.time.clone());
        let host = Host::start(format!("hw-node-{id}"))?;
        let starting = run_on(&host.spawner, async move {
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
            let listeners = vec![
                (LISTENER.to_owned(), network.listen(Port::Clients(id))),
                (SERVICE_LISTENER.to_owned(), network.listen(Port::Services(id))),
                (DIRECT_LISTENER.to_owned(), network.listen(Port::Direct(id))),
                #[cfg(not(madsim))]
                (highwater_core::transport::PEER_LISTENER.to_owned(), network.listen(Port::Gateways(id))),
            ];
            let runtime = Runtime { clock: time.clock(), workers: Workers::Tasks };
            Broker::start_on(runtime, setup, platform, listeners).map_err(|error| error.to_string())
        });
        let broker = starting.await.unwrap_or_else(|| Err("it has panicked".to_owned()));
        let broker = broker.map_err(|why| Error(format!("node {id} does not start: {why}")))?;
        *self.life.lock() = Some((host, broker));
        Ok(true)
    }

    /// Returns false if the node is dead already.
    pub(crate) fn kill(&self) -> bool {
        self.life.lock().take().is_some()
    }

    pub(crate) fn running(&self) -> Option<Running> {
        let life = self.life.lock();
        life.as_ref()
            .map(|(host, broker)| Running { node: broker.node().clone(), host: host.spawner.clone() })
    }

    pub(crate) fn node_and_server(&self) -> Option<(Arc<Node>, Server<NodeService>)> {
        self.life.lock().as_ref().map(|(_, broker)| (broker.node().clone(), broker.server().clone()))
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
