//! Tries the mutants that are still alive on one stage of jobs, such as the seeds of a simulator or a binary of tests.

use super::journal::{Journal, Outcome};
use crate::error::{Error, Result};
use crate::sweep::Job;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// A mutant gets so many runs in a stage, however long they take.
const RUNS_MIN: usize = 2;

/// What kind of job a stage has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Judge {
    Simulators,
    Tests,
}

/// What is known of one mutant.
#[derive(Clone, Debug, Default)]
pub(super) struct Fate {
    /// The job that failed with it.
    pub(super) killer: Option<(Judge, String)>,
    pub(super) seeds: Runs,
    pub(super) tests: Runs,
}

/// In how many jobs a mutant would make a difference, and how many of these ran with it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Runs {
    pub(super) differing: usize,
    pub(super) tried: usize,
}

#[derive(Debug)]
pub(super) struct Trial {
    pub(super) journal: Journal,
    /// By the number of the mutant.
    pub(super) fates: BTreeMap<usize, Fate>,
    /// How much time a mutant gets in a stage.
    pub(super) budget: Duration,
    pub(super) threads: usize,
}

impl Trial {
    pub(super) fn alive(&self) -> Vec<usize> {
        self.fates.iter().filter(|(_, fate)| fate.killer.is_none()).map(|(mutant, _)| *mutant).collect()
    }

    /// Runs every job without a mutant, and then each living mutant where it makes a difference.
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

    /// Runs a mutant until a job fails or its time is spent. Jobs in which it strikes most for their time come first.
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

/// The results of `work`, in the order of the items.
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

    /// A job in which these mutants make a difference, and which fails with one of them. It notes each of its runs.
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
