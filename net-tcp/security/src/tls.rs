//! Loads the keys, trust store, protocol versions and cipher suites for TLS handshakes from the `ssl.*`
//! settings, and reloads them when they change.

use crate::certificate::{describe_certificate, format_time, is_authority, parse, validity_error};
use crate::error::{CertificateStoreError, TlsConfigError};
use crate::mapping::MappingRules;
use crate::store::{CertificateStore, KEY_STORE, TRUST_STORE};
use crate::verifier::{HandshakeVerifier, check_host};
use highwater_core::config::split_list;
use highwater_core::security::{ClientAuth, ListenerSettings, Secret};
use parking_lot::Mutex;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ProducesTickets;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{
    ClientConfig, DistinguishedName, RootCertStore, ServerConfig, SupportedCipherSuite,
    SupportedProtocolVersion,
};
use std::net::Ipv4Addr;
use std::sync::Arc;

pub(crate) const MAPPING_RULES: &str = "ssl.principal.mapping.rules";
const VERSIONS_VALIDATED: &str = "loading has checked that a cipher fits a version";

/// Defines which certificates identify a cluster node, in addition to those with this node's own subject. A
/// trusted issuer is not sufficient, because clients may have the same issuer.
#[derive(Clone, Debug, Default)]
pub struct NodeTrustPolicy {
    /// The principals in `super.users`. A TLS peer whose certificate maps to one of them is accepted as a node
    /// of the cluster.
    pub principals: Vec<String>,
    /// The controllers' host names. A TLS peer whose certificate is valid for one of them is accepted as a node
    /// of the cluster. A client's certificate may list such a host too, so this list is filled only without
    /// ACLs, when every client has all permissions anyway.
    pub hosts: Vec<String>,
    /// Whether nodes authenticate to each other with SASL. If so, the connecting node needs no client
    /// certificate.
    pub requires_sasl: bool,
}

/// The kind of endpoint that uses a TLS configuration. It determines which stores are required and how peers
/// are verified.
#[derive(Clone, Debug)]
pub enum TlsRole {
    /// A TLS client, with or without a client certificate.
    Client,
    /// A TLS server that uses its own trust settings: a listener for Kafka clients, the admin port, or an HTTP
    /// port that does not borrow a listener's trust settings.
    Listener,
    /// An HTTP port that verifies client certificates with the trust settings of the named listener. It
    /// requests a client certificate unless it has its own `ssl.client.auth` setting.
    TrustingAs(String),
    /// A node on connections to and from other nodes, where it acts as both client and server.
    Node(NodeTrustPolicy),
}

impl TlsRole {
    /// Returns the settings that configure this endpoint's trust store: those of the named listener for
    /// `TlsRole::TrustingAs`, and otherwise the endpoint's own `settings`.
    fn trust_settings<'a>(&'a self, settings: ListenerSettings<'a>) -> ListenerSettings<'a> {
        match self {
            Self::TrustingAs(listener) => settings.for_listener(listener),
            Self::Client | Self::Listener | Self::Node(_) => settings,
        }
    }

    fn client_auth(&self, settings: ListenerSettings<'_>) -> ClientAuth {
        match self {
            Self::Client => ClientAuth::None,
            Self::Listener => settings.client_auth(),
            Self::TrustingAs(_) if settings.has_override("ssl.client.auth") => settings.client_auth(),
            Self::TrustingAs(_) => ClientAuth::Requested,
            Self::Node(nodes) if nodes.requires_sasl => ClientAuth::None,
            Self::Node(_) => ClientAuth::Required,
        }
    }
}

/// An immutable snapshot of an endpoint's TLS configuration: its key, trust store, protocol versions and cipher
/// suites.
#[derive(Clone, Debug)]
pub struct TlsContext {
    pub(crate) role: TlsRole,
    /// This endpoint's private key and certificate chain, with the settings and files that they came from, for
    /// error messages. `None` for a client without a certificate.
    identity: Option<(Arc<CertifiedKey>, String)>,
    /// All certificates in the trust store.
    pub(crate) trusted: Vec<CertificateDer<'static>>,
    /// The trust store's CA certificates, that is, the entries that may issue other certificates.
    pub(crate) authorities: Vec<CertificateDer<'static>>,
    /// The trust store's CA certificates, converted to webpki's trust anchors.
    pub(crate) roots: Arc<RootCertStore>,
    /// The acceptable issuer names that the server sends to a client in its certificate request.
    pub(crate) issuer_names: Vec<DistinguishedName>,
    pub(crate) trust_origin: String,
    pub(crate) provider: Arc<CryptoProvider>,
    versions: Vec<&'static SupportedProtocolVersion>,
    pub(crate) client_auth: ClientAuth,
    pub(crate) should_verify_host: bool,
    pub(crate) rules: MappingRules,
    /// Encrypts the session tickets with which a listener's clients resume TLS sessions. Reloading the keys or
    /// settings invalidates all tickets. `None` for clients and for connections between nodes.
    tickets: Option<Arc<dyn ProducesTickets>>,
}

