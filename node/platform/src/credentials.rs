//! A node's TLS certificates, peer account and OAuth keys. They are loaded at startup, and certificates and
//! OAuth keys are reloaded when they change.

use crate::handshakes::HandshakeThreads;
use crate::peer_auth::PeerAuthenticator;
use highwater_broker::config::{
    ADMIN_LISTENER, EnforcementLevel, HostPort, HttpAccess, NodeConfig, PortKind, SettingUsage,
};
use highwater_broker::controller::InitialController;
use highwater_broker::node::Node;
use highwater_broker::view::NodeView;
use highwater_core::security::sasl::Mechanism;
use highwater_core::security::{Authorizer, ListenerSettings, SecurityProtocol};
use highwater_core::sorted::SortedMap;
use highwater_net_tcp::{Listen, TcpListen};
use highwater_security::error::{OAuthError, TlsConfigError};
use highwater_security::{JwksValidator, MaybeTlsStream, NodeTrustPolicy, ReloadableTls, TlsRole};
use parking_lot::Mutex;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

/// How often the node checks its certificates and OAuth keys for changes.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// The reason why a node's credentials cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    /// The TLS settings of a listener or port are unusable.
    #[error("{title}: {source}")]
    Tls {
        /// The name of the listener or port in messages, such as "the admin port".
        title: String,
        /// The fault in the settings or their files.
        source: TlsConfigError,
    },
    /// The OAuth settings of a listener are unusable.
    #[error(transparent)]
    OAuth(#[from] OAuthError),
    /// The threads for handshakes between nodes cannot be started.
    #[error("no thread for handshakes: {0}")]
    HandshakeThreads(#[source] io::Error),
}

/// The reason why a listener keeps its old certificates.
#[derive(Debug, thiserror::Error)]
enum ReloadError {
    #[error(transparent)]
    Invalid(#[from] TlsConfigError),
    #[error(
        "the new certificate is not valid for the advertised host {0}. Issue one that is, or restart the node to use it anyway"
    )]
    WrongHost(String),
}

/// The reloadable TLS configuration of one listener or port.
#[derive(Debug)]
pub struct ListenerTls {
    /// The name of the listener or port in log messages, such as "the admin port".
    title: String,
    /// The name of the listener whose `ssl.*` settings apply.
    listener: String,
    /// The listener's or port's most recently loaded certificate and trusted certificate authorities.
    pub tls: ReloadableTls,
    /// The host that clients or peers connect to, once [`Self::check_host`] has been called.
    advertised_host: Mutex<Option<String>>,
}

impl ListenerTls {
    fn load(
        config: &NodeConfig,
        title: &str,
        listener: &str,
        role: TlsRole,
    ) -> Result<Arc<Self>, CredentialsError> {
        let tls = ReloadableTls::load(ListenerSettings::from_static_config(&config.fixed, listener), role)
            .map_err(|source| CredentialsError::Tls { title: title.to_owned(), source })?;
        Ok(Arc::new(Self {
            title: title.to_owned(),
            listener: listener.to_owned(),
            tls,
            advertised_host: Mutex::default(),
        }))
    }

    /// Logs a warning if clients that connect to `host` will probably reject the certificate. Later reloads must not drop
    /// that host.
    pub fn check_host(&self, host: &str) {
        *self.advertised_host.lock() = Some(host.to_owned());
        if let Some(warning) = self.tls.current().certificate_warning(host) {
            tracing::warn!("{}: connections may fail: {warning}", self.title);
        }
    }

    /// Loads changed certificates, and returns whether there were any. Like Kafka, refuses a certificate that has lost the
    /// advertised host, because every new connection would fail.
    fn reload(&self, settings: ListenerSettings<'_>) -> Result<bool, ReloadError> {
        let current = self.tls.current();
        let advertised_host = self.advertised_host.lock().clone();
        self.tls.reload_if_changed(settings, |reloaded| match &advertised_host {
            Some(host) if current.covers_host(host) && !reloaded.covers_host(host) => {
                Err(ReloadError::WrongHost(host.clone()))
            }
            _ => Ok(()),
        })
    }

