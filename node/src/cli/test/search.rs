//! Looks for a seed that makes the command fail, and then for the fewest of its troubles that do.

use super::trial::{Trial, Trials};
use super::verdict::Verdict;
use super::{CliError, TestArgs};
use highwater_cli_common::output::note;
use highwater_report::words::count;
use highwater_test::{Options, Trouble};
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

const TIMEOUT_BASE: Duration = Duration::from_secs(120);
const TIMEOUT_FACTOR: u32 = 10;
/// How often the result is replayed, to tell how well it repeats.
pub(super) const REPLAYS: u32 = 3;

pub(super) fn run(
    args: &TestArgs,
    trials: Trials<'_>,
    base: &Options,
    seeds: Range<u64>,
) -> Result<Verdict, CliError> {
    note("running the command without troubles first");
    let plain = trials.run(base)?;
    if !plain.has_passed() {
        note("the command fails without any trouble, so no seed is tried");
        return Verdict::of(args, &plain, "timeline");
    }
    if plain.timelines.is_empty() {
        return Err(CliError::new(
            "the command wrote and read no record, so seeds would test nothing\n  \
             its clients must take their address from KAFKA_BOOTSTRAP_SERVERS; a test runner must not cache results",
        ));
    }
    let usual = TIMEOUT_BASE + Duration::from_secs((plain.took * TIMEOUT_FACTOR).as_secs());
    let search = Search { args, base, trials: Trials { timeout: trials.timeout.or(Some(usual)), ..trials } };
    note(format!(
        "it passes in {:.1} s; trying {}",
        plain.took.as_secs_f32(),
        count(seeds.end - seeds.start, "seed", "seeds")
    ));
    match search.first_failure(&seeds)? {
        None => Ok(Verdict { passed: true, seeds_passed: seeds.end - seeds.start, ..Verdict::default() }),
        Some((seed, failure)) => {
            Ok(Verdict { seeds_passed: seed - seeds.start, ..search.explain(seed, failure)? })
        }
    }
}

struct Search<'a> {
    args: &'a TestArgs,
    base: &'a Options,
    trials: Trials<'a>,
}

impl Search<'_> {
    /// Seeds begin in order, and those under way are finished. So the result does not depend on the number of jobs.
    fn first_failure(&self, seeds: &Range<u64>) -> Result<Option<(u64, Trial)>, CliError> {
        let next = AtomicU64::new(seeds.start);
        let job = || {
            let mut own = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed))
                .take_while(|seed| *seed < seeds.end);
            let failure = own.find_map(|seed| Some((seed, self.try_seed(seed).transpose()?)));
            next.store(seeds.end, Ordering::Relaxed);
            failure
        };
        let first = thread::scope(|scope| {
            let jobs: Vec<_> = seeds.clone().take(self.args.jobs.get()).map(|_| scope.spawn(job)).collect();
            jobs.into_iter()
                .filter_map(|job| job.join().expect("a job does not panic"))
                .min_by_key(|(seed, _)| *seed)
        });
        first.map(|(seed, trial)| Ok((seed, trial?))).transpose()
    }

    /// Returns the run if it fails.
    fn try_seed(&self, seed: u64) -> Result<Option<Trial>, CliError> {
        let trial = self.trials.run(&Options { seed: Some(seed), ..self.base.clone() })?;
        tell(&format!("seed {seed}"), &trial);
        if !trial.has_passed() {
            return Ok(Some(trial));
        }
        if let Some(path) = Verdict::of(self.args, &trial, &format!("seed-{seed}"))?.timeline {
            note(format!("its timeline is {path}"));
        }
        Ok(None)
    }

    fn explain(&self, seed: u64, failure: Trial) -> Result<Verdict, CliError> {
        note(format!("looking for troubles of seed {seed} that the failure does not need"));
        let failure = self.shrink(failure)?;
        let troubles = failure.troubles();
        // A cluster that was killed with its test has not told its troubles.
        let replay = Options { seed: troubles.is_empty().then_some(seed), troubles, ..self.base.clone() };
        let mut replays_failed = 0;
        for _ in 0..REPLAYS {
            let again = self.trials.run(&replay)?;
            tell("a replay", &again);
            replays_failed += u32::from(!again.has_passed());
        }
        let name = format!("seed-{seed}");
        let verdict = Verdict::of(self.args, &failure, &name)?.with_replay(self.args, &replay, &name)?;
        Ok(Verdict { seed: Some(seed), replays_failed: Some(replays_failed), ..verdict })
    }

    /// Leaves out halves, then quarters, and at last single troubles.
    fn shrink(&self, mut failure: Trial) -> Result<Trial, CliError> {
        let (mut size, mut first) = (usize::MAX, 0);
        loop {
            let mut fewer = failure.troubles();
            if first >= fewer.len() {
                (size, first) = (size / 2, 0);
            }
            size = size.min(fewer.len() / 2);
            if size == 0 {
                return Ok(failure);
            }
            fewer.drain(first..fewer.len().min(first + size));
            let count = fewer.len();
            match self.fails_twice(fewer)?.filter(|trial| (1..=count).contains(&trial.troubles().len())) {
                Some(smaller) => failure = smaller,
                None => first += size,
            }
        }
    }

    /// One failure may be luck, and would leave a replay that seldom fails.
    fn fails_twice(&self, troubles: Vec<Trouble>) -> Result<Option<Trial>, CliError> {
        let options = Options { troubles, ..self.base.clone() };
        let fails = || {
            let trial = self.trials.run(&options)?;
            tell("a part", &trial);
            Ok(Some(trial).filter(|trial| !trial.has_passed()))
        };
        if fails()?.is_some() { fails() } else { Ok(None) }
    }
}

fn tell(what: &str, trial: &Trial) {
    let outcome = if trial.has_passed() { "passes" } else { "fails" };
    let troubles = count(trial.troubles().len() as u64, "trouble", "troubles");
    note(format!("{what} {outcome} with {troubles} ({:.1} s)", trial.took.as_secs_f32()));
}
