//! A node's schema registry service. Every node accepts every call, and routes it to the node that can serve
//! it.
//!
//! ```text
//!  HTTP port ────────┐                ┌─▶ the leader of __schemas: reads its coordinator, runs the task, commits the change
//!                    ├─▶     call     ┤
//!  SchemaRegistry ───┘        │       └─▶ while there is no such topic, the active controller: the first change creates it
//!                             └─▶ the cache, for a schema by id while neither responds
//! ```
//!
//! The serving node checks the client's permissions, as the controller does for forwarded requests.

mod cache;
mod peers;
mod serve;
mod work;

use crate::audit::{self, AuditActor};
use crate::config::{HttpAccess, has_schemas_listener};
use crate::controller::ControllerCell;
use crate::partition::PartitionShell;
use crate::registration::BrokerMembership;
use crate::runtime::clock::Clock;
use crate::security::{HttpClient, HttpCredentials, HttpLogin, NodeSecurity};
use crate::view::NodeView;
use bytes::Bytes;
use cache::SchemaResponseCache;
use highwater_core::coordinator::internal_topics::{SCHEMAS_TOPIC, SCHEMAS_TOPIC_ID};
use highwater_core::coordinator::schemas::{CatalogCounts, SchemaCoordinator};
use highwater_core::ids::{BrokerId, PartitionIndex, TopicPartition};
use highwater_core::metadata::{FORMAT_FEATURE, FORMAT_SCHEMAS};
use highwater_core::security::anonymous::HttpApi;
use highwater_core::security::{ANONYMOUS, NODE, Operation, Resource};
use highwater_core::sorted::SortedMap;
use highwater_core::time::Instant;
use highwater_core::transport::{FrameKind, PendingRequests};
use highwater_registry::{
    RegistryApiError, RegistryErrorCode, RegistryRequest, RegistryResponse, SubjectPermissions,
};
use parking_lot::Mutex;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// How long a schema registry request waits for the registry's leader and its response. It is longer than a
/// leader election, and shorter than the clients' timeouts.
const CALL_TIMEOUT: Duration = Duration::from_secs(12);
/// The timeout of a schema lookup by id whose response is in the local cache. The registry's leader is still
/// queried first, because only it knows about deletions.
const CACHED_CALL_TIMEOUT: Duration = Duration::from_millis(250);
/// The delay between two attempts to serve a schema registry request.
const RETRY_BACKOFF: Duration = Duration::from_millis(20);
/// The memory limit for all schema registry requests in flight on this node, in bytes. While their total
/// exceeds it, new requests are rejected as busy.
const IN_FLIGHT_BYTES_MAX: usize = 256 << 20;
/// The bytes that each schema registry request counts against [`IN_FLIGHT_BYTES_MAX`] in addition to its body.
const CALL_OVERHEAD_BYTES: usize = 64 << 10;

const SCHEMAS_PARTITION: TopicPartition =
    TopicPartition { topic_id: SCHEMAS_TOPIC_ID, partition: PartitionIndex(0) };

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

/// Determines whether a request may modify the schema registry.
#[derive(Clone, Copy, PartialEq, Eq)]
enum WritePolicy {
    Allowed,
    /// Writes are allowed only if the operator has configured a schema registry listener on this node.
    IfEnabled,
}

/// The reason why an attempt at a schema registry call produced no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
enum AttemptFailure {
    /// The attempt did not change the registry, so it is safe to retry.
    NotApplied,
    /// The attempt may or may not have changed the registry.
    Unconfirmed,
}

/// Routes and serves the schema registry calls that reach this node. See the [module](self).
pub struct SchemaRegistryService {
    weak_self: Weak<Self>,
    shell: Arc<PartitionShell>,
    view: Arc<NodeView>,
    controller: Arc<ControllerCell>,
    membership: Arc<BrokerMembership>,
    security: Arc<NodeSecurity>,
    /// The clock for request timeouts. It ignores the time that tests skip, so that skipping does not time out
    /// waiting requests.
    clock: Clock,
    /// Whether the operator has configured a schema registry listener on this node. If not, clients can only
    /// read through this node.
    has_listener: bool,
    is_stopped: AtomicBool,
    in_flight_bytes: AtomicUsize,
    forwarded: Mutex<PendingRequests<peers::PendingForwardedCall>>,
    cache: Mutex<SchemaResponseCache>,
    response_counts: Mutex<SortedMap<u16, u64>>,
}

