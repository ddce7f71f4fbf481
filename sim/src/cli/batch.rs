//! Runs one scenario with many seeds on several threads, and reports the results in seed order.

use highwater_core::sorted::SortedMap;
use highwater_sim::direct::{Options, RunResult, Verdict, run};
use highwater_sim::shared::scenario::{Scenario, ScenarioError};
use std::str::FromStr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;
use std::time::{Duration, Instant};

/// A half-open range of seeds, written `A..B` on the command line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Seeds {
    /// The first seed (inclusive).
    pub(crate) from: u64,
    /// The end of the range (exclusive).
    pub(crate) to: u64,
}

impl Seeds {
    /// Returns the number of seeds in the range.
    pub(crate) const fn count(self) -> u64 {
        self.to - self.from
    }
}

impl FromStr for Seeds {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (from, to) = text.split_once("..").ok_or("two numbers with .. between them")?;
        let number = |text: &str| text.parse::<u64>().map_err(|error| format!("{text}: {error}"));
        let seeds = Self { from: number(from)?, to: number(to)? };
        if seeds.from < seeds.to { Ok(seeds) } else { Err("the second number is above the first".to_owned()) }
    }
}

/// A scenario, the range of seeds to run it with, and the options for those runs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Batch<'a> {
    /// The scenario to run. Its own seed is ignored.
    pub(crate) scenario: &'a Scenario,
    /// The seeds to run the scenario with.
    pub(crate) seeds: Seeds,
    /// The number of runs that execute in parallel.
    pub(crate) jobs: u16,
    /// Whether each run uses the oracles and records key events.
    pub(crate) options: Options,
    /// Whether the batch continues after a failed run.
    pub(crate) keeps_going: bool,
}

/// A worker thread's report: a seed, with the result of its run and the CPU time that the run used.
type Ran = (u64, Result<(RunResult, Duration), ScenarioError>);

impl Batch<'_> {
    /// Runs the seeds, and calls `on_result` with each run's result and CPU time, in seed order. Stops at the
    /// first failed run unless `keep_going` is set.
    pub(crate) fn run(&self, mut note: impl FnMut(&RunResult, Duration)) -> Result<(), ScenarioError> {
        let next = AtomicU64::new(self.seeds.from);
        let (sender, receiver) = mpsc::channel::<Ran>();
        std::thread::scope(|scope| {
            for _ in 0..self.jobs {
                let (next, sender) = (&next, sender.clone());
                scope.spawn(move || self.work(next, &sender));
            }
            drop(sender);
            let mut early = SortedMap::new();
            let mut turn = self.seeds.from;
            for (seed, ran) in receiver {
                early.insert(seed, ran);
                while let Some(ran) = early.remove(&turn) {
                    turn += 1;
                    let (outcome, cpu) = match ran {
                        Ok(ran) => ran,
                        Err(error) => {
                            next.store(self.seeds.to, Ordering::Relaxed);
                            return Err(error);
                        }
                    };
                    note(&outcome, cpu);
                    if outcome.verdict != Verdict::Ok && !self.keeps_going {
                        next.store(self.seeds.to, Ordering::Relaxed);
                        return Ok(());
                    }
                }
            }
            Ok(())
        })
    }

    fn work(&self, next: &AtomicU64, sender: &mpsc::Sender<Ran>) {
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= self.seeds.to {
                return;
            }
            let scenario = Scenario { seed, ..self.scenario.clone() };
            let (begun, cpu_begun) = (Instant::now(), cpu_time());
            let ran = run(&scenario, self.options).map(|outcome| {
                let cpu = cpu_begun.zip(cpu_time()).map(|(begun, now)| now.saturating_sub(begun));
                (outcome, cpu.unwrap_or_else(|| begun.elapsed()))
            });
            if sender.send((seed, ran)).is_err() {
                return;
            }
        }
    }
}

/// Returns the CPU time that this thread has used, or `None` if the operating system does not report it (only
/// Linux does).
fn cpu_time() -> Option<Duration> {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").ok()?;
    text.split(' ').next()?.parse().ok().map(Duration::from_nanos)
}
