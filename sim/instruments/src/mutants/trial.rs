//! Runs the surviving mutants against one stage of jobs at a time. A stage is the seeds of one simulator or the
//! tests of one binary.

use super::journal::{JobResult, ResultJournal};
use crate::error::{Error, Result};
use crate::parallel::in_parallel;
use crate::sweep::TestJob;
use std::collections::BTreeMap;
use std::time::Duration;

/// The minimum number of runs of a surviving mutant per simulator or test binary, even if they exceed the time
/// budget. There are fewer only if the mutant affects fewer seeds or tests.
const RUNS_MIN: usize = 2;

/// The kind of jobs that are run to detect mutants: simulator seeds or ordinary tests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MutantDetector {
    Simulators,
    Tests,
}

/// The results of one mutant in all simulator seeds and tests that have run so far.
#[derive(Clone, Debug, Default)]
pub(super) struct MutantResult {
    /// The kind and name of the job that failed with the mutant active, or `None` while the mutant survives.
    pub(super) killed_by: Option<(MutantDetector, String)>,
    pub(super) seeds: RunCounts,
    pub(super) tests: RunCounts,
}

/// The number of seeds or tests whose behaviour a mutant would change (`affected`), and the number of those
/// that ran with the mutant active (`tried`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct RunCounts {
    pub(super) affected: usize,
    pub(super) tried: usize,
}

/// The state of one mutation testing run, which tries the surviving mutants against each simulator and test
/// binary in turn.
#[derive(Debug)]
pub(super) struct MutationTrial {
    pub(super) journal: ResultJournal,
    /// The results so far of each mutant under test, keyed by the number that activates the mutant.
    pub(super) results: BTreeMap<usize, MutantResult>,
    /// The run time after which a mutant gets no further runs in one simulator or test binary, provided that it
    /// has had `RUNS_MIN` runs.
    pub(super) budget: Duration,
    pub(super) threads: usize,
}

impl MutationTrial {
    pub(super) fn surviving_mutants(&self) -> Vec<usize> {
        self.results
            .iter()
            .filter(|(_, result)| result.killed_by.is_none())
            .map(|(mutant, _)| *mutant)
            .collect()
    }

    /// Tests each mutant (injected bug) that is still undetected against `jobs`, and updates `results`. The
    /// jobs are the seeds of one simulator or the tests of one binary. `detector` is their kind, and `name`
    /// labels them in messages.
    ///
    /// First runs every job with no mutant active, to learn which mutants would change its behaviour. Jobs that
    /// fail in that run are left out, and it is an error if all fail. Then runs each mutant in the jobs that it
    /// would change, until one fails or the time budget is spent.
    pub(super) fn run_stage(&mut self, name: &str, detector: MutantDetector, jobs: &[TestJob]) -> Result<()> {
        let survivors = self.surviving_mutants();
        if survivors.is_empty() || jobs.is_empty() {
            return Ok(());
        }
        eprintln!("{name}: {} runs without a mutant, then {} mutants", jobs.len(), survivors.len());
        let unmutated = in_parallel(self.threads, jobs, |job| self.journal.run_unmutated(job))?;
        let (passing, failing): (Vec<_>, Vec<_>) =
            jobs.iter().zip(&unmutated).partition(|(_, outcome)| outcome.has_passed);
        if passing.is_empty() {
            let output = "no run passes without a mutant; is `timeout` of coreutils installed?".to_owned();
            return Err(Error::Failed { program: name.to_owned(), output });
        }
        for (job, _) in failing {
            eprintln!("{} fails without a mutant, and is left out", job.name);
        }
        let stage_results =
            in_parallel(self.threads, &survivors, |mutant| self.try_to_kill(*mutant, &passing))?;
        for (mutant, (runs, killed_by)) in survivors.iter().zip(stage_results) {
            let result = self.results.get_mut(mutant).expect("every surviving mutant has a result");
            let counts =
                if detector == MutantDetector::Simulators { &mut result.seeds } else { &mut result.tests };
            counts.affected += runs.affected;
            counts.tried += runs.tried;
            result.killed_by = killed_by.map(|job| (detector, job));
        }
        Ok(())
    }