impl fmt::Debug for SchemaRegistryService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SchemaRegistryService")
    }
}

/// The bytes that one schema registry request counts against [`IN_FLIGHT_BYTES_MAX`]. They are subtracted from
/// the node's total on drop.
struct CallReservation<'a>(&'a AtomicUsize, usize);

impl Drop for CallReservation<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(self.1, Relaxed);
    }
}

/// The permissions of a schema registry caller. `None` means that the caller may do everything.
struct CallerPermissions(Option<Arc<crate::security::ConnectionPermissions>>);

impl SubjectPermissions for CallerPermissions {
    fn allows(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.0.as_ref().is_none_or(|permissions| permissions.is_allowed(operation, resource))
    }

    fn report_denial(&self, operation: Operation, resource: Resource<'_>) {
        if let Some(permissions) = &self.0 {
            permissions.report_denial("SchemaRegistry", operation, resource);
        }
    }
}

impl SchemaRegistryService {
    /// Creates the service and registers it for peer messages. It starts no task or thread, so a node without
    /// schemas pays nothing.
    pub(crate) fn new(
        shell: &Arc<PartitionShell>,
        view: &Arc<NodeView>,
        controller: &Arc<ControllerCell>,
        membership: &Arc<BrokerMembership>,
        security: &Arc<NodeSecurity>,
        seed: u64,
    ) -> Arc<Self> {
        let schemas = Arc::new_cyclic(|weak_self: &Weak<Self>| Self {
            weak_self: weak_self.clone(),
            clock: shell.clock.steady(),
            has_listener: has_schemas_listener(view.static_config()),
            is_stopped: AtomicBool::new(false),
            in_flight_bytes: AtomicUsize::new(0),
            forwarded: Mutex::new(PendingRequests::new(seed)),
            cache: Mutex::default(),
            response_counts: Mutex::default(),
            shell: shell.clone(),
            view: view.clone(),
            controller: controller.clone(),
            membership: membership.clone(),
            security: security.clone(),
        });
        let (weak_self, peers) = (&schemas.weak_self, &schemas.shell.peers);
        peers.register_handler(FrameKind::Schemas, weak_self.clone());
        peers.register_handler(FrameKind::SchemasReply, weak_self.clone());
        peers.watch_links(weak_self.clone());
        schemas
    }

    /// Serves a call that arrived on the schema registry's HTTP port, with the caller's permissions.
    pub async fn call(&self, call: SchemaCall) -> RegistryResponse {
        self.call_via("schema registry", call).await
    }

    /// Serves a schema registry request with the caller's permissions. `via` names, for the audit log, the port
    /// on which the request arrived. [`Self::call`] is the shorthand for the registry's own HTTP port.
    pub async fn call_via(&self, via: &'static str, call: SchemaCall) -> RegistryResponse {
        let actor =
            AuditActor { user: call.principal.clone(), address: call.host, via: via.into(), client_id: None };
        self.call_as(actor, call).await
    }

    /// Serves a schema registry request from any port, records it in the audit log under `actor` if it is
    /// audited, and counts the response for metrics.
    pub(crate) async fn call_as(&self, actor: AuditActor, call: SchemaCall) -> RegistryResponse {
        let line = audit::AuditLine::for_registry_request(actor, &call.method, &call.target, &call.body);
        let response = self.route(&call, WritePolicy::IfEnabled).await.unwrap_or_else(RegistryResponse::from);
        if let Some(line) = line {
            line.finish_with(&response);
        }
        self.count_response(&response);
        response
    }

