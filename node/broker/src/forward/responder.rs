//! [`Responder`] delivers the response to one request, encoded in the version that the requester expects. The
//! requester is a client, a forwarding node or this node itself.

use super::PeerResponder;
use super::deadline::{self, DeadlineResponder};
use super::rejection::RequestRejection;
use crate::audit;
use crate::controller::NotController;
use crate::requests::caller::HandlerTimer;
use crate::runtime::latency::Stopwatch;
use crate::runtime::timers::{DeadlineHandler, Timers};
use bytes::Bytes;
use highwater_core::time::Instant;
use highwater_net_tcp::{Reply, ReplyPart, ReplyQueue, ReplySlot, RequestHeader};
use highwater_protocol::{ApiKey, EncodeError, Message, ResponseHeader};
use std::borrow::Cow;
use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The size of the length prefix of an encoded frame. The connection writes the prefix itself.
pub(crate) const LENGTH_BYTES: usize = 4;

/// A handle for sending the response to one request. A handler may store it and respond later from any thread.
/// If the connection has closed by then, the response is discarded.
#[derive(Debug)]
#[must_use = "a request without a response blocks its connection"]
pub struct Responder {
    target: ResponseTarget,
    header: ResponseHeader,
    /// Measures the handler's time for request quotas. `None` unless such a quota is configured.
    handler_time: Option<Arc<HandlerTimer>>,
    /// Measures the request's latency. `None` for requests without a latency metric, and in the wrapper that
    /// `with_deadline` returns, because the wrapped responder retains the stopwatch.
    stopwatch: Option<Stopwatch>,
    /// The pending audit log entry. Set only for a request that changes something, and only on the node to
    /// which the client is connected.
    audit: Option<Box<audit::PendingAuditLine>>,
}

/// The immediate recipient of a response.
#[derive(Debug)]
enum ResponseTarget {
    /// A client that is connected to this node.
    Client { replies: ReplyQueue, slot: ReplySlot },
    /// The node that forwarded the request.
    Peer(Box<PeerResponder>),
    /// This node itself, which sent an internal request to the controller and receives the response through a
    /// callback.
    Node(ResponseCallback),
    /// A wrapped responder, which receives the response only if the request has not timed out yet.
    WithDeadline(Arc<DeadlineResponder>),
}

/// A callback that receives the encoded response, starting with the response header, to a request that this
/// node made itself.
pub(crate) struct ResponseCallback(Box<dyn FnOnce(Result<Bytes, InternalRequestError>) + Send>);

/// The reason why a request that this node sent to the controller on its own behalf got no response.
#[derive(Debug)]
pub(crate) enum InternalRequestError {
    /// The active controller has changed. The request can be retried.
    NotController,
    /// The request could not be executed, for the given reason.
    Rejected(Cow<'static, str>),
}

impl ResponseCallback {
    pub(crate) fn new(callback: impl FnOnce(Result<Bytes, InternalRequestError>) + Send + 'static) -> Self {
        Self(Box::new(callback))
    }
}

impl fmt::Debug for ResponseCallback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ResponseCallback")
    }
}

impl Responder {
    /// Creates a responder for the client request in `slot` of a connection's reply queue.
    pub fn new(replies: &ReplyQueue, slot: ReplySlot, header: ResponseHeader) -> Self {
        Self {
            target: ResponseTarget::Client { replies: replies.clone(), slot },
            header,
            handler_time: None,
            stopwatch: None,
            audit: None,
        }
    }

    /// Creates a responder for a request that another node forwarded.
    pub(super) fn to_peer(peer: PeerResponder, header: ResponseHeader) -> Self {
        Self {
            target: ResponseTarget::Peer(Box::new(peer)),
            header,
            handler_time: None,
            stopwatch: None,
            audit: None,
        }
    }

    /// Creates a responder for a request that this node makes itself. `callback` receives the response.
    pub(crate) fn to_node(callback: ResponseCallback, request: &RequestHeader) -> Self {
        let key = ApiKey::from_code(request.api_key).expect("internal requests use known API keys");
        let (version, correlation_id) = (request.api_version, request.correlation_id);
        let header = ResponseHeader { key, version, correlation_id };
        Self {
            target: ResponseTarget::Node(callback),
            header,
            handler_time: None,
            stopwatch: None,
            audit: None,
        }
    }

    /// Whether the request comes from a client that is connected directly to this node, and has not timed out.
    /// Only such requests are forwarded, so a request is never forwarded twice.
    pub(crate) fn is_client(&self) -> bool {
        match &self.target {
            ResponseTarget::Client { .. } => true,
            ResponseTarget::WithDeadline(deadline_responder) => {
                deadline_responder.with_responder(Self::is_client).unwrap_or(false)
            }
            ResponseTarget::Peer(_) | ResponseTarget::Node(_) => false,
        }
    }

