//! Runs the surviving mutants against one stage of jobs at a time. A stage is the seeds of one simulator or the
//! tests of one binary.
//!
//! Each job runs with all survivors active at once (group testing). Most such runs pass, so every mutant meets
//! every job for about the cost of one sweep. After a failure, a bisection finds the mutants that fail alone. One
//! mutant can hide another, so this method can miss a kill, but it never attributes a failure to the wrong mutant.

use super::journal::{JobResult, ResultJournal};
use crate::error::{Error, Result};
use crate::parallel::in_parallel;
use crate::sweep::TestJob;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

/// The timeout of a simulator seed or test that runs with no mutant active.
const UNMUTATED_TIME_MAX: Duration = Duration::from_secs(600);
/// During a bisection, the timeout of a seed or test is this multiple of its unmutated run time, plus
/// [`TIME_MARGIN`].
const SLOWDOWN_MAX: u32 = 5;
const TIME_MARGIN: Duration = Duration::from_secs(30);

/// The kind of jobs that are run to detect mutants: simulator seeds or ordinary tests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MutantDetector {
    Simulators,
    Tests,
}

/// The results of one mutant in all simulator seeds and tests that have run so far.
#[derive(Clone, Debug, Default)]
pub(super) struct MutantResult {
    /// The kind and name of the job that failed with only this mutant active, or `None` while it survives.
    pub(super) killed_by: Option<(MutantDetector, String)>,
    /// The number of seeds that passed although the mutant changed their execution.
    pub(super) passed_seeds: usize,
    /// The number of tests that passed although the mutant changed their execution.
    pub(super) passed_tests: usize,
}

/// The state of one mutation testing run, which tries the surviving mutants against each simulator and test
/// binary in turn.
#[derive(Debug)]
pub(super) struct MutationTrial {
    pub(super) journal: ResultJournal,
    /// The results so far of each mutant under test, keyed by the number that activates the mutant.
    pub(super) results: Mutex<BTreeMap<usize, MutantResult>>,
    /// The timeout of a job's first run, whose usual duration is still unknown. It kills no mutant, but starts
    /// the bisection.
    pub(super) first_run_time_max: Duration,
    pub(super) threads: usize,
}

