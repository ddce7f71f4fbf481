//! The listener access table, which states for each of a node's ports who may connect and with which
//! permissions.
//!
//! The table is derived once, at startup. The client listeners, the peer listener and the web UI take their
//! authentication requirements from it. The log, `config explain` and the web UI display it.

use super::peer_access::{EnforcementLevel, LOGIN, PeerAccess, TLS};
use super::{AdminListener, HostPort, HttpAccess, NodeConfig};
use highwater_core::config::ConfigMap;
use highwater_core::security::{
    ANONYMOUS, AclSubject, Acls, Authorizer, ClientAuth, ListenerSettings, Operation, Resource,
    SecurityProtocol,
};
use serde::Serialize;
use std::fmt;
use std::net::Ipv4Addr;

/// The service that one of the node's ports provides. Its serialized names identify the rows in JSON, and are
/// stable across releases.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PortKind {
    /// The client listener with this name.
    Clients(String),
    /// The peer listener, to which other nodes connect.
    Nodes,
    /// The web UI, on the admin port.
    WebUi,
    /// Metrics and health checks, which share the admin port with the web UI.
    Metrics,
    /// The schema registry.
    Schemas,
    /// The HTTP port for producing and consuming records.
    Http,
}

impl fmt::Display for PortKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Clients(name) => write!(f, "listener {name}"),
            Self::Nodes => f.write_str("the listener for nodes"),
            Self::WebUi => f.write_str("the web UI"),
            Self::Metrics => f.write_str("metrics and health"),
            Self::Schemas => f.write_str("the schema registry"),
            Self::Http => f.write_str("the HTTP port"),
        }
    }
}

impl Serialize for PortKind {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            // Programs select a row by this value, so it must stay as released.
            Self::WebUi => serializer.serialize_str("the page"),
            _ => serializer.collect_str(self),
        }
    }
}

/// One row of the [`ListenerAccessTable`]: who may connect to one of the node's ports, and with which
/// permissions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PortAccess {
    /// The service that the port provides.
    pub port: PortKind,
    /// The port's address, for display: the configured address, until `set_bound_address` replaces it with the
    /// address that was actually bound.
    pub address: String,
    /// Whether all connections to the port use TLS. `false` for a peer listener that accepts TLS but does not
    /// require it.
    pub has_tls: bool,
    /// A human-readable description of who may connect.
    #[serde(rename = "who")]
    pub allowed_callers: String,
    /// A human-readable description of what connected callers may do.
    #[serde(rename = "rights")]
    pub permissions: &'static str,
    /// Whether the settings let a caller without a password or certificate read records through this port.
    /// Access that only an explicit ACL grants does not count.
    pub is_open: bool,
}

impl fmt::Display for PortAccess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { port, address, allowed_callers, permissions, .. } = self;
        let tls = if self.has_tls { "with" } else { "without" };
        write!(f, "{port} at {address}, {tls} TLS: {allowed_callers}; permissions: {permissions}")
    }
}

/// The authentication requirements and permissions of all of a node's ports, derived from its configuration at
/// startup.
#[derive(Clone, Debug, Default)]
pub struct ListenerAccessTable {
    /// One row for each enabled port, for display and warnings.
    pub rows: Vec<PortAccess>,
    /// The TLS and authentication requirements of the peer listener.
    pub nodes: PeerAccess,
    /// Whether the web UI denies access without a password, even to connections from the local machine.
    pub ui_needs_password: bool,
    /// How the cluster's users can log in to the web UI; `None` if none of them can.
    pub ui_users: Option<HttpAccess>,
    /// The authentication rules of the schema registry's port.
    pub schemas: HttpAccess,
    /// The authentication rules of the HTTP port for records.
    pub http: HttpAccess,
    /// Whether a client listener or HTTP port requires authentication, or ACLs are enabled. If so, ports that
    /// allow anonymous access cause a warning.
    has_client_restrictions: bool,
    /// Whether a client listener requires authentication, and no other one is open. A dedicated controller has no such
    /// listeners, so its ACLs decide.
    pub(super) must_clients_authenticate: bool,
}

