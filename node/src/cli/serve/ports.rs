//! The broker's listeners for clients, peers and monitoring.

use super::super::hostname;
use super::CliError;
use super::advice::BindFailure;
use super::log_output::LogOutput;
use highwater_admin::{Admin, PageSettings};
use highwater_broker::broker::Broker;
use highwater_broker::config::{
    AdminListener, CLIENT_PORT, HostPort, HttpAccess, Listener, ListenerAccessTable, NodeConfig, PortKind,
};
use highwater_broker::node::Node;
use highwater_core::metadata::Endpoint;
use highwater_core::transport::{PEER_LISTENER, PeerAddress};
use highwater_http::{AccessPolicy, RegistryPort};
use highwater_net_tcp::{Listen, SocketOptions, TcpListen};
use highwater_platform::{NodeCredentials, TlsListen, serve_clients};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use tokio::runtime::Handle;

/// The listeners for clients.
pub(super) struct ClientPorts {
    listeners: Vec<TcpListen>,
    /// The bound addresses, in the order of `listeners`.
    pub(super) bound: Vec<(String, SocketAddr)>,
    /// The advertised endpoints, in the order of `listeners`.
    pub(super) endpoints: Vec<Endpoint>,
}

impl ClientPorts {
    pub(super) async fn open(config: &NodeConfig) -> Result<Self, CliError> {
        let buffer = |bytes: i32| usize::try_from(bytes).ok();
        let options = SocketOptions {
            send_buffer_bytes: buffer(config.broker.socket_send_buffer_bytes),
            receive_buffer_bytes: buffer(config.broker.socket_receive_buffer_bytes),
            ..SocketOptions::default()
        };
        let mut ports = Self { listeners: Vec::new(), bound: Vec::new(), endpoints: Vec::new() };
        for listener in &config.listeners {
            let (bound, address) = bind(&listener.name, &listener.bind, options).await?;
            let endpoint = endpoint(listener, address).await;
            let is_named = match &listener.advertised {
                Some(advertised) => advertised.is_wildcard(),
                None => address.ip().is_unspecified(),
            };
            if is_named {
                tracing::info!(
                    listener = %listener.name,
                    "clients are told to connect to {}:{}, this machine's own name. If they cannot resolve it, name \
                     another address with --advertise HOST:PORT (advertised.listeners)",
                    endpoint.host, endpoint.port
                );
            }
            ports.endpoints.push(endpoint);
            ports.bound.push((listener.name.clone(), address));
            ports.listeners.push(bound);
        }
        Ok(ports)
    }

    /// Starts accepting clients.
    pub(super) fn serve(&mut self, broker: &mut Broker, keys: &NodeCredentials) {
        for (listener, Endpoint { listener: name, host, .. }) in self.listeners.drain(..).zip(&self.endpoints)
        {
            let certified = keys.listeners.get(name).cloned();
            if let Some(certified) = &certified {
                certified.check_host(host);
            }
            serve_clients(broker, name, listener, certified);
        }
    }
}

/// The listener for other nodes.
pub(super) struct PeerPort {
    pub(super) listener: TcpListen,
    /// The address that peers connect to.
    pub(super) advertised: PeerAddress,
}

impl PeerPort {
    /// Binds on the control runtime, which serves peer connections.
    pub(super) async fn open(config: &NodeConfig, control: &Handle) -> Result<Self, CliError> {
        let at = config.peer.clone();
        let binding = control.spawn(async move { bind(PEER_LISTENER, &at, SocketOptions::default()).await });
        let (bound, address) = binding.await.map_err(CliError::new)??;
        let listener = Listener {
            name: PEER_LISTENER.to_owned(),
            bind: config.peer.clone(),
            advertised: config.peer_advertised.clone(),
        };
        let Endpoint { host, port, .. } = endpoint(&listener, address).await;
        Ok(Self { listener: bound, advertised: PeerAddress { host, port } })
    }
}

/// The admin port, if enabled. It already responds while the node opens its logs.
pub(super) struct AdminPort {
    pub(super) pages: Admin,
    /// The bound address, only if it was configured explicitly.
    pub(super) address: Option<SocketAddr>,
    /// The address of the web UI.
    pub(super) page: Option<SocketAddr>,
}

/// The offset from a broker's client port to the default port of its web UI.
pub(in crate::cli) const WEB_UI_PORT_OFFSET: u16 = 605;
/// The number of client ports, starting at Kafka's default, to which that offset applies.
const WEB_UI_PORTS_MAX: u16 = 100;

