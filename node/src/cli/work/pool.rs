//! Threads that run commands, each for one record at a time.

use super::command::{CommandResult, Job};
use super::error_output::ErrorOutput;
use super::retries::Task;
use highwater_broker::runtime::os::ProcessSignal;
use highwater_operations::CliError;
use parking_lot::Mutex;
use std::io;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;
use tokio::sync::mpsc as async_mpsc;

/// How long shutdown waits for the remaining error output of commands.
const STDERR_DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// The worker threads, and the channels that carry their tasks and results.
#[derive(Debug)]
pub(super) struct WorkerPool {
    job: Arc<Job>,
    tasks: mpsc::Sender<Task>,
    done: async_mpsc::UnboundedReceiver<(Task, CommandResult)>,
    /// Closes once the error output of all commands has been copied.
    errors: async_mpsc::Receiver<()>,
    size: usize,
    busy: usize,
}

impl WorkerPool {
    /// Starts `size` threads.
    pub(super) fn new(job: Job, size: usize) -> Result<Self, CliError> {
        let job = Arc::new(job);
        let (tasks, queue) = mpsc::channel::<Task>();
        let queue = Arc::new(Mutex::new(queue));
        let (results, done) = async_mpsc::unbounded_channel();
        let (output, errors) = ErrorOutput::new();
        for _ in 0..size {
            let (job, queue, results, output) = (job.clone(), queue.clone(), results.clone(), output.clone());
            let work = move || {
                let next = || queue.lock().recv();
                while let Ok(task) = next() {
                    let outcome = job.run(&task.record, &output);
                    // The pool may have dropped the receiver.
                    let _ = results.send((task, outcome));
                }
            };
            let started = thread::Builder::new().name("hw-work".to_owned()).spawn(work);
            started.map_err(|error: io::Error| {
                CliError::new(format!("--workers {size}: no thread can be started for each: {error}"))
            })?;
        }
        Ok(Self { job, tasks, done, errors, size, busy: 0 })
    }

    /// The number of idle workers.
    pub(super) const fn idle(&self) -> usize {
        self.size - self.busy
    }

    /// How many commands run.
    pub(super) const fn busy(&self) -> usize {
        self.busy
    }

    /// Passes `task` to an idle worker. Panics if there is none.
    pub(super) fn submit(&mut self, task: Task) {
        assert!(self.idle() > 0, "records are taken for free hands only");
        self.busy += 1;
        self.tasks.send(task).expect("the worker threads live as long as the pool");
    }

    /// Returns the next finished task and its result. Waits forever if no worker is busy.
    pub(super) async fn done(&mut self) -> (Task, CommandResult) {
        match self.done.recv().await {
            Some(done) => {
                self.busy -= 1;
                done
            }
            None => unreachable!("the worker threads live as long as the pool"),
        }
    }

    /// Sends `signal` to all running commands.
    pub(super) fn signal(&self, signal: ProcessSignal) {
        self.job.signal(signal);
    }

    /// Stops the threads, and waits for the remaining error output of their commands.
    pub(super) async fn shut_down(self) {
        let Self { tasks, mut errors, .. } = self;
        drop(tasks);
        // A command's background process may keep writing.
        let _ = tokio::time::timeout(STDERR_DRAIN_TIMEOUT, errors.recv()).await;
    }
}
