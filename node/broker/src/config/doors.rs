//! The listener access table, which states for each of a node's ports who may connect and with which
//! permissions.
//!
//! The table is derived once, at startup. The client listeners, the peer listener and the web UI take their
//! authentication requirements from it. The log, `config explain` and the web UI display it.

use super::node_door::{Demand, LOGIN, NodeDoor, TLS};
use super::{AdminListener, HostPort, HttpAccess, NodeConfig};
use highwater_core::config::ConfigMap;
use highwater_core::security::{
    ANONYMOUS, Acls, Authorizer, ClientAuth, ListenerSettings, Operation, Resource, SecurityProtocol, Subject,
};
use serde::Serialize;
use std::fmt;
use std::net::Ipv4Addr;

/// The service that one of the node's ports provides.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Port {
    /// The client listener with this name.
    Clients(String),
    /// The peer listener, to which other nodes connect.
    Nodes,
    Page,
    /// Metrics and health checks, which share the admin port with the web UI.
    Metrics,
    /// The schema registry.
    Schemas,
    /// The HTTP port for producing and consuming records.
    Http,
}

impl fmt::Display for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Clients(name) => write!(f, "listener {name}"),
            Self::Nodes => f.write_str("the listener for nodes"),
            Self::Page => f.write_str("the page"),
            Self::Metrics => f.write_str("metrics and health"),
            Self::Schemas => f.write_str("the schema registry"),
            Self::Http => f.write_str("the HTTP port"),
        }
    }
}

impl Serialize for Port {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// One row of the [`ListenerAccessTable`]: who may connect to a port, and with which permissions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct DoorRow {
    /// The service that the port provides.
    pub port: Port,
    /// The address that the port is bound to.
    pub address: String,
    /// Whether connections to the port are encrypted.
    pub has_tls: bool,
    /// A human-readable description of who may connect.
    pub who: String,
    /// A human-readable description of what connected callers may do.
    pub rights: &'static str,
    /// Whether a caller without a password or certificate can read records through this port, although no ACL
    /// allows it.
    pub is_open: bool,
}

impl fmt::Display for DoorRow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { port, address, who, rights, .. } = self;
        let tls = if self.has_tls { "with" } else { "without" };
        write!(f, "{port} at {address}, {tls} TLS: {who}; permissions: {rights}")
    }
}

/// The authentication requirements and permissions of all of a node's ports, derived from its configuration at
/// startup.
#[derive(Clone, Debug, Default)]
pub struct Doors {
    /// One row for each enabled port, for display and warnings.
    pub rows: Vec<DoorRow>,
    /// The TLS and authentication requirements of the peer listener.
    pub nodes: NodeDoor,
    /// Whether the web UI denies access without a password, even to connections from the local machine.
    pub page_needs_password: bool,
    /// How the cluster's users can log in to the web UI; `None` if none of them can.
    pub page_users: Option<HttpAccess>,
    /// The authentication rules of the schema registry's port.
    pub schemas: HttpAccess,
    /// The authentication rules of the HTTP port for records.
    pub http: HttpAccess,
    /// Whether at least one client listener requires authentication, or ACLs are enabled.
    limits_clients: bool,
}

/// The listener name under which the schema registry's port looks up its `ssl` settings.
pub const SCHEMAS_LISTENER: &str = "SCHEMAS";
/// The listener name under which the admin port looks up its `ssl` settings.
pub const ADMIN_LISTENER: &str = "ADMIN";
/// The listener name under which the HTTP port for records looks up its `ssl` settings.
pub const HTTP_LISTENER: &str = "HTTP";

const EVERYTHING: &str = "everything";

impl Doors {
    /// Derives the table from all other fields of the configuration.
    pub(super) fn of(config: &NodeConfig) -> Self {
        let fixed = &config.fixed;
        let has_acls = Authorizer::of(fixed).is_some();
        let nodes = NodeDoor::of(fixed, config.roles);
        let mut rows = Vec::new();
        let mut listeners_that_ask = 0;
        for listener in &config.listeners {
            let proof = proof_of_clients(ListenerSettings::fixed(fixed, &listener.name));
            listeners_that_ask += usize::from(proof.is_some());
            rows.push(client_door(fixed, listener, proof));
        }
        let page_needs_password = if config.listeners.is_empty() {
            // A controller has no clients, but its web UI can read every record from the brokers, with a node's
            // permissions.
            has_acls || nodes.has_any_demand()
        } else {
            has_acls || listeners_that_ask == config.listeners.len()
        };
        rows.push(node_door(config, &nodes));
        let names = Vec::from_iter(config.listeners.iter().map(|listener| listener.name.clone()));
        let page_users = if listeners_that_ask > 0 { page_users(fixed, names.clone()) } else { None };
        rows.extend(admin_doors(config, page_needs_password, page_users.as_ref()));
        // A listener without authentication may be bound to loopback, so it does not justify unauthenticated
        // access to this port.
        let schemas = HttpAccess::of(fixed, SCHEMAS_LISTENER, names.clone(), listeners_that_ask > 0);
        if let Some(at) = &config.schemas {
            rows.push(http_door(fixed, Port::Schemas, at, &schemas, "highwater.schemas.tls"));
        }
        let http = HttpAccess::of(fixed, HTTP_LISTENER, names, listeners_that_ask > 0);
        if let Some(at) = &config.http {
            rows.push(http_door(fixed, Port::Http, at, &http, "highwater.http.tls"));
        }
        Self {
            rows,
            nodes,
            page_needs_password,
            page_users,
            schemas,
            http,
            limits_clients: has_acls || listeners_that_ask > 0,
        }
    }

