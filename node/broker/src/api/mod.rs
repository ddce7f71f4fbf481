//! Handlers for Kafka requests, with one module per family of APIs. [`NodeService`] decodes each request and
//! dispatches it to its handler.
//!
//! Handlers run on the connection's own task and never block. A request that cannot complete immediately (a
//! waiting fetch, a join, a commit that must become durable) keeps its [`Responder`], and the component that
//! completes the request sends the response.

mod authorization;
mod cluster;
mod cluster_control;
mod configs;
mod delete_records;
mod disk_usage;
mod fetch;
mod groups;
mod leaders;
mod librdkafka;
mod log_dirs;
mod metadata;
mod mirror;
mod new_partitions;
mod offsets;
mod oversized;
mod pace;
mod produce;
mod producers;
mod quorum;
mod quotas;
mod request_limits;
mod restore;
mod schemas;
mod security;
mod share;
mod starting;
mod store_settings;
mod topics;
mod transactions;

pub use crate::forward::Responder;
pub use disk_usage::log_dir;

use authorization::BrokerAccess;
use oversized::OversizedBatches;
use pace::ProducerPacer;

use crate::audit::{self, AuditActor};
use crate::forward::{self, RawRequest};
use crate::node::Node;
use crate::requests::caller::Caller;
use crate::runtime::latency::Stopwatch;
use crate::security::{ConnectionPermissions, STALE_METADATA_REASON, SaslSession, UiUser};
use highwater_core::fetch::QuotaTurns;
use highwater_core::security::{ANONYMOUS, NODE};
use highwater_core::share::ShareSessionKey;
use highwater_core::time::Instant;
use highwater_core::transport::PEER_LISTENER;
use highwater_net_tcp::{
    ApiTable, CloseReason, ConnCtx, ConnInfo, LoginPhase, ReplyQueue, RequestBarrier, RequestBatch,
    RequestFilter, RequestHeader, Service, ServiceRequest,
};
use highwater_protocol::messages::{
    ApiVersionsRequest, ClusterControlRequest, EXTENSION_API_KEYS, MirrorRequest, RestoreRequest,
    SchemaRegistryRequest,
};
use highwater_protocol::{
    ApiKey, BrokerFeatures, ErrorCode, Reader, RequestBody, ResponseHeader, api_versions_response,
};
use parking_lot::Mutex;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// The broker's state for one client connection.
#[derive(Debug)]
pub struct ConnState {
    /// The client's principal. For a forwarded request, this is the principal that the forwarding node
    /// authenticated.
    pub principal: Arc<str>,
    /// The principal's permissions under the ACLs. `None` if the principal may do everything, because it is a
    /// super user or the node has no authorizer.
    permissions: Option<Arc<ConnectionPermissions>>,
    /// The SASL authentication state. Present only on a listener that uses SASL.
    session: Option<Box<SaslSession>>,
    /// The user on whose behalf this connection sends requests, for example a user of the web UI. `None` unless
    /// the connection belongs to a node's internal client that impersonates a user.
    ui_user: Option<UiUser>,
    audit: audit::ConnectionAuditState,
    /// The client's software name and version (KIP-511), if the client sent them in ApiVersions.
    pub software: Option<(String, String)>,
    /// The state of the workarounds for bugs in the client's version of librdkafka.
    workarounds: librdkafka::LibrdkafkaWorkarounds,
    /// Slows this connection's produce requests down while the disk cannot keep up.
    pacer: ProducerPacer,
    /// The Produce requests that the connection has read together, queued so that their batches are appended
    /// together after the last request is validated. A full queue, a transactional request or a quota causes an
    /// earlier append.
    produces: produce::ProduceQueue,
    /// The connection's waiting fetch requests, which are cancelled when the connection closes.
    fetches: Vec<Arc<fetch::PendingFetch>>,
    /// Notices when the connection's consumer does not advance. `None` until its first fetch.
    fetch_progress: Option<Arc<fetch::FetchProgressMonitor>>,
    /// The order in which fetches read their partitions while a quota limits the responses.
    quota_turns: Option<Arc<Mutex<QuotaTurns>>>,
    /// The connection's waiting ShareFetch requests, which are cancelled when the connection closes.
    share_fetches: Vec<Arc<share::PendingShareFetch>>,
    /// The share sessions that end when this connection closes.
    share_sessions: Vec<ShareSessionKey>,
}