    fn log_certificate(&self) {
        if let Some((certificate, _)) = self.tls.current().certificate_summary() {
            tracing::info!("{} uses the certificate {certificate}", self.title);
        }
    }
}

/// A node's TLS configurations for all its ports, its credentials for authentication between nodes, and its
/// OAuth keys.
#[derive(Debug, Default)]
pub struct NodeCredentials {
    /// The TLS configuration of each client listener that uses TLS, by listener name.
    pub listeners: SortedMap<String, Arc<ListenerTls>>,
    /// How strictly the node requires TLS between nodes, and the TLS configuration for it. `None` if peer TLS
    /// is off.
    pub peers: Option<(EnforcementLevel, Arc<ListenerTls>)>,
    /// The authenticator for connections between nodes, or `None` if peer authentication is off.
    pub(crate) authenticator: Option<PeerAuthenticator>,
    /// The threads that run TLS handshakes and authentication between nodes, or `None` if both are off.
    pub(crate) handshakes: Option<HandshakeThreads>,
    /// The addresses of the configured controllers and the security protocol of their listener. Set only on a
    /// broker-only node, and only if that protocol is weaker than the node's requirements for peers. The node
    /// falls back to it when it dials those addresses.
    pub(crate) weaker_controllers: Option<(Vec<HostPort>, SecurityProtocol)>,
    /// The TLS configuration of the admin port, if it uses TLS.
    pub admin: Option<Arc<ListenerTls>>,
    /// The TLS configuration of the schema registry's port, if it uses TLS.
    pub schemas: Option<Arc<ListenerTls>>,
    /// The TLS configuration of the port that produces and consumes records over HTTP, if it uses TLS.
    pub http: Option<Arc<ListenerTls>>,
    oauth_validators: Vec<(String, Arc<JwksValidator>)>,
    setting_usage: SettingUsage,
    reload_errors: AtomicUsize,
}

impl NodeCredentials {
    /// Whether connections to other nodes may use TLS or authentication.
    pub const fn secures_peers(&self) -> bool {
        self.peers.is_some() || self.authenticator.is_some()
    }

    /// Loads all certificates, accounts and OAuth keys that `config` refers to. `controllers` are the initial
    /// controllers from the command line.
    pub fn load(config: &NodeConfig, controllers: &[InitialController]) -> Result<Self, CredentialsError> {
        let mut credentials = Self { setting_usage: SettingUsage::from_config(config), ..Self::default() };
        for name in config.listeners.iter().map(|listener| &listener.name) {
            if config.access.row(&PortKind::Clients(name.clone())).is_some_and(|row| row.has_tls) {
                credentials.listeners.insert(
                    name.clone(),
                    ListenerTls::load(config, &format!("listener {name}"), name, TlsRole::Listener)?,
                );
            }
        }
        for name in credentials.setting_usage.oauth_listeners(&config.fixed) {
            let settings = ListenerSettings::from_static_config(&config.fixed, name);
            let validator = JwksValidator::load(settings.with_mechanism(Mechanism::OAuthBearer))?;
            credentials.oauth_validators.push((name.to_owned(), Arc::new(validator)));
        }
        let row = &config.access.nodes;
        let voters = config.voters.iter().chain(controllers);
        let mut addresses =
            Vec::from_iter(voters.map(|voter| HostPort { host: voter.host.clone(), port: voter.port }));
        addresses.extend(config.bootstrap_servers.iter().cloned());
        if row.tls != EnforcementLevel::None {
            let mut trust_policy = NodeTrustPolicy {
                principals: Authorizer::super_users(&config.fixed),
                hosts: Vec::new(),
                requires_sasl: row.login == EnforcementLevel::Required,
            };
            if Authorizer::from_config(&config.fixed).is_none() {
                trust_policy.hosts.extend(addresses.iter().map(|address| address.host.clone()));
            }
            let tls = ListenerTls::load(
                config,
                "the listener for nodes",
                &row.tls_listener,
                TlsRole::Node(trust_policy),
            )?;
            credentials.peers = Some((row.tls, tls));
        }
        credentials.authenticator = PeerAuthenticator::from_config(config);
        if credentials.secures_peers() {
            let started = HandshakeThreads::start();
            credentials.handshakes = Some(started.map_err(CredentialsError::HandshakeThreads)?);
        }
        credentials.weaker_controllers = row.controller_protocol.map(|protocol| (addresses, protocol));
        credentials.admin = Self::load_admin_tls(config)?;
        let load_http_tls = |port: PortKind, access: &HttpAccess| {
            let has_tls = config.access.row(&port).is_some_and(|row| row.has_tls);
            let role = access.trust_store_listener.clone().map_or(TlsRole::Listener, TlsRole::TrustingAs);
            has_tls.then(|| ListenerTls::load(config, &port.to_string(), access.port, role)).transpose()
        };
        credentials.schemas = load_http_tls(PortKind::Schemas, &config.access.schemas)?;
        credentials.http = load_http_tls(PortKind::Http, &config.access.http)?;
        Ok(credentials)
    }

