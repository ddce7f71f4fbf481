//! The result of `highwater test`, as text and as JSON.

use super::artifacts::TimelineData;
use super::coverage::FaultCoverage;
use super::failure::{NOT_FIRED, TestFailure, write_faults};
use super::junit::Case;
use super::marks::{NOT_PASSED, UnpassedTests};
use super::summary::Summary;
use super::trial::{Trial, deduplicate};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::text::format_name_list;
use highwater_operations::words::{count, plain};
use highwater_test::Fault;
use highwater_test::timeline::{Diagnosis, Finding, Observations};
use serde::Serialize;
use std::fmt;

const LAST_LINES: usize = 12;
/// Further failed tests of a run are only named.
const TESTS_DETAILED_MAX: usize = 20;
const OLDER_CLUSTER: &str = "A test's cluster is of an older release, whose runs cannot be compared. \
                             Update the highwater-test crate or the fixture's program.";

/// Describes one run. The verdict of a sweep is that of one failed seed, extended by the totals.
#[derive(Debug, Default, Serialize)]
pub(super) struct Verdict {
    pub(super) passed: bool,
    /// Whether a signal has ended the sweep early.
    pub(super) interrupted: bool,
    /// Counts only seeds in which a fault fired.
    pub(super) seeds_passed: u64,
    #[serde(rename = "seeds_without_trouble")]
    pub(super) seeds_without_faults: Vec<u64>,
    /// Seeds that skipped tests which run without faults, with those tests. They do not count as passed.
    pub(super) seeds_with_skipped_tests: SortedMap<u64, Vec<String>>,
    /// The first failing seed, or a later one whose replays fail more often.
    pub(super) seed: Option<u64>,
    pub(super) end: Option<String>,
    pub(super) failed_tests: Vec<String>,
    /// The gravest comes first.
    pub(super) failures: Vec<TestFailure>,
    pub(super) last_lines: Vec<String>,
    /// Observations about the whole run, such as crashes of a `--service`.
    pub(super) notes: Vec<String>,
    #[serde(rename = "troubles")]
    pub(super) faults: Vec<Fault>,
    /// The faults of the replay file or of tests that never fired.
    #[serde(rename = "unmet")]
    pub(super) unfired_faults: Vec<Fault>,
    /// Set if a replay fails because it has not tested its faults, or if exit code 0 hides a test's result.
    pub(super) replay_error: Option<&'static str>,
    pub(super) findings: Vec<Finding>,
    /// Names the gravest row of all failed tests.
    #[serde(rename = "verdict")]
    pub(super) diagnosis: Option<Diagnosis>,
    pub(super) replays_failed: Option<u32>,
    /// Whether the command has failed in a control run, in any test.
    pub(super) fails_without_faults: bool,
    pub(super) timeline: Option<String>,
    pub(super) output: Option<String>,
    pub(super) replay: Option<String>,
    pub(super) replay_command: Option<String>,
    #[serde(rename = "tried")]
    pub(super) coverage: Option<FaultCoverage>,
    pub(super) summary: Summary,
    /// The other seeds that fail.
    pub(super) more_failures: Vec<Verdict>,
    /// The findings of clusters of older releases, which report no observations.
    #[serde(skip)]
    pub(super) legacy_findings: Vec<Finding>,
    #[serde(skip)]
    pub(super) cases: Vec<Case>,
    #[serde(skip)]
    pub(super) timeline_data: Option<TimelineData>,
}

impl Verdict {
    pub(super) fn new(trial: &Trial, seed: Option<u64>) -> Self {
        let reports = trial.relevant_reports();
        let older: Vec<_> = reports.iter().filter(|it| !it.details.has_observations()).collect();
        let output = if trial.has_passed() { None } else { trial.captured_output() };
        let lines: Vec<_> = output.as_deref().unwrap_or_default().lines().collect();
        let last_lines = &lines[lines.len().saturating_sub(LAST_LINES)..];
        let mut verdict = Self {
            passed: trial.has_passed(),
            seed,
            end: Some(trial.end.to_string()),
            failed_tests: trial.results.failed.iter().filter_map(|test| test.name.clone()).collect(),
            failures: trial
                .results
                .failed
                .iter()
                .map(|test| TestFailure::new(trial, &reports, test))
                .collect(),
            last_lines: last_lines.iter().map(|line| (*line).to_owned()).collect(),
            notes: trial.service_notes.clone(),
            faults: deduplicate(reports.iter().flat_map(|it| &it.fired)),
            legacy_findings: older.iter().flat_map(|it| it.timeline.findings.clone()).collect(),
            findings: reports.iter().flat_map(|it| it.timeline.findings.clone()).collect(),
            ..Self::default()
        };
        if !older.is_empty() {
            verdict.notes.push(OLDER_CLUSTER.to_owned());
        }
        if trial.reports_lost > 0 {
            let clusters = count(trial.reports_lost as u64, "cluster", "clusters");
            verdict.notes.push(format!("{clusters} ended without reporting, so the timeline is incomplete."));
        }
        verdict.failed_tests.sort();
        verdict.update_diagnosis();
        verdict
    }

