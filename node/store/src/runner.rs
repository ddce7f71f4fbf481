//! The threads on which a store works.

use crate::unavailable;
use highwater_tier::store::{Pending, StoreError};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::JoinHandle;

/// One thread encrypts an upload while the other serves reads.
const WORKERS: usize = 2;
/// Threads for files and for looking up names. They start when they are needed.
const BLOCKING_THREADS_MAX: usize = 16;
/// Ends a request whose caller has no limit of its own.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(600);

/// Runs a store's work. Its threads end with the last clone and the last pending request.
#[derive(Clone, Debug)]
pub(crate) struct Runner {
    handle: Handle,
    threads: Arc<Threads>,
}

#[derive(Debug)]
struct Threads(Option<Runtime>);

impl Drop for Threads {
    /// A plain drop would wait for the threads, which panics inside of another runtime.
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// A task that is cancelled when nobody waits for it, so that it lets go of its bytes.
struct Owned<T>(JoinHandle<T>);

impl<T> Drop for Owned<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Runner {
    pub(crate) fn start() -> Result<Self, StoreError> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(WORKERS)
            .max_blocking_threads(BLOCKING_THREADS_MAX)
            .thread_name("hw-store")
            .enable_all()
            .build()
            .map_err(|error| unavailable(format!("the store's threads cannot be started: {error}")))?;
        Ok(Self { handle: runtime.handle().clone(), threads: Arc::new(Threads(Some(runtime))) })
    }

    /// Runs a request.
    pub(crate) fn run<T: Send + 'static>(&self, work: Pending<T>) -> Pending<T> {
        self.wait_for(self.handle.spawn(async move {
            tokio::time::timeout(REQUEST_TIME_MAX, work).await.unwrap_or_else(|_| {
                Err(unavailable(format!("the store did not answer in {} s", REQUEST_TIME_MAX.as_secs())))
            })
        }))
    }

    /// Runs work that waits for files.
    pub(crate) fn run_blocking<T: Send + 'static>(
        &self,
        work: Box<dyn FnOnce() -> Result<T, StoreError> + Send>,
    ) -> Pending<T> {
        self.wait_for(self.handle.spawn_blocking(work))
    }

    fn wait_for<T: Send + 'static>(&self, task: JoinHandle<Result<T, StoreError>>) -> Pending<T> {
        let threads = self.threads.clone();
        let task = Owned(task);
        Box::pin(async move {
            let _threads = threads;
            let mut task = task;
            let ended = (&mut task.0).await;
            ended
                .unwrap_or_else(|error| Err(unavailable(format!("the request to the store failed: {error}"))))
        })
    }
}
