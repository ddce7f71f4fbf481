//! Records over HTTP. Any node takes any request, and reaches the leaders as a client.
//!
//! ```text
//!  port ─▶ exchange ─▶ origins ─▶ caller ─▶ write | topics | events | instances ─▶ the node's own clients ─▶ leaders
//! ```
//!
//! Those clients may do everything, so each handler checks the permissions of its [`caller::Caller`] first.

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

pub(crate) use crate::port::body::Chunks;
pub(crate) use call::{Call, Response};
pub use highwater_mirror_link::SourceDial as BoxedDial;
pub(crate) use request_body::RequestBody;

use crate::port::{self, Entry, Port};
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

/// How long a client may read nothing of its response.
const STALL_MAX: Duration = Duration::from_secs(30);
/// How long a node that stops waits for the requests under way. The broker needs the rest of Docker's 10 seconds.
const DRAIN_MAX: Duration = Duration::from_secs(2);
/// A consumer instance is connected to its coordinator and to each leader. This allows for three brokers, and counts both ends:
/// the other one takes a descriptor from the clients of Kafka's protocol.
const DESCRIPTORS_PER_INSTANCE: usize = 8;

/// A client of the node's own cluster.
pub(crate) type Client = Cluster<BoxedDial>;

/// What a [`Gateway`] starts with.
#[derive(Debug)]
pub struct GatewaySetup {
    pub node: Arc<Node>,
    /// Where the node's own tasks run.
    pub node_runtime: Handle,
    /// Reaches the brokers with all permissions.
    pub dial: BoxedDial,
    /// `HOST:PORT` of this node for `dial`.
    pub bootstrap: String,
    pub entry: Entry,
    pub has_tls: bool,
    /// The file descriptors for all connections: those of clients, and the port's own to the brokers.
    pub connections_max: usize,
}

/// The HTTP port for records of one node.
pub struct Gateway {
    node: Arc<Node>,
    settings: HttpSettings,
    access: HttpAccess,
    contact: caller::Contact,
    /// All callers share its connections, so it is only for requests that do not wait.
    client: Client,
    counters: Arc<HttpCounters>,
    /// Where all that takes a cell's lock must run.
    node_runtime: Handle,
    writer: write::Writer,
    streams: events::Streams,
    instances: instances::Instances,
    formats: formats::Formats,
    port: Port,
    is_local: bool,
    has_tls: bool,
    /// The most connections of clients.
    connections_max: usize,
    bodies: BodyMemory,
    workers: Workers,
}

/// What the parts of a [`Gateway`] are made from.
pub(crate) struct Setup {
    node: Arc<Node>,
    settings: HttpSettings,
    counters: Arc<HttpCounters>,
    /// It can be upgraded once [`Gateway::start`] has returned.
    gateway: Weak<Gateway>,
    client: Client,
}

impl Setup {
    /// A limit of the node, with what raises it: its setting, unless the file descriptors allow less.
    fn node_limit(&self, of: fn(&HttpSettings) -> usize, setting: &'static str) -> caller::Limit {
        let max = of(&self.settings);
        let is_lowered = max < of(&HttpSettings::from_config(self.node.static_config()));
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
        let GatewaySetup { node, node_runtime, dial, bootstrap, entry, has_tls, connections_max } = setup;
        let mut settings = HttpSettings::from_config(node.static_config());
        let connections_max = share_descriptors(connections_max, &mut settings);
        let options = ClusterOptions { call_max: settings.request_timeout, ..ClusterOptions::default() };
        let client = new_client(dial, &bootstrap, options);
        let counters = node.counters().enable_http();
        Arc::new_cyclic(|gateway| {
            let setup = Setup { node, settings, counters, gateway: gateway.clone(), client };
            Self {
                contact: caller::Contact::watch(&setup.node, &node_runtime, entry.access.needs_login),
                writer: write::Writer::new(&setup),
                streams: events::Streams::new(&setup),
                instances: instances::Instances::new(&setup),
                formats: formats::Formats::default(),
                port: Port::new("the HTTP port", port::Profile::Api { stall_max: STALL_MAX }),
                bodies: BodyMemory::new(setup.settings.request_bytes_max),
                workers: Workers::new(Handle::current()),
                node: setup.node,
                settings: setup.settings,
                client: setup.client,
                counters: setup.counters,
                access: entry.access,
                is_local: entry.is_local,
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

    /// Serves one connection to its end.
    pub async fn attend(
        self: Arc<Self>,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        client: HttpClient,
    ) {
        port::attend(self, Box::new(stream), client).await;
    }

    /// Ends streams and consumer instances, and lets the requests under way finish. The broker must still run.
    pub fn stop(&self) -> impl Future<Output = ()> + Send {
        self.port.stop();
        async {
            let ended = async { tokio::join!(self.instances.close(), self.port.drained()) };
            if timeout(DRAIN_MAX, ended).await.is_err() {
                tracing::info!("the HTTP port closes with {} requests under way", self.port.requests_open());
            }
        }
    }

    fn is_stopping(&self) -> bool {
        self.port.is_stopping()
    }

    /// A client with connections of its own.
    fn new_client(&self, options: ClusterOptions) -> Client {
        new_client(self.client.dialer().clone(), &self.client.bootstrap()[0].to_string(), options)
    }
}

fn new_client(dial: BoxedDial, bootstrap: &str, mut options: ClusterOptions) -> Client {
    // Quotas and the permission to create a topic are those of each caller.
    if !options.client.client_id.starts_with(HTTP_CLIENT_ID) {
        HTTP_CLIENT_ID.clone_into(&mut options.client.client_id);
    }
    options.allow_auto_topic_creation = false;
    Cluster::new(dial, bootstrap, options).expect("a node's own address is HOST:PORT")
}

/// Lowers the limits to what the file descriptors allow, and returns how many clients can connect.
fn share_descriptors(descriptors: usize, settings: &mut HttpSettings) -> usize {
    let to_brokers = descriptors / 8;
    let clients = descriptors - to_brokers;
    // Streams never give way, so they must leave room for writers.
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

fn node_stops() -> RestApiError {
    RestApiError::new(RestErrorCode::Unavailable, "This node is stopping. Try again at another node.")
}
