//! Deadlines for administrative requests, which carry their own timeout (`timeout_ms`).
//!
//! The controller and a timer race to respond: the controller with its result, the timer with
//! REQUEST_TIMED_OUT. An operation that has not started by the deadline is skipped. An operation that has
//! started runs to completion, but the client does not learn its outcome.

use super::refusal::RequestRefusal;
use super::responder::Responder;
use crate::runtime::timers::Timed;
use bytes::Bytes;
use highwater_core::sync::Mutex;
use highwater_core::time::Instant;
use highwater_protocol::{Reader, RequestBody};
use std::time::Duration;

/// How long a read-only query (DescribeQuorum) waits for the active controller. The timeout is short because
/// the query blocks the client's later requests.
const QUESTION_MAX: Duration = Duration::from_secs(2);

/// Returns the timeout that a request specifies. Returns `None` if the request has no timeout or a non-positive
/// one, which clients send to leave the choice to the broker.
pub(super) fn limit(request: &RequestBody) -> Option<Duration> {
    let ms = match request {
        RequestBody::CreateTopics(request) => request.timeout_ms,
        RequestBody::DeleteTopics(request) => request.timeout_ms,
        RequestBody::CreatePartitions(request) => request.timeout_ms,
        RequestBody::ElectLeaders(request) => request.timeout_ms,
        RequestBody::AlterPartitionReassignments(request) => request.timeout_ms,
        RequestBody::UpdateFeatures(request) => request.timeout_ms,
        RequestBody::AddRaftVoter(request) => request.timeout_ms,
        // A caller that queries the quorum's state should learn quickly that there is no active controller.
        RequestBody::DescribeQuorum(_) => return Some(QUESTION_MAX),
        _ => return None,
    };
    u64::try_from(ms).ok().filter(|ms| *ms > 0).map(Duration::from_millis)
}

/// A [`Responder`] that a request handler shares with a timer. The timer responds with REQUEST_TIMED_OUT unless
/// the handler responds before the deadline.
#[derive(Debug)]
pub(super) struct Due {
    responder: Mutex<Option<Responder>>,
    /// The encoded request. The timeout response needs it to list the topics or other resources of the request.
    body: Bytes,
    at: Instant,
}

impl Due {
    pub(super) const fn new(responder: Responder, body: Bytes, at: Instant) -> Self {
        Self { responder: Mutex::new(Some(responder)), body, at }
    }

    /// Returns the instant at which the request times out.
    pub(super) const fn at(&self) -> Instant {
        self.at
    }

    /// Takes the responder. Only the first caller receives it, so the request gets exactly one response.
    pub(super) fn take(&self) -> Option<Responder> {
        self.responder.lock().take()
    }

    pub(super) fn look<T>(&self, look: impl FnOnce(&Responder) -> T) -> Option<T> {
        self.responder.lock().as_ref().map(look)
    }

    /// Responds with REQUEST_TIMED_OUT, unless a response was already sent.
    pub(super) fn give_up(&self) {
        if let Some(responder) = self.take() {
            let why = "this was not done within the time that the request allows (timeout_ms), and may still be done: check \
                       whether it was done before you send the request again";
            responder.refuse_all(&self.body, &RequestRefusal::timed_out(why));
        }
    }
}

impl Timed for Due {
    fn due(&self, _at: Instant) {
        self.give_up();
    }
}

/// Decodes a request body a second time, with the API key and version in `header`. Returns `None` if decoding
/// fails.
pub(super) fn read(body: &Bytes, header: highwater_protocol::ResponseHeader) -> Option<RequestBody> {
    RequestBody::decode(&mut Reader::new(body), header.key, header.version).ok()
}