    /// Fails a run that exited with code 0.
    pub(super) fn reject(&mut self, tests: &UnpassedTests) {
        let subject = self.seed.map_or("The replay".to_owned(), |seed| format!("Seed {seed}"));
        self.passed = false;
        self.replay_error = Some(NOT_PASSED);
        self.notes.push(format!("{subject} does not count as passed: {tests}."));
    }

    /// Derives `diagnosis` and `findings` from the failed tests.
    pub(super) fn update_diagnosis(&mut self) {
        self.failures.sort_by_key(TestFailure::rank);
        let Some(gravest) = self.failures.first() else { return };
        self.diagnosis = Some(gravest.observations.as_ref().map(Observations::diagnosis).unwrap_or_default());
        self.findings.clone_from(&self.legacy_findings);
        let mut seen = SortedSet::new();
        for finding in self.failures.iter().flat_map(|it| &it.observations).flat_map(Observations::findings) {
            // Tests that no fixture has marked share the rows of the whole run.
            if seen.insert(finding.text.clone()) {
                self.findings.push(finding);
            }
        }
    }

    /// The failed tests that no control run has failed.
    pub(super) fn stable_failures(&self) -> impl Iterator<Item = &TestFailure> {
        self.failures.iter().filter(|failure| !failure.is_flaky())
    }

    /// The faults that are not limited to a test that passed. Without a named failure, that is all of them.
    pub(super) fn faults_of_failed_tests(&self) -> Vec<Fault> {
        let tests: Vec<_> = self.stable_failures().filter_map(|failure| failure.test.as_ref()).collect();
        let is_relevant =
            |fault: &&Fault| tests.is_empty() || tests.iter().any(|test| fault.may_hit_test(test));
        self.faults.iter().filter(is_relevant).cloned().collect()
    }

    /// Replaces the experiment's counts by those of `replays`. The controls must be applied afterwards.
    pub(super) fn count_replays(&mut self, replays: &[Trial]) {
        self.replays_failed = Some(replays.iter().map(|trial| u32::from(!trial.has_passed())).sum());
        for failure in &mut self.failures {
            failure.count_replays(replays);
        }
    }

    fn write_paths(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (label, text) in
            [("Timeline:", &self.timeline), ("Output:", &self.output), ("Again:", &self.replay_command)]
        {
            text.iter().try_for_each(|text| writeln!(f, "{label:9} {text}"))?;
        }
        Ok(())
    }

    fn write_seeds(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let failed = self.more_failures.len() as u64 + u64::from(self.seed.is_some());
        if failed > 0 {
            write!(f, "{}, and ", count(failed, "seed fails", "seeds fail"))?;
        }
        writeln!(f, "{}.", count(self.seeds_passed, "seed passes", "seeds pass"))?;
        for (seed, tests) in &self.seeds_with_skipped_tests {
            let tests = format_name_list(tests);
            writeln!(f, "Seed {seed} does not count as passed, because it skipped {}.", plain(&tests))?;
        }
        match self.seeds_without_faults.len() as u64 {
            0 => Ok(()),
            idle => writeln!(
                f,
                "{} fired no fault, and tested nothing.",
                count(idle, "other seed", "other seeds")
            ),
        }
    }
}

/// The part of a verdict that describes its failed run.
pub(super) struct FailedRun<'a>(pub(super) &'a Verdict);

impl fmt::Display for FailedRun<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdict = self.0;
        if !verdict.failures.is_empty() {
            let subject = verdict.seed.map_or("The command".to_owned(), |seed| format!("Seed {seed}"));
            writeln!(f, "{subject} fails ({}).", verdict.end.as_deref().unwrap_or_default())?;
        }
        if let Some(error) = verdict.replay_error {
            writeln!(f, "{error}")?;
            // The report on each failed test lists its own unfired faults.
            let mut unlisted = verdict.unfired_faults.clone();
            for failure in verdict.failures.iter().take(TESTS_DETAILED_MAX) {
                unlisted.retain(|fault| !failure.unfired_faults().contains(fault));
            }
            write_faults(f, NOT_FIRED, &unlisted)?;
        }
        verdict.notes.iter().try_for_each(|note| writeln!(f, "{}", plain(note)))?;
        for failure in verdict.failures.iter().take(TESTS_DETAILED_MAX) {
            writeln!(f, "{failure}")?;
        }
        for failure in verdict.failures.iter().skip(TESTS_DETAILED_MAX) {
            writeln!(f, "Failed: {} (--json has the details)", plain(failure.name()))?;
        }
        for finding in &verdict.legacy_findings {
            writeln!(f, "The older cluster reports: {}", plain(&finding.text))?;
        }
        verdict.write_paths(f)
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let has_failed_run = !self.passed && (!self.failures.is_empty() || self.replay_error.is_some());
        if has_failed_run {
            write!(f, "\n{}", FailedRun(self))?;
        } else {
            self.write_paths(f)?;
        }
        for failure in &self.more_failures {
            write!(f, "\n{}", FailedRun(failure))?;
        }
        if self.interrupted {
            writeln!(f, "\nThe sweep was interrupted. Only finished seeds count.")?;
        }
        let Some(coverage) = &self.coverage else { return Ok(()) };
        write!(f, "{}{coverage}", if has_failed_run { "\n" } else { "" })?;
        self.write_seeds(f)?;
        self.summary.fmt(f)
    }
}
