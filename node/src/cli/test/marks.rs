//! Checks exit code 0 against the results that fixtures have marked, since a pipe or a skip can hide a failure.

use super::trial::Trial;
use highwater_command_support::output::note;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::text::format_name_list;
use highwater_operations::words::plain;
use highwater_test::sweep::Report;
use std::fmt;

pub(super) const NOT_PASSED: &str = "The command exited with code 0, but tests did not pass. \
                                     Let them fail the command; with a pipe, use `set -o pipefail`.";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Passed,
    Skipped,
    Failed,
    Unfinished,
}

/// Marked tests whose last attempt did not pass.
#[derive(Default)]
pub(super) struct UnpassedTests(SortedMap<String, Outcome>);

/// The test outcomes that fixtures reported in each run without faults.
pub(super) struct UsualOutcomes(Vec<SortedMap<String, Outcome>>);

impl UsualOutcomes {
    pub(super) fn of(runs: &[Trial]) -> Self {
        Self(runs.iter().map(outcomes).collect())
    }

    /// The tests that do worse in `trial`. A test that usually passes and never began counts as skipped.
    pub(super) fn regressions_in(&self, trial: &Trial) -> UnpassedTests {
        let mut tests = UnpassedTests::of(trial).except(self);
        let actual = outcomes(trial);
        for test in self.tests_with(Outcome::Passed) {
            if trial.reports_lost == 0 && !actual.contains_key(test) {
                tests.0.insert(test.clone(), Outcome::Skipped);
            }
        }
        tests
    }

    /// Names the failures that are ignored, since a cluster cannot distinguish `#[should_panic]` from a pipe.
    pub(super) fn warn_about_failures(&self) {
        let tests: Vec<_> = self.tests_with(Outcome::Failed).cloned().collect();
        if !tests.is_empty() {
            note(format!(
                "these tests fail without faults, and are ignored while the command exits with code 0: {}\n  \
                 if the command has a pipe, use `set -o pipefail`",
                plain(&format_name_list(&tests))
            ));
        }
    }

    fn tests_with(&self, outcome: Outcome) -> impl Iterator<Item = &String> {
        self.0[0].keys().filter(move |test| self.is_usual(test, outcome))
    }

    /// A test may skip itself now and then, but an expected failure occurs in every run.
    fn is_usual(&self, test: &str, outcome: Outcome) -> bool {
        let mut usual = self.0.iter().map(|run| run.get(test).copied());
        match outcome {
            Outcome::Skipped => usual.flatten().any(|it| it != Outcome::Passed),
            _ => usual.all(|it| it == Some(outcome)),
        }
    }
}

impl UnpassedTests {
    pub(super) fn of(trial: &Trial) -> Self {
        let mut tests = outcomes(trial);
        tests.retain(|_, outcome| *outcome != Outcome::Passed);
        Self(tests)
    }

    /// The tests that faults have hit, or else all marked tests, if none of them has passed.
    pub(super) fn if_none_passed(trial: &Trial) -> Option<Self> {
        let mut tests = outcomes(trial);
        let has_marks = !tests.is_empty() && trial.reports.iter().any(Report::has_marks);
        let hit: SortedSet<_> = trial.injected_hits().filter_map(|hit| hit.test.as_ref()).collect();
        if !trial.planned_faults.is_empty() && !hit.is_empty() {
            tests.retain(|test, _| hit.contains(test));
        }
        let has_passed = tests.len() < hit.len() || tests.values().any(|it| *it == Outcome::Passed);
        (has_marks && !has_passed).then_some(Self(tests))
    }

    /// Removes the tests that do no better without faults.
    pub(super) fn except(mut self, usual: &UsualOutcomes) -> Self {
        self.0.retain(|test, outcome| !usual.is_usual(test, *outcome));
        self
    }

    pub(super) fn names(&self) -> Vec<String> {
        self.0.keys().cloned().collect()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn has_failure(&self) -> bool {
        self.0.values().any(|outcome| *outcome != Outcome::Skipped)
    }
}

impl fmt::Display for UnpassedTests {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let tests = self.0.iter().map(|(test, outcome)| match outcome {
            Outcome::Passed => format!("{test} passed"),
            Outcome::Skipped => format!("{test} was skipped"),
            Outcome::Failed => format!("{test} failed"),
            Outcome::Unfinished => format!("{test} never ended"),
        });
        let tests: Vec<_> = tests.collect();
        f.write_str(&format_name_list(&tests))
    }
}

fn outcomes(trial: &Trial) -> SortedMap<String, Outcome> {
    let mut outcomes = SortedMap::new();
    // Later attempts override earlier ones, and only the runner's cluster learns a test's final result.
    for report in trial.reports[1..].iter().chain(&trial.reports[..1]) {
        // A retry of an implicit test reports no result unless it fails again.
        for test in report.details.test_names() {
            outcomes.remove(test);
        }
        for (tests, outcome) in [
            (&report.passed_tests, Outcome::Passed),
            (&report.skipped_tests, Outcome::Skipped),
            (&report.failed_tests, Outcome::Failed),
            (&report.running_tests, Outcome::Unfinished),
        ] {
            outcomes.extend(tests.iter().map(|test| (test.clone(), outcome)));
        }
    }
    outcomes
}
