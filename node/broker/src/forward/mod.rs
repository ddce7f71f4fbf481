//! Forwards requests that only the active controller can execute, exactly as the client encoded them.
//!
//! ```text
//!  client ─▶ this node ──Forward{header; unchanged body}──▶ active controller: the same handler
//!         ◀─ this node ◀──ForwardReply{offset; response}───
//! ```
//!
//! Only administrative requests are forwarded. As in Kafka, produce, fetch and group requests are rejected, and
//! the client is pointed to the leader.
//!
//! A request stays pending in the [`Forwarder`] until an active controller is known and has replied. Like an
//! admin client, the forwarder resends the request when the controller changes or the connection to it breaks.
//! The request fails when its timeout expires (see the modules `deadline` and `rejection`). Each copy of
//! the request carries a [`RemoteDeadline`], so the controller skips a copy that arrives after that failure.
//!
//! The forwarder sends the response to the client only after this node has applied the metadata that the
//! response reflects, so that the client's next request to this node sees the change.

pub mod creation;
mod deadline;
mod internal;
mod peer_responder;
mod rejection;
mod responder;

pub use crate::requests::RawRequest;
pub(crate) use internal::Requester;
pub(crate) use rejection::RequestRejection;
pub use responder::Responder;
pub(crate) use responder::{InternalRequestError, LENGTH_BYTES, ResponseCallback};

use crate::controller::ControllerCell;
use crate::partition::PartitionShell;
use crate::peers::{FrameHandler, LinkWatcher, appended_field};
use crate::runtime::cell::CellLock;
use crate::runtime::timers::DeadlineHandler;
use crate::view::NodeView;
use bytes::Bytes;
use highwater_core::ids::{BrokerId, Offset};
use highwater_core::time::{ArmedDeadline, Instant};
use highwater_core::transport::{
    ClockReading, Frame, FrameKind, LinkEvent, PeerIdentity, PendingRequests, RemoteDeadline, TrafficClass,
};
use highwater_net_tcp::{ConnId, ConnInfo, RequestHeader};
use highwater_protocol::messages::{ClusterControlRequest, MirrorRequest, RestoreRequest};
use highwater_protocol::{ApiKey, RequestBody, ResponseHeader};
use peer_responder::{PeerResponder, UnansweredRequests};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::watch;

/// The frame version of both `ForwardRequest` and `ForwardReply`. Frames of other versions are dropped.
const VERSION: u8 = 0;
/// The maximum number of requests that may wait for the active controller. Each connection also has its own
/// limit.
const PENDING_REQUESTS_MAX: usize = 10_000;
/// The delay before a request is resent to a controller that was unreachable or no longer active.
const RETRY_BACKOFF: Duration = Duration::from_millis(50);
/// How often a request that awaits a slow controller checks whether that controller is still active.
const CONTROLLER_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long the forwarder waits for the controller's reply before it assumes a loss and resends the request.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum time for which a response is deferred until this node has applied the metadata that the response
/// reflects.
const APPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// The header of a frame that forwards a client's request; the payload is the request body. An
/// `Option<RemoteDeadline>` follows these fields, except in frames from older releases. For compatibility, add
/// fields only after it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct ForwardRequest {
    /// The id that matches a forwarded request with its reply. The controller echoes it in its `ForwardReply`.
    correlation: u64,
    api_key: i16,
    api_version: i16,
    /// The correlation id from the client's request header.
    client_correlation: i32,
    client_id: Option<String>,
    /// The name of the listener to which the client connected. Addresses in the response refer to the same
    /// listener.
    listener: String,
    /// The client's IP address.
    client_address: IpAddr,
    /// The client's principal, which is `User:ANONYMOUS` without authentication.
    principal: String,
}

/// The header of the frame in which the controller replies to a forwarded request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct ForwardReply {
    correlation: u64,
    outcome: ForwardResult,
}

