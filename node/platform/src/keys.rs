//! A node's certificates and OAuth keys: read at the start, and again when they change.

use highwater_broker::config::{NodeConfig, PeerTls};
use highwater_broker::controller::InitialController;
use highwater_broker::node::Node;
use highwater_broker::view::View;
use highwater_core::security::sasl::Mechanism;
use highwater_core::security::{Authorizer, ListenerSettings};
use highwater_core::sorted::SortedMap;
use highwater_net_tcp::{Listen, TcpListen};
use highwater_security::{Jwks, Nodes, Renewable, Role, Socket};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;

/// How often the files are compared.
const RENEW_INTERVAL: Duration = Duration::from_secs(1);
/// The listener whose `ssl` settings the admin port has.
const ADMIN: &str = "ADMIN";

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
    pub peers: Option<(PeerTls, Arc<Certified>)>,
    /// TLS of the admin port.
    pub admin: Option<Arc<Certified>>,
    bearers: Vec<(String, Arc<Jwks>)>,
}

impl Keys {
    /// Reads all that the settings name. `controllers` are those of the command line.
    pub fn load(config: &NodeConfig, controllers: &[InitialController]) -> Result<Self, String> {
        let mut keys = Self::default();
        for name in config.listeners.iter().map(|listener| &listener.name) {
            let settings = ListenerSettings::fixed(&config.fixed, name);
            if settings.protocol().has_tls {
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
        let (mode, listener) = PeerTls::of(&config.fixed);
        if mode != PeerTls::None {
            let voters = config.voters.iter().chain(controllers).map(|voter| voter.host.clone());
            let hosts = voters.chain(config.bootstrap_servers.iter().map(|at| at.host.clone())).collect();
            let role = Role::Node(Nodes {
                principals: Authorizer::super_users(&config.fixed),
                hosts,
                must_log_in: false,
            });
            keys.peers = Some((mode, Certified::load(config, "the listener for nodes", listener, role)?));
        }
        keys.admin = Self::of_admin(config)?;
        Ok(keys)
    }

    /// The admin port's certificate, if it has one.
    pub fn of_admin(config: &NodeConfig) -> Result<Option<Arc<Certified>>, String> {
        let has_tls = config.fixed.get("highwater.admin.tls").is_some_and(|value| value == "true");
        has_tls.then(|| Certified::load(config, "the admin port", ADMIN, Role::Listener)).transpose()
    }

    fn certified(&self) -> impl Iterator<Item = &Arc<Certified>> {
        self.listeners.values().chain(self.peers.iter().map(|(_, peers)| peers)).chain(&self.admin)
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
                jwks.renew().err().map(|why| format!("listener {listener} keeps its old OAuth keys: {why}")),
            );
        }
        for trouble in troubles.iter().filter(|trouble| !known.contains(trouble)) {
            tracing::error!("{trouble}");
        }
        troubles
    }

    /// Begins TLS on a connection to another node, if nodes are to. A node that calls itself names no host.
    pub(crate) async fn call_node(&self, host: Option<&str>, stream: TcpStream) -> io::Result<Socket> {
        match &self.peers {
            Some((mode, certified)) if *mode >= PeerTls::Preferred => {
                Socket::connect(&certified.tls.current(), host, stream).await
            }
            _ => Ok(Socket::plain(stream)),
        }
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
