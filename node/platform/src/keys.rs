//! A node's certificates, account and OAuth keys: read at the start, and again when they change.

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

/// How often the files are compared.
const RENEW_INTERVAL: Duration = Duration::from_secs(1);

/// TLS for one purpose.
#[derive(Debug)]
pub struct Certified {
    /// What lines of the log call it.
    title: String,
    /// The listener whose settings it follows.
    listener: String,
    /// The certificate and the trusted authorities, as they were last read.
    pub tls: Renewable,
}

impl Certified {
    fn load(config: &NodeConfig, title: &str, listener: &str, role: Role) -> Result<Arc<Self>, String> {
        let tls = Renewable::load(ListenerSettings::fixed(&config.fixed, listener), role)
            .map_err(|why| format!("{title}: {why}"))?;
        Ok(Arc::new(Self { title: title.to_owned(), listener: listener.to_owned(), tls }))
    }

    /// Warns if those who connect to this host will probably refuse the certificate.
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

/// See the [module](self).
#[derive(Debug, Default)]
pub struct Keys {
    /// The listeners for clients that have TLS, by name.
    pub listeners: SortedMap<String, Arc<Certified>>,
    /// TLS between nodes, and how strictly it is demanded.
    pub peers: Option<(Demand, Arc<Certified>)>,
    /// Logins between nodes.
    pub(crate) login: Option<NodeLogin>,
    /// Where TLS and logins between nodes run, if there are any.
    pub(crate) handshakes: Option<Handshakes>,
    /// The controllers of the settings, if their listener asks for less than this node does, and what it asks for.
    pub(crate) weaker_controllers: Option<(Vec<HostPort>, SecurityProtocol)>,
    /// TLS of the admin port.
    pub admin: Option<Arc<Certified>>,
    /// TLS of the schema registry's port.
    pub schemas: Option<Arc<Certified>>,
    /// TLS of the HTTP port for records.
    pub http: Option<Arc<Certified>>,
    bearers: Vec<(String, Arc<Jwks>)>,
}

impl Keys {
    /// Reads all that the settings name. `controllers` are those of the command line.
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

    /// The admin port's certificate, if it has one.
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

    /// When the first of the certificates expires, in seconds since 1970.
    pub fn expiry(&self) -> Option<i64> {
        self.certified()
            .filter_map(|certified| certified.tls.current().certificate())
            .map(|(_, expires)| expires)
            .min()
    }

    /// Gives the node its keys, and follows files and settings for as long as it runs.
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

    /// Returns what has failed, and logs what is new among it.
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

    /// What this node begins with when it calls another.
    pub(crate) fn protocol_of_calls(&self) -> SecurityProtocol {
        SecurityProtocol {
            has_tls: self.peers.as_ref().is_some_and(|(demand, _)| *demand >= Demand::Preferred),
            has_sasl: self.login.as_ref().is_some_and(|login| login.demand >= Demand::Preferred),
        }
    }

    /// Begins TLS and logs in on a connection to another node, as far as the protocol says. A node that calls itself names
    /// no host.
    pub(crate) async fn call_node(
        self: &Arc<Self>,
        protocol: SecurityProtocol,
        host: Option<&str>,
        stream: TcpStream,
    ) -> io::Result<Socket> {
        let Some(handshakes) = &self.handshakes else { return Ok(Socket::plain(stream)) };
        let (keys, host) = (self.clone(), host.map(str::to_owned));
        // The set ends the task if the caller gives up.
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

/// A listener that speaks TLS if it has a certificate.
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
