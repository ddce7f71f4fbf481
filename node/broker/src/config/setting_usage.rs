//! Determines which security settings a node's ports read, so that the node can report all others.
//!
//! A setting counts as ineffective unless a port in this module claims it. A new setting therefore causes a
//! warning until it is listed here.

use super::peer_access::controller_listener;
use super::security::JAAS_FILE;
use super::{ADMIN_LISTENER, EnforcementLevel, HttpAccess, NodeConfig, PortKind, SaslSource};
use highwater_core::config::{BROKER, ConfigLayers, ConfigMap, LISTENER_LIMITS, SupportLevel};
use highwater_core::security::sasl::{BoundUsers, Mechanism};
use highwater_core::security::{ClientAuth, ListenerSettings, is_per_listener, jaas};
use highwater_core::sorted::{SortedMap, SortedSet};

const CLIENT_AUTH: &str = "ssl.client.auth";
const MAPPING_RULES: &str = "ssl.principal.mapping.rules";
const JAAS_CONFIG: &str = "sasl.jaas.config";
const EXPECTED_ISSUER: &str = "sasl.oauthbearer.expected.issuer";
const ALLOW_UNVERIFIED_ISSUER: &str = "sasl.oauthbearer.allow.unverified.issuer";
const KEY_SOURCES: &[&str] = &["ssl.keystore.location", "ssl.keystore.key", "ssl.keystore.certificate.chain"];
const TRUST_SOURCES: &[&str] = &["ssl.truststore.location", "ssl.truststore.certificates"];

/// The settings of a listener's token validator.
pub(super) const OAUTH_SETTINGS: &[&str] = &[
    "sasl.oauthbearer.allow.unverified.audience",
    ALLOW_UNVERIFIED_ISSUER,
    "sasl.oauthbearer.clock.skew.seconds",
    "sasl.oauthbearer.expected.audience",
    EXPECTED_ISSUER,
    "sasl.oauthbearer.jwks.endpoint.refresh.ms",
    "sasl.oauthbearer.jwks.endpoint.url",
    "sasl.oauthbearer.sub.claim.name",
];

/// The ports of a node that read `ssl` and `sasl` settings.
#[derive(Clone, Debug, Default)]
pub struct SettingUsage {
    ports: Vec<SecuredPort>,
}

#[derive(Clone, Debug)]
struct SecuredPort {
    kind: PortKind,
    /// The listener name under which the port looks up its settings.
    listener: String,
    has_tls: bool,
    /// Whether the port verifies passwords or tokens against its own settings.
    has_sasl: bool,
    /// The rules of an HTTP port that authenticates users.
    http: Option<HttpAccess>,
}

/// The full names of the configured settings that at least one port reads.
#[derive(Default)]
struct UsedSettings(SortedSet<String>);

impl SettingUsage {
    /// Lists the enabled ports of a node.
    pub fn from_config(config: &NodeConfig) -> Self {
        let access = &config.access;
        let ports = access.rows.iter().filter_map(|row| {
            let mut port = SecuredPort {
                kind: row.port.clone(),
                listener: ADMIN_LISTENER.to_owned(),
                has_tls: row.has_tls,
                has_sasl: false,
                http: None,
            };
            match &row.port {
                PortKind::Clients(name) => {
                    port.listener.clone_from(name);
                    port.has_sasl =
                        ListenerSettings::from_static_config(&config.fixed, name).protocol().has_sasl;
                }
                PortKind::Nodes => {
                    port.listener.clone_from(&access.nodes.tls_listener);
                    port.has_tls = access.nodes.tls != EnforcementLevel::None;
                    port.has_sasl = access.nodes.login == EnforcementLevel::Required;
                }
                PortKind::WebUi => port.http.clone_from(&access.ui_users),
                PortKind::Schemas => port.http = Some(access.schemas.clone()),
                PortKind::Http => port.http = Some(access.http.clone()),
                PortKind::Metrics => return None,
            }
            if let Some(http) = &port.http {
                http.port.clone_into(&mut port.listener);
                port.has_sasl = http.sasl.is_own();
            }
            Some(port)
        });
        Self { ports: ports.collect() }
    }

    pub(crate) fn http_port(&self) -> Option<&HttpAccess> {
        self.ports.iter().find(|port| port.kind == PortKind::Http)?.http.as_ref()
    }

    /// Returns a warning for each HTTPS port at which a certificate replaces a password.
    pub(super) fn certificate_warnings(&self, common: ListenerSettings<'_>) -> Vec<String> {
        let ports = self.ports.iter().filter(|port| port.has_tls).filter_map(|port| port.http.as_ref());
        ports.filter_map(|access| access.certificate_warning(common.for_listener(access.port))).collect()
    }