/// The listener name under which the schema registry's port looks up its `ssl` and `sasl` settings.
pub const SCHEMAS_LISTENER: &str = "SCHEMAS";
/// The listener name under which the admin port looks up its `ssl` settings.
pub const ADMIN_LISTENER: &str = "ADMIN";
/// The listener name under which the HTTP port for records looks up its `ssl` and `sasl` settings.
pub const HTTP_LISTENER: &str = "HTTP";

const EVERYTHING: &str = "everything";

impl ListenerAccessTable {
    /// Derives each port's authentication requirements and permissions from the node's configuration. Ignores
    /// `config.access`, in which the caller stores the result.
    pub(super) fn from_config(config: &NodeConfig) -> Self {
        let fixed = &config.fixed;
        let has_acls = Authorizer::from_config(fixed).is_some();
        let nodes = PeerAccess::from_config(fixed, config.roles);
        let mut rows = Vec::new();
        let mut authenticating_listeners = 0;
        for listener in &config.listeners {
            let required_credentials =
                describe_required_credentials(ListenerSettings::from_static_config(fixed, &listener.name));
            authenticating_listeners += usize::from(required_credentials.is_some());
            rows.push(client_row(fixed, listener, required_credentials));
        }
        let ui_needs_password = if config.listeners.is_empty() {
            // A controller has no clients, but its web UI can read every record from the brokers, with a node's
            // permissions.
            has_acls || nodes.has_any_security()
        } else {
            has_acls || authenticating_listeners == config.listeners.len()
        };
        let must_clients_authenticate = if config.listeners.is_empty() {
            !can_anonymous_read(fixed)
        } else {
            authenticating_listeners > 0 && !rows.iter().any(|row| row.is_open)
        };
        rows.push(peer_row(config, &nodes));
        let names = Vec::from_iter(config.listeners.iter().map(|listener| listener.name.clone()));
        let ui_users = if authenticating_listeners > 0 { ui_users(fixed, names.clone()) } else { None };
        rows.extend(admin_rows(config, ui_needs_password, ui_users.as_ref()));
        let schemas = HttpAccess::from_config(fixed, SCHEMAS_LISTENER, names.clone());
        if let Some(address) = &config.schemas {
            rows.push(http_row(fixed, PortKind::Schemas, address, &schemas, "highwater.schemas.tls"));
        }
        let http = HttpAccess::from_config(fixed, HTTP_LISTENER, names);
        if let Some(address) = &config.http {
            rows.push(http_row(fixed, PortKind::Http, address, &http, "highwater.http.tls"));
        }
        let has_http_login =
            (config.schemas.is_some() && schemas.needs_login) || (config.http.is_some() && http.needs_login);
        Self {
            rows,
            nodes,
            ui_needs_password,
            ui_users,
            schemas,
            http,
            has_client_restrictions: has_acls || authenticating_listeners > 0 || has_http_login,
            must_clients_authenticate,
        }
    }

    /// Returns the row for `port`, or `None` if that port is disabled.
    pub fn row(&self, port: &PortKind) -> Option<&PortAccess> {
        self.rows.iter().find(|access_row| access_row.port == *port)
    }

    /// Records the address that a port was actually bound to, for display. Does nothing if the port is
    /// disabled.
    pub fn set_bound_address(&mut self, port: &PortKind, address: impl fmt::Display) {
        if let Some(access_row) = self.rows.iter_mut().find(|access_row| access_row.port == *port) {
            access_row.address = address.to_string();
        }
    }

    /// Returns one warning that lists all ports that give unauthenticated callers more access than the other
    /// settings suggest, with advice on securing them. `None` if there are no such ports.
    pub fn warning(&self) -> Option<String> {
        let mut open = Vec::new();
        for access_row in self.rows.iter().filter(|access_row| access_row.is_open) {
            let is_partly_secured = access_row.port == PortKind::Nodes && self.nodes.has_any_security();
            if self.has_client_restrictions || is_partly_secured {
                open.push(format!("{} ({})", access_row.port, securing_advice(&access_row.port)));
            }
        }
        if self.has_client_restrictions && self.nodes.controller_protocol == Some(SecurityProtocol::default())
        {
            open.push(format!(
                "the controllers, if they use plaintext (set {TLS}=required or {LOGIN}=required on all nodes)"
            ));
        }
        if open.is_empty() {
            return None;
        }
        Some(format!("unauthenticated clients can access {}", open.join(", and ")))
    }
}