impl Default for ConnState {
    fn default() -> Self {
        Self {
            principal: ANONYMOUS.into(),
            permissions: None,
            session: None,
            ui_user: None,
            audit: audit::ConnectionAuditState::default(),
            software: None,
            workarounds: librdkafka::LibrdkafkaWorkarounds::default(),
            pacer: ProducerPacer::default(),
            produces: produce::ProduceQueue::default(),
            fetches: Vec::new(),
            fetch_progress: None,
            quota_turns: None,
            share_fetches: Vec::new(),
            share_sessions: Vec::new(),
        }
    }
}

impl ConnState {
    fn with_principal(node: &Node, conn: &ConnInfo, principal: &str) -> Self {
        let mut state = Self::default();
        state.set_principal(node, conn, principal.into());
        state
    }

    fn set_principal(&mut self, node: &Node, conn: &ConnInfo, principal: Arc<str>) {
        self.permissions = node.security().permissions(&principal, conn.peer.ip());
        self.principal = principal;
    }

    /// Returns the identity of a request's sender for the audit log: the impersonated user if there is one, and
    /// otherwise the connection's client.
    fn actor(&self, conn: &ConnInfo, header: &RequestHeader) -> AuditActor {
        match &self.ui_user {
            Some(ui_user) => AuditActor::for_ui_user(ui_user),
            None => AuditActor::for_client(self.principal.clone(), conn, header),
        }
    }

    /// Keeps a waiting fetch alive until its response is sent or the connection closes.
    fn track_fetch(&mut self, pending: Arc<fetch::PendingFetch>) {
        self.fetches.retain(|fetch| !fetch.is_finished());
        self.fetches.push(pending);
    }
}

impl ConnState {
    /// Keeps a waiting ShareFetch request alive until its response is sent or the connection closes.
    fn track_share_fetch(&mut self, pending: Arc<share::PendingShareFetch>) {
        self.share_fetches.retain(|fetch| !fetch.is_finished());
        self.share_fetches.push(pending);
    }

    /// Makes the waiting ShareFetch requests respond early. Responses are sent in request order, so a share
    /// fetch that waits for records would delay the next response.
    fn expedite_share_fetches(&mut self) {
        self.share_fetches.iter().for_each(|fetch| fetch.complete_early());
        self.share_fetches.retain(|fetch| !fetch.is_finished());
    }
}

/// The context that a handler receives with one request: the caller, the connection, the responder and access
/// to the broker.
#[derive(Debug)]
pub(crate) struct RequestCall<'a> {
    /// Access to the broker, restricted by the caller's permissions.
    broker: &'a BrokerAccess,
    /// The connection on which the request arrived.
    pub(crate) conn: &'a mut ConnCtx<ConnState>,
    /// The client that sent the request.
    pub(crate) caller: Caller,
    /// The time at which the request's last byte was read.
    pub(crate) received_at: Instant,
    /// Sends the response to this request.
    pub(crate) responder: Responder,
    /// The request's header and undecoded body.
    raw: &'a RawRequest,
}

