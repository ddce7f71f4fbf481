//! Records over HTTP. Any node accepts any request, and connects to the partition leaders as a Kafka client.
//!
//! ```text
//!  port ─▶ exchange ─▶ origins ─▶ caller ─▶ write | topics | events | instances ─▶ the node's own clients ─▶ leaders
//! ```
//!
//! Those clients have all permissions, so each handler checks the permissions of its [`caller::Caller`] first.

mod call;
mod caller;
mod events;
mod exchange;
mod formats;
mod instances;
mod origins;
mod request_body;
mod topics;
mod workers;
mod write;

pub(crate) use crate::port::body::ChunkSource;
pub(crate) use call::{Call, Response};
pub use highwater_mirror_link::SourceDial as BoxedDial;
pub(crate) use request_body::RequestBody;

use crate::port::{self, AccessPolicy, Port};
use highwater_broker::config::{HttpAccess, HttpSettings};
use highwater_broker::node::Node;
use highwater_broker::runtime::counters::HttpCounters;
use highwater_broker::security::{HTTP_CLIENT_ID, HttpClient};
use highwater_client::{Cluster, ClusterOptions};
use highwater_net_tcp::Listen;
use highwater_rest::{RestApiError, RestErrorCode};
use request_body::BodyMemory;
use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::runtime::Handle;
use tokio::time::timeout;
use workers::Workers;

/// How long the port waits for a client that has stopped reading its response.
const WRITE_STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a stopping node waits for the requests in flight. The broker needs the rest of Docker's 10 seconds.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// A consumer instance connects to its coordinator and to each leader. The estimate assumes three brokers. It counts
/// both ends of each connection, because the broker's end uses a descriptor that a Kafka client could have had.
const DESCRIPTORS_PER_INSTANCE: usize = 8;

/// A client of the node's own cluster.
pub(crate) type Client = Cluster<BoxedDial>;

/// The parameters of [`Gateway::start`].
#[derive(Debug)]
pub struct GatewaySetup {
    pub node: Arc<Node>,
    /// The runtime of the broker's tasks.
    pub node_runtime: Handle,
    /// Connects to the brokers with all permissions.
    pub dial: BoxedDial,
    /// `HOST:PORT` of this node for `dial`.
    pub bootstrap: String,
    pub policy: AccessPolicy,
    pub has_tls: bool,
    /// The number of file descriptors for connections from clients and to brokers together.
    pub connections_max: usize,
}

/// The HTTP port for records of one node.
pub struct Gateway {
    node: Arc<Node>,
    settings: HttpSettings,
    access: HttpAccess,
    contact: caller::ControllerContact,
    /// All callers share this client's connections, so it must not send long polls.
    client: Client,
    counters: Arc<HttpCounters>,
    /// The broker's runtime, on which all work that locks a cell must run.
    node_runtime: Handle,
    writer: write::Writer,
    streams: events::Streams,
    instances: instances::Instances,
    formats: formats::Formats,
    port: Port,
    is_local: bool,
    has_tls: bool,
    /// The maximum number of client connections.
    connections_max: usize,
    bodies: BodyMemory,
    workers: Workers,
}

/// The dependencies with which a [`Gateway`] constructs its components.
pub(crate) struct Setup {
    node: Arc<Node>,
    settings: HttpSettings,
    counters: Arc<HttpCounters>,
    /// Upgrading this reference fails until [`Gateway::start`] has returned.
    gateway: Weak<Gateway>,
    client: Client,
}

impl Setup {
    /// Returns a node-wide limit, and the way to raise it: `setting`, or `ulimit` if file descriptors are the constraint.
    fn node_limit(&self, select: fn(&HttpSettings) -> usize, setting: &'static str) -> caller::Limit {
        let max = select(&self.settings);
        let is_lowered = max < select(&HttpSettings::from_config(self.node.static_config()));
        caller::Limit {
            max,
            setting: if is_lowered { "its limit of open files (ulimit -n)" } else { setting },
        }
    }

    fn new_client(&self, options: ClusterOptions) -> Client {
        new_client(self.client.dialer().clone(), &self.client.bootstrap()[0].to_string(), options)
    }
}

impl fmt::Debug for Gateway {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Gateway").field(&self.node.id()).finish()
    }
}

