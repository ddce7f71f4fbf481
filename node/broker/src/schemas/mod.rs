//! A node's schema registry service. Every node accepts every call, and routes it to the node that can serve
//! it.
//!
//! ```text
//!  HTTP port ────────┐                ┌─▶ the leader of __schemas: reads its coordinator, runs the task, commits the change
//!                    ├─▶ Schemas::call┤
//!  SchemaRegistry ───┘        │       └─▶ while there is no such topic, the active controller: the first change creates it
//!                             └─▶ the cache, for a schema by id while neither answers
//! ```
//!
//! The serving node checks the client's permissions, as the controller does for forwarded requests.

mod answer;
mod cache;
mod peers;
mod work;

use crate::audit::{self, Actor};
use crate::config::{HttpAccess, has_schemas_listener};
use crate::controller::ControllerCell;
use crate::partition::Shell;
use crate::registration::Membership;
use crate::runtime::clock::Clock;
use crate::security::{HttpClient, HttpCredentials, HttpLogin, NodeSecurity};
use crate::view::View;
use bytes::Bytes;
use cache::Cache;
use highwater_core::coordinator::internal_topics::{SCHEMAS_TOPIC, SCHEMAS_TOPIC_ID};
use highwater_core::coordinator::schemas::{Counts, SchemaCoordinator};
use highwater_core::ids::{BrokerId, PartitionIndex, TopicPartition};
use highwater_core::metadata::{FORMAT_FEATURE, FORMAT_SCHEMAS};
use highwater_core::security::{NODE, Operation, Resource};
use highwater_core::sorted::SortedMap;
use highwater_core::sync::Mutex;
use highwater_core::time::Instant;
use highwater_core::transport::{FrameKind, OpenQuestions};
use highwater_registry::{Code, Problem, Request, Response, Rights};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// How long a call waits for a leader and its response. It is longer than a leader election, and shorter than
/// the clients' timeouts.
const PATIENCE: Duration = Duration::from_secs(12);
/// The timeout of a call whose response is in the cache. The leader is still queried first, because only it
/// knows about deletions.
const PATIENCE_WITH_CACHE: Duration = Duration::from_millis(250);
/// The delay between two attempts of a call.
const RETRY_BACKOFF: Duration = Duration::from_millis(20);
/// The memory limit for all calls in flight, in bytes.
const CALLS_BYTES_MAX: usize = 256 << 20;
/// The bytes that each call counts against [`IN_FLIGHT_BYTES_MAX`] in addition to its body.
const CALL_BYTES: usize = 64 << 10;

const PARTITION: TopicPartition = TopicPartition { topic_id: SCHEMAS_TOPIC_ID, partition: PartitionIndex(0) };

/// One request to the schema registry's REST API, with the identity of its caller.
#[derive(Clone, Debug)]
pub struct SchemaCall {
    /// The HTTP method, such as `GET`.
    pub method: String,
    /// The request path, including the query string.
    pub target: String,
    /// The request body: JSON, or empty.
    pub body: Bytes,
    /// The caller's principal, such as `User:ada`.
    pub principal: Arc<str>,
    /// The caller's IP address.
    pub host: IpAddr,
}

/// Determines whether a call may modify the schema registry.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Writes {
    Allowed,
    /// Writes are allowed only if the operator has configured a schema registry listener on this node.
    IfOpen,
}

/// The reason why an attempt at a schema registry call produced no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
enum Miss {
    /// The attempt did not change the registry, so it is safe to retry.
    Untried,
    /// The attempt may or may not have changed the registry.
    Unconfirmed,
}

/// Routes and serves the schema registry calls that reach this node. See the [module](self).
pub struct Schemas {
    me: Weak<Self>,
    shell: Arc<Shell>,
    view: Arc<View>,
    controller: Arc<ControllerCell>,
    membership: Arc<Membership>,
    security: Arc<NodeSecurity>,
    /// A steady clock, so that a test that skips time does not time out the waiting calls.
    clock: Clock,
    /// Whether the operator has configured a schema registry listener on this node. If not, clients can only
    /// read through this node.
    is_open: bool,
    is_stopped: AtomicBool,
    calls_bytes: AtomicUsize,
    asked: Mutex<OpenQuestions<peers::Waiting>>,
    cache: Mutex<Cache>,
    responses: Mutex<SortedMap<u16, u64>>,
}

impl fmt::Debug for Schemas {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Schemas")
    }
}

/// A call's reservation of bytes from [`IN_FLIGHT_BYTES_MAX`], released on drop.
struct Admitted<'a>(&'a AtomicUsize, usize);

impl Drop for Admitted<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(self.1, Relaxed);
    }
}

/// The permissions of a schema registry caller. `None` means that the caller may do everything.
struct UserRights(Option<Arc<crate::security::Rights>>);

impl Rights for UserRights {
    fn allows(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.0.as_ref().is_none_or(|rights| rights.allow(operation, resource))
    }

    fn denied(&self, operation: Operation, resource: Resource<'_>) {
        if let Some(rights) = &self.0 {
            rights.report("SchemaRegistry", operation, resource);
        }
    }
}