    /// Wraps this responder so that it responds with REQUEST_TIMED_OUT unless another response is sent before
    /// `deadline`. `body` is the encoded request, whose topics or other resources the timeout response lists.
    pub(crate) fn with_deadline(mut self, deadline: Instant, body: Bytes, timers: &Timers) -> Self {
        let (header, handler_time) = (self.header, self.handler_time.take());
        let deadline_responder = Arc::new(DeadlineResponder::new(self, body, deadline));
        let deadline_handler: Weak<dyn DeadlineHandler> =
            Arc::downgrade(&deadline_responder) as Weak<dyn DeadlineHandler>;
        timers.arm(deadline, deadline_handler);
        Self {
            target: ResponseTarget::WithDeadline(deadline_responder),
            header,
            handler_time,
            stopwatch: None,
            audit: None,
        }
    }

    /// Returns the instant at which the request times out, or `None` if it has no deadline.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        match &self.target {
            ResponseTarget::WithDeadline(deadline_responder) => Some(deadline_responder.deadline()),
            _ => None,
        }
    }

    /// Responds with REQUEST_TIMED_OUT now. Does nothing if the request has no deadline.
    pub(crate) fn time_out(self) {
        if let ResponseTarget::WithDeadline(deadline_responder) = self.target {
            deadline_responder.time_out();
        }
    }

    /// Responds to the encoded request in `body` with the same error for each of its resources. Closes the
    /// connection if the API has no such error response, or if `body` cannot be decoded.
    pub(crate) fn reject_all(self, body: &Bytes, rejection: &RequestRejection) {
        let header = self.header;
        match deadline::decode_request(body, header).and_then(|request| rejection.response_for(request)) {
            Some(response) => self.send_frame(response.frame(header), Duration::ZERO),
            None => self.reject(rejection.reason().to_owned()),
        }
    }

    /// Attaches the timer that measures how long the broker spends handling this request. That time counts
    /// against the client's request quota (KIP-124), which may throttle the response.
    pub(crate) fn with_handler_time(self, handler_time: Option<Arc<HandlerTimer>>) -> Self {
        Self { handler_time, ..self }
    }

    /// Attaches a stopwatch that measures the request's latency until the response is sent.
    pub(crate) fn with_stopwatch(self, stopwatch: Option<Stopwatch>) -> Self {
        Self { stopwatch, ..self }
    }

    /// Attaches an audit log entry, which is written when the response is sent.
    pub(crate) fn with_audit(self, audit: Option<Box<audit::PendingAuditLine>>) -> Self {
        Self { audit, ..self }
    }

    /// Returns the stopwatch that measures the request's latency, if there is one.
    pub(crate) const fn stopwatch(&mut self) -> Option<&mut Stopwatch> {
        self.stopwatch.as_mut()
    }

    /// Records the request's latency. Runs before the response is sent, so that a client that has received its
    /// response finds the request in the metrics.
    fn stop_measuring(&mut self) {
        if let Some(stopwatch) = self.stopwatch.take() {
            stopwatch.stop();
        }
    }

    /// Charges the request handler's time to the client's request quota, and returns how long the client must
    /// be throttled (zero without such a quota). Call it only once, and only when sending a frame that the
    /// caller encodes itself.
    pub(crate) fn handler_throttle(&self) -> Duration {
        self.handler_time.as_ref().map_or(Duration::ZERO, |time| time.charge())
    }

    /// Whether the time that the broker spends handling this request counts against a request quota (KIP-124).
    pub(crate) const fn has_handler_time(&self) -> bool {
        self.handler_time.is_some()
    }

    /// Returns the header of the response.
    pub const fn header(&self) -> ResponseHeader {
        self.header
    }

    /// Returns the API version in which the response will be encoded.
    pub const fn version(&self) -> i16 {
        self.header.version
    }

    /// Returns the reply queue of the client's connection, if the response goes directly to that queue.
    pub(crate) const fn connection(&self) -> Option<&ReplyQueue> {
        match &self.target {
            ResponseTarget::Client { replies, .. } => Some(replies),
            ResponseTarget::WithDeadline(_) | ResponseTarget::Peer(_) | ResponseTarget::Node(_) => None,
        }
    }

    /// Whether a response is no longer needed, because the connection of a directly connected client has closed
    /// or the request has timed out.
    pub fn is_closed(&self) -> bool {
        match &self.target {
            ResponseTarget::Client { replies, .. } => replies.is_closed(),
            ResponseTarget::WithDeadline(deadline_responder) => {
                deadline_responder.with_responder(Self::is_closed).unwrap_or(true)
            }
            ResponseTarget::Peer(_) | ResponseTarget::Node(_) => false,
        }
    }

    /// Encodes and sends the response.
    pub fn send(self, body: &(impl Message + Clone)) {
        self.send_throttled(body, Duration::ZERO);
    }

    /// Reports to the requester that this node is no longer the active controller. A forwarding node then
    /// resends the request, whereas a directly connected client is disconnected.
    pub(crate) fn not_controller(self) {
        match self.target {
            ResponseTarget::Client { .. } => self.reject(NotController.to_string()),
            ResponseTarget::Node(callback) => (callback.0)(Err(InternalRequestError::NotController)),
            ResponseTarget::Peer(peer) => peer.not_controller(),
            ResponseTarget::WithDeadline(deadline_responder) => {
                deadline_responder.take().into_iter().for_each(Self::not_controller);
            }
        }
    }

    /// Sends an already encoded response, such as one from another node, and mutes the client's connection for
    /// `throttle` (KIP-219). `response` starts with the response header.
    pub(super) fn send_encoded(self, response: Bytes, throttle: Duration) {
        self.send_parts(response, Vec::new(), throttle);
    }

    /// Sends the response immediately and mutes the connection for `throttle` (KIP-219). The caller must also
    /// set that throttle time in `body`. If the request quota demands a longer throttle time, that time
    /// replaces `throttle` in both places.
    pub(crate) fn send_throttled(self, body: &(impl Message + Clone), throttle: Duration) {
        let handler_throttle = self.handler_throttle();
        if handler_throttle <= throttle {
            let frame = self.header.frame(body);
            return self.send_frame(frame, throttle);
        }
        let mut body = body.clone();
        body.set_throttle_time_ms(i32::try_from(handler_throttle.as_millis()).unwrap_or(i32::MAX));
        let frame = self.header.frame(&body);
        self.send_frame(frame, handler_throttle);
    }

    /// Sends an encoded frame that starts with its length prefix, and mutes the client's connection for
    /// `throttle` (KIP-219). If encoding failed, rejects the request instead.
    pub(crate) fn send_frame(self, frame: Result<Bytes, EncodeError>, throttle: Duration) {
        match frame {
            Ok(frame) => {
                self.send_encoded(frame.slice(LENGTH_BYTES..), throttle);
            }
            // A response can overflow its length fields only if a limit elsewhere is not enforced.
            Err(error) => self.reject(error.to_string()),
        }
    }

    /// Sends a response that consists of `head` followed by `parts`, and mutes the client's connection for
    /// `throttle` (KIP-219). `head` holds the response header and the start of the body, without the length
    /// prefix. A forwarded request is rejected if its response has `parts`.
    pub(crate) fn send_parts(mut self, head: Bytes, parts: Vec<ReplyPart>, throttle: Duration) {
        self.stop_measuring();
        if let Some(audit) = self.audit.take() {
            audit.finish(&head);
        }
        match self.target {
            ResponseTarget::Client { replies, slot } => {
                replies.reply(slot, Reply::with_parts(head, parts).throttled(throttle));
            }
            ResponseTarget::Peer(peer) if parts.is_empty() => peer.send_response(head, throttle),
            ResponseTarget::Peer(peer) => peer.reject("answers with records are not forwarded".to_owned()),
            ResponseTarget::Node(callback) => (callback.0)(Ok(head)),
            ResponseTarget::WithDeadline(deadline_responder) => {
                if let Some(responder) = deadline_responder.take() {
                    responder.send_parts(head, parts, throttle);
                }
            }
        }
    }

    /// Completes the request without sending a response, as for a produce request with `acks=0`. Mutes the
    /// client's connection for `throttle` (KIP-219).
    pub fn finish_without_response(mut self, throttle: Duration) {
        self.stop_measuring();
        match self.target {
            ResponseTarget::Client { replies, slot } => {
                replies.reply(slot, Reply::none().throttled(throttle));
            }
            ResponseTarget::WithDeadline(deadline_responder) => deadline_responder
                .take()
                .into_iter()
                .for_each(|responder| responder.finish_without_response(throttle)),
            ResponseTarget::Peer(_) | ResponseTarget::Node(_) => {}
        }
    }

    /// Rejects the request without a response. The client's connection closes after the responses to its
    /// earlier requests are sent.
    pub fn reject(self, reason: impl Into<Cow<'static, str>>) {
        match self.target {
            ResponseTarget::Client { replies, slot } => replies.reply(slot, Reply::close(reason)),
            ResponseTarget::Peer(peer) => peer.reject(reason.into().into_owned()),
            ResponseTarget::Node(callback) => {
                (callback.0)(Err(InternalRequestError::Rejected(reason.into())));
            }
            ResponseTarget::WithDeadline(deadline_responder) => {
                if let Some(responder) = deadline_responder.take() {
                    responder.reject(reason);
                }
            }
        }
    }
}
