//! A node's TLS certificates, peer account and OAuth keys. They are loaded at startup, and certificates and
//! OAuth keys are reloaded when they change.

use crate::handshakes::Handshakes;
use crate::node_login::NodeLogin;
use highwater_broker::config::{ADMIN_LISTENER, Demand, HostPort, HttpAccess, NodeConfig, Port};
use highwater_broker::controller::InitialController;
use highwater_broker::node::Node;
use highwater_broker::view::View;
use highwater_core::security::sasl::Mechanism;
use highwater_core::security::{Authorizer, ListenerSettings, SecurityProtocol};
use highwater_core::sorted::SortedMap;
use highwater_net_tcp::{Listen, TcpListen};
use highwater_security::{Jwks, Nodes, Renewable, Role, Socket};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

/// How often the node checks its certificates and OAuth keys for changes.
const RENEW_INTERVAL: Duration = Duration::from_secs(1);

/// The reloadable TLS configuration of one listener or port.
#[derive(Debug)]
pub struct Certified {
    /// The name of the listener or port in log messages, such as "the admin port".
    title: String,
    /// The name of the listener whose `ssl.*` settings apply.
    listener: String,
    /// The most recently loaded certificate and trusted certificate authorities.
    pub tls: Renewable,
}

impl Certified {
    fn load(config: &NodeConfig, title: &str, listener: &str, role: Role) -> Result<Arc<Self>, String> {
        let tls = Renewable::load(ListenerSettings::fixed(&config.fixed, listener), role)
            .map_err(|why| format!("{title}: {why}"))?;
        Ok(Arc::new(Self { title: title.to_owned(), listener: listener.to_owned(), tls }))
    }

    /// Logs a warning if clients that connect to `host` will probably reject the certificate.
    pub fn check_host(&self, host: &str) {
        if let Some(doubt) = self.tls.current().doubt(host) {
            tracing::warn!("{}: connections may fail: {doubt}", self.title);
        }
    }

    fn announce(&self) {
        if let Some((certificate, _)) = self.tls.current().certificate() {
            tracing::info!("{} uses the certificate {certificate}", self.title);
        }
    }
}

/// A node's TLS configurations for all its ports, its credentials for authentication between nodes, and its
/// OAuth keys.
#[derive(Debug, Default)]
pub struct Keys {
    /// The TLS configuration of each client listener that uses TLS, by listener name.
    pub listeners: SortedMap<String, Arc<Certified>>,
    /// How strictly the node requires TLS between nodes, and the TLS configuration for it. `None` if peer TLS
    /// is off.
    pub peers: Option<(Demand, Arc<Certified>)>,
    /// The authenticator for connections between nodes, or `None` if peer authentication is off.
    pub(crate) login: Option<NodeLogin>,
    /// The threads that run TLS handshakes and authentication between nodes, or `None` if both are off.
    pub(crate) handshakes: Option<Handshakes>,
    /// The addresses of the configured controllers and the security protocol of their listener. Set only if
    /// that protocol is weaker than what this node requires of peers.
    pub(crate) weaker_controllers: Option<(Vec<HostPort>, SecurityProtocol)>,
    /// The TLS configuration of the admin port, if it uses TLS.
    pub admin: Option<Arc<Certified>>,
    /// The TLS configuration of the schema registry's port, if it uses TLS.
    pub schemas: Option<Arc<Certified>>,
    /// The TLS configuration of the HTTP port for records, if it uses TLS.
    pub http: Option<Arc<Certified>>,
    bearers: Vec<(String, Arc<Jwks>)>,
}

