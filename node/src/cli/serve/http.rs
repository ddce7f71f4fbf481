//! The HTTP port for records. It has threads of its own, so that its clients never hold up those of Kafka's protocol.
//!
//! Their runtime, `hw-http`, exists only with `--http`.

use super::CliError;
use super::ports::HttpListener;
use highwater_broker::config::NodeConfig;
use highwater_broker::node::Node;
use highwater_http::{BoxedDial, Gateway, GatewaySetup};
use highwater_net_tcp::SocketOptions;
use highwater_platform::{InternalDial, NodeCredentials, TlsListen};
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::runtime::{Handle, Runtime};

/// The kernel would let the buffer of each stalled stream grow to megabytes.
const SEND_BUFFER_BYTES: usize = 256 << 10;
const THREADS_MAX: usize = 16;

/// A port that is served until this is dropped.
pub(super) struct RecordsPort {
    pub(super) url: String,
    gateway: Arc<Gateway>,
    runtime: Option<Runtime>,
}

impl RecordsPort {
    /// Binds the port, if the settings name one.
    pub(super) async fn bind(
        config: &NodeConfig,
        preferred_port: Option<u16>,
    ) -> Result<Option<HttpListener>, CliError> {
        let options =
            SocketOptions { send_buffer_bytes: Some(SEND_BUFFER_BYTES), ..SocketOptions::default() };
        HttpListener::open("records over HTTP", config.http.as_ref(), preferred_port, options).await
    }

    /// Starts accepting clients. `peer` is the address of the node's peer listener.
    pub(super) fn serve(
        bound: HttpListener,
        config: &NodeConfig,
        node: &Arc<Node>,
        keys: &Arc<NodeCredentials>,
        peer: SocketAddr,
        connections_max: usize,
    ) -> Result<Self, CliError> {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let runtime = super::runtime("hw-http", Some((cores / 2).clamp(1, THREADS_MAX)), None)?;
        let dial = InternalDial::new(node.view().clone(), peer, keys.clone());
        let setup = GatewaySetup {
            node: node.clone(),
            node_runtime: Handle::current(),
            bootstrap: dial.bootstrap().to_string(),
            dial: BoxedDial::new(dial),
            policy: bound.access_policy(&config.access.http),
            has_tls: keys.http.is_some(),
            connections_max,
        };
        let gateway = {
            let _inside = runtime.enter();
            Gateway::start(setup)
        };
        let url = bound.url(keys.http.is_some());
        runtime.spawn(gateway.clone().serve(TlsListen(bound.listener, keys.http.clone())));
        Ok(Self { url, gateway, runtime: Some(runtime) })
    }

    /// Completes the requests in flight. The broker must still be running.
    pub(super) async fn stop(self) {
        self.gateway.stop().await;
    }
}

impl Drop for RecordsPort {
    fn drop(&mut self) {
        // A plain drop would wait for the threads, which a task must not do.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