impl MutationTrial {
    pub(super) fn results(&self) -> MutexGuard<'_, BTreeMap<usize, MutantResult>> {
        self.results.lock().expect("no thread panics while it records a result")
    }

    pub(super) fn surviving_mutants(&self) -> Vec<usize> {
        let results = self.results();
        results.iter().filter(|(_, result)| result.killed_by.is_none()).map(|(mutant, _)| *mutant).collect()
    }

    /// Tests each surviving mutant against all `jobs`, which are the seeds of one simulator or the tests of one
    /// binary. `detector` is their kind, and `name` labels them in messages.
    ///
    /// Jobs that fail without a mutant are left out, and it is an error if all do.
    pub(super) fn run_stage(&self, name: &str, detector: MutantDetector, jobs: &[TestJob]) -> Result<()> {
        let survivors = self.surviving_mutants();
        if survivors.is_empty() || jobs.is_empty() {
            return Ok(());
        }
        eprintln!("{name}: {} runs with {} mutants", jobs.len(), survivors.len());
        let usable = in_parallel(self.threads, jobs, |job| self.run_job(job, detector))?;
        if !usable.contains(&true) {
            let output = "no run passes without a mutant; is `timeout` of coreutils installed?".to_owned();
            return Err(Error::Failed { program: name.to_owned(), output });
        }
        Ok(())
    }

    /// Tests all survivors against `job`. Returns `false` if the job also fails without a mutant.
    fn run_job(&self, job: &TestJob, detector: MutantDetector) -> Result<bool> {
        let mut survivors = self.surviving_mutants();
        if survivors.is_empty() {
            return Ok(true);
        }
        // A single survivor skips the first run, whose timeout must not count as a kill.
        if survivors.len() > 1 {
            let combined = self.journal.run(job, &survivors, self.first_run_time_max)?;
            if combined.has_passed {
                self.record_pass(&survivors, &combined, detector);
                return Ok(true);
            }
        }
        let unmutated = self.journal.run(job, &[], UNMUTATED_TIME_MAX)?;
        if !unmutated.has_passed {
            eprintln!("{} fails without a mutant, and is left out", job.name);
            return Ok(false);
        }
        survivors.retain(|mutant| unmutated.reached.contains(mutant));
        self.bisect(job, detector, &survivors, unmutated.time * SLOWDOWN_MAX + TIME_MARGIN)?;
        Ok(true)
    }

    /// Runs `job` with each half of `suspects`, and divides a failing half until a single mutant fails.
    fn bisect(
        &self,
        job: &TestJob,
        detector: MutantDetector,
        suspects: &[usize],
        time_max: Duration,
    ) -> Result<()> {
        for half in <[_; 2]>::from(suspects.split_at(suspects.len() / 2)) {
            // Another thread may already have killed some of the suspects.
            let mut active = self.surviving_mutants();
            active.retain(|mutant| half.contains(mutant));
            if active.is_empty() {
                continue;
            }
            let outcome = self.journal.run(job, &active, time_max)?;
            if outcome.has_passed {
                self.record_pass(&active, &outcome, detector);
            } else if let [mutant] = active[..] {
                let suffix = if outcome.is_timed_out { ", which ran out of time" } else { "" };
                let killer = (detector, format!("{}{suffix}", job.name));
                self.results().entry(mutant).or_default().killed_by.get_or_insert(killer);
            } else {
                self.bisect(job, detector, &active, time_max)?;
            }
        }
        Ok(())
    }

    fn record_pass(&self, active: &[usize], outcome: &JobResult, detector: MutantDetector) {
        let mut results = self.results();
        for mutant in active.iter().filter(|mutant| outcome.reached.contains(mutant)) {
            let result = results.entry(*mutant).or_default();
            match detector {
                MutantDetector::Simulators => result.passed_seeds += 1,
                MutantDetector::Tests => result.passed_tests += 1,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::MutantDetector::{Simulators, Tests};
    use super::*;
    use std::path::Path;

    /// Returns a shell script that imitates a test, and logs each of its runs to the file `runs` in `folder`. It
    /// reaches the mutants in `reached`, a space-separated list of numbers. It fails if the list of active
    /// mutants matches the shell pattern `fails_with`.
    fn job(folder: &Path, name: &str, reached: &str, fails_with: &str) -> TestJob {
        let script = format!(
            "echo {name}:$HIGHWATER_MUTANT >> runs; printf '%s\\n' {reached} >> $HIGHWATER_MUTANT_LOG
             case $HIGHWATER_MUTANT in {fails_with}) exit 1;; esac"
        );
        TestJob {
            name: name.to_owned(),
            program: "sh".into(),
            directory: folder.to_owned(),
            arguments: vec!["-c".to_owned(), script],
            env_vars: Vec::new(),
            has_known_failure: false,
        }
    }

    /// Returns a trial of the mutants 0 to 3, whose journal is in `folder`.
    fn trial(folder: &Path) -> MutationTrial {
        MutationTrial {
            journal: ResultJournal::open(&folder.join("journal")).expect("the folder is writable"),
            results: Mutex::new((0..4).map(|mutant| (mutant, MutantResult::default())).collect()),
            first_run_time_max: UNMUTATED_TIME_MAX,
            threads: 1,
        }
    }

    #[test]
    fn only_a_failed_job_is_bisected_and_a_rerun_uses_the_journal() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let folder = folder.path();
        for _ in 0..2 {
            let trial = trial(folder);
            let seeds = [job(folder, "a", "0 2", "*0*"), job(folder, "b", "0 2", "*0*")];
            trial.run_stage("seeds", Simulators, &seeds).expect("sh runs");
            trial.run_stage("tests", Tests, &[job(folder, "c", "0 1", "*1*")]).expect("sh runs");

            let results = trial.results();
            assert_eq!(results[&0].killed_by, Some((Simulators, "a".to_owned())));
            assert_eq!(results[&1].killed_by, Some((Tests, "c".to_owned())));
            assert_eq!((&results[&2].killed_by, results[&2].passed_seeds), (&None, 2));
            assert_eq!((&results[&3].killed_by, results[&3].passed_seeds), (&None, 0));
            let runs = std::fs::read_to_string(folder.join("runs")).expect("jobs have run");
            let expected = ["a:0,1,2,3", "a:", "a:0", "a:0", "a:2", "b:1,2,3", "c:1,2,3", "c:", "c:1", "c:1"];
            assert_eq!(runs.lines().collect::<Vec<_>>(), expected);
        }
    }

    #[test]
    fn job_kills_exactly_the_mutants_that_fail_alone() {
        for (fails_with, survivors) in [("*0*|*3*", vec![1, 2]), ("*0,1*", vec![0, 1, 2, 3])] {
            let folder = tempfile::tempdir().expect("a temporary folder");
            let trial = trial(folder.path());
            let seeds = [job(folder.path(), "a", "0 1 2 3", fails_with)];
            trial.run_stage("seeds", Simulators, &seeds).expect("sh runs");
            assert_eq!(trial.surviving_mutants(), survivors, "{fails_with}");
        }
    }

    #[test]
    fn job_that_always_fails_kills_no_mutant() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let trial = trial(folder.path());
        let outcome = trial.run_stage("seeds", Simulators, &[job(folder.path(), "a", "0 1", "*")]);
        assert!(matches!(outcome, Err(Error::Failed { .. })), "{outcome:?}");
        assert_eq!(trial.surviving_mutants(), [0, 1, 2, 3]);
    }
}