impl Schemas {
    /// Creates the service and registers it for peer messages. It starts no task or thread, so a node without
    /// schemas pays nothing.
    pub(crate) fn new(
        shell: &Arc<Shell>,
        view: &Arc<View>,
        controller: &Arc<ControllerCell>,
        membership: &Arc<Membership>,
        security: &Arc<NodeSecurity>,
        seed: u64,
    ) -> Arc<Self> {
        let schemas = Arc::new_cyclic(|me: &Weak<Self>| Self {
            me: me.clone(),
            clock: shell.clock.steady(),
            is_open: has_schemas_listener(view.fixed()),
            is_stopped: AtomicBool::new(false),
            calls_bytes: AtomicUsize::new(0),
            asked: Mutex::new(OpenQuestions::new(seed)),
            cache: Mutex::default(),
            responses: Mutex::default(),
            shell: shell.clone(),
            view: view.clone(),
            controller: controller.clone(),
            membership: membership.clone(),
            security: security.clone(),
        });
        let (me, peers) = (&schemas.me, &schemas.shell.peers);
        peers.handle(FrameKind::Schemas, me.clone());
        peers.handle(FrameKind::SchemasReply, me.clone());
        peers.watch_links(me.clone());
        schemas
    }

    /// Serves a call that arrived on the schema registry's HTTP port, with the caller's permissions.
    pub async fn call(&self, call: SchemaCall) -> Response {
        self.call_via("schema registry", call).await
    }

    /// Like [`Self::call`], for a call that arrived on another port. `via` names that port in the audit log.
    pub async fn call_via(&self, via: &'static str, call: SchemaCall) -> Response {
        let actor = Actor { user: call.principal.clone(), from: call.host, via: via.into(), client_id: None };
        self.call_of(actor, call).await
    }

    /// Serves a call from any source, audits it under `actor`, and counts the response.
    pub(crate) async fn call_of(&self, actor: Actor, call: SchemaCall) -> Response {
        let line = audit::Line::of_registry(actor, &call.method, &call.target, &call.body);
        let response = self.route(&call, Writes::IfOpen).await.unwrap_or_else(Response::from);
        if let Some(line) = line {
            line.finish_with(&response);
        }
        self.count(&response);
        response
    }

    /// Serves a mirror's call with the node's own principal, and returns the HTTP status and body. `schemas` is
    /// `None` once the node has stopped.
    pub(crate) async fn call_as_node(
        schemas: Option<Arc<Self>>,
        method: &'static str,
        target: String,
        body: String,
    ) -> (u16, Bytes) {
        let call = SchemaCall {
            method: method.to_owned(),
            target,
            body: body.into(),
            principal: NODE.into(),
            host: Ipv4Addr::LOCALHOST.into(),
        };
        // Always allow writes: the active controller may have no registry listener, and the mirror's creator
        // requested these changes.
        let answered = match schemas {
            Some(schemas) => schemas.route(&call, Writes::Allowed).await,
            None => Err(Problem::new(Code::NoLeader, "This node has ended.")),
        };
        let response = answered.unwrap_or_else(Response::from);
        (response.status, response.body)
    }

    /// Authenticates an HTTP client. Waits first until this node's metadata is current.
    pub async fn log_in(
        &self,
        access: &HttpAccess,
        client: &HttpClient,
        credentials: Option<HttpCredentials>,
    ) -> Result<HttpLogin, Problem> {
        self.until_informed(self.clock.mono() + PATIENCE).await?;
        self.security.identify_over_http(&self.shell.patterns, access, client, credentials).await
    }

    /// Counts a response by its status, for metrics.
    pub fn count(&self, response: &Response) {
        *self.responses.lock().entry(response.status).or_default() += 1;
    }

    /// Returns the number of responses that this node has sent to its own clients, by HTTP status.
    pub fn responses(&self) -> SortedMap<u16, u64> {
        self.responses.lock().clone()
    }

    /// Returns the registry's size counters, or `None` unless this node leads the registry's partition.
    pub fn counts(&self) -> Option<Counts> {
        let partition = self.view.partition_table().get(PARTITION)?;
        let counts = partition
            .inspect_coordinators(|all, _| Some(all.get::<SchemaCoordinator>()?.durable()?.counts()));
        counts.ok()?
    }

    /// Marks the node as stopping, so that waiting calls give up.
    pub(crate) fn stop(&self) {
        self.is_stopped.store(true, Relaxed);
    }

