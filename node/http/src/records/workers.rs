//! Runs CPU-intensive work on blocking threads, so that it delays no connection. Users are served in round-robin order.

use super::Gateway;
use super::caller::Caller;
use highwater_net_tcp::contain_call;
use highwater_rest::{RestApiError, RestErrorCode};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio::sync::{Mutex, Semaphore, oneshot};

/// The number of queues. Users whose hashes collide share one queue, and therefore its throughput.
const QUEUES: usize = 256;

/// Limits the number of concurrent jobs, and schedules them fairly among users.
pub(super) struct Workers {
    runtime: Handle,
    threads: Arc<Semaphore>,
    /// Only the holder of a queue's lock waits for a thread. The locks and the semaphore are FIFO.
    queues: Vec<Mutex<()>>,
}

impl Workers {
    /// Creates workers that use the blocking threads of the current runtime.
    pub(super) fn new() -> Self {
        let runtime = Handle::current();
        let thread_count = real_tokio::runtime::Handle::current().metrics().num_workers();
        // With one thread, a large body would delay all other requests.
        let threads = Arc::new(Semaphore::new(thread_count.max(2)));
        Self { runtime, threads, queues: (0..QUEUES).map(|_| Mutex::new(())).collect() }
    }

    /// Returns once the work has started. Dropping the future earlier cancels the work.
    #[allow(clippy::disallowed_methods, reason = "the work never blocks, so the simulator can run it inline")]
    async fn start(&self, caller: Option<&Caller>, work: Box<dyn FnOnce() + Send>) {
        let user = caller.map(|caller| (caller.principal(), caller.bound_key(), caller.host()));
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(user);
        let _queue_head = self.queues[hash as usize % QUEUES].lock().await;
        let thread = self.threads.clone().acquire_owned().await;
        self.runtime.spawn_blocking(move || {
            contain_call("work for an HTTP request", work);
            drop(thread);
        });
    }

    async fn run<T: Send + 'static>(
        &self,
        caller: Option<&Caller>,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, RestApiError> {
        let (sender, receiver) = oneshot::channel();
        self.start(caller, Box::new(move || drop(sender.send(work())))).await;
        receiver.await.map_err(|_| {
            RestApiError::new(
                RestErrorCode::Internal,
                "Processing this request has failed. See the node's log.",
            )
        })
    }
}

impl Gateway {
    /// Runs work that serves many callers.
    pub(super) fn offload<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = Result<T, RestApiError>> {
        self.workers.run(None, work)
    }

    /// Runs work for one caller. The caller's backlog delays another user by at most one job.
    pub(super) fn offload_for<'a, T: Send + 'static>(
        &'a self,
        caller: &'a Caller,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = Result<T, RestApiError>> {
        self.workers.run(Some(caller), work)
    }
}
