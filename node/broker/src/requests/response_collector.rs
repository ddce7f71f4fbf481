//! Assembles one response from parts that arrive individually, from any thread, possibly before all parts were
//! requested.
//!
//! A handler calls `expect_one` for each part that it requests, and then `start` or `start_until`. Each part is
//! delivered with `complete`. The response is finished exactly once.

use crate::runtime::timers::{DeadlineHandler, Timers};
use highwater_core::time::Instant;
use parking_lot::Mutex;
use std::fmt;
use std::sync::{Arc, Weak};

/// A response under construction, to which a [`ResponseCollector`] adds parts.
pub(crate) trait PartialResponse: Send + 'static {
    /// The type of one part of the response.
    type Contribution: Send;

    /// Adds a part to the response.
    fn add(&mut self, part: Self::Contribution);

    /// Sends the response. No part is added afterwards.
    fn finish(self);
}

/// Collects the outstanding parts of a response. Finishes the response once: when the last part arrives, or at
/// the deadline.
pub(crate) struct ResponseCollector<A: PartialResponse> {
    inner: Mutex<CollectorState<A>>,
}

struct CollectorState<A: PartialResponse> {
    /// The number of expected parts that have not arrived yet.
    outstanding: usize,
    /// The parts of the response that arrived before the handler supplied the response with `start` or
    /// `start_until`. Those methods add them to it. Parts that arrive after a timeout also end up here, and are
    /// never used.
    early_parts: Vec<A::Contribution>,
    /// The response under construction. It is `Some` from the start of the collector until the response is
    /// finished.
    response: Option<A>,
}

impl<A: PartialResponse> fmt::Debug for ResponseCollector<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ResponseCollector").field("outstanding", &self.inner.lock().outstanding).finish()
    }
}

impl<A: PartialResponse> ResponseCollector<A> {
    /// Creates a collector that assembles one response from parts that arrive separately. It expects no parts
    /// until `expect_one` is called.
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            inner: Mutex::new(CollectorState { outstanding: 0, early_parts: Vec::new(), response: None }),
        })
    }

    /// Registers that the response needs one more part, which a call of [`ResponseCollector::complete`] will
    /// deliver.
    pub(crate) fn expect_one(&self) {
        self.inner.lock().outstanding += 1;
    }

    /// Supplies the response after all parts were requested. The response is finished as soon as no part is
    /// outstanding.
    pub(crate) fn start(&self, response: A) {
        self.install_response(response);
    }

    /// Supplies the response after all its parts were requested, like [`ResponseCollector::start`], and sets a
    /// deadline. The response is finished when the last part arrives, or at `deadline` without the missing
    /// parts. The owners of the outstanding parts keep the collector alive; the timer holds only a weak
    /// reference.
    pub(crate) fn start_until(self: Arc<Self>, response: A, deadline: Instant, timers: &Timers) {
        if self.install_response(response) {
            let handler: Weak<dyn DeadlineHandler> = Arc::downgrade(&(self as Arc<dyn DeadlineHandler>));
            timers.arm(deadline, handler);
        }
    }

    /// Hands `response` to the collector, and adds the parts that have already arrived. Finishes the response
    /// at once if no part is outstanding. Returns `true` if the response still waits for parts.
    fn install_response(&self, mut response: A) -> bool {
        let mut inner = self.inner.lock();
        for part in std::mem::take(&mut inner.early_parts) {
            response.add(part);
        }
        if inner.outstanding == 0 {
            drop(inner);
            response.finish();
            return false;
        }
        inner.response = Some(response);
        true
    }

    /// Delivers one of the expected parts. A part that arrives after the response was finished has no effect.
    pub(crate) fn complete(&self, part: A::Contribution) {
        let mut inner = self.inner.lock();
        inner.outstanding -= 1;
        match &mut inner.response {
            Some(response) => response.add(part),
            None => inner.early_parts.push(part),
        }
        if inner.outstanding == 0
            && let Some(response) = inner.response.take()
        {
            drop(inner);
            response.finish();
        }
    }
}

