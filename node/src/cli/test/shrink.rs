//! Shrinks a failure to a minimal set of faults, and saves it after every step.

use super::CliError;
use super::trial::{Trial, Trials};
use super::verdict::Verdict;
use highwater_command_support::output::note;
use highwater_operations::words::count;
use highwater_test::{Fault, Setup};

/// The number of replays that measure how reproducible the result is.
pub(super) const REPLAYS: u32 = 3;

pub(super) struct Shrinker<'a> {
    pub(super) trials: Trials<'a>,
    pub(super) base: &'a Setup,
    pub(super) seed: u64,
}

impl Shrinker<'_> {
    /// Saves a failed run with its replay file. `planned` are the faults with which it began.
    pub(super) fn save(&self, trial: &Trial, planned: &[Fault]) -> Result<Verdict, CliError> {
        // A cluster that was killed with its test has not reported which faults fired.
        let faults = if trial.reports_lost > 0 { planned.to_vec() } else { trial.faults() };
        Verdict::with_replay(self.trials.args, trial, self.seed, &self.setup(faults))
    }

    /// After an error, `failure` still agrees with its saved files.
    pub(super) fn explain(&self, failure: &mut Verdict) -> Result<(), CliError> {
        if failure.troubles.is_empty() {
            return Ok(());
        }
        if failure.troubles.len() > 1 {
            note(format!("looking for faults of seed {} that the failure does not need", self.seed));
            let (tests, all) = (failure.failed_tests.clone(), failure.troubles.clone());
            let mut still_fails = |fewer: Vec<Fault>| {
                let Some(trial) = self.fails_twice(&fewer, &tests)? else { return Ok(None) };
                *failure = self.save(&trial, &fewer)?;
                Ok::<_, CliError>(Some(failure.troubles.clone()))
            };
            // Faults of other tests are hardly ever needed, and a large suite has many.
            let is_near = |fault: &&Fault| fault.test.as_ref().is_none_or(|test| tests.first() == Some(test));
            let near: Vec<_> = all.iter().filter(is_near).cloned().collect();
            let smaller = if (1..all.len()).contains(&near.len()) { still_fails(near)? } else { None };
            minimize(smaller.unwrap_or(all), still_fails)?;
        }
        let (replay, mut replays_failed) = (self.setup(failure.troubles.clone()), 0);
        for _ in 0..REPLAYS {
            let again = self.trials.run(&replay)?;
            report_trial("a replay", &again);
            replays_failed += u32::from(!again.has_passed());
        }
        failure.replays_failed = Some(replays_failed);
        // Something else may have broken since the sweep began, such as a database.
        if replays_failed == REPLAYS {
            let baseline = self.trials.run(&self.setup(Vec::new()))?;
            report_trial("a control run", &baseline);
            failure.fails_without_faults = !baseline.has_passed();
        }
        Ok(())
    }

    /// A single failure may be chance, and would yield a replay that seldom fails. Failures of other tests do not
    /// count.
    fn fails_twice(&self, faults: &[Fault], tests: &[String]) -> Result<Option<Trial>, CliError> {
        let setup = self.setup(faults.to_vec());
        let fails = || {
            let trial = self.trials.run(&setup)?;
            report_trial("a part", &trial);
            let is_same = tests.is_empty() || trial.failed_tests().iter().any(|test| tests.contains(test));
            let had_fault = trial.reports_lost > 0 || !trial.faults().is_empty();
            Ok((!trial.has_passed() && is_same && had_fault).then_some(trial))
        };
        if fails()?.is_some() { fails() } else { Ok(None) }
    }

    fn setup(&self, faults: Vec<Fault>) -> Setup {
        let mut setup = self.base.clone();
        setup.troubles = faults;
        setup.timeout_ms =
            self.trials.limit.time().map(|time| i64::try_from(time.as_millis()).unwrap_or(i64::MAX) as u64);
        setup
    }
}

/// Removes halves, then quarters, and finally single elements, until none can be removed. `still_fails` returns the
/// elements that the failure used, or `None` if the run no longer fails.
fn minimize<T: Clone, E>(
    mut needed: Vec<T>,
    mut still_fails: impl FnMut(Vec<T>) -> Result<Option<Vec<T>>, E>,
) -> Result<Vec<T>, E> {
    let mut size = needed.len().div_ceil(2);
    loop {
        let (before, mut first) = (needed.len(), 0);
        while first < needed.len() && size < needed.len() {
            let mut fewer = needed.clone();
            fewer.drain(first..needed.len().min(first + size));
            match still_fails(fewer)?.filter(|used| used.len() < needed.len()) {
                Some(used) => needed = used,
                None => first += size,
            }
        }
        // Once one is gone, an earlier one may no longer be needed. So the last round must find nothing.
        if size == 1 && needed.len() == before {
            return Ok(needed);
        }
        size = size.min(needed.len()).div_ceil(2).max(1);
    }
}

pub(super) fn report_trial(what: &str, trial: &Trial) {
    let outcome = if trial.has_passed() { "passes" } else { "fails" };
    let faults = match trial.all_faults().len() {
        0 => "without meeting a fault".to_owned(),
        many => format!("with {}", count(many as u64, "fault", "faults")),
    };
    note(format!("{what} {outcome} {faults} ({:.1} s)", trial.took.as_secs_f32()));
}

#[cfg(test)]
mod tests {
    use super::minimize;

    fn shrunk(count: u32, fails: impl Fn(&[u32]) -> bool) -> Vec<u32> {
        minimize((0..count).collect(), |fewer| Ok::<_, ()>(fails(&fewer).then_some(fewer))).unwrap()
    }

    #[test]
    fn any_one_or_two_culprits_are_found() {
        for count in 1..12 {
            for (first, second) in
                (0..count).flat_map(|first| (first..count).map(move |second| (first, second)))
            {
                let mut culprits = vec![first, second];
                culprits.dedup();
                assert_eq!(shrunk(count, |left| culprits.iter().all(|it| left.contains(it))), culprits);
            }
        }
    }

    #[test]
    fn one_that_only_cancels_a_later_one_goes_too() {
        let fails = |left: &[u32]| {
            left.contains(&1) && (!left.contains(&2) || left.contains(&0)) && left != [0, 1, 3]
        };
        assert_eq!(shrunk(4, fails), [1]);
    }
}
