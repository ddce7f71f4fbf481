//! What the page looks through: the node, a client of the cluster, and what all browsers share.
//!
//! The node's own viewer makes the shared snapshots, with all permissions. Each person gets another, whose client the brokers
//! treat as that person. The snapshots and the node's metadata are not filtered: a view checks each name that it takes from them.

use super::cluster::{self, Snapshot};
use super::decoding::Schemas;
use super::groups::{self, Groups};
use super::shared::Shared;
use super::starts::{self, Starts};
use super::{healing, mirrors, transactions};
use highwater_broker::audit;
use highwater_broker::node::Node;
use highwater_broker::security::{UiUser, UserPermissions};
use highwater_client::{ClientOptions, Cluster, ClusterOptions, Topic};
use highwater_core::coordinator::schemas::Subject;
use highwater_core::security::{Acls, Operation, Resource};
use highwater_core::sync::{Mutex, MutexGuard};
use highwater_operations::CliError;
use highwater_operations::client::{Client, Route, named_topic};
use highwater_platform::{InternalDial, NodeCredentials};
use highwater_registry_client::{Registry, Remote};
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// How long one broker may take to answer: one that is paused must not hold up what the others say.
pub(crate) const ANSWER_MAX: Duration = Duration::from_secs(2);

/// How long a call may take with its retries.
const CALL_MAX: Duration = Duration::from_secs(5);

const CLUSTER_INTERVAL: Duration = Duration::from_secs(1);
const GROUPS_INTERVAL: Duration = Duration::from_secs(2);
const HEALING_INTERVAL: Duration = Duration::from_secs(3);

/// The most people whose connections and cached schemas are kept between their requests.
const PEOPLE_MAX: usize = 32;

/// Where the page's client enters the cluster.
#[derive(Clone, Debug)]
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
    pub(crate) keys: Arc<NodeCredentials>,
    /// `None` for the node's own viewer.
    person: Option<UiUser>,
    permissions: UserPermissions,
    /// The viewers of those who were here last, the latest at the end.
    people: Mutex<Vec<Arc<Self>>>,
    caches: Mutex<Caches>,
    /// It takes the place of the cluster's own schema registry.
    pub(super) other_registry: Option<Remote>,
    pub(super) starts: Arc<Shared<Starts>>,
    pub(super) cluster: Arc<Shared<Snapshot>>,
    pub(super) groups: Arc<Shared<Groups>>,
    pub(super) transactions: Arc<Shared<Result<transactions::Look, CliError>>>,
    pub(super) healing: Arc<Shared<healing::HealingSnapshot>>,
    pub(super) mirrors: Arc<Shared<Result<mirrors::Look, CliError>>>,
}

/// What remembers topics and schemas that a person was allowed to see.
#[derive(Debug, Default)]
struct Caches {
    /// The ACLs of that time. The weak pointer keeps their address from being used again.
    acls: Weak<Acls>,
    client: Option<Client>,
    schemas: Option<Arc<Schemas>>,
}