    /// Returns the names of the listeners and HTTP ports that need a token validator.
    pub fn oauth_listeners(&self, fixed: &ConfigMap) -> impl Iterator<Item = &str> {
        self.ports.iter().filter(|port| port.has_oauth(fixed)).map(|port| port.listener.as_str())
    }

    /// Returns an error for each port that would accept tokens of any issuer without the operator's confirmation. A
    /// provider may sign the tokens of all its tenants with the same keys.
    pub(super) fn unverified_issuers(&self, fixed: &ConfigMap) -> impl Iterator<Item = String> {
        let ports = self.ports.iter().filter(|port| {
            let settings = ListenerSettings::from_static_config(fixed, &port.listener)
                .with_mechanism(Mechanism::OAuthBearer);
            port.has_oauth(fixed)
                && settings.text(EXPECTED_ISSUER).is_none()
                && settings.text(ALLOW_UNVERIFIED_ISSUER) != Some("true")
        });
        ports.map(|port| format!("{} would accept OAuth tokens of any issuer: set {EXPECTED_ISSUER}, or {ALLOW_UNVERIFIED_ISSUER}=true", port.kind))
    }

    /// Returns warnings about the static security settings that have no effect. Omits those that Highwater does
    /// not implement, which the loader reports.
    pub(super) fn static_warnings(&self, config: &NodeConfig) -> Vec<String> {
        let mut used = self.used_settings(ListenerSettings::from_static_config(&config.fixed, ""));
        used.add_peer_login(config);
        let implemented = config.origins.keys().filter(|name| {
            BROKER.definition(name).is_some_and(|definition| definition.class == SupportLevel::Implemented)
        });
        self.warnings(implemented, &used)
    }

    /// Returns warnings about the dynamic security settings that have no effect or widen access.
    pub(crate) fn dynamic_warnings(&self, layers: ConfigLayers<'_>) -> Vec<String> {
        let used = self.used_settings(ListenerSettings::new(layers, ""));
        let at_startup =
            self.certificate_warnings(ListenerSettings::from_static_config(layers.static_config, ""));
        let mut warnings = self.certificate_warnings(ListenerSettings::new(layers, ""));
        warnings.retain(|warning| !at_startup.contains(warning));
        warnings.extend(self.warnings(layers.dynamic.keys().chain(layers.dynamic_default.keys()), &used));
        warnings
    }

    fn used_settings(&self, common: ListenerSettings<'_>) -> UsedSettings {
        let mut used = UsedSettings::default();
        let has_clients = self.ports.iter().any(SecuredPort::is_client_listener);
        for port in &self.ports {
            let settings = common.for_listener(&port.listener);
            if port.has_tls {
                used.add_server_tls(settings);
            }
            match port.kind {
                PortKind::Nodes if port.has_tls => {
                    used.add_peer_tls(port, settings);
                    // Nodes ignore this setting, so it holds only if it matches what they do. On a broker, the
                    // common setting is meant for clients.
                    let actual = if port.has_sasl { "none" } else { "required" };
                    if settings.text(CLIENT_AUTH) == Some(actual)
                        && (settings.has_override(CLIENT_AUTH) || !has_clients)
                    {
                        used.add(settings, &[CLIENT_AUTH]);
                    }
                }
                PortKind::Nodes => {}
                _ => {
                    used.add_client_certificates(port, settings);
                    used.add_sasl(port, settings);
                }
            }
        }
        used
    }