    /// Serves a schema registry request for a mirror, which copies schemas from another cluster, with the
    /// node's own principal. Returns the HTTP status and body. If `schemas` is `None` because the node has
    /// stopped, the response is an error.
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
        let result = match schemas {
            Some(schemas) => schemas.route(&call, WritePolicy::Allowed).await,
            None => Err(RegistryApiError::new(RegistryErrorCode::NoLeader, "This node has ended.")),
        };
        let response = result.unwrap_or_else(RegistryResponse::from);
        (response.status, response.body)
    }

    /// Authenticates an HTTP client. First waits until this node's metadata is current, and fails if that takes
    /// longer than `CALL_TIMEOUT`.
    pub async fn authenticate(
        &self,
        access: &HttpAccess,
        client: &HttpClient,
        credentials: Option<HttpCredentials>,
    ) -> Result<HttpLogin, RegistryApiError> {
        self.wait_for_current_metadata(self.clock.mono() + CALL_TIMEOUT).await?;
        self.security.authenticate_http_client(&self.shell.pattern_pool, access, client, credentials).await
    }

    /// Counts a response by its status, for metrics.
    pub fn count_response(&self, response: &RegistryResponse) {
        *self.response_counts.lock().entry(response.status).or_default() += 1;
    }

    /// Returns the number of responses that this node has sent to its own clients, by HTTP status.
    pub fn response_counts(&self) -> SortedMap<u16, u64> {
        self.response_counts.lock().clone()
    }

    /// Returns the size statistics of the schema registry, or `None` unless this node leads the registry's
    /// partition and has loaded it.
    pub fn counts(&self) -> Option<CatalogCounts> {
        let partition = self.view.partition_table().get(SCHEMAS_PARTITION)?;
        let counts = partition.inspect_coordinators(|coordinators, _| {
            Some(coordinators.get::<SchemaCoordinator>()?.durable()?.counts())
        });
        counts.ok()?
    }

    /// Marks the node as stopping, so that waiting schema registry requests fail instead of retrying.
    pub(crate) fn stop(&self) {
        self.is_stopped.store(true, Relaxed);
    }

    /// Serves a schema registry request locally or forwards it to the node that can serve it, and retries until
    /// `CALL_TIMEOUT`. A non-idempotent request is not retried after an attempt with an unknown outcome. A
    /// lookup by id returns its cached response, if any, after the first failed attempt.
    async fn route(
        &self,
        call: &SchemaCall,
        write_policy: WritePolicy,
    ) -> Result<RegistryResponse, RegistryApiError> {
        let request = Arc::new(RegistryRequest::parse(&call.method, &call.target, call.body.clone())?);
        if let Some(response) = request.static_response() {
            return Ok(response);
        }
        if request.is_write() && write_policy == WritePolicy::IfEnabled && !self.has_listener {
            let message = format!(
                "The schema registry is not open on node {}, so it only reads. Start the brokers with --schemas HOST:PORT \
                 (highwater.schemas.listener).",
                self.view.id()
            );
            return Err(RegistryApiError::new(RegistryErrorCode::NotPermitted, message));
        }
        let _reservation = self.admit(call)?;
        let cached = if request.is_lookup_by_id() { self.cached_response(call) } else { None };
        let deadline = self.clock.mono() + if cached.is_some() { CACHED_CALL_TIMEOUT } else { CALL_TIMEOUT };
        self.wait_for_current_metadata(deadline).await?;
        if *call.principal == *ANONYMOUS
            && let Some(restriction) = self.security.bypassed_restriction(HttpApi::Schemas)
        {
            let message = format!("This node refuses anonymous callers, because {restriction}.");
            return Err(RegistryApiError::new(RegistryErrorCode::Internal, message));
        }
        self.require_authorizer(call)?;
        if request.is_cluster_id_query() {
            return Ok(RegistryRequest::cluster_id_response(self.view.image().cluster_id()));
        }
        let mut failure = AttemptFailure::NotApplied;
        loop {
            let attempt = match self.serving_node()? {
                Some(node) if node == self.view.id() => self.serve_locally(call, &request, deadline).await,
                Some(node) => self.forward(node, call, &request, deadline).await,
                None => Err(AttemptFailure::NotApplied),
            };
            match attempt {
                Ok(response) => {
                    if request.is_lookup_by_id() {
                        self.cache.lock().record(&call.target, &response);
                    }
                    return Ok(response);
                }
                Err(AttemptFailure::Unconfirmed) if !request.is_idempotent() => {
                    return Err(RegistryApiError::unconfirmed());
                }
                Err(AttemptFailure::Unconfirmed) if request.is_write() => {
                    failure = AttemptFailure::Unconfirmed;
                }
                Err(_) => {}
            }
            if let Some(response) = cached {
                return Ok(response);
            }
            if !self.back_off(deadline).await {
                return Err(if failure == AttemptFailure::Unconfirmed {
                    RegistryApiError::unconfirmed()
                } else {
                    self.timeout_error()
                });
            }
        }
    }

    /// Returns the node that serves schema registry requests according to the local metadata: the leader of
    /// `__schemas`, or the active controller while that topic does not exist. Returns `None` during an
    /// election. Fails if the cluster's feature level is too low, or a user's topic has that name.
    fn serving_node(&self) -> Result<Option<BrokerId>, RegistryApiError> {
        let image = self.view.image();
        if !image.supports_schemas() {
            let message = format!(
                "The schema registry needs level {FORMAT_SCHEMAS} of {FORMAT_FEATURE}. Run `highwater cluster features upgrade` \
                 once all nodes have this release."
            );
            return Err(RegistryApiError::new(RegistryErrorCode::NotPermitted, message));
        }
        match image.topic(SCHEMAS_TOPIC) {
            // The local metadata may be stale. Only the controller can confirm that no schema was ever
            // acknowledged.
            None => Ok(self.controller.active_controller()),
            Some(topic) if topic.id == SCHEMAS_TOPIC_ID => {
                Ok(image.partition(SCHEMAS_PARTITION).and_then(|state| state.leader))
            }
            Some(_) => {
                let message = format!(
                    "The schema registry needs the name {SCHEMAS_TOPIC}, and a user has created a topic of that name. Copy its \
                     records to another topic, and delete it."
                );
                Err(RegistryApiError::new(RegistryErrorCode::NotPermitted, message))
            }
        }
    }

    fn timeout_error(&self) -> RegistryApiError {
        let reason = match self.serving_node() {
            Ok(Some(node)) => {
                format!("node {node} is loading it, is busy, or lacks its replicas or its controller")
            }
            _ if self.view.image().topic(SCHEMAS_TOPIC).is_some() => format!("{SCHEMAS_TOPIC} has no leader"),
            _ => "there is no active controller".to_owned(),
        };
        RegistryApiError::new(
            RegistryErrorCode::NoLeader,
            format!("The schema registry has not answered within {} s: {reason}.", CALL_TIMEOUT.as_secs()),
        )
    }

    /// Whether the local users, ACLs and feature levels are at least as recent as the start of this process.
    fn has_current_metadata(&self) -> bool {
        self.security.has_current_metadata() || self.controller.is_active()
    }

    async fn wait_for_current_metadata(&self, deadline: Instant) -> Result<(), RegistryApiError> {
        // A new cluster's controller becomes active shortly before it writes the feature levels.
        while !self.has_current_metadata() || self.view.image().cluster_id().is_none() {
            if !self.back_off(deadline).await {
                return Err(RegistryApiError::new(
                    RegistryErrorCode::NoLeader,
                    "This node has just started, and waits for its controller.",
                ));
            }
        }
        Ok(())
    }

    /// Sleeps before the next attempt. Returns `false` if the deadline has passed or the node is stopping.
    async fn back_off(&self, deadline: Instant) -> bool {
        self.clock.sleep(RETRY_BACKOFF).await;
        self.clock.mono() < deadline && !self.is_stopped.load(Relaxed)
    }

    fn admit(&self, call: &SchemaCall) -> Result<CallReservation<'_>, RegistryApiError> {
        let reservation = CallReservation(&self.in_flight_bytes, CALL_OVERHEAD_BYTES + call.body.len());
        if self.in_flight_bytes.fetch_add(reservation.1, Relaxed) > IN_FLIGHT_BYTES_MAX {
            return Err(RegistryApiError::busy());
        }
        Ok(reservation)
    }

    /// Fails if other brokers' ACLs restrict the caller, and this node cannot check them. This applies to the
    /// leader of `__schemas`, and to the receiving node, which may respond from its cache.
    fn require_authorizer(&self, call: &SchemaCall) -> Result<(), RegistryApiError> {
        let Some(restriction) = self.security.bypassed_acls(&call.principal) else { return Ok(()) };
        let message = format!("Node {} refuses schema requests, because {restriction}.", self.view.id());
        Err(RegistryApiError::new(RegistryErrorCode::Internal, message))
    }

    fn permissions(&self, call: &SchemaCall) -> CallerPermissions {
        CallerPermissions(self.security.permissions(&call.principal, call.host))
    }

    /// Returns the cached response to a schema lookup, if there is one and the current ACLs allow the client to
    /// describe the schema's topic.
    fn cached_response(&self, call: &SchemaCall) -> Option<RegistryResponse> {
        let response = self.cache.lock().get(&call.target)?;
        let topic = response.cacheable_for_topic.as_deref()?;
        self.permissions(call).allows(Operation::Describe, Resource::topic(topic)).then_some(response)
    }
}
