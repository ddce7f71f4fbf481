//! Runs work whose cost a client controls, such as matching its pattern or reading from disk for it, in time
//! slices.
//!
//! This work runs neither on the async runtime's threads, which serve all connections, nor on the [`JobQueue`]
//! that partitions depend on to get their leaders. Tasks take short time slices in rotation, so a long task
//! delays a short one by one slice rather than by its entire duration.

use super::clock::Clock;
use super::jobs::JobQueue;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

/// The time after which a task yields its worker to other tasks. A step is never interrupted.
const TIME_SLICE: Duration = Duration::from_millis(5);

/// A task for a [`TimeSlicedPool`]. It consists of steps, between which it can be suspended.
pub(crate) trait TimeSlicedTask: Send + 'static {
    /// Runs the next uninterruptible part of the task. Returns whether more work remains.
    fn step(&mut self) -> bool;

    /// Whether a caller still waits for the result. If not, the pool drops the task.
    fn is_awaited(&self) -> bool;

    /// Delivers the task's result. `outcome` is an error if the pool aborted the task before its last step.
    fn finish(self, outcome: Result<(), TaskAborted>);
}

/// The reason why a [`TimeSlicedPool`] aborted a task before its last step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TaskAborted {
    /// The task's total run time exceeded this limit.
    TimeLimitExceeded(Duration),
    /// The task needed more than one time slice, and its worker already has the maximum number of such tasks.
    /// The task may be retried.
    Busy,
}

/// The limits on the tasks of one [`TimeSlicedPool`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct TimeSliceLimits {
    /// The maximum total run time of one task, over all its time slices.
    time_max: Duration,
    /// The maximum number of tasks per worker that have used up their first time slice and are not finished.
    long_tasks_max: usize,
}

impl TimeSliceLimits {
    /// The limits for CPU-bound work such as matching clients' topic patterns. Each suspended task holds
    /// megabytes, and a typical pattern takes one second for a million topics.
    pub(crate) const PATTERNS: Self = Self { time_max: Duration::from_secs(10), long_tasks_max: 32 };
    /// The limits for a pool that reads from disk for clients. They restrict neither a task's run time nor the
    /// number of long tasks: the request's own limits bound the reads, and a slow disk is not the client's
    /// fault.
    pub(crate) const READS: Self = Self { time_max: Duration::MAX, long_tasks_max: usize::MAX };
}

/// A pool of workers that share their time among tasks in short slices.
#[derive(Debug)]
pub struct TimeSlicedPool {
    workers: Vec<Arc<TimeSliceWorker>>,
}

/// One worker of a [`TimeSlicedPool`], with its job queue and task counts.
#[derive(Debug)]
struct TimeSliceWorker {
    jobs: Arc<JobQueue>,
    clock: Clock,
    limits: TimeSliceLimits,
    /// The number of this worker's tasks that are queued or running.
    task_count: AtomicUsize,
    /// The number of this worker's queued tasks that have already used a time slice.
    long_task_count: AtomicUsize,
}

impl TimeSlicedPool {
    /// Creates the pool. No task runs until the caller starts a worker for each of the
    /// [`TimeSlicedPool::job_queues`].
    pub(crate) fn new(clock: &Clock, worker_count: usize, limits: TimeSliceLimits) -> Self {
        let new_worker = |_| {
            let (task_count, long_task_count) = (AtomicUsize::new(0), AtomicUsize::new(0));
            Arc::new(TimeSliceWorker {
                jobs: Arc::new(JobQueue::new()),
                clock: clock.clone(),
                limits,
                task_count,
                long_task_count,
            })
        };
        Self { workers: (0..worker_count).map(new_worker).collect() }
    }

    pub(crate) fn job_queues(&self) -> impl Iterator<Item = &Arc<JobQueue>> {
        self.workers.iter().map(|worker| &worker.jobs)
    }

