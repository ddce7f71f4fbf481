//! Keeps a wait for the disk from stalling the other connections of a runtime thread.
//!
//! Bulk reads and regular syncs have their own workers. Some short operations remain on the runtime, because
//! they are part of one step under a cell's lock: an index lookup that misses the page cache, the creation of a
//! segment, or the syncs of a truncation.
//!
//! Appends and preallocation use `run_blocking` only for `CONGESTION_PERIOD` after a slow write
//! (`storage::metered`), and a wait for a cell's lock only after `SHORT_WAIT_MAX` (`runtime::cell`). `sendfile`
//! always stays on its thread.

use real_tokio::runtime::{Handle, RuntimeFlavor};

/// Runs `operation`, which is expected to wait for the disk. If this thread is a worker of a multi-threaded
/// runtime, another thread takes over its tasks first. That costs a thread wake-up, so callers attempt a
/// non-blocking variant first where one exists.
pub(crate) fn run_blocking<R>(operation: impl FnOnce() -> R) -> R {
    let has_other_threads =
        Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread);
    if has_other_threads { real_tokio::task::block_in_place(operation) } else { operation() }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::runtime::cell::CellLock;
    use real_tokio::runtime::{Builder, Runtime};
    use std::sync::{Arc, mpsc};
    use std::time::Duration;

    /// Only a failing test waits for this time.
    const TIMEOUT: Duration = Duration::from_secs(60);

    /// Has the only worker of a new runtime call `wait`, and asserts that a second task runs during that call.
    pub(crate) fn assert_other_task_runs_during(wait: impl FnOnce() + Send + 'static) -> Runtime {
        let runtime = Builder::new_multi_thread().worker_threads(1).build().unwrap();
        let (sender, receiver) = mpsc::channel();
        runtime.spawn(async move {
            real_tokio::spawn(async move { sender.send(()) });
            wait();
        });
        if receiver.recv_timeout(TIMEOUT).is_err() {
            runtime.shutdown_background();
            panic!("the wait has stalled the runtime");
        }
        runtime
    }

    #[test]
    fn blocking_operation_does_not_stall_other_tasks() {
        let (release, released) = mpsc::channel();
        let _runtime = assert_other_task_runs_during(move || run_blocking(|| released.recv()).unwrap());
        release.send(()).unwrap();
    }

    #[test]
    fn waiting_for_a_locked_cell_does_not_stall_other_tasks() {
        let cell = Arc::new(CellLock::new(()));
        let contender = cell.clone();
        let guard = cell.lock().unwrap();
        let _runtime = assert_other_task_runs_during(move || drop(contender.lock()));
        drop(guard);
    }

    #[test]
    fn single_threaded_runtime_runs_the_operation_in_place() {
        let runtime = Builder::new_current_thread().build().unwrap();
        assert_eq!(runtime.block_on(async { run_blocking(|| 7) }), 7);
    }
}