impl Keys {
    /// Loads all certificates, accounts and OAuth keys that `config` refers to. `controllers` are the initial
    /// controllers from the command line.
    pub fn load(config: &NodeConfig, controllers: &[InitialController]) -> Result<Self, String> {
        let mut keys = Self::default();
        for name in config.listeners.iter().map(|listener| &listener.name) {
            let settings = ListenerSettings::fixed(&config.fixed, name);
            if config.doors.row(&Port::Clients(name.clone())).is_some_and(|door| door.has_tls) {
                keys.listeners.insert(
                    name.clone(),
                    Certified::load(config, &format!("listener {name}"), name, Role::Listener)?,
                );
            }
            if settings.protocol().has_sasl
                && settings.mechanisms().any(|mechanism| mechanism == Mechanism::OAuthBearer)
            {
                keys.bearers
                    .push((name.clone(), Arc::new(Jwks::load(settings.with(Mechanism::OAuthBearer))?)));
            }
        }
        let door = &config.doors.nodes;
        let voters = config.voters.iter().chain(controllers);
        let mut addresses =
            Vec::from_iter(voters.map(|voter| HostPort { host: voter.host.clone(), port: voter.port }));
        addresses.extend(config.bootstrap_servers.iter().cloned());
        if door.tls != Demand::None {
            let mut nodes = Nodes {
                principals: Authorizer::super_users(&config.fixed),
                hosts: Vec::new(),
                must_log_in: door.login == Demand::Required,
            };
            if Authorizer::of(&config.fixed).is_none() {
                nodes.hosts.extend(addresses.iter().map(|at| at.host.clone()));
            }
            let certified =
                Certified::load(config, "the listener for nodes", &door.tls_listener, Role::Node(nodes))?;
            keys.peers = Some((door.tls, certified));
        }
        keys.login = NodeLogin::of(config);
        if keys.peers.is_some() || keys.login.is_some() {
            let started = Handshakes::start();
            keys.handshakes = Some(started.map_err(|error| format!("no thread for handshakes: {error}"))?);
        }
        keys.weaker_controllers = door.of_controllers.map(|protocol| (addresses, protocol));
        keys.admin = Self::of_admin(config)?;
        let of_http_port = |port: Port, access: &HttpAccess| {
            let has_tls = config.doors.row(&port).is_some_and(|door| door.has_tls);
            let role = access.trusts_as.clone().map_or(Role::Listener, Role::TrustingAs);
            has_tls.then(|| Certified::load(config, &port.to_string(), access.port, role)).transpose()
        };
        keys.schemas = of_http_port(Port::Schemas, &config.doors.schemas)?;
        keys.http = of_http_port(Port::Http, &config.doors.http)?;
        Ok(keys)
    }

    /// Loads the TLS configuration of the admin port. Returns `None` if the port does not use TLS.
    pub fn of_admin(config: &NodeConfig) -> Result<Option<Arc<Certified>>, String> {
        let has_tls = config.doors.row(&Port::Page).is_some_and(|door| door.has_tls);
        has_tls.then(|| Certified::load(config, "the admin port", ADMIN_LISTENER, Role::Listener)).transpose()
    }

    fn certified(&self) -> impl Iterator<Item = &Arc<Certified>> {
        self.listeners
            .values()
            .chain(self.peers.iter().map(|(_, peers)| peers))
            .chain(&self.admin)
            .chain(&self.schemas)
            .chain(&self.http)
    }

    /// Returns the earliest expiry time among the certificates, in seconds since the Unix epoch.
    pub fn expiry(&self) -> Option<i64> {
        self.certified()
            .filter_map(|certified| certified.tls.current().certificate())
            .map(|(_, expires)| expires)
            .min()
    }

