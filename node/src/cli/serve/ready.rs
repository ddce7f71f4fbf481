//! Waits until the node serves clients, and prints the `ready` line.

use highwater_broker::config::HostPort;
use highwater_broker::node::Node;
use highwater_core::metadata::Endpoint;
use highwater_core::registration::RegistrationState;
use std::convert::Infallible;
use std::fmt::Write as _;
use std::io::Write as _;
use std::net::SocketAddr;
use std::time::Duration;

/// How often a starting node checks whether its metadata have caught up with the controller.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The delay before a node logs what it is waiting for. Waiting is normal while the other nodes start.
const WAIT_INFO_DELAY: Duration = Duration::from_millis(1500);

/// The further delay before the first warning, and the interval between warnings.
const WAIT_WARNING_DELAY: Duration = Duration::from_millis(8500);
const WAIT_WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Waits until this node is an active member of its cluster. A single node is one immediately.
pub(super) async fn registered(node: &Node) {
    tokio::select! {
        biased;
        () = wait_until_active(node) => {}
        never = log_while_waiting(node) => match never {},
    }
}

async fn log_while_waiting(node: &Node) -> Infallible {
    tokio::time::sleep(WAIT_INFO_DELAY).await;
    match node.controller().active_controller() {
        Some(controller) => tracing::info!("waiting for controller {controller} to let this node in"),
        None => tracing::info!("waiting for a majority of the controllers to elect an active one"),
    }
    tokio::select! {
        biased;
        () = wait_for_foreign_cluster(node) => {}
        () = tokio::time::sleep(WAIT_WARNING_DELAY) => {}
    }
    loop {
        match node.controller().active_controller() {
            None if node.controller().history_conflict().is_some() => {
                tracing::error!(
                    "not ready: the controllers lack this node's metadata; `highwater health` shows what to do"
                );
            }
            None if node.controller().postponed_election().is_some() => {
                tracing::error!(
                    "not ready: another voter was rolled back; `highwater health` shows what to do"
                );
            }
            None if node.peers().foreign_cluster_id().is_some() => {
                let (own, other) = (node.data_dir().cluster_id(), node.peers().foreign_cluster_id());
                tracing::error!(
                    "not ready: the data directory {} belongs to cluster {}, and the nodes that answer to cluster {}. If \
                     the controllers have lost their disks, this directory may have the only copy of the metadata and \
                     records: do not erase it, and follow docs/lost-metadata.md. If the addresses are wrong, name this \
                     cluster's nodes with --initial-controllers. To join the other cluster, use another data directory",
                    node.data_dir().path().display(),
                    own.unwrap_or_default(),
                    other.unwrap_or_default()
                );
            }
            None => tracing::warn!(
                "not ready: no active controller is known; a majority of the controllers has to run and be reached, \
                 and all of them at the first start of a cluster. If the controllers have moved, put their current \
                 addresses into --initial-controllers. \
                 If most of them are gone for good, stop a node that has survived, and run `highwater cluster \
                 recover-quorum --data-dir DIR` on it"
            ),
            Some(controller) => {
                tracing::warn!("not ready: controller {controller} has not let this node in yet");
            }
        }
        tokio::time::sleep(WAIT_WARNING_INTERVAL).await;
    }
}

async fn wait_for_foreign_cluster(node: &Node) {
    while node.peers().foreign_cluster_id().is_none() {
        tokio::time::sleep(POLL_INTERVAL * 10).await;
    }
}

