//! The report on one failed test: its error, its faults, the experiment, and what the brokers observed.

use super::experiment::Experiment;
use super::results::{FailedTest, TestError};
use super::trial::Trial;
use highwater_operations::words::{count, plain};
use highwater_test::timeline::{Cause, FailureSummary, Observations, RowKind};
use highwater_test::{Fault, FaultEffect};
use serde::Serialize;
use std::fmt;

const FAULTS_LISTED_MAX: usize = 10;

#[derive(Clone, Debug, Serialize)]
pub(super) struct TestFailure {
    /// `None` stands for the whole command.
    pub(super) test: Option<String>,
    /// Whether the command ended while this test was running.
    #[serde(rename = "unfinished")]
    pub(super) is_unfinished: bool,
    pub(super) error: Option<TestError>,
    faults: TestFaults,
    pub(super) experiment: Experiment,
    /// `None` if the test also fails without faults, or if there are no requests to show or compare.
    #[serde(rename = "differences")]
    pub(super) observations: Option<Observations>,
    #[serde(skip)]
    uncompared: Observations,
}

#[derive(Clone, Debug, Serialize)]
struct TestFaults {
    /// Whether a fixture marked where the test began and ended. If not, `fired` covers the whole run.
    #[serde(rename = "per_test")]
    is_per_test: bool,
    /// False if a cluster was killed before it could report. Faults in `not_fired` may then have fired.
    #[serde(rename = "complete")]
    is_complete: bool,
    fired: Vec<Fault>,
    fired_outside: Vec<Fault>,
    /// Control runs have these faults too.
    set_by_tests: Vec<Fault>,
    not_fired: Vec<Fault>,
}

impl TestFailure {
    pub(super) fn new(trial: &Trial, test: &FailedTest) -> Self {
        let name = test.name.as_deref();
        let observations = Observations::of(trial.relevant_reports().into_iter().map(|it| &it.details), name);
        let mut experiment = Experiment::default();
        experiment.record_faulty_run(trial, name);
        Self {
            test: test.name.clone(),
            is_unfinished: test
                .name
                .as_ref()
                .is_some_and(|name| trial.reports[0].running_tests.contains(name)),
            error: test.error.clone(),
            faults: TestFaults::new(trial, test.name.as_ref()),
            experiment,
            observations: (!trial.relevant_reports().is_empty()).then(|| observations.clone()),
            uncompared: observations,
        }
    }

    pub(super) fn name(&self) -> &str {
        self.test.as_deref().unwrap_or("the command")
    }

    pub(super) const fn is_flaky(&self) -> bool {
        self.experiment.without_faults.failed > 0
    }

    pub(super) fn gravest(&self) -> Option<RowKind> {
        self.observations.as_ref()?.gravest()
    }

    pub(super) fn has_only_duplicates(&self) -> bool {
        self.observations.as_ref().is_some_and(Observations::has_only_duplicates)
    }

    /// Orders failures from the gravest to the flaky.
    pub(super) fn rank(&self) -> impl Ord + use<> {
        (self.is_flaky(), self.gravest().is_none(), self.has_only_duplicates(), self.gravest())
    }

    /// Call this after the control runs have been counted.
    pub(super) fn compare_with(&mut self, passing: &[Observations]) {
        self.observations = (!self.is_flaky()).then(|| self.uncompared.clone().compared_with(passing));
    }

    /// Whether a run with fewer faults shows this failure, and not another one of the same test.
    ///
    /// The gravest row may change, since an unneeded fault can cause duplicates that the test tolerates. The
    /// error must then match in its counts too. A loss must always remain.
    pub(super) fn is_reproduced_by(&self, other: &Self) -> bool {
        if self.test != other.test || self.is_unfinished != other.is_unfinished {
            return false;
        }
        let has_equal =
            |key: fn(&TestError) -> String| self.error.as_ref().map(key) == other.error.as_ref().map(key);
        if self.gravest() == other.gravest() {
            return has_equal(TestError::pattern);
        }
        let is_loss = self.gravest().is_some_and(|row| matches!(row.cause(), Cause::Lost | Cause::Skipped));
        !is_loss && has_equal(TestError::stable_headline)
    }

