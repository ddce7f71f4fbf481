//! A queue for jobs that may block on a device, such as loads, checkpoints and removals. No caller waits for a
//! job while it holds a lock.

use crate::runtime::background::{BackgroundWorker, WorkerNotifier};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::fmt;
use std::time::Duration;

type BlockingJob = Box<dyn FnOnce() + Send>;

/// A queue of blocking jobs, which one worker runs sequentially in submission order.
#[derive(Default)]
pub struct JobQueue {
    pending: Mutex<VecDeque<BlockingJob>>,
    notifier: WorkerNotifier,
}

impl fmt::Debug for JobQueue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "JobQueue({})", self.len())
    }
}

impl JobQueue {
    /// Creates an empty queue. The caller must start it as a [`BackgroundWorker`] with [`JobQueue::notifier`].
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the notifier that wakes the queue's worker.
    pub(crate) const fn notifier(&self) -> &WorkerNotifier {
        &self.notifier
    }

    /// Appends a job to the queue and wakes the worker.
    pub fn submit(&self, job: impl FnOnce() + Send + 'static) {
        self.pending.lock().push_back(Box::new(job));
        self.notifier.notify();
    }

    /// Returns the number of queued jobs.
    pub fn len(&self) -> usize {
        self.pending.lock().len()
    }

    /// Whether no job is queued.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl BackgroundWorker for JobQueue {
    fn run_once(&self) -> Option<Duration> {
        while let Some(job) = { self.pending.lock().pop_front() } {
            job();
        }
        None
    }
}
