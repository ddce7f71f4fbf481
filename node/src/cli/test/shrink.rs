//! Shrinks a failure to a minimal set of faults, and saves it after every step.

use super::CliError;
use super::experiment::{Controls, REPETITIONS};
use super::failure::TestFailure;
use super::trial::{Runner, Trial};
use super::verdict::Verdict;
use highwater_command_support::output::note;
use highwater_test::{Fault, Setup};
use std::time::{Duration, Instant};

/// How many subsets of one seed's faults are tried. Each costs one or two runs.
const CANDIDATES_MAX: u32 = 30;
/// Shrinking may take this long, or as long as [`TIMEOUTS_MAX`] runs that hang, whichever is longer.
const TIME_BUDGET_MIN: Duration = Duration::from_secs(600);
const TIMEOUTS_MAX: u32 = 5;

pub(super) struct Shrinker<'a> {
    pub(super) runner: Runner<'a>,
    pub(super) base: &'a Setup,
    pub(super) controls: &'a Controls,
    pub(super) seed: u64,
}

impl Shrinker<'_> {
    /// Saves a failed run with its replay file.
    pub(super) fn save(&self, trial: &Trial, mut verdict: Verdict) -> Result<Verdict, CliError> {
        if !verdict.faults.is_empty() {
            let required = verdict.faults_of_failed_tests();
            verdict.save_replay(self.runner.args, self.setup(verdict.faults.clone()), &required)?;
        }
        verdict.save_run(self.runner.args, trial)?;
        Ok(verdict)
    }

    /// Removes the faults that no failed test needs. After an error, `verdict` still agrees with its saved files.
    pub(super) fn shrink(&self, verdict: &mut Verdict) -> Result<(), CliError> {
        let all = verdict.faults.clone();
        if all.len() <= 1 {
            return Ok(());
        }
        note(format!("removing the faults of seed {} that its failures do not need", self.seed));
        let (flaky, expected): (Vec<_>, Vec<_>) =
            verdict.failures.iter().cloned().partition(TestFailure::is_flaky);
        let targeted = verdict.faults_of_failed_tests();
        let started_at = Instant::now();
        let mut candidates = 0;
        let mut has_stopped = false;
        let mut still_fails = |subset: Vec<Fault>| {
            has_stopped = is_budget_spent(candidates, started_at.elapsed(), self.runner.timeout.duration());
            if has_stopped {
                return Ok(None);
            }
            candidates += 1;
            let Some((trial, smaller)) = self.reproduce_twice(subset, &expected)? else { return Ok(None) };
            *verdict = self.save(&trial, smaller)?;
            // A flaky test may pass by chance, and must not vanish from the report.
            for failure in &flaky {
                if verdict.failures.iter().all(|it| it.test != failure.test) {
                    verdict.failures.push(failure.clone());
                }
            }
            Ok::<_, CliError>(Some(verdict.faults.clone()))
        };
        // Faults of other tests are rarely needed, and a large suite has many.
        let smaller = if (1..all.len()).contains(&targeted.len()) { still_fails(targeted)? } else { None };
        let needed = minimize(smaller.unwrap_or(all), still_fails)?;
        if has_stopped {
            note(format!("stopped after subset {candidates}; to remove more faults, run one test at a time"));
            return Ok(());
        }
        // Every remaining fault is required, including those outside the failed tests.
        verdict.save_replay(self.runner.args, self.setup(verdict.faults.clone()), &needed)
    }

    /// Measures how often each test fails with the saved faults. The runs that selected them would bias the count.
    pub(super) fn replay(&self, verdict: &mut Verdict) -> Result<(), CliError> {
        let setup = self.setup(verdict.faults.clone());
        let replays =
            (0..REPETITIONS).map(|_| self.runner.run(&setup).inspect(|trial| trial.log("a replay")));
        verdict.count_replays(&replays.collect::<Result<Vec<_>, _>>()?);
        Ok(())
    }

    /// Returns a run in which all `expected` failures recur, with its verdict. A single such run may be chance.
    fn reproduce_twice(
        &self,
        faults: Vec<Fault>,
        expected: &[TestFailure],
    ) -> Result<Option<(Trial, Verdict)>, CliError> {
        let setup = self.setup(faults);
        let reproduce = || {
            let trial = self.runner.run(&setup)?;
            trial.log("a subset");
            let actual = self.evaluate(&trial);
            let has_all =
                expected.iter().all(|failure| actual.failures.iter().any(|it| failure.is_reproduced_by(it)));
            Ok((has_all && !actual.faults.is_empty()).then_some((trial, actual)))
        };
        if reproduce()?.is_some() { reproduce() } else { Ok(None) }
    }

    pub(super) fn evaluate(&self, trial: &Trial) -> Verdict {
        let mut verdict = Verdict::new(trial, Some(self.seed));
        // A cluster that was killed with its test has not reported which faults fired.
        if trial.reports_lost > 0 {
            verdict.faults.clone_from(&trial.planned_faults);
        } else if verdict.faults.is_empty() {
            verdict.faults.clone_from(&trial.fired_faults);
        }
        self.controls.apply_to(&mut verdict);
        verdict
    }

    fn setup(&self, faults: Vec<Fault>) -> Setup {
        let mut setup = self.base.clone();
        setup.troubles = faults;
        setup.timeout_ms = self
            .runner
            .timeout
            .duration()
            .map(|time| i64::try_from(time.as_millis()).unwrap_or(i64::MAX) as u64);
        setup
    }
}

fn is_budget_spent(candidates: u32, elapsed: Duration, run_timeout: Option<Duration>) -> bool {
    let time_budget = run_timeout.map(|timeout| timeout.saturating_mul(TIMEOUTS_MAX).max(TIME_BUDGET_MIN));
    candidates >= CANDIDATES_MAX || time_budget.is_some_and(|budget| elapsed >= budget)
}

/// Removes halves, then quarters, and finally single elements, until none can be removed. `still_fails` returns the
/// elements that the failure used, or `None` if the run no longer fails.
fn minimize<T: Clone, E>(
    mut needed: Vec<T>,
    mut still_fails: impl FnMut(Vec<T>) -> Result<Option<Vec<T>>, E>,
) -> Result<Vec<T>, E> {
    let mut size = needed.len().div_ceil(2);
    loop {
        let before = needed.len();
        let mut first = 0;
        while first < needed.len() && size < needed.len() {
            let mut fewer = needed.clone();
            fewer.drain(first..needed.len().min(first + size));
            match still_fails(fewer)?.filter(|used| used.len() < needed.len()) {
                Some(used) => needed = used,
                None => first += size,
            }
        }
        // Removing an element can make an earlier one unnecessary, so the last round must remove nothing.
        if size == 1 && needed.len() == before {
            return Ok(needed);
        }
        size = size.min(needed.len()).div_ceil(2).max(1);
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, is_budget_spent, minimize};

    #[test]
    fn runs_that_hang_use_up_the_budget_after_a_few_subsets() {
        let timeout = Duration::from_secs(130);
        assert!(!is_budget_spent(2, 4 * timeout, Some(timeout)));
        assert!(is_budget_spent(3, 6 * timeout, Some(timeout)));
    }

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
    fn an_element_that_only_cancels_a_later_one_is_removed() {
        let fails = |left: &[u32]| {
            left.contains(&1) && (!left.contains(&2) || left.contains(&0)) && left != [0, 1, 3]
        };
        assert_eq!(shrunk(4, fails), [1]);
    }
}
