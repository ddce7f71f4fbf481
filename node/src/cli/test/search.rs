//! A sweep: learns what the command does without faults, and then looks for seeds that make it fail.

use super::CliError;
use super::artifacts::back_up_replay;
use super::coverage::FaultCoverage;
use super::experiment::{Controls, REPETITIONS};
use super::junit::Case;
use super::marks::{NOT_PASSED, UnpassedTests, UsualOutcomes};
use super::shrink::Shrinker;
use super::summary::{GroupKey, Summary};
use super::trial::{Runner, Trial, deduplicate};
use super::values::Timeout;
use super::verdict::Verdict;
use highwater_command_support::output::note;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_operations::words::{count, plain};
use highwater_test::sweep::{Survey, has_exercised_faults};
use highwater_test::{Fault, FaultEffect, Options, Setup};
use parking_lot::Mutex;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

const TIMEOUT_BASE: Duration = Duration::from_secs(120);
const TIMEOUT_FACTOR: u32 = 10;
/// The maximum number of failures to examine in search of one that every replay reproduces.
const FAILURES_MAX: u32 = 3;

pub(super) fn run(runner: Runner<'_>, base: &Setup, seeds: Range<u64>) -> Result<Verdict, CliError> {
    let args = runner.args;
    note("running the command twice without faults, to learn which requests it sends");
    // The runs are sequential, since the first may build the tests.
    let mut baseline = Vec::new();
    for index in 0..2 {
        baseline.push(runner.run(base)?);
        if !baseline[index].has_passed() {
            return report_failed_baseline(runner, &baseline);
        }
    }
    let mut survey = Survey::of(&baseline[0].reports, &baseline[1].reports);
    check_baseline(&baseline, &survey)?;
    let misses_services = args.should_target_services() && !base.only.is_empty() && !survey.has_service();
    if misses_services {
        note("no request is known to come from a service, so faults hit all clients");
        let mut for_all = base.clone();
        for_all.only.clear();
        return run(runner, &for_all, seeds);
    }
    if args.beyond_client_limits {
        survey.forget_client_limits();
    }
    let unfired_faults = baseline[0].unfired_faults.clone();
    check_survey(runner, &baseline[0], &survey)?;
    warn_about_gaps(runner, &baseline[0], &survey);
    let duration = baseline[0].duration.max(baseline[1].duration);
    let controls = Mutex::new(Controls::with_baseline(&baseline));
    let expected_failures = &controls.lock().expected_failures.clone();
    let usual = UsualOutcomes::of(&baseline);
    usual.warn_about_failures();
    drop(baseline);
    note(format!(
        "it passes in {:.1} s; trying {}",
        duration.as_secs_f32(),
        count(seeds.end - seeds.start, "seed", "seeds")
    ));
    let default_timeout =
        Timeout::After(TIMEOUT_BASE + Duration::from_secs((duration * TIMEOUT_FACTOR).as_secs()));
    let runner = Runner { timeout: args.timeout.unwrap_or(default_timeout), expected_failures, ..runner };
    let mut without = args.without.clone();
    if base.sets_default_partitions() {
        without.push(FaultEffect::MorePartitions.name().to_owned());
    }
    let sweep = Sweep { runner, base, survey: &survey, without: &without, usual, controls };
    let verdict = sweep.conclude(sweep.search(seeds)?);
    Ok(Verdict { unfired_faults, ..verdict })
}

fn report_failed_baseline(runner: Runner<'_>, baseline: &[Trial]) -> Result<Verdict, CliError> {
    note("the command fails before the first seed, so no seed is tried");
    let failed = baseline.last().expect("the last run has failed");
    let mut controls = Controls::default();
    baseline.iter().for_each(|trial| controls.add(trial));
    let mut verdict = Verdict::new(failed, None);
    controls.apply_to(&mut verdict);
    verdict.save_run(runner.args, failed)?;
    verdict.cases = vec![Case::new("without faults", &verdict, failed.duration)];
    Ok(verdict)
}

