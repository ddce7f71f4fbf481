//! The web UI's access to the node, to a cluster client and to the shared snapshots.
//!
//! The node's own viewer takes the shared snapshots with all permissions. Each user gets a separate viewer, whose
//! client acts on behalf of that user. The snapshots and the node's metadata are unfiltered, so a view must authorize
//! each name that it takes from them.

use super::cluster::{self, Snapshot};
use super::decoding::Schemas;
use super::groups::{self, Groups};
use super::history::History;
use super::log_start_offsets::{self, LogStartOffsets};
use super::shared::Shared;
use super::{healing, mirrors, transactions};
use highwater_broker::audit;
use highwater_broker::node::Node;
use highwater_broker::security::{UiUser, UserPermissions};
use highwater_client::{ClientOptions, Cluster, ClusterOptions, Topic};
use highwater_core::coordinator::schemas::Subject;
use highwater_core::security::{Acls, Operation, Resource};
use highwater_operations::CliError;
use highwater_operations::client::{Client, Route, named_topic};
use highwater_platform::{InternalDial, NodeCredentials};
use highwater_registry_client::{Registry, Remote};
use parking_lot::{Mutex, MutexGuard};
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// Timeout of one broker's response, so that a paused broker does not block the results of the others.
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a call may take with its retries.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

const CLUSTER_INTERVAL: Duration = Duration::from_secs(1);
const GROUPS_INTERVAL: Duration = Duration::from_secs(2);
const HEALING_INTERVAL: Duration = Duration::from_secs(3);

/// Maximum number of users whose connections and schemas are cached between requests.
const USER_VIEWERS_MAX: usize = 32;

/// The endpoint through which the web UI's client connects to the cluster.
#[derive(Clone, Debug)]
pub(crate) enum ClientEndpoint {
    /// The node's listener for other nodes and for internal clients.
    PeerPort(SocketAddr),
    /// These addresses, in plain text. The nodes of a test cluster have no peer port on the machine.
    Bootstrap(String),
}

/// Gives the web UI access to a running node, with one user's permissions.
#[derive(Debug)]
pub(crate) struct Viewer {
    node: Weak<Node>,
    endpoint: ClientEndpoint,
    pub(crate) keys: Arc<NodeCredentials>,
    /// The user whose ACLs apply, or `None` if the node collects data with its own, unrestricted permissions.
    ui_user: Option<UiUser>,
    permissions: UserPermissions,
    /// An LRU cache of the users' viewers, with the most recent at the end.
    user_viewers: Mutex<Vec<Arc<Self>>>,
    caches: Mutex<Caches>,
    /// An external schema registry to use instead of the cluster's own.
    pub(super) external_registry: Option<Remote>,
    pub(super) history: Arc<Mutex<History>>,
    pub(super) start_offsets: Arc<Shared<LogStartOffsets>>,
    pub(super) cluster: Arc<Shared<Snapshot>>,
    pub(super) groups: Arc<Shared<Groups>>,
    pub(super) transactions: Arc<Shared<Result<transactions::TransactionsSnapshot, CliError>>>,
    pub(super) healing: Arc<Shared<healing::HealingSnapshot>>,
    pub(super) mirrors: Arc<Shared<Result<mirrors::MirrorsSnapshot, CliError>>>,
}

/// Caches of the topics and schemas that a user was authorized to see.
#[derive(Debug, Default)]
struct Caches {
    /// The ACLs under which the caches were filled. The weak pointer prevents the reuse of their address.
    acls: Weak<Acls>,
    client: Option<Client>,
    schemas: Option<Arc<Schemas>>,
}

