//! Runs the surviving mutants against one stage of jobs at a time. A stage is the seeds of one simulator or the
//! tests of one binary.

use super::journal::{Journal, Outcome};
use crate::error::{Error, Result};
use crate::sweep::Job;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// The minimum number of jobs that are tried for a mutant in one stage, even if they exceed the time budget.
const RUNS_MIN: usize = 2;

/// The kind of jobs that a stage uses to detect mutants: simulator seeds or ordinary tests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Judge {
    Simulators,
    Tests,
}

/// The results of one mutant over all stages so far.
#[derive(Clone, Debug, Default)]
pub(super) struct Fate {
    /// The kind and name of the job that failed with the mutant active, or `None` while the mutant survives.
    pub(super) killer: Option<(Judge, String)>,
    pub(super) seeds: Runs,
    pub(super) tests: Runs,
}

/// The number of jobs whose behaviour a mutant would change (`affected`), and the number of those jobs that ran
/// with the mutant active (`tried`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Runs {
    pub(super) differing: usize,
    pub(super) tried: usize,
}

/// The state of mutation testing across all stages.
#[derive(Debug)]
pub(super) struct Trial {
    pub(super) journal: Journal,
    /// The results so far, keyed by mutant number.
    pub(super) fates: BTreeMap<usize, Fate>,
    /// The run time that one mutant may use in one stage.
    pub(super) budget: Duration,
    pub(super) threads: usize,
}

impl Trial {
    pub(super) fn alive(&self) -> Vec<usize> {
        self.fates.iter().filter(|(_, fate)| fate.killer.is_none()).map(|(mutant, _)| *mutant).collect()
    }

    /// Runs every job with no mutant active, and then runs each surviving mutant in the jobs whose behaviour it
    /// would change.
    pub(super) fn stage(&mut self, name: &str, judge: Judge, jobs: &[Job]) -> Result<()> {
        let alive = self.alive();
        if alive.is_empty() || jobs.is_empty() {
            return Ok(());
        }
        eprintln!("{name}: {} runs without a mutant, then {} mutants", jobs.len(), alive.len());
        let unmutated = in_parallel(self.threads, jobs, |job| self.journal.record(job))?;
        let (sound, failing): (Vec<_>, Vec<_>) =
            jobs.iter().zip(&unmutated).partition(|(_, outcome)| outcome.has_passed);
        if sound.is_empty() {
            let output = "no run passes without a mutant; is `timeout` of coreutils installed?".to_owned();
            return Err(Error::Failed { program: name.to_owned(), output });
        }
        for (job, _) in failing {
            eprintln!("{} fails without a mutant, and is left out", job.name);
        }
        let results = in_parallel(self.threads, &alive, |mutant| self.hunt(*mutant, &sound))?;
        for (mutant, (runs, killer)) in alive.iter().zip(results) {
            let fate = self.fates.get_mut(mutant).expect("it was alive");
            let sum = if judge == Judge::Simulators { &mut fate.seeds } else { &mut fate.tests };
            sum.differing += runs.differing;
            sum.tried += runs.tried;
            fate.killer = killer.map(|job| (judge, job));
        }
        Ok(())
    }

    /// Runs jobs with `mutant` active until one fails or the time budget is spent. Jobs that hit the mutant
    /// most often relative to their run time go first.
    ///
    /// Returns the run counts, and the name of the job that failed, if any.
    fn hunt(&self, mutant: usize, jobs: &[(&Job, &Outcome)]) -> Result<(Runs, Option<String>)> {
        let mut differing: Vec<_> =
            jobs.iter().filter(|(_, run)| run.differences.contains_key(&mutant)).collect();
        differing.sort_by_key(|(_, run)| run.time / run.differences[&mutant].pow(2));
        let mut runs = Runs { differing: differing.len(), tried: 0 };
        let mut spent = Duration::ZERO;
        for (job, unmutated) in differing {
            if spent >= self.budget && runs.tried >= RUNS_MIN {
                break;
            }
            let outcome = self.journal.try_mutant(job, unmutated, mutant)?;
            runs.tried += 1;
            spent += outcome.time;
            if !outcome.has_passed {
                let how = if outcome.is_timed_out { ", which ran out of time" } else { "" };
                return Ok((runs, Some(format!("{}{how}", job.name))));
            }
        }
        Ok((runs, None))
    }
}

/// Applies `work` to all items on `threads` threads, and returns the results in the order of the items.
fn in_parallel<T: Sync, R: Send>(
    threads: usize,
    items: &[T],
    work: impl Fn(&T) -> Result<R> + Sync,
) -> Result<Vec<R>> {
    let next = AtomicUsize::new(0);
    let worker = || {
        let taken = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        taken.map_while(|index| Some((index, work(items.get(index)?)))).collect::<Vec<_>>()
    };
    let results: BTreeMap<_, _> = std::thread::scope(|scope| {
        let workers: Vec<_> = (0..threads).map(|_| scope.spawn(worker)).collect();
        workers.into_iter().flat_map(|worker| worker.join().expect("no worker panics")).collect()
    });
    results.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    /// Returns a shell job that reports hits for the mutants in `affected`, and fails when mutant `fails_with`
    /// is active. The job logs each of its runs to the file `runs`.
    fn job(folder: &Path, name: &str, differing: &str, fails_with: usize) -> Job {
        let script = format!(
            "echo {name}:$HIGHWATER_MUTANT >> runs; printf '%s\\n' {differing} >> ${{HIGHWATER_MUTANT_LOG:-/dev/null}}
             test \"$HIGHWATER_MUTANT\" != {fails_with}"
        );
        Job {
            name: name.to_owned(),
            program: "sh".into(),
            directory: folder.to_owned(),
            arguments: vec!["-c".to_owned(), script],
            variables: Vec::new(),
        }
    }

    fn fates(folder: &Path) -> BTreeMap<usize, Fate> {
        let mut trial = Trial {
            journal: Journal::open(&folder.join("journal")).expect("the folder is writable"),
            fates: (0..4).map(|mutant| (mutant, Fate::default())).collect(),
            budget: Duration::MAX,
            threads: 1,
        };
        trial.stage("seeds", Judge::Simulators, &[job(folder, "seed", "0 2", 0)]).expect("sh runs");
        trial.stage("tests", Judge::Tests, &[job(folder, "test", "0 1", 1)]).expect("sh runs");
        trial.fates
    }

    #[test]
    fn a_mutant_runs_only_where_it_differs_and_a_second_command_repeats_nothing() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        for _ in 0..2 {
            let fates = fates(folder.path());
            assert_eq!(fates[&0].killer, Some((Judge::Simulators, "seed".to_owned())));
            assert_eq!(fates[&1].killer, Some((Judge::Tests, "test".to_owned())));
            assert_eq!((&fates[&2].killer, fates[&2].seeds), (&None, Runs { differing: 1, tried: 1 }));
            assert_eq!((&fates[&3].killer, fates[&3].seeds), (&None, Runs::default()));
            let runs = std::fs::read_to_string(folder.path().join("runs")).expect("jobs have run");
            let expected = ["seed:", "seed:0", "seed:0", "seed:2", "test:", "test:1", "test:1"];
            assert_eq!(runs.lines().collect::<Vec<_>>(), expected);
        }
    }
}