/// The outcome of a forwarded request, as reported by the node that received it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum ForwardResult {
    /// The request was handled. The frame's payload is the encoded response, starting with the response header.
    Response {
        /// How long the client's connection must be muted (KIP-219).
        throttle_ms: u32,
        /// The metadata offset below which the response reflects all changes. The forwarding node defers the
        /// response until it has applied them, for at most `APPLY_TIMEOUT`.
        offset: Offset,
    },
    /// The node that received the forwarded request is not the active controller, so the forwarding node must
    /// resend the request.
    NotController,
    /// The request was rejected without a response, so the client's connection must be closed.
    Rejected { reason: String },
    /// The request was skipped because its [`RemoteDeadline`] had passed. Older releases send no deadline, so they
    /// never receive this variant.
    Expired(ClockReading),
}

/// Whether requests of this API are forwarded to the active controller before any local processing.
pub(crate) const fn is_for_controller(key: ApiKey) -> bool {
    matches!(
        key,
        ApiKey::CreateTopics
            | ApiKey::DeleteTopics
            | ApiKey::CreatePartitions
            | ApiKey::AlterConfigs
            | ApiKey::IncrementalAlterConfigs
            | ApiKey::AlterClientQuotas
            | ApiKey::ElectLeaders
            | ApiKey::AlterPartitionReassignments
            | ApiKey::UpdateFeatures
            | ApiKey::UnregisterBroker
            | ApiKey::DescribeQuorum
            | ApiKey::AddRaftVoter
            | ApiKey::RemoveRaftVoter
            | ApiKey::CreateAcls
            | ApiKey::DeleteAcls
            | ApiKey::AlterUserScramCredentials
            | ApiKey::CreateDelegationToken
            | ApiKey::RenewDelegationToken
            | ApiKey::ExpireDelegationToken
    )
}

/// Returns the [`ApiKey`] under which a [`Responder`] tracks a request, or `None` for an unknown API.
///
/// Restore, Mirror and ClusterControl have no [`ApiKey`], so they borrow the key of Envelope. No
/// body is ever decoded or encoded under that key: their handlers build their own frames, and if no controller
/// is available, the connection is closed.
pub(crate) fn responder_api_key(api_key: i16) -> Option<ApiKey> {
    let is_highwater_api =
        [RestoreRequest::KEY, MirrorRequest::KEY, ClusterControlRequest::KEY].contains(&api_key);
    if is_highwater_api { Some(ApiKey::Envelope) } else { ApiKey::from_code(api_key) }
}

/// Executes requests that were forwarded to this node, as if their clients were connected to it directly.
pub trait ForwardedRequestHandler: Send + Sync {
    /// Executes one forwarded request. `principal` is the identity with which the client authenticated at the
    /// forwarding node.
    fn serve(self: Arc<Self>, conn: ConnInfo, principal: &str, request: &RawRequest, responder: Responder);
}

/// A client's request that awaits the reply of the active controller.
struct PendingForward {
    responder: Responder,
    message: ForwardRequest,
    body: Bytes,
    /// The controller to which the request was sent, or `None` if the request is not in flight.
    sent_to: Option<BrokerId>,
    /// The deadline of the last copy that was sent, on the clock of the controller that it was sent to.
    remote_deadline: RemoteDeadline,
    next_send_at: Instant,
    expires_at: Instant,
    /// The instant at which the request's own timeout expires. The forwarder fails the request at `expires_at`,
    /// which may be earlier. It extends `expires_at` up to this instant while the controller that received the
    /// request stays active.
    request_deadline: Instant,
}

/// One copy of a pending request, to be sent after the forwarder's lock is released.
struct RequestCopy {
    to: BrokerId,
    correlation: u64,
    frame: Frame,
}

/// A response from the controller that is deferred until this node has applied the metadata below `offset`.
struct DeferredResponse {
    responder: Responder,
    response: Bytes,
    throttle: Duration,
    offset: Offset,
    apply_deadline: Instant,
}

/// The mutable state of a [`Forwarder`], protected by its lock.
struct ForwarderState {
    pending: PendingRequests<PendingForward>,
    deferred: Vec<DeferredResponse>,
    armed_deadline: ArmedDeadline,
}

