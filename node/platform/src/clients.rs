//! Starts a broker and serves its clients on real sockets.
//!
//! The server is generic over its stream type, so it is compiled in the crate that names that type, at that
//! crate's optimisation level. These functions name the stream types here because release builds optimise this
//! crate for speed, and the crate of `highwater serve` for size.

use crate::credentials::{ListenerTls, TlsListen};
use crate::{InternalClientListener, SendfileListen};
use highwater_broker::broker::Broker;
use highwater_broker::mirrors::OpenRegistry;
use highwater_broker::node::{ExternalConnectors, NodeSetup, Platform, StartError};
use highwater_broker::replicas::LogOpening;
use highwater_broker::runtime::Runtime;
use highwater_broker::tiering::OpenStore;
use highwater_core::transport::PEER_LISTENER;
use highwater_net_tcp::TcpListen;
use std::sync::Arc;

/// Starts a broker that has no listener for clients yet. The caller adds them, and then calls `Node::finish_start`.
pub fn start_broker(
    setup: NodeSetup,
    platform: Platform,
    open_store: OpenStore,
    open_registry: OpenRegistry,
) -> Result<Broker, StartError> {
    let connectors = ExternalConnectors {
        open_store: Some(open_store),
        open_source: Some(Arc::new(|settings| {
            crate::open_source(settings).map_err(|error| error.to_string())
        })),
        open_registry: Some(open_registry),
    };
    Broker::start_with::<SendfileListen>(
        Runtime::real(),
        setup,
        platform,
        connectors,
        LogOpening::Deferred,
        Vec::new(),
    )
}

/// Starts serving clients on a listener: with TLS if `tls` is set, and otherwise as plain TCP with `sendfile`.
pub fn serve_clients(broker: &mut Broker, name: &str, listener: TcpListen, tls: Option<Arc<ListenerTls>>) {
    if tls.is_some() {
        broker.also_serve(name, TlsListen(listener, tls));
    } else {
        broker.also_serve(name, SendfileListen(listener));
    }
}

/// Starts serving the nodes' internal Kafka clients, which connect through the peer listener.
pub fn serve_internal_clients(broker: &mut Broker, listener: InternalClientListener) {
    broker.also_serve(PEER_LISTENER, listener);
}
