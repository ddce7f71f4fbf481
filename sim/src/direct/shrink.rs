//! Shrinks a failing scenario to fewer faults, fewer clients and a shorter duration, as long as the same oracle
//! still reports a violation.

use super::network::NetworkFaults;
use super::run::{RunOptions, RunResult, run};
use crate::shared::scenario::{Scenario, ScenarioError, Workload};
use crate::shared::tier::StoreFaults;

/// The result of shrinking a failing scenario.
#[derive(Clone, Debug)]
pub struct ShrinkResult {
    /// The smallest scenario found that still fails.
    pub scenario: Scenario,
    /// The number of runs that shrinking used.
    pub runs: usize,
}

/// Shrinks the scenario of a failed run, using at most `runs_max` runs. After each round of reductions, calls
/// `progress` with the smallest scenario so far and the number of runs used.
///
/// # Errors
/// Fails if this build cannot run the scenario.
pub fn shrink(
    failed: &RunResult,
    runs_max: usize,
    mut progress: impl FnMut(&Scenario, usize),
) -> Result<ShrinkResult, ScenarioError> {
    let Some(violation) = &failed.violation else {
        return Ok(ShrinkResult { scenario: failed.scenario.clone(), runs: 0 });
    };
    let mut shrinker = ScenarioShrinker {
        oracle: violation.oracle,
        best: failed.scenario.clone(),
        runs: 0,
        runs_max,
        error: None,
    };
    loop {
        let before = shrinker.best.clone();
        shrinker.shorten();
        shrinker.drop_faults();
        shrinker.remove_network_faults();
        shrinker.remove_store_faults();
        shrinker.remove_clients();
        progress(&shrinker.best, shrinker.runs);
        if shrinker.best == before || shrinker.should_stop() {
            break;
        }
    }
    match shrinker.error {
        Some(error) => Err(error),
        None => Ok(ShrinkResult { scenario: shrinker.best, runs: shrinker.runs }),
    }
}

struct ScenarioShrinker {
    oracle: &'static str,
    best: Scenario,
    runs: usize,
    runs_max: usize,
    error: Option<ScenarioError>,
}

impl ScenarioShrinker {
    const fn should_stop(&self) -> bool {
        self.runs >= self.runs_max || self.error.is_some()
    }

    /// Runs `candidate`, and adopts it as the smallest failing scenario if the oracle of the original failure
    /// reports a violation. Returns whether it was adopted. Runs nothing if the candidate is unchanged, the run
    /// limit is reached, or an error has occurred.
    fn try_candidate(&mut self, candidate: Scenario) -> bool {
        if self.should_stop() || candidate == self.best {
            return false;
        }
        self.runs += 1;
        match run(&candidate, RunOptions::default()) {
            Ok(outcome) => {
                let fails = outcome.violation.is_some_and(|violation| violation.oracle == self.oracle);
                if fails {
                    self.best = candidate;
                }
                fails
            }
            Err(error) => {
                self.error = Some(error);
                false
            }
        }
    }

    /// Shortens the scenario's fault phase as long as the run still fails, dropping the faults that fall after
    /// the new end.
    fn shorten(&mut self) {
        let mut step = self.best.seconds / 2;
        while step > 0 {
            let seconds = self.best.seconds.saturating_sub(step).max(1);
            let mut candidate = Scenario { seconds, ..self.best.clone() };
            if let Some(faults) = &mut candidate.faults {
                faults.retain(|planned| planned.at_ms < seconds * 1000);
            }
            if !self.try_candidate(candidate) {
                step /= 2;
            }
        }
    }

    /// Removes faults by delta debugging: tries to drop halves of the list, then quarters, and so on down to
    /// single faults.
    fn drop_faults(&mut self) {
        let mut size = self.best.faults.as_ref().map_or(0, Vec::len).div_ceil(2);
        while size > 0 && !self.should_stop() {
            let mut from = 0;
            while let Some(faults) = self.best.faults.clone().filter(|faults| from < faults.len()) {
                let mut fewer = faults;
                fewer.drain(from..(from + size).min(fewer.len()));
                let candidate = Scenario { faults: Some(fewer), ..self.best.clone() };
                if !self.try_candidate(candidate) {
                    from += size;
                }
            }
            size = if size == 1 { 0 } else { size.div_ceil(2) };
        }
    }

    /// Tries to set each of the network's background fault rates to zero, one at a time.
    fn remove_network_faults(&mut self) {
        type RateAccessor = fn(&mut NetworkFaults) -> &mut u32;
        let fields: [RateAccessor; 4] = [
            |network| &mut network.drop_permille,
            |network| &mut network.duplicate_permille,
            |network| &mut network.tail_permille,
            |network| &mut network.lost_response_permille,
        ];
        for field in fields {
            let mut network = self.best.network.unwrap_or_default();
            *field(&mut network) = 0;
            self.try_candidate(Scenario { network: Some(network), ..self.best.clone() });
        }
    }

    /// Tries to disable the random faults of individual object store requests.
    fn remove_store_faults(&mut self) {
        let store = self.best.store.map(|_| StoreFaults::default());
        self.try_candidate(Scenario { store, ..self.best.clone() });
    }

    /// Tries to reduce the workload, one kind at a time: topic churn, groups, consumers, producers and
    /// partitions.
    fn remove_clients(&mut self) {
        type ScenarioReduction = fn(&mut Scenario);
        let reductions: [ScenarioReduction; 6] = [
            |scenario| workload_mut(scenario).churn_permille = 0,
            |scenario| decrement(&mut workload_mut(scenario).groups),
            |scenario| decrement(&mut workload_mut(scenario).consumers),
            |scenario| decrement(&mut workload_mut(scenario).plain_producers),
            |scenario| decrement(&mut workload_mut(scenario).idempotent_producers),
            |scenario| scenario.partitions = (scenario.partitions - 1).max(1),
        ];
        for reduce in reductions {
            let mut candidate = self.best.clone();
            reduce(&mut candidate);
            while self.try_candidate(candidate.clone()) {
                reduce(&mut candidate);
            }
        }
    }
}

fn workload_mut(scenario: &mut Scenario) -> &mut Workload {
    scenario.workload.get_or_insert_default()
}

const fn decrement(count: &mut usize) {
    *count = count.saturating_sub(1);
}