    /// For a flaky test this is the error of a control run, because the faults cannot have caused that one.
    pub(super) fn displayed_error(&self) -> Option<&TestError> {
        if self.is_flaky() { self.experiment.control_error.as_ref() } else { self.error.as_ref() }
    }

    pub(super) fn for_timeline(&self) -> FailureSummary {
        FailureSummary {
            test: self.test.clone(),
            error: self.error.as_ref().map(|error| format!("{}:\n{}", error.source, error.text)),
            experiment: self.experiment.describe(),
            observations: self.observations.clone(),
        }
    }

    fn write_error(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(error) = self.displayed_error() else { return Ok(()) };
        let run = if self.is_flaky() { ", in a run without faults" } else { "" };
        writeln!(f, "{}{run}:", plain(&error.source.to_string()))?;
        error.text.lines().try_for_each(|line| writeln!(f, "  | {}", plain(line)))
    }
}

impl fmt::Display for TestFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(test) = &self.test {
            let state = if self.is_unfinished { " (still running when the command ended)" } else { "" };
            writeln!(f, "Failed: {}{state}", plain(test))?;
        }
        self.write_error(f)?;
        if !self.is_flaky() {
            self.faults.fmt(f)?;
        }
        if let Some(experiment) = self.experiment.describe() {
            writeln!(f, "{experiment}")?;
        }
        self.observations.iter().try_for_each(|observations| observations.fmt(f))
    }
}

impl TestFaults {
    fn new(trial: &Trial, test: Option<&String>) -> Self {
        let marked = test.filter(|test| {
            trial.relevant_reports().iter().any(|report| report.details.faults_during(test).is_some())
        });
        let hits = trial.reports.iter().flat_map(|report| &report.hits);
        let hits: Vec<_> = hits.filter(|hit| marked.is_none() || hit.test.as_ref() == marked).collect();
        let (fired, fired_outside) = trial
            .all_fired_faults()
            .into_iter()
            .partition(|fault| marked.is_none() || hits.iter().any(|hit| hit.fault == *fault));
        let mut not_fired = trial.unfired_faults();
        not_fired.retain(|fault| marked.is_none() || test.is_some_and(|test| may_target(fault, test)));
        Self {
            is_per_test: marked.is_some(),
            is_complete: trial.reports_lost == 0,
            fired,
            fired_outside,
            set_by_tests: hits.iter().filter(|hit| hit.is_set_by_test).map(|hit| hit.fault.clone()).collect(),
            not_fired,
        }
    }
}

impl fmt::Display for TestFaults {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scope = if self.is_per_test { "during this test" } else { "in this run" };
        write_faults(f, &format!("Faults that fired {scope}"), &self.fired)?;
        write_faults(f, &format!("Faults that test code set, and that fired {scope}"), &self.set_by_tests)?;
        // Additional partitions affect every later test.
        let has_lasting_effect = self.fired_outside.iter().any(|it| it.effect == FaultEffect::MorePartitions);
        if self.fired.is_empty() || has_lasting_effect {
            write_faults(f, "Faults that fired outside this test", &self.fired_outside)?;
        } else if !self.fired_outside.is_empty() {
            let others = count(self.fired_outside.len() as u64, "other fault", "other faults");
            writeln!(f, "{others} fired outside this test.")?;
        }
        let heading = if self.is_complete {
            "Faults that did not fire"
        } else {
            "Faults that may have fired (a cluster ended without reporting)"
        };
        write_faults(f, heading, &self.not_fired)
    }
}

/// False if the fault is restricted to another test. A `*` in its test name stands for a random part.
pub(super) fn may_target(fault: &Fault, test: &str) -> bool {
    fault
        .test
        .as_ref()
        .is_none_or(|name| name.split_once('*').map_or(name == test, |(start, _)| test.starts_with(start)))
}

fn write_faults(f: &mut fmt::Formatter<'_>, heading: &str, faults: &[Fault]) -> fmt::Result {
    if faults.is_empty() {
        return Ok(());
    }
    writeln!(f, "{heading}:")?;
    for fault in faults.iter().take(FAULTS_LISTED_MAX) {
        writeln!(f, "  {}", plain(&fault.to_string()))?;
    }
    match faults.len().saturating_sub(FAULTS_LISTED_MAX) {
        0 => Ok(()),
        more => writeln!(f, "  and {more} more (--json lists all)"),
    }
}