/// Fails if the baseline exits with code 0 although its service does not start, or none of its tests passes.
fn check_baseline(baseline: &[Trial], survey: &Survey) -> Result<(), CliError> {
    if !survey.has_service()
        && let Some(failure) = baseline.iter().find_map(|trial| trial.service_failure.as_ref())
    {
        return Err(CliError::new(format!(
            "{failure}, so seeds would not test it\n  a run without --seeds shows its output"
        )));
    }
    let Some(tests) = baseline.iter().find_map(UnpassedTests::if_none_passed) else { return Ok(()) };
    Err(CliError::new(format!(
        "no test passes without faults: {}\n  {NOT_PASSED}",
        plain(&tests.to_string())
    )))
}

/// Fails if the baseline has no request that a seed can hit.
fn check_survey(runner: Runner<'_>, baseline: &Trial, survey: &Survey) -> Result<(), CliError> {
    if !survey.is_empty() {
        return Ok(());
    }
    let reports = baseline.relevant_reports();
    let (problem, advice) = if baseline.reports_lost > 0 {
        (
            "a cluster ended without reporting its requests",
            "close each cluster before the tests exit; Rust never drops a cluster in a static",
        )
    } else if reports.is_empty() {
        (
            "the cluster received no write, read or group request",
            "its clients must take their address from KAFKA_BOOTSTRAP_SERVERS, or from a variable that --env names, \
             or use --port;\n  \
             a test runner must not cache results",
        )
    } else if !runner.args.spare.is_empty() || !runner.args.only.is_empty() {
        (
            "--spare and --only leave no request",
            "a run with --timeline shows the names of the clients, topics and groups",
        )
    } else if reports.iter().any(|report| !report.details.has_observations()) {
        // Clusters of release 547a25a contribute nothing to the survey, and draw their own faults.
        return Ok(());
    } else {
        (
            "the command sent no request that a fault may hit",
            "the code under test must not use the fault-free address, be spared, or run only after end_faults",
        )
    };
    Err(CliError::new(format!("{problem}, so seeds would test nothing\n  {advice}")))
}

/// Reports conditions under which the sweep tests less than its user expects.
fn warn_about_gaps(runner: Runner<'_>, baseline: &Trial, survey: &Survey) {
    for selector in runner.args.spare.iter().chain(&runner.args.only) {
        if !baseline.reports.iter().any(|report| report.has_match(selector)) {
            note(format!("{selector} matches no request; a run with --timeline shows the names"));
        }
    }
    for fault in &baseline.unfired_faults {
        note(fault.unfired_warning());
    }
    if runner.args.should_target_services() && !survey.has_service() {
        note(
            "no service used the address in its KAFKA_BOOTSTRAP_SERVERS or --env variables, so no fault can kill one",
        );
    }
    if survey.lacks_commits() {
        note(
            "seeds find no commit to hit, so early commits may go unnoticed; \
             if commits are automatic, lower auto.commit.interval.ms",
        );
    }
    survey.omissions().into_iter().for_each(note);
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
}

struct Sweep<'a> {
    runner: Runner<'a>,
    base: &'a Setup,
    survey: &'a Survey,
    without: &'a [String],
    usual: UsualOutcomes,
    controls: Mutex<Controls>,
}

/// The result of one seed. The `Trial` itself is too large to retain.
struct SeedResult {
    seed: u64,
    duration: Duration,
    fired: Vec<Fault>,
    /// The tests that this seed skipped, and the baseline did not.
    skipped: Vec<String>,
    verdict: Verdict,
}