fn securing_advice(port: &PortKind) -> String {
    match port {
        PortKind::Clients(_) => {
            format!(
                "enable SASL, set ssl.client.auth=required, or use ACLs that give {ANONYMOUS} no permissions"
            )
        }
        PortKind::Nodes => {
            format!("every connection has full access: set {TLS}=required or {LOGIN}=required")
        }
        PortKind::WebUi | PortKind::Metrics => "set highwater.admin.password".to_owned(),
        PortKind::Schemas | PortKind::Http => {
            format!("enable SASL on a client listener, or use ACLs that give {ANONYMOUS} no permissions")
        }
    }
}

/// Describes the credentials that every client of a listener must present. `None` if the listener requires no
/// authentication.
fn describe_required_credentials(settings: ListenerSettings<'_>) -> Option<String> {
    let protocol = settings.protocol();
    let needs_certificate = protocol.has_tls && settings.client_auth() == ClientAuth::Required;
    let mechanisms = Vec::from_iter(settings.mechanisms().map(|mechanism| mechanism.name())).join(", ");
    match (protocol.has_sasl, needs_certificate) {
        (true, true) => {
            Some(format!("clients with a trusted certificate and SASL credentials ({mechanisms})"))
        }
        (true, false) => Some(format!("clients with SASL credentials ({mechanisms})")),
        (false, true) => Some("clients with a trusted certificate".to_owned()),
        (false, false) => None,
    }
}

fn client_row(
    fixed: &ConfigMap,
    listener: &super::Listener,
    required_credentials: Option<String>,
) -> PortAccess {
    let has_tls = ListenerSettings::from_static_config(fixed, &listener.name).protocol().has_tls;
    acl_governed_row(
        fixed,
        PortKind::Clients(listener.name.clone()),
        listener.bind.to_string(),
        has_tls,
        required_credentials,
    )
}

fn http_row(
    fixed: &ConfigMap,
    port: PortKind,
    address: &HostPort,
    access: &HttpAccess,
    tls_setting: &str,
) -> PortAccess {
    let has_tls = fixed.get(tls_setting).is_some_and(|value| value == "true");
    let settings = ListenerSettings::from_static_config(fixed, access.port);
    let methods = access.auth_methods(settings);
    let needs_certificate = has_tls && settings.client_auth() == ClientAuth::Required;
    let required_credentials = if needs_certificate && methods.accepts_certificate {
        Some("clients with a trusted certificate".to_owned())
    } else if !access.needs_login {
        None
    } else if methods.is_empty() {
        Some(access.locked_out_description())
    } else if has_tls {
        Some(format!("broker users with {}", methods.description(settings)))
    } else if methods.credentials.is_empty() {
        Some(format!("nobody, until {tls_setting}=true enables client certificates"))
    } else {
        Some(format!("broker users with {}", methods.secrets(settings).join(" or ")))
    };
    acl_governed_row(fixed, port, address.to_string(), has_tls, required_credentials)
}

/// Describes who may connect to a client listener or HTTP port, where the ACLs decide each user's permissions.
/// `required_credentials` is `None` if the port accepts anonymous clients.
fn acl_governed_row(
    fixed: &ConfigMap,
    port: PortKind,
    address: String,
    has_tls: bool,
    required_credentials: Option<String>,
) -> PortAccess {
    let authorizer = Authorizer::from_config(fixed);
    let permissions = match &authorizer {
        None => EVERYTHING,
        Some(authorizer) if required_credentials.is_none() && authorizer.is_super_user(ANONYMOUS) => {
            EVERYTHING
        }
        Some(authorizer) if authorizer.allow_if_no_acl() => {
            "set by ACLs, with full access to resources without ACLs"
        }
        Some(_) => "set by ACLs",
    };
    PortAccess {
        port,
        address,
        has_tls,
        is_open: required_credentials.is_none() && can_anonymous_read(fixed),
        allowed_callers: required_credentials
            .unwrap_or_else(|| format!("any unauthenticated client, as {ANONYMOUS}")),
        permissions,
    }
}

