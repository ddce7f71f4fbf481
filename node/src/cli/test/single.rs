//! A run without `--seeds`. If it replays a file and fails, the experiment follows.

use super::experiment::{Controls, REPETITIONS};
use super::interruption::Interruption;
use super::junit::Case;
use super::marks::{UnpassedTests, UsualOutcomes};
use super::trial::{Runner, Trial};
use super::verdict::Verdict;
use super::web_ui::WebUi;
use super::{CliError, has_fixed_port, required};
use highwater_command_support::output::note;
use highwater_test::sweep::is_stale;
use highwater_test::{Fault, Setup};

const NO_FAULT_FIRED: &str = "The replay has tested nothing: none of its faults fired. \
                              Correct the names in the file, or find a new one with --seeds.";
const NO_FAULT_REPORTED: &str = "The replay may have tested nothing: no fault is known to have fired, \
                                 and a cluster ended without reporting. Close each cluster before the tests exit.";
const FAILED_WITHOUT_FAULT: &str = "The command failed, although none of the replay's faults fired.";
const NOT_EXERCISED: &str = "The replay has tested nothing: its faults for the code under test did not fire. \
                             Check the names in the file, and the address that the service uses.";
const STALE_FAULT: &str = "A required fault of the replay names a test, topic, group or client that this run did not use. \
                           Correct the name in the file, or remove the fault's `# required` comment.";
const INTERRUPTED: &str = "The repetitions were interrupted, so this report covers only the first run.";
const PORT_IN_USE: &str = "No control run was made, because --keep-open keeps the port of --port in use.";

/// Returns the verdict, the exit code for a failure, and the web UI that `--keep-open` retains.
pub(super) fn run(runner: Runner<'_>, setup: &Setup) -> Result<(Verdict, u8, Option<WebUi>), CliError> {
    let required = required::read(runner.args.replay.as_deref())?;
    let mut trial = runner.run(setup)?;
    let mut web_ui = trial.web_ui.take().and_then(|web_ui| runner.args.keep_open.then_some(web_ui));
    let mut exit_code = trial.end.code().max(1);
    let duration = trial.duration;
    let has_faults = setup.seed.is_some() || !setup.troubles.is_empty();
    let mut verdict = verdict_of(&trial);
    if has_faults {
        verdict.replay_error = replay_error(&trial, &required);
    }
    verdict.passed &= verdict.replay_error.is_none();
    if has_faults && verdict.passed {
        // The control run may need this cluster's port.
        if has_fixed_port(setup) {
            web_ui = None;
        }
        let unpassed = unpassed_tests(runner, setup, &trial)?;
        if !unpassed.is_empty() {
            verdict.reject(&unpassed);
        }
    }
    warn_about_unfired_faults(&verdict, &trial);
    // Save before the experiment, so that Ctrl-C loses nothing.
    verdict.save_run(runner.args, &trial)?;
    if has_faults && !verdict.passed && verdict.replay_error.is_none() {
        if web_ui.is_some() && has_fixed_port(setup) {
            verdict.notes.push(PORT_IN_USE.to_owned());
        } else {
            // A signal handler cannot be removed, and Ctrl-C must still end `--keep-open`.
            let interruption = web_ui.is_none().then(Interruption::listen).transpose()?;
            let runner =
                Runner { should_capture_output: true, interruption: interruption.as_ref(), ..runner };
            match runner.unless_interrupted(run_experiment(runner, setup, trial).map(Some))? {
                Some(complete) => verdict = complete,
                None => verdict.notes.push(INTERRUPTED.to_owned()),
            }
            exit_code = runner.interruption.and_then(Interruption::exit_code).unwrap_or(exit_code);
        }
    }
    verdict.cases = vec![Case::new("the command", &verdict, duration)];
    Ok((verdict, exit_code, web_ui))
}

fn verdict_of(trial: &Trial) -> Verdict {
    Verdict { unfired_faults: trial.unfired_faults.clone(), ..Verdict::new(trial, None) }
}

