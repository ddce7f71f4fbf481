//! Measures whether the faults cause a failure, by repeating the command with and without them.

use super::CliError;
use super::results::{TestError, TestResults};
use super::trial::{Runner, Trial};
use super::verdict::Verdict;
use highwater_core::sorted::SortedSet;
use highwater_operations::words::count;
use highwater_test::Setup;
use highwater_test::timeline::{Details, Observations};
use serde::Serialize;

/// The number of runs on each side of the experiment.
pub(super) const REPETITIONS: u32 = 3;
const NOT_REPEATED: &str = "It failed once with these faults, and was not repeated.";

/// How often one test failed.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct Experiment {
    pub(super) with_faults: Counts,
    pub(super) without_faults: Counts,
    /// Runs that had the faults, of which none hit the test. Neither side counts them.
    pub(super) runs_without_fired_fault: u32,
    /// If false, `with_faults` has only the run that was selected because it failed.
    #[serde(rename = "repeated")]
    pub(super) is_repeated: bool,
    /// Whether the test's fixture replayed its own file in a control run. Such runs are not counted.
    #[serde(rename = "own_replay")]
    has_own_replay: bool,
    /// The test's error in the first control run that it failed.
    pub(super) control_error: Option<TestError>,
}

#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(super) struct Counts {
    pub(super) failed: u32,
    runs: u32,
    /// Failed runs that have no result for this test, which may never have started. Not included in `runs`.
    inconclusive: u32,
}

#[derive(Clone, Copy)]
enum Outcome<'a> {
    Passed,
    Failed(Option<&'a TestError>),
    Unknown,
}

/// The runs without faults. All failures of a sweep share them.
#[derive(Default)]
pub(super) struct Controls {
    /// The passing runs before a sweep. They are compared with, but not counted: they cannot show what broke later.
    baseline: Vec<ControlRun>,
    runs: Vec<ControlRun>,
    /// See [`Runner::expected_failures`].
    pub(super) expected_failures: SortedSet<String>,
}

struct ControlRun {
    results: TestResults,
    /// What each of the run's clusters recorded. Empty if the run is not used for comparisons.
    clusters: Vec<Details>,
    /// The tests whose fixtures replayed a file of their own, so that they did not run without faults.
    tests_with_faults: SortedSet<String>,
}

impl Experiment {
    pub(super) fn record_faulty_run(&mut self, trial: &Trial, test: Option<&str>) {
        if trial.may_have_fired_fault() {
            self.with_faults.record(Outcome::of(&trial.results, test));
        } else if !trial.planned_faults.is_empty() {
            self.runs_without_fired_fault += 1;
        }
    }

    /// Says how often the test fails with and without faults. Returns `None` if there has been no control run.
    pub(super) fn describe(&self) -> Option<String> {
        let Self { with_faults: with, without_faults: without, .. } = self;
        let times = |counts: &Counts| format!("{} of {} times", counts.failed, counts.runs);
        if without.failed > 0 {
            return Some(format!("It fails {} without faults, so it is flaky or broken.", times(without)));
        }
        let mut sentences = match (with.runs, without.runs) {
            (_, 0) if without.inconclusive == 0 && !self.has_own_replay => return None,
            (0, 0) => Vec::new(),
            (0, _) => vec![format!("It fails {} without faults.", times(without))],
            (_, 0) if !self.is_repeated => vec![NOT_REPEATED.to_owned()],
            _ if !self.is_repeated => {
                vec![NOT_REPEATED.to_owned(), format!("It fails {} without faults.", times(without))]
            }
            (_, 0) => vec![format!("It fails {} with these faults.", times(with))],
            (_, runs) => vec![format!("It fails {} with these faults, 0 of {runs} without.", times(with))],
        };
        if self.has_own_replay {
            sentences.push(
                "The test replays its own file, so its runs without a seed have faults too.".to_owned(),
            );
        }
        let uncounted = [
            (self.runs_without_fired_fault, "in which no fault hit it"),
            (with.inconclusive, "with faults that failed with no result for this test"),
            (without.inconclusive, "without faults that failed with no result for this test"),
        ];
        for (runs, reason) in uncounted.into_iter().filter(|(runs, _)| *runs > 0) {
            sentences.push(format!("Not counted: {} {reason}.", count(runs.into(), "run", "runs")));
        }
        Some(sentences.join(" "))
    }
}