impl TlsContext {
    /// Loads the TLS configuration for `role`, and reads its key store and trust store. An error message names
    /// the setting and the file at fault.
    pub fn load(settings: ListenerSettings<'_>, role: TlsRole) -> Result<Arc<Self>, TlsConfigError> {
        let identity = CertificateStore::load(settings, &KEY_STORE)?.map(load_identity).transpose()?;
        if identity.is_none() && !matches!(role, TlsRole::Client) {
            return Err(TlsConfigError::NoKeyStore);
        }
        let client_auth = role.client_auth(settings);
        let trust_store = CertificateStore::load(role.trust_settings(settings), &TRUST_STORE)?;
        // Anyone can obtain a certificate for admin.example.org from a public CA, and a mapping rule might
        // shorten that to admin.
        let needs_full_names = trust_store.is_none() && matches!(role, TlsRole::Node(_));
        let (trusted, trust_origin) = match trust_store {
            Some(store) => (store.certificates, store.origin),
            None if matches!(role, TlsRole::Client) => (
                rustls_native_certs::load_native_certs().certs,
                "the system's trust store (ssl.truststore.location names another)".to_owned(),
            ),
            // As in Kafka, trust the system's CAs. Also trust the node's own certificate, so that it can
            // connect to itself.
            None if matches!(role, TlsRole::Node(_)) => {
                let mut trusted = rustls_native_certs::load_native_certs().certs;
                trusted.extend(identity.iter().map(|(key, _)| key.cert[0].clone()));
                (trusted, "the system's trust store (ssl.truststore.location names another)".to_owned())
            }
            None if client_auth == ClientAuth::None => Default::default(),
            None => return Err(TlsConfigError::NoTrustStore),
        };
        let mut authorities = trusted.clone();
        authorities.retain(|der| parse(der).is_ok_and(|parsed| is_authority(&parsed)));
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(authorities.iter().cloned());
        let versions = versions(settings)?;
        let mapping_settings =
            if settings.has_override(MAPPING_RULES) { settings } else { role.trust_settings(settings) };
        let rules = match mapping_settings.text(MAPPING_RULES) {
            Some(rules) if !needs_full_names => MappingRules::parse(rules),
            _ => MappingRules::parse("DEFAULT"),
        };
        let tickets =
            matches!(role, TlsRole::Listener | TlsRole::TrustingAs(_)).then(crate::new_ticketer).transpose();
        let tls = Arc::new(Self {
            tickets: tickets.map_err(TlsConfigError::TicketKey)?,
            role,
            identity,
            roots: Arc::new(roots),
            authorities,
            issuer_names: issuer_names(&trusted),
            trusted,
            trust_origin,
            provider: Arc::new(provider(settings, &versions)?),
            versions,
            client_auth,
            should_verify_host: settings
                .text("ssl.endpoint.identification.algorithm")
                .is_some_and(|name| name != "none"),
            rules: rules?,
        });
        if let TlsRole::Node(_) = tls.role {
            tls.verify_own_certificate()?;
        }
        Ok(tls)
    }

