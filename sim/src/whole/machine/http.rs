//! Runs a node's HTTP port for records on the simulated network, if the node's file has `highwater.http.listener`.

use crate::whole::network::{SimDial, SimListen, SimStream};
use crate::whole::oauth_provider::SimProvider;
use crate::whole::workload::acl_clients;
use highwater_broker::config::{HTTP_LISTENER, HttpAccess};
use highwater_broker::node::Node;
use highwater_client::Dial;
use highwater_http::{AccessPolicy, BoxedDial, Gateway, GatewaySetup};
use std::io;
use std::sync::Arc;

/// The setting that enables the port.
pub(crate) const HTTP_SETTING: &str = "highwater.http.listener";

/// The port on which a node serves records over HTTP.
pub(crate) const HTTP_PORT: u16 = 8082;

/// The port at which a broker accepts the Kafka clients of all gateways. A real node accepts them at its peer port,
/// with a demultiplexer that the simulator does not include.
pub(crate) const INTERNAL_CLIENT_PORT: u16 = 9093;

/// Short enough that tokens expire under open streams.
const TOKEN_LIFETIME_MS: i64 = 5000;

/// High enough that the port lowers none of its limits.
const CONNECTIONS_MAX: usize = 1 << 20;

/// Starts the gateway of `node`. The port requires a token of the simulated OAuth provider.
pub(super) fn start_gateway(node: &Arc<Node>, listener: SimListen, dial: SimDial) -> Arc<Gateway> {
    let (sasl_listener, _) = acl_clients::LISTENER;
    let provider = SimProvider { lifetime_ms: TOKEN_LIFETIME_MS };
    node.security().set_bearer_validator(sasl_listener, Arc::new(provider));
    let access = HttpAccess {
        port: HTTP_LISTENER,
        needs_login: true,
        listeners: vec![sasl_listener.to_owned()],
        ..HttpAccess::default()
    };
    let gateway = Gateway::start(GatewaySetup {
        node: node.clone(),
        node_runtime: tokio::runtime::Handle::current(),
        bootstrap: format!("{}:{INTERNAL_CLIENT_PORT}", dial.local_ip),
        dial: BoxedDial::new(InternalClientDial(dial)),
        policy: AccessPolicy { access, is_local: false },
        has_tls: false,
        connections_max: CONNECTIONS_MAX,
    });
    tokio::spawn(gateway.clone().serve(listener));
    gateway
}

/// Connects to [`INTERNAL_CLIENT_PORT`] instead of the peer port that the metadata name.
struct InternalClientDial(SimDial);

impl Dial for InternalClientDial {
    type Stream = SimStream;

    async fn dial(&self, host: &str, _peer_port: u16) -> io::Result<SimStream> {
        self.0.dial(host, INTERNAL_CLIENT_PORT).await
    }
}