impl Viewer {
    pub(crate) fn new(
        node: &Arc<Node>,
        endpoint: ClientEndpoint,
        keys: Arc<NodeCredentials>,
        external_registry: Option<Remote>,
    ) -> Arc<Self> {
        Arc::new_cyclic(|weak: &Weak<Self>| {
            let (for_cluster, for_groups, for_transactions) = (weak.clone(), weak.clone(), weak.clone());
            let for_mirrors = weak.clone();
            let for_healing = weak.clone();
            let for_start_offsets = weak.clone();
            Self {
                node: Arc::downgrade(node),
                endpoint,
                keys,
                ui_user: None,
                permissions: UserPermissions::default(),
                user_viewers: Mutex::default(),
                caches: Mutex::default(),
                external_registry,
                history: Arc::default(),
                start_offsets: Shared::new(
                    CLUSTER_INTERVAL,
                    Box::new(move |last| {
                        Box::pin(log_start_offsets::take_snapshot(for_start_offsets.clone(), last))
                    }),
                ),
                cluster: Shared::new(
                    CLUSTER_INTERVAL,
                    Box::new(move |last| Box::pin(cluster::take_snapshot(for_cluster.clone(), last))),
                ),
                transactions: Shared::new(
                    GROUPS_INTERVAL,
                    Box::new(move |_| Box::pin(transactions::take_snapshot(for_transactions.clone()))),
                ),
                healing: Shared::new(
                    HEALING_INTERVAL,
                    Box::new(move |_| Box::pin(healing::query(for_healing.clone()))),
                ),
                mirrors: Shared::new(
                    GROUPS_INTERVAL,
                    Box::new(move |_| Box::pin(mirrors::take_snapshot(for_mirrors.clone()))),
                ),
                groups: Shared::new(
                    GROUPS_INTERVAL,
                    Box::new(move |last| Box::pin(groups::take_snapshot(for_groups.clone(), last))),
                ),
            }
        })
    }

    /// Returns a user's viewer, or `None` once the node has stopped.
    pub(super) fn for_user(&self, ui_user: &UiUser) -> Option<Arc<Self>> {
        let node = self.node.upgrade()?;
        let mut user_viewers = self.user_viewers.lock();
        let viewer = match user_viewers.iter().position(|known| known.ui_user.as_ref() == Some(ui_user)) {
            Some(at) => user_viewers.remove(at),
            None => Arc::new(Self {
                ui_user: Some(ui_user.clone()),
                permissions: UserPermissions::for_ui_user(ui_user, node.security()),
                user_viewers: Mutex::default(),
                caches: Mutex::default(),
                node: self.node.clone(),
                endpoint: self.endpoint.clone(),
                keys: self.keys.clone(),
                external_registry: self.external_registry.clone(),
                history: self.history.clone(),
                start_offsets: self.start_offsets.clone(),
                cluster: self.cluster.clone(),
                groups: self.groups.clone(),
                transactions: self.transactions.clone(),
                healing: self.healing.clone(),
                mirrors: self.mirrors.clone(),
            }),
        };
        if user_viewers.len() >= USER_VIEWERS_MAX {
            user_viewers.remove(0);
        }
        user_viewers.push(viewer.clone());
        Some(viewer)
    }

    /// Whether any ACL applies to the user.
    pub(super) const fn is_restricted(&self) -> bool {
        self.permissions.is_restricted()
    }

    /// Checks the current ACLs without logging a denial. Use this to filter lists.
    pub(super) fn allows(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.permissions.is_allowed(operation, resource)
    }

    /// Checks a permission on a resource that the user has named, and logs a denial.
    pub(super) fn require(&self, operation: Operation, resource: Resource<'_>) -> Result<(), CliError> {
        if self.allows(operation, resource) {
            return Ok(());
        }
        self.permissions.report_ui_denial(operation, resource);
        let ui_user = self.ui_user.as_ref().expect("the node's own viewer may do everything");
        let permission = format!("the {} permission on {resource}", operation.name());
        let user = ui_user.user().unwrap_or_default();
        Err(CliError::denied(format!("{user} lacks {permission}; `highwater acl allow` grants it")))
    }

    /// Checks a permission on a topic, then fetches the topic's metadata. Fails if the topic does not exist.
    ///
    /// The lookup uses this user's client, so a user who may not describe the topic gets the same authorization
    /// error whether or not it exists.
    pub(super) async fn require_topic(
        &self,
        operation: Operation,
        name: &str,
    ) -> Result<Arc<Topic>, CliError> {
        self.require(operation, Resource::topic(name))?;
        let client = self.client()?;
        match named_topic(&client, name).await {
            Ok(topic) => Ok(topic),
            Err(error) => Err(CliError::of_topic(name, &error).with_nearest_topic(&client).await),
        }
    }