/// Forwards the administrative requests of this node's clients to the active controller. On the active
/// controller, it also executes the requests that other nodes forward.
pub struct Forwarder {
    me: Weak<Self>,
    shell: Arc<PartitionShell>,
    view: Arc<NodeView>,
    controller: Arc<ControllerCell>,
    /// The offset below which this node has applied the metadata.
    applied_offset: watch::Receiver<Offset>,
    handler: Weak<dyn ForwardedRequestHandler>,
    unanswered: UnansweredRequests,
    cell: CellLock<ForwarderState>,
}

impl fmt::Debug for Forwarder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Forwarder")
    }
}

impl Forwarder {
    /// Returns the number of requests that wait for the active controller, or for the metadata that their
    /// response reflects. The simulator checks that no request is pending in an idle cluster (O43).
    pub fn pending_count(&self) -> usize {
        self.cell.lock().map_or(0, |state| state.pending.count() + state.deferred.len())
    }

    /// Creates a forwarder and registers its frame handlers. `seed` determines the correlation ids of forwarded
    /// requests.
    pub fn new(
        shell: Arc<PartitionShell>,
        view: Arc<NodeView>,
        controller: Arc<ControllerCell>,
        applied_offset: watch::Receiver<Offset>,
        handler: Weak<dyn ForwardedRequestHandler>,
        seed: u64,
    ) -> Arc<Self> {
        let forwarder = Arc::new_cyclic(|me: &Weak<Self>| Self {
            me: me.clone(),
            shell,
            view,
            controller,
            applied_offset,
            handler,
            unanswered: UnansweredRequests::default(),
            cell: CellLock::new(ForwarderState {
                pending: PendingRequests::new(seed),
                deferred: Vec::new(),
                armed_deadline: ArmedDeadline::default(),
            }),
        });
        let (me, peers) = (&forwarder.me, &forwarder.shell.peers);
        peers.register_handler(FrameKind::Forward, me.clone());
        peers.register_handler(FrameKind::ForwardReply, me.clone());
        peers.watch_links(me.clone());
        forwarder
    }

    /// Sends a client's request to the active controller, immediately or as soon as a controller is known. If
    /// `PENDING_REQUESTS_MAX` requests are already pending, fails the request at once, as if it had timed out.
    pub(crate) fn forward(&self, conn: &ConnInfo, principal: &str, raw: &RawRequest, responder: Responder) {
        let now = self.now();
        let timeout = self.request_timeout(deadline::decode_request(&raw.body, responder.header()).as_ref());
        let message = ForwardRequest {
            correlation: 0,
            api_key: raw.header.api_key,
            api_version: raw.header.api_version,
            client_correlation: raw.header.correlation_id,
            client_id: raw.header.client_id.as_deref().map(str::to_owned),
            listener: conn.listener.to_string(),
            client_address: conn.peer.ip(),
            principal: principal.to_owned(),
        };
        let pending = PendingForward {
            responder,
            message,
            body: raw.body.clone(),
            sent_to: None,
            remote_deadline: RemoteDeadline::UNKNOWN,
            next_send_at: now,
            // The wait for a controller to become available never exceeds the broker's `request.timeout.ms`.
            expires_at: now + timeout.min(self.request_timeout(None)),
            request_deadline: now + timeout,
        };
        let Ok(mut state) = self.cell.lock() else { return };
        if state.pending.count() >= PENDING_REQUESTS_MAX {
            drop(state);
            return pending.time_out();
        }
        state.pending.register(|correlation| {
            let message = ForwardRequest { correlation, ..pending.message };
            PendingForward { message, ..pending }
        });
        drop(state);
        self.process_pending();
    }

    /// Returns the timeout of an administrative request: the timeout in the request if it is positive, or a
    /// short fixed one for DescribeQuorum. In all other cases, and if `request` is `None`, returns the broker's
    /// `request.timeout.ms`.
    pub(crate) fn request_timeout(&self, request: Option<&RequestBody>) -> Duration {
        let default_ms = || u64::try_from(self.view.broker_config().request_timeout_ms).unwrap_or(0);
        request.and_then(deadline::requested_timeout).unwrap_or_else(|| Duration::from_millis(default_ms()))
    }

    fn now(&self) -> Instant {
        self.shell.clock.mono()
    }

