//! Maps steps to the tests that share a cluster, and selects the steps to evict from a full journal.

use super::activity::{Activity, LastRequests};
use super::details::{TestDetails, TestOutcome};
use super::journal::Entry;
use super::observations::Observed;
use std::ops::Range;

/// Further tests are not tracked.
const TESTS_MAX: usize = 100_000;

/// A test, with the serials of the steps that were taken while it ran.
struct TestSpan {
    name: String,
    parent: Option<usize>,
    /// The range ends at `u64::MAX` while the test runs.
    serials: Range<u64>,
    start_ms: u64,
    end: Option<Activity>,
    outcome: TestOutcome,
    has_fault: bool,
    is_evicted: bool,
    /// The analysis from just before the eviction, which failed runs need for their comparison.
    observed: Option<Observed>,
}

#[derive(Default)]
pub(super) struct TestSpans {
    all: Vec<TestSpan>,
    /// Indexes into `all`.
    running: Vec<usize>,
    /// Tests that have passed and still have their steps.
    passed: Vec<usize>,
    last_change: u64,
    /// Whether unfinished tests may still retain steps of evicted tests.
    has_shared_steps: bool,
}

/// Which tests keep their steps when the journal is full.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Retention {
    /// Only tests that passed without a fault are evicted.
    FaultedOrNotPassed,
    NotPassed,
    /// A test that never ends overlaps all later ones, and would retain their steps for ever.
    Failed,
}

/// The steps to remove from the journal.
pub(super) struct Eviction {
    evicted: Vec<Range<u64>>,
    /// An overlapping test may still need a step.
    retained: Vec<Range<u64>>,
}

impl TestSpans {
    pub(super) fn begin(&mut self, name: String, parent: Option<&str>, serial: u64, start_ms: u64) {
        if self.all.len() == TESTS_MAX {
            return;
        }
        self.last_change = serial;
        let parent = self.running.iter().copied().rfind(|index| Some(&*self.all[*index].name) == parent);
        self.running.push(self.all.len());
        self.all.push(TestSpan {
            name,
            parent,
            serials: serial..u64::MAX,
            start_ms,
            end: None,
            outcome: TestOutcome::Unfinished,
            has_fault: false,
            is_evicted: false,
            observed: None,
        });
    }

    pub(super) fn end(
        &mut self,
        name: &str,
        outcome: TestOutcome,
        serial: u64,
        ms: u64,
        requests: &LastRequests,
    ) {
        let Some(position) = self.running.iter().rposition(|index| self.all[*index].name == name) else {
            return;
        };
        let index = self.running.remove(position);
        let span = &mut self.all[index];
        span.serials.end = serial;
        span.end = Some(requests.between(span.start_ms, ms));
        if span.outcome != TestOutcome::Failed {
            span.outcome = outcome;
        }
        if span.outcome == TestOutcome::Passed {
            self.passed.push(index);
        }
        self.last_change = serial;
    }

    pub(super) fn mark_failed(&mut self, name: &str) {
        if let Some(index) = self.all.iter().rposition(|span| span.name == name) {
            self.all[index].outcome = TestOutcome::Failed;
            self.passed.retain(|passed| *passed != index);
        }
    }

    /// `tests` is the analysed result of [`Self::details`].
    pub(super) fn retain_observations(&mut self, tests: Vec<TestDetails>) {
        for (span, test) in self.all.iter_mut().zip(tests).filter(|(span, _)| span.is_evicted) {
            span.observed.get_or_insert_with(|| test.observed.without_steps());
        }
    }

    pub(super) fn record_fault(&mut self) {
        for index in &self.running {
            self.all[*index].has_fault = true;
        }
    }

    /// The serial of the first step since a test began or ended.
    pub(super) const fn last_change(&self) -> u64 {
        self.last_change
    }

    /// Marks passed tests as evicted. Returns `None` if there is nothing to evict.
    pub(super) fn evict(&mut self, retention: Retention) -> Option<Eviction> {
        if retention == Retention::Failed {
            return std::mem::take(&mut self.has_shared_steps)
                .then(|| self.eviction(|it| it.outcome == TestOutcome::Failed));
        }
        let count_before = self.passed.len();
        self.passed.retain(|index| {
            let span = &mut self.all[*index];
            span.is_evicted = retention == Retention::NotPassed || !span.has_fault;
            !span.is_evicted
        });
        if self.passed.len() == count_before {
            return None;
        }
        self.has_shared_steps = true;
        Some(self.eviction(|span| !span.is_evicted))
    }

    fn eviction(&self, should_retain: impl Fn(&TestSpan) -> bool) -> Eviction {
        let evicted = merged_ranges(self.all.iter().filter(|span| span.is_evicted));
        Eviction { evicted, retained: merged_ranges(self.all.iter().filter(|span| should_retain(span))) }
    }

    /// The end of each test, in the order of [`Self::details`]. `None` while the test runs.
    pub(super) fn ends(&self) -> impl Iterator<Item = Option<&Activity>> {
        self.all.iter().map(|span| span.end.as_ref())
    }

    pub(super) fn details(&self, entries: &[Entry], next_serial: u64) -> Vec<TestDetails> {
        let number = |serial: u64| 1 + entries.partition_point(|entry| entry.serial < serial);
        let details = self.all.iter().map(|span| {
            let first = number(span.serials.start);
            let end = number(span.serials.end);
            let taken = span.serials.end.min(next_serial) - span.serials.start;
            TestDetails {
                name: span.name.clone(),
                parent: span.parent,
                outcome: span.outcome,
                first,
                end,
                has_fault: span.has_fault,
                steps_left_out: taken - (end - first) as u64,
                observed: span.observed.clone().unwrap_or_default(),
            }
        });
        details.collect()
    }
}

impl Eviction {
    pub(super) fn contains(&self, serial: u64) -> bool {
        let is_in = |ranges: &[Range<u64>]| {
            let next = ranges.get(ranges.partition_point(|range| range.end <= serial));
            next.is_some_and(|range| range.contains(&serial))
        };
        is_in(&self.evicted) && !is_in(&self.retained)
    }
}

/// The serials of these tests as ranges that do not overlap.
fn merged_ranges<'a>(spans: impl Iterator<Item = &'a TestSpan>) -> Vec<Range<u64>> {
    let mut ranges = Vec::<Range<u64>>::new();
    for TestSpan { serials, .. } in spans {
        match ranges.last_mut() {
            Some(last) if serials.start <= last.end => last.end = last.end.max(serials.end),
            _ => ranges.push(serials.clone()),
        }
    }
    ranges
}
