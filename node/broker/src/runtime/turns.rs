//! Runs work whose cost a client controls, such as matching its pattern or reading from disk for it, in time
//! slices.
//!
//! This work runs neither on the async runtime's threads, which serve all connections, nor on the [`JobQueue`]
//! that partitions depend on to get their leaders. Tasks take short time slices in rotation, so a long task
//! delays a short one by one slice rather than by its entire duration.

use super::clock::Clock;
use super::jobs::Jobs;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

/// The time after which a task yields its worker to other tasks. A step is never interrupted.
const TURN_MAX: Duration = Duration::from_millis(5);

/// A task for a [`TimeSlicedPool`]. It consists of steps, between which it can be suspended.
pub(crate) trait Steps: Send + 'static {
    /// Runs the next step. Returns whether more steps remain.
    fn step(&mut self) -> bool;

    /// Whether a caller still waits for the result. If not, the pool drops the task.
    fn is_awaited(&self) -> bool;

    /// Delivers the task's result. `outcome` is an error if the pool aborted the task before its last step.
    fn finish(self, outcome: Result<(), Unfinished>);
}

/// The reason why a [`TimeSlicedPool`] aborted a task before its last step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unfinished {
    /// The task's total run time exceeded this limit.
    TooCostly(Duration),
    /// The worker already has too many long-running tasks. The task may be retried.
    Busy,
}

/// The limits on the tasks of one [`TimeSlicedPool`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    /// The maximum total run time of one task, over all its time slices.
    time_max: Duration,
    /// The maximum number of tasks per worker that have used up their first time slice and are not finished.
    long_max: usize,
}

impl Bounds {
    /// The limits for pattern matching. Each suspended task holds megabytes, and a typical pattern takes one
    /// second for a million topics.
    pub(crate) const PATTERNS: Self = Self { time_max: Duration::from_secs(10), long_max: 32 };
    /// The limits for disk reads, which are unlimited: the request's own limits bound them, and a slow disk is
    /// not the client's fault.
    pub(crate) const READS: Self = Self { time_max: Duration::MAX, long_max: usize::MAX };
}

/// A pool of workers that share their time among tasks in short slices.
#[derive(Debug)]
pub struct Turns {
    lanes: Vec<Arc<Lane>>,
}

/// One worker of a [`TimeSlicedPool`], with its job queue and task counts.
#[derive(Debug)]
struct Lane {
    jobs: Arc<Jobs>,
    clock: Clock,
    bounds: Bounds,
    /// The number of this worker's tasks that are queued or running.
    all: AtomicUsize,
    /// The number of this worker's queued tasks that have already used a time slice.
    long: AtomicUsize,
}

impl Turns {
    /// Creates the pool. No task runs until the caller starts a worker for each of the
    /// [`TimeSlicedPool::job_queues`].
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

    /// Submits a task to the worker that has the fewest tasks.
    pub(crate) fn submit(&self, work: impl Steps) {
        let lane = self.lanes.iter().min_by_key(|lane| lane.all.load(Relaxed)).expect("the pool has at least one worker");
        lane.all.fetch_add(1, Relaxed);
        lane.queue(work, None);
    }
}

impl Lane {
    /// Queues the next time slice of `task`. `spent` is its run time so far, or `None` before the first slice.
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

    /// A test task in which each step advances the clock by one hour.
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
