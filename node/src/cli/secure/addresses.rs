//! The nodes' addresses: the ports that they listen on, and the host names in their certificates.

use highwater_broker::config::HostPort;
use highwater_core::config::ConfigMap;
use highwater_core::security::ListenerSettings;
use highwater_operations::CliError;
use highwater_security::{TlsContext, TlsRole};
use std::net::IpAddr;

/// A node's peer port is its client port plus this offset.
const PEER_PORT_OFFSET: u16 = 100;
/// If the client port requires certificates, users with passwords connect to that port plus this offset.
const PASSWORD_PORT_OFFSET: u16 = 200;
const LOOPBACK_HOSTS: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// An additional host name or IP address for one node's certificate.
#[derive(Debug)]
pub(super) struct AltName {
    /// The node's position in `--node`, starting at 1.
    pub(super) node: usize,
    pub(super) host: String,
}

impl AltName {
    /// Parses `N=HOST`.
    pub(super) fn parse(text: &str, node_count: usize) -> Result<Self, CliError> {
        let invalid = |remedy: &str| CliError::usage(format!("--alt-name {text}: {remedy}"));
        let (node, host) = text.split_once('=').ok_or_else(|| invalid("write N=HOST, such as 1=10.0.0.1"))?;
        let node = node.parse().ok().filter(|node| (1..=node_count).contains(node)).ok_or_else(|| {
            invalid(&format!("N must be the node's position in --node, from 1 to {node_count}"))
        })?;
        let host = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(host);
        let is_valid = match host.parse::<IpAddr>() {
            Ok(address) => !address.is_unspecified(),
            Err(_) => is_host_name(host),
        };
        if !is_valid {
            return Err(invalid("give a host name or IP address that reaches the node, without a port"));
        }
        Ok(Self { node, host: host.to_owned() })
    }

    /// Fails unless the existing certificate at `path` is valid for this name.
    pub(super) fn check_certificate(&self, path: &str) -> Result<(), CliError> {
        let settings = [("ssl.keystore.type", "PEM"), ("ssl.keystore.location", path)];
        let settings = ConfigMap::from(settings.map(|(name, value)| (name.to_owned(), value.to_owned())));
        let tls = TlsContext::load(ListenerSettings::from_static_config(&settings, ""), TlsRole::Listener)
            .map_err(|error| CliError::new(format!("{error}; delete {path} and repeat the command")))?;
        if tls.certificate_warning(&self.host).is_some() {
            return Err(CliError::new(format!(
                "{path} already exists and is not valid for {}; delete the file and repeat the command",
                self.host
            )));
        }
        Ok(())
    }
}

fn is_host_name(host: &str) -> bool {
    let is_label = |label: &str| {
        !label.is_empty() && label.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c))
    };
    // A text without letters is a mistyped IP address.
    host.split('.').all(is_label) && host.contains(|c: char| c.is_ascii_alphabetic())
}

/// Returns the names that a certificate needs for clients that connect to `address`, and for the web UI, which listens
/// on loopback by default.
pub(super) fn client_hosts(address: &HostPort) -> Vec<String> {
    let others = LOOPBACK_HOSTS.into_iter().filter(|host| *host != address.host);
    [address.host.as_str()].into_iter().chain(others).map(str::to_owned).collect()
}

/// Returns the address for users with passwords on a node whose client port requires certificates.
pub(super) fn password_address(client: &HostPort) -> HostPort {
    HostPort { host: client.host.clone(), port: client.port.saturating_add(PASSWORD_PORT_OFFSET) }
}

pub(super) fn peer_address(client: &HostPort) -> HostPort {
    HostPort { host: client.host.clone(), port: client.port.saturating_add(PEER_PORT_OFFSET) }
}

/// Fails if two listeners in the generated settings would need the same port on one machine.
pub(super) fn check_ports(nodes: &[HostPort], has_mutual_tls: bool) -> Result<(), CliError> {
    let mut listeners: Vec<(HostPort, String)> = Vec::new();
    for (id, client) in (1..).zip(nodes) {
        let mut addresses = vec![(client.clone(), "client")];
        // The settings of a single node have no peer listener.
        addresses.extend((nodes.len() > 1).then(|| (peer_address(client), "peer")));
        addresses.extend(has_mutual_tls.then(|| (password_address(client), "password")));
        for (address, kind) in addresses {
            let purpose = format!("the {kind} port of node {id}");
            if let Some((_, other)) = listeners.iter().find(|(other, _)| is_same_socket(other, &address)) {
                return Err(CliError::usage(format!(
                    "--node: {address} would be both {other} and {purpose}. A node's peer port is its client port \
                     plus {PEER_PORT_OFFSET}; choose other client ports, such as 9092, 9093 and 9094"
                )));
            }
            listeners.push((address, purpose));
        }
    }
    Ok(())
}

fn is_same_socket(first: &HostPort, second: &HostPort) -> bool {
    let is_same_machine =
        first.host.eq_ignore_ascii_case(&second.host) || (first.is_loopback() && second.is_loopback());
    is_same_machine && first.port == second.port
}
