//! The [`Service`] trait and its request types: the interface between the TCP server and the node that handles
//! the requests.

use crate::api_table::ApiTable;
use crate::close::CloseReason;
use crate::order::{RequestBarrier, RequestSequencer};
use crate::reply::{ReplyQueue, ReplySlot};
use bytes::Bytes;
use highwater_core::time::Instant;
use highwater_protocol::incoming_produce::DiscardRange;
use std::collections::VecDeque;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

/// Identifies a client connection. Unique for the lifetime of its server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnId(pub u64);

impl fmt::Display for ConnId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The immutable properties of a client connection, available as soon as it is accepted.
#[derive(Clone, Debug)]
pub struct ConnInfo {
    /// The connection's id, which is unique within its server.
    pub id: ConnId,
    /// The client's IP address and port.
    pub peer: SocketAddr,
    /// The name of the listener that accepted the connection, such as `PLAINTEXT` or `EXTERNAL`.
    pub listener: Arc<str>,
}

/// The per-connection context that the server passes to the service. Only the connection's own task accesses
/// it, so it needs no lock.
#[derive(Debug)]
pub struct ConnCtx<T> {
    /// The connection's id, client address and listener.
    pub info: ConnInfo,
    /// The service's own state for the connection, such as the client software, fetch sessions and the
    /// principal.
    pub state: T,
    /// Set by the request handler to stop reading from the connection for this duration without informing the
    /// client. The server resets it to `None` when it applies the pause. With [`crate::Reply::throttled`], by
    /// contrast, a client that honours the throttle time would also wait.
    pub pause: Option<Duration>,
}

impl<T> ConnCtx<T> {
    /// Creates the context for a new connection.
    pub const fn new(info: ConnInfo, state: T) -> Self {
        Self { info, state, pause: None }
    }
}

/// A parsed Kafka request header, independent of the header version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestHeader {
    /// The request's API key. Always one that the service's `ApiTable` supports.
    pub api_key: i16,
    /// The request's API version. Always one that the service's `ApiTable` supports.
    pub api_version: i16,
    /// The client's identifier for the request, which the response must echo.
    pub correlation_id: i32,
    /// The client id from the request header. Consecutive requests with the same id share one allocation.
    pub client_id: Option<Arc<str>>,
}

/// A client request with a parsed header and a supported API and version. Its body is not decoded yet.
#[derive(Clone, Debug)]
pub struct ServiceRequest {
    /// The slot in the connection's `ReplyQueue` that receives the reply to this request.
    pub slot: ReplySlot,
    /// The parsed request header.
    pub header: RequestHeader,
    /// The undecoded request body, as a slice of the connection's read buffer. Copy any bytes that must be
    /// retained for long, because a slice keeps the entire buffer alive.
    pub body: Bytes,
    /// The time at which the connection parsed the complete request, measured from the server's start.
    pub received_at: Instant,
    /// Specifies which later requests on the connection must wait for this request's reply.
    pub(crate) barrier: RequestBarrier,
}

/// Inspects a large request while it arrives, and selects parts to discard instead of buffering because the
/// service would reject them anyway.
pub trait RequestFilter: Send {
    /// Returns the next byte range to discard, which must follow all earlier ones, or `None` if there is none
    /// so far. `body` is the request body received so far, without the ranges already discarded. The filter may
    /// modify its bytes in place.
    fn next_discard(&mut self, body: &mut [u8]) -> Option<DiscardRange>;
}

/// An iterator over a connection's buffered requests that may be handled now, in the order received.
///
/// It ends early when a reply throttles the connection, when too many response bytes are unsent, or when the
/// next request must wait for an earlier mutation ([`RequestBarrier`]). The remaining requests are offered
/// again later. The service should therefore handle each request before it takes the next.
#[derive(Debug)]
pub struct RequestBatch<'a> {
    pending: &'a mut VecDeque<ServiceRequest>,
    order: &'a mut RequestSequencer,
    replies: &'a ReplyQueue,
    reply_bytes_unsent_max: u64,
    taken: usize,
}