impl<A: PartialResponse> DeadlineHandler for ResponseCollector<A> {
    /// Handles the request's timeout by finishing the response without the missing parts.
    fn on_deadline(&self, _at: Instant) {
        let unfinished = self.inner.lock().response.take();
        if let Some(response) = unfinished {
            response.finish();
        }
    }
}

/// A [`PartialResponse`] that concatenates its parts and passes the complete list to a callback.
pub(crate) struct CollectedParts<T> {
    parts: Vec<T>,
    on_complete: Box<dyn FnOnce(Vec<T>) + Send>,
}

impl<T> CollectedParts<T> {
    /// Creates an empty list that calls `on_complete` with all parts when it is finished.
    pub(crate) fn new(on_complete: impl FnOnce(Vec<T>) + Send + 'static) -> Self {
        Self { parts: Vec::new(), on_complete: Box::new(on_complete) }
    }
}

impl<T: Send + 'static> PartialResponse for CollectedParts<T> {
    type Contribution = Vec<T>;

    fn add(&mut self, part: Vec<T>) {
        self.parts.extend(part);
    }

    fn finish(self) {
        (self.on_complete)(self.parts);
    }
}

/// Returns a collector that starts with `parts`, waits for `missing` calls of `complete`, and then calls
/// `on_complete` with all parts. If `missing` is 0, the call happens immediately.
pub(crate) fn collect<T: Send + 'static>(
    missing: usize,
    parts: Vec<T>,
    on_complete: impl FnOnce(Vec<T>) + Send + 'static,
) -> Arc<ResponseCollector<CollectedParts<T>>> {
    let collector = ResponseCollector::new();
    collector.inner.lock().outstanding = missing;
    collector.start(CollectedParts { parts, on_complete: Box::new(on_complete) });
    collector
}

#[cfg(test)]
mod tests {
    use super::*;

    type RecordedParts = Arc<Mutex<Option<Vec<i32>>>>;

    fn recorder(recorded: &RecordedParts) -> impl FnOnce(Vec<i32>) + Send + 'static + use<> {
        let recorded = recorded.clone();
        move |parts| {
            let previous = recorded.lock().replace(parts);
            assert_eq!(previous, None, "a response must finish only once");
        }
    }

    fn recorded_parts(recorded: &RecordedParts) -> Option<Vec<i32>> {
        recorded.lock().clone()
    }

    #[test]
    fn last_part_finishes_the_response() {
        let recorded = RecordedParts::default();
        let collector = collect(2, vec![0], recorder(&recorded));
        collector.complete(vec![1, 2]);
        assert_eq!(recorded_parts(&recorded), None);
        collector.complete(vec![3]);
        assert_eq!(recorded_parts(&recorded), Some(vec![0, 1, 2, 3]));
    }

    #[test]
    fn finishes_immediately_without_outstanding_parts() {
        let recorded = RecordedParts::default();
        collect(0, vec![7], recorder(&recorded));
        assert_eq!(recorded_parts(&recorded), Some(vec![7]));
    }

    #[test]
    fn parts_may_arrive_before_start() {
        let recorded = RecordedParts::default();
        let collector = ResponseCollector::new();
        collector.expect_one();
        collector.complete(vec![1]);
        collector.expect_one();
        collector.start(CollectedParts { parts: vec![0], on_complete: Box::new(recorder(&recorded)) });
        assert_eq!(recorded_parts(&recorded), None, "one part is outstanding");
        collector.complete(vec![2]);
        assert_eq!(recorded_parts(&recorded), Some(vec![0, 1, 2]));
    }

    #[test]
    fn timeout_finishes_with_the_parts_received_so_far() {
        let recorded = RecordedParts::default();
        let collector = collect(2, Vec::new(), recorder(&recorded));
        collector.complete(vec![1]);
        collector.on_deadline(Instant::ZERO);
        assert_eq!(recorded_parts(&recorded), Some(vec![1]));
        collector.complete(vec![2]);
        collector.on_deadline(Instant::ZERO);
        assert_eq!(recorded_parts(&recorded), Some(vec![1]), "too late");
    }
}
