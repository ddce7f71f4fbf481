//! The report on one failed test: its error, its faults, the experiment, and what the brokers observed.

use super::experiment::Experiment;
use super::results::{FailedTest, TestError, marked_ancestor};
use super::trial::Trial;
use highwater_core::sorted::SortedSet;
use highwater_operations::words::{count, plain};
use highwater_test::sweep::{FaultHit, Report};
use highwater_test::timeline::{FailureSummary, Observations, RowKind};
use highwater_test::{Fault, FaultEffect};
use serde::Serialize;
use std::fmt;

pub(super) const NOT_FIRED: &str = "Faults that did not fire";
const FAULTS_LISTED_MAX: usize = 10;

#[derive(Clone, Debug, Serialize)]
pub(super) struct TestFailure {
    /// `None` stands for the whole command.
    pub(super) test: Option<String>,
    /// The enclosing test that the faults and the observations cover, for a Go subtest without a mark of its own.
    #[serde(skip_serializing_if = "Option::is_none")]
    marked_ancestor: Option<String>,
    /// Whether the command ended while this test was running.
    #[serde(rename = "unfinished")]
    pub(super) is_unfinished: bool,
    pub(super) error: Option<TestError>,
    faults: TestFaults,
    pub(super) experiment: Experiment,
    /// `None` if the test also fails without faults, if its cluster is of an older release, or if there are no
    /// requests to show or compare.
    #[serde(rename = "differences")]
    pub(super) observations: Option<Observations>,
    #[serde(skip)]
    uncompared: Option<Observations>,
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
    /// The requests, topics and groups that the fired faults really hit.
    #[serde(skip)]
    hits: Vec<FaultHit>,
}

impl TestFailure {
    pub(super) fn new(trial: &Trial, reports: &[&Report], test: &FailedTest) -> Self {
        let name = test.name.as_deref();
        let marked: Vec<_> = reports.iter().flat_map(|it| it.details.test_names()).collect();
        let ancestor =
            name.filter(|name| !marked.contains(name)).and_then(|name| marked_ancestor(name, &marked));
        let observed_test = ancestor.or(name);
        let mut observations = Observations::of(reports.iter().map(|it| &it.details), observed_test);
        if trial.reports_lost > 0 {
            observations.mark_incomplete();
        }
        let has_observations = reports.iter().any(|it| it.details.has_observations());
        let is_marked = has_observations && !observations.is_whole_run();
        let mut experiment = Experiment::default();
        experiment.record_faulty_run(trial, name);
        Self {
            test: test.name.clone(),
            marked_ancestor: ancestor.map(str::to_owned),
            is_unfinished: test
                .name
                .as_ref()
                .is_some_and(|name| trial.reports[0].running_tests.contains(name)),
            error: test.error.clone(),
            faults: TestFaults::new(trial, if is_marked { observed_test } else { None }),
            experiment,
            observations: has_observations.then(|| observations.clone()),
            uncompared: (has_observations || reports.is_empty()).then_some(observations),
        }
    }

    pub(super) fn name(&self) -> &str {
        self.test.as_deref().unwrap_or("the command")
    }

    /// The name under which clusters know the test.
    pub(super) fn observed_test(&self) -> Option<&str> {
        self.marked_ancestor.as_deref().or(self.test.as_deref())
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
        let uncompared = if self.is_flaky() { None } else { self.uncompared.clone() };
        self.observations = uncompared.map(|it| it.compared_with(passing));
    }

    /// Replaces the experiment's counts by those of `replays`.
    pub(super) fn count_replays(&mut self, replays: &[Trial]) {
        self.experiment = Experiment::default();
        self.experiment.is_repeated = true;
        // Otherwise the report lists the faults of the whole run, and any of them counts.
        let needs_own_hit = self.faults.is_per_test && !self.faults.fired.is_empty();
        for trial in replays {
            if needs_own_hit
                && trial.reports_lost == 0
                && trial.injected_hits().all(|hit| hit.test.as_deref() != self.observed_test())
            {
                self.experiment.runs_without_fired_fault += 1;
            } else {
                self.experiment.record_faulty_run(trial, self.test.as_deref());
            }
        }
    }

    /// Whether a run with fewer faults shows this failure, and not another one of the same test.
    ///
    /// The gravest row may change, since an unneeded fault can cause duplicates that the test tolerates. The
    /// error must then match in its location or its counts too. Every possible loss must remain.
    pub(super) fn is_reproduced_by(&self, other: &Self) -> bool {
        if self.test != other.test || self.is_unfinished != other.is_unfinished {
            return false;
        }
        let remaining = other.possible_losses();
        let has_same_losses = self.possible_losses().iter().all(|kind| remaining.contains(kind));
        if !has_same_losses || (other.has_only_duplicates() && !self.has_only_duplicates()) {
            return false;
        }
        let has_equal =
            |key: fn(&TestError) -> String| self.error.as_ref().map(key) == other.error.as_ref().map(key);
        if self.gravest() == other.gravest() || self.error.as_ref().is_some_and(|it| it.location().is_some())
        {
            return has_equal(TestError::pattern);
        }
        has_equal(TestError::stable_headline)
    }

