//! A sweep: learns what the command does without faults, and then looks for seeds that make it fail.

use super::CliError;
use super::junit::Case;
use super::shrink::{REPLAYS, Shrinker, report_trial};
use super::tally::Tally;
use super::trial::{Trial, Trials};
use super::values::Limit;
use super::verdict::Verdict;
use highwater_command_support::output::note;
use highwater_core::sorted::SortedSet;
use highwater_core::sync::Mutex;
use highwater_operations::words::count;
use highwater_test::sweep::Survey;
use highwater_test::{Fault, FaultEffect, Options, Setup};
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

const LIMIT_BASE: Duration = Duration::from_secs(120);
const LIMIT_FACTOR: u32 = 10;
/// The maximum number of failures to examine in search of one that every replay reproduces.
const FAILURES_MAX: u32 = 3;

pub(super) fn run(trials: Trials<'_>, base: &Setup, seeds: Range<u64>) -> Result<Verdict, CliError> {
    let args = trials.args;
    note("running the command without faults to learn what it does, and then again to see what is random");
    let baseline = match run_without_faults(trials, base)? {
        Ok(baseline) => baseline,
        Err(failure) => {
            note("the command fails without any fault, so no seed is tried");
            let mut verdict = Verdict::of(args, &failure, None, "timeline")?;
            verdict.cases = vec![Case::of("without faults", &verdict, failure.took)];
            return Ok(verdict);
        }
    };
    let mut survey = Survey::of(&baseline[0].reports, &baseline[1].reports);
    let misses_services = args.aims_at_services() && !base.only.is_empty() && !survey.has_service();
    if misses_services {
        note("no request is known to come from a service, so faults hit all clients");
        let mut for_all = base.clone();
        for_all.only.clear();
        return run(trials, &for_all, seeds);
    }
    if args.beyond_client_limits {
        survey.forget_client_limits();
    }
    let unmet = baseline[0].unmet_of_tests();
    check_and_warn(trials, &baseline[0], &survey)?;
    let took = baseline[0].took.max(baseline[1].took);
    drop(baseline);
    note(format!(
        "it passes in {:.1} s; trying {}",
        took.as_secs_f32(),
        count(seeds.end - seeds.start, "seed", "seeds")
    ));
    let usual = Limit::Of(LIMIT_BASE + Duration::from_secs((took * LIMIT_FACTOR).as_secs()));
    let trials = Trials { limit: args.timeout.unwrap_or(usual), ..trials };
    let mut without = args.without.clone();
    if base.sets_default_partitions() {
        without.push(FaultEffect::MorePartitions.name().to_owned());
    }
    let sweep = Sweep { trials, base, survey: &survey, without: &without };
    let verdict = sweep.conclude(sweep.search(seeds)?);
    Ok(Verdict { unmet, ..verdict })
}

/// The inner error is a failed run. The runs are sequential, since the first may build the tests.
fn run_without_faults(trials: Trials<'_>, base: &Setup) -> Result<Result<[Trial; 2], Trial>, CliError> {
    let first = trials.run(base)?;
    if !first.has_passed() {
        return Ok(Err(first));
    }
    let second = trials.run(base)?;
    if !second.has_passed() {
        note(
            "the first run has passed: the command is flaky, or leaves something behind that its next run finds",
        );
        return Ok(Err(second));
    }
    Ok(Ok([first, second]))
}

/// Reports conditions under which the sweep would test less than its user expects.
fn check_and_warn(trials: Trials<'_>, baseline: &Trial, survey: &Survey) -> Result<(), CliError> {
    if baseline.shown_reports().is_empty() {
        return Err(CliError::new(
            "the command wrote and read no record, so seeds would test nothing\n  \
             its clients must take their address from KAFKA_BOOTSTRAP_SERVERS, or from a variable that --env names, or use --port;\n  \
             a test runner must not cache results",
        ));
    }
    let has_selectors = !trials.args.spare.is_empty() || !trials.args.only.is_empty();
    if has_selectors && survey.is_empty() {
        return Err(CliError::new(
            "--spare and --only leave no request, so seeds would test nothing\n  \
             a run with --timeline shows the names of the clients, topics and groups",
        ));
    }
    for selector in trials.args.spare.iter().chain(&trials.args.only) {
        if !baseline.reports.iter().any(|report| report.has_match(selector)) {
            note(format!("{selector} matches no request; a run with --timeline shows the names"));
        }
    }
    for fault in baseline.unmet_of_tests() {
        note(fault.as_unmet());
    }
    if trials.args.aims_at_services() && !survey.has_service() {
        note(
            "no service used the address in its KAFKA_BOOTSTRAP_SERVERS or --env variables, so no fault can kill one",
        );
    }
    if survey.lacks_commits() {
        note(
            "seeds find no commit to hit, so early commits may go unnoticed; if commits are automatic, lower auto.commit.interval.ms",
        );
    }
    if survey.has_client_limits() {
        note(
            "seeds leave out faults that a client library of this run does not survive; --beyond-client-limits adds them",
        );
    }
    if survey.have_tests_overlapped {
        note(
            "tests share the cluster at the same time, so faults are spread over the run and not over its tests",
        );
    }
    if survey.is_incomplete {
        note(
            "the run has more tests, topics or groups than a cluster counts, so the last ones get no faults",
        );
    }
    Ok(())
}

struct Sweep<'a> {
    trials: Trials<'a>,
    base: &'a Setup,
    survey: &'a Survey,
    without: &'a [String],
}

/// The result of one seed. The `Trial` itself is too large to retain.
struct Outcome {
    seed: u64,
    took: Duration,
    met: Vec<Fault>,
    verdict: Verdict,
}

