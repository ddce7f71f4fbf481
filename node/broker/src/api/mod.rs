//! Handlers for Kafka requests, with one module per family of APIs. [`NodeService`] decodes each request and
//! dispatches it to its handler.
//!
//! Handlers run on the connection's own task and never block. A request that cannot be answered immediately (a
//! waiting fetch, a join, a commit that must become durable) keeps its [`Responder`], and the component that
//! completes the request sends the response.

mod authorization;
mod bounds;
mod cluster;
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
mod offsets;
mod oversized;
mod pace;
mod produce;
mod producers;
mod quorum;
mod quotas;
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

use authorization::Access;
use oversized::OversizedBatches;
use pace::Pace;

use crate::audit::{self, Actor};
use crate::forward::{self, Raw};
use crate::node::Node;
use crate::requests::caller::Caller;
use crate::runtime::latency::Stopwatch;
use crate::security::{Person, Rights, Session, UNINFORMED};
use highwater_core::security::{ANONYMOUS, NODE};
use highwater_core::share::ShareSessionKey;
use highwater_core::time::Instant;
use highwater_core::transport::PEER_LISTENER;
use highwater_net_tcp::{
    ApiTable, CloseReason, ConnCtx, ConnInfo, HoldsBack, LoginPhase, ReplyQueue, Request, RequestHeader,
    Requests, Service, Sift,
};
use highwater_protocol::messages::{
    ApiVersionsRequest, MirrorRequest, RestoreRequest, SchemaRegistryRequest,
};
use highwater_protocol::{
    ApiKey, ErrorCode, Features, Reader, RequestBody, ResponseHeader, api_versions_response,
};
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
    /// The principal's permissions, or `None` if no ACL restricts the principal.
    rights: Option<Arc<Rights>>,
    /// The SASL authentication state. Present only on a listener that uses SASL.
    session: Option<Box<Session>>,
    /// The user on whose behalf a node's internal client sends requests, for example a user of the web UI.
    person: Option<Person>,
    audit: audit::History,
    /// The client's software name and version (KIP-511), if the client sent them in ApiVersions.
    pub software: Option<(String, String)>,
    /// The state of the workarounds for bugs in the client's version of librdkafka.
    workarounds: librdkafka::Workarounds,
    /// Slows this connection's produce requests down while the disk cannot keep up.
    pace: Pace,
    /// Produce requests that were read together. They stay queued until the last one has been validated.
    produces: produce::ProduceQueue,
    /// The connection's waiting fetch requests, which are cancelled when the connection closes.
    fetches: Vec<Arc<fetch::Pending>>,
    /// The connection's waiting ShareFetch requests, which are cancelled when the connection closes.
    share_fetches: Vec<Arc<share::Pending>>,
    /// The share sessions that end when this connection closes.
    share_sessions: Vec<ShareSessionKey>,
}

impl Default for ConnState {
    fn default() -> Self {
        Self {
            principal: ANONYMOUS.into(),
            rights: None,
            session: None,
            person: None,
            audit: audit::History::default(),
            software: None,
            workarounds: librdkafka::Workarounds::default(),
            pace: Pace::default(),
            produces: produce::ProduceQueue::default(),
            fetches: Vec::new(),
            share_fetches: Vec::new(),
            share_sessions: Vec::new(),
        }
    }
}

impl ConnState {
    fn of(node: &Node, conn: &ConnInfo, principal: &str) -> Self {
        let mut state = Self::default();
        state.identify(node, conn, principal.into());
        state
    }

    fn identify(&mut self, node: &Node, conn: &ConnInfo, principal: Arc<str>) {
        self.rights = node.security().rights(&principal, conn.peer.ip());
        self.principal = principal;
    }

    /// Returns the sender of a request, as the audit log records it.
    fn actor(&self, conn: &ConnInfo, header: &RequestHeader) -> Actor {
        match &self.person {
            Some(person) => person.actor(),
            None => Actor::of_client(self.principal.clone(), conn, header),
        }
    }