impl Sweep<'_> {
    /// Tries seeds and shrinks their failures, until one reproduces reliably.
    fn search(&self, mut seeds: Range<u64>) -> Result<Vec<SeedResult>, CliError> {
        let mut results = Vec::new();
        for attempt in 1..=FAILURES_MAX {
            let mut tried = self.try_seeds(&seeds)?;
            if tried.iter().any(|result| !result.verdict.passed) {
                self.runner.unless_interrupted(self.run_experiment(&mut tried))?;
            }
            let Some(last) = tried.last() else { break };
            let is_unreliable = last.verdict.replays_failed.is_some_and(|failed| failed < REPETITIONS);
            seeds.start = last.seed + 1;
            results.append(&mut tried);
            if !is_unreliable || seeds.is_empty() || self.runner.is_interrupted() || attempt == FAILURES_MAX {
                break;
            }
            note("some replays pass; trying further seeds for a more reliable failure");
        }
        for result in results.iter_mut().filter(|result| !result.verdict.passed) {
            self.controls.lock().apply_to(&mut result.verdict);
            result.verdict.finish_timeline(self.runner.args)?;
        }
        Ok(results)
    }

    /// Runs the controls, and shrinks and replays the first seed with each distinct failure.
    ///
    /// The early controls avoid shrinking a broken test. The last one detects state that the replays left behind.
    fn run_experiment(&self, results: &mut [SeedResult]) -> Result<(), CliError> {
        let mut controls = self.controls.lock();
        controls.run(self.runner, self.base, REPETITIONS - 1)?;
        let mut examined = SortedSet::new();
        for SeedResult { seed, verdict, .. } in results {
            if self.runner.args.no_shrink || verdict.passed || verdict.faults.is_empty() {
                continue;
            }
            controls.apply_to(verdict);
            if !distinct_failures(verdict).is_subset(&examined) {
                let shrinker = self.shrinker(*seed, &controls);
                shrinker.shrink(verdict)?;
                // Shrinking can remove rows, so record the groups under which the summary lists this seed.
                examined.extend(distinct_failures(verdict));
                shrinker.replay(verdict)?;
            }
        }
        controls.run(self.runner, self.base, 1)
    }

    /// Seeds start in order, and running ones always finish, so the result does not depend on the number of jobs.
    fn try_seeds(&self, seeds: &Range<u64>) -> Result<Vec<SeedResult>, CliError> {
        let args = self.runner.args;
        let next = AtomicU64::new(seeds.start);
        let results = Mutex::new(Vec::new());
        let job = || {
            loop {
                let seed = next.fetch_add(1, Ordering::Relaxed);
                if seed >= seeds.end {
                    return Ok::<_, CliError>(());
                }
                let result = self.try_seed(seed);
                if !result.as_ref().is_ok_and(|it| it.verdict.passed || args.keep_going) {
                    next.store(seeds.end, Ordering::Relaxed);
                }
                results.lock().push(result?);
            }
        };
        thread::scope(|scope| {
            let jobs: Vec<_> = seeds.clone().take(args.jobs()).map(|_| scope.spawn(job)).collect();
            jobs.into_iter()
                .try_for_each(|job| self.runner.unless_interrupted(job.join().expect("a job does not panic")))
        })?;
        let mut results = std::mem::take(&mut *results.lock());
        results.sort_by_key(|result| result.seed);
        if !args.keep_going
            && let Some(first) = results.iter().position(|it| !it.verdict.passed)
        {
            if results.len() > first + 1 {
                note(format!(
                    "the results end at seed {}; --keep-going counts later seeds, too",
                    results[first].seed
                ));
            }
            results.truncate(first + 1);
        }
        Ok(results)
    }

    fn try_seed(&self, seed: u64) -> Result<SeedResult, CliError> {
        let mut setup = self.base.clone();
        setup.troubles = self.survey.draw(seed, self.without);
        let legacy_options = Options { seed: Some(seed), ..self.base.nearest_options() };
        let mut trial = self.run_seed(&setup, &legacy_options)?;
        let has_missed = trial.has_passed()
            && !trial.has_exercised_faults()
            && !self.usual.regressions_in(&trial).has_failure();
        if has_missed && setup.troubles.iter().any(|fault| fault.nth > 1) {
            // This run batched its records into fewer requests than the baseline. Target the first, which always
            // exists.
            setup.troubles.iter_mut().for_each(|fault| fault.nth = 1);
            setup.troubles = deduplicate(setup.troubles.iter());
            trial = self.run_seed(&setup, &legacy_options)?;
        }
        trial.log(&format!("seed {seed}"));
        let unpassed = self.usual.regressions_in(&trial);
        // Save immediately, so that Ctrl-C loses nothing.
        let verdict = self.save_seed(seed, &trial, &unpassed)?;
        if let Some(path) = verdict.replay.as_ref().or(verdict.timeline.as_ref()) {
            note(format!("it is saved as {path}"));
        }
        let skipped = UnpassedTests::if_none_passed(&trial).unwrap_or(unpassed).names();
        if verdict.passed && !has_exercised_faults(&trial.fired_faults, &trial.reports) {
            // At most `more-partitions` has fired, and only on the test's own writes.
            trial.fired_faults.clear();
        }
        Ok(SeedResult { seed, duration: trial.duration, fired: trial.fired_faults, skipped, verdict })
    }

    fn save_seed(&self, seed: u64, trial: &Trial, unpassed: &UnpassedTests) -> Result<Verdict, CliError> {
        if trial.has_passed() && !unpassed.has_failure() {
            let mut verdict = Verdict::new(trial, Some(seed));
            verdict.save_run(self.runner.args, trial)?;
            return Ok(verdict);
        }
        let controls = self.controls.lock();
        let shrinker = self.shrinker(seed, &controls);
        let mut verdict = shrinker.evaluate(trial);
        if trial.has_passed() {
            verdict.reject(unpassed);
        }
        back_up_replay(self.runner.args, seed)?;
        shrinker.save(trial, verdict)
    }

    fn run_seed(&self, setup: &Setup, legacy_options: &Options) -> Result<Trial, CliError> {
        let trial = self.runner.run_with(setup, legacy_options)?;
        let has_more_partitions = setup.troubles.iter().any(|it| it.effect == FaultEffect::MorePartitions);
        if !trial.may_have_fired_fault() && !has_more_partitions {
            // Nothing distinguishes this run from a control run.
            self.controls.lock().add_idle_seed(&trial);
        }
        Ok(trial)
    }

    const fn shrinker<'a>(&'a self, seed: u64, controls: &'a Controls) -> Shrinker<'a> {
        Shrinker { runner: self.runner, base: self.base, controls, seed }
    }

    fn conclude(&self, results: Vec<SeedResult>) -> Verdict {
        let coverage = FaultCoverage::new(self.survey, results.iter().flat_map(|result| &result.fired));
        let mut seeds_passed = 0;
        let mut seeds_without_faults = Vec::new();
        let mut seeds_with_skipped_tests = SortedMap::new();
        let mut failures = Vec::new();
        let mut cases = Vec::new();
        for SeedResult { seed, duration, fired, skipped, verdict } in results {
            let name = format!("seed {seed}");
            if verdict.passed && fired.is_empty() {
                seeds_without_faults.push(seed);
                cases.push(Case::skipped(&name, "no fault fired", duration));
                continue;
            }
            if verdict.passed && !skipped.is_empty() {
                seeds_with_skipped_tests.insert(seed, skipped);
                cases.push(Case::skipped(&name, "a test that runs without faults was skipped", duration));
                continue;
            }
            cases.push(Case::new(&name, &verdict, duration));
            if verdict.passed { seeds_passed += 1 } else { failures.push(verdict) }
        }
        if seeds_passed == 0 && failures.is_empty() && !self.runner.is_interrupted() {
            cases.push(Case::failed_sweep("no seed passed", "Every seed fired no fault, or skipped a test."));
        }
        // The most reproducible failure comes first. Ties stay in the order of their seeds.
        failures.sort_by_key(|failure: &Verdict| std::cmp::Reverse(failure.replays_failed));
        let summary = Summary::new(&failures);
        let mut failures = failures.into_iter();
        let first = failures.next().unwrap_or(Verdict { passed: seeds_passed > 0, ..Verdict::default() });
        let more_failures = failures.collect();
        Verdict {
            seeds_passed,
            seeds_without_faults,
            seeds_with_skipped_tests,
            coverage: Some(coverage),
            summary,
            more_failures,
            cases,
            ..first
        }
    }
}

fn distinct_failures(verdict: &Verdict) -> SortedSet<GroupKey> {
    verdict.stable_failures().map(GroupKey::new).collect()
}