    /// Returns one warning for each reason, which lists the settings that it applies to.
    fn warnings<'a>(&self, names: impl Iterator<Item = &'a String>, used: &UsedSettings) -> Vec<String> {
        let mut by_reason: SortedMap<String, Vec<&str>> = SortedMap::new();
        for name in names.filter(|name| !used.0.contains(*name)) {
            if let Some(reason) = self.unused_reason(name) {
                by_reason.entry(reason).or_default().push(name);
            }
        }
        let warnings = by_reason.into_iter().map(|(reason, names)| {
            let verb = if names.len() == 1 { "has" } else { "have" };
            format!("{} {verb} no effect: {reason}", names.join(", "))
        });
        warnings.collect()
    }

    /// Explains why no port reads the setting `name`. Returns `None` if this module does not track the setting.
    fn unused_reason(&self, name: &str) -> Option<String> {
        let definition = BROKER.definition(name)?;
        let setting = definition.name;
        let listener = name.strip_prefix("listener.name.").and_then(|rest| rest.split('.').next());
        let port =
            listener.and_then(|name| self.ports.iter().find(|port| port.listener.eq_ignore_ascii_case(name)));
        if listener.is_some() && LISTENER_LIMITS.contains(&setting) {
            let is_limited = port.is_some_and(SecuredPort::is_client_listener);
            return (!is_limited)
                .then(|| "only listeners for Kafka clients have their own connection limits".to_owned());
        }
        if !is_per_listener(setting) && ![JAAS_FILE, BoundUsers::SETTING].contains(&name) {
            return None;
        }
        let is_tls = setting.starts_with("ssl.");
        let has_feature = |port: &SecuredPort| if is_tls { port.has_tls } else { port.has_sasl };
        Some(match (listener, port) {
            _ if definition.class != SupportLevel::Implemented => {
                "not implemented in this release".to_owned()
            }
            (Some(listener), None) => {
                format!("no enabled port of this node reads such settings under the listener name {listener}")
            }
            (_, Some(port)) if !has_feature(port) && is_tls => port.tls_advice(),
            (_, Some(port)) if !has_feature(port) => port.sasl_advice(),
            _ if self.ports.iter().any(has_feature) => {
                format!("{}, unless a more specific setting replaces it", applicability(setting))
            }
            _ if is_tls => "no port uses TLS; see `listeners` and highwater.http.tls".to_owned(),
            _ if self.ports.iter().any(SecuredPort::has_invalid_sasl) => {
                "no port has complete SASL settings".to_owned()
            }
            _ => {
                "no port uses SASL; see `listeners` and listener.name.http.sasl.enabled.mechanisms".to_owned()
            }
        })
    }
}

/// Describes the ports to which a setting applies.
fn applicability(setting: &str) -> &'static str {
    match setting {
        CLIENT_AUTH => {
            "this applies to SSL listeners, and with a listener prefix to SASL_SSL listeners and HTTPS ports"
        }
        MAPPING_RULES => "this applies where a client certificate identifies the user",
        JAAS_CONFIG | JAAS_FILE => "this applies to enabled mechanisms, and its users only to PLAIN",
        "ssl.endpoint.identification.algorithm" => "this applies to TLS between nodes",
        _ if setting.starts_with("ssl.truststore.") => {
            "this applies where ssl.client.auth requests certificates"
        }
        _ if setting.starts_with("ssl.") => "this applies to ports with TLS, without a mechanism in its name",
        _ if setting.starts_with("sasl.mechanism.") => {
            "this applies at startup, without a prefix, to SASL between nodes"
        }
        _ if setting.contains("oauth") => {
            "this applies where sasl.enabled.mechanisms offers OAUTHBEARER to clients"
        }
        _ => "this applies to SASL listeners for Kafka clients",
    }
}

impl SecuredPort {
    const fn is_client_listener(&self) -> bool {
        matches!(self.kind, PortKind::Clients(_))
    }

    fn has_oauth(&self, fixed: &ConfigMap) -> bool {
        let mut mechanisms = ListenerSettings::from_static_config(fixed, &self.listener).mechanisms();
        self.has_sasl
            && self.kind != PortKind::Nodes
            && mechanisms.any(|mechanism| mechanism == Mechanism::OAuthBearer)
    }

    fn tls_advice(&self) -> String {
        let remedy = match self.kind {
            PortKind::Clients(_) => "give it the protocol SSL or SASL_SSL".to_owned(),
            PortKind::Nodes => "set highwater.peer.tls".to_owned(),
            _ => format!("set highwater.{}.tls=true", self.listener.to_ascii_lowercase()),
        };
        format!("{} has no TLS; {remedy}", self.kind)
    }

    fn has_invalid_sasl(&self) -> bool {
        self.http.as_ref().is_some_and(|access| matches!(access.sasl, SaslSource::Invalid(_)))
    }

    fn sasl_advice(&self) -> String {
        if self.has_invalid_sasl() {
            return format!("the SASL settings of {} are incomplete", self.kind);
        }
        let remedy = match self.kind {
            PortKind::Clients(_) => "give it the protocol SASL_SSL or SASL_PLAINTEXT".to_owned(),
            PortKind::Nodes => "see highwater.peer.login".to_owned(),
            PortKind::WebUi | PortKind::Metrics => "its users are those of the client listeners".to_owned(),
            PortKind::Schemas | PortKind::Http => format!(
                "start the node with listener.name.{}.sasl.enabled.mechanisms and the settings of each mechanism",
                self.listener.to_ascii_lowercase()
            ),
        };
        format!("{} has no SASL of its own; {remedy}", self.kind)
    }
}