impl AdminPort {
    /// `clients` is the address of the client listener. The default listener uses `--page-port` if it is free.
    pub(super) async fn open(
        config: &NodeConfig,
        clients: Option<SocketAddr>,
        args: &super::ServeArgs,
        log: &LogOutput,
        keys: &Arc<NodeCredentials>,
        connections_max: usize,
    ) -> Result<Self, CliError> {
        let pages = Admin::new(log.losses()).secured(keys.clone(), config.access.clone());
        let pages =
            pages.with_schema_registry(highwater_command_support::registry::web_ui_registry(&config.fixed)?);
        let pages = pages.with_node_runtime(Handle::current());
        let runtime = admin_runtime()
            .map_err(|error| CliError::new(format!("no thread for the admin port: {error}")))?;
        // A socket belongs to the runtime on which it was made.
        let binding = runtime.spawn(bind_admin(config.admin.clone(), clients, args.page_port));
        let listener = binding.await.map_err(CliError::new)??;
        let Some(listener) = listener else { return Ok(Self { pages, address: None, page: None }) };
        let page = Some(listener.local_addr().map_err(CliError::new)?);
        let settings = PageSettings {
            password: config.admin_password.clone(),
            can_write: config.admin_may_write,
            forwarded_port: args.page_forwarded_port,
        };
        runtime.spawn(pages.clone().serve(listener, settings, connections_max));
        let address = if config.admin == AdminListener::Default { None } else { page };
        Ok(Self { pages, address, page })
    }
}

/// A runtime with one thread that never writes to the disk, so that the metrics of a slow disk can be read. It ends with the process.
fn admin_runtime() -> io::Result<Handle> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let handle = runtime.handle().clone();
    let run = move || runtime.block_on(std::future::pending::<()>());
    std::thread::Builder::new().name("hw-admin".to_owned()).spawn(run)?;
    Ok(handle)
}

async fn bind_admin(
    configured: AdminListener,
    clients: Option<SocketAddr>,
    preferred_port: Option<u16>,
) -> Result<Option<TcpListen>, CliError> {
    match configured {
        AdminListener::None => Ok(None),
        AdminListener::Default => Ok(bind_default_admin(clients, preferred_port).await),
        AdminListener::At(at) => {
            let failed = |error| {
                let reason = BindFailure(error);
                CliError::new(format!("the web UI, metrics and health cannot be served on {at}: {reason}"))
            };
            listen(&at, SocketOptions::default()).await.map(Some).map_err(failed)
        }
    }
}

/// The socket of the schema registry, or of the port for records. Clients that come before the node runs wait in its backlog.
pub(super) struct HttpListener {
    pub(super) listener: TcpListen,
    pub(super) address: SocketAddr,
}

impl HttpListener {
    /// If the configured port is 0, tries `preferred_port` before any other free port.
    pub(super) async fn open(
        what: &str,
        at: Option<&HostPort>,
        preferred_port: Option<u16>,
        options: SocketOptions,
    ) -> Result<Option<Self>, CliError> {
        let Some(at) = at else { return Ok(None) };
        let failed =
            |error| CliError::new(format!("{what} cannot be served on {at}: {}", BindFailure(error)));
        let preferred = match preferred_port {
            Some(port) if at.port == 0 => listen(&HostPort { port, ..at.clone() }, options).await.ok(),
            _ => None,
        };
        let listener = match preferred {
            Some(listener) => listener,
            None => listen(at, options).await.map_err(failed)?,
        };
        let address = listener.local_addr().map_err(failed)?;
        Ok(Some(Self { listener, address }))
    }

    /// Binds the schema registry's port, if the settings name one.
    pub(super) async fn of_schemas(
        config: &NodeConfig,
        preferred_port: Option<u16>,
    ) -> Result<Option<Self>, CliError> {
        Self::open("the schema registry", config.schemas.as_ref(), preferred_port, SocketOptions::default())
            .await
    }

    pub(super) fn access_policy(&self, access: &HttpAccess) -> AccessPolicy {
        AccessPolicy { access: access.clone(), is_local: self.address.ip().is_loopback() }
    }

    pub(super) fn url(&self, has_tls: bool) -> String {
        format!("{}://{}", if has_tls { "https" } else { "http" }, self.address)
    }