    fn possible_losses(&self) -> Vec<RowKind> {
        self.observations.as_ref().map(Observations::possible_losses).unwrap_or_default()
    }

    /// For a flaky test this is the error of a control run, because the faults cannot have caused that one.
    pub(super) fn displayed_error(&self) -> Option<&TestError> {
        if self.is_flaky() { self.experiment.control_error.as_ref() } else { self.error.as_ref() }
    }

    pub(super) fn for_timeline(&self) -> FailureSummary {
        FailureSummary {
            test: self.test.clone(),
            error: self
                .displayed_error()
                .map(|error| format!("{}:\n{}", self.error_heading(error), error.text)),
            experiment: self.experiment.describe(),
            observations: self.observations.clone(),
        }
    }

    pub(super) fn unfired_faults(&self) -> &[Fault] {
        if self.faults.is_complete { &self.faults.not_fired } else { &[] }
    }

    fn error_heading(&self, error: &TestError) -> String {
        let run = if self.is_flaky() { ", in a run without faults" } else { "" };
        format!("{}{run}", error.source)
    }

    fn write_error(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(error) = self.displayed_error() else { return Ok(()) };
        writeln!(f, "{}:", plain(&self.error_heading(error)))?;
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
            if let Some(ancestor) = &self.marked_ancestor {
                writeln!(
                    f,
                    "This subtest is not marked, so the faults and differences cover all of {}.",
                    plain(ancestor)
                )?;
            }
            self.faults.fmt(f)?;
        }
        if let Some(experiment) = self.experiment.describe() {
            writeln!(f, "{experiment}")?;
        }
        self.observations.iter().try_for_each(|observations| observations.fmt(f))
    }
}

impl TestFaults {
    /// Covers the whole run, unless a cluster knows when the test `marked` ran.
    fn new(trial: &Trial, marked: Option<&str>) -> Self {
        let hits = trial.reports.iter().flat_map(|report| &report.hits);
        let hits: Vec<_> = hits.filter(|hit| marked.is_none() || hit.test.as_deref() == marked).collect();
        let (fired, fired_outside) = trial
            .fired_faults
            .iter()
            .cloned()
            .partition(|fault| marked.is_none() || hits.iter().any(|hit| hit.fault == *fault));
        let mut not_fired = trial.unfired_faults.clone();
        not_fired.retain(|fault| marked.is_none_or(|test| fault.may_hit_test(test)));
        Self {
            is_per_test: marked.is_some(),
            is_complete: trial.reports_lost == 0,
            fired,
            fired_outside,
            set_by_tests: hits.iter().filter(|hit| hit.is_set_by_test).map(|hit| hit.fault.clone()).collect(),
            not_fired,
            hits: hits.into_iter().cloned().collect(),
        }
    }

    /// Numbers each fault by the request that it hit. Faults with the same `nth` hit consecutive requests.
    fn observed(&self, faults: &[Fault]) -> Vec<Fault> {
        let observe = |fault: &Fault| {
            let hit = self.hits.iter().find(|hit| hit.fault == *fault);
            hit.map_or_else(|| fault.clone(), FaultHit::observed_fault)
        };
        faults.iter().map(observe).collect()
    }
}

impl fmt::Display for TestFaults {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scope = if self.is_per_test { "during this test" } else { "in this run" };
        write_faults(f, &format!("Faults that fired {scope}"), &self.observed(&self.fired))?;
        write_faults(
            f,
            &format!("Faults that test code set, and that fired {scope}"),
            &self.observed(&self.set_by_tests),
        )?;
        let real_names: SortedSet<_> = self.hits.iter().filter_map(FaultHit::describe_name).collect();
        real_names.iter().take(FAULTS_LISTED_MAX).try_for_each(|name| writeln!(f, "  {}", plain(name)))?;
        let (run_wide, outside): (Vec<_>, Vec<_>) =
            self.fired_outside.iter().cloned().partition(|it| it.effect == FaultEffect::MorePartitions);
        write_faults(f, "Faults that apply to the whole run", &run_wide)?;
        if self.fired.is_empty() {
            write_faults(f, "Faults that fired outside this test", &outside)?;
        } else if !outside.is_empty() {
            writeln!(
                f,
                "{} fired outside this test.",
                count(outside.len() as u64, "other fault", "other faults")
            )?;
        }
        let heading = if self.is_complete {
            NOT_FIRED
        } else {
            "Faults that may have fired (a cluster ended without reporting)"
        };
        write_faults(f, heading, &self.not_fired)
    }
}

pub(super) fn write_faults(f: &mut fmt::Formatter<'_>, heading: &str, faults: &[Fault]) -> fmt::Result {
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
