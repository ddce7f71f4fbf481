//! What a server serves: the seam between the wire and a node.

use crate::api_table::ApiTable;
use crate::close::CloseReason;
use crate::order::{HoldsBack, Order};
use crate::reply::{ReplyQueue, Slot};
use bytes::Bytes;
use highwater_core::time::Instant;
use highwater_protocol::incoming_produce::Cut;
use std::collections::VecDeque;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

/// A connection's number, unique for the life of its server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnId(pub u64);

impl fmt::Display for ConnId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// What is known of a connection from its first moment.
#[derive(Clone, Debug)]
pub struct ConnInfo {
    /// The connection's number.
    pub id: ConnId,
    /// Where the client is.
    pub peer: SocketAddr,
    /// The listener that it came through (`PLAINTEXT`, `EXTERNAL`, ..).
    pub listener: Arc<str>,
}

/// A connection as the service sees it. Only its own task touches it, so nothing in here needs a lock.
#[derive(Debug)]
pub struct ConnCtx<T> {
    /// Who is there.
    pub info: ConnInfo,
    /// What the service keeps for the connection: client software, fetch sessions, a principal.
    pub state: T,
    /// Reads nothing more from the connection for this time. What the service does not tell its client: one that knows of
    /// [`crate::Reply::throttled`] would wait as well.
    pub pause: Option<Duration>,
}

impl<T> ConnCtx<T> {
    /// A new connection.
    pub const fn new(info: ConnInfo, state: T) -> Self {
        Self { info, state, pause: None }
    }
}

/// The header of a request, of whatever header version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestHeader {
    /// Which API. Always one that the table offers.
    pub api_key: i16,
    /// Its version. Always one that the table serves.
    pub api_version: i16,
    /// The client's number for the request, to be sent back.
    pub correlation_id: i32,
    /// The client's name for itself. One allocation as long as it does not change.
    pub client_id: Option<Arc<str>>,
}

/// A request whose header is parsed and whose API and version are served.
#[derive(Clone, Debug)]
pub struct Request {
    /// Where its answer goes.
    pub slot: Slot,
    /// Its header.
    pub header: RequestHeader,
    /// What follows the header: a slice of the read buffer. Whoever keeps a few bytes of it for long copies them,
    /// or keeps the whole buffer alive.
    pub body: Bytes,
    /// When its last byte was read, on the server's clock.
    pub received_at: Instant,
    /// Who behind it waits until it is answered.
    pub(crate) holds_back: HoldsBack,
}

/// Reads a long request while it comes in, and leaves out what need not be kept because it will be refused anyway.
pub trait Sift: Send {
    /// The next part to leave out, behind those before. `body` is what has come of the request behind its header, without
    /// those; its bytes may be changed, but not their number.
    fn sift(&mut self, body: &mut [u8]) -> Option<Cut>;
}

/// The requests that are buffered and may be handled now, in the order received.
///
/// Ends early when an answer throttles the connection, when too many answer bytes wait for the peer, and before a request
/// that must not overtake a change ([`HoldsBack`]); what is left is offered again later. So take and handle one at a time.
#[derive(Debug)]
pub struct Requests<'a> {
    pending: &'a mut VecDeque<Request>,
    order: &'a mut Order,
    replies: &'a ReplyQueue,
    reply_bytes_unsent_max: u64,
    taken: usize,
}

impl<'a> Requests<'a> {
    pub(crate) fn new(
        pending: &'a mut VecDeque<Request>,
        order: &'a mut Order,
        replies: &'a ReplyQueue,
        reply_bytes_unsent_max: u64,
    ) -> Self {
        Self { pending, order, replies, reply_bytes_unsent_max, taken: 0 }
    }

    pub(crate) fn taken(&self) -> usize {
        self.taken
    }
}

impl Iterator for Requests<'_> {
    type Item = Request;

    fn next(&mut self) -> Option<Request> {
        if self.replies.is_throttled() || self.replies.bytes_unsent() >= self.reply_bytes_unsent_max {
            return None;
        }
        if !self.order.lets(self.pending.front()?.header.api_key, self.replies) {
            return None;
        }
        let request = self.pending.pop_front()?;
        self.order.begin(request.header.api_key, request.slot, request.holds_back);
        self.taken += 1;
        Some(request)
    }
}

/// How a connection is read until its client has logged in: one short frame at a time.
#[derive(Clone, Copy, Debug)]
pub struct LoginPhase {
    /// The longest frame (`sasl.server.max.receive.size`).
    pub frame_bytes_max: usize,
    /// Whether frames are messages of SASL without a header, as after version 0 of SaslHandshake. Each is handed over as the body of a
    /// SaslAuthenticate.
    pub is_bare: bool,
}

/// Serves the requests of all connections of a server.
///
/// Every method is called on a connection's own task and must not block. For one connection the calls are
/// `connected`, any number of `handle`, `disconnected`, never two at a time.
pub trait Service: Send + Sync + 'static {
    /// What the service keeps per connection.
    type State: Send + 'static;

    /// What is offered. Asked once per connection.
    fn api_table(&self) -> Arc<ApiTable>;

    /// Who behind a request of this API waits until it is answered.
    fn holds_back(&self, _api_key: i16) -> HoldsBack {
        HoldsBack::Nobody
    }

    /// Reads a long request of this header while it comes in; `None` if all of it is needed.
    fn sift(&self, _header: &RequestHeader) -> Option<Box<dyn Sift>> {
        None
    }

    /// Whether an address may connect now. If not, the connection is closed after the time in the error.
    fn admits(&self, _peer: IpAddr) -> Result<(), Duration> {
        Ok(())
    }

    /// A connection is there. `replies` is its queue for its whole life.
    fn connected(&self, conn: &ConnInfo, replies: &ReplyQueue) -> Self::State;

    /// The client has shown a certificate of this user. Called before any request.
    fn certified(&self, _conn: &mut ConnCtx<Self::State>, _user: &str) {}

    /// Whether the client has yet to log in.
    fn login_phase(&self, _state: &Self::State) -> Option<LoginPhase> {
        None
    }

    /// Requests are there: all that are buffered, so that one lock or one append can serve many. Each gets
    /// exactly one [`crate::Reply`], during this call or at any time after it.
    fn handle(&self, conn: &mut ConnCtx<Self::State>, batch: &mut Requests<'_>, replies: &ReplyQueue);

    /// The connection is gone; answers that are still to come are no longer wanted.
    ///
    /// Not called when the whole runtime is torn down, nor for a node that the simulator kills.
    fn disconnected(&self, conn: ConnCtx<Self::State>, reason: &CloseReason);
}