impl RequestCall<'_> {
    /// Converts the request's `timeout_ms` into the deadline for its response. A timeout of zero or less
    /// expires immediately.
    fn deadline(&self, timeout_ms: i32) -> Instant {
        self.received_at + Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0))
    }

    /// Rejects an administrative request by responding with the same error for every resource that it names.
    fn reject(self, code: ErrorCode, reason: impl Into<String>) {
        self.responder.reject_all(&self.raw.body, &forward::RequestRejection::new(code, reason));
    }

    /// Whether the request came directly from a client, that is, neither forwarded nor through the peer
    /// listener.
    fn is_from_client(&self) -> bool {
        self.responder.is_client() && self.listener() != PEER_LISTENER
    }

    /// Returns the name of the listener on which the request arrived. Broker addresses in the response must
    /// belong to the same listener.
    pub(crate) fn listener(&self) -> &str {
        &self.conn.info.listener
    }
}

/// The service that the network server calls to handle a node's client connections and requests.
#[derive(Debug)]
pub struct NodeService {
    node: Arc<Node>,
    table: Arc<ApiTable>,
}

impl NodeService {
    /// Creates a service that handles requests with `node`.
    pub fn new(node: Arc<Node>) -> Self {
        let kafka_apis = ApiTable::served();
        let table = ApiTable::new(kafka_apis.ranges().iter().copied().chain([
            schemas::RANGE,
            restore::RANGE,
            mirror::RANGE,
            cluster_control::RANGE,
        ]));
        Self { node, table: Arc::new(table) }
    }

    /// Handles a SchemaRegistry request, Highwater's own API that carries a REST call for the schema registry.
    /// Rejects the request if the connection has not completed a required SASL authentication. Checks no ACLs,
    /// because the registry does its own authorization.
    fn handle_schemas(&self, conn: &mut ConnCtx<ConnState>, request: ServiceRequest, replies: &ReplyQueue) {
        let received_at = request.received_at + self.node.clock().skipped();
        if let Some(session) = &mut conn.state.session
            && let Some(rejection) = session.reject_unless_authenticated("SchemaRegistry", received_at)
        {
            return replies.reply(request.slot, rejection);
        }
        schemas::handle(
            self.node.schemas(),
            conn.state.principal.clone(),
            conn.state.actor(&conn.info, &request.header),
            request,
            replies,
        );
    }

    fn handle_request(&self, conn: &mut ConnCtx<ConnState>, request: ServiceRequest, replies: &ReplyQueue) {
        let opening = self.node.partition_table().opening();
        if opening.is_active() && starting::needs_all_logs(request.header.api_key) {
            opening.wait_for_all();
        }
        if request.header.api_key == SchemaRegistryRequest::KEY {
            return self.handle_schemas(conn, request, replies);
        }
        let ServiceRequest { slot, header, body, received_at, .. } = request;
        // The connection took the timestamp from the system clock, so add the time by which a test has
        // fast-forwarded the node's clock.
        let received_at = received_at + self.node.clock().skipped();
        let key =
            forward::responder_api_key(header.api_key).expect("the API table contains only declared keys");
        let response_header =
            ResponseHeader { key, version: header.api_version, correlation_id: header.correlation_id };
        self.node.counters().count_request(key);
        if let Some(session) = &mut conn.state.session
            && let Some((reply, delay)) = session.intercept(response_header, &body, received_at)
        {
            if let Some(principal) =
                session.authenticated().map(|authenticated| authenticated.principal.as_str().into())
            {
                conn.state.set_principal(&self.node, &conn.info, principal);
            }
            let (replies, clock) = (replies.clone(), self.node.clock().clone());
            match delay.is_zero() {
                true => replies.reply(slot, reply),
                false => drop(tokio::spawn(async move {
                    clock.sleep(delay).await;
                    replies.reply(slot, reply);
                })),
            }
            return;
        }
        let caller = Caller::new(&conn.state.principal, header.client_id.clone(), self.node.throttles());
        let handler_timer = caller.start_handler_timer();
        let latency = self.node.request_latencies().for_api(key);
        let stopwatch = latency.map(|latency| Stopwatch::started_at(latency, received_at));
        let mut responder = Responder::new(replies, slot, response_header)
            .with_handler_time(handler_timer.clone())
            .with_stopwatch(stopwatch);
        if conn.state.permissions.is_some()
            && !self.node.security().has_current_metadata()
            && conn.state.session.as_ref().is_none_or(|session| session.authenticated().is_some())
        {
            return responder.reject(STALE_METADATA_REASON);
        }
        let raw = RawRequest { header, body };
        if conn.state.audit.should_audit(key, &raw, received_at) {
            let actor = conn.state.actor(&conn.info, &raw.header);
            let line = if raw.header.api_key == ClusterControlRequest::KEY {
                cluster_control::describe_change(&raw.body)
                    .and_then(|change| conn.state.audit.start_cluster_control_line(actor, &change))
            } else {
                conn.state.audit.start_line(actor, &raw, Some(&self.node.image()))
            };
            responder = responder.with_audit(line);
        }
        serve(&self.node, conn, caller, &raw, received_at, responder);
        if let Some(handler_timer) = handler_timer {
            handler_timer.stop();
        }
    }
}

