//! Costly work runs on other threads than the connections, so that it delays no event. Users take turns there.

use super::Gateway;
use super::caller::Caller;
use highwater_net_tcp::contain_call;
use highwater_rest::{RestApiError, RestErrorCode};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio::sync::{Mutex, Semaphore, oneshot};

/// Users are hashed to this many queues. Two that meet in one share its turns.
const QUEUES: usize = 256;

/// See the [module](self).
pub(super) struct Workers {
    runtime: Handle,
    threads: Arc<Semaphore>,
    /// Only the holder of a queue's lock waits for a thread. Both are granted in the order of arrival.
    queues: Vec<Mutex<()>>,
}

impl Workers {
    pub(super) fn new(runtime: Handle) -> Self {
        // With one thread, a large body would hold up all others.
        let threads = Arc::new(Semaphore::new(runtime.metrics().num_workers().max(2)));
        Self { runtime, threads, queues: (0..QUEUES).map(|_| Mutex::new(())).collect() }
    }

    /// Returns once the work has begun. If the future is dropped before, the work is not done.
    #[allow(clippy::disallowed_methods, reason = "the simulator has no HTTP port")]
    async fn start(&self, caller: Option<&Caller>, work: Box<dyn FnOnce() + Send>) {
        let user = caller.map(|caller| (caller.principal(), caller.bound_key(), caller.host()));
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(user);
        let _first = self.queues[hash as usize % QUEUES].lock().await;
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
        let (tell, outcome) = oneshot::channel();
        self.start(caller, Box::new(move || drop(tell.send(work())))).await;
        outcome.await.map_err(|_| {
            RestApiError::new(
                RestErrorCode::Internal,
                "The work on this request has failed. See the node's log.",
            )
        })
    }
}

impl Gateway {
    /// Runs work that serves many callers.
    pub(super) fn apart<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = Result<T, RestApiError>> {
        self.workers.run(None, work)
    }

    /// Runs work of one caller. However much of it waits, it delays another user's by one turn.
    pub(super) fn apart_for<'a, T: Send + 'static>(
        &'a self,
        caller: &'a Caller,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = Result<T, RestApiError>> {
        self.workers.run(Some(caller), work)
    }
}