async fn wait_until_active(node: &Node) {
    if !node.roles().broker {
        while node.controller().active_controller().is_none() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        return;
    }
    let mut state = node.membership().subscribe();
    // The sender cannot be dropped while `node` is borrowed.
    let _ = state.wait_for(|state| matches!(state, RegistrationState::Active)).await;
    // The controller activates the broker before the local metadata show it. Only once that record is applied does this
    // node advertise itself to clients and lead its partitions.
    let listed = || {
        let image = node.image();
        let registration = image.broker(node.id()).filter(|registration| registration.is_active());
        registration.map(|_| image.offset())
    };
    loop {
        match listed() {
            Some(offset) => return node.wait_until_applied(offset).await,
            None => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}

/// The addresses for the `ready` line.
#[derive(Debug)]
pub(super) struct Addresses {
    /// By listener, in the order configured.
    pub(super) clients: Vec<(String, SocketAddr)>,
    pub(super) peer: SocketAddr,
    pub(super) admin: Option<SocketAddr>,
    /// The advertised endpoints, in the order of `clients`.
    pub(super) advertised: Vec<Endpoint>,
    /// The URL of the web UI.
    pub(super) page: Option<String>,
    /// The URL of the schema registry.
    pub(super) schemas: Option<String>,
    /// The URL of the HTTP port for records.
    pub(super) http: Option<String>,
}

/// Prints the line that scripts wait for.
pub(super) fn announce(node: &Node, addresses: &Addresses) {
    let cluster_id = node.image().cluster_id().unwrap_or_default().to_owned();
    let line = addresses.line(node.id().0, &cluster_id);
    tracing::info!("{line}");
    // A closed standard output is no reason to stop serving.
    let _ = writeln!(std::io::stdout(), "{line}");
    let _ = std::io::stdout().flush();
}

impl Addresses {
    /// Scripts parse this line, so add new fields at its end.
    fn line(&self, node_id: i32, cluster_id: &str) -> String {
        /// The first listener needs no name.
        fn key(kind: &str, at: usize, name: &str) -> String {
            if at == 0 { kind.to_owned() } else { format!("{kind}.{name}") }
        }
        let mut line = "ready".to_owned();
        let mut add = |key: &str, value: &dyn std::fmt::Display| {
            write!(line, " {key}={value}").expect("text takes text");
        };
        for (at, (name, address)) in self.clients.iter().enumerate() {
            add(&key("listen", at, name), address);
        }
        add("peer", &self.peer);
        if let Some(admin) = &self.admin {
            add("admin", admin);
        }
        add("node_id", &node_id);
        add("cluster_id", &cluster_id);
        for (at, Endpoint { listener, host, port }) in self.advertised.iter().enumerate() {
            add(&key("advertised", at, listener), &HostPort { host: host.clone(), port: *port });
        }
        if let Some(page) = &self.page {
            add("page", page);
        }
        if let Some(schemas) = &self.schemas {
            add("schemas", schemas);
        }
        if let Some(http) = &self.http {
            add("http", http);
        }
        line
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_line_has_bound_and_advertised_addresses() {
        let at = |text: &str| text.parse().unwrap();
        let advertised = |listener: &str, host: &str, port| Endpoint {
            listener: listener.to_owned(),
            host: host.to_owned(),
            port,
        };
        let addresses = Addresses {
            clients: vec![
                ("PLAINTEXT".to_owned(), at("[::]:9092")),
                ("OUTSIDE".to_owned(), at("10.0.0.7:9192")),
            ],
            peer: at("127.0.0.1:40000"),
            admin: Some(at("127.0.0.1:9644")),
            advertised: vec![
                advertised("PLAINTEXT", "fd00::7", 9092),
                advertised("OUTSIDE", "broker.example", 443),
            ],
            page: Some("http://127.0.0.1:9644/".to_owned()),
            schemas: Some("http://127.0.0.1:8081".to_owned()),
            http: Some("http://127.0.0.1:8082".to_owned()),
        };
        assert_eq!(
            addresses.line(3, "id"),
            "ready listen=[::]:9092 listen.OUTSIDE=10.0.0.7:9192 peer=127.0.0.1:40000 admin=127.0.0.1:9644 node_id=3 \
             cluster_id=id advertised=[fd00::7]:9092 advertised.OUTSIDE=broker.example:443 page=http://127.0.0.1:9644/ \
             schemas=http://127.0.0.1:8081 http=http://127.0.0.1:8082"
        );
    }
}