impl UsedSettings {
    fn add(&mut self, settings: ListenerSettings<'_>, names: &[&str]) {
        for (full_name, _) in names.iter().filter_map(|name| settings.find(name)) {
            self.0.insert(full_name.to_owned());
        }
    }

    /// Adds the sources of a key store or trust store. Any source of the listener replaces all common ones.
    fn add_store(&mut self, settings: ListenerSettings<'_>, sources: &[&str]) {
        let has_own_store =
            sources.iter().any(|name| settings.has_override(name) && settings.text(name).is_some());
        for name in sources.iter().filter(|name| !has_own_store || settings.has_override(name)) {
            self.add(settings, &[name]);
        }
    }

    fn add_trust_store(&mut self, settings: ListenerSettings<'_>) {
        self.add_store(settings, TRUST_SOURCES);
        self.add(settings, &["ssl.truststore.password", "ssl.truststore.type"]);
    }

    fn add_server_tls(&mut self, settings: ListenerSettings<'_>) {
        self.add_store(settings, KEY_SOURCES);
        self.add(settings, &["ssl.keystore.password", "ssl.keystore.type", "ssl.key.password"]);
        self.add(settings, &["ssl.cipher.suites", "ssl.enabled.protocols"]);
    }

    fn add_peer_tls(&mut self, port: &SecuredPort, settings: ListenerSettings<'_>) {
        self.add_trust_store(settings);
        self.add(settings, &["ssl.endpoint.identification.algorithm"]);
        if !port.has_sasl && TRUST_SOURCES.iter().any(|name| settings.text(name).is_some()) {
            self.add(settings, &[MAPPING_RULES]);
        }
    }

    fn add_client_certificates(&mut self, port: &SecuredPort, settings: ListenerSettings<'_>) {
        if !port.has_tls {
            return;
        }
        let requests_certificates = settings.client_auth() != ClientAuth::None;
        if requests_certificates || settings.text(CLIENT_AUTH) == Some("none") {
            self.add(settings, &[CLIENT_AUTH]);
        }
        let trust_settings = match port.http.as_ref().and_then(|http| http.trust_store_listener.as_deref()) {
            Some(listener) => settings.for_listener(listener),
            None if requests_certificates => settings,
            None => return,
        };
        self.add_trust_store(trust_settings);
        let identifies_users = match &port.http {
            Some(http) => http.auth_methods(settings).accepts_certificate,
            None => port.is_client_listener() && !port.has_sasl,
        };
        if identifies_users {
            self.add(settings, &[MAPPING_RULES]);
        }
    }

    fn add_sasl(&mut self, port: &SecuredPort, settings: ListenerSettings<'_>) {
        const FAILURE_DELAY: &str = "connection.failed.authentication.delay.ms";
        if !port.has_sasl {
            return;
        }
        self.add(settings, &["sasl.enabled.mechanisms", JAAS_FILE, FAILURE_DELAY]);
        for mechanism in settings.mechanisms() {
            let specific = settings.with_mechanism(mechanism);
            if port.is_client_listener() {
                self.add(settings, &["sasl.server.max.receive.size"]);
                self.add(specific, &["connections.max.reauth.ms", FAILURE_DELAY]);
            }
            if mechanism == Mechanism::OAuthBearer {
                self.add(specific, OAUTH_SETTINGS);
                self.add(specific, &[BoundUsers::SETTING]);
            }
            // Kafka requires an entry for every mechanism, but only PLAIN takes its users from there.
            let options = jaas::options(specific.text(JAAS_CONFIG).unwrap_or_default()).unwrap_or_default();
            if mechanism == Mechanism::Plain || !options.keys().any(|option| option.starts_with("user_")) {
                self.add(specific, &[JAAS_CONFIG]);
            }
        }
    }

    /// Adds the settings of SASL between nodes, which a node reads only at startup.
    fn add_peer_login(&mut self, config: &NodeConfig) {
        let access = &config.access.nodes;
        if access.login == EnforcementLevel::None {
            return;
        }
        let settings = ListenerSettings::from_static_config(&config.fixed, &access.login_listener);
        for mechanism in Mechanism::ALL {
            self.add(settings.with_mechanism(mechanism), &[JAAS_CONFIG, JAAS_FILE]);
        }
        let mechanism_setting = match controller_listener(&config.fixed) {
            Some(listener) if listener.name == access.login_listener => "sasl.mechanism.controller.protocol",
            _ => "sasl.mechanism.inter.broker.protocol",
        };
        self.0.insert(mechanism_setting.to_owned());
    }
}