impl Gateway {
    /// Starts the port's tasks on the current runtime.
    pub fn start(setup: GatewaySetup) -> Arc<Self> {
        let GatewaySetup { node, node_runtime, dial, bootstrap, policy, has_tls, connections_max } = setup;
        let mut settings = HttpSettings::from_config(node.static_config());
        let connections_max = allocate_descriptors(connections_max, &mut settings);
        let options = ClusterOptions { call_max: settings.request_timeout, ..ClusterOptions::default() };
        let client = new_client(dial, &bootstrap, options);
        let counters = node.counters().enable_http();
        Arc::new_cyclic(|gateway| {
            let setup = Setup { node, settings, counters, gateway: gateway.clone(), client };
            Self {
                contact: caller::ControllerContact::watch(
                    &setup.node,
                    &node_runtime,
                    policy.access.needs_login,
                ),
                writer: write::Writer::new(&setup),
                streams: events::Streams::new(&setup),
                instances: instances::Instances::new(&setup),
                formats: formats::Formats::default(),
                port: Port::new("the HTTP port", port::Profile::Api { stall_timeout: WRITE_STALL_TIMEOUT })
                    .with_idle_timeout(setup.settings.connection_idle_max),
                bodies: BodyMemory::new(setup.settings.request_bytes_max),
                workers: Workers::new(),
                node: setup.node,
                settings: setup.settings,
                client: setup.client,
                counters: setup.counters,
                access: policy.access,
                is_local: policy.is_local,
                node_runtime,
                has_tls,
                connections_max,
            }
        })
    }

    /// Accepts connections until [`Self::stop`].
    pub async fn serve(self: Arc<Self>, listener: impl Listen) {
        let connections_max = self.connections_max;
        port::serve(self, listener, connections_max).await;
    }

    /// Serves one connection until it closes.
    pub async fn serve_connection(
        self: Arc<Self>,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        client: HttpClient,
    ) {
        port::serve_connection(self, Box::new(stream), client).await;
    }

    /// Ends streams and consumer instances, and lets the requests in flight finish. The broker must still run.
    pub fn stop(&self) -> impl Future<Output = ()> + Send {
        self.port.stop();
        async {
            let ended = async { tokio::join!(self.instances.close(), self.port.drained()) };
            if timeout(DRAIN_TIMEOUT, ended).await.is_err() {
                tracing::info!(
                    "the HTTP port closes with {} requests in flight",
                    self.port.requests_in_flight()
                );
            }
        }
    }

    fn is_stopping(&self) -> bool {
        self.port.is_stopping()
    }

    /// Creates a Kafka client that shares no connections.
    fn new_client(&self, options: ClusterOptions) -> Client {
        new_client(self.client.dialer().clone(), &self.client.bootstrap()[0].to_string(), options)
    }
}

fn new_client(dial: BoxedDial, bootstrap: &str, mut options: ClusterOptions) -> Client {
    // The handlers apply quotas and create topics for each caller, so the brokers must do neither for this client.
    if !options.client.client_id.starts_with(HTTP_CLIENT_ID) {
        HTTP_CLIENT_ID.clone_into(&mut options.client.client_id);
    }
    options.allow_auto_topic_creation = false;
    Cluster::new(dial, bootstrap, options).expect("a node's own address is HOST:PORT")
}

/// Lowers the limits to what the file descriptors allow, and returns how many clients can connect.
fn allocate_descriptors(descriptors: usize, settings: &mut HttpSettings) -> usize {
    let to_brokers = descriptors / 8;
    let clients = descriptors - to_brokers;
    // The port never evicts a stream, so it reserves some connections for producers.
    let streams = clients - clients.div_ceil(8);
    let instances = to_brokers.div_ceil(DESCRIPTORS_PER_INSTANCE);
    if streams < settings.streams_max || instances < settings.instances_max {
        settings.streams_max = settings.streams_max.min(streams);
        settings.instances_max = settings.instances_max.min(instances);
        tracing::info!(
            "the limit of open files (ulimit -n) lets the HTTP port have {} streams and {} consumer instances",
            settings.streams_max,
            settings.instances_max
        );
    }
    clients
}

fn stopping_error() -> RestApiError {
    RestApiError::new(RestErrorCode::Unavailable, "This node is stopping. Try again at another node.")
}
