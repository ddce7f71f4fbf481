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
//! The request fails when its timeout expires (see the modules `deadline` and `rejection`).
//!
//! The forwarder sends the response to the client only after this node has applied the metadata that the
//! response reflects, so that the client's next request to this node sees the change.

mod due;
mod refusal;
mod responder;

pub(crate) use refusal::RequestRefusal;
pub use responder::Responder;
pub(crate) use responder::{Heard, LENGTH_BYTES, Unheard};

use crate::controller::ControllerCell;
use crate::partition::Shell;
use crate::peers::{FrameHandler, LinkWatcher};
use crate::runtime::cell::CellLock;
use crate::runtime::timers::Timed;
use crate::view::View;
use bytes::Bytes;
use highwater_core::ids::{BrokerId, Offset};
use highwater_core::time::{Alarm, Instant};
use highwater_core::transport::{Class, Frame, FrameKind, LinkEvent, OpenQuestions, PeerIdentity};
use highwater_net_tcp::{ConnId, ConnInfo, RequestHeader};
use highwater_protocol::messages::{MirrorRequest, RestoreRequest};
use highwater_protocol::{ApiKey, RequestBody, ResponseHeader};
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
const WAITING_MAX: usize = 10_000;
/// The delay before a request is resent to a controller that was unreachable or no longer active.
const RETRY_BACKOFF: Duration = Duration::from_millis(50);
/// How often a request that awaits a slow controller checks whether that controller is still active.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// How long the forwarder waits for the controller's reply before it assumes a loss and resends the request.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(10);
/// The maximum time for which a response is deferred until this node has applied the metadata that the response
/// reflects.
const APPLY_TIME_MAX: Duration = Duration::from_secs(2);

/// The header of a frame that forwards a client's request; the payload is the request body. For compatibility,
/// add fields only at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct ForwardRequest {
    /// The id that the controller echoes in its `ForwardReply`.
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
    Answer {
        /// How long the client's connection must be muted (KIP-219).
        throttle_ms: u32,
        /// The response reflects the metadata below this offset.
        offset: Offset,
    },
    /// The receiving node is not the active controller.
    NotController,
    /// The request was rejected without a response, so the client's connection must be closed.
    Refused { why: String },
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
/// Restore and Mirror are Highwater's own APIs and have no [`ApiKey`], so they borrow the key of Envelope. No
/// body is ever decoded or encoded under that key: their handlers build their own frames, and if no controller
/// is available, the connection is closed.
pub(crate) fn key_of(api_key: i16) -> Option<ApiKey> {
    let is_ours = [RestoreRequest::KEY, MirrorRequest::KEY].contains(&api_key);
    if is_ours { Some(ApiKey::Envelope) } else { ApiKey::from_code(api_key) }
}

/// A client's request with its header parsed and its body still encoded.
#[derive(Clone, Debug)]
pub struct Raw {
    pub header: RequestHeader,
    /// The encoded request body, without the header.
    pub body: Bytes,
}

/// Executes requests that were forwarded to this node, as if their clients were connected to it directly.
pub trait Serve: Send + Sync {
    /// Executes one forwarded request. `principal` is the identity with which the client authenticated at the
    /// forwarding node.
    fn serve(self: Arc<Self>, conn: ConnInfo, principal: &str, request: &Raw, responder: Responder);
}

/// A client's request that awaits the reply of the active controller.
struct Waiting {
    responder: Responder,
    message: ForwardRequest,
    body: Bytes,
    /// The controller to which the request was sent, or `None` if the request is not in flight.
    asked: Option<BrokerId>,
    next_at: Instant,
    gives_up_at: Instant,
    /// When the request's own timeout expires. `expires_at` is extended up to this instant while the controller
    /// that received the request stays active.
    ends_at: Instant,
}

/// A response from the controller that is deferred until this node has applied the metadata below `offset`.
struct Answered {
    responder: Responder,
    answer: Bytes,
    throttle: Duration,
    offset: Offset,
    until: Instant,
}

/// The mutable state of a [`Forwarder`], protected by its lock.
struct State {
    waiting: OpenQuestions<Waiting>,
    answered: Vec<Answered>,
    alarm: Alarm,
}

/// Forwards the administrative requests of this node's clients to the active controller. On the active
/// controller, it also executes the requests that other nodes forward.
pub struct Forwarder {
    me: Weak<Self>,
    shell: Arc<Shell>,
    view: Arc<View>,
    controller: Arc<ControllerCell>,
    /// The offset below which this node has applied the metadata.
    applied: watch::Receiver<Offset>,
    server: Weak<dyn Serve>,
    cell: CellLock<State>,
}