    /// Keeps a waiting fetch alive until it is answered or the connection closes.
    fn remember_fetch(&mut self, pending: Arc<fetch::Pending>) {
        self.fetches.retain(|fetch| !fetch.is_over());
        self.fetches.push(pending);
    }
}

impl ConnState {
    /// Keeps a waiting ShareFetch request alive until it is answered or the connection closes.
    fn remember_share_fetch(&mut self, pending: Arc<share::Pending>) {
        self.share_fetches.retain(|fetch| !fetch.is_over());
        self.share_fetches.push(pending);
    }

    /// Makes the waiting ShareFetch requests respond early. Responses are sent in request order, so a share
    /// fetch that waits for records would delay the next response.
    fn hurry_share_fetches(&mut self) {
        self.share_fetches.iter().for_each(|fetch| fetch.hurry());
        self.share_fetches.retain(|fetch| !fetch.is_over());
    }
}

/// The context that a handler receives with one request: the caller, the connection, the responder and access
/// to the broker.
#[derive(Debug)]
pub(crate) struct Call<'a> {
    /// Access to the broker, restricted by the caller's permissions.
    broker: &'a Access,
    /// The connection on which the request arrived.
    pub(crate) conn: &'a mut ConnCtx<ConnState>,
    /// The client that sent the request.
    pub(crate) caller: Caller,
    /// The time at which the request's last byte was read.
    pub(crate) received_at: Instant,
    /// Sends the response to this request.
    pub(crate) responder: Responder,
    /// The request's header and undecoded body.
    raw: &'a Raw,
}

