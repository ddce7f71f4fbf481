//! The table of a node's doors: for each port, who gets in and with which rights.
//!
//! It is derived once, at the start. The listeners, the port for nodes and the page all take their locks from it, and the log,
//! `config explain` and the page show it.

use super::node_door::{Demand, LOGIN, NodeDoor, TLS};
use super::{AdminListener, HostPort, HttpAccess, NodeConfig};
use highwater_core::config::ConfigMap;
use highwater_core::security::{
    ANONYMOUS, Acls, Authorizer, ClientAuth, ListenerSettings, Operation, Resource, SecurityProtocol, Subject,
};
use serde::Serialize;
use std::fmt;
use std::net::Ipv4Addr;

/// What a door leads to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Port {
    /// The listener for clients of this name.
    Clients(String),
    /// The listener for other nodes.
    Nodes,
    Page,
    /// Metrics and health, on the page's port.
    Metrics,
    /// The schema registry.
    Schemas,
    /// Records over HTTP.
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

/// One row of the table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct DoorRow {
    /// What it leads to.
    pub port: Port,
    /// Where it listens.
    pub address: String,
    /// Whether its connections are encrypted.
    pub has_tls: bool,
    /// Who gets in, in words.
    pub who: String,
    /// What they may do, in words.
    pub rights: &'static str,
    /// Whether somebody without a password or a certificate can read records here, although no ACL allows it.
    pub is_open: bool,
}

impl fmt::Display for DoorRow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { port, address, who, rights, .. } = self;
        let tls = if self.has_tls { "with" } else { "without" };
        write!(f, "{port} at {address}, {tls} TLS: {who}; permissions: {rights}")
    }
}

/// See the [module](self).
#[derive(Clone, Debug, Default)]
pub struct Doors {
    /// The table.
    pub rows: Vec<DoorRow>,
    /// The locks of the listener for nodes.
    pub nodes: NodeDoor,
    /// Whether the page stays shut without a password, also to this machine.
    pub page_needs_password: bool,
    /// Which of the cluster's users can log in to the web UI; `None` if none can.
    pub page_users: Option<HttpAccess>,
    /// Who gets in at the schema registry.
    pub schemas: HttpAccess,
    /// Who gets in at the HTTP port for records.
    pub http: HttpAccess,
    /// Whether some client must log in, or ACLs limit what clients do.
    limits_clients: bool,
}

/// The listener whose `ssl` settings the schema registry's port has.
pub const SCHEMAS_LISTENER: &str = "SCHEMAS";
/// The same for the admin port.
pub const ADMIN_LISTENER: &str = "ADMIN";
/// The same for the HTTP port for records.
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
            // A controller has no clients, but its page reads every record from the brokers, as a node.
            has_acls || nodes.has_any_demand()
        } else {
            has_acls || listeners_that_ask == config.listeners.len()
        };
        rows.push(node_door(config, &nodes));
        let names = Vec::from_iter(config.listeners.iter().map(|listener| listener.name.clone()));
        let page_users = if listeners_that_ask > 0 { page_users(fixed, names.clone()) } else { None };
        rows.extend(admin_doors(config, page_needs_password, page_users.as_ref()));
        // A listener that asks nothing may be bound to loopback, so it is no reason to let strangers in here.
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

    /// The row of a port, if the node has it.
    pub fn row(&self, port: &Port) -> Option<&DoorRow> {
        self.rows.iter().find(|door| door.port == *port)
    }

    /// Notes where a port really listens.
    pub fn bound(&mut self, port: &Port, address: impl fmt::Display) {
        if let Some(door) = self.rows.iter_mut().find(|door| door.port == *port) {
            door.address = address.to_string();
        }
    }

    /// One line about all doors that give a stranger more than the settings lead one to expect, with how to close them.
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

/// What every client of a listener must show, if anything.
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

/// A door behind which each user has its own rights.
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
    // Probes share this port, and their handshakes could fail. So it requests certificates only by its own `ssl.client.auth`.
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
