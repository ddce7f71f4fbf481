//! Seed sweeps: runs a range of seeds, and summarises their results and speed.
//!
//! Environment variables can select the seeds and disable guards. See the sweeps in `sim/tests/seeds.rs` and
//! `sim/tests/cluster.rs`.

use crate::shared::request_coverage::RequestCoverage;
use crate::shared::scenario::{Scenario, Simulator};
use crate::whole::history::RunTotals;
use crate::whole::run::RunResult;
use highwater_core::guard::Guard;
use highwater_core::guard::run::GuardCounts;
use highwater_core::sorted::SortedMap;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

/// The maximum number of failure reports that a failed sweep includes in its panic message.
const REPORTED_FAILURES_MAX: usize = 20;

/// The seeds and options of a seed sweep.
#[derive(Clone, Debug)]
pub struct SeedSweep {
    pub seeds: Range<u64>,
    /// The guards (safety checks in the broker) that are disabled in every run.
    pub disabled_guards: Vec<Guard>,
    /// Whether to print every trace event.
    pub is_printing: bool,
    /// Whether the sweep continues with the next seed after a failure.
    pub should_keep_going: bool,
}

/// The combined results of the runs of a seed sweep.
#[derive(Clone, Debug, Default)]
pub struct SeedSweepSummary {
    /// The number of runs.
    pub runs: u64,
    /// The event counters, summed over all runs.
    pub totals: RunTotals,
    /// How often each guard (a named safety check in the broker) accepted and rejected an operation, summed
    /// over all runs.
    pub guards: SortedMap<Guard, GuardCounts>,
    /// The failure reports of the runs in which an oracle found a violation.
    pub failures: Vec<String>,
    /// The total simulated time of all runs.
    pub simulated: Duration,
    /// The number of reads from simulated connections that returned data, summed over all runs.
    pub data_read_count: u64,
    /// The request variants that the clients sent in any run.
    pub request_coverage: RequestCoverage,
    /// The CPU time that the sweep used.
    pub cpu: Duration,
}

fn parse_seed(text: &str) -> u64 {
    text.trim().parse().unwrap_or_else(|_| panic!("a seed is a number, not {text:?}"))
}

impl SeedSweep {
    /// Reads the sweep's options from the environment. `{variable}=n` selects one seed and `{variable}S=a..b` a
    /// range; otherwise the sweep uses `default_seeds`.
    ///
    /// `HIGHWATER_OFF=Guard` disables a guard, `HIGHWATER_TRACE=1` prints every event, and
    /// `HIGHWATER_KEEP_GOING=1` continues after a failure.
    pub fn from_env(variable: &str, default_seeds: Range<u64>) -> Self {
        let single = std::env::var(variable).ok().map(|seed| parse_seed(&seed));
        let range = std::env::var(format!("{variable}S")).ok().map(|range| {
            let (from, to) = range.split_once("..").unwrap_or_else(|| panic!("{variable}S is first..end"));
            parse_seed(from)..parse_seed(to)
        });
        let seeds = single.map(|seed| seed..seed + 1).or(range).unwrap_or(default_seeds);
        assert!(!seeds.is_empty(), "{variable}S selects no seed; the end of its range is exclusive");
        let is_printing = is_env_flag_set("HIGHWATER_TRACE");
        let should_keep_going = is_env_flag_set("HIGHWATER_KEEP_GOING");
        Self { seeds, disabled_guards: disabled_guards_from_env(), is_printing, should_keep_going }
    }

    /// Calls `run` for each seed in order, prints each run's hash and counters, and returns the summary. Stops
    /// at the first failure unless `should_keep_going` is set. The printed hashes serve to check that a seed
    /// produces the same run in every process (O42).
    pub fn run(&self, run: impl Fn(u64) -> RunResult) -> SeedSweepSummary {
        let cpu_time = || highwater_broker::runtime::os::cpu_time().unwrap_or_default();
        let cpu_at_start = cpu_time();
        let mut summary = SeedSweepSummary::default();
        for seed in self.seeds.clone() {
            summary.add(&run(seed));
            if !summary.failures.is_empty() && !self.should_keep_going {
                break;
            }
        }
        summary.cpu = cpu_time().saturating_sub(cpu_at_start);
        summary
    }
}

/// Reads the file `scenarios/{name}.toml`. Panics if it is invalid, or if `simulator` cannot run it.
pub fn read_scenario(name: &str, simulator: Simulator) -> Scenario {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../scenarios/{name}.toml"));
    let scenario = Scenario::read(&file).unwrap_or_else(|error| panic!("{error}"));
    scenario.validate_for(simulator, name).unwrap_or_else(|error| panic!("{error}"));
    scenario
}

/// Whether the environment variable `name` is set to a value other than 0.
pub fn is_env_flag_set(name: &str) -> bool {
    std::env::var_os(name).is_some_and(|value| value != "0")
}

fn disabled_guards_from_env() -> Vec<Guard> {
    let Ok(names) = std::env::var("HIGHWATER_OFF") else { return Vec::new() };
    let guard_by_name = |name: &str| {
        let guard = Guard::ALL.iter().find(|guard| guard.name() == name);
        *guard.unwrap_or_else(|| panic!("{name} is not a guard in core/src/guard/names.rs"))
    };
    names.split(',').map(guard_by_name).collect()
}

impl SeedSweepSummary {
    fn add(&mut self, outcome: &RunResult) {
        self.runs += 1;
        self.request_coverage.merge(&outcome.request_coverage);
        self.totals.add(&outcome.totals);
        self.simulated += outcome.simulated;
        self.data_read_count += outcome.data_read_count;
        for (guard, count) in &outcome.guards {
            let sum = self.guards.entry(*guard).or_default();
            sum.accepts += count.accepts;
            sum.rejects += count.rejects;
        }
        if let Some(violation) = &outcome.violation {
            println!("seed {}: {} {}", outcome.seed, violation.oracle, violation.description);
            self.failures.push(outcome.report());
        }
        println!("seed {}: hash {:016x}, {:?}", outcome.seed, outcome.hash, outcome.totals);
    }

    /// Prints the request variants that were never sent, how often each of the broker's safety checks accepted
    /// and rejected, the event counters, and the simulation speed.
    pub fn print(&self) {
        for (key, forms) in self.request_coverage.uncovered() {
            println!("request {key}: NEVER sent: {}", forms.join(", "));
        }
        for guard in Guard::ALL {
            let name = guard.name();
            match self.guards.get(guard) {
                Some(GuardCounts { accepts, rejects: 0 }) => {
                    println!("guard {name}: {accepts} accepted, NEVER rejected");
                }
                Some(GuardCounts { accepts, rejects }) => {
                    println!("guard {name}: {accepts} accepted, {rejects} rejected");
                }
                None => println!("guard {name}: NEVER evaluated"),
            }
        }
        println!("{} seeds: {:?}", self.runs, self.totals);
        let (simulated, cpu) = (self.simulated.as_secs_f64(), self.cpu.as_secs_f64());
        println!(
            "{} messages and {simulated:.1} simulated seconds in {cpu:.1} CPU seconds: {:.0} messages and {:.1} simulated \
             seconds for each",
            self.data_read_count,
            self.data_read_count as f64 / cpu.max(0.01),
            simulated / cpu.max(0.01)
        );
    }

    /// Panics with the failure reports if any run had a violation.
    pub fn assert_no_violations(&self) {
        let reported: Vec<_> = self.failures.iter().take(REPORTED_FAILURES_MAX).cloned().collect();
        assert!(self.failures.is_empty(), "{} seeds failed\n{}", self.failures.len(), reported.join("\n\n"));
    }
}
