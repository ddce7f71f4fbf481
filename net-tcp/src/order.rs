//! Makes the requests of one connection take effect in order, although many of them are in flight at once.
//!
//! A mutating request may complete late, because it waits for the controller or for replicas. A later request
//! must not observe the state from before that mutation. So a mutating request blocks later requests as its
//! [`RequestBarrier`] specifies. Consecutive produce requests still run concurrently, and a fetch that waits
//! for records blocks nothing.

use crate::reply::{ReplyQueue, Slot};

/// Specifies which later requests on the same connection must wait until a request has its reply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum HoldsBack {
    /// No later request waits. The request changes nothing, or its handler preserves the order itself.
    #[default]
    Nobody,
    /// Later requests of other APIs wait. Requests of the same API proceed, because they take effect in order
    /// anyway.
    OtherApis,
    /// All later requests on the connection wait.
    Everybody,
}

/// Delays a connection's requests until the earlier mutating requests that block them have their replies.
#[derive(Debug, Default)]
pub(crate) struct Order {
    changes: Option<Changes>,
}

/// The mutating requests in flight on a connection: a single request, or consecutive requests of one API in the
/// slots `first..=last`.
#[derive(Debug)]
struct Changes {
    api_key: i16,
    holds_back: HoldsBack,
    first: Slot,
    last: Slot,
}

impl Order {
    /// Whether the next request, with `api_key`, may start. If not, the reply queue wakes the connection once
    /// it may.
    pub(crate) fn lets(&mut self, api_key: i16, replies: &ReplyQueue) -> bool {
        let Some(changes) = &self.changes else { return true };
        if changes.holds_back == HoldsBack::OtherApis && changes.api_key == api_key {
            return true;
        }
        let are_answered = replies.are_answered(changes.first, changes.last);
        if are_answered {
            self.changes = None;
        }
        are_answered
    }

    /// Records that a request has started. [`RequestSequencer::can_start`] must have allowed it.
    pub(crate) fn begin(&mut self, api_key: i16, slot: Slot, holds_back: HoldsBack) {
        match &mut self.changes {
            _ if holds_back == HoldsBack::Nobody => {}
            Some(changes) => changes.last = slot,
            changes => *changes = Some(Changes { api_key, holds_back, first: slot, last: slot }),
        }
    }
}
