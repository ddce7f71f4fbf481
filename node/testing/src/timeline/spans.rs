//! Which steps belong to which test, when tests share a cluster.

use super::details::{TestDetails, TestOutcome};
use super::journal::Entry;
use std::ops::Range;

/// The steps of later tests count as steps between tests.
const TESTS_MAX: usize = 100_000;

/// A test, with the serials of the steps that were taken while it ran.
struct Span {
    name: String,
    /// It ends at `u64::MAX` while the test runs.
    serials: Range<u64>,
    end_ms: Option<u64>,
    outcome: TestOutcome,
    has_trouble: bool,
    is_given_up: bool,
}

#[derive(Default)]
pub(super) struct Spans {
    all: Vec<Span>,
    /// Indexes into `all`.
    running: Vec<usize>,
    /// Tests that have passed and still have their steps.
    passed: Vec<usize>,
    last_change: u64,
    /// Whether tests that have not ended may still hold steps which passed tests have given up.
    has_spared_steps: bool,
}

/// Which tests keep their steps when the timeline is full.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Keep {
    /// All that have met a trouble or have not passed.
    Troubled,
    NotPassed,
    /// A test that never ends overlaps all later ones, and would keep their steps for ever.
    Failed,
}

/// The steps that are to be dropped.
pub(super) struct Dropped {
    given_up: Vec<Range<u64>>,
    /// An overlapping test may still need a step.
    kept: Vec<Range<u64>>,
}

/// Steps that are searched for findings together: a test, tests that overlap, or the steps between tests.
pub(super) struct Part {
    pub(super) serials: Range<u64>,
    pub(super) end_ms: u64,
    /// The worst among its tests. Between tests it is `Unfinished`.
    pub(super) outcome: TestOutcome,
    /// Whether no step is missing. Only then can something be said never to have happened.
    pub(super) is_whole: bool,
}

impl Spans {
    pub(super) fn begin(&mut self, name: String, serial: u64) {
        if self.all.len() == TESTS_MAX {
            return;
        }
        self.last_change = serial;
        self.running.push(self.all.len());
        self.all.push(Span {
            name,
            serials: serial..u64::MAX,
            end_ms: None,
            outcome: TestOutcome::Unfinished,
            has_trouble: false,
            is_given_up: false,
        });
    }

    pub(super) fn end(&mut self, name: &str, has_failed: bool, serial: u64, ms: u64) {
        let Some(position) = self.running.iter().rposition(|index| self.all[*index].name == name) else {
            return;
        };
        let index = self.running.remove(position);
        let span = &mut self.all[index];
        span.serials.end = serial;
        span.end_ms = Some(ms);
        span.outcome = if has_failed { TestOutcome::Failed } else { TestOutcome::Passed };
        if !has_failed {
            self.passed.push(index);
        }
        self.last_change = serial;
    }

    pub(super) fn see_trouble(&mut self) {
        for index in &self.running {
            self.all[*index].has_trouble = true;
        }
    }

    /// The serial of the first step since a test began or ended.
    pub(super) const fn last_change(&self) -> u64 {
        self.last_change
    }

    /// Lets passed tests give up their steps. `None` if there is no such test.
    pub(super) fn give_up(&mut self, keep: Keep) -> Option<Dropped> {
        if keep == Keep::Failed {
            return std::mem::take(&mut self.has_spared_steps)
                .then(|| self.dropped(|it| it.outcome == TestOutcome::Failed));
        }
        let count_before = self.passed.len();
        self.passed.retain(|index| {
            let span = &mut self.all[*index];
            span.is_given_up = keep == Keep::NotPassed || !span.has_trouble;
            !span.is_given_up
        });
        if self.passed.len() == count_before {
            return None;
        }
        self.has_spared_steps = true;
        Some(self.dropped(|span| !span.is_given_up))
    }

    fn dropped(&self, keeps: impl Fn(&Span) -> bool) -> Dropped {
        let given_up = joined(self.all.iter().filter(|span| span.is_given_up));
        Dropped { given_up, kept: joined(self.all.iter().filter(|span| keeps(span))) }
    }

    /// `gaps` are the steps that found no room, in their order.
    pub(super) fn parts(&self, now_ms: u64, gaps: &[Range<u64>]) -> Vec<Part> {
        let between =
            |serials| Part { serials, end_ms: now_ms, outcome: TestOutcome::Unfinished, is_whole: true };
        let mut parts = Vec::<Part>::new();
        for (index, span) in self.all.iter().enumerate() {
            let end_ms = span.end_ms.unwrap_or(now_ms);
            let mut serials = span.serials.clone();
            // A test that never ends would make one part of all later tests.
            if let (TestOutcome::Unfinished, Some(next)) = (span.outcome, self.all.get(index + 1)) {
                serials.end = next.serials.start;
            }
            match parts.last_mut() {
                Some(last) if serials.start < last.serials.end => {
                    last.serials.end = last.serials.end.max(serials.end);
                    last.end_ms = last.end_ms.max(end_ms);
                    last.outcome = last.outcome.min(span.outcome);
                    last.is_whole &= !span.is_given_up;
                }
                last => {
                    let start = last.map_or(0, |last| last.serials.end);
                    parts.push(between(start..serials.start));
                    parts.push(Part { serials, end_ms, outcome: span.outcome, is_whole: !span.is_given_up });
                }
            }
        }
        parts.push(between(parts.last().map_or(0, |last| last.serials.end)..u64::MAX));
        for part in &mut parts {
            let next_gap = gaps.get(gaps.partition_point(|gap| gap.end <= part.serials.start));
            part.is_whole &= next_gap.is_none_or(|gap| gap.start >= part.serials.end);
        }
        parts
    }

    pub(super) fn details(&self, entries: &[Entry], next_serial: u64) -> Vec<TestDetails> {
        let number = |serial: u64| 1 + entries.partition_point(|entry| entry.serial < serial);
        let details = self.all.iter().map(|span| {
            let first = number(span.serials.start);
            let end = number(span.serials.end);
            let taken = span.serials.end.min(next_serial) - span.serials.start;
            TestDetails {
                name: span.name.clone(),
                outcome: span.outcome,
                first,
                end,
                has_trouble: span.has_trouble,
                steps_left_out: taken - (end - first) as u64,
            }
        });
        details.collect()
    }
}

impl Dropped {
    pub(super) fn contains(&self, serial: u64) -> bool {
        let is_in = |ranges: &[Range<u64>]| {
            let next = ranges.get(ranges.partition_point(|range| range.end <= serial));
            next.is_some_and(|range| range.contains(&serial))
        };
        is_in(&self.given_up) && !is_in(&self.kept)
    }
}

/// The serials of these tests as ranges that do not overlap.
fn joined<'a>(spans: impl Iterator<Item = &'a Span>) -> Vec<Range<u64>> {
    let mut ranges = Vec::<Range<u64>>::new();
    for Span { serials, .. } in spans {
        match ranges.last_mut() {
            Some(last) if serials.start <= last.end => last.end = last.end.max(serials.end),
            _ => ranges.push(serials.clone()),
        }
    }
    ranges
}