    /// Tries to detect `mutant` by running, with it active, those `jobs` whose behaviour it would change. Each
    /// job comes with the result of its run without a mutant. Stops when a job fails, or when the time budget
    /// is spent and `RUNS_MIN` jobs have run. Jobs that the mutant changes most often relative to their run
    /// time go first.
    ///
    /// Returns how many jobs the mutant would change and how many of them ran, and the name of the job that
    /// failed, if any.
    fn try_to_kill(
        &self,
        mutant: usize,
        jobs: &[(&TestJob, &JobResult)],
    ) -> Result<(RunCounts, Option<String>)> {
        let mut affected: Vec<_> =
            jobs.iter().filter(|(_, run)| run.differences.contains_key(&mutant)).collect();
        affected.sort_by_key(|(_, run)| run.time / run.differences[&mutant].pow(2));
        let mut runs = RunCounts { affected: affected.len(), tried: 0 };
        let mut spent = Duration::ZERO;
        for (job, unmutated) in affected {
            if spent >= self.budget && runs.tried >= RUNS_MIN {
                break;
            }
            let outcome = self.journal.run_with_mutant(job, unmutated, mutant)?;
            runs.tried += 1;
            spent += outcome.time;
            if !outcome.has_passed {
                let suffix = if outcome.is_timed_out { ", which ran out of time" } else { "" };
                return Ok((runs, Some(format!("{}{suffix}", job.name))));
            }
        }
        Ok((runs, None))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    /// Returns a shell script that imitates a test. It reports that the mutants in `affected`, a
    /// space-separated list of numbers, would change its behaviour. It fails when mutant `fails_with` is
    /// active, and logs each of its runs to the file `runs` in `folder`.
    fn job(folder: &Path, name: &str, affected: &str, fails_with: usize) -> TestJob {
        let script = format!(
            "echo {name}:$HIGHWATER_MUTANT >> runs; printf '%s\\n' {affected} >> ${{HIGHWATER_MUTANT_LOG:-/dev/null}}
             test \"$HIGHWATER_MUTANT\" != {fails_with}"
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

    fn run_trial(folder: &Path) -> BTreeMap<usize, MutantResult> {
        let mut trial = MutationTrial {
            journal: ResultJournal::open(&folder.join("journal")).expect("the folder is writable"),
            results: (0..4).map(|mutant| (mutant, MutantResult::default())).collect(),
            budget: Duration::MAX,
            threads: 1,
        };
        trial
            .run_stage("seeds", MutantDetector::Simulators, &[job(folder, "seed", "0 2", 0)])
            .expect("sh runs");
        trial.run_stage("tests", MutantDetector::Tests, &[job(folder, "test", "0 1", 1)]).expect("sh runs");
        trial.results
    }

    #[test]
    fn mutant_runs_only_in_affected_jobs_and_a_rerun_uses_the_journal() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        for _ in 0..2 {
            let results = run_trial(folder.path());
            assert_eq!(results[&0].killed_by, Some((MutantDetector::Simulators, "seed".to_owned())));
            assert_eq!(results[&1].killed_by, Some((MutantDetector::Tests, "test".to_owned())));
            assert_eq!(
                (&results[&2].killed_by, results[&2].seeds),
                (&None, RunCounts { affected: 1, tried: 1 })
            );
            assert_eq!((&results[&3].killed_by, results[&3].seeds), (&None, RunCounts::default()));
            let runs = std::fs::read_to_string(folder.path().join("runs")).expect("jobs have run");
            let expected = ["seed:", "seed:0", "seed:0", "seed:2", "test:", "test:1", "test:1"];
            assert_eq!(runs.lines().collect::<Vec<_>>(), expected);
        }
    }
}
