//! Runs one scenario with many seeds on several threads, and reports the results in seed order.

use highwater_core::sorted::SortedMap;
use highwater_sim::direct::{RunOptions, RunResult, RunVerdict, run};
use highwater_sim::shared::scenario::{Scenario, ScenarioError};
use std::str::FromStr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;
use std::time::{Duration, Instant};

/// A range of consecutive seeds, written `A..B` on the command line, where `B` is exclusive. The range stores
/// no end, because the end would overflow for the largest seed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SeedRange {
    /// The first seed.
    pub(crate) start: u64,
    /// The number of seeds, at least 1.
    pub(crate) count: u64,
}

impl SeedRange {
    /// Returns the range that contains only `seed`.
    pub(crate) const fn single(seed: u64) -> Self {
        Self { start: seed, count: 1 }
    }
}

impl FromStr for SeedRange {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (start, end) = text.split_once("..").ok_or("two numbers with .. between them")?;
        let number = |text: &str| text.parse::<u64>().map_err(|error| format!("{text}: {error}"));
        let start = number(start)?;
        let end = number(end)?;
        if start < end {
            Ok(Self { start, count: end - start })
        } else {
            Err("the second number is above the first".to_owned())
        }
    }
}

/// A scenario, the range of seeds to run it with, and the options for those runs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SeedBatch<'a> {
    /// The scenario to run. Its own seed is ignored.
    pub(crate) scenario: &'a Scenario,
    /// The seeds to run the scenario with.
    pub(crate) seeds: SeedRange,
    /// The number of runs that execute in parallel.
    pub(crate) jobs: u16,
    /// The options of each run: whether the oracles check it, and whether it records its key events as text.
    pub(crate) options: RunOptions,
    /// Whether the batch continues after a failed run.
    pub(crate) keep_going: bool,
}

/// A worker thread's report: a seed's index in the range, with the result of its run and the CPU time that the
/// run used.
type SeedResult = (u64, Result<(RunResult, Duration), ScenarioError>);

impl SeedBatch<'_> {
    /// Runs the seeds, and calls `on_result` with each run's result and CPU time, in seed order. The elapsed
    /// time replaces the CPU time if the operating system does not report that. Stops at the first failed run
    /// unless `keep_going` is set.
    pub(crate) fn run(&self, mut on_result: impl FnMut(&RunResult, Duration)) -> Result<(), ScenarioError> {
        let next = AtomicU64::new(0);
        let (sender, receiver) = mpsc::channel::<SeedResult>();
        std::thread::scope(|scope| {
            for _ in 0..self.jobs {
                let (next, sender) = (&next, sender.clone());
                scope.spawn(move || self.run_worker(next, &sender));
            }
            drop(sender);
            let mut out_of_order = SortedMap::new();
            let mut next_to_report = 0;
            for (index, result) in receiver {
                out_of_order.insert(index, result);
                while let Some(result) = out_of_order.remove(&next_to_report) {
                    next_to_report += 1;
                    let (outcome, cpu) = match result {
                        Ok(result) => result,
                        Err(error) => {
                            next.store(self.seeds.count, Ordering::Relaxed);
                            return Err(error);
                        }
                    };
                    on_result(&outcome, cpu);
                    if outcome.verdict != RunVerdict::Ok && !self.keep_going {
                        next.store(self.seeds.count, Ordering::Relaxed);
                        return Ok(());
                    }
                }
            }
            Ok(())
        })
    }

    fn run_worker(&self, next: &AtomicU64, sender: &mpsc::Sender<SeedResult>) {
        loop {
            let index = next.fetch_add(1, Ordering::Relaxed);
            if index >= self.seeds.count {
                return;
            }
            let scenario = Scenario { seed: self.seeds.start + index, ..self.scenario.clone() };
            let (started_at, cpu_at_start) = (Instant::now(), cpu_time());
            let result = run(&scenario, self.options).map(|outcome| {
                let cpu =
                    cpu_at_start.zip(cpu_time()).map(|(started_at, now)| now.saturating_sub(started_at));
                (outcome, cpu.unwrap_or_else(|| started_at.elapsed()))
            });
            if sender.send((index, result)).is_err() {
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