    /// Returns the row for `port`, or `None` if that port is disabled.
    pub fn row(&self, port: &Port) -> Option<&DoorRow> {
        self.rows.iter().find(|door| door.port == *port)
    }

    /// Records the address that a port was actually bound to.
    pub fn bound(&mut self, port: &Port, address: impl fmt::Display) {
        if let Some(door) = self.rows.iter_mut().find(|door| door.port == *port) {
            door.address = address.to_string();
        }
    }

    /// Returns one warning that lists all ports that give unauthenticated callers more access than the other
    /// settings suggest, with advice on securing them. `None` if there are no such ports.
    pub fn warning(&self) -> Option<String> {
        let mut open = Vec::new();
        for door in self.rows.iter().filter(|door| door.is_open) {
            let is_half_closed = door.port == Port::Nodes && self.nodes.has_any_demand();
            if self.limits_clients || is_half_closed {
                open.push(format!("{} ({})", door.port, how_to_close(&door.port)));
            }
        }
        if self.limits_clients && self.nodes.of_controllers == Some(SecurityProtocol::default()) {
            open.push(format!(
                "the controllers, if they speak plain text (set {TLS}=required or {LOGIN}=required on all nodes)"
            ));
        }
        if open.is_empty() {
            return None;
        }
        Some(format!(
            "a stranger needs no password and no certificate to get in at {}",
            open.join(", and at ")
        ))
    }
}

fn how_to_close(port: &Port) -> String {
    match port {
        Port::Clients(_) => {
            format!(
                "give it SASL or ssl.client.auth=required, or use ACLs that leave {ANONYMOUS} no permissions"
            )
        }
        Port::Nodes => {
            format!("whoever reaches it may do everything: set {TLS}=required or {LOGIN}=required")
        }
        Port::Page | Port::Metrics => "set highwater.admin.password".to_owned(),
        Port::Schemas | Port::Http => {
            format!("give a listener SASL, or use ACLs that leave {ANONYMOUS} no permissions")
        }
    }
}