    /// Loads the TLS configuration of the admin port. Returns `None` if the port does not use TLS.
    pub fn load_admin_tls(config: &NodeConfig) -> Result<Option<Arc<ListenerTls>>, CredentialsError> {
        let has_tls = config.access.row(&PortKind::WebUi).is_some_and(|access| access.has_tls);
        has_tls
            .then(|| ListenerTls::load(config, "the admin port", ADMIN_LISTENER, TlsRole::Listener))
            .transpose()
    }

    fn all_tls(&self) -> impl Iterator<Item = &Arc<ListenerTls>> {
        self.listeners
            .values()
            .chain(self.peers.iter().map(|(_, peers)| peers))
            .chain(&self.admin)
            .chain(&self.schemas)
            .chain(&self.http)
    }

    /// Returns the earliest expiry time among the node's TLS certificates, in seconds since the Unix epoch, or
    /// `None` if it has no certificate.
    pub fn expiry(&self) -> Option<i64> {
        self.all_tls()
            .filter_map(|tls| tls.tls.current().certificate_summary())
            .map(|(_, expires)| expires)
            .min()
    }

    /// Returns the number of TLS configurations and OAuth key sets whose latest reload has failed.
    pub fn reload_errors(&self) -> usize {
        self.reload_errors.load(Ordering::Relaxed)
    }

    /// Passes the OAuth keys to `node`, and gives peer authentication access to the node's metadata. If there
    /// are any certificates or OAuth keys, also starts a thread that reloads them when they change, for as long
    /// as the node runs.
    pub fn attach_to(self: Arc<Self>, node: &Node) -> io::Result<()> {
        for (listener, jwks) in &self.oauth_validators {
            node.security().set_bearer_validator(listener, jwks.clone());
        }
        node.security().set_listeners_without_keys(self.listeners_without_keys());
        node.security().enable_diagnostics(self.setting_usage.clone());
        if let Some(authenticator) = &self.authenticator {
            *authenticator.view.lock() = Arc::downgrade(node.view());
        }
        if self.all_tls().next().is_none() && self.oauth_validators.is_empty() {
            return Ok(());
        }
        self.all_tls().for_each(|tls| tls.log_certificate());
        if let Some(((_, tls), address)) =
            self.peers.as_ref().zip(node.peer_address()).filter(|_| node.image().brokers().count() != 1)
        {
            tls.check_host(&address.host);
        }
        let (view, mut errors) = (Arc::downgrade(node.view()), self.reload(node.view(), &[]));
        node.security().set_certificate_expiry(self.expiry());
        let security = Arc::downgrade(node.security());
        let reload_loop = move || loop {
            std::thread::sleep(RELOAD_INTERVAL);
            let Some(view) = view.upgrade() else { return };
            errors = self.reload(&view, &errors);
            let Some(security) = security.upgrade() else { return };
            security.set_listeners_without_keys(self.listeners_without_keys());
            security.set_certificate_expiry(self.expiry());
            security.set_reload_failing(!errors.is_empty());
        };
        std::thread::Builder::new().name("hw-keys".to_owned()).spawn(reload_loop).map(drop)
    }