impl forward::ForwardedRequestHandler for Node {
    fn serve(self: Arc<Self>, conn: ConnInfo, principal: &str, request: &RawRequest, responder: Responder) {
        // The forwarding node has already authenticated the client.
        let state = ConnState::with_principal(&self, &conn, principal);
        let mut conn = ConnCtx::new(conn, state);
        let now = self.clock().mono();
        let client_id = request.header.client_id.clone();
        let caller = Caller::new(&conn.state.principal, client_id, self.throttles());
        serve(&self, &mut conn, caller, request, now, responder);
        conn.state.produces.append();
    }
}

/// Decodes one request and dispatches it to its handler. The request comes directly from a client, or from
/// another node that forwards it.
fn serve(
    node: &Arc<Node>,
    conn: &mut ConnCtx<ConnState>,
    caller: Caller,
    raw: &RawRequest,
    received_at: Instant,
    responder: Responder,
) {
    let ResponseHeader { key, version, .. } = responder.header();
    let name = match raw.header.api_key {
        RestoreRequest::KEY => "Restore",
        MirrorRequest::KEY => "Mirror",
        ClusterControlRequest::KEY => "ClusterControl",
        _ => key.name(),
    };
    let broker = &BrokerAccess::new(node.clone(), name, conn.state.permissions.clone());
    let mut call = RequestCall { broker, conn, caller, received_at, responder, raw };
    match raw.header.api_key {
        RestoreRequest::KEY => return restore::handle(call),
        MirrorRequest::KEY => return mirror::handle(call),
        ClusterControlRequest::KEY => return cluster_control::handle(call),
        _ => {}
    }
    if security::tokens::is_forbidden(&call) {
        return call.reject(ErrorCode::DelegationTokenRequestNotAllowed, "delegation tokens are for users");
    }
    if forward::is_for_controller(key) {
        match call.forward_unless_active_controller() {
            Some(active) => call = active,
            None => return,
        }
    }
    let mut reader = Reader::new(&raw.body);
    match RequestBody::decode(&mut reader, key, version) {
        Ok(body) => {
            if reader.remaining() > 0 {
                // librdkafka has been seen to send an extra byte. Kafka tolerates trailing bytes too.
                let bytes = reader.remaining();
                tracing::debug!(api = key.name(), version, bytes, "trailing bytes after the request body");
            }
            if !node.presence().has_been_unfenced()
                && call.is_from_client()
                && !starting::is_allowed_during_startup(key, &body)
            {
                return call.responder.reject(starting::close_reason(node.controller().active_controller()));
            }
            if (is_planned_by_controller(key) || key == ApiKey::DescribeConfigs)
                && let Some(rejection) = request_limits::limit_violation(node, &body)
            {
                return call.responder.reject_all(&raw.body, &rejection);
            }
            if is_planned_by_controller(key) {
                let deadline = received_at + node.forwarder().request_timeout(Some(&body));
                call.responder = call.responder.with_deadline(deadline, raw.body.clone(), node.timers());
            }
            let client = || format!("{}@{}", call.caller.client_id_or_empty(), call.conn.info.peer.ip());
            call.conn.state.workarounds.observe_request(
                call.broker,
                client,
                node.presence(),
                node.shell(),
                &body,
            );
            dispatch(call, body);
        }
        Err(error) => call.responder.reject(format!("{} version {version}: {error}", key.name())),
    }
}