impl fmt::Debug for Forwarder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Forwarder")
    }
}

impl Forwarder {
    /// Returns the number of requests that wait for the active controller, or for the metadata that their
    /// response reflects (O43).
    pub fn waiting(&self) -> usize {
        self.cell.lock().map_or(0, |state| state.waiting.count() + state.answered.len())
    }

    /// Creates a forwarder and registers its frame handlers. `seed` determines the correlation ids of forwarded
    /// requests.
    pub fn new(
        shell: Arc<Shell>,
        view: Arc<View>,
        controller: Arc<ControllerCell>,
        applied: watch::Receiver<Offset>,
        server: Weak<dyn Serve>,
        seed: u64,
    ) -> Arc<Self> {
        let forwarder = Arc::new_cyclic(|me: &Weak<Self>| Self {
            me: me.clone(),
            shell,
            view,
            controller,
            applied,
            server,
            cell: CellLock::new(State {
                waiting: OpenQuestions::new(seed),
                answered: Vec::new(),
                alarm: Alarm::default(),
            }),
        });
        let (me, peers) = (&forwarder.me, &forwarder.shell.peers);
        peers.handle(FrameKind::Forward, me.clone());
        peers.handle(FrameKind::ForwardReply, me.clone());
        peers.watch_links(me.clone());
        forwarder
    }

    /// Sends a client's request to the active controller, immediately or as soon as a controller is known.
    pub(crate) fn forward(&self, conn: &ConnInfo, principal: &str, raw: &Raw, responder: Responder) {
        let now = self.now();
        let limit = self.time_limit(due::read(&raw.body, responder.header()).as_ref());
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
        let waiting = Waiting {
            responder,
            message,
            body: raw.body.clone(),
            asked: None,
            next_at: now,
            // The wait for a controller to become available never exceeds the broker's `request.timeout.ms`.
            gives_up_at: now + limit.min(self.time_limit(None)),
            ends_at: now + limit,
        };
        let Ok(mut state) = self.cell.lock() else { return };
        if state.waiting.count() >= WAITING_MAX {
            drop(state);
            return waiting.give_up();
        }
        state.waiting.open(|correlation| {
            let message = ForwardRequest { correlation, ..waiting.message };
            Waiting { message, ..waiting }
        });
        drop(state);
        self.turn();
    }

    /// Returns the timeout of an administrative request: the timeout in the request, or `request.timeout.ms` if
    /// it has none.
    pub(crate) fn time_limit(&self, request: Option<&RequestBody>) -> Duration {
        let usual = || u64::try_from(self.view.broker_config().request_timeout_ms).unwrap_or(0);
        request.and_then(due::limit).unwrap_or_else(|| Duration::from_millis(usual()))
    }

    fn now(&self) -> Instant {
        self.shell.clock.mono()
    }

    /// Handles a possible change of the active controller: resends the requests that were not sent to the
    /// current controller.
    pub(crate) fn controller_changed(&self) {
        let controller = self.controller.active_controller();
        let now = self.now();
        if let Ok(mut state) = self.cell.lock() {
            for waiting in state.waiting.values_mut().filter(|waiting| waiting.asked != controller) {
                waiting.next_at = now;
            }
        }
        self.turn();
    }

    /// Sends the deferred responses whose metadata this node has applied by now, or whose wait has timed out.
    pub(crate) fn applied(&self) {
        // The image's offset would be too early: the image is published before replicas are opened and assume
        // their roles.
        let offset = *self.applied.borrow();
        let now = self.now();
        let Ok(mut state) = self.cell.lock() else { return };
        let is_due = |answered: &mut Answered| answered.offset <= offset || answered.until <= now;
        let due: Vec<Answered> = state.answered.extract_if(.., is_due).collect();
        drop(state);
        for answered in due {
            answered.responder.send_whole(answered.answer, answered.throttle);
        }
    }

