//! Work whose cost a client chooses: matching its pattern, or reading from a disk for it.
//!
//! It runs neither on the runtime's threads, which serve all connections, nor among the [`Jobs`] that give partitions their leaders.
//! Each piece of work takes short turns with the others, so a long one delays a short one by a turn and not by its whole length.

use super::clock::Clock;
use super::jobs::Jobs;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

/// After this time a piece of work lets the others pass. A step is never interrupted.
const TURN_MAX: Duration = Duration::from_millis(5);

/// Work that can pause between its steps.
pub(crate) trait Steps: Send + 'static {
    /// Takes the next step. Returns whether there are more.
    fn step(&mut self) -> bool;

    /// Whether somebody still waits for the result. If not, the work is dropped.
    fn is_awaited(&self) -> bool;

    /// Hands the result over, or says why there is none.
    fn finish(self, outcome: Result<(), Unfinished>);
}

/// Why work was stopped before its last step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unfinished {
    /// Its steps have taken longer than this together.
    TooCostly(Duration),
    /// Too much other long work is under way. It may be tried again.
    Busy,
}

/// What the work on some workers may cost.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    /// The time of all turns of one piece of work.
    time_max: Duration,
    /// How many pieces of work may be beyond their first turn, on each worker.
    long_max: usize,
}

impl Bounds {
    /// For patterns. Each holds megabytes while it waits, and a usual one takes a second for a million topics.
    pub(crate) const PATTERNS: Self = Self { time_max: Duration::from_secs(10), long_max: 32 };
    /// For reads. The limits of a request bound them, and a slow disk is not the client's fault.
    pub(crate) const READS: Self = Self { time_max: Duration::MAX, long_max: usize::MAX };
}

/// Some workers, and the work that takes turns on them.
#[derive(Debug)]
pub struct Turns {
    lanes: Vec<Arc<Lane>>,
}

/// One worker.
#[derive(Debug)]
struct Lane {
    jobs: Arc<Jobs>,
    clock: Clock,
    bounds: Bounds,
    /// The pieces of work that wait or run, and those of them that are beyond their first turn.
    all: AtomicUsize,
    long: AtomicUsize,
}

impl Turns {
    /// Nothing runs until each of [`Turns::workers`] is started.
    pub(crate) fn new(clock: &Clock, workers: usize, bounds: Bounds) -> Self {
        let lane = |_| {
            let (all, long) = (AtomicUsize::new(0), AtomicUsize::new(0));
            Arc::new(Lane { jobs: Arc::new(Jobs::new()), clock: clock.clone(), bounds, all, long })
        };
        Self { lanes: (0..workers).map(lane).collect() }
    }

    pub(crate) fn workers(&self) -> impl Iterator<Item = &Arc<Jobs>> {
        self.lanes.iter().map(|lane| &lane.jobs)
    }

    /// Gives work to the worker that has least.
    pub(crate) fn submit(&self, work: impl Steps) {
        let lane = self.lanes.iter().min_by_key(|lane| lane.all.load(Relaxed)).expect("there is a worker");
        lane.all.fetch_add(1, Relaxed);
        lane.queue(work, None);
    }
}

impl Lane {
    /// `spent` is the time of its turns so far; `None` before the first.
    fn queue(self: &Arc<Self>, work: impl Steps, spent: Option<Duration>) {
        let lane = Arc::downgrade(self);
        self.jobs.submit(move || {
            if let Some(lane) = lane.upgrade() {
                lane.turn(work, spent);
            }
        });
    }

    fn turn(self: &Arc<Self>, mut work: impl Steps, spent: Option<Duration>) {
        if spent.is_some() {
            self.long.fetch_sub(1, Relaxed);
        }
        if !work.is_awaited() {
            self.all.fetch_sub(1, Relaxed);
            return;
        }
        let began = self.clock.mono();
        let mut has_more = work.step();
        while has_more && self.clock.mono().since(began) < TURN_MAX {
            has_more = work.step();
        }
        let spent = spent.unwrap_or_default() + self.clock.mono().since(began);
        let outcome = if !has_more {
            Ok(())
        } else if spent > self.bounds.time_max {
            Err(Unfinished::TooCostly(self.bounds.time_max))
        } else if self.long.load(Relaxed) >= self.bounds.long_max {
            Err(Unfinished::Busy)
        } else {
            self.long.fetch_add(1, Relaxed);
            return self.queue(work, Some(spent));
        };
        self.all.fetch_sub(1, Relaxed);
        work.finish(outcome);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::background::Worker;
    use crate::runtime::clock::FastForward;
    use highwater_core::sync::Mutex;

    type Ends = Arc<Mutex<Vec<(&'static str, Result<(), Unfinished>)>>>;

    /// Each of its steps takes an hour.
    struct Slow {
        name: &'static str,
        steps: usize,
        time: FastForward,
        ends: Ends,
    }

    impl Steps for Slow {
        fn step(&mut self) -> bool {
            self.time.advance(Duration::from_secs(3600));
            self.steps -= 1;
            self.steps > 0
        }

        fn is_awaited(&self) -> bool {
            self.name != "abandoned"
        }

        fn finish(self, outcome: Result<(), Unfinished>) {
            self.ends.lock().push((self.name, outcome));
        }
    }

    #[test]
    fn short_work_overtakes_long_work_and_long_work_has_its_bounds() {
        let (time, ends, time_max) =
            (FastForward::default(), Ends::default(), Duration::from_secs(10 * 3600));
        let turns = Turns::new(&time.clock(), 1, Bounds { time_max, long_max: 2 });
        for (name, steps) in
            [("endless", usize::MAX), ("abandoned", 1), ("long", 5), ("third", 5), ("short", 1)]
        {
            turns.submit(Slow { name, steps, time: time.clone(), ends: ends.clone() });
        }
        turns.workers().for_each(|jobs| _ = jobs.turn());
        let expected = [
            ("third", Err(Unfinished::Busy)),
            ("short", Ok(())),
            ("long", Ok(())),
            ("endless", Err(Unfinished::TooCostly(time_max))),
        ];
        assert_eq!(*ends.lock(), expected);
        assert_eq!([&turns.lanes[0].all, &turns.lanes[0].long].map(|count| count.load(Relaxed)), [0, 0]);
    }
}