impl Service for NodeService {
    type State = ConnState;

    fn api_table(&self) -> Arc<ApiTable> {
        self.table.clone()
    }

    fn barrier(&self, api_key: i16) -> RequestBarrier {
        if EXTENSION_API_KEYS.contains(&api_key) {
            return RequestBarrier::AllRequests;
        }
        ApiKey::from_code(api_key).map_or(RequestBarrier::None, ordering_barrier)
    }

    fn request_filter(&self, header: &RequestHeader) -> Option<Box<dyn RequestFilter>> {
        let is_produce = header.api_key == ApiKey::Produce.code();
        is_produce.then(|| {
            Box::new(OversizedBatches::new(self.node.clone(), header.api_version)) as Box<dyn RequestFilter>
        })
    }

    fn check_connection_rate(&self, peer: IpAddr) -> Result<(), Duration> {
        self.node.throttles().admit_connection(peer)
    }

    fn connected(&self, conn: &ConnInfo, replies: &ReplyQueue) -> ConnState {
        self.node.counters().connections.fetch_add(1, Relaxed);
        // A connection that the peer listener has accepted belongs to a node, which has all permissions anyway.
        if &*conn.listener == PEER_LISTENER {
            return ConnState::with_principal(&self.node, conn, NODE);
        }
        ConnState {
            session: SaslSession::start(self.node.security(), conn),
            workarounds: librdkafka::LibrdkafkaWorkarounds::new(replies),
            ..ConnState::with_principal(&self.node, conn, ANONYMOUS)
        }
    }

    fn certificate_authenticated(&self, conn: &mut ConnCtx<ConnState>, user: &str) {
        if &*conn.state.principal == ANONYMOUS {
            conn.state.set_principal(&self.node, &conn.info, format!("User:{user}").into());
        }
    }

    fn login_phase(&self, state: &ConnState) -> Option<LoginPhase> {
        state.session.as_ref()?.phase()
    }

    fn handle(&self, conn: &mut ConnCtx<ConnState>, batch: &mut RequestBatch<'_>, replies: &ReplyQueue) {
        for request in batch {
            self.handle_request(conn, request, replies);
        }
        // No request of another API can have overtaken the queued produce requests: `ordering_barrier` delays
        // such requests until the produce requests have their responses.
        conn.state.produces.append();
    }

    fn disconnected(&self, conn: ConnCtx<ConnState>, _reason: &CloseReason) {
        self.node.counters().connections.fetch_sub(1, Relaxed);
        for fetch in conn.state.fetches {
            fetch.cancel();
        }
        if let Some(progress) = conn.state.fetch_progress {
            progress.handle_disconnect();
        }
        for fetch in conn.state.share_fetches {
            fetch.cancel();
        }
        for session in conn.state.share_sessions {
            self.node.shares().handle_disconnect(&session, conn.info.id.0);
        }
    }
}

/// Returns which later requests on the connection must wait for the response to a request of API `key`, so that
/// they observe its effect.
///
/// Group requests, including offset commits and offset fetches, delay no other requests. Their coordinator
/// decides them in order, and responds once its decisions are committed.
const fn ordering_barrier(key: ApiKey) -> RequestBarrier {
    match key {
        // A search by timestamp runs on a worker, and must not see what later requests write or delete.
        ApiKey::Produce | ApiKey::ListOffsets => RequestBarrier::OtherApis,
        ApiKey::DeleteRecords | ApiKey::SaslAuthenticate => RequestBarrier::AllRequests,
        _ if forward::is_for_controller(key) => RequestBarrier::AllRequests,
        _ => RequestBarrier::None,
    }
}