impl Sweep<'_> {
    /// Tries seeds and shrinks their failures, until one reproduces reliably.
    fn search(&self, mut seeds: Range<u64>) -> Result<Vec<Outcome>, CliError> {
        let (args, mut outcomes) = (self.trials.args, Vec::new());
        for attempt in 1..=FAILURES_MAX {
            let mut tried = self.try_seeds(&seeds)?;
            if !args.no_shrink {
                self.trials.unless_interrupted(self.explain(&mut tried))?;
            }
            let Some(last) = tried.last() else { break };
            let repeats_badly = last.verdict.replays_failed.is_some_and(|failed| failed < REPLAYS);
            seeds.start = last.seed + 1;
            outcomes.append(&mut tried);
            if !repeats_badly || seeds.is_empty() || self.trials.is_interrupted() || attempt == FAILURES_MAX {
                break;
            }
            note("some replays pass; trying further seeds for a failure that repeats better");
        }
        Ok(outcomes)
    }

    /// Shrinking takes many runs, so it is done once for each cause in each set of failing tests.
    fn explain(&self, outcomes: &mut [Outcome]) -> Result<(), CliError> {
        let mut explained = SortedSet::new();
        for Outcome { seed, verdict, .. } in outcomes {
            let cause = verdict.diagnosis.as_ref().map(|it| it.cause);
            if !verdict.passed && explained.insert((cause, verdict.failed_tests.clone())) {
                self.shrinker(*seed).explain(verdict)?;
            }
        }
        Ok(())
    }

    /// Seeds start in order, and running ones always finish, so the result does not depend on the number of jobs.
    fn try_seeds(&self, seeds: &Range<u64>) -> Result<Vec<Outcome>, CliError> {
        let (args, next, outcomes) = (self.trials.args, AtomicU64::new(seeds.start), Mutex::new(Vec::new()));
        let job = || {
            loop {
                let seed = next.fetch_add(1, Ordering::Relaxed);
                if seed >= seeds.end {
                    return Ok::<_, CliError>(());
                }
                let outcome = self.try_seed(seed);
                if !outcome.as_ref().is_ok_and(|it| it.verdict.passed || args.keep_going) {
                    next.store(seeds.end, Ordering::Relaxed);
                }
                outcomes.lock().push(outcome?);
            }
        };
        thread::scope(|scope| {
            let jobs: Vec<_> = seeds.clone().take(args.jobs()).map(|_| scope.spawn(job)).collect();
            jobs.into_iter()
                .try_for_each(|job| self.trials.unless_interrupted(job.join().expect("a job does not panic")))
        })?;
        let mut outcomes = std::mem::take(&mut *outcomes.lock());
        outcomes.sort_by_key(|outcome| outcome.seed);
        if let Some(first) = outcomes.iter().position(|it| !it.verdict.passed).filter(|_| !args.keep_going) {
            if outcomes.len() > first + 1 {
                note(format!(
                    "the results end at seed {}; --keep-going counts later seeds, too",
                    outcomes[first].seed
                ));
            }
            outcomes.truncate(first + 1);
        }
        Ok(outcomes)
    }

    fn try_seed(&self, seed: u64) -> Result<Outcome, CliError> {
        let mut setup = self.base.clone();
        setup.troubles = self.survey.draw(seed, self.without);
        let older = Options { seed: Some(seed), ..self.base.nearest_options() };
        let mut trial = self.trials.run_with(&setup, &older)?;
        let has_missed = trial.has_passed() && trial.all_faults().is_empty();
        if has_missed && setup.troubles.iter().any(|fault| fault.nth > 1) {
            // This run batched its records into fewer requests than the baseline. Target the first, which always
            // exists.
            setup.troubles.iter_mut().for_each(|fault| fault.nth = 1);
            trial = self.trials.run_with(&setup, &older)?;
        }
        report_trial(&format!("seed {seed}"), &trial);
        let verdict = if trial.has_passed() {
            Verdict::of(self.trials.args, &trial, Some(seed), &format!("seed-{seed}"))?
        } else {
            // Save immediately, so that Ctrl-C loses nothing.
            self.shrinker(seed).save(&trial, &setup.troubles)?
        };
        if let Some(path) = verdict.replay.as_ref().or(verdict.timeline.as_ref()) {
            note(format!("it is saved as {path}"));
        }
        Ok(Outcome { seed, took: trial.took, met: trial.all_faults(), verdict })
    }

    const fn shrinker(&self, seed: u64) -> Shrinker<'_> {
        Shrinker { trials: self.trials, base: self.base, seed }
    }

    fn conclude(&self, outcomes: Vec<Outcome>) -> Verdict {
        let tally = Tally::of(self.survey, outcomes.iter().flat_map(|outcome| &outcome.met));
        let (mut seeds_passed, mut seeds_without_trouble) = (0, Vec::new());
        let (mut failures, mut cases) = (Vec::new(), Vec::new());
        for Outcome { seed, took, met, verdict } in outcomes {
            let name = format!("seed {seed}");
            if verdict.passed && met.is_empty() {
                seeds_without_trouble.push(seed);
                cases.push(Case::skipped(&name, "no fault happened", took));
                continue;
            }
            cases.push(Case::of(&name, &verdict, took));
            if verdict.passed { seeds_passed += 1 } else { failures.push(verdict) }
        }
        // The most reproducible failure comes first. Ties stay in the order of their seeds.
        failures.sort_by_key(|failure: &Verdict| std::cmp::Reverse(failure.replays_failed));
        let mut failures = failures.into_iter();
        let first = failures.next().unwrap_or(Verdict { passed: seeds_passed > 0, ..Verdict::default() });
        let more_failures = failures.collect();
        Verdict { seeds_passed, seeds_without_trouble, tried: Some(tally), more_failures, cases, ..first }
    }
}
