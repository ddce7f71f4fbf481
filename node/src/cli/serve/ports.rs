//! Where a broker listens: for clients, for other nodes, for whoever measures it.

use super::super::hostname;
use super::CliError;
use super::advice::NoPort;
use super::log_output::LogOutput;
use highwater_admin::{Admin, PageSettings};
use highwater_broker::broker::Broker;
use highwater_broker::config::{
    AdminListener, CLIENT_PORT, HostPort, HttpAccess, Listener, ListenerAccessTable, NodeConfig, PortKind,
};
use highwater_broker::node::Node;
use highwater_core::metadata::Endpoint;
use highwater_core::transport::{PEER_LISTENER, PeerAddress};
use highwater_http::{Entry, RegistryPort};
use highwater_net_tcp::{Listen, SocketOptions, TcpListen};
use highwater_platform::{NodeCredentials, TlsListen, serve_clients};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use tokio::runtime::Handle;

/// The listeners for clients.
pub(super) struct ClientPorts {
    listeners: Vec<TcpListen>,
    /// Where they really are, in the same order.
    pub(super) bound: Vec<(String, SocketAddr)>,
    /// What clients are told, in the same order.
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

    /// Lets clients in.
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
    /// Where they are told to connect.
    pub(super) advertised: PeerAddress,
}

