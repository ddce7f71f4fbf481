//! The dedicated tokio runtime on which an object store runs its requests.

use crate::unavailable;
use highwater_tier::store::{Pending, StoreError};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::JoinHandle;

/// The number of worker threads: one can encrypt an upload while the other serves reads.
const WORKERS: usize = 2;
/// The maximum number of threads for file I/O and DNS lookups. They start on demand.
const BLOCKING_THREADS_MAX: usize = 16;
/// The timeout for a request to a bucket, as a backstop for callers without their own timeout.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(600);

/// A handle to the runtime that runs a store's requests. The runtime shuts down when the last clone and the
/// last pending request are dropped.
#[derive(Clone, Debug)]
pub(crate) struct Runner {
    handle: Handle,
    threads: Arc<Threads>,
}

#[derive(Debug)]
struct Threads(Option<Runtime>);

impl Drop for Threads {
    /// Shuts the runtime down in the background. A plain drop would wait for its threads, which panics inside
    /// another runtime.
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// A task handle that aborts the task when dropped, so that an abandoned request releases its buffers.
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

    /// Spawns a request on the store's runtime, with `REQUEST_TIMEOUT` as its timeout. Dropping the returned
    /// future cancels the request.
    pub(crate) fn run<T: Send + 'static>(&self, work: Pending<T>) -> Pending<T> {
        self.wait_for(self.handle.spawn(async move {
            tokio::time::timeout(REQUEST_TIME_MAX, work).await.unwrap_or_else(|_| {
                Err(unavailable(format!("the store did not answer in {} s", REQUEST_TIME_MAX.as_secs())))
            })
        }))
    }

    /// Runs blocking file I/O on the runtime's blocking threads.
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