/// Prints the unfired faults that the report lists neither under a replay error nor under a failed test.
fn warn_about_unfired_faults(verdict: &Verdict, trial: &Trial) {
    if verdict.replay_error.is_some() || (!verdict.passed && trial.reports_lost > 0) {
        return;
    }
    for fault in &verdict.unfired_faults {
        if !verdict.failures.iter().any(|failure| failure.unfired_faults().contains(fault)) {
            note(fault.unfired_warning());
        }
    }
}

/// Explains why a replay says nothing about its faults.
fn replay_error(trial: &Trial, required: &[Fault]) -> Option<&'static str> {
    if !trial.has_passed() {
        return (!trial.may_have_fired_fault()).then_some(FAILED_WITHOUT_FAULT);
    }
    if trial.fired_faults.is_empty() {
        return Some(if trial.reports_lost == 0 { NO_FAULT_FIRED } else { NO_FAULT_REPORTED });
    }
    if !trial.has_exercised_faults() {
        return Some(NOT_EXERCISED);
    }
    let has_stale_fault =
        trial.reports_lost == 0 && required.iter().any(|fault| is_stale(fault, &trial.reports));
    has_stale_fault.then_some(STALE_FAULT)
}

/// The tests because of which a replay with exit code 0 does not count as passed.
fn unpassed_tests(runner: Runner<'_>, setup: &Setup, replay: &Trial) -> Result<UnpassedTests, CliError> {
    if let Some(tests) = UnpassedTests::if_none_passed(replay) {
        return Ok(tests);
    }
    let tests = UnpassedTests::of(replay);
    if tests.is_empty() {
        return Ok(tests);
    }
    note("some tests did not pass; checking whether they pass without faults");
    let control = Runner { should_capture_output: true, ..runner }.run_without_faults(setup)?;
    let usual = UsualOutcomes::of(&[control]);
    usual.warn_about_failures();
    Ok(tests.except(&usual))
}

fn run_experiment(runner: Runner<'_>, setup: &Setup, mut first: Trial) -> Result<Verdict, CliError> {
    // Each repetition of a run that hangs would take the whole time limit.
    let should_repeat = !first.has_timed_out();
    let sides = if should_repeat { "without and with" } else { "without" };
    note(format!("the replay fails ({}); repeating it {sides} its faults", first.end));
    let mut setup = setup.clone();
    setup.access.has_page = false;
    // The controls come first, so that the test runner's own report files end up describing a replay.
    let mut controls = Controls::default();
    controls.run(runner, &setup, REPETITIONS)?;
    let runner = Runner { expected_failures: &controls.expected_failures, ..runner };
    first.collect_results(runner.expected_failures);
    let mut replays = vec![first];
    // A run whose output went to the terminal may not name its failed tests, and cannot be counted for them.
    let mut uncounted = usize::from(replays[0].has_unknown_failures());
    while should_repeat && replays.len() < uncounted + REPETITIONS as usize {
        let trial = runner.run(&setup)?;
        trial.log("a replay");
        let mut names = replays[0].results.failed.iter().filter_map(|test| test.name.as_deref());
        if names.any(|name| trial.results.has_only_failed_subtests(name)) {
            uncounted = 1;
        }
        replays.push(trial);
    }
    let trial = most_informative(&replays);
    let mut verdict = verdict_of(trial);
    if should_repeat {
        verdict.count_replays(&replays[uncounted..]);
    }
    controls.apply_to(&mut verdict);
    verdict.save_run(runner.args, trial)?;
    Ok(verdict)
}

/// The first run may have printed its errors straight to the terminal. A repetition with the same result has them.
fn most_informative(replays: &[Trial]) -> &Trial {
    let first = &replays[0];
    let is_equivalent = |trial: &&Trial| {
        let mut names = first.results.failed.iter().filter_map(|test| test.name.as_deref());
        trial.end.code() == first.end.code()
            && trial.may_have_fired_fault()
            && names.all(|name| {
                trial.results.failure_of(name).is_some() || trial.results.has_only_failed_subtests(name)
            })
    };
    let has_errors = |trial: &&Trial| trial.results.failed.iter().all(|test| test.error.is_some());
    replays.iter().filter(is_equivalent).find(has_errors).unwrap_or(first)
}