    /// Resends the pending requests that were not sent to the current active controller. Call this whenever the
    /// active controller may have changed.
    pub(crate) fn controller_changed(&self) {
        let controller = self.controller.active_controller();
        let now = self.now();
        if let Ok(mut state) = self.cell.lock() {
            for pending in state.pending.values_mut().filter(|pending| pending.sent_to != controller) {
                pending.next_send_at = now;
            }
        }
        self.process_pending();
    }

    /// Sends clients the controller's responses that no longer need to wait. A response waits until this node
    /// has applied the metadata changes that it reflects, or until `APPLY_TIMEOUT` has passed.
    pub(crate) fn send_ready_responses(&self) {
        // The image's offset would be too early: the image is published before replicas are opened and assume
        // their roles.
        let offset = *self.applied_offset.borrow();
        let now = self.now();
        let Ok(mut state) = self.cell.lock() else { return };
        let is_ready =
            |deferred: &mut DeferredResponse| deferred.offset <= offset || deferred.apply_deadline <= now;
        let ready: Vec<DeferredResponse> = state.deferred.extract_if(.., is_ready).collect();
        drop(state);
        for deferred in ready {
            deferred.responder.send_encoded(deferred.response, deferred.throttle);
        }
    }

    /// Sends the pending requests that are due, or executes them if this node is the active controller. Fails
    /// expired requests.
    fn process_pending(&self) {
        let now = self.now();
        let (view, controller) = (&self.view, &self.controller);
        let active = controller.active_controller();
        let mut sends = Vec::new();
        let Ok(mut state) = self.cell.lock() else { return };
        let is_expired = |pending: &mut PendingForward| {
            // A controller that received the request and is still active may use the request's full timeout.
            if active.is_some() && pending.sent_to == active {
                pending.expires_at =
                    pending.expires_at.max(pending.request_deadline.min(now + CONTROLLER_CHECK_INTERVAL));
            }
            pending.expires_at <= now || pending.responder.is_closed()
        };
        let expired = state.pending.remove_if(is_expired);
        let local = match controller.is_active() {
            true => state.pending.remove_if(|pending| pending.next_send_at <= now),
            false => Vec::new(),
        };
        for pending in state.pending.values_mut().filter(|pending| pending.next_send_at <= now) {
            pending.next_send_at = now + RETRY_BACKOFF;
            if let Some(to) = active.filter(|to| *to != view.id()) {
                sends.push(pending.prepare_copy(to, RemoteDeadline::UNKNOWN, now));
            }
        }
        self.arm_timer(&mut state);
        drop(state);
        for pending in expired {
            pending.time_out();
        }
        for pending in local {
            self.serve(&pending.message, &pending.body, pending.responder);
        }
        sends.into_iter().for_each(|copy| self.send(copy));
    }

    /// Sends one copy of a pending request, or schedules a retry if the transport rejects it.
    fn send(&self, RequestCopy { to, correlation, frame }: RequestCopy) {
        if self.shell.peers.send(to, TrafficClass::Bulk, frame).is_err() {
            self.retry_later(correlation);
        }
    }

    fn retry_later(&self, correlation: u64) {
        let Ok(mut state) = self.cell.lock() else { return };
        if let Some(pending) = state.pending.get_mut(correlation) {
            pending.schedule_retry(self.now());
            self.arm_timer(&mut state);
        }
    }

    /// Resends a request that the controller `from` has skipped, with a deadline on that controller's clock.
    fn resend_with_deadline(&self, from: BrokerId, correlation: u64, reading: ClockReading) {
        let now = self.now();
        let Ok(mut state) = self.cell.lock() else { return };
        let Some(pending) =
            state.pending.get_mut(correlation).filter(|pending| pending.sent_to == Some(from))
        else {
            return;
        };
        // Use `expires_at` instead of the request's own timeout, because the request may fail that early.
        let Some(deadline) = pending.remote_deadline.renewed(reading, pending.expires_at.since(now)) else {
            return;
        };
        let copy = pending.prepare_copy(from, deadline, now);
        drop(state);
        self.send(copy);
    }

