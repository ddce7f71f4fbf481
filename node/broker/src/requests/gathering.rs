//! Assembles one response from parts that arrive individually, from any thread, possibly before all parts were
//! requested.
//!
//! A handler calls `expect_one` for each part that it requests, and then `start` or `start_until`. Each part is
//! delivered with `complete`. The response is finished exactly once.

use crate::runtime::timers::{Timed, Timers};
use highwater_core::sync::Mutex;
use highwater_core::time::Instant;
use std::fmt;
use std::sync::{Arc, Weak};

/// A response under construction, to which a [`ResponseCollector`] adds parts.
pub(crate) trait Answer: Send + 'static {
    /// The type of one part of the response.
    type Contribution: Send;

    /// Adds a part to the response.
    fn add(&mut self, part: Self::Contribution);

    /// Sends the response. No part is added afterwards.
    fn finish(self);
}

/// Collects the outstanding parts of a response. Finishes the response once: when the last part arrives, or at
/// the deadline.
pub(crate) struct Gathering<A: Answer> {
    inner: Mutex<Inner<A>>,
}

struct Inner<A: Answer> {
    /// The number of expected parts that have not arrived yet.
    waiting: usize,
    /// The parts that arrived while `response` was `None`. Starting the collector adds them to the response.
    early: Vec<A::Contribution>,
    /// The response under construction. It is `Some` from the start of the collector until the response is
    /// finished.
    open: Option<A>,
}

impl<A: Answer> fmt::Debug for Gathering<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Gathering").field("waiting", &self.inner.lock().waiting).finish()
    }
}

impl<A: Answer> Gathering<A> {
    /// Creates a collector that expects no parts yet.
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self { inner: Mutex::new(Inner { waiting: 0, early: Vec::new(), open: None }) })
    }

    /// Announces one more call of [`ResponseCollector::complete`].
    pub(crate) fn expect_one(&self) {
        self.inner.lock().waiting += 1;
    }

    /// Supplies the response after all parts were requested. The response is finished as soon as no part is
    /// outstanding.
    pub(crate) fn start(&self, answer: A) {
        self.open(answer);
    }

    /// Like [`ResponseCollector::start`], but finishes the response at `deadline` without the missing parts.
    /// The owners of the outstanding parts keep the collector alive; the timer holds only a weak reference.
    pub(crate) fn start_until(self: Arc<Self>, answer: A, deadline: Instant, timers: &Timers) {
        if self.open(answer) {
            let timed: Weak<dyn Timed> = Arc::downgrade(&(self as Arc<dyn Timed>));
            timers.arm(deadline, timed);
        }
    }

    /// Adds the early parts to `response`, and finishes it if no part is outstanding. Returns whether it still
    /// waits for parts.
    fn open(&self, mut answer: A) -> bool {
        let mut inner = self.inner.lock();
        for part in std::mem::take(&mut inner.early) {
            answer.add(part);
        }
        if inner.waiting == 0 {
            drop(inner);
            answer.finish();
            return false;
        }
        inner.open = Some(answer);
        true
    }

    /// Delivers one of the expected parts. A part that arrives after the response was finished has no effect.
    pub(crate) fn complete(&self, part: A::Contribution) {
        let mut inner = self.inner.lock();
        inner.waiting -= 1;
        match &mut inner.open {
            Some(answer) => answer.add(part),
            None => inner.early.push(part),
        }
        if inner.waiting == 0
            && let Some(answer) = inner.open.take()
        {
            drop(inner);
            answer.finish();
        }
    }
}

impl<A: Answer> Timed for Gathering<A> {
    /// Handles the request's timeout by finishing the response without the missing parts.
    fn due(&self, _at: Instant) {
        let open = self.inner.lock().open.take();
        if let Some(answer) = open {
            answer.finish();
        }
    }
}

/// A [`PartialResponse`] that concatenates its parts and passes the complete list to a callback.
pub(crate) struct Collected<T> {
    parts: Vec<T>,
    then: Box<dyn FnOnce(Vec<T>) + Send>,
}

impl<T> Collected<T> {
    /// Creates an empty list that calls `on_complete` with all parts when it is finished.
    pub(crate) fn new(then: impl FnOnce(Vec<T>) + Send + 'static) -> Self {
        Self { parts: Vec::new(), then: Box::new(then) }
    }
}

impl<T: Send + 'static> Answer for Collected<T> {
    type Contribution = Vec<T>;

    fn add(&mut self, part: Vec<T>) {
        self.parts.extend(part);
    }

    fn finish(self) {
        (self.then)(self.parts);
    }
}

/// Returns a collector that waits for `missing` parts in addition to `parts`, and then calls `on_complete` with
/// all of them. If `missing` is 0, the call happens immediately.
pub(crate) fn collect<T: Send + 'static>(
    missing: usize,
    parts: Vec<T>,
    then: impl FnOnce(Vec<T>) + Send + 'static,
) -> Arc<Gathering<Collected<T>>> {
    let gathering = Gathering::new();
    gathering.inner.lock().waiting = missing;
    gathering.start(Collected { parts, then: Box::new(then) });
    gathering
}

#[cfg(test)]
mod tests {
    use super::*;

    type Told = Arc<Mutex<Option<Vec<i32>>>>;

    fn teller(told: &Told) -> impl FnOnce(Vec<i32>) + Send + 'static + use<> {
        let told = told.clone();
        move |parts| {
            let before = told.lock().replace(parts);
            assert_eq!(before, None, "an answer leaves once");
        }
    }

    fn said(told: &Told) -> Option<Vec<i32>> {
        told.lock().clone()
    }

    #[test]
    fn the_last_part_finishes() {
        let told = Told::default();
        let gathering = collect(2, vec![0], teller(&told));
        gathering.complete(vec![1, 2]);
        assert_eq!(said(&told), None);
        gathering.complete(vec![3]);
        assert_eq!(said(&told), Some(vec![0, 1, 2, 3]));
    }

    #[test]
    fn nothing_to_wait_for_finishes_at_once() {
        let told = Told::default();
        collect(0, vec![7], teller(&told));
        assert_eq!(said(&told), Some(vec![7]));
    }

    #[test]
    fn parts_may_come_before_everybody_is_asked() {
        let told = Told::default();
        let gathering = Gathering::new();
        gathering.expect_one();
        gathering.complete(vec![1]);
        gathering.expect_one();
        gathering.start(Collected { parts: vec![0], then: Box::new(teller(&told)) });
        assert_eq!(said(&told), None, "one part is outstanding");
        gathering.complete(vec![2]);
        assert_eq!(said(&told), Some(vec![0, 1, 2]));
    }

    #[test]
    fn when_the_time_is_over_what_is_there_is_the_answer() {
        let told = Told::default();
        let gathering = collect(2, Vec::new(), teller(&told));
        gathering.complete(vec![1]);
        gathering.due(Instant::ZERO);
        assert_eq!(said(&told), Some(vec![1]));
        gathering.complete(vec![2]);
        gathering.due(Instant::ZERO);
        assert_eq!(said(&told), Some(vec![1]), "too late");
    }
}