    pub(crate) fn own_certificate(&self) -> Option<&CertificateDer<'static>> {
        self.identity.as_ref()?.0.cert.first()
    }

    /// Verifies this endpoint's own certificate as a peer with the same trust store would, to detect a
    /// misconfiguration before peers connect. Succeeds if there is no certificate or the trust store is empty.
    fn verify_own_certificate(self: &Arc<Self>) -> Result<(), TlsConfigError> {
        let Some((key, origin)) = self.identity.as_ref().filter(|_| !self.trusted.is_empty()) else {
            return Ok(());
        };
        let (verifier, now, own, issuers) =
            (HandshakeVerifier::new(self, false), UnixTime::now(), &key.cert[0], &key.cert[1..]);
        verifier
            .verify_server_cert(own, issuers, &ServerName::from(Ipv4Addr::LOCALHOST), &[], now)
            .map(drop)
            .map_err(|error| TlsConfigError::OwnCertificateRejected {
                origin: origin.clone(),
                explanation: verifier.describe_error(&error),
                source: Box::new(error),
            })
    }

    /// Returns a warning if clients that connect to `host` may reject this endpoint's certificate. This is not
    /// an error, because their trust store may differ from the local one.
    pub fn certificate_warning(self: &Arc<Self>, host: &str) -> Option<String> {
        let (own, (_, origin)) = self.own_certificate().zip(self.identity.as_ref())?;
        let wrong_host = |error| {
            format!(
                "{origin}: the certificate {} does not fit: {}",
                describe_certificate(own),
                self.rejection_reason(own, &[], &error)
            )
        };
        match self.verify_own_certificate() {
            Ok(()) => check_host(own, host).err().map(wrong_host),
            Err(error) => Some(error.to_string()),
        }
    }

    /// Whether this endpoint has a certificate that is valid for `host`.
    pub fn covers_host(&self, host: &str) -> bool {
        self.own_certificate().is_some_and(|own| check_host(own, host).is_ok())
    }

    /// Derives a client configuration that trusts only this endpoint's own certificate and also presents it.
    /// Used to check a node's health from its own machine.
    pub fn loopback_client(&self) -> Arc<Self> {
        let trusted = Vec::from_iter(self.own_certificate().cloned());
        Arc::new(Self {
            role: TlsRole::Client,
            authorities: Vec::new(),
            roots: Arc::new(RootCertStore::empty()),
            trusted,
            trust_origin: "the node's key store".to_owned(),
            ..self.clone()
        })
    }

    /// Returns a description of this endpoint's certificate and its expiry time in seconds since the Unix
    /// epoch, or `None` if there is no certificate. If an issuer expires earlier, its time counts.
    pub fn certificate_summary(&self) -> Option<(String, i64)> {
        let (key, _) = self.identity.as_ref()?;
        let own = self.own_certificate()?;
        let (first, expires) = crate::expiry::first_to_expire(&key.cert, &self.authorities)?;
        let cause = if first == own {
            String::new()
        } else {
            format!(", when its issuer {} expires", describe_certificate(first))
        };
        let summary = format!("{}, valid until {}{cause}", describe_certificate(own), format_time(expires));
        Some((summary, expires.timestamp()))
    }

    fn resolver(&self) -> Option<Arc<SingleCertAndKey>> {
        self.identity.as_ref().map(|(key, _)| Arc::new(key.clone().into()))
    }

    pub(crate) fn server_config(&self, verifier: Arc<HandshakeVerifier>) -> Arc<ServerConfig> {
        let builder = ServerConfig::builder_with_provider(self.provider.clone())
            .with_protocol_versions(&self.versions)
            .expect(VERSIONS_VALIDATED);
        let mut config = builder
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(self.resolver().expect("only clients lack a key"));
        config.ignore_client_order = true;
        // Clients store their sessions in tickets, so the listener needs no session cache.
        config.send_tls13_tickets = usize::from(self.tickets.is_some());
        if let Some(tickets) = &self.tickets {
            config.ticketer = tickets.clone();
        }
        config.session_storage = Arc::new(rustls::server::NoServerSessionStorage {});
        Arc::new(config)
    }

    pub(crate) fn client_config(&self, verifier: Arc<HandshakeVerifier>) -> Arc<ClientConfig> {
        let builder = ClientConfig::builder_with_provider(self.provider.clone())
            .with_protocol_versions(&self.versions)
            .expect(VERSIONS_VALIDATED);
        let builder = builder.dangerous().with_custom_certificate_verifier(verifier);
        Arc::new(match self.resolver() {
            Some(resolver) => builder.with_client_cert_resolver(resolver),
            None => builder.with_no_client_auth(),
        })
    }
}

/// Returns the issuer names for the server's TLS certificate request: the subject of each CA in `trusted`, and
/// the issuer of each other certificate. A Java client presents only a certificate whose chain contains one of
/// these issuers. Returns an empty list, which allows any issuer, if the names exceed 24 KiB.
fn issuer_names(trusted: &[CertificateDer<'_>]) -> Vec<DistinguishedName> {
    // Java rejects handshake messages above 32 KiB. An empty list allows the client to present any certificate.
    const BYTES_MAX: usize = 24 << 10;
    let mut names = Vec::new();
    for parsed in trusted.iter().filter_map(|der| parse(der).ok()) {
        let name = if is_authority(&parsed) { parsed.subject() } else { parsed.issuer() };
        names.push(name.as_raw().to_vec());
    }
    names.sort();
    names.dedup();
    if names.iter().map(Vec::len).sum::<usize>() > BYTES_MAX {
        return Vec::new();
    }
    names.into_iter().map(DistinguishedName::from).collect()
}

fn load_identity(store: CertificateStore) -> Result<(Arc<CertifiedKey>, String), TlsConfigError> {
    let key = store
        .identity()
        .map_err(|source| CertificateStoreError::Content { origin: store.origin.clone(), source })?;
    match validity_error(&parse(&key.cert[0])?) {
        Some(reason) => Err(TlsConfigError::OutsideValidity {
            origin: store.origin,
            certificate: describe_certificate(&key.cert[0]),
            reason,
        }),
        None => Ok((Arc::new(key), store.origin)),
    }
}

fn versions(
    settings: ListenerSettings<'_>,
) -> Result<Vec<&'static SupportedProtocolVersion>, TlsConfigError> {
    let enabled = settings.text("ssl.enabled.protocols");
    let is_enabled = |name| {
        enabled.is_none_or(|enabled| split_list(enabled).any(|entry| entry.eq_ignore_ascii_case(name)))
    };
    let versions = Vec::from_iter(
        [("TLSv1.3", &TLS13), ("TLSv1.2", &TLS12)]
            .into_iter()
            .filter_map(|(name, version)| is_enabled(name).then_some(version)),
    );
    if versions.is_empty() { Err(TlsConfigError::NoProtocolVersion) } else { Ok(versions) }
}

