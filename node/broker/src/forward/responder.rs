//! Where one request's answer goes, and in which shape its client expects it.

use super::PeerAnswer;
use super::due::{self, Due};
use super::refusal::RequestRefusal;
use crate::audit;
use crate::controller::NotController;
use crate::requests::caller::HandlerTime;
use crate::runtime::latency::Stopwatch;
use crate::runtime::timers::{Timed, Timers};
use bytes::Bytes;
use highwater_core::time::Instant;
use highwater_net_tcp::{Reply, ReplyPart, ReplyQueue, RequestHeader, Slot};
use highwater_protocol::{ApiKey, EncodeError, Message, ResponseHeader};
use std::borrow::Cow;
use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The length in front of an encoded frame, which the connection writes itself.
pub(crate) const LENGTH_BYTES: usize = 4;

/// The answer to one request, still to be given. Can be kept and used from anywhere; a connection that is gone
/// ignores it.
#[derive(Debug)]
#[must_use = "a request without an answer blocks its connection"]
pub struct Responder {
    target: Target,
    header: ResponseHeader,
    /// Only while somebody has a quota of handler time.
    handler_time: Option<Arc<HandlerTime>>,
    /// Only for the requests whose latency is a metric.
    stopwatch: Option<Stopwatch>,
    /// Only for a request that asks for a change, on the node that its client is connected to.
    audit: Option<Box<audit::Pending>>,
}

/// Whom it reaches first.
#[derive(Debug)]
enum Target {
    /// The client, on its connection here.
    Client { replies: ReplyQueue, slot: Slot },
    /// The node that has forwarded the request.
    Peer(Box<PeerAnswer>),
    /// This node itself, which asks the controller for something.
    Node(Heard),
    /// Whoever it is, as long as the request's time is not over.
    Due(Arc<Due>),
}

/// Hears the answer to a request of the node itself, from the response header on.
pub(crate) struct Heard(Box<dyn FnOnce(Result<Bytes, Unheard>) + Send>);

/// Why a request of the node itself has no answer.
#[derive(Debug)]
pub(crate) enum Unheard {
    /// The controller has changed: ask again.
    NotController,
    /// Nobody could carry it out.
    Refused(Cow<'static, str>),
}

impl Heard {
    pub(crate) fn new(then: impl FnOnce(Result<Bytes, Unheard>) + Send + 'static) -> Self {
        Self(Box::new(then))
    }
}

impl fmt::Debug for Heard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Heard")
    }
}

impl Responder {
    /// The answer to the request in `slot`.
    pub fn new(replies: &ReplyQueue, slot: Slot, header: ResponseHeader) -> Self {
        Self {
            target: Target::Client { replies: replies.clone(), slot },
            header,
            handler_time: None,
            stopwatch: None,
            audit: None,
        }
    }

    /// The answer to a request that another node has forwarded.
    pub(super) fn to_peer(answer: PeerAnswer, header: ResponseHeader) -> Self {
        Self {
            target: Target::Peer(Box::new(answer)),
            header,
            handler_time: None,
            stopwatch: None,
            audit: None,
        }
    }

    /// The answer to a request that the node itself makes.
    pub(crate) fn to_node(heard: Heard, request: &RequestHeader) -> Self {
        let key = ApiKey::from_code(request.api_key).expect("the node asks for what is declared");
        let (version, correlation_id) = (request.api_version, request.correlation_id);
        let header = ResponseHeader { key, version, correlation_id };
        Self { target: Target::Node(heard), header, handler_time: None, stopwatch: None, audit: None }
    }

    /// Whether the client is connected here: what is forwarded once is not forwarded again.
    pub(crate) fn is_client(&self) -> bool {
        match &self.target {
            Target::Client { .. } => true,
            Target::Due(due) => due.look(Self::is_client).unwrap_or(false),
            Target::Peer(_) | Target::Node(_) => false,
        }
    }

    /// The same, but for REQUEST_TIMED_OUT if no answer to this request is given until then.
    pub(crate) fn due_at(mut self, at: Instant, body: Bytes, timers: &Timers) -> Self {
        let (header, handler_time) = (self.header, self.handler_time.take());
        let due = Arc::new(Due::new(self, body, at));
        let timed: Weak<dyn Timed> = Arc::downgrade(&due) as Weak<dyn Timed>;
        timers.arm(at, timed);
        Self { target: Target::Due(due), header, handler_time, stopwatch: None, audit: None }
    }

    /// When nobody waits any more for what the request asks.
    pub(crate) fn due(&self) -> Option<Instant> {
        match &self.target {
            Target::Due(due) => Some(due.at()),
            _ => None,
        }
    }

    /// Says that the time of the request is over.
    pub(crate) fn give_up(self) {
        if let Target::Due(due) = self.target {
            due.give_up();
        }
    }

    /// Answers the request in `body` with the same refusal for all that it names.
    pub(crate) fn refuse_all(self, body: &Bytes, refusal: &RequestRefusal) {
        let header = self.header;
        match due::read(body, header).and_then(|request| refusal.answer(request)) {
            Some(answer) => self.send_frame(answer.frame(header), Duration::ZERO),
            None => self.refuse(refusal.reason().to_owned()),
        }
    }

    /// The same, throttled by the time that its handler takes.
    pub(crate) fn timed(self, handler_time: Option<Arc<HandlerTime>>) -> Self {
        Self { handler_time, ..self }
    }

    /// The same, measured until its answer leaves.
    pub(crate) fn measured(self, stopwatch: Option<Stopwatch>) -> Self {
        Self { stopwatch, ..self }
    }