/// Whether requests of API `key` run on the active controller and are turned into metadata records. Excludes
/// voter changes, which have their own deadline, and DescribeQuorum, which changes nothing.
const fn is_planned_by_controller(key: ApiKey) -> bool {
    forward::is_for_controller(key)
        && !matches!(key, ApiKey::DescribeQuorum | ApiKey::AddRaftVoter | ApiKey::RemoveRaftVoter)
}

fn dispatch(call: RequestCall<'_>, body: RequestBody) {
    match body {
        RequestBody::Produce(request) => produce::handle(call, &request),
        RequestBody::Fetch(request) => fetch::handle(call, &request),
        RequestBody::ListOffsets(request) => offsets::list(call, request),
        RequestBody::OffsetForLeaderEpoch(request) => offsets::for_leader_epoch(call, request),
        RequestBody::DeleteRecords(request) => delete_records::handle(call, request),
        RequestBody::InitProducerId(request) => producers::init_producer_id(call, &request),
        RequestBody::DescribeProducers(request) => producers::describe(call, request),
        RequestBody::AddPartitionsToTxn(request) => transactions::add_partitions(call, request),
        RequestBody::AddOffsetsToTxn(request) => transactions::add_offsets(call, request),
        RequestBody::EndTxn(request) => transactions::end(call, &request),
        RequestBody::TxnOffsetCommit(request) => groups::txn_offset_commit(call, request),
        RequestBody::WriteTxnMarkers(request) => transactions::write_markers(call, request),
        RequestBody::DescribeTransactions(request) => transactions::describe(call, request),
        RequestBody::ListTransactions(request) => transactions::list(call, &request),
        RequestBody::Metadata(request) => metadata::handle(call, request),
        RequestBody::DescribeTopicPartitions(request) => metadata::describe_topic_partitions(call, request),
        RequestBody::DescribeCluster(request) => cluster::describe(call, &request),
        RequestBody::FindCoordinator(request) => groups::find_coordinator(call, request),
        RequestBody::JoinGroup(request) => groups::join(call, request),
        RequestBody::SyncGroup(request) => groups::sync(call, request),
        RequestBody::Heartbeat(request) => groups::heartbeat(call, request),
        RequestBody::LeaveGroup(request) => groups::leave(call, request),
        RequestBody::OffsetCommit(request) => groups::offset_commit(call, request),
        RequestBody::OffsetFetch(request) => groups::offset_fetch(call, request),
        RequestBody::OffsetDelete(request) => groups::offset_delete(call, request),
        RequestBody::DescribeGroups(request) => groups::describe(call, request),
        RequestBody::ListGroups(request) => groups::list(call, request),
        RequestBody::DeleteGroups(request) => groups::delete(call, request),
        RequestBody::CreateTopics(request) => topics::create(call, request),
        RequestBody::DeleteTopics(request) => topics::delete(call, request),
        RequestBody::CreatePartitions(request) => topics::create_partitions(call, request),
        RequestBody::DescribeConfigs(request) => configs::describe(call, request),
        RequestBody::AlterConfigs(request) => configs::alter(call, request),
        RequestBody::IncrementalAlterConfigs(request) => configs::alter_incrementally(call, request),
        RequestBody::ListConfigResources(request) => configs::list_resources(call, &request),
        RequestBody::DescribeClientQuotas(request) => quotas::describe(call, &request),
        RequestBody::AlterClientQuotas(request) => quotas::alter(call, request),
        RequestBody::DescribeLogDirs(request) => log_dirs::describe(call, request),
        RequestBody::AlterReplicaLogDirs(request) => log_dirs::alter(call, &request),
        RequestBody::ElectLeaders(request) => leaders::elect(call, request),
        RequestBody::AlterPartitionReassignments(request) => leaders::reassign(call, request),
        RequestBody::ListPartitionReassignments(request) => leaders::list_reassignments(call, &request),
        RequestBody::UpdateFeatures(request) => cluster::update_features(call, request),
        RequestBody::UnregisterBroker(request) => cluster::unregister_broker(call, &request),
        RequestBody::DescribeQuorum(request) => quorum::describe(call, &request),
        RequestBody::AddRaftVoter(request) => quorum::add_voter(call, request),
        RequestBody::RemoveRaftVoter(request) => quorum::remove_voter(call, &request),
        RequestBody::ApiVersions(request) => api_versions(call, request),
        RequestBody::ConsumerGroupHeartbeat(request) => groups::consumer_heartbeat(call, request),
        RequestBody::ConsumerGroupDescribe(request) => groups::consumer_describe(call, request),
        RequestBody::StreamsGroupHeartbeat(request) => groups::streams_heartbeat(call, request),
        RequestBody::StreamsGroupDescribe(request) => groups::streams_describe(call, request),
        RequestBody::ShareGroupHeartbeat(request) => groups::share_heartbeat(call, request),
        RequestBody::ShareGroupDescribe(request) => groups::share_describe(call, request),
        RequestBody::ShareFetch(request) => share::fetch(call, request),
        RequestBody::ShareAcknowledge(request) => share::acknowledge(call, request),
        RequestBody::DescribeShareGroupOffsets(request) => groups::share_offsets_describe(call, request),
        RequestBody::AlterShareGroupOffsets(request) => groups::share_offsets_alter(call, request),
        RequestBody::DeleteShareGroupOffsets(request) => groups::share_offsets_delete(call, request),
        RequestBody::SaslHandshake(request) => security::handshake(call, &request),
        RequestBody::SaslAuthenticate(request) => security::authenticate(call, &request),
        RequestBody::DescribeAcls(request) => security::acls::describe(call, request),
        RequestBody::CreateAcls(request) => security::acls::create(call, request),
        RequestBody::DeleteAcls(request) => security::acls::delete(call, request),
        RequestBody::DescribeUserScramCredentials(request) => security::users::describe(call, request),
        RequestBody::AlterUserScramCredentials(request) => security::users::alter(call, &request),
        RequestBody::CreateDelegationToken(request) => security::tokens::create(call, request),
        RequestBody::RenewDelegationToken(request) => security::tokens::renew(call, &request),
        RequestBody::ExpireDelegationToken(request) => security::tokens::expire(call, &request),
        RequestBody::DescribeDelegationToken(request) => security::tokens::describe(call, request),
    }
}