    /// Sends a call to the node that can serve it, and retries until the deadline. Falls back to the cache for
    /// a schema by id.
    async fn route(&self, call: &SchemaCall, writes: Writes) -> Result<Response, Problem> {
        let request = Arc::new(Request::parse(&call.method, &call.target, call.body.clone())?);
        if let Some(response) = request.fixed_response() {
            return Ok(response);
        }
        if request.is_write() && writes == Writes::IfOpen && !self.is_open {
            let message = format!(
                "The schema registry is not open on node {}, so it only reads. Start the brokers with --schemas HOST:PORT \
                 (highwater.schemas.listener).",
                self.view.id()
            );
            return Err(Problem::new(Code::NotPermitted, message));
        }
        let _admitted = self.admit(call)?;
        let cached = if request.is_by_id() { self.cached(call) } else { None };
        let deadline = self.clock.mono() + if cached.is_some() { PATIENCE_WITH_CACHE } else { PATIENCE };
        self.until_informed(deadline).await?;
        if request.asks_for_cluster() {
            return Ok(Request::cluster_response(self.view.image().cluster_id()));
        }
        let mut miss = Miss::Untried;
        loop {
            let attempt = match self.answerer()? {
                Some(node) if node == self.view.id() => self.answer(call, &request, deadline).await,
                Some(node) => self.ask(node, call, deadline).await,
                None => Err(Miss::Untried),
            };
            match attempt {
                Ok(response) => {
                    if request.is_by_id() {
                        self.cache.lock().note(&call.target, &response);
                    }
                    return Ok(response);
                }
                Err(Miss::Unconfirmed) if !request.is_repeatable() => return Err(Problem::unconfirmed()),
                Err(Miss::Unconfirmed) if request.is_write() => miss = Miss::Unconfirmed,
                Err(_) => {}
            }
            if let Some(response) = cached {
                return Ok(response);
            }
            if !self.pause(deadline).await {
                return Err(if miss == Miss::Unconfirmed {
                    Problem::unconfirmed()
                } else {
                    self.no_answer()
                });
            }
        }
    }

    /// Returns the node that serves registry calls according to the local metadata, or `None` during an
    /// election.
    fn answerer(&self) -> Result<Option<BrokerId>, Problem> {
        let image = self.view.image();
        if !image.takes_schemas() {
            let message = format!(
                "The schema registry needs level {FORMAT_SCHEMAS} of {FORMAT_FEATURE}. Run `highwater cluster features upgrade` \
                 once all nodes have this release."
            );
            return Err(Problem::new(Code::NotPermitted, message));
        }
        match image.topic(SCHEMAS_TOPIC) {
            // The local metadata may be stale. Only the controller can confirm that no schema was ever
            // acknowledged.
            None => Ok(self.controller.active_controller()),
            Some(topic) if topic.id == SCHEMAS_TOPIC_ID => {
                Ok(image.partition(PARTITION).and_then(|state| state.leader))
            }
            Some(_) => {
                let message = format!(
                    "The schema registry needs the name {SCHEMAS_TOPIC}, and a user has created a topic of that name. Copy its \
                     records to another topic, and delete it."
                );
                Err(Problem::new(Code::NotPermitted, message))
            }
        }
    }

    fn no_answer(&self) -> Problem {
        let why = match self.answerer() {
            Ok(Some(node)) => {
                format!("node {node} is loading it, is busy, or lacks its replicas or its controller")
            }
            _ if self.view.image().topic(SCHEMAS_TOPIC).is_some() => format!("{SCHEMAS_TOPIC} has no leader"),
            _ => "there is no active controller".to_owned(),
        };
        Problem::new(
            Code::NoLeader,
            format!("The schema registry has not answered within {} s: {why}.", PATIENCE.as_secs()),
        )
    }

    /// Whether the local users, ACLs and feature levels are at least as recent as the start of this process.
    fn is_informed(&self) -> bool {
        self.security.is_informed() || self.controller.is_active()
    }

    async fn until_informed(&self, deadline: Instant) -> Result<(), Problem> {
        // A new cluster's controller becomes active shortly before it writes the feature levels.
        while !self.is_informed() || self.view.image().cluster_id().is_none() {
            if !self.pause(deadline).await {
                return Err(Problem::new(
                    Code::NoLeader,
                    "This node has just started, and waits for its controller.",
                ));
            }
        }
        Ok(())
    }

    /// Sleeps before the next attempt. Returns `false` if the deadline has passed or the node is stopping.
    async fn pause(&self, deadline: Instant) -> bool {
        self.clock.sleep(RETRY_BACKOFF).await;
        self.clock.mono() < deadline && !self.is_stopped.load(Relaxed)
    }

    fn admit(&self, call: &SchemaCall) -> Result<Admitted<'_>, Problem> {
        let admitted = Admitted(&self.calls_bytes, CALL_BYTES + call.body.len());
        if self.calls_bytes.fetch_add(admitted.1, Relaxed) > CALLS_BYTES_MAX {
            return Err(Problem::busy());
        }
        Ok(admitted)
    }

    fn rights(&self, call: &SchemaCall) -> UserRights {
        UserRights(self.security.rights(&call.principal, call.host))
    }

    /// Returns the cached response to a call, if the caller may see it under the current ACLs.
    fn cached(&self, call: &SchemaCall) -> Option<Response> {
        let response = self.cache.lock().get(&call.target)?;
        let topic = response.lasting_for.as_deref()?;
        self.rights(call).allows(Operation::Describe, Resource::topic(topic)).then_some(response)
    }
}