/// Describes the credentials that every client of a listener must present. `None` if the listener requires no
/// authentication.
fn proof_of_clients(settings: ListenerSettings<'_>) -> Option<String> {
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

fn client_door(fixed: &ConfigMap, listener: &super::Listener, proof: Option<String>) -> DoorRow {
    let has_tls = ListenerSettings::fixed(fixed, &listener.name).protocol().has_tls;
    door_of_users(fixed, Port::Clients(listener.name.clone()), listener.bind.to_string(), has_tls, proof)
}

fn http_door(
    fixed: &ConfigMap,
    port: Port,
    at: &HostPort,
    access: &HttpAccess,
    tls_setting: &str,
) -> DoorRow {
    let has_tls = fixed.get(tls_setting).is_some_and(|value| value == "true");
    let settings = ListenerSettings::fixed(fixed, access.port);
    let proofs = access.proofs(settings);
    let needs_certificate = has_tls && settings.client_auth() == ClientAuth::Required;
    let proof = if needs_certificate && proofs.certificate {
        Some("clients with a trusted certificate".to_owned())
    } else if !access.needs_login {
        None
    } else if proofs.are_none() {
        Some(access.nobody())
    } else if has_tls {
        Some(format!("the users of the listeners, with {}", proofs.in_words()))
    } else if proofs.credentials.is_empty() {
        Some(format!("nobody, until {tls_setting}=true lets clients show their certificates"))
    } else {
        Some("the users of the listeners, with a password or a token".to_owned())
    };
    door_of_users(fixed, port, at.to_string(), has_tls, proof)
}

/// Builds the row of a port on which each user has their own permissions, according to the ACLs.
fn door_of_users(
    fixed: &ConfigMap,
    port: Port,
    address: String,
    has_tls: bool,
    proof: Option<String>,
) -> DoorRow {
    let authorizer = Authorizer::of(fixed);
    let stranger = Subject { principal: ANONYMOUS, host: Ipv4Addr::UNSPECIFIED.into() };
    let stranger_reads = authorizer.as_ref().is_none_or(|authorizer| {
        authorizer.decide(&Acls::default(), stranger, Operation::Read, Resource::topic("any")).allows()
    });
    let rights = match &authorizer {
        None => EVERYTHING,
        Some(authorizer) if proof.is_none() && authorizer.is_super_user(ANONYMOUS) => EVERYTHING,
        Some(authorizer) if authorizer.allows_unprotected() => "by ACLs, and all on resources without ACLs",
        Some(_) => "by ACLs",
    };
    DoorRow {
        port,
        address,
        has_tls,
        is_open: proof.is_none() && stranger_reads,
        who: proof.unwrap_or_else(|| format!("anybody, as {ANONYMOUS}")),
        rights,
    }
}

fn node_door(config: &NodeConfig, nodes: &NodeDoor) -> DoorRow {
    let who = match (nodes.login, &nodes.account, nodes.tls) {
        (Demand::Required, Some(account), _) => {
            format!("nodes that authenticate as {} or as a super user", account.user)
        }
        (Demand::Required, None, _) => {
            "no other node, since the JAAS settings have no username and password".to_owned()
        }
        (_, _, Demand::Required) if Authorizer::of(&config.fixed).is_some() => {
            "nodes whose certificate has this node's subject or names a super user".to_owned()
        }
        (_, _, Demand::Required) => {
            "nodes whose certificate has this node's subject, names a super user or lists a controller's host"
                .to_owned()
        }
        _ => "anybody".to_owned(),
    };
    DoorRow {
        port: Port::Nodes,
        address: config.peer.to_string(),
        has_tls: nodes.tls == Demand::Required,
        who,
        rights: EVERYTHING,
        is_open: !nodes.is_closed(),
    }
}

fn admin_has_tls(fixed: &ConfigMap) -> bool {
    fixed.get("highwater.admin.tls").is_some_and(|value| value == "true")
}

fn page_users(fixed: &ConfigMap, listeners: Vec<String>) -> Option<HttpAccess> {
    // Health probes share this port, and a certificate request could fail their handshakes. So the port
    // requests client certificates only if its own `ssl.client.auth` says so.
    let access = HttpAccess { port: ADMIN_LISTENER, needs_login: true, listeners, trusts_as: None };
    let proofs = access.proofs(ListenerSettings::fixed(fixed, ADMIN_LISTENER));
    let admits_somebody =
        !proofs.credentials.is_empty() || (admin_has_tls(fixed) && proofs.include_certificates());
    admits_somebody.then_some(access)
}

fn admin_doors(config: &NodeConfig, page_needs_password: bool, users: Option<&HttpAccess>) -> Vec<DoorRow> {
    let (address, is_local) = match &config.admin {
        AdminListener::None => return Vec::new(),
        AdminListener::Usual => ("127.0.0.1".to_owned(), true),
        AdminListener::At(at) => {
            let is_loopback = at.host.parse().is_ok_and(|ip: std::net::IpAddr| ip.is_loopback());
            (at.to_string(), is_loopback || at.host == "localhost")
        }
    };
    let has_password = config.admin_password.is_some();
    let is_open = !has_password && !page_needs_password && is_local;
    let who = match (has_password, is_open) {
        (true, _) => "whoever knows highwater.admin.password",
        (false, true) => "people on this machine",
        (false, false) => "nobody, until highwater.admin.password is set",
    };
    let (who, rights) = match (users, config.admin_may_write) {
        (None, false) => (who.to_owned(), "read every record"),
        (None, true) => (who.to_owned(), "read and send records, and change topics, groups and schemas"),
        (Some(_), _) if !has_password && !is_open => {
            ("the users of the listeners".to_owned(), "as at the listeners")
        }
        (Some(_), false) => {
            (format!("{who}, and the users of the listeners"), "read every record; users as at the listeners")
        }
        (Some(_), true) => (
            format!("{who}, and the users of the listeners"),
            "read and send records, and change topics, groups and schemas; users as at the listeners",
        ),
    };
    let page =
        DoorRow { port: Port::Page, address, has_tls: admin_has_tls(&config.fixed), who, rights, is_open };
    let metrics = DoorRow {
        port: Port::Metrics,
        who: "anybody".to_owned(),
        rights: "see figures, with the names of topics and groups",
        is_open: false,
        ..page.clone()
    };
    vec![page, metrics]
}

#[cfg(test)]
mod tests;