impl PeerPort {
    /// Listens on the runtime that hears them.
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

/// The admin port, if one is wanted. It answers while logs are still being opened, too.
pub(super) struct AdminPort {
    pub(super) pages: Admin,
    /// If somebody said where.
    pub(super) address: Option<SocketAddr>,
    /// Where people find the page.
    pub(super) page: Option<SocketAddr>,
}

/// How far the port of a page lies behind that of its broker, where that can be known beforehand.
pub(in crate::cli) const PAGE_PORTS_BEHIND: u16 = 605;
/// So many brokers from Kafka's port on have such a page.
const PAGES_MAX: u16 = 100;

impl AdminPort {
    /// `clients` is where the broker listens for them, and `wish` a port that is taken if it is free.
    pub(super) async fn open(
        config: &NodeConfig,
        clients: Option<SocketAddr>,
        wish: Option<u16>,
        log: &LogOutput,
        keys: &Arc<NodeCredentials>,
        connections_max: usize,
    ) -> Result<Self, CliError> {
        let pages = Admin::new(log.losses()).secured(keys.clone(), config.access.clone());
        let pages = pages.with_schema_registry(highwater_command_support::registry::of_page(&config.fixed)?);
        let pages = pages.apart_from(Handle::current());
        let runtime = admin_runtime()
            .map_err(|error| CliError::new(format!("no thread for the admin port: {error}")))?;
        // A socket belongs to the runtime on which it was made.
        let binding = runtime.spawn(bind_admin(config.admin.clone(), clients, wish));
        let listener = binding.await.map_err(CliError::new)??;
        let Some(listener) = listener else { return Ok(Self { pages, address: None, page: None }) };
        let page = Some(listener.local_addr().map_err(CliError::new)?);
        let settings =
            PageSettings { password: config.admin_password.clone(), may_write: config.admin_may_write };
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
    wanted: AdminListener,
    clients: Option<SocketAddr>,
    wish: Option<u16>,
) -> Result<Option<TcpListen>, CliError> {
    match wanted {
        AdminListener::None => Ok(None),
        AdminListener::Default => Ok(usual(clients, wish).await),
        AdminListener::At(at) => {
            let failed = |error| {
                let why = NoPort(error);
                CliError::new(format!("the web UI, metrics and health cannot be served on {at}: {why}"))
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
    /// `wish` is a port that is taken, if it is free, in the place of any free one.
    pub(super) async fn open(
        what: &str,
        at: Option<&HostPort>,
        wish: Option<u16>,
        options: SocketOptions,
    ) -> Result<Option<Self>, CliError> {
        let Some(at) = at else { return Ok(None) };
        let failed = |error| CliError::new(format!("{what} cannot be served on {at}: {}", NoPort(error)));
        let wished = match wish {
            Some(port) if at.port == 0 => listen(&HostPort { port, ..at.clone() }, options).await.ok(),
            _ => None,
        };
        let listener = match wished {
            Some(listener) => listener,
            None => listen(at, options).await.map_err(failed)?,
        };
        let address = listener.local_addr().map_err(failed)?;
        Ok(Some(Self { listener, address }))
    }

    /// Binds the schema registry's port, if the settings name one.
    pub(super) async fn of_schemas(config: &NodeConfig, wish: Option<u16>) -> Result<Option<Self>, CliError> {
        Self::open("the schema registry", config.schemas.as_ref(), wish, SocketOptions::default()).await
    }

    pub(super) fn entry(&self, access: &HttpAccess) -> Entry {
        Entry { access: access.clone(), is_local: self.address.ip().is_loopback() }
    }

    pub(super) fn url(&self, has_tls: bool) -> String {
        format!("{}://{}", if has_tls { "https" } else { "http" }, self.address)
    }

    /// Lets the schema registry's clients in, and returns its URL.
    pub(super) fn serve_schemas(
        self,
        config: &NodeConfig,
        node: &Node,
        keys: &NodeCredentials,
        connections_max: usize,
    ) -> String {
        let entry = self.entry(&config.access.schemas);
        let url = self.url(keys.schemas.is_some());
        let (schemas, runtime) = (Arc::downgrade(node.schemas()), Handle::current());
        let port = RegistryPort::new(Box::new(move || Some((schemas.upgrade()?, runtime.clone()))), entry);
        tokio::spawn(port.serve(TlsListen(self.listener, keys.schemas.clone()), connections_max));
        url
    }
}

/// Logs the table of doors with the addresses that were really bound, and returns it.
pub(super) fn log_doors(
    config: &NodeConfig,
    clients: &[(String, SocketAddr)],
    peer: SocketAddr,
    optional: &[(PortKind, Option<SocketAddr>)],
) -> ListenerAccessTable {
    let mut doors = config.access.clone();
    for (name, address) in clients {
        doors.set_bound_address(&PortKind::Clients(name.clone()), address);
    }
    doors.set_bound_address(&PortKind::Nodes, peer);
    for (port, address) in optional {
        if let Some(address) = address {
            doors.set_bound_address(port, address);
        }
    }
    for door in &doors.rows {
        tracing::info!("port: {door}");
    }
    doors
}

/// The usual port of the page beside a listener for clients; `None` where any free port is taken.
pub(in crate::cli) fn usual_port(clients: u16) -> Option<u16> {
    (CLIENT_PORT..CLIENT_PORT + PAGES_MAX).contains(&clients).then(|| clients + PAGE_PORTS_BEHIND)
}

/// The usual port on loopback, else a free one. Nobody asked for it, so a broker starts without it, too.
async fn usual(clients: Option<SocketAddr>, wish: Option<u16>) -> Option<TcpListen> {
    let known = clients.and_then(|at| usual_port(at.port()));
    for port in wish.or(known).into_iter().chain([0]) {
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
    let failed = |error| CliError::new(format!("listener {name} cannot listen on {at}: {}", NoPort(error)));
    let listener = listen(at, options).await.map_err(failed)?;
    let address = listener.local_addr().map_err(failed)?;
    Ok((listener, address))
}

/// Listens on the first address of a name that can be had, those of IPv4 first, as Java and so Kafka does: a client that is
/// told 127.0.0.1 finds a broker on localhost.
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

/// How clients of a listener reach it: as advertised, with the port that was really given where that is 0.
async fn endpoint(listener: &Listener, bound: SocketAddr) -> Endpoint {
    let (host, port) = match &listener.advertised {
        // "All addresses" cannot be connected to.
        Some(advertised) if advertised.is_wildcard() => (hostname::full().await, advertised.port),
        Some(advertised) => (advertised.host.clone(), advertised.port),
        None if bound.ip().is_unspecified() => (hostname::full().await, 0),
        None if listener.bind.host.is_empty() => (bound.ip().to_string(), 0),
        None => (listener.bind.host.clone(), 0),
    };
    let port = if port == 0 { bound.port() } else { port };
    Endpoint { listener: listener.name.clone(), host, port }
}