impl<'a> RequestBatch<'a> {
    pub(crate) fn new(
        pending: &'a mut VecDeque<ServiceRequest>,
        order: &'a mut RequestSequencer,
        replies: &'a ReplyQueue,
        reply_bytes_unsent_max: u64,
    ) -> Self {
        Self { pending, order, replies, reply_bytes_unsent_max, taken: 0 }
    }

    pub(crate) fn taken(&self) -> usize {
        self.taken
    }
}

impl Iterator for RequestBatch<'_> {
    type Item = ServiceRequest;

    fn next(&mut self) -> Option<ServiceRequest> {
        if self.replies.is_throttled() || self.replies.bytes_unsent() >= self.reply_bytes_unsent_max {
            return None;
        }
        if !self.order.can_start(self.pending.front()?.header.api_key, self.replies) {
            return None;
        }
        let request = self.pending.pop_front()?;
        self.order.record_start(request.header.api_key, request.slot, request.barrier);
        self.taken += 1;
        Some(request)
    }
}

/// The rules for reading from a connection whose client has not authenticated yet. In this phase, the server
/// reads one small frame at a time.
#[derive(Clone, Copy, Debug)]
pub struct LoginPhase {
    /// The maximum frame size before authentication (`sasl.server.max.receive.size`).
    pub frame_bytes_max: usize,
    /// Whether frames are raw SASL messages without a request header, as after SaslHandshake version 0. The
    /// server passes each to the service as the body of a SaslAuthenticate request.
    pub is_raw_sasl: bool,
}

/// Handles the requests of all connections of a server.
///
/// The server calls the methods on its accept and connection tasks, so they must not block. For one connection,
/// it calls `connected`, then `handle` any number of times, then `disconnected`, and never two at a time.
pub trait Service: Send + Sync + 'static {
    /// The state that the service stores for each connection.
    type State: Send + 'static;

    /// Returns the APIs and versions that the service supports. Called once per connection.
    fn api_table(&self) -> Arc<ApiTable>;

    /// Returns which later requests on a connection must wait for the reply to a request of this API.
    fn barrier(&self, _api_key: i16) -> RequestBarrier {
        RequestBarrier::None
    }

    /// Returns a filter that discards unneeded parts of a large request with this header while it arrives, or
    /// `None` if the entire request is needed.
    fn request_filter(&self, _header: &RequestHeader) -> Option<Box<dyn RequestFilter>> {
        None
    }

    /// Checks whether a client IP address may open a connection now. On `Err`, the server closes the connection
    /// after the returned delay.
    fn check_connection_rate(&self, _peer: IpAddr) -> Result<(), Duration> {
        Ok(())
    }

    /// Called when a connection has been accepted; returns the service's state for it. `replies` is the
    /// connection's reply queue for its entire lifetime.
    fn connected(&self, conn: &ConnInfo, replies: &ReplyQueue) -> Self::State;

    /// Called when the client has authenticated as `user` with a TLS certificate, before any of its requests.
    fn certificate_authenticated(&self, _conn: &mut ConnCtx<Self::State>, _user: &str) {}

    /// Returns the rules for reading frames while the client still has to authenticate, or `None` if it need
    /// not.
    fn login_phase(&self, _state: &Self::State) -> Option<LoginPhase> {
        None
    }

    /// Processes the requests that one connection has buffered, and submits their replies to `replies`. The
    /// requests arrive as a batch, so that one lock or one append can serve many. Every request taken from the
    /// batch must receive exactly one [`crate::Reply`], during this call or at any later time.
    fn handle(&self, conn: &mut ConnCtx<Self::State>, batch: &mut RequestBatch<'_>, replies: &ReplyQueue);

    /// Called when a connection has closed. Any outstanding replies to it will be dropped.
    ///
    /// Not called when the connection's task panics, when the entire runtime shuts down, or when the simulator
    /// kills the node.
    fn disconnected(&self, conn: ConnCtx<Self::State>, reason: &CloseReason);
}
