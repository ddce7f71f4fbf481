//! A queue for jobs that may block on a device, such as loads, checkpoints and removals. No caller waits for a
//! job while it holds a lock.

use crate::runtime::background::{Bell, Worker};
use highwater_core::sync::Mutex;
use std::collections::VecDeque;
use std::fmt;
use std::time::Duration;

type Job = Box<dyn FnOnce() + Send>;

/// A queue of blocking jobs, which one worker runs sequentially in submission order.
#[derive(Default)]
pub struct Jobs {
    waiting: Mutex<VecDeque<Job>>,
    bell: Bell,
}

impl fmt::Debug for Jobs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Jobs({})", self.len())
    }
}

impl Jobs {
    /// Creates an empty queue. The caller must start it as a [`Worker`] with [`JobQueue::notifier`].
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the notifier that wakes the queue's worker.
    pub(crate) const fn bell(&self) -> &Bell {
        &self.bell
    }

    /// Appends a job to the queue and wakes the worker.
    pub fn submit(&self, job: impl FnOnce() + Send + 'static) {
        self.waiting.lock().push_back(Box::new(job));
        self.bell.ring();
    }

    /// Returns the number of queued jobs.
    pub fn len(&self) -> usize {
        self.waiting.lock().len()
    }

    /// Whether no job is queued.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl Worker for Jobs {
    fn turn(&self) -> Option<Duration> {
        while let Some(job) = { self.waiting.lock().pop_front() } {
            job();
        }
        None
    }
}