    fn listeners_without_keys(&self) -> Vec<String> {
        let empty = self.oauth_validators.iter().filter(|(_, validator)| validator.is_empty());
        empty.map(|(listener, _)| listener.clone()).collect()
    }

    /// Reloads changed certificates and OAuth keys. Returns all errors, and logs those that are not in
    /// `previous_errors`.
    fn reload(&self, view: &NodeView, previous_errors: &[String]) -> Vec<String> {
        let (image, mut errors) = (view.image(), Vec::new());
        for tls in self.all_tls() {
            match tls
                .reload(ListenerSettings::new(image.layers(view.id(), view.static_config()), &tls.listener))
            {
                Ok(true) => tls.log_certificate(),
                Ok(false) => {}
                Err(reason) => errors.push(format!("{} keeps its old certificates: {reason}", tls.title)),
            }
        }
        for (listener, jwks) in &self.oauth_validators {
            errors.extend(
                jwks.refresh()
                    .err()
                    .map(|reason| format!("listener {listener} cannot reload its OAuth keys: {reason}")),
            );
        }
        for error in errors.iter().filter(|error| !previous_errors.contains(error)) {
            tracing::error!("{error}");
        }
        self.reload_errors.store(errors.len(), Ordering::Relaxed);
        errors
    }

    /// Returns the security protocol that this node tries first when it connects to another node.
    pub(crate) fn outgoing_protocol(&self) -> SecurityProtocol {
        SecurityProtocol {
            has_tls: self
                .peers
                .as_ref()
                .is_some_and(|(enforcement, _)| *enforcement >= EnforcementLevel::Preferred),
            has_sasl: self
                .authenticator
                .as_ref()
                .is_some_and(|authenticator| authenticator.enforcement >= EnforcementLevel::Preferred),
        }
    }

    /// Performs the TLS handshake and authenticates on an outgoing connection to another node, as `protocol`
    /// requires. `host` is `None` when the node connects to itself.
    pub(crate) async fn secure_outgoing(
        self: &Arc<Self>,
        protocol: SecurityProtocol,
        host: Option<&str>,
        stream: TcpStream,
    ) -> io::Result<MaybeTlsStream> {
        let Some(handshakes) = &self.handshakes else { return Ok(MaybeTlsStream::plain(stream)) };
        let (credentials, host) = (self.clone(), host.map(str::to_owned));
        // The `JoinSet` aborts the task if the caller drops this future.
        let mut task = JoinSet::new();
        let handshake = async move { credentials.perform_handshake(protocol, host.as_deref(), stream).await };
        task.spawn_on(handshake, &handshakes.outgoing.runtime);
        task.join_next().await.expect("the set has a task")?
    }

    async fn perform_handshake(
        &self,
        protocol: SecurityProtocol,
        host: Option<&str>,
        stream: TcpStream,
    ) -> io::Result<MaybeTlsStream> {
        let mut socket = match &self.peers {
            Some((_, tls)) if protocol.has_tls => {
                MaybeTlsStream::connect(&tls.tls.current(), host, stream).await?
            }
            _ => MaybeTlsStream::plain(stream),
        };
        if let Some(authenticator) = &self.authenticator
            && protocol.has_sasl
        {
            authenticator.authenticate(&mut socket).await?;
        }
        Ok(socket)
    }
}

/// A TCP listener that uses TLS if it has a TLS configuration.
#[derive(Debug)]
pub struct TlsListen(pub TcpListen, pub Option<Arc<ListenerTls>>);

impl Listen for TlsListen {
    type Stream = MaybeTlsStream;

    async fn accept(&mut self) -> io::Result<(MaybeTlsStream, SocketAddr)> {
        let (stream, peer) = self.0.accept().await?;
        Ok(match &self.1 {
            Some(tls) => (MaybeTlsStream::accept(tls.tls.current(), stream), peer),
            None => (MaybeTlsStream::plain(stream), peer),
        })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}
