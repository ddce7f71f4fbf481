//! Shrinks a failing scenario to fewer faults, fewer clients and a shorter duration, as long as the same oracle
//! still reports a violation.

use super::network::NetworkFaults;
use super::run::{Options, RunResult, run};
use crate::shared::scenario::{Scenario, ScenarioError, Workload};
use crate::shared::tier::StoreFaults;

/// The result of shrinking a failing scenario.
#[derive(Clone, Debug)]
pub struct Shrunk {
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
) -> Result<Shrunk, ScenarioError> {
    let Some(violation) = &failed.violation else {
        return Ok(Shrunk { scenario: failed.scenario.clone(), runs: 0 });
    };
    let mut shrinker =
        Shrinker { oracle: violation.oracle, best: failed.scenario.clone(), runs: 0, runs_max, error: None };
    loop {
        let before = shrinker.best.clone();
        shrinker.shorten();
        shrinker.drop_faults();
        shrinker.calm_network();
        shrinker.calm_store();
        shrinker.send_clients_home();
        progress(&shrinker.best, shrinker.runs);
        if shrinker.best == before || shrinker.is_spent() {
            break;
        }
    }
    match shrinker.error {
        Some(error) => Err(error),
        None => Ok(Shrunk { scenario: shrinker.best, runs: shrinker.runs }),
    }
}

struct Shrinker {
    oracle: &'static str,
    best: Scenario,
    runs: usize,
    runs_max: usize,
    error: Option<ScenarioError>,
}

impl Shrinker {
    const fn is_spent(&self) -> bool {
        self.runs >= self.runs_max || self.error.is_some()
    }

    /// Runs `candidate`, and adopts it as the smallest scenario if the same oracle reports a violation. Returns
    /// whether it was adopted.
    fn try_out(&mut self, candidate: Scenario) -> bool {
        if self.is_spent() || candidate == self.best {
            return false;
        }
        self.runs += 1;
        match run(&candidate, Options::default()) {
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

    /// Shortens the scenario's fault phase as far as possible, dropping the faults that fall after its end.
    fn shorten(&mut self) {
        let mut step = self.best.seconds / 2;
        while step > 0 {
            let seconds = self.best.seconds.saturating_sub(step).max(1);
            let mut candidate = Scenario { seconds, ..self.best.clone() };
            if let Some(faults) = &mut candidate.faults {
                faults.retain(|planned| planned.at_ms < seconds * 1000);
            }
            if !self.try_out(candidate) {
                step /= 2;
            }
        }
    }

    /// Removes faults by delta debugging: tries to drop halves of the list, then quarters, and so on down to
    /// single faults.
    fn drop_faults(&mut self) {
        let mut size = self.best.faults.as_ref().map_or(0, Vec::len).div_ceil(2);
        while size > 0 && !self.is_spent() {
            let mut from = 0;
            while let Some(faults) = self.best.faults.clone().filter(|faults| from < faults.len()) {
                let mut fewer = faults;
                fewer.drain(from..(from + size).min(fewer.len()));
                let candidate = Scenario { faults: Some(fewer), ..self.best.clone() };
                if !self.try_out(candidate) {
                    from += size;
                }
            }
            size = if size == 1 { 0 } else { size.div_ceil(2) };
        }
    }

    /// Tries to set each of the network's background fault rates to zero, one at a time.
    fn calm_network(&mut self) {
        type Field = fn(&mut NetworkFaults) -> &mut u32;
        let fields: [Field; 4] = [
            |network| &mut network.drop_permille,
            |network| &mut network.duplicate_permille,
            |network| &mut network.tail_permille,
            |network| &mut network.lost_answer_permille,
        ];
        for field in fields {
            let mut network = self.best.network.unwrap_or_default();
            *field(&mut network) = 0;
            self.try_out(Scenario { network: Some(network), ..self.best.clone() });
        }
    }

    /// Tries to disable the random faults of individual object store requests.
    fn calm_store(&mut self) {
        let store = self.best.store.map(|_| StoreFaults::default());
        self.try_out(Scenario { store, ..self.best.clone() });
    }

    /// Tries to reduce the workload, one kind at a time: topic churn, groups, consumers, producers and
    /// partitions.
    fn send_clients_home(&mut self) {
        type Change = fn(&mut Scenario);
        let changes: [Change; 6] = [
            |scenario| clients(scenario).churn_permille = 0,
            |scenario| one_less(&mut clients(scenario).groups),
            |scenario| one_less(&mut clients(scenario).consumers),
            |scenario| one_less(&mut clients(scenario).plain_producers),
            |scenario| one_less(&mut clients(scenario).idempotent_producers),
            |scenario| scenario.partitions = (scenario.partitions - 1).max(1),
        ];
        for change in changes {
            let mut candidate = self.best.clone();
            change(&mut candidate);
            while self.try_out(candidate.clone()) {
                change(&mut candidate);
            }
        }
    }
}

fn clients(scenario: &mut Scenario) -> &mut Workload {
    scenario.workload.get_or_insert_default()
}

const fn one_less(count: &mut usize) {
    *count = count.saturating_sub(1);
}