/// Handles ApiVersions (18): returns the supported APIs and records the client's software name and version
/// (KIP-511).
fn api_versions(call: RequestCall<'_>, request: ApiVersionsRequest) {
    let version = call.responder.version();
    let is_highwater_client = request.client_software_name == SchemaRegistryRequest::SOFTWARE;
    if version >= 3 {
        let (name, software_version) = (request.client_software_name, request.client_software_version);
        if !is_valid_software_name(&name) || !is_valid_software_name(&software_version) {
            let mut response = api_versions_response(version, &BrokerFeatures::default());
            response.error_code = ErrorCode::InvalidRequest;
            return call.responder.send(&response);
        }
        call.conn.state.software = Some((name, software_version));
    }
    let mut response = api_versions_response(version, &call.broker.features());
    if is_highwater_client {
        response.api_keys.extend([
            schemas::ADVERTISED,
            restore::ADVERTISED,
            mirror::ADVERTISED,
            cluster_control::ADVERTISED,
        ]);
    }
    call.responder.send(&response);
}

/// Whether Kafka would accept `text` as a client software name or version. The format is restricted because the
/// text becomes a metric label.
fn is_valid_software_name(text: &str) -> bool {
    let is_alphanumeric = |c: char| c.is_ascii_alphanumeric();
    text.starts_with(is_alphanumeric)
        && text.ends_with(is_alphanumeric)
        && text.chars().all(|c| is_alphanumeric(c) || matches!(c, '-' | '.'))
}
