//! Records over HTTP on one node. Its gateway starts with the first connection, so that other tests pay nothing for it.

use super::network::{PeerDial, Port, peer_port};
use super::{Machine, PEER_HOST};
use crate::access::ClientStream;
use highwater_broker::security::HttpClient;
use highwater_http::{AccessPolicy, BoxedDial, Gateway, GatewaySetup};
use tokio::sync::mpsc;

/// Effectively unlimited: a test cluster does not budget its file descriptors.
const CONNECTIONS_MAX: usize = 1 << 20;

/// Passes connections to one incarnation of a node. The channel closes when the node dies.
pub(crate) type Connections = mpsc::UnboundedSender<(Box<dyn ClientStream>, HttpClient)>;

impl Machine {
    pub(crate) fn start_gateway(&self, policy: AccessPolicy, has_tls: bool) -> Connections {
        let (connections, mut arrived): (Connections, _) = mpsc::unbounded_channel();
        let Some(running) = self.running() else { return connections };
        let id = self.id;
        let network = self.network.clone();
        let setup = GatewaySetup {
            node: running.node,
            node_runtime: running.host.clone(),
            dial: BoxedDial::new(PeerDial { network: network.clone(), from: id, to: Port::Gateways }),
            bootstrap: format!("{PEER_HOST}:{}", peer_port(id)),
            policy,
            has_tls,
            connections_max: CONNECTIONS_MAX,
        };
        running.host.spawn(async move {
            let gateway = Gateway::start(setup);
            while let Some((stream, client)) = arrived.recv().await {
                let traffic = Box::pin(gateway.clone().serve_connection(stream, client));
                let network = network.clone();
                tokio::spawn(async move { network.run_while_connected(&[id], traffic).await });
            }
        });
        connections
    }
}