impl Viewer {
    pub(crate) fn new(
        node: &Arc<Node>,
        entrance: Entrance,
        keys: Arc<NodeCredentials>,
        other_registry: Option<Remote>,
    ) -> Arc<Self> {
        Arc::new_cyclic(|me: &Weak<Self>| {
            let (of_cluster, of_groups, of_transactions) = (me.clone(), me.clone(), me.clone());
            let of_mirrors = me.clone();
            let of_healing = me.clone();
            let of_starts = me.clone();
            Self {
                node: Arc::downgrade(node),
                entrance,
                keys,
                person: None,
                permissions: UserPermissions::default(),
                people: Mutex::default(),
                caches: Mutex::default(),
                other_registry,
                starts: Shared::new(
                    CLUSTER_INTERVAL,
                    Box::new(move |last| Box::pin(starts::look(of_starts.clone(), last))),
                ),
                cluster: Shared::new(
                    CLUSTER_INTERVAL,
                    Box::new(move |last| Box::pin(cluster::look(of_cluster.clone(), last))),
                ),
                transactions: Shared::new(
                    GROUPS_INTERVAL,
                    Box::new(move |_| Box::pin(transactions::look(of_transactions.clone()))),
                ),
                healing: Shared::new(
                    HEALING_INTERVAL,
                    Box::new(move |_| Box::pin(healing::query(of_healing.clone()))),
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

    /// The viewer of a person, while the node runs.
    pub(super) fn of(&self, person: &UiUser) -> Option<Arc<Self>> {
        let node = self.node.upgrade()?;
        let mut people = self.people.lock();
        let viewer = match people.iter().position(|known| known.person.as_ref() == Some(person)) {
            Some(at) => people.remove(at),
            None => Arc::new(Self {
                person: Some(person.clone()),
                permissions: UserPermissions::for_ui_user(person, node.security()),
                people: Mutex::default(),
                caches: Mutex::default(),
                node: self.node.clone(),
                entrance: self.entrance.clone(),
                keys: self.keys.clone(),
                other_registry: self.other_registry.clone(),
                starts: self.starts.clone(),
                cluster: self.cluster.clone(),
                groups: self.groups.clone(),
                transactions: self.transactions.clone(),
                healing: self.healing.clone(),
                mirrors: self.mirrors.clone(),
            }),
        };
        if people.len() >= PEOPLE_MAX {
            people.remove(0);
        }
        people.push(viewer.clone());
        Some(viewer)
    }

    /// Whether any ACL applies to the person.
    pub(super) const fn is_restricted(&self) -> bool {
        self.permissions.is_restricted()
    }

    /// Decides by the present ACLs. A denial is not logged, so use this to filter lists.
    pub(super) fn allows(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.permissions.is_allowed(operation, resource)
    }

    /// Checks a permission on something that the person has named. A denial is logged.
    pub(super) fn require(&self, operation: Operation, resource: Resource<'_>) -> Result<(), CliError> {
        if self.allows(operation, resource) {
            return Ok(());
        }
        self.permissions.report_ui_denial(operation, resource);
        let person = self.person.as_ref().expect("the node's own viewer may do everything");
        let lacks = format!("the {} permission on {resource}", operation.name());
        let user = person.user().unwrap_or_default();
        Err(CliError::denied(format!("{user} lacks {lacks}; `highwater acl allow` grants it")))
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

    /// Writes the audit line of a change that [`Self::require`] has stopped before any broker heard of it.
    pub(super) fn audit_denial(&self, route: &str, error: &CliError) {
        if let Some(person) = &self.person {
            audit::log_web_ui_denial(
                person,
                &serde_json::json!({ "route": route, "why": error.to_string() }),
            );
        }
    }

    /// Whether Metadata would list the topic.
    pub(super) fn shows_topic(&self, topic: &str) -> bool {
        self.allows(Operation::Describe, Resource::topic(topic))
    }

    /// Whether DescribeLogDirs, DescribeQuorum and the status of mirrors would be answered.
    pub(super) fn shows_cluster(&self) -> bool {
        self.allows(Operation::Describe, Resource::CLUSTER)
    }

    /// The cluster's own registry checks by itself. Another one knows only the node's login, so the same rule is applied here.
    pub(super) fn shows_subject(&self, subject: &str) -> bool {
        self.other_registry.is_none() || self.shows_topic(Subject::parse(subject).topic())
    }

    /// Why a shared snapshot could not be made, without the names that the reason may contain.
    pub(super) fn shown_trouble(&self, why: &str) -> String {
        if self.is_restricted() { "a broker does not answer" } else { why }.to_owned()
    }

    fn caches(&self, node: &Node) -> MutexGuard<'_, Caches> {
        let acls = Arc::downgrade(&node.image().security().acls);
        let mut caches = self.caches.lock();
        if self.is_restricted() && !caches.acls.ptr_eq(&acls) {
            *caches = Caches { acls, ..Caches::default() };
        }
        caches
    }

    /// The node, while it runs.
    pub(crate) fn node(&self) -> Result<Arc<Node>, CliError> {
        self.node.upgrade().ok_or_else(super::node_stopping)
    }

    /// The schema registry. It is first asked when a view needs it.
    pub(super) fn schemas(&self) -> Result<Arc<Schemas>, CliError> {
        let registry = match &self.other_registry {
            Some(remote) => Registry::at(remote.clone()),
            None => Registry::of_cluster(self.client()?),
        };
        Ok(self
            .caches(&*self.node()?)
            .schemas
            .get_or_insert_with(|| Arc::new(Schemas::new(registry)))
            .clone())
    }

    /// A client with the person's permissions. It connects when it is first used.
    pub(crate) fn client(&self) -> Result<Client, CliError> {
        let mut caches = self.caches(&*self.node()?);
        if let Some(client) = &caches.client {
            return Ok(client.clone());
        }
        Ok(caches.client.insert(self.new_client()?).clone())
    }

    /// The same with connections of its own.
    pub(crate) fn new_client(&self) -> Result<Client, CliError> {
        let (bootstrap, route) = match &self.entrance {
            Entrance::PeerPort(port) => {
                let dial = InternalDial::new(self.node()?.view().clone(), *port, self.keys.clone())
                    .on_behalf_of(self.person.clone());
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
        Cluster::new(route, &bootstrap, options)
            .map_err(|error| CliError::new(format!("{bootstrap}: {error}")))
    }
}
