//! Threads that run commands, each for one record at a time.

use super::command::{CommandResult, Job};
use super::error_output::ErrorOutput;
use super::troubles::Task;
use highwater_broker::runtime::os::ProcessSignal;
use highwater_core::sync::Mutex;
use highwater_operations::CliError;
use std::io;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;
use tokio::sync::mpsc as async_mpsc;

/// How long the end of our work may wait for the last words of commands.
const LAST_WORDS_MAX: Duration = Duration::from_secs(1);

/// All threads, and what they are at.
#[derive(Debug)]
pub(super) struct Crew {
    job: Arc<Job>,
    tasks: mpsc::Sender<Task>,
    done: async_mpsc::UnboundedReceiver<(Task, CommandResult)>,
    /// Tells when the error output of all commands has arrived.
    errors: async_mpsc::Receiver<()>,
    size: usize,
    busy: usize,
}

impl Crew {
    /// Starts so many threads.
    pub(super) fn new(job: Job, size: usize) -> Result<Self, CliError> {
        let job = Arc::new(job);
        let (tasks, queue) = mpsc::channel::<Task>();
        let queue = Arc::new(Mutex::new(queue));
        let (tell, done) = async_mpsc::unbounded_channel();
        let (output, errors) = ErrorOutput::new();
        for _ in 0..size {
            let (job, queue, tell, output) = (job.clone(), queue.clone(), tell.clone(), output.clone());
            let work = move || {
                let next = || queue.lock().recv();
                while let Ok(task) = next() {
                    let outcome = job.run(&task.record, &output);
                    // Nobody may wait any more.
                    let _ = tell.send((task, outcome));
                }
            };
            let started = thread::Builder::new().name("hw-work".to_owned()).spawn(work);
            started.map_err(|error: io::Error| {
                CliError::new(format!("--workers {size}: no thread can be started for each: {error}"))
            })?;
        }
        Ok(Self { job, tasks, done, errors, size, busy: 0 })
    }

    /// How many have nothing to do.
    pub(super) const fn idle(&self) -> usize {
        self.size - self.busy
    }

    /// How many commands run.
    pub(super) const fn busy(&self) -> usize {
        self.busy
    }

    /// Has somebody who is idle work on a record.
    pub(super) fn work_on(&mut self, task: Task) {
        assert!(self.idle() > 0, "records are taken for free hands only");
        self.busy += 1;
        self.tasks.send(task).expect("its threads live as long as the crew");
    }

    /// The next record that was worked on, and what came of it. Waits for ever if nobody is busy.
    pub(super) async fn done(&mut self) -> (Task, CommandResult) {
        match self.done.recv().await {
            Some(done) => {
                self.busy -= 1;
                done
            }
            None => unreachable!("its threads live as long as the crew"),
        }
    }

    /// Tells all commands that run.
    pub(super) fn signal(&self, signal: ProcessSignal) {
        self.job.signal(signal);
    }

    /// Sends everybody home, once what commands have written is told.
    pub(super) async fn dismiss(self) {
        let Self { tasks, mut errors, .. } = self;
        drop(tasks);
        // A process that some command has left behind may go on writing.
        let _ = tokio::time::timeout(LAST_WORDS_MAX, errors.recv()).await;
    }
}
