//! Requests that only the active controller can carry out, sent there as the client wrote them.
//!
//! ```text
//!  client ─▶ this node ──Forward{header; body as it came}──▶ active controller: the same handler
//!         ◀─ this node ◀──ForwardReply{offset; answer}──────
//! ```
//!
//! Not a proxy for anything else: produce, fetch and groups are refused with the leader's name, as Kafka does. A request
//! waits here until a controller is known and has answered; it is sent again when the controller changes or its
//! connection breaks, as an admin client would do, and given up when the time of the request is over (`due`, `refusal`).
//! An answer is passed on once this node has applied the metadata that it speaks of, so that the client's next question
//! here sees them.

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

/// The version of both messages that is written and read.
const VERSION: u8 = 0;
/// The most requests that wait for a controller; each connection has a bound of its own as well.
const WAITING_MAX: usize = 10_000;
/// How long to wait before a controller is tried that could not be reached.
const RETRY_BACKOFF: Duration = Duration::from_millis(50);
/// How often a request whose controller takes long looks whether that still leads.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a controller may take before it is asked again: its answer may be lost.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(10);
/// How long an answer waits for the metadata that it speaks of.
const APPLY_TIME_MAX: Duration = Duration::from_secs(2);

/// What stands before the body of a forwarded request. Fields are only added at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct ForwardRequest {
    /// Named by the reply.
    correlation: u64,
    api_key: i16,
    api_version: i16,
    /// The client's own number.
    client_correlation: i32,
    client_id: Option<String>,
    /// The listener by which the client came: addresses in the answer are of the same one.
    listener: String,
    /// Where the client is.
    client_address: IpAddr,
    /// Who the client is; everybody is `User:ANONYMOUS` without authentication.
    principal: String,
}

/// What stands before a forwarded request's answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct ForwardReply {
    correlation: u64,
    outcome: ForwardResult,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum ForwardResult {
    /// The payload is the answer, from its header on.
    Answer {
        /// For how long the client's connection is muted (KIP-219).
        throttle_ms: u32,
        /// The metadata below this offset are what it speaks of.
        offset: Offset,
    },
    /// The one asked is not the active controller.
    NotController,
    /// The client's connection is to be closed.
    Refused { why: String },
}

/// Whether a request goes to the active controller before anything else is done with it.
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

/// The key under which a [`Responder`] keeps a request.
///
/// Restore and Mirror are our own requests and have no [`ApiKey`], so they borrow that of Envelope. No body is ever read or written
/// under that key: their handlers make their own frames, and a refusal for lack of a controller closes the connection.
pub(crate) fn key_of(api_key: i16) -> Option<ApiKey> {
    let is_ours = [RestoreRequest::KEY, MirrorRequest::KEY].contains(&api_key);
    if is_ours { Some(ApiKey::Envelope) } else { ApiKey::from_code(api_key) }
}

/// A request as it came.
#[derive(Clone, Debug)]
pub struct Raw {
    pub header: RequestHeader,
    /// What follows the header.
    pub body: Bytes,
}

/// Carries out requests that other nodes have forwarded, as if their clients were connected here.
pub trait Serve: Send + Sync {
    /// Carries one out. `principal` is who the client is to the node that it is connected to.
    fn serve(self: Arc<Self>, conn: ConnInfo, principal: &str, request: &Raw, responder: Responder);
}

/// A request that waits for the active controller.
struct Waiting {
    responder: Responder,
    message: ForwardRequest,
    body: Bytes,
    /// Whom it was sent to, if it was.
    asked: Option<BrokerId>,
    next_at: Instant,
    gives_up_at: Instant,
    /// The time that the request allows a controller that was asked.
    ends_at: Instant,
}

/// An answer that waits for the metadata it speaks of.
struct Answered {
    responder: Responder,
    answer: Bytes,
    throttle: Duration,
    offset: Offset,
    until: Instant,
}

struct State {
    waiting: OpenQuestions<Waiting>,
    answered: Vec<Answered>,
    alarm: Alarm,
}

/// The requests of a node's clients that are with the active controller, and those of other nodes' clients that are
/// here because this node is it.
pub struct Forwarder {
    me: Weak<Self>,
    shell: Arc<Shell>,
    view: Arc<View>,
    controller: Arc<ControllerCell>,
    /// Below which offset the metadata are carried out.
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
    /// How many requests wait for the active controller, or for the metadata that its answer speaks of (O43).
    pub fn waiting(&self) -> usize {
        self.cell.lock().map_or(0, |state| state.waiting.count() + state.answered.len())
    }

    /// Nothing is under way. Requests are numbered from what follows from `seed`.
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

    /// Sends a client's request to the active controller, now or once one is known.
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
            // Nobody waits longer for a controller to come than the broker's own settings say.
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

    /// How long an administrative request may take: what it says itself, or else `request.timeout.ms`.
    pub(crate) fn time_limit(&self, request: Option<&RequestBody>) -> Duration {
        let usual = || u64::try_from(self.view.broker_config().request_timeout_ms).unwrap_or(0);
        request.and_then(due::limit).unwrap_or_else(|| Duration::from_millis(usual()))
    }

    fn now(&self) -> Instant {
        self.shell.clock.mono()
    }

    /// Another node may be the active controller now.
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

    /// More of the metadata may be carried out: passes on the answers that waited for it.
    pub(crate) fn applied(&self) {
        // Not the image's: that is published before replicas are opened and have their roles.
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

    /// Sends what is due, gives up what is overdue.
    fn turn(&self) {
        let now = self.now();
        let (view, controller) = (&self.view, &self.controller);
        let active = controller.active_controller();
        let mut sends = Vec::new();
        let Ok(mut state) = self.cell.lock() else { return };
        let is_over = |waiting: &mut Waiting| {
            // A controller that was asked and still leads may take the time that the request allows.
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
        // An answer to a request that was answered already, or given up, finds nobody.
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

    /// Carries out a request as if its client were connected here.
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
        let header = postcard::to_allocvec(&self.message).expect("nothing that postcard cannot write");
        Frame::with_payload(FrameKind::Forward, VERSION, header, vec![self.body.clone()])
    }

    /// Nobody has answered in time.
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

/// Where the answer to another node's client goes.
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
        let header = postcard::to_allocvec(&reply).expect("nothing that postcard cannot write");
        let frame = Frame::with_payload(FrameKind::ForwardReply, VERSION, header, payload);
        // Whoever is not reached asks again.
        let _ = self.shell.peers.send(self.to, Class::Bulk, frame);
    }
}

impl FrameHandler for Forwarder {
    fn received(&self, from: &PeerIdentity, frame: Frame) {
        let is_known = frame.version == VERSION;
        let unreadable =
            || tracing::warn!(from = from.id.0, "a forwarded request cannot be read; it is dropped");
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
