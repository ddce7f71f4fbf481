//! What the page looks through: the node, its own client of the cluster, and what all browsers share.

use super::cluster::{self, Snapshot};
use super::decoding::Schemas;
use super::groups::{self, Groups};
use super::shared::Shared;
use super::{mirrors, transactions};
use highwater_broker::node::Node;
use highwater_client::{ClientOptions, Cluster, ClusterOptions};
use highwater_core::sync::Mutex;
use highwater_platform::{InnerDial, Keys};
use highwater_registry_client::{Registry, Remote};
use highwater_report::client::{Client, Route};
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// How long one broker may take to answer: one that is paused must not hold up what the others say.
pub(crate) const ANSWER_MAX: Duration = Duration::from_secs(2);

/// How long a call may take with its retries.
const CALL_MAX: Duration = Duration::from_secs(5);

const CLUSTER_INTERVAL: Duration = Duration::from_secs(1);
const GROUPS_INTERVAL: Duration = Duration::from_secs(2);

/// Where the page's client enters the cluster.
#[derive(Debug)]
pub(crate) enum Entrance {
    /// Where the node listens for others, and for clients such as its own.
    PeerPort(SocketAddr),
    /// These addresses, in plain text. The nodes of a test cluster have no peer port on the machine.
    Bootstrap(String),
}

/// One running node as the page sees it.
#[derive(Debug)]
pub(crate) struct Viewer {
    node: Weak<Node>,
    entrance: Entrance,
    pub(crate) keys: Arc<Keys>,
    client: Mutex<Option<Client>>,
    /// It takes the place of the cluster's own schema registry.
    pub(super) other_registry: Option<Remote>,
    schemas: Mutex<Option<Arc<Schemas>>>,
    pub(super) cluster: Arc<Shared<Snapshot>>,
    pub(super) groups: Arc<Shared<Groups>>,
    pub(super) transactions: Arc<Shared<Result<transactions::Look, String>>>,
    pub(super) mirrors: Arc<Shared<Result<mirrors::Look, String>>>,
}

impl Viewer {
    pub(crate) fn new(
        node: &Arc<Node>,
        entrance: Entrance,
        keys: Arc<Keys>,
        other_registry: Option<Remote>,
    ) -> Arc<Self> {
        Arc::new_cyclic(|me: &Weak<Self>| {
            let (of_cluster, of_groups, of_transactions) = (me.clone(), me.clone(), me.clone());
            let of_mirrors = me.clone();
            Self {
                node: Arc::downgrade(node),
                entrance,
                keys,
                client: Mutex::new(None),
                other_registry,
                schemas: Mutex::new(None),
                cluster: Shared::new(
                    CLUSTER_INTERVAL,
                    Box::new(move |last| Box::pin(cluster::look(of_cluster.clone(), last))),
                ),
                transactions: Shared::new(
                    GROUPS_INTERVAL,
                    Box::new(move |_| Box::pin(transactions::look(of_transactions.clone()))),
                ),
                mirrors: Shared::new(
                    GROUPS_INTERVAL,
                    Box::new(move |_| Box::pin(mirrors::look(of_mirrors.clone()))),
                ),
                groups: Shared::new(
                    GROUPS_INTERVAL,
                    Box::new(move |last| Box::pin(groups::look(of_groups.clone(), last))),
                ),
            }
        })
    }

    /// The node, while it runs.
    pub(crate) fn node(&self) -> Result<Arc<Node>, String> {
        self.node.upgrade().ok_or_else(|| "the node stops".to_owned())
    }

    /// The schema registry. It is first asked when a view needs it.
    pub(super) fn schemas(&self) -> Result<Arc<Schemas>, String> {
        let registry = match &self.other_registry {
            Some(remote) => Registry::at(remote.clone()),
            None => Registry::of_cluster(self.client()?),
        };
        Ok(self.schemas.lock().get_or_insert_with(|| Arc::new(Schemas::new(registry))).clone())
    }

    /// The node's own client of its cluster. It connects when it is first used.
    pub(crate) fn client(&self) -> Result<Client, String> {
        let mut known = self.client.lock();
        if let Some(client) = &*known {
            return Ok(client.clone());
        }
        let (bootstrap, route) = match &self.entrance {
            Entrance::PeerPort(port) => {
                let dial = InnerDial::new(self.node()?.view().clone(), *port, self.keys.clone());
                (dial.bootstrap().to_string(), Route::Inner(Arc::new(dial)))
            }
            Entrance::Bootstrap(addresses) => (addresses.clone(), Route::Told(Default::default())),
        };
        let client = ClientOptions {
            client_id: "highwater-page".into(),
            connect_max: ANSWER_MAX,
            request_max: CALL_MAX,
            ..ClientOptions::default()
        };
        let options = ClusterOptions { client, call_max: CALL_MAX, ..ClusterOptions::default() };
        let client = Cluster::new(route, &bootstrap, options);
        let client = client.map_err(|error| format!("{bootstrap}: {error}"))?;
        *known = Some(client.clone());
        Ok(client)
    }
}