impl Counts {
    const fn record(&mut self, outcome: Outcome<'_>) {
        match outcome {
            Outcome::Passed => self.runs += 1,
            Outcome::Failed(_) => {
                self.runs += 1;
                self.failed += 1;
            }
            Outcome::Unknown => self.inconclusive += 1,
        }
    }
}

impl<'a> Outcome<'a> {
    fn of(results: &'a TestResults, test: Option<&str>) -> Self {
        let failure = test.map_or(results.failed.first(), |name| results.failure_of(name));
        match failure {
            Some(failure) => Self::Failed(failure.error.as_ref()),
            None if results.failed.is_empty() || test.is_some_and(|name| results.passed.contains(name)) => {
                Self::Passed
            }
            None => Self::Unknown,
        }
    }
}

impl Controls {
    pub(super) fn with_baseline(baseline: &[Trial]) -> Self {
        let mut controls = Self::default();
        baseline.iter().for_each(|trial| controls.add(trial));
        Self { baseline: std::mem::take(&mut controls.runs), ..controls }
    }

    /// Runs the command `times` times with `setup`, but without its faults. Stops after a run that hangs.
    pub(super) fn run(&mut self, runner: Runner<'_>, setup: &Setup, times: u32) -> Result<(), CliError> {
        for _ in 0..times {
            let trial = runner.run_without_faults(setup)?;
            trial.log("a control run");
            self.add(&trial);
            if trial.has_timed_out() {
                break;
            }
        }
        Ok(())
    }

    pub(super) fn add(&mut self, trial: &Trial) {
        if trial.has_passed() {
            self.expected_failures
                .extend(trial.reports.iter().flat_map(|report| &report.failed_tests).cloned());
        }
        let mut run = ControlRun::new(trial);
        if trial.reports_lost == 0 {
            run.clusters
                .extend(trial.reports.iter().filter(|it| it.has_requests()).map(|it| it.details.clone()));
        }
        self.runs.push(run);
    }

    /// Counts a seed that had no effect. Any number of seeds can be idle, so their observations are not retained.
    pub(super) fn add_idle_seed(&mut self, trial: &Trial) {
        self.runs.push(ControlRun::new(trial));
    }

    /// Counts the control runs for each failed test, and compares the test with those that it passed.
    pub(super) fn apply_to(&self, verdict: &mut Verdict) {
        verdict.fails_without_faults = self.runs.iter().any(ControlRun::has_failed_without_faults);
        for failure in &mut verdict.failures {
            let test = failure.test.as_deref();
            let experiment = &mut failure.experiment;
            experiment.without_faults = Counts::default();
            experiment.has_own_replay = self.runs.iter().any(|run| run.has_faults_in(test));
            for run in self.runs.iter().filter(|run| !run.has_faults_in(test)) {
                let outcome = Outcome::of(&run.results, test);
                experiment.without_faults.record(outcome);
                if let Outcome::Failed(Some(error)) = outcome {
                    experiment.control_error.get_or_insert_with(|| error.clone());
                }
            }
            let passing = self
                .baseline
                .iter()
                .chain(&self.runs)
                .filter(|run| matches!(Outcome::of(&run.results, test), Outcome::Passed));
            let passing: Vec<_> =
                passing.map(|run| Observations::of(&run.clusters, failure.observed_test())).collect();
            failure.compare_with(&passing);
        }
        verdict.update_diagnosis();
    }
}

impl ControlRun {
    fn new(trial: &Trial) -> Self {
        Self {
            results: trial.results.clone(),
            clusters: Vec::new(),
            tests_with_faults: trial.injected_hits().filter_map(|hit| hit.test.clone()).collect(),
        }
    }

    fn has_faults_in(&self, test: Option<&str>) -> bool {
        test.is_some_and(|test| self.tests_with_faults.contains(test))
    }

    fn has_failed_without_faults(&self) -> bool {
        self.results.failed.iter().any(|test| !self.has_faults_in(test.name.as_deref()))
    }
}
