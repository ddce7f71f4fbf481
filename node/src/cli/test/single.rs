//! A run without `--seeds`. If it replays a file and fails, the experiment follows.

use super::CliError;
use super::child::Termination;
use super::experiment::{Controls, REPETITIONS};
use super::interruption::Interruption;
use super::junit::Case;
use super::marks::UnpassedTests;
use super::trial::{Runner, Trial};
use super::verdict::Verdict;
use super::web_ui::WebUi;
use highwater_command_support::output::note;
use highwater_test::{Fault, Setup};

const NO_FAULT_FIRED: &str = "The replay has tested nothing: none of its faults fired. \
                              Correct the names in the file, or find a new one with --seeds.";
const NO_FAULT_REPORTED: &str = "The replay may have tested nothing: no fault is known to have fired, \
                                 and a cluster ended without reporting. Close each cluster before the tests exit.";
const FAILED_WITHOUT_FAULT: &str = "The command failed, although none of the replay's faults fired.";
const ONLY_MORE_PARTITIONS: &str = "None of the replay's faults hit a request of the code under test. \
                                    Check the names in the file, and the address that the service uses.";
const NO_TEST_HIT: &str = "The replay has tested nothing: none of the faults for its tests fired. \
                           If you have renamed a test, correct its name in the file.";
const INTERRUPTED: &str = "The repetitions were interrupted, so this report covers only the first run.";
const TIMED_OUT: &str = "No control run was made, because the replay has used up its time limit. \
                         To make one, run the command without --replay.";
const PORT_IN_USE: &str = "No control run was made, because --keep-open keeps the port of --port in use.";

/// Returns the verdict, the exit code for a failure, and the web UI that `--keep-open` retains.
pub(super) fn run(runner: Runner<'_>, setup: &Setup) -> Result<(Verdict, u8, Option<WebUi>), CliError> {
    let mut trial = runner.run(setup)?;
    let mut web_ui = trial.web_ui.take().and_then(|web_ui| runner.args.keep_open.then_some(web_ui));
    let mut exit_code = trial.end.code().max(1);
    let duration = trial.duration;
    let has_faults = setup.seed.is_some() || !setup.troubles.is_empty();
    let mut verdict = Verdict { unfired_faults: trial.unfired_faults.clone(), ..Verdict::new(&trial, None) };
    if has_faults {
        verdict.replay_error = replay_error(&trial);
    }
    verdict.passed &= verdict.replay_error.is_none();
    if has_faults && verdict.passed {
        // The control run may need this cluster's port.
        if setup.port.is_some_and(|port| port > 0) {
            web_ui = None;
        }
        let unpassed = unpassed_tests(runner, setup, &trial)?;
        if !unpassed.is_empty() {
            verdict.reject(&unpassed);
        }
    }
    if verdict.passed {
        verdict.unfired_faults.iter().for_each(|fault| note(fault.unfired_warning()));
    }
    // Save before the experiment, so that Ctrl-C loses nothing.
    verdict.save_run(runner.args, &trial)?;
    if has_faults && !verdict.passed && verdict.replay_error.is_none() {
        if matches!(trial.end, Termination::TimedOut(_)) {
            verdict.notes.push(TIMED_OUT.to_owned());
        } else if web_ui.is_some() && setup.port.is_some_and(|port| port > 0) {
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

/// Explains why a replay says nothing about its faults.
fn replay_error(trial: &Trial) -> Option<&'static str> {
    if !trial.has_passed() {
        return (!trial.may_have_fired_fault()).then_some(FAILED_WITHOUT_FAULT);
    }
    if trial.fired_faults.is_empty() {
        return Some(if trial.reports_lost == 0 { NO_FAULT_FIRED } else { NO_FAULT_REPORTED });
    }
    let has_test_fault = |faults: &[Fault]| faults.iter().any(Fault::targets_a_test);
    if has_test_fault(&trial.planned_faults) && !has_test_fault(&trial.fired_faults) {
        return Some(NO_TEST_HIT);
    }
    (!trial.has_exercised_faults()).then_some(ONLY_MORE_PARTITIONS)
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
    Ok(tests.except(&UnpassedTests::of(&control).names()))
}

fn run_experiment(runner: Runner<'_>, setup: &Setup, mut first: Trial) -> Result<Verdict, CliError> {
    note(format!("the replay fails ({}); repeating it without and with its faults", first.end));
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
    while replays.len() < uncounted + REPETITIONS as usize {
        let trial = runner.run(&setup)?;
        trial.log("a replay");
        let mut names = replays[0].results.failed.iter().filter_map(|test| test.name.as_deref());
        if names.any(|name| trial.results.has_only_failed_subtests(name)) {
            uncounted = 1;
        }
        replays.push(trial);
    }
    let trial = most_informative(&replays);
    let mut verdict = Verdict { unfired_faults: trial.unfired_faults.clone(), ..Verdict::new(trial, None) };
    verdict.count_replays(&replays[uncounted..]);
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