    /// Starts serving the schema registry, and returns its URL.
    pub(super) fn serve_schemas(
        self,
        config: &NodeConfig,
        node: &Node,
        keys: &NodeCredentials,
        connections_max: usize,
    ) -> String {
        let policy = self.access_policy(&config.access.schemas);
        let url = self.url(keys.schemas.is_some());
        let (schemas, runtime) = (Arc::downgrade(node.schemas()), Handle::current());
        let port = RegistryPort::new(Box::new(move || Some((schemas.upgrade()?, runtime.clone()))), policy);
        tokio::spawn(port.serve(TlsListen(self.listener, keys.schemas.clone()), connections_max));
        url
    }
}

/// Logs and returns the listener table with the bound addresses.
pub(super) fn log_listeners(
    config: &NodeConfig,
    clients: &[(String, SocketAddr)],
    peer: SocketAddr,
    optional: &[(PortKind, Option<SocketAddr>)],
) -> ListenerAccessTable {
    let mut table = config.access.clone();
    for (name, address) in clients {
        table.set_bound_address(&PortKind::Clients(name.clone()), address);
    }
    table.set_bound_address(&PortKind::Nodes, peer);
    for (port, address) in optional {
        if let Some(address) = address {
            table.set_bound_address(port, address);
        }
    }
    for row in &table.rows {
        tracing::info!("port: {row}");
    }
    table
}

/// Returns the web UI's default port for a client port, or `None` if the web UI takes any free port.
pub(in crate::cli) fn default_admin_port(clients: u16) -> Option<u16> {
    (CLIENT_PORT..CLIENT_PORT + WEB_UI_PORTS_MAX).contains(&clients).then(|| clients + WEB_UI_PORT_OFFSET)
}

/// Binds the default admin port on loopback, or else a free one. The user did not configure this listener, so a failure
/// does not stop the broker.
async fn bind_default_admin(clients: Option<SocketAddr>, preferred_port: Option<u16>) -> Option<TcpListen> {
    let known = clients.and_then(|at| default_admin_port(at.port()));
    for port in preferred_port.or(known).into_iter().chain([0]) {
        let at = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        match TcpListen::bind(at, SocketOptions::default()).await {
            Ok(listener) => return Some(listener),
            Err(error) => tracing::debug!(%error, port, "the web UI"),
        }
    }
    tracing::warn!(
        "no port of 127.0.0.1 can be had for the web UI, metrics and health; --admin HOST:PORT names another address"
    );
    None
}

async fn bind(
    name: &str,
    at: &HostPort,
    options: SocketOptions,
) -> Result<(TcpListen, SocketAddr), CliError> {
    let failed =
        |error| CliError::new(format!("listener {name} cannot listen on {at}: {}", BindFailure(error)));
    let listener = listen(at, options).await.map_err(failed)?;
    let address = listener.local_addr().map_err(failed)?;
    Ok((listener, address))
}

/// Listens on the host's first address that can be bound. Prefers IPv4, like Java and thus Kafka, so that a client that
/// connects to 127.0.0.1 finds a broker on localhost.
async fn listen(at: &HostPort, options: SocketOptions) -> io::Result<TcpListen> {
    if at.host.is_empty() {
        return TcpListen::bind_all(at.port, options).await;
    }
    let mut addresses: Vec<_> = tokio::net::lookup_host((at.host.as_str(), at.port)).await?.collect();
    addresses.sort_by_key(SocketAddr::is_ipv6);
    let mut refused = io::Error::other("the name has no address");
    for address in addresses {
        match TcpListen::bind(address, options).await {
            Ok(bound) => return Ok(bound),
            Err(error) => refused = error,
        }
    }
    Err(refused)
}

/// Returns the listener's advertised endpoint, with port 0 replaced by the bound port.
async fn endpoint(listener: &Listener, bound: SocketAddr) -> Endpoint {
    let (host, port) = match &listener.advertised {
        // Clients cannot connect to a wildcard address.
        Some(advertised) if advertised.is_wildcard() => (hostname::full().await, advertised.port),
        Some(advertised) => (advertised.host.clone(), advertised.port),
        None if bound.ip().is_unspecified() => (hostname::full().await, 0),
        None if listener.bind.host.is_empty() => (bound.ip().to_string(), 0),
        None => (listener.bind.host.clone(), 0),
    };
    let port = if port == 0 { bound.port() } else { port };
    Endpoint { listener: listener.name.clone(), host, port }
}