    /// Sends the pending requests that are due, or executes them if this node is the active controller. Fails
    /// expired requests.
    fn turn(&self) {
        let now = self.now();
        let (view, controller) = (&self.view, &self.controller);
        let active = controller.active_controller();
        let mut sends = Vec::new();
        let Ok(mut state) = self.cell.lock() else { return };
        let is_over = |waiting: &mut Waiting| {
            // A controller that received the request and is still active may use the request's full timeout.
            if active.is_some() && waiting.asked == active {
                waiting.gives_up_at = waiting.gives_up_at.max(waiting.ends_at.min(now + LOOK_INTERVAL));
            }
            waiting.gives_up_at <= now || waiting.responder.is_closed()
        };
        let over = state.waiting.close_if(is_over);
        let here = match controller.is_active() {
            true => state.waiting.close_if(|waiting| waiting.next_at <= now),
            false => Vec::new(),
        };
        for waiting in state.waiting.values_mut().filter(|waiting| waiting.next_at <= now) {
            waiting.next_at = now + RETRY_BACKOFF;
            if let Some(to) = active.filter(|to| *to != view.id()) {
                sends.push((to, waiting.message.correlation, waiting.frame()));
            }
        }
        self.arm(&mut state);
        drop(state);
        for waiting in over {
            waiting.give_up();
        }
        for waiting in here {
            self.serve(&waiting.message, &waiting.body, waiting.responder);
        }
        for (to, correlation, frame) in sends {
            let is_sent = self.shell.peers.send(to, Class::Bulk, frame).is_ok();
            if let (true, Ok(mut state)) = (is_sent, self.cell.lock())
                && let Some(waiting) = state.waiting.get_mut(correlation)
            {
                waiting.asked = Some(to);
                waiting.next_at = now + ANSWER_TIME_MAX;
            }
        }
    }

    fn arm(&self, state: &mut State) {
        let waiting = state.waiting.values().map(|waiting| waiting.next_at.min(waiting.gives_up_at));
        let answered = state.answered.iter().map(|answered| answered.until);
        if let Some(next) = state.alarm.arm(waiting.chain(answered).min()) {
            let me: Weak<dyn Timed> = self.me.clone();
            self.shell.timers.arm(next, me);
        }
    }

    fn answered(&self, reply: ForwardReply, payload: Vec<Bytes>) {
        let now = self.now();
        let Ok(mut state) = self.cell.lock() else { return };
        if reply.outcome == ForwardResult::NotController {
            if let Some(waiting) = state.waiting.get_mut(reply.correlation) {
                waiting.asked = None;
                waiting.next_at = now + RETRY_BACKOFF;
                self.arm(&mut state);
            }
            return;
        }
        // Ignore a reply to a request that has already completed or timed out.
        let Some(waiting) = state.waiting.close(reply.correlation) else { return };
        let responder = waiting.responder;
        match reply.outcome {
            ForwardResult::Answer { throttle_ms, offset } => {
                let throttle = Duration::from_millis(u64::from(throttle_ms));
                let answer = payload.into_iter().next().unwrap_or_default();
                let until = now + APPLY_TIME_MAX;
                state.answered.push(Answered { responder, answer, throttle, offset, until });
                self.arm(&mut state);
                drop(state);
                self.applied();
            }
            ForwardResult::Refused { why } => {
                drop(state);
                responder.refuse(why);
            }
            ForwardResult::NotController => unreachable!("handled above"),
        }
    }

    fn forwarded(&self, from: BrokerId, request: &ForwardRequest, body: &Bytes) {
        let (shell, view) = (self.shell.clone(), self.view.clone());
        let answer = PeerAnswer { shell, view, to: from, correlation: request.correlation };
        if !self.controller.is_active() {
            return answer.not_controller();
        }
        match key_of(request.api_key) {
            Some(key) => {
                let (version, correlation_id) = (request.api_version, request.client_correlation);
                let header = ResponseHeader { key, version, correlation_id };
                self.serve(request, body, Responder::to_peer(answer, header));
            }
            None => answer.refuse(format!("request {} is not served", request.api_key)),
        }
    }

    /// Executes a forwarded request on this node, as if its client were connected directly.
    fn serve(&self, request: &ForwardRequest, body: &Bytes, responder: Responder) {
        let Some(server) = self.server.upgrade() else {
            return responder.refuse("the node stops");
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
        server.serve(conn, &request.principal, &Raw { header, body: body.clone() }, responder);
    }
}

impl Waiting {
    fn frame(&self) -> Frame {
        let header = postcard::to_allocvec(&self.message).expect("postcard can encode the header");
        Frame::with_payload(FrameKind::Forward, VERSION, header, vec![self.body.clone()])
    }