    fn arm_timer(&self, state: &mut ForwarderState) {
        let pending = state.pending.values().map(|pending| pending.next_send_at.min(pending.expires_at));
        let deferred = state.deferred.iter().map(|deferred| deferred.apply_deadline);
        if let Some(next) = state.armed_deadline.arm(pending.chain(deferred).min()) {
            let me: Weak<dyn DeadlineHandler> = self.me.clone();
            self.shell.timers.arm(next, me);
        }
    }

    fn handle_reply(&self, from: BrokerId, reply: ForwardReply, payload: Vec<Bytes>) {
        let ForwardReply { correlation, outcome } = reply;
        match outcome {
            ForwardResult::NotController => self.retry_later(correlation),
            ForwardResult::Expired(reading) => self.resend_with_deadline(from, correlation, reading),
            ForwardResult::Response { throttle_ms, offset } => {
                let apply_deadline = self.now() + APPLY_TIMEOUT;
                let Ok(mut state) = self.cell.lock() else { return };
                // Ignore a reply to a request that has already completed or timed out.
                let Some(PendingForward { responder, .. }) = state.pending.remove(correlation) else {
                    return;
                };
                let throttle = Duration::from_millis(u64::from(throttle_ms));
                let response = payload.into_iter().next().unwrap_or_default();
                state.deferred.push(DeferredResponse {
                    responder,
                    response,
                    throttle,
                    offset,
                    apply_deadline,
                });
                self.arm_timer(&mut state);
                drop(state);
                self.send_ready_responses();
            }
            ForwardResult::Rejected { reason } => {
                let pending = self.cell.lock().ok().and_then(|mut state| state.pending.remove(correlation));
                if let Some(pending) = pending {
                    pending.responder.reject(reason);
                }
            }
        }
    }

    fn handle_forwarded(
        &self,
        from: BrokerId,
        request: &ForwardRequest,
        deadline: Option<RemoteDeadline>,
        body: &Bytes,
    ) {
        let peer = PeerResponder::new(&self.shell, &self.view, &self.unanswered, from, request.correlation);
        let Some(peer) = peer else { return };
        if !self.controller.is_active() {
            return peer.not_controller();
        }
        if let Some(Err(reading)) = deadline.map(|deadline| deadline.time_left(self.now())) {
            return peer.expired(reading);
        }
        match responder_api_key(request.api_key) {
            Some(key) => {
                let (version, correlation_id) = (request.api_version, request.client_correlation);
                let header = ResponseHeader { key, version, correlation_id };
                self.serve(request, body, Responder::to_peer(peer, header));
            }
            None => peer.reject(format!("request {} is not served", request.api_key)),
        }
    }

    /// Executes a forwarded request on this node, as if its client were connected directly.
    fn serve(&self, request: &ForwardRequest, body: &Bytes, responder: Responder) {
        let Some(handler) = self.handler.upgrade() else {
            return responder.reject("the node stops");
        };
        let conn = ConnInfo {
            id: ConnId(u64::MAX),
            peer: SocketAddr::new(request.client_address, 0),
            listener: request.listener.as_str().into(),
        };
        let header = RequestHeader {
            api_key: request.api_key,
            api_version: request.api_version,
            correlation_id: request.client_correlation,
            client_id: request.client_id.as_deref().map(Arc::from),
        };
        handler.serve(conn, &request.principal, &RawRequest { header, body: body.clone() }, responder);
    }
}

impl PendingForward {
    /// Returns the next copy of the request, and records it as in flight. The record must precede the send,
    /// because another thread may handle the reply at once.
    fn prepare_copy(&mut self, to: BrokerId, deadline: RemoteDeadline, now: Instant) -> RequestCopy {
        self.sent_to = Some(to);
        self.remote_deadline = deadline;
        self.next_send_at = now + REPLY_TIMEOUT;
        let header =
            postcard::to_vec(&(&self.message, Some(deadline))).expect("postcard can encode the header");
        let frame = Frame::with_payload(FrameKind::Forward, VERSION, header, vec![self.body.clone()]);
        RequestCopy { to, correlation: self.message.correlation, frame }
    }

