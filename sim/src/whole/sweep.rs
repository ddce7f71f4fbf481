//! Seed sweeps: runs a range of seeds, and summarises their results and speed.
//!
//! Environment variables can select the seeds and disable guards. See the sweeps in `sim/tests/seeds.rs` and
//! `sim/tests/cluster.rs`.

use crate::shared::census::Census;
use crate::whole::history::Totals;
use crate::whole::run::RunResult;
use highwater_core::guard::Guard;
use highwater_core::guard::run::Count;
use highwater_core::sorted::SortedMap;
use std::ops::Range;
use std::time::Duration;

/// The maximum number of failure reports that a failed sweep includes in its panic message.
const SHOWN_MAX: usize = 20;

/// The seeds and options of a seed sweep.
#[derive(Clone, Debug)]
pub struct Sweep {
    pub seeds: Range<u64>,
    /// The guards (safety checks in the broker) that are disabled in every run.
    pub off: Vec<Guard>,
    /// Whether to print every trace event.
    pub is_printing: bool,
    /// Whether the sweep continues with the next seed after a failure.
    pub keeps_going: bool,
}

/// The combined results of the runs of a seed sweep.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    /// The number of runs.
    pub runs: u64,
    /// The event counters, summed over all runs.
    pub totals: Totals,
    /// How often each guard accepted and rejected, summed over all runs.
    pub guards: SortedMap<Guard, Count>,
    /// The failure reports of the runs in which an oracle found a violation.
    pub failures: Vec<String>,
    /// The total simulated time of all runs.
    pub simulated: Duration,
    /// The number of reads from simulated connections that returned data, summed over all runs.
    pub delivered: u64,
    /// The request variants that the clients sent in any run.
    pub census: Census,
    /// The CPU time that the sweep used.
    pub cpu: Duration,
}

fn number(text: &str) -> u64 {
    text.trim().parse().unwrap_or_else(|_| panic!("a seed is a number, not {text:?}"))
}

impl Sweep {
    /// Reads the sweep's options from the environment. `{variable}=n` selects one seed and `{variable}S=a..b` a
    /// range; otherwise the sweep uses `default_seeds`.
    ///
    /// `HIGHWATER_OFF=Guard` disables a guard, `HIGHWATER_TRACE=1` prints every event, and
    /// `HIGHWATER_KEEP_GOING=1` continues after a failure.
    pub fn asked(variable: &str, unless: Range<u64>) -> Self {
        let single = std::env::var(variable).ok().map(|seed| number(&seed));
        let range = std::env::var(format!("{variable}S")).ok().map(|range| {
            let (from, to) = range.split_once("..").unwrap_or_else(|| panic!("{variable}S is first..end"));
            number(from)..number(to)
        });
        let seeds = single.map(|seed| seed..seed + 1).or(range).unwrap_or(unless);
        let is_set = |name: &str| std::env::var_os(name).is_some();
        let (is_printing, keeps_going) = (is_set("HIGHWATER_TRACE"), is_set("HIGHWATER_KEEP_GOING"));
        Self { seeds, off: removed(), is_printing, keeps_going }
    }

    /// Runs the seeds in order and prints each run's hash and counters. A seed must produce the same hash in
    /// every process (O42).
    pub fn run(&self, run: impl Fn(u64) -> RunResult) -> Summary {
        let cpu_time = || highwater_broker::runtime::os::cpu_time().unwrap_or_default();
        let begun = cpu_time();
        let mut summary = Summary::default();
        for seed in self.seeds.clone() {
            summary.add(&run(seed));
            if !summary.failures.is_empty() && !self.keeps_going {
                break;
            }
        }
        summary.cpu = cpu_time().saturating_sub(begun);
        summary
    }
}

fn removed() -> Vec<Guard> {
    let Ok(names) = std::env::var("HIGHWATER_OFF") else { return Vec::new() };
    let named = |name: &str| {
        let guard = Guard::ALL.iter().find(|guard| guard.name() == name);
        *guard.unwrap_or_else(|| panic!("{name} is not a guard in core/src/guard.rs"))
    };
    names.split(',').map(named).collect()
}

impl Summary {
    fn add(&mut self, outcome: &RunResult) {
        self.runs += 1;
        self.census.add(&outcome.census);
        self.totals.add(&outcome.totals);
        self.simulated += outcome.simulated;
        self.delivered += outcome.delivered;
        for (guard, count) in &outcome.guards {
            let sum = self.guards.entry(*guard).or_default();
            sum.accepts += count.accepts;
            sum.rejects += count.rejects;
        }
        if let Some(complaint) = &outcome.complaint {
            println!("seed {}: {} {}", outcome.seed, complaint.oracle, complaint.what);
            self.failures.push(outcome.report());
        }
        println!("seed {}: hash {:016x}, {:?}", outcome.seed, outcome.hash, outcome.totals);
    }

    /// Prints the request variants that were never sent, the guard counts, the event counters and the sweep's
    /// speed.
    pub fn print(&self) {
        for (key, forms) in self.census.unsent() {
            println!("request {key}: NEVER sent: {}", forms.join(", "));
        }
        for guard in Guard::ALL {
            let name = guard.name();
            match self.guards.get(guard) {
                Some(Count { accepts, rejects: 0 }) => {
                    println!("guard {name}: {accepts} accepted, NEVER rejected");
                }
                Some(Count { accepts, rejects }) => {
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
            self.delivered,
            self.delivered as f64 / cpu.max(0.01),
            simulated / cpu.max(0.01)
        );
    }

    /// Panics with the failure reports if any run had a violation.
    pub fn assert_sound(&self) {
        let shown: Vec<_> = self.failures.iter().take(SHOWN_MAX).cloned().collect();
        assert!(self.failures.is_empty(), "{} seeds failed\n{}", self.failures.len(), shown.join("\n\n"));
    }
}