impl Call<'_> {
    /// Converts the request's `timeout_ms` into the deadline for its response. A timeout of zero or less
    /// expires immediately.
    fn deadline(&self, timeout_ms: i32) -> Instant {
        self.received_at + Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0))
    }

    /// Rejects an administrative request by responding with the same error for every resource that it names.
    fn refuse(self, code: ErrorCode, why: impl Into<String>) {
        self.responder.refuse_all(&self.raw.body, &forward::RequestRefusal::new(code, why));
    }

    /// Whether the request came directly from a client, that is, neither forwarded nor through the peer
    /// listener.
    fn is_of_client(&self) -> bool {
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
        let kafkas = ApiTable::served();
        let table = ApiTable::new(kafkas.ranges().iter().copied().chain([
            schemas::RANGE,
            restore::RANGE,
            mirror::RANGE,
        ]));
        Self { node, table: Arc::new(table) }
    }

    /// Handles a SchemaRegistry request. This API is Highwater's own and bypasses [`BrokerAccess`], because the
    /// registry does its own authorization.
    fn handle_schemas(&self, conn: &mut ConnCtx<ConnState>, request: Request, replies: &ReplyQueue) {
        let received_at = request.received_at + self.node.clock().skipped();
        if let Some(session) = &mut conn.state.session
            && let Some(refusal) = session.refusal("SchemaRegistry", received_at)
        {
            return replies.reply(request.slot, refusal);
        }
        schemas::handle(
            self.node.schemas(),
            conn.state.principal.clone(),
            conn.state.actor(&conn.info, &request.header),
            request,
            replies,
        );
    }

    fn handle_one(&self, conn: &mut ConnCtx<ConnState>, request: Request, replies: &ReplyQueue) {
        if request.header.api_key == SchemaRegistryRequest::KEY {
            return self.handle_schemas(conn, request, replies);
        }
        let Request { slot, header, body, received_at, .. } = request;
        // The connection took the timestamp from the system clock, so add the time that the node's clock has
        // skipped.
        let received_at = received_at + self.node.clock().skipped();
        let key = forward::key_of(header.api_key).expect("the API table contains only declared keys");
        let shape =
            ResponseHeader { key, version: header.api_version, correlation_id: header.correlation_id };
        self.node.counters().count_request(key);
        if let Some(session) = &mut conn.state.session
            && let Some((reply, delay)) = session.intercept(shape, &body, received_at)
        {
            if let Some(principal) = session.proven().map(|proven| proven.principal.as_str().into()) {
                conn.state.identify(&self.node, &conn.info, principal);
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
        let timed = caller.begin();
        let latency = self.node.request_latencies().of(key);
        let stopwatch = latency.map(|latency| Stopwatch::started_at(latency, received_at));
        let mut responder = Responder::new(replies, slot, shape).timed(timed.clone()).measured(stopwatch);
        if conn.state.rights.is_some()
            && !self.node.security().is_informed()
            && conn.state.session.as_ref().is_none_or(|session| session.proven().is_some())
        {
            return responder.refuse(UNINFORMED);
        }
        let raw = Raw { header, body };
        if conn.state.audit.selects(key, &raw, received_at) {
            let actor = conn.state.actor(&conn.info, &raw.header);
            responder = responder.audited(conn.state.audit.begin(actor, &raw, Some(&self.node.image())));
        }
        serve(&self.node, conn, caller, &raw, received_at, responder);
        if let Some(timed) = timed {
            timed.end();
        }
    }
}

impl forward::Serve for Node {
    fn serve(self: Arc<Self>, conn: ConnInfo, principal: &str, request: &Raw, responder: Responder) {
        // The forwarding node has already authenticated the client.
        let state = ConnState::of(&self, &conn, principal);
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
    raw: &Raw,
    received_at: Instant,
    responder: Responder,
) {
    let ResponseHeader { key, version, .. } = responder.header();
    let name = match raw.header.api_key {
        RestoreRequest::KEY => "Restore",
        MirrorRequest::KEY => "Mirror",
        _ => key.name(),
    };
    let broker = &Access::new(node.clone(), name, conn.state.rights.clone());
    let mut call = Call { broker, conn, caller, received_at, responder, raw };
    match raw.header.api_key {
        RestoreRequest::KEY => return restore::handle(call),
        MirrorRequest::KEY => return mirror::handle(call),
        _ => {}
    }
    if security::tokens::is_forbidden(&call) {
        return call.refuse(ErrorCode::DelegationTokenRequestNotAllowed, "delegation tokens are for users");
    }
    if forward::is_for_controller(key) {
        match call.unless_active() {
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
            if !node.presence().is_let_in() && call.is_of_client() && !starting::is_answered(key, &body) {
                return call.responder.refuse(starting::reason(node.controller().active_controller()));
            }
            if (is_planned(key) || key == ApiKey::DescribeConfigs)
                && let Some(refusal) = bounds::refusal(node, &body)
            {
                return call.responder.refuse_all(&raw.body, &refusal);
            }
            if is_planned(key) {
                let until = received_at + node.forwarder().time_limit(Some(&body));
                call.responder = call.responder.due_at(until, raw.body.clone(), node.timers());
            }
            call.conn.state.workarounds.note(node.presence(), node.shell(), &body);
            dispatch(call, body);
        }
        Err(error) => call.responder.refuse(format!("{} version {version}: {error}", key.name())),
    }
}

impl Service for NodeService {
    type State = ConnState;

    fn api_table(&self) -> Arc<ApiTable> {
        self.table.clone()
    }

    fn holds_back(&self, api_key: i16) -> HoldsBack {
        if [SchemaRegistryRequest::KEY, RestoreRequest::KEY, MirrorRequest::KEY].contains(&api_key) {
            return HoldsBack::Everybody;
        }
        ApiKey::from_code(api_key).map_or(HoldsBack::Nobody, holds_back)
    }

    fn sift(&self, header: &RequestHeader) -> Option<Box<dyn Sift>> {
        let is_produce = header.api_key == ApiKey::Produce.code();
        is_produce
            .then(|| Box::new(OversizedBatches::new(self.node.clone(), header.api_version)) as Box<dyn Sift>)
    }

    fn admits(&self, peer: IpAddr) -> Result<(), Duration> {
        self.node.throttles().admit_connection(peer)
    }

    fn connected(&self, conn: &ConnInfo, replies: &ReplyQueue) -> ConnState {
        self.node.counters().connections.fetch_add(1, Relaxed);
        // A connection that the peer listener has accepted belongs to a node, which has all permissions anyway.
        if &*conn.listener == PEER_LISTENER {
            return ConnState::of(&self.node, conn, NODE);
        }
        ConnState {
            session: Session::begin(self.node.security(), conn),
            workarounds: librdkafka::Workarounds::new(replies),
            ..ConnState::of(&self.node, conn, ANONYMOUS)
        }
    }

    fn certified(&self, conn: &mut ConnCtx<ConnState>, user: &str) {
        if &*conn.state.principal == ANONYMOUS {
            conn.state.identify(&self.node, &conn.info, format!("User:{user}").into());
        }
    }

    fn login_phase(&self, state: &ConnState) -> Option<LoginPhase> {
        state.session.as_ref()?.phase()
    }

    fn handle(&self, conn: &mut ConnCtx<ConnState>, batch: &mut Requests<'_>, replies: &ReplyQueue) {
        for request in batch {
            self.handle_one(conn, request, replies);
        }
        // No request of another API can have overtaken the queued produce requests: `ordering_barrier` delays
        // such requests until the produce requests are answered.
        conn.state.produces.append();
    }

    fn disconnected(&self, conn: ConnCtx<ConnState>, _reason: &CloseReason) {
        self.node.counters().connections.fetch_sub(1, Relaxed);
        for fetch in conn.state.fetches {
            fetch.cancel();
        }
        for fetch in conn.state.share_fetches {
            fetch.cancel();
        }
        for session in conn.state.share_sessions {
            self.node.shares().disconnected(&session, conn.info.id.0);
        }
    }
}

/// Returns which later requests on the connection must wait for the response to a request of API `key`, so that
/// they observe its effect.
///
/// Group and offset requests delay no other requests. Their coordinator answers them in order from its own
/// decisions, once those are committed.
const fn holds_back(key: ApiKey) -> HoldsBack {
    match key {
        // A search by timestamp runs on a worker, and must not see what later requests write or delete.
        ApiKey::Produce | ApiKey::ListOffsets => HoldsBack::OtherApis,
        ApiKey::DeleteRecords | ApiKey::SaslAuthenticate => HoldsBack::Everybody,
        _ if forward::is_for_controller(key) => HoldsBack::Everybody,
        _ => HoldsBack::Nobody,
    }
}

/// Whether the controller plans metadata records for requests of API `key`. Excludes voter changes, which have
/// their own deadline, and DescribeQuorum, which changes nothing.
const fn is_planned(key: ApiKey) -> bool {
    forward::is_for_controller(key)
        && !matches!(key, ApiKey::DescribeQuorum | ApiKey::AddRaftVoter | ApiKey::RemoveRaftVoter)
}

fn dispatch(call: Call<'_>, body: RequestBody) {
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
fn api_versions(call: Call<'_>, request: ApiVersionsRequest) {
    let version = call.responder.version();
    let is_ours = request.client_software_name == SchemaRegistryRequest::SOFTWARE;
    if version >= 3 {
        let (name, software_version) = (request.client_software_name, request.client_software_version);
        if !is_software_name(&name) || !is_software_name(&software_version) {
            let mut answer = api_versions_response(version, &Features::default());
            answer.error_code = ErrorCode::InvalidRequest;
            return call.responder.send(&answer);
        }
        call.conn.state.software = Some((name, software_version));
    }
    let mut answer = api_versions_response(version, &call.broker.features());
    if is_ours {
        answer.api_keys.extend([schemas::ADVERTISED, restore::ADVERTISED, mirror::ADVERTISED]);
    }
    call.responder.send(&answer);
}

/// Whether Kafka would accept `text` as a client software name or version. The format is restricted because the
/// text becomes a metric label.
fn is_software_name(text: &str) -> bool {
    let edge = |c: char| c.is_ascii_alphanumeric();
    text.starts_with(edge) && text.ends_with(edge) && text.chars().all(|c| edge(c) || matches!(c, '-' | '.'))
}