    fn schedule_retry(&mut self, now: Instant) {
        self.sent_to = None;
        self.next_send_at = now + RETRY_BACKOFF;
    }

    /// Fails the request with a timeout error. The forwarder calls this if no controller replied in time, if
    /// too many requests are pending, or if the client has disconnected.
    fn time_out(self) {
        let reason = match self.sent_to {
            Some(controller) => format!(
                "this was sent to the active controller, node {controller}, which has not answered within the time that the request \
                 allows: see whether that node is reachable and a majority of the controllers is up, and check whether it was done before you send it again"
            ),
            None => {
                "no active controller has answered in time: see whether a majority of the controllers is up"
                    .to_owned()
            }
        };
        match self.responder.is_client() {
            true => self.responder.reject_all(&self.body, &RequestRejection::timed_out(&reason)),
            false => self.responder.reject(reason),
        }
    }
}

impl FrameHandler for Forwarder {
    fn received(&self, from: &PeerIdentity, frame: Frame) {
        let is_known_version = frame.version == VERSION;
        let warn_undecodable = || {
            tracing::warn!(from = from.id.0, "dropping a forwarded request or reply that cannot be decoded");
        };
        if frame.kind == FrameKind::Forward {
            match postcard::take_from_bytes::<ForwardRequest>(&frame.header) {
                Ok((request, rest)) if is_known_version => {
                    let body = frame.payload.into_iter().next().unwrap_or_default();
                    self.handle_forwarded(from.id, &request, appended_field(rest), &body);
                }
                _ => warn_undecodable(),
            }
        } else {
            match postcard::take_from_bytes::<ForwardReply>(&frame.header) {
                Ok((reply, _)) if is_known_version => self.handle_reply(from.id, reply, frame.payload),
                _ => warn_undecodable(),
            }
        }
    }
}

impl LinkWatcher for Forwarder {
    fn link_changed(&self, peer: BrokerId, link: LinkEvent) {
        if link != LinkEvent::Reset {
            return;
        }
        let now = self.now();
        if let Ok(mut state) = self.cell.lock() {
            for pending in state.pending.values_mut().filter(|pending| pending.sent_to == Some(peer)) {
                pending.schedule_retry(now);
            }
            self.arm_timer(&mut state);
        }
        self.process_pending();
    }
}

impl DeadlineHandler for Forwarder {
    fn on_deadline(&self, at: Instant) {
        if let Ok(mut state) = self.cell.lock() {
            state.armed_deadline.on_fired(at);
        }
        self.process_pending();
        self.send_ready_responses();
        if let Ok(mut state) = self.cell.lock() {
            self.arm_timer(&mut state);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::Ipv4Addr;

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    #[test]
    fn wire_format_is_stable_across_releases() {
        let request = ForwardRequest {
            correlation: 300,
            api_key: 19,
            api_version: 7,
            client_correlation: -1,
            client_id: Some("c".to_owned()),
            listener: "L".to_owned(),
            client_address: Ipv4Addr::LOCALHOST.into(),
            principal: "P".to_owned(),
        };
        let bytes = postcard::to_vec(&request).unwrap();
        assert_eq!(hex(&bytes), "ac02260e01010163014c007f0000010150");
        assert_eq!(postcard::from_bytes::<ForwardRequest>(&bytes), Ok(request));
        let reading = RemoteDeadline::UNKNOWN.time_left(Instant::from_nanos(7)).unwrap_err();
        let golden = [
            (ForwardResult::Response { throttle_ms: 1, offset: Offset(5) }, "0500010a"),
            (ForwardResult::NotController, "0501"),
            (ForwardResult::Rejected { reason: "w".to_owned() }, "05020177"),
            (ForwardResult::Expired(reading), "050307"),
        ];
        for (outcome, golden) in golden {
            let reply = ForwardReply { correlation: 5, outcome };
            let bytes = postcard::to_vec(&reply).unwrap();
            assert_eq!(hex(&bytes), golden);
            assert_eq!(postcard::from_bytes::<ForwardReply>(&bytes), Ok(reply));
        }
    }
}
