//! Deadlines for administrative requests, which carry their own timeout (`timeout_ms`).
//!
//! The controller and a timer race to respond: the controller with its result, the timer with
//! REQUEST_TIMED_OUT. An operation that has not started by the deadline is skipped. An operation that has
//! started runs to completion, but the client does not learn its outcome.

use super::rejection::RequestRejection;
use super::responder::Responder;
use crate::runtime::timers::DeadlineHandler;
use bytes::Bytes;
use highwater_core::time::Instant;
use highwater_protocol::{Reader, RequestBody};
use parking_lot::Mutex;
use std::time::Duration;

/// How long a read-only query (DescribeQuorum) waits for the active controller. The timeout is short because
/// the query blocks the client's later requests.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the timeout that a request specifies, or `QUERY_TIMEOUT` for DescribeQuorum. Returns `None` if the
/// request has no timeout or a non-positive one, which clients send to leave the choice to the broker.
pub(super) fn requested_timeout(request: &RequestBody) -> Option<Duration> {
    let ms = match request {
        RequestBody::CreateTopics(request) => request.timeout_ms,
        RequestBody::DeleteTopics(request) => request.timeout_ms,
        RequestBody::CreatePartitions(request) => request.timeout_ms,
        RequestBody::ElectLeaders(request) => request.timeout_ms,
        RequestBody::AlterPartitionReassignments(request) => request.timeout_ms,
        RequestBody::UpdateFeatures(request) => request.timeout_ms,
        RequestBody::AddRaftVoter(request) => request.timeout_ms,
        // A caller that queries the quorum's state should learn quickly that there is no active controller.
        RequestBody::DescribeQuorum(_) => return Some(QUERY_TIMEOUT),
        _ => return None,
    };
    u64::try_from(ms).ok().filter(|ms| *ms > 0).map(Duration::from_millis)
}

/// A [`Responder`] that a request handler shares with a timer. The timer responds with REQUEST_TIMED_OUT unless
/// the handler responds before the deadline.
#[derive(Debug)]
pub(super) struct DeadlineResponder {
    responder: Mutex<Option<Responder>>,
    /// The encoded request. The timeout response needs it to list the topics or other resources of the request.
    body: Bytes,
    deadline: Instant,
}

impl DeadlineResponder {
    pub(super) const fn new(responder: Responder, body: Bytes, deadline: Instant) -> Self {
        Self { responder: Mutex::new(Some(responder)), body, deadline }
    }

    /// Returns the instant at which the request times out.
    pub(super) const fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Takes the responder. Only the first caller receives it, so the request gets exactly one response.
    pub(super) fn take(&self) -> Option<Responder> {
        self.responder.lock().take()
    }

    pub(super) fn with_responder<T>(&self, with_responder: impl FnOnce(&Responder) -> T) -> Option<T> {
        self.responder.lock().as_ref().map(with_responder)
    }

    /// Responds with REQUEST_TIMED_OUT, unless a response was already sent.
    pub(super) fn time_out(&self) {
        if let Some(responder) = self.take() {
            let reason = "this was not done within the time that the request allows (timeout_ms), and may still be done: check \
                       whether it was done before you send the request again";
            responder.reject_all(&self.body, &RequestRejection::timed_out(reason));
        }
    }
}

impl DeadlineHandler for DeadlineResponder {
    fn on_deadline(&self, _at: Instant) {
        self.time_out();
    }
}

/// Decodes a request body a second time, with the API key and version in `header`. Returns `None` if decoding
/// fails.
pub(super) fn decode_request(
    body: &Bytes,
    header: highwater_protocol::ResponseHeader,
) -> Option<RequestBody> {
    RequestBody::decode(&mut Reader::new(body), header.key, header.version).ok()
}