    /// Fails the request because no controller replied in time.
    fn give_up(self) {
        let why = match self.asked {
            Some(controller) => format!(
                "node {controller} got this as the active controller and has not answered within the time that the request \
                 allows: see whether a majority of the controllers is up, and check whether it was done before you send it again"
            ),
            None => {
                "no active controller has answered in time: see whether a majority of the controllers is up"
                    .to_owned()
            }
        };
        match self.responder.is_client() {
            true => self.responder.refuse_all(&self.body, &RequestRefusal::timed_out(&why)),
            false => self.responder.refuse(why),
        }
    }
}

/// Sends the reply to a forwarded request back to the node that forwarded it.
#[derive(Debug)]
pub(super) struct PeerAnswer {
    shell: Arc<Shell>,
    view: Arc<View>,
    to: BrokerId,
    correlation: u64,
}

impl PeerAnswer {
    pub(super) fn give(self, answer: Bytes, throttle: Duration) {
        let throttle_ms = u32::try_from(throttle.as_millis()).unwrap_or(u32::MAX);
        let offset = self.view.image().offset();
        self.say(ForwardResult::Answer { throttle_ms, offset }, vec![answer]);
    }

    pub(super) fn not_controller(self) {
        self.say(ForwardResult::NotController, Vec::new());
    }

    pub(super) fn refuse(self, why: String) {
        self.say(ForwardResult::Refused { why }, Vec::new());
    }

    fn say(&self, outcome: ForwardResult, payload: Vec<Bytes>) {
        let reply = ForwardReply { correlation: self.correlation, outcome };
        let header = postcard::to_allocvec(&reply).expect("postcard can encode the header");
        let frame = Frame::with_payload(FrameKind::ForwardReply, VERSION, header, payload);
        // If the reply is lost, the forwarding node resends the request.
        let _ = self.shell.peers.send(self.to, Class::Bulk, frame);
    }
}

impl FrameHandler for Forwarder {
    fn received(&self, from: &PeerIdentity, frame: Frame) {
        let is_known = frame.version == VERSION;
        let unreadable =
            || tracing::warn!(from = from.id.0, "dropping a forwarded request or reply that cannot be decoded");
        if frame.kind == FrameKind::Forward {
            match postcard::take_from_bytes::<ForwardRequest>(&frame.header) {
                Ok((request, _)) if is_known => {
                    let body = frame.payload.into_iter().next().unwrap_or_default();
                    self.forwarded(from.id, &request, &body);
                }
                _ => unreadable(),
            }
        } else {
            match postcard::take_from_bytes::<ForwardReply>(&frame.header) {
                Ok((reply, _)) if is_known => self.answered(reply, frame.payload),
                _ => unreadable(),
            }
        }
    }
}

impl LinkWatcher for Forwarder {
    fn link(&self, peer: BrokerId, link: LinkEvent) {
        if link != LinkEvent::Reset {
            return;
        }
        let now = self.now();
        if let Ok(mut state) = self.cell.lock() {
            for waiting in state.waiting.values_mut().filter(|waiting| waiting.asked == Some(peer)) {
                waiting.asked = None;
                waiting.next_at = now + RETRY_BACKOFF;
            }
            self.arm(&mut state);
        }
        self.turn();
    }
}

impl Timed for Forwarder {
    fn due(&self, at: Instant) {
        if let Ok(mut state) = self.cell.lock() {
            state.alarm.fired(at);
        }
        self.turn();
        self.applied();
        if let Ok(mut state) = self.cell.lock() {
            self.arm(&mut state);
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
    fn bytes_that_other_releases_read() {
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
        let bytes = postcard::to_allocvec(&request).unwrap();
        assert_eq!(hex(&bytes), "ac02260e01010163014c007f0000010150");
        assert_eq!(postcard::from_bytes::<ForwardRequest>(&bytes), Ok(request));
        let golden = [
            (ForwardResult::Answer { throttle_ms: 1, offset: Offset(5) }, "0500010a"),
            (ForwardResult::NotController, "0501"),
            (ForwardResult::Refused { why: "w".to_owned() }, "05020177"),
        ];
        for (outcome, golden) in golden {
            let reply = ForwardReply { correlation: 5, outcome };
            let bytes = postcard::to_allocvec(&reply).unwrap();
            assert_eq!(hex(&bytes), golden);
            assert_eq!(postcard::from_bytes::<ForwardReply>(&bytes), Ok(reply));
        }
    }
}