/// Whether an anonymous client may read a topic that has no ACLs.
fn can_anonymous_read(fixed: &ConfigMap) -> bool {
    let anonymous = AclSubject { principal: ANONYMOUS, host: Ipv4Addr::UNSPECIFIED.into() };
    Authorizer::from_config(fixed).is_none_or(|authorizer| {
        authorizer.decide(&Acls::default(), anonymous, Operation::Read, Resource::topic("any")).is_allowed()
    })
}

fn peer_row(config: &NodeConfig, nodes: &PeerAccess) -> PortAccess {
    let allowed_callers = match (nodes.login, &nodes.account, nodes.tls) {
        (EnforcementLevel::Required, Some(account), _) => {
            format!("nodes that authenticate as {} or as a super user", account.user)
        }
        (EnforcementLevel::Required, None, _) => {
            "no other node, since the JAAS settings have no username and password".to_owned()
        }
        (_, _, EnforcementLevel::Required) if Authorizer::from_config(&config.fixed).is_some() => {
            "nodes whose certificate has this node's subject or names a super user".to_owned()
        }
        (_, _, EnforcementLevel::Required) => {
            "nodes whose certificate has this node's subject, names a super user or lists a controller's host"
                .to_owned()
        }
        _ => "any unauthenticated client".to_owned(),
    };
    PortAccess {
        port: PortKind::Nodes,
        address: config.peer.to_string(),
        has_tls: nodes.tls == EnforcementLevel::Required,
        allowed_callers,
        permissions: EVERYTHING,
        is_open: !nodes.requires_authentication(),
    }
}

fn admin_has_tls(fixed: &ConfigMap) -> bool {
    fixed.get("highwater.admin.tls").is_some_and(|value| value == "true")
}

fn ui_users(fixed: &ConfigMap, listeners: Vec<String>) -> Option<HttpAccess> {
    // Health probes share this port, and a certificate request could fail their handshakes. So the port
    // requests client certificates only if its own `ssl.client.auth` enables that.
    let access = HttpAccess { port: ADMIN_LISTENER, needs_login: true, listeners, ..HttpAccess::default() };
    let methods = access.auth_methods(ListenerSettings::from_static_config(fixed, ADMIN_LISTENER));
    let has_login_method =
        !methods.credentials.is_empty() || (admin_has_tls(fixed) && methods.uses_certificates());
    has_login_method.then_some(access)
}

fn admin_rows(config: &NodeConfig, ui_needs_password: bool, users: Option<&HttpAccess>) -> Vec<PortAccess> {
    let (address, is_local) = match &config.admin {
        AdminListener::None => return Vec::new(),
        AdminListener::Default => ("127.0.0.1".to_owned(), true),
        AdminListener::At(bind_address) => (bind_address.to_string(), bind_address.is_loopback()),
    };
    let has_password = config.admin_password.is_some();
    let is_open = !has_password && !ui_needs_password && is_local;
    let allowed_callers = match (has_password, is_open) {
        (true, _) => "clients with highwater.admin.password",
        (false, true) => "unauthenticated clients on this machine",
        (false, false) => "nobody, until highwater.admin.password is set",
    };
    let (allowed_callers, permissions) = match (users, config.admin_may_write) {
        (None, false) => (allowed_callers.to_owned(), "read every record"),
        (None, true) => {
            (allowed_callers.to_owned(), "read and send records, and change topics, groups and schemas")
        }
        (Some(_), _) if !has_password && !is_open => {
            ("broker users".to_owned(), "the same as on the client listeners")
        }
        (Some(_), false) => (
            format!("{allowed_callers}, and broker users"),
            "read every record; broker users have their own permissions",
        ),
        (Some(_), true) => (
            format!("{allowed_callers}, and broker users"),
            "read and send records, and change topics, groups and schemas; broker users have their own permissions",
        ),
    };
    let web_ui = PortAccess {
        port: PortKind::WebUi,
        address,
        has_tls: admin_has_tls(&config.fixed),
        allowed_callers,
        permissions,
        is_open,
    };
    let metrics = PortAccess {
        port: PortKind::Metrics,
        allowed_callers: "any unauthenticated client".to_owned(),
        permissions: "read metrics, including topic and group names",
        is_open: false,
        ..web_ui.clone()
    };
    vec![web_ui, metrics]
}

#[cfg(test)]
mod tests;
