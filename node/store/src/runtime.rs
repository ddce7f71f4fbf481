//! The dedicated tokio runtime on which an object store runs its requests.

use crate::transient_error;
use highwater_tier::store::{StoreError, StoreFuture};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::JoinHandle;

/// The number of worker threads: one can encrypt an upload while the other serves reads.
const WORKERS: usize = 2;
/// The maximum number of threads for file I/O and DNS lookups. They start on demand.
const BLOCKING_THREADS_MAX: usize = 16;
/// The timeout for a request to a bucket, as a backstop for callers without their own timeout.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(600);

/// A handle to the runtime that runs a store's requests. The runtime shuts down when the last clone and the
/// last pending request are dropped.
#[derive(Clone, Debug)]
pub(crate) struct StoreRuntime {
    handle: Handle,
    owner: Arc<RuntimeOwner>,
}

#[derive(Debug)]
struct RuntimeOwner(Option<Runtime>);

impl Drop for RuntimeOwner {
    /// Shuts the runtime down in the background. A plain drop would wait for its threads, which panics inside
    /// another runtime.
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// A task handle that aborts the task when dropped, so that an abandoned request releases its buffers.
struct AbortOnDrop<T>(JoinHandle<T>);

impl<T> Drop for AbortOnDrop<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl StoreRuntime {
    pub(crate) fn start() -> Result<Self, StoreError> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(WORKERS)
            .max_blocking_threads(BLOCKING_THREADS_MAX)
            .thread_name("hw-store")
            .enable_all()
            .build()
            .map_err(|error| transient_error(format!("the store's threads cannot be started: {error}")))?;
        Ok(Self { handle: runtime.handle().clone(), owner: Arc::new(RuntimeOwner(Some(runtime))) })
    }

    /// Spawns a request on the store's runtime, with `REQUEST_TIMEOUT` as its timeout. Dropping the returned
    /// future cancels the request.
    pub(crate) fn run<T: Send + 'static>(&self, work: StoreFuture<T>) -> StoreFuture<T> {
        self.wait_for(self.handle.spawn(async move {
            tokio::time::timeout(REQUEST_TIMEOUT, work).await.unwrap_or_else(|_| {
                Err(transient_error(format!("the store did not answer in {} s", REQUEST_TIMEOUT.as_secs())))
            })
        }))
    }

    /// Runs blocking file I/O on the store's blocking threads, without a timeout. Dropping the returned future
    /// does not interrupt work that has started.
    pub(crate) fn run_blocking<T: Send + 'static>(
        &self,
        work: Box<dyn FnOnce() -> Result<T, StoreError> + Send>,
    ) -> StoreFuture<T> {
        self.wait_for(self.handle.spawn_blocking(work))
    }

    fn wait_for<T: Send + 'static>(&self, task: JoinHandle<Result<T, StoreError>>) -> StoreFuture<T> {
        let owner = self.owner.clone();
        let task = AbortOnDrop(task);
        Box::pin(async move {
            let _owner = owner;
            let mut task = task;
            let result = (&mut task.0).await;
            result.unwrap_or_else(|error| {
                Err(transient_error(format!("the request to the store failed: {error}")))
            })
        })
    }
}