    /// The same, with a line in the audit log.
    pub(crate) fn audited(self, audit: Option<Box<audit::Pending>>) -> Self {
        Self { audit, ..self }
    }

    /// What measures the request, if anything does.
    pub(crate) const fn stopwatch(&mut self) -> Option<&mut Stopwatch> {
        self.stopwatch.as_mut()
    }

    /// Comes before the answer leaves, so that a client which has its answer finds the request in the metrics.
    fn stop_measuring(&mut self) {
        if let Some(stopwatch) = self.stopwatch.take() {
            stopwatch.stop();
        }
    }

    /// How long the client is to wait for the handler time that this request took. Asked once, by whoever sends a
    /// frame that it encodes itself.
    pub(crate) fn handler_throttle(&self) -> Duration {
        self.handler_time.as_ref().map_or(Duration::ZERO, |time| time.throttle())
    }

    /// Whether the handler's time counts against a quota.
    pub(crate) const fn is_timed(&self) -> bool {
        self.handler_time.is_some()
    }

    /// What stands before the answer.
    pub const fn header(&self) -> ResponseHeader {
        self.header
    }

    /// The version in which the answer will be written.
    pub const fn version(&self) -> i16 {
        self.header.version
    }

    /// The client's connection, if the answer goes straight there.
    pub(crate) const fn connection(&self) -> Option<&ReplyQueue> {
        match &self.target {
            Target::Client { replies, .. } => Some(replies),
            Target::Due(_) | Target::Peer(_) | Target::Node(_) => None,
        }
    }

    /// Whether nobody waits for the answer any more.
    pub fn is_closed(&self) -> bool {
        match &self.target {
            Target::Client { replies, .. } => replies.is_closed(),
            Target::Due(due) => due.look(Self::is_closed).unwrap_or(true),
            Target::Peer(_) | Target::Node(_) => false,
        }
    }

    /// Answers.
    pub fn send(self, body: &(impl Message + Clone)) {
        self.send_throttled(body, Duration::ZERO);
    }

    /// Another node is the active controller by now.
    pub(crate) fn not_controller(self) {
        match self.target {
            Target::Client { .. } => self.refuse(NotController.to_string()),
            Target::Node(heard) => (heard.0)(Err(Unheard::NotController)),
            Target::Peer(answer) => answer.not_controller(),
            Target::Due(due) => due.take().into_iter().for_each(Self::not_controller),
        }
    }

    /// Answers with what another node has encoded, from the response header on.
    pub(super) fn send_whole(self, answer: Bytes, throttle: Duration) {
        self.send_parts(answer, Vec::new(), throttle);
    }

    /// Answers at once and mutes the connection for `throttle` (KIP-219), which the body must carry itself.
    pub(crate) fn send_throttled(self, body: &(impl Message + Clone), throttle: Duration) {
        let by_time = self.handler_throttle();
        if by_time <= throttle {
            let frame = self.header.frame(body);
            return self.send_frame(frame, throttle);
        }
        let mut body = body.clone();
        body.set_throttle_time_ms(i32::try_from(by_time.as_millis()).unwrap_or(i32::MAX));
        let frame = self.header.frame(&body);
        self.send_frame(frame, by_time);
    }

    /// Answers with a whole frame, its length first.
    pub(crate) fn send_frame(self, frame: Result<Bytes, EncodeError>, throttle: Duration) {
        match frame {
            Ok(frame) => {
                self.send_whole(frame.slice(LENGTH_BYTES..), throttle);
            }
            // Only a broken limit elsewhere can make an answer longer than its own length fields.
            Err(error) => self.refuse(error.to_string()),
        }
    }

    /// Answers with `head` (response header and the body's beginning, without the length) and what follows it.
    pub(crate) fn send_parts(mut self, head: Bytes, parts: Vec<ReplyPart>, throttle: Duration) {
        self.stop_measuring();
        if let Some(audit) = self.audit.take() {
            audit.finish(&head);
        }
        match self.target {
            Target::Client { replies, slot } => {
                replies.reply(slot, Reply::with_parts(head, parts).throttled(throttle));
            }
            Target::Peer(answer) if parts.is_empty() => answer.give(head, throttle),
            Target::Peer(answer) => answer.refuse("answers with records are not forwarded".to_owned()),
            Target::Node(heard) => (heard.0)(Ok(head)),
            Target::Due(due) => {
                if let Some(responder) = due.take() {
                    responder.send_parts(head, parts, throttle);
                }
            }
        }
    }

    /// Says nothing, as for a produce without acks.
    pub fn silent(mut self, throttle: Duration) {
        self.stop_measuring();
        match self.target {
            Target::Client { replies, slot } => replies.reply(slot, Reply::none().throttled(throttle)),
            Target::Due(due) => due.take().into_iter().for_each(|responder| responder.silent(throttle)),
            Target::Peer(_) | Target::Node(_) => {}
        }
    }

    /// Ends the connection once the answers before this one are sent.
    pub fn refuse(self, why: impl Into<Cow<'static, str>>) {
        match self.target {
            Target::Client { replies, slot } => replies.reply(slot, Reply::close(why)),
            Target::Peer(answer) => answer.refuse(why.into().into_owned()),
            Target::Node(heard) => (heard.0)(Err(Unheard::Refused(why.into()))),
            Target::Due(due) => {
                if let Some(responder) = due.take() {
                    responder.refuse(why);
                }
            }
        }
    }
}
