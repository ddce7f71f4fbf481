//! Answers that are due at some time: a request of an administrator says how long it may take (`timeout_ms`).
//!
//! Whoever comes first gives the answer: the controller with what it did, or the clock with REQUEST_TIMED_OUT. What was not
//! begun by then is not done any more; what was begun is finished, and nobody knows how far it came.

use super::refusal::RequestRefusal;
use super::responder::Responder;
use crate::runtime::timers::Timed;
use bytes::Bytes;
use highwater_core::sync::Mutex;
use highwater_core::time::Instant;
use highwater_protocol::{Reader, RequestBody};
use std::time::Duration;

/// How long the active controller is waited for with a question. The client's other requests wait behind it.
const QUESTION_MAX: Duration = Duration::from_secs(2);

/// What a request says of its time; `None` if it says nothing, or no time at all, as clients do that leave it to the broker.
pub(super) fn limit(request: &RequestBody) -> Option<Duration> {
    let ms = match request {
        RequestBody::CreateTopics(request) => request.timeout_ms,
        RequestBody::DeleteTopics(request) => request.timeout_ms,
        RequestBody::CreatePartitions(request) => request.timeout_ms,
        RequestBody::ElectLeaders(request) => request.timeout_ms,
        RequestBody::AlterPartitionReassignments(request) => request.timeout_ms,
        RequestBody::UpdateFeatures(request) => request.timeout_ms,
        RequestBody::AddRaftVoter(request) => request.timeout_ms,
        // A question: whoever asks how the controllers are wants to hear soon that there is none.
        RequestBody::DescribeQuorum(_) => return Some(QUESTION_MAX),
        _ => return None,
    };
    u64::try_from(ms).ok().filter(|ms| *ms > 0).map(Duration::from_millis)
}

/// An answer that has not been given.
#[derive(Debug)]
pub(super) struct Due {
    responder: Mutex<Option<Responder>>,
    /// The request, for what its refusal names.
    body: Bytes,
    at: Instant,
}

impl Due {
    pub(super) const fn new(responder: Responder, body: Bytes, at: Instant) -> Self {
        Self { responder: Mutex::new(Some(responder)), body, at }
    }

    /// When its time is over.
    pub(super) const fn at(&self) -> Instant {
        self.at
    }

    /// The right to answer, for the first who wants it.
    pub(super) fn take(&self) -> Option<Responder> {
        self.responder.lock().take()
    }

    pub(super) fn look<T>(&self, look: impl FnOnce(&Responder) -> T) -> Option<T> {
        self.responder.lock().as_ref().map(look)
    }

    /// Says that the time is over, if nothing else was said.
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

/// Reads a request again, which was read once.
pub(super) fn read(body: &Bytes, header: highwater_protocol::ResponseHeader) -> Option<RequestBody> {
    RequestBody::decode(&mut Reader::new(body), header.key, header.version).ok()
}