fn provider(
    settings: ListenerSettings<'_>,
    versions: &[&SupportedProtocolVersion],
) -> Result<CryptoProvider, TlsConfigError> {
    let name =
        |suite: &SupportedCipherSuite| suite.suite().as_str().unwrap_or_default().replace("TLS13_", "TLS_");
    let mut provider = crate::crypto_provider();
    let suites = &mut provider.cipher_suites;
    suites.retain(|suite| versions.contains(&suite.version()));
    // Prefer AES-128, which is the fastest on CPUs with AES instructions.
    suites.sort_by_key(|suite| !name(suite).contains("AES_128"));
    if let Some(configured) = settings.text("ssl.cipher.suites") {
        let known = std::mem::take(suites);
        suites.extend(
            split_list(configured).filter_map(|entry| known.iter().find(|suite| name(suite) == entry)),
        );
        if suites.is_empty() {
            return Err(TlsConfigError::NoCipherSuite { supported: known.iter().map(name).collect() });
        }
    }
    Ok(provider)
}

/// Holds a [`TlsContext`] that can be reloaded when its files or settings change. Existing connections continue
/// with the context that they started with. The vector holds the setting values and file contents from which
/// the context was loaded, to detect changes.
#[derive(Debug)]
pub struct ReloadableTls(Mutex<(Arc<TlsContext>, Vec<Option<Secret>>)>);

impl ReloadableTls {
    /// Loads the initial TLS context with [`TlsContext::load`], and remembers its inputs to detect later
    /// changes.
    pub fn load(settings: ListenerSettings<'_>, role: TlsRole) -> Result<Self, TlsConfigError> {
        let sources = sources(settings, &role);
        Ok(Self(Mutex::new((TlsContext::load(settings, role)?, sources))))
    }

    /// Returns the TLS context to use for a new connection.
    pub fn current(&self) -> Arc<TlsContext> {
        self.0.lock().0.clone()
    }

    /// Reloads the TLS context if a setting or a store file has changed, and returns whether it did. On error, or if
    /// `check` rejects the new context, the previous one remains in use. Blocks.
    pub fn reload_if_changed<E: From<TlsConfigError>>(
        &self,
        settings: ListenerSettings<'_>,
        check: impl FnOnce(&TlsContext) -> Result<(), E>,
    ) -> Result<bool, E> {
        let sources = sources(settings, &self.current().role);
        if self.0.lock().1 == sources {
            return Ok(false);
        }
        let reloaded = TlsContext::load(settings, self.current().role.clone())?;
        check(&reloaded)?;
        *self.0.lock() = (reloaded, sources);
        Ok(true)
    }
}

/// Returns all setting values and file contents from which a TLS context is loaded, for change detection.
/// Contents are compared because copies and links may preserve a file's modification time.
fn sources(settings: ListenerSettings<'_>, role: &TlsRole) -> Vec<Option<Secret>> {
    let mut sources = listener_sources(settings);
    if let TlsRole::TrustingAs(listener) = role {
        sources.extend(listener_sources(settings.for_listener(listener)));
    }
    sources
}

fn listener_sources(settings: ListenerSettings<'_>) -> Vec<Option<Secret>> {
    let names = highwater_core::config::BROKER
        .definitions()
        .map(|definition| definition.name)
        .filter(|name| name.starts_with("ssl."));
    let source = |name: &str| match settings.text(name)? {
        path if name.ends_with(".location") => Some(Secret(crate::read_store(path).unwrap_or_default())),
        text => Some(text.into()),
    };
    names.map(source).collect()
}
