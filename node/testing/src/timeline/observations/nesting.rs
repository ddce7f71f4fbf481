//! Relates the tests of one cluster to each other: which overlap, and which records were set up for which.

use super::window::within;
use crate::timeline::details::TestDetails;
use crate::timeline::traces::Trace;
use highwater_core::sorted::{SortedMap, SortedSet};

/// The index of a test, or `None` for the whole run.
type Scope = Option<usize>;

pub(super) struct Nesting<'a> {
    parents: Vec<Scope>,
    /// The tests that overlap another test which neither encloses them nor is their subtest.
    pub(super) concurrent: SortedSet<usize>,
    /// The records that each scope wrote outside of its subtests, as in `beforeAll`.
    setup: SortedMap<Scope, Vec<&'a Trace<'a>>>,
}

impl<'a> Nesting<'a> {
    /// `tests` must be ordered by start time.
    pub(super) fn new(tests: &[TestDetails], traces: &'a [Trace<'a>]) -> Self {
        let parents = tests.iter().map(|test| test.parent).collect();
        let mut nesting = Self { parents, concurrent: SortedSet::new(), setup: SortedMap::new() };
        let mut running = Vec::<usize>::new();
        let mut subtest_ends = SortedMap::new();
        for (index, test) in tests.iter().enumerate().filter(|(_, test)| test.first < test.end) {
            running.retain(|other| tests[*other].end > test.first);
            for &other in &running {
                if tests[other].name != test.name && !nesting.enclosing(index).any(|it| it == Some(other)) {
                    nesting.concurrent.extend([index, other]);
                }
            }
            running.push(index);
            let end = subtest_ends.entry(test.parent).or_insert(test.parent.map_or(1, |it| tests[it].first));
            let written = within(traces, &(test.first.min(*end)..test.first), |it| it.history.written.step);
            nesting.setup.entry(test.parent).or_default().extend(written);
            *end = test.end.max(*end);
        }
        nesting
    }

    /// The records that the scopes around a test wrote before `step`.
    pub(super) fn setup_before(&self, test: usize, step: usize) -> impl Iterator<Item = &'a Trace<'a>> {
        let scopes = self.enclosing(test).filter_map(|scope| self.setup.get(&scope));
        scopes.flat_map(move |traces| within(traces, &(0..step), |it| it.history.written.step)).copied()
    }

    fn enclosing(&self, test: usize) -> impl Iterator<Item = Scope> {
        std::iter::successors(Some(self.parents[test]), |scope| scope.map(|index| self.parents[index]))
    }
}