    /// Submits a task to the worker that has the fewest tasks.
    pub(crate) fn submit(&self, task: impl TimeSlicedTask) {
        let worker = self
            .workers
            .iter()
            .min_by_key(|worker| worker.task_count.load(Relaxed))
            .expect("the pool has at least one worker");
        worker.task_count.fetch_add(1, Relaxed);
        worker.enqueue(task, None);
    }
}

impl TimeSliceWorker {
    /// Queues the next time slice of `task`. `spent` is its run time so far, or `None` before the first slice.
    fn enqueue(self: &Arc<Self>, task: impl TimeSlicedTask, spent: Option<Duration>) {
        let worker = Arc::downgrade(self);
        self.jobs.submit(move || {
            if let Some(worker) = worker.upgrade() {
                worker.run_slice(task, spent);
            }
        });
    }

    fn run_slice(self: &Arc<Self>, mut task: impl TimeSlicedTask, spent: Option<Duration>) {
        if spent.is_some() {
            self.long_task_count.fetch_sub(1, Relaxed);
        }
        if !task.is_awaited() {
            self.task_count.fetch_sub(1, Relaxed);
            return;
        }
        let started = self.clock.mono();
        let mut has_more = task.step();
        while has_more && self.clock.mono().since(started) < TIME_SLICE {
            has_more = task.step();
        }
        let spent = spent.unwrap_or_default() + self.clock.mono().since(started);
        let outcome = if !has_more {
            Ok(())
        } else if spent > self.limits.time_max {
            Err(TaskAborted::TimeLimitExceeded(self.limits.time_max))
        } else if self.long_task_count.load(Relaxed) >= self.limits.long_tasks_max {
            Err(TaskAborted::Busy)
        } else {
            self.long_task_count.fetch_add(1, Relaxed);
            return self.enqueue(task, Some(spent));
        };
        self.task_count.fetch_sub(1, Relaxed);
        task.finish(outcome);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::background::BackgroundWorker;
    use crate::runtime::clock::FastForward;
    use parking_lot::Mutex;

    type FinishedTasks = Arc<Mutex<Vec<(&'static str, Result<(), TaskAborted>)>>>;

    /// A test task in which each step advances the clock by one hour.
    struct SlowTask {
        name: &'static str,
        steps: usize,
        time: FastForward,
        finished: FinishedTasks,
    }

    impl TimeSlicedTask for SlowTask {
        fn step(&mut self) -> bool {
            self.time.advance(Duration::from_secs(3600));
            self.steps -= 1;
            self.steps > 0
        }

        fn is_awaited(&self) -> bool {
            self.name != "abandoned"
        }

        fn finish(self, outcome: Result<(), TaskAborted>) {
            self.finished.lock().push((self.name, outcome));
        }
    }

    #[test]
    fn short_tasks_overtake_long_tasks_and_long_tasks_are_limited() {
        let (time, finished, time_max) =
            (FastForward::default(), FinishedTasks::default(), Duration::from_secs(10 * 3600));
        let pool = TimeSlicedPool::new(&time.clock(), 1, TimeSliceLimits { time_max, long_tasks_max: 2 });
        for (name, steps) in
            [("endless", usize::MAX), ("abandoned", 1), ("long", 5), ("third", 5), ("short", 1)]
        {
            pool.submit(SlowTask { name, steps, time: time.clone(), finished: finished.clone() });
        }
        pool.job_queues().for_each(|jobs| _ = jobs.run_once());
        let expected = [
            ("third", Err(TaskAborted::Busy)),
            ("short", Ok(())),
            ("long", Ok(())),
            ("endless", Err(TaskAborted::TimeLimitExceeded(time_max))),
        ];
        assert_eq!(*finished.lock(), expected);
        assert_eq!(
            [&pool.workers[0].task_count, &pool.workers[0].long_task_count].map(|count| count.load(Relaxed)),
            [0, 0]
        );
    }
}
