//! Handles requests that reach a consumer instance while a poll is still running.
//!
//! A request normally acknowledges the previous poll's records. A request that arrived before that poll's response
//! was sent cannot do so. It often means that the client has abandoned the poll, while a proxy keeps the
//! connection open. The poll therefore *withholds* its records: it returns none, and a later poll reads them again.
//!
//! A client that always has two polls in flight would then never receive a record. So only the requests that were
//! queued when the instance began to withhold records count as a reason to withhold them.

use highwater_core::guard;

/// What a poll does with the records that it has read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PollDecision {
    /// Return the records.
    Send,
    /// Return an empty list. A later poll reads the records again.
    Withhold,
}

/// Numbers an instance's requests in the order of their arrival, and relates them to the responses of polls.
#[derive(Debug, Default)]
pub(super) struct RequestOrder {
    /// The number of the request that the instance is executing.
    current: u64,
    /// Set while records are withheld: the number of the first request that may return them.
    withheld_until: Option<u64>,
    /// The number of the last request that was already queued when a poll returned records.
    last_overlapping: u64,
}

impl RequestOrder {
    pub(super) const fn start_request(&mut self) {
        self.current += 1;
    }

    /// Returns whether the next request arrived before the last response with records was sent.
    pub(super) const fn is_next_overlapping(&self) -> bool {
        self.current < self.last_overlapping
    }

    pub(super) const fn is_withholding(&self) -> bool {
        self.withheld_until.is_some()
    }

    /// Decides whether the current poll returns its records while `queued_requests` wait behind it.
    pub(super) fn decide(&mut self, queued_requests: usize) -> PollDecision {
        if !guard!(InstanceRequestOrder, queued_requests == 0) {
            let last_queued = self.current + queued_requests as u64;
            if self.current < *self.withheld_until.get_or_insert(last_queued) {
                return PollDecision::Withhold;
            }
            self.last_overlapping = last_queued;
        }
        self.withheld_until = None;
        PollDecision::Send
    }
}