    /// Passes the OAuth keys to `node`, and starts a thread that reloads changed certificates and keys for as
    /// long as the node runs.
    pub fn follow(self: Arc<Self>, node: &Node) -> io::Result<()> {
        if let Some(login) = &self.login {
            *login.view.lock() = Arc::downgrade(node.view());
        }
        if self.certified().next().is_none() && self.bearers.is_empty() {
            return Ok(());
        }
        for (listener, jwks) in &self.bearers {
            node.security().check_bearers(listener, jwks.clone());
        }
        self.certified().for_each(|certified| certified.announce());
        if let Some(((_, certified), at)) =
            self.peers.as_ref().zip(node.peer_address()).filter(|_| node.image().brokers().count() != 1)
        {
            certified.check_host(&at.host);
        }
        let (view, mut troubles) = (Arc::downgrade(node.view()), self.renew(node.view(), &[]));
        let renewing = move || loop {
            std::thread::sleep(RENEW_INTERVAL);
            let Some(view) = view.upgrade() else { return };
            troubles = self.renew(&view, &troubles);
        };
        std::thread::Builder::new().name("hw-keys".to_owned()).spawn(renewing).map(drop)
    }

    /// Reloads changed certificates and OAuth keys. Returns all errors, and logs those that are not in
    /// `previous_errors`.
    fn renew(&self, view: &View, known: &[String]) -> Vec<String> {
        let (image, mut troubles) = (view.image(), Vec::new());
        for certified in self.certified() {
            match certified
                .tls
                .renew(ListenerSettings::new(image.layers(view.id(), view.fixed()), &certified.listener))
            {
                Ok(true) => certified.announce(),
                Ok(false) => {}
                Err(why) => troubles.push(format!("{} keeps its old certificates: {why}", certified.title)),
            }
        }
        for (listener, jwks) in &self.bearers {
            troubles.extend(
                jwks.renew().err().map(|why| format!("listener {listener} gets no new OAuth keys: {why}")),
            );
        }
        for trouble in troubles.iter().filter(|trouble| !known.contains(trouble)) {
            tracing::error!("{trouble}");
        }
        troubles
    }

    /// Returns the security protocol that this node tries first when it connects to another node.
    pub(crate) fn protocol_of_calls(&self) -> SecurityProtocol {
        SecurityProtocol {
            has_tls: self.peers.as_ref().is_some_and(|(demand, _)| *demand >= Demand::Preferred),
            has_sasl: self.login.as_ref().is_some_and(|login| login.demand >= Demand::Preferred),
        }
    }

    /// Performs the TLS handshake and authenticates on an outgoing connection to another node, as `protocol`
    /// requires. `host` is `None` when the node connects to itself.
    pub(crate) async fn call_node(
        self: &Arc<Self>,
        protocol: SecurityProtocol,
        host: Option<&str>,
        stream: TcpStream,
    ) -> io::Result<Socket> {
        let Some(handshakes) = &self.handshakes else { return Ok(Socket::plain(stream)) };
        let (keys, host) = (self.clone(), host.map(str::to_owned));
        // The `JoinSet` aborts the task if the caller drops this future.
        let mut task = JoinSet::new();
        let handshake = async move { keys.shake_hands(protocol, host.as_deref(), stream).await };
        task.spawn_on(handshake, &handshakes.outgoing.runtime);
        task.join_next().await.expect("the set has a task")?
    }

    async fn shake_hands(
        &self,
        protocol: SecurityProtocol,
        host: Option<&str>,
        stream: TcpStream,
    ) -> io::Result<Socket> {
        let mut socket = match &self.peers {
            Some((_, certified)) if protocol.has_tls => {
                Socket::connect(&certified.tls.current(), host, stream).await?
            }
            _ => Socket::plain(stream),
        };
        if let Some(login) = &self.login
            && protocol.has_sasl
        {
            login.call(&mut socket).await?;
        }
        Ok(socket)
    }
}

/// A TCP listener that uses TLS if it has a TLS configuration.
#[derive(Debug)]
pub struct TlsListen(pub TcpListen, pub Option<Arc<Certified>>);

impl Listen for TlsListen {
    type Stream = Socket;

    async fn accept(&mut self) -> io::Result<(Socket, SocketAddr)> {
        let (stream, peer) = self.0.accept().await?;
        Ok(match &self.1 {
            Some(certified) => (Socket::accept(certified.tls.current(), stream), peer),
            None => (Socket::plain(stream), peer),
        })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}
