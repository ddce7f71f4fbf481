//! Makes the requests of one connection take effect in order, although many of them are in flight at once.
//!
//! A mutating request may complete late, because it waits for the controller or for replicas. A later request
//! must not observe the state from before that mutation. So a mutating request blocks later requests as its
//! [`RequestBarrier`] specifies. Consecutive produce requests still run concurrently, and a fetch that waits
//! for records blocks nothing.

use crate::reply::{ReplyQueue, ReplySlot};

/// Specifies which later requests on the same connection must wait until a request has its reply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RequestBarrier {
    /// No later request on the connection waits for this request's reply, because this request changes nothing
    /// or its handler preserves the order itself.
    #[default]
    None,
    /// Later requests of other APIs on the connection wait for this request's reply. Requests of the same API
    /// proceed, because they take effect in order anyway.
    OtherApis,
    /// All later requests on the connection wait for this request's reply.
    AllRequests,
}

/// Delays a connection's requests until the earlier mutating requests that block them have their replies.
#[derive(Debug, Default)]
pub(crate) struct RequestSequencer {
    mutations: Option<InFlightMutations>,
}

/// The state-changing requests of a connection that may block later requests until they have their replies: a
/// single request, or consecutive requests of one API at the positions `first..=last` of the response order.
#[derive(Debug)]
struct InFlightMutations {
    api_key: i16,
    barrier: RequestBarrier,
    first: ReplySlot,
    last: ReplySlot,
}

impl RequestSequencer {
    /// Whether the connection's next request, with `api_key`, may start, because no earlier state-changing
    /// request that blocks it is still waiting for its reply. If not, `replies` wakes the connection once it
    /// may.
    pub(crate) fn can_start(&mut self, api_key: i16, replies: &ReplyQueue) -> bool {
        let Some(mutations) = &self.mutations else { return true };
        if mutations.barrier == RequestBarrier::OtherApis && mutations.api_key == api_key {
            return true;
        }
        let is_complete = replies.watch_range(mutations.first, mutations.last);
        if is_complete {
            self.mutations = None;
        }
        is_complete
    }

    /// Records that the request in `slot` has started, so that later requests wait for its reply as `barrier`
    /// specifies. [`RequestSequencer::can_start`] must have allowed the request.
    pub(crate) fn record_start(&mut self, api_key: i16, slot: ReplySlot, barrier: RequestBarrier) {
        match &mut self.mutations {
            _ if barrier == RequestBarrier::None => {}
            Some(mutations) => mutations.last = slot,
            mutations => *mutations = Some(InFlightMutations { api_key, barrier, first: slot, last: slot }),
        }
    }
}