    /// Writes the audit entry for a change that [`Self::require`] rejected before it reached a broker.
    pub(super) fn audit_denial(&self, route: &str, error: &CliError) {
        if let Some(ui_user) = &self.ui_user {
            audit::log_web_ui_denial(
                ui_user,
                &serde_json::json!({ "route": route, "why": error.to_string() }),
            );
        }
    }

    /// Whether Metadata would list the topic.
    pub(super) fn can_describe_topic(&self, topic: &str) -> bool {
        self.allows(Operation::Describe, Resource::topic(topic))
    }

    /// Whether the user may call DescribeLogDirs and DescribeQuorum, and read the status of mirrors.
    pub(super) fn can_describe_cluster(&self) -> bool {
        self.allows(Operation::Describe, Resource::CLUSTER)
    }

    /// Whether the user may see a subject. The cluster's own registry authorizes requests itself. An external registry
    /// sees only the node's login, so this method applies the same rule for it.
    pub(super) fn can_describe_subject(&self, subject: &str) -> bool {
        self.external_registry.is_none() || self.can_describe_topic(Subject::parse(subject).topic())
    }

    /// Replaces a shared snapshot's error with a generic one for a restricted user, because it may contain hidden
    /// names.
    pub(super) fn redact_error(&self, reason: &str) -> String {
        if self.is_restricted() { "a broker does not answer" } else { reason }.to_owned()
    }

    fn caches(&self, node: &Node) -> MutexGuard<'_, Caches> {
        let acls = Arc::downgrade(&node.image().security().acls);
        let mut caches = self.caches.lock();
        if self.is_restricted() && !caches.acls.ptr_eq(&acls) {
            *caches = Caches { acls, ..Caches::default() };
        }
        caches
    }

    /// Returns the node, or an error once it has stopped.
    pub(crate) fn node(&self) -> Result<Arc<Node>, CliError> {
        self.node.upgrade().ok_or_else(super::node_stopping)
    }

    /// Returns the schema registry's client, which sends no request until a view needs one.
    pub(super) fn schemas(&self) -> Result<Arc<Schemas>, CliError> {
        let registry = match &self.external_registry {
            Some(remote) => Registry::at(remote.clone()),
            None => Registry::of_cluster(self.client()?),
        };
        Ok(self
            .caches(&*self.node()?)
            .schemas
            .get_or_insert_with(|| Arc::new(Schemas::new(registry)))
            .clone())
    }

    /// Returns the cached client with the user's permissions. It connects on first use.
    pub(crate) fn client(&self) -> Result<Client, CliError> {
        let mut caches = self.caches(&*self.node()?);
        if let Some(client) = &caches.client {
            return Ok(client.clone());
        }
        Ok(caches.client.insert(self.new_client()?).clone())
    }

    /// Like [`Self::client`], but creates a client with its own connections.
    pub(crate) fn new_client(&self) -> Result<Client, CliError> {
        let (bootstrap, route) = match &self.endpoint {
            ClientEndpoint::PeerPort(port) => {
                let dial = InternalDial::new(self.node()?.view().clone(), *port, self.keys.clone())
                    .on_behalf_of(self.ui_user.clone());
                (dial.bootstrap().to_string(), Route::Inner(Arc::new(dial)))
            }
            ClientEndpoint::Bootstrap(addresses) => {
                (addresses.clone(), Route::Advertised(Default::default()))
            }
        };
        let client = ClientOptions {
            client_id: "highwater-page".into(),
            connect_max: RESPONSE_TIMEOUT,
            request_max: CALL_TIMEOUT,
            ..ClientOptions::default()
        };
        let options = ClusterOptions { client, call_max: CALL_TIMEOUT, ..ClusterOptions::default() };
        Cluster::new(route, &bootstrap, options)
            .map_err(|error| CliError::new(format!("{bootstrap}: {error}")))
    }
}
